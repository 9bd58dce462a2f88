"""The freshness check against a real server."""

from __future__ import annotations

import pytest

from tests.e2e.live.program import LiveProgram
from tests.support.plans.planning import entry, mapped, write_config

pytestmark = pytest.mark.live

_MAPPING = [entry("BuiltinTag", "tags", ["name"], mapped("name"), mapped("description"))]
_UPSERT = """mutation($name: String!, $text: String!) {
  BuiltinTagUpsert(data: {name: {value: $name}, description: {value: $text}}) { ok }
}"""


@pytest.mark.rules("H28")
def test_manual_edit_and_manual_create_are_refused(live_program: LiveProgram) -> None:
    names = [f"{live_program.branch.name}-{suffix}" for suffix in ("updated", "created")]
    live_program.branch.query(_UPSERT, {"name": names[0], "text": "old"})
    rows = {"tags": [{"name": name, "description": "new"} for name in names]}
    planned = live_program.plan(write_config(live_program.folder, rows, _MAPPING).path)
    for name in names:
        live_program.branch.query(_UPSERT, {"name": name, "text": "by hand"})

    run = live_program.apply(planned, code=6)

    assert {finding["code"]: finding["found"] for finding in run["findings"]} == {
        "FieldChangedError": '"by hand" (current)',
        "ObjectExistsError": '"by hand" (current)',
    }
