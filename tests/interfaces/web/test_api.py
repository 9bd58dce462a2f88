"""Reading the ledger through the HTTP API."""

import json
from datetime import UTC, datetime
from typing import Any, NoReturn

import pytest

from ledger.app.tokens import Role
from ledger.core.errors import UnavailableError
from ledger.projections.projector import Projector
from ledger.web.pagination import encode_cursor
from tests.support.ledgers.audit_scenario import TAG
from tests.support.ledgers.recorded_runs import make_plan
from tests.support.web.api import BASE, Served
from tests.support.web.scenario import OBJECT_PAGES
from tests.support.web.sites import SHARED_LOOP, WritableSite

pytestmark = SHARED_LOOP

RUNS = ["run-waits", "run-refused", "run-hostile", "run-delete", "run-doubt", "run-update", "run-create"]
RED = f"/bindings/1/objects/{OBJECT_PAGES['red']}"


async def _get(site: Served, path: str, role: Role = Role.AUDITOR, **query: Any) -> Any:
    async with site.client(role) as client:
        response = await client.get(BASE + path, params=query)
    assert response.status_code == 200, response.text
    return response.json()


async def _list_all(site: Served, path: str, **query: Any) -> list[Any]:
    """Follow the cursors of a list to its end."""
    page = await _get(site, path, **query)
    items: list[Any] = page["items"]
    while page["next"] is not None:
        page = await _get(site, path, **query, cursor=page["next"])
        items += page["items"]
    return items


@pytest.mark.parametrize(
    ("path", "query", "expected"),
    [
        ("/runs", {}, ["run-lost", *RUNS]),
        ("/runs", {"binding": 2}, ["run-lost"]),
        ("/runs", {"state": "applied"}, ["run-delete", "run-create"]),
        ("/runs", {"text": "DOUBT"}, ["run-doubt"]),
        ("/runs", {"since": "9999-12-31T00:00:00Z"}, []),
        ("/bindings/1/runs", {}, RUNS),
        ("/bindings/1/runs", {"source": "library"}, ["run-refused", "run-update"]),
        ("/bindings/1/runs", {"until": "0001-01-01T00:00:00Z"}, []),
    ],
)
async def test_runs_are_listed_newest_first(
    site: Served, path: str, query: dict[str, Any], expected: list[str]
) -> None:
    assert [run["run_id"] for run in await _list_all(site, path, limit=3, **query)] == expected


@pytest.mark.parametrize(
    "path",
    [
        "/bindings/1/inbox",
        "/bindings/1/events",
        "/bindings/1/runs/run-update/events",
        "/bindings/1/runs/run-hostile/operations",
        "/refused-messages",
    ],
)
async def test_pages_add_up_to_the_whole_list(site: Served, path: str) -> None:
    whole = (await _get(site, path, limit=500))["items"]
    assert len(whole) > 3
    assert await _list_all(site, path, limit=len(whole) // 2 - 1) == whole


@pytest.mark.slow
async def test_new_commit_does_not_shift_pages(writable: WritableSite) -> None:
    both = await _get(writable.server, "/runs", limit=4)
    first = await _get(writable.server, "/runs", limit=2)
    await writable.record_queued_run("run-between-pages")
    second = await _get(writable.server, "/runs", limit=2, cursor=first["next"])
    assert [run["run_id"] for run in second["items"]] == [run["run_id"] for run in both["items"][2:]]


@pytest.mark.rules("P125", "P126", "G3", "G6")
async def test_run_accounts_for_every_operation(site: Served) -> None:
    run = await _get(site, "/bindings/1/runs/run-update")
    applied, failed = (await _get(site, "/bindings/1/runs/run-update/operations"))["items"]
    assert (run["state"], run["planned"], run["applied"], run["failed"], run["unknown"]) == ("failed", 2, 1, 1, 0)
    assert [attempt["outcome"] for attempt in applied["attempts"]] == ["unknown", "applied"]
    assert [step["name"] for step in run["timeline"]] == ["committed", "started", "interrupted", "resumed", "failed"]
    assert run["timeline"][3]["actor"] == "eve"
    assert await _get(site, "/bindings/1/runs/run-update/summary") == {
        "applied_operations": [applied["operation_id"]],
        "skipped_delete_operations": [],
        "skipped_delete_count": 0,
        "failed_operation": failed["operation_id"],
        "failed_operation_wrote": False,
        "may_have_partially_written": False,
    }


@pytest.mark.rules("G11")
async def test_stored_refusal_keeps_its_explanation(site: Served) -> None:
    finding = (await _get(site, "/bindings/1/runs/run-refused"))["findings"][0]
    assert (finding["code"], finding["message"]) == ("PeerNotFoundError", "It failed.")
    assert all(finding[part] for part in ("checked", "expected", "found", "next_action"))


async def test_only_auditors_receive_the_destinations_message(site: Served) -> None:
    for role, message in ((Role.READER, None), (Role.AUDITOR, "no answer")):
        failure = (await _get(site, "/bindings/1/runs/run-doubt", role))["failure"]
        assert (failure["error"], failure["message"]) == ("ReadTimeout", message)
    for path in ("/runs", "/bindings/1/runs/run-doubt", "/bindings/1/runs/run-doubt/review"):
        assert "no answer" not in json.dumps(await _get(site, path, Role.READER))


@pytest.mark.parametrize(
    ("query", "ordinals"),
    [({"outcome": "unknown"}, [0]), ({"outcome": "not_attempted"}, [1]), ({"kind": TAG}, [0, 1]), ({"kind": "X"}, [])],
)
async def test_operations_are_filtered(site: Served, query: dict[str, str], ordinals: list[int]) -> None:
    operations = await _list_all(site, "/bindings/1/runs/run-doubt/operations", limit=1, **query)
    assert [operation["ordinal"] for operation in operations] == ordinals


@pytest.mark.rules("H16")
async def test_operation_has_old_and_new_values(site: Served) -> None:
    operation = await _get(site, "/bindings/1/runs/run-update/operations/0")
    assert (operation["observed"]["description"], operation["payload"]["description"]) == ("a", "warm")


@pytest.mark.rules("G8")
async def test_events_are_returned_byte_for_byte(site: Served) -> None:
    stored = [event async for event in site.service.ledger.events.iter_all(1)]
    async with site.client() as client:
        page = await client.get(f"{BASE}/bindings/1/events?limit=500")
        event = await client.get(f"{BASE}/bindings/1/events/2")
        body = await client.get(f"{BASE}/bindings/1/events/2/body")
    assert all(item.body in page.content for item in stored)
    assert event.json()["hash"] == stored[1].hash.hex()
    assert body.content == stored[1].body


async def test_polling_returns_each_new_event_once(writable: WritableSite) -> None:
    head = (await _get(writable.server, "/bindings/1"))["head_position"]
    assert await _list_all(writable.server, "/bindings/1/events", after=head) == []
    await writable.record_queued_run("run-polled")
    events = await _list_all(writable.server, "/bindings/1/events", after=head)
    assert [(event["position"], event["kind"]) for event in events] == [(head + 1, "plan.committed")]


async def test_binding_does_not_reveal_the_lease_owner(site: Served) -> None:
    binding = (await _get(site, "/bindings"))[0]
    assert (binding["writer"]["live"], binding["open_commands"]) == (True, 1)
    assert '"tests"' not in json.dumps(binding["writer"])


@pytest.mark.rules("G3", "G5", "G6")
async def test_object_is_found_and_blamed(site: Served) -> None:
    [found] = await _get(site, "/objects", kind=TAG, identity='{"name": "red"}')
    assert [found] == await _get(site, "/objects", name="RED", limit="1")
    assert (found["name"], found["key"]) == ("red", "node-red")
    assert await _get(site, "/objects", kind=TAG, identity='{"name": "pink"}') == []
    last = _get_last_change(await _get(site, f"{RED}/blame"), "description")
    assert (last["run_id"], last["source"]) == ("run-hostile", "netbox")
    earlier = _get_last_change(await _get(site, f"{RED}/blame", at=last["position"] - 1), "description")
    assert (earlier["changes"]["description"]["new"], earlier["actor"]) == ("warm", "bob")


def _get_last_change(blame: dict[str, Any], name: str) -> Any:
    return next(field["last_change"] for field in blame["fields"] if field["field"] == name)


async def test_history_is_paged_by_position(site: Served) -> None:
    whole = await _get(site, f"{RED}/history")
    first = await _get(site, f"{RED}/history", limit=2)
    rest = await _get(site, f"{RED}/history", before=first["entries"][-1]["position"])
    assert (first["has_more"], rest["has_more"]) == (True, False)
    assert first["entries"] + rest["entries"] == whole["entries"]


async def test_running_run_reports_its_progress_and_writer(writable: WritableSite) -> None:
    plan = make_plan("run-running")
    await writable.recording.commit(plan)
    await writable.recording.started(plan)
    await writable.recording.outcome(plan, 0, "applied")
    run = await _get(writable.server, "/bindings/1/runs/run-running")
    assert (run["status"], run["applied"], run["not_attempted"], run["writer"]["host"]) == ("running", 1, 3, "host")
    await writable.recording.ended(plan, "run.stopped")


@pytest.mark.rules("G11")
@pytest.mark.parametrize(
    ("path", "status"),
    [
        ("/nothing", 404),
        ("/bindings/9", 404),
        ("/bindings/1/runs/missing/events", 404),
        ("/bindings/1/runs/run-create/operations/99", 404),
        ("/bindings/1/events/9999", 404),
        (f"/bindings/1/objects/{'0' * 64}/blame", 404),
        ("/commits", 405),
        ("/bindings/0", 422),
        ("/runs?sate=open", 422),
        ("/runs?state=open&state=failed", 422),
        ("/runs?since=2026-01-01T00:00:00", 422),
        ("/runs?since=0001-01-01T00:00:00%2B01:00", 422),
        ("/runs?cursor=abc", 422),
        (f"/runs?cursor={encode_cursor(['other list'], (datetime.now(UTC), 1, 1))}", 422),
        (f"/bindings/1/inbox?cursor={encode_cursor(['commands', 1], (2**63,))}", 422),
        ("/objects?kind=X", 422),
        ("/objects?kind=X&identity=[]", 422),
        ('/objects?kind=X&identity={"name":NaN}', 422),
        ('/objects?kind=X&identity={"name":"\\u0000"}', 422),
        ('/objects?kind=X&identity={"a":1,"a":2}', 422),
    ],
    ids=lambda value: str(value).partition("cursor=")[0],
)
async def test_bad_request_gets_a_problem_document(site: Served, path: str, status: int) -> None:
    async with site.client() as client:
        response = await client.get(BASE + path)
    problem = response.json()
    assert (response.status_code, response.headers["content-type"]) == (status, "application/problem+json")
    assert all(problem[key] for key in ("code", "message", "next_action"))


async def test_probes_are_public_and_report_an_outage(site: Served, monkeypatch: pytest.MonkeyPatch) -> None:
    async def fail(*_: Any) -> NoReturn:
        raise UnavailableError("The database is down.", next_action="start it")

    async with site.client(None) as client:
        assert (await client.get("/readyz")).status_code == 200
        monkeypatch.setattr(Projector, "get_lags", fail)
        unready = await client.get("/readyz")
        assert (unready.status_code, unready.json()["checks"]["database"]) == (503, "UnavailableError")
        assert (await client.get("/healthz")).status_code == 200
