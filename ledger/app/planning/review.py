"""Load a saved plan for review, and ask the ledger whether the plan is stale or already committed."""

import asyncio
from dataclasses import dataclass, replace
from pathlib import Path

from ledger.app.context import Context, get_embedded_server, is_occupied, ledger_exists
from ledger.app.lookup import (
    find_run_directory,
    format_plan_command,
    get_run_name,
    parse_run_id,
    read_plan_origin,
)
from ledger.app.producer_backend import get_backend
from ledger.core.binding import DestinationBinding
from ledger.core.errors import ApplyLedgerError, NotFoundError
from ledger.core.text import format_count
from ledger.database.errors import LedgerUnavailableError
from ledger.plan import SavedPlan, read_saved_plan
from ledger.plan.manifest import APPLICABLE_FORMATS
from ledger.plan.saved import verify_stored_plan
from ledger.plan.values import is_blank
from ledger.review.context import PlanOrigin, ReviewContext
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


async def review_plan(context: Context, run: str, *, is_new: bool = False) -> Review:
    """Read a saved plan and compare it with the ledger, if there is one. Nothing is written.

    A committed plan is reviewed for the destination of its latest run. ``is_new`` skips the search for that run, for a
    plan that the caller has just made.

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
    ledger = await _load_review_context(context, plan, is_new=is_new)
    return Review(get_run_name(run_dir), plan, ledger, read_plan_origin(run_dir))


async def _review_stored_plan(context: Context, run: str, error: NotFoundError) -> Review:
    """Return the review of the ledger's copy of a plan. Raise ``error`` if the ledger has none either."""
    try:
        run_id = parse_run_id(run)
        binding, artifact = await get_backend(context).read_plan(run_id)
    except ApplyLedgerError as cause:
        if context.settings.server is not None and not isinstance(cause, NotFoundError):
            raise
        raise error from None
    if artifact.manifest.narrows is None:
        context.reporter.info("This host lacks the plan's files. The ledger's copy does not list unchanged objects.")
    plan = await asyncio.to_thread(verify_stored_plan, artifact)
    return Review(run_id, plan, await _compare_with_ledger(context, binding, plan), PlanOrigin())


async def _load_review_context(context: Context, plan: SavedPlan, *, is_new: bool) -> ReviewContext:
    settings = context.settings
    if settings.server is None and not ledger_exists(settings):
        folder = get_embedded_server(settings).status().folder
        if is_occupied(folder):
            context.reporter.warning(f"{folder} contains no ledger that this user can read. Staleness was not checked.")
        return ReviewContext()
    try:
        committed_to = None if is_new else await _find_committed_destination(context, plan)
        binding = committed_to or plan.manifest.destination_binding
        if binding is None:  # An older plan does not record its destination.
            return ReviewContext()
        return await _compare_with_ledger(context, settings.resolve_alias(binding), plan)
    except LedgerUnavailableError as error:
        context.reporter.warning(f"{error.message} The plan was not checked for staleness.")
        return ReviewContext()


async def _find_committed_destination(context: Context, plan: SavedPlan) -> DestinationBinding | None:
    try:
        run = await get_backend(context).get_run(plan.run_dir.name)
    except NotFoundError:
        return None
    if run.plan_checksum != plan.manifest.plan_checksum:  # Somebody has used its ID for another plan.
        return None
    return DestinationBinding(url=run.url, branch=run.branch)


async def _compare_with_ledger(context: Context, binding: DestinationBinding, plan: SavedPlan) -> ReviewContext:
    review = await get_backend(context).read_review_context(binding, plan.manifest)
    has_new_events = review.position not in (None, _read_planning_position(plan.run_dir))
    if has_new_events and not review.committed:
        await _warn_about_new_conflicts(context, binding, plan)
    planned_for = plan.manifest.destination_binding
    is_as_planned = planned_for is not None and context.settings.resolve_alias(planned_for).same_as(binding)
    return review if is_as_planned else replace(review, other_destination=binding)


async def _warn_about_new_conflicts(context: Context, binding: DestinationBinding, plan: SavedPlan) -> None:
    """Warn if the plan's claims conflict with values that the plan did not know."""
    changes = plan.claims or ()
    ownership = await get_backend(context).read_ownership(binding, [change.node for change in changes])
    count = 0
    for change in changes:
        owned = ownership.get(change.node)
        if owned is None:
            continue
        contested = owned.find_contested(plan.manifest.source or "", change.claim)
        rivals = {name: rival for name, rival in contested.items() if not is_blank(rival.value)}
        if any(change.contested.get(name) != rival for name, rival in rivals.items()):
            count += 1
    if count:
        objects = format_count(count, "object")
        context.reporter.warning(
            f"There are new conflicts on {objects} since this plan was made. Plan again to see them."
        )


def _read_planning_position(run_dir: Path) -> int | None:
    try:
        return read_run_record(run_dir).ledger_position
    except RunDirectoryError:  # A plan from another tool has no run.json.
        return None
