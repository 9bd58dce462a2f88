"""Finding objects by name, identity or node id."""

import json
import shlex
from collections.abc import AsyncIterator, Iterator
from typing import Any
from unittest.mock import AsyncMock

import pytest

from ledger.audit.history.lookup import AmbiguousNameError, find_nodes, get_node, search_nodes
from ledger.audit.history.object_history import get_blame, get_history
from ledger.core.errors import NotFoundError, UsageError
from ledger.plan.canonical import object_key
from ledger.plan.model import PlannedOperation
from ledger.plan.selectors import parse_selector
from ledger.store.history import Node
from ledger.store.ledger import Ledger
from tests.support.harness.cli import CommandLine
from tests.support.ledgers.audit_scenario import TAG, make_covered_plan, tag
from tests.support.ledgers.recorded_runs import Recorder, copy_scenario
from tests.support.plans.operations import create, one, update
from tests.support.servers.postgres import PostgresServer

RACK = "LocationRack"
LAB = {"identity": {"name": "lab"}, "peer_kind": "LocationSite"}


def rack(name: str, site: str) -> PlannedOperation:
    reference = one("site", "LocationSite", name=site)
    return create(RACK, {"name": name, "site": reference.value}, {"name": name}, reference)


async def record_names(recording: Recorder) -> None:
    """Create racks and tags, rename ``red`` to ``crimson``, create another ``red``, and fail to create ``pink``."""
    tags = [tag(name, note="first") for name in ("red", "green", "100%", "100x", "a_b", "a=b", "Zürich")]
    vlan = create("IpamVLAN", {"name": "voice", "vid": 10}, {"name": "voice", "vid": 10})
    first = [*tags, vlan, rack("r1", "lab"), rack("r1", "attic"), rack("r2", "lab")]
    await recording.whole_run(make_covered_plan("run-1", "netbox", first))
    rename = update(TAG, {"name": "crimson"}, {"name": "crimson"}, destination_id="node-red")
    await recording.whole_run(make_covered_plan("run-2", "netbox", [rename], {"crimson": {"name": "red"}}))
    for name, outcome in (("red", "applied"), ("pink", "failed")):
        plan = make_covered_plan(f"run-{name}", "netbox", [tag(name)])
        await recording.commit(plan)
        await recording.started(plan)
        await recording.outcome(plan, 0, outcome, node_id="node-new")
        await recording.ended(plan, f"run.{outcome}")
    await recording.ledger.projections.update(recording.binding_id)


@pytest.fixture(scope="module")
def dsns(postgres: PostgresServer) -> Iterator[dict[str, str]]:
    yield from copy_scenario(postgres, record_names)


@pytest.fixture
async def ledger(dsns: dict[str, str]) -> AsyncIterator[Ledger]:
    async with await Ledger.open(dsns["reader"], allow_unsafe_fsync=True) as opened:
        yield opened


async def find(ledger: Ledger, *terms: Any) -> list[Node]:
    return await find_nodes(ledger, [1], parse_selector(terms))


async def test_search_finds_any_part_of_a_name_in_any_case(ledger: Ledger) -> None:
    expected: dict[str, list[str]] = {
        "REE": ["green"],
        "zÜr": ["Zürich"],
        "0%": ["100%"],
        "a_": ["a_b"],
        "r1 LAB": ["lab / r1"],
        "b / r": ["lab / r1", "lab / r2"],
        "node-green": ["green"],
        "pin": ["pink"],
        "\\": [],
        "\x00": [],
        " ": [],
    }
    for text, names in expected.items():
        assert [match.node.name for match in await search_nodes(ledger, text)] == names, text
    assert [match.node.kind for match in await search_nodes(ledger, "r", kind=RACK, limit=2)] == [RACK] * 2


async def test_search_lists_a_former_name_after_the_present_one(ledger: Ledger) -> None:
    matches = await search_nodes(ledger, "red")
    assert [(match.node.name, match.is_former) for match in matches] == [("red", False), ("crimson", True)]


async def test_recent_objects_are_listed_once_and_newest_first(ledger: Ledger) -> None:
    assert [item.node.name for item in await ledger.history.list_recent_nodes(2)] == ["red", "crimson"]


@pytest.mark.rules("H16")
async def test_object_is_found_by_name_or_by_whole_or_partial_identity(ledger: Ledger) -> None:
    expected: list[tuple[list[Any], str]] = [
        (["attic / r1"], "attic / r1"),
        ([RACK, "LAB / R1"], "lab / r1"),
        (["r2"], "lab / r2"),
        ([f"{RACK} r2"], "lab / r2"),
        ([f"{RACK} 'attic / r1'"], "attic / r1"),
        ([f"{RACK} name=r1 site=attic"], "attic / r1"),
        (["name=r1 site=attic"], "attic / r1"),
        (["a=b"], "a=b"),
        ([TAG, "name=a=b"], "a=b"),
        (["NODE-GREEN"], "green"),
        ([{"id": "node-green"}], "green"),
        ([RACK, "name=r1", "site=attic"], "attic / r1"),
        (["name=r1", "site.name=lab"], "lab / r1"),
        ([RACK, "site=attic"], "attic / r1"),
        ([RACK, "name=r1", f"site={json.dumps(LAB)}"], "lab / r1"),
        ([RACK, json.dumps({"name": "r1", "site": LAB})], "lab / r1"),
        (["IpamVLAN", "vid=10"], "voice / 10"),
        (["IpamVLAN", {"vid": 10}], "voice / 10"),
    ]
    for terms, name in expected:
        assert [node.name for node in await find(ledger, *terms)] == [name], terms


@pytest.mark.rules("H16")
async def test_object_that_takes_a_name_does_not_inherit_its_past(ledger: Ledger) -> None:
    new, old = await find(ledger, "red")
    assert (new.node_id, old.node_id) == ("node-new", "node-red")
    assert [field.field for field in (await get_blame(ledger, new)).fields] == ["name"]
    history = await get_history(ledger, old)
    assert (history.former_names, [entry.action for entry in history.entries]) == (["red"], ["update", "create"])
    assert await get_node(ledger, 1, object_key(TAG, {"name": "red"}).hex()) == new


async def test_failed_create_is_found_although_it_has_no_node_id(ledger: Ledger) -> None:
    [node] = await find(ledger, "pink")
    assert (node.node_id, await get_node(ledger, 1, node.key)) == (None, node)
    assert [entry.outcome for entry in (await get_history(ledger, node)).entries] == ["failed"]


async def test_partial_identity_can_be_ambiguous(ledger: Ledger) -> None:
    with pytest.raises(AmbiguousNameError, match="'lab / r1' or LocationRack 'attic / r1'"):
        await find(ledger, RACK, "name=r1")


def test_ambiguous_name_lists_commands_that_work(
    cli: CommandLine, dsns: dict[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("ledger.database.connections.check_server", AsyncMock())  # The test server runs without fsync.
    cli.variables["APPLY_LEDGER_DSN"] = dsns["reader"]
    result = cli.run("blame", "r1")
    commands = [shlex.split(line) for line in result.stderr.splitlines() if line.startswith("apply-ledger ")]
    assert (result.returncode, [command[-1] for command in commands]) == (1, ["lab / r1", "attic / r1"])
    assert cli.run(*commands[1][1:]).stdout.startswith("LocationRack 'attic / r1' on ")


async def test_miss_suggests_a_near_kind_or_name(ledger: Ledger) -> None:
    expected = [
        (["BuiltinTags", "red"], "no object of the kind BuiltinTags (did you mean BuiltinTag?)."),
        (["gren"], "no object 'gren'. Did you mean BuiltinTag 'green'?"),
        (["crim"], "Did you mean BuiltinTag 'crimson'?"),
        ([TAG, "label=green"], "Did you mean BuiltinTag 'green'?"),
        ([RACK, "name=r1", "site=cellar"], "no LocationRack 'r1 / cellar'."),
        (["q"], "The ledger has no object 'q'."),
    ]
    for terms, text in expected:
        with pytest.raises(NotFoundError) as raised:
            await find(ledger, *terms)
        assert text in raised.value.message


@pytest.mark.parametrize(
    "terms", [[], [""], ["a\x00"], ["Juniper", "/", "MX80"], ["name=a", "name=b"], ["{}"], ["{"], ["{" * 10_000]]
)
def test_invalid_terms_are_a_usage_error(terms: list[str]) -> None:
    with pytest.raises(UsageError):
        parse_selector(terms)


@pytest.mark.parametrize(
    "term", [r'{"id":"\u0000"}', r'{"name":"\ud800"}', r'site={"identity":{"name":"\u0000"},"peer_kind":"Site"}']
)
def test_invalid_character_in_a_json_escape_is_a_usage_error(term: str) -> None:
    with pytest.raises(UsageError):
        parse_selector([term])


async def test_key_with_an_invalid_character_is_not_found(ledger: Ledger) -> None:
    with pytest.raises(NotFoundError):
        await get_node(ledger, 1, "a\x00")
