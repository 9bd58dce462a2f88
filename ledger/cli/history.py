"""The commands that inspect objects: ``history``, ``blame``, ``conflicts`` and ``drift``."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Annotated, Any

import typer

from ledger.app.destinations import Target
from ledger.app.drift import check_drift, find_conflicts
from ledger.app.history import history as load_history
from ledger.audit.history.lookup import parse_object
from ledger.audit.history.objects import ObjectHistory
from ledger.cli.invocation import call_app
from ledger.cli.options import BranchOption, MovedConfigOption, OutputOption, UrlOption
from ledger.cli.output import (
    OutputFormat,
    format_timestamp,
    print_line,
    stderr,
    write_document,
    write_records,
    write_rows,
)
from ledger.cli.ownership import write_conflicts, write_drift
from ledger.core.exit_codes import ExitCode
from ledger.plan.describe import format_object, format_value

KindArgument = Annotated[
    str, typer.Argument(metavar="KIND", help="The object's kind, such as BuiltinTag, or its node id.")
]
IdentityArgument = Annotated[
    list[str] | None,
    typer.Argument(metavar="FIELD=VALUE", help="Any identity it has had, as FIELD=VALUE pairs or one JSON object."),
]

HISTORY_COLUMNS = ("position", "recorded_at", "outcome", "action", "source", "actor", "run_id", "reason", "changes")
BLAME_COLUMNS = ("attribute", "value", "owner", "position", "recorded_at", "source", "actor", "run_id", "reason")
SPARE = ("position", "source", "run_id", "action")
"""Columns to drop on a narrow terminal. Actor, time and reason are always shown."""
FOLDED = ("attribute", "value", "changes", "reason", "in_doubt")


def register(app: typer.Typer) -> None:
    """Add the commands of this module."""
    app.command("history")(history)
    app.command("blame")(blame)
    app.command("conflicts")(conflicts)
    app.command("drift")(drift)


def history(
    context: typer.Context,
    kind: KindArgument,
    identity: IdentityArgument = None,
    url: UrlOption = None,
    branch: BranchOption = None,
    output: OutputOption = OutputFormat.TABLE,
) -> int:
    """Show every attempt to write one object, oldest first.

    Old and new values come from the stored plans. The destination is not contacted.
    """
    entries = _load_histories(context, [kind, *(identity or ())], url, branch)
    if output is OutputFormat.JSON:
        write_document([entry.to_dict() for entry in entries])
    elif output is OutputFormat.NDJSON:
        records = (entry.describe_object() | write for entry in entries for write in entry.to_dict()["assertions"])
        write_records(records, stream="history")
    else:
        for entry in entries:
            _print_object(
                entry, [_build_history_row(write) for write in entry.to_dict()["assertions"]], HISTORY_COLUMNS
            )
    return ExitCode.DONE


def blame(
    context: typer.Context,
    kind: KindArgument,
    identity: IdentityArgument = None,
    url: UrlOption = None,
    branch: BranchOption = None,
    output: OutputOption = OutputFormat.TABLE,
) -> int:
    """Show who last set each attribute of one object, when and why, and which source owns it.

    An attribute is in doubt if a later write has an unknown outcome. `--output json` includes all earlier values.
    """
    entries = _load_histories(context, [kind, *(identity or ())], url, branch)
    if output is OutputFormat.JSON:
        write_document([entry.blame() for entry in entries])
    elif output is OutputFormat.NDJSON:
        blames = [(entry.describe_object(), entry.blame()) for entry in entries]
        records = (
            name | item | {"deleted": found["deleted"]} for name, found in blames for item in found["attributes"]
        )
        write_records(records, stream="blame")
    else:
        for entry in entries:
            document = entry.blame()
            rows = [_build_blame_row(attribute) for attribute in document["attributes"]]
            in_doubt = any(row["in_doubt"] for row in rows)
            rows += _build_unwritten_rows(entry, written={row["name"] for row in rows})
            _print_object(entry, rows, (*BLAME_COLUMNS, "in_doubt") if in_doubt else BLAME_COLUMNS)
            for delete in () if document["deleted"] else document["deletes_recorded"]:
                print_line(
                    f"Run {delete['run_id']} of source {delete['source']} planned to delete this object"
                    f" (event {delete['position']:,}). That delete was recorded but not executed.",
                    "yellow",
                )
    return ExitCode.DONE


def conflicts(
    context: typer.Context,
    resolved: Annotated[bool, typer.Option("--all", help="Include the conflicts that precedence decides.")] = False,
    url: UrlOption = None,
    branch: BranchOption = None,
    output: OutputOption = OutputFormat.TABLE,
) -> int:
    """List the fields on which a source disagrees with the owner, as of the last applied runs.

    The destination is not contacted.
    """
    found = call_app(context, lambda app: find_conflicts(app, url=url, branch=branch, resolved=resolved))
    write_conflicts(found, output)
    return ExitCode.DONE


def drift(
    context: typer.Context,
    kind: Annotated[str | None, typer.Option("--kind", help="Read only the objects of this kind.")] = None,
    url: UrlOption = None,
    branch: BranchOption = None,
    config_file: MovedConfigOption = None,
    output: OutputOption = OutputFormat.TABLE,
) -> int:
    """Read the destination and list what differs from the values that the ledger last wrote.

    The list includes deleted objects, and fields that are not converging because every run writes them again.
    """
    found = call_app(context, lambda app: check_drift(app, Target(url, branch, config_file), kind=kind))
    write_drift(found, output)
    return ExitCode.DONE


def _load_histories(
    context: typer.Context, arguments: list[str], url: str | None, branch: str | None
) -> list[ObjectHistory]:
    kind, identities = parse_object(arguments)
    entries = call_app(context, lambda app: load_history(app, kind, *identities, url=url, branch=branch))
    if len({(entry.url, entry.branch) for entry in entries}) < len(entries):
        stderr.print("Several objects have had this identity; the latest is first. Pass a node id to select one.")
    return entries


def _print_object(entry: ObjectHistory, rows: Sequence[Mapping[str, Any]], columns: Sequence[str]) -> None:
    heading = f"{format_object(entry.kind, entry.identity)} on {entry.url} [{entry.branch}]"
    node_id = entry.node.id
    print_line(heading if node_id is None else f"{heading}, node id {node_id}")
    for identity in entry.node.identities[:-1]:
        print_line(f"also known as {format_object(entry.kind, identity)}", "dim")
    approvals = {row["run_id"]: row["approval"] for row in rows if row.get("approval")}
    if approvals:
        rows = [{**row, "approver": (row.get("approval") or {}).get("by")} for row in rows]
        columns = (*columns, "approver")
    write_rows(rows, form=OutputFormat.TABLE, stream="history", columns=columns, spare=SPARE, folded=FOLDED)
    if not entry.assertions:
        print_line("No run has had to write this object.")
    if delete := entry.find_delete():
        print_line(_format_delete(delete.provenance), "red")
        if delete.approval:
            approvals[delete.outcome.run_id] = delete.provenance["approval"]
    for run_id, grant in approvals.items():
        print_line(f"Run {run_id} was approved by {grant['by']} at {format_timestamp(grant['at'])}: {grant['reason']}")
    for change in entry.node.successions:
        print_line(
            f"This object took an identity of node {change['before']} in run {change['run_id']}"
            f" (event {change['position']:,}). That node was renamed or deleted.",
            "yellow",
        )


def _format_delete(delete: Mapping[str, Any]) -> str:
    verb = "was" if delete["outcome"] == "applied" else "may have been"
    cause = f" with {format_object(root['kind'], root['identity'])}" if (root := delete["cascade_of"]) else ""
    return (
        f"This object {verb} deleted{cause} by {delete['actor']} at {format_timestamp(delete['recorded_at'])},"
        f" in run {delete['run_id']} of source {delete['source']} (event {delete['position']:,})."
    )


def _build_history_row(write: Mapping[str, Any]) -> dict[str, Any]:
    changes = ", ".join(_format_change(name, change) for name, change in write["fields"].items())
    return {**write, "recorded_at": format_timestamp(write["recorded_at"]), "changes": changes or write["error"]}


def _build_blame_row(attribute: Mapping[str, Any]) -> dict[str, Any]:
    unconfirmed = ", ".join(f"{write['position']:,}: {format_value(write['value'])}" for write in attribute["in_doubt"])
    return {
        **attribute,
        "attribute": attribute["name"],
        "value": format_value(attribute["value"]),
        "recorded_at": format_timestamp(attribute.get("recorded_at")),
        "in_doubt": unconfirmed or None,
    }


def _build_unwritten_rows(entry: ObjectHistory, written: set[str]) -> list[dict[str, Any]]:
    """Return a row for each field that has an owner although no operation on this object wrote it."""
    return [
        {"attribute": name, "value": "(not written)", "owner": owner}
        for name, owner in entry.owners.items()
        if name not in written
    ]


def _format_change(name: str, change: Mapping[str, Any]) -> str:
    value = format_value(change["value"])
    if "before" not in change:
        return f"{name}: {value}"
    before = format_value(change["before"])
    return f"{name}: {value} (unchanged)" if before == value else f"{name}: {before} → {value}"
