"""The comparison of the ledger's baselines with the destination."""

from unittest import mock

import pytest

from ledger.app.reports.drift import find_drift
from ledger.core.errors import UnavailableError
from tests.support.harness.lab import Inventory, Lab


def build_inventory(note: str, place: str, tag: str) -> Inventory:
    host = {"note": note, "place": place, "tags": [tag]}
    return {"Campus": {"ams": {}, "fra": {}}, "Tag": {"red": {}, "blue": {}}, "Host": {"sw1": host}}


@pytest.mark.slow
async def test_manual_edit_is_drift_until_the_source_follows_it(lab: Lab) -> None:
    await lab.sync("netbox", build_inventory("old", "ams", "red"))
    assert await lab.list_drift() == []

    lab.edit("sw1", note="new", place=lab.find("fra").id, tags=[lab.find("blue").id])
    assert sorted(await lab.list_drift()) == [("sw1", "note"), ("sw1", "place"), ("sw1", "tags")]

    await lab.sync("netbox", build_inventory("new", "fra", "blue"))
    assert await lab.list_drift() == []


@pytest.mark.parametrize(("has_live_lease", "advice"), [(True, "try again"), (False, "continue the run")])
async def test_write_in_flight_is_awaited_only_while_its_writer_lives(has_live_lease: bool, advice: str) -> None:
    row = mock.Mock(in_flight=mock.Mock(run_id="run-1"), has_live_lease=has_live_lease, head_position=1)
    ledger = mock.Mock()
    ledger.bindings.get = mock.AsyncMock(return_value=row)
    ledger.runs.list_all = mock.AsyncMock(return_value=[])
    with pytest.raises(UnavailableError) as raised:
        await find_drift(ledger, row, mock.AsyncMock(), None)
    assert advice in raised.value.next_action
