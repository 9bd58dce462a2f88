"""What the dashboard's pages tell their readers."""

import html
import re
import unicodedata
from collections import Counter
from datetime import UTC, datetime, timedelta

import pytest

from ledger.app.planning import review_pages
from ledger.app.tokens import Role
from ledger.core.errors import Finding, Remedy
from ledger.core.text import format_duration
from ledger.events.bodies.operations import OperationFailed
from ledger.events.bodies.runs import PlanRefused
from ledger.lifecycle.sync_status import SyncTarget
from ledger.plan.model import RemovedObject
from ledger.web.dashboard.home import MAX_BARS, Period, load_activity
from ledger.web.dashboard.rendering import format_datetime_input
from tests.interfaces.web.pages import EMPTY_PAGES, PAGES
from tests.support.ledgers.audit_scenario import changed_tag, commit, make_covered_plan, tag
from tests.support.ledgers.recorded_runs import recorder
from tests.support.ledgers.store import connection_to
from tests.support.ledgers.tags import Tags
from tests.support.plans.operations import delete, executed_delete, step
from tests.support.servers.postgres import PostgresServer
from tests.support.web.api import BASE, Served, served
from tests.support.web.scenario import OBJECT_PAGES, PICTURE, SCRIPT, make_small_plan, record_outcome
from tests.support.web.sites import SHARED_LOOP, WritableSite, copy_database
from tests.support.web.visitors import visitor

pytestmark = SHARED_LOOP


async def _read(site: Served, path: str, role: Role = Role.OPERATOR) -> str:
    """Return the text of a page, without its markup."""
    async with visitor(site, role) as user:
        response = await user.get(path)
    assert response.status_code == 200, response.text
    return " ".join(html.unescape(re.sub(r"<[^>]+>", "", response.text)).split())


@pytest.mark.slow
async def test_every_page_escapes_recorded_text(writable: WritableSite) -> None:
    async with visitor(writable.server, Role.OPERATOR) as user:
        for path in PAGES.values():
            response = await user.get(path)
            assert response.status_code == 200, (path, response.text)
            assert SCRIPT not in response.text, path
            assert PICTURE not in response.text, path
            categories = {unicodedata.category(character) for character in set(response.text) - {"\n"}}
            assert categories.isdisjoint({"Cc", "Cf", "Zl", "Zp"}), path


@pytest.mark.slow
async def test_reader_gets_no_link_to_a_forbidden_page(site: Served) -> None:
    async with visitor(site, Role.READER) as user:
        for path in ("/", "/objects", PAGES["search"], "/status", PAGES["run-failed"], PAGES["operation"]):
            links = re.findall(r'href="(/[^"]*)"', (await user.get(path)).text)
            assert links, path
            assert [link for link in links if re.search(r"/events|/objects/|/resume|/stop", link)] == [], path


async def test_reader_does_not_see_the_destinations_message(site: Served) -> None:
    for path in ("/bindings/1/runs/run-doubt", "/bindings/1/runs/run-doubt/operations/0"):
        assert "no answer" in await _read(site, path, Role.AUDITOR)
        assert "no answer" not in await _read(site, path, Role.READER)


@pytest.mark.rules("G3", "G5", "G11", "H16")
@pytest.mark.parametrize(
    ("path", "texts"),
    [
        ("/bindings/1/runs/run-doubt", ["Stopped at operation 0", "the write may have happened"]),
        ("/bindings/1/runs/run-update", ["It is proven that nothing was written", "eve", "looked, it is safe"]),
        ("/bindings/1/runs/run-refused", ["Refused before anything was written", "It failed.", "48 more"]),
        ("/bindings/1/runs/run-update/operations/0", ["warm", "ReadTimeout"]),
        (f"/bindings/1/objects/{OBJECT_PAGES['red']}", ["first import", "resumed by eve", "ticket 7"]),
        ("/status", ["worker-1", "run-waits", "It failed.", "plan-commits"]),
    ],
)
async def test_page_explains_what_was_recorded(site: Served, path: str, texts: list[str]) -> None:
    page = await _read(site, path)
    assert [text for text in texts if text not in page] == []


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        ("text=COLOURS&state=&source=", {"run-update"}),
        ("state=applied&binding=1", {"run-create", "run-delete"}),
        ("since=2999-01-01T00:00", set()),
    ],
)
async def test_runs_are_filtered(site: Served, query: str, expected: set[str]) -> None:
    page = await _read(site, f"/runs?{query}")
    assert {run_id for run_id in ("run-create", "run-update", "run-doubt", "run-delete") if run_id in page} == expected


@pytest.mark.parametrize(
    ("text", "found", "not_found"),
    [("REE", "green", "blue"), ("colours", "run-update", "run-create"), ("bob", "run-update", "run-doubt")],
)
async def test_search_finds_objects_and_runs(site: Served, text: str, found: str, not_found: str) -> None:
    page = await _read(site, f"/search?q={text}")
    assert (found in page, not_found in page) == (True, False)


async def test_object_is_shown_as_it_was_at_an_earlier_time(site: Served) -> None:
    async def read_fields(at: object) -> str:
        page = await _read(site, f"{PAGES['object']}?at={at}")
        return page.partition("Fields")[2].partition("Timeline")[0]

    created, updated = await site.service.get_run(1, "run-create"), await site.service.get_run(1, "run-update")
    assert "No run had written this object" in await read_fields("2001-01-01T00:00")
    assert "first import" in await read_fields(created.position)
    assert "warm" not in await read_fields(created.position)
    assert "warm" in await read_fields(updated.position)


async def test_large_run_starts_with_its_kinds_and_groups(writable: WritableSite) -> None:
    names = [f"tag-{number}" for number in range(12)]
    updates = [changed_tag(name, description="active") for name in names]
    plan = make_covered_plan("run-grouped", "cmdb", updates, {name: {"description": "planned"} for name in names})
    await commit(writable.recording, plan, actor="ada", reason="")
    page = await _read(writable.server, "/bindings/1/runs/run-grouped")
    assert 'description: "planned" → "active" BuiltinTag 12' in page
    assert page.index("BuiltinTag 12") < page.index("tag-0")


async def test_outline_has_the_totals_and_first_changes_of_the_review(
    writable: WritableSite, monkeypatch: pytest.MonkeyPatch
) -> None:
    def removed(kind: str, name: str) -> RemovedObject:
        return RemovedObject(id=f"node-{name}", kind=kind, identity={"name": name}, values={}, links={}, secrets=[])

    updated = changed_tag("updated", description="new")
    created = [tag(f"created-{number}") for number in range(3)]
    operations = [
        *created,
        *(step(operation, {"description": "later"}) for operation in (updated, *created)),
        updated,
        delete("BuiltinTag", {"name": "only recorded"}),
        executed_delete(removed("LabCable", "cable")),
        executed_delete(removed("LabDevice", "sw1"), removed("LabPort", "p1"), removed("LabPort", "p2"), tier=1),
    ]
    plan = make_covered_plan("run-outlined", "cmdb", operations, {"updated": {"description": "old"}})
    await commit(writable.recording, plan, actor="ada", reason="")
    service = writable.server.service
    run = await service.get_run(1, plan.run_id)
    review = await service.reviews.get_stored(run, review_pages.ReviewFilter(category="write"))
    assert review.totals == {"delete": 4, "update": 1, "create": 3, "kept": 1}

    for objects in (1, 3, 6):
        monkeypatch.setattr(review_pages, "_OUTLINED_OBJECTS", objects)
        outline = await service.reviews.get_outline(run, limit=10)
        assert (outline.counts, outline.totals, outline.writes) == (review.counts, review.totals, review.matches)
        assert outline.changes == review.changes[:objects]
        assert outline.groups == (review.groups if objects > 1 else [])

    # The review and the run's title count 8 objects, and the overview counts the 10 writes.
    await writable.recording.started(plan)
    for ordinal, operation in enumerate(plan.operations):
        is_only_recorded = operation.action == "delete" and not operation.is_executed_delete
        await writable.recording.outcome(plan, ordinal, "skipped" if is_only_recorded else "applied")
    await service.projector.projections.catch_up()
    run = await service.get_run(1, plan.run_id)
    activity = await load_activity(service.ledger, "all", datetime.now(UTC))
    assert activity is not None
    assert (run.applied, run.created, run.updated, run.deleted) == (10, 3, 1, 4)
    assert activity.sum_by_source()["cmdb"]["applied"] == 10


@pytest.mark.rules("G12")
async def test_review_of_a_delete_leads_to_the_values_of_its_components(writable: WritableSite) -> None:
    def removed(kind: str, name: str) -> RemovedObject:
        values = {"note": f"note-of-{name}", "api_token": "hunter2"}
        return RemovedObject(id=name, kind=kind, identity={"name": name}, values=values, links={}, secrets=[])

    ports = [removed("LabPort", f"p{number}") for number in range(48)]
    operations = [
        executed_delete(removed("LabDevice", "sw1"), *ports),
        executed_delete(removed("LabSite", "ams"), removed("LabRack", "r1"), tier=1),
    ]
    await commit(writable.recording, make_covered_plan("run-closed", "cmdb", operations, {}), actor="ada", reason="")

    review = await _read(writable.server, "/bindings/1/runs/run-closed/review")
    long_cascade = await _read(writable.server, "/bindings/1/runs/run-closed/operations/0")

    assert "note-of-r1" in review
    assert "See the values of these 48 objects" in review
    assert "note-of-p47" in long_cascade
    assert "hunter2" not in review + long_cascade


@pytest.mark.parametrize(
    ("days_later", "chosen", "period", "applied"),
    [(0, None, "all", 1), (0, "24h", "24h", 1), (2, "24h", "24h", 0), (2, "30d", "30d", 1), (400, None, "all", 1)],
)
async def test_chart_counts_the_operations_of_its_period(
    site: Served, days_later: int, chosen: Period | None, period: Period, applied: int
) -> None:
    await site.service.projector.projections.catch_up()
    activity = await load_activity(site.service.ledger, chosen, datetime.now(UTC) + timedelta(days=days_later))
    assert activity is not None
    library = activity.sum_by_source().get("library", Counter())
    assert (activity.period, library["applied"], library["failed"]) == (period, applied, applied)
    assert len(activity.bars) <= MAX_BARS + 1


@pytest.mark.slow
async def test_empty_ledger_has_every_page(private_dsns: dict[str, str]) -> None:
    async with served(private_dsns) as site:
        pages = [await _read(site, PAGES[name]) for name in EMPTY_PAGES]
    assert "No syncs yet" in pages[0]


@pytest.mark.slow
async def test_objects_name_their_last_change_and_sources_keep_their_colours(private_dsns: dict[str, str]) -> None:
    async def read_keys(path: str) -> dict[str, str]:
        await recording.ledger.projections.update(recording.binding_id)
        async with visitor(site, Role.AUDITOR) as user:
            page = (await user.get(path)).text
        keys = re.findall(r'class="key (series-\d)".*?(netbox|cmdb|assets)', page)
        return {source: colour for colour, source in keys}

    async with recorder(private_dsns) as recording, served(private_dsns) as site:
        tags = Tags(recording)
        await tags.run("netbox", tag("red"), tag("blue"))
        assert await read_keys("/") == {"netbox": "series-0"}

        changed = await tags.run("cmdb", changed_tag("red", note="new"), observed={"red": {"note": "old"}})
        await tags.run("assets", changed_tag("blue", note="new"), observed={"blue": {"note": "old"}}, last="failed")

        assert await read_keys("/") == {"netbox": "series-0", "cmdb": "series-1", "assets": "series-2"}
        assert await read_keys("/objects") == {"netbox": "series-0", "cmdb": "series-1"}
        red, blue = await site.service.ledger.history.list_recent_nodes(10)
    assert (red.node.name, red.source, red.run_id) == ("red", "cmdb", changed.run_id)
    assert (blue.node.name, blue.source) == ("blue", "netbox")


async def test_only_applicable_commands_are_offered(writable: WritableSite) -> None:
    commands = ("Resume…", "Resume anyway…", "Stop…", "Plan a revert…")
    for run_id, role, expected in (
        ("run-create", Role.OPERATOR, ["Plan a revert…"]),
        ("run-doubt", Role.OPERATOR, ["Plan a revert…"]),  # A later run has been applied.
        ("run-waits", Role.OPERATOR, ["Stop…"]),
        ("run-doubt", Role.AUDITOR, []),
    ):
        page = await _read(writable.server, f"/bindings/1/runs/{run_id}", role)
        assert [command for command in commands if command in page] == expected, run_id


@pytest.mark.rules("G11")
@pytest.mark.parametrize("remedy", Remedy)
async def test_new_plan_is_offered_by_remedy_not_by_wording(writable: WritableSite, remedy: Remedy) -> None:
    plan = make_small_plan(f"run-{remedy}")
    finding = Finding(code="RefusalError", message="No.", next_action="make a new plan", remedy=remedy)
    await writable.recording.commit(plan)
    await writable.recording.event("plan.refused", PlanRefused(findings=[finding]), plan.run_id, n=0)
    page = await _read(writable.server, f"/bindings/1/runs/{plan.run_id}")
    assert ("Next: create a new plan" in page) == (remedy is Remedy.REPLAN)


async def test_stale_run_announces_the_sync_of_a_worker_unless_that_is_paused(writable: WritableSite) -> None:
    plan, recording = make_small_plan("run-stale"), writable.recording
    finding = Finding(code="StalePlanError", message="No.", next_action="sync again", remedy=Remedy.REPLAN)
    await recording.commit(plan)
    await recording.event("plan.refused", PlanRefused(findings=[finding]), plan.run_id, n=0)
    schedules, tomorrow = recording.ledger.schedules, datetime.now(UTC) + timedelta(days=1)
    row = await recording.ledger.bindings.get_by_id(recording.binding_id)
    await schedules.declare("nightly", SyncTarget("netbox", row.url, row.branch), "@daily", tomorrow)
    await schedules.claim_pass("nightly", "worker", 60, tomorrow)  # A worker polls, but no pass is due.
    await schedules.control("nightly", "follow_up")

    page = await _read(writable.server, "/bindings/1/runs/run-stale", Role.READER)
    assert "Next: a sync is coming" in page
    assert "Next sync: due now" in page
    assert "apply-ledger plan" not in page
    assert "create a new plan" not in page

    await schedules.control("nightly", "pause", reason="CHG-1")
    assert "Next: create a new plan" in await _read(writable.server, "/bindings/1/runs/run-stale")


@pytest.mark.rules("G11")
async def test_new_plan_is_offered_after_a_final_failure(writable: WritableSite) -> None:
    plan, recording = make_small_plan("run-final"), writable.recording
    await recording.commit(plan)
    await recording.started(plan)
    failed = OperationFailed(error="StaleDestinationIdError", message="Gone.", next_action="look", remedy=Remedy.REPLAN)
    await record_outcome(recording, plan, 0, "failed", failed)
    await recording.ended(plan, "run.failed")
    assert "Next: create a new plan" in await _read(writable.server, "/bindings/1/runs/run-final", Role.READER)


@pytest.mark.rules("G11")
@pytest.mark.parametrize(
    ("path", "status"),
    [
        ("/nothing", 404),
        ("/bindings/1/objects/missing", 404),
        ("/runs?sate=open", 422),
        ("/search?q=%00", 422),
        (PAGES["object"] + "?at=yesterday", 422),
    ],
)
async def test_error_is_a_page_with_a_next_action(site: Served, path: str, status: int) -> None:
    async with visitor(site, Role.AUDITOR) as user:
        response = await user.get(path)
    assert (response.status_code, response.headers["content-type"]) == (status, "text/html; charset=utf-8")
    assert "Next" in response.text


async def test_history_marks_a_value_that_was_written_again(site: Served) -> None:
    async with visitor(site, Role.AUDITOR) as user:
        response = await user.get(PAGES["object"])
    assert "(unchanged)" in response.text


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.rules("G8")
async def test_verification_reports_an_edited_event(postgres: PostgresServer) -> None:
    with copy_database(postgres) as dsns:
        async with served(dsns) as site, site.client() as client, visitor(site, Role.AUDITOR) as user:
            form = await user.form("/status") | {"binding_id": "2"}
            assert "verification failed" not in (await user.send("/status", form)).text

            async with connection_to(dsns["admin"]) as admin:
                await admin.execute("update ledger.run set actor = 'mallory' where binding_id = 2")
                assert "differs from the log in actor" in (await user.send("/status", form)).text
                assert (await client.post(f"{BASE}/bindings/2/verify?log_only=true")).json()["is_intact"] is True
                await admin.execute("alter table ledger.event disable trigger all")
                await admin.execute("update ledger.event set recorded_at = '2020-01-01' where binding_id = 2")

            assert "verification failed" in (await user.send("/status", form)).text
            assert (await client.post(f"{BASE}/bindings/2/verify")).json()["is_intact"] is False


async def test_times_are_formatted_for_people() -> None:
    durations = [format_duration(seconds) for seconds in (0.87, 4.2, 60, 11_520, 86_405)]
    assert durations == ["870 ms", "4.2 s", "1 min", "3 h 12 min", "1 d"]
    assert format_datetime_input(datetime(2026, 1, 2, 3, 4, tzinfo=UTC)) == "2026-01-02T03:04"
    assert format_datetime_input(datetime(2026, 1, 2, 3, 4, 5, 6000, tzinfo=UTC)) == "2026-01-02T03:04:05.006"


async def test_applied_run_shows_its_changes_as_applied_while_the_tables_lag(writable: WritableSite) -> None:
    plan = make_covered_plan("run-ahead-of-tables", "cmdb", [tag("ahead-1"), tag("ahead-2")], {})
    await commit(writable.recording, plan, actor="ada", reason="")
    await writable.recording.started(plan)
    for ordinal in range(2):
        await writable.recording.outcome(plan, ordinal, "applied")
    await writable.recording.ended(plan, "run.applied")

    service = writable.server.service
    outline = await service.reviews.get_outline(await service.get_run(1, plan.run_id), limit=10)
    assert [change.outcome for change in outline.changes] == ["applied", "applied"]
