"""Detection of stale plans, shared by admission and review.

A plan is stale if another plan of the same source was applied, or its claims were transferred, after it was created.
"""

from __future__ import annotations

import json
from datetime import datetime

from consumers.writer.errors import StalePlanError
from ledger.store.ledger import Ledger


async def check_staleness(
    ledger: Ledger, binding_id: int, *, source: str, run_id: str, ledger_position: int | None, created_at: str
) -> StalePlanError | None:
    """Return an error if the plan is stale, otherwise None.

    Args:
        ledger: The ledger to query.
        binding_id: The destination.
        source: The source that created the plan.
        run_id: The plan's own run, whose writes do not make it stale.
        ledger_position: The ledger's head when the destination was read, or None if the ledger was unreachable.
        created_at: The plan's creation time in ISO 8601, used if there is no position.
    """
    if ledger_position is None:
        return await _check_by_time(ledger, binding_id, source, run_id, created_at)
    transfer = await ledger.find_last_transfer(binding_id, source)
    if transfer is not None and transfer > ledger_position:
        return _stale_error(
            source,
            message=f"Claims of source '{source}' were released or transferred after this plan was created.",
            expected=f"no release or transfer after ledger position {ledger_position}",
            found=f"one at position {transfer}",
        )
    newer = await ledger.find_newer_apply(binding_id, source=source, run_id=run_id, after_position=ledger_position)
    if newer is None:
        return None
    return _stale_error(
        source,
        expected=f"no operation or claim of this source applied by another run after ledger position {ledger_position}",
        found=f"one at position {newer}",
    )


async def _check_by_time(
    ledger: Ledger, binding_id: int, source: str, run_id: str, created_at: str
) -> StalePlanError | None:
    """Compare creation times, for a plan that has no ledger position."""
    stored = await ledger.get_last_applied_manifest(binding_id, source)
    if stored is None:
        return None
    last = json.loads(stored)
    if last["run_id"] == run_id or datetime.fromisoformat(last["created_at"]) <= datetime.fromisoformat(created_at):
        return None
    return _stale_error(
        source,
        expected="no later plan of this source applied (this plan has no ledger position, so created_at decides)",
        found=f"run {last['run_id']} from {last['created_at']}; this plan is from {created_at}",
    )


def _stale_error(source: str, *, expected: str, found: str, message: str = "") -> StalePlanError:
    return StalePlanError(
        message or f"Another plan of source '{source}' was applied after this one was created.",
        checked=f"whether the plan of source {source} is still the newest",
        expected=expected,
        found=found,
        next_action="create a new plan, or resume with --allow-stale to apply this one anyway",
    )
