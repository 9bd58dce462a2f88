"""Actions that the rules share. Each calls both the store and the model and compares the results."""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Sequence
from typing import Any

from hypothesis import event as note
from hypothesis.stateful import RuleBasedStateMachine

from ledger.events.catalog import NewEvent
from ledger.events.commit import Policy
from ledger.store.errors import InvalidCallError, StoreError
from ledger.store.queries.records import CommandState, InFlight, Lease
from tests.resilience.state_machine import builders
from tests.resilience.state_machine.database import LONG, Database
from tests.resilience.state_machine.drivers import BindingDriver, Call
from tests.resilience.state_machine.folds import check_projections
from tests.resilience.state_machine.model import ExpectedError, Marker
from tests.resilience.state_machine.tables import check_guarantees


class Actions(RuleBasedStateMachine):
    """The machine's base class. Without ``check_results``, only the guarantees on the tables are checked."""

    def __init__(self, database: Database, *, check_results: bool = True) -> None:
        super().__init__()
        self.database = database
        self.check_results = check_results
        self.drivers: list[BindingDriver] = []

    def check(self, driver: BindingDriver) -> None:
        tables = self.database.tables(driver.id)
        if tables.marker is not None:
            driver.marked.add(tables.marker)
        check_guarantees(tables, driver.marked)
        if self.check_results:
            driver.assert_matches(tables)
            check_projections(tables.events, driver.model)

    def do_continue(self, driver: BindingDriver, run_id: str, kinds: Sequence[str], crash: bool) -> None:
        """Apply operations normally. With ``crash``, leave the last one in flight."""
        lease = driver.lease(0)
        if driver.model.get_commit(run_id) is None:
            self.do_submit(driver, run_id, {})
        if driver.model.marker is None:
            starts = driver.starts(run_id)
            start_event = builders.lifecycle_event(
                "run.resumed" if starts else "run.started", driver.binding, run_id, starts
            )
            self.append(driver, lease, [start_event])
        for kind in (*kinds, None):
            self.do_settle(driver)
            if driver.model.marker is None and (marker := driver.get_next_marker(run_id)) and (kind or crash):
                self.append(driver, lease, [], marker)
                self.check(driver)
            if driver.model.marker is not None and (kind or not crash):
                self.do_record(driver, lease, kind or "operation.failed", kind == "operation.applied")
                self.check(driver)

    def do_record(self, driver: BindingDriver, lease: Lease, kind: str, advance: bool) -> None:
        """Record the in-flight operation's outcome and, with ``advance``, mark the next one."""
        marker = require_marker(driver.model.marker)
        event = builders.outcome(kind, driver.binding, marker.run_id, marker.ordinal, marker.attempt)
        following = driver.get_next_marker(marker.run_id, after=event) if advance else None
        # One call cannot both set a marker and start a settle period.
        settle = kind == "operation.unknown" and following is None
        self.append(driver, lease, [event], following, settle=settle)

    def do_settle(self, driver: BindingDriver) -> None:
        driver.model.settling = False
        self.database.end_settle_period(driver.id)

    def do_claim(self, driver: BindingDriver, owner: str, behind: int) -> None:
        expected = max(0, driver.model.epoch - behind)
        expected_error = driver.model.claim(owner, expected, builders.opened(driver.binding, owner, expected + 1))
        lease = self.check_call(expected_error, lambda: self.database.claim(owner, driver.id, driver.binding, expected))
        if isinstance(lease, Lease) and lease.epoch not in [known.epoch for known in driver.leases]:
            driver.leases.append(lease)

    def do_expire(self, driver: BindingDriver) -> None:
        driver.model.live = False
        self.database.expire_lease(driver.id)

    def do_submit(self, driver: BindingDriver, run_id: str, other: dict[str, Any]) -> None:
        commit = builders.commit(driver.binding, run_id, **other)
        expected_error = driver.model.submit_commit(commit, builders.committed(commit))
        receipt = self.check_async_call(expected_error, self.database.ledger.submit_commit(driver.id, commit))
        if receipt is not None and self.check_results:
            first = next(
                command for command in driver.model.inbox if (command.kind, command.run_id) == ("commit", run_id)
            )
            assert receipt.position == first.position, "G7: a duplicate returns the original row"

    def check_call(self, expected_error: ExpectedError, call: Callable[[], Any]) -> Any:
        expected = "success" if expected_error is None else expected_error.__name__
        note(f"expected {expected}")
        result, actual = None, "success"
        try:
            result = call()
        except StoreError as error:
            actual = type(error).__name__
            if isinstance(error, InvalidCallError) and error.sqlstate != "LG022":
                actual += f" {error.sqlstate}"  # The model predicts only marker mismatches.
        if self.check_results:
            assert actual == expected, f"result: expected {expected}, got {actual}"
        return result

    def check_async_call(self, expected_error: ExpectedError, work: Coroutine[Any, Any, Any]) -> Any:
        return self.check_call(expected_error, lambda: self.database.run(work))

    def append(
        self,
        driver: BindingDriver,
        lease: Lease,
        events: Sequence[NewEvent],
        marker: Marker = "keep",
        *,
        settle: bool = False,
        closes: Sequence[tuple[int, CommandState]] = (),
        known: Call | None = None,
    ) -> None:
        expected_error = driver.model.append(lease, events, marker, settle, closes)
        appended = self.check_async_call(
            expected_error,
            self.database.get_store(lease).append(
                lease, events, in_flight=marker, settle=LONG if settle else None, close_commands=closes
            ),
        )
        if appended is None or not self.check_results:
            return
        result = (appended.first_position, appended.last_position)
        positions = driver.model.positions(events)
        expected = (positions[0], positions[-1]) if positions else (len(driver.model.log) + 1, len(driver.model.log))
        assert result == expected, f"result: expected positions {expected}, got {result}"
        if known is None:
            driver.calls.append(Call(lease, tuple(events), marker, settle, tuple(closes), result))
        elif events:
            assert result == known.result, "result: a retry returned different positions"

    def do_submit_command(self, driver: BindingDriver, run_id: str, policy: Policy | None) -> None:
        """Submit a resume if there is a policy, by function a stop."""
        ledger = self.database.ledger
        if policy is None:
            stop = ledger.submit_stop(driver.id, run_id=run_id, by="me", reason="enough")
            self.check_async_call(driver.model.submit_command("stop", run_id, None), stop)
        else:
            resume = ledger.submit_resume(driver.id, run_id=run_id, by="me", reason="go on", policy=policy)
            self.check_async_call(driver.model.submit_command("resume", run_id, policy), resume)

    def end_run(
        self, driver: BindingDriver, lease: Lease, run_id: str, kind: str, state: CommandState, keep_open: str
    ) -> None:
        """End a run and close its commands, except those of kind ``keep_open``."""
        if starts := driver.starts(run_id):
            matching = [
                (n, o.kind) for n, o in enumerate(driver.model.inbox, 1) if (o.run_id, o.state) == (run_id, "open")
            ]
            closes = [(n, state) for n, command_kind in matching if command_kind != keep_open]
            event = builders.lifecycle_event(kind, driver.binding, run_id, starts - 1)
            self.append(driver, lease, [event], "keep", closes=closes)


def require_marker(marker: InFlight | None) -> InFlight:
    """Return the marker, which the rule's precondition guarantees."""
    if marker is None:
        raise LookupError("the rule is for a binding with an operation in flight")
    return marker
