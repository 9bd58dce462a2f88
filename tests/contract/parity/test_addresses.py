"""Updated prefixes and addresses keep their namespace and get the right parent."""

from __future__ import annotations

import pytest
from pydantic import SecretStr

from ledger.infrahub.destination import InfrahubOpener
from ledger.infrahub.errors import StaleDestinationIdError
from ledger.infrahub.settings import InfrahubSettings
from ledger.infrahub.write_surface import InfrahubWriteSurface
from ledger.plan.model import PlannedOperation
from tests.contract.harness.session import Session, peer, values
from tests.support.fakes.scripted_infrahub import RUN_ID, Guard
from tests.support.plans.operations import update
from tests.support.servers.sandbox import build_settings_lookup

pytestmark = pytest.mark.contract

KINDS = pytest.mark.parametrize(
    ("kind", "field", "text"),
    [("IpamPrefix", "prefix", "198.18.40.0/24"), ("IpamIPAddress", "address", "198.18.41.1/32")],
)


async def apply(session: Session, operation: PlannedOperation) -> str:
    settings = InfrahubSettings(
        url=session.target.url, branch=session.target.branch, token=SecretStr(session.target.token), request_timeout=60
    )
    async with InfrahubOpener(build_settings_lookup(settings))(
        settings.binding, run_id=RUN_ID, guard=Guard()
    ) as destination:
        assert isinstance(destination.writes, InfrahubWriteSurface)
        peers = destination.writes.new_peer_resolver()
        return await destination.writes.apply_planned_operation(operation=operation, peers=peers)


def create_in_namespace(session: Session, kind: str, field: str, text: str) -> str:
    """Create an object outside the default namespace."""
    space = session.write("IpamNamespaceUpsert", values(name=session.name("space"))).id
    return session.write(f"{kind}Upsert", {**values(**{field: text}), "ip_namespace": peer(space)}).id


def build_update(kind: str, field: str, text: str, node_id: str) -> PlannedOperation:
    return update(kind, {field: text}, {field: text, "description": "new"}, destination_id=node_id)


@pytest.mark.rules("P32", "P41", "G6")
@KINDS
async def test_g06_update_keeps_namespace(session: Session, kind: str, field: str, text: str) -> None:
    node_id = create_in_namespace(session, kind, field, text)
    assert await apply(session, build_update(kind, field, text, node_id)) == node_id
    selection = "description { value } ip_namespace { node { display_label } }"
    assert session.read(kind, node_id, selection).node == {
        "description": {"value": "new"},
        "ip_namespace": {"node": {"display_label": session.name("space")}},
    }


@pytest.mark.rules("P27", "P39", "P55", "G5")
@KINDS
async def test_g05_stale_id_is_proven_unwritten(session: Session, kind: str, field: str, text: str) -> None:
    node_id = create_in_namespace(session, kind, field, text)
    session.write(f"{kind}Delete", {"id": node_id})
    with pytest.raises(StaleDestinationIdError):
        await apply(session, build_update(kind, field, text, node_id))


@pytest.mark.rules("P41")
async def test_changed_prefix_gets_new_parent(session: Session) -> None:
    small = create_in_namespace(session, "IpamPrefix", "prefix", "10.1.0.0/16")
    for text in ("10.0.0.0/8", "172.16.0.0/12"):
        session.write("IpamPrefixUpsert", {**values(prefix=text), "ip_namespace": {"hfid": [session.name("space")]}})
    payload = {"description": "small", "prefix": "172.16.1.0/24"}
    await apply(session, update("IpamPrefix", {"description": "small"}, payload, destination_id=small))
    selection = "prefix { value } parent { node { display_label } }"
    assert session.read("IpamPrefix", small, selection).node == {
        "prefix": {"value": "172.16.1.0/24"},
        "parent": {"node": {"display_label": "172.16.0.0/12"}},
    }
