"""Builders of valid and invalid plan artifacts."""

import shutil
from collections.abc import Iterable, Mapping
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from ledger.core.binding import DestinationBinding
from ledger.plan.canonical import canonical_json_bytes, canonical_operation_id
from ledger.plan.claims import ClaimChange
from ledger.plan.coverage import CoverageLine
from ledger.plan.files import MANIFEST_FILE, OPERATIONS_FILE
from ledger.plan.manifest import PlanHeader, PlanManifest, SourceSnapshotRecord, plan_checksum
from ledger.plan.model import Action, PlannedOperation
from ledger.plan.read import load_plan_artifact
from ledger.plan.snapshots import ColumnType, SnapshotWriter
from ledger.plan.write import write_plan_artifact
from scripts.paths import ROOT

GOLDEN = ROOT / "tests/data/golden-plan"
GOLDEN_NAMES = ("golden-one-create", "every-shape")
RUN_ID = "20260726T1804-9f3ac210"
CONFIG_VERSION = "5f2c9b1e7a4d3c8f"
CREATED_AT = datetime(2026, 7, 26, 18, 4, 11, 512034, tzinfo=UTC)
BINDING = DestinationBinding(url="http://infrahub.example:8000", branch="main")


def read_coverage(run_dir: Path) -> list[CoverageLine]:
    """Return the changed lines of a plan's coverage report, and then the unchanged ones."""
    artifact = load_plan_artifact(run_dir)
    return [*(artifact.coverage or ()), *artifact.unchanged]


def golden_copy(name: str, target: Path) -> Path:
    """Copy a golden run into ``target`` and return its run directory."""
    run_dir = target / RUN_ID
    shutil.copytree(GOLDEN / name, run_dir)
    return run_dir


def record(action: str = "create", kind: str = "BuiltinTag", **changes: Any) -> dict[str, Any]:
    """Return a valid operation record whose payload and id match its identity."""
    identity = changes.pop("identity", {"name": "prod"})
    values: dict[str, Any] = {"action": action, "identity": identity, "kind": kind, "tier": 0}
    if action != "delete":
        values["payload"] = dict(identity)
    if action == "update":
        values["destination_id"] = "18d52a8a-7e7d-9bf5-3967-c51149d169da"
    values["operation_id"] = canonical_operation_id(action, kind, identity)
    return {**values, **changes}


def operation(action: Action = "create", kind: str = "BuiltinTag", **changes: Any) -> PlannedOperation:
    """Return a valid operation."""
    return PlannedOperation.model_validate(record(action, kind, **changes))


def tags(*names: str, tier: int = 0) -> list[PlannedOperation]:
    """Return one tag create per name."""
    return [operation(identity={"name": name}, tier=tier) for name in names]


def write_plan(
    root: Path,
    operations: Iterable[PlannedOperation],
    *,
    run_id: str = RUN_ID,
    created_at: datetime = CREATED_AT,
    snapshot_rows: Mapping[str, str] | None = None,
    coverage: Iterable[CoverageLine] | None = None,
    claims: Iterable[ClaimChange] | None = None,
    **changes: Any,
) -> tuple[Path, PlanManifest]:
    """Write a run with one snapshot under ``root``, with the real plan writer. ``changes`` sets header fields."""
    run_dir = root / run_id
    (run_dir / "A").mkdir(parents=True)
    snapshot = write_snapshot(run_dir, snapshot_rows if snapshot_rows is not None else {"0": "prod"})
    fields: dict[str, Any] = {
        "config_version": CONFIG_VERSION,
        "source": "from-netbox",
        "destination_binding": BINDING,
        "source_snapshot": [snapshot],
        "delete_operations_computed": True,
    }
    header = PlanHeader(**(fields | changes))
    return run_dir, write_plan_artifact(
        run_dir, header, operations, created_at=created_at, coverage=coverage, claims=claims
    )


def write_snapshot(run_dir: Path, names: Mapping[str, str], kind: str = "BuiltinTag") -> SourceSnapshotRecord:
    """Write a snapshot of tag names by source id."""
    with SnapshotWriter(run_dir / "A" / f"{kind}.parquet", columns={"name": ColumnType.TEXT}) as writer:
        for source_id, name in names.items():
            writer.write(source_id, {"name": name})
        return writer.close()


def manifest_document(operations_bytes: bytes, **changes: Any) -> dict[str, Any]:
    """Return a manifest that matches the operations. A value of ``...`` removes a key."""
    document = {
        "config_version": CONFIG_VERSION,
        "created_at": CREATED_AT.isoformat(),
        "delete_operations_computed": True,
        "destination_binding": {"branch": "main", "url": "http://infrahub.example:8000"},
        "format_version": 3,
        "operations_count": operations_bytes.count(b"\n"),
        "run_id": RUN_ID,
        "source_snapshot": [],
        **changes,
    }
    document = {name: value for name, value in document.items() if value is not ...}
    return {"plan_checksum": plan_checksum(document, operations_bytes), **document}


def raw_run(root: Path, operations_bytes: bytes | None, manifest: Mapping[str, Any] | bytes | None = None) -> Path:
    """Write a run with exactly these operations and, by default, a matching manifest."""
    run_dir = root / RUN_ID
    (run_dir / "plan").mkdir(parents=True)
    if operations_bytes is not None:
        (run_dir / OPERATIONS_FILE).write_bytes(operations_bytes)
    if not isinstance(manifest, bytes):
        document = manifest if manifest is not None else manifest_document(operations_bytes or b"")
        manifest = canonical_json_bytes(document)
    (run_dir / MANIFEST_FILE).write_bytes(manifest)
    return run_dir


def line(values: Mapping[str, Any]) -> bytes:
    """Encode a record as a canonical line without validating it."""
    return canonical_json_bytes(values) + b"\n"
