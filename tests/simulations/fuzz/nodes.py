"""What Infrahub has, in forms that can be compared with the rows and with what people have entered."""

from collections import Counter
from collections.abc import Mapping, Set
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from tests.simulations.fuzz.inventory import Row
from tests.support.entered_values import Entry


@dataclass(frozen=True)
class Node:
    """An object in Infrahub. ``links`` has the node ids of the peers in each mapped link.

    ``unmapped`` has the attribute of its kind that no source maps, but that people fill in.
    """

    kind: str
    row_id: int
    values: Mapping[str, Any]
    links: Mapping[str, frozenset[str]]
    unmapped: Mapping[str, Any] = field(default_factory=dict)

    @property
    def fields(self) -> Mapping[str, Any]:
        """The mapped values and links."""
        return {**self.values, **self.links}


Nodes = Mapping[str, Node]
"""The objects in Infrahub, by node id."""
Rows = Mapping[int, Row]
"""The exported rows of all sites, by row id."""


class Fact(NamedTuple):
    """One field of one object, in a form that rows and nodes share. A link is the row ids of its peers."""

    row_id: int
    field: str
    value: Any


def list_node_facts(nodes: Nodes) -> Counter[Fact]:
    facts: Counter[Fact] = Counter()
    for node in nodes.values():
        for name, value in node.values.items():
            facts[Fact(node.row_id, name, value)] += 1
        for name, peers in node.links.items():
            facts[Fact(node.row_id, name, tuple(sorted(nodes[peer].row_id for peer in peers)))] += 1
    return facts


def list_row_facts(rows: Rows) -> Counter[Fact]:
    facts: Counter[Fact] = Counter()
    for row_id, row in rows.items():
        for name, value in row.fields.items():
            facts[Fact(row_id, name, tuple(sorted(value)) if isinstance(value, list) else value)] += 1
    return facts


def list_changed_fields(before: Node, after: Node, cut_peers: Set[str] = frozenset()) -> list[str]:
    """Return the names of the fields that differ, apart from the loss of ``cut_peers``."""
    names = [name for name, value in before.values.items() if after.values[name] != value]
    names += [name for name, peers in before.links.items() if after.links[name] != peers - cut_peers]
    return names


def list_node_entries(nodes: Nodes) -> set[Entry]:
    entries: set[Entry] = set()
    for node_id, node in nodes.items():
        for name, value in {**node.values, **node.unmapped}.items():
            if value is not None:
                entries.add(Entry(node_id, name, value))
        for name, peers in node.links.items():
            entries.update(Entry(node_id, name, peer_id) for peer_id in peers)
    return entries


def list_row_entries(rows: Rows, nodes: Nodes) -> set[Entry]:
    """Return what some rows say about the nodes that they already have."""
    node_ids = {node.row_id: node_id for node_id, node in nodes.items()}
    entries: set[Entry] = set()
    for row_id in rows.keys() & node_ids.keys():
        for name, value in rows[row_id].fields.items():
            if isinstance(value, list):
                entries.update(Entry(node_ids[row_id], name, node_ids[peer]) for peer in value if peer in node_ids)
            elif value is not None:
                entries.add(Entry(node_ids[row_id], name, value))
    return entries
