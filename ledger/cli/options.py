"""The options that several commands share, and helpers that ask the user for confirmation."""

import functools
import inspect
import math
import signal
import sys
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Any

import typer

from ledger.cli.invocation import call_app, get_settings
from ledger.cli.output import OutputFormat, stderr
from ledger.core.errors import UsageError

if TYPE_CHECKING:
    from ledger.events.commit import Delivery

MAX_LIMIT = 1_000_000_000
"""The largest value of a ``--limit`` option, which must fit the database's integers."""

OBJECT_FORMS = "NAME, 'KIND NAME', FIELD=VALUE pairs or an Infrahub id"
"""The help's summary of ``ledger.plan.selectors``."""


# The sections of a command's help. The everyday options have none, and come first.
SOURCE_SECTION = "Other sources and destinations"
PLANNING_SECTION = "Planning"
APPLYING_SECTION = "Applying"


@dataclass(frozen=True)
class OptionGroup:
    """Marks a command's parameter as a group of options. ``build`` declares them and returns the parameter's value."""

    build: Callable[..., object]


def with_option_groups[T](command: Callable[..., T]) -> Callable[..., T]:
    """Let a command take parameters of the form ``Annotated[SomeType, OptionGroup(build)]``.

    Typer reads the options of a command from its signature. This decorator replaces each group in the signature with
    the options of ``build``.
    """
    parameters: list[inspect.Parameter] = []
    groups: dict[str, tuple[OptionGroup, list[str]]] = {}
    for parameter in inspect.signature(command, eval_str=True).parameters.values():
        marker = getattr(parameter.annotation, "__metadata__", [None])[0]  # The X of Annotated[T, X].
        if isinstance(marker, OptionGroup):
            members = inspect.signature(marker.build, eval_str=True).parameters
            groups[parameter.name] = (marker, list(members))
            parameters += members.values()
        else:
            parameters.append(parameter)

    @functools.wraps(command)
    def call(**values: Any) -> T:
        for name, (group, members) in groups.items():
            values[name] = group.build(**{member: values.pop(member) for member in members})
        return command(**values)

    keywords = [parameter.replace(kind=inspect.Parameter.KEYWORD_ONLY) for parameter in parameters]
    call.__signature__ = inspect.Signature(keywords)  # type: ignore[attr-defined]
    call.__annotations__ = {parameter.name: parameter.annotation for parameter in parameters}
    return call


def _require_finite(seconds: float | None) -> float | None:
    if seconds is not None and not math.isfinite(seconds):
        raise typer.BadParameter(f"{seconds} is not a number of seconds.")
    return seconds


def _combine_verbose(context: typer.Context, verbose: bool) -> bool:
    """Let ``--verbose`` mean the same before and after the name of a command."""
    if context.obj is None:  # The shell asks for completions.
        return verbose
    context.obj.verbose |= verbose
    return bool(context.obj.verbose)


def expand_run(context: typer.Context, name: str | None) -> str | None:
    """Replace the ending of a run's ID in a parameter by the whole ID."""
    if name is None or context.obj is None:
        return name
    return select_run(context, name)


def select_run(context: typer.Context, name: str, *, checksum: str | None = None, prefer_exact: bool = False) -> str:
    """Return a run's name with its whole ID. ``find_run`` explains when an exact ID wins over longer ones."""
    from ledger.app.lookup import is_unambiguous
    from ledger.app.producer_backend import find_named_run  # These are slow to import, and `status` does not need them.

    if is_unambiguous(name, get_settings(context).cache_dir):
        return name
    return call_app(context, lambda app: find_named_run(app, name, checksum=checksum, prefer_exact=prefer_exact))


VerboseOption = Annotated[
    bool, typer.Option("--verbose", "-v", callback=_combine_verbose, is_eager=True, help="Show and log more detail.")
]
OutputOption = Annotated[OutputFormat, typer.Option("--output", "-o", help="Format of the data on stdout.")]
RUN_HELP = "The run's ID, or enough of its last characters to be unique. You may prefix it with <sync-name>/."
RunArgument = Annotated[str, typer.Argument(metavar="RUN", callback=expand_run, help=RUN_HELP)]
UnexpandedRunArgument = Annotated[str, typer.Argument(metavar="RUN", help=RUN_HELP)]
"""The argument of a command that calls :func:`select_run` itself."""
UrlOption = Annotated[
    str | None, typer.Option("--url", metavar="URL", help="Select the Infrahub server with this URL.")
]
BranchOption = Annotated[str | None, typer.Option("--branch", metavar="BRANCH", help="Select this Infrahub branch.")]

ReasonOption = Annotated[
    str, typer.Option("--reason", metavar="TEXT", help="Reason to record in the ledger, such as a change number.")
]
ActorOption = Annotated[
    str | None,
    typer.Option(
        "--actor",
        metavar="NAME",
        help="The person's name to record in the ledger. The name is marked as unverified. Default: the current user.",
        rich_help_panel=APPLYING_SECTION,
    ),
]
MovedConfigOption = Annotated[
    Path | None,
    typer.Option(
        "--config-file",
        metavar="FILE",
        help="The new path of the configuration file or document, if the file has moved since planning.",
        rich_help_panel=SOURCE_SECTION,
    ),
]
WaitTimeoutOption = Annotated[
    float | None,
    typer.Option(
        "--wait-timeout",
        metavar="SECONDS",
        min=0,
        callback=_require_finite,
        help="Stop waiting after this many seconds, and exit with code 8. The run is not cancelled.",
        rich_help_panel=APPLYING_SECTION,
    ),
]

ProposeOption = Annotated[
    bool | None,
    typer.Option(
        "--propose/--no-propose", help="Write to a new branch and open a Proposed Change, for a person to merge."
    ),
]

YesOption = Annotated[bool, typer.Option("--yes", "-y", help="Do not ask for confirmation. Required in scripts.")]


def parse_delivery(propose: bool | None) -> Delivery | None:
    """Return the delivery that --propose or --no-propose asks for. With None, the sync's settings decide."""
    if propose is None:
        return None
    return "proposed_change" if propose else "direct"


def build_unused_option_error(option: str, condition: str) -> UsageError:
    """Return the error for an option that would be ignored. ``condition`` is a phrase such as "with --no-wait"."""
    return UsageError(f"{option} has no effect {condition}.", next_action=f"omit {option}")


def allow_only(context: typer.Context, mode: str, *allowed: str) -> None:
    """Raise ``UsageError`` if the option ``mode`` is given with any option except ``allowed`` and those for output."""
    given = _list_given_options(context)
    extra = ", ".join(option for option in given if option not in (mode, "--output", "--verbose", *allowed))
    if mode in given and extra:
        raise UsageError(f"{mode} cannot be combined with {extra}.", next_action=f"remove {extra}")


def require_with(context: typer.Context, option: str, *required: str) -> None:
    """Raise ``UsageError`` if ``option`` is given without any of the ``required`` options."""
    given = _list_given_options(context)
    if option in given and not any(name in given for name in required):
        alternatives = " or ".join(required)
        raise UsageError(f"{option} requires {alternatives}.", next_action=f"add {alternatives}, or remove {option}")


def _list_given_options(context: typer.Context) -> list[str]:
    given = []
    for parameter in context.command.params:
        source = context.get_parameter_source(parameter.name or "")
        is_option = parameter.opts[0].startswith("--")
        if is_option and source is not None and source.name == "COMMANDLINE":
            given.append(parameter.opts[0])
    return given


def require_terminal(subject: str, next_action: str) -> None:
    """Raise ``UsageError`` if nobody can be asked to confirm ``subject``."""
    if not sys.stdin.isatty():
        raise UsageError(
            f"The command has no terminal, so it cannot ask you to confirm {subject}.",
            next_action=next_action,
        )


def ask(question: str) -> bool:
    """Ask a question on the terminal. The default answer is no."""
    return read_answer(f"{question} [y/N] ") in ("y", "yes")


def read_answer(prompt: str) -> str:
    """Return the next line from the terminal, in lower case. It is empty at the end of the input."""
    # The SIGINT handler of asyncio would not interrupt the prompt.
    previous = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        stderr.print(prompt, end="")
        return sys.stdin.readline().strip().lower()
    except KeyboardInterrupt:
        raise typer.Abort from None
    finally:
        signal.signal(signal.SIGINT, previous)
