"""One edit costs one pass, with the update times and the values that a real server returns."""

from typing import Any

import pytest

from tests.support.harness.live_program import LiveProgram
from tests.support.plans.planning import entry, mapped, write_config

pytestmark = [pytest.mark.live, pytest.mark.timeout(1200)]

MAKER, TYPE = "OrganizationManufacturer", "DcimDeviceType"
TYPE_FIELDS = mapped("name"), mapped("comments"), mapped("manufacturer", reference=MAKER)
NO_MARKER = {"field": "part_number", "expression": "{{ part_number | omit_unknown }}"}
MAPPINGS = {
    "library": [
        entry(MAKER, "makers", ["name"], mapped("name")),
        entry(TYPE, "types", ["manufacturer", "name"], *TYPE_FIELDS),
    ],
    "sheet": [
        entry(TYPE, "parts", ["name"], mapped("name"), mapped("part_number"), update_only=True, transforms=[NO_MARKER])
    ],
}


def test_only_the_source_that_reads_an_edited_field_plans(live_program: LiveProgram) -> None:
    branch = live_program.branch
    model = {"id": "1", "name": branch.name, "comments": "old", "manufacturer": {"id": "1"}}
    part = {"id": "1", "name": branch.name, "part_number": "P-1"}
    maker = {"id": "1", "name": branch.name}
    rows: dict[str, Any] = {"library": {"makers": [maker], "types": [model]}, "sheet": {"parts": [part]}}

    def sync(*sources: str) -> list[str]:
        outcomes = []
        for source in sources:
            folder = live_program.folder / source
            write_config(
                folder,
                rows[source],
                MAPPINGS[source],
                name=source,
                destination={"name": "infrahub"},
                on_drift="overwrite",
            )
            result = live_program.sync(folder / f"{source}.yml")
            outcomes.append("shortcut" if result["shortcut"] else result["outcome"])
        return outcomes

    def read_model() -> Any:
        selection = "edges { node { id comments { value } part_number { value } } }"
        [edge] = branch.query(f'{{ {TYPE}(name__value: "{branch.name}") {{ {selection} }} }}')[TYPE]["edges"]
        return edge["node"]

    sync("library", "sheet", "library", "sheet")
    model["comments"] = "new"
    assert sync("library", "sheet", "library") == ["committed", "shortcut", "shortcut"]

    node_id = read_model()["id"]
    branch.query(f'mutation {{ {TYPE}Update(data: {{id: "{node_id}", comments: {{value: "old"}}}}) {{ ok }} }}')
    assert sync("sheet", "library", "library") == ["shortcut", "committed", "shortcut"]

    part["part_number"] = "N/A"
    assert sync("sheet") == ["committed"]
    assert read_model() == {"id": node_id, "comments": {"value": "new"}, "part_number": {"value": "P-1"}}
