"""Functions that describe how a plan changes the fields of an object.

Long values are shown as diffs. Identical changes to many objects are grouped, so that a large plan stays readable.

Secret values must be masked (guarantee G12). Infrahub's schema is not available during a review, so secret fields are
recognised by their names.
"""

import re
from collections import Counter
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Any

from ledger.core.diffs import list_excerpts, list_hunks
from ledger.core.text import escape_text, format_count, shorten_text
from ledger.plan.canonical import canonical_json_bytes, same_bytes
from ledger.plan.coverage import FieldConflict
from ledger.plan.describe import (
    MAX_VALUE_LENGTH,
    SENSITIVE,
    escape_name,
    format_field,
    format_object,
    format_value,
    format_values,
    has_peers,
    is_reference,
    is_truncated,
    list_nested_secrets,
    mask_json,
    mask_value,
)
from ledger.plan.model import NODE_ID, PlannedOperation, get_step_values
from ledger.plan.saved import Resource

SAME_NAME_NOTE = "another object with the same name"

MAX_EXCERPT_LINES = 40
"""The maximum number of diff lines per field. JSON output has the full values."""

MAX_LINE_LENGTH = 1_000
"""A longer line of a diff is reduced to its changes, and continues on further lines if that is not enough."""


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
    def is_to_same_name_peer(self) -> bool:
        """Whether a link moves to a different object with the same name, so that the old and new values look alike."""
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
    """Return a resource's writes in order, each with its values. The list is empty if there is only one write."""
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
    if change.is_to_same_name_peer:
        return ChangeText(f"{format_field(resource.kind, name, observed)} → {SAME_NAME_NOTE}")
    if desired is None or is_reference(desired) or _is_peer_list(desired):
        observed = _convert_keyless_peers(observed)
    if _is_peer_list(observed) and _is_peer_list(desired) and (observed or desired):
        return _format_peer_diff(resource.kind, name, observed, desired)
    if observed is NOT_RECORDED:
        new_value = _format_new_value(resource.kind, name, desired)
        before, after, excerpt = "(observed value not recorded)", new_value.line, new_value.excerpt
    elif diff := format_diff(observed, desired):
        return ChangeText(_summarise_diff(observed, desired), diff)
    else:
        before, after = format_values(resource.kind, name, [observed, desired])
        excerpt = ()
    if desired is None and _is_cleared(resource, name):
        return ChangeText(f"{before} → null (cleared)")
    return ChangeText(f"{before} → {after}", excerpt)


def describe_protection(owners: Sequence[str]) -> str:
    """Describe a protected value, with its owners if they are known."""
    return f"protected by {', '.join(map(escape_name, owners))}" if owners else "protected"


def describe_conflict(resource: Resource, conflict: FieldConflict) -> str:
    """Describe a conflict with both values and the owner."""
    kind, identity = conflict.locate(resource.kind, resource.identity)
    value, owner_value = conflict.format_values(kind)
    label = f"{format_object(kind, identity)} {escape_name(conflict.field)}"
    if conflict.status == "changed":
        holder = f", which {escape_name(conflict.owner)} supplies" if conflict.owner else ""
        return f"{label}: was {value} before the run, and is now {owner_value}{holder}"
    return f"{label}: this source has {value}, the owner {escape_name(conflict.owner)} has {owner_value}"


def split_numbers(name: str) -> list[str | int]:
    """Return a natural sort key, so that ``port2`` sorts before ``port10``."""
    parts = re.split(r"([0-9]{1,18})", name)
    return [int(part) if index % 2 else part for index, part in enumerate(parts)]


def format_diff(old: Any, new: Any) -> tuple[str, ...]:
    """Return the escaped lines that show each change of a long value. Values that fit on one line have none.

    A text of several lines is compared line by line, and any other value as JSON, with its secret keys masked. The
    caller masks a secret field first.
    """
    if not _is_long(old) and not _is_long(new):
        return ()
    if old is None:
        lines = _sign_lines("+", _split_lines(new))
    elif new is None:
        lines = _sign_lines("-", _split_lines(old))
    elif isinstance(old, str) and isinstance(new, str) and "\n" in old + new:
        lines = _diff_lines(old, new, context=1)
        if len(lines) > MAX_EXCERPT_LINES:  # Equal lines must not take the place of changes.
            lines = _diff_lines(old, new, context=0)
    else:
        lines = _diff_json(old, new)
    return _limit_lines(lines)


def _format_new_value(kind: str, field: str, value: Any) -> ChangeText:
    if not _is_long(value):
        return ChangeText(format_field(kind, field, value))
    return ChangeText(_describe_value(value), _limit_lines(_sign_lines(" ", _split_lines(value))))


def _summarise_diff(observed: Any, desired: Any) -> str:
    if not isinstance(observed, str) or not isinstance(desired, str):
        return f"{_describe_value(observed)} → {_describe_value(desired)}"
    old_count, new_count = len(_split_lines(observed)), len(_split_lines(desired))
    if old_count != new_count:
        return f"differs ({old_count:,} → {new_count:,} lines)"
    if new_count == 1:
        return f"differs (1 line, {len(observed):,} → {len(desired):,} characters)"
    return f"differs ({format_count(new_count, 'line')})"


def _diff_lines(old_text: str, new_text: str, *, context: int) -> list[str]:
    old, new = _split_lines(old_text), _split_lines(new_text)
    lines = []
    for hunk in list_hunks(old, new):
        removed, added = old[hunk.old_start : hunk.old_end], new[hunk.new_start : hunk.new_end]
        before = old[max(hunk.old_start - context, 0) : hunk.old_start]
        after = old[hunk.old_end : hunk.old_end + context]
        lines.append(f"@@ line {hunk.new_start + 1:,} @@")
        lines += _sign_lines(" ", [shorten_text(line, MAX_VALUE_LENGTH) for line in before])
        has_long_line = any(len(line) > MAX_LINE_LENGTH for line in [*removed, *added])
        if removed and added and has_long_line:
            lines += _diff_words("\n".join(removed), "\n".join(added))
        else:
            lines += _sign_lines("-", removed) + _sign_lines("+", added)
        lines += _sign_lines(" ", [shorten_text(line, MAX_VALUE_LENGTH) for line in after])
    return lines


def _diff_json(old: Any, new: Any) -> list[str]:
    before, after = mask_json(old), mask_json(new)
    lines = _diff_words(format_value(before, limit=None), format_value(after, limit=None))
    if list_nested_secrets(old) != list_nested_secrets(new):
        lines.insert(0, f"~ {SENSITIVE}: the masked values differ")
    return lines


def _diff_words(old: str, new: str) -> list[str]:
    lines = []
    for removed, added in list_excerpts(old, new):
        lines += _sign_lines("-", _split_lines(removed)) + _sign_lines("+", _split_lines(added))
    return lines


def _split_lines(value: Any) -> list[str]:
    # Carriage returns are data, so they are escaped rather than treated as line endings.
    return value.split("\n") if isinstance(value, str) else [format_value(mask_json(value), limit=None)]


def _sign_lines(sign: str, lines: Iterable[str]) -> list[str]:
    signed = []
    for line in map(escape_text, lines):
        for start in range(0, len(line) or 1, MAX_LINE_LENGTH):
            signed.append(f"{sign} {line[start : start + MAX_LINE_LENGTH]}")
    return signed


def _limit_lines(lines: Sequence[str]) -> tuple[str, ...]:
    hidden = len(lines) - MAX_EXCERPT_LINES
    if hidden <= 0:
        return tuple(lines)
    return (*lines[:MAX_EXCERPT_LINES], f"  … {format_count(hidden, 'more line')}; --output json shows all")


def _format_peer_diff(kind: str, field: str, observed: list[Any], desired: list[Any]) -> ChangeText:
    before = {canonical_json_bytes(peer): peer for peer in observed}
    after = {canonical_json_bytes(peer): peer for peer in desired}
    peers = before | after
    names = dict(zip(peers, format_values(kind, field, list(peers.values())), strict=True))
    removed = sorted(f"- {names[key]}" for key in before.keys() - after.keys())
    added = sorted(f"+ {names[key]}" for key in after.keys() - before.keys())
    counts = {"added": len(added), "removed": len(removed), "kept": len(before) - len(removed)}
    line = ", ".join(f"{count:,} {outcome}" for outcome, count in counts.items() if count)
    return ChangeText(line, _limit_lines(removed + added))


def _convert_keyless_peers(value: Any) -> Any:
    """Return an observed peer, or a list of them, with each peer that has no identity named as in an operation."""
    if isinstance(value, list):
        return [_convert_keyless_peers(item) for item in value]
    if isinstance(value, dict) and value.keys() == {"destination_id", "peer_kind"}:
        return {"identity": {NODE_ID: value["destination_id"]}, "peer_kind": value["peer_kind"]}
    return value


def _is_peer_list(value: Any) -> bool:
    return isinstance(value, list) and all(is_reference(item) for item in value)


def _is_long(value: Any) -> bool:
    has_line_break = isinstance(value, str) and ("\n" in value or "\r" in value)
    return has_line_break or is_truncated(value)


def _describe_value(value: Any) -> str:
    if not _is_long(value):
        return format_value(mask_json(value))
    if not isinstance(value, str):
        return f"JSON of {len(format_value(value, limit=None)):,} characters"
    return f"text of {format_count(len(_split_lines(value)), 'line')} ({len(value):,} characters)"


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
