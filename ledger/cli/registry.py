"""The list of commands. A command's module is imported only when it is called, which keeps ``--help`` fast."""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING

import typer
from typer.core import TyperGroup
from typer.main import get_group

from ledger.core.text import with_close_match

if TYPE_CHECKING:
    from typer._click import Command, Context, HelpFormatter

SECTIONS = {
    "Plan and apply": (
        ("sync", "sync", "Plan, ask for confirmation, and apply."),
        ("plan", "plan", "Compare a source with its destination and save the changes."),
        ("show", "plan", "Review a saved plan."),
        ("apply", "apply", "Apply a reviewed plan and wait for the result."),
        ("commit", "apply", "Queue a reviewed plan without waiting."),
        ("snapshot", "plan", "Print the objects of a destination as a document."),
    ),
    "Manage runs": (
        ("runs", "runs", "List runs, or show one."),
        ("approve", "approvals", "Approve a waiting plan."),
        ("reject", "approvals", "Reject a waiting plan."),
        ("reopen", "approvals", "Allow a rejected plan's changes to be proposed again."),
        ("stop", "apply", "Stop a run after the current operation."),
        ("resume", "apply", "Continue a run that stopped, failed or was refused."),
        ("revert", "plan", "Save the plan that undoes a run."),
        ("ownership", "ownership", "Release or transfer everything that a source claims."),
    ),
    "Audit": (
        ("history", "history", "Show every recorded change to an object."),
        ("blame", "history", "Show which run last set each field of an object."),
        ("conflicts", "history", "List the fields on which sources disagree."),
        ("drift", "history", "List the values that were changed outside the ledger."),
        ("replay", "replay", "Read the event log, or the state at a position."),
        ("verify", "audit", "Check that the ledger has not been altered."),
        ("checkpoint", "audit", "Sign the state of the ledger, and manage the keys."),
        ("export", "audit", "Export the ledger for offline verification."),
    ),
    "Run the service": (
        ("work", "service", "Run scheduled syncs and apply committed plans."),
        ("syncs", "schedules", "Show the state of each sync, or trigger or pause one."),
        ("serve", "serve", "Serve the dashboard and the HTTP API."),
        ("up", "service", "Run the database, a worker and the dashboard."),
        ("down", "service", "Stop the embedded database."),
    ),
    "Set up and maintain": (
        ("init", "sync", "Write a starting configuration for a sync."),
        ("doctor", "doctor", "Check the destinations, the ledger and Kafka."),
        ("migrate", "service", "Update the database schema."),
        ("rebuild", "audit", "Rebuild the projections from the event log."),
        ("token", "serve", "Create, list and revoke API tokens."),
        ("kafka", "service", "Create and check the Kafka topics."),
    ),
}
"""The name, module and summary of each command, by section of the help."""

COMMANDS = {name: (module, summary) for commands in SECTIONS.values() for name, module, summary in commands}


class LazyGroup(TyperGroup):
    """The root command, which loads subcommands on demand and lists them in sections."""

    def list_commands(self, ctx: Context) -> list[str]:  # noqa: ARG002
        """Return the names of all commands."""
        return list(COMMANDS)

    def get_command(self, ctx: Context, cmd_name: str) -> Command | None:
        """Import and return a command."""
        if cmd_name not in COMMANDS:
            if ctx.resilient_parsing:
                return None
            ctx.fail(f"No such command: {with_close_match(cmd_name, COMMANDS)}")
        module, summary = COMMANDS[cmd_name]
        app = typer.Typer(rich_markup_mode=None)
        import_module(f"ledger.cli.{module}").register(app)
        command = get_group(app).commands[cmd_name]
        command.short_help = summary
        return command

    def format_commands(self, ctx: Context, formatter: HelpFormatter) -> None:  # noqa: ARG002
        """Write the sections of the help."""
        width = max(map(len, COMMANDS))
        for title, commands in SECTIONS.items():
            with formatter.section(title):
                formatter.write_dl([(name.ljust(width), summary) for name, _, summary in commands])
