"""Classify unsuccessful writes by cause, so that a dashboard can group them.

An error response from Infrahub does not prove that nothing was written, unless it says that the object to update was
not found (G5, G6). Every other write that Infrahub refuses is therefore recorded with the same error,
``OutcomeUnknownError``. To tell these writes apart, this module uses the HTTP status and the error code of the
response. For example, the following event has the cause ``permission_denied``::

    {"error": "OutcomeUnknownError", "http_status": 200, "server_code": "PERMISSION_DENIED"}

The cause is stored in the table ``ledger.operation``, so changing the classification requires a database migration.
"""

from collections.abc import Mapping
from enum import StrEnum

from ledger.core.errors import Remedy
from ledger.events.bodies.operations import WRITER_CANCELLED, WRITER_DIED


class FailureCause(StrEnum):
    """The values of the column ``cause``, which ``docs/reference/sql.md`` explains."""

    PERMISSION_DENIED = "permission_denied"
    TOKEN_REFUSED = "token_refused"  # noqa: S105 - not a token
    INVALID_VALUE = "invalid_value"
    NOT_FOUND = "not_found"
    BRANCH_UNAVAILABLE = "branch_unavailable"
    REFUSED = "refused"
    NO_RESPONSE = "no_response"
    SERVER_ERROR = "server_error"
    WRITER_STOPPED = "writer_stopped"
    OTHER = "other"


_BY_ERROR = {
    "StaleDestinationIdError": FailureCause.NOT_FOUND,
    "PeerNotFoundError": FailureCause.NOT_FOUND,
    "LeaseExpiringError": FailureCause.WRITER_STOPPED,
    WRITER_CANCELLED: FailureCause.WRITER_STOPPED,
    WRITER_DIED: FailureCause.WRITER_STOPPED,
}
_BY_HTTP_STATUS = {
    401: FailureCause.TOKEN_REFUSED,
    403: FailureCause.PERMISSION_DENIED,
    404: FailureCause.BRANCH_UNAVAILABLE,
}
_BY_SERVER_CODE: Mapping[str | None, FailureCause] = {
    "PERMISSION_DENIED": FailureCause.PERMISSION_DENIED,
    "AUTHENTICATION_REQUIRED": FailureCause.TOKEN_REFUSED,
    "TOKEN_EXPIRED": FailureCause.TOKEN_REFUSED,
    "ATTRIBUTE_REQUIRED": FailureCause.INVALID_VALUE,
    "ATTRIBUTE_INVALID_TYPE": FailureCause.INVALID_VALUE,
    "ATTRIBUTE_CONSTRAINT_VIOLATION": FailureCause.INVALID_VALUE,
    "NODE_NOT_FOUND": FailureCause.NOT_FOUND,
    "BRANCH_NOT_FOUND": FailureCause.BRANCH_UNAVAILABLE,
    "BRANCH_NEEDS_REBASE": FailureCause.BRANCH_UNAVAILABLE,
    "BRANCH_ALREADY_MERGED": FailureCause.BRANCH_UNAVAILABLE,
}


def classify_cause(error: str, remedy: Remedy, http_status: int | None, server_code: str | None) -> FailureCause:
    """Return the cause of a failed or unknown outcome, given these fields of its event."""
    if error != "OutcomeUnknownError":
        return _BY_ERROR.get(error, FailureCause.OTHER)
    if http_status is None:
        return FailureCause.NO_RESPONSE
    if http_status in _BY_HTTP_STATUS:
        return _BY_HTTP_STATUS[http_status]
    if server_code in _BY_SERVER_CODE:
        return _BY_SERVER_CODE[server_code]
    # Infrahub 1.11 has one code for all other errors, but the writer has recorded whether a repeat could succeed.
    if remedy is Remedy.REPLAN:
        return FailureCause.REFUSED
    return FailureCause.SERVER_ERROR
