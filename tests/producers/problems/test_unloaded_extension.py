"""What needs a schema extension waits until that is loaded. The rest syncs, and nothing is lost meanwhile."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import yaml

from ledger.core.exit_codes import ExitCode
from ledger.events.commit import Policy
from ledger.plan import read_saved_plan
from ledger.plan.errors import SchemaMismatchError
from producers.config.extension import SchemaExtension
from producers.errors import PlanRefusedError
from producers.planner.result import Plan
from tests.support.harness.lab import BY_NAME, NAME, Lab, is_settled
from tests.support.harness.pipeline import Pipeline
from tests.support.plans.planning import entry, mapped, write_config
from tests.support.plans.sandbox_schema import attribute, kind, relationship
from tests.support.servers.sandbox import RunningSandbox

pytestmark = pytest.mark.slow

Row = dict[str, Any]
LOAD = "infrahubctl schema load"
HOST_LINK = relationship("host", "LabHost", "host", optional=False)
NEW_FIELDS = [attribute("cost", id="cost"), attribute("code")]
NEW_LINK = relationship("room", "LabRoom", "room")
ROOM = kind("Room", [NAME], hfid=BY_NAME, generics=["LabPlace"])
EXTENSION = {
    "nodes": [ROOM],
    "extensions": {"nodes": [{"kind": "LabHost", "attributes": NEW_FIELDS, "relationships": [NEW_LINK]}]},
}


def build_schema(*, is_extended: bool) -> Row:
    attributes = [NAME, attribute("note"), *(NEW_FIELDS if is_extended else ())]
    links = [relationship("place", "LabPlace", "place"), *([NEW_LINK] if is_extended else ())]
    nodes = [
        kind("Campus", [NAME], hfid=BY_NAME, generics=["LabPlace"]),
        kind("Host", attributes, links, hfid=BY_NAME) | {"id": "host"},
        kind("Port", [NAME], [HOST_LINK], hfid=BY_NAME),
        kind("Rack", [NAME], [relationship("place", "LabPlace", "rack", optional=False)], hfid=BY_NAME),
        kind("Cable", [NAME], [relationship("ports", "LabPort", "cable", cardinality="many")], hfid=BY_NAME),
    ]
    nodes[2]["relationships"].append(relationship("cable", "LabCable", "cable"))
    place = kind("Place", []) | {"used_by": ["LabCampus", "LabRoom"] if is_extended else ["LabCampus"]}
    return {"main": f"extended-{is_extended}", "nodes": [*nodes, ROOM] if is_extended else nodes, "generics": [place]}


def set_schema(lab: Lab, *, is_extended: bool) -> None:
    store = lab.pipeline.sandbox.store
    store.model = replace(store.model, document=build_schema(is_extended=is_extended))


@pytest.fixture
def lab(tmp_path: Path) -> Iterator[Lab]:
    (tmp_path / "schema-extension.yml").write_text(yaml.safe_dump(EXTENSION))
    with RunningSandbox(build_schema(is_extended=True), token="extension-token") as sandbox:
        lab = Lab(Pipeline(tmp_path, sandbox, "main"))
        set_schema(lab, is_extended=False)
        yield lab


def build_entry(name: str, endpoint: str, *fields: str | Row, key: Sequence[str] = ("name",), **keys: Any) -> Row:
    tables = [mapped(field) if isinstance(field, str) else field for field in ("name", *fields)]
    return entry(f"Lab{name}", endpoint, key, *tables, **keys)


def link(name: str, reference: str) -> Row:
    return mapped(name, reference=f"Lab{reference}")


def with_type(value: str) -> list[Row]:
    return [{"field": "type", "operation": "==", "value": value}]


async def plan(lab: Lab, rows: Mapping[str, list[Row]], mapping: list[Row], **options: Any) -> Plan:
    loaded = write_config(lab.pipeline.folder, rows, mapping, track_renames=True)
    return await lab.pipeline.plan_loaded(loaded, ownership=await lab.read_ownership(), **options)


async def sync(lab: Lab, rows: Mapping[str, list[Row]], mapping: list[Row]) -> Plan:
    run = await plan(lab, rows, mapping, continue_on_error=True, prune=True)
    outcome = await lab.pipeline.apply(run, policy=Policy(allow_deletes=True), ledger_position=len(lab.pipeline.log))
    assert outcome.exit_code is ExitCode.DONE
    return run


async def require_no_loss(lab: Lab, rows: Mapping[str, list[Row]], mapping: list[Row]) -> None:
    for prune in (False, True):
        run = await plan(lab, rows, mapping, continue_on_error=True, prune=prune)
        assert is_settled(run)
        assert (run.deletes_count, run.held) == (0, None)
        assert all(LOAD in problem.next_action for problem in run.findings)


async def test_new_fields_and_kinds_wait_while_edits_and_deletes_arrive(lab: Lab) -> None:
    hosts: list[Row] = [{"id": number, "name": f"h{number}", "note": "old"} for number in (1, 2, 3)]
    await sync(lab, {"hosts": hosts}, [build_entry("Host", "hosts", "note")])
    hosts[0] |= {"note": "new", "cost": "7", "room": 1}
    hosts[2:] = [{"id": 4, "name": "h4", "note": "new"}]
    rows = {"hosts": hosts, "rooms": [{"id": 1, "name": "r1"}]}
    mapping = [build_entry("Host", "hosts", "note", "cost", link("room", "Room")), build_entry("Room", "rooms")]

    with pytest.raises(PlanRefusedError, match=LOAD):
        await plan(lab, rows, mapping)
    run = await sync(lab, rows, mapping)

    (problem,) = run.findings
    assert "Not synced yet: LabHost.cost, LabHost.room, LabRoom (rooms)." in problem.message
    assert LOAD in problem.next_action
    assert (run.counts["create"], run.counts["update"], run.deletes_count) == (1, 1, 1)

    set_schema(lab, is_extended=True)
    later = await sync(lab, rows, mapping)
    assert not later.findings
    assert (lab.find("h1").values["cost"], lab.get_peers("h1", "room")) == ("7", {"r1"})
    assert len({read_saved_plan(item.run_dir).manifest.mapping_version for item in (run, later)}) == 2


async def test_links_to_a_waiting_row_keep_their_peers_and_name_the_extension(lab: Lab) -> None:
    rows: dict[str, list[Row]] = {
        "campuses": [{"id": 1, "name": "c1"}],
        "hosts": [{"id": 1, "name": "h1", "place": "c1"}],
        "racks": [{"id": 1, "name": "k1", "place": "c1"}],
    }
    place = link("place", "Place")
    mapping = [
        build_entry("Campus", "campuses"),
        build_entry("Host", "hosts", place),
        build_entry("Rack", "racks", place),
    ]
    await sync(lab, rows, mapping)
    rows["rooms"] = [{"id": 1, "name": "r1"}]
    rows["hosts"][0]["place"] = rows["racks"][0]["place"] = "r1"
    rows["racks"].append({"id": 2, "name": "k2", "place": "r1"})
    mapping.append(build_entry("Room", "rooms"))
    await require_no_loss(lab, rows, mapping)

    mapping[1] = build_entry("Host", "hosts", link("place", "Room"))
    await require_no_loss(lab, rows, mapping)


async def test_rows_that_a_filter_moves_to_a_new_kind_keep_their_objects(lab: Lab) -> None:
    rows: dict[str, list[Row]] = {
        "places": [{"id": number, "name": f"p{number}", "type": "campus"} for number in (1, 2, 3)],
        "hosts": [{"id": 1, "name": "h1", "place": 3}],
        "racks": [{"id": 1, "name": "k1", "place": 3}],
    }
    place = link("place", "Place")
    linking = [build_entry("Host", "hosts", place), build_entry("Rack", "racks", place)]
    await sync(lab, rows, [build_entry("Campus", "places"), *linking])
    rows["places"][2]["type"] = "room"
    places = [build_entry(name, "places", filters=with_type(name.lower())) for name in ("Campus", "Room")]

    await require_no_loss(lab, rows, [*places, *linking])


async def test_entry_with_a_new_identifier_waits_and_keeps_its_objects(lab: Lab) -> None:
    rows: dict[str, list[Row]] = {
        "campuses": [{"id": 1, "name": "c1"}],
        "hosts": [{"id": 1, "name": "h1", "code": "A"}],
        "ports": [{"id": 1, "name": "p1", "host": 1}],
    }
    others = [build_entry("Campus", "campuses"), build_entry("Port", "ports", link("host", "Host"))]
    await sync(lab, rows, [build_entry("Host", "hosts"), *others])

    await require_no_loss(lab, rows, [build_entry("Host", "hosts", "code", key=["name", "code"]), *others])


async def test_waiting_entry_keeps_the_links_that_it_has_set_on_its_peers(lab: Lab) -> None:
    rows: dict[str, list[Row]] = {
        "hosts": [{"id": 1, "name": "h1"}],
        "ports": [{"id": 1, "name": "p1", "host": 1}],
        "cables": [{"id": 1, "name": "x1", "ports": [1], "code": "A"}],
    }
    others = [build_entry("Host", "hosts"), build_entry("Port", "ports", link("host", "Host"))]
    await sync(lab, rows, [*others, build_entry("Cable", "cables", link("ports", "Port"))])
    extension = {"extensions": {"nodes": [{"kind": "LabCable", "attributes": [{"name": "code", "kind": "Text"}]}]}}
    (lab.pipeline.folder / "schema-extension.yml").write_text(yaml.safe_dump(extension))

    await require_no_loss(lab, rows, [*others, build_entry("Cable", "cables", link("ports", "Port"), "code")])


@pytest.mark.parametrize("part", ["field", "empty field", "kind"])
async def test_part_that_was_synced_and_leaves_the_schema_stops_the_sync(lab: Lab, part: str) -> None:
    rows: dict[str, list[Row]] = {"hosts": [{"name": "h1", "code": "A", "cost": None}], "rooms": [{"name": "r1"}]}
    mapping = {
        "field": [build_entry("Host", "hosts", "code")],
        "empty field": [build_entry("Host", "hosts", "cost")],
        "kind": [build_entry("Host", "hosts"), build_entry("Room", "rooms")],
    }[part]
    set_schema(lab, is_extended=True)
    await sync(lab, rows, mapping)
    set_schema(lab, is_extended=False)

    with pytest.raises(SchemaMismatchError):
        await plan(lab, rows, mapping, continue_on_error=True)


async def test_typo_stops_the_sync_although_other_fields_wait(lab: Lab) -> None:
    with pytest.raises(SchemaMismatchError, match=r"has no field.*ntoe"):
        await plan(lab, {"hosts": []}, [build_entry("Host", "hosts", "cost", "ntoe")], continue_on_error=True)


async def test_extension_is_not_read_if_the_mapping_fits(lab: Lab, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(SchemaExtension, "path", property(lambda _: pytest.fail("The extension was read.")))
    run = await plan(lab, {"hosts": [{"name": "h1", "note": "x"}]}, [build_entry("Host", "hosts", "note")])

    assert (run.counts["create"], run.findings) == (1, ())
