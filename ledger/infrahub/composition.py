"""Work out from the schema which objects are parts of other objects (ADR 0030).

The classification uses only the relationships in the schema, and never the names of kinds.

* A *component*, such as a port, has a mandatory link to another object, such as a device. In addition, the schema must
  declare one of three things: the device is the port's parent, the device is part of the port's key, or deleting the
  device also deletes the port.
* An object such as that device *has components* if one of its relationships is of the kind ``Component``, or cascades
  deletes.
* A *simple* component, such as a port, contains no further components. A virtual machine with its interfaces does.
* A *standalone* object, such as an IP address or a cable, is not a component and has no components. A link from a
  standalone object to a port or a device is called an *assignment*.
* A *cable* is a standalone object whose only purpose is to connect ports. A cable has a list of ports, and each port
  can have at most one cable. Some other kinds have similar lists, but are not cables. A platform's list can contain
  whole devices. A site or a VLAN has other purposes, because other relationships in the schema point to it too.
* Some schemas let a port have several cables. Such a *shared* cable is a part of its ports too, but occupies neither.
"""

from functools import cache

from ledger.core.schema import PROFILE_PREFIX, PROFILES_FIELD, TEMPLATE_PREFIX, DestinationSchema, Relationship
from ledger.infrahub.cascades import Link, is_dependent_end
from ledger.infrahub.nodes import PeerPointer
from ledger.plan.derived import DERIVED_KINDS


class Composition:
    """Classifies kinds and links. It caches the kinds, because a large plan asks about the same few."""

    def __init__(self, schema: DestinationSchema) -> None:
        self._schema = schema
        self.is_component = cache(self._is_component)
        self.has_components = cache(self._has_components)
        self.is_simple_component = cache(self._is_simple_component)
        self._is_cable = cache(self._connects_ports)

    def is_assignment(self, link: Link) -> bool:
        """Return whether a link leads from a standalone object, such as an address or service, to a port or device."""
        return self._is_standalone(link.holder.kind) and not self._is_standalone(link.peer.kind)

    def is_part_of_peer(self, link: Link) -> bool:
        """Return whether a link is an assignment, or leads from a component to an object that the component needs."""
        end = self._schema.kinds[link.holder.kind].relationships[link.field]
        is_mandatory = end.cardinality == "one" and not end.optional
        return self.is_assignment(link) or (is_mandatory and self.is_component(link.holder.kind))

    def leads_to_whole(self, link: Link) -> bool:
        """Return whether a link leads from a part to its whole, as from an address or a cable to a port.

        The other lists of a standalone object do not count. A platform lists its devices, but is no part of them.
        """
        end = self._schema.kinds[link.holder.kind].relationships[link.field]
        if end.cardinality == "one":
            return self.is_part_of_peer(link)
        return self.is_cable_end(link) or self.is_shared_cable_end(link)

    def stays_with_peer(self, link: Link) -> bool:
        """Return whether a link leads from a port to its declared parent, or from a cable or an address to a port.

        This is narrower than :meth:`leads_to_whole`. A switch does not stay with its site or its type.
        """
        if not self.is_component(link.holder.kind):
            return self.is_simple_component(link.peer.kind) and self.leads_to_whole(link)
        if not self.is_simple_component(link.holder.kind) or not self.is_part_of_peer(link):
            return False
        end = self._schema.kinds[link.holder.kind].relationships[link.field]
        reverse = self._schema.find_reverse(end, link.peer.kind)
        return end.kind == "Parent" or (reverse is not None and _lists_components(reverse))

    def is_cable_end(self, link: Link) -> bool:
        """Return whether a link leads from a cable to a port. The number of its ends does not matter."""
        return self.is_exclusive_member(link) and self._is_cable(link.holder.kind, link.field, link.peer.kind)

    def is_shared_cable_end(self, link: Link) -> bool:
        """Return whether a link leads from a cable to a port, in a schema whose ports can have several cables."""
        end = self._schema.kinds[link.holder.kind].relationships[link.field]
        reverse = self._schema.find_reverse(end, link.peer.kind)
        if end.cardinality != "many" or reverse is None or reverse.cardinality != "many":
            return False
        return self._is_cable(link.holder.kind, link.field, link.peer.kind)

    def has_cable_ends(self, kind: str, name: str) -> bool:
        """Return whether a relationship of a kind is the list of a cable's ports, even if it has no port yet."""
        peer_kinds = self._schema.concrete_kinds(self._schema.kinds[kind].relationships[name].peer)
        cable = PeerPointer(kind, "")
        return any(self.is_cable_end(Link(cable, name, PeerPointer(peer_kind, ""))) for peer_kind in peer_kinds)

    def list_shared_ends(self, kind: str) -> list[str]:
        """Return the relationships in which a standalone kind connects ports that accept several such objects.

        These are a list of components, or several single links to components. A kind without any link to a component
        may connect other things, if it has only one list. Only its objects can show whether that list has two ends.
        """
        if not self._is_standalone(kind):
            return []
        relationships = self._schema.kinds[kind].relationships.values()
        links = [end for end in relationships if end.kind != "Group" and end.name != PROFILES_FIELD]
        ends = [end for end in links if any(map(self.is_component, self._schema.concrete_kinds(end.peer)))]
        if not ends:
            ends = [end for end in links if end.cardinality == "many"]
            if len(ends) > 1:
                return []
        if len(ends) == 1 and ends[0].cardinality == "one":  # An address or a rule is on a port, and connects nothing.
            return []
        return [end.name for end in ends if not self._is_exclusive(end)]

    def _is_exclusive(self, end: Relationship) -> bool:
        reverse = self._schema.find_reverse(end)
        return reverse is not None and reverse.cardinality == "one"

    def is_exclusive_member(self, link: Link) -> bool:
        """Return whether a link is in a list, and its peer can optionally be in at most one such list."""
        end = self._schema.kinds[link.holder.kind].relationships[link.field]
        reverse = self._schema.find_reverse(end, link.peer.kind)
        return end.cardinality == "many" and reverse is not None and reverse.cardinality == "one" and reverse.optional

    def is_composite(self, kind: str) -> bool:
        """Return whether a kind has components without being one, like a device."""
        return self.has_components(kind) and not self.is_component(kind)

    def _connects_ports(self, kind: str, name: str, port_kind: str) -> bool:
        ends = self._schema.kinds[kind].relationships[name]
        port_end = self._schema.find_reverse(ends, port_kind)
        # A LAG belongs to a device, and a cluster has components.
        if port_end is None or not self._is_standalone(kind):
            return False
        # All possible peers count. A virtual machine is a component of its host, but a platform also lists switches.
        peer_kinds = self._schema.concrete_kinds(ends.peer)
        if not any(map(self.is_component, peer_kinds)) or any(map(self.is_composite, peer_kinds)):
            return False
        return not self._has_other_purpose(port_end)

    def _has_other_purpose(self, port_end: Relationship) -> bool:
        """Return whether the supposed cable has another mandatory link, or another relationship can refer to it.

        The cable is the peer of ``port_end``. If that peer is a generic, such as ``DcimConnector``, the additional
        links of its subkinds are ignored.
        """
        for kind in self._schema.kinds.values():
            if kind.kind.startswith((TEMPLATE_PREFIX, PROFILE_PREFIX)):  # They repeat the links of other kinds.
                continue
            for end in kind.relationships.values():
                if end.identifier == port_end.identifier:
                    continue
                if kind.kind == port_end.peer and not end.optional:
                    return True
                if end.peer == port_end.peer and is_dependent_end(end, self._schema.find_reverse(end)):
                    return True
        return False

    def _is_standalone(self, kind: str) -> bool:
        return not self.is_component(kind) and not self.has_components(kind)

    def _is_component(self, kind: str) -> bool:
        # ``list_parent_links`` is not enough: many schemas declare no parents, and only have a cascade or a key.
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
        return any(map(_lists_components, definition.relationships.values()))

    def _is_simple_component(self, kind: str) -> bool:
        if not self.is_component(kind):
            return False
        for end in self._schema.kinds[kind].relationships.values():
            if _lists_components(end) and any(map(self.is_component, self._schema.concrete_kinds(end.peer))):
                return False
        return True


def _lists_components(end: Relationship) -> bool:
    return (end.kind == "Component" or end.on_delete == "cascade") and end.peer not in DERIVED_KINDS
