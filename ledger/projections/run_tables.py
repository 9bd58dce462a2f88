"""The fold that writes the tables ``run`` and ``operation``."""

from __future__ import annotations

from ledger.projections.page import Page, Transaction


async def fold_runs(tx: Transaction, page: Page) -> None:
    """Update the tables with the next page of events."""
