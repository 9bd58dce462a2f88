"""Which sources have supplied the values that Infrahub has. This imports nothing from the product.

Suppose that the sheet gives sw1 a description, and that its next export lacks the row or the column:

1. The sheet *supplies* the description once it has written it, or has found it in a pass that ends ``in_sync``.
2. In the gap it is *silent*, but still a supplier. A new name for its sync changes nothing.
3. The sheet *denies* the description when it serves a blank or another value in a row that may describe sw1. Once a
   pass with the blank ends ``in_sync``, it has *taken it back*, and has nothing left to erase.
4. The supply ends when the field changes, when a person edits it, or when she reverts a run of the sheet.

Where it is in doubt which node a row describes, the row supplies and states nothing, and may deny anything.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any

from tests.simulations.month.model import ASSET_TAG, TAGS
from tests.simulations.month.nodes import Node, Nodes

OPTIONAL_FIELDS = ("description", ASSET_TAG, "backup_site", *TAGS)
"""The values, the link and the list members that one source can supply and another could erase."""

Cells = Mapping[str, Any]
"""What a row says about each field, with None for a blank. A missing column has no cell."""


@dataclass
class _Supply:
    """A value, or the id of a peer, with the sources that have supplied it and what they have done since."""

    value: Any
    sources: set[str] = field(default_factory=set)
    denying: set[str] = field(default_factory=set)
    silent: set[str] = field(default_factory=set)
    taken_back: set[str] = field(default_factory=set)


class SupplyHistory:
    """The supplies that are beyond doubt."""

    def __init__(self) -> None:
        self._supplies: dict[tuple[str, str], _Supply] = {}  # By node id and field.

    def note_values(self, source: str, node: Node, cells: Cells, names: Iterable[str]) -> None:
        """Note that a source has written or found some fields of a node, for which its row has ``cells``."""
        for name in set(names).intersection(OPTIONAL_FIELDS):
            supply = self._find(node, name)
            if supply is not None and name in cells and cells[name] is None:
                supply.taken_back.add(source)
            if cells.get(name) is None or cells[name] != node.values[name]:
                continue
            supply = supply or _Supply(node.stored[name])
            supply.sources.add(source)
            supply.denying.discard(source)
            supply.silent.discard(source)
            self._supplies[node.id, name] = supply

    def note_row(self, source: str, node: Node, cells: Cells) -> None:
        """Note that a source serves a row which may describe a node."""
        for name, value in cells.items():
            supply = self._find(node, name)
            if supply is not None and value != node.values[name]:
                supply.denying.add(source)
            elif supply is not None:
                supply.taken_back.discard(source)

    def note_gaps(self, source: str, rows: Mapping[str, Cells]) -> None:
        """Note that a source may be silent about all but some cells, which are given by node id."""
        for (node_id, name), supply in self._supplies.items():
            if name not in rows.get(node_id, {}):
                supply.silent.add(source)

    def note_nodes(self, nodes: Nodes) -> None:
        """End the supplies whose fields have changed, or whose nodes are gone."""
        for (node_id, name), supply in list(self._supplies.items()):
            if node_id not in nodes or nodes[node_id].stored[name] != supply.value:
                del self._supplies[node_id, name]

    def note_edit(self, node: Node, name: str) -> None:
        self._supplies.pop((node.id, name), None)

    def note_revert(self, source: str) -> None:
        """Note the revert of one of a source's runs, which may be the one that found any of its values."""
        for supply in self._supplies.values():
            supply.sources.discard(source)
            supply.taken_back.discard(source)

    def list_suppliers(self, node: Node, name: str) -> set[str]:
        """Return the sources that have supplied the value of a field, and have not denied it."""
        supply = self._find(node, name)
        return set() if supply is None else supply.sources - supply.denying

    def list_holders(self, node: Node, name: str) -> set[str]:
        """Return those of them that still state the value."""
        supply = self._find(node, name)
        return set() if supply is None else supply.sources - supply.denying - supply.silent

    def has_taken_back(self, source: str, node: Node, name: str) -> bool:
        """Return whether the last thing that a source has said about a field, before this pass, is a blank."""
        supply = self._find(node, name)
        return supply is not None and source in supply.taken_back

    def has_supplied(self, source: str, node: Node, name: str) -> bool:
        """Return whether a source has supplied the value of a field, even if it denies that value now."""
        supply = self._find(node, name)
        return supply is not None and source in supply.sources

    def _find(self, node: Node, name: str) -> _Supply | None:
        supply = self._supplies.get((node.id, name))
        return supply if supply is not None and supply.value == node.stored[name] else None
