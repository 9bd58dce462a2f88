"""Chooses the relationships that lead from nested items, such as a device's ports, back to their parent.

If a source row lacks a nested list, the planner uses these links to find the items that Infrahub already has.

Suppose that a mapping entry reads addresses with ``for_each: [ports, addresses]``, and has the links ``port: _parent``
and ``device: _parent._parent``. If a port has no ``addresses`` list, the planner knows both the port and the device, so
either link can be used. If a device has no ``ports`` list, the planner knows only the device. A search by the ``port``
link must then cover every port of that device.
"""

from __future__ import annotations

from producers.config.paths import PARENT_COLUMN, count_parent_steps
from producers.planner.extract.mapping import CompiledMapping, EntryMapping, FieldMapping


def choose_parent_links(mapping: CompiledMapping, entry: EntryMapping, missing_levels: int) -> list[FieldMapping]:
    """Return the best links to the parent, if any, given how many of the entry's nested lists are missing."""
    has_parent_entry = bool(_list_ancestor_kinds(mapping, entry, missing_levels))
    links_by_rank: dict[tuple[bool, bool, bool, int], list[FieldMapping]] = {}
    for mapped in entry.fields:
        steps = count_field_steps(mapped)
        if mapped.relationship is None or steps == 0 or mapped.create_only:
            continue
        peer_kinds = mapping.schema.concrete_kinds(mapped.reference or "")
        means_ancestor = not _list_ancestor_kinds(mapping, entry, steps).isdisjoint(peer_kinds)
        is_identifier = mapped.name in entry.identifiers
        if steps < missing_levels and not means_ancestor:  # It is read from an item that is unknown itself.
            continue
        if has_parent_entry and not means_ancestor and not is_identifier:  # The parent's tenant can change any day.
            continue
        is_direct = set(mapped.path) == {PARENT_COLUMN}
        links_by_rank.setdefault((is_direct, means_ancestor, is_identifier, -steps), []).append(mapped)
    return links_by_rank[max(links_by_rank)] if links_by_rank else []


def count_field_steps(mapped: FieldMapping) -> int:
    """Return the number of ``_parent`` steps to the nearest column that a field reads."""
    return min(map(count_parent_steps, mapped.input_paths), default=0)


def _list_ancestor_kinds(mapping: CompiledMapping, entry: EntryMapping, steps: int) -> set[str]:
    """Return the kinds that are mapped from the rows ``steps`` levels above an entry's rows."""
    for_each = entry.for_each[:-steps]
    return {other.kind for other in mapping.entries if other.endpoint == entry.endpoint and other.for_each == for_each}
