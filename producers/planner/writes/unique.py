"""Tracks which object has each unique value, before and after a plan.

The :class:`UniqueValues` index is built from the destination's objects and the plan's writes and deletes. Suppose that
serial numbers are unique. Device A changes its serial number from 1 to 2, and device B changes its serial number from 2
to 3. The index records that device A *takes* the value 2, and that device B *releases* it. ``preconditions`` concludes
that device B must be updated first.

As in Infrahub, a null attribute counts as a value, so two nulls collide. Empty relationships never collide.
"""

from collections import defaultdict
from collections.abc import Callable, Collection, Sequence, Set
from functools import cache, partial
from typing import NamedTuple

from ledger.core.schema import DestinationSchema
from ledger.plan.canonical import canonical_json_text
from producers.planner.extract.destination import DestinationSide
from producers.planner.model import Draft, ObjectId, encode_node_field, encode_peer_ids

_NO_VALUE = encode_peer_ids(())
"""The text of a field that cannot collide: a relationship without a peer, or a field whose value is unknown."""


class Constraint(NamedTuple):
    """Fields whose combined values only one object of the kind or generic ``scope`` may have."""

    scope: str
    fields: tuple[str, ...]


class UniqueValue(NamedTuple):
    """A combination of values that only one object may have: the comparable text of each field of a constraint."""

    constraint: Constraint
    texts: tuple[str, ...]


def list_constraints(schema: DestinationSchema, name: str) -> list[Constraint]:
    """Return the human-friendly id of a kind, its uniqueness constraints, and those of its generics."""
    kind = schema.kinds[name]
    keys = [(name, kind.human_friendly_id)]
    for scope in (name, *kind.inherit_from):
        if scope in schema.kinds:
            keys += [(scope, key) for key in schema.kinds[scope].uniqueness_constraints]
    constraints = set()
    for scope, key in keys:
        fields = sorted({path.field for path in key})
        if fields:
            constraints.add(Constraint(scope, tuple(fields)))
    return sorted(constraints)


class UniqueValues:
    """The holders of each unique value before and after a plan. It does not change once it is built.

    Only an update or a delete releases a value, so constraints that neither touches are not indexed. Collisions of
    creates are found by ``checks.check_collisions``.
    """

    def __init__(
        self, schema: DestinationSchema, destination: DestinationSide, drafts: Sequence[Draft], deleted_ids: Set[str]
    ) -> None:
        self._get_constraints = cache(partial(list_constraints, schema))
        self._indexed = self._find_touched_constraints(destination, drafts, deleted_ids)
        self._before: dict[UniqueValue, list[ObjectId]] = defaultdict(list)
        self._after: dict[UniqueValue, list[ObjectId]] = defaultdict(list)
        if not self._indexed:
            return
        written_ids = {draft.desired.id for draft in drafts}
        for node in destination.nodes.values():
            for value in self._list_values(node.kind, partial(encode_node_field, node)):
                self._before[value].append(node.id)
                if node.id not in written_ids and node.id not in deleted_ids:
                    self._after[value].append(node.id)
        for draft in drafts:
            for value in self._list_final_values(draft):
                self._after[value].append(draft.desired.id)

    def is_constrained(self, kind: str, name: str) -> bool:
        """Return whether a field is part of any uniqueness constraint."""
        return any(name in constraint.fields for constraint in self._get_constraints(kind))

    def list_taken(self, draft: Draft) -> list[UniqueValue]:
        """Return the values that an object has after the plan, but not before."""
        values = self._list_final_values(draft)
        return [value for value in values if draft.desired.id not in self._before.get(value, ())]

    def get_final_holders(self, value: UniqueValue) -> Sequence[ObjectId]:
        """Return the objects that would have a value after the plan."""
        return self._after.get(value, ())

    def list_releasers(self, value: UniqueValue) -> list[ObjectId]:
        """Return the objects that give up a value."""
        final_holders = self.get_final_holders(value)
        return [holder for holder in self._before.get(value, ()) if holder not in final_holders]

    def list_values_if_null(self, draft: Draft, names: Collection[str]) -> list[UniqueValue]:
        """Return the values that an object would take if a write set some of its changed attributes to null."""
        values = self._list_final_values(draft, nulls=names)
        return [value for value in values if any(name in value.constraint.fields for name in names)]

    def can_be_null(self, draft: Draft, name: str) -> bool:
        """Return whether an update can set an attribute to null for a while, without colliding with another null."""
        attribute = draft.desired.kind.attributes.get(name)
        if draft.node is None or attribute is None or not attribute.optional or name in draft.operation.identity:
            return False
        values = self.list_values_if_null(draft, [name])
        return not any(value in self._before or value in self._after for value in values)

    def _find_touched_constraints(
        self, destination: DestinationSide, drafts: Sequence[Draft], deleted_ids: Set[str]
    ) -> set[Constraint]:
        touched: set[Constraint] = set()
        for draft in drafts:
            if draft.node is None:
                continue
            for constraint in self._get_constraints(draft.row.kind):
                if any(name in draft.changed for name in constraint.fields):
                    touched.add(constraint)
        for node_id in destination.nodes.keys() & deleted_ids:
            touched.update(self._get_constraints(destination.nodes[node_id].kind))
        return touched

    def _list_final_values(self, draft: Draft, nulls: Collection[str] = ()) -> list[UniqueValue]:
        return self._list_values(draft.row.kind, partial(_encode_final_field, draft, nulls))

    def _list_values(self, kind: str, encode_field: Callable[[str], str]) -> list[UniqueValue]:
        values = []
        for constraint in self._get_constraints(kind):
            if constraint in self._indexed:
                texts = tuple(map(encode_field, constraint.fields))
                if _NO_VALUE not in texts:
                    values.append(UniqueValue(constraint, texts))
        return values


def _encode_final_field(draft: Draft, nulls: Collection[str], name: str) -> str:
    """Return a field's text after a write that sends null for the changed attributes in ``nulls``."""
    if draft.node is not None and name not in draft.changed:
        return encode_node_field(draft.node, name)
    attribute = draft.desired.kind.attributes.get(name)
    if attribute is None:
        return encode_peer_ids(pointer.id for pointer in draft.links.get(name, ()))
    if attribute.read_only:  # The server computes it.
        return _NO_VALUE
    value = None if name in nulls else draft.desired.values.get(name)
    return canonical_json_text(attribute.default if value is None else value)
