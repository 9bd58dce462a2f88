"""Tests of how the benchmarks on real servers take turns and compare."""

import asyncio

from benchmarks.live.model import Figure, Series, Target, compute_ratio, run_interleaved


def test_alternate_rounds_run_in_reverse() -> None:
    order: list[str] = []

    async def record(name: str) -> float:
        order.append(name)
        return float(len(order))

    samples = asyncio.run(run_interleaved(3, {"a": lambda: record("a"), "b": lambda: record("b")}))

    assert order == ["a", "b", "b", "a", "a", "b"]
    assert samples == {"a": (1.0, 4.0, 5.0), "b": (2.0, 3.0, 6.0)}


def test_ratio_is_per_round_and_target_uses_median() -> None:
    figure = compute_ratio(
        "x", Series("above", "s", (1.0, 4.0, 3.0)), Series("below", "s", (2.0, 2.0, 2.0)), Target("at least", 1.5)
    )

    assert figure.value.values == (0.5, 2.0, 1.5)
    assert (figure.value.low, figure.value.median, figure.value.high) == (0.5, 1.5, 2.0)
    assert figure.met is True
    assert Figure("x", figure.value, Target("at most", 1.4)).met is False
    assert Figure("x", figure.value).met is None
