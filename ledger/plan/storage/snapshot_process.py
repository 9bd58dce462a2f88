"""Digesting untrusted snapshots in a subprocess with memory and CPU limits.

A Parquet file of a few kilobytes can expand to gigabytes. If the subprocess dies on a file, that file is reported as
too large. If the subprocess cannot start or gets less than its full memory, the host is at fault and not the plan.
"""

from __future__ import annotations

import contextlib
import hashlib
import importlib
import json
import os
import resource
import subprocess
import sys
from collections import deque
from collections.abc import Sequence
from dataclasses import asdict, dataclass
from pathlib import Path

from ledger.core.resources import ResourceExhaustedError, find_resource_error
from ledger.plan.format.errors import PlanArtifactUnreadableError, SnapshotCorruptError
from ledger.plan.storage.files import read_regular

MAX_MEMORY = 2 * 1024**3
"""The address space limit of the subprocess, in bytes."""

MAX_SECONDS = 300
"""The CPU limit per snapshot. A million rows of twenty fields take about 15 seconds."""

_MAX_REMEMBERED_BYTES = 8 * 1024**2
_READY = "ready"
_TOO_LARGE = f"a table that cannot be read with {MAX_MEMORY // 1024**2:,} MiB of memory in {MAX_SECONDS} seconds"

_INHERITED = ("PATH", "LD_LIBRARY_PATH", "PYTHONPATH", "PYTHONHOME", "TMPDIR")
"""The only environment variables that the subprocess inherits. Others may hold credentials."""

_ENVIRONMENT = {"ARROW_DEFAULT_MEMORY_POOL": "system", "ARROW_IO_THREADS": "1", "OMP_NUM_THREADS": "1"}


@dataclass(frozen=True, slots=True)
class DigestResult:
    """The digest and row count of a snapshot, or the ``problem`` that prevented reading it."""

    digest: str = ""
    rows: int = 0
    problem: str = ""
    unreadable: bool = False


_written: deque[tuple[bytes, DigestResult]] = deque(maxlen=1_000)
"""The SHA-256 and the result of the latest files that this process wrote and read back."""


def remember_digest(path: Path, result: DigestResult) -> None:
    """Record the result for a snapshot that this process has just written."""
    if file_hash := _hash_file(path):
        _written.append((file_hash, result))


def digest_snapshots(paths: Sequence[Path]) -> list[DigestResult]:
    """Return a result for each snapshot. No subprocess is needed if this process wrote exactly these bytes."""
    known = dict(_written.copy())
    with contextlib.suppress(KeyError):
        return [known[_hash_file(path)] for path in paths]
    return digest_in_subprocess(paths)


def _hash_file(path: Path) -> bytes:
    """Return the SHA-256 of a file, or no bytes if it is large or unreadable."""
    with contextlib.suppress(PlanArtifactUnreadableError):
        if data := read_regular(path, max_size=_MAX_REMEMBERED_BYTES):
            return hashlib.sha256(data).digest()
    return b""


def digest_in_subprocess(paths: Sequence[Path]) -> list[DigestResult]:
    """Digest snapshots in one subprocess and return a result for each, in order.

    If the subprocess dies on one file, the remaining files are reported as not checked.

    Raises:
        ResourceExhaustedError: The subprocess cannot start, or fails under a host limit below ``MAX_MEMORY``.
    """
    if not paths:
        return []
    try:
        process = subprocess.run(
            # -P: never import from the current folder
            [sys.executable, "-P", "-m", __name__],
            input=json.dumps([os.fspath(path) for path in paths]),
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
            env={**{name: os.environ[name] for name in _INHERITED if name in os.environ}, **_ENVIRONMENT},
            text=True,
            check=False,
            # Keep Ctrl-C from killing the subprocess, which would look like a bad snapshot.
            start_new_session=True,
        )
    except OSError as exc:
        raise find_resource_error(exc) or _resource_error(exc.strerror or type(exc).__name__) from exc
    lines = process.stdout.splitlines()
    if lines[:1] != [_READY]:
        raise _resource_error(f"exit status {process.returncode} during startup")
    results = [DigestResult(**json.loads(line)) for line in lines[1:] if line.endswith("}")]
    missing = len(paths) - len(results)
    unread = DigestResult(problem="not checked, because another snapshot could not be read")
    results += [DigestResult(problem=_TOO_LARGE)] + [unread] * (missing - 1) if missing else []
    _check_memory_limit(results)
    return results


def _check_memory_limit(results: Sequence[DigestResult]) -> None:
    """Raise if a snapshot failed while the host allows less memory than ``MAX_MEMORY``."""
    problem = next((result.problem for result in results if result.problem), "")
    hard = resource.getrlimit(resource.RLIMIT_AS)[1]
    if problem and hard != resource.RLIM_INFINITY and hard < MAX_MEMORY:
        raise _resource_error(f"a memory limit of {hard // 1024**2:,} MiB ({problem})")


def _resource_error(found: str) -> ResourceExhaustedError:
    return ResourceExhaustedError(
        "The process that verifies the plan's snapshots could not run.",
        checked="the process that reads a plan's snapshots",
        expected=f"a running process with up to {MAX_MEMORY // 1024**2:,} MiB of memory",
        found=found,
        next_action="raise the limits of memory, open files and processes (ulimit -v, -n, -u), then try again",
    )


def digest_in_process(path: Path) -> DigestResult:
    """Digest a snapshot in the current process, without limits."""
    # Import pyarrow only after the subprocess has set its memory limit.
    from ledger.plan.storage.snapshot_digest import snapshot_digest

    try:
        digest, rows = snapshot_digest(path)
    except PlanArtifactUnreadableError as exc:
        return DigestResult(problem=exc.found, unreadable=True)
    except SnapshotCorruptError as exc:
        return DigestResult(problem=exc.found)
    except MemoryError:
        return DigestResult(problem=_TOO_LARGE)
    return DigestResult(digest, rows)


def _main() -> None:
    """Read a JSON list of paths from stdin, then print a ready line and one JSON result per path."""
    _set_limit(resource.RLIMIT_AS, MAX_MEMORY)
    _set_limit(resource.RLIMIT_CORE, 0)
    importlib.import_module("ledger.plan.storage.snapshot_digest")
    sys.stdout.write(f"{_READY}\n")
    sys.stdout.flush()
    for path in json.load(sys.stdin):
        _set_limit(resource.RLIMIT_CPU, int(_get_cpu_seconds()) + MAX_SECONDS)
        sys.stdout.write(json.dumps(asdict(digest_in_process(Path(path)))) + "\n")
        sys.stdout.flush()


def _set_limit(resource_id: int, limit: int) -> None:
    hard = resource.getrlimit(resource_id)[1]
    # macOS cannot limit the address space, so only the CPU limit applies there.
    with contextlib.suppress(OSError, ValueError):
        resource.setrlimit(resource_id, (limit if hard == resource.RLIM_INFINITY else min(limit, hard), hard))


def _get_cpu_seconds() -> float:
    used = resource.getrusage(resource.RUSAGE_SELF)
    return used.ru_utime + used.ru_stime


if __name__ == "__main__":
    _main()
