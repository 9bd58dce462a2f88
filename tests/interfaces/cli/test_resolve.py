"""Resolving conflicts on the command line, with a token and in the browser, and the passes that follow."""

import asyncio
import csv
import hashlib
import html
import json
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import pytest
from pydantic import SecretStr

from ledger import Policy
from ledger.app.sync.passes import SyncResult
from ledger.app.sync.schedules import declare_sync, pause_sync
from ledger.app.sync.status import list_syncs
from ledger.app.tokens import Role, create_token
from ledger.core.errors import ForbiddenError
from tests.support.harness.cli import CONFIGURATION, TOKEN, CommandLine, reviewed
from tests.support.harness.installation import NAME, Installation
from tests.support.ledgers.feed import read_operations
from tests.support.plans.sandbox_schema import attribute, kind
from tests.support.servers.sandbox import RunningSandbox
from tests.support.web.api import BASE, Served, listening, served
from tests.support.web.browser import NARROW, chromium, open_window
from tests.support.web.network import strip_tags
from tests.support.web.visitors import hidden_fields, visitor

pytestmark = pytest.mark.slow

PROPOSE = Policy(deliver="proposed_change")


@pytest.fixture
def cli(tmp_path: Path, cli_database: Path) -> Iterator[CommandLine]:
    """Yield a command line for the default branch of a sandbox of its own."""
    attributes = [attribute("name", optional=False, unique=True), attribute("description"), attribute("community")]
    schema = {"main": "resolve", "nodes": [kind("Tag", attributes, hfid=["name__value"])], "generics": []}
    with RunningSandbox(schema, token=TOKEN) as sandbox:
        yield CommandLine(tmp_path, sandbox, "main", cli_database)


def write(site: Installation, source: str, description: str, names: str = "ab", **fields: str) -> None:
    """Give a source its rows. The schedule has the file of ``tags``."""
    folder = site.cli.folder / source
    folder.mkdir(exist_ok=True)
    rows = [{"id": str(index), "name": name, "description": description, **fields} for index, name in enumerate(names)]
    (folder / "tags.jsonl").write_text("\n".join(map(json.dumps, rows)))
    text = CONFIGURATION.replace("BuiltinTag", "LabTag").replace("name: tags", f"name: {source}")
    text += "".join(f"      - {{name: {name}, mapping: {name}}}\n" for name in fields)
    get_file(site, source).write_text(text.replace("directory: data", f"directory: {source}") + "track_renames: true\n")


def get_file(site: Installation, source: str) -> Path:
    return site.cli.folder / ("config.yml" if source == "tags" else f"{source}.yml")


async def sync(site: Installation, source: str, **options: Any) -> SyncResult:
    return await site.app.sync(get_file(site, source), **options)


def resolve(site: Installation, source: str, *arguments: str, code: int = 0) -> str:
    return site.cli.expect(code, "resolve", *arguments, "--use", source, "--reason", "CHG-7", "--actor", "ada", "--yes")


def list_history(site: Installation, *options: str) -> list[tuple[str, ...]]:
    """Return the object, the new value, the chooser and their reason for each selected field."""
    result = site.cli.run("history", *options, "--output", "csv")
    assert result.returncode == 0, result.stderr
    rows = csv.DictReader(result.stdout.splitlines())
    return [(row["name"], row["new"], row["chooser"], row["choice_reason"]) for row in rows]


async def get_states(site: Installation) -> dict[str, str]:
    return {status.source: status.state for status in await list_syncs(site.context) if status.last_check}


@pytest.fixture(autouse=True)
async def _disagree(site: Installation) -> None:
    """Let a sheet own two descriptions, for which the source ``tags`` has another value."""
    for source, description in (("sheet", "wrong"), ("tags", "right")):
        write(site, source, description)
        await sync(site, source)


@pytest.fixture
async def server(site: Installation, private_dsns: dict[str, str]) -> AsyncIterator[Served]:
    async with served(private_dsns, commands=site.context) as running:
        yield running


@pytest.mark.main_scenario
async def test_each_object_gets_the_chosen_value_and_both_syncs_are_in_sync(site: Installation) -> None:
    planned = await sync(site, "tags")
    assert (await sync(site, "tags")).plan.run == planned.plan.run  # It takes the shortcut by now.
    assert f"run `apply-ledger sync tags --branch {site.cli.branch}`" in resolve(site, "tags", "a")
    await declare_sync(site.context, site.app.settings.sync[0])
    resolve(site, "sheet", "LabTag b")
    assert (await site.get_status()).triggered
    assert await site.app.conflicts() == []

    await sync(site, "tags")
    await sync(site, "sheet")
    assert site.read() == {"a": "right", "b": "wrong"}
    assert await get_states(site) == {"sheet": "in_sync", "tags": "in_sync"}
    assert "owner, chosen by ada (unverified user)" in site.cli.expect(0, "blame", "a")


@pytest.mark.long
async def test_only_the_chosen_write_names_the_person_and_is_found_by_the_ticket(
    site: Installation, server: Served
) -> None:
    resolve(site, "tags", "a")
    resolve(site, "sheet", "b")  # Infrahub already has this value.
    write(site, "tags", "right", community="not chosen")
    site.cli.sync("--actor", "bob", "--reason", "NIGHTLY")

    chosen = [("a", "right", "ada", "CHG-7")]
    statement = '"right" (chosen by ada (unverified user): "CHG-7")'
    for options in ("--reason chg-7", "--actor ada", "--actor ada --reason NIGHTLY", "--actor bob --reason CHG-7"):
        assert list_history(site, *options.split()) == chosen
        assert statement in site.cli.expect(0, "history", "a", *options.split())
    assert list_history(site, "--actor", "ada", "--reason", "CHG-8") == []
    assert site.cli.read(0, "history", "b", "--actor", "ada")[0]["entries"] == []
    assert statement in site.cli.expect(0, "history")
    assert statement in site.cli.expect(0, "blame", "a")
    assert "chosen by ada" in site.cli.expect(0, "blame", "b")
    async with visitor(server, Role.AUDITOR) as user:
        assert (await user.get(f"/bindings/1/objects/{site.find('a')}")).text.count("CHG-7") == 2
        assert "CHG-7" in (await user.get("/history?actor=ada")).text
        assert "NIGHTLY" in (await user.get("/search?q=CHG-7")).text
    [message] = [message for message in await read_operations(site.context) if message.choices]
    assert (message.actor, list(message.choices)) == ("bob", ["description"])

    write(site, "tags", "never seen")
    await sync(site, "tags")
    assert site.read()["a"] == "never seen"
    assert list_history(site, "--actor", "ada") == chosen
    assert "chosen by" not in site.cli.expect(0, "blame", "a")


@pytest.mark.parametrize("chosen", ["tags", "sheet"])
async def test_resolved_conflict_needs_no_attention_before_the_next_pass(
    site: Installation, server: Served, chosen: str
) -> None:
    resolve(site, "tags", "a")
    await sync(site, "sheet")  # The pass of another source changes nothing about that.
    resolve(site, chosen, "a")  # Neither does a second decision about the same conflict.
    async with visitor(server, Role.OPERATOR) as user:
        assert "1 conflict<" in (await user.get("/")).text
        [problem] = [problem for status in await list_syncs(site.context) for problem in status.problems]
        assert problem.message == "sheet owns description of 1 LabTag object, but tags has a different value."

        resolve(site, chosen, "b")
        assert '/conflicts">See conflicts' not in (await user.get("/")).text
    assert await get_states(site) == {"sheet": "in_sync", "tags": "pending"}


@pytest.mark.long
async def test_choice_outlasts_a_rename_transfers_and_a_rebuild_and_is_in_an_export(site: Installation) -> None:
    resolve(site, "tags", "LabTag", "A", "name=b")
    for old, new, description in (("sheet", "assets", "wrong"), ("tags", "scan", "right")):
        site.cli.expect(0, "ownership", "transfer", old, new, "--yes")
        write(site, new, description, names="ac")
        (site.cli.folder / new / "tags.jsonl").replace(site.cli.folder / old / "tags.jsonl")
        file = get_file(site, new)
        file.write_text(file.read_text().replace(f"directory: {new}", f"directory: {old}"))
        await sync(site, new)
    site.cli.expect(0, "rebuild")
    assert (await sync(site, "assets")).plan.conflicts == {"overruled": 2}
    assert site.read() == {"a": "right", "c": "right"}

    site.cli.expect(0, "export", "evidence")
    report = site.cli.expect(0, "history", "--export", "evidence", "--output", "html")
    section = report.partition('<section id="resolved">')[2].partition("</section>")[0]
    assert section.count("<td>description</td><td>tags</td><td>ada (unverified user)</td><td>CHG-7</td>") == 2
    assert report.count("Chosen by <bdi>ada (unverified user)</bdi>") == 2


async def test_chosen_name_renames_the_object(site: Installation) -> None:
    node_id = site.find("b")
    write(site, "tags", "wrong", names="ac")
    await sync(site, "tags")
    resolve(site, "tags", "b")
    await sync(site, "tags")
    await sync(site, "sheet")
    assert (site.find("c"), sorted(site.read())) == (node_id, ["a", "c"])
    assert await get_states(site) == {"sheet": "in_sync", "tags": "in_sync"}


@pytest.mark.long
async def test_chosen_values_are_proposed_and_a_changed_mind_withdraws_one(site: Installation) -> None:
    proposals = site.cli.sandbox.store.proposed_changes
    resolve(site, "tags", "a", "b")
    await sync(site, "tags", policy=PROPOSE)
    assert (site.read(), await site.app.conflicts()) == ({"a": "wrong", "b": "wrong"}, [])

    resolve(site, "sheet", "b")
    await sync(site, "tags", policy=PROPOSE)
    assert [change.state for change in proposals.items] == ["closed", "open"]
    proposals.merge(proposals.items[-1].id)
    for source in ("sheet", "tags"):
        assert (await sync(site, source, policy=PROPOSE)).plan.conflicts == {"overruled": 1}
    assert list_history(site, "--branch", "main", "--reason", "CHG-7") == [("a", "right", "ada", "CHG-7")]
    assert "chosen by ada" in site.cli.expect(0, "history", "a", "--branch", "main")
    assert site.read() == {"a": "right", "b": "wrong"}
    assert await get_states(site) == {"sheet": "in_sync", "tags": "in_sync"}


async def request_approval(site: Installation) -> str:
    resolve(site, "tags", "a", "b")
    site.cli.declare("require_approval = { forced_conflicts = true }")
    site.cli.expect(7, "sync", "--yes")
    (run,) = [run for status in await list_syncs(site.context) for run in status.waiting_runs]
    return run


@pytest.mark.long
async def test_chooser_can_approve_neither_the_request_nor_its_remainder(site: Installation) -> None:
    run = await request_approval(site)
    ada, bob = [SecretStr((await create_token(site.context, name, Role.APPROVER)).text) for name in ("Ada", "Bob")]
    with pytest.raises(ForbiddenError, match="their own"):
        await site.app.approve(run, reason="mine", token=ada)
    remainder = (await site.app.reject(run, reason="not b", only=["b"], token=ada)).remainder
    assert remainder is not None
    with pytest.raises(ForbiddenError, match="their own"):
        await site.app.approve(remainder, reason="mine", token=ada)

    site.cli.expect(
        0, "approve", remainder, "--reason", "ok", "--yes", APPLY_LEDGER_APPROVER_TOKEN=bob.get_secret_value()
    )
    assert site.read() == {"a": "right", "b": "wrong"}


@pytest.mark.long
async def test_choice_and_its_request_lapse_if_the_source_states_another_value(site: Installation) -> None:
    await request_approval(site)
    write(site, "tags", "unseen")
    site.cli.expect(0, "sync", "--yes")
    assert (await get_states(site))["tags"] == "problems"
    assert [item.value for item in await site.app.conflicts()] == ["unseen", "unseen"]


async def test_revert_of_the_write_opens_the_conflict_again(site: Installation) -> None:
    resolve(site, "tags", "a", "b")
    written = await sync(site, "tags")
    site.cli.expect(0, "apply", *reviewed(site.cli.read(0, "revert", written.plan.run_id)))
    assert (await sync(site, "tags")).plan.conflicts == {"open": 2}
    assert site.read() == {"a": "wrong", "b": "wrong"}


@pytest.mark.long
@pytest.mark.rules("G12")
async def test_masked_value_is_chosen_by_its_field_and_never_shown(site: Installation, server: Served) -> None:
    for source, description in (("sheet", "wrong"), ("tags", "right")):
        write(site, source, description, community=f"hunter-{source}")
        await sync(site, source)
    assert "several fields: community, description" in resolve(site, "tags", "a", code=64)
    assert "No object named" in resolve(site, "tags", "z", code=64)

    async with visitor(server, Role.OPERATOR) as user:
        form = await user.get(f"/bindings/1/resolve?use=tags:{site.find('a')}:community")
    assert "LabTag.community" in form.text
    printed = resolve(site, "tags", "a", "--field", "community")
    events = site.cli.expect(0, "replay", "--output", "json")
    assert "hunter" not in form.text + printed + events
    guess = hashlib.sha256(b'{"sheet":"hunter-sheet","tags":"hunter-tags"}')
    assert guess.hexdigest() not in events
    assert (await sync(site, "tags")).plan.conflicts == {"chosen": 1, "open": 3}


async def test_stale_form_records_nothing_and_shows_the_new_value(site: Installation, server: Served) -> None:
    async with visitor(server, Role.APPROVER) as user:
        form = await user.form(f"/bindings/1/resolve?use=tags:{site.find('a')}:description")
        assert (await user.send("/bindings/1/resolve", form | {"reason": " "})).status_code == 422
        write(site, "tags", "unseen")
        await sync(site, "tags")

        refusal = await user.send("/bindings/1/resolve", form | {"reason": "checked"})
        assert (refusal.status_code, len(await site.app.conflicts())) == (409, 2)
        assert "unseen" in refusal.text
        await user.send("/bindings/1/resolve", hidden_fields(refusal.text) | {"reason": "checked"})
    assert [item.name for item in await site.app.conflicts()] == ["b"]


@pytest.mark.long
@pytest.mark.parametrize("is_written", [False, True])
async def test_stale_form_does_not_replace_the_decision_of_a_colleague(
    site: Installation, server: Served, is_written: bool
) -> None:
    async with visitor(server, Role.APPROVER) as user:
        form = await user.form(f"/bindings/1/resolve?use=sheet:{site.find('a')}:description")
        resolve(site, "tags", "a")
        if is_written:
            await sync(site, "tags")

        refusal = await user.send("/bindings/1/resolve", form | {"reason": "checked"})

        assert refusal.status_code == 409
        decision = "ada (unverified user) has chosen the value of 'tags' for description of LabTag 'a'"
        assert f'{decision}. Reason: "CHG-7".' in html.unescape(refusal.text)
        for source in ("tags", "sheet"):
            await sync(site, source)
        assert site.read()["a"] == "right"

        repeated = await user.send("/bindings/1/resolve", hidden_fields(refusal.text) | {"reason": "checked"})
        assert repeated.status_code == 200
    await sync(site, "sheet")
    assert site.read()["a"] == "wrong"


async def test_form_that_is_opened_from_a_stale_list_shows_the_decision(site: Installation, server: Served) -> None:
    path = f"/bindings/1/resolve?use=sheet:{site.find('a')}:description"
    async with visitor(server, Role.APPROVER) as user:
        assert "Already resolved" not in (await user.get(path)).text
        resolve(site, "tags", "a")
        assert "Already resolved: ada (unverified user) chose the value of tags" in strip_tags(
            (await user.get(path)).text
        )


async def test_stale_form_does_not_end_the_pause_of_a_colleague(site: Installation, server: Served) -> None:
    await declare_sync(site.context, site.app.settings.sync[0])
    await pause_sync(site.context.acting_as("ada"), NAME, reason="maintenance")
    path, unpause = f"/syncs/{NAME}", {"command": "unpause", "reason": "done"}
    async with visitor(server, Role.OPERATOR) as user:
        form = await user.form(path)
        await pause_sync(site.context.acting_as("grace"), NAME, reason="INC-9")

        refusal = await user.send(path, form | unpause)

        assert refusal.status_code == 409
        assert 'grace (unverified user) has paused the sync. Reason: "INC-9".' in html.unescape(refusal.text)
        assert (await site.get_status()).paused
        await user.send(path, await user.form(path) | unpause)
    assert not (await site.get_status()).paused


async def test_choice_for_a_paused_sync_leads_to_its_controls(site: Installation, server: Served) -> None:
    await declare_sync(site.context, site.app.settings.sync[0])
    await pause_sync(site.context, NAME, reason="maintenance")
    async with visitor(server, Role.OPERATOR) as user:
        form = await user.form(f"/bindings/1/resolve?use=tags:{site.find('a')}:description")
        page = (await user.send("/bindings/1/resolve", form | {"reason": "checked"})).text
    assert "is paused" in page
    assert f'href="/syncs/{NAME}"' in page


@pytest.mark.long
async def test_chosen_value_waits_if_it_would_undo_a_protected_edit(site: Installation) -> None:
    file = get_file(site, "tags")
    file.write_text(file.read_text() + "on_drift: hold\n")
    site.cli.sandbox.store.update(site.find("a"), {"description": "manual"}, branch="main")
    resolve(site, "tags", "a", "b")
    request = (await sync(site, "tags")).held_run
    assert request is not None

    await site.app.reject(request.run_id, reason="the edit is right")
    await sync(site, "tags")
    await sync(site, "sheet")
    assert site.read() == {"a": "manual", "b": "right"}
    assert await get_states(site) == {"sheet": "in_sync", "tags": "in_sync"}


@pytest.mark.long
async def test_token_resolves_under_its_name_unless_it_is_bound_to_a_source(site: Installation, server: Served) -> None:
    bound = await create_token(site.context, "team", Role.OPERATOR, sources=["tags"])
    body = {
        "use": [{"node_id": site.find("a"), "field": "description", "source": "tags"}],
        "position": 99,
        "reason": "x",
    }
    async with visitor(server, None) as user:
        headers = {"Authorization": f"Bearer {bound.text}"}
        response = await user.client.post(f"{BASE}/bindings/1/conflicts/resolve", json=body, headers=headers)
        assert response.status_code == 403
        await user.log_in(bound.text)
        assert "Use this value" not in (await user.get("/conflicts")).text
        assert (await user.send("/bindings/1/resolve", await user.form("/conflicts"))).status_code == 403

    async with listening(server) as url:
        variables = {"APPLY_LEDGER_SERVER": url, "APPLY_LEDGER_TOKEN": server.tokens[Role.OPERATOR]}
        remote = CommandLine(site.cli.folder / "tags", site.cli.sandbox, "main", site.cli.data_dir, variables)
        await asyncio.to_thread(remote.expect, 0, "resolve", "a", "--use", "tags", "--reason", "checked", "--yes")
    assert "chosen by the operator (token)" in site.cli.expect(0, "blame", "a")


@pytest.mark.long
@pytest.mark.browser
async def test_values_are_chosen_together_and_singly_on_a_phone(site: Installation, server: Served) -> None:
    async with listening(server) as origin, chromium() as browser, open_window(browser, origin) as window:
        page = window.page

        async def check_page() -> None:
            await window.require_accessible()
            await window.require_no_sideways_scroll()

        async def confirm(button: str) -> None:
            await page.get_by_label("Reason").fill("read from the label")
            await check_page()
            await page.get_by_role("button", name=button).click()
            await page.get_by_role("link", name="See conflicts").click()

        await page.set_viewport_size({"width": NARROW[0], "height": NARROW[1]})
        await window.log_in(server.tokens[Role.OPERATOR], "/conflicts")
        for name in "ab":
            await page.get_by_label(f"Select the value of tags for description of {name}").check()
        await check_page()
        await page.get_by_role("button", name="Use the selected values").click()
        await confirm("Use these values")

        await page.get_by_text("No open conflicts").wait_for()
        await page.get_by_role("link", name="Use this value").last.click()  # That of the sheet, for b.
        await confirm("Use this value")
        await window.require_clean()
    await sync(site, "tags")
    assert site.read() == {"a": "right", "b": "wrong"}


@pytest.mark.long
@pytest.mark.browser
async def test_refresh_keeps_the_typed_reason_and_lets_the_shown_pause_end(site: Installation, server: Served) -> None:
    await declare_sync(site.context, site.app.settings.sync[0])
    await pause_sync(site.context.acting_as("ada"), NAME, reason="maintenance")
    async with listening(server) as origin, chromium() as browser, open_window(browser, origin) as window:
        page = window.page
        await window.log_in(server.tokens[Role.OPERATOR], f"/syncs/{NAME}")
        await page.get_by_label("Reason to unpause").fill("done")
        await page.get_by_role("heading", level=1).click()
        await pause_sync(site.context.acting_as("grace"), NAME, reason="INC-9")
        await page.get_by_text("INC-9").wait_for()

        assert await page.get_by_label("Reason to unpause").input_value() == "done"
        await page.get_by_role("button", name="Unpause").click()
        await page.get_by_label("Reason to pause").wait_for()
    assert not (await site.get_status()).paused
