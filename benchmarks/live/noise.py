"""Measurement of background noise with a fixed CPU loop and fixed disk writes."""

import hashlib
import json
import os
import statistics
import tempfile
import time
from dataclasses import dataclass
from pathlib import Path

_LOOPS, _SYNCS = 15, 100
_BLOCK = b"\x00" * 8192
_DOCUMENT = json.dumps({f"key {number}": list(range(20)) for number in range(60)})


@dataclass(frozen=True, slots=True)
class Noise:
    """Durations of the CPU loops and the fdatasync calls, in seconds."""

    loops: tuple[float, ...]
    syncs: tuple[float, ...]

    def __add__(self, other: Noise) -> Noise:
        return Noise(self.loops + other.loops, self.syncs + other.syncs)

    @property
    def loop_spread(self) -> float:
        """The fraction by which the slowest loop exceeds the fastest. It is near 0 on an idle machine."""
        return max(self.loops) / min(self.loops) - 1

    @property
    def loop_median(self) -> float:
        """The median duration of the CPU loop."""
        return statistics.median(self.loops)

    @property
    def sync_median(self) -> float:
        """The median duration of fdatasync, a lower bound for a durable commit."""
        return statistics.median(self.syncs)

    @property
    def sync_p95(self) -> float:
        """The 95th percentile of the fdatasync durations."""
        return statistics.quantiles(self.syncs, n=20)[-1]


def measure_noise(folder: Path) -> Noise:
    """Measure the CPU and the disk that holds ``folder``."""
    return Noise(tuple(_time_loop() for _ in range(_LOOPS)), _time_syncs(folder))


def _time_loop() -> float:
    started = time.perf_counter()
    for _ in range(60):
        hashlib.sha256(json.dumps(json.loads(_DOCUMENT)).encode()).digest()
    return time.perf_counter() - started


def _time_syncs(folder: Path) -> tuple[float, ...]:
    """Time sequential writes to a preallocated file, like those of a write-ahead log."""
    durations = []
    with tempfile.TemporaryFile(dir=folder) as file:
        descriptor = file.fileno()
        os.write(descriptor, _BLOCK * _SYNCS)
        os.fsync(descriptor)
        os.lseek(descriptor, 0, os.SEEK_SET)
        for _ in range(_SYNCS):
            started = time.perf_counter()
            os.write(descriptor, _BLOCK)
            _data_sync(descriptor)
            durations.append(time.perf_counter() - started)
    return tuple(durations)


_data_sync = getattr(os, "fdatasync", os.fsync)
