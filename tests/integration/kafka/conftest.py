"""A new Kafka topic and ledger for each test."""

from __future__ import annotations

from tests.resilience.field_failures.broker.conftest import inbox, topic

__all__ = ["inbox", "topic"]
