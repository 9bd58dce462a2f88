"""A pass with a few plain updates plans only the changed rows, and reports what a whole plan would."""

import pytest

from ledger import PlanOptions
from ledger.app.sync.status import get_sync
from ledger.review.summary import describe_totals
from producers.run_directory import ROWCOUNTS_FILE
from scripts.servers.sandbox.faults import FaultAnswer, FaultRule
from tests.support.plans.planning import entry, mapped


def count_planned_rows(result):
    return sum(snapshot.row_count for snapshot in result.plan.manifest.source_snapshot)


@pytest.mark.main_scenario
async def test_edit_plans_only_its_row_and_what_it_links_to(network):
    await network.settle()
    network.ports[1]["note"] = "new"

    result = await network.sync()

    assert network.read("eth1") == "new"
    assert count_planned_rows(result) == 3  # The port, its device and its site.
    assert result.plan.counts["none"] == 26
    assert not result.plan.manifest.delete_operations_computed


async def test_review_of_a_narrow_plan_does_not_count_its_few_unchanged_objects(network):
    await network.settle()
    result = await network.edit(1, note="new")

    saved = (await network.app.review(result.plan.run)).plan

    assert describe_totals(saved).endswith(": 1 to update.")


async def test_narrow_passes_follow_each_other(network):
    await network.settle()

    first = await network.edit(1, note="first")
    second = await network.edit(1, note="second", state="down")
    third = await network.edit(2, note=None)
    idle = await network.sync()

    assert [network.is_narrow(result) for result in (first, second, third)] == [True, True, True]
    assert [network.read("sw1"), network.read("sw2")] == ["second", None]
    assert idle.shortcut


async def test_narrow_pass_follows_a_whole_pass_with_updates(network):
    await network.settle()
    assert not network.is_narrow(await network.edit(1, serial="T1"))

    assert network.is_narrow(await network.edit(1, note="new"))


async def test_change_of_an_unmapped_column_needs_no_plan(network):
    await network.settle()

    result = await network.edit(2, unmapped="x")

    assert result.shortcut
    assert network.is_narrow(await network.edit(2, note="new"))


@pytest.mark.small_source
async def test_small_source_has_no_index(network):
    await network.settle()

    assert not network.index_path.exists()
    assert not network.is_narrow(await network.edit(1, note="new"))


async def test_new_row_is_planned_with_all_others(network):
    await network.settle()
    network.add_device(12)

    assert count_planned_rows(await network.sync()) == 28


async def test_request_keeps_waiting_beside_a_narrow_pass(network):
    await network.settle()
    del network.ports[0]
    request = (await network.sync()).held_run
    await network.settle()

    result = await network.edit(1, note="new")

    assert network.is_narrow(result)
    assert result.held_run.run_id == request.run_id
    assert (await network.sync()).held_run.run_id == request.run_id


async def test_problem_of_another_row_is_still_reported(network):
    network.devices[5]["site"] = "cph"
    problems = (await network.settle()).plan.findings

    result = await network.edit(1, note="new")

    assert network.is_narrow(result)
    assert [problem.message for problem in result.plan.findings] == [problem.message for problem in problems]
    assert len((await get_sync(network.context, "net")).problems) == 1


async def test_repaired_row_ends_its_problem(network):
    network.devices[5]["site"] = "cph"
    await network.settle()

    assert (await network.edit(5, site="ber")).plan.findings == ()


async def test_warning_about_a_missing_column_ends(network):
    for row in network.devices:
        del row["note"]
    assert (await network.settle()).plan.warnings

    assert not (await network.edit(1, note="new")).plan.warnings


async def test_last_row_that_loses_a_column_is_reported(network):
    for row in network.devices:
        del row["note"]
    network.devices[1]["note"] = None
    await network.settle()
    del network.devices[1]["note"]

    assert (await network.sync()).plan.warnings


async def test_row_that_leaves_a_filter_is_asked_about(network):
    sites, devices, ports = network.entries
    network.entries = [sites, devices, ports | {"filters": [{"field": "note", "operation": "!=", "value": "off"}]}]
    await network.settle()
    network.ports[1]["note"] = "off"

    assert (await network.sync()).held_run is not None


async def test_row_that_enters_a_filter_is_created(network):
    sites, devices, ports = network.entries
    network.entries = [sites, devices, ports | {"filters": [{"field": "note", "operation": "!=", "value": "off"}]}]
    network.ports[1]["note"] = "off"
    await network.settle()
    network.ports[1]["note"] = "on"

    assert (await network.sync()).plan.counts["create"] == 1


async def test_sheet_that_repeats_its_sites_has_narrow_passes_for_its_devices(network):
    _, devices, ports = network.entries
    network.entries = [entry("LabSite", "devices", ["name"], {"name": "name", "mapping": "site"}), devices, ports]
    network.track_renames = False
    for row in network.devices:
        del row["id"]
    await network.settle()

    assert network.is_narrow(await network.edit(3, note="new"))
    assert not network.is_narrow(await network.edit(3, site="ber"))


async def test_source_that_only_updates_is_planned_whole(network):
    await network.settle()
    network.entries = [entry("LabDevice", "devices", ["name"], mapped("name"), mapped("rack"), update_only=True)]
    for row in network.devices:
        row["rack"] = "R1"
    await network.settle("sheet")
    network.devices[1]["rack"] = "R2"

    assert not network.is_narrow(await network.sync("sheet"))


async def test_failed_narrow_run_makes_the_sync_fail(network):
    network.options = PlanOptions(prune=True)
    await network.settle()
    faults = network.cli.sandbox.faults
    faults.add(FaultRule(answer=FaultAnswer.DROP, write=False, contains="refused", count=None))

    assert network.is_narrow(await network.edit(1, note="refused"))
    assert (await get_sync(network.context, "net")).state == "failing"

    faults.clear()
    await network.sync()
    assert network.read("sw1") == "refused"


async def test_narrow_run_leaves_the_row_counts_of_the_whole_source(network):
    await network.settle()
    path = network.index_path.with_name(ROWCOUNTS_FILE)
    counts = path.read_bytes()

    await network.edit(1, note="new")

    assert path.read_bytes() == counts


async def test_edit_that_makes_two_duplicates_equal_ends_their_problem(network):
    await network.settle()
    network.sites.append({"id": "second", "name": "ber", "note": "new"})
    assert (await network.settle()).plan.findings
    network.sites[1]["note"] = "new"

    assert not (await network.sync()).plan.findings


async def test_last_row_that_loses_a_filtered_column_is_reported(network):
    sites, devices, ports = network.entries
    network.entries = [sites, devices, ports | {"filters": [{"field": "use", "operation": "is_empty"}]}]
    network.ports[0]["use"] = None
    assert not (await network.settle()).plan.warnings
    del network.ports[0]["use"]

    assert (await network.sync()).plan.warnings
