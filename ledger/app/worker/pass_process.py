"""The child process of one pass.

Its worker sends a pickled job and then, after each renewal of the lease, a deadline on the monotonic clock. The process
ends at the last deadline or when the pipe closes, so it outlives neither its lease nor its worker.
"""

from __future__ import annotations

import gc
import os
import pickle
import signal
import sys
import threading
import time
from collections.abc import Iterable


def _enforce_deadlines(lines: Iterable[bytes]) -> None:
    for line in lines:  # SIGALRM has no handler, so it also ends a process that is stuck in native code.
        signal.setitimer(signal.ITIMER_REAL, max(float(line) - time.monotonic(), 0.001))
    os._exit(os.EX_TEMPFAIL)


if __name__ == "__main__":
    # A daemon thread that reads from a buffered file would block the interpreter's shutdown.
    _pipe = os.fdopen(sys.stdin.fileno(), "rb", buffering=0, closefd=False)
    _job = bytes.fromhex(_pipe.readline().decode())
    threading.Thread(target=_enforce_deadlines, args=(_pipe,), daemon=True).start()
    gc.set_threshold(100_000)  # Collections during imports and at exit would dominate an idle pass.
    _status = pickle.loads(_job)()  # noqa: S301 - only the parent can write to the pipe
    gc.freeze()
    sys.exit(_status)
