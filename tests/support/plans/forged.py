"""Committing hand-made plans that the planner would never write."""

from __future__ import annotations

from typing import Any

from ledger.events.commit import PlanCommit, commit_id
from ledger.plan.canonical import canonical_json_bytes
from ledger.plan.manifest import artifact_digest
from tests.support.harness.real_writer import RealWriter
from tests.support.plans.artifacts import CONFIG_VERSION, RUN_ID, manifest_document, raw_run

FORGED = RUN_ID
"""The run id of every forged plan."""


async def commit_forged(real: RealWriter, operations: bytes, manifest: bytes | None = None, **changes: Any) -> None:
    """Save and commit raw operations with the given manifest, or with a matching one."""
    document = manifest_document(
        operations, **{"destination_binding": real.binding.model_dump(), "source": "from-netbox", **changes}
    )
    raw = manifest if manifest is not None else canonical_json_bytes(document)
    raw_run(real.root / "sync", operations, raw)
    checksum = document["plan_checksum"]
    commit = PlanCommit(
        commit_id=commit_id(FORGED, checksum),
        run_id=FORGED,
        binding=real.binding.normalised(),
        plan_checksum=checksum,
        artifact_digest=artifact_digest(raw, operations),
        format_version=3,
        operations_count=document["operations_count"],
        config_version=CONFIG_VERSION,
        source="from-netbox",
        artifact=f"sync/{FORGED}",
        ledger_position=0,
        actor="mallory",
        committed_at="2026-11-29T18:05:00.000000+00:00",
    )
    await real.submit(commit)
