"""Classification of an attempt's result as applied, failed or unknown (G5, G6).

An operation counts as failed only if it is proven unwritten. An unexpected exception is recorded as unknown and then
propagates: reporting it as a rejection would wrongly blame the destination.
"""

from __future__ import annotations

from ledger.core.errors import ApplyLedgerError, Remedy
from ledger.core.text import sanitize_message
from ledger.events.catalog import WRITER_CANCELLED, WRITER_DIED, OperationApplied, OperationFailed, OperationUnknown
from ledger.infrahub.errors import OutcomeUnknownError, ProvenUnwrittenError
from ledger.plan.model import PlannedOperation

Outcome = OperationApplied | OperationFailed | OperationUnknown

_MAY_HAVE_WRITTEN = "The destination may have written part or all of this operation."
_CHECK_THEN_RESUME = "check the object at the destination, then resume the run; sending the operation again is safe"


def find_response_problem(operation: PlannedOperation, node_id: object) -> OperationUnknown | None:
    """Return an unknown outcome unless the node id in the destination's response proves success (G6)."""
    if not isinstance(node_id, str) or not node_id.strip():
        return _build_unknown(OutcomeUnknownError.code, "The response contains no node id.")
    if operation.action != "create" and node_id != operation.destination_id:
        return _build_unknown(OutcomeUnknownError.code, "The response contains a different node id than the plan.")
    return None


def classify_failure(failure: ProvenUnwrittenError | OutcomeUnknownError, origin: str) -> Outcome:
    """Return the outcome of an expected failure. ``origin`` says where the operation comes from, and may be empty."""
    code = failure.findings[0].code
    message = f"{failure.message} {sanitize_message(origin)}".strip()
    if isinstance(failure, ProvenUnwrittenError):
        return OperationFailed(error=code, message=message, next_action=failure.next_action, remedy=failure.remedy)
    return OperationUnknown(
        error=code,
        message=f"{message} {_MAY_HAVE_WRITTEN}" if failure.sent else message,
        sent=failure.sent,
        rejected=failure.rejected,
        http_status=failure.http_status,
        server_code=failure.server_code and sanitize_message(failure.server_code),
        next_action=failure.next_action,
        remedy=failure.remedy,
    )


def classify_exception(exception: BaseException, *, sent: bool) -> OperationUnknown:
    """Return the outcome after a cancellation or an unexpected exception.

    The exception's text is not recorded, because it may contain secrets (G12).
    """
    if not isinstance(exception, Exception):
        message = "The writer was cancelled while this operation was in flight."
        return _build_unknown(WRITER_CANCELLED, message, sent=sent)
    return _build_unknown(
        type(exception).__name__,
        "An internal error in apply-ledger interrupted the operation. The traceback is in the log.",
        sent=sent,
        next_action="report the traceback in the log, then resume the run",
    )


def classify_crash() -> OperationUnknown:
    """Return the outcome of an operation that a dead writer left in flight."""
    return _build_unknown(WRITER_DIED, "The writer died while this operation was in flight.")


def classify_blocked_request(error: ApplyLedgerError, *, sent: bool) -> OperationUnknown:
    """Return the outcome after the lease guard blocked a request. ``sent`` means that a write preceded it."""
    return _build_unknown(error.code, "Too little time was left on the lease to finish this operation.", sent=sent)


def can_retry(outcome: Outcome) -> bool:
    """Return whether sending the operation again can settle its outcome."""
    return isinstance(outcome, OperationUnknown) and outcome.remedy is Remedy.RETRY


def has_met_merge(outcome: Outcome) -> bool:
    """Return whether Infrahub turned a write away because a merge was in progress."""
    return isinstance(outcome, OperationUnknown) and outcome.server_code == "MERGE_IN_PROGRESS"


def _build_unknown(
    error: str, reason: str, *, sent: bool = True, next_action: str = _CHECK_THEN_RESUME
) -> OperationUnknown:
    message = f"{reason} {_MAY_HAVE_WRITTEN}" if sent else reason
    return OperationUnknown(error=error, message=message, sent=sent, next_action=next_action)
