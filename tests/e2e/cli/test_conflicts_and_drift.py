"""Conflicts, drift and fields that do not converge, on the command line, over HTTP and in the dashboard."""

from __future__ import annotations

import asyncio
import json
from dataclasses import asdict
from typing import Any

import pytest

from ledger.store.embedded import EmbeddedPostgres
from tests.support.harness.cli import CONFIGURATION, InProcessCli
from tests.support.web.api import BASE, served

pytestmark = pytest.mark.integration


def _sync(here: InProcessCli, source: str, description: str) -> str:
    here.cli.source({"name": "red", "description": description})
    (here.cli.folder / "config.yml").write_text(CONFIGURATION.replace("name: tags", f"name: {source}"))
    result = here.run("sync", "--config-file", "config.yml", "--yes")
    assert result.returncode == 0, result.stderr
    return result.stderr


def _query(here: InProcessCli, *arguments: str) -> Any:
    return json.loads(here.run(*arguments, "--branch", here.cli.branch, "--output", "json").stdout)


async def _fetch(here: InProcessCli, endpoint: str) -> tuple[Any, str]:
    """Return the items of an endpoint of this test's binding, and the conflicts page."""
    dsns = asdict(await EmbeddedPostgres(here.cli.data_dir).ensure_running())
    async with served(dsns, local=True, tokens={}) as api, api.client(None) as client:
        [row] = [row for row in await api.service.reader.list_heads() if row.branch == here.cli.branch]
        items = (await client.get(f"{BASE}/bindings/{row.id}/{endpoint}")).json()["items"]
        return items, (await client.get("/conflicts")).text


def test_conflict_is_listed_until_sources_agree(here: InProcessCli) -> None:
    node_id = here.cli.sandbox.store.create(
        "BuiltinTag", {"name": "red", "description": "warm"}, branch=here.cli.branch
    )
    _sync(here, "first", "warm")
    _sync(here, "second", "scorching")

    [conflict] = _query(here, "conflicts")
    expected = {"node_id": node_id, "owner": "first", "owner_value": "warm", "source": "second", "value": "scorching"}
    assert expected.items() <= conflict.items()
    assert '"scorching"' in here.run("conflicts").stdout
    [blame] = _query(here, "blame", node_id)
    assert (blame["owners"]["description"], blame["claimed_by"]) == ("first", ["first", "second"])
    items, page = asyncio.run(_fetch(here, "conflicts"))
    assert items == [conflict]
    assert "scorching" in page

    _sync(here, "second", "warm")
    assert _query(here, "conflicts", "--all") == []


def test_field_that_is_changed_back_is_not_converging(here: InProcessCli) -> None:
    _sync(here, "tags", "lukewarm")
    [blame] = _query(here, "blame", "BuiltinTag", "name=red")
    assert [attribute["owner"] for attribute in blame["attributes"]] == ["tags", "tags"]
    for is_third_write in (False, True):
        here.cli.sandbox.store.update(blame["node_id"], {"description": "edited"}, branch=here.cli.branch)
        assert [item["status"] for item in _query(here, "drift")] == ["changed"]
        assert ("BuiltinTag.description is not converging" in _sync(here, "tags", "lukewarm")) is is_third_write

    assert "not converging" in here.run("drift", "--branch", here.cli.branch).stdout
    [item], page = asyncio.run(_fetch(here, "not-converging"))
    assert (item["field"], item["repeats"]) == ("description", 3)
    assert "lukewarm" in page

    here.cli.sandbox.store.update(blame["node_id"], {"description": "edited"}, branch=here.cli.branch)
    _sync(here, "tags", "edited")
    assert _query(here, "drift") == []
