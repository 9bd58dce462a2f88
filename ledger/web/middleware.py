"""Security headers, limits and authentication. Written as plain ASGI so that streams are not buffered."""

from __future__ import annotations

import time
from dataclasses import dataclass
from functools import partial
from typing import Protocol
from urllib.parse import urlsplit

import structlog
from fastapi import FastAPI
from starlette.datastructures import Headers, MutableHeaders
from starlette.responses import Response
from starlette.types import Message, Receive, Scope, Send

from ledger.app.tokens import Caller, redact_tokens
from ledger.core.errors import ApplyLedgerError
from ledger.settings.api import ApiLimits
from ledger.web.auth import Authenticator
from ledger.web.errors import ForeignOriginError, TooManyRequestsError
from ledger.web.metrics import ApiMetrics
from ledger.web.permissions import PUBLIC_PATHS
from ledger.web.problems import render_problem
from ledger.web.request_bodies import FORM, JSON, read_body, reject_duplicates

_log = structlog.get_logger(__name__)

POLICY = (
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self'; "
    "base-uri 'none'; form-action 'self'; frame-ancestors 'none'"
)
HEADERS = {
    "Content-Security-Policy": POLICY,
    "X-Content-Type-Options": "nosniff",
    "X-Frame-Options": "DENY",
    # With "no-referrer", browsers would submit our own forms with "Origin: null", which looks cross-site.
    "Referrer-Policy": "same-origin",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Cross-Origin-Opener-Policy": "same-origin",
}
STREAMED = ("text/event-stream", "application/x-ndjson", "application/x-tar")
"""Media types that are left out of the latency metric, because the client determines their duration."""

LOOPBACK_NAMES = frozenset({"localhost", "127.0.0.1", "::1"})
_UNSAFE_METHODS = frozenset({"POST", "PUT", "PATCH", "DELETE"})
_API_PREFIXES = ("/api/", "/healthz", "/readyz", "/metrics")
_SINGLE_HEADERS = frozenset({"authorization", "content-type", "idempotency-key", "last-event-id"})


class Pages(Protocol):
    """The dashboard, which handles every path outside the API."""

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Handle a request."""

    def is_public(self, path: str) -> bool:
        """Return whether the path is available without logging in."""

    def render_error(self, error: ApplyLedgerError, scope: Scope) -> Response:
        """Render an error that the middleware raised."""


@dataclass(frozen=True, slots=True)
class SecurityMiddleware:
    """Checks each request and passes it to the API or, if there is one, the dashboard."""

    app: FastAPI
    pages: Pages | None
    authenticator: Authenticator
    limits: ApiLimits
    metrics: ApiMetrics

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Handle a request. Lifespan events are passed through."""
        if scope["type"] != "http":
            await self.app(scope, receive, send)
            return
        sender = _ResponseSender(send, self._get_hsts(scope))
        started = time.monotonic()
        pages = None if scope["path"].startswith(_API_PREFIXES) else self.pages
        try:
            try:
                receive = await self._admit(scope, receive, pages)
            except ApplyLedgerError as exc:
                if isinstance(exc, TooManyRequestsError):
                    self.metrics.rate_limited.inc()
                response = render_problem(exc, scope["path"]) if pages is None else pages.render_error(exc, scope)
                await response(scope, receive, sender)
                return
            await (pages or self.app)(scope, receive, sender)
        finally:
            self._record(scope, sender, time.monotonic() - started)

    async def _admit(self, scope: Scope, receive: Receive, pages: Pages | None) -> Receive:
        """Authenticate the request and read its body. Return the ``receive`` callable for the application."""
        headers = Headers(scope=scope)
        self._require_allowed_host(headers)
        reject_duplicates([item for item in headers.items() if item[0] in _SINGLE_HEADERS], "header")
        if pages is not None:
            if not pages.is_public(scope["path"]):
                scope["caller"], scope["session"] = await self.authenticator.authenticate_page(scope, headers)
        else:
            if self.limits.cors_origins and scope["method"] == "OPTIONS" and "access-control-request-method" in headers:
                return receive  # A CORS preflight has no token and reaches no route.
            if scope["path"] not in PUBLIC_PATHS:
                caller = scope["caller"] = await self.authenticator.authenticate_api(scope, headers)
                scope["is_still_valid"] = partial(self.authenticator.is_still_valid, caller, scope, headers)
        if scope["method"] in _UNSAFE_METHODS:
            _require_same_origin(headers)
            return await read_body(headers, receive, self.limits, JSON if pages is None else FORM)
        return receive

    def _get_hsts(self, scope: Scope) -> str | None:
        """Return the HSTS header value if it is enabled and the connection uses TLS (RFC 6797, section 7.2)."""
        max_age = self.limits.hsts_seconds if self.authenticator.is_secure(scope) else 0
        return f"max-age={max_age}" if max_age else None

    def _require_allowed_host(self, headers: Headers) -> None:
        """Reject unknown host names, to prevent DNS rebinding attacks."""
        local = self.authenticator.tokens is None
        names = frozenset(self.limits.host_names) or (LOOPBACK_NAMES if local else frozenset())
        try:
            host = urlsplit(f"//{headers.get('host', '')}").hostname or ""
        except ValueError:
            host = ""
        if names and host not in names:
            raise ForeignOriginError(
                f"The host name '{host}' is not allowed.",
                checked="the Host header",
                expected=", ".join(sorted(names)),
                found=host or "none",
                next_action="use an allowed host name, or add this one to `api.host_names`",
            )

    def _record(self, scope: Scope, sender: _ResponseSender, seconds: float) -> None:
        route = scope.get("route")
        route_path = getattr(route, "path", "none")
        method = scope["method"] if scope["method"] in (*_UNSAFE_METHODS, "GET", "HEAD", "OPTIONS") else "other"
        self.metrics.requests.labels(method, route_path, str(sender.status)).inc()
        if not sender.is_stream:
            self.metrics.seconds.labels(method, route_path).observe(seconds)
        caller = scope.get("caller")
        _log.info(
            "request completed",
            method=method,
            path=redact_tokens(scope["path"]),
            status=sender.status,
            seconds=round(seconds, 4),
            token=caller.token_id if isinstance(caller, Caller) else None,
        )


class _ResponseSender:
    """Adds the security headers to a response and records its status."""

    def __init__(self, send: Send, hsts: str | None) -> None:
        self._send = send
        self._get_hsts = hsts
        self.status = 500
        self.is_stream = False

    async def __call__(self, message: Message) -> None:
        if message["type"] == "http.response.start":
            self.status = message["status"]
            headers = MutableHeaders(scope=message)
            for name, value in HEADERS.items():
                headers[name] = value
            if self._get_hsts:
                headers["Strict-Transport-Security"] = self._get_hsts
            headers.setdefault("Cache-Control", "no-store")
            self.is_stream = headers.get("content-type", "").startswith(STREAMED)
        await self._send(message)


def _require_same_origin(headers: Headers) -> None:
    """Reject cross-site requests (CSRF)."""
    origin, host = headers.get("origin"), headers.get("host", "")
    cross_site = headers.get("sec-fetch-site", "none") not in ("none", "same-origin")
    try:
        cross_site = cross_site or (origin is not None and urlsplit(origin).netloc != host)
    except ValueError:
        cross_site = True
    if cross_site:
        raise ForeignOriginError(
            "Cross-site requests may not submit data to this server.",
            checked="the Origin and Sec-Fetch-Site headers",
            expected="the same origin, or no such headers",
            found="a different origin",
            next_action="use the dashboard or an API client; behind a proxy, forward the Host header unchanged",
        )
