"""Record deletes in the table of objects (``node``) and in the history of field values (``field_write``).

For example, deleting the device ``sw1`` also removes its interface ``eth0``. Both objects are marked as deleted. Each
of their fields gets a history row whose new value is null. An IP address that was linked to ``eth0`` still exists but
loses the link, so the address gets an ``unlink`` row.

If the result of the delete is unknown, only ``sw1`` and ``eth0`` get history rows, and these rows are marked as
unconfirmed. A failed delete adds no history rows.

The ledger's record of the link between the address and ``eth0`` can be out of date, because somebody may have edited or
deleted the IP address in Infrahub. The address therefore gets an ``unlink`` row only if the plan lists the address
among the links of ``eth0``. The plan's list is reliable, because the writer refuses the delete if an object that is
missing from the list still refers to ``eth0``.

The plan describes ``eth0`` as it was before the run began. An earlier operation of the same run may already have
unplugged or deleted the interface's cable. In that case, the delete adds no history row for the link to the cable.
"""

import json
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping
from operator import itemgetter

from ledger.ownership.link_ends import LinkEnds
from ledger.plan.canonical import canonical_json_text
from ledger.plan.coverage import MAX_SOURCE_EDITS
from ledger.plan.model import RemovedObject, get_node_id
from ledger.plan.records import get_removed_fields, list_references
from ledger.projections.names import Name, NodeIndex
from ledger.projections.outcomes import FieldWriteRow, OldValue, Outcome, encode_source_edits
from ledger.projections.page import Transaction

_NULL = "null"


async def fold_delete(tx: Transaction, outcome: Outcome, ends: LinkEnds) -> None:
    """Record an executed delete for each object of its cascade, and for the objects that linked to them."""
    cascade = {item.id: item for item in outcome.operation.cascade or ()}
    await _record_nodes(tx, outcome, cascade.values())
    if not outcome.may_have_written:
        return

    rows = []
    lost_peers = _find_lost_peers(cascade)
    last_writes = await _read_last_writes(tx, {*cascade, *lost_peers})
    run_writes = {}
    for peer_id in lost_peers:
        run_writes[peer_id] = [write for write in last_writes[peer_id] if write.run_id == outcome.run_id]
    for item in cascade.values():
        remaining = _drop_removed_links(item, run_writes, ends)
        rows += _build_removal_rows(outcome, remaining, last_writes[item.id])
    if outcome.is_applied:
        links = await tx.session.fetch_by_peers("fold_read_links", binding_id=tx.binding_id, peer_ids=cascade)
        distinct_links = {(link["node_id"], link["field"]): link for link in links}
        for link in distinct_links.values():
            lost = lost_peers.get(link["node_id"], set())
            if not lost.isdisjoint(link["peer_ids"]):
                rows.append(_build_unlink_row(outcome, FieldWriteRow(**link), lost))
    await tx.insert("field_write", rows)


def _find_lost_peers(cascade: Mapping[str, RemovedObject]) -> dict[str, set[str]]:
    """Return the ids of the deleted nodes that each remaining node was linked to, as the plan observed it."""
    lost_peers = defaultdict(set)
    for item in cascade.values():
        for peers in item.links.values():
            for peer_id in peers:
                if peer_id not in cascade:
                    lost_peers[peer_id].add(item.id)
    return lost_peers


async def _record_nodes(tx: Transaction, outcome: Outcome, cascade: Collection[RemovedObject]) -> None:
    index = await NodeIndex.load(tx, [item.id for item in cascade])
    for item in cascade:
        # A cascade names an object by its id if it has no key. That should not become a name of a known node.
        has_key = get_node_id(item.identity) is None
        if has_key or item.id not in index:
            index.add_lookup_name(item.id, Name.build(item.kind, item.identity), outcome.position)
        if found := outcome.check.found_names.get(item.id):
            index.add_search_name(item.id, Name.build(item.kind, found))
        if outcome.is_applied:
            index.mark_deleted(item.id, outcome.position)
    await index.save()


async def _read_last_writes(tx: Transaction, node_ids: Collection[str]) -> dict[str, list[FieldWriteRow]]:
    """Return the last confirmed write to each field, by node id."""
    last_writes: dict[str, list[FieldWriteRow]] = {node_id: [] for node_id in node_ids}
    for row in await tx.session.fetch_all("fold_read_fields", tx.binding_id, list(node_ids)):
        last_writes[row["node_id"]].append(FieldWriteRow(**row))
    return last_writes


def _drop_removed_links(
    item: RemovedObject, run_writes: Mapping[str, Iterable[FieldWriteRow]], ends: LinkEnds
) -> RemovedObject:
    """Return an object without the links that the run has already removed.

    ``run_writes`` has the run's writes to the other ends of the links.
    """
    links: dict[str, dict[str, str]] = defaultdict(dict)
    for field, peers in item.links.items():
        for peer_id, peer_kind in peers.items():
            writes = run_writes.get(peer_id, ())
            if not any(_removes_link(write, item, field, peer_kind, ends) for write in writes):
                links[field][peer_id] = peer_kind
    return item.model_copy(update={"links": links})


def _removes_link(write: FieldWriteRow, item: RemovedObject, field: str, peer_kind: str, ends: LinkEnds) -> bool:
    """Return whether a write to a peer has taken it out of a relationship of an object."""
    if write.action == "delete":
        return True
    if write.action == "unlink" or write.peer_ids is None or item.id in write.peer_ids:
        return False
    reference = {"identity": item.identity, "peer_kind": item.kind}
    if None in write.peer_ids and reference in list_references(json.loads(write.new)):
        return False
    if ends.is_recorded(item.kind):
        return ends.get_reverse_fields(item.kind, field).get(peer_kind) == write.field
    # Older logs do not record which ends belong together. If the two objects had only one link, the write must have
    # removed that link.
    link_count = sum(write.node_id in peers for peers in item.links.values())
    return link_count == 1 and item.id in (write.old_peer_ids or ())


def _build_removal_rows(
    outcome: Outcome, item: RemovedObject, last_writes: Iterable[FieldWriteRow]
) -> list[FieldWriteRow]:
    """Return a row for each field that the plan observed on a deleted object, or that the ledger has written."""
    old_values = {}
    for field, value in get_removed_fields(item).items():  # A delete is checked in every freshness mode.
        is_checked = outcome.check.confirms(item.id, field)
        peer_ids = list(item.links[field]) if field in item.links else None
        old_values[field] = OldValue(canonical_json_text(value), is_checked, peer_ids=peer_ids)
    for last in last_writes:
        if last.run_id == outcome.run_id:  # The run has written it since the plan observed it.
            old_values[last.field] = OldValue(last.new, is_checked=True, peer_ids=last.peer_ids)
        elif last.new != _NULL:
            old_values.setdefault(last.field, OldValue())  # It may be null or a default, which the plan leaves out.
    source_edits = _encode_authors(outcome, [item.id])
    rows = [outcome.build_row(item.id, field, old=old, new=_NULL) for field, old in old_values.items()]
    return [row._replace(source_edits=source_edits) for row in rows]


def _build_unlink_row(outcome: Outcome, last: FieldWriteRow, removed: Collection[str]) -> FieldWriteRow:
    """Return the row that drops deleted nodes from a written relationship, as the destination did."""
    value, peer_ids = json.loads(last.new), last.peer_ids or []
    kept = [index for index, peer_id in enumerate(peer_ids) if peer_id not in removed]
    is_many = isinstance(value, list)  # Its peers are in the order of peer_ids.
    remaining = [value[index] for index in kept] if is_many else None
    # The ledger wrote the old value, and the writer saw the link that is lost.
    old = OldValue(last.new, is_checked=True, peer_ids=peer_ids)
    row = outcome.build_row(last.node_id, last.field, old=old, new=canonical_json_text(remaining))
    source_edits = _encode_authors(outcome, [node_id for node_id in removed if node_id in peer_ids])
    return row._replace(action="unlink", peer_ids=[peer_ids[index] for index in kept], source_edits=source_edits)


def _encode_authors(outcome: Outcome, deleted_ids: Iterable[str]) -> str | None:
    """Return who has deleted some objects of a cascade in the source, as JSON text, or None if that is not known."""
    coverage = outcome.coverage or {}
    if not outcome.lists_cascade_authors:
        return encode_source_edits(coverage)

    edits = []
    for node_id in sorted(deleted_ids):
        if node_id == outcome.operation.target:
            edits += coverage.get("source_edits", [])
        else:
            edits += coverage["cascade_edits"].get(node_id, [])
    edits.sort(key=itemgetter("time"))
    return canonical_json_text(edits[-MAX_SOURCE_EDITS:]) if edits else None
