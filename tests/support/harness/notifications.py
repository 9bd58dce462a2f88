"""A notifier that is polled by the test, and the fixture ``webhook`` that receives its messages."""

import asyncio
from collections.abc import Iterator
from typing import Any

import pytest

from ledger.app.context import Context
from ledger.app.settings import NotificationSettings
from ledger.app.worker.notifications.notifier import Notifier
from tests.support.servers.webhook import Webhook

DASHBOARD = "https://ledger.example"


@pytest.fixture
def webhook(monkeypatch: pytest.MonkeyPatch) -> Iterator[Webhook]:
    with Webhook() as running:
        monkeypatch.setenv("APPRISE_URL", running.url)
        yield running


def create_notifier(name: str = "ops", **settings: Any) -> Notifier:
    return Notifier(NotificationSettings(name=name, **settings), DASHBOARD)


async def poll(context: Context, stop: asyncio.Event | None = None, **settings: Any) -> bool:
    """Collect and deliver once, as a newly started worker."""
    notifier, ledger = create_notifier(**settings), await context.get_ledger()
    await notifier.collect(ledger)
    return await notifier.deliver(ledger, stop or asyncio.Event())
