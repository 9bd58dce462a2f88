"""The comparison of the ledger's baselines with the destination."""

import gc
import tracemalloc
from unittest import mock

import pytest

from ledger.app.reports.drift import find_drift
from ledger.audit.drift.baselines import read_objects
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


@pytest.mark.long
@pytest.mark.slow
async def test_baselines_of_an_object_take_less_than_three_kibibytes(lab: Lab) -> None:
    inventory = build_inventory("note", "ams", "red")
    inventory["Host"] = {f"sw{number}": inventory["Host"]["sw1"] for number in range(60)}
    await lab.sync("netbox", inventory)

    async with lab.pipeline.open_reader() as reader, lab.pipeline.open_ledger() as ledger:
        schema = await reader.schema()
        tracemalloc.start()
        try:
            objects = await read_objects(ledger, lab.pipeline.binding_id, schema)
            count = len(objects)
            gc.collect()
            with_objects, _ = tracemalloc.get_traced_memory()
            objects.clear()
            gc.collect()
            without_objects, _ = tracemalloc.get_traced_memory()
        finally:
            tracemalloc.stop()

    assert (with_objects - without_objects) / count < 3 * 1024


@pytest.mark.parametrize(("has_live_lease", "advice"), [(True, "try again"), (False, "continue the run")])
async def test_write_in_flight_is_awaited_only_while_its_writer_lives(has_live_lease: bool, advice: str) -> None:
    row = mock.Mock(in_flight=mock.Mock(run_id="run-1"), has_live_lease=has_live_lease, head_position=1)
    ledger = mock.Mock()
    ledger.bindings.get = mock.AsyncMock(return_value=row)
    ledger.runs.list_all = mock.AsyncMock(return_value=[])
    with pytest.raises(UnavailableError) as raised:
        await find_drift(ledger, row, mock.AsyncMock(), None)
    assert advice in raised.value.next_action
