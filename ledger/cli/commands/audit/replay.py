"""The ``replay`` command."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing
from typing import Annotated, Any, TypeVar

import typer

from ledger.app.application import Application
from ledger.app.audit.models import ChangeRecord, StateRecord
from ledger.audit.history.lookup import parse_identity
from ledger.audit.history.window import Bound, parse_bound
from ledger.audit.model.records import event_to_dict
from ledger.cli.invocation import call_app
from ledger.cli.options import BranchOption, OutputOption, UrlOption, allow_only, require_with
from ledger.cli.output import OutputFormat, stderr, write_document, write_record_line, write_stream_header
from ledger.cli.terminal.replay import print_replay_table
from ledger.core.exit_codes import ExitCode

T = TypeVar("T")
DEFAULT_TABLE_ROWS = 50

RunOption = Annotated[str | None, typer.Option("--run", help="Only the events of this run.")]
OperationOption = Annotated[str | None, typer.Option("--operation", help="Only the events of this operation.")]
KindOption = Annotated[str | None, typer.Option("--kind", help="The object kind, for --state, --diff or --identity.")]
IdentityOption = Annotated[
    list[str] | None,
    typer.Option("--identity", metavar="FIELD=VALUE", help="Only this object. A node id needs no --kind."),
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
    int | None, typer.Option("--limit", min=1, help="Maximum number of records. A table shows 50 by default.")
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
    identities = parse_identity(identity) if identity else []
    if identities and list(identities[0]) != ["id"]:
        require_with(context, "--identity", "--kind")

    async def write(app: Application) -> None:
        if diff is not None:
            first, second = (parse_bound(text, option="--diff", upper=True) for text in diff)
            changes = app.audit.diff(first, second, url=url, branch=branch, kind=kind)
            await _write_stream("state-diff", changes, ChangeRecord.to_dict, limit, output)
        elif state:
            states = app.audit.state(url=url, branch=branch, at=as_of, kind=kind, identities=identities)
            await _write_stream("state", states, StateRecord.to_dict, limit, output)
        else:
            events = app.audit.replay(
                url=url,
                branch=branch,
                run=run,
                operation_id=operation,
                kind=kind,
                identities=identities,
                after=after,
                start=None if start is None else parse_bound(start, option="--from"),
                end=_parse_upper_bound(end, "--to"),
            )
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
        print_replay_table(records, stream)
        if item is not None:
            stderr.print(f"Showing the first {count:,}. Use --limit to see more.", style="dim")
