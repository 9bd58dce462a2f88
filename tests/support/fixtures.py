"""Shared fixtures for PostgreSQL, Kafka and a live Infrahub."""

import gc
import hashlib
import os
import tempfile
import uuid
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from copy import deepcopy
from functools import lru_cache
from typing import Any
from unittest import mock

import hypothesis
import pytest
import structlog
import yaml

from ledger.cli.main import GC_THRESHOLDS
from ledger.core.binding import DestinationBinding
from producers.cache import MAX_AGE
from tests.support.servers.live_infrahub import LiveBranch, LiveInfrahub, get_live_infrahub
from tests.support.servers.postgres import PostgresServer, get_shared_dsns, get_shared_server, lend_database
from tests.support.servers.reused_ledger import ReusedLedger
from tests.support.servers.sessions import lend_sessions

_MEMORY_FOLDER = "/dev/shm"


def pytest_configure() -> None:
    """Keep temporary files in memory, and turn off Hypothesis's time limits, which a busy machine would exceed."""
    gc.set_threshold(*GC_THRESHOLDS)  # As in the program. With the defaults, collections take an eighth of the time.
    use_memory_for_temporary_files()
    hypothesis.settings.register_profile(
        "untimed", deadline=None, suppress_health_check=[hypothesis.HealthCheck.too_slow]
    )
    hypothesis.settings.load_profile("untimed")


def use_memory_for_temporary_files() -> None:
    if _has_room_in_memory():
        tempfile.tempdir = os.environ["TMPDIR"] = _MEMORY_FOLDER


def _has_room_in_memory() -> bool:
    """Return whether the memory file system can hold plans, databases and PostgreSQL's programs.

    It makes ``fsync`` free, but that of a container is often small and does not allow programs.
    """
    if not os.access(_MEMORY_FOLDER, os.W_OK):
        return False
    status = os.statvfs(_MEMORY_FOLDER)
    return status.f_bavail * status.f_frsize > 2 * 1024**3 and not status.f_flag & os.ST_NOEXEC


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Show how often each situation has occurred in each simulation that counts them, and in all together."""
    counts: dict[str, Counter[str]] = {}
    for report in terminalreporter.getreports("passed") + terminalreporter.getreports("failed"):
        if situations := dict(getattr(report, "user_properties", ())).get("situations"):
            counts[report.nodeid.rpartition("[")[2].removesuffix("]")] = Counter(situations)
    if len(counts) > 1:
        counts[f"all {len(counts)} simulations"] = sum(counts.values(), Counter())
    for name, counter in counts.items():
        listed = ", ".join(f"{situation} {count}" for situation, count in sorted(counter.items()))
        terminalreporter.write_line(f"Situations in {name}: {listed}")


def pytest_collection_finish() -> None:
    """Hide the collected tests from the garbage collector, which would pause a test for up to a second to scan them."""
    gc.collect()
    gc.freeze()


@pytest.hookimpl(trylast=True)
def pytest_sessionfinish() -> None:
    """Look for unclosed resources once. pytest would scan all cached schemas several times, which takes seconds."""
    gc.collect()
    gc.freeze()


@pytest.fixture(autouse=True, scope="session")
def _remember_slow_results() -> Iterator[None]:
    with remember_slow_results():
        yield


@contextmanager
def remember_slow_results() -> Iterator[None]:
    """Cache two pure functions that every pass calls with the same input: a slow hash, and the YAML parser."""
    load_yaml = yaml.load
    load_yaml_once = lru_cache(maxsize=256)(load_yaml)

    def load_copy(stream: Any, *arguments: Any, **options: Any) -> Any:
        if isinstance(stream, str):
            return deepcopy(load_yaml_once(stream, *arguments, **options))
        return load_yaml(stream, *arguments, **options)

    with mock.patch.object(hashlib, "scrypt", lru_cache(hashlib.scrypt)), mock.patch.object(yaml, "load", load_copy):
        yield


@pytest.fixture(autouse=True)
def _restore_environment() -> Iterator[None]:
    """Restore the variables last, because ``monkeypatch`` and ``patch.dict`` can undo each other in the wrong order."""
    with mock.patch.dict(os.environ):
        yield


@pytest.fixture(autouse=True, scope="session")
def _share_temporary_server() -> Iterator[None]:
    """Put temporary ledgers on the cluster of this process. Starting one for each would take a second."""
    with mock.patch("ledger.store.temporary.create_temporary_database", lend_database):
        yield


@pytest.fixture(autouse=True, scope="session")
def _recheck_sources_daily() -> Iterator[None]:
    """Keep the speed of the machine from deciding whether a read is full.

    A subprocess does not inherit this, so a test must not count its requests to a source with a change log.
    """
    with mock.patch("producers.sources.cache.MIN_RECHECK_INTERVAL", MAX_AGE):
        yield


@pytest.fixture(autouse=True)
def _reset_logging() -> Iterator[None]:
    """Detach structlog from the test's captured stderr, which is closed afterwards."""
    yield
    structlog.reset_defaults()


@pytest.fixture(scope="session", autouse=True)
def _lend_sessions() -> Iterator[None]:
    with lend_sessions():
        yield


@pytest.fixture(scope="session")
def postgres() -> PostgresServer:
    """Run a cluster of the embedded PostgreSQL version."""
    return get_shared_server()


@pytest.fixture(scope="session")
def ledger_dsns() -> dict[str, str]:
    """Return the DSNs of the shared ledger, by role: ``admin``, ``writer``, ``committer``, ``projector``, ``reader``.

    Other tests use it too, so touch only your own ``binding``.
    """
    return get_shared_dsns()


@pytest.fixture
def binding() -> DestinationBinding:
    """Return a binding that no other test uses. It is not registered yet."""
    return DestinationBinding(url="http://infrahub.example", branch=f"test-{uuid.uuid4().hex[:12]}")


@pytest.fixture(scope="session")
def reused_ledger(postgres: PostgresServer) -> Iterator[ReusedLedger]:
    """Make ``private_dsns`` cheaper: the tests that use this fixture take turns with one database."""
    ledger = ReusedLedger(postgres)
    yield ledger
    ledger.close()


@pytest.fixture
def private_dsns(postgres: PostgresServer, request: pytest.FixtureRequest) -> Iterator[dict[str, str]]:
    """Yield the DSNs of an empty ledger, for tests that tamper with it or list all of its contents."""
    if "reused_ledger" in request.fixturenames:
        yield request.getfixturevalue("reused_ledger").take_turn()
        return
    name = postgres.create_ledger()
    yield postgres.get_dsns(name)
    postgres.drop_database(name)


@pytest.fixture
def empty_dsn(postgres: PostgresServer) -> Iterator[str]:
    """Yield the superuser's DSN of a database that has not been migrated."""
    name = postgres.create_database()
    yield postgres.dsn(name)
    postgres.drop_database(name)


@pytest.fixture(scope="session")
def live_infrahub() -> LiveInfrahub:
    """Return the configured live Infrahub, or fail if there is none."""
    return get_live_infrahub()


@pytest.fixture
def live_branch(live_infrahub: LiveInfrahub) -> Iterator[LiveBranch]:
    """Yield a temporary branch of the live Infrahub."""
    branch = live_infrahub.new_branch()
    yield branch
    branch.discard()
