"""Several sources on a small schema, with the real planner, writer and ownership projection."""

from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from ledger.app.reports.drift import find_drift
from ledger.core.exit_codes import ExitCode
from ledger.ownership.rules import ObjectOwnership, Ownership
from ledger.plan import read_saved_plan
from ledger.review.document import build_review_document
from producers.planner.result import Plan
from tests.support.harness.pipeline import Pipeline, open_branch
from tests.support.plans.planning import entry, mapped, write_config
from tests.support.plans.sandbox_schema import attribute, kind, relationship
from tests.support.servers.sandbox import RunningSandbox

NAME = attribute("name", optional=False, unique=True)
BY_NAME = ["name__value"]
LABEL = kind("Label", []) | {"used_by": ["LabTag", "LabNote"]}
NODES = [
    kind("Campus", [NAME], [relationship("hosts", "LabHost", "place", cardinality="many")], hfid=BY_NAME),
    kind(
        "Tag",
        [NAME],
        [relationship("hosts", "LabHost", "tags", cardinality="many")],
        hfid=BY_NAME,
        generics=["LabLabel"],
    ),
    kind("Note", [attribute("name")], generics=["LabLabel"]),
    kind(
        "Host",
        [NAME, attribute("note"), attribute("community"), attribute("mtu", "Number")],
        [
            relationship("place", "LabCampus", "place", max_count=1),
            relationship("tags", "LabLabel", "tags", cardinality="many"),
            relationship("twin", "LabHost", "twin", max_count=1),
        ],
        hfid=BY_NAME,
    ),
    kind(
        "Port",
        [attribute("name", optional=False)],
        [relationship("host", "LabHost", "host", optional=False, min_count=1, max_count=1)],
        hfid=["host__name__value", "name__value"],
        constraints=[["host", "name__value"]],
    ),
]
SCHEMA = {"main": "ownership", "nodes": NODES, "generics": [LABEL]}
REFERENCES = {"place": "LabCampus", "tags": "LabTag", "hosts": "LabHost", "host": "LabHost", "twin": "LabHost"}

Inventory = dict[str, dict[str, dict[str, Any]]]
"""Fields by kind and row id, which is also the default name. Peers are given by name."""


@dataclass
class Lab:
    """Sources that map exactly the fields that their rows have."""

    pipeline: Pipeline

    async def read_ownership(self) -> Ownership:
        return await self.pipeline.read_ownership()

    async def plan(
        self,
        source: str,
        inventory: Inventory,
        *,
        by_place: bool = False,
        config: dict[str, Any] | None = None,
        **options: Any,
    ) -> Plan:
        """Plan an inventory. ``config`` has keys for the top of the file, and the option ``settings`` by field.

        The option ``entries`` has further keys for the entry of each kind.
        """
        settings, entries = options.pop("settings", {}), options.pop("entries", {})
        rows = {name: [{"name": key} | row for key, row in items.items()] for name, items in inventory.items()}
        identifiers = {"Port": ["host", "name"], "Host": ["place", "name"] if by_place else ["name"]}
        mapping = []
        for name, items in rows.items():
            fields = [
                mapped(field, reference=REFERENCES.get(field)) for field in sorted({"name"}.union(*items) - {"id"})
            ]
            fields = [field | settings.get(field["name"], {}) for field in fields]
            keys = entries.get(name, {})
            mapping.append(entry(f"Lab{name}", name, identifiers.get(name, ["name"]), *fields, **keys))
        loaded = write_config(self.pipeline.folder, rows, mapping, name=source, **(config or {}))
        if "ownership" not in options:
            options["ownership"] = await self.read_ownership()
        return await self.pipeline.plan_loaded(loaded, **options)

    async def apply(self, run: Plan) -> ExitCode:
        return (await self.pipeline.apply(run, ledger_position=len(self.pipeline.log))).exit_code

    async def sync(self, source: str, inventory: Inventory, **options: Any) -> Plan:
        """Plan and apply, and check that another pass would neither write nor claim anything."""
        run = await self.plan(source, inventory, **options)
        assert await self.apply(run) is ExitCode.DONE, self.pipeline.log[-2:]
        assert is_settled(await self.plan(source, inventory, **options))
        return run

    async def list_drift(self, *, unconfirmed: bool = False) -> list[tuple[str, str | None]]:
        """Return the object and the field of each difference, or else of each unconfirmed value."""
        async with self.pipeline.open_reader() as reader, self.pipeline.open_ledger() as ledger:
            row = await ledger.bindings.get(self.pipeline.binding)
            assert row is not None
            found = await find_drift(ledger, row, reader, None)
        return [(item.name, item.field) for item in found if (item.status == "unconfirmed") == unconfirmed]

    def find(self, name: str) -> Any:
        nodes = self.pipeline.sandbox.store.branches[self.pipeline.branch].nodes
        objects = [node for node in nodes.values() if not node.kind.name.startswith("Template")]
        (node,) = (node for node in objects if node.values["name"] == name)
        return node

    def edit(self, name: str, /, **fields: Any) -> None:
        """Change an object as a person would. Peers are given by node id."""
        self.pipeline.sandbox.store.update(self.find(name).id, fields, branch=self.pipeline.branch)

    def get_peers(self, name: str, field: str) -> set[str]:
        nodes, node = self.pipeline.sandbox.store.branches[self.pipeline.branch].nodes, self.find(name)
        return {nodes[peer].values["name"] for peer in node.peer_ids(node.kind.ends[field].slot)}

    async def get_state(self, name: str) -> ObjectOwnership:
        return (await self.read_ownership()).objects[self.find(name).id]


def is_settled(run: Plan) -> bool:
    return not (run.counts["create"] or run.counts["update"] or read_saved_plan(run.run_dir).claims)


def review(run: Plan) -> dict[str, Any]:
    return build_review_document(read_saved_plan(run.run_dir))


@pytest.fixture(scope="module")
def lab_sandbox() -> Iterator[RunningSandbox]:
    with RunningSandbox(SCHEMA, token="ownership-token") as running:
        yield running


@pytest.fixture
def lab(lab_sandbox: RunningSandbox, tmp_path: Path) -> Lab:
    """Return sources that have a branch of their own."""
    pipeline = open_branch(lab_sandbox, tmp_path)
    pipeline.freshness_batch_size = 100
    return Lab(pipeline)
