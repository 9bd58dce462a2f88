"""The commands that check the ledger and produce evidence for auditors.

- ``verify`` checks the log, and compares it with the tables and with signed checkpoints.
- ``checkpoint`` signs the hash of the latest event, so that later tampering can be detected.
- ``export`` copies the event log and the plans to a folder, for use without the database.
- ``rebuild`` recomputes the tables that are derived from the event log.
"""

import shlex
from collections.abc import Sequence
from dataclasses import asdict
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Annotated, Any

import typer

from ledger.app.reports import audit
from ledger.audit.integrity.keys import KeyFolder, PublicKey
from ledger.audit.integrity.results import Check, VerifyReport
from ledger.cli.invocation import call_app, get_settings
from ledger.cli.options import MAX_LIMIT, BranchOption, OutputOption, UrlOption, allow_only, require_with
from ledger.cli.output import OutputFormat, print_line, print_next, print_warning, shorten_timestamp, stderr, write_rows
from ledger.core.binding import DEFAULT_BRANCH
from ledger.core.exit_codes import ExitCode
from ledger.core.text import format_count, format_omitted
from ledger.events.bodies.destination import Checkpoint

KeyName = Annotated[str, typer.Argument(metavar="NAME", help="The key's name: letters, digits, '.', '-' and '_'.")]

checkpoint_commands = typer.Typer(help="Sign the ledger's current state, so that a later rewrite can be detected.")
key_commands = typer.Typer(help="Manage the keys that sign checkpoints.")
checkpoint_commands.add_typer(key_commands, name="key")


def verify(
    context: typer.Context,
    url: UrlOption = None,
    branch: BranchOption = None,
    checkpoint: Annotated[
        list[Path] | None,
        typer.Option(
            "--checkpoint",
            metavar="FILE",
            help="A checkpoint file from `checkpoint publish`. Verification fails if any event up to that checkpoint "
            "has been changed or removed. Repeatable.",
        ),
    ] = None,
    key: Annotated[
        list[str] | None,
        typer.Option(
            "--key",
            metavar="KEY",
            help="A trusted public key, or key file, for checking signatures. Repeatable. Default: the keys on this "
            "host.",
        ),
    ] = None,
    folder: Annotated[
        Path | None,
        typer.Option("--export", metavar="DIR", help="Verify the export in this folder, without using the database."),
    ] = None,
    log_only: Annotated[
        bool, typer.Option("--log-only", help="Verify the audit log, but skip the tables that are derived from it.")
    ] = False,
    accept_unsigned: Annotated[
        bool, typer.Option("--accept-unsigned", help="Accept an export even if its newest events are not signed.")
    ] = False,
    output: OutputOption = OutputFormat.TABLE,
) -> int:
    """Check that the audit log is intact, and that the ledger's tables, such as the list of runs, match it.

    The exit code is 9 if a check fails. Only a signed checkpoint reveals that the database's owner has rewritten the
    log, so pass one with --checkpoint and --key.
    """
    allow_only(context, "--export", "--key", "--checkpoint", "--log-only", "--accept-unsigned")
    require_with(context, "--accept-unsigned", "--export")
    if folder is None:
        check = partial(audit.verify, url=url, branch=branch)
    else:
        check = partial(audit.verify_exported, folder=folder, accept_unsigned=accept_unsigned)
    result = call_app(context, lambda app: check(app, checkpoints=checkpoint or [], keys=key or [], log_only=log_only))

    if output is OutputFormat.TABLE:
        for server in dict.fromkeys(report.url for report in result.reports):
            _print_server([report for report in result.reports if report.url == server])
        print_line(f"Checked {result.subject} at {datetime.now(UTC):%Y-%m-%d %H:%M:%S} UTC.", "dim")
    else:
        documents = [report.model_dump(mode="json") for report in result.reports]
        write_rows(documents, output, stream="verify")
    if result.is_intact:
        return ExitCode.DONE
    if folder is not None:
        advice = "Keep this export as it is, and ask for a new one."
    elif all(problem.check is Check.TABLES for report in result.reports for problem in report.problems):
        advice = (
            "Make a backup as evidence. Then run `apply-ledger rebuild`, which repairs only the tables "
            "derived from the log."
        )
    else:
        advice = "Keep the data as it is, stop the writers, and compare with a backup or export."
    print_warning(f"Verification failed. {advice}")
    return ExitCode.TAMPERED


def _print_server(reports: Sequence[VerifyReport]) -> None:
    """Print one result for all logs of an Infrahub server.

    Each Proposed Change leaves a branch log behind, so intact branch logs are counted rather than listed.
    """
    main, *branches = sorted(reports, key=lambda report: report.branch != DEFAULT_BRANCH)
    summary = _format_log(main)
    if branches:
        summary += f", and {format_count(len(branches), 'branch log')}"

    if not all(report.is_intact for report in reports):
        print_line(f"Verification FAILED: {summary}", "bold red")
        for report in reports:
            _print_problems(report, prefix=f"[{report.branch}] " if branches else "")
        return
    if any(report.tables_lag for report in reports):
        print_line(f"Verification passed for the log, but the derived tables are behind: {summary}", "bold yellow")
    else:
        print_line(f"Verification passed: {summary}", "bold green")
    for sentence in main.describe_proof():
        print_line(f"  {sentence}")
    for sentence in main.describe_limits():
        print_line(f"  {sentence}", "yellow")
    if main.signed_position is None:
        print_line("  If you keep a signed checkpoint elsewhere, pass it with --checkpoint FILE.", "yellow")
    print_line(f"  The head hash is {main.head_hash}.", "dim")
    if branches:
        _print_intact_branches(branches)


def _format_log(report: VerifyReport) -> str:
    events, runs = format_count(report.head_position, "event"), format_count(report.runs, "run")
    return f"{report.url} [{report.branch}], {events}, {runs}"


def _print_problems(report: VerifyReport, prefix: str) -> None:
    for problem in report.problems:
        print_line(f"  {prefix}{problem}", "red")
    if omitted := report.problem_count - len(report.problems):
        print_line(f"  {prefix}{format_omitted(omitted)}", "red")
    for sentence in report.describe_losses():  # It may explain a checkpoint that does not match.
        print_line(f"  {prefix}{sentence}", "yellow")


def _print_intact_branches(reports: Sequence[VerifyReport]) -> None:
    signed = [report for report in reports if report.signed_position is not None and not report.unsigned_events]
    print_line(
        f"  Branch logs: {len(reports):,} consistent, {len(signed):,} covered by a checkpoint of their own."
        " Use --branch NAME to see one branch."
    )
    lag = sum(report.tables_lag for report in reports)
    if lag:
        print_line(
            f"  The derived tables of these branches are {format_count(lag, 'event')} behind their logs.", "yellow"
        )
    for report in reports:
        for sentence in report.describe_losses():
            print_line(f"  [{report.branch}] {sentence}", "yellow")


def export(
    context: typer.Context,
    folder: Annotated[Path, typer.Argument(metavar="DIR", help="A new or empty folder.")],
    url: UrlOption = None,
    branch: BranchOption = None,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Export the audit log and the plans of one Infrahub branch to a folder.

    If this host has a signing key (see `checkpoint key new`), the command also verifies the log and signs the export.
    Without a key, it does neither.

    `verify --export DIR` checks the files offline. DuckDB and other Parquet tools can query them.
    """
    manifest = call_app(context, lambda app: audit.export(app, folder, url=url, branch=branch))
    row = {"folder": str(folder), **manifest.model_dump()}
    columns = ("folder", "url", "branch", "head_position", "plans", "signed_position")
    write_rows([row], output, stream="exports", columns=columns)
    if manifest.signed_position is None:
        print_warning(
            "The export has no checkpoint, so its authenticity cannot be verified. "
            "If a checkpoint was published before, find out why it is missing before you publish another."
        )
    print_next(f"apply-ledger verify --export {shlex.quote(str(folder))}")


def rebuild(context: typer.Context, output: OutputOption = OutputFormat.TABLE) -> int:
    """Recompute the ledger's derived tables, such as the list of runs, from the audit log.

    Exit code 1 means that a table differed from the log, and has been repaired.
    """
    results = call_app(context, audit.rebuild_projections)
    rows = [asdict(result) for result in results]
    write_rows(rows, output, stream="rebuild", columns=("binding", "position", "rows", "equal"))
    differing = [result for result in results if not result.equal]
    for result in differing:
        tables = ", ".join(result.changed_tables)
        print_warning(f"These tables of {result.binding} differed from the log and were replaced: {tables}.")
    if differing:
        return ExitCode.ERROR
    return ExitCode.DONE


@checkpoint_commands.command("publish")
def publish_checkpoints(
    context: typer.Context,
    url: UrlOption = None,
    branch: BranchOption = None,
    to: Annotated[
        Path | None, typer.Option("--to", metavar="DIR", help="Output folder. Default: the checkpoint_dir setting.")
    ] = None,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Write a signed checkpoint file for each destination, with the hash of its latest event.

    Store the files where the database's owner cannot change them. Otherwise they prove nothing.
    """
    published = call_app(context, lambda app: audit.publish_checkpoints(app, to, url=url, branch=branch))
    rows = [_describe_checkpoint(item.checkpoint) | {"new": item.is_new, "file": str(item.path)} for item in published]
    columns = ("binding", "position", "new", "keys", "file")
    write_rows(rows, output, stream="checkpoints", columns=columns, spare=("keys",))
    if published:
        stderr.print("Store the files where the database's owner cannot change them.")
        print_next(f"apply-ledger verify --checkpoint {shlex.quote(str(published[-1].path))}")


@checkpoint_commands.command("list")
def list_checkpoints(
    context: typer.Context,
    url: UrlOption = None,
    branch: BranchOption = None,
    limit: Annotated[
        int, typer.Option("--limit", metavar="N", min=1, max=MAX_LIMIT, help="Maximum number of checkpoints.")
    ] = 20,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """List published checkpoints, newest first."""
    found = call_app(context, lambda app: audit.list_checkpoints(app, url=url, branch=branch, limit=limit))
    rows = [_describe_checkpoint(checkpoint) for checkpoint in found]
    if output is OutputFormat.TABLE:
        rows = [row | {"signed_at": shorten_timestamp(row["signed_at"])} for row in rows]
    write_rows(rows, output, stream="checkpoints", columns=("binding", "position", "signed_at", "keys"))
    if not rows:
        print_next("apply-ledger checkpoint publish")


def _describe_checkpoint(checkpoint: Checkpoint) -> dict[str, Any]:
    return {
        "binding": str(checkpoint.binding),
        "position": checkpoint.position,
        "head_hash": checkpoint.head_hash,
        "signed_at": checkpoint.signed_at,
        "keys": ", ".join(key.partition(":")[0] for key in checkpoint.signatures),
    }


@key_commands.command("new")
def create_key(context: typer.Context, name: KeyName, output: OutputOption = OutputFormat.TABLE) -> None:
    """Create a key pair."""
    folder = _get_key_folder(context)
    _write_keys(folder, [folder.create(name)], output)
    stderr.print(f"Give this public key to your auditors. Keep {folder.path / name}.key secret.")


@key_commands.command("list")
def list_keys(context: typer.Context, output: OutputOption = OutputFormat.TABLE) -> None:
    """List the active and retired keys."""
    folder = _get_key_folder(context)
    keys = folder.list_keys()
    _write_keys(folder, keys, output)
    if not keys:
        stderr.print(f"There are no keys in {folder.path}.")
        print_next("apply-ledger checkpoint key new NAME")


@key_commands.command("public")
def print_public_keys(
    context: typer.Context,
    name: Annotated[
        str | None, typer.Argument(metavar="NAME", help="The key's name. Default: all active keys.")
    ] = None,
) -> None:
    """Print public keys for use with `verify --key`."""
    folder = _get_key_folder(context)
    keys = folder.list_active_keys() if name is None else [folder.get_key(name)]
    for key in keys:
        typer.echo(str(key))
    if not keys:
        print_next("apply-ledger checkpoint key new NAME")


@key_commands.command("retire")
def retire_key(
    context: typer.Context,
    name: KeyName,
    yes: Annotated[bool, typer.Option("--yes", help="Do not ask for confirmation.")] = False,
) -> int:
    """Delete a private key permanently.

    The public key is kept, so that existing checkpoints can still be verified.
    """
    folder = _get_key_folder(context)
    key = folder.get_key(name)
    if not yes and typer.prompt(f"Type {name} to delete its private key") != name:
        stderr.print("Nothing was deleted.")
        return ExitCode.ERROR
    folder.retire(key)
    stderr.print(f"Key {name} no longer signs checkpoints.")
    return ExitCode.DONE


def _get_key_folder(context: typer.Context) -> KeyFolder:
    return KeyFolder(get_settings(context).checkpoint_keys)


def _write_keys(folder: KeyFolder, keys: list[PublicKey], output: OutputFormat) -> None:
    rows = [{"name": key.name, "signs": folder.is_active(key), "key": str(key)} for key in keys]
    write_rows(rows, output, stream="keys", columns=("name", "signs", "key"))
