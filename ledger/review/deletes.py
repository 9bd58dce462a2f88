"""How a review presents executed deletes: what a person has retired comes first.

A plan that closes a site deletes cables before devices, and the site almost last. A reviewer wants to read::

    - LocationSite 'ams'  with 1 LocationRack
    - DcimDevice 'pdu1'
    - DcimDevice 'sw1'  with 48 InterfacePhysical
    - BuiltinTag 'ams-legacy'
    - DcimCable '#1'

The *weight* of a delete is the size of its cascade, plus the weights of the earlier deletes whose objects it lists.
The rack lists its devices, so the site outweighs them. A tag does not list what is tagged, and stays light. Each kind
goes by its heaviest delete, which keeps pdu1 beside sw1. Among equals, components such as ports come last, together
with what only connects them.

A review needs no destination. The schema speaks through the plan's cascades, links and order.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence

from ledger.plan.derived import DERIVED_KINDS
from ledger.plan.describe import escape_name, format_name, format_object
from ledger.plan.model import RemovedObject
from ledger.plan.saved import Resource
from ledger.review.changes import split_numbers


def sort_deletes(resources: Iterable[Resource]) -> list[Resource]:
    """Return the executed deletes among some resources, in the order in which to review them."""
    deletes = [resource for resource in resources if resource.cascade]
    weights = _weigh_kinds(deletes)
    minor_kinds = _find_minor_kinds(deletes)

    def get_order(delete: Resource) -> tuple[int, bool, str, list[str | int]]:
        name = split_numbers(format_name(delete.identity).casefold())
        return -weights[delete.kind], delete.kind in minor_kinds, delete.kind, name

    return sorted(deletes, key=get_order)


def _weigh_kinds(deletes: Sequence[Resource]) -> Counter[str]:
    tiers = {delete.cascade[0].id: delete.tier for delete in deletes}
    by_node: dict[str, int] = {}
    by_kind: Counter[str] = Counter()
    for delete in sorted(deletes, key=lambda item: item.tier):
        weight = len(delete.cascade)
        for peer_id in _collect_peers(delete.cascade):
            # A device also has a link to its site. The plan tells them apart, because it deletes the dependent first.
            if peer_id in tiers and tiers[peer_id] < delete.tier:
                weight += by_node[peer_id]
        by_node[delete.cascade[0].id] = weight
        by_kind[delete.kind] = max(by_kind[delete.kind], weight)
    return by_kind


def _find_minor_kinds(deletes: Sequence[Resource]) -> set[str]:
    """Return the kinds of the components in the cascades, and of the objects that link to nothing but those kinds."""
    component_kinds = {item.kind for delete in deletes for item in delete.cascade[1:]}
    minor_kinds = set(component_kinds)
    for delete in deletes:
        peer_kinds = set(_collect_peers(delete.cascade).values())
        if peer_kinds and peer_kinds <= component_kinds:
            minor_kinds.add(delete.kind)
    return minor_kinds


def _collect_peers(objects: Iterable[RemovedObject]) -> dict[str, str]:
    """Return the kind of each peer of some objects, by node id."""
    peers: dict[str, str] = {}
    for item in objects:
        for linked in item.links.values():
            peers.update(linked)
    return peers


def format_kinds(objects: Iterable[RemovedObject]) -> str:
    """Count objects by kind, as in "1 CoreArtifact, 48 InterfacePhysical"."""
    counts = Counter(item.kind for item in objects)
    return ", ".join(f"{count:,} {escape_name(kind)}" for kind, count in sorted(counts.items()))


def format_member(item: RemovedObject) -> str:
    """Name an object that goes with another. A derived one has no key, but its name is enough beside its object."""
    if item.kind in DERIVED_KINDS and "name" in item.values:
        return format_object(item.kind, {"name": item.values["name"]})
    return format_object(item.kind, item.identity)
