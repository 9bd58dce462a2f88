"""``prune_after``: a dropped object is deleted only some time after its release."""

from collections.abc import Iterator
from dataclasses import dataclass
from datetime import timedelta
from pathlib import Path
from typing import Any

import pytest

from ledger import Application, ConfigSource, PlanOptions, Policy
from ledger.app.context import Context
from ledger.app.ownership.transfer import transfer_ownership
from ledger.app.sync.passes import SyncResult
from ledger.app.sync.schedules import declare_sync
from ledger.app.sync.status import get_sync
from ledger.app.tokens import Role
from ledger.core.exit_codes import ExitCode
from producers.errors import PlanRefusedError
from producers.planner.result import Plan
from tests.support.harness.cli import TOKEN, CommandLine
from tests.support.harness.lab import BY_NAME, NAME
from tests.support.ledgers.clock import LedgerClock
from tests.support.plans.artifacts import read_coverage
from tests.support.plans.planning import entry, mapped, write_config
from tests.support.plans.sandbox_schema import attribute, kind, relationship
from tests.support.servers.sandbox import RunningSandbox
from tests.support.web.api import served
from tests.support.web.visitors import visitor

pytestmark = pytest.mark.slow

PRUNE = PlanOptions(prune=True, allow_rowcount_drop=True)
LENIENT = PlanOptions(prune=True, allow_rowcount_drop=True, continue_on_error=True)
GUARDED = PlanOptions(prune=True)
SITES = entry("LabSite", "s", ["name"], mapped("name"))
DEVICES = entry("LabDevice", "d", ["name"], mapped("name"), mapped("serial"), mapped("site", reference="LabSite"))
PORTS = entry("LabPort", "p", ["name"], mapped("name"), mapped("device", reference="LabDevice"))


@dataclass
class Network:
    """Sources of sites, devices and ports. ``"s1 d1@s1 p1@d1"`` stands for a row of each, with its parent."""

    app: Application
    cli: CommandLine
    clock: LedgerClock

    def write(self, objects: str, *, columns: dict[str, Any] | None = None, **keys: Any) -> Path:
        """Write a source. ``columns`` has further ones by name, and ``keys`` those at the top of the file."""
        rows: dict[str, list[dict[str, Any]]] = {"s": [], "d": [], "p": []}
        for text in objects.split():
            name, _, parent = text.partition("@")
            row = {"id": name, "name": name, "serial": name, "site": parent or None, "device": parent}
            rows[name[0]].append(row | (columns or {}).get(name, {}))
        keys = {"name": "net", "prune_after": "7d", "destination": {"name": "infrahub"}} | keys
        mapping = keys.pop("mapping", [SITES, DEVICES, PORTS])
        return write_config(self.cli.folder, rows, mapping, track_renames=True, **keys).path

    async def sync(self, objects: str, options: PlanOptions = PRUNE, *, after: int = 0, **keys: Any) -> SyncResult:
        """Run a pass ``after`` some days."""
        self.clock.advance(days=after)
        return await self.app.sync(self.write(objects, **keys), options)

    async def approve(self, result: SyncResult) -> None:
        assert result.held_run is not None
        await self.app.approve(result.held_run.run_id, reason="Checked.")
        await self.app.wait(result.held_run.run_id)

    def read(self, branch: str = "main") -> dict[str, str]:
        """Return the node ids by name."""
        nodes = self.cli.sandbox.store.branches[branch].nodes
        return {node.values["name"]: node_id for node_id, node in nodes.items()}


@pytest.fixture
def cli(tmp_path: Path, cli_database: Path) -> Iterator[CommandLine]:
    attributes = [NAME, attribute("serial", unique=True), attribute("note")]
    ports = relationship("ports", "LabPort", "port", cardinality="many", on_delete="cascade")
    links = [relationship("site", "LabSite", "site"), ports]
    nodes = [
        kind("Site", [NAME], hfid=BY_NAME),
        kind("Device", attributes, links, hfid=BY_NAME, constraints=[BY_NAME, ["serial__value"]]),
        kind("Port", [NAME], [relationship("device", "LabDevice", "port", optional=False)], hfid=BY_NAME),
    ]
    with RunningSandbox({"main": "grace", "nodes": nodes, "generics": []}, token=TOKEN) as sandbox:
        yield CommandLine(tmp_path, sandbox, "main", cli_database)


@pytest.fixture
def net(app: Application, cli: CommandLine, monkeypatch: pytest.MonkeyPatch) -> Network:
    return Network(app, cli, LedgerClock(monkeypatch))


def read_dates(plan: Plan) -> dict[str, str]:
    return {line.identity["name"]: line.due_at for line in read_coverage(plan.run_dir) if line.due_at}


def list_causes(result: SyncResult) -> set[str]:
    return {hold.cause for part in result.plan.parts for hold in part.holds}


# The period


async def test_sync_is_idle_and_in_sync_until_the_period_ends(net: Network, context: Context) -> None:
    await net.sync("d1 p1@d1")
    release = (await net.sync("")).run
    status = await get_sync(context, "net")
    assert (status.state, status.grace.count) == ("in_sync", 2)
    assert release is not None
    assert release.ended_at is not None
    assert status.grace.next_due_at is not None
    assert (status.grace.next_due_at - release.ended_at) // timedelta(minutes=1) == 7 * 24 * 60

    idle = await net.sync("")
    assert (idle.outcome, idle.plan.omissions.grace) == ("unchanged", status.grace)
    assert (await net.sync("", after=6)).shortcut
    assert net.read().keys() == {"d1", "p1"}
    await net.sync("", after=2)
    assert (net.read(), (await get_sync(context, "net")).grace.count) == ({}, 0)


async def test_port_that_has_left_before_its_device_waits_for_the_period_of_the_device(net: Network) -> None:
    await net.sync("d1 p1@d1")
    await net.sync("d1")
    await net.sync("", after=5)
    await net.sync("", after=3)
    assert net.read().keys() == {"d1", "p1"}
    await net.sync("", after=5)
    assert net.read() == {}


@pytest.mark.long
async def test_object_that_a_restore_brings_back_gets_a_new_period(net: Network) -> None:
    await net.sync("d1 d2")
    await net.sync("d2")
    backup = net.cli.sandbox.store.back_up()
    await net.sync("d2", after=8)
    assert net.read().keys() == {"d2"}

    net.cli.sandbox.store.restore(backup)
    await net.sync("d2")
    assert (await net.sync("d2", after=6)).plan.omissions.grace.count == 1
    await net.sync("d2", after=2)
    assert net.read().keys() == {"d2"}


@pytest.mark.rules("A77", "A78")
async def test_plans_do_not_depend_on_the_present_time(net: Network, context: Context) -> None:
    await net.sync("d1")
    for _ in ("before the release", "after it"):
        first = await net.app.plan(net.write(""), PRUNE)
        net.clock.advance(days=1)
        second = await net.app.plan(net.write(""), PRUNE)
        assert (second.plan_checksum, list(read_dates(second))) == (first.plan_checksum, ["d1"])
        await net.app.apply(second.run, expected_checksum=second.plan_checksum)
        assert (await get_sync(context, "net")).state == "in_sync"


async def test_present_value_counts_from_a_release_that_had_no_period(net: Network) -> None:
    await net.sync("d1", prune_after="0d")
    await net.sync("", PlanOptions(), prune_after="0d")
    assert list(read_dates((await net.sync("", after=3)).plan)) == ["d1"]
    await net.sync("", prune_after="48h")
    assert net.read() == {}


@pytest.mark.parametrize("name", ["d1", "d2"], ids=["as it was", "renamed"])
async def test_row_that_returns_keeps_its_node_and_gets_a_new_period(net: Network, name: str) -> None:
    await net.sync("d1")
    node_id = net.read()["d1"]
    await net.sync("")
    returned = await net.sync("d1", after=5, columns={"d1": {"name": name}})
    if name != "d1":  # The id may have been reused.
        await net.approve(returned)
    await net.sync("")
    await net.sync("", after=5)
    assert net.read() == {name: node_id}


async def test_row_that_returns_without_a_valid_key_protects_its_node(net: Network) -> None:
    await net.sync("d1 s1")
    await net.sync("")
    await net.sync("d1", LENIENT, after=8, columns={"d1": {"id": None, "name": None}})
    assert net.read().keys() == {"d1"}
    await net.sync("")
    assert net.read() == {}


@pytest.mark.long
async def test_takeover_keeps_a_node_but_enrichment_and_transfer_change_no_date(net: Network, context: Context) -> None:
    await net.sync("d1 d2")
    before = net.read()
    await net.sync("")
    await net.sync("d1", name="other", after=5)
    sheet = entry("LabDevice", "d", ["name"], mapped("name"), mapped("note"), update_only=True)
    enriched = await net.sync("d2", name="sheet", mapping=[sheet], columns={"d2": {"note": "spare"}})
    assert enriched.plan.counts["update"] == 1
    await transfer_ownership(context, "net", "renamed", reason="A better name.", branch="main")
    await net.approve(await net.sync("", name="renamed", after=3))  # The settings of that name are not confirmed.
    assert net.read() == {"d1": before["d1"]}


# Objects that depend on each other


async def test_delete_that_makes_room_does_not_wait(net: Network) -> None:
    await net.sync("d1 p1@d1 d2")
    await net.sync("")
    await net.sync("d3", columns={"d3": {"serial": "d1"}})
    assert net.read().keys() == {"d2", "d3"}


@pytest.mark.parametrize("is_approved", [True, False], ids=["approved", "rejected"])
async def test_early_delete_shares_the_fate_of_a_held_replacement(net: Network, is_approved: bool) -> None:
    await net.sync("d1 p1@d1 d2")
    await net.sync("d2")
    lookalike = "d2\N{ZERO WIDTH SPACE}"
    columns = {"d3": {"name": lookalike, "serial": "d1"}}
    held = await net.sync("d2 d3", columns=columns)
    assert (list_causes(held), set(net.read())) == ({"similar_key"}, {"d1", "p1", "d2"})
    assert held.held_run is not None
    assert (await net.sync("d2 d3", columns=columns)).outcome == "duplicate"
    if is_approved:
        await net.approve(held)
    else:
        await net.app.reject(held.held_run.run_id, reason="A typo.")
    await net.sync("d2 d3", columns=columns)
    assert net.read().keys() == ({"d2", lookalike} if is_approved else {"d1", "p1", "d2"})


async def test_skipped_replacement_ends_no_period(net: Network) -> None:
    await net.sync("d1 p1@d1")
    await net.sync("")
    result = await net.sync("d2 d3", LENIENT, columns={"d2": {"serial": "d1"}, "d3": {"serial": "d1"}})
    assert net.read().keys() == read_dates(result.plan).keys() == {"d1", "p1"}


async def test_blocked_replacement_ends_no_period_of_a_referrer(net: Network) -> None:
    await net.sync("s1 s2 d1@s1")
    await net.sync("d2@s1", name="other", mapping=[DEVICES])
    before = net.read()
    plan = (await net.sync("s2", columns={"s2": {"name": "s1"}})).plan
    assert (net.read(), list(read_dates(plan))) == (before, ["d1"])
    assert [problem.examples for problem in plan.findings] == [["LabSite 's1'"]]


async def test_cascade_takes_no_object_before_its_date(net: Network) -> None:
    await net.sync("s1 d1@s1 p1@d1 p2@d1")
    await net.sync("p2@d1")
    await net.sync("", after=3)
    plan = (await net.sync("", after=5)).plan
    dates = read_dates(plan)
    assert (dates, plan.findings) == (dict.fromkeys(["s1", "d1", "p1", "p2"], dates["p2"]), ())
    await net.sync("", after=3)
    assert net.read() == {}


@pytest.mark.long
async def test_site_waits_for_the_device_of_another_source_unless_more_blocks_it(net: Network) -> None:
    facilities: dict[str, Any] = {"name": "facilities", "mapping": [SITES], "prune_after": "0d"}
    await net.sync("s1 s2", **facilities)
    await net.sync("d1@s1 d2@s2 d3@s2", mapping=[DEVICES])
    await net.sync("d3@s2", mapping=[DEVICES])
    plan = (await net.sync("", **facilities)).plan
    assert list(read_dates(plan)) == ["s1"]
    assert [problem.examples for problem in plan.findings] == [["LabSite 's2'"]]
    await net.sync("d3@s2", mapping=[DEVICES], after=8)
    await net.sync("", **facilities)
    assert net.read().keys() == {"s2", "d3"}


async def test_only_starts_the_period_of_a_device_with_its_ports(net: Network) -> None:
    await net.sync("d1 p1@d1 d2")
    [selected] = (await net.sync("", PlanOptions(prune=True, allow_rowcount_drop=True, only="d1"))).plan.selected
    assert (selected.outcome, len(net.read())) == ("skipped", 3)
    await net.sync("", after=8)
    assert net.read().keys() == {"d2"}


# Guards and decisions


@pytest.mark.long
async def test_mass_loss_is_held_at_its_release_and_when_it_is_due(net: Network) -> None:
    await net.sync("d1 d2")
    await net.sync("", GUARDED)
    held = await net.sync("", GUARDED, after=8)
    assert (held.outcome, list_causes(held), held.plan.omissions.grace.count) == ("duplicate", {"mass_delete"}, 0)
    await net.approve(held)
    assert (await net.sync("", GUARDED, after=6)).exit_code is ExitCode.DONE
    assert list_causes(await net.sync("", GUARDED, after=2)) == {"mass_delete"}
    assert len(net.read()) == 2


def name_devices(count: int) -> str:
    return " ".join(f"d{number}" for number in range(count))


def list_reasons(result: SyncResult) -> list[str]:
    return [hold.reason for part in result.plan.parts for hold in part.holds]


@pytest.mark.long
@pytest.mark.parametrize("decision", ["approval", "option", "merge"])
async def test_drops_in_their_grace_period_add_up_until_the_loss_is_approved(net: Network, decision: str) -> None:
    await net.sync(name_devices(12))
    assert not list_reasons(await net.sync(name_devices(7), GUARDED))
    held = await net.sync(name_devices(4), GUARDED, after=1)
    assert list_reasons(held) == ["8 of 12 LabDevice objects are missing from the source"]

    if decision == "approval":
        await net.approve(held)
    elif decision == "option":
        await net.sync(name_devices(4))
    else:
        await net.app.sync(net.write(f"s1 {name_devices(4)}"), PRUNE, policy=Policy(deliver="proposed_change"))
        proposals = net.cli.sandbox.store.proposed_changes
        proposals.merge(proposals.items[-1].id)
    later = await net.sync(f"s1 {name_devices(3)}", GUARDED, after=1)
    assert (list_reasons(later), later.plan.omissions.grace.count) == ([], 9)


async def test_due_deletes_are_held_while_the_rest_of_their_loss_waits(net: Network) -> None:
    await net.sync(name_devices(10))
    await net.sync(name_devices(7), GUARDED)
    await net.sync(name_devices(4), PlanOptions(), after=5)  # Without --prune, earlier drops do not count.
    due = await net.sync(name_devices(4), GUARDED, after=3)
    assert list_reasons(due) == ["6 of 10 LabDevice objects are missing from the source"]
    assert len(net.read()) == 10


async def test_drops_of_a_small_kind_do_not_add_up(net: Network) -> None:
    for count in (4, 3, 2, 1):
        assert not list_reasons(await net.sync(name_devices(count), GUARDED, after=1))


async def test_rejected_release_of_a_device_keeps_its_ports(net: Network) -> None:
    await net.sync("d1 p1@d1 d2 d3 p2@d3 p3@d3")
    held = (await net.sync("d3 p2@d3 p3@d3", GUARDED)).held_run
    assert held is not None
    await net.app.reject(held.run_id, reason="A bad export.")
    for days in (0, 8):
        result = await net.sync("d3 p2@d3 p3@d3", GUARDED, after=days)
        assert (len(net.read()), read_dates(result.plan)) == (6, {})


async def test_changed_settings_hold_both_the_release_and_the_delete(net: Network) -> None:
    await net.sync("d1 d2")
    await net.sync("d2")
    filtered = [SITES, DEVICES | {"filters": [{"field": "name", "operation": "!=", "value": "d2"}]}, PORTS]
    assert list_causes(await net.sync("d2", mapping=filtered)) == {"source_changed"}
    assert list_causes(await net.sync("d2", mapping=filtered, after=8)) == {"source_changed"}
    assert len(net.read()) == 2


@pytest.mark.long
async def test_new_period_withdraws_a_waiting_delete_and_asks_again_when_due(net: Network, context: Context) -> None:
    await net.sync("d1")
    await declare_sync(context, context.settings.sync[0].model_copy(update={"config_file": net.write("")}))
    assert list_causes(await net.sync("", prune_after="0d")) == {"approval_rule"}
    await net.sync("")
    assert (await get_sync(context, "hourly")).state == "in_sync"
    assert list_causes(await net.sync("", after=8)) == {"approval_rule"}


# Proposals and branches


async def test_period_of_a_proposed_release_starts_with_the_merge(net: Network) -> None:
    await net.sync("d1")
    await net.app.sync(net.write("s1"), PRUNE, policy=Policy(deliver="proposed_change"))
    net.clock.advance(days=5)
    proposals = net.cli.sandbox.store.proposed_changes
    proposals.merge(proposals.items[-1].id)
    await net.sync("s1")
    assert list(read_dates((await net.sync("s1", after=5)).plan)) == ["d1"]
    await net.sync("s1", after=3)
    assert net.read().keys() == {"s1"}


async def test_branch_inherits_dates_and_adds_its_own(net: Network) -> None:
    await net.sync("d1 d2")
    await net.sync("d2")
    net.cli.sandbox.store.create_branch("trial")
    for remaining in ({"d1", "d2"}, {"d2"}, set()):
        net.clock.advance(days=5)
        await net.app.sync(ConfigSource(net.write(""), branch="trial"), PRUNE)
        assert net.read("trial").keys() == remaining


# What people see


async def test_lists_have_a_line_for_each_date_and_kind(net: Network, private_dsns: dict[str, str]) -> None:
    await net.sync("d1 p1@d1 p2@d1 p3@d1 p4@d1")
    command = ("sync", "--config-file", str(net.write("")), "--yes", "--prune", "--allow-rowcount-drop")
    assert "Due 7 d after this plan is applied" in net.cli.expect(0, *command)
    plan = await net.app.plan(net.write(""), PRUNE)
    due_at = read_dates(plan)["d1"]
    for arguments in (("show", plan.run), ("status", "net"), command):
        output = " ".join(net.cli.expect(0, *arguments).split())
        assert f"Due at {due_at} * 1 LabDevice: d1 * 4 LabPort: p1, p2, p3, …" in output
        assert "p4" not in output
    assert "LabPort 'p4'" in net.cli.expect(0, "show", plan.run, "--detail")
    async with served(private_dsns) as server, visitor(server, Role.OPERATOR) as user:
        assert "p1, p2, p3, …" in (await user.get("/syncs/net")).text


@pytest.mark.parametrize(
    "keys",
    [*({"prune_after": value} for value in (7, "7", "-1d", "1M", "9999w", None)), {"prune-after": "7d"}],
    ids=str,
)
def test_unclear_period_is_refused(tmp_path: Path, keys: dict[str, Any]) -> None:
    with pytest.raises(PlanRefusedError, match="prune_after"):
        write_config(tmp_path, {}, [SITES], **keys)


@pytest.mark.long
@pytest.mark.parametrize("fate", ["grace period", "waiting", "rejected"])
async def test_source_is_only_silent_until_its_delete_is_applied(net: Network, fate: str) -> None:
    async def sync_sheet(serial: str) -> str:
        enriching = entry("LabDevice", "d", ["name"], mapped("name"), mapped("serial"), update_only=True)
        await net.sync("d1", PlanOptions(), name="sheet", mapping=[enriching], columns={"d1": {"serial": serial}})
        return str(net.cli.sandbox.store.branches["main"].nodes[net.read()["d1"]].values["serial"])

    keys: dict[str, Any] = {} if fate == "grace period" else {"prune_after": "0s"}
    options = PRUNE if fate == "grace period" else GUARDED
    await net.sync("d1 d2 d3", **keys)
    await sync_sheet("typo")
    request = (await net.sync("d3", options, **keys)).held_run
    if fate == "rejected":
        assert request is not None
        await net.app.reject(request.run_id, reason="They stay.")
    await net.sync("d3", options, **keys)

    assert await sync_sheet("typo") == "d1"
    assert await sync_sheet("new") == "new"

    last = await net.sync("d3", options, after=8, **keys)
    if fate == "waiting":
        await net.approve(last)
    assert ("d1" in net.read()) == (fate == "rejected")


@pytest.mark.long
async def test_device_that_a_revert_restores_after_its_grace_period_keeps_its_row_id(net: Network) -> None:
    await net.sync("d1 d2 p1@d1")
    await net.sync("d2")
    pruned = await net.sync("d2", after=8)
    revert = await net.app.revert(pruned.plan.run_id)
    await net.app.apply(revert.run, expected_checksum=None)
    restored = net.read()

    await net.sync("d2")
    assert "reverted_change" in list_causes(await net.sync("d2", after=8))
    assert net.read() == restored

    renamed = {"d1": {"name": "d9"}}
    await net.approve(await net.sync("d1 d2 p1@d9", columns=renamed))
    assert net.read() == {"d9": restored["d1"], "d2": restored["d2"], "p1": restored["p1"]}
