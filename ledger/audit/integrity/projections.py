"""Verify that the projections, which are the tables derived from the event log, match the log (G9, ADR 0026).

For example, a log has 120 events, and the tables are up to date as far as event 117. Somebody has edited the ``actor``
column of a run. Verification finds the edit in three steps:

1. One short transaction copies the tables, and records the event numbers 120 and 117. Writers are not blocked.
2. The 120 events and their plans are loaded into a temporary database. The tables are rebuilt there from the first 117
   events.
3. The copied tables are compared with the rebuilt tables. The report names the edited row of ``ledger.run``, and the
   column ``actor``.

All branches of an Infrahub server are verified together, because branching and merging make their tables depend on each
other.
"""

import asyncio
import json
from collections.abc import Mapping, Sequence
from functools import partial

from ledger.audit.integrity import Progress
from ledger.audit.integrity.records import parse_commit
from ledger.audit.integrity.results import Check, LogHead, VerifyReport, describe_row
from ledger.audit.integrity.runs import PlanFiles
from ledger.audit.integrity.verify import LogReader, read_stored_log
from ledger.core.errors import TamperingError
from ledger.database.errors import LedgerUnavailableError, StoreError
from ledger.events.commit import PlanCommit
from ledger.plan.canonical import object_key
from ledger.plan.manifest import encode_checksum_body
from ledger.projections.page import PAGE_SIZE
from ledger.store.ledger import Ledger
from ledger.store.snapshots import RELATIONS, Relation, Snapshot, SnapshotBinding
from ledger.store.temporary import DifferingRow, TemporaryLedger, open_temporary_ledger

_LISTED_ROWS = 20
"""The limit for one relation and binding, so that one table does not crowd the others out of a report."""


async def verify_projections(ledger: Ledger, reports: Sequence[VerifyReport], progress: Progress | None = None) -> None:
    """Compare the tables with the logs that ``reports`` cover, and add the results to the reports. This only reads.

    A server is left out if one of its logs has failed verification, because that leaves nothing to compare with.

    Raises:
        StoreError: The temporary database cannot be started or is full, or a relation cannot be read.
    """
    damaged_urls = {report.url for report in reports if not report.is_intact}
    urls = {report.url for report in reports} - damaged_urls
    reports = [report for report in reports if report.url in urls]
    if not reports:
        return
    async with open_temporary_ledger() as expected:
        await expected.prepare_for_comparison()
        complete = {
            relation: await expected.snapshots.list_columns(relation) for relation in RELATIONS if relation.is_complete
        }
        async with ledger.snapshots.take(urls, complete) as snapshot:
            try:
                await _load_snapshot(expected, ledger, snapshot.bindings, progress)
            except TamperingError as error:
                reports[0].add_problem(Check.TABLES, None, error.message)
                return
            for relation in complete:
                await _compare(expected, snapshot, relation, reports)
            _check_cursors(snapshot.bindings, reports)

        # These are read after the loading, which also finds the plans that a writer has stored since the snapshot.
        others = {
            relation: await expected.snapshots.list_columns(relation)
            for relation in RELATIONS
            if not relation.is_complete
        }
        async with ledger.snapshots.take(urls, others) as snapshot:
            for relation in others:
                await _compare(expected, snapshot, relation, reports)


async def load_logs(
    ledger: TemporaryLedger,
    read_log: LogReader,
    heads: Mapping[int, LogHead],
    positions: Mapping[int, int],
    progress: Progress | None,
) -> None:
    """Load logs and their plans up to ``heads``, and fold them up to ``positions``. Both are by binding ID.

    Raises:
        TamperingError: A log has something that apply-ledger would not have recorded.
        LedgerUnavailableError: A database is unreachable or full.
    """
    try:
        for binding_id, head in heads.items():
            await _load_log(ledger, binding_id, head, read_log)
        await ledger.derive_tables(positions, progress)
    except LedgerUnavailableError:
        raise
    except (StoreError, ValueError, LookupError, TypeError, AttributeError) as exc:
        # The fold relies on what admission has checked, and a forged log can lack that. Such errors can quote values.
        reason = exc.message if isinstance(exc, StoreError) else "An event or a plan is malformed."
        raise TamperingError(
            f"The derived tables cannot be computed from the log. {reason}", next_action="compare the log with a backup"
        ) from exc


async def _load_snapshot(
    expected: TemporaryLedger, ledger: Ledger, bindings: Sequence[SnapshotBinding], progress: Progress | None
) -> None:
    heads = {
        row.id: LogHead(url=row.url, branch=row.branch, head_position=row.head_position, head_hash=row.head_hash.hex())
        for row in bindings
    }
    cursors = {row.id: min(row.cursor, row.head_position) for row in bindings if row.cursor is not None}
    await load_logs(expected, partial(read_stored_log, ledger), heads, cursors, progress)


async def _load_log(ledger: TemporaryLedger, binding_id: int, head: LogHead, read_log: LogReader) -> None:
    await ledger.load_binding(binding_id, head.url, head.branch, head.head_position, bytes.fromhex(head.head_hash))
    events, load_plan = await read_log(head)
    page = []
    async for event in events:
        commit = parse_commit(event)
        if commit and (files := await load_plan(commit.run_id)):
            await _load_plan(ledger, binding_id, commit, files)
        page.append(event)
        if len(page) == PAGE_SIZE:
            await ledger.load_events(binding_id, page)
            page = []
    await ledger.load_events(binding_id, page)


async def _load_plan(ledger: TemporaryLedger, binding_id: int, commit: PlanCommit, files: PlanFiles) -> None:
    """Store a plan. Its lookup columns are derived again, because no hash covers them."""
    operations = map(json.loads, files.operations)
    keys = await asyncio.to_thread(lambda: [object_key(item["kind"], item["identity"]) for item in operations])
    await ledger.plans.store_content(
        checksum=commit.plan_checksum,
        body=encode_checksum_body(json.loads(files.manifest)),
        lines=files.operations,
        object_keys=keys,
        coverage=files.coverage,
        claims=files.claims,
    )
    await ledger.plans.store_artifact(
        binding_id=binding_id,
        run_id=commit.run_id,
        checksum=commit.plan_checksum,
        source=commit.source,
        manifest=files.manifest,
        digest=commit.artifact_digest,
    )


async def _compare(
    expected: TemporaryLedger, snapshot: Snapshot, relation: Relation, reports: Sequence[VerifyReport]
) -> None:
    if relation not in snapshot.rows:
        reports[0].add_problem(Check.TABLES, None, f"ledger.{relation.name} is missing, or its columns were changed.")
        return
    own_reports = _match_reports(snapshot.bindings, reports)
    for row in await expected.compare_rows(relation, snapshot.rows[relation], limit=_LISTED_ROWS):
        key = row.key
        if row.binding_id is not None and (row.binding_id not in own_reports or not key):
            key = {"binding_id": str(row.binding_id), **key}
        report = own_reports.get(row.binding_id, reports[0])
        report.add_problem(
            Check.TABLES, None, f"{describe_row(f'ledger.{relation.name}', key)} {_describe_fault(row)}."
        )
        report.problem_count += row.omitted


def _describe_fault(row: DifferingRow) -> str:
    if not row.is_found:
        return "is missing"
    if not row.is_expected:
        return "cannot be derived from the log"
    return f"differs from the log in {', '.join(row.columns)}"


def _check_cursors(bindings: Sequence[SnapshotBinding], reports: Sequence[VerifyReport]) -> None:
    own_reports = _match_reports(bindings, reports)
    for binding in bindings:
        report = own_reports.get(binding.id)
        if report is None:
            continue
        cursor = binding.cursor or 0
        report.tables_position = min(cursor, report.head_position)
        if cursor < binding.due_position:  # Rows that were removed together with the cursor match the log up to there.
            report.add_problem(
                Check.TABLES,
                None,
                f"The derived tables end at event {cursor:,} and lack the run that ended with event"
                f" {binding.due_position:,}, "
                "although no writer is running. Either the tables were reset to an earlier state,"
                " or the writer failed before updating them.",
            )


def _match_reports(
    bindings: Sequence[SnapshotBinding], reports: Sequence[VerifyReport]
) -> dict[int | None, VerifyReport]:
    by_address = {(report.url, report.branch): report for report in reports}
    return {row.id: by_address[row.url, row.branch] for row in bindings if (row.url, row.branch) in by_address}
