"""Automatically resume the runs that were interrupted only by an outage.

The worker submits an ordinary resume command. The run therefore goes through all the usual checks again, and keeps its
previous options.
"""

import uuid
from contextlib import suppress
from datetime import timedelta

from consumers.writer.history import RunHistory, read_history
from consumers.writer.settings import WriterSettings
from ledger.core.binding import DestinationBinding
from ledger.core.principal import WRITER
from ledger.database.errors import CommandRefusedError, DestinationFrozenError
from ledger.events.commit import NAMESPACE
from ledger.events.run_state import RunState
from ledger.store.inbox import InterruptedRun
from ledger.store.ledger import Ledger

MAX_CONTINUATIONS = 3

MAX_AGE = timedelta(days=1)
"""Older runs are not resumed. Otherwise they could unexpectedly start writing again, for example after an upgrade."""


class OutageRecovery:
    """Continues the runs of one writer's binding, and of the branches that it covers. This needs no lease."""

    def __init__(self, ledger: Ledger, binding: DestinationBinding, settings: WriterSettings) -> None:
        self._ledger = ledger
        self._binding = binding
        self._settings = settings
        self._judged: list[InterruptedRun] = []  # Judging a run reads its whole log, and the answer is final.

    async def continue_runs(self) -> None:
        """Submit a resume command for each run that may continue. Several workers submit the same command."""
        runs = await self._ledger.inbox.list_interrupted_runs(
            self._binding.url,
            None if self._settings.covers_branches else self._binding.branch,
            min_age=timedelta(seconds=self._settings.settle_seconds),  # An overloaded server gets this pause too.
            max_age=MAX_AGE,
        )
        judged = []
        for run in runs:
            with suppress(DestinationFrozenError):  # The run is judged again after the freeze.
                if run not in self._judged and run.continuations < MAX_CONTINUATIONS:
                    await self._judge(run)
                judged.append(run)
        self._judged = judged

    async def _judge(self, run: InterruptedRun) -> None:
        await self._ledger.freezes.require_unfrozen(
            run.binding_id
        )  # Otherwise every poll of a freeze would read the history.
        events = self._ledger.events.iter_all(run.outcome_binding_id, run_id=run.run_id)
        if self._may_continue(run, await read_history(run.run_id, events)):
            await self._resume(run)

    def _may_continue(self, interrupted: InterruptedRun, history: RunHistory) -> bool:
        run = history.run
        if run.state is not RunState.INTERRUPTED or run.failure is None or not run.failure.is_outage:
            return False
        operation = run.unsettled[-1]
        if operation.attempts[-1].refused or any(attempt.effect == "unclear" for attempt in operation.attempts):
            return False
        # A run that has not used up its attempts was ended by a person.
        allowed_attempts = self._settings.max_converge_attempts if interrupted.policy.on_unknown == "converge" else 1
        return history.count_unknown_since_start(operation.operation_id) >= allowed_attempts

    async def _resume(self, run: InterruptedRun) -> None:
        with suppress(CommandRefusedError):  # A person was first.
            await self._ledger.inbox.submit_resume(
                run.binding_id,
                run_id=run.run_id,
                principal=WRITER,
                reason=f"continued after an outage ({run.continuations + 1} of {MAX_CONTINUATIONS})",
                policy=run.policy,
                command_id=uuid.uuid5(NAMESPACE, f"continue {run.run_id} {run.ended_position}"),
            )
