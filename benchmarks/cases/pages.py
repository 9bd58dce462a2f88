"""Response times of all read-only API routes and dashboard pages on a large ledger.

Routes come from the permission tables, so new ones are included automatically. Each is requested sequentially with
random parameters. PostgreSQL's statistics show whether any request scanned the whole event table.
"""

from __future__ import annotations

import asyncio
import os
import re
import signal
import subprocess
import sys
import time
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from random import Random
from typing import Any
from urllib.parse import quote

import httpx

from benchmarks.ledgers import SOURCE, record_runs
from benchmarks.model import Case, Figure, RunOptions, Series, Target
from benchmarks.server import ledger_server, open_connection
from ledger.store.embedded.server import Dsns
from ledger.store.projections import ProjectionStore
from ledger.web.dashboard.permissions import PAGE_PERMISSIONS
from ledger.web.permissions import PERMISSIONS

_PROGRAM = (sys.executable, "-m", "ledger.cli.main")
_REQUESTS = 60
_TARGET = Target("at most", 200)
_EXCLUDED = re.compile(
    r"/(stream|state|state/diff|export|ownership|rejections|drift|proofs/{operation_id}|checkpoints/{checkpoint})$|/plans/"
)
"""Streams, audits and whole inventories are not pages. Saved plans are not in the ledger."""
_DEPTH = 3
"""Number of additional pages to follow in a list."""
_FILTERS = {
    "/api/v1/runs": [f"source={SOURCE}", "state=applied", "limit=500"],
    "/runs": [f"source={SOURCE}", "state=applied"],
    "/api/v1/bindings/{binding_id}/runs": ["state=failed"],
    "/api/v1/bindings/{binding_id}/events": ["after={position}", "after={position}&limit=500"],
    "/api/v1/bindings/{binding_id}/runs/{run_id}/operations": ["outcome=applied", "outcome=failed", "limit=500"],
    "/bindings/{binding_id}/runs/{run_id}/operations": ["outcome=applied", "outcome=failed"],
    "/api/v1/bindings/{binding_id}/runs/{run_id}/events": ["operation={operation_id}"],
    "/objects": ["kind=BuiltinTag&identity=name%3D{name}"],
}
"""Additional query strings to measure for each list."""
_REVIEW = "/bindings/{binding_id}/runs/{run_id}/review"
_REVIEW_QUERIES = ("start={ordinal}00", "text={name}", "kind=BuiltinTag&category=create")
"""Query strings to measure on the review of a large plan."""
_REQUIRED_QUERIES = {"/api/v1/objects": "kind=BuiltinTag&identity=%7B%22name%22%3A%22{name}%22%7D"}
"""Query strings of routes with required parameters."""


@dataclass(frozen=True)
class _Parameters:
    """Values in the ledger from which request parameters are drawn."""

    binding_id: int
    head: int
    runs: Sequence[str]
    operations: Sequence[Mapping[str, Any]]

    def sample(self, random: Random) -> dict[str, str]:
        operation = random.choice(self.operations)
        return {
            "binding_id": str(self.binding_id),
            "run_id": random.choice(self.runs),
            "position": str(random.randint(1, self.head)),
            "ordinal": str(operation["ordinal"]),
            "operation_id": str(operation["operation_id"]),
            "object_key": operation["object_key"].hex(),
            "name": str(operation["name"]),
        }


def measure(options: RunOptions) -> Sequence[Figure]:
    """Measure the 95th percentile of each route's response time."""
    return asyncio.run(_measure(options))


async def _measure(options: RunOptions) -> Sequence[Figure]:
    async with ledger_server(options.scratch) as dsns:
        runs, operations = options.choose_size(1000, 2), options.choose_size(1000, 2)
        await record_runs(dsns, runs=runs, operations=operations)
        await _project(dsns)
        ledger = await _load_parameters(dsns)
        before = await _count_scans(dsns)
        with _run_server(dsns, options.scratch) as url:
            async with httpx.AsyncClient(base_url=url, timeout=60.0) as client:
                timings = {
                    route: await _time_route(client, route, ledger, options.choose_size(_REQUESTS, 1))
                    for route in _iter_routes()
                }
        scans = await _count_scans(dsns) - before
    scan_figure = Figure(
        "sequential scans of the event table", Series("scans", "scans", (scans,)), Target("at most", 0)
    )
    return [*_build_figures(timings), scan_figure]


def measure_review(options: RunOptions) -> Sequence[Figure]:
    """Measure the first view of a large plan's review, which builds its index, and then paging and searching."""
    return asyncio.run(_measure_review(options))


async def _measure_review(options: RunOptions) -> Sequence[Figure]:
    async with ledger_server(options.scratch) as dsns:
        await record_runs(dsns, runs=1, operations=options.choose_size(100_000, 3))
        await _project(dsns)
        ledger, count = await _load_parameters(dsns), options.choose_size(_REQUESTS, 1)
        with _run_server(dsns, options.scratch) as url:
            async with httpx.AsyncClient(base_url=url, timeout=60.0) as client:
                first = Series("time", "ms", tuple(await _time_route(client, _REVIEW, ledger, 1)))
                timings = {
                    query: await _time_route(client, f"{_REVIEW}?{query}", ledger, count) for query in _REVIEW_QUERIES
                }
    return [Figure("first view", first, Target("at most", 10_000)), *_build_figures(timings)]


async def _project(dsns: Dsns) -> None:
    async with await ProjectionStore.open(dsns.projector) as projections:
        await projections.catch_up()
    async with open_connection(dsns.admin) as admin:
        await admin.execute("vacuum (analyze) ledger.projection_document")


def _build_figures(timings: Mapping[str, Sequence[float]]) -> Iterator[Figure]:
    p95 = {route: _compute_p95(times) for route, times in timings.items()}
    for route, milliseconds in sorted(p95.items(), key=lambda item: -item[1]):
        p50 = Series("p50", "ms", (sorted(timings[route])[len(timings[route]) // 2],))
        yield Figure(route, Series("p95", "ms", (milliseconds,)), _TARGET, details=(p50,))


def _compute_p95(times: Sequence[float]) -> float:
    return sorted(times)[min(int(len(times) * 0.95), len(times) - 1)]


def _iter_routes() -> Iterator[str]:
    """Yield each GET route, with and without its filters."""
    for method, path in [*PERMISSIONS, *PAGE_PERMISSIONS]:
        if method == "GET" and not _EXCLUDED.search(path):
            yield f"{path}?{_REQUIRED_QUERIES[path]}" if path in _REQUIRED_QUERIES else path
            yield from (f"{path}?{query}" for query in _FILTERS.get(path, ()))


async def _time_route(client: httpx.AsyncClient, route: str, ledger: _Parameters, count: int) -> list[float]:
    """Return response times in milliseconds, following pagination."""
    random, next_url = Random(route), None
    times: list[float] = []
    while len(times) < count:
        path = next_url or route.format_map(ledger.sample(random))
        started = time.perf_counter()
        response = await client.get(path)
        times.append((time.perf_counter() - started) * 1000)
        if response.status_code != 200:
            raise RuntimeError(f"{path}: {response.status_code} {response.text[:500]}")
        next_url = _get_next_url(path, response) if len(times) % (_DEPTH + 1) else None
    return times[1:] if len(times) > 1 else times  # The first request is a warm-up.


def _get_next_url(path: str, response: httpx.Response) -> str | None:
    """Return the URL of the next page, if there is one."""
    if not response.headers["content-type"].startswith("application/json"):
        return None
    document = response.json()
    cursor = document.get("next") if isinstance(document, dict) else None
    if not isinstance(cursor, str):
        return None
    base = re.sub(r"([?&])(cursor|after)=[^&]*&?", r"\1", path).rstrip("?&")
    return f"{base}{'&' if '?' in base else '?'}cursor={quote(cursor)}"


async def _load_parameters(dsns: Dsns) -> _Parameters:
    async with open_connection(dsns.reader) as connection:
        runs = [row["run_id"] for row in await connection.fetch("select run_id from ledger.artifact order by run_id")]
        operations = await connection.fetch(
            "select ordinal, operation_id, object_key, line::json -> 'identity' ->> 'name' as name"
            " from ledger.plan_operation where plan_checksum = "
            "(select max(plan_checksum) from ledger.artifact where binding_id = 1)"
            " order by ordinal limit 1000"
        )
        head = await connection.fetchval("select head_position from ledger.binding where id = 1")
    return _Parameters(1, head, runs, [dict(row) for row in operations])


async def _count_scans(dsns: Dsns) -> int:
    """Return the number of sequential scans of the event table. Open sessions may not have reported theirs yet."""
    async with open_connection(dsns.admin) as admin:
        await admin.execute("select pg_stat_force_next_flush()")
        await admin.execute("select pg_stat_clear_snapshot()")
        return int(
            await admin.fetchval("select seq_scan from pg_stat_user_tables where relid = 'ledger.event'::regclass")
        )


@contextmanager
def _run_server(dsns: Dsns, scratch: Path) -> Iterator[str]:
    """Run ``apply-ledger serve`` in a subprocess and yield its URL."""
    inherited = {name: value for name, value in os.environ.items() if not name.startswith(("APPLY_LEDGER", "INFRAHUB"))}
    variables = {
        "APPLY_LEDGER_DSN": dsns.writer,
        "APPLY_LEDGER_API__REQUESTS_PER_SECOND": "100000",
        "APPLY_LEDGER_API__BURST": "100000",
        "XDG_CONFIG_HOME": str(scratch),
    }
    with subprocess.Popen(
        [*_PROGRAM, "serve", "--local", "--port", "0"],
        cwd=scratch,
        env=inherited | variables,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.DEVNULL,
        stderr=subprocess.PIPE,
        text=True,
    ) as process:
        try:
            yield _read_url(process)
        finally:
            process.send_signal(signal.SIGTERM)


def _read_url(process: subprocess.Popen[str]) -> str:
    output = []
    for line in process.stderr or ():
        output.append(line)
        if line.startswith("API: "):
            return line.removeprefix("API: ").strip().removesuffix("/api/v1")
    raise RuntimeError("".join(output))


CASE = Case("api-pages", "API and dashboard response times at 1,000,000 events and 1,000 runs", measure)
REVIEW_CASE = Case("review", "response times of the review of 100,000 operations", measure_review)
