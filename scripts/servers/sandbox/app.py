"""The sandbox as an ASGI application."""

import hashlib
import json
from collections.abc import Callable, Mapping
from datetime import datetime
from functools import lru_cache
from typing import Any

from graphql import GraphQLError
from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import JSONResponse, PlainTextResponse, Response
from starlette.routing import Route
from starlette.types import ASGIApp, Receive, Scope, Send

from ledger.core.errors import ConfigurationError
from producers.scaffold.schema import apply_extension
from scripts.servers.sandbox.admin import AdminRoutes, Authenticator, build_error_response
from scripts.servers.sandbox.faults import SandboxFaults
from scripts.servers.sandbox.graphql.documents import get_compiler
from scripts.servers.sandbox.graphql.execution import Engine
from scripts.servers.sandbox.graphql_endpoint import GraphQLEndpoint
from scripts.servers.sandbox.journal import Journal
from scripts.servers.sandbox.model.model import SchemaModel, read_model
from scripts.servers.sandbox.responses import TransportMiddleware
from scripts.servers.sandbox.store.store import DEFAULT_BRANCH, SandboxStore, utc_now

VERSION = "1.12.7"
"""The Infrahub version that the sandbox imitates and reports."""


class Sandbox:
    """The ASGI application, with its store, fault rules and journal."""

    def __init__(
        self, store: SandboxStore, *, token: str, reader_token: str | None = None, version: str = VERSION
    ) -> None:
        self.store = store
        self.faults = SandboxFaults()
        self.journal = Journal()
        self.auth = Authenticator(token, reader_token)
        self.version = version
        self.more_info: dict[str, Any] = {}
        endpoint = GraphQLEndpoint(Engine(store), self.auth, self.faults, self.journal)
        admin = AdminRoutes(self.auth, self.faults, self.journal)
        starlette = Starlette(
            routes=[
                Route("/graphql", endpoint, methods=["POST"]),
                Route("/graphql/{branch:path}", endpoint, methods=["POST"]),
                Route("/api/schema", self._get_schema, methods=["GET"]),
                Route("/api/schema/summary", self._get_summary, methods=["GET"]),
                Route("/api/schema/load", self._load_schema, methods=["POST"]),
                Route("/api/info", self._get_info, methods=["GET"]),
                Route("/objects/{path:path}", _explain_missing_page, methods=["GET"]),
                *admin.build_routes(),
            ],
            exception_handlers={404: _handle_not_found},
        )
        self._app: ASGIApp = TransportMiddleware(starlette)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Handle an ASGI request."""
        await self._app(scope, receive, send)

    async def _get_schema(self, request: Request) -> Response:
        return self._check_access(request) or Response(_render_schema(self.store.model), media_type="application/json")

    async def _get_summary(self, request: Request) -> Response:
        return self._check_access(request) or JSONResponse(_summarize(self.store.model))

    async def _load_schema(self, request: Request) -> Response:
        """Extend the schema, and keep all objects. Unlike in Infrahub, the branches share one schema."""
        if self.auth.identify(request) != "writer":
            return build_error_response(401, "Invalid token")
        previous = self.store.model
        try:
            document = previous.document
            for extension in (await request.json())["schemas"]:
                document = apply_extension(document, extension)
            get_compiler(read_model(document))  # Whatever can fail does so before the store changes.
        except (ConfigurationError, GraphQLError, LookupError, TypeError, ValueError, AttributeError) as error:
            return build_error_response(422, f"The sandbox cannot load this schema: {error!r}")
        self.store.migrate(document, {})
        return JSONResponse(
            {"hash": _summarize(self.store.model)["main"], "previous_hash": _summarize(previous)["main"]}
        )

    def _check_access(self, request: Request) -> Response | None:
        """Return an error response if the token or branch is invalid, otherwise None."""
        if self.auth.identify(request) == "invalid":
            return build_error_response(401, "Invalid token")
        branch = request.query_params.get("branch", DEFAULT_BRANCH)
        return None if branch in self.store.branches else build_error_response(400, f"Branch: {branch} not found.")

    async def _get_info(self, _request: Request) -> Response:
        return JSONResponse({"deployment_id": self.store.deployment_id, "version": self.version, **self.more_info})


def create_app(
    schema_document: Mapping[str, Any],
    *,
    token: str,
    reader_token: str | None = None,
    seed: str | None = None,
    clock: Callable[[], datetime] = utc_now,
    version: str = VERSION,
) -> Sandbox:
    """Create a sandbox for a schema document in the format of ``GET /api/schema``.

    Raises:
        ConfigurationError: The document is invalid.
    """
    store = SandboxStore(schema_document, seed=seed, clock=clock)
    return Sandbox(store, token=token, reader_token=reader_token, version=version)


@lru_cache(maxsize=32)
def _summarize(model: SchemaModel) -> Mapping[str, Any]:
    """Return the hashes of the schema and of each kind, as in ``/api/schema/summary``."""
    by_kind = {part: {raw["kind"]: _hash(raw) for raw in model.document[part]} for part in ("nodes", "generics")}
    return {"main": _hash(by_kind), **by_kind}


@lru_cache(maxsize=32)
def _render_schema(model: SchemaModel) -> bytes:
    return json.dumps({**model.document, "main": _summarize(model)["main"]}).encode()


def _hash(content: Any) -> str:
    return hashlib.md5(json.dumps(content, sort_keys=True).encode(), usedforsecurity=False).hexdigest()


def _explain_missing_page(_request: Request) -> Response:
    """Answer a visitor who has followed "Open in Infrahub" in the dashboard."""
    text = "A real Infrahub shows the object here. This sandbox has no pages: go back, and search the dashboard for it."
    return PlainTextResponse(text, status_code=404)


def _handle_not_found(request: Request, _error: Exception) -> Response:
    return build_error_response(404, f"The requested endpoint {request.url.path} does not exist")
