"""The ``doctor`` command."""

from __future__ import annotations

from collections import Counter
from contextlib import aclosing
from typing import TYPE_CHECKING

import typer

from ledger.cli.invocation import call_app
from ledger.cli.options import (
    ConfigFileOption,
    DirectoryOption,
    NameOption,
    OutputOption,
    SyncBranchOption,
    select_config,
)
from ledger.cli.output import OutputFormat, write_document, write_record_line, write_stream_header
from ledger.cli.terminal.doctor import DoctorPage
from ledger.core.diagnostics import CheckResult, Verdict
from ledger.core.exit_codes import ExitCode

if TYPE_CHECKING:
    from ledger.app import Application


def register(app: typer.Typer) -> None:
    """Add the command of this module."""
    app.command("doctor")(doctor)


def doctor(
    context: typer.Context,
    name: NameOption = None,
    config_file: ConfigFileOption = None,
    directory: DirectoryOption = None,
    branch: SyncBranchOption = None,
    output: OutputOption = OutputFormat.TABLE,
) -> int:
    """Check the destinations, syncs, receivers and ledger. Nothing is written, and no secret is shown.

    With --name or --config-file, check that sync's source and destination: whether its kinds exist, how their objects
    are matched, and whether the account may write them. The exit code is 1 if a check fails. Warnings do not change it.
    """
    page = DoctorPage()
    results: list[CheckResult] = []

    async def check(app: Application) -> None:
        path = sync = None
        if any(entry.name == name for entry in app.settings.sync) and not (config_file or directory or branch):
            sync = name
        elif name or config_file or directory:
            path = select_config(app, name, config_file, directory)
        if output is OutputFormat.NDJSON:
            write_stream_header("doctor")
        async with aclosing(app.doctor.check(path, branch=branch, sync=sync)) as checks:
            async for result in checks:
                results.append(result)
                if output is OutputFormat.TABLE:
                    page.show(result)
                elif output is OutputFormat.NDJSON:
                    write_record_line(result.to_dict())

    call_app(context, check)
    counts = Counter(result.diagnosis.verdict for result in results)
    if output is OutputFormat.TABLE:
        page.end(counts)
    elif output is OutputFormat.JSON:
        document = {
            "document": "apply-ledger.doctor",
            "version": 1,
            "counts": {str(verdict): counts[verdict] for verdict in Verdict},
            "checks": [result.to_dict() for result in results],
        }
        write_document(document)
    return ExitCode.ERROR if counts[Verdict.FAILURE] else ExitCode.DONE
