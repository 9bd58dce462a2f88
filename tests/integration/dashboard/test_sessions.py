"""Login, logout and session cookies."""

from __future__ import annotations

import time
from http.cookies import SimpleCookie

import httpx
import pytest

from ledger.app.tokens import Role, generate_token
from ledger.settings.api import ApiLimits
from ledger.store.ledger import ApiLedger
from tests.support.web.api import BASE, Served, served
from tests.support.web.visitors import ORIGIN, visitor

pytestmark = pytest.mark.integration

NAME = "apply-ledger"
UNSAFE_URLS = [
    "https://evil.example/",
    "//evil.example",
    "/\\evil.example",
    "\\\\evil",
    "javascript:1",
    "evil",
    "",
    "/a\nb",
]


def _cookie(response: httpx.Response, name: str) -> tuple[str, dict[str, str]]:
    [header] = [value for value in response.headers.get_list("set-cookie") if value.startswith(name)]
    morsel = SimpleCookie(header)[name]
    return morsel.value, {key: str(value) for key, value in morsel.items() if value}


async def test_login_returns_to_requested_page(site: Served) -> None:
    async with visitor(site, None) as user:
        for path in ("/", "/runs?state=failed", "/nothing/of/ours"):
            redirect = await user.get(path)
            assert (redirect.status_code, redirect.text) == (303, ""), path
            form = await user.get(redirect.headers["location"])
            assert 'type="password"' in form.text
            assert f'name="next" value="{path}"' in form.text
        back = await user.log_in(site.tokens[Role.READER], "/runs?state=failed")
        assert (back.status_code, back.headers["location"]) == (303, "/runs?state=failed")
        assert (await user.get("/runs?state=failed")).status_code == 200
        part = await user.get_fragment("/runs")
        assert part.status_code == 200
        assert (await user.get("/login?next=/runs")).headers["location"] == "/runs"  # logged in already


async def test_htmx_request_redirects_to_login(site: Served) -> None:
    async with visitor(site, None) as user:
        part = await user.get_fragment("/runs")
        assert (part.status_code, part.headers["hx-redirect"], part.text) == (401, "/login", "")
        for here, next_ in {
            f"{ORIGIN}/bindings/1/runs/run-a?submitted=stop": "?next=%2Fbindings%2F1%2Fruns%2Frun-a%3Fsubmitted%3Dstop",
            f"{ORIGIN}/runs#content": "?next=%2Fruns",
            "https://evil.example//evil.example/x": "",
            "http://[": "",
            f"{ORIGIN}/runs?source={site.tokens[Role.READER]}": "",
            f"{ORIGIN}/runs?source={'x' * 2048}": "",
        }.items():
            part = await user.get("/runs?cursor=x", headers={"HX-Request": "true", "HX-Current-URL": here})
            assert (part.status_code, part.headers["hx-redirect"]) == (401, f"/login{next_}"), here


async def test_login_drops_overlong_return_url(site: Served) -> None:
    longest = "/runs?source=" + "x" * (2048 - len("/runs?source="))
    async with visitor(site, None) as user:
        for path, target in ((longest, longest), (f"{longest}x", "/"), (f"{longest}{'x' * 9000}", "/")):
            redirect = await user.get(path)
            form = await user.get(redirect.headers["location"])
            assert (form.status_code, f'name="next" value="{target}"' in form.text) == (200, True), len(path)


@pytest.mark.rules("G12")
async def test_g12_cookie_is_opaque_http_only_and_strict(site: Served) -> None:
    token = site.tokens[Role.AUDITOR]
    async with visitor(site, None) as user:
        response = await user.log_in(token)
        value, flags = _cookie(response, NAME)
        assert flags == {"httponly": "True", "samesite": "strict", "path": "/", "max-age": "28800"}
        assert len(value) == 43
        assert token not in response.headers.get("set-cookie", "")
        assert token.rsplit("_", 1)[0] not in str(response.headers)
        again, _ = _cookie(await user.log_in(token), NAME)
        assert again != value
    async with visitor(site, None, origin="https://api.example") as user:
        headers = {"Origin": "https://api.example"}
        response = await user.client.post("/login", data={"token": token}, headers=headers)
        _, flags = _cookie(response, f"__Host-{NAME}")
        assert (flags["secure"], "domain" in flags) == ("True", False)


async def test_cookie_is_secure_behind_tls_proxy(dashboard_dsns: dict[str, str], site: Served) -> None:
    limits = ApiLimits(secure_cookies=True)
    async with served(dashboard_dsns, tokens=site.tokens, limits=limits) as later, visitor(later, None) as user:
        value, flags = _cookie(await user.log_in(site.tokens[Role.READER]), f"__Host-{NAME}")
        assert flags["secure"] == "True"
        page = await user.get("/runs", headers={"Cookie": f"__Host-{NAME}={value}"})
        assert page.status_code == 200
        plain = await user.get("/runs", headers={"Cookie": f"{NAME}={value}"})
        assert plain.status_code == 303, "a subdomain could have set this cookie"


async def test_new_login_ends_old_session(site: Served) -> None:
    async with visitor(site, Role.READER) as user:
        old = dict(user.client.cookies)
        await user.log_in(site.tokens[Role.READER])
        user.client.cookies.clear()
        response = await user.get("/runs", headers={"Cookie": f"{NAME}={old[NAME]}"})
        assert response.status_code == 303


async def test_invalid_token_is_rejected_and_not_echoed(site: Served) -> None:
    async with visitor(site, None) as user:
        for token in (generate_token().text, site.tokens[Role.READER][:-1], "", "x" * 1000, "<script>"):
            response = await user.log_in(token)
            assert response.status_code == 401
            assert "is not valid" in response.text
            assert not response.headers.get_list("set-cookie")
            assert len(token) < 9 or token not in response.text
        assert (await user.log_in("x" * 1025)).status_code == 422


async def test_login_has_no_open_redirect(site: Served) -> None:
    async with visitor(site, None) as user:
        for target in UNSAFE_URLS:
            response = await user.log_in(site.tokens[Role.READER], target)
            assert (response.status_code, response.headers["location"]) == (303, "/"), target
        user.client.cookies.clear()
        form = await user.get("/login", params={"next": "//evil.example"})
        assert 'name="next" value="/"' in form.text


async def test_logout_and_revocation_end_session(site: Served, dashboard_dsns: dict[str, str]) -> None:
    async with visitor(site, Role.READER) as user:
        cookie = dict(user.client.cookies)[NAME]
        response = await user.send("/logout", await user.form("/runs"))
        assert (response.status_code, response.headers["location"]) == (303, "/login")
        assert _cookie(response, NAME)[1].get("max-age") == "0"
        again = await user.get("/runs", headers={"Cookie": f"{NAME}={cookie}"})
        assert again.status_code == 303
    created = generate_token()
    async with await ApiLedger.open(dashboard_dsns["writer"], allow_unsafe_fsync=True) as ledger:
        await ledger.create_token(created.token_id, name="short", role="reader", digest=created.digest, seconds=None)
        async with visitor(site, None) as user:
            await user.log_in(created.text)
            assert (await user.get("/runs")).status_code == 200
            await ledger.revoke_token(created.token_id)
            assert (await user.get("/runs")).status_code == 303
            assert (await user.get(f"{BASE}/runs")).status_code == 401


async def test_session_expires_as_configured(dashboard_dsns: dict[str, str], site: Served) -> None:
    limits = ApiLimits(session_hours=2, failed_logins_per_minute=1e6)
    async with served(dashboard_dsns, tokens=site.tokens, limits=limits) as brief, visitor(brief, Role.READER) as user:
        async with visitor(brief, None) as anonymous:
            assert "a session of 2 h and" in (await anonymous.get("/login")).text
        sessions = brief.app.authenticator.sessions
        for late, status in ((7000, 200), (7201, 303)):
            sessions._clock = lambda late=late: time.monotonic() + late  # type: ignore[misc] # bound now, not later
            assert (await user.get("/runs")).status_code == status


async def test_cookie_allows_only_same_origin_api_reads(site: Served) -> None:
    async with visitor(site, Role.OPERATOR) as user:
        own = await user.get(f"{BASE}/runs", headers={"Sec-Fetch-Site": "same-origin"})
        assert own.status_code == 200
        for kind in ("cross-site", "same-site"):
            foreign = await user.get(f"{BASE}/runs", headers={"Sec-Fetch-Site": kind})
            assert foreign.status_code == 401, kind
        command = await user.client.post(f"{BASE}/commits", json={}, headers={"Origin": ORIGIN})
        assert command.status_code == 401
        problems = await user.get(f"{BASE}/runs", headers={"Authorization": "Bearer nothing"})
        assert problems.status_code == 401  # The header takes precedence over the cookie.


async def test_login_throttle_does_not_block_valid_token(dashboard_dsns: dict[str, str], site: Served) -> None:
    limits = ApiLimits(failed_logins_per_minute=1)
    async with served(dashboard_dsns, tokens=site.tokens, limits=limits) as slow, visitor(slow, None) as user:
        statuses = [(await user.log_in("wrong")).status_code for _ in range(12)]
        assert statuses == [401] * 10 + [429] * 2
        assert (await user.log_in(site.tokens[Role.READER])).status_code == 303


async def test_local_mode_has_no_login_but_checks_csrf(dashboard_dsns: dict[str, str]) -> None:
    async with (
        served(dashboard_dsns, local=True, tokens={}) as local,
        visitor(local, None, origin="http://localhost:8400") as user,
    ):
        page = await user.get("/")
        assert page.status_code == 200
        assert "Log out" not in page.text
        assert (await user.get("/login")).status_code == 303
        assert (await user.client.get("/", headers={"Host": "evil.example"})).status_code == 403
        for headers in ({"Origin": "http://evil.example"}, {"Sec-Fetch-Site": "cross-site"}, {"Origin": "null"}):
            response = await user.client.post("/commit", data={}, headers=headers)
            assert "ForeignOriginError" in response.text, headers
        without_key = await user.client.post("/commit", data={"run": "a"})
        assert (without_key.status_code, "the form key" in without_key.text) == (403, True)
