"""Choose the relationships that lead from nested items, such as a device's ports, back to their parent.

If a source row lacks a nested list, the planner uses these links to find the items that Infrahub already has.

Suppose that a mapping entry reads addresses with ``for_each: [ports, addresses]``, and has the links ``port: _parent``
and ``device: _parent._parent``. If a port has no ``addresses`` list, the planner knows both the port and the device, so
either link can be used. If a device has no ``ports`` list, the planner knows only the device. A search by the ``port``
link must then cover every port of that device.
"""

from typing import NamedTuple

from producers.config.paths import PARENT_COLUMN, count_parent_steps
from producers.planner.extract.mapping import CompiledMapping, EntryMapping, FieldMapping


class _Rank(NamedTuple):
    """How reliably a link leads to the items of one parent. The criteria are compared in order, and the highest wins.

    A wrong link leaves items unprotected, whereas a link to a distant ancestor only protects too many items. The three
    criteria of reliability therefore come before the distance.

    Attributes:
        is_direct: The link maps the ancestor's row itself, as in ``device: _parent``. A link that maps a column, as in
            ``device: _parent.name``, is only as reliable as the value in that column.
        leads_to_ancestor: The linked kind is mapped from the ancestor's row, as a port's device is. Any other kind,
            such as the device's site, only describes the ancestor.
        is_identifier: The link is part of the item's key, so existing items have the same value as the source.
        nearness: The negated number of ``_parent`` steps. A nearer ancestor has fewer items.
    """

    is_direct: bool
    leads_to_ancestor: bool
    is_identifier: bool
    nearness: int


def choose_parent_links(mapping: CompiledMapping, entry: EntryMapping, missing_levels: int) -> list[FieldMapping]:
    """Return the links to the parent that share the highest rank, or an empty list if no link is usable.

    Args:
        missing_levels: How many of the entry's nested lists are missing. In the module's example, this is 1 for a port
            without ``addresses``, and 2 for a device without ``ports``.
    """
    links_by_rank: dict[_Rank, list[FieldMapping]] = {}
    for mapped in entry.fields:
        rank = _rank_link(mapping, entry, mapped, missing_levels)
        if rank is not None:
            links_by_rank.setdefault(rank, []).append(mapped)
    if not links_by_rank:
        return []
    return links_by_rank[max(links_by_rank)]


def _rank_link(
    mapping: CompiledMapping, entry: EntryMapping, mapped: FieldMapping, missing_levels: int
) -> _Rank | None:
    """Return the rank of a field, or None if the field cannot be used to find the parent's items."""
    steps = count_field_steps(mapped)
    if mapped.relationship is None or steps == 0:
        return None
    if mapped.create_only:  # The link in Infrahub may differ from the link in the source.
        return None

    peer_kinds = mapping.schema.concrete_kinds(mapped.reference or "")
    leads_to_ancestor = not _list_ancestor_kinds(mapping, entry, steps).isdisjoint(peer_kinds)
    is_identifier = mapped.name in entry.identifiers
    if not leads_to_ancestor:
        if steps < missing_levels:  # The link is read from an item of a missing list, so its value is unknown.
            return None
        is_parent_mapped = bool(_list_ancestor_kinds(mapping, entry, missing_levels))
        if is_parent_mapped and not is_identifier:  # A link such as the parent's tenant can change any day.
            return None

    is_direct = set(mapped.path) == {PARENT_COLUMN}
    return _Rank(is_direct, leads_to_ancestor, is_identifier, nearness=-steps)


def count_field_steps(mapped: FieldMapping) -> int:
    """Return the number of ``_parent`` steps to the nearest column that a field reads."""
    return min(map(count_parent_steps, mapped.input_paths), default=0)


def _list_ancestor_kinds(mapping: CompiledMapping, entry: EntryMapping, steps: int) -> set[str]:
    """Return the kinds that are mapped from the rows ``steps`` levels above an entry's rows."""
    for_each = entry.for_each[:-steps]
    return {other.kind for other in mapping.entries if other.endpoint == entry.endpoint and other.for_each == for_each}
