"""The rule that keeps ``make test`` quick: a test that needs a database, a sandbox or a child process is slow.

    def test_key_is_normalised(): ...       # Quick.
    def test_row_is_pruned(lab): ...        # Slow without a marker, because of its fixture.
    def test_version_is_printed():          # Fails until it is marked ``slow``.
        subprocess.run([sys.executable, ...])

``make test`` runs a slow test only if it is marked ``main_scenario``.
Nothing here measures time, so a busy machine selects the same tests as an idle one.
"""

import multiprocessing.process
import subprocess
from collections.abc import Callable, Generator
from contextlib import ExitStack
from fnmatch import fnmatchcase
from typing import Any
from unittest import mock

import pytest

from tests.support.servers.postgres import PostgresServer
from tests.support.servers.sandbox import RunningSandbox

SLOW_FIXTURES = ("postgres", "*dsns", "*database", "*sandbox", "lab", "pipeline", "trial")
"""Patterns for the names of fixtures that make a test slow, even if it uses them only through other fixtures."""

_SLOW_CALLS = (
    (PostgresServer, "dsn", "a database"),
    (RunningSandbox, "start", "a sandbox"),
    (subprocess.Popen, "__init__", "a child process"),
    (multiprocessing.process.BaseProcess, "start", "a child process"),
)
_NOT_QUICK = {
    "slow",
    "live",
    "live_crash",
    "broker",
    "browser",
    "postgres15",
    "pgbouncer",
    "promtool",
    "tinyproxy",
    "nginx",
}


def pytest_itemcollected(item: pytest.Item) -> None:
    """Mark a test ``slow`` if one of its fixtures is. This happens before ``-m`` selects."""
    for fixture in getattr(item, "fixturenames", ()):
        if any(fnmatchcase(fixture, pattern) for pattern in SLOW_FIXTURES):
            item.add_marker(pytest.mark.slow)
            return


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Start with the simulations. At the end, the other workers would have nothing to do during a simulated month."""
    items.sort(key=lambda item: not item.nodeid.startswith("tests/simulations/"))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_setup(item: pytest.Item) -> Generator[None]:
    yield from _refuse_slow_calls(item)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_call(item: pytest.Item) -> Generator[None]:
    yield from _refuse_slow_calls(item)


def _refuse_slow_calls(item: pytest.Item) -> Generator[None]:
    """Run one phase of a test, and fail it afterwards if it is a quick test that has made a slow call.

    Failing inside the call could go unnoticed in a thread, and would break a shared fixture for later tests.
    """
    if any(marker.name in _NOT_QUICK for marker in item.iter_markers()):
        yield
        return
    needs: list[str] = []
    with ExitStack() as patches:
        for owner, method, need in _SLOW_CALLS:
            patches.enter_context(mock.patch.object(owner, method, _record(getattr(owner, method), need, needs)))
        yield
    if needs:
        advice = "Mark it `slow`, or add the fixture that provides it to SLOW_FIXTURES in tests/support/stages.py."
        pytest.fail(f"This test needs {needs[0]}, which is too slow for `make test`. {advice}", pytrace=False)


def _record(method: Callable[..., Any], need: str, needs: list[str]) -> Callable[..., Any]:
    def call(*arguments: Any, **options: Any) -> Any:
        needs.append(need)
        return method(*arguments, **options)

    return call
