"""Smoke tests of the comparison with infrahub-sync."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from dataclasses import dataclass, field
from pathlib import Path

import httpx
import pytest
import yaml

from benchmarks.live import inventory
from benchmarks.live.__main__ import build_cases
from benchmarks.live.comparison import Comparison
from benchmarks.live.config import SYNC, LiveConfig
from benchmarks.live.content import Objects, differences
from benchmarks.live.inventory import Inventory
from benchmarks.live.processes import Usage, run_measured
from benchmarks.live.proxy import count_traffic
from benchmarks.live.sizes import SIZES
from benchmarks.model import RunOptions
from tests.e2e.live.infrahub import LiveBranch, LiveInfrahub
from tests.e2e.live.inventories import read_rows
from tests.support.harness.real_writer import REAL_SCHEMA, TOKEN
from tests.support.servers.sandbox import RunningSandbox

pytestmark = pytest.mark.slow

_KIND = "OrganizationManufacturer"


@pytest.fixture
def config() -> Iterator[LiveConfig]:
    with RunningSandbox(REAL_SCHEMA, token=TOKEN) as sandbox:
        yield LiveConfig(LiveInfrahub(sandbox.url, TOKEN), SIZES["tiny"], SYNC)


async def test_comparison_reports_traffic_and_missing_objects(config: LiveConfig, folder: Path) -> None:
    rows = inventory.load_device_types(config.sizes)
    ours, theirs = _FakeContender("ours"), _FakeContender("theirs", omitted=1)

    figures = await Comparison(config, rows, folder, theirs, ours).run(1)

    by_name = {figure.name.partition(":")[0]: figure for figure in figures}
    assert by_name["wall time"].value.values == (1.0,)
    assert [series.values for series in by_name["requests"].details] == [(3.0,), (4.0,)]
    assert [series.values for series in by_name["mutations"].details] == [(3.0,), (4.0,)]
    assert [series.values for series in by_name["connections"].details] == [(3.0,), (4.0,)]
    assert by_name["sent to the server"].details[1].values[0] == ours.sent[0] > 0
    comparison = by_name["differences between the branches"]
    assert comparison.met is False
    assert comparison.remarks == (f"{_KIND}: 1 only ours, such as ('r0-{ours.last}',)",)
    assert [series.values for series in comparison.details] == [(3.0,), (4.0,)]
    assert len(set(ours.urls)) == 2  # Timed rounds bypass the proxy.


def test_differences_name_each_field_once_with_an_example() -> None:
    ours: Objects = {("Site", ("a",)): {"name": "a", "size": 1}, ("Site", ("b",)): {"name": "b", "size": 2}}
    theirs: Objects = {("Site", ("a",)): {"name": "a", "size": None}, ("Site", ("b",)): {"name": "b", "size": 3}}

    assert differences(ours, ours) == []
    assert differences(ours, theirs) == ["Site.size: differs in 2, such as ours 1, theirs None"]


async def test_run_measured_excludes_parent_memory_and_raises_on_failure(folder: Path) -> None:
    ballast = bytearray(64 * 1024 * 1024)  # Make the parent larger than the child.
    environment = {"PATH": "/usr/bin:/bin"}

    output, usage = await run_measured(["echo", "hi"], folder=folder, environment=environment, report=folder / "usage")

    assert (output, len(ballast)) == ("hi\n", 64 * 1024 * 1024)
    assert 0 < usage.peak_mib < 32
    assert usage.seconds > 0
    with pytest.raises(RuntimeError, match=r"ended with 3\noh"):
        await run_measured(
            ["sh", "-c", "echo oh >&2; exit 3"], folder=folder, environment=environment, report=folder / "usage"
        )


def test_programs_share_rows_and_rounds_use_new_names(tmp_path: Path) -> None:
    library = inventory.load_device_types(SIZES["tiny"])
    first, second = (library.prepare_rows(tmp_path / prefix, prefix) for prefix in ("r1-", "r2-"))

    names = [[row["model"] for row in read_rows(rows / "dcim.device-types.jsonl")] for rows in (first, second)]
    assert [name.removeprefix("r1-") for name in names[0]] == [name.removeprefix("r2-") for name in names[1]]
    assert set(names[0]).isdisjoint(names[1])
    ours = yaml.safe_load(library.write_ledger_config(tmp_path / "ours.yml", first).read_text())
    theirs = yaml.safe_load(library.write_sync_config(tmp_path / "theirs.yml", first, url="u", token="t").read_text())
    assert ours["schema_mapping"] == theirs["schema_mapping"]
    assert ours["source"]["settings"] == theirs["source"]["settings"] == {"directory": str(first)}


async def test_proxy_fails_on_chunked_request(config: LiveConfig) -> None:
    async def send_chunked() -> None:
        async with count_traffic(config.infrahub.url) as traffic, httpx.AsyncClient(trust_env=False) as client:

            async def body() -> AsyncIterator[bytes]:
                yield b"{}"

            await client.post(f"{traffic.url}/graphql/main", content=body())

    with pytest.raises(RuntimeError, match="could not be counted"):
        await send_chunked()


@pytest.mark.live
@pytest.mark.timeout(600)
def test_both_programs_write_the_same_objects(live_infrahub: LiveInfrahub, folder: Path) -> None:
    (case, *_) = build_cases(LiveConfig(live_infrahub, SIZES["tiny"], SYNC))

    figures = case.measure(RunOptions(rounds=1, scratch=folder, smoke=True))

    by_name = {figure.name.partition(":")[0]: figure for figure in figures}
    assert by_name["differences between the branches"].remarks == ()
    assert by_name["mutations"].value.values == (1.0,)
    for series in (series for name in ("wall time", "peak memory") for series in by_name[name].details):
        assert min(series.values) > 0


@dataclass
class _FakeContender:
    """Writes each manufacturer over a new connection."""

    label: str
    omitted: int = 0
    last: str = ""
    urls: list[str] = field(default_factory=list)
    sent: list[int] = field(default_factory=list)

    async def prepare(self, inventory: Inventory, rows: Path, branch: LiveBranch) -> None:
        pass

    async def sync(self, inventory: Inventory, rows: Path, branch: LiveBranch, *, url: str) -> Usage:
        names = [row["name"] for row in read_rows(rows / "dcim.manufacturers.jsonl")]
        self.urls.append(url)
        self.last = self.last or names[-1].removeprefix("r0-")
        sent = 0
        for name in names[: len(names) - self.omitted]:
            async with httpx.AsyncClient(
                trust_env=False, verify=False, headers={"X-INFRAHUB-KEY": branch.token}
            ) as client:
                query = f'mutation {{ {_KIND}Upsert(data: {{name: {{value: "{name}"}}}}) {{ ok }} }}'
                response = await client.post(f"{url}/graphql/{branch.name}", json={"query": query})
                assert "errors" not in response.json()
                sent += _count_bytes(response.request)
        self.sent.append(sent)
        return Usage(1.0, 1.0, 1.0)


def _count_bytes(request: httpx.Request) -> int:
    """Return the size of a request in bytes, including its headers."""
    line = f"{request.method} {request.url.raw_path.decode()} HTTP/1.1\r\n"
    headers = sum(len(name) + len(value) + 4 for name, value in request.headers.raw)
    return len(line) + headers + 2 + len(request.content)
