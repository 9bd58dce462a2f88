"""Atomic, durable file writes."""

from __future__ import annotations

import os
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from ledger.core.errors import ApplyLedgerError, ConflictError
from ledger.plan import files


def test_write_syncs_file_then_renames_then_syncs_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    steps: list[str] = []
    fsync, rename = os.fsync, os.replace

    def spy_fsync(descriptor: int) -> None:
        steps.append("sync " + ("directory" if os.readlink(f"/proc/self/fd/{descriptor}") == str(tmp_path) else "file"))
        fsync(descriptor)

    def spy_rename(source: Any, target: Any) -> None:
        steps.append("rename")
        rename(source, target)

    monkeypatch.setattr(os, "fsync", spy_fsync)
    monkeypatch.setattr(os, "replace", spy_rename)
    files.write_durably(tmp_path / "x", [b"a", b"b"])

    assert steps == ["sync file", "rename", "sync directory"]
    assert (tmp_path / "x").read_bytes() == b"ab"


def _broken_chunks() -> Any:
    yield b"half"
    raise KeyboardInterrupt


@pytest.mark.parametrize("replace_old", [True, False])
def test_interrupted_write_keeps_old_file(tmp_path: Path, replace_old: bool) -> None:
    if replace_old:
        (tmp_path / "x").write_bytes(b"old")

    with pytest.raises(KeyboardInterrupt):
        files.write_durably(tmp_path / "x", _broken_chunks())
    assert [path.read_bytes() for path in tmp_path.iterdir()] == ([b"old"] if replace_old else [])


def test_replace_false_keeps_existing_file(tmp_path: Path) -> None:
    files.write_durably(tmp_path / "x", b"one")
    with pytest.raises(ConflictError):
        files.write_durably(tmp_path / "x", b"two", replace=False)
    assert [path.read_bytes() for path in tmp_path.iterdir()] == [b"one"]
    files.write_durably(tmp_path / "x", b"three")
    assert [path.read_bytes() for path in tmp_path.iterdir()] == [b"three"]


@pytest.mark.parametrize("prepare", [lambda d: None, lambda d: (d / "missing").write_bytes(b"")])
def test_missing_directory_raises_write_error(tmp_path: Path, prepare: Callable[[Path], Any]) -> None:
    prepare(tmp_path)

    with pytest.raises(ApplyLedgerError):
        files.write_durably(tmp_path / "missing" / "x", b"")
