"""Which run a typed name selects."""

from pathlib import Path

import pytest

from ledger.app.lookup import find_run
from ledger.core.errors import UsageError
from ledger.plan.files import PLAN_DIRECTORY

RUN_ID = "20261229T2300-45904bb3"


async def test_id_copied_with_a_full_stop_does_not_select_a_planted_run(tmp_path: Path) -> None:
    for name in (f"netbox/{RUN_ID}", f"lab/{RUN_ID}."):
        (tmp_path / name / PLAN_DIRECTORY).mkdir(parents=True)

    with pytest.raises(UsageError, match="Several runs"):
        await find_run(f"{RUN_ID}.", tmp_path, None)
    assert await find_run("45904bb3", tmp_path, None) == RUN_ID
    assert await find_run(f"lab/{RUN_ID}.", tmp_path, None) == f"lab/{RUN_ID}."
