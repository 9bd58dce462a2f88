"""The writer enforces ownership, whoever made the plan and whatever has happened since."""

from dataclasses import dataclass, replace
from typing import Any
from unittest.mock import AsyncMock

import pytest

from consumers.writer.run import RunOutcome
from ledger.core.errors import ConfigurationError
from ledger.core.exit_codes import ExitCode
from ledger.events.bodies.policy import Precedence
from ledger.events.commit import Policy
from ledger.ownership.rules import Ownership
from ledger.plan.canonical import object_key
from ledger.plan.model import PlannedOperation, RelationshipReference
from ledger.projections.projector import Projector
from producers.planner.result import Plan
from tests.support.harness.real_writer import RealWriter
from tests.support.harness.sync import SyncHarness
from tests.support.plans.inventory_operations import changed_manufacturer, device_type, interface_template, manufacturer
from tests.support.plans.operations import clear, create, many, one, update
from tests.support.plans.planning import entry, mapped

MAKER = "OrganizationManufacturer"
MAPPING = [entry(MAKER, "makers", ["name"], mapped("name"), mapped("description"))]


@dataclass
class Sources:
    """Applies plans of named sources, without the freshness check."""

    real: RealWriter

    async def write(self, source: str, *operations: PlannedOperation) -> RunOutcome:
        """Apply a plan without claims, as another tool would make it."""
        head = await self.real.head()
        await self.real.commit(f"run-{head}", operations, source=source, position=head)
        return await self.real.writer().drain(f"run-{head}", actor="ada")

    async def plan(self, source: str, description: str, **options: Any) -> Plan:
        rows = {"makers": [{"id": "1", "name": "M", "description": description}]}
        return await SyncHarness(self.real, MAPPING, source).plan(rows, **{"ownership": await self.read(), **options})

    async def apply(self, run: Plan) -> RunOutcome:
        return await SyncHarness(self.real, MAPPING).apply(run, Policy(freshness="none"))

    async def sync(self, source: str, description: str, **options: Any) -> None:
        assert (await self.apply(await self.plan(source, description, **options))).ending == "run.applied"

    async def read(self) -> Ownership:
        return await self.real.ledger.ownership.read(await self.real.binding_id())

    async def find(self, name: str, kind: str = MAKER) -> str:
        key = object_key(kind, {"name": name})
        return (await self.real.ledger.ownership.find_nodes_by_key(await self.real.binding_id(), [key]))[key][0]

    @property
    def description(self) -> Any:
        return next(row["values"]["description"] for row in self.real.content() if row["values"].get("name") == "M")


@pytest.fixture
def sources(real: RealWriter) -> Sources:
    return Sources(real)


def assert_refused(outcome: RunOutcome, *texts: str, code: str = "OwnershipConflictError") -> None:
    assert (outcome.exit_code, [finding.code for finding in outcome.findings]) == (ExitCode.STALE, [code])
    recorded = " ".join(outcome.findings[0].model_dump().values())
    assert [text for text in texts if text not in recorded] == [], recorded


def link(kind: str, name: str, reference: RelationshipReference, node: str | None = None) -> PlannedOperation:
    key = {"name": name}
    return create(kind, key, key, reference) if node is None else update(kind, key, key, reference, destination_id=node)


@pytest.mark.rules("P36", "P37", "G1", "G11")
async def test_plan_of_another_tool_cannot_overwrite_owned_value(sources: Sources) -> None:
    await sources.write("first", manufacturer("M", description="theirs"))
    node = await sources.find("M")
    for operation, value in (
        (changed_manufacturer("M", node, description="ours"), '"ours"'),
        (changed_manufacturer("M", node, description=None), "null"),
        (manufacturer("M", description="ours"), '"ours"'),
        (create(MAKER, {"name": "M", "description": "ours"}, {"name": "M", "description": "ours"}), '"ours"'),
    ):
        outcome = await sources.write("second", manufacturer("Other"), operation)
        assert_refused(outcome, "OrganizationManufacturer 'M", "description", "first", '"theirs"', value)
    assert len(sources.real.sent()) == 1
    assert (await sources.write("second", manufacturer("M", description="theirs"))).ending == "run.applied"


@pytest.mark.rules("G9")
async def test_writer_never_decides_on_projections_that_are_behind(
    sources: Sources, real: RealWriter, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Projector, "catch_up", AsyncMock())  # As if each writer died right after its run.
    update = Projector.update_with_base

    async def update_only_when_waiting(projector: Projector, binding_id: int, *, wait: bool) -> Any:
        return await update(projector, binding_id, wait=True) if wait else None

    monkeypatch.setattr(Projector, "update_with_base", update_only_when_waiting)
    await sources.write("first", manufacturer("M", description="theirs"))
    binding_id = await real.binding_id()
    assert (await real.ledger.projections.get_lags(binding_id))[binding_id] > 0
    assert_refused(await sources.write("second", manufacturer("M", description="ours")), "first")


async def test_key_is_free_after_delete_by_hand_or_rename(sources: Sources, real: RealWriter) -> None:
    await sources.write("first", manufacturer("M", description="theirs"))
    real.sandbox.store.delete(await sources.find("M"), branch=real.branch)
    assert (await sources.write("second", manufacturer("M", description="ours"), manufacturer("N"))).findings == ()
    await sources.write("first", manufacturer("N", description="theirs"))
    rename = changed_manufacturer("Renamed", await sources.find("N"))
    assert (await sources.write("second", rename, manufacturer("N", description="ours"))).ending == "run.applied"


@pytest.mark.slow
async def test_link_is_protected_from_both_ends(sources: Sources) -> None:
    model, platform = device_type("M", "T"), link("DcimPlatform", "P", one("manufacturer", MAKER, name="M"))
    await sources.write("first", manufacturer("M"), manufacturer("N"), model, platform)
    node = await sources.find("P", "DcimPlatform")
    for operation in (
        link("DcimPlatform", "P", one("manufacturer", MAKER, name="N"), node),
        link("DcimPlatform", "P", clear("manufacturer", MAKER), node),
        link(MAKER, "New", many("device_types", "DcimDeviceType", model.identity)),
        link(MAKER, "M", many("device_types", "DcimDeviceType"), await sources.find("M")),
    ):
        assert_refused(await sources.write("second", operation), "first", "OrganizationManufacturer 'M'")


@pytest.mark.slow
async def test_precedence_by_kind_moves_a_peer_out_of_another_tools_list(sources: Sources, real: RealWriter) -> None:
    def region(slug: str, *references: RelationshipReference) -> PlannedOperation:
        return create("LocationRegion", {"slug": slug}, {"slug": slug, "name": slug}, *references)

    child = {"slug": "child"}
    await sources.write("first", region("child"), region("old", many("children", "LocationRegion", child)))
    move = [region("old", many("children", "LocationRegion")), region("new", many("children", "LocationRegion", child))]
    assert_refused(await sources.write("second", *move), "children of LocationRegion 'old'", "'child'", "first")
    real.changes["precedence"] = Precedence(kinds={"LocationRegion": ["second"]})
    assert (await sources.write("second", *move)).findings == ()


async def test_peer_set_must_keep_peers_of_other_sources(sources: Sources) -> None:
    red, blue = {"name": "red"}, {"name": "blue"}
    tags = [create("BuiltinTag", key, key) for key in (red, blue)]
    await sources.write("first", *tags, link(MAKER, "M", many("tags", "BuiltinTag", red)))
    outcome = await sources.write("second", link(MAKER, "M", many("tags", "BuiltinTag", blue)))
    assert_refused(outcome, "tags of", "red", "first")
    for peers in ([red, blue], [red]):
        assert (await sources.write("second", link(MAKER, "M", many("tags", "BuiltinTag", *peers)))).findings == ()


@pytest.mark.rules("P59", "P60", "P65")
async def test_second_create_of_constraint_keyed_kind_is_refused(sources: Sources) -> None:
    shared = [manufacturer("M"), device_type("M", "T"), interface_template("M", "T", "xe-0")]
    await sources.write("first", *shared)
    outcome = await sources.write("second", *shared, interface_template("M", "T", "xe-9"))
    assert_refused(outcome, shared[-1].operation_id, "first")
    assert len(sources.real.sent()) == 3


@pytest.mark.slow
async def test_resume_checks_remaining_operations(sources: Sources, real: RealWriter) -> None:
    done = [manufacturer("N"), device_type("N", "T"), interface_template("N", "T", "xe-0")]
    failed = await sources.write("second", *done, device_type("M", "T", slug="ours"))
    assert failed.ending == "run.failed"
    await sources.write("first", manufacturer("M"), device_type("M", "T", slug="theirs"))
    await real.resume(failed.run_id)
    assert_refused(await real.writer().drain(failed.run_id, actor="ada"), "slug")


@pytest.mark.slow
async def test_conflict_must_be_the_reviewed_one(sources: Sources) -> None:
    await sources.sync("first", "a1")
    skipping, forcing = await sources.plan("second", "b"), await sources.plan("second", "b", force_conflicts=True)
    await sources.sync("first", "a2")
    assert_refused(await sources.apply(skipping), '"a1"', '"a2"', '"b"', "first")
    await sources.sync("third", "a1", force_conflicts=True)
    assert_refused(await sources.apply(forcing), "first", "third")
    assert sources.description == "a1"


@pytest.mark.slow
async def test_run_that_changes_only_claims_makes_older_plan_stale(sources: Sources) -> None:
    await sources.sync("first", "a")
    older = await sources.plan("second", "b")
    await sources.sync("second", "a")
    assert_refused(await sources.apply(older), code="StalePlanError")


@pytest.mark.slow
async def test_precedence_of_writer_decides_and_is_recorded_once(sources: Sources, real: RealWriter) -> None:
    await sources.sync("first", "a")
    precedence = Precedence(sources=["second"])
    run = await sources.plan("second", "b", ownership=replace(await sources.read(), precedence=precedence))
    assert_refused(await sources.apply(run))
    await real.resume(run.run_id)
    real.changes["precedence"] = Precedence(kinds={"Unknown": ["second"]})
    with pytest.raises(ConfigurationError):
        await real.writer().drain(run.run_id, actor="ada")
    real.changes["precedence"] = precedence
    assert (await real.writer().drain(run.run_id, actor="ada")).ending == "run.applied"
    ownership = replace(await sources.read(), precedence=Precedence())
    forcing = await sources.plan("first", "a", force_conflicts=True, ownership=ownership)
    assert_refused(await sources.apply(forcing))
    assert sources.description == "b"
    assert [event.kind for event in await real.events()].count("policy.changed") == 1
