"""The compose file's PostgreSQL and Kafka settings, applied to real servers."""

from __future__ import annotations

import os
import re
import subprocess
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import pytest
import yaml

from ledger.store.ledger import Ledger
from scripts.paths import ROOT
from scripts.servers.kafka_broker import CLUSTER_ID, KafkaCluster, broker_jars
from tests.support.ledgers.store import BINDING
from tests.support.servers.postgres import PostgresServer, get_binaries

COMPOSE: dict[str, Any] = yaml.safe_load((ROOT / "docker-compose.yml").read_text(encoding="utf-8"))
PASSWORD = "it's a $tr\\ange one"


@pytest.mark.rules("G12")
async def test_g12_compose_role_works_with_unencoded_password(
    postgres: PostgresServer, private_dsns: dict[str, str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    script = tmp_path / "role.sql"
    script.write_text(COMPOSE["configs"]["role"]["content"], encoding="utf-8")
    psql = [str(get_binaries("18") / "psql"), "--no-psqlrc", "--quiet", "--set=ON_ERROR_STOP=1"]
    for _ in range(2):  # The script runs on every start.
        done = subprocess.run(
            [*psql, f"--file={script}", private_dsns["admin"]],
            env={**os.environ, "LEDGER_PASSWORD": PASSWORD},
            capture_output=True,
            text=True,
            check=False,
        )
        assert done.returncode == 0, done.stderr
        assert PASSWORD not in done.stdout + done.stderr
    database = urlsplit(private_dsns["admin"])
    monkeypatch.setenv("PGPASSWORD", PASSWORD)
    dsn = f"postgresql://apply_ledger@/{database.path.lstrip('/')}?{database.query}"
    async with await Ledger.open(dsn, allow_unsafe_fsync=True) as ledger:
        assert await ledger.register_binding(BINDING) == 1


@pytest.mark.broker
def test_broker_accepts_compose_settings(tmp_path: Path) -> None:
    kafka = KafkaCluster(broker_jars(), tmp_path / "cluster")
    environment = COMPOSE["services"]["kafka"]["environment"]
    properties = {
        name.removeprefix("KAFKA_").lower().replace("_", "."): re.sub(r"\$\{[A-Z_]+:-(\d+)\}", r"\1", str(value))
        for name, value in environment.items()
    }
    properties["log.dirs"] = str(tmp_path / "data")
    (tmp_path / "server.properties").write_text("".join(f"{key}={value}\n" for key, value in properties.items()))
    done = subprocess.run(
        [*kafka.brokers[0].command, "kafka.tools.StorageTool", "format", "-t", CLUSTER_ID, "-c", "server.properties"],
        cwd=tmp_path,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    assert (tmp_path / "data" / "meta.properties").exists()
