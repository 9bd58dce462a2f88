"""Query and verify the ledger.

``history`` reports who wrote what and when, and ``verification`` detects tampering. ``checkpoints`` and ``export``
produce evidence that can be checked without the database.
"""
