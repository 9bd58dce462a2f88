"""Verify a ledger and its projections with the login of an auditor."""

from ledger.audit.integrity.projections import verify_projections
from ledger.audit.integrity.results import VerifyReport
from ledger.audit.integrity.verify import verify_binding
from ledger.store.ledger import Ledger
from tests.support.ledgers.recorded_runs import BINDING


async def verify_as_reader(dsns: dict[str, str]) -> VerifyReport:
    async with await Ledger.open(dsns["reader"], allow_unsafe_fsync=True) as ledger:
        report = await verify_binding(ledger, BINDING)
        await verify_projections(ledger, [report])
    return report


def list_messages(report: VerifyReport) -> str:
    return "\n".join(problem.message for problem in report.problems)
