"""The command ``replay``, which lists the ledger's events or reconstructs the state of objects from those events."""

from collections.abc import AsyncGenerator, Callable, Mapping, Sequence
from contextlib import aclosing
from typing import Annotated, Any

import typer
from pydantic import ValidationError

from ledger.app.context import Context
from ledger.app.reports import history as queries
from ledger.app.reports.history import ChangeRecord, EventFilter, StateRecord
from ledger.audit.bounds import Bound, parse_bound
from ledger.audit.history.changes import ChangeFilter
from ledger.audit.integrity.records import event_to_dict
from ledger.cli.exports import VERIFY_OPTIONS, ExportOptions, check_export_options
from ledger.cli.invocation import call_app
from ledger.cli.options import (
    MAX_LIMIT,
    OBJECT_FORMS,
    BranchOption,
    OutputOption,
    UrlOption,
    allow_only,
    require_with,
    with_option_groups,
)
from ledger.cli.output import (
    OutputFormat,
    print_table,
    shorten_timestamp,
    stderr,
    write_document,
    write_record_line,
    write_stream_header,
)
from ledger.core.principal import read_principal
from ledger.core.text import escape_text
from ledger.events.catalog import EventKind
from ledger.plan.describe import escape_name, format_name

Record = Mapping[str, Any]
"""An event, a state or a change, as the JSON output has it."""

DEFAULT_TABLE_ROWS = 50
_EVENT_COLUMNS = ("position", "recorded_at", "kind", "run_id", "operation_id", "ordinal", "attempt", "writer_epoch")
_STATE_COLUMNS = ("name", "kind", "position", "recorded_at", "run_id", "in_doubt", "fields")
_DIFF_COLUMNS = ("change", "name", "kind", "position", "recorded_at", "run_id", "fields")
_ORIGIN_KEYS = ("source", "actor", "reason", "remainder", "superseded_by", "withdrawn_by")

RunOption = Annotated[str | None, typer.Option("--run", metavar="RUN", help="List only the events of this run.")]
OperationOption = Annotated[
    str | None, typer.Option("--operation", metavar="ID", help="List only the events of this operation.")
]
KindOption = Annotated[
    str | None,
    typer.Option("--kind", metavar="KIND", help="Select objects of this kind. Requires --state, --diff or --identity."),
]
IdentityOption = Annotated[
    list[str] | None,
    typer.Option("--identity", metavar="OBJECT", help=f"Show only this object. Identify the object by {OBJECT_FORMS}."),
]
AfterOption = Annotated[
    int, typer.Option("--after", metavar="POSITION", min=0, help="List only the events after this event number.")
]
FromOption = Annotated[
    str | None, typer.Option("--from", metavar="WHEN", help="Start the list at this event number, date or time.")
]
ToOption = Annotated[
    str | None, typer.Option("--to", metavar="WHEN", help="End the list at this event number, date or time.")
]
StateOption = Annotated[bool, typer.Option("--state", help="Show the state of each object instead of events.")]
StateAtOption = Annotated[
    str | None,
    typer.Option(
        "--at", metavar="WHEN", help="With --state, show the objects as they were at this event number, date or time."
    ),
]
DiffOption = Annotated[
    tuple[str, str] | None,
    typer.Option(
        "--diff", metavar="WHEN WHEN", help="Show the objects that changed between two event numbers, dates or times."
    ),
]
LimitOption = Annotated[
    int | None,
    typer.Option(
        "--limit", metavar="N", min=1, max=MAX_LIMIT, help="Maximum number of records. A table shows 50 by default."
    ),
]


@with_option_groups
def replay(
    context: typer.Context,
    export: ExportOptions,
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
    at: StateAtOption = None,
    diff: DiffOption = None,
    limit: LimitOption = None,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """List the recorded events in order, or the object states that result from them.

    WHEN is an event's number in the log, or an ISO 8601 date or time (UTC by default).
    """
    _check_replay_options(context)
    check_export_options(context, export, url, branch)
    as_of = _parse_upper_bound(at, "--at")
    selector = ChangeFilter(kind=kind).with_object(identity).selector if identity else None

    async def write(app: Context) -> None:
        if diff is not None:
            first, second = (parse_bound(text, option="--diff", upper=True) for text in diff)
            changes = queries.diff(app, first, second, url=url, branch=branch, kind=kind, export=export)
            await _write_stream("state-diff", changes, ChangeRecord.to_dict, _print_changes, limit, output)
        elif state:
            states = queries.state(app, url=url, branch=branch, at=as_of, kind=kind, selector=selector, export=export)
            await _write_stream("state", states, StateRecord.to_dict, _print_states, limit, output)
        else:
            where = EventFilter(
                run=run,
                operation_id=operation,
                selector=selector,
                after=after,
                start=None if start is None else parse_bound(start, option="--from"),
                end=_parse_upper_bound(end, "--to"),
            )
            events = queries.replay(app, where, url=url, branch=branch, export=export)
            await _write_stream("events", events, event_to_dict, _print_events, limit, output)

    call_app(context, write)


def _check_replay_options(context: typer.Context) -> None:
    shared = ("--url", "--branch", "--kind", "--limit", "--export", *VERIFY_OPTIONS)
    allow_only(context, "--state", *shared, "--identity", "--at")
    allow_only(context, "--diff", *shared)
    require_with(context, "--at", "--state")
    require_with(context, "--kind", "--state", "--diff", "--identity")


def _parse_upper_bound(text: str | None, option: str) -> Bound | None:
    return None if text is None else parse_bound(text, option=option, upper=True)


async def _write_stream[T](
    stream: str,
    items: AsyncGenerator[T],
    to_dict: Callable[[T], dict[str, Any]],
    print_records: Callable[[Sequence[Record]], None],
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
        item = await anext(items, None)  # An invalid filter fails here, before any output.
        if output is OutputFormat.NDJSON:
            write_stream_header(stream)
        while item is not None and count != limit:
            emit(to_dict(item))
            count += 1
            item = await anext(items, None)
    if output is OutputFormat.JSON:
        write_document(records)
    elif output is OutputFormat.TABLE:
        print_records(records)
        if item is not None:  # The limit has ended the loop.
            stderr.print(f"Showing the first {count:,}. Use --limit to see more.", style="dim")


def _print_events(records: Sequence[Record]) -> None:
    rows = [{**record, "details": summarize_event(record["kind"], record["body"]) or None} for record in records]
    spare = ("writer_epoch", "attempt", "ordinal", "recorded_at", "details")
    _print_rows(rows, (*_EVENT_COLUMNS, "details"), spare=spare)


def _print_states(records: Sequence[Record]) -> None:
    _print_objects(records, _STATE_COLUMNS, footer="as of event {as_of:,}")


def _print_changes(records: Sequence[Record]) -> None:
    _print_objects(records, _DIFF_COLUMNS, footer="from event {from:,} to {to:,}")


def _print_objects(records: Sequence[Record], columns: Sequence[str], *, footer: str) -> None:
    rows = [_describe_object(record) for record in records]
    if any(row["found"] for row in rows):
        columns = (*columns, "found")
    _print_rows(rows, columns, spare=("recorded_at", "run_id"))
    # Show the positions that times, or positions past the head, were resolved to.
    footers = {f"{record['url']} [{record['branch']}]: {footer.format_map(record)}" for record in records}
    for line in sorted(footers):
        stderr.print(escape_text(line), style="dim")


def _describe_object(record: Record) -> Record:
    row = {
        **record,
        "name": format_name(record["identity"], kind=record["kind"]),
        "in_doubt": record["in_doubt"] or None,
    }
    found_fields = [name for name in record["found"] if name in record["fields"]]
    findings = [record["found"][name] for name in found_fields]
    row["found"] = ", ".join(found_fields) or None
    if record["found_deletion"]:
        findings = [record["found_deletion"]]
        row |= {"fields": "found deleted in Infrahub", "found": None}
    elif not record["fields"] and record["delete_recorded"]:
        row["fields"] = "left alone: not in the source"

    # The record names the last write, which cannot explain what a later run has found.
    latest = max([record, *findings], key=lambda step: step["position"] or 0)
    return row | {key: latest[key] for key in ("position", "recorded_at", "run_id")}


def _print_rows(rows: Sequence[Record], columns: Sequence[str], *, spare: Sequence[str]) -> None:
    """Print a table. A narrow terminal drops the ``spare`` columns, in that order."""
    if len({row["run_id"] for row in rows}) == 1:  # A column that is the same in every row is dropped first.
        spare = ("run_id", *spare)
    if len({row["branch"] for row in rows}) > 1:  # Each branch has positions of its own.
        columns = ("branch", *columns)
    shortened = [{**row, "recorded_at": shorten_timestamp(row["recorded_at"])} for row in rows]
    print_table(shortened, columns, spare=spare, folded=("details", "fields", "found"))


def summarize_event(kind: str, body: object) -> str:
    """Return the main values of an event body. A tampered body may have any shape."""
    if not isinstance(body, Mapping):
        return ""
    if kind == EventKind.WRITER_OPENED:
        return _format_values(body, ("host", "process_id", "role"))
    if kind == EventKind.SERVER_IDENTIFIED:
        return _format_values(body, ("deployment_id", "url", "restore"))
    if kind.startswith(("ownership.", "destination.", "sync.")):
        return _format_values(body, ("sync", "source", "to", "actor", "reason"))
    if kind == EventKind.PLAN_REFUSED:
        findings = body.get("findings")
        codes = [_get_text(finding, "code") for finding in findings[:3]] if isinstance(findings, list) else []
        parts = [", ".join(filter(None, codes)), _format_values(body, _ORIGIN_KEYS)]
        return "; ".join(filter(None, parts))
    if kind == EventKind.BRANCH_CLOSED:
        return f"{'merged' if body.get('merged') else 'deleted'} {_format_values(body, ('branch', 'merged_by'))}"
    if kind == EventKind.LOSS_ACCEPTED:
        head = escape_name(str(body.get("head_position")))
        return f"events up to {head}, {_format_values(body, ('actor', 'reason'))}"
    if kind == EventKind.CHECKPOINT_PUBLISHED:
        return f"events up to {escape_name(str(body.get('position')))}"
    if kind.startswith(("plan.", "run.", "rejection.", "conflict.")):
        commit = body.get("commit")
        return _format_values(commit if isinstance(commit, Mapping) else body, _ORIGIN_KEYS)
    return _format_values(body, ("kind", "effect", "node_id", "error", "reason"))


def _format_values(body: Mapping[str, Any], keys: Sequence[str]) -> str:
    texts = {key.removesuffix("_id"): _get_text(body, key) for key in keys}
    if texts.get("actor"):
        try:
            texts["actor"] = str(read_principal(body))
        except ValidationError:
            texts["actor"] = "unreadable"
    return ", ".join(f"{label} {text}" for label, text in texts.items() if text)


def _get_text(body: object, key: str) -> str:
    value = body.get(key) if isinstance(body, Mapping) else None
    return escape_name(value) if isinstance(value, str) else ""
