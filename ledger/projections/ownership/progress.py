"""How far a run has come at one of its terminal events, and which part of a claim is in force by then."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, NamedTuple, Protocol, TypeVar

from pydantic import BaseModel, Field, ValidationError

from ledger.events.catalog import TERMINAL_KINDS, UNAPPROVED_KINDS, OperationApplied, RunStarted, StoredEvent
from ledger.plan.claims import Claim, ClaimChange
from ledger.plan.model import RemovedObject
from ledger.plan.records import asserted_fields
from ledger.projections.fold import is_recognised, parse_body

BATCH_SIZE = 1000
RUN_END_KINDS = TERMINAL_KINDS - UNAPPROVED_KINDS
"""The events that end a run in progress. ``plan.refused`` also occurs while none is, and then has no effect."""

T = TypeVar("T")
M = TypeVar("M", bound=BaseModel)


class PlanHeader(Protocol):
    """A stored plan."""

    @property
    def body(self) -> bytes:
        """The checksummed part of the manifest."""
        ...


class Log(Protocol):
    """The methods of :class:`ledger.store.ledger.Ledger` that the fold reads from."""

    def iter_events(  # noqa: D102 - see the class
        self, binding_id: int, *, after: int = 0, until: int | None = None, run_id: str | None = None
    ) -> AsyncIterator[StoredEvent]: ...

    async def get_plan(self, checksum: str) -> PlanHeader | None: ...  # noqa: D102

    def iter_plan_lines(self, checksum: str) -> AsyncIterator[bytes]: ...  # noqa: D102

    def iter_coverage_lines(self, checksum: str) -> AsyncIterator[bytes]: ...  # noqa: D102

    def iter_claim_lines(self, checksum: str) -> AsyncIterator[bytes]: ...  # noqa: D102


class Manifest(BaseModel):
    """The keys of a manifest that the fold reads."""

    claims: dict[str, Any] | None = None
    partial_updates: bool = False


class Operation(BaseModel):
    """The keys of an operation that the fold reads. The writer validated the line when it admitted the plan."""

    operation_id: str
    action: str
    kind: str
    identity: dict[str, Any]
    payload: dict[str, Any] = Field(default_factory=dict)
    relationships: list[dict[str, Any]] = Field(default_factory=list)
    destination_id: str | None = None
    created_by: str | None = None
    cascade: list[RemovedObject] = Field(default_factory=list)

    @property
    def references(self) -> dict[str, Any]:
        """The peer, the list of peers or None, by relationship."""
        return asserted_fields({"relationships": self.relationships}) if self.relationships else {}


class Success(NamedTuple):
    """The node that an operation wrote, and the position of its event."""

    node: str
    position: int


@dataclass(slots=True)
class RunProgress:
    """A run at a terminal event. A *target* is a node id, or the id of the operation that creates the object.

    Attributes:
        folded_to: The position of the run's previous terminal event, or 0.
        successes: The applied operations by id.
        created: The nodes that the run's creates wrote.
        written: The position of the last success on each target.
        pending: The fields that the remaining operations change, by target.
        linking: The targets on which an update sets a relationship, which may change the other end too.
        has_updates: Whether an update succeeded after ``folded_to``.
        unsuccessful: The ids of the operations with a failed or unknown attempt.
        deletes: The executed deletes that were attempted.
    """

    run_id: str
    source: str
    checksum: str
    started_at: int
    manifest: Manifest = field(default_factory=Manifest)
    folded_to: int = 0
    successes: dict[str, Success] = field(default_factory=dict)
    created: set[str] = field(default_factory=set)
    written: dict[str, int] = field(default_factory=dict)
    pending: dict[str, set[str]] = field(default_factory=dict)
    linking: set[str] = field(default_factory=set)
    has_updates: bool = False
    unsuccessful: set[str] = field(default_factory=set)
    deletes: list[Operation] = field(default_factory=list)

    def add_delete(self, operation: Operation) -> None:
        """Record an executed delete. Its objects keep their claims until it succeeds."""
        if operation.operation_id in self.successes or operation.operation_id in self.unsuccessful:
            self.deletes.append(operation)
        for item in operation.cascade:
            self.pending.setdefault(item.id, set())

    def add_operation(self, operation: Operation) -> None:
        """Record whether the plan's next create or update has succeeded."""
        target = operation.destination_id or operation.created_by or operation.operation_id
        links = {str(reference.get("field")) for reference in operation.relationships} - operation.identity.keys()
        success = self.successes.get(operation.operation_id)
        if success and operation.action == "create":
            self.created.add(success.node)
        elif success and success.position > self.folded_to:
            self.has_updates = True
        if self.manifest.claims is None:
            return
        if links and operation.action == "update":
            self.linking.add(target)
        if success:
            self.written[target] = success.position
        else:
            self.pending.setdefault(target, set()).update(links, operation.payload.keys() - operation.identity.keys())

    def resolve(self, target: str) -> str | None:
        """Return the node id of a target, or None if it has not been created."""
        if target in self.successes:
            return self.successes[target].node
        return None if target.startswith("op_") else target

    def is_due(self, change: ClaimChange) -> bool:
        """Return whether a claim, or a further part of it, takes effect now.

        A resumed run does not repeat its earlier claims, because their ownership may have changed since.
        """
        if change.node in self.pending and change.node not in self.written:
            return False
        if not self.folded_to or self._has_advanced(change.node):
            return True
        claim = change.claim or Claim()
        peers = [*claim.links.values(), *(peer for peers in claim.peers.values() for peer in peers)]
        return any(self._has_advanced(peer) for peer in peers if peer in self.linking or peer in self.successes)

    def restrict(self, change: ClaimChange, previous: Claim | None) -> tuple[Claim | None, list[str]]:
        """Return a due claim with node ids, and its forced fields. Fields not yet written stay as in ``previous``."""
        if (claim := change.claim) is None:
            return None, []
        links = {name: node for name, peer in claim.links.items() if (node := self._resolve_link(change.node, peer))}
        peers = {name: sorted(filter(None, map(self.resolve, targets))) for name, targets in claim.peers.items()}
        held = self.pending.get(change.node, set()) | (claim.links.keys() - links.keys())
        parts: dict[str, dict[str, Any]] = {"values": claim.values, "links": links, "peers": peers}
        if held:
            for part, fields in parts.items():
                kept = {name: value for name, value in getattr(previous or Claim(), part).items() if name in held}
                parts[part] = {name: value for name, value in fields.items() if name not in held} | kept
        forced = [name for name in change.forced if name not in held]
        if self.folded_to and not self._has_advanced(change.node):
            forced = [name for name in forced if self._has_advanced(claim.links.get(name, ""))]
        restricted = claim.model_copy(update=parts)
        return None if held and restricted == Claim() else restricted, forced

    def _resolve_link(self, target: str, peer: str) -> str | None:
        waits_for_peer = target not in self.written and peer in self.pending and peer in self.linking
        return None if waits_for_peer else self.resolve(peer)

    def _has_advanced(self, target: str) -> bool:
        return self.written.get(target, 0) > self.folded_to


async def read_progress(log: Log, binding_id: int, end: StoredEvent) -> RunProgress | None:
    """Return the progress of a run at its terminal event ``end``, or None if it was not running or has no plan."""
    run = await _read_outcomes(log, binding_id, end)
    if run is None or (plan := await log.get_plan(run.checksum)) is None:
        return None
    with suppress(ValidationError):
        run.manifest = Manifest.model_validate_json(plan.body)
    async for operations in iter_records(log.iter_plan_lines(run.checksum), Operation):
        for operation in operations:
            if operation.cascade:
                run.add_delete(operation)
            elif operation.action != "delete":
                run.add_operation(operation)
    return run


async def _read_outcomes(log: Log, binding_id: int, end: StoredEvent) -> RunProgress | None:
    run, is_running = None, False
    async for events in iter_batches(log.iter_events(binding_id, until=end.position - 1, run_id=end.run_id)):
        for event in filter(is_recognised, events):
            body = parse_body(event) if event.kind in ("run.started", "operation.applied") else None
            is_running |= event.kind in ("run.started", "run.resumed")
            if isinstance(body, RunStarted):
                run = RunProgress(str(end.run_id), body.source, body.plan_checksum, event.position)
            elif run and isinstance(body, OperationApplied):
                run.successes[str(event.operation_id)] = Success(body.node_id, event.position)
            elif run and event.kind in ("operation.failed", "operation.unknown"):
                run.unsuccessful.add(str(event.operation_id))
            elif run and event.kind in RUN_END_KINDS:
                run.folded_to, is_running = event.position, False
    if end.kind == "plan.refused" and not is_running:
        return None
    return run


async def iter_batches(items: AsyncIterator[T]) -> AsyncIterator[list[T]]:
    """Yield lists of up to :data:`BATCH_SIZE` items, and let other tasks run between them."""
    batch: list[T] = []
    async for item in items:
        batch.append(item)
        if len(batch) == BATCH_SIZE:
            yield batch
            batch = []
            await asyncio.sleep(0)
    if batch:
        yield batch


async def iter_records(lines: AsyncIterator[bytes], model: type[M]) -> AsyncIterator[list[M]]:
    """Yield batches of parsed lines. A line that does not parse was edited, and is left for ``verify`` to report."""

    def parse(batch: list[bytes]) -> list[M]:
        records = []
        for line in batch:
            with suppress(ValidationError):
                records.append(model.model_validate_json(line))
        return records

    async for batch in iter_batches(lines):
        yield await asyncio.to_thread(parse, batch)
