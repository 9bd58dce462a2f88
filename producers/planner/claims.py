"""The claims of a plan: the difference between what its source claims now and what the ledger has recorded.

This runs last, because a skipped row must neither claim nor release anything. The writer records the result when it
applies the plan.

A node is *untouched* if the plan leaves out a change to it. Whatever its row has claimed so far is carried over. All
other claims are built anew from the rows, so a value or an object that the source has dropped is released.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Set

from ledger.core.text import format_count
from ledger.infrahub.nodes import PeerPointer
from ledger.plan.canonical import canonical_operation_id, same_bytes
from ledger.plan.claims import Claim, ClaimChange
from producers.planner.model import Context, DesiredObject, ObjectId
from producers.planner.ownership import Resolution
from producers.planner.problems import Problems
from producers.planner.row_ids import choose_issuers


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
        planned = [item for item in resolution.claimed.values() if not problems.is_skipped(item.record)]
        self._objects = {item.id: _drop_create_only_fields(item) for item in planned}
        self._mapped_fields = {kind: set(mapped.fields) for kind, mapped in context.mapping.kinds.items()}
        self._issuers = choose_issuers(context, resolution.matches)
        # A new object has no node id yet, so a claim names it by the operation that creates it.
        self._create_ids = {
            item.id: canonical_operation_id("create", item.row.kind, item.row.ref.identity)
            for item in self._objects.values()
            if item.node is None
        }
        # By object and relationship: the peer of each single end, and the links that have no such end.
        self._links: dict[ObjectId, dict[str, str]] = defaultdict(dict)
        self._peer_lists: dict[ObjectId, dict[str, list[str]]] = defaultdict(dict)
        self._collect_links(problems)
        # These nodes may have been created after the fork, so a merge must not release them.
        self._unseen = self._claims.own.intersection(self._claims.inherited).difference(context.destination.nodes)
        if self._unseen and self._create_ids:
            problems.warnings.append(
                f"This branch lacks {format_count(len(self._unseen), 'object')} that this source has on the default "
                "branch. Rebase it first, or the plan may create duplicates."
            )

    def iter_changes(self) -> Iterator[ClaimChange]:
        """Yield a change for each claim that is new, different or released, or that takes over a field."""
        for object_id in dict.fromkeys([*self._objects, *self._links, *self._claims.own]):
            if object_id in self._unseen:
                continue
            previous = self._claims.get_own_claim(object_id)
            claim = self._decide_claim(object_id, previous)
            shared_fields = self._list_shared_fields(object_id)
            forced = sorted(shared_fields.intersection(self._resolution.forced.get(object_id, ())))
            # A field changes its owner only when a claim is recorded, so a takeover records even an unchanged claim.
            takes_over = bool(forced) or self._outranks_an_owner(object_id, shared_fields)
            if takes_over or not _is_same(claim, previous):
                yield self._build_change(object_id, claim, forced)

    def _build_change(self, object_id: ObjectId, claim: Claim | None, forced: list[str]) -> ClaimChange:
        state = self._claims.get(object_id)
        return ClaimChange(
            kind=state.kind if state else self._get_kind(object_id),
            node=self._get_claim_id(object_id),
            claim=claim,
            forced=forced,
            # The writer refuses the plan if these owners or their values have changed since the review.
            contested=state.find_contested(self._context.source, claim) if state else {},
        )

    def _get_claim_id(self, object_id: ObjectId) -> str:
        return self._create_ids.get(object_id, object_id)

    def _get_kind(self, object_id: ObjectId) -> str:
        node = self._context.destination.nodes.get(object_id)
        return node.kind if node else self._objects[object_id].row.kind

    def _decide_claim(self, object_id: ObjectId, previous: Claim | None) -> Claim | None:
        """Return the claim on an object after the plan, or None if the source releases the object.

        The first line that fits decides::

            the object                  its identity, values and peer lists   its links
            has no recorded claim       from its planned row, if any          planned
            is untouched and had a row  as recorded                           carried over, then planned
            any other                   from its planned row, if any          carried over, then planned

        An object with neither a row nor a link is released.
        """
        planned_links = self._links.get(object_id, {})
        # A shortcut for the usual plan, in which no node at all is untouched, so no link can be carried over.
        is_nothing_left_out = not self._untouched
        if previous is None or is_nothing_left_out:
            return self._build_new_claim(object_id, planned_links)
        # Links are carried over one by one, because the row at either end may have set them.
        links = self._carry_over_links(object_id, previous) | planned_links
        had_own_row = previous.identity is not None  # Otherwise the claim has only links that its peers' rows set.
        if had_own_row and object_id in self._untouched:
            return previous.model_copy(update={"links": links})
        return self._build_new_claim(object_id, links)

    # What the planned rows claim

    def _collect_links(self, problems: Problems) -> None:
        for item in self._objects.values():
            for name in problems.get_incomplete_fields(item.record):
                self._keep_links(item, name)
        # The links that rows list come second, so that they replace a kept link on the same single end.
        for item in self._objects.values():
            for name, peers in item.peers.items():
                for peer in peers:
                    self._add_link(item, name, self._resolution.matches.get_pointer(peer))

    def _add_link(self, item: DesiredObject, name: str, peer: PeerPointer) -> None:
        """Claim a link on its single ends or, if it has none, in the list of the row that has it.

        The link between a site and a device is claimed as the device's ``site``, whichever row sets it. That between a
        device and a tag has no single end, so it is claimed in the device's ``tags``.
        """
        ends = self._context.find_single_ends(item.row.kind, (item.id, name), peer)
        if not ends:
            self._peer_lists[item.id].setdefault(name, []).append(self._get_claim_id(peer.id))
            return
        # A link that lost a conflict is not written. It is claimed only where it lost, so that it can take over there
        # later. Claiming its other end would make this source the owner of a value that the destination lacks.
        lost_ends = self._resolution.lost_links.get((item.id, name, peer.id))
        claimed_ends = lost_ends or ends.keys()
        for object_id, field in claimed_ends:
            points_to = ends[object_id, field]
            self._links[object_id][field] = self._get_claim_id(points_to)

    def _build_new_claim(self, object_id: ObjectId, links: dict[str, str]) -> Claim | None:
        item = self._objects.get(object_id)
        if item is None:  # The source does not map the object, but a row may still set a link from the other end.
            return Claim(links=links) if links else None
        rows = {}
        if self._context.sync.track_renames and item.record.row_id is not None:
            rows[item.record.entry.endpoint] = item.record.row_id
        return Claim(
            rows=rows,
            issuer=self._issuers[item.row.kind] if rows else None,
            identity=item.row.source_ref.identity,
            values={name: value for name, value in item.values.items() if value is not None},
            links=links,
            peers={name: sorted(peers) for name, peers in self._peer_lists.get(object_id, {}).items()},
        )

    # What is carried over

    def _keep_links(self, item: DesiredObject, name: str) -> None:
        """Claim again the links of an incomplete field that stay on the node although the row does not list them.

        Any of them may be the link that was left out of the row, so this source must not release it.
        """
        if item.node is None:
            return
        matches = self._resolution.matches
        staying = item.node.get_pointers(name)  # All of them, unless the plan writes the field.
        written = self._resolution.objects[item.id].peers
        if name in written:
            # The plan writes the peers that the row lists, and those that ``ownership`` has added to keep them linked.
            listed_ids = matches.get_ids(item.peers.get(name, ()))
            added_ids = set(matches.get_ids(written[name])).difference(listed_ids)
            staying = tuple(pointer for pointer in staying if pointer.id in added_ids)
        for pointer in staying:
            if self._claims.has_own_link(item.node, name, pointer):
                self._add_link(item, name, pointer)

    def _carry_over_links(self, node_id: str, previous: Claim) -> dict[str, str]:
        """Return the recorded links that the row of an untouched node could have set."""
        links = {}
        for name, peer_id in previous.links.items():
            setters = self._list_possible_setters(node_id, name, peer_id)
            if any(setter in self._untouched for setter in setters):
                links[name] = peer_id
        return links

    def _list_possible_setters(self, node_id: str, name: str, peer_id: str) -> list[str]:
        """Return the nodes whose rows could have set a recorded link. The claim does not say, but the mapping does."""
        if not self._is_mapped_from_peer(node_id, name, peer_id):
            return [node_id]
        is_mapped_here = name in self._mapped_fields.get(self._get_kind(node_id), ())
        return [node_id, peer_id] if is_mapped_here else [peer_id]

    def _is_mapped_from_peer(self, node_id: str, name: str, peer_id: str) -> bool:
        """Return whether the mapping sets a link from the peer's end, as that of sites does if it lists devices."""
        nodes = self._context.destination.nodes
        if node_id not in nodes or peer_id not in nodes:
            return False
        peer_kind = nodes[peer_id].kind
        reverse = self._context.mapping.get_reverse(nodes[node_id].kind, name, peer_kind)
        return reverse is not None and reverse.name in self._mapped_fields.get(peer_kind, ())

    # Takeovers from other sources

    def _list_shared_fields(self, object_id: ObjectId) -> set[str]:
        """Return the fields to which planned rows give a value, if another source has a claim on the object."""
        if object_id not in self._claims.shared:
            return set()
        names = set(self._links.get(object_id, ()))
        if item := self._objects.get(object_id):
            names.update(name for name, value in item.values.items() if value is not None)
        return names

    def _outranks_an_owner(self, object_id: ObjectId, names: Set[str]) -> bool:
        """Return whether a new precedence gives this source a field that another source still owns."""
        state = self._claims.get_shared(object_id)
        if state is None:
            return False
        source, precedence = self._context.source, self._claims.precedence
        for name, owner in state.owners.items():
            if name in names and precedence.outranks(source, owner, state.kind, name):
                return True
        return False


def _drop_create_only_fields(item: DesiredObject) -> DesiredObject:
    """Return an object without the fields that get only a first value, which people and other sources may change."""
    for name in item.record.entry.create_only_fields:
        item = item.without(name)
    return item


def _is_same(claim: Claim | None, other: Claim | None) -> bool:
    if claim is None or other is None:
        return claim is other
    return vars(claim) == vars(other) and same_bytes(claim.values, other.values)  # Python holds 1, 1.0 and True equal.
