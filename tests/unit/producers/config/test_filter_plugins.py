"""Jinja filters from plug-ins."""

from __future__ import annotations

from importlib.metadata import EntryPoint

import pytest

from ledger.core.errors import ConfigurationError
from producers.config import transforms
from producers.config.model import TransformTable

TRANSFORM = TransformTable(field="name", expression="{{ name | custom }}")


def install_filter(monkeypatch: pytest.MonkeyPatch, name: str, target: str) -> None:
    monkeypatch.setattr(transforms, "entry_points", lambda group: [EntryPoint(name, target, group)])
    monkeypatch.setattr(transforms, "_load_environment", transforms._load_environment.__wrapped__)


def test_transform_can_use_a_plugin_filter(monkeypatch: pytest.MonkeyPatch) -> None:
    install_filter(monkeypatch, "custom", "netutils.interface:canonical_interface_name")
    row = {"name": "Gi0/1"}
    transforms.compile_transform(TRANSFORM).apply(row)
    assert row == {"name": "GigabitEthernet0/1"}
    assert transforms.find_transform_paths(TRANSFORM) == {("name",)}


def test_filter_that_takes_the_context_disables_field_selection(monkeypatch: pytest.MonkeyPatch) -> None:
    install_filter(monkeypatch, "custom", "jinja2.filters:do_random")
    assert transforms.find_transform_paths(TRANSFORM) is None


@pytest.mark.parametrize(("name", "target"), [("custom", "missing_module:f"), ("upper", "string:capwords")])
def test_broken_or_conflicting_plugin_is_named(monkeypatch: pytest.MonkeyPatch, name: str, target: str) -> None:
    install_filter(monkeypatch, name, target)
    with pytest.raises(ConfigurationError, match=target):
        transforms.compile_transform(TRANSFORM)
