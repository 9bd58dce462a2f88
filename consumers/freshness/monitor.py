"""The freshness checks of one run: the whole plan before the first write, and then each batch (ADR 0028)."""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Callable, Container, Mapping, Sequence

from consumers.freshness.deletes import DeleteCheck
from consumers.freshness.errors import FreshnessUnavailableError
from consumers.freshness.objects import ObjectCheck
from consumers.freshness.replan import Replanner, compare_plans
from ledger.core.errors import Finding
from ledger.core.schema import DestinationSchema
from ledger.events.catalog import Freshness
from ledger.events.commit import FreshnessMode, PlanCommit
from ledger.infrahub.objects import NodeReader
from ledger.plan.model import PlannedOperation, list_deletes
from ledger.plan.read import PlanArtifact

MAX_AGE = 30.0
"""The number of seconds after which the rest of a batch is checked again."""


def lacks_observed_values(artifact: PlanArtifact) -> bool:
    """Return whether a plan updates objects without saying which values it replaces, as other tools' plans do."""
    updates = (item.action == "update" and item.destination_id for item in artifact.operations)
    return artifact.manifest.coverage is None and any(updates)


class FreshnessMonitor:
    """Decides when to check a run's objects, and keeps the result for the run's events.

    Args:
        commit: The run's commit.
        node_ids: See :class:`ObjectCheck`.
        in_doubt: See :class:`ObjectCheck`.
        replan: Makes a fresh plan, if this process can.
        batch_size: The maximum number of operations that one check covers during the run.
        clock: Returns monotonic seconds.
    """

    def __init__(
        self,
        commit: PlanCommit,
        *,
        node_ids: Mapping[str, str],
        in_doubt: Container[str] = (),
        replan: Replanner | None = None,
        batch_size: int = 1,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        self._commit = commit
        self._mode: FreshnessMode = "none"
        self._node_ids = node_ids
        self._in_doubt = in_doubt
        self._replan = replan
        self._batch_size = batch_size
        self._clock = clock
        self._check: ObjectCheck | None = None
        self._deletes: DeleteCheck | None = None
        self._batch = range(0)
        self._checked_at = 0.0
        self.result: Freshness | None = None
        """The mode in force and the result of the last check, or None before the first."""

    async def check_plan(
        self,
        mode: FreshnessMode | None,
        artifact: PlanArtifact,
        schema: DestinationSchema,
        reader: NodeReader | None,
        start: int = 0,
    ) -> list[Finding]:
        """Return the findings for all operations of a valid plan from ordinal ``start``.

        If ``mode`` is None, it is ``objects`` for a plan with observed values and ``none`` for any other. Executed
        deletes are checked in every mode.

        Raises:
            FreshnessUnavailableError: The requested check is impossible here.
            ApplyLedgerError: The destination could not be read.
        """
        has_observed = artifact.manifest.coverage is not None
        self._mode = mode or ("objects" if has_observed and reader else "none")
        self._record(None)
        has_deletes = bool(await asyncio.to_thread(list_deletes, artifact.operations))
        if self._mode == "none" and not has_deletes:
            return []
        if reader is None:
            raise self._build_error("the destination cannot be read")
        findings = []
        if has_deletes:
            self._deletes = await asyncio.to_thread(
                DeleteCheck, artifact, schema, reader, node_ids=self._node_ids, in_doubt=self._in_doubt
            )
            findings += await self._deletes.check_plan()
        if self._mode == "none":
            return findings
        if lacks_observed_values(artifact):
            raise self._build_error("the plan has no observed values")
        self._check = await asyncio.to_thread(
            ObjectCheck, artifact, schema, reader, node_ids=self._node_ids, in_doubt=self._in_doubt
        )
        if self._mode == "replan":
            if self._replan is None:
                raise self._build_error("this writer cannot read the source")
            findings += await compare_plans(self._check, start, await self._replan(self._commit, artifact))
        # The first batch is read first, so its age counts from here.
        self._batch, self._checked_at = range(start, start + self._batch_size), self._clock()
        findings += await self._check.check(start)
        self._record(findings)
        return findings

    def is_due(self, ordinal: int) -> bool:
        """Return whether the operation must be checked again before it is sent."""
        return self._check is not None and (ordinal not in self._batch or self._clock() - self._checked_at > MAX_AGE)

    async def check_batch(self, start: int) -> list[Finding]:
        """Return the findings for the batch that begins at ordinal ``start``. Errors of the reader propagate."""
        self._record(None)
        stop = start + self._choose_batch_size(start)
        findings = await self._check.check(start, stop) if self._check else []
        self._batch, self._checked_at = range(start, stop), self._clock()
        self._record(findings)
        return findings

    async def check_delete(self, operation: PlannedOperation) -> list[Finding]:
        """Return the findings for a delete that is about to be sent. Errors of the reader propagate."""
        findings = await self._deletes.check_next(operation) if self._deletes else []
        if findings and self._mode != "none":
            self._record(findings)
        return findings

    def _choose_batch_size(self, start: int) -> int:
        """Return no more operations than the run, at its current rate, will send before the check expires."""
        done, seconds = start - self._batch.start, self._clock() - self._checked_at
        if not done or seconds <= 0:
            return self._batch_size
        return min(self._batch_size, math.ceil(done / seconds * MAX_AGE))

    def _record(self, findings: Sequence[Finding] | None) -> None:
        self.result = Freshness(
            mode=self._mode, result="unchecked" if findings is None else "stale" if findings else "fresh"
        )

    def _build_error(self, reason: str) -> FreshnessUnavailableError:
        return FreshnessUnavailableError(
            f"The freshness of run {self._commit.run_id} cannot be checked, because {reason}.",
            checked=f"--freshness {self._mode}",
            expected="a plan and a writer that support it",
            found=reason,
            next_action="choose another mode with --freshness",
        )
