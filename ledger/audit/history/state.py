"""The state of each object at a position in the log, replayed from outcomes and plan lines.

It contains only what was written through this ledger, and is not a copy of the destination.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Any

from ledger.audit import Progress
from ledger.audit.history.outcomes import (
    OperationOutcome,
    fetch_plan_checksum,
    find_relationships,
    get_written_fields,
    iter_outcomes,
)
from ledger.audit.records import get_text, try_parse_json, try_parse_object
from ledger.plan import canonical
from ledger.plan.canonical import same_bytes
from ledger.plan.records import parse_cascade
from ledger.store.ledger import Ledger
from ledger.store.log import BindingRow

_Entry = tuple[OperationOutcome, dict[str, Any]]
"""An outcome and its parsed plan line."""


@dataclass(slots=True)
class ObjectState:
    """The recorded state of one node.

    Attributes:
        kind: None only if the object's plan lines are unreadable.
        identity: The identity that the last applied operation used. ``object_key`` is derived from it.
        fields: The last applied value of each field.
        position: The last applied outcome, or 0 if there is none. ``run_id`` and ``recorded_at`` refer to it.
        node_id: None if the only write is an unconfirmed create.
        in_doubt: The fields of unknown outcomes that have not been overwritten since, by position.
        delete_recorded: The position of a delete that was recorded but not executed.
        delete_in_doubt: The position of a delete with an unknown outcome.
        is_deleted: Whether the outcome at ``position`` removed the object.
        is_created: Whether the object was created through the ledger.
    """

    object_key: bytes
    kind: str | None = None
    identity: Any = None
    fields: dict[str, Any] = field(default_factory=dict)
    position: int = 0
    run_id: str | None = None
    recorded_at: str | None = None
    node_id: str | None = None
    in_doubt: dict[int, dict[str, Any]] = field(default_factory=dict)
    delete_recorded: int | None = None
    delete_in_doubt: int | None = None
    is_deleted: bool = False
    is_created: bool = field(default=False, compare=False)
    _relationships: frozenset[str] = field(default=frozenset(), repr=False, compare=False)

    @property
    def is_asserted(self) -> bool:
        """Whether the object was, or may have been, written and has not been deleted."""
        return not self.is_deleted and bool(self.position or self.in_doubt or self.delete_in_doubt)

    def to_dict(self) -> dict[str, Any]:
        """Return the state as a JSON object."""
        in_doubt = [{"position": position, "fields": fields} for position, fields in self.in_doubt.items()]
        if self.delete_in_doubt:
            in_doubt.append({"position": self.delete_in_doubt, "fields": {}, "delete": True})
        return {
            "object_key": self.object_key.hex(),
            "kind": self.kind,
            "identity": self.identity,
            "fields": self.fields,
            "position": self.position or None,
            "recorded_at": self.recorded_at,
            "run_id": self.run_id,
            "node_id": self.node_id,
            "in_doubt": in_doubt,
            "delete_recorded": self.delete_recorded,
        }

    def apply(self, outcome: OperationOutcome, operation: dict[str, Any]) -> None:
        """Update the state with the object's next outcome."""
        self.kind = operation.get("kind", self.kind)
        self.node_id = outcome.node_id or get_text(operation, "destination_id") or self.node_id
        is_delete = operation.get("action") == "delete"
        if self.identity is None or (outcome.kind == "operation.applied" and not is_delete):
            self.identity = operation.get("identity", self.identity)
            self.object_key = bytes.fromhex(outcome.object_key)
        if outcome.kind == "operation.skipped":
            self.delete_recorded = outcome.position
            return
        if is_delete and outcome.kind == "operation.unknown":
            self.delete_in_doubt = outcome.position
            return
        if is_delete:
            self.is_deleted, self.fields, self.in_doubt = True, {}, {}
        discovered = find_relationships(operation, outcome.omitted_fields) - self._relationships
        self._relationships |= discovered
        for position, uncertain in self.in_doubt.items():
            # Earlier nulls in these fields looked like attributes, but were never sent.
            self.in_doubt[position] = {name: value for name, value in uncertain.items() if name not in discovered}
        fields = get_written_fields(operation, self._relationships)
        if outcome.kind == "operation.unknown":
            self.in_doubt[outcome.position] = fields
            return
        self.fields |= fields
        self.position, self.run_id, self.recorded_at = outcome.position, outcome.run_id, outcome.recorded_at
        self.delete_recorded = self.delete_in_doubt = None
        self.is_created |= operation.get("action") == "create"
        for position, uncertain in list(self.in_doubt.items()):
            self.in_doubt[position] = {name: value for name, value in uncertain.items() if name not in fields}
            if not self.in_doubt[position]:
                del self.in_doubt[position]


@dataclass(frozen=True, slots=True)
class StateChange:
    """An object whose state differs between two positions. ``before`` is None if it had not been written."""

    before: ObjectState | None
    after: ObjectState

    @property
    def object(self) -> ObjectState:
        """The side of the change that has the object's kind and identity."""
        return self.after if self.before is None or self.after.kind is not None else self.before

    @property
    def change(self) -> str:
        """``added``, ``changed`` or ``removed``. Backwards in time, a create is removed and a delete is added."""
        if self.before is not None and self.before.is_deleted:
            return "added"
        if not self.after.is_asserted:
            return "removed"
        return "added" if self.before is None else "changed"

    def to_dict(self) -> dict[str, Any]:
        """Return the change as a JSON object, with the ``before`` and ``after`` values of each changed field."""
        old = {} if self.before is None else self.before.fields
        new = self.after.fields
        return {
            "object_key": self.after.object_key.hex(),
            "kind": self.object.kind,
            "identity": self.object.identity,
            "node_id": self.object.node_id,
            "change": self.change,
            "fields": {
                name: {
                    **({"before": old[name]} if name in old else {}),
                    **({"after": new[name]} if name in new else {}),
                }
                for name in sorted(old.keys() | new.keys())
                if name not in old or name not in new or not same_bytes(old[name], new[name])
            },
            "position": self.after.position or None,
            "recorded_at": self.after.recorded_at,
            "run_id": self.after.run_id,
            "in_doubt": self.after.to_dict()["in_doubt"],
            "delete_recorded": self.after.delete_recorded,
        }


async def list_states(
    ledger: Ledger, row: BindingRow, *, until: int, kind: str | None = None, progress: Progress | None = None
) -> list[ObjectState]:
    """Return the state of each object at position ``until``, sorted by object key and optionally filtered by kind.

    Raises:
        TamperingError: A run has outcomes but no stored plan.
    """
    nodes = await _group_outcomes(ledger, row, until, progress)
    states = [_replay(node, until) for node in nodes]
    return [state for state in states if state.is_asserted and kind in (None, state.kind)]


async def list_state_changes(
    ledger: Ledger,
    row: BindingRow,
    *,
    first: int,
    second: int,
    kind: str | None = None,
    progress: Progress | None = None,
) -> list[StateChange]:
    """Return each object whose state differs between two positions, sorted by object key.

    ``second`` may be the earlier position. Raises the same errors as :func:`list_states`.
    """
    low, high = sorted((first, second))
    changes = []
    for node in await _group_outcomes(ledger, row, high, progress):
        older, newer = _replay(node, low), _replay(node, high)
        change = _diff_states(older, newer, backwards=second < first)
        if change is not None and kind in (None, newer.kind):
            changes.append(change)
    return changes


@dataclass(slots=True)
class _Node:
    """The outcomes of one node. It is listed under the key of its last applied outcome, or else of its first one."""

    object_key: bytes
    entries: list[_Entry] = field(default_factory=list)


def _replay(node: _Node, until: int) -> ObjectState:
    state = ObjectState(node.object_key)
    for outcome, operation in sorted(node.entries, key=lambda entry: entry[0].position):
        if outcome.position <= until:
            state.apply(outcome, operation)
    return state


def _diff_states(older: ObjectState, newer: ObjectState, *, backwards: bool) -> StateChange | None:
    if newer.is_deleted and not older.is_deleted and (older.is_asserted or not newer.is_created):
        return StateChange(newer, older) if backwards else StateChange(older, newer)
    if newer == older or (not newer.is_asserted and newer.delete_recorded is None):
        return None
    start, end = (newer, older) if backwards else (older, newer)
    change = StateChange(start if start.is_asserted else None, end)
    document = change.to_dict()
    differs = document["fields"] or start.in_doubt != end.in_doubt or start.delete_recorded != end.delete_recorded
    return change if differs or start.delete_in_doubt != end.delete_in_doubt else None


async def _group_outcomes(ledger: Ledger, row: BindingRow, until: int, progress: Progress | None) -> list[_Node]:
    """Return the outcomes up to a position, grouped by node and sorted by object key."""
    index = _NodeIndex()
    unconfirmed: dict[bytes, list[_Entry]] = {}
    deletes = _DeleteTargets(ledger, row)
    async for outcome, line in iter_outcomes(ledger, row, until=until, progress=progress):
        key, operation = bytes.fromhex(outcome.object_key), try_parse_object(line) or {}
        if "cascade" in operation:
            index.add_cascade(outcome, operation)
            continue
        node_id = outcome.node_id or get_text(operation, "destination_id") or index.get_holder(key)
        if node_id is None and outcome.kind == "operation.unknown":
            # The create belongs to the next node with this identity.
            unconfirmed.setdefault(key, []).append((outcome, operation))
            continue
        node_id = node_id or await deletes.find_node(outcome.run_id or "", operation) or key.hex()
        identity = operation.get("identity")
        if outcome.kind != "operation.unknown" and isinstance(identity, dict):
            index.set_holder(key, node_id, identity)
        node = index.add(node_id, key, [*unconfirmed.pop(key, ()), (outcome, operation)])
        if outcome.kind == "operation.applied":
            node.object_key = key
    for key, entries in unconfirmed.items():
        index.add(key.hex(), key, entries)
    return sorted(index.nodes.values(), key=lambda node: node.object_key)


@dataclass(slots=True)
class _NodeIndex:
    """Nodes by id, and which node has each object key.

    A node has one key for each set of identifying fields, because sources can identify it differently.
    """

    nodes: dict[str, _Node] = field(default_factory=dict)
    _holders: dict[bytes, str] = field(default_factory=dict)
    _keys: dict[str, dict[frozenset[str], bytes]] = field(default_factory=dict)

    def add(self, node_id: str, object_key: bytes, entries: Iterable[_Entry]) -> _Node:
        node = self.nodes.setdefault(node_id, _Node(object_key))
        node.entries.extend(entries)
        return node

    def add_cascade(self, outcome: OperationOutcome, operation: dict[str, Any]) -> None:
        """Add an executed delete as one delete of each object that it removes."""
        for item in parse_cascade(operation):
            key = canonical.object_key(item.kind, item.identity)
            own_outcome = outcome._replace(node_id=item.id, object_key=key.hex())
            self.add(item.id, key, [(own_outcome, {"action": "delete", "kind": item.kind, "identity": item.identity})])
            if outcome.kind == "operation.applied":
                for held_key in self._keys.pop(item.id, {}).values():
                    self._release(held_key, item.id)

    def get_holder(self, object_key: bytes) -> str | None:
        return self._holders.get(object_key)

    def set_holder(self, object_key: bytes, node_id: str, fields: Iterable[str]) -> None:
        """Give a key to a node, which loses its previous key with the same identifying ``fields``."""
        keys, names = self._keys.setdefault(node_id, {}), frozenset(fields)
        if names in keys:
            self._release(keys[names], node_id)
        keys[names] = object_key
        self._holders[object_key] = node_id

    def _release(self, object_key: bytes, node_id: str) -> None:
        if self._holders.get(object_key) == node_id:
            del self._holders[object_key]


@dataclass(slots=True)
class _DeleteTargets:
    """The node ids of one run's recorded deletes, which only its coverage report has."""

    ledger: Ledger
    row: BindingRow
    _run_id: str | None = None
    _nodes: dict[str | None, str | None] = field(default_factory=dict)

    async def find_node(self, run_id: str, operation: dict[str, Any]) -> str | None:
        if run_id != self._run_id:
            self._run_id, self._nodes = run_id, {}
            async for line in self.ledger.iter_coverage_lines(await fetch_plan_checksum(self.ledger, self.row, run_id)):
                if line.startswith(b'{"action":"remove"'):
                    record = try_parse_json(line)
                    self._nodes[get_text(record, "operation_id")] = get_text(record, "destination_id")
        return self._nodes.get(get_text(operation, "operation_id"))
