"""Schedules and notifications belong to a whole ledger, so each test has its own."""

from __future__ import annotations

import os
from collections.abc import AsyncIterator
from unittest import mock

import pytest

from ledger.app import Application, load_settings
from tests.schedules.installation import Installation
from tests.support.harness.cli import CommandLine, accept_test_cluster

NAME = "hourly"
SETTINGS = f"""
[[sync]]
name = "{NAME}"
config_file = "config.yml"
schedule = "@hourly"
prune = true
"""


@pytest.fixture
async def app(
    cli: CommandLine, private_dsns: dict[str, str], monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[Application]:
    """Open an installation with one schedule, in the folder and the environment of ``cli``."""
    accept_test_cluster(monkeypatch)
    cli.variables |= {"APPLY_LEDGER_DSN": private_dsns["admin"], "APPLY_LEDGER_WRITER__SETTLE_SECONDS": "0"}
    (cli.folder / "apply-ledger.toml").write_text(SETTINGS)
    monkeypatch.chdir(cli.folder)
    with mock.patch.dict(os.environ, cli.environment, clear=True):
        async with Application.open(load_settings()) as opened:
            yield opened


@pytest.fixture
def site(app: Application, cli: CommandLine) -> Installation:
    """Return the installation, whose source has three tags."""
    installation = Installation(app, cli)
    installation.write()
    return installation
