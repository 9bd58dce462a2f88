"""A named authority is trusted in the same way for every kind of server, and however it is named."""

import os
import ssl
from pathlib import Path

import httpx
import pytest
from pydantic import SecretStr

from ledger.app.settings import OidcSettings
from ledger.core.connection import Route
from ledger.core.connection_settings import ConnectionSettings
from ledger.core.errors import UnavailableError
from ledger.web.oidc import OidcClient
from tests.support.proxies.certificates import issue
from tests.support.proxies.tls import serve_tls
from tests.support.servers.raw_http import raw_server, respond

ADDRESS = "127.0.0.1"
NAMINGS = ["ca_file", "SSL_CERT_FILE", "REQUESTS_CA_BUNDLE"]


@pytest.fixture(autouse=True)
def direct_connection(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("no_proxy", "*")
    for variable in ("SSL_CERT_FILE", "REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE"):
        monkeypatch.delenv(variable, raising=False)


async def connect(folder: Path, naming: str, monkeypatch: pytest.MonkeyPatch) -> str:
    """Trust ``ca.pem``, connect to a server that shows ``server.pem``, and return "trusted" or the reason why not."""
    settings = ConnectionSettings()
    if naming == "ca_file":
        settings = ConnectionSettings(ca_file=folder / "ca.pem")
    else:
        monkeypatch.setenv(naming, str(folder / "ca.pem"))
    async with raw_server() as server:
        server.behaviours.append(respond(b"{}", "200 OK"))
        with serve_tls(server.url, folder, verify_client=False) as url:
            route = Route.from_environment(url, os.environ).with_settings(settings, "{}")
            async with httpx.AsyncClient(**route.build_client_options(url)) as client:
                try:
                    await client.get(url)
                except (httpx.RequestError, ssl.SSLError) as error:
                    return route.diagnose(error).reason
    return "trusted"


@pytest.mark.parametrize("naming", NAMINGS)
@pytest.mark.parametrize("is_intermediate", [False, True])
async def test_named_authority_is_trusted_despite_flaws_of_form(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, naming: str, is_intermediate: bool
) -> None:
    root = issue(tmp_path / "root.pem") if is_intermediate else None
    issue(tmp_path / "server.pem", issue(tmp_path / "ca.pem", root), address=ADDRESS)

    assert await connect(tmp_path, naming, monkeypatch) == "trusted"


@pytest.mark.parametrize("naming", NAMINGS)
@pytest.mark.parametrize(
    ("fault", "reason"),
    [
        ("wrong name", "for another host"),
        ("expired server", "has expired"),
        ("expired authority", "has expired"),
        ("forged signature", "is not trusted"),
        ("signed by the root above", "is not trusted"),
        ("signer is no authority", "is not trusted"),
    ],
)
async def test_signatures_names_and_dates_are_checked(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, naming: str, fault: str, reason: str
) -> None:
    root = issue(tmp_path / "root.pem")
    authority = issue(
        tmp_path / "ca.pem",
        root,
        address="192.0.2.1" if fault == "signer is no authority" else None,
        days=-1 if fault == "expired authority" else 1,
    )
    signers = {"forged signature": authority._replace(key=root.key), "signed by the root above": root}
    issue(
        tmp_path / "server.pem",
        signers.get(fault, authority),
        address="192.0.2.1" if fault == "wrong name" else ADDRESS,
        days=-1 if fault == "expired server" else 1,
    )

    assert reason in await connect(tmp_path, naming, monkeypatch)


async def begin_sign_in(issuer: str) -> UnavailableError:
    settings = OidcSettings(issuer=issuer, client_id="ledger", roles={"reader": ("staff",)})
    client = OidcClient(settings, SecretStr("secret"), "https://ledger.example.com")
    with pytest.raises(UnavailableError) as failure:
        await client.build_authorization_url("browser")
    return failure.value


async def test_sign_in_trusts_the_authority_that_its_error_asks_for(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    issue(tmp_path / "server.pem", issue(tmp_path / "ca.pem"), address=ADDRESS)
    async with raw_server() as server:
        server.behaviours.append(respond(b"{}", "200 OK"))
        with serve_tls(server.url, tmp_path, verify_client=False) as url:
            untrusted = await begin_sign_in(url)
            monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "ca.pem"))
            trusted = await begin_sign_in(url)

    assert "is not trusted" in untrusted.message
    assert "set SSL_CERT_FILE" in untrusted.next_action
    assert "does not list its HTTPS endpoints" in trusted.message


async def test_sign_in_names_an_unreadable_file_of_authorities(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("REQUESTS_CA_BUNDLE", str(tmp_path / "missing.pem"))
    async with raw_server() as server:
        error = await begin_sign_in(server.url.replace("http:", "https:"))

    assert "set REQUESTS_CA_BUNDLE" in error.next_action


@pytest.mark.rules("G12")
async def test_sign_in_hides_the_password_that_a_proxy_quotes(monkeypatch: pytest.MonkeyPatch) -> None:
    async with raw_server() as proxy:
        proxy.behaviours.append(respond(b"", "407 Wrong password canary-proxy"))
        monkeypatch.setenv("no_proxy", "")
        monkeypatch.setenv("https_proxy", proxy.url.replace("://", "://ada:canary-proxy@"))
        error = await begin_sign_in("https://sso.example.com")

    assert "407" in error.message
    assert "canary" not in error.message
