"""Classification of an attempt's result as applied, failed or unknown (G5, G6).

An operation counts as failed only if it is proven unwritten. An unexpected exception is recorded as unknown and then
propagates: reporting it as a rejection would wrongly blame the destination.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any, Literal

from consumers.writer.recorder import sanitize_event_text
from ledger.core.errors import ApplyLedgerError, Remedy, get_error_code
from ledger.core.resources import find_resource_error
from ledger.events.catalog import (
    WRITER_CANCELLED,
    WRITER_DIED,
    Body,
    OperationApplied,
    OperationFailed,
    OperationUnknown,
)
from ledger.infrahub.errors import OutcomeUnknownError, ProvenUnwrittenError
from ledger.plan.model import PlannedOperation

OPERATIONAL_FAILURES: tuple[type[ApplyLedgerError], ...] = (ProvenUnwrittenError, OutcomeUnknownError)
"""The expected failures of an operation. Any other exception is an internal error (P140)."""

_MAY_HAVE_WRITTEN = "The destination may have written part or all of this operation."
_CHECK_THEN_RESUME = "check the object at the destination, then resume the run; sending the operation again is safe"


@dataclass(frozen=True, slots=True)
class AttemptOutcome:
    """The result of one attempt.

    Attributes:
        kind: The kind of event to record.
        body: The body of that event.
        settle: Whether the server may still be processing the request.
        final: Whether a retry cannot help.
    """

    kind: Literal["operation.applied", "operation.failed", "operation.unknown"]
    body: Body
    settle: bool = False
    final: bool = False


def classify_response(
    operation: PlannedOperation, node_id: object, *, sent_ms: int, duration_ms: int, annotations: dict[str, Any]
) -> AttemptOutcome:
    """Return the outcome for the node id that the destination returned.

    A blank id, or an id other than the one an update or a delete targeted, does not prove success (G6).
    """
    if not isinstance(node_id, str) or not node_id.strip():
        return _build_unknown("EmptyNodeIdError", "The response contains no node id.")
    if operation.action != "create" and node_id != operation.destination_id:
        return _build_unknown("OtherNodeAnsweredError", "The response contains a different node id than the plan.")
    return AttemptOutcome(
        "operation.applied",
        OperationApplied(
            node_id=sanitize_event_text(node_id),
            sent_ms=sent_ms,
            duration_ms=duration_ms,
            **annotations,
            removed=len(operation.cascade or ()),
        ),
    )


def classify_failure(failure: ApplyLedgerError, origin: str = "") -> AttemptOutcome:
    """Return the outcome for one of the :data:`OPERATIONAL_FAILURES`. ``origin`` is added to its message."""
    message = failure.message
    if failure.found.rstrip(".") not in message:
        message += f" Details: {failure.found.rstrip('.')}."
    if origin:
        message += f" {origin}"
    if isinstance(failure, OutcomeUnknownError):
        body = OperationUnknown(
            error=failure.findings[0].code,
            message=sanitize_event_text(f"{message} {_MAY_HAVE_WRITTEN}" if failure.sent else message),
            sent=failure.sent,
            http_status=failure.http_status,
            server_code=None if failure.server_code is None else sanitize_event_text(failure.server_code),
            next_action=sanitize_event_text(failure.next_action),
            remedy=failure.remedy,
        )
        return AttemptOutcome("operation.unknown", body, settle=failure.sent, final=failure.remedy is Remedy.REPLAN)
    return AttemptOutcome(
        "operation.failed",
        OperationFailed(
            error=failure.findings[0].code,
            message=sanitize_event_text(message),
            next_action=sanitize_event_text(failure.next_action),
            remedy=failure.remedy,
        ),
    )


def classify_exception(exception: BaseException, *, sent: bool) -> AttemptOutcome:
    """Return the unknown outcome for an unexpected exception.

    The exception's text is not recorded, because it may contain secrets.
    """
    exhaustion = find_resource_error(exception)
    if exhaustion is not None:
        return _build_unknown(exhaustion.code, exhaustion.message, sent=sent, next_action=exhaustion.next_action)
    return _build_unknown(
        get_error_code(exception),
        "An internal error in apply-ledger interrupted the operation. The traceback is in the log.",
        sent=sent,
        next_action="report the traceback in the log, then resume the run",
    )


def describe_exception(exception: Exception) -> str:
    """Return the reason to record when an unexpected exception stops a run between operations."""
    exhaustion = find_resource_error(exception)
    if exhaustion is not None:
        return f"the writer ran out of resources: it needs {exhaustion.expected}"
    return f"internal error: {get_error_code(exception)}"


def classify_crash() -> AttemptOutcome:
    """Return the outcome of an operation that a dead writer left in flight."""
    return _build_unknown(WRITER_DIED, "The writer died while this operation was in flight.")


def classify_cancellation(*, sent: bool) -> AttemptOutcome:
    """Return the outcome of an operation that was in flight when the writer was cancelled."""
    return _build_unknown(WRITER_CANCELLED, "The writer was cancelled while this operation was in flight.", sent=sent)


def classify_blocked_request(error: ApplyLedgerError, *, sent: bool) -> AttemptOutcome:
    """Return the outcome after the lease guard blocked a request. ``sent`` means that a write preceded it."""
    return _build_unknown(error.code, "Too little time was left on the lease to finish this operation.", sent=sent)


def _build_unknown(
    error: str, reason: str, *, sent: bool = True, next_action: str = _CHECK_THEN_RESUME
) -> AttemptOutcome:
    message = f"{reason} {_MAY_HAVE_WRITTEN}" if sent else reason
    body = OperationUnknown(error=error, message=message, sent=sent, next_action=next_action)
    return AttemptOutcome("operation.unknown", body, settle=sent)
