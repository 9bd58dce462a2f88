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
from dataclasses import replace
from functools import cache

from ledger.core.schema import find_default_key
from ledger.core.text import join_examples
from ledger.infrahub.composition import Composition
from ledger.plan.holds import Hold
from ledger.plan.ids import TargetId
from ledger.plan.model import collect_removed
from ledger.plan.report import MAX_EXAMPLES
from producers.planner.extract.records import NodeRecord
from producers.planner.model import ComputedPlan, Dependency, Draft, Matches, PlanningContext, StageHolds

_CABLE_ENDS = 2


def hold_twins(context: PlanningContext, computed: ComputedPlan) -> ComputedPlan:
    """Return a plan in which each create that has a twin is held, or waits for the delete of that twin."""
    if context.is_revert:  # It only restores objects that Infrahub has had.
        return computed
    removed = collect_removed(computed.operations)
    holds, dependencies = {}, []
    for kind, creates in _group_keyless_creates(context, computed.drafts).items():
        fields = Composition(context.schema).list_shared_ends(kind)
        staying: dict[str, NodeRecord] = {}  # One twin for each port is enough, so that a busy port stays cheap.
        deleted: dict[str, NodeRecord] = {}
        for port_id, node in _iter_occupied_ports(context, computed.matches, kind, fields):
            twins = deleted if node.id in removed else staying
            twins.setdefault(port_id, node)

        pairs = []
        for draft, ports in _iter_new_ports(context, creates, fields):
            for port_id in deleted.keys() & ports:
                dependencies.append(Dependency(draft.operation.target, TargetId(deleted[port_id].id)))
            if shared := [port_id for port_id in ports if port_id in staying]:
                pairs.append((draft, shared[0]))
        if pairs:
            hold = Hold(cause="similar_key", reason=_describe(context, kind, pairs, staying), kind=kind)
            holds.update({draft.record: hold for draft, _ in pairs})
    if not holds and not dependencies:
        return computed
    return replace(
        computed,
        holds=computed.holds.merge(StageHolds.build(writes=holds)),
        dependencies=[*computed.dependencies, *dependencies],
    )


def _group_keyless_creates(context: PlanningContext, drafts: Sequence[Draft]) -> Mapping[str, Sequence[Draft]]:
    @cache
    def has_key(kind: str) -> bool:
        return bool(find_default_key(context.schema.kinds[kind]))

    creates = defaultdict(list)
    for draft in drafts:
        if draft.node is None and not has_key(draft.row.kind):
            creates[draft.row.kind].append(draft)
    return creates


def _iter_new_ports(
    context: PlanningContext, creates: Sequence[Draft], fields: Sequence[str]
) -> Iterator[tuple[Draft, list[str]]]:
    """Yield each create that connects ports, with the ids of those ports."""
    composition = Composition(context.schema)
    for draft in creates:
        ends = [peer for name in fields for peer in draft.links.get(name, ())]
        # If the peers are no components, only their number tells the ends of a cable from a list of tags.
        if len(ends) == _CABLE_ENDS or all(composition.is_component(peer.kind) for peer in ends):
            yield draft, [peer.id for peer in ends]


def _iter_occupied_ports(
    context: PlanningContext, matches: Matches, kind: str, fields: Sequence[str]
) -> Iterator[tuple[str, NodeRecord]]:
    """Yield each port of the nodes that can be twins, with that node."""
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
