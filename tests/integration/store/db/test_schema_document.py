"""``sql/schema.sql`` matches the migrations."""

from __future__ import annotations

import pytest

from ledger.store.db.sql_files import get_sql_dir, load_migrations
from scripts.docs.schema import PAGE
from tests.support.ledgers.store import connection_to

pytestmark = pytest.mark.integration


async def test_schema_file_lists_all_objects(postgres18_admin_dsn: str) -> None:
    text = PAGE.read_text(encoding="utf-8")
    async with connection_to(postgres18_admin_dsn) as admin:
        tables = await admin.fetch("select tablename as name from pg_tables where schemaname = 'ledger'")
        functions = await admin.fetch(
            "select distinct proname as name from pg_proc where pronamespace = 'ledger'::regnamespace"
        )
        indexes = await admin.fetch(
            "select indexname as name from pg_indexes i where schemaname = 'ledger' and not exists"
            " (select from pg_constraint c where c.conname = i.indexname)"
        )
    assert len(tables) > 10
    for kind, rows in (("TABLE", tables), ("FUNCTION", functions), ("INDEX", indexes)):
        for row in rows:
            prefix = "" if kind == "INDEX" else "ledger."
            assert f"{kind} {prefix}{row['name']}" in text, (kind, row["name"])


def test_schema_file_is_not_a_migration() -> None:
    assert not PAGE.is_relative_to(get_sql_dir() / "migrations")
    assert PAGE.stem not in {migration.version for migration in load_migrations()}
