"""What a schema says about how objects are put together (ADR 0080). Only shapes count, never the names of kinds.

* A port is a *component*: it must have a device, which is its parent, is part of its key, or deletes it.
* The device *has components*.
* An address or a cable is *lone*, because it is neither. Its link to a port or a device is an *assignment*.
"""

from __future__ import annotations

from functools import cache

from ledger.core.schema import DestinationSchema
from ledger.infrahub.cascades import Link
from ledger.plan.derived import DERIVED_KINDS


class Composition:
    """Classifies kinds and links. It caches the kinds, because a large plan asks about the same few."""

    def __init__(self, schema: DestinationSchema) -> None:
        self._schema = schema
        self.is_component = cache(self._is_component)
        self.has_components = cache(self._has_components)

    def is_assignment(self, link: Link) -> bool:
        """Return whether a link leads from a lone object, such as an address or a service, to a port or a device."""
        return self._is_lone(link.holder.kind) and not self._is_lone(link.peer.kind)

    def is_cable_end(self, link: Link) -> bool:
        """Return whether a link has the shape of one from a cable to a port.

        Schemas rarely limit a cable to two ends, but they do limit a port to one cable. A LAG differs in being a
        component itself, and a stack in listing whole devices.
        """
        lists_components = self.is_component(link.peer.kind) and not self.is_component(link.holder.kind)
        return lists_components and self.is_exclusive_member(link)

    def is_exclusive_member(self, link: Link) -> bool:
        """Return whether a link is in a list, and its peer can be in one such list or in none."""
        end = self._schema.kinds[link.holder.kind].relationships[link.field]
        reverse = self._schema.find_reverse(end, link.peer.kind)
        return end.cardinality == "many" and reverse is not None and reverse.cardinality == "one" and reverse.optional

    def is_whole(self, kind: str) -> bool:
        """Return whether a kind has components without being one, like a device."""
        return self.has_components(kind) and not self.is_component(kind)

    def _is_lone(self, kind: str) -> bool:
        return not self.is_component(kind) and not self.has_components(kind)

    def _is_component(self, kind: str) -> bool:
        # ``list_parent_links`` would not do: many schemas declare no parents, and only have a cascade or a key.
        definition = self._schema.node(kind)
        if definition is None:
            return False
        key_fields = {path.field for path in definition.human_friendly_id}
        for end in definition.relationships.values():
            if end.optional or end.cardinality != "one":
                continue
            reverse = self._schema.find_reverse(end)
            is_cascaded_to = reverse is not None and reverse.on_delete == "cascade"
            if end.kind == "Parent" or is_cascaded_to or end.name in key_fields:
                return True
        return False

    def _has_components(self, kind: str) -> bool:
        definition = self._schema.node(kind)
        if definition is None:
            return False
        for end in definition.relationships.values():
            if (end.kind == "Component" or end.on_delete == "cascade") and end.peer not in DERIVED_KINDS:
                return True
        return False
