"""A scheduled pass that could not reach a server is tried again, and no other pass is."""

import asyncio
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

import httpx
import pytest

from consumers.writer.control import RunControl
from ledger.app.admin.freezes import freeze_destination, unfreeze_destination
from ledger.app.runs.execution import WaitOptions
from ledger.app.sync.schedules import record_failure
from ledger.app.tokens import Role
from ledger.core.binding import DestinationBinding
from ledger.core.errors import ApplyLedgerError
from ledger.core.principal import Principal
from ledger.events.run_state import RunState
from ledger.infrahub.errors import DestinationUnavailableError
from ledger.infrahub.gateway import open_gateway
from ledger.lifecycle.sync_status import SyncTarget
from producers.errors import PlanRefusedError, SourceUnavailableError
from scripts.servers.sandbox.faults import FaultAnswer, FaultRule
from tests.support.harness.cli import CONFIGURATION
from tests.support.harness.installation import NAME, SETTINGS
from tests.support.harness.notifications import poll, webhook
from tests.support.harness.outages import drop_requests, is_unreachable, running_worker
from tests.support.ledgers.clock import scheduler_clock
from tests.support.waiting import until_true
from tests.support.web.api import served
from tests.support.web.visitors import visitor

__all__ = ["webhook"]

FUTURE = datetime(2999, 1, 1, tzinfo=UTC)
MINUTE, HOUR = timedelta(minutes=1), timedelta(hours=1)
REST_SOURCE = """name: genericrestapi
  settings: {url: "http://source.invalid", auth_method: none, paged: false, attempts: %d}"""


@dataclass
class RestSource:
    """A server with one tag. ``failure`` is an exception or an HTTP status."""

    description: str = "old"
    failure: Exception | int | None = None
    requests: int = 0

    def answer(self, _request):
        self.requests += 1
        if isinstance(self.failure, Exception):
            raise self.failure
        return httpx.Response(self.failure or 200, json=[{"id": 1, "name": "a", "description": self.description}])


def configure_rest_source(site, attempts=1):
    configuration = CONFIGURATION.replace("name: jsonl\n  settings: {directory: data}", REST_SOURCE % attempts)
    (site.cli.folder / "config.yml").write_text(configuration)


@pytest.fixture
def settings_toml():
    """Return a schedule that is not due in any test."""
    month = (datetime.now(UTC).month + 5) % 12 + 1
    return SETTINGS.replace("@hourly", f"0 0 1 {month} *")


@pytest.fixture
def source(site, monkeypatch):
    server = RestSource()
    monkeypatch.setattr(httpx.HTTPTransport, "handle_request", server.answer)
    configure_rest_source(site)
    return server


@pytest.fixture
async def clock(site, private_dsns):
    async with scheduler_clock(private_dsns) as opened:
        yield opened


async def control(site, action, reason=""):
    ledger = await site.context.get_ledger()
    await ledger.schedules.control(NAME, action, Principal(name="olga", proof="token"), reason)


async def run_triggered_pass(site):
    await control(site, "trigger", "CHG-77")
    return await site.run_due_pass()


async def fail_pass_at_source(site, source):
    await site.sync()
    source.description = "new"
    source.failure = httpx.ConnectError("refused")
    return await run_triggered_pass(site)


async def end_infrahub_outage(site):
    """Do what a worker's probe does."""
    site.cli.sandbox.faults.clear()
    status = await site.get_status()
    ledger = await site.context.get_ledger()
    await ledger.outages.end(DestinationBinding(url=status.url, branch=status.branch))


async def count_events(site):
    ledger = await site.context.get_ledger()
    return sum(row.head_position for row in await ledger.bindings.list_all())


async def test_retry_after_an_outage_of_the_source_keeps_its_ticket_through_a_pause(site, source, clock):
    await fail_pass_at_source(site, source)
    source.failure = None
    await control(site, "pause")
    await clock.advance(HOUR)
    assert await site.run_due_pass() is None

    await control(site, "unpause")
    status = await site.run_due_pass()

    assert site.read() == {"a": "new"}
    assert "CHG-77" in (await site.app.get_run(status.last_run)).reason


async def test_freeze_delays_a_retry_and_keeps_its_ticket(site, source, clock):
    await fail_pass_at_source(site, source)
    source.failure = None
    await freeze_destination(site.context, reason="INC-1")
    await clock.advance(HOUR)
    assert await site.run_due_pass() is None

    await unfreeze_destination(site.context, reason="over")
    status = await site.run_due_pass()

    assert site.read() == {"a": "new"}
    assert "CHG-77" in (await site.app.get_run(status.last_run)).reason


async def test_one_worker_gets_the_retry_once_its_delay_has_passed(site, source, clock):
    status = await fail_pass_at_source(site, source)
    assert status.error_code == "SourceUnavailableError"
    assert status.retry_at - status.last_check >= timedelta(seconds=30)
    schedules = (await site.context.get_ledger()).schedules

    await clock.advance(MINUTE)
    claims = await asyncio.gather(*(schedules.claim_pass(NAME, worker, 3600, FUTURE) for worker in "abc"))

    assert sum(claims) == 1


async def test_retry_waits_for_the_probe_of_a_new_worker_and_keeps_its_ticket(site, clock):
    async def is_reachable():
        return not await is_unreachable(site)

    await site.sync()
    site.write(description="new")
    drop_requests(site)
    await run_triggered_pass(site)
    await clock.advance(HOUR)
    assert await site.run_due_pass() is None
    assert "Next try: when Infrahub answers." in " ".join(site.cli.expect(0, "status").split())

    site.cli.sandbox.faults.clear()
    async with running_worker(site):
        await until_true(is_reachable)
    status = await site.run_due_pass()

    assert status.state == "in_sync"
    assert "CHG-77" in (await site.app.get_run(status.last_run)).reason
    assert status.retry_at is None


async def test_refusal_by_the_source_is_not_retried(site, source, clock):
    await site.sync()
    source.failure = 401
    status = await run_triggered_pass(site)
    await clock.advance(HOUR)

    assert status.state == "failing"
    assert await site.run_due_pass() is None


async def test_pass_by_hand_is_not_retried(site, source, clock):
    await site.sync()
    await run_triggered_pass(site)
    await fail_by_hand(site, source, 503)
    await clock.advance(HOUR)

    assert await site.run_due_pass() is None


async def fail_by_hand(site, source, status):
    source.failure = status
    with pytest.raises(ApplyLedgerError):
        await site.app.sync(site.cli.folder / "config.yml")


async def test_outage_in_a_pass_by_hand_does_not_retry_a_refused_scheduled_pass(site, source, clock):
    await site.sync()
    source.failure = 401
    await run_triggered_pass(site)
    await fail_by_hand(site, source, 503)
    await clock.advance(HOUR)

    assert await site.run_due_pass() is None


async def test_refused_pass_by_hand_does_not_cancel_a_retry(site, source, clock):
    await fail_pass_at_source(site, source)
    await fail_by_hand(site, source, 401)
    source.failure = None
    await clock.advance(HOUR)

    assert (await site.run_due_pass()).state == "in_sync"


async def test_earlier_failures_of_another_kind_do_not_lengthen_the_first_delay(site, source):
    await site.sync()
    source.failure = 401
    for _ in range(3):
        await run_triggered_pass(site)
    source.failure = 503

    status = await run_triggered_pass(site)

    assert status.retry_at - status.last_check < MINUTE


async def test_infrahub_is_unreachable_also_if_the_source_fails_in_the_same_read(site):
    status = await site.sync()
    findings = []
    for error_class in (SourceUnavailableError, DestinationUnavailableError):
        findings += error_class("No answer.", next_action="wait").findings
    error = PlanRefusedError("Both reads failed.", findings=findings, next_action="wait")

    await record_failure(site.context, SyncTarget(status.source, status.url, status.branch), error)

    assert await is_unreachable(site)


async def test_retry_does_not_repeat_a_run_that_was_stopped_with_ctrl_c(site, source, clock, monkeypatch):
    ctrl_c = asyncio.Event()
    create_control = RunControl.__init__

    def interrupt_run(*arguments):
        ctrl_c.set()
        create_control(*arguments)

    await fail_pass_at_source(site, source)
    source.failure = None
    run_id = (await site.queue()).last_run
    monkeypatch.setattr(RunControl, "__init__", interrupt_run)
    await site.app.wait(run_id, WaitOptions(stop=ctrl_c))
    assert not (await site.get_status()).paused
    await clock.advance(HOUR)

    assert await site.run_due_pass() is None
    assert site.read() == {"a": "old"}


async def test_retry_leaves_an_interrupted_run_to_the_writer(site, source, clock):
    await site.sync()
    source.description = "new"
    site.cli.sandbox.faults.add(FaultRule(answer=FaultAnswer.UNAVAILABLE_503, count=None))
    run_id = (await site.queue()).last_run
    assert (await site.app.wait(run_id)).state is RunState.INTERRUPTED
    source.failure = 503
    await run_triggered_pass(site)
    source.failure = None
    await end_infrahub_outage(site)
    await clock.advance(HOUR)
    assert await site.run_due_pass() is None

    await site.app.resume(run_id, reason="Infrahub is back")
    await site.app.wait(run_id)

    assert (await site.run_due_pass()).state == "in_sync"


async def test_status_and_page_show_the_next_try_the_last_success_and_a_start(site, source, clock, private_dsns):
    failed = await fail_pass_at_source(site, source)
    output = " ".join(site.cli.expect(0, "status").split())
    assert f"Last success: {failed.last_success:%Y-%m-%dT%H:%MZ}." in output
    assert f"Next try: {failed.retry_at:%Y-%m-%dT%H:%MZ}." in output

    async with served(private_dsns) as server, visitor(server, Role.READER) as reader:
        page = (await reader.get(f"/syncs/{NAME}")).text
        assert "retry in" in page or "retry due now" in page
        assert "Last success" in page

        await clock.advance(MINUTE)
        assert await (await site.context.get_ledger()).schedules.claim_pass(NAME, "worker", 3600, FUTURE)
        assert "running since" in (await reader.get(f"/syncs/{NAME}")).text
    assert "Running since" in site.cli.expect(0, "status")


async def test_infrahub_that_never_answers_is_an_outage_after_one_timeout(site, monkeypatch):
    await site.sync()
    requests = []

    async def hang(_transport, request):
        requests.append(request)
        await asyncio.Event().wait()

    def shorten_timeout(settings, **options):
        options["timeout"] = 0.05
        return open_gateway(settings, **options)

    monkeypatch.setattr("ledger.infrahub.reader.open_gateway", shorten_timeout)
    monkeypatch.setattr(httpx.AsyncHTTPTransport, "handle_async_request", hang)

    status = await site.sync()

    assert status.unreachable_since is not None
    assert len(requests) == 1


async def test_source_that_never_answers_is_an_outage_after_one_timeout(site, source):
    configure_rest_source(site, attempts=4)
    source.failure = httpx.ReadTimeout("")

    status = await site.sync()

    assert status.error_code == "SourceUnavailableError"
    assert source.requests == 1


# For the source, the first six retries take 31.5 minutes, and the rest of the day has two in each hour.
@pytest.mark.long
@pytest.mark.parametrize(("server", "max_failed_passes"), [("source", 1 + 6 + 47), ("infrahub", 1)])
async def test_outage_of_a_day_costs_few_passes_no_event_and_two_notifications(
    site, source, clock, webhook, server, max_failed_passes
):
    await site.sync()
    await poll(site.context)
    events = await count_events(site)
    source.description = "new"
    if server == "source":
        source.failure = httpx.ConnectError("refused")
    else:
        drop_requests(site)

    await control(site, "trigger", "CHG-77")
    failed_passes = 0
    for _ in range(24 * 60):
        if await site.run_due_pass() is not None:
            failed_passes += 1
            await poll(site.context)
        await clock.advance(MINUTE)
    assert 1 <= failed_passes <= max_failed_passes
    assert await count_events(site) == events

    source.failure = None
    await end_infrahub_outage(site)
    await clock.advance(30 * MINUTE)
    status = await site.run_due_pass()
    await poll(site.context)

    assert status.state == "in_sync"
    assert "CHG-77" in (await site.app.get_run(status.last_run)).reason
    assert [message["title"] for message in webhook.drain()] == [f"Sync failing: {NAME}", f"Sync recovered: {NAME}"]
