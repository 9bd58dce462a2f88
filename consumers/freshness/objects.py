"""The ``objects`` check: each field to be written must still have its observed or its desired value (ADR 0028)."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Container, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from consumers.freshness.errors import FieldChangedError, ObjectDeletedError, ObjectExistsError
from ledger.core.errors import Finding
from ledger.core.schema import PROFILES_FIELD, TEMPLATE_FIELD, DestinationSchema, Kind
from ledger.infrahub.nodes import NodeLookup, get_pointers, is_readable, is_unset
from ledger.infrahub.objects import NodeReader, ObservedObject
from ledger.plan.canonical import Identity, canonical_operation_id
from ledger.plan.describe import SecretFields, format_field, format_object, is_reference
from ledger.plan.model import PlannedOperation, collect_removed, group_steps, merge_steps
from ledger.plan.read import PlanArtifact
from ledger.plan.validation.keying import get_candidate_keys

_CHUNK_SIZE = 2_000
"""The number of operations that are in memory at a time."""


@dataclass(slots=True)
class Target:
    """An object that a pending operation writes.

    Attributes:
        desired: The final value of each readable field that is written.
        node_id: The node to update or, for a create, a node that already has its key.
        node: The current state of that node, unless it was deleted.
    """

    operation: PlannedOperation
    desired: dict[str, Any]
    node_id: str | None
    node: ObservedObject | None = None


class _OwnWrites:
    """The effects that a run's attempted operations can have on fields that it writes later."""

    def __init__(self, schema: DestinationSchema, stepped: Container[str], updated_fields: Container[str]) -> None:
        self._schema = schema
        self._stepped = stepped
        self._link_identifiers = {
            link.identifier
            for kind in schema.kinds.values()
            for link in kind.relationships.values()
            if link.name in updated_fields
        }
        self._values: dict[tuple[str, str], Any] = {}
        self._links: set[tuple[str | None, str | None]] = set()
        self._profile_fields: set[str] = set()
        self._reprofiled: set[str] = set()
        self._templated: set[str] = set()

    def add(self, operation: PlannedOperation, node_id: str | None) -> None:
        """Record an operation that has succeeded or whose outcome is unknown."""
        values, kind = operation.field_values, self._schema.kinds[operation.kind]
        if operation.target in self._stepped:
            # Keep the first value, because the last one is the desired value.
            for name, value in values.items():
                self._values.setdefault((operation.target, name), value)
        identifiers = {kind.relationships[item.field].identifier for item in operation.relationships or ()}
        self._links.update((node_id, identifier) for identifier in identifiers & self._link_identifiers)
        if operation.kind.startswith("Profile"):
            self._profile_fields.update(operation.cascade[0].values if operation.cascade else values)
        if PROFILES_FIELD in values:
            self._reprofiled.add(operation.target)
        if operation.action == "create" and values.get(TEMPLATE_FIELD):
            self._templated.add(operation.operation_id)

    def get_values(self, operation: PlannedOperation, name: str) -> list[Any]:
        """Return the value that an earlier step gave to a field, if any."""
        key = operation.target, name
        return [self._values[key]] if key in self._values else []

    def wrote_link(self, node_id: str | None, identifier: str | None) -> bool:
        """Return whether the run wrote a node's end of the relationship with this identifier."""
        return (node_id, identifier) in self._links

    def changed_profile(self, operation: PlannedOperation, name: str) -> bool:
        """Return whether the run may have changed the value that a field gets from a profile."""
        reassigned = not self._profile_fields.isdisjoint((name, "profile_priority", "related_nodes"))
        return reassigned or operation.target in self._reprofiled

    def is_templated(self, kind: str, identity: Identity) -> bool:
        """Return whether the run created this object, or one of its parents, from a template."""
        parents = filter(is_reference, identity.values())
        return bool(self._templated) and (
            canonical_operation_id("create", kind, identity) in self._templated
            or any(self.is_templated(parent["peer_kind"], parent["identity"]) for parent in parents)
        )


class ObjectCheck:
    """Compares the pending operations of one run with the destination.

    Args:
        artifact: A verified plan whose operations are valid for ``schema``.
        schema: The destination's schema.
        reader: The destination. Its errors propagate.
        node_ids: The node id of each applied operation, by operation id. The run keeps it up to date.
        in_doubt: The ids of the operations whose outcome is unknown. The run keeps it up to date.
    """

    def __init__(
        self,
        artifact: PlanArtifact,
        schema: DestinationSchema,
        reader: NodeReader,
        *,
        node_ids: Mapping[str, str],
        in_doubt: Container[str] = (),
    ) -> None:
        self.operations = artifact.operations
        self.schema = schema
        self._partial_updates = artifact.manifest.partial_updates
        self._reader = reader
        self._node_ids = node_ids
        self._in_doubt = in_doubt
        self._steps = group_steps(artifact.operations)
        self._removed = collect_removed(artifact.operations)
        self._updated_ids: dict[str, str] = {}
        self._observed: dict[str, dict[str, Any]] = {}
        self._observed_peer_ids: dict[tuple[str, str], list[str]] = {}
        for line in artifact.coverage or ():
            if line.action != "update" or line.operation_id is None or line.destination_id is None:
                continue
            node_id = self._updated_ids[line.operation_id] = line.destination_id
            self._observed.setdefault(node_id, {}).update(
                {name: item.observed for name, item in line.differences.items()}
            )
            for name, ids in line.peer_ids.items():
                self._observed_peer_ids[node_id, name] = [peer for peer in ids if peer not in self._removed]
        fields = {name for values in self._observed.values() for name in values}
        fields.update(name for steps in self._steps.values() for step in steps for name in step.field_values)
        self._own = _OwnWrites(schema, self._steps, fields)
        self._position = 0
        self._expected_counts: Counter[str] = Counter()

    async def check(self, start: int, stop: int | None = None) -> list[Finding]:
        """Return the stale fields of the operations from ordinal ``start``, the first that has not succeeded.

        Call it once without ``stop``, and then for each batch of the run.
        """
        self._advance(start)
        findings: list[Finding] = []
        lookup = self.create_lookup()
        for operations in self.iter_chunks(start, stop):
            writes = [operation for operation in operations if operation.action != "delete"]
            absent = await self._count_kinds(writes, is_recheck=stop is not None)
            writes = [operation for operation in writes if operation.action != "create" or operation.kind not in absent]
            findings += await self._compare(lookup, await self.read_targets(lookup, writes))
        return list(dict.fromkeys(findings))  # An operation and its step report the same field.

    async def find_misnamed(self) -> list[str]:
        """Return the objects to update or delete whose node does not have the identity that a review shows."""
        lookup, secrets, misnamed = self.create_lookup(), SecretFields(self.schema), []
        for operations in self.iter_chunks(0):
            named = [(item.kind, item.destination_id, item.identity) for item in operations if item.destination_id]
            named += [(node.kind, node.id, node.identity) for item in operations for node in item.cascade or ()]
            nodes = await lookup.read(named)
            fields = [
                (nodes[node_id], identity, name)
                for kind, node_id, identity in named
                for name in identity.keys() - self._observed.get(node_id, {}).keys()
                if node_id in nodes and is_readable(self.schema.kinds[kind], name)
            ]
            await lookup.resolve(identity[name] for _, identity, name in fields)
            # The first lookup knows the plan's renames, and the second finds the peers that the plan deletes.
            fields = [(node, key, name) for node, key, name in fields if not lookup.matches(node, name, key[name])]
            current = NodeLookup(self._reader, self.schema)
            await current.resolve(identity[name] for _, identity, name in fields)
            misnamed += [
                f"{format_object(node.kind, identity, secrets=secrets)} (node {node.id})"
                for node, identity, name in fields
                if not current.matches(node, name, identity[name])
            ]
        return list(dict.fromkeys(misnamed))

    def create_lookup(self) -> NodeLookup:
        """Return a lookup that knows the plan's objects by the identities that the plan gives them."""
        return NodeLookup(self._reader, self.schema, self._get_known_id, changing=self._observed, removed=self._removed)

    def iter_chunks(self, start: int, stop: int | None = None) -> Iterator[Sequence[PlannedOperation]]:
        """Yield the operations between two ordinals, a limited number at a time."""
        end = len(self.operations) if stop is None else stop
        return (self.operations[first : min(first + _CHUNK_SIZE, end)] for first in range(start, end, _CHUNK_SIZE))

    async def read_targets(self, lookup: NodeLookup, operations: Sequence[PlannedOperation]) -> list[Target]:
        """Return the current state of the objects that some creates and updates write."""
        targets = [
            Target(item, self._get_desired(item), item.destination_id or self._node_ids.get(item.created_by or ""))
            for item in operations
            if item.created_by is None or item.created_by in self._node_ids  # Otherwise its create stands for it.
        ]
        creates = [target for target in targets if target.operation.action == "create"]
        keys = [(item, key) for item in creates for key in _list_keys(item.operation, self._get_kind(item))]
        found = await lookup.find([(target.operation.kind, key) for target, key in keys])
        for (target, _), ids in zip(keys, found, strict=True):
            target.node_id = target.node_id or next(iter(ids), None)
        nodes = await lookup.read((item.operation.kind, item.node_id, item.desired) for item in targets if item.node_id)
        for target in targets:
            node = nodes.get(target.node_id or "")
            target.node = self._omit_removed_peers(node) if node and self._removed else node
        return targets

    def _omit_removed_peers(self, node: ObservedObject) -> ObservedObject:
        """Drop the links to nodes that the plan deletes, so that a field compares equal before and after the delete."""
        one = {name: None if peer and peer.id in self._removed else peer for name, peer in node.one.items()}
        many = {name: tuple(peer for peer in node.many[name] if peer.id not in self._removed) for name in node.many}
        return replace(node, one=one, many=many)

    def _advance(self, start: int) -> None:
        """Take note of the operations that have succeeded since the last check."""
        for operations in self.iter_chunks(self._position, start):
            for operation in (item for item in operations if not item.is_recorded_delete):
                self._own.add(operation, self._node_ids.get(operation.operation_id))
                if operation.action == "create" and operation.kind in self._expected_counts:
                    self._expected_counts[operation.kind] += 1
                removed = (item.kind for item in operation.cascade or ())
                self._expected_counts.subtract(kind for kind in removed if kind in self._expected_counts)
        self._position = start

    async def _count_kinds(self, operations: Sequence[PlannedOperation], *, is_recheck: bool) -> Collection[str]:
        """Return the kinds in which there is no need to search for the objects to be created.

        A search by a composite key also returns siblings, which would make a large first load quadratic. It is
        therefore repeated only if the kind has gained or lost objects other than those that the run created.
        """
        creates = [operation for operation in operations if operation.action == "create"]
        kinds = {operation.kind for operation in creates if not is_recheck or len(operation.identity) > 1}
        counts = await self._reader.counts(sorted(kinds))
        if is_recheck:
            return {kind for kind, count in counts.items() if count == self._expected_counts[kind]}
        for kind, count in counts.items():
            self._expected_counts.setdefault(kind, count)
        return {kind for kind, count in counts.items() if count == 0}

    def _get_known_id(self, kind: str, identity: Identity) -> str | None:
        updated = self._updated_ids.get(canonical_operation_id("update", kind, identity))
        return updated or self._node_ids.get(canonical_operation_id("create", kind, identity))

    def _get_kind(self, target: Target) -> Kind:
        return self.schema.kinds[target.operation.kind]

    def _get_desired(self, operation: PlannedOperation) -> dict[str, Any]:
        kind = self.schema.kinds[operation.kind]
        unsent = (operation.payload or {}).keys() & kind.relationships.keys()  # P88
        if operation.action == "update" and self._partial_updates:
            unsent |= operation.identity.keys() - self._observed.get(operation.target, {}).keys()
        values = merge_steps(operation, self._steps.get(operation.target, ())).field_values
        return {name: value for name, value in values.items() if name not in unsent and is_readable(kind, name)}

    def _get_observed(self, target: Target, name: str) -> Any:
        """Return a field's value at planning. A plan that sends unchanged fields does not list them as differences."""
        node_id = target.operation.destination_id
        return None if node_id is None else self._observed.get(node_id, {}).get(name, target.desired[name])

    def _get_baseline(self, target: Target, name: str) -> Any:
        """Return the observed value, with peers by node id if the plan has those, because a peer can be renamed."""
        ids = self._observed_peer_ids.get((target.operation.target, name))
        return self._get_observed(target, name) if ids is None else [{"destination_id": peer} for peer in ids]

    def _list_expected(self, target: Target, name: str) -> list[Any]:
        return [self._get_baseline(target, name), target.desired[name], *self._own.get_values(target.operation, name)]

    async def _compare(self, lookup: NodeLookup, targets: Sequence[Target]) -> list[Finding]:
        for target in targets:
            if target.operation.operation_id in self._in_doubt:
                self._own.add(target.operation, target.node_id)
        changed = [
            (target, target.node, name)
            for target in targets
            if target.node and not self._own.is_templated(target.operation.kind, target.operation.identity)
            for name in sorted(target.desired)
            if not lookup.matches(target.node, name, self._get_baseline(target, name))
        ]
        links = [(target, name) for target, node, name in changed if name not in node.attributes]
        await lookup.resolve(value for target, name in links for value in self._list_expected(target, name))
        stale = [item for item in changed if not self._is_expected(lookup, *item)]
        values = await lookup.describe([(node, name) for _, node, name in stale])
        findings = [finding for target in targets for finding in self._check_existence(target)]
        for (target, _, name), current in zip(stale, values, strict=True):
            findings += self._report_field(target, name, current)
        return findings

    def _is_expected(self, lookup: NodeLookup, target: Target, node: ObservedObject, name: str) -> bool:
        """Return whether a field has its observed or desired value, or differs only through the run's own writes."""
        expected = self._list_expected(target, name)
        if any(lookup.matches(node, name, value) for value in expected):
            return True
        reprofiled = self._own.changed_profile(target.operation, name)
        if name in node.attributes:
            return reprofiled and is_unset(node, name)
        if reprofiled and name in self.schema.find_suppliable_fields(node.kind, [PROFILES_FIELD]):
            return True
        # Both ends of a link agree in a plan, so a write to the other end moves this one towards its desired value.
        identifier = self._get_kind(target).relationships[name].identifier
        current: set[str | None] = {peer.id for peer in get_pointers(node, name)}
        pending = current ^ lookup.get_peer_ids(target.desired[name])
        in_doubt = target.operation.operation_id in self._in_doubt and name in node.many
        return any(
            all(peer not in pending and (in_doubt or self._own.wrote_link(peer, identifier)) for peer in current ^ ids)
            for ids in map(lookup.get_peer_ids, expected)
        )

    def _check_existence(self, target: Target) -> Sequence[Finding]:
        """Report a deleted node, or an existing one for which the destination would reject the create."""
        operation, node = target.operation, f"node {target.node_id}"
        if operation.action == "update" and target.node is None:
            return ObjectDeletedError(checked=self._get_label(target), expected=node, found="no such node").findings
        is_foreign = operation.action == "create" and target.node and operation.operation_id not in self._in_doubt
        if is_foreign and self._get_kind(target).keyed_by_constraint_alone:
            return ObjectExistsError(checked=self._get_label(target), expected="no object", found=node).findings
        return ()

    def _report_field(self, target: Target, name: str, current: Any) -> Sequence[Finding]:
        def show(value: Any) -> str:
            return format_field(target.operation.kind, name, value, secrets=SecretFields(self.schema))

        is_create = target.operation.action == "create"
        observed = "no object" if is_create else show(self._get_observed(target, name))
        return (ObjectExistsError if is_create else FieldChangedError)(
            checked=f"{name} of {self._get_label(target)}",
            expected=f"{observed} (observed) or {show(target.desired[name])} (desired)",
            found=f"{show(current)} (current)",
        ).findings

    def _get_label(self, target: Target) -> str:
        return format_object(target.operation.kind, target.operation.identity, secrets=SecretFields(self.schema))


def _list_keys(create: PlannedOperation, kind: Kind) -> list[Mapping[str, Any]]:
    """Return the values by which the destination, and then the source, would recognise the object of a create."""
    values = {name: item.default for name, item in kind.attributes.items()} | create.field_values
    for paths in get_candidate_keys(kind):
        key = {path.field: values.get(path.field) for path in paths}
        if None not in key.values():
            return [key] if key.keys() <= create.identity.keys() else [key, create.identity]
    return [create.identity]
