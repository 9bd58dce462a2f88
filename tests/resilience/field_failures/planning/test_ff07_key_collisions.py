"""FF07: objects that are distinct in the source but share a destination key are rejected."""

from __future__ import annotations

from typing import Any

import pytest

from ledger.core.exit_codes import ExitCode
from ledger.plan.model import PlannedOperation
from producers.errors import PlanRefusedError
from tests.support.harness.pipeline import Pipeline, names
from tests.support.plans.operations import create, one, update
from tests.support.plans.planning import Rows, entry, mapped

SITES = entry("LabSite", "sites", ["name"], mapped("name"), mapped("asset"))
# The source identifies devices by name and site, the destination by name only.
DEVICES = entry(
    "LabDevice", "devices", ["name", "site"], *map(mapped, ("name", "notes")), mapped("site", "site", "LabSite")
)
SERVERS = entry("LabServer", "servers", ["name"], mapped("name"), mapped("serial"))
ROUTERS = entry("LabRouter", "routers", ["name"], mapped("name"), mapped("serial"))
RACKS = entry(
    "LabRack", "racks", ["name", "site"], mapped("name"), {"name": "site", "static": "dc1", "reference": "LabSite"}
)
HOSTS = entry("LabHost", "hosts", ["address"], mapped("address"), mapped("notes"))
BOTH_SITES = [{"id": 1, "name": "dc1", "asset": "1"}, {"id": 2, "name": "dc2", "asset": "2"}]


def devices(*rows: dict[str, Any]) -> Rows:
    return {"sites": BOTH_SITES, "devices": [{"id": n, "name": "r1", **row} for n, row in enumerate(rows)]}


def add_sites(lab: Pipeline) -> dict[str, str]:
    return {name: lab.add("LabSite", name=name, asset=name[-1]) for name in ("dc1", "dc2")}


async def plan_expecting_collision(lab: Pipeline, rows: Rows, *mapping: dict[str, Any]) -> PlanRefusedError:
    """Assert that planning fails only with collisions and changes nothing, and return the error."""
    before = lab.content()
    with pytest.raises(PlanRefusedError) as caught:
        await lab.plan(rows, mapping)
    assert caught.value.exit_code is ExitCode.REFUSED
    assert set(names(caught.value)) == {"DestinationIdentityCollisionError"}
    assert (lab.saved_plans(), lab.mutations(), lab.content()) == ([], [], before)
    return caught.value


def has_finding_with(error: PlanRefusedError, *fragments: str) -> bool:
    return any(all(fragment in str(finding) for fragment in fragments) for finding in error.findings)


R1_AT_DC1 = 'LabDevice(name="r1", site=LabSite(name="dc1"))'
R1_AT_DC2 = 'LabDevice(name="r1", site=LabSite(name="dc2"))'


@pytest.mark.rules("P61", "G5", "G11")
async def test_ff07_collision_between_creates_names_both(lab: Pipeline) -> None:
    error = await plan_expecting_collision(lab, devices({"site": "dc1"}, {"site": "dc2"}), SITES, DEVICES)
    assert has_finding_with(error, R1_AT_DC1, R1_AT_DC2, "created by this plan", "not part of the key: site")


@pytest.mark.rules("P61", "P62", "G5", "G11")
@pytest.mark.parametrize("other", ["unchanged", "updated by this plan", "only at the destination"])
async def test_ff07_collision_with_existing_object_names_both(lab: Pipeline, other: str) -> None:
    lab.add("LabDevice", name="r1", site=add_sites(lab)["dc1"], notes="as it is")
    source_rows = {"unchanged": {"site": "dc1"}, "updated by this plan": {"site": "dc1", "notes": "new"}}
    # A single row with the key of an unmatched object would be an update of it.
    rows = [source_rows.get(other, {"site": "dc3"})]
    lab.add("LabSite", name="dc3", asset="dc3")
    error = await plan_expecting_collision(lab, devices(*rows, {"site": "dc2"}), SITES, DEVICES)
    assert has_finding_with(
        error, R1_AT_DC1, f"[{other}]", R1_AT_DC2, "[created by this plan]", "not part of the key: site"
    )


@pytest.mark.rules("P61", "G11")
async def test_ff07_continue_on_error_skips_colliding_create(lab: Pipeline) -> None:
    lab.add("LabDevice", name="r1", site=add_sites(lab)["dc1"])
    rows = devices({"site": "dc1"}, {"site": "dc2"}, {"site": "dc2", "name": "r2"})
    run = await lab.plan(rows, [SITES, DEVICES], continue_on_error=True)
    assert run.counts == {"create": 1, "update": 0, "remove": 0, "skip": 1, "none": 3}
    assert (await lab.apply(run)).exit_code is ExitCode.DONE
    assert lab.count("LabDevice") == 2


async def test_ff07_names_differing_in_case_do_not_collide(lab: Pipeline) -> None:
    await lab.converge(devices({"site": "dc1"}, {"site": "dc2", "name": "R1"}), [SITES, DEVICES])
    assert lab.count("LabDevice") == 2


SERIALS: dict[str, tuple[Rows, list[dict[str, Any]], list[tuple[str, str, str]], str]] = {
    "one kind": (
        {"servers": [{"id": n, "name": n, "serial": "S"} for n in "ab"]},
        [SERVERS],
        [],
        'LabServer(name="b")',
    ),
    "two kinds of one generic": (
        {"servers": [{"id": 1, "name": "a", "serial": "S"}], "routers": [{"id": 1, "name": "b", "serial": "S"}]},
        [SERVERS, ROUTERS],
        [],
        'LabRouter(name="b")',
    ),
    "an object of the sibling kind": (
        {"servers": [{"id": 1, "name": "a", "serial": "S"}], "routers": []},
        [SERVERS, ROUTERS],
        [("LabRouter", "there", "S")],
        'LabRouter(name="there")',
    ),
    "an object of an unmapped sibling kind": (
        {"servers": [{"id": 1, "name": "a", "serial": "S"}]},
        [SERVERS],
        [("LabRouter", "there", "S")],
        'LabRouter(name="there")',
    ),
    "null is a value too": (
        {"servers": [{"id": 1, "name": "a"}]},
        [SERVERS],
        [("LabServer", "there", "")],
        "null counts as a value",
    ),
}


@pytest.mark.rules("P61", "G11")
@pytest.mark.parametrize("case", SERIALS)
async def test_ff07_unique_attribute_collides_across_generic(lab: Pipeline, case: str) -> None:
    rows, mapping, existing, detail = SERIALS[case]
    for kind, name, serial in existing:
        lab.add(kind, name=name, serial=serial or None)
    error = await plan_expecting_collision(lab, rows, *mapping)
    assert has_finding_with(error, 'LabServer(name="a")', detail, "serial__value")


@pytest.mark.rules("P61", "G11")
async def test_ff07_unmapped_sibling_kind_can_collide(lab: Pipeline) -> None:
    lab.add("LabCabinet", name="c1", site=lab.add("LabSite", name="dc1"))
    error = await plan_expecting_collision(lab, {"racks": [{"id": 1, "name": "c1"}]}, RACKS)
    assert has_finding_with(error, "LabCabinet", "LabRack", "[only at the destination]")


@pytest.mark.rules("P61", "P70")
@pytest.mark.parametrize(
    "spellings",
    [("10.0.0.1", "10.0.0.1/32"), ("2001:DB8::1", "2001:db8:0::1/128"), ("10.0.0.1/24", "10.0.0.1/255.255.255.0")],
)
async def test_ff07_equivalent_addresses_collide(lab: Pipeline, spellings: tuple[str, str]) -> None:
    rows: Rows = {"hosts": [{"id": n, "address": address} for n, address in enumerate(spellings)]}
    error = await plan_expecting_collision(lab, rows, HOSTS)
    assert has_finding_with(error, *(f'"{spelling}"' for spelling in spellings), "id 0", "id 1")


def device(site: str, name: str = "r1", destination_id: str | None = None) -> PlannedOperation:
    identity = {"name": name, "site": {"identity": {"name": site}, "peer_kind": "LabSite"}}
    reference = one("site", "LabSite", name=site)
    if destination_id is None:
        return create("LabDevice", identity, {"name": name}, reference)
    return update("LabDevice", identity, {"name": name}, reference, destination_id=destination_id)


@pytest.mark.rules("P61", "P63", "P65", "G5", "G11")
@pytest.mark.parametrize("other", ["create", "update"])
async def test_ff07_admission_rejects_collision_before_first_write(lab: Pipeline, other: str) -> None:
    existing = lab.add("LabDevice", name="r1", site=add_sites(lab)["dc1"])
    before = lab.content()
    harmless = create("LabTag", {"name": "first"}, {"name": "first"})
    other_operation = device("dc1", destination_id=existing if other == "update" else None)
    outcome = await lab.apply(lab.hand_made(harmless, other_operation, device("dc2")))
    assert (outcome.ending, outcome.exit_code) == ("plan.refused", ExitCode.REFUSED)
    (finding,) = outcome.findings
    assert finding.code == "DestinationIdentityCollisionError"
    assert all(fragment in finding.found for fragment in (R1_AT_DC1, R1_AT_DC2, "not part of the key: site"))
    assert (lab.operation_events(), lab.mutations(), lab.content()) == ([], [], before)


@pytest.mark.rules("P61", "P70")
@pytest.mark.parametrize(
    ("first", "second"),
    [
        (create("LabHost", {"address": "10.0.0.1"}, {"address": "10.0.0.1"}), "10.0.0.1/32"),
        (create("LabHost", {"address": "2001:DB8::1"}, {"address": "2001:DB8::1"}), "2001:db8::1/128"),
    ],
    ids=repr,
)
async def test_ff07_admission_compares_normalised_keys(lab: Pipeline, first: PlannedOperation, second: str) -> None:
    other = create("LabHost", {"address": second}, {"address": second})
    outcome = await lab.apply(lab.hand_made(first, other))
    assert outcome.exit_code is ExitCode.REFUSED
    assert [finding.code for finding in outcome.findings] == ["DestinationIdentityCollisionError"]
    assert lab.mutations() == []
