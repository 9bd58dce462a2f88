"""Build the footprint of a plan, which summarises what the plan reads and writes in Infrahub (ADR 0034).

A later sync compares the recent edits in Infrahub with the footprint, to find out whether any edit affects the plan.
"""

from collections.abc import Mapping, Sequence
from typing import Any

from ledger.infrahub.nodes import FieldSelection
from ledger.plan.changes import Change
from ledger.plan.claims import FoundValues
from producers.planner.decisions import Decisions
from producers.planner.extract.records import ObjectRef
from producers.planner.match.missing_nodes import depends_on_default_branch
from producers.planner.model import PlanningContext
from producers.planner.pipeline import DecidedPlan
from producers.planner.result import MAX_EDITS, Footprint
from producers.planner.writes.number_pools import depends_on_number_pool


def build_footprint(
    context: PlanningContext, decided: DecidedPlan, fields: Mapping[str, FieldSelection]
) -> Footprint | None:
    """Return the footprint of a safe plan, a held plan or both. ``fields`` lists the fields that were read, by kind.

    Return None if the next pass must plan in any case. This happens if the effect of the safe changes cannot be
    predicted, or if only a new plan can show that a problem has ended.
    """
    for problem in decided.problems:
        # A pass watches neither the other branches nor the number pools.
        if depends_on_default_branch(problem) or depends_on_number_pool(problem):
            return None

    open_nodes = _list_requested_nodes(context.ledger.decisions)
    safe_changes: list[Change] = []
    for part in decided.parts:
        for line in part.content.other_lines:
            is_settled = line.action == "none" and not line.conflicts
            if line.destination_id is not None and not is_settled:
                open_nodes.add(line.destination_id)
        if part.holds:
            for change in part.content.changes:
                open_nodes.update(_list_nodes(change))
        elif context.ledger.destination_change is not None:  # Even an empty plan can end the repair of a server.
            return None
        else:
            safe_changes += part.content.changes

    updates = _predict_updates(context, safe_changes)
    if updates is None:
        return None
    return Footprint(fields=dict(fields), open_nodes=open_nodes, updates=updates)


def _list_requested_nodes(decisions: Decisions) -> set[str]:
    """Return the nodes of the requests and proposals of all sources, even if this plan does not repeat them."""
    nodes = decisions.find_nodes_requested_by_others() | decisions.find_waiting_targets()
    for held in decisions.list_pending_changes():
        nodes.update(_list_nodes(held.change))
    return nodes


def _list_nodes(change: Change) -> list[str]:
    return [change.target, *(removed.id for removed in change.cascade)]


def _predict_updates(context: PlanningContext, changes: Sequence[Change]) -> dict[str, FoundValues] | None:
    """Return the new values of each updated node, or None if some change may lead to another."""
    if not changes:
        return {}
    if len(changes) > MAX_EDITS:
        return None
    if not context.is_sync:  # A document can find an object by the very value that it replaces.
        return None
    if context.ledger.failed_writes:  # An update may then restore a link, although the row asks for another.
        return None

    updates = {}
    for change in changes:
        if change.operation is None and change.line is None:  # Only a claim changes, which the ledger will show.
            continue
        written = _predict_update(context, change)
        if written is None:
            return None
        updates[str(change.target)] = written
    return updates


def _predict_update(context: PlanningContext, change: Change) -> FoundValues | None:
    """Return what an update writes, if that makes the object equal to its row and leaves its name alone."""
    line = change.line
    if change.action != "update" or line is None or line.conflicts or change.remaining_difference:
        return None
    if not _list_identifiers(context, change.kind).isdisjoint(line.differences):
        return None

    node = context.destination.nodes[change.target]
    written = FoundValues()
    for name, difference in line.differences.items():
        if name in node.values:
            written.values[name] = difference.desired
            continue
        peer_ids = _find_peer_ids(context, difference.desired)
        if peer_ids is None:
            return None
        if name in node.many:
            written.peers[name] = peer_ids
        else:
            written.links[name] = peer_ids[0] if peer_ids else None
    return written


def _list_identifiers(context: PlanningContext, kind: str) -> set[str]:
    names = set(context.mapping.get_identifiers(kind))
    for entry in context.mapping.entries:
        if entry.kind == kind:
            names.update(entry.identifiers)
    return names


def _find_peer_ids(context: PlanningContext, desired: Mapping[str, Any] | list[Any] | None) -> list[str] | None:
    """Return the sorted ids of the peers in a field, or None if a peer does not match exactly one node."""
    if desired is None:
        return []
    references = desired if isinstance(desired, list) else [desired]
    peer_ids = []
    for reference in references:
        nodes = context.destination.find(ObjectRef.from_json(reference))
        if len(nodes) != 1:
            return None
        peer_ids.append(nodes[0].id)
    return sorted(peer_ids)
