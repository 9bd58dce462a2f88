"""The ``export`` and ``prove`` commands, which write evidence that can be verified offline."""

from __future__ import annotations

import shlex
from pathlib import Path
from typing import Annotated

import typer

from ledger.audit.export.layout import EVENT_ROW_GROUP_SIZE
from ledger.cli.commands.audit.checkpoint import get_keys
from ledger.cli.invocation import call_app
from ledger.cli.options import BranchOption, OutputOption, RunArgument, UrlOption
from ledger.cli.output import OutputFormat, print_line, print_next, print_warning, write_result, write_rows
from ledger.core.errors import UsageError
from ledger.core.exit_codes import ExitCode
from ledger.plan.files import write_durably


def register(app: typer.Typer) -> None:
    """Add the commands of this module."""
    app.command("export")(export)
    app.command("prove")(prove)


def export(
    context: typer.Context,
    folder: Annotated[Path, typer.Argument(metavar="DIR", help="A new or empty folder.")],
    url: UrlOption = None,
    branch: BranchOption = None,
    row_group: Annotated[
        int, typer.Option("--row-group", min=1, max=1_000_000, help="Events per row group of the Parquet file.")
    ] = EVENT_ROW_GROUP_SIZE,
    ndjson: Annotated[bool, typer.Option("--ndjson/--no-ndjson", help="Also write the events as NDJSON.")] = True,
    output: OutputOption = OutputFormat.TABLE,
) -> int:
    """Export the events, runs, plans and latest checkpoint of one binding.

    `verify --export DIR` checks the files offline. DuckDB and other Parquet tools can query them.
    """
    manifest = call_app(
        context, lambda app: app.audit.export(folder, url=url, branch=branch, row_group_size=row_group, ndjson=ndjson)
    )
    signed = any(file.path == "checkpoint.note" for file in manifest.files)
    row = {
        "folder": str(folder),
        "binding": f"{manifest.url} [{manifest.branch}]",
        "events": manifest.events,
        "plans": len(manifest.plans),
        "head_position": manifest.head_position,
        "head_hash": manifest.head_hash,
        "checkpoint": signed,
        "files": len(manifest.files),
    }
    write_rows([row], form=output, stream="exports", columns=("folder", "binding", "events", "plans", "checkpoint"))
    if not signed:
        print_warning(
            "The export has no checkpoint, so its authenticity cannot be verified. "
            "If one was published before, find out why it is missing before you publish another."
        )
    print_next(
        f"apply-ledger verify --export {shlex.quote(str(folder))}{_format_key_options(context) if signed else ''}"
    )
    return ExitCode.DONE


def prove(
    context: typer.Context,
    run: RunArgument,
    operation: Annotated[str, typer.Argument(metavar="OPERATION", help="The operation ID.")],
    to: Annotated[Path, typer.Option("--to", help="The file to create.")] = Path("proof.json"),
    output: OutputOption = OutputFormat.TABLE,
) -> int:
    """Write a proof of one operation's outcome, without revealing the rest of its plan.

    The proof links the operation, its outcomes and the commit to a signed checkpoint. `verify --proof FILE --key KEY`
    checks it offline.
    """
    if to.exists():
        raise UsageError(
            f"The file {to} already exists.",
            checked="--to",
            expected="a new file",
            found=str(to),
            next_action="choose another path with --to",
        )
    proof = call_app(context, lambda app: app.audit.prove(run, operation))
    write_durably(to, proof.content)
    if output is OutputFormat.TABLE:
        print_line(f"Wrote the proof of {operation} to {to}.")
    write_result({"file": str(to), **proof.summary}, output, stream="proofs")
    print_next(f"apply-ledger verify --proof {shlex.quote(str(to))}{_format_key_options(context)}")
    return ExitCode.DONE


def _format_key_options(context: typer.Context) -> str:
    """Return the ``--key`` options that the recipient of the files needs."""
    return "".join(f" --key {item.key.to_text()}" for item in call_app(context, get_keys).list_keys() if item.signs)
