"""Guesses of the node that a written name meant, for outcomes without ``peer_ids``. Do not refine them (ADR 0054).

The writer records the id of each peer, and nothing here overrides it. Ids are missing in the events up to version
0.7.0, in the outcome of a writer that died until a check sees its effect, and in the rare cases that ``LinkedWrite``
lists. Earlier ledgers must keep folding to the same rows, so these rules stay as they are, although they miss a device
that was replaced by hand.

A name means the existing node that had it last, with three corrections:

- A name that a person gave to a known node is learned from a single link to it, whose claim has the node id.
- A merged write means the node that had the name when its branch began.
- A name that is older than its parent's is found through that parent. For example, one source swaps the names of the
  switches ``a`` and ``b``, and another plugs a cable into ``a / eth0``. The source of the ports has not run since, so
  the last holder of that name is now ``b / eth0``. The guess is the port that is claimed as ``eth0`` of the new ``a``.

Claims change only between the attempts of runs, so the result does not depend on where a page ends (G9). A peer that
the ledger meets only later is beyond a fold, and ``identify_peers`` in ``ledger.audit.links`` adds it on reading.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from ledger.ownership.rules import ObjectOwnership
from ledger.plan.canonical import object_key
from ledger.plan.describe import is_reference
from ledger.plan.model import PlannedOperation
from ledger.projections.names import Name, NodeIndex
from ledger.projections.outcomes import Outcome
from ledger.projections.ownership_table import read_nodes
from ledger.projections.page import Transaction
from ledger.projections.plan_lines import iter_operations, split_batches


@dataclass(slots=True)
class Guess:
    """A written reference, and the node that it probably means.

    Attributes:
        named_at: The last position at which the name, or one of the names in it, was seen.
        parents: The peers in the name, by field. Empty unless the name may be out of date.
    """

    name: Name
    node_id: str | None
    named_at: int
    parents: dict[str, Guess]


def list_unrecorded_peers(operation: PlannedOperation, peer_ids: Container[str]) -> dict[str, list[Name]]:
    """Return the names of the peers in each relationship of an operation that is not among the fields ``peer_ids``."""
    names = {}
    for reference in operation.relationships or ():
        if reference.field not in peer_ids:
            names[reference.field] = [Name.build(kind, identity) for kind, identity in reference.typed_peers]
    return names


def iter_nested_names(name: Name) -> Iterator[Name]:
    """Yield a name and the names in it, at any depth."""
    yield name
    for parent in _get_parent_names(name).values():
        yield from iter_nested_names(parent)


async def name_renamed_peers(
    tx: Transaction, checksum: str, linked_peers: Mapping[tuple[str, str], str], position: int
) -> None:
    """Record the names that people have given to known nodes. A link is written by name, but claimed by node id.

    ``linked_peers`` has the claimed peer of each single link, by the target of its operation and its field. This runs
    at the start of every run, which does not say whether the outcomes will have ids.
    """
    async for operations in iter_operations(tx, checksum):
        names = {}
        for operation in operations:
            for reference in operation.relationships or ():
                peer_id = linked_peers.get((operation.target, reference.field))
                # An update names its object by the present parent, which a person may have changed.
                is_only_named = operation.action == "update" and reference.field in operation.identity
                if peer_id is None or peer_id in names or is_only_named or len(reference.peers) != 1:
                    continue
                [(kind, identity)] = reference.typed_peers
                names[peer_id] = Name.build(kind, identity)
        index = await NodeIndex.load(tx, names, names.values())
        for peer_id, name in names.items():
            if peer_id in index and index.find_last_holder(name) is None:
                index.add_lookup_name(peer_id, name, position)
        await index.save()


async def prepare_guesses(tx: Transaction, index: NodeIndex, first: Outcome) -> int:
    """Prepare an index for some outcomes of one run. Return the position of its start, for :func:`look_up_peer`."""
    if not first.branch_position:
        return await tx.session.fetch_value("fold_run_start", tx.binding_id, first.run_id) or 0
    rows = await tx.session.fetch_all("fold_holders_at_fork", tx.binding_id, index.list_held_keys(), first.position)
    for key, *columns in rows:
        index.override_holder(key, columns)
    return first.position


def look_up_peer(index: NodeIndex, name: Name, run_start: int) -> Guess:
    """Return the last holder of a name, for ``correct_peers`` to check. The index must have the nested names."""
    peer = Guess(name, index.find_last_holder(name), index.get_last_use(name), {})
    if peer.named_at >= run_start:  # The run has used this name itself, and its claims are not in force yet.
        return peer
    parents = {field: look_up_peer(index, parent, run_start) for field, parent in _get_parent_names(name).items()}
    for parent in parents.values():
        if parent.named_at > peer.named_at:
            peer.named_at, peer.parents = parent.named_at, parents
    return peer


async def correct_peers(tx: Transaction, peers: Iterable[Guess]) -> None:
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


async def _read_children(tx: Transaction, peers: Sequence[Guess]) -> dict[bytes, list[str]]:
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


def _build_key(peer: Guess) -> bytes:
    parent_ids = {field: parent.node_id for field, parent in peer.parents.items()}
    return object_key(peer.name.kind, peer.name.identity | parent_ids)


def _build_claimed_key(owned: ObjectOwnership, fields: Iterable[str]) -> bytes:
    return object_key(owned.kind, {field: _get_claimed(owned, field) for field in fields})


def _has_other_parent(owned: ObjectOwnership, peer: Guess) -> bool:
    for field, parent in peer.parents.items():
        has_met_parent = parent.named_at > 0
        if has_met_parent and _get_claimed(owned, field) not in (None, parent.node_id):
            return True
    return False


def _get_claimed(owned: ObjectOwnership, field: str) -> Any:
    return owned.get_value(field) if field in owned.owners else None
