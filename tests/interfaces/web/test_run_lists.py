"""What the dashboard's lists say about each run, and how the search finds a run by its ticket."""

import html
import re
from collections.abc import AsyncIterator
from dataclasses import dataclass
from typing import Any

import pytest

from ledger.app.reports import headlines
from ledger.app.tokens import Role
from ledger.events.run_state import RunState
from ledger.plan.model import PlannedOperation, RemovedObject
from ledger.store.runs import AppliedOperation
from tests.support.ledgers.audit_scenario import changed_tag, make_covered_plan, tag
from tests.support.ledgers.recorded_runs import recorder
from tests.support.ledgers.tags import Tags
from tests.support.plans.operations import create, delete, executed_delete, step, update
from tests.support.web.api import BASE, Served, served
from tests.support.web.visitors import visitor


@dataclass
class Dashboard:
    server: Served
    tags: Tags

    async def read(self, path: str, role: Role = Role.READER) -> str:
        await self.tags.ledger.projections.update(self.tags.binding_id)
        async with visitor(self.server, role) as user:
            response = await user.get(path)
        assert response.status_code == 200, response.text
        return response.text

    async def list_headlines(self, path: str = "/", role: Role = Role.READER) -> list[str]:
        page = await self.read(path, role)
        links = re.findall(r'<th scope="row">\s*<a href="/bindings/1/runs/[^"]*">(.*?)</a>', page, re.DOTALL)
        return [html.unescape(re.sub(r"<[^>]+>", "", link)).strip() for link in links]


@pytest.fixture
async def dashboard(reused_ledger: object, private_dsns: dict[str, str]) -> AsyncIterator[Dashboard]:
    async with recorder(private_dsns) as recording, served(private_dsns) as server:
        yield Dashboard(server, Tags(recording))


def create_named(kind: str, *names: str, tier: int = 0) -> list[PlannedOperation]:
    return [create(kind, {"name": name}, {"name": name}).model_copy(update={"tier": tier}) for name in names]


def create_many(kind: str, count: int, *, tier: int) -> list[PlannedOperation]:
    return create_named(kind, *(f"{kind}-{number}" for number in range(count)), tier=tier)


def remove(kind: str, name: str) -> RemovedObject:
    return RemovedObject(id=f"node-{name}", kind=kind, identity={"name": name}, values={}, links={}, secrets=[])


async def test_small_run_names_its_objects_in_every_list(dashboard: Dashboard) -> None:
    [site] = create_named("LocationSite", "Leesd")
    key: dict[str, Any] = {"name": "lds-acc14"}
    await dashboard.tags.run(
        "sheets",
        site,
        step(site, {"description": "later"}),
        *create_named("LocationRack", "R2", tier=1),
        update("DcimDevice", key, key | {"serial": "new"}, destination_id="node-lds-acc14"),
        executed_delete(remove("DcimCable", "c1"), tier=2),
        executed_delete(remove("DcimDevice", "sw1"), remove("LabPort", "p1"), remove("LabPort", "p2"), tier=3),
        observed={"lds-acc14": {"serial": "old"}},
    )

    expected = (
        "sheets: Created site Leesd and rack R2, updated device lds-acc14, "
        "deleted device sw1, cable c1 and 2 dependent objects"
    )
    for path in ("/", "/runs", "/syncs/sheets", "/search?q=sheets"):
        assert await dashboard.list_headlines(path) == [expected], path
    async with dashboard.server.client() as client:
        run = (await client.get(f"{BASE}/bindings/1/runs/tags-1")).json()
    assert run["title"] == "sheets: 2 created, 1 updated, 4 deleted"


async def test_only_operations_that_took_effect_are_named_and_each_once(dashboard: Dashboard) -> None:
    tags = dashboard.tags
    await tags.run("failing", tag("red"), *create_named("BuiltinTag", "blue", tier=1), last="failed")
    only_recorded = delete("BuiltinTag", {"name": "old"}).model_copy(update={"tier": 1})
    await tags.run("skipping", tag("green"), only_recorded, last="skipped")
    await tags.resume(await tags.run("retrying", tag("black"), last="unknown"), 0, attempt=2)
    await tags.start("starting", tag("white"))

    assert await dashboard.list_headlines() == [
        "starting: 1 change planned",
        "retrying: Created tag black",
        "skipping: Created tag green",
        "failing: Created tag red, 1 failed",
    ]


async def test_larger_run_counts_its_main_kinds_and_a_huge_run_is_sampled(
    dashboard: Dashboard, monkeypatch: pytest.MonkeyPatch
) -> None:
    await dashboard.tags.run(
        "netbox",
        *create_named("LocationSite", "Leesd"),
        *create_named("LocationRack", "R2", tier=1),
        *create_many("DcimDevice", 2, tier=2),
        *create_many("InterfacePhysical", 3, tier=3),
        *create_many("IpamIPAddress", 13, tier=4),
    )
    assert await dashboard.list_headlines() == [
        "netbox: Created site Leesd, 2 devices, 3 physical interfaces, 13 IP addresses and 1 other object"
    ]

    monkeypatch.setattr(headlines, "MAX_READ_OPERATIONS", 5)  # The first five operations have no address.
    assert await dashboard.list_headlines() == ["netbox: Created 20 objects (mostly IP addresses)"]
    ledger = dashboard.tags.ledger
    [sample] = await ledger.runs.sample_applied_operations(await ledger.runs.list_all(), limit=5)
    assert len(sample) == 5


async def test_approved_rename_keeps_the_title_that_has_both_names(dashboard: Dashboard) -> None:
    recording = dashboard.tags.recording
    plan = make_covered_plan("run-rename", "sheets", [changed_tag("core1")], {"core1": {"name": "sw1"}})
    await recording.commit(plan)
    await recording.requested(plan)
    [waiting] = await recording.ledger.runs.list_all()
    assert waiting.planned_changes is not None
    rename = {"renamed": 1, "other_updates": 0, "names": {"renamed": ["sw1 to core1"]}}
    changes = waiting.planned_changes.model_copy(update=rename)
    run = waiting.model_copy(update={"state": RunState.APPLIED, "applied": 1, "updated": 1, "planned_changes": changes})

    operation = AppliedOperation("update", "DcimDevice", "core1", is_step=False)
    assert headlines.format_headline(run, [operation]) == "sheets: Rename sw1 to core1"


@pytest.mark.rules("G12")
async def test_secret_in_a_name_is_masked(dashboard: Dashboard) -> None:
    key = {"name": "door", "psk": "Tulip-4471"}
    await dashboard.tags.run("netbox", create("LabReader", key, key))

    assert await dashboard.list_headlines(role=Role.OPERATOR) == ["netbox: Created reader door / (sensitive)"]


async def test_runs_come_before_the_charts_and_failures_have_a_chart_only_if_there_are_any(
    dashboard: Dashboard,
) -> None:
    await dashboard.tags.run("netbox", tag("red"))
    page = await dashboard.read("/")
    assert page.index("Latest runs") < page.index("applied-chart")
    assert "failed-chart" not in page

    await dashboard.tags.run("netbox", tag("blue"), last="unknown")
    assert "failed-chart" in await dashboard.read("/")


async def test_ticket_in_a_message_of_the_source_is_found_by_those_who_may_read_the_history(
    dashboard: Dashboard,
) -> None:
    await dashboard.tags.run("netbox", tag("red"), message="Ordered under CHG-77")
    await dashboard.tags.run("netbox", tag("blue"), message="CHG-778")

    assert await dashboard.list_headlines("/search?q=chg-77", Role.AUDITOR) == ["netbox: Created tag red"]
    assert await dashboard.list_headlines("/search?q=chg-77", Role.READER) == []


@pytest.mark.parametrize(
    ("kind", "label"),
    [
        ("IpamVLANGroup", "VLAN group"),
        ("DcimDeviceType", "device type"),
        ("IpamIPv6Pool", "IPv6 pool"),
        ("odd\u202ekind", "odd\\u202ekind"),
    ],
)
def test_kind_is_shown_as_a_noun(kind: str, label: str) -> None:
    assert headlines.label_kind(kind) == label
