"""Conversion of exceptions to error responses in the Problem Details format (RFC 9457).

The API returns the problem details as JSON, and the dashboard shows them on an error page.
"""

from collections.abc import Iterable, Mapping
from http import HTTPStatus
from typing import Any

from fastapi.exceptions import RequestValidationError
from pydantic import BaseModel, Field
from starlette.exceptions import HTTPException
from starlette.requests import ClientDisconnect
from starlette.responses import Response

from ledger.app.tokens import redact_tokens
from ledger.audit.history.lookup import AmbiguousNameError
from ledger.core.errors import (
    MAX_LISTED_FINDINGS,
    ApplyLedgerError,
    ConfigurationError,
    ConflictError,
    ErrorGroup,
    Finding,
    ForbiddenError,
    NotFoundError,
    RefusalError,
    UnavailableError,
    UsageError,
    WiderSelectionError,
)
from ledger.core.exit_codes import ExitCode
from ledger.database.errors import DestinationFrozenError, OtherLedgerError
from ledger.store.history import Node

MEDIA_TYPE = "application/problem+json"


class UnauthenticatedError(ApplyLedgerError):
    """The request has no valid token or session."""


_STATUSES: Mapping[type[ApplyLedgerError], int] = {
    UnauthenticatedError: 401,
    ForbiddenError: 403,
    NotFoundError: 404,
    ConflictError: 409,
    DestinationFrozenError: 409,
    ConfigurationError: 409,
    RefusalError: 409,
    ErrorGroup: 409,
    UsageError: 422,
    UnavailableError: 503,
}
_HEADERS: Mapping[int, Mapping[str, str]] = {
    401: {"WWW-Authenticate": 'Bearer realm="apply-ledger"'},
    429: {"Retry-After": "60"},
    503: {"Retry-After": "5"},
}
_HTTP_ERRORS: Mapping[int, tuple[str, str]] = {
    400: ("The request body is incomplete or cannot be parsed.", "send the request again"),
    404: ("This URL does not exist.", "check the URL; /api/v1/openapi.json lists the endpoints of the API"),
    405: ("This URL does not support the method.", "use a method from the Allow header"),
    429: ("Too many logins from this address have failed.", "check the token, and try again in a minute"),
}
"""The message and next action for each status that is raised as an ``HTTPException``."""


class ProblemDetails(BaseModel):
    """An error response."""

    title: str = Field(description="The HTTP status phrase.")
    status: int = Field(ge=400, le=599)
    code: str = Field(description="The error code, as listed in the error reference.", examples=["NotFoundError"])
    message: str = Field(examples=["Destination 9 does not exist."])
    next_action: str
    findings: list[Finding] = Field(description="If the request was refused, the checks that failed (at most 100).")
    candidates: list[Node] = Field(
        default=[],
        exclude_if=lambda nodes: not nodes,
        description="If a name was ambiguous, the objects that match the name.",
    )
    further: list[str] | None = Field(
        default=None,
        exclude_if=lambda names: names is None,
        description="If the changes selected for approval need further ones, those changes with their authors.",
    )
    only: list[str] | None = Field(
        default=None,
        exclude_if=lambda targets: targets is None,
        description="With `further`, the value of `only` that selects all needed changes, without any other filter. "
        "It is empty if they are the whole request.",
    )


def get_http_status(error: ApplyLedgerError) -> int:
    """Return the HTTP status for an error."""
    for error_class, status in _STATUSES.items():
        if isinstance(error, error_class):
            return status
    if error.exit_code is ExitCode.BUSY:
        return 503
    if error.exit_code in (ExitCode.ERROR, ExitCode.TAMPERED):
        return 500
    return 409


def build_problem(exception: Exception) -> ProblemDetails:
    """Describe any exception. Input values and the text of an unexpected one may be secret, so neither is quoted."""
    if isinstance(exception, RequestValidationError):
        exception = build_validation_error(exception.errors())
    elif isinstance(exception, ClientDisconnect):
        exception = HTTPException(400)
    elif isinstance(exception, OtherLedgerError):  # Its text has a path of this host.
        exception = OtherLedgerError(
            "A receipt file or checkpoint file on the server belongs to another ledger.",
            next_action="run `apply-ledger doctor`, which names the file",
        )

    findings: list[Finding] = []
    if isinstance(exception, ApplyLedgerError):
        status, code = get_http_status(exception), exception.code
        message, next_action = exception.message, exception.next_action
        # Every error has a finding, but without a failed check it only repeats the message.
        if exception.findings[0].checked or isinstance(exception, ErrorGroup):
            findings = list(exception.findings[:MAX_LISTED_FINDINGS])
    elif isinstance(exception, HTTPException):
        status = exception.status_code
        code = HTTPStatus(status).phrase.replace(" ", "") + "Error"
        message, next_action = _HTTP_ERRORS.get(status, ("The request is invalid.", "correct the request"))
    else:
        status, code = 500, "InternalError"
        message, next_action = "The server encountered an unexpected error.", "report it with the server's log"

    candidates = list(exception.candidates) if isinstance(exception, AmbiguousNameError) else []
    title = HTTPStatus(status).phrase
    problem = ProblemDetails(
        title=title,
        status=status,
        code=code,
        message=message,
        next_action=next_action,
        findings=findings,
        candidates=candidates,
    )
    if isinstance(exception, WiderSelectionError):
        problem.further, problem.only = list(exception.further), list(exception.only)
    return problem


def build_validation_error(errors: Iterable[Mapping[str, Any]]) -> UsageError:
    """Convert pydantic's errors to one that names the invalid fields, but not their values."""
    problems = set()
    for error in errors:
        field = ".".join(str(part)[:64] for part in error["loc"])
        problems.add(f"{field}: {error['msg']}")
    listed = "; ".join(sorted(problems)[:20])
    return UsageError(f"The request is invalid ({listed}).", next_action="correct these fields and send it again")


def render_problem(problem: ProblemDetails) -> Response:
    """Return the JSON response, without any token that the client put in a path or a name (G12)."""
    content = redact_tokens(problem.model_dump_json())
    return Response(content, problem.status, headers=_HEADERS.get(problem.status), media_type=MEDIA_TYPE)
