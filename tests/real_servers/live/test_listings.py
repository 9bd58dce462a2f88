"""The orders and counts on which paging and patched listings rely."""

import uuid

import pytest
from pydantic import SecretStr

from ledger.infrahub.nodes import FieldSelection
from ledger.infrahub.reader import open_reader
from ledger.infrahub.settings import InfrahubSettings
from tests.real_servers.live.writing import create
from tests.support.servers.live_infrahub import LiveBranch

pytestmark = [pytest.mark.live, pytest.mark.timeout(600)]

TAG, NO_FIELDS = "BuiltinTag", FieldSelection()


async def test_listing_is_patched_and_pages_survive_deletes(live_branch: LiveBranch) -> None:
    names = [f"{live_branch.name}-{number}" for number in range(14)]
    ids = sorted(create(live_branch, TAG, id=str(uuid.uuid4()), name={"value": name}) for name in names)
    token = SecretStr(live_branch.token)
    settings = InfrahubSettings(url=live_branch.url, branch=live_branch.name, token=token, page_size=4)
    async with open_reader(settings) as reader:
        for filters in ({"id": ids[::-1]}, {"name": names}):
            assert [tag.id for tag in await reader.find(TAG, NO_FIELDS, filters)] == ids

        await reader.start_watch()
        listing, revision = await reader.read_timestamps(TAG), reader.get_kind_revision(TAG)
        assert revision is not None
        live_branch.query(f'mutation {{ {TAG}Update(data: {{id: "{ids[5]}", description: {{value: "x"}}}}) {{ ok }} }}')
        await reader.start_watch()
        assert await reader.refresh_timestamps(TAG, listing, revision) == await reader.read_timestamps(TAG) != listing

        arrived = []
        async for tag in reader.read(TAG, NO_FIELDS):
            arrived.append(tag.id)
            if tag.id in ids[:4]:
                live_branch.query(f'mutation {{ {TAG}Delete(data: {{id: "{tag.id}"}}) {{ ok }} }}')
        assert arrived == list(listing)
        assert [tag.id async for tag in reader.read_by_id(TAG, NO_FIELDS, ids)] == ids[4:]
