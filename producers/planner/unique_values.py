"""Who holds each unique value before and after a plan.

Infrahub checks uniqueness at every write, so a value must be released before another object can take it. As in
Infrahub, a null attribute counts as a value.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Sequence, Set
from functools import cache, partial
from typing import NamedTuple

from ledger.core.schema import DestinationSchema
from ledger.plan.canonical import canonical_json_text
from producers.planner.extract.destination import DestinationSide
from producers.planner.extract.records import Node
from producers.planner.model import Draft, ObjectId, encode_node_field, encode_peer_ids


class Constraint(NamedTuple):
    """Fields whose combined values only one object of the kind or generic ``scope`` may have."""

    scope: str
    fields: tuple[str, ...]


class UniqueValue(NamedTuple):
    """A combination of values that only one object may hold: the comparable text of each field of a constraint."""

    constraint: Constraint
    texts: tuple[str, ...]


class UniqueValues:
    """The holders of the unique values that a plan can release.

    Only an update or a delete releases a value, so constraints that neither touches are not indexed. Collisions of
    creates are found by ``check_collisions``.
    """

    def __init__(
        self, schema: DestinationSchema, destination: DestinationSide, drafts: Sequence[Draft], removed: Set[str]
    ) -> None:
        self._get_constraints = cache(partial(list_constraints, schema))
        self._indexed = self._find_touched_constraints(destination, drafts, removed)
        self._before: dict[UniqueValue, list[ObjectId]] = defaultdict(list)
        self._after: dict[UniqueValue, list[ObjectId]] = defaultdict(list)
        if not self._indexed:
            return
        written = {draft.desired.id for draft in drafts}
        for node in destination.nodes.values():
            for value in self._list_current_values(node):
                self._before[value].append(node.id)
                if node.id not in written and node.id not in removed:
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
        final = self.get_final_holders(value)
        return [holder for holder in self._before.get(value, ()) if holder not in final]

    def list_cleared(self, draft: Draft, names: Collection[str]) -> list[UniqueValue]:
        """Return the values that an object would take if some of its attributes were null."""
        values = self._list_final_values(draft, nulls=names)
        return [value for value in values if any(name in value.constraint.fields for name in names)]

    def can_clear(self, draft: Draft, name: str) -> bool:
        """Return whether an update can set an attribute to null for a while, without colliding with another null."""
        attribute = draft.desired.kind.attributes.get(name)
        if draft.node is None or attribute is None or not attribute.optional or name in draft.operation.identity:
            return False
        return not any(value in self._before or value in self._after for value in self.list_cleared(draft, [name]))

    def _find_touched_constraints(
        self, destination: DestinationSide, drafts: Sequence[Draft], removed: Set[str]
    ) -> set[Constraint]:
        touched: set[Constraint] = set()
        for draft in drafts:
            if draft.node is None:
                continue
            for constraint in self._get_constraints(draft.row.kind):
                if any(name in draft.changed for name in constraint.fields):
                    touched.add(constraint)
        for node_id in destination.nodes.keys() & removed:
            touched.update(self._get_constraints(destination.nodes[node_id].kind))
        return touched

    def _list_current_values(self, node: Node) -> list[UniqueValue]:
        values = []
        for constraint in self._get_constraints(node.kind):
            if constraint in self._indexed:
                texts = tuple(encode_node_field(node, name) for name in constraint.fields)
                values.append(UniqueValue(constraint, texts))
        return _drop_incomplete(values)

    def _list_final_values(self, draft: Draft, nulls: Collection[str] = ()) -> list[UniqueValue]:
        values = []
        for constraint in self._get_constraints(draft.row.kind):
            if constraint in self._indexed:
                texts = tuple(_encode_final_field(draft, name, is_null=name in nulls) for name in constraint.fields)
                values.append(UniqueValue(constraint, texts))
        return _drop_incomplete(values)


def _drop_incomplete(values: list[UniqueValue]) -> list[UniqueValue]:
    """Drop the values with an empty text, which stands for a field that is unknown or has no peer."""
    return [value for value in values if all(value.texts)]


def _encode_final_field(draft: Draft, name: str, *, is_null: bool) -> str:
    """Return the text of a field after a draft is written. With ``is_null``, an attribute is cleared instead."""
    if draft.node is not None and name not in draft.changed:
        return encode_node_field(draft.node, name)
    attribute = draft.desired.kind.attributes.get(name)
    if attribute is None:
        return encode_peer_ids(pointer.id for pointer in draft.links.get(name, ()))
    if attribute.read_only:  # The server computes it.
        return ""
    value = None if is_null else draft.desired.values.get(name)
    return canonical_json_text(attribute.default if value is None else value)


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
