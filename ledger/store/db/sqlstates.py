"""Translation of driver errors to store errors.

Errors are classified by SQLSTATE because asyncpg has no classes for the ledger's custom ``LG`` codes. The ``DETAIL`` of
a custom code is JSON and becomes ``StoreError.facts``.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

import asyncpg

from ledger.store import errors
from ledger.store.errors import StoreError


@dataclass(frozen=True, slots=True)
class ErrorSpec:
    """The error class and texts for a SQLSTATE."""

    error: type[StoreError]
    expected: str
    next_action: str


_INVESTIGATE = "stop the writers of this binding, run 'apply-ledger verify' and investigate the conflict"
_RETRY = "try again, and check the database server's log if the error persists"
_REPORT_BUG = "report this error as a bug"

CUSTOM_STATES: Mapping[str, ErrorSpec] = {
    "LG001": ErrorSpec(errors.FencedWriterError, "the current lease", "let the new writer continue the run"),
    "LG002": ErrorSpec(errors.EpochMovedError, "an unchanged epoch", "claim the lease again"),
    "LG003": ErrorSpec(errors.LeaseHeldError, "a free lease", "wait for the lease, or let its holder apply the run"),
    "LG004": ErrorSpec(errors.EventConflictError, "a new event or an identical retry", _INVESTIGATE),
    "LG005": ErrorSpec(errors.InvalidCallError, "an unchanged chain head", "reload the binding and try again"),
    "LG006": ErrorSpec(errors.SettlePeriodError, "no active settle period", "wait for the settle period to end"),
    "LG007": ErrorSpec(errors.BodyTooLargeError, "a body of at most 256 KiB", "shorten the body"),
    "LG008": ErrorSpec(errors.InvalidCallError, "at most 500 events in one append", "split the batch"),
    "LG009": ErrorSpec(errors.InvalidCallError, "a permitted event kind", _REPORT_BUG),
    "LG010": ErrorSpec(errors.UnknownBindingError, "a registered binding", "commit a plan for this destination first"),
    "LG011": ErrorSpec(errors.AlarmError, "no change to recorded data", "find out who attempted the change"),
    "LG012": ErrorSpec(
        errors.CommitConflictError, "the original commit", "let the first commit finish, or commit a new plan"
    ),
    "LG013": ErrorSpec(errors.RunChecksumConflictError, "the committed plan", "create and commit a new plan"),
    "LG014": ErrorSpec(
        errors.PolicyConflictError, "the committed policy", "stop the run, then resume it with the new policy"
    ),
    "LG015": ErrorSpec(
        errors.UnknownRunError, "a committed run", "commit the run, or list runs with `apply-ledger runs`"
    ),
    "LG016": ErrorSpec(
        errors.RunFinishedError,
        "a run that has not ended",
        "check its result with `apply-ledger runs show RUN`, then resume it if it is incomplete or create a new plan",
    ),
    "LG017": ErrorSpec(
        errors.RunStillOpenError,
        "an ended run without open commands",
        "wait for its writer, or start one with `apply-ledger apply` or `apply-ledger work`",
    ),
    "LG018": ErrorSpec(
        errors.CommandConflictError,
        "no conflicting command",
        "wait for the command listed by `apply-ledger runs show RUN`, or stop the run and try again",
    ),
    "LG019": ErrorSpec(errors.AlarmError, "a plan that matches its checksum", _INVESTIGATE),
    "LG020": ErrorSpec(errors.AlarmError, "the original artifact", _INVESTIGATE),
    "LG021": ErrorSpec(errors.InvalidCallError, "valid arguments", _REPORT_BUG),
    "LG022": ErrorSpec(errors.InvalidCallError, "the outcome and the marker change in one append", _REPORT_BUG),
    "LG023": ErrorSpec(errors.InvalidCallError, "an uncommitted run", "let the writer finish the run, or stop it"),
    "LG025": ErrorSpec(errors.RelayHeldError, "an unclaimed relay", "let the other process continue"),
    "LG026": ErrorSpec(errors.RelayFencedError, "the current relay claim", "let the other process continue"),
    "LG027": ErrorSpec(errors.AlarmError, "a later event of this log", _INVESTIGATE),
    "LG030": ErrorSpec(
        errors.TokenNameTakenError,
        "an unused name",
        "choose another name, or find the token with `apply-ledger token list` and revoke it",
    ),
    "LG031": ErrorSpec(errors.LedgerPermissionError, "an administrator", "set APPLY_LEDGER_ADMIN_DSN for this command"),
    "LG032": ErrorSpec(
        errors.DecisionForbiddenError, "an approver", "check its role and state with `apply-ledger token list`"
    ),
    "LG033": ErrorSpec(errors.DecisionForbiddenError, "a second person", "ask another approver"),
    "LG034": ErrorSpec(
        errors.CommandConflictError,
        "a plan that awaits this decision",
        "review the plan that is waiting now, if any; the dashboard and `apply-ledger syncs` link to it",
    ),
    "LG040": ErrorSpec(
        errors.ApprovalMissingError,
        "an approved plan",
        "ask an approver to approve or reject it; `apply-ledger runs show RUN` has the link to its review",
    ),
    "LG041": ErrorSpec(errors.RunFinishedError, "a plan that can still be applied", "create a new plan"),
}

_POOLER = ErrorSpec(
    errors.PoolerSessionError,
    "a session that keeps prepared statements",
    "connect to PostgreSQL directly, use a pooler in session mode, or enable the pooler's prepared statements",
)

STANDARD_STATES: Mapping[str, ErrorSpec] = {
    "22P02": ErrorSpec(errors.BodyRefusedError, "a JSON object", _REPORT_BUG),
    "22P05": ErrorSpec(errors.BodyRefusedError, "text without U+0000", "escape the text before it is recorded"),
    "22021": ErrorSpec(errors.BodyRefusedError, "UTF-8 text without U+0000", "escape the text before it is recorded"),
    "23502": ErrorSpec(errors.ConstraintRefusedError, "a value in each required column", _REPORT_BUG),
    "23503": ErrorSpec(errors.ConstraintRefusedError, "an existing row", _REPORT_BUG),
    "23505": ErrorSpec(errors.DuplicateFactError, "a unique record", _INVESTIGATE),
    "23514": ErrorSpec(errors.ConstraintRefusedError, "a value that satisfies the constraints", _REPORT_BUG),
    "25006": ErrorSpec(errors.LedgerUnavailableError, "a writable server", "connect to the primary, not to a replica"),
    "25P03": ErrorSpec(errors.LedgerUnavailableError, "no transaction timeout", _RETRY),
    "25P04": ErrorSpec(errors.LedgerUnavailableError, "no transaction timeout", _RETRY),
    "26000": _POOLER,
    "28000": ErrorSpec(
        errors.LedgerPermissionError, "a role that may connect", "check the DSN and the role's password"
    ),
    "28P01": ErrorSpec(errors.LedgerPermissionError, "the role's password", "check the DSN and the role's password"),
    "3D000": ErrorSpec(errors.LedgerUnavailableError, "a database that exists", "create it, or correct the DSN"),
    "3F000": ErrorSpec(errors.NotMigratedError, "the schema ledger", "run 'apply-ledger migrate'"),
    "40001": ErrorSpec(errors.LedgerBusyError, "no conflict with another transaction", _RETRY),
    "40P01": ErrorSpec(errors.LedgerBusyError, "no deadlock with another transaction", _RETRY),
    "42501": ErrorSpec(
        errors.LedgerPermissionError,
        "sufficient privileges",
        "use a login that has been granted ledger_writer and ledger_projector",
    ),
    "42883": ErrorSpec(errors.NotMigratedError, "this program's database functions", "run 'apply-ledger migrate'"),
    "42P05": _POOLER,
    "42P01": ErrorSpec(errors.NotMigratedError, "this program's tables", "run 'apply-ledger migrate'"),
    "53100": ErrorSpec(errors.LedgerUnavailableError, "free space on the server", "free disk space, then try again"),
    "53300": ErrorSpec(errors.LedgerUnavailableError, "a free connection slot", _RETRY),
    "55P03": ErrorSpec(errors.LedgerBusyError, "no lock timeout", _RETRY),
    "57014": ErrorSpec(errors.LedgerBusyError, "no statement timeout", _RETRY),
    "57P01": ErrorSpec(errors.LedgerUnavailableError, "a running server", _RETRY),
    "57P02": ErrorSpec(errors.LedgerUnavailableError, "a running server", _RETRY),
    "57P03": ErrorSpec(errors.LedgerUnavailableError, "a server that accepts connections", _RETRY),
    "57P05": ErrorSpec(errors.LedgerUnavailableError, "an open session", _RETRY),
}

_UNKNOWN = ErrorSpec(errors.UnexpectedDatabaseError, "a known SQLSTATE", _REPORT_BUG)
_CONNECTION = ErrorSpec(errors.LedgerUnavailableError, "a working connection", _RETRY)

CLASSES: Mapping[str, ErrorSpec] = {
    "08": _CONNECTION,
    "53": ErrorSpec(
        errors.LedgerUnavailableError,
        "enough memory, disk space and connections",
        "check the database server's log, add the missing resources, then run the command again",
    ),
    "57": ErrorSpec(errors.LedgerUnavailableError, "a running server", _RETRY),
    "58": ErrorSpec(
        errors.LedgerUnavailableError,
        "a server that can read and write its files",
        "check the database server's log and its disk, then run the command again",
    ),
    "XX": ErrorSpec(
        errors.UnexpectedDatabaseError,
        "no internal server error",
        "stop the writers and check the database server's log for damaged files",
    ),
}
"""Fallbacks by SQLSTATE class, so that a server problem is not reported as a bug."""

_TRANSIENT = frozenset(
    {"25P03", "25P04", "40001", "40P01", "53300", "55P03", "57014", "57P01", "57P02", "57P03", "57P05"}
)


_HIDDEN_FACTS = frozenset({"owner"})
"""Details omitted from messages. The owner and the epoch together authorize writes."""

DRIVER_ERRORS = (asyncpg.PostgresError, asyncpg.InterfaceError, asyncpg.InternalClientError, OSError, TimeoutError)
"""The exceptions that the driver and the network can raise."""


def is_transient(error: BaseException) -> bool:
    """Return whether a retry may succeed. Fencing and conflicts are never transient."""
    if isinstance(error, asyncpg.PostgresError):
        state = error.sqlstate or ""
        return state in _TRANSIENT or state.startswith("08")
    if isinstance(error, asyncpg.ClientConfigurationError):
        return False
    if isinstance(error, asyncpg.InterfaceError):
        return True
    return isinstance(error, OSError | TimeoutError | asyncpg.InternalClientError)


def translate_error(error: BaseException, *, action: str) -> StoreError:
    """Return the store error for a driver error. ``action`` completes the sentence "Could not ..."."""
    state, facts = None, {}
    if isinstance(error, asyncpg.PostgresError):
        state = error.sqlstate or ""
        spec = CUSTOM_STATES.get(state) or STANDARD_STATES.get(state) or CLASSES.get(state[:2], _UNKNOWN)
        # The DETAIL of a standard error can quote values, so only its constraint name is kept (G12).
        facts = _parse_detail(error) if state in CUSTOM_STATES else _get_constraint(error)
        details = ", ".join(
            f"{name} {_format_value(value)}" for name, value in facts.items() if name not in _HIDDEN_FACTS
        )
        reason = str(error.args[0]) if error.args else state
        found = (reason if state in CUSTOM_STATES else f"{reason} [{state}]") + (f" ({details})" if details else "")
    else:
        spec = _CONNECTION
        reason = "the connection timed out" if isinstance(error, TimeoutError) else "the server is unreachable"
        found = f"{type(error).__name__}: {error}" if str(error) else type(error).__name__
    return spec.error(
        f"Could not {action}: {reason}.",
        checked=f"the request to {action}",
        expected=spec.expected,
        found=found,
        next_action=spec.next_action,
        facts=facts,
        sqlstate=state,
    )


def _format_value(value: Any) -> str:
    return f"{value:.1f}" if isinstance(value, float) else str(value)


def _parse_detail(error: Any) -> dict[str, Any]:
    try:
        facts = json.loads(error.detail or "{}")
    except ValueError:
        return {}
    return facts if isinstance(facts, dict) else {}


def _get_constraint(error: Any) -> dict[str, Any]:
    return {"constraint": error.constraint_name} if error.constraint_name else {}
