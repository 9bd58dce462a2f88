"""Computation of operations and coverage from the objects of both sides, without I/O."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field

from diffsync.enum import DiffSyncFlags

from ledger.core.errors import Finding
from ledger.plan.format.canonical import canonical_json_text
from ledger.plan.format.coverage import CoverageLine, Providers
from ledger.plan.format.model import PlannedOperation
from producers.diff.compare import ObjectDiff, Side, compare
from producers.diff.coverage import CoverageBuilder
from producers.diff.drafts import (
    Draft,
    draft_delete,
    draft_operation,
    encode_desired_fields,
    get_observed_values,
    warn_about_ineffective_updates,
)
from producers.diff.ordering import compute_kind_tiers, compute_operation_tiers, report_cycles
from producers.diff.peer_index import PeerIndex
from producers.diff.resolution import resolve_records
from producers.diff.row_checks import (
    check_ambiguous,
    check_collisions,
    check_drafts,
    check_duplicates,
    check_values_without_identity,
)
from producers.diff.tiers import Tiers
from producers.errors import PlanRefusedError, SkippedPeerError
from producers.extract.destination import DestinationSide
from producers.extract.mapping import CompiledMapping
from producers.extract.records import ObservedRecord, SourceRecord


@dataclass(slots=True)
class ComputedPlan:
    """A plan before it is written. ``findings`` are the errors of skipped rows."""

    operations: list[PlannedOperation] = field(default_factory=list)
    coverage: list[CoverageLine] = field(default_factory=list)
    findings: list[Finding] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)
    delete_operations_computed: bool = True
    deferred_references: int = 0


class Planner:
    """The computation of one plan.

    Args:
        name: The sync's name, for error messages.
        mapping: The compiled mapping.
        records: The source records.
        destination: The destination objects.
        flags: The configuration's diffsync flags.
        continue_on_error: Skip invalid rows and their dependants instead of failing.
        providers: The names of both adapters.
        progress: Called with a phase, the number done and the total.
    """

    def __init__(
        self,
        *,
        name: str,
        mapping: CompiledMapping,
        records: list[SourceRecord],
        destination: DestinationSide,
        flags: DiffSyncFlags,
        continue_on_error: bool,
        providers: Providers,
        progress: Callable[[str, int, int], None],
    ) -> None:
        self._name = name
        self._mapping = mapping
        self._records = records
        self._destination = destination
        self._flags = flags
        self._continue_on_error = continue_on_error
        self._progress = progress
        self._kind_tiers = compute_kind_tiers(mapping)
        self._lines = CoverageBuilder(mapping, destination, providers, self._kind_tiers)
        self._index = PeerIndex(records, mapping, destination)
        self._drafts: list[Draft] = []
        self._unchanged: list[tuple[SourceRecord, ObservedRecord]] = []
        self._deletes: list[tuple[ObservedRecord, PlannedOperation]] = []
        self._result = ComputedPlan(delete_operations_computed=not flags & DiffSyncFlags.SKIP_UNMATCHED_DST)

    def compute(self) -> ComputedPlan:
        """Return the plan.

        Raises:
            PlanRefusedError: Some rows cannot be planned and ``continue_on_error`` is off.
        """
        self._report_phase("resolving references", 0)
        resolve_records(self._records, self._mapping, self._index)
        check_duplicates(self._records, self._mapping)
        check_ambiguous(self._records, self._destination)
        check_values_without_identity(self._records, self._mapping.schema)
        self._compare()
        self._report_phase("checking operations", 0)
        check_drafts(self._drafts, self._mapping.schema)
        self._check_collisions()
        self._warn_about_null_references()
        self._result.warnings += warn_about_ineffective_updates(self._drafts)
        tiers = self._order()
        self._raise_for_errors()
        self._report_phase("ordering operations", len(self._drafts))
        self._emit(tiers)
        self._report_deferred_references()
        return self._result

    def _report_phase(self, name: str, done: int) -> None:
        self._progress(name, done, len(self._records))

    def _compare(self) -> None:
        desired: dict[str, dict[str, dict[str, str]]] = {kind: {} for kind in self._mapping.kinds}
        by_object: dict[tuple[str, str], SourceRecord] = {}
        for record in self._records:
            if record.is_comparable and (record.kind, record.identity_text) not in by_object:
                by_object[record.kind, record.identity_text] = record
                desired[record.kind][record.identity_text] = encode_desired_fields(record)
        diffs = compare(
            Side("source", desired),
            Side("destination", {kind: self._encode_observed(kind) for kind in self._mapping.kinds}),
            kinds=self._mapping.kinds,
            flags=self._flags,
            progress=lambda done, total: self._progress("comparing", done, total),
        )
        for item in sorted(diffs, key=lambda item: (item.kind, item.identity)):
            self._add_diff(item, by_object.pop((item.kind, item.identity), None))
        for record in by_object.values():
            if self._flags & DiffSyncFlags.SKIP_UNMATCHED_SRC and not self._find_matches(record):
                record.skip_reason = "not at the destination, and diffsync_flags has SKIP_UNMATCHED_SRC"

    def _encode_observed(self, kind: str) -> dict[str, dict[str, str]]:
        """Return the comparable fields of a kind's objects, omitting objects that share an identity."""
        plan = self._mapping.kinds[kind]
        names = tuple(name for name in plan.fields if name not in plan.identifiers)
        return {
            text: {
                name: canonical_json_text(value)
                for name, value in get_observed_values(group[0], names, self._destination).items()
            }
            for text, group in self._destination.by_identity.get(kind, {}).items()
            if len(group) == 1 and self._index.is_in_scope(group[0])
        }

    def _find_matches(self, record: SourceRecord) -> list[ObservedRecord]:
        return [] if record.identity is None else self._destination.find_by_identity(record.kind, record.identity_text)

    def _add_diff(self, item: ObjectDiff, record: SourceRecord | None) -> None:
        matches = self._destination.find_by_identity(item.kind, item.identity)
        if record is None:
            # An invalid row with this identity still means that the object should exist.
            desired = self._index.find_by_identity(item.kind, item.identity)
            if not desired and (item.kind, item.identity) not in self._index.destination_peers:
                self._deletes.append((matches[0], draft_delete(matches[0])))
        elif item.change == "none":
            self._unchanged.append((record, matches[0]))
        elif len(matches) <= 1:
            observed = matches[0] if matches else None
            operation = draft_operation(record, self._mapping, observed=observed)
            self._drafts.append(Draft(record, operation, observed, item.fields))

    def _check_collisions(self) -> None:
        """Check for key collisions, ignoring rows that are already skipped."""
        drafts = [item for item in self._drafts if not (self._continue_on_error and item.record.is_skipped)]
        self._result.warnings += check_collisions(drafts, self._unchanged, self._destination, self._mapping)

    def _warn_about_null_references(self) -> None:
        """Warn that a null reference keeps its peer, because the plan format cannot clear it (P91)."""
        matched = [(draft.record, draft.observed) for draft in self._drafts if draft.observed is not None]
        kept = Counter(
            (record.entry.label, record.kind, name)
            for record, observed in [*matched, *self._unchanged]
            for name in record.null_references
            if observed.one.get(name) is not None or observed.many.get(name)
        )
        self._result.warnings += [
            f"{kind}.{name} is null in {count:,} rows of {entry} whose objects have peers there; they keep them, "
            "because a plan cannot say that a peer goes (an empty list empties a set)"
            for (entry, kind, name), count in sorted(kept.items())
        ]

    def _report_deferred_references(self) -> None:
        deferred = Counter(f"{draft.record.kind}.{name}" for draft in self._drafts for name in draft.deferred)
        self._result.deferred_references = deferred.total()
        self._result.warnings += [
            f"Another run is needed to set {name}: it is left out of {count:,} of the creates to break a cycle."
            for name, count in sorted(deferred.items())
        ]

    def _order(self) -> Tiers:
        """Return the tiers of the operations, skipping rows in mandatory cycles until none remain."""
        while True:
            self._skip_dependants()
            planned = [item for item in self._drafts if not item.record.is_skipped]
            tiers = compute_operation_tiers(planned, self._deletes, self._mapping, self._destination)
            if not report_cycles(tiers, planned):
                return tiers

    def _skip_dependants(self) -> None:
        """Skip every record that depends, directly or not, on a skipped peer that the destination lacks."""
        dependants: dict[int, list[tuple[str, SourceRecord]]] = {}
        for record in self._records:
            for name, peer in record.dependencies:
                dependants.setdefault(id(peer), []).append((name, record))
        pending = [record for record in self._records if record.is_skipped and not self._find_matches(record)]
        while pending:
            missing = pending.pop()
            for name, record in dependants.get(id(missing), ()):
                if not record.is_skipped:
                    record.skip_reason = (
                        f"{name} refers to {missing.label}, which is left out and not at the destination"
                    )
                    if not self._find_matches(record):
                        pending.append(record)

    def _raise_for_errors(self) -> None:
        findings: dict[str, Finding] = {}
        for record in self._records:
            for error in record.errors:
                # Dependants are only counted: the error to correct is the peer's.
                if self._continue_on_error or not isinstance(error, SkippedPeerError):
                    findings.update((str(finding), finding) for finding in error.findings)
        self._result.findings = list(findings.values())
        if findings and not self._continue_on_error:
            dependants = sum(1 for record in self._records if record.is_skipped and not _has_own_error(record))
            depending = f", with {dependants:,} rows that depend on them" if dependants else ""
            raise PlanRefusedError(
                f"Some rows of {self._name} cannot be planned.",
                checked=f"the rows of {self._name}{depending}",
                findings=self._result.findings,
                next_action="correct the source or the mapping, or skip these rows with --continue-on-error",
            )

    def _emit(self, tiers: Tiers) -> None:
        for draft in self._drafts:
            if not draft.record.is_skipped:
                operation = self._finalize(draft, tiers)
                self._result.operations.append(operation)
                self._result.coverage.append(self._lines.cover_change(draft, operation))
        for record, observed in self._unchanged:
            if not record.is_skipped:
                self._result.coverage.append(self._lines.cover_unchanged(record, observed))
        for observed, operation in self._deletes:
            final = operation.model_copy(update={"tier": tiers.tiers[operation.operation_id]})
            self._result.operations.append(final)
            self._result.coverage.append(self._lines.cover_delete(observed, final))
        self._result.coverage += self._cover_skipped_rows()
        if self._result.delete_operations_computed:
            self._result.coverage += self._cover_unmatched_objects()

    def _finalize(self, draft: Draft, tiers: Tiers) -> PlannedOperation:
        operation = draft.operation
        draft.deferred = tiers.deferred.get(operation.operation_id, set())
        if draft.deferred:
            deferred = frozenset(draft.deferred)
            operation = draft_operation(draft.record, self._mapping, observed=draft.observed, deferred=deferred)
        return operation.model_copy(update={"tier": tiers.tiers[operation.operation_id]})

    def _cover_skipped_rows(self) -> Iterable[CoverageLine]:
        shared = Counter((record.entry.index, record.identity_text) for record in self._records if record.identity)
        for record in self._records:
            if record.is_skipped:
                unique = record.identity is not None and shared[record.entry.index, record.identity_text] == 1
                yield self._lines.cover_skip(record, unique=unique)

    def _cover_unmatched_objects(self) -> Iterable[CoverageLine]:
        """Yield coverage for destination objects that are neither matched nor deleted."""
        for kind in self._mapping.kinds:
            for record in self._destination.get_records(kind):
                text = record.identity_text
                if record.identity is None:
                    yield self._lines.cover_unmatched(record, f"cannot be matched: {record.unidentified}")
                elif self._index.find_by_identity(kind, text):
                    continue
                elif len(self._destination.find_by_identity(kind, text)) > 1:
                    yield self._lines.cover_unmatched(record, "cannot be matched: others there have the same identity")
                elif (kind, text) in self._index.destination_peers:
                    yield self._lines.cover_peer(record, self._index.destination_peers[kind, text])


def _has_own_error(record: SourceRecord) -> bool:
    return any(not isinstance(error, SkippedPeerError) for error in record.errors)
