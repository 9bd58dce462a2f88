"""Kafka clusters that tests may kill, and a ledger for each test."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator

import pytest

from ledger.store.ledger import Ledger
from scripts.servers.kafka_broker import KafkaCluster, broker_jars
from tests.support.kafka.faults import LedgerProbe


@pytest.fixture(scope="module")
def kafka(tmp_path_factory: pytest.TempPathFactory) -> Iterator[KafkaCluster]:
    """Start one broker for a module's tests to kill, freeze and restart."""
    with KafkaCluster(broker_jars(), tmp_path_factory.mktemp("kafka")) as running:
        yield running


@pytest.fixture(scope="module")
def three_brokers(tmp_path_factory: pytest.TempPathFactory) -> Iterator[KafkaCluster]:
    with KafkaCluster(broker_jars(), tmp_path_factory.mktemp("kafka"), brokers=3) as running:
        yield running


@pytest.fixture
async def probe(postgres18_ledger_dsns: dict[str, str]) -> AsyncIterator[LedgerProbe]:
    async with await Ledger.open(postgres18_ledger_dsns["writer"], allow_unsafe_fsync=True) as ledger:
        yield LedgerProbe(ledger, postgres18_ledger_dsns["admin"])
