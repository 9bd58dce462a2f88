"""Describing the source: which tables does it have, and which columns does each have?

The catalog says what is known in advance, and the rows correct that. NetBox's ``dcim.interfaces``, for example, gives
the tables "lag interface", "virtual interface" and "physical interface". Each has the catalog's columns that this
version of NetBox sends, any other column that holds data, and the custom fields of interfaces.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from producers.scaffold.catalog import MAX_NAME_LENGTH, Column, RowSelection, Table
from producers.scaffold.draft import Row, has_data
from producers.scaffold.inventory import Inventory
from producers.sources.object_types import is_same_type, parse_url_type

_LINK_TYPES = ("object", "multiobject")
_LIST_TYPES = ("multiobject", "multiselect", "multi-select")


def list_tables(inventory: Inventory) -> list[Table]:
    """Return the known tables that the source has, and then a table for each other endpoint that has rows."""
    tables: list[Table] = []
    for table in inventory.catalog.tables:
        if table.per_location_type:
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
            "where": RowSelection(column="location_type.name", values=(row["name"],)),
            "guesses": table.guesses if holds_equipment else (),
            "shares_kind": True,
        }
        yield table.model_copy(update=changes)


def describe_columns(inventory: Inventory, table: Table) -> Table:
    """Return a table with the columns that its rows really have: the known ones, the others, and the custom fields."""
    rows = inventory.read(table.endpoint)
    samples = _find_samples(rows)
    columns = []
    for column in table.columns:
        is_missing = rows and not column.value and column.name not in samples  # As in another version of the source.
        if not is_missing:
            columns.append(_add_choice_path(column, samples.get(column.name)))

    known = {"custom_fields", *(column.name for column in table.columns)}
    for name, sample in samples.items():
        shows_type = sample is not None and sample != []
        if shows_type and name not in known and not inventory.catalog.is_ignored(name):
            columns.append(_infer_column(name, sample, sparse=any(name not in row for row in rows)))

    columns += _read_custom_fields(inventory, table.endpoint)
    return table.model_copy(update={"columns": tuple(columns)})


def _find_samples(rows: Sequence[Row]) -> dict[str, Any]:
    """Return a value of each column, with data if any row has some."""
    samples: dict[str, Any] = {}
    for row in rows:
        for name, value in row.items():
            if not has_data(samples.get(name)):
                samples[name] = value
    return samples


def _is_choice(value: Any) -> bool:
    """Return whether a value has the form in which the source sends a choice: ``{value, label}``."""
    return isinstance(value, Mapping) and "value" in value and "label" in value


def _add_choice_path(column: Column, sample: Any) -> Column:
    """Return a column of choices with a path such as ``status.value``, unless its rows hold the bare value."""
    needs_path = column.choices is not None and not column.value and not column.peers
    is_bare = has_data(sample) and not _is_choice(sample)
    if needs_path and not is_bare:
        return column.model_copy(update={"value": f"{column.name}.value"})
    return column


def _infer_column(name: str, sample: Any, *, sparse: bool) -> Column:
    if _is_choice(sample):
        return Column(name=name, value=f"{name}.value", choices=())
    is_list = isinstance(sample, list)
    item = sample[0] if is_list else sample
    endpoint = parse_url_type(item) if isinstance(item, Mapping) else None
    return Column(name=name, many=is_list, sparse=sparse, peers=(endpoint,) if endpoint else ())


# Custom fields. NetBox and Nautobot name the parts of a definition differently.


def _read_custom_fields(inventory: Inventory, endpoint: str) -> Iterator[Column]:
    values = [row.get("custom_fields") for row in inventory.read(endpoint)]
    samples = _find_samples([item for item in values if isinstance(item, Mapping)])
    for definition in sorted(inventory.read_if_possible("extras.custom-fields"), key=_get_custom_name):
        object_types = definition.get("object_types") or definition.get("content_types") or ()
        if not any(is_same_type(object_type, endpoint) for object_type in object_types):
            continue
        name, custom_type = _get_custom_name(definition), definition["type"]["value"]
        is_selection = custom_type == "select"
        peer_type = definition.get("related_object_type") if custom_type in _LINK_TYPES else None
        yield Column(
            name=name,
            value=f"custom_fields.{name}" + (".value" if _is_choice(samples.get(name)) else ""),
            fields=(f"cf_{name}", name[:MAX_NAME_LENGTH]),  # For a name that is taken, or too long.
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
            # A predefined set, such as all airports, is too large for a dropdown. Without choices, a field is text.
            if row["id"] == choice_set["id"] and not row.get("base_choices"):
                choices += [value for value, _label in row["extra_choices"] or ()]
    for row in inventory.read_if_possible("extras.custom-field-choices"):
        if row["custom_field"]["id"] == definition["id"]:
            choices.append(row["value"])
    return tuple(choices)
