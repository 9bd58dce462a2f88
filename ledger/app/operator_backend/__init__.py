"""An operator's access to the ledger: through its database, or through its server (ADR 0050).

``status``, ``history``, ``approve``, ``revert`` and similar commands call :class:`OperatorBackend`. With either
implementation, the same use case does the work::

    command -> LocalOperatorBackend -> use case -> database
    command -> RemoteOperatorBackend -> HTTP -> ledger.web.api -> use case -> database

This differs from :mod:`ledger.app.backend` in where the use case runs. A method of ``OperatorBackend`` is a whole use
case, which a server can run for the caller. Planning must run on the host that can read the source, so a method of
``Backend`` is only one step of a use case. Some of the operator's use cases call ``Backend`` themselves, which is why
the two interfaces are separate packages.
"""

from __future__ import annotations

from ledger.app.context import Context
from ledger.app.operator_backend.interface import OperatorBackend
from ledger.app.operator_backend.local import LocalOperatorBackend


def get_operator_backend(context: Context) -> OperatorBackend:
    """Return the server in the settings, or else the database."""
    if context.settings.server is None:
        return LocalOperatorBackend(context)
    from ledger.app.operator_backend.remote import RemoteOperatorBackend  # Its message types are slow to build.

    return RemoteOperatorBackend(context)
