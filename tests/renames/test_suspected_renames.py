"""In a sheet without row ids, a new row that looks like a renamed object waits for a person."""

from __future__ import annotations

from typing import Any

import pytest

from ledger import PlanOptions
from ledger.app.sync.passes import SyncResult
from ledger.core.exit_codes import ExitCode
from tests.support.harness.network import get_request
from tests.support.harness.sheets import ADDRESSES, DEVICES, KEEP, PORTS, PRUNE, SITES, Sheets, cli, sheets
from tests.support.plans.planning import entry, mapped

__all__ = ["cli", "sheets"]

pytestmark = pytest.mark.slow

each_mode = pytest.mark.parametrize(
    ("options", "config"), [(PRUNE, {}), (KEEP, {}), (PRUNE, {"prune_after": "7d"})], ids=["prune", "keep", "grace"]
)


async def rename(sheets: Sheets, options: PlanOptions = PRUNE) -> SyncResult:
    """Sync, rename sw1 in all files, and return the next pass, which must change nothing."""
    await sheets.sync(options)
    before = sheets.read()
    sheets.replace("sw1", "core1")
    result = await sheets.sync(options)
    assert sheets.read() == before
    return result


async def edit_and_sync(sheets: Sheets, options: PlanOptions = PRUNE) -> SyncResult:
    """Run a pass that cannot be cut short, and check that it changes only what was edited."""
    expected = sheets.read()
    other = expected[sheets.find("sw4")]
    other["note"] = f"x{other.get('note') or ''}"
    sheets.replace("4,sw4,", "4,sw4,x")
    result = await sheets.sync(options)
    assert sheets.read() == expected
    return result


async def list_waiting(sheets: Sheets) -> list[str]:
    return [run.run_id for run in await sheets.app.list_runs() if run.state == "waiting"]


def rename_in_infrahub(sheets: Sheets) -> None:
    sheets.cli.sandbox.store.update(sheets.find("sw1"), {"name": "core1"}, branch="main")


async def assert_settled(sheets: Sheets, options: PlanOptions = PRUNE, name: str = "sheets") -> None:
    """Check that a pass writes nothing, and leaves nothing open."""
    writes = sheets.cli.mutations()
    result = await sheets.sync(options, name)
    assert (result.exit_code, result.held_run) == (ExitCode.DONE, None)
    assert not result.plan.findings
    assert sheets.cli.mutations() == writes
    assert await list_waiting(sheets) == []


@each_mode
async def test_one_request_waits_until_its_approval_replaces_the_object(
    sheets: Sheets, options: PlanOptions, config: dict[str, Any]
) -> None:
    sheets.config = config
    waiting = await rename(sheets, options)
    [hold] = waiting.plan.holds
    assert hold.cause == "similar_key"
    assert "LabDevice 'sw1' to LabDevice 'core1', which has the same serial" in hold.reason
    for _ in range(2):
        result = await edit_and_sync(sheets, options)
        assert (result.plan.claims_count, result.plan.omissions.grace.count) == (1, 0)  # Nothing is released.
        assert await list_waiting(sheets) == [get_request(waiting)]

    await sheets.approve(waiting)

    await assert_settled(sheets, options)
    nodes = sheets.read()
    assert nodes[sheets.find("ip1")]["port"] == nodes[sheets.find("core1")]["ports"]
    assert ("sw1" in sheets.names) == (options is KEEP or bool(config))


@each_mode
async def test_rejection_keeps_everything_and_is_not_asked_again(
    sheets: Sheets, options: PlanOptions, config: dict[str, Any]
) -> None:
    sheets.config = config
    await sheets.reject(await rename(sheets, options))
    for _ in range(2):
        result = await edit_and_sync(sheets, options)
        assert (result.held_run, len(result.plan.findings), result.plan.claims_count) == (None, 0, 1)

    rename_in_infrahub(sheets)
    await assert_settled(sheets, options)


@pytest.mark.parametrize(
    ("options", "config"), [(PRUNE, {}), (KEEP, {"on_drift": "hold"})], ids=["prune", "protected edits"]
)
async def test_rename_in_infrahub_keeps_the_object_and_ends_the_request(
    sheets: Sheets, options: PlanOptions, config: dict[str, Any]
) -> None:
    sheets.config = config
    waiting = await rename(sheets, options)
    assert "rename it in Infrahub instead of approving" in waiting.plan.holds[0].reason
    await sheets.sync(options)

    rename_in_infrahub(sheets)

    for _ in range(2):
        await assert_settled(sheets, options)
    assert await sheets.app.drift() == []


def test_request_that_also_needs_an_approver_is_still_one(sheets: Sheets) -> None:
    sheets.cli.declare("require_approval = { deletes = true }")
    command = ("sync", "--yes", "--prune", "--config-file")
    sheets.cli.read(ExitCode.DONE, *command, str(sheets.write()))
    sheets.replace("sw1", "core1")
    requests = set()
    for _ in range(3):
        sheets.replace("4,sw4,", "4,sw4,x")
        request = sheets.cli.read(ExitCode.APPROVAL_MISSING, *command, str(sheets.write()))["held_run"]
        requests.add(request["run_id"])
    assert len(requests) == 1
    assert {hold["cause"] for hold in request["approval"]["request"]["holds"]} == {"approval_rule", "similar_key"}

    rename_in_infrahub(sheets)
    writes = sheets.cli.mutations()
    sheets.cli.read(ExitCode.DONE, *command, str(sheets.write()))
    assert sheets.cli.mutations() == writes


@pytest.mark.parametrize("is_approved", [True, False], ids=["approved", "renamed"])
async def test_ports_of_another_sync_wait_too(sheets: Sheets, is_approved: bool) -> None:
    sheets.syncs = {"sheets": [SITES, DEVICES], "ports": [PORTS, ADDRESSES]}
    await sheets.sync()
    await sheets.sync(name="ports")
    before = sheets.read()
    waiting = await rename(sheets)
    for _ in range(2):
        await sheets.sync(name="ports")
        await sheets.sync()
    assert (sheets.read(), await list_waiting(sheets)) == (before, [get_request(waiting)])

    if is_approved:
        await sheets.approve(waiting)
        await sheets.sync(name="ports")
        await sheets.sync()
    else:
        rename_in_infrahub(sheets)

    await assert_settled(sheets)
    await assert_settled(sheets, name="ports")
    assert "sw1" not in sheets.names


async def test_sheets_that_are_edited_one_by_one_make_one_request(sheets: Sheets) -> None:
    await sheets.sync()
    before = sheets.read()
    for name in sheets.files:
        sheets.replace("sw1", "core1", name)
        await sheets.sync()
        assert sheets.read() == before
        assert len(await list_waiting(sheets)) == 1

    [run_id] = await list_waiting(sheets)
    await sheets.app.approve(run_id, reason="Checked.")
    await sheets.app.wait(run_id)
    await sheets.sync()
    await assert_settled(sheets)
    assert "sw1" not in sheets.names


@pytest.mark.parametrize(
    ("good", "bad"),
    [("1,core1,,", "1,core1,a,b,"), ("2,sw2,,", "2,sw2,a,b,"), ("1,core1,,", f"1,core1,{'long' * 2000},")],
    ids=["own row unreadable", "other row unreadable", "own row invalid"],
)
async def test_bad_row_lets_no_part_of_a_rename_through(sheets: Sheets, good: str, bad: str) -> None:
    await sheets.sync()
    before = sheets.read()
    sheets.replace("sw1", "core1")
    for _ in range(2):  # The row is bad before there is a request, and again while that waits.
        sheets.replace(good, bad)
        assert (await sheets.sync()).plan.findings
        sheets.replace(bad, good)
        await sheets.sync()
        assert (sheets.read(), len(await list_waiting(sheets))) == (before, 1)


async def test_row_that_returns_under_another_name_is_held(sheets: Sheets) -> None:
    await sheets.sync(KEEP)
    sheets.remove("sw1")
    await sheets.sync(KEEP)
    sheets.files["devices"] += "1,core1,,SN1,ams\n"
    assert (await sheets.sync(KEEP)).held_run is not None


async def test_serial_number_tells_a_replacement_from_a_rename_with_other_edits(sheets: Sheets) -> None:
    sheets.replace("1,sw1,,", "1,sw1,first floor,")
    await sheets.sync()
    sheets.replace("sw1", "sw9")
    sheets.replace("SN1", "SN9")
    assert (await sheets.sync()).held_run is None
    assert "sw1" not in sheets.names

    sheets.replace("sw9", "core9")
    sheets.replace("first floor,SN9,ams", "moved,SN9,fra")
    assert (await sheets.sync()).held_run is not None


async def test_placeholder_of_a_second_source_does_not_hide_a_rename(sheets: Sheets) -> None:
    site = {"name": "site", "static": "fra", "reference": "LabSite", "create_only": True}
    sheets.syncs["assets"] = [entry("LabDevice", "assets", ["name"], mapped("name"), mapped("note"), site)]
    sheets.syncs["sheets"][1] = DEVICES | {"fields": [field for field in DEVICES["fields"] if field["name"] != "note"]}
    sheets.files["assets"] = "name,note\nsw1,team a\nsw3,team b\nsw4,team c\n"
    await sheets.sync()
    await sheets.sync(name="assets")
    await rename(sheets)

    await sheets.sync(name="assets")
    assert "core1" not in sheets.names

    rename_in_infrahub(sheets)
    await sheets.sync(name="assets")
    await assert_settled(sheets)
    await assert_settled(sheets, name="assets")


@pytest.mark.parametrize(("old", "new"), [("sw1", "SW1"), ("fra", "Fra")], ids=["switch", "site"])
async def test_name_in_another_case_waits_without_a_serial_number(sheets: Sheets, old: str, new: str) -> None:
    sheets.replace("SN1", "")
    await sheets.sync()
    before = sheets.read()
    sheets.replace(old, new)

    waiting = await sheets.sync()
    assert sheets.read() == before
    assert f"'{new}', which has nearly the same key" in waiting.plan.holds[0].reason

    await sheets.approve(waiting)
    await assert_settled(sheets)
    assert sheets.names & {old, new} == {new}


@pytest.mark.parametrize("new", ["Sw1", "core1"], ids=["case", "serial"])
async def test_second_rename_waits_although_the_first_delete_is_still_due(sheets: Sheets, new: str) -> None:
    await sheets.sync()
    sheets.replace("sw1", "SW1")
    sheets.replace("2,sw2,,", "2,sw2,a,b,")  # This delays all deletes.
    await sheets.approve(await sheets.sync())
    sheets.replace("SW1", new)
    sheets.replace("SN1", "SN1" if new == "core1" else "")

    assert (await sheets.sync()).held_run is not None
    assert sheets.names & {"sw1", "SW1", new} == {"sw1", "SW1"}
