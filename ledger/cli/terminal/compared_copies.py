"""``verify --against``: where another copy of the log differs from this one."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING, Any

from ledger.app.context import open_ledger
from ledger.app.lookup import parse_url_option
from ledger.cli.terminal.invocation import run_async
from ledger.cli.terminal.output import (
    OutputFormat,
    format_timestamp,
    get_stdout_console,
    write_document,
    write_records,
    write_rows,
)
from ledger.cli.terminal.verification_record import VerificationRecord, export_subject, ledger_subject, recorded
from ledger.core.errors import UsageError
from ledger.core.exit_codes import ExitCode
from ledger.core.text import escape_text
from ledger.plan.format.describe import format_value

if TYPE_CHECKING:
    from ledger.audit.model.source import AuditSource
    from ledger.audit.verification.compare import Comparison, Difference
    from ledger.settings.installation import Settings
    from ledger.store.queries.records import BindingRow

_COLUMNS = ("change", "position", "position_there", "kind", "recorded_at", "run_id", "differs")
_SPARE = ("run_id", "recorded_at")


def compare_copies(
    settings: Settings, against: Path, export: Path | None, url: str | None, branch: str | None, form: OutputFormat
) -> int:
    """Compare the ledger, or an export, with an export of another copy; print what differs."""
    found, row = run_async(_compared(settings, against, export, url, branch))
    subject = ledger_subject(settings) if export is None else export_subject(export)
    record = recorded(f"{subject}, beside {export_subject(against)}", [], {})
    document = {"url": row.url, "branch": row.branch, **_document(found), "verification": record.document()}
    if form is OutputFormat.JSON:
        write_document(document)
    elif form is OutputFormat.NDJSON:
        write_records([document], stream="comparison")
    else:
        _print(found, row, record)
    return ExitCode.DONE if found.is_consistent else ExitCode.TAMPERED


async def _compared(
    settings: Settings, against: Path, export: Path | None, url: str | None, branch: str | None
) -> tuple[Comparison, BindingRow]:
    from contextlib import closing

    from ledger.audit.export.reader import ExportedLedger

    with closing(ExportedLedger(against)) as there:
        other = (await there.list_bindings())[0]
        _require_named(other, url, branch)
        if export is not None:
            with closing(ExportedLedger(export)) as here:
                return await _compare(here, there, other)
        async with open_ledger(settings) as ledger:
            return await _compare(ledger, there, other)


async def _compare(here: AuditSource, there: AuditSource, other: BindingRow) -> tuple[Comparison, BindingRow]:
    from ledger.audit.verification.compare import compare_copies as compared

    row = await here.get_binding(other.binding)
    if row is None:
        raise UsageError(
            checked="the binding of the export behind --against",
            expected=", ".join(str(known.binding) for known in await here.list_bindings()) or "a binding",
            found=str(other.binding),
            next_action="compare copies of one binding",
        )
    return await compared(here, row, there, other), row


def _require_named(other: BindingRow, url: str | None, branch: str | None) -> None:
    if (url is not None and parse_url_option(url) != other.url) or branch not in (None, other.branch):
        raise UsageError(
            checked="--url and --branch",
            expected=str(other.binding),
            found=f"{url or 'any url'} [{branch or 'any branch'}]",
            next_action="leave them out: the export says which binding it is of",
        )


def _document(found: Comparison) -> dict[str, Any]:
    return {
        "same": found.is_consistent,
        "compared": found.compared,
        "differences": [difference.to_dict() for difference in found.differences],
        "differences_total": found.total,
        "behind_here": found.trailing_here,
        "behind_there": found.trailing_there,
        "unreadable": found.unreadable,
    }


def _print(found: Comparison, row: BindingRow, record: VerificationRecord) -> None:
    console = get_stdout_console()

    def say(text: str, style: str = "") -> None:
        console.print(escape_text(text), style=style, soft_wrap=True)

    verdict = "the copies agree" if found.is_consistent else "THE COPIES DIFFER"
    say(f"{row.url} [{row.branch}] {verdict}  {found.compared:,} events are in both", "bold")
    if found.differences:
        rows = [_row(difference) for difference in found.differences]
        write_rows(
            rows,
            form=OutputFormat.TABLE,
            stream="comparison",
            columns=_COLUMNS,
            spare=_SPARE,
            folded=("differs",),
        )
    if found.total > len(found.differences):
        say(f"and {found.total - len(found.differences):,} more")
    for text in found.unreadable:
        say(f"not readable, and not compared from there on: {text}", "red")
    if found.trailing_here:
        say(f"this copy goes on behind the other one by {found.trailing_here:,} events")
    if found.trailing_there:
        say(f"this copy ends, and the other one goes on by {found.trailing_there:,} events", "red")
    for label, text in record.lines():
        say(f"  {label:<10}{text}")


def _row(difference: Difference) -> dict[str, Any]:
    document = difference.to_dict()
    differs = [
        f"{name}: {format_value(values['here'])} here, {format_value(values['there'])} there"
        for name, values in document["fields"].items()
    ]
    return {**document, "recorded_at": format_timestamp(document["recorded_at"]), "differs": "; ".join(differs) or None}
