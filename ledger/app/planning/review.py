"""Reading a saved plan for review, together with what the ledger knows about it."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, replace
from pathlib import Path

from consumers.writer.admission.staleness import check_staleness
from ledger.app.context import Context, Reporter, get_embedded_server, is_occupied, ledger_exists
from ledger.app.lookup import (
    find_run_binding,
    find_run_directory,
    format_plan_command,
    get_run_name,
    parse_run_id,
    read_plan_origin,
)
from ledger.app.runs.decisions import describe_outdated_request
from ledger.core.binding import DestinationBinding
from ledger.core.errors import ApplyLedgerError, Finding, NotFoundError
from ledger.core.text import format_count
from ledger.database.errors import LedgerUnavailableError
from ledger.events.run_state import RunState
from ledger.lifecycle.approvals import Approval
from ledger.plan import SavedPlan, read_saved_plan
from ledger.plan.manifest import APPLICABLE_FORMATS, PlanManifest
from ledger.plan.saved import verify_stored_plan
from ledger.review.context import PlanOrigin, ReviewContext
from ledger.store.ledger import Ledger
from producers.errors import RunDirectoryError
from producers.run_directory import RUN_FILE, read_run_record


@dataclass(frozen=True, slots=True)
class Review:
    """A saved plan with everything that a reviewer needs.

    Attributes:
        run: ``<sync-name>/<run-id>``.
        plan: The manifest, the operations and any integrity problems.
        ledger: Whether the plan is stale or already committed.
        origin: The configuration and rows that the plan was made from.
    """

    run: str
    plan: SavedPlan
    ledger: ReviewContext
    origin: PlanOrigin

    @property
    def needs_replan(self) -> bool:
        """Whether the plan is damaged, stale or in a format that cannot be applied."""
        unsupported = self.plan.manifest.format_version not in APPLICABLE_FORMATS
        return bool(self.plan.problems or self.ledger.stale or unsupported)

    @property
    def replan_command(self) -> str:
        """The shell command that plans from the same origin again."""
        return format_plan_command(self.origin, self.plan.manifest.destination_binding)


async def review_plan(context: Context, run: str) -> Review:
    """Read a saved plan and compare it with the ledger, if there is one. Nothing is written.

    Raises:
        NotFoundError: There is no such plan.
        PlanArtifactError: The plan cannot be read.
    """
    try:
        run_dir = find_run_directory(context.settings.cache_dir, run)
    except NotFoundError as error:
        return await _review_stored_plan(context, run, error)
    plan = await asyncio.to_thread(read_saved_plan, run_dir)
    if (run_dir / RUN_FILE).exists():  # A plan from another tool may have none.
        try:
            read_run_record(run_dir)  # Only to report a damaged file.
        except RunDirectoryError as error:
            plan = replace(plan, problems=(*plan.problems, *error.findings))
    return Review(get_run_name(run_dir), plan, await _load_review_context(context, plan), read_plan_origin(run_dir))


async def _review_stored_plan(context: Context, run: str, error: NotFoundError) -> Review:
    """Return the review of the ledger's copy of a plan. Raise ``error`` if the ledger has none either."""
    try:
        run_id = parse_run_id(run)
        ledger = await context.get_existing_ledger()
        row = await find_run_binding(ledger, run_id)
        artifact = await ledger.read_plan(row.id, run_id)
    except ApplyLedgerError:
        raise error from None
    if artifact.manifest.narrows is None:
        context.reporter.info("This host lacks the plan's files. The ledger's copy does not list unchanged objects.")
    plan = await asyncio.to_thread(verify_stored_plan, artifact)
    return Review(run_id, plan, await _compare_with_ledger(ledger, row.binding, plan, context.reporter), PlanOrigin())


async def _load_review_context(context: Context, plan: SavedPlan) -> ReviewContext:
    settings, binding = context.settings, plan.manifest.destination_binding
    if not ledger_exists(settings):
        folder = get_embedded_server(settings).status().folder
        if is_occupied(folder):
            context.reporter.warning(f"{folder} contains no ledger that this user can read. Staleness was not checked.")
        return ReviewContext()
    if binding is None:  # An older plan does not record its destination.
        return ReviewContext()
    try:
        ledger = await context.get_ledger()
        return await _compare_with_ledger(ledger, settings.resolve_alias(binding), plan, context.reporter)
    except LedgerUnavailableError as error:
        context.reporter.warning(f"{error.message} The plan was not checked for staleness.")
        return ReviewContext()


async def _compare_with_ledger(
    ledger: Ledger, binding: DestinationBinding, plan: SavedPlan, reporter: Reporter
) -> ReviewContext:
    row = await ledger.get_binding(binding)
    if row is None:
        return ReviewContext()
    committed = await ledger.get_run_commit(row.id, plan.manifest.run_id) is not None
    has_new_events = _read_planning_position(plan.run_dir) != row.head_position
    if has_new_events and not committed:
        await _warn_about_new_conflicts(ledger, row.id, plan, reporter)
    review = ReviewContext(stale=await find_staleness(ledger, row.id, plan.manifest), committed=committed)
    approval = await ledger.get_approval(row.id, plan.manifest.run_id) if committed else None
    if approval is None:
        return review
    return replace(
        review,
        approval=approval,
        rejected=await find_rejected_targets(ledger, row.id, approval),
        outdated=await describe_outdated_request(ledger, row.id, approval),
    )


async def find_rejected_targets(ledger: Ledger, binding_id: int, approval: Approval) -> set[str]:
    """Return the changes of a run whose rejection still holds."""
    if approval.state != "rejected":
        return set()
    return set(await ledger.find_rejected_targets(binding_id, approval))


async def _warn_about_new_conflicts(ledger: Ledger, binding_id: int, plan: SavedPlan, reporter: Reporter) -> None:
    """Warn if the plan's claims conflict with values that the plan did not know."""
    changes = plan.claims or ()
    ownership = await ledger.read_ownership(binding_id, node_ids=[change.node for change in changes])
    count = 0
    for change in changes:
        owned = ownership.objects.get(change.node)
        if owned is None:
            continue
        contested = owned.find_contested(plan.manifest.source or "", change.claim)
        if any(change.contested.get(name) != value for name, value in contested.items()):
            count += 1
    if count:
        objects = format_count(count, "object")
        reporter.warning(f"There are new conflicts on {objects} since this plan was made. Plan again to see them.")


def _read_planning_position(run_dir: Path) -> int | None:
    try:
        return read_run_record(run_dir).ledger_position
    except RunDirectoryError:  # A plan from another tool has no run.json.
        return None


async def find_staleness(ledger: Ledger, binding_id: int, manifest: PlanManifest) -> list[Finding]:
    """Return the findings with which the plan's own destination would refuse it as stale. An applied plan has none."""
    if manifest.source is None or manifest.destination_binding is None:
        return []
    has_waited = await ledger.get_approval(binding_id, manifest.run_id) is not None
    error = await check_staleness(
        ledger,
        binding_id,
        manifest,
        source=manifest.source,
        bindings=[manifest.destination_binding],
        has_waited=has_waited,
    )
    if error is None:
        return []
    run = await ledger.get_run(binding_id, manifest.run_id)
    return [] if run is not None and run.state is RunState.APPLIED else list(error.findings)
