"""Decide whether an error is a reason to refuse a plan, and record refusals as ``plan.refused`` events (G11)."""

import errno
from collections.abc import Sequence

from consumers.writer.commands import get_request_fields, has_started_run
from consumers.writer.control import StopRequested
from consumers.writer.lease import LeaseExpiringError, LeaseLostError
from consumers.writer.log import RunLog
from ledger.core.errors import ApplyLedgerError, ConfigurationError, Finding, RefusalError, UnavailableError
from ledger.database.errors import StoreError
from ledger.database.plans import PlanQueries
from ledger.events.bodies.runs import Freshness, PlanRefused, Truncation
from ledger.events.commit import PlanCommit
from ledger.events.envelope import MAX_BODY_BYTES, MAX_DETAIL_BYTES
from ledger.infrahub.errors import DestinationReadError
from ledger.infrahub.responses import ResponseCause
from ledger.plan.canonical import canonical_json_bytes
from ledger.plan.errors import STALE_CODES, StoppedBeforeStartError
from ledger.plan.files import require_run_id
from ledger.plan.manifest import decode_manifest, parse_manifest
from ledger.plan.read import RawPlanArtifact
from ledger.store.inbox import RunCommand

RETRY_LATER_ERRORS = (ConfigurationError, UnavailableError)
"""Errors that are not the plan's fault. The command stays open, so that any writer can try again."""

_EXHAUSTION_ERRNOS = frozenset({errno.ENOMEM, errno.EMFILE, errno.ENFILE, errno.ENOSPC, errno.EDQUOT})
_ACCESS_CAUSES = frozenset(
    {
        ResponseCause.TOKEN_REFUSED,
        ResponseCause.PERMISSION_DENIED,
        ResponseCause.PROXY_RESPONSE,
        ResponseCause.NOT_INFRAHUB,
    }
)


class HandoverRequested(Exception):
    """This host was denied access to the destination. The command stays open, because another host may have access."""

    def __init__(self, error: DestinationReadError) -> None:
        super().__init__(error.message)
        self.error = error


def raise_if_access_denied(exception: Exception) -> None:
    """Raise :class:`HandoverRequested` if this host's token or proxy may have caused an exception."""
    if isinstance(exception, DestinationReadError) and exception.cause in _ACCESS_CAUSES:
        raise HandoverRequested(exception) from exception


def raise_unless_plans_fault(run_id: str, exception: Exception) -> None:
    """Raise if an exception does not justify refusing the plan, because a later attempt may succeed."""
    if isinstance(exception, (StoreError, LeaseLostError, LeaseExpiringError, *RETRY_LATER_ERRORS)):
        raise exception
    exhausted = _find_exhausted_resource(exception)
    if exhausted is not None:
        raise UnavailableError(
            f"Run {run_id} cannot be checked now: {exhausted}.",
            next_action="free that resource or raise its limit; the run stays queued",
        ) from exception


def _find_exhausted_resource(exception: BaseException) -> str | None:
    """Return the system's message if an error or its cause is a lack of memory, disk space or file descriptors."""
    for error in (exception, exception.__cause__):
        if isinstance(error, MemoryError):
            return "Out of memory"
        if isinstance(error, OSError) and error.errno in _EXHAUSTION_ERRNOS:
            return error.strerror
    return None


def describe_exception(run_id: str, exception: Exception) -> Sequence[Finding]:
    """Convert an exception to the findings of a refusal."""
    if isinstance(exception, ApplyLedgerError):
        return [_complete_finding(finding) for finding in exception.findings]
    if isinstance(exception, StopRequested):
        return StoppedBeforeStartError(
            f"Run {run_id} was stopped by {exception.principal} before it started.",
            checked=f"run {run_id}, while connecting to its destination",
            expected="no stop request",
            found=f"stopped by {exception.principal}: {exception.reason}",
            next_action="use `apply-ledger resume` to start it again",
        ).findings
    return RefusalError(
        "An internal error occurred while the plan was being checked.",
        checked="the plan, before the first write",
        expected="a completed check",
        found=f"internal error: {type(exception).__name__}",  # Its text may contain secrets (G12).
        next_action="report the traceback in the log, then resume the run once the bug in apply-ledger is fixed",
    ).findings


def _complete_finding(finding: Finding) -> Finding:
    """Fill in the parts that every refusal needs (G11) for a general error, such as an invalid token."""
    if finding.checked:  # Only a ``RefusalError`` sets this.
        return finding
    parts = {"checked": "the plan and its destination", "expected": "both to be readable", "found": finding.code}
    return finding.model_copy(update=parts)


def find_reverted_run(raw: RawPlanArtifact, commit: PlanCommit) -> str | None:
    """Return the run that a plan undoes. A refused plan is not stored, so only its refusal can say that."""
    if raw.artifact_digest != commit.artifact_digest:
        return None
    try:
        reverts = parse_manifest(decode_manifest(raw.manifest_bytes)).reverts
        return None if reverts is None else require_run_id(reverts)
    except ApplyLedgerError:  # Admission reports what is wrong with the manifest.
        return None


async def record_refusal(
    plans: PlanQueries,
    log: RunLog,
    command: RunCommand,
    findings: Sequence[Finding],
    freshness: Freshness | None = None,
    reverts: str | None = None,
) -> None:
    """Append ``plan.refused``, and close the command in the same transaction."""
    # If this command has already started the run, that event names its actor and reason.
    request = {} if has_started_run(command, log.history) else get_request_fields(command)
    kept, truncation = await _truncate_findings(plans, findings)
    body = PlanRefused(findings=kept, truncation=truncation, freshness=freshness, reverts=reverts, **request)
    log.add_event(body)
    await log.finish([command.inbox_id], "refused")


async def _truncate_findings(
    plans: PlanQueries, findings: Sequence[Finding]
) -> tuple[list[Finding], Truncation | None]:
    """Return the findings that fit into an event.

    Store a longer list in ``ledger.detail``, up to its size limit (G11).
    """
    limit = MAX_BODY_BYTES // 2  # The other half is for the event's other fields.
    if _count_fitting(_encode_findings(findings), limit) == len(findings):
        return list(findings), None

    # The recorded codes decide whether a plan was merely stale, so stale findings must not crowd out any other.
    findings = sorted(findings, key=lambda finding: finding.code in STALE_CODES)
    encoded = _encode_findings(findings)
    kept = _count_fitting(encoded, limit)
    stored = encoded[: _count_fitting(encoded, MAX_DETAIL_BYTES - 1)]
    digest = await plans.store_detail(b"[" + b",".join(stored) + b"]")
    return list(findings[:kept]), Truncation(total=len(findings), sha256=digest)


def _encode_findings(findings: Sequence[Finding]) -> list[bytes]:
    return [canonical_json_bytes(finding.model_dump(mode="json")) for finding in findings]


def _count_fitting(encoded: Sequence[bytes], limit: int) -> int:
    size = 0
    for count, item in enumerate(encoded):
        size += len(item) + 1  # One separator each.
        if size > limit:
            return count
    return len(encoded)
