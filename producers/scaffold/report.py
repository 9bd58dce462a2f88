"""Report how many objects, values and links a mapping would sync to Infrahub, and why the others are left out.

The numbers come from a trial run of the real planner. The trial saves nothing and does not read the ledger.
"""

from collections import Counter, defaultdict
from collections.abc import Collection, Hashable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from tempfile import TemporaryDirectory

from ledger.core.text import escape_text, format_count, join_examples
from ledger.infrahub.reader import InfrahubReader
from ledger.ownership.rules import Ownership
from ledger.plan.coverage import Providers
from ledger.plan.report import Problem
from producers.config.model import SyncConfiguration
from producers.errors import SourceUnreadableError
from producers.planner.claim_index import ClaimIndex
from producers.planner.extract.cache import CachingReader
from producers.planner.extract.destination import DestinationSide, load_destination
from producers.planner.extract.exclusions import Exclusions
from producers.planner.extract.mapping import CompiledMapping, MappedField
from producers.planner.extract.records import SourceRecord
from producers.planner.extract.references import format_row_id
from producers.planner.extract.snapshots import SnapshotSet
from producers.planner.extract.source import load_source
from producers.planner.model import ComputedPlan, PlanningContext, SyncContext
from producers.planner.pipeline import compute_plan
from producers.planner.report.root_causes import list_problems
from producers.planner.request import PlanOptions
from producers.scaffold.completeness import Completeness, CompletenessCounter, Share
from producers.scaffold.draft import Row, has_data
from producers.scaffold.inventory import Inventory
from producers.scaffold.item_counts import HAS_NO_ENTRY, HAS_PROBLEM, IS_FILTERED, IS_WAITING, ItemCounter, ItemCounts
from producers.scaffold.waiting import WaitingObjects, find_waiting_objects
from producers.sources.context import find_entry_paths

_MAX_NAMED_ENDPOINTS = 10  # A token that may view only the synced types is denied about 100 endpoints of NetBox.
_MAX_NAMED_ROWS = 5


@dataclass(slots=True)
class MatchCount:
    """The outcomes for the rows that ``update_only`` entries take from one table.

    Attributes:
        skipped: The number of rows with a problem, such as those that fit two objects.
        unmatched: The names of the rows without an object.
    """

    matched: int = 0
    skipped: int = 0
    unmatched: list[str] = field(default_factory=list)

    def describe(self) -> list[str]:
        """Return a sentence for the rows that match, and one for each other outcome."""
        total = self.matched + self.skipped + len(self.unmatched)
        sentences = [f"{self.matched:,} of {format_count(total, 'row')} will update an existing object."]
        if self.unmatched:
            names = join_examples(self.unmatched[:_MAX_NAMED_ROWS], len(self.unmatched), last_separator=" ")
            sentences.append(
                f"{format_count(len(self.unmatched), 'row')} without a match in Infrahub will not be created: {names}."
            )
        if self.skipped:
            sentences.append(f"{format_count(self.skipped, 'row')} will have a problem (ambiguous or invalid data).")
        return sentences


@dataclass(frozen=True, slots=True)
class MappingReport:
    """What a sync would bring to Infrahub.

    Attributes:
        objects: How many objects the source describes, and how many of them Infrahub has or would get. Rows that merge
            count once. The rows that ``update_only`` entries find no object for do not count. In a file, the items of
            a nested table are objects too.
        completeness: The same for their values and links.
        created: The number of objects that a sync would create now. Unlike ``objects``, it includes those without a
            row of their own, such as a site that only a column of the devices names.
        waiting: The objects that it would create only after a confirmation. They neither arrive nor count as created.
        left_out: The number of the other objects, by reason and endpoint. A reason is a clause.
        withheld: The rows of the endpoints, and the values of the columns, that ``init`` leaves out on purpose.
        offered: The rows of each endpoint that awaits the user's request. They do not count either.
        problems: What the plan would report.
        losses: The plan's warnings, such as links that merged duplicates lose. They include the unmapped columns in
            which merged rows differ.
        has_invalid_rows: Whether the plan would be refused without ``--continue-on-error``.
        unreadable: The error for each endpoint that could not be read. Their objects are not counted.
        source_warnings: What else was not read, such as a file that is named like a secret, and the mapped secrets.
        unmatched: The number of objects in Infrahub that no row describes, for each kind that gets new objects.
        matches: The outcomes for the rows of ``update_only`` entries, by the name of their row set.
        enriched_fields: The fields for which those rows have a value, by node id.
        filled_fields: The fields that get a value in some object, by kind. A link fills both of its ends.
        failed: The positions of the entries in which every row has a problem, other than an unknown choice or
            a problem of another table.
    """

    objects: Share
    completeness: Completeness
    created: int
    waiting: WaitingObjects
    left_out: Mapping[str, Mapping[str, int]]
    withheld: Mapping[str, int]
    offered: Mapping[str, int]
    problems: Sequence[Problem]
    losses: Sequence[str]
    has_invalid_rows: bool
    unreadable: Mapping[str, SourceUnreadableError]
    source_warnings: Sequence[str]
    unmatched: Mapping[str, int]
    matches: Mapping[str, MatchCount]
    enriched_fields: Mapping[str, Sequence[str]]
    filled_fields: Mapping[str, Collection[str]]
    failed: Collection[int]

    @property
    def summary(self) -> str:
        """The sentence with the totals. It mentions links only if the source has some."""
        objects = self.objects
        start = f"{objects.arriving:,} of {format_count(objects.total, 'object')} will arrive ({objects.percent}%)"
        parts = [_format_share(self.completeness.values, "value")]
        if self.completeness.links.total:
            parts.append(_format_share(self.completeness.links, "link"))
        return f"{start}, with {' and '.join(parts)}."

    def describe_first_sync(self) -> str:
        """Return the sentence that announces the number which ``sync`` will print, and says why it may be higher."""
        start = f"The first sync will create {format_count(self.created, 'object')}"
        if self.created > self.objects.arriving:
            return f"{start}. That includes objects which the rows only mention by name."
        return f"{start}."

    def list_lost_values(self) -> dict[str, list[str]]:
        """Return a line for each endpoint whose objects arrive without some values, under a heading for each cause."""
        causes = {
            "Columns with data that are not mapped": self.completeness.unmapped,
            "Values in mapped columns that will not reach Infrahub": self.completeness.discarded,
        }
        sections = {}
        for heading, losses in causes.items():
            if losses:
                sections[heading] = [f"{endpoint}: {format_counts(counts)}" for endpoint, counts in losses.items()]
        return sections

    def list_omissions(self) -> list[str]:
        """Return a sentence for each reason why objects are left out, or endpoints could not be read."""
        sentences = []
        if self.withheld:
            sentences.append(f"Left out on purpose, and not counted: {format_counts(self.withheld)}.")
        for reason, counts in self.left_out.items():
            sentences.append(f"Left out, because {reason}: {format_counts(counts)}.")
        return [*sentences, *self.waiting.describe(), *self.list_read_problems(), *self.losses]

    def list_read_problems(self) -> list[str]:
        """Return a sentence for each warning of the source, and for each reason why endpoints were not read."""
        sentences = list(self.source_warnings)
        # Each message names its own endpoint, but errors with one cause have the same next action.
        groups: dict[str, list[str]] = defaultdict(list)
        for endpoint, error in self.unreadable.items():
            groups[error.next_action].append(endpoint)
        for group in groups.values():
            names = join_examples(group[:_MAX_NAMED_ENDPOINTS], len(group), last_separator=" ")
            sentences.append(f"Not counted: {names}. {self.unreadable[group[0]]}")
        return sentences


def format_counts(counts: Mapping[str, int]) -> str:
    """Return names with their counts, sorted, as in "role (3), type (1,586)"."""
    return ", ".join(f"{name} ({count:,})" for name, count in sorted(counts.items()))


def describe_offer(offered: Mapping[str, int]) -> str:
    """Return the sentence that lists the tables which the user can ask for."""
    return f"Mapped only on request, and not counted: {format_counts(offered)}. They may hold personal data or secrets."


def _format_share(share: Share, noun: str) -> str:
    return f"{share.arriving:,} of {format_count(share.total, noun)} ({share.percent}%)"


@dataclass(frozen=True, slots=True)
class _SourceRow:
    """A row, and the records that the mapping's entries have built from it."""

    row: Row
    is_outside_query: bool
    records: list[SourceRecord] = field(default_factory=list)


class _InventorySource:
    """The rows of an inventory, as the ``Source`` that the planner reads."""

    VERIFIES_READS = True

    def __init__(self, inventory: Inventory) -> None:
        self.YIELDS_TEXT = inventory.yields_text
        self.READS_FILES = inventory.reads_files
        self._inventory = inventory

    def count(self, endpoint: str) -> int:
        return len(self._inventory.read_all(endpoint))

    def rows(self, endpoint: str) -> Iterator[Row]:
        return iter(self._inventory.read_all(endpoint))


@contextmanager
def _open_temporary_snapshots(mapping: CompiledMapping) -> Iterator[SnapshotSet]:
    with (
        TemporaryDirectory() as folder,
        SnapshotSet(Path(folder), mapping, extracted_at=datetime.now(UTC)) as snapshots,
    ):
        yield snapshots
        snapshots.close()


def _ignore_progress(*_: object) -> None:
    return


async def read_objects(reader: InfrahubReader, mapping: CompiledMapping) -> DestinationSide:
    """Read the objects that a plan of this mapping would compare."""
    with _open_temporary_snapshots(mapping) as snapshots:
        return await load_destination(CachingReader(reader), mapping, snapshots, _ignore_progress)


def build_report(
    config: SyncConfiguration,
    mapping: CompiledMapping,
    inventory: Inventory,
    destination: DestinationSide,
    reasons: Mapping[str, str],
    schema_advice: Mapping[MappedField, str],
) -> MappingReport:
    """Plan a sync, and return its report. This blocks.

    ``reasons`` says why endpoints have no entry, where known. ``schema_advice`` has the next steps for unknown choices.
    """
    with _open_temporary_snapshots(mapping) as snapshots:
        extracted = load_source(_InventorySource(inventory), mapping, snapshots, _ignore_progress)
    records = extracted.records
    sync = SyncContext(
        ignore_unclaimed=True,
        exclusions=extracted.exclusions,
        missing_lists=extracted.missing_lists,
        unreadable_rows=extracted.unreadable_rows,
        schema_advice=schema_advice,
    )
    context = _build_context(config, mapping, destination, sync)
    computed = compute_plan(context, records)
    waiting = find_waiting_objects(context, computed)

    counter = CompletenessCounter(config, mapping, computed, inventory)
    objects = Share()
    rows_by_object: dict[Hashable, list[tuple[str, _SourceRow]]] = defaultdict(list)
    left_out: dict[str, dict[str, int]] = defaultdict(Counter)
    rows_by_name = _collect_rows(inventory, mapping, [*records, *sync.unreadable_rows])
    for name, rows in sorted(rows_by_name.items()):
        unselected = reasons.get(name) or _explain_unselected(config, inventory, name, extracted.exclusions)
        # Nautobot's other roles are not lost if only those of devices are mapped. They arrive as choices or text.
        is_inventory = inventory.has_files or inventory.catalog.is_inventory(name)
        for item in rows:
            if _is_without_object(item, computed) or not (is_inventory or item.records):
                continue
            main_records = [counter.get_main_record(record) for record in _list_own_records(item)]
            reason = _explain_absence(item, main_records, computed, waiting, unselected)
            counter.count(name, item.row, item.records if reason is None else ())
            key = frozenset(record for record in main_records if not record.entry.is_constant)
            if key:
                rows_by_object[key].append((name, item))
                if len(rows_by_object[key]) > 1:
                    continue
            objects.total += 1
            if reason is None:
                objects.arriving += 1
            elif not item.records or not all(record.entry.update_only for record in item.records):  # See ``matches``.
                left_out[reason][name] += 1

    items = _count_items(config, inventory, rows_by_name, computed, waiting)
    items.add_to(objects, left_out, counter.completeness)

    read_columns = _list_read_columns(config)
    return MappingReport(
        objects=objects,
        completeness=counter.completeness,
        created=sum(operation.action == "create" for operation in computed.operations) - len(waiting.records),
        waiting=waiting,
        left_out=left_out,
        withheld={name: count for name, count in inventory.count_withheld().items() if name not in read_columns},
        offered=inventory.count_offered(),
        problems=list_problems(config.name, computed),
        losses=[*computed.matches.warnings, *_describe_merges(rows_by_object.values(), counter)],
        has_invalid_rows=bool(computed.findings),
        unreadable=inventory.unreadable,
        source_warnings=[*inventory.list_warnings(), *(f"{text}." for text in extracted.warn_about_secrets(mapping))],
        unmatched=_count_unmatched(computed),
        matches=_count_matches(records, computed),
        enriched_fields=_list_enriched_fields(computed),
        filled_fields=_list_filled_fields(mapping, computed),
        failed=_list_failed(mapping, computed),
    )


def _count_items(
    config: SyncConfiguration,
    inventory: Inventory,
    rows_by_name: Mapping[str, Collection[_SourceRow]],
    computed: ComputedPlan,
    waiting: WaitingObjects,
) -> ItemCounts:
    counts = ItemCounts()
    if not inventory.has_files or inventory.yields_text:
        return counts
    for name, source_rows in sorted(rows_by_name.items()):
        records = [record for item in source_rows for record in item.records]
        if rows := [item.row for item in source_rows if not _is_without_object(item, computed)]:
            ItemCounter(counts, inventory, name, config, records, computed, waiting.records).count(rows)
    return counts


def _list_read_columns(config: SyncConfiguration) -> set[str]:
    columns = set()
    for entry in config.schema_mapping:
        for path in find_entry_paths(entry):
            if path:
                columns.add(path[0])
    return columns


def _describe_merges(groups: Iterable[Sequence[tuple[str, _SourceRow]]], counter: CompletenessCounter) -> list[str]:
    """Return a sentence for the endpoints whose rows merge although they differ. Each group has one object's rows."""
    sizes: dict[str, list[int]] = defaultdict(list)
    columns: dict[str, set[str]] = defaultdict(set)
    for group in groups:
        if len(group) == 1:
            continue
        first, *others = [counter.list_unmapped_values(name, item.row, item.records) for name, item in group]
        differing: set[str] = set()
        for other in others:
            differing.update(column for column in first | other if first.get(column) != other.get(column))
        if differing:
            endpoints = " and ".join(sorted({name for name, _ in group}))
            sizes[endpoints].append(len(group))
            columns[endpoints] |= differing

    sentences = []
    for endpoints, counts in sizes.items():
        names = escape_text(", ".join(sorted(columns[endpoints])))
        sentences.append(
            f"In {endpoints}, {sum(counts):,} rows merge into {format_count(len(counts), 'object')}, although they "
            f"differ in {names} (not mapped). If they are different objects, give them different keys."
        )
    return sentences


def _explain_unselected(
    config: SyncConfiguration, inventory: Inventory, listed_name: str, exclusions: Exclusions
) -> str:
    entries = [entry for entry in config.schema_mapping if inventory.find_name(entry.mapping or "") == listed_name]
    endpoints = {entry.mapping for entry in entries}
    for row in exclusions.list_families():
        if row.ancestor is not None and row.entry.endpoint in endpoints:
            return IS_FILTERED
    columns = sorted({condition.field for entry in entries for condition in entry.filters})
    return f"a filter on {' or '.join(columns)} excludes them" if columns else HAS_NO_ENTRY


def _build_context(
    config: SyncConfiguration, mapping: CompiledMapping, destination: DestinationSide, sync: SyncContext
) -> PlanningContext:
    return PlanningContext(
        source=config.name,
        mapping=mapping,
        destination=destination,
        claims=ClaimIndex(config.name, Ownership(), mapping, destination),
        options=PlanOptions(continue_on_error=True),
        providers=Providers(source=config.source.name, destination=config.destination.name),
        progress=_ignore_progress,
        is_sync=True,
        sync=sync,
    )


def _collect_rows(
    inventory: Inventory, mapping: CompiledMapping, records: Iterable[SourceRecord]
) -> dict[str, Collection[_SourceRow]]:
    """Return all rows of the source, each with its records, by the listed name of their endpoint.

    Several endpoints of a mapping, such as ``dcim.devices?site=ams`` and ``dcim.devices?site=fra``, can have one listed
    name. A row that two of them select is returned once.
    """
    rows: dict[str, dict[Hashable, _SourceRow]] = defaultdict(dict)

    def add(endpoint: str, read: Sequence[Row], *, is_outside_query: bool = False) -> list[_SourceRow]:
        known = rows[inventory.find_name(endpoint)]
        ids = [format_row_id(row.get("id")) for row in read]
        occurrences = Counter(ids)  # With an ``id_column``, the column ``id`` may repeat.
        added = []
        for index, (row, row_id) in enumerate(zip(read, ids, strict=True)):
            key = row_id if row_id and occurrences[row_id] == 1 else (endpoint, index)
            added.append(known.setdefault(key, _SourceRow(row, is_outside_query)))
        return added

    # An export's NoObject is no value that could be lost, so its plain rows count.
    endpoints = dict.fromkeys(entry.endpoint for entry in mapping.entries)
    mapped = {endpoint: add(endpoint, inventory.read_all_replaced(endpoint)) for endpoint in endpoints}
    for record in records:  # Planning may have cleared a record's own id, but not its number.
        mapped[record.entry.endpoint][record.row_number - 1].records.append(record)

    read_in_full = {inventory.find_name(endpoint) for endpoint in mapped if "?" not in endpoint}
    for name in inventory.counts.keys() - read_in_full:
        add(name, inventory.read_if_possible(name), is_outside_query=name in rows)
    return {name: known.values() for name, known in rows.items()}


def _is_without_object(item: _SourceRow, computed: ComputedPlan) -> bool:
    """Return whether only ``update_only`` entries select a row, and none of them finds an object."""
    records = [record for record in item.records if not record.entry.for_each]
    unmatched = computed.matches.unmatched_rows
    return bool(records) and all(record.entry.update_only and record.position in unmatched for record in records)


def _count_matches(records: Iterable[SourceRecord], computed: ComputedPlan) -> dict[str, MatchCount]:
    row_sets = {record.position: record.entry.row_set for record in records if record.entry.update_only}
    matches = computed.matches
    # The planner has replaced the records that found an object, so only their position identifies them.
    planned = [*matches.unidentified, *(row.record for row in matches.rows)]
    skipped = {record.position for record in planned if computed.problems.is_skipped(record)}
    counts: dict[str, MatchCount] = defaultdict(MatchCount)
    for position, row_set in row_sets.items():
        if position in matches.unmatched_rows:
            counts[row_set].unmatched.append(matches.unmatched_rows[position])
        elif position in skipped:
            counts[row_set].skipped += 1
        else:
            counts[row_set].matched += 1
    return counts


def _list_failed(mapping: CompiledMapping, computed: ComputedPlan) -> set[int]:
    skipped, planned = set(), set()
    for record in (*computed.matches.unidentified, *(row.record for row in computed.matches.rows)):
        if computed.problems.is_skipped(record) and not _can_wait(mapping, computed, record):
            skipped.add(record.entry.index)
        else:
            planned.add(record.entry.index)
    return skipped - planned


def _can_wait(mapping: CompiledMapping, computed: ComputedPlan, record: SourceRecord) -> bool:
    """Return whether a row is skipped for another table's problem, or for a choice that needs ``values`` to map it."""
    cause = computed.problems.find_root_cause(record)
    other_kinds = {entry.kind for entry in mapping.entries if entry.endpoint != record.entry.endpoint}
    if cause is not None and cause.kind != record.entry.kind and cause.kind in other_kinds:
        return True
    attribute = mapping.schema.kinds[cause.kind].attributes.get(cause.subject) if cause else None
    return attribute is not None and attribute.default is not None and bool(attribute.choices or attribute.enum)


def _list_enriched_fields(computed: ComputedPlan) -> dict[str, list[str]]:
    fields = {}
    for node_id, row in computed.matches.rows_by_node.items():
        record = row.record
        if record.entry.update_only:
            values = {**record.values, **record.references}
            fields[node_id] = [
                name for name, value in values.items() if has_data(value) and name not in record.defaulted
            ]
    return fields


def _list_filled_fields(mapping: CompiledMapping, computed: ComputedPlan) -> dict[str, set[str]]:
    filled: dict[str, set[str]] = defaultdict(set)
    for row in computed.matches.rows:
        if computed.problems.is_skipped(row.record):
            continue
        given = {name for name, value in row.record.values.items() if has_data(value)}
        filled[row.kind] |= given.difference(row.record.defaulted)
        for name, peers in row.peers.items():
            for peer in peers:
                filled[row.kind].add(name)
                if far_end := mapping.get_reverse(row.kind, name, peer.kind):
                    filled[peer.kind].add(far_end.name)
    return filled


def _list_own_records(item: _SourceRow) -> list[SourceRecord]:
    # An item of a nested list is a value of its row, unless the row gives nothing but such items.
    return [record for record in item.records if not record.entry.for_each] or item.records


def _explain_absence(
    item: _SourceRow, records: Sequence[SourceRecord], computed: ComputedPlan, waiting: WaitingObjects, unselected: str
) -> str | None:
    """Return why a row does not arrive, or None if it does. Creating only a placeholder does not count."""
    if item.is_outside_query:
        return "the endpoint's query excludes them"
    if any(map(computed.problems.is_skipped, records)):
        return HAS_PROBLEM
    if not waiting.records.isdisjoint(records):
        return IS_WAITING
    is_placeholder_only = all(record.entry.is_constant for record in records)
    return unselected if is_placeholder_only else None


def _count_unmatched(computed: ComputedPlan) -> dict[str, int]:
    """Count the objects that the plan may be about to create again under another name."""
    matches = computed.matches
    growing = {operation.kind for operation in computed.operations if operation.action == "create"}
    nodes = [node for node in matches.unmatched if node is not matches.destination.default_namespace]
    return Counter(sorted(node.kind for node in nodes if node.kind in growing))
