"""Syncs from recorded NetBox and Nautobot servers, and from Infrahub, to the sandbox."""

from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from unittest.mock import AsyncMock

import pytest
from jinja2 import pass_context

from ledger import Application
from ledger.app.admin.doctor import check_installation
from ledger.app.context import Context
from producers.config.transforms import _load_environment
from producers.errors import SourceUnreadableError
from scripts.paths import ROOT
from tests.support.plans.planning import entry, mapped, operations, write_config
from tests.support.servers.rest_source import RECORDINGS, TOKEN, serve_recording
from tests.support.servers.sandbox import RunningSandbox

TAGS = entry("BuiltinTag", "BuiltinTag", ["name"], mapped("name"))


async def assert_converges(app: Application, config: Path, objects: int) -> None:
    plan = await app.plan(config)
    assert (await app.apply(plan.run, expected_checksum=plan.plan_checksum)).applied == objects
    assert not (await app.plan(config)).has_changes


async def check_source(context: Context, config: Path) -> str:
    return [result.status async for result in check_installation(context, config) if result.subject == "Sync"][-1]


@pytest.fixture
def sandbox() -> Iterator[RunningSandbox]:
    with RunningSandbox(ROOT / "examples/data/schema-api.json", token="destination-token") as running:
        yield running


@pytest.fixture
async def context(
    sandbox: RunningSandbox, private_dsns: dict[str, str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> AsyncIterator[Context]:
    monkeypatch.chdir(tmp_path)
    for module in ("database.connections", "store.append"):  # Test clusters run without fsync.
        monkeypatch.setattr(f"ledger.{module}.check_server", AsyncMock())
    for name, value in {
        "APPLY_LEDGER_DSN": private_dsns["writer"],
        "INFRAHUB_ADDRESS": sandbox.url,
        "INFRAHUB_API_TOKEN": sandbox.token,
        "INFRAHUB_DEFAULT_BRANCH": "main",
        "INFRAHUB_SYNC_CACHE_DIR": str(tmp_path / "runs"),
        "XDG_CACHE_HOME": str(tmp_path / "cache"),
        "NETBOX_TOKEN": TOKEN,
        "NAUTOBOT_TOKEN": TOKEN,
    }.items():
        monkeypatch.setenv(name, value)
    async with Context.open() as opened:
        yield opened


@pytest.fixture
def app(context: Context) -> Application:
    return Application(context)


@pytest.mark.long
@pytest.mark.parametrize(("name", "objects"), [("netbox", 35), pytest.param("nautobot", 31, marks=pytest.mark.slow)])
async def test_recording_converges_and_stores_no_token(
    app: Application, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str, objects: int
) -> None:
    with serve_recording(name) as server:
        monkeypatch.setenv(f"{name.upper()}_ADDRESS", server.url)
        # The counts taken before the reads are out of date.
        server.edit_page = lambda page: (
            page.update(count=99) if server.requests[-1].url.params["limit"] == "1" else None
        )
        await assert_converges(app, RECORDINGS / name / "config.yml", objects)
    assert not [path for path in tmp_path.rglob("*") if path.is_file() and TOKEN.encode() in path.read_bytes()]


@pytest.mark.slow
async def test_doctor_reports_a_rejected_token(context: Context, monkeypatch: pytest.MonkeyPatch) -> None:
    with serve_recording("netbox") as server:
        monkeypatch.setenv("NETBOX_ADDRESS", server.url)
        monkeypatch.setenv("NETBOX_TOKEN", "wrong")
        assert await check_source(context, RECORDINGS / "netbox/config.yml") == "failed"


@pytest.mark.slow
async def test_infrahub_source_copies_a_branch(
    app: Application, context: Context, sandbox: RunningSandbox, tmp_path: Path
) -> None:
    sandbox.store.create_branch("staging")
    for name in ("ams", "fra", "lon"):
        site = sandbox.store.create("LocationSite", {"name": name}, branch="staging")
        sandbox.store.create("LocationRack", {"name": "r1", "site": site}, branch="staging")
    racks = entry(
        "LocationRack", "LocationRack", ["site", "name"], mapped("name"), mapped("site", "site", "LocationSite")
    )
    racks["filters"] = [{"field": "site.name", "operation": "==", "value": "fra"}]
    mapping = [entry("LocationSite", "LocationSite", ["name"], mapped("name")), racks]
    source = {"name": "infrahub", "settings": {"branch": "staging", "page_size": 2}}
    config = write_config(tmp_path, {}, mapping, source=source).path
    assert await check_source(context, config) == "warning"  # The report says that a filter leaves out two racks.
    await assert_converges(app, config, 4)


@pytest.mark.slow
@pytest.mark.parametrize(
    "expression",
    [
        "{% for tag in tags %}{{ tag.name }}{% endfor %}",
        "{{ tags | selectattr('name', 'eq', 'core') | map(attribute='name') | first }}",
        "{{ tags | map(attribute='name') | first | with_row }}",
    ],
)
async def test_infrahub_source_reads_peers_in_loops_and_filters(
    app: Application, sandbox: RunningSandbox, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, expression: str
) -> None:
    monkeypatch.setitem(_load_environment().filters, "with_row", pass_context(lambda _row, value: value))
    sandbox.store.create_branch("staging")
    tag = sandbox.store.create("BuiltinTag", {"name": "core"}, branch="staging")
    sandbox.store.create("LocationSite", {"name": "ams", "tags": [tag]}, branch="staging")
    transforms = [{"field": "label", "expression": expression}]
    mapping = [entry("BuiltinTag", "LocationSite", ["name"], mapped("name", "label"), transforms=transforms)]
    source = {"name": "infrahub", "settings": {"branch": "staging"}}
    plan = await app.plan(write_config(tmp_path, {}, mapping, source=source).path)
    assert [operation.identity for operation in operations(plan)] == [{"name": "core"}]


async def test_destination_token_is_not_sent_to_another_infrahub(
    app: Application, sandbox: RunningSandbox, tmp_path: Path
) -> None:
    with serve_recording("netbox") as server:
        loaded = write_config(tmp_path, {}, [TAGS], source={"name": "infrahub", "settings": {"url": server.url}})
        with pytest.raises(SourceUnreadableError, match="Cannot read the source Infrahub"):
            await app.plan(loaded.path)
    assert server.requests
    assert all(sandbox.token not in request.headers.values() for request in server.requests)
