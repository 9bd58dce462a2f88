"""Find the changes that wait while it is in doubt which object a row describes (ADR 0027).

Suppose that the rows sw1 and sw2 may be mixed up. The writes of the two rows are the *question*, and are held.
Everything that is planned only because of the match depends on them:

* the changes to the parts of both switches, such as their ports;
* the writes that link something to a switch or a port, or unlink it, such as a cable or an address; and
* the deletes and releases of all these objects.

The two rows also depend on each other. Otherwise a row without a write would claim its object at once, and the next
pass would no longer find the evidence. If neither row has a write, the dependent writes are the question.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from ledger.core.text import format_count, join_reasons
from ledger.plan.changes import Change, PlanContent
from ledger.plan.holds import Hold
from ledger.plan.ids import TargetId
from ledger.plan.report import MAX_EXAMPLES
from producers.planner.flags import Flag
from producers.planner.guards.stages import FinishedPlan
from producers.planner.model import ComputedPlan, Dependency, Doubt, Draft, PlanningContext

_ANSWERS = (
    "Going ahead gives each row's values, ports and links to the object that now has the row's name, or to a new one",
    "Rejecting leaves these objects as they are",
    "If the names are wrong, give each object the same name in Infrahub and in the source, and sync again",
)


class _DoubtedChanges(NamedTuple):
    """The targets of the changes that one doubt concerns.

    Attributes:
        rows: The changes of the doubted rows themselves, which may be only claims.
        dependents: The changes that rest on the match of those rows.
        question: The writes that are held.
    """

    doubt: Doubt
    rows: Sequence[TargetId]
    dependents: Sequence[TargetId]
    question: Sequence[TargetId]


def iter_doubt_dependencies(
    context: PlanningContext, computed: ComputedPlan, content: PlanContent
) -> Iterator[Dependency]:
    """Yield the dependencies that make all changes of a doubt wait for its question."""
    for group in _group_changes(context, computed, content):
        for row in group.rows:
            for prerequisite in (*group.rows, *group.question):
                yield Dependency(row, prerequisite)
            for dependent in group.dependents:
                yield Dependency(dependent, row)


def hold_doubted_changes(plan: FinishedPlan) -> list[Flag[TargetId]]:
    """Hold the questions of all doubts, even if triage skips some of their changes."""
    return flag_questions(plan.context, plan.computed, plan.wanted)


def flag_questions(context: PlanningContext, computed: ComputedPlan, content: PlanContent) -> list[Flag[TargetId]]:
    """Return flags with one hold for all doubts. ``content`` must have all changes of the ``computed`` plan."""
    groups = [group for group in _group_changes(context, computed, content) if group.question]
    if not groups:
        return []
    sentences = ["some rows may describe other objects than their names suggest"]
    sentences += [group.doubt.evidence for group in groups[:MAX_EXAMPLES]]
    if len(groups) > MAX_EXAMPLES:
        sentences.append(f"The changes list {format_count(len(groups) - MAX_EXAMPLES, 'more case')}")
    hold = Hold(cause="doubted_match", reason=join_reasons([*sentences, *_ANSWERS]))
    targets = dict.fromkeys(target for group in groups for target in group.question)
    return [Flag(target, hold) for target in targets]


def _group_changes(context: PlanningContext, computed: ComputedPlan, content: PlanContent) -> list[_DoubtedChanges]:
    matches = computed.matches
    if not matches.doubts:
        return []
    node_ids = {row.record: node_id for node_id, row in matches.rows_by_node.items()}
    targets = {record: TargetId(node_id) for record, node_id in node_ids.items()}
    targets.update({draft.record: draft.operation.target for draft in computed.drafts})

    doubts_by_node: dict[str, list[Doubt]] = defaultdict(list)
    for doubt in matches.doubts:
        doubted_ids = [node_ids.get(record) for record in doubt.records]
        for node_id in filter(None, [*doubted_ids, doubt.rowless_id]):
            doubts_by_node[node_id].append(doubt)
    _add_parts(context, doubts_by_node)

    drafts = {draft.operation.target: draft for draft in computed.drafts}
    concerned: dict[Doubt, dict[TargetId, None]] = defaultdict(dict)  # Ordered sets.
    for change in content.changes:
        for node_id in _iter_affected_nodes(context, change, drafts):
            for doubt in doubts_by_node.get(node_id, ()):
                concerned[doubt][change.target] = None

    changed, written = content.targets, content.written_targets
    groups = []
    for doubt in matches.doubts:
        rows = [targets[record] for record in doubt.records if targets.get(record) in changed]
        dependents = [target for target in concerned[doubt] if target not in rows]
        question = [target for target in rows if target in written]
        if not question:
            question = [target for target in dependents if target in written]
        groups.append(_DoubtedChanges(doubt, rows, dependents, question))
    return groups


def _add_parts(context: PlanningContext, doubts_by_node: dict[str, list[Doubt]]) -> None:
    """Extend the doubts about each node to the nodes whose keys contain its name, such as the ports of a switch."""
    named_nodes = [node for node in context.destination.nodes.values() if node.ref is not None]
    named_nodes.sort(key=lambda node: node.ref.parents_first_key if node.ref else 0)
    for node in named_nodes:
        for parent_id in node.parent_ids:
            if parent_id in doubts_by_node:
                doubts_by_node[node.id] += doubts_by_node[parent_id]


def _iter_affected_nodes(context: PlanningContext, change: Change, drafts: Mapping[TargetId, Draft]) -> Iterator[str]:
    """Yield the ids of the objects that a change is about, and of the peers that gain or lose a link by it."""
    yield change.target
    if draft := drafts.get(change.target):
        for name in draft.list_changed_links():
            before = {peer.id for peer in draft.node.get_pointers(name)} if draft.node else set()
            after = {peer.id for peer in draft.links[name]}
            yield from before ^ after

    given_up: list[str] = [removed.id for removed in change.cascade]
    if change.claim is not None and context.claims.is_release(change.claim):
        given_up.append(change.target)
    for node_id in given_up:
        yield node_id
        if node := context.destination.nodes.get(node_id):
            yield from (peer.id for _, peer in node.iter_links())
    for removed in change.cascade:  # These include the links that the source maps from their other ends.
        for peers in removed.links.values():
            yield from peers
