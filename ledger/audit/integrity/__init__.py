"""Detect that the ledger was tampered with, or has lost events.

Read the ``verify`` module first. The ``checkpoint`` and ``export`` modules produce evidence that can be checked without
the database.
"""

from collections.abc import Callable

Progress = Callable[[int, int], None]
"""A callback that receives the number of events read and the total."""
