"""Creates with a client id, on both servers."""

from __future__ import annotations

from typing import Any

import pytest

from ledger.infrahub.errors import OutcomeUnknownError
from tests.contract.harness.session import Session, values
from tests.contract.harness.write_surface import Surface, create_site_and_device, find_ids, port, stall

pytestmark = pytest.mark.contract

UNMATCHED = pytest.mark.parametrize(
    "planned", [port, stall], ids=["constraint alone", "key that only a generic guards"]
)


@pytest.mark.rules("P17", "P45", "P59", "G3", "G5")
@UNMATCHED
async def test_g05_repeated_create_is_confirmed_without_duplicate(session: Session, planned: Any) -> None:
    create_site_and_device(session)
    operation, surface = planned(session), Surface(session)
    assert await surface.apply(operation) == surface.get_client_id(operation)
    assert await surface.apply(operation) == surface.get_client_id(operation), (
        "the existing object is recognised by reading it back"
    )
    assert find_ids(session, operation.kind) == [surface.get_client_id(operation)]


@pytest.mark.rules("P59", "G5", "G6")
@UNMATCHED
async def test_g06_object_from_other_run_violates_constraint(session: Session, planned: Any) -> None:
    create_site_and_device(session)
    operation = planned(session)
    first = await Surface(session, "run-1").apply(operation)
    with pytest.raises(OutcomeUnknownError):
        await Surface(session, "run-2").apply(operation)
    assert find_ids(session, operation.kind) == [first]


@pytest.mark.rules("G5", "G6")
async def test_g06_client_id_of_deleted_object_is_a_conflict(session: Session) -> None:
    create_site_and_device(session)
    operation, surface = port(session), Surface(session)
    session.write("ProbePortDelete", {"id": await surface.apply(operation)})
    with pytest.raises(OutcomeUnknownError):
        await surface.apply(operation)
    assert find_ids(session, "ProbePort") == []


@pytest.mark.rules("G5", "G6")
@pytest.mark.parametrize("elsewhere", ["another kind", "another branch"])
async def test_g06_client_id_used_elsewhere_is_a_conflict(session: Session, elsewhere: str) -> None:
    create_site_and_device(session)
    operation, surface = port(session), Surface(session)
    branch = session.new_branch("other") if elsewhere == "another branch" else None
    data = {"id": surface.get_client_id(operation), **values(entry="x")}
    assert session.write("ProbeLogCreate", data, branch=branch).ok
    with pytest.raises(OutcomeUnknownError):
        await surface.apply(operation)
    assert find_ids(session, "ProbePort") == []
