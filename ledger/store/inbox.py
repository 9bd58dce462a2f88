"""Read and write the inbox, which is the writer's queue of commands.

A command asks the writer to do something, such as apply a plan, resume a run or stop a run. This module also records
the Kafka messages that were refused instead of being queued (G10).
"""

import asyncio
import hashlib
import json
import uuid
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any, Literal

import structlog
from pydantic import ValidationError

from ledger.core.cancellation import wait_unless_stopped
from ledger.core.errors import Finding
from ledger.core.models import Sha256, View
from ledger.core.principal import WRITER, Principal, read_principal
from ledger.database.connections import Connection, Record, Session, Timeouts, build_record, open_connection
from ledger.database.errors import DRIVER_ERRORS, CommandRefusedError, StoreError, UnreadableValueError
from ledger.database.log import BindingQueries, BindingRow
from ledger.events.bodies.runs import PlanRefused
from ledger.events.catalog import EventKind
from ledger.events.commit import MAX_ACTOR_BYTES, MAX_REASON_BYTES, PlanCommit, Policy
from ledger.events.envelope import derive_event_id, new_event
from ledger.lifecycle.run import Run, describe_command
from ledger.plan.canonical import canonical_json_text
from ledger.plan.errors import CommitDuringFreezeError

CommandKind = Literal["commit", "resume", "stop", "narrow"]
CommandState = Literal["done", "refused"]
"""The final state of a command."""
RetryObstacle = Literal["stopped", "later_commit", "paused", "later_pass"]
"""Why only an explicit resume continues a run. A revert of the run is a later commit of its source."""


@dataclass(frozen=True, slots=True)
class StoredCommand:
    """Confirmation that a command is stored. ``first`` is False for a duplicate. ``position`` is in the log."""

    command_id: uuid.UUID
    inbox_id: int
    first: bool
    position: int


@dataclass(frozen=True, slots=True)
class RunCommand:
    """A command in the inbox. ``narrow`` creates a new request from the rest of a partly rejected request."""

    inbox_id: int
    command_id: uuid.UUID
    kind: CommandKind
    run_id: str
    state: Literal["open", CommandState]
    body: Mapping[str, Any]
    position: int
    received_at: datetime
    closed_at: datetime | None

    @property
    def principal(self) -> Principal:
        """Who submitted the command."""
        return read_principal(self.body)

    def describe(self) -> str:
        """Return the time, actor and reason of the command on one line."""
        return describe_command(self.received_at, self.principal, self.body.get("reason"))


@dataclass(frozen=True, slots=True)
class MessageLocation:
    """The location of a Kafka message."""

    topic: str
    partition: int
    offset: int

    def __str__(self) -> str:
        return f"{self.topic}/{self.partition}/{self.offset}"


class RefusedMessage(View):
    """A Kafka message that was refused. Only a digest of its content is stored. `reason` has one finding per line."""

    topic: str
    partition: int
    offset: int
    digest: Sha256
    reason: str
    recorded_at: datetime


@dataclass(frozen=True, slots=True)
class InterruptedRun:
    """A run that an operation has ended, and whose writes are all checked.

    Attributes:
        outcome_binding_id: The binding whose log has the outcomes: the proposal's branch, or else the run's binding.
        policy: The policy of its last commit or resume command.
        continuations: The number of resume commands that workers have submitted for it.
    """

    binding_id: int
    outcome_binding_id: int
    run_id: str
    ended_position: int
    policy: Policy
    continuations: int


@dataclass(frozen=True, slots=True)
class QueueState:
    """What a run is waiting for.

    Attributes:
        is_queued: Whether an open command would start or continue the run.
        is_alone: Whether no other run has an open command.
        has_reported_loss: Whether the writers wait until somebody accepts a loss of events.
        is_frozen: Whether they wait for the end of a freeze.
    """

    is_queued: bool
    is_alone: bool
    has_reported_loss: bool
    is_frozen: bool


class InboxQueries:
    """The commands that wait for a writer, and those that it has closed."""

    def __init__(self, session: Session, bindings: BindingQueries) -> None:
        self._session = session
        self._bindings = bindings

    async def attribute(self, principal: Principal) -> Principal:
        """Add this login to a principal, for an event that is appended without a command. Needs the writer's role."""
        fields = await self._session.fetch_value("attribute", json.dumps(principal.to_fields()))
        return read_principal(json.loads(fields))

    async def submit_commit(
        self, binding_id: int, commit: PlanCommit, *, record_if_frozen: bool = False
    ) -> StoredCommand:
        """Add a commit to the inbox and append ``plan.committed``, in one transaction.

        A duplicate gets the first receipt, even if its time, actor, reason or trace differs (G7).

        Args:
            binding_id: The commit's binding.
            commit: The commit.
            record_if_frozen: During a freeze, record a refused run instead of raising. It can be resumed later.

        Raises:
            DestinationFrozenError: The commit is new, and the binding is frozen. Nothing was stored.
            CommandRefusedError: The commit is too large, or the run was committed with different content.
            StoreError: ``binding_id`` is not the commit's binding.
        """
        row = await self._bindings.get(commit.binding)
        if row is None or row.id != binding_id:
            raise StoreError(
                f"Run {commit.run_id} targets {commit.binding}, but was submitted to another destination.",
                next_action="submit the run to the destination that it targets",
            )
        return await self.submit_commit_to(row, commit, record_if_frozen=record_if_frozen)

    async def submit_commit_to(
        self, row: BindingRow, commit: PlanCommit, *, record_if_frozen: bool = False
    ) -> StoredCommand:
        """Do the same as :meth:`submit_commit`, for a caller that has just read the commit's binding."""
        _check_text_sizes(commit.actor, commit.reason)
        _check_position(commit, row.head_position)
        event_id = derive_event_id(
            EventKind.PLAN_COMMITTED, url=row.url, branch=row.branch, key=commit.commit_id, run_id=commit.run_id
        )
        refusal = _build_freeze_refusal(commit).canonical_bytes().decode() if record_if_frozen else None
        return StoredCommand(
            **await self._session.fetch_one(
                "submit_commit",
                binding_id=row.id,
                command_id=uuid.uuid4(),
                event_id=event_id,
                body=commit.canonical_bytes().decode(),
                refusal=refusal,
                action=f"commit run {commit.run_id}",
            )
        )

    async def submit_resume(
        self,
        binding_id: int,
        *,
        run_id: str,
        principal: Principal,
        reason: str,
        policy: Policy,
        command_id: uuid.UUID | None = None,
    ) -> StoredCommand:
        """Submit a command to resume a stopped, failed, interrupted or refused run.

        If the run already has an open resume command, return its receipt.

        Args:
            binding_id: The run's binding.
            run_id: The run to resume.
            principal: Who asks.
            reason: Free text of at most 64 KiB.
            policy: The policy for the rest of the run.
            command_id: An idempotency key. Generated if omitted.

        Raises:
            CommandRefusedError: The run cannot be resumed, or an open resume command has a different policy.
            DestinationFrozenError: The command is new, and the binding is frozen.
        """
        body = principal.to_fields() | {"policy": policy.model_dump(mode="json"), "reason": reason}
        return await self._submit(binding_id, command_id, "resume", run_id, body)

    async def list_interrupted_runs(
        self, url: str, branch: str | None, *, min_age: timedelta, max_age: timedelta
    ) -> list[InterruptedRun]:
        """Return the interrupted runs of one branch or of all branches.

        A run is omitted if it was stopped or resumed, if its sync is paused, or if its source has a later run.
        """
        writer = json.dumps(WRITER.to_fields())
        rows = await self._session.fetch_all(
            "interrupted_runs", url=url, branch=branch, min_age=min_age, max_age=max_age, writer=writer
        )
        return [build_record(InterruptedRun, row, policy=Policy.model_validate_json(row["policy"])) for row in rows]

    async def find_retry_obstacle(self, run: Run) -> RetryObstacle | None:
        """Return the reason not to continue a failed or interrupted run automatically, or None."""
        obstacle: RetryObstacle | None = await self._session.fetch_value(
            "retry_obstacle",
            binding_id=run.binding_id,
            run_id=run.run_id,
            ended_position=run.ended_position,
            is_revert=run.reverts is not None,
        )
        return obstacle

    async def submit_stop(
        self, binding_id: int, *, run_id: str, principal: Principal, reason: str, command_id: uuid.UUID | None = None
    ) -> StoredCommand:
        """Submit a command to stop a run after its current operation, and pause the schedule of its source.

        Raises:
            CommandRefusedError: The run is not open.
        """
        return await self._submit(binding_id, command_id, "stop", run_id, principal.to_fields() | {"reason": reason})

    async def list_open_commands(self, binding_id: int) -> list[RunCommand]:
        """Return the open commands of a binding, oldest first."""
        return [parse_command(row) for row in await self._session.fetch_all("open_commands", binding_id)]

    async def read_queue_state(self, binding_id: int, run_id: str) -> QueueState:
        """Return what somebody who waits for a run has to know."""
        return QueueState(**await self._session.fetch_one("queue_state", binding_id, run_id))

    async def list_queued_runs(self, binding_id: int, source: str) -> list[str]:
        """Return the IDs of a source's runs that are queued or running, in the order of the queue."""
        return [row["run_id"] for row in await self._session.fetch_all("queued_runs", binding_id, source)]

    async def list_commands(self, binding_id: int, *, before: int | None, limit: int) -> list[RunCommand]:
        """Return open and closed commands, newest first. ``before`` is an inbox ID."""
        return [parse_command(row) for row in await self._session.fetch_all("commands", binding_id, before, limit)]

    async def get_pending_stop(self, binding_id: int, run_id: str) -> RunCommand | None:
        """Return the open stop command of a run, or None."""
        row = await self._session.fetch_optional("pending_stop", binding_id, run_id)
        return None if row is None else parse_command(row)

    async def get_command(self, binding_id: int, command_id: uuid.UUID) -> RunCommand | None:
        """Return a command in any state, or None."""
        row = await self._session.fetch_optional("command_by_id", binding_id, command_id)
        return None if row is None else parse_command(row)

    async def list_run_binding_ids(self, run_id: str) -> list[int]:
        """Return the bindings to which a run was committed."""
        return [row["binding_id"] for row in await self._session.fetch_all("bindings_of_run", run_id)]

    async def list_run_ids(self, ending: str, source: str | None, checksum: str | None = None) -> list[str]:
        """Return up to five committed run IDs that end with ``ending``, ignoring case. An exact match comes first."""
        rows = await self._session.fetch_all("run_ids_with_ending", ending, source, checksum)
        return [row["run_id"] for row in rows]

    async def get_run_commit(self, binding_id: int, run_id: str) -> PlanCommit | None:
        """Return the commit of a run, or None. Raise ``UnreadableValueError`` if it is malformed."""
        body = await self._session.fetch_value("run_commit", binding_id, run_id)
        return None if body is None else parse_commit(body, run_id)

    async def _submit(
        self, binding_id: int, command_id: uuid.UUID | None, kind: CommandKind, run_id: str, body: dict[str, Any]
    ) -> StoredCommand:
        _check_text_sizes(body["actor"], body["reason"])
        row = await self._session.fetch_one(
            "submit_command",
            binding_id=binding_id,
            command_id=command_id or uuid.uuid4(),
            kind=kind,
            run_id=run_id,
            body=canonical_json_text(body),
            action=f"{kind} run {run_id}",
        )
        return StoredCommand(**row)

    async def refuse_message(
        self, location: MessageLocation, *, digest: bytes, findings: Sequence[Finding], binding: BindingRow | None
    ) -> bool:
        """Record an invalid message and return whether the record is new.

        Args:
            location: The message's topic, partition and offset.
            digest: The SHA-256 of its body. The body is not stored.
            findings: The reasons for refusing it.
            binding: Its binding, if registered, which gets a ``plan.refused`` event. The event has no run ID, so that
                an untrusted message cannot end a run.
        """
        reason = "\n".join(str(finding) for finding in findings)
        if binding is None:
            return bool(
                await self._session.fetch_value(
                    "refuse_message",
                    topic=location.topic,
                    partition=location.partition,
                    offset=location.offset,
                    digest=digest,
                    reason=reason,
                    binding_id=None,
                    event_id=None,
                    event_body=None,
                )
            )
        # A topic that is created again reuses its offsets, so the event ID depends on the digest too.
        event = new_event(
            PlanRefused(findings=list(findings)),
            url=binding.url,
            branch=binding.branch,
            key=f"{location}/{digest.hex()}",
        )
        return bool(
            await self._session.fetch_value(
                "refuse_message",
                topic=location.topic,
                partition=location.partition,
                offset=location.offset,
                digest=digest,
                reason=reason,
                binding_id=binding.id,
                event_id=event.event_id,
                event_body=event.body.decode(),
            )
        )

    async def list_refused_messages(
        self, *, before: tuple[datetime, str, int, int] | None = None, limit: int
    ) -> list[RefusedMessage]:
        """Return refused messages, newest first. ``before`` is the time, topic, partition and offset of a message."""
        time, topic, partition, offset = before or (None, None, None, None)
        rows = await self._session.fetch_all(
            "refused_messages",
            before_time=time,
            before_topic=topic,
            before_partition=partition,
            before_offset=offset,
            limit=limit,
        )
        return [RefusedMessage(**row) for row in rows]

    async def get_message_refusal(self, location: MessageLocation, body: bytes | None = None) -> str | None:
        """Return the reasons why a message was refused, one per line, or None.

        Pass the message's ``body`` to ignore other messages that had this location before the topic was re-created.
        """
        digest = None if body is None else hashlib.sha256(body).digest()
        reason = await self._session.fetch_value(
            "message_refusal", topic=location.topic, partition=location.partition, offset=location.offset, digest=digest
        )
        return None if reason is None else str(reason)


def _build_freeze_refusal(commit: PlanCommit) -> PlanRefused:
    error = CommitDuringFreezeError(
        f"{commit.binding} was frozen when the plan was submitted.",
        checked=f"the destination of run {commit.run_id}",
        expected="a destination that is not frozen",
        found="a freeze",
        next_action=f"when the destination is unfrozen, sync again or run `apply-ledger resume {commit.run_id}`",
    )
    return PlanRefused(findings=list(error.findings))


def _check_text_sizes(actor: str, reason: str) -> None:
    """Limit the actor and reason, so that later events that include them fit the body limit."""
    for name, text, limit in (("actor", actor, MAX_ACTOR_BYTES), ("reason", reason, MAX_REASON_BYTES)):
        size = len(text.encode("utf-8", "surrogatepass"))
        if size > limit:
            raise CommandRefusedError(
                f"The {name} is {size:,} bytes long, but the limit is {limit:,}.",
                checked=f"the {name}",
                expected=f"at most {limit} bytes",
                found=f"{size} bytes",
                next_action=f"shorten the {name}",
            )


def _check_position(commit: PlanCommit, head: int) -> None:
    """Reject a position beyond the head, which would bypass the staleness check."""
    if commit.ledger_position is not None and commit.ledger_position > head:
        raise CommandRefusedError(
            f"Run {commit.run_id} was planned at position {commit.ledger_position} of the event log, "
            f"but this ledger's log ends at position {head}.",
            checked=f"the ledger position of run {commit.run_id}",
            expected=f"at most {head}, the last event of {commit.binding} in this ledger",
            found=str(commit.ledger_position),
            next_action="create a new plan with this ledger",
        )


def parse_commit(body: str, run_id: str) -> PlanCommit:
    """Parse a commit from the inbox. Raise ``UnreadableValueError`` if it is malformed."""
    try:
        return PlanCommit.model_validate_json(body)
    except ValidationError:
        raise UnreadableValueError(
            f"The stored commit of run {run_id} is malformed.",
            next_action="run `apply-ledger verify`, and find out who changed it",
        ) from None  # The validation error would quote stored values.


def parse_command(row: Record) -> RunCommand:
    """Convert an inbox row to a command."""
    return build_record(RunCommand, row, body=json.loads(row["body"]))


# The database sends a notification when it stores a command. Losing one is harmless, because writers also poll.

_log = structlog.get_logger(__name__)

CHANNEL = "apply_ledger_commands"


class CommandListener:
    """Listen on a dedicated connection and wake the writers or the scheduler of this process."""

    def __init__(self, dsn: str, *, check_interval: float = 5.0, timeouts: Timeouts | None = None) -> None:
        """Check the connection, or reconnect, every ``check_interval`` seconds."""
        self._dsn = dsn
        self._check_interval = check_interval
        self._timeouts = timeouts or Timeouts()
        self._events: dict[str, asyncio.Event] = {}

    def subscribe(self, binding_id: int) -> asyncio.Event:
        """Return an event that is set when the binding gets a command. Clear it before reading the inbox."""
        return self._events.setdefault(str(binding_id), asyncio.Event())

    def subscribe_to_sync(self, name: str) -> asyncio.Event:
        """Return an event that is set when a sync is triggered or unpaused. Clear it before claiming a pass."""
        return self._events.setdefault(f"sync {name}", asyncio.Event())

    async def run_until(self, stop: asyncio.Event) -> None:
        """Listen until ``stop`` is set, reconnecting as needed."""
        while not stop.is_set():
            try:
                await self._listen(stop)
            except DRIVER_ERRORS as exc:
                _log.info("cannot listen for commands, relying on polling", error=type(exc).__name__)
            await wait_unless_stopped(stop, self._check_interval)

    async def _listen(self, stop: asyncio.Event) -> None:
        connection = await open_connection(self._dsn, application_name="apply-ledger listener", timeouts=self._timeouts)
        try:
            async with asyncio.timeout(self._timeouts.command):  # add_listener() has no timeout.
                await connection.add_listener(CHANNEL, self._handle_notification)
            for event in self._events.values():  # Commands may have arrived while disconnected.
                event.set()
            while not stop.is_set():
                await wait_unless_stopped(stop, self._check_interval)
                await connection.execute("select 1", timeout=self._check_interval)
        finally:
            connection.terminate()

    def _handle_notification(self, _connection: Connection, _process: int, _channel: str, payload: object) -> None:
        """Wake the subscriber that the payload names. Any role can send any payload, so ignore unknown ones."""
        event = self._events.get(str(payload))
        if event is not None:
            event.set()
