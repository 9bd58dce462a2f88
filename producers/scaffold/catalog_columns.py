"""Apply the catalogs of NetBox and Nautobot to a file that has their headings.

A catalog knows which field a column fills if the two have different names. For example, ``cluster`` is the ``host`` of
a virtual machine, ``vrf`` is the ``ip_namespace`` of an address, and ``enabled`` is the ``status`` of a port.

A column with the field's own name always wins. A file that is already mapped gains no field from a catalog, because a
new link could change the identity of its objects.
"""

import re
from collections.abc import Iterator, Sequence
from dataclasses import replace

from ledger.core.schema import NAMESPACE_FIELD, Kind, Relationship
from ledger.plan.values import check_value
from producers.config.markers import fold_cell
from producers.config.model import FilterTable
from producers.planner.extract.cells import BOOLEANS
from producers.scaffold.attributes import AttributeMapper
from producers.scaffold.catalog import Column, load_catalog, load_vocabulary, stem
from producers.scaffold.conversions import Candidate, build_field
from producers.scaffold.draft import DraftEntry, Expression, Field, UnmappableError
from producers.scaffold.headings import find_column, find_host_link
from producers.scaffold.markers import list_filled_rows
from producers.scaffold.schema import Schema, list_key_fields, list_writable_attributes, list_writable_relationships

_SOURCES = ("nautobot", "netbox")
"""Nautobot comes first, so that a ``namespace`` wins over a ``vrf``."""

_GLOBAL_NAMES = ("Global", "global", "Default", "default")


def read_catalog_headings(entry: DraftEntry, schema: Schema) -> None:
    """Let the columns of a file fill the links that the catalogs name, and add the number of a LAG as a column."""
    kind = entry.kind
    for known, peer_nouns in _list_known_columns(kind, schema):
        column = _find_free_column(entry, known.name)
        if known.guess and entry.table.port_types:
            _add_computed_column(entry, known, schema)
        # ``sheets`` combines the columns of places. The name of a ``scope`` does not tell a site from a region.
        if column is None or known.peer_type or known.name in ("location", *load_vocabulary().places):
            continue
        for link in list_writable_relationships(kind):
            peers = [peer for peer in schema.kinds if peer.kind in schema.parsed.concrete_kinds(link.peer)]
            has_peers = any(schema.is_called(peer, noun) for peer in peers for noun in peer_nouns)
            if has_peers and _can_fill(entry, column, known, link.name, schema):
                entry.change_column(column, fields=(*column.fields, link.name))
                break


def _list_known_columns(kind: Kind, schema: Schema) -> Iterator[tuple[Column, list[str]]]:
    """Yield each column that the catalogs have for a kind, with the names of the tables that it links to."""
    for catalog in map(load_catalog, _SOURCES):
        for table in catalog.tables:
            for column in table.columns if schema.is_called(kind, table.name) else ():
                yield column, [other.name for other in catalog.tables if other.endpoint in column.peers]


def _find_free_column(entry: DraftEntry, heading: str) -> Column | None:
    free = [column for column in entry.table.columns if not column.only_field and column.type != "json"]
    return find_column(free, [stem(heading)])


def _may_gain(entry: DraftEntry, field: str) -> bool:
    """Return whether a file is new, or an earlier run has filled the field from a column as a catalog would."""
    table = entry.table
    mapped = [item for written in table.written if written.name == entry.kind.kind for item in written.fields]
    from_columns = [item.name for item in mapped if item.mapping and not item.create_only and item.reference_by != "id"]
    return not (table.written or table.edited) or field in from_columns


def _can_fill(entry: DraftEntry, column: Column, known: Column, field: str, schema: Schema) -> bool:
    """Return whether the catalog gives a field to a file's column. Note a doubt if only an update prevents that."""
    is_named = not schema.list_field_names(entry.kind, field).isdisjoint(map(stem, (known.name, *known.fields)))
    if not is_named or field in entry.fields or schema.list_named_columns(entry.table.columns, entry.kind, field):
        return False
    if not _may_gain(entry, field):
        entry.doubts[column.name] = f"it matches {field}, which init only maps for a file that is not mapped yet"
    return _may_gain(entry, field)


def _add_computed_column(entry: DraftEntry, known: Column, schema: Schema) -> None:
    """Add a column that the catalog computes from the name, if a field needs it and the file has no such column."""
    names = (
        schema.list_named_columns(entry.table.columns, entry.kind, "name") if "name" in entry.kind.attributes else []
    )
    computed = known.model_copy(update={"new_field_names": (known.name,)})
    for field in list_writable_attributes(entry.kind) if names else ():
        is_free = not schema.list_named_columns(entry.table.columns, entry.kind, field)
        if is_free and schema.is_named_after(computed, entry.kind, field):
            value = re.sub(r"^name\b", lambda _: f"({Expression.from_column(names[0])} | string)", known.value)
            columns = (*entry.table.columns, computed.model_copy(update={"value": value}))
            entry.table = entry.table.model_copy(update={"columns": columns})


def map_catalog_columns(entry: DraftEntry, derived: Sequence[DraftEntry], mapper: AttributeMapper) -> None:
    """Complete the drafted entry of a file with the fields that need more than a column's plain value."""
    schema, flag = mapper.schema, _find_free_column(entry, "enabled")
    for known, _ in _list_known_columns(entry.kind, schema):
        for name in list_writable_attributes(entry.kind) if "enabled" in known.repeats else ():
            if flag and _can_fill(entry, flag, known, name, schema):
                _map_status(entry, flag, known, name, mapper)
    for link in list_writable_relationships(entry.kind) if not entry.is_update_only else ():
        _link_within_device(entry, link, schema)

    namespace = entry.fields.get(NAMESPACE_FIELD)
    if namespace and namespace.column and NAMESPACE_FIELD in namespace.column.fields:
        _exclude_global_table(entry, namespace.column, derived)


def _exclude_global_table(entry: DraftEntry, column: Column, derived: Sequence[DraftEntry]) -> None:
    """Read the names of the global table like a blank, which means the default namespace and no VRF."""
    for link in entry.fields.values():
        if link.reference and link.column == column:
            link.values = dict.fromkeys(map(str.capitalize, _GLOBAL_NAMES))
    for peers in derived:
        if any(condition.field == column.name for condition in peers.filters):
            peers.add_filter(FilterTable(field=column.name, operation="not in", value=list(_GLOBAL_NAMES)))


def _map_status(entry: DraftEntry, flag: Column, known: Column, name: str, mapper: AttributeMapper) -> None:
    """Translate each spelling of a boolean to the status that a server's port gets. A blank states nothing."""
    attribute, cell = entry.kind.attributes[name], Expression.from_column(flag)
    candidate = Candidate(mapper.inventory, mapper.schema, replace(entry, rows=[]), known, attribute, False)
    try:
        statuses = build_field(candidate).evaluate({"enabled": value} for value in BOOLEANS.values())
    except UnmappableError:
        statuses = [None]
    words = set(map(fold_cell, cell.evaluate(list_filled_rows(flag, entry.rows))))
    if any(status is None or check_value(attribute, status) for status in statuses):
        entry.doubts[flag.name] = f"it matches {name}, which has no choices for enabled and disabled ports"
    elif words and words.isdisjoint(BOOLEANS):
        entry.doubts[flag.name] = f"it matches {name}, but its values are not true or false"
    else:
        value = Expression(f"omit if {cell} in ['', none] else {cell}")
        entry.fields[name] = Field(name, value, flag, values=dict(zip(BOOLEANS, statuses, strict=True)))


def _link_within_device(entry: DraftEntry, link: Relationship, schema: Schema) -> None:
    """Let a port's link to another port, such as its LAG, look for that name on the port's own device."""
    host_link, field = find_host_link(entry.kind, schema), entry.fields.get(link.name)
    if host_link is None or field is None or field.column is None or link.cardinality != "one":
        return
    key, cell = list_key_fields(entry.kind), Expression.from_column(field.column)
    peers = [schema.parsed.kinds[name] for name in schema.parsed.concrete_kinds(link.peer)]
    has_whole_keys = field.reference_by or any("__" in str(name) for name in cell.evaluate(entry.rows))
    if has_whole_keys or len(key) != 2 or any(list_key_fields(peer) != key for peer in peers):
        return
    if entry.table.for_each:  # Its device is the row around it, which has no name that an expression could read.
        entry.doubts[field.column.name] = f"it matches {link.name}, which init only maps in a file of ports"
        del entry.fields[link.name]
    elif _may_gain(entry, link.name) or field.column.only_field:
        host = Expression(f"{entry.fields[host_link.name].value} if {cell} else none")
        value = Expression.from_parts([host if name == host_link.name else cell for name in key])
        entry.fields[link.name] = Field(link.name, value, field.column, reference=link.peer)
