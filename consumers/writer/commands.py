"""Select and parse the commands that wait in a destination's queue (the inbox)."""

from typing import Any

from pydantic import ValidationError

from consumers.writer.history import RunHistory
from consumers.writer.lease import LeaseKeeper
from ledger.core.errors import RefusalError
from ledger.events.commit import PlanCommit, Policy
from ledger.store.inbox import InboxQueries, RunCommand
from ledger.store.ledger import Ledger


async def prepare_queue(ledger: Ledger, keeper: LeaseKeeper) -> list[RunCommand]:
    """Close the stop commands of runs that have ended, and return the commands to execute.

    The commands are returned in this order:

    1. ``narrow`` commands come first. Each replaces a waiting plan with a smaller plan (see ``narrowing``). A later
       commit that withdraws waiting changes must find those changes in the smaller plan.
    2. ``commit`` and ``resume`` commands follow, oldest first.
    3. An approved run comes last if its source has a queued commit, because that commit may withdraw the run's changes.

    A ``stop`` command is never returned, because each run polls for its own stop command.
    """
    binding_id = keeper.lease.binding_id
    commands = await ledger.inbox.list_open_commands(binding_id)
    queue = [command for command in commands if command.kind == "narrow"]
    queue += [command for command in commands if command.kind in ("commit", "resume")]
    queued_runs = {command.run_id for command in queue}
    for command in commands:
        if command.kind == "stop" and command.run_id not in queued_runs:
            await keeper.close_command(command.inbox_id)
    return await _put_approved_runs_last(ledger, binding_id, queue)


async def _put_approved_runs_last(ledger: Ledger, binding_id: int, queue: list[RunCommand]) -> list[RunCommand]:
    commits = [command for command in queue if command.kind == "commit"]
    if len(commits) == len(queue):
        return queue  # An approval queues its run with a resume command, so none is here.
    committing_sources = [command.body.get("source") for command in commits]
    approvals = await ledger.approvals.list_pending(binding_id)
    last_runs = {approval.run_id for approval in approvals if approval.request.source in committing_sources}
    return sorted(queue, key=lambda command: command.run_id in last_runs)  # Sorting is stable, and False comes first.


def is_executed(command: RunCommand, history: RunHistory) -> bool:
    """Return whether the command has nothing left to do, as when a commit is delivered twice (G7).

    A commit counts as executed once its run has ended, unless a crash of the writer ended it. No command starts a
    plan that is waiting for approval, rejected or superseded.
    """
    if history.run.state.is_complete or history.run.state.is_unapproved:
        return True
    has_ended = bool(history.endings) and not history.run.running
    return command.kind == "commit" and has_ended and not history.interrupted_by_crash


def has_started_run(command: RunCommand, history: RunHistory) -> bool:
    """Return whether an open command has already started its run: the run is in progress, or a crash has ended it."""
    return history.run.running or history.has_ended_since(command.position)


def get_request_fields(command: RunCommand) -> dict[str, Any]:
    """Return the principal and reason of a resume command, as fields of an event. A commit has its own event."""
    if command.kind == "resume":
        return command.principal.to_fields() | {"reason": command.body["reason"]}
    return {}


async def load_commit(inbox: InboxQueries, binding_id: int, command: RunCommand) -> PlanCommit:
    """Return the commit of the run that a command starts or resumes.

    Raises:
        RefusalError: The commit is invalid or missing.
    """
    try:
        if command.kind == "commit":
            return PlanCommit.model_validate(dict(command.body))
        commit = await inbox.get_run_commit(binding_id, command.run_id)
    except ValidationError as error:
        raise build_command_error(command, "the fields of a plan commit", _describe_invalid_fields(error)) from error
    if commit is None:
        raise build_command_error(command, "a commit of that run", "none")
    return commit


def parse_policy(command: RunCommand, commit: PlanCommit) -> Policy:
    """Return the policy of a commit or resume command.

    Raises:
        RefusalError: The policy is invalid.
    """
    if command.kind == "commit":
        return commit.policy
    try:
        return Policy.model_validate(command.body.get("policy", {}))
    except ValidationError as error:
        raise build_command_error(command, "the fields of a policy", _describe_invalid_fields(error)) from error


def build_command_error(command: RunCommand, expected: str, found: str) -> RefusalError:
    """Build the refusal of an invalid command."""
    return RefusalError(
        f"The {command.kind} command for run {command.run_id} is invalid.",
        checked=f"command {command.command_id}",
        expected=expected,
        found=found,
        next_action="submit the command again with this version of apply-ledger",
    )


def _describe_invalid_fields(error: ValidationError) -> str:
    """List the invalid fields without their values, which may be secret."""
    names = {".".join(map(str, problem["loc"])) for problem in error.errors()}
    return "invalid fields: " + ", ".join(sorted(names))
