"""The summary sections of a terminal review: header, problems, counts and notes."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence

from rich.table import Table
from rich.text import Text

from ledger.approvals.model import Approval
from ledger.core.errors import Finding
from ledger.core.text import format_count, shorten_text
from ledger.plan.coverage import COVERAGE_ACTIONS, CoverageAction
from ledger.plan.describe import format_name
from ledger.plan.manifest import APPLICABLE_FORMATS
from ledger.plan.saved import PlanSummary, Resource, SavedPlan, format_counts
from ledger.review.lineage import describe_lineage
from ledger.review.origin import PlanOrigin
from ledger.review.ownership import describe_claims
from ledger.review.page import Page

SIGNS: Mapping[CoverageAction, str] = {"create": "+", "update": "~", "remove": "-", "none": "=", "skip": "!"}
STYLES: Mapping[CoverageAction, str] = {
    "create": "green",
    "update": "yellow",
    "remove": "red",
    "none": "bright_black",
    "skip": "magenta",
}


def print_header(page: Page, saved: SavedPlan, origin: PlanOrigin | None) -> None:
    """Print the plan's source, destination, run and checksum (H20)."""
    manifest, summary = saved.manifest, saved.summary
    binding = manifest.destination_binding
    rows = {
        "source": format_name(manifest.source) if manifest.source else "not recorded",
        **({"reverts": format_name(manifest.reverts)} if manifest.reverts else {}),
        **(origin.format_header() if origin is not None and not manifest.reverts else {}),
        "destination": format_name(str(binding)) if binding else "not recorded (an older plan)",
        **({"lineage": describe_lineage(manifest.lineage)} if manifest.lineage else {}),
        "run": format_name(manifest.run_id),
        "created": format_name(manifest.created_at),
        "config": format_name(manifest.config_version),
        "checksum": manifest.plan_checksum,
        "format": f"{manifest.format_version}{_format_note(manifest.format_version)}",
        "operations": _describe_operations(summary),
        **({"deletes": _describe_deletes(summary)} if summary.deletes else {}),
        "claims": describe_claims(saved),
    }
    grid = Table.grid(padding=(0, 2))
    grid.add_column(style="bold", no_wrap=True)
    grid.add_column(overflow="fold")
    for name, value in rows.items():
        grid.add_row(Text(name), Text(value))
    page.add_line(Text("Plan", style="bold"))
    page.add_block(grid, 2)


def _describe_operations(summary: PlanSummary) -> str:
    deletes = summary.recorded_deletes
    text = f"{summary.operations_count:,} in {format_count(summary.tiers, 'tier')}"
    if not deletes:
        return text
    written = summary.operations_count - deletes
    return f"{text}: {written:,} to write, {format_count(deletes, 'recorded delete')} (not executed)"


def _describe_deletes(summary: PlanSummary) -> str:
    return f"{summary.deletes:,} to execute, removing {format_count(summary.removed, 'object')}"


def _format_note(version: int) -> str:
    if version in APPLICABLE_FORMATS:
        return ""
    return " (for review only: its updates record no destination id; make a fresh plan to apply)"


def print_problems(page: Page, saved: SavedPlan) -> None:
    """Print the verification failures, if any."""
    if not saved.problems:
        return
    page.add_line(Text("This plan will be refused: it failed verification", style="bold red"))
    for finding in saved.problems:
        page.add_line(Text(f"!! {finding}", style="red"), 2)
    page.add_blank()


def print_stale(page: Page, findings: Sequence[Finding]) -> None:
    """Print a warning if the ledger has changed so that the writer would refuse the plan."""
    if not findings:
        return
    page.add_line(Text("This plan is stale: `apply` refuses it (exit code 6)", style="bold yellow"))
    for finding in findings:
        page.add_line(Text(f"!! {finding}", style="yellow"), 2)
    page.add_blank()


def print_approval(page: Page, approval: Approval | None) -> None:
    """Print why a committed plan needs approval, and what has been decided."""
    if approval is None:
        return
    verb = "needs" if approval.state == "waiting" else "needed"
    reasons = shorten_text(" and ".join(approval.request.reasons), 1000)
    page.add_line(Text(f"This plan {verb} approval, because {reasons}.", style="bold"))
    verdict = "Rejected" if approval.state in ("rejected", "reopened") else "Approved"
    for action, decision in ((verdict, approval.decision), ("Reopened", approval.reopened)):
        if decision:
            page.add_line(Text(shorten_text(f"{action} by {decision.actor}: {decision.reason}")), 2)
    if approval.superseded_by:
        page.add_line(Text(f"Superseded by run {format_name(approval.superseded_by)}."), 2)
    page.add_blank()


def print_table(page: Page, resources: Sequence[Resource]) -> None:
    """Print the tiers and action counts of each kind."""
    if not resources:
        return
    table = Table(box=None, padding=(0, 2, 0, 0), header_style="bold", pad_edge=False)
    table.add_column("kind", overflow="fold")
    table.add_column("tiers", justify="right", no_wrap=True)
    for action in COVERAGE_ACTIONS:
        table.add_column(f"{SIGNS[action]} {action}", justify="right", header_style=f"bold {STYLES[action]}")
    totals = Counter((resource.kind, resource.action) for resource in resources)
    tiers: dict[str, set[int]] = {}
    for resource in resources:
        for kind in (resource.kind, *(item.kind for item in resource.cascade)):
            tiers.setdefault(kind, set()).add(resource.tier)
    if cascaded := Counter(item.kind for resource in resources for item in resource.cascade[1:]):
        table.add_column("- cascade", justify="right", header_style="bold red")
    for kind in sorted(tiers):
        row = [totals[kind, action] for action in COVERAGE_ACTIONS]
        cells = [Text(f"{n:,}", style=STYLES[a] if n else "dim") for a, n in zip(COVERAGE_ACTIONS, row, strict=True)]
        if cascaded:
            cells.append(Text(f"{cascaded[kind]:,}", style="red" if cascaded[kind] else "dim"))
        table.add_row(Text(format_name(kind)), Text(_format_tiers(tiers[kind])), *cells)
    page.add_block(table, 2)


def _format_tiers(tiers: set[int]) -> str:
    first, last = min(tiers), max(tiers)
    return str(first) if first == last else f"{first}-{last}"


def print_notes(page: Page, saved: SavedPlan, resources: Sequence[Resource], kind: str | None) -> None:
    """Print notes about deletes (C39), missing coverage, an empty plan and the kind filter."""
    summary = saved.summary
    notes = []
    if not summary.delete_operations_computed and not summary.deletes:
        notes.append(
            "Deletes were not computed (for example, because of SKIP_UNMATCHED_DST in diffsync_flags), "
            "so objects that exist only at the destination are not listed."
        )
    elif not (summary.counts["remove"] or saved.manifest.reverts or any(item.blocker for item in resources)):
        found = "there are none" if saved.manifest.claims else "no object exists only at the destination"
        notes.append(f"Deletes were computed: {found}.")
    if not summary.coverage_recorded:
        notes.append("Coverage not recorded: the numbers of unchanged and skipped resources are unknown.")
    if count := sum(1 for resource in resources if resource.steps):
        subject = "object needs" if count == 1 else "objects need"
        notes.append(f"{count:,} {subject} more than one operation, for example to break a cycle.")
    if summary.in_sync:
        notes.append("Nothing to write: this plan has no creates or updates.")
        if saved.claims:
            notes.append("Applying it records the changed claims of this source.")
    if kind is not None:
        notes.append(_describe_filter(saved, resources, kind))
    for note in notes:
        page.add_line(Text(note))


def _describe_filter(saved: SavedPlan, resources: Sequence[Resource], kind: str) -> str:
    if not resources:
        kinds = shorten_text(", ".join(saved.kinds)) or "none"
        return f"No resource of kind {format_name(kind)} in this plan. Available kinds: {kinds}."
    totals = format_counts(Counter(resource.action for resource in resources))
    return f"Showing only {format_name(kind)} ({totals}). Totals for the whole plan:"
