"""The entry point of the command line, which turns expected errors into messages and exit codes."""

from __future__ import annotations

import errno
import gc
import os
import platform
import sys
import textwrap
from collections.abc import Sequence
from importlib.metadata import version
from pathlib import Path
from typing import Annotated

import typer
from typer.exceptions import TyperException

from ledger.cli.invocation import Invocation
from ledger.cli.output import print_error, stderr
from ledger.cli.registry import LazyGroup
from ledger.cli.streams import prepare_streams
from ledger.core.errors import ApplyLedgerError
from ledger.core.exit_codes import EXIT_CODE_DESCRIPTIONS, ExitCode
from ledger.core.resources import find_resource_error

GC_THRESHOLDS = (100_000, 20, 50)
"""Thresholds of the garbage collector. With the defaults, rescanning a large plan takes most of the run time."""

_OUTPUT_ERRORS = frozenset({errno.ENOSPC, errno.EIO, errno.EDQUOT, errno.EFBIG})

_EPILOG = "\b\nExit codes:\n" + "\n".join(
    textwrap.fill(f"  {code.value:>3}  {meaning}", 76, subsequent_indent=" " * 7)
    for code, meaning in EXIT_CODE_DESCRIPTIONS.items()
)
"""The leading ``\\b`` stops the help formatter from joining the lines."""


def build_cli() -> typer.Typer:
    """Return the root command."""
    app = typer.Typer(
        name="apply-ledger",
        cls=LazyGroup,
        no_args_is_help=True,
        add_completion=True,
        rich_markup_mode=None,  # Rich's tables truncate option names at 80 columns.
        pretty_exceptions_enable=False,
        help="Plan, review and apply changes to Infrahub from several sources, with a record of every operation.",
        epilog=_EPILOG,
    )
    app.callback()(_store_global_options)
    return app


def _show_version(requested: bool) -> None:
    if requested:
        from ledger.app.database import get_schema_version

        schema = get_schema_version()
        typer.echo(f"apply-ledger {version('apply-ledger')} (schema {schema}, Python {platform.python_version()})")
        raise typer.Exit


def _store_global_options(
    context: typer.Context,
    config: Annotated[
        Path | None,
        typer.Option(
            "--config", help="Settings file. Default: ./apply-ledger.toml, then the user's.", show_default=False
        ),
    ] = None,
    verbose: Annotated[bool, typer.Option("--verbose", "-v", help="Log more detail on stderr.")] = False,
    _version: Annotated[
        bool, typer.Option("--version", help="Show the version and exit.", is_eager=True, callback=_show_version)
    ] = False,
) -> None:
    context.obj = Invocation(config=config, verbose=verbose, command=context.invoked_subcommand)


def main(arguments: Sequence[str] | None = None) -> int:
    """Run one command and return its exit code.

    Usage errors exit with 64, because 2 means that a plan has changes. Expected errors are printed without a traceback.
    Anything else is a bug and propagates (P141, P142).
    """
    try:
        result = build_cli()(args=arguments, standalone_mode=False)
    except TyperException as exc:
        show = getattr(exc, "show", None)
        if show is not None:
            show()
        else:
            stderr.print(exc.format_message(), style="red")
        return ExitCode.USAGE
    except typer.Abort:
        return ExitCode.INTERRUPTED
    except KeyboardInterrupt:
        stderr.print("interrupted", style="yellow")
        return ExitCode.INTERRUPTED
    except BrokenPipeError:
        # The reader closed the pipe, as `| head` does.
        sys.stderr.close()
        return ExitCode.DONE
    except OSError as exc:
        if exc.errno in _OUTPUT_ERRORS and exc.filename is None:
            return _report_output_error(exc)
        return _report_exhaustion(exc)
    except ApplyLedgerError as exc:
        if exc.exit_code is ExitCode.BUSY and find_resource_error(exc) is not None:
            return _report_exhaustion(exc)  # Retrying would not help, so do not exit with BUSY.
        print_error(exc)
        return exc.exit_code
    except Exception as exc:  # noqa: BLE001 - re-raised unless a resource ran out
        return _report_exhaustion(exc)
    return int(result) if isinstance(result, int) else ExitCode.DONE


def _report_output_error(exc: OSError) -> int:
    """Report that stdout failed. The work itself is done and recorded."""
    sys.stdout = open(os.devnull, "w", encoding="utf-8")  # noqa: SIM115 - open until the process ends
    stderr.print(f"error: The output could not be written: {exc.strerror}.", style="red")
    return ExitCode.ERROR


def _report_exhaustion(exc: Exception) -> int:
    """Report that a system resource ran out, or re-raise any other exception."""
    error = find_resource_error(exc)
    if error is None:
        raise exc
    print_error(error)
    return ExitCode.ERROR


def run() -> None:
    """Run the console script."""
    prepare_streams()
    gc.set_threshold(*GC_THRESHOLDS)
    code = main()
    try:
        sys.stdout.flush()
    except OSError as exc:
        code = _report_output_error(exc)
    gc.freeze()  # Collecting every loaded module at exit would take a tenth of a short command's time.
    sys.exit(code)


if __name__ == "__main__":
    run()
