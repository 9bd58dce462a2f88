"""The commands that show what was written, by whom and why: ``history`` and ``blame``."""

import shlex
from collections import Counter, defaultdict
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from contextlib import contextmanager
from enum import StrEnum
from itertools import groupby
from operator import attrgetter
from typing import Annotated, Any

import typer

from ledger.app.context import Context
from ledger.app.operator_backend import get_operator_backend
from ledger.app.reports import history as queries
from ledger.app.reports.history import HistoryReader
from ledger.audit.bounds import parse_bound
from ledger.audit.history.changes import ChangeFilter, FieldChange, label_equal_values, stream_csv
from ledger.audit.history.claims import UNCONFIRMED_ADVICE, UnconfirmedValue, label_claim
from ledger.audit.history.found_values import FoundDeletion, FoundValue
from ledger.audit.history.keeps import KeepDecision, KeptObject
from ledger.audit.history.lookup import AmbiguousNameError
from ledger.audit.history.object_history import (
    Blame,
    FieldBlame,
    History,
    HistoryEntry,
    KeptEdit,
    TimelineItem,
    ValueChange,
)
from ledger.audit.history.reasons import parse_reason
from ledger.audit.history.signoff import Signoff
from ledger.cli.exports import ExportOptions, check_export_options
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
    fits_terminal,
    format_time,
    get_stdout,
    print_line,
    print_long_table,
    print_table,
    stderr,
    write_document,
    write_record_line,
    write_records,
    write_stream_header,
)
from ledger.core.text import escape_json, escape_text, format_count, quote_reason
from ledger.events.bodies.operations import EFFECT_LABELS
from ledger.lifecycle.run import label_outcome
from ledger.plan.coverage import describe_source_edits
from ledger.plan.describe import format_object, format_pair, format_value, quote_object
from ledger.store.history import END_OF_LOG, Node, Order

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
TERMINAL_ROWS = 40
"""The maximum number of changes to show at a terminal."""
_TERMINAL_FIELDS = 1000
"""The number of changed fields to read for a terminal. All fields of a deleted object share one row."""
HISTORY_COLUMNS = ("position", "recorded_at", "outcome", "action", "source", "actor", "run_id", "reason", "changes")
COMPONENT_COLUMNS = (*HISTORY_COLUMNS[:4], "component", *HISTORY_COLUMNS[4:])
ATTEMPT_COLUMNS = ("position", "outcome", "action", "component", "changes")
"""The columns that remain under the heading of a run."""
CHANGE_COLUMNS = ("time", "action", "kind", "name", "changes")
KEPT_COLUMNS = ("time", "action", "kind", "name")
BLAME_COLUMNS = ("field", "value", "owner", "position", "recorded_at", "source", "actor", "run_id", "reason")
CLAIM_COLUMNS = ("field", "source", "says", "result")
OPTIONAL_COLUMNS = ("in_doubt", "approver", "resumer", "merged_at")
"""Columns that are shown only if a row has a value."""
SPARE_COLUMNS = ("merged_at", "position", "source", "run_id")
"""Columns that ``blame`` drops on a narrow terminal. Actor, time and reason are always shown."""
FOLDED_COLUMNS = ("component", "field", "value", "changes", "reason", "in_doubt", "outcome")
_FOUND = "found in Infrahub"
_KEPT = "kept"
_NO_CHANGES = "No recorded change matches these filters."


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
            "confirmed the plan, resumed the run before the change, kept the object, resolved a conflict, or made the "
            "edit in the source.",
        ),
    ] = None,
    reason: Annotated[
        str | None,
        typer.Option(
            "--reason",
            metavar="TEXT",
            help="Show only changes whose reason contains these whole words, such as a ticket number. The search "
            "covers runs, approvals, resumptions, kept objects, resolved conflicts and the source's change log "
            "messages.",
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
    """Show what was written, by whom, why, and who approved it.

    A terminal shows the latest changes, newest first. Output to a pipe or a file contains all changes, oldest first.

    `history sw1` also covers the ports of sw1. It includes attempts that wrote nothing, except in CSV and HTML output.

    The table has one line for each deleted object. With --verbose, it has a line for each of the object's fields, and
    `history sw1` shows event numbers and ids. The other formats always contain everything.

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
            _print_blame(item)
    else:
        _write_json(blames, output, stream="blame", items="fields")


async def _write_history(selected: HistoryReader, where: ChangeFilter, output: HistoryFormat, *, verbose: bool) -> None:
    if output is HistoryFormat.HTML:
        await _write_file(selected.stream_report())
    elif output is HistoryFormat.CSV:
        kept = await selected.list_kept_objects() if where.is_search else []
        await _write_file(stream_csv(await _open_pages(selected), kept))
    elif where.selector is not None:
        _write_attempts(await selected.list_attempts(where.selector), OutputFormat(output), verbose=verbose)
    elif output is HistoryFormat.TABLE:
        await _print_period(selected, where, verbose=verbose)
    elif output is HistoryFormat.JSON:
        await _write_file(_stream_array(await _open_pages(selected)))
    else:
        pages = await _open_pages(selected)
        write_stream_header("changes")
        async for page in pages:
            for change in page:
                write_record_line(change.model_dump(mode="json"))


async def _open_pages(selected: HistoryReader) -> AsyncIterator[list[FieldChange]]:
    """Read the first page now, so that a filter which the server refuses leaves no header on stdout."""
    pages = selected.iter_pages()
    first: list[FieldChange] = await anext(pages, [])

    async def iter_all() -> AsyncIterator[list[FieldChange]]:
        yield first
        async for page in pages:
            yield page

    return iter_all()


async def _write_file(chunks: AsyncIterator[str]) -> None:
    async for chunk in chunks:
        get_stdout().write(chunk)


async def _stream_array(pages: AsyncIterator[list[FieldChange]]) -> AsyncIterator[str]:
    yield "["
    separator = "\n"
    async for page in pages:
        for change in page:
            yield separator + escape_json(change.model_dump_json(indent=2))
            separator = ",\n"
    yield "\n]\n"


async def _print_period(selected: HistoryReader, where: ChangeFilter, *, verbose: bool) -> None:
    """Print the changes and, in a search for a person or a ticket, the objects that they have kept."""
    if get_stdout().isatty():
        has_changes = await _print_latest_changes(selected, verbose=verbose)
    else:
        has_changes = await _print_all_changes(selected.iter_pages(), verbose=verbose)
    kept = await selected.list_kept_objects() if where.is_search else []
    _print_kept_objects(kept)
    if not has_changes and not kept:
        print_line(_NO_CHANGES)


def _print_kept_objects(kept: Sequence[KeptObject]) -> None:
    for (url, branch, keep), group in groupby(kept, lambda item: (item.node.url, item.node.branch, item.keep)):
        print_line(f"Run {keep.run_id} of source {keep.source} on {url} [{branch}]", "bold")
        print_line(f"Kept by {keep.decision.principal}: {keep.decision.reason}")
        decision = {"time": format_time(keep.decision.at), "action": _KEPT}
        rows = [decision | {"kind": item.node.kind, "name": item.node.name} for item in group]
        print_long_table(rows, KEPT_COLUMNS, folded=("name",))
        print_line("")


async def _print_latest_changes(selected: HistoryReader, *, verbose: bool) -> bool:
    fields = await selected.list_latest(_TERMINAL_FIELDS)
    fields.sort(key=lambda change: change.time, reverse=True)  # This interleaves the bindings.
    changes = fields if verbose else _collapse_deletes(fields, None)
    shown = changes[:TERMINAL_ROWS]
    _print_changes(shown, None, verbose=verbose)
    if len(changes) > TERMINAL_ROWS or len(fields) >= _TERMINAL_FIELDS:
        _print_how_to_see_all(format_count(len(shown), "change"))
    return bool(changes)


def _collapse_deletes(changes: Sequence[FieldChange], previous: FieldChange | None) -> list[FieldChange]:
    """Keep only the first field of each deleted object. ``previous`` is the last change of the page before."""
    kept = []
    for change in changes:
        continues_delete = change.action == "delete" and previous is not None and _is_same_write(change, previous)
        if not continues_delete:
            kept.append(change)
        previous = change
    return kept


def _is_same_write(change: FieldChange, other: FieldChange) -> bool:
    """Return whether two fields belong to one write of one object."""
    is_same_place = change.key._replace(field="") == other.key._replace(field="")
    return is_same_place and (change.url, change.branch) == (other.url, other.branch)


def _print_how_to_see_all(shown: str) -> None:
    stderr.print(
        f"These are the latest {shown}. To see all, add `| less` or `--output csv`, or choose an earlier period with "
        "`--to`."
    )


async def _print_all_changes(pages: AsyncIterator[list[FieldChange]], *, verbose: bool) -> bool:
    previous = None
    async for page in pages:
        changes = page if verbose else _collapse_deletes(page, previous)
        _print_changes(changes, previous, verbose=verbose)
        previous = page[-1]
    return previous is not None


def _print_changes(changes: Sequence[FieldChange], previous: FieldChange | None, *, verbose: bool) -> None:
    """Print a table under each run or resumption, because its people and its reasons would not fit into every row.

    ``previous`` is the last change of the page before, whose table may continue.
    """
    get_origin = attrgetter("logged_run", "resumption")
    for origin, group in groupby(changes, get_origin):
        own = list(group)
        if previous is None or origin != get_origin(previous):
            _print_origin(own[0], verbose=verbose)
        previous = own[-1]
        rows = [_describe_change(change, verbose=verbose) for change in own]
        print_long_table(rows, CHANGE_COLUMNS, folded=("name", "changes"))
        print_line("")


def _print_origin(change: FieldChange, *, verbose: bool) -> None:
    print_line(f"Run {change.run_id} of source {change.source} on {change.url} [{change.branch}]", "bold")
    print_line(f"Submitted by {change.committer}{_format_reason(change.reason)}")
    approval_reason = _format_reason(change.approval_reason)
    if change.approver:
        print_line(f"Approved by {change.approver}{approval_reason}")
    if change.releaser:
        print_line(f"Confirmed by {change.releaser}{approval_reason}")
    if resumption := change.resumption:
        print_line(f"Resumed by {resumption.principal}{_format_reason(resumption.reason)}")
    _print_changed_mappings([change])
    _print_merges([change], with_event=verbose)


def _describe_change(change: FieldChange, *, verbose: bool) -> dict[str, Any]:
    if change.action == "delete" and not verbose:
        text = "the whole object" + _format_source_edits(change)
    else:
        authors = _format_choice(change.choice) + _format_source_edits(change, change.field)
        text = _format_change(change.field or "all fields", change) + authors
    return {
        "time": format_time(change.time),
        "action": change.action if change.confirmed else f"{change.action} (in doubt)",
        "kind": change.kind,
        "name": change.name + _format_found_name(change),
        "changes": text,
    }


def _write_attempts(histories: Sequence[History], output: OutputFormat, *, verbose: bool) -> None:
    _note_shared_name(histories)
    if output is OutputFormat.TABLE:
        for item in histories:
            # Only their ids tell objects of the same name apart.
            _print_heading(item.node, with_id=verbose or _is_name_shared(histories))
            _print_history(item, verbose=verbose)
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


def _print_history(item: History, *, verbose: bool) -> None:
    for name in item.former_names:
        print_line(f"Former name: {name}", "dim")
    shown = _print_attempts([item], HISTORY_COLUMNS, verbose=verbose)
    effective = [entry for entry in item.entries if entry.outcome in ("applied", "unknown")]
    found_deletion = next((found for found in item.found_deletions if not found.has_returned), None)
    if found_deletion:
        _print_found_deletion(found_deletion, with_event=verbose)
    elif not item.entries and not item.keeps:
        print_line("None of the selected runs needed to write this object.")
    elif effective and effective[0].action == "delete":
        _print_deletion(effective[0], with_event=verbose)
    if item.components:
        print_line("")
        print_line(f"Objects that belong to {item.node.name} ({len(item.components):,}):", "bold")
        shown += _print_attempts(item.components, COMPONENT_COLUMNS, verbose=verbose)
    _print_changed_mappings(shown)
    _print_approvals(shown)
    _print_resumptions(shown)
    _print_merges(shown, with_event=verbose)


def _print_attempts(histories: Sequence[History], columns: Sequence[str], *, verbose: bool) -> list[HistoryEntry]:
    """Print the timelines of some objects, and return the entries that are shown.

    A pipe gets one table. That table is too wide for a terminal, which gets the latest entries grouped by run.
    """
    if not verbose:
        columns = [column for column in columns if column != "position"]
    attempts = []
    for item in histories:
        attempts += [(entry, item.node) for entry in reversed(item.list_timeline())]
    attempts.sort(key=lambda attempt: _get_order(attempt[0]))
    if not get_stdout().isatty():
        rows = [_describe_attempt(entry, node) for entry, node in attempts]
        if rows:
            print_long_table(rows, _add_optional_columns(rows, columns))
        return [entry for entry, _ in attempts if isinstance(entry, HistoryEntry)]

    latest = attempts[::-1][:TERMINAL_ROWS]
    table_columns = [column for column in columns if column in ATTEMPT_COLUMNS]
    for (run_id, *_), group in groupby(latest, lambda attempt: _get_heading_key(attempt[0])):
        own = list(group)
        print_line("")
        print_line(f"Run {run_id}", "bold")
        print_line(_describe_origin(own[0][0]))
        rows = [_describe_attempt(entry, node) for entry, node in own]
        print_table(rows, table_columns, spare=("position",), folded=FOLDED_COLUMNS)
    if len(latest) < len(attempts):
        _print_how_to_see_all(f"{len(latest)} of {len(attempts):,} attempts")
    return [entry for entry, _ in latest if isinstance(entry, HistoryEntry)]


def _get_heading_key(entry: TimelineItem) -> tuple[str, type, Signoff | None]:
    """Return what the entries under one heading share. Only the heading of a write names its committer and resumer."""
    return entry.run_id, type(entry), entry.resumption if isinstance(entry, HistoryEntry) else None


def _get_order(entry: TimelineItem) -> Order:
    """Return the place of an entry. The values that a merge has found follow its writes."""
    return Order(entry.position, entry.branch_position if isinstance(entry, HistoryEntry) else END_OF_LOG)


def _describe_attempt(entry: TimelineItem, node: Node) -> dict[str, Any]:
    if isinstance(entry, KeepDecision):
        return _describe_keep(entry) | {"component": node.name}
    if isinstance(entry, FoundDeletion):
        changes = "the object was deleted, and has returned since" if entry.has_returned else "the object was deleted"
        return _describe_finding_run(entry) | {"outcome": _FOUND, "component": node.name, "changes": changes}
    if isinstance(entry, FoundValue):
        changes = f"{entry.field}: {format_value(entry.value)}"
        return _describe_finding_run(entry) | {"outcome": _FOUND, "component": node.name, "changes": changes}
    return _describe_entry(entry) | {"component": node.name, "changes": _format_changes(entry)}


def _print_blame(item: Blame) -> None:
    _print_heading(item.node)
    if item.enriched_by:
        mapped = f"Mapped by {', '.join(item.claimed_by)}." if item.claimed_by else "No source maps this object."
        print_line(f"{mapped} Only enriched by {', '.join(item.enriched_by)}.")
    _print_fields(item.fields)
    for field in item.fields:
        if field.kept_edit:
            _, value = format_pair((field.found or field).value, field.kept_edit.value)
            _print_kept_edit(f"{field.field} was changed to {value} in Infrahub", field.kept_edit)
    if item.kept_deletion and not item.found_deletion:
        _print_kept_edit("This object was deleted in Infrahub", item.kept_deletion)
    inherited = [field.field for field in item.fields if field.inherited_from is not None]
    if inherited:
        print_line(f"Inherited from the default branch: {', '.join(inherited)}")
    if item.found_deletion:
        _print_found_deletion(item.found_deletion)
        if item.kept_deletion:
            _print_decision_to_keep(item.kept_deletion)
    elif item.deletion:
        _print_deletion(item.deletion)
    elif delete := item.recorded_delete:
        print_line(
            f"Run {delete.run_id} of source {delete.source} had no row for this object"
            f" (event {delete.position:,}). The object was left alone.",
            "yellow",
        )
    last_changes = [*(field.last_change for field in item.fields if not field.found), item.deletion]
    entries = [entry for entry in last_changes if entry]
    _print_changed_mappings(entries)
    _print_approvals(entries)
    _print_resumptions(entries)
    _print_merges(entries)
    _print_claims([field for field in item.fields if len(field.claims) > 1])
    _print_unconfirmed(item.unconfirmed)


def _print_kept_edit(statement: str, edit: KeptEdit) -> None:
    author = f" by {edit.edit_author}" if edit.edit_author else ""
    print_line(f"{statement}{author}, as reported by the plan.", "yellow")
    _print_decision_to_keep(edit)


def _print_decision_to_keep(edit: KeptEdit) -> None:
    decision = edit.decision
    print_line(f"  Kept by {decision.principal} at {format_time(decision.at)}, in run {edit.run_id}: {decision.reason}")


def _print_unconfirmed(values: Sequence[UnconfirmedValue]) -> None:
    if not values:
        return
    rows = [dict(item, value=format_value(item.value), since=item.since and format_time(item.since)) for item in values]
    print_line("")
    print_line(f"{format_count(len(values), 'unconfirmed value')}, which no source supplies any more:")
    print_table(rows, ("field", "value", "source", "since"), folded=("value",))
    print_line(UNCONFIRMED_ADVICE)


def _print_fields(fields: Sequence[FieldBlame]) -> None:
    """Print one table or, if the terminal is too narrow for that, a smaller one under each write."""
    rows = [_describe_field(field) for field in fields]
    needed = [column for column in _add_optional_columns(rows, BLAME_COLUMNS) if column not in SPARE_COLUMNS]
    if fits_terminal(rows, needed, folded=FOLDED_COLUMNS):
        _print_object_table(rows, BLAME_COLUMNS)
        return

    by_origin = defaultdict(list)
    for field, row in zip(fields, rows, strict=True):
        by_origin[_describe_origin(field.found or field.last_change)].append(row)
    for origin, group in sorted(by_origin.items()):
        doubts = ["in_doubt"] if any(row["in_doubt"] for row in group) else []
        print_line("")
        print_line(origin, "bold")
        print_table(group, ["field", "value", "owner", *doubts], folded=FOLDED_COLUMNS)


def _describe_origin(entry: TimelineItem | None) -> str:
    if entry is None:
        return "No confirmed write"
    if isinstance(entry, FoundValue | FoundDeletion):
        return f"{format_time(entry.recorded_at)}, found by a sync of {entry.source}, author unknown"
    if isinstance(entry, KeepDecision):
        return f"{format_time(entry.decision.at)}, kept by {entry.decision.principal}: {entry.decision.reason}"
    origin = f"{format_time(entry.recorded_at)}, by {entry.committer} for {entry.source}"
    if entry.reason:
        origin += f": {entry.reason}"
    if entry.resumption:
        origin += f" (resumed by {entry.resumption.principal})"
    return origin


def _print_claims(fields: Sequence[FieldBlame]) -> None:
    rows = []
    for field in fields:
        for claim in field.claims:
            row = {
                "field": field.field if claim is field.claims[0] else "",
                "source": claim.source,
                "says": format_value(claim.value),
                "result": label_claim(claim, field.owner_reason),
            }
            rows.append(row)
    if rows:
        print_line("")
        print_line("Fields with several sources:")
        print_table(rows, CLAIM_COLUMNS, folded=("says",))


def _print_heading(node: Node, *, with_id: bool = True) -> None:
    heading = f"{format_object(node.kind, node.identity)} on {node.url} [{node.branch}]"
    print_line(f"{heading}, id {node.node_id}" if with_id and node.node_id is not None else heading)


def _print_object_table(rows: Sequence[Mapping[str, Any]], columns: Sequence[str]) -> None:
    print_table(rows, _add_optional_columns(rows, columns), spare=SPARE_COLUMNS, folded=FOLDED_COLUMNS)


def _add_optional_columns(rows: Sequence[Mapping[str, Any]], columns: Sequence[str]) -> list[str]:
    return [*columns, *(name for name in OPTIONAL_COLUMNS if any(row.get(name) for row in rows))]


def _print_deletion(delete: HistoryEntry, *, with_event: bool = True) -> None:
    verb = "was" if delete.outcome == "applied" else "may have been"
    cause = f" with {delete.cause.kind} '{delete.cause.name}'" if delete.cause else ""
    event = f" (event {delete.position:,})" if with_event else ""
    print_line(
        f"This object {verb} deleted{cause} by {delete.committer} at {format_time(delete.recorded_at)},"
        f" in run {delete.run_id} of source {delete.source}{event}.",
        "red",
    )
    if statement := describe_source_edits(delete.source, delete.source_edits):
        print_line(f"The cause {statement}")


def _print_found_deletion(found: FoundDeletion, *, with_event: bool = True) -> None:
    event = f" (event {found.position:,})" if with_event else ""
    print_line(
        f"This object was deleted in Infrahub, as run {found.run_id} of source {found.source} found"
        f" at {format_time(found.recorded_at)}{event}.",
        "red",
    )


def _print_approvals(entries: Sequence[HistoryEntry]) -> None:
    approvals = {entry.run_id: ("approved", entry.approval) for entry in entries if entry.approval}
    acceptances = {entry.run_id: ("confirmed", entry.release) for entry in entries if entry.release}
    for run_id, (verb, signoff) in (acceptances | approvals).items():
        time, reason = format_time(signoff.at), _format_reason(signoff.reason)
        print_line(f"Run {run_id} was {verb} by {signoff.principal} at {time}{reason}")


def _print_resumptions(entries: Sequence[HistoryEntry]) -> None:
    resumptions = {(entry.run_id, entry.resumption.at): entry.resumption for entry in entries if entry.resumption}
    for (run_id, time), resumption in resumptions.items():
        reason = _format_reason(resumption.reason)
        print_line(f"Run {run_id} was resumed by {resumption.principal} at {format_time(time)}{reason}")


def _format_reason(reason: str | None) -> str:
    return f". Reason: {quote_reason(reason)}" if reason else ""


def _print_changed_mappings(entries: Sequence[HistoryEntry | FieldChange]) -> None:
    for run_id, source in {entry.run_id: entry.source for entry in entries if entry.is_mapping_changed}.items():
        print_line(
            f"Mapping changed: run {run_id} used a different mapping from the previous run of {source}.", "yellow"
        )


def _print_merges(entries: Sequence[HistoryEntry | FieldChange], *, with_event: bool = True) -> None:
    merges = {entry.run_id: entry.merge for entry in entries if entry.merge}
    for run_id, merge in merges.items():
        actor = f" by the Infrahub account {merge.merged_by}" if merge.merged_by else ""
        proposal = f" through {merge.proposal_url}" if merge.proposal_url else ""
        event = f" (event {merge.position:,})" if with_event else ""
        print_line(
            f"Run {run_id} wrote to branch {merge.branch}, which was merged{actor} at {format_time(merge.merged_at)}"
            f"{proposal}{event}."
        )


def _describe_entry(entry: HistoryEntry) -> dict[str, Any]:
    return {
        **dict(entry),
        "recorded_at": format_time(entry.recorded_at),
        "outcome": _describe_outcome(entry),
        "actor": str(entry.committer),
        "approver": str(entry.approval.principal) if entry.approval else None,
        "resumer": str(entry.resumption.principal) if entry.resumption else None,
        "merged_at": format_time(entry.merge.merged_at) if entry.merge else None,
    }


def _describe_finding_run(found: FoundValue | FoundDeletion) -> dict[str, Any]:
    return {
        "position": found.position,
        "recorded_at": format_time(found.recorded_at),
        "source": found.source,
        "run_id": found.run_id,
    }


def _describe_keep(keep: KeepDecision) -> dict[str, Any]:
    return {
        "position": keep.position,
        "recorded_at": format_time(keep.decision.at),
        "outcome": _KEPT,
        "source": keep.source,
        "actor": str(keep.decision.principal),
        "run_id": keep.run_id,
        "reason": keep.decision.reason,
        "changes": "the delete was rejected",
    }


def _describe_outcome(entry: HistoryEntry) -> str:
    if entry.effect is not None:
        return f"{label_outcome(entry.outcome)} ({EFFECT_LABELS[entry.effect]})"
    return label_outcome(entry.outcome)


def _describe_field(field: FieldBlame) -> dict[str, Any]:
    doubts = [f"{entry.position:,}: {format_value(entry.changes[field.field].new)}" for entry in field.in_doubt]
    row = {"field": field.field, "value": "(not written)", "owner": field.owner, "in_doubt": ", ".join(doubts) or None}
    if field.found:
        row |= _describe_finding_run(field.found) | {"value": f"{format_value(field.found.value)} ({_FOUND})"}
    elif field.last_change:
        edits = _format_source_edits(field.last_change, field.former_name or field.field)
        value = format_value(field.value) + _format_choice(field.choice) + edits
        row |= _describe_entry(field.last_change) | {"value": value}
    if field.kept_edit:
        row["value"] = f"{row['value']} (edited since)"
    if field.is_removed:
        row["field"] = f"{field.field} (removed)"
    elif field.former_name:
        row["field"] = f"{field.field} (was {field.former_name})"
    return row


def _format_changes(entry: HistoryEntry) -> str | None:
    texts = []
    for name, change in entry.changes.items():
        text = _format_link(name, change, entry) if change.link else _format_change(name, change)
        texts.append(text + _format_choice(change.choice))
    changes = ", ".join(texts)
    return changes + _format_found_name(entry) + _format_source_edits(entry) if changes else entry.error


def _format_link(name: str, change: ValueChange, entry: HistoryEntry) -> str:
    """Format a link change. Use the peer's name at the time, because a cable's name can change with its ends."""
    if entry.cause and entry.action == "update":
        peer = quote_object(entry.cause.kind, entry.cause.name)
    else:
        peer = format_value(change.new or change.old)
    unchecked = " (unchecked)" if change.is_old_known and not change.is_old_checked else ""
    return f"{name}: {change.link} {peer}{unchecked}"


def _format_source_edits(write: HistoryEntry | FieldChange, field: str | None = None) -> str:
    statement = describe_source_edits(write.source, write.source_edits, field)
    return f" ({statement})" if statement else ""


def _format_choice(choice: Signoff | None) -> str:
    return f" (chosen by {choice.principal}: {format_value(choice.reason)})" if choice else ""


def _format_found_name(write: HistoryEntry | FieldChange) -> str:
    return f" (found in Infrahub as {write.found_name})" if write.found_name else ""


def _format_change(name: str, change: ValueChange | FieldChange) -> str:
    new = format_value(change.new)
    if not change.is_old_known:
        return f"{name}: {new}"
    if label := label_equal_values(change):
        return f"{name}: {new} ({label})"
    old, new = format_pair(change.old, change.new)
    if not change.is_old_checked:
        old += " (unchecked)"
    if change.edit_author:
        return f"{name}: {old} → {new} (the old value was {change.edit_author.describe_statement()})"
    return f"{name}: {old} → {new}"
