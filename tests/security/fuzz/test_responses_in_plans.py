"""Unusual values at the destination result in a complete plan or an expected error."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from ledger.core.errors import ApplyLedgerError
from ledger.core.exit_codes import ExitCode
from ledger.plan.read import load_plan_artifact
from tests.security.fuzz.responses.documents import nested
from tests.support.fakes.reader import FakeDestination
from tests.support.plans.planning import entry, mapped, plan, write_config

ODD: list[Any] = [
    "nul \x00 inside",
    "half \ud800 a pair",
    "\ufeffmark \u202e and \u200b nothing",
    "x" * 1_000_000,
    10**300,
    -(10**700),
    1e308,
    True,
    404.0,
    [],
    {},
    [None, [1, {"a": None}]],
    nested(60),
    nested(90),
    {"identity": {"name": "x"}, "peer_kind": "BuiltinTag"},
]


@pytest.mark.rules("G11", "A20")
@pytest.mark.parametrize("odd", ODD, ids=lambda odd: repr(odd)[:40])
@pytest.mark.parametrize("field", ["name", "description"])
async def test_ff19_unusual_destination_value_is_compared_or_rejected(tmp_path: Path, field: str, odd: Any) -> None:
    destination = FakeDestination()
    destination.add("BuiltinTag", **{"name": "prod", "description": "a", field: odd})
    rows = {"tags": [{"id": 1, "name": "prod", "description": "b"}]}
    tags = entry("BuiltinTag", "tags", ["name"], mapped("name"), mapped("description"))
    try:
        run = await plan(write_config(tmp_path, rows, [tags]), destination, tmp_path / "runs")
    except ApplyLedgerError as error:
        _assert_actionable(error)
        assert not list((tmp_path / "runs").rglob("manifest.json"))
    else:
        actions = {operation.action for operation in load_plan_artifact(run.run_dir).operations}
        assert actions == ({"update"} if field == "description" else {"create", "delete"})


def _assert_actionable(error: ApplyLedgerError) -> None:
    assert error.exit_code is ExitCode.REFUSED, error
    assert error.next_action
    assert len(str(error).encode()) < 5000
