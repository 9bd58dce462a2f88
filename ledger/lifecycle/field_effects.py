"""Define the hashes by which the rules on fields recognise an object, and a change that was rejected.

An object's *mark* is a short hash of its node id. An *effect* is a hash of one thing that a write does: it gives a
field a value, adds a link or removes one. A link has the same effect from both of its ends.

A link is described by the ids of its ends, which outlast a rename. An end without a known id, such as a new object, can
be recognised only by its name.
"""

import hashlib
from collections.abc import Iterable, Set
from dataclasses import dataclass
from typing import Any, Self

from ledger.core.schema import Kind
from ledger.infrahub.nodes import list_peers
from ledger.plan.canonical import canonical_json_text
from ledger.plan.changes import Change
from ledger.plan.model import PlannedOperation
from ledger.plan.values import normal_form, same_value

_HASH_LENGTH = 16


@dataclass(frozen=True, slots=True)
class LinkChange:
    """The peers that a relationship gains and loses. They are given either all by id or all by name."""

    added: Set[str] = frozenset()
    removed: Set[str] = frozenset()

    @classmethod
    def between(cls, before: Set[str], after: Set[str]) -> Self:
        """Return the change from some peers to others."""
        return cls(added=after - before, removed=before - after)

    @property
    def peer_ids(self) -> Set[str]:
        """The peers whose end of the link changes."""
        return self.added | self.removed

    def describe(self, holder: str) -> set[str]:
        """Return the effects on the object that has the relationship: each link that it gains or else loses."""
        return {self.describe_peer(holder, peer) for peer in self.added or self.removed}

    def describe_peer(self, holder: str, peer: str) -> str:
        """Return the effect on one peer."""
        return _hash(canonical_json_text([sorted([holder, peer]), peer in self.added]))


def mark_node(node_id: str) -> str:
    """Return the mark of an object."""
    return _hash(node_id)


def describe_value(node_id: str, name: str, value: Any) -> str:
    """Return the effect of giving a field a value."""
    return _hash(canonical_json_text([node_id, name, value]))


def describe_spellings(node_id: str, kind: Kind, name: str, value: Any) -> set[str]:
    """Return the effects of all values that leave a field as this one does. Null stands for an attribute's default."""
    spellings = [value]
    if attribute := kind.attributes.get(name):
        stored = normal_form(attribute, value, kind=kind.kind)
        spellings.append(stored)
        if same_value(attribute, stored, attribute.default):
            spellings.append(None)
    return {describe_value(node_id, name, spelling) for spelling in spellings}


def get_stated_link_change(change: Change, name: str) -> LinkChange | None:
    """Return the change of a relationship by the ids that a plan states, if it states them. New peers have none."""
    if change.line is None or name not in change.line.new_peer_ids:
        return None
    after = {peer_id for peer_id in change.line.new_peer_ids[name] if peer_id is not None}
    return LinkChange.between(set(change.line.peer_ids.get(name, ())), after)


def compare_peer_names(old_value: Any, value: Any) -> LinkChange:
    """Return the change of a relationship by the names of its peers."""
    return LinkChange.between(_name_peers(old_value), _name_peers(value))


def name_object(operation: PlannedOperation) -> str:
    """Return the name by which other objects of the plan refer to the object of an operation."""
    return canonical_json_text({"identity": operation.identity, "peer_kind": operation.kind})


def collect_effects(update: Change, fields: Iterable[str]) -> set[str]:
    """Return what an update does to some of its fields."""
    operation = update.merge_operations()
    values = operation.field_values
    links = {reference.field for reference in operation.relationships or ()}
    effects: set[str] = set()
    for name in fields:
        effects.add(describe_value(update.target, name, values.get(name)))
        if name not in links:
            continue
        by_id = get_stated_link_change(update, name)
        has_new_peer = update.line is not None and None in update.line.new_peer_ids.get(name, ())
        if by_id is None or has_new_peer:
            effects |= compare_peer_names(update.observed.get(name), values[name]).describe(name_object(operation))
        if by_id is not None and (by_id.added or not has_new_peer):
            effects |= by_id.describe(update.target)
    return effects


def _name_peers(value: Any) -> set[str]:
    return {canonical_json_text(peer) for peer in list_peers(value)}


def _hash(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()[:_HASH_LENGTH]
