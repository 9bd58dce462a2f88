"""The history of an object includes its components."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

import pytest

from ledger.app.context import LogReporter
from ledger.app.reports.history import resolve_history
from ledger.audit.changes import ChangeFilter
from ledger.core.schema import parse_schema
from ledger.events.catalog import SchemaRecorded
from ledger.ownership.field_history import FieldHistory
from ledger.plan.model import PlannedOperation, RelationshipReference, RemovedObject
from tests.projections.tags import Tags, claim
from tests.support.harness.lab import BY_NAME, NAME
from tests.support.ledgers.audit_scenario import TAG, tag
from tests.support.ledgers.recorded_runs import Recorder
from tests.support.plans.operations import create, executed_delete, one, update
from tests.support.plans.sandbox_schema import kind, relationship


def link(field: str, peer: str) -> RelationshipReference:
    return one(field, TAG, name=peer)


def part(name: str, parent: str) -> PlannedOperation:
    return create(TAG, {"name": name}, {"name": name}, link("host", parent))


def change(name: str, *links: RelationshipReference, **values: Any) -> PlannedOperation:
    return update(TAG, {"name": name}, {"name": name, **values}, *links, destination_id=f"node-{name}")


@dataclass
class Story:
    """Tags stand for all kinds. Each run has one operation, and its source is the name of that step."""

    tags: Tags

    async def record_parents(self) -> None:
        body = SchemaRecorded(kind=TAG, kind_id="tag", fields={"1": "host", "2": "twin"}, renamed={}, parents=["host"])
        recording = self.tags.recording
        await recording.writer.append(recording.lease, [recording.build_event("schema.recorded", body, key="parents")])

    async def run(self, step: str, operation: PlannedOperation, **options: Any) -> None:
        if operation.action == "update":
            options.setdefault("observed", {operation.identity["name"]: {"note": None}})
        await self.tags.run(step, operation, **options)

    async def read(self, name: str, where: ChangeFilter = ChangeFilter()) -> list[str]:  # noqa: B008
        """Return the steps in the history of an object, after checking that its changes agree with its attempts."""
        ledger = self.tags.ledger
        await ledger.projections.catch_up()
        where = where.with_object([name])
        selected = await resolve_history(ledger, await ledger.bindings.list_all(), where, LogReporter())
        assert where.selector is not None
        entries = []
        for history in await selected.list_attempts(where.selector):
            for item in (history, *history.components):
                entries += item.entries
        written = {change.source async for page in selected.iter_pages() for change in page}
        assert written == {entry.source for entry in entries if entry.outcome != "failed"}
        return list(dict.fromkeys(entry.source for entry in sorted(entries, key=lambda entry: entry.position)))


@pytest.fixture
async def story(recording: Recorder) -> Story:
    story = Story(Tags(recording))
    await story.run("sw1", tag("sw1"))
    await story.run("sw2", tag("sw2"))
    return story


async def test_moved_component_takes_its_own_components_along(story: Story) -> None:
    await story.record_parents()
    await story.run("module", part("m1", "sw1"))
    await story.run("port", part("p1", "m1"))
    await story.run("twin", create(TAG, {"name": "t"}, {"name": "t"}, link("twin", "sw1")))
    await story.run("move", change("m1", link("host", "sw2")), observed={"m1": {"host": link("host", "sw1").value}})
    await story.run("away", change("p1", note="away"))
    await story.run("back", change("m1", link("host", "sw1")), observed={"m1": {"host": link("host", "sw2").value}})
    await story.run("home", change("p1", note="home"))

    assert await story.read("sw1") == ["sw1", "module", "port", "move", "back", "home"]
    assert await story.read("sw2") == ["sw2", "move", "away", "back"]
    assert await story.read("p1") == ["port", "away", "home"]
    assert await story.read("sw1", ChangeFilter(source="home")) == ["home"]


async def test_component_that_no_run_has_created_is_found(story: Story) -> None:
    await story.record_parents()
    await story.run("claimed", change("p1", note="a"), claims=[claim("p1", links={"host": "node-sw1"})])
    await story.run("moved", change("p2", link("host", "sw2")), observed={"p2": {"host": link("host", "sw1").value}})
    await story.run("later", change("p2", note="b"))
    removed = RemovedObject(
        id="node-p3",
        kind=TAG,
        identity={"name": "p3"},
        values={"name": "p3"},
        links={"host": {"node-sw1": TAG}},
        secrets=[],
        peer_identities={"node-sw1": {"name": "sw1"}},
    )
    await story.run("deleted", executed_delete(removed))

    assert await story.read("sw1") == ["sw1", "claimed", "moved", "deleted"]


@pytest.mark.parametrize("outcome", ["failed", "unknown"])
async def test_unconfirmed_create_of_a_component_is_listed(story: Story, outcome: str) -> None:
    await story.record_parents()
    await story.run("port", part("p1", "sw1"), last=outcome)
    assert (await story.read("sw1"), await story.read("sw2")) == (["sw1", "port"], ["sw2"])


async def test_earlier_log_has_the_objects_that_are_named_after_their_parent(story: Story) -> None:
    def change_port(name: str) -> PlannedOperation:
        identity = {"name": name, "host": link("host", "sw1").value}
        return update(TAG, identity, {"name": name, "note": "a"}, link("host", "sw1"), destination_id=f"node-{name}")

    await story.run("port", change_port("p1"), observed={"p1": {"note": None}}, partial_updates=True)
    await story.run("other", part("p2", "sw1"))
    await story.run("rename", update(TAG, {"name": "old"}, {"name": "old"}, destination_id="node-sw1"))
    plan = await story.tags.start("successor", tag("sw1"))
    await story.tags.recording.outcome(plan, 0, "applied", node_id="node-new")
    await story.tags.recording.ended(plan, "run.applied")
    await story.run("its-port", change_port("p3"), observed={"p3": {"note": None}}, partial_updates=True)

    assert await story.read("old") == ["sw1", "port", "rename"]
    assert await story.read("node-new") == ["successor", "its-port"]


def test_parent_links_are_recorded_once_also_for_a_kind_of_an_earlier_log() -> None:
    links = [
        relationship("host", "LabHost", "host", kind="Parent"),
        relationship("bay", "LabHost", "bay"),
        relationship("twin", "LabHost", "twin"),
    ]
    bays = relationship("bays", "LabPort", "bay", cardinality="many", kind="Component")
    nodes = [kind("Host", [NAME], [bays], hfid=BY_NAME), kind("Port", [NAME], links, hfid=BY_NAME) | {"id": "port"}]
    schema = parse_schema({"main": "components", "nodes": nodes, "generics": []})
    history = FieldHistory()
    history.add(
        SchemaRecorded(kind="LabPort", kind_id="port", fields=dict(schema.kinds["LabPort"].field_names), renamed={})
    )
    assert history.list_parent_fields() == {}

    [record] = history.find_changes(schema)
    history.add(record)
    assert (history.list_parent_fields(), history.find_changes(schema)) == ({"LabPort": ["bay", "host"]}, [])
