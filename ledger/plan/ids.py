"""Define a separate type for each of the three ids in a plan, so that the type checker can tell them apart.

* A *node id*, such as ``18a3…``, identifies an object in Infrahub.
* An *operation id*, such as ``op_5e1f…``, identifies one create, update or delete.
* A *target* identifies the object that a change applies to, whether or not the object exists yet. For an existing
  object, the target is the node id. A new object has no node id yet, so its target is the id of the create operation.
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


def is_new_object(object_id: str) -> bool:
    """Return whether a text stands for an object without a node id: as a create's target, or by kind and identity."""
    return object_id.startswith("op_") or object_id.endswith("}")
