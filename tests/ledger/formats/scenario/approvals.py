"""The steps of the scenario in which an approver decides. The first one makes deletes need approval."""

from ledger.core.exit_codes import ExitCode
from tests.ledger.formats.scenario.lab import (
    DESTINATION,
    PORT_ENTRY,
    find_waiting_run,
    reopen,
    sync_switches,
    write_source,
)
from tests.support.harness.cli import CommandLine
from tests.support.plans.planning import entry, mapped, write_config
from tests.support.servers.logged_source import LoggedServer
from tests.support.servers.rest_source import serve_rows


def decide_on_deletes(cli: CommandLine) -> None:
    """Narrow, approve, withdraw and reject requests, and end their rejections in both ways."""
    cli.declare("require_approval = { deletes = true }")
    token = cli.run("token", "create", "grace", "--role", "approver").stdout.strip()
    cli.variables["APPLY_LEDGER_APPROVER_TOKEN"] = token

    def sync(names: str, code: int) -> None:
        write_source(cli, names, "plain")
        cli.sync("--prune", code=code)

    sync("abcdxy", ExitCode.APPROVAL_MISSING)
    cli.expect(ExitCode.DONE, "reject", find_waiting_run(cli), "--only", "e", "--reason", "still in use")
    cli.expect(ExitCode.DONE, "approve", find_waiting_run(cli), "--reason", "retired")
    sync("abcdexy", ExitCode.DONE)

    sync("abcdxy", ExitCode.APPROVAL_MISSING)
    sync("abcdexy", ExitCode.DONE)

    sync("abcdxy", ExitCode.APPROVAL_MISSING)
    run_id = find_waiting_run(cli)
    cli.expect(ExitCode.DONE, "reject", run_id, "--reason", "still in use")
    reopen(cli, run_id, "--reason", "rejected by mistake")


def retire_devices(cli: CommandLine) -> None:
    """Remove three devices from NetBox. One is deleted with its port, a person keeps one, and one is adopted."""

    def sync(code: int) -> None:
        cli.expect(code, "sync", "--config-file", "campus.yml", "--prune", "--yes")

    def delete_device(name: str) -> None:
        netbox.delete("dcim.devices", *netbox.read("dcim.devices", name=name))

    netbox = LoggedServer("netbox")
    names = ("retired", "kept", "adopted", "edge1", "edge2", "edge3")
    retired_id, *_ = netbox.create("dcim.devices", [{"name": name, "description": "campus"} for name in names])
    netbox.create("virtualization.virtual-machines", [{"name": "router"}])
    cli.sandbox.store.create("LabDevice", {"name": "adopted"})
    mapping = [
        entry("LabDevice", "dcim.devices", ["name"], mapped("name"), mapped("description")),
        # This endpoint maps no description, so the manifest has ``row_set_attributes``.
        entry("LabDevice", "virtualization.virtual-machines", ["name"], mapped("name")),
        PORT_ENTRY,
    ]
    with serve_rows(netbox):
        source = {"name": "netbox", "settings": {"url": netbox.url, "token": netbox.token}}
        write_config(cli.folder, {}, mapping, name="campus", source=source, destination=DESTINATION, track_renames=True)
        sync(ExitCode.DONE)

        delete_device("kept")
        sync(ExitCode.APPROVAL_MISSING)
        cli.expect(ExitCode.DONE, "reject", find_waiting_run(cli), "--reason", "still in use")

        netbox.user, netbox.message = "bob", "CHG-79"
        netbox.delete("dcim.interfaces", *netbox.read("dcim.interfaces", device=retired_id))
        netbox.user, netbox.message = "cleo", "CHG-80"
        delete_device("retired")
        delete_device("adopted")
        sync(ExitCode.APPROVAL_MISSING)
        cli.expect(ExitCode.DONE, "approve", find_waiting_run(cli), "--reason", "retired")


def retire_device_with_kept_port(cli: CommandLine) -> None:
    """Keep a port, and then approve the delete of its device. That request's hold has ``kept_by``."""
    sync_switches(cli, "access", ExitCode.DONE, devices="abcd", ports="abcd")
    sync_switches(cli, "access", ExitCode.APPROVAL_MISSING, devices="abcd", ports="bcd")
    cli.expect(ExitCode.DONE, "reject", find_waiting_run(cli), "--reason", "still patched")
    sync_switches(cli, "access", ExitCode.APPROVAL_MISSING, devices="bcd", ports="bcd")
    cli.expect(ExitCode.DONE, "approve", find_waiting_run(cli), "--reason", "retired with its port")


def keep_named_objects(cli: CommandLine) -> None:
    """Keep a device and a tag by name. The plan's ``part_of`` and ``refers_to`` also keep a port and a parent."""

    def sync(code: int, names: str) -> None:
        tables: dict[str, list[dict[str, object]]] = {"devices": [], "dcim.interfaces": [], "rooms": []}
        for name in names:
            tables["devices"].append({"id": name, "name": f"stack-{name}"})
            tables["dcim.interfaces"].append({"id": name, "name": f"stacking-{name}", "device": {"id": name}})
            tables["rooms"].append({"id": f"floor-{name}", "name": f"floor-{name}", "parent": None})
            tables["rooms"].append({"id": f"room-{name}", "name": f"room-{name}", "parent": f"floor-{name}"})
        mapping = [
            entry("LabDevice", "devices", ["name"], mapped("name")),
            PORT_ENTRY,
            entry("LabTag", "rooms", ["name"], mapped("name"), mapped("parent", reference="LabTag")),
        ]
        write_config(cli.folder, tables, mapping, name="stacks", destination=DESTINATION)
        cli.expect(code, "sync", "--config-file", "stacks.yml", "--prune", "--yes")

    sync(ExitCode.DONE, "abcdef")
    sync(ExitCode.APPROVAL_MISSING, "cdef")
    names = ("--only", "stack-a", "--only", "room-a")
    cli.expect(ExitCode.DONE, "reject", find_waiting_run(cli), *names, "--reason", "still stacked")
    cli.expect(ExitCode.DONE, "approve", find_waiting_run(cli), "--reason", "the other stack is retired")


def keep_device_during_swap(cli: CommandLine) -> None:
    """Swap two names and drop a row. The request has ``spares_renames``, so the swap outlasts its rejection."""

    def sync(code: int, names: str) -> None:
        rows = [{"id": row_id, "name": f"core-{name}"} for row_id, name in enumerate(names, start=1)]
        mapping = [entry("LabDevice", "cores", ["name"], mapped("name"))]
        write_config(cli.folder, {"cores": rows}, mapping, name="cores", destination=DESTINATION, track_renames=True)
        cli.expect(code, "sync", "--config-file", "cores.yml", "--prune", "--yes")

    sync(ExitCode.DONE, "abcdef")
    sync(ExitCode.APPROVAL_MISSING, "bacde")
    cli.expect(ExitCode.DONE, "reject", find_waiting_run(cli), "--reason", "still racked")
    cli.expect(ExitCode.DONE, "approve", find_waiting_run(cli), "--reason", "the labels were swapped")


def approve_suspected_rename(cli: CommandLine) -> None:
    """Change the case of a name in a sheet without ids, and approve the rename."""

    def write_sheet(name: str) -> None:
        devices = entry("LabDevice", "spares", ["name"], mapped("name"))
        write_config(cli.folder, {"spares": [{"name": name}]}, [devices], name="spares", destination=DESTINATION)

    sync = ("sync", "--config-file", "spares.yml", "--yes")
    write_sheet("SPARE1")
    cli.expect(ExitCode.DONE, *sync)
    write_sheet("spare1")
    held = cli.read(ExitCode.APPROVAL_MISSING, *sync)
    cli.expect(ExitCode.DONE, "approve", held["run"]["run_id"], "--reason", "the same switch")


def exceed_allowance_of_field(cli: CommandLine) -> None:
    """Change a protected field within its allowance, and then beyond it. The first start has ``unapproved``."""

    def sync(code: int, *owners: str) -> None:
        rows = [{"id": number, "name": f"spine-{number}", "owner": owner} for number, owner in enumerate(owners)]
        mapping = [entry("LabDevice", "spines", ["name"], mapped("name"), mapped("owner"))]
        write_config(cli.folder, {"spines": rows}, mapping, name="spines", destination=DESTINATION, track_renames=True)
        cli.expect(code, "sync", "--config-file", "spines.yml", "--yes")

    cli.declare('require_approval = { deletes = true, fields."LabDevice.owner" = { more_than = 1 } }')
    sync(ExitCode.DONE, "noc", "noc")
    sync(ExitCode.DONE, "security", "noc")
    sync(ExitCode.APPROVAL_MISSING, "security", "security")
    cli.expect(ExitCode.DONE, "approve", find_waiting_run(cli), "--reason", "both were handed over")
