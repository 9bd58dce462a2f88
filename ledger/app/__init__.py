"""The public Python API. The command line, the HTTP API and the dashboard are built on it.

Example::

    async with Application.open() as app:
        plan = await app.plans.create("config.yml")
        result = await app.runs.apply(plan.run, expected_checksum=plan.plan_checksum)
"""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from ledger.app.application import Application
    from ledger.app.context import Reporter
    from ledger.app.documents import DocumentSource
    from ledger.app.settings import Settings, load_settings
    from ledger.core.errors import ApplyLedgerError
    from ledger.events.commit import Policy, PolicyChanges

__all__ = [
    "Application",
    "ApplyLedgerError",
    "DocumentSource",
    "Policy",
    "PolicyChanges",
    "Reporter",
    "Settings",
    "load_settings",
]

_MODULES = {
    "Application": "ledger.app.application",
    "ApplyLedgerError": "ledger.core.errors",
    "DocumentSource": "ledger.app.documents",
    "Policy": "ledger.events.commit",
    "PolicyChanges": "ledger.events.commit",
    "Reporter": "ledger.app.context",
    "Settings": "ledger.app.settings",
    "load_settings": "ledger.app.settings",
}

if not TYPE_CHECKING:

    def __getattr__(name: str) -> object:
        """Import a public name on first use."""
        if name not in _MODULES:
            raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
        return getattr(import_module(_MODULES[name]), name)
