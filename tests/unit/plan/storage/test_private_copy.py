"""Large plan files are read from an anonymous temporary copy."""

from __future__ import annotations

import errno
import os
import stat
import tracemalloc
from collections.abc import Iterator
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ledger.core.exit_codes import ExitCode
from ledger.plan.artifact.reader import load_plan_artifact, parse_artifact, read_raw_artifact
from ledger.plan.artifact.verify import verify_plan
from ledger.plan.format.errors import PlanArtifactUnreadableError, PlanCopyFailedError
from ledger.plan.format.layout import COVERAGE_FILE, MANIFEST_FILE, OPERATIONS_FILE
from ledger.plan.storage import private_copy
from ledger.plan.storage.private_copy import MAX_COPIED_BYTES, PrivateCopy, get_temp_folder
from ledger.plan.storage.private_copy import private_copy as copy_file
from tests.support.plans.artifacts import CONFIG_VERSION, RUN_ID, manifest_document, raw_run, tags, write_plan


@pytest.fixture(autouse=True)
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Copy every file to disk, in a directory that the test can inspect."""
    folder = tmp_path / "copies"
    folder.mkdir()
    monkeypatch.setenv("TMPDIR", str(folder))
    monkeypatch.setattr(private_copy, "MAX_IN_MEMORY_BYTES", 0)
    monkeypatch.setattr(private_copy, "_CHUNK", 64)
    return folder


def _descriptors() -> set[tuple[int, int]]:
    """Return the unlinked files that this process has open."""
    inodes = set()
    for name in os.listdir("/proc/self/fd"):
        try:
            status = os.fstat(int(name))
        except OSError:  # the descriptor with which the folder was listed
            continue
        if stat.S_ISREG(status.st_mode) and status.st_nlink == 0:
            inodes.add((status.st_dev, status.st_ino))
    return inodes


def _new_anonymous_files(before: set[tuple[int, int]]) -> Iterator[os.stat_result]:
    for name in os.listdir("/proc/self/fd"):
        try:
            status = os.fstat(int(name))
        except OSError:
            continue
        if stat.S_ISREG(status.st_mode) and (status.st_dev, status.st_ino) in _descriptors() - before:
            yield status


@pytest.mark.rules("G1", "P102", "A84")
def test_g01_copy_ignores_later_changes(tmp_path: Path) -> None:
    run_dir, _ = write_plan(tmp_path, tags(*map(str, range(300))))
    expected = (run_dir / OPERATIONS_FILE).read_bytes()
    raw = read_raw_artifact(run_dir)
    assert not raw.operations.in_memory

    # Modify in place, so that an open descriptor of the original would see the change.
    with (run_dir / OPERATIONS_FILE).open("r+b") as file:
        file.write(b"x" * 100)
        file.truncate(1000)
    assert verify_plan(artifact=raw, run_id=RUN_ID, config_version=CONFIG_VERSION) == []
    (run_dir / OPERATIONS_FILE).unlink()
    artifact = parse_artifact(raw)

    assert b"".join(artifact.lines) == expected == raw.operations.read()
    assert b"".join(operation.line() for operation in artifact.operations) == expected
    assert artifact.operations[299].line() == artifact.lines[-1]
    assert [item.operation_id for item in artifact.operations[7:9]] == [
        artifact.operations[7].operation_id,
        artifact.operations[8].operation_id,
    ]


@pytest.mark.rules("G1")
def test_g01_copy_is_anonymous_private_and_released(tmp_path: Path, folder: Path) -> None:
    before = _descriptors()
    (tmp_path / "file").write_bytes(b"a\nb\n")

    copy = copy_file(tmp_path / "file")
    assert copy is not None
    (status,) = _new_anonymous_files(before)
    assert (stat.S_IMODE(status.st_mode), status.st_nlink, status.st_size) == (0o600, 0, 4)
    assert os.listdir(folder) == []
    assert copy.read() == b"a\nb\n"

    del copy
    assert _descriptors() == before


def test_small_file_needs_no_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(private_copy, "MAX_IN_MEMORY_BYTES", 10)
    monkeypatch.setenv("TMPDIR", str(tmp_path / "nowhere"))
    (tmp_path / "file").write_bytes(b"0123456789")

    copy = copy_file(tmp_path / "file")
    assert copy is not None
    assert copy.in_memory
    (tmp_path / "file").write_bytes(b"0123456789+")
    with pytest.raises(PlanCopyFailedError, match="nowhere"):
        copy_file(tmp_path / "file")


@pytest.mark.parametrize("code", [errno.ENOSPC, errno.EDQUOT, errno.EIO])
def test_g11_full_disk_error_names_directory(
    tmp_path: Path, folder: Path, monkeypatch: pytest.MonkeyPatch, code: int
) -> None:
    run_dir, _ = write_plan(tmp_path, tags("a", "b"))
    before = _descriptors()
    real_write = os.write

    def full(descriptor: int, data: memoryview) -> int:
        if len(data) < 64:
            raise OSError(code, os.strerror(code))
        return real_write(descriptor, data[:10])

    monkeypatch.setattr(os, "write", full)
    with pytest.raises(PlanCopyFailedError) as caught:
        read_raw_artifact(run_dir)
    monkeypatch.undo()
    assert str(folder) in caught.value.checked
    assert "TMPDIR" in caught.value.next_action
    assert caught.value.found == os.strerror(code)
    assert caught.value.exit_code is ExitCode.ERROR  # The plan is not at fault, so it is not refused.
    del caught
    assert _descriptors() == before
    assert os.listdir(folder) == []


def test_oversized_file_is_rejected_before_copying(tmp_path: Path) -> None:
    run_dir = raw_run(tmp_path, b"")
    for file in (OPERATIONS_FILE, COVERAGE_FILE):
        with (run_dir / file).open("wb") as opened:
            opened.truncate(MAX_COPIED_BYTES + 1)
        with pytest.raises(PlanArtifactUnreadableError, match="more than"):
            read_raw_artifact(run_dir)
        (run_dir / file).write_bytes(b"")


def test_file_growing_past_limit_is_rejected(tmp_path: Path) -> None:
    (tmp_path / "file").write_bytes(b"x" * 200)
    with (tmp_path / "file").open("rb") as file, pytest.raises(PlanArtifactUnreadableError, match="more than 100"):
        PrivateCopy.read_from(file, path=tmp_path / "file", max_size=100)


def test_temp_folder_defaults_to_var_tmp(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TMPDIR", "/named")
    assert get_temp_folder() == Path("/named")
    monkeypatch.delenv("TMPDIR")
    assert get_temp_folder() == Path("/var/tmp")


@given(
    content=st.lists(st.sampled_from([b"\n", b"\r\n", b"a", b"\xe2\x80\xa8", b"x" * 70]), max_size=30).map(b"".join),
    start=st.integers(0, 100),
    size=st.integers(0, 100),
)
def test_copy_on_disk_reads_like_one_in_memory(
    tmp_path_factory: pytest.TempPathFactory, content: bytes, start: int, size: int
) -> None:
    path = tmp_path_factory.mktemp("copy") / "file"
    path.write_bytes(content)
    on_disk, in_memory = copy_file(path), PrivateCopy(content)

    assert on_disk is not None
    assert on_disk.in_memory == (content == b"")
    for copy in (on_disk, in_memory):
        assert (len(copy), copy.read()) == (len(content), content)
        assert copy.read(start, size) == content[start : start + size]
        assert b"".join(copy.chunks()) == content
        assert copy.line_count == len(content.split(b"\n")) - (not content or content.endswith(b"\n"))
        assert list(copy.lines()) == [line + b"\n" for line in content.split(b"\n")[:-1]] + (
            [content.rsplit(b"\n", 1)[-1]] if content and not content.endswith(b"\n") else []
        )
        with copy.open_at(min(start, len(content))) as reader:
            assert reader.read() == content[start:]
    assert on_disk.digest(b"before") == in_memory.digest(b"before")


@pytest.mark.slow
def test_memory_does_not_grow_with_the_operations(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The index takes 16 bytes per operation, whereas a model takes over a kilobyte."""
    monkeypatch.undo()
    monkeypatch.setattr(private_copy, "MAX_IN_MEMORY_BYTES", 0)
    monkeypatch.setattr(private_copy, "_CHUNK", 4096)  # Keep the read buffer smaller than the file.
    peaks = []
    for count in (500, 4500):
        operations = sorted(tags(*map(str, range(count))), key=lambda operation: operation.operation_id)
        data = b"".join(operation.line() for operation in operations)
        run_dir = raw_run(tmp_path / str(count), data, manifest_document(data))
        load_plan_artifact(run_dir)
        tracemalloc.start()
        artifact = load_plan_artifact(run_dir)
        assert sum(1 for _ in artifact.operations) == count
        peaks.append(tracemalloc.get_traced_memory()[1])
        tracemalloc.stop()

    assert (run_dir / MANIFEST_FILE).exists()
    assert peaks[1] - peaks[0] < 4000 * 100
