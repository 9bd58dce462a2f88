"""An environment variable does not redirect a sync from the server that its file names."""

from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest

from producers.config_loader import load_configuration
from producers.errors import PlanningError
from producers.planner.sync import make_plan
from tests.support.fakes.reader import FakeDestination
from tests.support.plans.planning import build_request, entry, mapped, operations, write_config
from tests.support.servers.logged_source import LoggedServer
from tests.support.servers.rest_source import TOKEN, serve_rows


@dataclass
class Sync:
    """A sync of tags, and two servers that each have a tag of their own name."""

    folder: Path
    live: LoggedServer
    copy: LoggedServer
    fingerprints: dict[str, str] = field(default_factory=dict)

    async def read(self, url: str | None, overrides: dict[str, str] | None = None, **environ: str) -> Any:
        """Plan with a url in the file, count the plan as applied, and return which server it has read."""
        source = {"name": self.live.name, "settings": {"url": url, "token": TOKEN}}
        tags = entry("BuiltinTag", "extras.tags", ["name"], mapped("name"))
        path = write_config(self.folder, {}, [tags], source=source).path
        loaded = load_configuration(path, source_settings=overrides or {})
        request = build_request(FakeDestination(), self.folder, fingerprints=self.fingerprints)
        plan = await make_plan(loaded, request, environ=environ)
        self.fingerprints = plan.manifest.source_fingerprints or {}
        return operations(plan)[0].identity["name"]


@pytest.fixture
def name() -> str:
    return "netbox"


@pytest.fixture
def sync(name: str, tmp_path: Path) -> Iterator[Sync]:
    live, copy = LoggedServer(name), LoggedServer(name)
    live.create("extras.tags", [{"name": "live"}])
    copy.create("extras.tags", [{"name": "copy"}])
    with serve_rows(live), serve_rows(copy):
        yield Sync(tmp_path, live, copy)


@pytest.mark.parametrize(
    ("name", "variable"), [("netbox", "NETBOX_URL"), ("netbox", "NETBOX_ADDRESS"), ("nautobot", "NAUTOBOT_URL")]
)
async def test_variable_cannot_replace_the_address_in_use(sync: Sync, variable: str) -> None:
    await sync.read(sync.live.url)

    with pytest.raises(PlanningError) as refusal:
        await sync.read(sync.live.url, None, **{variable: sync.copy.url})

    assert f"unset {variable}" in refusal.value.next_action
    assert TOKEN not in str(refusal.value)
    assert not sync.copy.requests


async def test_variable_that_agreed_with_the_file_cannot_change_alone(sync: Sync) -> None:
    await sync.read(sync.live.url, NETBOX_URL=sync.live.url)
    with pytest.raises(PlanningError):
        await sync.read(sync.live.url, NETBOX_URL=sync.copy.url)


async def test_variable_may_spell_the_same_address_differently(sync: Sync) -> None:
    await sync.read(sync.live.url)
    assert await sync.read(sync.live.url, NETBOX_URL=f"{sync.live.url}/api/") == "live"


async def test_server_can_move_in_the_file(sync: Sync) -> None:
    await sync.read(sync.live.url)
    assert await sync.read(sync.copy.url, NETBOX_URL=sync.copy.url) == "copy"


async def test_option_names_another_server_on_purpose(sync: Sync) -> None:
    await sync.read(sync.live.url)
    assert await sync.read(sync.live.url, {"url": sync.copy.url}, NETBOX_URL=sync.live.url) == "copy"


@pytest.mark.parametrize("placeholder", [None, "CHANGE ME", "https://netbox.example", "${NETBOX_URL}"])
async def test_variable_replaces_a_placeholder(sync: Sync, placeholder: str | None) -> None:
    assert await sync.read(placeholder, NETBOX_URL=sync.live.url) == "live"
    assert await sync.read(placeholder, NETBOX_URL=sync.live.url) == "live"
