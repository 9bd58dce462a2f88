"""Submit the commands that commit a plan, resume a run or stop a run.

The command line, the HTTP API, the dashboard and the Python API all use this module.

Commands are queued in the *inbox*, a table in the database. A commit can also be published to Kafka, in which case a
worker copies the commit to the inbox. All other commands go directly to the database. Submitting the same command twice
is safe (G7).

Running ``apply`` again normally resumes a failed or interrupted run, so that a CI pipeline's retry button works. In
contrast, receiving a duplicate commit does not resume the run, because messages can be delivered twice by accident.
"""

import re
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from pathlib import Path
from uuid import UUID

from pydantic import BaseModel, Field
from pydantic.json_schema import SkipJsonSchema

from consumers.writer.next_pass import request_pass_after_run
from consumers.writer.server import require_single_binding
from ledger.app.context import Context
from ledger.app.destinations import Target, get_default_address, resolve_run_destination
from ledger.app.lookup import find_run_bindings, find_run_directory, parse_run_id, parse_url_option
from ledger.app.servers import check_new_address
from ledger.app.settings import DestinationSettings
from ledger.app.tokens import TOKEN_PATTERN
from ledger.core.binding import DEFAULT_BRANCH, DestinationBinding
from ledger.core.errors import ConfigurationError, ConflictError, Finding, NotFoundError, RefusalError, UsageError
from ledger.core.exit_codes import ExitCode
from ledger.core.models import View
from ledger.core.principal import SCHEDULER
from ledger.core.trigger_reasons import MAX_TRIGGER_REASON_LENGTH
from ledger.database.errors import (
    GET_WRITE_ACCESS,
    CommandRefusedError,
    DestinationFrozenError,
    LedgerPermissionError,
    StoreError,
)
from ledger.database.log import BindingQueries, BindingRow
from ledger.events.commit import MAX_ACTOR_BYTES, PlanCommit, Policy, PolicyChanges
from ledger.events.run_state import RunState
from ledger.lifecycle.sync_status import SyncTarget
from ledger.plan.errors import DeletesNotAllowedError, get_refusal_exit_code
from ledger.store import inbox
from ledger.store.freezes import FreezeQueries
from ledger.store.ledger import Ledger
from ledger.store.runs import RunQueries
from ledger.store.syncs import SyncQueries
from producers.commit import build_commit
from producers.config.settings import BRANCH_VARIABLE

_UNSTORABLE = re.compile("[\0\ud800-\udfff]")
"""NUL, and the surrogates that stand for bytes that are not UTF-8. PostgreSQL stores neither."""

_RETRY_OBSTACLES: Mapping[inbox.RetryObstacle, str] = {
    "stopped": "the run was stopped",
    "later_commit": "a revert or another plan for the same source was submitted later",
    "paused": "its sync is paused",
    "later_pass": "its source has been synced again in the meantime",
}


class DryRunResult(BaseModel):
    """What the writer would do with a plan if it were committed now.

    Attributes:
        findings: Why the plan would be refused. Empty if it would be admitted.
        approval_reasons: Why it would wait for a decision, as clauses such as "it deletes 2 objects".
    """

    run_id: str
    plan_checksum: str
    binding: DestinationBinding
    operations_count: int
    findings: list[Finding]
    approval_reasons: list[str]

    @property
    def exit_code(self) -> ExitCode:
        """The exit code of ``apply --dry-run``."""
        return get_refusal_exit_code(self.findings) if self.findings else ExitCode.DONE


class Receipt(View):
    """The acknowledgement of a command."""

    run_id: str
    commit_id: str | None
    plan_checksum: str | None
    binding: DestinationBinding
    binding_id: int | None
    command_id: str | None = Field(
        description="The ID of the command in the ledger's queue. Null if the command was published to Kafka and "
        "is not in the queue yet."
    )
    first: bool | None = Field(
        description="Whether the command is new. False if the command is a duplicate, which has no effect."
    )
    position: int | None
    message: str | None = Field(
        description="The location of the Kafka message, as `topic/partition/offset`. Set only if the command was "
        "published to Kafka."
    )
    message_body: SkipJsonSchema[bytes | None] = Field(default=None, exclude=True, repr=False)
    served: bool | None = Field(
        description="Whether a worker process is running for the destination. Null if the commit was sent to Kafka."
    )


class IdempotencyConflictError(ConflictError):
    """The idempotency key was already used for a different request."""


def prepare_commit(
    context: Context, run: str, *, expected_checksum: str | None, reason: str, policy: Policy, target: Target
) -> tuple[PlanCommit, DestinationSettings]:
    """Return the commit that ``commit_plan`` would send, and its declared destination."""
    commit = build_commit(
        _find_plan(context, run),
        actor=context.principal.name,
        reason=reason,
        policy=policy,
        expected_checksum=None if expected_checksum is None else parse_checksum(expected_checksum),
        configuration=target.config_file,
        select_binding=lambda planned: _select_other_binding(context, planned, target, policy),
    )
    context.require_source(commit.source)
    destination = resolve_run_destination(context, commit.binding, run, target)
    commit = commit.model_copy(update={"binding": destination.binding}).attribute_to(context.principal)
    return commit, destination


async def resume_run(
    context: Context,
    run: str,
    *,
    reason: str = "",
    policy: PolicyChanges = PolicyChanges(),
    target: Target = Target(),
    command_id: UUID | None = None,
) -> Receipt:
    """Queue a stopped, failed, interrupted or refused run to continue from its first unfinished operation.

    ``policy`` changes the policy of the commit. ``command_id`` is an idempotency key: using it for a different command
    raises ``ConflictError``.
    """
    validate_reason(context, reason)
    run_id = parse_run_id(run)
    # A shell that points at another server must not resume this run by mistake.
    selection = replace(target, url=target.url or get_default_address(context.environ))
    row = await select_run_binding(context, run_id, selection)
    ledger = await context.get_ledger()
    destination = resolve_run_destination(context, row.binding, run, target)
    await require_single_binding(ledger, destination.binding, destination.alias_bindings)
    commit = await ledger.inbox.get_run_commit(row.id, run_id)  # If there is none, the inbox refuses the command.
    merged = policy.apply_to(Policy() if commit is None else commit.policy)
    async with naming_successor(ledger.runs, row.id, run_id), naming_freeze(ledger.freezes, row.id):
        stored = await ledger.inbox.submit_resume(
            row.id, run_id=run_id, principal=context.principal, reason=reason, policy=merged, command_id=command_id
        )
    body = {"actor": context.principal.name, "reason": reason, "policy": merged.model_dump(mode="json")}
    await _check_repeat(context, row, stored, command_id, body)
    if stored.first and context.principal != SCHEDULER:  # The scheduler resumes a run only during a pass.
        await request_pass_after_run(ledger, row.id, run_id)
    return await build_receipt(ledger, row, run_id, stored)


async def check_retry(context: Context, binding: DestinationBinding, run_id: str) -> bool:
    """Return whether applying a run again resumes it. If an unfinished run will not be resumed, report why."""
    ledger = await context.get_ledger()
    row = await ledger.bindings.get(binding)
    run = None if row is None else await ledger.runs.get(row.id, run_id)
    if run is None or run.is_pending:
        return False
    if run.state in (RunState.FAILED, RunState.INTERRUPTED):
        obstacle = await ledger.inbox.find_retry_obstacle(run)
    elif run.state is RunState.STOPPED:
        obstacle = "stopped"
    else:
        return False
    if obstacle is not None:
        context.reporter.warning(
            f"The run was not retried, because {_RETRY_OBSTACLES[obstacle]}."
            " The result shown is from the earlier attempt."
        )
    return obstacle is None


async def stop_run(
    context: Context, run: str, *, reason: str = "", target: Target = Target(), command_id: UUID | None = None
) -> Receipt:
    """Ask the writer to stop a run after the operation in flight, and pause its schedule. Nothing is rolled back."""
    validate_reason(context, reason)
    run_id = parse_run_id(run)
    row = await select_run_binding(context, run_id, target)
    ledger = await context.get_ledger()
    async with naming_successor(ledger.runs, row.id, run_id):
        stored = await ledger.inbox.submit_stop(
            row.id, run_id=run_id, principal=context.principal, reason=reason, command_id=command_id
        )
    await _check_repeat(context, row, stored, command_id, {"actor": context.principal.name, "reason": reason})
    return await build_receipt(ledger, row, run_id, stored)


@asynccontextmanager
async def naming_successor(runs: RunQueries, binding_id: int, run_id: str) -> AsyncIterator[None]:
    """Name the successor in the error, if the database refuses a command in the block and the run is superseded."""
    try:
        yield
    except CommandRefusedError:
        await refuse_if_superseded(runs, binding_id, run_id)
        raise


@asynccontextmanager
async def naming_freeze(freezes: FreezeQueries, binding_id: int) -> AsyncIterator[None]:
    """Say in the error who has frozen the destination and why, if the database refuses a command for that reason."""
    try:
        yield
    except DestinationFrozenError:
        await freezes.require_unfrozen(binding_id)
        raise


async def refuse_if_frozen(ledger: Ledger, commit: PlanCommit) -> None:
    """Raise ``DestinationFrozenError`` if the inbox would, but before the plan is uploaded or the commit published."""
    if not await ledger.freezes.is_frozen(commit.binding):
        return
    row = await ledger.bindings.get(commit.binding)
    if row is not None and await ledger.inbox.get_run_commit(row.id, commit.run_id) is None:
        async with _recording_refusal(ledger.syncs, commit):
            await ledger.freezes.require_unfrozen(row.id)


@asynccontextmanager
async def _recording_refusal(syncs: SyncQueries, commit: PlanCommit) -> AsyncIterator[None]:
    """Record that a source is no longer in sync, if a freeze refuses its commit in the block. Nothing is queued."""
    try:
        yield
    except DestinationFrozenError:
        with suppress(StoreError):  # Do not hide the freeze.
            await syncs.mark_outdated(SyncTarget(commit.source, commit.binding.url, commit.binding.branch))
        raise


async def refuse_if_superseded(runs: RunQueries, binding_id: int, run_id: str) -> None:
    """Raise ``CommandRefusedError`` with the name of a run's successor, if it has one."""
    run = await runs.get(binding_id, run_id)
    if run is None or run.successor is None:
        return
    successor = await runs.get(binding_id, run.successor)
    if successor is not None and successor.state is RunState.WAITING:
        page_advice = "review the newer run"
        next_action = f"{page_advice} with `apply-ledger show {run.successor}`"
    else:
        page_advice = "nothing is left to decide, because the newer run does not wait for a decision"
        next_action = f"{page_advice}; `apply-ledger show {run.successor}` lists its changes"
    raise CommandRefusedError(
        f"Run {run_id} is already superseded by run {run.successor}.",
        checked=f"the state of run {run_id}",
        expected="a run that can still start",
        found="superseded",
        next_action=next_action,
    ).with_page_advice(page_advice)


def validate_reason(context: Context, reason: str) -> None:
    """Raise ``UsageError`` if the reason is required but empty, or if it or the actor cannot go into the ledger."""
    if context.settings.require_reason and not reason.strip():
        raise UsageError(
            "A reason is required, because require_reason is set.",
            next_action="give one with --reason, or in the reason field",
        ).with_page_advice("enter one in the field “Reason”")
    _require_storable(context, reason)


def validate_trigger_reason(context: Context, reason: str) -> None:
    """Raise ``UsageError`` for a bad reason or actor. As for a scheduled pass, ``require_reason`` does not apply."""
    if len(reason) > MAX_TRIGGER_REASON_LENGTH:
        raise UsageError(
            f"The reason for a trigger can have at most {MAX_TRIGGER_REASON_LENGTH:,} characters.",
            next_action="shorten it to the ticket and a few words",
        )
    if len(context.principal.name.encode(errors="replace")) > MAX_ACTOR_BYTES:
        raise UsageError(f"The actor can have at most {MAX_ACTOR_BYTES:,} bytes.", next_action="shorten the actor")
    _require_storable(context, reason)


def _require_storable(context: Context, reason: str) -> None:
    """Raise ``UsageError`` if the reason or the actor cannot go into the ledger.

    Only the form of our own tokens is recognised. Comparing the text with known passwords would let a caller test
    guesses against them.
    """
    for name, text in (("reason", reason), ("actor", context.principal.name)):
        if _UNSTORABLE.search(text):
            raise UsageError(f"The {name} is not valid UTF-8 text.", next_action="check the locale of this terminal")
        if TOKEN_PATTERN.search(text):
            raise UsageError(
                f"The {name} contains an API token, which would stay in the ledger forever.",
                next_action="remove the token, and revoke it if others have seen the text",
            )


async def require_writer_login(context: Context) -> None:
    """Raise ``LedgerPermissionError`` unless the database login of this process may commit."""
    ledger = await context.get_ledger()
    login = await ledger.read_login()
    if not login.is_writer and not login.is_owner:
        raise LedgerPermissionError(
            f"The database login {login.name} can only read and plan.", next_action=GET_WRITE_ACCESS
        )


def parse_checksum(text: str) -> str:
    """Normalise a pasted checksum, which may contain capitals and line breaks."""
    if not text.strip():
        raise UsageError(
            "The checksum of the reviewed plan is missing.",
            next_action="pass --expected-checksum with the value from `apply-ledger show RUN`",
        ).with_page_advice("load the review again")
    return "".join(text.split()).lower()


def parse_whole_checksum(text: str) -> str:
    """Normalise a pasted checksum, and raise ``UsageError`` if it is malformed."""
    checksum = parse_checksum(text)
    if not re.fullmatch(r"[0-9a-f]{64}", checksum):
        raise UsageError(
            "The expected checksum does not consist of 64 hexadecimal digits.",
            next_action="copy the whole checksum from `apply-ledger show RUN`",
        )
    return checksum


async def select_run_binding(context: Context, run_id: str, target: Target) -> BindingRow:
    """Return the one binding of a committed run that matches ``target``.

    Raises:
        NotFoundError: The run has not been committed.
        UsageError: None of its bindings matches, or several do.
        ForbiddenError: The caller may not act for the run's source.
    """
    row = await match_run_binding(context, run_id, target)
    if context.sources is not None:
        commit = await (await context.get_ledger()).inbox.get_run_commit(row.id, run_id)
        if commit is None:  # Another source could commit it before the caller's command arrives.
            raise NotFoundError(f"Run {run_id} was not submitted to {row.binding}.", next_action="check the run's ID")
        context.require_source(commit.source)
    return row


async def match_run_binding(context: Context, run_id: str, target: Target) -> BindingRow:
    """Return the same binding as :func:`select_run_binding`, for reading a run of any source."""
    ledger = await context.get_ledger()
    if target.binding_id is not None:
        return await _get_binding(ledger.bindings, target.binding_id)
    rows = await find_run_bindings(ledger, run_id)
    url = parse_url_option(target.url) if target.url else None
    matches = []
    for row in rows:
        requested = DestinationBinding(url=url or row.url, branch=target.branch or row.branch)
        if context.settings.resolve_alias(requested) == context.settings.resolve_alias(row.binding):
            matches.append(row)
    if len(matches) == 1:
        return matches[0]
    message = f"Run {run_id} was submitted to {' and '.join(str(row.binding) for row in rows)}"
    if not matches:
        message += f", not to {url or 'any url'} [{target.branch or 'any branch'}]"
    raise UsageError(f"{message}.", next_action="name the run's destination with --url and --branch")


async def build_receipt(
    ledger: Ledger, row: BindingRow, run_id: str, stored: inbox.StoredCommand | None, commit: PlanCommit | None = None
) -> Receipt:
    """Return the receipt of a command in the inbox. Without ``stored``, it only identifies the run.

    ``commit`` is the run's commit in the inbox, if the caller has it.
    """
    commit = commit or await ledger.inbox.get_run_commit(row.id, run_id)
    return Receipt(
        run_id=run_id,
        commit_id=None if commit is None else commit.commit_id,
        plan_checksum=None if commit is None else commit.plan_checksum,
        binding=row.binding,
        binding_id=row.id,
        command_id=str(stored.command_id) if stored else None,
        first=stored.first if stored else None,
        position=stored.position if stored else None,
        message=None,
        served=await ledger.workers.is_served(row),
    )


def _find_plan(context: Context, run: str) -> Path:
    try:
        return find_run_directory(context.settings.cache_dir, run)
    except NotFoundError:
        if not context.is_on_behalf:
            raise
    raise NotFoundError(  # The original error names local paths, which a remote caller must not see.
        f"There is no saved plan {run}.",
        next_action="name it as SOURCE/RUN, and check that it was saved in this server's cache_dir",
    )


def _select_other_binding(
    context: Context, planned: DestinationBinding | None, target: Target, policy: Policy
) -> DestinationBinding | None:
    """Return the binding that the caller names instead of the plan's, or None if the plan's applies."""
    address = target.url or get_default_address(context.environ)
    url = parse_url_option(address) if address else None
    if planned is None:  # An older plan does not record its destination.
        branch = target.branch or context.environ.get(BRANCH_VARIABLE) or DEFAULT_BRANCH
        return DestinationBinding(url=url, branch=branch) if url else None
    if not target.branch:
        _check_branch_variable(context, planned, policy)
    settings = context.settings
    original = settings.resolve_alias(planned)
    other = settings.resolve_alias(DestinationBinding(url=url or planned.url, branch=target.branch or planned.branch))
    if other == original:
        if policy.allow_destination_change:
            context.reporter.warning(f"No other destination is named, so the plan goes to {original}.")
        return None
    if not policy.allow_destination_change:
        raise RefusalError(
            f"The plan was created for {original}, not for {other}.",
            checked="the plan's destination",
            expected=str(other),
            found=str(original),
            next_action="check --url, --branch and INFRAHUB_ADDRESS, or add --allow-destination-change",
        ).with_page_advice("empty the fields “URL” and “Branch”, or allow another server under “Advanced options”")
    try:
        settings.get_destination(other)  # Raises if it is not declared.
    except ConfigurationError as error:  # The caller chose this destination, so the installation is not at fault.
        raise UsageError(error.message, next_action=error.next_action) from None
    context.reporter.warning(f"The plan was created for {original} and goes to {other} instead.")
    return other


def _check_branch_variable(context: Context, planned: DestinationBinding, policy: Policy) -> None:
    """Report a branch in the environment that is not the plan's. --branch or the sync's file may have overridden it."""
    default = context.environ.get(BRANCH_VARIABLE)
    if not default or default == planned.branch:
        return
    conflict = f"The plan is for branch {planned.branch!r}, but {BRANCH_VARIABLE} is {default!r}."
    if policy.allow_destination_change:
        raise UsageError(conflict, next_action="choose one with --branch").with_page_advice("enter the branch")
    context.reporter.warning(f"{conflict} The plan's branch takes precedence.")


async def send_commit(context: Context, commit: PlanCommit, destination: DestinationSettings) -> Receipt:
    """Publish a new commit to Kafka, if that is configured. Submit all other commits directly to the inbox."""
    ledger = await context.get_ledger()
    await require_single_binding(ledger, destination.binding, destination.alias_bindings)
    await context.witness.check(ledger, commit.binding)
    row = await ledger.bindings.get(commit.binding)
    if row is None and commit.policy.allow_destination_change:  # Otherwise the planner has checked this address.
        await check_new_address(context, destination)
    if row is not None:
        earlier = await ledger.inbox.get_run_commit(row.id, commit.run_id)
        if earlier is not None:  # Only the inbox can report the effect of a repeated commit immediately.
            stored = await _repeat_or_resume(context, row, commit, earlier)
            return await build_receipt(ledger, row, commit.run_id, stored)
    # Kafka cannot vouch for an actor, so an authenticated commit bypasses it.
    if context.settings.kafka.is_configured and not commit.principal.is_proven:
        return await publish(context, commit, row.id if row else None)
    if row is None:
        binding_id = await ledger.bindings.register(commit.binding)
        row = await _get_binding(ledger.bindings, binding_id)
    async with _recording_refusal(ledger.syncs, commit):
        stored = await ledger.inbox.submit_commit_to(row, commit)
    await context.witness.check(ledger, commit.binding)  # This saves a receipt that covers the commit.
    # Only a commit that has lost a race can differ from the stored one.
    return await build_receipt(ledger, row, commit.run_id, stored, commit if stored.first else None)


async def _repeat_or_resume(
    context: Context, row: BindingRow, commit: PlanCommit, earlier: PlanCommit
) -> inbox.StoredCommand:
    """Submit a commit again. This has no effect, unless it now allows the deletes for which the run was refused."""
    context.require_source(earlier.source)  # The repeat can name another source.
    ledger = await context.get_ledger()
    stored = await ledger.inbox.submit_commit(row.id, commit)  # The first principal stays on record.
    if commit.policy.allow_deletes:
        run = await ledger.runs.get(row.id, commit.run_id)
        findings = run.findings if run is not None and not run.running else []
        was_refused_for_deletes = any(finding.code == DeletesNotAllowedError.code for finding in findings)
        if was_refused_for_deletes:
            resumed = await ledger.inbox.submit_resume(
                row.id, run_id=commit.run_id, principal=commit.principal, reason=commit.reason, policy=commit.policy
            )
            await request_pass_after_run(ledger, row.id, commit.run_id)
            return resumed
    asks_for_other_policy = commit.policy not in (earlier.policy, Policy(deliver=earlier.policy.deliver))
    if asks_for_other_policy:
        context.reporter.warning("The run keeps the options of its first commit. Use `resume` to change them.")
    return stored


async def publish(context: Context, commit: PlanCommit, binding_id: int | None) -> Receipt:
    """Publish a commit to Kafka. ``binding_id`` identifies the destination, if known."""
    from producers.publish import publish_commit  # The Kafka client is slow to import.

    location = await publish_commit(context.settings.kafka, commit)
    return Receipt(
        run_id=commit.run_id,
        commit_id=commit.commit_id,
        plan_checksum=commit.plan_checksum,
        binding=commit.binding,
        binding_id=binding_id,
        command_id=None,
        first=None,
        position=None,
        message=str(location),
        message_body=commit.canonical_bytes(),
        served=None,
    )


async def _get_binding(bindings: BindingQueries, binding_id: int) -> BindingRow:
    row = await bindings.get_by_id(binding_id)
    if row is None:
        raise NotFoundError(
            f"There is no destination with the ID {binding_id}.", next_action="list the IDs with GET /api/v1/bindings"
        )
    return row


async def _check_repeat(
    context: Context, row: BindingRow, stored: inbox.StoredCommand, command_id: UUID | None, body: Mapping[str, object]
) -> None:
    """Report a command that was submitted before, and reject a reused idempotency key."""
    if stored.first:
        return
    ledger = await context.get_ledger()
    earlier = await ledger.inbox.get_command(row.id, stored.command_id)
    if earlier is None:
        return
    has_same_key = stored.command_id == command_id  # Otherwise the inbox has matched an open command of the same kind.
    if has_same_key and any(earlier.body.get(name) != value for name, value in body.items()):
        raise IdempotencyConflictError(
            "The idempotency key was already used for a different request.",
            next_action="use a new key for each command",
        )
    context.reporter.info(
        f"A {earlier.kind} of run {earlier.run_id} was already requested"
        f" ({earlier.describe()}). This request was not recorded."
    )
