"""The commands that show and change which source owns each value in Infrahub.

- ``ownership`` releases a source's ownership, or transfers the ownership to another source.
- ``conflicts`` lists the fields on which sources disagree, and ``resolve`` chooses the value to use.
- ``drift`` lists the manual edits in Infrahub.
"""

from collections import defaultdict
from collections.abc import Callable, Sequence
from datetime import UTC, datetime
from itertools import groupby
from operator import attrgetter
from typing import Annotated

import typer

from ledger.app.operator_backend.interface import OperatorBackend
from ledger.app.ownership.conflicts import ConflictView, select_conflicts
from ledger.app.ownership.resolve import ResolvedConflicts, SelectedValue
from ledger.app.ownership.transfer import Transfer, transfer_ownership
from ledger.audit.drift.view import DriftView
from ledger.audit.history.claims import UNCONFIRMED_ADVICE
from ledger.cli.invocation import call_app, call_operator_backend, get_settings
from ledger.cli.options import (
    OBJECT_FORMS,
    ActorOption,
    BranchOption,
    OutputOption,
    ReasonOption,
    UrlOption,
    YesOption,
    ask,
    require_terminal,
    with_option_groups,
)
from ledger.cli.output import (
    OutputFormat,
    format_time,
    print_line,
    print_long_table,
    print_table,
    stderr,
    write_result,
    write_rows,
)
from ledger.cli.targets import DestinationAndFileOptions
from ledger.core.exit_codes import ExitCode
from ledger.core.text import format_age, format_count, quote_reason
from ledger.plan.describe import format_object, format_pair, format_value

_CONFLICT_COLUMNS = ("object", "source", "value", "status")
_DRIFT_COLUMNS = ("object", "status", "field", "written", "current", "edited_by", "source", "run_id")
_KEPT_COLUMNS = ("object", "field", "in_Infrahub", "in_the_source")
_FOLDED = ("object", "value", "written", "current", "edited_by", "in_Infrahub", "in_the_source")

ownership = typer.Typer(help="Release or transfer a source's ownership of its data.", no_args_is_help=True)


@ownership.command("release", short_help="Give up a retired source's ownership of objects and fields.")
def release(
    context: typer.Context,
    source: Annotated[str, typer.Argument(metavar="SOURCE", help="The name of the retired sync.")],
    yes: YesOption = False,
    reason: ReasonOption = "",
    actor: ActorOption = None,
    url: UrlOption = None,
    branch: BranchOption = None,
    output: OutputOption = OutputFormat.TABLE,
) -> int:
    """Make a retired source give up the objects and fields that it owns.

    This command changes nothing in Infrahub. But other sources that map the same fields can then overwrite or erase the
    values. The values from a document or a snapshot count as manual edits instead.
    """
    confirm = _build_prompt(yes=yes)
    result = call_app(
        context,
        lambda app: transfer_ownership(app, source, None, reason=reason, url=url, branch=branch, confirm=confirm),
        actor=actor,
    )
    return _print_result(result, output)


@ownership.command("transfer", short_help="Transfer ownership from one source to another.")
def transfer(
    context: typer.Context,
    old: Annotated[
        str, typer.Argument(metavar="OLD", help="The name of the sync that currently owns the objects and fields.")
    ],
    new: Annotated[str, typer.Argument(metavar="NEW", help="The name of the sync that becomes the new owner.")],
    yes: YesOption = False,
    reason: ReasonOption = "",
    actor: ActorOption = None,
    url: UrlOption = None,
    branch: BranchOption = None,
    output: OutputOption = OutputFormat.TABLE,
) -> int:
    """Transfer all objects and fields that one source owns to another source.

    Use this command after you rename a sync, for example. Nothing changes in Infrahub.
    """
    confirm = _build_prompt(yes=yes)
    result = call_app(
        context,
        lambda app: transfer_ownership(app, old, new, reason=reason, url=url, branch=branch, confirm=confirm),
        actor=actor,
    )
    return _print_result(result, output)


def _build_prompt(*, yes: bool) -> Callable[[Transfer], bool] | None:
    if yes:
        return None
    require_terminal("the change of ownership", "add --yes to continue without asking")
    return _confirm


def _confirm(result: Transfer) -> bool:
    if result.to:
        return ask(f"Transfer {_describe(result)}?")
    stderr.print(_describe_consequence(result))
    return ask(f"Release {_describe(result)}?")


def _describe_consequence(release: Transfer) -> str:
    return (
        f"Other sources that map these fields will overwrite the values from {release.source} when they next sync, "
        "even with an empty value. The values from a document or a snapshot count as manual edits instead."
    )


def _describe(result: Transfer) -> str:
    target = f" to {result.to}" if result.to else ""
    counts = f"objects: {result.objects:,}, owned fields: {result.fields:,}"
    if result.released:
        counts += f", released values: {result.released:,}"
    return f"the claims of {result.source}{target} at {result.destination} ({counts})"


def _print_result(result: Transfer, output: OutputFormat) -> int:
    write_result(result.model_dump(mode="json"), output, stream="ownership-transfer")
    if result.position is None:  # No event was recorded.
        stderr.print("Nothing was changed.")
        return ExitCode.REFUSED
    if output is OutputFormat.TABLE:
        print_line(f"{'Transferred' if result.to else 'Released'} {_describe(result)}.")
        if result.to is None:
            print_line(_describe_consequence(result))
    return ExitCode.DONE


def conflicts(
    context: typer.Context,
    resolved: Annotated[bool, typer.Option("--all", help="Also list the conflicts that are already resolved.")] = False,
    url: UrlOption = None,
    branch: BranchOption = None,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """List the fields for which a source reports a different value from the source that owns the field.

    The list reflects the most recently applied runs.
    """
    found = call_operator_backend(
        context, lambda backend: backend.find_conflicts(url=url, branch=branch, resolved=resolved)
    )
    if output is not OutputFormat.TABLE:
        write_rows([item.model_dump() for item in found], output, stream="conflicts")
        return
    for destination, group in groupby(found, lambda item: f"{item.url} [{item.branch}]"):
        items = list(group)
        print_line(destination)
        _print_conflicts(items)
        _print_advice(items, is_remote=get_settings(context).server is not None)
    if not any(item.status == "open" for item in found):
        stderr.print("There are no open conflicts.")


def _print_conflicts(found: Sequence[ConflictView]) -> None:
    """Print a table for each field. Each conflict has one row for the owner, and one row for the other source."""
    tables: dict[str, list[dict[str, str]]] = defaultdict(list)
    for item in found:
        tables[f"{item.kind}.{item.field}"] += [
            {"object": item.name, "source": item.owner, "value": format_value(item.owner_value), "status": "owner"},
            {"object": "", "source": item.source, "value": format_value(item.value), "status": item.status},
        ]
    for title, rows in sorted(tables.items()):
        print_line("")
        print_line(title, "bold")
        print_table(rows, _CONFLICT_COLUMNS, folded=_FOLDED)


def _print_advice(found: Sequence[ConflictView], *, is_remote: bool) -> None:
    lines = {f"{line}  # prefers {source}" for item in found for source, line in item.precedence_lines.items()}
    if not lines:
        return
    print_line("")
    print_line("To choose a value, run:")
    print_line("  apply-ledger resolve OBJECT --use SOURCE --reason TEXT")
    print_line("To prefer one source for a field of all objects, add a line under [destination.precedence]")
    file = "the service's apply-ledger.toml" if is_remote else "apply-ledger.toml"
    print_line(f"in {file}, and then sync the preferred source:")
    for line in sorted(lines):
        print_line(f"  {line}", no_wrap=True)


def resolve(
    context: typer.Context,
    objects: Annotated[
        list[str],
        typer.Argument(
            metavar="OBJECT...", help=f"The objects that have a conflict. Identify each object by {OBJECT_FORMS}."
        ),
    ],
    source: Annotated[str, typer.Option("--use", metavar="SOURCE", help="The source whose value is right.")],
    reason: Annotated[
        str, typer.Option("--reason", metavar="TEXT", help="The reason for your choice, which is recorded permanently.")
    ],
    fields: Annotated[
        list[str] | None,
        typer.Option(
            "--field",
            metavar="FIELD",
            help="The field to resolve, if an object has conflicts in several fields. Repeatable.",
        ),
    ] = None,
    yes: YesOption = False,
    actor: ActorOption = None,
    url: UrlOption = None,
    branch: BranchOption = None,
    output: OutputOption = OutputFormat.TABLE,
) -> int:
    """Choose which source is right when two disagree about an object, such as the serial number of sw1.

    After `resolve sw1 --use assets`, the next sync of the source `assets` writes its value to Infrahub. If `assets` has
    a schedule, that sync starts at once. The conflict reopens if the losing source changes its value.

    Your choice does not override the settings `precedence`, `scopes` and `require_approval`.
    """
    if not yes:
        require_terminal("the choice", "add --yes to continue without asking")

    async def choose(backend: OperatorBackend) -> ResolvedConflicts | None:
        found = await backend.find_conflicts(url=url, branch=branch, resolved=True)
        shown = select_conflicts(found, objects, fields or (), source)
        # A field has a conflict for each source that disagrees with its owner.
        keys = dict.fromkeys((item.node_id, item.field) for item in shown)
        selection = [SelectedValue(node_id=node_id, field=field, source=source) for node_id, field in keys]
        if output is OutputFormat.TABLE or not yes:
            _print_conflicts(shown)
            print_line("")
        if not yes and not ask(f"Use the value of {source} in {format_count(len(selection), 'conflict')}?"):
            return None
        first = shown[0]
        return await backend.resolve_conflicts(
            selection, url=first.url, branch=first.branch, shown_at=first.position, reason=reason
        )

    result = call_operator_backend(context, choose, actor=actor)
    if result is None:
        stderr.print("Nothing was changed.")
        return ExitCode.REFUSED
    write_result(result.model_dump(mode="json"), output, stream="resolve")
    if output is OutputFormat.TABLE:
        print_line(f"Resolved {format_count(result.count, 'conflict')} with the value of {source}.")
        for next_pass in result.passes:
            print_line(next_pass.message)
    return ExitCode.DONE


@with_option_groups
def drift(
    context: typer.Context,
    *,
    kind: Annotated[
        str | None, typer.Option("--kind", metavar="KIND", help="Read only the objects of this kind.")
    ] = None,
    target: DestinationAndFileOptions,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """List the values in Infrahub that have changed since apply-ledger last wrote them.

    For each edit that a person has kept, the list shows what the source has instead, and who decided, when and why.

    Besides manual edits and deleted objects, `drift` lists "unconfirmed" values, which no source supplies any more. An
    example is the serial number of sw1 after its row left a sheet. Check such values by hand.
    """
    found = call_operator_backend(context, lambda backend: backend.check_drift(target, kind))
    if output is not OutputFormat.TABLE:
        write_rows([item.model_dump(mode="json") for item in found], output, stream="drift")
    else:
        _print_differences([item for item in found if item.status != "unconfirmed" and not item.kept_by])
        _print_kept([item for item in found if item.kept_by])
        _print_unconfirmed([item for item in found if item.status == "unconfirmed"])
    for unknown in sorted({item.kind for item in found if item.status == "unknown_kind"}):
        stderr.print(f"The schema no longer has the kind {unknown}. Correct the sources that map it, and sync them.")


def _print_differences(found: Sequence[DriftView]) -> None:
    if not found:
        stderr.print("There are no manual edits to review.")
        return
    # An entry without a field is a deleted object, which has no values to show.
    rows = [_build_row(item, "written", "current") if item.field else _build_row(item) for item in found]
    print_table(rows, _DRIFT_COLUMNS, spare=("run_id", "source"), folded=_FOLDED)


def _print_kept(found: Sequence[DriftView]) -> None:
    """Print a table under each decision, the oldest first. Its person and its reason would not fit into every row."""
    if not found:
        return
    print_line("")
    print_line(f"Left alone: {format_count(len(found), 'manual edit')} that a person chose to keep.", "bold")
    print_line("To end an edit, enter Infrahub's value in the source.")
    by_decision = attrgetter("kept_at", "kept_in")
    now = datetime.now(UTC)
    for (kept_at, run_id), group in groupby(sorted(found, key=by_decision), by_decision):
        edits = list(group)
        first = edits[0]
        print_line("")
        print_line(f"Run {run_id} of source {first.kept_source}", "bold")
        reason = quote_reason(first.kept_reason or "")
        print_line(f"Kept by {first.kept_by}, {format_age(kept_at, now)}. Reason: {reason}")
        print_long_table([_build_kept_row(item) for item in edits], _KEPT_COLUMNS, folded=_FOLDED)


def _build_kept_row(item: DriftView) -> dict[str, object]:
    if item.field is None:
        in_source, in_infrahub = "still there", "deleted"
    else:
        in_source, in_infrahub = format_pair(item.source_value, item.current)
    return _build_row(item) | {"in_Infrahub": in_infrahub, "in_the_source": in_source}


def _print_unconfirmed(found: Sequence[DriftView]) -> None:
    if not found:
        return
    rows = []
    for item in found:
        since = item.since and format_time(item.since)
        rows.append(_build_row(item) | {"value": format_value(item.current), "since": since})
    print_line("")
    print_line(f"{format_count(len(found), 'unconfirmed value')}, which no source supplies any more:", "bold")
    print_table(rows, ("object", "field", "value", "source", "since"), folded=_FOLDED)
    print_line(UNCONFIRMED_ADVICE)


def _build_row(item: DriftView, *value_columns: str) -> dict[str, object]:
    row = dict(item, object=format_object(item.kind, item.identity))
    row["edited_by"] = str(item.edit_author) if item.edit_author else None
    return row | {name: format_value(row[name]) for name in value_columns}
