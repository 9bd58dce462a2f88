"""Give the application access to the ledger database, including its events, plans, derived tables and command queue.

The class ``ledger.Ledger`` opens a connection pool, and groups the queries by subject. For example, its attribute
``runs`` is a ``RunQueries`` object. Each group runs named queries from ``sql/queries`` on the shared pool (ADR 0020).

The writer process also uses ``append.WriterStore``, which has a dedicated connection. The writer holds a *lease*, which
is the exclusive right to write to an Infrahub branch. Some events, such as the outcome of a write, can be appended only
with that lease. All such events go through ``WriterStore``.
"""
