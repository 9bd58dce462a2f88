"""Sort deletes for display to a reviewer, so that the most important objects come first.

A plan that closes a site deletes the cables before the devices, and deletes the site almost last. A reviewer needs to
see the site first::

    - LocationSite 'ams'  with 1 LocationRack
    - DcimDevice 'pdu1'
    - DcimDevice 'sw1'  with 48 InterfacePhysical
    - BuiltinTag 'ams-legacy'
    - DcimCable '#1'

Each delete gets a *weight*, which starts as the number of objects that the delete removes. In the example, the site
starts at 2, because its rack is removed too. A delete also gains the weight of any linked objects that the plan deletes
earlier. The rack links to both devices, so their weights are added to the site's weight. The site is therefore heavier
than the devices. A tag has no links to the tagged objects, so its weight stays low.

Deletes are grouped by kind, which keeps pdu1 next to sw1. The group with the heaviest delete comes first. In a tie,
minor kinds come last. These are components, such as ports, and objects that link only to components, such as cables.

The order is computed from the plan alone, so a review needs no connection to Infrahub.
"""

from collections import Counter
from collections.abc import Iterable, Sequence
from typing import NamedTuple

from ledger.plan.model import PlannedOperation, RemovedObject


class _Delete(NamedTuple):
    kind: str
    tier: int
    cascade: Sequence[RemovedObject]


def rank_deleted_kinds(operations: Iterable[PlannedOperation]) -> list[str]:
    """Return the kinds of the executed deletes among some operations, the most important first."""
    deletes = [_Delete(item.kind, item.tier, item.cascade) for item in operations if item.cascade]
    weights = _weigh_kinds(deletes)
    minor_kinds = _find_minor_kinds(deletes)
    return sorted(weights, key=lambda kind: (-weights[kind], kind in minor_kinds, kind))


def _weigh_kinds(deletes: Sequence[_Delete]) -> Counter[str]:
    tiers = {delete.cascade[0].id: delete.tier for delete in deletes}
    by_node: dict[str, int] = {}
    by_kind: Counter[str] = Counter()
    for delete in sorted(deletes, key=lambda item: item.tier):
        weight = len(delete.cascade)
        for peer_id in _collect_peers(delete.cascade):
            # A device also links to its site, but the site is deleted later and so adds no weight to the device.
            if peer_id in tiers and tiers[peer_id] < delete.tier:
                weight += by_node[peer_id]
        by_node[delete.cascade[0].id] = weight
        by_kind[delete.kind] = max(by_kind[delete.kind], weight)
    return by_kind


def _find_minor_kinds(deletes: Sequence[_Delete]) -> set[str]:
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
