"""Dispatch of a single operation to the destination."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any

from consumers.writer.control import RunControl
from consumers.writer.errors import DispatchRefusedError
from consumers.writer.failpoints import Failpoint, FailpointHook
from consumers.writer.lease import Clock, LeaseGuard, LeaseKeeper
from consumers.writer.outcomes import (
    OPERATIONAL_FAILURES,
    AttemptOutcome,
    classify_blocked_request,
    classify_failure,
    classify_response,
)
from ledger.core import tracing
from ledger.infrahub.write_surface import PlannedWriteDestination
from ledger.plan.model import PlannedOperation

_MAX_GUARD_TRIES = 3
"""Number of tries for an attempt that the lease guard blocks before it has written anything."""


class Dispatcher:
    """Sends the operations of one run, one at a time, sharing one peer resolver."""

    def __init__(
        self,
        destination: PlannedWriteDestination,
        guard: LeaseGuard,
        keeper: LeaseKeeper,
        control: RunControl,
        *,
        annotate: Callable[[PlannedOperation], dict[str, Any]],
        describe_origin: Callable[[PlannedOperation], str] | None = None,
        failpoints: FailpointHook,
        clock: Clock,
    ) -> None:
        """Set up the dispatcher. ``annotate`` annotates a successful outcome, and ``describe_origin`` a failure."""
        self._destination = destination
        self._peers = destination.new_peer_resolver()
        self._guard = guard
        self._keeper = keeper
        self._control = control
        self._annotate = annotate
        self._describe_origin = describe_origin
        self._failpoints = failpoints
        self._clock = clock
        self._run_started_at = clock()
        self.may_have_sent = False
        """Whether a request of the current attempt may have been sent. The caller resets it for each attempt."""

    async def attempt(self, operation: PlannedOperation) -> AttemptOutcome:
        """Send the operation and return its outcome. Its in-flight marker must already be durable.

        If the guard blocks a request before any write was sent, renew the lease and start again.

        Raises:
            LeaseLostError: This process must not send anything more.
            Exception: An unexpected error. ``may_have_sent`` shows whether the destination can be affected.
        """
        await self._failpoints.reached(Failpoint.BEFORE_DISPATCH)
        self._control.start_poll()
        for _ in range(_MAX_GUARD_TRIES):
            try:
                outcome = await self._call(operation)
                break
            except DispatchRefusedError as error:
                outcome = classify_blocked_request(error, sent=self._guard.writes > 0)
                if self._guard.writes > 0:
                    break
                self.may_have_sent = False
                await self._keeper.renew_if_needed()
        await self._failpoints.reached(Failpoint.AFTER_WRITE_BEFORE_APPEND)
        return outcome

    async def _call(self, operation: PlannedOperation) -> AttemptOutcome:
        self.may_have_sent = True
        sent_at = self._clock()
        try:
            self._guard.begin()
            node_id = await self._write(operation)
        except OPERATIONAL_FAILURES as failure:
            origin = await asyncio.to_thread(self._describe_origin, operation) if self._describe_origin else ""
            return classify_failure(failure, origin)
        return classify_response(
            operation,
            node_id,
            sent_ms=int((sent_at - self._run_started_at) * 1000),
            duration_ms=int((self._clock() - sent_at) * 1000),
            annotations=self._annotate(operation),
        )

    async def _write(self, operation: PlannedOperation) -> str:
        """Apply the operation in a tracing span that identifies it but contains none of its values."""
        attributes = {"apply_ledger.operation_id": operation.operation_id, "apply_ledger.kind": operation.kind}
        with tracing.span(operation.action, attributes=attributes):
            return await self._destination.apply_planned_operation(operation=operation, peers=self._peers)
