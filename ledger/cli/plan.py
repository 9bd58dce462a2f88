"""The commands that make and show plans: ``plan``, ``diff``, ``revert``, ``show`` and ``snapshot``."""

from __future__ import annotations

import sys
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Annotated, Literal

import typer
from rich.console import Console

from ledger.app.context import Context
from ledger.app.destinations import Target
from ledger.app.lookup import require_kind
from ledger.app.planning.inputs import ConfigSource, DocumentSource, Source
from ledger.app.planning.review import Review, review_plan
from ledger.app.runs.execution import format_apply_command, format_run_arguments
from ledger.cli.invocation import call_app
from ledger.cli.options import (
    BranchOption,
    DestinationAndFileOptions,
    OptionGroup,
    OutputOption,
    RunArgument,
    UrlOption,
    allow_only,
    build_unused_option_error,
    with_option_groups,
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
from ledger.cli.runs import suggest_decision, suggest_target
from ledger.core.errors import UsageError
from ledger.core.exit_codes import ExitCode
from ledger.events.commit import Policy
from ledger.review.document import build_review_document
from ledger.review.render import render_markdown, render_review
from producers.config_loader import find_configuration
from producers.planner.request import PlanOptions
from producers.planner.result import Plan

DetailOption = Annotated[bool, typer.Option("--detail", help="Show every resource with its fields.")]
DetailedExitcodeOption = Annotated[
    bool, typer.Option("--detailed-exitcode", help="Exit with 2 if the plan creates, updates or deletes anything.")
]


@dataclass(frozen=True)
class SourceSelection:
    """The options that say what to plan."""

    name: Annotated[
        str | None, typer.Option("--name", help="Name of a sync below --directory, or of a document's source.")
    ] = None
    config_file: Annotated[Path | None, typer.Option("--config-file", help="The sync's configuration file.")] = None
    directory: Annotated[
        Path | None, typer.Option("--directory", help="Where to search for --name. Default: the current directory.")
    ] = None
    document: Annotated[
        Path | None, typer.Option("--document", help="A document: a file, a folder, or - for stdin. Needs --name.")
    ] = None
    url: Annotated[
        str | None,
        typer.Option("--url", help="A document's destination. Default: INFRAHUB_ADDRESS, then the settings."),
    ] = None
    branch: Annotated[str | None, typer.Option("--branch", help="Branch of the destination.")] = None
    source_setting: Annotated[
        list[str] | None, typer.Option("--source-setting", metavar="NAME=VALUE", help="Override a source setting.")
    ] = None

    def to_source(self) -> Source:
        """Return the selected configuration file or document, or raise ``UsageError``."""
        if self.document is not None:
            return self._to_document(self.document)
        if self.url is not None:
            raise build_unused_option_error("--url", "without --document")
        return ConfigSource(self._find_config_file(), self.branch, parse_source_settings(self.source_setting or []))

    def _to_document(self, path: Path) -> DocumentSource:
        unused = {
            "--config-file": self.config_file,
            "--directory": self.directory,
            "--source-setting": self.source_setting,
        }
        for option, value in unused.items():
            if value:
                raise build_unused_option_error(option, "with --document")
        if self.name is None:
            raise UsageError("--document requires --name.", next_action="name the source that owns what it sets")
        return DocumentSource(path, self.name, self.url, self.branch)

    def _find_config_file(self) -> Path:
        advice = "pass either --config-file FILE or --name NAME"
        if self.name is not None:
            if self.config_file is not None:
                raise UsageError("--name and --config-file cannot be combined.", next_action=advice)
            return find_configuration(self.directory or Path(), self.name)
        if self.directory is not None:
            raise build_unused_option_error("--directory", "without --name")
        if self.config_file is None:
            raise UsageError("Either --name or --config-file is required.", next_action=advice)
        return self.config_file


def parse_source_settings(pairs: list[str]) -> dict[str, str]:
    """Return the values of ``--source-setting`` by name, or raise ``UsageError``."""
    advice = "give each setting once, as in --source-setting directory=../data/day0"
    settings: dict[str, str] = {}
    for pair in pairs:
        name, equals, value = pair.partition("=")
        if not equals or not name:
            raise UsageError(f"The source setting {name!r} is not of the form NAME=VALUE.", next_action=advice)
        if name in settings:
            raise UsageError(f"The source setting {name!r} is given twice.", next_action=advice)
        settings[name] = value
    return settings


@dataclass(frozen=True)
class PlanFlags:
    """The command-line form of ``PlanOptions``. Each field has the name of the option that it sets."""

    continue_on_error: Annotated[
        bool, typer.Option("--continue-on-error", help="Skip and report invalid rows instead of failing.")
    ] = False
    allow_rowcount_drop: Annotated[
        bool, typer.Option("--allow-rowcount-drop", help="Do not hold the loss of more than half of a kind.")
    ] = False
    concurrent_load: Annotated[
        bool, typer.Option("--concurrent-load/--no-concurrent-load", help="Read source and destination in parallel.")
    ] = True
    full_extract: Annotated[
        bool,
        typer.Option("--full-extract/--no-full-extract", help="Read both sides in full, not only their changes."),
    ] = False
    on_conflict: Annotated[
        Literal["skip", "fail"],
        typer.Option("--on-conflict", help="If another source owns a field with another value: skip it, or refuse."),
    ] = "skip"
    force_conflicts: Annotated[
        bool, typer.Option("--force-conflicts", help="Take over conflicting fields, unless their owner has precedence.")
    ] = False
    prune: Annotated[
        bool,
        typer.Option("--prune", help="Delete the objects that this source has dropped, if the ledger created them."),
    ] = False
    prune_adopted: Annotated[
        bool, typer.Option("--prune-adopted", help="Prune, including objects that this ledger did not create.")
    ] = False
    only: Annotated[
        list[str] | None,
        typer.Option(
            "--only",
            metavar="KIND|OBJECT",
            help="Only this kind, or this object given as 'NAME', 'KIND NAME' or its id, with its needs. Repeatable.",
        ),
    ] = None

    def to_options(self) -> PlanOptions:
        """Return the options for the planner."""
        values = dict(vars(self), only=tuple(self.only or ()))
        return PlanOptions(**values)


SourceOptions = Annotated[SourceSelection, OptionGroup(SourceSelection)]
PlanningOptions = Annotated[PlanFlags, OptionGroup(PlanFlags)]


@with_option_groups
def plan(
    context: typer.Context,
    selection: SourceOptions,
    flags: PlanningOptions,
    from_plan: Annotated[
        str | None, typer.Option("--from-plan", metavar="RUN_ID", help="Only show this saved plan, as `show` does.")
    ] = None,
    detail: DetailOption = False,
    detailed_exitcode: DetailedExitcodeOption = False,
    output: OutputOption = OutputFormat.TABLE,
) -> int:
    """Compare a source with its destination and save the changes as a plan. The destination is only read."""
    if from_plan is not None:
        allow_only(context, "--from-plan", "--name", "--detail")
        run = f"{selection.name}/{from_plan}" if selection.name else from_plan
        return show(context, run, detail=detail, output=output.value)
    from ledger.app.planning.plans import create_plan  # The planner is slow to import, and `show` does not need it.

    source = selection.to_source()
    options = flags.to_options()
    saved = _save_plan(context, lambda app: create_plan(app, source, options), selection.url, output, detail=detail)
    return _get_detailed_exit_code(saved) if detailed_exitcode else ExitCode.DONE


@with_option_groups
def revert(
    context: typer.Context,
    run: RunArgument,
    target: DestinationAndFileOptions,
    detailed_exitcode: DetailedExitcodeOption = False,
    output: OutputOption = OutputFormat.TABLE,
) -> int:
    """Save the plan that undoes a run, except for what has changed since. The destination is only read."""
    from ledger.app.planning.revert import plan_revert

    saved = _save_plan(context, lambda app: plan_revert(app, run, target), target.url, output)
    return _get_detailed_exit_code(saved) if detailed_exitcode else ExitCode.DONE


def _get_detailed_exit_code(saved: Plan) -> ExitCode:
    return ExitCode.CHANGES_PRESENT if any(part.has_changes for part in saved.parts) else ExitCode.DONE


def _save_plan(
    context: typer.Context,
    make: Callable[[Context], Awaitable[Plan]],
    url: str | None,
    output: OutputFormat,
    *,
    detail: bool = False,
) -> Plan:
    """Make a plan, and print it with the commands that can follow. They repeat ``url``, the value of --url."""

    async def make_and_print(app: Context) -> Plan:
        saved = await make(app)
        if output is OutputFormat.TABLE:
            for part in saved.parts:
                print_summary(await review_plan(app, part.run), get_stdout_console(), detail=detail)
        return saved

    saved = call_app(context, make_and_print)
    write_result(saved.model_dump(mode="json"), output, stream="planned-run")
    for part in saved.parts:
        if not detail:
            print_next(f"apply-ledger show {part.run} --detail")
        if part.needs_apply:
            policy = Policy(allow_deletes=part.deletes_count > 0 and not part.holds)
            print_next(format_apply_command(part.run, part.plan_checksum, policy, Target(url)))
    return saved


def show(
    context: typer.Context,
    run: RunArgument,
    detail: DetailOption = False,
    kind: Annotated[str | None, typer.Option("--kind", help="Show only resources of this kind.")] = None,
    output: Annotated[
        Literal["table", "json", "ndjson", "markdown"],
        typer.Option("--output", "-o", metavar="FORMAT", help="table, json, ndjson, or markdown for a pull request."),
    ] = "table",
) -> int:
    """Show what a saved plan would change, its conflicts with other sources, and whether the plan is stale."""
    review = call_app(context, lambda app: review_plan(app, run))
    saved = review.plan
    require_kind(kind, saved.kinds)
    if output == "markdown":
        text = render_markdown(saved, detail=detail, kind=kind, ledger=review.ledger, origin=review.origin)
        sys.stdout.buffer.write(text.encode())
    elif output == "table":
        render_review(saved, get_stdout_console(), detail=detail, kind=kind, ledger=review.ledger, origin=review.origin)
        _suggest_next_step(review)
    else:
        document = build_review_document(saved, kind=kind, ledger=review.ledger, origin=review.origin)
        if output == "json":
            write_document(document)
        else:
            write_records(document["resources"], stream="plan-review")
    return ExitCode.REFUSED if saved.problems else ExitCode.DONE


def _suggest_next_step(review: Review) -> None:
    saved = review.plan
    binding = saved.manifest.destination_binding
    target = suggest_target(binding.url) if binding else Target()
    if review.ledger.committed:
        decision = suggest_decision(review.ledger.approval, format_run_arguments(review.run, target))
        print_next(decision or f"apply-ledger runs show {review.run}")
    elif review.needs_replan:
        print_next(review.replan_command)
    elif saved.claims or not saved.summary.in_sync:
        policy = Policy(allow_deletes=saved.summary.deletes > 0 and not saved.manifest.holds)
        print_next(format_apply_command(review.run, saved.manifest.plan_checksum, policy, target))


def snapshot(
    context: typer.Context,
    kind: Annotated[list[str] | None, typer.Option("--kind", help="Only this kind or generic. Repeatable.")] = None,
    url: UrlOption = None,
    branch: BranchOption = None,
) -> None:
    """Print the objects of a destination as a document of upserts. Restore it with `sync --document`."""
    from ledger.app.planning.plans import create_snapshot

    result = call_app(context, lambda app: create_snapshot(app, kind or (), url=url, branch=branch))
    sys.stdout.buffer.write(result.text.encode())  # A document is UTF-8 in any locale.
    for description in result.not_restorable:
        print_warning(f"Not restorable: {description}.")


def print_summary(review: Review, console: Console, *, detail: bool = False, listed: bool = False) -> None:
    """Print a new plan, without the warnings that planning has just printed.

    Only its deletes are listed, unless ``listed`` or ``detail`` is set.
    """
    origin = replace(review.origin, warnings=())
    render_review(review.plan, console, detail=detail, listed=detail or listed, ledger=review.ledger, origin=origin)
