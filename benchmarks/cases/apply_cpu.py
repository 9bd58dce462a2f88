"""The processor time of the ``apply`` command for a plan of 5,000 creates, or of ``BENCH_APPLY_CREATES``.

It covers the commit, the admission, the writes and the projections, but neither PostgreSQL nor the sandbox. Every
measurement has a new ledger and an empty sandbox. With ``--baseline``, two versions take turns, and each applies a plan
that it has made itself.
"""

from __future__ import annotations

import json
import os
from collections.abc import Sequence
from functools import partial
from pathlib import Path

from benchmarks.installation import THIS_EXECUTABLE, open_new_installation, run_command
from benchmarks.model import Case, Figure, RunOptions, Series, Target, compute_ratio, run_interleaved

_OURS, _THEIRS = "this version", "the baseline"


def measure(options: RunOptions) -> Sequence[Figure]:
    """Measure the processor time in seconds, or its ratio to the baseline's."""
    creates = options.choose_size(int(os.environ.get("BENCH_APPLY_CREATES", "5000")), 3)
    variants = {_OURS: partial(_time_apply, THIS_EXECUTABLE, creates)}
    if options.baseline is not None:
        variants[_THEIRS] = partial(_time_apply, options.baseline.absolute(), creates)
    seconds = run_interleaved(options.rounds, variants)

    name = f"processor time of apply, {creates:,} creates"
    ours = Series(_OURS, "s", seconds[_OURS])
    if options.baseline is None:
        return [Figure(name, ours)]
    return [compute_ratio(name, ours, Series(_THEIRS, "s", seconds[_THEIRS]), Target("at most", 0.9))]


def _time_apply(executable: Path, creates: int) -> float:
    with open_new_installation(creates, existing=0, executable=executable) as installation:
        installation.run("migrate")  # Creating the database is no part of an apply.
        run = partial(
            run_command, folder=installation.folder, environment=installation.environment, executable=executable
        )
        _, output = run(["plan", "--config-file", "config.yml", "--output", "json"])
        plan = json.loads(output)
        cost, output = run(["apply", plan["run"], "--expected-checksum", plan["plan_checksum"], "--output", "json"])

    applied = json.loads(output)["applied"]
    if applied != creates:
        raise RuntimeError(f"The run applied {applied:,} of {creates:,} creates.")
    return cost.seconds


CASE = Case("apply-cpu", "processor time of the apply command", measure)
