"""Decides how a skipped source row affects other objects.

* Any Infrahub object that the skipped row might describe is left unchanged. An invalid row does not mean that its
  object has been removed from the source. Such an object stays whole. For example, a device row without a name might
  describe any switch that has no row, so those switches also keep their ports, addresses and cables.
* Suppose that the skipped row would have created or renamed a tag. A device with an optional link to that tag is still
  synced, but the link is left out. The device's list of tags is then incomplete, so its existing tags are kept, both in
  Infrahub and in the ledger. A new cable is the exception: it is skipped if a port that it names is missing.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping, Set
from dataclasses import replace
from functools import cache
from typing import Any

from ledger.infrahub.cascades import Link
from ledger.infrahub.composition import Composition
from ledger.infrahub.nodes import PeerPointer
from ledger.plan.canonical import canonical_json_text
from ledger.plan.dispositions import Disposition
from ledger.plan.keys import is_usable
from ledger.plan.split import find_reachable
from ledger.plan.values import check_value
from producers.planner.extract.records import ObjectRef, SourceRecord
from producers.planner.extract.references import RowId
from producers.planner.model import Matches, PlanningContext, Row
from producers.planner.problems import Problems

_Fields = tuple[str, ...]


def report_unreadable_rows(context: PlanningContext, matches: Matches, problems: Problems) -> None:
    """Report each unreadable row. Create nothing from a broken host file, because it may not describe a host.

    The row of an existing host is not skipped. The row has only its key, so all other values are unstated.
    """
    unreadable: dict[tuple[str, int], SourceRecord] = {}
    for record in context.sync.unreadable_rows:
        if record.row_id is not None:  # No other record was built from this row.
            problems.add_error(record, record.errors[0], "repeated id")
            continue
        problems.add_error(record, record.errors[0], "unreadable file")
        unreadable[record.entry.endpoint, record.row_number] = record
    if not unreadable:
        return
    for row in matches.rows:
        entry = row.record.entry
        cause = unreadable.get((entry.endpoint, row.record.row_number))
        is_shared = entry.merges_duplicates or entry.is_constant  # The other hosts may need it.
        if cause is not None and not is_shared and matches.get_node(row) is None:
            problems.skip(row.record, "its file cannot be read", because=cause)


# The nodes of skipped rows


def find_reserved_nodes(
    context: PlanningContext, rows: Iterable[Row], unidentified: Iterable[SourceRecord], problems: Problems
) -> dict[str, SourceRecord]:
    """Return the nodes that are reserved by the ids of skipped rows, each with its row. No other row may take them."""
    skipped = [row.record for row in rows if problems.is_skipped(row.record)]
    reserved: dict[str, SourceRecord] = {}
    for record in context.sync.unreadable_rows:  # One record stands for all entries that would map the row.
        for entry in context.mapping.entries:
            if entry.row_set == record.entry.row_set and entry.id_paths == record.entry.id_paths:
                reserved.update(dict.fromkeys(context.get_tracked_nodes(replace(record, entry=entry)), record))
    for record in (*unidentified, *skipped):
        reserved.update(dict.fromkeys(context.get_tracked_nodes(record), record))
    return reserved


def find_skipped_nodes(context: PlanningContext, matches: Matches, problems: Problems) -> set[str]:
    """Return the nodes that the rows skipped so far may describe. These nodes are neither released nor deleted.

    A row without a match may describe any unmatched node that has its row id, or whose claimed identity agrees with
    the parts of the row's identity that are valid. If a part is invalid, that includes a node which an earlier pass has
    released. Otherwise matching has decided that the row is another object, which may be waiting for that node to go.

    The result also includes the parts of each node whose identity agrees, the nodes of missing nested lists, the nodes
    that a skipped row appears to rename, and the cables on the ports that a skipped row names.
    """
    reserved = find_reserved_nodes(context, matches.rows, matches.unidentified, problems)
    node_ids = {node_id for node_id in reserved if matches.get_row(node_id) is None}
    node_ids.update(node_id for node_id in matches.protected if matches.get_row(node_id) is None)
    partial_identities = _PartialIdentities(context)
    for record in matches.unidentified:
        if not record.entry.update_only:
            partial_identities.add(record, record.values, record.invalid_fields)
    for row in matches.rows:
        if not problems.is_skipped(row.record):
            continue
        if node := matches.get_node(row):
            node_ids.add(node.id)
        else:
            partial_identities.add(row.record, row.ref.identity, row.invalid_fields | _find_typos(context, row))
            node_ids.update(matches.predecessors.get(row.record, ()))

    fitting_ids = set()
    for node_id in context.claims.own | context.claims.dropped:
        if matches.get_row(node_id) is None and partial_identities.fits_claim(node_id):
            fitting_ids.add(node_id)
    node_ids |= _find_cables_on_named_ports(context, matches, problems)
    return node_ids | _include_unmatched_parts(context, matches, fitting_ids)


def _find_cables_on_named_ports(context: PlanningContext, matches: Matches, problems: Problems) -> set[str]:
    """Return the cables without a row that occupy a port which a faulty row of a cable names.

    A typo in a label, or in an end that the cable is named after, changes the key of the row. The row may still
    describe the cable on its ports, or any cable if none of its ports exists. A row with an id needs no such guess.
    """
    has_cable_ends = cache(Composition(context.schema).has_cable_ends)
    port_ids: set[str] = set()
    doubted_kinds: set[str] = set()
    for row in _list_faulty_rows_without_ids(context, matches, problems):
        for field in row.record.entry.fields:
            if field.relationship is None or not has_cable_ends(row.kind, field.name):
                continue
            port_ids.update(matches.get_ids(row.peers.get(field.name, ())))
            if field.name not in row.peers and matches.get_node(row) is None:
                doubted_kinds.add(row.kind)
    if not port_ids and not doubted_kinds:
        return set()

    cable_ids = {node.id for node in matches.unmatched if node.kind in doubted_kinds}
    for node in matches.unmatched:
        for name, port in node.iter_links():
            if port.id in port_ids and has_cable_ends(node.kind, name):
                cable_ids.add(node.id)
    return cable_ids


def _list_faulty_rows_without_ids(context: PlanningContext, matches: Matches, problems: Problems) -> list[Row]:
    rows = []
    for row in matches.rows:
        is_faulty = problems.is_skipped(row.record) and problems.find_disposition(row.record) == "problem"
        has_id = context.sync.track_renames and row.record.row_id is not None
        if is_faulty and not has_id:
            rows.append(row)
    return rows


def _include_unmatched_parts(context: PlanningContext, matches: Matches, node_ids: Set[str]) -> set[str]:
    """Return some nodes together with their parts that have no row, such as a switch's ports and their addresses.

    The plan has no delete of the switch. The parts would otherwise get deletes of their own, to which a person's
    decision about the switch does not apply. ``deletes.containment`` compares this rule with the similar ones.
    """
    if not node_ids:
        return set()
    composition = Composition(context.schema)
    unmatched_ids = {node.id for node in matches.unmatched}
    parts = defaultdict(list)
    for node in matches.unmatched:
        for name, peer in node.iter_links():
            if peer.id not in unmatched_ids:
                continue
            # The mapping can have either end of a link: the ports of a cable, or the cable of a port.
            for link in Link(PeerPointer(node.kind, node.id), name, peer).list_ends(context.schema):
                if composition.is_part_of_peer(link):
                    parts[link.peer.id].append(link.holder.id)
    return find_reachable(parts, node_ids)


def _find_typos(context: PlanningContext, row: Row) -> set[str]:
    """Return the identifiers that the schema refuses, such as ``10.0.0.l``, unless an id tells which row this is."""
    if context.sync.track_renames and row.record.row_id is not None:
        return set()
    attributes = context.schema.kinds[row.kind].attributes
    return {
        name for name, part in row.ref.identity.items() if name in attributes and check_value(attributes[name], part)
    }


class _PartialIdentities:
    """The valid parts of the identities of some records.

    An interface ``eth0`` whose device cannot be resolved fits every claimed interface that is named ``eth0``.
    """

    def __init__(self, context: PlanningContext) -> None:
        self._context = context
        # By kind and by the identifiers that are valid: the encoded values of those identifiers.
        self._encoded_parts: dict[str, dict[_Fields, set[str]]] = {}

    def add(self, record: SourceRecord, values: Mapping[str, Any], invalid_fields: frozenset[str]) -> None:
        """Add a record. If no part of its identity is valid, it fits every node of its kind."""
        identifiers = self._context.mapping.kinds[record.kind].identifiers
        fields = tuple(name for name in identifiers if name not in invalid_fields and is_usable(values.get(name)))
        by_fields = self._encoded_parts.setdefault(record.kind, {})
        by_fields.setdefault(fields, set()).add(self._encode(values, fields))

    def fits_claim(self, node_id: str) -> bool:
        """Return whether any added record agrees with the identity under which this source last mapped a node."""
        node = self._context.destination.nodes.get(node_id)
        if node is None or node.kind not in self._encoded_parts:
            return False
        dropped_claim = self._context.claims.get_dropped_claim(node_id)
        claim = dropped_claim or self._context.claims.get_own_claim(node_id)
        if claim is None or claim.identity is None:
            return False
        identifiers = self._context.mapping.kinds[node.kind].identifiers
        for fields, texts in self._encoded_parts[node.kind].items():
            if dropped_claim is not None and len(fields) == len(identifiers):
                continue
            if self._encode(claim.identity, fields) in texts:
                return True
        return False

    @staticmethod
    def _encode(values: Mapping[str, Any], fields: _Fields) -> str:
        return canonical_json_text([values.get(name) for name in fields])


# Optional links to skipped rows


def is_unreachable(matches: Matches, skipped: Row) -> bool:
    """Return whether a skipped row cannot be linked to, because its object would first need a create or a rename."""
    node = matches.get_node(skipped)
    return node is None or node.ref != skipped.ref


def explain_unreachable(matches: Matches, name: str, skipped: Row) -> str:
    """Return why the field ``name`` cannot refer to an unreachable row."""
    is_new = matches.get_node(skipped) is None
    missing = "which is not created" if is_new else "whose rename is not applied"
    return f"{name} refers to {skipped.label}, {missing}"


def drop_unreachable_peers(context: PlanningContext, matches: Matches, problems: Problems) -> Matches | None:
    """Return the matches without the optional links to unreachable rows, or None if there are no such links."""
    unreachable = {
        row.ref: row for row in matches.rows if problems.is_skipped(row.record) and is_unreachable(matches, row)
    }
    if not unreachable:
        return None
    changed: dict[Row, Row] = {}
    for row in matches.rows:
        if not problems.is_skipped(row.record):
            peers = _drop_links(context, matches, row, unreachable, problems)
            if peers != row.peers:
                changed[row] = replace(row, peers=peers)
    return _replace_rows(matches, changed) if changed else None


def _replace_rows(matches: Matches, changed: Mapping[Row, Row]) -> Matches:
    rows_by_node = {node_id: changed.get(row, row) for node_id, row in matches.rows_by_node.items()}
    return replace(matches, rows=[changed.get(row, row) for row in matches.rows], rows_by_node=rows_by_node)


def _drop_links(
    context: PlanningContext, matches: Matches, row: Row, unreachable: dict[ObjectRef, Row], problems: Problems
) -> dict[str, tuple[ObjectRef, ...]]:
    """Return a row's peers without its optional links to ``unreachable`` rows, and record why those are skipped."""
    peers = dict(row.peers)
    for name, refs in row.peers.items():
        lost = [unreachable[ref] for ref in refs if ref in unreachable]
        if not lost or not context.can_drop_link(row.kind, name):
            continue
        problems.skip_link(row.record, name, explain_unreachable(matches, name, lost[0]), because=lost[0].record)
        peers[name] = tuple(ref for ref in refs if ref not in unreachable)
        if not peers[name]:
            del peers[name]  # An empty tuple would remove the existing links.
    return peers


def skip_incomplete_cables(context: PlanningContext, matches: Matches, problems: Problems) -> None:
    """Skip the new cables that name a port which cannot be found, or which a filter excludes.

    A cable with a misspelt end would occupy its other port. If the cable is named after its ends, the corrected row
    would then be a second cable, for which that port is not free. A reference by row id cannot be misspelt.
    """
    has_cable_ends = cache(Composition(context.schema).has_cable_ends)
    for row in matches.rows:
        for name, disposition in _find_missing_peers(row, problems).items():
            has_row_ids = any(isinstance(reference, RowId) for reference in row.record.references.get(name, ()))
            if matches.get_node(row) is None and not has_row_ids and has_cable_ends(row.kind, name):
                problems.skip(row.record, "a cable is not created without both of its ends", disposition=disposition)


def _find_missing_peers(row: Row, problems: Problems) -> dict[str, Disposition]:
    """Return the relationships in which a row lacks a peer that it names, each with the disposition of that link."""
    missing: dict[str, Disposition] = {}
    for peer in row.excluded_peers:
        if len(row.peers.get(peer.field, ())) < len(row.record.references.get(peer.field, ())):
            missing[peer.field] = "left_alone"
    for name in problems.get_incomplete_fields(row.record):
        if problems.has_unresolved_link(row.record, name):
            missing[name] = problems.list_link_dispositions(row.record)[0]
    return missing


def omit_overfull_lists(
    context: PlanningContext, matches: Matches, is_cable_end: Callable[[Link], bool], problems: Problems
) -> Matches:
    """Return the matches without the incomplete lists that lack the capacity for both their old and new members.

    While a list has an unresolved member, no member is removed. If a cable's row has one misspelt end and one
    re-patched end, adding the new port would give the cable three ends. Such a list stays unchanged until the row is
    corrected.
    """
    changed: dict[Row, Row] = {}
    for node_id, row in matches.rows_by_node.items():
        for name in problems.get_incomplete_fields(row.record):
            node = context.destination.nodes[node_id]
            if name not in node.many or name not in row.peers or not problems.has_unresolved_link(row.record, name):
                continue
            listed = set(matches.get_ids(row.peers[name]))
            kept = [peer for peer in node.many[name] if peer.id not in listed]
            is_cable = any(is_cable_end(Link(PeerPointer(node.kind, node.id), name, peer)) for peer in kept)
            max_count = context.schema.kinds[node.kind].relationships[name].max_count
            capacity = len(node.many[name]) if is_cable else max_count
            if capacity and len(listed) + len(kept) > capacity:
                peers = dict(changed.get(row, row).peers)
                del peers[name]
                changed[row] = replace(row, peers=peers)
    return _replace_rows(matches, changed) if changed else matches
