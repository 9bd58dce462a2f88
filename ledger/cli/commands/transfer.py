"""The ``ownership release`` and ``ownership transfer`` commands."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Annotated

import typer

from ledger.cli.terminal import options
from ledger.cli.terminal.invocation import call_app
from ledger.cli.terminal.output import OutputFormat, print_line, stderr, write_result
from ledger.cli.terminal.usage import ask, require_terminal
from ledger.core.exit_codes import ExitCode

if TYPE_CHECKING:
    from ledger.app.ownership.transfer import Transfer

YesOption = Annotated[bool, typer.Option("--yes", "-y", help="Do not ask. Required in scripts.")]

ownership = typer.Typer(help="Release or transfer everything that a source claims.", no_args_is_help=True)


def register(app: typer.Typer) -> None:
    """Add the commands of this module."""
    app.add_typer(ownership, name="ownership")


@ownership.command("release", short_help="Release the claims of a retired source.")
def release(
    context: typer.Context,
    source: Annotated[str, typer.Argument(metavar="SOURCE", help="The name of the retired sync.")],
    yes: YesOption = False,
    reason: options.ReasonOption = "",
    actor: options.ActorOption = None,
    url: options.UrlOption = None,
    branch: options.BranchOption = None,
    output: options.OutputOption = OutputFormat.TABLE,
) -> int:
    """Release the claims of a retired source, so that others can write its fields. Infrahub is not changed."""
    confirm = _build_prompt(yes=yes)
    result = call_app(
        context,
        lambda app: app.ownership.release(source, reason=reason, actor=actor, url=url, branch=branch, confirm=confirm),
    )
    return _print_result(result, output)


@ownership.command("transfer", short_help="Give the claims of a source to another one.")
def transfer(
    context: typer.Context,
    old: Annotated[str, typer.Argument(metavar="OLD", help="The name of the sync that has the claims.")],
    new: Annotated[str, typer.Argument(metavar="NEW", help="The name of the sync that takes them over.")],
    yes: YesOption = False,
    reason: options.ReasonOption = "",
    actor: options.ActorOption = None,
    url: options.UrlOption = None,
    branch: options.BranchOption = None,
    output: options.OutputOption = OutputFormat.TABLE,
) -> int:
    """Give the claims of a renamed or replaced source to another one. Infrahub is not changed."""
    confirm = _build_prompt(yes=yes)
    result = call_app(
        context,
        lambda app: app.ownership.transfer(
            old, new, reason=reason, actor=actor, url=url, branch=branch, confirm=confirm
        ),
    )
    return _print_result(result, output)


def _build_prompt(*, yes: bool) -> Callable[[Transfer], bool] | None:
    if yes:
        return None
    require_terminal("the change of ownership", "add --yes to continue without asking")
    return lambda result: ask(f"{'Transfer' if result.to else 'Release'} {_describe(result)}?")


def _describe(result: Transfer) -> str:
    target = f" to {result.to}" if result.to else ""
    counts = f"objects: {result.objects:,}, owned fields: {result.fields:,}"
    return f"the claims of {result.source}{target} at {result.destination} ({counts})"


def _print_result(result: Transfer, output: OutputFormat) -> int:
    write_result(result.model_dump(mode="json"), output, stream="ownership-transfer")
    if result.position is None:
        stderr.print("Nothing was changed.")
        return ExitCode.REFUSED
    if output is OutputFormat.TABLE:
        print_line(f"{'Transferred' if result.to else 'Released'} {_describe(result)}.")
    return ExitCode.DONE
