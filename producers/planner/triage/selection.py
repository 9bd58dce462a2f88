"""Implement ``--only``, which limits a plan to certain kinds and named objects.

The planner first plans every object, and runs its safety checks on the full plan. A :class:`Selection` then reduces the
plan to the selected changes and their dependencies. For example, ``--only "sw1 / eth0"`` also creates device sw1 if the
device is new.

Two types of dependency are never added: deleting an unselected object, and releasing ownership of an unselected object.
A selected change with such a dependency is skipped. Earlier requests for other objects are left unchanged.
"""

from collections.abc import Set
from dataclasses import replace
from functools import cached_property
from itertools import chain

from ledger.plan.changes import Change, PlanContent
from ledger.plan.coverage import CoverageLine
from ledger.plan.describe import format_object
from ledger.plan.ids import TargetId
from ledger.plan.model import collect_removed
from ledger.plan.split import drop_unwritten_links, find_dependents, find_prerequisites, skip_changes
from producers.planner.model import ComputedPlan, Matches, PlanningContext
from producers.planner.triage.earlier_changes import EarlierChanges
from producers.planner.triage.named_objects import find_named_objects, get_line_key


class Selection:
    """The kinds and objects that ``PlanOptions.only`` names.

    Attributes:
        named: The objects of each term that is not a kind. The list is empty if neither side has a matching object.

    Raises:
        UsageError: A term fits several unrelated objects.
    """

    def __init__(self, context: PlanningContext, matches: Matches) -> None:
        self._context = context
        self._kinds: set[str] = set()
        names = []
        for term in context.options.only:
            if term in context.schema.kinds:
                self._kinds.update(context.schema.concrete_kinds(term))
            else:
                names.append(term)
        self.named = find_named_objects(context, matches, names)
        self._objects = list(chain.from_iterable(self.named.values()))
        self._line_keys = {key for item in self._objects for key in item.line_keys}

    def selects(self, change: Change) -> bool:
        """Return whether the object of a change is selected."""
        return change.kind in self._kinds or change.target in self._line_keys

    def _selects_line(self, line: CoverageLine) -> bool:
        return line.kind in self._kinds or get_line_key(line) in self._line_keys

    # The new plan

    def narrow_problems(self, computed: ComputedPlan) -> ComputedPlan:
        """Return a plan with only the problems that affect selected objects. Only their own errors refuse the plan."""
        matches = computed.matches
        records = {record for record in matches.unidentified if record.kind in self._kinds}
        records.update(row.record for row in matches.rows if row.kind in self._kinds)
        records.update(item.record for item in self._objects if item.record is not None)
        return replace(
            computed,
            coverage=[line for line in computed.coverage if self._selects_line(line)],
            findings=computed.problems.list_errors(among=records),
            unwritable=[item for item in computed.unwritable if item.record in records],
            problems=computed.problems.narrow(records),
        )

    def narrow_changes(self, full: PlanContent) -> PlanContent:
        """Return the selected changes and their dependencies, with the lines of the other selected objects."""
        selected = {change.target for change in full.changes if self.selects(change)}
        releases = [change for change in full.changes if change.starts_grace_period]
        selected.update(find_dependents(releases, selected))  # They stand for the cascade of a selected delete.
        skipped = self._find_skipped(full, selected)
        waiting = full.targets.intersection(self.left_waiting)
        held = {target: skipped[target] for target in (*waiting, *find_dependents(full.changes, waiting))}
        content = skip_changes(full, held, "held")
        content = skip_changes(content, skipped, "left_alone")
        included = find_prerequisites(content.changes, selected - skipped.keys())
        included |= self._find_following_claims(content, included)
        changes = drop_unwritten_links(content, [change for change in content.changes if change.target in included])
        return content.select(changes, [line for line in content.other_lines if self._selects_line(line)])

    def _find_skipped(self, content: PlanContent, selected: Set[TargetId]) -> dict[TargetId, str]:
        """Return why some changes are left out of this pass, even if a selected change depends on them, by target."""
        removals = self._describe_unselected_removals(content, selected)
        waiting = {target: self.left_waiting[target] for target in content.targets.intersection(self.left_waiting)}
        obstacles = removals | {target: f"a change that waits in run {run_id}" for target, run_id in waiting.items()}

        reasons = dict(removals)  # The description of a removal also serves as its reason.
        for target, run_id in waiting.items():
            reasons[target] = f"it waits in run {run_id}, along with changes that are not selected"
        for dependent, obstacle in find_dependents(content.changes, obstacles).items():
            reasons[dependent] = f"it needs {obstacles[obstacle]}"
        return reasons

    def _describe_unselected_removals(self, content: PlanContent, selected: Set[TargetId]) -> dict[TargetId, str]:
        """Describe each unselected release and delete, by target. Selecting a delete also selects its cascade."""
        deletes = content.deletes
        cascaded = collect_removed([delete for delete in deletes if delete.target in selected])
        descriptions = {}
        for change in content.changes:
            is_selected = change.target in selected or change.target in cascaded
            if not is_selected and change.claim and self._context.claims.is_release(change.claim):
                descriptions[change.target] = (
                    f"the release of ownership of {change.kind} {change.target}, which is not selected"
                )
        for delete in deletes:
            if delete.target not in selected:
                name = format_object(delete.kind, delete.identity)
                descriptions[delete.target] = f"the delete of {name}, which is not selected"
        return descriptions

    def _find_following_claims(self, content: PlanContent, targets: Set[TargetId]) -> set[TargetId]:
        """Return the claims on other objects that merely record what the changes ``targets`` do to those objects.

        Examples are the claims on the interfaces of a device that is renamed or deleted.
        """
        removed = collect_removed([delete for delete in content.deletes if delete.target in targets])
        following = set()
        for change in content.changes:
            if change.claim is None:
                continue
            is_plain_claim = change.operation_line is None and not self._context.claims.is_release(change.claim)
            needs_only_targets = bool(change.needs) and set(change.needs) <= targets
            if change.target in removed or (is_plain_claim and needs_only_targets):
                following.add(change.target)
        return following

    # Earlier requests

    @cached_property
    def _runs_to_keep(self) -> Set[str]:
        """The waiting runs that this pass leaves alone, because they have an unselected change with dependencies.

        Withdrawing a change also withdraws its dependents, and this pass would not request an unselected dependent
        again.
        """
        dependents = [item for item in self._context.ledger.decisions.waiting if item.change.needs]
        return {item.approval.run_id for item in dependents if not self.selects(item.change)}

    @cached_property
    def left_waiting(self) -> dict[TargetId, str]:
        """The run id of each change or claim in the runs that this pass leaves alone, by target."""
        waiting = self._context.ledger.decisions.list_waiting_items()
        return {item.target: item.approval.run_id for item in waiting if item.approval.run_id in self._runs_to_keep}

    def select_earlier_changes(self, narrowed: PlanContent) -> EarlierChanges:
        """Return the earlier changes that a pass with the ``narrowed`` plan may withdraw.

        These are the waiting writes that are selected or are in the plan, and the selected claims. Such a pass never
        ends a rejection.
        """
        decisions, targets = self._context.ledger.decisions, narrowed.targets
        writes = [item for item in decisions.waiting if item.approval.run_id not in self._runs_to_keep]
        claims = [item for item in decisions.waiting_claims if item.approval.run_id not in self._runs_to_keep]
        return EarlierChanges(
            [item for item in writes if item.target in targets or self.selects(item.change)],
            [item for item in claims if self.selects(item.change)],
        )
