"""Finding the options with which ``init`` succeeds, if a file does not clearly fit (ADR 0095).

Suppose that ``export.csv`` has the columns ``Box`` and ``Serial``. No kind is called "export", but a device has a field
for one of them, and needs a name. So ``--pair export=DcimDevice --add Box=name`` is tried, and advised if it works.
It is only advised, because it is a guess: the user sees the columns beside the fields, and decides.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial
from itertools import islice
from typing import Any

from ledger.core.errors import ApplyLedgerError, ConfigurationError, UsageError
from ledger.core.schema import Kind
from ledger.core.text import find_close_match
from producers.config.paths import KEY_COLUMN, WHOLE_ROW
from producers.scaffold.catalog import Column, Table, load_vocabulary, stem
from producers.scaffold.draft import DraftEntry, Expression, has_data
from producers.scaffold.enrichment import list_named_kinds
from producers.scaffold.existing import is_most
from producers.scaffold.fits import changes_with_each_poll
from producers.scaffold.naming import name_fields, split_words
from producers.scaffold.pairing import NEW_KIND, NO_KIND
from producers.scaffold.pipeline import Choices, Ends, NoFitError, Scaffold, build_scaffold
from producers.scaffold.schema import Schema, is_built_in, list_writable_relationships
from producers.scaffold.tables import describe_file, list_items, list_nested_tables, list_tables

_MAX_TABLES = 5
_MAX_TRIALS = 8


class AdvisedError(ConfigurationError):
    """A file does not clearly fit the schema, but other options of ``init`` may help.

    Attributes:
        comparison: Lines with the columns of each file, and the fields of its likely kind.
        choices: Those that work, if any were found.
    """

    def __init__(
        self, message: str, next_action: str, comparison: Sequence[str] = (), choices: Choices | None = None
    ) -> None:
        super().__init__(message, next_action=next_action)
        self.comparison = comparison
        self.choices = choices


def require_known_fields(added: Mapping[str, str], schema: Schema) -> None:
    """Raise ``UsageError`` if ``--add COLUMN=FIELD`` has an invalid name, or seems to misspell a field."""
    fields = {name for kind in schema.kinds for name in _list_fields(kind)}
    nouns = {noun for kind in schema.kinds for noun in schema.list_kind_names(kind)}
    for column, field in added.items():
        if not field or field in fields or stem(field) in nouns:
            continue
        close = find_close_match(field, fields)
        if close or name_fields(field, "source")[0] != field:
            hint = f" (did you mean {close}?)" if close else ""
            raise UsageError(
                f"The schema has no field {field!r}{hint}.",
                next_action=f"correct it, or give --add only {column!r} for a new field",
            )


async def advise(error: NoFitError, header: Mapping[str, Any], ends: Ends, choices: Choices) -> ConfigurationError:
    """Return the error to show. It has the first of some likely choices with which ``init`` succeeds."""
    if all(map(is_built_in, ends.schema.kinds)):
        return ConfigurationError(error.message, next_action="load a schema, because Infrahub has none")
    tables = [table for table in list_tables(ends.inventory) if _get_pair(choices, table) != NO_KIND]
    if not ends.inventory.has_files or not tables:
        return error

    comparison: list[str] = []
    working = None
    for table in tables[:_MAX_TABLES]:
        entries = [entry for entry in error.entries if entry.table.endpoint == table.endpoint and not entry.is_derived]
        if error.entries and not entries:
            continue
        entries = entries or [_guess_entry(table, ends, choices)]
        comparison += [line for entry in entries for line in _compare(entry)]
        working = await _find_choices(table, entries, header, ends, working or choices) or working
        if working is None and await _try_choices(header, ends, _pair(choices, table, NO_KIND)):
            working = _pair(choices, table, NO_KIND)

    advice = "name the kind with --pair TABLE=KIND, or a field with --add COLUMN=FIELD (--add COLUMN makes a new one)"
    advice = f"{advice}. This guess works, but check it first" if working else f"correct the file, or {advice}"
    return AdvisedError(error.message, advice, comparison, working)


async def advise_on_left_out(
    scaffold: Scaffold, header: Mapping[str, Any], ends: Ends, choices: Choices
) -> Choices | None:
    """Return choices that also map some of the files which a scaffold leaves out, if any are found."""
    if not ends.inventory.has_files:
        return None
    mapped = {entry.table.endpoint for entry in scaffold.files}
    left_out = [table for table in list_tables(ends.inventory) if table.endpoint not in mapped]
    working = None
    for table in left_out[:_MAX_TABLES]:
        if _get_pair(choices, table) == NO_KIND:
            continue
        found = await _find_choices(table, [_guess_entry(table, ends, choices)], header, ends, working or choices)
        if found and found.creates == choices.creates:  # That option would also change the files that fit.
            working = found
    return working


async def _find_choices(
    table: Table, entries: Sequence[DraftEntry], header: Mapping[str, Any], ends: Ends, choices: Choices
) -> Choices | None:
    """Return the first of some likely choices that maps a file."""
    if not entries[0].is_update_only:
        entries, choices = await _recognise_rows(table, entries, header, ends, choices)
    for proposal in islice(_propose_choices(table, entries, ends, choices), _MAX_TRIALS):
        mapped = await _try_choices(header, ends, proposal)
        if any(entry.table.endpoint == table.endpoint for entry in mapped):
            return await _prefer_rivals(mapped, header, ends, proposal) or proposal
    return None


async def _recognise_rows(
    table: Table, entries: Sequence[DraftEntry], header: Mapping[str, Any], ends: Ends, choices: Choices
) -> tuple[Sequence[DraftEntry], Choices]:
    """Return the entries and choices to go on with. They change if the rows match objects, but would write no value.

    The column that matches must then stay the identifier, or ``--create`` would make each object again.
    """
    paired = _pair(choices, table, entries[0].kind.kind)
    try:
        await build_scaffold(header, ends, paired)
    except ApplyLedgerError as error:
        drafted = error.entries if isinstance(error, NoFitError) else ()
        found = [entry for entry in drafted if entry.table.endpoint == table.endpoint]
        if found and found[0].is_update_only:
            return found, _add(paired, _name_identifiers(found[0], ends))
    return entries, choices


def _name_identifiers(entry: DraftEntry, ends: Ends) -> dict[str, str]:
    added = {}
    for field in entry.identifiers:
        column = entry.fields[field].column
        if column is not None and not ends.schema.is_named_after(column, entry.kind, field):
            added[_format_column(entry.table, column.name, ends)] = field
    return added


async def _try_choices(header: Mapping[str, Any], ends: Ends, choices: Choices) -> Sequence[DraftEntry]:
    """Return the entries that files get with some choices. There are none if ``init`` would fail."""
    try:
        scaffold = await build_scaffold(header, ends, choices)
    except ApplyLedgerError:
        return []
    return scaffold.files


# Two columns for one field


async def require_no_rivals(scaffold: Scaffold, header: Mapping[str, Any], ends: Ends, choices: Choices) -> None:
    """Raise ``AdvisedError`` if one column has the name of a field, but another seems to have its values."""
    preferred = await _prefer_rivals(scaffold.files, header, ends, choices)
    if preferred is None:
        return
    lines = []
    for entry in scaffold.files:
        for field, column, rival in _list_rivals(entry):
            lines.append(f"In {entry.row_set}, {field} could come from {column.name} or from {rival.name}.")
    advice = "choose one with --add COLUMN=FIELD. This guess works, but check it first"
    raise AdvisedError("Two columns could fill one field.", advice, lines, preferred)


async def _prefer_rivals(
    entries: Sequence[DraftEntry], header: Mapping[str, Any], ends: Ends, choices: Choices
) -> Choices | None:
    """Return choices that give each rival its field, if there is any and that works."""
    added = {}
    for entry in entries:
        for field, _, rival in _list_rivals(entry):
            added[_format_column(entry.table, rival.name, ends)] = field
    preferred = _add(choices, added)
    return preferred if added and await _try_choices(header, ends, preferred) else None


def _list_rivals(entry: DraftEntry) -> Iterator[tuple[str, Column, Column]]:
    """Yield each field that an unmapped column may suit better, with its present column and that rival."""
    if entry.is_update_only:  # Its columns have been compared with existing values.
        return
    spare = [column for column in entry.table.columns if column.name in entry.unmapped and column.type == "text"]
    for field, mapped in entry.fields.items():
        if mapped.column is None or mapped.column.is_added:
            continue
        for rival in spare:
            if field == "name":
                is_better = _is_better_name(entry, mapped.column, rival)
            else:
                is_better = _is_better_type(entry, field, mapped.column, rival)
            if is_better:
                yield field, mapped.column, rival
                break


def _is_better_name(entry: DraftEntry, column: Column, rival: Column) -> bool:
    """Return whether new objects would be called "10" or "10.0.0.1", although they have a host name."""
    host_names = tuple(map(stem, load_vocabulary().host_names))
    is_host_name = rival.name == KEY_COLUMN or stem(rival.name).endswith(host_names)
    if not is_host_name or entry.rows_by_node or stem(column.name) == stem("name"):
        return False
    texts = _collect_texts(entry, column)
    names, rival_names = _count_names(texts), _count_names(_collect_texts(entry, rival))
    return names < len(texts) and names < rival_names and is_most(rival_names, len(entry.rows))


def _is_better_type(entry: DraftEntry, field: str, column: Column, rival: Column) -> bool:
    """Return whether a "type" may only be a class such as "physical", because a "model" tells as many rows apart."""
    nouns = load_vocabulary().loose_kinds.get(field.replace("_", " "), ())
    endings = tuple(stem(noun + suffix) for noun in nouns for suffix in ("", " name"))
    if not stem(column.name).endswith(stem("type")) or not stem(rival.name).endswith(endings):
        return False
    types, models = _collect_texts(entry, column), _collect_texts(entry, rival)
    return models != types and len(models) >= len(types)


def _count_names(texts: Iterable[str]) -> int:
    """Count the texts that have a letter, unlike a row's number or an IPv4 address."""
    return sum(any(map(str.isalpha, text)) for text in texts)


def _collect_texts(entry: DraftEntry, column: Column) -> set[str]:
    return {str(cell) for cell in Expression.from_column(column).evaluate(entry.rows) if has_data(cell)}


# Likely kinds and options


def _format_column(table: Table, column: str, ends: Ends) -> str:
    """Return a column as ``--add`` takes it. Other files may have one of the same name."""
    return f"{table.endpoint}:{column}" if len(ends.inventory.counts) > 1 else column


def _compare(entry: DraftEntry) -> Iterator[str]:
    yield f"Columns of {entry.row_set}: {', '.join(item.name for item in entry.table.columns if not item.derived)}"
    yield f"Fields of {entry.kind.kind}: {', '.join(_list_fields(entry.kind))}"
    for column, doubt in entry.doubts.items():
        yield f"  {column} is not mapped, because {doubt}."


def _list_fields(kind: Kind) -> list[str]:
    attributes = [name for name, attribute in kind.attributes.items() if not attribute.read_only]
    return [*attributes, *(link.name for link in list_writable_relationships(kind))]


def _guess_entry(table: Table, ends: Ends, choices: Choices) -> DraftEntry:
    rows = ends.inventory.read(table.endpoint)
    described = describe_file(ends.inventory, table, rows, choices.added)
    paired = ends.schema.parsed.node(_get_pair(choices, table))
    return DraftEntry(described, paired or _guess_kind(described, ends.schema), rows)


def _find_named_kind(table: Table, schema: Schema) -> Kind | None:
    for name in (table.name, *reversed(split_words(table.name))):
        if named := list_named_kinds(table.model_copy(update={"name": name}), schema):
            return named[0]
    return None


def _is_plausible(entry: DraftEntry, schema: Schema) -> bool:
    """Return whether more speaks for a kind than the name, the parent and the description that any row may have."""
    telling = set(_list_fields(entry.kind)) - entry.key_fields - {"description"}
    for column in entry.table.columns:
        is_host = stem(column.name) in map(stem, (*load_vocabulary().host_names, *load_vocabulary().places))
        is_telling = any(schema.is_named_after(column, entry.kind, name) for name in telling)
        if is_host or is_telling or column.name == KEY_COLUMN:
            return True
    return _find_named_kind(entry.table, schema) is not None


def _guess_kind(table: Table, schema: Schema) -> Kind:
    """Return the kind that a word of a table's name suggests, or else that with fields for most of its columns."""

    def rank(kind: Kind) -> tuple[int, bool, bool]:
        names = {name for field in _list_fields(kind) for name in schema.list_field_names(kind, field)}
        fitting = [column for column in table.columns if not names.isdisjoint(column.list_names())]
        kind_names = schema.list_kind_names(kind)
        return len(fitting), stem("device") in kind_names, stem("physical interface") in kind_names

    return _find_named_kind(table, schema) or max((kind for kind in schema.kinds if not is_built_in(kind)), key=rank)


def _propose_choices(table: Table, entries: Sequence[DraftEntry], ends: Ends, choices: Choices) -> Iterator[Choices]:
    """Yield other choices for a table. Those that only update, and leave the schema alone, come first."""
    main = entries[0]
    if not main.is_update_only:
        key = {_format_column(table, column, ends): field for column, field in _guess_key(main, ends.schema).items()}
        if not _get_pair(choices, table) and not _is_plausible(main, ends.schema):
            name = {column: field for column, field in key.items() if field == "name"}
            yield _add(_pair(choices, table, NEW_KIND), name)
        paired = _pair(choices, table, main.kind.kind)
        yield _add(paired, key)
        yield paired
        yield replace(_add(paired, key), creates=True)
        return

    for nested in list_nested_tables(main.table, main.rows) if len(entries) == 1 else ():
        items, _ = list_items(main.rows, nested.for_each)
        # Columns alone do not tell a host's ports from its disks.
        if items and (nested.for_each == WHOLE_ROW or list_named_kinds(nested, ends.schema)):
            kind = _guess_kind(describe_file(ends.inventory, nested, items, {}), ends.schema)
            yield _pair(choices, table, kind.kind)
            if kind.kind != main.kind.kind:
                yield replace(_pair(choices, table, kind.kind), creates=True)
    yield from _propose_columns(entries, choices)


def _propose_columns(entries: Sequence[DraftEntry], choices: Choices) -> Iterator[Choices]:
    """Yield choices that give a value to the rows of a file that only updates."""
    main = entries[0]
    spare = []
    for entry in entries:
        for column in entry.table.columns:
            if column.name not in entry.unmapped or entry.is_empty(column) or changes_with_each_poll(column):
                continue
            if column.name not in entry.doubts:
                spare.append(column.name)
    if len(main.rows_by_node) < len(main.rows) and not spare:
        yield replace(choices, creates=True)
    for name in (*spare, *main.doubts):
        yield _add(choices, {name: ""})


def _guess_key(entry: DraftEntry, schema: Schema) -> dict[str, str]:
    """Return a column for each field of a kind's key that lacks one. A port's parent takes the host's name first."""
    host_names = set(map(stem, load_vocabulary().host_names))
    parents = sorted(entry.key_fields.intersection(entry.kind.relationships))
    columns = [column for column in entry.table.columns if column.type in ("text", "integer") and not column.derived]

    def rank(column: Column, field: str) -> tuple[bool, ...]:
        cells = [str(cell) for cell in Expression.from_column(column).evaluate(entry.rows) if has_data(cell)]
        is_filled = is_most(len(cells), len(entry.rows))
        has_names = field != "name" or _count_names(cells) == len(cells)
        is_distinct = bool(parents) or len(set(cells)) == len(cells)
        is_varied = is_distinct or len(set(cells)) > 1
        is_host = stem(column.name) in host_names
        suits_role = is_host == (field in parents or not parents)
        is_named = schema.is_named_after(column, entry.kind, field)
        return is_filled, is_varied, is_named, suits_role, has_names, is_distinct, stem(field) in stem(column.name)

    added = {}
    for field in (*parents, *sorted(entry.key_fields.difference(parents))):
        if not columns or (field in parents and entry.kind.relationships[field].optional):
            continue
        best = max(columns, key=partial(rank, field=field))
        columns.remove(best)
        if not schema.is_named_after(best, entry.kind, field):
            added[best.name] = field
    return added


def _get_pair(choices: Choices, table: Table) -> str:
    return choices.pairs.get(table.name) or choices.pairs.get(table.endpoint, "")


def _pair(choices: Choices, table: Table, kind: str) -> Choices:
    others = {name: other for name, other in choices.pairs.items() if name != table.name}
    return replace(choices, pairs={**others, table.endpoint: kind})


def _add(choices: Choices, added: Mapping[str, str]) -> Choices:
    return replace(choices, added={**choices.added, **added})
