"""Finding the objects that a user names among the rows, the nodes and the rows that filters have excluded."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from ledger.core.errors import UsageError
from ledger.core.text import escape_text, shorten_text
from ledger.plan.canonical import canonical_operation_id
from ledger.plan.coverage import CoverageLine
from ledger.plan.describe import format_name, list_spellings
from producers.planner.coverage import SOURCE_ID, get_source_id
from producers.planner.extract.records import UNKNOWN_PART, ExcludedRow, SourceRecord
from producers.planner.model import Context, Matches

_SEPARATOR = " / "


class NamedObject(NamedTuple):
    """An object under one of its names. A node that is being renamed has two.

    Attributes:
        name: As ``format_name`` gives it. ``UNKNOWN_PART`` stands for a parent whose name cannot be told.
        keys: The results of :func:`get_line_key` for the lines that it can have. The first is its target.
        record: Its row, unless it has none or that is ``excluded``.
    """

    kind: str
    name: str
    keys: tuple[str, ...] = ()
    node_id: str | None = None
    record: SourceRecord | None = None
    excluded: ExcludedRow | None = None


def get_line_key(line: CoverageLine) -> str:
    """Return the node id of a line's object, or else the id of its create, or else its place in the source."""
    if line.destination_id is not None:
        return line.destination_id
    if SOURCE_ID in line.identity:
        return f"{line.entry_index}:{line.identity[SOURCE_ID]}"
    return line.operation_id or canonical_operation_id("create", line.kind, line.identity)


def find_named_objects(context: Context, matches: Matches, terms: Sequence[str]) -> dict[str, list[NamedObject]]:
    """Return the objects that each term names, such as ``sw1 / eth0``, ``DcimDevice sw1`` or a node id.

    Objects of the same kind and name are found together, such as a new one and the one that it replaces.

    Raises:
        UsageError: A term fits several unrelated objects.
    """
    if not terms:
        return {}
    whole: dict[str, list[NamedObject]] = defaultdict(list)
    by_last_part: dict[str, list[NamedObject]] = defaultdict(list)
    for item in iter_objects(context, matches):
        for spelling in {*list_spellings(item.kind, item.name), *item.keys[:1]}:
            whole[spelling].append(item)
        by_last_part[_get_last_part(item.name)].append(item)

    found = {}
    for term in terms:
        kind, _, name = term.partition(" ")
        if kind in context.schema.kinds:
            kinds = context.schema.concrete_kinds(kind)
            similar = [item for item in by_last_part[_get_last_part(name)] if item.kind in kinds]
        else:
            name, similar = term, by_last_part[_get_last_part(term)]
        found[term] = _choose_objects(term, whole.get(term) or _match_in_part(name, similar))
    return found


def iter_objects(context: Context, matches: Matches) -> Iterator[NamedObject]:
    """Yield every object of both sides under each of its names."""
    for row in matches.rows:
        node = matches.get_node(row)
        name = format_name(row.ref.identity)
        if node is not None:
            yield NamedObject(row.kind, name, (node.id,), node.id, row.record)
        else:
            create_id = canonical_operation_id("create", row.kind, row.ref.identity)
            yield NamedObject(row.kind, name, (create_id, _get_record_key(row.record)), record=row.record)
    for record in matches.unidentified:
        identifiers = context.mapping.kinds[record.kind].identifiers
        values = {name: record.values[name] for name in identifiers if name in record.values}
        name = UNKNOWN_PART + _SEPARATOR + format_name(values)
        yield NamedObject(record.kind, name, (_get_record_key(record),), record=record)
    for node in context.destination.nodes.values():
        own_row = matches.get_row(node.id)
        if own_row is None or own_row.ref != node.ref:
            name = format_name(node.identity or {"id": node.id})
            yield NamedObject(node.kind, name, (node.id,), node.id, own_row.record if own_row else None)
    records = [*matches.unidentified, *(row.record for row in matches.rows)]
    selected = {(record.kind, record.entry.endpoint, record.row_number) for record in records}
    for excluded in context.excluded_rows.values():
        entry = excluded.entry
        if (entry.kind, entry.endpoint, excluded.row_number) not in selected:  # By another entry of the kind.
            yield NamedObject(entry.kind, excluded.name, excluded=excluded)


def _get_record_key(record: SourceRecord) -> str:
    return f"{record.entry.index}:{get_source_id(record)}"


def _get_last_part(name: str) -> str:
    return name.rpartition(_SEPARATOR)[2]


def _match_in_part(name: str, objects: Sequence[NamedObject]) -> list[NamedObject]:
    """Return the objects whose names end with ``name``. Failing that, those with an unknown parent that may have it."""
    ending = _SEPARATOR + name
    certain = [item for item in objects if (_SEPARATOR + item.name).endswith(ending)]
    if certain:
        return certain
    incomplete = [item for item in objects if item.name.startswith(UNKNOWN_PART + _SEPARATOR)]
    return [item for item in incomplete if ending.endswith(item.name.removeprefix(UNKNOWN_PART))]


def _choose_objects(term: str, objects: Sequence[NamedObject]) -> list[NamedObject]:
    """Return each object once, or raise ``UsageError`` if they have different kinds or names."""
    mapped = {item.keys[0]: item for item in objects if item.keys}
    choices = sorted({f"{item.kind} {item.name}" for item in mapped.values()})
    if len(choices) > 1:
        raise UsageError(
            f"--only '{escape_text(term)}' fits {len(choices):,} objects.",
            next_action=f"use one of these instead: {shorten_text(', '.join(map(repr, choices)), 500)}",
        )
    if any(item.record for item in mapped.values()):  # The entry of another kind may have excluded the same row.
        return list(mapped.values())
    excluded = {(item.kind, item.name, item.excluded.filter): item for item in objects if item.excluded}
    return [*excluded.values(), *mapped.values()]
