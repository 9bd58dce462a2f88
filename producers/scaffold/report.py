"""The report on a mapping: how many objects arrive, which do not and why, and which data is not mapped.

It comes from a trial of the real planner, which saves nothing and knows nothing of the ledger.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from tempfile import TemporaryDirectory

from ledger.core.text import format_count
from ledger.infrahub.reader import InfrahubReader
from ledger.plan.coverage import Providers
from ledger.plan.report import Problem
from producers.config.model import SyncConfiguration
from producers.errors import SourceUnreadableError
from producers.planner.claim_index import ClaimIndex
from producers.planner.extract.cache import CachingReader
from producers.planner.extract.destination import DestinationSide, load_destination
from producers.planner.extract.mapping import CompiledMapping
from producers.planner.extract.records import SourceRecord
from producers.planner.extract.references import format_row_id
from producers.planner.extract.snapshots import SnapshotSet
from producers.planner.extract.source import load_source
from producers.planner.model import ComputedPlan, PlanningContext, SyncContext
from producers.planner.pipeline import compute_plan
from producers.planner.problem_report import list_problems
from producers.planner.request import PlanOptions
from producers.scaffold.draft import Row, has_data
from producers.scaffold.inventory import Inventory
from producers.sources.context import SourceContext

_RowKey = tuple[str, Hashable]
"""The listed name of a row's endpoint, and the row's id. A row that two queries or entries select has one key."""


@dataclass(frozen=True, slots=True)
class MappingReport:
    """What a sync would bring to Infrahub.

    Attributes:
        total: The number of objects in the source.
        arriving: The number of those that Infrahub has or would get.
        left_out: The number of the others, by reason and endpoint. A reason is a clause.
        problems: What the plan would report.
        losses: What the plan would warn about, such as the links that merged duplicates lose.
        has_invalid_rows: Whether the plan would be refused without ``--continue-on-error``.
        unmapped: The columns that hold data and are not mapped, by endpoint.
        unreadable: The error for each endpoint that could not be read. Their objects are not counted.
        unmatched: The number of objects in Infrahub that no row describes, for each kind that gets new objects.
    """

    total: int
    arriving: int
    left_out: Mapping[str, Mapping[str, int]]
    problems: Sequence[Problem]
    losses: Sequence[str]
    has_invalid_rows: bool
    unmapped: Mapping[str, Sequence[str]]
    unreadable: Mapping[str, SourceUnreadableError]
    unmatched: Mapping[str, int]

    @property
    def summary(self) -> str:
        """The sentence with the totals. The share is rounded down, so that 100% means all."""
        share = self.arriving * 100 // self.total if self.total else 100
        return f"{self.arriving:,} of {format_count(self.total, 'object')} will arrive ({share}%)."

    def list_omissions(self) -> list[str]:
        """Return a sentence for each reason why objects are left out, or endpoints could not be read."""
        sentences = []
        for reason, counts in self.left_out.items():
            endpoints = ", ".join(f"{endpoint} ({count:,})" for endpoint, count in counts.items())
            sentences.append(f"Left out, because {reason}: {endpoints}.")
        # Each message names its own endpoint, but errors with one cause have the same next action.
        groups: dict[str, list[str]] = defaultdict(list)
        for endpoint, error in self.unreadable.items():
            groups[error.next_action].append(endpoint)
        for group in groups.values():
            sentences.append(f"Not counted: {', '.join(group)}. {self.unreadable[group[0]]}")
        return [*sentences, *self.losses]


class _InventorySource:
    """The rows of an inventory, as the ``Source`` that the planner reads."""

    VERIFIES_READS = True

    def __init__(self, inventory: Inventory) -> None:
        self.YIELDS_TEXT = inventory.yields_text
        self._inventory = inventory

    def count(self, endpoint: str) -> int:
        return len(self._inventory.read(endpoint))

    def rows(self, endpoint: str) -> Iterator[Row]:
        return iter(self._inventory.read(endpoint))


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
) -> MappingReport:
    """Plan a sync, and return its report. This blocks. ``reasons`` says why endpoints have no entry, where known."""
    with _open_temporary_snapshots(mapping) as snapshots:
        records = load_source(_InventorySource(inventory), mapping, snapshots, _ignore_progress).records
    computed = compute_plan(_build_context(config, mapping, destination), records)

    # Several endpoints of a mapping, such as dcim.devices?site=ams and dcim.devices?site=fra, can have one listed name.
    names = {entry.endpoint: inventory.find_name(entry.endpoint) for entry in mapping.entries}
    row_keys = {endpoint: _list_row_keys(inventory, endpoint) for endpoint in names}
    read = Counter(name for name, _ in {key for keys in row_keys.values() for key in keys})
    selected = _count_rows(records, row_keys)
    skipped = _count_rows(filter(computed.problems.is_skipped, records), row_keys)
    offered = inventory.counts | {name: read[name] for name in names.values()}
    read_in_full = {name for endpoint, name in names.items() if "?" not in endpoint}

    total = 0
    left_out: dict[str, dict[str, int]] = defaultdict(dict)
    for name, count in sorted(offered.items()):
        outside_queries = 0 if name in read_in_full else max(inventory.counts.get(name, 0) - count, 0)
        total += count + outside_queries
        if outside_queries:
            left_out["the endpoint's query excludes them"][name] = outside_queries
        if count > selected[name]:
            reason = reasons.get(name) or _explain_unselected(config, inventory, name)
            left_out[reason][name] = count - selected[name]
        if skipped[name]:
            left_out["of the problems below"][name] = skipped[name]

    unmapped: dict[str, set[str]] = defaultdict(set)
    for endpoint, name in sorted(names.items()):
        unmapped[name] |= _find_unmapped_columns(config, inventory, endpoint)
    return MappingReport(
        total=total,
        arriving=selected.total() - skipped.total(),
        left_out=left_out,
        problems=list_problems(config.name, computed),
        losses=computed.matches.warnings,
        has_invalid_rows=bool(computed.findings),
        unmapped={name: sorted(columns) for name, columns in unmapped.items() if columns},
        unreadable=inventory.unreadable,
        unmatched=_count_unmatched(computed),
    )


def _explain_unselected(config: SyncConfiguration, inventory: Inventory, listed_name: str) -> str:
    entries = [entry for entry in config.schema_mapping if inventory.find_name(entry.mapping or "") == listed_name]
    columns = sorted({condition.field for entry in entries for condition in entry.filters})
    return f"a filter on {' or '.join(columns)} excludes them" if columns else "the mapping has no entry for them"


def _build_context(
    config: SyncConfiguration, mapping: CompiledMapping, destination: DestinationSide
) -> PlanningContext:
    return PlanningContext(
        source=config.name,
        mapping=mapping,
        destination=destination,
        claims=ClaimIndex(config.name, None, mapping, destination),
        options=PlanOptions(continue_on_error=True),
        providers=Providers(source=config.source.name, destination=config.destination.name),
        progress=_ignore_progress,
        is_sync=True,
        sync=SyncContext(ignore_unclaimed=True),
    )


def _list_row_keys(inventory: Inventory, endpoint: str) -> list[_RowKey]:
    name = inventory.find_name(endpoint)
    rows = inventory.read(endpoint)
    return [(name, format_row_id(row.get("id")) or (endpoint, index)) for index, row in enumerate(rows)]


def _count_rows(records: Iterable[SourceRecord], row_keys: Mapping[str, Sequence[_RowKey]]) -> Counter[str]:
    """Return the number of rows behind some records, by listed name. Planning may have cleared a record's own id."""
    rows = {row_keys[record.entry.endpoint][record.row_number - 1] for record in records}
    return Counter(name for name, _ in rows)


def _count_unmatched(computed: ComputedPlan) -> dict[str, int]:
    """Count the objects that the plan may be about to create again under another name."""
    matches = computed.matches
    growing = {operation.kind for operation in computed.operations if operation.action == "create"}
    nodes = [node for node in matches.unmatched if node is not matches.destination.default_namespace]
    return Counter(sorted(node.kind for node in nodes if node.kind in growing))


def _find_unmapped_columns(config: SyncConfiguration, inventory: Inventory, endpoint: str) -> set[str]:
    """Return the columns of an endpoint that hold data, and that no field or transform reads. Filters do not count."""
    entries = [entry.model_copy(update={"filters": []}) for entry in config.schema_mapping]
    paths = SourceContext(entries=entries).find_paths(endpoint)
    if paths is None:
        return set()
    read = {".".join(path[:2]) if path[0] == "custom_fields" else path[0] for path in paths}
    filled = {name for row in inventory.read(endpoint) for name in _list_filled_columns(row)}
    unread = filled - read
    return {name for name in unread if name.startswith("custom_fields.") or not inventory.catalog.is_ignored(name)}


def _list_filled_columns(row: Row) -> Iterator[str]:
    for name, value in row.items():
        if name == "custom_fields" and isinstance(value, Mapping):
            yield from (f"{name}.{key}" for key, item in value.items() if has_data(item))
        elif has_data(value) and value is not False:
            yield name
