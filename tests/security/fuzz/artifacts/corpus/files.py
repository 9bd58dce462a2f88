"""Corpus cases for special files, symbolic links and oversized input."""

from __future__ import annotations

import os
import shutil
import socket
from collections.abc import Callable
from pathlib import Path
from typing import Any

from tests.security.fuzz.artifacts.corpus.damage import (
    Damage,
    DamageCase,
    on_bytes,
    with_coverage_bytes,
    with_line,
    with_manifest,
    with_operations,
)
from tests.security.fuzz.artifacts.files import COVERAGE, MANIFEST, OPERATIONS

MIB = 1024 * 1024
_UNREADABLE = "PlanArtifactUnreadableError"
_OUTSIDE = "PathOutsideRunError"
_ABSENT = "PlanArtifactAbsentError"


def replace_with(name: str, make: Damage) -> Damage:
    """Replace a file or directory with whatever ``make`` creates."""

    def damage(run_dir: Path) -> None:
        path = run_dir / name
        if path.is_dir():
            shutil.rmtree(path)
        else:
            path.unlink()
        make(path)

    return damage


def pipe(path: Path) -> None:
    """Create a FIFO, which blocks a naive reader."""
    os.mkfifo(path)


def listening_socket(path: Path) -> None:
    """Create a socket, through a directory descriptor to keep its address short."""
    here = os.open(path.parent, os.O_RDONLY)
    try:
        with socket.socket(socket.AF_UNIX) as listening:
            listening.bind(f"/proc/self/fd/{here}/{path.name}")
    finally:
        os.close(here)


def loop(path: Path) -> None:
    """Create a symbolic link to itself."""
    path.symlink_to(path.name)


def dangling_link(path: Path) -> None:
    """Create a dangling symbolic link."""
    path.symlink_to("gone")


def link_to(target: str) -> Damage:
    """Return a function that creates a symbolic link to ``target``."""
    return lambda path: path.symlink_to(target)


def sparse(path: Path) -> None:
    """Create a sparse file of 1 TiB."""
    with path.open("wb") as file:
        file.truncate(2**40)


def _cases(file: str) -> tuple[DamageCase, ...]:
    kinds: tuple[tuple[str, Damage, str], ...] = (
        ("a directory", Path.mkdir, _UNREADABLE),
        ("a pipe", pipe, _UNREADABLE),
        ("a socket", listening_socket, _UNREADABLE),
        ("a loop of links", loop, _UNREADABLE),
        ("a link to nothing", dangling_link, _UNREADABLE),
        ("a device", link_to("/dev/zero"), _OUTSIDE),
        ("a link to another file", link_to("/etc/passwd"), _OUTSIDE),
        ("a file of one TiB", sparse, _UNREADABLE),
    )
    return tuple(
        DamageCase(f"{what} in the place of {file}", replace_with(file, make), refusal, refusal)
        for what, make, refusal in kinds
    )


FILES = (
    *_cases(MANIFEST),
    *_cases(OPERATIONS),
    *_cases(COVERAGE),
    DamageCase(
        "no plan at all", lambda run: shutil.rmtree(run / "plan"), "PlanArtifactAbsentError", "PlanArtifactAbsentError"
    ),
    DamageCase("a file in the place of plan", replace_with("plan", Path.touch), _UNREADABLE, _UNREADABLE),
    DamageCase("a plan that is a loop", replace_with("plan", loop), _UNREADABLE, _UNREADABLE),
    DamageCase("a plan that is a link to nothing", replace_with("plan", dangling_link), _UNREADABLE, _UNREADABLE),
    DamageCase("a plan that is elsewhere", replace_with("plan", link_to("/etc")), _OUTSIDE, _OUTSIDE),
    DamageCase("no operations", lambda run: (run / OPERATIONS).unlink(), "operations"),
    DamageCase("operations without a byte", on_bytes(OPERATIONS, lambda data: b""), "operations"),
    DamageCase("a run that is elsewhere", lambda run: _move_out(run), "ArtifactLocationError", "ArtifactLocationError"),
)


def _move_out(run_dir: Path) -> None:
    elsewhere = run_dir.parent.parent.with_name(f"{run_dir.parent.parent.name}-elsewhere")
    shutil.move(run_dir, elsewhere)
    run_dir.symlink_to(elsewhere)


def lazy(make: Callable[[], Damage]) -> Damage:
    """Defer building large input until the case runs."""
    return lambda run_dir: make()(run_dir)


def _line(start: bytes, middle: bytes, times: int, end: bytes) -> Damage:
    return lazy(lambda: with_line(start + middle * times + end))


def _operations(line: bytes, **changes: Any) -> Damage:
    return lazy(lambda: with_operations(line * 2_000_000, **changes))


def _coverage(start: bytes, middle: bytes, times: int, end: bytes) -> Damage:
    return with_coverage_bytes(lambda data: start + middle * times + end)


_PEERS = b'{"relationships":[{"peers":['
_MANY_SNAPSHOTS = lazy(lambda: with_manifest(source_snapshot=[{"path": f"A/{n}"} for n in range(100_000)]))
_MANY_COUNTS = lazy(lambda: with_manifest(coverage={"counts": {str(n): "x" for n in range(100_000)}}))
_LISTS_IN_MANIFEST = on_bytes(MANIFEST, lambda data: b'{"a":[' + b"[]," * (5 * MIB) + b"[]]}")
_LONG_MANIFEST = on_bytes(MANIFEST, lambda data: data + b" " * (40 * MIB))
_NONE = b'{"action":"none"'

SIZES = (
    DamageCase("an operation of 64 MiB", _line(b'{"action":"', b"x", 64 * MIB, b'"}'), "line-too-long"),
    DamageCase("an operation of 17 MiB", _line(b'{"action":"', b"x", 17 * MIB, b'"}'), "line-too-long"),
    DamageCase("five million empty lists", _line(b'{"action":[', b"[],", 5 * MIB, b"[]]}"), "too-many-values"),
    DamageCase("a million peers", _line(_PEERS, b"1,", MIB, b"1]}]}"), "too-many-values"),
    DamageCase("as many peers as may be", _line(_PEERS, b"1,", 400_000, b"1]}]}"), "PlanOperationInvalidError"),
    DamageCase("two million blank lines", _operations(b"\n"), "blank-line"),
    DamageCase("two million empty records", _operations(b"{}\n"), "PlanOperationInvalidError"),
    DamageCase("two million lines, and seven counted", _operations(b"{}\n", operations_count=7), "operations"),
    DamageCase("two million coverage lines", _coverage(b"", _NONE + b"}\n", 2_000_000, b""), "CoverageInvalidError"),
    DamageCase("a coverage line of 64 MiB", _coverage(_NONE, b" ", 64 * MIB, b"}\n"), "coverage"),
    DamageCase(
        "a manifest of 40 MiB", on_bytes(MANIFEST, lambda data: data + b" " * (40 * MIB)), _UNREADABLE, _UNREADABLE
    ),
    DamageCase("a manifest of empty lists", _LISTS_IN_MANIFEST, "format_version"),
    DamageCase("a hundred thousand snapshots", _MANY_SNAPSHOTS, "source_snapshot"),
    DamageCase("a hundred thousand counts", _MANY_COUNTS, "manifest"),
)
"""Large cases, which must be refused in bounded memory."""
