"""Sheets of VLANs without a group, for a schema whose key includes one."""

import pytest

from tests.support.harness.scaffold import Trial
from tests.support.plans.acme_schema import kind
from tests.support.plans.lab_schema import attribute, relationship
from tests.support.servers.sandbox import RunningSandbox

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("sandbox")]

VLANS = "VID,Name\n10,Users\n"
GROUPED_VLANS = "VID,Name,Group\n10,Users,Campus\n"
PLACEHOLDER = "unassigned-vlangroup"


@pytest.fixture
def sandbox(trial: Trial) -> RunningSandbox:
    group = relationship("group", "AcmeVlanGroup", kind="Parent", optional=False)
    vlan = kind("Vlan", attribute("vid", "Number"), group, key=("group__name__value", "vid__value"))
    site = relationship("site", "AcmeSite", kind="Parent", optional=False)
    rack = kind("Rack", site, key=("site__name__value", "name__value"))
    (trial.folder / "tenants.csv").write_text("Name\nRetail\n")  # With this file, init always has something to map.
    return trial.serve_kinds(kind("VlanGroup"), vlan, kind("Site"), rack, kind("Tenant"))


def init(trial: Trial, argument: str = ".", **files: str) -> str:
    for name, text in files.items():
        (trial.folder / f"{name}.csv").write_text(text)
    return trial.run("init", argument)


def create_vlan(sandbox: RunningSandbox, group_name: str) -> None:
    group_id = sandbox.store.create("AcmeVlanGroup", {"name": group_name})
    sandbox.store.create("AcmeVlan", {"name": "Users", "vid": 10, "group": group_id})


def test_vlans_get_a_placeholder_group_that_an_update_keeps(trial: Trial, sandbox: RunningSandbox) -> None:
    assert PLACEHOLDER in init(trial, vlans=VLANS)
    assert trial.list_creates("AcmeVlan") == {"Users": {"vid": 10, "group": PLACEHOLDER}}

    create_vlan(sandbox, PLACEHOLDER)
    assert "Nothing is new." in init(trial, "--update")
    init(trial, "--update", vlans=GROUPED_VLANS)
    assert [operation.kind for operation in trial.plan()] == ["AcmeTenant"]


@pytest.mark.parametrize(
    "files",
    [{"vlans": "VID,Name,Fabric\n10,Users,A\n10,Users,B\n"}, {"racks": "Name\nR1\n"}],
    ids=["repeated number", "rack"],
)
def test_rows_that_need_a_real_parent_get_no_placeholder(trial: Trial, files: dict[str, str]) -> None:
    init(trial, **files)
    assert "unassigned-" not in trial.read()


def test_vlans_of_two_files_do_not_share_a_placeholder(trial: Trial) -> None:
    for name in ("ams", "fra"):
        (trial.folder / f"{name}.csv").write_text(VLANS)
    trial.run("init", ".", "--pair", "ams=AcmeVlan", "--pair", "fra=AcmeVlan")
    assert PLACEHOLDER not in trial.read()


def test_existing_vlans_are_not_duplicated_in_a_placeholder(trial: Trial, sandbox: RunningSandbox) -> None:
    create_vlan(sandbox, "Campus")
    init(trial, vlans=VLANS)
    assert PLACEHOLDER not in trial.read()


def test_update_does_not_replace_real_groups_with_a_placeholder(trial: Trial) -> None:
    init(trial, vlans=GROUPED_VLANS)
    init(trial, "--update", vlans="VID,Name,Group\n10,Users,\n")
    assert PLACEHOLDER not in trial.read()


def test_sheet_that_is_left_out_arrives_with_the_advised_column(trial: Trial, sandbox: RunningSandbox) -> None:
    create_vlan(sandbox, "Campus")
    for argument in (".", "--update"):
        output = init(trial, argument, vlans="VID,Name\n20,Voice\n")
        assert "add a column 'VLAN Group'" in " ".join(output.split())

    assert "left out" not in init(trial, "--update", vlans="VID,Name,VLAN Group\n20,Voice,Campus\n")
    assert trial.list_creates("AcmeVlan") == {"Voice": {"vid": 20, "group": "Campus"}}
