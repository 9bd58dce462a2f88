"""Write the index while a pass makes a whole plan."""

import sqlite3
from collections import defaultdict
from collections.abc import Iterator, Mapping
from contextlib import closing, suppress
from typing import Any, Self

import structlog
from pydantic import SecretStr

from producers.cache import FullReadRequiredError
from producers.narrow.changed_rows import read_file_revisions
from producers.narrow.encoding import RowHasher, encode_record, format_row, sum_up_exclusions
from producers.narrow.guards import (
    allows_narrow_passes,
    count_undecided,
    find_ambiguous_kinds,
    find_settled_records,
    is_supported,
)
from producers.narrow.index import Facts, Index, StoredRecord, remove_index
from producers.planner.extract.cache import CachedObjects
from producers.planner.extract.records import SourceRecord
from producers.planner.extract.source import SourceSide
from producers.planner.match.peers import format_unique_id
from producers.planner.match.references import name_default_namespace
from producers.planner.model import PlanningContext
from producers.planner.pipeline import DecidedPlan
from producers.planner.result import Plan
from producers.planner.run import PlanningRun
from producers.planner.sync import OpenSync
from producers.sources.cache import EndpointShape, list_embedded
from producers.sources.side_effects import mentions_address

MIN_OBJECTS = 5_000
"""The size of a source from which it gets an index. Below it, a whole plan takes only a second or two."""

_log = structlog.get_logger(__name__)


class _Endpoint:
    """What has been noted about the rows of one endpoint so far."""

    def __init__(self) -> None:
        self.digests = bytearray()
        self.row_ids: list[str] = []
        self.shape = EndpointShape()
        self.embedding: dict[str, list[int]] = defaultdict(list)

    def add_logged_row(self, columns: Mapping[str, Any], row_text: str) -> None:
        self.row_ids.append(str(columns["id"]))
        if self.shape.columns is None:
            self.shape.columns = list(columns)
        if not self.shape.has_addresses and mentions_address(row_text):
            self.shape.has_addresses = True
        for name in list_embedded(row_text):
            self.embedding[name].append(len(self.row_ids))


class IndexRecorder:
    """Observes a whole plan, and writes the index if narrow passes can follow it. Its stamp is the plan's run id."""

    def __init__(self, run: PlanningRun, sync: OpenSync, credential: SecretStr | None) -> None:
        self._run = run
        self._sync = sync
        self._hasher = RowHasher(credential)
        self._endpoints = {entry.endpoint: _Endpoint() for entry in sync.mapping.entries}
        # These come before the rows, so that the next pass notices an edit in between.
        self._file_revisions = read_file_revisions(sync)

    @classmethod
    def start(cls, run: PlanningRun, sync: OpenSync, *, credential: SecretStr | None) -> Self | None:
        """Remove the old index, and return a recorder unless the sync can never have a narrow pass."""
        with suppress(OSError):  # No stamp fits it any more.
            remove_index(run.directory.parent)
        return cls(run, sync, credential) if is_supported(run, sync) else None

    def observe_row(self, endpoint: str, columns: Mapping[str, Any]) -> None:
        """Note the next row of an endpoint."""
        row_text = format_row(columns)
        noted = self._endpoints[endpoint]
        noted.digests += self._hasher.compute_digest(row_text)
        if self._run.source_cache is not None:
            noted.add_logged_row(columns, row_text)

    def observe_plan(self, context: PlanningContext, extracted: SourceSide, decided: DecidedPlan, plan: Plan) -> None:
        """Write the index. A failure only means that the next pass with an edit plans everything."""
        if len(decided.matches.rows) < MIN_OBJECTS or not allows_narrow_passes(context, extracted, decided, plan):
            return
        directory = self._run.directory.parent
        try:
            cached = self._run.destination_cache.load_saved()
            if cached is None:
                return
            with closing(Index.create(directory)) as index:
                index.facts = self._collect_facts(context, extracted, decided)
                self._write_rows(index)
                index.insert_records(_iter_records(context, extracted, decided, plan))
                index.insert_holders(_iter_holders(context))
                _write_objects(index, cached)
                index.finish(stamp=plan.run_id)
        except (FullReadRequiredError, sqlite3.Error, UnicodeError) as error:
            _log.warning("the index of the source could not be written", error=str(error))
            with suppress(OSError):
                remove_index(directory)  # On a full disk, the run needs the space.

    def _collect_facts(self, context: PlanningContext, extracted: SourceSide, decided: DecidedPlan) -> Facts:
        source_cache = self._run.source_cache
        return Facts(
            ambiguous_kinds=find_ambiguous_kinds(extracted, decided),
            undecided=count_undecided(context, decided),
            default_namespace=name_default_namespace(context),
            file_revisions=self._file_revisions,
            log_position=source_cache.position if source_cache else None,
            shapes={endpoint: noted.shape for endpoint, noted in self._endpoints.items()},
            lost_columns=self._sync.monitor.list_lost_columns(),
        )

    def _write_rows(self, index: Index) -> None:
        for endpoint, noted in self._endpoints.items():
            index.insert_endpoint(endpoint, bytes(noted.digests), noted.row_ids)
            index.add_embedding(endpoint, noted.embedding)


def _iter_records(
    context: PlanningContext, extracted: SourceSide, decided: DecidedPlan, plan: Plan
) -> Iterator[StoredRecord]:
    settled = find_settled_records(decided, plan)
    node_ids = {row.record: node_id for node_id, row in decided.matches.rows_by_node.items()}
    names = _name_possible_peers(context, decided)
    exclusions = sum_up_exclusions(extracted.exclusions)
    for record in extracted.records:
        document = encode_record(record)
        yield StoredRecord(
            entry=record.entry.index,
            row_number=record.row_number,
            row_id=record.row_id,
            name=names.get(record),
            node_id=node_ids.get(record),
            is_settled=record in settled and document is not None,
            exclusions=exclusions.get(record.position, 0) if exclusions else 0,
            document=document,
        )


def _name_possible_peers(context: PlanningContext, decided: DecidedPlan) -> dict[SourceRecord, str]:
    peer_kinds: set[str] = set()
    for mapped in context.mapping.kinds.values():
        peer_kinds.update(*mapped.peer_kinds.values())
    names = {}
    for row in decided.matches.rows:
        if row.kind in peer_kinds:
            names[row.record] = format_unique_id(context.mapping, row.kind, row.source_ref.identity)
    return names


def _iter_holders(context: PlanningContext) -> Iterator[tuple[str, str]]:
    """Yield the ids of a peer and its holder, for each mapped link that takes up a single end of the peer."""
    mapping = context.mapping
    for kind, mapped in mapping.kinds.items():
        for node in context.destination.get_nodes(kind):
            for name in mapped.peer_kinds:
                for peer in node.get_pointers(name):
                    end = mapping.get_reverse(kind, name, peer.kind)
                    if end is not None and end.cardinality == "one":
                        yield peer.id, node.id


def _write_objects(index: Index, cached: CachedObjects) -> None:
    for kind, times in cached.timestamps.items():
        index.write_listing(kind, times)
    for kind, documents in cached.objects.items():
        index.insert_nodes(kind, documents)
