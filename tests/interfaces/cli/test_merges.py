"""What the ledger knows follows the data through branches and their merges."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from scripts.servers.sandbox.store.store import SandboxStore
from tests.support.harness.cli import PLAN, SCHEMA, SYNC, TOKEN, CommandLine, make_tags, reviewed
from tests.support.plans.sandbox_schema import attribute, kind
from tests.support.servers.sandbox import RunningSandbox

pytestmark = pytest.mark.slow


@pytest.fixture
def cli(tmp_path: Path, cli_database: Path) -> Iterator[CommandLine]:
    """Yield a command line for the default branch of its own server."""
    with RunningSandbox(SCHEMA, token=TOKEN) as sandbox:
        yield CommandLine(tmp_path, sandbox, "main", cli_database)


@pytest.fixture
def store(cli: CommandLine) -> SandboxStore:
    return cli.sandbox.store


def sync(cli: CommandLine, branch: str, rows: list[dict[str, Any]], *options: str, source: str = "tags") -> str:
    """Sync rows whose ids are their places in the list, and return the id of the run."""
    cli.source(*rows, name=source)
    with (cli.folder / "config.yml").open("a") as file:
        file.write("track_renames: true\n")
    return str(cli.read(0, *SYNC, "--branch", branch, *options)["run"]["run_id"])


def query(cli: CommandLine, *arguments: str) -> Any:
    return cli.read(0, *arguments, "--url", cli.sandbox.url)


def read_tags(store: SandboxStore, branch: str = "main") -> dict[str, str]:
    tags = [node.values for node in store.branches[branch].nodes.values() if node.kind.name == "BuiltinTag"]
    assert len({tag["name"] for tag in tags}) == len(tags)
    return {tag["name"]: tag["description"] for tag in tags}


def find_id(store: SandboxStore, name: str, branch: str = "main") -> str:
    [node] = [node for node in store.branches[branch].nodes.values() if node.values.get("name") == name]
    return node.id


def test_renames_pruning_and_owners_carry_over_a_merge(cli: CommandLine, store: SandboxStore) -> None:
    store.create_branch("week1")
    first_run = sync(cli, "week1", make_tags("abcd"))
    store.merge_branch("week1")
    node_id = find_id(store, "a")

    store.create_branch("week2")
    sync(cli, "week2", make_tags("b", "second"), source="second")
    sync(cli, "week2", make_tags("xbc"), "--prune")
    assert read_tags(store, "week2") == dict.fromkeys("xbc", "old")
    assert find_id(store, "x", "week2") == node_id

    sync(cli, "main", make_tags("xbc"), "--prune")
    assert read_tags(store) == dict.fromkeys("xbc", "old")
    assert find_id(store, "x") == node_id
    assert f"Run {first_run} wrote to branch week1, which was merged" in cli.expect(
        0, "blame", "c", "--branch", "main", "--url", cli.sandbox.url
    )

    store.merge_branch("week2")
    assert query(cli, "drift") == []
    [conflict] = query(cli, "conflicts", "--branch", "main")
    assert (conflict["owner"], conflict["source"]) == ("tags", "second")


def test_branch_does_not_release_what_was_created_after_its_fork(cli: CommandLine, store: SandboxStore) -> None:
    sync(cli, "main", make_tags("a"))
    store.create_branch("early")
    sync(cli, "main", make_tags("ab"))
    sync(cli, "early", make_tags("a", "new"), "--prune")
    store.merge_branch("early")

    [blame] = query(cli, "blame", "b")
    assert (blame["claimed_by"], read_tags(store)) == (["tags"], {"a": "new", "b": "old"})


def test_rows_whose_objects_are_newer_than_a_branch_wait_for_a_rebase(cli: CommandLine, store: SandboxStore) -> None:
    store.create_branch("early")
    sync(cli, "main", make_tags("ab"))

    sync(cli, "early", make_tags("axc"))  # The row of b is renamed.
    review = cli.expect(0, *PLAN, "--branch", "early")
    assert "exists on the default branch, but not on this branch" in review
    assert read_tags(store, "early") == {"c": "old"}

    store.rebase_branch("early")
    sync(cli, "early", make_tags("axc"))
    store.merge_branch("early")
    assert read_tags(store) == dict.fromkeys("axc", "old")


def test_row_whose_object_another_source_created_after_the_fork_is_a_problem(
    cli: CommandLine, store: SandboxStore
) -> None:
    store.create_branch("early")
    sync(cli, "main", make_tags("a"), source="second")

    sync(cli, "early", make_tags("ab"))

    assert "rebase the branch" in cli.expect(0, *PLAN, "--branch", "early").lower()
    assert read_tags(store, "early") == {"b": "old"}


def test_row_whose_key_was_taken_by_hand_after_the_fork_is_a_problem(cli: CommandLine, store: SandboxStore) -> None:
    deleted_on_branch = store.create("BuiltinTag", {"name": "b"})
    store.create_branch("early")
    store.delete(deleted_on_branch, branch="early")
    store.create("BuiltinTag", {"name": "a"})

    sync(cli, "early", make_tags("ab"))

    assert "rebase the branch" in cli.expect(0, *PLAN, "--branch", "early").lower()
    assert read_tags(store, "early") == {"b": "old"}


def test_rename_to_a_key_that_was_taken_after_the_fork_is_a_problem(cli: CommandLine, store: SandboxStore) -> None:
    sync(cli, "main", make_tags("ab"))
    store.create_branch("early")
    store.create("BuiltinTag", {"name": "x"})

    sync(cli, "early", make_tags("xy"))

    assert "rebase the branch" in cli.expect(0, *PLAN, "--branch", "early").lower()
    assert read_tags(store, "early") == {"a": "old", "y": "old"}


def test_row_is_synced_once_the_default_branch_has_freed_its_key(cli: CommandLine, store: SandboxStore) -> None:
    store.create_branch("early")
    store.create("BuiltinTag", {"name": "b"})
    sync(cli, "early", make_tags("ab"))
    cli.expect(0, *SYNC, "--branch", "early")  # This has nothing to commit, so the next pass might repeat it.
    assert read_tags(store, "early") == {"a": "old"}

    store.delete(find_id(store, "b"))
    cli.expect(0, *SYNC, "--branch", "early")

    assert read_tags(store, "early") == {"a": "old", "b": "old"}


def test_document_whose_key_was_taken_after_the_fork_is_refused(cli: CommandLine, store: SandboxStore) -> None:
    store.create("BuiltinTag", {"name": "b"})
    store.create_branch("early")
    store.create("BuiltinTag", {"name": "a"})
    (cli.folder / "tags.yml").write_text(
        '- {"@type": destroy, object: BuiltinTag, value: {name: b}}\n'
        '- {"@type": create, object: BuiltinTag, value: {a: {name: a}, b: {name: b}}}'
    )

    output = cli.expect(3, "sync", "--yes", "--prune", "--document", "tags.yml", "--name", "tags", "--branch", "early")

    assert output.count("exists on the default branch") == 1
    assert "rebase the branch" in output.lower()
    assert list(read_tags(store, "early")) == ["b"]


def test_key_with_a_peer_can_be_taken_after_the_fork(cli: CommandLine, store: SandboxStore) -> None:
    maker = store.create("OrganizationManufacturer", {"name": "Arista"})
    store.create_branch("early")
    store.create("DcimDeviceType", {"name": "a", "manufacturer": maker})
    cli.source(*make_tags("ab"))
    path = cli.folder / "config.yml"
    text = path.read_text().replace("BuiltinTag", "DcimDeviceType").replace("[name]", "[name, manufacturer]")
    link = "name: manufacturer, static: Arista, reference: OrganizationManufacturer"
    path.write_text(text.replace("name: description, mapping: description", link))

    planned = cli.read(0, *PLAN, "--branch", "early")

    assert (planned["counts"]["create"], planned["counts"]["skip"]) == (1, 1)
    assert "rebase the branch" in planned["findings"][0]["next_action"]


def test_any_unique_value_can_be_taken_after_the_fork(tmp_path: Path, cli_database: Path) -> None:
    attributes = [attribute(name, optional=False, unique=True) for name in ("name", "description")]
    schema = {"main": "unique", "nodes": [kind("Tag", attributes, hfid=["name__value"])], "generics": []}
    with RunningSandbox(schema, token=TOKEN) as sandbox:
        cli = CommandLine(tmp_path, sandbox, "main", cli_database)
        sandbox.store.create_branch("early")
        sandbox.store.create("LabTag", {"name": "a", "description": "taken"})
        cli.source(*make_tags("b", "taken"), *make_tags("c", "free"))
        path = cli.folder / "config.yml"
        path.write_text(path.read_text().replace("BuiltinTag", "LabTag"))

        planned = cli.read(0, *PLAN, "--branch", "early")

    assert (planned["counts"]["create"], planned["counts"]["skip"]) == (1, 1)
    assert "an object with the same description exists on the default branch" in planned["findings"][0]["message"]


@pytest.mark.long
def test_blame_on_a_branch_shows_what_it_inherits(cli: CommandLine, store: SandboxStore) -> None:
    first = sync(cli, "main", make_tags("a"))
    store.create_branch("work")
    second = sync(cli, "work", make_tags("a", "new"))
    sync(cli, "main", make_tags("x"))  # The branch does not see this rename.

    [blame] = query(cli, "blame", "a", "--branch", "work")
    origins = {item["field"]: (item["value"], item["last_change"]["run_id"]) for item in blame["fields"]}
    assert origins == {"name": ("a", first), "description": ("new", second)}
    printed = cli.expect(0, "blame", "a", "--url", cli.sandbox.url, "--branch", "work")
    assert "Inherited from the default branch: name" in printed


def test_verify_leaves_out_the_empty_log_of_the_default_branch(cli: CommandLine, store: SandboxStore) -> None:
    store.create_branch("work")
    sync(cli, "work", make_tags("a"))
    assert [report["branch"] for report in query(cli, "verify", "--log-only")] == ["work"]


def test_branch_creates_an_object_that_the_default_branch_has_lost_too(cli: CommandLine, store: SandboxStore) -> None:
    sync(cli, "main", make_tags("a"))
    store.delete(find_id(store, "a"))
    store.create_branch("later")

    request = cli.read(7, *SYNC, "--branch", "later")["held_run"]["run_id"]
    cli.expect(0, "approve", request, "--reason", "Create it again.")

    assert read_tags(store, "later") == {"a": "old"}


def test_merged_run_is_reverted_on_the_default_branch_apart_from_drift(cli: CommandLine, store: SandboxStore) -> None:
    sync(cli, "main", make_tags("ab"))
    store.create_branch("week")
    run_id = sync(cli, "week", make_tags("abc", "new"))
    store.update(find_id(store, "b"), {"description": "edited"}, branch="week")
    store.merge_branch("week")
    store.delete_branch("week")

    revert = cli.read(0, "revert", run_id)
    [drift] = query(cli, "drift")
    assert (drift["written"], drift["current"], drift["run_id"]) == ("new", "edited", run_id)
    events = query(cli, "replay", "--branch", "main", "--run", run_id)
    assert [event["kind"] for event in events].count("operation.applied") == 3
    [event] = query(cli, "replay", "--branch", "main", "--identity", "c")
    assert (event["branch"], event["run_id"]) == ("week", run_id)

    cli.expect(0, "apply", *reviewed(revert), "--allow-deletes")
    assert read_tags(store) == {"a": "old", "b": "edited"}


def test_part_of_a_merged_run_is_reverted_on_the_default_branch(cli: CommandLine, store: SandboxStore) -> None:
    sync(cli, "main", make_tags("ab"))
    store.create_branch("week")
    run_id = sync(cli, "week", make_tags("ab", "new"))
    store.merge_branch("week")

    revert = cli.read(0, "revert", run_id, "--only", "a")
    cli.expect(0, "apply", *reviewed(revert))

    assert read_tags(store) == {"a": "old", "b": "new"}
    assert cli.read(0, "runs", "show", run_id)["reverted_by"] == [revert["run"].rpartition("/")[2]]


@pytest.mark.long
def test_revert_on_a_branch_leaves_out_keys_that_were_taken_after_the_fork(
    cli: CommandLine, store: SandboxStore
) -> None:
    store.create_branch("early")
    sync(cli, "early", make_tags("abc"))
    run_id = sync(cli, "early", make_tags("xy"), "--prune")
    for name in "ac":
        store.create("BuiltinTag", {"name": name})

    revert = cli.read(0, "revert", run_id)
    cli.expect(0, "apply", *reviewed(revert))

    assert read_tags(store, "early") == {"x": "old", "b": "old"}
    assert "rebase the branch" in revert["findings"][0]["next_action"]
    assert "exists on the default branch" in revert["warnings"][0]


def test_run_on_a_deleted_branch_cannot_be_reverted(cli: CommandLine, store: SandboxStore) -> None:
    store.create_branch("week")
    run_id = sync(cli, "week", make_tags("a"))
    store.delete_branch("week")
    assert "deleted without a merge" in cli.expect(64, "revert", run_id)


@pytest.mark.long
def test_merged_proposal_is_blamed_exported_and_reverted_through_a_new_one(
    cli: CommandLine, store: SandboxStore
) -> None:
    sync(cli, "main", make_tags("a"))
    cli.declare('deliver = "proposed_change"')
    run_id = sync(cli, "main", make_tags("ab", "new"))
    assert "has not been merged" in cli.expect(64, "revert", run_id)
    [change] = store.proposed_changes.items
    store.proposed_changes.merge(change.id)

    blame = cli.expect(0, "blame", "a", "--url", cli.sandbox.url)
    for text in (f"Run {run_id} wrote to branch", f"/proposed-changes/{change.id}"):
        assert text in blame
    cli.expect(0, "export", "export", "--url", cli.sandbox.url)
    cli.expect(0, "verify", "--export", "export")

    cli.expect(0, "apply", *reviewed(cli.read(0, "revert", run_id)), "--allow-deletes")
    assert read_tags(store) == {"a": "new", "b": "new"}
    store.proposed_changes.merge(store.proposed_changes.items[-1].id)
    assert read_tags(store) == {"a": "old"}


@pytest.mark.long
def test_merge_names_its_proposal_before_infrahub_has_published_the_event(
    cli: CommandLine, store: SandboxStore
) -> None:
    for name in "ab":  # The second branch has the name of the first.
        store.create_branch("week")
        sync(cli, "week", make_tags(name))
        change = store.proposed_changes.create("week")
        store.proposed_changes.merge(change.id)
        store.events.clear()

        assert f"/proposed-changes/{change.id}" in cli.expect(0, "blame", name, "--url", cli.sandbox.url)
        store.delete_branch("week")


def test_dry_run_notices_a_merge(cli: CommandLine, store: SandboxStore) -> None:
    store.create_branch("week")
    sync(cli, "week", make_tags("a"))
    cli.source(*make_tags("b"))
    for_main, for_branch = (cli.read(0, *PLAN, "--branch", branch)["run"] for branch in ("main", "week"))
    store.merge_branch("week")

    cli.expect(6, "apply", for_main, "--dry-run")
    assert "has been merged" in cli.expect(3, "apply", for_branch, "--dry-run")


def test_queries_notice_merges_on_the_selected_server_only(cli: CommandLine, store: SandboxStore) -> None:
    with RunningSandbox(SCHEMA, token=TOKEN) as other:
        other.store.create_branch("week")
        sync(CommandLine(cli.folder, other, "main", cli.data_dir), "week", make_tags("z"))
    store.create_branch("week")
    sync(cli, "week", make_tags("a"))
    store.merge_branch("week")

    assert "may not be recorded" not in cli.expect(0, "export", "export", "--url", cli.sandbox.url)
    assert "1 run" in cli.expect(0, "verify", "--export", "export")  # That of the merged branch.


def test_plan_that_waits_on_a_branch_ends_with_it(cli: CommandLine, store: SandboxStore) -> None:
    cli.declare('require_approval = "always"')
    cli.source(*make_tags("a"))
    run_ids = []
    for _ in range(2):  # The rejection does not bind the second branch of that name.
        store.create_branch("week")
        run_ids.append(cli.read(7, *SYNC, "--branch", "week")["run"]["run_id"])
        store.delete_branch("week")

    assert [cli.read(0, "runs", "show", run_id)["state"] for run_id in run_ids] == ["rejected", "waiting"]
    cli.expect(0, "verify", "--log-only", "--url", cli.sandbox.url)


@pytest.mark.parametrize("command", [SYNC, PLAN, ("sync", "--yes", "--document", "document.json", "--name", "tags")])
def test_mistyped_branch_is_named_and_leaves_no_status(
    cli: CommandLine, store: SandboxStore, command: tuple[str, ...]
) -> None:
    store.create_branch("week1")
    sync(cli, "main", make_tags("a"))
    (cli.folder / "document.json").write_text("{}")

    assert "Branch weke1 (did you mean week1?) does not exist" in cli.expect(1, *command, "--branch", "weke1")
    assert "weke1" not in cli.expect(0, "status")


def test_verify_prints_one_result_for_a_server_and_its_branches(cli: CommandLine, store: SandboxStore) -> None:
    for branch in ("week1", "week2"):
        store.create_branch(branch)
        sync(cli, branch, make_tags("a", branch))
        store.merge_branch(branch)

    output = cli.expect(0, "verify", "--log-only", "--url", cli.sandbox.url)

    assert output.count("Verification passed") == 1
    assert "and 2 branch logs" in output
    assert "week1" not in output
