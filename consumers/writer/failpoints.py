"""Failpoints: named places at which a test can pause, freeze or kill the writer.

A hook can only be passed in code. Neither the environment nor a configuration file can enable one.
"""

from __future__ import annotations

from enum import StrEnum
from typing import Protocol


class Failpoint(StrEnum):
    """The writer's failpoints, in the order in which a run reaches them."""

    BEFORE_CLAIM = "before_claim"
    AFTER_CLAIM = "after_claim"
    AT_TAKEOVER = "at_takeover"
    AFTER_TAKEOVER = "after_takeover"
    BEFORE_ADMISSION = "before_admission"
    BEFORE_PLAN_STORED = "before_plan_stored"
    BEFORE_RUN_STARTED = "before_run_started"
    AFTER_RUN_STARTED = "after_run_started"
    BEFORE_DISPATCH = "before_dispatch"
    AFTER_GUARD = "after_guard"
    AFTER_WRITE_BEFORE_APPEND = "after_write_before_append"
    INSIDE_APPEND = "inside_append"
    AFTER_APPEND = "after_append"
    BEFORE_TERMINAL = "before_terminal"
    AFTER_TERMINAL = "after_terminal"
    BEFORE_RELEASE = "before_release"


class FailpointHook(Protocol):
    """Callbacks that a test installs in the writer."""

    async def reached(self, point: Failpoint) -> None:
        """Handle any failpoint except ``AFTER_GUARD``."""
        ...

    def reached_guard(self) -> None:
        """Handle ``AFTER_GUARD`` synchronously, because no task may run between the lease check and the send."""
        ...


class NoFailpoints:
    """The hook used in production."""

    async def reached(self, point: Failpoint) -> None:
        """Do nothing."""

    def reached_guard(self) -> None:
        """Do nothing."""
