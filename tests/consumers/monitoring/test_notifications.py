"""Notifications from a real ledger, through Apprise, to a local webhook."""

import asyncio
import json
import sys
from pathlib import Path
from unittest import mock

import pytest
import yaml

from ledger import Application, PlanOptions, Prompts
from ledger.app.context import Context
from ledger.app.settings import DestinationSettings, load_settings
from ledger.app.tokens import Role
from ledger.core.errors import ApplyLedgerError, ConfigurationError
from ledger.events.run_state import RunState
from ledger.lifecycle.sync_status import PassSummary, SyncTarget
from ledger.plan.report import UnmappedColumn, UnmappedValues
from ledger.store.runs import RunFilter
from scripts.servers.sandbox.faults import FaultAnswer, FaultRule
from tests.support.harness.cli import CONFIGURATION, SYNC
from tests.support.harness.installation import Installation
from tests.support.harness.metrics import read_metric
from tests.support.harness.notifications import DASHBOARD, create_notifier, poll, webhook
from tests.support.servers.webhook import SECRET, Webhook
from tests.support.web.api import served
from tests.support.web.visitors import visitor

__all__ = ["webhook"]


def write_source(source: str = "tags", **descriptions: str) -> str:
    Path("data").mkdir(exist_ok=True)
    rows = [{"id": name, "name": name, "description": text} for name, text in descriptions.items()]
    Path("data/tags.jsonl").write_text("".join(f"{json.dumps(row)}\n" for row in rows))
    Path("config.yml").write_text(CONFIGURATION.replace("name: tags", f"name: {source}"))
    return "config.yml"


async def fail_pass(app: Application) -> None:
    config = write_source()
    Path("data/tags.jsonl").unlink()
    with pytest.raises(ApplyLedgerError):
        await app.sync(config)


async def fail_run(app: Application) -> str:
    plan = await app.plan(write_source(red="refused"))
    (plan.run_dir / "A/BuiltinTag.parquet").write_text("")
    receipt = await app.commit(plan.run, expected_checksum=plan.plan_checksum)
    return (await app.wait(receipt)).run_id


@pytest.mark.slow
async def test_lost_values_are_not_called_a_mass_delete(
    site: Installation, webhook: Webhook, private_dsns: dict[str, str]
) -> None:
    site.write("abcdef")
    await site.sync()
    site.write("abcdef", "")
    output = site.cli.expect(7, *SYNC)
    run_id = str((await site.get_status()).waiting_run)
    await poll(site.context)
    [sent] = webhook.drain()
    async with served(private_dsns) as api, visitor(api, Role.OPERATOR) as browser:
        page = (await browser.get(f"/bindings/1/runs/{run_id}/review")).text

    for text in (output, site.cli.expect(0, "show", run_id), sent["message"], page):
        assert "values lost" in text.lower()
        assert "mass delete" not in text.lower()


async def test_waiting_plan_is_reported_once(app: Application, context: Context, webhook: Webhook) -> None:
    destination = DestinationSettings(**dict(app.settings.destination[0].binding), require_approval="always")
    async with Application.open(app.settings.model_copy(update={"destination": (destination,)})) as strict:
        run = (await strict.sync(write_source(red="1"))).run
        await asyncio.gather(poll(context), poll(context), poll(context))
        await strict.sync(write_source(red="1"))
        await poll(context)
    [sent] = webhook.drain()
    assert run is not None
    assert sent["title"] == "Decision needed: tags"
    assert sent["message"].startswith("tags: Create red. ")
    assert sent["message"].endswith(f"{DASHBOARD}/bindings/1/runs/{run.run_id}/review")


@pytest.mark.slow
async def test_name_cannot_become_a_link_or_a_mention(app: Application, context: Context, webhook: Webhook) -> None:
    markup = ["@channel", "<!here>", "<@U1>", "[OK](x)", "http://1.1", "evil.io", "&#64;all"]
    name = " ".join(markup)
    destination = DestinationSettings(**dict(app.settings.destination[0].binding), require_approval="always")
    async with Application.open(app.settings.model_copy(update={"destination": (destination,)})) as strict:
        run = (await strict.sync(write_source("tags", **{name: "1"}))).run
        await poll(context)
    [sent] = webhook.drain()
    assert run is not None
    assert name in sent["message"].replace("\u200b", "")
    assert [text for text in [*markup, "](", "<!", "@U1"] if text in sent["message"]] == []
    assert sent["message"].endswith(f"\n{DASHBOARD}/bindings/1/runs/{run.run_id}/review")


@pytest.mark.slow
async def test_backlog_leaves_out_superseded_request(app: Application, context: Context, webhook: Webhook) -> None:
    destination = DestinationSettings(**dict(app.settings.destination[0].binding), require_approval="always")
    webhook.status = 503
    async with Application.open(app.settings.model_copy(update={"destination": (destination,)})) as strict:
        for description in ("first", "second"):
            run = (await strict.sync(write_source(red=description))).run
            assert not await poll(context)
    webhook.drain()
    webhook.status = 200
    assert await poll(context)
    assert run is not None
    assert [sent["message"].split()[-1] for sent in webhook.drain()] == [
        f"{DASHBOARD}/bindings/1/runs/{run.run_id}/review"
    ]


@pytest.mark.long
@pytest.mark.slow
async def test_old_and_repeated_run_failures_are_not_reported(
    app: Application, context: Context, webhook: Webhook
) -> None:
    await fail_run(app)
    await poll(context)
    first = await fail_run(app)
    await fail_run(app)
    await app.sync(write_source(red="1"))
    second = await fail_run(app)
    await poll(context, subjects=["run_failed"])
    assert [(sent["title"], sent["message"].split()[-1]) for sent in webhook.drain()] == [
        ("Run failed: tags", f"{DASHBOARD}/bindings/1/runs/{run_id}") for run_id in (first, second)
    ]


@pytest.mark.long
@pytest.mark.slow
async def test_only_new_conflicts_are_reported_without_values(
    app: Application, context: Context, webhook: Webhook
) -> None:
    await app.sync(write_source("netbox", a="1", b="1", c="1"))
    for b, c in (("private", "1"), ("changed", "1"), ("changed", "2")):
        await app.sync(write_source("cmdb", a="private", b=b, c=c))
        await poll(context)
    text = "cmdb disagrees with netbox on BuiltinTag.description"
    assert [sent["message"].splitlines() for sent in webhook.drain()] == [
        ["2 new, 2 open.", f"{text} (2)", f"{DASHBOARD}/conflicts"],
        ["1 new, 3 open.", f"{text} (1)", f"{DASHBOARD}/conflicts"],
    ]


@pytest.mark.long
@pytest.mark.slow
async def test_problem_is_reported_once_while_it_is_open(site: Installation, webhook: Webhook) -> None:
    await poll(site.context)
    for _occurrence in range(2):
        site.cli.source({"name": "a"}, {"description": "private"})
        for _pass in range(2):
            await site.sync()
            await poll(site.context)
        [sent] = webhook.drain()
        assert (sent["title"], "private" in sent["message"]) == ("New problem: hourly", False)
        site.write("a")
        await site.sync()
        await poll(site.context)


@pytest.mark.slow
async def test_rejection_is_reported_once(site: Installation, webhook: Webhook) -> None:
    await poll(site.context)
    await site.app.sync("config.yml")
    site.write("a")
    held = await site.app.sync("config.yml", PlanOptions(prune=True))
    await site.app.reject(held.plan.run_id, reason="They are still in use.")
    for _poll in range(2):
        await poll(site.context)
    assert [sent["title"] for sent in webhook.drain()] == ["Changes rejected: tags"]


@pytest.mark.long
@pytest.mark.slow
async def test_kept_object_is_reported_once(site: Installation, webhook: Webhook) -> None:
    await poll(site.context)
    await site.sync()
    site.write("ab")
    run_id = str((await site.sync()).waiting_run)
    approver = site.cli.read(0, "token", "create", "grace", "--role", "approver")["token"]
    site.cli.expect(0, "reject", run_id, "--reason", "In use.", APPLY_LEDGER_APPROVER_TOKEN=approver)
    for _pass in range(2):
        await site.sync()
        await poll(site.context)
    [sent] = webhook.drain()
    assert "keeps 1 object that its source no longer has" in sent["message"]


@pytest.mark.long
@pytest.mark.slow
async def test_failing_sync_is_reported_once_per_outage(app: Application, context: Context, webhook: Webhook) -> None:
    await poll(context)
    for _outage in range(2):
        for _pass in range(2):
            await fail_pass(app)
            await poll(context)
        assert [sent["title"] for sent in webhook.drain()] == ["Sync failing: tags"]
        for _pass in range(2):
            await app.sync(write_source(red="1"))
            await poll(context)
        assert [(sent["title"], sent["type"]) for sent in webhook.drain()] == [("Sync recovered: tags", "success")]


async def test_outage_is_reported_once_per_cause_whatever_its_wording(context: Context, webhook: Webhook) -> None:
    await poll(context)
    ledger, target = await context.get_ledger(), SyncTarget("netbox", "https://infrahub.example", "main")
    for port, code in enumerate(["UnavailableError", "UnavailableError", "ConfigurationError", "UnavailableError"]):
        await ledger.syncs.record_pass(target, error=f"Port {port} does not answer.", error_code=code)
        await poll(context)
    first, second = webhook.drain()
    assert "is failing with UnavailableError." in first["message"]
    assert "is failing with ConfigurationError." in second["message"]


@pytest.mark.long
@pytest.mark.slow
async def test_retries_of_refused_writes_are_not_reported_again(site: Installation, webhook: Webhook) -> None:
    await poll(site.context)
    site.cli.source({"name": "a", "description": "bad"}, {"name": "b", "description": "bad"}, {"name": "c"})
    site.cli.sandbox.faults.add(FaultRule(answer=FaultAnswer.INVALID_VALUE, contains='"bad"', count=None))
    counts = []
    for _pass in range(2):
        await site.app.sync("config.yml", PlanOptions(continue_on_error=True), prompts=Prompts(confirm=lambda _: True))
        await poll(site.context, subjects=["run_failed"])
        counts.append(len(webhook.drain()))
    assert len(await (await site.context.get_ledger()).runs.list_all(RunFilter(status=RunState.FAILED))) == 4
    assert counts == [2, 0]


@pytest.mark.long
@pytest.mark.slow
async def test_unmapped_column_is_reported_once_and_counted_until_it_is_dismissed(
    site: Installation, webhook: Webhook
) -> None:
    async def sync() -> tuple[list[dict[str, str]], float]:
        await site.sync()
        await poll(site.context)
        return webhook.drain(), (await read_metric(site, "sync_unmapped_columns", by="sync"))["hourly"]

    sheet, config = Path("tags.csv"), Path("config.yml")
    sheet.write_text("name,left out\na,known\n")
    config.unlink()
    site.cli.expect(0, "init", "tags.csv", "--name", "tags", "--pair", "tags=BuiltinTag", "--create")
    await poll(site.context)
    assert await sync() == ([], 0)

    # The pass is killed after its commit.
    sheet.write_text("name,left out,description\na,known,private\nconfidential,,\n")
    with mock.patch("ledger.app.sync.passes.wait_for_run", side_effect=SystemError), pytest.raises(SystemError):
        await site.sync()
    await poll(site.context)
    [sent] = webhook.drain()
    assert sent["title"] == "Values not mapped: hourly"
    _, column, advice, link = sent["message"].splitlines()
    assert (column, link) == ("The column description of tags is not mapped.", f"{DASHBOARD}/syncs/hourly")
    assert await sync() == ([], 1)
    assert await sync() == ([], 1)

    # To dismiss a column is to update, and to remove the new field. That leaves only the lock changed.
    before = yaml.safe_load(config.read_text())
    site.cli.expect(0, *advice.partition(" apply-ledger ")[2].split())
    config.write_text(yaml.safe_dump(before))
    assert await sync() == ([], 0)


async def test_new_unmapped_columns_make_one_message_without_markup(context: Context, webhook: Webhook) -> None:
    await poll(context)
    ledger, target = await context.get_ledger(), SyncTarget("netbox", "https://infrahub.example", "main")
    known = UnmappedColumn(table="sites", name="known", cause="filled")
    new = (
        UnmappedColumn(table="evil.io", cause="first_row"),
        UnmappedColumn(table="racks", name="@channel\n", cause="outgrown"),
        *(UnmappedColumn(table="sites", name=f"c{number}", cause="filled") for number in range(10)),
    )
    for config_file, columns in (("netbox.yml", (known,)), ("<!here>.yml", (known, *new))):
        summary = PassSummary(unmapped=UnmappedValues(config_file=config_file, columns=columns))
        await ledger.syncs.record_pass(target, is_idle=True, summary=summary)
        await poll(context)
    first, second = (sent["message"] for sent in webhook.drain())
    assert "apply-ledger init --update --config-file netbox.yml\n" in first
    assert [text for text in ("known", "evil.io", "@channel", "<!here") if text in second] == []
    lines = second.replace("\u200b", "").splitlines()
    assert ("evil.io" in lines[1], "@channel" in lines[2], lines[11]) == (True, True, "and 2 more")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("subjects", "titles"),
    [
        (["run_failed"], ["Run failed: tags", "Sync recovered: hourly"]),
        (["run_failed", "sync_failing"], ["Run failed: tags", "Sync failing: hourly", "Sync recovered: hourly"]),
        (["new_problem"], []),
    ],
)
async def test_recovery_follows_only_a_reported_failure(
    site: Installation, webhook: Webhook, subjects: list[str], titles: list[str]
) -> None:
    await poll(site.context, subjects=subjects)
    site.cli.sandbox.faults.add(FaultRule(answer=FaultAnswer.INVALID_VALUE))
    failed = await site.sync(continue_on_error=False)
    await poll(site.context, subjects=subjects)
    await site.app.wait(await site.app.resume(str(failed.last_run)))
    await poll(site.context, subjects=subjects)
    await site.sync()
    await poll(site.context, subjects=subjects)
    assert [sent["title"] for sent in webhook.drain()] == titles


@pytest.mark.slow
async def test_sync_recovers_from_an_unreadable_configuration(site: Installation, webhook: Webhook) -> None:
    await poll(site.context)
    (site.cli.folder / "config.yml").write_text("{")
    await site.sync()
    await poll(site.context)
    site.write()
    await site.sync()
    await poll(site.context)
    assert [sent["title"] for sent in webhook.drain()] == ["Sync failing: hourly", "Sync recovered: hourly"]


async def test_message_is_kept_until_delivered(app: Application, context: Context, webhook: Webhook) -> None:
    await poll(context)
    await fail_pass(app)
    webhook.status = 503
    assert not await poll(context)
    [refused] = webhook.drain()
    assert SECRET not in str(await (await context.get_ledger()).workers.read_outbox("ops"))
    await app.sync(write_source(red="1"))
    webhook.status = 200
    assert await poll(context)
    assert await poll(context)
    repeated, recovery = webhook.drain()
    assert (repeated, recovery["title"]) == (refused, "Sync recovered: tags")


async def test_hanging_receiver_blocks_nothing(app: Application, context: Context, webhook: Webhook) -> None:
    stop = asyncio.Event()
    with Webhook() as hanging:
        hanging.responding.clear()
        Path("url").write_text(hanging.url)
        await asyncio.gather(poll(context), poll(context, name="slow"))
        await fail_pass(app)
        stuck = asyncio.create_task(poll(context, stop, name="slow", url_file="url"))
        message = await asyncio.to_thread(hanging.received.get, timeout=60)
        await poll(context, name="slow")
        assert not webhook.drain(), "another worker is sending this message"
        await poll(context)
        assert webhook.drain() == [message]
        stop.set()
        assert not await stuck
    await poll(context, name="slow")
    assert webhook.drain() == [message]


async def test_message_of_killed_worker_is_sent_when_its_lock_expires(
    app: Application, context: Context, webhook: Webhook, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("ledger.app.worker.notifications.notifier.LOCK_SECONDS", 0)
    await poll(context)
    await fail_pass(app)
    webhook.responding.clear()
    killed = asyncio.create_task(poll(context))
    message = await asyncio.to_thread(webhook.received.get, timeout=60)
    killed.cancel()
    webhook.responding.set()
    await poll(context)
    assert webhook.drain() == [message]


@pytest.mark.rules("G12")
@pytest.mark.parametrize("url", ["", SECRET, f"nope://{SECRET}", f"tgram://{SECRET}", f"json://a json://{SECRET}"])
def test_invalid_url_is_not_quoted(url: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("APPRISE_URL", url)
    with pytest.raises(ConfigurationError, match="APPRISE_URL") as caught:
        create_notifier()
    assert SECRET not in str(caught.value)


@pytest.mark.parametrize("key", ["url", "url_env", "url_file"])
def test_url_in_settings_is_rejected_and_not_quoted(key: str, tmp_path: Path) -> None:
    (tmp_path / "settings.toml").write_text(f'[[notification]]\nname = "ops"\n{key} = "slack://{SECRET}"')
    with pytest.raises(ConfigurationError, match="set url_env or url_file") as caught:
        load_settings(config=tmp_path / "settings.toml")
    assert SECRET not in str(caught.value)


def test_missing_extra_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sys.modules, "apprise", None)
    with pytest.raises(ConfigurationError, match="not installed") as caught:
        create_notifier()
    assert "apply-ledger[notifications]" in caught.value.next_action
