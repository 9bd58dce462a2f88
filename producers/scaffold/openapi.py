"""Read the description of each endpoint's columns from the OpenAPI document of NetBox or Nautobot.

The document provides facts that the rows cannot show: the types of empty columns, the unused choices, and which columns
are read-only. ``init`` also works without the document, so any part with an unexpected structure is ignored.
"""

import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from producers.scaffold.catalog import ColumnType

_Definition = Mapping[str, Any]

_MAX_DEPTH = 8
"""How many references are followed. They may form a loop."""

_TYPES: dict[str, ColumnType] = {"string": "text", "integer": "integer", "number": "decimal", "boolean": "boolean"}
_FORMATS: dict[str, ColumnType] = {"date": "datetime", "date-time": "datetime"}


@dataclass(frozen=True, slots=True)
class ColumnDescription:
    """What a column can hold.

    Attributes:
        type: The type of a value, or of each item if it is ``many``. None for a link.
        peer: The endpoint that a link refers to, if the document tells.
        is_wrapped: Whether a choice is sent as ``{value, label}``.
    """

    type: ColumnType | None
    many: bool = False
    peer: str | None = None
    choices: tuple[Any, ...] = ()
    is_wrapped: bool = False
    is_read_only: bool = False
    is_mandatory: bool = False


class ApiDescription:
    """An OpenAPI document, which may be empty."""

    def __init__(self, document: Any) -> None:
        self._components = _get(document, "components", "schemas")
        self._models: dict[str, str] = {}  # The name of the component that describes a row, by endpoint.
        for path, operations in _get(document, "paths").items():
            page = _get(operations, "get", "responses", "200")
            for content in _get(page, "content").values():
                rows = _get(self._resolve(_get(content, "schema"))[1], "properties", "results", "items")
                if model := self._resolve(rows)[0]:
                    self._models[_name_endpoint(path)] = model
        self._endpoints = {model: endpoint for endpoint, model in reversed(self._models.items())}

    def describe(self, endpoint: str) -> dict[str, ColumnDescription]:
        """Return the columns of an endpoint by name. There are none if the document lacks the endpoint."""
        model = _get(self._components, self._models.get(endpoint, ""))
        required = model.get("required")
        columns = {}
        for name in _get(model, "properties"):
            is_required = isinstance(required, list) and name in required
            columns[name] = self._describe_column(_get(model, "properties", name), is_required=is_required)
        return columns

    def _describe_column(self, stated: _Definition, *, is_required: bool) -> ColumnDescription:
        model, column = self._resolve(stated)
        is_list = column.get("type") == "array"
        model, value = self._resolve(_get(column, "items")) if is_list else (model, column)
        properties = _get(value, "properties")
        is_link = "id" in properties and "url" in properties
        is_wrapped = properties.keys() == {"value", "label"}
        if is_wrapped:
            value = self._resolve(_get(properties, "value"))[1]
        listed = value.get("enum") if isinstance(value.get("enum"), list) else []
        return ColumnDescription(
            type=None if is_link else _get_type(value),
            many=is_list,
            peer=self._find_endpoint(model) if is_link else None,
            choices=tuple(item for item in listed or () if isinstance(item, str | int) and item != ""),
            is_wrapped=is_wrapped,
            is_read_only=bool(column.get("readOnly")),
            is_mandatory=is_required and not column.get("nullable"),
        )

    def _resolve(self, definition: _Definition) -> tuple[str, _Definition]:
        """Return the name of the component that a definition refers to, and the two merged.

        Of several alternatives, the first counts. The others allow null or empty text.
        """
        model, merged = "", dict(definition)
        for _ in range(_MAX_DEPTH):
            alternatives = merged.pop("allOf", None) or merged.pop("oneOf", None)
            if isinstance(alternatives, list):
                merged = {**_get(alternatives[0]), **merged}
            elif "$ref" in merged:
                model = str(merged.pop("$ref")).rpartition("/")[2]
                merged = {**_get(self._components, model), **merged}
            else:
                break
        return model, merged

    def _find_endpoint(self, model: str) -> str | None:
        """Return the endpoint of a nested model. ``BriefSite`` and ``NestedSite`` are short forms of ``Site``."""
        full = re.sub("^(Brief|Nested)", "", model)
        return self._endpoints.get(full) or self._endpoints.get(f"{full}WithConfigContext")


def _get(value: Any, *keys: str) -> _Definition:
    """Return the mapping at a path, or an empty one."""
    for key in keys:
        value = value.get(key) if isinstance(value, Mapping) else None
    return value if isinstance(value, Mapping) else {}


def _get_type(definition: _Definition) -> ColumnType:
    return _FORMATS.get(str(definition.get("format"))) or _TYPES.get(str(definition.get("type")), "json")


def _name_endpoint(path: str) -> str:
    """Return the name under which a source lists a path such as ``/api/dcim/sites/``."""
    resource = path.rpartition("/api/")[2].strip("/")
    return resource if "_" in resource else resource.replace("/", ".")
