"""The ``init`` command."""

from __future__ import annotations

import asyncio
import shlex
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Literal

import typer

from ledger.cli.invocation import get_settings
from ledger.cli.output import get_stdout_console, print_line, print_next, print_problem, print_warning, stderr
from ledger.cli.plan import parse_source_settings
from ledger.core.binding import DEFAULT_BRANCH

if TYPE_CHECKING:
    from ledger.app.scaffold import InitResult
    from producers.scaffold.report import Report


def register(app: typer.Typer) -> None:
    """Add the command of this module."""
    app.command("init")(init)


def init(
    context: typer.Context,
    source: Annotated[
        Literal["netbox", "nautobot", "csv", "jsonl"], typer.Option("--source", help="The system or the files to read.")
    ] = "netbox",
    source_setting: Annotated[
        list[str] | None,
        typer.Option("--source-setting", metavar="NAME=VALUE", help="A setting of the source, such as its directory."),
    ] = None,
    config_file: Annotated[Path, typer.Option("--config-file", help="The file to create.")] = Path("config.yml"),
    url: Annotated[
        str | None, typer.Option("--url", help="The destination. Default: INFRAHUB_ADDRESS, then the settings.")
    ] = None,
    branch: Annotated[str | None, typer.Option("--branch", help="Branch of the destination.")] = None,
    no_extension: Annotated[
        bool, typer.Option("--no-extension", help="Fit the schema as it is, instead of writing schema-extension.yml.")
    ] = False,
) -> None:
    """Read a source and Infrahub, and write the configuration of a sync and a schema extension for you to review.

    Read-only tokens are enough: set NETBOX_URL and NETBOX_TOKEN (or NAUTOBOT_URL and NAUTOBOT_TOKEN), INFRAHUB_ADDRESS
    and INFRAHUB_API_TOKEN. An existing file is never overwritten.
    """
    from ledger.app.scaffold import InitOptions, write_scaffold  # The planner is slow to import.

    options = InitOptions(
        source=source,
        settings=parse_source_settings(source_setting or []),
        config_file=config_file,
        url=url,
        branch=branch,
        can_extend=not no_extension,
    )
    with stderr.status("Reading the source and Infrahub"):
        result = asyncio.run(write_scaffold(get_settings(context), options))
    _print_report(result.scaffold.report)
    _print_made_up(result.scaffold.made_up)
    _print_next_steps(result, config_file)


def _print_report(report: Report) -> None:
    print_line(report.summary, "bold")
    for sentence in report.list_omissions():
        print_line(f"  {sentence}")
    for problem in report.problems:
        print_problem(problem, console=get_stdout_console())
    if report.unmapped:
        print_line("Columns with data that are not mapped:", "bold")
    for endpoint, columns in report.unmapped.items():
        print_line(f"  {endpoint}: {', '.join(columns)}")
    if report.unmatched:
        kinds = ", ".join(f"{kind} ({count:,})" for kind, count in report.unmatched.items())
        print_warning(
            f"Infrahub has objects that match no row: {kinds}. If the source has them under another name, "
            "rename them on one side first. Otherwise the sync creates them again."
        )


def _print_made_up(values: Mapping[str, object]) -> None:
    if values:
        print_line("Mandatory fields that the source lacks. Correct these guesses before the first sync:", "bold")
    for field, value in values.items():
        print_line(f"  {field}: {value}")


def _print_next_steps(result: InitResult, config_file: Path) -> None:
    branch = [] if result.binding.branch == DEFAULT_BRANCH else ["--branch", result.binding.branch]
    if result.extension_file is None:
        print_line(f"Created {config_file}. Review it.", "bold")
    else:
        print_line(f"Created {config_file} and {result.extension_file}. Review both.", "bold")
        if not result.is_checked:
            print_warning("Infrahub did not check the extension, because it has no schema check for this account.")
        print_next(shlex.join(["infrahubctl", "schema", "load", str(result.extension_file), *branch]))
    flags = ["--continue-on-error"] if result.scaffold.report.has_invalid_rows else []
    print_next(shlex.join(["apply-ledger", "sync", "--config-file", str(config_file), *branch, *flags]))
