"""Reconstruct the earlier versions of a row, and their authors, from the change log of NetBox or Nautobot.

NetBox logs the state of an object before and after each change. Nautobot logs only the state after the change, so an
entry must be compared with the previous entry. For an object's oldest Nautobot entry, the changed fields are therefore
unknown.

A mapping expects rows in the format of the REST API, but both logs use a different format. This module restores an
earlier version by combining the logged values with the current row::

    in NetBox's log  {"status": "planned", "site": 7, "position": "4.0"}
    in the API now   {"status": {"value": "active", "label": "Active"}, "site": {"id": 7, "name": "ams"}, "position": 5}
    restored         {"status": {"value": "planned"}, "site": {"id": 7, "name": "ams"}, "position": 4.0}

Some values, such as the label of the old status, appear in neither the log nor the current row. Reading such a value
raises an error, so that an unknown value is not mistaken for an empty value.

Earlier versions include unmapped columns, and values that have since been removed. Both may contain secrets, so the
versions are never saved or logged.
"""

import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any, NamedTuple

from jinja2 import StrictUndefined
from pydantic import AliasPath, AwareDatetime, BaseModel, Field

from producers.errors import InvalidRowError
from producers.sources import side_effects
from producers.sources.object_types import normalize_type

_DERIVED_COLUMNS = {
    "primary_ip": ("primary_ip4", "primary_ip6"),
    "mac_address": ("primary_mac_address",),
    "a_terminations": ("a_terminations",),  # The log has the ids of a cable's terminations, and the API their ports.
    "b_terminations": ("b_terminations",),
}
"""The columns of the API that cannot be computed from the log, each with the logged fields on which it depends."""

_DECIMAL = re.compile(r"-?\d+(\.\d+)?")


class RowKey(NamedTuple):
    """The normalized type and the id of a row."""

    type: tuple[str, str]
    id: str


class RowEdit(NamedTuple):
    """One change of a row. ``action`` is ``create``, ``update`` or ``delete``, and ``user`` may be empty.

    All changes that one request to the source has made share their ``request_id``.
    """

    user: str
    time: datetime
    message: str
    action: str
    request_id: str | None = None


class RowVersion(NamedTuple):
    """The logged columns of a row, and the edit that produced them. ``edit`` is None if the edit was not logged."""

    columns: dict[str, Any]
    edit: RowEdit | None


class PartialObject(Mapping[str, Any]):
    """A peer or a choice, as far as the log describes it. Asking for any other key raises ``InvalidRowError``.

    Objects are compared by type and key alone, because the rest changes without an edit of the row.
    """

    def __init__(self, key_name: str, known: Mapping[str, Any]) -> None:
        self._key_name = key_name
        self._known = known
        self._identity = (str(known.get("object_type")), str(known[key_name]))

    def __getitem__(self, name: str) -> Any:
        if name not in self._known:
            raise InvalidRowError("The change log does not have this value.", next_action="treat it as unknown")
        return _wrap_objects(self._known[name])

    def __iter__(self) -> Iterator[str]:
        return iter(self._known)

    def __len__(self) -> int:
        return len(self._known)

    def __eq__(self, other: object) -> bool:
        return isinstance(other, PartialObject) and self._identity == other._identity

    def __hash__(self) -> int:
        return hash(self._identity)

    def __str__(self) -> str:
        return str(self._known[self._key_name])

    def to_reference(self) -> Any:
        """Return how a row would refer to this peer: by ``{"id": ...}``, or by its name."""
        return {"id": self["id"]} if self._key_name == "id" else str(self)


@dataclass(frozen=True, slots=True)
class _Opaque:
    """A placeholder for a column whose changes appear in the log, but whose value does not."""

    inputs: Any


class ValueFilter(NamedTuple):
    """A query parameter that selects rows by the values of a column, such as ``status=active`` or ``tag__n=lab``."""

    column: str
    values: frozenset[str]
    is_negated: bool

    def matches(self, columns: Mapping[str, Any]) -> bool:
        """Return whether the logged columns match the filter, judging by the ids, names and values in the log."""
        value = columns.get(self.column)
        spellings = set()
        for item in value if isinstance(value, list) else [value]:
            spellings.add(str(item).lower())
            if isinstance(item, PartialObject) and "name" in list(item):
                spellings.add(str(item["name"]).lower())
        has_value = any(wanted.lower() in spellings for wanted in self.values)
        return has_value != self.is_negated


class LogEntry(BaseModel):
    """An entry as either server sends it. NetBox has had messages since version 4.4."""

    id: int | str
    time: AwareDatetime
    user_name: str
    message: str | None = None
    request_id: str | None = None
    action: str = Field(validation_alias=AliasPath("action", "value"))
    changed_object_type: str | None
    changed_object_id: int | str
    prechange_data: dict[str, Any] | None = None
    postchange_data: dict[str, Any] | None = None
    object_data_v2: dict[str, Any] | None = None

    @property
    def result(self) -> dict[str, Any]:
        """The object after the change."""
        if self.object_data_v2 is None:
            return self.postchange_data or {}
        # This is Nautobot's row. Omit the fields that are computed from other objects, because their changes are not
        # logged.
        stored = {}
        for name, value in self.object_data_v2.items():
            if not side_effects.is_computed(name):
                stored[name] = _wrap_objects(value)
        return stored


def list_versions(entries: Iterable[LogEntry]) -> dict[RowKey, list[RowVersion]]:
    """Return the versions of each row, oldest first. ``entries`` must have no gap between two entries of one row."""
    versions_by_row: dict[RowKey, list[RowVersion]] = {}
    for entry in sorted(entries, key=lambda entry: entry.time):
        key = RowKey(normalize_type(entry.changed_object_type or ""), str(entry.changed_object_id))
        versions = versions_by_row.setdefault(key, [])
        if entry.prechange_data and entry.action == "update":
            before = _convert_fields(entry.prechange_data)
            if not versions or versions[-1].columns != before:  # A row can also change without an entry.
                versions.append(RowVersion(before, None))
        edit = RowEdit(entry.user_name, entry.time.astimezone(UTC), entry.message or "", entry.action, entry.request_id)
        after = _convert_fields(entry.result)
        if not after:  # The changes of this entry and of the next entry cannot be determined.
            versions.clear()
        if after or entry.action == "delete":
            versions.append(RowVersion(after, edit))
    return versions_by_row


def _convert_fields(fields: Mapping[str, Any]) -> dict[str, Any]:
    """Return the stored fields of an object under the names of the API's columns."""
    columns = dict(fields)
    for column, inputs in _DERIVED_COLUMNS.items():
        if inputs[0] in fields:
            columns[column] = _Opaque([fields.get(name) for name in inputs])
    if isinstance(fields.get("tags"), list):  # NetBox logs their names.
        columns["tags"] = [
            PartialObject("name", {"name": tag}) if isinstance(tag, str) else tag for tag in fields["tags"]
        ]

    # A generic relation, such as the column scope, is stored as scope_type and scope_id.
    for name, peer_id in fields.items():
        relation = name.removesuffix("_id")
        if relation in fields or f"{relation}_type" not in fields:
            continue
        peer_type = fields[f"{relation}_type"]
        columns[relation] = None if peer_id is None else PartialObject("id", {"id": peer_id, "object_type": peer_type})
        if isinstance(peer_type, int):  # The API has the type's name.
            columns[f"{relation}_type"] = _Opaque(peer_type)
    return columns


def _wrap_objects(value: Any) -> Any:
    if isinstance(value, list):
        return [_wrap_objects(item) for item in value]
    if isinstance(value, dict) and "id" in value and "object_type" in value:
        return PartialObject("id", value)
    return PartialObject("value", value) if _is_choice(value) else value


def _is_choice(value: Any) -> bool:
    return isinstance(value, dict) and value.keys() == {"value", "label"}


def restore_row(columns: Mapping[str, Any], latest: Mapping[str, Any], current: Mapping[str, Any]) -> dict[str, Any]:
    """Return a version of a row as the API would have shown it.

    Args:
        columns: The logged columns of the version to restore.
        latest: The logged columns of the newest version in the log.
        current: The row as the API shows it now. The columns that the log lacks are taken from here.
    """
    row = dict(current)
    for name in columns.keys() & current.keys():
        logged, shown = columns[name], current[name]
        if isinstance(logged, _Opaque):
            row[name] = shown if logged == latest.get(name) else StrictUndefined(name=name)
        elif name == "custom_fields" and isinstance(logged, dict) and isinstance(shown, dict):
            row[name] = {key: _restore_value(logged.get(key), value) for key, value in shown.items()}
        else:
            row[name] = _restore_value(logged, shown)
    return row


def restore_cleared_choices(row: Mapping[str, Any], current: Mapping[str, Any]) -> dict[str, Any]:
    """Return a result of :func:`restore_row` in which the text of each column that is now null counts as a choice.

    NetBox logs a choice as plain text, and only the current row shows that a column is a choice. Once the column has
    been cleared, its earlier values may be either.
    """
    restored = dict(row)
    for name, shown in current.items():
        if shown is None:
            restored[name] = _convert_to_choice(row[name])
        elif name == "custom_fields" and isinstance(row[name], dict) and isinstance(shown, dict):
            restored[name] = restore_cleared_choices(row[name], shown)
    return restored


def _convert_to_choice(logged: Any) -> Any:
    if isinstance(logged, list):
        return [_convert_to_choice(item) for item in logged]
    if not isinstance(logged, str):
        return logged
    return PartialObject("value", {"value": logged}) if logged else None


def _restore_value(logged: Any, shown: Any) -> Any:
    if logged is None or isinstance(logged, dict):
        return logged
    if isinstance(logged, list):
        return _restore_list(logged, shown) if isinstance(shown, list) and shown else logged
    if key_name := _find_key_name(logged, shown):
        if str(shown[key_name]) == str(logged):
            return shown
        if isinstance(logged, PartialObject):
            return logged
        return None if logged == "" else PartialObject(key_name, {key_name: logged})
    if isinstance(logged, str) and _DECIMAL.fullmatch(logged):  # NetBox logs a decimal as text.
        is_number = isinstance(shown, float) or (shown is None and "." in logged)
        return float(logged) if is_number else logged
    return logged


def _restore_list(logged: list[Any], shown: list[Any]) -> list[Any]:
    key_name = _find_key_name(logged[0], shown[0]) if logged else None
    if key_name is None:
        return logged
    remaining = {str(item): item for item in logged}
    restored = []
    for item in shown:  # A transform may depend on the API's order.
        if isinstance(item, dict) and remaining.pop(str(item.get(key_name)), None) is not None:
            restored.append(item)
    return restored + [_restore_value(item, shown[0]) for item in remaining.values()]


def _find_key_name(logged: Any, shown: Any) -> str | None:
    """Return the key by which the log names a peer or a choice, or None if ``shown`` is neither."""
    if isinstance(logged, dict | list) or not isinstance(shown, dict):
        return None
    if _is_choice(shown):
        return "value"
    is_tag = isinstance(logged, PartialObject) and list(logged) == ["name"]
    key_name = "name" if is_tag else "id"
    return key_name if key_name in shown else None
