"""The sandbox's HTTP responses, including faulty ones and dropped connections."""

import asyncio
import json
import uuid
from collections.abc import Mapping
from dataclasses import dataclass, replace
from typing import Any
from weakref import WeakSet

from starlette.types import ASGIApp, Receive, Scope, Send

from scripts.servers.sandbox.faults import FaultAnswer
from scripts.servers.sandbox.graphql.execution import GraphQLResult, MutationField, format_resolver_error
from scripts.servers.sandbox.model.errors import UNDEFINED, ResolverError

_KEY = "sandbox.transport"


class ConnectionDroppedError(ConnectionError):
    """Simulates a dropped connection for an in-process client, which has no socket."""


class TransportMiddleware:
    """Middleware that exposes the connection's transport to the endpoint.

    It must be the outermost application, where ``send`` is still a bound method of uvicorn's request cycle.
    """

    def __init__(self, app: ASGIApp) -> None:
        self._app = app

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Run the application with the transport in its scope."""
        scope[_KEY] = getattr(getattr(send, "__self__", None), "transport", None)
        if scope[_KEY] in _DROP_PENDING:
            await close_connection(scope, send)
            return
        await self._app(scope, receive, send)


_DROP_PENDING: WeakSet[asyncio.BaseTransport] = WeakSet()
"""Connections to drop when their next request arrives."""


def drop_on_next_request(scope: Scope) -> None:
    """Close the connection without a response when it is next used.

    Infrahub closes it shortly after responding, which looks the same to a fast client.
    """
    if scope.get(_KEY) is not None:
        _DROP_PENDING.add(scope[_KEY])


async def close_connection(scope: Scope, _send: Send) -> None:
    """Close the client's connection.

    Raises:
        ConnectionDroppedError: The client is in-process.
    """
    transport = scope.get(_KEY)
    if transport is None:
        raise ConnectionDroppedError("the sandbox dropped the connection")
    transport.close()
    # Let uvicorn notice the close, or it would send a 500.
    await asyncio.sleep(0)


_JSON = "application/json"
_TEXT = "text/plain; charset=utf-8"
_DEFUNCT = "Failed to read from defunct connection IPv4Address(('127.0.0.1', 7687))"
_DATABASE_DOWN = "Unable to connect to the database"
_MERGING = "A merge is in progress; try again later."
_MERGE_FAILED = "A merge failed and has to be recovered first."


@dataclass(frozen=True, slots=True)
class HttpResponse:
    """An ASGI response that can also break its connection.

    Attributes:
        drop: Close the connection without responding.
        closes: Close it after the response.
        drop_next: Close it when the next request arrives.
        truncate_at: Close it after this many bytes of the body.
    """

    status: int = 200
    body: bytes = b""
    content_type: str = _JSON
    headers: tuple[tuple[str, str], ...] = ()
    drop: bool = False
    closes: bool = False
    drop_next: bool = False
    truncate_at: int | None = None

    async def __call__(self, scope: Scope, _receive: Receive, send: Send) -> None:
        """Send the response."""
        if self.drop:
            await close_connection(scope, send)
            return
        if self.drop_next:
            drop_on_next_request(scope)
        headers = [(b"content-type", self.content_type.encode()), (b"content-length", str(len(self.body)).encode())]
        headers += [(name.encode(), value.encode()) for name, value in self.headers]
        await send({"type": "http.response.start", "status": self.status, "headers": headers})
        complete = self.truncate_at is None
        await send({"type": "http.response.body", "body": self.body[: self.truncate_at], "more_body": not complete})
        if self.closes or not complete:
            await close_connection(scope, send)


def build_json_response(document: Any, status: int = 200, headers: tuple[tuple[str, str], ...] = ()) -> HttpResponse:
    """Build a JSON response. It is escaped to ASCII, because stored text may contain lone surrogates."""
    body = json.dumps(document, separators=(",", ":")).encode()
    return HttpResponse(status=status, body=body, headers=headers)


def build_crash_response() -> HttpResponse:
    """Build the response to a crash: plain text, after which the connection closes without notice."""
    return HttpResponse(status=500, body=b"Internal Server Error", content_type=_TEXT, closes=True)


def build_rest_error(status: int, message: str, headers: tuple[tuple[str, str], ...] = ()) -> HttpResponse:
    """Build an error in the REST format, which has an integer code in ``extensions``."""
    error = {"message": message, "extensions": {"code": status}}
    return build_json_response({"data": None, "errors": [error]}, status, headers)


def build_unauthorized(message: str = "Authentication is required to perform this operation") -> HttpResponse:
    """Build the response to a GraphQL request with a missing or invalid token."""
    extensions = {"code": "AUTHENTICATION_REQUIRED", "http_status": 401, "data": {}}
    return build_json_response({"data": None, "errors": [{"message": message, "extensions": extensions}]}, 401)


def build_forbidden(message: str) -> HttpResponse:
    """Build the response to a request that lacks a permission."""
    extensions = {"code": "PERMISSION_DENIED", "http_status": 403, "data": {"action": None, "resource_kind": None}}
    return build_json_response({"data": None, "errors": [{"message": message, "extensions": extensions}]}, 403)


def build_plain_error(message: str, status: int = 400) -> HttpResponse:
    """Build the response to a malformed request, whose errors are plain strings."""
    return build_json_response({"errors": [message]}, status)


def build_branch_not_found(name: str) -> HttpResponse:
    """Build the response for an unknown branch."""
    return build_plain_error(f"Branch: {name} not found.", 404)


def build_fault_response(
    fault: FaultAnswer, result: GraphQLResult, mutations: tuple[MutationField, ...]
) -> HttpResponse:
    """Build the response that ``fault`` produces from a real or fake ``result``."""
    match fault:
        case FaultAnswer.TRUE:
            return build_json_response(result)
        case FaultAnswer.DROP:
            return HttpResponse(drop=True)
        case FaultAnswer.TEXT_500:
            return build_crash_response()
        case FaultAnswer.NOT_JSON:
            return HttpResponse(body=b"<html><body>upstream said hello</body></html>", content_type="text/html")
        case FaultAnswer.EMPTY_ERRORS:
            return build_json_response({**result, "errors": []})
        case FaultAnswer.TRUNCATED:
            full = build_json_response(result)
            return replace(full, truncate_at=len(full.body) // 2)
        case FaultAnswer.SHED_429:
            shed = (("retry-after", "1"), ("x-infrahub-admission", "shed"))
            return build_rest_error(429, "Server is shedding load; retry later.", shed)
        case FaultAnswer.UNAVAILABLE_503:
            extensions = {"code": UNDEFINED, "http_status": 503, "data": {}}
            error = {"message": _DATABASE_DOWN, "extensions": extensions}
            return build_json_response({"data": None, "errors": [error]}, 503)
        case FaultAnswer.UNAUTHORISED_401:
            return build_unauthorized()
        case FaultAnswer.TRUE_THEN_DISCONNECT:
            return replace(build_json_response(result), drop_next=True)
        case FaultAnswer.DEFUNCT_CONNECTION:
            return _fail_all(mutations, _DEFUNCT)
        case FaultAnswer.DATABASE_UNAVAILABLE:
            return _fail_all(mutations, _DATABASE_DOWN, http_status=503)
        case FaultAnswer.MERGE_IN_PROGRESS:
            return _fail_all(mutations, _MERGING, code="MERGE_IN_PROGRESS", http_status=423)
        case FaultAnswer.MERGE_RECOVERY_REQUIRED:
            return _fail_all(mutations, _MERGE_FAILED, code="MERGE_RECOVERY_REQUIRED", http_status=423)
        case FaultAnswer.INVALID_VALUE:
            return _fail_all(
                mutations, "The value is not valid", code="ATTRIBUTE_CONSTRAINT_VIOLATION", http_status=422
            )
        case FaultAnswer.PERMISSION_DENIED:
            return _fail_all(mutations, "You do not have the permission", code="PERMISSION_DENIED", http_status=403)
        case _:
            data = {key: _corrupt(fault, payload) for key, payload in (result.get("data") or {}).items()}
            return build_json_response({**result, "data": data})


def _fail_all(
    mutations: tuple[MutationField, ...], message: str, *, code: str = UNDEFINED, http_status: int = 500
) -> HttpResponse:
    """Build an HTTP 200 response in which every mutation fails with the same error."""
    error = ResolverError(message, code, http_status)
    errors = [format_resolver_error(mutation, error) for mutation in mutations]
    return build_json_response({"errors": errors, "data": {mutation.key: None for mutation in mutations}})


def fake_success(mutations: tuple[MutationField, ...]) -> GraphQLResult:
    """Build a successful result for mutations that were not executed."""
    return {
        "data": {
            mutation.key: {
                item.key: True if item.name == "ok" else _fake_object(item.name) for item in mutation.root.payload
            }
            for mutation in mutations
        }
    }


def _fake_object(name: str) -> Any:
    return {"id": _derive_wrong_id("nothing was written")} if name == "object" else None


def _corrupt(fault: FaultAnswer, payload: Any) -> Any:
    if not isinstance(payload, Mapping):
        return payload
    if fault is FaultAnswer.NOT_OK:
        return {**payload, "ok": False}
    if fault is FaultAnswer.OBJECT_NULL:
        return {**payload, "object": None}
    node = payload.get("object")
    if not isinstance(node, Mapping):
        return payload
    wrong_id = "" if fault is FaultAnswer.EMPTY_ID else _derive_wrong_id(str(node.get("id")))
    return {**payload, "object": {**node, "id": wrong_id}}


def _derive_wrong_id(node_id: str) -> str:
    return str(uuid.uuid5(uuid.NAMESPACE_OID, node_id))
