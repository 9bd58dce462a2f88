"""FF15: addresses are compared, looked up and written in the destination's normal form."""

from __future__ import annotations

from typing import Any

import pytest

from ledger.core.exit_codes import ExitCode
from ledger.infrahub.errors import PeerNotFoundError
from producers.errors import PlanRefusedError
from tests.support.harness.pipeline import Pipeline, names
from tests.support.plans.operations import create, one
from tests.support.plans.planning import Rows, entry, mapped

HOSTS = entry("LabHost", "hosts", ["address"], mapped("address"), mapped("notes"))
PLUGS = entry("LabPlug", "plugs", ["name"], mapped("name"), mapped("host", "host", "LabHost"))
DEVICES = entry(
    "LabDevice",
    "devices",
    ["name"],
    *map(mapped, ("name", "address", "network", "mac")),
    {"name": "site", "static": "dc1", "reference": "LabSite"},
)

HOST_SPELLINGS = {
    "10.0.0.1/32": ["10.0.0.1", "10.0.0.1/32", "10.0.0.1/255.255.255.255"],
    "10.0.0.5/24": ["10.0.0.5/24", "10.0.0.5/255.255.255.0"],
    "2001:db8::1/128": ["2001:DB8::1", "2001:db8:0:0:0:0:0:1", "2001:0DB8::0001/128"],
    "fe80::1/128": ["fe80::1%eth0", "FE80::1"],
    "::ffff:a00:1/128": ["::ffff:10.0.0.1", "::FFFF:0a00:0001"],
}
MAC_SPELLINGS = ["00:11:22:aa:bb:cc", "00-11-22-AA-BB-CC", "0011.22aa.bbcc", "001122AABBCC", "0:11:22:aa:bb:cc"]


@pytest.mark.rules("P70", "P80", "H30", "H32")
async def test_ff15_planner_matches_any_address_notation(lab: Pipeline) -> None:
    ids = {address: lab.add("LabHost", address=address) for address in HOST_SPELLINGS}
    plugs: list[dict[str, Any]] = []
    for index in range(max(map(len, HOST_SPELLINGS.values()))):
        variants = {address: spellings[index % len(spellings)] for address, spellings in HOST_SPELLINGS.items()}
        plugs += [{"id": f"{a} {index}", "name": f"{a} {index}", "host": {"id": a}} for a in variants]
        rows: Rows = {"hosts": [{"id": a, "address": text} for a, text in variants.items()], "plugs": plugs}
        planned = await lab.converge(rows, [HOSTS, PLUGS])
        assert {operation.kind for operation in planned} == {"LabPlug"}
        assert len(planned) == len(ids)
    host_ids = {entry.data["name"]["value"]: entry.data["host"]["id"] for entry in lab.mutations()}
    assert host_ids == {plug["name"]: ids[plug["host"]["id"]] for plug in plugs}
    assert lab.count("LabHost") == len(ids)


@pytest.mark.rules("P70", "P77", "P80")
async def test_ff15_writer_resolves_any_address_notation(lab: Pipeline) -> None:
    stored = {lab.add("LabHost", address=address): address for address in HOST_SPELLINGS}
    plugs = [
        create("LabPlug", {"name": spelling}, {"name": spelling}, one("host", "LabHost", address=spelling))
        for spellings in HOST_SPELLINGS.values()
        for spelling in spellings
    ]
    # This also holds for an object created in the same run.
    new_host = create("LabHost", {"address": "192.0.2.1"}, {"address": "192.0.2.1"})
    plugs.append(create("LabPlug", {"name": "own"}, {"name": "own"}, one("host", "LabHost", address="192.0.2.1/32")))
    assert (await lab.apply(lab.hand_made(new_host, *plugs))).exit_code is ExitCode.DONE
    host_ids = {entry.data["name"]["value"]: entry.data["host"]["id"] for entry in lab.mutations()[1:]}
    for address, spellings in HOST_SPELLINGS.items():
        assert {stored[host_ids[spelling]] for spelling in spellings} == {address}
    assert lab.count("LabHost") == len(HOST_SPELLINGS) + 1


@pytest.mark.rules("H30", "H32")
async def test_ff15_macs_and_networks_are_normalised(lab: Pipeline) -> None:
    lab.add("LabSite", name="dc1")
    variants: list[tuple[str, str, str]] = [("mac", text, "00:11:22:AA:BB:CC") for text in MAC_SPELLINGS]
    variants += [("network", text, "10.0.0.0/24") for text in ("10.0.0.0/24", "10.0.0.0/255.255.255.0")]
    variants += [("network", text, "2001:db8::/32") for text in ("2001:DB8::/32", "2001:0db8:0::/32")]
    rows: Rows = {"devices": [{"id": n, "name": str(n), field: text} for n, (field, text, _) in enumerate(variants)]}
    await lab.converge(rows, [DEVICES])
    for number, (field, _, stored) in enumerate(variants):
        assert lab.values("LabDevice", name=str(number))[field] == stored
        assert lab.mutations()[number] is not None
    sent = {entry.data["name"]["value"]: entry.data for entry in lab.mutations()}
    assert all(sent[str(n)][field]["value"] == stored for n, (field, _, stored) in enumerate(variants))


@pytest.mark.rules("G11")
async def test_ff15_invalid_address_error_names_object_and_field(lab: Pipeline) -> None:
    lab.add("LabSite", name="dc1")
    invalid = [
        ("network", "10.0.0.5/24"),
        ("network", "2001:db8::1/64"),
        ("address", "010.0.0.1"),
        ("address", "10.0.0.1/33"),
        ("address", " 10.0.0.1"),
        ("address", "10.0.0"),
        ("mac", "00:11:22:aa:bb"),
        ("mac", "00:11:22:aa:bb:cg"),
        ("mac", "00:11:22:aa:bb:cc\n"),
    ]
    rows: Rows = {"devices": [{"id": n, "name": str(n), field: text} for n, (field, text) in enumerate(invalid)]}
    with pytest.raises(PlanRefusedError) as caught:
        await lab.plan(rows, [DEVICES])
    assert caught.value.exit_code is ExitCode.REFUSED
    assert names(caught.value) == ["SchemaMismatchError"] * len(invalid)
    for number, (field, _) in enumerate(invalid):
        assert any(f'LabDevice(name="{number}")' in f.checked and field in f.checked for f in caught.value.findings)
    assert lab.saved_plans() == []


@pytest.mark.rules("P80", "P83", "P132", "G5")
@pytest.mark.parametrize("spelling", ["010.0.0.1", "10.0.0.1/33", "host.example", "10.0.0.1 "])
async def test_ff15_invalid_peer_address_fails_without_writing(lab: Pipeline, spelling: str) -> None:
    lab.add("LabHost", address="10.0.0.1/32")
    plug = create("LabPlug", {"name": "p"}, {"name": "p"}, one("host", "LabHost", address=spelling))
    outcome = await lab.apply(lab.hand_made(plug))
    assert outcome.exit_code is ExitCode.STOPPED_UNWRITTEN
    (failed,) = lab.events("operation.failed")
    assert (failed["error"], failed["wrote"]) == ("PeerNotFoundError", False)
    assert plug.operation_id in failed["message"]
    with pytest.raises(PeerNotFoundError):
        await lab.write_alone(plug)
    assert (lab.mutations(), lab.count("LabHost")) == ([], 1)


@pytest.mark.rules("P61", "P70")
async def test_ff15_address_collision_reports_both_notations(lab: Pipeline) -> None:
    rows: Rows = {"hosts": [{"id": 1, "address": "10.0.0.1"}, {"id": 2, "address": "10.0.0.1/32"}]}
    with pytest.raises(PlanRefusedError) as caught:
        await lab.plan(rows, [HOSTS])
    assert names(caught.value) == ["DestinationIdentityCollisionError"] * 2
    assert all('address given as str "10.0.0.1"' in str(finding) for finding in caught.value.findings)
    assert all('address given as str "10.0.0.1/32"' in str(finding) for finding in caught.value.findings)
