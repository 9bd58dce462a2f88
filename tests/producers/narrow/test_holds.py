"""A pass never writes what a whole plan would hold, although the evidence is outside the excerpt."""

import pytest

from ledger import PlanOptions
from tests.support.plans.planning import mapped


def list_causes(result):
    return sorted({hold.cause for part in result.plan.held_parts for hold in part.holds})


async def test_lost_column_is_held(network):
    await network.settle()
    for row in network.devices:
        row["note"] = None

    assert list_causes(await network.sync()) == ["mass_delete"]


async def test_lost_value_joins_a_mass_loss_that_waits(network):
    await network.settle()
    for row in network.devices[:7]:
        row["note"] = None
    await network.settle()

    await network.edit(8, note=None)

    assert network.read("sw8") == "old"


async def test_lost_value_joins_a_mass_loss_that_was_rejected(network):
    await network.settle()
    for row in network.devices[:7]:
        row["note"] = None
    await network.app.reject((await network.sync()).held_run.run_id, reason="A faulty export")
    await network.settle()

    await network.edit(8, note=None)

    assert network.read("sw8") == "old"


async def test_rename_to_a_name_that_looks_like_another_is_held(network):
    await network.settle()
    network.sites[1]["name"] = "leeds "

    assert list_causes(await network.sync()) == ["similar_key"]


async def test_unique_value_of_another_object_is_a_problem(network):
    await network.settle()

    result = await network.edit(1, asset_tag="A2")

    assert result.plan.findings
    assert result.outcome == "unchanged"


async def test_serial_number_of_another_object_is_doubted(network):
    network.track_renames = False
    await network.settle()
    network.edit_by_hand("sw2", serial="T7")
    network.devices[2]["serial"] = None
    await network.settle()

    await network.edit(1, serial="T7")

    assert network.read("sw1", "serial") == "S2"


async def test_port_of_a_doubted_switch_waits(network):
    network.track_renames = False
    await network.settle()
    network.devices[1]["serial"], network.devices[2]["serial"] = "S3", "S2"
    assert list_causes(await network.settle()) == ["doubted_match"]
    network.ports[2]["note"] = "new"

    await network.sync()

    assert network.read("eth2") == "old"


async def test_row_of_an_object_that_was_renamed_by_hand_is_planned_with_all_others(network):
    network.track_renames = False
    await network.settle()
    network.edit_by_hand("sw1", name="core1")
    await network.app.reject((await network.sync()).held_run.run_id, reason="The name stays")
    await network.settle()
    network.ports[1]["note"] = "new"

    assert not network.is_narrow(await network.sync())


async def test_manual_edit_is_not_overwritten(network):
    await network.settle()
    network.edit_by_hand("sw1", note="typed")

    result = await network.edit(1, note="new")

    assert list_causes(result) == ["manual_edit"]
    assert network.read("sw1") == "typed"


async def test_edit_that_was_kept_for_another_source_stays(network):
    await network.settle()
    await network.settle("other")
    network.edit_by_hand("sw1", note="typed")
    await network.app.reject((await network.sync("other")).held_run.run_id, reason="The edit stays")
    await network.settle()

    result = await network.edit(1, state="down")

    assert not network.is_narrow(result)
    assert network.read("sw1") == "typed"


async def test_repeat_of_a_reverted_change_is_held(network):
    await network.settle()
    run = (await network.edit(1, note="wrong")).run
    revert = await network.app.revert(run.run_id)
    await network.app.apply(revert.run, expected_checksum=revert.plan_checksum)
    network.devices[1]["note"] = "old"
    await network.settle()

    assert list_causes(await network.edit(1, note="wrong")) == ["reverted_change"]


async def test_narrow_passes_use_up_the_allowance_of_a_field(network):
    await network.settle()
    assert network.is_narrow(await network.edit(1, state="down"))
    assert network.is_narrow(await network.edit(2, state="down"))

    assert list_causes(await network.edit(3, state="down")) == ["approval_rule"]


async def test_waiting_changes_of_a_protected_field_count_towards_its_allowance(network):
    await network.settle()
    for row in network.devices[:3]:
        row["state"] = "down"
    await network.settle()

    await network.edit(5, state="down")

    assert network.read("sw5", "state") == "up"


async def test_changes_of_a_second_request_count_towards_more_than(network):
    await network.settle()
    del network.ports[0]
    await network.settle()
    for number in range(20, 51):
        network.add_device(number)
    await network.settle()
    network.sites[1]["note"] = "new"

    await network.sync()

    assert network.read("ber") == "old"


async def test_postponed_changes_count_towards_more_than(network):
    await network.settle()
    network.sites.append({"id": "ams ", "name": "ams ", "note": "held"})
    assert (await network.sync()).held_run is not None
    for number in range(20, 51):
        network.add_device(number, site={"id": "ams "})
    await network.settle()
    network.sites[1]["note"] = "new"

    await network.sync()

    assert network.read("ber") == "old"


async def test_link_to_an_object_whose_delete_waits_is_planned_with_all_others(network):
    await network.settle()
    del network.sites[1]
    await network.settle()

    assert not network.is_narrow(await network.edit(1, site="ber"))


async def test_edit_does_not_confirm_settings_that_hide_rows(network):
    network.options = PlanOptions(continue_on_error=True)
    await network.settle()
    sites, devices, ports = network.entries
    network.entries = [sites, devices, ports | {"filters": [{"field": "name", "operation": "!=", "value": "eth0"}]}]
    await network.settle()
    await network.edit(1, note="new")
    network.options = PlanOptions(prune=True, continue_on_error=True)

    assert "source_changed" in list_causes(await network.sync())


async def test_field_that_another_source_owns_is_not_written(network):
    await network.settle("other")
    await network.settle()

    result = await network.edit(1, note="new")

    assert result.plan.conflicts == {"open": 1}
    assert network.read("sw1") == "old"


async def test_restore_that_undoes_only_the_last_narrow_pass_is_noticed(network):
    await network.settle()
    assert network.is_narrow(await network.edit(1, note="first"))
    backup = network.store.back_up()
    assert network.is_narrow(await network.edit(2, note="second"))
    network.store.restore(backup)

    assert list_causes(await network.edit(3, note="third")) == ["destination_changed"]


async def test_restore_that_undoes_only_an_unmapped_field_holds_an_edit(network):
    await network.settle()
    network.edit_by_hand("sw5", rack="R1")
    backup = network.store.back_up()
    network.edit_by_hand("sw5", rack="R2")
    await network.settle()
    network.store.restore(backup)

    result = await network.edit(1, note="new")

    assert list_causes(result) == ["destination_changed"]


async def test_link_to_a_name_that_two_rows_have_is_not_written(network):
    await network.settle()
    network.sites.append({"id": "second", "name": "ber", "note": "another site"})
    await network.settle()

    result = await network.edit(1, site="ber")

    assert result.plan.counts["update"] == 0


@pytest.mark.parametrize("site_peer", ["LabPlace"])
async def test_link_by_id_to_a_name_that_two_kinds_have_is_not_written(network):
    sites, devices, ports = network.entries
    is_room = {"field": "note", "operation": "==", "value": "room"}
    network.entries = [
        sites | {"filters": [is_room | {"operation": "!="}]},
        sites | {"name": "LabRoom", "filters": [is_room]},
        devices | {"fields": [mapped("name"), mapped("asset_tag"), mapped("site", reference="LabPlace")]},
        ports,
    ]
    network.sites.append({"id": "room", "name": "ber", "note": "room"})
    for row in network.devices:
        row["site"] = {"id": "ams"}
    await network.settle()

    result = await network.edit(1, site={"id": "ber"})

    assert result.plan.counts["update"] == 0
    assert [problem.code for problem in result.plan.findings] == ["UnresolvedReferenceError"]


@pytest.mark.parametrize("policy", ["max_deletes = 0\nrequire_approval = { more_than = 30 }"], ids=["no deletes"])
async def test_forbidden_deletes_count_towards_more_than(network):
    await network.settle()
    for number in range(20, 40):
        network.add_device(number)
    await network.settle()
    del network.devices[2:]
    del network.ports[2:]
    await network.settle()
    network.sites[2]["note"] = "new"

    await network.sync()

    assert network.read("leeds") == "old"
