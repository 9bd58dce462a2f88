"""A ledger without batch reads, to check that an audit gives the same result either way."""

from __future__ import annotations

from typing import Any

from ledger.store.ledger import Ledger


class UnbatchedLedger(Ledger):
    """Shares the connections of a ledger. A method that is None does not satisfy a protocol."""

    iter_encoded_events: Any = None
    iter_plan_batches: Any = None

    def __init__(self, ledger: Ledger) -> None:
        super().__init__(ledger._session)
