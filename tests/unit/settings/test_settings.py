"""Destinations, paths and unknown keys in the settings."""

from __future__ import annotations

from pathlib import Path

import pytest

from ledger.app.settings import Settings, load_settings
from ledger.core.binding import DestinationBinding
from ledger.core.errors import ConfigurationError

BINDING = DestinationBinding(url="http://one.example:8000", branch="main")


def _load_settings(tmp_path: Path, *destinations: str) -> Settings:
    path = tmp_path / "apply-ledger.toml"
    path.write_text("".join(f"[[destination]]\n{text}\n" for text in destinations), encoding="utf-8")
    return load_settings(config=path)


@pytest.mark.rules("G2")
@pytest.mark.parametrize("spelling", ["http://one.example:8000", "HTTP://Proxy.example/", "http://10.0.0.5:8000"])
def test_g02_alias_resolves_to_declared_url(tmp_path: Path, spelling: str) -> None:
    settings = _load_settings(
        tmp_path, 'url = "http://one.example:8000/"\naliases = ["http://proxy.example", "http://10.0.0.5:8000"]'
    )
    assert settings.resolve_alias(DestinationBinding(url=spelling, branch="main")) == BINDING
    assert settings.get_destination(DestinationBinding(url=spelling, branch="main")).binding == BINDING


def test_undeclared_binding_is_only_normalised(tmp_path: Path) -> None:
    settings = _load_settings(tmp_path, 'url = "http://one.example:8000"\naliases = ["http://proxy.example"]')
    other = DestinationBinding(url="http://proxy.example/", branch="other")
    assert settings.resolve_alias(other) == other.normalised()


@pytest.mark.rules("G2")
@pytest.mark.parametrize(
    "second",
    [
        'url = "http://one.example:8000/"',
        'url = "http://two.example"\naliases = ["http://one.example:8000"]',
        'url = "http://10.0.0.5:8000"',
        'url = "http://two.example"\naliases = ["http://10.0.0.5:8000/"]',
    ],
)
def test_g02_duplicate_destination_is_rejected(tmp_path: Path, second: str) -> None:
    first = 'url = "http://one.example:8000"\naliases = ["http://10.0.0.5:8000"]'
    with pytest.raises(ConfigurationError, match="declared twice"):
        _load_settings(tmp_path, first, second)
    assert len(_load_settings(tmp_path, first, f'{second}\nbranch = "other"').destination) == 2


@pytest.mark.rules("G11")
@pytest.mark.parametrize(
    ("content", "message"),
    [(b"", "is empty"), (b" \n", "is empty"), (b"\xff\xfe", "UnicodeDecodeError"), (None, "readable")],
)
def test_unusable_token_file_is_rejected(tmp_path: Path, content: bytes | None, message: str) -> None:
    path = tmp_path / "token"
    if content is not None:
        path.write_bytes(content)
    (destination,) = _load_settings(tmp_path, f'url = "http://one.example:8000"\ntoken_file = "{path}"').destination
    with pytest.raises(ConfigurationError, match=message):
        destination.read_token({})


def test_empty_branch_is_rejected(tmp_path: Path) -> None:
    with pytest.raises(ConfigurationError, match="branch"):
        _load_settings(tmp_path, 'url = "http://one.example:8000"\nbranch = ""')


@pytest.mark.rules("C9")
@pytest.mark.parametrize(
    ("value", "root"),
    [("", Path(".infrahub-sync-cache")), ("~/runs", Path.home() / "runs"), ("$HOME/runs", Path.home() / "runs")],
)
def test_cache_dir_expands_variables(monkeypatch: pytest.MonkeyPatch, tmp_path: Path, value: str, root: Path) -> None:
    monkeypatch.setenv("INFRAHUB_SYNC_CACHE_DIR", value)
    assert _load_settings(tmp_path).cache_dir == root


@pytest.mark.rules("C9")
def test_cache_dir_rejects_parent_reference(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv("INFRAHUB_SYNC_CACHE_DIR", "runs/../elsewhere")
    with pytest.raises(ConfigurationError, match="INFRAHUB_SYNC_CACHE_DIR"):
        _load_settings(tmp_path)


@pytest.mark.rules("G11")
@pytest.mark.parametrize(
    ("variable", "message"),
    [
        ("APPLY_LEDGER_DNS", "APPLY_LEDGER_DNS (did you mean APPLY_LEDGER_DSN?)"),
        ("APPLY_LEDGER_WRITER__LEASE_TLL", "did you mean APPLY_LEDGER_WRITER__LEASE_TTL?"),
        ("APPLY_LEDGER_CACHE_DIR", "did you mean INFRAHUB_SYNC_CACHE_DIR?"),
        ("apply_ledger_frobnicate", "apply_ledger_frobnicate"),
    ],
)
def test_g11_unknown_variable_is_rejected(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, variable: str, message: str
) -> None:
    monkeypatch.setenv(variable, "canary-value")
    with pytest.raises(ConfigurationError) as caught:
        _load_settings(tmp_path)
    assert message in caught.value.found
    assert "canary-value" not in str(caught.value)


def test_known_and_empty_variables_are_accepted(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("APPLY_LEDGER_FROBNICATE", "")
    monkeypatch.setenv("APPLY_LEDGER_CONFIG", str(tmp_path / "apply-ledger.toml"))
    monkeypatch.setenv("APPLY_LEDGER_WRITER__LEASE_TTL", "50")
    monkeypatch.setenv("apply_ledger_writer", '{"margin": 4}')
    writer = _load_settings(tmp_path).writer
    assert (writer.lease_ttl, writer.margin) == (50, 4)


@pytest.mark.rules("G11")
@pytest.mark.parametrize(
    ("text", "message"),
    [
        ('admin_dns = "canary-value"', "admin_dns (did you mean admin_dsn?): unknown key"),
        (
            '[[destination]]\nurl = "http://a"\nbrnch = "canary-value"',
            "destination.0.brnch (did you mean branch?)",
        ),
        ('[writer]\nlease_tll = "canary-value"', "writer.lease_tll (did you mean lease_ttl?): unknown key"),
        ('[kafka]\nfrobnicate = "canary-value"', "kafka.frobnicate: unknown key"),
        ('[elsewhere]\nkey = "canary-value"', "elsewhere: unknown key"),
    ],
)
def test_g11_unknown_key_suggests_close_match(tmp_path: Path, text: str, message: str) -> None:
    path = tmp_path / "apply-ledger.toml"
    path.write_text(text, encoding="utf-8")
    with pytest.raises(ConfigurationError) as caught:
        load_settings(config=path)
    assert message in caught.value.found
    assert "canary-value" not in str(caught.value)
