"""The interface to the ledger: its log, plans, projections, inbox and leases.

``ledger.Ledger`` opens a pool of connections, and has a part for each subject: ``ledger.runs`` is a ``RunQueries``, for
example. Each part runs the named queries in ``sql/queries`` on that pool (ADR 0020). Only ``writer.WriterStore``
appends under a lease, on a connection of its own.
"""
