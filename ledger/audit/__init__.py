"""Query and verify the ledger.

``history`` reports who wrote what and when, and ``verify`` detects tampering. ``checkpoint`` and ``export`` produce
evidence that can be checked without the database.
"""

from collections.abc import Callable

Progress = Callable[[int, int], None]
"""A callback that receives the number of events read and the total."""
