"""Update the baselines of the objects that a run has written, and of the objects linked to them (ADR 0048).

A *baseline* is the last value of a field that apply-ledger wrote or confirmed in Infrahub. Any other value in Infrahub
counts as a manual edit. A link has a field at each end, so writing one end also changes the baseline of the other end.

For example, a plan moves the switch ``sw1`` between two sites. The first update removes ``sw1`` from ``ams.devices``,
and the second update adds ``sw1`` to ``fra.devices``. Suppose that the run fails between the two updates. The switch
now has no site in Infrahub, so the baseline of ``sw1.site`` becomes null.

The update wrote only ``ams.devices``, so this module must work out that the other end of the link is ``sw1.site``. It
uses the source's *claim* on ``sw1``, which lists the values that the source supplies. The field ``site`` pointed to
``ams`` before the run, but not in the plan's new claim, so ``site`` must be the other end. For a link that is in no
claim yet, the module finds the other end in the ledger's copy of the Infrahub schema.
"""

import json
from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, field

from ledger.ownership.baseline import Baseline
from ledger.ownership.field_history import FieldHistory
from ledger.ownership.link_ends import LinkEnds
from ledger.ownership.rules import ObjectOwnership
from ledger.plan.canonical import canonical_json_text
from ledger.plan.claims import Claim, FoundValues
from ledger.projections.field_writes import is_same_json
from ledger.projections.outcomes import FieldWriteRow
from ledger.projections.page import Transaction
from ledger.projections.plan_lines import iter_claim_changes, split_batches
from ledger.projections.progress import RunProgress


@dataclass(slots=True)
class NodeWrites:
    """What a run has written to one node.

    Attributes:
        rows: The last write to each of its own fields.
        old_peers: The peers that the plan found in each relationship that it changes.
        linked_by, unlinked_by: The other nodes whose writes have added or removed a link to this one.
        listed_in: The writes of ``linked_by`` that have added this node.
        planned: The plan's claim on the node, in force or not. None if the plan leaves the claim as it is.
        restored: The baselines of the fields to which a revert has written manual edits back.
    """

    rows: list[FieldWriteRow] = field(default_factory=list)
    old_peers: dict[str, list[str]] = field(default_factory=dict)
    linked_by: set[str] = field(default_factory=set)
    unlinked_by: set[str] = field(default_factory=set)
    listed_in: list[FieldWriteRow] = field(default_factory=list)
    planned: Claim | None = None
    restored: FoundValues | None = None


async def read_node_writes(tx: Transaction, run_id: str, run: RunProgress) -> dict[str, NodeWrites]:
    """Return the writes of the attempt that has just ended, by node id. Fold the attempt's claims first."""
    writes: dict[str, NodeWrites] = defaultdict(NodeWrites)
    relinked = set()
    for node_ids in split_batches(sorted(run.just_written_kinds)):
        records = await tx.session.fetch_all(
            "fold_read_baseline_writes",
            binding_id=tx.binding_id,
            node_ids=node_ids,
            run_id=run_id,
            is_revert=run.is_revert,
        )
        for record in records:
            row = FieldWriteRow(**record)
            writes[row.node_id].rows.append(row)
            if row.peer_ids is not None:
                relinked.add(row.node_id)
    if relinked:
        await _add_peers(tx, run, writes, relinked)
    if run.is_revert:
        await _add_restored_baselines(tx, run, writes)
    return writes


async def _add_restored_baselines(tx: Transaction, run: RunProgress, writes: dict[str, NodeWrites]) -> None:
    async for changes in iter_claim_changes(tx, run.checksum):
        for change in changes:
            node_id = run.get_node_id(change.node)
            if node_id in writes and change.restore is not None:
                writes[node_id].restored = change.restore.baselines


async def _add_peers(tx: Transaction, run: RunProgress, writes: dict[str, NodeWrites], relinked: set[str]) -> None:
    """Add to ``writes`` which peers the ``relinked`` nodes have gained and lost, and what the plan claims for them."""
    for record in await tx.session.fetch_all("fold_read_updates", bytes.fromhex(run.checksum), list(relinked)):
        line = json.loads(record["line"])
        writes[line["destination_id"]].old_peers = line.get("peer_ids", {})
    for node_id in relinked:
        for row in writes[node_id].rows:
            added, removed = _compare_peers(row, writes[node_id].old_peers.get(row.field, ()))
            for peer_id in added:
                writes[peer_id].linked_by.add(node_id)
                writes[peer_id].listed_in.append(row)
            for peer_id in removed:
                writes[peer_id].unlinked_by.add(node_id)

    async for changes in iter_claim_changes(tx, run.checksum):
        for change in changes:
            if change.node in writes:
                writes[change.node].planned = change.claim or Claim()


def _compare_peers(row: FieldWriteRow, old_peers: Sequence[str]) -> tuple[set[str], set[str]]:
    """Return the peers that a write has added, and those that it has removed or whose ids the ledger does not know."""
    written = {peer_id for peer_id in row.peer_ids or () if peer_id}
    return written - set(old_peers), set(old_peers) - written


def record_writes(owned: ObjectOwnership, writes: NodeWrites, run: RunProgress, history: FieldHistory) -> None:
    """Make what a run has written the baseline of an object, unless it is a manual edit that a revert restores."""
    baseline = owned.get_baseline()
    in_force = owned.claims.get(run.source, Claim())
    planned = writes.planned or in_force
    _record_other_ends(baseline, owned, writes, planned, run)

    former_names = history.get_former_names(owned.kind)
    restored = writes.restored or FoundValues()
    for row in writes.rows:
        name = former_names.get(row.field) or row.field
        value = json.loads(row.new)
        if row.field in restored.values:
            baseline.values[name] = restored.values[row.field]
        elif row.field in restored.links:
            target = restored.links[row.field]
            baseline.links[name] = None if target is None else run.get_node_id(target)
        elif row.peer_ids is None:
            # The table rewrites numbers such as 1e+22, so an equal claim is the better copy.
            claimed = in_force.values.get(name)
            baseline.values[name] = claimed if is_same_json(row.new, canonical_json_text(claimed)) else value
        elif isinstance(value, list):
            # Only what the write changed counts, because it also repeats the peers that people have added.
            old_peers = writes.old_peers.get(row.field, ())
            added, removed = _compare_peers(row, old_peers)
            if run.is_revert and None in row.peer_ids:
                # A guess misses a peer that no run has written, such as a tag. The restored claim has its id.
                added |= set(planned.peers.get(name, ())).difference(old_peers)
            listed = _collect_listed_peers(owned, name, run, planned)
            baseline.change_peers(name, added=added & listed, removed=removed - listed)
            released = [run.get_node_id(target) or target for target in restored.peers.get(row.field, ())]
            baseline.change_peers(name, added=released)
        elif value is None:
            baseline.links[name] = None
        elif name in in_force.links and not run.is_revert:
            baseline.links[name] = in_force.links[name]  # The planner knew this id. The row may have a guess.
        elif row.peer_ids[0] is not None or name in in_force.unstated:  # An unstated link implies no baseline.
            baseline.links[name] = row.peer_ids[0] or in_force.links.get(name)
        else:
            baseline.links.pop(name, None)
    owned.set_baseline(baseline)
    owned.drop_outdated_owners()


def _record_other_ends(
    baseline: Baseline, owned: ObjectOwnership, writes: NodeWrites, planned: Claim, run: RunProgress
) -> None:
    """Follow the links that were written from the ends of other nodes."""
    for name, peer_id in baseline.links.items():
        is_owned_by_other = owned.owners.get(name, run.source) != run.source
        is_kept_by_other = is_owned_by_other and bool(owned.list_confirming_sources(name, excluding=run.source))
        if peer_id in writes.unlinked_by and planned.stated.links.get(name) != peer_id and not is_kept_by_other:
            baseline.links[name] = None
    for name, target in planned.links.items():
        if run.get_node_id(target) in writes.linked_by:
            baseline.links[name] = run.get_node_id(target)
    for name in {*baseline.peers, *planned.peers}:
        listed = _collect_listed_peers(owned, name, run, planned)
        baseline.change_peers(name, added=writes.linked_by & listed, removed=writes.unlinked_by - listed)


def record_unclaimed_links(owned: ObjectOwnership, writes: NodeWrites, run: RunProgress, ends: LinkEnds) -> None:
    """Give a baseline to the single end of a link that the run has written from the other end, but does not claim.

    A port claims its cable only in a later run if the port was synced before the cable, or if the port's own update is
    held. Without this baseline, the link would count as a manual edit until then.
    """
    if run.is_revert or run.source not in owned.claimants:
        return
    baseline = owned.get_baseline()
    for row in writes.listed_in:
        name = ends.get_reverse_fields(run.just_written_kinds[row.node_id], row.field).get(owned.kind)
        if name is not None and ends.is_single(owned.kind, name):
            baseline.links[name] = row.node_id
            owned.set_baseline(baseline)


def _collect_listed_peers(owned: ObjectOwnership, name: str, run: RunProgress, planned: Claim) -> set[str]:
    """Return the peers that any source states in a list once the whole plan is applied."""
    claims = owned.claims | {run.source: planned}
    targets = {target for claim in claims.values() for target in claim.stated.peers.get(name, ())}
    return {run.get_node_id(target) or target for target in targets}
