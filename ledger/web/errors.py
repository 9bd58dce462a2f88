"""Errors that are specific to HTTP. ``ledger.web.problems`` assigns a status to all others."""

from __future__ import annotations

from collections.abc import Mapping
from typing import ClassVar

from ledger.core.errors import ApplyLedgerError


class ApiError(ApplyLedgerError):
    """Base class of errors that have their own HTTP status."""

    status: ClassVar[int] = 400
    headers: Mapping[str, str] = {}


class InvalidIdentityError(ApiError):
    """The object identity is malformed."""


class InvalidRequestError(ApiError):
    """A parameter or the request body is invalid."""

    status: ClassVar[int] = 422


class UnauthenticatedError(ApiError):
    """The token is missing or not valid."""

    status: ClassVar[int] = 401
    headers: Mapping[str, str] = {"WWW-Authenticate": 'Bearer realm="apply-ledger"'}


class ForbiddenError(ApiError):
    """The token's role does not permit this request."""

    status: ClassVar[int] = 403


class ForeignOriginError(ApiError):
    """The request comes from another site or session, or uses an unknown host name."""

    status: ClassVar[int] = 403


class MethodNotAllowedError(ApiError):
    """The endpoint does not support this method."""

    status: ClassVar[int] = 405


class PositionAheadError(ApiError):
    """The log has not reached this position: it is from another log, or a backup was restored."""

    status: ClassVar[int] = 409


class RequestTooLargeError(ApiError):
    """The body is larger than the limit."""

    status: ClassVar[int] = 413


class MediaTypeError(ApiError):
    """The body is not declared as JSON."""

    status: ClassVar[int] = 415


class TooManyRequestsError(ApiError):
    """A rate limit or concurrency limit is exceeded."""

    status: ClassVar[int] = 429

    def __init__(
        self, message: str, *, checked: str, expected: str, found: str, next_action: str, seconds: int
    ) -> None:
        super().__init__(message, checked=checked, expected=expected, found=found, next_action=next_action)
        self.headers = {"Retry-After": str(seconds)}


class AuditTimeoutError(ApiError):
    """The audit exceeded the server's time limit."""

    status: ClassVar[int] = 503


class AuditCancelledError(ApiError):
    """The audit was cancelled because the client disconnected or the server is stopping."""

    status: ClassVar[int] = 503


class ExportTooLargeError(ApiError):
    """The export exceeds the server's size limit."""

    status: ClassVar[int] = 500


class InvalidBoundError(ApiError):
    """The value is neither a position nor a timestamp."""


class InvalidEvidenceError(ApiError):
    """The checkpoint or public key is malformed."""


class ReadOnlyServerError(ApiError):
    """This server was started with --read-only."""

    status: ClassVar[int] = 403


class InternalError(ApiError):
    """An unexpected error occurred; the server log has the details."""

    status: ClassVar[int] = 500
