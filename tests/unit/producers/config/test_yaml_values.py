"""YAML values that parse as syntax but cannot be constructed or stored."""

from pathlib import Path

import pytest

from ledger.core.errors import ApplyLedgerError, ConfigurationError
from producers.config.loader import load_configuration

CONFIG = """\
name: lab
source: {name: jsonl}
destination: {name: infrahub}
schema_mapping:
  - name: BuiltinTag
    mapping: tags
    fields:
      - name: name
        static: """


@pytest.mark.parametrize(
    "value",
    [
        "2026-02-30",
        "2026-01-01 25:00:00",
        "2026-01-01T00:00:00+99:00",
        "0x_",
        "!!int x",
        "!!int ''",
        "!!bool maybe",
        "!!timestamp soon",
        "!!map x",
        "!!set [1]",
        "=",
        pytest.param("9" * 5000, id="long-integer"),
    ],
)
def test_invalid_scalar_is_reported_with_its_line(tmp_path: Path, value: str) -> None:
    path = tmp_path / "config.yml"
    path.write_text(CONFIG + value)
    with pytest.raises(ConfigurationError, match="in line 9"):
        load_configuration(path)


@pytest.mark.parametrize(
    "value",
    [
        "&loop [*loop]",
        ".nan",
        "!!binary aGk=",
        "!!set {a}",
        r'"\ud800"',
        r'"\UFFFFFFFF"',
        pytest.param("0x" + "f" * 5000, id="long-hex"),
    ],
)
def test_value_without_json_form_is_rejected(tmp_path: Path, value: str) -> None:
    path = tmp_path / "config.yml"
    path.write_text(CONFIG + value)
    with pytest.raises(ApplyLedgerError):
        load_configuration(path)
