"""Freshness: the check that the destination is still as the plan observed it (ADR 0028).

A field that the plan writes must have its observed or its desired value, and a new key must still be free. A delete
must remove what was reviewed, and unlink nothing else. The whole plan is checked before the first write, and each batch
and each delete again just before it is sent.

A *step* is a further write to an object that the plan has already written. An operation is *in doubt* if its outcome is
unknown. An *executed* delete is sent to the destination, whereas a *recorded* one is only listed in the plan.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections import Counter
from collections.abc import Collection, Container, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, Literal, NamedTuple

from consumers.writer.history import RunHistory
from ledger.core.errors import Finding, RefusalError, Remedy
from ledger.core.schema import PROFILES_FIELD, TEMPLATE_FIELD, DestinationSchema, Kind
from ledger.events.catalog import Freshness
from ledger.events.commit import FreshnessMode
from ledger.infrahub.cascades import DeleteGraph, Link, read_graph
from ledger.infrahub.nodes import (
    NodeLookup,
    NodeReader,
    ObservedObject,
    PeerPointer,
    get_pointers,
    is_readable,
    is_unset,
    iter_batches,
)
from ledger.plan.canonical import Identity, canonical_operation_id, same_bytes
from ledger.plan.describe import SecretFields, format_object, format_value, format_values, is_reference
from ledger.plan.errors import StalePlanError
from ledger.plan.keys import get_candidate_keys
from ledger.plan.model import PlannedOperation, RemovedObject, collect_removed, group_steps, merge_steps
from ledger.plan.read import PlanArtifact

MAX_AGE = 30.0
"""The number of seconds after which the rest of a batch is checked again."""

_CHUNK_SIZE = 2_000
"""The number of operations whose objects are read and compared together."""


def lacks_observed_values(artifact: PlanArtifact) -> bool:
    """Return whether a plan updates objects without saying which values it replaces, as other tools' plans do."""
    if artifact.manifest.coverage is not None:
        return False
    return any(operation.action == "update" and operation.destination_id for operation in artifact.operations)


class FreshnessMonitor:
    """Decides when to check a run's objects. Errors of the reader propagate from every check.

    Attributes:
        result: The mode in force and the result of the last check, or None before the first.
    """

    def __init__(self, history: RunHistory, *, batch_size: int = 1) -> None:
        """Watch the run that keeps ``history`` up to date. A check during the run covers ``batch_size`` operations."""
        self.result: Freshness | None = None
        self._history = history
        self._batch_size = batch_size
        self._mode: FreshnessMode = "none"
        self._objects: ObjectCheck | None = None
        self._deletes: DeleteCheck | None = None
        self._batch = range(0)
        self._checked_at = 0.0

    async def check_plan(
        self, mode: FreshnessMode | None, artifact: PlanArtifact, schema: DestinationSchema, reader: NodeReader | None
    ) -> list[Finding]:
        """Return the findings for all remaining operations of a valid plan.

        If ``mode`` is None, it is ``objects`` for a plan with observed values and ``none`` for any other. Executed
        deletes are checked in every mode.

        Raises:
            RefusalError: The requested check is impossible.
        """
        can_check = artifact.manifest.coverage is not None and reader is not None
        self._mode = mode or ("objects" if can_check else "none")
        self._set_result("unchecked")
        has_deletes = any(operation.is_executed_delete for operation in artifact.operations)
        if self._mode == "none" and not has_deletes:
            return []
        if reader is None:
            raise self._build_error("the destination cannot be read")

        findings = []
        if has_deletes:
            self._deletes = DeleteCheck(artifact, schema, reader, self._history)
            findings += await self._deletes.check_plan()
        if self._mode == "none":
            return findings
        if lacks_observed_values(artifact):
            raise self._build_error("the plan has no observed values")
        self._objects = await asyncio.to_thread(ObjectCheck, artifact, schema, reader, self._history)
        start = self._history.done
        # The first batch is read first, so its age counts from here.
        self._start_batch(start, start + self._batch_size)
        findings += await self._objects.check(start)
        self._set_result("stale" if findings else "fresh")
        return findings

    def is_due(self, ordinal: int) -> bool:
        """Return whether the operation must be checked again before it is sent."""
        if self._objects is None:
            return False
        return ordinal not in self._batch or time.monotonic() - self._checked_at > MAX_AGE

    async def check_batch(self, start: int) -> list[Finding]:
        """Return the findings for the batch that begins at ordinal ``start``."""
        self._set_result("unchecked")
        stop = start + self._choose_batch_size(start)
        findings = await self._objects.check(start, stop) if self._objects else []
        self._start_batch(start, stop)
        self._set_result("stale" if findings else "fresh")
        return findings

    async def check_delete(self, operation: PlannedOperation) -> list[Finding]:
        """Return the findings for a delete that is about to be sent."""
        findings = await self._deletes.check_next(operation) if self._deletes else []
        if findings and self._mode != "none":
            self._set_result("stale")
        return findings

    def _start_batch(self, start: int, stop: int) -> None:
        self._batch = range(start, stop)
        self._checked_at = time.monotonic()

    def _choose_batch_size(self, start: int) -> int:
        """Return no more operations than the run, at its current rate, will send before the check expires."""
        sent = start - self._batch.start
        seconds = time.monotonic() - self._checked_at
        if not sent or seconds <= 0:
            return self._batch_size
        operations_per_second = sent / seconds
        return min(self._batch_size, math.ceil(operations_per_second * MAX_AGE))

    def _set_result(self, result: Literal["fresh", "stale", "unchecked"]) -> None:
        self.result = Freshness(mode=self._mode, result=result)

    def _build_error(self, reason: str) -> RefusalError:
        return RefusalError(
            f"The freshness of run {self._history.run_id} cannot be checked, because {reason}.",
            checked=f"--freshness {self._mode}",
            expected="a plan and a destination that support it",
            found=reason,
            next_action="apply it with --freshness none",
        )


def _report_stale(message: str, *, checked: str, expected: str, found: str) -> Finding:
    error = StalePlanError(message, checked=checked, expected=expected, found=found, next_action="create a new plan")
    return error.findings[0]


# Creates and updates


@dataclass(slots=True)
class _Target:
    """An object that a pending operation writes. Not to be confused with ``operation.target``, which is an id.

    Attributes:
        desired: The final value of each readable field that is written.
        node_id: The node to update or, for a create, a node that already has its key.
        node: The current state of that node, unless it was deleted.
    """

    operation: PlannedOperation
    desired: dict[str, Any]
    node_id: str | None
    node: ObservedObject | None = None


class _IdentityPart(NamedTuple):
    """The field ``name`` of the identity by which a plan names a node."""

    node: ObservedObject
    identity: Identity
    name: str

    @property
    def value(self) -> Any:
        return self.identity[self.name]


class _OwnWrites:
    """The effects that a run's attempted operations can have on fields that it writes later.

    Without these, a run would find its own writes and take them for somebody's edits. There are four, each with one
    method that records it and one that asks about it: steps, links, profiles and templates.
    """

    def __init__(self, schema: DestinationSchema, stepped: Container[str], updated_fields: Container[str]) -> None:
        """Track the objects in ``stepped``, which are written twice, and the relationships in ``updated_fields``."""
        self._schema = schema
        self._stepped = stepped
        self._tracked_identifiers = _collect_identifiers(schema, updated_fields)
        self._first_values: dict[tuple[str, str], Any] = {}
        """The first value that the run gave to each field of a stepped object, by target and field."""
        self._written_ends: set[tuple[str | None, str | None]] = set()
        """The node id and relationship identifier of each tracked end that the run wrote."""
        self._changed_profile_fields: set[str] = set()
        self._targets_with_new_profiles: set[str] = set()
        self._templated_create_ids: set[str] = set()

    def add(self, operation: PlannedOperation, node_id: str | None) -> None:
        """Record an operation that has succeeded or whose outcome is unknown."""
        self._record_step(operation)
        self._record_links(operation, node_id)
        self._record_profiles(operation)
        self._record_template(operation)

    # Steps: between two writes of one object, a field has neither its observed nor its desired value.

    def _record_step(self, operation: PlannedOperation) -> None:
        if operation.target in self._stepped:
            for name, value in operation.field_values.items():
                self._first_values.setdefault((operation.target, name), value)  # The last one is the desired value.

    def get_intermediate_values(self, operation: PlannedOperation, name: str) -> list[Any]:
        """Return the value that an earlier step gave to a field, if any."""
        key = operation.target, name
        return [self._first_values[key]] if key in self._first_values else []

    # Links: writing one end also changes the peer's end, which has the same identifier.

    def _record_links(self, operation: PlannedOperation, node_id: str | None) -> None:
        for reference in operation.relationships or ():
            identifier = self._schema.kinds[operation.kind].relationships[reference.field].identifier
            if identifier in self._tracked_identifiers:
                self._written_ends.add((node_id, identifier))

    def wrote_link(self, node_id: str | None, identifier: str | None) -> bool:
        """Return whether the run wrote a node's end of the relationship with this identifier."""
        return (node_id, identifier) in self._written_ends

    # Profiles: changing a profile, or which profiles an object has, changes the values that the object inherits.

    def _record_profiles(self, operation: PlannedOperation) -> None:
        if PROFILES_FIELD in operation.field_values:
            self._targets_with_new_profiles.add(operation.target)
        if operation.kind.startswith("Profile"):
            # A deleted profile, which is the first of its cascade, takes all its values with it.
            changed_fields = operation.cascade[0].values if operation.cascade else operation.field_values
            self._changed_profile_fields.update(changed_fields)

    def changed_profile(self, operation: PlannedOperation, name: str) -> bool:
        """Return whether the run may have changed the value that a field gets from a profile."""
        if operation.target in self._targets_with_new_profiles:
            return True
        # A profile's priority and its list of nodes can affect any field.
        return not self._changed_profile_fields.isdisjoint((name, "profile_priority", "related_nodes"))

    # Templates: creating an object from a template also creates its components.

    def _record_template(self, operation: PlannedOperation) -> None:
        if operation.action == "create" and operation.field_values.get(TEMPLATE_FIELD):
            self._templated_create_ids.add(operation.operation_id)

    def is_templated(self, kind: str, identity: Identity) -> bool:
        """Return whether the run created this object, or one of its parents, from a template."""
        if not self._templated_create_ids:
            return False
        if canonical_operation_id("create", kind, identity) in self._templated_create_ids:
            return True
        parents = filter(is_reference, identity.values())
        return any(self.is_templated(parent["peer_kind"], parent["identity"]) for parent in parents)


def _collect_identifiers(schema: DestinationSchema, names: Container[str]) -> set[str | None]:
    """Return the identifiers of the relationships, of any kind, that have one of these names."""
    identifiers: set[str | None] = set()
    for kind in schema.kinds.values():
        identifiers.update(end.identifier for end in kind.relationships.values() if end.name in names)
    return identifiers


class ObjectCheck:
    """Compares the pending creates and updates of one valid plan with the destination.

    A field is fresh if it has one of these *expected* values, or differs only through the run's own writes:

    * The *baseline*: the *observed* value, with peers by node id if the plan has those. The observed value is that at
      planning. It is None for a new object, and equals the desired one if the plan lists no difference.
    * The *desired* value, which the field has after all steps.
    * The *intermediate* value, which the run has given to the field ahead of a step.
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
        self._steps = group_steps(artifact.operations)
        self._removed = collect_removed(artifact.operations)

        self._updated_ids: dict[str | None, str] = {}  # By operation id.
        # The next two are also read by ``operation.target``: the node id, or for a new object an id with no entry.
        self._observed: dict[str, dict[str, Any]] = {}  # The values that the plan replaces, by node id and field.
        self._observed_peer_ids: dict[tuple[str, str], list[str]] = {}  # By node id and field.
        for line in artifact.coverage or ():
            if line.action == "update" and line.destination_id is not None:
                node_id = line.destination_id
                self._updated_ids[line.operation_id] = node_id
                observed = self._observed.setdefault(node_id, {})
                observed.update({name: difference.observed for name, difference in line.differences.items()})
                for name, peers in line.peer_ids.items():
                    self._observed_peer_ids[node_id, name] = [peer for peer in peers if peer not in self._removed]

        self._own_writes = _OwnWrites(schema, self._steps, self._collect_updated_fields())
        self._noted_until = 0
        self._expected_counts: Counter[str] = Counter()  # The size of each kind if only this run changes it.

    async def check(self, start: int, stop: int | None = None) -> list[Finding]:
        """Return the stale fields of the operations from ordinal ``start``, the first that has not succeeded.

        Call it once without ``stop``, and then with it to recheck each batch. The first call seeds ``_expected_counts``
        in ``_find_kinds_to_skip``. ``_note_own_writes`` adjusts them, and must come first in each call: the sizes that
        are read already include the operations before ``start``.
        """
        self._note_own_writes(start)
        findings: list[Finding] = []
        lookup = self._create_lookup()
        for chunk in iter_batches(self._operations[start:stop], _CHUNK_SIZE):
            creates = [operation for operation in chunk if operation.action == "create"]
            skipped = await self._find_kinds_to_skip(creates, is_recheck=stop is not None)
            writes = [
                operation
                for operation in chunk
                if operation.action == "update" or (operation.action == "create" and operation.kind not in skipped)
            ]
            targets = await self._read_targets(lookup, writes)
            findings += await self._compare(lookup, targets)
            findings += await self._check_new_keys(lookup, targets)
        return list(dict.fromkeys(findings))  # An operation and its step report the same field.

    async def find_misnamed(self) -> list[str]:
        """Return the objects to update or delete whose node does not have the identity that a review shows."""
        after_plan = self._create_lookup()
        misnamed: list[str] = []
        for chunk in iter_batches(self._operations, _CHUNK_SIZE):
            unmatched = await self._read_identity_parts(after_plan, chunk)
            # A part may match either way: one lookup knows the plan's renames, the other the peers that it deletes.
            before_plan = NodeLookup(self._reader, self._schema)
            for lookup in (after_plan, before_plan):
                await lookup.resolve(part.value for part in unmatched)
                unmatched = [part for part in unmatched if not lookup.matches(part.node, part.name, part.value)]
            for node, identity, _ in unmatched:
                misnamed.append(f"{format_object(node.kind, identity, secrets=self._secrets)} (node {node.id})")
        return list(dict.fromkeys(misnamed))

    async def _read_identity_parts(
        self, lookup: NodeLookup, operations: Sequence[PlannedOperation]
    ) -> list[_IdentityPart]:
        """Return the parts of the operations' identities that the plan does not change."""
        named: list[tuple[str, str, Identity]] = []
        for operation in operations:
            if operation.destination_id:
                named.append((operation.kind, operation.destination_id, operation.identity))
            named += [(removed.kind, removed.id, removed.identity) for removed in operation.cascade or ()]
        nodes = await lookup.read(named)
        parts = []
        for kind, node_id, identity in named:
            for name in identity.keys() - self._observed.get(node_id, {}).keys():
                if node_id in nodes and is_readable(self._schema.kinds[kind], name):
                    parts.append(_IdentityPart(nodes[node_id], identity, name))
        return parts

    def _collect_updated_fields(self) -> set[str]:
        fields: set[str] = set()
        for observed in self._observed.values():
            fields.update(observed)
        for steps in self._steps.values():
            for step in steps:
                fields.update(step.field_values)
        return fields

    def _note_own_writes(self, start: int) -> None:
        """Take note of the operations that have succeeded since the last check."""
        for operation in self._operations[self._noted_until : start]:
            if operation.is_recorded_delete:
                continue
            self._own_writes.add(operation, self._history.node_ids.get(operation.operation_id))
            if operation.action == "create" and operation.kind in self._expected_counts:
                self._expected_counts[operation.kind] += 1
            for removed in operation.cascade or ():
                if removed.kind in self._expected_counts:
                    self._expected_counts[removed.kind] -= 1
        self._noted_until = start

    # Reading

    def _create_lookup(self) -> NodeLookup:
        """Return a lookup that knows the plan's objects by the identities that the plan gives them."""

        def get_known_id(kind: str, identity: Identity) -> str | None:
            updated = self._updated_ids.get(canonical_operation_id("update", kind, identity))
            return updated or self._history.node_ids.get(canonical_operation_id("create", kind, identity))

        return NodeLookup(self._reader, self._schema, get_known_id, changing=self._observed, removed=self._removed)

    async def _find_kinds_to_skip(self, creates: Sequence[PlannedOperation], *, is_recheck: bool) -> Collection[str]:
        """Return the kinds in which there is no need to search for the objects to be created.

        At first, these are the empty ones. A search by a composite key also returns siblings, which would make a large
        first load quadratic. It is therefore repeated only if the kind's size has changed other than through the run.
        """
        if is_recheck:
            composite_kinds = {create.kind for create in creates if len(create.identity) > 1}
            counts = await self._reader.counts(sorted(composite_kinds))
            return {kind for kind, count in counts.items() if count == self._expected_counts[kind]}
        counts = await self._reader.counts(sorted({create.kind for create in creates}))
        for kind, count in counts.items():
            self._expected_counts.setdefault(kind, count)
        return {kind for kind, count in counts.items() if count == 0}

    async def _read_targets(self, lookup: NodeLookup, operations: Sequence[PlannedOperation]) -> list[_Target]:
        targets = []
        for operation in operations:
            node_id = operation.destination_id
            if operation.created_by is not None:
                node_id = self._history.node_ids.get(operation.created_by)
                if node_id is None:
                    continue  # The step's create is still pending, and stands for it.
            targets.append(_Target(operation, self._get_desired(operation), node_id))
        await self._match_creates(lookup, [target for target in targets if target.operation.action == "create"])

        nodes = await lookup.read(
            (target.operation.kind, target.node_id, target.desired) for target in targets if target.node_id
        )
        for target in targets:
            if target.node_id in nodes:
                target.node = self._omit_removed_peers(nodes[target.node_id])
        return targets

    async def _match_creates(self, lookup: NodeLookup, creates: Sequence[_Target]) -> None:
        """Give each create the id of a node that already has its key, if there is one."""
        keys: list[tuple[_Target, Mapping[str, Any]]] = []
        for target in creates:
            keys += [(target, key) for key in _list_keys(target.operation, self._get_kind(target))]
        found = await lookup.find([(target.operation.kind, key) for target, key in keys])
        for (target, _), node_ids in zip(keys, found, strict=True):
            if node_ids and target.node_id is None:
                target.node_id = node_ids[0]

    def _omit_removed_peers(self, node: ObservedObject) -> ObservedObject:
        """Drop the links to nodes that the plan deletes, so that a field compares equal before and after the delete."""
        if not self._removed:
            return node
        one = {name: None if peer and peer.id in self._removed else peer for name, peer in node.one.items()}
        many = {name: tuple(peer for peer in node.many[name] if peer.id not in self._removed) for name in node.many}
        return replace(node, one=one, many=many)

    # Expected values

    def _get_kind(self, target: _Target) -> Kind:
        return self._schema.kinds[target.operation.kind]

    def _get_desired(self, operation: PlannedOperation) -> dict[str, Any]:
        kind = self._schema.kinds[operation.kind]
        unsent = (operation.payload or {}).keys() & kind.relationships.keys()  # A null relationship is not sent.
        if operation.action == "update" and self._partial_updates:
            unsent |= operation.identity.keys() - self._observed.get(operation.target, {}).keys()
        values = merge_steps(operation, self._steps.get(operation.target, ())).field_values
        return {name: value for name, value in values.items() if name not in unsent and is_readable(kind, name)}

    def _get_observed(self, target: _Target, name: str) -> Any:
        """Return a field's value at planning. A plan that sends unchanged fields does not list them as differences."""
        node_id = target.operation.destination_id
        if node_id is None:
            return None
        return self._observed.get(node_id, {}).get(name, target.desired[name])

    def _get_baseline(self, target: _Target, name: str) -> Any:
        """Return the observed value, with peers by node id if the plan has those, because a peer can be renamed."""
        peer_ids = self._observed_peer_ids.get((target.operation.target, name))
        if peer_ids is None:
            return self._get_observed(target, name)
        return [{"destination_id": peer_id} for peer_id in peer_ids]

    def _list_expected(self, target: _Target, name: str) -> list[Any]:
        intermediate = self._own_writes.get_intermediate_values(target.operation, name)
        return [self._get_baseline(target, name), target.desired[name], *intermediate]

    # Comparing

    async def _compare(self, lookup: NodeLookup, targets: Sequence[_Target]) -> list[Finding]:
        findings: list[Finding] = []
        for target in targets:
            if target.operation.operation_id in self._history.in_doubt:
                self._own_writes.add(target.operation, target.node_id)
            findings += self._check_existence(target)

        changed = list(self._iter_changed_fields(lookup, targets))
        peers = []
        for target, node, name in changed:
            if name not in node.attributes:
                peers += self._list_expected(target, name)
        await lookup.resolve(peers)

        stale = [
            (target, node, name) for target, node, name in changed if not self._is_expected(lookup, target, node, name)
        ]
        current_values = await lookup.describe([(node, name) for _, node, name in stale])
        for (target, _, name), current in zip(stale, current_values, strict=True):
            findings.append(self._report_field(target, name, current))
        return findings

    def _iter_changed_fields(
        self, lookup: NodeLookup, targets: Sequence[_Target]
    ) -> Iterator[tuple[_Target, ObservedObject, str]]:
        """Yield the fields that do not plainly have their observed value. Most do, and need no further lookup."""
        for target in targets:
            # The plan does not know what a template supplies.
            if target.node is None or self._own_writes.is_templated(target.operation.kind, target.operation.identity):
                continue
            for name in sorted(target.desired):
                if not lookup.matches(target.node, name, self._get_baseline(target, name)):
                    yield target, target.node, name

    def _is_expected(self, lookup: NodeLookup, target: _Target, node: ObservedObject, name: str) -> bool:
        """Return whether a field has its observed or desired value, or differs only through the run's own writes."""
        if any(lookup.matches(node, name, value) for value in self._list_expected(target, name)):
            return True
        reprofiled = self._own_writes.changed_profile(target.operation, name)
        if name in node.attributes:
            return reprofiled and is_unset(node, name)
        if reprofiled and name in self._schema.find_suppliable_fields(node.kind, [PROFILES_FIELD]):
            return True
        return self._is_partly_written(lookup, target, node, name)

    def _is_partly_written(self, lookup: NodeLookup, target: _Target, node: ObservedObject, name: str) -> bool:
        """Return whether the run itself has moved a relationship from an expected value towards its desired peers.

        For example, a rack's devices are to go from {a} to {b, c}. Once the run has set the rack of b, they are {a, b}.
        """
        current: set[str | None] = {peer.id for peer in get_pointers(node, name)}
        desired = lookup.get_peer_ids(target.desired[name])
        for value in self._list_expected(target, name):
            earlier = lookup.get_peer_ids(value)
            added = current - earlier
            dropped = earlier - current
            is_towards_desired = added <= desired and dropped.isdisjoint(desired)
            if is_towards_desired and self._may_have_moved(target, node, name, added | dropped):
                return True
        return False

    def _may_have_moved(self, target: _Target, node: ObservedObject, name: str, peer_ids: set[str | None]) -> bool:
        """Return whether the run's own writes can explain that all these peers joined or left a relationship."""
        if name in node.many and target.operation.operation_id in self._history.in_doubt:
            return True  # The operation may have written only some of its peers.
        identifier = self._get_kind(target).relationships[name].identifier
        return all(self._own_writes.wrote_link(peer_id, identifier) for peer_id in peer_ids)

    def _check_existence(self, target: _Target) -> Iterator[Finding]:
        """Report a deleted node, or an existing one for which the destination would reject the create."""
        operation = target.operation
        if operation.action == "update" and target.node is None:
            yield _report_missing(self._get_label(target), operation.destination_id or target.node_id)
        if operation.action == "create" and target.node is not None:
            may_be_own = operation.operation_id in self._history.in_doubt
            if self._get_kind(target).keyed_by_constraint_alone and not may_be_own:
                label = self._get_label(target)
                message = f"{label} has been created since planning."
                yield _report_stale(message, checked=label, expected="no object", found=f"node {target.node_id}")

    async def _check_new_keys(self, lookup: NodeLookup, targets: Sequence[_Target]) -> list[Finding]:
        """Report the updates whose new key another node has taken. The lookup ignores nodes that the plan frees."""
        keys: list[tuple[_Target, Mapping[str, Any]]] = []
        for target in targets:
            keys += [(target, key) for key in self._list_new_keys(target)]
        found = await lookup.find([(target.operation.kind, key) for target, key in keys])
        findings = []
        for (target, key), node_ids in zip(keys, found, strict=True):
            if node_ids:
                subject = f"{' and '.join(sorted(key))} of {self._get_label(target)}"
                message = f"Another object has taken the new {subject} since planning."
                findings.append(
                    _report_stale(message, checked=subject, expected="no other object", found=f"node {node_ids[0]}")
                )
        return findings

    def _list_new_keys(self, target: _Target) -> list[Mapping[str, Any]]:
        """Return the unique keys that an update changes, if the plan gives all their values."""
        changed = self._observed.get(target.operation.target)
        if not changed:
            return []
        kind = self._get_kind(target)
        values = {**target.operation.identity, **target.desired}
        keys: list[Mapping[str, Any]] = []
        for paths in (kind.human_friendly_id, *kind.uniqueness_constraints):
            key = {path.field: values.get(path.field) for path in paths}
            if key.keys() & changed.keys() and None not in key.values() and key not in keys:
                keys.append(key)
        return keys

    def _report_field(self, target: _Target, name: str, current: Any) -> Finding:
        label = self._get_label(target)
        values = [self._get_observed(target, name), target.desired[name], current]
        observed, desired, found = format_values(target.operation.kind, name, values, secrets=self._secrets)
        message = f"The {name} of {label} has changed since planning."
        if target.operation.action == "create":
            message = f"{label} has been created since planning, with another {name}."
            observed = "no object"
        return _report_stale(
            message,
            checked=f"{name} of {label}",
            expected=f"{observed} (observed) or {desired} (desired)",
            found=f"{found} (current)",
        )

    def _get_label(self, target: _Target) -> str:
        return format_object(target.operation.kind, target.operation.identity, secrets=self._secrets)


def _report_missing(label: str, node_id: str | None) -> Finding:
    message = f"{label} has been deleted since planning."
    return _report_stale(message, checked=label, expected=f"node {node_id}", found="no such node")


def _list_keys(create: PlannedOperation, kind: Kind) -> list[Mapping[str, Any]]:
    """Return the values by which the destination, and then the source, would recognise the object of a create."""
    values = {name: attribute.default for name, attribute in kind.attributes.items()} | create.field_values
    for paths in get_candidate_keys(kind):
        key = {path.field: values.get(path.field) for path in paths}
        if None not in key.values():
            is_part_of_identity = key.keys() <= create.identity.keys()
            return [key] if is_part_of_identity else [key, create.identity]
    return [create.identity]


# Deletes


class DeleteCheck:
    """Compares the executed deletes of one valid plan with the destination (ADR 0030)."""

    def __init__(
        self, artifact: PlanArtifact, schema: DestinationSchema, reader: NodeReader, history: RunHistory
    ) -> None:
        self._artifact = artifact
        self._schema = schema
        self._reader = reader
        self._history = history
        self._removed = collect_removed(artifact.operations)
        self._last_link_writes: dict[tuple[str | None, str], str] = {}
        """The id of the last operation that writes each relationship, by node id and field."""
        for operation in artifact.operations:
            for reference in operation.relationships or ():
                self._last_link_writes[operation.destination_id, reference.field] = operation.operation_id

    async def check_plan(self) -> list[Finding]:
        """Return the findings for all remaining deletes, assuming that updates drop the links that are in their way."""
        remaining = self._artifact.operations[self._history.done :]
        deletes = [operation for operation in remaining if operation.is_executed_delete]
        graph = await self._read(deletes)
        for links in list(graph.links.values()):
            graph.remove_links([link for link in links if self._will_write(link)])
        findings = []
        for operation in deletes:
            if operation.operation_id not in self._history.in_doubt:  # Otherwise the server may still be deleting it.
                findings += self._check(operation, graph)
            for removed in operation.cascade or ():  # Later deletes will find these objects gone.
                graph.remove_links(graph.links[removed.id])
        return findings

    async def check_next(self, operation: PlannedOperation) -> list[Finding]:
        """Return the findings for a delete that is about to be sent."""
        graph = await self._read([operation])
        if operation.operation_id in self._history.in_doubt and not graph.objects:
            return []  # The earlier attempt has removed everything.
        return self._check(operation, graph)

    async def _read(self, deletes: Sequence[PlannedOperation]) -> DeleteGraph:
        members = []
        for operation in deletes:
            members += [PeerPointer(removed.kind, removed.id) for removed in operation.cascade or ()]
        return await read_graph(self._reader, self._schema, members)

    def _will_write(self, link: Link) -> bool:
        operation_id = self._last_link_writes.get((link.holder.id, link.field))
        return operation_id is not None and not self._history.has_success(operation_id)

    def _check(self, operation: PlannedOperation, graph: DeleteGraph) -> list[Finding]:
        findings = list(self._compare(operation, graph))
        if not findings:
            return []
        origin = self._artifact.describe_origin(operation).rstrip(".")
        if not origin:
            return findings
        return [finding.model_copy(update={"checked": f"{finding.checked} ({origin})"}) for finding in findings]

    def _compare(self, operation: PlannedOperation, graph: DeleteGraph) -> Iterator[Finding]:
        label = format_object(operation.kind, operation.identity)
        if operation.target not in graph.objects:
            yield _report_missing(label, operation.target)
            return
        members = set(graph.get_cascade(operation.target))
        for node_id in sorted(members & graph.refused.keys()):
            reason = f"{graph.get_label(node_id)} {graph.refused[node_id]}"
            yield from RefusalError(
                f"{reason}.",
                checked=f"the delete of {label}",
                expected="objects that can be deleted from this branch",
                found=reason,
                next_action="create a new plan for this branch",
                remedy=Remedy.REPLAN,
            ).findings

        changes = self._list_cascade_changes(operation, graph, members)
        for change in changes:
            message = f"The delete of {label} would not do what was reviewed."
            yield _report_stale(
                message, checked=f"the delete of {label}", expected="the reviewed cascade", found=change
            )
        for reviewed in operation.cascade or ():
            current = graph.objects.get(reviewed.id)
            if current is not None:
                yield from _compare_values(reviewed, current)
                if not changes:  # Otherwise the changes above already name these links, and more clearly.
                    yield from self._compare_links(reviewed, current)

    def _list_cascade_changes(self, operation: PlannedOperation, graph: DeleteGraph, members: set[str]) -> list[str]:
        """Describe how the objects that the delete would remove now, ``members``, differ from the reviewed ones."""
        reviewed = {removed.id: removed for removed in operation.cascade or ()}
        changes = [f"it also removes {graph.get_label(node_id)}" for node_id in sorted(members - reviewed.keys())]
        changes += [f"it no longer removes {_label(item)}" for item in reviewed.values() if item.id not in members]
        written = members.intersection(self._history.node_ids.values())  # A create can upsert an existing node.
        changes += [f"this run has written {graph.get_label(node_id)}" for node_id in sorted(written)]
        for link in graph.find_references(members):
            goes_anyway = link.holder.id in self._removed or self._will_write(link)
            if not goes_anyway and not self._is_reviewed_loss(link, reviewed.get(link.peer.id)):
                changes.append(graph.describe_link(link))
        return [f"that {change}" for change in changes]

    def _is_reviewed_loss(self, link: Link, removed: RemovedObject | None) -> bool:
        """Return whether the plan lists an optional link with the deleted object, and means to drop it that way."""
        end = self._schema.kinds[link.holder.kind].relationships[link.field]
        reverse = self._schema.find_reverse(end, link.peer.kind)
        if removed is None or reverse is None or not end.optional:
            return False
        is_listed = link.holder.id in removed.links.get(reverse.name, {})
        return is_listed and (link.holder.id, link.field) not in self._last_link_writes

    def _compare_links(self, reviewed: RemovedObject, current: RemovedObject) -> Iterator[Finding]:
        """Report changed links, except those that the plan drops by deleting the peer or by writing its end."""
        for name, relationship in sorted(self._schema.kinds[current.kind].relationships.items()):
            before, now = reviewed.links.get(name, {}), current.links.get(name, {})  # Peer kinds by node id.
            for peer in sorted(now.keys() - before.keys()):
                yield _report_changed(reviewed, name, expected="no new peer", found=f"{now[peer]} {peer}")
            for peer in sorted(before.keys() - now.keys() - self._removed.keys()):
                reverse = self._schema.find_reverse(relationship, before[peer])
                is_dropped_by_plan = reverse is not None and (peer, reverse.name) in self._last_link_writes
                if not is_dropped_by_plan:
                    yield _report_changed(reviewed, name, expected=f"{before[peer]} {peer}", found="no such peer")


def _compare_values(reviewed: RemovedObject, current: RemovedObject) -> Iterator[Finding]:
    # Of a password, only the fact that it is set is known (G12).
    before = reviewed.values | dict.fromkeys(reviewed.secrets, "a password")
    now = current.values | dict.fromkeys(current.secrets, "a password")
    for name in sorted(before | now):
        if not same_bytes(before.get(name), now.get(name)):
            expected = f"{format_value(before.get(name))} (observed)"
            found = f"{format_value(now.get(name))} (current)"
            yield _report_changed(reviewed, name, expected=expected, found=found)


def _report_changed(removed: RemovedObject, name: str, *, expected: str, found: str) -> Finding:
    subject = f"{name} of {_label(removed)}"
    message = f"The {subject}, which the plan deletes, has changed since planning."
    return _report_stale(message, checked=subject, expected=expected, found=found)


def _label(removed: RemovedObject) -> str:
    return format_object(removed.kind, removed.identity)
