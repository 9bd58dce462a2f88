"""Parsing and validation of ``plan/operations.jsonl``.

Parsing keeps only the offset and id of each operation (16 bytes), so large plans need little memory.
"""

from __future__ import annotations

from collections.abc import Sequence

from pydantic import ValidationError

from ledger.plan.artifact.steps import check_steps
from ledger.plan.artifact.stored_operations import LineIndex, StoredLines, StoredOperations
from ledger.plan.format.canonical import MAX_VALUE_NESTING, canonical_identity
from ledger.plan.format.decode import (
    MAX_LINE_BYTES,
    FindingList,
    decode_canonical_line,
    format_validation_error,
    strip_newline,
)
from ledger.plan.format.duplicates import find_duplicates, new_uint64_array
from ledger.plan.format.errors import (
    DuplicateOperationIdError,
    OperationOrderError,
    PlanArtifactError,
    PlanOperationInvalidError,
    TornPlanArtifactError,
    UnsupportedOperationActionError,
)
from ledger.plan.format.layout import OPERATIONS_FILE, REPLAN, short_repr
from ledger.plan.format.model import ACTIONS, DECODED, EXTENDED_FORMAT_VERSION, PlannedOperation
from ledger.plan.storage.private_copy import PrivateCopy


def parse_operations(
    operations_bytes: bytes | PrivateCopy, *, format_version: int
) -> tuple[Sequence[PlannedOperation], Sequence[bytes]]:
    """Validate an operations file and return lazy sequences of its operations and raw lines, in stored order.

    Raises:
        UnsupportedOperationActionError: A line has an unknown action. This takes precedence over other errors.
        TornPlanArtifactError: Lines are invalid, duplicated or out of order.
    """
    copy = operations_bytes if isinstance(operations_bytes, PrivateCopy) else PrivateCopy(operations_bytes)
    parser = _Parser(copy, format_version)
    parser.run()
    parser.raise_for_errors()
    return StoredOperations(copy, parser.index), StoredLines(copy, parser.index)


class _Parser:
    """A single pass over the file that builds the line index and collects errors."""

    def __init__(self, copy: PrivateCopy, format_version: int) -> None:
        self._copy = copy
        self._version = format_version
        self._previous = (-1, "")
        self._unsupported = False
        self._errors = FindingList()
        self._reported_lines: set[int] = set()
        self.index = LineIndex(new_uint64_array(), new_uint64_array())

    def run(self) -> None:
        """Check every line, or stop early when there are too many errors."""
        offset = 0
        for number, line in enumerate(self._copy.iter_bounded_lines(MAX_LINE_BYTES), start=1):
            self.index.starts.append(offset)
            offset += len(line)
            try:
                operation = _parse_line(line, number, self._version)
            except PlanArtifactError as exc:
                self._unsupported |= isinstance(exc, UnsupportedOperationActionError)
                self._report(exc, number)
                self.index.numbers.append(0)
            else:
                self._add(operation, number)
            if self._errors.limit_reached:
                return
        self._check_duplicates()
        if self._version >= EXTENDED_FORMAT_VERSION and not self._errors.total:
            for number, error in check_steps(StoredOperations(self._copy, self.index)):
                self._report(error, number)

    def raise_for_errors(self) -> None:
        """Raise one error that holds all collected findings, if there are any."""
        if not self._errors.total:
            return
        error_class = UnsupportedOperationActionError if self._unsupported else TornPlanArtifactError
        raise error_class(
            f"The file {OPERATIONS_FILE} contains invalid lines.",
            checked=f"the {self._copy.line_count} lines of {OPERATIONS_FILE}",
            expected="canonical, valid, ordered operations",
            found=self._errors.summary(),
            next_action=REPLAN,
            findings=self._errors.findings,
        )

    def _report(self, error: PlanArtifactError, number: int) -> None:
        self._reported_lines.add(number)
        self._errors.add(error, number)

    def _add(self, operation: PlannedOperation, number: int) -> None:
        """Index an operation and check that it sorts after the previous one (A30, C14)."""
        key = (operation.tier, operation.operation_id)
        previous, self._previous = self._previous, key
        numeric_id = int(operation.operation_id.removeprefix("op_"), 16)
        if key <= previous:
            # The search is linear, so it runs only for errors that will be displayed.
            if self._errors.has_room and numeric_id in self.index.numbers:
                self._report(_duplicate_error(operation.operation_id, number), number)
            else:
                self._report(_order_error(key, previous, number), number)
        self.index.numbers.append(numeric_id)

    def _check_duplicates(self) -> None:
        """Report ids that recur in another tier, which the order check cannot detect (A55, C15)."""
        duplicates = find_duplicates(self.index.numbers)
        seen: set[int] = set()
        for number, numeric_id in enumerate(self.index.numbers, start=1):
            if numeric_id not in duplicates:
                continue
            if numeric_id in seen and number not in self._reported_lines:
                self._errors.add(_duplicate_error(f"op_{numeric_id:016x}", number), number)
            seen.add(numeric_id)


def _describe_line(number: int) -> str:
    return f"line {number} of {OPERATIONS_FILE}"


def _duplicate_error(operation_id: str, number: int) -> DuplicateOperationIdError:
    return DuplicateOperationIdError(
        f"Operation {operation_id} occurs more than once in the plan.",
        checked=_describe_line(number),
        expected="unique operation ids",
        found=f"{operation_id} a second time",
        next_action=REPLAN,
    )


def _order_error(key: tuple[int, str], previous: tuple[int, str], number: int) -> OperationOrderError:
    return OperationOrderError(
        f"Operation {key[1]} is out of order.",
        checked=_describe_line(number),
        expected="operations ordered by tier and id",
        found=f"tier {key[0]}, {key[1]} after tier {previous[0]}, {previous[1]}",
        next_action=REPLAN,
    )


def _parse_line(line: bytes, number: int, format_version: int) -> PlannedOperation:
    label = _describe_line(number)
    record = decode_canonical_line(strip_newline(line, label), label=label)
    try:
        operation = PlannedOperation.model_validate(record, context=DECODED)
    except ValidationError as exc:
        raise _record_error(record, exc, label) from None
    if line.count(b"[") + line.count(b"{") > MAX_VALUE_NESTING:
        _check_value_nesting(operation)
    if format_version < EXTENDED_FORMAT_VERSION and operation.needs_extended_format:
        found = (
            "a cascade, a step, peer_kinds, a peer's node id or a relationship with cardinality one and 0 peers"  # A34
        )
        raise PlanOperationInvalidError(
            f"The operation on {label} has {found}, which needs plan format {EXTENDED_FORMAT_VERSION}.",
            checked=label,
            expected=f"an operation of plan format {format_version}",
            found=found,
            next_action=REPLAN,
        )
    has_id = operation.destination_id is not None or operation.created_by is not None
    if operation.action == "update" and has_id != (format_version >= 3):
        expected = "no destination_id" if has_id else "a destination_id"
        raise PlanOperationInvalidError(
            f"The update on {label} must have {expected} in plan format {format_version}.",
            checked=label,
            expected=expected,
            found="a destination_id" if has_id else "none",
            next_action=REPLAN,
        )
    return operation


def _check_value_nesting(operation: PlannedOperation) -> None:
    """Enforce the nesting limit of single values, which is lower than the limit of a line."""
    for values in (operation.identity, operation.payload or {}):
        canonical_identity(values, kind=operation.kind)
    for reference in operation.relationships or ():
        for peer in reference.peers:
            canonical_identity(peer, kind=reference.peer_kind)


def _record_error(record: object, exc: ValidationError, label: str) -> PlanArtifactError:
    action = record.get("action") if isinstance(record, dict) else None
    if isinstance(action, str) and action not in ACTIONS:
        return UnsupportedOperationActionError(
            f"The action {short_repr(action)} on {label} is not supported.",
            checked=f"the action of {label}",
            expected=f"one of {', '.join(ACTIONS)}",
            found=short_repr(action),
            next_action="use a version that supports this action, or make a fresh plan",
        )
    problems = format_validation_error(exc)
    return PlanOperationInvalidError(
        f"The operation on {label} is invalid: {problems}.",
        checked=label,
        expected="a valid operation record",
        found=problems,
        next_action=REPLAN,
    )
