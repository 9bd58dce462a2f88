"""Delivery to receivers that refuse an address or a message, or that are down."""

import asyncio
import json
from collections.abc import Callable, Iterator
from datetime import UTC, datetime

import httpx
import pytest
from structlog.testing import capture_logs

from ledger.app.context import Context
from ledger.app.settings import NotificationSettings, Subject
from ledger.app.worker.monitoring import Monitor
from ledger.app.worker.notifications.notifier import Notifier
from ledger.app.worker.notifications.outbox import Notification, Outbox
from ledger.app.worker.notifications.recipients import Recipient
from tests.support.servers.mail import MailServer
from tests.support.servers.webhook import Webhook

GOOD, GONE = "team@example.com", "former@example.com"


def alert(about: str, subject: Subject = "sync_failing", text: str = "text") -> Notification:
    return Notification(subject=subject, about=about, text=text, path="/")


def recovery(about: str) -> Notification:
    return alert(about).model_copy(update={"is_recovery": True})


async def enqueue(context: Context, *messages: Notification) -> None:
    """Store an outbox as earlier versions did, without any record of attempts."""
    outbox = Outbox(since=datetime.now(UTC), pending=list(messages))
    document = outbox.model_dump_json(exclude={"pending": {"__all__": {"deliveries"}}})
    assert await (await context.get_ledger()).workers.save_outbox("ops", 1, document)


async def poll(context: Context, times: int = 1) -> None:
    """Collect and deliver, each time as a newly started worker, which has no backoff to wait for."""
    ledger = await context.get_ledger()
    for _ in range(times):
        notifier = Notifier(NotificationSettings(name="ops"), "https://ledger.example")
        await notifier.collect(ledger)
        await notifier.deliver(ledger, asyncio.Event())


async def read_outbox(context: Context) -> str:
    _, stored, _ = await (await context.get_ledger()).workers.read_outbox("ops")
    return stored


async def count_pending(context: Context) -> int:
    return len(json.loads(await read_outbox(context))["pending"])


@pytest.fixture
def mail(monkeypatch: pytest.MonkeyPatch) -> Iterator[MailServer]:
    monkeypatch.setattr("apprise.plugins.email.NotifyEmail.request_rate_per_sec", 0)
    with MailServer() as server:
        server.refused.add(GONE)
        monkeypatch.setenv("APPRISE_URL", f"{server.url}&to={GOOD},{GONE}")
        yield server


class Service:
    """Stands in for Apprise. ``accepts`` decides about each title, and ``attempts`` includes the present one."""

    def __init__(self) -> None:
        self.accepts: Callable[[str], bool] = lambda _title: True
        self.attempts = 0
        self.received: list[str] = []

    async def send(self, _recipient: Recipient, message: Notification, _stop: asyncio.Event) -> bool:
        self.attempts += 1
        if not self.accepts(message.title):
            return False
        self.received.append(message.title)
        return True


@pytest.fixture
def service(monkeypatch: pytest.MonkeyPatch) -> Service:
    service = Service()
    monkeypatch.setenv("APPRISE_URL", "json://127.0.0.1")
    monkeypatch.setattr(Notifier, "_send", service.send)
    return service


@pytest.mark.parametrize(
    "addresses", [f"to={GONE},{GOOD}", f"to={GOOD}&cc={GONE}", f"to={GONE}&bcc={GOOD}", f"to={GOOD},{GONE}&cc={GOOD}"]
)
async def test_good_address_gets_each_alert_once_beside_a_refused_one(
    context: Context, mail: MailServer, monkeypatch: pytest.MonkeyPatch, addresses: str
) -> None:
    monkeypatch.setenv("APPRISE_URL", f"{mail.url}&{addresses}")
    await enqueue(context, alert("first"), alert("second"))
    await poll(context, times=2)
    assert mail.inboxes == {GOOD: ["Sync failing: first", "Sync failing: second"]}


async def test_refused_address_gets_its_alerts_once_it_works(context: Context, mail: MailServer) -> None:
    await enqueue(context, alert("first"), alert("second"))
    await poll(context, times=5)
    mail.refused.clear()
    await poll(context)
    assert mail.inboxes[GONE] == ["Sync failing: first", "Sync failing: second"]
    assert await count_pending(context) == 0


async def test_removing_a_refused_address_empties_the_outbox(
    context: Context, mail: MailServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    await enqueue(context, alert("first"))
    await poll(context)
    monkeypatch.setenv("APPRISE_URL", f"{mail.url}&to={GOOD}")
    await poll(context)
    assert mail.inboxes == {GOOD: ["Sync failing: first"]}
    assert await count_pending(context) == 0


@pytest.mark.rules("G12")
@pytest.mark.usefixtures("mail")
async def test_refused_address_shows_in_a_metric_without_its_url(context: Context) -> None:
    await enqueue(context, alert("first"))
    with capture_logs() as logs:
        await poll(context)
    app = Monitor(context.get_ledger, [], receivers=["ops"]).build_app()
    async with httpx.AsyncClient(transport=httpx.ASGITransport(app)) as client:
        metrics = (await client.get("http://worker/metrics")).text
    assert 'apply_ledger_pending_notifications{receiver="ops"} 1.0' in metrics
    assert [entry["recipient"] for entry in logs] == [1]
    for text in (metrics, str(logs), await read_outbox(context)):
        assert "example.com" not in text


async def test_refused_messages_are_given_up_after_a_later_one_has_arrived(context: Context, service: Service) -> None:
    service.accepts = lambda title: "bad" not in title
    await enqueue(context, alert("bad1"), alert("bad2"), alert("a"), alert("bad3"), alert("b"))
    await poll(context, times=12)
    assert service.received == ["Sync failing: a", "Sync failing: b"]
    assert await count_pending(context) == 1, "each arrival gives up only the oldest message"


async def test_refused_message_is_kept_while_no_later_one_has_arrived(context: Context, service: Service) -> None:
    service.accepts = lambda _title: False
    await enqueue(context, alert("a"))
    await poll(context, times=10)
    assert await count_pending(context) == 1


@pytest.mark.parametrize("failures", range(2, 7))
async def test_outage_loses_no_alert_and_leaves_the_true_state_last(
    context: Context, service: Service, failures: int
) -> None:
    service.accepts = lambda _title: service.attempts > failures
    await enqueue(context, alert("a"), recovery("a"), alert("a"))
    await poll(context, times=failures + 1)
    assert service.received[-3:] == ["Sync failing: a", "Sync recovered: a", "Sync failing: a"]
    assert await count_pending(context) == 0


@pytest.mark.parametrize("failure", [alert("hourly"), alert("netbox", "run_failed")], ids=["sync", "run"])
async def test_recovery_never_overtakes_its_failure(context: Context, service: Service, failure: Notification) -> None:
    service.accepts = lambda title: title != failure.title
    await enqueue(context, failure, recovery("hourly"))
    await poll(context, times=6)
    assert service.received == []


async def test_recovery_overtakes_the_refused_failure_of_another_sync(context: Context, service: Service) -> None:
    service.accepts = lambda title: "bad" not in title
    await enqueue(context, alert("bad"), recovery("hourly"))
    await poll(context, times=4)
    assert service.received == ["Sync recovered: hourly"]
    assert await count_pending(context) == 0


@pytest.mark.parametrize(("option", "is_cut"), [("", True), ("&overflow=upstream", False)])
async def test_long_message_is_truncated_unless_the_url_says_otherwise(
    context: Context, monkeypatch: pytest.MonkeyPatch, option: str, is_cut: bool
) -> None:
    monkeypatch.setattr("apprise.plugins.custom_json.NotifyJSON.body_maxlen", 1024)
    with Webhook() as webhook:
        monkeypatch.setenv("APPRISE_URL", webhook.url + option)
        await enqueue(context, alert("a", text="x" * 2000))
        await poll(context)
        [sent] = webhook.drain()
    assert sent["message"].count("x" * 1000) == (1 if is_cut else 2)
