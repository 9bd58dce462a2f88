"""What the routes of the API and the dashboard work with."""

from __future__ import annotations

import asyncio
import uuid
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Annotated

import structlog
from fastapi import Depends, Request

from ledger.app.apply import commit_plan
from ledger.app.context import Context
from ledger.app.destinations import Target, read_destination
from ledger.app.planning.review_pages import Reviews
from ledger.app.reports.audit import verify_on_server
from ledger.app.reports.drift import DriftView, find_drift
from ledger.app.runs.submit import Receipt, resume_run, stop_run
from ledger.app.settings import Settings
from ledger.app.sync.schedules import list_syncs
from ledger.app.tokens import Caller
from ledger.audit.verify import VerifyReport
from ledger.core.errors import ForbiddenError, NotFoundError, TamperingError
from ledger.database.log import BindingRow
from ledger.events.catalog import StoredEvent
from ledger.events.commit import NAMESPACE
from ledger.lifecycle.run import Run
from ledger.plan.canonical import canonical_json_bytes
from ledger.store.ledger import Ledger
from ledger.store.runs import Operation
from ledger.store.syncs import SyncStatus
from ledger.web.parameters import CommitRequest, ResumeRequest, StopRequest

_log = structlog.get_logger(__name__)


@dataclass(frozen=True, slots=True)
class WebService:
    """The use cases of a running server.

    Attributes:
        ledger: The ledger, with a login that only needs to read.
        projector: The ledger, with a login that updates the projections if it may.
        commands: The context in which commands are submitted, or None if the server is read-only.
        upload_slots: Limits the number of uploads that are in memory.
    """

    settings: Settings
    ledger: Ledger
    projector: Ledger
    reviews: Reviews
    commands: Context | None
    upload_slots: asyncio.Semaphore = field(default_factory=lambda: asyncio.Semaphore(2), init=False)
    _drift_lock: asyncio.Lock = field(default_factory=asyncio.Lock, init=False)
    _verify_lock: asyncio.Lock = field(default_factory=asyncio.Lock, init=False)

    async def get_binding_row(self, binding_id: int) -> BindingRow:
        """Return a binding, or raise ``NotFoundError``."""
        row = await self.ledger.get_binding_by_id(binding_id)
        if row is None:
            raise NotFoundError(
                f"Binding {binding_id} does not exist.", next_action="list the bindings with GET /api/v1/bindings"
            )
        return row

    async def check_drift(self, row: BindingRow, kind: str | None) -> list[DriftView]:
        """Return the drift of a binding. Checks take turns, so that requests do not multiply the load on Infrahub."""
        destination = self.settings.get_destination(row.binding)
        async with self._drift_lock, read_destination(self.settings, destination) as reader:
            return await find_drift(self.ledger, row, reader, kind)

    async def get_run(
        self, binding_id: int, run_id: str, *, messages: bool = False, with_operation_ids: bool = False
    ) -> Run:
        """Return a run, or raise ``NotFoundError``. ``messages`` includes the destination's error message."""
        run = await self.ledger.get_run(binding_id, run_id, with_operation_ids=with_operation_ids)
        if run is None:
            raise NotFoundError(
                f"Run '{run_id}' on binding {binding_id} does not exist.",
                next_action="list the runs with GET /api/v1/runs",
            )
        return run if messages else run.redact()

    async def get_operation(self, run: Run, ordinal: int) -> Operation:
        """Return an operation by its index in the plan, or raise ``NotFoundError``."""
        operation = await self.ledger.get_operation(run, ordinal)
        if operation is None:
            raise NotFoundError(
                f"Operation {ordinal} of run '{run.run_id}' does not exist.",
                next_action="list the operations once a writer has verified the plan",
            )
        return operation

    async def get_event(self, binding_id: int, position: int) -> StoredEvent:
        """Return the event at a position, or raise ``NotFoundError``."""
        row = await self.get_binding_row(binding_id)
        events = await self.ledger.list_events(binding_id, after=position - 1, until=position, limit=1)
        if not events:
            raise NotFoundError(
                f"Event {position} of binding {binding_id} does not exist.",
                next_action=f"check the position; the log ends at {row.head_position}",
            )
        return events[0]

    async def list_syncs(self, caller: Caller) -> Sequence[SyncStatus]:
        """Return the status of every source, without the texts of errors if the caller may not read events."""
        statuses = await list_syncs(Context(self.settings, ledger=self.ledger))
        return statuses if caller.can_read_events else [status.redact() for status in statuses]

    def require_writable(self) -> Context:
        """Return the context for commands, or raise ``ForbiddenError`` if the server is read-only."""
        if self.commands is None:
            raise ForbiddenError(
                "This server is read-only and does not accept commands.",
                next_action="use the command line, or a server that was started without --read-only",
            )
        return self.commands

    def act_as(self, caller: Caller, traceparent: str | None = None) -> Context:
        """Return the context for a caller's command. Raise ``ForbiddenError`` if the server is read-only."""
        return self.require_writable().on_behalf_of(caller.principal, sources=caller.sources, traceparent=traceparent)

    async def commit(self, caller: Caller, body: CommitRequest, traceparent: str | None = None) -> Receipt:
        """Commit a saved plan."""
        return await commit_plan(
            self.act_as(caller, traceparent),
            body.run,
            expected_checksum=body.expected_checksum,
            reason=body.reason,
            policy=body.policy,
            target=Target(body.url, body.branch),
        )

    async def control_run(
        self, caller: Caller, binding_id: int, run_id: str, body: ResumeRequest | StopRequest, key: str | None
    ) -> Receipt:
        """Resume or stop a run. Repeating this with the same idempotency ``key`` and token has no effect."""
        context = self.act_as(caller)
        target = Target(binding_id=binding_id)
        command_id = None
        if key is not None:
            name = canonical_json_bytes(["idempotency-key", caller.token_id, key]).decode()
            command_id = uuid.uuid5(NAMESPACE, name)
        if isinstance(body, StopRequest):
            return await stop_run(context, run_id, reason=body.reason, target=target, command_id=command_id)
        return await resume_run(
            context, run_id, reason=body.reason, policy=body.policy, target=target, command_id=command_id
        )

    async def verify(self, binding_id: int, *, log_only: bool = False) -> VerifyReport:
        """Verify a binding with this installation's keys. Checks take turns, because each can start a database."""
        row = await self.get_binding_row(binding_id)
        async with self._verify_lock:
            return await verify_on_server(self.settings, self.ledger, row, log_only=log_only)


def get_service(request: Request) -> WebService:
    """Return the service without using the database."""
    service: WebService = request.app.state.service
    return service


async def _get_current_service(request: Request) -> WebService:
    service = get_service(request)
    try:
        await service.projector.catch_up()
    except TamperingError as error:  # The pages with which an auditor investigates this must keep working.
        _log.warning("projections not updated", error=str(error))
    return service


Service = Annotated[WebService, Depends(_get_current_service)]
"""The service, after the projections have caught up with the log."""
