"""What people have done in Infrahub during a history, and which differences from the rows that justifies.

A sync that is ``in_sync`` may differ from a row in two ways:

* A *kept value* is one that a person has entered where the row is blank, or a peer that she has added to a list of tags
  or VLANs. Nobody is asked about it.
* A *kept edit* is any other edit whose overwriting she has rejected. It lasts until either side changes again.
"""

from collections import Counter
from collections.abc import Iterable, Set
from typing import Any, NamedTuple

from tests.simulations.fuzz.inventory import ENDS, LISTS, Row
from tests.simulations.fuzz.nodes import Fact, Node, Nodes, Rows, list_changed_fields, list_node_entries, list_row_facts
from tests.support.entered_values import EnteredValues, Entry

FieldId = tuple[str, str]
"""A node id, and the name of one of the node's fields."""


class _Difference(NamedTuple):
    """What only Infrahub has in a field, and what only the row has. A peer is its row id."""

    surplus: Set[Any]
    missing: Set[Any]


class ManualWork:
    """The record of the manual edits of all sites.

    Attributes:
        set_by_hand: The value that each field had after its last manual edit.
    """

    def __init__(self) -> None:
        self.entered = EnteredValues()
        self.set_by_hand: dict[FieldId, Any] = {}
        self._kept_edits: dict[FieldId, list[_Difference]] = {}

    def note_edit(self, before: Nodes, after: Nodes) -> None:
        self.entered.note_edit(list_node_entries(before), list_node_entries(after))
        for node_id, node in after.items():
            names = list_changed_fields(before[node_id], node) if node_id in before else list(node.fields)
            for name in names:
                self.set_by_hand[node_id, name] = node.fields[name]

    def note_rejection(self, shown: Iterable[FieldId], rows: Rows, nodes: Nodes) -> None:
        """Record that a person has refused to write some fields. That keeps those which somebody has edited."""
        for node_id, name in self.set_by_hand.keys() & shown:
            if node_id in nodes and nodes[node_id].row_id in rows:
                node = nodes[node_id]
                self._kept_edits.setdefault((node_id, name), []).append(_compare(node, name, rows[node.row_id], nodes))

    def note_lifted_rejections(self) -> None:
        self._kept_edits.clear()

    def find_cables_plugged_into(self, port_ids: Set[str]) -> set[str]:
        """Return the cables that a person has plugged into some ports. Such a link belongs to the port too."""
        return {entry.node_id for entry in self.entered.present if entry.field == ENDS and entry.value in port_ids}

    def list_kept_values(self, rows: Rows, nodes: Nodes) -> set[Entry]:
        """Return the entries that people have made in mapped fields, and that take the place of nothing in a row."""
        kept = set()
        for entry in self.entered.present:
            node = nodes.get(entry.node_id)
            if node is None or node.row_id not in rows or entry.field not in node.fields:
                continue
            wanted = rows[node.row_id].fields[entry.field]
            if entry.field in node.links and entry.value not in node.links[entry.field]:
                continue
            has_room = entry.field in LISTS and entry.field != ENDS
            if not wanted or (has_room and nodes[entry.value].row_id not in wanted):
                kept.add(entry)
        return kept

    def list_wanted_facts(self, rows: Rows, nodes: Nodes) -> Counter[Fact]:
        """Return the facts of some rows, with the kept values and the kept edits in their places."""
        wanted = {row_id: Row(row.source, row.kind, dict(row.fields)) for row_id, row in rows.items()}
        for node_id, name, value in self.list_kept_values(rows, nodes):
            fields = wanted[nodes[node_id].row_id].fields
            fields[name] = [*fields[name], nodes[value].row_id] if name in nodes[node_id].links else value
        for node_id, name in self._kept_edits:
            node = nodes.get(node_id)
            if node is None or node.row_id not in rows:
                continue
            if self._is_kept(node_id, name, _compare(node, name, wanted[node.row_id], nodes)):
                wanted[node.row_id].fields[name] = _read_as_row(node, name, nodes)
        return list_row_facts(wanted)

    def _is_kept(self, node_id: str, name: str, difference: _Difference) -> bool:
        kept = self._kept_edits[node_id, name]
        if name not in LISTS:
            return difference in kept
        surplus = set().union(*(shown.surplus for shown in kept))  # Each peer of a list is an edit of its own.
        missing = set().union(*(shown.missing for shown in kept))
        return difference.surplus <= surplus and difference.missing <= missing


def _read_as_row(node: Node, name: str, nodes: Nodes) -> Any:
    if name in node.links:
        return [nodes[peer_id].row_id for peer_id in node.links[name]]
    return node.values[name]


def _compare(node: Node, name: str, row: Row, nodes: Nodes) -> _Difference:
    found, wanted = _read_as_row(node, name, nodes), row.fields[name]
    if name not in node.links:
        found, wanted = [found], [wanted]
    return _Difference(set(found) - set(wanted), set(wanted) - set(found))
