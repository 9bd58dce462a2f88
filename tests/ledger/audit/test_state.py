"""Object state at a position, and differences between two positions."""

from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from ledger.audit.bounds import parse_bound, resolve_period, resolve_point
from ledger.audit.history.state import list_state_changes, list_states
from ledger.core.errors import UsageError
from ledger.database.log import BindingRow
from ledger.store.ledger import Ledger

pytestmark = pytest.mark.usefixtures("projected")


async def _load_states(ledger: Ledger, row: BindingRow, until: int, **options: Any) -> dict[str, dict[str, Any]]:
    results = [state.to_dict() for state in await list_states(ledger, row.id, until, **options)]
    assert [state["object_key"] for state in results] == sorted(state["object_key"] for state in results)
    return {state["identity"]["name"]: state for state in results}


async def _find_last_position(ledger: Ledger, row: BindingRow, run_id: str) -> int:
    return max([event.position async for event in ledger.events.iter_all(row.id, run_id=run_id)])


@pytest.mark.rules("G6")
async def test_state_contains_only_applied_values(ledger: Ledger, row: BindingRow) -> None:
    states = await _load_states(ledger, row, row.head_position)
    assert {name: state["fields"] for name, state in states.items()} == {
        "red": {"name": "red", "description": "warm", "tags": ["x"]},
        "blue": {"name": "blue", "description": "b"},
        "green": {"name": "green"},
    }
    assert states["red"]["run_id"] == "run-update"
    assert [doubt["fields"] for doubt in states["red"]["in_doubt"]] == [{"name": "red", "description": "a"}]
    assert states["green"]["delete_recorded"] is not None
    assert states["blue"]["in_doubt"] == []


async def test_state_at_earlier_position_ignores_later_events(ledger: Ledger, row: BindingRow) -> None:
    created = await _find_last_position(ledger, row, "run-create")
    states = await _load_states(ledger, row, created)
    assert states["red"]["fields"]["description"] == "a"
    assert states["green"]["delete_recorded"] is None
    assert await _load_states(ledger, row, 0) == {}
    assert list(await _load_states(ledger, row, created, kind="NoSuchKind")) == []


@pytest.mark.rules("G5")
async def test_applied_write_resolves_unknown_outcome(ledger: Ledger, row: BindingRow) -> None:
    in_doubt = [
        event async for event in ledger.events.iter_all(row.id, run_id="run-update") if event.kind.endswith("unknown")
    ]
    states = await _load_states(ledger, row, in_doubt[0].position)
    assert states["red"]["fields"]["description"] == "a"
    assert states["red"]["in_doubt"][0]["fields"]["description"] == "warm"
    after = await _load_states(ledger, row, await _find_last_position(ledger, row, "run-update"))
    assert after["red"]["in_doubt"] == []


async def test_diff_works_in_both_directions(ledger: Ledger, row: BindingRow) -> None:
    created = await _find_last_position(ledger, row, "run-create")
    updated = await _find_last_position(ledger, row, "run-update")

    async def changes(first: int, second: int) -> list[tuple[str, str, dict[str, Any]]]:
        results = await list_state_changes(ledger, row.id, first, second)
        return [
            (change.to_dict()["change"], change.to_dict()["identity"]["name"], change.to_dict()["fields"])
            for change in results
        ]

    assert await changes(created, updated) == [("changed", "red", {"description": {"before": "a", "after": "warm"}})]
    assert await changes(updated, created) == [("changed", "red", {"description": {"before": "warm", "after": "a"}})]
    assert await changes(updated, updated) == []
    assert {(change, name) for change, name, _ in await changes(0, created)} == {
        ("added", "red"),
        ("added", "blue"),
        ("added", "green"),
    }
    assert {(change, fields.get("name", {}).get("before")) for change, _, fields in await changes(created, 0)} == {
        ("removed", "red"),
        ("removed", "blue"),
        ("removed", "green"),
    }


async def test_bounds_resolve_positions_and_timestamps(ledger: Ledger, row: BindingRow) -> None:
    events = [event async for event in ledger.events.iter_all(row.id)]
    for event in (events[0], events[7], events[-1]):
        assert await resolve_point(ledger, row, event.recorded_at) == event.position
        assert await resolve_period(ledger, row, event.recorded_at, None) == [(event.position, row.head_position)]
        just_before = event.recorded_at - timedelta(microseconds=1)
        assert await resolve_point(ledger, row, just_before) == event.position - 1
    assert await resolve_point(ledger, row, datetime(1999, 1, 1, tzinfo=UTC)) == 0
    assert await resolve_point(ledger, row, 10**9) == row.head_position
    assert await resolve_point(ledger, row, None) == row.head_position
    assert await resolve_period(ledger, row, datetime.min.replace(tzinfo=UTC), 7) == [(1, 7)]
    assert await resolve_period(ledger, row, 5, None) == [(5, row.head_position)]


def test_invalid_bound_is_usage_error() -> None:
    assert parse_bound("17", option="--at") == 17
    assert parse_bound(" 17 ", option="--at") == 17
    assert parse_bound("2026-11-29", option="--at") == datetime(2026, 11, 29, tzinfo=UTC)
    assert parse_bound("2026-11-29T18:05:00+01:00", option="--at") == datetime(2026, 11, 29, 17, 5, tzinfo=UTC)
    out_of_range = ("0001-01-01T00:00:00+14:00", "9999-12-31T23:59:59-14:00")
    for text in ("", "yesterday", "-1", "²", "2026-13-01", "9" * 30, *out_of_range):
        with pytest.raises(UsageError, match="--at"):
            parse_bound(text, option="--at")


async def test_date_without_dashes_is_not_taken_for_a_position(ledger: Ledger, row: BindingRow) -> None:
    bound = parse_bound("20261129", option="--from")
    for start, end in ((bound, None), (None, bound)):
        with pytest.raises(UsageError, match="no event 20261129"):
            await resolve_period(ledger, row, start, end)


def test_upper_bound_includes_its_whole_second() -> None:
    second = datetime(2026, 11, 30, 15, 16, 33, tzinfo=UTC)
    assert parse_bound("2026-11-30T15:16:33", option="--from") == second
    assert parse_bound("2026-11-30T16:16:33+01:00", option="--to", upper=True) == second.replace(microsecond=999_999)
    assert parse_bound("2026-11-30T15:16:33.25", option="--to", upper=True) == second.replace(microsecond=250_000)
