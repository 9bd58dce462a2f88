"""The campaign's plans, which are slices of real plans for the two example inventories.

Each sandbox is seeded with an older, partly modified state of both inventories, and each source is planned once against
it. Episodes fork their branches from main, so these plans fit every branch. A run is a slice that includes everything
it refers to, with unique text values that identify the last writer.
"""

from __future__ import annotations

import json
import random
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from ledger.core.binding import DestinationBinding
from ledger.infrahub.reader import open_reader
from ledger.infrahub.settings import InfrahubSettings
from ledger.infrahub.write_surface import PlannedWriteDestination
from ledger.plan.canonical import object_key
from ledger.plan.model import PlannedOperation
from ledger.plan.read import load_plan_artifact
from producers.config.loader import LoadedConfiguration
from producers.planner.sync import make_plan
from tests.support.fakes.reader import DATA, real_schema
from tests.support.harness.real_writer import TOKEN, opener_for
from tests.support.plans.planning import LIBRARY, NETBOX, build_request, edit_config
from tests.support.servers.sandbox import RunningSandbox

Operations = Sequence[PlannedOperation]
_NETBOX_KINDS = [
    "OrganizationTenant",
    "OrganizationManufacturer",
    "OrganizationRIR",
    "LocationRegion",
    "IpamASN",
    "LocationSite",
    "LocationRow",
    "DcimRackRole",
    "LocationRack",
    "DcimDeviceRole",
    "DcimDeviceType",
    "DcimInterfaceTemplate",
]
_LIBRARY_KINDS = [
    "OrganizationManufacturer",
    "DcimDeviceType",
    "DcimInterfaceTemplate",
    "DcimConsolePortTemplate",
    "DcimPowerPortTemplate",
]
_LIBRARY_MAKERS = frozenset({"Ruckus", "Supermicro", "Apple", "Barracuda", "Check Point", "Corning", "Netgate"})
_PORTS_OF_A_TYPE = 4
_SECONDS = 30.0


@dataclass(frozen=True)
class Pool:
    """One whole plan of each source, made against the main branch of one sandbox."""

    plans: Mapping[str, tuple[PlannedOperation, ...]]


class _NoGuard:
    async def ready(self) -> None:
        """Return immediately."""

    def before_send(self, *, write: bool = True) -> None:
        """Allow every request, because seeding happens before any binding exists."""


async def prepare(sandbox: RunningSandbox, folder: Path, seed: str) -> Pool:
    """Fill the main branch and plan both sources against it."""
    rng = random.Random(f"pool {seed}")
    day0, day1, library = _netbox(folder / "day0", "day0"), _netbox(folder / "day1", "day1"), _library(folder / "types")
    earlier = [*await _plan(sandbox, day0, folder), *await _plan(sandbox, library, folder)]
    await _write(sandbox, _add_dependencies(rng.sample(earlier, len(earlier) // 3), earlier))
    _change_some(sandbox, rng)
    options = {"allow_rowcount_drop": True}
    return Pool(
        {loaded.config.name: tuple(await _plan(sandbox, loaded, folder, **options)) for loaded in (day1, library)}
    )


def select_slice(
    operations: Operations, rng: random.Random, *, size: int, text: str, without: set[bytes]
) -> list[PlannedOperation]:
    """Select about ``size`` operations of all shapes, with their dependencies, in plan order.

    ``without`` lists objects that must not be created, because a kind keyed only by a constraint cannot be upserted.
    """
    allowed = [o for o in operations if o.action != "create" or get_object_key(o) not in without]
    by_shape: dict[tuple[str, str], list[PlannedOperation]] = {}
    for operation in allowed:
        by_shape.setdefault((operation.action, operation.kind), []).append(operation)
    shapes = sorted(by_shape)
    rng.shuffle(shapes)
    chosen: list[PlannedOperation] = []
    while len(chosen) < size:
        for shape in shapes:
            if len(chosen) < size:
                chosen = _add_dependencies([*chosen, rng.choice(by_shape[shape])], allowed)
    return [_with_text(operation, text) for operation in chosen]


def get_object_key(operation: PlannedOperation) -> bytes:
    """Return the key of an operation's object."""
    return object_key(operation.kind, operation.identity)


def keyed_by_constraint_alone(operation: PlannedOperation) -> bool:
    """Return whether a create of this kind uses a client-generated id."""
    return operation.action == "create" and real_schema().kinds[operation.kind].keyed_by_constraint_alone


def _with_text(operation: PlannedOperation, text: str) -> PlannedOperation:
    takes_text = "description" in real_schema().kinds[operation.kind].attributes
    if operation.payload is None or not takes_text:
        return operation
    return operation.model_copy(update={"payload": {**operation.payload, "description": text}})


def _add_dependencies(chosen: Iterable[PlannedOperation], operations: Operations) -> list[PlannedOperation]:
    """Add the creates of all referenced objects, in stored order."""
    creates = {get_object_key(operation): operation for operation in operations if operation.action == "create"}
    expected: dict[str, PlannedOperation] = {}
    remaining = list(chosen)
    while remaining:
        operation = remaining.pop()
        if operation.operation_id not in expected:
            expected[operation.operation_id] = operation
            remaining += [creates[key] for key in _list_references(operation) if key in creates]
    return sorted(expected.values(), key=lambda operation: (operation.tier, operation.operation_id))


def _list_references(operation: PlannedOperation) -> list[bytes]:
    return [
        object_key(reference.peer_kind, peer) for reference in operation.relationships or () for peer in reference.peers
    ]


async def _plan(
    sandbox: RunningSandbox, loaded: LoadedConfiguration, folder: Path, **options: Any
) -> tuple[PlannedOperation, ...]:
    settings = InfrahubSettings(url=sandbox.url, branch="main", token=TOKEN, read_timeout=_SECONDS, page_size=1000)
    async with open_reader(settings) as reader:
        run = await make_plan(loaded, build_request(reader, folder / "planned", **options), environ={})
    return tuple(load_plan_artifact(run.run_dir).operations)


async def _write(sandbox: RunningSandbox, operations: Operations) -> None:
    binding = DestinationBinding(url=sandbox.url, branch="main")
    opening = opener_for(sandbox.url, "main", TOKEN, _SECONDS)(binding, run_id="setup", guard=_NoGuard())
    async with opening as opened:
        writes = opened.writes
        if not isinstance(writes, PlannedWriteDestination):
            raise TypeError("the sandbox is no destination")
        peers = writes.new_peer_resolver()
        for operation in operations:
            await writes.apply_planned_operation(operation=operation, peers=peers)


def _change_some(sandbox: RunningSandbox, rng: random.Random) -> None:
    """Modify some objects at the destination, so that the plans contain updates."""
    nodes = sandbox.store.default_branch.nodes
    named = [node_id for node_id, node in nodes.items() if "description" in node.kind.attributes]
    for node_id in rng.sample(named, len(named) // 2):
        sandbox.store.update(node_id, {"description": "changed by another hand"})


def _netbox(folder: Path, day: str) -> LoadedConfiguration:
    rows = _rows(f"netbox-demo-data/{day}")
    rows["dcim.interface-templates"] = _sample_ports(rows["dcim.interface-templates"])
    return _load_subset(NETBOX, folder, rows, _NETBOX_KINDS)


def _library(folder: Path) -> LoadedConfiguration:
    rows = _rows("devicetype-library/day1")
    shared = {
        (row["manufacturer"]["name"], row["model"]) for row in _rows("netbox-demo-data/day1")["dcim.device-types"]
    }
    types = [
        row
        for row in rows["dcim.device-types"]
        if row["manufacturer"]["name"] in _LIBRARY_MAKERS or (row["manufacturer"]["name"], row["model"]) in shared
    ]
    makers, ids = {row["manufacturer"]["name"] for row in types}, {row["id"] for row in types}
    cut = {"dcim.device-types": types}
    cut["dcim.manufacturers"] = [row for row in rows["dcim.manufacturers"] if row["name"] in makers]
    for endpoint in ("interface", "console-port", "power-port"):
        name = f"dcim.{endpoint}-templates"
        cut[name] = _sample_ports([row for row in rows[name] if row["device_type"]["id"] in ids])
    return _load_subset(LIBRARY, folder, cut, _LIBRARY_KINDS)


def _rows(directory: str) -> dict[str, list[dict[str, Any]]]:
    return {
        path.stem: [json.loads(line) for line in path.read_text(encoding="utf-8").splitlines()]
        for path in (DATA / directory).glob("*.jsonl")
    }


def _sample_ports(ports: list[dict[str, Any]]) -> list[dict[str, Any]]:
    kept: dict[Any, int] = {}
    some = []
    for port in ports:
        owner = port["device_type"]["id"]
        kept[owner] = kept.get(owner, 0) + 1
        if kept[owner] <= _PORTS_OF_A_TYPE:
            some.append(port)
    return some


def _load_subset(
    config: Path, folder: Path, rows: dict[str, list[dict[str, Any]]], kinds: Sequence[str]
) -> LoadedConfiguration:
    """Load the example configuration, limited to these kinds and rows."""
    folder.mkdir(parents=True)
    for endpoint, items in rows.items():
        lines = [json.dumps(item, ensure_ascii=False) for item in items]
        (folder / f"{endpoint}.jsonl").write_text("".join(f"{line}\n" for line in lines), encoding="utf-8")

    def edit(document: dict[str, Any]) -> None:
        document["schema_mapping"] = [entry for entry in document["schema_mapping"] if entry["name"] in kinds]
        document["source"]["settings"]["directory"] = str(folder)
        for entry in document["schema_mapping"]:
            entry["fields"] = [field for field in entry["fields"] if field.get("reference", kinds[0]) in kinds]

    return edit_config(config, folder, edit)
