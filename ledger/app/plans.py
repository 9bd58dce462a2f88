"""Creating and reviewing plans. Neither writes to a destination."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Awaitable, Callable, Collection, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import UTC
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Literal, TypedDict, Unpack

from pydantic import BaseModel, ConfigDict

from consumers.writer.admission.staleness import check_staleness
from consumers.writer.history import read_history
from ledger.app.context import (
    Context,
    Reporter,
    build_infrahub_settings,
    get_embedded_server,
    get_schema_cache,
    is_occupied,
    ledger_exists,
    open_infrahub_connector,
)
from ledger.app.documents import DocumentSource, plan_document, validate_document_source
from ledger.app.drift import check_convergence
from ledger.app.lookup import (
    RunNotFoundError,
    find_plan_origin,
    find_run_binding,
    find_run_directory,
    format_plan_command,
    get_run_name,
    parse_run_id,
    read_plan_origin,
    require_kind,
    select_binding,
)
from ledger.app.ownership import OwnershipService
from ledger.app.policy import describe_approval, predict_policy, read_rejection_notes
from ledger.approvals.rules import list_approval_reasons, validate_approval_kinds
from ledger.core.binding import DestinationBinding, normalise_url
from ledger.core.errors import ApplyLedgerError, ConfigurationError, Finding, SafeText
from ledger.core.text import format_count
from ledger.events.commit import Policy
from ledger.infrahub.errors import IncompleteExtractionError
from ledger.infrahub.reader import InfrahubReader
from ledger.infrahub.settings import InfrahubSettings
from ledger.ownership.model import Ownership
from ledger.plan import SavedPlan, read_saved_plan
from ledger.plan.coverage import OnConflict
from ledger.plan.manifest import APPLICABLE_FORMATS, PlanManifest, decode_manifest, parse_manifest
from ledger.plan.read import load_plan_artifact
from ledger.review.context import ReviewContext
from ledger.review.origin import PlanOrigin
from ledger.store.errors import LedgerUnavailableError
from ledger.store.ledger import Ledger
from ledger.store.records import BindingRow
from producers.config.binding import resolve_binding, resolve_file_token
from producers.config.loader import LoadedConfiguration, find_configuration, load_configuration
from producers.errors import RunDirectoryError
from producers.planner.request import LedgerState, PlanOptions, PlanRequest
from producers.runs.guards import count_snapshot_rows
from producers.runs.run_directory import RUN_FILE, EndpointRows, read_run_record

if TYPE_CHECKING:
    from producers.documents.snapshot import Snapshot
    from producers.planner.run import PlannedRun

_RECENT_EVENTS = 1_000
"""Number of events that are searched for a run that wrote during planning."""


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
        destination_read: ``incremental`` if only the objects that changed since the last plan were fetched.
        findings: The errors of rows that ``continue_on_error`` skipped.
        approval_reasons: Why the destination's ``require_approval`` will make the plan wait, if it will.
        skipped_count: The number of objects that are left out for another reason than a conflict.
        warnings: Problems that did not prevent the plan, such as a column that no row has.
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
    destination_read: Literal["full", "incremental"]
    findings: tuple[Finding, ...]
    approval_reasons: tuple[str, ...] = ()
    skipped_count: int = 0
    warnings: tuple[SafeText, ...] = ()

    @property
    def has_changes(self) -> bool:
        """Whether the plan creates, updates or deletes anything."""
        return bool(self.counts.get("create") or self.counts.get("update") or self.deletes_count)

    @property
    def needs_apply(self) -> bool:
        """Whether applying the plan would change the destination or the source's claims."""
        return self.has_changes or bool(self.claims_count)

    def needs_approval(self, policy: Policy | None = None) -> bool:
        """Return whether the plan will wait for approval if it is committed with ``policy``."""
        asked = {"always": self.has_changes, "deletes": self.deletes_count > 0, None: False}
        return bool(self.approval_reasons) or asked[policy.require_approval if policy else None]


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
        return format_plan_command(self.origin)


class PlanArguments(TypedDict, total=False):
    """Keyword arguments of ``plans.create`` and ``syncs.run``.

    Attributes:
        continue_on_error: Skip invalid rows instead of failing.
        allow_rowcount_drop: Plan even if a kind lost more than half of its rows.
        allow_rowcount_drop_of: Allow such a drop for these kinds only.
        concurrent_load: Read source and destination at the same time.
        full_extract: Read the whole destination instead of what has changed since the last plan.
        on_conflict: ``skip`` leaves a field that another source owns out of the plan. ``fail`` refuses the plan.
        force_conflicts: Take such fields over, unless their owner has precedence.
        confirm_renames: Accept renames that look like reassigned row ids.
        rebind_rows: Forget the tracked row ids and match rows by key.
        prune: Delete the objects that were created through this ledger and that this source was the last to map.
        prune_adopted: Prune, and include objects that existed before a source mapped them.
        confirm_prune: Prune even if the source's address, user, filters or mapped kinds have changed.
    """

    continue_on_error: bool
    allow_rowcount_drop: bool
    allow_rowcount_drop_of: Collection[str]
    concurrent_load: bool
    full_extract: bool
    on_conflict: OnConflict
    force_conflicts: bool
    confirm_renames: bool
    rebind_rows: bool
    prune: bool
    prune_adopted: bool
    confirm_prune: bool


class Plans:
    """Creates and reviews plans. Available as ``app.plans``."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._settings = context.settings
        self._reporter = context.reporter

    def find_config(self, name: str, directory: Path = Path()) -> Path:
        """Return the configuration file of the sync called ``name`` below ``directory``."""
        return find_configuration(directory, name)

    async def create(
        self,
        source: Path | str | DocumentSource,
        *,
        branch: str | None = None,
        source_settings: Mapping[str, str] | None = None,
        apply_here: bool = False,
        **arguments: Unpack[PlanArguments],
    ) -> Plan:
        """Compare a source with its destination and save the differences as a plan.

        Args:
            source: The sync's configuration file, or a document.
            branch: The destination's branch, unless the file sets one.
            source_settings: Overrides for the source's settings.
            apply_here: This process will apply the plan, so a precedence that only the ledger has no longer counts.
            **arguments: See :class:`PlanArguments`.

        Raises:
            ConfigurationError: The file is invalid, or its destination is not declared.
            ApplyLedgerError: A side cannot be read completely, or rows are invalid.
        """
        # A review needs neither the Infrahub SDK nor the planner, which take a second to import.
        from producers.documents.reader import read_files
        from producers.planner.sync import make_plan
        from producers.sources import require_source

        if isinstance(source, DocumentSource):
            validate_document_source(source, {**arguments, "source_setting": source_settings})
            path, destination = Path(source.path), self._context.select_destination(source.url, branch)
            tenant = destination.tenant_relationship
            make = partial(plan_document, path, read_files(path), name=source.name, tenant_relationship=tenant)
            infrahub = build_infrahub_settings(self._settings, destination)
            return await self._plan(source.name, make, infrahub, arguments, apply_here=apply_here)
        loaded = load_configuration(Path(source), source_settings=source_settings or {})
        require_source(loaded.config.source.name)
        for warning in loaded.warnings:
            self._reporter.warning(warning)
        for kind in arguments.get("allow_rowcount_drop_of", ()):
            require_kind(kind, loaded.config.kinds, option="--allow-rowcount-drop-of", scope="this configuration")
        self._warn_about_overridden_url(loaded, branch)
        destination = self._context.resolve_destination(loaded.config, branch)
        token = resolve_file_token(loaded.config, environ=os.environ)
        infrahub = build_infrahub_settings(self._settings, destination, fallback=token)
        async with open_infrahub_connector(infrahub) as connector:
            make = partial(make_plan, loaded, infrahub=connector)
            return await self._plan(
                loaded.config.name, make, infrahub, arguments, apply_here=apply_here, reported=len(loaded.warnings)
            )

    async def _plan(
        self,
        name: str,
        make: Callable[..., Awaitable[PlannedRun]],
        infrahub: InfrahubSettings,
        arguments: PlanArguments,
        *,
        apply_here: bool,
        reported: int = 0,
    ) -> Plan:
        """Read the ledger and call ``make``. The caller has already shown the first ``reported`` warnings."""
        from ledger.infrahub.reader import open_reader

        async with open_reader(infrahub, schema_cache=get_schema_cache()) as reader:
            # A writer with this mistake would leave the run queued, and a scheduled sync would not report it.
            if required := self._settings.get_declared_policy(reader.binding).get("require_approval"):
                validate_approval_kinds(required, await reader.schema())
            # Take the position first, so that writes during the read count as newer than the plan.
            position, baseline = await self._read_baseline(reader.binding, name)
            ownership = await self._read_ownership(reader.binding, name, apply_here=apply_here)
            options = PlanOptions(**arguments)
            state = LedgerState(
                baseline=baseline,
                position=ownership.position if position is None and ownership else position,
                ownership=ownership,
                rejected=await read_rejection_notes(self._context, reader.binding, name) if ownership else {},
            )
            if options.prune_mode and position:
                ledger = await self._context.get_ledger()
                if row := await ledger.get_binding(reader.binding):
                    state = replace(state, history=await ledger.list_manifests(row.id, name))
            with self._reporter.progress("objects") as report:
                planned = await make(
                    PlanRequest(
                        reader,
                        root=self._settings.cache_dir,
                        options=options,
                        ledger=state,
                        progress=lambda step: report(step.phase, step.done, step.total),
                        explain=partial(self._explain_incomplete_read, reader.binding, position),
                    )
                )
        for warning in planned.warnings[reported:]:
            self._reporter.warning(warning)
        if planned.counts.get("update") and position:
            await self._warn_about_rewrites(reader.binding, planned.run_dir)
        return await self._check_policy(_build_plan(planned), reader)

    async def _check_policy(self, plan: Plan, reader: InfrahubReader) -> Plan:
        """Report why the writer will hold or refuse a plan. ``reader`` has its schema cached, and may be closed."""
        if not plan.needs_apply:
            return plan
        policy = await predict_policy(self._context, reader.binding)
        if plan.deletes_count > policy.max_deletes:
            self._reporter.warning(
                f"The plan deletes more objects ({plan.deletes_count:,}) than max_deletes allows "
                f"({policy.max_deletes:,}). Delete fewer at a time, or raise that setting of the writer."
            )
        required = policy.require_approval
        if required == "never":
            return plan
        artifact = await asyncio.to_thread(load_plan_artifact, plan.run_dir)
        reasons = await asyncio.to_thread(list_approval_reasons, artifact, await reader.schema(), required)
        if reasons:
            self._reporter.info(describe_approval(reasons))
        return plan.model_copy(update={"approval_reasons": tuple(reasons)})

    async def snapshot(
        self, kinds: Collection[str] = (), *, url: str | None = None, branch: str | None = None
    ) -> Snapshot:
        """Return a destination's objects as a document of upserts, optionally only those of some kinds or generics.

        Raises:
            UsageError: A kind is unknown.
            ApplyLedgerError: The destination is not declared, or cannot be read completely.
        """
        from ledger.infrahub.reader import open_reader
        from producers.documents.snapshot import take_snapshot

        infrahub = build_infrahub_settings(self._settings, self._context.select_destination(url, branch))
        async with open_reader(infrahub, schema_cache=get_schema_cache()) as reader:
            for kind in kinds:
                require_kind(kind, (await reader.schema()).kinds, scope="the destination")
            return await take_snapshot(reader, kinds)

    async def revert(
        self, run: str, *, url: str | None = None, branch: str | None = None, config_file: Path | None = None
    ) -> Plan:
        """Save the plan that undoes a run. Whatever has changed since is left out as a conflict.

        ``url`` and ``branch`` choose among the destinations of a run that has several. ``url`` or ``config_file``
        declares the destination if the settings, the environment and the run's own files do not.

        Raises:
            RunNotFoundError, UsageError: The run was never committed, or never started.
            DestinationBusyError: The run is queued or in progress.
        """
        from ledger.app.revert import plan_revert
        from ledger.infrahub.reader import open_reader

        ledger, run_id, root = await self._context.get_existing_ledger(), parse_run_id(run), self._settings.cache_dir
        row = await select_binding(ledger, url, branch, run_id)
        origin = find_plan_origin(root, run)
        config_file = config_file or origin.config_file
        if config_file is None or not config_file.exists():
            config_file = None
            with suppress(ConfigurationError):  # An address that only the ledger has must not receive the token.
                self._context.select_destination(row.url if origin.is_standalone else url, row.branch)
        infrahub = build_infrahub_settings(self._settings, self._context.get_destination(row.binding, config_file))
        async with open_reader(infrahub, schema_cache=get_schema_cache()) as reader:
            with self._reporter.progress("objects") as report:
                planned = await plan_revert(
                    ledger, row.id, run_id, reader, root=root, report=report, configuration=config_file
                )
        for warning in planned.warnings:
            self._reporter.warning(warning)
        for sync in await ledger.list_syncs():
            if sync.schedule and (sync.source, sync.binding_id) == (planned.manifest.source, row.id):
                self._reporter.info(f"Applying this plan pauses the sync '{sync.name}', which would undo it otherwise.")
        return await self._check_policy(_build_plan(planned), reader)

    async def review(self, run: str) -> Review:
        """Read a saved plan and compare it with the ledger, if there is one.

        Raises:
            RunNotFoundError: There is no such plan.
            PlanArtifactError: The plan cannot be read.
        """
        try:
            run_dir = find_run_directory(self._settings.cache_dir, run)
        except RunNotFoundError as exc:
            raise await self._link_stored_plan(run, exc) from None
        plan = await asyncio.to_thread(read_saved_plan, run_dir)
        if (run_dir / RUN_FILE).exists():  # A plan from another tool may have none.
            try:
                read_run_record(run_dir)
            except RunDirectoryError as exc:
                plan = replace(plan, problems=(*plan.problems, *exc.findings))
        return Review(get_run_name(run_dir), plan, await self._load_review_context(plan), read_plan_origin(run_dir))

    async def _link_stored_plan(self, run: str, error: RunNotFoundError) -> RunNotFoundError:
        """Return ``error``, or one with a link to the ledger's copy if the run was committed from somewhere else."""
        with suppress(ApplyLedgerError):
            ledger, run_id = await self._context.get_existing_ledger(), parse_run_id(run)
            url = self._settings.build_review_url((await find_run_binding(ledger, run_id)).id, run_id)
            return RunNotFoundError(
                f"Run {run_id} is committed, but its files are not in {self._settings.cache_dir}.",
                checked=error.checked,
                expected=error.expected,
                found=error.found,
                next_action=f"review it at {url} or set INFRAHUB_SYNC_CACHE_DIR to the directory that has it",
            )
        return error

    async def _warn_about_rewrites(self, binding: DestinationBinding, run_dir: Path) -> None:
        if not ledger_exists(self._settings):
            return
        with suppress(LedgerUnavailableError):  # The plan is complete without this advice.
            ledger = await self._context.get_ledger()
            row = await ledger.get_binding(binding)
            for warning in await check_convergence(ledger, row.id, run_dir) if row else ():
                self._reporter.warning(warning)

    def _warn_about_overridden_url(self, loaded: LoadedConfiguration, branch: str | None) -> None:
        url = loaded.config.destination.settings.get("url")
        if isinstance(url, str) and "$" not in url:
            binding = resolve_binding(loaded.config, environ=os.environ, branch_flag=branch)
            try:
                url = normalise_url(url)
            except ConfigurationError:
                url = "an invalid URL"
            if url != binding.url:
                self._reporter.warning(f"Planning for {binding.url} from the environment, although the file has {url}.")

    async def _read_baseline(
        self, binding: DestinationBinding, source: str
    ) -> tuple[int | None, dict[str, int] | None]:
        """Return the binding's position and the rows per kind in the source's last applied plan."""
        if self._settings.ledger_url is not None:
            return None, None
        try:
            ledger = await self._context.get_ledger()
            row = await ledger.get_binding(binding)
            if row is None:
                return 0, None
            manifest = await ledger.get_baseline_manifest(row.id, source)
        except LedgerUnavailableError as exc:
            self._warn_unreachable(exc, "Row counts are compared with the last run in the cache.")
            return None, None
        if manifest is None:
            return row.head_position, None
        return row.head_position, count_snapshot_rows(parse_manifest(decode_manifest(manifest)).source_snapshot)

    async def _read_ownership(self, binding: DestinationBinding, source: str, *, apply_here: bool) -> Ownership | None:
        service = OwnershipService(self._context)
        try:
            ownership = await service.read(binding, apply_here=apply_here)
        except LedgerUnavailableError as exc:
            if self._settings.ledger_url is not None:
                self._reporter.warning(exc.message)
            self._reporter.warning(
                "Planning without ownership: conflicts and renames are not detected, and the writer will refuse the "
                "plan if it changes what another source owns."
            )
            return None
        service.warn_about_misspelt_source(source, ownership)
        return ownership

    async def _load_review_context(self, plan: SavedPlan) -> ReviewContext:
        binding = plan.manifest.destination_binding
        if not ledger_exists(self._settings):
            folder = get_embedded_server(self._settings).status().folder
            if is_occupied(folder):
                self._reporter.warning(
                    f"{folder} contains no ledger that this user can read. Staleness was not checked."
                )
        elif binding is not None:
            try:
                ledger = await self._context.get_ledger()
                return await _compare_with_ledger(ledger, self._settings.resolve_alias(binding), plan, self._reporter)
            except LedgerUnavailableError as exc:
                self._warn_unreachable(exc, "The plan was not checked for staleness.")
        return ReviewContext()

    def _warn_unreachable(self, error: LedgerUnavailableError, consequence: str) -> None:
        self._reporter.warning(f"The ledger cannot be reached ({error.found}). {consequence}")

    async def _explain_incomplete_read(
        self, binding: DestinationBinding, position: int | None, error: IncompleteExtractionError
    ) -> IncompleteExtractionError:
        """Add to ``error`` the run that has written to the destination since ``position``, if there is one."""
        if position is None:
            return error
        try:
            ledger = await self._context.get_ledger()
            row = await ledger.get_binding(binding)
            concurrent = None if row is None else await _find_concurrent_run(ledger, row, position)
        except ApplyLedgerError:  # Do not hide the original error.
            return error
        if concurrent is None:
            return error
        run_id, description = concurrent
        return IncompleteExtractionError(
            f"Run {run_id} changed the destination while it was being read.",
            checked=error.checked,
            expected=error.expected,
            found=f"{error.found}; {description}",
            next_action=f"plan again when run {run_id} has ended (`apply-ledger runs show {run_id}`)",
        )


def _build_plan(planned: PlannedRun) -> Plan:
    return Plan(
        run=get_run_name(planned.run_dir),
        run_id=planned.run_id,
        run_dir=planned.run_dir,
        plan_checksum=planned.manifest.plan_checksum,
        counts=dict(planned.counts),
        operations_count=planned.manifest.operations_count,
        deletes_count=planned.deletes_count,
        conflicts=dict(planned.conflicts),
        claims_count=None if planned.manifest.claims is None else planned.manifest.claims.count,
        filtered_rows=dict(planned.filtered_rows),
        source_rows=dict(planned.source_rows),
        destination_read=planned.destination_read,
        findings=planned.findings,
        warnings=tuple(planned.warnings),
        skipped_count=planned.skipped_count,
    )


async def _compare_with_ledger(
    ledger: Ledger, binding: DestinationBinding, plan: SavedPlan, reporter: Reporter
) -> ReviewContext:
    row = await ledger.get_binding(binding)
    if row is None:
        return ReviewContext()
    position = _read_position(plan.run_dir)
    committed = await ledger.get_run_commit(row.id, plan.manifest.run_id) is not None
    if not committed and position != row.head_position and (count := await _count_new_conflicts(ledger, row.id, plan)):
        objects = format_count(count, "object")
        reporter.warning(f"There are new conflicts on {objects} since this plan was made. Plan again to see them.")
    return ReviewContext(
        stale=await find_staleness(ledger, row.id, plan.manifest, plan.run_dir),
        committed=committed,
        approval=await ledger.get_approval(row.id, plan.manifest.run_id) if committed else None,
    )


async def _count_new_conflicts(ledger: Ledger, binding_id: int, plan: SavedPlan) -> int:
    """Return the number of the plan's claims that conflict with a value that the plan did not know."""
    changes, count = plan.claims or (), 0
    objects = (await ledger.read_ownership(binding_id, node_ids=[change.node for change in changes])).objects
    for change in (change for change in changes if change.node in objects):
        contested = objects[change.node].find_contested(plan.manifest.source or "", change.claim)
        count += any(change.contested.get(name) != value for name, value in contested.items())
    return count


def _read_position(run_dir: Path) -> int | None:
    try:
        return read_run_record(run_dir).ledger_position
    except RunDirectoryError:  # A plan from another tool has no run.json.
        return None


async def find_staleness(ledger: Ledger, binding_id: int, manifest: PlanManifest, run_dir: Path) -> list[Finding]:
    """Return the findings with which admission would refuse the plan as stale. An applied plan has none."""
    if manifest.source is None:
        return []
    error = await check_staleness(
        ledger,
        binding_id,
        source=manifest.source,
        run_id=manifest.run_id,
        ledger_position=_read_position(run_dir),
        created_at=manifest.created_at,
    )
    if error is None:
        return []
    history = await read_history(manifest.run_id, ledger.iter_events(binding_id, run_id=manifest.run_id))
    return [] if history.last_terminal == "run.applied" else list(error.findings)


async def _find_concurrent_run(ledger: Ledger, row: BindingRow, position: int) -> tuple[str, str] | None:
    """Return the ID and a description of the run in flight, or else of the last run that wrote after ``position``."""
    if row.in_flight is not None and row.has_live_lease:
        run_id, activity = row.in_flight.run_id, "is being applied to this destination"
        if starts := await ledger.list_resumptions(row.id, run_id):
            activity += f", since {starts[-1].recorded_at.astimezone(UTC):%Y-%m-%dT%H:%M:%SZ}"
    else:
        outcomes = await ledger.list_recent_outcomes(
            row.id, scan_limit=min(row.head_position - position, _RECENT_EVENTS)
        )
        if not outcomes:
            return None
        run_id = outcomes[0].run_id
        activity = f"last wrote to this destination at {outcomes[0].recorded_at.astimezone(UTC):%Y-%m-%dT%H:%M:%SZ}"
    commit = await ledger.get_run_commit(row.id, run_id)
    source = "" if commit is None else f" of source {commit.source}"
    return run_id, f"run {run_id}{source} {activity}"
