"""The section of a terminal review that says why a plan waits, for whom, and what has been decided."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from rich.text import Text

from ledger.approvals import Approval
from ledger.core.text import shorten_text
from ledger.plan.describe import escape_name, format_object
from ledger.plan.holds import Hold
from ledger.plan.saved import Resource, SavedPlan
from ledger.review.changes import split_numbers
from ledger.review.context import ReviewContext
from ledger.review.printer import Printer
from ledger.review.resources import SUMMARY_LIMIT
from ledger.review.summary import SIGNS, STYLES

_MAX_REASONS_LENGTH = 1000


def print_holds(
    printer: Printer, saved: SavedPlan, resources: Sequence[Resource], ledger: ReviewContext, *, detail: bool
) -> None:
    """Print the held changes by cause, and the state of the plan's request. A safe plan has neither."""
    approval = ledger.approval
    holds = approval.request.holds if approval else saved.manifest.holds
    if not holds:
        return
    printer.add_line(Text(_describe_state(holds, approval), style="bold yellow"))
    if ledger.outdated:
        printer.add_line(Text(f"!! {ledger.outdated}", style="yellow"), 2)
    for line in _describe_request(approval) if approval else ():
        printer.add_line(Text(shorten_text(line, _MAX_REASONS_LENGTH)), 2)
    for heading, changes in _group_changes(holds, resources):
        printer.add_line(Text(shorten_text(heading, _MAX_REASONS_LENGTH), style="bold"), 2)
        visible = changes if detail else changes[:SUMMARY_LIMIT]
        for change in visible:
            name = format_object(change.kind, change.identity)
            text = Text(f"{SIGNS[change.action]} {name}", style=STYLES[change.action])
            if change.target in ledger.rejected:
                text.append("  rejected", style="bold")
            printer.add_line(text, 4)
        if len(changes) > len(visible):
            printer.add_line(Text(f"… {len(changes) - len(visible):,} more; --detail lists all"), 4)
    printer.add_blank()


def _describe_state(holds: Sequence[Hold], approval: Approval | None) -> str:
    needs_approver = any(hold.cause == "approval_rule" for hold in holds)
    who = "an approver" if needs_approver else "a decision by anyone who may commit"
    if approval is None:
        return f"This plan is held. Once committed, it waits for {who}."
    return f"This plan waits for {who}." if approval.state == "waiting" else f"This plan waited for {who}."


def _describe_request(approval: Approval) -> Iterator[str]:
    if approval.request.narrows:
        yield f"It has the remaining changes of run {escape_name(approval.request.narrows)}."
    for warning in approval.request.warnings:
        yield f"Note that {warning}."
    if decision := approval.decision:
        verdict = "Rejected" if approval.rejection else "Approved"
        yield f"{verdict}{' in part' if decision.targets else ''} by {decision.actor}: {decision.reason}"
    if approval.lifted:
        yield f"The rejection was lifted by {approval.lifted.actor}: {approval.lifted.reason}"
    if approval.state == "withdrawn":
        yield "The rejection has ended, because the source no longer asks for these changes."
    if approval.superseded_by:
        yield f"Superseded by run {escape_name(approval.superseded_by)}."
    if approval.remainder:
        yield f"The other changes moved to run {escape_name(approval.remainder)}."


def _group_changes(holds: Sequence[Hold], resources: Sequence[Resource]) -> Iterator[tuple[str, list[Resource]]]:
    """Yield a heading and the changes for each cause, and then for the changes that only need those."""
    changes = [resource for resource in resources if resource.target is not None]
    changes.sort(key=lambda change: split_numbers(format_object(change.kind, change.identity)))
    for cause in dict.fromkeys(hold.cause for hold in holds):
        reasons = " and ".join(hold.reason for hold in holds if hold.cause == cause)
        held = [change for change in changes if change.hold == cause]
        yield f"Held ({cause.replace('_', ' ')}), because {reasons}{':' if held else '.'}", held
    dependants = [change for change in changes if change.hold is None]
    if 0 < len(dependants) < len(changes):  # If no change names a cause, the plan waits as a whole.
        yield "Held only because they need one of these changes:", dependants
