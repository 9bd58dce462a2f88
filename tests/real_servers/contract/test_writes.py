"""The write surface, on the sandbox and on a real server."""

from typing import Any

import pytest

from ledger.core.errors import Remedy
from ledger.infrahub.errors import OutcomeUnknownError, StaleDestinationIdError
from ledger.plan.model import PartialUpdate, PlannedOperation
from tests.real_servers.contract.harness.session import Session, peer, values
from tests.real_servers.contract.harness.write_surface import Surface, create_site_and_device, find_ids, port, stall
from tests.support.plans.operations import clear, create, one, update

KINDS = pytest.mark.parametrize(
    ("kind", "field", "text"),
    [("IpamPrefix", "prefix", "198.18.40.0/24"), ("IpamIPAddress", "address", "198.18.41.1/32")],
)


def create_in_namespace(session: Session, kind: str, field: str, text: str) -> str:
    """Create an object outside the default namespace."""
    space = session.write("IpamNamespaceUpsert", values(name=session.name("space"))).id
    return session.write(f"{kind}Upsert", {**values(**{field: text}), "ip_namespace": peer(space)}).id


def build_update(kind: str, field: str, text: str, node_id: str) -> PlannedOperation:
    return update(kind, {field: text}, {field: text, "description": "new"}, destination_id=node_id)


@pytest.mark.rules("P32", "P41", "G6")
@KINDS
async def test_update_keeps_namespace(session: Session, kind: str, field: str, text: str) -> None:
    node_id = create_in_namespace(session, kind, field, text)
    assert await Surface(session).apply(build_update(kind, field, text, node_id)) == node_id
    selection = "description { value } ip_namespace { node { display_label } }"
    assert session.read(kind, node_id, selection).node == {
        "description": {"value": "new"},
        "ip_namespace": {"node": {"display_label": session.name("space")}},
    }


@pytest.mark.rules("P27", "P39", "P55", "G5")
@KINDS
async def test_stale_id_is_proven_unwritten(session: Session, kind: str, field: str, text: str) -> None:
    node_id = create_in_namespace(session, kind, field, text)
    session.write(f"{kind}Delete", {"id": node_id})
    with pytest.raises(StaleDestinationIdError):
        await Surface(session).apply(build_update(kind, field, text, node_id))


@pytest.mark.rules("P41")
async def test_changed_prefix_gets_new_parent(session: Session) -> None:
    small = create_in_namespace(session, "IpamPrefix", "prefix", "10.1.0.0/16")
    for text in ("10.0.0.0/8", "172.16.0.0/12"):
        session.write("IpamPrefixUpsert", {**values(prefix=text), "ip_namespace": {"hfid": [session.name("space")]}})
    payload = {"description": "small", "prefix": "172.16.1.0/24"}
    await Surface(session).apply(update("IpamPrefix", {"description": "small"}, payload, destination_id=small))
    selection = "prefix { value } parent { node { display_label } }"
    assert session.read("IpamPrefix", small, selection).node == {
        "prefix": {"value": "172.16.1.0/24"},
        "parent": {"node": {"display_label": "172.16.0.0/12"}},
    }


UNMATCHED = pytest.mark.parametrize(
    "planned", [port, stall], ids=["constraint alone", "key that only a generic guards"]
)


@pytest.mark.rules("P17", "P45", "P59", "G3", "G5")
@UNMATCHED
async def test_repeated_create_is_confirmed_without_duplicate(session: Session, planned: Any) -> None:
    create_site_and_device(session)
    operation, surface = planned(session), Surface(session)
    assert await surface.apply(operation) == surface.get_client_id(operation)
    assert await surface.apply(operation) == surface.get_client_id(operation), (
        "the existing object is recognised by reading it back"
    )
    assert find_ids(session, operation.kind) == [surface.get_client_id(operation)]


@pytest.mark.rules("P59", "G5", "G6")
@UNMATCHED
async def test_object_from_other_run_violates_constraint(session: Session, planned: Any) -> None:
    create_site_and_device(session)
    operation = planned(session)
    first = await Surface(session, "run-1").apply(operation)
    with pytest.raises(OutcomeUnknownError, match="uniqueness constraint"):
        await Surface(session, "run-2").apply(operation)
    assert find_ids(session, operation.kind) == [first]


@pytest.mark.rules("G5", "G6")
@pytest.mark.parametrize("elsewhere", ["another kind", "another branch"])
async def test_client_id_used_elsewhere_is_a_conflict(session: Session, elsewhere: str) -> None:
    create_site_and_device(session)
    operation, surface = port(session), Surface(session)
    branch = session.new_branch("other") if elsewhere == "another branch" else None
    data = {"id": surface.get_client_id(operation), **values(entry="x")}
    assert session.write("ProbeLogCreate", data, branch=branch).ok
    with pytest.raises(OutcomeUnknownError, match="already in use"):
        await surface.apply(operation)
    assert find_ids(session, "ProbePort") == []


REBASE = "mutation R($name: String!) { BranchRebase(wait_until_completion: true, data: {name: $name}) { ok } }"


def tag(session: Session, label: str = "a") -> PlannedOperation:
    return create("ProbeTag", {"name": session.name(label)}, {"name": session.name(label), "description": "ours"})


def cabinet(session: Session, name: str) -> PlannedOperation:
    site = {"peer_kind": "ProbeSite", "identity": {"name": session.name("site")}}
    reference = one("site", "ProbeSite", name=session.name("site"))
    return create("ProbeCabinet", {"site": site, "name": name}, {"name": name}, reference)


def rebase(session: Session, branch: str) -> None:
    assert session.post(REBASE, {"name": branch}, branch="main").ok


@pytest.mark.rules("G5", "G11", "P59")
async def test_fresh_plan_recreates_deleted_object(session: Session) -> None:
    create_site_and_device(session)
    operation, first = port(session), Surface(session, "run-1")
    session.write("ProbePortDelete", {"id": await first.apply(operation)})
    for _ in range(2):
        with pytest.raises(OutcomeUnknownError, match="fresh plan") as caught:
            await first.apply(operation)
        assert caught.value.remedy is Remedy.REPLAN, "a retry in this run cannot succeed"
    fresh = Surface(session, "run-2")
    assert await fresh.apply(operation) == fresh.get_client_id(operation)
    assert find_ids(session, "ProbePort") == [fresh.get_client_id(operation)]


@pytest.mark.rules("G5", "G11")
async def test_rebase_resolves_key_conflict_with_main(session: Session) -> None:
    """A fresh plan without the rebase fails in the same way."""
    existing_id = session.write("ProbeTagUpsert", values(name=session.name("a")), branch="main").id
    for run_id in ("run-1", "run-2"):
        with pytest.raises(OutcomeUnknownError, match="Rebase the branch if the key") as caught:
            await Surface(session, run_id).apply(tag(session))
        assert (caught.value.remedy, caught.value.server_code) == (Remedy.REPLAN, "NODE_NOT_FOUND")
        assert existing_id in caught.value.message
    rebase(session, session.target.branch)
    assert await Surface(session, "run-3").apply(tag(session)) == existing_id


@pytest.mark.rules("G5", "G11", "P59")
async def test_rebase_resolves_constraint_conflict_with_main(session: Session) -> None:
    site = session.write("ProbeSiteUpsert", values(name=session.name("site"), asset=session.name()), branch="main").id
    device = {**values(name=session.name("device")), "site": peer(site)}
    device_id = session.write("ProbeDeviceUpsert", device, branch="main").id
    branch = session.new_branch("fork")
    existing_id = session.write("ProbePortUpsert", {**values(name="p1"), "device": peer(device_id)}, branch="main").id
    with pytest.raises(OutcomeUnknownError, match="may exist only on main") as caught:
        await Surface(session, branch=branch).apply(port(session))
    assert caught.value.remedy is Remedy.REPLAN
    rebase(session, branch)
    seen = session.read("ProbePort", existing_id, "id", branch=branch).node["id"]
    payload, reference = (
        {"name": "p1", "description": "ours"},
        one("device", "ProbeDevice", name=session.name("device")),
    )
    change = update("ProbePort", port(session).identity, payload, reference, destination_id=seen)
    assert await Surface(session, "run-2", branch=branch).apply(change) == existing_id


@pytest.mark.rules("G5", "G11")
async def test_new_key_resolves_conflict_with_sibling_kind(session: Session) -> None:
    """The server suggests a rebase here too, which would not help."""
    create_site_and_device(session)
    site = session.find("ProbeSite", {"name__value": session.name("site")}, "id").node["id"]
    rack = session.write("ProbeRackUpsert", {**values(name="r1"), "site": peer(site)}).id
    with pytest.raises(OutcomeUnknownError, match="if another kind with the same generic uses it") as caught:
        await Surface(session).apply(cabinet(session, "r1"))
    assert rack in caught.value.message
    assert await Surface(session).apply(cabinet(session, "c1"))


@pytest.mark.rules("G5", "P39")
async def test_missing_peer_is_not_a_key_conflict(session: Session) -> None:
    """Code, status and kind are the same. The difference is that the peer's id was in the request."""
    reference = one("parent", "ProbeSite", name="gone")
    operation = create(
        "ProbeSite", {"name": session.name()}, {"name": session.name(), "asset": session.name()}, reference
    )
    with pytest.raises(OutcomeUnknownError) as caught:
        await Surface(session).apply(operation, known={"gone": session.new_id("gone")})
    assert caught.value.server_code == "NODE_NOT_FOUND"
    assert "rebase" not in caught.value.next_action


@pytest.mark.rules("G5", "P17")
async def test_operation_after_large_write_is_not_lost(session: Session) -> None:
    """Infrahub silently closes the connection after a write with an oversized change event."""
    large = {"name": session.name("large"), "area": "x" * 2_000_000}
    operations = [
        create("ProbeValue", {"name": session.name("large")}, large),
        *(tag(session, label) for label in "abc"),
    ]
    last = await Surface(session).apply(*operations)
    assert session.read("ProbeTag", last, "name { value }").node["name"]["value"] == session.name("c")


@pytest.mark.rules("G5", "P17")
async def test_operation_after_replacing_large_value_is_not_lost(session: Session) -> None:
    """The change event also contains the old value, whose size the client does not know."""
    name, small = session.name("large"), {"name": session.name("large"), "area": "small"}
    existing_id = session.write("ProbeValueUpsert", values(name=name, area="x" * 2_000_000)).id
    session.reconnect()
    change = update("ProbeValue", {"name": name}, small, destination_id=existing_id)
    last = await Surface(session).apply(change, *(tag(session, label) for label in "abc"))
    assert session.read("ProbeTag", last, "name { value }").node["name"]["value"] == session.name("c")


@pytest.mark.rules("P91", "A34", "P19")
async def test_clear_keeps_a_manual_rename(session: Session) -> None:
    site = session.write("ProbeSiteUpsert", values(name=session.name("site"), asset=session.name())).id
    data = {**values(name=session.name("renamed")), "site": peer(site), "backup": peer(site)}
    device = session.write("ProbeDeviceUpsert", data).id
    key = {"name": session.name("planned")}
    planned = update("ProbeDevice", key, key, clear("backup", "ProbeSite"), destination_id=device)
    operation = PartialUpdate(**dict(planned), observed={})
    await Surface(session).apply(operation, operation)
    assert session.read("ProbeDevice", device, "name { value } backup { node { id } }").node == {
        "name": {"value": session.name("renamed")},
        "backup": {"node": None},
    }
