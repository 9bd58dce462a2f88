"""The ``verify`` and ``rebuild`` commands."""

from __future__ import annotations

from dataclasses import asdict
from pathlib import Path
from typing import Annotated

import typer

from ledger.cli.invocation import call_app
from ledger.cli.options import BranchOption, OutputOption, UrlOption, allow_only
from ledger.cli.output import OutputFormat, print_warning, write_rows
from ledger.cli.terminal.verification import write_comparison, write_proof_report, write_verification
from ledger.core.exit_codes import ExitCode


def register(app: typer.Typer) -> None:
    """Add the commands of this module."""
    app.command("verify")(verify)
    app.command("rebuild")(rebuild)


def verify(
    context: typer.Context,
    url: UrlOption = None,
    branch: BranchOption = None,
    checkpoint: Annotated[
        list[Path] | None, typer.Option("--checkpoint", help="A checkpoint file that the ledger must extend.")
    ] = None,
    resume_from: Annotated[
        Path | None, typer.Option("--resume-from", help="Trust this checkpoint and verify its binding's later events.")
    ] = None,
    key: Annotated[
        list[str] | None, typer.Option("--key", help="A trusted public key or key file. Default: the local keys.")
    ] = None,
    export: Annotated[Path | None, typer.Option("--export", help="Verify this export, offline.")] = None,
    proof: Annotated[Path | None, typer.Option("--proof", help="Verify this proof, offline.")] = None,
    against: Annotated[
        Path | None,
        typer.Option("--against", help="Instead of verifying, list the events that differ from this export."),
    ] = None,
    ownership: Annotated[
        bool, typer.Option("--ownership", help="Check the stored ownership even beyond 100,000 events.")
    ] = False,
    output: OutputOption = OutputFormat.TABLE,
) -> int:
    """Check the hash chain, the stored plans and the outcomes. Exit with code 9 if anything was altered."""
    allow_only(context, "--proof", "--key")
    allow_only(context, "--against", "--export", "--url", "--branch")
    allow_only(context, "--export", "--key", "--checkpoint", "--against")
    allow_only(context, "--ownership", "--url", "--branch", "--key", "--checkpoint")
    keys, checkpoints = key or [], checkpoint or []
    if proof is not None:
        report = call_app(context, lambda app: app.audit.verify_proof(proof, keys=keys))
        write_proof_report(report, output)
        intact = not report.findings
    elif against is not None:
        copies = call_app(context, lambda app: app.audit.compare(against, export=export, url=url, branch=branch))
        write_comparison(copies, output)
        intact = copies.comparison.is_consistent
    else:
        if export is not None:
            result = call_app(context, lambda app: app.audit.verify_export(export, checkpoints=checkpoints, keys=keys))
        else:
            result = call_app(
                context,
                lambda app: app.audit.verify(
                    url=url,
                    branch=branch,
                    checkpoints=checkpoints,
                    resume_from=resume_from,
                    keys=keys,
                    ownership=ownership,
                ),
            )
        write_verification(result, output)
        intact = result.is_intact
    return ExitCode.DONE if intact else ExitCode.TAMPERED


def rebuild(context: typer.Context, output: OutputOption = OutputFormat.TABLE) -> int:
    """Recompute all projections from the events and replace the live ones. Exit with code 1 if any differed."""
    results = call_app(context, lambda app: app.audit.rebuild())
    columns = ("projection", "binding", "position", "documents", "equal", "digest")
    write_rows(
        [asdict(result) for result in results], form=output, stream="rebuild", columns=columns, spare=("digest",)
    )
    if differing := sum(result.equal is False for result in results):
        print_warning(f"{differing} of {len(results)} projections differed from the events and were replaced.")
        return ExitCode.ERROR
    return ExitCode.DONE
