"""Apply the rules of matching that concern only cables (ADR 0027).

A cable is recognised by its ports as well as by its key, and a port has room for only one cable. In a sheet without row
ids, a fault in one cell can therefore make an existing cable look removed, and its row look new. Suppose that the cable
c1 connects sw1:e1 and sw2:e1, and that its row is edited:

* If the row has a new label, ``suspected_renames`` asks whether to rename c1, which has the same two ports.
* If the row has a misspelt end, it is skipped, because no cable is created with one end. The cable c1 is protected.
* If the row has any other problem, the cables on the ports that it names are protected.
* If the row names no port that exists, every cable without a row is protected.
* If the row calls sw1 by a new name, it is skipped until a person has decided about the rename of sw1. Infrahub has no
  ports under the new name until then.

``deletes.cables`` has the rule that lets a cable be deleted while its ports still refer to it.
"""

from collections.abc import Callable, Container, Sequence
from functools import cache

from ledger.infrahub.cascades import Link
from ledger.infrahub.composition import Composition
from ledger.infrahub.nodes import PeerPointer
from ledger.plan.dispositions import Disposition
from producers.planner.extract.records import NodeRecord, SourceRecord
from producers.planner.extract.references import RowId
from producers.planner.model import Matches, PlanningContext, Row
from producers.planner.problems import Problems
from producers.planner.reasons import Reason, Why

CableEndTest = Callable[[Link], bool]
"""Tells whether a link leads from a cable to a port."""


# New cables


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


# Cables without a row


class DroppedCables:
    """The cables of one kind that the source has dropped. It is empty if the kind is not a cable."""

    def __init__(self, context: PlanningContext, matches: Matches, kind: str, is_cable_end: CableEndTest) -> None:
        self._matches = matches
        self._kind = kind
        self._end_fields: set[str] = set()
        self._cables_by_port: dict[str, NodeRecord] = {}
        self._moved_by_hand: set[NodeRecord] = set()
        for node in matches.unmatched:
            if node.kind != kind or context.claims.get_last_claimant(node.id) != context.source:
                continue
            for name, port in node.iter_links():
                if is_cable_end(Link(PeerPointer(kind, node.id), name, port)):
                    self._end_fields.add(name)
                    self._cables_by_port[port.id] = node
                    if not context.claims.has_supplied_link(node, name, port):
                        self._moved_by_hand.add(node)

    def skip_incomplete_rows(self, new_rows: Sequence[Row], problems: Problems) -> dict[str, Why]:
        """Skip the rows that have a bad end and may describe one of the cables. Return why those cables stay, by id."""
        protected: dict[str, Why] = {}
        without_ports: Row | None = None
        for row in new_rows:
            # An end that a filter excludes is not a bad end. Such a row re-patches the cable to an unsynced device.
            if not any(problems.has_unresolved_link(row.record, name) for name in self._end_fields):
                continue
            ports = self._list_ports(row)
            if not ports:
                without_ports = without_ports or row
            elif cable := self._find_cable(ports):
                protected.setdefault(cable.id, _explain_bad_end(row))
            else:
                continue
            reason = "one of its ports cannot be found, and it may be an existing cable under a new name"
            problems.skip(row.record, reason, disposition=problems.list_link_dispositions(row.record)[0])
        if without_ports is not None:
            for cable in self._cables_by_port.values():
                protected.setdefault(cable.id, _explain_bad_end(without_ports))
        return protected

    def skip_rows_on_occupied_ports(self, protected: Container[str], problems: Problems) -> None:
        """Skip the rows that need a port of a ``protected`` cable. As errors, they could refuse the whole plan."""
        occupied = {port for port, cable in self._cables_by_port.items() if cable.id in protected}
        if not occupied:
            return
        for row in self._matches.rows:
            if row.kind == self._kind and not occupied.isdisjoint(self._list_ports(row)):
                problems.skip(
                    row.record,
                    "one of its ports keeps the existing cable until a rename is approved or rejected",
                    disposition="held",
                )

    def find_on_same_ports(self, row: Row) -> NodeRecord | None:
        """Return the cable that this source has put on the ports which a new row connects, if there is one."""
        ports = self._list_ports(row)
        cable = self._find_cable(ports) if len(ports) > 1 else None
        if cable in self._moved_by_hand:  # Then the source has re-patched the cable, and not renamed it.
            return None
        return cable

    def _list_ports(self, row: Row) -> list[str]:
        ports: list[str] = []
        for name in self._end_fields:
            ports += self._matches.get_ids(row.peers.get(name, ()))
        return ports

    def _find_cable(self, ports: Sequence[str]) -> NodeRecord | None:
        """Return the cable that has all of these ports, if there is one."""
        cables = {self._cables_by_port.get(port) for port in ports}
        return cables.pop() if len(cables) == 1 else None


def _explain_bad_end(row: Row) -> Why:
    return Why(Reason.SKIPPED_ROW, f"{row.record.location} names a port that cannot be found, and may describe it")


def find_cables_on_named_ports(
    context: PlanningContext, matches: Matches, problems: Problems
) -> dict[str, SourceRecord]:
    """Return the cables without a row that occupy a port which a faulty row of a cable names, each with that row.

    A typo in a label, or in an end that the cable is named after, changes the key of the row. The row may still
    describe the cable on its ports, or any cable if none of its ports exists. A row with an id needs no such guess.

    ``DroppedCables.skip_incomplete_rows`` skips the rows with a bad end during matching. This function also covers the
    rows that later stages skip, for any problem.
    """
    has_cable_ends = cache(Composition(context.schema).has_cable_ends)
    by_port: dict[str, SourceRecord] = {}
    by_kind: dict[str, SourceRecord] = {}  # The rows that may describe any cable of their kind.
    for row in _list_faulty_rows_without_ids(context, matches, problems):
        links = [field.name for field in row.record.entry.fields if field.relationship is not None]
        end_fields = [name for name in links if has_cable_ends(row.kind, name)]
        for name in end_fields:
            for port_id in matches.get_ids(row.peers.get(name, ())):
                by_port.setdefault(port_id, row.record)
            if name not in row.peers and matches.get_node(row) is None:
                by_kind.setdefault(row.kind, row.record)
    if not by_port and not by_kind:
        return {}

    cables = {}
    for node in matches.unmatched:
        if node.kind in by_kind:
            cables[node.id] = by_kind[node.kind]
        for name, port in node.iter_links():
            if port.id in by_port and has_cable_ends(node.kind, name):
                cables[node.id] = by_port[port.id]
    return cables


def _list_faulty_rows_without_ids(context: PlanningContext, matches: Matches, problems: Problems) -> list[Row]:
    rows = []
    for row in matches.rows:
        is_faulty = problems.is_skipped(row.record) and problems.find_disposition(row.record) == "problem"
        has_id = context.sync.track_renames and row.record.row_id is not None
        if is_faulty and not has_id:
            rows.append(row)
    return rows
