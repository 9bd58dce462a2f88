"""Assembles the routes, error handlers, middleware and OpenAPI document."""

from __future__ import annotations

import json
from collections.abc import Callable
from importlib.metadata import version
from typing import Any

from fastapi import APIRouter, Depends, FastAPI, Request
from fastapi.exceptions import RequestValidationError
from fastapi.openapi.utils import get_openapi
from fastapi.routing import APIRoute
from fastapi.telemetry import TelemetryConfig
from starlette.middleware.cors import CORSMiddleware
from starlette.responses import Response

from ledger.app.tokens import TokenVerifier
from ledger.web.api import audit as audit_routes
from ledger.web.api import commands as command_routes
from ledger.web.api import conflicts as conflict_routes
from ledger.web.api import events as event_routes
from ledger.web.api import objects as object_routes
from ledger.web.api import runs as run_routes
from ledger.web.api import status as status_routes
from ledger.web.api import syncs as sync_routes
from ledger.web.auth import Authenticator
from ledger.web.limits import RateLimiter
from ledger.web.middleware import Pages, SecurityMiddleware
from ledger.web.permissions import BASE, PERMISSIONS, PUBLIC_PATHS, Endpoint
from ledger.web.problems import MEDIA_TYPE, Problem, install_error_handlers, render_problem
from ledger.web.request_bodies import reject_duplicates
from ledger.web.service import ApiService, authorize, respond_with_bytes
from ledger.web.sessions import Sessions

_PROBLEMS = {
    400: "Invalid cursor, identity, position, checkpoint or key",
    401: "Missing or invalid token",
    403: "Permission denied",
    404: "Not found",
    405: "Method not allowed",
    409: "Conflict with the state of the ledger; see `code`",
    413: "Request body too large",
    415: "Request body is not JSON",
    422: "Invalid parameter or body",
    429: "Rate or concurrency limit exceeded; see Retry-After",
    500: "Internal error",
    503: "The ledger is unavailable (see Retry-After), or an audit timed out",
}


NO_TELEMETRY: TelemetryConfig = {"tracing": False, "metrics": False, "logs": False, "auto_configure": False}
"""FastAPI's own telemetry is disabled because it would export request data and exception texts (G12)."""

PagesFactory = Callable[[ApiService, Authenticator], Pages]
"""Creates the dashboard, which shares the API's service and authenticator."""


def create_app(
    service: ApiService, tokens: TokenVerifier | None, pages: PagesFactory | None = None
) -> SecurityMiddleware:
    """Create the ASGI application.

    Args:
        service: The dependencies of the routes.
        tokens: Verifies tokens. None selects local mode, which has no authentication.
        pages: Creates the dashboard. None serves only the API.
    """
    limits = service.limits
    authenticator = Authenticator(
        tokens=tokens,
        rates=RateLimiter(limits.requests_per_second, limits.burst),
        failures=RateLimiter(limits.failed_logins_per_minute / 60, max(10.0, limits.failed_logins_per_minute / 3)),
        metrics=service.metrics,
        sessions=Sessions(limits.session_hours * 3600),
        behind_tls_proxy=limits.secure_cookies,
    )
    return SecurityMiddleware(
        _create_api(service),
        pages=None if pages is None else pages(service, authenticator),
        authenticator=authenticator,
        limits=limits,
        metrics=service.metrics,
    )


def _create_api(service: ApiService) -> FastAPI:
    app = FastAPI(
        title="apply-ledger",
        version=version("apply-ledger"),
        summary="Read the ledger of applied changes, and commit, resume or stop runs.",
        openapi_url=None,
        docs_url=None,
        redoc_url=None,
        dependencies=[Depends(authorize), Depends(_validate_query)],
        redirect_slashes=False,
        telemetry=NO_TELEMETRY,
    )
    app.state.service = service
    install_error_handlers(app, lambda request, error: render_problem(error, request.url.path))
    routers = (
        run_routes.router,
        object_routes.router,
        conflict_routes.router,
        event_routes.router,
        audit_routes.router,
        command_routes.router,
        sync_routes.router,
        status_routes.router,
        _create_openapi_router(app),
    )
    for router in routers:
        app.include_router(router)
    app.state.routers = routers
    app.openapi = lambda: _get_openapi_document(app)  # type: ignore[method-assign] # FastAPI's documented extension point
    limits = service.limits
    if limits.cors_origins:
        app.add_middleware(
            CORSMiddleware,
            allow_origins=list(limits.cors_origins),
            allow_methods=["GET"],
            allow_headers=["Authorization", "If-None-Match", "Last-Event-ID"],
            expose_headers=["ETag", "Retry-After"],
        )
    return app


def _create_openapi_router(app: FastAPI) -> APIRouter:
    router = APIRouter(prefix=BASE, tags=["status"])

    @router.get("/openapi.json", response_model=dict[str, Any], summary="Get the OpenAPI document")
    async def openapi(request: Request) -> Response:
        """Describe every endpoint with its parameters, responses and roles."""
        return respond_with_bytes(request, json.dumps(app.openapi()).encode())

    return router


def _validate_query(request: Request) -> None:
    """Reject unknown and repeated query parameters, which would otherwise be silently ignored."""
    path = request.scope["route"].path
    if not request.query_params or not path.startswith(BASE):
        return
    parameters = _get_openapi_document(request.app)["paths"][path][request.method.lower()].get("parameters", ())
    types = {item["name"]: item["schema"].get("type") for item in parameters if item["in"] == "query"}
    unknown = [name for name in request.query_params if name not in types]
    if unknown:
        raise RequestValidationError([{"loc": ("query", name), "msg": "no such parameter"} for name in unknown])
    single_valued = [item for item in request.query_params.multi_items() if types[item[0]] != "array"]
    reject_duplicates(single_valued, "query parameter")


def list_endpoints(app: FastAPI) -> list[Endpoint]:
    """Return the method and path of every route."""
    routes = [route for router in app.state.routers for route in router.routes]
    return [(method, route.path) for route in routes if isinstance(route, APIRoute) for method in route.methods or ()]


def _get_openapi_document(app: FastAPI) -> dict[str, Any]:
    """Return FastAPI's OpenAPI document, extended with error responses and roles."""
    if app.openapi_schema is None:
        document = get_openapi(
            title=app.title, version=app.version, summary=app.summary, routes=app.routes, tags=app.openapi_tags
        )
        schemas = document["components"]["schemas"]
        problem = Problem.model_json_schema(ref_template="#/components/schemas/{model}")
        schemas.update(problem.pop("$defs", {}))
        schemas["Problem"] = problem
        for unused in ("HTTPValidationError", "ValidationError"):
            schemas.pop(unused, None)
        document["components"]["securitySchemes"] = {"token": {"type": "http", "scheme": "bearer"}}
        for method, path in list_endpoints(app):
            _describe_operation(document["paths"][path][method.lower()], (method, path))
        app.openapi_schema = document
    return app.openapi_schema


def _describe_operation(operation: dict[str, Any], endpoint: Endpoint) -> None:
    for parameter in operation.get("parameters", ()):
        # An optional parameter is not nullable: a client would send the text "null".
        kinds = parameter["schema"].pop("anyOf", [])
        parameter["schema"] |= next((kind for kind in kinds if kind.get("type") != "null"), {})
    problem = {MEDIA_TYPE: {"schema": {"$ref": "#/components/schemas/Problem"}}}
    for status, description in _PROBLEMS.items():
        if str(status) not in operation["responses"] or status == 422:
            operation["responses"][str(status)] = {"description": description, "content": problem}
    if endpoint[0] == "GET" and endpoint[1] not in PUBLIC_PATHS:
        operation["responses"]["304"] = {"description": "Not modified (If-None-Match)"}
    roles = sorted(PERMISSIONS.get(endpoint, ()))
    if endpoint[1] in PUBLIC_PATHS:
        operation["security"] = []
    else:
        operation["security"] = [{"token": []}]
        operation["x-roles"] = roles
