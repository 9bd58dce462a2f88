"""Template filters and view models."""

from __future__ import annotations

import html
import re
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ledger.app.queries.models import BindingView, WriterView
from ledger.projections.binding_status import LifecycleEvent
from ledger.web.dashboard.assets import Assets
from ledger.web.dashboard.destinations import get_destination_status
from ledger.web.dashboard.run_view import build_progress_bar, list_changes, parse_refusal
from ledger.web.dashboard.states import STATES
from ledger.web.dashboard.templating import (
    create_environment,
    format_age,
    format_datetime_input,
    format_duration,
    format_iso,
    format_number,
    format_timestamp,
    href,
)
from tests.support.ledgers.run_documents import make_run

NOW = datetime(2026, 11, 30, 12, 0, tzinfo=UTC)


def _make_event(kind: str, position: int) -> LifecycleEvent:
    return LifecycleEvent(run_id=f"run-{position}", kind=kind, position=position, at="2026-11-30T12:00:00+00:00")


def _binding(*, live: bool = True, commands: int = 0, **events: LifecycleEvent) -> BindingView:
    return BindingView(
        destination="http://infrahub.example [main]",
        id=1,
        url="http://infrahub.example",
        branch="main",
        head_position=9,
        head_hash="0" * 64,
        projected_position=9,
        writer=WriterView(epoch=1, host="host", taken_at=NOW, lease_expires_in=9.0, live=live),
        in_flight=None,
        settle_for=0,
        open_commands=commands,
        oldest_open_command_at=NOW if commands else None,
        last_commit=events.get("last_commit"),
        last_start=events.get("last_start"),
        last_end=events.get("last_end"),
        last_applied=events.get("last_applied"),
    )


@pytest.mark.parametrize(
    ("binding", "word"),
    [
        (_binding(), "new"),
        (_binding(commands=1), "queued"),
        (_binding(commands=1, live=False), "no_writer"),
        (_binding(last_start=_make_event("run.started", 3)), "running"),
        (_binding(last_start=_make_event("run.started", 3), live=False), "stalled"),
        (_binding(last_start=_make_event("run.started", 3), last_end=_make_event("run.applied", 5)), "settled"),
        (
            _binding(last_start=_make_event("run.resumed", 7), last_end=_make_event("run.failed", 5), commands=1),
            "running",
        ),
        (_binding(last_start=_make_event("run.started", 3), last_end=_make_event("run.failed", 5)), "failed"),
        (
            _binding(last_start=_make_event("run.started", 3), last_end=_make_event("run.interrupted", 5), live=False),
            "interrupted",
        ),
        (_binding(last_end=_make_event("plan.refused", 5)), "refused"),
        (_binding(last_end=_make_event("run.stopped", 5)), "stopped"),
    ],
)
def test_destination_status(binding: BindingView, word: str) -> None:
    assert get_destination_status(binding) == word
    assert word in STATES


@given(st.integers(0, 10**6), st.integers(0, 10**6), st.integers(0, 3), st.integers(0, 3), st.integers(0, 10**6))
def test_progress_bar_segments_add_up(applied: int, skipped: int, failed: int, unknown: int, rest: int) -> None:
    planned = applied + skipped + failed + unknown + rest
    counts = {"applied": applied, "skipped": skipped, "failed": failed, "unknown": unknown, "not_attempted": rest}
    actual = build_progress_bar(make_run(planned=planned, **counts))
    assert {part.name: part.operations for part in actual} == counts
    assert all(part.width > 0 for part in actual if part.operations and part.name in ("failed", "unknown"))
    assert sum(part.width for part in actual) <= (1010 if planned else 0)


def test_changed_fields_come_first() -> None:
    actual = list_changes({"a": 1, "b": 2, "c": 3}, {"b": 2, "c": 9, "d": "left"})
    seen = [(change.field, change.differs) for change in actual]
    assert seen == [("c", True), ("a", False), ("b", False), ("d", False)]
    by_field = {change.field: change for change in actual}
    assert (by_field["a"].known, by_field["d"].asserted) == (False, False)


@pytest.mark.rules("G5")
def test_g05_truncated_findings_are_counted() -> None:
    actual = dict.fromkeys(("name", "checked", "expected", "found", "next_action"), "x")
    cut = {"total": 250, "sha256": "ab"}
    cases: dict[tuple[int, int, str | None], Any] = {
        (100, 0, None): {"findings": [actual] * 100},
        (101, 0, None): {"findings": [actual] * 101},
        (3, 247, "ab"): {"findings": [actual] * 3, "truncation": cut},
        (1, 249, None): {"findings": [actual, "text", 1], "truncation": {"total": 250, "sha256": 7}},
        (0, 0, None): {"findings": "text", "truncation": "text"},
    }
    for expected, body in cases.items():
        refusal = parse_refusal(body)
        assert (len(refusal.findings), refusal.omitted, refusal.detail_digest) == expected
    assert parse_refusal({"findings": [{}]}).findings[0].model_dump() == dict.fromkeys(actual, "?")


def test_number_and_time_formats() -> None:
    assert [format_number(value) for value in (None, 0, 1234567)] == ["–", "0", "1,234,567"]
    assert format_timestamp("2026-11-30T13:00:00.123456+01:00") == "2026-11-30 12:00:00 UTC"
    assert format_iso("2026-11-30T13:00:00.123456+01:00") == "2026-11-30T12:00:00.123456+00:00"
    assert [format_duration(value) for value in (None, 0.0421, 3, 59.96, 61, 3600, 90061)] == [
        "–",
        "42 ms",
        "3.0 s",
        "1 min",
        "1 min 1 s",
        "1 h",
        "1 d 1 h",
    ]
    assert [format_datetime_input(NOW + timedelta(seconds=rest)) for rest in (0, 7, 7.25)] == [
        "2026-11-30T12:00",
        "2026-11-30T12:00:07",
        "2026-11-30T12:00:07.250",
    ]
    assert format_age(NOW - timedelta(minutes=3), NOW) == "3 min ago"
    assert format_age(NOW + timedelta(hours=3), NOW) == "just now"


def test_href_escapes_values_and_omits_empty_ones() -> None:
    assert href("/a/{b}/c", {"b": "x/y?z&<"}) == "/a/x%2Fy%3Fz%26%3C/c"
    assert href("/a", state=None, source="", kind="x y&z") == "/a?kind=x+y%26z"
    assert href("/a", since=NOW) == "/a?since=2026-11-30T12%3A00%3A00.000000%2B00%3A00"


def test_identity_expands_nested_references() -> None:
    environment = create_environment(Assets())
    template = environment.from_string(
        '{% import "object_macros.html" as o with context %}{{ o.identity(fields, 20) }}'
    )
    site = {"peer_kind": "LocationSite", "identity": {"name": "<atl>"}}
    rack = {"peer_kind": "DcimRack", "identity": {"name": "r1", "site": site}}
    text = re.sub(r"<[^>]*>", "", template.render(fields={"rack": rack, "unit": 3}))
    assert " ".join(html.unescape(text).split()) == "rack (name r1 site (name <atl>)) unit 3"
