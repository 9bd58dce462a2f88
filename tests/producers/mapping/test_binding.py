"""Resolving the destination binding of a configuration."""

from typing import Any

import pytest

from ledger.core.binding import DestinationBinding
from ledger.core.errors import ConfigurationError, UsageError
from producers.config.model import SyncConfiguration
from producers.config.settings import protect_settings, resolve_binding, resolve_file_token


def _make_config(**settings: Any) -> SyncConfiguration:
    return SyncConfiguration.model_validate(
        {
            "name": "x",
            "source": {"name": "jsonl"},
            "destination": {"name": "infrahub", "settings": protect_settings(settings)},
            "schema_mapping": [{"name": "BuiltinTag"}],
        }
    )


def test_default_destination_applies_only_without_an_address() -> None:
    default = DestinationBinding(url="http://declared.example", branch="lab")
    assert resolve_binding(_make_config(), environ={}, default=default) == default
    for blank in (None, "", " "):
        assert resolve_binding(_make_config(url=blank), environ={}, default=default) == default
    named = resolve_binding(_make_config(url="http://file.example"), environ={}, default=default)
    assert named == DestinationBinding(url="http://file.example", branch="main")


@pytest.mark.rules("A64")
@pytest.mark.parametrize(
    ("environ", "expected"),
    [
        ({}, "http://file.example"),
        ({"INFRAHUB_URL": "http://url.example"}, "http://url.example"),
        (
            {"INFRAHUB_URL": "http://url.example", "INFRAHUB_ADDRESS": "http://address.example"},
            "http://address.example",
        ),
        ({"INFRAHUB_ADDRESS": ""}, "http://file.example"),
    ],
)
def test_environment_address_overrides_file(environ: dict[str, str], expected: str) -> None:
    binding = resolve_binding(_make_config(url="http://file.example"), environ=environ)
    assert binding == DestinationBinding(url=expected, branch="main")


@pytest.mark.rules("A64", "C24", "C26", "G12")
def test_address_is_normalised_and_has_no_credential() -> None:
    config = _make_config(url="HTTP://user:pw@Infrahub.Example:80/#part")
    assert resolve_binding(config, environ={}).url == "http://infrahub.example"


def test_file_branch_overrides_environment_and_rejects_conflicting_flag() -> None:
    config = _make_config(url="http://a.example", branch="staging")
    assert resolve_binding(config, environ={"INFRAHUB_DEFAULT_BRANCH": "other"}).branch == "staging"
    assert resolve_binding(config, environ={}, branch_flag="staging").branch == "staging"
    with pytest.raises(UsageError, match="staging"):
        resolve_binding(config, environ={}, branch_flag="main")


def test_branch_falls_back_to_flag_then_environment_then_main() -> None:
    config = _make_config(url="http://a.example")
    environ = {"INFRAHUB_DEFAULT_BRANCH": "env"}
    assert resolve_binding(config, environ=environ, branch_flag="flag").branch == "flag"
    assert resolve_binding(config, environ=environ).branch == "env"
    assert resolve_binding(config, environ={}).branch == "main"


@pytest.mark.parametrize(
    "settings", [{}, {"url": ""}, {"url": 5}, {"url": "ftp://x"}, {"url": "http://a", "branch": " "}]
)
def test_invalid_destination_settings_are_rejected(settings: dict[str, Any]) -> None:
    with pytest.raises(ConfigurationError):
        resolve_binding(_make_config(**settings), environ={})


def test_settings_expand_environment_variables() -> None:
    config = _make_config(url="http://${HOST}.example", token="${TOKEN}")
    assert resolve_binding(config, environ={"HOST": "here"}).url == "http://here.example"
    token = resolve_file_token(config, environ={"TOKEN": "t"})
    assert token is not None
    assert token.get_secret_value() == "t"
    with pytest.raises(ConfigurationError, match="HOST"):
        resolve_binding(config, environ={})


def test_file_token_ignores_default_variable() -> None:
    token = resolve_file_token(_make_config(token="file"), environ={"INFRAHUB_API_TOKEN": "environment"})
    assert token is not None
    assert token.get_secret_value() == "file"
    assert resolve_file_token(_make_config(), environ={}) is None
