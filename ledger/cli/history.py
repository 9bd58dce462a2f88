"""The commands that show what was written, by whom and why: ``history`` and ``blame``."""

import shlex
from collections import Counter
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from contextlib import contextmanager
from enum import StrEnum
from typing import Annotated, Any

import typer

from ledger.app.context import Context
from ledger.app.operator_backend import get_operator_backend
from ledger.app.reports import history as queries
from ledger.app.reports.history import HistoryReader
from ledger.audit.bounds import parse_bound
from ledger.audit.history.changes import ChangeFilter, FieldChange
from ledger.audit.history.csv_file import stream_csv
from ledger.audit.history.lookup import AmbiguousNameError
from ledger.audit.history.object_history import (
    Blame,
    History,
)
from ledger.audit.history.reasons import parse_reason
from ledger.audit.history.timeline import Entry
from ledger.cli.exports import ExportOptions, check_export_options
from ledger.cli.history_output.attempts import print_history
from ledger.cli.history_output.blame import print_blame
from ledger.cli.history_output.entries import print_heading
from ledger.cli.history_output.period import print_period
from ledger.cli.invocation import call_app
from ledger.cli.options import (
    OBJECT_FORMS,
    BranchOption,
    OptionGroup,
    OutputOption,
    UrlOption,
    VerboseOption,
    with_option_groups,
)
from ledger.cli.output import (
    OutputFormat,
    get_stdout,
    stderr,
    write_document,
    write_record_line,
    write_records,
    write_stream_header,
)
from ledger.core.text import escape_json, escape_text
from ledger.store.history import Node

_OBJECT_HELP = (
    f"The object, identified by {OBJECT_FORMS}. You can also give a former name, or a value such as a serial number."
)
ObjectArgument = Annotated[list[str], typer.Argument(metavar="OBJECT", help=_OBJECT_HELP)]
AtOption = Annotated[
    str | None,
    typer.Option(
        "--at", metavar="WHEN", help="Show the object as it was at this time, or at this event number in the log."
    ),
]

MAX_CANDIDATES = 10


class HistoryFormat(StrEnum):
    """The formats of ``history``, which has two more than other commands."""

    TABLE = "table"
    JSON = "json"
    NDJSON = "ndjson"
    CSV = "csv"
    HTML = "html"


def _build_filter(
    start: Annotated[str | None, typer.Option("--from", metavar="WHEN", help="The start of the period.")] = None,
    end: Annotated[
        str | None,
        typer.Option(
            "--to", metavar="WHEN", help="The end of the period. If you give a date, that whole day is included."
        ),
    ] = None,
    source: Annotated[
        str | None, typer.Option("--source", metavar="SOURCE", help="Show only the changes from this source.")
    ] = None,
    kind: Annotated[
        str | None, typer.Option("--kind", metavar="KIND", help="Show only objects of this kind, such as DcimDevice.")
    ] = None,
    actor: Annotated[
        str | None,
        typer.Option(
            "--actor",
            metavar="NAME",
            help="Show only changes that involve this person. A person is involved if they submitted, approved or "
            "confirmed the plan, resumed the run before the change, rejected the plan, reopened it, resolved a "
            "conflict, or made the edit in the source.",
        ),
    ] = None,
    reason: Annotated[
        str | None,
        typer.Option(
            "--reason",
            metavar="TEXT",
            help="Show only changes whose reason contains these whole words, such as a ticket number. The search "
            "covers runs, approvals, resumptions, rejections, reopenings, resolved conflicts and the source's "
            "change log messages.",
        ),
    ] = None,
) -> ChangeFilter:
    return ChangeFilter(
        start=None if start is None else parse_bound(start, option="--from"),
        end=None if end is None else parse_bound(end, option="--to", upper=True),
        source=source,
        kind=kind,
        actor=actor,
        reason=None if reason is None else parse_reason(reason),
    )


@with_option_groups
def history(
    context: typer.Context,
    where: Annotated[ChangeFilter, OptionGroup(_build_filter)],
    export: ExportOptions,
    terms: Annotated[list[str] | None, typer.Argument(metavar="OBJECT", help=_OBJECT_HELP)] = None,
    url: UrlOption = None,
    branch: BranchOption = None,
    output: Annotated[
        HistoryFormat,
        typer.Option("--output", "-o", help="Format of the data on stdout. `html` produces an audit report."),
    ] = HistoryFormat.TABLE,
    verbose: VerboseOption = False,
) -> None:
    """Show what was written, kept or rejected, by whom, why, and who approved it.

    A terminal shows the latest changes, newest first. Output to a pipe or a file contains all changes, oldest first.

    `history sw1` also covers the ports of sw1. It includes attempts that wrote nothing, except in CSV and HTML output.

    The table has one line for each deleted object. With --verbose, it has a line for each of the object's fields, and
    `history sw1` shows event numbers and ids. The other formats always have every field. NDJSON, and JSON without an
    OBJECT, have only writes.

    WHEN is an ISO 8601 date or time (UTC by default), or an event's number in the log.
    """
    check_export_options(context, export, url, branch)
    if terms:
        where = where.with_object(terms)

    async def write(app: Context) -> None:
        if export is None:
            selected = await get_operator_backend(app).select_history(where, url=url, branch=branch)
            await _write_history(selected, where, output, verbose=verbose)
        else:
            async with queries.open_history(app, where, export=export) as exported:
                await _write_history(exported, where, output, verbose=verbose)

    with _listing_candidates("history"):
        call_app(context, write)


@with_option_groups
def blame(
    context: typer.Context,
    terms: ObjectArgument,
    export: ExportOptions,
    at: AtOption = None,
    url: UrlOption = None,
    branch: BranchOption = None,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Show who last set each field of one object, when and why, and which source owns it.

    If a write to a field timed out, the ledger may not know whether Infrahub saved the new value. `blame` shows that
    value in the column "in doubt". Look in Infrahub to see which value the field has.
    """
    bound = None if at is None else parse_bound(at, option="--at", upper=True)
    check_export_options(context, export, url, branch)

    async def read(app: Context) -> list[Blame]:
        if export is None:
            return await get_operator_backend(app).blame(terms, url=url, branch=branch, at=bound)
        return await queries.blame(app, *terms, at=bound, export=export)

    with _listing_candidates("blame"):
        blames = call_app(context, read)
    _note_shared_name(blames)
    if output is OutputFormat.TABLE:
        for item in blames:
            print_blame(item)
    else:
        _write_json(blames, output, stream="blame", items="fields")


async def _write_history(selected: HistoryReader, where: ChangeFilter, output: HistoryFormat, *, verbose: bool) -> None:
    if output is HistoryFormat.HTML:
        await _write_file(selected.stream_report())
    elif output is HistoryFormat.CSV:
        await _write_file(stream_csv(await _open_pages(selected)))
    elif where.selector is not None:
        _write_attempts(await selected.list_attempts(where.selector), OutputFormat(output), verbose=verbose)
    elif output is HistoryFormat.TABLE:
        await print_period(selected, verbose=verbose)
    elif output is HistoryFormat.JSON:
        await _write_file(_stream_array(_iter_writes(await _open_pages(selected))))
    else:
        pages = await _open_pages(selected)
        write_stream_header("changes")
        async for change in _iter_writes(pages):
            write_record_line(change.model_dump(mode="json"))


async def _open_pages(selected: HistoryReader) -> AsyncIterator[list[Entry]]:
    """Read the first page now, so that a filter which the server refuses leaves no header on stdout."""
    pages = selected.iter_timeline()
    first: list[Entry] = await anext(pages, [])

    async def iter_all() -> AsyncIterator[list[Entry]]:
        yield first
        async for page in pages:
            yield page

    return iter_all()


async def _write_file(chunks: AsyncIterator[str]) -> None:
    async for chunk in chunks:
        get_stdout().write(chunk)


async def _iter_writes(pages: AsyncIterator[list[Entry]]) -> AsyncIterator[FieldChange]:
    """Leave out the notes. Scripts take each record of a period's JSON and NDJSON for a write."""
    async for page in pages:
        for entry in page:
            if isinstance(entry, FieldChange):
                yield entry


async def _stream_array(changes: AsyncIterator[FieldChange]) -> AsyncIterator[str]:
    yield "["
    separator = "\n"
    async for change in changes:
        yield separator + escape_json(change.model_dump_json(indent=2))
        separator = ",\n"
    yield "\n]\n"


def _write_attempts(histories: Sequence[History], output: OutputFormat, *, verbose: bool) -> None:
    _note_shared_name(histories)
    if output is OutputFormat.TABLE:
        for item in histories:
            # Only their ids tell objects of the same name apart.
            print_heading(item.node, with_id=verbose or _is_name_shared(histories))
            print_history(item, verbose=verbose)
    else:
        _write_json(histories, output, stream="history", items="entries")


@contextmanager
def _listing_candidates(command: str) -> Iterator[None]:
    try:
        yield
    except AmbiguousNameError as error:
        _print_candidates(command, error.candidates)
        raise


def _is_name_shared[Result: (History, Blame)](results: Sequence[Result]) -> bool:
    return len({item.node.binding_id for item in results}) < len(results)


def _note_shared_name[Result: (History, Blame)](results: Sequence[Result]) -> None:
    if _is_name_shared(results):
        stderr.print("Several objects have had this name; the latest is first. Pass an id to select one.")


def _print_candidates(command: str, candidates: Sequence[Node]) -> None:
    """Print a command for each candidate. Use the node id where the kind and name would not select the object."""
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


def _write_json[Result: (History, Blame)](
    results: Sequence[Result], output: OutputFormat, *, stream: str, items: str
) -> None:
    """Write one document, or one NDJSON record for each element of the list ``items``, together with its node."""
    documents = [result.model_dump(mode="json") for result in results]
    if output is OutputFormat.JSON:
        write_document(documents)
        return
    write_records(_list_records(documents, items), stream=stream)


def _list_records(documents: Sequence[Mapping[str, Any]], items: str) -> list[dict[str, Any]]:
    records = []
    for document in documents:
        records += [{"node": document["node"], **item} for item in document[items]]
        records += _list_records(document.get("components", []), items)
    return records
