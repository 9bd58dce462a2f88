"""Who changed a row in NetBox or Nautobot, and which runs have a changed mapping."""

import csv
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from copy import deepcopy
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest

from ledger.plan.coverage import describe_source_edits
from ledger.plan.describe import format_name
from ledger.plan.read import load_plan_artifact
from ledger.review.listing import ChangeList
from producers.planner.extract.source import load_source
from producers.planner.result import Plan
from producers.planner.sync import make_plan
from tests.support.harness.cli import CommandLine, make_tags
from tests.support.harness.lab import SCHEMA, Lab
from tests.support.harness.pipeline import open_branch
from tests.support.plans.planning import build_request, entry, mapped, write_config
from tests.support.plans.sandbox_schema import attribute
from tests.support.servers.logged_source import LoggedServer, serve_sites
from tests.support.servers.rest_source import serve_rows
from tests.support.servers.sandbox import RunningSandbox

pytestmark = pytest.mark.slow

BOTH = pytest.mark.parametrize("name", ["netbox", "nautobot"])
DEVICES = "dcim.devices"


@dataclass
class Sync:
    """Syncs devices to hosts. ``host`` has further keys of their entry, and ``note`` is the column of that field."""

    lab: Lab
    server: LoggedServer
    note: str = "serial"
    host: dict[str, Any] = field(default_factory=dict)
    endpoint: str = DEVICES
    more_fields: Sequence[dict[str, Any]] = ()
    more_entries: Sequence[dict[str, Any]] = ()
    fingerprints: dict[str, str] = field(default_factory=dict)

    def find(self, name: str, endpoint: str = DEVICES) -> Any:
        return self.server.read(endpoint, name=name)[0]["id"]

    def edit(self, user: str, device: str = "a", **columns: Any) -> None:
        self.server.user = user
        self.server.update(DEVICES, {"id": self.find(device), **columns})

    def compute_note(self, expression: str) -> None:
        self.note = "result"
        self.host = {"transforms": [{"field": "result", "expression": f"{{{{ {expression} }}}}"}]}

    @contextmanager
    def edit_during_pass(self, user: str, *, is_seen: bool, **columns: Any) -> Iterator[None]:
        """Edit a device just before or just after the next pass reads the rows."""

        def load(*arguments: Any, **options: Any) -> Any:
            if is_seen:
                self.edit(user, **columns)
            side = load_source(*arguments, **options)
            if not is_seen:
                self.edit(user, **columns)
            return side

        with patch("producers.planner.sync.load_source", load):
            yield

    async def read_authors(self, *, use_cache: bool = False, **options: Any) -> dict[str, list[str]]:
        """Apply a plan, and return the fields for which it names each user."""
        plan = await self.plan(use_cache=use_cache, **options)
        await self.apply(plan)
        lines = load_plan_artifact(plan.run_dir).coverage or ()
        return {edit.user: edit.fields for line in lines for edit in line.source_edits}

    async def plan(self, **options: Any) -> Plan:
        fields = mapped("name"), mapped("note", self.note), mapped("mtu"), mapped("place", "site", "LabCampus")
        mapping = [
            entry("LabCampus", "dcim.sites", ["name"], mapped("name")),
            entry("LabHost", self.endpoint, ["name"], *fields, *self.more_fields, **self.host),
            *self.more_entries,
        ]
        source = {"name": self.server.name, "settings": {"url": self.server.url, "token": self.server.token}}
        pipeline = self.lab.pipeline
        loaded = write_config(pipeline.folder, {}, mapping, source=source)
        options |= {"ownership": await self.lab.read_ownership(), "fingerprints": self.fingerprints}
        async with pipeline.open_reader() as reader, pipeline.open_ledger() as ledger:
            find_read_times = partial(ledger.changes.find_read_times, [pipeline.binding_id], loaded.config.name)
            request = replace(build_request(reader, pipeline.root, **options), find_read_times=find_read_times)
            return await make_plan(loaded, request, environ={})

    async def apply(self, plan: Plan | None = None) -> None:
        plan = plan or await self.plan()
        assert await self.lab.apply(plan) == 0
        self.fingerprints = plan.manifest.source_fingerprints or {}

    async def read_statements(self, **options: Any) -> dict[str, str]:
        """Plan, and return what follows "in netbox: " for each written object."""
        statements = {}
        for part in (await self.plan(**options)).parts:
            for line in load_plan_artifact(part.run_dir).coverage or ():
                if line.operation_id:
                    statement = describe_source_edits("x", line.source_edits)
                    statements[format_name(line.identity)] = statement.removeprefix("in x: ")
        return statements


@pytest.fixture(scope="module")
def sandbox() -> Iterator[RunningSandbox]:
    schema: dict[str, Any] = deepcopy(SCHEMA)
    [host] = [node for node in schema["nodes"] if node["name"] == "Host"]
    host["attributes"].append(attribute("state", default_value="active"))
    with RunningSandbox(schema, token="sandbox-token") as running:
        yield running


@pytest.fixture
def name() -> str:
    return "netbox"


@pytest.fixture
def sync(name: str, sandbox: RunningSandbox, tmp_path: Path) -> Iterator[Sync]:
    server = LoggedServer(name)
    [site] = server.create("dcim.sites", [{"name": "ams"}])
    columns = {"site": site, "serial": "1", "mtu": 1, "status": "active", "custom_fields": {"owner": "noc"}}
    server.create(DEVICES, [{"name": device, **columns} for device in "abc"])
    with serve_rows(server):
        yield Sync(Lab(open_branch(sandbox, tmp_path)), server)


@BOTH
async def test_update_names_only_those_who_changed_its_columns_since_the_last_write(sync: Sync) -> None:
    assert set((await sync.read_statements()).values()) == {""}
    await sync.apply()
    sync.edit("earlier", serial="2")
    await sync.apply()
    sync.edit("ada", serial="3")
    sync.edit("bot", status="seen")
    sync.edit("bob", mtu=2)
    sync.edit("eve", "b", mtu=2)

    assert await sync.read_statements() == {"a": "ada; bob", "b": "eve"}


@pytest.mark.rules("G12")
async def test_labelled_password_in_a_message_is_masked(sync: Sync) -> None:
    await sync.apply()
    sync.server.message = "New iLO password: Vx7-made-up for CHG-77"
    sync.edit("ada", serial="2")

    assert await sync.read_statements() == {"a": 'ada, "New iLO password: (sensitive) for CHG-77"'}


@BOTH
async def test_edit_during_a_pass_is_named_once_and_for_its_own_value(sync: Sync) -> None:
    await sync.apply()
    sync.edit("ada", serial="ADA")
    with sync.edit_during_pass("bob", is_seen=False, serial="BOB"):
        assert await sync.read_authors() == {"ada": ["note"]}
    with sync.edit_during_pass("max", is_seen=True, mtu=2):
        assert await sync.read_authors() == {"bob": ["note"], "max": ["mtu"]}
    sync.lab.edit("a", mtu=9)

    [repair] = [line for line in load_plan_artifact((await sync.plan()).run_dir).coverage or () if line.differences]
    assert not repair.source_edits


async def test_cleared_choice_has_its_author_even_if_it_equalled_the_default_and_a_peer_has_changed(sync: Sync) -> None:
    sync.note, sync.more_fields = "status.value", [mapped("state", "status.value")]
    for device in "abc":
        sync.edit("ada", device, status={"value": "active", "label": "Active"})
    await sync.apply()
    sync.edit("ben", status=None, mtu=None)
    sync.server.edit_site("eve", "", sync.find("ams", "dcim.sites"), name="fra")

    assert (await sync.read_authors())["ben"] == ["mtu", "note", "state"]


async def test_row_is_fetched_again_only_if_it_was_edited_after_the_read(sync: Sync) -> None:
    def count_fetches() -> int:
        return sum("id" in request.url.params for request in sync.server.requests)

    await sync.apply()
    sync.edit("ada", serial="ADA")
    assert await sync.read_authors(use_cache=True) == {"ada": ["note"]}
    assert count_fetches() == 1

    sync.server.requests.clear()
    sync.edit("bob", serial="BOB")
    with sync.edit_during_pass("max", is_seen=False, serial="MAX"):
        assert await sync.read_authors(use_cache=True) == {"bob": ["note"]}
    assert count_fetches() == 2


async def test_edit_that_was_taken_back_leaves_neither_its_author_nor_its_value(sync: Sync) -> None:
    await sync.apply()
    sync.edit("eve", serial="pasted-password")
    sync.edit("eve", serial="1")
    sync.lab.edit("a", note="by hand")

    plan = await sync.plan()

    saved = b"".join(path.read_bytes() for path in plan.run_dir.rglob("*.json*"))
    assert (b"by hand" in saved, b'"eve"' in saved, b"pasted-password" in saved) == (True, False, False)


async def test_unused_fallback_of_a_transform_has_no_author(sync: Sync) -> None:
    sync.compute_note("serial or 'U' ~ mtu")
    await sync.apply()
    sync.edit("ada", serial="core")
    sync.edit("max", mtu=30)

    assert await sync.read_authors() == {"ada": ["note"], "max": ["mtu"]}


@BOTH
async def test_links_name_those_whose_peers_are_written(sync: Sync) -> None:
    red, blue, green = sync.server.create("extras.tags", [{"name": name} for name in ("red", "blue", "green")])
    fra, ber = sync.server.create("dcim.sites", [{"name": "fra"}, {"name": "ber"}])
    sync.more_entries = [entry("LabTag", "extras.tags", ["name"], mapped("name"))]
    sync.more_fields = [mapped("tags", "tags", "LabTag")]
    with sync.edit_during_pass("earlier", is_seen=True, tags=[red]):
        await sync.apply()
    sync.edit("eve", site=fra)
    sync.edit("ada", tags=[red, blue])
    sync.edit("bob", tags=[red, blue, green], site=ber)

    assert await sync.read_authors() == {"ada": ["tags"], "bob": ["place", "tags"]}


@BOTH
async def test_field_and_filter_that_look_into_a_former_peer_name_the_only_editor(sync: Sync) -> None:
    [site] = sync.server.create("dcim.sites", [{"name": "fra"}])
    [tag] = sync.server.create("extras.tags", [{"name": "no-sync"}])
    sync.note = "site.name"
    sync.host = {"filters": [{"field": "tags.name", "operation": "not contains", "value": "no-sync"}]}
    sync.edit("earlier", "b", tags=[tag])
    await sync.apply()
    sync.edit("ada", site=site)
    sync.edit("bob", "b", tags=[])

    assert await sync.read_authors() == {"ada": ["note", "place"], "bob": []}


@BOTH
async def test_creator_is_not_named_for_a_value_that_somebody_has_replaced(sync: Sync) -> None:
    await sync.apply()
    sync.server.user = "ada"
    sync.server.create(DEVICES, [{"name": "d", "serial": "1", "mtu": 1, "site": None}])
    sync.edit("bob", "d", serial="2")

    assert await sync.read_authors() == {"ada": ["mtu", "name", "place"], "bob": ["note"]}


@pytest.mark.parametrize("is_on_server", [False, True])
async def test_delete_names_only_the_edit_by_which_a_row_left_its_filter(sync: Sync, is_on_server: bool) -> None:
    if is_on_server:
        sync.endpoint = "dcim/devices/?status=active"
    else:
        sync.host = {"filters": [{"field": "status", "operation": "==", "value": "active"}]}
    await sync.apply()
    sync.edit("ada", status="offline")
    sync.edit("bob", status="retired", name="old-a")

    assert await sync.read_statements(prune=True) == {"a": "ada"}


@BOTH
async def test_unlink_has_the_author_of_its_delete_unless_somebody_made_it_before(sync: Sync) -> None:
    [site] = sync.server.create("dcim.sites", [{"name": "fra"}])
    for device in "abc":
        sync.edit("earlier", device, site=site)
    await sync.apply()
    sync.edit("bob", site=None)
    sync.server.user = "ada"
    sync.server.delete("dcim.sites", {"id": site})
    sync.edit("bot", "c", status="seen")

    assert await sync.read_statements(prune=True) == {"fra": "ada", "a": "bob", "b": "ada", "c": "ada"}


async def test_edit_between_a_read_and_its_write_belongs_to_the_next_write(sync: Sync) -> None:
    await sync.apply()
    sync.edit("ada", serial="2")
    waiting = await sync.plan()
    sync.edit("bob", serial="3")
    await sync.apply(waiting)

    assert await sync.read_statements() == {"a": "bob"}


async def test_plan_has_the_five_latest_edits_with_and_without_a_cache(sync: Sync) -> None:
    sync.compute_note("custom_fields.values() | select | join")
    await sync.apply()
    for number in range(7):
        sync.edit(f"u{number}", custom_fields={"owner": "noc"} | {f"f{index}": "x" for index in range(number + 1)})

    assert await sync.read_statements() == {"a": "u2; u3; u4; u5; u6"}
    assert (await sync.plan()).plan_checksum == (await sync.plan(use_cache=False)).plan_checksum


@BOTH
async def test_rows_that_come_and_go_name_their_cause(sync: Sync) -> None:
    sync.host = {"filters": [{"field": "status", "operation": "==", "value": "active"}]}
    sync.edit("earlier", "c", status="planned")
    await sync.apply()
    sync.edit("bystander", serial="2")
    sync.server.user = "ada"
    sync.server.delete(DEVICES, {"id": sync.find("a")})
    sync.server.create(DEVICES, [{"name": "d", "status": "active"}])
    sync.edit("bob", "b", status="offline")
    sync.edit("eve", "c", status="active")

    assert await sync.read_statements(prune=True) == {"a": "ada", "b": "bob", "c": "eve", "d": "ada"}


async def test_repair_of_a_manual_edit_is_not_blamed_on_the_source(sync: Sync) -> None:
    await sync.apply()
    sync.edit("ada", serial="2")
    sync.edit("ada", "b", serial="2")
    await sync.apply()
    sync.lab.edit("a", note="by hand")
    sync.lab.pipeline.sandbox.store.delete(sync.lab.find("b").id, branch=sync.lab.pipeline.branch)

    assert await sync.read_statements() == {"a": "", "b": ""}


@pytest.mark.parametrize(
    ("name", "expression"), [("nautobot", "custom_fields.owner"), ("netbox", "custom_fields.get('owner')")]
)
async def test_columns_are_followed_through_transforms(sync: Sync, expression: str) -> None:
    transforms = [{"field": "raw", "expression": f"{{{{ {expression} }}}}"}]
    transforms.append({"field": "serial", "expression": "{{ raw | upper }}"})
    sync.host = {"transforms": transforms}
    await sync.apply()
    sync.edit("ada", custom_fields={"owner": "lab"})
    sync.edit("bot", custom_fields={"owner": "lab", "seen": 1}, serial="replaced by the transform")

    assert await sync.read_statements() == {"a": "ada"}


@BOTH
async def test_renamed_peer_is_not_blamed_on_the_next_editor_of_the_row(sync: Sync) -> None:
    sync.note = "site.name"
    await sync.apply()
    sync.server.user = "ada"
    sync.server.update("dcim.sites", {"id": sync.find("ams", "dcim.sites"), "name": "ber"})
    sync.edit("bot", status="seen")

    assert await sync.read_statements() == {"ber": "ada", "a": "", "b": "", "c": ""}


@pytest.mark.parametrize("renamed", ["ams", "ams2"])
async def test_move_to_another_peer_is_not_blamed_for_what_a_rename_may_explain(sync: Sync, renamed: str) -> None:
    [site] = sync.server.create("dcim.sites", [{"name": "ams2" if renamed == "ams2" else "ber2"}])
    sync.compute_note("site.name[:3]")
    await sync.apply()
    sync.edit("ada", site=site)
    sync.server.user = "bob"
    sync.server.update("dcim.sites", {"id": sync.find(renamed, "dcim.sites"), "name": "ber"})

    assert await sync.read_authors() == {"ada": ["place"], "bob": ["name"]}


async def test_move_to_another_peer_is_not_blamed_for_a_changed_mapping(sync: Sync) -> None:
    [site] = sync.server.create("dcim.sites", [{"name": "ams2"}])
    sync.compute_note("site.name[:3]")
    first = await sync.plan()
    await sync.apply(first)
    sync.edit("ada", site=site)
    sync.compute_note("site.name[:3] | upper")

    assert await sync.read_authors(mapping_version=first.manifest.mapping_version) == {"ada": ["place"]}


async def test_item_of_a_list_has_the_edits_of_its_row(sync: Sync) -> None:
    sync.more_entries = [entry("LabTag", DEVICES, ["name"], mapped("name", "value"), for_each="labels")]
    sync.edit("earlier", labels=["red"])
    await sync.apply()
    sync.edit("ada", "b", labels=["blue"])

    assert await sync.read_statements() == {"blue": "ada"}


@pytest.mark.parametrize("name", ["nautobot"])
async def test_nautobot_entry_without_a_predecessor_names_nobody(sync: Sync) -> None:
    await sync.apply()
    sync.server.log.clear()
    sync.edit("ada", serial="2")

    assert await sync.read_statements() == {"a": ""}


@pytest.mark.parametrize("fault", ["forbidden", "malformed"])
async def test_unusable_log_gives_a_plan_without_authors(sync: Sync, fault: str) -> None:
    await sync.apply()
    sync.edit("ada", serial="2")
    sync.server.may_view_log = fault != "forbidden"
    sync.server.log[-1]["postchange_data"] = "text"

    assert await sync.read_statements() == {"a": ""}


@pytest.mark.parametrize(
    ("state", "cause"),
    [({"may_view_log": False}, "the token needs to view object changes"), ({"max_request_line": 200}, "HTTP 400")],
)
async def test_sync_warns_why_authors_cannot_be_read(sync: Sync, state: dict[str, Any], cause: str) -> None:
    await sync.apply()
    sync.edit("ada", serial="2")
    vars(sync.server).update(state)

    warnings = (await sync.plan()).warnings

    [warning] = [text for text in warnings if "may lack their author and ticket" in text]
    assert cause in warning


@pytest.mark.long
async def test_edit_of_more_rows_than_fit_into_one_request_keeps_its_author_and_ticket(sync: Sync) -> None:
    sync.server.max_page_size = 100
    names = [f"bulk-{number}" for number in range(192)]
    site = sync.find("ams", "dcim.sites")
    ids = [
        sync.server.insert_unlogged(DEVICES, {"name": name, "site": site, "serial": "1", "mtu": 1}) for name in names
    ]
    await sync.apply()
    sync.server.user, sync.server.message = "ben", "CHG-7"
    sync.server.update(DEVICES, *({"id": row_id, "serial": "2"} for row_id in ids))

    assert await sync.read_statements() == dict.fromkeys(names, 'ben, "CHG-7"')


async def test_hostile_message_is_escaped_and_shortened(sync: Sync) -> None:
    await sync.apply()
    sync.server.message = "\x00\x1b[2J" + "x" * 1000
    sync.edit("ada", serial="2")

    statement = (await sync.read_statements())["a"]
    assert statement.startswith(r'ada, "\\u0000\\u001b[2Jx')
    assert statement.endswith('(1,005 characters)"')


async def test_bulk_edit_is_read_in_batches_and_found_by_its_ticket(sync: Sync) -> None:
    sync.server.max_page_size = 2
    await sync.apply()
    sync.server.message = "CHG-77"
    for device in "abc":
        sync.edit("ada", device, serial="2")
    sync.server.requests.clear()

    artifact = load_plan_artifact((await sync.plan()).run_dir)

    queries = [request.url.params for request in sync.server.requests]
    assert [query["offset"] for query in queries if "changed_object_id" in query] == ["0", "2"]
    assert len(ChangeList(artifact.operations, artifact.coverage or ()).filter("chg-77", None, None)) == 3


# From the plan to the auditor


@pytest.mark.long
def test_authors_stay_with_a_waiting_change_and_reach_the_report(cli: CommandLine) -> None:
    with serve_sites(cli.folder) as server:
        cli.sync()
        cli.declare('require_approval = "always"')
        token = cli.read(0, "token", "create", cli.branch, "--role", "approver")["token"]
        server.edit_site("ada", "CHG-77", 1, description="new")
        server.edit_site("bob", "CHG-78", 1, facility="F1")
        server.edit_site("eve", "", 2, description="first")
        first = cli.sync(code=7)["run"]["run_id"]
        assert 'in netbox: ada, "CHG-77"; bob, "CHG-78"' in cli.expect(0, "show", first)

        server.log.clear()  # The entries expire, which does not make it another request.
        assert cli.sync(code=7)["run"]["run_id"] == first
        server.edit_site("eve", "", 2, description="second")  # This does.
        second = cli.sync(code=7)["run"]["run_id"]
        assert second != first
        cli.expect(0, "approve", second, "--reason", "CAB-1", APPLY_LEDGER_APPROVER_TOKEN=token)

    branch = ("--branch", cli.branch)
    assert '(in netbox: ada, "CHG-77"; bob, "CHG-78")' in cli.expect(0, "history", "ams", *branch)
    blame = cli.expect(0, "blame", "ams", *branch)
    assert ('"new" (in netbox: ada, "CHG-77")' in blame, '"F1" (in netbox: bob, "CHG-78")' in blame) == (True, True)
    rows = csv.DictReader(cli.run("history", "ams", *branch, "--output", "csv").stdout.splitlines())
    updates = {row["field"]: (row["source_edited_by"], row["source_message"]) for row in rows if row["old"]}
    assert updates == {"description": ("ada", '"CHG-77"'), "facility": ("bob", '"CHG-78"')}
    report = cli.expect(0, "history", *branch, "--output", "html")
    assert ("ada, &#34;CHG-77&#34;" in report, "bob, &#34;CHG-78&#34;" in report) == (True, True)

    def list_fields(*options: str) -> list[str]:
        result = cli.run("history", *branch, *options, "--output", "csv")
        assert result.returncode == 0
        return [row["field"] for row in csv.DictReader(result.stdout.splitlines())]

    assert list_fields("--actor", "bob") == ["facility"]
    assert list_fields("--actor", "bob", "--reason", "CAB-1") == ["facility"]
    assert list_fields("--actor", "bob", "--reason", "CHG-77") == []
    assert "F1" in cli.expect(0, "history", "ams", *branch, "--actor", "bob")
    assert "F1" not in cli.expect(0, "history", "ams", *branch, "--actor", "bob", "--reason", "CHG-77")
    assert "did you mean bob?" in cli.run("history", *branch, "--actor", "bobb").stderr


@pytest.mark.long
def test_replaced_request_drops_an_author_whose_edit_was_taken_back(cli: CommandLine) -> None:
    with serve_sites(cli.folder) as server:
        cli.sync()
        cli.declare('require_approval = "always"')
        server.edit_site("ada", "CHG-77", 1, description="new")
        server.edit_site("eve", "", 2, description="first")
        cli.sync(code=7)
        server.edit_site("ada", "CHG-77", 1, description="old")
        server.edit_site("bob", "CHG-78", 1, description="new")
        server.edit_site("eve", "", 2, description="second")
        review = cli.expect(0, "show", cli.sync(code=7)["run"]["run_id"])

    assert ("CHG-77" in review, "CHG-78" in review) == (False, True)


@pytest.mark.long
def test_revert_has_no_authors_and_hides_none(cli: CommandLine) -> None:
    with serve_sites(cli.folder) as server:
        cli.sync()
        server.edit_site("ada", "CHG-77", 1, description="new")
        run_id = cli.sync()["run"]["run_id"]
        server.edit_site("bob", "CHG-78", 1, facility="F1")
        assert cli.apply(cli.read(0, "revert", run_id)).returncode == 0
        cli.expect(0, "approve", cli.sync(code=7)["held_run"]["run_id"], "--reason", "It was right.", "--yes")

    [history] = cli.read(0, "history", "ams", "--branch", cli.branch)
    users = [[edit["user"] for edit in item["source_edits"]] for item in history["entries"]]
    assert users == [["ada", "bob"], [], ["ada"], []]


def add_transform(folder: Path) -> None:
    with (folder / "config.yml").open("a") as file:
        file.write('    transforms: [{field: description, expression: "{{ description | upper }}"}]\n')


def list_marks(cli: CommandLine, name: str) -> list[bool]:
    """Return whether each write of an object is marked, oldest first."""
    [history] = cli.read(0, "history", name, "--branch", cli.branch)
    return [item["is_mapping_changed"] for item in reversed(history["entries"])]


@pytest.mark.long
def test_only_the_run_with_a_changed_mapping_is_marked(cli: CommandLine) -> None:
    cli.source(*make_tags("a"))
    cli.sync()
    add_transform(cli.folder)
    cli.sync()
    (cli.folder / "dated").mkdir()
    (cli.folder / "dated/tags.jsonl").write_text('{"name": "a", "description": "new"}')
    cli.sync("--source-setting", "directory=dated")

    assert list_marks(cli, "a") == [False, True, False]
    for output in ("table", "html"):
        assert cli.expect(0, "history", "--branch", cli.branch, "--output", output).count("Mapping changed") == 1


@pytest.mark.long
def test_waiting_rewrite_keeps_its_mark_after_another_run(cli: CommandLine) -> None:
    def sync_rewrite(description: str) -> str:
        cli.source(*make_tags("a", description))
        add_transform(cli.folder)
        with (cli.folder / "config.yml").open("a") as file:
            file.write("  - {name: LocationSite, mapping: sites, fields: [{name: name, mapping: name}]}\n")
        (cli.folder / "data/sites.jsonl").write_text('{"name": "ams"}')
        result = cli.sync(code=7)
        return str((result.get("held_run") or result["run"])["run_id"])

    cli.source(*make_tags("a"))
    cli.sync()
    cli.declare('require_approval = { kinds = ["BuiltinTag"] }')
    token = cli.read(0, "token", "create", cli.branch, "--role", "approver")["token"]
    sync_rewrite("old")  # The site is created at once.
    replacement = sync_rewrite("new")
    cli.expect(0, "approve", replacement, "--reason", "CAB-1", APPLY_LEDGER_APPROVER_TOKEN=token)

    assert list_marks(cli, "a") == [False, True]
