"""The daily commands' access to the ledger: through its database, or through its server (ADR 0050).

``status``, ``history``, ``approve``, ``revert`` and the like are written against :class:`DailyBackend`. Either way, the
same use case does the work::

    command -> LocalDailyBackend -> use case -> database
    command -> RemoteDailyBackend -> HTTP -> ledger.web.api -> use case -> database

Some of those use cases call the producer's ``Backend``, which is why this is a second interface above it.
"""

from __future__ import annotations

from ledger.app.context import Context
from ledger.app.daily.interface import DailyBackend
from ledger.app.daily.local import LocalDailyBackend


def get_daily_backend(context: Context) -> DailyBackend:
    """Return the server in the settings, or else the database."""
    if context.settings.server is None:
        return LocalDailyBackend(context)
    from ledger.app.daily.remote import RemoteDailyBackend  # Its message types are slow to build.

    return RemoteDailyBackend(context)
