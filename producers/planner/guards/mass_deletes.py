"""Hold the changes of a plan in which a source loses too many objects of one kind (ADR 0035).

Such a loss usually means that the export is faulty. ``losses`` defines when an object is *lost*. Suppose that a
source has 40 switches:

* If it loses over half of them, the export may be the wrong one. The deletes and releases wait. So do its new switches,
  which may be the old ones under wrong names.
* If it prunes at least five of them and over a tenth, the export may be cut off. Only the deletes wait. A switch with
  48 ports is one retirement, so the parts that go with it do not count towards this limit. Nor do replaced objects.

A sheet of switches may only mention its sites (see ``guards.mentions``). To move the only site, or to give every switch
a new model, then loses all objects of a kind although no row is missing. Such a loss counts only from five objects.

A loss can be spread over several syncs. Earlier losses that await a decision are still part of the plan, so they are
counted automatically. The objects of a rejected mass delete count for as long as they are missing.

An object in its grace period counts towards the half, although the plan has no change for it. It counts towards the
tenth once its delete is due, so nobody is asked about an export that is repaired in time.
"""

from collections import Counter, defaultdict
from collections.abc import Container, Mapping, Set

from ledger.infrahub.cascades import iter_links
from ledger.infrahub.composition import Composition
from ledger.plan.changes import PlanContent
from ledger.plan.holds import Hold
from ledger.plan.ids import TargetId
from ledger.plan.model import RemovedObject, collect_removed
from producers.planner.flags import Flag
from producers.planner.guards.losses import MIN_MASS_LOSS
from producers.planner.guards.mentions import is_only_mentioned
from producers.planner.guards.stages import FinishedPlan
from producers.planner.model import ComputedPlan, Matches, PlanningContext


def hold_mass_deletes(plan: FinishedPlan) -> list[Flag[TargetId]]:
    """Hold the changes that contribute to the loss of too many objects."""
    losing_changes, planned = _collect_lost_objects(plan)
    if not planned:
        return []
    context, computed, content = plan.context, plan.computed, plan.content
    expected_back = _find_objects_expected_back(plan)
    pruned_kinds = _find_pruned_kinds(context, computed, content)
    retirements = _find_retirements(plan)

    flags = []
    for kind, node_ids in planned.items():
        missing = node_ids | expected_back[kind] if kind in pruned_kinds else node_ids
        lost = missing | _find_earlier_drops(context, computed, kind)
        if len(lost) < MIN_MASS_LOSS:
            if kind not in pruned_kinds or is_only_mentioned(context.mapping, kind):
                continue
            lost = missing  # In a small kind, a few routine drops would soon add up to half.
        total = len(_find_mapped_nodes(context, computed.matches, kind) | lost)
        retired = missing & retirements

        if 2 * len(lost) > total:
            creates = [change.target for change in content.changes if (change.kind, change.action) == (kind, "create")]
            count, targets = len(lost), [*losing_changes[kind], *creates]
        elif len(retired) >= MIN_MASS_LOSS and 10 * len(retired) > total:
            count, targets = len(retired), [target for target in losing_changes[kind] if target in retired]
        else:
            continue
        reason = _describe_lost_objects(kind, count, total)
        if _loses_kept_object(plan, losing_changes[kind], kind):  # The request lists it, but the counts omit it.
            reason += ", apart from what a person has kept"
        hold = Hold(cause="mass_delete", reason=reason, kind=kind)
        flags += [Flag(target, hold) for target in targets]
    return flags


def _collect_lost_objects(plan: FinishedPlan) -> tuple[Mapping[str, Set[TargetId]], Mapping[str, Set[str]]]:
    """Return by kind the changes that lose objects, and those of the objects that no person has chosen to keep."""
    changes: dict[str, set[TargetId]] = defaultdict(set)
    node_ids: dict[str, set[str]] = defaultdict(set)
    for change in plan.content.changes:
        for loss in plan.losses.get(change.target, ()):
            if loss.field is not None:
                continue
            changes[loss.kind].add(change.target)
            if loss.node_id not in plan.kept.accepted:
                node_ids[loss.kind].add(loss.node_id)
    return changes, node_ids


def _loses_kept_object(plan: FinishedPlan, targets: Set[TargetId], kind: str) -> bool:
    losses = [loss for target in targets for loss in plan.losses[target]]
    return any(loss.kind == kind and loss.node_id in plan.kept.accepted for loss in losses)


def _find_objects_expected_back(plan: FinishedPlan) -> Mapping[str, Set[str]]:
    """Return by kind the objects that are still missing, although their mass delete or mass release was rejected."""
    rejected = set(plan.kept.objects).difference(plan.kept.accepted)
    for claim in plan.context.ledger.decisions.rejected_claims:
        if claim.is_release and claim.approval.doubts_source:
            rejected.add(claim.target)
    by_kind: dict[str, set[str]] = defaultdict(set)
    for losses in plan.losses.values():
        for loss in losses:
            if loss.field is None and loss.node_id in rejected:
                by_kind[loss.kind].add(loss.node_id)
    return by_kind


def _find_retirements(plan: FinishedPlan) -> set[str]:
    """Return the nodes that count towards the tenth, if they are lost. A rejected release stands for its delete."""
    context = plan.context
    if not context.is_sync:  # To remove entries from a document is an ordinary edit.
        return set()
    composition = Composition(context.schema)
    deletes = plan.wanted.deletes
    removed = collect_removed(deletes)
    node_ids: set[str] = {claim.target for claim in context.ledger.decisions.rejected_claims if claim.is_release}
    node_ids.difference_update(removed)
    for delete in deletes:
        if not _goes_with_whole(composition, removed[delete.target], removed):
            node_ids.add(delete.target)
    return node_ids - plan.computed.replaced - context.ledger.releases.approved


def _goes_with_whole(composition: Composition, item: RemovedObject, removed: Container[str]) -> bool:
    """Return whether an object is a port of a ``removed`` switch, or a cable or an address on a removed port.

    The switches and VLANs of a removed site still count, because a sheet that is cut off loses its last sites too.
    """
    if composition.has_components(item.kind):
        return False
    for link in iter_links(item):
        involves_component = composition.is_component(item.kind) or composition.is_component(link.peer.kind)
        if link.peer.id in removed and involves_component and composition.leads_to_whole(link):
            return True
    return False


def _describe_lost_objects(kind: str, lost: int, total: int) -> str:
    if total == 1:
        return f"the source no longer lists its only {kind}"
    if lost == total:
        return f"the source no longer lists any of its {total:,} {kind} objects"
    return f"{lost:,} of {total:,} {kind} objects are missing from the source"


def _find_pruned_kinds(context: PlanningContext, computed: ComputedPlan, content: PlanContent) -> set[str]:
    """Return the kinds to which ``MIN_MASS_LOSS`` does not apply."""
    if not context.is_sync:  # To remove one entry from a document is an ordinary edit, even if it was the last one.
        members = [item for change in content.changes for item in change.cascade]
        counts = Counter(item.kind for item in members if item.id in computed.omitted)
        return {kind for kind, count in counts.items() if count > 1}
    if not context.options.prune_mode:
        return set()
    kinds = {kind for delete in content.deletes for kind in delete.affected_kinds}
    # By their due date, the new rows of a wrong export would have made up for the objects that are released now.
    return kinds | {change.kind for change in content.changes if change.starts_grace_period}


def _find_earlier_drops(context: PlanningContext, computed: ComputedPlan, kind: str) -> set[str]:
    """Return the nodes that earlier passes released and that are still in a grace period, except approved losses."""
    node_ids: set[str] = set()
    for line in computed.coverage:
        if line.due_at is None or line.kind != kind or line.destination_id is None:
            continue
        if not context.claims.is_mapped(line.destination_id):
            node_ids.add(line.destination_id)
    return node_ids - context.ledger.releases.approved


def _find_mapped_nodes(context: PlanningContext, matches: Matches, kind: str) -> set[str]:
    """Return the nodes that the source has mapped so far, except nodes that remain only because of a rejection."""
    node_ids = {node.id for node in context.destination.nodes.values() if node.kind == kind}
    mapped = set(filter(context.claims.is_mapped, node_ids))
    if not context.is_sync:  # Even the first pass of a document can delete, so what it lists counts from the start.
        mapped.update(node_ids.intersection(matches.rows_by_node))
    return mapped - context.ledger.decisions.find_spared_nodes()
