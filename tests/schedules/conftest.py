"""Schedules and notifications belong to a whole ledger, so each test has its own."""

from __future__ import annotations

import os
from collections.abc import AsyncIterator
from dataclasses import replace
from typing import Any
from unittest import mock

import pytest

from ledger import Application, load_settings
from ledger.app.backend.messages import StateMessage, to_json
from ledger.app.backend.state import read_state
from ledger.app.context import Context
from producers.planner.request import LedgerState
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


async def _read_state_through_json(*arguments: Any, **options: Any) -> LedgerState:
    """Give the planner its state as a remote producer gets it, so that these tests also cover that encoding."""
    state = await read_state(*arguments, **options)
    received = StateMessage.model_validate_json(to_json(StateMessage.encode(state))).decode()
    return replace(received, past_writes=state.past_writes)


@pytest.fixture
async def context(
    cli: CommandLine, private_dsns: dict[str, str], monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[Context]:
    """Open an installation with one schedule, in the folder and the environment of ``cli``."""
    accept_test_cluster(monkeypatch)
    monkeypatch.setattr("ledger.app.backend.local.read_state", _read_state_through_json)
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
