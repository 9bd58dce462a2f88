"""FF25: a crash between a write and its event leaves one unknown operation, which converges on retry."""

from __future__ import annotations

import asyncio
import json
import signal
from collections.abc import Callable, Iterator

import pytest

from consumers.writer.failpoints import Failpoint
from ledger.audit.verify import verify_binding
from ledger.core.errors import ApplyLedgerError
from ledger.core.exit_codes import ExitCode
from ledger.events.commit import Policy
from ledger.plan.model import PlannedOperation
from ledger.store.errors import StoreError
from ledger.store.ledger import Ledger
from ledger.store.log import InFlight
from scripts.servers.sandbox import FaultRule
from tests.resilience.faults.writer_process import WAITING, Action, Task, run
from tests.support.harness.memory_writer import ScriptedFailpoints
from tests.support.harness.processes import RealProcess
from tests.support.harness.real_writer import TOKEN, RealWriter
from tests.support.ledgers.store import connection_to, expire_lease
from tests.support.plans.inventory_operations import deleted_manufacturer, manufacturer
from tests.support.servers.database_faults import refusing
from tests.support.servers.postgres import run_in_thread

pytestmark = [pytest.mark.integration, pytest.mark.faults]

MANUFACTURER = "OrganizationManufacturer"
ProcessFactory = Callable[..., RealProcess]


@pytest.fixture
def start(real: RealWriter) -> Iterator[ProcessFactory]:
    """Yield a factory for writer processes, and clean them up afterwards."""
    started: list[RealProcess] = []

    def start_process(point: Failpoint | None = None, action: Action = "kill", occurrence: int = 2) -> RealProcess:
        task = Task(
            dsn=real.dsn,
            url=real.sandbox.url,
            branch=real.branch,
            token=TOKEN,
            root=str(real.root),
            run_id="run-1",
            point=point,
            action=action,
            occurrence=occurrence,
        )
        started.append(RealProcess(run, task))
        return started[-1]

    yield start_process
    for process in started:
        process.clean_up()


async def commit_plan(real: RealWriter, **policy: str) -> list[PlannedOperation]:
    """Commit three creates and a delete."""
    operations = [*(manufacturer(name) for name in ("first", "second", "third")), deleted_manufacturer("gone")]
    return await real.commit("run-1", operations, policy=Policy.model_validate(policy))


async def get_in_flight(real: RealWriter) -> InFlight | None:
    """Return the binding's in-flight marker."""
    row = await real.ledger.get_binding(real.binding)
    assert row is not None
    return row.in_flight


async def assert_verifies(real: RealWriter) -> None:
    """Assert that the ledger verifies, even while a command is still open."""
    assert (await verify_binding(real.ledger, real.binding)).problems == []


async def assert_converged(real: RealWriter) -> None:
    """Assert that the second operation was retried once and each object exists once."""
    assert await real.outcomes("run-1") == [
        (0, "applied", 1),
        (1, "unknown", 1),
        (1, "applied", 2),
        (2, "applied", 1),
        (3, "skipped", 1),
    ]
    unknown = await real.body("run-1", "operation.unknown")
    assert (unknown["wrote"], unknown["sent"]) == (None, True)
    assert (await real.body("run-1", "run.resumed"))["from_ordinal"] == 1
    ended = await real.body("run-1", "run.applied")
    assert (ended["applied"], ended["skipped"], ended["not_attempted"]) == (3, 1, 0)
    assert real.sandbox.store.count(MANUFACTURER, branch=real.branch) == 3
    assert len(real.sent()) == 4
    assert await get_in_flight(real) is None
    await assert_verifies(real)


@pytest.mark.rules("G3", "G4", "P124")
async def test_ff25_sigkill_between_write_and_append_converges(
    real: RealWriter, start: ProcessFactory, postgres18_admin_dsn: str
) -> None:
    await commit_plan(real)
    assert await start(Failpoint.AFTER_WRITE_BEFORE_APPEND).wait_for_exit() == (-signal.SIGKILL, "")
    assert len(real.sent()) == 2
    assert await real.outcomes("run-1") == [(0, "applied", 1)]
    assert await get_in_flight(real) == InFlight("run-1", 1, 1)
    await assert_verifies(real)
    async with connection_to(postgres18_admin_dsn) as admin:
        await expire_lease(admin, await real.binding_id())
    assert await start().wait_for_exit() == (0, "run.applied")
    assert (await real.body("run-1", "operation.unknown"))["error"] == "WriterDiedError"
    await assert_converged(real)


@pytest.mark.rules("G3", "G4", "P143")
async def test_ff25_sigterm_between_write_and_append_records_outcome(real: RealWriter, start: ProcessFactory) -> None:
    await commit_plan(real)
    writer = start(Failpoint.AFTER_WRITE_BEFORE_APPEND, "wait")
    await writer.expect_message(WAITING)
    await writer.deliver_signal(signal.SIGTERM)
    writer.proceed()
    assert await writer.wait_for_exit() == (0, "left_open")
    assert await real.outcomes("run-1") == [(0, "applied", 1), (1, "applied", 1)]
    assert await get_in_flight(real) is None
    assert await start().wait_for_exit() == (0, "run.applied")
    assert len(real.sent()) == 3


@pytest.mark.rules("G4")
async def test_ff25_in_flight_marker_is_durable_before_request(real: RealWriter) -> None:
    """The sandbox reads the marker over a separate connection as each request arrives."""
    await commit_plan(real)
    seen: list[InFlight | None] = []

    async def read_marker() -> InFlight | None:
        async with await Ledger.open(real.dsn, allow_unsafe_fsync=True) as ledger:
            row = await ledger.get_binding(real.binding)
            return None if row is None else row.in_flight

    real.sandbox.faults.add(
        FaultRule(branch=real.branch, count=None), before=lambda: seen.append(run_in_thread(read_marker()))
    )
    assert (await real.writer().drain("run-1", by="ada")).ending == "run.applied"
    assert seen == [InFlight("run-1", ordinal, 1) for ordinal in range(3)]


@pytest.mark.rules("G3", "G4", "P143")
@pytest.mark.parametrize("on_crash", ["resume", "stop"])
@pytest.mark.parametrize("point", [Failpoint.AFTER_WRITE_BEFORE_APPEND, "awaiting response"], ids=str)
async def test_ff25_cancellation_records_unknown_outcome(
    real: RealWriter, point: Failpoint | str, on_crash: str
) -> None:
    """Cancellation bypasses ``except Exception``, but must be recorded before it propagates."""
    await commit_plan(real, on_crash=on_crash)
    drained = await _cancel_writer(real, point)
    with pytest.raises(asyncio.CancelledError):
        await drained
    assert await real.outcomes("run-1") == [(0, "applied", 1), (1, "unknown", 1)]
    assert (await real.body("run-1", "operation.unknown"))["error"] == "WriterCancelledError"
    ended = await real.body("run-1", "run.interrupted")
    assert (ended["applied"], ended["failed_operation_wrote"], ended["not_attempted"]) == (1, None, 2)
    await assert_verifies(real)
    if on_crash == "stop":
        assert await real.ledger.list_open_commands(await real.binding_id()) == []
        await real.resume("run-1")
    assert (await real.writer().drain("run-1", by="ada")).ending == "run.applied"
    await assert_converged(real)


async def _cancel_writer(real: RealWriter, point: Failpoint | str) -> asyncio.Task[object]:
    """Cancel a writer during its second operation and return its task."""
    failpoints, reached = ScriptedFailpoints(), asyncio.Event()

    async def hold() -> None:
        if failpoints.seen.count(Failpoint.AFTER_WRITE_BEFORE_APPEND) == 2:
            reached.set()
            await asyncio.Event().wait()

    if isinstance(point, Failpoint):
        failpoints.actions[point] = hold
        draining: asyncio.Task[object] = asyncio.create_task(
            real.writer(failpoints=failpoints).drain("run-1", by="ada")
        )
        await reached.wait()
        draining.cancel()
        return draining
    held = real.sandbox.faults.add(FaultRule(branch=real.branch, nth=2, hold="before-answer"))
    draining = asyncio.create_task(real.writer().drain("run-1", by="ada"))
    assert await asyncio.to_thread(held.wait_reached, 30.0)
    draining.cancel()
    await asyncio.wait({draining})
    held.release()
    return draining


@pytest.mark.rules("G3", "G4")
async def test_ff25_caller_timeout_records_unknown_outcome(real: RealWriter) -> None:
    await commit_plan(real)
    held = real.sandbox.faults.add(FaultRule(branch=real.branch, nth=2, hold="before-answer"))
    with pytest.raises(TimeoutError):
        async with asyncio.timeout(None) as limit:
            draining = asyncio.ensure_future(real.writer().drain("run-1", by="ada"))
            assert await asyncio.to_thread(held.wait_reached, 30.0)
            limit.reschedule(asyncio.get_running_loop().time())
            await draining
    held.release()
    assert await real.outcomes("run-1") == [(0, "applied", 1), (1, "unknown", 1)]
    assert (await real.writer().drain("run-1", by="ada")).ending == "run.applied"
    await assert_converged(real)


SQLSTATES = {
    "disk full": "53100",
    "input or output": "58030",
    "internal": "XX000",
    "a check": "23514",
}


@pytest.mark.rules("G3", "G4", "G5")
@pytest.mark.parametrize("state", SQLSTATES.values(), ids=SQLSTATES)
async def test_ff25_failed_append_keeps_in_flight_marker(
    real: RealWriter, postgres18_ledger_dsns: dict[str, str], state: str
) -> None:
    await commit_plan(real)
    condition = "new.kind = 'operation.applied' and new.ordinal = 1"
    async with refusing(postgres18_ledger_dsns["admin"], condition, state):
        with pytest.raises(StoreError) as caught:
            await real.writer().drain("run-1", by="ada")
        assert caught.value.exit_code in (ExitCode.BUSY, ExitCode.ERROR)
        assert len(real.sent()) == 2
        assert await get_in_flight(real) == InFlight("run-1", 1, 1)
        assert await real.outcomes("run-1") == [(0, "applied", 1)]
    if state.startswith(("53", "58")):
        assert caught.value.exit_code is ExitCode.BUSY, "a server fault is not a program error"
        assert "as a bug" not in _format_next_actions(caught.value)
    assert (await real.writer().drain("run-1", by="ada")).ending == "run.applied"
    await assert_converged(real)


def _format_next_actions(error: ApplyLedgerError) -> str:
    return json.dumps([finding.next_action for finding in error.findings])
