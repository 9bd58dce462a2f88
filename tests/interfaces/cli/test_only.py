"""``sync --only``, and the state of the whole sync, which it must not disturb."""

from typing import Any

import pytest

from tests.support.harness.cli import CONFIGURATION, PLAN, SYNC, CommandLine, make_tags


def read_status(cli: CommandLine) -> Any:
    (status,) = (item for item in cli.read(0, "status") if item["branch"] == cli.branch)
    return status


def exclude_tag(cli: CommandLine, name: str) -> None:
    (cli.folder / "config.yml").write_text(
        CONFIGURATION + f"    filters: [{{field: name, operation: '!=', value: {name}}}]\n"
    )


@pytest.mark.slow
def test_filtered_row_is_explained_in_text_and_json(cli: CommandLine) -> None:
    cli.source(*make_tags("ab"))
    exclude_tag(cli, "b")
    for command in (PLAN, SYNC):
        assert "filtered: its row is excluded by the filter `name != " in cli.expect(0, *command, "--only", "b")
    assert [item["outcome"] for item in cli.plan("--only", "a", "--only", "b")["selected"]] == ["create", "filtered"]


@pytest.mark.long
@pytest.mark.slow
def test_partial_pass_leaves_the_state_of_the_sync(cli: CommandLine) -> None:
    cli.source(*make_tags("ab"), {"name": None})
    cli.sync("--only", "a")
    assert (read_status(cli)["state"], cli.mutations()) == ("pending", 1)
    cli.sync("--continue-on-error")
    before = read_status(cli)
    cli.source(*make_tags("ab", "new"), {"name": None})
    cli.sync("--only", "b")
    after = read_status(cli)
    assert (after["state"], cli.mutations()) == ("problems", 3)
    assert (after["problems"], after["last_success"]) == (before["problems"], before["last_success"])


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.parametrize(
    ("other_rows", "state"),
    [
        (make_tags("b"), "in_sync"),
        (make_tags("b", "new"), "pending"),
        ([], "pending"),
        ([*make_tags("b"), {"name": None}], "pending"),
    ],
    ids=["none", "an update", "a dropped row", "an invalid row"],
)
def test_partial_pass_keeps_in_sync_only_if_nothing_else_differs(
    cli: CommandLine, other_rows: list[dict[str, Any]], state: str
) -> None:
    for names in ("abc", "ab"):  # An old orphan is no difference.
        cli.source(*make_tags(names))
        cli.sync()
    cli.source(*make_tags("a", "new"), *other_rows)
    cli.sync("--only", "a")
    assert read_status(cli)["state"] == state
    cli.source(*make_tags("a", "new"), *make_tags("b"))
    cli.sync()
    assert read_status(cli)["state"] == "in_sync"


@pytest.mark.long
@pytest.mark.slow
def test_partial_pass_replaces_only_selected_waiting_changes(cli: CommandLine) -> None:
    cli.declare('require_approval = "always"')
    cli.source(*make_tags("ab"))
    first = cli.sync(code=7)["held_run"]["run_id"]
    assert cli.sync("--only", "a", code=7)["held_run"]["run_id"] == first
    cli.source(*make_tags("ab", "new"))
    cli.sync("--only", "a", code=7)
    waiting = [run for run in cli.read(0, "runs") if (run["branch"], run["state"]) == (cli.branch, "waiting")]
    reviews = [cli.read(0, "show", run["run_id"]) for run in waiting]
    assert sorted([item["identity"]["name"] for item in review["resources"]] for review in reviews) == [["a"], ["b"]]


@pytest.mark.slow
def test_partial_pass_warns_that_its_request_has_other_changes(cli: CommandLine) -> None:
    cli.declare('require_approval = "always"')
    cli.source(*make_tags("ab"))
    cli.sync(code=7)
    assert "also has other changes" in cli.expect(7, *SYNC, "--only", "a")
    assert "also has other changes" not in cli.expect(7, *SYNC)


@pytest.mark.long
@pytest.mark.slow
def test_approved_partial_delete_does_not_confirm_changed_settings(cli: CommandLine) -> None:
    cli.source(*make_tags("abcde"))
    cli.sync()
    cli.source(*make_tags("abcd"))
    exclude_tag(cli, "d")
    held = cli.sync("--prune", "--only", "e", code=7)["held_run"]["run_id"]
    cli.expect(0, "approve", held, "--reason", "gone")
    assert [hold["cause"] for hold in cli.sync("--prune", code=7)["plan"]["holds"]] == ["source_changed"]
    assert cli.mutations() == 6


@pytest.mark.slow
def test_request_whose_changes_need_each_other_stays_whole(cli: CommandLine) -> None:
    cli.declare('require_approval = "always"')
    cli.source({"name": "top"}, {"name": "below", "parent": "top"})
    parent = "      - {name: parent_group, mapping: parent, reference: BuiltinTag}\n"
    (cli.folder / "config.yml").write_text((CONFIGURATION + parent).replace("BuiltinTag", "OrganizationTenantGroup"))
    request = cli.sync(code=7)["held_run"]["run_id"]
    (top,) = cli.sync("--only", "top", code=7)["plan"]["selected"]
    assert (top["outcome"], request in top["reason"]) == ("held", True)
    assert cli.sync(code=7)["held_run"]["run_id"] == request


def test_selection_of_nothing_is_reported(cli: CommandLine) -> None:
    cli.source(*make_tags("a"))
    assert "the source does not map this kind" in cli.expect(0, *SYNC, "--only", "DcimDevice")
    assert cli.plan("--only", "BuiltinTag")["selected"] == []
    assert "--only is empty" in cli.expect(64, *SYNC, "--only", "")
