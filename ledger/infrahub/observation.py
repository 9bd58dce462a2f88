"""The facts about a response that its classification depends on."""

from __future__ import annotations

import dataclasses
from collections.abc import Mapping
from dataclasses import dataclass
from enum import StrEnum
from typing import Any, Literal

from ledger.infrahub.exchange import Event, Exchange
from ledger.infrahub.responses import ResponseBody, ServerError, Shape, is_node_id


class Status(StrEnum):
    """HTTP statuses, grouped by meaning."""

    NONE = "none"
    OK = "200"
    REDIRECT = "3xx"
    UNAUTHORISED = "401"
    FORBIDDEN = "403"
    NOT_FOUND = "404"
    SHED = "429 marked as shed"
    LIMITED = "429"
    CLIENT = "other 4xx"
    SERVER = "5xx"
    OTHER = "any other"


class Diagnosis(StrEnum):
    """The cause of a failed mutation, derived from the errors in the response."""

    NONE = "nothing specific"
    STALE_ID = "the recorded id is unknown"
    STALE_ID_OTHER_KIND = "the recorded id belongs to another kind"
    CLIENT_ID_IN_USE = "the client id is already in use"
    KEY_ELSEWHERE = "the key belongs to an object that is not visible here"
    RESULT_WITH_ERRORS = "both a result and errors"
    UNIQUENESS = "a uniqueness constraint is violated"
    DATABASE_UNAVAILABLE = "the server's database is unavailable"
    NOT_STARTED = "the request was rejected before it ran (no path)"
    INTERNAL_ERROR = "an internal server error"


class Result(StrEnum):
    """The result of the mutation in a response without errors."""

    NONE = "not checked"
    MISSING = "no result for the mutation"
    NOT_OK = "ok is not true"
    NO_OBJECT = "no object"
    NO_ID = "no node id"
    OTHER_ID = "a different node id from the one sent"
    DONE = "ok and the node id"


@dataclass(frozen=True, slots=True)
class Expectation:
    """The mutation that a response is checked against.

    Attributes:
        field: The mutation's field name in the response.
        action: The planned action.
        node_id: The id that was sent, or None if the server assigns one.
        data: The mutation's input, including peer ids.
    """

    field: str
    action: Literal["create", "update", "delete"]
    node_id: str | None = None
    data: Mapping[str, Any] = dataclasses.field(default_factory=dict, compare=False)


@dataclass(frozen=True, slots=True)
class Observation:
    """The facts about an exchange that the classification table matches on."""

    event: Event
    status: Status = Status.NONE
    shape: Shape | None = None
    diagnosis: Diagnosis = Diagnosis.NONE
    code: str | None = None
    result: Result = Result.NONE


def observe(exchange: Exchange, body: ResponseBody, expected: Expectation | None) -> Observation:
    """Extract the facts from an exchange and its parsed body. ``expected`` is None for a read."""
    if exchange.event is not Event.RESPONDED:
        return Observation(event=exchange.event)
    status = _group_status(exchange)
    shape = body.shape if status is Status.OK else None
    return Observation(
        event=exchange.event,
        status=status,
        shape=shape,
        diagnosis=_diagnose(body, expected) if shape is Shape.ERRORS else Diagnosis.NONE,
        code=body.errors[0].code if body.errors else None,
        result=_check_result(body, expected) if shape is Shape.DATA and expected is not None else Result.NONE,
    )


_STATUS_BY_CODE = {
    200: Status.OK,
    401: Status.UNAUTHORISED,
    403: Status.FORBIDDEN,
    404: Status.NOT_FOUND,
}
_STATUS_BY_CLASS = {3: Status.REDIRECT, 4: Status.CLIENT, 5: Status.SERVER}


def _group_status(exchange: Exchange) -> Status:
    if exchange.status is None:
        return Status.NONE
    if exchange.status == 429:
        return Status.SHED if exchange.shed else Status.LIMITED
    return _STATUS_BY_CODE.get(exchange.status) or _STATUS_BY_CLASS.get(exchange.status // 100, Status.OTHER)


def _diagnose(body: ResponseBody, expected: Expectation | None) -> Diagnosis:
    if expected is not None:
        if body.malformed_data or any(value is not None for value in body.data.values()):
            return Diagnosis.RESULT_WITH_ERRORS
        specific = _diagnose_single_error(body.errors[0], expected) if len(body.errors) == 1 else None
        if specific is not None:
            return specific
    if any(error.http_status == 503 for error in body.errors):
        return Diagnosis.DATABASE_UNAVAILABLE
    if any((error.http_status or 0) >= 500 for error in body.errors):
        # Unknown fields and invalid variables are also reported as 500, but without a path.
        return Diagnosis.INTERNAL_ERROR if any(error.path for error in body.errors) else Diagnosis.NOT_STARTED
    if any("uniqueness constraint" in error.message for error in body.errors):
        return Diagnosis.UNIQUENESS
    return Diagnosis.NONE


def _diagnose_single_error(error: ServerError, expected: Expectation) -> Diagnosis | None:
    """Diagnose the only error of a response. With further errors present, it would prove nothing."""
    if _is_not_found(error, expected):
        if _is_about_recorded_id(error, expected):
            return Diagnosis.STALE_ID_OTHER_KIND if "exists, but it is a" in error.message else Diagnosis.STALE_ID
        return Diagnosis.KEY_ELSEWHERE if _is_about_hidden_object(error, expected) else None
    return Diagnosis.CLIENT_ID_IN_USE if _is_client_id_conflict(error, expected) else None


def _is_not_found(error: ServerError, expected: Expectation) -> bool:
    """Return whether the error belongs to the mutation and has both the not-found code and status (P39)."""
    return error.code == "NODE_NOT_FOUND" and error.http_status == 404 and error.path[:1] == (expected.field,)


def _is_about_recorded_id(error: ServerError, expected: Expectation) -> bool:
    """Return whether the error is about the targeted object. A missing peer has the same code and status."""
    return (
        expected.action != "create"
        and expected.node_id is not None
        and error.data.get("identifier") == expected.node_id
    )


def _is_about_hidden_object(error: ServerError, expected: Expectation) -> bool:
    """Return whether the error is about an invisible object that holds the key of a create.

    That object was created on the default branch after the fork, or belongs to a sibling kind. A missing peer of the
    same kind causes the same error, but with an id that was part of the request.
    """
    identifier = error.data.get("identifier")
    return (
        expected.action == "create"
        and expected.field == f"{error.data.get('node_kind')}Upsert"
        and is_node_id(identifier)
        and identifier not in _collect_peer_ids(expected.data)
    )


def _collect_peer_ids(data: Mapping[str, Any]) -> set[Any]:
    peers = (peer for value in data.values() for peer in (value if isinstance(value, list) else [value]))
    return {peer.get("id") for peer in peers if isinstance(peer, dict)}


def _is_client_id_conflict(error: ServerError, expected: Expectation) -> bool:
    """Return whether the error reports that the client id of this create is already in use."""
    constraint = error.data.get("constraint")
    return (
        expected.action == "create"
        and error.code == "ATTRIBUTE_CONSTRAINT_VIOLATION"
        and error.path[:1] == (expected.field,)
        and expected.node_id is not None
        and error.data.get("field_name") == "id"
        and isinstance(constraint, str)
        and constraint.startswith(f"{expected.node_id} is already in use")
    )


def _check_result(body: ResponseBody, expected: Expectation) -> Result:
    result = body.data.get(expected.field)
    if not isinstance(result, dict) or len(body.data) > 1:
        return Result.MISSING
    if result.get("ok") is not True:
        return Result.NOT_OK
    if expected.action == "delete":
        return Result.DONE
    node = result.get("object")
    if not isinstance(node, dict):
        return Result.NO_OBJECT
    node_id = node.get("id")
    if not is_node_id(node_id):
        return Result.NO_ID
    if expected.node_id is not None and node_id != expected.node_id:
        return Result.OTHER_ID
    return Result.DONE
