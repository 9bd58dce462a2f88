"""The claims of a plan: the difference between what its source claims now and what the ledger has recorded.

This runs last, because a skipped row must neither claim nor release anything. The writer records the result when it
applies the plan.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Set

from ledger.plan.canonical import canonical_operation_id, same_bytes
from ledger.plan.claims import Claim, ClaimChange
from producers.planner.extract.records import ObjectRef
from producers.planner.model import Context, DesiredObject, End, ObjectId
from producers.planner.ownership import Resolution
from producers.planner.problems import Problems


def build_claim_changes(
    context: Context, resolution: Resolution, untouched: Set[str], problems: Problems
) -> list[ClaimChange] | None:
    """Return the claims that change, or None if ownership is unknown.

    The claims on the ``untouched`` nodes stay as they are, because the plan leaves out a change to those nodes.
    """
    if not context.claims.is_known:
        return None
    return list(_ClaimBuilder(context, resolution, untouched, problems).iter_changes())


class _ClaimBuilder:
    """Builds the new claim on each object, and compares it with the recorded one.

    A row can add to the claim on its peer: a site that lists a device claims that device's ``site``. The links of all
    rows are therefore collected first.
    """

    def __init__(self, context: Context, resolution: Resolution, untouched: Set[str], problems: Problems) -> None:
        self._context = context
        self._claims = context.claims
        self._resolution = resolution
        self._untouched = untouched
        self._objects = {item.id: item for item in resolution.claimed.values() if not problems.is_skipped(item.record)}
        self._mapped_fields = {kind: set(mapped.fields) for kind, mapped in context.mapping.kinds.items()}
        # A new object has no node id yet, so a claim names it by the operation that creates it.
        self._create_ids = {
            item.id: canonical_operation_id("create", item.row.kind, item.row.ref.identity)
            for item in self._objects.values()
            if item.node is None
        }
        # The claimed peers by object and relationship: for ends of cardinality one, and for links that have none.
        self._links: dict[ObjectId, dict[str, str]] = defaultdict(dict)
        self._peer_lists: dict[ObjectId, dict[str, list[str]]] = defaultdict(dict)
        for item in self._objects.values():
            for name, peers in item.peers.items():
                for peer in peers:
                    self._add_link(item, name, peer)

    def _get_claim_id(self, object_id: ObjectId) -> str:
        return self._create_ids.get(object_id, object_id)

    def _add_link(self, item: DesiredObject, name: str, peer: ObjectRef) -> None:
        """Claim a link on its ends of cardinality one or, if it has none, in the list of the row that has it."""
        peer_id = self._resolution.matches.get_id(peer)
        reverse = self._context.mapping.get_reverse(item.row.kind, name, peer.kind)
        ends: dict[End, ObjectId] = {}  # Each end of cardinality one, with the object that it points to.
        if item.kind.relationships[name].cardinality == "one":
            ends[item.id, name] = peer_id
        if reverse is not None and reverse.cardinality == "one":
            ends[peer_id, reverse.name] = item.id
        if not ends:
            self._peer_lists[item.id].setdefault(name, []).append(self._get_claim_id(peer_id))
        # A link that lost on one end is not written, so it must not make this source the owner of the other end.
        lost_ends = self._resolution.lost_links.get((item.id, name, peer_id))
        for object_id, field in lost_ends or ends:
            self._links[object_id][field] = self._get_claim_id(ends[object_id, field])

    def iter_changes(self) -> Iterator[ClaimChange]:
        """Yield a change for each claim that is new, different or released, or that takes over a field."""
        for object_id in {*self._objects, *self._links, *self._claims.own}:
            previous = self._claims.get_own_claim(object_id)
            claim = self._build_claim(object_id, previous)
            shared_fields = self._list_shared_fields(object_id)
            forced = sorted(shared_fields.intersection(self._resolution.forced.get(object_id, ())))
            if _is_same(claim, previous) and not forced and not self._outranks_an_owner(object_id, shared_fields):
                continue
            state = self._claims.get(object_id)
            yield ClaimChange(
                kind=state.kind if state else self._get_kind(object_id),
                node=self._get_claim_id(object_id),
                claim=claim,
                forced=forced,
                # The writer refuses the plan if these owners or their values have changed since the review.
                contested=state.find_contested(self._context.source, claim) if state else {},
            )

    def _get_kind(self, object_id: ObjectId) -> str:
        node = self._context.destination.nodes.get(object_id)
        return node.kind if node else self._objects[object_id].row.kind

    def _build_claim(self, object_id: ObjectId, previous: Claim | None) -> Claim | None:
        """Return the claim on an object after the plan, or None if the source releases the object."""
        links = self._links.get(object_id, {})
        if previous is not None and self._untouched:
            links = self._list_untouched_links(object_id, previous) | links
            if object_id in self._untouched and previous.identity is not None:
                return previous.model_copy(update={"links": links})
        item = self._objects.get(object_id)
        if item is None:  # The source does not map the object, but a row may still set a link from the other end.
            return Claim(links=links) if links else None
        row_id = item.record.row_id if self._context.track_renames else None
        return Claim(
            rows={} if row_id is None else {item.record.entry.endpoint: row_id},
            identity=item.row.source_ref.identity,
            values={name: value for name, value in item.values.items() if value is not None},
            links=links,
            peers={name: sorted(peers) for name, peers in self._peer_lists.get(object_id, {}).items()},
        )

    def _list_untouched_links(self, node_id: str, previous: Claim) -> dict[str, str]:
        return {name: peer for name, peer in previous.links.items() if self._is_link_untouched(node_id, name, peer)}

    def _is_link_untouched(self, node_id: str, name: str, peer_id: str) -> bool:
        """Return whether a recorded link may have come from a row that is now skipped, at either of its ends."""
        if not self._is_mapped_from_peer(node_id, name, peer_id):
            return node_id in self._untouched
        is_mapped_here = name in self._mapped_fields.get(self._get_kind(node_id), ())
        return peer_id in self._untouched or (is_mapped_here and node_id in self._untouched)

    def _is_mapped_from_peer(self, node_id: str, name: str, peer_id: str) -> bool:
        """Return whether the mapping sets a link from the peer's end, as that of sites does if it lists devices."""
        nodes = self._context.destination.nodes
        if node_id not in nodes or peer_id not in nodes:
            return False
        peer_kind = nodes[peer_id].kind
        reverse = self._context.mapping.get_reverse(nodes[node_id].kind, name, peer_kind)
        return reverse is not None and reverse.name in self._mapped_fields.get(peer_kind, ())

    def _list_shared_fields(self, object_id: ObjectId) -> set[str]:
        """Return the fields to which planned rows give a value, if another source has a claim on the object."""
        if object_id not in self._claims.shared:
            return set()
        names = set(self._links.get(object_id, ()))
        if item := self._objects.get(object_id):
            names.update(name for name, value in item.values.items() if value is not None)
        return names

    def _outranks_an_owner(self, object_id: ObjectId, names: Iterable[str]) -> bool:
        """Return whether a new precedence gives this source a field. Only recording the claim again passes it on."""
        state = self._claims.get_shared(object_id)
        if state is None:
            return False
        source, precedence = self._context.source, self._claims.precedence
        return any(precedence.outranks(source, state.owners[name], state.kind, name) for name in names)


def _is_same(claim: Claim | None, other: Claim | None) -> bool:
    if claim is None or other is None:
        return claim is other
    return vars(claim) == vars(other) and same_bytes(claim.values, other.values)  # Python holds 1, 1.0 and True equal.
