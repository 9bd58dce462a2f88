"""Find the merged runs that were accepted under weaker rules than the default branch's rules (ADR 0051).

Suppose that every change to ``main`` requires approval, but ``staging`` is configured without that rule. A run writes
to ``staging``, and somebody merges the branch. The run's changes are now on ``main``, although they were never checked
against the rules of ``main``.
"""

from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from typing import Any, NamedTuple

from ledger.events.bodies.policy import PolicyChanged
from ledger.events.catalog import START_KINDS, EventKind
from ledger.lifecycle.policy_comparison import list_weaker_settings
from ledger.lifecycle.run import Run
from ledger.store.changes import Selection
from ledger.store.history import RecordedMerge
from ledger.store.ledger import Ledger


class WeakerSetting(NamedTuple):
    """The value of a setting under which a run was admitted, and the default branch's stricter value."""

    name: str
    admitted: Any
    required: Any


class WeakerRun(NamedTuple):
    """A run that bypassed some settings of the default branch through a merge."""

    run: Run
    merge: RecordedMerge
    settings: Sequence[WeakerSetting]


class MergedRunCheck:
    """Compares the runs that were merged in a period with the policy of the branch that they were merged into."""

    def __init__(
        self, ledger: Ledger, binding_id: int, merges: Mapping[int, Sequence[RecordedMerge]], kinds: Collection[str]
    ) -> None:
        self._ledger = ledger
        self._binding_id = binding_id
        self._merges = merges  # By the binding of their branch, whose name can be used again.
        self._node_kinds = kinds

    @classmethod
    async def load(cls, ledger: Ledger, selection: Selection) -> MergedRunCheck:
        """Read the merges of the selected period."""
        binding_id = selection.binding.id
        merges = defaultdict(list)
        for merge in await ledger.history.list_merges(binding_id):
            if selection.includes_position(merge.position):
                merges[merge.branch_binding_id].append(merge)
        kinds = await ledger.history.list_node_kinds([binding_id]) if merges else []
        return cls(ledger, binding_id, merges, kinds)

    async def check(self, run: Run) -> WeakerRun | None:
        """Return the weaker settings of a run, or None if it has none or was not merged in the period."""
        merge = self._find_merge(run)
        if merge is None:
            return None
        references = await self._list_policies_at_merge(merge)
        settings: list[WeakerSetting] = []
        for policy in await self._list_admitting_policies(run, merge):
            for reference in references:
                for name in list_weaker_settings(policy, reference, source=run.source, node_kinds=self._node_kinds):
                    setting = WeakerSetting(name, getattr(policy, name), getattr(reference, name))
                    if setting not in settings:
                        settings.append(setting)
        return WeakerRun(run, merge, settings) if settings else None

    def _find_merge(self, run: Run) -> RecordedMerge | None:
        for merge in self._merges.get(run.outcome_binding_id, ()):
            if run.proposal is not None:  # A proposal has a branch to itself.
                return merge
            if any(merge.opened_position <= position <= merge.head_position for position in list_admissions(run)):
                return merge
        return None

    async def _list_admitting_policies(self, run: Run, merge: RecordedMerge) -> list[PolicyChanged]:
        # Every branch is written to directly. What counts is how its writes have reached the default branch.
        deliver = "proposed_change" if merge.proposal_id else "direct"
        policies = []
        for position in list_admissions(run):
            _, policy = await self._ledger.policies.get_last(run.binding_id, until=position)
            policies.append(policy.model_copy(update={"deliver": deliver}))
        return policies

    async def _list_policies_at_merge(self, merge: RecordedMerge) -> list[PolicyChanged]:
        """Return all policies in force between the merge and its recording, which can happen much later."""
        policies = []
        until = merge.position
        while True:
            position, policy = await self._ledger.policies.get_last(self._binding_id, until=until)
            since = await self._ledger.events.get_recorded_at(self._binding_id, position)
            policies.append(policy)
            if since is None or since <= merge.merged_at:
                return policies
            until = position - 1


def list_admissions(run: Run) -> list[int]:
    """Return the positions of a run's admissions, in the log to which the run was committed.

    For a proposal, that is the default branch's log.
    """
    kinds = {*START_KINDS, EventKind.DELIVERY_STARTED}
    return [step.position for step in run.timeline if step.kind in kinds]
