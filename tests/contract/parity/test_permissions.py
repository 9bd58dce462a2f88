"""Objects that an account may not view cause an error, and are never treated as absent (FF02)."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from pydantic import SecretStr

from ledger.infrahub.errors import DestinationReadError
from ledger.infrahub.objects import FieldSelection
from ledger.infrahub.reader import open_reader
from ledger.infrahub.settings import InfrahubSettings
from tests.contract.harness.recording import open_target
from tests.contract.harness.session import Session, values

pytestmark = pytest.mark.contract


@pytest.fixture
def session(server: tuple[str, str], request: pytest.FixtureRequest) -> Iterator[Session]:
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
async def test_ff02_missing_view_permission_raises_read_error(session: Session, fields: FieldSelection) -> None:
    session.write("ProbeSiteUpsert", values(name=session.name("site"), asset=session.name()))
    settings = InfrahubSettings(
        url=session.target.url, branch=session.target.branch, token=SecretStr(session.target.reader_token), attempts=1
    )
    async with open_reader(settings) as reader:
        with pytest.raises(DestinationReadError, match=r"object:Probe:Site:view") as caught:
            [item async for item in reader.read("ProbeSite", fields)]
        assert await reader.counts(("ProbeSite",)) == {"ProbeSite": 1}
    assert "permission" in caught.value.next_action
