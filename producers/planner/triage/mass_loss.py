"""Require approval when a source loses most objects of one kind, or most values of one field (ADR 0035).

Such a loss usually means that the export is faulty. A source *loses* an object if the plan deletes the object. The
source also loses an object by releasing ownership: the object stays in Infrahub, but no longer belongs to the source. A
source loses a value if the plan clears the value, or if the source stops supplying it.

Suppose that a source has eight devices. If it loses six devices, or six serial numbers, every change that contributes
to the loss waits for approval. Each field is counted separately, so three lost serials and three lost descriptions do
not add up to six.

For a field, only the objects that had a value are counted. If only six devices have a serial, then losing five serials
is a mass loss, however many devices there are.

A loss can be spread over several syncs. Earlier losses that await approval are still part of the plan, so they are
counted automatically. If a grace period is configured, an object that disappears from the source is not deleted until
that period ends. In the meantime, the plan has no change for the object, so this module adds the object to the count.

Values are also lost if many distinct values *collapse* into one. For example, a spreadsheet may round all serials to
2.10235E+11. In contrast, upgrading eight devices from two software versions to one version is not a loss.

In a hand-written document, a ``reconcile`` operation deletes the unlisted objects in its scope. These objects count as
lost. Objects that the document deletes explicitly do not count, because those deletes are intentional (ADR 0030).

Releasing ownership counts as a loss even though it writes nothing, because other sources can then overwrite the
released fields.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence, Set
from dataclasses import replace
from typing import Any, NamedTuple

from ledger.lifecycle.kept_objects import KeptObjects
from ledger.plan.canonical import canonical_json_text
from ledger.plan.changes import Change, PlanContent
from ledger.plan.claims import Claim, HeldLoss
from ledger.plan.holds import Hold
from ledger.plan.ids import TargetId
from ledger.plan.model import NODE_ID, collect_removed
from ledger.plan.values import is_blank
from producers.planner.extract.records import NodeRecord
from producers.planner.model import ComputedPlan, Draft, Matches, PlanningContext, Row

MIN_MASS_LOSS = 5
"""The minimum number of objects in a mass loss. This minimum does not apply to a prune."""


class Loss(NamedTuple):
    """The loss of one field of an object or, if ``field`` is None, of the object itself."""

    kind: str
    node_id: str
    field: str | None = None


Losses = Mapping[TargetId, Set[Loss]]
"""The losses that each change contributes to. A change that loses nothing is not listed."""

_LostNodes = Mapping[tuple[str, str | None], Set[str]]
"""The node ids of some losses, by their kind and field."""


# What a plan loses


def find_losses(context: PlanningContext, computed: ComputedPlan, content: PlanContent) -> Losses:
    """Return what the changes of a full plan lose."""
    removed = collect_removed(content.deletes)
    losses: dict[TargetId, set[Loss]] = defaultdict(set)
    for change in content.changes:
        if change.target not in removed:
            losses[change.target].update(_iter_dropped_claims(context, change, computed.matches.unlisted))
        else:
            losses[change.target].update(_iter_deleted_objects(context, change, computed.omitted))
    for draft in computed.drafts:
        losses[draft.operation.target].update(_iter_cleared_fields(draft))
    for loss in (*_iter_collapsed_values(context, computed), *_iter_waiting_losses(context, computed)):
        losses[TargetId(loss.node_id)].add(loss)
    for change in content.changes:
        _share_lost_links(context, change, losses)
    return {target: lost for target, lost in losses.items() if lost}


def _iter_deleted_objects(context: PlanningContext, delete: Change, omitted: Set[str]) -> Iterator[Loss]:
    for item in delete.cascade:
        was_read = item.id in context.destination.nodes
        if context.is_sync:
            is_lost = was_read
        else:  # A document may delete a device whose ports it has never listed.
            is_own_part = delete.target in omitted and was_read and context.claims.is_mapped(item.id)
            is_lost = item.id in omitted or is_own_part
        if is_lost:
            yield Loss(item.kind, item.id)


def _iter_dropped_claims(context: PlanningContext, change: Change, unlisted: Set[str]) -> Iterator[Loss]:
    if change.target in unlisted:  # A missing nested list, such as from an unreachable host, is not a loss.
        return
    previous = context.claims.get_own_claim(change.target)
    if change.claim is None or previous is None or _is_gone(context, change.kind, change.target):
        return
    if context.claims.is_release(change.claim):
        yield Loss(change.kind, change.target)
        return
    kind = context.schema.kinds[change.kind]
    previous, claim = previous.stated, (change.claim.claim or Claim()).stated
    if claim.row_keys and previous.identity:  # The entry has become ``update_only``, and so releases its identifiers.
        previous = previous.omit(previous.identity)
    for name, value in previous.values.items():
        if name in kind.attributes and _is_cleared(value, claim.values.get(name)):
            yield Loss(change.kind, change.target, name)
    previous_peers = previous.peers | {name: [peer_id] for name, peer_id in previous.links.items()}
    for name, peer_ids in previous_peers.items():
        is_dropped = name not in claim.links and not claim.peers.get(name)
        if is_dropped and any(peer_id in context.destination.nodes for peer_id in set(peer_ids) - unlisted):
            yield Loss(change.kind, change.target, name)


def _iter_cleared_fields(draft: Draft) -> Iterator[Loss]:
    """Yield the fields that an update empties, whether or not the source has claimed them."""
    if draft.node is None:
        return
    wanted = {**draft.desired.values, **draft.desired.peers}
    for name in draft.changed:
        current = draft.node.get_pointers(name) if name in draft.desired.peers else draft.node.values.get(name)
        if _is_cleared(current, wanted[name]):
            yield Loss(draft.node.kind, draft.node.id, name)


def _iter_collapsed_values(context: PlanningContext, computed: ComputedPlan) -> Iterator[Loss]:
    """Yield a loss for each of many distinct values that one value replaces, in fields with mostly distinct values."""
    for (kind, field), nodes_by_new_value in _group_overwritten_nodes(context, computed.drafts).items():
        collapsed: set[str] = set()
        for node_ids in nodes_by_new_value.values():
            if len(node_ids) >= MIN_MASS_LOSS and _count_distinct_values(context, node_ids, field) >= MIN_MASS_LOSS:
                collapsed.update(node_ids)
        if not collapsed:
            continue
        filled = _find_filled_nodes(context, computed.matches, kind, [field])[field] | collapsed
        if 2 * _count_distinct_values(context, filled, field) > len(filled):
            yield from (Loss(kind, node_id, field) for node_id in collapsed)


def _group_overwritten_nodes(
    context: PlanningContext, drafts: Sequence[Draft]
) -> Mapping[tuple[str, str], Mapping[str, Set[str]]]:
    """Return the nodes whose value the source overwrites with a new value, by kind and field, then by new value."""
    groups: dict[tuple[str, str], dict[str, set[str]]] = defaultdict(lambda: defaultdict(set))
    for draft in drafts:
        node = draft.node
        if node is None:
            continue
        claim = context.claims.get_own_claim(node.id) or Claim()
        for name in draft.changed:
            if name in draft.desired.peers:
                new_value: Any = sorted(peer.id for peer in draft.links.get(name, ()))
                claimed: Any = [claim.links[name]] if name in claim.links else sorted(claim.peers.get(name, ()))
            else:
                new_value, claimed = draft.desired.values[name], claim.values.get(name)
            if new_value == claimed:  # The source has not changed. The write undoes an edit.
                continue
            if not _is_empty(new_value) and not _is_empty(_get_current_value(node, name)):
                groups[node.kind, name][canonical_json_text(new_value)].add(node.id)
    return groups


def _count_distinct_values(context: PlanningContext, node_ids: Set[str], field: str) -> int:
    nodes = context.destination.nodes
    return len({canonical_json_text(_get_current_value(nodes[node_id], field)) for node_id in node_ids})


def _get_current_value(node: NodeRecord, name: str) -> Any:
    if name in node.values:
        return node.values[name]
    return sorted(peer.id for peer in node.get_pointers(name))


def _iter_waiting_losses(context: PlanningContext, computed: ComputedPlan) -> Iterator[Loss]:
    """Yield the held losses that a plan repeats. A bad value stays held even if most of its column is repaired."""
    updates: dict[str, Draft] = {draft.node.id: draft for draft in computed.drafts if draft.node is not None}
    for held in context.ledger.decisions.waiting:
        draft = updates.get(held.target)
        if draft is None or held.hold is None or held.hold.cause != "mass_delete" or held.change.action != "update":
            continue
        lost_fields = {hold.field for hold in held.approval.request.holds if hold.kind == held.change.kind}
        for name in held.find_repeated_fields(draft.operation, draft.changed):
            if name in lost_fields:
                yield Loss(draft.row.kind, held.target, name)


def _share_lost_links(context: PlanningContext, change: Change, losses: dict[TargetId, set[Loss]]) -> None:
    """Let both ends of a link be held together. If a site's row lists a device, the link is claimed on the device."""
    previous = context.claims.get_own_claim(change.target) if losses[change.target] else None
    if previous is None:
        return
    for name, peer_id in previous.links.items():
        link = Loss(change.kind, change.target, name)
        if link not in losses[change.target]:
            continue
        peer = TargetId(peer_id)
        if peer in change.needs:  # The change to the site removes the link.
            losses[peer].add(link)
        elif change.operation is None and peer in context.destination.nodes:
            release = Loss(context.destination.nodes[peer].kind, peer)
            if release in losses[peer]:
                losses[change.target].add(release)


def _is_cleared(before: Any, after: Any) -> bool:
    return not _is_empty(before) and _is_empty(after)


def _is_empty(value: Any) -> bool:
    return is_blank(value) or value in ((), [], {})


def _is_gone(context: PlanningContext, kind: str, node_id: str) -> bool:
    """Return whether a claimed node no longer exists. A node whose kind has left the mapping was merely not read."""
    if node_id in context.destination.nodes:
        return False
    return kind in context.mapping.kinds or kind not in context.schema.kinds or not context.claims.is_mapped(node_id)


# Which losses are held


def hold_mass_losses(
    context: PlanningContext, computed: ComputedPlan, content: PlanContent, losses: Losses, kept: KeptObjects
) -> list[tuple[TargetId, Hold]]:
    """Hold the changes of ``content`` that contribute to a mass loss, and the creates of a kind with a mass loss.

    New rows do not make up for missing ones: a wrong export or a wrong key replaces every object with another. The
    ``kept`` objects do not count, because a person has already seen that they are missing.
    """
    lost_nodes: dict[tuple[str, str | None], set[str]] = defaultdict(set)
    for change in content.changes:
        for loss in losses.get(change.target, ()):
            if loss.node_id not in kept:
                lost_nodes[loss.kind, loss.field].add(loss.node_id)
    # Part of a lost column may have been postponed behind a request. That part stays held if the rest was rejected.
    for item in context.ledger.decisions.list_rejected_items():
        for loss in losses.get(item.target, ()):
            if loss.field is not None and (loss.kind, loss.field) in lost_nodes:
                lost_nodes[loss.kind, loss.field].add(loss.node_id)
    doubts = [
        *_hold_lost_objects(context, computed, content, lost_nodes),
        *_hold_lost_values(context, computed.matches, lost_nodes),
    ]

    holds = []
    for change in content.changes:
        subjects = {(loss.kind, loss.field) for loss in losses.get(change.target, ())}
        if change.action == "create":
            subjects.add((change.kind, None))
        holds += [(change.target, hold) for hold in doubts if (hold.kind, hold.field) in subjects]
    return holds


def _hold_lost_objects(
    context: PlanningContext, computed: ComputedPlan, content: PlanContent, lost_nodes: _LostNodes
) -> Iterator[Hold]:
    """Yield a hold for each kind of which too many objects are lost."""
    pruned_kinds = _find_pruned_kinds(context, computed, content)
    for (kind, field), planned in lost_nodes.items():
        if field is not None:
            continue
        lost = _find_earlier_drops(context, computed, kind).union(planned)
        if len(lost) < MIN_MASS_LOSS:
            if kind not in pruned_kinds:
                continue
            lost = set(planned)  # In a small kind, a few routine drops would soon add up to half.
        total = len(_find_mapped_nodes(context, computed.matches, kind) | lost)
        if 2 * len(lost) > total:
            yield Hold(cause="mass_delete", reason=_describe_lost_objects(kind, len(lost), total), kind=kind)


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


def _hold_lost_values(context: PlanningContext, matches: Matches, lost_nodes: _LostNodes) -> Iterator[Hold]:
    """Yield a hold for each field of a kind that loses too many of its values."""
    fields_by_kind: dict[str, list[str]] = defaultdict(list)
    for (kind, field), lost in lost_nodes.items():
        if field is not None and len(lost) >= MIN_MASS_LOSS:
            fields_by_kind[kind].append(field)
    for kind, fields in fields_by_kind.items():
        filled = _find_filled_nodes(context, matches, kind, fields)
        for field in fields:
            lost = lost_nodes[kind, field]
            total = len(filled[field].union(lost))
            if 2 * len(lost) > total:
                reason = f"{len(lost):,} of {total:,} {kind}.{field} values are missing from the source"
                yield Hold(cause="mass_delete", reason=reason, kind=kind, field=field)


def _find_filled_nodes(
    context: PlanningContext, matches: Matches, kind: str, fields: Sequence[str]
) -> Mapping[str, set[str]]:
    """Return for each field the nodes that had a value of this source. Values that only others supply do not count."""
    filled: dict[str, set[str]] = defaultdict(set)
    for node in context.destination.nodes.values():
        if node.kind != kind:
            continue
        claim, row = context.claims.get_own_claim(node.id), matches.get_row(node.id)
        stated = (claim or Claim()).stated
        for name in fields:
            is_claimed = not _is_empty(stated.peers.get(name, stated.get(name)))
            if is_claimed or (row is not None and _keeps_value(row, node, name)):
                filled[name].add(node.id)
    return filled


def _keeps_value(row: Row, node: NodeRecord, name: str) -> bool:
    """Return whether a field has a value both in a node and in its row.

    The claims may not show this: a first pass has no claims, and a site's device list is claimed on the devices.
    """
    if name in row.peers:
        return bool(row.peers[name] and node.get_pointers(name))
    if name in row.record.defaulted:
        return False
    return not _is_empty(row.record.values.get(name)) and not _is_empty(node.values.get(name))


def record_held_loss(context: PlanningContext, change: Change, losses: Losses) -> Change:
    """Return a change with its loss recorded in its claim, if the change is held and has no write that shows the loss.

    Lost fields count only if this guard holds them. A release counts under any hold, because later passes must know
    that its row was missed. A doubted rename loses the old key.
    """
    if not change.holds or change.operation is not None or change.claim is None:
        return change
    is_release = Loss(change.kind, change.target) in losses.get(change.target, ())
    is_rename = change.hold_cause == "reassigned_ids" and not is_release
    if not is_release and not is_rename and not any(hold.cause == "mass_delete" for hold in change.holds):
        return change
    previous = context.claims.get_own_claim(change.target) or Claim()
    ref = context.destination.get_ref(change.target)
    fields = [loss.field for loss in losses.get(change.target, ()) if loss.node_id == change.target and loss.field]
    identity = previous.identity or (ref.identity if ref else {NODE_ID: change.target})
    loss = HeldLoss(identity=identity, fields=sorted(fields), is_rename=is_rename)
    return replace(change, claim=change.claim.model_copy(update={"loss": loss}))
