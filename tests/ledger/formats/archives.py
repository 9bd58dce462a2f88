"""The archives in ``tests/data/formats``, each of which has the files that one release recorded.

To look inside one::

    tar --extract --file tests/data/formats/0.9.0.tar.xz --directory FOLDER

An archive is reproducible: it depends only on the names and the bytes of its files, and not on their order in the
folder, their times, their owners or their modes.
"""

import io
import tarfile
from pathlib import Path

from packaging.version import Version

from scripts.paths import ROOT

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
