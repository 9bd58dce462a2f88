"""The one path by which the command line, the HTTP API, the dashboard and Python callers submit commands.

A commit goes into the inbox, or to a Kafka topic from which an intake moves it there. Resume and stop commands always
go into the inbox.
"""

from __future__ import annotations

import asyncio
import getpass
import os
from collections.abc import Mapping
from datetime import UTC, datetime
from pathlib import Path
from uuid import UUID

from consumers.writer.errors import AliasRecordedError, DestinationBindingMismatchError
from consumers.writer.history import read_history
from ledger.app.commands import IdempotencyConflictError, validate_command
from ledger.app.context import Context, LogReporter, ledger_exists
from ledger.app.lookup import (
    RunNotFoundError,
    find_plan_origin,
    find_run_bindings,
    find_run_directory,
    parse_run_id,
    parse_url_option,
)
from ledger.app.queries.models import Receipt
from ledger.app.queries.runs import build_open_command, is_served
from ledger.app.settings import DestinationSettings
from ledger.core import tracing
from ledger.core.binding import DestinationBinding
from ledger.core.errors import ConfigurationError, NotFoundError, UsageError
from ledger.events.commit import PlanCommit, Policy, PolicyChanges
from ledger.plan.errors import DeletesNotAllowedError
from ledger.store import records
from producers.config.binding import ADDRESS_VARIABLES, BRANCH_VARIABLE, DEFAULT_BRANCH
from producers.runs.commit import build_commit, store_run


class Submitter:
    """Submits commit, resume and stop commands. Submitting the same command twice is safe (G7).

    Every method checks ``reason`` and ``actor`` with :func:`ledger.app.commands.validate_command`. The actor defaults
    to the current user.

    With ``remote``, commands come from another machine: this process's environment does not select their destination,
    and a missing plan does not reveal local paths.
    """

    def __init__(self, context: Context, *, remote: bool = False) -> None:
        self._context = context
        self._settings = context.settings
        self._moved_configs: dict[str, Path] = {}
        self._remote = remote
        self._reporter = LogReporter() if remote else context.reporter
        self._environ: Mapping[str, str] = {} if remote else os.environ

    @property
    def context(self) -> Context:
        """The settings and connections that commands use."""
        return self._context

    async def commit(
        self,
        run: str,
        *,
        expected_checksum: str | None,
        reason: str = "",
        actor: str | None = None,
        policy: Policy | None = None,
        url: str | None = None,
        branch: str | None = None,
        config_file: Path | None = None,
        traceparent: str | None = None,
        authenticated: bool = False,
    ) -> Receipt:
        """Queue a saved plan for the writer of its destination.

        Args:
            run: ``<sync-name>/<run-id>``, or just the run ID.
            expected_checksum: The checksum of the reviewed plan (G1). None accepts the plan as it is.
            reason: Why the plan is applied.
            actor: Who applies it.
            policy: How the writer handles unknown outcomes, crashes and a stale plan.
            url: The destination to write to. Defaults to ``INFRAHUB_ADDRESS``, then to the plan's destination.
            branch: The branch to write to. Defaults to the plan's branch.
            config_file: The sync's configuration file, if it has moved since planning.
            traceparent: The W3C trace context to continue. Defaults to ``TRACEPARENT``.
            authenticated: The caller has verified the actor. The commit then bypasses Kafka, which cannot vouch for it.

        Raises:
            DestinationBindingMismatchError: The plan is for another destination, and the policy does not allow that.
            ConfigurationError: The destination is not declared.
            ApplyLedgerError: The plan is missing, altered or not the reviewed one, or it could not be delivered.
        """
        await asyncio.to_thread(self._validate, run, reason, actor, config_file)
        policy = policy or Policy()
        with tracing.span("commit", parent=traceparent or self._environ.get("TRACEPARENT")) as span:
            commit = await asyncio.to_thread(
                build_commit,
                self._find_plan(run),
                actor=actor or get_current_user(),
                reason=reason,
                policy=policy,
                clock=lambda: datetime.now(UTC),
                expected_checksum=None if expected_checksum is None else parse_checksum(expected_checksum),
                configuration=config_file,
                select_binding=lambda planned: self.select_destination(planned, url, branch, policy),
                traceparent=span.traceparent or traceparent,
            )
            span.set_attribute("apply_ledger.run_id", commit.run_id)
            declared = self.get_destination(commit.binding, run, config_file).binding
            return await self._deliver(commit.model_copy(update={"binding": declared, "authenticated": authenticated}))

    async def resume(
        self,
        run: str,
        *,
        reason: str = "",
        actor: str | None = None,
        policy: PolicyChanges | None = None,
        url: str | None = None,
        branch: str | None = None,
        binding_id: int | None = None,
        command_id: UUID | None = None,
    ) -> Receipt:
        """Queue a stopped, failed, interrupted or refused run to continue from its first unfinished operation.

        Args:
            run: ``<sync-name>/<run-id>``, or just the run ID.
            reason: Why the run is resumed.
            actor: Who resumes it.
            policy: Changes to the policy of the commit.
            url: The destination that the run was committed to. Defaults to ``INFRAHUB_ADDRESS``.
            branch: The branch that the run was committed to.
            binding_id: Identifies the destination instead of ``url`` and ``branch``.
            command_id: An idempotency key. Using it for a different command raises ``IdempotencyConflictError``.
        """
        await asyncio.to_thread(self._validate, run, reason, actor)
        run_id, actor = parse_run_id(run), actor or get_current_user()
        row = await self.find_binding(run_id, url or self._get_address(), branch, binding_id)
        await self._require_single_binding(self.get_destination(row.binding, run))
        ledger = await self._context.get_ledger()
        commit = await ledger.get_run_commit(row.id, run_id)  # If there is none, the inbox rejects the command.
        merged = (policy or PolicyChanges()).apply_to(Policy() if commit is None else commit.policy)
        stored = await ledger.submit_resume(
            row.id, run_id=run_id, by=actor, reason=reason, policy=merged, command_id=command_id
        )
        body = {"actor": actor, "reason": reason, "policy": merged.model_dump(mode="json")}
        await self._check_duplicate(row, stored, command_id, body)
        return await self._build_receipt(row, run_id, stored)

    async def stop(
        self,
        run: str,
        *,
        reason: str = "",
        actor: str | None = None,
        url: str | None = None,
        branch: str | None = None,
        binding_id: int | None = None,
        command_id: UUID | None = None,
    ) -> Receipt:
        """Ask the writer to stop a run after the operation in flight. Nothing is rolled back.

        The arguments are those of :meth:`resume`, except that ``url`` has no default.
        """
        await asyncio.to_thread(self._validate, run, reason, actor)
        run_id, actor = parse_run_id(run), actor or get_current_user()
        row = await self.find_binding(run_id, url, branch, binding_id)
        ledger = await self._context.get_ledger()
        if command_id is None or await ledger.get_command(row.id, command_id) is None:
            # Otherwise the next scheduled pass would write the rest.
            await ledger.pause_source(row.id, run_id, by=actor, reason=f"Run {run_id} was stopped.")
        stored = await ledger.submit_stop(row.id, run_id=run_id, by=actor, reason=reason, command_id=command_id)
        await self._check_duplicate(row, stored, command_id, {"actor": actor, "reason": reason})
        return await self._build_receipt(row, run_id, stored)

    def _validate(self, run: str, reason: str, actor: str | None, config_file: Path | None = None) -> None:
        validate_command(
            self._settings,
            reason=reason,
            actor=actor,
            config_file=config_file or find_plan_origin(self._settings.cache_dir, run).config_file,
        )

    def get_destination(
        self, binding: DestinationBinding, run: str, config_file: Path | None = None
    ) -> DestinationSettings:
        """Return the declared destination of a run. For a local caller, its file or document can declare it."""
        if self._remote:
            return self._settings.get_destination(binding)
        if config_file is not None:
            self._moved_configs[parse_run_id(run)] = config_file
        origin = find_plan_origin(self._settings.cache_dir, run)
        if origin.is_standalone and not self._settings.restricts_destinations:
            return self._context.select_destination(binding.url, binding.branch)
        return self._context.get_destination(binding, config_file or origin.config_file)

    def _find_plan(self, run: str) -> Path:
        try:
            return find_run_directory(self._settings.cache_dir, run)
        except RunNotFoundError:
            if not self._remote:
                raise
        raise NotFoundError(
            f"Saved plan {run} does not exist.",
            next_action="name it as SOURCE/RUN, and check that it was saved in this server's cache_dir",
        )

    def _get_address(self) -> str | None:
        return next(filter(None, map(self._environ.get, ADDRESS_VARIABLES)), None)

    def select_destination(
        self, planned: DestinationBinding | None, url: str | None, branch: str | None, policy: Policy
    ) -> DestinationBinding | None:
        """Return the destination that :meth:`commit` would use, or None for the one in the plan (C27, C28)."""
        address, default_branch = url or self._get_address(), self._environ.get(BRANCH_VARIABLE)
        url = parse_url_option(address) if address else None
        if planned is None:
            return DestinationBinding(url=url, branch=branch or default_branch or DEFAULT_BRANCH) if url else None
        if not branch and default_branch and default_branch != planned.branch:
            # The variable is only a default, which --branch or the sync's file may have overridden during planning.
            conflict = f"The plan is for branch {planned.branch!r}, but {BRANCH_VARIABLE} is {default_branch!r}."
            if policy.allow_destination_change:
                raise UsageError(
                    conflict,
                    checked="the branch to write to",
                    expected=planned.branch,
                    found=default_branch,
                    next_action="choose one with --branch",
                )
            self._reporter.warning(f"{conflict} The plan's branch takes precedence.")
        original = self._settings.resolve_alias(planned)
        target = self._settings.resolve_alias(
            DestinationBinding(url=url or planned.url, branch=branch or planned.branch)
        )
        if target == original:
            if policy.allow_destination_change:
                self._reporter.warning(f"No other destination is named, so the plan goes to {original}.")
            return None
        if not policy.allow_destination_change:
            raise DestinationBindingMismatchError(
                f"The plan was created for {original}, not for {target}.",
                checked="the plan's destination",
                expected=str(target),
                found=str(original),
                next_action="check --url, --branch and INFRAHUB_ADDRESS, or add --allow-destination-change",
            )
        try:
            self._settings.get_destination(target)
        except ConfigurationError as exc:  # The caller chose this destination, so the installation is not at fault.
            raise UsageError(
                exc.message, checked=exc.checked, expected=exc.expected, found=exc.found, next_action=exc.next_action
            ) from None
        self._reporter.warning(f"The plan was created for {original} and goes to {target} instead.")
        return target

    async def _get_binding(self, binding_id: int) -> records.BindingRow:
        ledger = await self._context.get_ledger()
        row = await ledger.get_binding_by_id(binding_id)
        if row is None:
            raise NotFoundError(
                f"Binding {binding_id} does not exist.", next_action="list the bindings: GET /api/v1/bindings"
            )
        return row

    async def find_binding(
        self, run_id: str, url: str | None, branch: str | None, binding_id: int | None = None
    ) -> records.BindingRow:
        """Return the one binding of a committed run that matches the arguments."""
        ledger = await self._context.get_ledger()
        if binding_id is not None:
            return await self._get_binding(binding_id)
        rows = await find_run_bindings(ledger, run_id)
        url, resolve = url and parse_url_option(url), self._settings.resolve_alias
        matches = [
            row
            for row in rows
            if resolve(row.binding) == resolve(DestinationBinding(url=url or row.url, branch=branch or row.branch))
        ]
        if len(matches) == 1:
            return matches[0]
        committed = " and ".join(str(row.binding) for row in rows)
        requested = f"{url or 'any url'} [{branch or 'any branch'}]"
        raise UsageError(
            f"Run {run_id} was committed to {committed}{'' if matches else f', not to {requested}'}.",
            checked=f"the destination of run {run_id}",
            expected=f"one match for {requested}",
            found=str(len(matches)),
            next_action="name the run's destination with --url and --branch",
        )

    async def _require_single_binding(self, destination: DestinationSettings) -> None:
        """Check that a destination is not also recorded under an alias, with a second writer (G2)."""
        ledger = await self._context.get_ledger()
        for alias in destination.alias_bindings:
            if await ledger.get_binding(alias) is not None:
                raise AliasRecordedError(destination.binding, alias)

    async def _deliver(self, commit: PlanCommit) -> Receipt:
        """Publish a commit if Kafka is configured and the inbox does not have it yet. Otherwise submit it directly."""
        use_kafka = self._settings.kafka.is_configured and not commit.authenticated
        if use_kafka and not ledger_exists(self._settings):
            return await self._publish(commit, None)
        await self._require_single_binding(self._context.get_destination(commit.binding))
        ledger = await self._context.get_ledger()
        row = await ledger.get_binding(commit.binding)
        earlier = None if row is None else await ledger.get_run_commit(row.id, commit.run_id)
        if not use_kafka:
            await self._upload(commit)
        elif earlier is None:
            return await self._publish(commit, row)
        if row is None and ledger.is_committer:  # Registering an alias would lock the destination's writer out.
            raise ConfigurationError(
                f"No writer has served {commit.binding} yet, and this login cannot add a destination.",
                checked="the destinations in the ledger",
                expected=str(commit.binding),
                found="no match",
                next_action="use the URL and branch that the worker declares, and start `apply-ledger work` first",
            )
        if earlier is not None:  # A repeat keeps the first actor.
            commit = commit.model_copy(update={"authenticated": earlier.authenticated})
        row = row or await self._get_binding(await ledger.register_binding(commit.binding))
        stored = await ledger.submit_commit(row.id, commit)
        if earlier is not None and commit.policy.allow_deletes and await self._was_refused_for_deletes(row, commit):
            stored = await ledger.submit_resume(
                row.id, run_id=commit.run_id, by=commit.actor, reason=commit.reason, policy=commit.policy
            )
        elif earlier is not None and commit.policy not in (earlier.policy, Policy()):
            self._reporter.warning("The run keeps the policy of its first commit. Use `resume` to change it.")
        return await self._build_receipt(row, commit.run_id, stored)

    async def _was_refused_for_deletes(self, row: records.BindingRow, commit: PlanCommit) -> bool:
        """Return whether the writer refused the run because another client committed it without ``allow_deletes``."""
        ledger = await self._context.get_ledger()
        history = await read_history(commit.run_id, ledger.iter_events(row.id, run_id=commit.run_id))
        return not history.open and any(finding.code == DeletesNotAllowedError.code for finding in history.refusal)

    async def _upload(self, commit: PlanCommit) -> None:
        """Copy the plan to the artifact store, if one is configured."""
        store = self._settings.artifact_root
        if not isinstance(store, Path) and await asyncio.to_thread(store_run, store, self._settings.cache_dir, commit):
            self._reporter.info(f"Run {commit.run_id} is stored at {store}/{commit.artifact}")

    async def _publish(self, commit: PlanCommit, row: records.BindingRow | None) -> Receipt:
        from producers.publish import publish_commit

        await self._upload(commit)
        location = await publish_commit(self._settings.kafka, commit)
        return Receipt(
            run_id=commit.run_id,
            commit_id=commit.commit_id,
            plan_checksum=commit.plan_checksum,
            binding=commit.binding,
            binding_id=None if row is None else row.id,
            command_id=None,
            first=None,
            position=None,
            message=str(location),
            message_body=commit.canonical_bytes(),
            served=None,
        )

    async def _check_duplicate(
        self, row: records.BindingRow, stored: records.Receipt, command_id: UUID | None, body: Mapping[str, object]
    ) -> None:
        """Report a command that was submitted before, and reject a reused idempotency key."""
        ledger = await self._context.get_ledger()
        earlier = None if stored.first else await ledger.get_command(row.id, stored.command_id)
        if earlier is None:
            return
        if stored.command_id == command_id and dict(earlier.body) != body:
            raise IdempotencyConflictError(
                "The idempotency key was already used for a different request.",
                checked="the header Idempotency-Key",
                expected="the same request as before",
                found="a different request",
                next_action="use a new key for each command",
            )
        self._reporter.info(
            f"A {earlier.kind} of run {earlier.run_id} was already requested"
            f" ({build_open_command(earlier).describe()}). This request was not recorded."
        )

    async def _build_receipt(self, row: records.BindingRow, run_id: str, stored: records.Receipt | None) -> Receipt:
        ledger = await self._context.get_ledger()
        commit = await ledger.get_run_commit(row.id, run_id)
        return Receipt(
            run_id=run_id,
            commit_id=None if commit is None else commit.commit_id,
            plan_checksum=None if commit is None else commit.plan_checksum,
            binding=row.binding,
            binding_id=row.id,
            command_id=str(stored.command_id) if stored else None,
            first=stored.first if stored else None,
            position=stored.position if stored else None,
            message=None,
            served=await is_served(ledger, row),
        )


def parse_checksum(text: str) -> str:
    """Normalise a pasted checksum, which may contain capitals and line breaks."""
    if not text.strip():
        raise UsageError(
            "The checksum of the reviewed plan is missing.",
            checked="--expected-checksum",
            expected="a checksum, unless the command runs in a terminal",
            found="nothing",
            next_action="pass --expected-checksum with the value from `apply-ledger show RUN`",
        )
    return "".join(text.split()).lower()


def get_current_user() -> str:
    """Return the login name of this process, or "unknown"."""
    try:
        return getpass.getuser()
    except (KeyError, OSError):
        return "unknown"
