"""Hold the changes that may follow from a faulty read, a filter, or a restored or replaced server (ADR 0035)."""

from collections.abc import Iterator

from ledger.plan.holds import Hold
from ledger.plan.ids import TargetId
from producers.planner.flags import Flag, NodeChange, PlannedSubject
from producers.planner.guards.fingerprints import can_hide_kind, describe_changed_settings
from producers.planner.guards.stages import FinishedPlan, MatchedRows

_EXCLUDED = Hold(
    cause="source_changed", reason="it deletes objects that are still in the source, but are excluded by a filter"
)


def hold_after_incomplete_read(plan: FinishedPlan) -> list[Flag[TargetId]]:
    """Hold every delete if rows may be missing from the read."""
    incomplete_read = plan.context.sync.incomplete_read
    if not incomplete_read or not plan.content.deletes:
        return []
    hold = Hold(cause="incomplete_source", reason=f"{incomplete_read}, so missing rows may still exist")
    return [Flag(delete.target, hold) for delete in plan.content.deletes]


def hold_after_changed_settings(plan: FinishedPlan) -> Iterator[Flag[TargetId]]:
    """Hold the removal of the objects whose rows a changed setting may be hiding."""
    changed_settings = describe_changed_settings(plan.context)
    if not changed_settings:
        return
    advice = "A filter or a missing permission could be hiding them. Check that they are really gone"
    hold = Hold(cause="source_changed", reason=f"{changed_settings}. {advice}")
    # The start of a grace period is held too. Before its end, another request could confirm the new settings.
    for change in plan.content.changes:
        is_removal = change.cascade or change.starts_grace_period
        if is_removal and can_hide_kind(plan.context, change.kind):
            yield Flag(change.target, hold)


def hold_excluded_deletes(rows: MatchedRows) -> list[Flag[PlannedSubject]]:
    """Hold the delete of each object that other rows depend on, if a filter excludes its row (``match.excluded``)."""
    return [Flag(NodeChange("delete", node_id), _EXCLUDED) for node_id in rows.matches.excluded]


def hold_repairs(plan: FinishedPlan) -> list[Flag[TargetId]]:
    """Hold every change after Infrahub or the ledger was replaced or restored."""
    destination_change = plan.context.ledger.destination_change
    if not destination_change:
        return []
    hold = build_repair_hold(destination_change)
    return [Flag(target, hold) for target in plan.content.targets]


def build_repair_hold(destination_change: str) -> Hold:
    """Return the hold on a repair, given a clause that says how Infrahub or the ledger was replaced or restored."""
    advice = "This plan brings Infrahub back in line with the source. Check its changes before you approve"
    return Hold(cause="destination_changed", reason=f"{destination_change}. {advice}")
