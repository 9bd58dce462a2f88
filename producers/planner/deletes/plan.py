"""Put the deletes of a plan in order, and find the deletes that are blocked (ADR 0030).

The objects that the caller asks to delete are called *roots*. :func:`plan_deletes` takes the roots and returns a
:class:`DeletePlan`.

A delete in Infrahub has two side effects. Infrahub also deletes the object's *cascade*, such as the interfaces of a
device. It also silently removes optional references to all the deleted objects. The planner therefore *blocks* the
delete of a root in two cases:

* The cascade contains an object that must stay.
* The root, or an object in its cascade, is referenced by an object that is not being deleted. In a sync, a cable
  counts as referring to its ports (see ``cables``).

For example, suppose that the roots are a device and its site. The device refers to the site, so the device and its
interfaces are deleted first. If one interface must stay, the device cannot be deleted. The device then blocks the
delete of the site too.

A cascade within one kind runs in both directions. If a location cascades to its child locations of the same kind, the
delete of a child also takes its parent, unless the parent must stay. Objects whose mandatory references form a cycle
are blocked until a person removes one of the links.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence, Set
from dataclasses import dataclass, field, replace

from ledger.core.text import format_sources, join_examples
from ledger.infrahub.cascades import DeleteGraph, Link, find_omissible_secrets
from ledger.infrahub.nodes import PeerPointer
from ledger.plan.canonical import canonical_operation_id, identity_bytes
from ledger.plan.describe import looks_secret
from ledger.plan.ids import NodeId
from ledger.plan.model import NODE_ID, PlannedOperation, RemovedObject
from producers.planner.deletes.containment import find_parts
from producers.planner.extract.destination import DestinationSide
from producers.planner.model import Dependency, Draft, PlanningContext
from producers.planner.problems import RootCause, get_blocked_delete_cause
from producers.planner.reasons import Why
from producers.planner.typed_secrets import is_typed_secret
from producers.planner.writes.links import is_required_by_peer
from producers.planner.writes.operations import list_operation_dependencies

Cascade = list[str]
"""The node ids that one delete removes, starting with the node that it names."""

ExplainUndeletable = Callable[[str], str | None]
"""Returns why a node must stay, as the rest of a sentence about it ("is outside the scope"), or None."""

_MAX_LISTED_BLOCKERS = 3


@dataclass(frozen=True, slots=True)
class DeletePlan:
    """The executed deletes of a plan.

    Attributes:
        objects: Everything that was considered, by node id.
        blocked: The reason for each root that stays, by node id.
        operations: The deletes in order, with tiers from 0.
        removed: The id of the operation that removes each node, by node id.
        prerequisites: The ids of the writes and deletes that each delete must follow, by its operation id.
        outer_causes: The result of :func:`find_outer_causes` for the blocked roots.
        dependencies: The prerequisites, as dependencies between changes.
        blockers: For each blocked root, the objects that stay although they are in its cascade or refer to it.
        postponed: The due date of each node whose delete only waits for a grace period. It is not ``blocked``.
        spared: Why some candidates stay with another object, without a problem of their own. They are not ``blocked``.
        early_by_write: The nodes whose grace periods each write cuts short.
    """

    objects: Mapping[str, RemovedObject] = field(default_factory=dict)
    blocked: Mapping[str, str] = field(default_factory=dict)
    operations: Sequence[PlannedOperation] = ()
    removed: Mapping[str, str] = field(default_factory=dict)
    prerequisites: Mapping[str, Set[str]] = field(default_factory=dict)
    outer_causes: Mapping[str, RootCause] = field(default_factory=dict)
    dependencies: Sequence[Dependency] = ()
    blockers: Mapping[str, Set[str]] = field(default_factory=dict)
    postponed: Mapping[str, str] = field(default_factory=dict)
    spared: Mapping[str, Why] = field(default_factory=dict)
    early_by_write: Mapping[Draft, Set[str]] = field(default_factory=dict)


def plan_deletes(
    context: PlanningContext,
    before_writes: DeleteGraph,
    roots: Iterable[str],
    explain_undeletable: ExplainUndeletable,
    drafts: Sequence[Draft],
) -> DeletePlan:
    """Plan the deletes of some nodes. Besides the caller, other sources and the plan's own writes can block them.

    Args:
        context: The destination and the claims.
        before_writes: The roots with their cascades and links, as they were read. It is not changed.
        roots: The node ids to delete. Those that no longer exist are ignored.
        explain_undeletable: The caller's reasons why a root or a member of a cascade must stay.
        drafts: The writes that come before the deletes.
    """
    written_ids = {draft.desired.id for draft in drafts}

    def explain_any_undeletable(node_id: str) -> str | None:
        reason = _explain_protected(context, before_writes, node_id) or explain_undeletable(node_id)
        return reason or ("is updated by this plan" if node_id in written_ids else None)

    after_writes = _apply_writes(before_writes, drafts)
    tiers, blocked = schedule_deletes(after_writes, before_writes.objects.keys() & roots, explain_any_undeletable)

    stored = [_omit_unmapped_secrets(context, item) for item in before_writes.objects.values()]
    objects = _name_objects(stored, context.destination)
    unlinking_writes = _find_unlinking_writes(before_writes, drafts)
    operations = []
    removed: dict[str, str] = {}  # By the deletes so far.
    prerequisites: dict[str, set[str]] = {}
    for tier, cascades in enumerate(tiers):
        for cascade in cascades:
            operation = _build_delete(cascade, objects, tier)
            operations.append(operation)
            prerequisites[operation.operation_id] = _find_prerequisites(
                after_writes, cascade, removed, unlinking_writes
            )
            removed.update(dict.fromkeys(cascade, operation.operation_id))
    dependencies = list_operation_dependencies([*operations, *(draft.operation for draft in drafts)], prerequisites)
    outer_causes = find_outer_causes(after_writes, blocked)
    blockers = {root: _find_affected(after_writes, root).difference(removed) for root in blocked}
    return DeletePlan(objects, blocked, operations, removed, prerequisites, outer_causes, dependencies, blockers)


def _find_affected(graph: DeleteGraph, root: str) -> set[str]:
    cascade = graph.get_cascade(root)
    return {*graph.omit_derived(cascade), *(link.holder.id for link in graph.find_blocking_links(cascade))}


def _explain_protected(context: PlanningContext, graph: DeleteGraph, node_id: str) -> str | None:
    if others := context.claims.list_other_users(node_id):
        return f"is still used by {format_sources(*others)}"
    namespace = context.destination.default_namespace
    if namespace is not None and node_id == namespace.id:
        return "is the default namespace"
    if node_id not in graph.objects:  # It was not read with the cascade, so a draft links it in. "It" is the root.
        return "is added to it by this plan"
    return None


# The plan's writes. If a device moves out of a rack, it no longer blocks the delete of that rack, but the delete must
# follow its update. If it moves into the rack, it blocks the delete.


def _apply_writes(graph: DeleteGraph, drafts: Sequence[Draft]) -> DeleteGraph:
    """Return a copy of a graph, with the links as they will be after some writes."""
    changed = replace(graph.copy(), labels=dict(graph.labels))
    for draft in drafts:
        for link in _list_written_links(graph, draft):
            changed.add_link(link)
            changed.labels.setdefault(link.holder.id, draft.row.peer_label)
    for draft in drafts:
        changed.remove_links(_list_removed_links(graph, draft))
    return changed


def _find_unlinking_writes(graph: DeleteGraph, drafts: Sequence[Draft]) -> dict[str, set[str]]:
    """Return the ids of the writes that must unlink each node before it is deleted."""
    writes: dict[str, set[str]] = defaultdict(set)
    for draft in drafts:
        for link in _list_removed_links(graph, draft):
            own_end = graph.get_relationship(link)
            peer_end = graph.schema.find_reverse(own_end, link.peer.kind)
            # If a device stops listing a deleted interface, the order is the opposite: the write waits for the delete.
            if not is_required_by_peer(own_end, peer_end):
                writes[link.peer.id].add(draft.operation_id)
    return writes


def _list_written_links(graph: DeleteGraph, draft: Draft) -> list[Link]:
    holder = PeerPointer(draft.row.kind, draft.desired.id)
    links = []
    for name in draft.list_changed_links():
        links += [Link(holder, name, peer) for peer in draft.links[name] if peer.id in graph.objects]
    # A list repeats the peers that it keeps only until their deletes. Those links block nothing.
    kept = {Link(*skipped.unlink) for skipped in draft.desired.skipped_unlinks}
    return [link for link in links if link not in kept]


def _list_removed_links(graph: DeleteGraph, draft: Draft) -> list[Link]:
    held = [link for link in graph.links.get(draft.desired.id, ()) if link.holder.id == draft.desired.id]
    if not held:  # As for most drafts.
        return []
    links = []
    for name in draft.list_changed_links():
        peer_ids = {peer.id for peer in draft.links[name]}
        links += [link for link in held if link.field == name and link.peer.id not in peer_ids]
    return links


# Operations


def _omit_unmapped_secrets(context: PlanningContext, item: RemovedObject) -> RemovedObject:
    """Leave out the secrets that people have typed into Infrahub, because the ledger keeps a plan for ever."""
    names = find_omissible_secrets(context.schema, item)
    if not names:
        return item
    typed = {name for name in names if is_typed_secret(context, item.kind, item.id, name, item.values[name])}
    named = {name for name in names if looks_secret(name, item.values[name])}
    named.difference_update(context.mapping.select_fields(item.kind).attributes)
    if ownership := context.claims.get(item.id):  # A revert must restore what any source supplies.
        for claim in ownership.claims.values():
            named.difference_update(claim.values)
    return item.omit_values(typed | named)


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
    target = objects[cascade[0]]
    return PlannedOperation(
        operation_id=canonical_operation_id("delete", target.kind, target.identity),
        action="delete",
        kind=target.kind,
        identity=target.identity,
        tier=tier,
        destination_id=NodeId(target.id),
        cascade=[objects[member] for member in cascade],
    )


def _find_prerequisites(
    graph: DeleteGraph, cascade: Cascade, earlier_deletes: Mapping[str, str], unlinking_writes: Mapping[str, Set[str]]
) -> set[str]:
    """Return the ids of the writes that unlink a cascade, and of the earlier deletes of objects linked to it."""
    prerequisites: set[str] = set()
    for member in cascade:
        prerequisites.update(unlinking_writes.get(member, ()))
        for link in graph.links[member]:
            linked = (link.holder.id, link.peer.id)
            prerequisites.update(earlier_deletes[node_id] for node_id in linked if node_id in earlier_deletes)
    return prerequisites


# Which roots are blocked


_Schedule = tuple[list[list[Cascade]], dict[str, str]]
"""The cascades to delete, in tiers that run one after the other, and the reason for each root that is blocked."""


def schedule_deletes(graph: DeleteGraph, roots: Iterable[str], explain_undeletable: ExplainUndeletable) -> _Schedule:
    """Return the order of some deletes, referrers first, and why the others are blocked.

    ``graph`` has the links as they will be when the deletes start. A root that is in the cascade of another root is
    deleted or blocked together with that root.
    """
    cascades = {root: graph.get_cascade(root) for root in sorted(roots)}
    blocked: dict[str, str] = {}
    while True:  # A blocked root keeps its references, which can block further roots.
        tiers, newly_blocked = _try_to_delete_all(graph, cascades, explain_undeletable)
        if not newly_blocked:
            return tiers, blocked
        blocked |= _include_inner_roots(graph, cascades, newly_blocked)
        cascades = {root: cascade for root, cascade in cascades.items() if root not in blocked}


def _try_to_delete_all(
    graph: DeleteGraph, cascades: Mapping[str, Cascade], explain_undeletable: ExplainUndeletable
) -> _Schedule:
    """Return the tiers of all roots. If some roots are blocked even when all others are deleted, return only those."""
    deleted_ids = {member for cascade in cascades.values() for member in cascade}
    blocked = {}
    for root, cascade in cascades.items():
        if blockers := _list_blockers(graph, cascade, deleted_ids, explain_undeletable):
            blocked[root] = _join_blockers(blockers)
    if blocked:
        return [], blocked
    return _simulate_deletes(graph, cascades.keys())


def _list_blockers(
    graph: DeleteGraph, cascade: Cascade, deleted_ids: Set[str], explain_undeletable: ExplainUndeletable
) -> list[str]:
    """Describe the members of a cascade that must stay, and the references to it from objects that stay."""
    root = cascade[0]
    blockers = []
    for member in graph.omit_derived(cascade):  # Nobody owns an artifact, so there is no reason to keep one.
        reason = graph.refused.get(member) or explain_undeletable(member)
        if reason:
            subject = "it" if member == root else f"that would also delete {graph.get_label(member)}, which"
            blockers.append(f"{subject} {reason}")
    references = [link for link in graph.find_blocking_links(cascade) if link.holder.id not in deleted_ids]
    return blockers + sorted(_describe_reference(graph, root, link) for link in references)


def _describe_reference(graph: DeleteGraph, root: str, link: Link) -> str:
    holder = graph.get_label(link.holder.id)
    if link.peer.id == root:
        return f"{holder} still links to it (field {link.field})"
    return (
        f"that would also delete {graph.get_label(link.peer.id)}, and {holder} still links to it (field {link.field})"
    )


def _join_blockers(blockers: Sequence[str]) -> str:
    return join_examples(blockers[:_MAX_LISTED_BLOCKERS], len(blockers), "; ")


def _include_inner_roots(
    graph: DeleteGraph, cascades: Mapping[str, Cascade], blocked: Mapping[str, str]
) -> dict[str, str]:
    """Return some blocked roots together with the roots that are their parts, because a blocked object stays whole."""
    parts = find_parts(graph, cascades)
    reasons: dict[str, str] = {}
    for root, reason in blocked.items():
        reasons[root] = reason
        for part in parts[root]:
            reasons.setdefault(part, f"it is part of {graph.get_label(root)}, which cannot be deleted")
    return reasons


def find_outer_causes(graph: DeleteGraph, blocked: Collection[str]) -> dict[str, RootCause]:
    """Return the cause of the outermost delete for each blocked root that is a part of another.

    A blocked device and its interfaces are thus reported as a single problem.
    """
    causes: dict[str, RootCause] = {}
    parts = find_parts(graph, blocked)
    for root in sorted(parts, key=lambda root: len(parts[root]), reverse=True):
        if root in causes:
            continue
        for part in parts[root]:
            causes.setdefault(part, get_blocked_delete_cause(graph.objects[root].kind))
    return causes


# The order of the deletes that are not blocked


def _simulate_deletes(graph: DeleteGraph, roots: Collection[str]) -> _Schedule:
    """Simulate the deletes on a copy of the graph, tier by tier. Roots that can never be deleted are blocked."""
    simulated = graph.copy()
    remaining = list(roots)
    tiers = []
    while remaining:
        cascades = [simulated.get_cascade(root) for root in remaining]
        tier = _find_ready_cascades(simulated, cascades) or _find_ready_parts(simulated, cascades)
        if not tier:  # Every cascade has a mandatory reference from another.
            return [], {cascade[0]: _explain_cycle(simulated, cascade) for cascade in cascades}
        tiers.append(tier)
        deleted_ids = {member for cascade in tier for member in cascade}
        simulated.remove_links(link for member in deleted_ids for link in simulated.links[member])
        remaining = [root for root in remaining if root not in deleted_ids]
    return tiers, {}


def _find_ready_cascades(graph: DeleteGraph, cascades: Sequence[Cascade]) -> list[Cascade]:
    """Return the cascades that come next in the order, and that Infrahub would agree to delete now."""
    unreferenced = _find_unreferenced(graph, _pick_disjoint(cascades))
    return [cascade for cascade in unreferenced if not _list_mandatory_references(graph, cascade)]


def _find_ready_parts(graph: DeleteGraph, cascades: Sequence[Cascade]) -> list[Cascade]:
    """Return the members of some cascades that Infrahub would delete now, each with its own cascade.

    If an interface of each of two devices requires the other device, neither device can go first. The interfaces can,
    so they get deletes of their own although they need not be roots.
    """
    members = {member for cascade in cascades for member in graph.omit_derived(cascade)}
    parts = [graph.get_cascade(member) for member in members]
    return _pick_disjoint([part for part in parts if not _list_mandatory_references(graph, part)])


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
    """Return the cascades that no other cascade refers to, except within a cycle, such as a device and its address."""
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


def _list_mandatory_references(graph: DeleteGraph, cascade: Cascade) -> list[Link]:
    """Return the references that would make Infrahub refuse to delete a cascade."""
    return [link for link in graph.find_references(cascade) if not graph.get_relationship(link).optional]


def _explain_cycle(graph: DeleteGraph, cascade: Cascade) -> str:
    first_reference = min(_list_mandatory_references(graph, cascade))
    return f"mandatory references form a cycle: {graph.describe_link(first_reference)}"
