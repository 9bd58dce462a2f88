"""Every short history of three switches. ``tests.fuzz.small_world`` describes them."""

from __future__ import annotations

from pathlib import Path
from unittest import mock

import pytest

from ledger import Application
from tests.fuzz.small_world.invariants import Invariant
from tests.fuzz.small_world.search import Result, Search, repeat_history
from tests.fuzz.small_world.states import parse_steps
from tests.fuzz.small_world.world import Rules, open_world

pytestmark = pytest.mark.slow


async def _search(folder: Path, rules: Rules, further_steps: int) -> Result:
    async with open_world(folder, rules) as world:
        result = await Search(world, rules, further_steps=further_steps).run()
    print(result)
    assert not result.failures, "\n".join(map(str, result.failures))
    return result


# The README's rules hold the removal of any switches (7), of the address, and of the port that no row refers to.
# more_than holds only the removal of sw1, or of several switches.
@pytest.mark.timeout(900)
@pytest.mark.parametrize(("rules", "requests"), [(Rules.README, 9), (Rules.MORE_THAN, 5)], ids=["readme", "more_than"])
async def test_every_decision_about_every_removal_keeps_exactly_what_the_person_chose(
    tmp_path: Path, rules: Rules, requests: int
) -> None:
    result = await _search(tmp_path, rules, further_steps=0)
    assert result.steps["approve"] == result.steps["reject"] == requests
    assert result.steps["keep"] > requests


@pytest.mark.weekly
@pytest.mark.timeout(2400)
@pytest.mark.parametrize("rules", [Rules.README, Rules.MAX_DELETES], ids=["readme", "max_deletes"])
async def test_no_step_after_a_decision_loses_a_kept_object_or_leads_to_a_dead_end(
    tmp_path: Path, rules: Rules
) -> None:
    result = await _search(tmp_path, rules, further_steps=1)
    assert result.steps.keys() >= {"restore", "repatch", "label", "lift"}


@pytest.mark.parametrize(
    "history",
    [
        "remove sw1; reject; label; remove L1/cables",
        "remove sw1; reject; restore sw1/ports; repatch C3",
        "remove sw1; reject; repatch C2; reject",
        "remove sw1 sw3; keep sw3; restore sw1/addresses; repatch C3",
        "remove sw1 sw3; keep X2; remove sw2; keep 10.0.0.1/24; approve; keep C1",
    ],
    ids=[
        "unconfirmed rename of a kept cable",
        "blocked delete of a kept type",
        "rejected re-patch",
        "re-patch beside a blocked delete",
        "undecided cable of a switch that waits for its site",
    ],
)
async def test_longer_history_keeps_its_objects_and_comes_back_in_sync(tmp_path: Path, history: str) -> None:
    async with open_world(tmp_path, Rules.README) as world:
        failure = await repeat_history(world, Rules.README, parse_steps(history))
    assert failure is None, str(failure)


async def test_history_fails_with_its_command_if_a_rejection_keeps_more_than_it_names(tmp_path: Path) -> None:
    reject = Application.reject

    async def reject_everything(app: Application, run_id: str, **options: object) -> object:
        return await reject(app, run_id, **{**options, "only": ()})  # type: ignore[arg-type]

    async with open_world(tmp_path, Rules.README) as world:
        with mock.patch.object(Application, "reject", reject_everything):
            failure = await repeat_history(world, Rules.README, parse_steps("remove sw1 sw2; keep sw1"))
    assert failure is not None
    assert failure.invariant is Invariant.KEEPS_ONLY_THE_CHOSEN
    assert str(failure).endswith('make small-world RULES=readme STEPS="remove sw1 sw2; keep sw1"')
