"""Incremental reads of NetBox and Nautobot: what they fetch, and when they give way to a full read."""

import asyncio
import gzip
import json
import tempfile
from collections.abc import Callable, Iterator
from contextlib import closing
from datetime import timedelta
from pathlib import Path
from random import Random
from typing import Any

import httpx
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from ledger.app.lookup import read_plan_origin
from producers.errors import SourceUnreadableError
from producers.planner.extract.cache import CACHE_FILE
from producers.sources import open_source
from tests.support.harness.lab import Lab
from tests.support.harness.pipeline import Pipeline
from tests.support.harness.source_edits import SCHEMA, SourceEdits
from tests.support.plans.planning import CLOCK, operations
from tests.support.servers.logged_source import LoggedServer, build_permission
from tests.support.servers.rest_source import TOKEN, serve_rows
from tests.support.servers.sandbox import RunningSandbox

BOTH = pytest.mark.parametrize("name", ["netbox", "nautobot"])
PORTS = {"dcim.interfaces": "name, description, device.name"}
GAP = "full (the change log has a gap or a backdated entry)"
VIEW_PERMISSIONS = build_permission("users.objectpermission")
PORTS_OF_ONE_SITE = build_permission("dcim.interface", {"device__site_id": 2})


@pytest.fixture(scope="module")
def sandbox() -> Iterator[RunningSandbox]:
    with RunningSandbox(SCHEMA, token="sandbox-token") as running:
        yield running


@pytest.fixture
def name() -> str:
    return "netbox"


@pytest.fixture
def server(name: str) -> Iterator[LoggedServer]:
    state = LoggedServer(name)
    with serve_rows(state):
        yield state


@pytest.fixture
def source(server: LoggedServer, sandbox: RunningSandbox, tmp_path: Path) -> SourceEdits:
    edits = SourceEdits(server, Pipeline(tmp_path, sandbox, "main"), Random(0))
    edits.views = dict(PORTS)
    return edits


def commit_late(source: SourceEdits, server: LoggedServer, age: timedelta = timedelta(seconds=5)) -> None:
    """Edit an interface in a transaction that began before the newest entry."""
    server.now -= age
    source.edit_interface()
    server.now += age


def read_revision(server: LoggedServer, endpoint: str = "dcim.interfaces") -> str | None:
    options = {"url": server.url, "token": TOKEN}
    source: Any = open_source(server.name, settings=options, base_directory=Path())
    with closing(source):
        revision: str | None = source.read_revision([endpoint])
    return revision


@pytest.mark.long
@pytest.mark.slow
@BOTH
@settings(max_examples=8, deadline=None)
@given(random=st.randoms(use_true_random=True), data=st.data())
def test_plans_agree_after_random_edits(sandbox: RunningSandbox, name: str, random: Random, data: Any) -> None:
    server = LoggedServer(name)
    server.permissions = [VIEW_PERMISSIONS]
    with serve_rows(server), tempfile.TemporaryDirectory() as folder:
        source = SourceEdits(server, Pipeline(Path(folder), sandbox, "main"), random)
        edits = {edit.__name__: edit for edit in [*source.list_edits(), source.add_custom_field]}
        rounds = data.draw(st.lists(st.lists(st.sampled_from(sorted(edits)), max_size=4), min_size=2, max_size=3))
        asyncio.run(source.plan())
        for chosen in rounds:
            for edit in chosen:
                edits[edit]()
            run = asyncio.run(source.assert_plans_agree())
            assert run.source_read == ("full" if "add_custom_field" in chosen else "incremental")


@pytest.mark.long
@pytest.mark.slow
@BOTH
async def test_plans_agree_after_each_edit(server: LoggedServer, sandbox: RunningSandbox, tmp_path: Path) -> None:
    source = SourceEdits(server, Pipeline(tmp_path, sandbox, "main"), Random(1))
    await source.plan()
    for edit in source.list_edits():
        edit()
        assert (await source.assert_plans_agree()).source_read == "incremental"


@pytest.mark.rules("C6")
@BOTH
async def test_plan_says_which_read_was_made(source: SourceEdits, server: LoggedServer) -> None:
    assert (await source.plan()).source_read_detail == "full (no cache yet)"
    source.edit_interface()

    run = await source.plan()

    header = read_plan_origin(run.run_dir).format_header(verbose=True)
    assert header["source read"] == "incremental (1 of 9 rows fetched)"
    assert json.loads((run.run_dir / "cursors.json").read_bytes())["A"] == {"LabView0": server.log[-1]["time"]}
    assert (await source.plan(full_extract=True)).source_read_detail == "full (requested)"


@BOTH
async def test_rows_are_read_in_full_if_a_request_for_their_ids_is_too_large(
    source: SourceEdits, server: LoggedServer, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("producers.sources.http._compute_wait", lambda _: 0)
    await source.plan()
    source.edit_interface()
    respond = server.respond
    refusal = httpx.Response(414) if server.name == "netbox" else None
    monkeypatch.setattr(server, "respond", lambda request: refusal if "id" in request.url.params else respond(request))

    run = await source.assert_plans_agree()

    assert "all of dcim.interfaces, because a request for rows by their ids failed" in run.source_read_detail


async def test_netbox_4_2_is_read_incrementally(source: SourceEdits, server: LoggedServer) -> None:
    server.version = "4.2"
    await source.plan()
    assert (await source.plan()).source_read == "incremental"


@pytest.mark.parametrize("endpoint", ["dcim.interfaces", "dcim.interfaces?type=1000base-t"])
async def test_requests_for_one_edit_do_not_depend_on_the_inventory(
    source: SourceEdits, server: LoggedServer, endpoint: str
) -> None:
    source.views = {endpoint: "name, description, device.name", "dcim.devices?tenant_id=1": "name, site.name"}
    server.permissions = [VIEW_PERMISSIONS]
    requests = []
    for added in (0, 60):  # Three pages of rows, and of entries.
        for _ in range(added):
            source.add_interface()
        await source.plan()
        source.edit_interface()
        server.requests.clear()
        await source.plan()
        requests.append(len(server.requests))

    assert requests == [9, 9]  # Five for the log, the permissions, one count for each endpoint, and the row.


async def list_requested_endpoints(source: SourceEdits, server: LoggedServer) -> set[str]:
    """Plan, and return the last part of each path that was requested, except for the log and the permissions."""
    server.requests.clear()
    await source.plan()
    return {request.url.path.split("/")[-2] for request in server.requests} - {"object-changes", "permissions"}


async def test_netbox_is_asked_only_about_endpoints_that_a_change_can_affect(
    source: SourceEdits, server: LoggedServer
) -> None:
    source.views |= {"dcim.cables": "label", "dcim.devices": "name", "dcim.power-ports": "allocated_draw"}
    await source.plan()
    source.edit_interface()

    assert await list_requested_endpoints(source, server) == {"interfaces", "cables"}
    assert await list_requested_endpoints(source, server) == set()


@pytest.mark.parametrize(
    ("name", "endpoint", "params"),
    [
        ("nautobot", "dcim.devices", {}),
        ("netbox", "dcim.devices?cf_managed=true", {}),
        ("netbox", "dcim.devices", {"tenant_id": "1"}),
    ],
)
async def test_nautobot_and_filtered_endpoints_are_counted_without_a_change(
    source: SourceEdits, server: LoggedServer, endpoint: str, params: dict[str, str]
) -> None:
    source.views = {endpoint: "name"}
    source.settings["params"] = params
    await source.plan()

    assert await list_requested_endpoints(source, server) == {"devices"}


@pytest.mark.parametrize(
    ("permissions", "counted"),
    [
        pytest.param([VIEW_PERMISSIONS], set(), id="no constraints"),
        pytest.param([VIEW_PERMISSIONS, PORTS_OF_ONE_SITE], {"interfaces"}, id="constrained"),
        pytest.param([VIEW_PERMISSIONS, PORTS_OF_ONE_SITE | {"actions": ["change"]}], set(), id="not for viewing"),
        pytest.param(None, {"interfaces", "cables"}, id="forbidden"),
        pytest.param([], {"interfaces", "cables"}, id="all may be hidden"),
        pytest.param([VIEW_PERMISSIONS | {"constraints": {"id": 1}}], {"interfaces", "cables"}, id="some are hidden"),
        pytest.param([VIEW_PERMISSIONS] * 21, {"interfaces", "cables"}, id="several pages"),
        pytest.param([VIEW_PERMISSIONS, {"enabled": "?"}], {"interfaces", "cables"}, id="unknown format"),
    ],
)
async def test_other_types_are_counted_only_if_they_may_have_a_constraint(
    source: SourceEdits, server: LoggedServer, permissions: Any, counted: set[str]
) -> None:
    server.permissions = permissions
    source.views |= {"dcim.cables": "label", "dcim.sites": "name"}
    await source.plan()
    server.update("dcim.sites", {"id": 1, "name": "renamed"})

    assert await list_requested_endpoints(source, server) == {"sites", *counted}


@pytest.mark.parametrize("permissions", [[VIEW_PERMISSIONS], None])
async def test_removed_constraint_reveals_rows_without_a_log_entry(
    source: SourceEdits, server: LoggedServer, permissions: Any
) -> None:
    server.permissions = [VIEW_PERMISSIONS, PORTS_OF_ONE_SITE]
    server.constraints["dcim.interfaces"] = {"site_id": 2}
    assert len(operations(await source.plan())) < 9
    revision = read_revision(server)
    server.permissions = permissions
    server.constraints.clear()

    assert read_revision(server) != revision
    assert len(operations(await source.plan())) == 9
    assert await list_requested_endpoints(source, server) == set()


@pytest.mark.parametrize("permissions", [[VIEW_PERMISSIONS, PORTS_OF_ONE_SITE], None])
@pytest.mark.parametrize("moved", ["dcim.devices", "dcim.racks"])
async def test_rows_that_move_into_the_view_of_the_token_are_found(
    source: SourceEdits, server: LoggedServer, moved: str, permissions: Any
) -> None:
    server.permissions = permissions
    server.constraints["dcim.interfaces"] = {"site_id": 2}
    before = len(operations(await source.plan()))
    server.update(moved, {"id": 1, "site": 2})

    assert len(operations(await source.plan())) == before + 3


async def test_renamed_peer_of_an_unmapped_endpoint_refreshes_only_its_rows(
    source: SourceEdits, server: LoggedServer
) -> None:
    await source.plan()
    server.update("dcim.devices", {"id": 1, "name": "renamed"})

    assert (await source.assert_plans_agree()).source_read_detail == "incremental (3 of 9 rows fetched)"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "endpoint", "facts", "edit", "reason"),
    [
        ("netbox", "dcim.devices", "interface_count", "add_interface", "interface_count depends on other objects"),
        ("netbox", "dcim.interfaces", "cable and cable.label", "connect", "cable depends on other objects"),
        ("netbox", "dcim.interfaces?site_id=1", "name", "swap_sites", "a filter depends on other objects"),
        ("nautobot", "dcim.interfaces", "name", "add_device", "the number of rows does not match the change log"),
        ("netbox", "plugins.bgp.sessions", "name", "edit_interface", "the change log does not cover these endpoints"),
    ],
)
async def test_endpoint_is_read_in_full_if_its_entries_do_not_suffice(
    source: SourceEdits, endpoint: str, facts: str, edit: str, reason: str
) -> None:
    source.views = {endpoint: facts}
    await source.plan()
    getattr(source, edit)()

    run = await source.assert_plans_agree()

    assert f"all of {endpoint}, because {reason})" in str(run.source_read_detail)


_ADDRESS = {"url": "https://source.example/api/ipam/ip-addresses/1/", "parent": None}


@pytest.mark.parametrize(
    ("endpoint", "columns", "changed", "is_read_in_full"),
    [
        ("ipam.ip-addresses", {"parent": None}, "ipam.prefix", True),
        ("dcim.modules", {"address": _ADDRESS, "parent": None}, "ipam.prefix", True),
        ("dcim.modules", {"parent": None}, "ipam.prefix", False),
        ("dcim.front-ports", {"rear_ports": []}, "dcim.rearport", True),
        ("dcim.front-ports", {"rear_ports": []}, "dcim.portmapping", True),
        ("dcim.front-ports", {"rear_ports": []}, "dcim.frontport", False),
        ("dcim.rear-ports", {"front_ports": []}, "dcim.frontport", True),
        ("dcim.rear-ports", {"front_ports": []}, "dcim.rearport", False),
    ],
)
async def test_derived_field_needs_a_full_read_only_if_the_change_can_alter_it(
    source: SourceEdits, server: LoggedServer, endpoint: str, columns: Any, changed: str, is_read_in_full: bool
) -> None:
    server.create(endpoint, [columns])
    source.views = {endpoint: ", ".join(columns)}
    await source.plan()
    server.add_entry(changed, 99)

    run = await source.plan()

    fetched = 1 if is_read_in_full else 0
    assert str(run.source_read_detail).startswith(f"incremental ({fetched} of 1 rows fetched")


def prune_past_the_cursor(source: SourceEdits, server: LoggedServer) -> None:
    source.edit_interface()
    server.log.clear()
    source.retag()


def replace_token(source: SourceEdits, server: LoggedServer) -> None:
    source.settings["token"] = server.token = "another-token"


def refuse_log(_: SourceEdits, server: LoggedServer) -> None:
    server.may_view_log = False


@pytest.mark.slow
@pytest.mark.parametrize(
    ("event", "expected"),
    [
        pytest.param(commit_late, GAP, id="late"),
        pytest.param(lambda source, server: commit_late(source, server, timedelta(days=2)), GAP, id="backdated"),
        (prune_past_the_cursor, GAP),
        (lambda source, _: source.add_custom_field(), "full (a change of extras.customfield may affect any row)"),
        (lambda _, server: server.add_entry("bgp.sessions", 1), "full (a change of bgp.session may affect any row)"),
        (lambda _, server: server.log[-1].pop("changed_object_id"), "full (the change log has an unknown format)"),
        (lambda _, server: server.log.clear(), "full (the change log is empty)"),
        (refuse_log, "full (the change log cannot be read; the token needs to view object changes)"),
        (replace_token, "full (the configuration or the credentials have changed)"),
        (lambda source, _: source.views.update({"dcim.interfaces": "tags"}), "full (the configuration or the"),
        (lambda _, server: setattr(server, "version", "4.8"), "full (the server's version has changed)"),
    ],
)
async def test_read_is_full_if_the_log_or_the_cache_cannot_be_trusted(
    source: SourceEdits, server: LoggedServer, event: Callable[[SourceEdits, LoggedServer], object], expected: str
) -> None:
    await source.plan()
    event(source, server)

    assert str((await source.plan()).source_read_detail).startswith(expected)


@pytest.mark.slow
@pytest.mark.rules("C37")
async def test_delete_is_never_planned_from_cached_rows(server: LoggedServer, tmp_path: Path) -> None:
    with RunningSandbox(SCHEMA, token="sandbox-token") as sandbox:
        lab = Lab(Pipeline(tmp_path, sandbox, "main"))
        source = SourceEdits(server, lab.pipeline, Random(0))
        source.views = dict(PORTS)
        first = await source.plan(ownership=await lab.read_ownership())
        await lab.apply(first)
        source.delete_device()
        (first.run_dir.parent / CACHE_FILE).unlink()  # The destination is then read in full anyway.

        run = await source.plan(ownership=await lab.read_ownership(), prune=True)

    assert (run.deletes_count, run.source_read_detail) == (1, "full (the plan deletes objects)")


async def test_source_cache_expires_by_its_own_age(source: SourceEdits) -> None:
    first = await source.plan()
    path = first.run_dir.parent / "source-cache.json.gz"
    cache = json.loads(gzip.decompress(path.read_bytes()))

    read_at = CLOCK() - timedelta(hours=23)
    cache["full_read_at"] = read_at.isoformat()
    path.write_bytes(gzip.compress(json.dumps(cache).encode()))
    assert (await source.plan()).full_read_due_at == read_at + timedelta(days=1)

    cache["full_read_at"] = (CLOCK() - timedelta(hours=24)).isoformat()
    path.write_bytes(gzip.compress(json.dumps(cache).encode()))
    assert (await source.plan()).source_read_detail == "full (periodic)"


async def test_removal_of_old_entries_is_no_gap(source: SourceEdits, server: LoggedServer) -> None:
    server.now += timedelta(days=90)
    source.edit_interface()
    await source.plan()
    del server.log[:-1]

    assert (await source.plan()).source_read_detail == "incremental (0 of 9 rows fetched)"


async def test_removal_of_old_entries_does_not_hide_a_late_one(source: SourceEdits, server: LoggedServer) -> None:
    server.now += timedelta(days=90)
    source.edit_interface()
    await source.plan()
    del server.log[0]
    commit_late(source, server)

    assert (await source.plan()).source_read_detail == GAP


@pytest.mark.slow
async def test_failed_read_loses_no_change(source: SourceEdits, server: LoggedServer) -> None:
    source.views["dcim.devices"] = "name"
    await source.plan()
    server.update("dcim.devices", {"id": 1, "name": "renamed"})

    def fail_after_interfaces(_: object) -> None:
        if "id" in server.requests[-1].url.params:
            server.responses.append(httpx.Response(403))

    server.edit_page = fail_after_interfaces
    with pytest.raises(SourceUnreadableError):
        await source.plan()
    server.edit_page = lambda _: None

    assert (await source.assert_plans_agree()).source_read_detail == "incremental (4 of 12 rows fetched)"


async def test_edit_during_a_read_is_fetched_by_the_next(source: SourceEdits, server: LoggedServer) -> None:
    def edit_after_rows(page: dict[str, Any]) -> None:
        if "description" in page["results"][0]:
            server.update("dcim.interfaces", {"id": 1, "description": "meanwhile"})

    server.edit_page = edit_after_rows
    await source.plan()
    server.edit_page = lambda _: None

    assert "meanwhile" in str(operations(await source.plan()))


@pytest.mark.rules("G12")
@pytest.mark.parametrize("name", ["nautobot"])
async def test_cache_holds_neither_credentials_nor_unmapped_fields(source: SourceEdits, server: LoggedServer) -> None:
    device, port = server.read("dcim.devices")[0], server.read("dcim.interfaces")[0]
    server.update("dcim.devices", {"id": device["id"], "local_config_context_data": {"snmp": "hunter2"}})
    server.update("dcim.interfaces", {"id": port["id"], "auth_psk": "hunter2"})

    run = await source.plan()

    content = gzip.decompress((run.run_dir.parent / "source-cache.json.gz").read_bytes()).decode()
    assert device["name"] in content
    assert TOKEN not in content
    assert "hunter2" not in content


@pytest.mark.rules("G12")
@BOTH
async def test_cache_has_a_custom_field_only_while_it_is_read(source: SourceEdits, server: LoggedServer) -> None:
    device = server.read("dcim.devices")[0]
    server.update("dcim.devices", {"id": device["id"], "custom_fields": {"cost_center": "CC-7", "login": "hunter2"}})

    for name, read, unread in [("cost_center", "CC-7", "hunter2"), ("login", "hunter2", "CC-7")]:
        source.views["dcim.devices"] = f"custom_fields.get('{name}')"
        run = await source.plan()

        content = gzip.decompress((run.run_dir.parent / "source-cache.json.gz").read_bytes()).decode()
        assert read in str(operations(run))
        assert (read in content, unread in content) == (True, False)


async def test_cache_that_has_all_custom_fields_is_replaced(source: SourceEdits) -> None:
    path = (await source.plan()).run_dir.parent / "source-cache.json.gz"
    cache = json.loads(gzip.decompress(path.read_bytes()))
    del cache["fingerprints"]["custom fields"]  # As in version 0.8.0.
    path.write_bytes(gzip.compress(json.dumps(cache).encode()))

    assert (await source.plan()).source_read == "full"


async def test_filters_of_the_settings_are_not_sent_to_the_log(source: SourceEdits) -> None:
    source.settings["params"] = {"type": "1000base-t"}
    await source.plan()
    source.edit_interface()

    assert (await source.plan()).source_read_detail == "incremental (1 of 6 rows fetched)"


@BOTH
def test_revision_takes_one_request_and_moves_with_a_late_entry(source: SourceEdits, server: LoggedServer) -> None:
    before = read_revision(server)
    assert len(server.requests) == 1
    assert read_revision(server) == before

    commit_late(source, server)

    assert read_revision(server) not in (before, None)


@pytest.mark.usefixtures("source")
@pytest.mark.parametrize("name", ["nautobot"])
def test_there_is_no_revision_without_a_complete_log(server: LoggedServer) -> None:
    assert read_revision(server, "ipam.ip-address-to-interface") is None
    server.version = "2.4"
    assert read_revision(server) is None
    server.version, server.may_view_log = "3.2", False
    assert read_revision(server) is None
