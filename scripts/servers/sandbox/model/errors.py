"""The errors that the sandbox returns, with the messages and codes of Infrahub 1.12.

They do not derive from ``ApplyLedgerError``, because clients see them only as HTTP responses.
"""

import re
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any

UNDEFINED = "UNDEFINED_ERROR"
_INVALID_TYPE = re.compile(r"^(?P<received>.+?) is not a valid (?P<expected>\S+)$")
"""Matches a single line only. Infrahub returns a different code for a value with a line break."""


@dataclass(eq=False)
class ResolverError(Exception):
    """An error raised by a resolver. It becomes an item of ``errors`` with the path of its field."""

    message: str
    code: str = UNDEFINED
    http_status: int = 500
    data: dict[str, Any] = field(default_factory=dict)

    def __str__(self) -> str:
        return self.message

    @property
    def extensions(self) -> dict[str, Any]:
        """The ``extensions`` object of the error."""
        return {"code": self.code, "http_status": self.http_status, "data": self.data}


class InvalidFieldsError(Exception):
    """One or more input fields are invalid. Each becomes a separate GraphQL error."""

    def __init__(self, kind: str, reasons: Sequence[tuple[str, str]]) -> None:
        super().__init__(", ".join(f"{reason} at {name}" if name else reason for name, reason in reasons))
        self.kind = kind
        self.reasons = tuple(reasons)

    def split(self) -> list[tuple[str, ResolverError]]:
        """Return each invalid field with its error.

        If any reason has no field, all reasons are combined into one error without a specific code.
        """
        if not all(name for name, _ in self.reasons):
            return [("", build_validation_error(str(self)))]
        return [(name, _classify(self.kind, name, reason)) for name, reason in self.reasons]


class PlainServerError(Exception):
    """A crash outside the resolvers, which results in a plain-text HTTP 500."""


def build_not_found_error(kind: str, identifier: str, message: str | None = None) -> ResolverError:
    """Build a NODE_NOT_FOUND error. Only ``identifier`` distinguishes a stale id from a missing peer."""
    return ResolverError(
        message=message or f"Unable to find the node {identifier} / {kind} in the database.",
        code="NODE_NOT_FOUND",
        http_status=404,
        data={"node_kind": kind, "identifier": identifier},
    )


def build_uniqueness_error(kind: str, fields: Sequence[str]) -> ResolverError:
    """Build a uniqueness error. Like Infrahub's, it does not identify the conflicting object."""
    message = f"Violates uniqueness constraint '{'-'.join(fields)}'"
    return ResolverError(message, "UNIQUENESS_VIOLATION", 422, {"node_kind": kind, "fields": list(fields)})


def build_validation_error(message: str) -> ResolverError:
    """Build a validation error without a specific code: UNDEFINED_ERROR with status 422."""
    return ResolverError(message=message, http_status=422)


def _classify(kind: str, name: str, reason: str) -> ResolverError:
    """Derive the error code from the wording of the reason, as Infrahub does."""
    message = f"{reason} at {name}"
    location = {"node_kind": kind, "field_name": name}
    if " is mandatory for " in reason:
        return ResolverError(message, "ATTRIBUTE_REQUIRED", 422, location)
    match = _INVALID_TYPE.match(reason)
    if match:
        types = {"expected_type": match["expected"], "received_type": match["received"]}
        return ResolverError(message, "ATTRIBUTE_INVALID_TYPE", 422, {**location, **types})
    detail = {"constraint": reason, "detail": None}
    return ResolverError(message, "ATTRIBUTE_CONSTRAINT_VIOLATION", 422, {**location, **detail})
