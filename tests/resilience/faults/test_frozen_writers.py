"""One writer process is frozen past its lease while another takes over."""

from __future__ import annotations

import signal

import pytest

from consumers.writer.failpoints import Failpoint
from tests.resilience.faults.conftest import Content, StartWriter
from tests.resilience.faults.evidence import assert_invariants, commit_mixed
from tests.support.harness.real_writer import RealWriter

pytestmark = [pytest.mark.faults, pytest.mark.integration]

POINTS = [
    (Failpoint.AFTER_CLAIM, 1),
    (Failpoint.BEFORE_ADMISSION, 1),
    (Failpoint.BEFORE_PLAN_STORED, 1),
    (Failpoint.BEFORE_RUN_STARTED, 1),
    (Failpoint.AFTER_RUN_STARTED, 1),
    (Failpoint.BEFORE_DISPATCH, 1),
    (Failpoint.BEFORE_DISPATCH, 3),
    (Failpoint.AFTER_WRITE_BEFORE_APPEND, 2),
    (Failpoint.AFTER_APPEND, 3),
    (Failpoint.BEFORE_TERMINAL, 1),
]
FAST_POINT = (Failpoint.BEFORE_DISPATCH, 3)
CASES = [pytest.param(*point, marks=() if point == FAST_POINT else pytest.mark.slow) for point in POINTS]


@pytest.mark.rules("G2", "G3", "G5", "G7")
@pytest.mark.parametrize(("point", "occurrence"), CASES, ids=str)
async def test_g02_thawed_writer_appends_and_sends_nothing(
    disturbed: RealWriter, undisturbed: Content, start_writer: StartWriter, point: Failpoint, occurrence: int
) -> None:
    operations = await commit_mixed(disturbed, "run-1")
    first = start_writer("run-1", point=point, occurrence=occurrence, action="freeze", retake=False)
    await first.wait_until_frozen()
    assert await start_writer("run-1").wait_for_exit() == (0, "run.applied")
    position, requests = await disturbed.head(), len(disturbed.sandbox.journal)

    first.send_signal(signal.SIGCONT)
    status, word = await first.wait_for_exit()
    # If it froze before reading the command, it reports the finished run. Otherwise it reports the lost lease.
    assert (status, word in ("FencedWriterError", "LeaseLostError", "run.applied")) == (0, True)
    assert await disturbed.head() == position
    assert len(disturbed.sandbox.journal) == requests
    await assert_invariants(disturbed, "run-1", operations)
    assert disturbed.content() == undisturbed


@pytest.mark.rules("G2")
async def test_g02_only_one_of_two_writers_works(
    disturbed: RealWriter, undisturbed: Content, start_writer: StartWriter
) -> None:
    operations = await commit_mixed(disturbed, "run-1")
    both = [start_writer("run-1"), start_writer("run-1")]
    endings = [await process.wait_for_exit() for process in both]
    assert (0, "run.applied") in endings
    await assert_invariants(disturbed, "run-1", operations)
    assert disturbed.content() == undisturbed
    dispatched = [entry for entry in disturbed.sandbox.journal.entries() if entry.branch == disturbed.branch]
    assert len(dispatched) == 5
