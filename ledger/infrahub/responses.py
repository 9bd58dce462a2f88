"""Classify Infrahub's responses, and decide whether a write was applied (G5, G6).

Each response is assigned a ``ResponseCause``:

- Only ``CONFIRMED`` proves that the operation was applied.
- Only ``STALE_ID`` and ``ID_OF_OTHER_KIND`` prove that nothing was written. Both require a not-found error for the node
  id of the object to update. In that case, Infrahub creates nothing.
- All other causes leave the outcome unknown, and differ only in the advice for the user. Infrahub can commit a write
  and still return an error, such as "defunct connection" with HTTP 200, a plain-text HTTP 500 or a list of GraphQL
  errors.

The same rules apply behind a forward proxy. With HTTPS, if the proxy does not open a tunnel, the request was never
sent. With plain HTTP, the proxy receives the whole request. An error status from the proxy then proves nothing, because
the proxy may already have forwarded the request.

A response alone never proves that a delete succeeded, whether it says ``ok`` or "not found". ``destination.py`` queries
the deleted objects afterwards to check that they are gone.

The code distinguishes two kinds of node id. A *recorded id* is stored in the plan, and identifies the object to update
or delete. A *client id* is chosen by apply-ledger for a new object, as ``destination.py`` explains.
"""

import json
import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from enum import Enum, StrEnum
from typing import Any, Literal, TypeGuard

from ledger.core.connection import Diagnosis
from ledger.core.errors import Remedy

_ERROR_CODE = re.compile(r"[A-Z][A-Z0-9_]{0,63}")
"""Error codes are stored in events, so anything else is discarded."""

_NODE_ID = re.compile(r"[!-~]{1,128}")
"""Printable ASCII without spaces. Other ids could not be stored and sent back reliably."""


class RequestEnd(StrEnum):
    """How a request ended, as seen by the client."""

    REFUSED = "no connection"
    CONNECT_TIMEOUT = "timed out before the request was sent"
    TIMED_OUT = "timed out waiting for the response"
    CONNECTION_LOST = "the connection closed before the response was complete"
    UNDECODABLE = "the response has an invalid content encoding"
    TOO_LARGE = "the response is too large"
    RESPONDED = "response received"


NEVER_SENT = frozenset({RequestEnd.REFUSED, RequestEnd.CONNECT_TIMEOUT})
"""Endings that prove that no part of the request was sent."""


class Shape(StrEnum):
    """The overall structure of a response body."""

    NOT_JSON = "not a JSON object"
    NOT_GRAPHQL = "neither data nor errors"
    MALFORMED = "malformed data or errors"
    ERRORS = "errors"
    DATA = "data and no errors"


@dataclass(frozen=True, slots=True)
class ServerError:
    """An item of a response's ``errors``. Missing or malformed parts are left empty."""

    message: str
    code: str | None = None
    http_status: int | None = None
    path: tuple[Any, ...] = ()
    data: Mapping[str, Any] = field(default_factory=dict)

    def __str__(self) -> str:
        details = [str(detail) for detail in (self.code, self.http_status) if detail is not None]
        return f"{self.message} ({', '.join(details)})" if details else self.message


@dataclass(frozen=True, slots=True)
class ResponseBody:
    """A parsed response body. ``data`` is always an object if the shape is ``DATA``, and otherwise any JSON value."""

    shape: Shape
    data: Any = None
    errors: tuple[ServerError, ...] = ()
    content: bytes = b""


@dataclass(frozen=True, slots=True)
class Exchange:
    """The outcome of one request. None of its text is redacted yet.

    Attributes:
        ending: How the request ended.
        status: The HTTP status, or None without a response.
        headers: The response headers, with lower-case names.
        body: The response body.
        detail: The limit that ended the request, if one did.
        diagnosis: What went wrong on the way, if there is no response or it may be a proxy's.
        is_forwarded: Whether a proxy handled the request unencrypted, and so may have generated the response.
        earlier_sent: Whether an earlier attempt of the same call reached the server.
    """

    ending: RequestEnd
    status: int | None = None
    headers: Mapping[str, str] = field(default_factory=dict)
    body: ResponseBody = ResponseBody(Shape.NOT_JSON)
    detail: str = ""
    diagnosis: Diagnosis | None = None
    is_forwarded: bool = False
    earlier_sent: bool = False

    @property
    def sent(self) -> bool:
        """Whether any attempt may have been sent."""
        return self.earlier_sent or self.ending not in NEVER_SENT

    @property
    def shed(self) -> bool:
        """Whether the server's admission control refused the request without running it."""
        return self.status == 429 and self.headers.get("x-infrahub-admission", "").strip().lower() == "shed"

    @property
    def never_ran(self) -> bool:
        """Whether the request was refused or shed. Only then does the gateway send a write again."""
        return self.ending is RequestEnd.REFUSED or self.shed

    @property
    def is_error_page(self) -> bool:
        """Whether this failure does not look like Infrahub's own, which have a JSON body with ``errors``."""
        if self.status in (None, 200):
            return False
        return self.status == 407 or self.body.shape not in (Shape.ERRORS, Shape.MALFORMED)

    @property
    def is_sure_refusal(self) -> bool:
        """Whether Infrahub has turned the request down, and so cannot still be working on it.

        An error without a path occurs before the mutation runs. A 4xx status other than 401, 403 or 404 can come from a
        proxy that gave up waiting. Behind a forward proxy, any status can come from the proxy.
        """
        if self.shed:
            return True
        if self.status in (401, 403, 404):
            return not self.is_forwarded
        if self.status != 200 or self.body.shape is not Shape.ERRORS or _has_result(self.body.data):
            return False
        return all(not error.path or 400 <= (error.http_status or 0) < 500 for error in self.body.errors)

    @property
    def is_transient(self) -> bool:
        """Whether a read is worth retrying: no response, a server error or a rate limit."""
        if self.status is None:
            return self.ending is not RequestEnd.TOO_LARGE
        return self.status >= 500 or self.status == 429

    @property
    def server_code(self) -> str | None:
        """The code of the first error in the response, such as ``NODE_NOT_FOUND``."""
        return self.body.errors[0].code if self.body.errors else None


class FailedExchange(Exception):
    """A request did not get a successful response.

    Callers of the gateway convert this to an ``ApplyLedgerError``. They raise it ``from None``, because the chained
    exceptions contain unredacted text (G12).
    """

    def __init__(self, exchange: Exchange) -> None:
        super().__init__(str(exchange.ending))
        self.exchange = exchange


def is_node_id(value: object) -> TypeGuard[str]:
    """Return whether ``value`` is a valid node id."""
    return isinstance(value, str) and _NODE_ID.fullmatch(value) is not None


def parse_body(content: bytes) -> ResponseBody:
    """Parse a response body. Invalid input is reported through the shape, never by raising."""
    try:
        document = json.loads(content)
    except ValueError, RecursionError:
        document = None
    if not isinstance(document, dict):
        return ResponseBody(Shape.NOT_JSON, content=content)

    data = document.get("data")
    if "errors" in document:
        errors = _parse_errors(document["errors"])
        return ResponseBody(Shape.ERRORS if errors else Shape.MALFORMED, data, errors, content)
    if "data" not in document:
        return ResponseBody(Shape.NOT_GRAPHQL, content=content)
    return ResponseBody(Shape.DATA if isinstance(data, dict) else Shape.MALFORMED, data, content=content)


def _parse_errors(errors: object) -> tuple[ServerError, ...]:
    """Return the errors of a response, or none unless they are a list of objects."""
    if isinstance(errors, list) and all(isinstance(item, dict) for item in errors):
        return tuple(_parse_error(item) for item in errors)
    return ()


def _parse_error(item: dict[str, Any]) -> ServerError:
    extensions = item.get("extensions")
    if not isinstance(extensions, dict):
        extensions = {}
    code = extensions.get("code")
    status = extensions.get("http_status")
    data = extensions.get("data")
    path = item.get("path")
    return ServerError(
        message=str(item.get("message", "")),
        code=code if isinstance(code, str) and _ERROR_CODE.fullmatch(code) else None,
        http_status=status if type(status) is int else None,
        path=tuple(path) if isinstance(path, list) else (),
        data=data if isinstance(data, dict) else {},
    )


# Classification


@dataclass(frozen=True, slots=True)
class Expectation:
    """The mutation that a response is checked against.

    Attributes:
        field_name: The mutation's field name in the response.
        action: The planned action.
        node_id: The id that was sent, or None if the server assigns one.
        data: The mutation's input, including peer ids.
    """

    field_name: str
    action: Literal["create", "update", "delete"]
    node_id: str | None = None
    data: Mapping[str, Any] = field(default_factory=dict)


class ResponseCause(Enum):
    """The meaning of a response.

    Attributes:
        description: The responses that have this cause.
        advice: What the operator should do first.
        remedy: ``REPLAN`` if sending the operation again cannot succeed.
    """

    CONFIRMED = ("`ok: true` and the expected node id", "")
    STALE_ID = ("Infrahub has no object with the recorded id", "check why the object was deleted", Remedy.REPLAN)
    ID_OF_OTHER_KIND = ("the recorded id belongs to another kind", "check why the object was replaced", Remedy.REPLAN)
    CLIENT_ID_IN_USE = (
        "the id that apply-ledger chose for a new object is already in use",
        "check whether the object was deleted or is on another branch",
        Remedy.REPLAN,
    )
    DUPLICATE_ID = (
        "overlapping attempts to create an object left several objects with the same id",
        "delete the object in Infrahub once for each duplicate",
        Remedy.REPLAN,
    )
    UNREACHABLE = ("no connection", "check that the server is up and reachable")
    RESPONSE_LOST = ("a timeout or a closed connection", "check the object in Infrahub")
    UNCONFIRMED = ("a result that is missing, malformed or mixed with errors", "check the object and the server's log")
    NOT_INFRAHUB = (
        "a redirect, or a body that is not GraphQL",
        "check that the address is an Infrahub server and not a proxy or login page",
    )
    PROXY_RESPONSE = ("an HTTP error that a forward proxy may have generated", "check the proxy")
    TOO_LARGE = ("a response above the size limit", "check the address, and that no object has oversized values")
    BUSY = ("HTTP 429, or a merge that locks the branch", "wait until Infrahub is less busy")
    SERVER_FAULT = ("HTTP 5xx, or an internal error", "check the server's log")
    DATABASE_UNAVAILABLE = ("the server's database is down", "check that Infrahub's database is up")
    TOKEN_REFUSED = ("HTTP 401, or a missing or expired token", "set a valid token for Infrahub")
    PERMISSION_DENIED = ("HTTP 403, or a missing permission", "grant the missing permission to the token's account")
    BRANCH_UNAVAILABLE = (
        "HTTP 404, or a branch that is missing, merged or behind main",
        "check the address, and that the branch exists and is not merged; if the branch is behind main, rebase it",
    )
    INVALID_REQUEST = (
        "an unknown field or an invalid variable",
        "check whether Infrahub's schema or version has changed",
        Remedy.REPLAN,
    )
    KEY_ELSEWHERE = (
        "the unique key is already used by an object on another branch or of another kind",
        "rebase the branch if the key is in use on main, or change the key if another kind with the "
        "same generic uses it",
        Remedy.REPLAN,
    )
    NOT_UNIQUE = (
        "a uniqueness constraint is violated",
        "find the conflicting object, which may exist only on main, or belong to another kind with the same generic; "
        "then rebase the branch or correct the source or mapping",
        Remedy.REPLAN,
    )
    REFUSED = ("any other error", "correct the problem in the source, the mapping or Infrahub", Remedy.REPLAN)

    def __init__(self, description: str, advice: str, remedy: Remedy = Remedy.RETRY) -> None:
        self.description = description
        self.advice = advice
        self.remedy = remedy


def suggest_next_action(cause: ResponseCause, diagnosis: Diagnosis | None = None) -> str:
    """Return the next step after an operation failed.

    The advice of a diagnosis is preferred, because it names the setting at fault. The exception is a lost response,
    after which checking the object matters more.
    """
    advice = cause.advice if diagnosis is None or cause is ResponseCause.RESPONSE_LOST else diagnosis.advice
    step = "make a fresh plan" if cause.remedy is Remedy.REPLAN else "resume the run"
    return f"{advice}, then {step}"


REFUSALS = frozenset(
    {
        ResponseCause.CLIENT_ID_IN_USE,
        ResponseCause.TOKEN_REFUSED,
        ResponseCause.PERMISSION_DENIED,
        ResponseCause.BRANCH_UNAVAILABLE,
        ResponseCause.INVALID_REQUEST,
        ResponseCause.KEY_ELSEWHERE,
        ResponseCause.NOT_UNIQUE,
        ResponseCause.REFUSED,
    }
)
"""The causes with which Infrahub turns a write down, as opposed to an outage. The outcome is still unknown (G5)."""

_BY_ENDING = {
    **dict.fromkeys(NEVER_SENT, ResponseCause.UNREACHABLE),
    RequestEnd.TIMED_OUT: ResponseCause.RESPONSE_LOST,
    RequestEnd.CONNECTION_LOST: ResponseCause.RESPONSE_LOST,
    RequestEnd.UNDECODABLE: ResponseCause.NOT_INFRAHUB,
    RequestEnd.TOO_LARGE: ResponseCause.TOO_LARGE,
}
_BY_STATUS = {
    401: ResponseCause.TOKEN_REFUSED,
    403: ResponseCause.PERMISSION_DENIED,
    404: ResponseCause.BRANCH_UNAVAILABLE,
    429: ResponseCause.BUSY,
}
_BY_ERROR_CODE: Mapping[str | None, ResponseCause] = {
    "AUTHENTICATION_REQUIRED": ResponseCause.TOKEN_REFUSED,
    "TOKEN_EXPIRED": ResponseCause.TOKEN_REFUSED,
    "PERMISSION_DENIED": ResponseCause.PERMISSION_DENIED,
    "BRANCH_NOT_FOUND": ResponseCause.BRANCH_UNAVAILABLE,
    "BRANCH_NEEDS_REBASE": ResponseCause.BRANCH_UNAVAILABLE,
    "BRANCH_ALREADY_MERGED": ResponseCause.BRANCH_UNAVAILABLE,
    "MERGE_IN_PROGRESS": ResponseCause.BUSY,
    "MERGE_RECOVERY_REQUIRED": ResponseCause.BUSY,
}


def classify(exchange: Exchange, expected: Expectation | None = None) -> ResponseCause:
    """Return the meaning of a response. ``expected`` is the mutation that was sent, or None for a failed read."""
    if exchange.ending is not RequestEnd.RESPONDED:
        return _BY_ENDING[exchange.ending]
    if exchange.is_forwarded and exchange.is_error_page:
        return ResponseCause.PROXY_RESPONSE
    if exchange.status != 200:
        return _classify_status(exchange.status or 0)

    body = exchange.body
    if body.shape in (Shape.NOT_JSON, Shape.NOT_GRAPHQL):
        return ResponseCause.NOT_INFRAHUB
    if body.shape is Shape.ERRORS:
        return _classify_errors(body.errors) if expected is None else _classify_failed_mutation(body, expected)
    if body.shape is Shape.DATA and expected is not None and _confirms(body.data, expected):
        return ResponseCause.CONFIRMED
    return ResponseCause.UNCONFIRMED


def _confirms(data: Mapping[str, Any], expected: Expectation) -> bool:
    """Return whether the data is just the mutation's result, with ``ok: true`` and the right node id (G6)."""
    result = data.get(expected.field_name)
    if not isinstance(result, dict) or len(data) > 1:
        return False
    if result.get("ok") is not True:
        return False
    if expected.action == "delete":
        return True
    node = result.get("object")
    if not isinstance(node, dict) or not is_node_id(node.get("id")):
        return False
    return expected.node_id in (None, node["id"])


def _classify_status(status: int) -> ResponseCause:
    if status in _BY_STATUS:
        return _BY_STATUS[status]
    if 400 <= status < 500:
        return ResponseCause.REFUSED
    if 500 <= status < 600:
        return ResponseCause.SERVER_FAULT
    return ResponseCause.NOT_INFRAHUB


def _classify_failed_mutation(body: ResponseBody, expected: Expectation) -> ResponseCause:
    if _has_result(body.data):
        return ResponseCause.UNCONFIRMED

    # An error is conclusive only if it is the only one and belongs to the mutation.
    error = body.errors[0]
    if len(body.errors) == 1 and error.path[:1] == (expected.field_name,):
        not_found = error.code == "NODE_NOT_FOUND" and error.http_status == 404
        if not_found and _is_about_recorded_id(error, expected):
            return ResponseCause.ID_OF_OTHER_KIND if "exists, but it is a" in error.message else ResponseCause.STALE_ID
        if not_found and _is_about_hidden_object(error, expected):
            return ResponseCause.KEY_ELSEWHERE
        if _is_client_id_conflict(error, expected):
            return ResponseCause.CLIENT_ID_IN_USE
    return _classify_errors(body.errors)


def _classify_errors(errors: Sequence[ServerError]) -> ResponseCause:
    if any(error.http_status == 503 for error in errors):
        return ResponseCause.DATABASE_UNAVAILABLE
    if any((error.http_status or 0) >= 500 for error in errors):
        # Unknown fields and invalid variables are also reported as 500, but without a path.
        return ResponseCause.SERVER_FAULT if any(error.path for error in errors) else ResponseCause.INVALID_REQUEST
    # Infrahub has a code for this only from version 1.12.
    if any(error.code == "UNIQUENESS_VIOLATION" or "uniqueness constraint" in error.message for error in errors):
        return ResponseCause.NOT_UNIQUE
    return _BY_ERROR_CODE.get(errors[0].code, ResponseCause.REFUSED)


def _has_result(data: object) -> bool:
    if isinstance(data, dict):
        return any(value is not None for value in data.values())
    return data is not None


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
        and expected.field_name == f"{error.data.get('node_kind')}Upsert"
        and is_node_id(identifier)
        and identifier not in _list_peer_ids(expected.data)
    )


def _list_peer_ids(data: Mapping[str, Any]) -> list[Any]:
    ids: list[Any] = []
    for value in data.values():
        peers = value if isinstance(value, list) else [value]
        ids += [peer.get("id") for peer in peers if isinstance(peer, dict)]
    return ids


def _is_client_id_conflict(error: ServerError, expected: Expectation) -> bool:
    constraint = error.data.get("constraint")
    return (
        expected.action == "create"
        and expected.node_id is not None
        and error.code == "ATTRIBUTE_CONSTRAINT_VIOLATION"
        and error.data.get("field_name") == "id"
        and isinstance(constraint, str)
        and constraint.startswith(f"{expected.node_id} is already in use")
    )
