"""Entry point of the Infrahub API process. It runs in the server's virtual environment.

The Infrahub package is unmodified. Its local workflow driver and bus simulator replace the task worker and the message
bus, and an in-memory cache and local locks replace Redis.
"""

from __future__ import annotations

import fnmatch
import sys
import time
from typing import Any

import uvicorn
from infrahub import config
from infrahub.lock import initialize_lock
from infrahub.services.adapters.cache import InfrahubCache
from infrahub.services.adapters.message_bus.local import BusSimulator

from scripts.servers.infrahub.bolt import wait_for_bolt


class MemoryCache(InfrahubCache):  # type: ignore[misc]  # the server's package has no types here
    """The server's cache interface over a dict, with expiry."""

    def __init__(self) -> None:
        self._entries: dict[str, tuple[str, float | None]] = {}

    async def delete(self, key: str) -> None:
        """Delete a key."""
        self._entries.pop(key, None)

    async def get(self, key: str) -> str | None:
        """Return the value of a key, or None if it is missing or expired."""
        value, expires_at = self._entries.get(key, (None, None))
        if expires_at is not None and expires_at < time.time():
            self._entries.pop(key, None)
            return None
        return value

    async def get_values(self, keys: list[str]) -> list[str | None]:
        """Return the values of several keys."""
        return [await self.get(key) for key in keys]

    async def list_keys(self, filter_pattern: str) -> list[str]:
        """Return the unexpired keys that match a glob pattern."""
        return [key for key in list(self._entries) if fnmatch.fnmatch(key, filter_pattern) and await self.get(key)]

    async def set(self, key: str, value: str, expires: Any = None, not_exists: bool = False) -> bool | None:
        """Store a value. With ``not_exists``, keep an existing one."""
        if not_exists and await self.get(key) is not None:
            return None
        self._entries[key] = (value, time.time() + int(expires) if expires else None)
        return True

    async def close_connection(self) -> None:
        """Do nothing, because there is no connection."""


def main() -> None:
    """Serve the API. The arguments are the API port and the Bolt port."""
    config.OVERRIDE.cache = MemoryCache()
    config.OVERRIDE.message_bus = BusSimulator()

    # Importing this module builds the application, so the overrides must come first.
    import infrahub.server as server

    server.initialize_lock = lambda service=None: initialize_lock(local_only=True)
    port, bolt = map(int, sys.argv[1:])
    wait_for_bolt(bolt, seconds=120)  # Infrahub exits if the database is not ready.
    uvicorn.run(server.app, host="127.0.0.1", port=port, log_level="warning")


if __name__ == "__main__":
    main()
