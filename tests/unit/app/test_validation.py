"""Credentials in the reason or actor of a command."""

from __future__ import annotations

from pathlib import Path

import pytest

from ledger.app.commands import validate_command
from ledger.app.settings import DestinationSettings, Settings
from ledger.core.errors import SecretInTextError
from tests.support.harness.cli import CONFIGURATION
from tests.support.plans.planning import entry, mapped, write_config

pytestmark = pytest.mark.rules("G12")

SECRET = "canary:7c1e-secret"
ENCODED = "canary%3A7c1e-secret"
PGPASS = "db:5432:*:ledger:canary\\:7c1e-secret\n"


def assert_rejected(settings: Settings, config_file: Path | None = None) -> None:
    validate_command(settings, reason="CHG-1 on db", actor="ledger", config_file=config_file)
    for reason, actor in ((f"pw {SECRET}", "ada"), ("", f"ada{SECRET}")):
        with pytest.raises(SecretInTextError) as caught:
            validate_command(settings, reason=reason, actor=actor, config_file=config_file)
        assert SECRET not in str(caught.value)


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("PGPASSWORD", SECRET),
        ("INFRAHUB_API_TOKEN", SECRET),
        ("NETBOX_TOKEN", SECRET),
        ("AWS_SECRET_ACCESS_KEY", SECRET),
        ("AWS_SESSION_TOKEN", SECRET),
        ("APPLY_LEDGER_KAFKA__PASSWORD", SECRET),
        ("APPLY_LEDGER_DSN", f"postgresql://ledger:{ENCODED}@db/ledger"),
        ("APPLY_LEDGER_ADMIN_DSN", f"postgresql://db/ledger?user=admin&password={ENCODED}"),
        ("https_proxy", f"http://ada:{ENCODED}@proxy:3128"),
        ("ALL_PROXY", f"ada:{ENCODED}@proxy:3128"),
        ("OTEL_EXPORTER_OTLP_HEADERS", f"Authorization=Bearer%20{ENCODED},tenant=ledger"),
    ],
)
def test_g12_credential_in_environment_is_rejected(monkeypatch: pytest.MonkeyPatch, name: str, value: str) -> None:
    monkeypatch.setenv(name, value)
    assert_rejected(Settings())


@pytest.mark.parametrize(
    ("name", "value", "file", "content"),
    [
        ("HOME", "{}", ".pgpass", PGPASS),
        ("PGPASSFILE", "{}/passwords", "passwords", PGPASS),
        ("APPLY_LEDGER_DSN", "postgresql://db/ledger?passfile={}/passwords", "passwords", PGPASS),
        ("HOME", "{}", ".pg_service.conf", f"[ledger]\npassword={SECRET}\n"),
        ("AWS_SHARED_CREDENTIALS_FILE", "{}/aws", "aws", f"[default]\naws_secret_access_key = {SECRET}\n"),
        ("APPLY_LEDGER_DATA_DIR", "{}", "credentials.json", f'{{"writer": "{SECRET}"}}'),
    ],
)
def test_g12_credential_in_file_is_rejected(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, name: str, value: str, file: str, content: str
) -> None:
    (tmp_path / file).write_text(content)
    monkeypatch.setenv(name, value.format(tmp_path))
    assert_rejected(Settings())


def test_g12_token_of_any_destination_is_rejected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("LAB", SECRET)
    first, second = DestinationSettings(url="http://a"), DestinationSettings(url="http://b", token_env="LAB")
    assert_rejected(Settings(destination=(first, second)))


def test_g12_token_in_sync_file_is_rejected(tmp_path: Path) -> None:
    path = tmp_path / "config.yml"
    path.write_text(CONFIGURATION.replace("name: infrahub", f"name: infrahub\n  settings: {{token: '{SECRET}'}}"))
    assert_rejected(Settings(), path)


def test_g12_short_password_matches_as_whole_word(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PGPASSWORD", "rack")
    validate_command(Settings(), reason="tracked in CHG-1")
    with pytest.raises(SecretInTextError):
        validate_command(Settings(), reason="pw rack")


@pytest.mark.parametrize(
    "source_settings",
    [
        {"auth": ["service-user", SECRET]},
        {"headers": {"Authorization": "Bearer ${CMDB}"}},
        {"headers": {"X-Custom": SECRET}},
        {"params": {"api_key": SECRET}},
        {"token": f"nbt_key.{SECRET}"},
        {"token_env_vars": ["CMDB"]},
    ],
)
def test_g12_source_credential_is_hidden_and_rejected(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, source_settings: dict[str, object]
) -> None:
    monkeypatch.setenv("CMDB", SECRET)
    mapping = [entry("BuiltinTag", "tags", ["name"], mapped("name"))]
    loaded = write_config(tmp_path, {}, mapping, source={"name": "genericrestapi", "settings": source_settings})
    assert SECRET not in repr(loaded)
    assert_rejected(Settings(), loaded.path)
