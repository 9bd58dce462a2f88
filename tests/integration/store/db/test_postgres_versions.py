"""The migrations create the same schema on PostgreSQL 15 and 18."""

from __future__ import annotations

from typing import Any

import pytest

from tests.integration.store.db.test_migrations import CATALOGUE, read_catalog
from tests.support.servers.postgres import VERSIONS, PostgresServer, migrate_fully

pytestmark = [pytest.mark.integration, pytest.mark.postgres15]


def _normalize(name: str, row: tuple[Any, ...]) -> tuple[Any, ...] | None:
    """Remove what only PostgreSQL 18 records: NOT NULL constraints and the MAINTAIN privilege."""
    if name == "constraints" and str(row[2]).startswith("NOT NULL "):
        return None
    return tuple(field.replace("=arwdDxtm/", "=arwdDxt/") if isinstance(field, str) else field for field in row)


@pytest.fixture
def both_servers(_servers: Any) -> list[PostgresServer]:
    return [_servers.get(version) for version in VERSIONS]


@pytest.mark.rules("G8")
async def test_g08_schema_is_identical_on_both_versions(
    both_servers: list[PostgresServer],
) -> None:
    catalogs: list[dict[str, list[tuple[Any, ...]]]] = []
    for server in both_servers:
        database = server.create_database(server.template("newest", migrate_fully))
        rows = await read_catalog(server.dsn(database))
        server.drop_database(database)
        catalogs.append({name: [c for row in rows[name] if (c := _normalize(name, row)) is not None] for name in rows})
    for name in CATALOGUE:
        assert catalogs[0][name] == catalogs[1][name], name
        assert catalogs[0][name], f"nothing was compared: {name}"
