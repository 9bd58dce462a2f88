"""Find the templates and profiles that may have given objects their values.

Suppose that device sw1 and its port eth0 were created from a template. Infrahub reports the copied values as the
objects' own, and records their origin only in part:

* The device links to its template in ``object_template``. The port has no such link.
* Each copied attribute has the device's or the port's template as its ``source``. A copied link has no source.
* The ``source`` stays when a person changes the value afterwards.

The ``source`` therefore only helps to find the template. A caller must compare the values itself.
"""

from collections import defaultdict
from collections.abc import Mapping, Sequence

from ledger.core.schema import PROFILES_FIELD, TEMPLATE_FIELD, TEMPLATE_PREFIX, DestinationSchema, Kind
from ledger.infrahub.nodes import NodeLookup, ObservedObject, PeerPointer
from ledger.infrahub.reader import InfrahubReader
from ledger.plan.model import RemovedObject


async def read_suppliers(
    reader: InfrahubReader, schema: DestinationSchema, items: Sequence[RemovedObject]
) -> dict[str, list[ObservedObject]]:
    """Return the templates and profiles of each object by its node id, with their present values and links."""
    pointers = await _find_suppliers(reader, schema, items)
    wanted = []
    for pointer in sorted(set().union(*pointers.values())):
        if kind := schema.node(pointer.kind):
            wanted.append((pointer.kind, pointer.id, _list_supplied_fields(kind)))
    nodes = await NodeLookup(reader, schema).read(wanted)
    return {item.id: [nodes[peer.id] for peer in pointers[item.id] if peer.id in nodes] for item in items}


async def _find_suppliers(
    reader: InfrahubReader, schema: DestinationSchema, items: Sequence[RemovedObject]
) -> Mapping[str, set[PeerPointer]]:
    pointers: dict[str, set[PeerPointer]] = defaultdict(set)
    possible_copies: dict[str, list[RemovedObject]] = defaultdict(list)
    for item in items:
        for name in (TEMPLATE_FIELD, PROFILES_FIELD):
            pointers[item.id].update(PeerPointer(kind, peer_id) for peer_id, kind in item.links.get(name, {}).items())
        if item.values and TEMPLATE_FIELD not in item.links and schema.node(TEMPLATE_PREFIX + item.kind):
            possible_copies[item.kind].append(item)

    for kind, copies in possible_copies.items():
        names = sorted({name for item in copies for name in item.values})
        sources = await reader.read_sources(kind, [item.id for item in copies], names)
        for node_id, source_ids in sources.items():  # Any other source, such as an account, is simply not found.
            pointers[node_id].update(PeerPointer(TEMPLATE_PREFIX + kind, source_id) for source_id in source_ids)
    return pointers


def _list_supplied_fields(kind: Kind) -> list[str]:
    """Return the fields that an object can get from a kind, without the long list of all such objects."""
    links = [name for name, end in kind.relationships.items() if end.kind in ("Attribute", "Generic")]
    return [*kind.attributes, *links]
