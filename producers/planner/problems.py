"""The rows that are left out of a plan, and why.

No stage raises an error for a single row. It records the row here and carries on, so that one attempt reports all
problems (G11). The caller of the pipeline then either refuses the plan or accepts it without those rows.
"""

from __future__ import annotations

from collections.abc import Sequence

from ledger.core.errors import ApplyLedgerError, Finding
from ledger.plan.holds import Hold
from producers.planner.extract.records import SourceRecord


class Problems:
    """The errors, skipped rows and warnings of one computation. Every stage adds to them.

    A row is skipped either for an *error*, which somebody must correct in that row, or for a *reason* that lies
    elsewhere, such as a peer that is skipped. Only errors refuse a plan.

    Attributes:
        holds: Why the write of a row must wait for a person. The row is planned as usual, and set aside at the end.
    """

    def __init__(self) -> None:
        self.warnings: list[str] = []
        self.holds: dict[SourceRecord, Hold] = {}
        self._errors: dict[SourceRecord, list[Finding]] = {}
        self._reasons: dict[SourceRecord, str] = {}

    def add_error(self, record: SourceRecord, error: ApplyLedgerError) -> None:
        """Skip a row because of an error. Adding the same error again has no effect."""
        findings = self._errors.setdefault(record, [])
        findings += [finding for finding in error.findings if finding not in findings]

    def skip(self, record: SourceRecord, reason: str) -> None:
        """Skip a row that need not be corrected itself. The first reason is kept, as it often causes the others."""
        self._reasons.setdefault(record, reason)

    def hold(self, record: SourceRecord, hold: Hold) -> None:
        """Make the write of a row wait for a person's decision. The first hold is kept."""
        self.holds.setdefault(record, hold)

    def is_skipped(self, record: SourceRecord) -> bool:
        """Return whether a row is left out of the plan."""
        return record in self._errors or record in self._reasons

    def get_errors(self, record: SourceRecord) -> Sequence[Finding]:
        """Return the errors of a row."""
        return self._errors.get(record, ())

    def explain(self, record: SourceRecord) -> str:
        """Return why a skipped row is skipped."""
        return "; ".join(map(str, self.get_errors(record))) or self._reasons[record]

    def list_errors(self) -> list[Finding]:
        """Return the errors in the order of the mapping and its rows. An error of several rows is listed once."""
        findings: list[Finding] = []
        for record in sorted(self._errors, key=lambda record: (record.entry.index, record.row_number)):
            findings += self._errors[record]
        return list(dict.fromkeys(findings))

    def count_skipped_without_error(self) -> int:
        """Return the number of rows that are skipped only for a reason."""
        return len(self._reasons.keys() - self._errors.keys())
