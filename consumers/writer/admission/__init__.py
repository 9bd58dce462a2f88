"""Admission: whether a committed plan starts, waits for a person or is refused.

``checks`` runs all checks, among them ``staleness``, ``ownership`` and ``freshness``. The last of these is repeated
during the run. ``approval`` then decides whether the plan waits.
"""
