"""Runs."""


class RunQueries:
    """The run methods of ``Ledger``."""
