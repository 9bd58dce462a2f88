"""The two ways in which a source row refers to a peer: by the id of the peer's row, or by the peer's name."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from producers.errors import InvalidRowError
from producers.planner.extract.object_types import is_same_type, parse_type_name, parse_url_type


@dataclass(frozen=True, slots=True)
class RowId:
    """A reference to a peer by the id of its row in the source.

    Attributes:
        text: The id.
        url_type: The type in the peer's URL, such as ``dcim.sites``.
        content_type: The type that a generic relation gives beside the peer, such as ``dcim.site``.
    """

    text: str
    url_type: str | None = None
    content_type: str | None = None

    @property
    def object_type(self) -> str | None:
        """The peer's type, if the source gives it."""
        return self.content_type or self.url_type

    def accepts(self, url_type: str | None, endpoint: str) -> bool:
        """Return whether a row with this id has the right type too. NetBox numbers each type from 1."""
        if self.object_type is None or not self.text.isdecimal():  # A UUID is unique across types.
            return True
        if self.url_type and url_type:
            return self.url_type == url_type
        row_type = url_type or endpoint
        if self.content_type is None and parse_type_name(row_type) is None:
            return True  # An ordinary relation, into a file whose name need not be a type.
        return is_same_type(self.object_type, row_type)


@dataclass(frozen=True, slots=True)
class UniqueId:
    """A reference to a peer by name: the parts of its identity joined by ``__``, as in ``sw1__eth0``.

    A part may contain ``__`` itself.
    """

    text: str


Reference = RowId | UniqueId


def parse_references(value: Any, *, many: bool, field: str) -> tuple[Reference, ...] | None:
    """Return the distinct references in a row's value, or None if the value is null.

    Args:
        value: The value in the row.
        many: Whether the relationship has cardinality many.
        field: The relationship's name, for error messages.

    Raises:
        InvalidRowError: The value is not a reference, or does not fit the cardinality.
    """
    if value is None:
        return None
    if many != isinstance(value, list):
        raise _build_shape_error(field, "a list of references" if many else "one reference", value)
    items = value if many else [value]
    return tuple(dict.fromkeys(_parse_reference(item, field) for item in items))


def parse_static_references(value: Any, *, many: bool, field: str) -> tuple[Reference, ...] | None:
    """Return the references in a ``static`` value, where a number names a peer and one peer stands for a list."""
    if isinstance(value, list):
        return parse_references([_stringify_number(item) for item in value], many=many, field=field)
    if many and value is not None:
        return parse_references([_stringify_number(value)], many=True, field=field)
    return parse_references(_stringify_number(value), many=many, field=field)


def format_row_id(value: Any) -> str | None:
    """Return a row id as a string, or None if the value cannot be an id."""
    return str(value) if isinstance(value, str | int | float) and value != "" else None


def encode_reference(reference: Reference) -> dict[str, str]:
    """Return an unresolved reference as snapshots and the coverage report store it."""
    return {"id" if isinstance(reference, RowId) else "unique_id": reference.text}


def _stringify_number(value: Any) -> Any:
    return str(value) if isinstance(value, int | float) and not isinstance(value, bool) else value


def _parse_reference(item: Any, field: str) -> Reference:
    if isinstance(item, str):
        return UniqueId(item)
    row_id = format_row_id(item.get("id")) if isinstance(item, Mapping) else None
    if row_id is None:
        expected = """{"id": ...} with the id of the peer's row, or the peer's identity with its parts joined by __"""
        raise _build_shape_error(field, expected, item)
    return RowId(row_id, parse_url_type(item), parse_type_name(item.get("object_type")))


def _build_shape_error(field: str, expected: str, value: Any) -> InvalidRowError:
    found = "an object without a usable id" if isinstance(value, Mapping) else f"a value of type {type(value).__name__}"
    return InvalidRowError(
        f"The reference {field!r} cannot be read from {found}. It must be {expected}.",
        next_action="correct the mapping of this field",
    )
