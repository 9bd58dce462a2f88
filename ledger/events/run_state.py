"""Define the states of a run. ``docs/development/architecture.md`` has the state diagram."""

from collections.abc import Mapping
from enum import StrEnum
from typing import Literal, NamedTuple

from ledger.core.exit_codes import ExitCode


class RunState(StrEnum):
    """The last recorded result of a run, or `open` if there is none yet."""

    OPEN = "open"
    APPLIED = "applied"
    PROPOSED = "proposed"
    STOPPED = "stopped"
    FAILED = "failed"
    INTERRUPTED = "interrupted"
    REFUSED = "refused"
    WAITING = "waiting"
    REJECTED = "rejected"
    SUPERSEDED = "superseded"

    @property
    def is_complete(self) -> bool:
        """Whether the writer has carried out the whole plan."""
        return RUN_STATES[self].phase == "complete"

    @property
    def is_resumable(self) -> bool:
        """Whether the run has ended early, and a resume command can continue it."""
        return RUN_STATES[self].phase == "resumable"

    @property
    def is_unapproved(self) -> bool:
        """Whether no command can start the run, because it waits for a decision or has been dismissed."""
        return RUN_STATES[self].phase in ("waiting", "dismissed")

    @property
    def is_dismissed(self) -> bool:
        """Whether the plan is no longer wanted. No event changes such a state."""
        return RUN_STATES[self].phase == "dismissed"


class StateDefinition(NamedTuple):
    """The properties of one run state.

    Attributes:
        phase: The group of states that commands treat alike.
        exit_code: The exit code of a command that waited for the run. ``Run.exit_code`` refines it by the cause.
        phrase: Completes the sentence "The run ...".
    """

    phase: Literal["open", "complete", "resumable", "waiting", "dismissed"]
    exit_code: ExitCode
    phrase: str


RUN_STATES: Mapping[RunState, StateDefinition] = {
    RunState.OPEN: StateDefinition("open", ExitCode.INTERRUPTED, "is open"),
    RunState.APPLIED: StateDefinition("complete", ExitCode.DONE, "was applied"),
    RunState.PROPOSED: StateDefinition("complete", ExitCode.DONE, "was proposed"),
    RunState.STOPPED: StateDefinition("resumable", ExitCode.INTERRUPTED, "was stopped"),
    RunState.FAILED: StateDefinition("resumable", ExitCode.STOPPED_UNWRITTEN, "failed"),
    RunState.INTERRUPTED: StateDefinition("resumable", ExitCode.STOPPED_MAYBE_WRITTEN, "was interrupted"),
    RunState.REFUSED: StateDefinition("resumable", ExitCode.REFUSED, "was refused"),
    RunState.WAITING: StateDefinition("waiting", ExitCode.APPROVAL_MISSING, "is waiting for a decision"),
    RunState.REJECTED: StateDefinition("dismissed", ExitCode.REFUSED, "was rejected"),
    RunState.SUPERSEDED: StateDefinition("dismissed", ExitCode.STALE, "was superseded"),
}
