"""Shared fixtures for PostgreSQL, Kafka and a live Infrahub."""

from __future__ import annotations

import gc
from collections.abc import Iterator
from typing import cast

import hypothesis
import pytest
import structlog

from ledger.plan.artifact import verify
from ledger.plan.storage.snapshot_process import digest_in_process
from scripts.servers.kafka_broker import KafkaCluster, broker_jars
from tests.e2e.live.infrahub import LiveBranch, LiveInfrahub, get_live_infrahub
from tests.support.servers.postgres import ROLES, VERSION_PARAMS, PostgresServer, Version, migrate_fully


def pytest_configure() -> None:
    """Turn off the time limits of Hypothesis, which fail a correct test on a busy machine."""
    hypothesis.settings.register_profile(
        "untimed", deadline=None, suppress_health_check=[hypothesis.HealthCheck.too_slow]
    )
    hypothesis.settings.load_profile("untimed")


def pytest_collection_finish() -> None:
    """Hide the collected tests from the garbage collector, which would pause a test for up to a second to scan them."""
    gc.collect()
    gc.freeze()


class _Servers:
    """The session's clusters, started on first use."""

    def __init__(self) -> None:
        self._running: dict[Version, PostgresServer] = {}

    def get(self, version: Version) -> PostgresServer:
        if version not in self._running:
            self._running[version] = PostgresServer.start(version)
        return self._running[version]

    def stop(self) -> None:
        for server in self._running.values():
            server.stop()


@pytest.fixture(autouse=True)
def _reset_logging() -> Iterator[None]:
    """Detach structlog from the test's captured stderr, which is closed afterwards."""
    yield
    structlog.reset_defaults()


@pytest.fixture(scope="session")
def _servers() -> Iterator[_Servers]:
    servers = _Servers()
    yield servers
    servers.stop()


@pytest.fixture(scope="session", params=VERSION_PARAMS)
def postgres_server(request: pytest.FixtureRequest, _servers: _Servers) -> PostgresServer:
    """Return a cluster of the oldest and then the newest supported version."""
    return _servers.get(cast("Version", request.param))


@pytest.fixture(scope="session")
def kafka(tmp_path_factory: pytest.TempPathFactory) -> Iterator[KafkaCluster]:
    """Run a shared broker. Tests must use their own topics and groups."""
    with KafkaCluster(broker_jars(), tmp_path_factory.mktemp("kafka")) as running:
        yield running


@pytest.fixture(scope="session")
def postgres18_server(_servers: _Servers) -> PostgresServer:
    """Return a cluster of the embedded version, for version-independent tests."""
    return _servers.get("18")


@pytest.fixture
def empty_admin_dsn(postgres_server: PostgresServer) -> Iterator[str]:
    """Yield the superuser DSN of an empty database on each version."""
    yield from _provide_database(postgres_server, "template0")


@pytest.fixture
def admin_dsn(postgres_server: PostgresServer) -> Iterator[str]:
    """Yield the superuser DSN of a migrated database on each version."""
    yield from _provide_database(postgres_server, postgres_server.template("newest", migrate_fully))


@pytest.fixture
def ledger_dsns(postgres_server: PostgresServer, admin_dsn: str) -> dict[str, str]:
    """Return the ``admin``, ``writer``, ``projector`` and ``reader`` DSNs of a migrated database on each version."""
    return _build_dsns(postgres_server, admin_dsn)


@pytest.fixture
def postgres18_empty_admin_dsn(postgres18_server: PostgresServer) -> Iterator[str]:
    """Yield the superuser DSN of an empty database on the embedded version."""
    yield from _provide_database(postgres18_server, "template0")


@pytest.fixture
def postgres18_admin_dsn(postgres18_server: PostgresServer) -> Iterator[str]:
    """Yield the superuser DSN of a migrated database on the embedded version."""
    yield from _provide_database(postgres18_server, postgres18_server.template("newest", migrate_fully))


@pytest.fixture
def postgres18_ledger_dsns(postgres18_server: PostgresServer, postgres18_admin_dsn: str) -> dict[str, str]:
    """Return the DSNs of ``ledger_dsns`` for the embedded version only."""
    return _build_dsns(postgres18_server, postgres18_admin_dsn)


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


def _provide_database(server: PostgresServer, template: str) -> Iterator[str]:
    name = server.create_database(template)
    yield server.dsn(name)
    server.drop_database(name)


def _build_dsns(server: PostgresServer, admin_dsn: str) -> dict[str, str]:
    name = server.get_database_name(admin_dsn)
    return {"admin": admin_dsn} | {key: server.dsn(name, user=role) for key, role in ROLES.items()}


@pytest.fixture
def in_process_digests(monkeypatch: pytest.MonkeyPatch) -> None:
    """Digest snapshots without a subprocess, for tests that verify hundreds of times."""
    monkeypatch.setattr(verify, "digest_snapshots", lambda paths: [digest_in_process(path) for path in paths])


@pytest.fixture(autouse=True)
def _limit_digest_processes(request: pytest.FixtureRequest) -> None:
    """Save a process start per plan in the suites that are not about hostile or damaged snapshots."""
    suites = ("integration", "unit/consumers", "unit/producers", "unit/review", "unit/simulation")
    if request.node.nodeid.removeprefix("tests/").startswith(suites):
        request.getfixturevalue("in_process_digests")
