"""The entry point for all types of fuzz case."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Coroutine
from contextlib import asynccontextmanager
from random import Random
from typing import Any, Self

from ledger.infrahub.destination import InfrahubOpener
from ledger.infrahub.reader import open_reader
from ledger.infrahub.write_surface import InfrahubWriteSurface
from tests.security.fuzz.responses.lookups import Lookups
from tests.security.fuzz.responses.pages import Pages
from tests.security.fuzz.responses.results import CaseResult
from tests.security.fuzz.responses.schemas import Schemas
from tests.security.fuzz.responses.server import FuzzTransport
from tests.security.fuzz.responses.writes import BINDING, SCHEMA, TOKEN, Writes
from tests.support.fakes.scripted_infrahub import RUN_ID, Guard, lab_settings
from tests.support.servers.sandbox import build_settings_lookup


class Trials:
    """Generates and checks cases of every type."""

    def __init__(self, writes: Writes, lookups: Lookups, pages: Pages) -> None:
        self.writes = writes
        self.lookups = lookups
        self.pages = pages
        self.schemas = Schemas()

    @classmethod
    @asynccontextmanager
    async def open(cls) -> AsyncIterator[Trials]:
        """Open the clients with two attempts, no retry delays and small pages."""
        layer = FuzzTransport(lambda _request: SCHEMA)
        settings = lab_settings(token=TOKEN, attempts=2, page_size=3)
        opener = InfrahubOpener(build_settings_lookup(settings), factory=lambda: layer)
        async with (
            opener(BINDING, run_id=RUN_ID, guard=Guard()) as destination,
            open_reader(settings, factory=lambda: layer) as reader,
        ):
            await reader.schema()
            surface = destination.writes
            assert isinstance(surface, InfrahubWriteSurface)
            yield cls(Writes(surface, layer), Lookups(surface, layer, TOKEN), Pages(reader, layer, TOKEN))

    async def run_random(self, random: Random) -> CaseResult:
        """Generate and run one case. Most are writes, and schemas are rare because they are slow."""
        kind = random.random()
        if kind < 0.84:
            return await self.writes.run_random(random)
        if kind < 0.93:
            return await self.lookups.run_random(random)
        if kind < 0.99:
            return await self.pages.run_random(random)
        return await self.schemas.run_random(random)


class SyncTrials:
    """Runs cases from synchronous tests on a shared event loop."""

    def __init__(self, runner: asyncio.Runner) -> None:
        self._runner = runner
        self._opened = Trials.open()
        self.trials: Trials

    def __enter__(self) -> Self:
        self.trials = self._runner.run(self._opened.__aenter__())
        return self

    def __exit__(self, *exc: object) -> None:
        self._runner.run(self._opened.__aexit__(None, None, None))

    def run(self, case: Coroutine[Any, Any, CaseResult]) -> CaseResult:
        """Run one case."""
        return self._runner.run(case)
