"""An incremental plan equals a full one, whatever was edited in between."""

from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from scripts.servers.sandbox.faults import FaultRule
from tests.support.harness.hand_edits import SITE, TAG, HandEdits
from tests.support.harness.real_writer import REAL_SCHEMA, TOKEN
from tests.support.servers.live_infrahub import LiveBranch, LiveInfrahub
from tests.support.servers.sandbox import RunningSandbox


@pytest.fixture
def main() -> Iterator[LiveBranch]:
    with RunningSandbox(REAL_SCHEMA, token=TOKEN) as sandbox:
        yield LiveBranch(LiveInfrahub(sandbox.url, TOKEN), "main")


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.rules("A63", "C38")
@pytest.mark.parametrize("on_main", [True, False])
async def test_plans_agree_after_random_edits(main: LiveBranch, tmp_path: Path, on_main: bool) -> None:
    hand = HandEdits(main if on_main else main.infrahub.new_branch(), tmp_path, is_sandbox=True)
    edits = hand.prepare_edits()

    await hand.check(edits, seed=on_main, rounds=len(edits))  # No edit can end the reuse of a listing for another.
    await hand.check_reuse()


@pytest.mark.slow
@pytest.mark.parametrize(("action", "read"), [("Merge", "incremental"), ("Rebase", "full")])
async def test_plans_agree_after_edits_arrive_from_another_branch(
    main: LiveBranch, tmp_path: Path, action: str, read: str
) -> None:
    hand = HandEdits(main, tmp_path, is_sandbox=True)
    edits, branch = hand.prepare_edits(), main.infrahub.new_branch()
    hand.branch, destination = (branch, main) if action == "Merge" else (main, branch)
    for edit in edits:
        edit()
    hand.branch = destination
    await hand.plan()

    main.query(f'mutation {{ Branch{action}(data: {{name: "{branch.name}"}}) {{ ok }} }}')

    await hand.assert_plans_agree(read)


@pytest.mark.slow
@pytest.mark.parametrize("on_main", [True, False])
async def test_every_edit_moves_the_revision(main: LiveBranch, tmp_path: Path, on_main: bool) -> None:
    hand = HandEdits(main if on_main else main.infrahub.new_branch(), tmp_path, is_sandbox=True)

    await hand.check_revisions(hand.prepare_edits(all_effective=True))


@pytest.mark.parametrize("action", ["Merge", "Rebase"])
@pytest.mark.slow
async def test_merge_and_rebase_move_the_revision_even_without_a_new_time(
    main: LiveBranch, tmp_path: Path, action: str
) -> None:
    branch = main.infrahub.new_branch()
    hand = HandEdits(main if action == "Merge" else branch, tmp_path, is_sandbox=True)
    hand.create(TAG)
    before = await hand.plan_and_watch()

    main.query(f'mutation {{ Branch{action}(data: {{name: "{branch.name}"}}) {{ ok }} }}')

    assert await hand.read_revision(before) != before


@pytest.mark.slow
async def test_listing_is_not_reused_if_it_has_a_write_that_its_revision_lacks(tmp_path: Path) -> None:
    with RunningSandbox(REAL_SCHEMA, token=TOKEN) as sandbox:
        hand = HandEdits(LiveBranch(LiveInfrahub(sandbox.url, TOKEN), "main"), tmp_path, is_sandbox=True)
        site = hand.create(SITE)
        backup = sandbox.store.back_up()
        listing = FaultRule(operation="query", kind=SITE, contains="query Timestamps")
        edit = sandbox.faults.add(listing, before=lambda: sandbox.store.update(site, {"facility": "undone"}))
        await hand.plan()
        assert edit.fired == 1

        sandbox.store.restore(backup)

        await hand.assert_plans_agree()


@pytest.mark.slow
async def test_listing_is_not_reused_after_a_merge(tmp_path: Path) -> None:
    now = datetime.now(UTC)
    with RunningSandbox(REAL_SCHEMA, token=TOKEN, clock=lambda: now) as sandbox:
        main = LiveBranch(LiveInfrahub(sandbox.url, TOKEN), "main")
        hand = HandEdits(main, tmp_path, is_sandbox=True)
        site = hand.create(SITE)
        now += timedelta(seconds=1)
        branch = main.infrahub.new_branch()
        now += timedelta(seconds=1)
        sandbox.store.update(site, {"facility": "merged"}, branch=branch.name)
        now += timedelta(seconds=2)
        for _ in range(10):
            hand.create(SITE)
        await hand.plan()

        now -= timedelta(seconds=1)  # The merge began earlier, so the ten newest times stay the same.
        main.query(f'mutation {{ BranchMerge(data: {{name: "{branch.name}"}}) {{ ok }} }}')

        await hand.assert_plans_agree()
        assert SITE in hand.listed_kinds


@pytest.mark.slow
async def test_edit_of_the_last_of_many_objects_moves_the_revision(main: LiveBranch, tmp_path: Path) -> None:
    hand = HandEdits(main, tmp_path, is_sandbox=True)
    tags = [hand.create(TAG) for _ in range(11)]

    await hand.check_revisions([lambda: hand.update(tags[8], description={"value": "the last by name"})])


@pytest.mark.slow
async def test_write_that_is_overtaken_by_a_later_one_moves_the_revision(tmp_path: Path) -> None:
    now = datetime.now(UTC)
    with RunningSandbox(REAL_SCHEMA, token=TOKEN, clock=lambda: now) as sandbox:
        hand = HandEdits(LiveBranch(LiveInfrahub(sandbox.url, TOKEN), "main"), tmp_path, is_sandbox=True)
        tag = hand.create(TAG)
        now += timedelta(seconds=2)
        hand.create(TAG)
        before = await hand.plan_and_watch()

        now -= timedelta(seconds=1)
        hand.update(tag, description={"value": "slow"})

        assert await hand.read_revision(before) != before
