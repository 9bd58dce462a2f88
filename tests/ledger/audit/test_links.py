"""Links follow nodes in the state, in blame, in the history and in the feed. The planner and the writer are real."""

from collections.abc import AsyncIterator
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import pytest

from consumers.writer.recovery.checks import check_leftover_writes
from ledger.app.context import LogReporter
from ledger.app.reports.history import resolve_history
from ledger.audit.history.changes import ChangeFilter
from ledger.audit.history.object_history import FieldBlame, get_blame, get_history
from ledger.audit.history.state import list_state_changes, list_states
from ledger.audit.integrity.verify import verify_binding
from ledger.database.log import BindingRow
from ledger.plan.describe import format_name
from ledger.plan.records import list_references
from ledger.projections.names import Name
from ledger.store.ledger import Ledger
from producers.planner.result import Plan
from scripts.servers.sandbox import FaultAnswer, FaultRule
from tests.support.harness.delivery import PROPOSE, DeliveryLab
from tests.support.harness.lab import BY_NAME, NAME, Inventory
from tests.support.harness.pipeline import Pipeline, operations
from tests.support.harness.reverts import RevertLab
from tests.support.ledgers.feed_copy import build_copy, read_operations
from tests.support.plans.planning import entry, mapped, write_config
from tests.support.plans.sandbox_schema import attribute, kind, relationship
from tests.support.servers.sandbox import RunningSandbox

pytestmark = pytest.mark.slow

MANY: dict[str, Any] = {"cardinality": "many"}
HOST_LINKS = [
    relationship("site", "LabSite", "site"),
    relationship("ports", "LabPort", "port", kind="Component", on_delete="cascade", **MANY),
]
PORT_LINKS = [
    relationship("host", "LabHost", "port", kind="Parent", optional=False, min_count=1, max_count=1),
    relationship("cable", "LabCable", "cable", max_count=1),
    relationship("addresses", "LabAddress", "address", **MANY),
]
PORT_KEY: dict[str, Any] = {"hfid": ["host__name__value", "name__value"], "constraints": [["host", "name__value"]]}
NODES = [
    kind("Site", [NAME], [relationship("hosts", "LabHost", "site", **MANY)], hfid=BY_NAME),
    kind("Host", [NAME], HOST_LINKS, hfid=BY_NAME),
    kind("Port", [attribute("name", optional=False)], PORT_LINKS, **PORT_KEY),
    kind("Cable", [NAME], [relationship("ends", "LabPort", "cable", **MANY)], hfid=BY_NAME),
    kind("Address", [NAME], [relationship("port", "LabPort", "address", max_count=1)], hfid=BY_NAME),
]
MAPPING = [
    entry("LabSite", "sites", ["name"], mapped("name")),
    entry("LabHost", "hosts", ["name"], mapped("name"), mapped("site", reference="LabSite")),
    entry("LabPort", "ports", ["host", "name"], mapped("name"), mapped("host", reference="LabHost")),
    entry("LabCable", "cables", ["name"], mapped("name"), mapped("ends", reference="LabPort")),
    entry("LabAddress", "addresses", ["name"], mapped("name"), mapped("port", reference="LabPort")),
]
# The writer records no kind that lacks an id. The log then says as little about relationships as that of 0.6.0.
also_in_earlier_log = pytest.mark.parametrize("network", ["recorded", "unrecorded"], indirect=True)
also_without_peer_ids = pytest.mark.parametrize("network", ["recorded", "without peer ids"], indirect=True)


@dataclass
class Network(RevertLab, DeliveryLab):
    """Switches with the row ids 1, 2 and so on. Each has a port ``eth0`` with the same id, and there is one cable."""

    ledger: Ledger

    async def plan_rows(self, names: str, ends: list[int] | None = None, *, address: int | None = None) -> Plan:
        hosts = dict(enumerate(names.split(), start=1))
        rows: dict[str, Any] = {
            "sites": [{"id": 1, "name": "north"}],
            "hosts": [{"id": key, "name": name, "site": {"id": 1}} for key, name in hosts.items()],
            "ports": [{"id": key, "name": "eth0", "host": {"id": key}} for key in hosts],
            "cables": [{"id": 2, "name": "spare", "ends": []}],
            "addresses": [{"id": 1, "name": "ip", "port": address and {"id": address}}],
        }
        if ends is not None:
            rows["cables"].append({"id": 1, "name": "patch", "ends": [{"id": key} for key in ends]})
        loaded = write_config(self.pipeline.folder, rows, MAPPING, track_renames=True)
        return await self.pipeline.plan_loaded(loaded, ownership=await self.read_ownership(), prune=True)

    async def sync_rows(self, names: str, ends: list[int] | None = None, *, address: int | None = None) -> Plan:
        return await self.execute(await self.plan_rows(names, ends, address=address))

    def find_port(self, host: str) -> str:
        node = self.find(host)
        [port_id] = node.peer_ids(node.kind.ends["ports"].slot)
        return str(port_id)

    async def read_binding(self) -> BindingRow:
        await self.ledger.projections.catch_up(self.pipeline.binding_id)
        row = await self.ledger.bindings.get(self.pipeline.binding)
        assert row is not None
        return row

    async def blame(self, node_id: str, field: str, at: int | None = None) -> FieldBlame:
        [node] = await self.ledger.history.list_nodes([(await self.read_binding()).id], [node_id])
        return (await get_blame(self.ledger, node, at=at)).get_field(field)

    async def list_link_changes(self, node_id: str) -> list[tuple[str, str]]:
        """Return the run and the effect of each write from the other end in the history of an object, oldest first."""
        [node] = await self.ledger.history.list_nodes([(await self.read_binding()).id], [node_id])
        changes = []
        for item in reversed((await get_history(self.ledger, node)).entries):
            changes += [(item.run_id, change.link) for change in item.changes.values() if change.link]
        return list(changes)

    async def list_runs(self, name: str) -> set[str]:
        """Return the runs in the history of an object and its components, whose two forms must agree."""
        where = ChangeFilter().with_object([name])
        selected = await resolve_history(self.ledger, [await self.read_binding()], where, LogReporter())
        assert where.selector is not None
        [history] = await selected.list_attempts(where.selector)
        runs = {item.run_id for part in (history, *history.components) for item in part.entries}
        assert runs == {change.run_id async for page in selected.iter_timeline() for change in page}
        return runs

    async def require_same_links(self) -> None:
        """Compare the names and the links in the state, and the links in a copy from the feed, with the sandbox."""
        nodes = self.pipeline.sandbox.store.default_branch.nodes

        def get_name(node_id: str) -> str:
            node = nodes[node_id]
            parents = node.peer_ids(node.kind.ends["host"].slot) if node.kind.name == "LabPort" else ()
            return " / ".join([*map(get_name, parents), node.read("name")])

        row = await self.read_binding()
        copy = await build_copy(self.ledger, row)
        states = await list_states(self.ledger, row.id, row.head_position)
        assert {state.node.key: format_name(state.identity) for state in states} == {
            key: get_name(key) for key in nodes
        }
        for state in states:
            node = nodes[state.node.key]
            for field, peer_ids in state.peer_ids.items():
                expected = set(node.peer_ids(node.kind.ends[field].slot))
                assert set(peer_ids) == set(copy.nodes[node.id].list_peers(field)) == expected, field
                assert list_names(state.fields[field]) == sorted(map(get_name, expected))


def list_names(value: Any) -> list[str]:
    return sorted(format_name(reference["identity"]) for reference in list_references(value))


@pytest.fixture
async def network(
    request: pytest.FixtureRequest, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[Network]:
    log = getattr(request, "param", "recorded")
    if log != "recorded":  # No version up to 0.7.0 has recorded the ids of peers.
        monkeypatch.setattr("consumers.writer.peer_ids.PeerRecorder.get_peer_ids", lambda *_: {})
    nodes = NODES if log == "unrecorded" else [node | {"id": node["name"]} for node in NODES]
    with RunningSandbox({"main": "links", "nodes": nodes, "generics": []}, token="token") as sandbox:
        pipeline = Pipeline(tmp_path, sandbox, "main")
        async with replace(pipeline, log=[]).open_ledger() as ledger:
            yield Network(pipeline, ledger)


async def test_ports_stay_with_a_switch_whose_name_passes_to_another(network: Network) -> None:
    await network.sync_rows("sw1 sw2", [1, 2])
    port, before = network.find_port("sw1"), (await network.read_binding()).head_position
    await network.sync_rows("sw1-old sw2 sw1", [1, 2])

    await network.require_same_links()
    for at, name in [(None, "sw1-old"), (before, "sw1")]:
        host = await network.blame(port, "host", at)
        assert list_names(host.value) == list_names(host.claims[0].value) == [name]


@also_in_earlier_log
async def test_moved_cable_is_in_the_histories_of_the_switches_that_it_left_and_reached(network: Network) -> None:
    load = await network.sync_rows("sw1 sw2 sw3", [1, 2])
    move = await network.sync_rows("sw1 sw2 sw3", [3, 2])

    names = ["patch", "sw1", "sw1 / eth0", "sw3", "sw2", "north"]
    assert [name for name in names if move.run_id in await network.list_runs(name)] == names[:4]
    assert await network.list_link_changes(network.find("north").id) == []
    for host, cables, run in [("sw1", [], move), ("sw2", ["patch"], load), ("sw3", ["patch"], move)]:
        cable = await network.blame(network.find_port(host), "cable")
        assert cable.last_change is not None
        assert (list_names(cable.value), cable.last_change.run_id) == (cables, run.run_id)


async def test_moved_address_is_in_the_histories_of_its_ports(network: Network) -> None:
    load = await network.sync_rows("sw1 sw2", address=1)
    move = await network.sync_rows("sw1 sw2", address=2)

    assert await network.list_link_changes(network.find_port("sw1")) == [
        (load.run_id, "added"),
        (move.run_id, "removed"),
    ]
    assert move.run_id in await network.list_runs("sw2")


@pytest.mark.long
@also_in_earlier_log
async def test_cable_moves_between_switches_that_swap_their_names(network: Network) -> None:
    load = await network.sync_rows("a b c", [1, 3])
    first, second = network.find_port("a"), network.find_port("b")
    before = (await network.read_binding()).head_position
    swap = await network.plan_rows("b a c", [2, 3])
    await network.pipeline.apply(swap)  # A guard holds it.
    await network.pipeline.decide("plan.approved", swap.run_id)
    assert (await network.pipeline.drain(swap.run_id)).ending == "run.applied"
    await network.require_same_links()
    row = await network.read_binding()
    changes = await list_state_changes(network.ledger, row.id, before, row.head_position)
    assert sorted(name for change in changes for name in change.list_fields()) == ["ends", "name", "name"]
    revert = await network.revert(swap)

    await network.require_same_links()
    assert await network.list_link_changes(first) == [(load.run_id, "added"), (swap.run_id, "removed")]
    assert await network.list_link_changes(second) == [(swap.run_id, "added")]
    ends = await network.blame(network.find("patch").id, "ends")  # A revert writes the ports.
    assert ends.last_change is not None
    assert (list_names(ends.value), ends.last_change.run_id) == (["a / eth0", "c / eth0"], revert.run_id)


@also_in_earlier_log
async def test_cable_that_no_run_has_written_is_unplugged(network: Network) -> None:
    await network.sync_rows("sw1 sw2")
    old_port = network.find_port("sw1")
    network.pipeline.add("LabCable", name="patch", ends=[old_port, network.find_port("sw2")])
    await network.sync_rows("sw1 sw2", [1, 2])
    replacement = await network.sync_rows("sw1-old sw2 sw1", [3, 2])

    assert await network.list_link_changes(old_port) == [(replacement.run_id, "removed")]
    assert await network.list_link_changes(network.find_port("sw1")) == ([(replacement.run_id, "added")])


async def test_delete_of_a_cable_unplugs_its_ports(network: Network) -> None:
    load = await network.sync_rows("sw1 sw2", [1, 2])
    delete = await network.sync_rows("sw1 sw2")

    port = network.find_port("sw1")
    assert await network.list_link_changes(port) == [(load.run_id, "added"), (delete.run_id, "removed")]
    assert (await network.blame(port, "cable")).value is None


async def test_run_is_not_credited_with_what_a_person_unplugged(network: Network) -> None:
    load = await network.sync_rows("sw1 sw2 sw3", [1, 2])
    network.edit("patch", ends=[network.find_port("sw2")])
    await network.sync_rows("sw1 sw2 sw3", [3, 2])

    assert await network.list_link_changes(network.find_port("sw1")) == [(load.run_id, "added")]


@also_in_earlier_log
async def test_deleted_port_has_no_cable_that_its_run_has_unplugged(network: Network) -> None:
    load = await network.sync_rows("sw1 sw2 sw3", [1, 3])
    port = network.find_port("sw3")
    delete = await network.sync_rows("sw1 sw2", [1])

    assert await network.list_link_changes(port) == [(load.run_id, "added"), (delete.run_id, "removed")]
    operations = await read_operations(network.ledger, await network.read_binding())
    before = {item["node_id"]: item["before"] for message in operations for item in (message, *message["cascade"])}
    assert before[port] == {"name": "eth0", "host": {"identity": {"name": "sw3"}, "peer_kind": "LabHost"}}

    await network.revert(delete)
    await network.require_same_links()


@also_in_earlier_log
async def test_link_that_is_written_from_both_ends_follows_the_last_write(network: Network) -> None:
    async def write_sites(**hosts: list[str]) -> None:
        sites = {name: {"hosts": names} for name, names in hosts.items()}
        await network.load("sheet", {"Site": sites, "Host": {"a": {}, "b": {}}})

    async def write_hosts(**sites: str) -> None:
        hosts = {name: {"site": site} for name, site in sites.items()}
        inventory: Any = {"Site": {"north": {}, "south": {}}, "Host": hosts}
        await network.load("sheet", inventory, settings={"site": {"reference": "LabSite"}})

    await write_sites(north=["a"], south=["b"])
    await write_hosts(a="south", b="south")
    await network.require_same_links()
    await write_sites(north=["a", "b"], south=[])
    await network.require_same_links()


async def test_switch_that_is_renamed_by_hand_has_the_name_that_its_source_finds(network: Network) -> None:
    await network.sync_rows("sw1 sw2", [1, 2])
    network.edit("sw1", name="sw9")
    await network.sync_rows("sw9 sw2", [1, 2])
    await network.require_same_links()


@also_without_peer_ids
async def test_feed_has_the_id_of_a_peer_that_was_renamed_by_hand(network: Network) -> None:
    await network.sync_rows("sw1")
    network.edit("sw1", name="sw9")
    await network.load("ports", {"Port": {"eth1": {"host": "sw9"}}})

    *_, create = await read_operations(network.ledger, await network.read_binding())
    assert create["peer_ids"] == {"host": [network.find("sw9").id]}


async def test_switch_does_not_get_the_name_of_the_one_to_which_its_port_was_moved_by_hand(network: Network) -> None:
    async def sync(cable: str) -> None:
        ports = {"eth0": {"id": 1, "host": "sw1", "cable": cable}}
        inventory: Inventory = {"Host": {"sw1": {}}, "Cable": {"c1": {}, "c2": {}}, "Port": ports}
        config = {"track_renames": True, "on_drift": "keep"}
        await network.sync("netbox", inventory, config=config, settings={"cable": {"reference": "LabCable"}})

    await sync("c1")
    network.edit("eth0", host=network.pipeline.add("LabHost", name="by hand"))
    await sync("c2")

    assert network.get_peers("eth0", "cable") == {"c2"}
    key = Name.build("LabHost", {"name": "by hand"}).key
    holders = await network.ledger.ownership.find_nodes_by_key((await network.read_binding()).id, [key])
    assert holders[key] == [network.find("by hand").id]


@also_without_peer_ids
async def test_peer_that_the_ledger_meets_later_is_followed(network: Network) -> None:
    network.pipeline.add("LabHost", name="sw1")
    await network.load("ports", {"Port": {"eth0": {"host": "sw1"}}})
    for name in ("sw1", "sw9"):
        await network.load("hosts", {"Host": {name: {"id": 1}}}, config={"track_renames": True})

    assert list_names((await network.blame(network.find_port("sw9"), "host")).value) == ["sw9"]


async def load_hosts(network: Network, names: str, **others: Any) -> None:
    hosts = {name: {"id": key} for key, name in enumerate(names.split(), start=1)}
    settings = {"ends": {"reference": "LabPort"}}
    plan = await network.plan("hosts", {"Host": hosts, **others}, config={"track_renames": True}, settings=settings)
    if (await network.pipeline.apply(plan)).ending != "run.applied":  # A guard holds a swap.
        await network.pipeline.decide("plan.approved", plan.run_id)
        assert (await network.pipeline.drain(plan.run_id)).ending == "run.applied"


async def load_cable(network: Network, *hosts: str) -> Plan:
    cables = {"Cable": {"patch": {"ends": [f"{host}__eth0" for host in hosts]}}}
    return await network.load("cables", cables, settings={"ends": {"reference": "LabPort"}})


async def load_three_sources(network: Network) -> Plan:
    await load_hosts(network, "a b c")
    await network.load("ports", {"Port": {host: {"name": "eth0", "host": host} for host in "abc"}})
    return await load_cable(network, "a", "b")


@pytest.mark.parametrize("names", ["z b c", "b a c"])
@also_without_peer_ids
async def test_cable_finds_a_port_whose_source_has_not_seen_the_rename(network: Network, names: str) -> None:
    kept, left, reached = names.split()
    load = await load_three_sources(network)
    await load_hosts(network, names)
    move = await load_cable(network, kept, reached)

    await network.require_same_links()
    assert await network.list_link_changes(network.find_port(kept)) == [(load.run_id, "added")]
    assert (await network.list_link_changes(network.find_port(left)))[1:] == [(move.run_id, "removed")]


@pytest.mark.long
async def test_port_is_shown_under_the_name_that_its_switch_has_at_that_point(network: Network) -> None:
    await load_three_sources(network)
    before = (await network.read_binding()).head_position
    await load_hosts(network, "b a c")
    ledger, row = network.ledger, await network.read_binding()
    [host] = await ledger.history.list_nodes([row.id], [network.find("b").id])
    [port] = await ledger.history.list_nodes([row.id], [network.find_port("b")])

    assert (await get_blame(ledger, host, at=before)).node.name == "a"
    assert (await get_blame(ledger, port)).node.name == (await get_history(ledger, port)).node.name == "b / eth0"
    for name, is_shared in [("a", True), ("c", False)]:
        selected = await resolve_history(ledger, [row], ChangeFilter().with_object([name]), LogReporter())
        report = "".join([text async for text in selected.stream_report()])
        assert ("Several objects have had this name" in report) == is_shared


@pytest.mark.rules("G12")
async def test_masked_link_does_not_name_the_peer_from_which_it_was_written(network: Network) -> None:
    await network.sync_rows("sw1 sw2", [1, 2])
    [port] = await network.ledger.history.list_nodes([(await network.read_binding()).id], [network.find_port("sw1")])
    plugged = (await get_history(network.ledger, port)).entries[0]
    secret = plugged.model_copy(update={"changes": {"snmp_community": plugged.changes["cable"]}})

    for trace in ("patch", network.find("patch").id):
        assert trace in str(plugged.mask())
        assert trace not in str(secret.mask())


@also_without_peer_ids
async def test_run_that_swaps_names_moves_a_cable_between_the_ports_of_another_source(network: Network) -> None:
    await load_hosts(network, "a b c")
    await network.load("ports", {"Port": {host: {"name": "eth0", "host": host} for host in "abc"}})
    await load_hosts(network, "b a c", Cable={"patch": {"id": 1, "ends": ["a__eth0", "c__eth0"]}})
    await network.require_same_links()


@also_without_peer_ids
async def test_unknown_port_is_not_taken_for_that_of_a_replaced_switch(network: Network) -> None:
    await load_three_sources(network)
    await load_hosts(network, "a b c-old c")
    network.pipeline.add("LabPort", name="eth0", host=network.find("c").id)
    await load_cable(network, "a", "c")

    assert list_names((await network.blame(network.find("patch").id, "ends")).value) == ["a / eth0", "c / eth0"]
    assert await network.list_link_changes(network.find_port("c-old")) == []


async def test_merged_replacement_moves_the_cable(network: Network) -> None:
    await network.sync_rows("sw1 sw2", [1, 2])
    proposal = await network.plan_rows("sw1-old sw2 sw1", [3, 2])
    await network.pipeline.apply(proposal, policy=PROPOSE)
    network.merge()
    await network.admit_anything()

    await network.require_same_links()
    assert (await network.list_link_changes(network.find_port("sw1-old")))[1:] == [(proposal.run_id, "removed")]
    assert await network.list_link_changes(network.find_port("sw1")) == [(proposal.run_id, "added")]


@pytest.mark.long
@also_without_peer_ids
async def test_merged_link_leads_to_the_node_that_had_the_name_on_the_branch(network: Network) -> None:
    await network.sync_rows("sw1 sw2")
    await network.propose({"Port": {"eth9": {"host": "sw1"}}}, source="discovery")
    await network.sync_rows("sw1-old sw2 sw1")
    network.merge()
    await network.admit_anything()
    await network.require_same_links()


async def replace_switch_by_hand(network: Network) -> str:
    """Give the name of a synced switch to a new one, which no source knows. Return the id of the new one."""
    await network.load("hosts", {"Host": {"sw1": {}}})
    network.edit("sw1", name="sw1-old")
    return network.pipeline.add("LabHost", name="sw1")


async def read_host_ids(network: Network, port: str) -> list[str | None]:
    """Return the ids in the replayed link of a port to its switch. The log must verify and rebuild."""
    row = await network.read_binding()
    assert (await verify_binding(network.ledger, row.binding)).problems == []
    assert (await network.ledger.projections.rebuild(row.id)).changed_tables == []
    states = await list_states(network.ledger, row.id, row.head_position)
    [state] = [state for state in states if state.node.key == network.find(port).id]
    return state.peer_ids["host"]


async def test_link_leads_to_the_switch_that_has_replaced_another_by_hand(network: Network) -> None:
    new_id = await replace_switch_by_hand(network)
    run = await network.load("ports", {"Port": {"eth9": {"host": "sw1"}}})
    assert await read_host_ids(network, "eth9") == [new_id]

    await network.load("hosts", {"Host": {"sw1-old": {}, "sw1": {}}})
    assert list_names((await network.blame(network.find("eth9").id, "host")).value) == ["sw1"]
    assert run.run_id in await network.list_runs(new_id)
    assert run.run_id not in await network.list_runs(network.find("sw1-old").id)


@pytest.mark.parametrize("has_died", [False, True])
async def test_check_records_the_peers_that_it_has_seen(
    network: Network, monkeypatch: pytest.MonkeyPatch, has_died: bool
) -> None:
    new_id = await replace_switch_by_hand(network)
    pipeline = network.pipeline
    plan = await network.plan("ports", {"Port": {"eth9": {"host": "sw1"}}})
    pipeline.sandbox.faults.add(FaultRule(answer=FaultAnswer.DROP, write=True, kind="LabPort"))
    if has_died:  # The next writer records that outcome, and does not know what was sent.
        monkeypatch.setattr("consumers.writer.peer_ids.PeerRecorder.get_peer_ids", lambda *_: {})
    assert (await pipeline.apply(plan)).ending == "run.interrupted"
    async with pipeline.open_ledger(), pipeline.writer().claim() as session:
        await check_leftover_writes(session)

    assert pipeline.body("operation.unknown").get("peer_ids") == (None if has_died else {"host": [new_id]})
    assert pipeline.body("write.observed")["peer_ids"] == {"host": [new_id]}
    assert await read_host_ids(network, "eth9") == [new_id]


async def test_plan_of_another_tool_claims_the_peer_that_was_written(network: Network) -> None:
    new_id = await replace_switch_by_hand(network)
    planned = operations(await network.plan("ports", {"Port": {"eth9": {"host": "sw1"}}}))
    assert (await network.pipeline.apply(network.pipeline.hand_made(*planned))).ending == "run.applied"

    assert (await network.get_state("eth9")).get_value("host") == new_id
    assert [field for name, field in await network.list_drift() if "eth9" in name] == []


@pytest.mark.rules("G8")
@pytest.mark.parametrize("peer_ids", [{"host": ["one", "too many"]}, {"cable": ["not written"]}])
async def test_verify_reports_peers_that_the_plan_does_not_have(
    network: Network, monkeypatch: pytest.MonkeyPatch, peer_ids: dict[str, list[str]]
) -> None:
    host_id = network.pipeline.add("LabHost", name="sw1")
    await network.load("hosts", {"Host": {"sw1": {}}})
    monkeypatch.setattr("consumers.writer.peer_ids.PeerRecorder.get_peer_ids", lambda *_: peer_ids)
    await network.load("ports", {"Port": {"eth9": {"host": "sw1"}}})

    [problem] = (await verify_binding(network.ledger, network.pipeline.binding)).problems
    assert "linked objects in this event do not match the plan" in problem.message
    assert (await network.blame(network.find("eth9").id, "host")).peer_ids == [host_id]
