"""Random histories in which names pass from one switch to another. ``SHEET_SEEDS=1-100`` runs more of them."""

from collections.abc import Callable

import pytest

from tests.producers.renames.name_history import NameHistory
from tests.support.harness.sheets import Sheets, cli, sheets
from tests.support.seeds import list_seeds

__all__ = ["cli", "sheets"]

pytestmark = pytest.mark.slow


@pytest.mark.long
@pytest.mark.parametrize("seed", list_seeds("SHEET_SEEDS", "1-6"))
async def test_no_object_receives_the_values_of_another_without_a_decision(
    sheets: Sheets, seed: int, record_property: Callable[[str, object], None]
) -> None:
    history = NameHistory(sheets, seed)
    await history.sync()
    for _ in range(3):
        for _ in range(history.random.randint(1, 2)):
            history.edit()
        await history.sync()
        while history.random.random() < 0.7 and await history.decide(chance_of_approval=0.4):
            pass
    await history.settle()
    await history.reuse_retired_name()
    record_property("situations", dict(history.situations))
