"""A plan loads only the ownership that it can use, and its guards still see all that they need."""

import pytest

from ledger.ownership.partial import attach_reader
from ledger.ownership.rules import Ownership
from ledger.projections.ownership_table import StoredOwnership
from tests.support.harness.sheets import DEVICES, PORTS, SITES, Sheets, cli, sheets
from tests.support.plans.planning import entry, mapped

__all__ = ["cli", "sheets"]

VLANS = entry("LabVlan", "vlans", ["name"], mapped("name"))


@pytest.fixture
def loaded(monkeypatch: pytest.MonkeyPatch) -> set[str]:
    """Return the ids of the nodes whose ownership is read from the database, by whichever query."""
    node_ids: set[str] = set()
    initialise = StoredOwnership.__init__

    def initialise_and_note(stored, *rows):
        initialise(stored, *rows)
        node_ids.update(stored.documents)

    monkeypatch.setattr(StoredOwnership, "__init__", initialise_and_note)
    return node_ids


async def test_small_source_loads_nothing_about_other_kinds(sheets: Sheets, loaded: set[str]) -> None:
    await sheets.sync()
    sheets.syncs["vlans"] = [VLANS]
    sheets.files["vlans"] = "name\nvoice\n"
    loaded.clear()
    await sheets.sync(name="vlans")
    sheets.files["vlans"] += "guest\n"
    await sheets.sync(name="vlans")

    own = {sheets.find("voice"), sheets.find("guest")}
    assert len(loaded - own) <= 1  # One row shows that other sources exist.


async def test_source_that_enriches_devices_loads_nothing_about_their_ports(sheets: Sheets, loaded: set[str]) -> None:
    await sheets.sync()
    sheets.syncs["notes"] = [entry("LabDevice", "notes", ["name"], mapped("name"), mapped("note"), update_only=True)]
    sheets.files["notes"] = "name,note\nsw1,core\n"
    loaded.clear()
    await sheets.sync(name="notes")

    devices = {sheets.find(f"sw{number}") for number in range(1, 5)}
    assert sheets.read()[sheets.find("sw1")]["note"] == "core"
    assert len(loaded - devices) <= 1


async def test_device_stays_if_an_unread_object_of_another_source_lists_it(sheets: Sheets) -> None:
    with_devices = entry("LabVlan", "vlans", ["name"], mapped("name"), mapped("devices", reference="LabDevice"))
    sheets.syncs = {"sheets": [SITES, DEVICES], "vlans": [with_devices]}
    sheets.files["vlans"] = "name,devices\nvoice,sw4\n"
    await sheets.sync()
    await sheets.sync(name="vlans")
    sheets.remove("SN4")
    result = await sheets.sync()

    assert sum(part.deletes_count for part in result.plan.parts) == 0
    assert "vlans" in " ".join(result.plan.warnings)


async def test_device_stays_if_another_source_maps_its_unread_port(sheets: Sheets) -> None:
    sheets.syncs = {"sheets": [SITES, DEVICES], "ports": [PORTS]}
    await sheets.sync()
    await sheets.sync(name="ports")
    sheets.remove("SN4")
    result = await sheets.sync()

    assert sum(part.deletes_count for part in result.plan.parts) == 0
    assert "sw4" in sheets.names


async def test_later_records_are_those_of_the_first_read(sheets: Sheets, context) -> None:
    await sheets.sync()
    queries = (await context.get_ledger()).ownership
    await queries.wait_until_current(1)
    whole = await queries.read(1)
    first = await queries.read_own(1, "vlans")
    sheets.replace("SN1", "SN9")
    sheets.files["devices"] += "5,sw5,,SN5,ams\n"
    await sheets.sync()

    assert dict(await queries.read_others(1, "vlans", first.position, None)) == dict(whole.objects)


def test_node_that_is_not_loaded_never_passes_for_unowned() -> None:
    ownership = attach_reader(Ownership(StoredOwnership(()), lacks_others=True), lambda _: {})
    ownership.load(["read"])

    assert ownership.objects.get("read") is None
    with pytest.raises(RuntimeError):
        ownership.objects.get("unread")
