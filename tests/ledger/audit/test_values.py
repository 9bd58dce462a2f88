"""Finding objects by a present or former value."""

import hashlib
from collections.abc import AsyncIterator, Iterator

import pytest

from ledger.audit.history import lookup
from ledger.audit.history.lookup import AmbiguousNameError, find_nodes, search_values
from ledger.core.errors import NotFoundError
from ledger.plan.selectors import parse_selector
from ledger.store.ledger import Ledger
from tests.support.ledgers.audit_scenario import changed_tag, tag
from tests.support.ledgers.recorded_runs import Recorder, copy_scenario
from tests.support.ledgers.tags import Tags, claim, delete_tags
from tests.support.servers.postgres import PostgresServer

LONG = "".join(hashlib.sha256(bytes([number])).hexdigest() for number in range(200))
"""Too long for an entry of an index, even if compressed."""


async def record_values(recording: Recorder) -> None:
    tags = Tags(recording)
    guarded = [tag(f"guarded-{number}", snmp_community="public", password="hunter2") for number in range(40)]
    await tags.run(
        "a",
        *guarded,
        tag("red", serial="SN-OLD", status="active", note="blue", config=LONG + "a", asn=65013),
        tag("blue", status="active", note="public", config=LONG + "b"),
        tag("gone", serial="SN-GONE"),
    )
    await tags.run(
        "a",
        changed_tag("red", serial="SN-NEW"),
        changed_tag("found", serial="SN-2"),
        observed={"red": {"serial": "SN-OLD"}, "found": {"serial": "SN-1"}},
        claims=[claim("adopted", serial="SN-Kept", vid=4001, config=LONG + "c", api_key="k3y")],
    )
    await tags.run("b", delete_tags("gone"), claims=[claim("adopted", serial="SN-LOST")])
    await recording.ledger.projections.catch_up()


@pytest.fixture(scope="module")
def dsns(postgres: PostgresServer) -> Iterator[dict[str, str]]:
    yield from copy_scenario(postgres, record_values)


@pytest.fixture
async def ledger(dsns: dict[str, str]) -> AsyncIterator[Ledger]:
    async with await Ledger.open(dsns["reader"], allow_unsafe_fsync=True) as opened:
        yield opened


async def find(ledger: Ledger, *terms: str) -> tuple[list[str], list[str]]:
    notices: list[str] = []
    nodes = await find_nodes(ledger, [1], parse_selector(terms), notices.append)
    return [node.name for node in nodes], notices


async def test_search_finds_a_whole_value_that_was_written_overwritten_or_owned(ledger: Ledger) -> None:
    expected = {
        "sn-new": [("red", "serial", False)],
        "SN-OLD": [("red", "serial", True)],
        "SN-1": [("found", "serial", True)],
        "SN-GONE": [("gone", "serial", False)],
        "SN-KEPT": [("adopted", "serial", False)],
        "65013": [("red", "asn", False)],
        "4001": [("adopted", "vid", False)],
        LONG + "b": [("blue", "config", False)],
        LONG + "c": [("adopted", "config", False)],
        LONG: [],
        "SN-LOST": [],
        "SN-": [],
        "\x00": [],
    }
    for text, found in expected.items():
        matches = await search_values(ledger, text)
        assert [(match.node.name, match.field, match.is_former) for match in matches] == found, text[-20:]


@pytest.mark.rules("G12")
async def test_secret_is_not_found_and_does_not_crowd_out_another_field(ledger: Ledger) -> None:
    for secret in ("hunter2", "password=hunter2", "k3y"):
        assert await search_values(ledger, secret) == []
        with pytest.raises(NotFoundError, match="has no object"):
            await find(ledger, secret)
    assert [match.node.name for match in await search_values(ledger, "public", limit=1)] == ["blue"]


async def test_value_selects_its_object_unless_it_is_a_name(ledger: Ledger) -> None:
    assert await find(ledger, "SN-OLD") == (["red"], ["'SN-OLD' was the serial of BuiltinTag 'red'."])
    assert await find(ledger, "serial=SN-NEW") == (["red"], ["'SN-NEW' is the serial of BuiltinTag 'red'."])
    assert await find(ledger, "blue") == (["blue"], [])
    with pytest.raises(NotFoundError):
        await find(ledger, "note=SN-NEW")


async def test_common_value_selects_no_object(ledger: Ledger, monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(AmbiguousNameError, match="a value of 2 objects, such as BuiltinTag 'blue' or BuiltinTag 'red'"):
        await find(ledger, "active")
    monkeypatch.setattr(lookup, "_MAX_NAMES", 2)
    with pytest.raises(AmbiguousNameError, match="a value of many objects"):
        await find(ledger, "active")
