"""The SQL and Python implementations of the event hash agree (G8)."""

from __future__ import annotations

import uuid
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

from ledger.events.catalog import StoredEvent
from ledger.events.chain import event_hash
from tests.support.ledgers.store import (
    BINDING,
)

pytestmark = pytest.mark.integration


GENESIS = bytes(32)


VECTORS = (
    (
        (
            1,
            "00000000-0000-4000-8000-000000000001",
            "writer.opened",
            None,
            None,
            None,
            None,
            1795953600123456,
            '{"a":1}',
        ),
        "2b245bd3a047cbcdd8c2726fb6af3c58cb3e71dada20b23b17295729ce2e2d05",
    ),
    (
        (
            2,
            "00000000-0000-4000-8000-000000000002",
            "operation.applied",
            "20261129T1900-0a1b2c3d",
            "op_3531c0d83d698fd1",
            0,
            1,
            1795953600123457,
            '{"é":"☃"}',
        ),
        "59412f878bf41669abeceaafeeb2f6cc90270ea08ae0c07b68e5b9651ace56d0",
    ),
)


@pytest.mark.rules("G8")
async def test_g08_sql_hash_matches_vectors(admin: Any) -> None:
    previous = GENESIS
    for (position, event_id, kind, run, operation, ordinal, attempt, micros, body), expected in VECTORS:
        previous = await admin.fetchval(
            "select ledger.event_hash_v1($1, 'http://infrahub.example:8000', 'main', $2, $3, $4, 1, 1, $5, $6, $7, $8,"
            " $9, $10)",
            previous,
            position,
            uuid.UUID(event_id),
            kind,
            run,
            operation,
            ordinal,
            attempt,
            datetime(1970, 1, 1, tzinfo=UTC) + timedelta(microseconds=micros),
            body,
        )
        assert previous.hex() == expected


@pytest.mark.rules("G8")
async def test_g08_hashes_agree_on_boundary_values(admin: Any) -> None:
    """An append never stores most of these values, but an attacker could."""
    wide = (-(2**63), -1, 0, 1, 2**31, 2**63 - 1)
    narrow = (-(2**31), -1, 0, 1, 2**31 - 1)
    # The driver maps datetime.min and datetime.max to infinity, so avoid them.
    timestamps = [datetime(1, 1, 2, tzinfo=UTC), datetime(1969, 12, 31, 23, 59, 59, 999999, tzinfo=UTC)]
    timestamps += [datetime(1970, 1, 1, tzinfo=UTC), datetime(9999, 12, 31, 23, 59, 59, 999998, tzinfo=UTC)]
    base = StoredEvent(
        url=BINDING.url,
        branch=BINDING.branch,
        position=1,
        event_id=uuid.UUID(int=1),
        kind="operation.applied",
        schema_version=1,
        run_id="",
        operation_id=None,
        ordinal=None,
        attempt=None,
        writer_epoch=None,
        recorded_at=timestamps[2],
        body=b"{}",
        prev_hash=bytes(32),
        hash=bytes(32),
    )
    events = [base._replace(position=n, ordinal=n, writer_epoch=n) for n in wide]
    events += [base._replace(schema_version=n, attempt=n) for n in narrow]
    events += [base._replace(recorded_at=timestamp) for timestamp in timestamps]
    for event in events:
        stored = await admin.fetchval(
            "select ledger.event_hash_v1($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14)",
            event.prev_hash,
            event.url,
            event.branch,
            event.position,
            event.event_id,
            event.kind,
            event.schema_version,
            event.writer_epoch,
            event.run_id,
            event.operation_id,
            event.ordinal,
            event.attempt,
            event.recorded_at,
            event.body.decode(),
        )
        assert stored == event_hash(event), event
