"""Find the changes to an object's links that were side effects of writing another object (ADR 0054).

For example, a run moves one end of cable ``patch-77`` from ``sw1`` to ``sw3``. The run writes only the cable, but the
``cable`` field of two ports changes as well::

    patch-77       ends    [sw1 / uplink, sw2 / uplink] -> [sw3 / uplink, sw2 / uplink]
    sw1 / uplink   cable   removed patch-77
    sw3 / uplink   cable   added patch-77

The ledger stores only the first line, as a row of the ``field_write`` table. The other two lines are *reverse writes*,
which this module computes on demand.

A link is recorded without the id of its peer if the write is in doubt, if its list has more than about 6,500 links, or
if the relationship's name suggests a secret. Such a peer is found by name. If somebody has replaced sw1 by hand with
another sw1, the link can therefore be shown on the wrong device.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import chain
from typing import Any, Self

from ledger.ownership.link_ends import LinkEnds
from ledger.plan.canonical import object_key
from ledger.plan.coverage import select_source_edits
from ledger.plan.model import get_node_id
from ledger.plan.records import Reference, list_references
from ledger.store.changes import Period
from ledger.store.history import END_OF_LOG, FieldWrite, Node
from ledger.store.ledger import Ledger
from ledger.store.links import NameHolder

_ClaimedLinks = Mapping[frozenset[str], Sequence[Period]]


@dataclass(frozen=True, slots=True)
class ReverseWrite:
    """A write to a relationship of ``peer``, and what it did to the link with one object.

    Attributes:
        field: The object's end of the link, under its present name.
        was_linked, is_linked: Whether the two were linked before the write, and after it.
    """

    node_id: str
    field: str
    peer: Node
    write: FieldWrite
    was_linked: bool
    is_linked: bool

    @property
    def is_change(self) -> bool:
        """Whether the write added or removed the link."""
        return self.was_linked != self.is_linked

    def to_write(self) -> FieldWrite:
        """Convert the reverse write to a write to the object, whose old or new value is the peer alone."""
        reference = {"identity": self.peer.identity, "peer_kind": self.peer.kind}
        edits = select_source_edits(self.write.source_edits, self.write.field)
        return replace(
            self.write,
            node_id=self.node_id,
            field=self.field,
            action="unlink" if self.write.action == "delete" else "update",
            link="added" if self.is_linked else "removed",
            old=None if self.is_linked else reference,
            new=reference if self.is_linked else None,
            peer_ids=[self.peer.node_id] if self.is_linked else [],
            is_old_known=not self.is_linked,
            is_old_checked=not self.is_linked and self.was_linked and self.write.is_old_checked,
            edit_author=None,
            found_name=None,
            source_edits=[edit.model_copy(update={"fields": [self.field]}) for edit in edits],
        )


@dataclass(frozen=True, slots=True)
class PeerFinder:
    """Finds the nodes behind references that were recorded without a node id."""

    _holders: Mapping[bytes, Mapping[str, NameHolder]]
    _claimed_links: _ClaimedLinks

    @classmethod
    async def load(
        cls, ledger: Ledger, binding_id: int, references: Iterable[Reference], node_ids: Collection[str]
    ) -> Self:
        """Read the nodes that have had some names, and the claims that link them to the nodes ``node_ids``."""
        holders = await ledger.links.read_name_holders(binding_id, {_get_key(reference) for reference in references})
        rivals = [nodes for nodes in holders.values() if len(nodes) > 1]
        claimed_ids = set(node_ids).union(*rivals) if rivals else set()  # Claims only break ties.
        return cls(holders, await ledger.links.read_claimed_links(binding_id, claimed_ids))

    def _list_candidates(self, reference: Reference, position: int) -> list[str]:
        """Return the nodes that existed at a position, and that have had the name in a reference at any time."""
        if node_id := get_node_id(reference["identity"]):
            return [node_id]
        holders = self._holders.get(_get_key(reference), {})
        return [node_id for node_id, holder in holders.items() if holder.lifetime.includes(position)]

    def is_named_since(self, reference: Reference, position: int) -> bool:
        """Return whether any node has been seen under the name in a reference since a position."""
        holders = self._holders.get(_get_key(reference), {})
        return any(holder.named_at >= position for holder in holders.values())

    def find_peer(self, node_id: str, reference: Reference, *, written_at: int, claimed_at: int) -> str | None:
        """Return the peer that a reference of a node means, or None if that is not certain."""
        candidates = self._list_candidates(reference, written_at)
        if len(candidates) > 1:
            candidates = [
                peer_id for peer_id in candidates if _is_claimed(self._claimed_links, node_id, peer_id, claimed_at)
            ]
        return candidates[0] if len(candidates) == 1 else None


def _is_claimed(links: _ClaimedLinks, node_id: str, peer_id: str, position: int) -> bool:
    periods = links.get(frozenset((node_id, peer_id)), ())
    return any(period.includes(position) for period in periods)


def _get_key(reference: Reference) -> bytes:
    return object_key(reference["peer_kind"], reference["identity"])


def list_peers(value: Any, peer_ids: Sequence[str | None] | None) -> list[tuple[Reference, str | None]]:
    """Return each reference in a written value with its node id, if known. An attribute has no ``peer_ids``."""
    return [] if peer_ids is None else list(zip(list_references(value), peer_ids, strict=False))


def list_peer_kinds(value: Any, peer_ids: Sequence[str | None] | None) -> dict[str, str]:
    """Return the kind of each known peer in a written value, by node id."""
    return {peer_id: reference["peer_kind"] for reference, peer_id in list_peers(value, peer_ids) if peer_id}


async def identify_peers(ledger: Ledger, binding_id: int, writes: Sequence[FieldWrite], at: int) -> list[FieldWrite]:
    """Return writes with the peer ids that the ledger learned only later. The claims at position ``at`` break ties.

    This only completes the guesses of :mod:`ledger.projections.guessed_peers`. Recorded ids are already complete.
    """
    completed = list(writes)
    incomplete = {index: write for index, write in enumerate(writes) if None in (write.peer_ids or ())}
    if not incomplete:
        return completed
    references = chain.from_iterable(list_references(write.new) for write in incomplete.values())
    finder = await PeerFinder.load(
        ledger, binding_id, references, {str(write.node_id) for write in incomplete.values()}
    )
    for index, write in incomplete.items():
        node_id, peer_ids = str(write.node_id), []
        for reference, peer_id in list_peers(write.new, write.peer_ids):
            # The fold has already ruled out the nodes that had the name before.
            if peer_id is None and finder.is_named_since(reference, write.position):
                peer_ids.append(finder.find_peer(node_id, reference, written_at=write.position, claimed_at=at))
            else:
                peer_ids.append(peer_id)
        completed[index] = replace(write, peer_ids=peer_ids)
    return completed


async def read_link_ends(ledger: Ledger, binding_id: int, kinds: Mapping[str, str]) -> LinkEnds:
    """Return the relationships that concern some nodes, whose ``kinds`` are given by node id.

    The latest schema record of a kind covers its whole past. If a kind has no record, the claims on the nodes are used.
    """
    ends = LinkEnds(await ledger.ownership.read_field_history(binding_id))
    unrecorded = [node_id for node_id, kind in kinds.items() if not ends.is_recorded(kind)]
    if unrecorded:
        for end in await ledger.links.list_claimed_ends(binding_id, unrecorded):
            ends.add_single_link(end.kind, end.field)
            if end.peer_kind and end.peer_field:
                ends.add_pair(end.kind, end.field, end.peer_kind, end.peer_field)
    return ends


async def list_link_changes(ledger: Ledger, binding_id: int, nodes: Sequence[Node]) -> list[ReverseWrite]:
    """Return the reverse writes that belong in the histories of some objects, oldest first."""
    ends = await read_link_ends(ledger, binding_id, {node.key: node.kind for node in nodes})
    fields = {node.key: ends.list_own_links(node.kind) for node in nodes}
    writes = await list_reverse_writes(ledger, binding_id, ends, nodes, fields)
    return [write for write in writes if write.is_change]


async def list_reverse_writes(
    ledger: Ledger,
    binding_id: int,
    ends: LinkEnds,
    nodes: Sequence[Node],
    fields: Mapping[str, Collection[str]],
    *,
    until: int = END_OF_LOG,
) -> list[ReverseWrite]:
    """Return the writes to the other ends of some ``fields``, which are given by node id, oldest first."""
    own_fields = await _find_other_ends(ledger, binding_id, ends, nodes, fields)
    if not own_fields:
        return []

    writes = await ledger.links.list_writes_of_fields(binding_id, own_fields, until)
    writes = await identify_peers(ledger, binding_id, writes, until)
    peers = {
        peer.key: peer for peer in await ledger.history.list_nodes([binding_id], {peer_id for peer_id, _ in own_fields})
    }

    has_unknown_peers = any(None in (write.peer_ids or ()) for write in writes)
    claimed = await ledger.links.read_claimed_links(binding_id, {*fields, *peers}) if has_unknown_peers else {}

    reverse_writes = []
    last_written: dict[tuple[str, str], set[str]] = {}
    for write in writes:
        peer = peers[str(write.node_id)]
        peer_end = peer.key, write.field
        before = _find_old_peers(write, last_written.get(peer_end, set()))
        after = set(filter(None, write.peer_ids or ()))
        if None in (write.peer_ids or ()):
            # The unknown peer may be an old peer under a name that the ledger has not seen, as after a manual rename.
            after |= {node_id for node_id in before if _is_claimed(claimed, peer.key, node_id, until)}
        if write.confirmed:
            last_written[peer_end] = after
        for node_id, field in own_fields[peer_end].items():
            reverse_writes.append(ReverseWrite(node_id, field, peer, write, node_id in before, node_id in after))
    return reverse_writes


async def _find_other_ends(
    ledger: Ledger, binding_id: int, ends: LinkEnds, nodes: Sequence[Node], fields: Mapping[str, Collection[str]]
) -> dict[tuple[str, str], dict[str, str]]:
    """Return the written other ends, each as a peer's id and field, with the field of each node that it concerns."""
    wanted_nodes = {}
    peer_fields: set[str] = set()
    for node in nodes:
        for field in fields[node.key]:
            if names := ends.list_reverse_names(node.kind, field):
                wanted_nodes[node.key] = node
                peer_fields |= names

    own_fields: dict[tuple[str, str], dict[str, str]] = defaultdict(dict)
    for end in await ledger.links.list_other_ends(binding_id, wanted_nodes, peer_fields):
        own_field = ends.get_reverse_fields(end.peer_kind, end.peer_field).get(wanted_nodes[end.node_id].kind)
        if own_field is not None and own_field in fields[end.node_id]:
            own_fields[end.peer_id, end.peer_field][end.node_id] = own_field
    return own_fields


def _find_old_peers(write: FieldWrite, last_written: set[str]) -> set[str]:
    """Return the peers before a write. The plan's observation comes first, as a person may have moved the link."""
    if write.old_peer_ids is not None:
        known_ids = set(filter(None, write.old_peer_ids))
        # An id is missing only if the old value is the run's own last write.
        return known_ids | last_written if None in write.old_peer_ids else known_ids
    if not write.is_old_known:
        return set() if write.action in ("create", "delete") else last_written
    if write.old == write.new:
        return set(filter(None, write.peer_ids or ()))
    return last_written if write.old else set()
