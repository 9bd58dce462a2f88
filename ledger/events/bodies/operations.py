"""Define the bodies of the events about one operation: its outcome, and the later check of an unknown outcome."""

from collections.abc import Mapping
from typing import Any, Literal, Self

from pydantic import Field, model_validator

from ledger.core.errors import Remedy
from ledger.events.bodies.base import Body, Detailed


class CheckedWrite(Body):
    """The old values and names in a plan that Infrahub did not confirm, although the plan was not stale.

    Attributes:
        unchecked_fields: The fields whose old value in the plan could not be confirmed in Infrahub, by node id.
        found_names: The actual key of each object whose name in Infrahub differs from the plan, by node id.
        is_unchecked: The mismatches did not fit into an event, so no old value counts as checked.
    """

    unchecked_fields: dict[str, list[str]] = Field(default_factory=dict, exclude_if=lambda value: not value)
    found_names: dict[str, dict[str, Any]] = Field(default_factory=dict, exclude_if=lambda value: not value)
    is_unchecked: bool = Field(default=False, exclude_if=lambda value: not value)

    def confirms(self, node_id: str, field: str) -> bool:
        """Return whether the plan's old value for a field was confirmed, assuming that a check took place."""
        return not self.is_unchecked and field not in self.unchecked_fields.get(node_id, ())


class LinkedWrite(Body):
    """The ids of the nodes that a write links to. A plan contains only the names of these nodes (ADR 0054).

    Attributes:
        peer_ids: The node id of each peer in the plan's order, by field. A relationship is left out if it is empty, not
            sent, named like a secret, or longer than an event can hold. Events up to version 0.7.0 have none.
    """

    peer_ids: dict[str, list[str]] = Field(default_factory=dict, exclude_if=lambda value: not value)


class OperationApplied(CheckedWrite, LinkedWrite):
    """The destination confirmed the write.

    - ``sent_ms`` is the time of the request, relative to the run's latest start or resumption.
    - ``removed`` is the number of objects that a delete removed, including its cascade.
    - ``omitted_fields`` lists the relationships that were not sent because they are null in the payload. Without the
      schema, a reader could not distinguish them from attributes.
    - ``unchanged_fields`` lists the fields that the plan changes, but that already had the new value before the run.
    - ``adopted`` is True if a create wrote to an object that somebody else has created since planning.
    - ``existed`` makes such a create count as an update. Events up to release 1.0.0rc5 lack it, and keep their counts.
    """

    node_id: str
    sent_ms: int
    duration_ms: int
    note: str | None = None
    removed: int = 0
    omitted_fields: list[str] = Field(default=[])
    unchanged_fields: list[str] = Field(default_factory=list, exclude_if=lambda value: not value)
    adopted: bool = Field(default=False, exclude_if=lambda value: not value)
    existed: bool = Field(default=False, exclude_if=lambda value: not value)


class OperationSkipped(Body):
    """The operation was recorded but not sent."""

    reason: str


class OperationFailed(CheckedWrite, Detailed):
    """The operation failed and is known to have written nothing."""

    error: str
    message: str
    wrote: Literal[False] = False
    next_action: str
    remedy: Remedy = Field(default=Remedy.RETRY, strict=False)


MAY_HAVE_WRITTEN = "The destination may have written part or all of this operation."
"""The last sentence in the message of an unknown outcome, if the request was sent."""


def strip_doubt(message: str) -> str:
    """Remove ``MAY_HAVE_WRITTEN`` from a recorded message.

    A later check can make that sentence untrue, so views show the outcome separately.
    """
    return message.replace(f" {MAY_HAVE_WRITTEN}", "")


class OperationUnknown(CheckedWrite, LinkedWrite, Detailed):
    """The outcome of the operation is unknown, so the operation may have changed the destination.

    ``sent`` is False if the request is known not to have been sent. ``rejected`` is True if the destination answered
    with an error, which does not prove that it wrote nothing (G5).
    """

    error: str
    message: str
    wrote: None = None
    sent: bool
    rejected: bool = False
    http_status: int | None = None
    server_code: str | None = None
    next_action: str
    remedy: Remedy = Field(default=Remedy.RETRY, strict=False)


OutcomeBody = OperationApplied | OperationSkipped | OperationFailed | OperationUnknown


WRITER_DIED = "WriterDiedError"
"""The error code that a new writer records for an operation left in flight."""


WRITER_CANCELLED = "WriterCancelledError"
"""The error code recorded when a writer is cancelled during an operation."""


CRASH_ERRORS = frozenset({WRITER_DIED, WRITER_CANCELLED})
"""Error codes after which the ``on_crash`` policy decides whether the run resumes."""


Effect = Literal["seen", "not_seen", "unclear"]
"""The result of checking an uncertain write: the object has the planned state, its earlier state, or neither."""


EFFECT_LABELS: Mapping[Effect, str] = {"seen": "effect seen", "not_seen": "no effect seen", "unclear": "effect unclear"}


class WriteObserved(LinkedWrite):
    """The writer read an object after a write with an unknown outcome. The result is evidence, not proof (G5, G6).

    Attributes:
        outcome_position: The position of the unknown outcome in the log.
        reason: A clause that says what was found.
        node_id: The node, if the effect is seen.
        adopted: The object of a create exists, but its id, creator and creation time do not show that this run created
            it.
        existed: They show that it did not, so the create counts as an update.
        omitted_fields: As in :class:`OperationApplied`.
        peer_ids: The peers that the node has, if the effect is seen.
    """

    outcome_position: int
    effect: Effect
    reason: str
    node_id: str | None = None
    adopted: bool = False
    existed: bool = Field(default=False, exclude_if=lambda value: not value)
    omitted_fields: list[str] = Field(default=[])

    @model_validator(mode="after")
    def _require_node_if_seen(self) -> Self:
        if (self.effect == "seen") != bool(self.node_id):
            raise ValueError("node_id must be set if `effect` is 'seen', and must be empty otherwise")
        if self.peer_ids and self.effect != "seen":
            raise ValueError("peer_ids may be set only if `effect` is 'seen'")
        return self

    def describe(self) -> str:
        """Describe the result of the check in one sentence."""
        return f"Checked afterwards: {EFFECT_LABELS[self.effect]} ({self.reason})."
