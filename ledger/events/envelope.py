"""Define an event's *envelope*: the id, the kind and the other columns that surround its body.

The writer builds a :class:`NewEvent`. The database adds the position, the time and the hashes, and readers get a
:class:`StoredEvent`.
"""

import uuid
from dataclasses import dataclass
from datetime import datetime
from typing import NamedTuple

from ledger.events.bodies.base import Body
from ledger.events.bodies.operations import OutcomeBody, WriteObserved
from ledger.events.catalog import EVENT_KINDS, EventKind, EventRole
from ledger.events.commit import NAMESPACE
from ledger.plan.canonical import canonical_json_bytes

SCHEMA_VERSION = 1
MAX_BODY_BYTES = 256 * 1024
MAX_DETAIL_BYTES = 64 * 1024 * 1024
"""The size limit of a row in ``ledger.detail``."""
MAX_EVENTS_PER_APPEND = 500
"""The maximum number of events in one append. This limits how long an append locks its binding."""


@dataclass(frozen=True, slots=True)
class NewEvent:
    """An event to append. ``body`` holds the canonical bytes, and ``detail`` holds the separately stored messages."""

    event_id: uuid.UUID
    kind: str
    body: bytes
    run_id: str | None = None
    operation_id: str | None = None
    ordinal: int | None = None
    attempt: int | None = None
    schema_version: int = SCHEMA_VERSION
    detail: bytes | None = None


class StoredEvent(NamedTuple):
    """A stored event. ``recorded_at`` is in UTC, from the database clock.

    This is a tuple because replaying a log creates a very large number of events. The field order matches the columns
    of the event queries. ``kind`` is plain text, because a newer version may have recorded an unknown kind. ``detail``
    is not a column, and is never published with the event. See :mod:`ledger.events.details`.
    """

    url: str
    branch: str
    position: int
    event_id: uuid.UUID
    kind: str
    schema_version: int
    run_id: str | None
    operation_id: str | None
    ordinal: int | None
    attempt: int | None
    writer_epoch: int | None
    recorded_at: datetime
    body: bytes
    prev_hash: bytes
    hash: bytes
    detail: bytes | None = None


EVENT_COLUMNS = StoredEvent._fields[:-1]
"""The columns of the event queries."""


def derive_event_id(
    kind: str, *, url: str, branch: str, key: str | int, run_id: str | None = None, operation_id: str | None = None
) -> uuid.UUID:
    """Return the ID of an event. It depends only on what the event is about, so a retry has the same ID (G7).

    ``key`` distinguishes events whose other arguments are equal. Typical keys are an epoch, an attempt number or a
    position.
    """
    name = canonical_json_bytes([kind, url, branch, run_id, operation_id, key]).decode()
    return uuid.uuid5(NAMESPACE, name)


def new_event(
    body: Body, *, url: str, branch: str, key: str | int, run_id: str | None = None, kind: EventKind | None = None
) -> NewEvent:
    """Build an event that is not about an operation. See :func:`derive_event_id` for ``key``.

    The kind follows from the class of ``body``. Give ``kind`` only if several kinds share that class.

    Raises:
        TypeError: ``kind`` is needed but missing, or does not match ``body`` and ``run_id``.
    """
    kind = _resolve_kind(body, kind)
    if run_id is not None and EVENT_KINDS[kind].role is EventRole.BINDING:
        raise TypeError(f"{kind} is an event about a whole destination (role BINDING), so it cannot belong to a run.")
    event_id = derive_event_id(kind, url=url, branch=branch, key=key, run_id=run_id)
    return NewEvent(event_id, kind, body.canonical_bytes(), run_id)


def new_outcome(
    body: OutcomeBody | WriteObserved,
    *,
    url: str,
    branch: str,
    run_id: str,
    operation_id: str,
    ordinal: int,
    attempt: int,
) -> NewEvent:
    """Build an event about one attempt at an operation. Its kind follows from the class of ``body``."""
    kind = _resolve_kind(body)
    event_id = derive_event_id(kind, url=url, branch=branch, key=attempt, run_id=run_id, operation_id=operation_id)
    return NewEvent(event_id, kind, body.canonical_bytes(), run_id, operation_id, ordinal, attempt)


def _resolve_kind(body: Body, given: EventKind | None = None) -> EventKind:
    model = type(body)
    kinds = [kind for kind, definition in EVENT_KINDS.items() if definition.body is model]
    if given is None and len(kinds) == 1:
        return kinds[0]
    if given is None or given not in kinds:
        raise TypeError(f"The kind of a {model.__name__} must be one of [{', '.join(kinds)}], not {given}.")
    return given
