"""Executed deletes: how they are planned, and which ones a sync asks for (ADR 0030).

:func:`plan_deletes` serves syncs, documents and reverts. It takes the nodes to delete, called *roots*, and gives a
:class:`DeletePlan`. Infrahub deletes the cascade of a node with it, and silently drops optional references to them. A
root is therefore *blocked* if its cascade contains an object that must stay, or if an object that stays refers to it.

:func:`prepare_prune` chooses the roots of a sync. With ``--prune``, these are the objects that the source has dropped.
Without it, they are only those of them that a write *replaces*: it takes their key, a unique value or a peer. A guard
holds such deletes for a person.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence, Set
from dataclasses import dataclass, field

from ledger.infrahub.cascades import DeleteGraph, Link
from ledger.infrahub.nodes import PeerPointer
from ledger.plan.canonical import canonical_operation_id, identity_bytes
from ledger.plan.manifest import Hold
from ledger.plan.model import NODE_ID, PlannedOperation, RemovedObject
from producers.planner.dependencies import find_dependencies, is_required_by_peer
from producers.planner.diff import Diff, is_removable
from producers.planner.extract.destination import DestinationSide
from producers.planner.model import Context, Draft, Need, ReadCascades
from producers.planner.problems import Problems
from producers.planner.skipped import find_skipped_nodes

Cascade = list[str]
"""The node ids that one delete removes, starting with its own object."""

ExplainKept = Callable[[str], str | None]
"""Returns why a node must stay, as the rest of a sentence about it ("is outside the scope"), or None."""

_MAX_LISTED_BLOCKERS = 3

_ADOPTED = Hold(cause="unconfirmed_delete", reason="it replaces objects that this ledger did not create")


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
    existing_roots = graph.objects.keys() & roots
    objects = _name_objects(graph.objects.values(), context.destination)
    written = {draft.desired.id for draft in drafts}

    def explain_any_kept(node_id: str) -> str | None:
        reason = _explain_protected(context, graph, node_id) or explain_kept(node_id)
        return reason or ("is updated by this plan" if node_id in written else None)

    tiers, blocked = schedule_deletes(graph, existing_roots, explain_any_kept)
    plan = DeletePlan(objects, blocked)  # It is filled in order, so it always has the deletes before the current one.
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
    """Change the graph's links as the drafts do, and return the ids of the writes that let go of each node.

    If a device moves out of a rack, it no longer blocks the delete of that rack, but the delete must follow its update.
    """
    unlinking_writes: dict[str, set[str]] = defaultdict(set)
    dropped: list[Link] = []
    for draft in drafts:
        holder = PeerPointer(draft.row.kind, draft.desired.id)
        for name in draft.list_changed_links():
            peers = {pointer.id: pointer for pointer in draft.links[name]}
            ends = graph.links.get(holder.id, ())  # Both ends of each of its links.
            current = [link for link in ends if (link.holder, link.field) == (holder, name)]
            for link in current:
                if link.peer.id in peers:  # The link stays.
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
    # A root is blocked by an object that stays or, failing that, by a cycle that the simulation finds. It then keeps
    # its references, which can block further roots. Each round takes at least one root away.
    while True:
        reasons = _find_blocked(graph, cascades, explain_kept)
        if not reasons:
            tiers, reasons = _simulate_deletes(graph.copy(), cascades.keys())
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
            reasons = [*reasons[:_MAX_LISTED_BLOCKERS], f"and {len(reasons) - _MAX_LISTED_BLOCKERS:,} more"]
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


# Pruning: which nodes a sync deletes


@dataclass(frozen=True, slots=True)
class Prune:
    """What a sync wants to delete. Nodes are given by id.

    Attributes:
        candidates: The nodes to delete, unless something blocks that. Without ``--prune``, these are just ``replaced``.
        graph: What deleting them affects, as it was observed.
        replaced: The candidates that must make room for a write.
        removable: All nodes that no row describes or refers to, whoever owns them.
    """

    candidates: Set[str]
    graph: DeleteGraph
    replaced: Set[str] = frozenset()
    removable: Set[str] = frozenset()


def prepare_prune(context: Context, diff: Diff, problems: Problems) -> Prune:
    """Choose the nodes to delete, and read their cascades from the destination.

    One read is enough for all calls of :func:`plan_prune`: rows that are skipped later only take candidates away.
    """
    nothing = Prune(frozenset(), DeleteGraph(context.schema))
    read_cascades = context.sync.read_cascades
    may_delete = context.options.prune_mode or bool(diff.drafts)  # Without a write, nothing is replaced.
    if read_cascades is None or not context.records_deletes or not may_delete:
        return nothing
    removable = {node.id for node in diff.matches.unmatched if is_removable(context, diff.matches, node)}
    if not removable:
        return nothing

    skipped = find_skipped_nodes(context, diff.matches, problems)
    # Of the removable nodes, this source has dropped those that it mapped last and that no skipped row may describe.
    dropped = {node_id for node_id in removable - skipped if _is_own(context, node_id)}
    replaced = _find_replaced(context, diff, dropped, problems)
    replaced |= _find_attached(context, read_cascades, replaced, dropped)
    candidates = set(replaced)
    if context.options.prune_mode:
        candidates.update(node_id for node_id in dropped if not _needs_prune_adopted(context, node_id))
    if not candidates:
        return nothing

    for node_id in replaced:
        if _needs_prune_adopted(context, node_id):  # Even --prune is no consent to deleting it.
            problems.hold_delete(node_id, _ADOPTED)
    return Prune(candidates, _read_graph(context, read_cascades, candidates), replaced, removable)


def plan_prune(context: Context, diff: Diff, prune: Prune, problems: Problems) -> DeletePlan:
    """Return the deletes, given the rows that are skipped by now."""
    if not prune.candidates:
        return DeletePlan()
    skipped = find_skipped_nodes(context, diff.matches, problems)

    def explain_kept(node_id: str) -> str | None:
        if not _is_own(context, node_id):
            return f"does not belong to {context.source}"
        node = context.destination.nodes.get(node_id)
        is_mapped = node is not None and node.kind in context.mapping.kinds
        if node_id in skipped or (is_mapped and node_id not in prune.removable):
            return "may still be in the source"
        if _needs_prune_adopted(context, node_id) and node_id not in prune.replaced:
            return "was adopted (see --prune-adopted)"
        return None

    # A node that a skipped row may describe is not to be deleted. But if a rename waits for its key, it stays a root,
    # so that the plan reports the delete as blocked and thereby explains why that rename is left out.
    awaited_by_rename = prune.replaced & diff.matches.displaced
    roots = (prune.candidates - skipped) | awaited_by_rename
    return plan_deletes(context, prune.graph, roots, explain_kept, diff.list_planned_drafts(problems))


def _is_own(context: Context, node_id: str) -> bool:
    """Return whether this source was the last to map a node."""
    claims = context.claims
    return not claims.list_other_claimants(node_id) and claims.get_last_claimant(node_id) == context.source


def _needs_prune_adopted(context: Context, node_id: str) -> bool:
    """Return whether a node was adopted, and ``--prune-adopted`` was not given."""
    state = context.claims.get(node_id)
    return state is not None and state.created_by is None and not context.options.prune_adopted


# Replacements


def _find_replaced(context: Context, diff: Diff, dropped: Set[str], problems: Problems) -> set[str]:
    """Return the displaced and the ``dropped`` nodes from which a write takes a key, a unique value or a peer."""
    drafts = diff.list_planned_drafts(problems)
    replaced: set[str] = set()
    for draft in drafts:  # A rename that has lost a conflict takes no key, so not every displaced node goes.
        holders = context.destination.find(draft.row.ref)
        replaced.update(node.id for node in holders if node.id in diff.matches.displaced)
    if dropped and drafts:
        # Suppose that all dropped nodes go, and see which of them a write waits for. Errors are reported later.
        dependencies = find_dependencies(context, diff, dropped, Problems())
        for draft in drafts:
            replaced.update(node.id for node in dependencies.awaited_deletes.get(draft, ()))
    return replaced


def _find_attached(context: Context, read_cascades: ReadCascades, replaced: Set[str], dropped: Set[str]) -> set[str]:
    """Return the ``dropped`` nodes that must go with the ``replaced`` ones: their cascades, and what refers to them."""
    attached = set(replaced & dropped)
    added = set(attached)
    while added:
        graph = _read_graph(context, read_cascades, added)
        referrers = {link.holder.id for link in graph.find_references(graph.objects)}
        added = referrers.union(graph.objects).intersection(dropped) - attached
        attached |= added
    return attached


# Cascades


def _read_graph(context: Context, read_cascades: ReadCascades, node_ids: Set[str]) -> DeleteGraph:
    """Read some nodes with their cascades, and without the references that go with them."""
    nodes = context.destination.nodes
    graph = read_cascades([PeerPointer(nodes[node_id].kind, node_id) for node_id in node_ids])
    references = graph.find_references(graph.objects)
    graph.remove_links([link for link in references if _is_made_by_peer(context, graph, link)])
    return graph


def _is_made_by_peer(context: Context, graph: DeleteGraph, link: Link) -> bool:
    """Return whether a reference was made by the row of the object that it refers to, and is of no use without it.

    An interface refers to its cable. If the cable's row has listed its interfaces, they do not block its delete.
    """
    end = graph.get_relationship(link)
    reverse = context.schema.find_reverse(end, link.peer.kind)
    is_required = not end.optional or bool(end.min_count)
    if reverse is None or is_required:
        return False
    is_mapped_on_holder = _is_mapped(context, link.holder.kind, end.name)
    is_mapped_on_peer = _is_mapped(context, link.peer.kind, reverse.name)
    if is_mapped_on_holder or not is_mapped_on_peer:
        return False
    sources: set[str] = set()  # Those that claim the link, on either end.
    for holder, name, peer in link.list_ends(context.schema):
        if state := context.claims.get(holder.id):
            sources.update(state.list_linking_sources(name, peer.id))
    if sources:
        return sources == {context.source}
    # An earlier pass may have released the link. Only an object that no source knows was surely linked by hand.
    return context.claims.get(link.holder.id) is not None


def _is_mapped(context: Context, kind: str, name: str) -> bool:
    mapped = context.mapping.kinds.get(kind)
    return mapped is not None and name in mapped.fields
