"""Executed deletes, which pruning, documents and reverts share (ADR 0030).

This takes the nodes to delete, called *roots*, and gives a :class:`DeletePlan`. Infrahub deletes the cascade of a node
with it, and silently drops optional references to them. A root is therefore *blocked* if its cascade contains an
object that must stay, or if an object that stays refers to it.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field

from ledger.infrahub.cascades import DeleteGraph, Link
from ledger.infrahub.objects import PeerPointer
from ledger.plan.canonical import canonical_operation_id, identity_bytes
from ledger.plan.model import NODE_ID, PlannedOperation, RemovedObject
from producers.planner.dependencies import is_required_by_peer
from producers.planner.extract.destination import DestinationSide
from producers.planner.model import Context, Draft, Need

Cascade = list[str]
"""The node ids that one delete removes, starting with its own object."""

ExplainKept = Callable[[str], str | None]
"""Returns why a node must stay, as the rest of a sentence about it ("is outside the scope"), or None."""

_MAX_LISTED_BLOCKERS = 3


@dataclass(frozen=True, slots=True)
class DeletePlan:
    """The executed deletes of a plan.

    Attributes:
        objects: Everything that was considered, by node id.
        blocked: The reason for each root that stays.
        operations: The deletes in order, with tiers from 0.
        removed: The id of the operation that removes each node.
        prerequisites: The ids of the writes and deletes that each delete must follow.
    """

    objects: Mapping[str, RemovedObject] = field(default_factory=dict)
    blocked: Mapping[str, str] = field(default_factory=dict)
    operations: list[PlannedOperation] = field(default_factory=list)
    removed: dict[str, str] = field(default_factory=dict)
    prerequisites: dict[str, set[str]] = field(default_factory=dict)

    def list_needs(self) -> list[Need]:
        """Return that each delete needs its prerequisites."""
        needs = []
        for delete, prerequisites in self.prerequisites.items():
            needs += [Need(delete, prerequisite) for prerequisite in prerequisites]
        return needs


def plan_deletes(
    context: Context,
    graph: DeleteGraph,
    roots: Iterable[str],
    explain_kept: ExplainKept,
    drafts: Sequence[Draft],
) -> DeletePlan:
    """Plan the deletes of some nodes. Besides the caller, other sources and the plan's own writes can block them.

    Args:
        context: The destination and the claims.
        graph: The roots with their cascades and links, as they were read. It is not changed.
        roots: The node ids to delete. Those that no longer exist are ignored.
        explain_kept: The caller's reasons why a root or a member of a cascade must stay.
        drafts: The writes that come before the deletes.
    """
    graph = graph.copy()
    unlinking_writes = _apply_drafts(graph, drafts)
    roots = graph.objects.keys() & roots
    objects = _name_objects(graph.objects.values(), context.destination)
    written = {draft.desired.id for draft in drafts}

    def explain_any_kept(node_id: str) -> str | None:
        reason = _explain_protected(context, graph, node_id) or explain_kept(node_id)
        return reason or ("is updated by this plan" if node_id in written else None)

    tiers, blocked = schedule_deletes(graph, roots, explain_any_kept)
    plan = DeletePlan(objects, blocked)
    for tier, cascades in enumerate(tiers):
        for cascade in cascades:
            operation = _build_delete(cascade, objects, tier)
            plan.prerequisites[operation.operation_id] = _find_prerequisites(graph, cascade, plan, unlinking_writes)
            plan.removed.update(dict.fromkeys(cascade, operation.operation_id))
            plan.operations.append(operation)
    return plan


def _explain_protected(context: Context, graph: DeleteGraph, node_id: str) -> str | None:
    if others := context.claims.list_other_users(node_id):
        return f"is claimed by {' and '.join(others)}"
    namespace = context.destination.default_namespace
    if namespace is not None and node_id == namespace.id:
        return "is the default namespace"
    if node_id not in graph.objects:  # It was not read with the cascade, so one of the drafts links it in.
        return "is added to it by this plan"
    return None


def _apply_drafts(graph: DeleteGraph, drafts: Iterable[Draft]) -> dict[str, set[str]]:
    """Change the graph's links as the drafts do, and return the operations that must unlink each node first."""
    unlinking_writes: dict[str, set[str]] = defaultdict(set)
    dropped: list[Link] = []
    for draft in drafts:
        holder = PeerPointer(draft.row.kind, draft.desired.id)
        for name in draft.list_changed_links():
            peers = {pointer.id: pointer for pointer in draft.links[name]}
            ends = graph.links.get(holder.id, ())  # Both ends of each of its links.
            current = [link for link in ends if (link.holder, link.field) == (holder, name)]
            for link in current:
                if link.peer.id in peers:
                    continue
                dropped.append(link)
                end = graph.get_relationship(link)
                # If only the peer requires the link, the order is the opposite: the write waits for the delete.
                if not is_required_by_peer(end, graph.schema.find_reverse(end, link.peer.kind)):
                    unlinking_writes[link.peer.id].add(draft.operation_id)
            # A link that the plan writes to one of these objects can block its delete, like an existing link.
            for peer_id in graph.objects.keys() & peers:
                graph.add_link(Link(holder, name, peers[peer_id]))
                graph.labels.setdefault(holder.id, draft.row.peer_label)
    graph.remove_links(dropped)
    return unlinking_writes


def _find_prerequisites(
    graph: DeleteGraph, cascade: Cascade, earlier: DeletePlan, unlinking_writes: Mapping[str, set[str]]
) -> set[str]:
    """Return the writes that unlink a cascade, and the earlier deletes of objects that are linked to it."""
    prerequisites: set[str] = set()
    for member in cascade:
        prerequisites.update(unlinking_writes.get(member, ()))
        for link in graph.links[member]:
            linked = (link.holder.id, link.peer.id)
            prerequisites.update(earlier.removed[node_id] for node_id in linked if node_id in earlier.removed)
    return prerequisites


def _name_objects(objects: Collection[RemovedObject], destination: DestinationSide) -> dict[str, RemovedObject]:
    """Name each object as the source does, or else by its key, or else by its node id. Operation ids must differ."""
    key_counts = Counter(identity_bytes(item.kind, item.identity) for item in objects)
    named = {}
    for item in objects:
        ref = destination.get_ref(item.id)
        if ref is not None and ref.identity and len(destination.find(ref)) == 1:
            identity = ref.identity
        elif key_counts[identity_bytes(item.kind, item.identity)] == 1:
            identity = item.identity
        else:
            identity = {NODE_ID: item.id}
        named[item.id] = item.model_copy(update={"identity": identity})
    return named


def _build_delete(cascade: Cascade, objects: Mapping[str, RemovedObject], tier: int) -> PlannedOperation:
    root = objects[cascade[0]]
    return PlannedOperation(
        operation_id=canonical_operation_id("delete", root.kind, root.identity),
        action="delete",
        kind=root.kind,
        identity=root.identity,
        tier=tier,
        destination_id=root.id,
        cascade=[objects[member] for member in cascade if member in objects],
    )


# Which roots are blocked, and the order of the others


def schedule_deletes(
    graph: DeleteGraph, roots: Iterable[str], explain_kept: ExplainKept
) -> tuple[list[list[Cascade]], dict[str, str]]:
    """Return the deletes in tiers, dependants first, and the reason for each root that is blocked.

    ``graph`` has the links as they will be when the deletes start. A root in the cascade of another shares its fate.
    """
    cascades = {root: graph.get_cascade(root) for root in sorted(roots)}
    blocked: dict[str, str] = {}
    while True:  # A blocked root keeps its references, which can block further roots.
        reasons = _find_blocked(graph, cascades, explain_kept)
        if not reasons:
            tiers, reasons = _simulate_deletes(graph.copy(), cascades)
            if not reasons:
                return tiers, blocked
        for root, reason in reasons.items():
            for inner_root in cascades.keys() & cascades[root]:
                blocked.setdefault(inner_root, f"it is part of {graph.get_label(root)}, whose delete is blocked")
            blocked[root] = reason
        cascades = {root: cascade for root, cascade in cascades.items() if root not in blocked}


def _find_blocked(graph: DeleteGraph, cascades: Mapping[str, Cascade], explain_kept: ExplainKept) -> dict[str, str]:
    """Return the reason for each root whose cascade has a member that must stay, or a referrer that stays."""
    removed = {member for cascade in cascades.values() for member in cascade}
    blocked = {}
    for root, cascade in cascades.items():
        reasons = []
        for member in cascade:
            reason = graph.refused.get(member) or explain_kept(member)
            if reason:
                subject = "it" if member == root else f"it cascades to {graph.get_label(member)}, which"
                reasons.append(f"{subject} {reason}")
        references = [link for link in graph.find_references(cascade) if link.holder.id not in removed]
        reasons += sorted(map(graph.describe_link, references))
        if len(reasons) > _MAX_LISTED_BLOCKERS:
            reasons[_MAX_LISTED_BLOCKERS:] = [f"and {len(reasons) - _MAX_LISTED_BLOCKERS:,} more"]
        if reasons:
            blocked[root] = "; ".join(reasons)
    return blocked


def _simulate_deletes(graph: DeleteGraph, roots: Collection[str]) -> tuple[list[list[Cascade]], dict[str, str]]:
    """Carry out the deletes on a graph. Return their tiers, and the reason for each root that remains."""
    tiers: list[list[Cascade]] = []
    while roots:
        tier = _find_next_tier(graph, roots)
        if not tier:
            break
        tiers.append(tier)
        removed = {member for cascade in tier for member in cascade}
        graph.remove_links(link for member in removed for link in graph.links[member])
        roots = [root for root in roots if root not in removed]
    reasons = {}
    for root in roots:
        link = graph.find_references(graph.get_cascade(root))[0]
        reasons[root] = f"mandatory references form a cycle: {graph.describe_link(link)}"
    return tiers, reasons


def _find_next_tier(graph: DeleteGraph, roots: Collection[str]) -> list[Cascade]:
    """Return the cascades that can be deleted now. There are none if mandatory references form a cycle."""
    cascades = [graph.get_cascade(root) for root in roots]
    unreferenced = _find_unreferenced(graph, _pick_disjoint(cascades))
    tier = [cascade for cascade in unreferenced if not _is_required(graph, cascade)]
    if tier:
        return tier
    # Cascades that require each other may come apart if some of their members go first.
    parts = [graph.get_cascade(member) for member in set().union(*cascades)]
    return _pick_disjoint([part for part in parts if not _is_required(graph, part)])


def _pick_disjoint(cascades: Iterable[Cascade]) -> list[Cascade]:
    """Return cascades that share no object, preferring large ones."""
    picked: list[Cascade] = []
    taken: set[str] = set()
    for cascade in sorted(cascades, key=lambda cascade: (-len(cascade), cascade)):
        if taken.isdisjoint(cascade):
            picked.append(cascade)
            taken.update(cascade)
    return picked


def _find_unreferenced(graph: DeleteGraph, cascades: list[Cascade]) -> list[Cascade]:
    """Return the cascades that no other one refers to, except in a cycle, such as that of a device and its address."""
    import networkx as nx  # It is slow to import, and most plans delete nothing.

    root_of = {member: cascade[0] for cascade in cascades for member in cascade}
    referrers = nx.DiGraph()  # An edge leads from each cascade to those that refer to it.
    referrers.add_nodes_from(root_of.values())
    for cascade in cascades:
        holders = root_of.keys() & {link.holder.id for link in graph.find_references(cascade)}
        referrers.add_edges_from((cascade[0], root_of[holder]) for holder in holders)
    # An attracting component is one that no edge leaves: a single cascade without referrers, or a closed cycle.
    ready = {root for component in nx.attracting_components(referrers) for root in component}
    return [cascade for cascade in cascades if cascade[0] in ready]


def _is_required(graph: DeleteGraph, cascade: Cascade) -> bool:
    """Return whether a mandatory reference leads into a cascade, so that Infrahub would refuse to delete it."""
    return any(not graph.get_relationship(link).optional for link in graph.find_references(cascade))
