"""Benchmark cases, in execution order."""

from __future__ import annotations

from benchmarks.cases import apply, history, million, passes, plan_rows, storage, verify
from benchmarks.model import Case

CASES: tuple[Case, ...] = (
    apply.CASE,
    history.CASE,
    million.CASE,
    passes.CASE,
    plan_rows.CASE,
    storage.CASE,
    verify.CASE,
)
