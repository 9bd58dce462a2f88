"""``init`` on CSV and JSON Lines files whose columns and ids follow no convention."""

import json

import pytest

from tests.support.harness.scaffold import Trial
from tests.support.plans.acme_schema import dropdown, kind
from tests.support.plans.lab_schema import attribute, relationship
from tests.support.plans.netbox_rows import Row

pytestmark = pytest.mark.slow


def init(trial: Trial, source: str, *options: str) -> str:
    output = trial.run("init", "--source", source, "--source-setting", "directory=.", *options)
    if (trial.folder / "schema-extension.yml").exists():
        trial.load_extension()
    return output


def write_rows(trial: Trial, name: str, *rows: Row) -> None:
    (trial.folder / f"{name}.jsonl").write_text("".join(f"{json.dumps(row)}\n" for row in rows))


def test_column_of_any_name_is_converted_and_counted(trial: Trial) -> None:
    columns = {"Life Cycle": "In Use", "none": "Up", "self": "Up", "Serial No.": "A1", "load.avg": 1.5, "row": "r"}
    write_rows(trial, "devices", {"name": "sw1", **columns})
    trial.serve_kinds(kind("Device", dropdown("life_cycle", "in_use"), dropdown("none", "up"), dropdown("self", "up")))

    assert "7 of 7 values" in init(trial, "jsonl", "--add=Serial No.", "--add=load.avg", "--add=row")
    assert trial.list_creates("AcmeDevice") == {
        "sw1": {"life_cycle": "in_use", "none": "up", "self": "up", "serial_no": "A1", "load_avg": "1.5", "row": "r"}
    }


def test_columns_that_ask_for_one_name_each_get_a_field(trial: Trial) -> None:
    text = "name,Rank,rank,Cost $,Cost €,名前,場所,Größe,\nsw1,a,b,c,d,e,f,g,\n"
    (trial.folder / "devices.csv").write_text(text, encoding="utf-8")
    trial.serve_kinds(kind("Device"))
    init(trial, "csv", *(f"--add={column}" for column in text.split(",")[1:8]))

    fields = trial.list_creates("AcmeDevice")["sw1"]
    assert sorted(fields.values()) == list("abcdefg")
    assert (fields["rank"], fields["cost"], fields["grosse"]) == ("b", "c", "g")
    assert "Nothing is new." in trial.run("init", "--update")


def test_csv_columns_with_dots_are_mapped_and_counted_one_by_one(trial: Trial) -> None:
    (trial.folder / "sites.csv").write_text("name\nAMS\n")
    (trial.folder / "devices.csv").write_text("name,site.name,mgmt.host,mgmt.password\nsw1,AMS,h1,x\nsw2,,,\n")
    trial.serve_kinds(kind("Site"), kind("Device", relationship("site", "AcmeSite")))

    assert "5 of 6 values" in init(trial, "csv", "--add", "mgmt.host")
    assert trial.list_creates("AcmeDevice") == {"sw1": {"site": "AMS", "mgmt_host": "h1"}, "sw2": {}}


def test_cells_refer_to_row_ids_if_they_are_no_keys(trial: Trial) -> None:
    (trial.folder / "sites.csv").write_text("id,name\n1,AMS\n2,FRA\n")
    (trial.folder / "racks.csv").write_text("id,name\n7,R1\n")
    (trial.folder / "devices.csv").write_text("name,site,rack_id\nsw1,2,7\n")
    device = kind("Device", relationship("site", "AcmeSite"), relationship("rack", "AcmeRack"))
    trial.serve_kinds(kind("Site"), kind("Rack"), device)
    init(trial, "csv")

    assert trial.list_creates("AcmeDevice") == {"sw1": {"site": "FRA", "rack": "R1"}}


def test_numbers_mean_what_they_match_and_a_tie_is_marked(trial: Trial) -> None:
    write_rows(trial, "racks", {"id": 1, "name": "101"})
    write_rows(trial, "vlans", *({"id": n, "name": f"v{n}", "vid": vid} for n, vid in ((1, 2), (2, 30), (3, 40))))
    write_rows(trial, "devices", *({"name": f"sw{n}", "rack": 101, "vlan": n, "voice": 2} for n in (1, 2, 3)))
    vlan = kind("Vlan", attribute("vid", "Number"), key=("vid__value",))
    links = [relationship("rack", "AcmeRack"), *(relationship(name, "AcmeVlan") for name in ("vlan", "voice"))]
    trial.serve_kinds(kind("Rack"), vlan, kind("Device", *links))
    init(trial, "jsonl")

    [sw2] = [operation for operation in trial.plan() if (operation.payload or {}).get("name") == "sw2"]
    peers = {link.field: list(link.peers) for link in sw2.relationships or ()}
    assert peers == {"rack": [{"name": "101"}], "vlan": [{"vid": 30}], "voice": [{"vid": 2}]}
    assert "# Guess: the column voice holds the keys of the linked objects." in trial.read()


def test_id_that_repeats_is_a_value(trial: Trial) -> None:
    (trial.folder / "vlans.csv").write_text("id,name,site\n10,ams-users,AMS\n10,fra-users,FRA\n")
    trial.serve_kinds(kind("Site"), kind("Vlan", relationship("site", "AcmeSite")))

    assert "2 of 2 objects" in init(trial, "csv", "--add", "id")
    assert trial.list_creates("AcmeVlan") == {
        "ams-users": {"source_id": "10", "site": "AMS"},
        "fra-users": {"source_id": "10", "site": "FRA"},
    }


def test_doctor_counts_a_nested_list_and_not_the_namesakes_of_its_columns(trial: Trial) -> None:
    write_rows(trial, "devices", {"name": "sw1", "speed": 1, "ports": [{"id": 1, "number": 1, "speed": 10}]})
    port = kind("Port", attribute("speed", "Number"), relationship("device", "AcmeDevice"))
    trial.serve_kinds(kind("Device"), port)
    init(trial, "jsonl", "--no-extension")
    entry = """
  - name: AcmePort
    mapping: devices
    for_each: ports
    identifiers: [name]
    transforms:
      - {field: label, expression: "{{ _parent.name }}-{{ number }}"}
    fields:
      - {name: name, mapping: label}
      - {name: speed, mapping: speed}
      - {name: device, mapping: _parent, reference: AcmeDevice}
"""
    (trial.folder / "config.yml").write_text(trial.read() + entry)
    output = trial.run("doctor", "--config-file", "config.yml")

    assert "2 of 3 values (66%) and 1 of 1 link" in output
    assert "not mapped: devices: speed (1)." in output


def test_rows_that_merge_count_once_and_their_difference_is_named(trial: Trial) -> None:
    rows = [f"{name},{site},Ada\n" for site in ("Oslo", "Bergen", "Narvik") for name in ("Users", "Voice")]
    (trial.folder / "vlans.csv").write_text("Name,Site,Contact\n" + "".join(rows))
    trial.serve_kinds(kind("Vlan"))
    output = " ".join(init(trial, "csv").split())

    assert "2 of 2 objects will arrive" in output
    assert "6 rows merge into 2 objects, although they differ in Site (not mapped)" in output
