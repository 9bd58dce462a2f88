"""A create needs a complete key that no other object has. Otherwise Infrahub would duplicate or overwrite objects."""

from datetime import UTC, date, datetime
from decimal import Decimal
from typing import Any

import pytest

from ledger.core.exit_codes import ExitCode
from ledger.plan.report import list_occurrences
from producers.errors import PlanRefusedError
from tests.support.fakes.memory_source import MemorySource
from tests.support.harness.pipeline import Pipeline, names, operations
from tests.support.plans.operations import create, one
from tests.support.plans.planning import Rows, entry, mapped

TAGS = entry("LabTag", "tags", ["name"], mapped("name"))
SITES = entry("LabSite", "sites", ["name"], mapped("name"), mapped("asset"))
ROOMS = entry("LabRoom", "rooms", ["name", "site"], mapped("name"), mapped("site", reference="LabSite"))
UNITS = entry("LabUnit", "units", ["number", "live"], mapped("number"), mapped("live"))
PARTS = entry("LabPart", "parts", ["first", "second"], mapped("first"), mapped("second"), mapped("notes"))
SERVERS = entry("LabServer", "servers", ["name"], mapped("name"), mapped("serial"))
ROUTERS = entry("LabRouter", "routers", ["name"], mapped("name"), mapped("serial"))
# The source identifies devices by name and site, the destination by name only.
DEVICES = entry(
    "LabDevice", "devices", ["name", "site"], mapped("name"), mapped("notes"), mapped("site", reference="LabSite")
)
SITE_ROWS = [{"name": name, "asset": name} for name in ("dc1", "dc2", "dc3")]


async def refuse(pipeline: Pipeline, rows: Rows, *mapping: dict[str, Any]) -> PlanRefusedError:
    with pytest.raises(PlanRefusedError) as caught:
        await pipeline.plan(rows, mapping)
    assert (caught.value.exit_code, pipeline.saved_plans()) == (ExitCode.REFUSED, [])
    return caught.value


def has_finding_with(error: PlanRefusedError, *fragments: str) -> bool:
    return any(all(fragment in str(finding) for fragment in fragments) for finding in list_occurrences(error.findings))


def parts(*pairs: tuple[Any, Any]) -> Rows:
    return {"parts": [{"id": number, "first": first, "second": second} for number, (first, second) in enumerate(pairs)]}


# Incomplete keys


@pytest.mark.rules("P21", "P56", "P58", "G11")
async def test_each_missing_part_of_a_key_is_reported(pipeline: Pipeline) -> None:
    cases: dict[str, dict[str, Any]] = {
        "site is absent": {"name": "r"},
        "site is null": {"name": "r", "site": None},
        "name is absent": {"site": "dc1"},
        "name is null": {"name": None, "site": "dc1"},
        "name is blank": {"name": "   ", "site": "dc1"},
        "name is null, site is absent": {"name": None},
    }
    error = await refuse(pipeline, {"sites": SITE_ROWS, "rooms": list(cases.values())}, SITES, ROOMS)
    assert names(error) == ["UnkeyedCreateRefusedError"] * len(cases)
    assert [finding.message for finding in list_occurrences(error.findings)] == [
        f"LabRoom (rooms row {number}) has an incomplete key: {problem}." for number, problem in enumerate(cases, 1)
    ]


@pytest.mark.rules("G11")
async def test_row_without_an_identity_gets_all_its_errors_at_once(pipeline: Pipeline) -> None:
    fields = (mapped("name"), mapped("notes"), mapped("role"), mapped("site", reference="LabSite"))
    rows: Rows = {"devices": [{"name": "d", "notes": None, "role": "no such role", "site": "nowhere"}]}
    error = await refuse(pipeline, rows, entry("LabDevice", "devices", ["name", "notes"], *fields))
    assert names(error) == ["UnkeyedCreateRefusedError", "UnresolvedReferenceError", "SchemaMismatchError"]


@pytest.mark.rules("P21", "P44", "P45", "P48", "P57", "P60", "A43", "G11")
@pytest.mark.parametrize(
    ("kind", "row", "problem"),
    [
        ("LabRoom", {"name": "r"}, "site__name__value"),
        ("LabLog", {"name": "r"}, "neither"),
        ("LabLog", {"name": None}, "name is null"),
        ("LabPort", {"name": "r"}, "device"),
        ("LabUnit", {"number": {"from_pool": "a-pool"}, "live": True}, "a value from a pool"),
        ("LabLease", {"slot": 7}, "comes from a pool"),
        ("LabDerived", {"name": "x"}, "slug__value is read-only"),
    ],
)
async def test_identifiers_must_cover_a_key_that_the_plan_can_write(
    pipeline: Pipeline, kind: str, row: dict[str, Any], problem: str
) -> None:
    error = await refuse(pipeline, {"rows": [row]}, entry(kind, "rows", list(row), *map(mapped, row)))
    assert problem in str(error)


@pytest.mark.rules("P36", "P47", "H32")
async def test_unusual_values_are_keys_and_a_repeated_create_finds_them(pipeline: Pipeline) -> None:
    texts = ["caf\u00e9", "the\u0301", " padded ", "\u200b", "a\u2028b", "0", "None", "x" * 1000, "X", "x"]
    rows: Rows = {"tags": [{"name": text} for text in texts], "units": [{"number": 0, "live": False}]}
    planned = await pipeline.converge(rows, [TAGS, UNITS])
    assert (await pipeline.apply(pipeline.hand_made(*planned))).exit_code is ExitCode.DONE
    assert (pipeline.count("LabTag"), pipeline.count("LabUnit")) == (len(texts), 1)


@pytest.mark.slow
@pytest.mark.rules("A47", "A48", "P70")
async def test_identities_with_the_same_joined_text_stay_distinct(pipeline: Pipeline) -> None:
    rows = parts(("x__y", "z"), ("x", "y__z"), ("x,y", "z"), ("x", "y,z"))
    assert len(await pipeline.converge(rows, [PARTS])) == pipeline.count("LabPart") == 4

    rows["parts"][0]["notes"] = "changed"
    (changed,) = operations(await pipeline.plan(rows, [PARTS]))
    assert (changed.action, changed.identity) == ("update", {"first": "x__y", "second": "z"})


@pytest.mark.rules("A49")
async def test_object_of_a_sibling_kind_with_the_same_name_is_another_object(pipeline: Pipeline) -> None:
    pipeline.add("LabCountry", name="Georgia")
    states = entry("LabState", "states", ["name"], mapped("name"))
    (planned,) = operations(await pipeline.plan({"states": [{"name": "Georgia"}]}, [states]))
    assert (planned.action, planned.kind) == ("create", "LabState")


# Collisions


@pytest.mark.rules("P61", "P62", "G11")
@pytest.mark.parametrize("other", ["new", "unchanged", "updated by this plan", "only in Infrahub"])
async def test_create_that_would_overwrite_another_object_names_both(pipeline: Pipeline, other: str) -> None:
    if other != "new":
        pipeline.add("LabDevice", name="r1", notes="old", site=pipeline.add("LabSite", name="dc1", asset="dc1"))
    first = {"name": "r1", "site": "dc1", "notes": "new" if other == "updated by this plan" else "old"}
    if other == "only in Infrahub":  # A single row with the key of that object would be an update of it.
        first["site"] = "dc3"
    rows: Rows = {"sites": SITE_ROWS, "devices": [first, {"name": "r1", "site": "dc2"}]}
    error = await refuse(pipeline, rows, SITES, DEVICES)
    assert [problem.code for problem in error.findings] == ["DestinationIdentityCollisionError"]
    assert has_finding_with(
        error,
        f"LabDevice 'dc1 / r1' [{other}]",
        "LabDevice 'dc2 / r1' [new]",
    )


@pytest.mark.rules("P61")
@pytest.mark.parametrize(
    ("serial", "is_mapped", "detail"),
    [("S", True, "LabRouter 'b'"), ("S", False, "LabRouter 'b'"), (None, False, "null counts as a value")],
)
async def test_constraint_of_a_generic_spans_its_kinds(
    pipeline: Pipeline, serial: str | None, is_mapped: bool, detail: str
) -> None:
    rows: Rows = {"servers": [{"name": "a", "serial": serial}], "routers": [{"name": "b", "serial": serial}]}
    if not is_mapped:
        pipeline.add("LabRouter", name="b", serial=serial)
    error = await refuse(pipeline, rows, *([SERVERS, ROUTERS] if is_mapped else [SERVERS]))
    assert has_finding_with(error, "LabServer 'a'", detail, "serial__value")


@pytest.mark.rules("A17", "A18", "A55", "C15", "G11")
@pytest.mark.parametrize(
    ("first", "second", "spelling"),
    [
        (Decimal("1"), "1", 'first given as Decimal "1"'),
        (date(2026, 1, 1), "2026-01-01", 'first given as date "2026-01-01"'),
        (datetime(2026, 1, 1, 10, tzinfo=UTC), "2026-01-01T10:00:00+00:00", "first given as datetime"),
        ("x", "x", ""),
    ],
)
async def test_rows_with_one_identity_are_all_left_out(
    pipeline: Pipeline, monkeypatch: pytest.MonkeyPatch, first: Any, second: Any, spelling: str
) -> None:
    rows = parts((first, "k"), (second, "k"), ("other", "k"))
    rows["parts"][0]["notes"] = "differs"
    MemorySource(rows).install(monkeypatch)
    run = await pipeline.plan({}, [PARTS], continue_on_error=True)
    assert [operation.identity["first"] for operation in operations(run)] == ["other"]
    assert [finding.code for finding in list_occurrences(run.findings)] == ["DestinationIdentityCollisionError"] * 2
    assert all(fragment in str(run.findings[0]) for fragment in (spelling, "id 0", "id 1"))


async def test_error_names_two_other_rows_with_the_identity_and_counts_the_rest(pipeline: Pipeline) -> None:
    rows: Rows = {"parts": [{"first": "a", "second": "k", "notes": str(number)} for number in range(5)]}
    error = await refuse(pipeline, rows, PARTS)
    assert has_finding_with(error, "and 2 more")


@pytest.mark.rules("P61", "P70")
async def test_two_notations_of_one_address_are_one_object(pipeline: Pipeline) -> None:
    rows: Rows = {"hosts": [{"address": "2001:DB8::1"}, {"address": "2001:db8:0::1/128"}]}
    run = await pipeline.plan(rows, [entry("LabHost", "hosts", ["address"], mapped("address"))])
    assert [operation.identity for operation in operations(run)] == [{"address": "2001:db8::1/128"}]


async def test_children_of_duplicates_are_counted_but_not_reported(pipeline: Pipeline) -> None:
    sites = [{"id": number, "name": "dc1", "asset": f"a{number}"} for number in (1, 2)]
    rooms = [{"name": "r", "site": {"id": number}} for number in (1, 2)]
    error = await refuse(pipeline, {"sites": sites, "rooms": rooms}, SITES, ROOMS)
    assert [finding.message.split()[0] for finding in list_occurrences(error.findings)] == ["LabSite", "LabSite"]
    assert "2 dependent objects" in str(error.findings[0])


@pytest.mark.rules("P22", "P50", "P61", "P63", "P65", "G5", "G11")
async def test_writer_refuses_keyless_and_colliding_creates_of_another_planner(pipeline: Pipeline) -> None:
    planned = [create("LabTag", {"name": "fine"}, {"name": "fine"}), create("LabRoom", {"name": "r"}, {"name": "r"})]
    for site in ("dc1", "dc2"):
        identity = {"name": "r1", "site": {"identity": {"name": site}, "peer_kind": "LabSite"}}
        planned.append(create("LabDevice", identity, {"name": "r1"}, one("site", "LabSite", name=site)))
    outcome = await pipeline.apply(pipeline.hand_made(*planned))
    assert (outcome.exit_code, pipeline.mutations()) == (ExitCode.REFUSED, [])
    assert {"UnkeyedCreateRefusedError", "DestinationIdentityCollisionError"} <= {
        item.code for item in outcome.findings
    }
