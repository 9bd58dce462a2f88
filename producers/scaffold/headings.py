"""Infer a file's kind from its name, and the meaning of its columns from their headings. Cell values are not used.

Suppose that ``london_ports.csv`` has the headings ``Switch, Port, Port Description``:

1. The file name ends with "ports", which is a synonym for physical interfaces. The rows are therefore interfaces.
2. If a heading is a synonym for the kind, that column identifies the objects. ``Port`` is therefore the interface's
   name. Likewise, ``IP Address`` identifies the rows in a file of addresses, and ``Model`` in a file of device types.
3. An interface is also identified by its device. ``Switch`` is a synonym for device, so that column names the device.
4. Any other heading may start with a synonym for the kind, so ``Port Description`` is the description.
"""

from collections.abc import Iterable, Sequence

from ledger.core.schema import Kind, Relationship
from producers.config.paths import KEY_COLUMN, VALUE_COLUMN
from producers.scaffold.catalog import Column, Table, find_synonyms, list_nouns, load_vocabulary, stem
from producers.scaffold.draft import DraftEntry
from producers.scaffold.naming import make_singular, split_words
from producers.scaffold.schema import Schema, list_key_fields, list_writable_relationships


def list_named_kinds(name: str, schema: Schema) -> list[Kind]:
    """Return the kinds that a name may stand for, also loosely: ``ports`` can be physical interfaces."""
    vocabulary = load_vocabulary()
    nouns = list_nouns(name)
    for noun, synonyms in (*vocabulary.kinds.items(), *vocabulary.sheet_kinds.items(), *vocabulary.loose_kinds.items()):
        if stem(name) in map(stem, synonyms):
            nouns += list_nouns(noun)
    kinds = []
    for noun in nouns:
        kinds += [kind for kind in schema.kinds if noun in schema.list_kind_names(kind)]
    return kinds


def find_kind_of_file(table: Table, schema: Schema) -> Kind | None:
    """Return the kind that a file's name ends with, or contains as a plural. ``site contacts`` are not sites."""
    words = split_words(table.name)
    for end in range(len(words), 0, -1):
        if end < len(words) and make_singular(words[end - 1]) == words[end - 1]:
            continue
        for start in range(end):
            noun = " ".join(words[start:end])
            if kinds := list_named_kinds(noun, schema):
                return kinds[0]
            if len(find_synonyms(noun)) > 1:  # It is a field: ``mac addresses`` are not IP addresses.
                return None
    return None


def list_kind_words(kind: Kind, schema: Schema) -> list[str]:
    """Return the stems of the words that a heading may use for an object of a kind, best first."""
    vocabulary = load_vocabulary()
    words = sorted(schema.list_kind_names(kind))
    for noun, synonyms in (*vocabulary.kinds.items(), *vocabulary.sheet_kinds.items()):
        if not schema.list_kind_names(kind).isdisjoint(list_nouns(noun)):
            words += map(stem, [noun, *synonyms])
    if is_host(kind, schema):
        words += map(stem, vocabulary.host_names)
    return words


def is_host(kind: Kind, schema: Schema) -> bool:
    """Return whether a kind represents devices or virtual machines."""
    return not schema.list_kind_names(kind).isdisjoint([stem("device"), stem("virtual machine")])


def find_host_link(kind: Kind, schema: Schema) -> Relationship | None:
    """Return the link to the host within which an object is identified, as a port is within its device."""
    for name in list_key_fields(kind):
        link = kind.relationships.get(name)
        if link is not None and list_host_words(link, schema):
            return link
    return None


def list_host_words(link: Relationship, schema: Schema) -> list[str]:
    """Return the stems of the headings that name the peer of a link, if that is a host."""
    words = []
    for name in schema.parsed.concrete_kinds(link.peer):
        if is_host(schema.parsed.kinds[name], schema):
            words += [stem(link.name), *list_kind_words(schema.parsed.kinds[name], schema)]
    return words


def find_column(columns: Sequence[Column], words: Iterable[str]) -> Column | None:
    """Return the column whose heading is the earliest of some stems, with or without "name" after it."""
    for word in words:
        for column in columns:
            heading = column.meaning
            if word in (stem(heading), stem(" ".join(split_words(heading)).removesuffix(" name"))):
                return column
    return None


def read_headings(entry: DraftEntry, schema: Schema) -> None:
    """Record which field of the entry's kind each column's heading stands for."""
    kind = entry.kind
    words = list_kind_words(kind, schema)
    port_words = [stem(name) for name in load_vocabulary().child_names if name != "name"]
    attributes = [name for name in list_key_fields(kind) if name in kind.attributes]
    host_link = find_host_link(kind, schema)
    if host_link is not None:
        _assign_column(entry, schema, host_link.name, list_host_words(host_link, schema))
    if len(attributes) == 1:
        is_child = host_link is not None or bool(entry.table.for_each)
        _assign_column(entry, schema, attributes[0], [*words, *port_words] if is_child else words)
        if entry.table.for_each and [column.name for column in entry.table.columns] == [VALUE_COLUMN]:
            _assign_column(entry, schema, attributes[0], [stem(VALUE_COLUMN)])  # The items are plain names.
    for link in list_writable_relationships(kind):
        if stem(link.name) in port_words:
            _assign_column(entry, schema, link.name, port_words)

    for column in entry.table.columns:
        parts = split_words(column.name)
        is_free = not any(schema.is_named_after(column, kind, name) for name in (*kind.attributes, *kind.relationships))
        for length in range(1, len(parts)) if is_free else ():
            rest = find_synonyms(" ".join(parts[length:]))
            is_taken = any(not rest.isdisjoint(other.list_names()) for other in entry.table.columns)
            if stem(" ".join(parts[:length])) in words and not is_taken:
                entry.change_column(column, fields=(*column.fields, *sorted(rest)))


def _assign_column(entry: DraftEntry, schema: Schema, field: str, words: Sequence[str]) -> None:
    """Give a field the column whose heading is one of some words, unless another column is named after it."""
    named = schema.list_named_columns(entry.table.columns, entry.kind, field)
    if not is_host(entry.kind, schema):  # Tools file a host under its name, but a device type under its slug.
        named = [column for column in named if column.name != KEY_COLUMN]
    free = [column for column in entry.table.columns if not column.only_field and column.type != "json"]
    column = find_column(free, words)
    if column is None or named or field in entry.fields:
        return
    if field in entry.kind.relationships:  # The Hostname of a port is then no longer its own name.
        entry.change_column(column, only_field=field)
    else:
        entry.change_column(column, new_field_names=(field, *column.new_field_names))
