"""The use cases on which the command line, the HTTP API, the dashboard and the Python API are built.

Version 0.3.0 documented the Python API as part of this package, so its names can also be imported from here.
"""

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from ledger.app.application import *  # noqa: F403

else:
    from ledger import __getattr__  # noqa: F401
