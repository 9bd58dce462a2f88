"""The per-user cache of destination schemas."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path

import pytest

from tests.support.harness.cli import TOKEN, CommandLine, InProcessCli
from tests.support.proxies.http import HttpProxy, http_proxy

SUMMARY, SCHEMA = "/api/schema/summary", "/api/schema"


def list_paths(relay: HttpProxy) -> list[str]:
    """Return the requested paths other than GraphQL, without query strings."""
    paths = [request.split(b" ", 2)[1].decode().partition("?")[0] for request in relay.requests]
    return [path for path in paths if not path.startswith("/graphql")]


@pytest.mark.rules("P18")
async def test_apply_reuses_schema_from_plan(cli: CommandLine, here: InProcessCli) -> None:
    cli.source({"name": "red"}, {"name": "blue"})
    plan = ("plan", "--config-file", "config.yml", "--output", "json")
    async with http_proxy(cli.sandbox.url) as relay:
        result = await asyncio.to_thread(here.run, *plan, INFRAHUB_ADDRESS=relay.url)
        planned = json.loads(result.stdout)
        assert list_paths(relay) == [SUMMARY, SCHEMA]
        apply = ("apply", planned["run"], "--expected-checksum", planned["plan_checksum"])
        cli.variables["INFRAHUB_ADDRESS"] = relay.url
        applied = await asyncio.to_thread(cli.run, *apply)  # Signal handlers need a real process.
        assert applied.returncode == 0, applied.stderr
        assert list_paths(relay) == [SUMMARY, SCHEMA, SUMMARY]
        again = await asyncio.to_thread(here.run, *plan, INFRAHUB_ADDRESS=relay.url)
        assert json.loads(again.stdout)["operations_count"] == 0
        assert list_paths(relay) == [SUMMARY, SCHEMA, SUMMARY, SUMMARY]
    (cached,) = (cli.folder / "cache" / "apply-ledger" / "schemas").iterdir()
    assert cached.parent.stat().st_mode & 0o077 == 0
    assert TOKEN.encode() not in cached.read_bytes()


@pytest.mark.rules("P18")
async def test_schema_is_fetched_if_cache_is_unusable(cli: CommandLine, here: InProcessCli) -> None:
    cli.source({"name": "red"})
    occupied = cli.folder / "occupied"
    occupied.write_text("")
    async with http_proxy(cli.sandbox.url) as relay:
        variables = {"INFRAHUB_ADDRESS": relay.url, "XDG_CACHE_HOME": str(occupied)}
        for _ in range(2):
            result = await asyncio.to_thread(here.run, "plan", "--config-file", "config.yml", **variables)
            assert result.returncode == 0, result.stderr
        assert list_paths(relay) == [SUMMARY, SCHEMA] * 2
    assert Path(occupied).read_text() == ""
