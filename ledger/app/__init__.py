"""The use cases on which the command line, the HTTP API and the dashboard are built, and the public Python API.

Example::

    async with Application.open() as app:
        plan = await app.plan("config.yml")
        run = await app.apply(plan.run, expected_checksum=plan.plan_checksum)
"""

from __future__ import annotations

from importlib import import_module
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from ledger.app.application import *  # noqa: F403

else:

    def __getattr__(name: str) -> object:
        """Import the public API on first use, so that a command loads only the modules that it needs."""
        if name[0].isupper() or name == "load_settings":
            return getattr(import_module("ledger.app.application"), name)
        raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
