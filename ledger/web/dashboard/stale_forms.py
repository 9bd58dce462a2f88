"""Refuse a form that would undo a colleague's decision which its page did not show.

For example, Ada opens the form that resumes a failed run. Meanwhile, Grace resumes the run and then stops it. Ada's
form must not start the run again. Each form therefore carries a mark of the state that its page showed.

The ledger itself makes this check for requests, conflicts and freezes, because the API has those marks too.
"""

import hashlib

from ledger.core.errors import ConflictError
from ledger.core.principal import Principal
from ledger.core.text import quote_reason
from ledger.events.catalog import EventKind
from ledger.lifecycle.run import Run
from ledger.lifecycle.sync_status import SyncStatus
from ledger.plan.canonical import canonical_json_bytes

_VERBS: dict[str, str] = {
    EventKind.RUN_STARTED: "resumed",  # It names a person only if a refused run was resumed.
    EventKind.RUN_RESUMED: "resumed",
    EventKind.RUN_STOPPED: "stopped",
}


def refuse_stale_resume(run: Run, shown_at: int, caller: Principal) -> None:
    """Raise ``ConflictError`` if somebody else has resumed or stopped a run after the position ``shown_at``.

    The caller's own commands do not count, so that submitting a form twice stays safe.
    """
    for step in reversed(run.timeline):
        if step.position <= shown_at or step.kind not in _VERBS:
            continue
        if step.principal is not None and not step.principal.is_same_person(caller):
            raise ConflictError(
                f"Since this form was shown, {step.principal} has {_VERBS[step.kind]} the run."
                + _format_reason(step.reason),
                next_action="look at the run, and submit the form again if the run should still be resumed",
            )


def mark_pause(sync: SyncStatus) -> str:
    """Return a text that changes whenever a sync is paused by another person or for another reason."""
    pause = [str(sync.pauser), sync.pause_reason] if sync.paused else []
    return hashlib.sha256(canonical_json_bytes(pause)).hexdigest()


def refuse_unseen_pause(sync: SyncStatus, shown_mark: str, caller: Principal) -> None:
    """Raise ``ConflictError`` if somebody else has paused a sync since :func:`mark_pause` returned ``shown_mark``."""
    if sync.pauser is None or sync.pauser.is_same_person(caller) or mark_pause(sync) == shown_mark:
        return
    raise ConflictError(
        f"Since this form was shown, {sync.pauser} has paused the sync." + _format_reason(sync.pause_reason),
        next_action="load the sync's page again, and decide whether that pause should stay",
    )


def _format_reason(reason: str | None) -> str:
    return f" Reason: {quote_reason(reason)}." if reason else ""
