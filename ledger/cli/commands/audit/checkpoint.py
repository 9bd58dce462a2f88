"""The ``checkpoint`` commands."""

from __future__ import annotations

import shlex
from pathlib import Path
from typing import Annotated

import typer

from ledger.app.application import Application
from ledger.audit.checkpoints.keys import KeyFolder
from ledger.cli.invocation import call_app
from ledger.cli.options import BranchOption, OutputOption, UrlOption
from ledger.cli.output import OutputFormat, format_timestamp, print_next, stderr, write_rows
from ledger.core.exit_codes import ExitCode

KEY_COLUMNS = ("name", "signs", "key")

NameArgument = Annotated[str, typer.Argument(metavar="NAME", help="The key's name: letters, digits, '.', '-' and '_'.")]

checkpoint = typer.Typer(help="Sign the ledger's current state, so that a later rewrite can be detected.")
key = typer.Typer(help="Manage the keys that sign checkpoints.")
checkpoint.add_typer(key, name="key")


def register(app: typer.Typer) -> None:
    """Add the commands of this module."""
    app.add_typer(checkpoint, name="checkpoint")


@checkpoint.command("publish")
def publish(
    context: typer.Context,
    url: UrlOption = None,
    branch: BranchOption = None,
    to: Annotated[Path | None, typer.Option("--to", help="Output folder. Default: the checkpoint_dir setting.")] = None,
    output: OutputOption = OutputFormat.TABLE,
) -> int:
    """Sign the head of each binding and write it to a file.

    Store the files where the database's owner cannot change them. Otherwise they prove nothing.
    """
    published = call_app(context, lambda app: app.audit.publish_checkpoints(to, url=url, branch=branch))
    rows = [
        {
            "binding": f"{item.url} [{item.branch}]",
            "position": item.position,
            "event": item.event_position,
            "new": item.new,
            "keys": ", ".join(item.keys),
            "sealed_plans": item.sealed,
            "file": str(path),
        }
        for item, path in published
    ]
    columns = ("binding", "position", "new", "keys", "file")
    write_rows(rows, form=output, stream="checkpoints", columns=columns, spare=("keys",))
    if rows:
        stderr.print("Store the files where the database's owner cannot change them.")
        print_next(f"apply-ledger verify --checkpoint {shlex.quote(str(rows[-1]['file']))}")
    return ExitCode.DONE


@checkpoint.command("list")
def list_checkpoints(
    context: typer.Context,
    url: UrlOption = None,
    branch: BranchOption = None,
    limit: Annotated[int, typer.Option("--limit", min=1, help="Maximum number of checkpoints.")] = 20,
    output: OutputOption = OutputFormat.TABLE,
) -> int:
    """List published checkpoints, newest first."""
    checkpoints = call_app(context, lambda app: app.audit.list_checkpoints(url=url, branch=branch))
    rows = [
        {"binding": str(binding), "event": item.event_position, **item.raw_body}
        for binding, item in checkpoints[:limit]
    ]
    if output is OutputFormat.TABLE:
        rows = [{**row, "signed_at": format_timestamp(str(row.get("signed_at", "")))} for row in rows]
    columns = ("binding", "position", "event", "signed_at", "keys")
    write_rows(rows, form=output, stream="checkpoints", columns=columns, total=len(checkpoints))
    if not rows:
        print_next("apply-ledger checkpoint publish")
    return ExitCode.DONE


@key.command("new")
def create_key(context: typer.Context, name: NameArgument, output: OutputOption = OutputFormat.TABLE) -> int:
    """Create a key pair.

    Every private key signs each checkpoint. To rotate a key, create the new one, give it to the auditors, then retire
    the old one.
    """
    folder = call_app(context, get_keys)
    row = {"name": name, "signs": True, "key": folder.create(name).to_text()}
    write_rows([row], form=output, stream="keys", columns=KEY_COLUMNS)
    stderr.print(f"Give this public key to your auditors. Keep {folder.path / name}.key secret.")
    return ExitCode.DONE


@key.command("list")
def list_keys(context: typer.Context, output: OutputOption = OutputFormat.TABLE) -> int:
    """List the active and retired keys."""
    folder = call_app(context, get_keys)
    rows = [{"name": item.key.name, "signs": item.signs, "key": item.key.to_text()} for item in folder.list_keys()]
    write_rows(rows, form=output, stream="keys", columns=KEY_COLUMNS)
    if not rows:
        stderr.print(f"There are no keys in {folder.path}.")
        print_next("apply-ledger checkpoint key new NAME")
    return ExitCode.DONE


@key.command("public")
def print_public_keys(
    context: typer.Context,
    name: Annotated[
        str | None, typer.Argument(metavar="NAME", help="The key's name. Default: all active keys.")
    ] = None,
) -> int:
    """Print public keys for use with `verify --key`."""
    folder = call_app(context, get_keys)
    keys = [item.key for item in folder.list_keys() if item.signs] if name is None else [folder.load_public_key(name)]
    for public_key in keys:
        typer.echo(public_key.to_text())
    if not keys:
        print_next("apply-ledger checkpoint key new NAME")
    return ExitCode.DONE


@key.command("retire")
def retire_key(
    context: typer.Context,
    name: NameArgument,
    yes: Annotated[bool, typer.Option("--yes", help="Do not ask for confirmation.")] = False,
) -> int:
    """Delete a private key permanently.

    The public key is kept, so that existing checkpoints can still be verified.
    """
    folder = call_app(context, get_keys)
    folder.load_public_key(name)  # fail before the prompt if the key does not exist
    if not yes and typer.prompt(f"Type {name} to delete its private key") != name:
        stderr.print("Nothing was deleted.")
        return ExitCode.ERROR
    folder.retire(name)
    stderr.print(f"Key {name} no longer signs checkpoints.")
    return ExitCode.DONE


async def get_keys(app: Application) -> KeyFolder:
    """Return the installation's checkpoint keys."""
    return app.audit.keys
