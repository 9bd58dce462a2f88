"""Guess which object a link points to, when the ledger has recorded the object's name but not its id.

The writer normally records the id of each linked object in ``peer_ids``. A guess never overrides a recorded id. The ids
are missing in three situations:

- The event was recorded by version 0.7.0 or earlier.
- The writer crashed during the write, and has not yet confirmed the write by reading Infrahub.
- The write is one of the rare cases that are listed in the documentation of ``LinkedWrite``.

The guesses can be wrong, for example if somebody has replaced a device by hand. Even so, do not change the rules below,
because rebuilding the tables of an existing ledger must produce the same rows (ADR 0054).

By default, a name refers to the existing object that most recently had that name. There are three exceptions:

- A person may have renamed a known object in Infrahub. The ledger learns the new name when a plan links to that object
  through a relationship of cardinality one. Such a plan contains both the object's name and its id.
- A write may come from a merged branch. The name then refers to the object that had the name when the branch was
  created.
- The object's parent may have been renamed since the object's name was recorded. The object is then looked up through
  its parent.

As an example of the last exception, one source swaps the names of the switches ``sw1`` and ``sw2``. A second source
then plugs a cable into ``sw1 / eth0``. The ports have not been synced since the swap, so the recorded name
``sw1 / eth0`` leads to a port on the wrong switch. This module instead finds the switch that is now called ``sw1``, and
looks up its port ``eth0`` in the ownership records.

Ownership records do not change while a run is writing, so the guesses do not depend on how events are batched (G9).
This module cannot identify an object that first appears in a later event. ``identify_peers`` in
``ledger.audit.history.links`` identifies such objects when the history is read.
"""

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
    """Return the names of an operation's peers, for each relationship that is missing from ``peer_ids``."""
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
    at the start of every run, because the start event does not say whether the outcomes will have ids.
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
    """Correct the node id of each peer whose name is out of date.

    The id becomes None if the claims rule out the name's last holder, but identify no other node.
    """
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
    """Return the nodes whose claims link to the parents of ``peers``. The keys are comparable with ``_build_key``."""
    parent_ids = {str(parent.node_id) for peer in peers for parent in peer.parents.values()}
    rows = await tx.session.fetch_by_peers(
        "fold_nodes_linking_to", binding_id=tx.binding_id, peer_ids=parent_ids, base_id=None, base_position=None
    )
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
