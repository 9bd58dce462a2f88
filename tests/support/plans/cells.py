"""A kind with two unique attributes, for tests of single stages of the planner."""

from pathlib import Path
from typing import Any

from ledger.core.schema import parse_schema
from ledger.ownership.rules import Ownership
from ledger.plan.coverage import Providers
from producers.planner.claim_index import ClaimIndex
from producers.planner.extract.mapping import compile_mapping
from producers.planner.extract.records import SourceRecord
from producers.planner.model import PlanningContext
from producers.planner.request import PlanOptions
from producers.scaffold.report import read_objects
from tests.support.fakes.reader import FakeDestination
from tests.support.plans.planning import entry, mapped, write_config
from tests.support.plans.sandbox_schema import attribute, kind, relationship

CELL = kind(
    "Cell",
    [attribute("name", optional=False, unique=True), attribute("number", "Number", optional=False, unique=True)],
    [relationship("friend", "LabCell", "friend", direction="outbound")],
    hfid=["name__value"],
    constraints=[["number__value"]],
)
SCHEMA = parse_schema({"main": "stages", "nodes": [CELL], "generics": []})
CELLS = entry("LabCell", "cells", ["name"], mapped("name"), mapped("number"), mapped("friend", reference="LabCell"))


async def observe(folder: Path, **numbers: int) -> PlanningContext:
    """Return the context of a destination that has cells with these names and numbers."""
    reader = FakeDestination(SCHEMA, namespaces=())
    for name, number in numbers.items():
        reader.add("LabCell", name=name, number=number)
    mapping = compile_mapping(write_config(folder, {}, [CELLS]).config, SCHEMA)
    destination = await read_objects(reader, mapping)
    return PlanningContext(
        source="cells",
        mapping=mapping,
        destination=destination,
        claims=ClaimIndex("cells", Ownership(), mapping, destination),
        options=PlanOptions(overwrite_edits=True),  # No source has supplied the numbers.
        providers=Providers(source="jsonl", destination="infrahub"),
        progress=lambda *_: None,
        is_sync=True,
    )


def build_records(context: PlanningContext, numbers: dict[str, Any]) -> list[SourceRecord]:
    return [
        SourceRecord(context.mapping.entries[0], position, values={"name": name, "number": number})
        for position, (name, number) in enumerate(numbers.items(), start=1)
    ]
