"""Applying, controlling and reading runs."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from ledger.app.commands import validate_command
from ledger.app.lookup import RunNotFoundError, find_run_binding, parse_run_id
from ledger.app.queries.models import BindingHead, Receipt, build_binding_head
from ledger.app.queries.runs import Run, RunView, add_operation_ids, is_served, load_run_detail, load_run_views
from ledger.app.submit import Submitter, get_current_user
from ledger.core.binding import DestinationBinding
from ledger.core.errors import ApplyLedgerError, ConfigurationError, NotFoundError
from ledger.core.exit_codes import ExitCode
from ledger.events.commit import Policy
from ledger.store.embedded import Dsns
from ledger.store.errors import LedgerPermissionError
from ledger.store.ledger import ApiLedger
from ledger.store.projections import ProjectionStore
from ledger.store.records import BindingRow, MessageLocation

_INTAKE_NOTICE_DELAY = 3.0
_NO_LIMIT = 2**31 - 1


async def update_projections(dsns: Dsns) -> int:
    """Bring the projections up to date. If the login is read-only, return the number of events they lack."""
    async with await ProjectionStore.open(dsns.projector) as projections:
        try:
            await projections.catch_up()
        except LedgerPermissionError:
            return await projections.get_max_lag()
    return 0


async def load_run(dsns: Dsns, ledger: ApiLedger, binding: DestinationBinding, run_id: str) -> Run:
    """Return the current state of a run.

    Raises:
        NotFoundError: The run was never committed to this binding.
    """
    lag = await update_projections(dsns)
    row = await ledger.get_binding(binding)
    committed = None if row is None else await ledger.get_committed_run(row.id, run_id)
    if row is None or committed is None:
        raise NotFoundError(
            f"Run '{run_id}' on {binding} does not exist.", next_action="list the runs with `apply-ledger runs`"
        )
    return await add_operation_ids(ledger, await load_run_detail(ledger, row, committed, from_log=lag > 0))


async def load_runs(ledger: ApiLedger, *, limit: int | None = None) -> list[RunView]:
    """Return the runs of all destinations, newest first."""
    return await load_run_views(ledger, await ledger.list_runs(before=None, limit=limit or _NO_LIMIT))


class WaitTimeoutError(ApplyLedgerError):
    """The run did not end in time. It is still open."""

    exit_code = ExitCode.BUSY


class CommitNotConsumedError(WaitTimeoutError):
    """The commit was published, but no intake has consumed it yet."""


class PublishedCommitRefusedError(ApplyLedgerError):
    """The intake rejected the published commit. Nothing was written."""

    exit_code = ExitCode.REFUSED


class Runs(Submitter):
    """Commits, applies, controls and reads runs. Available as ``app.runs``."""

    async def apply(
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
        wait_timeout: float | None = None,
    ) -> Run:
        """Commit a saved plan and wait for the result. See :meth:`commit` and :meth:`wait`."""
        receipt = await self.commit(
            run,
            expected_checksum=expected_checksum,
            reason=reason,
            actor=actor,
            policy=policy,
            url=url,
            branch=branch,
            config_file=config_file,
        )
        return await self.wait(receipt, actor=actor, wait_timeout=wait_timeout)

    async def wait(
        self,
        run: Receipt | str,
        *,
        wait_timeout: float | None = None,
        stop: asyncio.Event | None = None,
        detach: asyncio.Event | None = None,
        actor: str | None = None,
    ) -> Run:
        """Wait for a run to end and return it. A failed or refused run raises no error: check ``state``.

        If no other process serves the destination, this one writes the run, and first any runs queued before it. Prefer
        ``stop`` and ``detach`` to cancelling the task, which leaves the outcome of the operation in flight unknown.

        Args:
            run: The receipt of a commit or resume command, or the name of a run that is already in the ledger.
            wait_timeout: Seconds after which ``detach`` is set.
            stop: Stops the run after the operation in flight if this process is the writer. Otherwise ends the wait.
            detach: Ends the wait after the operation in flight and leaves the run open.
            actor: The name to record if ``stop`` is set.

        Raises:
            WaitTimeoutError: The run is still open after ``wait_timeout``, or no intake has consumed its commit.
            PublishedCommitRefusedError: The intake rejected the commit.
        """
        stop, detach = stop or asyncio.Event(), detach or asyncio.Event()
        if actor:
            await asyncio.to_thread(validate_command, self._settings, reason="interrupted", actor=actor)
        loop = asyncio.get_running_loop()
        timer = None if wait_timeout is None else loop.call_later(wait_timeout, detach.set)
        try:
            if isinstance(run, str):
                run_id, is_new = parse_run_id(run), False
                row = await self.find_binding(run_id, None, None)
                self.get_destination(row.binding, run)  # The sync's file may be what declares it.
            else:
                run_id, is_new = run.run_id, run.first is not False
                row = await self._wait_for_intake(run, stop, detach)
            result = await self._finish(row, run_id, actor or get_current_user(), stop, detach, is_new=is_new)
        finally:
            if timer is not None:
                timer.cancel()
        if result.is_pending and timer is not None and loop.time() >= timer.when():
            raise WaitTimeoutError(
                f"Run {run_id} did not end within {wait_timeout:g} s.",
                checked=f"run {run_id}",
                expected="a finished run",
                found="an open run",
                next_action=f"continue it with `apply-ledger apply {run_id}`, or leave it to `apply-ledger work`",
            )
        return result

    async def prepare_wait(self, run: str, *, url: str | None = None, branch: str | None = None) -> Receipt | None:
        """Return a queued run's receipt for :meth:`wait`, or None if this process can neither write nor follow it."""
        ledger, run_id = await self._context.get_ledger(), parse_run_id(run)
        row = await self.find_binding(run_id, url, branch)
        receipt = await self._build_receipt(row, run_id, None)
        if ledger.is_committer:
            return receipt if receipt.served else None
        try:
            self.get_destination(row.binding, run).read_token(self._environ)
            if isinstance(self._settings.artifact_root, Path):
                self._find_plan(run)
        except (ConfigurationError, RunNotFoundError):
            return None
        return receipt

    async def _finish(
        self, row: BindingRow, run_id: str, actor: str, stop: asyncio.Event, detach: asyncio.Event, *, is_new: bool
    ) -> Run:
        from ledger.app.apply import RunWaiter, create_writer, update_run_directory  # Loads the Infrahub SDK.
        from ledger.app.planning.replan import SourceReplanner

        ledger, dsns = await self._context.get_ledger(), await self._context.get_dsns()
        with self._reporter.progress("operations") as report_progress:
            waiter = RunWaiter(ledger, self._reporter, row.id, run_id, report_progress)
            if was_pending := await waiter.is_pending():
                await waiter.report_queue()
            # A committer's configuration could send the approver's token anywhere.
            own_run = None if self._settings.ledger_token and await ledger.get_approval(row.id, run_id) else run_id
            replan = SourceReplanner(self._context, row.binding, own_run, self._moved_configs.get(run_id))
            writer = None
            if not ledger.is_committer:
                writer = create_writer(self._context, dsns.writer, row.binding, observe=waiter.observe, replan=replan)
            elif was_pending and not await is_served(ledger, row):
                self._reporter.warning(f"This login cannot write. Waiting for `apply-ledger work` on {row.binding}.")
            await waiter.wait(writer, actor=actor, stop=stop, detach=detach)
        run = await load_run(dsns, ledger, row.binding, run_id)
        commit = await ledger.get_run_commit(row.id, run_id)
        try:
            with suppress(RunNotFoundError):  # The run may have been planned on another host.
                update_run_directory(self._find_plan(run_id if commit is None else commit.artifact), run)
        except (ApplyLedgerError, OSError) as exc:  # The result is in the ledger regardless.
            self._reporter.warning(f"The files of run {run_id} could not be updated: {exc}")
        return run.model_copy(
            update={"already_finished": not (is_new or was_pending), "review_url": self._get_review_url(run)}
        )

    async def _wait_for_intake(self, receipt: Receipt, *cancel: asyncio.Event) -> BindingRow:
        """Return the run's binding as soon as its commit is in the inbox."""
        ledger = await self._context.get_ledger()
        subject = f"the commit of run {receipt.run_id} (message {receipt.message})"
        started_at, notified = time.monotonic(), False
        while True:
            row = await ledger.get_binding(receipt.binding)
            if row is not None and await ledger.get_run_commit(row.id, receipt.run_id) is not None:
                return row
            if receipt.message and (
                reason := await ledger.get_message_refusal(_parse_location(receipt.message), receipt.message_body)
            ):
                raise PublishedCommitRefusedError(
                    f"The intake rejected {subject}.",
                    checked=subject,
                    expected="a valid commit",
                    found=reason,
                    next_action="fix the cause and commit again; nothing was written",
                )
            elapsed = time.monotonic() - started_at
            if elapsed > 4 * self._settings.kafka.timeout or any(event.is_set() for event in cancel):
                raise CommitNotConsumedError(
                    f"No intake consumed {subject} within {elapsed:.0f} s.",
                    checked=subject,
                    expected="a commit in the inbox",
                    found="it is still on the topic",
                    next_action="start `apply-ledger work` with these brokers; it is safe to commit again",
                )
            if elapsed > _INTAKE_NOTICE_DELAY and not notified:
                notified = True
                self._reporter.info(f"Waiting for `apply-ledger work` to consume {subject}.")
            await asyncio.sleep(0.1)

    async def get(self, run: str) -> Run:
        """Return a committed run. For a plan that went to several destinations, return the latest run.

        Raises:
            LedgerMissingError, RunNotFoundError: There is no ledger, or the run is not in it.
        """
        ledger, run_id = await self._context.get_existing_ledger(), parse_run_id(run)
        row = await find_run_binding(ledger, run_id)
        result = await load_run(await self._context.get_dsns(), ledger, row.binding, run_id)
        return result.model_copy(update={"review_url": self._get_review_url(result)})

    def _get_review_url(self, run: RunView) -> str | None:
        if isinstance(run, Run) and run.duplicate_of:
            return self._settings.build_review_url(run.binding_id, run.duplicate_of)
        return self._settings.build_review_url(run.binding_id, run.run_id) if run.state == "waiting" else None

    async def list_bindings(self) -> Sequence[BindingHead]:
        """Return the destinations in the ledger with their positions and writers."""
        ledger = await self._context.get_existing_ledger()
        return [build_binding_head(row) for row in await ledger.list_bindings()]

    async def list(self, *, limit: int | None = None) -> Sequence[RunView]:
        """Return the runs of all destinations, newest first."""
        ledger = await self._context.get_existing_ledger()
        if lag := await update_projections(await self._context.get_dsns()):
            self._reporter.warning(
                f"The last {lag:,} events are not counted here yet, because this login is read-only."
            )
        runs = await load_runs(ledger, limit=limit)
        return [run.model_copy(update={"review_url": self._get_review_url(run)}) for run in runs]


def _parse_location(message: str) -> MessageLocation:
    topic, partition, offset = message.split("/")
    return MessageLocation(topic, int(partition), int(offset))
