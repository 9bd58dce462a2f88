"""An in-memory ledger with a manual clock.

It independently implements the rules that the writer relies on: fencing, the in-flight marker, the settle period,
unique events and atomic closing of commands.
"""

from __future__ import annotations

import hashlib
import json
import uuid
from collections.abc import AsyncIterator, Collection, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from typing import Any, Literal, cast

from consumers.writer.ports import StorePorts
from ledger.approvals.model import Approval, fold_approval
from ledger.core.binding import DestinationBinding
from ledger.events.catalog import (
    OUTCOME_KINDS,
    NewEvent,
    PlanDecided,
    PolicyChanged,
    StoredEvent,
    WriterOpened,
    new_event,
)
from ledger.events.commit import PlanCommit, Policy
from ledger.events.policy import Precedence
from ledger.ownership.model import Ownership
from ledger.plan.coverage import select_changed_lines
from ledger.plan.manifest import encode_checksum_body
from ledger.plan.read import PlanArtifact
from ledger.projections.ownership.documents import IDENTITIES, OBJECTS, MemoryStore, load_documents, load_precedence
from ledger.projections.ownership.fold import fold_event
from ledger.store.approvals import ApprovalQueries
from ledger.store.errors import FencedError, IntegrityError, LeaseHeldError, SettlePeriodError, StoreError
from ledger.store.inbox import CommandKind, CommandState, RunCommand
from ledger.store.log import AppendResult, BindingRow, InFlight, Lease
from ledger.store.plans import StoredArtifact, StoredPlan

_EPOCH = datetime(2026, 11, 29, tzinfo=UTC)


def _build_error(kind: type[StoreError], found: str, **facts: Any) -> StoreError:
    error = kind(
        "Simulated failure.", checked="the memory ledger", expected="its rules", found=found, next_action="none"
    )
    error.facts = facts
    return error


class ManualClock:
    """A clock that only the test advances."""

    def __init__(self) -> None:
        self.now = 1000.0

    def __call__(self) -> float:
        return self.now


@dataclass
class MemoryLedger:
    """The log and inbox of one binding. It implements both ports and the connector."""

    clock: ManualClock = field(default_factory=ManualClock)
    url: str = "http://infrahub.example:8000"
    branch: str = "main"
    log: list[StoredEvent] = field(default_factory=list)
    commands: list[RunCommand] = field(default_factory=list)
    other_bindings: list[DestinationBinding] = field(default_factory=list)
    epoch: int = 0
    owner: str | None = None
    expires: float = 0.0
    in_flight: InFlight | None = None
    settle_until: float = 0.0
    plans: dict[str, list[bytes]] = field(default_factory=dict)
    coverage: dict[str, list[bytes] | None] = field(default_factory=dict)
    claims: dict[str, list[bytes]] = field(default_factory=dict)
    bodies: dict[str, bytes] = field(default_factory=dict)
    artifacts: dict[str, bytes] = field(default_factory=dict)
    details: dict[str, bytes] = field(default_factory=dict)
    newer: int | None = None
    last_manifest: bytes | None = None
    last_manifest_of: tuple[int, str] = (1, "from-netbox")
    appends: list[tuple[list[str], InFlight | Literal["keep"] | None]] = field(default_factory=list)
    fail_next_append: list[BaseException | None] = field(default_factory=list)
    """Errors for the next appends to raise. None lets an append succeed."""
    renewals: int = 0
    fail_renewals: Exception | None = None
    renewal_takes: float = 0.0

    @asynccontextmanager
    async def __call__(self, dsn: str) -> AsyncIterator[StorePorts]:
        yield StorePorts(ledger=self, writer=self)

    # --- the inbox

    def commit(self, commit: PlanCommit) -> RunCommand:
        """Submit a commit, ignoring duplicates."""
        for command in self.commands:
            if command.kind == "commit" and command.run_id == commit.run_id:
                return command
        return self._add_command("commit", commit.run_id, commit.model_dump(mode="json"))

    def resume(self, run_id: str, policy: Policy | None = None, by: str = "ada", reason: str = "fixed") -> RunCommand:
        """Submit a resume command without validation, and close any obsolete stop command."""
        for command in self.commands:
            if (command.run_id, command.kind, command.state) == (run_id, "stop", "open"):
                self._close(command.inbox_id, "done")
        body = {"by": by, "reason": reason, "policy": (policy or Policy()).model_dump()}
        return self._add_command("resume", run_id, body)

    def stop(self, run_id: str, by: str = "ada", reason: str = "wrong day") -> RunCommand:
        """Submit a stop command without validation."""
        return self._add_command("stop", run_id, {"by": by, "reason": reason})

    def decide(self, kind: str, run_id: str) -> None:
        """Record an approver's decision without validation. An approval queues the run."""
        (request,) = (item.request for item in self._list_approvals(None) if item.run_id == run_id)
        body = PlanDecided(plan_checksum=request.plan_checksum, actor="grace", token_id=uuid.uuid4().hex, reason="seen")
        self._store(new_event(kind, body, url=self.url, branch=self.branch, run_id=run_id, n=0))
        if kind == "plan.approved":
            self.resume(run_id, request.policy, by=body.actor, reason=body.reason)

    def _add_command(self, kind: CommandKind, run_id: str, body: dict[str, Any]) -> RunCommand:
        command = RunCommand(
            inbox_id=len(self.commands) + 1,
            command_id=uuid.uuid4(),
            kind=kind,
            run_id=run_id,
            state="open",
            body=body,
            position=len(self.log),
            received_at=_EPOCH,
        )
        self.commands.append(command)
        return command

    def get_state(self, command: RunCommand) -> str:
        """Return the current state of a command."""
        return self.commands[command.inbox_id - 1].state

    async def list_open_commands(self, binding_id: int) -> list[RunCommand]:
        return [command for command in self.commands if command.state == "open"]

    async def get_pending_stop(self, binding_id: int, run_id: str) -> RunCommand | None:
        return next(
            (o for o in await self.list_open_commands(binding_id) if o.kind == "stop" and o.run_id == run_id), None
        )

    async def get_run_commit(self, binding_id: int, run_id: str) -> PlanCommit | None:
        result = (o for o in self.commands if o.kind == "commit" and o.run_id == run_id)
        command = next(result, None)
        return None if command is None else PlanCommit.model_validate(dict(command.body))

    # --- reading

    async def register_binding(self, binding: DestinationBinding) -> int:
        return 1

    async def get_binding(self, binding: DestinationBinding) -> BindingRow | None:
        if binding not in self.other_bindings:
            return None
        return BindingRow(2, binding.url, binding.branch, 0, bytes(32), 0, None, None, None, None, None, 0.0)

    async def iter_events(
        self, binding_id: int, *, after: int = 0, until: int | None = None, run_id: str | None = None
    ) -> AsyncIterator[StoredEvent]:
        for event in self.log[:until]:
            if event.position > after and (run_id is None or event.run_id == run_id):
                yield event

    def list_run_events(self, run_id: str) -> list[StoredEvent]:
        """Return the events of a run."""
        return [event for event in self.log if event.run_id == run_id]

    def kinds(self, run_id: str) -> list[str]:
        """Return the kinds of a run's events."""
        return [event.kind for event in self.list_run_events(run_id)]

    def body(self, kind: str, index: int = -1) -> dict[str, Any]:
        """Return the body of an event of this kind, by default the last."""
        result: dict[str, Any] = json.loads([event.body for event in self.log if event.kind == kind][index])
        return result

    async def iter_plan_lines(self, checksum: str) -> AsyncIterator[bytes]:
        for line in self.plans[checksum]:
            yield line

    async def has_other_sources(self, binding_id: int, source: str) -> bool:
        return any(command.kind == "commit" and command.body.get("source") != source for command in self.commands)

    async def get_last_policy(self, binding_id: int) -> tuple[int, PolicyChanged]:
        for event in reversed(self.log):
            if event.kind == "policy.changed":
                return event.position, PolicyChanged.model_validate_json(event.body)
        return 0, PolicyChanged(precedence=Precedence())

    async def get_approval(self, binding_id: int, run_id: str) -> Approval | None:
        return fold_approval(run_id, self.list_run_events(run_id))

    def _list_approvals(self, source: str | None) -> list[Approval]:
        run_ids = (str(event.run_id) for event in self.log if event.kind == "approval.requested")
        approvals = (fold_approval(run_id, self.list_run_events(run_id)) for run_id in run_ids)
        return [item for item in approvals if item and source in (None, item.request.source)]

    async def list_pending_approvals(self, binding_id: int, source: str | None = None) -> list[Approval]:
        return [item for item in self._list_approvals(source) if item.is_pending]

    async def list_rejections(self, binding_id: int, source: str | None = None) -> list[Approval]:
        return [item for item in self._list_approvals(source) if item.state == "rejected"]

    async def read_rejected_operations(self, binding_id: int, source: str) -> dict[str, Approval]:
        return await ApprovalQueries.read_rejected_operations(cast("ApprovalQueries", self), binding_id, source)

    async def find_last_transfer(self, binding_id: int, source: str) -> int | None:
        transfers = (
            (item.position, json.loads(item.body)) for item in self.log if item.kind == "ownership.transferred"
        )
        return max((position for position, body in transfers if source in (body["source"], body["to"])), default=None)

    async def find_newer_apply(self, binding_id: int, *, source: str, run_id: str, after_position: int) -> int | None:
        return self.newer if self.newer is not None and self.newer > after_position else None

    async def get_last_applied_manifest(self, binding_id: int, source: str) -> bytes | None:
        return self.last_manifest if (binding_id, source) == self.last_manifest_of else None

    # --- plans and details

    async def store_plan(self, binding_id: int, artifact: PlanArtifact, *, source: str) -> None:
        checksum = artifact.manifest.plan_checksum
        self.plans[checksum] = artifact.lines
        self.coverage[checksum] = select_changed_lines(artifact.raw.coverage_lines or ())
        self.claims[checksum] = artifact.raw.claims_lines or []
        self.bodies[checksum] = encode_checksum_body(artifact.manifest_document)
        self.artifacts[artifact.manifest.run_id] = artifact.raw.manifest_bytes

    async def get_plan(self, checksum: str) -> StoredPlan | None:
        body = self.bodies.get(checksum)
        return None if body is None else StoredPlan(checksum, body)

    async def iter_coverage_lines(self, checksum: str) -> AsyncIterator[bytes]:
        for line in self.coverage[checksum] or ():
            yield line

    async def iter_claim_lines(self, checksum: str) -> AsyncIterator[bytes]:
        for line in self.claims[checksum]:
            yield line

    async def pause_source(self, binding_id: int, run_id: str, *, by: str, reason: str) -> None:
        """Do nothing, because this ledger has no schedules."""

    async def get_artifact(self, binding_id: int, run_id: str) -> StoredArtifact | None:
        commit = await self.get_run_commit(binding_id, run_id)
        if commit is None or run_id not in self.artifacts:
            return None
        return StoredArtifact(
            run_id, commit.plan_checksum, commit.source, self.artifacts[run_id], commit.artifact_digest
        )

    async def store_detail(self, data: bytes) -> str:
        digest = hashlib.sha256(data).hexdigest()
        self.details[digest] = data
        return digest

    # --- ownership

    async def fold_ownership(self) -> MemoryStore:
        """Return the documents of the ownership projection."""
        store = MemoryStore()
        for event in list(self.log):
            await fold_event(self, 1, event, store)
        return store

    async def read_ownership(
        self, binding_id: int, node_ids: Collection[str] | None = None, kinds: Collection[str] | None = None
    ) -> Ownership:
        store = await self.fold_ownership()
        objects = await load_documents(store, OBJECTS, node_ids, kinds)
        return Ownership(objects, await load_precedence(store), len(self.log))

    async def find_nodes_by_key(self, binding_id: int, object_keys: Collection[bytes]) -> dict[bytes, list[str]]:
        found = await load_documents(await self.fold_ownership(), IDENTITIES, [key.hex() for key in object_keys])
        return {bytes.fromhex(item): known.nodes for item, known in found.items() if known.nodes}

    # --- with the lease

    async def claim(
        self, binding_id: int, *, owner: str, ttl: float, settle: float, body_host: str, body_process_id: str
    ) -> Lease:
        if self.owner is not None and self.expires > self.clock.now:
            remaining = self.expires - self.clock.now
            raise _build_error(
                LeaseHeldError, f"held by {self.owner} for {remaining} s", owner=self.owner, seconds=remaining
            )
        self.epoch += 1
        self.owner, self.expires = owner, self.clock.now + ttl
        if self.in_flight is not None:
            self.settle_until = max(self.settle_until, self.clock.now + settle)
        opened = WriterOpened(epoch=self.epoch, process_id=body_process_id, host=body_host, role="ledger_writer")
        self._store(new_event("writer.opened", opened, url=self.url, branch=self.branch, n=self.epoch))
        return Lease(
            binding_id=binding_id,
            url=self.url,
            branch=self.branch,
            epoch=self.epoch,
            owner=owner,
            ttl=ttl,
            in_flight=self.in_flight,
            settle_for=max(self.settle_until - self.clock.now, 0.0),
        )

    async def renew(self, lease: Lease) -> None:
        self.renewals += 1
        self.clock.now += self.renewal_takes
        if self.fail_renewals is not None:
            raise self.fail_renewals
        self._require(lease)
        self.expires = self.clock.now + lease.ttl

    async def release(self, lease: Lease) -> None:
        self._require(lease)
        self.owner = None

    async def append(
        self,
        lease: Lease,
        events: Sequence[NewEvent],
        *,
        in_flight: InFlight | Literal["keep"] | None = "keep",
        settle: float | None = None,
        close_commands: Sequence[tuple[int, CommandState]] = (),
    ) -> AppendResult:
        failure = self.fail_next_append.pop(0) if self.fail_next_append else None
        if failure is not None:
            raise failure
        self._require(lease)
        if len(events) > 500:
            raise AssertionError("more than 500 events in one append")
        if isinstance(in_flight, InFlight) and self.settle_until > self.clock.now:
            raise _build_error(SettlePeriodError, "too early", seconds=self.settle_until - self.clock.now)
        self._require_new(events)
        self.appends.append(([event.kind for event in events], in_flight))
        first = len(self.log) + 1
        for event in events:
            self._store(event)
        if in_flight != "keep":
            self.in_flight = in_flight
        if settle is not None:
            self.settle_until = max(self.settle_until, self.clock.now + settle)
        for inbox_id, state in close_commands:
            self._close(inbox_id, state)
        return AppendResult(first_position=first, last_position=len(self.log), head_hash=b"")

    async def close_command(self, lease: Lease, inbox_id: int, state: CommandState) -> None:
        self._require(lease)
        self._close(inbox_id, state)

    def expire(self) -> None:
        """Expire the lease."""
        self.clock.now = max(self.clock.now, self.expires) + 0.001

    def _close(self, inbox_id: int, state: CommandState) -> None:
        self.commands[inbox_id - 1] = replace(self.commands[inbox_id - 1], state=state)

    def _require(self, lease: Lease) -> None:
        if lease.epoch != self.epoch or lease.owner != self.owner:
            raise _build_error(FencedError, f"epoch {self.epoch}")

    def _require_new(self, events: Sequence[NewEvent]) -> None:
        known = {event.event_id for event in self.log}
        outcomes = {(e.run_id, e.operation_id, e.attempt) for e in self.log if e.kind in OUTCOME_KINDS}
        successes = {
            (e.run_id, e.operation_id) for e in self.log if e.kind in ("operation.applied", "operation.skipped")
        }
        for event in events:
            if event.event_id in known:
                raise _build_error(IntegrityError, f"{event.kind} is known")
            if event.kind in OUTCOME_KINDS and (event.run_id, event.operation_id, event.attempt) in outcomes:
                raise _build_error(IntegrityError, "two outcomes of one attempt")
            if (event.run_id, event.operation_id) in successes and event.kind in (
                "operation.applied",
                "operation.skipped",
            ):
                raise _build_error(IntegrityError, "two successes of one operation")

    def _store(self, event: NewEvent) -> None:
        self.log.append(
            StoredEvent(
                url=self.url,
                branch=self.branch,
                position=len(self.log) + 1,
                event_id=event.event_id,
                kind=event.kind,
                schema_version=event.schema_version,
                run_id=event.run_id,
                operation_id=event.operation_id,
                ordinal=event.ordinal,
                attempt=event.attempt,
                writer_epoch=self.epoch,
                recorded_at=_EPOCH,
                body=event.body,
                prev_hash=b"",
                hash=b"",
            )
        )
