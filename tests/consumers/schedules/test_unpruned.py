"""A sync that does not prune reports the objects that have left its source, for as long as they stay."""

import json
import re

import pytest
from pydantic import SecretStr

from ledger import PlanOptions
from ledger.app.tokens import Role, create_token
from tests.support.harness.installation import NAME, SETTINGS, Installation
from tests.support.harness.metrics import read_metric
from tests.support.ledgers.store import connection_to
from tests.support.web.api import served
from tests.support.web.visitors import visitor

pytestmark = pytest.mark.slow

TAG_C, TAG_D = "BuiltinTag 'c'", "BuiltinTag 'd'"


@pytest.fixture
def settings_toml() -> str:
    return SETTINGS.replace("prune = true", "")


@pytest.fixture
async def retired(site: Installation) -> Installation:
    """Return an installation whose source has lost the tags c and d."""
    site.write("abcd")
    await site.sync()
    site.write("ab")
    await site.sync()
    return site


async def list_unpruned(site: Installation) -> list[str]:
    status = await site.get_status()
    assert status.unpruned_objects == len(status.unpruned_examples)
    return list(status.unpruned_examples)


async def prune(site: Installation, *only: str) -> None:
    result = await site.app.sync("config.yml", PlanOptions(prune=True, only=only))
    assert result.held_run is not None
    token = SecretStr((await create_token(site.context, "grace", Role.APPROVER)).text)
    await site.app.approve(result.held_run.run_id, reason="retired", token=token)
    await site.app.wait(result.held_run.run_id)


def read_text(page: str) -> str:
    return " ".join(re.sub(r"<[^>]+>", "", page).replace("&#39;", "'").split())


async def test_every_later_pass_reports_the_objects(retired: Installation) -> None:
    assert await list_unpruned(retired) == [TAG_C, TAG_D]

    retired.write("abx")
    for _ in range(3):
        result = await retired.app.sync("config.yml")
        assert await list_unpruned(retired) == [TAG_C, TAG_D]
    assert result.shortcut
    assert (await retired.get_status()).state == "in_sync"
    assert set(retired.read()) == set("abcdx")


async def test_status_sql_and_metrics_agree(retired: Installation, private_dsns: dict[str, str]) -> None:
    for arguments in (["status"], ["status", NAME]):
        text = " ".join(retired.cli.expect(0, *arguments).split())
        assert f"Not pruned: 2 objects that the source no longer has: {TAG_C}, {TAG_D}." in text
        assert f"`apply-ledger sync {NAME} --prune`" in text
    assert await read_metric(retired, "sync_unpruned_objects", by="sync") == {NAME: 2}
    async with connection_to(private_dsns["reader"]) as connection:
        [row] = await connection.fetch("select unpruned_objects, unpruned_examples from ledger.sync")
    assert dict(row) == {"unpruned_objects": 2, "unpruned_examples": [TAG_C, TAG_D]}


async def test_reader_sees_the_count_without_the_names(retired: Installation, private_dsns: dict[str, str]) -> None:
    async with served(private_dsns, commands=retired.context) as server:
        async with visitor(server, Role.OPERATOR) as operator:
            assert "2 objects not pruned" in read_text((await operator.get("/")).text)
            page = read_text((await operator.get(f"/syncs/{NAME}")).text)
        async with visitor(server, Role.READER) as reader:
            masked_page = read_text((await reader.get(f"/syncs/{NAME}")).text)

    assert f"Not pruned: 2 objects that the source no longer has: {TAG_C}, {TAG_D}." in page
    assert f"apply-ledger sync {NAME} --prune" in page
    assert "Not pruned: 2 objects that the source no longer has." in masked_page
    assert TAG_C not in masked_page
    assert TAG_C not in (await retired.get_status()).redact().model_dump_json()


@pytest.mark.long
async def test_report_ends_when_a_row_returns_or_a_person_deletes_the_object(retired: Installation) -> None:
    retired.write("abc")
    await retired.sync()
    assert await list_unpruned(retired) == [TAG_D]

    await retired.sync()  # The next pass could take the shortcut.
    retired.cli.sandbox.store.delete(retired.find("d"), branch=retired.cli.branch)
    await retired.sync()
    assert await list_unpruned(retired) == []


@pytest.mark.long
async def test_report_ends_with_a_prune(retired: Installation) -> None:
    await prune(retired)

    assert set(retired.read()) == set("ab")
    assert await list_unpruned(retired) == []


@pytest.mark.long
async def test_run_outside_a_complete_pass_ends_the_report_of_its_objects(retired: Installation) -> None:
    await prune(retired, "c")
    assert set(retired.read()) == set("abd")
    assert await list_unpruned(retired) == [TAG_D]

    retired.write("abd")
    await retired.app.apply((await retired.app.plan("config.yml")).run, expected_checksum=None)
    assert await list_unpruned(retired) == []


@pytest.mark.long
async def test_object_whose_delete_waits_or_was_rejected_is_not_offered_for_pruning(retired: Installation) -> None:
    request = str((await retired.sync(prune=True)).waiting_run)
    await retired.sync()
    assert await list_unpruned(retired) == []

    token = SecretStr((await create_token(retired.context, "grace", Role.APPROVER)).text)
    await retired.app.reject(request, reason="still in use", token=token)
    for prunes in (False, False, True):
        status = await retired.sync(prune=prunes)
        assert status.unpruned_objects == 0
        assert status.kept_by_run == {request: 2}


async def test_long_list_is_counted_in_full_and_named_in_part(site: Installation) -> None:
    kept = [{"name": f"kept{number}"} for number in range(30)]
    site.cli.source(*kept, *({"name": f"gone{number:02}"} for number in range(22)))
    await site.sync()
    site.cli.source(*kept)
    status = await site.sync()

    assert status.unpruned_objects == 22
    assert list(status.unpruned_examples) == [f"BuiltinTag 'gone{number:02}'" for number in range(20)]
    assert "'gone02', and 19 more." in " ".join(site.cli.expect(0, "status").split())


@pytest.mark.parametrize(
    "summary",
    [{"unpruned_objects": "many"}, {"unpruned_objects": 1, "unpruned_examples": 7}, {"unpruned_objects": 10**12}],
)
async def test_damaged_summary_counts_nothing(
    site: Installation, private_dsns: dict[str, str], summary: dict[str, object]
) -> None:
    await site.sync()
    async with connection_to(private_dsns["admin"]) as connection:
        await connection.execute("update ledger.last_pass set summary = $1", json.dumps(summary))
        assert await connection.fetchval("select unpruned_objects from ledger.sync") == 0
    assert await list_unpruned(site) == []
