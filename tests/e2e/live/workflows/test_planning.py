"""Key checks during planning, against a real server's schema and objects."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
from pydantic import SecretStr

from ledger.infrahub.reader import open_reader
from ledger.infrahub.settings import InfrahubSettings
from producers.errors import PlanRefusedError
from producers.planner.run import PlannedRun
from producers.planner.sync import make_plan
from tests.e2e.live.infrahub import LiveBranch
from tests.e2e.live.objects import put_cable_ends
from tests.e2e.live.writing import create
from tests.support.plans.planning import build_request, entry, mapped, write_config

pytestmark = [pytest.mark.live, pytest.mark.timeout(300)]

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
    branch: LiveBranch, folder: Path, *rows: dict[str, Any], mapping: dict[str, Any] = ADDRESSES
) -> PlannedRun:
    folder.mkdir()
    settings = InfrahubSettings(url=branch.url, branch=branch.name, token=SecretStr(branch.token))
    async with open_reader(settings) as reader:
        loaded = write_config(folder, {"addresses": rows}, [mapping])
        return await make_plan(loaded, build_request(reader, folder), environ={})


@pytest.mark.rules("P40", "P61", "P62", "G11")
async def test_ff07_colliding_creates_are_rejected_but_updates_allowed(live_branch: LiveBranch, tmp_path: Path) -> None:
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
async def test_ff06_planning_rejects_unkeyed_create(live_branch: LiveBranch, tmp_path: Path) -> None:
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
