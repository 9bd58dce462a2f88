"""Tokens, roles, sessions and the protections that apply to every request."""

import re
from collections.abc import AsyncIterator
from typing import Any, NoReturn

import pytest
import structlog
from fastapi.routing import APIRoute, iter_route_contexts

from ledger.app.settings import ApiSettings, Settings
from ledger.app.tokens import Caller, Role, generate_token, verify_token
from ledger.core.principal import Principal
from ledger.database.log import BindingQueries
from ledger.store.ledger import Ledger
from ledger.web import dashboard
from ledger.web.application import MAX_BODY_BYTES, SECURITY_HEADERS
from ledger.web.auth import LoginThrottle
from ledger.web.dashboard.login import MAX_LOGIN_BYTES
from tests.support.web.api import BASE, Served, served
from tests.support.web.sites import SHARED_LOOP, WritableSite
from tests.support.web.visitors import visitor

pytestmark = SHARED_LOOP

READERS = {Role.READER, Role.AUDITOR, Role.OPERATOR, Role.APPROVER}
AUDITORS = READERS - {Role.READER}


def _get_expected_roles(method: str, path: str) -> set[Role]:
    """State the permissions a second time, independently of the routes."""
    if path.endswith(("/freeze", "/unfreeze")):
        return {Role.OPERATOR, Role.APPROVER}
    if path.endswith("/trigger"):
        return {Role.OPERATOR, Role.TRIGGER}
    if method == "POST" and path.endswith(("/approve", "/reject", "/reopen", "-preview", "/review")):
        return {Role.OPERATOR, Role.APPROVER}
    if path.endswith("/resolve"):
        return {Role.OPERATOR, Role.APPROVER}
    if re.search(r"/events|/history|/objects/|/drift|/refused-messages|/verify", path):
        return AUDITORS
    if (method, path) == ("POST", "/status"):
        return AUDITORS
    if method == "POST" or path.endswith(("/resume", "/stop", "/revert-part")):
        return {Role.OPERATOR}
    return READERS


def _fill(path: str) -> str:
    """Return a URL of a route. It names nothing that exists, so that an allowed request changes nothing."""
    return re.sub(r"\{\w+\}", "99", path)


async def _create_token(dsns: dict[str, str], name: str, seconds: float | None = None) -> tuple[str, str]:
    token = generate_token()
    async with await Ledger.open(dsns["admin"], allow_unsafe_fsync=True) as ledger:
        await ledger.tokens.create(token.token_id, name=name, role="reader", digest=token.digest, seconds=seconds)
    return token.token_id, token.text


@pytest.mark.long
@pytest.mark.slow
async def test_each_endpoint_admits_exactly_its_roles(writable: WritableSite) -> None:
    paths = writable.server.app.openapi()["paths"]
    endpoints = [(next(iter(methods)).upper(), path) for path, methods in paths.items() if path.startswith(BASE)]
    assert len(endpoints) > 30
    for role in (None, *Role):
        async with writable.server.client(role) as client:
            for method, path in endpoints:
                status = (await client.request(method, _fill(path))).status_code
                if role is None:
                    assert status in (401, 429), path
                else:
                    assert (status != 403) == (role in _get_expected_roles(method, path)), (role, path)
                    assert status < 500, path


@pytest.mark.long
@pytest.mark.slow
async def test_each_page_admits_exactly_its_roles(writable: WritableSite) -> None:
    endpoints: list[tuple[str, str]] = []
    for module in ("commands", "conflicts", "freezes", "history", "home", "objects", "reviews", "runs"):
        routes = [route for route in getattr(dashboard, module).router.routes if isinstance(route, APIRoute)]
        endpoints += [(min(route.methods or ()), route.path) for route in routes]
    fields = {"decision": "reject", "expected_checksum": "0" * 64}
    for role in (None, *sorted(READERS)):
        async with visitor(writable.server, role) as user:
            form = await user.form("/status") | fields
            for method, path in endpoints:
                url = _fill(path)
                response = await (user.get(url) if method == "GET" else user.send(url, form))
                if role is None:
                    assert response.headers["location"].startswith("/login"), path
                    continue
                is_allowed = role in _get_expected_roles(method, path)
                assert (response.status_code != 403) == is_allowed, (role, method, path)
                if is_allowed and method == "POST":
                    assert (await user.send(url, form | {"csrf_token": "other"})).status_code == 403, path


@pytest.mark.slow
async def test_revoking_a_token_ends_its_requests_and_sessions(site: Served, scenario_dsns: dict[str, str]) -> None:
    token_id, token = await _create_token(scenario_dsns, "short-lived")
    headers = {"Authorization": f"Bearer {token}"}
    async with visitor(site, None) as user:
        await user.log_in(token)
        assert (await user.get("/runs")).status_code == 200
        assert (await user.get(f"{BASE}/runs", headers=headers)).status_code == 200
        async with await Ledger.open(scenario_dsns["admin"], allow_unsafe_fsync=True) as ledger:
            await ledger.tokens.revoke(token_id)
        assert (await user.get("/runs")).status_code == 303
        assert (await user.get(f"{BASE}/runs", headers=headers)).status_code == 401


async def test_expired_or_altered_token_is_rejected(site: Served, scenario_dsns: dict[str, str]) -> None:
    _, expired = await _create_token(scenario_dsns, "expired", seconds=0.0001)
    altered = site.tokens[Role.READER][:-8] + "AAAAAAAA"
    async with site.client(None) as client:
        for token in (altered, "nonsense", expired):
            response = await client.get(f"{BASE}/runs", headers={"Authorization": f"Bearer {token}"})
            assert (response.status_code, response.json()["code"]) == (401, "UnauthenticatedError")


@pytest.mark.rules("G12")
@pytest.mark.slow
async def test_token_is_never_logged_or_echoed(site: Served) -> None:
    token = site.tokens[Role.OPERATOR]
    with structlog.testing.capture_logs() as logs:
        async with visitor(site, Role.OPERATOR) as user:
            responses = [
                await user.get(f"{BASE}/bindings/1/runs/{token}"),
                await user.get(f"{BASE}/runs?{token}=1"),
                await user.get(f"/runs?text={token}"),
            ]
    assert all(token not in response.text for response in responses)
    assert token not in str(logs)


@pytest.mark.rules("G12")
async def test_unexpected_error_hides_its_text(site: Served, monkeypatch: pytest.MonkeyPatch) -> None:
    password = "hunter2"

    async def fail(*_: Any) -> NoReturn:
        raise RuntimeError(password)

    monkeypatch.setattr(BindingQueries, "list_all", fail)
    with structlog.testing.capture_logs() as logs:
        async with site.client() as client:
            response = await client.get(f"{BASE}/bindings")
    assert (response.status_code, response.json()["code"]) == (500, "InternalError")
    assert password not in response.text + str(logs)
    assert "Content-Security-Policy" in response.headers


@pytest.mark.rules("G12")
async def test_login_sets_opaque_cookie_and_returns_to_page(site: Served) -> None:
    token = site.tokens[Role.READER]
    async with visitor(site, None) as user:
        redirect = await user.get("/runs?state=open")
        assert (await user.get_fragment("/runs")).headers["HX-Redirect"] == "/login?next=%2Fruns"
        form = await user.form(redirect.headers["location"])
        response = await user.log_in(token, form["next"])
    assert response.headers["location"] == "/runs?state=open"
    cookie = response.headers["set-cookie"]
    assert "HttpOnly" in cookie
    assert "SameSite=strict" in cookie
    assert token[21:] not in cookie


@pytest.mark.parametrize("target", ["//evil.example", "/\\evil.example", "https://evil.example", "/\t/evil.example"])
async def test_login_redirects_only_within_the_site(site: Served, target: str) -> None:
    async with visitor(site, None) as user:
        assert (await user.log_in(site.tokens[Role.READER], target)).headers["location"] == "/"


async def test_trigger_token_cannot_log_in(site: Served) -> None:
    async with visitor(site, None) as user:
        assert (await user.log_in(site.tokens[Role.TRIGGER])).status_code == 401


async def test_logout_invalidates_the_cookie(site: Served) -> None:
    async with visitor(site, Role.READER) as user:
        cookie = user.client.cookies["apply-ledger"]
        await user.send("/logout", await user.form("/status"))
        assert (await user.get("/runs", headers={"Cookie": f"apply-ledger={cookie}"})).status_code == 303


async def test_session_can_only_read_the_api_from_the_same_site(writable: WritableSite) -> None:
    async with visitor(writable.server, Role.OPERATOR) as user:
        assert (await user.get(f"{BASE}/runs")).status_code == 200
        cross_site = await user.get(f"{BASE}/runs", headers={"Sec-Fetch-Site": "cross-site"})
        command = await user.client.post(f"{BASE}/bindings/1/runs/run-waits/stop", json={})
    assert {cross_site.status_code, command.status_code} <= {401, 429}


async def _begin_session(ledger: Ledger, parent: str, seconds: float = 3600) -> str:
    session = generate_token()
    await ledger.tokens.begin_session(session.token_id, digest=session.digest, parent=parent, seconds=seconds)
    return session.text


async def test_sessions_expire_and_are_limited_per_token(site: Served, scenario_dsns: dict[str, str]) -> None:
    ledger = site.service.ledger
    _, token = await _create_token(scenario_dsns, "busy")
    assert await verify_token(ledger.tokens, await _begin_session(ledger, token, seconds=0)) is None

    other = await _begin_session(ledger, site.tokens[Role.READER])
    oldest, *newer = [await _begin_session(ledger, token) for _ in range(21)]
    assert await verify_token(ledger.tokens, oldest) is None
    for session in (other, *newer):
        assert await verify_token(ledger.tokens, session)


async def test_session_has_no_more_rights_or_time_than_its_token(site: Served) -> None:
    ledger, token = site.service.projector, generate_token()
    expires_at = await ledger.tokens.create(
        token.token_id, name="bound", role="operator", digest=token.digest, seconds=600, sources=["netbox"]
    )
    session = await _begin_session(ledger, token.text)
    principal = Principal(name="bound", proof="token", via=token.token_id)
    assert await verify_token(ledger.tokens, session) == Caller(
        principal, frozenset({Role.OPERATOR}), frozenset({"netbox"})
    )
    stored = await ledger.tokens.get(session[4:20])
    assert stored is not None
    assert stored.expires_at == expires_at
    for parent in (session, token.token_id, token.digest.hex()):
        assert await verify_token(ledger.tokens, await _begin_session(ledger, parent)) is None


async def test_session_works_and_ends_on_another_server(site: Served, scenario_dsns: dict[str, str]) -> None:
    read_only = scenario_dsns | {"writer": scenario_dsns["reader"]}
    async with (
        served(read_only, tokens=site.tokens) as other_site,
        visitor(site, Role.READER) as user,
        visitor(other_site, None) as elsewhere,
    ):
        elsewhere.client.cookies = user.client.cookies
        assert (await elsewhere.get("/runs")).status_code == 200
        await elsewhere.send("/logout", await user.form("/status"))
        assert (await user.get("/runs")).status_code == 303


async def test_failed_logins_are_throttled_but_valid_token_is_not(
    writable: WritableSite, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("ledger.web.auth.MAX_FAILURES_PER_MINUTE", 0)
    async with visitor(writable.server, None) as user:
        assert (await user.log_in("guess")).status_code == 429
        assert (await user.get(f"{BASE}/runs")).headers["Retry-After"] == "60"
        assert (await user.log_in(writable.server.tokens[Role.READER])).status_code == 303


async def test_local_mode_rejects_other_hosts_and_sites(scenario_dsns: dict[str, str]) -> None:
    async with served(scenario_dsns, tokens={}, local=True) as local, visitor(local, None) as user:
        assert (await user.get("/runs")).status_code == 200
        assert (await user.get(f"{BASE}/runs", headers={"Host": "[::1]:8400"})).status_code == 200
        assert (await user.get(f"{BASE}/runs", headers={"Host": "evil.example"})).status_code == 400
        for origin in ("https://evil.example", "null", "http://localhost.evil"):
            response = await user.client.post(f"{BASE}/bindings/1/verify", headers={"Origin": origin})
            assert response.status_code == 403, origin
        assert (await user.send("/status", {"binding_id": "1"})).status_code == 403


async def test_tls_proxy_settings_secure_the_cookie_and_host(site: Served, scenario_dsns: dict[str, str]) -> None:
    settings = Settings(api=ApiSettings(secure_cookies=True, hsts_seconds=600, host_names=("localhost",)))
    async with served(scenario_dsns, tokens=site.tokens, settings=settings) as proxied, visitor(proxied, None) as user:
        response = await user.log_in(site.tokens[Role.READER])
        assert (await user.get("/login", headers={"Host": "other.example"})).status_code == 400
    assert response.headers["set-cookie"].startswith("__Host-")
    assert "Secure" in response.headers["set-cookie"]
    assert response.headers["Strict-Transport-Security"] == "max-age=600"


@pytest.mark.parametrize(
    ("values", "is_secure"),
    [
        ({"dashboard_url": "http://ledger.example.com"}, False),
        ({"dashboard_url": "HTTPS://ledger.example.com"}, True),
        ({"dashboard_url": "https://ledger.example.com", "api": {"session_hours": 1}}, True),
        ({"dashboard_url": "https://ledger.example.com", "api": {"secure_cookies": False}}, False),
    ],
)
async def test_cookie_is_secure_by_default_if_the_dashboard_uses_https(
    site: Served, scenario_dsns: dict[str, str], values: dict[str, object], is_secure: bool
) -> None:
    settings = Settings(**values)
    async with served(scenario_dsns, tokens=site.tokens, settings=settings) as proxied, visitor(proxied, None) as user:
        response = await user.log_in(site.tokens[Role.READER])
    assert ("Secure" in response.headers["set-cookie"]) is is_secure


async def test_every_response_has_security_headers(site: Served) -> None:
    async with visitor(site, Role.READER) as user:
        for path in ("/runs", "/nothing", f"{BASE}/runs", "/healthz", "/static/dashboard.css"):
            headers = (await user.get(path)).headers
            assert {name: headers[name] for name in SECURITY_HEADERS} == SECURITY_HEADERS
            assert headers["Cache-Control"] == ("no-cache" if "static" in path else "no-store")
            assert "Strict-Transport-Security" not in headers


async def test_oversized_or_deeply_nested_body_is_rejected(writable: WritableSite) -> None:
    headers = {"Content-Type": "application/json"}
    async with writable.server.client() as client:
        large = await client.post(f"{BASE}/commits", content=b" " * (MAX_BODY_BYTES + 1), headers=headers)
        nested = await client.post(f"{BASE}/commits", content=b"[" * 100_000, headers=headers)
    assert (large.status_code, nested.status_code) == (413, 400)


@pytest.mark.parametrize("media_type", ["application/json", "application/x-www-form-urlencoded"])
async def test_body_of_an_anonymous_request_is_not_read(
    site: Served, monkeypatch: pytest.MonkeyPatch, media_type: str
) -> None:
    monkeypatch.setattr(LoginThrottle, "record_failure", lambda *_: None)  # Other tests share the server.
    read_paths = []

    async def send_body(path: str) -> AsyncIterator[bytes]:
        read_paths.append(path)
        yield b"{}"

    routes = iter_route_contexts(site.app.routes)
    paths = [str(route.path) for route in routes if "POST" in (route.methods or ())]
    assert {"/logout", f"{BASE}/commits", f"{BASE}/producer/state"} < set(paths)
    async with site.client(None) as client:
        for path in paths:
            await client.post(_fill(path), content=send_body(path), headers={"Content-Type": media_type})
        large = await client.post("/login", content=b" " * (MAX_LOGIN_BYTES + 1), headers={"Content-Type": media_type})
    assert (read_paths, large.status_code) == (["/login"], 413)


async def test_read_only_server_rejects_commands(site: Served) -> None:
    async with site.client() as client:
        response = await client.post(f"{BASE}/bindings/1/runs/run-waits/stop", json={})
    assert response.status_code == 403
    assert "read-only" in response.json()["message"]
