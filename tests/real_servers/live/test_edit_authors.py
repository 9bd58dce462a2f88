"""Who made a manual edit, on a real Infrahub with several accounts."""

import json
from collections.abc import Iterator
from dataclasses import replace

import pytest
from pydantic import SecretStr

from ledger.infrahub.authors import EditedField
from ledger.infrahub.reader import open_reader
from ledger.infrahub.settings import InfrahubSettings
from tests.support.harness.live_program import LiveProgram
from tests.support.plans.planning import entry, mapped, write_config
from tests.support.servers.live_infrahub import LiveInfrahub

pytestmark = [pytest.mark.live, pytest.mark.timeout(600)]

GROUP = "CoreStandardGroup"
EDITOR = "author-of-edits"
_ALLOW_ALL = 6
_ADMINISTRATORS = '{ CoreAccountGroup(name__value: "Super Administrators") { edges { node { id } } } }'
_UPDATE = f"mutation($data: {GROUP}UpdateInput!) {{ {GROUP}Update(data: $data) {{ ok }} }}"


@pytest.fixture(scope="module")
def editor(live_infrahub: LiveInfrahub) -> Iterator[LiveInfrahub]:
    """Yield the server as a second administrator, whose label is the name of the first."""
    [edge] = live_infrahub.query(_ADMINISTRATORS)["CoreAccountGroup"]["edges"]
    with live_infrahub.create_account(EDITOR, label={"value": "admin"}, member_of_groups=[edge["node"]]) as token:
        yield replace(live_infrahub, token=token)


def test_drift_review_and_history_name_the_account(live_program: LiveProgram, editor: LiveInfrahub) -> None:
    rows: dict[str, list[dict[str, object]]] = {
        "tags": [{"name": "author-red"}, {"name": "author-blue"}],
        "groups": [
            {"name": "author-top", "description": "synced", "parent": None, "members": []},
            {"name": "author-gains", "description": "synced", "parent": None, "members": ["author-red"]},
            {
                "name": "author-loses",
                "description": "synced",
                "parent": "author-top",
                "members": ["author-red", "author-blue"],
            },
        ],
    }
    links = [mapped("parent", reference=GROUP), mapped("members", reference="BuiltinTag")]
    mapping = [
        entry("BuiltinTag", "tags", ["name"], mapped("name")),
        entry(GROUP, "groups", ["name"], mapped("name"), mapped("description"), *links),
    ]
    config = write_config(
        live_program.folder, rows, mapping, destination={"name": "infrahub"}, on_drift="overwrite"
    ).path
    live_program.sync(config)
    branch = ("--branch", live_program.branch.name)
    created = json.loads(live_program.run("history", *branch))
    node = {change["name"].removeprefix("author-"): {"id": change["node_id"]} for change in created}

    gains = {"description": {"value": "mine"}, "parent": node["top"], "members": [node["red"], node["blue"]]}
    loses = {"description": {"value": None}, "parent": None, "members": [node["red"]]}
    for data in (node["gains"] | gains, node["loses"] | loses):
        editor.query(_UPDATE, {"data": data}, branch=live_program.branch.name)

    drift = json.loads(live_program.run("drift", *branch))
    authors = {(item["name"], item["field"]): item["edit_author"] for item in drift}
    assert {key: author and author["account"] for key, author in authors.items()} == {
        ("author-gains", "description"): EDITOR,
        ("author-gains", "members"): EDITOR,
        ("author-gains", "parent"): EDITOR,
        ("author-loses", "description"): EDITOR,
        ("author-loses", "members"): None,  # The link that remains is the sync's.
        ("author-loses", "parent"): None,
    }

    planned = live_program.plan(config)
    assert EDITOR in live_program.run("show", planned["run"], as_json=False)
    live_program.apply(planned)
    changes = [item for item in json.loads(live_program.run("history", *branch)) if item["run_id"] == planned["run_id"]]
    assert {(item["name"], item["field"]): item["edit_author"] for item in changes} == authors
    assert {(item["is_old_checked"], item["found_name"]) for item in changes} == {(True, None)}


async def test_reading_an_author_needs_no_permission_to_view_accounts(
    live_infrahub: LiveInfrahub, editor: LiveInfrahub
) -> None:
    name = {"value": "viewer-of-authors"}
    view_tags = {"namespace": "Builtin", "name": "Tag", "action": "view", "decision": _ALLOW_ALL}
    values = {field: {"value": value} for field, value in view_tags.items()}
    with (
        live_infrahub.create_temporary("CoreObjectPermission", **values) as permission,
        live_infrahub.create_temporary("CoreAccountRole", name=name, permissions=[{"id": permission}]) as role,
        live_infrahub.create_temporary("CoreAccountGroup", name=name, roles=[{"id": role}]) as group,
        live_infrahub.create_account(name["value"], member_of_groups=[{"id": group}]) as token,
        editor.create_temporary("BuiltinTag", name=name) as tag,
    ):
        edits = [EditedField("CoreAccountGroup", group, "name"), EditedField("BuiltinTag", tag, "name")]
        async with open_reader(InfrahubSettings(url=editor.url, branch="main", token=SecretStr(token))) as reader:
            authors = await reader.read_authors(edits)
    # The read of the group is denied, which loses only that author.
    assert {key: author.account for key, author in authors.items()} == {(tag, "name"): EDITOR}
