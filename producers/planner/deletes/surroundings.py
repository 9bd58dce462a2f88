"""Find what must be read again before a sync asks about deletes that it has planned from its caches (ADR 0034).

The *surroundings* of some deletes are the removed objects, the objects linked to them, and whatever those belong to.
For a cable, these are the cable, its ports, their devices, and the racks and sites of the devices. They decide whether
the cable is deleted on its own, waits for its switch, or stays.

Both systems are read in full instead if that costs little more than reading the surroundings, or if their rows cannot
be fetched by id, as with ``for_each``, ``id_column`` or ``track_renames: false``. If the source was read in full
anyway, as a file is, only the objects in Infrahub are checked.

A request can therefore list a delete that a full read would omit. Suppose that sw1 is deleted in NetBox, and that an
unrelated switch takes the name sw1, or becomes an invalid row, without an entry in the change log. A full read would
keep sw1, because that row may describe it. Such a delete always waits for a person.
"""

from collections import defaultdict
from collections.abc import Collection, Sequence

from ledger.infrahub.cascades import Link, iter_links
from ledger.infrahub.composition import Composition
from ledger.infrahub.nodes import PeerPointer
from ledger.plan.model import RemovedObject
from producers.cache import FullReadRequiredError
from producers.planner.deletes.containment import belongs_to_peer
from producers.planner.model import PlanningContext
from producers.sources.cache import SurroundingRows

_MIN_SURROUNDINGS_LIMIT = 1000
"""Up to this many objects are read by id, however small the inventory is. That takes only a few requests."""


def find_surroundings(context: PlanningContext, removed: Sequence[RemovedObject]) -> set[PeerPointer]:
    """Return the removed objects, their peers, and the containers of both.

    Raises:
        FullReadRequiredError: There are too many to read them by id.
    """
    # As in both caches, reading by id is cheaper than a full read for up to half of the objects.
    limit = max(_MIN_SURROUNDINGS_LIMIT, len(context.destination.nodes) // 2)
    found = set()
    for item in removed:
        found.add(PeerPointer(item.kind, item.id))
        found.update(link.peer for link in iter_links(item))

    composition = Composition(context.schema)
    pending = list(found)
    while pending:
        if len(found) > limit:
            raise FullReadRequiredError("the plan's deletes concern many objects")
        holder = pending.pop()
        node = context.destination.nodes.get(holder.id)
        if node is None:  # The plan does not read its kind.
            continue
        for name, peer in node.iter_links():
            if peer not in found and belongs_to_peer(context, composition, Link(holder, name, peer)):
                found.add(peer)
                pending.append(peer)
    return found


def find_surrounding_rows(
    context: PlanningContext, removed: Sequence[RemovedObject], surroundings: Collection[PeerPointer]
) -> SurroundingRows:
    """Return the source's rows of the removed objects and of their surroundings.

    Raises:
        FullReadRequiredError: One of the rows cannot be read by id, or a removed object had no row.
    """
    supplied_ids = []
    for pointer in surroundings:
        claim = context.claims.get_last_claim(pointer.id)
        if claim is not None and claim.has_row:  # The other objects come from a person or another source.
            supplied_ids.append(pointer.id)

    removed_kinds = {item.kind for item in removed}
    return SurroundingRows(
        deleted=_collect_row_ids(context, [item.id for item in removed]),
        nearby=_collect_row_ids(context, supplied_ids),
        endpoints={entry.endpoint for entry in context.mapping.entries if entry.kind in removed_kinds},
    )


def _collect_row_ids(context: PlanningContext, node_ids: Collection[str]) -> dict[str, set[str]]:
    """Return the server's ids of the nodes' rows by endpoint, or raise ``FullReadRequiredError``."""
    entries = context.mapping.entries
    with_other_ids = {entry.row_set for entry in entries if entry.for_each or entry.id_column}
    endpoints = {entry.row_set for entry in entries} - with_other_ids

    row_ids = defaultdict(set)
    for node_id in node_ids:
        claim = context.claims.get_last_claim(node_id)
        rows = claim.rows if claim is not None and claim.issuer == context.sync.issuer else {}
        if not rows or not endpoints.issuperset(rows):
            raise FullReadRequiredError("the plan's deletes concern rows that cannot be read by id")
        for endpoint, row_id in rows.items():
            row_ids[endpoint].add(row_id)
    return dict(row_ids)
