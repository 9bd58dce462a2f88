"""A document's new name waits if it looks like an object that the document does not declare."""

from producers.planner.result import Plan
from tests.support.harness.documents import DocumentLab, destroy, reconcile, update, upsert
from tests.support.plans.planning import operations


def list_held(run: Plan) -> set[tuple[str, str]]:
    if run.held_part is None:
        return set()
    assert {hold.cause for hold in run.held_part.holds} == {"similar_key"}
    return {(operation.action, operation.identity["name"]) for operation in operations(run.held_part)}


async def test_look_alikes_wait_with_their_ports(lab: DocumentLab) -> None:
    lab.pipeline.add("LabHost", name="sw7")
    lab.pipeline.add("LabPort", name="GigabitEthernet0/2", host=lab.pipeline.add("LabHost", name="sw1"))
    ports = upsert("Port", a={"name": "Gi0/2", "host": "sw1"}, b={"name": "eth0", "host": "#SW7"})
    run = await lab.compile(upsert("Host", "SW7", "sw9"), ports)
    assert list_held(run) == {("create", "SW7"), ("create", "Gi0/2"), ("create", "eth0")}


async def test_objects_that_stood_side_by_side_are_restored_without_a_question(lab: DocumentLab) -> None:
    lab.pipeline.add("LabHost", name="sw1")
    hosts = upsert("Host", "sw1", "SW1", "sw2", "SW2", padded={"name": "sw2 "})
    assert list_held(await lab.compile(hosts)) == set()


async def test_rename_to_a_look_alike_waits(lab: DocumentLab) -> None:
    host_id = lab.pipeline.add("LabHost", name="core1")
    lab.pipeline.add("LabPort", name="Ethernet1", host=host_id)
    await lab.run(upsert("Host", "sw1", "sw2"), upsert("Port", a={"name": "p", "host": "core1"}))
    renames = [
        update("Host", "sw1", name="CORE1"),
        update("Host", "sw2", name="SW2"),
        update("Port", ["core1", "p"], name="Eth1"),
    ]
    assert list_held(await lab.compile(*renames)) == {("update", "CORE1"), ("update", "Eth1")}


async def test_reconcile_does_not_replace_an_object_with_its_look_alike(lab: DocumentLab) -> None:
    await lab.run(reconcile("Host", "sw1", "sw2", "sw3"))
    run = await lab.compile(reconcile("Host", "SW1", "sw2", "sw3"))
    assert list_held(run) == {("create", "SW1"), ("delete", "sw1")}


async def test_destroyed_object_has_no_look_alike(lab: DocumentLab) -> None:
    await lab.run(upsert("Host", "sw1", "sw2", "sw3"))
    assert list_held(await lab.compile(destroy("Host", name="sw1"), upsert("Host", "SW1"))) == set()
