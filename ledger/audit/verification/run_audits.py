"""The ``plans`` and ``outcomes`` levels for all runs of a binding."""

from __future__ import annotations

from dataclasses import dataclass, field

from ledger.audit.checkpoints.verifier import CheckpointVerifier
from ledger.audit.model.report import LevelReport
from ledger.audit.model.source import AuditSource
from ledger.audit.verification.plans import RunAudit
from ledger.audit.verification.run_traces import RunTrace
from ledger.store.queries.records import BindingRow


@dataclass(slots=True)
class RunAudits:
    """Audits runs in any order, then reports sealed plans that belong to none of them."""

    ledger: AuditSource
    row: BindingRow
    checkpoints: CheckpointVerifier
    plans: LevelReport
    outcomes: LevelReport
    _unmatched_seals: set[str] = field(init=False)

    def __post_init__(self) -> None:
        self._unmatched_seals = set(self.checkpoints.seals)

    async def audit(self, trace: RunTrace) -> None:
        """Audit one run."""
        audit = RunAudit(
            self.ledger, self.row.id, self.row.head_position, trace, self.plans, self.outcomes, self.checkpoints.seals
        )
        checksum = await audit.run()
        if checksum is not None:
            self._unmatched_seals.discard(checksum)

    async def finish(self, *, resumed: bool) -> None:
        """Report each seal whose plan or run is missing. Only plans of admitted runs are ever sealed."""
        for checksum in sorted(self._unmatched_seals):
            expected = "the plan and a run that used it"
            if await self.ledger.get_plan(checksum) is None:
                self._report_missing(checksum, expected, "no such plan")
            elif not resumed:
                self._report_missing(checksum, expected, "no such run")
        self.plans.finish()
        self.outcomes.finish()

    def _report_missing(self, checksum: str, expected: str, found: str) -> None:
        self.plans.add(
            "SealedPlanMissing",
            f"The log seals plan {checksum}, but the plan or its run is missing.",
            checked=f"the sealed plan {checksum}",
            expected=expected,
            found=found,
        )
