"""Building blocks of projections.

A fold processes a binding's events in order and keeps one small document per key. Each document records its last
position, so a repeated event has no effect (G3, G9). Changing a fold or its documents requires a new projection
version, which is stored next to the old one.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from datetime import UTC
from typing import Any, Generic, NamedTuple, Protocol, Self, TypeVar

from pydantic import BaseModel, ConfigDict, ValidationError

from ledger.events.catalog import BODIES, SCHEMA_VERSION, Body, StoredEvent
from ledger.events.commit import format_utc
from ledger.events.encoding import decode_event
from ledger.plan.canonical import canonical_json_bytes
from ledger.projections.errors import UnreadableBodyError, UnreadableDocumentError


class Key(NamedTuple):
    """The key of a document: a run ID and an operation ID, either of which can be empty."""

    subject: str
    item: str

    def describe(self, binding_id: int) -> str:
        """Describe the key for an error message."""
        run = f"run {self.subject} of " if self.subject else ""
        return (f"operation {self.item} of " if self.item else "") + run + f"binding {binding_id}"


class State(BaseModel):
    """Base class of projection documents. ``position`` is the last event applied."""

    model_config = ConfigDict(extra="forbid", strict=True, frozen=True)

    position: int

    def canonical_bytes(self) -> bytes:
        """Return the bytes that are stored and compared."""
        return canonical_json_bytes(self.model_dump(mode="json"))

    @classmethod
    def read(cls, document: str, binding_id: int, key: Key) -> Self:
        """Parse a stored document. Raise ``UnreadableDocumentError`` if it is malformed."""
        try:
            return cls.model_validate_json(document)
        except ValidationError as exc:
            fields = sorted({".".join(map(str, error["loc"])) or "(root)" for error in exc.errors()})
            raise UnreadableDocumentError(
                f"The projection document of {key.describe(binding_id)} is malformed.",
                checked=f"the document of {key.describe(binding_id)} in the projections ({cls.__name__})",
                expected="a valid document",
                found=f"invalid fields: {', '.join(fields)}",
                next_action="run 'apply-ledger verify', find out who changed it, then run 'apply-ledger rebuild'",
            ) from None  # The validation error would quote stored values.


S = TypeVar("S", bound=State)


@dataclass(frozen=True, slots=True)
class AppliedBatch:
    """Consecutive ``operation.applied`` events of one run, each the first attempt at the plan's next operation.

    Attributes:
        operation_ids: The operation id of each event, in ASCII.
        hashes: The verified hash of each event.
        encoded: The bytes that each hash covers.
    """

    run_id: str
    writer_epoch: int
    first_position: int
    first_ordinal: int
    operation_ids: Sequence[bytes]
    hashes: Sequence[bytes]
    encoded: Sequence[bytes]

    def __len__(self) -> int:
        return len(self.hashes)

    @property
    def last_position(self) -> int:
        """The position of the last event."""
        return self.first_position + len(self) - 1

    def decode(self, index: int) -> StoredEvent:
        """Decode the event at ``index``."""
        return decode_event(self.encoded[index], self.hashes[index])


class BatchTarget(Protocol):
    """The documents that a fold updates when it applies a batch."""

    def get(self, subject: str) -> State | None:
        """Return the document of a subject, if it has one."""
        ...

    def put(self, subject: str, state: State) -> None:
        """Replace the document of a subject."""
        ...

    def list_open_items(self, subject: str) -> list[str]:
        """Return the items of a subject whose documents can still change."""
        ...

    def add_final_items(self, subject: str, documents: Iterable[tuple[bytes, bytes]]) -> None:
        """Add ``(item, canonical JSON)`` pairs that no later event can change."""
        ...


@dataclass(frozen=True, slots=True)
class Fold(Generic[S]):
    """The rules that build one type of document from events.

    Attributes:
        model: The document class.
        key: Returns the key of the document that an event updates, or None to ignore the event.
        step: Returns the updated document. It is called at most once per event.
        batch_step: A shortcut that gives the same documents as calling ``step`` for each event of a batch. It returns
            the indexes of the events that still need ``step``.
    """

    model: type[S]
    key: Callable[[StoredEvent], Key | None]
    step: Callable[[S | None, StoredEvent], S]
    batch_step: Callable[[AppliedBatch, BatchTarget], Iterable[int]] | None = None

    def apply_batch(self, batch: AppliedBatch, target: BatchTarget) -> Iterable[StoredEvent]:
        """Apply a batch without decoding it, and return the events that the caller must still apply one by one."""
        remaining = range(len(batch)) if self.batch_step is None else self.batch_step(batch, target)
        return map(batch.decode, remaining)

    def apply(self, state: S | None, event: StoredEvent) -> S:
        """Return the document after ``event``, unchanged if it already includes the event."""
        if state is not None and event.position <= state.position:
            return state
        return self.step(state, event)


@dataclass(frozen=True, slots=True)
class Projection:
    """A versioned group of folds that share one cursor per binding. Their keys must not overlap."""

    name: str
    version: int
    folds: tuple[Fold[Any], ...]


def is_recognised(event: StoredEvent) -> bool:
    """Return whether this version supports the event's kind and schema version."""
    return event.kind in BODIES and event.schema_version <= SCHEMA_VERSION


def parse_body(event: StoredEvent) -> Body:
    """Parse the body of a recognised event. Raise ``UnreadableBodyError`` if it is invalid."""
    try:
        return BODIES[event.kind].model_validate_json(event.body)
    except ValueError as exc:
        raise UnreadableBodyError(
            f"Event {event.position} of {event.url} [{event.branch}] has an invalid {event.kind} body.",
            checked=f"the body of event {event.position} of {event.url} [{event.branch}]",
            expected=f"a body of {event.kind}, version {event.schema_version}",
            found="an invalid body",
            next_action="run 'apply-ledger verify'",
        ) from exc


def format_recorded_at(event: StoredEvent) -> str:
    """Return the event's timestamp as ISO 8601 in UTC."""
    return format_utc(event.recorded_at.astimezone(UTC))
