"""Reading and verifying the coverage report.

Reviewers see the coverage report, but the writer applies the operations. The two must agree, or an update could be
displayed with one value and written with another.
"""

from __future__ import annotations

import hashlib
import json
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any

from ledger.core.errors import Finding
from ledger.plan.artifact.steps import get_step_values, group_steps, merge_steps
from ledger.plan.format.asserted import observed_values
from ledger.plan.format.canonical import canonical_json_bytes, object_key, same_bytes
from ledger.plan.format.coverage import (
    COVERAGE_ACTIONS,
    CoverageLine,
    coverage_error,
    decode_coverage_line,
    duplicate_resource_error,
)
from ledger.plan.format.decode import MAX_LINE_BYTES, FindingList
from ledger.plan.format.describe import format_name
from ledger.plan.format.duplicates import find_duplicates, new_uint64_array
from ledger.plan.format.errors import CoverageInvalidError, PlanArtifactError
from ledger.plan.format.layout import COVERAGE_FILE, MANIFEST_FILE, REPLAN, short_repr
from ledger.plan.format.model import PlannedOperation
from ledger.plan.storage.private_copy import PrivateCopy

_MAX_REFERENCES = 20


def read_coverage(coverage: bytes | PrivateCopy) -> tuple[CoverageLine, ...]:
    """Load all lines of ``plan/coverage.jsonl`` into memory.

    Raises:
        CoverageInvalidError: Lines are malformed or out of order, or a resource has two actions.
    """
    reader = _CoverageReader(coverage)
    lines = tuple(reader)
    if reader.errors.total:
        raise CoverageInvalidError(
            f"The file {COVERAGE_FILE} contains invalid lines.",
            checked=COVERAGE_FILE,
            expected="valid, ordered lines with one action per resource",
            found=reader.errors.summary(),
            next_action=REPLAN,
            findings=reader.errors.findings,
        )
    return lines


def iter_update_records(lines: Iterable[bytes]) -> Iterator[dict[str, Any]]:
    """Yield the decoded records of the updates among verified lines."""
    return (json.loads(line) for line in lines if line.startswith(_LINE_PREFIX + b'update"'))


def read_observed_values(lines: Iterable[bytes]) -> dict[str, dict[str, Any]]:
    """Return the previous values of the changed fields of each updated node, by node id, from verified lines."""
    observed: dict[str, dict[str, Any]] = {}
    for record in iter_update_records(lines):
        observed.setdefault(record["destination_id"], {}).update(observed_values(record))
    return observed


def describe_origin(lines: Iterable[bytes], operation: PlannedOperation) -> str:
    """Return an operation's place in its document and the entries that it refers to, or "" if it has none (S80)."""
    peers = {object_key(*peer): item.field for item in operation.relationships or () for peer in item.typed_peers}
    origin, references = "", []
    for record in (json.loads(line) for line in lines if b'"origin":' in line or b'"client_id":' in line):
        client_id, node_id = record.get("client_id"), record.get("destination_id")
        if "origin" in record and (operation.created_by or operation.target) in (record.get("operation_id"), node_id):
            origin = record["origin"] + (f", client id {client_id}" if client_id else "")
        if client_id and (field := peers.get(object_key(record["kind"], record["identity"]))):
            references.append(f"{field} is {record['kind']} {node_id or 'from this run'} (plan reference #{client_id})")
    return origin and f"At {'; '.join([origin, *references[:_MAX_REFERENCES]])}."


def verify_coverage(coverage: PrivateCopy, operations: Sequence[PlannedOperation]) -> list[Finding]:
    """Return the findings about lines that are invalid or contradict the operations.

    Both arguments are streamed, so ``operations`` must be in stored order.
    """
    reader = _CoverageReader(coverage)
    matcher = _OperationMatcher(operations, reader.errors)
    for line in reader:
        # Matching needs sorted input. The reader has already reported a wrong order.
        if reader.in_order:
            matcher.match(line)
    if reader.in_order:
        matcher.finish()
    return reader.errors.findings


def compare_coverage(lines: Sequence[CoverageLine], operations: Iterable[PlannedOperation]) -> tuple[Finding, ...]:
    """Return the contradictions between decoded coverage lines and operations, given in any order."""
    errors = FindingList()
    matcher = _OperationMatcher(sorted(operations, key=lambda item: (item.tier, item.operation_id)), errors)
    for line in sorted(lines, key=lambda line: line.order):
        matcher.match(line)
    matcher.finish()
    return tuple(errors.findings)


class _CoverageReader:
    """A single pass over a coverage file that yields valid lines and collects findings in ``errors``."""

    def __init__(self, coverage: bytes | PrivateCopy) -> None:
        self._copy = coverage if isinstance(coverage, PrivateCopy) else PrivateCopy(coverage)
        self._hashes = new_uint64_array()
        self.errors = FindingList()
        self.in_order = True

    def __iter__(self) -> Iterator[CoverageLine]:
        previous = (-1, "", -1)
        for number, raw in enumerate(self._copy.iter_bounded_lines(MAX_LINE_BYTES), start=1):
            label = f"{COVERAGE_FILE} line {number}"
            try:
                line = decode_coverage_line(raw, label)
            except PlanArtifactError as exc:
                self.errors.add(exc, number)
                if self.errors.limit_reached:
                    return
                self._hashes.append(number)
                continue
            order = line.order
            if order < previous and self.in_order:
                message = f"Line {number} of {COVERAGE_FILE} is out of order."
                self.errors.add(coverage_error(message, label, "order by tier and id", "another order"), number)
                self.in_order = False
            previous = order
            self._hashes.append(int.from_bytes(hashlib.sha256(line.resource).digest()[:8]))
            yield line
        self._check_duplicates()

    def _check_duplicates(self) -> None:
        """Re-read the lines with equal hashes and report resources that occur twice (H5)."""
        duplicates = find_duplicates(self._hashes)
        if not duplicates:
            return
        seen: dict[bytes, CoverageLine] = {}
        for number, raw in enumerate(self._copy.iter_bounded_lines(MAX_LINE_BYTES), start=1):
            if self._hashes[number - 1] not in duplicates or not self.errors.has_room:
                continue
            try:
                line = decode_coverage_line(raw, COVERAGE_FILE)
            except PlanArtifactError:
                continue  # Reported in the first pass.
            first = seen.setdefault(line.resource, line)
            if first is not line:
                self.errors.add(duplicate_resource_error(first, line), number)


class _OperationMatcher:
    """A merge join of coverage lines and operations, both sorted by tier and id. Steps have no line of their own."""

    def __init__(self, operations: Sequence[PlannedOperation], errors: FindingList) -> None:
        self._steps = group_steps(operations)
        self._operations = (operation for operation in operations if operation.step is None)
        self._errors = errors
        self._next = next(self._operations, None)
        self._matched = ""
        self._number = 0

    def match(self, line: CoverageLine) -> None:
        """Compare the next line with its operation, if it has one."""
        self._number += 1
        if line.operation_id is None:
            return
        while self._next is not None and (self._next.tier, self._next.operation_id) < (line.tier, line.operation_id):
            self._skip(self._next)
        if self._next is not None and (self._next.tier, self._next.operation_id) == (line.tier, line.operation_id):
            self._compare(line, self._next)
            self._matched = line.operation_id
            self._next = next(self._operations, None)
        elif line.operation_id == self._matched:
            self._report(line.operation_id, "one coverage line", "more than one line")
        else:
            self._report(line.operation_id, "an operation with that id and tier", "an unexpected line")

    def finish(self) -> None:
        """Report the remaining operations, which have no line."""
        while self._next is not None:
            self._skip(self._next)

    def _skip(self, operation: PlannedOperation) -> None:
        self._report(operation.operation_id, "one coverage line in the same tier", "no line")
        self._next = next(self._operations, None)

    def _report(self, operation_id: str, expected: str, found: str) -> None:
        message = f"The coverage report has {found} for operation {operation_id}."
        self._errors.add(
            coverage_error(message, f"coverage of operation {operation_id}", expected, found), self._number
        )

    def _compare(self, line: CoverageLine, operation: PlannedOperation) -> None:
        """Report differences without their values, which may be secret."""
        if operation.destination_id not in (None, line.destination_id):
            self._report(operation.operation_id, "the operation's destination_id", "the wrong destination_id")
        if operation.action == "delete":
            return
        steps = self._steps.get(operation.target, [])
        if operation.action == "update":
            for step in steps:
                for name in sorted(get_step_values(step, operation).keys() - line.differences.keys()):
                    self._report(step.operation_id, "an observed value", f"no observed value of {format_name(name)}")
        final = merge_steps(operation, steps)
        for name, difference in line.differences.items():
            if not _writes_value(final, name, difference.desired):
                self._report(operation.operation_id, "the operation's value", f"the wrong value of {format_name(name)}")


def _writes_value(operation: PlannedOperation, name: str, desired: Any) -> bool:
    payload = operation.payload or {}
    if name in payload:
        return same_bytes(payload[name], desired)
    reference = next((reference for reference in operation.relationships or () if reference.field == name), None)
    if reference is None:
        return False
    if reference.cardinality == "one":
        return same_bytes(reference.value, desired)
    # Peers are a set, so the coverage line may list them in any order.
    peers = set(map(canonical_json_bytes, reference.value))
    return isinstance(desired, list) and set(map(canonical_json_bytes, desired)) == peers


_LINE_PREFIX = b'{"action":"'
"""The start of every canonical coverage line, because ``action`` sorts first."""


@dataclass(frozen=True, slots=True)
class CoverageProblem:
    """A mismatch between the coverage file and the manifest."""

    expected: str
    found: str


def check_coverage_digest(recorded: Any, coverage: PrivateCopy | None) -> CoverageProblem | None:
    """Compare the coverage file with the manifest's ``coverage`` value, and return the mismatch, if any.

    Pass None for an absent value or file. A plan may lack both.
    """
    if recorded is None and coverage is None:
        return None
    if recorded is None:
        return CoverageProblem(f"no {COVERAGE_FILE}", f"a file that is not listed in {MANIFEST_FILE}")
    if not isinstance(recorded, dict):
        return CoverageProblem("a digest and counts", short_repr(recorded))
    expected = f"{COVERAGE_FILE} with digest {short_repr(recorded.get('digest'))} and the recorded counts"
    if coverage is None:
        return CoverageProblem(expected, "no such file")
    digest = coverage.digest(b"")
    if digest != recorded.get("digest"):
        return CoverageProblem(expected, f"digest {digest}")
    counts = count_actions(coverage)
    if counts is None:
        return CoverageProblem(expected, "an incomplete line or an unknown action")
    # Check the types too, because True == 1.
    recorded_counts = recorded.get("counts")
    if (
        not isinstance(recorded_counts, dict)
        or {**recorded_counts} != counts
        or any(type(n) is not int for n in recorded_counts.values())
    ):
        return CoverageProblem(expected, f"the counts {', '.join(f'{name} {n}' for name, n in counts.items())}")
    return None


class ActionCounter:
    """A counter of coverage lines by action, which does not decode them."""

    def __init__(self) -> None:
        self._counts: Counter[bytes] = Counter()

    def add(self, line: bytes) -> None:
        """Count one line, given with its newline."""
        start = len(_LINE_PREFIX)
        well_formed = line.startswith(_LINE_PREFIX) and line.find(b"\n") == len(line) - 1
        self._counts[line[start : line.find(b'"', start)] if well_formed else b"?"] += 1

    def counts(self) -> dict[str, int] | None:
        """Return the count of each action, or None if any line had no known action."""
        counts: dict[str, int] = {action: self._counts[action.encode()] for action in COVERAGE_ACTIONS}
        return counts if sum(counts.values()) == self._counts.total() else None


def count_actions(coverage: PrivateCopy) -> dict[str, int] | None:
    """Return the count of each action in a file, or None if any line has no known action."""
    counter = ActionCounter()
    for line in coverage.iter_bounded_lines(MAX_LINE_BYTES):
        counter.add(line)
    return counter.counts()
