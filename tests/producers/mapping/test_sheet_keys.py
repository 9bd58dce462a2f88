"""The keys that replace expressions: ``na_values``, ``values``, and a reference with several columns."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from ledger.core.errors import ConfigurationError
from ledger.core.exit_codes import ExitCode
from ledger.core.schema import Attribute
from producers.config.yaml_loader import parse_yaml
from producers.errors import PlanRefusedError
from producers.planner.extract.cells import convert_value
from producers.planner.extract.mapping import FieldMapping, Translation
from producers.planner.result import Plan
from tests.support.fakes.reader import FakeDestination
from tests.support.harness.lab import Lab, is_settled
from tests.support.harness.pipeline import open_branch, operations
from tests.support.plans.planning import entry, mapped, plan, write_config
from tests.support.plans.sandbox_schema import attribute, kind, relationship
from tests.support.servers.sandbox import RunningSandbox

NAME = attribute("name", optional=False, parameters={"max_length": 20})
BY_NAME = ["name__value"]
NODES = [
    kind("Place", [NAME], hfid=BY_NAME),
    kind("Agent", [NAME, attribute("snmp_community", "Dropdown", choices=[{"name": "public"}])], hfid=BY_NAME),
    kind(
        "Host",
        [NAME, attribute("note"), attribute("status", "Dropdown", choices=[{"name": "up"}, {"name": "unknown"}])],
        [relationship("place", "LabPlace", "place", max_count=1)],
        hfid=BY_NAME,
    ),
    kind(
        "Port",
        [NAME],
        [relationship("host", "LabHost", "host", optional=False, min_count=1, max_count=1)],
        hfid=["host__name__value", "name__value"],
        constraints=[["host", "name__value"]],
    ),
    kind(
        "Vlan",
        [NAME],
        [relationship("place", "LabPlace", "vlan_place", max_count=1)],
        hfid=BY_NAME,
    ),
    kind(
        "Address",
        [NAME],
        [relationship("port", "LabPort", "port", max_count=1), relationship("vlan", "LabVlan", "vlan", max_count=1)],
        hfid=BY_NAME,
    ),
]
CLEANED = {"name": "jsonl", "settings": {"directory": "rows", "na_values": ["TBD", "-", "unknown", -1]}}

Entries = Sequence[Mapping[str, Any]]
Rows = Sequence[Mapping[str, Any]]


@dataclass
class Sheet:
    """One file with a mapping, which is synced with pruning and without stopping at a bad row."""

    lab: Lab
    mapping: Entries
    is_cleaned: bool = True
    tracks_renames: bool = False

    async def plan(self, rows: Rows) -> Plan:
        keys: dict[str, Any] = {"source": CLEANED} if self.is_cleaned else {}
        keys["track_renames"] = self.tracks_renames
        loaded = write_config(self.lab.pipeline.folder, {"sheet": rows}, self.mapping, **keys)
        ownership = await self.lab.read_ownership()
        return await self.lab.pipeline.plan_loaded(loaded, ownership=ownership, continue_on_error=True, prune=True)

    async def sync(self, *rows: Mapping[str, Any]) -> Plan:
        run = await self.plan(rows)
        assert await self.lab.apply(run) is ExitCode.DONE
        assert is_settled(await self.plan(rows))
        return run


@pytest.fixture(scope="module")
def sandbox() -> Iterator[RunningSandbox]:
    with RunningSandbox({"main": "sheets", "nodes": NODES, "generics": []}, token="sheets-token") as running:
        yield running


@pytest.fixture
def lab(sandbox: RunningSandbox, tmp_path: Path) -> Lab:
    return Lab(open_branch(sandbox, tmp_path))


def map_hosts(*fields: Mapping[str, Any], **keys: Any) -> dict[str, Any]:
    return entry("LabHost", "sheet", ["name"], mapped("name", "Name"), *fields, **keys)


def link(name: str, columns: list[str], peer: str) -> dict[str, Any]:
    return {"name": name, "mapping": columns, "reference": peer}


def list_problems(run: Plan) -> list[str]:
    return [problem.message for problem in run.findings]


# na_values


@pytest.mark.slow
@pytest.mark.parametrize("expression", ["{{ Note }}", "{{ Note | upper or 'none' }}", "{{ Note[0] }}", None])
async def test_marker_leaves_the_value_alone(lab: Lab, expression: str | None) -> None:
    transforms = [{"field": "Note", "expression": expression}] if expression else []
    sheet = Sheet(lab, [map_hosts(mapped("note", "Note"), mapped("status", "Status"), transforms=transforms)])
    await sheet.sync({"Name": " sw1", "Note": "X ", "Status": None})
    run = await sheet.sync({"Name": "sw1", "Note": " tbd ", "Status": "up"})
    assert not run.findings
    assert lab.pipeline.values("LabHost") == {"name": "sw1", "note": "X", "status": "up"}


async def test_nothing_is_cleaned_without_the_setting(lab: Lab) -> None:
    sheet = Sheet(lab, [map_hosts(mapped("note", "Note"))], is_cleaned=False)
    [create] = operations(await sheet.plan([{"Name": "sw1 ", "Note": "TBD"}]))
    assert create.payload == {"name": "sw1 ", "note": "TBD"}


@pytest.mark.slow
async def test_only_a_new_object_reads_a_marker_as_a_blank(lab: Lab) -> None:
    racks = entry("LabPlace", "sheet", ["name"], mapped("name", "Rack"))
    racks["filters"] = [{"field": "Rack", "operation": "is_not_empty"}]
    transforms = [{"field": "place", "expression": "{{ Rack or 'site' }}"}]
    lab.pipeline.add("LabPlace", name="site")
    sheet = Sheet(lab, [racks, map_hosts(mapped("place", reference="LabPlace"), transforms=transforms)])
    await sheet.sync({"Name": "sw1", "Rack": "R1"}, {"Name": "sw2", "Rack": "R1"})
    run = await sheet.sync({"Name": "sw1", "Rack": "-"}, {"Name": "sw2", "Rack": "R1"}, {"Name": "ap1", "Rack": "-"})
    assert not run.findings
    assert (lab.get_peers("sw1", "place"), lab.get_peers("ap1", "place")) == ({"R1"}, {"site"})
    assert lab.pipeline.count("LabPlace") == 2
    assert (await lab.get_state("sw1")).claims["small"].unstated == ["place"]


async def test_repeated_row_without_an_id_is_not_qualified_as_a_twin(lab: Lab) -> None:
    racks = entry("LabPlace", "sheet", ["name"], {"name": "name", "mapping": "Rack", "qualify": "Path"})
    run = await Sheet(lab, [racks]).plan([{"Rack": "R1", "Path": "AMS/R1"}] * 2)
    assert [operation.identity for operation in operations(run)] == [{"name": "R1"}]


async def test_filter_can_compare_a_marker(lab: Lab) -> None:
    sheet = Sheet(lab, [map_hosts(filters=[{"field": "Note", "operation": "!=", "value": "TBD"}])])
    run = await sheet.plan([{"Name": "sw1", "Note": "TBD "}, {"Name": "sw2", "Note": "-"}])
    assert [operation.identity for operation in operations(run)] == [{"name": "sw2"}]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("conditions", "outcome"),
    [
        ([("Speed", "==", 10)], "problem"),
        ([("Speed", "in", [10, "-"])], "problem"),
        ([("Rack", "regex", "R")], "problem"),
        ([("Rack", "not contains", "B")], "problem"),
        ([("Rack", "is_not_empty", None)], "kept"),
        ([("Speed", "has_value", None), ("Speed", ">", 1)], "kept"),
        ([("Rack", "not in", ["TBD"])], "deleted"),
        ([("Rack", "not contains", "TBD")], "deleted"),
        ([("Speed", "==", 10), ("Status", "!=", "Decom")], "deleted"),
        ([("Speed", "has_value", None), ("Status", "!=", "Decom")], "deleted"),
    ],
)
async def test_marker_in_a_filtered_column_deletes_only_if_the_filter_names_it(
    lab: Lab, conditions: list[tuple[str, str, Any]], outcome: str
) -> None:
    filters = [{"field": field, "operation": operation, "value": value} for field, operation, value in conditions]
    ports = entry("LabPort", "sheet", ["host", "name"], mapped("name", "Port"), mapped("host", "Name", "LabHost"))
    sheet = Sheet(lab, [map_hosts(filters=filters), ports])
    rows = [{"Name": name, "Port": "eth0", "Speed": 10, "Rack": "R1", "Status": "Active"} for name in "abc"]
    await sheet.sync(*rows)
    rows[0] |= {"Speed": "TBD", "Rack": "TBD", "Status": "Decom"}
    run = await sheet.plan(rows)
    assert {operation.action for operation in operations(run)} == ({"delete"} if outcome == "deleted" else set())
    assert run.held is None
    assert bool(run.findings) == (outcome == "problem")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "problem"),
    [
        ("TBD", "LabHost (sheet row 2): Name is 'TBD', which counts as unknown"),
        ("x" * 21, "at most 20 characters"),
    ],
)
async def test_unknown_or_invalid_identifier_is_a_problem_that_deletes_nothing(
    lab: Lab, name: str, problem: str
) -> None:
    sheet = Sheet(lab, [map_hosts()])
    await sheet.sync({"Name": "sw1"}, {"Name": "sw2"})
    run = await sheet.plan([{"Name": "sw1"}, {"Name": name}])
    [message] = list_problems(run)
    assert problem in message
    assert is_settled(run)
    assert not operations(run)
    assert run.held is None


@pytest.mark.slow
async def test_marker_is_no_row_id(lab: Lab) -> None:
    sheet = Sheet(lab, [map_hosts(id_column="Serial")], tracks_renames=True)
    await sheet.sync({"Name": "sw1", "Serial": "TBD"})
    first_id = lab.find("sw1").id
    run = await sheet.sync({"Name": "sw1", "Serial": "A1"}, {"Name": "sw2", "Serial": "TBD"})
    assert [(operation.action, operation.identity) for operation in operations(run)] == [("create", {"name": "sw2"})]
    await sheet.sync({"Name": "core1", "Serial": "A1"}, {"Name": "sw2", "Serial": "TBD"})
    assert lab.find("core1").id == first_id


async def test_marker_finds_no_object_to_enrich(lab: Lab) -> None:
    lab.pipeline.add("LabHost", name="sw1", note="TBD")
    by_note = entry("LabHost", "sheet", ["note"], mapped("note", "Note"), mapped("status", "Status"), update_only=True)
    loaded = write_config(lab.pipeline.folder, {"sheet": [{"Note": "TBD", "Status": "up"}]}, [by_note], source=CLEANED)
    assert not operations(await lab.pipeline.plan_loaded(loaded))


@pytest.mark.slow
async def test_trimmed_names_match_existing_ones_with_stray_spaces(lab: Lab) -> None:
    lab.pipeline.add("LabPlace", name=" R1")
    lab.pipeline.add("LabPort", name="eth0 ", host=lab.pipeline.add("LabHost", name="sw1 "))
    ports = entry("LabPort", "sheet", ["host", "name"], mapped("name", "Port"), mapped("host", "Name", "LabHost"))
    address = entry("LabAddress", "sheet", ["name"], mapped("name", "IP"), link("port", ["Name", "Port"], "LabPort"))
    sheet = Sheet(lab, [map_hosts(mapped("place", "Rack", "LabPlace")), ports, address])
    run = await sheet.sync({"Name": "sw1 ", "Port": "eth0", "Rack": "R1", "IP": "a"})
    assert (run.counts["create"], run.counts["update"], run.held) == (1, 1, None)
    assert (lab.get_peers("sw1 ", "place"), lab.get_peers("a", "port")) == ({" R1"}, {"eth0 "})


@pytest.mark.parametrize("markers", ["TBD", ["TBD", None], [False]])
async def test_markers_must_be_a_list_of_texts(tmp_path: Path, markers: Any) -> None:
    source = {"name": "jsonl", "settings": {"directory": "rows", "na_values": markers}}
    loaded = write_config(
        tmp_path, {"sheet": []}, [entry("BuiltinTag", "sheet", ["name"], mapped("name"))], source=source
    )
    with pytest.raises(ConfigurationError, match="'na_values' is not a list of strings"):
        await plan(loaded, FakeDestination(), tmp_path)


# values


@pytest.mark.parametrize(
    ("values", "attribute_kind", "given", "expected"),
    [
        ("{Decom: retired}", "Text", "Decom", "retired"),
        ("{Decom: retired}", "Text", " DECOM", "retired"),
        ("{Decom: retired}", "Text", "Active", "Active"),
        ("{Decom: retired}", "Text", {"value": "decom", "label": "Gone"}, "retired"),
        ("{m: milli, M: mega}", "Text", "m", "milli"),
        ("{No: missing, 010: ten}", "Text", "no", "missing"),
        ("{No: missing, 010: ten}", "Text", "010", "ten"),
        ("{10: ten}", "Text", 10.0, "ten"),
        ("{1G: 1000}", "Number", "1G", 1000),
        ("{up: true}", "Boolean", "Up", True),
        ("{gone: null}", "Text", "gone", None),
        ("{'': other}", "Text", None, "other"),
        ("{a: b}", "Text", None, None),
        ("{a: b}", "List", "a, c", ["b", "c"]),
    ],
)
def test_values_translate_what_they_list(values: str, attribute_kind: str, given: Any, expected: Any) -> None:
    field = FieldMapping("x", translation=Translation(parse_yaml(values)), attribute=Attribute("x", attribute_kind))
    assert convert_value(given, field, is_cell=True) == expected


async def test_values_come_before_markers(lab: Lab) -> None:
    floors = entry("LabPlace", "sheet", ["name"], mapped("name", "Floor") | {"values": {-1: "-1"}})
    floors["filters"] = [{"field": "Floor", "operation": "is_not_empty"}]
    hosts = map_hosts(mapped("status", "Status") | {"values": {"unknown": "unknown"}}, mapped("note", "Note"))
    run = await Sheet(lab, [floors, hosts]).plan([{"Name": "sw1", "Floor": -1, "Status": "Unknown", "Note": "Unknown"}])
    payloads = {operation.kind: operation.payload for operation in operations(run)}
    assert payloads == {"LabPlace": {"name": "-1"}, "LabHost": {"name": "sw1", "status": "unknown"}}


async def test_missing_choice_offers_a_translation_and_a_new_choice(lab: Lab) -> None:
    run = await Sheet(lab, [map_hosts(mapped("status", "Status"))]).plan([{"Name": "sw1", "Status": "Decom"}])
    [problem] = run.findings
    assert '`values: {"Decom": CHOICE}`' in problem.next_action
    assert "--add Status" in problem.next_action


async def test_advice_on_a_missing_choice_quotes_no_secret(lab: Lab) -> None:
    agents = entry("LabAgent", "sheet", ["name"], mapped("name", "Name"), mapped("snmp_community", "SNMP"))
    run = await Sheet(lab, [agents]).plan([{"Name": "sw1", "SNMP": "canary"}])
    [problem] = run.findings
    assert '`values: {"(sensitive)": CHOICE}`' in problem.next_action
    assert "canary" not in problem.model_dump_json()


# A reference with several columns


@pytest.mark.slow
@pytest.mark.parametrize(
    ("cells", "hosts", "problem"),
    [
        ({"Device": "sw2", "Port": "eth0"}, {"sw2"}, None),
        ({"Device": "old name", "Port": "eth0"}, {"sw2"}, None),
        ({"Device": " ", "Port": None}, set(), None),
        ({"Device": "TBD", "Port": ""}, {"sw1"}, None),
        ({"Device": "sw2"}, {"sw1"}, None),
        ({"Device": "", "Port": "eth0"}, {"sw1"}, "The reference 'port' is incomplete without Device."),
        ({"Device": "sw2", "Port": "eth9"}, {"sw1"}, "refers to port 'sw2 / eth9', but no such"),
        ({"Device": {"name": "sw2"}, "Port": "eth0"}, {"sw1"}, "needs a name in Device"),
    ],
)
async def test_reference_takes_the_identifiers_of_its_peer(
    lab: Lab, cells: dict[str, Any], hosts: set[str], problem: str | None
) -> None:
    ports = {}
    for host in ("sw1", "sw2"):
        ports[lab.pipeline.add("LabPort", name="eth0", host=lab.pipeline.add("LabHost", name=host))] = host
    field = link("port", ["Device", "Port"], "LabPort") | {"values": {"old name": "sw2"}}
    sheet = Sheet(lab, [entry("LabAddress", "sheet", ["name"], mapped("name"), field)])
    await sheet.sync({"name": "a", "Device": "sw1", "Port": "eth0"})
    run = await sheet.sync({"name": "a", **cells})

    address = lab.find("a")
    assert {ports[port_id] for port_id in address.peer_ids(address.kind.ends["port"].slot)} == hosts
    assert len(run.findings) == (1 if problem else 0)
    assert problem is None or problem in run.findings[0].message


async def test_reference_may_leave_out_an_optional_part_of_the_key(lab: Lab) -> None:
    lab.pipeline.add("LabPlace", name="ams")
    fields = mapped("name", "VID"), mapped("place", "Site", "LabPlace")
    vlans = entry("LabVlan", "sheet", ["place", "name"], *fields, filters=[{"field": "VID", "operation": "has_value"}])
    addresses = entry("LabAddress", "sheet", ["name"], mapped("name"), link("vlan", ["Site", "VID"], "LabVlan"))
    rows: Rows = [
        {"name": "a", "Site": "ams", "VID": 10},
        {"name": "b", "Site": "", "VID": "20"},
        {"name": "c", "Site": "ams", "VID": ""},
    ]
    run = await Sheet(lab, [vlans, addresses]).sync(*rows)
    assert [lab.get_peers(name, "vlan") for name in "abc"] == [{"10"}, {"20"}, set()]
    assert list_problems(run) == ["LabAddress (sheet row 3): The reference 'vlan' is incomplete without VID."]


@pytest.mark.parametrize("keys", [{}, {"reference": "LabPort", "reference_by": "id"}])
def test_only_a_reference_by_name_takes_several_columns(tmp_path: Path, keys: dict[str, str]) -> None:
    with pytest.raises(PlanRefusedError) as caught:
        write_config(tmp_path, {}, [map_hosts({"name": "note", "mapping": ["A", "B"], **keys})])
    assert "has several columns" in caught.value.findings[0].message
