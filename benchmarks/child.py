"""Run a command and write its resource usage to a file: ``python -I -S child.py REPORT COMMAND...``.

On Linux, a child's peak memory starts at the size of its parent, so this launcher imports only the standard library.
"""

import json
import os
import sys
import time
from pathlib import Path


def main() -> int:
    """Run the command and return its exit code."""
    report, command = Path(sys.argv[1]), sys.argv[2:]
    started = time.perf_counter()
    child = os.posix_spawnp(command[0], command, os.environ)
    _, status, usage = os.wait4(child, 0)
    seconds = time.perf_counter() - started
    per_mib = 1024 * 1024 if sys.platform == "darwin" else 1024
    measurements = {
        "seconds": seconds,
        "cpu_seconds": usage.ru_utime + usage.ru_stime,
        "peak_mib": usage.ru_maxrss / per_mib,
    }
    report.write_text(json.dumps(measurements), encoding="ascii")
    return os.waitstatus_to_exitcode(status)


if __name__ == "__main__":
    sys.exit(main())
