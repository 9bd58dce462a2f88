"""Parsing the YAML of configurations, locks and extensions."""

import os
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest
import yaml

from ledger.core.errors import ConfigurationError
from producers.config.generated import read_lock
from producers.config.yaml_loader import parse_yaml
from producers.config_loader import read_yaml_document
from scripts.paths import ROOT


@pytest.mark.parametrize(
    "text",
    [
        (ROOT / "tests/data/init-0.4.0/config.init.lock").read_text(encoding="utf-8"),
        "a: &a {b: 1, c: 2026-01-01}\nd: {<<: *a, b: no}",
        "value: !",
        "value: match('(?!-)a(?<!-)')",
        "a: 1\n\ufeffb: 2",
        'a: "\\ud83d\\ude00"',
        "a: " + "[" * 120 + "]" * 120,
    ],
    ids=["lock", "merge", "bare tag", "lookaround", "byte order mark", "surrogates", "deep"],
)
def test_values_are_those_of_the_python_parser(text: str) -> None:
    """The version of a configuration is a hash of its values, so another value would invalidate saved plans."""
    assert parse_yaml(text) == yaml.safe_load(text)


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("a: 1\nb: @c", "found character '@' that cannot start any token in line 2"),
        ("a: *b", "found undefined alias 'b' in line 1"),
        ("a:\tb", "found character '\\t' that cannot start any token in line 1"),
        ("a: !!python/name:os.system", "could not determine a constructor for the tag"),
        ("a: !include b.yml", "could not determine a constructor for the tag '!include' in line 1"),
        ('a: "\\UFFFFFFFF"', "it is not valid YAML"),
        ("- " * 200_000 + "a", "it is not valid YAML"),  # Without a limit, libyaml ends the process.
    ],
    ids=["symbol", "alias", "tab", "python tag", "own tag", "escape", "deep"],
)
def test_invalid_file_is_explained(tmp_path: Path, text: str, reason: str) -> None:
    path = tmp_path / "config.yml"
    path.write_text(text)
    with pytest.raises(ConfigurationError) as caught:
        read_yaml_document(path)
    assert reason in caught.value.message


def test_deeply_nested_lock_is_unreadable(tmp_path: Path) -> None:
    (tmp_path / "config.init.lock").write_text("- " * 200_000 + "a")
    with pytest.raises(ConfigurationError, match="Cannot read"):
        read_lock(tmp_path / "config.yml")


def test_file_is_parsed_once_until_its_text_changes(tmp_path: Path) -> None:
    path = tmp_path / "config.yml"
    path.write_text("name: a")
    assert read_yaml_document(path) is read_yaml_document(path)

    before = path.stat()
    path.write_text("name: b")
    os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))
    assert read_yaml_document(path) == {"name": "b"}


def test_valid_text_needs_no_python_parser(monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(*_: Any) -> None:
        pytest.fail("The slow parser was used.")

    monkeypatch.setattr(yaml.SafeLoader, "get_single_node", fail)
    assert parse_yaml.__wrapped__((ROOT / "examples/netbox/config.yml").read_text(encoding="utf-8"))["name"] == "netbox"


@pytest.mark.slow
def test_loader_works_without_libyaml() -> None:
    script = "import sys; sys.modules['yaml._yaml'] = None\n"
    script += "from producers.config.yaml_loader import parse_yaml, yaml\n"
    script += "print(yaml.__with_libyaml__, parse_yaml('a: 1'))"
    assert subprocess.check_output([sys.executable, "-c", script], text=True) == "False {'a': 1}\n"
