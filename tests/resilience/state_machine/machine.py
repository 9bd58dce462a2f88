"""A state machine that compares the store with a model, using three writers and two bindings.

An append can use any lease ever issued, including stale ones. The model predicts each result, and the guarantees are
also checked on the tables independently of it.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Any, cast

from hypothesis import HealthCheck, Phase, settings
from hypothesis import strategies as st
from hypothesis.stateful import initialize, invariant, rule

from ledger.events.commit import Policy
from ledger.store.queries.records import CommandState, InFlight
from tests.resilience.state_machine import builders
from tests.resilience.state_machine.actions import Actions, require_marker
from tests.resilience.state_machine.conditions import (
    can_dispatch,
    for_binding,
    has_appends,
    has_commands,
    has_idle_run,
    has_in_flight,
    has_owner,
    has_pending_deletes,
    has_success,
    was_claimed,
)
from tests.resilience.state_machine.database import OWNERS, Database
from tests.resilience.state_machine.drivers import BindingDriver
from tests.resilience.state_machine.model import SUCCESSES, Marker

AT = st.sampled_from((0, 0, 0, 1))
RUNS = st.sampled_from((builders.RUNS[0], builders.RUNS[0], builders.RUNS[1]))
BACK = st.sampled_from((0, 0, 0, 0, 1, 2))
WHICH = st.integers(0, 9)
CLOSED = st.sampled_from(("done", "refused"))
OUTCOMES = st.sampled_from(("operation.applied", "operation.applied", "operation.failed", "operation.unknown"))
OTHER_COMMITS = st.sampled_from(
    (
        {},
        {},
        {"actor": "another", "reason": "again", "committed_at": "2026-12-01T00:00:00.000000+00:00"},
        {"plan_checksum": "a" * 64},
        {"policy": builders.POLICIES[1]},
        {"artifact_digest": "e" * 64},
    )
)


class LedgerMachine(Actions):
    """The rules of the state machine."""

    @initialize(owner=st.sampled_from(OWNERS), kinds=st.lists(OUTCOMES, max_size=4), crash=st.booleans())
    def set_up(self, owner: str, kinds: list[str], crash: bool) -> None:
        """Register two bindings and start a run on the first."""
        self.drivers = [BindingDriver(*self.database.new_binding()) for _ in range(2)]
        self.database.examples += 1
        self.do_claim(self.drivers[0], owner, 0)
        self.do_submit(self.drivers[0], builders.RUNS[0], {})
        self.do_continue(self.drivers[0], builders.RUNS[0], kinds, crash)

    # Leases

    @rule(at=AT, owner=st.sampled_from((None, *OWNERS)), behind=st.sampled_from((0, 0, 1, 1, 2)))
    def claim(self, at: int, owner: str | None, behind: int) -> None:
        """Claim with an epoch that is ``behind`` claims old, as after a race or a lost response."""
        driver = self.drivers[at]
        last = driver.lease(0).owner if driver.leases else OWNERS[0]
        self.do_claim(driver, owner or last, behind)

    @rule(at=AT, owner=st.sampled_from((None, *OWNERS)))
    @for_binding(has_owner)
    def replace_dead_writer(self, driver: BindingDriver, owner: str | None) -> None:
        """Claim an expired lease, possibly under the same owner name."""
        self.do_expire(driver)
        self.do_claim(driver, owner or driver.lease(0).owner, 0)

    @rule(at=AT, owner=st.sampled_from((None, *OWNERS)), claims=st.booleans())
    @for_binding(has_in_flight)
    def record_without_lease(self, driver: BindingDriver, owner: str | None, claims: bool) -> None:
        """Record an outcome as a fenced writer or an unknown owner, after the settle period."""
        frozen = driver.lease(0) if claims else replace(driver.lease(0), owner="nobody")
        if claims:
            self.do_expire(driver)
            self.do_claim(driver, owner or frozen.owner, 0)
        self.do_settle(driver)
        self.do_record(driver, frozen, "operation.applied", True)

    @rule(at=AT)
    @for_binding(has_owner)
    def expire_lease(self, driver: BindingDriver) -> None:
        self.do_expire(driver)

    @rule(at=AT, back=BACK)
    @for_binding(was_claimed)
    def renew(self, driver: BindingDriver, back: int) -> None:
        lease = driver.lease(back)
        self.check_async_call(driver.model.renew(lease), self.database.get_store(lease).renew(lease))

    @rule(at=AT, back=BACK)
    @for_binding(was_claimed)
    def release(self, driver: BindingDriver, back: int) -> None:
        lease = driver.lease(back)
        self.check_async_call(driver.model.release(lease), self.database.get_store(lease).release(lease))

    @rule(at=AT)
    @for_binding(lambda driver: driver.model.settling)
    def end_settle_period(self, driver: BindingDriver) -> None:
        self.do_settle(driver)

    # Commands

    @rule(at=AT, run_id=RUNS, other=OTHER_COMMITS)
    def submit_commit(self, at: int, run_id: str, other: dict[str, Any]) -> None:
        driver = self.drivers[at]
        assert self.database.run(self.database.ledger.register_binding(driver.binding)) == driver.id, (
            "a binding has exactly one row"
        )
        self.do_submit(driver, run_id, other)

    @rule(at=AT, run_id=RUNS, policy=st.sampled_from((None, *builders.POLICIES)))
    def resume_or_stop(self, at: int, run_id: str, policy: Policy | None) -> None:
        """Submit a resume if there is a policy, by function a stop."""
        self.do_submit_command(self.drivers[at], run_id, policy)

    @rule(at=AT, back=BACK, which=WHICH, state=CLOSED)
    @for_binding(has_commands)
    def close_command(self, driver: BindingDriver, back: int, which: int, state: CommandState) -> None:
        lease, index = driver.lease(back), 1 + which % len(driver.model.inbox)
        expected_error = driver.model.close(lease, index, state)
        self.check_async_call(expected_error, self.database.get_store(lease).close_command(lease, index, state))

    # Valid appends

    @rule(at=AT, run_id=RUNS, kinds=st.lists(OUTCOMES, max_size=4), crash=st.booleans())
    @for_binding(has_owner)
    def continue_run(self, driver: BindingDriver, run_id: str, kinds: list[str], crash: bool) -> None:
        self.do_continue(driver, run_id, kinds, crash)

    @rule(at=AT, back=BACK, run_id=RUNS)
    @for_binding(was_claimed)
    def start_or_resume(self, driver: BindingDriver, back: int, run_id: str) -> None:
        if driver.model.get_commit(run_id):
            starts = driver.starts(run_id)
            kind = "run.resumed" if starts else "run.started"
            self.append(driver, driver.lease(back), [builders.lifecycle_event(kind, driver.binding, run_id, starts)])

    @rule(at=AT, back=BACK, run_id=RUNS)
    @for_binding(can_dispatch)
    def dispatch(self, driver: BindingDriver, back: int, run_id: str) -> None:
        """Set the marker to the next operation, even during a settle period."""
        if marker := driver.get_next_marker(run_id):
            self.append(driver, driver.lease(back), [], marker)

    @rule(
        at=AT,
        back=BACK,
        kind=OUTCOMES,
        advance=st.booleans(),
    )
    @for_binding(has_in_flight)
    def record(self, driver: BindingDriver, back: int, kind: str, advance: bool) -> None:
        self.do_record(driver, driver.lease(back), kind, advance)

    @rule(at=AT, back=BACK, run_id=RUNS, count=st.integers(1, 2))
    @for_binding(has_pending_deletes)
    def record_deletes(self, driver: BindingDriver, back: int, run_id: str, count: int) -> None:
        left = driver.list_pending_deletes(run_id)[:count]
        if left:
            events = [builders.outcome("operation.skipped", driver.binding, run_id, ordinal, 1) for ordinal in left]
            self.append(driver, driver.lease(back), events, "keep")

    @rule(
        at=AT,
        back=BACK,
        run_id=RUNS,
        kind=st.sampled_from(("run.applied", "run.stopped", "run.failed", "run.interrupted")),
        state=CLOSED,
        keep_open=st.sampled_from(("stop", "none")),
    )
    @for_binding(has_idle_run)
    def end(
        self, driver: BindingDriver, back: int, run_id: str, kind: str, state: CommandState, keep_open: str
    ) -> None:
        """End a run and close its commands, except those of kind ``keep_open``."""
        self.end_run(driver, driver.lease(back), run_id, kind, state, keep_open)

    @rule(at=AT, run_id=RUNS, policy=st.sampled_from(builders.POLICIES))
    @for_binding(has_idle_run)
    def resume_after_late_stop(self, driver: BindingDriver, run_id: str, policy: Policy) -> None:
        """Check that a leftover stop does not affect a later resume."""
        self.do_submit_command(driver, run_id, None)
        self.end_run(driver, driver.lease(0), run_id, "run.stopped", "done", "stop")
        self.do_submit_command(driver, run_id, policy)

    @rule(at=AT, back=BACK)
    @for_binding(has_in_flight)
    def take_over(self, driver: BindingDriver, back: int) -> None:
        """Record the in-flight operation as unknown, as a new writer does."""
        marker = require_marker(driver.model.marker)
        events = [
            builders.outcome("operation.unknown", driver.binding, marker.run_id, marker.ordinal, marker.attempt),
            builders.lifecycle_event(
                "run.interrupted", driver.binding, marker.run_id, driver.starts(marker.run_id) - 1
            ),
        ]
        self.append(driver, driver.lease(back), events, None)

    # Invalid appends

    @rule(at=AT, back=BACK, how=st.sampled_from(("clear", "move", "record and keep", "record another")))
    @for_binding(has_in_flight)
    def mismatch_marker_and_outcome(self, driver: BindingDriver, back: int, how: str) -> None:
        """Move the marker without its outcome, or record the outcome without moving it."""
        marker = require_marker(driver.model.marker)
        outcome = builders.outcome("operation.failed", driver.binding, marker.run_id, marker.ordinal, marker.attempt)
        moved = InFlight(marker.run_id, marker.ordinal, marker.attempt + 1)
        another = builders.outcome(
            "operation.applied", driver.binding, marker.run_id, marker.ordinal, marker.attempt + 1
        )
        events = {"record and keep": [outcome], "record another": [another]}.get(how, [])
        further = InFlight(marker.run_id, marker.ordinal, marker.attempt + 2)
        to: Marker = {"clear": None, "record and keep": "keep", "move": moved}.get(how, further)
        self.append(driver, driver.lease(back), events, to)

    @rule(
        at=AT,
        owner=st.sampled_from((None, None, None, *OWNERS)),
        how=st.sampled_from(("append", "append", "renew", "release")),
    )
    @for_binding(was_claimed)
    def use_wrong_owner(self, driver: BindingDriver, owner: str | None, how: str) -> None:
        """Use the current epoch with a wrong or null owner."""
        lease = replace(driver.lease(0), owner=cast("str", owner))
        store = self.database.get_store(lease)
        if how == "append":
            self.append(
                driver,
                lease,
                [builders.lifecycle_event("run.stopped", driver.binding, builders.RUNS[0], driver.model.epoch)],
            )
        elif how == "renew":
            self.check_async_call(driver.model.renew(lease), store.renew(lease))
        else:
            self.check_async_call(driver.model.release(lease), store.release(lease))

    @rule(at=AT, back=BACK, which=WHICH, again=st.booleans())
    @for_binding(has_success)
    def record_twice(self, driver: BindingDriver, back: int, which: int, again: bool) -> None:
        """Record a second success for an operation, or a second outcome for an attempt."""
        successes = [event for event, _ in driver.model.log if event.kind in SUCCESSES]
        event = successes[which % len(successes)]
        kind = event.kind if again else "operation.failed"
        attempt = (event.attempt or 0) + again
        second = builders.outcome(kind, driver.binding, str(event.run_id), event.ordinal or 0, attempt)
        self.append(driver, driver.lease(back), [second], driver.keep_marker())

    @rule(at=AT, which=st.sampled_from((0, 0, 0, 1, 2, 5)))
    @for_binding(has_appends)
    def retry_append(self, driver: BindingDriver, which: int) -> None:
        """Repeat an earlier append, as after a lost response."""
        call = driver.calls[-1 - which % len(driver.calls)]
        self.append(driver, call.lease, call.events, call.marker, settle=call.settle, closes=call.closes, known=call)

    @rule(
        at=AT,
        back=BACK,
        which=st.integers(0, 3),
        how=st.sampled_from(("other bytes", "other attempt", "other order", "more", "less", "in between")),
    )
    @for_binding(has_appends)
    def retry_altered_append(self, driver: BindingDriver, back: int, which: int, how: str) -> None:
        """Repeat known event IDs with different content, order or batching."""
        if calls := [call for call in driver.calls if call.events]:
            events = driver.altered(calls[-1 - which % len(calls)].events, how)
            self.append(driver, driver.lease(back), events, driver.keep_marker())

    # Invariants

    @invariant()
    def check_bindings(self) -> None:
        self.database.steps += 1
        for driver in self.drivers:
            self.check(driver)


def bind_machine(database: Database, *, check_results: bool = True) -> type[LedgerMachine]:
    """Return a machine class bound to ``database``, since Hypothesis passes no arguments."""

    class Machine(LedgerMachine):
        def __init__(self) -> None:
            super().__init__(database, check_results=check_results)

    return Machine


_SLOW = [HealthCheck.too_slow, HealthCheck.filter_too_much, HealthCheck.data_too_large]


def register_profiles() -> None:
    """Register the Hypothesis profiles."""
    settings.register_profile(
        "state-ci",
        derandomize=True,
        database=None,
        max_examples=60,
        stateful_step_count=40,
        deadline=None,
        print_blob=True,
        suppress_health_check=_SLOW,
    )
    settings.register_profile(
        "state-campaign",
        max_examples=2000,
        stateful_step_count=100,
        deadline=None,
        print_blob=True,
        suppress_health_check=_SLOW,
    )
    settings.register_profile(
        "state-mutants",
        parent=settings.get_profile("state-ci"),
        max_examples=120,
        phases=(Phase.generate,),
        report_multiple_bugs=False,
    )


def get_profile() -> settings:
    """Return the selected state machine profile, or the short one by default."""
    name = settings.get_current_profile_name()
    return settings.get_profile(name if name.startswith("state-") else "state-ci")
