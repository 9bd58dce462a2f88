"""Read models. Timestamps are UTC by the database's clock, durations are seconds, and positions start at 1."""

from __future__ import annotations

from datetime import datetime
from typing import Annotated, Any, Generic, Literal, TypeVar

from pydantic import BaseModel, ConfigDict, Field
from pydantic.json_schema import SkipJsonSchema

from ledger.core.binding import DestinationBinding
from ledger.plan.model import RemovedObject
from ledger.projections.binding_status import LifecycleEvent
from ledger.projections.runs import Attempt

Sha256 = Annotated[str, Field(pattern=r"^[0-9a-f]{64}$", examples=["c0ffee" * 10 + "c0ff"])]
Position = Annotated[int, Field(ge=0, description="A position in the log of one binding.", examples=[42])]
OutcomeName = Literal["applied", "skipped", "failed", "unknown", "not_attempted"]

T = TypeVar("T")


class View(BaseModel):
    """Base class of all read models."""

    model_config = ConfigDict(frozen=True, from_attributes=True, defer_build=True)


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
    held: int = Field(description="The number of leases it holds.")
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
