"""When a run's freshness is checked.

The whole plan is checked before the first write. A long run would outlast that check, so each batch of operations is
checked again when the run reaches it, and each delete just before it is sent. In a plan of 1,000 updates, operations
200 to 399 are read again once operation 199 is applied.
"""

from __future__ import annotations

import asyncio
import math
import time
from typing import Literal, NamedTuple

from consumers.freshness.deletes import DeleteCheck
from consumers.freshness.observations import lacks_observed_values
from consumers.freshness.writes import WriteCheck
from consumers.writer.history import RunHistory
from ledger.core.errors import Finding, RefusalError
from ledger.core.schema import DestinationSchema
from ledger.events.catalog import Freshness
from ledger.events.commit import FreshnessMode
from ledger.infrahub.nodes import NodeReader
from ledger.plan.model import PlannedOperation
from ledger.plan.read import PlanArtifact

MAX_AGE = 30.0
"""The number of seconds after which the rest of a batch is checked again."""


class _Batch(NamedTuple):
    """The operations that a check covers, and the time at which it began to read."""

    ordinals: range
    started_at: float

    @property
    def age(self) -> float:
        return time.monotonic() - self.started_at


class FreshnessMonitor:
    """Checks one run: first with :meth:`check_plan`, and then with the other methods. The reader's errors propagate.

    Attributes:
        result: The mode in force and the result of the last check, or None before the first.
    """

    def __init__(self, history: RunHistory, *, batch_size: int = 1) -> None:
        """Watch the run that keeps ``history`` up to date. A check during the run covers ``batch_size`` operations."""
        self.result: Freshness | None = None
        self._history = history
        self._batch_size = batch_size
        self._mode: FreshnessMode = "none"
        self._writes: WriteCheck | None = None  # Stays None in mode "none".
        self._deletes: DeleteCheck | None = None  # Stays None if the plan executes no delete.
        self._batch = _Batch(range(0), 0.0)

    async def check_plan(
        self, mode: FreshnessMode | None, artifact: PlanArtifact, schema: DestinationSchema, reader: NodeReader | None
    ) -> list[Finding]:
        """Return the findings for all remaining operations of a valid plan.

        If ``mode`` is None, it is ``objects`` for a plan with a coverage report and ``none`` for any other. Executed
        deletes are checked in every mode.

        Raises:
            RefusalError: The requested check is impossible.
        """
        checks_by_default = artifact.manifest.coverage is not None and reader is not None
        self._mode = mode or ("objects" if checks_by_default else "none")
        self._set_result("unchecked")
        has_deletes = any(operation.is_executed_delete for operation in artifact.operations)
        if self._mode == "none" and not has_deletes:
            return []
        if reader is None:
            raise self._build_error("the destination cannot be read")

        findings = []
        if has_deletes:
            self._deletes = DeleteCheck(artifact, schema, reader, self._history)
            findings += await self._deletes.check_remaining()
        if self._mode == "none":
            return findings
        if lacks_observed_values(artifact):
            raise self._build_error("the plan has no observed values")
        self._writes = await asyncio.to_thread(WriteCheck, artifact, schema, reader, self._history)
        self._start_batch(self._history.done, self._batch_size)
        findings += await self._writes.check_remaining()
        self._set_result("stale" if findings else "fresh")
        return findings

    def is_due(self, ordinal: int) -> bool:
        """Return whether the operation needs :meth:`check_batch` before it is sent."""
        if self._writes is None:
            return False
        return ordinal not in self._batch.ordinals or self._batch.age > MAX_AGE

    async def check_batch(self, start: int) -> list[Finding]:
        """Return the findings for the batch that begins at ordinal ``start``, the run's next operation."""
        if self._writes is None:
            return []
        self._set_result("unchecked")
        size = self._choose_batch_size(start)
        self._start_batch(start, size)
        findings = await self._writes.check_next(size)
        self._set_result("stale" if findings else "fresh")
        return findings

    async def check_delete(self, operation: PlannedOperation) -> list[Finding]:
        """Return the findings for a delete that is about to be sent."""
        if self._deletes is None:
            return []
        findings = await self._deletes.check_next(operation)
        if findings and self._mode != "none":
            self._set_result("stale")
        return findings

    def _start_batch(self, start: int, size: int) -> None:
        """Start a batch before it is read, because what is read first ages while the check goes on."""
        self._batch = _Batch(range(start, start + size), time.monotonic())

    def _choose_batch_size(self, start: int) -> int:
        """Return no more operations than the run, at its current rate, will send before the check expires."""
        sent = start - self._batch.ordinals.start
        seconds = self._batch.age
        if not sent or seconds <= 0:
            return self._batch_size
        operations_per_second = sent / seconds
        return min(self._batch_size, math.ceil(operations_per_second * MAX_AGE))

    def _set_result(self, result: Literal["fresh", "stale", "unchecked"]) -> None:
        self.result = Freshness(mode=self._mode, result=result)

    def _build_error(self, reason: str) -> RefusalError:
        return RefusalError(
            f"The freshness of run {self._history.run_id} cannot be checked, because {reason}.",
            checked=f"--freshness {self._mode}",
            expected="a plan and a destination that support it",
            found=reason,
            next_action="apply it with --freshness none",
        )
