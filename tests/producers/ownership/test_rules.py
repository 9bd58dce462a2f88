"""The rules that decide who owns a field."""

import doctest

import pytest

from ledger.events.bodies.policy import Precedence
from ledger.ownership import rules
from ledger.ownership.reverts import restore_owners
from ledger.ownership.rules import Conflict, ObjectOwnership, WriteVerdict
from ledger.ownership.transfers import transfer_claim
from ledger.plan.claims import Claim, Restoration

NO_PRECEDENCE = Precedence()


def claim_note(note: str) -> Claim:
    return Claim(identity={"name": "sw1"}, values={"note": note})


def build_device(**notes: str) -> ObjectOwnership:
    device = ObjectOwnership(kind="Device")
    for source, note in notes.items():
        device.set_claim(source, claim_note(note), NO_PRECEDENCE)
    return device


def test_first_source_owns_field_and_only_different_values_conflict() -> None:
    device = build_device(netbox="core", cmdb="edge", files="core")
    assert list(device.iter_conflicts()) == [Conflict("note", "netbox", "core", "cmdb", "edge")]
    assert device.decide_write("cmdb", "note", "edge", NO_PRECEDENCE) == WriteVerdict(False, "open")
    assert device.decide_write("files", "note", "core", NO_PRECEDENCE) == WriteVerdict(True)


def test_most_specific_precedence_decides() -> None:
    device = build_device(netbox="core")
    by_kind = Precedence(sources=["netbox"], kinds={"Device": ["cmdb"]})
    by_field = Precedence(kinds={"Device": ["cmdb"]}, fields={"Device.note": ["netbox"]})
    assert device.decide_write("cmdb", "note", "edge", by_kind) == WriteVerdict(True, "prevails")
    assert device.decide_write("cmdb", "note", "edge", by_field) == WriteVerdict(False, "overruled")


def test_null_clears_only_value_that_no_other_source_asserts() -> None:
    assert build_device(netbox="core").decide_write("netbox", "note", None, NO_PRECEDENCE) == WriteVerdict(True)
    assert build_device(netbox="core", cmdb="core").decide_write("netbox", "note", None, NO_PRECEDENCE) == WriteVerdict(
        False
    )
    assert build_device(netbox="core").decide_write("cmdb", "note", None, Precedence(sources=["cmdb"])) == WriteVerdict(
        False
    )


def test_force_wins_open_conflict_but_not_against_precedence() -> None:
    device = build_device(netbox="core")
    assert device.decide_write("cmdb", "note", "edge", NO_PRECEDENCE, force=True) == WriteVerdict(True, "forced")
    assert not device.decide_write("cmdb", "note", "edge", Precedence(sources=["netbox"]), force=True).may_write


def test_claim_of_a_null_can_be_released_after_its_field_has_lost_its_owner() -> None:
    device = build_device(netbox="core")
    device.set_claim("cmdb", Claim(values={"note": None}), NO_PRECEDENCE)
    device.set_claim("netbox", None, NO_PRECEDENCE)
    device.set_claim("cmdb", None, NO_PRECEDENCE)
    assert (device.claims, device.owners) == ({}, {})


def test_forced_claim_takes_field_over() -> None:
    device = build_device(netbox="core")
    device.set_claim("cmdb", claim_note("edge"), NO_PRECEDENCE, forced=["note"])
    assert device.owners == {"note": "cmdb"}


def test_released_field_passes_to_source_that_agrees() -> None:
    device = build_device(netbox="core", cmdb="edge", files="core")
    device.set_claim("netbox", None, NO_PRECEDENCE)
    assert (device.owners, device.orphan_of) == ({"note": "files"}, None)


def test_baseline_stays_when_a_field_passes_on_before_it_is_written() -> None:
    device = build_device(netbox="core", cmdb="edge", files="edge")
    device.set_claim("netbox", None, NO_PRECEDENCE)
    device.set_claim("cmdb", None, NO_PRECEDENCE)
    assert (device.owners, device.get_baseline().values) == ({"note": "files"}, {"note": "core"})


def test_write_takes_over_only_the_fields_that_it_wrote() -> None:
    device = build_device(netbox="core", cmdb="edge")
    device.claim_write("cmdb", Claim(values={"serial": "1"}), ["serial"], Precedence(sources=["cmdb"]))
    assert device.owners == {"note": "netbox", "serial": "cmdb"}


def test_former_identity_follows_a_renamed_field() -> None:
    device = build_device(netbox="core")
    device.set_claim("netbox", Claim(identity={"name": "sw2"}), NO_PRECEDENCE)
    device.rename_fields({"name": "hostname"})
    assert device.former_identities == [{"hostname": "sw1"}]


def test_object_becomes_orphan_of_its_last_claimant() -> None:
    device = build_device(netbox="core", cmdb="edge")
    device.set_claim("netbox", None, NO_PRECEDENCE)
    device.set_claim("cmdb", None, NO_PRECEDENCE)
    assert (device.owners, device.orphan_of) == ({}, "cmdb")


@pytest.mark.parametrize("value", ["edge", "core"])
def test_restoration_takes_neither_field_nor_existing_object(value: str) -> None:
    device = build_device(netbox="core", cmdb=value)
    restore_owners(device, "cmdb", Restoration(owners={"note": "cmdb"}, created_by="cmdb"), is_new=False)
    assert (device.owners, device.created_by) == ({"note": "netbox"}, None)


def test_transfer_to_a_source_with_another_value_keeps_the_baseline() -> None:
    device = build_device(netbox="core", cmdb="edge")
    transfer_claim(device, "netbox", "cmdb")
    assert (device.get_value("note"), device.get_baseline().values) == ("edge", {"note": "core"})


def test_worked_example_gives_the_results_that_it_shows() -> None:
    results = doctest.testmod(rules)
    assert results.attempted > 0
    assert results.failed == 0
