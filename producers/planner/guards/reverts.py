"""Hold each change that would repeat what a revert has undone.

Suppose that a wrong export has shut the port eth0, and that a person has reverted that run. The source still has the
mistake, so the next plan shuts eth0 again. That update waits for a decision, while the other objects keep syncing.

Every pass compares its changes with the ledger's record of reverts afresh. Correcting the source therefore ends the
request, and no option releases it. The coverage line of a change lists the repeated fields, so that a rejection leaves
its other fields free (see ``HeldChange.decided_fields``).

A reverted create is recognised by its name. If the row of sw9 is renamed to sw10, the source has changed, and sw10 is
created without a question.
"""

from collections import defaultdict
from collections.abc import Iterator
from dataclasses import replace

from ledger.core.text import join_reasons
from ledger.infrahub.nodes import PeerPointer
from ledger.lifecycle.reverted_writes import Effect, RevertedWrite
from ledger.plan.canonical import same_bytes
from ledger.plan.changes import Change, PlanContent
from ledger.plan.coverage import CoverageLine
from ledger.plan.describe import format_field_names
from ledger.plan.holds import Hold
from ledger.plan.ids import TargetId
from ledger.plan.values import same_value
from producers.planner.extract.records import NodeRecord
from producers.planner.flags import Flag
from producers.planner.guards.stages import FinishedPlan
from producers.planner.model import ComputedPlan, Draft, PlanningContext


def mark_reverted_changes(context: PlanningContext, computed: ComputedPlan, content: PlanContent) -> PlanContent:
    """Return a plan whose coverage lines say which reverted runs their changes repeat, and in which fields."""
    if not context.ledger.reverted_writes:
        return content
    reverted = _RevertedWrites(context)
    drafts = {draft.operation.target: draft for draft in computed.drafts}

    changes = []
    for change in content.changes:
        if change.action == "update" and change.target in drafts:
            fields_by_run = reverted.find_repeated_fields(drafts[change.target])
        else:
            fields_by_run = {run_id: [] for run_id in reverted.find_repeated_objects(change)}
        if fields_by_run and change.line is not None:
            changes.append(replace(change, line=_mark_line(change.line, fields_by_run)))
        else:
            changes.append(change)
    return replace(content, changes=changes)


def _mark_line(line: CoverageLine, fields_by_run: dict[str, list[str]]) -> CoverageLine:
    marked = line.model_copy(update={"reverted": fields_by_run})
    if not marked.reverted_fields:
        return marked
    notes = [f"this repeats a reverted change of {format_field_names(sorted(marked.reverted_fields))}"]
    if line.reason:
        notes.append(line.reason)
    return marked.model_copy(update={"reason": join_reasons(notes)})


def hold_reverted_changes(plan: FinishedPlan) -> Iterator[Flag[TargetId]]:
    """Hold the changes that :func:`mark_reverted_changes` has marked."""
    for change in plan.content.writes:
        if change.line is None:
            continue
        for run_id in sorted(change.line.reverted):
            reason = f"it repeats changes of run {run_id} that were reverted. Correcting the source ends the request"
            yield Flag(change.target, Hold(cause="reverted_change", reason=reason))


class _RevertedWrites:
    """Finds the reverted runs that a change repeats."""

    def __init__(self, context: PlanningContext) -> None:
        self._context = context
        self._runs_by_object: dict[tuple[Effect, str], set[str]] = defaultdict(set)
        self._runs_by_link: dict[tuple[Effect, str, str | None, str], set[str]] = defaultdict(set)
        # People revert several runs, so a field can have several reverted values.
        self._writes_by_field: dict[tuple[str, str | None], list[RevertedWrite]] = defaultdict(list)
        for write in context.ledger.reverted_writes:
            if write.effect == "set":
                self._writes_by_field[write.target, write.field].append(write)
            elif write.effect in ("link", "unlink"):
                self._runs_by_link[write.effect, write.target, write.field, write.value].add(write.run_id)
            else:
                self._runs_by_object[write.effect, write.target].add(write.run_id)

    def find_repeated_objects(self, change: Change) -> set[str]:
        """Return the runs that have created the same object as a change, or have deleted a part of its cascade."""
        run_ids: set[str] = set()
        if change.action == "create":
            run_ids.update(self._runs_by_object.get(("create", change.target), ()))
        for removed in change.cascade:
            run_ids.update(self._runs_by_object.get(("delete", removed.id), ()))
        return run_ids

    def find_repeated_fields(self, update: Draft) -> dict[str, list[str]]:
        """Return the fields in which an update repeats a run, by run id."""
        fields_by_run: dict[str, list[str]] = {}
        for name in sorted(update.changed):
            run_ids = self._find_repeated_value(update, name)
            if update.node is not None and name in update.links:
                run_ids |= self._find_repeated_links(update.node, name, set(update.links[name]))
            for run_id in run_ids:
                fields_by_run.setdefault(run_id, []).append(name)
        return fields_by_run

    def _find_repeated_value(self, update: Draft, name: str) -> set[str]:
        writes = self._writes_by_field.get((update.operation.target, name))
        if not writes:
            return set()
        value = update.operation.field_values[name]
        attribute = update.desired.kind.attributes.get(name)
        if attribute is None:
            return {write.run_id for write in writes if same_bytes(write.value, value)}
        return {write.run_id for write in writes if same_value(attribute, write.value, value)}

    def _find_repeated_links(self, node: NodeRecord, name: str, peers: set[PeerPointer]) -> set[str]:
        """Compare links by node id, which recognises a renamed peer, and a list that has other changes too."""
        current_peers = set(node.get_pointers(name))
        is_list = name in node.many
        run_ids: set[str] = set()
        for peer in peers - current_peers:
            run_ids |= self._find_at_near_end("link", node, name, peer)
            run_ids |= self._find_at_far_end("link", node, name, peer)
        for peer in current_peers - peers:
            # A single link loses its peer with any new value. Only the reverted value, which may be blank, is a repeat.
            if is_list:
                run_ids |= self._find_at_near_end("unlink", node, name, peer)
            if is_list or not peers:
                run_ids |= self._find_at_far_end("unlink", node, name, peer)
        return run_ids

    def _find_at_near_end(self, effect: Effect, node: NodeRecord, name: str, peer: PeerPointer) -> set[str]:
        return self._runs_by_link.get((effect, node.id, name, peer.id), set())

    def _find_at_far_end(self, effect: Effect, node: NodeRecord, name: str, peer: PeerPointer) -> set[str]:
        # A source may list the devices of a rack, whereas its revert has written the rack of each device.
        reverse_name = self._context.claims.find_reverse_name(node, name, peer)
        return self._runs_by_link.get((effect, peer.id, reverse_name, node.id), set())
