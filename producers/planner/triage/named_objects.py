"""Find the objects that a user names with ``--only``.

Each value of ``--only`` is a *term*, such as ``sw1 / eth0`` or ``DcimDevice sw1``. ``ledger.plan.selectors`` defines
the syntax. This module searches for the term in Infrahub's objects and in the source's rows, including invalid rows and
rows that a filter excludes.

The caller then needs to find the object's line in the plan's report. This must work even if the object has no valid
name and does not exist in Infrahub. Each line is therefore identified by a *line key*:

1. If the object exists in Infrahub, the key is its Infrahub id.
2. Otherwise, if the report lists a skipped row under the row's position in the source, the key is that position.
3. Otherwise, the key is the id of the operation that would create the object.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

from ledger.core.errors import UsageError
from ledger.core.text import escape_text, shorten_text
from ledger.plan.canonical import canonical_operation_id
from ledger.plan.coverage import CoverageLine
from ledger.plan.describe import format_name
from ledger.plan.selectors import Identity, ObjectIndex, ObjectSelector
from producers.planner.extract.exclusions import ExcludedRow
from producers.planner.extract.records import UNKNOWN_PART, SourceRecord
from producers.planner.model import Matches, PlanningContext
from producers.planner.report.coverage import SOURCE_ID, get_source_id

_SEPARATOR = " / "


@dataclass(frozen=True, slots=True)
class NamedObject:
    """An object under one of its names. A node that is being renamed has two.

    Attributes:
        name: The result of ``format_name``. ``UNKNOWN_PART`` stands for a parent whose name is unknown.
        identity: The fields of that name. It is empty if they are not known.
        node_id: Its node, if it has one.
        create_id: The id of its create, if it has a row with a name but no node.
        record: Its row, if the mapping selects one.
        excluded: Its row, if a filter excludes the row. Only ``kind`` and ``name`` are then also set.
    """

    kind: str
    name: str
    identity: Identity = field(default_factory=dict)
    node_id: str | None = None
    create_id: str | None = None
    record: SourceRecord | None = None
    excluded: ExcludedRow | None = None

    @property
    def line_keys(self) -> list[str]:
        """The possible keys of its line. The key of a new object depends on whether it is created or skipped."""
        if self.node_id is not None:
            return [self.node_id]
        keys = [] if self.create_id is None else [self.create_id]
        if self.record is not None:
            keys.append(_format_place(self.record.entry.index, get_source_id(self.record)))
        return keys

    @property
    def primary_line_key(self) -> str | None:
        """The key that distinguishes the object from others with the same name. None for an excluded row."""
        return next(iter(self.line_keys), None)


def get_line_key(line: CoverageLine) -> str:
    """Return the key of a line. The key of a change is its target."""
    if line.destination_id is not None:
        return line.destination_id
    if SOURCE_ID in line.identity:
        return _format_place(line.entry_index, line.identity[SOURCE_ID])
    return line.operation_id or canonical_operation_id("create", line.kind, line.identity)


def _format_place(entry_index: int | None, source_id: object) -> str:
    return f"{entry_index}:{source_id}"


def find_named_objects(
    context: PlanningContext, matches: Matches, terms: Sequence[str]
) -> dict[str, list[NamedObject]]:
    """Return the objects that each term names. The list is empty if neither side has one.

    Objects of the same kind and name are found together, such as a new one and the one that it replaces.

    Raises:
        UsageError: A term fits several unrelated objects.
    """
    if not terms:
        return {}
    index = ObjectIndex[NamedObject](context.schema.concrete_kinds)
    incomplete = []
    for item in iter_objects(context, matches):
        index.add(item, kind=item.kind, name=item.name, identity=item.identity, object_id=item.primary_line_key)
        if item.name.startswith(UNKNOWN_PART + _SEPARATOR):
            incomplete.append(item)
    return {
        term: _choose_objects(term, index.find(term) or _match_in_part(context, term, incomplete)) for term in terms
    }


def iter_objects(context: PlanningContext, matches: Matches) -> Iterator[NamedObject]:
    """Yield every object of both sides under each of its names."""
    yield from _iter_rows(context, matches)
    for node in context.destination.nodes.values():
        row = matches.get_row(node.id)
        if row is None or row.ref != node.ref:  # Otherwise its row has the same name.
            identity = node.identity or {"id": node.id}
            record = row.record if row else None
            yield NamedObject(node.kind, format_name(identity), identity, node_id=node.id, record=record)
    yield from _iter_excluded_rows(context, matches)


def _iter_rows(context: PlanningContext, matches: Matches) -> Iterator[NamedObject]:
    for row in matches.rows:
        name = format_name(row.ref.identity)
        if node := matches.get_node(row):
            yield NamedObject(row.kind, name, row.ref.identity, node_id=node.id, record=row.record)
        else:
            create_id = canonical_operation_id("create", row.kind, row.ref.identity)
            yield NamedObject(row.kind, name, row.ref.identity, create_id=create_id, record=row.record)
    for record in matches.unidentified:
        if record.entry.update_only:
            identity = record.row_keys[0].identity
            yield NamedObject(record.kind, format_name(identity), identity, record=record)
            continue
        identifiers = context.mapping.kinds[record.kind].identifiers
        values = {name: record.values[name] for name in identifiers if name in record.values}
        yield NamedObject(record.kind, UNKNOWN_PART + _SEPARATOR + format_name(values), values, record=record)


def _iter_excluded_rows(context: PlanningContext, matches: Matches) -> Iterator[NamedObject]:
    exclusions = context.sync.exclusions
    if not exclusions:
        return
    records = [*matches.unidentified, *(row.record for row in matches.rows)]
    included = {(record.kind, record.position) for record in records}
    for excluded in exclusions:
        entry = excluded.entry
        if (entry.kind, excluded.position) not in included:  # Another entry may map the row.
            yield NamedObject(entry.kind, exclusions.format_name(excluded), excluded=excluded)


def _match_in_part(context: PlanningContext, term: str, incomplete: Sequence[NamedObject]) -> list[NamedObject]:
    """Return the objects whose incomplete names fit a term. An ``eth0`` of an unknown device fits ``sw1 / eth0``."""
    reading = ObjectSelector(name=term).list_readings()[-1]
    if reading.kind is not None and reading.kind in context.schema.kinds:
        kinds = context.schema.concrete_kinds(reading.kind)
        incomplete = [item for item in incomplete if item.kind in kinds]
        term = reading.name
    return [item for item in incomplete if (_SEPARATOR + term).endswith(item.name.removeprefix(UNKNOWN_PART))]


def _choose_objects(term: str, objects: Sequence[NamedObject]) -> list[NamedObject]:
    """Return each object once, or raise ``UsageError`` if they have different kinds or names.

    Rows that a filter has excluded are returned only if no other row fits, because they then explain the term.
    """
    not_excluded = {item.primary_line_key: item for item in objects if item.excluded is None}
    choices = sorted({f"{item.kind} {item.name}" for item in not_excluded.values()})
    if len(choices) > 1:
        raise UsageError(
            f"--only '{escape_text(term)}' fits {len(choices):,} objects.",
            next_action=f"use one of these instead: {shorten_text(', '.join(map(repr, choices)), 500)}",
        )
    if any(item.record for item in not_excluded.values()):
        return list(not_excluded.values())
    excluded = {(item.kind, item.name, item.excluded.filter.condition.text): item for item in objects if item.excluded}
    return [*excluded.values(), *not_excluded.values()]
