"""A partial update changes only the fields that it names, and can be repeated."""

from __future__ import annotations

import pytest

from ledger.plan.model import PartialUpdate
from tests.contract.harness.session import Session, peer, values
from tests.contract.harness.write_surface import Surface
from tests.support.plans.operations import clear, update

pytestmark = pytest.mark.contract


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
