"""The commands that read the past: ``history`` and ``blame`` for one object, and ``replay`` for the log."""

from __future__ import annotations

import shlex
from collections import Counter
from collections.abc import AsyncGenerator, Awaitable, Callable, Mapping, Sequence
from contextlib import aclosing
from dataclasses import replace
from typing import Annotated, Any, TypeVar

import typer

from ledger.app import history as queries
from ledger.app.context import Context
from ledger.app.history import ChangeRecord, EventFilter, StateRecord
from ledger.audit.history import Blame, Change, FieldBlame, History, HistoryEntry
from ledger.audit.lookup import AmbiguousNameError, parse_selector
from ledger.audit.records import event_to_dict
from ledger.audit.state import Bound, parse_bound
from ledger.cli.invocation import call_app
from ledger.cli.options import (
    MAX_LIMIT,
    BranchOption,
    OutputOption,
    UrlOption,
    allow_only,
    require_with,
)
from ledger.cli.output import (
    OutputFormat,
    format_time,
    print_line,
    print_table,
    shorten_timestamp,
    stderr,
    write_document,
    write_record_line,
    write_records,
    write_stream_header,
)
from ledger.core.text import escape_text
from ledger.plan.describe import escape_name, format_name, format_object, format_value
from ledger.store.history import Node

T = TypeVar("T")
Result = TypeVar("Result", History, Blame)

ObjectArgument = Annotated[
    list[str],
    typer.Argument(
        metavar="[KIND] NAME",
        help='A present or former name, such as sw1 or "Juniper / MX80", a node id, or FIELD=VALUE pairs.',
    ),
]
AtOption = Annotated[
    str | None, typer.Option("--at", metavar="WHEN", help="Show the object as of an event position or a time.")
]

MAX_CANDIDATES = 10
HISTORY_COLUMNS = ("position", "recorded_at", "outcome", "action", "source", "actor", "run_id", "reason", "changes")
BLAME_COLUMNS = ("field", "value", "owner", "position", "recorded_at", "source", "actor", "run_id", "reason")
OPTIONAL_COLUMNS = ("in_doubt", "approver", "merged_at")
"""Columns that are shown only if a row has a value."""
SPARE = ("merged_at", "position", "source", "run_id", "action")
"""Columns to drop on a narrow terminal. Actor, time and reason are always shown."""
FOLDED = ("field", "value", "changes", "reason", "in_doubt")


def register(app: typer.Typer) -> None:
    """Add the commands of this module."""
    app.command("history")(history)
    app.command("blame")(blame)
    app.command("replay")(replay)


def history(
    context: typer.Context,
    terms: ObjectArgument,
    url: UrlOption = None,
    branch: BranchOption = None,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Show every attempt to write one object.

    Old and new values come from the stored plans. Infrahub is asked only whether an open branch has been merged.
    """
    histories = _look_up(context, "history", lambda app: queries.history(app, *terms, url=url, branch=branch))
    if output is OutputFormat.TABLE:
        for item in histories:
            _print_history(item)
    else:
        _write_json(histories, output, stream="history", items="entries")


def blame(
    context: typer.Context,
    terms: ObjectArgument,
    at: AtOption = None,
    url: UrlOption = None,
    branch: BranchOption = None,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Show who last set each field of one object, when and why, and which source owns it.

    A field is in doubt if a later write has an unknown outcome.
    """
    bound = None if at is None else parse_bound(at, option="--at", upper=True)
    blames = _look_up(context, "blame", lambda app: queries.blame(app, *terms, url=url, branch=branch, at=bound))
    if output is OutputFormat.TABLE:
        for item in blames:
            _print_blame(item)
    else:
        _write_json(blames, output, stream="blame", items="fields")


def _look_up(context: typer.Context, command: str, query: Callable[[Context], Awaitable[list[Result]]]) -> list[Result]:
    try:
        results = call_app(context, query)
    except AmbiguousNameError as error:
        _print_candidates(command, error.candidates)
        raise
    has_several_on_one_binding = len({item.node.binding_id for item in results}) < len(results)
    if has_several_on_one_binding:
        stderr.print("Several objects have had this name; the latest is first. Pass a node id to select one.")
    return results


def _print_candidates(command: str, candidates: Sequence[Node]) -> None:
    """Print a command for each candidate. It has the node id if the kind and the name would not select the object."""
    counts = Counter((node.kind, node.name) for node in candidates)
    for node in candidates[:MAX_CANDIDATES]:
        looks_like_option_or_json = node.name.startswith(("-", "{"))
        if counts[node.kind, node.name] == 1 and not looks_like_option_or_json:
            line = f"apply-ledger {command} {shlex.join([node.kind, node.name])}"
        else:
            line = f"apply-ledger {command} {shlex.quote(node.key)}  # {node.name} ({node.kind}) on {node.branch}"
        stderr.print(escape_text(line), markup=False, soft_wrap=True)
    if len(candidates) > MAX_CANDIDATES:
        stderr.print("and more", style="dim")


def _write_json(results: Sequence[Result], output: OutputFormat, *, stream: str, items: str) -> None:
    """Write one document, or one NDJSON record for each element of the list ``items``, together with its node."""
    documents = [result.model_dump(mode="json") for result in results]
    if output is OutputFormat.JSON:
        write_document(documents)
        return
    records = []
    for document in documents:
        records += [{"node": document["node"], **item} for item in document[items]]
    write_records(records, stream=stream)


def _print_history(item: History) -> None:
    _print_heading(item.node)
    for name in item.former_names:
        print_line(f"also known as {name}", "dim")
    entries = item.entries[::-1]  # Oldest first.
    _print_object_table(
        [_describe_entry(entry) | {"changes": _format_changes(entry)} for entry in entries], HISTORY_COLUMNS
    )
    effective = [entry for entry in entries if entry.outcome in ("applied", "unknown")]
    if not entries:
        print_line("No run has had to write this object.")
    elif effective and effective[-1].action == "delete":
        _print_deletion(effective[-1])
    _print_approvals(entries)
    _print_merges(entries)


def _print_blame(item: Blame) -> None:
    _print_heading(item.node)
    _print_object_table([_describe_field(field) for field in item.fields], BLAME_COLUMNS)
    inherited = [field.field for field in item.fields if field.inherited_from is not None]
    if inherited:
        print_line(f"Inherited from the default branch: {', '.join(inherited)}")
    if item.deletion:
        _print_deletion(item.deletion)
    elif delete := item.recorded_delete:
        print_line(
            f"Run {delete.run_id} of source {delete.source} planned to delete this object"
            f" (event {delete.position:,}). That delete was recorded but not executed.",
            "yellow",
        )
    last_changes = [*(field.last_change for field in item.fields), item.deletion]
    entries = [entry for entry in last_changes if entry]
    _print_approvals(entries)
    _print_merges(entries)


def _print_heading(node: Node) -> None:
    heading = f"{format_object(node.kind, node.identity)} on {node.url} [{node.branch}]"
    print_line(heading if node.node_id is None else f"{heading}, node id {node.node_id}")


def _print_object_table(rows: Sequence[Mapping[str, Any]], columns: Sequence[str]) -> None:
    optional = [name for name in OPTIONAL_COLUMNS if any(row.get(name) for row in rows)]
    print_table(rows, [*columns, *optional], spare=SPARE, folded=FOLDED)


def _print_deletion(delete: HistoryEntry) -> None:
    verb = "was" if delete.outcome == "applied" else "may have been"
    cause = f" with {delete.cause.kind} '{delete.cause.name}'" if delete.cause else ""
    print_line(
        f"This object {verb} deleted{cause} by {delete.actor} at {format_time(delete.recorded_at)},"
        f" in run {delete.run_id} of source {delete.source} (event {delete.position:,}).",
        "red",
    )


def _print_approvals(entries: Sequence[HistoryEntry]) -> None:
    approvals = {entry.run_id: entry.approval for entry in entries if entry.approval}
    for run_id, approval in approvals.items():
        print_line(f"Run {run_id} was approved by {approval.actor} at {format_time(approval.at)}: {approval.reason}")


def _print_merges(entries: Sequence[HistoryEntry]) -> None:
    merges = {entry.run_id: entry.merge for entry in entries if entry.merge}
    for run_id, merge in merges.items():
        actor = f" by {merge.merged_by}" if merge.merged_by else ""
        proposal = f" through {merge.proposal_url}" if merge.proposal_url else ""
        print_line(
            f"Run {run_id} wrote to branch {merge.branch}, which was merged{actor} at {format_time(merge.merged_at)}"
            f"{proposal} (event {merge.position:,})."
        )


def _describe_entry(entry: HistoryEntry) -> dict[str, Any]:
    return {
        **dict(entry),
        "recorded_at": format_time(entry.recorded_at),
        "outcome": "rejected" if entry.rejected else entry.outcome,
        "approver": entry.approval.actor if entry.approval else None,
        "merged_at": format_time(entry.merge.merged_at) if entry.merge else None,
    }


def _describe_field(field: FieldBlame) -> dict[str, Any]:
    doubts = [f"{entry.position:,}: {format_value(entry.changes[field.field].new)}" for entry in field.in_doubt]
    row = {"field": field.field, "value": "(not written)", "owner": field.owner, "in_doubt": ", ".join(doubts) or None}
    if field.last_change:
        row |= _describe_entry(field.last_change) | {"value": format_value(field.value)}
    if field.is_removed:
        row["field"] = f"{field.field} (removed)"
    elif field.former_name:
        row["field"] = f"{field.field} (was {field.former_name})"
    return row


def _format_changes(entry: HistoryEntry) -> str | None:
    return ", ".join(_format_change(name, change) for name, change in entry.changes.items()) or entry.error


def _format_change(name: str, change: Change) -> str:
    new = format_value(change.new)
    if not change.is_old_known:
        return f"{name}: {new}"
    if change.old == change.new:
        return f"{name}: {new} (unchanged)"
    return f"{name}: {format_value(change.old)} → {new}"


# Replay


DEFAULT_TABLE_ROWS = 50
_STREAM_COLUMNS = {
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
StateAtOption = Annotated[str | None, typer.Option("--at", metavar="WHEN", help="The last event for --state.")]
DiffOption = Annotated[
    tuple[str, str] | None,
    typer.Option("--diff", metavar="WHEN WHEN", help="Show the objects that changed in between."),
]
LimitOption = Annotated[
    int | None,
    typer.Option("--limit", min=1, max=MAX_LIMIT, help="Maximum number of records. A table shows 50 by default."),
]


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
    at: StateAtOption = None,
    diff: DiffOption = None,
    limit: LimitOption = None,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """List the recorded events in order, or the object states that result from them.

    WHEN is an event position, or an ISO 8601 date or time (UTC by default).
    """
    _check_replay_options(context)
    as_of = _parse_upper_bound(at, "--at")
    selector = replace(parse_selector(identity), kind=kind) if identity else None

    async def write(app: Context) -> None:
        if diff is not None:
            first, second = (parse_bound(text, option="--diff", upper=True) for text in diff)
            changes = queries.diff(app, first, second, url=url, branch=branch, kind=kind)
            await _write_stream("state-diff", changes, ChangeRecord.to_dict, limit, output)
        elif state:
            states = queries.state(app, url=url, branch=branch, at=as_of, kind=kind, selector=selector)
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
            events = queries.replay(app, where, url=url, branch=branch)
            await _write_stream("events", events, event_to_dict, limit, output)

    call_app(context, write)


def _check_replay_options(context: typer.Context) -> None:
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
        _print_records(records, stream)
        if item is not None:  # The limit has ended the loop.
            stderr.print(f"Showing the first {count:,}. Use --limit to see more.", style="dim")


def _print_records(records: Sequence[Mapping[str, Any]], stream: str) -> None:
    """Print the records of the ``events``, ``state`` or ``state-diff`` stream."""
    spare = ["writer_epoch", "attempt", "ordinal", "recorded_at", "details" if stream == "events" else "run_id"]
    if len({record["run_id"] for record in records}) == 1:  # A column that is the same in every row goes first.
        spare.insert(0, "run_id")
    rows = [_build_record_row(record) for record in records]
    has_several_branches = len({record["branch"] for record in records}) > 1  # Each has positions of its own.
    columns = ("branch", *_STREAM_COLUMNS[stream]) if has_several_branches else _STREAM_COLUMNS[stream]
    print_table(rows, columns, spare=spare, folded=("details", "fields"))
    if stream != "events":
        # Show the positions that times, or positions past the head, were resolved to.
        span = "as of event {as_of:,}" if stream == "state" else "from event {from:,} to {to:,}"
        for line in sorted({f"{row['url']} [{row['branch']}]: {span.format_map(row)}" for row in rows}):
            stderr.print(escape_text(line), style="dim")


def _build_record_row(record: Mapping[str, Any]) -> dict[str, Any]:
    row = {
        **record,
        "recorded_at": shorten_timestamp(record["recorded_at"]),
        "in_doubt": record.get("in_doubt") or None,
    }
    is_event = "body" in record
    if is_event:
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
    texts = {key.removesuffix("_id"): _get_text(body, key) for key in keys}
    return ", ".join(f"{label} {text}" for label, text in texts.items() if text)


def _get_text(body: object, key: str) -> str:
    value = body.get(key) if isinstance(body, Mapping) else None
    return escape_name(value) if isinstance(value, str) else ""
