"""The freshness of creates and updates: nobody may have changed what they would overwrite.

Say a plan changes the MTU of an interface from 1500, the *observed* value, to 9000, the *desired* one. It is fresh
while the MTU is either of these, and stale if somebody has set it to 1400. It is also stale if the interface is gone,
or if another object has taken a key that the plan gives to it.

A create is an upsert, so it overwrites any node that has its key by now. That node is compared in the same way, with
None as the observed value of every field.
"""

from __future__ import annotations

from collections.abc import Container, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

from consumers.freshness.findings import report_missing, report_stale
from consumers.freshness.observations import Observations
from consumers.freshness.own_writes import OwnWrites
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
    iter_batches,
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


class _ChangedField(NamedTuple):
    """A field that a write would overwrite, and that may no longer have its observed value.

    Attributes:
        node: The object as it is now.
        observed: The value at planning, as a message shows it.
        accepted: All values with which the field is fresh.
    """

    operation: PlannedOperation
    node: ObservedObject
    name: str
    observed: Any
    desired: Any
    accepted: list[Any]


class WriteCheck:
    """Compares the remaining creates and updates of one valid plan with the destination.

    ``history`` tells how far the run has come, so the same instance serves all checks of a run.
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
        self._noted_count = 0  # How many operations ``_own_writes`` knows.
        self._sizes_without_run: dict[str, int] = {}  # By kind, as ``check_remaining`` found them.

    async def check_remaining(self) -> list[Finding]:
        """Return the findings for all operations that have not succeeded."""
        self._note_applied_operations()
        operations = self._operations[self._history.done :]
        created_kinds = {operation.kind for operation in operations if operation.action == "create"}
        sizes = await self._reader.counts(sorted(created_kinds))
        self._sizes_without_run = self._subtract_own_writes(sizes)
        empty_kinds = {kind for kind, size in sizes.items() if size == 0}
        return await self._check(operations, kinds_with_free_keys=empty_kinds)

    async def check_next(self, count: int) -> list[Finding]:
        """Return the findings for the next ``count`` operations, which :meth:`check_remaining` has checked before."""
        self._note_applied_operations()
        operations = self._operations[self._history.done : self._history.done + count]
        # A search by a composite key also returns siblings, which would make a large first load quadratic. So it is
        # repeated only if somebody else has changed the number of objects of the kind.
        composite_kinds = {item.kind for item in operations if item.action == "create" and len(item.identity) > 1}
        sizes = self._subtract_own_writes(await self._reader.counts(sorted(composite_kinds)))
        unchanged_kinds = {kind for kind, size in sizes.items() if size == self._sizes_without_run.get(kind)}
        return await self._check(operations, kinds_with_free_keys=unchanged_kinds)

    def _note_applied_operations(self) -> None:
        for operation in self._operations[self._noted_count : self._history.done]:
            if not operation.is_recorded_delete:
                self._own_writes.add_applied(operation, self._history.node_ids.get(operation.operation_id))
        self._noted_count = self._history.done

    def _subtract_own_writes(self, sizes: Mapping[str, int]) -> dict[str, int]:
        return {kind: size - self._own_writes.growth[kind] for kind, size in sizes.items()}

    async def _check(
        self, operations: Sequence[PlannedOperation], *, kinds_with_free_keys: Container[str]
    ) -> list[Finding]:
        """Check the updates, and the creates of all kinds but ``kinds_with_free_keys``."""
        lookup = self._observations.create_lookup(self._reader, self._schema, self._history)
        findings: list[Finding] = []
        to_check = [operation for operation in operations if _may_overwrite(operation, kinds_with_free_keys)]
        for chunk in iter_batches(to_check, _CHUNK_SIZE):
            writes = await self._list_writes(lookup, chunk)
            for write in writes:
                if self._is_in_doubt(write.operation):
                    self._own_writes.add_attempted(write.operation, write.node_id)
            nodes = await self._read_nodes(lookup, writes)
            findings += self._check_existence(writes, nodes)
            findings += await self._check_fields(lookup, writes, nodes)
            findings += await self._check_new_keys(lookup, writes)
        return list(dict.fromkeys(findings))  # An operation and its step report the same field.

    def _is_in_doubt(self, operation: PlannedOperation) -> bool:
        """Return whether the run has sent the operation, and does not know whether it was written."""
        return operation.operation_id in self._history.in_doubt

    # What would be written, and where

    async def _list_writes(self, lookup: NodeLookup, operations: Sequence[PlannedOperation]) -> list[_Write]:
        existing = await self._match_creates(lookup, [item for item in operations if item.action == "create"])
        writes = []
        for operation in operations:
            if operation.action == "create":
                node_id = existing.get(operation.operation_id)
            elif operation.created_by is None:
                node_id = operation.destination_id
            elif operation.created_by in self._history.node_ids:
                node_id = self._history.node_ids[operation.created_by]
            else:
                continue  # The create of this step's object is still pending, and stands for it.
            writes.append(_Write(operation, self._get_desired(operation), node_id))
        return writes

    async def _match_creates(self, lookup: NodeLookup, creates: Sequence[PlannedOperation]) -> dict[str, str]:
        """Return the node that already has a create's key, by operation id."""
        keys: list[tuple[PlannedOperation, _Key]] = []
        for create in creates:
            keys += [(create, key) for key in _list_create_keys(create, self._schema.kinds[create.kind])]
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
            unsent |= operation.identity.keys() - self._observations.get_values(operation.destination_id).keys()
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
        return {node_id: _omit_peers(node, removed) for node_id, node in nodes.items()}

    # Objects that are gone, or already there

    def _check_existence(self, writes: Sequence[_Write], nodes: Mapping[str, ObservedObject]) -> Iterator[Finding]:
        for operation, _, node_id in writes:
            if operation.action == "update" and node_id not in nodes:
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
        changed: list[_ChangedField] = []
        for write in writes:
            if write.node_id is not None and write.node_id in nodes:
                changed += self._find_changed_fields(lookup, write, nodes[write.node_id])

        accepted_peers = []
        for field in changed:
            if field.name not in field.node.attributes:
                accepted_peers += field.accepted
        await lookup.resolve(accepted_peers)

        stale = [field for field in changed if not self._is_fresh(lookup, field)]
        current_values = await lookup.describe([(field.node, field.name) for field in stale])
        return [self._report_field(field, current) for field, current in zip(stale, current_values, strict=True)]

    def _find_changed_fields(self, lookup: NodeLookup, write: _Write, node: ObservedObject) -> Iterator[_ChangedField]:
        """Yield the fields that do not plainly have their observed value. Most do, and need no further request."""
        operation = write.operation
        if self._own_writes.is_templated(operation.kind, operation.identity):
            return  # The plan does not know what a template supplies.
        for name, desired in sorted(write.desired.items()):
            observed, observed_by_id = self._get_observed(operation, name, desired)
            if not lookup.matches(node, name, observed_by_id):
                accepted = [observed_by_id, desired, *self._own_writes.get_intermediate_values(operation, name)]
                yield _ChangedField(operation, node, name, observed, desired, accepted)

    def _get_observed(self, operation: PlannedOperation, name: str, desired: Any) -> tuple[Any, Any]:
        """Return a field's value at planning twice: to show, and to compare. A peer's name can change, its id not."""
        node_id = operation.destination_id
        if node_id is None:  # The object is new.
            return None, None
        # A plan may send a field that it does not change. It then lists no difference.
        observed = self._observations.get_values(node_id).get(name, desired)
        peer_ids = self._observations.peer_ids.get((node_id, name))
        if peer_ids is None:
            return observed, observed
        return observed, [{"destination_id": peer_id} for peer_id in peer_ids]

    def _is_fresh(self, lookup: NodeLookup, field: _ChangedField) -> bool:
        """Return whether a field has an accepted value, or differs from one only through the run's own writes."""
        node, name = field.node, field.name
        if any(lookup.matches(node, name, value) for value in field.accepted):
            return True
        has_changed_profile = self._own_writes.changed_profile(field.operation, name)
        if name in node.attributes:
            return has_changed_profile and is_unset(node, name)
        if has_changed_profile and name in self._schema.find_suppliable_fields(node.kind, [PROFILES_FIELD]):
            return True
        return self._is_partly_written(lookup, field)

    def _is_partly_written(self, lookup: NodeLookup, field: _ChangedField) -> bool:
        """Return whether the run itself has moved a relationship from an accepted value towards its desired peers.

        For example, a rack's devices are to go from {a} to {b, c}. Once the run has set the rack of b, they are {a, b}.
        """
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

    def _may_have_moved(self, field: _ChangedField, peer_ids: set[str | None]) -> bool:
        """Return whether the run's own writes can explain that all these peers joined or left a relationship."""
        if field.name in field.node.many and self._is_in_doubt(field.operation):
            return True  # The operation may have written only some of its peers.
        identifier = self._schema.kinds[field.operation.kind].relationships[field.name].identifier
        return all(self._own_writes.wrote_link(peer_id, identifier) for peer_id in peer_ids)

    def _report_field(self, field: _ChangedField, current: Any) -> Finding:
        operation, name = field.operation, field.name
        label = self._format(operation)
        values = [field.observed, field.desired, current]
        observed, desired, found = format_values(operation.kind, name, values, secrets=self._secrets)
        message = f"The {name} of {label} has changed since planning."
        if operation.action == "create":
            message = f"{label} has been created since planning, with another {name}."
            observed = "no object"
        return report_stale(
            message,
            checked=f"{name} of {label}",
            expected=f"{observed} (observed) or {desired} (desired)",
            found=f"{found} (current)",
        )

    # Keys that were taken

    async def _check_new_keys(self, lookup: NodeLookup, writes: Sequence[_Write]) -> list[Finding]:
        """Report the updates whose new key another node has taken. The lookup ignores nodes that the plan frees."""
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
        changed_fields = self._observations.get_values(write.operation.destination_id).keys()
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


def _may_overwrite(operation: PlannedOperation, kinds_with_free_keys: Container[str]) -> bool:
    if operation.action == "create":
        return operation.kind not in kinds_with_free_keys
    return operation.action == "update"


def _list_create_keys(create: PlannedOperation, kind: Kind) -> list[_Key]:
    """Return the values by which the destination, and then the source, would recognise the object of a create."""
    values = {name: attribute.default for name, attribute in kind.attributes.items()} | create.field_values
    for paths in get_candidate_keys(kind):
        key = {path.field: values.get(path.field) for path in paths}
        if None not in key.values():
            is_part_of_identity = key.keys() <= create.identity.keys()
            return [key] if is_part_of_identity else [key, create.identity]
    return [create.identity]


def _omit_peers(node: ObservedObject, peer_ids: Container[str]) -> ObservedObject:
    one = {name: None if peer and peer.id in peer_ids else peer for name, peer in node.one.items()}
    many = {name: tuple(peer for peer in peers if peer.id not in peer_ids) for name, peers in node.many.items()}
    return replace(node, one=one, many=many)
