"""Object search, history and blame over HTTP."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager
from typing import Any

import httpx
import pytest

from ledger.app.tokens import Role
from ledger.audit.history.objects import ObjectHistory, load_history
from ledger.plan.canonical import object_key
from ledger.store.ledger import Ledger
from tests.support.ledgers.audit_scenario import TAG, changed_tag, commit, create_audit_database, make_covered_plan
from tests.support.ledgers.recorded_runs import Recorder, recorder
from tests.support.ledgers.store import connection_to, expire_lease
from tests.support.servers.postgres import PostgresServer
from tests.support.web.api import BASE, Served, served

pytestmark = pytest.mark.integration

RED = f"/bindings/1/objects/{object_key(TAG, {'name': 'red'}).hex()}"


@pytest.fixture
def audit_dsns(postgres18_server: PostgresServer) -> Iterator[dict[str, str]]:
    yield from create_audit_database(postgres18_server)


@pytest.fixture
async def api(audit_dsns: dict[str, str]) -> AsyncIterator[Served]:
    async with served(audit_dsns) as server:
        yield server


@asynccontextmanager
async def _continue_recording(dsns: dict[str, str]) -> AsyncIterator[Recorder]:
    """Take over the scenario's lease in order to record more events."""
    async with connection_to(dsns["admin"]) as admin:
        await expire_lease(admin, 1)
    async with recorder(dsns) as recording:
        yield recording


async def _get(client: httpx.AsyncClient, path: str, **query: Any) -> Any:
    response = await client.get(BASE + path, params=query)
    assert response.status_code == 200, response.text
    return response.json()


async def _load_history(dsns: dict[str, str], name: str) -> ObjectHistory:
    async with await Ledger.open(dsns["reader"], allow_unsafe_fsync=True) as ledger:
        actual = await load_history(ledger, (await ledger.list_bindings())[0], TAG, {"name": name})
    assert actual is not None
    return actual


async def test_object_is_found_by_kind_and_identity(api: Served) -> None:
    async with api.client(Role.READER) as client:
        [red] = await _get(client, "/objects", kind=TAG, identity='{"name": "red"}')
        assert (red["binding_id"], red["kind"], red["identity"]) == (1, TAG, {"name": "red"})
        assert (red["outcome"], red["run_id"]) == ("unknown", "run-doubt")
        assert red["object_key"] == object_key(TAG, {"name": "red"}).hex()
        assert await _get(client, "/objects", kind=TAG, identity='{"name": "pink"}') == []
        assert await _get(client, "/objects", kind="DcimDevice", identity='{"name": "red"}', binding=1) == []
        missing = await client.get(f"{BASE}/objects", params={"kind": TAG, "identity": '{"name":"red"}', "binding": 2})
        assert missing.status_code == 404


@pytest.mark.parametrize(
    "identity", ["", "red", "[]", "{}", '"red"', "{", "[" * 5000, '{"name": NaN}', '{"a":"\\u0000"}']
)
@pytest.mark.rules("G11")
async def test_g11_invalid_identity_is_rejected(api: Served, identity: str) -> None:
    async with api.client() as client:
        response = await client.get(f"{BASE}/objects", params={"kind": TAG, "identity": identity})
        assert response.status_code == 400
        assert response.json()["code"] in ("InvalidIdentityError", "UnserializablePayloadValueError")


@pytest.mark.rules("G3", "H16")
async def test_history_pages_add_up_to_full_history(api: Served, audit_dsns: dict[str, str]) -> None:
    expected = (await _load_history(audit_dsns, "red")).to_dict()["assertions"][::-1]
    async with api.client(Role.AUDITOR) as client:
        for limit in (1, 3, 4, 50):
            items: list[dict[str, Any]] = []
            cursor: dict[str, str] = {}
            for _ in range(len(expected) + 1):
                page = await _get(client, f"{RED}/history", limit=limit, **cursor)
                assert (page["kind"], page["identity"]) == (TAG, {"name": "red"})
                items += page["items"]
                cursor = {"cursor": page["next"]}
                if page["next"] is None:
                    break
            assert items == expected, limit
        other = RED.replace("/bindings/1", "/bindings/2")
        assert (await client.get(f"{BASE}{other}/history")).status_code == 404
        unknown = f"/bindings/1/objects/{'0' * 64}"
        for part in ("history", "blame"):
            response = await client.get(f"{BASE}{unknown}/{part}")
            assert (response.status_code, response.json()["code"]) == (404, "NotFoundError")


@pytest.mark.rules("G5", "G6")
async def test_blame_matches_cli(api: Served, audit_dsns: dict[str, str]) -> None:
    full = (await _load_history(audit_dsns, "red")).blame()
    async with api.client(Role.AUDITOR) as client:
        blame = await _get(client, f"{RED}/blame")
    assert [attribute["name"] for attribute in blame["attributes"]] == [
        attribute["name"] for attribute in full["attributes"]
    ]
    for actual, expected in zip(blame["attributes"], full["attributes"], strict=True):
        for name in ("earlier", "in_doubt"):
            assert actual.pop(f"{name}_total") == len(expected[name])
            entries, expected_entries = actual.pop(name), expected.pop(name)[::-1]
            assert [entry["position"] for entry in entries] == [entry["position"] for entry in expected_entries]
            for entry, expected_entry in zip(entries, expected_entries, strict=True):
                assert entry.items() <= expected_entry.items()
                assert name == "earlier" or entry == expected_entry
        assert actual == expected


async def test_blame_truncates_earlier_values_and_reports_total(api: Served, audit_dsns: dict[str, str]) -> None:
    async with _continue_recording(audit_dsns) as recording:
        for number in range(30):
            await _record_update(recording, number)
    async with api.client(Role.AUDITOR) as client:
        blame = await _get(client, f"{RED}/blame")
        [description] = [actual for actual in blame["attributes"] if actual["name"] == "description"]
        assert (description["value"], description["before"]) == ("coat 29", "coat 28")
        assert [entry["value"] for entry in description["earlier"]] == [f"coat {n}" for n in range(28, 8, -1)]
        assert (description["earlier_total"], description["in_doubt"]) == (31, [])
        history = await _get(client, f"{RED}/history", limit=500)
        assert len(history["items"]) == 34


async def _record_update(recording: Recorder, number: int) -> None:
    before = f"coat {number - 1}" if number else "warm"
    plan = make_covered_plan(
        f"run-paint-{number}",
        "painter",
        [changed_tag("red", description=f"coat {number}")],
        {"red": {"description": before}},
    )
    await commit(recording, plan, actor="zoe", reason="again")
    await recording.started(plan)
    await recording.outcome(plan, 0, "applied")
    await recording.ended(plan, "run.applied")


async def test_unknown_value_is_omitted_but_null_is_kept(api: Served, audit_dsns: dict[str, str]) -> None:
    """A create has no previous value, whereas an update may have observed null."""
    plan = make_covered_plan(
        "run-null", "netbox", [changed_tag("blue", description=None)], {"blue": {"description": None}}
    )
    async with _continue_recording(audit_dsns) as recording:
        await commit(recording, plan, actor="ada", reason="")
        await recording.started(plan)
        await recording.outcome(plan, 0, "applied")
    blue = f"/bindings/1/objects/{object_key(TAG, {'name': 'blue'}).hex()}"
    async with api.client(Role.AUDITOR) as client:
        newest, *_, oldest = (await _get(client, f"{blue}/history"))["items"]
        assert newest["fields"]["description"] == {"value": None, "before": None}
        assert "before" not in oldest["fields"]["description"]
        blame = await _get(client, f"{blue}/blame")
        described = {attribute["name"]: attribute for attribute in blame["attributes"]}
        assert described["description"]["before"] is None
        response = await client.get(f"{BASE}{blue}/blame")
        assert json.loads(response.content) == blame
        again = await client.get(f"{BASE}{blue}/blame", headers={"If-None-Match": response.headers["etag"]})
        assert again.status_code == 304
