"""The ``plan`` and ``show`` commands."""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, Annotated

import typer

from ledger.app.lookup import require_kind
from ledger.cli.terminal.invocation import call_app
from ledger.cli.terminal.options import (
    ConfigFileOption,
    DirectoryOption,
    NameOption,
    OutputOption,
    RunArgument,
    SyncBranchOption,
    select_config,
)
from ledger.cli.terminal.output import (
    OutputFormat,
    get_stdout_console,
    print_next,
    write_document,
    write_records,
    write_result,
)
from ledger.core.errors import UsageError
from ledger.core.exit_codes import ExitCode
from ledger.review.document import build_review_document
from ledger.review.render import render_review

if TYPE_CHECKING:
    from ledger.app import Application
    from ledger.app.plans import Plan


def register(app: typer.Typer) -> None:
    """Add the commands of this module."""
    app.command("plan")(plan)
    app.command("show")(show)


def plan(
    context: typer.Context,
    name: NameOption = None,
    config_file: ConfigFileOption = None,
    directory: DirectoryOption = None,
    branch: SyncBranchOption = None,
    source_setting: Annotated[
        list[str] | None, typer.Option("--source-setting", metavar="NAME=VALUE", help="Override a source setting.")
    ] = None,
    continue_on_error: Annotated[
        bool, typer.Option("--continue-on-error", help="Skip and report invalid rows instead of failing.")
    ] = False,
    allow_rowcount_drop: Annotated[
        bool, typer.Option("--allow-rowcount-drop", help="Plan even if a kind lost more than half of its rows.")
    ] = False,
    allow_rowcount_drop_of: Annotated[
        list[str] | None,
        typer.Option("--allow-rowcount-drop-of", metavar="KIND", help="Allow such a drop for one kind. Repeatable."),
    ] = None,
    concurrent_load: Annotated[
        bool, typer.Option("--concurrent-load/--no-concurrent-load", help="Read source and destination in parallel.")
    ] = True,
    detailed_exitcode: Annotated[
        bool, typer.Option("--detailed-exitcode", help="Exit with 2 if the plan contains a create or an update.")
    ] = False,
    output: OutputOption = OutputFormat.TABLE,
) -> int:
    """Compare a source with its destination and save the changes as a plan. The destination is only read."""

    async def create(app: Application) -> Plan:
        saved = await app.plans.create(
            select_config(app, name, config_file, directory),
            branch=branch,
            source_settings=_parse_source_settings(source_setting or []),
            continue_on_error=continue_on_error,
            allow_rowcount_drop=allow_rowcount_drop,
            allow_rowcount_drop_of=allow_rowcount_drop_of or (),
            concurrent_load=concurrent_load,
        )
        if output is OutputFormat.TABLE:
            review = await app.plans.review(saved.run)
            origin = replace(review.origin, warnings=())  # They have just been printed.
            render_review(review.plan, get_stdout_console(), listed=False, ledger=review.ledger, origin=origin)
        return saved

    saved = call_app(context, create)
    write_result(saved.model_dump(mode="json"), output, stream="planned-run")
    print_next(f"apply-ledger show {saved.run} --detail")
    if saved.has_changes:
        print_next(f"apply-ledger apply {saved.run} --expected-checksum {saved.plan_checksum}")
    return ExitCode.CHANGES_PRESENT if detailed_exitcode and saved.has_changes else ExitCode.DONE


def show(
    context: typer.Context,
    run: RunArgument,
    detail: Annotated[bool, typer.Option("--detail", help="Show every resource with its fields.")] = False,
    kind: Annotated[str | None, typer.Option("--kind", help="Show only resources of this kind.")] = None,
    output: OutputOption = OutputFormat.TABLE,
) -> int:
    """Show what a saved plan would change, which source last wrote each object, and whether the plan is stale."""
    review = call_app(context, lambda app: app.plans.review(run))
    saved = review.plan
    require_kind(kind, saved.kinds)
    if output is OutputFormat.TABLE:
        render_review(saved, get_stdout_console(), detail=detail, kind=kind, ledger=review.ledger, origin=review.origin)
        if review.ledger.committed:
            print_next(f"apply-ledger runs show {review.run}")
        elif review.needs_replan:
            print_next(review.replan_command)
        elif not saved.summary.in_sync:
            print_next(f"apply-ledger apply {review.run} --expected-checksum {saved.manifest.plan_checksum}")
    else:
        document = build_review_document(saved, kind=kind, ledger=review.ledger, origin=review.origin)
        if output is OutputFormat.JSON:
            write_document(document)
        else:
            write_records(document["resources"], stream="plan-review")
    return ExitCode.REFUSED if saved.problems else ExitCode.DONE


def _parse_source_settings(pairs: list[str]) -> dict[str, str]:
    settings: dict[str, str] = {}
    for pair in pairs:
        name, equals, value = pair.partition("=")
        if not equals or not name or name in settings:
            problem = "is given twice" if name in settings else "is not of the form NAME=VALUE"
            raise UsageError(
                f"The source setting {name!r} {problem}.",
                checked="--source-setting",
                expected="NAME=VALUE, each name once",
                found=repr(name),
                next_action="pass each setting once, as in --source-setting directory=../data/day0",
            )
        settings[name] = value
    return settings
