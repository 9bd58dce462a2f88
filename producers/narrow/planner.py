"""Run the steps of a narrow plan, and save it."""

import shutil
import sqlite3
from collections.abc import Awaitable, Callable, Collection, Sequence
from contextlib import closing
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from pydantic import SecretStr

from ledger.core.errors import ApplyLedgerError
from ledger.plan.claims import FoundValues
from producers.cache import CachePolicy, FullReadRequiredError
from producers.config.model import LoadedConfiguration
from producers.narrow import guards
from producers.narrow.changed_rows import ChangedRows, RowComparison
from producers.narrow.edits import Edit, extract_changed_rows, find_edits
from producers.narrow.encoding import RowHasher
from producers.narrow.errors import WholePlanRequiredError, require
from producers.narrow.excerpt import Excerpt, ExcerptReader, collect_excerpt
from producers.narrow.index import Facts, Index
from producers.planner.decisions import Decisions
from producers.planner.extract.destination import load_destination
from producers.planner.extract.exclusions import Exclusions
from producers.planner.extract.records import SourceRecord
from producers.planner.extract.snapshots import SnapshotSet
from producers.planner.extract.source import SourceSide
from producers.planner.footprint import build_footprint
from producers.planner.model import PlanningContext
from producers.planner.pipeline import DecidedPlan, decide_plan
from producers.planner.request import LedgerState, PlanRequest
from producers.planner.result import Footprint, Plan
from producers.planner.run import PlanningRun, open_run
from producers.planner.sync import (
    OpenSync,
    add_authors,
    build_context,
    build_header,
    open_sync,
    read_log_time,
    warn_about_passwords,
)
from producers.sources.cache import LostColumn
from producers.sources.context import SourceContext


@dataclass(frozen=True, slots=True, kw_only=True)
class NarrowRequest:
    """The input of a narrow plan, in addition to its ``PlanRequest``.

    Attributes:
        last_plan: The report of the last pass. The caller has checked that only the source has changed since.
        footprint: The footprint of that pass.
        stamp: The stamp that the index must have.
        credential: The key of the digests in the index.
        read_ledger: Returns the state of the ledger, with the ownership of some objects only.
    """

    last_plan: Plan
    footprint: Footprint
    stamp: str
    credential: SecretStr | None
    read_ledger: Callable[[Collection[str]], Awaitable[LedgerState]]


@dataclass(slots=True)
class NarrowPlan:
    """The result of a narrow plan.

    Attributes:
        facts: The facts of the index, at the source's present revision. :meth:`update_index` stores them.
        plan: The saved plan, with the report of the last pass. None if the changed rows need no write.
        updates: What that plan writes, as in ``Footprint``.
    """

    facts: Facts
    changed_rows: Sequence[ChangedRows]
    edits: Sequence[Edit]
    plan: Plan | None = None
    updates: dict[str, FoundValues] = field(default_factory=dict)

    def update_index(self, directory: Path) -> str:
        """Store the changed rows once the plan is applied, and return the new stamp. See :meth:`Index.commit`.

        The written objects stay as they were, until the next pass has found the writes in Infrahub.
        """
        with closing(_open_index(directory, self.facts.stamp)) as index:
            index.facts = self.facts
            for changed in self.changed_rows:
                changed.save(index)
            for edit in self.edits:
                index.update_record(edit.new)
            return index.commit()


def _open_index(directory: Path, stamp: str) -> Index:
    index = Index.open(directory, stamp)
    if index is None:
        raise WholePlanRequiredError("the index cannot be used")
    return index


async def make_narrow_plan(
    loaded: LoadedConfiguration, request: PlanRequest, narrow: NarrowRequest, source_context: SourceContext
) -> NarrowPlan:
    """Plan the changed rows of a source, and write a run directory if they need a write.

    Raises:
        SyncBusyError: Another process is planning this sync.
        WholePlanRequiredError: Anything else has gone wrong. A whole plan reports it, with the right row numbers.
    """
    with open_run(loaded.config.name, request) as run:
        run.cache_policy = CachePolicy(run.directory.parent, request.clock(), full_resync_every=0)
        result = None
        try:
            with closing(_open_index(run.directory.parent, narrow.stamp)) as index:
                async with open_sync(run, loaded, source_context) as sync:
                    result = await _NarrowPlanner(run, sync, index, narrow).plan()
        except FullReadRequiredError as error:
            raise WholePlanRequiredError(error.reason) from error
        except sqlite3.Error as error:
            raise WholePlanRequiredError("the index cannot be used") from error
        except ApplyLedgerError as error:
            raise WholePlanRequiredError("the changed rows may have a problem") from error
        finally:
            if result is None or result.plan is None:
                shutil.rmtree(run.directory, ignore_errors=True)
        return result


class _NarrowPlanner:
    def __init__(self, run: PlanningRun, sync: OpenSync, index: Index, narrow: NarrowRequest) -> None:
        self._run = run
        self._sync = sync
        self._index = index
        self._narrow = narrow

    async def plan(self) -> NarrowPlan:
        in_thread, mapping = self._run.reporter.run_in_thread, self._sync.mapping
        changed_rows, extracted = await in_thread(self._read_changed_rows)
        edits = find_edits(self._sync, self._index, changed_rows, extracted)
        result = NarrowPlan(self._index.facts, changed_rows, edits)
        if not edits:
            return result

        guards.require_plain_edits(mapping, self._index.facts, edits)
        excerpt = collect_excerpt(self._index, mapping, edits)
        decisions = await self._read_ledger(excerpt)
        # The excerpt has no excluded row, and the authors of changes are found by the ids of all rows.
        extracted = replace(extracted, exclusions=Exclusions(mapping), endpoint_ids=self._read_logged_ids())

        run = self._run
        run.destination_cache = ExcerptReader(run.request.reader, excerpt)
        with SnapshotSet(run.directory, mapping, extracted_at=run.request.clock()) as snapshots:
            destination = await load_destination(run.destination_cache, mapping, snapshots, lambda *_: None)
            context = await build_context(run, self._sync, extracted, destination)
            guards.require_confirmed_settings(context, self._sync)
            new_records = excerpt.build_records(edits)
            snapshots.add_source_records(new_records)
            decided = await self._plan_twice(context, excerpt.build_records(), new_records)
            result.updates = self._predict_updates(context, decided)
            guards.require_plain_updates(decided, edits, result.updates)
            guards.require_own_allowance(context, decided, decisions)
            source_snapshot = await in_thread(snapshots.close)

        if result.updates:
            log_time = await read_log_time(run, self._sync.source)
            header = build_header(self._sync, context, source_snapshot, log_time)
            decided = self._carry_report_over(decided)
            decided = await add_authors(run, self._sync, context, decided, extracted, log_time)
            result.plan = self._add_counts(await run.save(context, decided, is_narrow=True, **header))
        return result

    # The source

    def _read_changed_rows(self) -> tuple[list[ChangedRows], SourceSide]:
        sync, source_cache = self._sync, self._run.source_cache
        comparison = RowComparison(sync, self._index, RowHasher(self._narrow.credential))
        if source_cache is None:
            changed_rows = comparison.compare_files()
            extracted = extract_changed_rows(sync, changed_rows, [sync.monitor.observe])
            sync.monitor.count_rows(sync.source)
        else:
            changed_rows = comparison.compare_logged(source_cache)
            extracted = extract_changed_rows(sync, changed_rows, [])  # The monitor has seen the complete rows.
            sync.monitor.count_rows(sync.source, source_cache.changed_types)
        self._require_same_lost_columns(changed_rows)
        return changed_rows, extracted

    def _require_same_lost_columns(self, changed_rows: Sequence[ChangedRows]) -> None:
        """Require that the warnings about values which the mapping loses neither begin nor end."""
        known = self._index.facts.lost_columns
        found = self._sync.monitor.list_lost_columns()
        require(set(map(_identify, found)) <= set(map(_identify, known)), "a column that is not mapped has a value")
        # A whole plan forgets what it knew about an endpoint that it reads in full.
        read_in_full = {changed.endpoint for changed in changed_rows if changed.is_read_in_full}
        may_end = any(column.endpoint in read_in_full for column in known)
        require(not may_end, "a column that is not mapped may no longer have a value")

    def _read_logged_ids(self) -> dict[str, list[Any]]:
        endpoints = {entry.endpoint for entry in self._sync.mapping.entries}
        return {endpoint: self._index.read_row_ids(endpoint) for endpoint in endpoints}

    # The two plans

    async def _read_ledger(self, excerpt: Excerpt) -> Decisions:
        """Give the run the state of the ledger, and return the decisions that it is not given."""
        state = await self._narrow.read_ledger(excerpt.nodes)
        guards.require_no_decisions(excerpt, state.decisions, self._narrow.footprint)
        # The planner would withdraw every request whose rows it does not see. The shortcut has ruled out a restore.
        self._run.request = replace(self._run.request, ledger=replace(state, decisions=Decisions(), past_writes=None))
        return state.decisions

    async def _plan_twice(
        self, context: PlanningContext, old_records: Sequence[SourceRecord], new_records: Sequence[SourceRecord]
    ) -> DecidedPlan:
        """Return the plan of the new records, if that of the old ones is empty and reports the same."""
        before = await self._decide(context, old_records)
        require(not before.parts[0].content.changes, "a changed or linked object is not at rest")
        after = await self._decide(context, new_records)
        is_same_report = _describe_report(context, old_records, before) == _describe_report(context, new_records, after)
        require(is_same_report, "the changed rows affect the report")
        return after

    async def _decide(self, context: PlanningContext, records: Sequence[SourceRecord]) -> DecidedPlan:
        run = self._run
        decided = await decide_plan(context, records, run.request, run.reporter, lineage=self._sync.lineage)
        part, *held_parts = decided.parts
        require(not (held_parts or part.holds or part.waived), "a change needs a decision")
        has_news = decided.problems or decided.removals or decided.needs_second_pass or decided.matches.doubts
        require(not has_news, "a changed or linked row has a problem")
        return decided

    def _predict_updates(self, context: PlanningContext, decided: DecidedPlan) -> dict[str, FoundValues]:
        footprint = build_footprint(context, decided, fields={})
        if footprint is None or footprint.open_nodes:
            raise WholePlanRequiredError("a change is not a plain update")
        return footprint.updates

    # The report

    def _carry_report_over(self, decided: DecidedPlan) -> DecidedPlan:
        """Return a plan that reports what the last pass did about all other rows."""
        run, last = self._run, self._narrow.last_plan
        run.warnings = list(last.warnings)
        run.details.filtered_rows = last.filtered_rows
        run.details.source_rows = last.source_rows
        return replace(
            decided,
            problems=last.findings,
            omissions=last.omissions,
            warnings=[],
            waits_for=next(iter(last.repeated_requests), None),
        )

    def _add_counts(self, plan: Plan) -> Plan:
        """Return the summary of a plan as if it had all objects, apart from those whose changes are in a request."""
        last = self._narrow.last_plan
        updated = plan.counts["update"]
        counts = last.counts | {"create": 0, "update": updated, "none": last.counts["none"] - updated}
        if last.holds:  # Without a safe plan beside it, the request itself was the report.
            counts["remove"] = 0
        return plan.model_copy(
            update={"counts": counts, "conflicts": last.conflicts, "dispositions": last.dispositions}
        )


def _identify(column: LostColumn) -> tuple[str, int | None, str, str]:
    return column.endpoint, column.entry, column.path, column.cause


def _describe_report(context: PlanningContext, records: Sequence[SourceRecord], decided: DecidedPlan) -> list[Any]:
    """Return all that a plan says apart from its changes, and which object each record describes."""
    lines = sorted(line.line() for line in decided.parts[0].content.other_lines)
    matched = {node_id: (row.record.position, row.source_ref) for node_id, row in decided.matches.rows_by_node.items()}
    warnings = [*decided.warnings, *warn_about_passwords(context, records, decided.matches)]
    return [lines, matched, warnings, decided.removal_warnings, decided.omissions]
