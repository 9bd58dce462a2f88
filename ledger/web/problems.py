"""Converts errors to problem documents (RFC 9457)."""

from __future__ import annotations

import re
from collections.abc import Callable
from http import HTTPStatus

import structlog
from fastapi import FastAPI, Request
from fastapi.exceptions import RequestValidationError
from pydantic import BaseModel, Field
from starlette.exceptions import HTTPException
from starlette.responses import Response

from ledger.app.queries.errors import (
    ErrorKind,
    build_not_found_error,
    classify_error,
)
from ledger.app.tokens import redact_tokens
from ledger.core.errors import MAX_LISTED_FINDINGS, ApplyLedgerError, Finding, format_sentence
from ledger.web.errors import ApiError, InternalError, InvalidRequestError, MethodNotAllowedError

MEDIA_TYPE = "application/problem+json"

_STATUSES = {
    ErrorKind.MALFORMED: 400,
    ErrorKind.FORBIDDEN: 403,
    ErrorKind.NOT_FOUND: 404,
    ErrorKind.CONFLICT: 409,
    ErrorKind.TOO_LARGE: 413,
    ErrorKind.INVALID: 422,
    ErrorKind.INTERNAL: 500,
    ErrorKind.UNAVAILABLE: 503,
}
_log = structlog.get_logger(__name__)


class Problem(BaseModel):
    """An error response."""

    type: str = Field(description="A stable URN for this kind of problem.")
    title: str = Field(description="The HTTP status phrase.")
    status: int = Field(ge=400, le=599)
    detail: str = Field(description="The message followed by the next action.")
    instance: str = Field(description="The requested path.")
    code: str = Field(description="The error code, as listed in the error reference.", examples=["NotFoundError"])
    message: str = Field(examples=["Binding 9 does not exist."])
    checked: str
    expected: str
    found: str
    next_action: str
    findings: list[Finding] = Field(description="Up to 100 individual problems, if the error is a group.")


def get_http_status(error: ApplyLedgerError) -> int:
    """Return the HTTP status for an error."""
    return error.status if isinstance(error, ApiError) else _STATUSES[classify_error(error)]


def get_error_headers(error: ApplyLedgerError) -> dict[str, str]:
    """Return the headers that accompany an error, such as ``Retry-After``."""
    if isinstance(error, ApiError):
        return dict(error.headers)
    return {"Retry-After": "5"} if get_http_status(error) == 503 else {}


def build_problem(error: ApplyLedgerError, path: str) -> Problem:
    """Build the problem document for an error."""
    status, findings = get_http_status(error), error.findings
    is_group = [finding.code for finding in findings] != [error.code]
    message = error.message or findings[0].message
    slug = re.sub(r"(?<!^)(?=[A-Z])", "-", error.code.removesuffix("Error")).lower()
    return Problem(
        type=f"urn:apply-ledger:problem:{slug}",
        title=HTTPStatus(status).phrase,
        status=status,
        detail=f"{message} {format_sentence(error.next_action)}",
        instance=path,
        code=error.code,
        message=message,
        checked=error.checked,
        expected=error.expected,
        found=error.found,
        next_action=error.next_action,
        findings=list(findings[:MAX_LISTED_FINDINGS]) if is_group else [],
    )


def render_problem(error: ApplyLedgerError, path: str) -> Response:
    """Return the error response, without any token that the client put in a path or name (G12)."""
    problem = build_problem(error, path)
    content = redact_tokens(problem.model_dump_json())
    return Response(content, status_code=problem.status, media_type=MEDIA_TYPE, headers=get_error_headers(error))


def install_error_handlers(app: FastAPI, render: Callable[[Request, ApplyLedgerError], Response]) -> None:
    """Make ``app`` respond to every exception by calling ``render``."""

    async def handle(request: Request, exception: Exception) -> Response:
        error = _convert_exception(request, exception)
        path = redact_tokens(request.url.path)
        if isinstance(error, InternalError):
            _log.error("unexpected error", path=path, error=type(exception).__name__)
        elif get_http_status(error) >= 500:
            _log.warning("request failed", path=path, error=str(error))
        response = render(request, error)
        if isinstance(exception, HTTPException):
            response.headers.update(exception.headers or {})
        return response

    for exception_class in (ApplyLedgerError, RequestValidationError, HTTPException, Exception):
        app.add_exception_handler(exception_class, handle)


def _convert_exception(request: Request, exception: Exception) -> ApplyLedgerError:
    """Describe any exception without quoting input values or exception texts, which may be secret (G12)."""
    match exception:
        case ApplyLedgerError():
            return exception
        case RequestValidationError():
            problems = {
                f"{'.'.join(str(part)[:64] for part in error['loc'])}: {error['msg']}" for error in exception.errors()
            }
            return _build_invalid_request_error("; ".join(sorted(problems)[:20]))
        case HTTPException(status_code=404) if not request.url.path.startswith("/api"):
            return build_not_found_error("this page", "check the URL, or start from the list of syncs")
        case HTTPException(status_code=404):
            return build_not_found_error("this URL", "check the URL; /api/v1/openapi.json lists the API endpoints")
        case HTTPException(status_code=405):
            return MethodNotAllowedError(
                f"This URL does not support {request.method[:16]} requests.",
                checked="the request method",
                expected="a supported method",
                found=request.method[:16],
                next_action="use a method from the Allow header",
            )
        case HTTPException():
            return _build_invalid_request_error("body: cannot be parsed")
    return InternalError(
        "The server encountered an unexpected error.",
        checked="the request",
        expected="a response",
        found="an internal error",
        next_action="report the error with the details from the server log",
    )


def _build_invalid_request_error(problems: str) -> InvalidRequestError:
    return InvalidRequestError(
        f"The request is invalid ({problems}).",
        checked="the request parameters and body",
        expected="documented names and values",
        found=problems,
        next_action="correct the request and send it again",
    )
