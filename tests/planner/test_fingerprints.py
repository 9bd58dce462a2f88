"""The fingerprints that make a prune wait for confirmation cover exactly what selects a source's rows."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from producers.planner.fingerprints import compute_fingerprints
from producers.sources.context import SourceContext
from producers.sources.rest import NetBoxSource
from tests.support.plans.planning import entry, mapped, write_config

TAGS = entry("BuiltinTag", "tags", ["name"], mapped("name"))


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        ({"NETBOX_ADDRESS": "http://other.example"}, ["address"]),
        ({"NETBOX_TOKEN": "restricted"}, ["user"]),
        ({"settings": {"params": {"site": "ams"}}}, ["filters"]),
        ({"mapping": TAGS | {"mapping": "tags?site=ams"}}, ["mapped kinds"]),
        ({"mapping": TAGS | {"name": "DcimPlatform"}}, ["mapped kinds"]),
        ({"settings": {"page_size": 7}, "mapping": TAGS | {"fields": [mapped("name"), mapped("description")]}}, []),
    ],
)
def test_fingerprints_follow_what_selects_rows(tmp_path: Path, change: dict[str, Any], expected: list[str]) -> None:
    def compute(mapping: Any = TAGS, settings: Any = (), **environ: str) -> dict[str, str]:
        context = SourceContext({"NETBOX_ADDRESS": "http://netbox.example", "NETBOX_TOKEN": "full"} | environ)
        source = NetBoxSource(settings=dict(settings), base_directory=tmp_path, context=context, overridden=())
        source.close()
        return compute_fingerprints(write_config(tmp_path, {}, [mapping]).config, source.effective_settings)

    assert [name for name, _ in compute().items() - compute(**change).items()] == expected


def test_false_and_zero_are_settings_but_empty_values_are_not(tmp_path: Path) -> None:
    config = write_config(tmp_path, {}, [TAGS]).config
    unset = compute_fingerprints(config, {})
    assert compute_fingerprints(config, {"include_archived": False}) != unset
    assert compute_fingerprints(config, {"depth": 0}) != unset
    assert compute_fingerprints(config, {"site": None, "role": "", "tags": [], "verify_ssl": False}) == unset
