"""Authentication, and the ``/sandbox`` routes that control faults and the journal."""

import hmac
from typing import Literal

from pydantic import TypeAdapter, ValidationError
from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from starlette.routing import Route

from scripts.servers.sandbox.faults import FaultRule, SandboxFaults
from scripts.servers.sandbox.journal import Journal

Credential = Literal["writer", "reader", "invalid", "none"]


class Authenticator:
    """Identifies the token of a request. ``reader_token`` belongs to an account without a role."""

    def __init__(self, token: str, reader_token: str | None = None) -> None:
        self._credentials: list[tuple[bytes, Credential]] = [(token.encode(), "writer")]
        if reader_token is not None:
            self._credentials.append((reader_token.encode(), "reader"))

    def add_writer(self, token: str) -> None:
        """Accept one more token that may write."""
        self._credentials.append((token.encode(), "writer"))

    def identify(self, request: Request) -> Credential:
        """Classify the request's credential. ``invalid`` is always rejected, and only ``writer`` may write."""
        header = request.headers.get("x-infrahub-key")
        if not header:
            return "none"
        # Header values are Latin-1 on the wire.
        sent = header.encode("latin-1", "replace")
        return next((role for token, role in self._credentials if hmac.compare_digest(sent, token)), "invalid")


_RULES = TypeAdapter(list[FaultRule])


class AdminRoutes:
    """HTTP access to faults and the journal. Requires the writer's token."""

    def __init__(self, auth: Authenticator, faults: SandboxFaults, journal: Journal) -> None:
        self._auth = auth
        self._faults = faults
        self._journal = journal

    def build_routes(self) -> list[Route]:
        """Return the routes to mount."""
        return [
            Route("/sandbox/faults", self.handle_faults, methods=["GET", "POST", "DELETE"]),
            Route("/sandbox/journal", self.handle_journal, methods=["GET", "DELETE"]),
        ]

    async def handle_faults(self, request: Request) -> Response:
        """List the fault rules (GET), add one or more (POST), or remove all (DELETE)."""
        if self._auth.identify(request) != "writer":
            return build_error_response(401, "This route requires the sandbox's token.")
        if request.method == "DELETE":
            self._faults.clear()
        elif request.method == "POST":
            try:
                rules = _RULES.validate_json(_wrap_in_list(await request.body()))
            except ValidationError as exc:
                return build_error_response(422, str(exc))
            return JSONResponse([self._faults.add(rule).as_json() for rule in rules])
        return JSONResponse([fault.as_json() for fault in self._faults.active()])

    async def handle_journal(self, request: Request) -> Response:
        """List the mutations after position ``?after=`` (GET), or clear the journal (DELETE)."""
        if self._auth.identify(request) != "writer":
            return build_error_response(401, "This route requires the sandbox's token.")
        if request.method == "DELETE":
            self._journal.clear()
        after = request.query_params.get("after", "0")
        if not after.isdecimal():
            return build_error_response(422, "The after parameter must be a journal position.")
        return JSONResponse(self._journal.as_json(after=int(after)))


def _wrap_in_list(body: bytes) -> bytes:
    return body if body.lstrip().startswith(b"[") else b"[" + body + b"]"


def build_error_response(status: int, message: str) -> Response:
    """Return an error in the format of Infrahub's REST API."""
    error = {"message": message, "extensions": {"code": status}}
    return JSONResponse({"data": None, "errors": [error]}, status_code=status)
