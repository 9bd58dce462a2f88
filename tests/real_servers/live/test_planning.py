"""Planning against a real server: key checks, incremental reads, freshness and lineage."""

from pathlib import Path
from typing import Any

import pytest
from pydantic import SecretStr

from ledger.infrahub.reader import open_reader
from ledger.infrahub.settings import InfrahubSettings
from ledger.plan.saved import read_saved_plan
from producers.errors import PlanRefusedError
from producers.planner.result import Plan
from producers.planner.sync import make_plan
from tests.real_servers.live.objects import put_cable_ends
from tests.real_servers.live.writing import create
from tests.support.harness.hand_edits import HandEdits
from tests.support.harness.live_program import LiveProgram
from tests.support.plans.planning import build_request, entry, mapped, write_config
from tests.support.servers.live_infrahub import LiveBranch, LiveInfrahub

pytestmark = [pytest.mark.live, pytest.mark.timeout(600)]


ADDRESSES = entry(
    "IpamIPAddress",
    "addresses",
    ["address", "ip_namespace", "fqdn"],
    mapped("address"),
    mapped("fqdn"),
    mapped("description"),
    {"name": "ip_namespace", "static": "default", "reference": "IpamNamespace"},
)
"""A mapping with more identifiers than the destination's key of address and namespace."""


async def plan(
    branch: LiveBranch, folder: Path, *rows: dict[str, Any], mapping: dict[str, Any] = ADDRESSES, **keys: Any
) -> Plan:
    folder.mkdir()
    settings = InfrahubSettings(url=branch.url, branch=branch.name, token=SecretStr(branch.token))
    async with open_reader(settings) as reader:
        loaded = write_config(folder, {"addresses": rows}, [mapping], **keys)
        return await make_plan(loaded, build_request(reader, folder), environ={})


@pytest.mark.rules("P40", "P61", "P62", "G11")
async def test_colliding_creates_are_rejected_but_updates_allowed(live_branch: LiveBranch, tmp_path: Path) -> None:
    namespaces = live_branch.query('query { IpamNamespace(name__value: "default") { edges { node { id } } } }')
    namespace = namespaces["IpamNamespace"]["edges"][0]["node"]["id"]
    existing = {"address": {"value": "10.0.0.9/32"}, "fqdn": {"value": "theirs"}}
    create(live_branch, "IpamIPAddress", **existing, ip_namespace={"id": namespace})
    rows = [
        {"id": 1, "address": "10.0.0.1", "fqdn": "a", "description": ""},
        {"id": 2, "address": "10.0.0.1/32", "fqdn": "b", "description": ""},
        {"id": 3, "address": "10.0.0.2", "fqdn": "c", "description": ""},
        {"id": 4, "address": "10.0.0.9", "fqdn": "ours", "description": ""},
    ]
    with pytest.raises(PlanRefusedError) as caught:
        await plan(live_branch, tmp_path / "refused", *rows)
    assert [finding.code for finding in caught.value.findings] == ["DestinationIdentityCollisionError"]

    rekeyed = await plan(live_branch, tmp_path / "rekeyed", rows[3])
    assert (rekeyed.counts["create"], rekeyed.counts["update"]) == (0, 1)

    update = {"id": 5, "address": "10.0.0.9", "fqdn": "theirs", "description": "changed"}
    planned = await plan(live_branch, tmp_path / "planned", rows[0], rows[2], update)
    assert (planned.counts["create"], planned.counts["update"]) == (2, 1)


@pytest.mark.rules("P56", "P60", "G11")
async def test_planning_rejects_unkeyed_create(live_branch: LiveBranch, tmp_path: Path) -> None:
    """Without a full key, the server accepts every upsert and creates a duplicate each time."""
    mutation = "mutation($data: DcimCableUpsertInput!) { DcimCableUpsert(data: $data) { ok object { id } } }"
    data = {"color": {"value": "red"}, "terminations": put_cable_ends(live_branch)}
    responses = [live_branch.query(mutation, {"data": data})["DcimCableUpsert"] for _ in range(2)]
    assert [response["ok"] for response in responses] == [True, True]
    assert responses[0]["object"]["id"] != responses[1]["object"]["id"]

    rows = [{"id": 1, "address": "10.0.0.1", "fqdn": "a", "description": "not there yet"}]
    for kind, identifier, expected_detail in (
        ("DcimCable", "color", "neither"),
        ("DcimDeviceType", "name", "manufacturer__name__value"),
    ):
        mapping = entry(kind, "addresses", [identifier], mapped(identifier, "description"))
        with pytest.raises(PlanRefusedError) as caught:
            await plan(live_branch, tmp_path / kind, *rows, mapping=mapping)
        details = [finding.found for finding in caught.value.findings if finding.code == "UnkeyedCreateRefusedError"]
        assert len(details) == 1
        assert expected_detail in details[0]


async def test_incremental_plan_equals_full_plan_after_random_edits(
    live_infrahub: LiveInfrahub, tmp_path: Path, request: pytest.FixtureRequest
) -> None:
    # Times work differently on the default branch, which only a disposable server lends to tests.
    is_ours = live_infrahub.is_disposable
    hand = HandEdits(LiveBranch(live_infrahub, "main") if is_ours else request.getfixturevalue("live_branch"), tmp_path)
    try:
        edits = [*hand.prepare_edits(), *hand.prepare_profile_edits()]
        await hand.check(edits, seed=1, rounds=len(edits))  # No edit can end the reuse of a listing for another.
        await hand.check_reuse()
    finally:
        for node_id in reversed(list(hand.kinds)):
            hand.delete(node_id)


async def test_plans_agree_after_edits_of_objects_made_on_a_branch(live_branch: LiveBranch, tmp_path: Path) -> None:
    hand = HandEdits(live_branch, tmp_path)
    edits = hand.prepare_edits()

    await hand.check(edits, seed=2, rounds=len(edits))
    await hand.check_reuse()


@pytest.mark.parametrize("on_main", [True, False])
async def test_every_edit_moves_the_revision(
    live_infrahub: LiveInfrahub, tmp_path: Path, request: pytest.FixtureRequest, on_main: bool
) -> None:
    if on_main and not live_infrahub.is_disposable:
        pytest.skip("only a disposable server lends its default branch to tests")
    hand = HandEdits(LiveBranch(live_infrahub, "main") if on_main else request.getfixturevalue("live_branch"), tmp_path)
    try:
        await hand.check_revisions([*hand.prepare_edits(all_effective=True), *hand.prepare_profile_edits()])
    finally:
        for node_id in reversed(list(hand.kinds)) if on_main else ():
            hand.delete(node_id)


TAG_MAPPING = [entry("BuiltinTag", "tags", ["name"], mapped("name"), mapped("description"))]
TAG_UPSERT = """mutation($name: String!, $text: String!) {
  BuiltinTagUpsert(data: {name: {value: $name}, description: {value: $text}}) { ok }
}"""


@pytest.mark.rules("H28")
def test_manual_edit_and_manual_create_are_refused(live_program: LiveProgram) -> None:
    names = [f"{live_program.branch.name}-{suffix}" for suffix in ("updated", "created")]
    live_program.branch.query(TAG_UPSERT, {"name": names[0], "text": "old"})
    rows = {"tags": [{"name": name, "description": "new"} for name in names]}
    planned = live_program.plan(write_config(live_program.folder, rows, TAG_MAPPING).path, "--overwrite-edits")
    for name in names:
        live_program.branch.query(TAG_UPSERT, {"name": name, "text": "by hand"})

    run = live_program.apply(planned, code=6)

    findings = [(finding["code"], finding["found"]) for finding in run["findings"]]
    assert findings == [("StalePlanError", '"by hand" (current)')] * 2


USERS, ADMINS = "Infrahub Users", "Super Administrators"
MAPPING = [
    entry("BuiltinTag", "tags", ["name"], mapped("name")),
    entry("LocationSite", "sites", ["name"], mapped("name"), mapped("facility"), mapped("tags", "tags", "BuiltinTag")),
]


def sync(program: LiveProgram, folder: Path, group: str, facility: str, tags: str) -> dict[str, list[str]]:
    """Sync one site on behalf of a group, and return the fields that the plan marked as protected."""
    site: dict[str, Any] = {"id": 1, "name": "lineage", "facility": facility, "tags": [{"id": tag} for tag in tags]}
    rows = {"tags": [{"id": tag, "name": f"lineage-{tag}"} for tag in "abc"], "sites": [site]}
    destination = {"name": "infrahub", "settings": {"source": group, "owner": group}}
    planned = program.plan(write_config(folder, rows, MAPPING, destination=destination).path)
    program.apply(planned)
    resources = read_saved_plan(program.folder / "runs" / planned["run"]).resources(None)
    return {field: owners for item in resources if item.line for field, owners in item.line.protected.items()}


def test_second_owner_is_warned_and_takes_over_only_what_it_changes(live_program: LiveProgram, tmp_path: Path) -> None:
    assert sync(live_program, tmp_path, USERS, "first", "ab") == {}
    assert sync(live_program, tmp_path, ADMINS, "second", "bc") == {"facility": [USERS], "tags": [USERS]}
    assert sync(live_program, tmp_path, ADMINS, "third", "bc") == {}

    metadata = "{ is_protected source { display_label } owner { display_label } }"
    fields = f"name {metadata} facility {metadata} tags {{ edges {{ properties {metadata} }} }}"
    response = live_program.branch.query(
        f'{{ LocationSite(name__value: "lineage") {{ edges {{ node {{ {fields} }} }} }} }}'
    )
    site = response["LocationSite"]["edges"][0]["node"]
    values = [site["name"], site["facility"], *(edge["properties"] for edge in site["tags"]["edges"])]
    assert all(value["source"] == value["owner"] for value in values)
    assert [value["owner"]["display_label"] for value in values] == [USERS, ADMINS, USERS, ADMINS]
    assert [bool(value["is_protected"]) for value in values] == [True, True, True, False]


async def test_peer_from_an_unmapped_profile_is_not_removed(live_branch: LiveBranch, tmp_path: Path) -> None:
    kind, name = "OrganizationManufacturer", live_branch.name
    tags = [{"id": create(live_branch, "BuiltinTag", name={"value": name})}]
    profile = create(live_branch, f"Profile{kind}", profile_name={"value": name}, tags=tags)
    create(live_branch, kind, name={"value": f"{name}-inherits"}, profiles=[{"id": profile}])
    own = create(live_branch, kind, name={"value": f"{name}-own"}, tags=tags)
    mapping = entry(kind, "addresses", ["name"], mapped("name"), mapped("tags", reference="BuiltinTag"))
    rows = [{"name": f"{name}-{suffix}", "tags": []} for suffix in ("inherits", "own")]

    # By default, both tags would stay, because a person has added them.
    run = await plan(live_branch, tmp_path / "plan", *rows, mapping=mapping, on_drift="overwrite")

    assert [item.destination_id for item in read_saved_plan(run.run_dir).operations if item.action == "update"] == [own]
