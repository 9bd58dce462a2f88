"""Every short history of three switches. ``tests.simulations.fuzz.small_world`` describes them."""

from pathlib import Path
from unittest import mock

import pytest

from ledger import Application
from tests.simulations.fuzz.small_world.invariants import Invariant
from tests.simulations.fuzz.small_world.search import Result, Search, repeat_history
from tests.simulations.fuzz.small_world.states import parse_steps
from tests.simulations.fuzz.small_world.variants import (
    MASS_DELETE,
    MAX_DELETES,
    MORE_THAN,
    ONLY_MASS_DELETE,
    PRUNE_AFTER,
    RECOMMENDED,
    VARIANTS,
    Variant,
)
from tests.simulations.fuzz.small_world.world import open_world

pytestmark = pytest.mark.slow

_SWITCH_REMOVALS = 7
_REQUESTS = {
    # Any switches, the address, the cable, and the port that no row refers to.
    RECOMMENDED: _SWITCH_REMOVALS + 3,
    MASS_DELETE: _SWITCH_REMOVALS + 3,
    # The same without the cable.
    MAX_DELETES: _SWITCH_REMOVALS + 2,
    # sw1, or several switches.
    MORE_THAN: 5,
    # Any switches that include sw1, and the address.
    ONLY_MASS_DELETE: 5,
    # Those five releases. When the grace period has passed, the four of switches again, and five deletes: sw2, sw3,
    # both, the spare port, and sw3 beside the release of sw1's address.
    PRUNE_AFTER: 5 + 4 + 5,
}
"""How many requests the first removals lead to."""


async def _search(folder: Path, variant: Variant, further_steps: int) -> Result:
    async with open_world(folder, variant) as world:
        result = await Search(world, further_steps=further_steps).run()
    print(result)
    assert not result.failures, "\n".join(map(str, result.failures))
    return result


async def _check_history(folder: Path, variant: Variant, history: str) -> None:
    async with open_world(folder, variant) as world:
        failure = await repeat_history(world, parse_steps(history))
    assert failure is None, str(failure)


@pytest.mark.timeout(900)
@pytest.mark.parametrize(
    "variant",
    [
        pytest.param(variant, id=name, marks=() if variant is RECOMMENDED else pytest.mark.long)
        for name, variant in VARIANTS.items()
    ],
)
async def test_every_decision_about_every_removal_keeps_exactly_what_the_person_chose(
    tmp_path: Path, variant: Variant
) -> None:
    result = await _search(tmp_path, variant, further_steps=0)
    assert result.steps["approve"] == _REQUESTS[variant]
    assert result.steps["reject"] == _REQUESTS[variant]
    assert result.steps["keep"] > _REQUESTS[variant]
    assert result.steps["edit"] > 0


@pytest.mark.weekly
@pytest.mark.timeout(3600)
@pytest.mark.parametrize("variant", VARIANTS.values(), ids=VARIANTS)
async def test_no_step_after_a_decision_loses_a_kept_object_or_leads_to_a_dead_end(
    tmp_path: Path, variant: Variant
) -> None:
    result = await _search(tmp_path, variant, further_steps=1)
    assert result.steps.keys() >= {"restore", "repatch", "label", "edit", "lift"}


@pytest.mark.long
@pytest.mark.parametrize(
    ("variant", "history"),
    [
        pytest.param(RECOMMENDED, "remove sw1; reject; edit sw2:eth0", id="port of a kept cable"),
        pytest.param(RECOMMENDED, "remove sw1; edit sw2:eth0; reject; lift; approve", id="port of a waiting cable"),
        pytest.param(RECOMMENDED, "mistype; remove sw1", id="request beside a cable that stays"),
        pytest.param(ONLY_MASS_DELETE, "mistype; remove sw2", id="pass beside a cable that stays"),
        pytest.param(ONLY_MASS_DELETE, "remove sw1; reject; remove sw2; approve", id="override without a token"),
        pytest.param(MORE_THAN, "remove sw1; reject; remove sw2; approve", id="override of an approver"),
        pytest.param(PRUNE_AFTER, "remove sw1; approve; wait; reject; remove sw2; wait; approve", id="late override"),
        pytest.param(PRUNE_AFTER, "remove sw1 sw2 sw3; reject; wait; lift; approve; wait; approve", id="late release"),
    ],
)
async def test_change_beside_an_object_that_stays_gets_the_decision_that_it_needs(
    tmp_path: Path, variant: Variant, history: str
) -> None:
    await _check_history(tmp_path, variant, history)


@pytest.mark.long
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
    await _check_history(tmp_path, RECOMMENDED, history)


@pytest.mark.long
async def test_history_fails_with_its_command_if_a_rejection_keeps_more_than_it_names(tmp_path: Path) -> None:
    reject = Application.reject

    async def reject_everything(app: Application, run_id: str, **options: object) -> object:
        return await reject(app, run_id, **{**options, "only": ()})  # type: ignore[arg-type]

    async with open_world(tmp_path, RECOMMENDED) as world:
        with mock.patch.object(Application, "reject", reject_everything):
            failure = await repeat_history(world, parse_steps("remove sw1 sw2; keep sw1"))
    assert failure is not None
    assert failure.invariant is Invariant.KEEPS_ONLY_THE_CHOSEN
    assert str(failure).endswith('make small-world RULES=recommended STEPS="remove sw1 sw2; keep sw1"')
