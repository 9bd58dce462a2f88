"""With default settings, a sync destroys nothing that a person has entered, and asks only if it wants to."""

from typing import Any

import pytest

from ledger import Application, PlanOptions, Policy
from ledger.app.context import Context
from ledger.app.sync.passes import SyncResult
from ledger.app.sync.status import get_sync
from ledger.core.exit_codes import ExitCode
from scripts.servers.sandbox.faults import FaultAnswer, FaultRule
from tests.support.harness.cli import CommandLine, run_main
from tests.support.harness.network import CABLE, PRUNE, Network, cli, get_request, net
from tests.support.plans.planning import mapped

__all__ = ["cli", "net"]
pytestmark = pytest.mark.slow


def edit(net: Network, node: str, **fields: Any) -> None:
    net.cli.sandbox.store.update(net.find(node), fields, branch="main")


def create(net: Network, kind: str, name: str, **fields: Any) -> str:
    return net.cli.sandbox.store.create(kind, {"name": name, **fields}, branch="main")


def list_causes(result: SyncResult) -> list[str]:
    held = result.plan.held_part
    return [] if held is None else [hold.cause for hold in held.holds]


def answer(net: Network, typed: str, *options: str) -> int:
    """Sync at a terminal, and return the exit code."""
    command = ("sync", "--config-file", str(net.write()), *options)
    return run_main(command, cwd=net.cli.folder, env=net.cli.environment, stdin=typed, terminal=True).returncode


@pytest.fixture
def unsynced(app: Application, context: Context, cli: CommandLine) -> Network:
    """Return a source that has never synced, although Infrahub already has two of its switches."""
    network = Network(app, context, cli)
    for name in ("sw1", "sw2"):
        create(network, "LabDevice", name, note="mine")
        network.rows[name]["note"] = "theirs"
    return network


# Edits that wait


@pytest.mark.main_scenario
async def test_edit_and_deletion_wait_while_other_rows_arrive(net: Network) -> None:
    net.rows["sw1"]["note"] = "active"
    await net.sync()
    edit(net, "sw1", note="offline")
    net.cli.sandbox.store.delete(net.find("spare"), branch="main")
    net.rows["sw4"]["note"] = "moved"

    result = await net.sync()

    assert list_causes(result) == ["manual_edit"]
    assert net.read()["sw1"]["note"] == "offline"
    assert "spare" not in net.read()
    assert net.read()["sw4"]["note"] == "moved"


@pytest.mark.parametrize("fields", [{"note": None}, {"tags": []}, {"name": "mine"}], ids=["cleared", "list", "renamed"])
async def test_removed_value_or_new_name_waits_until_it_is_overwritten(net: Network, fields: dict[str, Any]) -> None:
    net.rows["sw1"]["note"] = "active"
    await net.sync()
    synced = net.read()
    edit(net, "sw1", **fields)
    edited = net.read()

    request = await net.sync()
    assert list_causes(request) == ["manual_edit"]
    assert net.read() == edited

    await net.approve(request)
    assert net.read() == synced


async def test_cable_that_was_moved_by_hand_waits_as_a_whole(net: Network) -> None:
    net.port_links.append(mapped("cable", reference="LabCable") | {"reference_by": "id"})
    for name in ("sw1", "sw2", "sw3", "sw4", "sw5"):
        net.rows[f"{name}:1"]["cable"] = "c1" if name in ("sw1", "sw2") else None
    await net.sync()
    edit(net, CABLE, ends=[net.find("sw1:1"), net.find("sw3:1")])

    request = await net.sync()

    assert list_causes(request) == ["manual_edit"]
    assert net.read()[CABLE]["ends"] == ["sw1:1", "sw3:1"]


async def test_request_ends_when_the_source_agrees(net: Network) -> None:
    net.rows["sw1"]["note"] = "theirs"
    edit(net, "sw1", note="mine")
    assert list_causes(await net.sync()) == ["manual_edit"]

    net.rows["sw1"]["note"] = "mine"
    await net.sync()

    assert (await get_sync(net.context, "net")).state == "in_sync"


# Blanks


async def test_added_tag_and_link_stay_without_a_question(net: Network) -> None:
    net.rows["ip"]["port"] = None
    await net.sync()
    edit(net, "sw1", tags=[net.find("old"), net.find("spare")])
    edit(net, "ip", port=net.find("sw2:1"))
    net.rows["sw1"] |= {"tags": ["new"], "note": "moved"}

    result = await net.sync()

    assert result.exit_code is ExitCode.DONE
    assert net.read()["sw1"]["tags"] == ["new", "spare"]
    assert net.read()["sw1"]["note"] == "moved"
    assert net.read()["ip"]["port"] == ["sw2:1"]
    status = await get_sync(net.context, "net")
    assert status.state == "in_sync"
    assert status.kept_edits == 2


async def test_source_that_clears_its_value_leaves_the_replacement_of_a_person(net: Network) -> None:
    net.rows["ip"]["note"] = "theirs"
    await net.sync()
    edit(net, "ip", note="mine", port=net.find("sw2:1"))
    net.rows["ip"] |= {"note": None, "port": None}

    for _ in range(2):
        assert (await net.sync()).exit_code is ExitCode.DONE
        assert net.read()["ip"]["note"] == "mine"
        assert net.read()["ip"]["port"] == ["sw2:1"]

    net.rows["ip"]["note"] = "theirs"
    assert list_causes(await net.sync()) == ["manual_edit"]


async def test_link_that_is_blank_on_both_mapped_ends_stays_without_a_question(net: Network) -> None:
    net.add_racks("sw1", lists_devices=True)
    net.device_links.append(mapped("rack", reference="LabRack"))
    net.rows["sw2"]["rack"] = None
    await net.sync()
    edit(net, "sw2", rack=net.find("r1"))

    assert (await net.sync()).exit_code is ExitCode.DONE
    assert net.read()["r1"]["devices"] == ["sw1", "sw2"]


# Adoption


@pytest.mark.long
async def test_first_sync_asks_about_values_and_erases_nothing(unsynced: Network) -> None:
    net = unsynced
    edit(net, "sw2", tags=[create(net, "LabTag", "on-loan")])
    net.rows["sw2"]["note"] = None

    request = await net.sync()
    assert list_causes(request) == ["manual_edit"]
    assert net.read()["sw1"]["note"] == "mine"

    await net.approve(request)
    assert (await net.sync()).exit_code is ExitCode.DONE
    assert net.read()["sw1"]["note"] == "theirs"
    assert net.read()["sw2"]["note"] == "mine"
    assert net.read()["sw2"]["tags"] == ["old", "on-loan"]

    net.rows["sw2"]["note"] = "later"
    assert list_causes(await net.sync()) == ["manual_edit"]


async def test_trial_with_one_object_answers_only_for_that_object(unsynced: Network) -> None:
    assert (await unsynced.sync(PlanOptions(only=("sw1",), overwrite_edits=True))).exit_code is ExitCode.DONE
    assert list_causes(await unsynced.sync()) == ["manual_edit"]
    assert unsynced.read()["sw2"]["note"] == "mine"


async def test_answer_in_advance_can_be_repeated_after_a_failed_run(unsynced: Network) -> None:
    net = unsynced
    net.cli.sandbox.faults.add(FaultRule(kind="LabDevice", answer=FaultAnswer.INVALID_VALUE))
    assert (await net.sync(PlanOptions(overwrite_edits=True))).exit_code is not ExitCode.DONE
    assert "old" in net.read()

    assert (await net.sync(PlanOptions(overwrite_edits=True))).exit_code is ExitCode.DONE
    assert net.read()["sw2"]["note"] == "theirs"


async def test_held_part_of_a_first_sync_is_not_requested_again(unsynced: Network) -> None:
    net = unsynced
    net.cli.declare("require_approval = { kinds = ['LabDevice'] }")
    first = net.run_command(ExitCode.APPROVAL_MISSING)
    assert "old" in net.read()

    second = net.run_command(ExitCode.APPROVAL_MISSING)

    assert second["held_run"]["run_id"] == first["held_run"]["run_id"]


@pytest.mark.parametrize("policy", ["hold", "keep"])
async def test_later_sync_asks_only_about_differing_values_of_objects_made_by_hand(net: Network, policy: str) -> None:
    net.config["on_drift"] = policy
    for name, note in {"differs": "mine", "agrees": "theirs", "empty": None}.items():
        create(net, "LabDevice", name, note=note, tags=[net.find("spare")])
        net.add("devices", name, note="theirs", tags=["new"])

    request = await net.sync()
    assert request.held_run is not None
    assert request.held_run.request_labels.title == "Overwrite the manual edit of differs; update differs"
    assert net.read()["empty"]["note"] == "theirs"

    await net.reject(request)
    assert (await net.sync()).exit_code is ExitCode.DONE
    assert net.read()["differs"]["note"] == "mine"
    assert net.read()["differs"]["tags"] == ["new", "spare"]


async def test_later_sync_asks_before_it_moves_a_link_of_an_object_made_by_hand(net: Network) -> None:
    create(net, "LabAddress", "ip2", port=net.find("sw3:1"))
    net.add("addresses", "ip2", port="sw4:1")
    assert list_causes(await net.sync()) == ["manual_edit"]


@pytest.mark.long
@pytest.mark.parametrize(
    ("note", "causes"), [(None, []), ("theirs", ["manual_edit", "reverted_change"])], ids=["blank", "value"]
)
async def test_value_that_a_revert_has_restored_is_protected(net: Network, note: str | None, causes: list[str]) -> None:
    create(net, "LabDevice", "sw6", note="mine")
    net.add("devices", "sw6", note="theirs", tags=[])
    request = await net.sync()
    await net.approve(request)
    revert = await net.app.revert(get_request(request))
    await net.app.apply(revert.run, expected_checksum=revert.plan_checksum)
    net.rows["sw6"]["note"] = note

    assert list_causes(await net.sync()) == causes
    assert net.read()["sw6"]["note"] == "mine"


# The question at a terminal


@pytest.mark.parametrize(
    ("typed", "exit_code", "note", "tags"),
    [
        ("overwrite\n", ExitCode.DONE, "theirs", ["new"]),
        ("keep\ny\n", ExitCode.DONE, "mine", ["new"]),
        ("later\n", ExitCode.APPROVAL_MISSING, "mine", ["old"]),
        ("y\nyes\n", ExitCode.APPROVAL_MISSING, "mine", ["old"]),
    ],
    ids=["overwrite", "keep", "later", "no valid answer"],
)
async def test_person_decides_on_the_spot(net: Network, typed: str, exit_code: int, note: str, tags: list[str]) -> None:
    edit(net, "sw1", note="mine")
    net.rows["sw1"] |= {"note": "theirs", "tags": ["new"]}

    assert answer(net, typed) == exit_code
    assert net.read()["sw1"]["note"] == note
    assert net.read()["sw1"]["tags"] == tags
    assert ((await get_sync(net.context, "net")).state == "in_sync") == (exit_code == ExitCode.DONE)


async def test_yes_leaves_the_question_for_the_next_sync_at_a_terminal(net: Network) -> None:
    edit(net, "sw1", note="mine")
    net.rows["sw1"]["note"] = "theirs"

    assert answer(net, "overwrite\n", "--yes") == ExitCode.APPROVAL_MISSING
    assert answer(net, "k\ny\n") == ExitCode.DONE
    assert answer(net, "", "--yes") == ExitCode.DONE
    assert net.read()["sw1"]["note"] == "mine"


async def test_edit_that_an_approval_rule_holds_is_not_decided_on_the_spot(net: Network) -> None:
    net.cli.declare("require_approval = { kinds = ['LabDevice'] }")
    edit(net, "sw1", note="mine")
    net.rows["sw1"]["note"] = "theirs"

    assert answer(net, "y\noverwrite\n") == ExitCode.APPROVAL_MISSING
    assert net.read()["sw1"]["note"] == "mine"


# Proposed Changes


@pytest.mark.long
@pytest.mark.parametrize(("typed", "note"), [("overwrite\n", "theirs"), ("keep\ny\n", "mine")])
async def test_edit_is_decided_before_it_is_proposed(net: Network, typed: str, note: str) -> None:
    proposals = net.cli.sandbox.store.proposed_changes
    edit(net, "sw1", note="mine")
    net.rows["sw1"] |= {"note": "theirs", "tags": ["new"]}
    assert answer(net, "", "--yes", "--propose") == ExitCode.APPROVAL_MISSING
    assert proposals.items == []

    assert answer(net, typed, "--propose") == ExitCode.DONE
    assert net.read()["sw1"]["note"] == "mine"
    (proposal,) = proposals.items
    proposals.merge(proposal.id)

    result = await net.app.sync(net.write(), PRUNE, policy=Policy(deliver="proposed_change"))
    assert result.exit_code is ExitCode.DONE
    assert len(proposals.items) == 1
    assert net.read()["sw1"]["note"] == note
    assert net.read()["sw1"]["tags"] == ["new"]


@pytest.mark.long
async def test_proposal_that_was_answered_in_advance_is_closed_by_a_later_edit(unsynced: Network) -> None:
    net = unsynced
    assert answer(net, "", "--yes", "--propose", "--overwrite-edits") == ExitCode.DONE
    edit(net, "sw1", note="mine again")
    answer(net, "", "--yes", "--propose")

    proposals = net.cli.sandbox.store.proposed_changes
    outdated, current = proposals.items
    assert outdated.state == "closed"
    proposals.merge(current.id)
    assert net.read()["sw1"]["note"] == "mine again"


@pytest.mark.long
async def test_answer_in_advance_lasts_until_the_merge_of_its_proposal(unsynced: Network) -> None:
    net, proposals = unsynced, unsynced.cli.sandbox.store.proposed_changes
    assert answer(net, "", "--yes", "--propose", "--overwrite-edits") == ExitCode.DONE
    assert answer(net, "", "--yes", "--propose") == ExitCode.DONE
    proposals.merge(proposals.items[0].id)
    assert net.read()["sw1"]["note"] == "theirs"

    create(net, "LabDevice", "sw6", note="mine")
    net.add("devices", "sw6", note="theirs", tags=[])
    assert answer(net, "", "--yes", "--propose") == ExitCode.APPROVAL_MISSING


async def test_new_policy_is_recorded_once_without_a_proposal(unsynced: Network) -> None:
    net = unsynced
    net.config["on_drift"] = "overwrite"  # It is recorded as no policy, like the default of version 1.0.0rc3.
    await net.sync()
    del net.config["on_drift"]

    for outcome in ("committed", "unchanged"):
        result = await net.app.sync(net.write(), PRUNE, policy=Policy(deliver="proposed_change"))
        assert result.outcome == outcome
    assert net.cli.sandbox.store.proposed_changes.items == []
