"""Throughput and peak memory of ``verify`` and ``replay --state`` on a large ledger."""

from __future__ import annotations

import asyncio
import gc
import time
from collections.abc import Sequence

from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from benchmarks.ledgers import BINDING, record_runs
from benchmarks.memory import run_in_subprocess
from benchmarks.model import Case, Figure, RunOptions, Series
from benchmarks.server import ledger_server
from ledger.audit.checkpoints.publish import publish_checkpoint
from ledger.audit.checkpoints.signed_note import SigningKey
from ledger.audit.checkpoints.verifier import load_trusted_checkpoint
from ledger.audit.history.state import iter_states
from ledger.audit.verification.verify import verify_binding
from ledger.cli.main import GC_THRESHOLDS
from ledger.store.ledger import Ledger
from ledger.store.projections import ProjectionStore

_KEY = SigningKey("bench", Ed25519PrivateKey.from_private_bytes(bytes(range(32))))


def measure(options: RunOptions) -> Sequence[Figure]:
    """Measure each audit in a fresh process."""
    return asyncio.run(_measure(options))


async def _measure(options: RunOptions) -> Sequence[Figure]:
    figures = []
    async with ledger_server(options.scratch) as dsns:
        await record_runs(dsns, runs=options.choose_size(100, 1), operations=options.choose_size(10_000, 3))
        note = await _create_checkpoint(dsns.writer)
        async with await ProjectionStore.open(dsns.projector) as projections:
            await projections.catch_up()
        for command in ("verify", "replay --state"):
            rounds = [run_in_subprocess(_time_audit, command, dsns.reader, note) for _ in range(options.rounds)]
            rates, peaks = zip(*rounds, strict=True)
            figures.append(Figure(command, Series("throughput", "events/s", rates)))
            figures.append(Figure(f"peak memory of {command}", Series("peak", "MiB", peaks)))
    return figures


def _time_audit(command: str, dsn: str, note: str) -> float:
    """Return events per second, using the CLI's garbage collector settings."""
    gc.set_threshold(*GC_THRESHOLDS)
    started = time.perf_counter()
    events = asyncio.run(_verify(dsn, note=note) if command == "verify" else _replay_state(dsn))
    return events / (time.perf_counter() - started)


async def _create_checkpoint(dsn: str) -> str:
    """Publish a checkpoint, so that verification includes the Merkle tree."""
    async with await Ledger.open(dsn) as ledger:
        (row,) = await ledger.list_bindings()
        return (await publish_checkpoint(ledger, row, [_KEY])).note


async def _verify(dsn: str, *, note: str) -> int:
    checkpoint = load_trusted_checkpoint(note.encode(), "kept.note", [_KEY.public])
    async with await Ledger.open(dsn) as ledger:
        report = await verify_binding(ledger, BINDING, checkpoints=[checkpoint], keys=[_KEY.public])
    report.require_intact()
    return report.events


async def _replay_state(dsn: str) -> int:
    async with await Ledger.open(dsn) as ledger:
        (row,) = await ledger.list_bindings()
        async for state in iter_states(ledger, row, until=row.head_position):
            if not state.is_asserted:
                raise RuntimeError("Replay returned an object without assertions.")
        return row.head_position


CASE = Case("audit", "verify and replay --state on 1,000,000 events", measure)
