"""Decide which values a source may write beside the other sources and beside people, and what it then claims.

``resolution`` starts from the ``desired`` objects, and applies ``conflicts``, ``kept_keys`` and ``kept_links``. After
the diff, ``drift`` keeps or reports the ``edits`` that people have made. The planner's ``claim_index`` has the claims
that the ledger has recorded, and ``claims`` computes what the plan changes about them.
"""
