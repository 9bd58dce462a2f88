"""Test a plan's untrusted Parquet snapshots by reading them in a child process with memory and time limits.

The size checks in the ``snapshots`` module rely on a file's metadata. If the metadata understates a size, the data is
decompressed before its real size can be checked. A file of 50 KB could then use gigabytes of memory.

A file that passes this test is safe to read in the main process, because a second read needs no more memory than the
first.
"""

import json
import os
import resource
import subprocess
import sys
from collections.abc import Sequence
from pathlib import Path

from ledger.plan.errors import InvalidPlanError

MAX_MEMORY_BYTES = 1024**3
MAX_SECONDS = 300

# These libraries would otherwise reserve memory in advance, which counts against the limit.
_ENVIRONMENT = {"ARROW_DEFAULT_MEMORY_POOL": "system", "OMP_NUM_THREADS": "1", "OPENBLAS_NUM_THREADS": "1"}


def try_reading_snapshots(paths: Sequence[Path]) -> None:
    """Raise ``InvalidPlanError`` unless all snapshots can be read within the limits. Only Linux limits the memory."""
    if not paths:
        return
    expected = f"Parquet tables that can be read with {MAX_MEMORY_BYTES // 1024**2:,} MiB of memory in {MAX_SECONDS} s"
    try:
        child = subprocess.run(
            [sys.executable, "-Pm", __name__, str(MAX_MEMORY_BYTES)],
            input=json.dumps([str(path) for path in paths]),
            env=os.environ | _ENVIRONMENT,
            capture_output=True,
            text=True,
            timeout=MAX_SECONDS,
            check=False,
        )
    except subprocess.TimeoutExpired:
        found = "Reading the snapshots timed out."
    else:
        if child.returncode == 0:
            return
        found = child.stdout.strip() or f"The process that read the snapshots ended with status {child.returncode}."
    raise InvalidPlanError(
        f"The snapshots of the plan are not {expected}.", checked="the source snapshots", expected=expected, found=found
    )


def _read_snapshots(limit: int) -> int:
    from ledger.plan.snapshots import snapshot_digest  # Importing pyarrow is slow.

    _, hard_limit = resource.getrlimit(resource.RLIMIT_DATA)
    if sys.platform == "linux" and (hard_limit == resource.RLIM_INFINITY or limit < hard_limit):
        resource.setrlimit(resource.RLIMIT_DATA, (limit, limit))
    try:
        for path in json.load(sys.stdin):
            snapshot_digest(Path(path))
    except InvalidPlanError as error:
        sys.stdout.write(error.message)
        return 1
    return 0


if __name__ == "__main__":
    sys.exit(_read_snapshots(int(sys.argv[1])))
