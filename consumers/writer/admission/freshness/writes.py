"""Check that a plan's creates and updates would not overwrite changes that were made after planning.

Suppose that a plan changes an interface's MTU from 1500 (the *observed* value) to 9000 (the *desired* value). The plan
is *fresh* while the MTU has either value, and *stale* if somebody has set the MTU to 1400. The plan is also stale if
the interface has been deleted. A plan that changes the interface's key, such as its name, is stale if another object
has since taken the new key.

A create is sent as an upsert, so it would overwrite an existing node with the same key. If such a node exists, each
field that the create writes must be empty or already have the desired value.
"""

from collections.abc import Container, Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import batched
from typing import Any, NamedTuple

from consumers.writer.admission.freshness.findings import report_missing, report_stale
from consumers.writer.admission.freshness.observations import Observations
from consumers.writer.admission.freshness.own_writes import OwnWrites
from consumers.writer.history import RunHistory
from ledger.core.errors import Finding
from ledger.core.schema import PROFILES_FIELD, DestinationSchema, Kind
from ledger.infrahub.nodes import (
    NodeLookup,
    NodeReader,
    ObservedObject,
    get_pointers,
    is_readable,
    is_unset,
)
from ledger.plan.describe import SecretFields, format_object, format_values
from ledger.plan.keys import get_candidate_keys
from ledger.plan.model import PlannedOperation, group_steps, merge_steps
from ledger.plan.read import PlanArtifact

_CHUNK_SIZE = 2_000
"""The number of operations whose objects are read and compared together."""

_Key = Mapping[str, Any]
"""The values of the fields that identify an object."""


class _Write(NamedTuple):
    """A create or an update that the run has yet to apply.

    Attributes:
        desired: The final value of each readable field that it writes.
        node_id: The node that it would write. None for a create whose key is free.
    """

    operation: PlannedOperation
    desired: dict[str, Any]
    node_id: str | None


class _SuspectField(NamedTuple):
    """A field of ``node`` that may differ from its observed value.

    The field is fresh if its value is in ``accepted``.
    """

    operation: PlannedOperation
    node: ObservedObject
    name: str
    desired: Any
    accepted: list[Any]


class WriteCheck:
    """Compares the remaining creates and updates of one valid plan with the destination.

    Call :meth:`check_remaining` once, and then :meth:`check_next` for each batch. ``history`` tells how far the run is.
    """

    def __init__(
        self, artifact: PlanArtifact, schema: DestinationSchema, reader: NodeReader, history: RunHistory
    ) -> None:
        self._operations = artifact.operations
        self._partial_updates = artifact.manifest.partial_updates
        self._schema = schema
        self._reader = reader
        self._history = history
        self._secrets = SecretFields(schema)
        self._observations = Observations(artifact)
        self._steps = group_steps(artifact.operations)  # The further updates of objects that are written twice.
        self._own_writes = OwnWrites(schema, self._observations, self._steps)
        self._sizes_without_run: dict[str, int] = {}  # By kind, as ``check_remaining`` found them.
        self._unchanged_fields: dict[str, list[str]] = {}  # By operation id.
        self._existing_nodes: dict[str, str] = {}  # By the operation id of a create.

    def get_unchanged_fields(self, operation: PlannedOperation) -> list[str]:
        """Return the fields that an update was planned to change, but that already have the desired values."""
        return self._unchanged_fields.get(operation.operation_id, [])

    def was_found(self, create: PlannedOperation, node_id: str) -> bool:
        """Return whether a create's node existed already, and nothing shows that the run made it."""
        return self._existing_nodes.get(create.operation_id) == node_id

    @property
    def found_creates(self) -> Mapping[str, str]:
        """The node for which :meth:`was_found` is true, by the operation id of a create."""
        return self._existing_nodes

    async def check_remaining(self) -> list[Finding]:
        """Return the findings for all operations that have not succeeded."""
        self._own_writes.catch_up(self._operations, self._history)
        operations = self._operations[self._history.done :]
        created_kinds = {operation.kind for operation in operations if operation.action == "create"}
        sizes = await self._reader.counts(sorted(created_kinds))
        self._sizes_without_run = self._own_writes.subtract_from(sizes)
        empty_kinds = {kind for kind, size in sizes.items() if size == 0}
        return await self._check(operations, skip_creates_of=empty_kinds)

    async def check_next(self, count: int) -> list[Finding]:
        """Return the findings for the next ``count`` operations."""
        self._own_writes.catch_up(self._operations, self._history)
        operations = self._operations[self._history.done : self._history.done + count]
        # A search by a composite key also returns siblings, which would make a large first load take quadratic time.
        # The search is therefore repeated only if somebody else has changed the number of objects of the kind.
        composite_kinds = {item.kind for item in operations if item.action == "create" and len(item.identity) > 1}
        sizes = self._own_writes.subtract_from(await self._reader.counts(sorted(composite_kinds)))
        unchanged_kinds = {kind for kind, size in sizes.items() if size == self._sizes_without_run.get(kind)}
        return await self._check(operations, skip_creates_of=unchanged_kinds)

    async def _check(self, operations: Sequence[PlannedOperation], *, skip_creates_of: Container[str]) -> list[Finding]:
        lookup = self._observations.create_lookup(self._reader, self._schema, self._history)
        findings: list[Finding] = []
        to_check = [operation for operation in operations if _needs_check(operation, skip_creates_of)]
        for chunk in batched(to_check, _CHUNK_SIZE, strict=False):
            writes = await self._list_writes(lookup, chunk)
            for write in writes:
                if self._is_in_doubt(write.operation):  # Its side effects may explain changed fields below.
                    self._own_writes.add_attempted(write.operation, write.node_id)
            nodes = await self._read_nodes(lookup, writes)
            self._note_existing_nodes(writes)
            findings += self._check_existence(writes, nodes)
            findings += await self._check_fields(lookup, writes, nodes)
            findings += await self._check_new_keys(lookup, writes)
        return list(dict.fromkeys(findings))  # An operation and its step report the same field.

    def _is_in_doubt(self, operation: PlannedOperation) -> bool:
        """Return whether the run has sent the operation, and does not know whether it was written."""
        return operation.operation_id in self._history.in_doubt

    def _was_seen(self, operation: PlannedOperation) -> bool:
        """Return whether a check has seen the operation's effect.

        If the effect has disappeared since, sending the operation again would undo somebody's edit.
        """
        return operation.operation_id in self._history.seen

    def _was_update_seen(self, operation: PlannedOperation, name: str) -> bool:
        return operation.action == "update" and name in operation.field_values and self._was_seen(operation)

    # What would be written, and where

    async def _list_writes(self, lookup: NodeLookup, operations: Sequence[PlannedOperation]) -> list[_Write]:
        existing = await self._match_creates(lookup, [item for item in operations if item.action == "create"])
        writes = []
        for operation in operations:
            if self._was_seen(operation):
                node_id = self._history.seen[operation.operation_id].node_id
            elif operation.action == "create":
                node_id = existing.get(operation.operation_id)
            elif operation.created_by is None:
                node_id = operation.destination_id
            elif operation.created_by in self._history.node_ids:
                node_id = self._history.node_ids[operation.created_by]
            else:
                continue  # The object's create is still pending, and the check of that create covers this step.
            writes.append(_Write(operation, self._get_desired(operation), node_id))
        return writes

    async def _match_creates(self, lookup: NodeLookup, creates: Sequence[PlannedOperation]) -> dict[str, str]:
        """Return the node that already has a create's key, by operation id."""
        keys: list[tuple[PlannedOperation, _Key]] = []
        for create in creates:
            keys += [(create, key) for key in list_create_keys(create, self._schema.kinds[create.kind])]
        found = await lookup.find([(create.kind, key) for create, key in keys])
        existing: dict[str, str] = {}
        for (create, _), node_ids in zip(keys, found, strict=True):
            if node_ids:
                existing.setdefault(create.operation_id, node_ids[0])
        return existing

    def _get_desired(self, operation: PlannedOperation) -> dict[str, Any]:
        kind = self._schema.kinds[operation.kind]
        unsent = (operation.payload or {}).keys() & kind.relationships.keys()  # A null relationship is not sent.
        if operation.action == "update" and self._partial_updates:  # Nor is an unchanged part of the identity.
            unsent |= operation.identity.keys() - self._observations.get_changed_fields(operation.destination_id)
        values = merge_steps(operation, self._steps.get(operation.target, ())).field_values
        return {name: value for name, value in values.items() if name not in unsent and is_readable(kind, name)}

    async def _read_nodes(self, lookup: NodeLookup, writes: Sequence[_Write]) -> dict[str, ObservedObject]:
        """Return the written nodes that exist, by id."""
        nodes = await lookup.read(
            (write.operation.kind, write.node_id, write.desired) for write in writes if write.node_id
        )
        removed = self._observations.removed
        if not removed:
            return nodes
        # Without the peers that the plan deletes, a field compares equal before and after those deletes.
        return {node_id: omit_peers(node, removed) for node_id, node in nodes.items()}

    # Objects that are gone, or already there

    def _note_existing_nodes(self, writes: Sequence[_Write]) -> None:
        for operation, _, node_id in writes:
            if operation.action != "create" or node_id is None:
                continue
            if self._was_seen(operation):
                continue  # That check has recorded who made the node.
            if not self._own_writes.is_templated(operation.kind, operation.identity):
                self._existing_nodes[operation.operation_id] = node_id

    def _check_existence(self, writes: Sequence[_Write], nodes: Mapping[str, ObservedObject]) -> Iterator[Finding]:
        for write in writes:
            operation, node_id = write.operation, write.node_id
            must_exist = operation.action == "update" or self._was_seen(operation)
            if must_exist and not _has_node(write, nodes):
                yield report_missing(self._format(operation), node_id)
            if operation.action == "create" and node_id in nodes:
                cannot_be_upserted = self._schema.kinds[operation.kind].keyed_by_constraint_alone
                if cannot_be_upserted and not self._is_in_doubt(operation):  # One in doubt may find its own node.
                    label = self._format(operation)
                    message = f"{label} has been created since planning."
                    yield report_stale(message, checked=label, expected="no object", found=f"node {node_id}")

    # Fields that were edited

    async def _check_fields(
        self, lookup: NodeLookup, writes: Sequence[_Write], nodes: Mapping[str, ObservedObject]
    ) -> list[Finding]:
        suspects: list[_SuspectField] = []
        for write in writes:
            if write.node_id is not None and _has_node(write, nodes):
                suspects += self._find_suspects(lookup, write, nodes[write.node_id])

        accepted_peers = []
        for field in suspects:
            is_relationship = field.name not in field.node.attributes
            if is_relationship:
                accepted_peers += field.accepted
        await lookup.resolve(accepted_peers)  # ``_is_fresh`` sends no request, and needs the ids of these peers.

        self._note_unchanged_fields(lookup, writes, suspects)

        stale = [field for field in suspects if not self._is_fresh(lookup, field)]
        current_values = await lookup.describe([(field.node, field.name) for field in stale])
        return [self._report_field(field, current) for field, current in zip(stale, current_values, strict=True)]

    def _find_suspects(self, lookup: NodeLookup, write: _Write, node: ObservedObject) -> Iterator[_SuspectField]:
        """Yield the fields that need a closer look. Most have their observed value, and need no further request."""
        operation = write.operation
        if self._own_writes.is_templated(operation.kind, operation.identity):
            return  # The plan does not know what a template supplies.
        for name, desired in sorted(write.desired.items()):
            observed = self._observations.get_comparable_value(operation.destination_id, name, desired)
            if self._was_update_seen(operation, name):
                yield _SuspectField(operation, node, name, desired, [operation.field_values[name], desired])
            elif not lookup.matches(node, name, observed):
                accepted = [observed, desired, *self._own_writes.get_intermediate_values(operation, name)]
                yield _SuspectField(operation, node, name, desired, accepted)

    def _note_unchanged_fields(
        self, lookup: NodeLookup, writes: Sequence[_Write], suspects: Sequence[_SuspectField]
    ) -> None:
        """Remember the fields that had an update's values before the run's first write, and still have them.

        A field that gets its value later may have it from the run itself, for example as the other end of a link.
        """
        has_run_written = bool(self._history.node_ids or self._history.in_doubt or self._history.seen)
        earlier = {}  # A field counts only if this check confirms it again.
        for operation, _, _ in writes:
            earlier[operation.operation_id] = self._unchanged_fields.pop(operation.operation_id, [])
        for operation, node, name, _, _ in suspects:
            if operation.action != "update" or name not in operation.field_values:
                continue
            if has_run_written and name not in earlier[operation.operation_id]:
                continue
            if lookup.matches(node, name, operation.field_values[name]):
                self._unchanged_fields.setdefault(operation.operation_id, []).append(name)

    def _is_fresh(self, lookup: NodeLookup, field: _SuspectField) -> bool:
        """Return whether a field has an accepted value, or differs only because of the run's own writes."""
        has_accepted_value = any(lookup.matches(field.node, field.name, value) for value in field.accepted)
        return has_accepted_value or self._follows_changed_profile(field) or self._is_partly_written(lookup, field)

    def _follows_changed_profile(self, field: _SuspectField) -> bool:
        if not self._own_writes.changed_profile(field.operation, field.name):
            return False
        if field.name in field.node.attributes:
            return is_unset(field.node, field.name)
        return field.name in self._schema.find_suppliable_fields(field.node.kind, [PROFILES_FIELD])

    def _is_partly_written(self, lookup: NodeLookup, field: _SuspectField) -> bool:
        """Return whether the run itself has moved a relationship from an accepted value towards its desired peers.

        For example, a plan changes a rack's devices from {sw1} to {sw2, sw3}. Once the run has set the rack of sw2, the
        rack's devices are {sw1, sw2}.
        """
        if field.name in field.node.attributes:
            return False
        current: set[str | None] = {peer.id for peer in get_pointers(field.node, field.name)}
        desired = lookup.get_peer_ids(field.desired)
        for value in field.accepted:
            earlier = lookup.get_peer_ids(value)
            added = current - earlier
            dropped = earlier - current
            is_towards_desired = added <= desired and dropped.isdisjoint(desired)
            if is_towards_desired and self._may_have_moved(field, added | dropped):
                return True
        return False

    def _may_have_moved(self, field: _SuspectField, peer_ids: set[str | None]) -> bool:
        """Return whether the run's own writes can explain that all these peers joined or left a relationship."""
        if field.name in field.node.many and self._is_in_doubt(field.operation):
            return True  # The operation may have written only some of its peers.
        identifier = self._schema.kinds[field.operation.kind].relationships[field.name].identifier
        return all(self._own_writes.wrote_link(peer_id, identifier) for peer_id in peer_ids)

    def _report_field(self, field: _SuspectField, current: Any) -> Finding:
        operation, name = field.operation, field.name
        label = self._format(operation)
        values = [self._observations.get_value(operation.destination_id, name, field.desired), field.desired, current]
        observed, desired, found = format_values(operation.kind, name, values, secrets=self._secrets)
        message = f"The {name} of {label} has changed since planning."
        if operation.action == "create":
            message = f"{label} has been created since planning, with a different {name}."
            observed = "no object"
        expected = f"{observed} (observed) or {desired} (desired)"
        if self._was_update_seen(operation, name):
            message = f"The {name} of {label} has changed since this run wrote it."
            expected = f"{desired} (desired)"
        return report_stale(
            message,
            checked=f"{name} of {label}",
            expected=expected,
            found=f"{found} (current)",
        )

    # Keys that were taken

    async def _check_new_keys(self, lookup: NodeLookup, writes: Sequence[_Write]) -> list[Finding]:
        """Report each update whose new key is taken by another node, unless the plan itself frees that key."""
        keys: list[tuple[PlannedOperation, _Key]] = []
        for write in writes:
            keys += [(write.operation, key) for key in self._list_new_keys(write)]
        found = await lookup.find([(operation.kind, key) for operation, key in keys])
        findings = []
        for (operation, key), node_ids in zip(keys, found, strict=True):
            if node_ids:
                subject = f"{' and '.join(sorted(key))} of {self._format(operation)}"
                message = f"Another object has taken the new {subject} since planning."
                findings.append(
                    report_stale(message, checked=subject, expected="no other object", found=f"node {node_ids[0]}")
                )
        return findings

    def _list_new_keys(self, write: _Write) -> list[_Key]:
        """Return the unique keys that an update changes, if the plan gives all their values."""
        changed_fields = self._observations.get_changed_fields(write.operation.destination_id)
        if not changed_fields:
            return []
        kind = self._schema.kinds[write.operation.kind]
        values = {**write.operation.identity, **write.desired}
        keys: list[_Key] = []
        for paths in (kind.human_friendly_id, *kind.uniqueness_constraints):
            key = {path.field: values.get(path.field) for path in paths}
            if key.keys() & changed_fields and None not in key.values() and key not in keys:
                keys.append(key)
        return keys

    def _format(self, operation: PlannedOperation) -> str:
        return format_object(operation.kind, operation.identity, secrets=self._secrets)


def _has_node(write: _Write, nodes: Mapping[str, ObservedObject]) -> bool:
    """Return whether a write's node exists. Another write may have found the same id under its true kind."""
    node = nodes.get(write.node_id or "")
    return node is not None and node.kind == write.operation.kind


def _needs_check(operation: PlannedOperation, skip_creates_of: Container[str]) -> bool:
    if operation.action == "create":
        return operation.kind not in skip_creates_of
    return operation.action == "update"


def list_create_keys(create: PlannedOperation, kind: Kind) -> list[_Key]:
    """Return the key by which Infrahub would find a create's object, and the source's identity if that differs."""
    values = {name: attribute.default for name, attribute in kind.attributes.items()} | create.field_values
    for paths in get_candidate_keys(kind):
        key = {path.field: values.get(path.field) for path in paths}
        if None not in key.values():
            is_part_of_identity = key.keys() <= create.identity.keys()
            return [key] if is_part_of_identity else [key, create.identity]
    return [create.identity]


def omit_peers(node: ObservedObject, peer_ids: Container[str]) -> ObservedObject:
    """Return a copy of a node without its links to ``peer_ids``."""
    one = {name: None if peer and peer.id in peer_ids else peer for name, peer in node.one.items()}
    many = {name: tuple(peer for peer in peers if peer.id not in peer_ids) for name, peers in node.many.items()}
    return replace(node, one=one, many=many)
