"""Group the changes of a request under the devices or other parents that they belong to.

Suppose that a request deletes the switch sw1, two ports of sw2, and the cable between the switches::

    DcimDevice sw1          selects sw1
        sw1, with its ports
        the cable
    DcimDevice sw2          selects both ports
        sw2 / eth0
        sw2 / eth1
        the cable

A review has no schema, so the groups come from the plan alone. The first rule that fits places a change:

1. A parent, such as sw1, is in its own group.
2. A deleted part of another deleted object, such as the address of a port, is in the groups of that object.
3. An object whose key refers to another object, as a port's key refers to its device, is in that object's group.
4. An object with a link to exactly two such objects counts as a cable, and is in the groups of both ends.

A group never selects a change that rule 2 or 4 has placed. A rejection that names a cable would keep both of its
switches, whereas a rejection that names a switch or a port keeps the cable, if the schema makes the
cable a part of its ports.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from ledger.plan.canonical import canonical_json_text
from ledger.plan.describe import find_parent_reference, is_reference
from ledger.plan.ids import TargetId
from ledger.plan.saved import Resource
from ledger.review.tickets import TicketGroup

_Identity = Mapping[str, Any]
_CABLE_ENDS = 2


@dataclass(eq=False, slots=True)
class ParentGroup:
    """The changes that belong to one parent, which need not have a change itself.

    Attributes:
        kind: The parent's kind.
        identity: The parent's identity. Secrets are not masked.
        members: The changes, in review order, except that a change of the parent comes first.
        targets: The changes that a decision on the group names. No other group has these targets.
        is_deleted: Whether the plan deletes the parent.
    """

    kind: str
    identity: _Identity
    members: list[Resource] = field(default_factory=list)
    targets: list[TargetId] = field(default_factory=list)
    is_deleted: bool = False

    @property
    def key(self) -> TargetId | None:
        """The value by which a form selects the group, or None if the group has nothing to select.

        A digest of the identity would let a reader test guesses of a secret identifier (G12).
        """
        return min(self.targets, default=None)

    def add_parent(self, resource: Resource, target: TargetId) -> None:
        """Add a change of the parent. A deleted parent is the only target, because keeping it keeps its parts."""
        self.members.insert(0, resource)
        if resource.cascade:
            self.targets, self.is_deleted = [target], True
        elif not self.is_deleted:
            self.targets.append(target)

    def add_component(self, resource: Resource, target: TargetId) -> None:
        """Add a change of an object whose key refers to the parent."""
        self.members.append(resource)
        if not self.is_deleted:
            self.targets.append(target)


class Row(NamedTuple):
    """A change in the list of a review, with its group if it has one. A cable has a row in each of its groups."""

    group: ParentGroup | TicketGroup | None
    resource: Resource


def list_rows(resources: Sequence[Resource]) -> list[Row]:
    """Return the rows for resources that are in review order. Each group takes the place of its first change."""
    grouping = _Grouping(resources)
    ungrouped: list[tuple[int, list[Row]]] = []
    positions: dict[ParentGroup, int] = {}
    links: list[tuple[int, list[ParentGroup]]] = []
    for position, resource in enumerate(resources):
        if resource.target is None:  # A skipped object needs no decision, so it must not push changes to later pages.
            ungrouped.append((position, [Row(None, resource)]))
        elif group := grouping.find_own_group(resource):
            group.add_parent(resource, resource.target)
            positions.setdefault(group, position)
        elif linked_groups := grouping.find_linked_groups(resource):
            for group in linked_groups:
                group.members.append(resource)
            links.append((position, linked_groups))
        elif group := grouping.find_key_group(_get_identity(resource)):
            group.add_component(resource, resource.target)
            positions.setdefault(group, position)
        else:
            ungrouped.append((position, [Row(None, resource)]))

    # A switch that has only the far end of a cable follows the switch at the near end.
    for position, linked_groups in links:
        last_position = max(position, *(positions.get(group, 0) for group in linked_groups))
        for group in linked_groups:
            positions.setdefault(group, last_position)

    grouped = []
    for group, position in positions.items():
        grouped.append((position, [Row(group, member) for member in group.members]))
    blocks = sorted([*grouped, *ungrouped], key=lambda block: block[0])
    return [row for _, rows in blocks for row in rows]


class _Grouping:
    """Finds the groups of a plan's changes, and creates each group when it is first needed."""

    def __init__(self, resources: Sequence[Resource]) -> None:
        self._groups: dict[str, dict[str, ParentGroup]] = defaultdict(dict)  # By kind and encoded identity.
        self._deletes = {resource.target: resource for resource in resources if resource.cascade}
        wholes: set[TargetId] = set()
        for resource in resources:
            if resource.target is not None:
                self.find_key_group(_get_identity(resource))  # The group must exist before its parent's own change.
                wholes.update(_list_wholes(resource))
        for target, delete in self._deletes.items():
            identity = _get_identity(delete)
            components = delete.cascade[1:]
            if find_parent_reference(identity) is None:
                is_parent = bool(components) or target in wholes
            else:  # A switch can have its site in its key. Unlike a port, it is then in the keys of its components.
                reference = {"identity": identity, "peer_kind": delete.kind}
                is_parent = any(find_parent_reference(item.identity) == reference for item in components)
            if is_parent:
                self._get_group(delete.kind, identity)

    def find_own_group(self, resource: Resource) -> ParentGroup | None:
        """Return the group of which a resource is the parent."""
        groups = self._groups.get(resource.kind)
        return groups.get(canonical_json_text(_get_identity(resource))) if groups else None

    def find_key_group(self, identity: _Identity) -> ParentGroup | None:
        """Return the group of the parent that an identity refers to."""
        parent = find_parent_reference(identity)
        return self._get_group(parent["peer_kind"], parent["identity"]) if parent else None

    def find_linked_groups(self, resource: Resource) -> list[ParentGroup]:
        """Return the groups of the deleted objects of which a resource is a part, and of the ends of a cable."""
        groups = []
        for target in _list_wholes(resource):
            if whole := self._deletes.get(target):
                groups.append(self.find_own_group(whole) or self.find_key_group(_get_identity(whole)))
        if find_parent_reference(_get_identity(resource)) is None:
            for peers in _iter_links(resource):
                if len(peers) == _CABLE_ENDS and all(map(find_parent_reference, peers)):
                    groups += map(self.find_key_group, peers)
        return [group for group in dict.fromkeys(groups) if group is not None]

    def _get_group(self, kind: str, identity: _Identity) -> ParentGroup:
        groups, text = self._groups[kind], canonical_json_text(identity)
        if text not in groups:
            groups[text] = ParentGroup(kind, identity)
        return groups[text]


def _get_identity(resource: Resource) -> _Identity:
    """Return a resource's identity. For a delete, that is Infrahub's key, by which other deletes refer to it."""
    return resource.cascade[0].identity if resource.cascade else resource.identity


def _list_wholes(resource: Resource) -> Sequence[TargetId]:
    return resource.line.part_of if resource.line else ()


def _iter_links(resource: Resource) -> Iterator[list[_Identity]]:
    """Yield the identities of the peers of each relationship that a resource has, gets or loses."""
    if resource.cascade:
        removed = resource.cascade[0]
        for peer_ids in removed.links.values():
            yield [removed.peer_identities.get(peer_id, {}) for peer_id in peer_ids]
        return
    for write in resource.writes:
        for reference in write.relationships or ():
            yield list(reference.peers)
    for difference in resource.differences.values():
        if isinstance(difference.observed, list):
            yield [peer["identity"] for peer in difference.observed if is_reference(peer)]
