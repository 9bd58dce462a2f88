"""Runs on tags, recorded without a planner or a writer. The node id of the tag ``red`` is ``node-red``."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from ledger.events.bodies.ownership import OwnershipTransferred
from ledger.ownership.rules import ObjectOwnership
from ledger.plan.claims import Claim, ClaimChange
from ledger.plan.ids import TargetId
from ledger.plan.model import PlannedOperation, RemovedObject
from ledger.store.ledger import Ledger
from tests.support.ledgers.audit_scenario import TAG, make_covered_plan
from tests.support.ledgers.recorded_runs import RecordedPlan, Recorder
from tests.support.plans.operations import executed_delete

RED, BLUE = TargetId("node-red"), TargetId("node-blue")


def claim(name: str, *, node: str = "", forced: Sequence[str] = (), links: Any = None, **values: Any) -> ClaimChange:
    asserted = Claim(identity={"name": name}, values=values, links=links or {})
    return ClaimChange(kind=TAG, node=TargetId(node or f"node-{name}"), claim=asserted, forced=list(forced))


def enrich(name: str, *, links: Any = None, **values: Any) -> ClaimChange:
    """Return the claim of an ``update_only`` entry."""
    asserted = Claim(values=values, links=links or {}, update_only=True)
    return ClaimChange(kind=TAG, node=TargetId(f"node-{name}"), claim=asserted)


def delete_tags(*names: str, linked_to: str | None = None) -> PlannedOperation:
    """Return the executed delete of the first tag, whose cascade has the others. ``linked_to`` is a peer of each."""
    links = {"peers": {linked_to: TAG}} if linked_to else {}
    cascade = []
    for name in names:
        key = {"name": name}
        cascade.append(RemovedObject(id=f"node-{name}", kind=TAG, identity=key, values=key, links=links, secrets=[]))
    return executed_delete(*cascade)


@dataclass
class Tags:
    recording: Recorder
    runs: int = 0

    @property
    def ledger(self) -> Ledger:
        return self.recording.ledger

    @property
    def binding_id(self) -> int:
        return self.recording.binding_id

    async def start(self, source: str, *operations: PlannedOperation, **options: Any) -> RecordedPlan:
        self.runs += 1
        plan = make_covered_plan(f"tags-{self.runs}", source, operations, **options)
        await self.recording.commit(plan)
        await self.recording.started(plan)
        return plan

    async def run(
        self,
        source: str,
        *operations: PlannedOperation,
        stop_at: int | None = None,
        last: str = "applied",
        **options: Any,
    ) -> RecordedPlan:
        """Record a run that stops before the ordinal ``stop_at``, or whose last operation has the outcome ``last``."""
        plan = await self.start(source, *operations, **options)
        for ordinal in range(len(operations))[:stop_at]:
            await self.recording.outcome(plan, ordinal, last if ordinal == len(operations) - 1 else "applied")
        is_complete = stop_at is None and last in ("applied", "skipped")
        await self.recording.ended(plan, "run.applied" if is_complete else "run.stopped")
        return plan

    async def resume(self, plan: RecordedPlan, first: int, **outcome: Any) -> None:
        await self.recording.resumed(plan, first)
        for ordinal in range(first, len(plan.operations)):
            await self.recording.outcome(plan, ordinal, "applied", **outcome)
        await self.recording.ended(plan, "run.applied", n=1)

    async def read_owned(self) -> dict[str, ObjectOwnership]:
        """Return the ownership of all objects, after checking that exactly the disputed ones are conflicts."""
        objects = dict((await self.ledger.ownership.read(self.binding_id)).objects)
        disputed = {node: owned for node, owned in objects.items() if any(owned.iter_conflicts())}
        assert (await self.ledger.ownership.read_conflicts(self.binding_id)).objects == disputed
        return objects

    async def select(self, columns: str, table: str, order: str, where: str = "true") -> list[tuple[Any, ...]]:
        await self.ledger.projections.update(self.binding_id)
        query = f"select {columns} from ledger.{table} where binding_id = $1 and {where} order by {order}"
        rows = await self.ledger._session.run(lambda db: db.fetch(query, self.binding_id), action="read a table")
        return [tuple(row) for row in rows]


async def transfer(tags: Tags, source: str, to: str | None) -> None:
    body = OwnershipTransferred(source=source, to=to, actor="ada", reason="retired")
    event = tags.recording.build_event("ownership.transferred", body, key=source)
    await tags.ledger.events.append_control(tags.binding_id, [event])
