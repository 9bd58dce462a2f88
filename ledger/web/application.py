"""The ASGI application that serves the API and the dashboard.

This module connects to the ledger, registers the routes, logs requests and adds security headers to every response.
"""

import time
import traceback
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, nullcontext
from functools import partial

import structlog
from fastapi import Depends, FastAPI, Request
from fastapi.exceptions import RequestValidationError
from starlette.exceptions import HTTPException
from starlette.middleware.base import BaseHTTPMiddleware, RequestResponseEndpoint
from starlette.middleware.body_limit import RequestBodyLimitMiddleware
from starlette.middleware.trustedhost import TrustedHostMiddleware
from starlette.responses import Response
from starlette.staticfiles import StaticFiles

from ledger.app.context import Context
from ledger.app.planning.review_pages import Reviews
from ledger.app.producer_backend.versions import VERSION, VERSION_HEADER
from ledger.app.settings import ApiSettings, Settings
from ledger.app.tokens import redact_tokens
from ledger.core.errors import ApplyLedgerError, ConfigurationError
from ledger.database.embedded import Dsns
from ledger.store.ledger import Ledger
from ledger.store.tokens import TokenQueries
from ledger.web import api, dashboard
from ledger.web.auth import Authenticator, get_authenticator, reject_cross_site_writes
from ledger.web.dashboard.login import SignIn
from ledger.web.dashboard.rendering import render_error_page
from ledger.web.oidc import OidcClient
from ledger.web.parameters import reject_repeated_input
from ledger.web.problems import build_problem, render_problem
from ledger.web.service import WebService

MAX_BODY_BYTES = 512 * 1024
RETRY_SECONDS = 3.0
"""How long a query is retried. It is short, so that a client learns of an outage quickly."""
LOOPBACK_HOSTS = ("localhost", "127.0.0.1", "[::1]")

CONTENT_SECURITY_POLICY = (
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; connect-src 'self'; "
    "base-uri 'none'; form-action 'self'; frame-ancestors 'none'"
)
SECURITY_HEADERS = {
    "Content-Security-Policy": CONTENT_SECURITY_POLICY,
    "X-Content-Type-Options": "nosniff",
    "X-Frame-Options": "DENY",
    # With "no-referrer", browsers would submit our own forms with "Origin: null", which looks cross-site.
    "Referrer-Policy": "same-origin",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Cross-Origin-Opener-Policy": "same-origin",
}

_log = structlog.get_logger(__name__)


@asynccontextmanager
async def open_app(
    dsns: Dsns, settings: Settings, *, commands: Context | None, local: bool, allow_unsafe_fsync: bool = False
) -> AsyncIterator[FastAPI]:
    """Connect to the ledger and yield the application.

    Args:
        dsns: The database logins. Queries use the reader login. Tokens and projection updates use the writer login.
        settings: The installation's settings.
        commands: The context in which commands are submitted. None makes the server read-only.
        local: Disable authentication. The caller must listen on a loopback address.
        allow_unsafe_fsync: Accept a server without fsync. For tests only.
    """
    open_ledger = partial(
        Ledger.open,
        application_name="apply-ledger serve",
        retry_for=RETRY_SECONDS,
        allow_unsafe_fsync=allow_unsafe_fsync,
    )
    async with (
        await open_ledger(dsns.reader, connections=8) as ledger,
        await open_ledger(dsns.writer, connections=4) as writer,
        nullcontext() if local else _open_sign_in(settings, dsns, writer, open_ledger) as sign_in,
    ):
        app = create_app(settings.api, None if local else writer.tokens, sign_in)
        app.state.service = WebService(
            settings=settings,
            ledger=ledger,
            projector=writer,
            reviews=Reviews(ledger, settings),
            commands=commands,
        )
        yield app


@asynccontextmanager
async def _open_sign_in(
    settings: Settings, dsns: Dsns, writer: Ledger, open_ledger: Callable[..., Awaitable[Ledger]]
) -> AsyncIterator[SignIn | None]:
    if settings.oidc is None:
        yield None
        return
    if settings.oidc_client_secret is None:
        raise ConfigurationError(
            "Single sign-on needs the OIDC client secret, but APPLY_LEDGER_OIDC_CLIENT_SECRET is not set.",
            next_action="set APPLY_LEDGER_OIDC_CLIENT_SECRET or APPLY_LEDGER_OIDC_CLIENT_SECRET_FILE for `serve`",
        )
    advice = "run `create role NAME login in role ledger_sign_in`, and set APPLY_LEDGER_SIGN_IN_DSN for `serve` only"
    if settings.sign_in_dsn is None and settings.dsn is not None:
        raise ConfigurationError("Single sign-on needs a database login of its own.", next_action=advice)
    if await writer.tokens.can_sign_in():
        raise ConfigurationError(
            "The database login in APPLY_LEDGER_DSN has the role ledger_sign_in, so anybody who commits plans with "
            "that login could also approve them.",
            next_action="set APPLY_LEDGER_DSN to a login that is not a superuser and has only the role ledger_writer",
        )
    # The embedded database has no separation of duties.
    dsn = settings.sign_in_dsn.get_secret_value() if settings.sign_in_dsn else dsns.admin
    async with await open_ledger(dsn, connections=1) as ledger:
        if not await ledger.tokens.can_sign_in():
            raise ConfigurationError(
                "The database login for single sign-on lacks the role ledger_sign_in.", next_action=advice
            )
        yield SignIn(OidcClient(settings.oidc, settings.oidc_client_secret, settings.dashboard_url), ledger.tokens)


def create_app(settings: ApiSettings, tokens: TokenQueries | None, sign_in: SignIn | None = None) -> FastAPI:
    """Create the application, which needs ``state.service`` to serve requests. Without ``tokens``, it is local."""
    app = FastAPI(
        title="apply-ledger",
        version=VERSION,
        summary="Read the ledger of applied changes, and commit, resume or stop runs.",
        openapi_url=None,  # The API serves the document itself, to callers with a token.
        dependencies=[Depends(reject_cross_site_writes), Depends(reject_repeated_input)],
        redirect_slashes=False,
        # FastAPI's own telemetry would export request data and exception texts (G12).
        telemetry={"tracing": False, "metrics": False, "logs": False, "auto_configure": False},
    )
    app.state.settings = settings
    app.state.authenticator = Authenticator(tokens, settings)
    app.state.sign_in = sign_in

    app.include_router(api.router)
    app.include_router(dashboard.router, include_in_schema=False)
    app.mount("/static", StaticFiles(packages=[("ledger.web.dashboard", "static")]))
    for exception_class in (ApplyLedgerError, RequestValidationError, HTTPException):
        app.add_exception_handler(exception_class, _render_error)

    # Local mode has no tokens, so only the host check keeps other sites from reading it through DNS rebinding.
    default_hosts = LOOPBACK_HOSTS if tokens is None else ("*",)
    app.add_middleware(RequestBodyLimitMiddleware, max_body_size=MAX_BODY_BYTES)
    app.add_middleware(TrustedHostMiddleware, allowed_hosts=settings.host_names or default_hosts, www_redirect=False)
    app.add_middleware(BaseHTTPMiddleware, dispatch=_handle_request)  # Added last, so it sees every response.
    return app


async def _handle_request(request: Request, call_next: RequestResponseEndpoint) -> Response:
    """Log the request, and add the security headers to its response."""
    started = time.monotonic()
    try:
        response = await call_next(request)
    except Exception as exc:  # noqa: BLE001 - even a bug gets an error response with these headers
        response = await _render_error(request, exc)

    path = request.scope["path"]
    response.headers.update(SECURITY_HEADERS)
    response.headers["Cache-Control"] = "no-cache" if path.startswith("/static/") else "no-store"
    hsts_seconds = request.app.state.settings.hsts_seconds
    if hsts_seconds and get_authenticator(request).is_secure(request):
        response.headers["Strict-Transport-Security"] = f"max-age={hsts_seconds}"

    caller = getattr(request.state, "caller", None)
    if caller is not None:
        response.headers[VERSION_HEADER] = VERSION
    is_refused = response.status_code in (401, 403)
    log = _log.warning if is_refused else _log.info
    log(
        "request refused" if is_refused else "request completed",
        client=request.client.host if request.client else None,
        method=request.method,
        path=redact_tokens(path),
        status=response.status_code,
        seconds=round(time.monotonic() - started, 4),
        token=caller.token_id if caller else None,
    )
    return response


async def _render_error(request: Request, exception: Exception) -> Response:
    problem = build_problem(exception)
    path = redact_tokens(request.scope["path"])
    if problem.status >= 500:
        if isinstance(exception, ApplyLedgerError):
            _log.warning("request failed", path=path, error=str(exception))
        else:
            frames = "".join(traceback.format_tb(exception.__traceback__))  # The exception's text may be secret (G12).
            _log.error("unexpected error", path=path, error=type(exception).__name__, traceback=frames)

    response = render_problem(problem) if path.startswith("/api/") else render_error_page(request, exception)
    if isinstance(exception, HTTPException):
        response.headers.update(exception.headers or {})
    return response
