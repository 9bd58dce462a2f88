"""PostgreSQL, and what it records for good: the ``log`` of events and the ``plans``.

``connections`` runs the named queries in ``sql/queries``, ``migrate`` creates the schema, and ``embedded`` starts a
local server. :mod:`ledger.projections` derives tables from the log, and :mod:`ledger.store` is the interface to both.
"""
