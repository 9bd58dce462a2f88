"""The settings file and its environment variables."""

import hashlib
import json
from datetime import UTC, datetime
from pathlib import Path

import pytest
from pydantic import SecretStr

from ledger.app.settings import Settings, load_settings
from ledger.app.tokens import advise_role
from ledger.core.binding import DestinationBinding, normalise_url
from ledger.core.errors import ConfigurationError

BINDING = DestinationBinding(url="http://one.example:8000", branch="main")


def _load_settings(tmp_path: Path, *destinations: str) -> Settings:
    path = tmp_path / "apply-ledger.toml"
    path.write_text("".join(f"[[destination]]\n{text}\n" for text in destinations), encoding="utf-8")
    return load_settings(config=path)


@pytest.mark.rules("G2")
@pytest.mark.parametrize("spelling", ["http://one.example:8000", "HTTP://Proxy.example/", "http://10.0.0.5:8000"])
def test_alias_resolves_to_declared_url(tmp_path: Path, spelling: str) -> None:
    settings = _load_settings(
        tmp_path, 'url = "http://one.example:8000/"\naliases = ["http://proxy.example", "http://10.0.0.5:8000"]'
    )
    assert settings.resolve_alias(DestinationBinding(url=spelling, branch="main")) == BINDING
    assert settings.get_destination(DestinationBinding(url=spelling, branch="main")).binding == BINDING


def test_paths_of_a_destination_start_at_the_settings_file(tmp_path: Path) -> None:
    (tmp_path / "token").write_text("secret")
    settings = _load_settings(tmp_path, 'url = "http://one.example:8000"\ntoken_file = "token"\nca_file = "ca.pem"')
    destination = settings.get_destination(BINDING)
    assert (destination.read_token({}), destination.ca_file) == (SecretStr("secret"), tmp_path / "ca.pem")


def test_only_paths_in_the_file_start_at_its_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "other").mkdir()
    (tmp_path / "settings.toml").write_text(
        'cache_dir = "runs"\ndata_dir = "data"\n[kafka]\nsecurity_protocol = "SSL"\nca_file = "ca.pem"'
    )
    monkeypatch.chdir(tmp_path / "other")
    monkeypatch.delenv("INFRAHUB_SYNC_CACHE_DIR", raising=False)
    monkeypatch.setenv("APPLY_LEDGER_DATA_DIR", "here")
    settings = load_settings(config=Path("../settings.toml"))
    assert (settings.cache_dir, settings.kafka.ca_file) == (tmp_path / "runs", tmp_path / "ca.pem")
    assert settings.data_dir == Path("here")


def test_undeclared_binding_is_only_normalised(tmp_path: Path) -> None:
    settings = _load_settings(tmp_path, 'url = "http://one.example:8000"\naliases = ["http://proxy.example"]')
    other = DestinationBinding(url="http://ELSEWHERE.example", branch="other")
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
def test_duplicate_destination_is_rejected(tmp_path: Path, second: str) -> None:
    first = 'url = "http://one.example:8000"\naliases = ["http://10.0.0.5:8000"]'
    with pytest.raises(ConfigurationError, match="declared twice"):
        _load_settings(tmp_path, first, second)
    assert len(_load_settings(tmp_path, first, f'{second}\nbranch = "other"').destination) == 2


@pytest.mark.parametrize(
    ("content", "message"),
    [(b"", "is empty"), (b" \n", "is empty"), (b"caf\xe9", "cannot be read"), (None, "readable")],
)
def test_unusable_token_file_is_rejected(tmp_path: Path, content: bytes | None, message: str) -> None:
    path = tmp_path / "token"
    if content is not None:
        path.write_bytes(content)
    (destination,) = _load_settings(tmp_path, f'url = "http://one.example:8000"\ntoken_file = "{path}"').destination
    with pytest.raises(ConfigurationError, match=message):
        destination.read_token({})


def test_environment_overrides_a_secret_file_which_overrides_the_settings_file(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (path := tmp_path / "settings.toml").write_text('dsn = "from settings"\ncache_dir = "/from-settings"')
    (tmp_path / "secret").write_text("from file\n")
    monkeypatch.setenv("APPLY_LEDGER_DSN_FILE", str(tmp_path / "secret"))
    monkeypatch.setenv("INFRAHUB_SYNC_CACHE_DIR", "/from-environment")
    settings = load_settings(config=path)
    assert (settings.dsn, settings.cache_dir) == (SecretStr("from file"), Path("/from-environment"))
    monkeypatch.setenv("APPLY_LEDGER_DSN", "from environment")
    assert load_settings(config=path).dsn == SecretStr("from environment")


@pytest.mark.rules("C24", "C25", "C26", "A64")
def test_address_is_normalised_and_loses_its_credentials() -> None:
    assert normalise_url("HTTPS://ada:secret@Infrahub.Example:443/api/#part") == "https://infrahub.example/api"
    fingerprint = hashlib.sha256(b"token=secret").hexdigest()
    with_query = normalise_url("http://[::1]:8000?token=secret")
    assert with_query == normalise_url(with_query) == f"http://[::1]:8000?query-sha256={fingerprint}"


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


@pytest.mark.parametrize(
    ("variable", "message"),
    [
        ("APPLY_LEDGER_DNS", "APPLY_LEDGER_DNS (did you mean APPLY_LEDGER_DSN?)"),
        ("APPLY_LEDGER_WRITER__LEASE_TLL", "did you mean APPLY_LEDGER_WRITER__LEASE_TTL?"),
        ("APPLY_LEDGER_CACHE_DIR", "did you mean INFRAHUB_SYNC_CACHE_DIR?"),
        ("apply_ledger_frobnicate", "apply_ledger_frobnicate"),
    ],
)
def test_unknown_variable_is_rejected(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, variable: str, message: str
) -> None:
    monkeypatch.setenv(variable, "canary-value")
    with pytest.raises(ConfigurationError) as caught:
        _load_settings(tmp_path)
    assert message in caught.value.message
    assert "canary-value" not in str(caught.value)


def test_known_and_empty_variables_are_accepted(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("APPLY_LEDGER_FROBNICATE", "")
    monkeypatch.setenv("APPLY_LEDGER_CONFIG", str(tmp_path / "apply-ledger.toml"))
    monkeypatch.setenv("APPLY_LEDGER_WRITER__LEASE_TTL", "50")
    monkeypatch.setenv("apply_ledger_writer", '{"margin": 4}')
    writer = _load_settings(tmp_path).writer
    assert (writer.lease_ttl, writer.margin) == (50, 4)


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ('admin_dns = "canary-value"', "admin_dns (did you mean admin_dsn?): unknown key"),
        (
            '[[destination]]\nurl = "http://a"\nbrnch = "canary-value"',
            "destination.0.brnch (did you mean branch?)",
        ),
        (
            '[[destination]]\nurl = "http://a"\nrequire_approval = { deletes = { exept = ["canary-value"] } }',
            "destination.0.require_approval.deletes.exept (did you mean except?)",
        ),
        ('[writer]\nlease_tll = "canary-value"', "writer.lease_tll (did you mean lease_ttl?): unknown key"),
        ('[kafka]\nfrobnicate = "canary-value"', "kafka.frobnicate: unknown key"),
        ('[elsewhere]\nkey = "canary-value"', "elsewhere: unknown key"),
    ],
)
def test_unknown_key_suggests_close_match(tmp_path: Path, text: str, message: str) -> None:
    path = tmp_path / "apply-ledger.toml"
    path.write_text(text, encoding="utf-8")
    with pytest.raises(ConfigurationError) as caught:
        load_settings(config=path)
    assert message in caught.value.message
    assert "canary-value" not in str(caught.value)


ENTRY = '[[sync]]\nname = "a"\ndocument = "a.yml"\nschedule = "0 2 * * *"\n'


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (ENTRY.replace("0 2", "61 2"), "bad minute"),
        (ENTRY.replace("0 2 * * *", "5m"), "not a cron expression"),
        (ENTRY.replace("0 2 * *", "0 2 30 2"), "not a cron expression"),
        (ENTRY.replace("[[sync]]", "[sync]"), "double brackets"),
        (ENTRY + 'config_file = "b.yml"', "either config_file or document"),
        (ENTRY + "delete_needs_approval = false", "deletes_need_approval"),
        (ENTRY + 'timezone = "Mars/Base"', "invalid timezone"),
        (ENTRY.replace('name = "a"', ""), "a document needs a name"),
        (ENTRY * 2, "used twice"),
    ],
)
def test_invalid_entry_is_explained(tmp_path: Path, text: str, message: str) -> None:
    (path := tmp_path / "settings.toml").write_text(text)
    with pytest.raises(ConfigurationError, match=message):
        load_settings(config=path)


@pytest.mark.parametrize(
    "lines",
    ["approve_deletes = true", "approve_deletes = false", "approve_deletes = true\ndeletes_need_approval = false"],
)
def test_approve_deletes_in_a_file_is_an_unknown_key(tmp_path: Path, lines: str) -> None:
    """Events use this name, so somebody may write it. Ignoring it could let deletes through without approval."""
    (path := tmp_path / "settings.toml").write_text(ENTRY + lines)
    with pytest.raises(ConfigurationError, match=r"sync\.0\.approve_deletes: unknown key"):
        load_settings(config=path)


def test_approve_deletes_in_the_environment_is_an_unknown_key(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    entry = {"name": "a", "document": "a.yml", "schedule": "@daily", "approve_deletes": False}
    monkeypatch.setenv("APPLY_LEDGER_SYNC", json.dumps([entry]))
    with pytest.raises(ConfigurationError, match=r"sync\.0\.approve_deletes: unknown key"):
        _load_settings(tmp_path)


def test_entry_uses_its_time_zone_and_folder(tmp_path: Path) -> None:
    (path := tmp_path / "settings.toml").write_text(ENTRY + 'timezone = "Asia/Tokyo"')
    [entry] = load_settings(config=path).sync
    assert entry.get_next_pass(datetime(2026, 1, 1, tzinfo=UTC)) == datetime(2026, 1, 1, 17, tzinfo=UTC)
    assert entry.document == tmp_path / "a.yml"


@pytest.mark.parametrize(
    ("destination", "sync", "role"),
    [
        ("", "", "operator"),
        ("require_approval = { more_than = 200 }", "", "approver"),
        ("", "prune = true", "approver"),
        ("", "prune = true\ndeletes_need_approval = false", "operator"),
    ],
)
def test_advised_token_can_decide_on_what_the_settings_hold(
    tmp_path: Path, destination: str, sync: str, role: str
) -> None:
    file = tmp_path / "advice.toml"
    file.write_text(
        f'[[destination]]\nurl = "http://infrahub.example"\n{destination}\n'
        f'[[sync]]\nname = "a"\nconfig_file = "a.yml"\nschedule = "@daily"\n{sync}\n'
    )
    assert advise_role(load_settings(config=file)) == role
