"""Installation of the test broker's jars, with a script in place of Maven."""

from __future__ import annotations

import os
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from scripts.servers.kafka_broker import KafkaStartError, broker_jars

MAVEN = """#!/bin/sh
echo started >>runs
mkdir -p target/jars
test ! -e offline && touch target/jars/kafka.jar
"""


@pytest.fixture
def pom(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    maven = tmp_path / "mvn"
    maven.write_text(MAVEN)
    maven.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    path = tmp_path / "pom.xml"
    path.touch()
    return path


def test_concurrent_callers_run_maven_once(pom: Path) -> None:
    with ThreadPoolExecutor(8) as pool:
        complete = list(pool.map(lambda _: (broker_jars(pom) / "kafka.jar").exists(), range(8)))

    assert all(complete)
    assert (pom.parent / "runs").read_text() == "started\n"


def test_failed_installation_is_repeated(pom: Path) -> None:
    offline = pom.parent / "offline"
    offline.touch()
    with pytest.raises(KafkaStartError, match="mvn package failed"):
        broker_jars(pom)
    offline.unlink()

    assert (broker_jars(pom) / "kafka.jar").exists()
