"""Record runs in a real database through the store, without a destination."""

import re
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any

from ledger.core.binding import DestinationBinding
from ledger.core.errors import Finding
from ledger.core.principal import Principal
from ledger.database.log import AppendResult, Lease
from ledger.events.bodies.approvals import ApprovalRequested
from ledger.events.bodies.base import Body
from ledger.events.bodies.operations import (
    OperationApplied,
    OperationFailed,
    OperationSkipped,
    OperationUnknown,
    OutcomeBody,
)
from ledger.events.bodies.runs import Freshness, PlanRefused, RunEnded, RunResumed, RunStarted, RunStopped
from ledger.events.catalog import TERMINAL_KINDS, EventKind
from ledger.events.commit import PlanCommit, Policy, commit_id, format_utc
from ledger.events.envelope import NewEvent, new_event, new_outcome
from ledger.plan.canonical import canonical_json_bytes, canonical_operation_id, object_key
from ledger.plan.coverage import is_changed, summarise_coverage
from ledger.plan.holds import Hold, HoldCause
from ledger.plan.manifest import artifact_digest, encode_checksum_body, plan_checksum
from ledger.plan.model import PlannedOperation
from ledger.store.append import WriterStore
from ledger.store.inbox import CommandState
from ledger.store.ledger import Ledger
from tests.support.ledgers.events import BRANCH, RUN, URL
from tests.support.servers.postgres import ROLES, PostgresServer, migrate_fully

BINDING = DestinationBinding(url=URL, branch=BRANCH)
_FRESH = Freshness(mode="objects", result="fresh")


@dataclass(frozen=True)
class RecordedPlan:
    """A small plan: creates, then deletes."""

    run_id: str
    source: str
    operations: tuple[PlannedOperation, ...]
    manifest: bytes
    body: bytes
    checksum: str
    coverage: tuple[bytes, ...]
    claims: tuple[bytes, ...] = ()

    @property
    def lines(self) -> list[bytes]:
        """The exact lines."""
        return [operation.line() for operation in self.operations]

    @property
    def digest(self) -> str:
        """The artifact digest."""
        return artifact_digest(self.manifest, b"".join(self.lines))


def make_plan(run_id: str = RUN, *, creates: int = 3, deletes: int = 1, source: str = "netbox") -> RecordedPlan:
    """Build a plan of tags. Its checksum does not depend on the run id."""
    operations = []
    for tier, action, count in ((0, "create", creates), (1, "delete", deletes)):
        for number in range(count):
            identity = {"name": f"{action}-{number}"}
            record: dict[str, Any] = {
                "operation_id": canonical_operation_id(action, "BuiltinTag", identity),
                "action": action,
                "kind": "BuiltinTag",
                "identity": identity,
                "tier": tier,
            }
            if action == "create":
                record["payload"] = identity
            operations.append(PlannedOperation(**record))
    operations.sort(key=lambda operation: (operation.tier, operation.operation_id))
    lines = b"".join(operation.line() for operation in operations)
    coverage = tuple(
        canonical_json_bytes({"action": operation.action, "operation_id": operation.operation_id}) + b"\n"
        for operation in operations
    )
    document = {
        "format_version": 3,
        "run_id": run_id,
        "created_at": "2026-11-29T12:00:00.000000+00:00",
        "config_version": "v1",
        "source": source,
        "source_snapshot": [],
        "operations_count": len(operations),
        "delete_operations_computed": True,
        "destination_binding": {"url": URL, "branch": BRANCH},
        "coverage": summarise_coverage(coverage).model_dump(),
    }
    checksum = plan_checksum(document, lines)
    manifest = canonical_json_bytes({**document, "plan_checksum": checksum})
    return RecordedPlan(run_id, source, tuple(operations), manifest, encode_checksum_body(document), checksum, coverage)


def make_commit(plan: RecordedPlan) -> PlanCommit:
    """Build the commit of a plan."""
    return PlanCommit(
        commit_id=commit_id(plan.run_id, plan.checksum),
        run_id=plan.run_id,
        binding=BINDING,
        plan_checksum=plan.checksum,
        artifact_digest=plan.digest,
        format_version=3,
        operations_count=len(plan.operations),
        config_version="v1",
        source=plan.source,
        artifact=f"{plan.source}/{plan.run_id}",
        actor="somebody",
        committed_at=format_utc(datetime(2026, 11, 29, 12, 0, tzinfo=UTC)),
    )


@dataclass
class Recorder:
    """Records runs as the writer does."""

    ledger: Ledger
    writer: WriterStore
    binding_id: int
    lease: Lease
    binding: DestinationBinding = BINDING
    base_position: int | None = None

    async def commit(self, plan: RecordedPlan, *, store: bool = True, policy: Policy | None = None) -> None:
        """Commit a plan, and store it as the writer does once it is verified."""
        commit = make_commit(plan).model_copy(update={"binding": self.binding})
        await self.ledger.inbox.submit_commit(
            self.binding_id, commit if policy is None else commit.model_copy(update={"policy": policy})
        )
        if store:
            await self.store(plan)

    async def store(self, plan: RecordedPlan) -> None:
        """Store the plan and the run's manifest."""
        await self.ledger.plans.store_content(
            checksum=plan.checksum,
            body=plan.body,
            lines=plan.lines,
            object_keys=[object_key(operation.kind, operation.identity) for operation in plan.operations],
            coverage=list(filter(is_changed, plan.coverage)),
            claims=plan.claims,
        )
        await self.ledger.plans.store_artifact(
            binding_id=self.binding_id,
            run_id=plan.run_id,
            checksum=plan.checksum,
            source=plan.source,
            manifest=plan.manifest,
            digest=plan.digest,
        )

    async def started(
        self,
        plan: RecordedPlan,
        *,
        by: str | None = None,
        reason: str | None = None,
    ) -> AppendResult:
        """Append ``run.started``. Pass ``by`` and ``reason`` for a refused run that was resumed."""
        body = RunStarted(
            plan_checksum=plan.checksum,
            operations_count=len(plan.operations),
            policy=Policy(),
            source=plan.source,
            base_position=self.base_position,
            actor=by,
            reason=reason,
            freshness=_FRESH,
        )
        return await self.event("run.started", body, plan.run_id, n=0)

    async def submit_resume(self, plan: RecordedPlan, *, by: str, reason: str) -> None:
        """Submit a resume command with the default policy."""
        await self.ledger.inbox.submit_resume(
            self.binding_id, run_id=plan.run_id, principal=Principal(name=by), reason=reason, policy=Policy()
        )

    async def requested(
        self, plan: RecordedPlan, cause: HoldCause = "approval_rule", holds: list[Hold] | None = None
    ) -> AppendResult:
        """Append ``approval.requested``, by default with one hold of ``cause``."""
        body = ApprovalRequested(
            plan_checksum=plan.checksum,
            source=plan.source,
            holds=holds or [Hold(cause=cause, reason="it is risky")],
            needs_approver=cause == "approval_rule",
            fingerprint="f" * 64,
            policy=Policy(),
            created_at="2026-01-01T00:00:00+00:00",
        )
        return await self.event("approval.requested", body, plan.run_id, n=0)

    async def refused(self, plan: RecordedPlan) -> AppendResult:
        """Append ``plan.refused`` for a stale plan."""
        finding = Finding(
            code="StalePlanError", message="It failed.", checked="c", expected="e", found="f", next_action="n"
        )
        return await self.event("plan.refused", PlanRefused(findings=[finding]), plan.run_id, n=0)

    async def resumed(self, plan: RecordedPlan, ordinal: int) -> AppendResult:
        """Submit a resume command and append ``run.resumed``."""
        await self.submit_resume(plan, by="somebody", reason="again")
        body = RunResumed(actor="somebody", reason="again", from_ordinal=ordinal, policy=Policy(), freshness=_FRESH)
        return await self.event("run.resumed", body, plan.run_id, n=f"resume-{ordinal}")

    async def outcome(
        self,
        plan: RecordedPlan,
        ordinal: int,
        outcome: str,
        *,
        attempt: int = 1,
        node_id: str | None = None,
        omitted_fields: Sequence[str] = (),
    ) -> AppendResult:
        """Append the outcome of one attempt. By default, the id of a new node follows from its identity."""
        operation = plan.operations[ordinal % len(plan.operations)]
        name = str(operation.identity.get("name")).removeprefix("create-")
        is_plain = list(operation.identity) == ["name"] and re.fullmatch(r"[a-z0-9-]{1,40}", name)
        node_id = node_id or operation.destination_id or f"node-{name if is_plain else operation.operation_id}"
        bodies: Mapping[str, OutcomeBody] = {
            "applied": OperationApplied(node_id=node_id, sent_ms=1, duration_ms=2, omitted_fields=list(omitted_fields)),
            "skipped": OperationSkipped(reason="recorded delete"),
            "failed": OperationFailed(error="PeerNotFoundError", message="no such peer", next_action="plan again"),
            "unknown": OperationUnknown(error="ReadTimeout", message="no answer", sent=True, next_action="resume"),
            "rejected": OperationUnknown(error="Invalid", message="no", sent=True, rejected=True, next_action="plan"),
        }
        event = _build_outcome(self.binding, plan, ordinal, f"operation.{outcome}", bodies[outcome], attempt)
        return await self.writer.append(self.lease, [event])

    async def ended(self, plan: RecordedPlan, kind: str, *, n: str | int = 0) -> AppendResult:
        """Append a terminal event."""
        if kind == "run.stopped":
            return await self.event(
                kind, RunStopped(actor="somebody", reason="lunch", last_ordinal=None), plan.run_id, n=n
            )
        return await self.event(kind, _ENDED, plan.run_id, n=n)

    async def event(self, kind: str, body: Body, run_id: str, *, n: str | int) -> AppendResult:
        """Append an event of a run. A terminal event closes the run's commands."""
        event = self.build_event(kind, body, key=n, run_id=run_id)
        return await self.writer.append(
            self.lease, [event], close_commands=await self._list_commands_to_close(kind, run_id)
        )

    def build_event(self, kind: str, body: Body, *, key: str | int, run_id: str | None = None) -> NewEvent:
        """Build an event of this binding."""
        return new_event(
            body, kind=EventKind(kind), url=self.binding.url, branch=self.binding.branch, key=key, run_id=run_id
        )

    async def _list_commands_to_close(self, kind: str, run_id: str) -> list[tuple[int, CommandState]]:
        if kind not in TERMINAL_KINDS:
            return []
        commands = [
            command
            for command in await self.ledger.inbox.list_open_commands(self.binding_id)
            if command.run_id == run_id
        ]
        refused = kind == "plan.refused"
        return [(command.inbox_id, "refused" if refused and command.kind != "stop" else "done") for command in commands]

    async def whole_run(self, plan: RecordedPlan) -> None:
        """Commit, store, start, apply creates, skip deletes, end."""
        await self.commit(plan)
        await self.started(plan)
        for ordinal, operation in enumerate(plan.operations):
            await self.outcome(plan, ordinal, "skipped" if operation.action == "delete" else "applied")
        await self.ended(plan, "run.applied")


_ENDED = RunEnded(
    applied=0, skipped=0, not_attempted=0, failed_operation=None, failed_operation_wrote=None, last_ordinal=None
)


def _build_outcome(
    binding: DestinationBinding, plan: RecordedPlan, ordinal: int, kind: str, body: OutcomeBody, attempt: int
) -> NewEvent:
    return new_outcome(
        body,
        url=binding.url,
        branch=binding.branch,
        run_id=plan.run_id,
        operation_id=plan.operations[ordinal].operation_id,
        ordinal=ordinal,
        attempt=attempt,
    )


@asynccontextmanager
async def recorder(dsns: Mapping[str, str], binding: DestinationBinding = BINDING) -> AsyncIterator[Recorder]:
    """Claim a binding and yield a recorder for it."""
    async with (
        await Ledger.open(dsns["writer"], allow_unsafe_fsync=True) as ledger,
        await WriterStore.open(dsns["writer"], allow_unsafe_fsync=True) as writer,
    ):
        binding_id = await ledger.bindings.register(binding)
        lease = await writer.claim(binding_id, owner="tests", ttl=86_400, settle=0, host="host")
        yield Recorder(ledger, writer, binding_id, lease, binding)


def build_dsns(server: PostgresServer, database: str) -> dict[str, str]:
    """Return the DSN of a database for the administrator and for each role."""
    return {"admin": server.dsn(database)} | {key: server.dsn(database, user=role) for key, role in ROLES.items()}


def copy_scenario(server: PostgresServer, record: Callable[[Recorder], Awaitable[None]]) -> Iterator[dict[str, str]]:
    """Yield the DSNs of a fresh copy of a scenario, which is recorded once per server."""

    async def prepare(admin_dsn: str) -> None:
        await migrate_fully(admin_dsn)
        async with recorder(build_dsns(server, server.get_database_name(admin_dsn))) as recording:
            await record(recording)

    database = server.create_database(server.template(record.__name__, prepare))
    yield build_dsns(server, database)
    server.drop_database(database)
