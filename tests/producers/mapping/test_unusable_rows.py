"""Rows to which an entry's transforms cannot be applied."""

from pathlib import Path
from typing import Any

import pytest

from tests.support.fakes.reader import FakeDestination
from tests.support.plans.planning import entry, mapped, operations, plan, write_config


def map_tags(name: str, description: str, **keys: Any) -> list[dict[str, Any]]:
    transforms = [{"field": "label", "expression": name}, {"field": "description", "expression": description}]
    fields = mapped("name", "label"), mapped("description")
    return [entry("BuiltinTag", "tags", ["name"], *fields, transforms=transforms, **keys)]


@pytest.mark.parametrize("description", ["{{ text | upper }}", "{{ text | default(none) }}"])
@pytest.mark.parametrize(("name", "update_only"), [("{{ _key | lower }}", False), ("{{ name }}", True)])
async def test_row_with_only_a_key_changes_nothing(
    tmp_path: Path, description: str, name: str, update_only: bool
) -> None:
    destination = FakeDestination()
    full = write_config(tmp_path, {"tags": [{"_key": "A", "name": "a", "text": "x"}]}, map_tags(name, description))
    destination.apply(operations(await plan(full, destination, tmp_path)))

    silent = write_config(tmp_path, {"tags": [{"_key": "A"}]}, map_tags(name, description, update_only=update_only))
    assert operations(await plan(silent, destination, tmp_path)) == ()


@pytest.mark.parametrize("update_only", [False, True])
async def test_transform_that_fails_in_every_row_causes_no_warning(tmp_path: Path, update_only: bool) -> None:
    transforms = [{"field": "description", "expression": "{{ misspelt }}"}]
    fields = mapped("name"), mapped("description")
    tags = entry("BuiltinTag", "tags", ["name"], *fields, transforms=transforms, update_only=update_only)
    loaded = write_config(tmp_path, {"tags": [{"name": "a"}, {"name": "b"}]}, [tags])
    result = await plan(loaded, FakeDestination(), tmp_path, continue_on_error=True)
    assert result.warnings == ()


@pytest.mark.parametrize(
    ("cells", "is_cleared"),
    [({}, False), ({"facts": {"other": 1}}, False), ({"facts": {"text": None}}, True), ({"facts": None}, True)],
    ids=["no column", "no key", "null", "null parent"],
)
@pytest.mark.parametrize("expression", ["{{ row.get('facts.text') }}", "{{ (_row.get('facts.text') or '') | lower }}"])
async def test_transform_does_not_turn_a_missing_column_into_a_blank(
    tmp_path: Path, expression: str, cells: dict[str, Any], is_cleared: bool
) -> None:
    destination, mapping = FakeDestination(), map_tags("{{ name }}", expression)
    full = write_config(tmp_path, {"tags": [{"name": "a", "facts": {"text": "x"}}]}, mapping)
    destination.apply(operations(await plan(full, destination, tmp_path)))

    # There is no ledger to say that the source has supplied the value, so only a mirror would clear it.
    later = write_config(tmp_path, {"tags": [{"name": "a", **cells}]}, mapping, on_drift="overwrite")
    assert bool(operations(await plan(later, destination, tmp_path))) is is_cleared
