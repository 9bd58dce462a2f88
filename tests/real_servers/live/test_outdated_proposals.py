"""A proposal whose delete becomes blocked on a real Infrahub."""

import uuid
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from tests.support.harness.branching import build_team
from tests.support.servers.live_infrahub import LiveInfrahub

pytestmark = [pytest.mark.live, pytest.mark.timeout(1800)]

_CREATE_TENANT = """mutation($name: String!, $tag: String!) {
  OrganizationTenantCreate(data: {name: {value: $name}, tags: [{id: $tag}]}) { object { id } }
}"""
_MERGE = "mutation($id: String!) { CoreProposedChangeMerge(data: {id: $id}, wait_until_completion: true) { ok } }"
_TAGS = "query($name: String) { OrganizationTenant(name__value: $name) { edges { node { tags { count } } } } }"
_STATE = "query($id: ID) { CoreProposedChange(ids: [$id]) { edges { node { state { value } } } } }"


def test_proposal_is_replaced_when_a_hand_made_object_blocks_its_delete(
    live_infrahub: LiveInfrahub, live_database: Path, tmp_path: Path
) -> None:
    team = build_team(tmp_path, live_database, live_infrahub, prefix=f"outdated-{uuid.uuid4().hex[:8]}-")
    with ExitStack() as cleanup:

        def delete_later(kind: str, key: str, value: str) -> None:
            cleanup.callback(live_infrahub.post, f'mutation {{ {kind}Delete(data: {{{key}: "{value}"}}) {{ ok }} }}')

        def propose() -> Any:
            result = team.sync("main", {1: ("ash", "new")}, "--prune", "--propose", source="outdated")
            delete_later("Branch", "name", result["run"]["proposal"]["branch"])
            return result

        team.sync("main", {1: ("ash", "old"), 2: ("birch", "old")}, source="outdated")
        tags = team.read_nodes()
        for tag in tags.values():
            delete_later("BuiltinTag", "id", tag["id"])
        first = propose()
        created = live_infrahub.query(_CREATE_TENANT, {"name": team.prefix, "tag": tags["birch"]["id"]})
        delete_later("OrganizationTenant", "id", created["OrganizationTenantCreate"]["object"]["id"])
        second = propose()

        states = []
        for result in (first, second):
            [edge] = live_infrahub.query(_STATE, {"id": result["run"]["proposal"]["id"]})["CoreProposedChange"]["edges"]
            states.append(edge["node"]["state"]["value"])
        assert states == ["closed", "open"]
        assert "cannot be deleted" in second["plan"]["findings"][0]["message"]
        assert (first["plan"]["deletes_count"], second["plan"]["deletes_count"]) == (1, 0)
        assert second["plan"]["counts"]["update"] == 1

        live_infrahub.query(_MERGE, {"id": second["run"]["proposal"]["id"]})
        [tenant] = live_infrahub.query(_TAGS, {"name": team.prefix})["OrganizationTenant"]["edges"]
        assert (team.read_tags(), tenant["node"]["tags"]["count"]) == ({"ash": "new", "birch": "old"}, 1)
