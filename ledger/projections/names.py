"""Maintain the tables ``node`` and ``node_name``, which list the known Infrahub objects and their names.

A plan refers to an object by its identifying values, such as a device's name. These values are not stable: they can
differ between sources, change in a rename, or be reused by another object. The object's Infrahub id (node id) never
changes. Both tables are therefore keyed by node id, and names are used only to look up that id.
"""

import hashlib
import json
from collections.abc import Iterable, Sequence
from typing import Any, NamedTuple, Self

from ledger.plan.canonical import Identity, canonical_json_bytes, canonical_json_text
from ledger.plan.describe import format_name
from ledger.plan.kinds import KindRenames
from ledger.plan.model import NODE_ID, get_node_id, is_placeholder
from ledger.projections.page import Transaction


class Name(NamedTuple):
    """A kind and a canonical identity, with their object key."""

    kind: str
    identity: Identity
    key: bytes

    @classmethod
    def build(cls, kind: str, identity: Identity) -> Self:
        """Return the name for an identity from a stored plan, which is already canonical."""
        return cls(kind, identity, hashlib.sha256(canonical_json_bytes([kind, identity])).digest())


class _NodeRow(NamedTuple):
    node_id: str
    kind: str
    name: str
    identity: str
    object_key: bytes
    created_position: int | None = None
    deleted_position: int | None = None


class _NameRow(NamedTuple):
    node_id: str
    object_key: bytes
    kind: str
    identity: str
    name: str
    search_name: str
    position: int


class NodeIndex:
    """The part of both tables that one batch of a fold needs.

    Call :meth:`load` with every node id and name that the batch will use, make the changes, and call :meth:`save`.
    """

    def __init__(self, tx: Transaction) -> None:
        self._tx = tx
        self._holders: dict[bytes, str] = {}  # The existing node that last had each name, by object key.
        self._last_uses: dict[bytes, int] = {}  # The position at which it was last seen under that name.
        self._nodes: dict[str, _NodeRow] = {}
        self._changed_nodes: dict[str, _NodeRow] = {}
        self._changed_names: dict[tuple[str, bytes], _NameRow] = {}
        self._search_names: list[_NameRow] = []

    @classmethod
    async def load(cls, tx: Transaction, node_ids: Iterable[str], names: Iterable[Name] = ()) -> Self:
        """Read some nodes, and the holders of some names."""
        index = cls(tx)
        if keys := {name.key for name in names}:
            for row in await tx.session.fetch_all("name_holders", tx.binding_id, list(keys)):
                index._holders[row["object_key"]] = row["node_id"]  # The most recent holder comes last.
                index._last_uses[row["object_key"]] = row["position"]
        if wanted := {*node_ids, *index._holders.values()}:
            for row in await tx.session.fetch_all("fold_read_nodes", tx.binding_id, list(wanted)):
                index._nodes[row["node_id"]] = _NodeRow(*row)
        return index

    async def save(self) -> None:
        """Write the changes."""
        await self._upsert("fold_save_nodes", list(self._changed_nodes.values()))
        await self._upsert("fold_save_names", list(self._changed_names.values()))
        await self._upsert("fold_add_search_names", self._search_names)
        await self._tx.note_written_rows("node", len(self._changed_nodes))
        await self._tx.note_written_rows("node_name", len(self._changed_names))

    def __contains__(self, node_id: str) -> bool:
        return node_id in self._nodes

    def find_last_holder(self, name: Name) -> str | None:
        """Return the existing node that most recently had a name, even if the node has been renamed since.

        A reference to a keyless object has the node id as its identity.
        """
        return self._holders.get(name.key) or get_node_id(name.identity)

    def list_held_keys(self) -> list[bytes]:
        """Return the object keys of the loaded names that lead to a node."""
        return list(self._holders)

    def override_holder(self, key: bytes, columns: Sequence[Any]) -> None:
        """Let a name lead to a row of ``node`` for this batch only."""
        node = _NodeRow(*columns)
        self._holders[key] = node.node_id
        self._nodes[node.node_id] = node

    def get_last_use(self, name: Name) -> int:
        """Return the last position at which an existing node was seen under a name, or 0."""
        return self._last_uses.get(name.key, 0)

    def find_current_holder(self, name: Name) -> str | None:
        """Return the node that an upsert of this name would find: the one that still has it.

        Another source may identify the node by different fields. That does not count as a rename.
        """
        node_id = self._holders.get(name.key)
        if node_id is None:
            return None
        node = self._nodes[node_id]
        is_renamed = node.object_key != name.key and json.loads(node.identity).keys() == name.identity.keys()
        return None if is_renamed else node_id

    def add_lookup_name(self, node_id: str, name: Name, position: int) -> None:
        """Record that a name refers to a node. An unknown node is added under that name."""
        text, identity = format_name(name.identity), canonical_json_text(name.identity)
        if node_id not in self._nodes:
            self._put(_NodeRow(node_id, name.kind, text, identity, name.key))
        row = _NameRow(node_id, name.key, name.kind, identity, text, text.casefold(), position)
        self._changed_names[node_id, name.key] = row
        if self._nodes[node_id].deleted_position is None:
            self._holders[name.key] = node_id
            self._last_uses[name.key] = position

    def add_search_name(self, node_id: str, name: Name) -> None:
        """Let people find a node under a name that no plan has used. Its position is 0, and no reference follows it."""
        text, identity = format_name(name.identity), canonical_json_text(name.identity)
        self._search_names.append(_NameRow(node_id, name.key, name.kind, identity, text, text.casefold(), 0))

    def set_display_name(self, node_id: str, name: Name, position: int) -> None:
        """Set the name under which a node is displayed."""
        if is_placeholder(name.identity):
            # The rest of the plan refers to the new object by its placeholder, and later plans by its id.
            self.add_lookup_name(node_id, name, position)
            name = Name.build(name.kind, {NODE_ID: node_id})
        self.add_lookup_name(node_id, name, position)
        node, row = self._nodes[node_id], self._changed_names[node_id, name.key]
        if node.object_key != name.key:
            self._put(node._replace(name=row.name, identity=row.identity, object_key=name.key))

    async def rename_kinds(self, renames: KindRenames) -> None:
        """Give the loaded nodes and their names the new kinds. The names with the old kinds still lead to them."""

        def translate(kind: str, identity: str) -> Name:
            return Name.build(renames.translate(kind), renames.translate_identity(json.loads(identity)))

        for row in await self._tx.session.fetch_all("fold_read_names", self._tx.binding_id, list(self._nodes)):
            name = translate(self._nodes[row["node_id"]].kind, row["identity"])
            # The position stays, because it decides which of several nodes had the name last.
            self.add_lookup_name(row["node_id"], name, row["position"])
        for node in list(self._nodes.values()):
            name = translate(node.kind, node.identity)
            self._put(node._replace(kind=name.kind, identity=canonical_json_text(name.identity), object_key=name.key))

    def is_shown_as(self, node_id: str, name: Name) -> bool:
        """Return whether a node is shown under this name."""
        return node_id in self._nodes and self._nodes[node_id].object_key == name.key

    def is_deleted(self, node_id: str) -> bool:
        """Return whether a run has deleted a node."""
        return node_id in self._nodes and self._nodes[node_id].deleted_position is not None

    def mark_created(self, node_id: str, position: int) -> None:
        """Record the outcome that created a node."""
        self._put(self._nodes[node_id]._replace(created_position=position))

    def mark_deleted(self, node_id: str, position: int) -> None:
        """Record the outcome that deleted a node. From the next batch on, its names are free for other objects."""
        if not self.is_deleted(node_id):  # A merged branch may have deleted it too.
            self._put(self._nodes[node_id]._replace(deleted_position=position))

    def mark_returned(self, node_id: str) -> None:
        """Record that a restore has brought back a deleted node."""
        self._put(self._nodes[node_id]._replace(deleted_position=None))

    def _put(self, node: _NodeRow) -> None:
        self._nodes[node.node_id] = self._changed_nodes[node.node_id] = node

    async def _upsert(self, query: str, rows: Sequence[_NodeRow | _NameRow]) -> None:
        """Run a query that takes an array for each field of the rows, under the field's name."""
        if rows:
            columns = zip(*rows, strict=True)
            arrays = dict(zip(rows[0]._fields, columns, strict=True))
            await self._tx.session.fetch_all(query, binding_id=self._tx.binding_id, **arrays)
