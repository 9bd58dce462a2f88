"""FF09 and FF10: identities keep their structure, and values with the same canonical form collide."""

from __future__ import annotations

from datetime import UTC, date, datetime, timedelta, timezone
from decimal import Decimal
from typing import Any

import pytest

from ledger.core.exit_codes import ExitCode
from ledger.plan.canonical import identity_bytes, operation_id
from ledger.plan.errors import UnserializablePayloadValueError
from producers.errors import PlanRefusedError
from tests.support.fakes.memory_source import MemorySource
from tests.support.harness.pipeline import Pipeline, names, operations
from tests.support.plans.planning import Rows, entry, mapped

PARTS = entry("LabPart", "parts", ["first", "second"], *map(mapped, ("first", "second", "notes")))
TAGS = entry("LabTag", "tags", ["name"], mapped("name"))
EVENTS = entry("LabEvent", "events", ["since"], mapped("since"), mapped("until"))
DEVICES = entry("LabDevice", "devices", ["name"], *map(mapped, ("name", "settings")), mapped("site", "site", "LabSite"))
SITES = entry("LabSite", "sites", ["name"], mapped("name"))
SIMILAR_PAIRS = [
    ("x__y", "z"),
    ("x", "y__z"),
    ("x__y__z", " "),
    ("None", "z"),
    ("null", "z"),
    ("x,y", "z"),
    ("x", "y,z"),
]


def parts(*pairs: tuple[Any, Any]) -> Rows:
    return {"parts": [{"id": n, "first": first, "second": second} for n, (first, second) in enumerate(pairs)]}


@pytest.mark.rules("A47", "A48", "P70", "H30")
async def test_ff09_identities_with_same_joined_text_stay_distinct_end_to_end(lab: Pipeline) -> None:
    pairs = [pair for pair in SIMILAR_PAIRS if pair[1].strip()]
    planned = await lab.converge(parts(*pairs), [PARTS])
    assert len({operation.operation_id for operation in planned}) == len(pairs) == lab.count("LabPart")
    assert {(op.identity["first"], op.identity["second"]) for op in planned} == set(pairs)
    # A change to one of them updates only that object.
    rows = parts(*pairs)
    rows["parts"][0]["notes"] = "changed"
    (changed,) = await lab.converge(rows, [PARTS])
    assert (changed.action, changed.identity) == ("update", {"first": "x__y", "second": "z"})


@pytest.mark.rules("A48", "A50", "G11")
async def test_ff09_ambiguous_joined_reference_names_both_objects(lab: Pipeline) -> None:
    sites = entry("LabSite", "sites", ["name"], mapped("name"), mapped("racks", "racks", "LabRack"))
    racks = entry("LabRack", "racks", ["site", "name"], mapped("name"), mapped("site", "site", "LabSite"))
    rows: Rows = {
        "sites": [{"id": "a", "name": "a"}, {"id": "a__b", "name": "a__b"}, {"id": "c", "name": "c"}],
        "racks": [
            {"id": 1, "name": "b__r", "site": {"id": "a"}},
            {"id": 2, "name": "r", "site": {"id": "a__b"}},
        ],
    }
    rows["sites"][2]["racks"] = ["a__b__r"]
    with pytest.raises(PlanRefusedError) as caught:
        await lab.plan(rows, [sites, racks])
    assert "UnresolvedReferenceError" in names(caught.value)
    assert 'LabRack(name="b__r", site=LabSite(name="a"))' in str(caught.value)
    assert 'LabRack(name="r", site=LabSite(name="a__b"))' in str(caught.value)
    assert lab.saved_plans() == []


@pytest.mark.rules("P58", "G11")
async def test_ff09_missing_parts_do_not_make_distinct_rows_equal(lab: Pipeline) -> None:
    with pytest.raises(PlanRefusedError) as caught:
        await lab.plan(parts(("None", "k"), (None, "k"), ("", "k"), ("", "k"), ("null", "k")), [PARTS])
    assert names(caught.value) == ["UnkeyedCreateRefusedError"] * 3
    assert [finding.checked.split("id ")[1] for finding in caught.value.findings] == ["1)", "2)", "3)"]
    assert lab.saved_plans() == []


@pytest.mark.rules("A53", "G11")
async def test_ff09_number_differs_from_its_string(lab: Pipeline) -> None:
    assert identity_bytes("K", {"a": 1}) != identity_bytes("K", {"a": "1"})
    with pytest.raises(PlanRefusedError) as caught:
        await lab.plan(parts((1, "k"), ("1", "k")), [PARTS])
    (finding,) = caught.value.findings
    assert finding.code == "SchemaMismatchError"
    assert all(fragment in str(finding) for fragment in ("LabPart", "first", "id 0", "the whole number 1"))


COLLISIONS: dict[str, tuple[Any, Any, tuple[str, str]]] = {
    "a decimal and its text": (Decimal("1"), "1", ('first given as Decimal "1"', 'first given as str "1"')),
    "a date and its text": (
        date(2026, 1, 1),
        "2026-01-01",
        ('first given as date "2026-01-01"', 'first given as str "2026-01-01"'),
    ),
    "a timestamp and its text": (
        datetime(2026, 1, 1, 10, tzinfo=UTC),
        "2026-01-01T10:00:00+00:00",
        ("first given as datetime", "first given as str"),
    ),
    "a timestamp without a zone and its text": (
        datetime(2026, 1, 1, 10),
        "2026-01-01T10:00:00",
        ("first given as datetime", "first given as str"),
    ),
    "the same text twice": ("x", "x", ("id 0", "id 1")),
}


@pytest.mark.rules("A17", "A18", "A19", "A55", "C15", "G11")
@pytest.mark.parametrize("case", COLLISIONS)
async def test_ff10_canonical_collision_reports_both_values_and_types(
    lab: Pipeline, monkeypatch: pytest.MonkeyPatch, case: str
) -> None:
    first, second, fragments = COLLISIONS[case]
    MemorySource(parts((first, "k"), (second, "k"), ("other", "k"))).install(monkeypatch)
    with pytest.raises(PlanRefusedError) as caught:
        await lab.plan({}, [PARTS])
    assert names(caught.value) == ["DestinationIdentityCollisionError"] * 2
    assert all(
        fragment in str(finding) for finding in caught.value.findings for fragment in (*fragments, "id 0", "id 1")
    )
    assert "given as" in str(caught.value) or case == "the same text twice"
    assert (lab.saved_plans(), lab.mutations()) == ([], [])
    # Neither of the colliding rows is planned.
    run = await lab.plan({}, [PARTS], continue_on_error=True)
    assert [operation.identity["first"] for operation in operations(run)] == ["other"]


@pytest.mark.rules("A17", "A18")
async def test_ff10_timestamps_with_different_offsets_are_distinct(
    lab: Pipeline, monkeypatch: pytest.MonkeyPatch
) -> None:
    timestamps = [
        datetime(2026, 1, 1, 12, tzinfo=timezone(timedelta(hours=2))),
        datetime(2026, 1, 1, 10, tzinfo=UTC),
        datetime(2026, 1, 1, 10),
        "2026-01-01T10:00:00Z",
    ]
    rows = {"events": [{"id": n, "since": timestamp} for n, timestamp in enumerate(timestamps)]}
    MemorySource(rows).install(monkeypatch)
    planned = await lab.converge({}, [EVENTS])
    assert {operation.identity["since"] for operation in planned} == {
        "2026-01-01T12:00:00+02:00",
        "2026-01-01T10:00:00+00:00",
        "2026-01-01T10:00:00",
        "2026-01-01T10:00:00Z",
    }
    assert lab.count("LabEvent") == 4


@pytest.mark.rules("A20", "G11")
@pytest.mark.parametrize(
    "settings", [{1: "a"}, {"1": "b", 1: "a"}, {None: "a"}, {True: 1}, {"a": {2.5: "x"}}], ids=repr
)
async def test_ff10_non_string_mapping_keys_are_rejected(
    lab: Pipeline, monkeypatch: pytest.MonkeyPatch, settings: dict[Any, Any]
) -> None:
    rows = {"sites": [{"id": 1, "name": "s"}], "devices": [{"id": 1, "name": "d", "site": "s", "settings": settings}]}
    MemorySource(rows).install(monkeypatch)
    with pytest.raises(PlanRefusedError) as caught:
        await lab.plan({}, [SITES, DEVICES])
    (finding,) = caught.value.findings
    assert finding.code == "UnserializablePayloadValueError"
    assert all(fragment in str(finding) for fragment in ("LabDevice.settings", "mapping keys that are text"))
    assert lab.saved_plans() == []
    with pytest.raises(UnserializablePayloadValueError):
        operation_id("create", "LabDevice", settings)


@pytest.mark.rules("A55", "C15", "G11")
async def test_ff10_duplicate_operation_is_rejected_on_read(lab: Pipeline) -> None:
    run = await lab.plan({"tags": [{"id": 1, "name": "a"}]}, [TAGS])
    outcome = await lab.apply_lines((run.run_dir / "plan" / "operations.jsonl").read_bytes() * 2)
    assert outcome.exit_code is ExitCode.REFUSED
    assert "DuplicateOperationIdError" in {finding.code for finding in outcome.findings}
    assert lab.mutations() == []
