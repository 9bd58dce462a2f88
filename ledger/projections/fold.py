"""Building blocks of projections.

A fold processes a binding's events in order and keeps one small document per key. Each document records its last
position, so a repeated event has no effect (G3, G9). Changing a fold or its documents requires a new projection
version, which is stored next to the old one.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from datetime import UTC
from typing import Any, Generic, NamedTuple, Self, TypeVar

from pydantic import BaseModel, ConfigDict, ValidationError

from ledger.core.errors import TamperingError
from ledger.events.catalog import BODIES, SCHEMA_VERSION, Body, StoredEvent
from ledger.events.commit import format_utc
from ledger.plan.canonical import canonical_json_bytes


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
        """Parse a stored document. Raise ``TamperingError`` if it is malformed."""
        try:
            return cls.model_validate_json(document)
        except ValidationError:
            raise TamperingError(
                f"The projection document of {key.describe(binding_id)} is malformed.",
                next_action="find out who changed it, then run `apply-ledger rebuild`",
            ) from None  # The validation error would quote stored values.


S = TypeVar("S", bound=State)


@dataclass(frozen=True, slots=True)
class Fold(Generic[S]):
    """The rules that build one type of document from events.

    Attributes:
        model: The document class.
        key: Returns the key of the document that an event updates, or None to ignore the event.
        step: Returns the updated document. It is called at most once per event.
    """

    model: type[S]
    key: Callable[[StoredEvent], Key | None]
    step: Callable[[S | None, StoredEvent], S]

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
    """Parse the body of a recognised event. Raise ``TamperingError`` if it is invalid."""
    try:
        return BODIES[event.kind].model_validate_json(event.body)
    except ValueError as exc:
        raise TamperingError(
            f"Event {event.position} of {event.url} [{event.branch}] has an invalid {event.kind} body.",
            next_action="run 'apply-ledger verify'",
        ) from exc


def format_recorded_at(event: StoredEvent) -> str:
    """Return the event's timestamp as ISO 8601 in UTC."""
    return format_utc(event.recorded_at.astimezone(UTC))
