"""Ask before an object without a key is created beside its twin (ADR 0035).

Suppose that a snapshot has a cable between the ports a and b, and that a person has since moved it from b to c. A cable
without a key is recognised only by its values and ends, so the restore would create a second cable. If a port accepts
only one cable, the occupied port prevents that. This module covers the schemas whose ports accept several. Only
documents get this far, because a sync refuses to create any object without a key.

An existing object is the *twin* of a new one if all of the following are true:

* It has the same kind, and shares a port with the new object.
* No row describes it or refers to it. An equal object has been matched by now, and is adopted.
* A person has plugged it in: it has an end that no other source claims, and that this source has never supplied.

If the same plan deletes the twin, nobody is asked. The create then only waits for that delete.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from functools import cache

from ledger.core.schema import find_default_key
from ledger.core.text import join_examples
from ledger.infrahub.composition import Composition
from ledger.plan.holds import Hold
from ledger.plan.ids import TargetId
from ledger.plan.model import collect_removed
from ledger.plan.report import MAX_EXAMPLES
from producers.planner.extract.records import NodeRecord
from producers.planner.flags import Flag, PlannedSubject
from producers.planner.guards.stages import FinalOperations
from producers.planner.model import ComputedPlan, Dependency, Draft, Matches, PlanningContext

_CABLE_ENDS = 2


def hold_twins(operations: FinalOperations) -> Iterator[Flag[PlannedSubject]]:
    """Hold each create whose twin stays."""
    context, computed = operations.context, operations.computed
    for kind, creates in _group_keyless_creates(context, computed.drafts).items():
        twins = _index_twins(context, computed, kind, are_deleted=False)
        pairs = []
        for draft, ports in _iter_new_ports(context, kind, creates):
            if shared := [port_id for port_id in ports if port_id in twins]:
                pairs.append((draft, shared[0]))
        if pairs:
            hold = Hold(cause="similar_key", reason=_describe(context, kind, pairs, twins), kind=kind)
            for draft, _ in pairs:
                yield Flag(draft.record, hold)


def iter_twin_dependencies(context: PlanningContext, computed: ComputedPlan) -> Iterator[Dependency]:
    """Yield the dependency of each create on the deletes of its twins."""
    if not any(operation.cascade for operation in computed.operations):
        return
    for kind, creates in _group_keyless_creates(context, computed.drafts).items():
        twins = _index_twins(context, computed, kind, are_deleted=True)
        for draft, ports in _iter_new_ports(context, kind, creates):
            for port_id in twins.keys() & ports:
                yield Dependency(draft.operation.target, TargetId(twins[port_id].id))


def _index_twins(
    context: PlanningContext, computed: ComputedPlan, kind: str, *, are_deleted: bool
) -> dict[str, NodeRecord]:
    """Return by port id either the twins that the plan deletes, or those that stay."""
    removed = collect_removed(computed.operations)
    twins: dict[str, NodeRecord] = {}
    for port_id, node in _iter_occupied_ports(context, computed.matches, kind):
        is_deleted = node.id in removed
        if is_deleted == are_deleted:
            twins.setdefault(port_id, node)  # One twin for each port is enough, so that a busy port stays cheap.
    return twins


def _group_keyless_creates(context: PlanningContext, drafts: Sequence[Draft]) -> Mapping[str, Sequence[Draft]]:
    if context.is_revert:  # It only restores objects that Infrahub has had.
        return {}

    @cache
    def has_key(kind: str) -> bool:
        return bool(find_default_key(context.schema.kinds[kind]))

    creates = defaultdict(list)
    for draft in drafts:
        if draft.node is None and not has_key(draft.row.kind):
            creates[draft.row.kind].append(draft)
    return creates


def _iter_new_ports(context: PlanningContext, kind: str, creates: Sequence[Draft]) -> Iterator[tuple[Draft, list[str]]]:
    """Yield each create that connects ports, with the ids of those ports."""
    composition = Composition(context.schema)
    fields = composition.list_shared_ends(kind)
    for draft in creates:
        ends = [peer for name in fields for peer in draft.links.get(name, ())]
        # If the peers are no components, only their number tells the ends of a cable from a list of tags.
        if len(ends) == _CABLE_ENDS or all(composition.is_component(peer.kind) for peer in ends):
            yield draft, [peer.id for peer in ends]


def _iter_occupied_ports(context: PlanningContext, matches: Matches, kind: str) -> Iterator[tuple[str, NodeRecord]]:
    """Yield each port of the nodes that can be twins, with that node."""
    fields = Composition(context.schema).list_shared_ends(kind)
    if not fields:
        return
    claims = context.claims
    for node in sorted(context.destination.get_nodes(kind), key=lambda node: node.id):
        if matches.get_row(node.id) is not None or node.id in matches.referenced:
            continue
        ends = [(name, peer) for name, peer in node.iter_links() if name in fields]
        if all(claims.has_supplied_link(node, *end) or claims.has_other_link(node, *end) for end in ends):
            continue
        for _, port in ends:
            yield port.id, node


def _describe(
    context: PlanningContext, kind: str, pairs: Sequence[tuple[Draft, str]], twins: Mapping[str, NodeRecord]
) -> str:
    """Return the reason of the hold, given each create with the id of a port that it shares."""
    examples = []
    for draft, port_id in pairs[:MAX_EXAMPLES]:
        port = context.destination.nodes[port_id]
        examples.append(
            f"{draft.row.label} shares {port.short_label} with the {kind} that has the id {twins[port_id].id}"
        )
    evidence = join_examples(examples, len(pairs), "; ")
    return (
        f"a new {kind} may be an existing one that was changed in Infrahub: {evidence}. "
        f"Confirming creates a second {kind} on the same port. To have only one, correct or delete the existing one in "
        "Infrahub, and sync again"
    )
