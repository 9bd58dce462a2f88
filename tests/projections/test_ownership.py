"""The ownership projection: its rules, its store and its rebuild."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass
from typing import Any

import pytest

from ledger.app import ownership as projector
from ledger.core.errors import TamperingError
from ledger.events.catalog import OwnershipTransferred, PolicyChanged, new_event
from ledger.events.policy import Precedence
from ledger.ownership.model import Conflict, ObjectOwnership
from ledger.plan.claims import Claim, ClaimChange
from ledger.plan.model import PlannedOperation
from ledger.store.ledger import Ledger
from ledger.store.projection_rebuild import rebuild
from ledger.store.projections import ProjectionStore
from tests.support.ledgers.audit_scenario import TAG, changed_tag, make_covered_plan, tag
from tests.support.ledgers.events import BRANCH, URL
from tests.support.ledgers.recorded_runs import RecordedPlan, Recorder, recorder
from tests.support.ledgers.store import connection_to
from tests.support.plans.operations import create, many, one, step, update

RED = "node-red"
B_FIRST = new_event(
    "policy.changed", PolicyChanged(precedence=Precedence(sources=["b"])), url=URL, branch=BRANCH, key=1
)


def claim(name: str, *, node: str = "", forced: Sequence[str] = (), links: Any = None, **values: Any) -> ClaimChange:
    asserted = Claim(identity={"name": name}, values=values, links=links or {})
    return ClaimChange(kind=TAG, node=node or f"node-{name}", claim=asserted, forced=list(forced))


@dataclass
class Scenario:
    recording: Recorder
    store: ProjectionStore
    reader: Ledger
    runs: int = 0

    async def run(
        self, source: str, *operations: PlannedOperation, stop_at: int | None = None, **options: Any
    ) -> RecordedPlan:
        self.runs += 1
        plan = make_covered_plan(f"run-{self.runs}", source, operations, **options)
        await self.recording.commit(plan)
        await self.recording.started(plan)
        for ordinal in range(len(operations))[:stop_at]:
            await self.recording.outcome(plan, ordinal, "applied")
        await self.recording.ended(plan, "run.applied" if stop_at is None else "run.stopped")
        return plan

    async def resume(self, plan: RecordedPlan, first: int) -> None:
        await self.recording.resumed(plan, first)
        for ordinal in range(first, len(plan.operations)):
            await self.recording.outcome(plan, ordinal, "applied")
        await self.recording.ended(plan, "run.applied", n=1)

    async def transfer(self, source: str, to: str | None) -> None:
        body = OwnershipTransferred(source=source, to=to, actor="ada", reason="retired")
        event = new_event("ownership.transferred", body, url=URL, branch=BRANCH, key=source)
        await self.recording.ledger.append_control(1, [event])

    async def read(self) -> dict[str, ObjectOwnership]:
        """Return the objects, which must be the same before and after the tail is projected."""
        before = await self.reader.read_ownership(1)
        await self.store.catch_up_ownership()
        assert await self.reader.read_ownership(1) == before
        disputed = {node: owned for node, owned in before.objects.items() if any(owned.iter_conflicts())}
        assert (await self.reader.read_conflicts(1)).objects == disputed
        return dict(before.objects)


@pytest.fixture
async def scenario(private_dsns: dict[str, str], monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Scenario]:
    monkeypatch.setattr("ledger.projections.ownership.progress.BATCH_SIZE", 2)
    monkeypatch.setattr("ledger.store.ownership._EVENTS_PER_TRANSACTION", 2)
    monkeypatch.setattr("ledger.store.ownership.PAGE_SIZE", 2)
    monkeypatch.setattr("ledger.store.plans.PAGE_SIZE", 2)
    async with (
        recorder(private_dsns) as recording,
        await ProjectionStore.open(private_dsns["projector"], allow_unsafe_fsync=True) as store,
        await Ledger.open(private_dsns["reader"], connections=1, allow_unsafe_fsync=True) as reader,
    ):
        yield Scenario(recording, store, reader)


async def test_field_passes_to_next_claimant_and_last_one_leaves_orphan(scenario: Scenario) -> None:
    red = tag("red", color="1")
    await scenario.run("a", red, claims=[claim("red", node=red.operation_id, color="1")])
    await scenario.run("b", claims=[claim("red", color="2")])
    assert list((await scenario.read())[RED].iter_conflicts()) == [Conflict("color", "a", "1", "b", "2")]
    await scenario.run("a", claims=[ClaimChange(kind=TAG, node=RED)])
    assert not (await scenario.reader.read_conflicts(1)).objects
    assert (await scenario.read())[RED].owners == {"color": "b"}
    await scenario.run("b", claims=[ClaimChange(kind=TAG, node=RED)])
    assert await scenario.read() == {RED: ObjectOwnership(kind=TAG, created_by="a", orphan_of="b")}


async def test_claim_waits_for_its_operation(scenario: Scenario) -> None:
    claims = [claim("red", color="1"), claim("blue", color="1", forced=["color"])]
    plan = await scenario.run(
        "a", changed_tag("red", color="1"), observed={"red": {"color": "0"}}, claims=claims, stop_at=0
    )
    assert list(await scenario.read()) == ["node-blue"]
    await scenario.run("b", claims=[claim("blue", color="2", forced=["color"])])
    await scenario.resume(plan, 0)  # This must not force blue again.
    assert {node: owned.owners["color"] for node, owned in (await scenario.read()).items()} == {
        RED: "a",
        "node-blue": "b",
    }


async def test_fields_wait_for_steps_and_new_peers(scenario: Scenario) -> None:
    red, green = tag("red", color="1"), tag("green").model_copy(update={"tier": 2})
    claims = [
        claim("red", node=red.operation_id, color="1", size=2),
        claim("blue", links={"parent": green.operation_id}),
    ]
    plan = await scenario.run("a", red, step(red, {"size": 2}), green, claims=claims, stop_at=1)
    objects = await scenario.read()
    assert (objects[RED].owners, objects["node-blue"].owners) == ({"color": "a"}, {})
    await scenario.resume(plan, 1)
    objects = await scenario.read()
    assert objects[RED].claims["a"].values == {"color": "1", "size": 2}
    assert objects["node-blue"].claims["a"].links == {"parent": "node-green"}


async def test_plan_without_claims_owns_what_it_writes(scenario: Scenario) -> None:
    links = one("parent", TAG, name="blue"), many("related", TAG, {"name": "blue"}, {"name": "unknown"})
    await scenario.run("a", tag("blue"))
    await scenario.run("a", create(TAG, {"name": "red"}, {"name": "red", "color": "1", "size": 1}, *links))
    await scenario.run("b", changed_tag("red", color="2", size=None), observed={"red": {"color": "1", "size": 1}})
    await scenario.run("a")
    objects = await scenario.read()
    assert objects[RED].owners == {"name": "a", "color": "b", "size": "a", "parent": "a"}
    assert objects[RED].claims["a"].peers == {"related": ["node-blue"]}
    assert list((await scenario.reader.read_ownership(1, [RED, "other"], [TAG])).objects) == [RED]
    assert not (await scenario.reader.read_ownership(1, kinds=["Other"])).objects


@pytest.mark.rules("G9")
async def test_precedence_transfer_and_release_survive_rebuild(
    scenario: Scenario, private_dsns: dict[str, str]
) -> None:
    await scenario.run("a", tag("red", color="1"), tag("blue"), tag("green"))
    await scenario.recording.writer.append(scenario.recording.lease, [B_FIRST])
    await scenario.run("b", claims=[claim("red", color="2")])
    await scenario.transfer("a", "c")
    objects = await scenario.read()
    assert objects[RED].owners == {"name": "c", "color": "b"}
    assert [owned.created_by for owned in objects.values()] == ["c"] * 3
    await scenario.transfer("b", None)
    assert (await scenario.read())[RED].owners == {"name": "c", "color": "c"}
    *_, result = await rebuild(private_dsns["projector"], allow_unsafe_fsync=True)
    assert (result.projection, result.equal) == ("ownership/1", True)


async def test_node_is_found_by_every_identity(scenario: Scenario) -> None:
    rename = update(TAG, {"name": "pink"}, {"name": "pink"}, destination_id="node-pink")
    await scenario.run("a", rename, observed={"pink": {"name": "red"}}, claims=[claim("pink")])
    await scenario.run("b", tag("red"), claims=[claim("rose", node="node-pink")])
    assert await scenario.reader.find_nodes(1, TAG, {"name": "red"}) == ["node-pink", RED]
    assert await scenario.reader.find_nodes(1, TAG, {"name": "rose"}) == ["node-pink"]


async def test_repeats_count_consecutive_runs_that_changed_the_field(scenario: Scenario) -> None:
    async def rewrite() -> tuple[int, int]:
        await scenario.run("a", changed_tag("red", color="1"), observed={"red": {"color": "0"}})
        fields = (await scenario.reader.read_writes(1))[RED].fields
        return fields["color"].repeats, fields["name"].repeats

    assert [await rewrite() for _ in range(3)] == [(1, 1), (2, 1), (3, 1)]
    await scenario.run("a", tag("blue"))
    assert await rewrite() == (1, 1)


async def test_read_refolds_nothing_and_refuses_foreign_cursor(
    scenario: Scenario, private_dsns: dict[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    await scenario.run("a", tag("red"))
    await scenario.read()
    monkeypatch.delattr("ledger.store.ownership.fold_event")
    assert list(await scenario.read()) == [RED]
    async with connection_to(private_dsns["projector"]) as connection:
        await connection.execute("update ledger.projection_cursor set position = position + 9")
    with pytest.raises(TamperingError):
        await scenario.reader.read_ownership(1)


async def test_service_projects_at_start_and_after_appends(monkeypatch: pytest.MonkeyPatch) -> None:
    updates: asyncio.Queue[str] = asyncio.Queue()

    async def record_update(dsn: str, *, with_runs: bool) -> bool:
        assert with_runs
        await updates.put(dsn)
        return True

    monkeypatch.setattr(projector, "update_ownership", record_update)
    monkeypatch.setattr(projector, "_MIN_INTERVAL", 0)
    component, stop = projector.OwnershipProjector(), asyncio.Event()
    running = asyncio.create_task(component.run_until("dsn", stop))
    await updates.get()
    component.notice([B_FIRST])
    await updates.get()
    stop.set()
    await running
    assert updates.empty()
