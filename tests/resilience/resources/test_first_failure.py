"""A full disk does not hide an earlier error."""

from __future__ import annotations

from pathlib import Path

import pytest
from structlog.testing import capture_logs

from ledger.core.errors import ApplyLedgerError
from producers.errors import PlanRefusedError
from tests.support.fakes.reader import FakeDestination
from tests.support.plans.planning import entry, mapped, plan, write_config

TAGS = entry("BuiltinTag", "tags", ["name"], mapped("name"))


def _raise_disk_full(*_: object) -> None:
    raise ApplyLedgerError(
        "Disk full.", checked="run.json", expected="a file", found="No space left", next_action="free space"
    )


@pytest.mark.rules("G11")
async def test_plan_refusal_is_raised_when_run_record_cannot_be_written(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("producers.planner.run.write_run_record", _raise_disk_full)
    loaded = write_config(tmp_path, {"tags": [{"id": "1", "name": None}]}, [TAGS])
    with capture_logs() as logs, pytest.raises(PlanRefusedError):
        await plan(loaded, FakeDestination(namespaces=()), tmp_path)
    assert any("No space left" in line.get("error", "") for line in logs)
