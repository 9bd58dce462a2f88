"""Which node a written reference means, if it is named after other nodes (ADR 0092).

For example, one source swaps the names of the switches ``a`` and ``b``, and another plugs a cable into ``a / eth0``.
The source of the ports has not run since, so the last holder of that name is the port that is now ``b / eth0``. The
reference therefore means whichever port is claimed as ``eth0`` of the node that is now ``a``.

Claims change only between the attempts of runs, so the result does not depend on where a page ends (G9).
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Any

from ledger.ownership.rules import ObjectOwnership
from ledger.plan.canonical import object_key
from ledger.plan.describe import is_reference
from ledger.projections.names import Name, NodeIndex
from ledger.projections.ownership_table import read_nodes
from ledger.projections.page import Transaction
from ledger.projections.plan_lines import split_batches


@dataclass(slots=True)
class Peer:
    """A written reference, and its node if that is known.

    Attributes:
        named_at: The last position at which the name, or one of the names in it, was seen.
        parents: The peers in the name, by field. Empty unless the name may be out of date.
    """

    name: Name
    node_id: str | None
    named_at: int
    parents: dict[str, Peer]


def iter_nested_names(name: Name) -> Iterator[Name]:
    """Yield a name and the names in it, at any depth."""
    yield name
    for parent in _get_parent_names(name).values():
        yield from iter_nested_names(parent)


def look_up_peer(index: NodeIndex, name: Name, run_start: int) -> Peer:
    """Return the last holder of a name, for ``correct_peers`` to check. The index must have the nested names."""
    peer = Peer(name, index.find_last_holder(name), index.get_last_use(name), {})
    if peer.named_at >= run_start:  # The run has used this name itself, and its claims are not in force yet.
        return peer
    parents = {field: look_up_peer(index, parent, run_start) for field, parent in _get_parent_names(name).items()}
    for parent in parents.values():
        if parent.named_at > peer.named_at:
            peer.named_at, peer.parents = parent.named_at, parents
    return peer


async def correct_peers(tx: Transaction, peers: Iterable[Peer]) -> None:
    """Set the node of each peer whose name is out of date. It is None if the claims only rule out the last holder."""
    doubtful = [peer for peer in peers if peer.parents]
    if not doubtful:
        return
    await correct_peers(tx, [parent for peer in doubtful for parent in peer.parents.values()])

    holder_ids = [peer.node_id for peer in doubtful if peer.node_id]
    holders = await read_nodes(tx.session, tx.binding_id, holder_ids, None, None)
    unmatched = []
    for peer in doubtful:
        holder = holders.get(peer.node_id) if peer.node_id else None
        if holder is not None:
            if _build_claimed_key(holder, peer.name.identity) == _build_key(peer):
                continue
            if _has_other_parent(holder, peer):
                peer.node_id = None
        if all(parent.node_id for parent in peer.parents.values()):
            unmatched.append(peer)

    children = await _read_children(tx, unmatched)
    for peer in unmatched:
        node_ids = children.get(_build_key(peer), [])
        if len(node_ids) == 1:
            [peer.node_id] = node_ids


async def _read_children(tx: Transaction, peers: Sequence[Peer]) -> dict[bytes, list[str]]:
    """Return the nodes that are claimed to link to the parents of some peers, by keys like those of the peers."""
    parent_ids = {str(parent.node_id) for peer in peers for parent in peer.parents.values()}
    rows = await tx.session.fetch_by_peers("fold_nodes_linking_to", tx.binding_id, parent_ids, None, None)
    field_sets = {frozenset(peer.name.identity) for peer in peers}
    children = defaultdict(list)
    for node_ids in split_batches({row["node_id"] for row in rows}):
        objects = await read_nodes(tx.session, tx.binding_id, node_ids, None, None)
        for node_id, owned in objects.items():
            for fields in field_sets:
                children[_build_claimed_key(owned, fields)].append(node_id)
    return children


def _get_parent_names(name: Name) -> dict[str, Name]:
    names = {}
    for field, value in name.identity.items():
        if is_reference(value):
            names[field] = Name.build(value["peer_kind"], value["identity"])
    return names


def _build_key(peer: Peer) -> bytes:
    parent_ids = {field: parent.node_id for field, parent in peer.parents.items()}
    return object_key(peer.name.kind, peer.name.identity | parent_ids)


def _build_claimed_key(owned: ObjectOwnership, fields: Iterable[str]) -> bytes:
    return object_key(owned.kind, {field: _get_claimed(owned, field) for field in fields})


def _has_other_parent(owned: ObjectOwnership, peer: Peer) -> bool:
    for field, parent in peer.parents.items():
        has_met_parent = parent.named_at > 0
        if has_met_parent and _get_claimed(owned, field) not in (None, parent.node_id):
            return True
    return False


def _get_claimed(owned: ObjectOwnership, field: str) -> Any:
    return owned.get_value(field) if field in owned.owners else None
