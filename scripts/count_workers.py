"""Print the number of pytest workers for the slow tests: ``python -m scripts.count_workers``."""

import os

MIN_WORKERS = 3
MAX_WORKERS = 12
"""A container may see all cores and memory of its host, although a quota lets it use only some of them."""
MEMORY_PER_WORKER = 2 * 1024**3
"""Bytes for a worker with its own PostgreSQL servers, and at times a Kafka broker or a browser."""


def count_workers(cores: int, memory: int) -> int:
    """Return the number of workers for a machine with ``memory`` bytes.

    The slow tests often wait for a lease, a poll or another process, so it takes three workers to keep two cores busy.
    """
    workers_for_cores = cores * 3 // 2
    workers_for_memory = memory // MEMORY_PER_WORKER
    return max(MIN_WORKERS, min(workers_for_cores, workers_for_memory, MAX_WORKERS))


def count_cores() -> int:
    """Return the number of cores on which this process may run."""
    if hasattr(os, "sched_getaffinity"):  # macOS has no CPU affinity.
        return len(os.sched_getaffinity(0))
    return os.cpu_count() or 1


if __name__ == "__main__":
    print(count_workers(count_cores(), os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")))
