"""Prevent old values on a restored or replaced Infrahub server from being mistaken for manual edits (ADR 0047).

After a restore, a *repair* plan brings Infrahub back in line with the source. The repair may have to skip some values.

Suppose that the restore has brought back the old serial of sw1, and that the repair skips sw1 because its row is
invalid. Once the row is corrected, the old serial would look like a manual edit, and ``on_drift: keep`` would keep it
permanently. The repair therefore records the old serial as the *baseline*, which is the value that apply-ledger expects
to find in Infrahub. A later sync can then replace the serial with an ordinary update.
"""

from collections.abc import Mapping, Sequence
from dataclasses import replace

from ledger.plan.changes import Change, PlanContent
from ledger.plan.claims import FoundValues
from ledger.plan.ids import NodeId, get_node_target
from ledger.plan.model import collect_removed
from producers.planner.extract.records import NodeRecord
from producers.planner.guards.source_faults import build_repair_hold
from producers.planner.match.row_ids import restate_claim
from producers.planner.model import PlanningContext
from producers.planner.ownership.drift import collect_mapped_fields
from producers.planner.ownership.edits import EditFinder
from producers.planner.triage.proposals import QueueReport
from producers.planner.triage.wanted import WantedPlan
from producers.planner.typed_secrets import is_typed_secret


def record_unrepaired_values(wanted: WantedPlan, queue: QueueReport) -> PlanContent:
    """Return ``queue.ready``. For a repair, add baselines for the source's fields that differ but are not written."""
    context, content = wanted.context, queue.ready
    ledger = context.ledger
    if ledger.destination_change is None or not context.is_sync or _is_repair_pending(context, queue):
        return content
    hold = build_repair_hold(ledger.destination_change)
    rejected = ledger.decisions.list_rejected_items()
    exempt = {*collect_removed(content.deletes), *(held.target for held in rejected)}
    edits, mapped = EditFinder(context, wanted.computed.matches), collect_mapped_fields(context)

    changes = {change.target: change for change in content.changes}
    for node_id in sorted((context.claims.own & context.destination.nodes.keys()) - exempt):
        node, target = context.destination.nodes[node_id], get_node_target(NodeId(node_id))
        change = changes.get(target) or Change(target, node.kind, holds=[hold])
        unwritten = _find_own_fields(context, node, mapped) - change.observed.keys()
        for name, value in node.values.items():  # The ledger would keep a password for ever, even as a baseline.
            if name in unwritten and is_typed_secret(context, node.kind, node_id, name, value):
                unwritten.remove(name)
        edited = edits.find_edited_values(node, unwritten)
        if edited.fields:
            record = change.claim or restate_claim(context, node)
            changes[target] = replace(change, claim=record.model_copy(update={"found": FoundValues(**dict(edited))}))
    return replace(content, changes=list(changes.values()))


def _is_repair_pending(context: PlanningContext, queue: QueueReport) -> bool:
    """Return whether an approved repair, which has these baselines, is proposed or waits for its turn."""
    decisions, backlog = context.ledger.decisions, queue.backlog
    ahead = decisions.list_changes_ahead(backlog.approved_run, with_proposal=backlog.proposal is not None)
    return any(hold.cause == "destination_changed" for held in ahead for hold in held.approval.request.holds)


def _find_own_fields(context: PlanningContext, node: NodeRecord, mapped: Mapping[str, Sequence[str]]) -> set[str]:
    """Return the fields of a node that this source sets, and that no other source owns."""
    claim, state = context.claims.get_own_claim(node.id), context.claims.get(node.id)
    if claim is None or state is None:
        return set()
    names = set(claim.links)  # The row of the peer may set them.
    if claim.identity is not None:
        names.update(mapped.get(node.kind, ()))
    elif claim.has_row:  # An ``update_only`` row sets only what it claims.
        names.update(claim.values, claim.peers)
    return {name for name in names if state.owners.get(name, context.source) == context.source}
