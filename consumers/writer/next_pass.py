"""Request a pass after a person has unblocked a sync.

Only a pass can show that a sync is well again, and the next scheduled one may be a day away. So whatever a person does
to unblock a sync requests a pass. Unpausing does so in the SQL function ``control_schedule``.

The database starts no pass during a freeze, or while a run of the source is queued (``ledger.claim_pass``). The pass
therefore plans after an approved or resumed run has ended. Failed writes keep backing off.

A rejection does not pass through the writer, so keeping an edit cannot close another source's open Proposed Change in
which a person has agreed to overwrite that edit. Only that source's next pass closes it. A merge before then overwrites
the edit, and the history shows both decisions.
"""

from collections.abc import Collection

import structlog

from ledger.core.errors import ApplyLedgerError
from ledger.store.ledger import Ledger

_log = structlog.get_logger(__name__)


async def request_passes(ledger: Ledger, binding_id: int, sources: Collection[str] | None = None) -> None:
    """Trigger the schedules of some sources at a destination, or of all. A paused sync has its pass when unpaused."""
    try:
        for name in await ledger.schedules.list_unpaused(binding_id, sources):
            await ledger.schedules.control(name, "follow_up")
    except ApplyLedgerError as exc:  # The person's action stands, and the next scheduled pass follows it up.
        _log.debug("pass not triggered", binding_id=binding_id, error=exc.code)


async def request_pass_after_run(ledger: Ledger, binding_id: int, run_id: str) -> None:
    """Trigger the schedules of a run's source."""
    run = await ledger.runs.get(binding_id, run_id)
    if run is not None:
        await request_passes(ledger, binding_id, [run.source])


async def request_passes_about_edits(ledger: Ledger, binding_id: int, source: str) -> None:
    """Let the other sources withdraw their questions about the edits that were just kept or overwritten for one."""
    try:
        pending = await ledger.approvals.list_pending(binding_id)
        rivals = await ledger.proposals.list_rivals(binding_id, source)
    except ApplyLedgerError as exc:  # As in ``request_passes``.
        _log.debug("pass not triggered", binding_id=binding_id, error=exc.code)
        return
    sources = {approval.request.source for approval in pending if "manual_edit" in approval.causes}
    sources.update(proposal.source for proposal in rivals)
    if others := sources - {source}:
        await request_passes(ledger, binding_id, others)
