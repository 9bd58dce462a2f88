"""The changed fields of a resource, their description in a review, and groups of equal changes.

A review has no schema, so the name of a field decides whether its value is masked (G12).
"""

from __future__ import annotations

import difflib
import re
from bisect import bisect
from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Any

from ledger.core.text import escape_text, format_count, shorten_text
from ledger.plan.canonical import canonical_json_bytes, same_bytes
from ledger.plan.coverage import FieldConflict
from ledger.plan.describe import (
    SENSITIVE,
    escape_name,
    format_field,
    format_object,
    format_value,
    format_values,
    has_peers,
    is_reference,
    mask_value,
)
from ledger.plan.model import NODE_ID, PlannedOperation, get_step_values
from ledger.plan.saved import Resource

SAME_NAME_NOTE = "another object with the same name"

MAX_INLINE_LENGTH = 160
"""Longer text, and any multi-line text, is displayed as a diff."""

_CONTEXT_LENGTH = 40
"""The number of equal characters that are shown before the first difference in a long line."""

MAX_EXCERPT_LINES = 40
"""The maximum number of diff lines per field. JSON output has the full values."""

MAX_LINE_LENGTH = 1_000
"""The maximum length of a diff line."""

MAX_COMPARED_LINES = 2_000
"""Longer texts are not diffed, because diffing can take quadratic time."""


NOT_RECORDED = object()
"""Stands for a value that the plan does not record."""


@dataclass(frozen=True, slots=True)
class FieldChange:
    """The observed and desired value of a field. Either may be :data:`NOT_RECORDED`."""

    field: str
    observed: Any
    desired: Any

    def mask_values(self) -> Any:
        """Return the values that are recorded, with secrets masked (G12)."""
        return mask_value(self.field, [value for value in (self.observed, self.desired) if value is not NOT_RECORDED])

    @property
    def is_to_namesake(self) -> bool:
        """Whether a link moves to the object that takes over the name of its peer, so that both values look alike."""
        if self.observed is NOT_RECORDED:
            return False
        return has_peers(self.desired) and same_bytes(self.observed, self.desired)


@dataclass(frozen=True, slots=True)
class ChangeText:
    """A one-line description of a change, with optional diff lines."""

    line: str
    excerpt: tuple[str, ...] = ()


def get_field_changes(resource: Resource) -> list[FieldChange]:
    """Return the changed fields of a resource, sorted by name.

    For a create, or if the coverage report has no differences, return all fields that are sent except the identity.
    """
    differences = resource.differences
    if differences and resource.action != "create":
        return [FieldChange(name, item.observed, item.desired) for name, item in sorted(differences.items())]
    if resource.action not in ("create", "update"):
        return []
    sent: dict[str, Any] = {}
    for write in resource.writes:
        sent.update(write.field_values)
    return [FieldChange(name, NOT_RECORDED, sent[name]) for name in sorted(sent) if name not in resource.identity]


def get_steps(resource: Resource) -> list[tuple[PlannedOperation, dict[str, Any]]]:
    """Return each write of a resource that takes several, in order, with the values that it sets."""
    main = resource.operation
    if main is None or not resource.steps:
        return []
    previous_key = get_previous_key(resource)
    steps = []
    for write in resource.writes:
        new_key = {name: value for name, value in write.identity.items() if name in previous_key}
        steps.append((write, get_step_values(write, main) | new_key))
    return steps


def get_previous_key(resource: Resource) -> dict[str, Any]:
    """Return the observed values of the identity fields that an update changes."""
    if resource.action != "update":
        return {}
    return {name: item.observed for name, item in resource.differences.items() if name in resource.identity}


def get_other_sent_fields(resource: Resource) -> dict[str, Any]:
    """Return the fields that an update sends in addition to its identity and its changed fields.

    These normally repeat the observed values, but a plan from another tool may differ, so reviews show them.
    """
    if resource.action != "update" or resource.operation is None or resource.line is None:
        return {}
    displayed = {*resource.line.differences, *resource.identity}
    return {name: value for name, value in sorted(resource.operation.field_values.items()) if name not in displayed}


def _is_cleared(resource: Resource, name: str) -> bool:
    for write in resource.writes:
        if any(reference.field == name and reference.is_clear for reference in write.relationships or ()):
            return True
    return False


def format_change(resource: Resource, change: FieldChange) -> ChangeText:
    """Format the change of one field, masking secret values (G12)."""
    name, observed, desired = change.field, change.observed, change.desired
    if change.mask_values() == SENSITIVE:
        return ChangeText(SENSITIVE)
    if resource.action == "create" and observed is NOT_RECORDED:
        return _format_new_value(resource.kind, name, desired)
    if resource.action == "remove":
        return ChangeText(f"was {format_field(resource.kind, name, observed)}")
    if change.is_to_namesake:
        return ChangeText(f"{format_field(resource.kind, name, observed)} → {SAME_NAME_NOTE}")
    if isinstance(observed, list) and _is_peer_list(desired):
        observed = [_convert_keyless_peer(item) for item in observed]
    if _is_peer_list(observed) and _is_peer_list(desired) and (observed or desired):
        return _format_peer_diff(resource.kind, name, observed, desired)
    if _is_long_text(observed) or _is_long_text(desired):
        return _format_text_diff(observed, desired)
    if observed is NOT_RECORDED:
        before, after = "(observed value not recorded)", format_field(resource.kind, name, desired)
    else:
        before, after = format_values(resource.kind, name, [observed, desired])
    if desired is None and _is_cleared(resource, name):
        return ChangeText(f"{before} → null (cleared)")
    return ChangeText(f"{before} → {after}")


def describe_protection(owners: Sequence[str]) -> str:
    """Describe a protected value, with its owners if they are known."""
    return f"protected by {', '.join(map(escape_name, owners))}" if owners else "protected"


def describe_conflict(resource: Resource, conflict: FieldConflict) -> str:
    """Describe a conflict with both values and the owner."""
    kind, identity = conflict.locate(resource.kind, resource.identity)
    value, owner_value = conflict.format_values(kind)
    label = f"{format_object(kind, identity)} {escape_name(conflict.field)}"
    if conflict.status == "changed":
        holder = f", which {escape_name(conflict.owner)} claims" if conflict.owner else ""
        return f"{label}: was {value} before the run, and is now {owner_value}{holder}"
    return f"{label}: this source has {value}, the owner {escape_name(conflict.owner)} has {owner_value}"


def split_numbers(name: str) -> list[str | int]:
    """Return a natural sort key, so that ``port2`` sorts before ``port10``."""
    parts = re.split(r"([0-9]{1,18})", name)
    return [int(part) if index % 2 else part for index, part in enumerate(parts)]


def _format_new_value(kind: str, field: str, value: Any) -> ChangeText:
    if not _is_long_text(value):
        return ChangeText(format_field(kind, field, value))
    return ChangeText(f"text of {_describe_size(value)}", _format_start(value, sign=" "))


def _format_start(text: str, *, sign: str) -> tuple[str, ...]:
    lines = text.split("\n")
    visible = tuple(f"{sign} {shorten_text(line, MAX_LINE_LENGTH)}" for line in lines[:MAX_EXCERPT_LINES])
    return (*visible, *_format_omitted(len(lines) - len(visible)))


def _format_text_diff(observed: Any, desired: Any) -> ChangeText:
    if not isinstance(desired, str):
        summary = f"text of {_describe_size(observed)} → {format_value(desired)}"
        return ChangeText(summary, _format_start(observed, sign="-"))
    if not isinstance(observed, str):
        before = "" if observed is NOT_RECORDED else f"{format_value(observed)} → "
        return ChangeText(f"{before}text of {_describe_size(desired)}", _format_start(desired, sign="+"))
    # Carriage returns are data, so they are escaped rather than treated as line endings.
    old, new = observed.split("\n"), desired.split("\n")
    size = f"{len(old)} → {len(new)} lines" if len(old) != len(new) else format_count(len(new), "line")
    if len(old) == len(new) == 1:
        summary = f"differs ({size}, {len(observed):,} → {len(desired):,} characters)"
        return ChangeText(summary, _format_single_line_diff(observed, desired))
    if max(len(old), len(new)) > MAX_COMPARED_LINES:
        summary = f"differs ({size}; too many to compare here, --output json shows all)"
        return ChangeText(summary, _format_start(desired, sign=" "))
    delta = list(difflib.unified_diff(old, new, lineterm="", n=1))[2:]  # The first two lines would name files.
    excerpt = _format_diff_lines(delta)
    return ChangeText(f"differs ({size})", (*excerpt, *_format_omitted(len(delta) - len(excerpt))))


def _format_single_line_diff(observed: str, desired: str) -> tuple[str, str]:
    start = _find_excerpt_start(observed, [desired])
    omission = "…" if start else ""
    return (
        f"- {omission}{format_value(observed[start:], limit=MAX_INLINE_LENGTH)}",
        f"+ {omission}{format_value(desired[start:], limit=MAX_INLINE_LENGTH)}",
    )


def _format_diff_lines(delta: Sequence[str]) -> list[str]:
    """Return the first lines of a unified diff. A changed line that is too long is cut around its first change."""
    counterparts = {
        "-": sorted(line[1:] for line in delta if line[0] == "+"),
        "+": sorted(line[1:] for line in delta if line[0] == "-"),
    }
    lines = []
    for line in delta[:MAX_EXCERPT_LINES]:
        sign, text = line[0], line[1:]
        if sign == "@":
            lines.append(line)
            continue
        is_cut = len(escape_text(text)) > MAX_LINE_LENGTH
        start = _find_excerpt_start(text, counterparts[sign]) if is_cut and sign in counterparts else 0
        omission = "…" if start else ""
        lines.append(f"{sign} {omission}{shorten_text(text[start:], MAX_LINE_LENGTH)}")
    return lines


def _find_excerpt_start(line: str, sorted_others: Sequence[str]) -> int:
    """Return an index shortly before the first place where a line differs from the most similar of some others."""
    index = bisect(sorted_others, line)
    neighbours = sorted_others[max(index - 1, 0) : index + 1]  # One of these has the longest start in common with it.
    common = max((_count_common_start(line, other) for other in neighbours), default=0)
    return common - _CONTEXT_LENGTH if common > MAX_INLINE_LENGTH // 2 else 0


def _count_common_start(left: str, right: str) -> int:
    count = 0
    while count < min(len(left), len(right)) and left[count] == right[count]:
        count += 1
    return count


def _format_peer_diff(kind: str, field: str, observed: list[Any], desired: list[Any]) -> ChangeText:
    before = {canonical_json_bytes(peer): peer for peer in observed}
    after = {canonical_json_bytes(peer): peer for peer in desired}
    peers = before | after
    names = dict(zip(peers, format_values(kind, field, list(peers.values())), strict=True))
    removed = sorted(f"- {names[key]}" for key in before.keys() - after.keys())
    added = sorted(f"+ {names[key]}" for key in after.keys() - before.keys())
    excerpt = removed + added
    visible = excerpt[:MAX_EXCERPT_LINES]
    line = f"{format_count(len(before), 'peer')} → {format_count(len(after), 'peer')}"
    return ChangeText(line, (*visible, *_format_omitted(len(excerpt) - len(visible))))


def _convert_keyless_peer(value: Any) -> Any:
    """Return an observed peer that has no identity in the form in which an operation names it."""
    if isinstance(value, dict) and value.keys() == {"destination_id", "peer_kind"}:
        return {"identity": {NODE_ID: value["destination_id"]}, "peer_kind": value["peer_kind"]}
    return value


def _is_peer_list(value: Any) -> bool:
    return isinstance(value, list) and all(is_reference(item) for item in value)


def _is_long_text(value: Any) -> bool:
    return isinstance(value, str) and (len(value) > MAX_INLINE_LENGTH or "\n" in value or "\r" in value)


def _describe_size(text: str) -> str:
    lines = text.count("\n") + 1
    return f"{format_count(lines, 'line')} ({len(text):,} characters)"


def _format_omitted(hidden: int) -> tuple[str, ...]:
    return (f"  … {format_count(hidden, 'more line')}; --output json shows all",) if hidden > 0 else ()


# Groups of equal changes, which let a reviewer read a large plan in a few lines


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
    """Return the text and the number of each distinct change of one field."""
    # Masked values are compared, or the groups would reveal which secrets are equal (G12).
    keys = [canonical_json_bytes(change.mask_values()) for _, change in changes]
    examples = dict(zip(keys, changes, strict=True))
    counts = Counter(keys)
    single_count = sum(count == 1 for count in counts.values())
    if single_count <= 1:
        return [(format_change(*examples[key]), count) for key, count in counts.items()]
    repeated = [(format_change(*examples[key]), count) for key, count in counts.items() if count > 1]
    return [*repeated, (_VARIOUS_VALUES, single_count)]
