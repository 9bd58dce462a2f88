"""Input that gives one name two values is rejected, wherever it occurs."""

from __future__ import annotations

import httpx
import pytest

from ledger.app.tokens import Role
from tests.support.web.api import BASE, Served
from tests.support.web.visitors import visitor

pytestmark = pytest.mark.integration

RUN = "/bindings/1/runs/run-2"


def _assert_rejected(response: httpx.Response, name: str) -> None:
    assert response.status_code == 422, response.text
    assert f"'{name}' occurs 2 times" in response.text.replace("&#39;", "'")


@pytest.mark.rules("G1")
async def test_g01_duplicate_json_key_is_rejected(api: Served) -> None:
    commit = f'{{"run": "a/b", "expected_checksum": "{"a" * 64}", "expected_checksum": "{"b" * 64}"}}'
    async with api.client() as client:
        for path, body, name in (
            ("/commits", commit.encode(), "expected_checksum"),
            ("/commits", commit.encode("utf-16"), "expected_checksum"),
            (f"{RUN}/resume", b'{"policy": {"allow_stale": false, "allow_stale": true}}', "allow_stale"),
            (f"{RUN}/stop", rb'{"reason": "a", "\u0072eason": "a"}', "reason"),
            ("/bindings/1/verify", b'{"keys": [{"a": 1, "a": 2}]}', "a"),
        ):
            response = await client.post(BASE + path, content=body, headers={"Content-Type": "application/json"})
            _assert_rejected(response, name)


async def test_duplicate_key_is_echoed_safely(api: Served) -> None:
    token = api.tokens[Role.READER]
    async with api.client() as client:
        for key in (f"prefix {token}", r"\ud800"):
            body = f'{{"{key}": 1, "{key}": 2}}'
            response = await client.post(f"{BASE}/commits", content=body, headers={"Content-Type": "application/json"})
            assert response.status_code == 422
            assert token[21:40] not in response.text


async def test_repeated_query_parameter_is_rejected(api: Served) -> None:
    async with visitor(api, Role.AUDITOR) as user:
        for prefix in (BASE, ""):
            _assert_rejected(await user.get(f"{prefix}/runs?state=open&state=failed"), "state")
            query = {"kind": "BuiltinTag", "identity": '{"name": "a", "name": "b"}'}
            _assert_rejected(await user.get(f"{prefix}/objects", params=query), "name")
        _assert_rejected(await user.get(f"{BASE}/bindings/1/state?at=1&at=2"), "at")


async def test_repeated_form_field_is_rejected(api: Served) -> None:
    async with visitor(api, Role.OPERATOR) as user:
        form = await user.form("/runs")
        for path, name in (("/commit", "expected_checksum"), (f"{RUN}/resume", "allow_stale"), ("/login", "token")):
            _assert_rejected(await user.client.post(path, data={**form, name: ["a", ""]}), name)


async def test_repeated_idempotency_key_is_rejected(api: Served) -> None:
    async with api.client() as client:
        headers = [("Idempotency-Key", "a"), ("Idempotency-Key", "b")]
        _assert_rejected(await client.post(f"{BASE}{RUN}/stop", json={}, headers=headers), "idempotency-key")
