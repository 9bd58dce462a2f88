"""Find the decisions to keep the manual edits that Infrahub has now."""

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

from ledger.audit.drift.baselines import KnownObject
from ledger.audit.drift.links import End, Links, list_compared_peers
from ledger.core.schema import DestinationSchema
from ledger.infrahub.nodes import (
    NodeLookup,
    ObservedObject,
)
from ledger.lifecycle.held_changes import HeldChange
from ledger.plan.canonical import canonical_operation_id
from ledger.store.ledger import Ledger


async def read_kept_edits(
    ledger: Ledger, binding_id: int, objects: Iterable[KnownObject]
) -> dict[str, list[HeldChange]]:
    """Return the rejected repairs of manual edits, by the id of the node that was edited or deleted."""
    kept: dict[str, list[HeldChange]] = defaultdict(list)
    creates: dict[str, HeldChange] = {}
    for held in await ledger.approvals.list_kept_edits(binding_id):
        line = held.change.line
        if line is not None and line.recreates is not None:
            kept[line.recreates].append(held)
        elif held.change.action == "create":  # A keep from before ``recreates`` was recorded has only the name.
            creates[held.target] = held
        else:
            kept[held.target].append(held)
    deleted_kinds = {held.change.kind for held in creates.values()}
    for item in objects:
        if item.label is not None and item.kind in deleted_kinds:
            create_id = canonical_operation_id("create", item.kind, item.label.identity)
            if create_id in creates:
                kept[item.id].append(creates[create_id])
    return kept


@dataclass(frozen=True, slots=True)
class KeptEdits:
    """Finds the rejections that keep an edit. ``by_node_id`` is the result of :func:`read_kept_edits`."""

    schema: DestinationSchema
    lookup: NodeLookup
    links: Links
    by_node_id: Mapping[str, Sequence[HeldChange]]

    def list_rejected_recreations(self, node_id: str) -> list[HeldChange]:
        """Return the rejections that keep the deletion of a node."""
        return [held for held in self.by_node_id.get(node_id, ()) if held.change.action == "create"]

    def list_choices(self, observed: ObservedObject, name: str) -> list[HeldChange]:
        """Return the rejections that keep the edit of a field. There are none if any part of it is not kept."""
        own = [held for held in self.by_node_id.get(observed.id, ()) if name in held.kept_fields]
        if name in observed.attributes:
            return [held for held in own if self.lookup.matches(observed, name, held.change.observed[name])]
        peer_ids = {peer.id for peer in list_compared_peers(observed, name)}
        if own and name not in observed.many:
            return [held for held in own if _get_shown_peers(held, name) == peer_ids]

        relationship = self.schema.kinds[observed.kind].relationships[name]
        choices = []
        for peer_id in sorted(peer_ids.symmetric_difference(self.links.get_peers(End(observed.id, name)))):
            # A link is kept with the deletion of its peer, or if either of its ends was shown as it is now.
            is_linked = peer_id in peer_ids
            of_link = self.list_rejected_recreations(peer_id)
            of_link += [held for held in own if (peer_id in _get_shown_peers(held, name)) == is_linked]
            for held in self.by_node_id.get(peer_id, ()):
                is_known_kind = held.change.kind in self.schema.kinds
                reverse = self.schema.find_reverse(relationship, held.change.kind) if is_known_kind else None
                if reverse is None or reverse.name not in held.kept_fields:
                    continue
                if (observed.id in _get_shown_peers(held, reverse.name)) == is_linked:
                    of_link.append(held)
            if not of_link:
                return []
            choices += of_link
        return choices


def _get_shown_peers(held: HeldChange, name: str) -> set[str]:
    return set(held.change.line.peer_ids.get(name, ())) if held.change.line else set()
