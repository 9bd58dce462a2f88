"""The interface to the ledger: its log, plans, projections, inbox and leases.

Callers use ``ledger.Ledger``. It inherits its methods from one ``...Queries`` class per module, and gives them all the
``_session`` on which they run the named queries in ``sql/queries``. Only ``writer.WriterStore`` appends under a lease.
"""
