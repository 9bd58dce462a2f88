"""Undoing one ticket of a run that mixes several people's edits, and what a revert does to the sync around it."""

from collections.abc import Iterator
from string import ascii_lowercase
from typing import Any
from unittest import mock

import pytest

from ledger import Application, Policy
from ledger.app.destinations import Target
from ledger.app.reports.drift import check_drift
from ledger.app.tokens import Role, create_token
from ledger.core.errors import UsageError
from ledger.core.principal import SCHEDULER, Principal
from ledger.core.trigger_reasons import format_trigger_reason, join_reasons
from ledger.lifecycle.run import Run
from ledger.store.changes import ChangeQueries
from ledger.web.dashboard.runs import LISTED_CHANGES
from tests.support.harness.cli import run_main
from tests.support.harness.installation import Installation
from tests.support.servers.logged_source import LoggedServer, serve_sites
from tests.support.web.api import served
from tests.support.web.visitors import hidden_fields, visitor

pytestmark = pytest.mark.slow

AMS, BER = 1, 2


@pytest.fixture
def netbox(site: Installation) -> Iterator[LoggedServer]:
    with serve_sites(site.cli.folder) as server:
        yield server


async def sync(site: Installation) -> str:
    return str((await site.sync()).last_run)


async def sync_two_tickets(site: Installation, netbox: LoggedServer) -> str:
    """Return a run in which Ben's CHG-7 and Ana's CHG-70 have changed different fields of ams."""
    await sync(site)
    netbox.edit_site("ben", "CHG-7", AMS, description="shut")
    netbox.edit_site("ben", "CHG-7", BER, description="shut")
    netbox.edit_site("ana", "CHG-70", AMS, facility="F1")
    return await sync(site)


async def revert(site: Installation, run_id: str, **filters: Any) -> Run:
    plan = await site.app.revert(run_id, **filters)
    return await site.app.apply(plan.run, expected_checksum=None, policy=Policy(allow_deletes=True))


def read_sites(site: Installation) -> dict[str, str]:
    """Return the description and the facility of each site."""
    nodes = site.cli.sandbox.store.branches[site.cli.branch].nodes.values()
    sites = [node.values for node in nodes if node.kind.name == "LocationSite"]
    return {values["name"]: f"{values['description']} {values['facility']}" for values in sites}


async def read_last_authors(site: Installation, name: str) -> dict[str, list[str]]:
    """Return the fields that each statement explains in the last write of a site."""
    [history] = await site.app.history("LocationSite", {"name": name})
    return {str(edit): edit.fields for edit in history.entries[0].source_edits}


async def test_ticket_is_undone_alone_and_the_other_person_later(site: Installation, netbox: LoggedServer) -> None:
    run_id = await sync_two_tickets(site, netbox)

    plan = site.cli.read(0, "revert", run_id, "--only-reason", "chg-7")
    first = await site.app.apply(plan["run"], expected_checksum=None)
    assert read_sites(site) == {"ams": "old F1", "ber": "old F0"}
    assert await check_drift(site.context, Target(branch=site.cli.branch)) == []

    with pytest.raises(UsageError, match="has no change"):
        await site.app.revert(run_id, only_reason="CHG-8")
    with pytest.raises(UsageError, match="has no change"):
        await site.app.revert(run_id, only=["ber"], only_actor="ana")

    second = await revert(site, run_id, only_actor="ana")
    assert read_sites(site) == {"ams": "old F0", "ber": "old F0"}
    assert (await site.app.get_run(run_id)).reverted_by == [first.run_id, second.run_id]


async def test_corrected_source_is_in_sync_and_an_uncorrected_edit_keeps_its_ticket(
    site: Installation, netbox: LoggedServer
) -> None:
    run_id = await sync_two_tickets(site, netbox)
    netbox.edit_site("cleo", "CHG-9", AMS, facility="F2")
    await sync(site)  # This write comes between Ben's edit and its revert.
    await revert(site, run_id, only_reason="CHG-7")
    netbox.edit_site("ben", "CHG-7 corrected", BER, description="old")

    [run_id] = (await site.sync()).waiting_runs
    await site.app.approve(run_id, reason="it was right after all", expected_checksum=None)
    await site.app.wait(run_id)

    assert read_sites(site) == {"ams": "shut F2", "ber": "old F0"}
    assert await read_last_authors(site, "ams") == {'ben, "CHG-7"': ["description"]}


async def test_runs_of_a_ticket_are_listed_newest_first(site: Installation, netbox: LoggedServer) -> None:
    older = await sync_two_tickets(site, netbox)
    netbox.edit_site("ben", "CHG-7", BER, facility="F7")
    newer = await sync(site)

    plan = await site.app.revert(older, only_reason="CHG-7")
    assert any(f"newest first: {newer}, {older}." in warning for warning in plan.warnings)
    with pytest.raises(UsageError, match=f"newest first: {older}"):
        await site.app.revert(newer, only_reason="CHG-70")


async def test_new_object_with_another_persons_edit_stays(site: Installation, netbox: LoggedServer) -> None:
    await sync(site)
    netbox.user, netbox.message = "ben", "CHG-7"
    _, edited = netbox.create("dcim.sites", [{"name": name, "description": "new", "facility": "F0"} for name in "xy"])
    netbox.edit_site("ana", "CHG-70", edited, facility="F1")
    run_id = str((await site.sync(deletes_need_approval=False)).last_run)

    await revert(site, run_id, only_reason="CHG-7")

    assert read_sites(site) == {"ams": "old F0", "ber": "old F0", "y": "new F1"}


async def sync_for_triggers(site: Installation, *reasons: str) -> str:
    items = [format_trigger_reason(Principal(name=f"user{index}"), text) for index, text in enumerate(reasons)]
    scheduler = Application(site.context.on_behalf_of(SCHEDULER))
    plan = await scheduler.plan(site.cli.folder / "config.yml")
    return (await scheduler.apply(plan.run, expected_checksum=None, reason=join_reasons(items))).run_id


async def test_reason_of_a_run_selects_it_only_if_it_has_no_other_reason(site: Installation) -> None:
    await sync(site)
    site.write(description="second")
    mixed = await sync_for_triggers(site, "CHG-1", "CHG-2")
    with pytest.raises(UsageError, match="has several reasons"):
        await site.app.revert(mixed, only_reason="CHG-1")

    site.write(description="third")
    await revert(site, await sync_for_triggers(site, "CHG-3", "CHG-3 again"), only_reason="CHG-3")
    assert site.read() == dict.fromkeys("abc", "second")


@pytest.mark.long
async def test_reason_of_a_run_warns_about_authors_only_if_its_edits_have_any(
    site: Installation, netbox: LoggedServer
) -> None:
    first_load = await sync_for_triggers(site, "CHG-1")
    anonymous = await site.app.revert(first_load, only_reason="CHG-1")
    netbox.edit_site("ben", "", BER, description="shut")
    by_ben = await site.app.revert(await sync_for_triggers(site, "CHG-2"), only_reason="CHG-2")

    assert not any("regardless of who" in warning for warning in anonymous.warnings)
    assert any("regardless of who" in warning for warning in by_ben.warnings)


async def test_ticket_in_the_change_log_takes_precedence_over_the_reasons_of_its_run(
    site: Installation, netbox: LoggedServer
) -> None:
    await sync(site)
    netbox.edit_site("ben", "CHG-7", AMS, description="shut")
    netbox.edit_site("ana", "CHG-70", AMS, facility="F1")

    await revert(site, await sync_for_triggers(site, "CHG-7", "CHG-70"), only_reason="CHG-7")

    assert read_sites(site)["ams"] == "old F1"


async def test_reason_of_a_run_does_not_select_an_edit_with_another_ticket(
    site: Installation, netbox: LoggedServer
) -> None:
    await sync(site)
    netbox.edit_site("ben", "", BER, description="shut")
    netbox.edit_site("ana", "CHG-70", AMS, facility="F1")
    run_id = await sync_for_triggers(site, "CHG-7")

    with pytest.raises(UsageError, match="another reason"):
        await site.app.revert(run_id, only_reason="CHG-7")

    await revert(site, run_id, only_reason="CHG-7", only_actor="ben")
    assert read_sites(site) == {"ams": "old F1", "ber": "old F0"}


async def test_revert_that_writes_nothing_does_not_count_as_one(site: Installation) -> None:
    await sync(site)
    site.write(description="new")
    run_id = await sync(site)
    for name in "abc":
        site.edit(name, "by hand")

    assert (await revert(site, run_id)).applied == 0

    assert (await site.app.get_run(run_id)).reverted_by == []


async def test_page_of_a_large_run_reads_no_changes_and_links_to_its_parts(
    site: Installation, private_dsns: dict[str, str]
) -> None:
    site.write(ascii_lowercase[: LISTED_CHANGES + 1])
    path = f"/bindings/1/runs/{await sync(site)}"
    spy = mock.patch.object(ChangeQueries, "list_rows", autospec=True, side_effect=ChangeQueries.list_rows)

    async with (
        served(private_dsns, commands=site.context, settings=site.context.settings) as server,
        visitor(server, Role.OPERATOR) as user,
    ):
        with spy as list_rows:
            page = (await user.get(path)).text
        parts = (await user.get(f"{path}/revert-part")).text

    assert list_rows.call_count == 0
    assert f'href="{path}/revert-part"' in page
    assert parts.count('name="only" value="BuiltinTag ') == LISTED_CHANGES + 1


async def test_dashboard_and_api_select_a_ticket(
    site: Installation, netbox: LoggedServer, private_dsns: dict[str, str]
) -> None:
    run_id = await sync_two_tickets(site, netbox)
    path = f"/bindings/1/runs/{run_id}"

    async with served(private_dsns, commands=site.context, settings=site.context.settings) as server:
        async with server.client(Role.OPERATOR) as client:
            misspelt = await client.post(f"/api/v1{path}/revert", params={"only_reasons": "CHG-7"})
            unknown = await client.post(f"/api/v1{path}/revert", params={"only_reason": "CHG-8"})
        assert misspelt.status_code == 422
        assert "has no change" in unknown.json()["message"]

        async with visitor(server, Role.OPERATOR) as user:
            assert 'name="only_reason" value="CHG-70"' in (await user.get(path)).text
            response = await user.send(f"{path}/revert-part", await user.form(path) | {"only_reason": "CHG-70"})
            plan = response.headers["location"].removeprefix("/plans/")
            reverting = await site.app.apply(plan, expected_checksum=None)
            page = (await user.get(path)).text
            assert f'href="/bindings/1/runs/{reverting.run_id}"' in page
            assert page.count(">partly undone<") == 1
            assert 'name="only_reason" value="CHG-70"' not in page
    assert read_sites(site) == {"ams": "shut F0", "ber": "shut F0"}


# Undoing a ticket with one command

UNDO = ("revert", "--only-reason", "CHG-7")


def run_at_terminal(site: Installation, answers: str, *arguments: str):
    return run_main(arguments, cwd=site.cli.folder, env=site.cli.environment, stdin=answers, terminal=True)


async def sync_ticket_twice(site: Installation, netbox: LoggedServer) -> tuple[str, str]:
    """Return two runs of CHG-7, newest first. The second takes back a value of the first, and sets another."""
    older = await sync_two_tickets(site, netbox)
    netbox.edit_site("ben", "CHG-7", AMS, description="old")
    netbox.edit_site("ben", "CHG-7", BER, description="shut again")
    return await sync(site), older


async def test_ticket_is_undone_in_all_its_runs_and_a_repeat_writes_nothing(site, netbox) -> None:
    newer, older = await sync_ticket_twice(site, netbox)
    assert "--yes" in site.cli.expect(64, *UNDO)

    runs = site.cli.read(0, *UNDO, "--yes", "--reason", "CHG-7 was wrong")

    assert [(run["reverts"], run["reason"]) for run in runs] == [(newer, "CHG-7 was wrong"), (older, "CHG-7 was wrong")]
    assert read_sites(site) == {"ams": "old F1", "ber": "old F0"}
    assert site.cli.read(0, *UNDO, "--yes") == []


async def test_ticket_that_has_created_edited_and_deleted_objects_is_undone_once(site, netbox) -> None:
    await sync(site)
    netbox.user, netbox.message = "ben", "CHG-7"
    [new] = netbox.create("dcim.sites", [{"name": "fra", "description": "new", "facility": "F0"}])
    netbox.edit_site("ben", "CHG-7", BER, description="retired")
    await site.sync(deletes_need_approval=False)
    netbox.edit_site("ben", "CHG-7", new, description="edited")
    netbox.delete("dcim.sites", {"id": BER})
    await site.sync(deletes_need_approval=False)
    assert read_sites(site) == {"ams": "old F0", "fra": "edited F0"}

    site.cli.expect(0, *UNDO, "--yes")

    assert read_sites(site) == {"ams": "old F0", "ber": "old F0"}
    assert site.cli.read(0, *UNDO, "--yes") == []


async def test_declined_revert_stops_the_ticket_and_the_same_command_continues(site, netbox) -> None:
    newer, older = await sync_ticket_twice(site, netbox)

    first = run_at_terminal(site, "y\nn\n", *UNDO)

    assert first.returncode == 130
    assert first.stderr.index(newer) < first.stderr.index(older) < first.stderr.index("Apply this revert")
    assert read_sites(site) == {"ams": "shut F1", "ber": "shut F0"}

    second = run_at_terminal(site, "y\n", *UNDO)

    assert (second.returncode, second.stderr.count("Apply this revert")) == (0, 1)
    assert read_sites(site) == {"ams": "old F1", "ber": "old F0"}


async def test_waiting_revert_stops_the_ticket(site, netbox) -> None:
    newer, older = await sync_ticket_twice(site, netbox)
    token = (await create_token(site.context, "grace", Role.APPROVER)).text
    site.cli.declare('require_approval = "always"')

    [waiting] = site.cli.read(7, *UNDO, "--yes")
    assert waiting["reverts"] == newer
    [repeat] = site.cli.read(7, *UNDO, "--yes")
    assert repeat["duplicate_of"] == waiting["run_id"]

    site.cli.expect(0, "approve", waiting["run_id"], "--reason", "ok", APPLY_LEDGER_APPROVER_TOKEN=token)
    [following] = site.cli.read(7, *UNDO, "--yes")
    assert following["reverts"] == older


async def test_later_change_by_another_ticket_stays_and_fails_the_command(site, netbox) -> None:
    newer, _ = await sync_ticket_twice(site, netbox)
    netbox.edit_site("cleo", "CHG-9", BER, description="by cleo")
    await sync(site)

    for _ in range(2):
        assert f"Some changes of run {newer} cannot be undone" in site.cli.expect(1, *UNDO, "--yes")
        assert read_sites(site) == {"ams": "old F1", "ber": "by cleo F0"}


async def test_run_that_was_only_triggered_for_the_ticket_does_not_keep_it_from_being_undone(site, netbox) -> None:
    await sync_two_tickets(site, netbox)
    netbox.edit_site("ana", "CHG-70", AMS, facility="F2")
    only_other_ticket = await sync_for_triggers(site, "CHG-7")
    netbox.edit_site("ana", "CHG-70", AMS, facility="F3")
    netbox.edit_site("cleo", "", BER, facility="F4")
    unclear = await sync_for_triggers(site, "CHG-7")

    output = site.cli.expect(1, *UNDO, "--yes")

    assert only_other_ticket not in output
    assert f"Some changes of run {unclear} cannot be undone" in output
    assert read_sites(site) == {"ams": "old F3", "ber": "old F4"}


async def test_ticket_can_be_undone_again_after_its_revert_was_reverted(site, netbox) -> None:
    await sync_two_tickets(site, netbox)
    [undone] = site.cli.read(0, *UNDO, "--yes")
    site.cli.expect(0, "revert", undone["run_id"], "--yes")

    site.cli.expect(0, *UNDO, "--yes")

    assert read_sites(site) == {"ams": "old F1", "ber": "old F0"}


@pytest.mark.parametrize(
    ("code", "arguments", "message"),
    [
        (64, ["--yes"], "Neither a run nor a ticket"),
        (64, ["--only-reason", "CHG-7", "--only", "a", "--yes"], "--only needs a run"),
        (64, ["--only-reason", " ", "--yes"], "printable characters"),
        (1, ["--only-reason", "CHG-8", "--yes"], "nothing to undo"),
    ],
)
async def test_revert_without_a_run_needs_a_known_ticket(site, code: int, arguments: list[str], message: str) -> None:
    await sync(site)
    assert message in site.cli.expect(code, "revert", *arguments)


async def test_revert_of_a_run_is_applied_only_after_a_yes_at_a_terminal(site: Installation) -> None:
    await sync(site)
    site.write(description="new")
    run_id = await sync(site)

    assert "next: apply-ledger apply" in site.cli.expect(0, "revert", run_id)
    assert run_at_terminal(site, "y\n", "revert", run_id, "-o", "json").returncode == 0
    assert run_at_terminal(site, "n\n", "revert", run_id).returncode == 3
    assert site.read() == dict.fromkeys("abc", "new")

    assert run_at_terminal(site, "y\n", "revert", run_id).returncode == 0
    assert site.read() == dict.fromkeys("abc", "old")


# Reverts that another run overtakes


@pytest.mark.parametrize("is_same_field", [False, True])
async def test_dashboard_plans_an_overtaken_revert_again(site, netbox, private_dsns, is_same_field: bool) -> None:
    path = f"/bindings/1/runs/{await sync_two_tickets(site, netbox)}"
    async with (
        served(private_dsns, commands=site.context, settings=site.context.settings) as server,
        visitor(server, Role.OPERATOR) as user,
    ):
        planned = await user.send(f"{path}/revert-part", await user.form(path) | {"only_reason": "CHG-7"})
        form = await user.form(planned.headers["location"]) | {"reason": "undo it"}
        netbox.edit_site("cleo", "CHG-9", BER, **{"description" if is_same_field else "facility": "F9"})
        await sync(site)

        response = await user.send("/commit", form)

        assert response.status_code == (409 if is_same_field else 303)
        if is_same_field:
            assert "have changed since your preview" in response.text
            assert "undo it" in response.text
            response = await user.send("/commit", form | hidden_fields(response.text))
    run = await site.app.wait(response.headers["location"].partition("?")[0].rpartition("/")[2])
    assert (run.status, run.reason) == ("applied", "undo it")
    assert read_sites(site) == {"ams": "old F1", "ber": "F9 F0" if is_same_field else "old F9"}


@pytest.mark.parametrize("only", [[], ["ams"]], ids=["whole", "part"])
async def test_refused_revert_says_how_to_retry_and_does_not_fail_the_sync(site, netbox, private_dsns, only) -> None:
    run_id = await sync_two_tickets(site, netbox)
    plan = await site.app.revert(run_id, only=only)
    netbox.edit_site("cleo", "CHG-9", BER, facility="F9")
    await sync(site)

    refused = await site.app.apply(plan.run, expected_checksum=None)

    assert refused.status == "refused"
    status = await site.get_status()
    assert status.state == "in_sync"
    assert await (await site.context.get_ledger()).syncs.find_last_failure(status) is None
    elsewhere = {"INFRAHUB_SYNC_CACHE_DIR": str(site.cli.folder / "elsewhere")}
    assert f"next: apply-ledger revert {run_id}" in site.cli.expect(0, "runs", "show", plan.run_id, **elsewhere)
    async with served(private_dsns) as server, visitor(server, Role.OPERATOR) as user:
        assert "Next: plan the revert again" in (await user.get(f"/bindings/1/runs/{plan.run_id}")).text


async def test_reviews_show_neither_raw_options_nor_backticks(site, netbox, private_dsns) -> None:
    plan = site.cli.read(0, "revert", await sync_two_tickets(site, netbox), "--only", "LocationSite ams")
    assert "'--only=LocationSite ams'" in site.cli.expect(0, "show", plan["run"], "--verbose")

    async with served(private_dsns, settings=site.context.settings) as server, visitor(server, Role.OPERATOR) as user:
        preview = (await user.get(f"/plans/{plan['run']}")).text
        await site.app.apply(plan["run"], expected_checksum=None)
        [repeat] = (await site.sync()).waiting_runs
        review = (await user.get(f"/bindings/1/runs/{repeat}/review")).text

    assert "--only" not in preview
    assert "LocationSite ams" in preview
    assert "a reverted change of <code>description</code>" in review
    assert "`" not in preview + review
