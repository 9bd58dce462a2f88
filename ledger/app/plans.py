"""Saved plans: the summary of a new one, and everything that a reviewer needs."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Literal

from pydantic import BaseModel, ConfigDict, Field

from consumers.writer.admission import check_staleness
from ledger.app.context import Context, Reporter, get_embedded_server, is_occupied, ledger_exists
from ledger.app.lookup import (
    find_run_binding,
    find_run_directory,
    format_plan_command,
    get_run_name,
    parse_run_id,
    read_plan_origin,
)
from ledger.approvals import Approval
from ledger.core.binding import DestinationBinding
from ledger.core.errors import ApplyLedgerError, Finding, NotFoundError, SafeText
from ledger.core.text import format_count, format_duration
from ledger.plan import SavedPlan, read_saved_plan
from ledger.plan.manifest import APPLICABLE_FORMATS, Hold, PlanManifest
from ledger.plan.report import Problem, SelectedObject
from ledger.plan.saved import verify_stored_plan
from ledger.proposals import Backlog
from ledger.review.context import PlanOrigin, ReviewContext
from ledger.store.errors import LedgerUnavailableError
from ledger.store.ledger import Ledger
from producers.errors import RunDirectoryError
from producers.run_directory import RUN_FILE, EndpointRows, read_run_record


class Plan(BaseModel):
    """A newly saved plan, as ``plan --output json`` prints it.

    Attributes:
        run: ``<sync-name>/<run-id>``, the name by which other methods find the plan.
        plan_checksum: The value to pass as ``expected_checksum`` after the review.
        counts: The number of objects per action, such as ``create`` or ``unchanged``.
        deletes_count: The number of objects that executed deletes remove, cascades included.
        conflicts: The number of conflicts per status: ``open``, ``overruled``, ``prevails`` or ``forced``.
        claims_count: The number of objects whose claim changes, or None if the plan was made without ownership.
        filtered_rows: The number of rows that filters excluded, by mapping entry.
        source_rows: Row counts by endpoint.
        source_read: ``incremental`` if only the rows that changed since the last plan were fetched.
        source_read_detail: The same in words, with the reason, if the source has a change log.
        destination_read: ``incremental`` if only the objects that changed since the last plan were fetched.
        full_read_due_at: When the caches stop serving the next plan. None if the plan was made without them.
        findings: What cannot be applied until something changes, by root cause.
        warnings: What looks wrong but leaves nothing out, such as a column that no row has.
        holds: Why this plan will wait for a person's decision. Empty for a safe plan.
        needs_second_pass: Whether there may be more to plan once Infrahub has copied the templates that the plan uses.
        held: A second plan with the changes that wait, to be committed after this one. If no change is safe, there
            is no second plan, and this one has the ``holds``.
        is_repeatable: False for a document that must not be planned twice: it creates or destroys, or is a stream.
        duplicate_of: A run that already waits with the changes of this held plan, so that it need not be committed.
        backlog: The source's open proposal, and the number of changes that wait for a later one.
        selected: The result for each object that ``PlanOptions.only`` names, in this plan or the held one.
    """

    model_config = ConfigDict(frozen=True)

    run: str
    run_id: str
    run_dir: Path
    plan_checksum: str
    counts: dict[str, int]
    operations_count: int
    deletes_count: int
    conflicts: dict[str, int]
    claims_count: int | None
    filtered_rows: dict[str, int]
    source_rows: dict[str, EndpointRows]
    source_read: Literal["full", "incremental"] = "full"
    source_read_detail: SafeText | None = None
    destination_read: Literal["full", "incremental"]
    findings: tuple[Problem, ...]
    warnings: tuple[SafeText, ...] = ()
    is_repeatable: bool = Field(default=True, exclude=True)
    full_read_due_at: datetime | None = Field(default=None, exclude=True)
    holds: tuple[Hold, ...] = ()
    needs_second_pass: bool = False
    held: Plan | None = None
    duplicate_of: str | None = None
    backlog: Backlog = Backlog()
    selected: tuple[SelectedObject, ...] = ()

    @property
    def parts(self) -> list[Plan]:
        """This plan and the held one, in the order in which to commit them."""
        return [self] if self.held is None else [self, self.held]

    @property
    def has_changes(self) -> bool:
        """Whether the plan creates, updates or deletes anything."""
        return bool(self.counts.get("create") or self.counts.get("update") or self.deletes_count)

    @property
    def needs_apply(self) -> bool:
        """Whether applying the plan would change the destination or the source's claims."""
        return self.has_changes or bool(self.claims_count)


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
    elif binding is not None:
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
    return {change.target for change in await ledger.list_changes(binding_id, approval)}


async def describe_outdated_request(ledger: Ledger, binding_id: int, approval: Approval) -> str | None:
    """Return a warning if a request is waiting and its source is failing. A pass that fails withdraws nothing."""
    request = approval.request
    if approval.state != "waiting" or request.reverts is not None:
        return None
    planned_at = datetime.fromisoformat(request.created_at)
    for sync in await ledger.list_syncs():
        is_same_source = (sync.binding_id, sync.source) == (binding_id, request.source)
        if is_same_source and sync.error and sync.last_check is not None and sync.last_check > planned_at:
            age = format_duration((datetime.now(UTC) - planned_at).total_seconds())
            return (
                f"This request is {age} old and may be out of date. The last pass of {sync.name} has failed since,"
                " so the source may no longer ask for these changes."
            )
    return None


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
        is_approved=has_waited,
    )
    if error is None:
        return []
    run = await ledger.get_run(binding_id, manifest.run_id)
    return [] if run is not None and run.state == "applied" else list(error.findings)
