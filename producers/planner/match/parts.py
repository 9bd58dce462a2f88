"""Index which of the nodes without a row are parts of which others, such as the ports of a switch (ADR 0030).

The rules that keep an object whole differ in which links make a part. ``deletes.containment`` compares them.
"""

from collections import defaultdict
from collections.abc import Callable, Mapping, Sequence

from ledger.infrahub.cascades import Link
from ledger.infrahub.nodes import PeerPointer
from producers.planner.model import Matches, PlanningContext


def index_unmatched_parts(
    context: PlanningContext, matches: Matches, leads_to_whole: Callable[[Link], bool]
) -> Mapping[str, Sequence[str]]:
    """Return the direct parts of each node, by node id. Neither the parts nor their wholes have a row."""
    unmatched_ids = {node.id for node in matches.unmatched}
    parts = defaultdict(list)
    for node in matches.unmatched:
        for name, peer in node.iter_links():
            if peer.id not in unmatched_ids:
                continue
            # The mapping can have either end of a link: the ports of a cable, or the cable of a port.
            for link in Link(PeerPointer(node.kind, node.id), name, peer).list_ends(context.schema):
                if leads_to_whole(link):
                    parts[link.peer.id].append(link.holder.id)
    return dict(parts)
