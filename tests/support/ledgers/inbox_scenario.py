"""Runs that leave inbox commands in every possible state.

inbox-refused  refused, resumed by eve, applied
inbox-stopped  stopped by bob, resumed by eve, then the writer crashed; the command is still open
inbox-dead     committed with on_crash=stop, then the writer crashed
inbox-waits    committed but never started
"""

from __future__ import annotations

from ledger.events.catalog import RunResumed, RunStopped
from ledger.events.commit import Policy
from tests.support.ledgers.recorded_runs import Recorder, make_plan

REFUSED = make_plan("inbox-refused", creates=1, deletes=0)
STOPPED = make_plan("inbox-stopped", creates=3, deletes=0)
DEAD = make_plan("inbox-dead", creates=2, deletes=0)
WAITS = make_plan("inbox-waits", creates=5, deletes=0)


async def record_inbox_scenario(recording: Recorder) -> None:
    """Record the four runs."""
    await recording.commit(REFUSED)
    await recording.refused(REFUSED)
    await recording.submit_resume(REFUSED, by="eve", reason="it is safe")
    await recording.started(REFUSED, by="eve", reason="it is safe")
    await recording.outcome(REFUSED, 0, "applied")
    await recording.ended(REFUSED, "run.applied")

    await recording.commit(STOPPED)
    await recording.started(STOPPED)
    await recording.outcome(STOPPED, 0, "applied")
    await recording.ledger.submit_stop(recording.binding_id, run_id=STOPPED.run_id, by="bob", reason="lunch")
    stopped = RunStopped(actor="bob", reason="lunch", last_ordinal=0)
    await recording.event("run.stopped", stopped, STOPPED.run_id, n=0)
    await recording.submit_resume(STOPPED, by="eve", reason="it is safe")
    resumed = RunResumed(actor="eve", reason="it is safe", from_ordinal=1, policy=Policy())
    await recording.event("run.resumed", resumed, STOPPED.run_id, n="resume")
    await recording.crashed(STOPPED, 1, n=1, keep_command_open=True)

    await recording.commit(DEAD, policy=Policy(on_crash="stop"))
    await recording.started(DEAD)
    await recording.crashed(DEAD, 0, n=0, keep_command_open=False)

    await recording.commit(WAITS)
