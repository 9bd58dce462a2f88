"""Each object that has left the source has one verdict, and the user learns of it."""

from unittest import mock

import pytest

from ledger import PlanOptions
from ledger.app.context import Context
from ledger.app.sync.status import get_sync
from ledger.core.exit_codes import ExitCode
from ledger.plan.ids import TargetId
from producers.planner.reasons import Reason
from producers.planner.report.removal_reports import REPORTS, Channel
from producers.planner.triage.rejections import Rejections
from tests.support.harness.sheets import DEVICES, KEEP, PORTS, SITES, Sheets, cli, sheets
from tests.support.plans.planning import entry, mapped
from tests.support.removal_reasons import Verdicts

__all__ = ["cli", "sheets"]


def test_every_reason_is_reported_and_each_warning_or_problem_has_advice() -> None:
    assert REPORTS.keys() == set(Reason)
    for reason, report in REPORTS.items():
        has_text = report.channel in (Channel.DOUBT_WARNING, Channel.WARNING, Channel.PRUNING_WARNING, Channel.PROBLEM)
        assert bool(report.advice) == has_text, reason
        assert bool(report.subject) == (report.channel is Channel.PROBLEM), reason


async def test_object_that_a_stage_loses_is_a_problem_that_refuses_nothing(
    sheets: Sheets, context: Context, verdicts: list[Verdicts]
) -> None:
    await sheets.sync()
    sheets.remove("sw4")
    sheets.replace("to isp1", "to isp2")

    with mock.patch("producers.planner.deletes.prune._screen_unmatched_nodes", return_value=(set(), set())):
        result = await sheets.sync(PlanOptions(prune=True, continue_on_error=False))

    assert result.exit_code == ExitCode.DONE
    assert "to isp2" in {fields.get("note") for fields in sheets.read().values()}
    [problem] = result.plan.findings
    assert problem.examples == ["LabDevice 'sw4'", "LabPort 'sw4 / eth0'"]
    assert (await get_sync(context, "sheets")).state != "in_sync"
    assert {removal.reason for removal in verdicts[-1].removals.values()} == {Reason.UNEXPLAINED}
    verdicts.clear()  # Otherwise they would fail this test, like any other.


async def test_delete_that_is_left_alone_without_a_keeper_is_unexplained(
    sheets: Sheets, context: Context, verdicts: list[Verdicts]
) -> None:
    await sheets.sync()
    sheets.remove("sw4")
    left_alone = {TargetId(node_id): "it stays" for node_id in sheets.read()}
    nobody_kept = Rejections(rejected={}, kept=left_alone, rejected_by_run={}, kept_nodes={})

    with mock.patch("producers.planner.triage.division.find_rejections", return_value=nobody_kept):
        await sheets.sync()

    assert {removal.reason for removal in verdicts[-1].removals.values()} == {Reason.UNEXPLAINED}
    assert (await get_sync(context, "sheets")).state != "in_sync"
    verdicts.clear()  # Otherwise they would fail this test, like any other.


async def test_pasted_row_reports_a_switch_that_an_earlier_pass_has_released(sheets: Sheets, context: Context) -> None:
    sheets.config = {"track_renames": True}
    sheets.syncs["sheets"] = [DEVICES, SITES, PORTS]
    await sheets.sync()
    sheets.remove("SN4")
    await sheets.sync()  # The row of its port still refers to the switch.

    sheets.remove("sw4")
    sheets.files["devices"] += "3,sw3,,SN3,ams\n"
    [problem] = (await sheets.sync()).plan.findings
    assert "does not remove LabDevice 'sw4', because devices row 5 repeats an earlier row" in problem.message
    assert "sw4" in sheets.names
    assert (await get_sync(context, "sheets")).state != "in_sync"

    sheets.files["devices"] = sheets.files["devices"].removesuffix("3,sw3,,SN3,ams\n")
    assert (await sheets.sync()).plan.findings == ()
    assert "sw4" not in sheets.names


@pytest.mark.long
async def test_port_that_the_row_of_an_unknown_host_may_describe_is_named_with_that_row(
    sheets: Sheets, context: Context
) -> None:
    hosts = entry("LabDevice", "hosts", ["name"], mapped("name"), update_only=True)
    sheets.syncs["discovery"] = [hosts, PORTS | {"mapping": "seen"}]
    sheets.files["hosts"] = "name\nsw1\nsw2\nprinter\n"
    sheets.files["seen"] = "device,name,note\nsw1,eth1,\nsw2,eth1,\nsw2,eth2,\nprinter,eth1,\n"
    await sheets.sync()
    await sheets.sync(name="discovery")
    before = sheets.read()

    sheets.remove("sw1,eth1")
    for _ in range(2):
        await sheets.sync(name="discovery")
        [warning] = (await get_sync(context, "discovery")).warnings
        assert "LabPort 'sw1 / eth1' stays, because seen row 4 is not synced, and may describe it" in warning
        assert sheets.read() == before

    sheets.remove("printer")
    assert (await sheets.sync(name="discovery")).plan.warnings == ()
    assert len(sheets.read()) == len(before) - 1


async def test_blocked_deletes_name_the_misspelt_row_that_may_describe_a_port(sheets: Sheets) -> None:
    sheets.syncs["sheets"] = [SITES, DEVICES, PORTS]
    sheets.replace("sw3,eth0", "SW3,eth0")
    await sheets.sync()

    sheets.remove("sw2")  # Its site goes too, and is blocked by the switch.
    problems = [problem for problem in (await sheets.sync()).plan.findings if "cannot be deleted" in problem.message]
    assert {problem.examples[0] for problem in problems} == {"LabDevice 'sw2'", "LabSite 'fra'"}
    for problem in problems:
        assert "LabPort 'sw2 / eth0' stays, because ports row 3 is not synced" in problem.message
        assert "that row" in (problem.next_action or "")

    sheets.replace("SW3", "sw3")
    assert (await sheets.sync()).plan.findings == ()
    assert sheets.names.isdisjoint({"sw2", "fra"})


async def test_blocked_delete_of_a_site_names_the_row_that_has_no_other_site(sheets: Sheets) -> None:
    sheets.syncs["sheets"] = [SITES | {"filters": [{"field": "site", "operation": "has_value"}]}, DEVICES]
    sheets.settings["na_values"] = ["TBD"]
    await sheets.sync()

    sheets.replace("SN2,fra", "SN2,TBD")
    [problem] = [problem for problem in (await sheets.sync()).plan.findings if "cannot be deleted" in problem.message]
    assert "LabDevice 'sw2' comes from devices row 3" in problem.message

    sheets.replace("TBD", "ams")
    assert (await sheets.sync()).plan.findings == ()
    assert "fra" not in sheets.names


@pytest.mark.long
async def test_dry_run_and_review_say_why_each_object_is_deleted(sheets: Sheets) -> None:
    in_service = {"field": "note", "operation": "not contains", "value": "decom"}
    sheets.syncs["sheets"] = [SITES, DEVICES | {"filters": [in_service]}, PORTS]
    sheets.files["devices"] += "5,sw5,,SN5,ams\n6,sw6,,SN6,ams\n7,sw7,,SN7,ams\n"
    await sheets.sync()
    sheets.remove("sw5")
    sheets.replace("sw4,,SN4", "sw4,decom,SN4")
    sheets.replace("sw6", "core6")
    await sheets.reject(await sheets.sync(KEEP))  # It is no rename, so core6 replaces sw6.

    dry_run = sheets.cli.expect(0, "sync", "--config-file", str(sheets.write()), "--prune", "--dry-run")
    plan = (await sheets.sync()).plan
    review = "".join(sheets.cli.expect(0, "show", part.run) for part in plan.parts)
    for text in (dry_run, review):
        assert "LabDevice 'sw5': the row is gone from the source" in text
        assert "LabDevice 'sw4': the row is excluded by the filter `note not contains" in text
        assert "LabDevice 'sw6': another object replaces it" in text


async def test_only_says_why_a_named_object_stays(sheets: Sheets) -> None:
    await sheets.sync()
    sheets.remove("sw4")
    sheets.files["devices"] += "5,,name to follow,SN5,ams\n"

    plan = (await sheets.sync(PlanOptions(prune=True, continue_on_error=True, only=("sw4",)))).plan
    [selected] = plan.selected
    assert selected.outcome == "no_row"
    assert "devices row 5, id 5 is not synced, and may describe it" in selected.reason
