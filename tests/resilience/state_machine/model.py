"""An in-memory model of a binding: its lease, marker, settle period, log and inbox.

Each command method either returns the expected error class, or updates the model and returns None.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Literal

from ledger.events.catalog import OUTCOME_KINDS, NewEvent
from ledger.events.commit import PlanCommit
from ledger.store import errors
from ledger.store.queries.records import CommandState, InFlight, Lease

ExpectedError = type[errors.StoreError] | None
Marker = InFlight | Literal["keep"] | None
SUCCESSES = frozenset({"operation.applied", "operation.skipped"})
OPEN_KINDS = frozenset({"plan.committed", "run.started", "run.resumed"})


@dataclass
class ModelCommand:
    """One row of the inbox. ``content`` is the commit, or the policy of a resume, or nothing for a stop."""

    kind: str
    run_id: str
    content: object
    position: int
    state: str = "open"


@dataclass
class BindingModel:
    """One binding. The log holds each event with the epoch under which it was appended."""

    epoch: int = 0
    owner: str | None = None
    live: bool = False
    marker: InFlight | None = None
    settling: bool = False
    log: list[tuple[NewEvent, int | None]] = field(default_factory=list)
    inbox: list[ModelCommand] = field(default_factory=list)

    def claim(self, owner: str, expected: int, opened: NewEvent) -> ExpectedError:
        """Claim the lease. Repeating the current claim succeeds."""
        is_retry = (self.epoch, self.owner) == (expected + 1, owner)
        if not is_retry and self.live:
            return errors.LeaseHeldError
        if not is_retry and self.epoch != expected:
            return errors.EpochMovedError
        if not is_retry:
            self.epoch, self.owner = expected + 1, owner
            self.log.append((opened, self.epoch))
        self.live = True
        self.settling = self.settling or self.marker is not None
        return None

    def holds(self, lease: Lease) -> bool:
        """Return whether the owner and epoch match the current lease."""
        return self.owner is not None and (lease.owner, lease.epoch) == (self.owner, self.epoch)

    def renew(self, lease: Lease) -> ExpectedError:
        """Renew the lease, even if it has expired."""
        if not self.holds(lease):
            return errors.FencedWriterError
        self.live = True
        return None

    def release(self, lease: Lease) -> ExpectedError:
        """Release the lease and keep the epoch. Releasing twice succeeds."""
        if lease.epoch != self.epoch or (self.owner is not None and not self.holds(lease)):
            return errors.FencedWriterError
        self.owner, self.live = None, False
        return None

    def append(
        self,
        lease: Lease,
        events: Sequence[NewEvent],
        marker: Marker = "keep",
        settle: bool = False,
        closes: Sequence[tuple[int, CommandState]] = (),
    ) -> ExpectedError:
        """Append events and move the marker, running the checks in the same order as the database."""
        if not self.holds(lease):
            return errors.FencedWriterError
        if known := self.positions(events):
            stored = [event for event, _ in self.log[known[0] - 1 : known[-1]]]
            if stored != list(events) or (marker != "keep" and marker != self.marker):
                return errors.EventConflictError
            return self._close(closes)
        if isinstance(marker, InFlight) and self.settling:
            return errors.SettlePeriodError
        if self.marker is not None and (self.marker in get_resolved_markers(events)) != (
            marker not in ("keep", self.marker)
        ):
            return errors.InvalidCallError
        if not events and isinstance(marker, InFlight) and not self._is_ahead(marker):
            return errors.EventConflictError
        if self._has_duplicates(events):
            return errors.DuplicateFactError
        if (error := self._close(closes)) is not None:
            return error
        self.log += [(event, self.epoch) for event in events]
        self.marker = self.marker if marker == "keep" else marker
        self.settling = self.settling or settle
        return None

    def close(self, lease: Lease, index: int, state: CommandState) -> ExpectedError:
        """Close a command. Repeating the same change succeeds."""
        return self._close([(index, state)]) if self.holds(lease) else errors.FencedWriterError

    def submit_commit(self, commit: PlanCommit, committed: NewEvent) -> ExpectedError:
        """Submit a commit. A duplicate may differ only in its actor, reason and timestamp."""
        first = self.get_commit(commit.run_id)
        if first is None:
            self.log.append((committed, None))
            self.inbox.append(ModelCommand("commit", commit.run_id, commit, len(self.log)))
            return None
        if first.plan_checksum != commit.plan_checksum:
            return errors.RunChecksumConflictError
        if self.is_open(commit.run_id) and first.policy != commit.policy:
            return errors.PolicyConflictError
        return None if first.artifact_digest == commit.artifact_digest else errors.CommitConflictError

    def submit_command(self, kind: str, run_id: str, content: object) -> ExpectedError:
        """Submit a resume or stop. A run has at most one open command of each kind."""
        if (waiting := self.get_open_command(kind, run_id)) is not None:
            return None if waiting.content == content else errors.CommandConflictError
        if self.get_commit(run_id) is None:
            return errors.UnknownRunError
        if self.get_last_event(run_id) == "run.applied" or (kind == "stop" and not self.is_open(run_id)):
            return errors.RunFinishedError
        if kind == "resume" and self.is_open(run_id):
            return errors.RunStillOpenError
        if kind == "resume" and (late := self.get_open_command("stop", run_id)) is not None:
            late.state = "done"
        self.inbox.append(ModelCommand(kind, run_id, content, len(self.log)))
        return None

    # Queries

    def get_commit(self, run_id: str) -> PlanCommit | None:
        """Return the commit of a run, if any."""
        contents = (command.content for command in self.inbox if (command.kind, command.run_id) == ("commit", run_id))
        commit = next(contents, None)
        return commit if isinstance(commit, PlanCommit) else None

    def get_open_command(self, kind: str, run_id: str) -> ModelCommand | None:
        """Return a run's open command of this kind, if any."""
        matching = (
            command for command in self.inbox if (command.kind, command.run_id, command.state) == (kind, run_id, "open")
        )
        return next(matching, None)

    def get_last_event(self, run_id: str) -> str | None:
        """Return the kind of a run's latest lifecycle event."""
        kinds = [e.kind for e, _ in self.log if e.run_id == run_id and e.kind not in OUTCOME_KINDS]
        return kinds[-1] if kinds else None

    def is_open(self, run_id: str) -> bool:
        """Return whether a run is in progress or queued."""
        commands = [self.get_open_command(kind, run_id) for kind in ("commit", "resume")]
        return self.get_last_event(run_id) in OPEN_KINDS or any(commands)

    def positions(self, events: Sequence[NewEvent]) -> list[int]:
        """Return the positions of the stored events with the same IDs."""
        ids = {event.event_id for event in events}
        return [position for position, (event, _) in enumerate(self.log, start=1) if event.event_id in ids]

    def outcomes(self, run_id: str) -> list[NewEvent]:
        """Return the outcomes of a run in order."""
        return [event for event, _ in self.log if event.run_id == run_id and event.kind in OUTCOME_KINDS]

    def _close(self, closes: Sequence[tuple[int, CommandState]]) -> ExpectedError:
        if any(self.inbox[index - 1].state not in ("open", state) for index, state in closes):
            return errors.CommandConflictError
        for index, state in closes:
            self.inbox[index - 1].state = state
        return None

    def _is_ahead(self, marker: InFlight) -> bool:
        """Return whether the marker comes after every recorded outcome of its run."""
        recorded = self.outcomes(marker.run_id)
        return not recorded or (recorded[-1].ordinal or 0, recorded[-1].attempt or 0) < (marker.ordinal, marker.attempt)

    def _has_duplicates(self, events: Sequence[NewEvent]) -> bool:
        """Return whether an attempt would get a second outcome, or an operation a second success."""
        recorded = [e for e in (*(stored for stored, _ in self.log), *events) if e.kind in OUTCOME_KINDS]
        attempts = [(e.run_id, e.operation_id, e.attempt) for e in recorded]
        successes = [(e.run_id, e.operation_id) for e in recorded if e.kind in SUCCESSES]
        return len(set(attempts)) < len(attempts) or len(set(successes)) < len(successes)


def get_resolved_markers(events: Sequence[NewEvent]) -> list[InFlight]:
    """Return the markers that these outcomes resolve."""
    return [
        InFlight(event.run_id, event.ordinal, event.attempt)
        for event in events
        if event.kind in OUTCOME_KINDS
        and event.run_id is not None
        and event.ordinal is not None
        and event.attempt is not None
    ]
