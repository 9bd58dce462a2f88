"""What a source has supplied and no longer mentions stays, until a new value or a supplier's blank ends it."""

from dataclasses import replace
from typing import Any

import pytest

from ledger.core.exit_codes import ExitCode
from ledger.events.bodies.policy import Precedence
from ledger.ownership.rules import ObjectOwnership
from ledger.ownership.transfers import retract_claim, transfer_claim
from ledger.ownership.unconfirmed import collect_unconfirmed
from ledger.plan.claims import Claim, hash_value, merge_claims
from ledger.plan.errors import OwnershipConflictError
from producers.planner.result import Plan
from tests.support.harness.lab import Inventory, Lab, is_settled

BLANK: dict[str, Any] = {"note": "", "place": None, "tags": []}
FILLED: dict[str, Any] = {"note": "F1", "place": "ams", "tags": ["leased"]}
KEPT = ("F1", {"ams"}, {"leased"})
CLEARED: tuple[None, set[str], set[str]] = (None, set(), set())
ENRICHES: dict[str, Any] = {"entries": {"Host": {"update_only": True}}}


def build_inventory(**hosts: dict[str, Any]) -> Inventory:
    return {"Campus": {"ams": {}, "fra": {}}, "Tag": {"core": {}, "leased": {}}, "Host": hosts}


async def sync_netbox(lab: Lab, row: dict[str, Any] = BLANK, **options: Any) -> Plan:
    return await lab.sync("netbox", build_inventory(sw1=row, sw2=BLANK), **options)


async def sync_sheet(lab: Lab, row: dict[str, Any] | None, name: str = "sheet", **options: Any) -> Plan:
    """Sync a sheet that has ``row`` for sw1, if any. Its row for sw2 keeps all fields in the mapping."""
    rows = {"sw2": BLANK} if row is None else {"sw1": row, "sw2": BLANK}
    return await lab.sync(name, build_inventory(**rows), **(ENRICHES | options))


async def fall_silent(lab: Lab, **options: Any) -> Plan:
    await sync_netbox(lab)
    await sync_sheet(lab, FILLED, **options)
    return await sync_sheet(lab, None, **options)


def read_host(lab: Lab) -> tuple[Any, set[str], set[str]]:
    return lab.find("sw1").values["note"], lab.get_peers("sw1", "place"), lab.get_peers("sw1", "tags")


@pytest.mark.slow
@pytest.mark.parametrize("row", [None, {}], ids=["missing row", "missing columns"])
@pytest.mark.parametrize("entries", [ENRICHES["entries"], {}], ids=["update_only", "ordinary"])
async def test_unconfirmed_values_stay_until_their_supplier_returns_with_blanks(
    lab: Lab, row: dict[str, Any] | None, entries: dict[str, Any]
) -> None:
    await sync_netbox(lab)
    await sync_sheet(lab, FILLED, entries=entries)
    await sync_sheet(lab, row, entries=entries)

    assert is_settled(await sync_netbox(lab))
    assert read_host(lab) == KEPT
    assert await lab.list_drift() == []

    await sync_sheet(lab, BLANK, entries=entries)
    assert read_host(lab) == CLEARED
    assert (await lab.get_state("sw1")).collect_unstated() == {}


@pytest.mark.slow
async def test_adopted_values_stay_even_against_precedence(lab: Lab) -> None:
    lab.pipeline.precedence = Precedence(sources=["netbox", "sheet"])
    await sync_netbox(lab)
    lab.edit("sw1", note="F1", place=lab.find("ams").id, tags=[lab.find("leased").id])
    assert (await sync_sheet(lab, FILLED)).counts["update"] == 0
    await sync_sheet(lab, None)

    await sync_netbox(lab, force_conflicts=True)

    assert read_host(lab) == KEPT


@pytest.mark.slow
async def test_another_source_replaces_unconfirmed_values_and_can_then_clear_its_own(lab: Lab) -> None:
    await fall_silent(lab)

    await sync_netbox(lab, {"note": "N1", "place": "fra", "tags": ["core"]})
    assert read_host(lab) == ("N1", {"fra"}, {"core", "leased"})

    await sync_netbox(lab)
    assert read_host(lab) == (None, set(), {"leased"})


@pytest.mark.slow
async def test_lists_at_the_other_end_keep_an_unconfirmed_link_but_can_move_it(lab: Lab) -> None:
    def list_hosts(*, in_fra: list[str]) -> Inventory:
        campuses: dict[str, dict[str, Any]] = {"ams": {"hosts": []}, "fra": {"hosts": in_fra}}
        return {"Campus": campuses, "Tag": {"core": {"hosts": []}, "leased": {"hosts": []}}, "Host": {"sw1": {}}}

    await fall_silent(lab)

    await lab.sync("cmdb", list_hosts(in_fra=[]))
    assert read_host(lab) == KEPT

    await lab.sync("cmdb", list_hosts(in_fra=["sw1"]))
    assert read_host(lab) == ("F1", {"fra"}, {"leased"})


@pytest.mark.slow
async def test_blank_takes_a_value_back_only_once(lab: Lab) -> None:
    await sync_netbox(lab, FILLED)
    await sync_sheet(lab, FILLED)
    await sync_netbox(lab)
    await sync_sheet(lab, None)

    assert is_settled(await sync_netbox(lab))
    assert read_host(lab) == KEPT


async def test_value_that_has_lost_does_not_win_in_a_gap(lab: Lab) -> None:
    mistyped = BLANK | {"note": "TYPO", "place": "fra"}
    await sync_netbox(lab)
    await sync_sheet(lab, FILLED)
    await sync_netbox(lab, mistyped)
    await sync_sheet(lab, None)

    assert (await sync_netbox(lab, mistyped)).conflicts["open"] == 2
    assert read_host(lab) == KEPT
    assert await lab.list_drift(unconfirmed=True) == [("sw1", "note"), ("sw1", "place"), ("sw1", "tags")]


@pytest.mark.slow
async def test_writer_refuses_a_replacement_once_the_owner_is_back(lab: Lab) -> None:
    await fall_silent(lab)
    run = await lab.plan("netbox", build_inventory(sw1=BLANK | {"note": "N1"}, sw2=BLANK))
    await sync_sheet(lab, FILLED)

    assert await lab.apply(run) is ExitCode.STALE
    assert read_host(lab) == KEPT


@pytest.mark.long
@pytest.mark.slow
async def test_list_at_the_other_end_takes_back_a_link_of_a_silent_owner(lab: Lab) -> None:
    def list_hosts(*hosts: str) -> Inventory:
        return {"Campus": {"ams": {"hosts": hosts}}, "Tag": {"leased": {"hosts": hosts}}, "Host": {"sw1": {}}}

    await fall_silent(lab)
    await lab.sync("cmdb", list_hosts("sw1"))

    await lab.sync("cmdb", list_hosts())

    assert read_host(lab) == ("F1", set(), set())
    assert await lab.list_drift() == []
    assert await lab.list_drift(unconfirmed=True) == [("sw1", "note")]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("netbox", "sheet", "expected"),
    [("overwrite", "overwrite", None), ("keep", "overwrite", "mine"), ("overwrite", "keep", "mine")],
)
async def test_edit_of_an_unconfirmed_value_is_a_manual_edit(
    lab: Lab, netbox: str, sheet: str, expected: str | None
) -> None:
    await fall_silent(lab, config={"on_drift": sheet})
    lab.edit("sw1", note="mine", place=lab.find("fra").id)

    run = await sync_netbox(lab, config={"on_drift": netbox})

    assert run.held is None
    assert read_host(lab) == (expected, {"fra"} if expected else set(), {"leased"})


@pytest.mark.slow
async def test_unconfirmed_values_that_a_person_removes_are_forgotten_under_overwrite(lab: Lab) -> None:
    await sync_netbox(lab)
    await sync_sheet(lab, FILLED | {"tags": ["core", "leased"]}, config={"on_drift": "overwrite"})
    await sync_sheet(lab, None, config={"on_drift": "overwrite"})
    lab.edit("sw1", note=None, place=None, tags=[lab.find("leased").id])

    await sync_netbox(lab, config={"on_drift": "keep"})

    assert (await lab.get_state("sw1")).collect_unstated() == {"sheet": Claim(peers={"tags": [lab.find("leased").id]})}
    assert await lab.list_drift() == []


@pytest.mark.slow
async def test_row_that_returns_asks_before_it_restores_a_removed_value(lab: Lab) -> None:
    await fall_silent(lab)
    lab.edit("sw1", note=None)
    await sync_netbox(lab)
    assert await lab.list_drift() == [("sw1", "note")]

    run = await lab.plan("sheet", build_inventory(sw1=FILLED, sw2=BLANK), **ENRICHES)

    assert [hold.cause for hold in (run.held or run).holds] == ["manual_edit"]


@pytest.mark.slow
async def test_kept_removal_outlasts_a_gap_and_ends_when_its_source_agrees(lab: Lab) -> None:
    keeps = {"on_drift": "keep"}
    row = FILLED | {"tags": ["core", "leased"]}
    await sync_netbox(lab)
    await sync_sheet(lab, row, config=keeps)
    lab.edit("sw1", note=None, place=None, tags=[lab.find("core").id])
    await sync_sheet(lab, None, config=keeps)
    await sync_netbox(lab)

    await sync_sheet(lab, row, config=keeps)
    assert read_host(lab) == (None, set(), {"core"})

    await sync_sheet(lab, BLANK, config=keeps)
    assert (await lab.get_state("sw1")).collect_unstated() == {}
    assert await lab.list_drift() == []


@pytest.mark.slow
async def test_pass_names_three_objects_whose_values_it_stops_stating(lab: Lab) -> None:
    hosts = {f"sw{number}": {"note": "F"} for number in range(1, 10)}
    await lab.sync("netbox", {"Host": {name: {"note": ""} for name in hosts}})
    await lab.sync("sheet", {"Host": hosts}, **ENRICHES)
    remaining = {name: row for name, row in hosts.items() if name > "sw4"}

    run = await lab.sync("sheet", {"Host": remaining | {"sw9": {"note": "G"}}}, **ENRICHES)

    (warning,) = run.warnings
    for phrase in ("'sheet' has stopped supplying 4 values", "'sw1' keeps its current note", "'sw3'", "1 more object"):
        assert phrase in warning
    assert not (await lab.sync("sheet", {"Host": remaining | {"sw9": {"note": ""}}}, **ENRICHES)).warnings


@pytest.mark.slow
async def test_list_that_loses_a_member_to_its_other_end_is_not_said_to_stay(lab: Lab) -> None:
    await lab.sync("netbox", {"Tag": {"core": {}, "leased": {}}, "Host": {"sw1": {}, "sw2": {}}})
    entries = {"Host": {"update_only": True}, "Tag": {"update_only": True}}
    sw1, sw2 = {"note": "F", "tags": ["core", "leased"]}, {"note": "", "tags": []}
    await lab.sync("sheet", {"Tag": {"leased": {}}, "Host": {"sw1": sw1, "sw2": sw2}}, entries=entries)

    run = await lab.sync("sheet", {"Tag": {"leased": {"hosts": []}}, "Host": {"sw2": sw2}}, entries=entries)

    assert read_host(lab) == ("F", set(), {"core"})
    (warning,) = run.warnings
    assert "'sw1' keeps its current note." in warning
    assert "tags" not in warning


@pytest.mark.slow
async def test_release_that_is_held_is_not_announced(lab: Lab) -> None:
    hosts = {f"sw{number}": {"note": "F"} for number in range(6)}
    await lab.sync("sheet", {"Host": hosts})

    run = await lab.plan("sheet", {"Host": {name: {} for name in hosts}})

    assert [hold.field for hold in (run.held or run).manifest.holds or ()] == ["note"]
    assert not run.warnings


@pytest.mark.slow
@pytest.mark.parametrize("field", BLANK)
async def test_writer_refuses_to_clear_an_unconfirmed_value(lab: Lab, field: str) -> None:
    await fall_silent(lab)
    recorded = await lab.read_ownership()
    unaware = dict(recorded.objects)
    retract_claim(unaware[lab.find("sw1").id], "sheet", Precedence())
    run = await lab.plan(
        "netbox", build_inventory(sw1={field: BLANK[field]}, sw2={}), ownership=replace(recorded, objects=unaware)
    )

    assert await lab.apply(run) is ExitCode.STALE
    assert OwnershipConflictError.code in str(lab.pipeline.body("plan.refused"))


@pytest.fixture(params=["silent", "released"])
def state(request: pytest.FixtureRequest) -> ObjectOwnership:
    state = ObjectOwnership(kind="LabHost")
    claim = Claim(update_only=True, values={"note": "F1"}, peers={"tags": ["t"]})
    state.set_claim("sheet", claim, Precedence())
    state.set_claim("sheet", claim.with_unstated(claim.all_fields) if request.param == "silent" else None, Precedence())
    return state


def test_unconfirmed_values_follow_a_renamed_source_and_a_renamed_field(state: ObjectOwnership) -> None:
    transfer_claim(state, "sheet", "assets")
    state.rename_fields({"note": "serial"})

    assert collect_unconfirmed(state) == {"assets": Claim(values={"serial": "F1"}, peers={"tags": ["t"]})}
    assert not state.is_empty


def test_retired_source_has_no_unconfirmed_values(state: ObjectOwnership) -> None:
    retract_claim(state, "sheet", Precedence())

    assert state.is_empty


def test_unconfirmed_link_ends_with_its_peer(state: ObjectOwnership) -> None:
    state.unlink({"t"}, Precedence())

    assert collect_unconfirmed(state) == {"sheet": Claim(values={"note": "F1"})}


def test_merge_keeps_the_silence_and_the_new_values_of_both_sides() -> None:
    base = Claim(update_only=True, row_keys=["sw1"], values={"note": "F1", "mtu": 1500})
    changed = base.model_copy(update={"values": {"note": "F2", "mtu": 1500}})

    merged = merge_claims(base=base, preferred=changed, other=base.with_unstated(["note", "mtu"]))

    assert merged == changed.with_unstated(["mtu"])


def test_merge_that_leaves_only_hashes_blocks_no_delete() -> None:
    base = Claim(update_only=True, row_keys=["sw1"], values={"note": "typo", "mtu": 1500})
    remembered = Claim(update_only=True, unmapped={"note": hash_value("typo")})

    assert merge_claims(base=base, preferred=remembered, other=base.omit(["mtu"])) == remembered


@pytest.mark.parametrize("update_only", [False, True])
def test_hashes_outlast_the_last_link_of_a_claim_and_block_no_delete(update_only: bool) -> None:
    state = ObjectOwnership(kind="LabHost")
    claim = Claim(update_only=update_only, links={"place": "ams"}, unmapped={"note": hash_value("typo")})
    state.set_claim("git", claim, Precedence())

    state.unlink(["ams"], Precedence())

    assert (state.claims["git"].unmapped, state.sources_blocking_delete) == (claim.unmapped, [])
