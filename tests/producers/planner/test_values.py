"""Only real differences become writes, a second plan is empty, and a value that cannot be stored is an error."""

import json
import math
from decimal import Decimal
from pathlib import Path
from typing import Any

import pytest

from ledger.core.exit_codes import ExitCode
from ledger.events.commit import Policy
from ledger.plan.read import load_plan_artifact
from ledger.plan.report import list_occurrences
from producers.errors import PlanRefusedError
from tests.support.fakes.memory_source import MemorySource
from tests.support.harness.pipeline import Pipeline, names, operations
from tests.support.plans.field_schema import field_schema
from tests.support.plans.planning import Rows, entry, mapped
from tests.support.servers.sandbox import RunningSandbox

TAGS = entry("LabTag", "tags", ["name"], mapped("name"))
SITES = entry(
    "LabSite",
    "sites",
    ["name"],
    *map(mapped, ("name", "description", "status", "code", "priority")),
    mapped("parent", reference="LabSite"),
    mapped("tags", reference="LabTag"),
)
DEVICES = entry(
    "LabDevice",
    "devices",
    ["name"],
    *map(mapped, ("name", "settings", "labels", "height", "enabled", "since", "notes", "address", "network", "mac")),
    mapped("site", reference="LabSite"),
    mapped("tags", reference="LabTag"),
)


def devices(*rows: dict[str, Any]) -> Rows:
    """Return devices that are named by their position, with the site and the tags that they may refer to."""
    return {
        "tags": [{"id": name, "name": name} for name in "abc"],
        "sites": [{"name": "dc1"}],
        "devices": [{"name": str(number), "site": "dc1", **row} for number, row in enumerate(rows)],
    }


EQUIVALENT: list[tuple[str, Any, Any]] = [
    ("tags", ["a", "b"], [{"id": "b"}, {"id": "a"}, "a"]),
    ("settings", {"x": 1, "y": [1, 2]}, {"y": [1, 2], "x": 1}),
    ("mac", "0:11:22:aa:bb:cc", "0011.22AA.BBCC"),
    ("address", "10.0.0.1/255.255.255.0", "10.0.0.1/24"),
    ("address", "2001:DB8:0:0::1", "2001:db8::1/128"),
    ("address", "::ffff:10.0.0.1", "::FFFF:A00:1/128"),
    ("network", "10.0.0.0/255.0.0.0", "10.0.0.0/8"),
    ("enabled", None, True),
    ("notes", None, ""),
    ("notes", "", " \t"),
    ("since", "2026-01-01T10:00:00Z", "2026-01-01T10:00:00+00:00"),
]
DIFFERENT: list[tuple[str, Any, Any]] = [
    ("labels", [1, 2], [2, 1]),
    ("labels", [], None),
    ("notes", "a", ""),
    ("notes", "a", " a"),
    ("notes", "\u00e9", "e\u0301"),
    ("settings", {}, []),
    ("settings", {"x": 2**53}, {"x": 2**53 + 1}),
    ("settings", {"x": 1}, {"x": "1"}),
    ("since", "2026-01-01T10:00:00Z", "2026-01-01T10:00:00+01:00"),
    ("height", 0, None),
    ("address", "10.0.0.1", None),
    ("tags", ["a", "b"], ["a", "c"]),
    ("tags", ["a"], []),
]


@pytest.mark.rules("A21", "A22", "A32", "P93", "P98", "H30", "H31", "H32")
@pytest.mark.slow
async def test_only_real_differences_become_updates(pipeline: Pipeline) -> None:
    cases = [*DIFFERENT, *EQUIVALENT]
    pipeline.config = {"on_drift": "overwrite"}  # These plans do not read the ledger, so only a mirror clears a value.
    await pipeline.converge(devices(*({field: old} for field, old, _ in cases)), [TAGS, SITES, DEVICES])
    changed = await pipeline.converge(devices(*({field: new} for field, _, new in cases)), [TAGS, SITES, DEVICES])
    assert {(item.action, item.identity["name"]) for item in changed} == {
        ("update", str(number)) for number in range(len(DIFFERENT))
    }


@pytest.mark.rules("P70", "P80")
async def test_peer_is_found_under_any_notation_of_its_address(pipeline: Pipeline) -> None:
    host = pipeline.add("LabHost", address="2001:db8::1/128")
    mapping = [
        entry("LabHost", "hosts", ["address"], mapped("address")),
        entry("LabPlug", "plugs", ["name"], mapped("name"), mapped("host", reference="LabHost")),
    ]
    rows: Rows = {"hosts": [{"id": 1, "address": "2001:0DB8::0001"}], "plugs": [{"name": "p", "host": {"id": 1}}]}
    await pipeline.converge(rows, mapping)
    assert [mutation.data["host"]["id"] for mutation in pipeline.mutations()] == [host]


@pytest.mark.rules("H16")
async def test_difference_that_infrahub_would_ignore_is_a_problem(pipeline: Pipeline) -> None:
    site = pipeline.add("LabSite", name="dc1")
    for name in "012":
        pipeline.add("LabDevice", name=name, site=site, settings={"x": 1})
    run = await pipeline.plan(devices(*({"settings": {"x": value}} for value in (1.0, True, 1))), [DEVICES])
    assert run.counts == {"create": 0, "update": 0, "remove": 0, "skip": 2, "none": 1}
    [problem] = run.findings
    assert problem.count == 2
    assert "will still differ from the source: its settings" in problem.message


@pytest.mark.rules("A14", "G1")
async def test_numbers_reach_the_destination_exactly(pipeline: Pipeline) -> None:
    numbers = [1, 1.0, -0.0, 1e-07, 1e16, 2**53 + 1, 2**64, 10**400]
    await pipeline.converge(devices({"settings": {"x": numbers}}), [SITES, DEVICES])
    assert json.dumps(pipeline.values("LabDevice")["settings"]["x"]) == json.dumps(numbers)


# Null and absent


@pytest.mark.slow
@pytest.mark.rules("A35", "P19", "H30", "P91", "A34")
async def test_null_clears_a_field_and_an_absent_field_is_left_alone(pipeline: Pipeline) -> None:
    pipeline.config["on_drift"] = "overwrite"
    peers = {"parent": pipeline.add("LabSite", name="top", asset="top"), "tags": [pipeline.add("LabTag", name="t")]}
    pipeline.add("LabSite", name="dc1", description="old", status="drained", code="OLD", **peers)
    row = {"name": "dc1", "description": None, "status": None, "parent": None, "tags": None}
    (operation,) = await pipeline.converge({"sites": [row, {"name": "top"}]}, [SITES])

    assert operation.payload == {"name": "dc1", "description": None, "status": None}
    (sent,) = pipeline.mutations()
    assert (sent.data["parent"], sent.data["tags"]) == (None, [])
    stored = pipeline.values("LabSite", name="dc1")
    assert (stored["description"], stored["status"], stored["code"]) == (None, "active", "OLD")


@pytest.mark.rules("P19")
async def test_create_omits_nulls_and_sends_empty_values(pipeline: Pipeline) -> None:
    empty = {"labels": [], "height": 0, "enabled": False}
    run = await pipeline.plan(devices({**empty, "since": None, "notes": "", "tags": []}), [SITES, DEVICES])
    device = operations(run)[-1]
    assert (device.payload, device.field_values["tags"]) == ({"name": "0", **empty}, [])


# Invalid values


@pytest.mark.rules("G11")
async def test_each_value_that_does_not_fit_the_schema_is_one_error(pipeline: Pipeline) -> None:
    cases: list[dict[str, Any]] = [
        {"height": True},
        {"height": 1.5},
        {"enabled": 2},
        {"notes": 1.5},
        {"network": "10.0.0.5/24"},
        {"address": "010.0.0.1"},
        {"mac": "00:11:22:aa:bb:cc\n"},
    ]
    with pytest.raises(PlanRefusedError) as caught:
        await pipeline.plan(devices(*cases), [SITES, DEVICES])
    assert names(caught.value) == ["SchemaMismatchError"] * len(cases)
    for (field,), finding in zip(cases, list_occurrences(caught.value.findings), strict=True):
        assert field in finding.message
    assert pipeline.saved_plans() == []


UNSTORABLE: list[dict[str, Any]] = [
    {"height": math.nan},
    {"height": Decimal("-Infinity")},
    {"settings": {"deep": [{"x": math.inf}]}},
    {"settings": {1: "a"}},
    {"settings": {"a\x00b": 1}},
    {"name": "\ud800"},
    {"labels": ["a\x00b"]},
    {"site": "x\udfffy"},
    {"tags": [{"id": "\x00"}]},
    {"id": math.nan},
    {"id": "\x00"},
]


@pytest.mark.rules("A14", "A20", "C56", "H10", "H19", "G11")
async def test_row_with_a_value_that_json_or_postgresql_cannot_store_is_skipped(
    pipeline: Pipeline, monkeypatch: pytest.MonkeyPatch
) -> None:
    MemorySource(devices(*UNSTORABLE, {})).install(monkeypatch)
    run = await pipeline.plan({}, [SITES, DEVICES], continue_on_error=True)

    findings = list_occurrences(run.findings)
    assert [finding.code for finding in findings] == ["UnserializablePayloadValueError"] * len(UNSTORABLE)
    for (field,), finding in zip(UNSTORABLE, findings, strict=True):
        assert f"LabDevice.{field}" in str(finding)
    reasons = [line.reason for line in load_plan_artifact(run.run_dir).coverage or () if line.action == "skip"]
    assert set(reasons) == {str(finding) for finding in findings if "LabDevice.tags" not in finding.message}
    assert (await pipeline.apply(run)).exit_code is ExitCode.DONE
    assert pipeline.count("LabDevice") == 2  # The valid row, and the one that loses only its optional tags.


# Fields that one side lacks


@pytest.mark.rules("G11")
async def test_every_field_that_the_schema_lacks_is_reported(pipeline: Pipeline) -> None:
    mapping = [
        entry("LabSite", "sites", ["name"], *map(mapped, ("name", "descripton", "computed"))),
        entry("LabSiet", "sites", ["name"], mapped("name")),
        entry("LabRoom", "sites", ["name"], mapped("name"), mapped("site", reference="LabTag")),
    ]
    with pytest.raises(PlanRefusedError) as caught:
        await pipeline.plan({"sites": []}, mapping)
    assert len(list_occurrences(caught.value.findings)) == 4
    assert all(name in str(caught.value) for name in ("descripton", "computed", "LabSiet", "LabTag"))


async def test_column_that_no_row_has_is_a_warning(pipeline: Pipeline) -> None:
    sites = entry("LabSite", "sites", ["name"], mapped("name"), mapped("description", "descripton"))
    sites["filters"] = [{"field": "nmae", "operation": "is_empty"}]
    of_field, of_filter = (await pipeline.plan({"sites": [{"name": "dc1"}]}, [sites])).warnings
    assert "LabSite.description" in of_field
    assert "'descripton' is missing from sites" in of_field
    assert "filters: no row of sites has nmae" in of_filter


async def test_reference_that_lacks_one_of_its_columns_is_a_warning(pipeline: Pipeline) -> None:
    parent = {"name": "parent", "mapping": ["region", "campus"], "reference": "LabSite"}
    sites = entry("LabSite", "sites", ["name"], mapped("name"), parent)
    rows = [{"name": "dc1", "area": "north", "campus": "main"}]
    [warning] = (await pipeline.plan({"sites": rows}, [sites])).warnings
    assert "'region' or 'campus' is missing from sites, so LabSite.parent is not synced" in warning


@pytest.mark.rules("G5", "C53")
@pytest.mark.slow
async def test_plan_is_refused_if_its_field_has_left_the_schema(pipeline: Pipeline, tmp_path: Path) -> None:
    run = await pipeline.plan({"sites": [{"name": "dc1", "description": "x"}]}, [SITES])
    schema = field_schema()
    (site,) = (kind for kind in schema["nodes"] if kind["kind"] == "LabSite")
    site["attributes"] = [item for item in site["attributes"] if item["name"] != "description"]
    with RunningSandbox(schema, token="changed-schema") as changed:
        other = Pipeline(tmp_path, changed, "main")
        outcome = await other.apply(run, policy=Policy(allow_destination_change=True))
        assert (outcome.exit_code, other.mutations()) == (ExitCode.REFUSED, [])
    assert ["description" in finding.message for finding in outcome.findings] == [True]
