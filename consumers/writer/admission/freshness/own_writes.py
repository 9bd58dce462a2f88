"""Track the side effects of a run's writes on objects that the run will write later.

For example, setting a device's rack also changes the rack's list of devices. Before the run writes that list, the
writer checks whether the list has changed since planning. That check must not mistake the side effect for a manual
edit.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Any

from consumers.writer.admission.freshness.observations import Observations
from consumers.writer.history import RunHistory
from ledger.core.schema import PROFILES_FIELD, TEMPLATE_FIELD, DestinationSchema
from ledger.plan.canonical import Identity, canonical_operation_id
from ledger.plan.describe import is_reference
from ledger.plan.ids import TargetId
from ledger.plan.model import PlannedOperation

_Steps = Mapping[TargetId, Sequence[PlannedOperation]]


class OwnWrites:
    """Tracks the side effects of a run's operations.

    Each type of side effect has one method to record it and one method to query it. Objects are identified by
    ``PlannedOperation.target``, which is the same for all operations on one object.
    """

    def __init__(self, schema: DestinationSchema, observations: Observations, steps: _Steps) -> None:
        """Start with no recorded writes. ``steps`` has the later updates of each object that is written repeatedly."""
        self._schema = schema
        self._steps = steps
        self._updated_identifiers = _collect_updated_identifiers(schema, observations, steps)
        self._applied_count = 0
        self._growth: Counter[str] = Counter()  # The objects created, less those deleted, by kind.
        self._first_values: dict[tuple[str, str], Any] = {}  # By target and field.
        self._written_ends: set[tuple[str | None, str | None]] = set()  # Node id and relationship identifier.
        self._changed_profile_fields: set[str] = set()
        self._targets_with_new_profiles: set[str] = set()
        self._templated_create_ids: set[str] = set()

    def catch_up(self, operations: Sequence[PlannedOperation], history: RunHistory) -> None:
        """Record the ``operations`` that have been applied since the last call."""
        for operation in operations[self._applied_count : history.done]:
            if not operation.is_recorded_delete:
                self.add_attempted(operation, history.node_ids.get(operation.operation_id))
                self._record_growth(operation)
        self._applied_count = history.done

    def add_attempted(self, operation: PlannedOperation, node_id: str | None) -> None:
        """Record an operation that may have been written. A repeat has no effect."""
        self._record_step(operation)
        self._record_links(operation, node_id)
        self._record_profiles(operation)
        self._record_template(operation)

    # Sizes: creates and deletes change the number of objects of a kind.

    def _record_growth(self, operation: PlannedOperation) -> None:
        if operation.action == "create":
            self._growth[operation.kind] += 1
        for removed in operation.cascade or ():
            self._growth[removed.kind] -= 1

    def subtract_from(self, sizes: Mapping[str, int]) -> dict[str, int]:
        """Return the number of objects that each kind would have without the run."""
        return {kind: size - self._growth[kind] for kind, size in sizes.items()}

    # Steps: between two writes of one object, a field has neither its observed nor its desired value.

    def _record_step(self, operation: PlannedOperation) -> None:
        if operation.target in self._steps:
            for name, value in operation.field_values.items():
                self._first_values.setdefault((operation.target, name), value)

    def get_intermediate_values(self, operation: PlannedOperation, name: str) -> list[Any]:
        """Return a list with the value of a field's first write, if any. The second write sets the desired value."""
        key = operation.target, name
        return [self._first_values[key]] if key in self._first_values else []

    # Links: writing one end also changes the peer's end, which has the same identifier.

    def _record_links(self, operation: PlannedOperation, node_id: str | None) -> None:
        for reference in operation.relationships or ():
            identifier = self._schema.kinds[operation.kind].relationships[reference.field].identifier
            if identifier in self._updated_identifiers:  # No check asks about any other, so this saves memory.
                self._written_ends.add((node_id, identifier))

    def wrote_link(self, node_id: str | None, identifier: str | None) -> bool:
        """Return whether the run wrote a node's end of the relationship with this identifier."""
        return (node_id, identifier) in self._written_ends

    # Profiles: changing a profile, or which profiles an object has, changes the values that the object inherits.

    def _record_profiles(self, operation: PlannedOperation) -> None:
        if PROFILES_FIELD in operation.field_values:
            self._targets_with_new_profiles.add(operation.target)
        if operation.kind.startswith("Profile"):
            # Deleting a profile removes all its values. The profile is the first object in the cascade.
            if operation.cascade:
                self._changed_profile_fields.update(operation.cascade[0].values, operation.cascade[0].secrets)
            else:
                self._changed_profile_fields.update(operation.field_values)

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


def _collect_updated_identifiers(
    schema: DestinationSchema, observations: Observations, steps: _Steps
) -> set[str | None]:
    """Return the identifiers of the relationships, on any kind, that have the same name as an updated field."""
    fields: set[str] = set()
    for values in observations.values.values():
        fields.update(values)
    for object_steps in steps.values():
        for step in object_steps:
            fields.update(step.field_values)

    identifiers: set[str | None] = set()
    for kind in schema.kinds.values():
        identifiers.update(end.identifier for end in kind.relationships.values() if end.name in fields)
    return identifiers
