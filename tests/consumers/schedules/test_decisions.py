"""A decision triggers the next pass, and does not make a running pass look like a failure."""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any

import pytest
from pydantic import SecretStr

from ledger import PlanOptions, Policy
from ledger.app.apply import commit_plan
from ledger.app.runs.submit import Receipt
from ledger.app.sync import passes
from ledger.app.sync.schedules import pause_sync, unpause_sync
from ledger.app.tokens import Role, create_token
from ledger.app.worker.notifications.collector import collect_notifications
from ledger.app.worker.notifications.outbox import Outbox
from tests.support.harness.installation import NAME, Installation
from tests.support.harness.metrics import read_metric
from tests.support.ledgers.store import connection_to
from tests.support.web.api import BASE, served
from tests.support.web.visitors import visitor


@dataclass
class Request:
    """A request to delete the tags g and h, and its approver."""

    site: Installation
    run_id: str
    token: SecretStr

    async def approve(self) -> None:
        await self.site.app.approve(self.run_id, reason="retired", token=self.token)

    async def reopen(self) -> None:
        await self.site.app.reopen(self.run_id, reason="retired", token=self.token)

    async def reject(self, *only: str) -> str | None:
        return (await self.site.app.reject(self.run_id, reason="in use", only=only, token=self.token)).remainder


@pytest.fixture
def settings_toml(settings_toml: str) -> str:
    """Return a schedule that does not become due during a test."""
    return settings_toml.replace("@hourly", "0 0 29 2 *")


@pytest.fixture
async def waiting(site: Installation) -> Request:
    site.write("abcdefgh")
    await site.sync()
    site.write("abcdef")
    run_id = (await site.sync()).waiting_run
    assert run_id is not None
    return Request(site, run_id, SecretStr((await create_token(site.context, "grace", Role.APPROVER)).text))


# The next pass


async def test_approval_triggers_one_pass_that_starts_after_its_run(
    site: Installation, waiting: Request, private_dsns: dict[str, str]
) -> None:
    site.write("abcde")
    await waiting.approve()
    assert await site.run_due_pass() is None
    assert (await site.app.wait(waiting.run_id)).status == "applied"

    status = await site.run_due_pass()
    assert status is not None
    assert list(status.waiting_titles.values()) == ["Delete f"]
    async with connection_to(private_dsns["admin"]) as connection:
        assert await connection.fetchval("select retry_requested_at from ledger.schedule") is None

    await waiting.approve()  # An approver, who may not trigger a sync, cannot do so by repeating a decision.
    assert await site.run_due_pass() is None


async def test_rejections_and_their_reopening_trigger_a_pass(site: Installation, waiting: Request) -> None:
    remainder = await waiting.reject("g")
    status = await site.run_due_pass()
    assert status is not None
    assert (status.waiting_runs, status.kept_objects) == ((remainder,), 1)
    await waiting.reject("g")
    assert await site.run_due_pass() is None

    await site.app.reject(str(remainder), reason="in use", token=waiting.token)
    status = await site.run_due_pass()
    assert status is not None
    assert (status.state, status.kept_objects) == ("in_sync", 2)

    await waiting.reopen()
    status = await site.run_due_pass()
    assert status is not None
    assert list(status.waiting_titles.values()) == ["Delete g"]


@pytest.mark.long
async def test_approver_triggers_a_pass_only_by_deciding(
    site: Installation, waiting: Request, private_dsns: dict[str, str]
) -> None:
    path = f"/bindings/1/runs/{waiting.run_id}"
    async with (
        served(private_dsns, commands=site.context) as api,
        api.client(Role.APPROVER) as client,
        visitor(api, Role.APPROVER) as user,
    ):
        assert (await client.post(f"{BASE}/syncs/{NAME}/trigger")).status_code == 403
        form = await user.form(f"{path}/review") | {"decision": "reject", "reason": "in use"}
        assert (await user.send(f"{path}/review", form)).status_code == 303
        assert await site.run_due_pass() is not None

        body = {"expected_checksum": form["expected_checksum"], "reason": "retired"}
        assert (await client.post(f"{BASE}{path}/reopen", json=body)).is_success
        assert await site.run_due_pass() is not None


async def test_request_of_a_paused_sync_may_be_out_of_date(
    site: Installation, waiting: Request, private_dsns: dict[str, str]
) -> None:
    path = f"/bindings/1/runs/{waiting.run_id}/review"
    async with served(private_dsns) as server, visitor(server, Role.APPROVER) as user:
        assert "may be out of date" not in (await user.get(path)).text
        await pause_sync(site.context, NAME)
        assert f"may be out of date. The sync {NAME} is paused" in (await user.get(path)).text


async def test_decision_bypasses_neither_a_pause_nor_a_freeze(site: Installation, waiting: Request) -> None:
    await pause_sync(site.context, NAME)
    remainder = await waiting.reject("g")
    status = await site.get_status()
    assert (status.paused, status.triggered) == (True, False)
    await unpause_sync(site.context, NAME)

    site.cli.expect(0, "freeze", "--reason", "year end")
    await site.app.reject(str(remainder), reason="in use", token=waiting.token)
    assert await site.run_due_pass() is None
    site.cli.expect(0, "unfreeze", "--reason", "new year")
    assert await site.run_due_pass() is not None


async def test_decision_succeeds_quietly_if_the_database_refuses_the_trigger(
    site: Installation, waiting: Request, private_dsns: dict[str, str]
) -> None:
    async with connection_to(private_dsns["admin"]) as connection:
        await connection.execute("revoke execute on function ledger.control_schedule from ledger_writer")
    login = {
        "APPLY_LEDGER_DSN": private_dsns["writer"],
        "APPLY_LEDGER_APPROVER_TOKEN": waiting.token.get_secret_value(),
    }
    output = site.cli.expect(0, "reject", waiting.run_id, "--reason", "in use", **login)
    assert "schedule" not in output
    assert (await site.app.get_run(waiting.run_id)).status == "rejected"
    assert await site.run_due_pass() is None


async def test_decision_on_a_revert_triggers_a_pass(site: Installation) -> None:
    revert = await site.app.revert(str((await site.sync()).last_run))
    run = await site.app.apply(revert.run, expected_checksum=None, policy=Policy(allow_deletes=True))
    assert run.status == "waiting"
    token = SecretStr((await create_token(site.context, "grace", Role.APPROVER)).text)
    await site.app.reject(run.run_id, reason="not needed", token=token)
    assert (await site.get_status()).triggered


# A pass that is already running


@dataclass
class Observer:
    """Looks at everything that could call the sync failing."""

    site: Installation
    dsn: str
    outbox: Outbox

    async def is_failing(self) -> bool:
        """Return whether the sync is failing, and assert that its status, the metric and the SQL view agree."""
        is_failing = (await self.site.get_status()).state == "failing"
        assert (await read_metric(self.site, "sync_state", by="state")).get("failing", 0) == is_failing
        async with connection_to(self.dsn) as connection:
            assert await connection.fetchval("select failing_since is not null from ledger.sync") == is_failing
        return is_failing

    async def list_notifications(self) -> list[str]:
        await collect_notifications(await self.site.context.get_ledger(), self.outbox, ["run_failed", "sync_failing"])
        return [message.title for message in self.outbox.pending]


@pytest.fixture
def observer(site: Installation, private_dsns: dict[str, str]) -> Observer:
    return Observer(site, private_dsns["reader"], Outbox(since=datetime.now(UTC)))


def overtake_first_plan(waiting: Request, monkeypatch: pytest.MonkeyPatch) -> None:
    """Let the request be approved and applied just before the next pass commits its first plan."""

    async def approve_first(*arguments: Any, **options: Any) -> Receipt:
        monkeypatch.setattr(passes, "commit_plan", commit_plan)
        await waiting.approve()
        await waiting.site.app.wait(waiting.run_id)
        return await commit_plan(*arguments, **options)

    waiting.site.write("abcdefx")
    monkeypatch.setattr(passes, "commit_plan", approve_first)


def call_around(name: str, look: Callable[[], Awaitable[None]], monkeypatch: pytest.MonkeyPatch) -> None:
    """Call ``look`` before and after each time that a pass calls one of its functions."""
    function = getattr(passes, name)

    async def call(*arguments: Any, **options: Any) -> Any:
        await look()
        result = await function(*arguments, **options)
        await look()
        return result

    monkeypatch.setattr(passes, name, call)


@pytest.mark.long
@pytest.mark.parametrize("is_scheduled", [True, False], ids=["scheduled", "sync --yes"])
async def test_pass_that_replaces_its_stale_plan_never_fails(
    site: Installation, waiting: Request, observer: Observer, monkeypatch: pytest.MonkeyPatch, is_scheduled: bool
) -> None:
    async def expect_quiet() -> None:
        assert not await observer.is_failing()
        assert await observer.list_notifications() == []

    overtake_first_plan(waiting, monkeypatch)
    call_around("wait_for_run", expect_quiet, monkeypatch)
    if is_scheduled:
        await site.sync()
    else:
        await site.app.sync("config.yml", PlanOptions(prune=True))

    await expect_quiet()
    status = await site.get_status()
    runs = [await site.app.get_run(run_id) for run_id in status.last_pass_runs]
    assert [(run.status, run.error) for run in runs] == [("refused", "StalePlanError"), ("applied", None)]
    assert (status.state, "".join(sorted(site.read()))) == ("in_sync", "abcdefx")

    observer.outbox = Outbox(since=observer.outbox.since)  # A receiver that looks only afterwards.
    await expect_quiet()


@pytest.mark.long
async def test_scheduled_plan_that_is_refused_before_the_pass_has_recorded_it_is_no_failure(
    site: Installation, waiting: Request, observer: Observer, monkeypatch: pytest.MonkeyPatch
) -> None:
    seen = []

    async def finish_run_first(*arguments: Any) -> None:
        await site.app.wait(arguments[2].run_id)
        seen.append((await observer.is_failing(), await observer.list_notifications()))

    overtake_first_plan(waiting, monkeypatch)
    monkeypatch.setattr(passes, "record_commit", finish_run_first)
    await site.sync()
    assert seen == [(False, [])] * 2


@pytest.mark.long
async def test_pass_that_gives_up_on_a_stale_plan_fails_until_a_later_pass_succeeds(
    site: Installation, waiting: Request, observer: Observer, monkeypatch: pytest.MonkeyPatch
) -> None:
    seen = []

    async def look() -> None:
        seen.append(await observer.is_failing())
        await observer.list_notifications()

    overtake_first_plan(waiting, monkeypatch)
    call_around("wait_for_run", look, monkeypatch)
    monkeypatch.setattr(passes, "MAX_REPLANS", 0)
    assert (await site.sync()).error_code == "StalePlanError"
    assert await observer.list_notifications() == ["Run failed: tags", f"Sync failing: {NAME}"]

    await site.sync()
    assert seen == [False, False, True, False]
    assert (await observer.list_notifications())[2:] == [f"Sync recovered: {NAME}"]


async def test_stale_plan_that_no_pass_replaces_fails_at_once(
    site: Installation, waiting: Request, observer: Observer
) -> None:
    site.write("abcdefghx")
    plan = await site.app.plan("config.yml")
    await waiting.approve()
    await site.app.wait(waiting.run_id)
    await site.app.apply(plan.run, expected_checksum=None)
    assert await observer.is_failing()
    assert await observer.list_notifications() == ["Run failed: tags"]


async def test_damaged_summary_does_not_break_the_status(
    site: Installation, observer: Observer, private_dsns: dict[str, str]
) -> None:
    await site.sync()
    async with connection_to(private_dsns["admin"]) as connection:
        await connection.execute("""update ledger.last_pass set summary = '{"duration": "never"}'""")
    assert not await observer.is_failing()
