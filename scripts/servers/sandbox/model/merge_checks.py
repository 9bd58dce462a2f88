"""Conflict and constraint checks before a merge or rebase.

These are stricter than the checks of a write. The text "NULL", a null mandatory peer and a trailing line break after a
regex match can all be written, but block a merge. Every object of a changed kind is checked, so one invalid object on
the default branch blocks all merges that touch its kind.
"""

import re
from collections.abc import Iterator
from typing import Any

from ledger.core.schema import Attribute
from scripts.servers.sandbox.model.branch import BranchStore, build_unique_key
from scripts.servers.sandbox.model.model import KindModel, RelationshipEnd, UniqueGroup
from scripts.servers.sandbox.model.records import Node, get_display_label
from scripts.servers.sandbox.model.values import NULL_TEXT


def has_conflicts(source: BranchStore, target: BranchStore) -> bool:
    """Return whether both branches changed the same field differently.

    Deleting an object that the other branch changed is also a conflict. Relationships with many peers never conflict.
    """
    forked_at, fork_sequence = source.info.branched_from, source.info.fork_sequence
    for node in source.nodes.values():
        counterpart = target.nodes.get(node.id)
        if counterpart is not None and _nodes_conflict(node, counterpart, forked_at):
            return True
        if counterpart is None and node.sequence <= fork_sequence and is_changed(node, forked_at):
            return True
    removed = (node for node in target.nodes.values() if node.sequence <= fork_sequence and node.id not in source.nodes)
    return any(is_changed(node, forked_at) for node in removed)


def is_changed(node: Node, since: str) -> bool:
    """Return whether an object was written, or gained a peer, at or after ``since``.

    Infrahub's diff lists a new link at each end that has a relationship for it, whichever end was written.
    """
    link_times = [time for end in node.kind.ends.values() for time in node.peer_ids(end.slot).values()]
    return max([node.updated_at or "", *link_times]) >= since


def _find_conflicting_attributes(node: Node, counterpart: Node, forked_at: str) -> Iterator[str]:
    for name in node.kind.attributes:
        both = all((side.changed_at.get(name) or "") >= forked_at for side in (node, counterpart))
        if both and node.values.get(name) != counterpart.values.get(name):
            yield name


def _nodes_conflict(node: Node, counterpart: Node, forked_at: str) -> bool:
    if any(_find_conflicting_attributes(node, counterpart, forked_at)):
        return True
    return any(_peers_conflict(node, counterpart, end, forked_at) for end in node.kind.ends.values() if not end.many)


def _peers_conflict(node: Node, counterpart: Node, end: RelationshipEnd, forked_at: str) -> bool:
    ours, theirs = node.peer_ids(end.slot), counterpart.peer_ids(end.slot)
    if set(ours) == set(theirs):
        return False
    before = {peer for side in (ours, theirs) for peer, since in side.items() if since < forked_at}
    return set(ours) != before and set(theirs) != before


def list_conflicts(source: BranchStore, target: BranchStore) -> list[str]:
    """Return the paths of conflicting attribute values, as listed in a rebase error."""
    forked_at = source.info.branched_from
    pairs = ((node, target.nodes.get(node.id)) for node in source.nodes.values())
    return sorted(
        f"data/{node.id}/{name}/value"
        for node, counterpart in pairs
        if counterpart is not None
        for name in _find_conflicting_attributes(node, counterpart, forked_at)
    )


def find_violations(source: BranchStore, merged: BranchStore, touched: FieldsByKind) -> Iterator[str]:
    """Yield Infrahub's message for each constraint that a merge would violate.

    Args:
        source: The branch to merge.
        merged: The default branch as it would be after the merge.
        touched: The fields that the branch changed.
    """
    for name, fields in touched.items():
        kind = merged.model.kinds[name]
        for field in sorted(fields):
            for node in merged.iter_nodes(name):
                label = _get_label(source, node)
                if field in kind.attributes:
                    yield from _check_attribute(merged, node, kind.attributes[field], label)
                elif not _is_satisfied(node, kind.ends[field]):
                    # Reported twice: for the mandatory peer and for the minimum count.
                    yield from [_format_violation(node, label, "Relationship-level 'optional'")] * 2
        for group in kind.groups:
            if set(group.fields) & fields:
                yield from _check_unique_group(source, merged, kind, group)


def _check_attribute(merged: BranchStore, node: Node, attribute: Attribute, label: str) -> Iterator[str]:
    value = node.values.get(attribute.name)
    if value is None or value == NULL_TEXT:
        if not attribute.optional:
            yield _format_violation(node, label, "Attribute-level 'optional'")
        return
    if attribute.regex and isinstance(value, str) and re.fullmatch(attribute.regex, value) is None:
        # Reported twice, because the schema declares the regex in two places.
        yield from [_format_violation(node, label, "Attribute-level 'regex'", f"{attribute.name}={value!r}")] * 2
    duplicates = merged.find_by_value(node.kind.name, attribute.name, value)
    if attribute.unique and len(duplicates) > 1:
        yield _format_violation(node, label, "Attribute-level 'unique'", f"{attribute.name}={str(value)!r}")


def _check_unique_group(source: BranchStore, merged: BranchStore, kind: KindModel, group: UniqueGroup) -> Iterator[str]:
    by_key: dict[tuple[Any, ...], list[Node]] = {}
    for node in merged.iter_nodes(kind.name):
        by_key.setdefault(build_unique_key(node, group), []).append(node)
    for nodes in by_key.values():
        for node in nodes if len(nodes) > 1 else ():
            for field in group.fields:
                detail = f"{field}.value={str(node.values.get(field))!r}" if field in kind.attributes else f"{field}.id"
                yield _format_violation(node, _get_label(source, node), "Node-level 'uniqueness_constraints'", detail)


def _is_satisfied(node: Node, end: RelationshipEnd) -> bool:
    return end.optional or end.read_only or bool(node.peer_ids(end.slot))


def _format_violation(node: Node, label: str, constraint: str, detail: str = "") -> str:
    message = f"{constraint} constraint violation on schema '{node.kind.name}'. Node ({label}) is not compliant."
    return message + (f" The error relates to field {detail}." if detail else "")


def _get_label(source: BranchStore, node: Node) -> str:
    """Return the display label, or the kind and id of an object that is not on the source branch."""
    return get_display_label(node) if node.id in source.nodes else f"{node.kind.name}: {node.id}"


FieldsByKind = dict[str, set[str]]
"""Field names by kind."""


def find_changed_fields(source: BranchStore, target: BranchStore) -> FieldsByKind:
    """Return the fields that a branch has changed since the fork."""
    forked_at, fork_sequence = source.info.branched_from, source.info.fork_sequence
    touched: FieldsByKind = {}
    for node in source.nodes.values():
        fields = set(
            _iter_changed_fields(node, target.nodes.get(node.id), forked_at, is_new=node.sequence > fork_sequence)
        )
        if fields:
            touched.setdefault(node.kind.name, set()).update(fields)
    return touched


def _iter_changed_fields(node: Node, counterpart: Node | None, forked_at: str, *, is_new: bool) -> Iterator[str]:
    yield from (name for name in node.kind.attributes if is_new or (node.changed_at.get(name) or "") >= forked_at)
    for end in node.kind.ends.values():
        ours = node.peer_ids(end.slot)
        removed = counterpart.peer_ids(end.slot).keys() - ours if counterpart is not None else ()
        if removed or any(since >= forked_at for since in ours.values()):
            yield end.name
