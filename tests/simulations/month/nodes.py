"""What Infrahub has, in the terms of the model."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any

from tests.simulations.month.model import PARENT_FIELDS, Identity
from tests.support.entered_values import Entry

HAND_MADE = "hand-made"
"""The start of the serial of an object that no source has."""


@dataclass(frozen=True)
class Node:
    """An object in Infrahub. ``values`` has the same form as those of the model, with peers by name.

    A cable is no such node. Each of its ports has its serial as ``cable``.
    """

    id: str
    kind: str
    values: Mapping[str, Any]
    parent_id: str | None
    peer_ids: Mapping[str, str]
    cable: str | None = None

    def __str__(self) -> str:
        return f"{self.kind} {self.name} ({self.values['serial']}, node {self.id[4:8]})"

    @property
    def name(self) -> str:
        return str(self.values["name"])

    @property
    def identity(self) -> Identity:
        return Identity(self.kind, self.values["serial"])

    @property
    def is_hand_made(self) -> bool:
        return self.identity.serial.startswith(HAND_MADE)

    @property
    def stored(self) -> dict[str, Any]:
        """The values with peers by id, which the rename of a peer does not change."""
        return {**self.values, **self.peer_ids}

    def is_same(self, other: Node | None) -> bool:
        return other is not None and (self.stored, self.parent_id) == (other.stored, other.parent_id)


Nodes = Mapping[str, Node]


def list_entries(nodes: Iterable[Node]) -> set[Entry]:
    """Return the values and links of some nodes. Each tag is a field of its own."""
    entries: set[Entry] = set()
    for node in nodes:
        fields = {**node.stored, PARENT_FIELDS.get(node.kind, ""): node.parent_id}
        entries.update(Entry(node.id, name, value) for name, value in fields.items() if value is not None)
    return entries


def find_pinned(nodes: Nodes) -> set[str]:
    """Return the ids of the hand-made nodes, of all that they need, and of the children of those."""
    needed = set()
    pending = [node for node in nodes.values() if node.is_hand_made]
    while pending:
        node = pending.pop()
        needed.add(node.id)
        pending += [nodes[peer_id] for peer_id in (node.parent_id, *node.peer_ids.values()) if peer_id]
    return needed | {node.id for node in nodes.values() if node.parent_id in needed}
