"""Run the writer's apply loop against a temporary destination, without recording anything.

A real run stops at the first failed operation. A dry run restarts the loop after it, so that all problems are reported
together (G11).
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Literal, overload

from consumers.writer.apply import ApplyLoop
from consumers.writer.control import RunControl
from consumers.writer.history import RunHistory
from consumers.writer.lease import LeaseGuard, LeaseKeeper, suspend_clock
from consumers.writer.recorder import RunRecorder
from consumers.writer.settings import WriterSettings
from ledger.core.binding import DestinationBinding
from ledger.core.errors import Finding
from ledger.events.catalog import NewEvent
from ledger.events.commit import Policy
from ledger.infrahub.destination import PlannedWriteDestination
from ledger.plan.artifact.reader import ObservedValues
from ledger.plan.format.model import PlannedOperation
from ledger.store.queries.records import AppendResult, CommandState, InFlight, Lease, RunCommand

Outcome = Literal["created", "updated", "unchanged", "refused", "skipped", "deleted"]
OUTCOMES: tuple[Outcome, ...] = ("created", "updated", "unchanged", "refused", "skipped")

_LEASE_SECONDS = 3600.0


@dataclass(frozen=True, slots=True)
class FieldEffect:
    """The change to one field. ``has_before`` is false if the object is new or the field was not observed."""

    field: str
    after: Any
    before: Any = None
    has_before: bool = False

    def to_dict(self) -> dict[str, Any]:
        """Return the change as a JSON object."""
        before = {"before": self.before} if self.has_before else {}
        return {"field": self.field, **before, "after": self.after}


@dataclass(frozen=True, slots=True)
class Effect:
    """The predicted result of one operation.

    Attributes:
        operation: The planned operation.
        outcome: What would happen to the object.
        node_id: The id of the written object, if any.
        fields: The fields that would change, sorted by name.
        refusal: Why the operation would be refused.
        recorded_as: The kind of event that a real run would append.
        follows: The id of an earlier refused operation that this one depends on.
        after_stop: Whether a real run would have stopped before this operation.
    """

    operation: PlannedOperation
    outcome: Outcome
    node_id: str | None = None
    fields: tuple[FieldEffect, ...] = ()
    refusal: Finding | None = None
    recorded_as: str = "operation.applied"
    follows: str | None = None
    after_stop: bool = False


EffectSink = Callable[[Effect], None]


@dataclass(slots=True)
class DryRunSummary:
    """The totals of a dry run.

    Attributes:
        counts: The number of operations for each outcome. ``deleted`` is present only if it occurs.
        reached: The number of operations up to and including the first refused one.
        stopped_at: The id of the operation at which a real run would stop.
    """

    operations: int = 0
    counts: dict[Outcome, int] = field(default_factory=lambda: dict.fromkeys(OUTCOMES, 0))
    reached: int = 0
    stopped_at: str | None = None

    def add(self, effect: Effect) -> None:
        """Count one operation."""
        self.operations += 1
        self.counts[effect.outcome] = self.counts.get(effect.outcome, 0) + 1
        if self.stopped_at is None:
            self.reached += 1
            if effect.outcome == "refused":
                self.stopped_at = effect.operation.operation_id


class DryRun:
    """A single pass of the apply loop over all operations of a plan."""

    def __init__(
        self,
        operations: Sequence[PlannedOperation],
        destination: PlannedWriteDestination,
        *,
        binding: DestinationBinding,
        run_id: str,
        on_skip: Callable[[PlannedOperation], None],
        observed: ObservedValues | None = None,
    ) -> None:
        """Prepare the run. ``on_skip`` is called, in plan order, for each operation that is not sent."""
        self._operations = operations
        self._observed = observed
        self._node_ids: dict[str, str] = {}
        self._destination = destination
        self._run_id = run_id
        self._lease = Lease(0, binding.url, binding.branch, 0, "dry-run", _LEASE_SECONDS, None, 0.0)
        # An in-process destination has no late requests, so it needs no settle period.
        self._settings = WriterSettings(
            artifact_root=Path(), lease_ttl=_LEASE_SECONDS, settle_seconds=0.0, stop_poll_interval=_LEASE_SECONDS
        )
        self._ledger = _NullLedger(operations, on_skip)

    async def run(self) -> None:
        """Attempt every operation once, in order. A refused operation does not raise."""
        while self._ledger.next_ordinal < len(self._operations):
            await self._run_from(self._ledger.next_ordinal)

    async def _run_from(self, ordinal: int) -> None:
        self._ledger.offset = ordinal
        keeper = LeaseKeeper(self._ledger, self._lease, self._settings, claim_sent_at=suspend_clock())
        rest = self._operations if ordinal == 0 else _Tail(self._operations, ordinal)
        history = RunHistory(run_id=self._run_id, node_ids=self._node_ids)
        application = ApplyLoop(
            operations=rest,
            observed=self._observed,
            destination=self._destination,
            recorder=RunRecorder(keeper, history, operations_count=len(rest)),
            guard=LeaseGuard(keeper),
            control=RunControl(self._ledger, 0, self._run_id, shutdown=asyncio.Event(), poll_interval=_LEASE_SECONDS),
            policy=Policy(on_unknown="stop"),
            settings=self._settings,
        )
        await application.run()


class _Tail(Sequence[PlannedOperation]):
    """A view of the operations from ``start`` on, which avoids a copy at each restart."""

    def __init__(self, operations: Sequence[PlannedOperation], start: int) -> None:
        self._operations = operations
        self._start = start

    def __len__(self) -> int:
        return len(self._operations) - self._start

    @overload
    def __getitem__(self, index: int) -> PlannedOperation: ...

    @overload
    def __getitem__(self, index: slice) -> Sequence[PlannedOperation]: ...

    def __getitem__(self, index: int | slice) -> PlannedOperation | Sequence[PlannedOperation]:
        indexes = range(self._start, len(self._operations))[index]
        return self._operations[indexes] if isinstance(indexes, int) else [self._operations[i] for i in indexes]


class _NullLedger:
    """A writer store that tracks the progress of the loop and discards its events."""

    def __init__(self, operations: Sequence[PlannedOperation], on_skip: Callable[[PlannedOperation], None]) -> None:
        self._operations = operations
        self._on_skip = on_skip
        self.offset = 0  # the loop counts ordinals from the operation at which it restarted
        self.next_ordinal = 0

    async def append(
        self,
        lease: Lease,  # noqa: ARG002 - part of the port
        events: Sequence[NewEvent],
        *,
        in_flight: InFlight | Literal["keep"] | None = "keep",  # noqa: ARG002
        settle: float | None = None,  # noqa: ARG002
        close_commands: Sequence[tuple[int, CommandState]] = (),  # noqa: ARG002
        on_wait: Callable[[], None] | None = None,
    ) -> AppendResult:
        if on_wait is not None:
            on_wait()
        for event in events:
            if event.ordinal is not None:
                self.next_ordinal = self.offset + event.ordinal + 1
                if event.kind == "operation.skipped":
                    self._on_skip(self._operations[self.offset + event.ordinal])
        return AppendResult(first_position=1, last_position=0, head_hash=b"")

    async def get_pending_stop(self, binding_id: int, run_id: str) -> RunCommand | None:  # noqa: ARG002
        return None

    async def claim(
        self, binding_id: int, *, owner: str, ttl: float, settle: float, body_host: str, body_process_id: str
    ) -> Lease:
        raise NotImplementedError("a dry run does not claim a lease")

    async def renew(self, lease: Lease) -> None:
        pass

    async def release(self, lease: Lease) -> None:
        pass

    async def close_command(self, lease: Lease, inbox_id: int, state: CommandState) -> None:
        pass
