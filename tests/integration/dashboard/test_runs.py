"""The destination, run and operation pages."""

from __future__ import annotations

import html
import re
from datetime import UTC, datetime

import pytest

from ledger.app.queries import reader as reading
from ledger.app.queries.filters import OperationFilter, RunFilter
from ledger.app.tokens import Role
from ledger.web.dashboard import runs as run_pages
from tests.support.web.api import BASE, Served
from tests.support.web.visitors import Visitor, visitor

pytestmark = pytest.mark.integration

HOSTILE = "/bindings/1/runs/run-hostile"
TIMESTAMP = datetime(2026, 11, 30, tzinfo=UTC)


_FULL_LIST = "the full list is stored in ledger.detail under the sha256"


def _extract_text(text: str) -> str:
    """Return the text of a page with normalized whitespace."""
    return " ".join(html.unescape(re.sub(r"(?s)<[^>]*>", " ", text)).split())


def _runs(text: str) -> list[str]:
    return re.findall(r'<a class="run" href="/bindings/\d+/runs/([^"]+)"', text)


async def test_destination_without_writer_needs_attention(site: Served) -> None:
    async with visitor(site, Role.READER) as user:
        assert "commands queued" in (await user.get("/bindings/1")).text
        assert "no writer http://other.example" in _extract_text((await user.get("/")).text)
        bindings = (await user.get(f"{BASE}/bindings")).json()
        assert [binding["open_commands"] for binding in bindings] == [1, 1]
        assert all(binding["oldest_open_command_at"] for binding in bindings)


async def test_run_filters(site: Served) -> None:
    async with visitor(site, Role.READER) as user:
        all_items = (await user.get(f"{BASE}/runs?limit=500")).json()["items"]
        at = {run["run_id"]: run["received_at"] for run in all_items}
        names = [run["run_id"] for run in all_items]
        cases = {
            "": names,
            "?state=failed": ["run-update"],
            "?source=library": ["run-refused", "run-update"],
            "?binding=2": ["run-lost"],
            "?binding=1&state=open": ["run-waits"],
            "?state=&source=&binding=&since=&until=": names,
            f"?since={at['run-waits']}": names[: names.index("run-waits") + 1],
            f"?until={at['run-doubt']}": names[names.index("run-doubt") + 1 :],
            f"?binding=1&since={at['run-update']}&until={at['run-delete']}": ["run-doubt", "run-update"],
            "?since=2099-01-01T00:00": [],
            "?until=2000-01-01T00:00": [],
            "?text=COLOURS%20OF": ["run-update"],
            "?text=ticket": [name for name in names if name in ("run-doubt", "run-refused")],
            "?text=bob&state=failed": ["run-update"],
            "?text=bob&state=applied": [],
            "?text=-del": ["run-delete"],
            "?text=nobody%20said": [],
        }
        for query, expected in cases.items():
            response = await user.get("/runs" + query.replace("+", "%2B"))
            assert _runs(response.text) == expected, query


async def test_text_search_finds_old_run_on_first_page(site: Served, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(run_pages, "RUNS_PER_PAGE", 1)
    async with visitor(site, Role.READER) as user:
        for query in ("?text=first%20import", "?text=first%20import&binding=1"):
            assert _runs((await user.get(f"/runs{query}")).text) == ["run-create"]


def test_only_empty_filter_matches_all() -> None:
    assert OperationFilter().matches_all
    assert RunFilter().matches_all
    for expected in (
        OperationFilter(attempt_outcome="failed"),
        OperationFilter("failed"),
        OperationFilter(excluded_outcome="skipped"),
    ):
        assert not expected.matches_all, expected
    for runs in (RunFilter(text="a"), RunFilter(state="failed"), RunFilter(source="a"), RunFilter(1, until=TIMESTAMP)):
        assert not runs.matches_all, runs


async def test_time_filter_keeps_precision(site: Served) -> None:
    async with visitor(site, Role.READER) as user:
        text = (await user.get("/runs?since=2026-11-30T12:00:07.250Z&until=2099-01-01T00:00:59Z")).text
        fields = dict(re.findall(r'step="any" name="(since|until)" value="([^"]*)"', text))
        assert fields == {"since": "2026-11-30T12:00:07.250", "until": "2099-01-01T00:00:59"}


async def test_run_pagination_keeps_filters(site: Served, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(run_pages, "RUNS_PER_PAGE", 2)
    async with visitor(site, Role.READER) as user:
        for query in ("", "?binding=1", "?source=netbox", "?binding=1&until=2099-01-01T00:00"):
            actual, path = [], f"/runs{query}"
            while path:
                text = (await user.get(path)).text
                actual += _runs(text)
                next_link = re.search(r'rel="next" href="([^"]+)"', text)
                path = html.unescape(next_link[1]) if next_link else ""
                assert all(part in path for part in query.strip("?").split("&") if path and "until" not in part)
            listed = (
                await user.get(f"{BASE}/runs?limit=500{query.replace('?', '&')}".replace("00:00", "00:00Z"))
            ).json()
            assert actual == [run["run_id"] for run in listed["items"]], query


async def test_time_filter_bounds_the_scan(site: Served, monkeypatch: pytest.MonkeyPatch) -> None:
    """Runs older than ``since`` are not scanned."""
    monkeypatch.setattr(reading, "SCAN", 2)
    async with visitor(site, Role.READER) as user:
        runs = (await user.get(f"{BASE}/runs?limit=500")).json()["items"]
        since = runs[1]["received_at"].replace("+", "%2B")
        page = (await user.get(f"{BASE}/runs?since={since}&limit=2")).json()
        assert [run["run_id"] for run in page["items"]] == [run["run_id"] for run in runs[:2]]
        while page["next"]:
            page = (await user.get(f"{BASE}/runs?since={since}&limit=2&cursor={page['next']}")).json()
            assert page["items"] == []
        until = runs[-2]["received_at"].replace("+", "%2B")
        for query in (f"until={until}", f"binding=1&until={until}"):
            page = (await user.get(f"{BASE}/runs?{query}&limit=1")).json()
            assert [run["run_id"] for run in page["items"]] == [runs[-1]["run_id"]], "the scan starts at `until`"


@pytest.mark.rules("P125", "P126", "G3")
async def test_g03_run_page_matches_summary(site: Served) -> None:
    async with visitor(site, Role.AUDITOR) as user:
        for run_id in ("run-create", "run-update", "run-doubt", "run-delete", "run-hostile", "run-waits"):
            text = (await user.get(f"/bindings/1/runs/{run_id}")).text
            summary = (await user.get(f"{BASE}/bindings/1/runs/{run_id}/summary")).json()
            shown = dict(re.findall(r"<dt>[^<]*<code>(\w+)</code></dt><dd>(.*?)</dd>", text))
            assert list(shown) == list(summary), run_id
            assert shown["applied_operations"] == f"{len(summary['applied_operations']):,}"
            assert shown["skipped_delete_count"] == f"{summary['skipped_delete_count']:,}"
            assert _extract_text(shown["failed_operation"]) == (summary["failed_operation"] or "none")
            wrote = (
                "none"
                if not summary["failed_operation"]
                else ("no, proven" if summary["failed_operation_wrote"] is False else "not known")
            )
            assert shown["failed_operation_wrote"] == wrote
            assert _extract_text(shown["may_have_partially_written"]) == (
                "yes" if summary["may_have_partially_written"] else "no"
            )
            counts = [int(count.replace(",", "")) for count in re.findall(r'<span class="count">([\d,]+)</span>', text)]
            planned = re.search(r"([\d,]+) operations planned", text)
            assert planned is not None
            assert (len(counts), sum(counts)) == (5, int(planned[1].replace(",", ""))), run_id


@pytest.mark.rules("G5", "G11")
async def test_g05_failure_and_next_action_come_first(site: Served) -> None:
    async with visitor(site, Role.AUDITOR) as user:
        failed = _extract_text((await user.get("/bindings/1/runs/run-update")).text)
        assert "Stopped at operation 1: PeerNotFoundError" in failed
        assert "It is proven that nothing was written." in failed
        assert "no such peer" in failed
        assert "Plan again" in failed
        assert failed.index("PeerNotFoundError") < failed.index("operations planned")
        interrupted = _extract_text((await user.get("/bindings/1/runs/run-doubt")).text)
        assert "the write may have happened" in interrupted
        assert "It is proven" not in interrupted
        refused = _extract_text((await user.get("/bindings/1/runs/run-refused")).text)
        assert refused.index("Refused before anything was written") < refused.index("operations planned")
        assert refused.count("PeerNotFoundError") == 13  # Twelve findings and one timeline entry.
        # Truncated findings are counted, and the page points to the full list.
        ending = (await user.get(f"{BASE}/bindings/1/runs/run-refused")).json()["ending"]["body"]
        assert f"48 more did not fit into an event: {_FULL_LIST} {ending['truncation']['sha256']}" in refused
        assert "Stopped at" not in _extract_text((await user.get("/bindings/1/runs/run-create")).text)


async def test_timeline_shows_resume_actor_and_policy(site: Served) -> None:
    async with visitor(site, Role.AUDITOR) as user:
        text = (await user.get("/bindings/1/runs/run-update")).text
        table = re.search(r'(?s)<caption id="steps".*?</table>', text)
        assert table is not None
        expected = [_extract_text(row) for row in re.findall(r"(?s)<tr>.*?</tr>", table[0])][1:]
        assert [row.split()[0] for row in expected][-3:] == ["interrupted", "started", "committed"]
        (resumed,) = [row for row in expected if row.startswith("resumed")]
        assert "eve" in resumed
        assert "on unknown" in resumed


async def test_run_page_shows_writers_and_commands(site: Served) -> None:
    async with visitor(site, Role.AUDITOR) as user:
        page = (await user.get("/bindings/1/runs/run-update")).text
        text = _extract_text(page)
        assert re.search(r"Written by host , process process , epoch 1 since \S+ \S+ UTC , event 1 ", text)
        assert "library · colours of the year · committed by bob" in text
        queued = _extract_text((await user.get("/bindings/1/runs/run-waits")).text)
        assert "Written by no process yet" in queued
        commands = re.search(r'(?s)<caption id="commands".*?</table>', page)
        assert commands is not None
        assert "commit closed" in _extract_text(commands[0])


@pytest.mark.rules("G11")
async def test_g11_refused_run_suggests_resume(site: Served) -> None:
    async with visitor(site, Role.OPERATOR) as user:
        page = (await user.get("/bindings/1/runs/run-refused")).text
        assert "Fix the problems below and resume the run" in _extract_text(page)


async def test_only_pending_runs_update_live(site: Served) -> None:
    async with visitor(site, Role.AUDITOR) as user:
        queued = await user.get_fragment("/bindings/1/runs/run-waits")
        assert 'data-live data-hx-get="/bindings/1/runs/run-waits"' in queued.text
        stream = re.search(r'data-stream="([^"]+)"', queued.text)
        assert stream is not None
        head = (await user.get(f"{BASE}/bindings/1")).json()["head_position"]
        assert html.unescape(stream[1]) == f"{BASE}/bindings/1/runs/run-waits/events/stream?after={head}"
        assert "data-live" not in (await user.get_fragment(HOSTILE)).text
    async with visitor(site, Role.READER) as user:
        queued = await user.get_fragment("/bindings/1/runs/run-waits")
        assert "data-live" in queued.text
        assert "data-stream" not in queued.text, "readers poll instead"


async def test_operations_are_paginated_in_plan_order(site: Served, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(run_pages, "OPERATIONS_PER_PAGE", 2)
    async with visitor(site, Role.READER) as user:
        assert await _ordinals(user, f"{HOSTILE}/operations") == list(range(6))
        assert await _ordinals(user, f"{HOSTILE}/operations?outcome=applied") == [0, 1, 2, 3]
        assert await _ordinals(user, f"{HOSTILE}/operations?outcome=failed") == [4]
        assert await _ordinals(user, f"{HOSTILE}/operations?kind=LocationSite") == [1]
        assert await _ordinals(user, f"{HOSTILE}/operations?outcome=but_skipped") == list(range(6))
        assert await _ordinals(user, "/bindings/1/runs/run-delete/operations?outcome=but_skipped") == []
        assert "all but the 1 skipped" in (await user.get("/bindings/1/runs/run-delete")).text
        assert await _ordinals(user, f"{HOSTILE}/operations?outcome=had_failed") == [4]
        assert await _ordinals(user, f"{HOSTILE}/operations?outcome=had_unknown") == [5]
        nothing = await user.get(f"{HOSTILE}/operations?kind=DcimDevice")
        assert "No matching operation" in nothing.text


async def test_attempt_filter_finds_operation_applied_later(site: Served) -> None:
    async with visitor(site, Role.READER) as user:
        update = "/bindings/1/runs/run-update/operations"
        now = await user.get(f"{update}?outcome=unknown")
        assert "No operation is unknown now" in now.text
        assert f'href="{update}?outcome=had_unknown"' in now.text
        assert await _ordinals(user, f"{update}?outcome=had_unknown") == [0]
        assert await _ordinals(user, f"{update}?outcome=had_unknown&kind=LocationSite") == []
        assert await _ordinals(user, f"{update}?outcome=had_failed") == [1]
        assert await _ordinals(user, "/bindings/1/runs/run-create/operations?outcome=had_unknown") == []


async def test_page_without_match_continues_search(site: Served, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(reading, "SCAN", 2)
    monkeypatch.setattr(run_pages, "OPERATIONS_PER_PAGE", 1)
    async with visitor(site, Role.READER) as user:
        text = (await user.get_fragment(f"{HOSTILE}/operations?outcome=unknown&kind=BuiltinTag")).text
        assert ">5</a>" in text
        text = (await user.get_fragment(f"{HOSTILE}/operations?kind=DcimDevice")).text
        assert "None so far" in text
        assert 'rel="next"' in text
        assert await _ordinals(user, f"{HOSTILE}/operations?kind=DcimDevice") == []


async def _ordinals(user: Visitor, path: str) -> list[int]:
    actual: list[int] = []
    while path:
        text = (await user.get_fragment(path)).text
        actual += [int(ordinal) for ordinal in re.findall(r'aria-label="Operation (\d+)"', text)]
        next_link = re.search(r'rel="next" href="([^"]+)"', text)
        path = html.unescape(next_link[1]) if next_link else ""
    return actual


@pytest.mark.rules("H16")
async def test_operation_shows_old_and_new_values(site: Served) -> None:
    async with visitor(site, Role.AUDITOR) as user:
        red = next(
            operation
            for operation in (await user.get(f"{BASE}/bindings/1/runs/run-update/operations")).json()["items"]
            if operation["identity"] == {"name": "red"}
        )
        text = (await user.get(f"/bindings/1/runs/run-update/operations/{red['ordinal']}")).text
        rows = [_extract_text(row) for row in re.findall(r"(?s)<tr>(.*?)</tr>", text)]
        assert "description a → warm" in rows
        assert 'tags not known → ["x"]' in rows
        assert rows.index("description a → warm") < rows.index('tags not known → ["x"]'), "changed fields come first"
        attempts = [row for row in rows if row.startswith(("1 ", "2 "))]
        assert len(attempts) == len(red["attempts"])
        assert all(re.search(r"ago \S+ \S+ UTC", row) for row in attempts), "each entry has a timestamp"
