"""Retiring and keeping cabled switches, in sheets that ``init`` has mapped. The schema is schema library 2.0."""

import re
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any
from uuid import uuid4

import pytest
import yaml

from ledger.core.exit_codes import ExitCode
from scripts.paths import ROOT
from tests.support.harness.cli import TOKEN, CommandLine
from tests.support.plans.schema_library import select_library_kinds
from tests.support.servers.sandbox import RunningSandbox

EXEMPT_CABLES = 'require_approval = { deletes = { except = ["DcimCable"] }, more_than = 200 }'
KINDS = ("LocationSite", "LocationRack", "DcimDevice", "InterfacePhysical", "DcimCable", "IpamIPAddress")
ALL = range(1, 9)
WITHOUT_SW1 = range(2, 9)
PAIRS = [(1, 2), (2, 3), (3, 4), (5, 6), (6, 7), (7, 8)]
ADDRESSES = [(2, 0), (2, 1), (2, 2), (5, 0), (8, 0)]  # sw2 has most of them, so its removal is a mass delete.


def build_sheets(numbers: Iterable[int], description: str = "old") -> dict[str, list[str]]:
    """Return the lines of each sheet for some of eight switches. The cable C1 leads from sw1 to eth0 of sw2."""
    present = list(numbers)
    sheets = {
        "devices": ["Hostname,Site,Rack"],
        "ports": ["Switch,Port,Description"],
        "addresses": ["IP Address,Device,Interface"],
        "cables": ["Label,Device A,Port A,Device B,Port B"],
    }
    for number in present:
        sheets["devices"].append(f"sw{number},Oslo,R1")
        sheets["ports"] += [f"sw{number},eth{port},{description}" for port in range(3)]
    for number, port in ADDRESSES:
        if number in present:
            sheets["addresses"].append(f"10.{number}.{port}.1/24,sw{number},eth{port}")
    for near, far in PAIRS:
        if near in present and far in present:
            sheets["cables"].append(f"C{near},sw{near},eth1,sw{far},eth0")
    return sheets


class Campus:
    """An installation whose sheets have been synced once."""

    def __init__(self, cli: CommandLine) -> None:
        self.cli = cli
        self.nodes = cli.sandbox.store.branches["main"]

    def write(self, sheets: dict[str, list[str]]) -> None:
        folder = self.cli.folder / "inventory"
        folder.mkdir(exist_ok=True)
        for name, lines in sheets.items():
            (folder / f"{name}.csv").write_text("\n".join([*lines, ""]))

    def sync(self, sheets: dict[str, list[str]] | None = None) -> str:
        self.write(sheets or {})
        result = self.cli.run("sync", "--yes", "--prune", "--continue-on-error")
        assert result.returncode in (ExitCode.DONE, ExitCode.APPROVAL_MISSING), result.stderr
        return result.stdout + result.stderr

    def read_status(self) -> Any:
        [status] = [item for item in self.cli.read(0, "status") if item["url"] == self.cli.sandbox.url]
        return status

    def decide(self, command: str, *options: str) -> None:
        """Approve or reject the oldest request."""
        self.cli.expect(0, command, self.read_status()["waiting_run"], "--reason", "Checked.", *options)

    def log_in_as_approver(self) -> None:
        name = f"grace-{uuid4().hex[:8]}"  # The tests share one ledger.
        token = self.cli.run("token", "create", name, "--role", "approver").stdout.split()[0]
        self.cli.variables["APPLY_LEDGER_APPROVER_TOKEN"] = token

    def read_cables(self) -> dict[str, list[str]]:
        """Return the ids of each cable's ports, by the cable's id."""
        cables = {}
        for cable in self.nodes.iter_nodes("DcimCable"):
            cables[cable.id] = sorted(cable.peer_ids(cable.kind.ends["connected_endpoints"].slot))
        return cables

    def read_switches(self) -> dict[str, str]:
        """Return the id of each switch, by its name."""
        return {node.values["name"]: node.id for node in self.nodes.iter_nodes("DcimDevice")}

    def find_port(self, switch: str, name: str) -> Any:
        switch_id = self.read_switches()[switch]
        for port in self.nodes.iter_nodes("InterfacePhysical"):
            if port.values["name"] == name and switch_id in port.peer_ids(port.kind.ends["device"].slot):
                return port
        raise LookupError(name)


def read_recommended_rule() -> str:
    page = (ROOT / "docs/how-to/schedules.md").read_text(encoding="utf-8")
    [rule] = re.findall(r"(?m)^\[destination\.require_approval]\n(?:.+\n)+", page)
    return str(rule)


@pytest.fixture
def rule() -> str:
    return read_recommended_rule()


@pytest.fixture
def campus(tmp_path: Path, cli_database: Path, rule: str) -> Iterator[Campus]:
    with RunningSandbox(select_library_kinds({*KINDS, "IpamNamespace", "IpamPrefix"}), token=TOKEN) as sandbox:
        cli = CommandLine(tmp_path, sandbox, "main", cli_database)
        cli.declare(rule)
        campus = Campus(cli)
        campus.write(build_sheets(ALL))
        cli.expect(0, "init", "inventory")
        campus.sync()
        if rule:
            campus.log_in_as_approver()
        yield campus


# The recommended rules


@pytest.mark.long
def test_recommended_rules_lose_no_cable_to_ever_shorter_exports(campus: Campus) -> None:
    cables, lines = campus.read_cables(), build_sheets(ALL)["cables"]
    for rows in (3, 2, 1, 6):  # No export lacks more than half of the remaining cables.
        campus.sync({"cables": lines[: 1 + rows]})
    assert campus.read_cables() == cables


def test_recommended_rules_rewire_no_cable_when_the_labels_shift_by_one_row(campus: Campus) -> None:
    cables = campus.read_cables()
    header, *rows = build_sheets(ALL)["cables"]
    labels = [row.partition(",")[0] for row in rows[1:]] + [""]
    shifted = [f"{label},{row.partition(',')[2]}" for label, row in zip(labels, rows, strict=True)]
    campus.sync({"cables": [header, *shifted]})
    assert campus.read_cables() == cables


# Flagged requests


@pytest.mark.long
@pytest.mark.parametrize("rule", [EXEMPT_CABLES])
def test_exempt_cables_of_a_rejected_mass_delete_stay_until_their_sheet_returns(campus: Campus) -> None:
    cables, sheets = campus.read_cables(), build_sheets(ALL)
    assert "mass delete" in campus.sync(build_sheets([1, *range(3, 9)]))
    campus.decide("reject")

    campus.sync({name: sheets[name] for name in ("devices", "ports", "addresses")})
    campus.sync()
    assert campus.read_status()["state"] == "rejected"

    campus.sync(sheets)
    assert campus.read_cables() == cables
    assert campus.read_status()["state"] == "in_sync"


@pytest.mark.long
@pytest.mark.parametrize("rule", [""], ids=["no rules"])
def test_one_switch_of_a_mass_delete_is_kept_and_the_others_are_confirmed_without_a_token(campus: Campus) -> None:
    switches = campus.read_switches()
    campus.sync(build_sheets([1, 8]))
    campus.decide("reject", "--only", "sw2")
    campus.sync()
    assert campus.read_switches() == switches

    for _ in range(2):  # The rest of the request, and the neighbour of sw2.
        campus.decide("approve")
        campus.sync()
    assert campus.read_switches() == {name: switches[name] for name in ("sw1", "sw2", "sw8")}
    assert campus.read_status()["state"] == "in_sync"


# The port at the other end


@pytest.mark.long
@pytest.mark.parametrize("is_rejected", [False, True], ids=["waiting", "kept"])
def test_edit_of_a_port_arrives_while_its_cable_is_not_deleted(campus: Campus, is_rejected: bool) -> None:
    cables = campus.read_cables()
    campus.sync(build_sheets(WITHOUT_SW1))
    request = campus.read_status()["waiting_run"]
    if is_rejected:
        campus.decide("reject")

    campus.sync(build_sheets(WITHOUT_SW1, "new"))
    status = campus.read_status()
    assert campus.find_port("sw2", "eth0").values["description"] == "new"
    assert campus.read_cables() == cables
    assert status["state"] == ("in_sync" if is_rejected else "waiting")
    assert status["waiting_runs"] == ([] if is_rejected else [request])


@pytest.mark.long
def test_port_that_is_edited_in_the_same_pass_keeps_its_claim_until_its_cable_is_deleted(campus: Campus) -> None:
    port = campus.find_port("sw2", "eth0")
    campus.sync(build_sheets(WITHOUT_SW1, "new"))
    assert campus.find_port("sw2", "eth0").values["description"] == "new"
    [blame] = campus.cli.read(0, "blame", port.id, "--url", campus.cli.sandbox.url)
    [link] = [field for field in blame["fields"] if field["field"] == "connector"]
    assert link["owner"] == "inventory"

    campus.decide("approve")
    plan = campus.cli.read(0, "plan", "--prune")
    assert plan["operations_count"] == 0
    assert plan["claims_count"] == 0
    assert campus.cli.read(0, "drift", "--url", campus.cli.sandbox.url, "--branch", "main") == []


# Cables that stay


@pytest.mark.long
def test_cable_that_a_skipped_row_may_describe_blocks_its_switch_until_the_row_is_corrected(campus: Campus) -> None:
    cables, sheets = campus.read_cables(), build_sheets(WITHOUT_SW1)
    output = campus.sync(sheets | {"cables": [*sheets["cables"], "C99,sw77,eth0,sw78,eth0"]})
    assert "DcimCable 'C1' still links to it" in output
    assert campus.read_status()["waiting_run"] is None
    assert campus.read_cables() == cables

    campus.sync(sheets)
    campus.decide("approve")
    assert "sw1" not in campus.read_switches()
    assert [len(ends) for ends in campus.read_cables().values()] == [2] * (len(PAIRS) - 1)


@pytest.mark.long
@pytest.mark.parametrize("rule", [""], ids=["no rules"])
def test_cable_that_a_person_made_blocks_its_switch(campus: Campus) -> None:
    ends = [campus.find_port(switch, "eth2").id for switch in ("sw1", "sw3")]
    cable = campus.cli.sandbox.store.create("DcimCable", {"label": "X", "connected_endpoints": ends}, branch="main")
    cables = campus.read_cables()
    campus.sync(build_sheets(WITHOUT_SW1))
    assert campus.read_cables() == cables
    assert campus.read_status()["state"] == "problems"

    campus.cli.sandbox.store.delete(cable, branch="main")
    campus.sync()
    assert "sw1" not in campus.read_switches()


# Missing headings


@pytest.mark.long
def test_has_value_on_a_renamed_heading_stops_the_sync(campus: Campus) -> None:
    path = campus.cli.folder / "config.yml"
    config = yaml.safe_load(path.read_text())
    [entry] = [entry for entry in config["schema_mapping"] if entry["name"] == "DcimCable"]
    entry["filters"] = [{"field": "Device B", "operation": "has_value"}]
    path.write_text(yaml.safe_dump(config))
    header, *rows = build_sheets(ALL)["cables"]
    campus.write({"cables": [header.replace("Device B", "Far device"), *rows]})

    output = campus.cli.expect(ExitCode.REFUSED, "sync", "--yes", "--prune", "--continue-on-error")
    assert "restore the column" in output.lower()


@pytest.mark.long
def test_optional_column_that_init_has_mapped_can_be_dropped(campus: Campus) -> None:
    devices = [line.rpartition(",")[0] for line in build_sheets(ALL)["devices"]]
    campus.sync(build_sheets(ALL, "new") | {"devices": devices})
    assert campus.find_port("sw2", "eth0").values["description"] == "new"
    assert [rack.values["name"] for rack in campus.nodes.iter_nodes("LocationRack")] == ["R1"]
