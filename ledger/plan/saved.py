"""Load a saved plan for review, using only the plan's files.

The files are verified in the same way as when the plan is applied. A plan that fails verification is still returned if
it can be parsed. Its ``problems`` attribute then lists the failures.
"""

from collections import Counter
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path, PurePosixPath

from ledger.core.errors import Finding
from ledger.plan.changes import Change, PlanContent, join_records
from ledger.plan.claims import ClaimChange
from ledger.plan.coverage import COVERAGE_ACTIONS, CoverageLine, Difference, FieldConflict
from ledger.plan.dispositions import Disposition
from ledger.plan.errors import InvalidPlanError
from ledger.plan.holds import HoldCause
from ledger.plan.ids import NodeId, TargetId
from ledger.plan.manifest import PlanManifest
from ledger.plan.model import CoverageAction, PlannedOperation, RemovedObject, collect_removed, list_deletes
from ledger.plan.read import PlanArtifact, load_plan_artifact
from ledger.plan.verify import check_contents, check_stored_plan, verify_plan

SEVERAL_EDITS_ADVICE = (
    "The edits of one object share one answer. To keep only one of them, undo the others in Infrahub, and sync again."
)


@dataclass(frozen=True, slots=True)
class PlanSummary:
    """The totals of a plan.

    Attributes:
        counts: The count of each action. ``skip`` and ``none`` are 0 without a coverage report.
        coverage_recorded: Whether the plan has a usable coverage report.
        delete_operations_computed: Whether planning looked for objects that exist only at the destination.
        operations_count: The number of creates, updates and deletes.
        tiers: The number of tiers.
        deletes: The number of executed deletes. Any other ``remove`` is only recorded.
        removed: The number of objects that they remove, cascades included.
    """

    counts: dict[str, int]
    coverage_recorded: bool
    delete_operations_computed: bool
    operations_count: int
    tiers: int
    deletes: int = 0
    removed: int = 0

    @property
    def recorded_deletes(self) -> int:
        """The number of deletes that are only recorded. Their objects stay at the destination."""
        return self.counts["remove"] - self.deletes

    @property
    def line(self) -> str:
        """All five counts, formatted as the last line of a review."""
        return format_counts(self.counts)

    @property
    def in_sync(self) -> bool:
        """Whether an apply would write nothing."""
        return not (self.counts["create"] or self.counts["update"] or self.deletes)


@dataclass(frozen=True, slots=True)
class Resource:
    """One object in a review: a change that writes it, a recorded delete, or only a line, as for a skipped row."""

    line: CoverageLine | None
    change: Change | None = None
    recorded_delete: PlannedOperation | None = None

    @property
    def operation(self) -> PlannedOperation | None:
        """The main operation or the recorded delete."""
        return self.change.operation if self.change else self.recorded_delete

    @property
    def steps(self) -> Sequence[PlannedOperation]:
        """The further updates of the object."""
        return self.change.steps if self.change else ()

    @property
    def has_several_edits(self) -> bool:
        """Whether an update waits because it overwrites manual edits, and those are in more than one field."""
        if self.line is None or self.line.action != "update":
            return False
        return len(self.line.undone_edits) > 1 and "manual_edit" in (self.line.hold, *self.line.hidden_holds)

    @property
    def _source(self) -> PlannedOperation | CoverageLine:
        source = self.operation or self.line
        if source is None:
            raise ValueError("a resource must have an operation or a coverage line")
        return source

    @property
    def action(self) -> CoverageAction:
        """The action as the coverage report names it."""
        return _get_coverage_action(self._source)

    @property
    def kind(self) -> str:
        """The object's kind."""
        return self._source.kind

    @property
    def identity(self) -> dict[str, object]:
        """The object's identity."""
        return self._source.identity

    @property
    def tier(self) -> int:
        """The tier of the operation or, without one, of the kind."""
        return self._source.tier

    @property
    def order(self) -> tuple[int, str]:
        """The tier and the id by which the plan stores the object."""
        return self._source.order[:2]

    @property
    def destination_id(self) -> NodeId | None:
        """The object's id at the destination, if the plan records it."""
        if self.operation is not None and self.operation.destination_id is not None:
            return self.operation.destination_id
        return self.line.destination_id if self.line else None

    @property
    def target(self) -> TargetId | None:
        """The key by which a decision names this change. None if the plan does not write the object."""
        return self.change.target if self.change else None

    @property
    def hold(self) -> HoldCause | None:
        """The rule or guard that holds this change. In a held plan, None means that it depends on a held change."""
        return self.line.hold if self.line else None

    @property
    def writes(self) -> list[PlannedOperation]:
        """The main operation and the steps, in the order in which they are applied."""
        if self.operation is None:
            return []
        return sorted([self.operation, *self.steps], key=lambda operation: operation.order)

    @property
    def cascade(self) -> Sequence[RemovedObject]:
        """The objects that an executed delete removes. It is empty for any other resource."""
        return self.change.cascade if self.change else ()

    @property
    def affected_kinds(self) -> set[str]:
        """The object's kind and those in its cascade."""
        return {self.kind, *(item.kind for item in self.cascade)}

    @property
    def differences(self) -> Mapping[str, Difference]:
        """The changed fields that the coverage report lists."""
        return self.line.differences if self.line else {}

    @property
    def conflicts(self) -> Sequence[FieldConflict]:
        """The values that differ from those of their owners."""
        return self.line.conflicts if self.line else ()

    @property
    def protected(self) -> Mapping[str, list[str]]:
        """The owners of the protected values that the plan overwrites, by field."""
        return self.line.protected if self.line else {}

    @property
    def is_branch_agnostic(self) -> bool:
        """Whether the plan is for a branch, but this write takes effect on all of them."""
        return self.target is not None and self.line is not None and self.line.is_branch_agnostic

    @property
    def reason(self) -> str | None:
        """Why the object is skipped, or a note for the reviewer."""
        return self.line.reason if self.line else None

    @property
    def disposition(self) -> Disposition | None:
        """The disposition of an object that the plan skips, or whose delete is only recorded."""
        if self.recorded_delete is not None:
            return "left_alone"
        return self.line.disposition if self.line else None

    @property
    def blocker(self) -> str:
        """What blocks the delete of a skipped object. It is empty for any other resource."""
        return (self.line.blocker or "") if self.line else ""

    @property
    def due_at(self) -> str | None:
        """When the object is due, if its delete waits for a grace period. See ``CoverageLine``."""
        return self.line.due_at if self.line else None

    @property
    def is_skipped_delete(self) -> bool:
        """Whether the object's delete is blocked or postponed. A review has sections for those."""
        return bool(self.blocker or self.due_at)

    @property
    def has_problem(self) -> bool:
        """Whether the object is skipped for one of the plan's problems."""
        return self.line is not None and self.line.problem is not None


def _get_coverage_action(record: PlannedOperation | CoverageLine) -> CoverageAction:
    return "remove" if record.action == "delete" else record.action


def list_resources(operations: Sequence[PlannedOperation], coverage: Sequence[CoverageLine]) -> list[Resource]:
    """Return the objects of a review, which shows no claims. Those with an operation come first, in stored order."""
    content = join_records(operations, coverage)
    resources = [Resource(change.line, change) for change in content.changes]
    lines = {line.operation_id: line for line in content.other_lines}
    resources += [Resource(lines.get(item.operation_id), recorded_delete=item) for item in content.recorded_deletes]
    resources.sort(key=lambda resource: resource.order)
    return resources + [Resource(line) for line in content.other_lines if line.operation_id is None]


@dataclass(frozen=True)
class SavedPlan:
    """A plan loaded for review.

    Attributes:
        run_dir: The run directory.
        artifact: The parsed manifest and operations.
        coverage: The changed lines of the coverage report, or None if it is absent or invalid.
        problems: The verification failures. An apply refuses a plan that has any.
        claims: The changed claims, or None if they are absent or invalid.
    """

    run_dir: Path
    artifact: PlanArtifact
    coverage: tuple[CoverageLine, ...] | None
    problems: tuple[Finding, ...]
    claims: Collection[ClaimChange] | None = None

    @property
    def content(self) -> PlanContent:
        """The changes, as far as the files are valid."""
        return join_records(self.operations, self.coverage, self.claims)

    @property
    def manifest(self) -> PlanManifest:
        """The plan's manifest."""
        return self.artifact.manifest

    @property
    def operations(self) -> Sequence[PlannedOperation]:
        """All operations, recorded deletes included, in stored order."""
        return self.artifact.operations

    @cached_property
    def unlisted(self) -> Counter[str]:
        """The skipped objects that this copy of the plan only counts, as in ``CoverageRecord.unstored``."""
        if self.manifest.coverage is None or any(line.unstored for line in self.coverage or ()):
            return Counter()
        return Counter(self.manifest.coverage.unstored)

    @cached_property
    def summary(self) -> PlanSummary:
        """The plan's totals."""
        # Without a coverage report, only the objects that have an operation can be counted.
        records = self.coverage or [operation for operation in self.operations if operation.step is None]
        counts = Counter(_get_coverage_action(record) for record in records)
        counts["none"] += self.artifact.unchanged_counts.total()
        counts["skip"] += self.unlisted.total()
        return PlanSummary(
            counts={action: counts[action] for action in COVERAGE_ACTIONS},
            coverage_recorded=self.coverage is not None,
            delete_operations_computed=self.manifest.delete_operations_computed,
            operations_count=len(self.operations),
            tiers=len({operation.tier for operation in self.operations}),
            deletes=len(list_deletes(self.operations)),
            removed=len(collect_removed(self.operations)),
        )

    @property
    def kinds(self) -> list[str]:
        """The sorted kinds in the plan, including those without source rows."""
        extracted = {PurePosixPath(record.path).stem for record in self.manifest.source_snapshot}
        covered = {line.kind for line in self.coverage or ()}
        covered.update(kind for kind, _ in self.artifact.unchanged_counts)
        covered.update(item.kind for item in collect_removed(self.operations).values())
        return sorted(extracted | covered | {operation.kind for operation in self.operations})

    def resources(self, kind: str | None = None, *, unchanged: bool = True) -> tuple[Resource, ...]:
        """Return all resources, or those that affect ``kind``, in the order of :func:`list_resources`.

        ``unchanged=False`` leaves out those with nothing to review, which are slow to load for a large inventory.
        """
        lines = [*(self.coverage or ()), *(self.artifact.unchanged if unchanged else ())]
        resources = list_resources(self.operations, lines)
        return tuple(resource for resource in resources if kind is None or kind in resource.affected_kinds)


def read_saved_plan(run_dir: Path) -> SavedPlan:
    """Load and verify the plan of a run for review, without writing anything.

    Raises:
        PlanArtifactError: The plan is missing, incomplete, unreadable or in an unknown format.
    """
    artifact = load_plan_artifact(run_dir)
    failures = verify_plan(artifact=artifact.raw, run_id=run_dir.absolute().name, config_version=None)
    return _build_saved_plan(artifact, [*failures, *check_contents(artifact)])


def verify_stored_plan(artifact: PlanArtifact) -> SavedPlan:
    """Verify the ledger's copy of a plan for review."""
    raw = artifact.raw
    problems = check_stored_plan(raw.manifest_bytes, artifact.lines, raw.iter_stored_coverage(), raw.claims_lines or ())
    return _build_saved_plan(artifact, problems)


def _build_saved_plan(artifact: PlanArtifact, problems: Sequence[Finding]) -> SavedPlan:
    coverage, claims = None, None
    with suppress(InvalidPlanError):  # The damage is among the problems.
        coverage = artifact.coverage
    with suppress(InvalidPlanError):
        claims = artifact.claims
    return SavedPlan(artifact.raw.run_dir, artifact, coverage, tuple(problems), claims)


def format_counts(counts: Mapping[str, int]) -> str:
    """Format counts as ``3 create · 1 update · 0 remove · 2 skip · 40 none``."""
    return " · ".join(f"{counts.get(action, 0):,} {action}" for action in COVERAGE_ACTIONS)
