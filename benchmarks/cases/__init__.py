"""Benchmark cases, in execution order."""

from benchmarks.cases import (
    apply,
    costs,
    destinations,
    history,
    init_mapping,
    mass_loss,
    million,
    plan_rows,
    storage,
)
from benchmarks.model import Case

CASES: tuple[Case, ...] = (
    apply.CASE,
    *costs.CASES,
    destinations.CASE,
    history.CASE,
    init_mapping.CASE,
    mass_loss.CASE,
    million.CASE,
    plan_rows.CASE,
    storage.CASE,
)
