"""Deletes that wait for a person are planned from the caches, unless their surroundings have changed unnoticed."""

import copy
import os
from collections import Counter
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import contextmanager, nullcontext
from datetime import timedelta
from pathlib import Path
from random import Random
from typing import Any

import pytest

from ledger.events.bodies.policy import ApprovalRules
from ledger.plan.model import collect_removed
from producers.planner.deletes import surroundings
from producers.planner.request import Releases
from producers.planner.result import Plan
from tests.support.harness.lab import BY_NAME, NAME, Lab
from tests.support.harness.pipeline import Pipeline, open_branch
from tests.support.plans.planning import CLOCK, entry, mapped, operations, write_config
from tests.support.plans.sandbox_schema import attribute, kind, relationship
from tests.support.servers.logged_source import LoggedServer, build_permission
from tests.support.servers.rest_source import serve_rows
from tests.support.servers.sandbox import RunningSandbox

pytestmark = [pytest.mark.slow, pytest.mark.rules("C37")]

ROUNDS = int(os.environ.get("DELETE_ROUNDS", "6"))

SITES, DEVICES, PORTS, CABLES = "dcim.sites", "dcim.devices", "dcim.interfaces", "dcim.cables"
_ONE = {"optional": False, "min_count": 1, "max_count": 1}
_PORTS = relationship("ports", "LabPort", "device", cardinality="many", kind="Component", on_delete="cascade")
_DEVICE = relationship("device", "LabDevice", "device", kind="Parent", **_ONE)
_NODES = [
    kind("Site", [NAME], hfid=BY_NAME),
    kind("Device", [NAME], [relationship("site", "LabSite", "site", **_ONE), _PORTS], hfid=BY_NAME),
    kind(
        "Port",
        [attribute("name", optional=False)],
        [_DEVICE, relationship("cable", "LabCable", "ends", max_count=1)],
        hfid=["device__name__value", "name__value"],
        constraints=[["device", "name__value"]],
    ),
    kind("Cable", [NAME], [relationship("ends", "LabPort", "ends", cardinality="many")], hfid=BY_NAME),
]
_SYNCED = {"filters": [{"field": "status", "operation": "!=", "value": "no-sync"}]}
_ENDS = {"field": "ends", "expression": "{{ (a_terminations + b_terminations) | map(attribute='object') | list }}"}
MAPPING = [
    entry("LabSite", SITES, ["name"], mapped("name"), **_SYNCED),
    entry("LabDevice", DEVICES, ["name"], mapped("name"), mapped("site", reference="LabSite"), **_SYNCED),
    entry("LabPort", PORTS, ["device", "name"], mapped("name"), mapped("device", reference="LabDevice")),
    entry(
        "LabCable",
        CABLES,
        ["name"],
        mapped("name", "label"),
        mapped("ends", reference="LabPort"),
        transforms=[_ENDS],
        **_SYNCED,
    ),
]
ALL_WAIT = ApprovalRules.model_validate({"deletes": True})
CABLES_EXEMPT = ApprovalRules.model_validate({"deletes": {"except": ["LabCable"]}})


class Network:
    """Twelve switches with one port each, at four sites. The cable c1 joins sw1 and sw2, and so on up to c5.

    Attributes:
        sites, switches, ports, cables: The ids of the first rows, by the numbers in their names.
        config: Further keys for the sync's file.
    """

    def __init__(self, server: LoggedServer, lab: Lab) -> None:
        self.server = server
        self.lab = lab
        self.config: dict[str, Any] = {}
        server.permissions = [build_permission("users.objectpermission")]
        self.sites = self._create(SITES, [{"name": f"site{n}"} for n in range(1, 5)])
        self.switches = self._create(
            DEVICES, [{"name": f"sw{n + 1}", "site": self.sites[n // 3 + 1]} for n in range(12)]
        )
        self.ports = {n: server.read(PORTS, device=row_id)[0]["id"] for n, row_id in self.switches.items()}
        self.cables = {n: self.add_cable(f"c{n}", 2 * n - 1, 2 * n) for n in range(1, 6)}

    def _create(self, endpoint: str, rows: list[dict[str, Any]]) -> dict[int, Any]:
        return dict(enumerate(self.server.create(endpoint, [row | {"status": "ok"} for row in rows]), start=1))

    def add_cable(self, label: str, a: int, b: int) -> Any:
        row: dict[str, Any] = {"label": label}
        for side, number in (("a", a), ("b", b)):
            if self.server.name == "netbox":
                row[f"{side}_terminations"] = [{"object_id": self.ports[number]}]
            else:
                row[f"termination_{side}_id"] = self.ports[number]
        return self._create(CABLES, [row])[1]

    @contextmanager
    def unlogged(self) -> Iterator[None]:
        """Make the edits of the block as in NetBox's shell."""
        length = len(self.server.log)
        yield
        del self.server.log[length:]

    def delete(self, endpoint: str, row_id: Any) -> None:
        self.server.delete(endpoint, {"id": row_id})

    def edit(self, endpoint: str, row_id: Any, **columns: Any) -> None:
        self.server.update(endpoint, {"id": row_id, **columns})

    async def plan(self, **options: Any) -> Plan:
        source = {"name": self.server.name, "settings": {"url": self.server.url, "token": self.server.token}}
        loaded = write_config(self.lab.pipeline.folder, {}, MAPPING, source=source, **self.config)
        ownership = await self.lab.read_ownership()
        defaults: dict[str, Any] = {"ownership": ownership, "approval": ALL_WAIT, "prune": True}
        return await self.lab.pipeline.plan_loaded(loaded, continue_on_error=True, **(defaults | options))

    async def plan_cached_and_full(self, **options: Any) -> tuple[Plan, Plan]:
        return await self.plan(**options), await self.plan(use_cache=False, **options)


def list_fates(run: Plan) -> dict[str, str]:
    """Return by node id whether each removed object goes at once or waits."""
    fates = {}
    for part in filter(None, (run, run.held)):
        for node_id in collect_removed(operations(part)):
            fates[node_id] = "waits" if part.holds else "at once"
    return fates


@pytest.fixture
def name() -> str:
    return "netbox"


@pytest.fixture
def is_on_branch() -> bool:
    return False


@pytest.fixture
async def net(name: str, is_on_branch: bool, tmp_path: Path) -> AsyncIterator[Network]:
    server = LoggedServer(name)
    schema = {"main": "deletes", "nodes": _NODES, "generics": []}
    with serve_rows(server), RunningSandbox(schema, token="sandbox-token") as sandbox:
        pipeline = open_branch(sandbox, tmp_path) if is_on_branch else Pipeline(tmp_path, sandbox, "main")
        network = Network(server, Lab(pipeline))
        await network.lab.apply(await network.plan())
        await network.plan()  # This fills the cache of the destination.
        yield network


def repatch(net: Network) -> None:
    net.delete(CABLES, net.cables[1])
    net.add_cable("new", 1, 11)


def retire_switch(net: Network) -> None:
    net.delete(CABLES, net.cables[1])
    net.delete(DEVICES, net.switches[1])


@pytest.mark.parametrize(
    ("name", "is_on_branch", "ticket", "options"),
    [
        ("netbox", False, repatch, {}),
        ("netbox", False, repatch, {"approval": "never", "prune": False}),  # It waits for a confirmation.
        ("netbox", False, retire_switch, {"approval": CABLES_EXEMPT}),  # The cable waits with its switch.
        ("netbox", True, retire_switch, {}),
        ("nautobot", False, retire_switch, {}),
    ],
)
async def test_delete_that_waits_needs_no_full_read(
    net: Network, ticket: Callable[[Network], None], options: dict[str, Any]
) -> None:
    ticket(net)

    cached, full = await net.plan_cached_and_full(**options)

    assert cached.source_read == "incremental", cached.source_read_detail
    assert cached.destination_read == "incremental"
    assert list_fates(cached)[net.lab.find("c1").id] == "waits"
    assert cached.held_part is not None
    assert full.held_part is not None
    assert operations(cached.held_part) == operations(full.held_part)


async def test_delete_of_the_last_row_of_an_endpoint_needs_no_full_read(net: Network) -> None:
    for row_id in net.cables.values():
        net.delete(CABLES, row_id)

    run = await net.plan()

    assert run.source_read == "incremental", run.source_read_detail
    assert list(list_fates(run).values()) == ["waits"] * 5


async def test_delete_that_waits_after_its_grace_period_needs_no_full_read(net: Network) -> None:
    net.config = {"prune_after": "7d"}
    cable_id = net.lab.find("c1").id
    net.delete(CABLES, net.cables[1])
    await net.lab.apply(await net.plan())
    releases = Releases(times={cable_id: CLOCK()}, read_at=CLOCK() + timedelta(days=8))

    run = await net.plan(releases=releases)

    assert run.source_read == "incremental", run.source_read_detail
    assert list_fates(run) == {cable_id: "waits"}


async def test_exempt_delete_beside_a_waiting_one_keeps_its_full_read(net: Network) -> None:
    retire_switch(net)
    net.delete(CABLES, net.cables[5])

    run = await net.plan(approval=CABLES_EXEMPT)

    assert list_fates(run)[net.lab.find("sw1").id] == "waits"
    assert list_fates(run)[net.lab.find("c5").id] == "at once"
    assert run.source_read == "full"
    assert run.destination_read == "full"


@pytest.mark.parametrize(("cables", "read"), [(2, "incremental"), (4, "full")])
async def test_deletes_keep_their_full_read_if_their_surroundings_are_most_of_the_inventory(
    net: Network, monkeypatch: pytest.MonkeyPatch, cables: int, read: str
) -> None:
    monkeypatch.setattr(surroundings, "_MIN_SURROUNDINGS_LIMIT", 5)
    for number in range(1, cables + 1):  # Each cable has two ports and two switches, out of 33 objects.
        net.delete(CABLES, net.cables[number])

    run = await net.plan()

    assert run.source_read == read
    assert run.destination_read == read


async def test_delete_of_a_row_without_a_recorded_id_keeps_its_full_read(net: Network) -> None:
    net.config = {"track_renames": False}
    net.add_cable("new", 11, 12)
    await net.lab.apply(await net.plan())
    assert (await net.plan()).source_read == "incremental"
    net.delete(CABLES, net.server.read(CABLES, label="new")[0]["id"])

    assert (await net.plan()).source_read == "full"


async def test_row_that_is_only_hidden_gets_a_full_read(net: Network) -> None:
    net.server.constraints[CABLES] = {"status": "ok"}
    net.edit(CABLES, net.cables[1], status="planned")
    net.server.add_entry("extras.tags", net.cables[1], "delete")  # An object of another type has the same id.

    run = await net.plan()

    assert list_fates(run) == {net.lab.find("c1").id: "waits"}
    assert run.source_read == "full"


def delete_switch_in_shell(net: Network) -> None:
    with net.unlogged():
        net.delete(DEVICES, net.switches[1])
    net.delete(CABLES, net.cables[1])


def exclude_site_in_shell(net: Network) -> None:
    with net.unlogged():
        net.edit(SITES, net.sites[1], status="no-sync")
    net.delete(CABLES, net.cables[1])


def rename_in_infrahub_unnoticed(net: Network) -> None:
    net.lab.find("c1").values["name"] = "new"
    repatch(net)


@pytest.mark.parametrize("accident", [delete_switch_in_shell, exclude_site_in_shell, rename_in_infrahub_unnoticed])
async def test_missed_change_in_the_surroundings_is_found(net: Network, accident: Callable[[Network], None]) -> None:
    accident(net)

    cached, full = await net.plan_cached_and_full()

    assert cached.source_read == "full"
    assert list_fates(cached) == list_fates(full)


async def test_row_that_returns_unlogged_after_an_earlier_plan_is_found(net: Network) -> None:
    net.delete(CABLES, net.cables[1])
    await net.plan()
    with net.unlogged():
        net.add_cable("c1", 1, 2)

    assert list_fates(await net.plan()) == {}


async def test_computed_value_that_is_not_mapped_forces_no_full_read(net: Network) -> None:
    net.edit(SITES, net.sites[1], device_count=3)
    await net.plan()
    with net.unlogged():
        net.edit(SITES, net.sites[1], device_count=4)
    net.delete(CABLES, net.cables[1])

    run = await net.plan()

    assert run.deletes_count == 1
    assert run.source_read == "incremental", run.source_read_detail


@pytest.mark.long
async def test_missed_changes_never_let_a_delete_bypass_a_person(net: Network) -> None:
    """For more rounds and their outcomes, set ``DELETE_ROUNDS`` and pass ``-s --timeout=0``.

    The plans are not applied, so each round can start from the same rows and caches.
    """
    folder = (await net.plan()).run_dir.parent
    caches = {path: path.read_bytes() for path in folder.glob("*.json.gz")}
    tables, log = copy.deepcopy(net.server._tables), list(net.server.log)
    policies = [ALL_WAIT, CABLES_EXEMPT, ALL_WAIT, CABLES_EXEMPT, "never"]
    outcomes: Counter[str] = Counter()
    for seed in range(ROUNDS):
        net.server._tables = copy.deepcopy(tables)
        net.server.log[:] = log
        for path, content in caches.items():
            path.write_bytes(content)
        random = Random(seed)
        net.delete(*_choose_row(net, random, [CABLES, CABLES, DEVICES]))
        for _ in range(random.randint(1, 3)):
            with net.unlogged() if random.random() < 0.7 else nullcontext():
                _edit_at_random(net, random)

        cached, full = await net.plan_cached_and_full(approval=policies[seed % len(policies)])

        cached_fates, full_fates = list_fates(cached), list_fates(full)
        for node_id, fate in cached_fates.items():
            if fate == "at once":
                assert full_fates.get(node_id) == "at once", f"seed {seed}"
        outcomes[f"{cached.source_read} read, deletes: {sorted(set(cached_fates.values()))}"] += 1
        if not cached_fates.items() <= full_fates.items():
            outcomes[f"extra request with seed {seed}"] += 1
    print(outcomes)


def _choose_row(net: Network, random: Random, endpoints: list[str]) -> tuple[str, Any]:
    endpoint = random.choice(endpoints)
    return endpoint, random.choice(net.server.read(endpoint))["id"]


def _edit_at_random(net: Network, random: Random) -> None:
    endpoint, row_id = _choose_row(net, random, [CABLES, CABLES, DEVICES, DEVICES, PORTS, SITES])
    number = random.randint(1, 6)
    site = random.choice(list(net.sites.values()))
    _, port = _choose_row(net, random, [PORTS])
    changes: list[dict[str, Any]] = [{"status": "no-sync"}]
    if endpoint == CABLES:
        changes += [{"label": f"c{number}"}, {"a_terminations": [{"object_id": port}]}]
    else:
        changes += [{"name": f"sw{number}"}]
    if endpoint == DEVICES:
        changes += [{"site": site}]

    action = random.choice(["edit", "edit", "edit", "delete", "create"])
    if action == "delete" and endpoint != SITES:
        net.delete(endpoint, row_id)
    elif action == "create":
        net.server.create(DEVICES, [{"name": f"sw{number}", "site": site, "status": "ok"}])
    else:
        net.edit(endpoint, row_id, **random.choice(changes))
