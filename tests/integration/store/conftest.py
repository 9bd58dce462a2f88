"""Fixtures for a migrated database with one binding and one writer."""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import Any

import pytest

from ledger.store.ledger import Ledger
from ledger.store.log import Lease
from ledger.store.writer import WriterStore
from tests.support.ledgers.store import BINDING, claim, connection_to, open_writer


@pytest.fixture
async def ledger(private_dsns: dict[str, str]) -> AsyncIterator[Ledger]:
    async with await Ledger.open(private_dsns["writer"], allow_unsafe_fsync=True) as ledger:
        yield ledger


@pytest.fixture
async def admin(private_dsns: dict[str, str]) -> AsyncIterator[Any]:
    async with connection_to(private_dsns["admin"]) as connection:
        yield connection


@pytest.fixture
async def binding_id(ledger: Ledger) -> int:
    return await ledger.register_binding(BINDING)


@pytest.fixture
async def writer(private_dsns: dict[str, str]) -> AsyncIterator[WriterStore]:
    async with open_writer(private_dsns["writer"]) as store:
        yield store


@pytest.fixture
async def lease(writer: WriterStore, binding_id: int) -> Lease:
    return await claim(writer, binding_id)
