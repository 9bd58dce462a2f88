"""Peer lookup, verification and caching."""

from typing import Any

import pytest

from ledger.core.errors import Remedy
from ledger.infrahub.errors import (
    OutcomeUnknownError,
    PeerAmbiguousError,
    PeerNotFoundError,
    ProvenUnwrittenError,
)
from tests.support.fakes.scripted_infrahub import (
    ScriptedInfrahub,
    ScriptedResponse,
    found,
    graphql,
    open_surface,
    text,
)
from tests.support.plans.lab_schema import lab_document

OPERATION = "op_00000000000000aa"


async def resolve_peer(
    server: ScriptedInfrahub, kind: str, identity: dict[str, Any], *responses: ScriptedResponse, times: int = 1
) -> list[str]:
    """Resolve the same peer ``times`` times with one resolver."""
    server.enqueue(*responses)
    async with open_surface(server) as surface:
        resolver = surface.new_peer_resolver()
        return [
            await resolver.resolve(peer_kind=kind, identity=identity, referring_operation_id=OPERATION)
            for _ in range(times)
        ]


def get_query(server: ScriptedInfrahub, number: int = 0) -> tuple[str, dict[str, Any]]:
    body = server.sent[number]
    return body["query"], body["variables"]


@pytest.mark.rules("P77", "P79", "P72")
async def test_attribute_key_is_looked_up_once() -> None:
    server = ScriptedInfrahub()
    hit = found("LabSite", {"id": "s-1", "name": {"value": "dc1"}})
    assert await resolve_peer(server, "LabSite", {"name": "dc1"}, hit, times=3) == ["s-1"] * 3
    assert server.sent == [
        {
            "query": "query Peer($v0: String!) { LabSite(name__value: $v0, limit: 2) "
            "{ edges { node { id name { value } } } } }",
            "variables": {"v0": "dc1"},
        }
    ]


@pytest.mark.rules("P78")
async def test_key_across_relationship_uses_nested_identity() -> None:
    server = ScriptedInfrahub()
    identity = {"name": "r1", "site": {"peer_kind": "LabSite", "identity": {"name": "dc1"}}}
    hit = found("LabRack", {"id": "r-1", "name": {"value": "r1"}, "site": {"node": {"name": {"value": "dc1"}}}})
    assert await resolve_peer(server, "LabRack", identity, hit) == ["r-1"]
    query, variables = get_query(server)
    assert "LabRack(site__name__value: $v0, name__value: $v1, limit: 2)" in query
    assert variables == {"v0": "dc1", "v1": "r1"}


@pytest.mark.rules("P84")
async def test_kind_without_hfid_is_filtered_by_peer_id() -> None:
    server = ScriptedInfrahub()
    identity = {"vid": 7, "place": {"peer_kind": "LabSite", "identity": {"name": "dc1"}}}
    site = found("LabSite", {"id": "s-1", "name": {"value": "dc1"}})
    hit = found("LabVlan", {"id": "v-1", "vid": {"value": 7}, "place": {"node": {"id": "s-1"}}})
    assert await resolve_peer(server, "LabVlan", identity, site, hit) == ["v-1"]
    query, variables = get_query(server, 1)
    assert query.startswith(
        "query Peer($v0: [ID!]!, $v1: BigInt!) { LabVlan(place__ids: $v0, vid__value: $v1, limit: 2)"
    )
    assert variables == {"v0": ["s-1"], "v1": 7}


@pytest.mark.rules("P84")
async def test_identity_fields_outside_key_are_also_filters() -> None:
    server = ScriptedInfrahub()
    identity = {"name": "sw1", "site": {"peer_kind": "LabSite", "identity": {"name": "dc1"}}}
    site = found("LabSite", {"id": "s-1", "name": {"value": "dc1"}})
    hit = found("LabDevice", {"id": "d-1", "name": {"value": "sw1"}, "site": {"node": {"id": "s-2"}}})
    with pytest.raises(PeerNotFoundError, match="does not have the requested values"):
        await resolve_peer(server, "LabDevice", identity, site, hit)
    assert get_query(server, 1)[1] == {"v0": "sw1", "v1": ["s-1"]}


@pytest.mark.rules("P78", "P84")
async def test_compound_nested_identity_is_resolved_separately() -> None:
    server = ScriptedInfrahub()
    nested = {"name": "dc1", "description": "x"}
    identity = {"name": "r1", "site": {"peer_kind": "LabSite", "identity": nested}}
    site = found("LabSite", {"id": "s-1", "name": {"value": "dc1"}, "description": {"value": "x"}})
    rack = found("LabRack", {"id": "r-1", "name": {"value": "r1"}, "site": {"node": {"id": "s-1"}}})
    assert await resolve_peer(server, "LabRack", identity, site, rack) == ["r-1"]
    assert get_query(server, 1)[1] == {"v0": ["s-1"], "v1": "r1"}


@pytest.mark.rules("P80", "P82", "P83", "P87", "P132", "G11")
async def test_missing_peer_error_names_peer_and_operation() -> None:
    with pytest.raises(PeerNotFoundError) as caught:
        await resolve_peer(ScriptedInfrahub(), "LabSite", {"name": "dc1"}, found("LabSite"))
    assert isinstance(caught.value, ProvenUnwrittenError)
    message = str(caught.value)
    assert all(part in message for part in ("LabSite", "dc1", OPERATION, "Create the referenced object"))


@pytest.mark.rules("P81", "P82", "P132")
async def test_ambiguous_peer_error_lists_matches() -> None:
    hits = found("LabSite", *({"id": f"s-{n}", "name": {"value": "dc1"}} for n in (1, 2)))
    with pytest.raises(PeerAmbiguousError) as caught:
        await resolve_peer(ScriptedInfrahub(), "LabSite", {"name": "dc1"}, hits)
    assert isinstance(caught.value, ProvenUnwrittenError)
    message = str(caught.value)
    assert all(part in message for part in ("LabSite", "dc1", OPERATION, "s-1, s-2", "Delete or rename"))


@pytest.mark.rules("P73")
async def test_miss_is_not_cached() -> None:
    server = ScriptedInfrahub()
    server.enqueue(found("LabSite"), found("LabSite", {"id": "s-1", "name": {"value": "dc1"}}))
    async with open_surface(server) as surface:
        peers = surface.new_peer_resolver()
        arguments = {"peer_kind": "LabSite", "identity": {"name": "dc1"}, "referring_operation_id": OPERATION}
        with pytest.raises(PeerNotFoundError):
            await peers.resolve(**arguments)
        assert await peers.resolve(**arguments) == "s-1"


@pytest.mark.rules("P8", "P67", "P68", "P69", "P70", "P71", "P74")
async def test_cache_belongs_to_one_resolver() -> None:
    server = ScriptedInfrahub()
    server.enqueue(found("LabSite"))
    async with open_surface(server) as surface:
        peers = surface.new_peer_resolver()
        peers.remember("LabSite", {"name": "dc1"}, "s-1")
        arguments = {"peer_kind": "LabSite", "identity": {"name": "dc1"}, "referring_operation_id": OPERATION}
        assert await peers.resolve(**arguments) == "s-1"
        assert server.sent == []
        with pytest.raises(PeerNotFoundError):
            await surface.new_peer_resolver().resolve(**arguments)


@pytest.mark.rules("P70")
async def test_cache_distinguishes_value_types() -> None:
    identities = [{"name": 1}, {"name": True}, {"name": "1"}, {"name": 1.0}]
    async with open_surface(ScriptedInfrahub()) as surface:
        peers = surface.new_peer_resolver()
        for number, identity in enumerate(identities):
            peers.remember("LabSite", identity, f"s-{number}")
        ids = [
            await peers.resolve(peer_kind="LabSite", identity=identity, referring_operation_id=OPERATION)
            for identity in identities
        ]
    assert ids == ["s-0", "s-1", "s-2", "s-3"]


@pytest.mark.rules("P70", "P80")
async def test_addresses_are_normalized() -> None:
    server = ScriptedInfrahub()
    server.enqueue(found("LabAddress", {"id": "a-2", "address": {"value": "10.0.0.2/32"}}))
    async with open_surface(server) as surface:
        peers = surface.new_peer_resolver()
        peers.remember("LabAddress", {"address": "10.0.0.1/32"}, "a-1")
        arguments = {"peer_kind": "LabAddress", "referring_operation_id": OPERATION}
        assert await peers.resolve(identity={"address": "10.0.0.1"}, **arguments) == "a-1"
        assert await peers.resolve(identity={"address": "10.0.0.2"}, **arguments) == "a-2"
    assert get_query(server)[1] == {"v0": "10.0.0.2/32"}


@pytest.mark.rules("P83", "P132", "G5")
@pytest.mark.parametrize(
    ("kind", "identity"),
    [
        ("LabSite", {"name": None}),
        ("LabSite", {"name": ""}),
        ("LabSite", {"name": 7}),
        ("LabSite", {"name": "dc1", "description": None}),
        ("LabSite", {"name": ["dc1"]}),
        ("LabSite", {}),
        ("LabSite", {"description": "x"}),
        ("LabSite", {"name": "a", "colour": "red"}),
        ("LabRack", {"name": "r1"}),
        ("LabRack", {"name": "r1", "site": "dc1"}),
        ("LabRack", {"name": "r1", "site": None}),
        ("LabRack", {"name": "r1", "site": {"peer_kind": "LabSite", "identity": {"name": None}}}),
        ("LabRack", {"name": "r1", "site": {"peer_kind": "LabSite", "identity": {}}}),
        ("LabVlan", {"vid": 7, "place": None}),
        ("LabVlan", {}),
        ("LabDevice", {"name": "a", "secret": "pa55word"}),
        ("LabPlace", {"vid": 1}),
        ("LabUnknown", {"name": "a"}),
    ],
    ids=str,
)
async def test_unusable_identity_is_rejected_before_query(kind: str, identity: dict[str, Any]) -> None:
    """Infrahub ignores a null filter, and would return an arbitrary object."""
    server = ScriptedInfrahub()
    with pytest.raises(PeerNotFoundError) as caught:
        await resolve_peer(server, kind, identity)
    assert server.sent == []
    assert "create the referenced object" not in caught.value.next_action
    assert "pa55word" not in str(caught.value)


@pytest.mark.rules("P47", "P77")
@pytest.mark.parametrize("vid", [0, 4094])
async def test_zero_is_sent_and_matched(vid: int) -> None:
    server = ScriptedInfrahub()
    hit = found("LabVlan", {"id": "v-1", "vid": {"value": vid}})
    assert await resolve_peer(server, "LabVlan", {"vid": vid}, hit) == ["v-1"]
    assert get_query(server)[1] == {"v0": vid}


@pytest.mark.rules("P83", "G5")
@pytest.mark.parametrize(
    "node",
    [
        {"id": "s-1", "name": {"value": "other"}},
        {"id": "s-1", "name": {"value": None}},
        {"id": "s-1", "name": None},
        {"id": "s-1"},
    ],
)
async def test_result_must_have_requested_values(node: dict[str, Any]) -> None:
    with pytest.raises(PeerNotFoundError, match="does not have the requested values"):
        await resolve_peer(ScriptedInfrahub(), "LabSite", {"name": "dc1"}, found("LabSite", node))


@pytest.mark.parametrize(
    "response",
    [graphql({"data": {}}), graphql({"data": {"LabSite": None}}), graphql({"data": {"LabSite": {"edges": [None]}}})],
)
async def test_malformed_result_is_not_a_match(response: ScriptedResponse) -> None:
    with pytest.raises(PeerNotFoundError, match="without a list"):
        await resolve_peer(ScriptedInfrahub(), "LabSite", {"name": "dc1"}, response)


@pytest.mark.rules("G5", "P132")
@pytest.mark.parametrize(
    ("response", "remedy"),
    [
        (text("broken", 500), Remedy.RETRY),
        (graphql({"errors": [{"message": "no"}]}, 401), Remedy.RETRY),
        (graphql({"errors": [{"message": "no"}]}), Remedy.REPLAN),
    ],
    ids=["fault", "token", "refused"],
)
async def test_failed_lookup_is_unknown_and_unsent(response: ScriptedResponse, remedy: Remedy) -> None:
    with pytest.raises(OutcomeUnknownError) as caught:
        await resolve_peer(ScriptedInfrahub(), "LabSite", {"name": "dc1"}, *[response] * 4)
    assert (caught.value.sent, caught.value.remedy) == (False, remedy)


@pytest.mark.rules("P77", "P79", "P80", "P81")
@pytest.mark.parametrize(
    ("sites", "expected"), [(["s-1"], "s-1"), ([], PeerNotFoundError), (["s-1", "s-2"], PeerAmbiguousError)]
)
async def test_generic_searches_kinds_whose_key_is_covered(sites: list[str], expected: Any) -> None:
    server = ScriptedInfrahub()
    hits = found("LabSite", *({"id": node_id, "name": {"value": "x"}} for node_id in sites))
    if isinstance(expected, str):
        assert await resolve_peer(server, "LabPlace", {"name": "x"}, hits) == [expected]
    else:
        with pytest.raises(expected):
            await resolve_peer(server, "LabPlace", {"name": "x"}, hits)
    assert len(server.sent) == 1, "a rack has no key without its site"


@pytest.mark.rules("P71", "P81")
async def test_generic_finds_peer_cached_under_node_kind() -> None:
    async with open_surface(ScriptedInfrahub()) as surface:
        peers = surface.new_peer_resolver()
        peers.remember("LabSite", {"name": "x"}, "s-1")
        arguments = {"peer_kind": "LabPlace", "identity": {"name": "x"}, "referring_operation_id": OPERATION}
        assert await peers.resolve(**arguments) == "s-1"


@pytest.mark.rules("P70", "P81")
async def test_generic_identity_is_normalized_for_node_kind() -> None:
    document = lab_document()
    address = next(node for node in document["nodes"] if node["name"] == "Address")
    address["inherit_from"] = ["LabPlace"]  # The generic has no address attribute, so it cannot normalize one.
    async with open_surface(ScriptedInfrahub(schema_document=document)) as surface:
        peers = surface.new_peer_resolver()
        peers.remember("LabAddress", {"address": "10.0.0.1/32"}, "a-1")
        loose = {"address": "10.0.0.1"}
        assert await peers.resolve(peer_kind="LabPlace", identity=loose, referring_operation_id=OPERATION) == "a-1"
