"""Notifications that wake idle writers when a command arrives.

The database sends them when it stores a command. Losing one is harmless, because writers also poll the inbox.
"""

from __future__ import annotations

import asyncio
from typing import Any

import structlog

from ledger.core.cancellation import wait_unless_stopped
from ledger.store.connection import Timeouts, open_connection
from ledger.store.errors import DRIVER_ERRORS

_log = structlog.get_logger(__name__)

CHANNEL = "apply_ledger_commands"


class CommandListener:
    """Listen on a dedicated connection and wake the writers of this process."""

    def __init__(self, dsn: str, *, check_interval: float = 5.0, timeouts: Timeouts | None = None) -> None:
        """Check the connection, or reconnect, every ``check_interval`` seconds."""
        self._dsn = dsn
        self._check_interval = check_interval
        self._timeouts = timeouts or Timeouts()
        self._events: dict[str, asyncio.Event] = {}
        self.is_listening = False

    def subscribe(self, binding_id: int) -> asyncio.Event:
        """Return an event that is set when the binding gets a command. Clear it before reading the inbox."""
        return self._events.setdefault(str(binding_id), asyncio.Event())

    async def run_until(self, stop: asyncio.Event) -> None:
        """Listen until ``stop`` is set, reconnecting as needed."""
        while not stop.is_set():
            try:
                await self._listen(stop)
            except DRIVER_ERRORS as exc:
                _log.info("cannot listen for commands, relying on polling", error=type(exc).__name__)
            self.is_listening = False
            await wait_unless_stopped(stop, self._check_interval)

    async def _listen(self, stop: asyncio.Event) -> None:
        connection = await open_connection(self._dsn, application_name="apply-ledger listener", timeouts=self._timeouts)
        try:
            async with asyncio.timeout(self._timeouts.command):  # add_listener() has no timeout.
                await connection.add_listener(CHANNEL, self._handle_notification)
            self.is_listening = True
            for event in self._events.values():  # Commands may have arrived while disconnected.
                event.set()
            while not stop.is_set():
                await wait_unless_stopped(stop, self._check_interval)
                await connection.execute("select 1", timeout=self._check_interval)
        finally:
            connection.terminate()

    def _handle_notification(self, _connection: Any, _process: int, _channel: str, payload: str) -> None:
        """Wake the binding's subscriber. Any role can send any payload, so ignore unknown ones."""
        event = self._events.get(payload)
        if event is not None:
            event.set()
