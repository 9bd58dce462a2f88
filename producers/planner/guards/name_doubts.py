"""Finds the rows that only a person's rename in Infrahub leads to their objects (ADR 0027).

Suppose that a person has exchanged the names of sw1 and sw2. Unless ``match.moved_names`` lets a row stay with its
object, the row takes the object that has its name. So does any entry of a document.

* That match is in doubt, unless a serial number or the other values settle it.
* If no object has the name any more, the row's create is in doubt, unless the row has another serial number.
"""

from collections.abc import Iterator

from ledger.plan.describe import format_object
from ledger.plan.serials import have_different_serials, have_same_serial
from ledger.plan.values import is_blank, same_value
from producers.planner.extract.records import NodeRecord, ObjectRef
from producers.planner.match.moved_names import get_claimed_ref, is_renamed_by_hand
from producers.planner.model import Doubt, Matches, PlanningContext, Row


def find_name_doubts(context: PlanningContext, matches: Matches) -> list[Doubt]:
    """Return the doubts about the rows that only a person's rename leads to their objects."""
    renamed = [context.destination.nodes[node_id] for node_id in sorted(context.claims.renamed)]
    renamed = [node for node in renamed if is_renamed_by_hand(context, node)]
    if not renamed:
        return []
    rows = {row.ref: row for row in matches.rows if row.has_valid_identity and not row.record.entry.update_only}
    doubts: list[Doubt] = []
    for node in renamed:
        former_ref = get_claimed_ref(context, node) or _build_baseline_ref(context, node)
        if former_ref in rows and former_ref != node.ref:
            doubts += _doubt_rename(context, matches, node, former=rows[former_ref])
    return sorted(doubts, key=lambda doubt: doubt.evidence)


def _build_baseline_ref(context: PlanningContext, node: NodeRecord) -> ObjectRef:
    """Return the name that another source last gave a node. A new source or a snapshot may still use it."""
    values = context.claims.get_baseline(node.id).values
    identity = {name: values.get(name, part) for name, part in (node.identity or {}).items()}
    return ObjectRef.build(node.kind, identity)


def _doubt_rename(context: PlanningContext, matches: Matches, node: NodeRecord, former: Row) -> Iterator[Doubt]:
    """Yield the doubt about a renamed node, if any. The row ``former`` has the name that the node has given up."""
    rename = f"{format_object(former.kind, former.ref.identity)} was renamed to {node.short_label} in Infrahub"
    row = matches.get_row(node.id)
    if row is not None:
        if _is_tied_by_name(context, row, node) and not _is_better_row(context, matches, node, row, former):
            yield Doubt(f"{rename}, and both names have a row", (row.record, former.record))
        return

    successor = matches.get_node(former)
    if successor is None:
        if not have_different_serials(former.record.values, node.values):
            yield Doubt(f"{rename}, and a row would create the old name again", (former.record,), rowless_id=node.id)
        return
    if not _is_tied_by_name(context, former, successor):
        return
    is_confirmed = get_claimed_ref(context, successor) == former.ref
    if not is_confirmed and not _is_better_node(context, matches, former, successor, node):
        yield Doubt(f"{rename}, and another object has taken its name", (former.record,), rowless_id=node.id)


def _is_tied_by_name(context: PlanningContext, row: Row, node: NodeRecord) -> bool:
    if row.ref != node.ref or row.record.entry.update_only:  # ``enrichment`` follows renames for the latter.
        return False
    return node.id not in context.get_tracked_nodes(row.record)


def _is_better_row(context: PlanningContext, matches: Matches, node: NodeRecord, row: Row, rival: Row) -> bool:
    """Return whether only ``row``, and not its rival, has the serial number of a node, or all of its other values."""
    if have_same_serial(row.record.values, node.values) and not have_same_serial(rival.record.values, node.values):
        return True
    return _fits(context, matches, row, node) and not _fits(context, matches, rival, node)


def _is_better_node(context: PlanningContext, matches: Matches, row: Row, node: NodeRecord, rival: NodeRecord) -> bool:
    """Return whether only ``node``, and not its rival, agrees with a row's serial number, or has all its values."""
    values = row.record.values
    if have_different_serials(values, rival.values) and not have_different_serials(values, node.values):
        return True
    return _fits(context, matches, row, node) and not _fits(context, matches, row, rival)


def _fits(context: PlanningContext, matches: Matches, row: Row, node: NodeRecord) -> bool:
    """Return whether a node has all the values and links that a row states, apart from the key."""
    attributes = context.schema.kinds[row.kind].attributes
    for name, value in row.record.values.items():
        if name in row.ref.identity or row.is_create_only(name) or is_blank(value):
            continue
        if not same_value(attributes[name], node.values.get(name), value):
            return False
    for name, refs in row.peers.items():
        if name in row.ref.identity or row.is_create_only(name):
            continue
        linked_ids = {peer.id for peer in node.get_pointers(name)}
        if not linked_ids.issuperset(matches.get_ids(refs)):
            return False
    return True
