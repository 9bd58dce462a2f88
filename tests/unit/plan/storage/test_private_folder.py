"""Cleanup of private folders left by killed processes."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from ledger.plan.storage import private_folder as module
from ledger.plan.storage.private_folder import PREFIX, private_folder, remove_abandoned

_HOLDER = """
import sys
import tempfile
from pathlib import Path
from ledger.plan.storage.private_folder import private_folder
with private_folder(Path(sys.argv[1])) as folder:
    (folder / "run").mkdir()
    (folder / "run" / "manifest.json").write_bytes(b"{}")
    print(folder, flush=True)
    sys.stdin.read()
"""


Holder = tuple[subprocess.Popen[str], Path]


@pytest.fixture
def holder(tmp_path: Path) -> Iterator[Callable[[], Holder]]:
    """Return a function that starts a process holding a private folder."""
    started: list[subprocess.Popen[str]] = []

    def start() -> Holder:
        process = subprocess.Popen(
            [sys.executable, "-c", _HOLDER, str(tmp_path)], stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        )
        started.append(process)
        assert process.stdout is not None
        return process, Path(process.stdout.readline().strip())

    yield start
    for process in started:
        process.kill()
        process.communicate()


def _kill(process: subprocess.Popen[str]) -> None:
    process.send_signal(signal.SIGKILL)
    process.wait()


@pytest.mark.rules("G1")
def test_cleanup_removes_only_folders_of_dead_processes(holder: Callable[[], Holder], tmp_path: Path) -> None:
    killed, abandoned = holder()
    living, held = holder()
    _kill(killed)
    assert (abandoned / "run" / "manifest.json").is_file()
    with private_folder(tmp_path) as own:
        assert not abandoned.parent.exists()
        assert (held / "run" / "manifest.json").read_bytes() == b"{}"
        assert own.stat().st_mode & 0o777 == 0o700
        assert sorted(tmp_path.iterdir()) == sorted([own.parent, held.parent])
    assert list(tmp_path.iterdir()) == [held.parent]
    assert living.poll() is None


def test_normal_exit_removes_folder(holder: Callable[[], Holder], tmp_path: Path) -> None:
    process, _ = holder()
    process.communicate("")
    assert process.returncode == 0
    assert list(tmp_path.iterdir()) == []


def test_folder_without_lock_is_removed_only_if_empty(tmp_path: Path) -> None:
    (tmp_path / f"{PREFIX}empty").mkdir(mode=0o700)
    (tmp_path / f"{PREFIX}full").mkdir(mode=0o700)
    (tmp_path / f"{PREFIX}full" / "something").touch()
    remove_abandoned(tmp_path)
    assert [path.name for path in tmp_path.iterdir()] == [f"{PREFIX}full"]


@pytest.mark.rules("G12")
def test_cleanup_ignores_foreign_entries(
    holder: Callable[[], Holder], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    process, abandoned = holder()
    _kill(process)
    elsewhere = tmp_path / "elsewhere"
    abandoned.parent.rename(elsewhere)
    (tmp_path / f"{PREFIX}link").symlink_to(elsewhere)
    (tmp_path / f"{PREFIX}file").touch()
    open_to_others = tmp_path / f"{PREFIX}open"
    open_to_others.mkdir(mode=0o755)
    before = sorted(tmp_path.rglob("*"))
    remove_abandoned(tmp_path)
    assert sorted(tmp_path.rglob("*")) == before

    (tmp_path / f"{PREFIX}link").unlink()
    elsewhere.rename(abandoned.parent)
    with monkeypatch.context() as patched:
        patched.setattr(os, "geteuid", lambda: os.getuid() + 1)
        remove_abandoned(tmp_path)
        assert abandoned.exists()
    remove_abandoned(tmp_path)
    assert not abandoned.parent.exists()


@pytest.mark.parametrize(
    "mounts",
    [
        "1 0 8:1 / / rw - ext4 /dev/a rw\n2 1 0:9 / {folder} rw - nfs4 server:/share rw\n",
        "1 0 8:1 / / rw - ext4 /dev/a rw\n2 1 0:9 / {folder} rw shared:1 - fuse.sshfs host:/ rw\n",
        "",
    ],
    ids=["nfs", "fuse", "unknown"],
)
def test_cleanup_skips_remote_file_systems(
    holder: Callable[[], Holder], tmp_path: Path, monkeypatch: pytest.MonkeyPatch, mounts: str
) -> None:
    process, abandoned = holder()
    _kill(process)
    mountinfo = tmp_path / "mountinfo"
    mountinfo.write_text(mounts.format(folder=str(tmp_path).replace(" ", "\\040")))
    monkeypatch.setattr(module, "_MOUNTS", str(mountinfo))
    remove_abandoned(tmp_path)
    assert abandoned.exists()


def test_creation_retries_after_concurrent_cleanup(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    # Simulate a cleanup between creating the folder and locking it.
    make: Callable[..., str] = tempfile.mkdtemp
    created: list[str] = []

    def create_then_clean(*, prefix: str, dir: Path) -> str:
        created.append(make(prefix=prefix, dir=dir))
        if len(created) == 1:
            remove_abandoned(tmp_path)
        return created[-1]

    monkeypatch.setattr(tempfile, "mkdtemp", create_then_clean)
    with private_folder(tmp_path) as folder:
        assert len(created) == 2
        assert folder.parent == Path(created[1])


def test_missing_parent_raises(tmp_path: Path) -> None:
    with pytest.raises(OSError, match="nowhere"), private_folder(tmp_path / "nowhere"):
        pass
