"""Saved plans and their commits, for tests of the writer."""

from collections.abc import Mapping, Sequence
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from ledger.core.binding import DestinationBinding
from ledger.events.commit import FreshnessMode, PlanCommit, Policy, commit_id
from ledger.plan.coverage import CoverageLine
from ledger.plan.holds import Hold
from ledger.plan.manifest import PlanHeader, SourceRevision
from ledger.plan.model import PlannedOperation
from ledger.plan.read import parse_artifact, read_raw_artifact
from ledger.plan.write import write_plan_artifact
from tests.support.plans.operations import create, delete, update

BINDING = DestinationBinding(url="http://infrahub.example:8000", branch="main")
SOURCE = "from-netbox"
CONFIG_VERSION = "5f2c9b1e7a4d3c8f"
CREATED_AT = datetime(2026, 11, 29, 18, 0, tzinfo=UTC)


def tag(name: str, **fields: Any) -> PlannedOperation:
    """Return a tag create."""
    return create("BuiltinTag", {"name": name}, {"name": name, **fields})


def changed_tag(name: str, destination_id: str, **fields: Any) -> PlannedOperation:
    """Return a tag update."""
    return update("BuiltinTag", {"name": name}, {"name": name, **fields}, destination_id=destination_id)


def deleted_tag(name: str) -> PlannedOperation:
    """Return a tag delete."""
    return delete("BuiltinTag", {"name": name})


def port(name: str, **fields: Any) -> PlannedOperation:
    """Return a create of a kind that is keyed only by a uniqueness constraint."""
    return create("LabPortTemplate", {"name": name}, {"name": name, **fields})


def in_order(operations: Sequence[PlannedOperation]) -> list[PlannedOperation]:
    """Assign increasing tiers, so that the operations are applied in the given order."""
    return [operation.model_copy(update={"tier": tier}) for tier, operation in enumerate(operations)]


def cover(
    operations: Sequence[PlannedOperation], changes: Mapping[str, Mapping[str, tuple[Any, Any]]]
) -> list[CoverageLine]:
    """Return the coverage of creates and updates. ``changes`` has the old and new values by node id and field."""
    return [
        CoverageLine.model_validate(
            {
                **item.model_dump(include={"action", "kind", "identity", "tier", "operation_id", "destination_id"}),
                "differences": {
                    name: {"observed": old, "desired": new} for name, (old, new) in changes.get(item.target, {}).items()
                },
                "entry": {"index": 0, "name": "rows"},
                "providers": {"source": "jsonl", "destination": "infrahub"},
            }
        )
        for item in operations
        if item.step is None
    ]


def save(
    root: Path,
    run_id: str,
    operations: Sequence[PlannedOperation],
    *,
    source: str | None = SOURCE,
    binding: DestinationBinding | None = BINDING,
    created_at: datetime = CREATED_AT,
    coverage: list[CoverageLine] | None = None,
    partial_updates: bool = False,
    source_revision: SourceRevision | None = None,
    narrows: str | None = None,
    holds: list[Hold] | None = None,
) -> Path:
    """Write the artifact of a run below ``root`` and return its run directory."""
    run_dir = root / "sync" / run_id
    run_dir.mkdir(parents=True)
    header = PlanHeader(
        config_version=CONFIG_VERSION,
        source=source,
        destination_binding=binding,
        source_snapshot=[],
        delete_operations_computed=True,
        partial_updates=partial_updates,
        source_revision=source_revision,
        narrows=narrows,
        holds=holds,
    )
    write_plan_artifact(run_dir, header, operations, created_at=created_at, coverage=coverage)
    return run_dir


def with_default_freshness(policy: Policy | None, mode: FreshnessMode | None) -> Policy:
    """Return a policy with this freshness mode, unless the policy sets one."""
    policy = policy or Policy()
    return policy if "freshness" in policy.model_fields_set else policy.model_copy(update={"freshness": mode})


def commit_of(
    root: Path,
    run_dir: Path,
    *,
    binding: DestinationBinding = BINDING,
    policy: Policy | None = None,
    ledger_position: int | None = 0,
    **changes: Any,
) -> PlanCommit:
    """Return the commit of a saved plan. ``changes`` overrides its fields.

    A plan without coverage has no old values. Unless ``policy`` sets a freshness mode, it gets the mode ``none``.
    """
    raw = read_raw_artifact(run_dir)
    manifest = parse_artifact(raw).manifest
    policy = with_default_freshness(policy, "none" if manifest.coverage is None else None)
    fields: dict[str, Any] = {
        "commit_id": commit_id(manifest.run_id, manifest.plan_checksum),
        "run_id": manifest.run_id,
        "binding": binding.normalised(),
        "plan_checksum": manifest.plan_checksum,
        "artifact_digest": raw.artifact_digest,
        "format_version": manifest.format_version,
        "operations_count": manifest.operations_count,
        "config_version": CONFIG_VERSION,
        "source": manifest.source or SOURCE,
        "artifact": run_dir.relative_to(root).as_posix(),
        "ledger_position": ledger_position,
        "actor": "ada",
        "policy": policy,
        "committed_at": "2026-11-29T18:05:00.000000+00:00",
    }
    return PlanCommit(**(fields | changes))
