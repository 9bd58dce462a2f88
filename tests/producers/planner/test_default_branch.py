"""A sync to a branch searches the default branch for the keys of its new rows."""

from unittest.mock import AsyncMock

import pytest

from ledger.infrahub.errors import DestinationReadError
from ledger.infrahub.nodes import ObservedObject
from producers.planner.match.missing_nodes import search_default_branch
from tests.support.fakes.reader import real_schema


def make_reader(*names: str) -> AsyncMock:
    """Return a default branch with some tags, whose ids are their names."""
    reader = AsyncMock()
    reader.schema.return_value = real_schema()
    reader.find.return_value = [ObservedObject("BuiltinTag", name, {"name": name}, {}, {}) for name in names]
    return reader


async def is_taken(reader: AsyncMock, name: str) -> bool:
    keys = [("BuiltinTag", {"name": name})]
    [result] = await search_default_branch(
        reader, keys, branch_nodes={"renamed"}, default_only={"claimed"}, branched_from="2025-01-01T00:00:00Z"
    )
    return result


@pytest.mark.parametrize(("name", "expected"), [("new", False), ("renamed", False), ("claimed", True)])
async def test_known_nodes_need_no_listing_of_their_kind(name: str, expected: bool) -> None:
    reader = make_reader("renamed", "claimed")
    assert await is_taken(reader, name) is expected
    assert {call[0] for call in reader.method_calls} == {"schema", "find"}


async def test_account_need_not_view_the_default_branch() -> None:
    reader = make_reader()
    reader.find.side_effect = DestinationReadError("Permission denied.", next_action="ask for it")
    assert not await is_taken(reader, "new")
