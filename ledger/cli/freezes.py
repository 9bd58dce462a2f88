"""The commands ``freeze`` and ``unfreeze``, which start and end a change freeze."""

from collections.abc import Sequence
from typing import Annotated

import typer

from ledger.app.destinations import Target
from ledger.app.runs.execution import describe_missing_worker
from ledger.cli.invocation import call_operator_backend, get_settings
from ledger.cli.options import ActorOption, BranchOption, OutputOption, ReasonOption, UrlOption
from ledger.cli.output import OutputFormat, print_line, print_next, print_warning, write_result
from ledger.core.text import format_count, shorten_text
from ledger.lifecycle.run import Run


def freeze(
    context: typer.Context,
    reason: ReasonOption,
    actor: ActorOption = None,
    url: UrlOption = None,
    branch: BranchOption = None,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Start a change freeze: finish the current write, then halt all writes to an Infrahub branch.

    No scheduled sync starts until you run `unfreeze`. During the freeze, `sync`, `apply`, `commit`, `approve` and
    `resume` fail with exit code 8.
    """
    result = call_operator_backend(
        context, lambda backend: backend.freeze(reason=reason, target=Target(url, branch)), actor=actor
    )
    write_result(result.model_dump(mode="json"), output, stream="freeze")
    if result.freeze is None:
        print_warning(f"The freeze was set, but somebody has already unfrozen {result.binding}.")
    elif output is OutputFormat.TABLE:
        print_line(result.freeze.describe())
        _print_runs("These runs wait:", result.queued_runs)
        print_next(result.freeze.format_unfreeze_command())


def unfreeze(
    context: typer.Context,
    reason: ReasonOption,
    only_mine: Annotated[
        bool,
        typer.Option(
            "--only-mine",
            help="Unfreeze the destination only if nobody else has frozen it. Otherwise, the destination stays frozen "
            "and the command exits with code 8.",
        ),
    ] = False,
    actor: ActorOption = None,
    url: UrlOption = None,
    branch: BranchOption = None,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """End a freeze, and list the unfinished runs, which now continue by themselves."""
    target = Target(url, branch)
    result = call_operator_backend(
        context, lambda backend: backend.unfreeze(reason=reason, target=target, only_mine=only_mine), actor=actor
    )
    write_result(result.model_dump(mode="json"), output, stream="freeze")
    if output is not OutputFormat.TABLE:
        return
    print_line(f"{result.binding} {'is unfrozen' if result.was_frozen else 'was not frozen'}.")
    _print_runs("These runs will continue:", result.queued_runs)
    if all(run.served for run in result.queued_runs):
        return
    if get_settings(context).server:
        print_warning(describe_missing_worker(result.binding))
    else:
        print_next("apply-ledger work   (executes all queued commands)")


def _print_runs(title: str, runs: Sequence[Run]) -> None:
    if runs:
        print_line(title, "bold")
    for run in runs:
        progress = f"{run.applied + run.skipped:,} of {format_count(run.planned, 'operation')} done"
        if run.in_flight is not None:
            progress += ", 1 in flight"
        reason = f": {shorten_text(run.reason)}" if run.reason else ""
        print_line(f"  {run.run_id} of {run.source}, {progress}, by {run.committer}{reason}")
