# mypy: ignore-errors
"""Following the next action of an error resolves it, on both servers."""

from __future__ import annotations

import pytest

from ledger.infrahub.errors import OutcomeUnknownError
from ledger.plan.model import PlannedOperation
from tests.contract.harness.session import Session, peer, values
from tests.contract.harness.write_surface import Surface, create_site_and_device, find_ids, port
from tests.support.plans.operations import create, one, update

pytestmark = pytest.mark.contract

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
async def test_g11_fresh_plan_recreates_deleted_object(session: Session) -> None:
    create_site_and_device(session)
    operation, first = port(session), Surface(session, "run-1")
    session.write("ProbePortDelete", {"id": await first.apply(operation)})
    for _ in range(2):
        with pytest.raises(OutcomeUnknownError, match="fresh plan") as caught:
            await first.apply(operation)
        assert caught.value.final, "a retry in this run cannot succeed"
    fresh = Surface(session, "run-2")
    assert await fresh.apply(operation) == fresh.get_client_id(operation)
    assert find_ids(session, "ProbePort") == [fresh.get_client_id(operation)]


@pytest.mark.rules("G5", "G11")
async def test_g11_rebase_resolves_key_conflict_with_main(session: Session) -> None:
    """A fresh plan without the rebase fails in the same way."""
    existing_id = session.write("ProbeTagUpsert", values(name=session.name("a")), branch="main").id
    for run_id in ("run-1", "run-2"):
        with pytest.raises(OutcomeUnknownError, match="Rebase the branch if the key") as caught:
            await Surface(session, run_id).apply(tag(session))
        assert (caught.value.final, caught.value.server_code) == (True, "NODE_NOT_FOUND")
        assert existing_id in caught.value.found
    rebase(session, session.target.branch)
    assert await Surface(session, "run-3").apply(tag(session)) == existing_id


@pytest.mark.rules("G5", "G11", "P59")
async def test_g11_rebase_resolves_constraint_conflict_with_main(session: Session) -> None:
    site = session.write("ProbeSiteUpsert", values(name=session.name("site"), asset=session.name()), branch="main").id
    device = {**values(name=session.name("device")), "site": peer(site)}
    device_id = session.write("ProbeDeviceUpsert", device, branch="main").id
    branch = session.new_branch("fork")
    existing_id = session.write("ProbePortUpsert", {**values(name="p1"), "device": peer(device_id)}, branch="main").id
    with pytest.raises(OutcomeUnknownError, match="may be on main only") as caught:
        await Surface(session, branch=branch).apply(port(session))
    assert caught.value.final
    rebase(session, branch)
    seen = session.read("ProbePort", existing_id, "id", branch=branch).node["id"]
    payload, reference = (
        {"name": "p1", "description": "ours"},
        one("device", "ProbeDevice", name=session.name("device")),
    )
    change = update("ProbePort", port(session).identity, payload, reference, destination_id=seen)
    assert await Surface(session, "run-2", branch=branch).apply(change) == existing_id


@pytest.mark.rules("G5", "G11")
async def test_g11_new_key_resolves_conflict_with_sibling_kind(session: Session) -> None:
    """The server suggests a rebase here too, which would not help."""
    create_site_and_device(session)
    site = session.find("ProbeSite", {"name__value": session.name("site")}, "id").node["id"]
    rack = session.write("ProbeRackUpsert", {**values(name="r1"), "site": peer(site)}).id
    with pytest.raises(OutcomeUnknownError, match="if a sibling kind uses it") as caught:
        await Surface(session).apply(cabinet(session, "r1"))
    assert rack in caught.value.found
    assert await Surface(session).apply(cabinet(session, "c1"))


@pytest.mark.rules("G5", "P39")
async def test_g05_missing_peer_is_not_a_key_conflict(session: Session) -> None:
    """Code, status and kind are the same. The difference is that the peer's id was in the request."""
    reference = one("parent", "ProbeSite", name="gone")
    operation = create(
        "ProbeSite", {"name": session.name()}, {"name": session.name(), "asset": session.name()}, reference
    )
    with pytest.raises(OutcomeUnknownError) as caught:
        await Surface(session).apply(operation, known={"gone": session.new_id("gone")})
    assert caught.value.server_code == "NODE_NOT_FOUND"
    assert not isinstance(caught.value, OutcomeUnknownError)


@pytest.mark.rules("G5", "P17")
async def test_g05_operation_after_large_write_is_not_lost(session: Session) -> None:
    """Infrahub silently closes the connection after a write with an oversized change event."""
    large = {"name": session.name("large"), "area": "x" * 2_000_000}
    operations = [
        create("ProbeValue", {"name": session.name("large")}, large),
        *(tag(session, label) for label in "abc"),
    ]
    last = await Surface(session).apply(*operations)
    assert session.read("ProbeTag", last, "name { value }").node["name"]["value"] == session.name("c")


@pytest.mark.rules("G5", "P17")
async def test_g05_operation_after_replacing_large_value_is_not_lost(session: Session) -> None:
    """The change event also contains the old value, whose size the client does not know."""
    name, small = session.name("large"), {"name": session.name("large"), "area": "small"}
    existing_id = session.write("ProbeValueUpsert", values(name=name, area="x" * 2_000_000)).id
    session.reconnect()
    change = update("ProbeValue", {"name": name}, small, destination_id=existing_id)
    last = await Surface(session).apply(change, *(tag(session, label) for label in "abc"))
    assert session.read("ProbeTag", last, "name { value }").node["name"]["value"] == session.name("c")
