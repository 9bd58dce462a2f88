"""Find the objects and values that a plan loses (ADR 0035). ``mass_deletes`` and ``mass_loss`` hold large losses.

A source *loses* an object if the plan deletes the object. The source also loses an object by releasing ownership: the
object stays in Infrahub, but no longer belongs to the source. A source loses a value if the plan clears the value, or
if the source stops supplying it.

In a field whose values are mostly distinct, a value is also lost in two other ways:

* Many values *collapse* into one. For example, a spreadsheet may round all serials to 2.10235E+11. In contrast,
  upgrading eight devices from two software versions to one version is not a loss.
* It *moves* to another object, as when somebody sorts only the column of serials. Numbers are exempt, because moving
  every switch up its rack gives each switch the position of another.

In a hand-written document, a ``reconcile`` operation deletes the unlisted objects in its scope. These objects count as
lost. Objects that the document deletes explicitly do not count, because those deletes are intentional (ADR 0030).

Releasing ownership counts as a loss even though it writes nothing, because other sources can then overwrite the
released fields.
"""

from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence, Set
from dataclasses import replace
from typing import Any, NamedTuple

from ledger.plan.canonical import canonical_json_text
from ledger.plan.changes import Change, PlanContent
from ledger.plan.claims import Claim, HeldLoss
from ledger.plan.ids import TargetId
from ledger.plan.model import NODE_ID, collect_removed
from ledger.plan.values import is_blank
from producers.planner.extract.records import NodeRecord
from producers.planner.model import ComputedPlan, Draft, Matches, PlanningContext, Row

MIN_MASS_LOSS = 5
"""The minimum number of objects in a mass loss. It does not apply to a prune of over half of a kind."""


class Loss(NamedTuple):
    """The loss of one field of an object or, if ``field`` is None, of the object itself."""

    kind: str
    node_id: str
    field: str | None = None


Losses = Mapping[TargetId, Set[Loss]]
"""The losses that each change contributes to. A change that loses nothing is not listed."""


class Rewrite(NamedTuple):
    """A changed value of one field, or its sorted peer ids. ``is_rename`` says that the node's key changes too."""

    node_id: str
    old: Any
    new: Any
    is_rename: bool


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
    for loss in (*_iter_scrambled_values(context, computed), *_iter_waiting_losses(context, computed)):
        losses[TargetId(loss.node_id)].add(loss)
    for row in computed.matches.rows:  # A value that is left out for its password is no sign of a faulty export.
        if row.record.withheld and (node := computed.matches.get_node(row)):
            losses[TargetId(node.id)] -= {Loss(node.kind, node.id, name) for name in row.record.withheld}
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


def _iter_scrambled_values(context: PlanningContext, computed: ComputedPlan) -> Iterator[Loss]:
    """Yield a loss for each value that collapses or moves, in the fields whose values are mostly distinct."""
    for (kind, field), rewrites in group_rewrites(context, computed.drafts).items():
        if len(rewrites) < MIN_MASS_LOSS:  # This spares a small edit the search of the whole kind.
            continue
        scrambled = _find_collapsed_values(rewrites) | find_moved_values(rewrites)
        if not scrambled:
            continue
        filled = find_filled_nodes(context, computed.matches, kind, [field])[field] | scrambled
        if 2 * _count_distinct_values(context, filled, field) > len(filled):
            yield from (Loss(kind, node_id, field) for node_id in scrambled)


def group_rewrites(context: PlanningContext, drafts: Sequence[Draft]) -> Mapping[tuple[str, str], Sequence[Rewrite]]:
    """Return the values of existing nodes that the source has changed, by kind and field."""
    groups: dict[tuple[str, str], list[Rewrite]] = defaultdict(list)
    for draft in drafts:
        node = draft.node
        if node is None:
            continue
        claim = context.claims.get_own_claim(node.id) or Claim()
        is_rename = not draft.row.ref.identity.keys().isdisjoint(draft.changed)
        for name in draft.changed:
            if name in draft.desired.peers:
                new_value: Any = sorted(peer.id for peer in draft.links.get(name, ()))
                claimed: Any = [claim.links[name]] if name in claim.links else sorted(claim.peers.get(name, ()))
            else:
                new_value, claimed = draft.desired.values[name], claim.values.get(name)
            if new_value != claimed:  # Otherwise the source has not changed, and the write undoes an edit.
                groups[node.kind, name].append(Rewrite(node.id, _get_current_value(node, name), new_value, is_rename))
    return groups


def _find_collapsed_values(rewrites: Sequence[Rewrite]) -> set[str]:
    """Return the nodes in which one new value replaces many distinct values."""
    by_new_value: dict[str, list[Rewrite]] = defaultdict(list)
    for rewrite in rewrites:
        if not _is_empty(rewrite.old) and not _is_empty(rewrite.new):
            by_new_value[canonical_json_text(rewrite.new)].append(rewrite)
    collapsed: set[str] = set()
    for group in by_new_value.values():
        if len({canonical_json_text(rewrite.old) for rewrite in group}) >= MIN_MASS_LOSS:
            collapsed.update(rewrite.node_id for rewrite in group)
    return collapsed


def find_moved_values(rewrites: Sequence[Rewrite]) -> set[str]:
    """Return the nodes whose values go to other nodes. If the names move too, the guards on renames decide."""
    new_values = {canonical_json_text(rewrite.new) for rewrite in rewrites}
    moved = set()
    for rewrite in rewrites:
        if rewrite.is_rename or _is_empty(rewrite.old) or isinstance(rewrite.old, int | float):
            continue
        if canonical_json_text(rewrite.old) in new_values:
            moved.add(rewrite.node_id)
    return moved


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


def find_filled_nodes(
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

    Lost fields count only if ``mass_loss`` holds them. A release counts under any hold, because later passes must know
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
