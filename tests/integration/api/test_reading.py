"""Reading runs, operations and events over HTTP."""

from __future__ import annotations

import base64
import json
from typing import Any

import httpx
import pytest

from ledger.app.queries.cursors import encode_cursor
from ledger.app.tokens import Role
from ledger.events.catalog import RunResumed
from ledger.events.chain import event_hash
from ledger.events.commit import Policy
from tests.support.ledgers.recorded_runs import Recorder, make_plan
from tests.support.ledgers.run_summary import fold_run
from tests.support.web.api import BASE, Served

pytestmark = pytest.mark.integration


async def _get(client: httpx.AsyncClient, path: str, **query: Any) -> Any:
    response = await client.get(BASE + path, params=query)
    assert response.status_code == 200, response.text
    return response.json()


async def _read_all_pages(client: httpx.AsyncClient, path: str, **query: Any) -> list[dict[str, Any]]:
    """Return the items of all pages."""
    items: list[dict[str, Any]] = []
    cursor: dict[str, str] = {}
    for _ in range(200):
        page = await _get(client, path, **query, **cursor)
        items += page["items"]
        if page["next"] is None:
            return items
        cursor = {"cursor": page["next"]}
    raise AssertionError("too many pages")


@pytest.mark.rules("P125", "P126", "G3", "G6")
async def test_g03_run_counts_match_events(api: Served, recording: Recorder) -> None:
    events = [event async for event in recording.ledger.iter_events(recording.binding_id)]
    async with api.client() as client:
        for run_id in ("run-1", "run-2", "run-3"):
            expected = fold_run(events, run_id)
            run = await _get(client, f"/bindings/1/runs/{run_id}")
            summary = await _get(client, f"/bindings/1/runs/{run_id}/summary")
            assert summary == expected.get_summary_fields()
            document = expected.to_dict()
            for name in ("state", "running", "planned", "applied", "skipped", "failed", "unknown", "not_attempted",
                         "failed_operation", "failed_operation_wrote", "may_have_partially_written", "source",
                         "plan_checksum", "committed_position", "started_position", "ended_position"):  # fmt: skip
                assert run[name] == document[name], (run_id, name)


async def test_runs_are_listed_newest_first_and_filtered(api: Served) -> None:
    async with api.client() as client:
        for path in ("/runs", "/bindings/1/runs"):
            for limit in (1, 2, 50):
                runs = await _read_all_pages(client, path, limit=limit)
                assert [run["run_id"] for run in runs] == ["run-3", "run-2", "run-1"]
            assert [run["run_id"] for run in await _read_all_pages(client, path, state="applied", limit=1)] == ["run-1"]
            assert [run["run_id"] for run in await _read_all_pages(client, path, source="device-library")] == ["run-2"]
            assert await _read_all_pages(client, path, state="refused") == []
        assert [run["run_id"] for run in await _read_all_pages(client, "/runs", binding=1, limit=2)] == [
            "run-3",
            "run-2",
            "run-1",
        ]


async def test_new_commit_does_not_shift_pages(api: Served, recording: Recorder) -> None:
    async with api.client() as client:
        first = await _get(client, "/runs", limit=2)
        await recording.commit(make_plan("run-4", creates=1), store=False)
        rest = await _get(client, "/runs", limit=2, cursor=first["next"])
        assert [run["run_id"] for run in first["items"] + rest["items"]] == ["run-3", "run-2", "run-1"]
        assert rest["next"] is None


async def test_response_includes_latest_event(api: Served, recording: Recorder) -> None:
    plan = make_plan("run-5", creates=2, deletes=0)
    async with api.client() as client:
        await recording.commit(plan)
        await recording.started(plan)
        for ordinal in (0, 1):
            await recording.outcome(plan, ordinal, "applied")
            assert (await _get(client, "/bindings/1/runs/run-5"))["applied"] == ordinal + 1


async def test_operations_are_paginated_and_filtered(api: Served) -> None:
    plan = make_plan("run-2", creates=4, deletes=2)
    async with api.client() as client:
        path = "/bindings/1/runs/run-2/operations"
        for limit in (1, 4, 50):
            operations = await _read_all_pages(client, path, limit=limit)
            assert [item["operation_id"] for item in operations] == [item.operation_id for item in plan.operations]
            assert [item["outcome"] for item in operations] == ["applied", "unknown", *["not_attempted"] * 4]
        assert [item["ordinal"] for item in await _read_all_pages(client, path, outcome="unknown", limit=1)] == [1]
        assert [item["ordinal"] for item in await _read_all_pages(client, path, outcome="not_attempted", limit=3)] == [
            2,
            3,
            4,
            5,
        ]
        assert await _read_all_pages(client, path, kind="DcimDevice") == []
        single = await _get(client, f"{path}/1")
        assert single["line"] == plan.operations[1].line().decode()
        assert single["attempts"][0]["error"] == "ReadTimeout"
        assert await _read_all_pages(client, "/bindings/1/runs/run-3/operations") == []
        assert (await client.get(f"{BASE}{path}/6")).status_code == 404


@pytest.mark.rules("G8")
async def test_g08_events_are_returned_byte_for_byte(api: Served, recording: Recorder) -> None:
    stored = [event async for event in recording.ledger.iter_events(recording.binding_id)]
    async with api.client() as client:
        for limit in (1, 7, 500):
            events = await _read_all_pages(client, "/bindings/1/events", limit=limit)
            assert [event["position"] for event in events] == [event.position for event in stored]
            assert [event["hash"] for event in events] == [event_hash(event).hex() for event in stored]
        for event in stored:
            body = await client.get(f"{BASE}/bindings/1/events/{event.position}/body")
            assert body.content == event.body
            single = await client.get(f"{BASE}/bindings/1/events/{event.position}")
            assert event.body in single.content
        of_run = await _read_all_pages(client, "/bindings/1/runs/run-2/events", limit=2)
        assert [event["position"] for event in of_run] == [e.position for e in stored if e.run_id == "run-2"]
        plan = make_plan("run-2", creates=4, deletes=2)
        of_one = await _read_all_pages(
            client, "/bindings/1/runs/run-2/events", operation=plan.operations[1].operation_id
        )
        assert [event["kind"] for event in of_one] == ["operation.unknown"]
        assert (await client.get(f"{BASE}/bindings/1/events/{len(stored) + 1}")).status_code == 404
        later = await _read_all_pages(client, "/bindings/1/events", after=3, limit=2)
        assert later[0]["position"] == 4


async def test_binding_omits_lease_owner(api: Served, recording: Recorder) -> None:
    async with api.client() as client:
        response = await client.get(f"{BASE}/bindings/1")
        binding = response.json()
        [row] = await recording.ledger.list_bindings()
        assert (binding["head_position"], binding["head_hash"]) == (row.head_position, row.head_hash.hex())
        assert (binding["projected_position"], binding["writer"]["live"]) == (row.head_position, True)
        assert binding["last_applied"]["run_id"] == "run-1"
        assert recording.lease.owner not in response.text
        [listed] = await _get(client, "/bindings")
        assert listed | {"writer": binding["writer"]} == binding
        assert (await client.get(f"{BASE}/bindings/2")).status_code == 404


async def test_inbox_workers_and_refused_messages(api: Served, recording: Recorder) -> None:
    from ledger.core.errors import Finding
    from ledger.store.records import MessageLocation

    finding = Finding(
        code="NoJson",
        message="It failed.",
        checked="the body",
        expected="JSON",
        found="none",
        next_action="commit again",
    )
    for offset in range(5):
        index = MessageLocation("plan-commits", 0, offset)
        await recording.ledger.refuse_message(index, digest=bytes(32), findings=[finding], binding=None)
    binding = (await recording.ledger.list_bindings())[0].binding
    await recording.ledger.send_heartbeat("worker-1", host="host", serves=[binding], held=1, ttl=60.0)
    async with api.client() as client:
        commands = await _read_all_pages(client, "/bindings/1/inbox", limit=2)
        assert [(command["kind"], command["run_id"]) for command in commands] == [
            ("commit", "run-3"),
            ("commit", "run-2"),
            ("commit", "run-1"),
        ]
        refused = await _read_all_pages(client, "/refused-messages", limit=2)
        assert [message["offset"] for message in refused] == [4, 3, 2, 1, 0]
        assert [worker["serves"] for worker in await _get(client, "/workers")] == [[str(binding)]]


async def test_matching_etag_returns_304(api: Served, recording: Recorder) -> None:
    async with api.client() as client:
        first = await client.get(f"{BASE}/bindings/1/runs/run-1")
        tag = first.headers["etag"]
        again = await client.get(f"{BASE}/bindings/1/runs/run-1", headers={"If-None-Match": f'"other", W/{tag}'})
        assert (again.status_code, again.content, again.headers["etag"]) == (304, b"", tag)
        resumed = RunResumed(actor="somebody", reason="again", from_ordinal=0, policy=Policy())
        await recording.event("run.resumed", resumed, "run-1", n="again")
        changed = await client.get(f"{BASE}/bindings/1/runs/run-1", headers={"If-None-Match": tag})
        assert changed.status_code == 200


def _corrupt_cursor(cursor: str) -> list[str]:
    data = bytearray(base64.urlsafe_b64decode(cursor + "=" * (-len(cursor) % 4)))
    flipped = [bytes(data[:index]) + bytes([data[index] ^ 1]) + bytes(data[index + 1 :]) for index in range(len(data))]
    fabricated = json.dumps([1, "0" * 16, 5]).encode()
    others = ["", "x", "é", "\0", "A" * 1000, "=" * 8, base64.urlsafe_b64encode(bytes(8) + fabricated).decode()]
    return [base64.urlsafe_b64encode(item).decode().rstrip("=") for item in flipped] + others


async def test_modified_cursor_is_rejected(api: Served) -> None:
    async with api.client() as client:
        cursor = (await _get(client, "/runs", limit=1))["next"]
        for forged in _corrupt_cursor(cursor):
            response = await client.get(f"{BASE}/runs", params={"cursor": forged, "limit": 1})
            assert (response.status_code, response.json()["code"]) == (400, "InvalidCursorError"), forged
        for other in ({"source": "netbox"}, {"state": "open"}, {"binding": 1}):
            response = await client.get(f"{BASE}/runs", params={"cursor": cursor, **other})
            assert response.json()["code"] == "InvalidCursorError", other
        events = await client.get(f"{BASE}/bindings/1/events", params={"cursor": cursor})
        assert events.json()["code"] == "InvalidCursorError"


SPAN = ("since", "until")
BEYOND_UTC = ("0001-01-01T00:00:00+14:00", "9999-12-31T23:59:59-14:00")


async def test_crafted_cursor_causes_no_server_error(api: Served) -> None:
    """Cursors are not signed, so a client can craft one with any key."""
    now = "2026-11-29T00:00:00+00:00"
    runs: list[Any] = ["runs", None, None, None, None, None, None]
    created: list[tuple[str, list[Any], list[Any]]] = [
        *(("/runs", runs, [when, 0, 0]) for when in BEYOND_UTC),
        *(("/refused-messages", ["refused-messages"], [when, "t", 0, 0]) for when in BEYOND_UTC),
        ("/refused-messages", ["refused-messages"], [now, "\ud800", 0, 0]),
    ]
    async with api.client() as client:
        for path, scope, parts in created:
            response = await client.get(f"{BASE}{path}", params={"cursor": encode_cursor(scope, parts)})
            assert (response.status_code, response.json()["code"]) == (400, "InvalidCursorError"), (path, parts)
        largest = encode_cursor(["refused-messages"], [now, "t", 2**63 - 1, 2**63 - 1])
        assert await _get(client, "/refused-messages", cursor=largest) == {"items": [], "next": None}


async def test_time_filter_accepts_full_utc_range(api: Served) -> None:
    async with api.client() as client:
        everything = await _get(client, "/runs")
        span = {"since": "0001-01-01T00:00:00Z", "until": "9999-12-31T23:59:59Z"}
        assert await _get(client, "/runs", **span) == everything


@pytest.mark.parametrize(
    ("path", "query"),
    [
        *((path, {name: when}) for path in ("/runs", "/bindings/1/runs") for name in SPAN for when in BEYOND_UTC),
        ("/runs", {"limit": "0"}),
        ("/runs", {"limit": "501"}),
        ("/runs", {"state": "done"}),
        ("/runs", {"source": "a b"}),
        ("/runs", {"binding": "0"}),
        ("/runs", {"sate": "applied"}),
        ("/bindings/1/events", {"after": "-1"}),
        ("/bindings/1/events", {"run": "run-1"}),
        ("/bindings/0/events", {}),
        ("/bindings/99999999999999999999/events", {}),
        ("/bindings/1/runs/run-1/events", {"operation": "op_1"}),
        ("/bindings/1/runs/%00", {}),
        ("/bindings/1/runs/run-1/operations", {"outcome": "done"}),
        ("/bindings/1/runs/run-1/operations", {"kind": "a;b"}),
        ("/bindings/1/events/stream", {"after": "x"}),
    ],
)
@pytest.mark.rules("G11")
async def test_g11_invalid_filter_is_rejected(api: Served, path: str, query: dict[str, str]) -> None:
    async with api.client() as client:
        response = await client.get(BASE + path, params=query)
        assert response.status_code == 422
        assert response.headers["content-type"] == "application/problem+json"
        problem = response.json()
        assert (problem["code"], problem["status"]) == ("InvalidRequestError", 422)
        for name in query:
            assert name in problem["found"]


@pytest.mark.rules("G11")
@pytest.mark.parametrize(
    "path",
    [
        "/bindings?limit=1",
        "/bindings/1?run=run-1",
        "/workers?state=live",
        "/runs?colour=red",
        "/bindings/1/runs/run-1?x",
    ],
)
async def test_g11_unknown_parameter_is_rejected(api: Served, path: str) -> None:
    async with api.client(Role.READER) as client:
        response = await client.get(f"{BASE}{path}")
    assert response.status_code == 422, response.text
    assert path.partition("?")[2].partition("=")[0] in response.json()["found"]


@pytest.mark.rules("G11")
async def test_g11_events_of_unknown_run_return_404(api: Served) -> None:
    async with api.client(Role.AUDITOR) as client:
        response = await client.get(f"{BASE}/bindings/1/runs/run-nowhere/events")
    assert (response.status_code, response.json()["type"]) == (404, "urn:apply-ledger:problem:not-there")
