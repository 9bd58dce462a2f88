"""Sync and run directories."""

import os
import re
import stat
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta, timezone
from pathlib import Path

import pytest

from ledger.app.lookup import find_run_directory
from ledger.core.errors import ConfigurationError, NotFoundError
from ledger.core.exit_codes import ExitCode
from ledger.plan.files import generate_run_id
from producers.errors import RunDirectoryError, SyncBusyError
from producers.run_directory import (
    DEFAULT_ROOT,
    RunRecord,
    create_run_directory,
    get_cache_root,
    lock_sync_directory,
    read_run_record,
    update_run_record,
    write_run_record,
)

NOW = datetime(2026, 7, 26, 18, 4, 30, tzinfo=UTC)


@pytest.mark.rules("C1", "C9")
def test_cache_root_comes_from_environment_or_default() -> None:
    assert get_cache_root({}) == DEFAULT_ROOT == Path(".infrahub-sync-cache")
    assert get_cache_root({"INFRAHUB_SYNC_CACHE_DIR": ""}) == DEFAULT_ROOT
    assert get_cache_root({"INFRAHUB_SYNC_CACHE_DIR": "/shared/cache"}) == Path("/shared/cache")
    assert get_cache_root({"INFRAHUB_SYNC_CACHE_DIR": "~/cache"}) == Path.home() / "cache"
    with pytest.raises(ConfigurationError):
        get_cache_root({"INFRAHUB_SYNC_CACHE_DIR": "cache/../elsewhere"})


@pytest.fixture
def usual_umask() -> Iterator[None]:
    previous = os.umask(0o022)
    yield
    os.umask(previous)


@pytest.mark.usefixtures("usual_umask")
@pytest.mark.parametrize(
    ("root", "exists", "mode"),
    [(DEFAULT_ROOT, False, 0o700), (DEFAULT_ROOT, True, 0o755), (Path("shared"), False, 0o755)],
)
def test_git_ignores_a_sync_directory_and_a_new_default_one_is_private(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, root: Path, exists: bool, mode: int
) -> None:
    monkeypatch.chdir(tmp_path)
    directory = root / "netbox"
    if exists:
        directory.mkdir(parents=True)

    with lock_sync_directory(directory):
        assert (directory / ".gitignore").read_text() == "*\n"

    assert [stat.S_IMODE(path.stat().st_mode) for path in (root, directory)] == [0o755, mode]


def test_plan_of_another_user_is_not_found_and_the_error_says_why(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "netbox/run-1/plan").mkdir(parents=True)
    monkeypatch.setattr(os, "access", lambda path, _mode: path.name != "netbox")  # No mode keeps root out.
    with pytest.raises(NotFoundError, match=r"as the user who owns .*netbox"):
        find_run_directory(tmp_path, "netbox/run-1")


def test_run_ids_are_unique_and_use_utc() -> None:
    local_time = NOW.astimezone(timezone(timedelta(hours=2)))
    ids = {generate_run_id(local_time) for _ in range(50)}
    assert len(ids) == 50
    assert all(re.fullmatch(r"20260726T1804-[0-9a-f]{8}", run_id) for run_id in ids)


@pytest.mark.rules("C2")
def test_sync_directory_lock_is_exclusive(tmp_path: Path) -> None:
    with (
        lock_sync_directory(tmp_path / "sync"),
        pytest.raises(SyncBusyError) as caught,
        lock_sync_directory(tmp_path / "sync"),
    ):
        pass
    assert caught.value.exit_code is ExitCode.BUSY
    with lock_sync_directory(tmp_path / "sync"), lock_sync_directory(tmp_path / "another"):
        assert (tmp_path / "sync" / ".lock").exists()


def test_run_directory_requires_existing_parent(tmp_path: Path) -> None:
    assert create_run_directory(tmp_path, NOW).is_dir()
    with pytest.raises(RunDirectoryError):
        create_run_directory(tmp_path / "missing", NOW)


@pytest.mark.rules("C8")
def test_update_of_a_record_keeps_its_other_fields(tmp_path: Path) -> None:
    write_run_record(tmp_path, RunRecord(status="planned", configuration="/c.yml", ledger_position=7))
    update_run_record(tmp_path, status="applied", summary={"applied": 3}, finished_at=NOW.isoformat())
    record = read_run_record(tmp_path)
    assert (record.status, record.mode, record.summary, record.ledger_position) == (
        "applied",
        "full",
        {"applied": 3},
        7,
    )
    assert record.finished_at == "2026-07-26T18:04:30+00:00"


@pytest.mark.parametrize("data", [None, b"{", b"{}", b'{"status": 5}'])
def test_corrupt_run_record_is_rejected(tmp_path: Path, data: bytes | None) -> None:
    if data is not None:
        (tmp_path / "run.json").write_bytes(data)
    with pytest.raises(RunDirectoryError):
        read_run_record(tmp_path)
