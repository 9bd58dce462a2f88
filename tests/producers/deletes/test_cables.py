"""A port does not block the delete of its cable, in documents and in syncs. The schema is schema library 2.0."""

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from uuid import uuid4

import pytest

from ledger.core.schema import parse_schema
from ledger.infrahub.cascades import Link
from ledger.infrahub.composition import Composition
from ledger.infrahub.nodes import PeerPointer
from tests.support.harness.cli import TOKEN, CommandLine
from tests.support.plans.planning import entry, mapped, write_config
from tests.support.plans.sandbox_schema import kind, relationship
from tests.support.plans.schema_library import load_library
from tests.support.servers.sandbox import RunningSandbox

Operation = dict[str, Any]
Cables = dict[str, list[int]]
"""The numbers of the switches that each cable connects, by its label."""

CABLES: Cables = {"a": [1, 2], "b": [3, 4], "c": [5, 6]}
WITHOUT_A: Cables = {"b": [3, 4], "c": [5, 6]}
EXEMPT = 'require_approval = { deletes = { except = ["DcimCable"] } }'


class Site:
    """Seven switches with one port each, whose cables come from a document or from rows."""

    def __init__(self, cli: CommandLine) -> None:
        self.cli = cli
        self.switches = list(range(1, 8))

    def sync_document(self, *operations: Operation, name: str = "git", code: int = 0, prune: bool = True) -> str:
        (self.cli.folder / "site.ndjson").write_text("\n".join(map(json.dumps, operations)))
        options = ["--prune"] if prune else []
        return self.cli.expect(code, "sync", "--document", "site.ndjson", "--name", name, "--yes", *options)

    def list_operations(self, cables: Cables | None, **port_fields: Any) -> list[Operation]:
        """Return a document. Without ``cables`` it has only the switches. ``port_fields`` are for the port of sw1."""
        devices = {f"sw{n}": {"name": f"sw{n}", "location": "#north"} for n in self.switches}
        ports = {
            f"p{n}": {"name": f"p{n}", "device": f"#sw{n}"} | (port_fields if n == 1 else {}) for n in self.switches
        }
        operations = [
            {"@type": "upsert", "object": "LocationSite", "value": {"north": {"name": "north"}}},
            {"@type": "reconcile", "object": "DcimDevice", "value": devices},
            {"@type": "upsert", "object": "InterfacePhysical", "value": ports},
        ]
        if cables is not None:
            entries = {
                label: {"label": label, "connected_endpoints": [f"#p{n}" for n in ends]}
                for label, ends in cables.items()
            }
            operations.append({"@type": "reconcile", "object": "DcimCable", "value": entries})
        return operations

    def sync_rows(self, rows: dict[str, Any], *mapping: dict[str, Any], code: int = 0, **config: Any) -> str:
        path = write_config(
            self.cli.folder, rows, mapping, name="rows", destination={"name": "infrahub"}, **config
        ).path
        return self.cli.expect(code, "sync", "--config-file", str(path), "--yes", "--prune", "--continue-on-error")

    def sync(self, way: str, cables: Cables, code: int = 0, **config: Any) -> str:
        """Sync some cables with the switches, from a ``document`` or from ``rows``."""
        if way == "document":
            return self.sync_document(*self.list_operations(cables), code=code)
        rows = {
            "sites": [{"id": "north", "name": "north"}],
            "devices": [{"id": f"sw{n}", "name": f"sw{n}", "location": "north"} for n in self.switches],
            "ports": [{"id": n, "name": f"p{n}", "device": f"sw{n}"} for n in self.switches],
            "cables": [{"id": label, "label": label, "ends": ends} for label, ends in cables.items()],
        }
        name = mapped("name")
        ends = mapped("connected_endpoints", "ends", "InterfacePhysical") | {"reference_by": "id"}
        mapping = [
            entry("LocationSite", "sites", ["name"], name),
            entry("DcimDevice", "devices", ["name"], name, mapped("location", reference="LocationSite")),
            entry("InterfacePhysical", "ports", ["device", "name"], name, mapped("device", reference="DcimDevice")),
            entry("DcimCable", "cables", ["label"], mapped("label"), ends),
        ]
        return self.sync_rows(rows, *mapping, code=code, **config)

    def add(self, kind_name: str, **fields: Any) -> str:
        """Create an object as a person would."""
        return self.cli.sandbox.store.create(kind_name, fields, branch=self.cli.branch)

    def edit(self, name: str, **fields: Any) -> None:
        """Change an object as a person would."""
        self.cli.sandbox.store.update(self.find(name), fields, branch=self.cli.branch)

    def find(self, name: str) -> str:
        nodes = self.cli.sandbox.store.branches[self.cli.branch].nodes.values()
        return next(node.id for node in nodes if name in map(node.values.get, ("name", "label", "address")))

    def read_cables(self) -> Cables:
        branch = self.cli.sandbox.store.branches[self.cli.branch]
        cables = {}
        for node in branch.iter_nodes("DcimCable"):
            ports = node.peer_ids(node.kind.ends["connected_endpoints"].slot)
            cables[node.values["label"]] = sorted(int(branch.nodes[port].values["name"][1:]) for port in ports)
        return cables

    def expect_no_drift(self) -> None:
        target = ["--url", self.cli.sandbox.url, "--branch", self.cli.branch]
        assert self.cli.read(0, "drift", *target) == []

    def find_run(self, state: str) -> str:
        """Return the id of the newest run in a state."""
        runs = [run for run in self.cli.read(0, "runs") if self.cli.branch in run["destination"]]
        return str(next(run["run_id"] for run in runs if run["state"] == state))

    def claim_link(self) -> None:
        """Let another source say that the port of sw1 has the cable ``a``."""
        port = {"name": "p1", "device": "sw1", "connector": self.find("a")}
        self.sync_document({"@type": "upsert", "object": "InterfacePhysical", "value": {"p": port}}, name="other")


@pytest.fixture(scope="module")
def library_sandbox() -> Iterator[RunningSandbox]:
    with RunningSandbox(load_library(), token=TOKEN) as sandbox:
        yield sandbox


@pytest.fixture
def site(tmp_path: Path, library_sandbox: RunningSandbox, cli_database: Path) -> Site:
    branch = f"test-{uuid4().hex[:12]}"
    library_sandbox.store.create_branch(branch)
    shared_schemas = {"XDG_CACHE_HOME": str(cli_database.parent / "cache")}
    cli = CommandLine(tmp_path, library_sandbox, branch, cli_database, shared_schemas)
    return Site(cli)


# What is a cable?


def list_cable_ends(document: dict[str, Any]) -> set[tuple[str, str]]:
    """Return each kind of cable in a schema with each kind of port that it can have."""
    schema = parse_schema(document)
    composition = Composition(schema)
    found = set()
    for holder in schema.kinds.values():
        for end in holder.relationships.values():
            for peer in schema.concrete_kinds(end.peer):
                if composition.is_cable_end(Link(PeerPointer(holder.kind, "1"), end.name, PeerPointer(peer, "2"))):
                    found.add((holder.kind, peer))
    return {(cable, port) for cable, port in found if schema.node(cable)}


def test_only_cables_of_the_schema_library_have_ends() -> None:
    assert list_cable_ends(load_library()) == {("DcimCable", "InterfacePhysical"), ("DcimCable", "DcimCircuitEndpoint")}


@pytest.mark.parametrize(
    ("own_links", "device_links", "is_cable"),
    [
        ([], [], True),
        ([relationship("owner", "LabDevice", "owner")], [], True),
        ([relationship("owner", "LabDevice", "owner", optional=False)], [], False),
        ([], [relationship("thing", "LabThing", "use")], False),
    ],
    ids=["plain", "optional link", "mandatory link", "other user"],
)
def test_cable_has_no_other_purpose(own_links: list[Any], device_links: list[Any], is_cable: bool) -> None:
    port_links = [
        relationship("device", "LabDevice", "device", kind="Parent", optional=False),
        relationship("thing", "LabThing", "end"),
    ]
    ports = relationship("ports", "LabPort", "end", cardinality="many")
    nodes = [kind("Device", [], device_links), kind("Port", [], port_links), kind("Thing", [], [ports, *own_links])]
    assert bool(list_cable_ends({"nodes": nodes, "generics": []})) == is_cable


@pytest.mark.slow
@pytest.mark.parametrize("way", ["document", "rows"])
def test_platform_address_and_cluster_stay_while_a_virtual_machine_uses_them(site: Site, way: str) -> None:
    north = site.add("LocationSite", name="north")
    keys = {"DcimPlatform": "name", "IpamIPAddress": "address", "ClusterHosting": "name"}
    used = {"DcimPlatform": "linux", "IpamIPAddress": "10.0.0.1/24", "ClusterHosting": "pool"}
    host = site.add("ClusterHosting", name="host", locations=[north], technology="kvm", status="active")
    machine = {"name": "vm", "host": host}
    site.sync_document(
        {"@type": "upsert", "object": "VirtualizationVirtualMachine", "value": {"m": machine}}, name="vms"
    )
    cluster = {"locations": ["north"], "technology": "kvm", "status": "active"}
    values = {name: {keys[name]: key} | (cluster if name == "ClusterHosting" else {}) for name, key in used.items()}
    mapping = []
    for name, fields in values.items():
        links = {"locations": "LocationSite"}
        mapping.append(
            entry(name, name, [keys[name]], *(mapped(field, reference=links.get(field)) for field in fields))
        )
    if way == "document":
        site.sync_document(*({"@type": "upsert", "object": name, "value": {name: values[name]}} for name in used))
    else:
        site.sync_rows({name: [{"id": 1} | values[name]] for name in used}, *mapping)
    platform, address, pool = map(site.find, used.values())
    site.edit("vm", platform=platform, primary_address=address, worker_in_cluster=pool)

    if way == "document":
        scopes = {name: {keys[name]: key} for name, key in used.items()}
        empty = [{"@type": "reconcile", "object": name, "scope": scopes[name], "value": {}} for name in used]
        output = site.sync_document(*empty, code=3)
    else:
        output = site.sync_rows({name: [] for name in used}, *mapping)

    output = " ".join(output.split())
    assert "still links to it (field platform)" in output
    assert "still links to it (field primary_address)" in output
    assert "ClusterHosting 'pool' cannot be deleted" in output
    assert {platform, address, pool} <= site.cli.sandbox.store.branches[site.cli.branch].nodes.keys()


# When is it deleted?


@pytest.mark.long
@pytest.mark.slow
def test_document_removes_a_cable_and_a_revert_restores_it(site: Site) -> None:
    site.sync("document", CABLES)
    site.sync("document", WITHOUT_A)
    assert site.read_cables() == WITHOUT_A
    site.expect_no_drift()
    revert = site.cli.read(0, "revert", site.find_run("applied"))
    site.cli.summary(site.cli.apply(revert), 0)
    assert site.read_cables() == CABLES


@pytest.mark.slow
def test_destroy_removes_all_cables_without_a_question(site: Site) -> None:
    site.sync("document", CABLES)
    site.sync_document({"@type": "destroy", "object": "DcimCable"})
    assert site.read_cables() == {}


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.parametrize("way", ["document", "rows"])
def test_repatch_needs_nobody(site: Site, way: str) -> None:
    site.cli.declare(EXEMPT)
    site.sync(way, CABLES, prune_after="1h")
    site.sync(way, WITHOUT_A | {"new": [1, 7]}, prune_after="1h")
    assert site.read_cables() == WITHOUT_A | {"new": [1, 7]}
    site.expect_no_drift()


@pytest.mark.slow
@pytest.mark.parametrize("way", ["document", "rows"])
def test_replacement_of_a_cable_that_was_moved_by_hand_waits(site: Site, way: str) -> None:
    site.cli.declare(EXEMPT)
    site.sync(way, CABLES)
    site.edit("a", connected_endpoints=[site.find("p1"), site.find("p7")])
    site.sync(way, WITHOUT_A | {"new": [1, 7]}, code=7)
    assert site.read_cables() == WITHOUT_A | {"a": [1, 7]}


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.parametrize(
    ("renamed", "is_approved"), [([1], False), ([1, 2], True)], ids=["one end, by hand", "both ends, approved"]
)
def test_cable_that_is_named_after_a_renamed_switch_is_not_replaced_unasked(
    site: Site, renamed: list[int], is_approved: bool
) -> None:
    site.cli.declare(EXEMPT)
    site.sync_document(*site.list_operations(None))
    ends = mapped("connected_endpoints", "ends", "InterfacePhysical")
    mapping = entry("DcimCable", "cables", ["label"], mapped("label"), ends)
    names = {n: f"sw{n}" for n in site.switches}

    def sync(code: int = 0) -> str:
        rows = []
        for a, b in CABLES.values():
            rows.append({"label": f"{names[a]}-{names[b]}", "ends": [f"{names[a]}__p{a}", f"{names[b]}__p{b}"]})
        return site.sync_rows({"cables": rows}, mapping, code=code)

    sync()
    before, cable_id = site.read_cables(), site.find("sw1-sw2")

    # The rename of the switch still waits, so the new row has ends that do not exist.
    names |= {n: f"core{n}" for n in renamed}
    assert "'core1__p1', but no such" in sync()
    assert site.read_cables() == before

    for n in renamed:
        site.cli.sandbox.store.update(site.find(f"sw{n}"), {"name": names[n]}, branch=site.cli.branch)
    assert "has the same ports as" in sync(code=7)
    assert site.read_cables() == before

    label = f"core1-{names[2]}"
    if is_approved:
        site.cli.expect(0, "approve", site.find_run("waiting"), "--reason", "Checked.")
    else:
        site.edit("sw1-sw2", label=label)
    writes = site.cli.mutations()
    sync()
    assert site.cli.mutations() == writes
    assert site.read_cables() == {label: [1, 2], "sw3-sw4": [3, 4], "sw5-sw6": [5, 6]}
    assert site.find(label) == cable_id


def sync_sheets(site: Site, names: dict[int, str], cables: Cables, code: int = 0) -> None:
    """Sync switches with serial numbers, some under other ``names``, and their cables. Any error refuses the plan."""
    names = {n: f"sw{n}" for n in site.switches} | names
    rows: dict[str, Any] = {
        "sites": [{"name": "north"}],
        "devices": [{"name": name, "serial": f"SN{n}", "location": "north"} for n, name in names.items()],
        "ports": [{"name": f"p{n}", "device": name} for n, name in names.items()],
        "cables": [{"label": label, "ends": [f"{names[n]}__p{n}" for n in ends]} for label, ends in cables.items()],
    }
    name, location = mapped("name"), mapped("location", reference="LocationSite")
    mapping = [
        entry("LocationSite", "sites", ["name"], name),
        entry("DcimDevice", "devices", ["name"], name, mapped("serial_number", "serial"), location),
        entry("InterfacePhysical", "ports", ["device", "name"], name, mapped("device", reference="DcimDevice")),
        entry(
            "DcimCable",
            "cables",
            ["label"],
            mapped("label"),
            mapped("connected_endpoints", "ends", "InterfacePhysical"),
        ),
    ]
    path = write_config(site.cli.folder, rows, mapping, name="rows", destination={"name": "infrahub"}).path
    site.cli.expect(code, "sync", "--config-file", str(path), "--yes", "--prune")


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.parametrize("is_renamed", [True, False], ids=["renamed", "replaced"])
def test_relabelled_cable_follows_the_decision_on_its_switch(site: Site, is_renamed: bool) -> None:
    sync_sheets(site, {}, CABLES)
    cable_id = site.find("a")
    relabelled = WITHOUT_A | {"core1-sw2": [1, 2]}

    sync_sheets(site, {1: "core1"}, relabelled, code=7)
    run_id = site.find_run("waiting")
    planned = site.cli.read(0, "runs", "show", run_id)["planned_changes"]
    assert (planned["renamed"], planned["names"]) == (2, {"renamed": ["sw1 to core1"]})
    if not is_renamed:
        site.cli.expect(0, "reject", run_id, "--only", "core1", "--reason", "Another switch.")
        sync_sheets(site, {1: "core1"}, relabelled, code=7)
    assert site.read_cables() == CABLES

    site.cli.expect(0, "approve", site.find_run("waiting"), "--reason", "Checked.")
    sync_sheets(site, {1: "core1"}, relabelled)
    assert site.read_cables() == relabelled
    assert (site.find("core1-sw2") == cable_id) == is_renamed


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.parametrize("label", ["new", "b"], ids=["new cable", "existing cable"])
def test_repatch_of_a_renamed_switch_follows_the_rename(site: Site, label: str) -> None:
    sync_sheets(site, {}, CABLES)
    repatched = WITHOUT_A | {label: [1, 7]}

    sync_sheets(site, {1: "core1"}, repatched, code=7)
    assert site.read_cables() == CABLES

    site.cli.expect(0, "approve", site.find_run("waiting"), "--reason", "Checked.")
    sync_sheets(site, {1: "core1"}, repatched)
    assert site.read_cables() == repatched


@pytest.mark.long
@pytest.mark.slow
def test_cable_between_a_renamed_and_a_rejected_switch_stays_whole(site: Site) -> None:
    sync_sheets(site, {}, CABLES)
    names, relabelled = {1: "core1", 2: "core2"}, WITHOUT_A | {"core1-core2": [1, 2]}
    sync_sheets(site, names, relabelled, code=7)
    site.cli.expect(0, "reject", site.find_run("waiting"), "--only", "core1", "--reason", "Another switch.")
    remainder = site.find_run("waiting")
    sync_sheets(site, names, relabelled, code=7)

    site.cli.expect(0, "approve", remainder, "--reason", "Checked.")
    sync_sheets(site, names, relabelled, code=7)
    assert site.read_cables() == CABLES


@pytest.mark.long
@pytest.mark.slow
def test_grace_period_keeps_missing_cables_and_does_not_delay_a_repatch(site: Site) -> None:
    site.cli.declare(EXEMPT)
    site.sync("rows", CABLES, prune_after="1h")
    site.sync("rows", WITHOUT_A, prune_after="1h")
    assert site.read_cables() == CABLES
    site.sync("rows", WITHOUT_A | {"new": [1, 7]}, prune_after="1h")
    assert site.read_cables() == WITHOUT_A | {"new": [1, 7]}


@pytest.mark.long
@pytest.mark.slow
def test_document_retires_a_switch_with_its_cable_only_as_a_whole(site: Site) -> None:
    site.cli.declare(EXEMPT)
    site.sync("document", CABLES)
    site.switches.remove(1)
    site.sync("document", WITHOUT_A, code=7)
    assert site.read_cables() == CABLES

    token = site.cli.read(0, "token", "create", f"grace-{site.cli.branch}", "--role", "approver")["token"]
    site.cli.expect(0, "approve", site.find_run("waiting"), "--reason", "Retired.", APPLY_LEDGER_APPROVER_TOKEN=token)
    assert site.read_cables() == WITHOUT_A


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.parametrize(("way", "code"), [("document", 3), ("rows", 0)])
def test_link_that_another_source_claims_keeps_the_cable(site: Site, way: str, code: int) -> None:
    site.sync(way, CABLES)
    site.claim_link()
    output = site.sync(way, WITHOUT_A, code=code)
    assert "according to source 'other', still links to it" in " ".join(output.split())
    assert site.read_cables() == CABLES


@pytest.mark.long
@pytest.mark.slow
def test_writer_refuses_the_delete_if_another_source_has_claimed_the_link_since(site: Site) -> None:
    site.sync("document", CABLES)
    site.sync_document(*site.list_operations(WITHOUT_A), prune=False, code=7)
    site.claim_link()
    output = site.cli.expect(6, "approve", site.find_run("waiting"), "--reason", "Unplugged.")
    assert "source 'other' supplies that object or a link to it" in " ".join(output.split())
    assert site.read_cables() == CABLES


@pytest.mark.long
@pytest.mark.slow
def test_link_that_the_document_states_from_the_port_keeps_the_cable(site: Site) -> None:
    site.sync("document", CABLES)
    for cables in (WITHOUT_A, WITHOUT_A | {"new": [2, 7]}):
        output = site.sync_document(*site.list_operations(cables, connector=site.find("a")), code=3)
        assert "DcimCable 'a' cannot be deleted" in " ".join(output.split())
    site.sync_document(*site.list_operations(WITHOUT_A, connector=None))
    assert site.read_cables() == WITHOUT_A


@pytest.mark.long
@pytest.mark.slow
def test_emptied_list_of_exempt_cables_waits_for_a_decision(site: Site) -> None:
    site.cli.declare(EXEMPT)
    site.sync("document", CABLES)
    assert "any of its 3 DcimCable objects" in " ".join(site.sync("document", {}, code=7).split())
    site.cli.expect(0, "reject", site.find_run("waiting"), "--reason", "The list is empty by accident.")
    site.sync("document", {})
    assert site.read_cables() == CABLES
