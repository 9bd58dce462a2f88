"""A ledger without batch reads, to check that an audit gives the same result either way."""

from __future__ import annotations

from typing import Any

from ledger.store.ledger import Ledger

_BATCH_METHODS = ("iter_encoded_events", "iter_plan_batches", "iter_encoded_documents")


class UnbatchedLedger:
    """Wraps a ledger and hides its batch methods."""

    def __init__(self, ledger: Ledger) -> None:
        self._ledger = ledger

    def __getattr__(self, name: str) -> Any:
        if name in _BATCH_METHODS:
            raise AttributeError(name)
        return getattr(self._ledger, name)
