"""Selecting the seeds of a simulation."""

import os


def list_seeds(variable: str, default: str) -> list[int]:
    """Return the seeds that an environment variable selects, as in ``7`` or ``1-50,72``."""
    seeds: list[int] = []
    for part in os.environ.get(variable, default).split(","):
        first, _, last = part.partition("-")
        seeds += range(int(first), int(last or first) + 1)
    return seeds
