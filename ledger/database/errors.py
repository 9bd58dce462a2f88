"""Define apply-ledger's database errors, and translate the PostgreSQL driver's exceptions into these errors.

Errors are classified by SQLSTATE, which is PostgreSQL's five-character error code. Our own SQL functions in
``sql/schema.sql`` raise codes that start with ``LG``, together with a message that says what happened. The table
``_ERRORS`` maps each code to an exception class and to advice for the user.
"""

import json
import ssl
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from typing import Any

import asyncpg

from ledger.core.errors import ApplyLedgerError, ConfigurationError, ForbiddenError, RefusalError, UnavailableError
from ledger.core.exit_codes import ExitCode


class StoreError(ApplyLedgerError):
    """A database request failed.

    Attributes:
        sqlstate: The SQLSTATE code, if the error came from the server.
        facts: The JSON details of an error that one of our database functions raised.
    """

    sqlstate: str | None = None
    facts: Mapping[str, Any] = {}


class LedgerUnavailableError(StoreError, UnavailableError):
    """The database is unreachable, busy or out of resources. A statement that was in progress may have committed."""


class LedgerPermissionError(StoreError):
    """The database refused the login, or the role lacks a privilege."""


class LedgerSetupError(StoreError, ConfigurationError):
    """The database's schema, version or settings do not suit this version of apply-ledger."""


class IntegrityError(StoreError):
    """A write contradicts what is recorded, which does not happen in normal operation."""


class UnreadableValueError(IntegrityError):
    """The database contains a value that apply-ledger could not have written."""

    exit_code = ExitCode.TAMPERED


class LostEventsError(StoreError):
    """The log has lost events, for example in a failover or a restore, and nobody has accepted the loss yet."""

    exit_code = ExitCode.TAMPERED


class OtherLedgerError(LostEventsError):
    """A receipt or a checkpoint on this host belongs to another ledger. No loss is recorded."""


class LeaseHeldError(StoreError):
    """Another process holds the lease.

    For a writer's lease, ``facts`` has its ``host``, ``since`` and ``seconds``.
    """

    exit_code = ExitCode.BUSY


class FencedError(StoreError):
    """The writer or relay has lost its lease."""

    exit_code = ExitCode.BUSY


class SettlePeriodError(StoreError):
    """Infrahub may still be processing an earlier write. ``facts["seconds"]`` is the remaining time to wait."""

    exit_code = ExitCode.BUSY


class DestinationFrozenError(StoreError):
    """Somebody has frozen the destination, so nothing is written to it, and no run is queued."""

    exit_code = ExitCode.BUSY


class CommandRefusedError(StoreError, RefusalError):
    """A commit or another command conflicts with what the ledger has recorded."""


class ApprovalMissingError(CommandRefusedError):
    """The run is waiting for approval or confirmation."""

    exit_code = ExitCode.APPROVAL_MISSING


class DecisionForbiddenError(StoreError, ForbiddenError):
    """The decision needs an approver's token, or the token's owner committed the plan."""

    exit_code = ExitCode.REFUSED


DRIVER_ERRORS = (asyncpg.PostgresError, asyncpg.InterfaceError, asyncpg.InternalClientError, OSError)
"""The exceptions that the driver and the network can raise. ``OSError`` includes ``TimeoutError``."""

EPOCH_MOVED = "LG002"
HEAD_MOVED = "LG005"

GET_WRITE_ACCESS = (
    "to submit, approve or reject plans, set APPLY_LEDGER_SERVER and APPLY_LEDGER_TOKEN; "
    "to run or maintain the service, use a database login with the role ledger_writer"
)
ACCEPT_LOSS = (
    "switch to a database that still has the lost events, or run `apply-ledger accept-loss --reason TEXT` as a "
    "database user with the role ledger_writer"
)

_INVESTIGATE = "stop the writers of this destination, run `apply-ledger verify` and investigate the conflict"
_RETRY = "try again, and check the database server's log if the error persists"
_MIGRATE = "run `apply-ledger migrate`"
_CERTIFICATES = (
    "check that the server's certificate matches the host and sslrootcert in the DSN; also check "
    "sslcert and sslkey, if set"
)
_POOLER = "connect to PostgreSQL directly, use a pooler in session mode, or enable the pooler's prepared statements"

_ERRORS: Mapping[str, tuple[type[StoreError], str]] = {
    "LG001": (FencedError, "let the new writer continue the run"),  # the writer lost its lease
    EPOCH_MOVED: (LeaseHeldError, "claim the lease again"),  # another claim came first
    "LG003": (LeaseHeldError, "wait for the other writer, or let that writer apply the run"),  # the lease is held
    "LG004": (IntegrityError, _INVESTIGATE),  # an event id already exists with different content
    HEAD_MOVED: (StoreError, "try again"),  # the log has grown meanwhile
    "LG006": (SettlePeriodError, "wait, because Infrahub may still be processing an earlier write"),
    "LG007": (CommandRefusedError, "shorten the text"),  # a body is too large
    "LG010": (StoreError, "commit a plan for this destination first"),  # unknown binding
    "LG011": (IntegrityError, "find out who attempted the change"),  # a change to an append-only table
    "LG012": (CommandRefusedError, "let the first commit finish, or commit a new plan"),  # the commit has other fields
    "LG013": (CommandRefusedError, "create and commit a new plan"),  # the run has a different plan
    # the open run has a different policy
    "LG014": (CommandRefusedError, "stop the run, then resume it with the new options"),
    "LG015": (CommandRefusedError, "commit the run, or list the runs with `apply-ledger runs`"),  # unknown run
    "LG016": (CommandRefusedError, "check the run's result with `apply-ledger runs show RUN`"),  # the run has ended
    "LG017": (
        CommandRefusedError,
        "wait for the writer to finish the run; `apply-ledger runs show RUN` shows the next step",
    ),
    "LG018": (
        CommandRefusedError,
        "wait for the queued command to finish, or stop the run; `apply-ledger runs show RUN` lists that command",
    ),
    "LG019": (IntegrityError, _INVESTIGATE),  # a plan does not match its checksum
    "LG020": (IntegrityError, _INVESTIGATE),  # the run has a different manifest
    "LG025": (LeaseHeldError, "let the other process continue"),  # the relay is held
    "LG026": (FencedError, "let the other process continue"),  # the relay lost its claim
    "LG027": (IntegrityError, _INVESTIGATE),  # the relay's cursor would move backwards
    "LG030": (
        CommandRefusedError,
        "choose another name, or find the token with `apply-ledger token list` and revoke it",
    ),
    # only the administrator creates approvers
    "LG031": (LedgerPermissionError, "set APPLY_LEDGER_ADMIN_DSN for this command"),
    # not an active approver's token
    "LG032": (DecisionForbiddenError, "ask the ledger's administrator for a token with the role approver"),
    "LG033": (DecisionForbiddenError, "ask another approver"),  # their own commit or choice, or another source's
    "LG034": (CommandRefusedError, "review the plan that is waiting now, if any; `apply-ledger status` links to it"),
    "LG035": (
        DecisionForbiddenError,
        "ask an approver, or set APPLY_LEDGER_APPROVER_TOKEN to an approver's token. The ledger's administrator "
        "creates such a token with `apply-ledger token create NAME --role approver`",
    ),
    "LG036": (CommandRefusedError, "repeat this with an API token or in the dashboard"),  # the name is unverified
    "LG040": (ApprovalMissingError, "decide on the run first; `apply-ledger runs show RUN` links to its review"),
    "LG041": (CommandRefusedError, "create a new plan"),  # the plan was rejected or superseded
    "LG060": (LostEventsError, ACCEPT_LOSS),
    "LG070": (
        DestinationFrozenError,
        "wait until the destination is unfrozen; `apply-ledger status` says who froze it",
    ),
    "LG071": (
        CommandRefusedError,
        "read the reason for the new freeze in the dashboard or with `apply-ledger status`, then "
        "decide whether to unfreeze",
    ),
    "08": (LedgerUnavailableError, _RETRY),  # connection exception
    "23505": (IntegrityError, _INVESTIGATE),  # unique violation
    "25006": (LedgerUnavailableError, "connect to the primary, not to a replica"),  # read-only transaction
    "25P03": (LedgerUnavailableError, _RETRY),  # idle in transaction for too long
    "25P04": (LedgerUnavailableError, _RETRY),  # transaction timeout
    "26000": (LedgerSetupError, _POOLER),  # unknown prepared statement
    "28": (LedgerPermissionError, "check the DSN and the role's password"),
    "3D000": (LedgerUnavailableError, "create the database, or correct the DSN"),
    "3F000": (LedgerSetupError, _MIGRATE),  # unknown schema
    "40": (LedgerUnavailableError, _RETRY),  # deadlock or serialization failure
    "42501": (LedgerPermissionError, GET_WRITE_ACCESS),
    "42883": (LedgerSetupError, _MIGRATE),  # unknown function
    "42P01": (LedgerSetupError, _MIGRATE),  # unknown table
    "42P05": (LedgerSetupError, _POOLER),  # duplicate prepared statement
    "53": (LedgerUnavailableError, "give the database server more disk space, memory or connections, then try again"),
    "55P03": (LedgerUnavailableError, _RETRY),  # lock timeout
    "57": (LedgerUnavailableError, _RETRY),  # statement timeout or shutdown
    "58": (LedgerUnavailableError, "check the database server's log and its disk, then try again"),
    "XX": (StoreError, "stop the writers and check the database server's log for damaged files"),
}
"""The error class and next action for a SQLSTATE, or for a two-character class of them. Any other code is our bug."""

_TRANSIENT_STATES = ("08", "25P03", "25P04", "40", "53300", "55P03", "57")
"""Prefixes of the SQLSTATEs that a quick retry can overcome. A full disk is not among them."""


def is_transient(error: BaseException) -> bool:
    """Return whether a driver error is worth retrying."""
    if isinstance(error, asyncpg.PostgresError):
        return (error.sqlstate or "").startswith(_TRANSIENT_STATES)
    if isinstance(error, asyncpg.ClientConfigurationError):
        return False
    return isinstance(error, DRIVER_ERRORS)


@contextmanager
def translate_errors(action: str) -> Iterator[None]:
    """Raise driver errors as store errors. ``action`` completes the sentence "Could not ..."."""
    try:
        yield
    except asyncpg.PostgresError as exc:
        # A plain DataError means that we passed a parameter of the wrong type. The server's errors are subclasses.
        if type(exc) is asyncpg.DataError:
            raise
        raise _translate_server_error(exc, action) from exc
    except TimeoutError as exc:
        raise LedgerUnavailableError(f"Could not {action}: the connection timed out.", next_action=_RETRY) from exc
    except asyncpg.ClientConfigurationError as exc:  # str(exc) would add a hint on a second line.
        message = f"Could not {action}: the DSN is invalid ({exc.args[0]})."
        raise LedgerSetupError(message, next_action="correct the DSN's parameters") from exc
    except ssl.SSLError as exc:  # Not a setup error, so that a worker survives the renewal of a certificate.
        raise LedgerUnavailableError(f"Could not {action}: TLS failed ({exc}).", next_action=_CERTIFICATES) from exc
    except DRIVER_ERRORS as exc:
        message = f"Could not {action}: the server is unreachable ({exc})."
        raise LedgerUnavailableError(message, next_action=_RETRY) from exc
    except OverflowError as exc:  # For example, a timestamp after the year 9999.
        raise UnreadableValueError(
            f"Could not {action}: a stored value is out of range.",
            next_action="run `apply-ledger verify` to find the edited rows",
        ) from exc


def _translate_server_error(error: Any, action: str) -> StoreError:
    sqlstate: str = error.sqlstate
    fallback = _ERRORS.get(sqlstate[:2], (StoreError, "report this error as a bug"))
    error_class, next_action = _ERRORS.get(sqlstate, fallback)
    is_ours = sqlstate.startswith("LG")
    # str(error) would add the DETAIL, in which PostgreSQL quotes the values of a row (G12).
    reason = error.args[0] if is_ours else f"{error.args[0]} [{sqlstate}]"
    message = f"Could not {action}: {reason}."

    translated: StoreError
    if issubclass(error_class, CommandRefusedError):
        translated = error_class(
            message,
            checked=f"the request to {action}",
            expected="no conflict with the ledger",
            found=reason,
            next_action=next_action,
        )
    else:
        translated = error_class(message, next_action=next_action)
    translated.sqlstate = sqlstate
    if is_ours and error.detail:
        translated.facts = json.loads(error.detail)
    return translated
