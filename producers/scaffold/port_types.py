"""Divide a sheet of interfaces into physical ports, LAGs and virtual interfaces, as the catalog does for a server.

    interfaces.csv:  device,name,type
                     sw1,ae0,lag
                     sw1,e1,1000base-t

The file is paired with the kind of physical ports. If it has types, it gets a further entry for each other kind, even
if no row has that type yet. All the entries are drafted from all the rows, so that they map the same columns. Only the
finished entries get the filters that divide the rows.

A row with a blank type could describe a port of any kind. Every entry therefore selects that row, and fails for it. If
the entry for LAGs excluded the row instead, clearing a cell would delete the LAG. The exception is a list inside
devices that gives only some ports a type, as people write YAML. Its other ports are physical.
"""

from collections.abc import Sequence
from dataclasses import replace

from ledger.core.schema import Kind
from producers.config.model import FilterTable
from producers.scaffold.catalog import Column, Table, load_catalog, stem
from producers.scaffold.draft import DraftEntry, Expression
from producers.scaffold.headings import find_column, find_host_link
from producers.scaffold.inventory import Inventory
from producers.scaffold.markers import list_filled_rows
from producers.scaffold.pairing import Pair
from producers.scaffold.schema import Schema, list_key_fields

_TYPE_HEADINGS = ("type", "interface type", "port type")


def add_pairs(pairs: Sequence[Pair], inventory: Inventory, schema: Schema) -> list[Pair]:
    """Return the pairs of some files, in which each sheet of typed interfaces is followed by its further pairs."""
    only_updated = {pair.kind.kind for pair in pairs if pair.found and pair.found.is_update_only}
    result = []
    for pair in pairs:
        result.append(pair)
        table, column = pair.table, _find_type_column(pair.table)
        is_port = schema.is_called(pair.kind, "physical interface") and find_host_link(pair.kind, schema)
        items = pair.found if table.for_each else None
        has_existing_items = items is not None and bool(items.rows_by_node)  # Each keeps the kind that it has.
        if column is None or not is_port or has_existing_items or pair.kind.kind in only_updated:
            continue
        has_types = bool(list_filled_rows(column, items.rows if items else inventory.read(table.endpoint)))
        known = [entry for entry in (*table.written, *table.edited) if entry.for_each or not table.for_each]
        for name, types in _list_types_by_kind(pair.kind, schema).items():
            is_wanted = any(entry.name == name for entry in table.written) if known else has_types
            if is_wanted and name not in only_updated:  # One sync cannot both create a kind and only update it.
                part = table.model_copy(update={"port_types": tuple(types)})
                found = replace(items, table=part) if items else None
                result.append(Pair(part, schema.parsed.kinds[name], is_settled=True, found=found))
    return result


def _find_type_column(table: Table) -> Column | None:
    return find_column([column for column in table.columns if column.type != "json"], map(stem, _TYPE_HEADINGS))


def _list_types_by_kind(physical: Kind, schema: Schema) -> dict[str, list[str]]:
    """Return the spellings of the types that belong to each other kind of interfaces. Nautobot has the same types."""
    kinds = [kind for kind in schema.kinds if list_key_fields(kind) == list_key_fields(physical)]
    types: dict[str, list[str]] = {}
    for table in load_catalog("netbox").tables:
        if table.endpoint != "dcim.interfaces" or table.where is None or table.is_remainder:
            continue
        candidates: list[Kind] = []
        for noun in (table.name, *table.guesses):
            candidates += [kind for kind in kinds if schema.is_called(kind, noun)]
        if candidates and candidates[0].kind != physical.kind:
            spellings = types.setdefault(candidates[0].kind, [])
            for value in table.where.values:
                spellings += [value, value.capitalize(), value.upper()]
            spellings += table.where.labels
    return types


def _needs_type(physical: DraftEntry, column: Column) -> bool:
    """Return whether a blank type is a problem. An update keeps the meaning that the mapping has."""
    table = physical.table
    if not table.for_each:
        return True
    conditions = [condition for entry in table.written if entry.for_each for condition in entry.filters]
    if selections := [condition.value for condition in conditions if condition.operation == "in"]:
        return any(isinstance(values, list) and None in values for values in selections)
    return len(list_filled_rows(column, physical.rows)) == len(physical.rows)


def divide_rows(entries: Sequence[DraftEntry]) -> None:
    """Give the finished entries of each sheet of typed interfaces their filters, and make a blank type a problem."""
    for physical in entries:
        parts = [entry for entry in entries if entry.row_set == physical.row_set and not entry.is_derived]
        others = [entry for entry in parts if entry.table.port_types]
        column = _find_type_column(physical.table)
        if not others or column is None or physical is not parts[0]:
            continue
        cell = Expression.from_column(column)
        needs_type = _needs_type(physical, column)
        blanks = ["", None] if needs_type else []
        taken = [spelling for entry in others for spelling in entry.table.port_types]
        physical.add_filter(FilterTable(field=cell.text, operation="not in", value=taken))
        for entry in others:
            entry.add_filter(FilterTable(field=cell.text, operation="in", value=[*entry.table.port_types, *blanks]))

        for entry in parts:
            key = entry.fields[next(name for name in entry.identifiers if name in entry.kind.attributes)]
            comment = f"A row with a blank {column.name} is a problem, because its kind is unknown."
            if needs_type:
                entry.fields[key.name] = replace(key, required_cell=cell, comments=[*key.comments, comment])
            entry.kind_column = column.name
        # One list of unmapped columns serves the whole file.
        for entry in others:
            physical.unmapped = [name for name in physical.unmapped if name in entry.unmapped and name != column.name]
            entry.unmapped = []
