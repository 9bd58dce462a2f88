"""Syncs of a small inventory that changes, each checked against the store of the sandbox."""

from typing import Any

from ledger.core.exit_codes import ExitCode
from ledger.plan.coverage import CoverageLine
from producers.planner.result import Plan
from tests.support.harness.pipeline import Pipeline
from tests.support.plans.artifacts import read_coverage
from tests.support.plans.planning import Rows, entry, mapped, write_config
from tests.support.plans.sandbox_schema import attribute, kind, relationship

NAME = attribute("name", optional=False, unique=True)
BY_NAME = ["name__value"]
NODES = [
    kind("Campus", [NAME], hfid=BY_NAME),
    kind(
        "Host",
        [NAME, attribute("note"), attribute("mtu", "Number", default_value=1500)],
        [
            relationship("place", "LabCampus", "place", max_count=1),
            relationship("main_address", "LabAddress", "main_address", max_count=1),
            relationship("uplink", "LabPort", "uplink", max_count=1),
            relationship("ports", "LabPort", "host_port", cardinality="many"),
        ],
        hfid=BY_NAME,
    ),
    kind(
        "Port",
        [attribute("name", optional=False)],
        [
            relationship("host", "LabHost", "host_port", optional=False, min_count=1, max_count=1),
            relationship("addresses", "LabAddress", "port_address", cardinality="many"),
            relationship("link", "LabPort", "link", max_count=1),
        ],
        hfid=["host__name__value", "name__value"],
        constraints=[["host", "name__value"]],
    ),
    kind("Address", [NAME], [relationship("port", "LabPort", "port_address", max_count=1)], hfid=BY_NAME),
    kind("Segment", [NAME, attribute("number", "Number", optional=False, unique=True)], hfid=BY_NAME),
    kind("Asset", [NAME, attribute("number", "Number", unique=True)], hfid=BY_NAME),
]
IDENTIFIERS = {"Host": ["place", "name"], "Port": ["host", "name"]}
MAPPING = [
    entry(
        node["kind"],
        node["name"],
        IDENTIFIERS.get(node["name"], ["name"]),
        *(mapped(item["name"]) for item in node["attributes"]),
        *(mapped(item["name"], reference=item["peer"]) for item in node["relationships"]),
    )
    for node in NODES
]
LINKS = {item["name"] for node in NODES for item in node["relationships"]}
Inventory = dict[str, dict[str, dict[str, Any]]]
"""Fields by kind and object name. Peers are given by name."""


async def plan(pipeline: Pipeline, inventory: Inventory, *, ordered: bool = False, **options: Any) -> Plan:
    def refer(value: Any) -> Any:
        return [refer(item) for item in value] if isinstance(value, list) else value and {"id": value}

    rows: Rows = {
        endpoint: [
            {"id": name, "name": name} | {key: refer(value) if key in LINKS else value for key, value in fields.items()}
            for name, fields in objects.items()
        ]
        for endpoint, objects in inventory.items()
    }
    mapping = [item for item in MAPPING if item["mapping"] in inventory]
    order = [item["name"] for item in mapping] if ordered else []
    # These plans do not read the ledger, so only a mirror removes what an earlier plan has written.
    loaded = write_config(pipeline.folder, rows, mapping, order=order, on_drift="overwrite")
    return await pipeline.plan_loaded(loaded, **options)


def read_lines(run: Plan, action: str) -> list[CoverageLine]:
    return [line for line in read_coverage(run.run_dir) if line.action == action]


def find_differences(pipeline: Pipeline, inventory: Inventory) -> set[str]:
    """Return the names of the objects that differ from the inventory, reading the sandbox's store directly."""
    nodes = pipeline.sandbox.store.branches[pipeline.branch].nodes
    by_name = {node.values["name"]: node for node in nodes.values()}
    assert len(by_name) == len(nodes), "an object was duplicated"

    def matches(name: str, field: str, value: Any) -> bool:
        node = by_name[name]
        if field in LINKS:
            peers = {nodes[peer].values["name"] for peer in node.peer_ids(node.kind.ends[field].slot)}
            return peers == set([value] if isinstance(value, str) else value or ())
        return node.is_default(field) if value in (None, "") else bool(node.read(field) == value)

    return {
        name
        for objects in inventory.values()
        for name, fields in objects.items()
        if name not in by_name or not all(matches(name, field, value) for field, value in fields.items())
    }


async def sync(pipeline: Pipeline, inventory: Inventory, **options: Any) -> Plan:
    """Plan and apply once, and check that exactly the rows reported as skipped still differ."""
    run = await plan(pipeline, inventory, **options)
    assert (await pipeline.apply(run)).exit_code is ExitCode.DONE, pipeline.log[-2:]
    assert find_differences(pipeline, inventory) == {line.identity["name"] for line in read_lines(run, "skip")}
    return run


def host(**fields: Any) -> Inventory:
    return {"Campus": {"north": {}, "south": {}}, "Host": {"h": {"place": "north", **fields}}}


def ports(**addresses: list[str]) -> Inventory:
    rows = {name: {"host": "h", "addresses": items} for name, items in addresses.items()}
    return host() | {"Port": rows, "Address": {"a": {}, "b": {}}}
