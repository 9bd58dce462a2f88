"""Row types returned by the store. Durations are in seconds, measured by the database clock."""

from __future__ import annotations

import uuid
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import datetime
from inspect import get_annotations
from typing import Any, Literal, NamedTuple, TypeVar

from ledger.core.binding import DestinationBinding

T = TypeVar("T")

CommandKind = Literal["commit", "resume", "stop"]
CommandState = Literal["done", "refused"]
"""The final state of a command."""


@dataclass(frozen=True, slots=True)
class InFlight:
    """The marker of an operation whose request may be in progress. Ordinals start at 0 and attempts at 1."""

    run_id: str
    ordinal: int
    attempt: int


@dataclass(frozen=True, slots=True)
class MessageLocation:
    """The location of a Kafka message."""

    topic: str
    partition: int
    offset: int

    def __str__(self) -> str:
        return f"{self.topic}/{self.partition}/{self.offset}"


@dataclass(frozen=True, slots=True)
class BindingRow:
    """The state of a binding. ``lease_expires_in`` is negative for an expired lease and None for a free one."""

    id: int
    url: str
    branch: str
    head_position: int
    head_hash: bytes
    writer_epoch: int
    lease_owner: str | None
    lease_host: str | None
    lease_taken_at: datetime | None
    lease_expires_in: float | None
    in_flight: InFlight | None
    settle_for: float

    @property
    def binding(self) -> DestinationBinding:
        """The destination's URL and branch."""
        return DestinationBinding(url=self.url, branch=self.branch)

    @property
    def has_live_lease(self) -> bool:
        """Whether a process holds the lease now."""
        return self.lease_expires_in is not None and self.lease_expires_in > 0


@dataclass(frozen=True, slots=True)
class Lease:
    """Exclusive write access to a binding for one epoch. Each claim or renewal lasts ``ttl`` seconds."""

    binding_id: int
    url: str
    branch: str
    epoch: int
    owner: str
    ttl: float
    in_flight: InFlight | None
    settle_for: float


@dataclass(frozen=True, slots=True)
class AppendResult:
    """The positions of appended events. For an empty append, ``first_position`` is ``last_position + 1``."""

    first_position: int
    last_position: int
    head_hash: bytes


@dataclass(frozen=True, slots=True)
class Receipt:
    """Confirmation that a command is stored. ``first`` is False for a duplicate. ``position`` is the head on
    arrival.
    """

    command_id: uuid.UUID
    inbox_id: int
    first: bool
    position: int


@dataclass(frozen=True, slots=True)
class RunCommand:
    """A commit, resume or stop command in the inbox."""

    inbox_id: int
    command_id: uuid.UUID
    kind: CommandKind
    run_id: str
    state: Literal["open"] | CommandState
    body: Mapping[str, Any]
    position: int
    received_at: datetime


@dataclass(frozen=True, slots=True)
class StoredPlan:
    """The header of a stored plan. ``body`` is the checksummed part of its manifest."""

    checksum: str
    body: bytes


@dataclass(frozen=True, slots=True)
class StoredArtifact:
    """The verified manifest of a run."""

    run_id: str
    checksum: str
    source: str
    manifest: bytes
    digest: str


@dataclass(frozen=True, slots=True)
class ObjectOutcome:
    """An outcome event with its plan line and its run's commit."""

    position: int
    event_id: uuid.UUID
    kind: str
    recorded_at: datetime
    run_id: str
    operation_id: str
    ordinal: int
    attempt: int
    writer_epoch: int | None
    body: bytes
    plan_checksum: str
    line: bytes
    commit: bytes


@dataclass(frozen=True, slots=True)
class RecentOutcome:
    """A summary of an outcome event with its plan line."""

    position: int
    kind: str
    recorded_at: datetime
    run_id: str
    object_key: bytes
    line: bytes
    body: bytes


@dataclass(frozen=True, slots=True)
class Resumption:
    """A ``run.started`` or ``run.resumed`` event. After a resume command, ``body`` has the actor and reason."""

    position: int
    recorded_at: datetime
    body: bytes


class OutcomeRow(NamedTuple):
    """The event columns needed to reconstruct object state."""

    position: int
    kind: str
    run_id: str | None
    ordinal: int | None
    recorded_at: datetime
    body: str


def build_record(record_type: type[T], row: Mapping[str, Any], **converted: Any) -> T:
    """Build a record from the columns that are named like its fields. ``converted`` gives the other values."""
    return record_type(**{name: row[name] for name in get_annotations(record_type).keys() - converted}, **converted)
