"""What ``sync`` costs apart from time: disk space, events and queries.

None of these depends on the machine's load, so each case has one round.
"""

import asyncio
from collections.abc import Sequence

from benchmarks.destination import count_queries
from benchmarks.installation import Installation, open_installation, open_new_installation
from benchmarks.model import Case, Figure, RunOptions, Series, Target, compute_ratio
from ledger.database.embedded import EmbeddedPostgres
from ledger.store.ledger import Ledger

_UNCLAIMED = 141
_SIZES_BY_PORTS = {300: 314, 3_000: 3_129}
"""The size of the inventory that has a number of ports."""


def measure_run_directories(options: RunOptions) -> Sequence[Figure]:
    """Compare the bytes in all run directories after some one-field changes, and after twice as many."""
    size, changes = options.choose_size(1_000, 5), options.choose_size(15, 1)
    totals = []
    with open_installation(size) as installation:
        for _ in range(2):
            for _ in range(changes):
                installation.sync_one_change()
            totals.append(Series(f"after {installation.edits}", "kB", (_add_up_run_directories(installation) / 1000,)))
    name = f"run directories after {2 * changes} one-field changes ÷ after {changes}, {size:,} objects"
    return [compute_ratio(name, totals[1], totals[0], Target("at most", 1.1))]


def measure_events(options: RunOptions) -> Sequence[Figure]:
    """Compare the events of a one-field change with and without objects that no source claims."""
    size = options.choose_size(100, 5)
    counts = []
    for unclaimed in (_UNCLAIMED, 0):
        with open_new_installation(size, existing=size + unclaimed) as installation:
            installation.sync()
            before = asyncio.run(_count_events(installation))
            installation.sync_one_change()
            added = asyncio.run(_count_events(installation)) - before
        counts.append(Series(f"{unclaimed} unclaimed objects", "events", (added,)))
    name = f"events for one change beside {_UNCLAIMED} unclaimed objects ÷ without them"
    return [compute_ratio(name, counts[0], counts[1], Target("at most", 1))]


def measure_queries(options: RunOptions) -> Sequence[Figure]:
    """Compare the queries of a pass that updates one device type on the default branch, with few and many ports."""
    counts = []
    for ports, size in _SIZES_BY_PORTS.items():
        with open_installation(options.choose_size(size, 5)) as installation:
            installation.edited = "device type"
            count = count_queries(installation.url, installation.sync_one_change)
        counts.append(Series(f"{ports:,} ports", "queries", (count,)))
    name = f"Infrahub's queries for one edited device type, with {counts[1].label} ÷ with {counts[0].label}"
    return [compute_ratio(name, counts[1], counts[0], Target("at most", 1.2))]


def _add_up_run_directories(installation: Installation) -> int:
    paths = installation.folder.glob(".infrahub-sync-cache/inventory/*/**/*")
    return sum(path.stat().st_size for path in paths if path.is_file())


async def _count_events(installation: Installation) -> int:
    dsns = await EmbeddedPostgres(installation.folder / "ledger").ensure_running()
    async with await Ledger.open(dsns.reader) as ledger:
        return sum(row.head_position for row in await ledger.bindings.list_all())


CASES = (
    Case("run-directories", "disk space after 15 and 30 one-field changes", measure_run_directories),
    Case("unclaimed", "events of one change beside objects that no source claims", measure_events),
    Case("queries", "queries of one change with 300 and 3,000 ports", measure_queries),
)
