"""Dependencies, parameter types and response helpers shared by the routes."""

from __future__ import annotations

import hashlib
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Annotated

from fastapi import Depends, Path, Query, Request
from fastapi.routing import APIRoute
from pydantic import BaseModel, ConfigDict, Field
from starlette.responses import Response

from ledger.app.approvals import Approvals
from ledger.app.context import Context
from ledger.app.queries.cursors import MAX_LENGTH
from ledger.app.queries.objects import ObjectReader
from ledger.app.queries.reader import LedgerReader
from ledger.app.reports import DriftChecker
from ledger.app.reviews import Reviews
from ledger.app.schedules import Schedules
from ledger.app.settings import Settings
from ledger.app.submit import Submitter
from ledger.app.tokens import Caller
from ledger.audit.checkpoints.keys import KeyFolder
from ledger.settings.api import ApiLimits
from ledger.web.errors import ReadOnlyServerError
from ledger.web.jobs import JobPool
from ledger.web.limits import MAX_PAGE, StreamSlots
from ledger.web.metrics import ApiMetrics
from ledger.web.permissions import PUBLIC_PATHS, require_permission
from ledger.web.streaming import CredentialCheck, HeadWatcher


@dataclass(frozen=True, slots=True)
class ApiService:
    """The resources of a running API. ``submitter`` is None on a read-only server."""

    reader: LedgerReader
    reviews: Reviews
    watch: HeadWatcher
    submitter: Submitter | None
    limits: ApiLimits
    slots: StreamSlots
    metrics: ApiMetrics
    audits: JobPool
    keys: KeyFolder
    drift: DriftChecker

    @property
    def objects(self) -> ObjectReader:
        """The reader for object search, history and blame."""
        return ObjectReader(self.reader)

    @property
    def approvals(self) -> Approvals:
        """The decisions of approvers. A read-only server raises ``ReadOnlyServerError``."""
        return Approvals(self.require_submitter().context, remote=True)

    @property
    def schedules(self) -> Schedules:
        """The syncs. Call ``require_submitter`` before changing one."""
        if self.submitter is None:
            return Schedules(Context(Settings.model_construct(), ledger=self.reader.ledger))
        return Schedules(self.submitter.context)

    def require_submitter(self) -> Submitter:
        """Return the submitter, or raise ``ReadOnlyServerError``."""
        if self.submitter is None:
            raise ReadOnlyServerError(
                "This server is read-only and does not accept commands.",
                checked="the server mode",
                expected="a server that accepts commands",
                found="--read-only",
                next_action="use the command line, or a server that was started without --read-only",
            )
        return self.submitter


def _get_service(request: Request) -> ApiService:
    service: ApiService = request.app.state.service
    return service


def get_caller(request: Request) -> Caller:
    """Return the caller that the middleware has authenticated."""
    caller: Caller = request.scope["caller"]
    return caller


def _get_credential_check(request: Request) -> CredentialCheck:
    check: CredentialCheck = request.scope["is_still_valid"]
    return check


def authorize(request: Request) -> None:
    """Raise ``ForbiddenError`` unless the caller's role may use the requested endpoint."""
    route = request.scope.get("route")
    path = route.path if isinstance(route, APIRoute) else ""
    if path not in PUBLIC_PATHS:
        require_permission(get_caller(request), (request.method, path))


Service = Annotated[ApiService, Depends(_get_service)]
CurrentCaller = Annotated[Caller, Depends(get_caller)]
CurrentCredentialCheck = Annotated[CredentialCheck, Depends(_get_credential_check)]
BindingId = Annotated[int, Path(ge=1, le=2**63 - 1, description="An ID from GET /api/v1/bindings.", examples=[1])]
RunIdPath = Annotated[str, Path(pattern=r"^[A-Za-z0-9][A-Za-z0-9._-]{0,127}$", examples=["20261129T1900-0a1b2c3d"])]
Ordinal = Annotated[int, Path(ge=0, le=2**63 - 1, description="The zero-based index in the plan.", examples=[0])]
PositionPath = Annotated[int, Path(ge=1, le=2**63 - 1, examples=[1])]


class Paging(BaseModel):
    """The pagination parameters of a list."""

    model_config = ConfigDict(extra="forbid")

    cursor: str | None = Field(default=None, max_length=MAX_LENGTH, description="`next` from the previous page.")
    limit: int = Field(default=50, ge=1, le=MAX_PAGE, description="The maximum number of items.")


Page = Annotated[Paging, Query()]


def respond(request: Request, document: BaseModel | Sequence[BaseModel]) -> Response:
    """Return a JSON response, or 304 if the client's copy is current."""
    if isinstance(document, BaseModel):
        return respond_with_bytes(request, document.model_dump_json().encode())
    return respond_with_bytes(request, b"[" + b",".join(item.model_dump_json().encode() for item in document) + b"]")


def respond_with_bytes(
    request: Request, data: bytes, *, media_type: str = "application/json", name: str | None = None
) -> Response:
    """Return ``data``, or 304 if the client's copy is current. ``name`` makes the response a download."""
    etag = ETag.compute(data)
    headers = etag.headers | ({} if name is None else build_download_headers(name))
    return etag.check(request) or Response(data, media_type=media_type, headers=headers)


@dataclass(frozen=True, slots=True)
class ETag:
    """An entity tag for conditional requests."""

    tag: str

    @classmethod
    def compute(cls, *parts: bytes) -> ETag:
        """Compute the tag from a response body, or from all the inputs that determine it."""
        digest = hashlib.sha256(parts[0] if len(parts) == 1 else repr(parts).encode()).hexdigest()
        return cls(f'"{digest[:32]}"')

    @property
    def headers(self) -> dict[str, str]:
        """The caching headers of the response."""
        return {"ETag": self.tag, "Cache-Control": "private, no-cache"}

    def check(self, request: Request) -> Response | None:
        """Return a 304 response if ``If-None-Match`` matches this tag."""
        cached = {part.strip().removeprefix("W/") for part in request.headers.get("if-none-match", "").split(",")}
        return Response(status_code=304, headers=self.headers) if self.tag in cached or "*" in cached else None


def build_download_headers(name: str) -> dict[str, str]:
    """Return the headers of a download. ``name`` may contain only letters, digits, dots and dashes."""
    return {"Content-Disposition": f'attachment; filename="{name}"'}
