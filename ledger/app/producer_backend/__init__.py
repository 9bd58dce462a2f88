"""Ledger access for *producers*, the processes that create and commit plans (ADR 0050).

The commands ``plan``, ``show``, ``commit``, ``apply``, ``sync`` and ``runs show`` use the :class:`Backend` interface.
One implementation connects to the database, and the other calls the HTTP API::

    use case -> LocalBackend -> database
    use case -> RemoteBackend -> HTTP -> ledger.web.producers -> LocalBackend -> database

These commands run on the producer's host, because that host has the source data and the plan files. Other commands,
such as ``status`` and ``approve``, can run entirely on the server. They use :mod:`ledger.app.operator_backend` instead.
"""

from ledger.app.context import Context, ledger_exists
from ledger.app.lookup import find_run
from ledger.app.producer_backend.interface import Backend
from ledger.app.producer_backend.local import LocalBackend


def get_backend(context: Context) -> Backend:
    """Return the backend for the configured server, or else for the database. A server never forwards a request."""
    if context.settings.server is None or context.is_on_behalf:
        return LocalBackend(context)
    from ledger.app.producer_backend.remote import RemoteBackend  # Its message types are slow to build.

    return RemoteBackend(context)


async def find_named_run(
    context: Context, name: str, *, checksum: str | None = None, prefer_exact: bool = False
) -> str:
    """Resolve a run's name among this host's plans and the ledger's runs, without creating a ledger."""
    settings = context.settings
    has_ledger = settings.server is not None or ledger_exists(settings)
    return await find_run(
        name,
        settings.cache_dir,
        get_backend(context) if has_ledger else None,
        checksum=checksum,
        on_exact_match=context.reporter.warning if prefer_exact else None,
    )
