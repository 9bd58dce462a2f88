"""Consistency checks between an event and the events before it.

An attacker who removes or inserts an event can recompute the hash chain. But events also refer to each other through
positions, attempt numbers and epochs, so such a log often contradicts itself.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from ledger.events.catalog import (
    OUTCOME_KINDS,
    TERMINAL_KINDS,
    CheckpointPublished,
    PlanCommitted,
    StoredEvent,
    WriterOpened,
)

_END_KINDS = frozenset({"run.applied", "run.failed", "run.interrupted", "run.stopped"})


@dataclass(frozen=True, slots=True)
class Contradiction:
    """An inconsistency between an event and the log before it. ``problem`` completes the sentence "Event N ..."."""

    problem: str
    subject: str
    expected: str
    found: str


@dataclass(slots=True)
class RunLifecycle:
    """The state of a run according to the events read so far.

    Attributes:
        running: Whether the run was started or resumed and has not ended since.
        ordinal: The operation of the last outcome, or -1 if there is none.
        attempt: The attempt number of that outcome.
    """

    committed: bool = False
    started: bool = False
    running: bool = False
    ordinal: int = -1
    attempt: int = 0

    def feed(self, event: StoredEvent) -> Iterator[Contradiction]:
        """Advance by the run's next event and yield any contradictions."""
        kind = event.kind
        if kind == "plan.committed":
            self.committed = True
            return
        if not self.committed:
            yield Contradiction(
                "belongs to a run that was not committed", f"the commit of run {event.run_id}", "one before it", "none"
            )
            self.committed = True  # Report it only once.
        if kind in OUTCOME_KINDS:
            yield from self._check_outcome(event)
        elif kind == "run.started":
            if self.started:
                yield Contradiction(
                    "starts its run a second time", f"the start of run {event.run_id}", "one start", "two"
                )
            self.started = self.running = True
        elif kind == "run.resumed":
            if self.running or not self.started:
                found = "still running" if self.running else "never started"
                yield Contradiction(
                    f"resumes a run that was {found}", f"the state of run {event.run_id}", "ended", found
                )
            self.started = self.running = True
        elif kind in TERMINAL_KINDS:
            if kind in _END_KINDS and not self.running:
                yield self._describe_not_running(event)
            self.running = False

    def accept_batch(self, first_ordinal: int, last_ordinal: int) -> bool:
        """Advance past a batch of first attempts, or return False if its events must be checked individually."""
        if not self.running or first_ordinal <= self.ordinal:
            return False
        self.ordinal, self.attempt = last_ordinal, 1
        return True

    def _check_outcome(self, event: StoredEvent) -> Iterator[Contradiction]:
        if not self.running:
            yield self._describe_not_running(event)
            self.running = True  # Report it only once.
        ordinal = -1 if event.ordinal is None else event.ordinal
        expected = self.attempt + 1 if ordinal == self.ordinal else 1
        if event.attempt != expected:
            label = f"the attempt at operation {ordinal} of run {event.run_id}"
            yield Contradiction(
                "has the wrong attempt number", label, f"attempt {expected}", f"attempt {event.attempt}"
            )
        self.ordinal, self.attempt = ordinal, event.attempt or 0

    def _describe_not_running(self, event: StoredEvent) -> Contradiction:
        found = "already ended" if self.started else "not started"
        return Contradiction(f"belongs to a run that had {found}", f"the state of run {event.run_id}", "running", found)


def check_references(event: StoredEvent, body: object) -> Iterator[Contradiction]:
    """Yield a contradiction for each position in the body that did not exist when the event was appended."""
    references: list[tuple[str, int]] = []
    if isinstance(body, PlanCommitted) and body.commit.ledger_position is not None:
        references = [("the end of the log when the plan was made", body.commit.ledger_position)]
    elif isinstance(body, CheckpointPublished):
        references = [("the event that was signed", body.position)]
    for label, position in references:
        if position >= event.position:
            problem = f"refers to position {position:,}, which did not exist yet"
            yield Contradiction(problem, label, f"a position before {event.position}", str(position))


def check_epoch(event: StoredEvent, body: object, current: int | None) -> Iterator[Contradiction]:
    """Check that each lease claim raises the epoch by one and that other events use the current epoch (G2).

    Args:
        event: The event to check.
        body: Its parsed body, or None.
        current: The epoch of the last claim: 0 before the first, None if unknown.
    """
    epoch = event.writer_epoch
    if event.kind != "writer.opened":
        if epoch is not None and current is not None and epoch != current:
            yield Contradiction("was written without the lease", "the epoch of its writer", str(current), str(epoch))
        return
    if isinstance(body, WriterOpened) and body.epoch != epoch:
        yield Contradiction("has two different epochs", "the epoch in its body", str(epoch), str(body.epoch))
    if current is not None and epoch != current + 1:
        yield Contradiction("skips or repeats an epoch", "the epoch that was claimed", str(current + 1), str(epoch))
