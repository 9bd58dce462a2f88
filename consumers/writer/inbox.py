"""Selection and parsing of the commands in a binding's inbox."""

from __future__ import annotations

from collections.abc import Sequence

from pydantic import ValidationError

from consumers.writer.errors import InvalidCommandError
from consumers.writer.history import RunHistory
from ledger.approvals.model import Approval
from ledger.events.commit import PlanCommit, Policy
from ledger.store.inbox import RunCommand


def select_next_command(commands: Sequence[RunCommand], pending: Sequence[Approval] = ()) -> RunCommand | None:
    """Return the oldest commit or resume command. Stop commands are handled by the run that they target.

    An approved run in ``pending`` goes after the queued commits of its source, because they may supersede it.
    """
    sources = [command.body.get("source") for command in commands if command.kind == "commit"]
    deferred = {item.run_id for item in pending if item.request.source in sources}
    return next((command for command in commands if command.kind != "stop" and command.run_id not in deferred), None)


def find_obsolete_stops(commands: Sequence[RunCommand]) -> list[RunCommand]:
    """Return the stop commands whose run has already ended."""
    active_runs = {command.run_id for command in commands if command.kind != "stop"}
    return [command for command in commands if command.kind == "stop" and command.run_id not in active_runs]


def parse_policy(command: RunCommand, commit: PlanCommit) -> Policy:
    """Return the policy of a commit or resume command.

    Raises:
        InvalidCommandError: The policy is invalid.
    """
    if command.kind == "commit":
        return commit.policy
    try:
        return Policy.model_validate(command.body.get("policy", {}))
    except ValidationError as exc:
        raise build_command_error(command, "the fields of a policy", _describe_invalid_fields(exc)) from exc


def parse_commit(command: RunCommand) -> PlanCommit:
    """Return the plan commit in the body of a commit command.

    Raises:
        InvalidCommandError: The body is invalid.
    """
    try:
        return PlanCommit.model_validate(dict(command.body))
    except ValidationError as exc:
        raise build_command_error(command, "the fields of a plan commit", _describe_invalid_fields(exc)) from exc


def build_command_error(command: RunCommand, expected: str, found: str) -> InvalidCommandError:
    """Build the error for an invalid command."""
    return InvalidCommandError(
        f"The {command.kind} command for run {command.run_id} is invalid.",
        checked=f"command {command.command_id}",
        expected=expected,
        found=found,
        next_action="submit the command again with this version of apply-ledger",
    )


def _describe_invalid_fields(exc: ValidationError) -> str:
    """List the invalid fields without their values, which may be secret."""
    return "invalid fields: " + ", ".join(sorted({".".join(map(str, error["loc"])) for error in exc.errors()}))


def is_executed(command: RunCommand, history: RunHistory) -> bool:
    """Return whether the command has nothing left to do, as when a commit is delivered twice (G7).

    A commit counts as executed once its run has ended, unless a crash of the writer ended it. No command starts a
    plan that is waiting for approval, rejected or superseded.
    """
    if history.last_terminal == "run.applied" or history.unapproved:
        return True
    ended = history.last_terminal is not None and not history.open
    return command.kind == "commit" and ended and not history.interrupted_by_crash
