"""Map the values that a spreadsheet of IP addresses splits across two columns.

    IP Address,Mask,Device,Interface
    10.0.0.1,255.255.255.0,sw1,mgmt0

Here, ``Mask`` is appended to the address as a prefix length, and ``Device`` and ``Interface`` together identify the
port. These columns are recognised by their headings. The plan reports a problem for each row whose mask is blank or
whose port does not exist.
"""

from ledger.core.schema import Relationship
from ledger.core.text import format_count
from producers.scaffold.catalog import load_vocabulary, stem
from producers.scaffold.draft import DraftEntry, Expression, Field
from producers.scaffold.headings import find_column, find_host_link, list_host_words
from producers.scaffold.markers import list_filled_rows
from producers.scaffold.schema import Schema, list_key_fields


def build_port_link(entry: DraftEntry, link: Relationship, schema: Schema) -> Field | None:
    """Return the field that finds a port by device and name, if the link refers to a port and both columns exist."""
    kinds = [schema.parsed.kinds[name] for name in schema.parsed.concrete_kinds(link.peer)]
    named = schema.list_named_columns(entry.table.columns, entry.kind, link.name)
    if not named or not kinds or link.cardinality != "one" or find_host_link(entry.kind, schema):
        return None
    host_link, key = find_host_link(kinds[0], schema), list_key_fields(kinds[0])
    if host_link is None or len(key) != 2:
        return None
    spare = []
    for column in entry.table.columns:
        if not any(schema.is_named_after(column, entry.kind, name) for name in entry.kind.attributes):
            spare.append(column)
    host, port = find_column(spare, list_host_words(host_link, schema)), named[0]
    has_whole_keys = any("__" in str(cell) for cell in Expression.from_column(port).evaluate(entry.rows))
    if host is None or has_whole_keys:
        return None
    parts = [Expression.from_column(host if name == host_link.name else port) for name in key]
    return Field(link.name, Expression.from_parts(parts), port, reference=link.peer, fallbacks=[host])


def add_mask(entry: DraftEntry) -> None:
    """Join an address or a prefix that identifies new objects with its mask, or warn that it has none.

    An entry that is already written without a mask gets none, because that would replace each of its objects.
    """
    earlier = [other for other in entry.table.written if other.name == entry.kind.kind]
    may_join = not earlier or any("with_mask" in transform.expression for transform in earlier[0].transforms)
    for name in entry.identifiers:
        attribute, field = entry.kind.attributes.get(name), entry.fields[name]
        if attribute is None or attribute.kind not in ("IPHost", "IPNetwork") or field.column is None:
            continue
        others = [column for column in entry.table.columns if column != field.column]
        mask = find_column(others, map(stem, load_vocabulary().masks))
        cells = field.value.evaluate(list_filled_rows(field.column, entry.rows))
        bare = [cell for cell in cells if "/" not in str(field.values.get(str(cell), cell))]
        if mask is not None and may_join:
            option = ", network=true" if attribute.kind == "IPNetwork" else ""
            value = Expression(f"{field.value} | with_mask({Expression.from_column(mask)}{option})")
            entry.fields[name] = Field(name, value, field.column, fallbacks=[mask])
        elif bare:
            entry.warnings.append(
                f"In {entry.row_set}, {field.column.name} has no prefix length in {format_count(len(bare), 'row')}, so "
                "those addresses become hosts (/32 or /128). To prevent that, add a column Mask or Prefix Length, "
                "remove the files that init created, and run init again."
            )
