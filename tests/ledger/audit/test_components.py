"""The history of an object includes its components."""

from dataclasses import dataclass
from typing import Any

import pytest

from ledger.app.context import LogReporter
from ledger.app.reports.history import resolve_history
from ledger.audit.history.changes import ChangeFilter
from ledger.core.schema import parse_schema
from ledger.events.bodies.destination import SchemaRecorded
from ledger.ownership.field_history import FieldHistory
from ledger.plan.model import PlannedOperation, RelationshipReference, RemovedObject
from tests.support.harness.lab import BY_NAME, NAME
from tests.support.ledgers.recorded_runs import Recorder
from tests.support.ledgers.tags import Tags, claim
from tests.support.plans.operations import create, executed_delete, one, update
from tests.support.plans.sandbox_schema import kind, relationship

DEVICE, MODULE, PORT = "LabDevice", "LabModule", "LabPort"


def in_device(name: str) -> RelationshipReference:
    return one("device", DEVICE, name=name)


def in_module(name: str) -> RelationshipReference:
    return one("module", MODULE, name=name)


def build_create(object_kind: str, name: str, *links: RelationshipReference) -> PlannedOperation:
    return create(object_kind, {"name": name}, {"name": name}, *links)


def build_update(object_kind: str, name: str, *links: RelationshipReference, **values: Any) -> PlannedOperation:
    return update(object_kind, {"name": name}, {"name": name, **values}, *links, destination_id=f"node-{name}")


@dataclass
class Inventory:
    """Records runs on devices, modules and ports. The node id of ``sw1`` is ``node-sw1``.

    Each run has one operation and a label, such as ``create-sw1``. The label is recorded as the run's source, so a test
    can tell which runs a history includes.
    """

    runs: Tags

    async def record_parent_links(self) -> None:
        """Record that a module belongs to a device, and a port to a device or a module. ``uplink`` is a plain link."""
        recording = self.runs.recording
        fields = {"1": "device", "2": "module", "3": "uplink"}
        for name, parents in {MODULE: ["device"], PORT: ["device", "module"]}.items():
            body = SchemaRecorded(kind=name, kind_id=name, fields=fields, renamed={}, parents=parents)
            await recording.writer.append(recording.lease, [recording.build_event("schema.recorded", body, key=name)])

    async def record(self, label: str, operation: PlannedOperation, **options: Any) -> None:
        if operation.action == "update":
            options.setdefault("observed", {operation.identity["name"]: {"note": None}})
        await self.runs.run(label, operation, **options)

    async def move(self, label: str, object_kind: str, name: str, *, old_device: str, new_device: str) -> None:
        observed = {name: {"device": in_device(old_device).value}}
        await self.record(label, build_update(object_kind, name, in_device(new_device)), observed=observed)

    async def list_history(self, name: str, where: ChangeFilter = ChangeFilter()) -> list[str]:  # noqa: B008
        """Return the labels of the runs in the history of an object and its components, oldest first."""
        ledger = self.runs.ledger
        await ledger.projections.catch_up()
        where = where.with_object([name])
        selected = await resolve_history(ledger, await ledger.bindings.list_all(), where, LogReporter())
        assert where.selector is not None
        attempts = []
        for history in await selected.list_attempts(where.selector):
            for item in (history, *history.components):
                attempts += item.entries

        # The list of changes is a second view of the same history, without the failed attempts.
        changed_by = {change.source async for page in selected.iter_timeline() for change in page}
        assert changed_by == {attempt.source for attempt in attempts if attempt.outcome != "failed"}

        attempts.sort(key=lambda attempt: attempt.position)
        return list(dict.fromkeys(attempt.source for attempt in attempts))


@pytest.fixture
async def inventory(recording: Recorder) -> Inventory:
    inventory = Inventory(Tags(recording))
    await inventory.record("create-sw1", build_create(DEVICE, "sw1"))
    await inventory.record("create-sw2", build_create(DEVICE, "sw2"))
    return inventory


async def test_moved_component_takes_its_own_components_along(inventory: Inventory) -> None:
    await inventory.record_parent_links()
    await inventory.record("create-module", build_create(MODULE, "m1", in_device("sw1")))
    await inventory.record("create-port", build_create(PORT, "p1", in_module("m1")))
    await inventory.record("link-foreign-port", build_create(PORT, "p2", one("uplink", DEVICE, name="sw1")))
    await inventory.move("move-to-sw2", MODULE, "m1", old_device="sw1", new_device="sw2")
    await inventory.record("edit-port-in-sw2", build_update(PORT, "p1", note="a"))
    await inventory.move("move-to-sw1", MODULE, "m1", old_device="sw2", new_device="sw1")
    await inventory.record("edit-port-in-sw1", build_update(PORT, "p1", note="b"))

    # Both devices show each move. Only the device that had the module at the time shows an edit of the module's port.
    assert await inventory.list_history("sw1") == [
        "create-sw1",
        "create-module",
        "create-port",
        "move-to-sw2",
        "move-to-sw1",
        "edit-port-in-sw1",
    ]
    assert await inventory.list_history("sw2") == ["create-sw2", "move-to-sw2", "edit-port-in-sw2", "move-to-sw1"]
    assert await inventory.list_history("p1") == ["create-port", "edit-port-in-sw2", "edit-port-in-sw1"]
    assert await inventory.list_history("sw1", ChangeFilter(source="edit-port-in-sw1")) == ["edit-port-in-sw1"]


async def test_component_that_no_run_has_created_is_found(inventory: Inventory) -> None:
    await inventory.record_parent_links()

    # Only a claim says that p1 belongs to sw1.
    port_claim = claim("p1", links={"device": "node-sw1"}).model_copy(update={"kind": PORT})
    await inventory.record("edit-p1", build_update(PORT, "p1", note="a"), claims=[port_claim])

    # Only the previous value of a link says that p2 belonged to sw1.
    await inventory.move("move-p2-to-sw2", PORT, "p2", old_device="sw1", new_device="sw2")
    await inventory.record("edit-p2-in-sw2", build_update(PORT, "p2", note="b"))

    # Only the record of a delete says that p3 belonged to sw1.
    removed = RemovedObject(
        id="node-p3",
        kind=PORT,
        identity={"name": "p3"},
        values={"name": "p3"},
        links={"device": {"node-sw1": DEVICE}},
        secrets=[],
        peer_identities={"node-sw1": {"name": "sw1"}},
    )
    await inventory.record("delete-p3", executed_delete(removed))

    assert await inventory.list_history("sw1") == ["create-sw1", "edit-p1", "move-p2-to-sw2", "delete-p3"]


@pytest.mark.parametrize("outcome", ["failed", "unknown"])
async def test_unconfirmed_create_of_a_component_is_listed(inventory: Inventory, outcome: str) -> None:
    await inventory.record_parent_links()
    await inventory.record("create-port", build_create(PORT, "p1", in_device("sw1")), last=outcome)

    assert await inventory.list_history("sw1") == ["create-sw1", "create-port"]
    assert await inventory.list_history("sw2") == ["create-sw2"]


async def test_earlier_log_has_the_objects_that_are_named_after_their_parent(inventory: Inventory) -> None:
    """The log of an earlier version has no record of parent links, so only a key can show that a port is in sw1."""

    async def edit_port_keyed_by_sw1(label: str, name: str) -> None:
        identity = {"name": name, "device": in_device("sw1").value}
        edit = update(PORT, identity, {"name": name, "note": "a"}, in_device("sw1"), destination_id=f"node-{name}")
        await inventory.record(label, edit, partial_updates=True)

    await edit_port_keyed_by_sw1("edit-old-port", "p1")
    await inventory.record("create-port-keyed-by-name", build_create(PORT, "p2", in_device("sw1")))

    # sw1 is renamed, and a new device takes its name.
    await inventory.record("rename-sw1", update(DEVICE, {"name": "old"}, {"name": "old"}, destination_id="node-sw1"))
    plan = await inventory.runs.start("create-new-sw1", build_create(DEVICE, "sw1"))
    await inventory.runs.recording.outcome(plan, 0, "applied", node_id="node-new")
    await inventory.runs.recording.ended(plan, "run.applied")
    await edit_port_keyed_by_sw1("edit-new-port", "p3")

    assert await inventory.list_history("old") == ["create-sw1", "edit-old-port", "rename-sw1"]
    assert await inventory.list_history("node-new") == ["create-new-sw1", "edit-new-port"]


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
