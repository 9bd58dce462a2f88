"""A producer's access to the ledger: through its database, or through its server (ADR 0050).

``plan``, ``show``, ``commit``, ``apply``, ``sync`` and ``runs show`` are written against :class:`Backend`::

    use case -> LocalBackend -> database
    use case -> RemoteBackend -> HTTP -> ledger.web.producers -> LocalBackend -> database

These use cases run on the producer's host, which has the source and the plan files. Commands whose whole use case can
run on the server, such as ``status`` and ``approve``, call :mod:`ledger.app.operator_backend` instead.
"""

from __future__ import annotations

from ledger.app.backend.interface import Backend
from ledger.app.backend.local import LocalBackend
from ledger.app.context import Context, ledger_exists
from ledger.app.lookup import find_run


def get_backend(context: Context) -> Backend:
    """Return the server in the settings, or else the database. A server never passes a request on to another."""
    if context.settings.server is None or context.is_on_behalf:
        return LocalBackend(context)
    from ledger.app.backend.remote import RemoteBackend  # Its message types are slow to build.

    return RemoteBackend(context)


async def find_named_run(
    context: Context, name: str, *, checksum: str | None = None, prefer_exact: bool = False
) -> str:
    """Return what ``find_run`` finds among this host's plans and the ledger's runs. This creates no ledger."""
    settings = context.settings
    has_ledger = settings.server is not None or ledger_exists(settings)
    return await find_run(
        name,
        settings.cache_dir,
        get_backend(context) if has_ledger else None,
        checksum=checksum,
        on_exact_match=context.reporter.warning if prefer_exact else None,
    )
