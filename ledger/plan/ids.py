"""The three kinds of id in a plan. All are text, so only their types keep them apart.

An update of device sw1 has the operation id ``op_5e1f…`` and writes the node ``18a3…``, which is also its target. A
create has no node yet, so its target is its operation id.
"""

from typing import NewType

NodeId = NewType("NodeId", str)
"""Infrahub's id of an object."""

OperationId = NewType("OperationId", str)
"""The id of one operation. An object that is written in steps has several."""

TargetId = NewType("TargetId", str)
"""The name of a change, by which dependencies, claims and decisions refer to it."""


def get_node_target(node_id: NodeId) -> TargetId:
    """Return the target of a change to an existing object."""
    return TargetId(node_id)


def get_create_target(create_id: OperationId) -> TargetId:
    """Return the target of the change that creates an object. For other operations, see ``PlannedOperation.target``."""
    return TargetId(create_id)
