"""Query and verify the ledger.

The ``history`` module reports who wrote what and when, and ``verify`` detects tampering. The ``checkpoint`` and
``export`` modules produce evidence that can be checked without the database.
"""

from collections.abc import Callable

Progress = Callable[[int, int], None]
"""A callback that receives the number of events read and the total."""
