# mypy: ignore-errors
"""The SDK client ignores the environment and never reveals the token."""

from __future__ import annotations

import traceback
from pathlib import Path

import pytest
from infrahub_sdk import Config
from infrahub_sdk.config import ProxyMountsConfig
from pydantic import SecretStr, ValidationError

from ledger.core.binding import DestinationBinding
from ledger.core.errors import ConfigurationError
from ledger.infrahub.destination import InfrahubOpener
from ledger.infrahub.errors import DestinationReadError
from ledger.infrahub.sdk import build_sdk_options, create_client
from ledger.infrahub.settings import InfrahubSettings
from ledger.infrahub.transport import Transport
from tests.support.fakes.scripted_infrahub import (
    RUN_ID,
    TOKEN,
    Guard,
    ScriptedInfrahub,
    applied,
    lab_settings,
    open_surface,
)
from tests.support.plans.operations import create
from tests.support.servers.sandbox import build_settings_lookup

HOSTILE = {
    "INFRAHUB_ADDRESS": "http://elsewhere.test",
    "INFRAHUB_API_TOKEN": "another-token",
    "INFRAHUB_USERNAME": "admin",
    "INFRAHUB_PASSWORD": "infrahub",
    "INFRAHUB_DEFAULT_BRANCH": "elsewhere",
    "INFRAHUB_DEFAULT_BRANCH_FROM_GIT": "true",
    "INFRAHUB_RETRY_ON_FAILURE": "true",
    "INFRAHUB_MAX_RETRY_DURATION": "0",
    "INFRAHUB_RATE_LIMIT_MAX_RETRIES": "10",
    "INFRAHUB_MODE": "tracking",
    "INFRAHUB_UPDATE_GROUP_CONTEXT": "true",
    "INFRAHUB_INSERT_TRACKER": "true",
    "INFRAHUB_ECHO_GRAPHQL_QUERIES": "true",
    "INFRAHUB_RECORDER": "json",
    "INFRAHUB_TRANSPORT": "json",
    "INFRAHUB_PROXY": "http://127.0.0.1:9",
    "INFRAHUB_TLS_INSECURE": "true",
    "INFRAHUB_TIMEOUT": "not a number",
    "INFRAHUB_PRIORITY": "high",
}


async def requester(*_: object, **__: object) -> None:
    """Stand in for a transport that is never called."""


def sdk_config(settings: InfrahubSettings) -> Config:
    return create_client(settings, requester).config  # type: ignore[arg-type]  # never called


@pytest.mark.rules("G5")
def test_every_sdk_option_is_passed() -> None:
    assert set(build_sdk_options(lab_settings(), requester)) == set(Config.model_fields)  # type: ignore[arg-type]


def test_sdk_loads_no_ca_certificates() -> None:
    assert sdk_config(lab_settings()).tls_context.cert_store_stats()["x509"] == 0


@pytest.mark.rules("G5")
def test_g05_environment_does_not_affect_client(monkeypatch: pytest.MonkeyPatch) -> None:
    assert len(HOSTILE) == 19
    before = sdk_config(lab_settings()).model_dump(exclude={"custom_recorder", "requester"})
    for name, value in HOSTILE.items():
        monkeypatch.setenv(name, value)
    config = sdk_config(lab_settings())
    assert config.model_dump(exclude={"custom_recorder", "requester"}) == before
    assert (config.address, config.api_token, config.default_branch) == ("http://infrahub.test", TOKEN, "lab1")
    assert (config.retry_on_failure, config.rate_limit_max_retries, config.username) == (False, 0, None)


def test_g05_proxy_mount_variables_are_ignored(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("INFRAHUB_PROXY_MOUNTS_HTTP", "http://127.0.0.1:9")
    monkeypatch.setenv("INFRAHUB_PROXY_MOUNTS_HTTPS", "http://127.0.0.1:9")
    assert ProxyMountsConfig().is_set, "the variables are read by the library"
    assert not sdk_config(lab_settings()).proxy_mounts.is_set


@pytest.mark.rules("G5")
@pytest.mark.parametrize("name", sorted(Config.model_fields))
def test_g05_malformed_sdk_variable_is_ignored(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    before = sdk_config(lab_settings()).model_dump(exclude={"custom_recorder", "requester"})
    monkeypatch.setenv(f"INFRAHUB_{name}".upper(), "\x7f not a value")
    assert sdk_config(lab_settings()).model_dump(exclude={"custom_recorder", "requester"}) == before


@pytest.mark.rules("G5", "P127")
async def test_g05_write_ignores_sdk_variables(
    monkeypatch: pytest.MonkeyPatch, capfd: pytest.CaptureFixture[str], tmp_path: Path
) -> None:
    for name, value in HOSTILE.items():
        monkeypatch.setenv(name, value)
    monkeypatch.chdir(tmp_path)
    server = ScriptedInfrahub()
    server.enqueue(applied("LabSiteUpsert", "id-1"))
    async with open_surface(server) as surface:
        await surface.apply_planned_operation(
            operation=create("LabSite", {"name": "a"}, {"name": "a"}), peers=surface.new_peer_resolver()
        )
    assert [str(request.url) for request in server.requests] == [
        "http://infrahub.test/api/schema?branch=lab1",
        "http://infrahub.test/graphql/lab1",
    ]
    assert {request.headers["x-infrahub-key"] for request in server.requests} == {TOKEN}
    assert not any("x-infrahub-tracker" in request.headers for request in server.requests)
    assert capfd.readouterr() == ("", "")
    assert list(tmp_path.iterdir()) == []


def test_branch_is_url_quoted() -> None:
    client = create_client(lab_settings(branch="feature/one"), requester)  # type: ignore[arg-type]  # never called
    assert client._graphql_url(branch_name="feature/one") == "http://infrahub.test/graphql/feature%2Fone"


@pytest.mark.rules("G12")
def test_g12_settings_never_show_the_token() -> None:
    settings = lab_settings()
    assert TOKEN not in f"{settings!r} {settings} {settings.model_dump()} {settings.model_dump_json()}"
    with pytest.raises(ValidationError) as caught:
        InfrahubSettings(url="http://a.test", branch="main", token=SecretStr(TOKEN), page_size=0)
    assert TOKEN not in str(caught.value)


@pytest.mark.rules("G12")
@pytest.mark.parametrize("token", [f"{TOKEN}\n", f"{TOKEN} x", f"{TOKEN}é", f"\t{TOKEN}"])
def test_g12_invalid_token_is_rejected_without_leaking(token: str) -> None:
    with pytest.raises(ConfigurationError) as caught:
        lab_settings(token=token)
    assert TOKEN not in "".join(traceback.format_exception(caught.value))


@pytest.mark.rules("G12", "C24")
@pytest.mark.parametrize(
    ("url", "what"),
    [
        ("https://user:pa55word@infrahub.test", "user info"),
        ("https://pa55word@infrahub.test", "user info"),
        ("https://infrahub.test/?token=pa55word", "a query"),
        ("https://infrahub.test/#pa55word", "a fragment"),
        ("ftp://infrahub.test/pa55word", "scheme"),
        ("infrahub.test", "scheme"),
    ],
)
def test_g12_url_with_credential_is_rejected_without_leaking(url: str, what: str) -> None:
    with pytest.raises(ConfigurationError, match=what) as caught:
        lab_settings(url=url)
    assert "pa55word" not in "".join(traceback.format_exception(caught.value))


@pytest.mark.rules("G12")
def test_g12_sdk_validation_message_is_dropped() -> None:
    settings = lab_settings().model_copy(update={"page_size": TOKEN})
    with pytest.raises(ConfigurationError) as caught:
        sdk_config(settings)
    assert "pagination_size" in caught.value.found
    assert TOKEN not in caught.value.found
    assert caught.value.__cause__ is None
    assert caught.value.__context__ is None


def test_empty_token_becomes_none() -> None:
    assert lab_settings(token="").token is None


def test_undeclared_destination_is_rejected() -> None:
    opener = InfrahubOpener(build_settings_lookup(lab_settings()))
    with pytest.raises(ConfigurationError, match="not declared"):
        opener(DestinationBinding(url="http://infrahub.test", branch="main"), run_id=RUN_ID, guard=Guard())


async def test_destination_lookup_normalizes_url() -> None:
    server = ScriptedInfrahub()
    opener = InfrahubOpener(build_settings_lookup(lab_settings()), factory=server.new_transport)
    binding = DestinationBinding(url="HTTP://InfraHub.test:80/", branch="lab1")
    async with opener(binding, run_id=RUN_ID, guard=Guard()) as destination:
        assert destination.schema.node("LabSite") is not None
    assert server.opened == server.closed == 1


async def test_client_is_closed_when_opening_fails() -> None:
    server = ScriptedInfrahub(schema_document={"nodes": "none"})
    with pytest.raises(DestinationReadError):
        async with open_surface(server):
            raise RuntimeError("the block is not entered")
    assert server.opened == server.closed == 1


@pytest.mark.rules("G2")
async def test_g02_schema_request_passes_guard() -> None:
    server, guard = ScriptedInfrahub(), Guard()
    async with open_surface(server, guard=guard):
        assert guard.calls == len(server.requests) == 1


@pytest.mark.rules("G11")
@pytest.mark.parametrize("content", [None, "no certificate"])
def test_g11_invalid_ca_file_is_reported(content: str | None, tmp_path: Path) -> None:
    file = tmp_path / "ca.pem"
    if content is not None:
        file.write_text(content)
    with pytest.raises(ConfigurationError, match=r"ca\.pem"):
        Transport(lab_settings(url="https://a.test", ca_file=file), guard=Guard(), deadline=1)


async def test_tls_verification_can_be_disabled() -> None:
    unverified = Transport(lab_settings(url="https://a.test", verify_tls=False), guard=Guard(), deadline=1)
    await unverified.aclose()
