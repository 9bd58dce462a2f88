"""Rejection of options that a command would otherwise ignore."""

from __future__ import annotations

import signal
import sys

import typer

from ledger.cli.terminal.output import stderr
from ledger.core.errors import UsageError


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
