"""Read the ledger that a release has recorded."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from ledger.audit.history.object_history import History, list_histories
from ledger.database.migrate import migrate
from ledger.lifecycle.run import Run
from ledger.store.ledger import Ledger
from ledger.store.runs import RunFilter
from tests.support.ledgers.archives import restore_ledger
from tests.support.servers.postgres import PostgresServer


@contextmanager
def copy_recording(postgres: PostgresServer, release: Path, scratch: Path) -> Iterator[str]:
    """Yield the DSN of a release's migrated ledger, whose projections this version has computed from the log."""

    async def prepare(dsn: str) -> None:
        await restore_ledger(release, dsn, scratch)
        await migrate(dsn)
        async with await Ledger.open(dsn, allow_unsafe_fsync=True) as ledger:
            await ledger.projections.catch_up()  # A migration can empty them.
            await ledger.projections.rebuild(1)

    database = postgres.create_database(postgres.template(f"recording {release.name}", prepare))
    yield postgres.dsn(database)
    postgres.drop_database(database)


async def read_histories(ledger: Ledger) -> dict[str, History]:
    """Return the history of each written object, by its name."""
    nodes = await ledger.history.list_nodes([1], await ledger.history.list_written_node_ids(1))
    return {history.node.name: history for history in await list_histories(ledger, 1, nodes)}


async def list_runs(ledger: Ledger, source: str) -> list[Run]:
    """Return the runs of a source, oldest first."""
    return list(reversed(await ledger.runs.list_all(RunFilter(1, source=source))))
