"""Reconstruct the state of objects at a point in the event log, and compare the states at two points.

A state contains what runs have written (see ``written_state``) and what they have found in Infrahub since (see
``found_values``). It is not a full copy of the data in Infrahub. ``blame`` explains this same state.

If a field was renamed in the schema, a comparison uses its name from the later point.
"""

import dataclasses
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any, Literal

from ledger.audit.history.found_candidates import FoundCandidates
from ledger.audit.history.found_lookups import AgreedFields
from ledger.audit.history.found_values import FoundDeletion, FoundHistory, FoundValue, read_current_found_values
from ledger.audit.history.written_state import WrittenState, WrittenStateReader
from ledger.events.commit import format_utc
from ledger.plan.canonical import object_key, same_bytes
from ledger.plan.describe import SENSITIVE
from ledger.store.history import Deletion, FieldWrite, Node
from ledger.store.ledger import Ledger

_NOTHING_FOUND = FoundHistory([], {})


@dataclass
class ObjectState(WrittenState):
    """What the ledger knew about one object at a position.

    Attributes:
        found: The values that runs have found in Infrahub, by field. Each is newer than the field's last write.
        found_deletion: Set if a run has found the object deleted, and it has not returned.
    """

    found: dict[str, FoundValue] = field(default_factory=dict)
    found_deletion: FoundDeletion | None = None

    @property
    def is_gone(self) -> bool:
        """Whether a run has deleted the object, or has found it deleted."""
        return self.is_deleted or self.found_deletion is not None

    @property
    def exists(self) -> bool:
        """Whether the object may exist: the ledger has a value or an unconfirmed delete, and it is not gone."""
        return not self.is_gone and bool(self.writes or self.found or self.in_doubt or self.deletion)

    @property
    def is_listed(self) -> bool:
        """Whether ``replay --state`` has the object. One that was found deleted stays, because no write explains it."""
        return self.exists or self.found_deletion is not None

    @property
    def fields(self) -> dict[str, Any]:
        """The value of each written or found field. An object that was found deleted keeps its last values."""
        if self.is_deleted:
            return {}
        values = {name: write.new for name, write in self.writes.items()}
        values |= {name: found.value for name, found in self.found.items()}
        return dict(sorted(values.items()))

    @property
    def peer_ids(self) -> dict[str, list[str | None]]:
        """The node id of each peer in each relationship, or None for a peer that the ledger does not know."""
        return {name: peer_ids for name in self.fields if (peer_ids := self.get_peer_ids(name)) is not None}

    def get_peer_ids(self, name: str) -> list[str | None] | None:
        """Return the node ids in one of the ``fields``, or None if it is an attribute."""
        peer_ids = (self.found.get(name) or self.writes[name]).peer_ids
        return None if peer_ids is None else list(peer_ids)

    @cached_property
    def object_key(self) -> bytes:
        """The SHA-256 of the kind and the identity."""
        return object_key(self.node.kind, self.identity)

    def to_dict(self) -> dict[str, Any]:
        """Return the state as the JSON object that ``replay --state`` prints."""
        last: FieldWrite | Deletion | None = max(self.writes.values(), key=lambda write: write.order, default=None)
        if self.is_deleted:
            last = self.deletion
        values = self.fields
        return {
            "object_key": self.object_key.hex(),
            "kind": self.node.kind,
            "identity": self.identity,
            "fields": values,
            "peer_ids": self.peer_ids,
            "position": last and last.position,
            "recorded_at": last and format_utc(last.recorded_at),
            "run_id": last and last.run_id,
            "node_id": self.node.node_id,
            "in_doubt": self.list_doubts(),
            "delete_recorded": self.recorded_delete,
            "found": {name: _describe_finding_run(self.found[name]) for name in values if name in self.found},
            "found_deletion": self.found_deletion and _describe_finding_run(self.found_deletion),
        }

    def list_doubts(self) -> list[dict[str, Any]]:
        """Return the position and the fields of each operation that may have changed the state."""
        if self.is_deleted:
            return []
        by_position: dict[int, dict[str, Any]] = defaultdict(dict)
        for name in sorted(self.in_doubt):
            for write in self.in_doubt[name]:
                by_position[write.position][name] = write.new
        doubts = [{"position": position, "fields": by_position[position]} for position in sorted(by_position)]
        if self.deletion:
            doubts.append({"position": self.deletion.position, "fields": {}, "delete": True})
        return doubts


def _describe_finding_run(found: FoundValue | FoundDeletion) -> dict[str, Any]:
    return {
        "position": found.position,
        "recorded_at": format_utc(found.recorded_at),
        "run_id": found.run_id,
        "source": found.source,
    }


@dataclass(frozen=True, slots=True)
class StateChange:
    """Two different states of an object. ``before`` can be the later one."""

    before: ObjectState
    after: ObjectState

    @property
    def change(self) -> Literal["added", "changed", "removed"]:
        """What happened to the object. Backwards in time, a create removes it and a delete adds it."""
        if self.before.is_gone:
            return "added"
        if not self.after.exists:
            return "removed"
        return "changed" if self.before.exists else "added"

    def list_fields(self) -> dict[str, dict[str, Any]]:
        """Return the value ``before`` and ``after`` of each changed field. A side on which it is unset is left out."""
        old = {} if self.before.is_gone else self.before.fields
        new = {} if self.after.is_gone else self.after.fields
        fields: dict[str, dict[str, Any]] = {}
        for name in sorted(old.keys() | new.keys()):
            if name not in old:
                fields[name] = {"after": new[name]}
            elif name not in new:
                fields[name] = {"before": old[name]}
            elif not self._has_same_value(name, old[name], new[name]):
                fields[name] = {"before": old[name], "after": new[name]}
        return fields

    def _has_same_value(self, name: str, old: Any, new: Any) -> bool:
        """Compare links by node id, so that replacing a peer counts as a change but renaming it does not."""
        old_ids, new_ids = self.before.get_peer_ids(name), self.after.get_peer_ids(name)
        if old_ids and new_ids and None not in old_ids + new_ids:
            return set(old_ids) == set(new_ids)
        if old == new == SENSITIVE:  # Found secrets are masked, so only their runs tell them apart.
            return self.before.found.get(name) == self.after.found.get(name)
        return same_bytes(old, new)

    def to_dict(self) -> dict[str, Any]:
        """Return the change as the JSON object that ``replay --diff`` prints."""
        named = self.before if self.change == "removed" else self.after
        return {
            **self.after.to_dict(),
            "object_key": named.object_key.hex(),
            "identity": named.identity,
            "change": self.change,
            "fields": self.list_fields(),
        }


async def get_state(ledger: Ledger, node: Node, at: int, *, with_single_links: bool = False) -> ObjectState:
    """Return the state of one object at a position.

    ``with_single_links`` adds the single links that were written only from their other end, such as a port's cable.
    """
    reader = await WrittenStateReader.open(ledger, node.binding_id, names_at=at, only=node)
    [state] = await _read_states(
        reader, AgreedFields(ledger), [node], [node.key], at, with_single_links=with_single_links
    )
    return state


async def list_states(ledger: Ledger, binding_id: int, at: int, *, kind: str | None = None) -> list[ObjectState]:
    """Return the state of each object that exists at a position or was found deleted, sorted by object key.

    An object that was found deleted comes before the object that has taken its name.
    """
    reader = await WrittenStateReader.open(ledger, binding_id, names_at=at)
    agreed = AgreedFields(ledger)
    candidates = FoundCandidates(ledger, binding_id, at, reader.field_names)
    states = []
    async for nodes in reader.iter_touched_nodes(0, at, kind):
        candidate_ids = await candidates.select([node.key for node in nodes])
        states += [state for state in await _read_states(reader, agreed, nodes, candidate_ids, at) if state.is_listed]
    return sorted(states, key=lambda state: (state.object_key, state.exists))


async def list_state_changes(
    ledger: Ledger, binding_id: int, first: int, second: int, *, kind: str | None = None
) -> list[StateChange]:
    """Return each object whose state differs between two positions, sorted by object key.

    ``second`` may be the earlier position.
    """
    earlier, later = sorted((first, second))
    reader = await WrittenStateReader.open(ledger, binding_id, names_at=later)
    agreed = AgreedFields(ledger)
    candidates = FoundCandidates(ledger, binding_id, later, reader.field_names)
    changes = []
    async for nodes in reader.iter_touched_nodes(earlier, later, kind):
        candidate_ids = await candidates.select([node.key for node in nodes])
        first_states = await _read_states(reader, agreed, nodes, candidate_ids, first)
        second_states = await _read_states(reader, agreed, nodes, candidate_ids, second)
        pairs = zip(first_states, second_states, strict=True)
        changes += [StateChange(before, after) for before, after in pairs if _are_different(before, after)]
    return sorted(changes, key=lambda change: change.after.object_key)


async def _read_states(
    reader: WrittenStateReader,
    agreed: AgreedFields,
    nodes: Sequence[Node],
    candidate_ids: Sequence[str],
    at: int,
    *,
    with_single_links: bool = False,
) -> list[ObjectState]:
    """Return the state of each node. Only those among ``candidate_ids`` are searched for found values."""
    if not nodes:
        return []
    written = await reader.read_states(nodes, at, with_single_links=with_single_links)
    ledger, binding_id = reader.ledger, reader.binding_id
    found = await read_current_found_values(ledger, binding_id, candidate_ids, at, reader.field_names, agreed)
    return [_add_found(state, found.get(state.node.key, _NOTHING_FOUND)) for state in written]


def _add_found(written: WrittenState, found: FoundHistory) -> ObjectState:
    state = ObjectState(**{item.name: getattr(written, item.name) for item in dataclasses.fields(written)})
    for name, value in found.current.items():
        # An unconfirmed create has no node id, so a later run seems to have found its values.
        is_create_in_doubt = any(write.action == "create" for write in state.in_doubt.get(name, ()))
        if not is_create_in_doubt:
            state.found[name] = value
    if not state.is_deleted:
        state.found_deletion = found.deletion
    return state


def _are_different(first: ObjectState, second: ObjectState) -> bool:
    if first.is_gone and second.is_gone:
        return False
    if first.is_gone or second.is_gone:
        # An object that was both created and deleted between the two positions does not count as a difference.
        predates_ledger = first.node.created_position is None
        return first.exists or second.exists or predates_ledger
    if first.recorded_delete != second.recorded_delete or first.list_doubts() != second.list_doubts():
        return True
    return bool(StateChange(first, second).list_fields())
