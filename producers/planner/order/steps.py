"""Build the extra operations that break a dependency cycle between writes.

A *draft* is the planned create or update of one object. If drafts wait for each other, one draft is *split* into two
operations. The main operation leaves out a field, and a later *step* writes that *deferred* field. The ``graph`` module
puts these operations in order.

For example, a new device refers to its primary address, the address refers to a new interface, and the interface refers
to the device. The device's primary address is the only optional link, so it is deferred::

    1. Create the device, without the address.
    2. Create the interface.
    3. Create the address.
    4. Step: set the device's primary address.

If another write needs the old value of the deferred field, the main operation removes that value. For example, devices
sw1 and sw2 swap their unique serial numbers, 1 and 2::

    1. Set the serial of sw1 to null.
    2. Set the serial of sw2 to 1.
    3. Step: set the serial of sw1 to 2.

A key cannot be set to null. If sw1 and sw2 swap their names, sw1 therefore gets a temporary name first::

    1. Temporary rename: rename "sw1" to "sw2-1f3c9e02".
    2. Rename "sw2" to "sw1".
    3. Rename "sw2-1f3c9e02" to "sw2".

Two cables cannot exchange their ports in this way if the schema makes their ends mandatory. One of them must move to a
free port first.
"""

from collections.abc import Sequence, Set
from dataclasses import dataclass, replace
from typing import NamedTuple

from ledger.core.schema import TEMPLATE_FIELD
from ledger.plan.model import PlannedOperation
from ledger.plan.values import check_value
from producers.planner.extract.records import ObjectRef
from producers.planner.model import Draft, Matches, PlanningContext
from producers.planner.order.tiers import Edge, assign_tiers
from producers.planner.writes.links import list_link_changes
from producers.planner.writes.operations import build_operation
from producers.planner.writes.preconditions import Preconditions
from producers.planner.writes.unique import UniqueValue

# Deferred fields


@dataclass(frozen=True, slots=True)
class Split:
    """A draft as two operations. ``main`` keeps the draft's id, and ``step`` writes the ``deferred`` fields.

    Attributes:
        null_values: The object's unique values between the two operations, while the deferred attributes are null.
        keeps_old_links: Whether a deferred relationship keeps its old peers until the step.
    """

    deferred: Set[str]
    main: PlannedOperation
    step: PlannedOperation
    null_values: Sequence[UniqueValue]
    keeps_old_links: bool


def can_defer(context: PlanningContext, preconditions: Preconditions, draft: Draft, name: str) -> bool:
    """Return whether Infrahub accepts the state that :func:`split_draft` leaves until a step writes a field."""
    if name in context.mapping.kinds[draft.row.kind].identifiers:
        return False
    if name in draft.desired.values:
        return preconditions.unique_values.can_be_null(draft, name)
    if preconditions.unique_values.is_constrained(draft.row.kind, name):
        return False  # The state in between could collide, and only attributes are checked for that.

    relationship = draft.desired.kind.relationships[name]
    if draft.node is None:  # A new object has no peers in between. Only its create copies a template.
        return relationship.optional and name != TEMPLATE_FIELD
    if not _must_unlink_early(preconditions, draft, name):  # It stays as it is.
        return True
    # In between, it has only the peers that stay. Those must be enough, and no other peer may require the link.
    minimum = max(relationship.min_count, 0 if relationship.optional else 1)
    has_enough_peers = len(draft.list_staying_peers(name)) >= minimum
    return has_enough_peers and all(change.peer_end.optional for change in list_link_changes(context, draft, name))


def split_draft(
    context: PlanningContext, matches: Matches, preconditions: Preconditions, draft: Draft, deferred: Set[str]
) -> Split:
    """Split a draft into its main operation and a step. :func:`can_defer` must hold for the ``deferred`` fields."""
    interim = draft.desired  # The object between the two operations.
    nulled = []
    omitted = []
    for name in deferred:
        if name in draft.desired.values:  # An attribute releases its unique value by becoming null.
            interim = interim.with_field(name, None)
            nulled.append(name)
        elif _must_unlink_early(preconditions, draft, name):
            # This write does not wait for the peers' renames, so their new names may still belong to other nodes.
            staying = tuple(matches.name_peer(peer) for peer in draft.list_staying_peers(name))
            interim = interim.with_field(name, staying)
        else:
            omitted.append(name)
    main_fields = [name for name in draft.changed if name not in omitted]
    return Split(
        deferred=deferred,
        main=build_operation(interim, main_fields, context.schema),
        step=build_operation(draft.desired, deferred, context.schema, step=1),
        null_values=preconditions.unique_values.list_values_if_null(draft, nulled),
        keeps_old_links=bool(omitted),
    )


def _must_unlink_early(preconditions: Preconditions, draft: Draft, name: str) -> bool:
    return draft.node is not None and (draft.desired.id, name) in preconditions.ends_to_unlink_early


# Keys that are swapped


class TemporaryRename(NamedTuple):
    """An ``operation`` that gives the object of ``draft`` a temporary name, so that ``key_taker`` can take its key."""

    draft: Draft
    operation: PlannedOperation
    key_taker: Draft


def find_temporary_renames(
    context: PlanningContext, preconditions: Preconditions, drafts: Sequence[Draft]
) -> list[TemporaryRename]:
    """Return a temporary rename for each cycle of drafts that take each other's keys, if the schema allows one.

    An object that is in several cycles may appear several times, with the same operation.
    """
    waiting: dict[str, Draft] = {draft.operation_id: draft for draft in drafts if draft in preconditions.awaited_writes}
    key_graph = {vertex: list_key_edges(context, preconditions, draft) for vertex, draft in waiting.items()}
    renames = []
    for cycle in assign_tiers(key_graph).cycles:
        first, last = waiting[cycle[0]], waiting[cycle[-1]]  # Each waits for the next, and the last for the first.
        operation = _build_temporary_rename(context, first)
        if operation is not None:
            renames.append(TemporaryRename(first, operation, key_taker=last))
    return renames


def list_key_edges(context: PlanningContext, preconditions: Preconditions, draft: Draft) -> list[Edge]:
    """Return an edge to each write that must release a part of a draft's new key."""
    identifiers = context.mapping.kinds[draft.row.kind].identifiers
    awaited = preconditions.awaited_writes.get(draft, ())
    return [Edge(releaser.operation_id, name) for name, releaser in awaited if name in identifiers]


def _build_temporary_rename(context: PlanningContext, draft: Draft) -> PlannedOperation | None:
    """Return a write that appends part of the node's id to its new name, or None if the schema does not allow that."""
    item, ref = draft.desired, draft.row.ref
    changed_attributes = item.values.keys() & set(draft.changed)
    for name in sorted(changed_attributes & ref.identity.keys()):
        attribute = item.kind.attributes[name]
        temporary = f"{item.values[name]}-{item.id[-8:]}"
        if attribute.traits.can_hold_name and not list(check_value(attribute, temporary)):
            row = replace(draft.row, ref=ObjectRef.build(ref.kind, {**ref.identity, name: temporary}))
            renamed = replace(item.with_field(name, temporary), row=row)
            # The plan format marks every extra operation as step 1. The temporary name gives this one its own id.
            return build_operation(renamed, (), context.schema, step=1)
    return None
