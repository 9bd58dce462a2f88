"""The fingerprints that make a prune wait for confirmation cover exactly what selects a source's rows."""

from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pytest

from producers.config.model import LoadedConfiguration
from producers.config_loader import load_configuration
from producers.planner.extract.mapping import compile_mapping
from producers.planner.guards.fingerprints import compute_fingerprints
from producers.sources.context import SourceContext
from producers.sources.rest import NetBoxSource
from tests.support.fakes.reader import real_schema
from tests.support.plans.planning import entry, mapped, write_config

TAGS = entry("BuiltinTag", "tags", ["name"], mapped("name"))


def fingerprint(loaded: LoadedConfiguration, settings: Mapping[str, Any]) -> dict[str, str]:
    return compute_fingerprints(loaded, settings, compile_mapping(loaded.config, real_schema()))


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        ({"NETBOX_ADDRESS": "http://other.example"}, ["address"]),
        ({"NETBOX_TOKEN": "restricted"}, ["token"]),
        ({"mapping": TAGS | {"fields": [mapped("name", "slug")]}}, ["key mapping"]),
        ({"mapping": TAGS | {"transforms": [{"field": "name", "expression": "{{ name | lower }}"}]}}, ["key mapping"]),
        ({"mapping": TAGS | {"transforms": [{"field": "description", "expression": "{{ name }}"}]}}, []),
        ({"settings": {"params": {"site": "ams"}}}, ["filters"]),
        ({"mapping": TAGS | {"mapping": "tags?site=ams"}}, ["mapped kinds"]),
        ({"mapping": TAGS | {"name": "DcimPlatform"}}, ["key mapping", "mapped kinds"]),
        ({"settings": {"page_size": 7}, "mapping": TAGS | {"fields": [mapped("name"), mapped("description")]}}, []),
    ],
)
def test_fingerprints_follow_what_selects_rows(tmp_path: Path, change: dict[str, Any], expected: list[str]) -> None:
    def compute(mapping: Any = TAGS, settings: Any = (), **environ: str) -> dict[str, str]:
        context = SourceContext({"NETBOX_ADDRESS": "http://netbox.example", "NETBOX_TOKEN": "full"} | environ)
        source = NetBoxSource(settings=dict(settings), base_directory=tmp_path, context=context, overridden=())
        source.close()
        return fingerprint(write_config(tmp_path, {}, [mapping]), source.effective_settings)

    assert sorted(name for name, _ in compute().items() - compute(**change).items()) == expected


def test_false_and_zero_are_settings_but_empty_values_are_not(tmp_path: Path) -> None:
    config = write_config(tmp_path, {}, [TAGS])
    unset = fingerprint(config, {})
    assert fingerprint(config, {"include_archived": False}) != unset
    assert fingerprint(config, {"depth": 0}) != unset
    assert fingerprint(config, {"site": None, "role": "", "tags": [], "verify_ssl": False}) == unset


def test_directory_is_a_new_address_only_if_the_file_is_edited(tmp_path: Path) -> None:
    def compute(path: Path, **overrides: str) -> dict[str, str]:
        loaded = load_configuration(path, source_settings=overrides)
        return fingerprint(loaded, loaded.config.source.settings)

    path = write_config(tmp_path, {}, [TAGS]).path
    original = compute(path)
    assert compute(path, directory="exports/tuesday") == original
    path.write_text(path.read_text().replace("rows", "other-site"))
    assert compute(path)["address"] != original["address"]
