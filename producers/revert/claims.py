"""Undo the changes that a run made to the ownership of values.

The ledger records the values that each source supplies for an object. This record is the source's *claim*. A revert
adjusts the claims as follows:

- If the source first supplied the description of sw1 in the reverted run, the source releases ownership of the
  description.
- If the run took over the description from another source, that other source becomes the owner again.
- Changes that later runs made to the claim are kept.
- If the revert cannot write an object, the claim on that object stays unchanged.

The ledger also records each field's *baseline*, the value that apply-ledger last wrote to Infrahub or found to be
already correct. A value that differs from the baseline is a manual edit. If the run overwrote or deleted a manual edit,
the revert restores the earlier baseline too. The restored value is then recognized as a manual edit again.
"""

from collections.abc import Mapping, Sequence, Set
from typing import Any

from ledger.infrahub.nodes import PeerPointer
from ledger.ownership.releases import add_values, select_matching_baseline, subtract_values
from ledger.ownership.rules import ObjectOwnership
from ledger.plan.canonical import Identity, same_bytes
from ledger.plan.claims import Claim, ClaimChange, FoundValues, Restoration, keep_hashes, merge_claims
from ledger.plan.coverage import FieldConflict
from ledger.plan.describe import is_reference
from ledger.plan.ids import TargetId
from ledger.plan.model import NODE_ID
from producers.planner.claim_index import ClaimIndex
from producers.planner.declared_planner import DeclaredPlan
from producers.planner.match.declared import DeclaredObject
from producers.revert.inverse import Inverse
from producers.revert.model import RevertConflict, RevertContext
from producers.revert.ownership import OwnershipHistory

_CreateIds = Mapping[str, str | None]
"""By the node id of each object that the run deleted: the operation that creates it again, or None if none does.

The plan's claims use the id of that operation in place of a node id.
"""


def restore_claims(context: RevertContext, plan: DeclaredPlan, inverse: Inverse) -> list[ClaimChange]:
    """Return the changes of claims for a revert's plan, which was made from ``inverse``."""
    history, writes = context.history, inverse.objects
    skipped = {node_id for node_id in plan.rows if plan.is_skipped(node_id)}
    skipped.update(node.id for node in inverse.left_alone if node not in writes)
    create_ids: dict[str, str | None] = {}
    for node in context.changes.removed:
        if node.id not in context.nodes:
            is_recreated = node.id in plan.rows and node.id not in skipped
            create_ids[node.id] = plan.build_create_id(node.id) if is_recreated else None

    written = {PeerPointer(row.kind, node_id) for node_id, row in plan.rows.items()}
    changes = []
    for node in sorted((history.list_changed() | written) - context.changes.created):
        baselines = _find_former_baselines(context, writes[node], create_ids) if node in writes else None
        if create_ids.get(node.id):
            changes.append(_claim_recreated(history, node, create_ids, plan, baselines))
        elif node.id in context.nodes and node.id not in skipped:
            change = _claim_existing(history, node, create_ids, baselines)
            if change is not None:
                changes.append(change)
    return changes


def _claim_recreated(
    history: OwnershipHistory,
    node: PeerPointer,
    create_ids: _CreateIds,
    plan: DeclaredPlan,
    baselines: FoundValues | None,
) -> ClaimChange:
    """Give an object that is created again its old claim and its origin."""
    before = history.get_versions(node).before
    claim = _translate_claim(history, before, create_ids)
    if _has_node_id(claim.identity or {}):  # The old ids are gone.
        claim = claim.model_copy(update={"identity": plan.rows[node.id].ref.identity})
    # A row that was dropped before the delete, as in a grace period, must find the object by its id when it returns.
    dropped_rows = {source: _translate_peers(history, row, create_ids) for source, row in before.dropped_rows.items()}
    restoration = Restoration(
        owners=history.find_owners_to_restore(node),
        orphan_of=before.orphan_of,
        dropped_by=sorted(before.dropped_rows),
        dropped_rows=dropped_rows,
        created_by=before.created_by,
        former_ids=[*before.former_ids, node.id],
        baselines=baselines,
        released=_find_values_to_protect(history, node, claim, create_ids),
    )
    return _build_change(history, node, plan.build_create_id(node.id), claim, restoration)


def _claim_existing(
    history: OwnershipHistory, node: PeerPointer, create_ids: _CreateIds, baselines: FoundValues | None
) -> ClaimChange | None:
    """Undo the run's changes to a claim, but not later ones. Return None if nothing would differ."""
    before, after, now = history.get_versions(node)
    base, present = _translate_claim(history, after, create_ids), _translate_claim(history, now, create_ids)
    claim = merge_claims(base=base, preferred=present, other=_translate_claim(history, before, create_ids))
    if history.is_limited or present.identity != base.identity:  # Otherwise the whole identity returns.
        claim = claim.model_copy(update={"identity": _merge_identity(history, node)})
    owners = history.find_owners_to_restore(node)
    released = _find_values_to_protect(history, node, claim, create_ids)
    is_same_claim = same_bytes(dict(claim), dict(now.claims.get(history.source, Claim())))
    if is_same_claim and not owners and not released and baselines is None:
        return None
    restoration = Restoration(
        owners=owners,
        orphan_of=before.orphan_of,
        dropped_by=sorted(before.dropped_rows),
        baselines=baselines,
        released=released,
    )
    return _build_change(history, node, node.id, claim, restoration)


def _merge_identity(history: OwnershipHistory, node: PeerPointer, visited: Set[str] = frozenset()) -> Identity | None:
    """Return the identity that the source claims for an object after the revert, deciding each field by itself.

    Suppose that a run has renamed a switch and its port. Undoing either rename changes only a part of the port's
    identity. ``visited`` has the ids of the objects whose identities contain this one.
    """
    before, after, now = (owned.claims.get(history.source, Claim()) for owned in history.get_versions(node))
    merged = merge_claims(base=after, preferred=now, other=before)
    if merged.identity is None:
        return None
    old_identity, written_identity = before.identity or {}, after.identity or {}
    identity = dict(merged.identity)
    for name, value in merged.identity.items():
        if name in old_identity and same_bytes(value, written_identity.get(name)):
            identity[name] = old_identity[name]

    for name, peer_id in merged.links.items():
        reference = identity.get(name)
        if reference is None or not is_reference(reference) or peer_id in visited:
            continue
        peer = history.get_current_node(reference["peer_kind"], peer_id)
        peer_identity = _merge_identity(history, peer, {*visited, node.id})
        if peer_identity is not None and peer_identity.keys() == reference["identity"].keys():
            identity[name] = {**reference, "identity": peer_identity}
    return identity


def _find_former_baselines(context: RevertContext, write: DeclaredObject, create_ids: _CreateIds) -> FoundValues | None:
    """Return the baselines from before the run that the revert's writes and claims do not imply, if any."""
    history = context.history
    before, _, _ = history.get_versions(PeerPointer(write.kind, write.id))
    baseline = before.get_baseline()

    # What a person had entered must not become a baseline, or the next sync would overwrite it without a question.
    values = {}
    for name, value in write.values.items():
        if not same_bytes(value, baseline.values.get(name)):
            values[name] = baseline.values.get(name)

    links: dict[str, str | None] = {}
    relationships = context.schema.kinds[write.kind].relationships
    for name, peer_ids in write.peers.items():
        if relationships[name].cardinality == "many":
            continue  # The baseline of a list follows the claims, and never adopts an edit.
        if recorded_id := baseline.links.get(name):
            expected_id = history.get_current_id(recorded_id)
            if expected_id not in peer_ids:
                links[name] = create_ids.get(expected_id, expected_id)
        elif peer_ids:
            links[name] = None
    peers = _find_released_peers(history, before, write, create_ids)
    return FoundValues(values=values, links=links, peers=peers) if values or links or peers else None


def _find_released_peers(
    history: OwnershipHistory, before: ObjectOwnership, write: DeclaredObject, create_ids: _CreateIds
) -> dict[str, list[str]]:
    """Return the restored peers that a source had added and then released. They would otherwise look like edits."""
    claimed = before.combine_claims().peers
    released: dict[str, list[str]] = {}
    for name, recorded_ids in before.get_baseline().peers.items():
        written = set(write.peers.get(name, ()))
        for recorded_id in sorted(set(recorded_ids).difference(claimed.get(name, ()))):
            peer_id = history.get_current_id(recorded_id)
            target = create_ids.get(peer_id, peer_id)
            if peer_id in written and target is not None:
                released.setdefault(name, []).append(target)
    return released


def _find_values_to_protect(
    history: OwnershipHistory, node: PeerPointer, claim: Claim, create_ids: _CreateIds
) -> dict[str, Claim]:
    """Return the supplied values that the run has replaced, deleted or claimed again, by their source.

    A restored value may no longer be in any claim, because its row has disappeared or its peer gets a new id. Such a
    value counts as released. ``claim`` is the revert's own claim.
    """
    before, after, _ = history.get_versions(node)
    by_source = {}
    for source in sorted({*before.claims, *before.released}):
        supplied = select_matching_baseline(before.get_supplied(source), before.get_baseline())
        replaced = subtract_values(supplied, select_matching_baseline(supplied, after.get_baseline()))
        reclaimed = subtract_values(before.released.get(source, Claim()), after.released.get(source, Claim()))
        values = _translate_peers(history, add_values(replaced, reclaimed), create_ids)
        if source == history.source:
            values = subtract_values(values, claim)
        if not values.is_empty:
            by_source[source] = values
    return by_source


def _translate_claim(history: OwnershipHistory, owned: ObjectOwnership, create_ids: _CreateIds) -> Claim:
    return _translate_peers(history, owned.claims.get(history.source, Claim()), create_ids)


def _translate_peers(history: OwnershipHistory, claim: Claim, create_ids: _CreateIds) -> Claim:
    """Return a claim with its peers named as in the plan, without those that will not exist."""

    def translate(peer_ids: Sequence[str]) -> list[str]:
        current_ids = [history.get_current_id(peer_id) for peer_id in peer_ids]
        names = [create_ids.get(peer_id, peer_id) for peer_id in current_ids]
        return sorted(name for name in names if name is not None)

    links = {}
    for name, peer_id in claim.links.items():
        if translated := translate([peer_id]):
            links[name] = translated[0]
    peers = {name: translate(peer_ids) for name, peer_ids in claim.peers.items()}
    return claim.model_copy(update={"links": links, "peers": peers})


def _has_node_id(identity: Mapping[str, Any]) -> bool:
    """Return whether an identity names its object, or a peer in it, by node id."""
    peers = [value["identity"] for value in identity.values() if is_reference(value)]
    return NODE_ID in identity or any(_has_node_id(peer) for peer in peers)


def _build_change(
    history: OwnershipHistory, node: PeerPointer, target: str, claim: Claim, restoration: Restoration
) -> ClaimChange:
    now = history.get(node)
    # The fields that the source takes back from their present owner.
    forced = sorted(name for name in claim.fields if restoration.owners.get(name) == history.source)
    contested = now.find_contested(history.source, claim) | {name: now.get_owned_value(name) for name in forced}
    return ClaimChange(
        kind=node.kind,
        node=TargetId(target),
        claim=keep_hashes(claim.unmapped) if claim.is_empty else claim,
        forced=forced,
        contested=contested,
        restore=restoration,
    )


def list_forced_fields(changes: Sequence[ClaimChange], claims: ClaimIndex) -> list[RevertConflict]:
    """Return each field that the revert takes back from another source, so that the reviewer sees it."""
    conflicts = []
    for change in changes:
        claim = change.claim or Claim()
        for name in change.forced:
            held = change.contested[name]
            value, owner_value = claim.get(name), held.value
            if name in claim.links:
                value, owner_value = claims.describe_node(value), claims.describe_node(owner_value)
            detail = FieldConflict(field=name, value=value, owner=held.owner, owner_value=owner_value, status="forced")
            # Only an object that still exists can have another owner, so ``change.node`` is a node id.
            conflicts.append(RevertConflict(PeerPointer(change.kind, change.node), detail))
    return conflicts
