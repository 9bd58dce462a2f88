"""Some episodes of edited plans, which ``tests.simulations.forgeries`` describes. ``FORGERY_SEEDS`` selects others."""

from collections.abc import Callable
from pathlib import Path

import pytest

from tests.simulations.forgeries.episode import get_rules, run_episode
from tests.support.seeds import list_seeds

FIXED_SEEDS = [
    0,  # A create lands on an existing port.
    1,  # A placeholder's id is also the name of a switch.
    4,  # A new LAG gets a member from its template.
    9,  # A delete unlinks protected ports.
    12,  # An approved plan leaves its scope.
    16,  # A name poses as an id.
    19,  # A rejected change returns after a rename.
    22,  # A template creates protected components.
    58,  # A port takes the name of one that has used the allowance.
]
"""Each breaks a rule if the writer trusts what a plan says. After changing the grammar or the steps, choose again."""


@pytest.mark.slow
@pytest.mark.parametrize(
    "seed", list_seeds("FORGERY_SEEDS", ",".join(map(str, FIXED_SEEDS))), ids="forgery seed {}".format
)
async def test_committer_cannot_get_round_a_rule(
    seed: int, tmp_path: Path, record_property: Callable[[str, object], None]
) -> None:
    result = await run_episode(seed, tmp_path)
    record_property("situations", dict(result.situations))
    if result.faults:
        summary = f"Seed {seed} breaks {sorted(set(result.faults))} under {get_rules(seed)}."
        command = f'FORGERY_SEEDS={seed} make test PYTEST_ARGS="tests/simulations/forgeries"'
        pytest.fail("\n".join([summary, *result.story, f"Repeat it with: {command}"]), pytrace=False)
