"""Offline verification of an export.

In addition to the checks of a ledger, the files must match the manifest, and the query tables must match the events and
plans. Only a checkpoint signed with an independently obtained key can expose an export that was forged entirely.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import closing
from dataclasses import replace
from itertools import zip_longest
from pathlib import Path
from typing import Any

from ledger.audit.checkpoints.signed_note import MAX_NOTE_BYTES, VerifyingKey
from ledger.audit.checkpoints.verifier import TrustedCheckpoint, load_trusted_checkpoint, require_known_bindings
from ledger.audit.export import layout
from ledger.audit.export.columns import APPROVAL_COLUMNS
from ledger.audit.export.layout import describe_file, list_entries, list_files, sanitize_digest
from ledger.audit.export.logged_runs import COMMIT_COLUMNS, LoggedRuns
from ledger.audit.export.parquet import Table
from ledger.audit.export.reader import ExportedLedger
from ledger.audit.export.tables import iter_operation_rows, iter_plan_lines
from ledger.audit.export.writer import encode_event_line
from ledger.audit.model.errors import InvalidAuditFileError
from ledger.audit.model.report import COMPARE_WITH_BACKUP, Level, LevelReport, VerifyReport
from ledger.audit.model.source import Progress
from ledger.audit.verification.verify import verify_binding
from ledger.core.binding import DestinationBinding
from ledger.core.errors import Finding
from ledger.plan.table import PLAN_COLUMNS, PLAN_TABLE, ROW_GROUP_SIZE, iter_file_lines, iter_plan_rows

_EXPORT_AGAIN = "keep these files, export the ledger again, and run `apply-ledger verify --export NEW --against OLD`"


async def verify_export(
    root: Path,
    keys: Sequence[VerifyingKey],
    *,
    checkpoints: Sequence[TrustedCheckpoint] = (),
    progress: Progress | None = None,
) -> VerifyReport:
    """Verify an export.

    Args:
        root: The export folder.
        keys: Trusted public keys. Without any, the checkpoint inside the export is ignored.
        checkpoints: Additional checkpoints to compare with.
        progress: Called periodically while events are read.

    Raises:
        InvalidAuditFileError: The export cannot be read.
        CheckpointBindingError: A checkpoint belongs to another binding.
    """
    files = _check_files(root)
    exported = ExportedLedger(root)
    try:
        binding = DestinationBinding(url=exported.manifest.url, branch=exported.manifest.branch)
        row = await exported.get_binding(binding)
        bundled, skip_reason = _load_bundled_checkpoint(root, keys)
        require_known_bindings([*bundled, *checkpoints], [] if row is None else [row])
        report = await verify_binding(
            exported,
            binding,
            checkpoints=[*bundled, *checkpoints],
            progress=progress,
            keys=keys,
        )
        if skip_reason:
            report.get_level(Level.CHECKPOINTS).unchecked.append(skip_reason)
        logged, plans = LoggedRuns(exported), _list_plans(exported)
        tables = _check_tables(exported, logged, plans, report.events)
        _check_unreferenced_files(exported, logged, plans, files)
        levels = (*report.levels, files, tables)
        for level in levels:
            level.findings = [_adapt_next_action(finding) for finding in level.findings]
        return replace(report, levels=levels)
    finally:
        exported.close()


def _adapt_next_action(finding: Finding) -> Finding:
    """Replace the advice to stop the writers, which does not apply to an export."""
    return (
        finding.model_copy(update={"next_action": _EXPORT_AGAIN})
        if finding.next_action == COMPARE_WITH_BACKUP
        else finding
    )


def _load_bundled_checkpoint(root: Path, keys: Sequence[VerifyingKey]) -> tuple[list[TrustedCheckpoint], str]:
    path = layout.find_file(root, layout.CHECKPOINT)
    if path is None:
        return [], "the export contains no checkpoint"
    if not keys:
        return [], f"the signature of {layout.CHECKPOINT}: no public key was given (--key)"
    with path.open("rb") as file:
        return [load_trusted_checkpoint(file.read(MAX_NOTE_BYTES + 1), layout.CHECKPOINT, keys)], ""


def _check_files(root: Path) -> LevelReport:
    report = LevelReport(Level.FILES)
    listed = {file.path: file for file in layout.read_manifest(root).files}
    present = {path.relative_to(root).as_posix(): (path, regular) for path, regular in list_entries(root)}
    present.pop(layout.MANIFEST, None)
    for name in sorted(listed.keys() | present.keys()):
        report.checked += 1
        path, regular = present.get(name, (root, True))
        if not regular:
            _report_file(report, name, "is not a regular file", "a regular file", "a link or special file")
        elif name not in present:
            _report_file(report, name, "is missing", f"a file with sha256 {listed[name].sha256}", "none")
        elif name not in listed:
            _report_file(report, name, "is not listed in the manifest", "only listed files", "an extra file")
        elif (actual := describe_file(root, path)) != listed[name]:
            expected = f"{listed[name].bytes:,} bytes with sha256 {listed[name].sha256}"
            details = f"{actual.bytes:,} bytes with sha256 {actual.sha256}"
            _report_file(report, name, "does not match the manifest", expected, details)
    return report


def _report_file(report: LevelReport, name: str, problem: str, expected: str, found: str) -> None:
    message = f"The export's file {name} {problem}."
    report.add("ExportFileMismatch", message, checked=f"the file {name}", expected=expected, found=found)


def _check_unreferenced_files(
    exported: ExportedLedger, logged: LoggedRuns, plans: Sequence[str], report: LevelReport
) -> None:
    """Report files that no event or plan refers to, because a reader could mistake them for verified data."""
    referenced = {
        layout.EVENTS_TABLE,
        layout.EVENTS_LINES,
        layout.RUNS_TABLE,
        layout.OPERATIONS_TABLE,
        layout.CHECKPOINT,
        *(f"{layout.PLANS}/{checksum}/{name}" for checksum in plans for name in layout.PLAN_FILES),
        *(f"{layout.DETAILS}/{sha256}" for sha256 in logged.details),
    }
    for path in list_files(exported.root):
        name = path.relative_to(exported.root).as_posix()
        if name not in referenced:
            _report_file(report, name, "does not belong to any event or plan", "only referenced files", "an extra file")
    report.finish()


def _check_tables(exported: ExportedLedger, logged: LoggedRuns, plans: Sequence[str], events: int) -> LevelReport:
    """Recompute every derived row and report the first difference in each table."""
    report, root = LevelReport(Level.TABLES), exported.root
    rows = logged.iter_rows()
    _compare(report, layout.RUNS_TABLE, map(_select_commit_columns, exported.runs.iter_rows()), rows)
    deque(rows, maxlen=0)  # Exhaust the iterator even after a difference, to complete logged.details.
    _compare(report, layout.OPERATIONS_TABLE, exported.operations.iter_rows(), iter_operation_rows(root, plans))
    for checksum in plans:
        name = f"{layout.PLANS}/{sanitize_digest(checksum)}/{PLAN_TABLE}"
        lines, coverage = (
            iter_plan_lines(root, checksum, part) for part in (layout.PLAN_OPERATIONS, layout.PLAN_COVERAGE)
        )
        _compare(report, name, _read_plan_table(root, name), iter_plan_rows(lines, coverage))
    if (path := layout.find_file(root, layout.EVENTS_LINES)) is not None:
        _compare(report, layout.EVENTS_LINES, iter_file_lines(path), map(encode_event_line, exported.iter_all_events()))
    manifest = exported.manifest
    _compare(report, f"the list of plans in {layout.MANIFEST}", manifest.plans, plans)
    _compare(report, f"the number of events in {layout.MANIFEST}", [manifest.events], [events])
    report.finish()
    return report


def _list_plans(exported: ExportedLedger) -> list[str]:
    """Return the checksums of the plans in the runs table."""
    return sorted({row["stored_checksum"] for row in exported.runs.iter_rows() if row["stored_checksum"] is not None})


def _compare(report: LevelReport, name: str, actual: Iterable[Any], expected: Iterable[Any]) -> None:
    for number, (actual_row, expected_row) in enumerate(zip_longest(actual, expected)):
        report.checked += 1
        if actual_row != expected_row:
            report.add(
                "ExportTableMismatch",
                f"The export's events and plans do not match {name}.",
                checked=f"row {number + 1:,} of {name}",
                expected="the row derived from the events and plans" if expected_row is not None else "no more rows",
                found="a different row" if actual_row is not None else "no row",
            )
            return


def _read_plan_table(root: Path, name: str) -> Iterator[Mapping[str, Any]]:
    """Yield the rows of a plan's table. An unreadable table yields an empty row, which is reported as a mismatch."""
    try:
        table = Table(root, name, PLAN_COLUMNS, max_group_size=ROW_GROUP_SIZE)
    except InvalidAuditFileError:
        yield {}
        return
    with closing(table):
        try:
            yield from table.iter_rows()
        except InvalidAuditFileError:
            yield {}


def _select_commit_columns(row: Mapping[str, Any]) -> dict[str, Any]:
    return {name: row.get(name) for name in (*COMMIT_COLUMNS, *APPROVAL_COLUMNS)}
