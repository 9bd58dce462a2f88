"""A value that was changed in both Infrahub and its source is shown as found, without an author."""

import json
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest

from ledger import Policy
from ledger.app.tokens import Role
from ledger.audit.history.lookup import get_node
from ledger.audit.history.object_history import Blame, History, get_blame, get_history
from ledger.audit.history.state import list_state_changes, list_states
from ledger.cli.replay import _describe_object
from ledger.database.connections import Session
from ledger.plan.describe import SENSITIVE
from ledger.store.history import END_OF_LOG
from tests.support.harness.lab import Inventory, Lab
from tests.support.harness.lab_audit import read_states
from tests.support.harness.network import Network, cli, net
from tests.support.harness.pipeline import Pipeline
from tests.support.harness.renamed_fields import build_schema, change_schema
from tests.support.servers.sandbox import RunningSandbox
from tests.support.web.api import BASE, served
from tests.support.web.visitors import visitor

__all__ = ["cli", "net"]
pytestmark = pytest.mark.slow


def host(**fields: Any) -> Inventory:
    return {"Host": {"h": fields}}


async def correct_on_both_sides(lab: Lab, **fields: Any) -> None:
    lab.edit("h", **fields)
    assert not (await lab.sync("sheet", host(**fields))).counts["update"]


async def read_history(lab: Lab, **page: int) -> History:
    async with lab.pipeline.open_ledger() as ledger:
        return await get_history(ledger, await get_node(ledger, lab.pipeline.binding_id, lab.find("h").id), **page)


async def read_blame(lab: Lab, at: int | None = None) -> Blame:
    async with lab.pipeline.open_ledger() as ledger:
        return await get_blame(ledger, await get_node(ledger, lab.pipeline.binding_id, lab.find("h").id), at=at)


def list_found(history: History) -> list[tuple[str, Any]]:
    return [(item.field, item.value) for item in history.found]


def get_found(blame: Blame) -> dict[str, Any]:
    return {item.field: item.found.value for item in blame.fields if item.found}


def edit(net: Network, node: str, **fields: Any) -> None:
    net.cli.sandbox.store.update(net.find(node), fields, branch="main")


@pytest.mark.parametrize(("old", "new"), [("old", "new"), (None, "new"), ("old", None)])
async def test_value_is_found_until_the_next_write(lab: Lab, old: str | None, new: str | None) -> None:
    await lab.sync("sheet", host(note=old))
    await correct_on_both_sides(lab, note=new)
    await lab.sync("sheet", host(note="written"))

    history = await read_history(lab)
    assert (list_found(history), len(history.entries)) == ([("note", new)], 2)
    position = history.found[0].position
    found_by_time = [get_found(await read_blame(lab, at)) for at in (position - 1, position, None)]
    assert found_by_time == [{}, {"note": new}, {}]
    assert (await read_blame(lab, position)).get_field("note").value == old


@pytest.mark.parametrize("new", ["new", None])
async def test_state_has_a_found_value_until_the_next_write(lab: Lab, new: str | None) -> None:
    await lab.sync("sheet", host(note="old"))
    await correct_on_both_sides(lab, note=new)
    await lab.sync("sheet", host(note="written"))
    [found] = (await read_history(lab)).found

    [before], [during], [after] = [
        await read_states(lab, at) for at in (found.position - 1, found.position, END_OF_LOG)
    ]
    assert [state["fields"]["note"] for state in (before, during, after)] == ["old", new, "written"]
    assert [list(state["found"]) for state in (before, during, after)] == [[], ["note"], []]
    assert during["found"]["note"]["run_id"] == found.run_id
    async with lab.pipeline.open_ledger() as ledger:
        [change] = await list_state_changes(ledger, lab.pipeline.binding_id, found.position - 1, found.position)
    assert change.list_fields() == {"note": {"before": "old", "after": new}}


async def test_table_of_changes_names_the_run_that_found_a_value(lab: Lab) -> None:
    await lab.sync("sheet", host(note="old"))
    await correct_on_both_sides(lab, note="new")
    [found] = (await read_history(lab)).found
    async with lab.pipeline.open_ledger() as ledger:
        [change] = await list_state_changes(ledger, lab.pipeline.binding_id, found.position - 1, found.position)

    row = _describe_object(change.to_dict())

    assert row["run_id"] == found.run_id
    assert row["position"] == found.position


async def test_state_has_an_adopted_object_that_was_never_written(lab: Lab) -> None:
    lab.pipeline.add("LabHost", name="h", note="a", community="secret")
    await lab.sync("sheet", host(note="a", community="secret"))

    [state] = await read_states(lab)
    assert state["fields"] == {"name": "h", "note": "a", "community": SENSITIVE}
    assert state["found"].keys() == state["fields"].keys()
    assert state["run_id"] is None


@pytest.mark.long
async def test_state_needs_no_query_for_each_object(net: Network, monkeypatch: pytest.MonkeyPatch) -> None:
    queries: list[str] = []
    fetch_all = Session.fetch_all

    async def record(session: Session, name: str, /, *arguments: Any, **options: Any) -> Any:
        queries.append(name)
        return await fetch_all(session, name, *arguments, **options)

    async def count_queries(*numbers: int) -> int:
        """Change some switches and their cables on both sides, and count the queries for the state."""
        for number in numbers:
            device, cable = f"sw{number}", f"cable{number}"
            edit(net, device, note="both", tags=[net.find("new")])
            net.rows[device] |= {"note": "both", "tags": ["new"]}
            edit(net, cable, ends=[net.find(f"{device}:3")])
            net.rows[cable]["ends"] = [f"{device}:3"]
        assert not (await net.sync()).plan.counts["update"]
        ledger = await net.context.get_ledger()
        queries.clear()
        with monkeypatch.context() as patches:
            patches.setattr(Session, "fetch_all", record)
            states = await list_states(ledger, 1, END_OF_LOG)
        assert sum("ends" in state.found for state in states) == max(numbers)
        return len(queries)

    for number in range(1, 6):
        for port in (2, 3):
            net.add("ports", f"sw{number}:{port}", device=f"sw{number}")
        net.add("cables", f"cable{number}", label=f"cable{number}", ends=[f"sw{number}:2"], unmapped_ends=[])
    await net.sync()
    one_run = await count_queries(1)
    per_run = await count_queries(2) - one_run
    assert await count_queries(3, 4, 5) == one_run + 2 * per_run


async def test_state_replays_only_the_objects_with_an_unwritten_baseline(net: Network) -> None:
    async def list_replayed() -> set[str]:
        ledger = await net.context.get_ledger()
        with patch.object(ledger.ownership, "list_versions", wraps=ledger.ownership.list_versions) as list_versions:
            await list_states(ledger, 1, END_OF_LOG)
        return {node_id for call in list_versions.call_args_list for node_id in call.args[1]}

    await net.sync()
    net.rows["sw1"]["note"] = "written"
    await net.sync()
    assert await list_replayed() == set()

    edit(net, "sw2", note="both")
    net.rows["sw2"]["note"] = "both"
    await net.sync()
    replayed = await list_replayed()
    assert net.find("sw2") in replayed
    assert net.find("sw1") not in replayed


@pytest.mark.long
async def test_each_found_value_is_on_one_page_even_if_it_was_written_before(lab: Lab) -> None:
    await lab.sync("sheet", host(note="a"))
    await correct_on_both_sides(lab, note="b")
    await correct_on_both_sides(lab, note="a")
    await lab.sync("sheet", host(note="c"))
    await correct_on_both_sides(lab, note="d")

    first = await read_history(lab, limit=1)
    second = await read_history(lab, limit=1, before=first.entries[-1].position)
    assert (list_found(first), list_found(second)) == ([("note", "d")], [("note", "a"), ("note", "b")])


async def test_lost_conflicts_written_blanks_and_missing_rows_find_nothing(lab: Lab) -> None:
    await lab.sync("sheet", host(note="a", mtu=1, community="c"))
    await lab.sync("rival", host(note="b"))
    await lab.sync("sheet", host(mtu=None, community="c"))
    await lab.sync("sheet", {"Host": {}}, allow_rowcount_drop=True)
    await lab.sync("sheet", host(community="c"))

    assert (list_found(await read_history(lab)), get_found(await read_blame(lab))) == ([], {})


async def test_adopted_values_are_in_blame_but_are_not_changes(lab: Lab) -> None:
    lab.pipeline.add("LabHost", name="h", note="a", mtu=1)
    first = await lab.sync("sheet", host(note="a"))
    await lab.sync("sheet", host(note="a", mtu=1), mapping_version=first.manifest.mapping_version)
    await correct_on_both_sides(lab, note="b", mtu=1)

    assert list_found(await read_history(lab)) == [("note", "b")]
    assert get_found(await read_blame(lab)) == {"name": "h", "note": "b", "mtu": 1}


@pytest.mark.rules("G12")
@pytest.mark.parametrize(
    ("old", "new", "shown"), [("note", "mtu", "b"), ("note", "community", SENSITIVE), ("community", "note", SENSITIVE)]
)
async def test_found_value_follows_its_field_and_is_masked_by_either_name(
    tmp_path: Path, old: str, new: str, shown: str
) -> None:
    with RunningSandbox(build_schema(**{old: "1"}), token="rename-token") as sandbox:
        lab = Lab(Pipeline(tmp_path, sandbox, "main"))
        await lab.sync("sheet", host(**{old: "a"}))
        await correct_on_both_sides(lab, **{old: "b"})
        change_schema(lab, **{new: "1"})
        await lab.sync("second", host())

        assert list_found(await read_history(lab)) == [(new, shown)]
        assert get_found(await read_blame(lab)) == {new: shown}


@pytest.mark.long
@pytest.mark.parametrize("field", ["name", "note"])
async def test_value_that_a_kept_edit_keeps_out_is_never_found(net: Network, field: str) -> None:
    net.config["on_drift"] = "hold"
    node_id = net.find("sw3")
    edit(net, "sw3", **{field: "mine"})
    net.rows["sw3"][field] = "theirs"
    await net.reject(await net.sync())
    await net.sync()
    [blame] = await net.app.blame(node_id)
    assert get_found(blame) == {}

    net.rows["sw3"][field] = "mine"
    await net.sync()
    [history] = await net.app.history(node_id)
    assert list_found(history) == [(field, "mine")]


@pytest.mark.long
async def test_value_that_a_proposal_has_found_arrives_with_its_merge(net: Network) -> None:
    edit(net, "sw3", note="both")
    net.rows["sw3"] |= {"note": "both", "name": "core3"}
    proposed = await net.app.sync(net.write(), policy=Policy(deliver="proposed_change"))
    proposals = net.cli.sandbox.store.proposed_changes
    [on_branch] = await net.app.blame("LabDevice", "core3", branch=proposals.items[-1].source_branch)
    assert get_found(on_branch) == {"note": "both"}

    proposals.merge(proposals.items[-1].id)
    [history] = await net.app.history("LabDevice", "core3", branch="main")
    assert list_found(history) == [("note", "both")]
    assert (history.found[0].run_id, history.found[0].position) == (proposed.plan.run_id, history.entries[0].position)


@pytest.mark.long
async def test_found_value_is_shown_for_its_object_and_is_not_a_write(
    net: Network, private_dsns: dict[str, str]
) -> None:
    net.rows["sw3"]["note"] = "before-fix"
    await net.sync()
    edit(net, "sw3", note="after-fix")
    net.rows["sw3"]["note"] = "after-fix"
    net.cli.sync("--config-file", str(net.write()), "--actor", "bystander", "--reason", "CHG-1")
    net.cli.expect(0, "export", "evidence")

    path = f"/bindings/1/objects/{net.find('sw3')}"
    texts = [net.cli.expect(0, command, "LabDevice", "sw3") for command in ("blame", "history")]
    texts.append(net.cli.expect(0, "history", "LabDevice", "sw3", "--export", "evidence"))
    async with served(private_dsns) as site, visitor(site, Role.AUDITOR) as user, site.client(Role.AUDITOR) as client:
        texts.append((await user.get(path)).text)
        remote = History.model_validate_json((await client.get(f"{BASE}{path}/history?all=true")).text)
    assert list_found(remote) == [("note", "after-fix")]
    for text in texts:
        assert ("after-fix" in text, "found in Infrahub" in text, "bystander" in text) == (True, True, False)
    assert "'after-fix' is the note" in net.cli.run("blame", "after-fix").stderr
    assert "'before-fix' was the note" in net.cli.run("blame", "before-fix").stderr

    for option in (("--actor", "bystander"), ("--reason", "CHG-1"), ("--to", str(remote.found[0].position - 1))):
        assert "after-fix" not in net.cli.expect(0, "history", "LabDevice", "sw3", *option)
    assert "after-fix" not in json.dumps(net.cli.read(0, "history"))
    for selection in ((), ("--kind", "LabDevice"), ("--identity", net.find("sw3")), ("--export", "evidence")):
        states = net.cli.read(0, "replay", "--state", *selection)
        assert [state["fields"]["note"] for state in states if "note" in state["found"]] == ["after-fix"]
    assert "found" in net.cli.expect(0, "replay", "--state")
    assert "run.applied" not in net.cli.expect(0, "replay", "--identity", net.find("sw3"), "--output", "json")


async def read_found_links(net: Network, name: str) -> tuple[list[tuple[str, set[str]]], dict[str, set[str]]]:
    """Return the names of the peers that were found on an object: in its history, and in its blame."""

    def list_names(value: Any) -> set[str]:
        peers = value if isinstance(value, list) else [value]
        return {peer["identity"]["name"] for peer in peers if peer}

    [history] = await net.app.history(net.find(name))
    [blame] = await net.app.blame(net.find(name))
    [state] = [
        state
        for state in await list_states(await net.context.get_ledger(), 1, END_OF_LOG)
        if state.node.key == blame.node.key
    ]
    assert {field: state.fields[field] for field in state.found} == get_found(blame)
    changes = [(field, list_names(value)) for field, value in list_found(history)]
    return changes, {field: list_names(value) for field, value in get_found(blame).items()}


def move_by_hand(net: Network, device: str, rack: str | None) -> None:
    edit(net, device, rack=net.find(rack) if rack else None)


def move_in_source(net: Network, device: str, rack: str | None) -> None:
    net.rows[device]["rack"] = rack
    for name in net.rows.keys() & {"r1", "r2", "r3"}:
        others = [other for other in net.rows[name]["devices"] if other != device]
        net.rows[name]["devices"] = [*others, device] if name == rack else others


@pytest.mark.long
async def test_link_that_was_changed_on_both_sides_is_found(net: Network, private_dsns: dict[str, str]) -> None:
    net.add_racks("sw3", "sw4", lists_devices=False)
    await net.sync()
    for device, rack in (("sw3", "r2"), ("sw4", None)):
        move_by_hand(net, device, rack)
        move_in_source(net, device, rack)
    for device, tags in (("sw2", ["old", "new"]), ("sw5", [])):
        edit(net, device, tags=[net.find(tag) for tag in tags])
        net.rows[device]["tags"] = tags
    assert not (await net.sync()).plan.counts["update"]

    expected = {
        "sw2": ("tags", {"old", "new"}),
        "sw3": ("rack", {"r2"}),
        "sw4": ("rack", set()),
        "sw5": ("tags", set()),
    }
    for device, (field, peers) in expected.items():
        assert await read_found_links(net, device) == ([(field, peers)], {field: peers})
    assert "r2" in net.cli.expect(0, "blame", "LabDevice", "sw3")
    async with served(private_dsns) as site, visitor(site, Role.AUDITOR) as user:
        assert f"/objects/{net.find('r2')}" in (await user.get(f"/bindings/1/objects/{net.find('sw3')}")).text

    net.delete("r1", hold=False)  # The link that was last written no longer matters.
    net.rows["r2"]["name"] = "r2b"
    await net.sync()
    assert "r1" not in net.read()
    assert await read_found_links(net, "sw3") == ([("rack", {"r2"})], {"rack": {"r2b"}})


@pytest.mark.long
async def test_write_to_the_other_end_and_deleted_peer_are_not_found_links(net: Network) -> None:
    net.add_racks("sw3", "sw4", lists_devices=True)
    await net.sync()
    move_in_source(net, "sw3", "r2")
    net.rows["c1"]["ends"] = ["sw1:1", "sw3:1"]
    net.rows["sw5"]["tags"] = ["spare"]
    await net.sync()
    net.delete("spare", "sw4", hold=False)
    await net.sync()
    await net.sync()
    assert not {"spare", "sw4"} & net.read().keys()
    for name in ("sw3", "sw5", "r1", "r2", "sw2:1", "sw3:1"):
        assert await read_found_links(net, name) == ([], {}), name

    move_by_hand(net, "sw3", "r1")
    move_in_source(net, "sw3", "r1")
    await net.sync()
    assert (await read_found_links(net, "sw3"))[1] == {"rack": {"r1"}}
    move_in_source(net, "sw3", "r2")
    await net.sync()
    assert (await read_found_links(net, "sw3"))[1] == {}


@pytest.mark.long
async def test_link_that_is_found_at_a_port_is_shown_for_its_cable(net: Network) -> None:
    async def move_on_both_sides(*ports: str) -> None:
        edit(net, "patch", ends=[net.find(port) for port in ports])
        net.rows["c1"]["ends"] = list(ports)
        assert not (await net.sync()).plan.counts["update"]

    async def read_found_ends() -> tuple[list[set[str]], set[str] | None]:
        [history] = await net.app.history(net.find("patch"))
        [blame] = await net.app.blame(net.find("patch"))
        current = blame.get_field("ends").found
        return [set(item.peer_ids or ()) for item in history.found], set(current.peer_ids or ()) if current else None

    net.rows["c1"]["label"] = "patch"
    await net.sync()
    fixed, second, third = (net.find(port) for port in ("sw1:1", "sw3:1", "sw4:1"))
    assert await read_found_ends() == ([], None)

    await move_on_both_sides("sw1:1", "sw3:1")
    assert await read_found_ends() == ([{fixed, second}], {fixed, second})
    assert (await read_found_links(net, "sw3:1"))[1] == {"cable": {"patch"}}
    assert "sw3" in net.cli.expect(0, "blame", "patch")

    await move_on_both_sides("sw1:1", "sw4:1")
    await move_on_both_sides("sw1:1")
    changes = [{fixed}, {fixed, third}, {fixed, second}]
    assert await read_found_ends() == (changes, {fixed})

    net.rows["c1"]["ends"] = ["sw1:1", "sw2:1"]
    await net.sync()
    assert await read_found_ends() == (changes, None)


async def test_deleted_cable_has_no_found_ends(net: Network) -> None:
    net.rows["c1"]["label"] = "patch"
    await net.sync()
    cable_id = net.find("patch")
    edit(net, "patch", ends=[net.find("sw1:1"), net.find("sw3:1")])
    del net.rows["c1"]
    await net.approve(await net.sync())  # The delete takes the end that a person has moved.
    assert "patch" not in net.read()

    [history] = await net.app.history(cable_id)
    [blame] = await net.app.blame(cable_id)
    assert history.found == []
    assert blame.get_field("ends").found is None


@pytest.mark.long
async def test_found_list_follows_later_changes_to_its_peers(net: Network) -> None:
    net.add_racks("sw3", "sw4", "sw5", lists_devices=True)
    await net.sync()
    move_by_hand(net, "sw3", "r2")
    move_in_source(net, "sw3", "r2")
    await net.sync()
    changes = [("devices", {"sw4", "sw5"})]
    assert await read_found_links(net, "r1") == (changes, {"devices": {"sw4", "sw5"}})

    net.extra_entries.clear()  # From now on, only the devices are written.
    net.add_racks("sw2", "sw4", "sw5", lists_devices=False)
    await net.sync()
    assert await read_found_links(net, "r1") == (changes, {"devices": {"sw2", "sw4", "sw5"}})

    net.delete("sw4", hold=False)
    await net.sync()
    assert "sw4" not in net.read()
    assert await read_found_links(net, "r1") == (changes, {"devices": {"sw2", "sw5"}})


@pytest.mark.long
@pytest.mark.parametrize("lists_devices", [False, True])
async def test_link_that_a_kept_edit_keeps_out_is_never_found(net: Network, lists_devices: bool) -> None:
    net.config["on_drift"] = "hold"
    net.add_racks("sw3", lists_devices=lists_devices)
    net.add("racks", "r3", site="ams", devices=[])
    await net.sync()
    move_by_hand(net, "sw3", "r2")
    move_in_source(net, "sw3", "r3")
    await net.reject(await net.sync())
    await net.sync()
    assert net.read()["sw3"]["rack"] == ["r2"]
    for name in ("sw3", "r3"):
        assert await read_found_links(net, name) == ([], {}), name

    move_in_source(net, "sw3", "r2")
    await net.sync()
    assert await read_found_links(net, "sw3") == ([("rack", {"r2"})], {"rack": {"r2"}})
