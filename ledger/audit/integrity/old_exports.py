"""Describe ``runs.parquet`` as version 0.3.0 exported it, so that those exports still verify (ADR 0044)."""

from typing import Any

import pyarrow as pa

from ledger.events.commit import PlanCommit
from ledger.lifecycle.approvals import Approval

FORMER_RUN_COLUMNS = {
    "run_id": pa.string(),
    "source": pa.string(),
    "actor": pa.string(),
    "reason": pa.string(),
    "committed_at": pa.timestamp("us", tz="UTC"),
    "branch": pa.string(),
    "committed_position": pa.int64(),
    "plan_checksum": pa.string(),
    "approval": pa.string(),
    "approver": pa.string(),
    "approval_reason": pa.string(),
    "decided_at": pa.timestamp("us", tz="UTC"),
}


def convert_to_former_run_row(row: dict[str, Any], commit: PlanCommit, approval: Approval | None) -> dict[str, Any]:
    """Return a run's row for the former table. It had names as they were recorded, and every decider as an approver."""
    former_row = row | {"actor": commit.actor}
    if approval is not None:
        former_row["approval"] = approval.state
        former_row["approver"] = approval.decision.actor if approval.decision else None
    return former_row
