"""Benchmark cases, in execution order."""

from __future__ import annotations

from benchmarks.cases import (
    apply,
    audit,
    bindings,
    broker,
    dispatch,
    million,
    plan_document,
    plan_ownership,
    plan_rows,
    storage,
)
from benchmarks.model import Case

CASES: tuple[Case, ...] = (
    apply.CASE,
    bindings.CASE,
    dispatch.CASE,
    broker.CASE,
    audit.CASE,
    million.CASE,
    plan_rows.CASE,
    plan_ownership.CASE,
    plan_document.CASE,
    storage.CASE,
)
