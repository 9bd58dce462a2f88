"""Which nodes the rows of the asset sheet describe. This imports nothing from the product, and compares no spellings.

A row knows the names that it means. Suppose that one means sw1, however it spells that:

1. If Infrahub has a device sw1, the row describes that node.
2. Otherwise it may still describe a node that it has described before, unless another row has that node's name. It must
   do so if the last pass has left no doubt about that node, and its spelling has not changed.
3. If another row means sw1 too, the two are *duplicates*. Unless they have the same values, neither describes anything.
4. If sw1 is not the only node that the row has described, the row may be *behind*, and describe an earlier one. That
   ends once its tag has arrived on sw1 alone. The rows of its ports stay with it, even if that device lacks them.

Whichever node a row describes, a value is a *copy* if the row has written it to another node and has had no other value
since. A blank or a gap in between changes nothing.
"""

from collections import Counter, defaultdict
from dataclasses import dataclass, field
from typing import Any

from tests.simulations.month.model import ASSET_TAG, DEVICE, PORT, Model, SheetRow, Target
from tests.simulations.month.nodes import Node, Nodes


@dataclass
class SheetMatches:
    """What the rows that the sheet serves describe at one time.

    Attributes:
        certain: The node that a row must describe.
        possible: The ids of the nodes that each row may describe.
        lagging: The rows that must describe a node although they do not have its name.
        disputed: The ids of the nodes whose name is in duplicate rows with different values.
        has_duplicates: Whether there are any duplicate rows, with or without a node.
    """

    certain: dict[SheetRow, Node] = field(default_factory=dict)
    possible: dict[SheetRow, set[str]] = field(default_factory=dict)
    lagging: list[SheetRow] = field(default_factory=list)
    disputed: set[str] = field(default_factory=set)
    has_duplicates: bool = False


class SheetHistory:
    """What the sheet has said about which node.

    Attributes:
        matches: Those of its last pass.
    """

    def __init__(self, model: Model) -> None:
        self.matches = SheetMatches()
        self._model = model
        self._said: dict[tuple[str, str], set[Any]] = defaultdict(set)  # By node id and field.
        self._ever_described: dict[Target, set[str]] = defaultdict(set)
        self._remembered: dict[Target, str] = {}  # The node id by a row's spelling, while that is beyond doubt.
        self._authors: dict[tuple[str, str, Any], set[Target]] = defaultdict(set)  # By node id, field and value.
        # The ids of the nodes to which a row has written an unchanged value, by row and field, and then by value.
        self._recipients: dict[tuple[Target, str], dict[Any, set[str]]] = defaultdict(dict)

    def match(self, nodes: Nodes) -> SheetMatches:
        """Return what the present rows describe among some nodes."""
        rows = self._model.export_sheet()
        uses = Counter(row.target for row in rows)
        by_name = {target: node for node in nodes.values() if (target := _get_target(node, nodes))}
        named = {by_name[target].id for target in uses if target in by_name}
        earlier = {row: self._list_earlier_nodes(row, nodes, by_name) for row in rows}
        behind = {row.target for row in rows if earlier[row]}
        taken = {by_name[row.target].id for row in rows if row.target in by_name and not earlier[row]}
        matches = SheetMatches(has_duplicates=len(uses) < len(rows))
        for row in rows:
            node = by_name.get(row.target)
            if node is None:
                matches.possible[row] = self._list_former_nodes(row, nodes) - taken
                node = self._find_remembered(row, nodes, by_name.get(Target(row.target.device)))
                if node is not None and node.id in named:
                    continue
            elif all(other.values == row.values for other in rows if other.target == row.target):
                matches.possible[row] = {node.id} | earlier[row]
            else:
                matches.possible[row] = set()
                matches.disputed.add(node.id)
            host = Target(row.target.device)
            is_in_doubt = any(uses[target] > 1 or target in behind for target in (row.target, host))
            if node is not None and node.id in matches.possible[row] and not is_in_doubt:
                matches.certain[row] = node
        for row, node in list(matches.certain.items()):  # Through its former device, another row may find this port.
            rivals = [other for other in rows if other is not row and node.id in matches.possible[other]]
            if row.target not in by_name and any(other.target.port == node.name for other in rivals):
                del matches.certain[row]
        matches.lagging = [row for row in matches.certain if row.target not in by_name]
        return matches

    def _list_earlier_nodes(self, row: SheetRow, nodes: Nodes, by_name: dict[Target, Node]) -> set[str]:
        """Return the nodes with which a row may stay, although another has its name."""
        if row.target not in by_name:
            return set()
        node = by_name[row.target]
        earlier = self._list_former_nodes(row, nodes) - {node.id}
        tag = row.values.get(ASSET_TAG)
        tagged = {node_id for node_id in [node.id, *earlier] if nodes[node_id].values[ASSET_TAG] == tag}
        return set() if tag is not None and tagged == {node.id} else earlier

    def _list_former_nodes(self, row: SheetRow, nodes: Nodes) -> set[str]:
        """Return the nodes that a row has described, and for a port those with its name in its former devices."""
        former = self._ever_described[row.target] & nodes.keys()
        devices = self._ever_described[Target(row.target.device)]
        ports = [node for node in nodes.values() if node.parent_id in devices and node.name == row.target.port]
        return former | {port.id for port in ports}

    def _find_remembered(self, row: SheetRow, nodes: Nodes, device: Node | None) -> Node | None:
        node = nodes.get(self._remembered.get(row.spelling, ""))
        return node if node is not None and (device is None or node.parent_id == device.id) else None

    def note_rows(self, nodes: Nodes) -> None:
        """Note what the sheet serves to a pass."""
        self.matches = self.match(nodes)
        for row, node_ids in self.matches.possible.items():
            self._ever_described[row.target] |= node_ids
            for node_id in node_ids:
                for name, value in row.values.items():
                    self._said[node_id, name].add(value)
                    self._authors[node_id, name, value].add(row.target)
        self._forget_changed_values()
        for node_id in self.matches.disputed:  # Duplicates release nothing, so one of them may remember its node.
            if target := _get_target(nodes[node_id], nodes):
                self._ever_described[target].add(node_id)
        confirmed = {(row.spelling, node.id) for row, node in self.matches.certain.items()}
        self._remembered = dict(confirmed & self._remembered.items())

    def _forget_changed_values(self) -> None:
        served = defaultdict(set)
        for row in self.matches.possible:
            for name, value in row.values.items():
                if value is not None:
                    served[row.target, name].add(value)
        for cell, values in served.items():
            for value in self._recipients[cell].keys() - values:
                del self._recipients[cell][value]

    def note_write(self, node: Node, name: str, value: Any) -> None:
        """Note that the sheet has given a node a value."""
        for target in self._authors[node.id, name, value]:
            self._recipients[target, name].setdefault(value, set()).add(node.id)

    def is_copy(self, node: Node, name: str, value: Any) -> bool:
        """Return whether each row that can have given a node a value has so far written it only to other nodes."""
        authors = self._authors[node.id, name, value]
        for target in authors:
            recipients = self._recipients[target, name].get(value)
            if recipients is None or node.id in recipients:
                return False
        return bool(authors)

    def note_arrival(self, nodes: Nodes) -> None:
        """Note that a pass has left nothing waiting. A row whose tag is on its node has then been recorded."""
        for row, node in self.matches.certain.items():
            tag = row.values.get(ASSET_TAG)
            if tag is not None and nodes[node.id].values[ASSET_TAG] == tag:
                self._remembered[row.spelling] = node.id

    def note_revert(self) -> None:
        """Note the revert of one of the sheet's runs, which may have recorded any of its rows."""
        self._remembered.clear()

    def note_recreation(self, old: Node, new: Node) -> None:
        """Note that a revert has brought a node back under a new id, with its values."""
        for name in new.values:
            self._said[new.id, name] |= self._said[old.id, name]
        for by_value in self._recipients.values():
            for recipients in by_value.values():
                if old.id in recipients:
                    recipients.add(new.id)

    def has_said(self, node: Node, name: str, value: Any) -> bool:
        """Return whether a row has ever had a value, or a blank for None, while it could describe a node."""
        return value in self._said[node.id, name]

    def has_filled_in(self, node: Node, name: str) -> bool:
        return bool(self._said[node.id, name] - {None})


def _get_target(node: Node, nodes: Nodes) -> Target | None:
    if node.kind == PORT:
        return Target(nodes[node.parent_id or ""].name, node.name)
    return Target(node.name) if node.kind == DEVICE else None
