"""The bundled SQL files: the schema, its migrations and the named queries.

Each module of the store has its queries in the file of the same name in ``sql/queries``.
"""

from __future__ import annotations

import hashlib
import re
from dataclasses import dataclass
from functools import cache
from pathlib import Path

BASE_VERSION = "0000_schema"
"""The version under which ``schema.sql`` is recorded. It sorts before every migration."""

_QUERY_HEADER = re.compile(r"^-- name: ([a-z0-9_]+)\n", re.MULTILINE)
_ACTION_HEADER = re.compile(r"-- action: (.+)")


@dataclass(frozen=True, slots=True)
class Migration:
    """The text of ``schema.sql``, or of a file in ``sql/migrations`` whose name is its version."""

    version: str
    text: str

    @property
    def checksum(self) -> bytes:
        """The SHA-256 of the text."""
        return hashlib.sha256(self.text.encode()).digest()


def get_sql_dir() -> Path:
    """Return the SQL directory of the installed package or the source checkout."""
    packaged = Path(__file__).parent / "sql"
    return packaged if packaged.is_dir() else Path(__file__).parents[2] / "sql"


def load_migrations(folder: Path | None = None) -> list[Migration]:
    """Return the schema, followed by the migrations in ``folder``, which defaults to the bundled ones."""
    migrations = [Migration(BASE_VERSION, (get_sql_dir() / "schema.sql").read_text(encoding="utf-8"))]
    for path in sorted((folder or get_sql_dir() / "migrations").glob("*.sql")):
        migrations.append(Migration(path.stem, path.read_text(encoding="utf-8")))
    return migrations


def get_query(name: str) -> str:
    """Return the query that follows the line ``-- name: NAME`` in a file of ``sql/queries``."""
    return _load_queries()[name]


def describe_query(name: str) -> str:
    """Return a query's ``-- action:`` line, or a default. It completes the error message "Could not ..."."""
    header = _ACTION_HEADER.match(get_query(name))
    return header[1] if header else f"query the ledger ({name.replace('_', ' ')})"


@cache
def _load_queries() -> dict[str, str]:
    queries: dict[str, str] = {}
    for path in sorted((get_sql_dir() / "queries").glob("*.sql")):
        _preamble, *parts = _QUERY_HEADER.split(path.read_text(encoding="utf-8"))
        for name, text in zip(parts[::2], parts[1::2], strict=True):
            if name in queries:
                raise ValueError(f"{path.name} repeats the query name {name}")
            queries[name] = text.strip()
    return queries
