"""Setup of stdout and stderr.

Failing to write data is an error. Failing to write a message is not: a full disk or a closed pipe must not interrupt
a run.
"""

from __future__ import annotations

import io
import os
import sys


class BestEffortOutput(io.RawIOBase):
    """Writes to a file descriptor and ignores errors. It never closes the descriptor."""

    def __init__(self, descriptor: int) -> None:
        self._descriptor = descriptor

    def fileno(self) -> int:
        """Return the file descriptor."""
        return self._descriptor

    def isatty(self) -> bool:
        """Return whether the descriptor is a terminal."""
        return os.isatty(self._descriptor)

    def writable(self) -> bool:
        """Return True."""
        return True

    def write(self, data: bytes | bytearray | memoryview) -> int:  # type: ignore[override] # Buffer needs Python 3.12
        """Write ``data``, or discard it if the write fails."""
        try:
            return os.write(self._descriptor, data)
        except OSError:
            return len(data)


def prepare_streams() -> None:
    """Replace closed streams with /dev/null, and escape characters that the encoding cannot represent."""
    sys.stdout = sys.stdout or open(os.devnull, "w", encoding="utf-8")  # noqa: SIM115 - open until the process ends
    if isinstance(sys.stdout, io.TextIOWrapper):
        sys.stdout.reconfigure(errors="backslashreplace")
    if sys.stderr is None:
        sys.stderr = open(os.devnull, "w", encoding="utf-8")  # noqa: SIM115 - open until the process ends
        return
    sys.stderr = io.TextIOWrapper(
        io.BufferedWriter(BestEffortOutput(sys.stderr.fileno())),
        encoding=sys.stderr.encoding,
        errors="backslashreplace",
        line_buffering=True,
    )
