"""Schedules and notifications belong to a whole ledger, so each test has its own."""

from __future__ import annotations

import os
from collections.abc import AsyncIterator
from unittest import mock

import pytest

from ledger import Application, load_settings
from ledger.app.context import Context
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
async def context(
    cli: CommandLine, private_dsns: dict[str, str], monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[Context]:
    """Open an installation with one schedule, in the folder and the environment of ``cli``."""
    accept_test_cluster(monkeypatch)
    cli.variables |= {"APPLY_LEDGER_DSN": private_dsns["admin"], "APPLY_LEDGER_WRITER__SETTLE_SECONDS": "0"}
    (cli.folder / "apply-ledger.toml").write_text(SETTINGS)
    monkeypatch.chdir(cli.folder)
    with mock.patch.dict(os.environ, cli.environment, clear=True):
        async with Context.open(load_settings()) as opened:
            yield opened


@pytest.fixture
def app(context: Context) -> Application:
    return Application(context)


@pytest.fixture
def site(context: Context, cli: CommandLine) -> Installation:
    """Return the installation, whose source has three tags."""
    installation = Installation(context, cli)
    installation.write()
    return installation
