"""The Kafka settings."""

from __future__ import annotations

from pathlib import Path

import pytest

from ledger.app.commands import validate_command
from ledger.app.settings import Settings, load_settings
from ledger.core.errors import ConfigurationError, SecretInTextError

PASSWORD = "canary-5a7f-broker-password"


def _load_settings(monkeypatch: pytest.MonkeyPatch, tmp_path: Path, **variables: str) -> Settings:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path))
    for name, value in variables.items():
        monkeypatch.setenv(f"APPLY_LEDGER_KAFKA__{name}", value)
    return load_settings(config=None)


def test_kafka_is_off_without_brokers(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    assert not _load_settings(monkeypatch, tmp_path).kafka.is_configured
    with pytest.raises(ConfigurationError, match="APPLY_LEDGER_KAFKA__BROKERS"):
        _load_settings(monkeypatch, tmp_path).kafka.build_publish_settings()


def test_publisher_and_intake_share_topic_and_brokers(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    kafka = _load_settings(
        monkeypatch, tmp_path, BROKERS="a.example:9092, b.example:9093", COMMITS_TOPIC="mine", CLIENT_ID="lab"
    ).kafka
    publisher, intake = kafka.build_publish_settings(), kafka.build_intake_settings()
    assert publisher.brokers == intake.brokers == "a.example:9092, b.example:9093"
    assert publisher.topic == intake.topic == "mine"
    assert (publisher.client_id, intake.client_id) == ("lab-commit", "lab-intake")
    assert publisher.security.build_client_options() == {"security_protocol": "PLAINTEXT"}


@pytest.mark.rules("G12")
@pytest.mark.parametrize("place", ["environment", "file"])
def test_g12_password_reaches_only_the_client(monkeypatch: pytest.MonkeyPatch, tmp_path: Path, place: str) -> None:
    path = tmp_path / "password"
    path.write_text(f"{PASSWORD}\n", encoding="utf-8")
    given = {"PASSWORD": PASSWORD} if place == "environment" else {"PASSWORD_FILE": str(path)}
    settings = _load_settings(
        monkeypatch, tmp_path, BROKERS="a:1", SECURITY_PROTOCOL="SASL_PLAINTEXT", USERNAME="ledger", **given
    )
    publisher = settings.kafka.build_publish_settings()
    assert publisher.security.build_client_options()["sasl_plain_password"] == PASSWORD
    for text in (repr(settings), str(settings.kafka), publisher.model_dump_json(), repr(publisher.security)):
        assert PASSWORD not in text
    with pytest.raises(SecretInTextError):
        validate_command(settings, reason=f"because of {PASSWORD}!")


@pytest.mark.rules("G11", "G12")
@pytest.mark.parametrize(
    ("variables", "message"),
    [
        ({"SECURITY_PROTOCOL": "SASL_SSL", "USERNAME": "ledger"}, "needs a username and a password"),
        ({"USERNAME": "ledger", "PASSWORD": PASSWORD}, "PLAINTEXT does not use"),
        ({"CA_FILE": "/ca.pem"}, "PLAINTEXT does not use"),
        ({"SECURITY_PROTOCOL": "SSL", "KEY_FILE": "/key.pem"}, "requires cert_file"),
        ({"SECURITY_PROTOCOL": "SSL", "CA_FILE": "/no/such.pem"}, "FileNotFoundError"),
    ],
)
def test_g11_mismatched_security_settings_are_rejected(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, variables: dict[str, str], message: str
) -> None:
    settings = _load_settings(monkeypatch, tmp_path, BROKERS="a:1", **variables)
    with pytest.raises(ConfigurationError, match=message) as caught:
        settings.kafka.build_publish_settings().security.build_client_options()
    assert PASSWORD not in str(caught.value)


@pytest.mark.parametrize(
    ("variables", "message"),
    [
        ({"BROKERS": "no port"}, "brokers"),
        ({"BROKERS": "a:1", "PASSWORD": "x", "PASSWORD_FILE": "/p"}, "not both"),
        ({"BROKER": "a:1"}, "APPLY_LEDGER_KAFKA__BROKERS"),
        ({"BROKERS": "a:1", "SECURITY_PROTOCOL": "TLS"}, "security_protocol"),
    ],
)
def test_invalid_values_are_rejected_on_load(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, variables: dict[str, str], message: str
) -> None:
    with pytest.raises(ConfigurationError, match=message):
        _load_settings(monkeypatch, tmp_path, **variables)
