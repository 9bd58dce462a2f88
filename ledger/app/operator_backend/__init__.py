"""Ledger access for the commands that inspect and control syncs and runs (ADR 0050).

``status``, ``history``, ``approve``, ``revert`` and similar commands use the :class:`OperatorBackend` interface. One
implementation connects to the database, and the other calls the HTTP API. Both end up running the same use case::

    command -> LocalOperatorBackend -> use case -> database
    command -> RemoteOperatorBackend -> HTTP -> ledger.web.api -> use case -> database

:mod:`ledger.app.producer_backend` has a similar interface, ``Backend``. The difference is where the work runs:

* Each method of ``OperatorBackend`` is a complete use case, which the server can run for the caller.
* Each method of ``Backend`` is only one step of a use case, because planning must run on a host that can read the
  source.

The two interfaces are in separate packages because some operator use cases depend on ``Backend``.
"""

from ledger.app.context import Context
from ledger.app.operator_backend.interface import OperatorBackend
from ledger.app.operator_backend.local import LocalOperatorBackend


def get_operator_backend(context: Context) -> OperatorBackend:
    """Return the backend for the configured server, or else for the database."""
    if context.settings.server is None:
        return LocalOperatorBackend(context)
    from ledger.app.operator_backend.remote import RemoteOperatorBackend  # Its message types are slow to build.

    return RemoteOperatorBackend(context)
