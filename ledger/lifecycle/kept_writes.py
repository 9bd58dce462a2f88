"""Find the writes that would undo a manual edit which a person has kept in another source's request (ADR 0048).

Suppose that NetBox and an asset sheet both ask to overwrite the serial of sw1, and that grace keeps the edit in the
request of NetBox. The sheet's request was planned before her decision, so it must lose that write before it runs.

A plan that is made after her decision may ask about the edit again, as a document does. The line of such a write names
her run in ``overridden_keeps``. The planner and the writer both use this module, so they agree about those runs.
"""

from collections import defaultdict
from collections.abc import Hashable, Iterable, Iterator

from ledger.lifecycle.approvals import Approval
from ledger.lifecycle.held_changes import HeldChange, list_held_changes
from ledger.plan.canonical import canonical_json_text
from ledger.plan.changes import Change
from ledger.plan.coverage import DELETION, CoverageLine
from ledger.plan.ids import TargetId
from ledger.plan.read import PlanArtifact
from ledger.plan.split import find_dependents


class KeptWrites:
    """The writes that people have declined in order to keep manual edits."""

    def __init__(self, keeps: Iterable[HeldChange]) -> None:
        self._run_ids: dict[Hashable, set[str]] = defaultdict(set)
        for held in keeps:
            if held.change.line is not None:
                for effect in _iter_effects(held.change.line):
                    self._run_ids[effect].add(held.approval.run_id)

    def list_runs(self, line: CoverageLine) -> list[str]:
        """Return the runs that keep an edit which the write of a line would undo in the same way."""
        run_ids: set[str] = set()
        for effect in _iter_effects(line):
            run_ids.update(self._run_ids.get(effect, ()))
        return sorted(run_ids)

    def find_unaware(self, changes: Iterable[Change]) -> dict[TargetId, str]:
        """Return the changes that were planned without knowing of such a keep, each with the keep's run id."""
        unaware = {}
        for change in changes:
            if change.line is None or change.operation is None:
                continue
            for run_id in self.list_runs(change.line):
                if run_id not in change.line.overridden_keeps:
                    unaware[change.target] = run_id
        return unaware


def list_writes_stopped_by_keeps(
    approval: Approval, artifact: PlanArtifact, keeps: Iterable[HeldChange]
) -> list[HeldChange]:
    """Return the creates and updates of a request that would undo a kept edit, or depend on one that would."""
    changes = artifact.content.changes
    unaware = KeptWrites(keeps).find_unaware(changes)
    stopped = unaware.keys() | find_dependents(changes, unaware).keys()
    held_changes = list_held_changes(approval, artifact)
    return [held for held in held_changes if held.target in stopped and held.change.action != "delete"]


def _iter_effects(line: CoverageLine) -> Iterator[Hashable]:
    """Yield what a write does to manual edits, in a form that is the same for every source."""
    if DELETION in line.undone_edits:
        yield DELETION, line.operation_id
        if line.recreates is not None:
            yield DELETION, line.recreates
    for name in line.undone_edits:
        if difference := line.differences.get(name):
            yield line.destination_id, name, canonical_json_text([difference.observed, difference.desired])
            yield from _iter_link_effects(line, name)


def _iter_link_effects(line: CoverageLine, name: str) -> Iterator[Hashable]:
    """Yield each link that a write adds or removes. Sources can map either end of a link, so it has no direction."""
    if name not in line.new_peer_ids:
        return
    before, after = set(line.peer_ids.get(name, ())), set(line.new_peer_ids[name])
    for peer_id in after - before - {None}:
        yield "link", frozenset([line.destination_id, peer_id])
    is_replacement = isinstance(line.differences[name].desired, dict)
    if not is_replacement:  # Otherwise only the new peer tells whether two writes are the same.
        for peer_id in before - after:
            yield "unlink", frozenset([line.destination_id, peer_id])
