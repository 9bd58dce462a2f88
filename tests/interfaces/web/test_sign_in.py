"""Signing in with OpenID Connect. With ``KEYCLOAK_HOME``, the browser test uses a real Keycloak."""

import os
import time
from collections.abc import AsyncIterator
from contextlib import nullcontext
from pathlib import Path
from typing import Any

import httpx
import pytest
from joserfc import jwt
from joserfc.jwk import ECKey, KeySet, OctKey
from playwright.async_api import expect
from pydantic import ValidationError

from ledger.app.context import Context
from ledger.app.settings import OidcSettings, Settings
from ledger.core.errors import ConfigurationError, ForbiddenError
from ledger.core.http_server import get_listener_url, listen
from ledger.store.ledger import Ledger
from ledger.web.oidc import CALLBACK_PATH, read_person, verify_id_token
from scripts.servers.identity_provider import CLIENT_ID, run_provider
from tests.support.harness.cli import CommandLine, accept_test_cluster
from tests.support.servers.identity_providers import CLIENT_SECRET, GROUPS, PASSWORD, run_keycloak
from tests.support.web.api import BASE, ORIGIN, Served, listening, served
from tests.support.web.browser import NARROW, TIMEOUT, MonitoredPage, chromium, open_window
from tests.support.web.visitors import Visitor, visitor

KEYCLOAK_HOME = os.environ.get("KEYCLOAK_HOME")
OIDC = OidcSettings(
    issuer="https://sso.example.com",
    client_id=CLIENT_ID,
    roles={"operator": ("/network",), "approver": ("/network", "/change-board")},
)
KEY = ECKey.generate_key("P-256")


def build_settings(issuer: str, dsns: dict[str, str], **changes: Any) -> Settings:
    values: dict[str, Any] = {
        "oidc": dict(OIDC) | {"issuer": issuer},
        "oidc_client_secret": CLIENT_SECRET,
        "dsn": dsns["writer"],
        "sign_in_dsn": dsns["sign_in"],
        "dashboard_url": ORIGIN,
    }
    return Settings(**(values | changes))


@pytest.fixture
async def issuer() -> AsyncIterator[str]:
    async with run_provider(GROUPS, CLIENT_SECRET) as url:
        yield url


@pytest.fixture
async def server(issuer: str, scenario_dsns: dict[str, str]) -> AsyncIterator[Served]:
    async with served(scenario_dsns, tokens={}, settings=build_settings(issuer, scenario_dsns)) as running:
        yield running


async def authorize(user: Visitor, name: str, target: str = "/") -> httpx.URL:
    """Sign in at the provider, and return the address to which it sends the browser back."""
    redirect = await user.get("/login/oidc", params={"next": target})
    async with httpx.AsyncClient(trust_env=False) as client:
        response = await client.post(redirect.headers["location"], data={"username": name})
    assert response.is_redirect, response.text
    return httpx.URL(response.headers["location"])


@pytest.mark.slow
async def test_sign_in_spans_servers_and_logout_revokes_it(server: Served, scenario_dsns: dict[str, str]) -> None:
    async with (
        served(scenario_dsns, tokens={}, settings=server.service.settings) as other_server,
        visitor(server, None) as user,
        visitor(other_server, None) as elsewhere,
    ):
        callback = await authorize(user, "ada", "/runs?state=open")
        elsewhere.client.cookies = user.client.cookies
        assert 'url=/runs?state=open"' in (await elsewhere.get(str(callback))).text
        assert (await user.get(str(callback))).status_code == 403, "a code works once"

        user.client.cookies = elsewhere.client.cookies
        assert (await user.get("/runs")).status_code == 200
        token = (await server.service.ledger.tokens.list_all())[-1]
        assert (str(token.principal), token.roles) == ("ada (signed in)", ["approver", "operator"])
        assert token.expires_at is not None

        await user.send("/logout", await user.form("/status"))
        assert (await elsewhere.get("/runs")).status_code == 303


@pytest.mark.slow
async def test_callback_works_only_in_the_browser_that_began_it(server: Served) -> None:
    async with visitor(server, None) as ada, visitor(server, None) as eve:
        stolen = await authorize(ada, "ada")
        assert (await eve.get(str(stolen))).status_code == 403
        assert (await ada.get(str(stolen.copy_set_param("state", "é")))).status_code == 403
        own = await authorize(eve, "eve")
        injected = await eve.get(str(own.copy_set_param("code", stolen.params["code"])))
        assert "refused either the authorization code" in injected.text
        assert (await eve.get("/runs")).status_code == 303


@pytest.mark.slow
async def test_sign_in_returns_only_to_this_site(server: Served) -> None:
    async with visitor(server, None) as user:
        callback = await authorize(user, "grace", "//evil.example")
        assert 'url=/"' in (await user.get(str(callback))).text


async def test_unusable_provider_is_reported_on_the_login_page(issuer: str, scenario_dsns: dict[str, str]) -> None:
    for url, problem in (("http://127.0.0.1:1", "cannot be reached"), (f"{issuer}/", "does not match oidc.issuer")):
        settings = build_settings(url, scenario_dsns)
        async with served(scenario_dsns, tokens={}, settings=settings) as broken, visitor(broken, None) as user:
            response = await user.get("/login/oidc")
        assert (response.status_code, problem in response.text) == (503, True)


@pytest.mark.parametrize(("writer", "sign_in"), [("writer", "none"), ("writer", "writer"), ("admin", "sign_in")])
async def test_server_needs_a_separate_login(scenario_dsns: dict[str, str], writer: str, sign_in: str) -> None:
    dsns = scenario_dsns | {"writer": scenario_dsns[writer]}
    with pytest.raises(ConfigurationError, match="login"):
        async with served(dsns, tokens={}, settings=build_settings(OIDC.issuer, dsns, sign_in_dsn=dsns.get(sign_in))):
            pass


def test_remote_provider_needs_https() -> None:
    with pytest.raises(ValidationError, match="https"):
        OidcSettings.model_validate(dict(OIDC) | {"issuer": "http://localhost.example.com"})


def identify(key: ECKey | OctKey = KEY, algorithm: str = "ES256", **changes: Any) -> str:
    now = int(time.time())
    claims = {"iss": OIDC.issuer, "aud": CLIENT_ID, "sub": "1", "iat": now, "exp": now + 600, "nonce": "n"}
    claims |= {"preferred_username": "ada", "groups": "/network", **changes}
    present = {name: value for name, value in claims.items() if value is not None}
    tokens = {"id_token": jwt.encode({"alg": algorithm}, present, key)}
    return read_person(OIDC, verify_id_token(OIDC, tokens, KeySet([KEY]).as_dict(private=False), nonce="n")).subject


@pytest.mark.parametrize(
    "changes",
    [
        {"key": ECKey.generate_key("P-256")},
        {"key": OctKey.generate_key(256), "algorithm": "HS256"},
        {"iss": "https://evil.example"},
        {"aud": "another-client"},
        {"aud": "another-client", "azp": CLIENT_ID},
        {"exp": 1},
        {"exp": None},
        {"nonce": "other"},
        {"nonce": None},
        {"sub": ""},
        {"preferred_username": None},
        {"preferred_username": "ada\u202e"},
        {"groups": None},
        {"groups": "/network-guests"},
        {"groups": [{"name": "/network"}]},
    ],
    ids=" ".join,
)
def test_id_token_with_one_flaw_is_refused(changes: dict[str, Any]) -> None:
    assert identify() == "https://sso.example.com#1"
    with pytest.raises(ForbiddenError):
        identify(**changes)


@pytest.mark.parametrize(
    ("claims", "cause"),
    [
        ({"groups": ["/sales"]}, "not in any group"),
        ({"groups": []}, "not in any group"),
        ({"groups": None}, "sent no claim 'groups'"),
        ({"groups": None, "_claim_names": {"groups": "src1"}}, "too many groups"),
    ],
)
def test_refusal_tells_a_wrong_group_from_a_missing_claim(claims: dict[str, Any], cause: str) -> None:
    with pytest.raises(ForbiddenError, match=cause):
        identify(**claims)


async def sign_in(window: MonitoredPage, name: str, path: str) -> None:
    page = window.page
    await window.open(path)
    await page.get_by_role("link", name="Sign in with single sign-on").click()
    if not KEYCLOAK_HOME:
        await page.get_by_role("button", name=f"Sign in as {name}").click()
        return
    await page.locator("[name=username]").fill(name)
    await page.locator("[name=password]").fill(PASSWORD)
    await page.get_by_role("button", name="Sign In").click()


@pytest.fixture
async def origin(
    cli: CommandLine, issuer: str, private_dsns: dict[str, str], monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[str]:
    """Serve the dashboard of a destination that requires approval, and yield its address."""
    destination = {"url": cli.sandbox.url, "branch": cli.branch}
    cli.declare('require_approval = "always"')
    accept_test_cluster(monkeypatch)
    cli.variables["APPLY_LEDGER_DSN"] = private_dsns["writer"]
    listener = listen("127.0.0.1", 0, local=True)
    url = get_listener_url(listener)
    provider = run_keycloak(Path(KEYCLOAK_HOME), url + CALLBACK_PATH) if KEYCLOAK_HOME else nullcontext(issuer)
    with provider as provider_url:
        settings = build_settings(
            provider_url, private_dsns, dashboard_url=url, destination=[destination], cache_dir=cli.folder / "runs"
        )
        async with (
            await Ledger.open(private_dsns["writer"], allow_unsafe_fsync=True) as ledger,
            served(private_dsns, commands=Context(settings, ledger=ledger), tokens={}, settings=settings) as running,
            listening(running, listener),
        ):
            yield url


@pytest.mark.long
@pytest.mark.browser
@pytest.mark.timeout(600)
async def test_one_commits_another_approves_and_a_third_sees_nothing(
    cli: CommandLine, origin: str, tmp_path: Path
) -> None:
    expect.set_options(timeout=TIMEOUT)
    cli.source({"name": "core", "description": "Core routers"})
    planned = cli.plan()
    run_path = f"/bindings/1/runs/{planned['run_id']}"
    async with (
        chromium() as browser,
        open_window(browser, origin) as ada,
        open_window(browser, origin) as grace,
        open_window(browser, origin) as eve,
    ):
        await sign_in(ada, "ada", f"/plans/{planned['run']}")
        await ada.page.get_by_label("Reason").fill("CHG-1007")
        await ada.page.get_by_role("button", name="Submit").click()
        await expect(ada.page.locator("main")).to_contain_text("submitted by ada (signed in)")
        cli.apply(planned)  # This plays the worker.

        await ada.open(f"{run_path}/review")
        await expect(ada.page.locator("main")).to_contain_text("someone else must approve it")
        await ada.page.screenshot(path=tmp_path / "ada.png")
        forged = ada.page.get_by_role("button", name="Create nothing")
        await forged.evaluate("button => button.value = 'approve'")
        await ada.page.get_by_label("Reason").fill("Trust me")
        await forged.click()
        await expect(ada.page.locator("main")).to_contain_text("own commit")
        await ada.page.set_viewport_size({"width": NARROW[0], "height": NARROW[1]})
        await ada.require_no_sideways_scroll()

        await sign_in(eve, "eve", run_path)
        await expect(eve.page.get_by_role("alert")).to_contain_text("'eve' is not in any group")
        await eve.page.screenshot(path=tmp_path / "eve.png")
        await eve.open(f"{BASE}/runs", status=401)
        await eve.open(run_path)
        await expect(eve.page.get_by_role("heading", level=1)).to_have_text("Log in")

        assert cli.mutations() == 0
        await sign_in(grace, "grace", f"{run_path}/review")
        await grace.page.get_by_label("Reason").fill("Agreed at the board")
        await grace.page.get_by_role("button", name="Create 1 object").click()
        await expect(grace.page.locator("main")).to_contain_text("Approved by grace (signed in)")
        assert (cli.apply(planned).returncode, cli.mutations()) == (0, 1)
        await grace.open(run_path)
        await grace.page.screenshot(path=tmp_path / "grace.png")
