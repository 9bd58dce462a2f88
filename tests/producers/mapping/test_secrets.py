"""Secrets that only their neighbours give away, and the warning about a secret that is mapped by hand."""

from pathlib import Path
from typing import Any

import pytest

from producers.config.secret_names import find_secret_key
from tests.support.fakes.reader import FakeDestination
from tests.support.plans.planning import entry, mapped, plan, write_config


@pytest.mark.parametrize(
    ("value", "key"),
    [
        ({"snmpver": "v2c", "community": "sesame"}, "community"),
        ({"snmp": [{"community": "sesame"}]}, "community"),
        ({"details": {"version": "2", "bulk": "1", "community": "sesame"}}, "community"),
        ({"chassis_id": "A1", "community": {"sesame": {"mode": "ro"}}}, "community"),
        ({"macros": [{"macro": "{$SNMP_COMMUNITY}", "value": "sesame"}]}, "{$SNMP_COMMUNITY}"),
        ({"vars": {"enable": "sesame"}}, "enable"),
        ({"lldp": {"enable": True}, "cdp": {"enable": "yes"}}, None),
        ({"snmpver": "v2c", "community": "65000:100 no-export"}, None),
        ({"snmpver": "v2c", "bgp_community": "gold", "bgp": {"community": "gold"}}, None),
    ],
)
def test_secret_is_recognised_by_its_neighbours(value: dict[str, Any], key: str | None) -> None:
    assert find_secret_key(value) == key


@pytest.mark.parametrize(
    ("field", "column"),
    [
        ({"mapping": "authpass"}, "authpass"),
        ({"mapping": "community"}, "community"),
        ({"mapping": "trimmed"}, "authpass"),
        ({"mapping": "authpass", "refuse_secrets": False}, None),
        ({"mapping": "bgp.community"}, None),
    ],
)
async def test_secret_that_is_mapped_by_hand_is_a_warning(
    tmp_path: Path, field: dict[str, Any], column: str | None
) -> None:
    row = {"name": "a", "authpass": "sesame", "community": "sesame", "bgp": {"community": "gold"}}
    tags = entry("BuiltinTag", "tags", ["name"], mapped("name"), {"name": "description", **field})
    tags["transforms"] = [{"field": "trimmed", "expression": "{{ authpass | trim }}"}]
    run = await plan(write_config(tmp_path, {"tags": [row]}, [tags]), FakeDestination(), tmp_path)
    if column is None:
        assert run.warnings == ()
    else:
        (warning,) = run.warnings
        assert f"description: {column} looks like a secret" in warning
        assert "sesame" not in warning
