"""The Python API of apply-ledger. Import ``Application`` and its argument, result and error types from here.

Example::

    from ledger import Application

    async with Application.open() as app:
        plan = await app.plan("config.yml")
        run = await app.apply(plan.run, expected_checksum=plan.plan_checksum)

The API is loaded on first use, so that a command imports only the modules that it needs. The subpackages are internal.
"""

from importlib import import_module
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from ledger.app.application import *  # noqa: F403

else:

    def __getattr__(name: str) -> object:
        # Python also asks for a subpackage before importing it, which must not load the API.
        if name[:1].isupper() or name in ("load_settings", "__all__"):
            api = import_module("ledger.app.application")
            if name == "__all__" or name in api.__all__:
                return getattr(api, name)
        raise AttributeError(f"The API of apply-ledger has no attribute {name!r}")

    def __dir__() -> list[str]:
        return [*globals(), *__getattr__("__all__")]
