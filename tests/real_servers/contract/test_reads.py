"""The reader, on the sandbox and on a real server."""

import uuid
from collections.abc import Iterator
from typing import Any

import pytest
from pydantic import SecretStr

from ledger.infrahub.errors import DestinationReadError
from ledger.infrahub.nodes import FieldSelection, ObservedObject
from ledger.infrahub.reader import InfrahubReader, open_reader
from ledger.infrahub.settings import InfrahubSettings
from tests.real_servers.contract.harness.recording import open_target
from tests.real_servers.contract.harness.session import Session, peer, peers, values


def settings(session: Session, **changes: Any) -> InfrahubSettings:
    arguments = {
        "url": session.target.url,
        "branch": session.target.branch,
        "token": session.target.token,
        "page_size": 2,
    }
    return InfrahubSettings(**{**arguments, "retry_wait": 0, "retry_wait_max": 0, **changes})


async def read_all(reader: InfrahubReader, kind: str, fields: FieldSelection) -> list[ObservedObject]:
    return [item async for item in reader.read(kind, fields)]


async def test_pages_return_each_object_once_in_id_order(session: Session) -> None:
    ids = sorted(str(uuid.uuid4()) for _ in range(5))
    for position in (2, 0, 4, 1, 3):
        session.write("ProbeLeafCreate", {"id": ids[position], **values(name=session.name("dbeac"[position]))})
    async with open_reader(settings(session)) as reader:
        result = await read_all(reader, "ProbeLeaf", FieldSelection(("name",)))
        assert await reader.counts(("ProbeLeaf",)) == {"ProbeLeaf": 5}
    assert [item.id for item in result] == ids
    assert [item.attributes["name"] for item in result] == [session.name(name) for name in "dbeac"]


async def test_peer_lists_are_complete_with_small_pages(session: Session) -> None:
    tags = [session.write("ProbeTagUpsert", values(name=session.name(name))).id for name in "dbeac"]
    leaves = [
        session.write("ProbeLeafUpsert", {**values(name=session.name(name)), "tags": peers(*tags)}).id for name in "zyx"
    ]
    async with open_reader(settings(session)) as reader:
        result = await read_all(reader, "ProbeLeaf", FieldSelection(many=("tags",)))
    whole = set(tags)
    assert {item.id: {pointer.id for pointer in item.many["tags"]} for item in result} == dict.fromkeys(leaves, whole)


async def test_single_peer_is_read(session: Session) -> None:
    site = session.write("ProbeSiteUpsert", values(name=session.name("site"), asset=session.name())).id
    session.write("ProbeDeviceUpsert", {**values(name=session.name("device")), "site": peer(site)})
    async with open_reader(settings(session)) as reader:
        (device,) = await read_all(reader, "ProbeDevice", FieldSelection(("name",), one=("site", "backup")))
    assert device.one["site"] is not None
    assert (device.one["site"].id, device.one["backup"]) == (site, None)


@pytest.fixture
def restricted_session(server: tuple[str, str], request: pytest.FixtureRequest) -> Iterator[Session]:
    """Provide a session on a new branch, and an account without a role."""
    reader = ("reader-token", "not used") if server[1] == "contract-token" else None
    with open_target(*server, reader=reader) as target:
        session = Session(target, request.node.name)
        yield session
        session.close()


@pytest.mark.rules("G11")
@pytest.mark.parametrize(
    "fields", [FieldSelection(("name",)), FieldSelection(many=("tags",))], ids=["attributes", "peers"]
)
async def test_missing_view_permission_raises_read_error(restricted_session: Session, fields: FieldSelection) -> None:
    """Such objects must never be treated as absent."""
    session = restricted_session
    session.write("ProbeSiteUpsert", values(name=session.name("site"), asset=session.name()))
    settings = InfrahubSettings(
        url=session.target.url, branch=session.target.branch, token=SecretStr(session.target.reader_token), attempts=1
    )
    async with open_reader(settings) as reader:
        with pytest.raises(DestinationReadError, match=r"object:Probe:Site:view") as caught:
            [item async for item in reader.read("ProbeSite", fields)]
        assert await reader.counts(("ProbeSite",)) == {"ProbeSite": 1}
    assert "permission" in caught.value.next_action
