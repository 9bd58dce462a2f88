"""The holders of unique values before and after a plan. As in Infrahub, a null attribute counts as a value."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from functools import cache, partial
from typing import NamedTuple

from ledger.core.schema import DestinationSchema
from ledger.plan.canonical import canonical_json_text
from producers.diff.drafts import Draft
from producers.diff.matching import Handle, Matches, encode_handles, encode_observed
from producers.extract.destination import DestinationSide
from producers.extract.records import ObservedRecord

_Rule = tuple[str, tuple[str, ...]]
"""The kind or generic that declares a uniqueness constraint, and the constraint's fields."""


class UniqueValue(NamedTuple):
    """Values of ``fields`` that only one object of the kind or generic ``scope`` may have."""

    scope: str
    fields: tuple[str, ...]
    texts: tuple[str, ...]


class UniqueValues:
    """An index of the constraints that an update or a ``removed`` node touches. The others release nothing."""

    def __init__(
        self,
        drafts: Mapping[Handle, Draft],
        matches: Matches,
        schema: DestinationSchema,
        destination: DestinationSide,
        removed: Collection[str],
    ) -> None:
        self._matches = matches
        self._get_rules = cache(partial(_find_rules, schema))
        self._touched = {
            rule
            for draft in drafts.values()
            for rule in self._get_rules(draft.record.kind)
            if draft.observed is not None and any(name in draft.changed for name in rule[1])
        }
        for kind, nodes in destination.by_id.items():
            self._touched.update(self._get_rules(kind) if nodes.keys() & removed else ())
        self._before: dict[UniqueValue, list[Handle]] = defaultdict(list)
        self._after: dict[UniqueValue, list[Handle]] = defaultdict(list)
        for kind, nodes in destination.by_id.items():
            for node in nodes.values():
                for value in self._list_values(kind, node):
                    self._before[value].append(node.id)
                    if node.id not in drafts and node.id not in removed:
                        self._after[value].append(node.id)
        for handle, draft in drafts.items():
            for value in self._list_values(draft.record.kind, draft.observed, draft):
                self._after[value].append(handle)

    def is_constrained(self, kind: str, name: str) -> bool:
        """Return whether a field is part of a uniqueness constraint."""
        return any(name in fields for _, fields in self._get_rules(kind))

    def get_taken(self, draft: Draft) -> list[UniqueValue]:
        """Return the values that an object has after the plan, but not before."""
        values = self._list_values(draft.record.kind, draft.observed, draft)
        return [value for value in values if draft.desired.handle not in self._before.get(value, ())]

    def get_final_holders(self, value: UniqueValue) -> Sequence[Handle]:
        """Return the objects that would have a value after the plan."""
        return self._after.get(value, ())

    def get_releasers(self, value: UniqueValue) -> list[Handle]:
        """Return the objects that give up a value."""
        final = self.get_final_holders(value)
        return [handle for handle in self._before.get(value, ()) if handle not in final]

    def get_cleared(self, draft: Draft, names: Collection[str]) -> list[UniqueValue]:
        """Return the new values that an object would have if the named attributes were null."""
        values = self._list_values(draft.record.kind, draft.observed, draft, names)
        return [value for value in values if any(name in value.fields for name in names)]

    def can_clear(self, draft: Draft, name: str) -> bool:
        """Return whether an update can set an attribute to null for a while without colliding."""
        attribute = draft.desired.kind.attributes.get(name)
        if draft.observed is None or attribute is None or not attribute.optional or name in draft.operation.identity:
            return False
        return not any(value in self._before or value in self._after for value in self.get_cleared(draft, [name]))

    def _list_values(
        self, kind: str, node: ObservedRecord | None, draft: Draft | None = None, nulls: Collection[str] = ()
    ) -> list[UniqueValue]:
        """Return the values of a node, after ``draft`` if one is given. Values with an unknown part are omitted."""
        values = [
            UniqueValue(scope, fields, tuple(self._encode(node, draft, name, is_null=name in nulls) for name in fields))
            for scope, fields in self._get_rules(kind)
            if (scope, fields) in self._touched
        ]
        return [value for value in values if all(value.texts)]

    def _encode(self, node: ObservedRecord | None, draft: Draft | None, name: str, *, is_null: bool) -> str:
        if draft is None or (node is not None and name not in draft.changed):
            return "" if node is None else encode_observed(node, name)
        attribute = draft.desired.kind.attributes.get(name)
        if attribute is None:
            return encode_handles(self._matches.get_handles(draft.desired.peers.get(name, ())))
        value = None if is_null else draft.desired.values.get(name)
        return "" if attribute.read_only else canonical_json_text(attribute.default if value is None else value)


def _find_rules(schema: DestinationSchema, kind: str) -> list[_Rule]:
    kinds = schema.kinds
    scopes = [name for name in (kind, *kinds[kind].inherit_from) if name in kinds]
    keys = [(scope, key) for scope in scopes for key in kinds[scope].uniqueness_constraints]
    keys.append((kind, kinds[kind].human_friendly_id))
    return sorted({(scope, tuple(sorted({path.field for path in key}))) for scope, key in keys if key})
