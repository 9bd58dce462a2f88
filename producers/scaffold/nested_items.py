"""Pair the lists inside the rows of a file with a kind, such as the ports inside new devices::

    - name: sw1
      interfaces: [{name: e1, mtu: 9000}, {name: e2}]

The list must be named after a kind whose objects are identified within the row's object, as a port is within its
device. ``enrichment`` finds such lists in the same way if the devices exist already.
"""

from collections.abc import Mapping, Sequence

from ledger.core.schema import Kind, Relationship
from ledger.plan.keys import get_candidate_keys
from producers.config.paths import PARENT_COLUMN
from producers.scaffold.draft import DraftEntry, Expression, Field
from producers.scaffold.file_columns import remove_prefixes
from producers.scaffold.headings import list_named_kinds, read_headings
from producers.scaffold.inventory import Inventory
from producers.scaffold.pairing import Pair
from producers.scaffold.schema import Schema
from producers.scaffold.tables import describe_file, list_items, list_nested_tables


def add_pairs(pairs: Sequence[Pair], inventory: Inventory, schema: Schema, added: Mapping[str, str]) -> list[Pair]:
    """Return the pairs of some files, in which each file of new objects is followed by the pairs of its lists."""
    # A kind with a file of its own would get each object twice, and one sync cannot both create and only update it.
    taken = {pair.kind.kind for pair in pairs if not pair.table.for_each or (pair.found and pair.found.is_update_only)}
    result = []
    for pair in pairs:
        result.append(pair)
        if pair.found is not None:
            continue
        rows = inventory.read(pair.table.endpoint)
        for table in list_nested_tables(pair.table, rows):
            items, _ = list_items(rows, table.for_each)
            found = find_item_kind(list_named_kinds(table.name, schema), pair.kind.kind, schema)
            if not items or found is None or found[0].kind in taken:
                continue
            kind, link = found
            parent = Field(link.name, Expression(PARENT_COLUMN, is_path=True), reference=pair.kind.kind)
            entry = DraftEntry(describe_file(inventory, table, items, added), kind, items, identifiers=(link.name,))
            entry.fields[link.name] = parent
            remove_prefixes(entry, inventory.catalog.prefix)
            read_headings(entry, schema)
            result.append(Pair(entry.table, kind, is_settled=True, found=entry))
    return result


def find_item_kind(kinds: Sequence[Kind], holder: str, schema: Schema) -> tuple[Kind, Relationship] | None:
    """Return the first of some kinds that is identified within the kind ``holder``, with its link to that kind."""
    for kind in kinds:
        key_fields = {path.field for key in get_candidate_keys(kind) for path in key}
        for link in kind.relationships.values():
            if link.name in key_fields and holder in schema.parsed.concrete_kinds(link.peer):
                return kind, link
    return None
