"""The first stage: find the source's endpoints, and describe their rows as tables."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from ledger.core.errors import ConfigurationError
from producers.errors import SourceUnreadableError
from producers.scaffold.catalog import Catalog, Column, Selection, Table
from producers.scaffold.draft import Row, has_data
from producers.sources import Source
from producers.sources.object_types import is_same_type, parse_url_type

_LINK_TYPES = ("object", "multiobject")
_LIST_TYPES = ("multiobject", "multiselect", "multi-select")
_SELECTION_TYPES = ("select",)


class Inventory:
    """A source whose endpoints are read at most once, and only when they are needed. Methods block.

    Attributes:
        counts: The number of objects in each endpoint that the source lists.
        unreadable: The error for each endpoint that could not be read, usually for lack of a permission.
    """

    VERIFIES_READS = True

    def __init__(self, source: Source, catalog: Catalog) -> None:
        self.catalog = catalog
        self.counts: dict[str, int] = {}
        self.unreadable: dict[str, str] = {}
        self.YIELDS_TEXT: bool = getattr(source, "YIELDS_TEXT", False)
        self._source = source
        self._rows: dict[str, list[Row]] = {}
        list_endpoints = getattr(source, "list_endpoints", None)
        self._endpoints: list[str] = sorted(list_endpoints()) if list_endpoints else []
        for endpoint, other in catalog.foreign_endpoints.items():
            if endpoint in self._endpoints:
                raise ConfigurationError(
                    f"The source is a {other}, not a {catalog.title}.",
                    next_action=f"set {other.upper()}_URL and {other.upper()}_TOKEN, and use --source {other.lower()}",
                )
        for endpoint in filter(catalog.is_inventory, self._endpoints):
            try:
                self.counts[endpoint] = source.count(endpoint) or 0
            except SourceUnreadableError as error:
                self.unreadable[endpoint] = error.message

    def read(self, endpoint: str) -> Sequence[Row]:
        """Return all rows of an endpoint."""
        if endpoint not in self._rows:
            self._rows[endpoint] = [] if self.counts.get(endpoint) == 0 else list(self._source.rows(endpoint))
        return self._rows[endpoint]

    def read_if_possible(self, endpoint: str) -> Sequence[Row]:
        """Return the rows of an endpoint that the source may lack, or that the token may not read."""
        if endpoint not in self._endpoints or endpoint in self.unreadable:
            return []
        try:
            return self.read(endpoint)
        except SourceUnreadableError as error:
            self.unreadable[endpoint] = error.message
            return []

    def find_name(self, endpoint: str) -> str:
        """Return the listed name of an endpoint that a mapping may spell ``dcim/device_types?status=active``."""
        resource = endpoint.partition("?")[0].strip("/")
        spellings = (endpoint, resource.removesuffix(".csv"), resource.replace("/", ".").replace("_", "-"))
        return next((name for name in spellings if name in self._endpoints), endpoint)

    def count(self, endpoint: str) -> int:
        """Return the number of rows, as a ``Source`` does."""
        return len(self.read(endpoint))

    def rows(self, endpoint: str) -> Iterator[Row]:
        """Yield the rows, as a ``Source`` does."""
        return iter(self.read(endpoint))


def list_tables(inventory: Inventory) -> list[Table]:
    """Return the known tables that the source has, and then a table for each other endpoint that has rows."""
    tables: list[Table] = []
    for table in inventory.catalog.tables:
        if table.where == Selection(column="location_type.name"):
            tables += _split_locations(inventory, table)
        elif table.endpoint in inventory.counts or inventory.read_if_possible(table.endpoint):
            tables.append(table)
    known = {table.endpoint for table in tables}
    for endpoint, count in inventory.counts.items():
        if count and endpoint not in known:
            tables.append(Table(name=endpoint.rpartition(".")[2], endpoint=endpoint))
    return tables


def _split_locations(inventory: Inventory, table: Table) -> Iterator[Table]:
    """Yield a table for each of Nautobot's location types. Only one that can hold equipment may pass for a site."""
    if table.endpoint not in inventory.counts:
        return
    for row in sorted(inventory.read_if_possible("dcim.location-types"), key=lambda row: row["name"]):
        holds_equipment = not {"dcim.device", "dcim.rack"}.isdisjoint(row["content_types"])
        changes = {
            "name": row["name"],
            "where": Selection(column="location_type.name", values=(row["name"],)),
            "guesses": table.guesses if holds_equipment else (),
            "shares_kind": True,
        }
        yield table.model_copy(update=changes)


def describe_columns(inventory: Inventory, table: Table) -> Table:
    """Return a table with the columns that its rows really have: the known ones, the others, and the custom fields."""
    rows = inventory.read(table.endpoint)
    samples = find_samples(rows)
    columns = []
    for column in table.columns:
        is_missing = rows and not column.value and column.name not in samples  # As in another version of the source.
        if not is_missing:
            columns.append(_add_choice_path(column, samples.get(column.name)))
    known = {column.name for column in table.columns}
    for name, sample in samples.items():
        if name not in known and name != "custom_fields" and not inventory.catalog.is_ignored(name):
            columns += _infer_column(name, sample, sparse=any(name not in row for row in rows))
    columns += _read_custom_fields(inventory, table.endpoint, find_samples([_get_custom(row) for row in rows]))
    return table.model_copy(update={"columns": tuple(columns)})


def find_samples(rows: Sequence[Row]) -> dict[str, Any]:
    """Return a value of each column, with data if any row has some."""
    samples: dict[str, Any] = {}
    for row in rows:
        for name, value in row.items():
            if not has_data(samples.get(name)):
                samples[name] = value
    return samples


def _get_custom(row: Row) -> Row:
    values = row.get("custom_fields")
    return values if isinstance(values, Mapping) else {}


def _is_choice(value: Any) -> bool:
    return isinstance(value, Mapping) and "value" in value and "label" in value


def _add_choice_path(column: Column, sample: Any) -> Column:
    """Return a column that reads the value of a choice, which has the form ``{value, label}``."""
    is_plain = column.value or column.peers or (has_data(sample) and not _is_choice(sample))
    if column.choices is None or is_plain:
        return column
    return column.model_copy(update={"value": f"{column.name}.value"})


def _infer_column(name: str, sample: Any, *, sparse: bool) -> list[Column]:
    """Return the column that a sample suggests, or none if the sample tells nothing."""
    if sample is None or sample == []:
        return []
    if _is_choice(sample):
        return [Column(name=name, value=f"{name}.value", choices=())]
    is_list = isinstance(sample, list)
    item = sample[0] if is_list else sample
    endpoint = parse_url_type(item) if isinstance(item, Mapping) else None
    return [Column(name=name, many=is_list, sparse=sparse, peers=(endpoint,) if endpoint else ())]


def _read_custom_fields(inventory: Inventory, endpoint: str, samples: Row) -> Iterator[Column]:
    """Yield the custom fields of an endpoint. NetBox and Nautobot name the parts of a definition differently."""
    for definition in sorted(inventory.read_if_possible("extras.custom-fields"), key=_get_custom_name):
        object_types = definition.get("object_types") or definition.get("content_types") or ()
        if not any(is_same_type(object_type, endpoint) for object_type in object_types):
            continue
        name, custom_type = _get_custom_name(definition), definition["type"]["value"]
        is_selection = custom_type in _SELECTION_TYPES
        peer_type = definition.get("related_object_type") if custom_type in _LINK_TYPES else None
        yield Column(
            name=name,
            value=f"custom_fields.{name}" + (".value" if _is_choice(samples.get(name)) else ""),
            fields=(f"cf_{name}",),
            choices=_read_custom_choices(inventory, definition) if is_selection else None,
            peers=(_find_endpoint(inventory, peer_type),) if peer_type else (),
            many=custom_type in _LIST_TYPES,
            fractional=custom_type == "decimal",
            custom_type=custom_type,
            label=definition.get("label") or "",
        )


def _get_custom_name(definition: Row) -> str:
    return str(definition.get("key") or definition["name"])


def _find_endpoint(inventory: Inventory, object_type: str) -> str:
    return next((endpoint for endpoint in inventory.counts if is_same_type(object_type, endpoint)), object_type)


def _read_custom_choices(inventory: Inventory, definition: Row) -> tuple[str, ...]:
    choices: list[str] = []
    if choice_set := definition.get("choice_set"):
        for row in inventory.read_if_possible("extras.custom-field-choice-sets"):
            if row["id"] == choice_set["id"]:
                choices += [value for value, _label in row["extra_choices"] or ()]
    for row in inventory.read_if_possible("extras.custom-field-choices"):
        if row["custom_field"]["id"] == definition["id"]:
            choices.append(row["value"])
    return tuple(choices)
