# mypy: ignore-errors
"""Validation of object store URLs and keys."""

from __future__ import annotations

from pathlib import Path

import pytest

from ledger.app.settings import load_settings
from ledger.core.errors import ConfigurationError
from ledger.plan.errors import InvalidPlanError
from ledger.plan.remote import ObjectStore


@pytest.mark.parametrize(
    ("address", "key"),
    [
        ("s3://runs", "runs/sync/run"),
        ("s3://runs/", "runs/sync/run"),
        ("s3://runs.example/team/a", "runs.example/team/a/sync/run"),
    ],
)
def test_key_includes_bucket_and_prefix(address: str, key: str) -> None:
    assert ObjectStore.from_url(address).build_key("sync/run") == key


@pytest.mark.rules("G12")
@pytest.mark.parametrize(
    "address",
    [
        "runs",
        "/srv/runs",
        "file:///srv/runs",
        "https://runs.example",
        "s3://",
        "s3://key:canary-secret@runs/team",
        "s3://runs/../other",
        "s3://runs/team?endpoint_override=canary-secret",
        "s3://runs/team#x",
        "s3://Runs/team",
        "s3://runs/te am",
    ],
)
def test_g12_invalid_url_is_rejected_without_echo(address: str, monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(ConfigurationError) as caught:
        ObjectStore.from_url(address)
    assert "canary" not in str(caught.value)
    monkeypatch.setenv("APPLY_LEDGER_ARTIFACT_STORE", address)
    with pytest.raises(ConfigurationError, match="artifact_store") as caught:
        load_settings(config=None)
    assert "canary" not in str(caught.value)


@pytest.mark.rules("G1")
@pytest.mark.parametrize("relative", ["../x", "/x", "a//b", "a/../../b", "a\\b", "a/\x00"])
def test_g01_key_cannot_escape_prefix(relative: str) -> None:
    with pytest.raises(InvalidPlanError):
        ObjectStore.from_url("s3://runs/team").build_key(relative)


@pytest.mark.rules("G12")
@pytest.mark.parametrize("server", ["ftp://x", "http://key:canary-secret@host", "host:9000"])
def test_g12_invalid_endpoint_is_rejected_without_echo(server: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("AWS_ENDPOINT_URL", server)
    with pytest.raises(ConfigurationError, match="AWS_ENDPOINT_URL") as caught:
        ObjectStore.from_url("s3://runs").fetch("sync/run", Path("unused"), within=Path("unused"))
    assert "canary" not in str(caught.value)
