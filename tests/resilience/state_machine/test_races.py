"""The guarantees under real concurrency."""

from __future__ import annotations

import asyncio
import itertools
import random
from contextlib import AsyncExitStack
from typing import Any

import pytest

from ledger.core.binding import DestinationBinding
from ledger.store.ledger import Ledger
from tests.resilience.state_machine.race import RacingWriter, Track, commit_both_runs, expire_repeatedly
from tests.resilience.state_machine.tables import Tables, check_guarantees
from tests.support.ledgers.store import connection_to, open_writer

pytestmark = pytest.mark.integration

WRITERS = 3
ROUNDS = 15


def _check_acknowledged(tables: Tables, track: Track) -> None:
    """Assert that each epoch's events match the results that its writer received."""
    acknowledged: dict[int, list[tuple[int, object]]] = {lease.epoch: [] for lease in track.leases}
    for lease, events, appended in track.appended:
        positions = range(appended.first_position, appended.last_position + 1)
        acknowledged[lease.epoch] += list(zip(positions, (event.event_id for event in events), strict=True))
    for epoch, expected in acknowledged.items():
        stored = [
            (event.position, event.event_id)
            for event in tables.events
            if event.writer_epoch == epoch and event.kind != "writer.opened"
        ]
        assert stored == expected, f"G2: unexpected events in epoch {epoch}"
    opened = [event.writer_epoch for event in tables.events if event.kind == "writer.opened"]
    assert opened == sorted(acknowledged), "G2: exactly one epoch per successful claim"


async def _run_race(writers: list[RacingWriter], clocks: list[tuple[Any, Track]]) -> None:
    """Run the writers to completion while expiring their leases."""
    done = asyncio.Event()

    async def expire_all() -> None:
        await asyncio.gather(
            *(expire_repeatedly(admin, track, done, random.Random(track.id)) for admin, track in clocks)
        )

    expiry = asyncio.ensure_future(expire_all())
    try:
        await asyncio.gather(*(writer.race(ROUNDS) for writer in writers))
    finally:
        done.set()
        await expiry


@pytest.mark.rules("G2", "G3", "G4", "G7", "G8")
async def test_g02_g08_guarantees_hold_for_racing_writers(ledger_dsns: dict[str, str]) -> None:
    async with AsyncExitStack() as stack:
        ledger = await stack.enter_async_context(await Ledger.open(ledger_dsns["writer"], allow_unsafe_fsync=True))
        admins = [await stack.enter_async_context(connection_to(ledger_dsns["admin"])) for _ in range(2)]
        tracks = []
        for branch in ("one", "two"):
            binding = DestinationBinding(url="http://infrahub.example:8000", branch=branch)
            tracks.append(Track(await ledger.register_binding(binding), binding))
        firsts = await asyncio.gather(*(commit_both_runs(ledger, track) for track in tracks for _ in range(4)))
        assert sum(firsts) == 4, "G7: only one submission of a commit counts as the first"
        writers = []
        for track, number in itertools.product(tracks, range(WRITERS)):
            store = await stack.enter_async_context(open_writer(ledger_dsns["writer"]))
            writers.append(RacingWriter(f"writer-{number}", track, store, ledger, random.Random(number)))
        await _run_race(writers, [(admin, track) for admin, track in zip(admins, tracks, strict=True)])
        for track in tracks:
            tables = await Tables.read(admins[0], track.id)
            check_guarantees(tables, track.marked)
            _check_acknowledged(tables, track)
            assert track.fenced, "no writer was fenced, so there was no race"
