"""Finds the rows whose serial numbers contradict the objects that they were matched with (ADR 0027).

A row has up to three witnesses of which hardware it describes: its id, its name and its serial number. A new serial
number under the same name is an ordinary repair, and a new name with the same serial number is an ordinary rename. The
match is in doubt if:

* only the name ties the row to its object, and another object has the row's serial number;
* only the name ties the row to the object of an earlier row, of another source or of an unreadable row, and both the
  serial number and a link, such as the site, differ; or
* only the id ties the row to its object, because the name and the serial number both differ. ``reassigned_ids`` holds
  that like any rename by a reassigned id.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence

from ledger.plan.describe import format_object
from ledger.plan.serials import have_different_serials, have_same_serial, read_serial, read_serials
from producers.planner.extract.records import NodeRecord
from producers.planner.guards.retired import RetiredHardware
from producers.planner.model import Doubt, Matches, PlanningContext, Row


def find_serial_doubts(context: PlanningContext, matches: Matches) -> list[Doubt]:
    """Return the doubts about the rows that no id ties to an object."""
    doubts: list[Doubt] = []
    retired = RetiredHardware(context)
    rows_by_serial: dict[tuple[str, str], dict[str, Row]] = defaultdict(dict)  # By kind and field, then by value.
    for row in matches.rows:
        node = matches.get_node(row)
        serials = _read_written_serials(row, node)
        if not serials or not row.has_valid_identity:
            continue
        if node is not None and node.id in context.get_tracked_nodes(row.record):
            continue
        for name, serial in serials.items():
            is_new = node is None or not _is_known(context, node, name, serial)
            if is_new:
                rows_by_serial[row.kind, name][serial] = row
            if node and (retired.is_replaced_by(node, row) or _may_be_foreign(context, row, node, name, is_new=is_new)):
                doubts += _doubt_foreign_object(matches, row, node, name)

    for (kind, name), rows in rows_by_serial.items():
        for row, holder in _pair_with_holders(context, matches, kind, name, rows):
            if not _are_told_apart(context, matches, row, holder) and not _is_asked_elsewhere(matches, row, holder):
                doubts.append(_doubt_moved_serial(context, matches, row, holder, name))

    doubted = {record for doubt in doubts for record in doubt.records}
    return doubts + [doubt for doubt in _iter_rejected_doubts(context, matches) if doubted.isdisjoint(doubt.records)]


def suggests_other_hardware(context: PlanningContext, row: Row, node: NodeRecord, others: Sequence[NodeRecord]) -> bool:
    """Return whether a row has a new serial number that replaces its node's, or that belongs to one of ``others``."""
    serials = _read_written_serials(row, node)
    new_serials = {name: serial for name, serial in serials.items() if not _is_known(context, node, name, serial)}
    if have_different_serials(new_serials, node.values):
        return True
    return any(have_same_serial(new_serials, other.values) for other in others)


def _read_written_serials(row: Row, node: NodeRecord | None) -> dict[str, str]:
    """Return the serial numbers that a row would give its object, by field."""
    serials = read_serials(row.record.values)
    if node is None:
        return serials
    written = {}
    for name, serial in serials.items():
        if serial != read_serial(node.values.get(name)) and not row.is_create_only(name):
            written[name] = serial
    return written


def _is_known(context: PlanningContext, node: NodeRecord, name: str, serial: str) -> bool:
    """Return whether the source has stated a serial number for a node before, so that only Infrahub differs."""
    claim = context.claims.get_own_claim(node.id)
    return claim is not None and read_serial(claim.values.get(name)) == serial


def _iter_rejected_doubts(context: PlanningContext, matches: Matches) -> Iterator[Doubt]:
    """Yield a doubt for each row that still has a rejected serial number, even if the other evidence has gone.

    The row still describes other hardware, so its further values and its ports are not for this object either.
    """
    for held in context.ledger.decisions.rejected:
        row = matches.get_row(held.target)
        if row is None or not held.is_doubted_match or held.change.action != "update":
            continue
        node = context.destination.nodes[held.target]
        if have_same_serial(_read_written_serials(row, node), held.operation.field_values):
            yield Doubt(f"the row {node.short_label} still has a serial number that was rejected", (row.record,))


# The serial number of another object


def _pair_with_holders(
    context: PlanningContext, matches: Matches, kind: str, name: str, rows: Mapping[str, Row]
) -> Iterator[tuple[Row, NodeRecord]]:
    """Yield each of the ``rows``, which are given by serial number, with the node that has that serial number.

    A value that repeats is left out. It is a placeholder, or is shared by the members of a stack.
    """
    holders: dict[str, list[NodeRecord]] = defaultdict(list)
    for node in context.destination.get_nodes(kind):
        serial = read_serial(node.values.get(name))
        if serial is not None and serial in rows:
            holders[serial].append(node)
    if not holders:
        return

    repeated = set()
    for row in matches.rows:
        serial = read_serial(row.record.values.get(name)) if row.kind == kind else None
        if serial in holders and row.ref != rows[serial].ref:
            repeated.add(serial)
    for serial, nodes in holders.items():
        if len(nodes) == 1 and serial not in repeated:
            yield rows[serial], nodes[0]


def _are_told_apart(context: PlanningContext, matches: Matches, row: Row, holder: NodeRecord) -> bool:
    """Return whether row ids show that a row is not the holder of its serial number."""
    both_have_ids = context.sync.track_renames and row.record.row_id is not None and holder.id in context.claims.issuers
    if not both_have_ids:
        return False
    holder_row = matches.get_row(holder.id)
    return holder_row is None or holder.id in context.get_tracked_nodes(holder_row.record)


def _is_asked_elsewhere(matches: Matches, row: Row, holder: NodeRecord) -> bool:
    """Return whether the holder is the row's earlier object. ``suspected_renames`` or ``copied_values`` judges it."""
    is_predecessor = holder.id in matches.predecessors.get(row.record, ())
    return is_predecessor or matches.former_nodes.get(matches.get_id(row.ref)) is holder


def _doubt_moved_serial(context: PlanningContext, matches: Matches, row: Row, holder: NodeRecord, name: str) -> Doubt:
    evidence = f"the row {format_object(row.kind, row.ref.identity)} has the {name} of {holder.short_label} in Infrahub"
    holder_row = matches.get_row(holder.id)
    if holder_row is None:
        return Doubt(evidence, (row.record,), rowless_id=holder.id)
    # A row that has never stated a serial number contradicts nothing, and keeps syncing.
    claim = context.claims.get_own_claim(holder.id)
    has_stated_serial = claim is not None and read_serial(claim.values.get(name)) is not None
    if has_stated_serial or read_serial(holder_row.record.values.get(name)):
        return Doubt(evidence, (row.record, holder_row.record))
    return Doubt(evidence, (row.record,))


# An object that may belong to somebody else


def _doubt_foreign_object(matches: Matches, row: Row, node: NodeRecord, name: str) -> Iterator[Doubt]:
    """Yield a doubt if a row replaces both the serial number in ``name`` and a link of somebody else's object."""
    link = _find_replaced_link(matches, row, node)
    if link is None or read_serial(node.values.get(name)) is None:
        return
    evidence = f"the row {node.short_label} differs from the object in Infrahub in both its {name} and its {link}"
    yield Doubt(evidence, (row.record,))


def _has_open_conflict(context: PlanningContext, row: Row, node: NodeRecord, name: str) -> bool:
    state = context.claims.get_shared(node.id)
    if state is None:
        return False
    verdict = state.decide_write(context.source, name, row.record.values[name], context.claims.precedence)
    return verdict.conflict == "open"


def _may_be_foreign(context: PlanningContext, row: Row, node: NodeRecord, name: str, *, is_new: bool) -> bool:
    """Return whether a node's hardware is described by another source, or may be by a row that cannot be read."""
    # A claim that only loses a conflict has needed no decision, so the doubt lasts as long as that conflict.
    is_undecided = is_new or _has_open_conflict(context, row, node, name)
    if not is_undecided:
        return False
    claims = context.claims
    is_mapped = claims.is_mapped(node.id)
    if is_mapped and context.sync.unreadable_rows:
        return True
    if not claims.list_other_claimants(node.id):
        return False
    return not is_mapped or name in claims.list_fields_owned_by_others(node.id)


def _find_replaced_link(matches: Matches, row: Row, node: NodeRecord) -> str | None:
    """Return the first single link in which a row has another peer than its node."""
    for name, peers in row.peers.items():
        current = node.one.get(name)
        if current is None or not peers or row.is_create_only(name):
            continue
        if matches.get_id(peers[0]) != current.id:
            return name
    return None
