"""Remove rejected values from an update, so that the object's other fields continue to sync (ADR 0035).

Suppose that a person has rejected a new serial for device sw1, and that the source now changes the description of sw1
too. The planner's final stage, triage, can only skip an update as a whole, which would also skip the description. This
module therefore removes the serial from the update before triage runs.

It runs inside the planner's loop: ``pipeline`` calls it after ownership and manual edits are resolved, and then
compares the remaining values with Infrahub again.

A rejected value stays in the update in these cases:

* The rejection only keeps a manual edit. ``ownership.drift`` has already removed the edited fields.
* The update has no other change. ``triage.division`` skips the whole update.
* Another change may need the value, such as a new name. ``triage.division`` skips the update and its dependants.
* The value removes a link to an object that has left the source. ``deletes.unlinks`` keeps that one link for as long as
  the object stays. Keeping the whole field here would block the object's delete.
"""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import replace

from ledger.lifecycle.held_changes import HeldChange
from producers.planner.match.renames import depends_on_doubted_id
from producers.planner.model import DesiredObject, Matches, PlanningContext
from producers.planner.ownership.kept_edits import list_binding_keeps
from producers.planner.ownership.resolution import Resolution
from producers.planner.writes.diff import list_changed_fields
from producers.planner.writes.operations import build_operation
from producers.planner.writes.unique import list_constraints


def drop_rejected_values(context: PlanningContext, resolution: Resolution) -> Resolution:
    """Return the objects without their rejected values, where the other changes can be written on their own.

    The source keeps its earlier claims on those fields. If no object has a rejected update, the result is
    ``resolution`` itself, so that the caller can skip the second comparison.
    """
    rejections_by_node = _group_rejected_updates(context, resolution)
    if not rejections_by_node:
        return resolution

    written = dict(resolution.written)  # What the plan writes.
    claimed = dict(resolution.claimed)  # What the source claims afterwards.
    for node_id, rejections in rejections_by_node.items():
        rejected_by = _find_removable_values(context, resolution.matches, written[node_id], rejections)
        for name in rejected_by:
            written[node_id] = written[node_id].without(name)
            claimed[node_id] = _keep_claim(context, resolution.matches, claimed[node_id], name)
        written[node_id] = replace(written[node_id], rejected=rejected_by)
    return replace(resolution, written=written, claimed=claimed)


def keep_claims_of_kept_edits(
    context: PlanningContext, resolution: Resolution, kept: Iterable[DesiredObject]
) -> Resolution:
    """Let the source go on claiming its earlier value where a person has kept an edit, or has yet to be asked.

    Claiming a newer value would make it the baseline, although it was never written. Names and lists are claimed as
    under ``on_drift: keep``, because their other parts can still change.
    """
    decided: dict[str, set[str]] = defaultdict(set)
    for held in list_binding_keeps(context):
        decided[held.target].update(held.kept_fields)
    claimed: dict[str, DesiredObject] = {}
    for item in kept:
        if item.node is None:
            continue
        waits_for_rename = depends_on_doubted_id(resolution.matches, [item.row.ref])
        for name in item.kept_edits if waits_for_rename else item.kept_edits & decided[item.id]:
            if name not in item.node.many and name not in item.row.ref.identity:
                so_far = claimed.get(item.id, resolution.claimed[item.id])
                claimed[item.id] = _keep_claim(context, resolution.matches, so_far, name)
    return replace(resolution, claimed={**resolution.claimed, **claimed}) if claimed else resolution


def _group_rejected_updates(context: PlanningContext, resolution: Resolution) -> dict[str, list[HeldChange]]:
    """Return the rejected updates of the objects that the source still has, by node id."""
    has_doubts = resolution.matches.has_doubts
    rejections: dict[str, list[HeldChange]] = defaultdict(list)
    for change in context.ledger.decisions.list_forbidden_changes():
        if change.follows_kept_edit or not change.decided_fields:  # The person has only kept an edit.
            continue
        if change.follows_doubt and not has_doubts:
            continue
        if change.operation.action == "update" and change.target in resolution.written:
            rejections[change.target].append(change)
    return rejections


def _find_removable_values(
    context: PlanningContext, matches: Matches, item: DesiredObject, rejections: Sequence[HeldChange]
) -> dict[str, str]:
    """Return who rejected each value of an object, by field. The result is empty if any rejected value must stay."""
    changed = list_changed_fields(item, matches)
    update = build_operation(item, changed, context.schema)
    rejected_by = {}
    for rejection in rejections:
        for name in rejection.find_repeated_fields(update, changed):
            if _is_unlink_for_delete(matches, item, name, rejection):
                return {}
            rejected_by[name] = rejection.approval.describe_rejection()

    has_other_changes = len(rejected_by) < len(changed)
    if not has_other_changes:
        return {}
    if any(_may_be_needed(context, item, name) for name in rejected_by):
        return {}
    return rejected_by


def _is_unlink_for_delete(matches: Matches, item: DesiredObject, name: str, rejection: HeldChange) -> bool:
    """Return whether a rejected update has waited for a delete, and a field still links to a peer without a row."""
    if item.node is None or name not in item.peers:
        return False
    nodes = matches.destination.nodes
    needs_delete = any(target in nodes and matches.get_row(target) is None for target in rejection.change.needs)
    return needs_delete and any(matches.get_row(peer.id) is None for peer in item.node.get_pointers(name))


def _may_be_needed(context: PlanningContext, item: DesiredObject, name: str) -> bool:
    """Return whether another change of the plan could become invalid if a field kept its old value."""
    kind = item.row.kind
    is_unique = any(name in constraint.fields for constraint in list_constraints(context.schema, kind))
    has_conflict = any(conflict.field == name for conflict in item.conflicts)
    if name in item.row.ref.identity or is_unique or has_conflict:
        return True
    if name not in item.peers:
        return False
    if not context.is_sync:  # The old link could block a delete. A sync skips that delete, but a document is refused.
        return True
    peer_kinds = context.schema.concrete_kinds(item.kind.relationships[name].peer)
    reverse_ends = [context.mapping.get_reverse(kind, name, peer_kind) for peer_kind in peer_kinds]
    # The old peer can have only one such link, and another object may be waiting to take it.
    return any(end is not None and end.cardinality == "one" for end in reverse_ends)


def _keep_claim(context: PlanningContext, matches: Matches, item: DesiredObject, name: str) -> DesiredObject:
    """Return an object with the value that the source has claimed for a field so far."""
    claim = context.claims.get_own_claim(item.id)
    if claim is None:
        return item.without(name)
    if name not in item.peers:
        return item.with_field(name, claim.values.get(name))
    peer_ids = [claim.links[name]] if name in claim.links else claim.peers.get(name, [])
    refs = [matches.get_final_ref(peer_id) for peer_id in peer_ids]
    return item.with_field(name, tuple(ref for ref in refs if ref is not None))
