"""The ``plan``, ``revert``, ``show`` and ``snapshot`` commands."""

from __future__ import annotations

import sys
from collections.abc import Awaitable, Callable
from dataclasses import replace
from typing import TYPE_CHECKING, Annotated, Literal

import typer

from ledger.app.lookup import require_kind
from ledger.cli.invocation import call_app
from ledger.cli.options import (
    AllowDropOfOption,
    AllowDropOption,
    BranchOption,
    ConcurrentLoadOption,
    ConfigFileOption,
    ConfirmPruneOption,
    ConfirmRenamesOption,
    ContinueOnErrorOption,
    DirectoryOption,
    DocumentOption,
    DocumentUrlOption,
    ForceConflictsOption,
    FullExtractOption,
    MovedConfigOption,
    NameOption,
    OnConflictOption,
    OutputOption,
    PruneAdoptedOption,
    PruneOption,
    RebindRowsOption,
    RunArgument,
    SourceSettingOption,
    SyncBranchOption,
    UrlOption,
    parse_source_settings,
    select_config,
    select_document,
)
from ledger.cli.output import (
    OutputFormat,
    get_stdout_console,
    print_next,
    print_warning,
    write_document,
    write_records,
    write_result,
)
from ledger.cli.runs import format_apply_command, suggest_decision
from ledger.core.exit_codes import ExitCode
from ledger.review.document import build_review_document
from ledger.review.markdown import render_markdown
from ledger.review.render import render_review

if TYPE_CHECKING:
    from rich.console import Console

    from ledger.app import Application
    from ledger.app.plans import Plan, Review

DetailedExitcodeOption = Annotated[
    bool, typer.Option("--detailed-exitcode", help="Exit with 2 if the plan creates, updates or deletes anything.")
]


def register(app: typer.Typer) -> None:
    """Add the commands of this module."""
    app.command("plan")(plan)
    app.command("show")(show)
    app.command("snapshot")(snapshot)
    app.command("revert")(revert)


def plan(
    context: typer.Context,
    name: NameOption = None,
    config_file: ConfigFileOption = None,
    directory: DirectoryOption = None,
    document: DocumentOption = None,
    url: DocumentUrlOption = None,
    branch: SyncBranchOption = None,
    source_setting: SourceSettingOption = None,
    continue_on_error: ContinueOnErrorOption = False,
    allow_rowcount_drop: AllowDropOption = False,
    allow_rowcount_drop_of: AllowDropOfOption = None,
    concurrent_load: ConcurrentLoadOption = True,
    full_extract: FullExtractOption = False,
    on_conflict: OnConflictOption = "skip",
    force_conflicts: ForceConflictsOption = False,
    confirm_renames: ConfirmRenamesOption = False,
    rebind_rows: RebindRowsOption = False,
    prune: PruneOption = False,
    prune_adopted: PruneAdoptedOption = False,
    confirm_prune: ConfirmPruneOption = False,
    detailed_exitcode: DetailedExitcodeOption = False,
    output: OutputOption = OutputFormat.TABLE,
) -> int:
    """Compare a source with its destination and save the changes as a plan. The destination is only read."""

    async def create(app: Application) -> Plan:
        return await app.plans.create(
            select_document(context, document, name, url) or select_config(app, name, config_file, directory),
            branch=branch,
            source_settings=parse_source_settings(source_setting or []),
            continue_on_error=continue_on_error,
            allow_rowcount_drop=allow_rowcount_drop,
            allow_rowcount_drop_of=allow_rowcount_drop_of or (),
            concurrent_load=concurrent_load,
            full_extract=full_extract,
            on_conflict=on_conflict,
            force_conflicts=force_conflicts,
            confirm_renames=confirm_renames,
            rebind_rows=rebind_rows,
            prune=prune,
            prune_adopted=prune_adopted,
            confirm_prune=confirm_prune,
        )

    return _run_planner(context, create, output, detailed_exitcode=detailed_exitcode)


def revert(
    context: typer.Context,
    run: RunArgument,
    url: UrlOption = None,
    branch: BranchOption = None,
    config_file: MovedConfigOption = None,
    detailed_exitcode: DetailedExitcodeOption = False,
    output: OutputOption = OutputFormat.TABLE,
) -> int:
    """Save the plan that undoes a run, except for what has changed since. The destination is only read."""

    async def create(app: Application) -> Plan:
        return await app.plans.revert(run, url=url, branch=branch, config_file=config_file)

    return _run_planner(context, create, output, detailed_exitcode=detailed_exitcode)


def _run_planner(
    context: typer.Context,
    make: Callable[[Application], Awaitable[Plan]],
    output: OutputFormat,
    *,
    detailed_exitcode: bool,
) -> int:
    async def create(app: Application) -> Plan:
        saved = await make(app)
        if output is OutputFormat.TABLE:
            print_summary(await app.plans.review(saved.run), get_stdout_console())
        return saved

    saved = call_app(context, create)
    write_result(saved.model_dump(mode="json"), output, stream="planned-run")
    print_next(f"apply-ledger show {saved.run} --detail")
    if saved.needs_apply:
        print_next(format_apply_command(saved.run, saved.plan_checksum, deletes=saved.deletes_count > 0))
    return ExitCode.CHANGES_PRESENT if detailed_exitcode and saved.has_changes else ExitCode.DONE


def show(
    context: typer.Context,
    run: RunArgument,
    detail: Annotated[bool, typer.Option("--detail", help="Show every resource with its fields.")] = False,
    kind: Annotated[str | None, typer.Option("--kind", help="Show only resources of this kind.")] = None,
    output: Annotated[
        Literal["table", "json", "ndjson", "markdown"],
        typer.Option("--output", "-o", metavar="FORMAT", help="table, json, ndjson, or markdown for a pull request."),
    ] = "table",
) -> int:
    """Show what a saved plan would change, its conflicts with other sources, and whether the plan is stale."""
    review = call_app(context, lambda app: app.plans.review(run))
    saved = review.plan
    require_kind(kind, saved.kinds)
    if output == "markdown":
        text = render_markdown(saved, detail=detail, kind=kind, ledger=review.ledger, origin=review.origin)
        sys.stdout.buffer.write(text.encode())
    elif output == "table":
        render_review(saved, get_stdout_console(), detail=detail, kind=kind, ledger=review.ledger, origin=review.origin)
        if review.ledger.committed:
            print_next(suggest_decision(review.ledger.approval, review.run) or f"apply-ledger runs show {review.run}")
        elif review.needs_replan:
            print_next(review.replan_command)
        elif saved.claims or not saved.summary.in_sync:
            deletes = any(operation.is_executed_delete for operation in saved.operations)
            print_next(format_apply_command(review.run, saved.manifest.plan_checksum, deletes=deletes))
    else:
        document = build_review_document(saved, kind=kind, ledger=review.ledger, origin=review.origin)
        if output == "json":
            write_document(document)
        else:
            write_records(document["resources"], stream="plan-review")
    return ExitCode.REFUSED if saved.problems else ExitCode.DONE


def snapshot(
    context: typer.Context,
    kind: Annotated[list[str] | None, typer.Option("--kind", help="Only this kind or generic. Repeatable.")] = None,
    url: UrlOption = None,
    branch: BranchOption = None,
) -> None:
    """Print the objects of a destination as a document of upserts. Restore it with `sync --document`."""
    result = call_app(context, lambda app: app.plans.snapshot(kind or (), url=url, branch=branch))
    sys.stdout.buffer.write(result.text.encode())  # A document is UTF-8 in any locale.
    for description in result.not_restorable:
        print_warning(f"Not restorable: {description}.")


def print_summary(review: Review, console: Console, *, detail: bool = False, listed: bool = False) -> None:
    """Print a new plan, without the warnings that planning has just printed."""
    origin = replace(review.origin, warnings=())
    render_review(review.plan, console, detail=detail, listed=detail or listed, ledger=review.ledger, origin=origin)
