"""What the API answers with. Times are UTC by the database's clock, durations seconds, positions count from 1."""

from __future__ import annotations

from datetime import datetime
from typing import Annotated, Any, Generic, Literal, TypeVar

from pydantic import BaseModel, ConfigDict, Field

from ledger.core.binding import DestinationBinding
from ledger.projections.binding_status import LifecycleEvent
from ledger.projections.runs import Attempt

Sha256 = Annotated[str, Field(pattern=r"^[0-9a-f]{64}$", examples=["c0ffee" * 10 + "c0ff"])]
Position = Annotated[int, Field(ge=0, description="A place in the log of one binding.", examples=[42])]
OutcomeName = Literal["applied", "skipped", "failed", "unknown", "not_attempted"]

T = TypeVar("T")


class View(BaseModel):
    """Base of all answers."""

    model_config = ConfigDict(frozen=True, from_attributes=True)


class Page(View, Generic[T]):
    """Some of a list. Only ``next: null`` is its end: where filters leave much out, a page may be short."""

    items: list[T]
    next: str | None = Field(description="Pass it as `cursor` with the same filters; null at the end.")


class InFlightView(View):
    """The operation whose request may be under way."""

    run_id: str
    ordinal: int
    attempt: int


class WriterView(View):
    """Who writes to a binding."""

    epoch: int = Field(description="How often the binding was claimed.")
    host: str | None = Field(description="Where the holder of the lease runs; null where the lease is free.")
    taken_at: datetime | None
    lease_expires_in: float | None = Field(description="Seconds; negative once it has run out, null where it is free.")
    live: bool = Field(description="Whether a process holds the lease now.")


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
    """One operation of a plan, and what became of it over all its attempts."""

    ordinal: int
    operation_id: str
    tier: int | None
    action: str | None
    kind: str | None
    identity: dict[str, Any]
    outcome: OutcomeName
    attempts: list[Attempt]


class OperationDetail(OperationView):
    """One operation with what it sends and what stood there before, as the plan observed it."""

    destination_id: str | None
    payload: dict[str, Any] | None
    observed: dict[str, Any] = Field(
        description="The fields that differed, as they were; empty where nothing is known."
    )
    line: str = Field(description="The plan's own line, exactly as stored, with its newline.")


class EventView(View):
    """One event as stored. ``body`` is the recorded text itself, byte for byte."""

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


class OrderView(View):
    """One order for the writer of a binding."""

    inbox_id: int
    command_id: str
    kind: Literal["commit", "resume", "stop"]
    run_id: str
    state: Literal["open", "done", "refused"]
    position: Position = Field(description="The head when it came; for a commit its own event.")
    received_at: datetime
    closed_at: datetime | None
    body: dict[str, Any]


class RefusedMessageView(View):
    """A message that could not become an order. Its bytes are not kept."""

    topic: str
    partition: int
    offset: int
    digest: Sha256
    reason: str
    recorded_at: datetime


class WorkerView(View):
    """A process that serves bindings, as it said last."""

    worker_id: str
    host: str
    serves: list[str]
    held: int = Field(description="How many bindings it writes to.")
    expires_in: float = Field(description="Seconds after which it is forgotten unless it says so again.")


class Receipt(View):
    """An order that is durable, or on its way to be."""

    run_id: str
    commit_id: str | None
    plan_checksum: str | None
    binding: DestinationBinding
    binding_id: int | None
    command_id: str | None = Field(description="null where it was published to Kafka and no intake has taken it yet.")
    first: bool | None = Field(description="false where it had come before; nothing changed then.")
    position: int | None
    message: str | None = Field(description="topic/partition/offset, where it was published.")
    served: bool | None = Field(description="Whether a worker serves the destination. null for a published commit.")
