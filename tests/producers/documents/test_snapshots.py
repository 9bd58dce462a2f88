"""Snapshots and objects without a key, with the real compiler and writer."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from ledger.core.exit_codes import ExitCode
from ledger.events.commit import Policy
from producers.documents.parser import parse_document
from producers.documents.planning import make_document_plan
from producers.documents.reader import DocumentFile
from producers.documents.snapshot import Snapshot, take_snapshot
from producers.errors import InvalidRowError
from producers.planner.request import LedgerState, PlanOptions, PlanRequest
from producers.planner.result import Plan
from scripts.paths import ROOT
from scripts.servers.sandbox.faults import FaultAnswer, FaultRule
from tests.support.harness.lab import SCHEMA, Lab, is_settled
from tests.support.harness.pipeline import Pipeline, open_branch
from tests.support.plans.planning import CLOCK
from tests.support.plans.sandbox_schema import attribute, kind, relationship
from tests.support.servers.sandbox import RunningSandbox


def upsert(kind: str, **entries: dict[str, Any]) -> str:
    return json.dumps({"@type": "upsert", "object": kind, "value": entries}) + "\n"


NETWORK = "".join(
    [
        upsert("LocationRegion", eu={"slug": "eu", "name": "Europe"}),
        upsert("LocationSite", ams={"name": "ams", "parent": "#eu", "description": "#not a reference"}),
        upsert("OrganizationManufacturer", acme={"name": "Äcme"}),
        upsert("DcimDeviceType", type={"name": "x1", "manufacturer": "#acme"}),
        upsert("DcimDevice", sw={"name": "sw", "device_type": "#type", "location": "#ams", "primary_address": "#ip"}),
        upsert("InterfacePhysical", **{f"e{n}": {"device": "#sw", "name": f"e{n}"} for n in range(4)}),
        upsert("IpamVLANGroup", group={"name": "campus"}),
        upsert("IpamVLAN", vlan={"name": "users", "vlan_id": 10, "vlan_group": "#group"}),
        upsert("IpamPrefix", net={"prefix": "10.0.0.0/24", "vlan": "#vlan", "site": "#ams"}),
        upsert("IpamIPAddress", ip={"address": "10.0.0.1/24", "interface": "#e0"}),
        upsert("DcimCable", a={"terminations": ["#e0", "#e1"]}, b={"terminations": ["#e2", "#e3"]}).replace(
            "upsert", "create"
        ),
    ]
)


@pytest.fixture(scope="module")
def server() -> Iterator[RunningSandbox]:
    schema = json.loads((ROOT / "examples/data/schema-api.json").read_bytes())
    attributes = [attribute("user"), attribute("secret", "Password")]
    schema["nodes"].append(kind("Login", attributes, [relationship("next", "LabLogin", "next", direction="outbound")]))
    owner = relationship("owner", "LabParty", "owner", direction="outbound", optional=False)
    team = kind("Team", [attribute("name")], [owner], constraints=[["owner", "name__value"]], generics=["LabParty"])
    schema["nodes"] += [team, kind("Person", [attribute("name")], generics=["LabParty"])]
    details = [attribute("name"), attribute("access", optional=False), attribute("note")]
    schema["nodes"].append(kind("Console", details, hfid=["name__value"]))
    schema["nodes"].append(kind("Locker", [attribute("name"), attribute("note")]))
    schema["nodes"].append(kind("Desk", [attribute("name")], [relationship("console", "LabConsole", "console")]))
    schema["generics"].append({**kind("Party", []), "used_by": ["LabPerson", "LabTeam"]})
    with RunningSandbox(schema, token="snapshot-token") as running:
        yield running


@pytest.fixture
def pipeline(server: RunningSandbox, tmp_path: Path) -> Pipeline:
    return open_branch(server, tmp_path)


@pytest.fixture
def lab(tmp_path: Path) -> Iterator[Lab]:
    with RunningSandbox(SCHEMA, token="snapshot-token") as sandbox:
        yield Lab(open_branch(sandbox, tmp_path))


async def plan(pipeline: Pipeline, text: str) -> Plan:
    ledger = LedgerState(ownership=await pipeline.read_ownership())
    async with pipeline.open_reader() as reader:
        document = parse_document([DocumentFile("doc.ndjson", text.encode())], await reader.schema())
        return await make_document_plan(
            document,
            PlanRequest(reader, pipeline.root, PlanOptions(prune=True), ledger=ledger, clock=CLOCK),
            name="doc",
        )


async def sync(pipeline: Pipeline, text: str) -> Plan:
    run, policy = await plan(pipeline, text), Policy(on_unknown="converge", allow_deletes=True)
    outcome = await pipeline.apply(run, policy=policy, ledger_position=len(pipeline.log))
    assert outcome.exit_code is ExitCode.DONE, pipeline.log[-2:]
    return run


async def snapshot(pipeline: Pipeline, *kinds: str) -> Snapshot:
    async with pipeline.open_reader() as reader:
        return await take_snapshot(reader, kinds)


@pytest.mark.slow
@pytest.mark.rules("S4", "S13", "S69", "S76")
async def test_snapshot_restores_equal_content_and_deletes_nothing(pipeline: Pipeline) -> None:
    await sync(pipeline, NETWORK)
    text, copy = (await snapshot(pipeline)).text, open_branch(pipeline.sandbox, pipeline.folder)
    operations = {item["object"]: item for item in map(json.loads, text.splitlines())}
    assert {item["@type"] for item in operations.values()} == {"upsert"}
    assert operations["InterfacePhysical"]["matchOn"] == ["device", "name"]
    assert operations["DcimCable"]["matchOn"] == ["terminations"]
    assert '"enabled":null' in text, "a default must not become the object's own value"

    await sync(copy, text)
    assert copy.content() == pipeline.content()
    assert (await snapshot(copy)).text == text
    assert is_settled(await plan(copy, text))

    edit = upsert("DcimDevice", sw={"name": "sw", "location": "#lon", "serial": "new"})
    await sync(copy, upsert("LocationSite", lon={"name": "lon"}) + edit)
    counts = (await sync(copy, text)).counts
    assert (counts["create"], counts["update"], counts["remove"]) == (0, 1, 0)
    assert set((await snapshot(copy)).text.splitlines()) > set(text.splitlines())


@pytest.mark.slow
async def test_partial_snapshot_refers_to_peers_of_other_kinds(pipeline: Pipeline) -> None:
    await sync(pipeline, NETWORK)
    text = (await snapshot(pipeline, "BuiltinIPPrefix", "DcimCable")).text
    assert [json.loads(line)["object"] for line in text.splitlines()] == [
        "DcimCable",
        "DcimCable",
        "IpamPrefix",
        "IpamVLAN",
    ]
    assert '{"hfid":["sw","e0"],"kind":"InterfacePhysical"}' in text
    assert (await plan(pipeline, text)).counts["none"] == 4


@pytest.mark.slow
async def test_snapshot_lists_what_it_cannot_restore(pipeline: Pipeline) -> None:
    await sync(pipeline, upsert("LabLogin", a={"user": "a", "next": "#b"}, b={"user": "b", "next": "#a"}))
    for _ in range(2):
        pipeline.add("LabLogin", user="twin", secret="hunter2")
    result, copy = await snapshot(pipeline, "LabLogin"), open_branch(pipeline.sandbox, pipeline.folder)
    assert "hunter2" not in repr(result)
    assert result.not_restorable[0] == "LabLogin.secret (a password)"
    assert result.not_restorable[1].startswith("1 of the 2 indistinguishable objects #LabLogin-twin-")
    await sync(copy, result.text)
    assert (await snapshot(copy, "LabLogin")).text == result.text


async def test_snapshot_names_objects_whose_keys_form_a_cycle(pipeline: Pipeline) -> None:
    first = pipeline.add("LabTeam", name="a", owner=pipeline.add("LabPerson", name="founder"))
    second = pipeline.add("LabTeam", name="b", owner=first)
    pipeline.sandbox.store.update(first, {"owner": second}, branch=pipeline.branch)
    with pytest.raises(InvalidRowError, match="refer to each other in a cycle") as caught:
        await snapshot(pipeline, "LabTeam")
    assert first in caught.value.message
    assert second in caught.value.message


@pytest.mark.slow
@pytest.mark.rules("G3")
async def test_keyless_object_is_created_once_and_can_be_created_again(lab: Lab) -> None:
    pipeline, text = lab.pipeline, upsert("LabNote", note={"name": "memo"})
    assert (await plan(pipeline, text)).manifest.plan_checksum == (await plan(pipeline, text)).manifest.plan_checksum
    pipeline.sandbox.faults.add(FaultRule(answer=FaultAnswer.DROP, branch=pipeline.branch))
    await sync(pipeline, text)
    assert pipeline.operation_events() == ["operation.unknown", "operation.applied"]
    first = lab.find("memo").id

    await sync(pipeline, json.dumps({"@type": "update", "object": "LabNote", "id": first, "value": {"name": "old"}}))
    assert lab.find("old").id == first
    await sync(pipeline, '{"@type":"destroy","object":"LabNote"}\n' + text)
    assert pipeline.count("LabNote") == 1
    assert lab.find("memo").id != first


async def test_resumed_run_finds_keyless_peer(lab: Lab) -> None:
    pipeline = lab.pipeline
    text = upsert("LabNote", note={"name": "memo"}) + upsert("LabHost", host={"name": "h", "tags": ["#note"]})
    pipeline.sandbox.faults.add(FaultRule(answer=FaultAnswer.DROP, write=False, kind="LabHost", branch=pipeline.branch))
    run = await plan(pipeline, text)
    assert await lab.apply(run) is ExitCode.STOPPED_MAYBE_WRITTEN
    await pipeline.resume(run.run_id)
    assert lab.get_peers("h", "tags") == {"memo"}
    assert is_settled(await plan(pipeline, text))


PASSWORD = "Vx7-made-up-41"
TYPED = f"password: {PASSWORD}"


@pytest.mark.rules("G12")
@pytest.mark.parametrize(
    ("kind_name", "field", "objects"),
    [
        pytest.param("LabConsole", "access", [{"name": "c1", "access": TYPED}], id="mandatory"),
        pytest.param("LabConsole", "name", [{"name": TYPED, "access": "ssh"}], id="key"),
        pytest.param("LabLogin", "user", [{"user": TYPED}, {"user": f"{TYPED}-b"}], id="only difference"),
    ],
)
async def test_snapshot_is_refused_if_its_restore_needs_a_typed_password(
    pipeline: Pipeline, kind_name: str, field: str, objects: list[dict[str, str]]
) -> None:
    node_ids = [pipeline.add(kind_name, **values) for values in objects]

    with pytest.raises(InvalidRowError) as caught:
        await snapshot(pipeline, kind_name)

    for node_id in node_ids:
        assert f"{kind_name}.{field} of {node_id}" in caught.value.message
    assert PASSWORD not in repr(caught.value.findings)


@pytest.mark.rules("G12")
async def test_partial_snapshot_does_not_refer_to_a_peer_by_a_typed_password(pipeline: Pipeline) -> None:
    console = pipeline.add("LabConsole", name=TYPED, access="ssh")
    pipeline.add("LabDesk", name="d1", console=console)

    with pytest.raises(InvalidRowError, match=f"LabConsole.name of {console}"):
        await snapshot(pipeline, "LabDesk")


async def test_keyless_objects_need_no_typed_password_if_their_names_differ(pipeline: Pipeline) -> None:
    pipeline.add("LabLocker", name="l1", note=TYPED)
    pipeline.add("LabLocker", name="l2")

    result = await snapshot(pipeline, "LabLocker")

    assert PASSWORD not in result.text
    assert (await plan(pipeline, result.text)).counts["none"] == 2


async def test_typed_password_in_another_field_of_a_peer_does_not_stop_a_partial_snapshot(pipeline: Pipeline) -> None:
    pipeline.add("LabDesk", name="d1", console=pipeline.add("LabConsole", name="c1", access=TYPED))

    result = await snapshot(pipeline, "LabDesk")

    assert '{"hfid":["c1"],"kind":"LabConsole"}' in result.text


@pytest.mark.slow
async def test_snapshot_restores_an_object_without_the_typed_password_in_its_optional_field(pipeline: Pipeline) -> None:
    pipeline.add("LabConsole", name="c1", access="ssh", note=TYPED)
    copy = open_branch(pipeline.sandbox, pipeline.folder)

    await sync(copy, (await snapshot(pipeline, "LabConsole")).text)

    assert copy.values("LabConsole", name="c1")["access"] == "ssh"
    assert copy.values("LabConsole", name="c1").get("note") is None
