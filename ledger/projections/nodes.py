"""The fold that writes the tables ``node``, ``node_name``, ``field_write`` and ``claim``."""

from __future__ import annotations

from ledger.projections.page import Page, Transaction


async def fold_nodes(tx: Transaction, page: Page) -> None:
    """Update the tables with the next page of events."""
