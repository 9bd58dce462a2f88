"""Parsing of the IDENTITY arguments."""

from __future__ import annotations

import pytest

from ledger.audit.history.lookup import parse_identity
from ledger.core.errors import UsageError


def test_pairs_are_parsed_as_text_then_as_json() -> None:
    assert parse_identity(["name=red"]) == [{"name": "red"}]
    assert parse_identity(["name=a=b", "vid=7"]) == [{"name": "a=b", "vid": "7"}, {"name": "a=b", "vid": 7}]
    assert parse_identity(['site={"identity":{"name":"x"},"peer_kind":"Site"}'])[1] == {
        "site": {"identity": {"name": "x"}, "peer_kind": "Site"}
    }


def test_json_object_is_used_unchanged() -> None:
    assert parse_identity(['{"name": "red", "vid": 7}']) == [{"name": "red", "vid": 7}]


@pytest.mark.parametrize("arguments", [["red"], ["=red"], ["name=a", "name=b"], ["{}"], ["{"], ["[1]"], ["{" * 10_000]])
def test_invalid_identity_is_a_usage_error(arguments: list[str]) -> None:
    with pytest.raises(UsageError, match="IDENTITY"):
        parse_identity(arguments)
