"""The planner's stage for executed deletes, which pruning, documents and reverts share."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass, field

from ledger.infrahub.cascades import DeleteGraph, Link
from ledger.infrahub.objects import PeerPointer
from ledger.plan.canonical import canonical_operation_id, identity_bytes
from ledger.plan.coverage import DELETE_BLOCKED, CoverageLine, Providers
from ledger.plan.model import NODE_ID, PlannedOperation, RemovedObject
from producers.diff.delete_order import schedule_deletes
from producers.diff.dependencies import is_inseparable
from producers.diff.drafts import Draft
from producers.diff.matching import Matches
from producers.diff.rejections import Rejections
from producers.extract.destination import DestinationSide
from producers.ownership.index import OwnershipIndex


@dataclass(slots=True)
class DeletePlan:
    """The executed deletes of a plan.

    Attributes:
        objects: Everything that was considered, by node id.
        operations: The deletes in order, with tiers from 0.
        blocked: The reason for each root that stays.
        removed: The id of the operation that removes each node.
        prerequisites: The ids of the writes and deletes that each delete must follow.
    """

    objects: dict[str, RemovedObject] = field(default_factory=dict)
    operations: list[PlannedOperation] = field(default_factory=list)
    blocked: dict[str, str] = field(default_factory=dict)
    removed: dict[str, str] = field(default_factory=dict)
    prerequisites: dict[str, set[str]] = field(default_factory=dict)

    def cover(self, operation: PlannedOperation, providers: Providers) -> CoverageLine:
        """Return the coverage line of a delete that has its final tier."""
        shared = operation.model_dump(include={"kind", "identity", "tier", "operation_id", "destination_id"})
        return CoverageLine(action="remove", providers=providers, **shared)

    def cover_blocked(self, node_id: str, providers: Providers) -> CoverageLine:
        """Return the coverage line of a root that stays."""
        item, reason = self.objects[node_id], DELETE_BLOCKED + self.blocked[node_id]
        shared = item.model_dump(include={"kind", "identity"})
        return CoverageLine(action="skip", destination_id=node_id, reason=reason, providers=providers, **shared)


def plan_deletes(
    graph: DeleteGraph,
    roots: Iterable[str],
    *,
    owners: OwnershipIndex,
    destination: DestinationSide,
    keep: Callable[[str], str | None] = lambda _node_id: None,
    drafts: Iterable[Draft] = (),
    matches: Matches | None = None,
    gone: Collection[str] = (),
    rejections: Rejections | None = None,
) -> DeletePlan:
    """Plan the deletes of some nodes. An object that another source claims, or that the plan writes, blocks them.

    Args:
        graph: The result of ``read_graph`` for the roots. It is not changed.
        roots: The node ids to delete.
        owners: The recorded claims.
        destination: Supplies the identities of the objects that it has.
        keep: Returns why a root or a member of a cascade must stay, such as "is outside the scope", or None.
        drafts: The writes that come before the deletes. Those of skipped rows are ignored.
        matches: The handles of their peers. Needed with ``drafts``.
        gone: The nodes that earlier deletes of the plan remove.
        rejections: A rejected delete is blocked, and blocks those that depend on it.
    """
    graph = graph.copy()
    graph.remove_links(link for node_id in gone for link in graph.links[node_id])
    planned = {draft.desired.handle: draft for draft in drafts if not draft.record.is_skipped}
    writers = _apply_drafts(graph, planned.values(), matches) if matches is not None else {}
    namespace = destination.find_default_namespace()

    def explain(node_id: str) -> str | None:
        if rejections and node_id in rejections.found:
            return f"was {rejections.found[node_id]}"
        if others := owners.list_other_sources(node_id):
            return f"is claimed by {' and '.join(others)}"
        if namespace is not None and node_id == namespace.id:
            return "is the default namespace"
        if node_id not in graph.objects:
            return "is added to it by this plan"
        return keep(node_id) or ("is updated by this plan" if node_id in planned else None)

    def mark_rejected(cascades: Iterable[list[str]]) -> bool:
        deletes = (_build_delete([objects[key] for key in members if key in objects], 0) for members in cascades)
        return bool(rejections and rejections.notes and rejections.match_deletes(deletes))

    objects, roots = _identify(graph.objects.values(), destination), (graph.objects.keys() & roots).difference(gone)
    mark_rejected(map(graph.get_cascade, roots))  # A rejected delete must not return inside a larger cascade.
    tiers, blocked = schedule_deletes(graph, roots, explain)
    while mark_rejected(members for cascades in tiers for members in cascades):
        tiers, blocked = schedule_deletes(graph, roots, explain)
    plan = DeletePlan(objects, blocked=blocked)
    for tier, cascades in enumerate(tiers):
        for members in cascades:
            operation = _build_delete([plan.objects[member] for member in members], tier)
            holders = {link.holder.id for member in members for link in graph.links[member]}
            peers = {link.peer.id for member in members for link in graph.links[member]}
            before = {plan.removed[node_id] for node_id in plan.removed.keys() & (holders | peers)}
            plan.prerequisites[operation.operation_id] = before.union(*(writers.get(item, ()) for item in members))
            plan.removed |= dict.fromkeys(members, operation.operation_id)
            plan.operations.append(operation)
    return plan


def _apply_drafts(graph: DeleteGraph, drafts: Iterable[Draft], matches: Matches) -> dict[str, set[str]]:
    """Change the graph's links as the drafts do, and return the ids of the drafts that unlink each node."""
    writers: dict[str, set[str]] = defaultdict(set)
    dropped: list[Link] = []
    for draft in drafts:
        holder = PeerPointer(draft.record.kind, draft.desired.handle)
        for name in draft.desired.peers.keys() & draft.changed:
            kinds = {matches.get_handle(peer.kind, peer.text): peer.kind for peer in draft.desired.peers[name]}
            for link in graph.links.get(holder.id, ()):
                if (link.holder, link.field) == (holder, name) and link.peer.id not in kinds:
                    dropped.append(link)
                    end = graph.get_relationship(link)
                    if not is_inseparable(end, graph.schema.find_reverse(end, link.peer.kind)):
                        writers[link.peer.id].add(draft.id)
            for peer_id in graph.objects.keys() & kinds:
                graph.add_link(Link(holder, name, PeerPointer(kinds[peer_id], peer_id)))
                graph.labels.setdefault(holder.id, draft.record.peer_label)
    graph.remove_links(dropped)
    return writers


def _identify(objects: Collection[RemovedObject], destination: DestinationSide) -> dict[str, RemovedObject]:
    """Name each object as the source does, or else by its key, or else by its node id."""
    counts = Counter(identity_bytes(item.kind, item.identity) for item in objects)
    named = {}
    for item in objects:
        identity = item.identity if counts[identity_bytes(item.kind, item.identity)] == 1 else {NODE_ID: item.id}
        node = destination.by_id.get(item.kind, {}).get(item.id)
        if node and node.identity and len(destination.find_by_identity(node.kind, node.identity_text)) == 1:
            identity = node.identity
        named[item.id] = item.model_copy(update={"identity": identity})
    return named


def _build_delete(cascade: list[RemovedObject], tier: int) -> PlannedOperation:
    root = cascade[0]
    return PlannedOperation(
        operation_id=canonical_operation_id("delete", root.kind, root.identity),
        action="delete",
        kind=root.kind,
        identity=root.identity,
        tier=tier,
        destination_id=root.id,
        cascade=cascade,
    )
