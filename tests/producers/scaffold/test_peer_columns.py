"""Links between files whose cells do not hold the key of their peer."""

import pytest

from tests.support.harness.scaffold import Trial
from tests.support.plans.acme_schema import kind
from tests.support.plans.lab_schema import attribute, relationship
from tests.support.servers.sandbox import RunningSandbox

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("sandbox")]

VLANS = "Line,VID,Name\n1, 2 ,Users\n2,1,Voice\n"
DEVICES = "Name,VLAN\nsw1,2\nsw2,TBD\n"


@pytest.fixture
def sandbox(trial: Trial) -> RunningSandbox:
    vlan = kind("Vlan", attribute("vid", "Number", optional=True))
    links = [relationship("vlan", "AcmeVlan"), relationship("trunk", "AcmeVlan", cardinality="many")]
    return trial.serve_kinds(vlan, kind("Device", *links))


def init(trial: Trial, argument: str = ".", **files: str) -> str:
    for name, text in files.items():
        (trial.folder / f"{name}.csv").write_text(text)
    return " ".join(trial.run("init", argument).split())


def test_link_resolves_by_a_unique_column_and_an_update_keeps_it(trial: Trial) -> None:
    output = init(trial, vlans=VLANS, devices='Name,VLAN,Trunk\nsw1,2,"1, 2"\nsw2,TBD,\n')

    assert "filled and unique" in output
    assert trial.list_creates("AcmeDevice")["sw1"] == {"vlan": "Users", "trunk": "Users Voice"}
    assert "track_renames" not in trial.read()
    assert "Nothing is new." in init(trial, "--update")
    assert "Nothing is new." in init(trial, "--update", devices="Name,VLAN,Trunk\nsw1,,\n")


@pytest.mark.parametrize(
    ("vlans", "reason"),
    [
        (f"{VLANS}3,1,Guests\n", "VID in vlans, which has blank or repeated values"),
        (f"{VLANS}3,TBD,Guests\n", "VID in vlans, which has blank or repeated values"),
        ("id,VID,Name\n7,2,Users\n", "neither the key nor the id"),
        ("Old,New,Name\n1,2,Users\n2,1,Voice\n", "matches both Old in vlans and New in vlans"),
        ("Name\nUsers\n", "none of its values is the name"),
    ],
)
def test_link_that_cannot_resolve_is_omitted_with_the_reason(trial: Trial, vlans: str, reason: str) -> None:
    assert reason in init(trial, vlans=vlans, devices=DEVICES)
    assert trial.list_creates("AcmeDevice") == {"sw1": {}, "sw2": {}}
    assert "id_column" not in trial.read()


def test_link_to_an_existing_object_stays_a_link_by_key(trial: Trial, sandbox: RunningSandbox) -> None:
    sandbox.store.create("AcmeVlan", {"name": "Guests"})
    init(trial, vlans=VLANS, devices="Name,VLAN\nsw1,Guests\n")
    assert trial.list_creates("AcmeDevice") == {"sw1": {"vlan": "Guests"}}


def test_update_gives_an_existing_entry_no_row_ids(trial: Trial) -> None:
    init(trial, vlans=VLANS)
    assert "not the id_column of the existing entry" in init(trial, "--update", devices=DEVICES)
    assert trial.list_creates("AcmeDevice") == {"sw1": {}, "sw2": {}}

    edited = trial.read().replace("mapping: vlans\n", "mapping: vlans\n    id_column: VID\n")
    (trial.folder / "config.yml").write_text(edited)
    init(trial, "--update")
    assert trial.list_creates("AcmeDevice")["sw1"] == {"vlan": "Users"}


def test_line_numbers_are_not_mistaken_for_the_numbers_of_vlans(trial: Trial) -> None:
    output = init(trial, vlans="No,VID,Name\n1,10,Users\n2,20,Voice\n", devices="Name,VLAN\nsw1,1\n")
    assert "No in vlans, which looks like line numbers" in output
    assert trial.list_creates("AcmeDevice") == {"sw1": {}}

    edited = trial.read().replace("mapping: vlans\n", "mapping: vlans\n    id_column: 'No'\n")
    (trial.folder / "config.yml").write_text(edited)
    init(trial, "--update")
    assert trial.list_creates("AcmeDevice") == {"sw1": {"vlan": "Users"}}


def test_consecutive_numbers_are_linked_if_their_heading_names_the_peer(trial: Trial) -> None:
    init(trial, vlans="VLAN Ref,VID,Name\n1,10,Users\n2,20,Voice\n", devices="Name,VLAN\nsw1,1\n")
    assert trial.list_creates("AcmeDevice") == {"sw1": {"vlan": "Users"}}


def test_unknown_numbers_are_not_duplicates(trial: Trial) -> None:
    init(trial, vlans=VLANS, devices=DEVICES)
    (trial.folder / "vlans.csv").write_text(f"{VLANS}3,TBD,Guests\n4,TBD,Cameras\n")
    assert trial.list_creates("AcmeDevice") == {"sw1": {"vlan": "Users"}, "sw2": {}}


def test_range_of_vlans_arrives_although_no_cell_had_one(trial: Trial) -> None:
    init(trial, vlans=VLANS, devices="Name,Trunk\nsw1,2\nsw2,TBD\nsw3,\n")
    assert "Nothing is new." in init(trial, "--update", devices="Name,Trunk\nsw1,1 - 2\nsw2,TBD\nsw3,\n")
    creates = trial.list_creates("AcmeDevice")
    assert {name: fields.get("trunk") or None for name, fields in creates.items()} == {
        "sw1": "Users Voice",
        "sw2": None,
        "sw3": None,
    }


def test_wide_range_keeps_the_link_and_its_missing_vlans_are_problems(trial: Trial) -> None:
    output = init(trial, vlans=VLANS, devices="Name,Trunk\nsw1,1-100\n")
    assert "reference_by: id" in trial.read()
    assert "--continue-on-error" in output


def test_name_of_a_vlan_is_not_read_as_a_range(trial: Trial) -> None:
    init(trial, vlans=f"{VLANS}3,30,1-2\n", devices="Name,Trunk\nsw1,1-2\n")
    assert trial.list_creates("AcmeDevice") == {"sw1": {"trunk": "1-2"}}


def test_update_does_not_expand_the_ranges_of_a_table_that_is_mapped(trial: Trial) -> None:
    init(trial, vlans=VLANS, devices="Name,Trunk\nsw1,2\n")
    for name in ("config.yml", "config.init.lock"):
        (trial.folder / name).write_text(trial.read(name).replace(" | expand_vlans", ""))
    init(trial, "--update")
    assert "expand_vlans" not in trial.read()
