"""Grouping of outcomes by destination node.

Plans name an object by its identity, which differs between sources, changes with a rename and can pass to another
object. The node id does none of that.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import UTC
from itertools import groupby, pairwise
from typing import Any, NamedTuple

from ledger.audit.records import get_text, try_parse_json, try_parse_object
from ledger.events.commit import format_utc
from ledger.ownership import ObjectOwnership
from ledger.plan.canonical import object_key
from ledger.plan.records import parse_cascade
from ledger.store.ledger import Ledger
from ledger.store.objects import ObjectOutcome


@dataclass(frozen=True, slots=True)
class Node:
    """An object at the destination and the outcomes of all operations on it.

    Attributes:
        id: None if the ledger never learned the id, as after a failed create.
        identities: Every known identity. The current one is last.
        outcomes: Oldest first. Empty if a source claims the object but never had to write it.
        successions: The writes with which the node took an identity that another node had before.
        is_deleted: Whether a delete of the node, or a cascade into it, was confirmed.
    """

    id: str | None
    kind: str
    identities: Sequence[Mapping[str, Any]]
    outcomes: Sequence[ObjectOutcome]
    successions: Sequence[Mapping[str, Any]] = ()
    ownership: ObjectOwnership | None = None
    is_deleted: bool = False

    @property
    def identity(self) -> Mapping[str, Any]:
        """The most recent identity."""
        return self.identities[-1]

    @property
    def current_identities(self) -> list[Mapping[str, Any]]:
        """The most recent identity for each set of identifying fields."""
        return list({frozenset(identity): identity for identity in self.identities}.values())

    @property
    def position(self) -> int:
        """The position of the last outcome, or 0."""
        return self.outcomes[-1].position if self.outcomes else 0


class _Entry(NamedTuple):
    """An outcome, its parsed plan line and the node that it is about."""

    outcome: ObjectOutcome
    operation: dict[str, Any]
    node_id: str | None

    @property
    def identity(self) -> dict[str, Any]:
        identity = self.operation.get("identity")
        return identity if isinstance(identity, dict) else {}

    @property
    def is_applied(self) -> bool:
        return self.outcome.kind == "operation.applied"

    def removes(self, node_id: str) -> bool:
        return any(item.id == node_id for item in parse_cascade(self.operation))


@dataclass(slots=True)
class NodeFinder:
    """Finds the nodes of one binding through indexes. It caches what it reads, so use it for one request only."""

    ledger: Ledger
    binding_id: int
    _entries: dict[bytes, list[_Entry]] = field(default_factory=dict)

    async def find(self, key: bytes) -> list[Node]:
        """Return the nodes that have had the identity with this object key, starting with the one that has it now."""
        entries = await self._load_entries(key)
        claimed = (await self.ledger.find_old_nodes_by_key(self.binding_id, [key], include_deleted=True)).get(key, [])
        node_ids = {entry.node_id for entry in entries if entry.node_id}.union(claimed)
        nodes = [node for node_id in sorted(node_ids) if (node := await self.get(node_id))]
        assigned = {outcome.position for node in nodes for outcome in node.outcomes}
        if rest := [entry for entry in entries if entry.outcome.position not in assigned]:
            kind = str(rest[-1].operation.get("kind"))
            nodes.append(Node(None, kind, [rest[-1].identity], [entry.outcome for entry in rest]))

        def rank(node: Node) -> tuple[bool, bool, int]:
            is_current = any(object_key(node.kind, identity) == key for identity in node.current_identities)
            return is_current and not node.is_deleted, not (node.ownership and node.ownership.orphan_of), node.position

        return sorted(nodes, key=rank, reverse=True)

    async def get(self, node_id: str) -> Node | None:
        """Return a node, or None if the ledger does not know it."""
        keys = set(await self.ledger.list_node_keys(self.binding_id, node_id))
        if known := (await self.ledger.read_identities(self.binding_id, [node_id])).get(node_id):
            keys.update(object_key(known.kind, identity) for identity in known.identities)
        groups = [await self._load_entries(key) for key in keys]
        cascades = [
            await self._load_entries(key) for key in set(map(bytes.fromhex, known.deletes if known else ())) - keys
        ]
        entries = _select_entries([*groups, *cascades], node_id)
        owned = (await self.ledger.read_ownership(self.binding_id, [node_id])).objects.get(node_id)
        document = known or owned
        if not entries and document is None:
            return None
        identities = [
            *(known.identities if known else ()),
            *(entry.identity for entry in entries if entry.is_applied and not entry.removes(node_id)),
            *(owned.list_identities() if owned else ()),
        ]
        return Node(
            node_id,
            document.kind if document else str(entries[-1].operation.get("kind")),
            _keep_last(identities) or [entries[-1].identity if entries else {"id": node_id}],
            [entry.outcome for entry in entries],
            _list_successions(groups, node_id),
            owned,
            any(entry.is_applied and entry.removes(node_id) for entry in entries),
        )

    async def _load_entries(self, key: bytes) -> list[_Entry]:
        """Return the outcomes of the operations that use one identity, oldest first."""
        if key not in self._entries:
            parsed = map(_parse_outcome, await self.ledger.list_object_outcomes(self.binding_id, key))
            entries: list[_Entry] = []
            for action, group in groupby(parsed, lambda entry: entry.operation.get("action")):
                streak = list(group)
                entries += await self._resolve_deletes(streak) if action == "delete" else streak
            self._entries[key] = _infer_node_ids(entries)
        return self._entries[key]

    async def _resolve_deletes(self, deletes: list[_Entry]) -> list[_Entry]:
        """Take the node id of a recorded delete, which every later plan repeats, from the last coverage report."""
        outcome, operation, _ = deletes[-1]
        coverage = await self.ledger.find_coverage(outcome.plan_checksum, operation)
        return [entry._replace(node_id=entry.node_id or get_text(coverage, "destination_id")) for entry in deletes]


def _parse_outcome(outcome: ObjectOutcome) -> _Entry:
    operation = try_parse_object(outcome.line) or {}
    node_id = get_text(try_parse_json(outcome.body), "node_id") or get_text(operation, "destination_id")
    return _Entry(outcome, operation, node_id)


def _infer_node_ids(entries: Sequence[_Entry]) -> list[_Entry]:
    """Give an unconfirmed create the next node with its identity, and any other outcome the previous one."""
    upcoming = [entry.node_id for entry in reversed(entries) if entry.node_id]
    previous, inferred = None, []
    for entry in entries:
        if entry.node_id:
            previous = upcoming.pop()
        looks_ahead = not entry.node_id and (previous is None or entry.operation.get("action") == "create")
        inferred.append(entry._replace(node_id=upcoming[-1] if looks_ahead and upcoming else previous))
        if entry.is_applied and "cascade" in entry.operation:
            previous = None
    return inferred


def _select_entries(groups: Sequence[Sequence[_Entry]], node_id: str) -> list[_Entry]:
    """Return the entries of one node, without attempts to create an identity while the node had a different one."""
    candidates = [entry for group in groups for entry in group if entry.node_id == node_id or entry.removes(node_id)]
    current: dict[frozenset[str], dict[str, Any]] = {}
    selected = []
    for entry in sorted(candidates, key=lambda entry: entry.outcome.position):
        fields = frozenset(entry.identity)
        if entry.is_applied:
            current[fields] = entry.identity
        if entry.operation.get("action") != "create" or current.get(fields, entry.identity) == entry.identity:
            selected.append(entry)
        if entry.is_applied and entry.removes(node_id):
            break
    return selected


def _list_successions(groups: Sequence[Sequence[_Entry]], node_id: str) -> list[dict[str, Any]]:
    pairs = (pair for group in groups for pair in pairwise(entry for entry in group if entry.is_applied))
    return [
        {
            "position": entry.outcome.position,
            "recorded_at": format_utc(entry.outcome.recorded_at.astimezone(UTC)),
            "action": entry.operation.get("action"),
            "run_id": entry.outcome.run_id,
            "node_id": node_id,
            "before": before.node_id,
        }
        for before, entry in sorted(pairs, key=lambda pair: pair[1].outcome.position)
        if entry.node_id == node_id != before.node_id
    ]


def _keep_last(identities: Sequence[Mapping[str, Any]]) -> list[Mapping[str, Any]]:
    unique: list[Mapping[str, Any]] = []
    for identity in reversed(identities):
        if identity not in unique:
            unique.append(identity)
    return unique[::-1]
