"""Ask for confirmation of changes that are valid, but look like the result of a mistake in the source (ADR 0035).

Each such check is called a *guard*. A guard compares the plan with the ledger's records, and keeps no state of its own.

The guards in this module, ``mass_deletes``, ``mass_loss`` and ``entered_values`` check a finished plan. The guards in
``guards.similar_keys``, ``match.renames`` and ``match.suspected_renames`` run earlier. They check new keys while rows
are being matched to Infrahub objects.
"""

from collections.abc import Iterator

from ledger.core.text import format_sources
from ledger.plan.changes import PlanContent
from ledger.plan.holds import Hold
from ledger.plan.ids import TargetId
from producers.planner.guards.fingerprints import can_hide_kind, describe_changed_settings
from producers.planner.model import PlanningContext


def find_guard_holds(context: PlanningContext, content: PlanContent) -> list[tuple[TargetId, Hold]]:
    """Return the target of each change that a guard holds, with the hold. A target can have several holds."""
    holds = []
    deletes = content.deletes
    if deletes:
        for hold in _hold_all_deletes(context):
            holds += [(delete.target, hold) for delete in deletes]
    if changed_settings := describe_changed_settings(context):
        advice = "A filter or a missing permission could be hiding them. Check that they are really gone"
        reason = f"{changed_settings}. {advice}"
        hold = Hold(cause="source_changed", reason=reason)
        # The start of a grace period is held too. Before its end, another request could confirm the new settings.
        for change in content.changes:
            is_removal = change.cascade or change.starts_grace_period
            if is_removal and can_hide_kind(context, change.kind):
                holds.append((change.target, hold))
    for delete in deletes:
        for member in delete.cascade or ():
            if other := context.ledger.decisions.requested_claims.get(member.id):  # Its claim waits with its update.
                reason = f"it deletes objects that {format_sources(other)} has asked to update"
                holds.append((delete.target, Hold(cause="claimed_elsewhere", reason=reason)))
    if destination_change := context.ledger.destination_change:
        hold = build_repair_hold(destination_change)
        holds += [(target, hold) for target in content.targets]
    return holds


def build_repair_hold(destination_change: str) -> Hold:
    """Return the hold on a repair, given a clause that says how Infrahub or the ledger was replaced or restored."""
    advice = "This plan brings Infrahub back in line with the source. Check its changes before you approve"
    return Hold(cause="destination_changed", reason=f"{destination_change}. {advice}")


def _hold_all_deletes(context: PlanningContext) -> Iterator[Hold]:
    if not context.options.prune_mode:
        yield Hold(cause="unconfirmed_delete", reason="it deletes objects without --prune")
    if context.sync.incomplete_read:
        yield Hold(cause="incomplete_source", reason=f"{context.sync.incomplete_read}, so missing rows may still exist")
