"""A kept edit belongs to the object in Infrahub, and not to the source that asked, or to a name."""

import json

import pytest

from ledger import DocumentSource, PlanOptions
from ledger.app.reports.audit import verify
from ledger.app.reports.drift import check_drift
from ledger.app.sync.status import get_sync
from ledger.core.exit_codes import ExitCode
from ledger.events.catalog import EventKind
from tests.support.harness.network import get_request
from tests.support.harness.sheets import DEVICES, PORTS, SITES, Sheets, cli, sheets
from tests.support.plans.planning import entry, mapped

__all__ = ["cli", "sheets"]
pytestmark = pytest.mark.slow

OVERWRITE = PlanOptions(overwrite_edits=True)


@pytest.fixture
async def both(sheets: Sheets) -> Sheets:
    """Return the sheets with a second sync, ``assets``, that has the same devices and ports."""
    sheets.syncs["assets"] = [SITES, DEVICES, PORTS]
    sheets.replace("sw4,eth0,\n", "sw4,eth0,\nsw4,eth1,\n", "ports")
    await sheets.sync()
    await sheets.sync(name="assets")
    return sheets


def delete(sheets: Sheets, name: str) -> None:
    sheets.cli.sandbox.store.delete(sheets.find(name), branch="main")


def make_edit(sheets: Sheets, edit: str) -> None:
    if edit == "value":
        sheets.edit("sw4", serial="typed")
    elif edit == "link":
        sheets.edit("sw4", site=sheets.find("fra"))
    else:
        delete(sheets, "eth1")


async def keep(sheets: Sheets) -> str:
    request = await sheets.sync()
    await sheets.reject(request)
    return get_request(request)


async def require_no_question(sheets: Sheets, *names: str) -> None:
    before = sheets.read()
    for name in [*names, *names]:  # The first pass must not end the keep.
        assert (await sheets.sync(name=name)).exit_code is ExitCode.DONE
    assert sheets.read() == before
    assert [item.name for item in await check_drift(sheets.app._context) if not item.kept_by] == []
    for name in names:
        assert (await get_sync(sheets.app._context, name)).state == "in_sync"


@pytest.mark.long
@pytest.mark.parametrize("has_asked", [False, True])
@pytest.mark.parametrize("edit", ["value", "link", "deletion"])
async def test_second_sync_does_not_ask_about_a_kept_edit(both: Sheets, edit: str, has_asked: bool) -> None:
    make_edit(both, edit)
    if has_asked:
        get_request(await both.sync(name="assets"))
    await keep(both)

    await require_no_question(both, "assets", "sheets")


@pytest.mark.long
async def test_new_sync_leaves_a_kept_deletion_alone(both: Sheets) -> None:
    delete(both, "eth1")
    await keep(both)
    both.syncs["new"] = [SITES, DEVICES, PORTS]

    await require_no_question(both, "new")


@pytest.mark.long
async def test_name_of_an_object_that_every_source_has_dropped_can_be_used_again(both: Sheets) -> None:
    delete(both, "eth1")
    await keep(both)
    both.remove("eth1")
    await both.sync()
    await both.sync(name="assets")
    both.files["ports"] += "sw4,eth1,new\n"

    await both.sync(name="assets")

    assert "eth1" in both.names


async def test_keep_binds_a_sync_that_maps_the_other_end_of_the_link(sheets: Sheets) -> None:
    sheets.files["cables"] = "name,end\nc1,sw1__eth0\n"
    sheets.files["patches"] = "device,name,cable\nsw1,eth0,c1\n"
    ends = mapped("ends", "end", reference="LabPort")
    sheets.syncs["sheets"].append(entry("LabCable", "cables", ["name"], mapped("name"), ends))
    links = [mapped("device", reference="LabDevice"), mapped("cable", reference="LabCable")]
    sheets.syncs["patches"] = [entry("LabPort", "patches", ["device", "name"], mapped("name"), *links)]
    await sheets.sync()
    await sheets.sync(name="patches")
    sheets.edit("c1", ends=[])
    await keep(sheets)

    await require_no_question(sheets, "patches", "sheets")


@pytest.mark.long
@pytest.mark.parametrize("edit", ["value", "link", "deletion"])
async def test_request_that_is_confirmed_after_the_keep_leaves_out_only_that_write(both: Sheets, edit: str) -> None:
    make_edit(both, edit)
    expected = both.read()
    both.edit("sw2", serial="wrong")
    waiting = get_request(await both.sync(name="assets"))
    await both.app.reject(
        get_request(await both.sync()), reason="It stays.", only=["sw4" if edit != "deletion" else "eth1"]
    )

    output = both.cli.expect(ExitCode.DONE, "approve", waiting, "--reason", "Checked.")

    assert "Those changes are left out" in " ".join(output.split())
    assert both.read() == expected
    assert (await both.app.get_run(waiting)).state == "superseded"
    assert all(report.is_intact for report in (await verify(both.app._context)).reports)


@pytest.mark.long
async def test_change_that_was_left_out_with_a_kept_edit_is_applied_under_its_ticket(both: Sheets) -> None:
    both.edit("sw4", serial="typed")
    first = await both.sync()
    both.replace("4,sw4,,", "4,sw4,new,")
    second = get_request(await both.app.sync(both.write("assets"), reason="CHG-2"))
    await both.reject(first)
    await both.app.approve(second, reason="Checked.")
    await both.app.wait(second)

    follow_up = await both.sync(name="assets")

    assert both.read()[both.find("sw4")]["note"] == "new"
    assert follow_up.run.reason == f"from run {second}: CHG-2"


@pytest.mark.long
async def test_writer_spares_an_edit_that_was_kept_after_the_confirmation(both: Sheets) -> None:
    both.edit("sw4", serial="typed")
    first = await both.sync()
    second = get_request(await both.sync(name="assets"))
    run = await both.app.get_run(second)
    ledger = await both.app._context.get_ledger()
    await ledger.approvals.decide_plan(
        run.binding_id, second, EventKind.PLAN_APPROVED, run.plan_checksum, reason="Ok.", by=run.committer
    )
    await both.reject(first)

    assert (await both.app.wait(second)).state == "superseded"
    await require_no_question(both, "assets", "sheets")
    assert both.read()[both.find("sw4")]["serial"] == "typed"


async def test_saved_plan_does_not_overwrite_an_edit_that_was_kept_since(both: Sheets) -> None:
    both.edit("sw4", serial="typed")
    plan = await both.app.plan(both.write("assets"), OVERWRITE)
    await keep(both)

    output = both.cli.expect(ExitCode.REFUSED, "apply", plan.run, "--expected-checksum", plan.manifest.plan_checksum)

    assert "has kept since planning" in " ".join(output.split())
    assert both.read()[both.find("sw4")]["serial"] == "typed"


async def test_document_asks_before_it_recreates_an_object_whose_deletion_was_kept(both: Sheets) -> None:
    delete(both, "ip3")
    keeping_run = await keep(both)
    path = both.cli.folder / "addresses.ndjson"
    path.write_text(json.dumps({"@type": "upsert", "object": "LabAddress", "value": {"a": {"name": "ip3"}}}))

    result = await both.app.sync(DocumentSource(path, "git"), OVERWRITE)

    assert "ip3" not in both.names
    assert keeping_run in both.cli.expect(ExitCode.DONE, "show", get_request(result), "--detail")
    await both.approve(result)
    assert "ip3" in both.names


async def rename_in_source(sheets: Sheets, old: str, new: str) -> None:
    sheets.replace(old, new)
    result = await sheets.sync()
    if result.held_run is not None:
        await sheets.approve(result)
    assert new in sheets.names


@pytest.mark.long
@pytest.mark.parametrize("edit", ["value", "link", "deletion"])
async def test_keep_survives_renames_of_the_switch(sheets: Sheets, edit: str) -> None:
    sheets.files["ports"] += "sw4,eth1,\n"
    await sheets.sync()
    make_edit(sheets, edit)
    await keep(sheets)
    edited = sheets.read()

    await rename_in_source(sheets, "sw4", "dist4")
    await rename_in_source(sheets, "dist4", "core4")

    await require_no_question(sheets, "sheets")
    node_id = sheets.find("core4")
    assert sheets.read() == edited | {node_id: edited[node_id] | {"name": "core4"}}


async def test_kept_deletion_survives_a_manual_rename_of_the_parent(both: Sheets) -> None:
    delete(both, "eth1")
    await keep(both)
    both.edit("sw4", name="mine")
    await keep(both)

    await require_no_question(both, "sheets", "assets")
    assert "eth1" not in both.names


@pytest.mark.long
@pytest.mark.parametrize("is_new", [False, True])
async def test_kept_link_survives_renames_of_the_peer_that_the_source_wants(sheets: Sheets, is_new: bool) -> None:
    sheets.config["track_renames"] = True
    sheets.files["sites"] = "id,name\n1,ams\n2,fra\n"
    sheets.syncs["sheets"][0] = entry("LabSite", "sites", ["name"], mapped("name"))
    sheets.files["devices"] = sheets.files["devices"].replace(",ams", ",1").replace(",fra", ",2")
    site = mapped("site", reference="LabSite") | {"reference_by": "id"}
    sheets.syncs["sheets"][1] = entry("LabDevice", "devices", ["name"], mapped("name"), site)
    await sheets.sync()
    sheets.edit("sw4", site=sheets.find("fra"))
    if is_new:
        sheets.files["sites"] += "3,lon\n"
        sheets.replace("SN4,1", "SN4,3")
    await keep(sheets)

    await rename_in_source(sheets, "lon" if is_new else "ams", "second")
    await rename_in_source(sheets, "second", "third")

    await require_no_question(sheets, "sheets")
    assert sheets.read()[sheets.find("sw4")]["site"] == [sheets.find("fra")]


async def test_deleted_cable_stays_deleted_when_the_rename_of_a_switch_changes_its_name(sheets: Sheets) -> None:
    sheets.files["cables"] = "name,a,b\nsw1 to sw2,sw1__eth0,sw2__eth0\n"
    ends = {"field": "ends", "expression": "{{ [a, b] }}"}
    fields = [mapped("name"), mapped("ends", reference="LabPort")]
    sheets.syncs["sheets"].append(entry("LabCable", "cables", ["name"], *fields, transforms=[ends]))
    await sheets.sync()
    delete(sheets, "sw1 to sw2")
    await keep(sheets)

    await rename_in_source(sheets, "sw1", "dist1")

    await require_no_question(sheets, "sheets")
    assert "dist1 to sw2" not in sheets.names


@pytest.mark.long
async def test_keep_of_an_earlier_release_is_recognised_by_name(both: Sheets, monkeypatch: pytest.MonkeyPatch) -> None:
    make_edit(both, "deletion")
    both.edit("sw3", site=both.find("fra"))
    with monkeypatch.context() as patch:
        patch.setattr("producers.planner.report.coverage._add_node_ids", lambda line, *_: line)
        await keep(both)

    await rename_in_source(both, "sw4", "dist4")

    await require_no_question(both, "assets", "sheets")
    assert "eth1" not in both.names
