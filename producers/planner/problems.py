"""Collect the rows, links and values that a plan skips, with the reason for each.

A stage of the planner does not raise an exception for a bad row. The stage records the row in :class:`Problems` and
continues, so that the user sees all problems at once (G11). Afterwards, the plan is either refused or accepted without
the bad rows.

For example, device sw1 has an *error* if its site does not exist. The interfaces of sw1 are valid, but they are
*skipped* because they depend on sw1. ``report.root_causes`` groups these records, and reports one problem per root
cause.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping, Set
from typing import NamedTuple

from ledger.core.errors import ApplyLedgerError, Finding
from ledger.plan.dispositions import Disposition
from producers.errors import PlanningError
from producers.planner.extract.records import SourceRecord


class RootCause(NamedTuple):
    """A root cause. Objects that share a cause are reported as one problem, so they must need the same correction.

    Attributes:
        code: The name of the error class.
        kind: The kind of the objects.
        subject: What is wrong with them, such as a field or the name of a check. It never names a single object.
    """

    code: str
    kind: str
    subject: str

    @property
    def key(self) -> str:
        """The cause as a text, which is the same in every pass."""
        return ":".join(self)


def get_blocked_delete_cause(kind: str) -> RootCause:
    """Return the cause that the blocked deletes of a kind share."""
    return RootCause(PlanningError.code, kind, "blocked delete")


class Fault(NamedTuple):
    """One occurrence of a cause."""

    cause: RootCause
    finding: Finding


class _Skip(NamedTuple):
    """Why a row or a link is skipped. ``because`` leads to the root cause, and is None for a setting."""

    reason: str
    because: SourceRecord | RootCause | None
    disposition: Disposition


class Problems:
    """The rows, links and values that one plan skips, each with its reason.

    A row is skipped in one of three ways:

    * :meth:`add_error`: The row is invalid. This refuses the plan, unless the user continues on errors.
    * :meth:`block`: The row is valid, but something at the destination blocks it.
    * :meth:`skip`: The row has no problem of its own. It depends on a row with a problem, or a setting excludes it.

    If an optional link is bad, only that link is skipped: see :meth:`add_link_error` and :meth:`skip_link`. Likewise,
    if a value is not among a dropdown's choices, only that value is skipped: see :meth:`add_value_error`.

    Nothing is ever taken back, so a later stage may find more rows skipped than an earlier one, but never fewer.
    After :meth:`freeze`, nothing can be added either.
    """

    def __init__(self) -> None:
        self._is_frozen = False
        # The rows that are skipped. A row can be in several of these, and then the first one explains it.
        self._errors: dict[SourceRecord, list[Fault]] = {}
        self._blocked: dict[SourceRecord, Fault] = {}
        self._skips: dict[SourceRecord, _Skip] = {}
        # The links that are skipped: the invalid ones, and the first reason for each field, invalid or not.
        self._link_errors: dict[SourceRecord, list[Fault]] = {}
        self._incomplete_fields: dict[SourceRecord, dict[str, _Skip]] = {}
        # The values that are skipped, by attribute.
        self._value_errors: dict[SourceRecord, dict[str, Fault]] = {}

    # Recording

    def add_error(self, record: SourceRecord, error: ApplyLedgerError, subject: str = "") -> None:
        """Skip an invalid row. ``subject`` becomes ``RootCause.subject``, and defaults to the error's field."""
        self._require_unfrozen()
        fault = _build_fault(record, error, subject)
        faults = self._errors.setdefault(record, [])
        if fault not in faults:  # Stages run again if links are skipped.
            faults.append(fault)

    def block(self, record: SourceRecord, error: ApplyLedgerError, subject: str) -> None:
        """Skip a valid row that cannot be applied until the destination changes. The first error is kept."""
        self._require_unfrozen()
        self._blocked.setdefault(record, _build_fault(record, error, subject))

    def skip(
        self,
        record: SourceRecord,
        reason: str,
        *,
        because: SourceRecord | RootCause | None = None,
        disposition: Disposition = "problem",
    ) -> None:
        """Skip a row that need not be corrected itself. The first reason is kept, as it often causes the others.

        ``because`` is the skipped row or the cause that holds this row back. It is None if a setting excludes the row.
        If ``because`` is a skipped row, this row inherits its disposition. Otherwise ``disposition`` applies.
        """
        self._require_unfrozen()
        self._skips.setdefault(record, _Skip(reason, because, disposition))

    def add_link_error(self, record: SourceRecord, error: ApplyLedgerError, subject: str = "") -> None:
        """Plan a row without an invalid link in the field of the error. Like any error, this can refuse the plan."""
        self._require_unfrozen()
        self._link_errors.setdefault(record, []).append(_build_fault(record, error, subject))
        self.skip_link(record, error.field, error.message.rstrip("."), because=None)

    def skip_link(
        self,
        record: SourceRecord,
        name: str,
        reason: str,
        *,
        because: SourceRecord | None,
        disposition: Disposition = "problem",
    ) -> None:
        """Plan a row without a link in the field ``name``. ``because`` is the peer's row, if that is skipped."""
        self._require_unfrozen()
        self._incomplete_fields.setdefault(record, {}).setdefault(name, _Skip(reason, because, disposition))

    def add_value_error(self, record: SourceRecord, error: ApplyLedgerError) -> None:
        """Plan a row without the value in the attribute of the error. Like any error, this can refuse the plan."""
        self._require_unfrozen()
        self._value_errors.setdefault(record, {})[error.field] = _build_fault(record, error, subject="")

    def freeze(self) -> None:
        """Make any further recording raise ``RuntimeError``, because a row skipped now would keep its operation."""
        self._is_frozen = True

    def _require_unfrozen(self) -> None:
        if self._is_frozen:
            raise RuntimeError("A row or link cannot be skipped after the operations have been ordered.")

    # Questions about one row

    def is_skipped(self, record: SourceRecord) -> bool:
        """Return whether a row is skipped, in any of the three ways."""
        return record in self._errors or record in self._skips or record in self._blocked

    def get_incomplete_fields(self, record: SourceRecord) -> Collection[str]:
        """Return the relationships of a row in which a link is skipped."""
        return self._incomplete_fields.get(record, ())

    def has_unresolved_link(self, record: SourceRecord, name: str) -> bool:
        """Return whether a link in a field is skipped. Deliberate skips, such as for a filtered peer, do not count."""
        skip = self._incomplete_fields.get(record, {}).get(name)
        return skip is not None and self._trace_disposition(skip) != "left_alone"

    def get_skipped_values(self, record: SourceRecord) -> Collection[str]:
        """Return the attributes of a row whose values are skipped."""
        return self._value_errors.get(record, ())

    def explain_skipped_fields(self, record: SourceRecord) -> list[str]:
        """Return why links and values of a row are skipped."""
        reasons = [f"a link is not set: {skip.reason}" for skip in self._incomplete_fields.get(record, {}).values()]
        for fault in self._value_errors.get(record, {}).values():
            reasons.append(f"a value is not set: {fault.finding.message.rstrip('.')}")
        return reasons

    def get_errors(self, record: SourceRecord) -> list[Finding]:
        """Return the errors of a row."""
        return [fault.finding for fault in self._errors.get(record, ())]

    def get_block(self, record: SourceRecord) -> Finding | None:
        """Return the finding that blocks a row, or None if the row is not blocked."""
        return self._blocked[record].finding if record in self._blocked else None

    def explain(self, record: SourceRecord) -> str:
        """Return why a skipped row is skipped."""
        if faults := self._get_own_faults(record):
            return "; ".join(str(fault.finding) for fault in faults)
        return self._skips[record].reason

    def find_root_cause(self, record: SourceRecord) -> RootCause | None:
        """Return the cause for which a row is skipped, directly or through other rows. A setting is not a cause."""
        because: SourceRecord | RootCause | None = record
        visited = set()  # Rows can be skipped because of each other.
        while isinstance(because, SourceRecord):
            if faults := self._get_own_faults(because):
                return faults[0].cause
            if because in visited or because not in self._skips:
                return None
            visited.add(because)
            because = self._skips[because].because
        return because

    def find_disposition(self, record: SourceRecord) -> Disposition:
        """Return the disposition of a skipped row."""
        if self._get_own_faults(record):
            return "problem"
        return self._trace_disposition(self._skips[record])

    def list_link_dispositions(self, record: SourceRecord) -> list[Disposition]:
        """Return the disposition of each relationship of a row in which a link is skipped."""
        return [self._trace_disposition(skip) for skip in self._incomplete_fields.get(record, {}).values()]

    def _trace_disposition(self, skip: _Skip) -> Disposition:
        visited = set()  # Rows can be skipped because of each other.
        while isinstance(skip.because, SourceRecord) and self.is_skipped(skip.because):
            if self._get_own_faults(skip.because) or skip.because in visited:
                return "problem"
            visited.add(skip.because)
            skip = self._skips[skip.because]
        return skip.disposition

    # Questions about the plan

    def narrow(self, records: Iterable[SourceRecord]) -> Problems:
        """Return a copy with only the problems of the given rows, and of the rows that they depend on."""
        narrowed = Problems()
        pending, visited = list(records), set()
        while pending:
            record = pending.pop()
            if record in visited:
                continue
            visited.add(record)
            skips = [self._skips.get(record), *self._incomplete_fields.get(record, {}).values()]
            pending += [skip.because for skip in skips if skip and isinstance(skip.because, SourceRecord)]
        narrowed._errors = _select(self._errors, visited)
        narrowed._blocked = _select(self._blocked, visited)
        narrowed._skips = _select(self._skips, visited)
        narrowed._link_errors = _select(self._link_errors, visited)
        narrowed._incomplete_fields = _select(self._incomplete_fields, visited)
        narrowed._value_errors = _select(self._value_errors, visited)
        narrowed.freeze()
        return narrowed

    def list_errors(self, among: Set[SourceRecord] | None = None) -> list[Finding]:
        """Return the errors that refuse a plan, in the order of the rows. An error of several rows is listed once."""
        records = self._errors.keys() | self._link_errors.keys() | self._value_errors.keys()
        findings = []
        for record in sorted(records if among is None else records & among, key=_get_position):
            findings += self.get_errors(record)
            findings += [fault.finding for fault in self._list_field_faults(record)]
        return list(dict.fromkeys(findings))

    def list_blocks(self) -> list[Finding]:
        """Return the finding that blocks each blocked row, in the order of the rows."""
        return [self._blocked[record].finding for record in sorted(self._blocked, key=_get_position)]

    def iter_faults(self) -> Iterator[tuple[SourceRecord, Fault]]:
        """Yield the faults of all rows, in the order of the mapping and its rows."""
        for record in sorted(
            {*self._errors, *self._blocked, *self._link_errors, *self._value_errors}, key=_get_position
        ):
            for fault in [*self._get_own_faults(record), *self._list_field_faults(record)]:
                yield record, fault

    def count_dependents(self) -> Counter[str]:
        """Return the number of rows that are skipped without a fault of their own, by the key of the cause."""
        causes = [self.find_root_cause(record) for record in self._skips if not self._get_own_faults(record)]
        return Counter(cause.key for cause in causes if cause is not None)

    def count_unlinked(self) -> Counter[str]:
        """Return the number of rows that are planned without a link, by the key of the cause."""
        counts: Counter[str] = Counter()
        for record, skips in self._incomplete_fields.items():
            if not self.is_skipped(record):
                counts.update(cause.key for cause in self._find_link_causes(record, skips.values()) if cause)
        return counts

    def _find_link_causes(self, record: SourceRecord, skips: Iterable[_Skip]) -> set[RootCause | None]:
        causes: set[RootCause | None] = {fault.cause for fault in self._link_errors.get(record, ())}
        causes.update(self.find_root_cause(skip.because) for skip in skips if isinstance(skip.because, SourceRecord))
        return causes

    def _list_field_faults(self, record: SourceRecord) -> list[Fault]:
        return [*self._link_errors.get(record, ()), *self._value_errors.get(record, {}).values()]

    def _get_own_faults(self, record: SourceRecord) -> list[Fault]:
        if record in self._errors:
            return self._errors[record]
        return [self._blocked[record]] if record in self._blocked else []


def _select[Value](values: Mapping[SourceRecord, Value], records: Set[SourceRecord]) -> dict[SourceRecord, Value]:
    return {record: value for record, value in values.items() if record in records}


def _build_fault(record: SourceRecord, error: ApplyLedgerError, subject: str) -> Fault:
    return Fault(RootCause(error.code, record.kind, subject or error.field), error.findings[0])


def _get_position(record: SourceRecord) -> tuple[int, ...]:
    return record.entry.index, record.row_number, *record.item_numbers
