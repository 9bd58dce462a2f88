"""What an executed delete leaves in the tables ``node`` and ``field_write``.

For example, deleting the device ``sw1`` also removes its interface ``eth0``. Both nodes are marked as deleted, and each
of their fields gets a row that sets it to null. An address that was linked to ``eth0`` remains, and gets an ``unlink``
row. An unknown outcome gives only the rows of ``sw1`` and ``eth0``, unconfirmed. A failed one gives none.

A link that the ledger once wrote may be long gone, because somebody has changed or deleted the address. So it counts
only if the plan has observed it on ``eth0``. The writer refuses a delete that would remove any other reference.
"""

from __future__ import annotations

import json
from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping

from ledger.plan.canonical import canonical_json_text
from ledger.plan.model import RemovedObject, get_node_id
from ledger.plan.records import get_removed_fields
from ledger.projections.names import Name, NodeIndex
from ledger.projections.outcomes import FieldWriteRow, OldValue, Outcome
from ledger.projections.page import Transaction

_NULL = "null"


async def fold_delete(tx: Transaction, outcome: Outcome) -> None:
    """Record an executed delete for each object of its cascade, and for the objects that linked to them."""
    cascade = {item.id: item for item in outcome.operation.cascade or ()}
    await _record_nodes(tx, outcome, cascade.values())
    if not outcome.may_have_written:
        return

    rows = []
    last_writes = await _read_last_writes(tx, cascade)
    for item in cascade.values():
        rows += _build_removal_rows(outcome, item, last_writes[item.id])
    if outcome.is_applied:
        lost_peers = _find_lost_peers(cascade)
        links = await tx.session.fetch_by_peers("fold_read_links", tx.binding_id, cascade)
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


def _build_removal_rows(
    outcome: Outcome, item: RemovedObject, last_writes: Iterable[FieldWriteRow]
) -> list[FieldWriteRow]:
    """Return a row for each field that the plan observed on a deleted object, or that the ledger has written."""
    old_values = {}
    for field, value in get_removed_fields(item).items():  # A delete is checked in every freshness mode.
        old_values[field] = OldValue(canonical_json_text(value), is_checked=outcome.check.confirms(item.id, field))
    for last in last_writes:
        if last.run_id == outcome.run_id:  # The run has written it since the plan observed it.
            old_values[last.field] = OldValue(last.new, is_checked=True)
        elif last.new != _NULL:
            old_values.setdefault(last.field, OldValue())  # It may be null or a default, which the plan leaves out.
    return [outcome.build_row(item.id, field, old=old, new=_NULL) for field, old in old_values.items()]


def _build_unlink_row(outcome: Outcome, last: FieldWriteRow, removed: Collection[str]) -> FieldWriteRow:
    """Return the row that drops deleted nodes from a written relationship, as the destination did."""
    value, peer_ids = json.loads(last.new), last.peer_ids or []
    kept = [index for index, peer_id in enumerate(peer_ids) if peer_id not in removed]
    is_many = isinstance(value, list)  # Its peers are in the order of peer_ids.
    remaining = [value[index] for index in kept] if is_many else None
    old = OldValue(last.new, is_checked=True)  # The ledger wrote it, and the writer saw the link that is lost.
    row = outcome.build_row(last.node_id, last.field, old=old, new=canonical_json_text(remaining))
    return row._replace(action="unlink", peer_ids=[peer_ids[index] for index in kept])
