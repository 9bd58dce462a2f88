"""Preconditions that select the bindings to which a rule applies."""

from __future__ import annotations

from collections.abc import Callable
from functools import wraps
from typing import Any, Protocol

from hypothesis.stateful import precondition

from tests.resilience.state_machine import builders
from tests.resilience.state_machine.drivers import BindingDriver
from tests.resilience.state_machine.model import SUCCESSES


class Machine(Protocol):
    """A machine with its bindings."""

    drivers: list[BindingDriver]


def for_binding(condition: Callable[[BindingDriver], object]) -> Callable[[Callable[..., None]], Any]:
    """Restrict a rule to the bindings that meet ``condition``. The drawn ``at`` selects one of them."""

    def decorate(apply: Callable[..., None]) -> Any:
        @wraps(apply)
        def wrapper(self: Machine, at: int, **drawn: Any) -> None:
            drivers = [driver for driver in self.drivers if condition(driver)]
            apply(self, drivers[at % len(drivers)], **drawn)

        return precondition(lambda self: any(condition(driver) for driver in self.drivers))(wrapper)

    return decorate


def was_claimed(driver: BindingDriver) -> object:
    """Check that the binding has ever been claimed."""
    return driver.leases


def has_owner(driver: BindingDriver) -> object:
    """Check that the binding has a lease, even an expired one."""
    return driver.model.owner


def has_in_flight(driver: BindingDriver) -> object:
    """Check that an operation is in flight."""
    return driver.model.marker


def has_commands(driver: BindingDriver) -> object:
    """Check that the binding has been claimed and has commands."""
    return driver.leases and driver.model.inbox


def can_dispatch(driver: BindingDriver) -> object:
    """Check that an operation is pending and none is in flight."""
    return driver.model.marker is None and any(driver.get_next_marker(run_id) for run_id in builders.RUNS)


def has_pending_deletes(driver: BindingDriver) -> object:
    """Check that a delete has no outcome yet."""
    return driver.leases and any(driver.list_pending_deletes(run_id) for run_id in builders.RUNS)


def has_idle_run(driver: BindingDriver) -> object:
    """Check that a run has started and nothing is in flight."""
    return driver.model.marker is None and any(driver.starts(run_id) for run_id in builders.RUNS)


def has_success(driver: BindingDriver) -> object:
    """Check that an operation has succeeded."""
    return any(event.kind in SUCCESSES for event, _ in driver.model.log)


def has_appends(driver: BindingDriver) -> object:
    """Check that an append has succeeded."""
    return driver.calls
