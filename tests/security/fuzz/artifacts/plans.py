"""Valid plans that the fuzzer and the corpus start from."""

from __future__ import annotations

import tempfile
from functools import cache
from pathlib import Path
from typing import Any

from tests.security.fuzz.artifacts.files import (
    Artifact,
    coverage_order,
    encode,
    encode_lines,
    operation_id,
    seal,
    with_ids,
)
from tests.support.plans.artifacts import CONFIG_VERSION, CREATED_AT, GOLDEN, GOLDEN_NAMES, RUN_ID, write_snapshot

__all__ = ["CONFIG_VERSION", "RUN_ID"]

DESTINATION_ID = "18d52a8a-7e7d-9bf5-3967-c51149d169da"
_PROVIDERS = {"source": "jsonl", "destination": "infrahub"}
_ENTRY = {"index": 0, "name": "tags"}
SNAPSHOT = "A/BuiltinTag.parquet"


def record(action: str, kind: str, identity: dict[str, Any], **more: Any) -> dict[str, Any]:
    """Return an operation record, copying identity attributes into the payload."""
    fields = {reference["field"] for reference in more.get("relationships", ())}
    values = {"action": action, "identity": identity, "kind": kind, "tier": 0, **more}
    if action != "delete":
        own = {name: value for name, value in identity.items() if name not in fields}
        values["payload"] = {**own, **more.get("payload", {})}
    if action == "update":
        values.setdefault("destination_id", DESTINATION_ID)
    return {**values, "operation_id": operation_id(action, kind, identity)}


def reference(field: str, peer_kind: str, *peers: dict[str, Any], many: bool = False) -> dict[str, Any]:
    """Return a relationship record."""
    cardinality = "many" if many else "one"
    return {"cardinality": cardinality, "field": field, "peer_kind": peer_kind, "peers": list(peers)}


def operations() -> list[dict[str, Any]]:
    """Return operations with every action, both cardinalities and nested identities."""
    site = {"identity": {"name": "dc1"}, "peer_kind": "LabSite"}
    return [
        record("create", "BuiltinTag", {"name": "prod"}, payload={"description": "a\u2028b \u00e9 \U0001f600"}),
        record("create", "LabSite", {"name": "dc1"}),
        record(
            "create",
            "LabRack",
            {"name": "r1", "site": site},
            tier=1,
            relationships=[reference("site", "LabSite", {"name": "dc1"})],
        ),
        record(
            "create",
            "LabDevice",
            {"name": "sw1"},
            tier=2,
            payload={"mtu": 9000, "enabled": False, "extra": {"a": [1, 1.5, None, {"b": {}}]}, "labels": ["x", "y"]},
            relationships=[
                reference("rack", "LabRack", {"name": "r1", "site": site}),
                reference("site", "LabSite", {"name": "dc1"}),
                reference("tags", "BuiltinTag", {"name": "prod"}, many=True),
            ],
        ),
        record("update", "LabSite", {"name": "dc2"}, payload={"description": "new"}, tier=1),
        record("delete", "BuiltinTag", {"name": "old"}),
    ]


def build_coverage(records: list[dict[str, Any]]) -> list[dict[str, Any]]:
    """Return a coverage record per operation, plus one unchanged and one skipped resource."""
    actions = {"create": "create", "update": "update", "delete": "remove"}
    lines: list[dict[str, Any]] = []
    for item in records:
        line = {
            "action": actions[item["action"]],
            "entry": _ENTRY,
            "identity": item["identity"],
            "kind": item["kind"],
            "operation_id": item["operation_id"],
            "providers": _PROVIDERS,
            "tier": item["tier"],
        }
        if item["action"] != "create":
            line["destination_id"] = DESTINATION_ID
        if item["action"] == "update":
            line["differences"] = {"description": {"desired": "new", "observed": None}}
        lines.append(line)
    rest = {"entry": _ENTRY, "kind": "BuiltinTag", "providers": _PROVIDERS, "tier": 0}
    lines.append({**rest, "action": "none", "destination_id": DESTINATION_ID, "identity": {"name": "same"}})
    lines.append({**rest, "action": "skip", "identity": {"name": "odd"}, "reason": "no name"})
    return sorted(lines, key=coverage_order)


def manifest(**changes: Any) -> dict[str, Any]:
    """Return a manifest without counts or checksum."""
    return {
        "config_version": CONFIG_VERSION,
        "created_at": CREATED_AT.isoformat(),
        "delete_operations_computed": True,
        "destination_binding": {"branch": "main", "url": "http://infrahub.example:8000"},
        "format_version": 3,
        "run_id": RUN_ID,
        "source": "from-netbox",
        "source_snapshot": [],
        **changes,
    }


def build_artifact(
    records: list[dict[str, Any]],
    coverage: list[dict[str, Any]] | None = None,
    snapshots: dict[str, bytes] | None = None,
    **changes: Any,
) -> Artifact:
    """Return a valid artifact with these records."""
    encoded = None if coverage is None else encode_lines(coverage)
    bare = Artifact(encode(manifest(**changes)), encode_lines(with_ids(records)), encoded, snapshots or {})
    return seal(bare)


@cache
def golden_plan(name: str) -> Artifact:
    """Load a golden plan."""
    return Artifact.load(GOLDEN / name)


@cache
def snapshot_bytes() -> tuple[bytes, dict[str, Any]]:
    """Return a valid snapshot and its manifest record."""
    with tempfile.TemporaryDirectory(prefix="apply-ledger-hostile-") as folder:
        run_dir = Path(folder)
        (run_dir / "A").mkdir()
        item = write_snapshot(run_dir, {"0": "prod", "1": "\u00e9"})
        return (run_dir / SNAPSHOT).read_bytes(), dict(item)


@cache
def plain_plan() -> Artifact:
    """Return a plan without coverage or snapshots."""
    return build_artifact(operations())


@cache
def plan_with_coverage() -> Artifact:
    """Return a plan with coverage."""
    return build_artifact(operations(), build_coverage(operations()))


@cache
def plan_with_snapshot() -> Artifact:
    """Return a plan with coverage and a snapshot."""
    data, item = snapshot_bytes()
    return build_artifact(operations(), build_coverage(operations()), {SNAPSHOT: data}, source_snapshot=[item])


@cache
def seeds(*, with_snapshots: bool) -> tuple[Artifact, ...]:
    """Return the fuzzer's starting plans."""
    covered = plan_with_coverage()
    empty = build_artifact([], [])
    one = build_artifact([record("create", "BuiltinTag", {"name": "a"})])
    if not with_snapshots:
        bare = [seal(golden_plan(name), source_snapshot=[]) for name in GOLDEN_NAMES]
        return (plain_plan(), covered, covered, empty, one, *bare)
    return (plan_with_snapshot(), *(golden_plan(name) for name in GOLDEN_NAMES))
