"""Builders of operations, schemas and saved plans for validation and review tests."""

import json
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import Any

from ledger.core.binding import DestinationBinding
from ledger.core.schema import Attribute, DestinationSchema, KeyPath, Kind, Relationship, parse_key_path, parse_schema
from ledger.plan.canonical import canonical_json_bytes, canonical_operation_id
from ledger.plan.coverage import (
    CoverageLine,
    MappingEntry,
    Providers,
    summarise_coverage,
)
from ledger.plan.ids import NodeId
from ledger.plan.manifest import plan_checksum
from ledger.plan.model import Action, PlannedOperation, RelationshipReference
from scripts.paths import ROOT

DATA = ROOT / "examples/data"
DESTINATION_ID = "18d52a8a-7e7d-9bf5-3967-c51149d169da"
RUN_ID = "20261129T1804-9f3ac210"


def real_schema() -> DestinationSchema:
    """Return the schema of the real inventories."""
    return parse_schema(json.loads((DATA / "schema-api.json").read_bytes()))


def ref(field: str, peer_kind: str, *peers: dict[str, Any], many: bool = False) -> RelationshipReference:
    """Return a relationship reference, of cardinality one unless ``many`` is set."""
    cardinality: Any = "many" if many else "one"
    return RelationshipReference(field=field, peer_kind=peer_kind, cardinality=cardinality, peers=list(peers))


def pair(peer_kind: str, **identity: Any) -> dict[str, Any]:
    """Return a reference in the form used inside an identity."""
    return {"identity": identity, "peer_kind": peer_kind}


def operation(
    action: Action,
    kind: str,
    identity: dict[str, Any],
    payload: dict[str, Any] | None = None,
    references: Sequence[RelationshipReference] = (),
    *,
    tier: int = 0,
    destination_id: str | None = None,
) -> PlannedOperation:
    """Return a valid operation, copying identity attributes into the payload."""
    fields = {reference.field for reference in references}
    own = {name: value for name, value in identity.items() if name not in fields}
    return PlannedOperation(
        operation_id=canonical_operation_id(action, kind, identity),
        action=action,
        kind=kind,
        identity=identity,
        tier=tier,
        payload=None if action == "delete" else {**own, **(payload or {})},
        relationships=list(references) or None,
        destination_id=NodeId(destination_id or DESTINATION_ID) if action == "update" else None,
    )


def create(kind: str, identity: dict[str, Any], payload: dict[str, Any] | None = None, *references: Any) -> Any:
    """Return a create."""
    return operation("create", kind, identity, payload, references)


def update(kind: str, identity: dict[str, Any], payload: dict[str, Any] | None = None, *references: Any) -> Any:
    """Return an update."""
    return operation("update", kind, identity, payload, references)


def kind(
    name: str,
    *,
    hfid: Iterable[str] = (),
    unique: Iterable[Iterable[str]] = (),
    attributes: Iterable[Attribute] = (),
    relationships: Iterable[Relationship] = (),
    inherit_from: tuple[str, ...] = (),
    is_node: bool = True,
) -> Kind:
    """Return a kind whose keys are given as schema paths."""
    by_name = {item.name: item for item in relationships}

    def paths(group: Iterable[str]) -> tuple[KeyPath, ...]:
        return tuple(parse_key_path(path, by_name) for path in group)

    return Kind(
        kind=name,
        is_node=is_node,
        human_friendly_id=paths(hfid),
        uniqueness_constraints=tuple(paths(group) for group in unique),
        attributes={item.name: item for item in attributes},
        relationships=by_name,
        inherit_from=inherit_from,
    )


def schema(*kinds: Kind) -> DestinationSchema:
    """Return a schema of these kinds."""
    return DestinationSchema(kinds={item.kind: item for item in kinds})


def coverage_line(action: Any, kind: str, identity: dict[str, Any], *, tier: int = 0, **fields: Any) -> CoverageLine:
    """Return a valid coverage line, filling in the ids that its action requires."""
    operations = {"create": "create", "update": "update", "remove": "delete"}
    if action in operations:
        fields.setdefault("operation_id", canonical_operation_id(operations[action], kind, identity))
    if action in ("update", "remove", "none"):
        fields.setdefault("destination_id", DESTINATION_ID)
    fields.setdefault("entry", MappingEntry(index=0, name="extras.tags"))
    fields.setdefault("providers", Providers(source="jsonl", destination="infrahub"))
    return CoverageLine(kind=kind, identity=identity, action=action, tier=tier, **fields)


def save_plan(
    run_dir: Path,
    operations: Iterable[PlannedOperation],
    coverage: Sequence[CoverageLine] | None = None,
    **manifest: Any,
) -> Path:
    """Write a plan with a valid checksum. ``manifest`` overrides manifest keys."""
    plan = run_dir / "plan"
    plan.mkdir(parents=True)
    ordered = sorted(operations, key=lambda item: (item.tier, item.operation_id))
    data = b"".join(item.line() for item in ordered)
    document: dict[str, Any] = {
        "format_version": 3,
        "run_id": run_dir.name,
        "created_at": "2026-11-29T18:04:11.512034+00:00",
        "config_version": "5f2c9b1e7a4d3c8f",
        "source": "from-netbox-demo",
        "source_snapshot": [],
        "operations_count": len(ordered),
        "delete_operations_computed": True,
        "destination_binding": DestinationBinding(url="http://infrahub.example:8000", branch="main").model_dump(),
    }
    if coverage is not None:
        lines = [line.line() for line in sorted(coverage, key=lambda line: line.order)]
        (plan / "coverage.jsonl").write_bytes(b"".join(lines))
        document["coverage"] = summarise_coverage(lines).model_dump()
    document |= manifest
    document.setdefault("plan_checksum", plan_checksum(document, data))
    (plan / "operations.jsonl").write_bytes(data)
    (plan / "manifest.json").write_bytes(canonical_json_bytes(document))
    return run_dir
