"""Read models of bindings, operations, events and commands, and their conversion from stored rows.

Timestamps are UTC by the database's clock, durations are seconds, and positions start at 1.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import asdict
from datetime import UTC, datetime
from typing import Any, Generic, Literal, TypeVar

from pydantic import Field
from pydantic.json_schema import SkipJsonSchema

from ledger.audit.records import try_parse_object
from ledger.core.binding import DestinationBinding
from ledger.core.models import Position, Sha256, View
from ledger.events.catalog import StoredEvent
from ledger.events.commit import format_utc
from ledger.plan.model import RemovedObject
from ledger.plan.records import parse_cascade
from ledger.projections.binding_status import BindingStatus, LifecycleEvent
from ledger.projections.runs import Attempt
from ledger.store.log import BindingRow
from ledger.store.pages import CommandBacklog, CommandRow, OperationRow, RefusedMessage, WriterOpenedEvent

OutcomeName = Literal["applied", "skipped", "failed", "unknown", "not_attempted"]

T = TypeVar("T")


class Page(View, Generic[T]):
    """One page of a list. A filtered page may be short or empty; only `next: null` marks the end."""

    items: list[T]
    next: str | None = Field(description="Pass it as `cursor` with the same filters; null at the end.")


class InFlightView(View):
    """The operation whose request may have been sent."""

    run_id: str
    ordinal: int
    attempt: int


class WriterView(View):
    """The lease of a binding."""

    epoch: int = Field(description="Increases each time a writer claims the binding.")
    host: str | None = Field(description="The host of the lease holder; null if the lease is free.")
    taken_at: datetime | None
    lease_expires_in: float | None = Field(description="Seconds; negative if expired, null if the lease is free.")
    live: bool = Field(description="Whether a process holds the lease now.")


class WriterProcess(View):
    """The process that claimed a binding, according to its ``writer.opened`` event."""

    binding_id: int
    epoch: int
    position: Position
    opened_at: datetime
    host: str
    process_id: str


class BindingHead(View):
    """A destination, the head of its log and its writer."""

    id: int
    url: str
    branch: str
    destination: str = Field(description="The URL and branch as one name.")
    head_position: Position
    head_hash: Sha256
    writer: WriterView
    in_flight: InFlightView | None
    settle_for: float = Field(description="Seconds left in the settle period that follows a lost response.")


class BindingView(BindingHead):
    """A destination with its open commands and latest lifecycle events."""

    projected_position: Position = Field(description="The last event that lists and counts include.")
    open_commands: int = Field(description="The number of commands that are queued or being executed.")
    oldest_open_command_at: datetime | None
    last_commit: LifecycleEvent | None
    last_start: LifecycleEvent | None
    last_end: LifecycleEvent | None
    last_applied: LifecycleEvent | None


class OperationView(View):
    """An operation and its outcome over all attempts."""

    ordinal: int
    operation_id: str
    tier: int | None
    step: int | None = Field(default=None, description="The number of an additional update of the same object.")
    action: str | None
    kind: str | None
    identity: dict[str, Any]
    removes: int = Field(default=0, description="The number of objects that an executed delete removes.")
    outcome: OutcomeName
    attempts: list[Attempt]


class OperationDetail(OperationView):
    """An operation with its payload and the previous values that the plan observed."""

    destination_id: str | None
    payload: dict[str, Any] | None
    observed: dict[str, Any] = Field(description="The previous values of the changed fields, if known.")
    cascade: list[RemovedObject] = Field(description="What an executed delete removes, the object itself first.")
    line: str = Field(description="The plan line exactly as stored, including its newline.")


class EventView(View):
    """A stored event. `body` is reproduced byte for byte."""

    position: Position
    event_id: str
    kind: str
    schema_version: int
    run_id: str | None
    operation_id: str | None
    ordinal: int | None
    attempt: int | None
    writer_epoch: int | None
    recorded_at: str = Field(examples=["2026-11-29T19:00:00.123456+00:00"])
    prev_hash: Sha256
    hash: Sha256
    body: dict[str, Any]


class EventCheck(View):
    """Whether an event matches its hash, links to its predecessor and has a canonical body."""

    hash_matches: bool
    link_matches: bool
    canonical: bool


class CommandView(View):
    """A command in the inbox of a binding."""

    inbox_id: int
    command_id: str
    kind: Literal["commit", "resume", "stop"]
    run_id: str
    state: Literal["open", "done", "refused"]
    position: Position = Field(description="The head position on arrival, or the position of a commit's event.")
    received_at: datetime
    closed_at: datetime | None
    body: dict[str, Any]


class RefusedMessageView(View):
    """A Kafka message that was refused. Only a digest of its content is stored."""

    topic: str
    partition: int
    offset: int
    digest: Sha256
    reason: str
    recorded_at: datetime


class WorkerView(View):
    """A worker process, as of its last heartbeat."""

    worker_id: str
    host: str
    serves: list[str]
    expires_in: float = Field(description="Seconds until its heartbeat expires.")


class Receipt(View):
    """The acknowledgement of a command."""

    run_id: str
    commit_id: str | None
    plan_checksum: str | None
    binding: DestinationBinding
    binding_id: int | None
    command_id: str | None = Field(description="null if the command was published to Kafka and is not stored yet.")
    first: bool | None = Field(description="false if the command is a duplicate and had no effect.")
    position: int | None
    message: str | None = Field(description="topic/partition/offset, if the command was published to Kafka.")
    message_body: SkipJsonSchema[bytes | None] = Field(default=None, exclude=True, repr=False)
    served: bool | None = Field(description="Whether a worker serves the destination. null for a published commit.")


def build_binding_head(row: BindingRow) -> BindingHead:
    """Build the view of a binding row. It omits the lease owner, which together with the epoch authorizes writes."""
    return BindingHead(
        id=row.id,
        url=row.url,
        branch=row.branch,
        destination=str(row.binding),
        head_position=row.head_position,
        head_hash=row.head_hash.hex(),
        writer=WriterView(
            epoch=row.writer_epoch,
            host=row.lease_host,
            taken_at=row.lease_taken_at,
            lease_expires_in=row.lease_expires_in,
            live=row.has_live_lease,
        ),
        in_flight=InFlightView.model_validate(row.in_flight) if row.in_flight else None,
        settle_for=row.settle_for,
    )


def build_binding_view(
    row: BindingRow, status: BindingStatus | None, projected: int, backlog: CommandBacklog | None
) -> BindingView:
    """Build the full view of a binding."""
    return BindingView(
        **dict(build_binding_head(row)),
        projected_position=projected,
        open_commands=backlog.commands if backlog else 0,
        oldest_open_command_at=backlog.since if backlog else None,
        last_commit=status.last_commit if status else None,
        last_start=status.last_start if status else None,
        last_end=status.last_end if status else None,
        last_applied=status.last_applied if status else None,
    )


def get_outcome(row: OperationRow) -> OutcomeName:
    """Return the outcome of an operation over all attempts."""
    return "not_attempted" if row.state is None else row.state.outcome


def build_operation_view(row: OperationRow) -> OperationView:
    """Build the list entry of an operation."""
    return OperationView(**_get_operation_fields(row, try_parse_object(row.line) or {}))


def build_operation_detail(row: OperationRow, observed: Mapping[str, Any]) -> OperationDetail:
    """Build the full view of an operation."""
    record = try_parse_object(row.line) or {}
    return OperationDetail(
        **_get_operation_fields(row, record),
        destination_id=record.get("destination_id"),
        payload=record.get("payload"),
        observed=dict(observed),
        cascade=parse_cascade(record),
        line=row.line.decode(),
    )


def _get_operation_fields(row: OperationRow, record: Mapping[str, Any]) -> dict[str, Any]:
    return {
        "ordinal": row.ordinal,
        "operation_id": row.operation_id,
        "tier": record.get("tier"),
        "step": record.get("step"),
        "action": record.get("action"),
        "kind": record.get("kind"),
        "identity": record.get("identity") or {},
        "removes": len(parse_cascade(record)),
        "outcome": get_outcome(row),
        "attempts": list(row.state.attempts) if row.state else [],
    }


def serialize_event(event: StoredEvent) -> str:
    """Return an event as JSON in the shape of ``EventView``.

    The body is inserted verbatim, because parsing and serializing it could change the format of numbers.
    """
    head = {
        "position": event.position,
        "event_id": str(event.event_id),
        "kind": event.kind,
        "schema_version": event.schema_version,
        "run_id": event.run_id,
        "operation_id": event.operation_id,
        "ordinal": event.ordinal,
        "attempt": event.attempt,
        "writer_epoch": event.writer_epoch,
        "recorded_at": format_utc(event.recorded_at.astimezone(UTC)),
        "prev_hash": event.prev_hash.hex(),
        "hash": event.hash.hex(),
    }
    text = json.dumps(head, ensure_ascii=False, separators=(",", ":"))
    return text.removesuffix("}") + ',"body":' + event.body.decode() + "}"


def build_command_view(row: CommandRow) -> CommandView:
    """Build the view of an inbox row."""
    fields = asdict(row.command) | {"command_id": str(row.command.command_id)}
    return CommandView(**fields, closed_at=row.closed_at)


def build_refused_message_view(row: RefusedMessage) -> RefusedMessageView:
    """Build the view of a refused Kafka message."""
    return RefusedMessageView(**asdict(row) | {"digest": row.digest.hex()})


def build_writer_process(event: WriterOpenedEvent) -> WriterProcess:
    """Build the view of a ``writer.opened`` event, tolerating a malformed body."""
    body = try_parse_object(event.body) or {}
    return WriterProcess(
        binding_id=event.binding_id,
        epoch=event.epoch,
        position=event.position,
        opened_at=event.recorded_at,
        host=str(body.get("host") or "?"),
        process_id=str(body.get("process_id") or "?"),
    )
