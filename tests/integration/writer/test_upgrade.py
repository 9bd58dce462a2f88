"""The behaviour of writers across a migration, as described in docs/how-to/upgrading.md."""

from __future__ import annotations

import asyncio
import shutil
from pathlib import Path

import pytest

from consumers.writer.state.failpoints import Failpoint
from ledger.store.db import sql_files
from ledger.store.db.errors import NewerDatabaseError, NotMigratedError
from ledger.store.db.migrate import get_schema_state, migrate
from ledger.store.db.sql_files import get_sql_dir, load_migrations
from ledger.store.ledger import Ledger
from ledger.store.projections import ProjectionStore
from tests.support.harness.memory_writer import ScriptedFailpoints
from tests.support.harness.real_writer import RealWriter
from tests.support.plans.inventory_operations import manufacturer

pytestmark = pytest.mark.integration

NEWER = "9999_newer"
OPERATIONS = [manufacturer(f"Maker {number}") for number in range(3)]


@pytest.fixture
def newer_version(tmp_path: Path) -> Path:
    """Return the SQL of a newer version, with a migration that alters a table in use."""
    folder = tmp_path / "newer-sql"
    shutil.copytree(get_sql_dir(), folder)
    text = "-- migrate:up\nset local role ledger_owner;\nalter table ledger.binding add column remark text;\n"
    (folder / f"migrations/{NEWER}.sql").write_text(text, encoding="utf-8")
    return folder


def _shut_down_after(writer: RealWriter, outcomes: int, leave: asyncio.Event) -> ScriptedFailpoints:
    """Request a shutdown after ``outcomes`` writes."""

    async def count() -> None:
        if writer.sandbox.journal.entries() and len(await writer.outcomes("run-1")) + 1 >= outcomes:
            leave.set()

    return ScriptedFailpoints({Failpoint.AFTER_WRITE_BEFORE_APPEND: count})


@pytest.mark.rules("G3", "G7")
async def test_g03_open_run_is_finished_by_new_version_only(
    real: RealWriter, postgres18_admin_dsn: str, newer_version: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    await real.commit("run-1", OPERATIONS)
    shutdown = asyncio.Event()
    old = await real.writer(failpoints=_shut_down_after(real, 1, shutdown)).drain("run-1", by="ada", shutdown=shutdown)
    assert old.ending == "left_open"
    done = len(await real.outcomes("run-1"))
    assert 0 < done < len(OPERATIONS)

    assert await migrate(postgres18_admin_dsn, folder=newer_version / "migrations") == [NEWER]
    head = await real.head()
    with pytest.raises(NewerDatabaseError) as refused:
        await real.writer().drain("run-1", by="ada")
    assert NEWER in refused.value.found
    assert "upgrade apply-ledger" in refused.value.next_action
    assert await real.head() == head, "the old program recorded nothing"

    monkeypatch.setattr(sql_files, "get_sql_dir", lambda: newer_version)
    assert (await real.writer().drain("run-1", by="ada")).ending == "run.applied"
    assert await real.outcomes("run-1") == [(ordinal, "applied", 1) for ordinal in range(len(OPERATIONS))]


async def test_connected_worker_finishes_run_during_migration(
    real: RealWriter, postgres18_admin_dsn: str, newer_version: Path
) -> None:
    await real.commit("run-1", OPERATIONS)
    applied: list[str] = []

    async def upgrade() -> None:
        if not applied:
            applied.extend(await migrate(postgres18_admin_dsn, folder=newer_version / "migrations"))

    failpoints = ScriptedFailpoints({Failpoint.AFTER_WRITE_BEFORE_APPEND: upgrade})
    assert (await real.writer(failpoints=failpoints).drain("run-1", by="ada")).ending == "run.applied"
    assert applied == [NEWER]
    with pytest.raises(NewerDatabaseError):
        await real.writer().drain("run-1", by="ada")


async def test_new_version_requires_migration(
    real: RealWriter, newer_version: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sql_files, "get_sql_dir", lambda: newer_version)
    for opened in (
        Ledger.open(real.dsn, allow_unsafe_fsync=True),
        ProjectionStore.open(real.dsn, allow_unsafe_fsync=True),
    ):
        with pytest.raises(NotMigratedError) as refused:
            await opened
        assert f"missing: {NEWER}" in refused.value.found
        assert f"up to {NEWER}" in refused.value.expected
        assert "apply-ledger migrate" in refused.value.next_action


async def test_writer_role_can_read_migration_status(
    real: RealWriter, postgres18_admin_dsn: str, newer_version: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    known = tuple(migration.version for migration in load_migrations())
    state = await get_schema_state(real.dsn)
    assert (state.applied, state.missing, state.unknown) == (known, (), ())
    await migrate(postgres18_admin_dsn, folder=newer_version / "migrations")
    assert (await get_schema_state(real.dsn)).unknown == (NEWER,)
    monkeypatch.setattr(sql_files, "get_sql_dir", lambda: newer_version)
    assert (await get_schema_state(real.dsn)).missing == ()
