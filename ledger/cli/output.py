"""Helpers that print tables, JSON, errors and progress for the command line.

Data goes to stdout in the requested format. Messages and progress go to stderr.
"""

import json
import os
import sys
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, redirect_stdout
from contextvars import ContextVar
from datetime import UTC, datetime
from enum import StrEnum
from typing import Any, TextIO

from rich.cells import cell_len
from rich.console import Console
from rich.progress import (
    BarColumn,
    MofNCompleteColumn,
    Progress,
    ProgressColumn,
    Task,
    TaskID,
    TextColumn,
    TimeRemainingColumn,
)
from rich.table import Table
from rich.text import Text

from ledger.app.context import ProgressCallback
from ledger.cli.console import MessageConsole
from ledger.core.errors import ApplyLedgerError, ErrorGroup, Finding, format_sentence
from ledger.core.text import escape_json, escape_text, format_count, format_rate, split_sentences
from ledger.plan.report import Problem
from ledger.review.summary import format_problem

STREAM_VERSION = 1
PIPE_WIDTH = 250
NO_WRAP_COLUMNS = frozenset({"run", "run_id", "operation_id", "token_id", "kind", "position", "state"})
HEADINGS = {
    "skipped": "left alone",
    "writer_epoch": "epoch",
    "operation_id": "operation",
    "run_id": "run",
    "recorded_at": "recorded",
    "last_check": "last sync",
    "next_pass": "next sync",
}
_COLUMN_GAP = 2
_MIN_FOLDED_WIDTH = 24
_MAX_PADDED_WIDTH = 80

stderr = MessageConsole(stderr=True, highlight=False, markup=False, soft_wrap=True)
"""The console for messages."""

LINE_INTERVAL = 10.0
"""Seconds between two progress lines when stderr is not a terminal."""

_reserved_stdout: ContextVar[TextIO] = ContextVar("reserved_stdout")


class OutputFormat(StrEnum):
    """The format of the data on stdout."""

    TABLE = "table"
    JSON = "json"
    NDJSON = "ndjson"


@contextmanager
def reserve_stdout() -> Iterator[None]:
    """Redirect other output to stderr, so that a source plug-in or its subprocesses cannot corrupt the data."""
    with ExitStack() as stack:
        stdout = get_stdout()
        if stdout is sys.__stdout__ and sys.__stderr__ is not None:
            stdout = stack.enter_context(_divert_descriptor(stdout, to=sys.__stderr__))
        stack.callback(_reserved_stdout.reset, _reserved_stdout.set(stdout))
        stack.enter_context(redirect_stdout(sys.stderr))
        yield


@contextmanager
def _divert_descriptor(stream: TextIO, *, to: TextIO) -> Iterator[TextIO]:
    """Redirect the file descriptor of ``stream`` to ``to``, and yield a new stream for the original target."""
    stream.flush()
    descriptor = stream.fileno()
    with open(os.dup(descriptor), "w", encoding=stream.encoding, errors=stream.errors) as original:
        os.dup2(to.fileno(), descriptor)
        try:
            yield original
        finally:
            os.dup2(original.fileno(), descriptor)


def get_stdout() -> TextIO:
    """Return the stream for data, also inside :func:`reserve_stdout`."""
    return _reserved_stdout.get(sys.stdout)


def get_stdout_console() -> Console:
    """Return a console for tables, as wide as the terminal or ``PIPE_WIDTH`` in a pipe."""
    stdout = get_stdout()
    return MessageConsole(file=stdout, highlight=False, markup=False, width=None if stdout.isatty() else PIPE_WIDTH)


def format_time(value: datetime | None) -> str:
    """Return a time in UTC as ISO 8601, to the second. None becomes a question mark."""
    return "?" if value is None else f"{value.astimezone(UTC):%Y-%m-%dT%H:%M:%SZ}"


def shorten_timestamp(timestamp: str | None) -> str:
    """Shorten an ISO 8601 timestamp in UTC to whole seconds. None becomes an empty string."""
    return f"{timestamp[:19]}Z" if timestamp else ""


def write_document(document: Mapping[str, Any] | Sequence[Any]) -> None:
    """Write one indented JSON document, in which terminal control characters are escaped."""
    get_stdout().write(escape_json(json.dumps(document, indent=2, ensure_ascii=False)) + "\n")


def write_records(records: Iterable[Mapping[str, Any]], *, stream: str) -> None:
    """Write an NDJSON stream: a header, then one record per line."""
    write_stream_header(stream)
    for record in records:
        write_record_line(record)


def write_stream_header(stream: str) -> None:
    """Write the first line of an NDJSON stream, which gives its name and version."""
    write_record_line({"stream": stream, "version": STREAM_VERSION})


def write_record_line(record: Mapping[str, Any]) -> None:
    """Write one record of an NDJSON stream."""
    get_stdout().write(escape_json(json.dumps(record, ensure_ascii=False, separators=(",", ":"))) + "\n")


def write_result(record: Mapping[str, Any], output: OutputFormat, *, stream: str) -> None:
    """Write a single result as JSON or NDJSON. Write nothing for the table format, which each command prints itself."""
    if output is OutputFormat.JSON:
        write_document(record)
    elif output is OutputFormat.NDJSON:
        write_records([record], stream=stream)


def write_rows(
    rows: Sequence[Mapping[str, Any]],
    output: OutputFormat,
    *,
    stream: str,
    columns: Sequence[str] = (),
    spare: Sequence[str] = (),
) -> None:
    """Write a list of rows. JSON and NDJSON have all keys. For a table, see :func:`print_table`."""
    if output is OutputFormat.JSON:
        write_document(list(rows))
    elif output is OutputFormat.NDJSON:
        write_records(rows, stream=stream)
    else:
        print_table(rows, columns, spare=spare)


def print_table(
    rows: Sequence[Mapping[str, Any]], columns: Sequence[str], *, spare: Sequence[str] = (), folded: Sequence[str] = ()
) -> None:
    """Print rows as a table that fits the terminal.

    Args:
        rows: One mapping per row.
        columns: The keys to show.
        spare: Columns to drop, in this order, if the terminal is too narrow.
        folded: Columns to wrap before any column is dropped.
    """
    console = get_stdout_console()
    widths = _measure_columns(rows, columns)
    visible = _select_columns(widths, spare, folded, console.width)
    folded_widths = _allocate_widths(widths, visible, folded, console.width)
    table = Table(box=None, pad_edge=False, header_style="bold")
    for column in visible:
        table.add_column(
            _get_heading(column),
            overflow="fold",
            justify="right" if rows and all(isinstance(row.get(column), int) for row in rows) else "left",
            no_wrap=column in NO_WRAP_COLUMNS,
            max_width=folded_widths.get(column),  # With a fixed width, older versions of rich squeeze the others.
        )
    for row in rows:
        table.add_row(*(Text(_format_cell(row.get(column))) for column in visible))
    console.print(table)
    hidden = [_get_heading(column) for column in columns if column not in visible]
    if hidden:
        stderr.print(f"too narrow for {', '.join(hidden)}; use a wider terminal or --output json", style="dim")


def print_long_table(rows: Sequence[Mapping[str, Any]], columns: Sequence[str], *, folded: Sequence[str] = ()) -> None:
    """Print a table as :func:`print_table` does at a terminal, and with one whole line for each row elsewhere.

    Rich takes about a millisecond to lay out a row, which is too long for a file with all changes of a ledger.
    """
    stdout = get_stdout()
    if stdout.isatty():
        print_table(rows, columns, folded=folded)
        return
    widths = _measure_columns(rows, columns)
    headings = {column: _get_heading(column) for column in columns}
    for row in (headings, *rows):
        line = ""
        for column in columns:
            text = _format_cell(row.get(column))
            padding = max(min(widths[column], _MAX_PADDED_WIDTH) - cell_len(text), 0)
            line += text + " " * (padding + _COLUMN_GAP)
        stdout.write(line.rstrip(" ") + "\n")


def fits_terminal(rows: Sequence[Mapping[str, Any]], columns: Sequence[str], *, folded: Sequence[str] = ()) -> bool:
    """Return whether :func:`print_table` can show these columns while it wraps only the ``folded`` ones."""
    widths = _fold_columns(_measure_columns(rows, columns), folded)
    return _measure_row(widths, columns) <= get_stdout_console().width


def _measure_columns(rows: Sequence[Mapping[str, Any]], columns: Sequence[str]) -> dict[str, int]:
    widths = {}
    for column in columns:
        texts = [_get_heading(column), *(_format_cell(row.get(column)) for row in rows)]
        widths[column] = max(cell_len(text) for text in texts)
    return widths


def _fold_columns(widths: Mapping[str, int], folded: Sequence[str]) -> dict[str, int]:
    return {name: min(width, _MIN_FOLDED_WIDTH) if name in folded else width for name, width in widths.items()}


def _select_columns(widths: Mapping[str, int], spare: Sequence[str], folded: Sequence[str], limit: int) -> list[str]:
    """Return the visible columns, dropping spare ones until the table fits into ``limit``."""
    minimum = _fold_columns(widths, folded)
    visible = list(widths)
    for column in spare:
        if column in visible and _measure_row(minimum, visible) > limit:
            visible.remove(column)
    return visible


def _allocate_widths(
    widths: Mapping[str, int], visible: Sequence[str], folded: Sequence[str], limit: int
) -> dict[str, int]:
    """Divide the space that the other columns leave among the folded ones, narrowest first."""
    names = sorted((name for name in visible if name in folded), key=lambda name: widths[name])
    available = limit - _measure_row(widths, visible) + sum(widths[name] for name in names)
    allocated: dict[str, int] = {}
    for index, name in enumerate(names):
        allocated[name] = min(widths[name], max(_MIN_FOLDED_WIDTH, available // (len(names) - index)))
        available -= allocated[name]
    return allocated


def _measure_row(widths: Mapping[str, int], columns: Sequence[str]) -> int:
    return sum(widths[name] + _COLUMN_GAP for name in columns) - _COLUMN_GAP


def _get_heading(column: str) -> str:
    return HEADINGS.get(column, column.replace("_", " "))


def _format_cell(value: Any) -> str:
    match value:
        case None:
            return "–"
        case bool():
            return "yes" if value else "no"
        case int():
            return f"{value:,}"
        case str():
            return escape_text(value)
        case _:
            return escape_text(json.dumps(value, ensure_ascii=False))


def print_error(error: ApplyLedgerError, *, console: Console = stderr) -> None:
    """Print the findings of an error. A group ends with its own message and next step."""
    findings = error.findings
    print_findings(findings, console=console)
    closing = []
    printed_messages = {finding.message for finding in findings}
    if isinstance(error, ErrorGroup) and error.message and error.message not in printed_messages:
        closing.append(error.message)
    if error.next_action not in {finding.next_action for finding in findings}:
        closing.append(format_sentence(error.next_action))
    if closing:
        console.print(Text(" ".join(closing), style="bold"), soft_wrap=True)
    if len(findings) > 1:
        console.print(Text(f"{len(findings):,} problems", style="dim"), soft_wrap=True)


def print_findings(findings: Iterable[Finding], *, console: Console = stderr) -> None:
    """Print the message and next step of each finding. Findings with the same cause share their next step."""
    groups: dict[tuple[str, ...], list[Finding]] = {}
    for finding in findings:
        if isinstance(finding, Problem):
            print_problem(finding, label="error", console=console)
            if finding.checked:
                _print_checks([finding], console)
            continue
        cause = (finding.code, finding.expected, finding.found, finding.next_action)
        groups.setdefault(cause, []).append(finding)
    for group in groups.values():
        if group[0].checked:
            _print_refusal(group, console)
            continue
        for finding in group:
            console.print(Text.assemble(("error: ", "bold red"), (finding.message, "bold")))
        _print_details(split_sentences(format_sentence(group[0].next_action)), console)


def print_problem(problem: Problem, *, label: str = "problem", console: Console = stderr) -> None:
    """Print a problem with its examples and advice."""
    message, *details = format_problem(problem)
    console.print(Text.assemble((f"{label}: ", "bold red"), message))
    for line in details:
        console.print(Text.assemble("  ", line))


def _print_refusal(group: Sequence[Finding], console: Console) -> None:
    """Print findings that differ only in what was checked, with what was expected and found (G11)."""
    first, *others = group
    count = f" ({len(others):,} more like this)" if others else ""
    console.print(Text.assemble(("error: ", "bold red"), (first.message, "bold"), count))
    _print_details(split_sentences(format_sentence(first.next_action)), console)
    _print_checks(group, console)


def _print_checks(group: Sequence[Finding], console: Console) -> None:
    first, *others = group
    details = [("code", first.code), ("checked", first.checked)]
    details += [("", other.checked) for other in others]
    details += [("expected", first.expected), ("found", first.found)]
    for label, text in details:
        console.print(Text(f"    {label:<9}{text}", style="dim"))


def _print_details(sentences: Iterable[str], console: Console) -> None:
    for sentence in sentences:
        console.print(Text(f"  {sentence}"))


def print_warning(message: str) -> None:
    """Print a warning, with each sentence after the first on an indented line."""
    headline, *details = split_sentences(message)
    stderr.print(Text.assemble(("warning: ", "yellow"), headline))
    _print_details(details, stderr)


def print_next(step: str) -> None:
    """Print the command to run next. The remark in ``COMMAND   (REMARK)`` goes below it if the terminal is narrow."""
    command, remark = step, ""
    if stderr.file.isatty() and cell_len(f"next: {step}") > stderr.width:
        command, _, remark = step.partition("   (")
    stderr.print(Text.assemble(("next: ", "dim"), (command, "bold")), no_wrap=True)
    if remark:
        stderr.print(f"      ({remark}", style="dim")


def print_line(text: str, style: str = "", *, no_wrap: bool = False) -> None:
    """Print one line of a result to stdout, escaped. With ``no_wrap``, it stays one line at a terminal too."""
    get_stdout_console().print(Text(escape_text(text), style=style), soft_wrap=True, no_wrap=no_wrap)


# Progress: a bar on a terminal, and a line every ten seconds elsewhere


class TerminalReporter:
    """The reporter of the command line."""

    def info(self, message: str) -> None:
        """Print a notice."""
        stderr.print(message)

    def warning(self, message: str) -> None:
        """Print a warning."""
        print_warning(message)

    @contextmanager
    def progress(self, unit: str) -> Iterator[ProgressCallback]:
        """Show progress while the block runs. ``unit`` names what is counted, as a regular plural."""
        if not stderr.is_terminal:
            yield _ProgressLines(unit).report
            return
        columns = (TextColumn("{task.description}"), BarColumn(24), MofNCompleteColumn(), _RateColumn())
        with Progress(*columns, TimeRemainingColumn(), console=stderr, transient=True) as bars:
            yield _ProgressBars(bars).report


class _RateColumn(ProgressColumn):
    def render(self, task: Task) -> Text:
        return Text(f"{format_rate(task.speed or 0)}/s", style="dim")


class _ProgressBars:
    def __init__(self, bars: Progress) -> None:
        self._bars = bars
        self._tasks: dict[str, TaskID] = {}

    def report(self, phase: str, done: int, total: int | None) -> None:
        if phase not in self._tasks:
            self._tasks[phase] = self._bars.add_task(phase, total=total, completed=done)
        self._bars.update(self._tasks[phase], completed=done, total=total)


class _ProgressLines:
    def __init__(self, unit: str) -> None:
        self._noun = unit.removesuffix("s")
        self._starts: dict[str, tuple[float, int]] = {}
        self._printed_at = time.monotonic()

    def report(self, phase: str, done: int, total: int | None) -> None:
        now = time.monotonic()
        started_at, done_at_start = self._starts.setdefault(phase, (now, done))
        if now - self._printed_at < LINE_INTERVAL:
            return
        self._printed_at = now
        count = format_count(done, self._noun) if total is None else f"{done:,} of {format_count(total, self._noun)}"
        rate = _format_estimate(done - done_at_start, None if total is None else total - done, now - started_at)
        stderr.print(f"{phase}: {count}{rate}", style="dim")


def _format_estimate(done: int, remaining: int | None, seconds: float) -> str:
    """Format the rate and the remaining time. The first second is too short for an estimate."""
    if seconds < 1.0 or done <= 0:  # The count falls if the planner repeats a phase.
        return ""
    rate = done / seconds
    time_left = "" if remaining is None else f", about {max(remaining, 0) / rate:,.0f} s to go"
    return f", {format_rate(rate)}/s{time_left}"
