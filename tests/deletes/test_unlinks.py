"""What follows from a delete shares its fate: the links to the deleted objects, and the names made of theirs."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from pydantic import SecretStr

from ledger import Application, PlanOptions
from ledger.app.context import Context
from ledger.app.reports.drift import check_drift
from ledger.app.settings import SyncSettings
from ledger.app.sync.passes import SyncResult
from ledger.app.sync.schedules import declare_sync, forget_sync
from ledger.app.tokens import Role, create_token
from ledger.core.exit_codes import ExitCode
from ledger.plan.coverage import CoverageLine
from tests.support.harness.cli import TOKEN, CommandLine
from tests.support.harness.lab import BY_NAME, NAME
from tests.support.ledgers.clock import LedgerClock
from tests.support.plans.artifacts import read_coverage
from tests.support.plans.planning import entry, mapped, write_config
from tests.support.plans.sandbox_schema import attribute, kind, relationship
from tests.support.servers.sandbox import RunningSandbox

slow = pytest.mark.slow
PRUNE = PlanOptions(prune=True, continue_on_error=True)
CABLE, POWER = "sw1:1 <-> sw2:1", "pdu:7 <-> sw1:psu"
CABLE_NAME = {"field": "name", "expression": "{{ label or (ends + unmapped_ends) | join(' <-> ') or '#' ~ id }}"}


class Network:
    """A source that deletes as NetBox does. Five switches have the tag ``old``, and sw1 has cables and an address."""

    def __init__(self, app: Application, context: Context, cli: CommandLine) -> None:
        self.app, self.context, self.cli = app, context, cli
        self.config: dict[str, Any] = {"track_renames": True}
        self.lists_ports = False
        self.port_key = ["name"]
        self.rows: dict[str, dict[str, Any]] = {}
        for name in ("old", "new", "spare"):
            self.add("tags", name)
        for name in ("sw1", "sw2", "sw3", "sw4", "sw5"):
            self.add("devices", name, tags=["old"], ports=[f"{name}:1"])
            self.add("ports", f"{name}:1", device=name)
        self.add("addresses", "ip", port="sw1:1")
        self.add("cables", "c1", label="", ends=["sw1:1", "sw2:1"], unmapped_ends=[])
        self.add("cables", "c2", label="", ends=[], unmapped_ends=["pdu:7", "sw1:psu"])

    def add(self, endpoint: str, name: str, **columns: Any) -> None:
        self.rows[name] = {"endpoint": endpoint, "id": name, "name": name, "note": None, **columns}

    def delete(self, *names: str, hold: bool = True) -> None:
        """Delete objects with their ports and all links to them. A changed setting makes a guard ``hold`` that."""

        def is_gone(name: Any) -> bool:
            return name in names or str(name).partition(":")[0] in names

        self.rows = {name: dict(row) for name, row in self.rows.items() if not is_gone(name)}
        for row in self.rows.values():
            for column, value in row.items():
                if isinstance(value, list):
                    row[column] = [peer for peer in value if not is_gone(peer)]
                elif is_gone(value):
                    row[column] = None
        if hold:
            self.config["filters"] = [{"field": "name", "operation": "!=", "value": str(len(self.rows) + 0.5)}]

    async def sync(self, options: PlanOptions = PRUNE) -> SyncResult:
        return await self.app.sync(self.write(), options)

    def run_command(self, exit_code: ExitCode) -> Any:
        """Sync on the command line, which reads the settings anew."""
        return self.cli.read(
            exit_code, "sync", "--yes", "--prune", "--continue-on-error", "--config-file", str(self.write())
        )

    def write(self) -> Path:
        config = dict(self.config)
        name, note = mapped("name"), mapped("note")
        ports = [mapped("ports", reference="LabPort")] if self.lists_ports else []
        port, ends = (mapped(field, reference="LabPort") | {"reference_by": "id"} for field in ("port", "ends"))
        mapping = [
            entry("LabTag", "tags", ["name"], name, filters=config.pop("filters", [])),
            entry("LabDevice", "devices", ["name"], name, note, mapped("tags", reference="LabTag"), *ports),
            entry("LabPort", "ports", self.port_key, name, mapped("device", reference="LabDevice")),
            entry("LabAddress", "addresses", ["name"], name, note, port),
            entry("LabCable", "cables", ["name"], name | {"qualify": True}, note, ends, transforms=[CABLE_NAME]),
        ]
        rows: dict[str, list[dict[str, Any]]] = {item["mapping"]: [] for item in mapping}
        for row in self.rows.values():
            rows[row["endpoint"]].append(row)
        config |= {"name": "net", "destination": {"name": "infrahub"}}
        return write_config(self.cli.folder, rows, mapping, **config).path

    async def approve(self, result: SyncResult) -> None:
        await self.app.approve(get_request(result), reason="Checked.")
        await self.app.wait(get_request(result))

    async def reject(self, result: SyncResult, *only: str) -> None:
        await self.app.reject(get_request(result), reason="A mistake.", only=only)

    def read(self) -> dict[str, dict[str, Any]]:
        """Return the note and the peers of each node, all by name."""
        nodes = self.cli.sandbox.store.branches["main"].nodes
        contents = {}
        for node in nodes.values():
            fields = {"note": node.values.get("note")}
            for name, end in node.kind.ends.items():
                fields[name] = sorted(nodes[peer].values["name"] for peer in node.peer_ids(end.slot))
            contents[node.values["name"]] = fields
        return contents

    def find(self, name: str) -> str:
        nodes = self.cli.sandbox.store.branches["main"].nodes
        return next(node.id for node in nodes.values() if node.values["name"] == name)

    async def list_drift(self) -> list[tuple[str, str | None]]:
        return [(item.name, item.field) for item in await check_drift(self.context)]


@pytest.fixture
def cli(tmp_path: Path, cli_database: Path) -> Iterator[CommandLine]:
    links = {
        "Tag": [],
        "Device": [
            relationship("tags", "LabTag", "tag", cardinality="many"),
            relationship("ports", "LabPort", "port", cardinality="many", on_delete="cascade"),
        ],
        "Port": [relationship("device", "LabDevice", "port", optional=False), relationship("cable", "LabCable", "end")],
        "Address": [relationship("port", "LabPort", "address")],
        "Cable": [relationship("ends", "LabPort", "end", cardinality="many")],
    }
    nodes = [kind(name, [NAME, attribute("note")], ends, hfid=BY_NAME) for name, ends in links.items()]
    with RunningSandbox({"main": "unlinks", "nodes": nodes, "generics": []}, token=TOKEN) as sandbox:
        yield CommandLine(tmp_path, sandbox, "main", cli_database)


@pytest.fixture
async def net(app: Application, context: Context, cli: CommandLine) -> Network:
    network = Network(app, context, cli)
    await network.sync()
    return network


def get_request(result: SyncResult) -> str:
    assert result.held_run is not None
    return result.held_run.run_id


def read_lines(result: SyncResult) -> dict[str, CoverageLine]:
    return {line.identity["name"]: line for line in read_coverage(result.plan.run_dir) if line.action != "none"}


# While the delete waits


async def test_unlinks_wait_with_the_delete_and_are_applied_with_it(net: Network) -> None:
    before = net.read()
    net.delete("sw1")
    request = await net.sync()

    assert net.read() == before
    assert read_lines(request).keys() == {"sw1", "ip", "sw2:1", "pdu:7"}
    assert await net.list_drift() == []

    await net.approve(request)

    assert before.keys() - net.read().keys() == {"sw1", "sw1:1", CABLE, POWER}
    assert await net.list_drift() == []


@slow
async def test_pass_without_prune_leaves_the_links_and_their_request(net: Network) -> None:
    before = net.read()
    net.delete("sw1", "old")
    request = await net.sync()
    await net.sync(PlanOptions())
    assert net.read() == before

    await net.approve(request)
    assert {"sw1", "old", CABLE}.isdisjoint(net.read())


@slow
async def test_pass_by_hand_leaves_the_links_to_a_schedule_that_prunes(net: Network) -> None:
    before = net.read()
    schedule = SyncSettings(name="nightly-net", config_file=net.write(), schedule="@daily", prune=True)
    await declare_sync(net.context, schedule)
    net.delete("sw1", "old", hold=False)
    result = await net.sync(PlanOptions())
    assert net.read() == before
    assert read_lines(result)["ip"].disposition == "left_alone"

    await forget_sync(net.context, schedule.name)
    await net.sync(PlanOptions())
    assert net.read()["ip"]["port"] == []


@slow
async def test_links_that_move_do_not_wait_and_are_no_drift(net: Network) -> None:
    net.delete("sw1")
    net.rows["ip"]["port"] = "sw3:1"
    for ends in (["sw2:1", "sw3:1"], ["sw3:1", "sw4:1"]):
        net.rows["c1"]["ends"] = ends
        await net.sync()

        assert net.read()[" <-> ".join(ends)]["ends"] == ends
        assert await net.list_drift() == []
    assert net.read()["ip"]["port"] == ["sw3:1"]
    assert "sw1" in net.read()


@slow
async def test_unlink_from_a_peer_that_stays_anyway_does_not_wait(net: Network) -> None:
    net.cli.sandbox.store.create("LabTag", {"name": "adopted"})
    net.add("tags", "adopted")
    net.rows["sw2"]["tags"].append("adopted")
    await net.sync()

    net.delete("adopted")
    await net.sync()
    assert net.read()["sw2"]["tags"] == ["old"]

    net.delete("sw1")
    await net.sync(PlanOptions())
    assert net.read()["sw1:1"]["cable"] == net.read()["ip"]["port"] == []


@slow
async def test_selected_delete_brings_its_unlinks_and_one_revert_undoes_all(net: Network) -> None:
    before = net.read()
    net.delete("sw1", hold=False)
    await net.sync(PlanOptions(prune=True, only=("LabCable",)))
    assert net.read() == before

    result = await net.sync(PlanOptions(prune=True, only=("LabDevice",)))
    assert {"sw1", CABLE, POWER}.isdisjoint(net.read())

    assert result.run is not None
    revert = await net.app.revert(result.run.run_id)
    await net.app.apply(revert.run_id, expected_checksum=None)
    assert net.read() == before


# After a rejection


@pytest.mark.parametrize(
    "only", [(), pytest.param(("sw1", "old"), marks=slow), pytest.param(("ip", "sw3"), marks=slow)]
)
async def test_rejection_keeps_the_links_while_everything_else_syncs(net: Network, only: tuple[str, ...]) -> None:
    expected = net.read()
    net.delete("sw1", "old")
    net.rows["c1"]["note"] = expected[CABLE]["note"] = "waited with the delete"
    request = await net.sync()
    await net.reject(request, *only)

    for name in ("ip", "sw3"):
        net.rows[name]["note"] = expected[name]["note"] = "later"
    net.rows["sw2"]["tags"], expected["sw2"]["tags"] = ["new"], ["new", "old"]
    for _ in range(2):
        result = await net.sync()
        assert net.read() == expected
        assert (result.held_run, list(result.plan.findings)) == (None, [])
    assert {line.disposition for line in read_lines(result).values()} == {"rejected"}
    assert await net.list_drift() == []

    await net.app.approve(get_request(request), reason="Right after all.", confirm_lift=lambda _: True)
    await net.approve(await net.sync())
    assert expected.keys() - net.read().keys() == {"sw1", "sw1:1", "old", CABLE, POWER}


@slow
async def test_rejection_of_a_widely_used_tag_spares_edits_and_ends_when_the_tag_returns(net: Network) -> None:
    rows = net.rows
    net.rows["sw2"]["note"] = "unrelated"
    net.delete("old", hold=False)  # Five emptied lists are a mass loss.
    request = await net.sync()
    await net.reject(request)
    net.rows["sw3"]["name"] = "core"
    net.rows["sw3:1"]["device"] = "core"
    await net.sync()
    assert net.read()["sw2"]["note"] == "unrelated"
    assert net.read()["core"]["tags"] == ["old"]

    net.rows = rows
    await net.sync()
    approval = (await net.app.get_run(get_request(request))).approval
    assert approval is not None
    assert approval.state == "withdrawn"


@slow
async def test_cable_between_two_deleted_switches_keeps_the_end_that_is_spared(net: Network) -> None:
    net.delete("sw1", "sw2")
    await net.reject(await net.sync(), "sw1")
    await net.approve(await net.sync())
    await net.sync()

    assert "sw2" not in net.read()
    assert net.read()[CABLE]["ends"] == ["sw1:1"]

    net.rows["c1"]["label"] = "patch-77"
    await net.sync()
    assert net.read()["patch-77"]["ends"] == ["sw1:1"]


@slow
async def test_moving_the_far_end_of_a_cable_does_not_unplug_a_rejected_switch(net: Network) -> None:
    net.delete("sw1")
    await net.reject(await net.sync())
    net.rows["c1"]["ends"] = ["sw3:1"]
    await net.sync()

    assert net.read()[CABLE]["ends"] == ["sw1:1", "sw3:1"]


@slow
async def test_many_cables_that_would_share_a_name_keep_their_nodes_and_names(net: Network) -> None:
    for number in range(2, 13):
        net.add("ports", f"sw1:{number}", device="sw1")
        net.add("cables", f"k{number}", label="", ends=[f"sw1:{number}"], unmapped_ends=["panel"])
    await net.sync()
    before = net.read()
    net.delete("sw1")
    request = await net.sync()
    assert "reassigned_ids" not in {hold.cause for hold in request.plan.holds}

    await net.reject(request)
    assert (await net.sync()).held_run is None
    assert net.read() == before


@slow
async def test_invalid_row_does_not_unplug_a_rejected_switch(net: Network) -> None:
    before = net.read()
    net.delete("sw1")
    await net.reject(await net.sync())
    net.add("ports", "nameless", device="sw2")
    net.rows["nameless"]["name"] = None
    await net.sync()

    assert net.read() == before


@slow
async def test_later_edits_sync_after_a_rule_has_held_the_unlinks_themselves(net: Network) -> None:
    expected = net.read()
    net.cli.declare("require_approval = { deletes = true, more_than = 3 }")
    net.delete("sw1", "old", hold=False)
    run_id = net.run_command(ExitCode.APPROVAL_MISSING)["held_run"]["run_id"]
    token = await create_token(net.context, f"approver-{run_id[-8:]}", Role.APPROVER)
    await net.app.reject(run_id, reason="A mistake.", token=SecretStr(token.text))

    for row, node in (("c1", CABLE), ("sw2", "sw2")):
        net.rows[row]["note"] = expected[node]["note"] = "later"
        net.run_command(ExitCode.DONE)
        assert net.read() == expected


# While a row id is in doubt


async def reuse_id(net: Network, port: str = "sw1:1", port_id: str = "sw1:1") -> SyncResult:
    """Delete sw1 with a grace period, and give its id to the new sw9, which has one ``port``."""
    net.config["prune_after"] = "7d"
    net.delete("sw1", hold=False)
    await net.sync()
    net.add("devices", "sw9", id="sw1", tags=[])
    net.add("ports", port, id=port_id, device="sw9")
    request = await net.sync()
    assert "reassigned_ids" in {hold.cause for part in request.plan.parts for hold in part.holds}
    return request


@pytest.fixture
async def nested(app: Application, context: Context, cli: CommandLine) -> Network:
    """Return a network in which the key of a port includes its device."""
    network = Network(app, context, cli)
    network.port_key = ["device", "name"]
    assert not (await network.sync()).plan.findings
    return network


@slow
@pytest.mark.parametrize("name", ["sw1:1", "sw9:1"], ids=["same name", "other name"])
@pytest.mark.parametrize("row_id", ["sw1:1", "sw9:1"], ids=["same id", "other id"])
async def test_switch_stays_whole_if_its_id_is_reused(nested: Network, name: str, row_id: str) -> None:
    before = nested.read()
    request = await reuse_id(nested, name, row_id)
    assert nested.read() == before

    await nested.reject(request)
    nested.rows[name]["name"] = "sw9:1"  # This schema allows each name only once.
    for _ in range(2):
        await nested.sync()
        assert {key: nested.read().get(key) for key in before} == before
    assert nested.read()["sw9"]["ports"] == ["sw9:1"]


@slow
async def test_reused_id_of_a_switch_casts_no_doubt_on_its_many_cables(nested: Network) -> None:
    for number in range(12):
        nested.add("cables", f"k{number}", label="", ends=[], unmapped_ends=[f"panel:{number}", f"sw1:{number}"])
    await nested.sync()
    before = nested.read()

    await nested.reject(await reuse_id(nested, "sw9:1", "sw9:1"))

    assert (await nested.sync()).held_run is None
    assert nested.read().keys() ^ before.keys() == {"sw9", "sw9:1"}


@slow
@pytest.mark.parametrize("is_recabled", [False, True])
async def test_cables_follow_once_a_doubted_rename_is_approved(nested: Network, is_recabled: bool) -> None:
    request = await reuse_id(nested)
    if is_recabled:
        nested.add("cables", "c3", label="patch", ends=["sw1:1", "sw3:1"], unmapped_ends=[])
        await nested.sync()

    await nested.approve(request)
    await nested.sync()

    assert {"sw1", CABLE, POWER}.isdisjoint(nested.read())
    assert nested.read()["sw1:1"]["cable"] == (["patch"] if is_recabled else [])
    assert await nested.list_drift() == []


# Grace periods and problems


@slow
async def test_links_stay_if_there_are_too_many_deletes(net: Network) -> None:
    before = net.read()
    net.cli.declare("max_deletes = 1")
    net.delete("sw1", "sw2", hold=False)
    net.run_command(ExitCode.DONE)

    assert net.read() == before


@slow
@pytest.mark.parametrize("dropped", ["sw1", "sw1:1"])
async def test_links_wait_out_the_grace_period(net: Network, monkeypatch: pytest.MonkeyPatch, dropped: str) -> None:
    clock = LedgerClock(monkeypatch)
    net.config["prune_after"], net.lists_ports = "7d", True
    expected = net.read()
    net.delete(dropped, hold=False)
    for note in ("first day", "fifth day"):
        net.rows["c1"]["note"] = expected[CABLE]["note"] = note
        result = await net.sync()
        assert net.read() == expected
        assert read_lines(result)["ip"].disposition == "left_alone"
        assert await net.list_drift() == []
        clock.advance(days=4)

    await net.sync()
    assert {dropped, CABLE}.isdisjoint(net.read())


@slow
async def test_pass_without_prune_leaves_the_links_during_a_grace_period(net: Network) -> None:
    before = net.read()
    net.config["prune_after"] = "7d"
    net.delete("sw1", hold=False)
    await net.sync()
    result = await net.sync(PlanOptions())

    assert net.read() == before
    assert read_lines(result)["ip"].disposition == "left_alone"


@slow
async def test_switch_that_returns_in_its_grace_period_needs_no_write(net: Network) -> None:
    rows = net.rows
    net.config["prune_after"] = "7d"
    net.delete("sw1", hold=False)
    await net.sync()
    net.rows = rows

    assert read_lines(await net.sync()) == {}


@slow
async def test_links_share_the_problem_of_a_blocked_delete(net: Network) -> None:
    by_hand = net.cli.sandbox.store.create("LabAddress", {"name": "by hand", "port": net.find("sw1:1")})
    expected = net.read()
    net.delete("sw1", hold=False)
    net.rows["c1"]["note"] = expected[CABLE]["note"] = "edited"
    for _ in range(2):
        result = await net.sync()
        assert net.read() == expected
    [problem] = result.plan.findings
    assert "'ip'" not in problem.message
    assert read_lines(result)["ip"].disposition == "problem"

    net.cli.sandbox.store.update(by_hand, {"port": None})
    await net.sync()
    assert {"sw1", CABLE}.isdisjoint(net.read())


@slow
async def test_cable_without_a_tracked_id_keeps_both_ends_while_its_switch_is_spared(net: Network) -> None:
    net.config["track_renames"] = False
    await net.sync()
    net.delete("sw1")

    result = await net.sync()
    assert net.read()[CABLE]["ends"] == ["sw1:1", "sw2:1"]

    await net.reject(result)
    await net.sync()
    assert net.read()[CABLE]["ends"] == ["sw1:1", "sw2:1"]
