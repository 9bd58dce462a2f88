"""Event stream clients that reconnect like a browser."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Mapping
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass, field
from functools import partial

import httpx

from ledger.app.tokens import Role
from ledger.settings.api import ApiLimits
from tests.support.ledgers.recorded_runs import RecordedPlan, Recorder, make_plan
from tests.support.ledgers.store import until
from tests.support.web.api import BASE, listening, make_tokens, served

LIMITS = ApiLimits(requests_per_second=1e6, burst=10**6, stream_poll_seconds=0.02)


@dataclass
class StreamReader:
    """A stream client. ``seen`` lists the IDs received over all connections."""

    url: str
    token: str
    seen: list[int] = field(default_factory=list)
    connections: int = 0

    async def follow(self, end: asyncio.Future[int]) -> None:
        """Read and reconnect until the position given by ``end`` has arrived."""
        async with httpx.AsyncClient(timeout=httpx.Timeout(60.0)) as client:
            while not (end.done() and self.seen and self.seen[-1] >= end.result()):
                with suppress(httpx.TransportError):
                    async for position in self._connection(client):
                        self.seen.append(position)
                        if end.done() and position >= end.result():
                            return
                await asyncio.sleep(0.01)  # Reconnect delay.

    async def _connection(self, client: httpx.AsyncClient) -> AsyncIterator[int]:
        headers = {"Authorization": f"Bearer {self.token}"}
        if self.seen:
            headers["Last-Event-ID"] = str(self.seen[-1])
        async with client.stream("GET", self.url, headers=headers) as response:
            if response.status_code != 200:
                raise AssertionError(f"{response.status_code}: {(await response.aread()).decode()}")
            self.connections += 1
            async for line in response.aiter_lines():
                # An event is complete only at the blank line. An incomplete one is sent again.
                if line.startswith("id: "):
                    pending = int(line.removeprefix("id: "))
                elif not line and "pending" in locals():
                    yield pending
                    del pending


@dataclass(frozen=True)
class Followed:
    """The readers and the final head position."""

    readers: list[StreamReader]
    head: int


async def follow_with_restarts(
    dsns: Mapping[str, str],
    recording: Recorder,
    *,
    readers: int,
    operations: int,
    restarts: int,
    within: float = 60.0,
) -> Followed:
    """Record a run while readers follow it and the server restarts on the same port. Some readers join midway."""
    tokens = await make_tokens(dsns)
    loop = asyncio.get_running_loop()
    end: asyncio.Future[int] = loop.create_future()
    plan = make_plan("followed", creates=operations, deletes=0)
    port = 0
    all_readers: list[StreamReader] = []
    reader_tasks: list[asyncio.Task[None]] = []
    async with AsyncExitStack() as stack:
        tasks = await stack.enter_async_context(asyncio.TaskGroup())
        for part in range(restarts + 1):
            async with served(dsns, limits=LIMITS, tokens=tokens) as server, listening(server, port=port) as url:
                port = httpx.URL(url).port or 0
                for _ in range(readers // (restarts + 1) if part < restarts else readers - len(all_readers)):
                    reader = StreamReader(
                        f"{url}{BASE}/bindings/{recording.binding_id}/events/stream", tokens[Role.AUDITOR]
                    )
                    all_readers.append(reader)
                    reader_tasks.append(tasks.create_task(reader.follow(end)))
                before = [reader.connections for reader in all_readers]
                await _record(recording, plan, operations, part, restarts + 1, end)
                await until(partial(_all_reconnected, all_readers, before), within=within)
                if part == restarts:
                    await asyncio.gather(*reader_tasks)
    return Followed(all_readers, end.result())


async def _all_reconnected(readers: list[StreamReader], before: list[int]) -> bool:
    """Return whether every reader has connected since the last restart."""
    return all(reader.connections > count for reader, count in zip(readers, before, strict=True))


async def _record(
    recording: Recorder, plan: RecordedPlan, operations: int, part: int, parts: int, end: asyncio.Future[int]
) -> None:
    if part == 0:
        await recording.commit(plan)
        await recording.started(plan)
    for ordinal in range(operations * part // parts, operations * (part + 1) // parts):
        appended = await recording.outcome(plan, ordinal, "applied")
        if ordinal == operations - 1:
            # Announce the last position first, so that readers recognize it.
            end.set_result(appended.last_position + 1)
            await recording.ended(plan, "run.applied")
