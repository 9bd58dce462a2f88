"""Helpers for writing to and reading from the lab sandbox."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

from ledger.infrahub.objects import FieldSelection, ObservedObject
from ledger.infrahub.write_surface import InfrahubWriteSurface
from ledger.plan.model import PlannedOperation
from tests.contract.write_surface.conftest import Lab


@asynccontextmanager
async def open_surface(lab: Lab, **options: Any) -> AsyncIterator[InfrahubWriteSurface]:
    """Open the write surface as the writer does."""
    async with lab.open_destination(**options) as destination:
        assert isinstance(destination.writes, InfrahubWriteSurface)
        yield destination.writes


async def apply(lab: Lab, *operations: PlannedOperation, **options: Any) -> list[str]:
    """Write operations in one run and return their node ids."""
    async with open_surface(lab, **options) as surface:
        peers = surface.new_peer_resolver()
        return [await surface.apply_planned_operation(operation=operation, peers=peers) for operation in operations]


async def read_all(lab: Lab, kind: str, fields: FieldSelection, **options: Any) -> list[ObservedObject]:
    """Read all objects of a kind."""
    async with lab.reader(**options) as reader:
        return [item async for item in reader.read(kind, fields)]
