"""An id that a pass has not found may be another object's when it returns."""

import json
from contextlib import nullcontext

import pytest

from ledger import PlanOptions, Policy
from producers.errors import PlanRefusedError
from producers.planner.result import Plan
from tests.support.harness.cli import CONFIGURATION
from tests.support.harness.installation import Installation

pytestmark = pytest.mark.slow

COMPLETE = PlanOptions()
PARTIAL = PlanOptions(only=("a",))


def write(site: Installation, names: dict[int, str | None]) -> None:
    site.cli.source()
    rows = [{"id": row_id, "name": name, "description": "old"} for row_id, name in names.items()]
    (site.cli.folder / "data/tags.jsonl").write_text("\n".join(map(json.dumps, rows)))
    (site.cli.folder / "config.yml").write_text(CONFIGURATION + "track_renames: true\n")


async def sync(site: Installation, names: dict[int, str | None], options: PlanOptions = COMPLETE) -> Plan:
    write(site, names)
    return (await site.app.sync("config.yml", options)).plan


def is_doubted(plan: Plan) -> bool:
    return plan.held_part is not None and any(hold.cause == "reassigned_ids" for hold in plan.held_part.holds)


@pytest.mark.long
@pytest.mark.parametrize("continue_on_error", [True, False], ids=["skipped", "refused"])
async def test_id_is_missed_although_another_row_is_invalid(site: Installation, continue_on_error: bool) -> None:
    await sync(site, {1: "a", 2: "b", 3: "c"})
    with nullcontext() if continue_on_error else pytest.raises(PlanRefusedError):
        await sync(site, {1: "a", 2: None}, PlanOptions(prune=True, continue_on_error=continue_on_error))
    assert is_doubted(await sync(site, {1: "a", 2: "x", 3: "y"}))
    assert sorted(site.read()) == ["a", "c", "x"]


async def test_id_is_missed_although_its_key_is_there_under_another_id(site: Installation) -> None:
    await sync(site, {1: "a", 2: "b"})
    await sync(site, {1: "a", 3: "b"}, PARTIAL)
    assert is_doubted(await sync(site, {1: "a", 2: "x", 3: "b"}))


async def test_row_is_renamed_once_its_new_id_is_recorded(site: Installation) -> None:
    await sync(site, {1: "a", 2: "b"})
    await sync(site, {1: "a", 3: "b"})
    await sync(site, {1: "a", 3: "x"})
    assert sorted(site.read()) == ["a", "x"]


@pytest.mark.long
async def test_approval_ends_the_doubt_about_an_id(site: Installation) -> None:
    await sync(site, {1: "a", 2: "b"})
    await sync(site, {1: "a"}, PARTIAL)
    held = await sync(site, {1: "a", 2: "x"})
    await site.app.approve(held.run_id, reason="It was renamed")
    await site.app.wait(held.run_id)
    await sync(site, {1: "a", 2: "y"})
    assert sorted(site.read()) == ["a", "y"]


@pytest.mark.parametrize("is_rejected", [False, True], ids=["waiting", "rejected"])
async def test_id_is_missed_once_a_plan_with_its_delete_is_committed(site: Installation, is_rejected: bool) -> None:
    await sync(site, {1: "a", 2: "b", 3: "c"})
    write(site, {1: "a"})
    plan = await site.app.plan("config.yml", PlanOptions(prune=True))  # It is held as a mass delete.
    await site.app.commit(plan.run, expected_checksum=plan.plan_checksum, policy=Policy(allow_deletes=True))
    assert (await site.app.wait(plan.run_id)).status == "waiting"
    if is_rejected:
        await site.app.reject(plan.run_id, reason="They are still in use")
    write(site, {1: "a", 2: "b", 3: "x"})
    assert is_doubted(await site.app.plan("config.yml"))


async def drop_and_revert(site: Installation, options: PlanOptions) -> None:
    """Sync the rows a, b and c, then sync twice without row 3, and revert its loss."""
    await sync(site, {1: "a", 2: "b", 3: "c"})
    write(site, {1: "a", 2: "b"})
    policy = Policy(allow_deletes=True)
    loss = (await site.app.sync("config.yml", options, policy=policy)).plan
    await site.app.sync("config.yml", options, policy=policy)
    revert = await site.app.revert(loss.run_id)
    await site.app.apply(revert.run, expected_checksum=revert.plan_checksum)


@pytest.mark.long
@pytest.mark.parametrize("prune", [True, False], ids=["deleted", "released"])
async def test_id_is_still_missed_after_a_revert_has_restored_it(site: Installation, prune: bool) -> None:
    await drop_and_revert(site, PlanOptions(prune=prune))
    assert is_doubted(await sync(site, {1: "a", 2: "b", 3: "x"}))
    assert sorted(site.read()) == ["a", "b", "c"]


@pytest.mark.long
async def test_restored_id_is_trusted_once_its_row_has_been_back(site: Installation) -> None:
    await drop_and_revert(site, PlanOptions(prune=True))
    await sync(site, {1: "a", 2: "b", 3: "c"})
    await sync(site, {1: "a", 2: "b", 3: "x"})
    assert sorted(site.read()) == ["a", "b", "x"]
