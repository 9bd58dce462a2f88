"""What a branch inherits from the default branch, and what its merge brings there."""

from collections.abc import AsyncIterator
from dataclasses import dataclass
from typing import Any

import pytest

from ledger.audit.history.object_history import get_blame
from ledger.audit.history.state import list_state_changes, list_states
from ledger.core.binding import DestinationBinding
from ledger.events.bodies.destination import SchemaRecorded
from ledger.plan.canonical import object_key
from ledger.plan.claims import ClaimChange
from ledger.store.history import END_OF_LOG
from tests.support.ledgers.audit_scenario import TAG, changed_tag, tag
from tests.support.ledgers.branches import close_branch, open_branch
from tests.support.ledgers.recorded_runs import recorder
from tests.support.ledgers.tags import BLUE, RED, Tags, claim, delete_tags, transfer

GREEN = "node-green"


@dataclass
class Server:
    """The default branch, on which source ``a`` has created red and blue, and two branches that were forked then."""

    main: Tags
    one: Tags
    two: Tags

    async def open(self, branch: Tags) -> None:
        await open_branch(branch.recording, self.main.recording)

    async def close(self, branch: Tags, *, merged: bool = True) -> int:
        return await close_branch(branch.recording, self.main.recording, merged=merged)


@pytest.fixture
async def server(tags: Tags, ledger_dsns: dict[str, str], binding: DestinationBinding) -> AsyncIterator[Server]:
    """Yield a server. Afterwards, empty tables must fill with the same rows, whichever binding comes first (G9)."""
    async with (
        recorder(ledger_dsns, DestinationBinding(url=binding.url, branch=f"{binding.branch}-one")) as one,
        recorder(ledger_dsns, DestinationBinding(url=binding.url, branch=f"{binding.branch}-two")) as two,
    ):
        server = Server(tags, Tags(one, runs=100), Tags(two, runs=200))
        await create(tags, "a", "red", color="1", size=1)
        await create(tags, "a", "blue", color="1")
        await server.open(server.one)
        await server.open(server.two)
        yield server

        ledger, binding_ids = tags.ledger, [tags.binding_id, one.binding_id, two.binding_id]
        for binding_id in binding_ids:
            await ledger.projections.update(binding_id)
        expected = [await ledger._session.fetch_all("digest_projections", binding_id) for binding_id in binding_ids]
        for binding_id in binding_ids:
            await ledger._session.fetch_all("delete_projections", binding_id)
            await ledger._session.fetch_all("move_cursor", binding_id, 0, bytes(32))
        for binding_id in reversed(binding_ids):
            await ledger.projections.rebuild(binding_id)
        assert [await ledger._session.fetch_all("digest_projections", item) for item in binding_ids] == expected


async def create(tags: Tags, source: str, name: str, **values: Any) -> None:
    operation = tag(name, **values)
    await tags.run(source, operation, claims=[claim(name, node=operation.operation_id, **values)])


async def read_values(tags: Tags, source: str = "a") -> dict[str, dict[str, Any]]:
    objects = (await tags.ledger.ownership.read(tags.binding_id)).objects
    return {node_id: owned.claims[source].values for node_id, owned in objects.items() if source in owned.claims}


async def record_fields(tags: Tags, renamed: dict[str, str], **fields: str) -> None:
    body = SchemaRecorded(kind=TAG, kind_id="tag", fields=fields, renamed=renamed)
    event = tags.recording.build_event("schema.recorded", body, key=str(fields))
    await tags.recording.writer.append(tags.recording.lease, [event])


async def test_branch_inherits_what_it_has_not_changed(server: Server) -> None:
    await server.one.run("b", claims=[claim("red", color="2")])
    await server.main.run("a", claims=[claim("blue", color="3")])

    ownership = await server.one.ledger.ownership.read(server.one.binding_id)
    red = ownership.objects[RED]
    assert (red.claimants, red.owners["color"], red.created_by) == (["a", "b"], "a", "a")
    assert (ownership.objects[BLUE].get_value("color"), ownership.inherited) == ("3", {BLUE})
    assert await read_values(server.main, "b") == await read_values(server.two, "b") == {}
    assert await server.one.ledger.sources.has_others(server.one.binding_id, "b")


@pytest.mark.slow
async def test_delete_on_a_branch_hides_the_node_its_name_and_links_to_it(server: Server) -> None:
    await server.main.run("b", claims=[claim("blue", links={"parent": RED})])
    await server.open(server.one)
    await server.one.run("a", delete_tags("red"), claims=[ClaimChange(kind=TAG, node=RED)])

    ledger, keys = server.one.ledger, [object_key(TAG, {"name": name}) for name in ("red", "blue")]
    objects = (await ledger.ownership.read(server.one.binding_id, [RED, BLUE])).objects
    assert (list(objects), objects[BLUE].claims["b"].links) == ([BLUE], {})
    assert list((await ledger.ownership.find_nodes_by_key(server.one.binding_id, keys)).values()) == [[BLUE]]
    assert RED in await server.main.read_owned()

    await server.close(server.one)
    assert await server.main.read_owned() == dict(objects)


async def test_new_branch_of_the_same_name_starts_afresh(server: Server) -> None:
    await create(server.one, "a", "green", color="1")
    await server.one.run("a", delete_tags("red"), claims=[])
    await server.close(server.one, merged=False)
    await server.open(server.one)
    assert list(await read_values(server.one)) == list(await read_values(server.main)) == [BLUE, RED]

    await server.close(server.one)
    assert list(await read_values(server.main)) == [BLUE, RED]


async def test_merge_brings_creations_names_and_every_write(server: Server) -> None:
    await create(server.one, "b", "green", color="1")
    for old, new in [("1", "2"), ("2", "3")]:
        update = changed_tag("green", color=new)
        await server.one.run("b", update, observed={"green": {"color": old}}, claims=[claim("green", color=new)])
    revision = await server.main.ledger.sources.get_revision(server.main.binding_id, "b")
    position = await server.close(server.one)

    green = (await server.main.read_owned())[GREEN]
    assert (green.created_by, green.get_value("color")) == ("b", "3")
    assert await server.main.select("name, created_position", "node", "1", "name = 'green'") == [("green", position)]
    is_merged_color = "field = 'color' and branch_position > 0"
    writes = await server.main.select("position, new", "field_write", "branch_position", is_merged_color)
    assert writes == [(position, '"1"'), (position, '"2"'), (position, '"3"')]
    assert await server.main.ledger.sources.get_revision(server.main.binding_id, "b") != revision
    assert b'"tags-103"' in (
        await server.main.ledger.sources.get_last_applied_manifest(server.main.binding_id, "b") or b""
    )


@pytest.mark.slow
async def test_last_merge_of_a_quiet_source_is_found_behind_many_others(server: Server) -> None:
    await server.one.run("b", claims=[claim("red", shape="round")])
    await server.two.run("b", claims=[claim("blue", shape="round")])
    await server.close(server.two)
    position = await server.close(server.one)  # The earlier run is merged later.
    await server.open(server.two)
    await server.two.run("b", claims=[claim("blue", shape="flat")])
    await server.close(server.two, merged=False)

    ledger, binding_id = server.main.ledger, server.main.binding_id
    for _ in range(22):
        assert (await ledger.sources.get_revision(binding_id, "b")).last_merge == position
        await server.open(server.one)
        await server.close(server.one)

    assert b'"tags-101"' in (await ledger.sources.get_last_applied_manifest(binding_id, "b") or b"")
    assert (await ledger.sources.get_revision(binding_id, "a")).last_merge is None


@pytest.mark.long
async def test_first_merge_owns_a_field_that_two_branches_claim(server: Server) -> None:
    await server.one.run("b", claims=[claim("red", shape="round")])
    await server.two.run("c", claims=[claim("red", shape="square")])
    await server.close(server.two)
    await server.close(server.one)

    [conflict] = (await server.main.read_owned())[RED].iter_conflicts()
    assert (conflict.field, conflict.owner, conflict.source) == ("shape", "c", "b")


async def test_merge_keeps_what_the_default_branch_changed_after_the_fork(server: Server) -> None:
    await server.one.run("a", claims=[claim("red", color="2", size=1, shape="round")])
    await server.main.run("a", claims=[claim("red", color="1", size=5)])
    await create(server.main, "a", "green", color="1")
    await server.one.run("a", claims=[claim("red", color="2", size=1)])
    await server.close(server.one)
    expected = {RED: {"color": "2", "size": 5}, BLUE: {"color": "1"}, GREEN: {"color": "1"}}
    assert await read_values(server.main) == expected


async def test_merge_does_not_bring_back_what_was_deleted_or_released(server: Server) -> None:
    await server.one.run("a", claims=[claim("blue", color="2"), claim("red", color="2")])
    update = changed_tag("red", shape="round")
    await server.one.run("b", update, observed={"red": {"shape": None}}, claims=[claim("red", shape="round")])
    await server.main.run("a", delete_tags("red"), claims=[ClaimChange(kind=TAG, node=BLUE)])
    await server.close(server.one)

    objects = await server.main.read_owned()
    assert (list(objects), objects[BLUE].claims) == ([BLUE], {})


@pytest.mark.long
async def test_transfer_on_a_branch_covers_inherited_claims(server: Server) -> None:
    await server.one.run("a")
    await transfer(server.one, "a", "b")
    assert list(await read_values(server.one, "b")) == list(await read_values(server.main, "a")) == [BLUE, RED]

    await server.close(server.one)
    assert list(await read_values(server.main, "b")) == [BLUE, RED]


async def test_field_that_a_branch_renamed_keeps_its_owner_after_the_merge(server: Server) -> None:
    await record_fields(server.main, {}, first="color")
    await server.open(server.one)
    await record_fields(server.one, {"color": "colour"}, first="colour")
    await server.one.run("a", claims=[claim("blue", colour="2")])
    await server.close(server.one)
    await record_fields(server.main, {"color": "colour"}, first="colour")
    assert await read_values(server.main) == {BLUE: {"colour": "2"}, RED: {"colour": "1", "size": 1}}


async def test_merge_of_a_branch_from_before_a_rename_gets_the_new_kind(server: Server) -> None:
    main = server.main
    await record_fields(main, {})
    await create(server.one, "a", "green")
    body = SchemaRecorded(kind="LabLabel", kind_id="tag", fields={}, renamed={}, renamed_kinds={TAG: "LabLabel"})
    event = main.recording.build_event("schema.recorded", body, key="rename")
    await main.recording.writer.append(main.recording.lease, [event])
    await server.close(server.one)

    objects = (await main.ledger.ownership.read(main.binding_id)).objects
    assert [owned.kind for owned in objects.values()] == ["LabLabel"] * 3
    assert await main.ledger.history.list_node_kinds([main.binding_id]) == ["LabLabel"]


async def test_write_in_doubt_follows_a_renamed_field(tags: Tags) -> None:
    async def read_doubts() -> dict[str, list[Any]]:
        await tags.ledger.projections.update(tags.binding_id)
        [node] = await tags.ledger.history.list_nodes([tags.binding_id], [RED])
        fields = [item for item in (await get_blame(tags.ledger, node)).fields if item.field != "name"]
        return {item.field: [entry.changes[item.field].new for entry in item.in_doubt] for item in fields}

    await record_fields(tags, {}, f1="color")
    await create(tags, "a", "red", color="1")
    await tags.run("a", changed_tag("red", color="2"), last="unknown", observed={"red": {"color": "1"}})
    await record_fields(tags, {"color": "shade"}, f1="shade")
    assert await read_doubts() == {"shade": ["2"]}

    await tags.run("a", changed_tag("red", shade="3"), observed={"red": {"shade": "2"}})
    assert await read_doubts() == {"shade": []}


async def test_state_and_diff_show_a_renamed_field_once(tags: Tags) -> None:
    await record_fields(tags, {}, f1="color")
    await create(tags, "a", "red", color="1")
    before = await tags.ledger.projections.update(tags.binding_id)
    await record_fields(tags, {"color": "shade"}, f1="shade")
    await tags.run("a", changed_tag("red", shade="2"), observed={"red": {"shade": "1"}})
    await tags.ledger.projections.update(tags.binding_id)

    [earlier] = await list_states(tags.ledger, tags.binding_id, before)
    [later] = await list_states(tags.ledger, tags.binding_id, END_OF_LOG)
    [change] = await list_state_changes(tags.ledger, tags.binding_id, before, END_OF_LOG)
    assert (earlier.fields, later.fields) == ({"color": "1", "name": "red"}, {"name": "red", "shade": "2"})
    assert change.list_fields() == {"shade": {"before": "1", "after": "2"}}


async def test_blame_follows_fields_that_swap_names(tags: Tags) -> None:
    async def read_values() -> dict[str, tuple[Any, str | None]]:
        await tags.ledger.projections.update(tags.binding_id)
        [node] = await tags.ledger.history.list_nodes([tags.binding_id], [RED])
        fields = [item for item in (await get_blame(tags.ledger, node)).fields if item.field != "name"]
        return {item.field: (item.value, item.former_name) for item in fields}

    await record_fields(tags, {}, f1="color", f2="shade")
    await create(tags, "a", "red", color="1", shade="2")
    await record_fields(tags, {"color": "shade", "shade": "color"}, f1="shade", f2="color")
    assert await read_values() == {"color": ("2", "shade"), "shade": ("1", "color")}

    await tags.run("a", changed_tag("red", color="3"), observed={"red": {"color": "2"}})
    assert await read_values() == {"color": ("3", None), "shade": ("1", "color")}

    await record_fields(tags, {"shade": "color"}, f1="color")  # The other field was removed.
    assert await read_values() == {"color": ("1", None)}


async def test_merge_keeps_the_baseline_of_a_value_that_the_branch_did_not_write(server: Server) -> None:
    await server.main.run("b", claims=[claim("red", color="2")])
    await server.open(server.one)
    await server.one.run("b", claims=[claim("red", color="2", shape="round")])
    await server.main.run("a", claims=[claim("red", size=1)])
    await server.close(server.one)

    red = (await server.main.read_owned())[RED]
    assert red.get_value("color") == "2"
    assert red.get_baseline().values.items() >= {"color": "1", "shape": "round"}.items()
