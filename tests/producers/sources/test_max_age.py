"""A file that is older than ``max_age`` is a problem of a sync, which still runs."""

import os
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from ledger.core.errors import ConfigurationError
from producers.errors import OutdatedFileError
from producers.sources.files import JsonSource
from tests.support.harness.sheets import PRUNE, Sheets, cli, sheets

__all__ = ["cli", "sheets"]


def set_age(path: Path, *, days: int) -> None:
    timestamp = (datetime.now(UTC) - timedelta(days=days)).timestamp()
    os.utime(path, (timestamp, timestamp))


@pytest.mark.long
async def test_old_file_is_a_problem_and_is_still_synced(sheets: Sheets) -> None:
    sheets.settings["max_age"] = "2d"
    config_file = sheets.write()
    set_age(sheets.cli.folder / "ports.csv", days=3)

    result = await sheets.app.sync(config_file)

    (problem,) = result.plan.findings
    assert problem.code == OutdatedFileError.code
    assert "The file ports.csv was last modified on" in problem.message
    assert "eth0" in sheets.names


@pytest.mark.long
async def test_problem_follows_the_time_of_a_file_whose_bytes_stay_the_same(sheets: Sheets) -> None:
    sheets.settings["max_age"] = "2d"
    config_file = sheets.write()
    for _ in range(2):
        await sheets.app.sync(config_file)

    outcomes = []
    for days in (1, 3, None, 0, None):
        if days is not None:
            set_age(sheets.cli.folder / "devices.csv", days=days)
        result = await sheets.app.sync(config_file)
        outcomes.append((len(result.plan.findings), result.shortcut))

    assert outcomes == [(0, True), (1, False), (1, True), (0, False), (0, True)]


async def test_plan_does_not_call_the_changes_of_an_old_file_skipped(sheets: Sheets) -> None:
    sheets.settings["max_age"] = "2d"
    config_file = sheets.write()
    set_age(sheets.cli.folder / "ports.csv", days=3)

    output = sheets.cli.expect(0, "plan", "--config-file", str(config_file))

    assert "Problems (1). Any change that they block is skipped" in output


@pytest.mark.long
async def test_new_max_age_is_no_new_address(sheets: Sheets) -> None:
    await sheets.sync()
    sheets.settings["max_age"] = "2d"
    sheets.remove("ip3")

    await sheets.sync(PRUNE)

    assert "ip3" not in sheets.names


def test_each_file_of_a_folder_of_hosts_has_its_own_age(tmp_path: Path) -> None:
    (tmp_path / "facts").mkdir()
    for host, days in {"sw1": 0, "sw2": 3, "sw3": 9}.items():
        (tmp_path / f"facts/{host}.json").write_text('{"serial": "A"}')
        set_age(tmp_path / f"facts/{host}.json", days=days)
    source = JsonSource(settings={"directory": ".", "max_age": "48h"}, base_directory=tmp_path)

    (problem,) = source.check_age(["facts"], datetime.now(UTC))

    assert problem.message.startswith("The file facts/sw3.json ")
    assert problem.message.endswith("Also too old: facts/sw2.json.")


@pytest.mark.parametrize("max_age", [2, "2", "0d", "-1d", "two days", "", True, ["2d"]])
def test_invalid_max_age_is_refused(tmp_path: Path, max_age: object) -> None:
    with pytest.raises(ConfigurationError, match="'max_age' is"):
        JsonSource(settings={"directory": ".", "max_age": max_age}, base_directory=tmp_path)
