"""``--only`` selects the same changes in every decision, and one keep can be reopened alone."""

import pytest

from ledger.app.reports.audit import verify
from ledger.app.runs.rejections import RejectedObjects, Reopening
from ledger.app.sync.status import get_sync
from ledger.core.errors import RefusalError, UsageError
from ledger.core.exit_codes import ExitCode
from tests.support.harness.network import CABLE, Network, cli, get_request, net
from tests.support.plans.planning import entry, mapped

__all__ = ["cli", "net"]
pytestmark = pytest.mark.slow


async def request_overwrites(net: Network, *names: str) -> str:
    for name in names:
        net.rows[name]["note"] = "theirs"
        net.edit(name, note="mine")
    return get_request(await net.sync())


async def add_lags(net: Network) -> None:
    fields = [mapped("name"), mapped("note"), mapped("device", reference="LabDevice")]
    net.extra_entries.append(entry("LabLag", "lags", ["name"], *fields))
    for name in ("sw3", "sw4", "sw5"):
        net.add("lags", f"{name}:lag", device=name)
    await net.sync()


async def keep_edits(net: Network, *names: str) -> str:
    run_id = await request_overwrites(net, *names)
    await net.app.reject(run_id, reason="They stay.")
    return run_id


async def reopen(net: Network, run_id: str, *only: str) -> RejectedObjects:
    shown: list[Reopening] = []
    await net.app.reopen(run_id, reason="Over.", only=only, confirm=lambda seen: not shown.append(seen))
    return shown[0].objects


async def test_one_kept_edit_is_reopened_alone(net: Network) -> None:
    run_id = await keep_edits(net, "sw1", "sw2")

    output = net.cli.expect(ExitCode.DONE, "reopen", run_id, "--only", "sw1", "--reason", "Over.", "--yes")

    assert "LabDevice 'sw1': the manual edit of `note`" in output
    assert "sw2" not in output
    assert (await get_sync(net.context, "net")).state == "pending"
    await net.approve(await net.sync())
    assert (await net.sync()).exit_code is ExitCode.DONE
    assert (net.read()["sw1"]["note"], net.read()["sw2"]["note"]) == ("theirs", "mine")
    assert all(report.is_intact for report in (await verify(net.context)).reports)


async def test_whole_reopening_names_every_edit(net: Network) -> None:
    run_id = await keep_edits(net, "sw1", "sw2")

    output = net.cli.expect(ExitCode.DONE, "reopen", run_id, "--reason", "Over.", "--yes")

    assert "LabDevice 'sw1': the manual edit" in output
    assert "LabDevice 'sw2': the manual edit" in output


async def test_reopening_the_last_keep_ends_the_rejection(net: Network) -> None:
    run_id = await keep_edits(net, "sw1", "sw2", "sw3")
    await reopen(net, run_id, "sw1")
    await reopen(net, run_id, "sw2")
    with pytest.raises(UsageError, match="no rejection in force for 'sw1'"):
        await reopen(net, run_id, "sw1")

    await reopen(net, run_id, "sw3")

    approval = (await net.app.get_run(run_id)).approval
    assert approval.state == "lifted"
    assert [decision.targets for decision in approval.reopenings] == [[net.find("sw1")], [net.find("sw2")], []]


async def test_reopen_approves_nothing_of_a_waiting_request(net: Network) -> None:
    run_id = await request_overwrites(net, "sw1", "sw2")

    with pytest.raises(RefusalError, match="nothing to reopen"):
        await reopen(net, run_id, "sw1")

    assert (await net.app.get_run(run_id)).state == "waiting"


@pytest.mark.parametrize("only", [(), ("sw1", "sw5")])
async def test_reopened_switch_is_freed_with_its_parts(net: Network, only: tuple[str, ...]) -> None:
    net.delete("sw1", "c1", "ip", "sw5")
    request = await net.sync()
    await net.reject(request, *only)

    freed = await reopen(net, get_request(request), "sw1")

    assert set(freed.kept) >= {"LabDevice 'sw1'", f"LabCable '{CABLE}'"}
    assert "LabDevice 'sw5'" not in freed.kept
    result = await net.sync()
    if result.held_run is not None:
        await net.approve(result)
    assert net.read().keys() & {"sw1", "sw5"} == {"sw5"}


async def test_switch_selects_the_edits_of_its_components(net: Network) -> None:
    await add_lags(net)
    run_id = await request_overwrites(net, "sw3:lag", "sw4:lag", "sw5:lag")

    result = await net.app.reject(run_id, reason="They stay.", only=["sw3", "sw4"])
    freed = await reopen(net, run_id, "sw4")

    assert set(result.rejection.targets) == {net.find("sw3:lag"), net.find("sw4:lag")}
    assert freed.changes == ["LabLag 'sw4:lag': the manual edit of `note`"]


async def test_id_selects_one_change_and_kind_selects_all_of_its_changes(net: Network) -> None:
    await add_lags(net)
    run_id = await request_overwrites(net, "sw3", "sw3:lag", "sw4:lag", "sw5")

    first = await net.app.reject(run_id, reason="It stays.", only=[net.find("sw3")])
    second = await net.app.reject(first.remainder, reason="They stay.", only=["LabLag"])

    assert first.rejection.targets == [net.find("sw3")]
    assert set(second.rejection.targets) == {net.find("sw3:lag"), net.find("sw4:lag")}


async def test_review_says_how_to_keep_one_of_two_edits_of_an_object(net: Network) -> None:
    net.edit("sw1", tags=[])
    run_id = await request_overwrites(net, "sw1")

    assert "To keep only one of them" in " ".join(net.cli.expect(ExitCode.DONE, "show", run_id).split())


async def test_one_switch_of_several_is_deleted_with_its_parts(net: Network) -> None:
    net.delete("sw1", "c1", "ip", "sw3", "sw4", hold=False)
    request = get_request(await net.sync())

    approval = await net.app.approve(request, reason="CHG-1", only=["sw1", "pdu:7"])
    await net.app.wait(approval.run_id)

    assert net.read().keys() & {"sw1", "ip", CABLE, "sw2", "sw3", "sw4"} == {"sw2", "sw3", "sw4"}
    await net.sync()
    await net.app.approve(approval.remainder, reason="CHG-2")
    assert (await net.app.wait(approval.remainder)).status == "applied"
    assert (await net.sync()).exit_code is ExitCode.DONE


async def test_one_of_two_cabled_switches_is_deleted(net: Network) -> None:
    net.delete("sw1", "sw2", "c1", "ip", "sw3", hold=False)
    request = get_request(await net.sync())

    approval = await net.app.approve(request, reason="CHG-1", only=["sw1", "pdu:7"])
    await net.app.wait(approval.run_id)

    assert net.read().keys() & {"sw1", CABLE, "sw2", "sw3"} == {"sw2", "sw3"}
    await net.sync()
    await net.app.approve(approval.remainder, reason="CHG-2")
    assert (await net.app.wait(approval.remainder)).status == "applied"


async def test_request_under_new_settings_is_not_split(net: Network) -> None:
    net.delete("sw3", "sw4")
    request = get_request(await net.sync())

    with pytest.raises(UsageError, match="the delete of LabDevice 'sw4'"):
        await net.app.approve(request, reason="CHG-1", only=["sw3"])
