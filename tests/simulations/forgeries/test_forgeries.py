"""Some episodes of edited plans, which ``tests.simulations.forgeries`` describes. ``FORGERY_SEEDS`` selects others."""

from collections.abc import Callable
from pathlib import Path

import pytest

from tests.simulations.forgeries.episode import get_rules, run_episode
from tests.support.seeds import list_seeds


@pytest.mark.slow
@pytest.mark.parametrize("seed", list_seeds("FORGERY_SEEDS", "1-3"), ids="forgery seed {}".format)
async def test_committer_cannot_get_round_a_rule(
    seed: int, tmp_path: Path, record_property: Callable[[str, object], None]
) -> None:
    result = await run_episode(seed, tmp_path)
    record_property("situations", dict(result.situations))
    if result.faults:
        summary = f"Seed {seed} breaks {sorted(set(result.faults))} under {get_rules(seed)}."
        command = f'FORGERY_SEEDS={seed} make test PYTEST_ARGS="tests/simulations/forgeries"'
        pytest.fail("\n".join([summary, *result.story, f"Repeat it with: {command}"]), pytrace=False)
