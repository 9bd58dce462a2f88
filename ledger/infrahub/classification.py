"""The table that decides what a response proves about a write (G5, G6).

The first matching row wins, and a test checks that every possible observation has one. Only two rows prove that nothing
was written. Both require a not-found error for the id of an update, a path on which Infrahub creates nothing (P133). No
other error is proof: Infrahub can commit a write and then return a "defunct connection" error with HTTP 200, a
plain-text 500 or a list of GraphQL errors.

For a delete, neither ``ok`` nor an unknown id is proof. The write surface reads the objects back.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from enum import StrEnum
from functools import lru_cache

from ledger.infrahub import errors
from ledger.infrahub.destination import OutcomeUnknownError
from ledger.infrahub.exchange import Event
from ledger.infrahub.observation import Diagnosis, Observation, Result, Status
from ledger.infrahub.responses import Shape


class Verdict(StrEnum):
    """The outcome that a response proves for an operation."""

    APPLIED = "applied"
    UNWRITTEN = "proven unwritten"
    UNKNOWN = "may have written"
    READ_BACK = "read back by client id"


@dataclass(frozen=True, slots=True)
class Row:
    """A row of the table. A condition of None matches anything. ``error`` is set only for unknown outcomes."""

    name: str
    verdict: Verdict
    error: type[OutcomeUnknownError] | None
    next_action: str
    events: frozenset[Event] = frozenset({Event.RESPONDED})
    statuses: frozenset[Status] | None = None
    shapes: frozenset[Shape] | None = None
    diagnoses: frozenset[Diagnosis] | None = None
    codes: frozenset[str] | None = None
    results: frozenset[Result] | None = None

    def matches(self, observation: Observation) -> bool:
        """Return whether the observation meets all conditions of this row."""
        return (
            observation.event in self.events
            and (self.statuses is None or observation.status in self.statuses)
            and (self.shapes is None or observation.shape in self.shapes)
            and (self.diagnoses is None or observation.diagnosis in self.diagnoses)
            and (self.codes is None or observation.code in self.codes)
            and (self.results is None or observation.result in self.results)
        )

    @property
    def is_final(self) -> bool:
        """Whether a retry cannot succeed, so that a new plan is needed."""
        return self.next_action in _FINAL_ACTIONS


_CHECK_OBJECT = "check the object at the destination, then resume the run; sending the operation again is safe"
_CHECK_SERVER = "check that the server is up and reachable, then resume the run"
_TOKEN = "set a valid token for the destination, then resume the run"  # noqa: S105 - not a secret
_ROLE = "grant the missing permission to the token's account, then resume the run"
_BRANCH = (
    "check the address and branch, rebase the branch if it is behind main, then resume the run; if it has been merged, "
    "make a fresh plan for another branch"
)
_WAIT = "wait until the destination is less busy, then resume the run"
_SERVER_LOG = "check the server's log and the object at the destination, then resume the run"
_DATABASE = "check that the destination's database is up, check the object, then resume the run"
_SCHEMA = "check the object and whether the destination's schema has changed, then make a fresh plan"
_PLAN = "check the object at the destination, correct the source or mapping, then make a fresh plan"
_UNIQUE = (
    "find the conflicting object, which may be on main only or of a sibling kind; rebase the branch or correct the "
    "source or mapping, then make a fresh plan"
)
_KEY = (
    "rebase the branch if the key is in use on main, or change the key if a sibling kind uses it, then make a fresh "
    "plan"
)
_CLIENT_ID = (
    "make a fresh plan, because the id belongs to an object that is deleted, on another branch or of another kind"
)
_DELETED = "make a fresh plan, because the object was deleted or never existed on this branch"
_REPLACED = "make a fresh plan, because the recorded id now belongs to an object of another kind"
_ENDPOINT = "check that the address is an Infrahub server and not a proxy or login page, then resume the run"
_SIZE = "check that the address is an Infrahub server and that no object has oversized values, then resume the run"
_ECHO = "find out why the destination returns the token, rotate the token, then resume the run"

_FINAL_ACTIONS = frozenset({_SCHEMA, _PLAN, _UNIQUE, _KEY, _CLIENT_ID, _DELETED, _REPLACED})

_PLANNING_ACTIONS: Mapping[str, str] = {
    _CHECK_OBJECT: "check the server's log, then plan again",
    _BRANCH: "check the address and branch, then plan again",
    _SERVER_LOG: "check the server's log, then plan again",
    _DATABASE: "check that the destination's database is up, then plan again",
    _SCHEMA: "check that the server's version is supported, then plan again",
    _PLAN: "correct the reported problem in the mapping or at the destination, then plan again",
}
"""Replacements for the next actions that assume a write."""


def _on_event(name: str, event: Event, error: type[OutcomeUnknownError], next_action: str) -> Row:
    return Row(name, Verdict.UNKNOWN, error, next_action, events=frozenset({event}))


def _on_status(name: str, status: Status, error: type[OutcomeUnknownError], next_action: str) -> Row:
    return Row(name, Verdict.UNKNOWN, error, next_action, statuses=frozenset({status}))


def _on_shape(name: str, shape: Shape, error: type[OutcomeUnknownError], next_action: str) -> Row:
    return Row(name, Verdict.UNKNOWN, error, next_action, shapes=frozenset({shape}))


def _on_diagnosis(
    name: str, diagnosis: Diagnosis, verdict: Verdict, error: type[OutcomeUnknownError] | None, next_action: str
) -> Row:
    return Row(name, verdict, error, next_action, shapes=frozenset({Shape.ERRORS}), diagnoses=frozenset({diagnosis}))


def _on_code(name: str, codes: set[str], error: type[OutcomeUnknownError], next_action: str) -> Row:
    return Row(name, Verdict.UNKNOWN, error, next_action, shapes=frozenset({Shape.ERRORS}), codes=frozenset(codes))


def _on_result(name: str, result: Result, error: type[OutcomeUnknownError] | None, next_action: str) -> Row:
    verdict = Verdict.APPLIED if error is None else Verdict.UNKNOWN
    return Row(name, verdict, error, next_action, shapes=frozenset({Shape.DATA}), results=frozenset({result}))


TABLE: tuple[Row, ...] = (
    _on_event("refused", Event.REFUSED, errors.DestinationUnreachableError, _CHECK_SERVER),
    _on_event("connect timeout", Event.CONNECT_TIMEOUT, errors.DestinationUnreachableError, _CHECK_SERVER),
    _on_event("no free connection", Event.NO_FREE_CONNECTION, errors.DestinationUnreachableError, _CHECK_SERVER),
    _on_event("deadline before sending", Event.DEADLINE_UNSENT, errors.DestinationUnreachableError, _CHECK_SERVER),
    _on_event("timeout", Event.TIMED_OUT, errors.ResponseLostError, _CHECK_OBJECT),
    _on_event("connection lost", Event.CONNECTION_LOST, errors.ResponseLostError, _CHECK_OBJECT),
    _on_event("broken encoding", Event.UNDECODABLE, errors.InvalidResponseError, _ENDPOINT),
    _on_event("too large", Event.TOO_LARGE, errors.InvalidResponseError, _SIZE),
    _on_event("echoed credential", Event.CREDENTIAL_ECHOED, errors.InvalidResponseError, _ECHO),
    _on_event("client error", Event.OTHER_FAULT, errors.ResponseLostError, _CHECK_OBJECT),
    _on_status("shed", Status.SHED, errors.DestinationBusyError, _WAIT),
    _on_status("rate limit", Status.LIMITED, errors.DestinationBusyError, _WAIT),
    _on_status("server fault", Status.SERVER, errors.DestinationFaultError, _SERVER_LOG),
    _on_status("redirect", Status.REDIRECT, errors.InvalidResponseError, _ENDPOINT),
    _on_status("unauthorised", Status.UNAUTHORISED, errors.CredentialRejectedError, _TOKEN),
    _on_status("forbidden", Status.FORBIDDEN, errors.PermissionRefusedError, _ROLE),
    _on_status("not found", Status.NOT_FOUND, errors.BranchUnavailableError, _BRANCH),
    _on_status("other 4xx", Status.CLIENT, errors.DestinationRejectedError, _PLAN),
    _on_status("other status", Status.OTHER, errors.InvalidResponseError, _ENDPOINT),
    _on_status("no status", Status.NONE, errors.InvalidResponseError, _ENDPOINT),
    _on_shape("invalid JSON", Shape.NOT_JSON, errors.InvalidResponseError, _ENDPOINT),
    _on_shape("no object", Shape.NOT_AN_OBJECT, errors.InvalidResponseError, _ENDPOINT),
    _on_shape("neither data nor errors", Shape.NEITHER, errors.InvalidResponseError, _ENDPOINT),
    _on_shape("unusable data", Shape.DATA_UNUSABLE, errors.UnconfirmedWriteError, _CHECK_OBJECT),
    _on_shape("empty errors", Shape.EMPTY_ERRORS, errors.UnconfirmedWriteError, _CHECK_OBJECT),
    _on_shape("malformed errors", Shape.MALFORMED_ERRORS, errors.DestinationRejectedError, _CHECK_OBJECT),
    _on_diagnosis("stale id", Diagnosis.STALE_ID, Verdict.UNWRITTEN, None, _DELETED),
    _on_diagnosis("stale id of another kind", Diagnosis.STALE_ID_OTHER_KIND, Verdict.UNWRITTEN, None, _REPLACED),
    _on_diagnosis(
        "client id in use", Diagnosis.CLIENT_ID_IN_USE, Verdict.READ_BACK, errors.ClientIdConflictError, _CLIENT_ID
    ),
    _on_diagnosis("key elsewhere", Diagnosis.KEY_ELSEWHERE, Verdict.UNKNOWN, errors.UniquenessConflictError, _KEY),
    _on_diagnosis(
        "result with errors",
        Diagnosis.RESULT_WITH_ERRORS,
        Verdict.UNKNOWN,
        errors.UnconfirmedWriteError,
        _CHECK_OBJECT,
    ),
    _on_diagnosis(
        "database unavailable", Diagnosis.DATABASE_UNAVAILABLE, Verdict.UNKNOWN, errors.DestinationFaultError, _DATABASE
    ),
    _on_diagnosis("not started", Diagnosis.NOT_STARTED, Verdict.UNKNOWN, errors.DestinationRejectedError, _SCHEMA),
    _on_diagnosis(
        "internal error", Diagnosis.INTERNAL_ERROR, Verdict.UNKNOWN, errors.DestinationFaultError, _SERVER_LOG
    ),
    _on_diagnosis("uniqueness", Diagnosis.UNIQUENESS, Verdict.UNKNOWN, errors.UniquenessConflictError, _UNIQUE),
    _on_code("credential", {"AUTHENTICATION_REQUIRED", "TOKEN_EXPIRED"}, errors.CredentialRejectedError, _TOKEN),
    _on_code("permission", {"PERMISSION_DENIED"}, errors.PermissionRefusedError, _ROLE),
    _on_code(
        "branch",
        {"BRANCH_NOT_FOUND", "BRANCH_NEEDS_REBASE", "BRANCH_ALREADY_MERGED"},
        errors.BranchUnavailableError,
        _BRANCH,
    ),
    _on_code("merge", {"MERGE_IN_PROGRESS", "MERGE_RECOVERY_REQUIRED"}, errors.DestinationBusyError, _WAIT),
    _on_shape("any other errors", Shape.ERRORS, errors.DestinationRejectedError, _PLAN),
    _on_result("no result", Result.MISSING, errors.UnconfirmedWriteError, _CHECK_OBJECT),
    _on_result("not ok", Result.NOT_OK, errors.UnconfirmedWriteError, _CHECK_OBJECT),
    _on_result("no object in result", Result.NO_OBJECT, errors.UnconfirmedWriteError, _CHECK_OBJECT),
    _on_result("no id", Result.NO_ID, errors.UnconfirmedWriteError, _CHECK_OBJECT),
    _on_result("different id", Result.OTHER_ID, errors.UnconfirmedWriteError, _CHECK_OBJECT),
    _on_result("not checked", Result.NONE, errors.UnconfirmedWriteError, _CHECK_OBJECT),
    _on_result("done", Result.DONE, None, "nothing"),
)


def get_planning_advice(row: Row) -> str:
    """Return the next action for a read that failed during planning, when there is no run to resume."""
    return _PLANNING_ACTIONS.get(row.next_action, row.next_action.replace("resume the run", "plan again"))


@lru_cache(maxsize=1024)
def classify(observation: Observation) -> Row:
    """Return the first row that matches the observation."""
    return next(row for row in TABLE if row.matches(observation))
