"""Options that several commands share."""

from __future__ import annotations

import math
import signal
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Literal

import typer

from ledger.cli.output import OutputFormat, stderr
from ledger.core.errors import UsageError

if TYPE_CHECKING:
    from ledger.app import Application, DocumentSource

_AS_COMMITTED = "See `apply`. Default: as committed."


def _require_finite(seconds: float | None) -> float | None:
    if seconds is not None and not math.isfinite(seconds):
        raise typer.BadParameter(f"{seconds} is not a number of seconds.")
    return seconds


OutputOption = Annotated[OutputFormat, typer.Option("--output", "-o", help="Format of the data on stdout.")]
RunArgument = Annotated[str, typer.Argument(metavar="RUN", help="<sync-name>/<run-id>, or just the run ID.")]
UrlOption = Annotated[str | None, typer.Option("--url", help="Only the destination with this URL.")]
BranchOption = Annotated[str | None, typer.Option("--branch", help="Only the destination with this branch.")]

# Selecting a sync
NameOption = Annotated[
    str | None, typer.Option("--name", help="Name of a sync below --directory, or of a document's source.")
]
ConfigFileOption = Annotated[Path | None, typer.Option("--config-file", help="The sync's configuration file.")]
DirectoryOption = Annotated[
    Path | None, typer.Option("--directory", help="Where to search for --name. Default: the current directory.")
]
SyncBranchOption = Annotated[str | None, typer.Option("--branch", help="Branch of the sync's destination.")]
DocumentOption = Annotated[
    Path | None, typer.Option("--document", help="A document to plan: a file, a folder, or - for stdin. Needs --name.")
]
DocumentUrlOption = Annotated[
    str | None, typer.Option("--url", help="The document's destination. Default: INFRAHUB_ADDRESS, then the settings.")
]

# Planning
SourceSettingOption = Annotated[
    list[str] | None, typer.Option("--source-setting", metavar="NAME=VALUE", help="Override a source setting.")
]
ContinueOnErrorOption = Annotated[
    bool, typer.Option("--continue-on-error", help="Skip and report invalid rows instead of failing.")
]
OnConflictOption = Annotated[
    Literal["skip", "fail"],
    typer.Option("--on-conflict", help="If another source owns a field with another value: leave it out, or refuse."),
]
ForceConflictsOption = Annotated[
    bool, typer.Option("--force-conflicts", help="Take over conflicting fields, unless their owner has precedence.")
]
ConfirmRenamesOption = Annotated[
    bool, typer.Option("--confirm-renames", help="Accept renames that look like reassigned row ids.")
]
RebindRowsOption = Annotated[
    bool, typer.Option("--rebind-rows", help="Match rows by key, after the source has reassigned its ids.")
]
PruneOption = Annotated[
    bool, typer.Option("--prune", help="Delete the objects that this source has dropped, if this ledger created them.")
]
PruneAdoptedOption = Annotated[
    bool, typer.Option("--prune-adopted", help="Prune, including objects that this ledger did not create.")
]
ConfirmPruneOption = Annotated[
    bool, typer.Option("--confirm-prune", help="Prune although the source's address, user, filters or kinds changed.")
]
AllowDropOption = Annotated[
    bool, typer.Option("--allow-rowcount-drop", help="Plan even if a kind lost more than half of its rows.")
]
AllowDropOfOption = Annotated[
    list[str] | None,
    typer.Option("--allow-rowcount-drop-of", metavar="KIND", help="Allow such a drop for one kind. Repeatable."),
]
FullExtractOption = Annotated[
    bool, typer.Option("--full-extract/--no-full-extract", help="Read the whole destination, not only its changes.")
]
ConcurrentLoadOption = Annotated[
    bool, typer.Option("--concurrent-load/--no-concurrent-load", help="Read source and destination in parallel.")
]

# Committing a plan
ChecksumOption = Annotated[
    str | None,
    typer.Option("--expected-checksum", help="Checksum of the reviewed plan, from `show`. Required in scripts."),
]
ReasonOption = Annotated[str, typer.Option("--reason", help="Reason to record in the ledger, such as a change number.")]
ActorOption = Annotated[
    str | None, typer.Option("--actor", help="Name to record in the ledger (not authenticated). Default: this user.")
]
TargetUrlOption = Annotated[
    str | None, typer.Option("--url", help="Destination to write to. Default: INFRAHUB_ADDRESS, then the plan's.")
]
TargetBranchOption = Annotated[str | None, typer.Option("--branch", help="Branch to write to. Default: the plan's.")]
MovedConfigOption = Annotated[
    Path | None, typer.Option("--config-file", help="The configuration or document, if it has moved since planning.")
]
WaitTimeoutOption = Annotated[
    float | None,
    typer.Option(
        "--wait-timeout",
        min=0,
        callback=_require_finite,
        help="Stop waiting after this many seconds and exit with 8. The run stays open.",
    ),
]

# The policy of a commit
OnUnknown = Literal["stop", "converge"]
OnCrash = Literal["resume", "stop"]
OnUnknownOption = Annotated[
    OnUnknown,
    typer.Option("--on-unknown", help="If it is unclear whether an operation was written: stop, or send it again."),
]
OnCrashOption = Annotated[
    OnCrash, typer.Option("--on-crash", help="If the writer dies during the run: resume it, or stop it.")
]
Freshness = Literal["objects", "replan", "none"]
FreshnessOption = Annotated[
    Freshness | None,
    typer.Option(
        "--freshness",
        help="Before writing, compare the plan with its objects, with a fresh plan, or not at all."
        " Default: objects, if the plan has observed values.",
    ),
]
AllowStaleOption = Annotated[
    bool, typer.Option("--allow-stale", help="Apply even if this source has since applied a newer plan.")
]
AllowDeletesOption = Annotated[
    bool,
    typer.Option("--allow-deletes", help="Accept a plan that deletes objects. Recorded deletes are still skipped."),
]
AllowChangeOption = Annotated[
    bool,
    typer.Option("--allow-destination-change", help="Apply even if the plan was made for a different destination."),
]

# Changes to that policy when resuming
OnUnknownOverride = Annotated[OnUnknown | None, typer.Option("--on-unknown", help=_AS_COMMITTED)]
OnCrashOverride = Annotated[OnCrash | None, typer.Option("--on-crash", help=_AS_COMMITTED)]
FreshnessOverride = Annotated[Freshness | None, typer.Option("--freshness", help=_AS_COMMITTED)]
AllowStaleOverride = Annotated[bool | None, typer.Option("--allow-stale/--no-allow-stale", help=_AS_COMMITTED)]
AllowDeletesOverride = Annotated[bool | None, typer.Option("--allow-deletes/--no-allow-deletes", help=_AS_COMMITTED)]
AllowChangeOverride = Annotated[
    bool | None, typer.Option("--allow-destination-change/--no-allow-destination-change", help=_AS_COMMITTED)
]


def select_document(
    context: typer.Context, path: Path | None, name: str | None, url: str | None
) -> DocumentSource | None:
    """Return the document that ``--document`` selects, if any, or raise ``UsageError``."""
    from ledger.app import DocumentSource

    require_with(context, "--url", "--document")
    require_with(context, "--document", "--name")
    for option, parameter in (("--config-file", "config_file"), ("--directory", "directory")):
        if path is not None and context.params[parameter] is not None:
            raise build_unused_option_error(option, "with --document")
    return None if path is None else DocumentSource(path, name or "", url)


def select_config(app: Application, name: str | None, config_file: Path | None, directory: Path | None) -> Path:
    """Return the configuration file that ``--name`` or ``--config-file`` selects, or raise ``UsageError``."""
    if name is None and directory is not None:
        raise build_unused_option_error("--directory", "without --name")
    if name is None and config_file is not None:
        return config_file
    if name is not None and config_file is None:
        return app.plans.find_config(name, directory or Path())
    raise UsageError(
        "Either --name or --config-file is required."
        if name is None
        else "--name and --config-file cannot be combined.",
        checked="--name and --config-file",
        expected="exactly one of them",
        found="neither" if name is None else "both",
        next_action="pass either --config-file FILE or --name NAME",
    )


def parse_source_settings(pairs: list[str]) -> dict[str, str]:
    """Return the values of ``--source-setting`` by name, or raise ``UsageError``."""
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
                next_action="give each setting once, as in --source-setting directory=../data/day0",
            )
        settings[name] = value
    return settings


def build_unused_option_error(option: str, condition: str) -> UsageError:
    """Return the error for an option that would be ignored. ``condition`` is a phrase such as "with --no-wait"."""
    return UsageError(
        f"{option} has no effect {condition}.",
        checked=option,
        expected="options that apply together",
        found=f"{option} {condition}",
        next_action=f"omit {option}",
    )


def allow_only(context: typer.Context, mode: str, *allowed: str) -> None:
    """Raise ``UsageError`` if the option ``mode`` is given with any option except ``allowed`` and ``--output``."""
    given = _list_given_options(context)
    extra = ", ".join(option for option in given if option not in (mode, "--output", *allowed))
    if mode in given and extra:
        raise UsageError(
            f"{mode} cannot be combined with {extra}.",
            checked=f"the options used with {mode}",
            expected=f"only {', '.join(allowed)}",
            found=extra,
            next_action=f"remove {extra}",
        )


def require_with(context: typer.Context, option: str, *required: str) -> None:
    """Raise ``UsageError`` if ``option`` is given without any of the ``required`` options."""
    given = _list_given_options(context)
    if option in given and not any(name in given for name in required):
        alternatives = " or ".join(required)
        raise UsageError(
            f"{option} requires {alternatives}.",
            checked=f"the options used with {option}",
            expected=alternatives,
            found=", ".join(given),
            next_action=f"add {alternatives}, or remove {option}",
        )


def _list_given_options(context: typer.Context) -> list[str]:
    sources = {param.opts[0]: context.get_parameter_source(param.name or "") for param in context.command.params}
    return [
        name for name, source in sources.items() if name.startswith("--") and source and source.name == "COMMANDLINE"
    ]


def require_terminal(subject: str, next_action: str) -> None:
    """Raise ``UsageError`` if nobody can be asked to confirm ``subject``."""
    if not sys.stdin.isatty():
        raise UsageError(
            f"There is no terminal in which to confirm {subject}.",
            checked="standard input",
            expected="a terminal, or --yes",
            found="neither",
            next_action=next_action,
        )


def ask(question: str) -> bool:
    """Ask a question on the terminal. The default answer is no."""
    # The SIGINT handler of asyncio would not interrupt the prompt.
    previous = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        stderr.print(f"{question} [y/N] ", end="", markup=False)
        return sys.stdin.readline().strip().lower() in ("y", "yes")
    except KeyboardInterrupt:
        raise typer.Abort from None
    finally:
        signal.signal(signal.SIGINT, previous)
