"""Entries with ``update_only``, which enrich the objects of other sources."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any
from unittest import mock

import asyncpg
import pytest

from ledger.core.exit_codes import ExitCode
from ledger.events.bodies.policy import Precedence
from ledger.events.commit import Policy
from ledger.ownership.rules import ObjectOwnership
from ledger.plan import read_saved_plan
from producers.errors import PlanRefusedError
from producers.planner.result import Plan
from producers.run_directory import read_run_record
from tests.support.harness.lab import Lab, is_settled
from tests.support.harness.pipeline import open_branch, operations
from tests.support.plans.planning import entry, mapped, write_config
from tests.support.plans.sandbox_schema import attribute, kind, relationship
from tests.support.servers.postgres import get_shared_dsns
from tests.support.servers.sandbox import RunningSandbox

pytestmark = pytest.mark.slow

Rows = Sequence[Mapping[str, Any]]

NAME = attribute("name", optional=False, unique=True)
PORT_LINKS = [
    relationship("host", "LabHost", "host", optional=False),
    relationship("leases", "LabLease", "lease", cardinality="many"),
]
NODES = [
    kind("Tag", [NAME], hfid=["name__value"]),
    kind(
        "Host",
        [NAME, attribute("model", optional=False), attribute("serial"), attribute("note"), attribute("mtu", "Number")],
        [
            relationship("ports", "LabPort", "host", cardinality="many", on_delete="cascade"),
            relationship("tags", "LabTag", "tags", cardinality="many"),
            relationship("badge", "LabTag", "badge"),
        ],
        hfid=["name__value"],
    ),
    kind(
        "Port",
        [attribute("name", optional=False), attribute("note")],
        PORT_LINKS,
        hfid=["host__name__value", "name__value"],
    ),
    kind("Lease", [NAME], [relationship("port", "LabPort", "lease")], hfid=["name__value"]),
    kind("Cable", [attribute("label"), attribute("note")]),
]

HOSTNAME = mapped("name") | {"match": "hostname"}
PORT_NAME = mapped("name") | {"match": "interface"}
NESTED_HOST = mapped("host", "_parent", "LabHost")
INVENTORY = [
    entry("LabHost", "hosts", ["name"], mapped("name"), {"name": "model", "static": "m"}, mapped("serial")),
    entry("LabPort", "hosts", ["host", "name"], mapped("name"), NESTED_HOST, for_each="ports", id_column=["id"]),
]


def enrich(kind_name: str, identifiers: Sequence[str], *fields: Mapping[str, Any], **keys: Any) -> dict[str, Any]:
    return entry(kind_name, keys.pop("endpoint", "hosts"), identifiers, *fields, update_only=True, **keys)


HOSTS = enrich("LabHost", ["name"], HOSTNAME, mapped("serial"), mapped("note"), mapped("mtu"))
PORTS = enrich("LabPort", ["host", "name"], NESTED_HOST, PORT_NAME, mapped("note"), for_each="ports")


@dataclass
class AssetTeam:
    """The source ``netbox``, which creates hosts with a port each, and sheets that enrich them."""

    lab: Lab

    async def plan(self, source: str, rows: Rows | Mapping[str, Rows], mapping: Rows, **options: Any) -> Plan:
        endpoints = rows if isinstance(rows, Mapping) else {"hosts": rows}
        loaded = write_config(self.lab.pipeline.folder, endpoints, mapping, name=source, **options.pop("config", {}))
        pipeline = self.lab.pipeline
        async with pipeline.open_ledger() as ledger:
            options.setdefault(
                "list_former_values", partial(ledger.ownership.list_former_values, [pipeline.binding_id], source)
            )
            return await pipeline.plan_loaded(loaded, ownership=await self.lab.read_ownership(), **options)

    async def sync(self, source: str, rows: Rows | Mapping[str, Rows], mapping: Rows, **options: Any) -> Plan:
        """Plan and apply, and check that another pass would neither write nor claim anything."""
        pipeline = self.lab.pipeline
        run = await self.plan(source, rows, mapping, **options)
        assert run.held_part is None, run.held_part
        outcome = await pipeline.apply(run, policy=Policy(allow_deletes=True), ledger_position=len(pipeline.log))
        assert outcome.exit_code is ExitCode.DONE, pipeline.log[-2:]
        assert is_settled(await self.plan(source, rows, mapping, **options))
        return run

    async def sync_netbox(self, *names: str | None, serial: str | None = None, **options: Any) -> Plan:
        """Sync hosts whose row ids are their positions. None leaves a position empty."""
        rows = [
            {"id": number, "name": name, "serial": serial, "ports": [{"id": number, "name": "GigabitEthernet0/1"}]}
            for number, name in enumerate(names, 1)
            if name is not None
        ]
        return await self.sync("netbox", rows, INVENTORY, config={"track_renames": True}, **options)

    async def sync_sheet(self, *rows: Mapping[str, Any], mapping: Rows = (HOSTS,), **options: Any) -> Plan:
        return await self.sync("sheet", rows, mapping, **options)

    def read(self, field: str, kind_name: str = "LabHost") -> dict[str, Any]:
        """Return a field of all objects of a kind, by the name of the host."""
        branch = self.lab.pipeline.sandbox.store.branches[self.lab.pipeline.branch]
        values = {}
        for node in branch.iter_nodes(kind_name):
            host = node
            if kind_name == "LabPort":
                (host_id,) = node.peer_ids(node.kind.ends["host"].slot)
                host = branch.nodes[host_id]
            values[host.values["name"]] = node.read(field)
        return values

    async def get_state(self, name: str) -> ObjectOwnership:
        return await self.lab.get_state(name)


@pytest.fixture(scope="module")
def sandbox() -> Iterator[RunningSandbox]:
    with RunningSandbox({"main": "enrichment", "nodes": NODES, "generics": []}, token="enrichment-token") as running:
        yield running


@pytest.fixture
async def team(sandbox: RunningSandbox, tmp_path: Path) -> AssetTeam:
    team = AssetTeam(Lab(open_branch(sandbox, tmp_path)))
    await team.sync_netbox("sw1", "sw2", "sw3")
    return team


def host(name: str, port_note: str, **fields: Any) -> dict[str, Any]:
    return {"name": name, "ports": [{"name": "Gi0/1", "note": port_note}], **fields}


# What such an entry writes and owns


async def test_rows_update_existing_objects_and_the_others_are_only_counted(team: AssetTeam) -> None:
    strangers = [{"name": "printer", "mtu": "many"}, {"name": "sw11"}, {"name": " "}, {"name": "10.0.0.1"}]
    run = await team.sync_sheet({"name": "SW1.corp.example ", "serial": "A1"}, *strangers, prune=True)
    assert team.read("serial") == {"sw1": "A1", "sw2": None, "sw3": None}
    assert [operation.action for operation in operations(run)] == ["update"]
    assert run.findings == ()
    assert (run.omissions.unmatched_rows, len(run.unmatched_examples)) == (4, 3)
    assert read_run_record(run.run_dir).unmatched_rows[0] == "LabHost 'printer' (hosts row 2)"
    state = await team.get_state("sw1")
    assert (state.claimants, state.claims["sheet"].values) == (["netbox"], {"serial": "A1"})


async def test_any_field_can_identify_and_a_mapped_name_is_not_written(team: AssetTeam) -> None:
    team.lab.edit("sw2", serial="B2")
    by_serial = enrich(
        "LabHost", ["serial"], mapped("serial") | {"match": "ignore_case"}, mapped("name"), mapped("note")
    )
    rows: Rows = [{"serial": "b2", "name": "other", "note": "found"}, {"serial": None, "name": "sw1", "note": "blank"}]
    run = await team.sync_sheet(*rows, mapping=[by_serial])
    assert team.read("note") == {"sw1": None, "sw2": "found", "sw3": None}
    assert team.read("serial")["sw2"] == "B2"
    assert any("name is not written" in warning for warning in run.warnings)


async def test_object_without_a_key_can_be_enriched(team: AssetTeam) -> None:
    team.lab.pipeline.add("LabCable", label="c1")
    await team.sync_sheet(
        {"label": "c1", "note": "red"}, mapping=[enrich("LabCable", ["label"], mapped("label"), mapped("note"))]
    )
    assert team.lab.pipeline.values("LabCable", label="c1")["note"] == "red"


@pytest.mark.parametrize("blank", [None, ""])
@pytest.mark.parametrize("on_drift", ["hold", "overwrite"])
async def test_blank_clears_only_what_the_source_owns(team: AssetTeam, blank: str | None, on_drift: str) -> None:
    config = {"on_drift": on_drift}
    mapping = [
        enrich("LabHost", ["name"], HOSTNAME, mapped("note"), mapped("model"), mapped("badge", reference="LabTag"))
    ]
    tag = team.lab.pipeline.add("LabTag", name="red")
    team.lab.edit("sw2", note="by hand", badge=tag)
    await team.sync_sheet({"name": "sw1", "note": "ours", "badge": "red"}, mapping=mapping, config=config)
    blanks = {"note": blank, "model": blank, "badge": blank}
    await team.sync_sheet({"name": "sw1", **blanks}, {"name": "sw2", **blanks}, mapping=mapping, config=config)
    assert (team.read("note")["sw1"] or None, team.read("note")["sw2"]) == (None, "by hand")
    assert (team.lab.get_peers("sw1", "badge"), team.lab.get_peers("sw2", "badge")) == (set(), {"red"})
    assert set(team.read("model").values()) == {"m"}


async def test_list_loses_only_the_peers_that_the_source_gave_it(team: AssetTeam) -> None:
    mapping = [enrich("LabHost", ["name"], HOSTNAME, mapped("tags", reference="LabTag"))]
    team.lab.pipeline.add("LabTag", name="audit")
    team.lab.edit("sw1", tags=[team.lab.pipeline.add("LabTag", name="manual")])
    await team.sync_sheet({"name": "sw1", "tags": ["audit"]}, mapping=mapping)
    assert team.lab.get_peers("sw1", "tags") == {"manual", "audit"}
    await team.sync_sheet({"name": "sw1", "tags": []}, mapping=mapping)
    assert team.lab.get_peers("sw1", "tags") == {"manual"}


@pytest.mark.long
async def test_values_have_conflicts_and_precedence(team: AssetTeam) -> None:
    await team.sync_sheet({"name": "sw1", "serial": "sheet"})
    rows = [{"name": "SW1", "serial": "scan"}]
    assert (await team.sync("scan", rows, [HOSTS])).conflicts == {"open": 1}
    assert team.read("serial")["sw1"] == "sheet"
    team.lab.pipeline.precedence = Precedence(sources=["scan"])
    await team.sync_netbox("sw1", "sw2", "sw3")  # A run records the precedence.
    await team.sync("scan", rows, [HOSTS])
    assert team.read("serial")["sw1"] == "scan"


async def test_value_that_a_person_has_filled_in_is_a_manual_edit(team: AssetTeam) -> None:
    await team.sync_sheet({"name": "sw1", "note": None})
    team.lab.edit("sw1", note="by hand")
    run = await team.plan("sheet", [{"name": "sw1", "note": "late"}], [HOSTS], config={"on_drift": "hold"})
    assert run.held_part is not None
    assert [hold.cause for hold in run.held_part.holds] == ["manual_edit"]


# Children


async def test_ports_match_within_their_host(team: AssetTeam) -> None:
    rows = [host("SW1.corp.example", "one"), host("sw2", "two"), host("printer", "none")]
    run = await team.sync_sheet(*rows, mapping=[PORTS, HOSTS])
    assert team.read("note", "LabPort") == {"sw1": "one", "sw2": "two", "sw3": None}
    assert read_run_record(run.run_dir).unmatched_rows == [
        "LabPort 'printer / Gi0/1' (hosts[ports] row 3.1)",
        "LabHost 'printer' (hosts row 3)",
    ]


async def test_flat_rows_name_their_host_and_keep_their_port_after_its_rename(team: AssetTeam) -> None:
    named_host = mapped("host", reference="LabHost") | {"match": "hostname"}
    mapping = [enrich("LabPort", ["host", "name"], named_host, PORT_NAME, mapped("note"))]
    await team.sync_sheet({"host": "SW1.corp.example", "name": "Gi0/1", "note": "old"}, mapping=mapping)
    await team.sync_netbox("core1", "sw2", "sw3")
    await team.sync_sheet({"host": "SW1.corp.example", "name": "Gi0/1", "note": "new"}, mapping=mapping)
    assert team.read("note", "LabPort") == {"core1": "new", "sw2": None, "sw3": None}


async def test_host_of_a_port_is_compared_with_the_objects_and_not_with_similar_rows(team: AssetTeam) -> None:
    await team.sync_netbox("sw1", "sw2", "sw3", "db.ams.example", "fw.ams.example", "fw.lon.example")
    by_serial = enrich("LabHost", ["serial"], mapped("serial"), mapped("mtu"), endpoint="serials")
    ports = enrich(
        "LabPort", ["host", "name"], mapped("host", reference="LabHost"), PORT_NAME, mapped("note"), endpoint="ports"
    )
    rows: dict[str, Rows] = {
        "serials": [],
        "hosts": [{"name": "db"}, {"name": "fw.ams.example"}],
        "ports": [{"host": name, "name": "Gi0/1", "note": "n"} for name in ("db.lon.example", "fw", "SW1")],
    }
    run = await team.sync("sheet", rows, [by_serial, HOSTS, ports], continue_on_error=True)
    assert [name for name, note in team.read("note", "LabPort").items() if note] == ["sw1"]
    assert run.omissions.unmatched_rows == 1
    assert "matches 2 objects" in run.findings[0].message


async def test_ordinary_entry_creates_children_of_enriched_objects(team: AssetTeam) -> None:
    ports = entry("LabPort", "hosts", ["host", "name"], NESTED_HOST, mapped("name"), for_each="ports")
    switch = {"name": "SW1.corp.example", "ports": [{"name": "console"}]}
    run = await team.sync_sheet(switch, host("printer", ""), mapping=[HOSTS, ports])
    (create,) = (operation for operation in operations(run) if operation.action == "create")
    assert create.identity["host"]["identity"] == {"name": "sw1"}
    assert (run.findings, run.counts["skip"]) == ((), 1)


@pytest.mark.long
async def test_children_of_an_ordinary_row_wait_for_its_rename(team: AssetTeam) -> None:
    own_host = entry("LabHost", "hosts", ["name"], mapped("name"), {"name": "model", "static": "m"})
    options: dict[str, Any] = {"config": {"track_renames": True}}
    await team.sync("own", [host("own1", "old", id=1)], [own_host], **options)
    team.lab.pipeline.add("LabPort", name="GigabitEthernet0/1", host=team.lab.find("own1").id)
    await team.sync("own", [host("own1", "old", id=1)], [own_host, PORTS], **options)
    renamed = [host("own2", "new", id=1)]
    assert await team.lab.apply(await team.plan("own", renamed, [own_host, PORTS], **options)) is ExitCode.DONE
    assert team.read("note", "LabPort")["own2"] == "old"
    await team.sync("own", renamed, [own_host, PORTS], **options)
    assert team.read("note", "LabPort")["own2"] == "new"


# Renames


@pytest.mark.long
async def test_row_keeps_its_node_after_a_rename_until_another_object_matches(team: AssetTeam) -> None:
    mapping = [HOSTS, PORTS]
    await team.sync_sheet(host("SW1", "first", note="first"), mapping=mapping)
    await team.sync_netbox("core1", "sw2", "sw3")
    run = await team.sync_sheet(host("SW1", "second", note="second"), mapping=mapping)
    assert (run.conflicts, run.omissions.unmatched_rows) == ({}, 0)
    assert team.read("note")["core1"] == team.read("note", "LabPort")["core1"] == "second"

    await team.sync_netbox("core1", "sw2", "sw3", "sw1")
    await team.sync_sheet(host("SW1", "third", note="third"), mapping=mapping)
    for kind_name in ("LabHost", "LabPort"):
        assert team.read("note", kind_name) == {"core1": "second", "sw1": "third", "sw2": None, "sw3": None}
    assert (await team.get_state("core1")).claims["sheet"].stated.is_empty


@pytest.mark.long
async def test_row_with_the_new_name_comes_before_the_one_with_the_old(team: AssetTeam) -> None:
    await team.sync_sheet({"name": "sw1", "note": "old"})
    await team.sync_netbox("core1", "sw2", "sw3")
    run = await team.sync_sheet({"name": "sw1", "note": "old"}, {"name": "core1", "note": "new"})
    assert (team.read("note")["core1"], run.omissions.unmatched_rows) == ("new", 1)


@pytest.mark.long
@pytest.mark.parametrize("listed_host", ["sw1", "core1"])
async def test_port_under_the_new_name_comes_first_whichever_name_its_host_row_has(
    team: AssetTeam, listed_host: str
) -> None:
    named_host = mapped("host", reference="LabHost")
    mapping = [HOSTS, enrich("LabPort", ["host", "name"], named_host, PORT_NAME, mapped("note"), endpoint="ports")]
    old = {"host": "sw1", "name": "Gi0/1", "note": "old"}
    await team.sync("sheet", {"hosts": [{"name": "sw1", "note": "host"}], "ports": [old]}, mapping)
    await team.sync_netbox("core1", "sw2", "sw3")
    ports = [old, old | {"host": "core1", "note": "new"}]
    run = await team.sync("sheet", {"hosts": [{"name": listed_host, "note": "host"}], "ports": ports}, mapping)
    assert (team.read("note", "LabPort")["core1"], run.omissions.unmatched_rows) == ("new", 1)


async def test_row_keeps_its_renamed_node_although_another_table_finds_that_too(team: AssetTeam) -> None:
    team.lab.edit("sw1", serial="A1")
    mapping = [HOSTS, enrich("LabHost", ["serial"], mapped("serial"), mapped("mtu"), endpoint="serials")]
    serials = [{"serial": "A1", "mtu": 9000}]
    await team.sync("sheet", {"hosts": [{"name": "sw1", "note": "old"}], "serials": serials}, mapping)
    team.lab.edit("sw1", name="core1")
    await team.sync("sheet", {"hosts": [{"name": "sw1", "note": "new"}], "serials": serials}, mapping)
    assert team.read("note")["core1"] == "new"


async def test_row_does_not_follow_its_node_to_another_serial_number(team: AssetTeam) -> None:
    mapping = [enrich("LabHost", ["serial"], mapped("serial"), mapped("note"))]
    team.lab.edit("sw1", serial="A1")
    await team.sync_sheet({"serial": "A1", "note": "in use"}, mapping=mapping)
    team.lab.edit("sw1", serial="B2")
    run = await team.sync_sheet({"serial": "A1", "note": "scrapped"}, mapping=mapping)
    assert (team.read("note")["sw1"], run.omissions.unmatched_rows) == ("in use", 1)


async def test_plan_from_before_a_rename_does_not_undo_it(team: AssetTeam) -> None:
    run = await team.plan("sheet", [{"name": "sw1", "note": "late"}], [HOSTS])
    await team.sync_netbox("core1", "sw2", "sw3")
    await team.lab.apply(run)
    assert sorted(team.read("name")) == ["core1", "sw2", "sw3"]


# Ambiguous rows


async def test_two_rows_for_one_object_write_and_release_nothing(team: AssetTeam) -> None:
    mapping = [HOSTS, PORTS]
    await team.sync_sheet(host("sw1", "old", note="old"), mapping=mapping)
    before = (await team.lab.read_ownership()).objects
    rows = [host("sw1.lab.example", "new", note="new"), host("sw1.corp.example", "new", note="new")]
    with pytest.raises(PlanRefusedError):
        await team.plan("sheet", rows, mapping)
    run = await team.plan("sheet", rows, mapping, continue_on_error=True)
    assert is_settled(run)
    (problem,) = run.findings
    assert (problem.count, problem.held_back) == (2, 2)
    assert "LabHost 'sw1.lab.example' (hosts row 1) matches LabHost 'sw1'" in problem.message
    assert sum("sheet" in owned.claims for owned in before.values()) == 2


async def test_row_that_is_skipped_with_its_host_still_contradicts_another_row(team: AssetTeam) -> None:
    ports = enrich(
        "LabPort", ["host", "name"], mapped("host", reference="LabHost"), PORT_NAME, mapped("note"), endpoint="ports"
    )
    rows: dict[str, Rows] = {
        "hosts": [{"name": "sw1", "note": "a"}, {"name": "SW1", "note": "b"}],
        "ports": [{"host": name, "name": "Gi0/1", "note": name} for name in ("sw1", "sw1.corp.example")],
    }
    run = await team.plan("sheet", rows, [HOSTS, ports], continue_on_error=True)
    assert is_settled(run)


async def test_row_that_fits_two_objects_writes_and_releases_nothing(team: AssetTeam) -> None:
    await team.sync_sheet({"name": "SW1", "note": "old"})
    team.lab.pipeline.add("LabHost", name="sw1.lab.example", model="m")
    run = await team.plan("sheet", [{"name": "SW1", "note": "new"}], [HOSTS], continue_on_error=True)
    assert is_settled(run)
    assert "matches 2 objects" in run.findings[0].message


async def test_repeated_rows_and_rows_of_several_tables_are_merged(team: AssetTeam) -> None:
    serials = enrich("LabHost", ["name"], HOSTNAME, mapped("serial"), mapped("note"), endpoint="serials")
    rows: dict[str, Rows] = {
        "hosts": [{"name": "sw1", "mtu": 9000, "note": None}, {"name": "SW1.corp.example", "mtu": 9000, "note": None}],
        "serials": [{"name": "SW1", "serial": "A1", "note": "n"}],
    }
    await team.sync("sheet", rows, [HOSTS, serials])
    assert (await team.get_state("sw1")).claims["sheet"].values == {"mtu": 9000, "serial": "A1", "note": "n"}
    rows["hosts"] = [{"name": "sw1", "serial": "other"}]
    with pytest.raises(PlanRefusedError) as caught:
        await team.plan("sheet", rows, [HOSTS, serials])
    assert "The rows differ in serial." in caught.value.findings[0].message


@pytest.mark.parametrize("invalid", [{"name": "sw1", "mtu": "many"}, {"name": 1.5}], ids=["value", "identifier"])
async def test_invalid_row_releases_nothing(team: AssetTeam, invalid: dict[str, Any]) -> None:
    await team.sync_sheet({"name": "sw1", "note": "old"})
    run = await team.plan("sheet", [invalid], [HOSTS], continue_on_error=True)
    assert is_settled(run)
    assert len(run.findings) == 1


@pytest.mark.long
async def test_export_that_matches_nothing_any_more_is_held(team: AssetTeam) -> None:
    names = [f"sw{number}" for number in range(1, 7)]
    await team.sync_netbox(*names)
    await team.sync_sheet(*({"name": name, "serial": name} for name in names))
    run = await team.plan("sheet", [{"host": name, "serial": name} for name in names], [HOSTS])
    assert [hold.cause for hold in run.holds] == ["mass_delete"]


@pytest.mark.long
async def test_renamed_column_is_held_even_if_it_was_only_half_filled(team: AssetTeam) -> None:
    names = [f"sw{number}" for number in range(1, 11)]
    serials = {name: f"F-{name}" for name in names[:5]}
    await team.sync_netbox(*names)
    await team.sync_sheet(*({"name": name, "serial": serials.get(name, ""), "note": "leased"} for name in names))

    renamed = [{"name": name, "Serial No.": serials.get(name, ""), "note": "leased"} for name in names]
    run = await team.plan("sheet", renamed, [HOSTS])
    assert [hold.reason for hold in run.holds] == ["5 of 5 LabHost.serial values are missing from the source"]
    assert await team.lab.apply(run) is ExitCode.APPROVAL_MISSING
    await team.sync_netbox(*names)
    assert team.read("serial") == dict.fromkeys(names) | serials
    assert (await team.get_state("sw1")).owners["serial"] == "sheet"


@pytest.mark.long
@pytest.mark.parametrize("had_lost_before", [False, True])
async def test_losing_value_is_not_new_when_its_entry_returns(team: AssetTeam, had_lost_before: bool) -> None:
    if had_lost_before:
        await team.sync("scanner", [{"name": "sw1", "serial": "F1"}], [HOSTS])
    await team.sync_sheet({"name": "sw1", "serial": "typo"}, {"name": "sw2", "serial": "F2"})
    await team.sync_sheet(mapping=[enrich("LabTag", ["name"], mapped("name"))])
    state = await team.get_state("sw2")
    assert (state.sources_blocking_delete, state.owners.get("serial")) == (["netbox"], None)
    await team.sync("scanner", [{"name": "sw1", "serial": "F1"}], [HOSTS])
    await team.sync("scanner", [{"name": "sw1"}], [HOSTS])

    await team.sync_sheet({"name": "sw1", "serial": "typo"})
    assert team.read("serial")["sw1"] == "F1"
    await team.sync_sheet({"name": "sw1", "serial": "F9"})
    assert team.read("serial")["sw1"] == "F9"


async def test_removed_entry_has_no_row_in_the_view_of_claims(team: AssetTeam) -> None:
    await team.sync_sheet({"name": "sw1", "serial": "F1"})
    await team.sync_sheet(mapping=[enrich("LabTag", ["name"], mapped("name"))])

    connection = await asyncpg.connect(get_shared_dsns()["reader"])
    try:
        rows = await connection.fetch("select source from ledger.claim where node_id = $1", team.lab.find("sw1").id)
    finally:
        await connection.close()
    assert [row["source"] for row in rows] == ["netbox"]


# Deletes


@pytest.mark.long
async def test_claims_on_an_object_its_children_and_its_referrers_block_no_delete(team: AssetTeam) -> None:
    team.lab.pipeline.add("LabLease", name="l1")
    leases = enrich("LabLease", ["name"], mapped("name"), mapped("port", reference="LabPort"), endpoint="leases")
    rows: dict[str, Rows] = {
        "hosts": [host("sw1", "n", note="n")],
        "leases": [{"name": "l1", "port": "sw1__GigabitEthernet0/1"}],
    }
    await team.sync("sheet", rows, [HOSTS, PORTS, leases])
    assert team.lab.get_peers("l1", "port") == {"GigabitEthernet0/1"}
    await team.sync_netbox(None, "sw2", "sw3", prune=True)
    assert sorted(team.read("name")) == ["sw2", "sw3"]
    run = await team.sync("sheet", rows["hosts"], [HOSTS, PORTS])
    assert (run.findings, run.omissions.unmatched_rows) == ((), 2)


@pytest.mark.long
async def test_entry_that_becomes_update_only_stops_keeping_objects_without_a_hold(team: AssetTeam) -> None:
    names = [f"sw{number}" for number in range(1, 8)]
    await team.sync_netbox(*names)
    rows = [{"name": name, "note": "n"} for name in names]
    ordinary = [entry("LabHost", "hosts", ["name"], mapped("name"), mapped("note"))]
    await team.sync("sheet", rows, ordinary)
    await team.sync_netbox(None, "core2", *names[2:], prune=True)
    assert "sw1" in team.read("name")  # The old claim keeps its meaning.

    run = await team.sync("sheet", rows, ordinary, config={"diffsync_flags": ["SKIP_UNMATCHED_SRC"]})
    assert (operations(run), run.omissions.unmatched_rows) == ([], 0)
    await team.sync_netbox(None, "core2", *names[2:], prune=True)
    assert "sw1" not in team.read("name")


# A name that passes to another object

REPLACED = ("sw1-old", "sw2", "sw3", "sw1")


def list_held(plan: Plan) -> list[tuple[str, str | None]]:
    """Return the kind and the hold of each write that waits."""
    assert plan.held_part is not None
    writes = read_saved_plan(plan.held_part.run_dir).artifact.content.writes
    return sorted((change.kind, change.hold_cause) for change in writes)


@pytest.mark.long
async def test_unchanged_row_stays_with_its_device_and_its_ports(team: AssetTeam) -> None:
    row, mapping = host("SW1", "uplink", serial="F1", note=""), [HOSTS, PORTS]
    await team.sync_sheet(row, mapping=mapping)
    await team.sync_netbox("sw1-old", "sw2", "sw3")
    assert is_settled(await team.plan("sheet", [row], mapping))
    await team.sync_netbox(*REPLACED)
    plan = await team.plan("sheet", [row], mapping)
    assert is_settled(plan)
    assert any("old name in 1 row" in text and "'sw1-old'" in text for text in plan.warnings)

    copies_port = await team.plan("sheet", [row | {"serial": "F9"}], mapping)
    assert list_held(copies_port) == [("LabPort", "reassigned_ids")]
    copies_serial = await team.plan("sheet", [host("SW1", "new", serial="F1", note="new")], mapping)
    assert list_held(copies_serial) == [("LabHost", "reassigned_ids"), ("LabPort", None)]
    assert copies_serial.held_part is copies_serial  # Not even a claim changes before the decision.
    displaced = await team.plan("sheet", [row, row | {"name": "sw1-old"}], mapping)
    assert list_held(displaced) == [("LabHost", "reassigned_ids"), ("LabPort", "reassigned_ids")]


@pytest.mark.long
async def test_old_value_is_held_if_it_returns_after_the_row_has_moved_without_it(team: AssetTeam) -> None:
    rows = [{"name": "SW1", "serial": "F1"}, {"name": "SW2", "serial": "F2"}]
    await team.sync_sheet(*rows)
    await team.sync_netbox(*REPLACED)
    await team.sync_netbox("sw1-old", "sw2-old", "sw3", "sw1", "sw2")
    await team.sync_sheet({"name": "SW1", "serial": ""}, {"name": "SW2", "note": "new"})
    assert list_held(await team.plan("sheet", rows, [HOSTS])) == [("LabHost", "reassigned_ids")] * 2


@pytest.mark.long
async def test_old_value_is_held_after_a_blank_row_has_taken_its_device(team: AssetTeam) -> None:
    row, blank_row = {"name": "SW1", "serial": "F1"}, {"name": "sw1-old", "serial": ""}
    await team.sync_sheet(row)
    await team.sync_netbox("sw1-old", "sw2", "sw3")
    await team.sync_sheet(row, blank_row)
    await team.sync_netbox(*REPLACED)
    for spelling in ("SW1", "sw1.corp.example"):
        plan = await team.plan("sheet", [row | {"name": spelling}, blank_row], [HOSTS])
        assert list_held(plan) == [("LabHost", "reassigned_ids")]

    for serial in ("F9", "", "F1"):  # Once the row has had another value, the old one is a change.
        await team.sync_sheet(row | {"serial": serial}, blank_row)
    assert team.read("serial")["sw1"] == "F1"


@pytest.mark.long
async def test_old_value_is_held_if_another_source_has_kept_it_off_the_new_device(team: AssetTeam) -> None:
    await team.sync_sheet({"name": "sw1", "serial": "F1"})
    await team.sync_netbox(*REPLACED)
    await team.sync("scanner", [{"name": "sw1", "serial": "F9"}], [HOSTS])
    row = {"name": "sw1", "serial": "F1", "note": "new"}
    await team.sync_sheet(row)
    await team.sync("scanner", [{"name": "sw1", "serial": ""}], [HOSTS])
    assert list_held(await team.plan("sheet", [row], [HOSTS])) == [("LabHost", "reassigned_ids")]


@pytest.mark.long
@pytest.mark.parametrize("moves_without_them", [False, True])
async def test_links_that_are_claimed_on_their_peers_are_held_once_the_old_device_is_deleted(
    team: AssetTeam, moves_without_them: bool
) -> None:
    def build_row(*addresses: str) -> dict[str, Any]:
        return {"name": "sw1", "ports": [{"name": "Gi0/1", "leases": list(addresses)}]}

    await team.sync("ipam", [{"name": "ip1"}, {"name": "ip2"}], [entry("LabLease", "hosts", ["name"], mapped("name"))])
    leases = mapped("leases", reference="LabLease")
    mapping = [HOSTS, enrich("LabPort", ["host", "name"], NESTED_HOST, PORT_NAME, leases, for_each="ports")]
    await team.sync_sheet(build_row("ip1"), mapping=mapping)
    await team.sync_netbox(*REPLACED)
    if moves_without_them:
        await team.sync_sheet(build_row(), mapping=mapping)
    store, branch = team.lab.pipeline.sandbox.store, team.lab.pipeline.branch
    [old] = [node for node in store.branches[branch].iter_nodes("LabHost") if node.values["name"] == "sw1-old"]
    store.delete(old.id, branch=branch)

    assert list_held(await team.plan("sheet", [build_row("ip1")], mapping)) == [("LabPort", "reassigned_ids")]
    await team.sync_sheet(build_row("ip2"), mapping=mapping)
    assert team.lab.get_peers("ip2", "port") == {"GigabitEthernet0/1"}


@pytest.mark.long
async def test_value_that_was_only_requested_is_held_until_the_row_has_had_another(team: AssetTeam) -> None:
    for row in ({"name": "SW1", "serial": "F1"}, {"name": "SW1", "note": "no serial this time"}):
        await team.lab.pipeline.request_approval(await team.plan("sheet", [row], [HOSTS]))
    await team.sync_netbox(*REPLACED)
    # What the old device's own row asks for neither hides the former value, nor counts as one.
    old_row = {"name": "sw1-old", "serial": "F9"}
    await team.lab.pipeline.request_approval(await team.plan("sheet", [old_row], [HOSTS]))
    plan = await team.plan("sheet", [{"name": "SW1", "serial": "F1"}], [HOSTS])
    assert list_held(plan) == [("LabHost", "reassigned_ids")]

    for serial in ("F9", "", "F1"):
        await team.sync_sheet({"name": "SW1", "serial": serial})
    assert team.read("serial")["sw1"] == "F1"


@pytest.mark.parametrize(
    ("address_exists", "is_port_claimed"), [("before", True), ("since", False), ("not yet", False)]
)
async def test_address_that_was_only_requested_is_held_for_the_next_port(
    team: AssetTeam, address_exists: str, is_port_claimed: bool
) -> None:
    addresses = entry("LabLease", "leases", ["name"], mapped("name"))
    leases = mapped("leases", reference="LabLease")
    ports = enrich("LabPort", ["host", "name"], NESTED_HOST, PORT_NAME, leases, for_each="ports")

    async def plan(address: str) -> Plan:
        tables: dict[str, Rows] = {
            "hosts": [{"name": "sw1", "ports": [{"name": "Gi0/1", "leases": [address]}]}],
            "leases": [{"name": address}],
        }
        return await team.plan("sheet", tables, [addresses, HOSTS, ports])

    if is_port_claimed:  # The request then changes only the claim on the address.
        await team.sync_sheet({"name": "sw1", "ports": [{"name": "Gi0/1", "leases": []}]}, mapping=[HOSTS, ports])
    if address_exists == "before":
        team.lab.pipeline.add("LabLease", name="ip1")
    await team.lab.pipeline.request_approval(await plan("ip1"))
    if address_exists == "since":
        team.lab.pipeline.add("LabLease", name="ip1")
    await team.sync_netbox(*REPLACED)

    assert ("LabPort", "reassigned_ids") in list_held(await plan("ip1"))
    assert (await plan("ip2")).held_part is None


@pytest.mark.long
async def test_history_is_read_only_for_the_first_value_of_a_row(team: AssetTeam) -> None:
    await team.sync_sheet({"name": "sw1", "serial": "F1"})
    look_up = mock.AsyncMock(return_value=[])
    await team.sync_netbox("sw1", "sw2", "sw3", "sw4", list_former_values=look_up)
    await team.sync_sheet({"name": "sw1", "serial": "F2"}, list_former_values=look_up)
    look_up.assert_not_awaited()
    await team.sync_sheet({"name": "sw1", "serial": "F2", "note": "first"}, list_former_values=look_up)
    look_up.assert_awaited_once()


async def test_swapped_names_move_no_value_unasked(team: AssetTeam) -> None:
    first, second = {"name": "sw1", "note": "first"}, {"name": "sw2", "note": "second"}
    await team.sync_sheet(first, second)
    for old, new in (("sw1", "spare"), ("sw2", "sw1"), ("spare", "sw2")):
        team.lab.edit(old, name=new)
    assert is_settled(await team.plan("sheet", [first, second], [HOSTS]))
    half_updated = await team.plan("sheet", [first | {"note": "second"}, second], [HOSTS])
    assert list_held(half_updated) == [("LabHost", "reassigned_ids")]
    updated = await team.sync_sheet(first | {"note": "second"}, second | {"note": "first"})
    assert updated.operations_count == 0


@pytest.mark.long
async def test_port_decides_for_itself_if_its_host_has_no_values(team: AssetTeam) -> None:
    mapping = [HOSTS, PORTS]
    await team.sync_sheet(host("sw1", "old"), mapping=mapping)
    await team.sync_netbox(*REPLACED)
    assert (await team.sync_sheet(host("sw1", "old"), mapping=mapping)).operations_count == 0
    await team.sync_sheet(host("sw1", "new"), mapping=mapping)
    assert team.read("note", "LabPort") == {"sw1-old": "old", "sw1": "new", "sw2": None, "sw3": None}


@pytest.mark.long
async def test_links_stay_with_their_device_while_another_table_moves(team: AssetTeam) -> None:
    await team.lab.sync("tags", {"Tag": {"leased": {}, "core": {}}})
    mapping = [HOSTS, enrich("LabHost", ["name"], HOSTNAME, mapped("tags", reference="LabTag"), endpoint="tagged")]
    tables: dict[str, Rows] = {
        "hosts": [{"name": "sw1", "serial": "F1"}],
        "tagged": [{"name": "sw1", "tags": ["leased"]}],
    }
    await team.sync("sheet", tables, mapping)
    await team.sync_netbox(*REPLACED)
    tables["hosts"] = [{"name": "sw1", "serial": "F9"}]
    await team.sync("sheet", tables, mapping)
    assert (team.read("serial")["sw1"], team.lab.get_peers("sw1", "tags")) == ("F9", set())
    tables["tagged"] = [{"name": "sw1", "tags": ["leased", "core"]}]
    assert list_held(await team.plan("sheet", tables, mapping)) == [("LabHost", "reassigned_ids")]


@pytest.mark.long
async def test_row_that_was_missing_during_a_replacement_returns_to_its_device(team: AssetTeam) -> None:
    row, other, mapping = host("sw1", "uplink", serial="F1"), host("sw2", "other"), [HOSTS, PORTS]
    await team.sync_sheet(row, other, mapping=mapping)
    await team.sync_netbox(*REPLACED)
    await team.sync_sheet(other, mapping=mapping)
    assert (await team.sync_sheet(row, other, mapping=mapping)).operations_count == 0
