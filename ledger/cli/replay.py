"""The ``replay`` command."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Callable, Mapping, Sequence
from contextlib import aclosing
from dataclasses import replace
from typing import Annotated, Any, TypeVar

import typer

from ledger.app import history
from ledger.app.context import Context
from ledger.app.history import ChangeRecord, EventFilter, StateRecord
from ledger.audit.bounds import Bound, parse_bound
from ledger.audit.lookup import parse_selector
from ledger.audit.records import event_to_dict
from ledger.cli.invocation import call_app
from ledger.cli.options import MAX_LIMIT, BranchOption, OutputOption, UrlOption, allow_only, require_with
from ledger.cli.output import (
    OutputFormat,
    format_timestamp,
    stderr,
    write_document,
    write_record_line,
    write_rows,
    write_stream_header,
)
from ledger.core.exit_codes import ExitCode
from ledger.core.text import escape_text
from ledger.plan.describe import escape_name, format_name

T = TypeVar("T")
DEFAULT_TABLE_ROWS = 50
_COLUMNS = {
    "events": (
        "position",
        "recorded_at",
        "kind",
        "run_id",
        "operation_id",
        "ordinal",
        "attempt",
        "writer_epoch",
        "details",
    ),
    "state": ("name", "kind", "position", "recorded_at", "run_id", "in_doubt", "fields"),
    "state-diff": ("change", "name", "kind", "position", "recorded_at", "run_id", "fields"),
}
_ORIGIN_KEYS = ("source", "actor", "reason", "remainder", "superseded_by", "withdrawn_by")

RunOption = Annotated[str | None, typer.Option("--run", help="Only the events of this run.")]
OperationOption = Annotated[str | None, typer.Option("--operation", help="Only the events of this operation.")]
KindOption = Annotated[str | None, typer.Option("--kind", help="The object kind, for --state, --diff or --identity.")]
IdentityOption = Annotated[
    list[str] | None,
    typer.Option("--identity", metavar="NAME", help="Only this object: its name, node id or a FIELD=VALUE pair."),
]
AfterOption = Annotated[int, typer.Option("--after", min=0, help="Only the events after this position.")]
FromOption = Annotated[str | None, typer.Option("--from", metavar="WHEN", help="The first event to list.")]
ToOption = Annotated[str | None, typer.Option("--to", metavar="WHEN", help="The last event to list.")]
StateOption = Annotated[bool, typer.Option("--state", help="Show the state of each object instead of events.")]
AtOption = Annotated[str | None, typer.Option("--at", metavar="WHEN", help="The last event for --state.")]
DiffOption = Annotated[
    tuple[str, str] | None,
    typer.Option("--diff", metavar="WHEN WHEN", help="Show the objects that changed in between."),
]
LimitOption = Annotated[
    int | None,
    typer.Option("--limit", min=1, max=MAX_LIMIT, help="Maximum number of records. A table shows 50 by default."),
]


def register(app: typer.Typer) -> None:
    """Add the command of this module."""
    app.command("replay")(replay)


def replay(
    context: typer.Context,
    run: RunOption = None,
    operation: OperationOption = None,
    kind: KindOption = None,
    identity: IdentityOption = None,
    url: UrlOption = None,
    branch: BranchOption = None,
    after: AfterOption = 0,
    start: FromOption = None,
    end: ToOption = None,
    state: StateOption = False,
    at: AtOption = None,
    diff: DiffOption = None,
    limit: LimitOption = None,
    output: OutputOption = OutputFormat.TABLE,
) -> int:
    """List the recorded events in order, or the object states that result from them.

    WHEN is an event position, or an ISO 8601 date or time (UTC by default).
    """
    _check_options(context)
    as_of = _parse_upper_bound(at, "--at")
    selector = replace(parse_selector(identity), kind=kind) if identity else None

    async def write(app: Context) -> None:
        if diff is not None:
            first, second = (parse_bound(text, option="--diff", upper=True) for text in diff)
            changes = history.diff(app, first, second, url=url, branch=branch, kind=kind)
            await _write_stream("state-diff", changes, ChangeRecord.to_dict, limit, output)
        elif state:
            states = history.state(app, url=url, branch=branch, at=as_of, kind=kind, selector=selector)
            await _write_stream("state", states, StateRecord.to_dict, limit, output)
        else:
            where = EventFilter(
                run=run,
                operation_id=operation,
                selector=selector,
                after=after,
                start=None if start is None else parse_bound(start, option="--from"),
                end=_parse_upper_bound(end, "--to"),
            )
            events = history.replay(app, where, url=url, branch=branch)
            await _write_stream("events", events, event_to_dict, limit, output)

    call_app(context, write)
    return ExitCode.DONE


def _check_options(context: typer.Context) -> None:
    allow_only(context, "--state", "--url", "--branch", "--kind", "--identity", "--limit", "--at")
    allow_only(context, "--diff", "--url", "--branch", "--kind", "--limit")
    require_with(context, "--at", "--state")
    require_with(context, "--kind", "--state", "--diff", "--identity")


def _parse_upper_bound(text: str | None, option: str) -> Bound | None:
    return None if text is None else parse_bound(text, option=option, upper=True)


async def _write_stream(
    stream: str,
    items: AsyncGenerator[T, None],
    to_dict: Callable[[T], dict[str, Any]],
    limit: int | None,
    output: OutputFormat,
) -> None:
    """Write up to ``limit`` items. NDJSON is written as it is read."""
    if output is OutputFormat.TABLE:
        limit = limit or DEFAULT_TABLE_ROWS
    records: list[dict[str, Any]] = []
    emit = write_record_line if output is OutputFormat.NDJSON else records.append
    count = 0
    async with aclosing(items):
        item = await anext(items, None)  # an invalid filter fails here, before any output
        if output is OutputFormat.NDJSON:
            write_stream_header(stream)
        while item is not None and count != limit:
            emit(to_dict(item))
            count += 1
            item = await anext(items, None)
    if output is OutputFormat.JSON:
        write_document(records)
    elif output is OutputFormat.TABLE:
        _print_table(records, stream)
        if item is not None:
            stderr.print(f"Showing the first {count:,}. Use --limit to see more.", style="dim")


def _print_table(records: Sequence[Mapping[str, Any]], stream: str) -> None:
    """Print the records of the ``events``, ``state`` or ``state-diff`` stream."""
    spare = ["writer_epoch", "attempt", "ordinal", "recorded_at", "details" if stream == "events" else "run_id"]
    if len({record["run_id"] for record in records}) == 1:
        spare.insert(0, "run_id")
    rows = [_build_row(record) for record in records]
    folded = ("details", "fields")
    has_several_branches = len({record["branch"] for record in records}) > 1  # Each has positions of its own.
    columns = ("branch", *_COLUMNS[stream]) if has_several_branches else _COLUMNS[stream]
    write_rows(rows, form=OutputFormat.TABLE, stream=stream, columns=columns, spare=spare, folded=folded)
    if stream != "events":
        # Show the positions that times, or positions past the head, were resolved to.
        span = "as of event {as_of:,}" if stream == "state" else "from event {from:,} to {to:,}"
        for line in sorted({f"{row['url']} [{row['branch']}]: {span.format_map(row)}" for row in rows}):
            stderr.print(escape_text(line), style="dim")


def _build_row(record: Mapping[str, Any]) -> dict[str, Any]:
    row = {**record, "recorded_at": format_timestamp(record["recorded_at"]), "in_doubt": record.get("in_doubt") or None}
    if "body" in record:
        row["details"] = summarize_event(record["kind"], record["body"]) or None
        return row
    row["name"] = format_name(record["identity"], kind=record["kind"])
    if not record["fields"] and record["delete_recorded"]:
        row["fields"] = "delete recorded, not executed"
    return row


def summarize_event(kind: str, body: object) -> str:
    """Return the main values of an event body. A tampered body may have any shape."""
    if not isinstance(body, Mapping):
        return ""
    if kind == "writer.opened":
        return _format_values(body, ("host", "process_id", "role"))
    if kind == "ownership.transferred":
        return _format_values(body, ("source", "to", "actor", "reason"))
    if kind == "plan.refused":
        findings = body.get("findings")
        codes = [_get_text(finding, "code") for finding in findings[:3]] if isinstance(findings, list) else []
        parts = [", ".join(filter(None, codes)), _format_values(body, _ORIGIN_KEYS)]
        return "; ".join(filter(None, parts))
    if kind == "branch.closed":
        return f"{'merged' if body.get('merged') else 'deleted'} {_format_values(body, ('branch', 'merged_by'))}"
    if kind == "checkpoint.published":
        return f"events up to {escape_name(str(body.get('position')))}"
    if kind.startswith(("plan.", "run.", "rejection.")):
        commit = body.get("commit")
        return _format_values(commit if isinstance(commit, Mapping) else body, _ORIGIN_KEYS)
    return _format_values(body, ("kind", "node_id", "error", "reason"))


def _format_values(body: Mapping[str, Any], keys: Sequence[str]) -> str:
    return ", ".join(f"{key.removesuffix('_id')} {text}" for key in keys if (text := _get_text(body, key)))


def _get_text(body: object, key: str) -> str:
    value = body.get(key) if isinstance(body, Mapping) else None
    return escape_name(value) if isinstance(value, str) else ""
