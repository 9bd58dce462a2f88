"""The archives in ``tests/data/formats``, each of which has the files that one release recorded.

To look inside one::

    tar --extract --file tests/data/formats/0.9.0.tar.xz --directory FOLDER

An archive is reproducible: it depends only on the names and the bytes of its files, and not on their order in the
folder, their times, their owners or their modes.
"""

import io
import json
import shutil
import tarfile
from pathlib import Path

from packaging.version import Version

from ledger.database.migrate import migrate
from ledger.database.queries import get_sql_dir
from scripts.paths import ROOT
from tests.support.ledgers.store import connection_to

_FOLDER = ROOT / "tests/data/formats"
_SUFFIX = ".tar.xz"


def get_archive(version: str) -> Path:
    """Return the path of a version's archive, which may not exist."""
    return _FOLDER / f"{version}{_SUFFIX}"


def list_versions() -> list[str]:
    """Return the versions that have an archive, oldest first."""
    versions = [archive.name.removesuffix(_SUFFIX) for archive in _FOLDER.glob(f"*{_SUFFIX}")]
    return sorted(versions, key=Version)


def pack(folder: Path, archive: Path) -> None:
    """Write all files below a folder to an archive."""
    names = sorted(path.relative_to(folder).as_posix() for path in folder.rglob("*") if path.is_file())
    with tarfile.open(archive, "w:xz", format=tarfile.PAX_FORMAT) as tar:
        for name in names:
            content = (folder / name).read_bytes()
            member = tarfile.TarInfo(name)  # Its time and owner are 0, and its mode is 644.
            member.size = len(content)
            tar.addfile(member, io.BytesIO(content))


def unpack(archive: Path, folder: Path) -> None:
    """Write the files of an archive below a folder."""
    with tarfile.open(archive) as tar:
        tar.extractall(folder, filter="data")


def read_checksums(release: Path) -> dict[str, str]:
    checksums: dict[str, str] = json.loads((release / "migrations.json").read_text())
    return checksums


async def restore_ledger(release: Path, admin_dsn: str, scratch: Path) -> None:
    """Give an empty database the schema and the rows that it had in a release."""
    for version in read_checksums(release):
        shutil.copy(get_sql_dir() / "migrations" / f"{version}.sql", scratch)
    await migrate(admin_dsn, folder=scratch)
    async with connection_to(admin_dsn) as connection:
        await connection.execute((release / "ledger.sql").read_text(encoding="utf-8"))
