"""Connect to PostgreSQL, and store the ledger's permanent records: events and plans.

- ``log`` reads and appends events, and ``plans`` stores plans.
- ``connections`` opens connections and runs the named queries in ``sql/queries``.
- ``migrate`` creates and upgrades the database schema.
- ``embedded`` starts a local PostgreSQL server.

Two packages build on this package. :mod:`ledger.projections` computes derived tables from the events.
:mod:`ledger.store` gives the rest of the application access to both the permanent records and the derived tables.
"""
