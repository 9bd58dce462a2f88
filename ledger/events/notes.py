"""The machine-readable part of the ``note`` in ``operation.applied``.

A null in an operation's payload clears an attribute, but a null relationship is omitted from the request (P88).
Telling them apart requires the destination's schema, which the ledger does not store, so the writer records the
omitted fields. The prefix is stored in hashed events and must not change.
"""

from __future__ import annotations

from collections.abc import Sequence

_OMITTED_PREFIX = "null relationships not sent: "


def add_omitted_fields(note: str | None, fields: Sequence[str]) -> str | None:
    """Return ``note`` with the names of any omitted ``fields`` appended."""
    if not fields:
        return note
    return (f"{note}; " if note else "") + _OMITTED_PREFIX + ", ".join(fields)


def parse_omitted_fields(note: str | None) -> list[str]:
    """Return the fields that :func:`add_omitted_fields` added to a note."""
    _, prefix, names = (note or "").rpartition(_OMITTED_PREFIX)
    return names.split(", ") if prefix else []
