"""Look up the values that the planner saw in Infrahub when it created a plan.

These *observed* values are stored in the plan's coverage report, a file with one line for each object that the planner
considered. For example, if a plan changes an interface's MTU from 1500 to 9000, the observed values of that interface
are ``{"mtu": 1500}``.
"""

from collections.abc import KeysView
from typing import Any

from consumers.writer.history import RunHistory
from ledger.core.schema import DestinationSchema
from ledger.infrahub.nodes import NodeLookup, NodeReader
from ledger.plan.canonical import Identity, canonical_operation_id
from ledger.plan.model import collect_removed
from ledger.plan.read import PlanArtifact


class Observations:
    """The existing nodes that a plan changes.

    Attributes:
        values: The values that the plan replaces, by node id and field. Peers are given by their names.
        removed: The objects that the plan deletes, by node id.
    """

    def __init__(self, artifact: PlanArtifact) -> None:
        self.values: dict[str, dict[str, Any]] = {}
        self._peer_ids: dict[tuple[str | None, str], list[str]] = {}  # By node id and field, without ``removed``.
        self.removed = collect_removed(artifact.operations)
        self._nodes_by_update: dict[str | None, str] = {}  # By operation id.
        for line in artifact.coverage or ():
            node_id = line.destination_id
            if line.action != "update" or node_id is None:
                continue
            self._nodes_by_update[line.operation_id] = node_id
            values = self.values.setdefault(node_id, {})
            values.update({name: difference.observed for name, difference in line.differences.items()})
            for name, peers in line.peer_ids.items():
                self._peer_ids[node_id, name] = [peer for peer in peers if peer not in self.removed]

    def get_changed_fields(self, node_id: str | None) -> KeysView[str]:
        """Return the fields that the plan changes on an existing node. A new object has no id, and no such fields."""
        return self.values.get(node_id or "", {}).keys()

    def get_value(self, node_id: str | None, name: str, desired: Any) -> Any:
        """Return the value that a field had at planning time.

        The value is None for a new object, and ``desired`` if the plan does not change the field.
        """
        return None if node_id is None else self.values.get(node_id, {}).get(name, desired)

    def get_comparable_value(self, node_id: str | None, name: str, desired: Any) -> Any:
        """Return :meth:`get_value`, but with peers as node ids if the plan has the ids, because names can change."""
        peer_ids = self._peer_ids.get((node_id, name))
        if peer_ids is None:
            return self.get_value(node_id, name, desired)
        return [{"destination_id": peer_id} for peer_id in peer_ids]

    def create_lookup(self, reader: NodeReader, schema: DestinationSchema, history: RunHistory) -> NodeLookup:
        """Return a lookup that finds objects by the names that they have once the plan is applied."""

        def get_known_id(kind: str, identity: Identity) -> str | None:
            updated = self._nodes_by_update.get(canonical_operation_id("update", kind, identity))
            return updated or history.node_ids.get(canonical_operation_id("create", kind, identity))

        return NodeLookup(reader, schema, get_known_id, changing=self.values, removed=self.removed)
