"""Groups of equal changes, which let a reviewer read a large plan in a few lines."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass

from ledger.core.text import format_count
from ledger.plan.canonical import canonical_json_bytes
from ledger.plan.describe import escape_name, mask_value
from ledger.plan.saved import Resource
from ledger.review.changes import NOT_RECORDED, ChangeText, FieldChange, format_change, get_field_changes

_VARIOUS_VALUES = ChangeText("various values")


@dataclass(frozen=True, slots=True)
class ChangeGroup:
    """The objects of one kind in which one field changes in the same way.

    Attributes:
        kind: The kind of the objects, unescaped.
        field: The name of the field, unescaped.
        change: The change, escaped and with secrets masked, such as ``"planned" → "active"``.
        excerpt: The lines of a long text, or the peers, that differ.
        count: The number of objects.
    """

    kind: str
    field: str
    change: str
    excerpt: tuple[str, ...]
    count: int

    def __str__(self) -> str:
        objects = format_count(self.count, f"{escape_name(self.kind)} object")
        return f"{escape_name(self.field)}: {self.change}, {objects}"


def group_changes(resources: Iterable[Resource]) -> list[ChangeGroup]:
    """Group the changes of all updates by kind, field, old value and new value. The largest group comes first.

    If a field has several changes that each occur only once, they form one group, whose change is "various values".
    """
    fields: dict[tuple[str, str], list[tuple[Resource, FieldChange]]] = {}
    for resource in resources:
        if resource.action == "update":
            for change in get_field_changes(resource):
                fields.setdefault((resource.kind, change.field), []).append((resource, change))
    groups = []
    for (kind, field), changes in fields.items():
        for text, count in _count_equal_changes(changes):
            groups.append(ChangeGroup(kind, field, text.line, text.excerpt, count))
    return sorted(groups, key=lambda group: (-group.count, group.kind, group.field, group.change))


def _count_equal_changes(changes: list[tuple[Resource, FieldChange]]) -> list[tuple[ChangeText, int]]:
    keys = [_encode_change(change) for _, change in changes]
    examples = dict(zip(keys, changes, strict=True))
    counts = Counter(keys)
    shared = {key: count for key, count in counts.items() if count > 1}
    unshared = len(counts) - len(shared)
    if unshared <= 1:
        return [(format_change(*examples[key]), count) for key, count in counts.items()]
    texts = [(format_change(*examples[key]), count) for key, count in shared.items()]
    return [*texts, (_VARIOUS_VALUES, unshared)]


def _encode_change(change: FieldChange) -> bytes:
    """Return a key that equal changes share. Secrets are masked, or groups would reveal which are equal (G12)."""
    values = [value for value in (change.observed, change.desired) if value is not NOT_RECORDED]
    return canonical_json_bytes(mask_value(change.field, values))
