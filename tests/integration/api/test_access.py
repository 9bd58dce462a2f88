"""Authentication, permissions, limits and error responses."""

from __future__ import annotations

import asyncio
import itertools
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from ledger.app.tokens import TOKEN_PATTERN, Role, generate_token, hash_token, is_valid_token
from ledger.audit.checkpoints.publish import publish_checkpoint
from ledger.audit.checkpoints.signed_note import SigningKey
from ledger.core.errors import ConfigurationError
from ledger.core.http_server import listen
from ledger.plan.canonical import object_key
from ledger.settings.api import ApiLimits
from ledger.store.ledger import ApiLedger
from ledger.web.application import list_endpoints
from ledger.web.middleware import HEADERS
from ledger.web.permissions import PERMISSIONS, PUBLIC_PATHS, Endpoint
from tests.support.ledgers.recorded_runs import Recorder, make_plan
from tests.support.ledgers.store import connection_to
from tests.support.plans.committed import save
from tests.support.web.api import BASE, Served, served

pytestmark = pytest.mark.integration

KEY = SigningKey("tests", Ed25519PrivateKey.from_private_bytes(bytes(range(32))))

TABLE: dict[Endpoint, str] = {
    ("GET", "/metrics"): "reader auditor operator approver",
    ("GET", "/api/v1/openapi.json"): "reader auditor operator approver",
    ("GET", "/api/v1/bindings"): "reader auditor operator approver",
    ("GET", "/api/v1/bindings/{binding_id}"): "reader auditor operator approver",
    ("GET", "/api/v1/runs"): "reader auditor operator approver",
    ("GET", "/api/v1/bindings/{binding_id}/conflicts"): "reader auditor operator approver",
    ("GET", "/api/v1/bindings/{binding_id}/not-converging"): "reader auditor operator approver",
    ("GET", "/api/v1/bindings/{binding_id}/drift"): "auditor operator approver",
    ("GET", "/api/v1/workers"): "reader auditor operator approver",
    ("GET", "/api/v1/syncs"): "reader auditor operator approver",
    ("GET", "/api/v1/objects"): "reader auditor operator approver",
    ("GET", "/api/v1/bindings/{binding_id}/objects/{object_key}/history"): "auditor operator approver",
    ("GET", "/api/v1/bindings/{binding_id}/objects/{object_key}/blame"): "auditor operator approver",
    ("GET", "/api/v1/bindings/{binding_id}/inbox"): "reader auditor operator approver",
    ("GET", "/api/v1/bindings/{binding_id}/runs"): "reader auditor operator approver",
    ("GET", "/api/v1/bindings/{binding_id}/runs/{run_id}"): "reader auditor operator approver",
    ("GET", "/api/v1/bindings/{binding_id}/runs/{run_id}/review"): "reader auditor operator approver",
    ("GET", "/api/v1/plans/{source}/{run_id}"): "reader auditor operator approver",
    ("GET", "/api/v1/bindings/{binding_id}/runs/{run_id}/summary"): "reader auditor operator approver",
    ("GET", "/api/v1/bindings/{binding_id}/runs/{run_id}/operations"): "reader auditor operator approver",
    ("GET", "/api/v1/bindings/{binding_id}/runs/{run_id}/operations/{ordinal}"): "reader auditor operator approver",
    ("GET", "/api/v1/bindings/{binding_id}/events"): "auditor operator approver",
    ("GET", "/api/v1/bindings/{binding_id}/events/stream"): "auditor operator approver",
    ("GET", "/api/v1/bindings/{binding_id}/events/{position}"): "auditor operator approver",
    ("GET", "/api/v1/bindings/{binding_id}/events/{position}/body"): "auditor operator approver",
    ("GET", "/api/v1/bindings/{binding_id}/runs/{run_id}/events"): "auditor operator approver",
    ("GET", "/api/v1/bindings/{binding_id}/runs/{run_id}/events/stream"): "auditor operator approver",
    ("GET", "/api/v1/refused-messages"): "auditor operator approver",
    ("GET", "/api/v1/checkpoint-keys"): "auditor operator approver",
    ("GET", "/api/v1/bindings/{binding_id}/checkpoints"): "auditor operator approver",
    ("GET", "/api/v1/bindings/{binding_id}/checkpoints/{checkpoint}"): "auditor operator approver",
    ("POST", "/api/v1/bindings/{binding_id}/verify"): "auditor operator approver",
    ("GET", "/api/v1/bindings/{binding_id}/state"): "auditor operator approver",
    ("GET", "/api/v1/bindings/{binding_id}/ownership"): "auditor operator approver",
    ("GET", "/api/v1/bindings/{binding_id}/rejections"): "auditor operator approver",
    ("GET", "/api/v1/bindings/{binding_id}/state/diff"): "auditor operator approver",
    ("GET", "/api/v1/bindings/{binding_id}/export"): "auditor operator approver",
    ("GET", "/api/v1/bindings/{binding_id}/runs/{run_id}/proofs/{operation_id}"): "auditor operator approver",
    ("POST", "/api/v1/syncs/{name}/trigger"): "operator trigger",
    ("POST", "/api/v1/syncs/{name}/pause"): "operator",
    ("POST", "/api/v1/syncs/{name}/unpause"): "operator",
    ("POST", "/api/v1/commits"): "operator",
    ("POST", "/api/v1/bindings/{binding_id}/runs/{run_id}/resume"): "operator",
    ("POST", "/api/v1/bindings/{binding_id}/runs/{run_id}/stop"): "operator",
    ("POST", "/api/v1/bindings/{binding_id}/runs/{run_id}/approve"): "approver",
    ("POST", "/api/v1/bindings/{binding_id}/runs/{run_id}/reject"): "approver",
    ("POST", "/api/v1/bindings/{binding_id}/runs/{run_id}/reopen"): "approver",
}
"""An independent copy of the permissions, so that granting one by mistake fails a test."""

_PLAN = make_plan("run-1")
_NAMES = {
    "{binding_id}": "1",
    "{run_id}": "run-1",
    "{source}": "sync",
    "{ordinal}": "0",
    "{name}": "tags",
    "{position}": "1",
    "{object_key}": object_key("BuiltinTag", {"name": "create-0"}).hex(),
    "{operation_id}": _PLAN.operations[0].operation_id,
}
_QUERIES = {"/events/stream": "after=999999999", "/state/diff": "from=1&to=2", "/rejections": "source=netbox"}
"""Required parameters. Streams start beyond the end of the log, so that they respond immediately."""


def _path(address: Endpoint, **names: str) -> str:
    path = address[1]
    for name, value in (_NAMES | names).items():
        path = path.replace(name, value)
    return path + "".join(f"?{query}" for end, query in _QUERIES.items() if path.endswith(end))


def test_permissions_cover_exactly_the_routes(api: Served) -> None:
    actual = set(list_endpoints(api.app.app)) - {("GET", path) for path in PUBLIC_PATHS}
    assert actual == set(PERMISSIONS) == set(TABLE)
    documented = {
        (method.upper(), path) for path, methods in api.app.app.openapi()["paths"].items() for method in methods
    }
    assert documented == set(list_endpoints(api.app.app))


async def test_each_role_on_each_endpoint(api: Served, recording: Recorder, tmp_path: Path) -> None:
    save(tmp_path / "runs", "run-1", _PLAN.operations)
    [row] = await recording.ledger.list_bindings()
    signed = await publish_checkpoint(recording.ledger, row, [KEY])
    names = {"{checkpoint}": str(signed.event_position)}
    problems = []
    for role, (address, allowed) in itertools.product(Role, TABLE.items()):
        async with api.client(role) as client:
            sent: dict[str, str] | None = {} if address[0] == "POST" else None
            response = await client.request(address[0], _path(address, **names), json=sent)
        permitted = role in allowed.split()
        refused = response.status_code == 403 and response.json()["code"] == "ForbiddenError"
        if permitted == refused or response.status_code in (401, 404, 405, 500):
            problems.append((role, address, response.status_code, response.text))
    assert problems == []


async def test_missing_token_returns_401_even_for_unknown_path(api: Served) -> None:
    token = api.tokens[Role.OPERATOR]
    corrupted = token[:-1] + ("A" if token[-1] != "A" else "B")
    fabricated = generate_token().text
    bearers = [f"Bearer {text}" for text in (corrupted, fabricated, f"{token}x", token[:20])]
    headers = [None, "", "Bearer", f"Basic {token}", token, *bearers]
    async with api.client(None) as client:
        for address in [*TABLE, ("GET", "/api/secret"), ("GET", "/api/v1/secret"), ("DELETE", "/api/v1/runs")]:
            response = await client.request(address[0], _path(address))
            assert (response.status_code, response.json()["code"]) == (401, "UnauthenticatedError"), address
            assert response.headers["www-authenticate"].startswith("Bearer")
        for header in headers:
            response = await client.get(f"{BASE}/runs", headers={} if header is None else {"Authorization": header})
            assert response.status_code == 401, header
            assert "alt_" not in response.text.replace("apply-ledger", "")
        assert (await client.get(f"{BASE}/runs", params={"token": token})).status_code == 401
        for path in PUBLIC_PATHS:
            assert (await client.get(path)).status_code == 200


async def test_revoked_or_expired_token_is_rejected(api: Served, postgres18_ledger_dsns: dict[str, str]) -> None:
    async with (
        await ApiLedger.open(postgres18_ledger_dsns["writer"], allow_unsafe_fsync=True) as ledger,
        connection_to(postgres18_ledger_dsns["admin"]) as admin,
    ):
        short = generate_token()
        await ledger.create_token(short.token_id, name="short", role="reader", digest=short.digest, seconds=600.0)
        async with api.client(None, ) as client:  # fmt: skip
            headers = {"Authorization": f"Bearer {short.text}"}
            assert (await client.get(f"{BASE}/runs", headers=headers)).status_code == 200
            stored = await ledger.get_token(short.token_id)
            assert stored is not None
            assert stored.last_used_at is not None
            await admin.execute("alter table ledger.api_token disable trigger refuse_row_change")
            await admin.execute("update ledger.api_token set expires_at = clock_timestamp() where name = 'short'")
            assert (await client.get(f"{BASE}/runs", headers=headers)).status_code == 401
        reader = (await ledger.list_tokens())[0]
        assert await ledger.revoke_token(reader.token_id)
        async with api.client(Role.READER) as client:
            assert (await client.get(f"{BASE}/runs")).status_code == 401
        assert not await ledger.revoke_token("f" * 16)


async def test_token_is_stored_as_digest(postgres18_ledger_dsns: dict[str, str]) -> None:
    created = generate_token()
    assert TOKEN_PATTERN.fullmatch(created.text)
    async with (
        await ApiLedger.open(postgres18_ledger_dsns["writer"], allow_unsafe_fsync=True) as ledger,
        connection_to(postgres18_ledger_dsns["admin"]) as admin,
    ):
        await ledger.create_token(created.token_id, name="n", role="auditor", digest=created.digest, seconds=None)
        store = await admin.fetchval("select t::text from ledger.api_token t")
        assert created.text[-43:] not in store
        assert hash_token(created.text).hex() in store
        stored = await ledger.get_token(created.token_id)
        assert is_valid_token(created.text, stored)
        assert not is_valid_token(created.text[:-1] + "!", stored)
        assert not is_valid_token(created.text, None)


async def test_token_is_never_logged_or_echoed(api: Served, capsys: pytest.CaptureFixture[str]) -> None:
    token = api.tokens[Role.OPERATOR]
    async with api.client() as client:
        for path in (f"/runs?source={token}", f"/runs?cursor={token}", f"/{token}", f"/bindings/1/runs/{token}"):
            response = await client.get(BASE + path)
            assert response.status_code in (200, 400, 404, 422)
            assert token not in response.text
        refused = await client.post(f"{BASE}/commits", json={"run": token, "expected_checksum": token, token: token})
        assert token not in refused.text
    text = capsys.readouterr()
    assert "request completed" in text.out + text.err
    assert token not in text.out + text.err


async def test_local_mode_rejects_foreign_host_and_origin(postgres18_ledger_dsns: dict[str, str]) -> None:
    async with served(postgres18_ledger_dsns, local=True, tokens={}) as server, server.client(None) as client:
        for host, status in (("localhost:8400", 200), ("127.0.0.1", 200), ("[::1]:8400", 200), ("evil.example", 403),
                             ("localhost.evil.example", 403), ("", 403), ("[", 403)):  # fmt: skip
            assert (await client.get(f"{BASE}/runs", headers={"Host": host})).status_code == status, host
        path = f"{BASE}/bindings/1/runs/run-1/stop"
        for headers in ({"Origin": "http://evil.example"}, {"Origin": "null"}, {"Sec-Fetch-Site": "cross-site"}):
            response = await client.post(path, json={}, headers={"Host": "localhost", **headers})
            assert response.json()["code"] == "ForeignOriginError", headers
        own = await client.post(path, json={}, headers={"Host": "localhost", "Origin": "http://localhost"})
        assert own.json()["code"] == "ReadOnlyServerError"
        plain = await client.post(path, content=b"{}", headers={"Host": "localhost", "Content-Type": "text/plain"})
        assert plain.status_code == 415


@pytest.mark.parametrize("host", ["0.0.0.0", "::", "192.0.2.1", "example.org", ""])
def test_local_mode_requires_loopback(host: str) -> None:
    with pytest.raises(ConfigurationError):
        listen(host, 0, local=True)


def test_port_in_use_is_reported() -> None:
    with listen("127.0.0.1", 0, local=True) as first, pytest.raises(ConfigurationError, match=r"127\.0\.0\.1 port"):
        listen("127.0.0.1", first.getsockname()[1], local=True)


async def _iter_chunks() -> AsyncIterator[bytes]:
    """Yield a body without a Content-Length."""
    for _ in range(100):
        yield b"x" * 100


async def test_rate_size_and_nesting_limits(postgres18_ledger_dsns: dict[str, str]) -> None:
    limits = ApiLimits(requests_per_second=0.001, burst=5, failed_logins_per_minute=0.001, max_body_bytes=1024)
    async with served(postgres18_ledger_dsns, limits=limits) as server:
        async with server.client(Role.OPERATOR) as client:
            path = f"{BASE}/bindings/1/runs/run-1/stop"
            large = await client.post(path, content=b'{"reason": "%s"}' % (b"x" * 2000))
            assert (large.status_code, large.json()["code"]) == (413, "RequestTooLargeError")

            chunked = await client.post(path, content=_iter_chunks())
            assert chunked.status_code == 413
            deep = await client.post(path, content=b"[" * 1000, headers={"Content-Type": "application/json"})
            assert (deep.status_code, "nesting" in deep.json()["expected"]) == (422, True)
            quotes = await client.post(path, content=b'"\\' * 500, headers={"Content-Type": "application/json"})
            assert quotes.status_code == 422
            for _ in range(2):
                last = await client.get(f"{BASE}/runs")
            assert (last.status_code, last.json()["code"]) == (429, "TooManyRequestsError")
            assert int(last.headers["retry-after"]) > 0
        async with server.client(Role.READER) as client:
            assert (await client.get(f"{BASE}/runs")).status_code == 200
        async with server.client(None) as client:
            responses = [(await client.get(f"{BASE}/runs")).status_code for _ in range(12)]
            assert responses == [401] * 10 + [429] * 2


async def test_security_headers_are_set_and_cors_is_off(api: Served) -> None:
    async with api.client() as client:
        for path in (f"{BASE}/runs", f"{BASE}/nothing", "/healthz", f"{BASE}/runs?limit=0", f"{BASE}/openapi.json"):
            response = await client.get(path, headers={"Origin": "http://other.example"})
            for name, value in HEADERS.items():
                assert response.headers[name] == value, path
            assert "unsafe-inline" not in response.headers["content-security-policy"]
            assert not [name for name in response.headers if name.startswith("access-control")]
    async with api.client(None) as client:
        assert (await client.get(f"{BASE}/runs")).headers["x-content-type-options"] == "nosniff"


@pytest.mark.parametrize(
    ("limits", "expected"),
    [
        (ApiLimits(), None),
        (ApiLimits(secure_cookies=True), None),
        (ApiLimits(hsts_seconds=31_536_000), None),
        (ApiLimits(hsts_seconds=31_536_000, secure_cookies=True), "max-age=31536000"),
    ],
    ids=["neither", "tls", "wanted without tls", "wanted with tls"],
)
async def test_hsts_requires_setting_and_tls(
    postgres18_ledger_dsns: dict[str, str], limits: ApiLimits, expected: str | None
) -> None:
    async with served(postgres18_ledger_dsns, limits=limits) as server, server.client(None) as client:
        assert (await client.get("/healthz")).headers.get("strict-transport-security") == expected


async def test_cors_allows_only_reads_from_listed_origins(
    postgres18_ledger_dsns: dict[str, str],
) -> None:
    limits = ApiLimits(cors_origins=("https://grafana.example",))
    async with served(postgres18_ledger_dsns, limits=limits) as server, server.client(None) as client:
        for origin, status in (("https://grafana.example", 200), ("https://evil.example", 400)):
            headers = {"Origin": origin, "Access-Control-Request-Method": "GET"}
            calls = await client.options(f"{BASE}/runs", headers=headers)
            assert (calls.status_code, calls.headers.get("access-control-allow-origin") == origin) == (
                status,
                status == 200,
            )
        post = {"Origin": "https://grafana.example", "Access-Control-Request-Method": "POST"}
        assert (await client.options(f"{BASE}/commits", headers=post)).status_code == 400
        assert (await client.options(f"{BASE}/runs")).status_code == 401
    async with served(postgres18_ledger_dsns, tokens=server.tokens) as closed, closed.client(None) as client:
        headers = {"Origin": "https://grafana.example", "Access-Control-Request-Method": "GET"}
        assert (await client.options(f"{BASE}/runs", headers=headers)).status_code == 401


@pytest.mark.rules("G11")
async def test_g11_every_error_is_a_problem_document(api: Served) -> None:
    async with api.client() as client:
        responses = await asyncio.gather(
            client.get(f"{BASE}/nothing"),
            client.get("/api/nothing"),
            client.delete(f"{BASE}/runs"),
            client.get(f"{BASE}/runs/"),
            client.get(f"{BASE}/bindings/7"),
            client.post(f"{BASE}/commits", content=b"{", headers={"Content-Type": "application/json"}),
            client.post(f"{BASE}/commits", content=b"\xff\xfe", headers={"Content-Type": "application/json"}),
            client.post(f"{BASE}/commits"),
        )
        assert [response.status_code for response in responses] == [404, 404, 405, 404, 404, 422, 422, 422]
        for response in responses:
            assert response.headers["content-type"] == "application/problem+json"
            problem = response.json()
            assert problem["status"] == response.status_code
            assert problem["instance"] == response.request.url.path
            assert problem["type"].startswith("urn:apply-ledger:problem:")
            assert all(
                problem[name] for name in ("title", "detail", "code", "checked", "expected", "found", "next_action")
            )


async def test_internal_error_hides_exception_text(api: Served, monkeypatch: pytest.MonkeyPatch) -> None:
    async def broken() -> None:
        raise RuntimeError("the password is hunter2")

    monkeypatch.setattr(api.service.reader, "list_workers", broken)
    async with api.client() as client:
        response = await client.get(f"{BASE}/workers")
    assert (response.status_code, response.json()["code"]) == (500, "InternalError")
    assert "hunter2" not in response.text
    assert response.headers["x-content-type-options"] == "nosniff"


async def test_metrics_are_labelled_by_route(api: Served) -> None:
    async with api.client() as client:
        await client.get(f"{BASE}/bindings/1/runs/run-1")
        await client.get(f"{BASE}/nothing")
        text = (await client.get("/metrics")).text
    path = "/api/v1/bindings/{binding_id}/runs/{run_id}"
    assert f'apply_ledger_http_requests_total{{address="{path}",method="GET",status="200"}} 1.0' in text
    assert 'address="none",method="GET",status="404"' in text
    assert "run-1" not in text


async def test_readiness_reports_failed_check(api: Served) -> None:
    follower = api.service.reader.follower
    await follower.__aexit__(None, None, None)  # Its next update would clear the error.
    follower.last_error = "LedgerUnavailableError: the connection"
    async with api.client(None) as client:
        response = await client.get("/readyz")
    assert response.status_code == 503
    assert response.json()["checks"]["database"] == "ok"
    assert response.json()["checks"]["projections"].startswith("LedgerUnavailableError")


@pytest.mark.rules("G11")
async def test_g11_problem_leads_with_message(api: Served) -> None:
    async with api.client() as client:
        problem = (await client.get(f"{BASE}/bindings/9")).json()
    assert problem["detail"] == "Binding 9 does not exist. List the bindings with GET /api/v1/bindings."
