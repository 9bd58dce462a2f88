"""Planning and reviewing while the ledger is unreachable."""

from __future__ import annotations

import json
import socket

import pytest

from tests.support.harness.cli import CommandLine

pytestmark = pytest.mark.integration


@pytest.mark.rules("A85")
@pytest.mark.slow
def test_plan_and_show_warn_about_unreachable_ledger(cli: CommandLine) -> None:
    cli.source({"name": "a"})
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = listener.getsockname()[1]
    unreachable = {"APPLY_LEDGER_DSN": f"postgresql://writer:canary-dsn-password@127.0.0.1:{port}/ledger"}
    planning = cli.run("plan", "--config-file", "config.yml", "--output", "json", **unreachable)
    assert planning.returncode == 0, planning.stderr
    planned = json.loads(planning.stdout)
    assert "Planning without ownership" in planning.stderr
    assert planned["claims_count"] is None
    record = json.loads((cli.folder / "runs" / planned["run"] / "run.json").read_text())
    assert record["ledger_position"] is None
    shown = cli.run("show", planned["run"], **unreachable)
    assert shown.returncode == 0, shown.stderr
    for result in (planning, shown):
        assert "The ledger cannot be reached" in result.stderr
        assert "canary-dsn-password" not in result.stdout + result.stderr
    checksum = planned["plan_checksum"]
    refused = cli.run("commit", planned["run"], "--expected-checksum", checksum, **unreachable)
    assert refused.returncode == 8
    assert "canary-dsn-password" not in refused.stdout + refused.stderr
    result = cli.apply(planned)
    assert result.returncode == 0, result.stderr
