"""Helpers to edit a ledger as a superuser and verify it."""

from __future__ import annotations

from ledger.audit.model.report import Level, Status, VerifyReport
from ledger.audit.verification.verify import verify_binding
from ledger.store.ledger import Ledger
from tests.support.ledgers.recorded_runs import BINDING
from tests.support.ledgers.store import connection_to
from tests.support.ledgers.tampering import unguarded


async def run_verify(dsns: dict[str, str]) -> VerifyReport:
    """Verify the test binding with the reader role."""
    async with await Ledger.open(dsns["reader"], allow_unsafe_fsync=True) as ledger:
        return await verify_binding(ledger, BINDING)


async def edit(dsns: dict[str, str], *statements: str) -> None:
    """Run statements with the triggers temporarily disabled."""
    async with connection_to(dsns["admin"]) as admin, unguarded(admin):
        for statement in statements:
            status = await admin.execute(statement)
            assert not status.endswith(" 0"), f"nothing was edited: {statement}"


def get_failed_levels(report: VerifyReport) -> set[Level]:
    """Return the levels that have findings."""
    return {level.level for level in report.levels if level.status is Status.FAILED}
