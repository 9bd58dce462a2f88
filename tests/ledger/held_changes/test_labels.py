"""The title of a request and its buttons say what a decision would do."""

import pytest

from ledger.core.exit_codes import ExitCode
from ledger.events.loaded import PlannedChanges
from ledger.lifecycle.request_labels import label_plan, label_request
from ledger.plan.changes import join_records
from ledger.plan.holds import Hold, HoldCause
from ledger.plan.model import PlannedOperation, RemovedObject
from tests.support.harness.cli import SYNC
from tests.support.harness.installation import Installation
from tests.support.plans.operations import create, executed_delete, one

UPDATES = PlannedChanges(other_updates=2)


@pytest.mark.parametrize(
    ("cause", "changes", "approve", "reject"),
    [
        ("approval_rule", PlannedChanges(delete=54), "delete 54 objects", "keep the objects"),
        ("approval_rule", PlannedChanges(delete=1, edits=1), "delete 1 object, overwrite the edit", "change nothing"),
        ("approval_rule", PlannedChanges(forced=2), "take over 2 values", "keep the owners"),
        ("mass_delete", PlannedChanges(cleared={"serial_number": 5}), "clear 5 serial numbers", "keep the values"),
        (
            "mass_delete",
            PlannedChanges(unstated={"status": 5}),
            "release ownership of 5 status values",
            "keep ownership",
        ),
        ("source_changed", PlannedChanges(released=1), "release ownership of 1 object", "keep ownership"),
        ("similar_key", PlannedChanges(other_creates=1), "go ahead anyway: create 1 object", "create nothing"),
        (
            "reassigned_ids",
            UPDATES,
            "confirm the renames and apply the whole plan: update 2 objects",
            "rename nothing now, and let the next sync match these rows by key instead of by id",
        ),
        ("destination_changed", UPDATES, "repair Infrahub: update 2 objects", "keep the values"),
        ("branch_agnostic", UPDATES, "update 2 objects without a Proposed Change", "keep the values"),
    ],
)
def test_decisions_are_named_by_effect(cause: HoldCause, changes: PlannedChanges, approve: str, reject: str) -> None:
    labels = label_request(changes, [Hold(cause=cause, reason="it is doubtful")])
    assert (labels.approve, labels.reject) == (approve, reject)


@pytest.mark.parametrize(
    ("names", "title"), [(["sw1 to core1"], "Rename sw1 to core1 (and 4 related objects)"), ([], "Rename 5 objects")]
)
def test_title_counts_the_renames_that_it_does_not_name(names: list[str], title: str) -> None:
    hold = Hold(cause="reassigned_ids", reason="it looks like a rename", is_guess=True)
    changes = PlannedChanges(renamed=5, names={"renamed": names})
    assert label_request(changes, [hold]) == (title, "rename", "treat them as different objects")


def test_rejecting_a_known_rename_keeps_the_old_name() -> None:
    hold = Hold(cause="approval_rule", reason="it changes 1 object")
    assert label_request(PlannedChanges(renamed=1), [hold]).reject == "keep the old name"


@pytest.mark.parametrize(
    ("direct_deletes", "title"),
    [
        ({"Device": 17}, "Delete 17 objects"),
        ({"Device": 1}, "Delete 1 Device and 16 dependent objects"),
        ({"Device": 1, "Cable": 2}, "Delete 1 Device, 2 Cable and 14 dependent objects"),
        ({"Device": 1, "Cable": 2, "Rack": 1, "Site": 1}, "Delete 1 Device, 12 dependent objects and 4 other objects"),
        ({"Tag": 1, "Cable": 2, "Rack": 1, "Site": 1}, "Delete 5 objects and 12 dependent objects"),
    ],
)
def test_title_without_names_tells_objects_from_their_components(direct_deletes: dict[str, int], title: str) -> None:
    labels = label_request(PlannedChanges(delete=17, direct_deletes=direct_deletes), [])
    assert (labels.title, labels.approve) == (title, "delete 17 objects")


def test_title_does_not_claim_to_override_a_whole_rejection() -> None:
    hold = Hold(cause="approval_rule", reason="it deletes a cable that grace chose to keep", kept_by="grace")
    labels = label_request(PlannedChanges(delete=2), [hold])
    assert labels.title == "Delete 2 objects (includes objects that grace kept)"
    assert labels.approve == "delete 2 objects, including some that grace kept"


def test_delete_that_a_manual_edit_holds_is_rejected_by_keeping_the_object() -> None:
    hold = Hold(cause="manual_edit", reason="a person has entered a value")
    assert label_request(PlannedChanges(delete=1), [hold]).reject == "keep the object"


def delete(kind: str, name: str, *, ports: int = 0, key: str = "name") -> PlannedOperation:
    objects = [(kind, name), *(("Port", f"{name}:{number}") for number in range(ports))]
    cascade = [
        RemovedObject(id=name.encode().hex()[:32], kind=kind, identity={key: name}, values={}, links={}, secrets=[])
        for kind, name in objects
    ]
    return executed_delete(*cascade)


def port(device: str, name: str) -> PlannedOperation:
    identity = {"device": {"peer_kind": "Device", "identity": {"name": device}}, "name": name}
    return create("Port", identity, {"name": name}, one("device", "Device", name=device))


PORTS = [port("sw1", name) for name in "abcd"]
SWITCH = delete("Device", "sw1", ports=16)
SWITCHES = [delete("Device", f"sw{number}", ports=2) for number in range(1, 5)]
SITE = delete("Site", "Bergen", ports=20)  # It outweighs its switches.
CABLES = [delete("Cable", f"c{number}") for number in range(101)]
TAGS = [create("Tag", {"name": name}, {"name": name}) for name in "abcd"]


@pytest.mark.parametrize(
    ("operations", "title"),
    [
        ([SWITCH], "Delete sw1 and 16 dependent objects"),
        ([CABLES[0], SWITCH], "Delete sw1, c0 and 16 dependent objects"),
        (
            [*CABLES[:48], delete("Address", "10.0.0.1/24"), SWITCH],
            "Delete sw1, 10.0.0.1/24, 16 dependent objects and 48 other objects",
        ),
        ([SITE, *SWITCHES[:3]], "Delete sw1, sw2, sw3, Bergen and 26 dependent objects"),
        ([SITE, *SWITCHES, *CABLES[:2]], "Delete 4 Device, Bergen, 28 dependent objects and 2 other objects"),
        ([delete("Cable", "a <-> b")], "Delete 'a <-> b'"),
        (CABLES[:4], "Delete 4 objects"),
        ([*CABLES, SWITCH], "Delete 1 Device, 101 Cable and 16 dependent objects"),
        ([SWITCH, TAGS[0]], "Delete sw1 and 16 dependent objects; create a"),
        ([SWITCH, *TAGS], "Delete sw1 and 16 dependent objects; create 4 objects"),
        ([delete("Device", "a\x1b[2J\u202e\n")], r"Delete a\u001b[2J\u202e\u000a"),
        ([delete("Device", "x" * 200 + "-end")], f"Delete {'x' * 29}…{'x' * 26}-end"),
        (PORTS, "Create 4 objects on sw1"),
        ([*PORTS, create("Device", {"name": "sw1"}, {"name": "sw1"})], "Create 5 objects on sw1"),
        ([*PORTS, port("sw2", "a")], "Create 5 objects on sw1 and sw2"),
        ([port(f"sw{number}", "a") for number in range(4)], "Create 4 objects"),
        ([*PORTS, TAGS[0]], "Create 5 objects"),
        ([delete("Credential", "hunter2", key="password")], "Delete (sensitive)"),
    ],
)
def test_small_request_names_its_objects(operations: list[PlannedOperation], title: str) -> None:
    assert label_plan(join_records(operations, []), []).title == title


def name_cable(router_port: int, switch_port: int) -> str:
    return f"dmi01-akron-rtr01:GigabitEthernet0/1/{router_port} <-> dmi01-akron-sw01:GigabitEthernet1/0/{switch_port}"


def title_repatch(old: str, new: str) -> str:
    operations = [delete("Cable", old), create("Cable", {"name": new}, {"name": new})]
    return label_plan(join_records(operations, []), []).title


def test_long_names_keep_the_ends_in_which_they_differ() -> None:
    start = "dmi01-akron-rtr01:GigabitEthe…kron-sw01:GigabitEthernet1/0/"
    assert title_repatch(name_cable(1, 2), name_cable(1, 3)) == f"Delete {start}2; create {start}3"


def test_long_names_that_differ_in_the_middle_stay_whole() -> None:
    old, new = name_cable(1, 2), name_cable(5, 2)
    assert title_repatch(old, new) == f"Delete '{old}'; create {new}"


@pytest.mark.parametrize(
    ("rules", "suffix"),
    [
        (["Port.status", "Device.status"], "(protected field: status)"),
        (["Port.status", "Port.mtu"], "(protected fields: mtu, status)"),
        (["Port.status", "Port.mtu", "Port.lag"], "(3 protected fields)"),
    ],
)
def test_title_names_the_protected_fields(rules: list[str], suffix: str) -> None:
    holds = [Hold(cause="approval_rule", reason="a rule applies", rule=rule) for rule in rules]
    assert label_request(UPDATES, holds).title == f"Update 2 objects {suffix}"


@pytest.mark.slow
@pytest.mark.parametrize(("cells", "effect"), [({"description": None}, "clear"), ({}, "release ownership of")])
def test_request_names_the_values_that_are_lost(site: Installation, cells: dict[str, None], effect: str) -> None:
    site.write("abcdef")
    site.cli.expect(ExitCode.DONE, *SYNC)
    site.cli.source(*({"name": name, **cells} for name in "abcde"), {"name": "f", "description": "old"})
    if not cells:  # The field leaves the mapping.
        config = site.cli.folder / "config.yml"
        config.write_text("".join(line for line in config.read_text().splitlines(True) if "description" not in line))
    values = "5 descriptions" if cells else "6 descriptions"
    run = site.cli.read(ExitCode.APPROVAL_MISSING, *SYNC)["held_run"]
    assert run["title"] == f"tags: {effect.capitalize()} {values}"
    assert f"{effect.capitalize()} {values}" in site.cli.expect(ExitCode.DONE, "status")
    assert f"(to {effect} {values})" in site.cli.expect(ExitCode.DONE, "show", run["run_id"])
