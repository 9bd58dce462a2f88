"""A sandbox for each test, opened in the same way as by the writer and the planner."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass
from typing import Any

import pytest

from ledger.infrahub.destination import InfrahubOpener, OpenDestination
from ledger.infrahub.reader import InfrahubReader, open_reader
from ledger.infrahub.settings import InfrahubSettings
from tests.support.fakes.scripted_infrahub import RUN_ID, Guard
from tests.support.plans.sandbox_schema import sandbox_schema
from tests.support.servers.sandbox import RunningSandbox, build_settings_lookup


@dataclass(frozen=True)
class Lab:
    """Opens clients for one sandbox."""

    sandbox: RunningSandbox

    def settings(self, **changes: Any) -> InfrahubSettings:
        values = {"url": self.sandbox.url, "branch": "main", "token": self.sandbox.token, "retry_wait": 0}
        return InfrahubSettings(**{**values, "retry_wait_max": 0, "request_timeout": 10, **changes})

    def open_destination(self, *, run_id: str = RUN_ID, **changes: Any) -> AbstractAsyncContextManager[OpenDestination]:
        settings = self.settings(**changes)
        return InfrahubOpener(build_settings_lookup(settings))(settings.binding, run_id=run_id, guard=Guard())

    def reader(self, **changes: Any) -> AbstractAsyncContextManager[InfrahubReader]:
        return open_reader(self.settings(**changes))


@pytest.fixture
def lab() -> Iterator[Lab]:
    with RunningSandbox(sandbox_schema(), token="lab-token", seed="write-surface") as running:
        yield Lab(running)
