"""Which kind ``init`` chooses for a table, what it says about that, and how ``--pair`` corrects it."""

import pytest

from tests.support.harness.scaffold import Trial
from tests.support.plans.acme_schema import dropdown, kind
from tests.support.plans.lab_schema import attribute, node, relationship
from tests.support.plans.netbox_rows import Row, choice, row

pytestmark = pytest.mark.slow

AMS = row("dcim.sites", 1, "AMS")
SW1 = row("dcim.devices", 1, "sw1", site=AMS)
ETH0 = row("dcim.interfaces", 1, "eth0", device=SW1, type=choice("1000base-t"), enabled=True)
RIPE = row("ipam.rirs", 1, "RIPE")
NETWORK = {"dcim.sites": [AMS], "dcim.devices": [SW1], "dcim.interfaces": [ETH0]}
SITE = relationship("site", "AcmeSite", optional=False)


def interface_of(device_kind: str) -> Row:
    return kind("Interface", relationship("device", device_kind, optional=False))


def list_kinds(trial: Trial) -> set[str]:
    return {operation.kind for operation in trial.plan()}


def run(trial: Trial, *arguments: str, code: int = 0) -> str:
    return " ".join(trial.run(*arguments, code=code).split())


def test_devices_go_to_the_kind_that_interfaces_point_to(trial: Trial) -> None:
    trial.serve_source(NETWORK)
    trial.serve_kinds(kind("Site"), kind("Device"), kind("Switch", SITE), interface_of("AcmeSwitch"))
    output = run(trial, "init", "--no-extension")

    assert trial.list_creates("AcmeSwitch") == {"sw1": {"site": "AMS"}}
    assert trial.list_creates("AcmeInterface") == {"eth0": {"device": "sw1"}}
    assert "device → AcmeSwitch is a guess, because it is the device of AcmeInterface." in output
    assert "site → AcmeSite" in output
    assert "--pair" in output


def test_of_the_kinds_of_a_generic_devices_go_to_one_that_is_a_device(trial: Trial) -> None:
    trial.serve_source(NETWORK)
    boxes = [kind(name, inherit_from=["AcmeBox"]) for name in ("Firewall", "ManagedDevice")]
    design = kind("Element", label="Network Elements")
    trial.serve_kinds(*boxes, design, interface_of("AcmeBox"), generics=(kind("Box"),))
    trial.run("init", "--no-extension")

    assert list_kinds(trial) == {"AcmeManagedDevice", "AcmeInterface"}


def test_next_kind_is_tried_and_ports_follow_their_devices(trial: Trial) -> None:
    trial.serve_source(NETWORK)
    unfit = kind("Device", attribute("bought", "DateTime"), inherit_from=["AcmeBox"])
    fit = kind("NetworkDevice", inherit_from=["AcmeBox"])
    trial.serve_kinds(unfit, fit, interface_of("AcmeBox"), generics=(kind("Box"),))
    trial.run("init", "--no-extension")

    assert list_kinds(trial) == {"AcmeNetworkDevice", "AcmeInterface"}


def test_loose_synonym_alone_gives_no_pair(trial: Trial) -> None:
    trial.serve_source({"dcim.sites": [AMS], "ipam.rirs": [RIPE]})
    trial.serve_kinds(kind("Site"), kind("Registry", relationship("site", "AcmeSite")))
    output = run(trial, "init", "--no-extension")

    assert list_kinds(trial) == {"AcmeSite"}
    assert "because AcmeRegistry only has a similar name: ipam.rirs (1)" in output


def test_loose_synonym_is_a_guess_if_a_relationship_confirms_it(trial: Trial) -> None:
    block = row("ipam.aggregates", 1, "10/8", prefix="10.0.0.0/8", rir=RIPE)
    trial.serve_source({"ipam.rirs": [RIPE], "ipam.aggregates": [block]})
    trial.serve_kinds(kind("Registry"), kind("Aggregate", relationship("rir", "AcmeRegistry")))

    assert "rir → AcmeRegistry is a guess" in run(trial, "init", "--no-extension")


def test_same_name_in_the_namespace_of_another_subject_gives_no_pair(trial: Trial) -> None:
    trial.serve_source(NETWORK | {"tenancy.tenants": [row("tenancy.tenants", 1, "Retail")]})
    cloud_tenant = kind("Tenant", namespace="Azure", kind="AzureTenant")
    trial.serve_kinds(kind("Site"), kind("Device", SITE), cloud_tenant)

    assert "is new, because AzureTenant seems to belong to an unrelated part of the schema" in run(trial, "init")


@pytest.mark.parametrize(
    ("field", "reason"),
    [
        (attribute("bought", "DateTime"), "AcmeDevice needs a value for bought"),
        (relationship("budget", "AcmeBudget", optional=False), "AcmeDevice would need a placeholder for budget"),
        (attribute("serial", "Number", unique=True), "1 of the 2 rows would not fit"),
    ],
)
def test_new_kind_is_preferred_to_a_doubtful_one(trial: Trial, field: Row, reason: str) -> None:
    trial.serve_source({"dcim.devices": [row("dcim.devices", 1, "sw1", serial=7), SW1 | {"id": 2, "name": "sw2"}]})
    trial.serve_kinds(kind("Budget"), kind("Device", field))
    output = run(trial, "init")
    trial.load_extension()

    assert f"device → DcimDevice is new, because {reason}" in output
    assert trial.list_creates("DcimDevice").keys() == {"sw1", "sw2"}


def test_kind_is_kept_if_a_new_one_can_be_its_mandatory_peer(trial: Trial) -> None:
    cluster = row("virtualization.clusters", 1, "prod")
    machine = row("virtualization.virtual-machines", 1, "vm1", cluster=cluster)
    trial.serve_source({"virtualization.clusters": [cluster], "virtualization.virtual-machines": [machine]})
    hosted = kind("VirtualMachine", relationship("host", "AcmeHost", optional=False))
    trial.serve_kinds(hosted, generics=(node("Acme", "Host", attributes=[]),))
    trial.run("init")
    trial.load_extension()

    assert trial.list_creates("AcmeVirtualMachine") == {"vm1": {"host": "prod"}}


def test_nautobots_device_roles_go_to_the_kind_that_netbox_has_added(trial: Trial) -> None:
    role = row("extras.roles", 1, "Core", content_types=["dcim.device", "dcim.rack"])
    trial.serve_source({"extras.roles": [role], "dcim.racks": [row("dcim.racks", 1, "R1", role=role)]}, "nautobot")
    added = [kind(name) | {"kind": f"Dcim{name}", "namespace": "Dcim"} for name in ("DeviceRole", "RackRole")]
    rack = kind("Rack") | {"relationships": [relationship("role", "DcimRackRole")]}
    trial.serve_kinds(rack, *added)

    assert "device role → DcimDeviceRole" in run(trial, "init", "--source", "nautobot")


def test_nautobots_device_roles_keep_the_kind_of_an_earlier_release(trial: Trial) -> None:
    trial.serve_source({"extras.roles": [row("extras.roles", 1, "Core", content_types=["dcim.device"])]}, "nautobot")
    trial.serve_kinds(kind("DeviceRole") | {"kind": "ExtrasDeviceRole", "namespace": "Extras"})

    assert "DcimDeviceRole" not in run(trial, "init", "--source", "nautobot")


def test_kind_of_a_loaded_extension_keeps_its_table(trial: Trial) -> None:
    trial.serve_source({"dcim.devices": [SW1]})
    trial.serve_kinds(kind("Device"))
    trial.run("init", "--pair", "device=new")
    trial.load_extension()
    (trial.folder / "config.yml").unlink()
    trial.run("init")

    assert list_kinds(trial) == {"DcimDevice"}


# --pair


@pytest.mark.parametrize("table", ["rir", "ipam.rirs"])
def test_table_gets_the_kind_that_the_user_names(trial: Trial, table: str) -> None:
    trial.serve_source({"ipam.rirs": [RIPE]})
    trial.serve_kinds(kind("RIR"), kind("Authority"))

    assert "guess" not in run(trial, "init", "--no-extension", "--pair", f"{table}=AcmeAuthority")
    assert list_kinds(trial) == {"AcmeAuthority"}


def test_excluded_rows_go_to_no_other_kind(trial: Trial) -> None:
    lag = row("dcim.interfaces", 2, "Po1", device=SW1, type=choice("lag"), enabled=True)
    trial.serve_source(NETWORK | {"dcim.interfaces": [ETH0, lag]})
    trial.serve_kinds(kind("Device"), interface_of("AcmeDevice"))
    output = run(trial, "init", "--pair", "lag interface=none", "--pair", "dcim.sites=none")
    trial.load_extension()

    assert trial.list_creates("AcmeInterface").keys() == {"eth0"}
    assert list_kinds(trial) == {"AcmeDevice", "AcmeInterface"}
    assert "because --pair excludes them: dcim.interfaces (1), dcim.sites (1)" in output


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        (["dcim.site=AcmeSite"], "no table dcim.site (did you mean dcim.sites?)"),
        (["site=AcmeSight"], "no kind AcmeSight (did you mean AcmeSite?)"),
        (["site"], "not of the form TABLE=KIND"),
        (["site=none", "--pair", "site=new"], "given twice"),
        (["site=new", "--no-extension"], "needs a schema extension"),
    ],
)
def test_wrong_pair_is_refused(trial: Trial, arguments: list[str], message: str) -> None:
    trial.serve_source({"dcim.sites": [AMS]})
    trial.serve_kinds(kind("Site"))

    assert message in run(trial, "init", "--pair", *arguments, code=64)
    assert not (trial.folder / "config.yml").exists()


# Choices


@pytest.mark.parametrize(
    ("values", "words", "expected"),
    [
        (["core-switch", "hyper-v"], ["core", "hyperv"], ["core", "hyperv"]),
        (["core-switch", "core-router"], ["core", "leaf"], ["core-switch", "core-router"]),
        (["active", "production"], ["production"], ["active", "production"]),
        (["top of rack", "top_of_rack"], ["core"], ["top of rack", "top_of_rack"]),
    ],
)
def test_dropdown_lends_a_word_to_one_value_only(
    trial: Trial, values: list[str], words: list[str], expected: list[str]
) -> None:
    sites = [row("dcim.sites", number, f"S{number}", duty=choice(value)) for number, value in enumerate(values, 1)]
    trial.serve_source({"dcim.sites": sites})
    trial.serve_kinds(kind("Site", dropdown("duty", *words)))
    trial.run("init")
    if (trial.folder / "schema-extension.yml").exists():
        trial.load_extension()

    assert [fields["duty"] for _, fields in sorted(trial.list_creates("AcmeSite").items())] == expected
