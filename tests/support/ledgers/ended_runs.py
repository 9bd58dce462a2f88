"""A small ledger whose runs have ended in different ways."""

from tests.support.ledgers.recorded_runs import Recorder, make_plan

APPLIED = make_plan("run-applied", creates=3, deletes=2)
REJECTED = make_plan("run-rejected", creates=4, deletes=0, source="library")
EMPTY = make_plan("run-empty", creates=0, deletes=0)
REFUSED = make_plan("run-refused", creates=1)


async def record_runs(recording: Recorder) -> None:
    """Record the four runs. ``REJECTED`` retries its second operation, and Infrahub refuses its third."""
    await recording.whole_run(APPLIED)
    await recording.commit(REJECTED)
    await recording.started(REJECTED)
    await recording.outcome(REJECTED, 0, "applied")
    await recording.outcome(REJECTED, 1, "failed")
    await recording.ended(REJECTED, "run.failed")
    await recording.resumed(REJECTED, 1)
    await recording.outcome(REJECTED, 1, "applied", attempt=2)
    await recording.outcome(REJECTED, 2, "rejected")
    await recording.ended(REJECTED, "run.interrupted", n=1)
    await recording.whole_run(EMPTY)
    await recording.commit(REFUSED, store=False)
    await recording.refused(REFUSED)
