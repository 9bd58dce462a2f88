"""Load migrations and named queries from the bundled SQL files."""

from __future__ import annotations

import hashlib
import re
from dataclasses import dataclass
from functools import cache
from pathlib import Path

from ledger.store.errors import MigrationError

_NAME = re.compile(r"^[0-9]{4}_[a-z0-9_]+\.sql$")
_HEADER = "-- migrate:up"
_BLOCK = re.compile(r"^-- name: (?P<name>[a-z0-9_]+)\n", re.MULTILINE)


def get_sql_dir() -> Path:
    """Return the SQL directory of the installed package or the source checkout."""
    packaged = Path(__file__).parents[1] / "sql"
    return packaged if packaged.is_dir() else Path(__file__).parents[3] / "sql"


@dataclass(frozen=True, slots=True)
class Migration:
    """A migration file and the SHA-256 of its content."""

    version: str
    text: str
    checksum: bytes


def load_migrations(folder: Path | None = None) -> tuple[Migration, ...]:
    """Return all migrations in order.

    Raises:
        MigrationError: There are no files, or one has an invalid name, a duplicate number or no header.
    """
    files = [_read_migration(path) for path in sorted((folder or get_sql_dir() / "migrations").glob("*.sql"))]
    numbers = [migration.version[:4] for migration in files]
    for number in numbers:
        if numbers.count(number) > 1:
            raise _file_error(number, "a unique number", f"{numbers.count(number)} files with this number")
    if not files:
        raise _file_error(str(folder or get_sql_dir() / "migrations"), "migration files", "none")
    return tuple(files)


def _read_migration(path: Path) -> Migration:
    data = path.read_bytes()
    if not _NAME.match(path.name):
        raise _file_error(path.name, "a name like 0001_subject.sql", path.name)
    text = data.decode("utf-8")
    if text.split("\n", 1)[0] != _HEADER:
        raise _file_error(path.name, f"{_HEADER!r} as the first line", "no header")
    return Migration(version=path.stem, text=text, checksum=hashlib.sha256(data).digest())


def _file_error(location: str, expected: str, found: str) -> MigrationError:
    return MigrationError(
        f"Cannot load SQL from {location}: expected {expected}.",
        checked=f"the SQL file {location}",
        expected=expected,
        found=found,
        next_action="correct the file, or reinstall apply-ledger",
    )


@cache
def get_query(name: str) -> str:
    """Return the text of a named query from ``sql/queries``."""
    return _load_queries()[name]


@cache
def _load_queries() -> dict[str, str]:
    blocks: dict[str, str] = {}
    for path in sorted((get_sql_dir() / "queries").glob("*.sql")):
        parts = _BLOCK.split(path.read_text(encoding="utf-8"))
        for name, text in zip(parts[1::2], parts[2::2], strict=True):
            if name in blocks:
                raise _file_error(path.name, "unique query names", f"{name!r} twice")
            blocks[name] = text.strip()
    return blocks
