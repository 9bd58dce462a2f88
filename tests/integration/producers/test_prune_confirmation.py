"""Pruning after a change that may hide rows of the source."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from ledger.app import Application
from ledger.events.commit import Policy
from producers.errors import PlanningError
from producers.planner.fingerprints import compute_fingerprints
from producers.planner.request import PlanOptions
from producers.sources.context import SourceContext
from producers.sources.rest import NetBoxSource
from tests.support.plans.planning import entry, mapped, write_config
from tests.support.servers.sandbox import RunningSandbox

pytestmark = pytest.mark.integration

TAGS = entry("BuiltinTag", "tags", ["name"], mapped("name"))


def hide(name: str) -> dict[str, Any]:
    return TAGS | {"filters": [{"field": "name", "operation": "!=", "value": name}]}


async def test_changed_filter_is_confirmed_once(app: Application, sandbox: RunningSandbox, tmp_path: Path) -> None:
    async def sync(names: str, mapping: dict[str, Any], **options: Any) -> str:
        config = write_config(tmp_path, {"tags": [{"name": name} for name in names]}, [mapping]).path
        result = await app.sync(config, PlanOptions(**options), policy=Policy(allow_deletes=True))
        assert result.run is None or result.run.exit_code == 0
        return result.outcome

    await sync("abc", TAGS, prune=True)
    await sync("abc", hide("c"))
    with pytest.raises(PlanningError, match="change of its filters"):
        await sync("abc", hide("c"), prune=True)
    await sync("abc", hide("c"), prune=True, confirm_prune=True)
    assert sandbox.store.count("BuiltinTag") == 2

    assert await sync("ab", hide("d"), prune=True, confirm_prune=True) == "committed"
    assert await sync("ab", hide("d"), prune=True) == "unchanged"


@pytest.mark.parametrize(
    ("change", "expected"),
    [
        ({"NETBOX_ADDRESS": "http://other.example"}, ["address"]),
        ({"NETBOX_TOKEN": "restricted"}, ["user"]),
        ({"settings": {"params": {"site": "ams"}}}, ["filters"]),
        ({"mapping": TAGS | {"mapping": "tags?site=ams"}}, ["mapped kinds"]),
        ({"mapping": TAGS | {"name": "DcimPlatform"}}, ["mapped kinds"]),
        ({"settings": {"page_size": 7}, "mapping": TAGS | {"fields": [mapped("name"), mapped("description")]}}, []),
    ],
)
def test_view_follows_what_selects_rows(tmp_path: Path, change: dict[str, Any], expected: list[str]) -> None:
    def compute(mapping: Any = TAGS, settings: Any = (), **environ: str) -> dict[str, str]:
        context = SourceContext({"NETBOX_ADDRESS": "http://netbox.example", "NETBOX_TOKEN": "full"} | environ)
        source = NetBoxSource(settings=dict(settings), base_directory=tmp_path, context=context, overridden=())
        source.close()
        return compute_fingerprints(write_config(tmp_path, {}, [mapping]).config, source.effective_settings)

    assert [name for name, _ in compute().items() - compute(**change).items()] == expected
