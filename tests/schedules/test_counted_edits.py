"""``drift`` lists every manual edit that a sync counts."""

from __future__ import annotations

import pytest

from ledger.app.sync.status import get_sync
from tests.support.harness.cli import CONFIGURATION
from tests.support.harness.installation import Installation

pytestmark = pytest.mark.slow

TWO_ENTRIES = """
schema_mapping:
  - name: BuiltinTag
    mapping: tags
    identifiers: [name]
    filters: [{field: name, operation: "==", value: a}]
    fields:
      - {name: name, mapping: name}
      - {name: description, mapping: description}
  - name: BuiltinTag
    mapping: tags
    identifiers: [name]
    filters: [{field: name, operation: "!=", value: a}]
    fields:
      - {name: name, mapping: name}
"""


def map_description_only_for_a(site: Installation) -> None:
    header = CONFIGURATION.partition("schema_mapping:")[0]
    (site.cli.folder / "config.yml").write_text(f"{header}on_drift: hold{TWO_ENTRIES}")


async def list_drift(site: Installation) -> list[tuple[str, str | None]]:
    return [(item.name, item.field) for item in await site.app.drift()]


async def count_kept_edits(site: Installation) -> int:
    await site.app.sync("config.yml")
    return (await get_sync(site.context, "tags")).kept_edits


async def test_value_entered_after_both_sides_were_cleared_is_listed(site: Installation) -> None:
    await site.app.sync("config.yml")
    site.cli.sandbox.store.update(site.find("a"), {"description": None}, branch=site.cli.branch)
    site.write(description="")
    await site.app.sync("config.yml")
    assert await list_drift(site) == []

    site.edit("a", "typed later")
    assert await list_drift(site) == [("a", "description")]
    assert await count_kept_edits(site) == 1


async def test_value_in_a_field_that_only_some_entries_map_is_listed(site: Installation) -> None:
    map_description_only_for_a(site)
    site.write(description="")
    await site.app.sync("config.yml")
    site.edit("a", "entered")
    site.edit("b", "in a field that is not mapped")
    for _ in range(3):  # The later passes take the shortcut.
        assert await count_kept_edits(site) == 1
        assert await list_drift(site) == [("a", "description")]

    site.edit("a", "")
    assert await list_drift(site) == []


async def test_such_a_value_is_listed_while_its_overwrite_waits(site: Installation) -> None:
    map_description_only_for_a(site)
    site.write(description="")
    await site.app.sync("config.yml")
    site.edit("a", "entered")
    site.write(description="supplied")
    result = await site.app.sync("config.yml")

    assert result.held_run is not None
    assert await list_drift(site) == [("a", "description")]
