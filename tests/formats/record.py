"""Record the formats of a release: ``python -m tests.formats.record VERSION``.

The command line works through a scenario with every kind of event, against a sandbox. These files are then packed
into ``tests/data/formats/VERSION.tar.xz``::

    ledger.sql         the rows of the database
    migrations.json    the SHA-256 of each migration that the database had
    summary.json       what its projections said
    export/            the export of the default branch
    checkpoint.json    a checkpoint, and public-key.txt to verify it
    runs/RUN/          a saved plan in format 100
"""

from __future__ import annotations

import argparse
import asyncio
import json
import shutil
import subprocess
import tempfile
from pathlib import Path
from unittest import mock

from ledger.core.exit_codes import ExitCode
from ledger.database.connections import load_migrations
from scripts.servers.sandbox import FaultAnswer, FaultRule
from tests.formats.archives import get_archive, pack
from tests.support.harness.cli import CONFIGURATION, TOKEN, CommandLine, reviewed
from tests.support.ledgers.backups import Backup
from tests.support.ledgers.store import connection_to
from tests.support.plans.planning import entry, mapped, write_config
from tests.support.plans.sandbox_schema import attribute, kind, relationship
from tests.support.servers.logged_source import LoggedServer
from tests.support.servers.postgres import PostgresServer, get_binaries
from tests.support.servers.rest_source import serve_rows
from tests.support.servers.sandbox import RunningSandbox

_ATTRIBUTES = [
    attribute("name", id="1", optional=False, unique=True),
    attribute("description", id="2"),
    attribute("owner", id="3"),
]
_PARENT = relationship("parent", "LabTag", "parent", max_count=1, direction="outbound")
_TAG = kind("Tag", _ATTRIBUTES, [_PARENT], hfid=["name__value"]) | {"id": "tag"}
_DEVICE_PORTS = relationship("ports", "LabPort", "ports", kind="Component", cardinality="many", on_delete="cascade")
_DEVICE = kind("Device", _ATTRIBUTES, [_DEVICE_PORTS], hfid=["name__value"])
_PORT_DEVICE = relationship("device", "LabDevice", "ports", kind="Parent", optional=False, min_count=1, max_count=1)
_PORT = kind("Port", [attribute("name", optional=False)], [_PORT_DEVICE], constraints=[["device", "name__value"]])
_SCHEMA = {"main": "formats", "nodes": [_TAG, _DEVICE, _PORT], "generics": []}
_DESTINATION = {"name": "infrahub"}
_PORT_ENTRY = entry(
    "LabPort", "dcim.interfaces", ["device", "name"], mapped("name"), mapped("device", reference="LabDevice")
)
_PARENT_MAPPING = "      - {name: parent, mapping: parent, reference: LabTag}\n"
_CONFIGURATION = CONFIGURATION.replace("BuiltinTag", "LabTag") + _PARENT_MAPPING + "track_renames: true\n"
_SHEET = """
name: sheet
source: {name: jsonl, settings: {directory: data}}
destination: {name: infrahub}
schema_mapping:
  - name: LabTag
    mapping: tags
    identifiers: [name]
    update_only: true
    fields:
      - {name: name, mapping: name}
      - {name: owner, mapping: owner}
"""

_SUMMARY_QUERIES = {
    "runs": """
        select concat_ws(' ', branch, run_id, state, planned, applied, skipped, failed, unknown,
                         coalesce(approved_by, released_by))
        from ledger.run order by binding_id, committed_position
    """,
    "writes": """
        select concat_ws(' ', w.binding_id, w.position, w.action, n.name, w.field, w.new, w.confirmed)
        from ledger.field_write w join ledger.node n using (binding_id, node_id)
        order by w.binding_id, w.position, w.branch_position, w.node_id, w.field
    """,
    "owners": """
        select concat_ws(' ', binding_id, node_id, field, source, value)
        from ledger.field_owner order by binding_id, node_id, field collate "C"
    """,
}


async def summarise_projections(dsn: str) -> dict[str, list[str]]:
    """Return a line for each run, field write and field owner."""
    summary = {}
    async with connection_to(dsn) as connection:
        for name, query in _SUMMARY_QUERIES.items():
            summary[name] = [row[0] for row in await connection.fetch(query)]
    return summary


def write_source(cli: CommandLine, names: str, description: str, **parents: str) -> None:
    """Give the source a tag for each letter. Only the first one has ``description``."""
    rows = [{"id": name, "name": name, "description": "plain", "parent": parents.get(name)} for name in names]
    rows[0]["description"] = description
    cli.source(*rows)
    (cli.folder / "config.yml").write_text(_CONFIGURATION)


def find_waiting_run(cli: CommandLine) -> str:
    return next(str(run["run_id"]) for run in cli.read(ExitCode.DONE, "runs") if run["state"] == "waiting")


def apply_plans(cli: CommandLine) -> Path:
    """Create tags, record a delete and execute it. Return the directory of a plan with a step, a clear and a delete."""
    write_source(cli, "abcdefg", "Zürich", c="a")
    cli.sync("--reason", "first import")
    write_source(cli, "abcdef", "Genève", c="a")
    cli.expect(ExitCode.DONE, "apply", *reviewed(cli.plan()))
    write_source(cli, "abcdefxy", "Genève", x="y", y="x")
    planned = cli.plan("--prune")
    cli.expect(ExitCode.DONE, "apply", *reviewed(planned), "--allow-deletes")
    return Path(planned["run_dir"])


def interrupt_runs(cli: CommandLine) -> None:
    """Stop a run, lose a response, and update a tag that a person has deleted."""
    write_source(cli, "abcdef", "stopped")
    planned = cli.plan()
    cli.expect(ExitCode.DONE, "commit", *reviewed(planned))
    cli.expect(ExitCode.DONE, "stop", planned["run"], "--reason", "change freeze")
    cli.expect(ExitCode.INTERRUPTED, "apply", *reviewed(planned))
    cli.sandbox.faults.add(FaultRule(answer=FaultAnswer.DROP, write=True))
    cli.expect(ExitCode.STOPPED_MAYBE_WRITTEN, "resume", planned["run"])
    cli.expect(ExitCode.DONE, "resume", planned["run"])

    write_source(cli, "abcdef", "too late")
    planned = cli.plan()
    nodes = cli.sandbox.store.default_branch.nodes
    cli.sandbox.store.delete(next(node.id for node in nodes.values() if node.values["name"] == "a"))
    cli.expect(ExitCode.STALE, "apply", *reviewed(planned))
    cli.expect(ExitCode.STOPPED_UNWRITTEN, "resume", planned["run"], "--freshness", "none")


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
    cli.expect(ExitCode.DONE, "approve", run_id, "--reason", "rejected by mistake", "--yes")


def deliver_proposals(cli: CommandLine) -> None:
    """Fail a delivery, replace a proposal, merge another, and remove their branches."""
    write_source(cli, "abcdexy", "proposed")
    planned = cli.plan()
    cli.sandbox.faults.add(FaultRule(answer=FaultAnswer.INVALID_VALUE, kind="LabTag"))
    cli.expect(ExitCode.STOPPED_UNWRITTEN, "apply", *reviewed(planned), "--propose")
    cli.expect(ExitCode.DONE, "resume", planned["run"])

    write_source(cli, "abcdexy", "merged")
    cli.sync("--propose")
    proposals = cli.sandbox.store.proposed_changes
    proposals.merge(proposals.items[-1].id, by="grace")
    cli.variables["APPLY_LEDGER_RETENTION_DAYS"] = "0"
    cli.sync("--propose")


def freeze_and_pause(cli: CommandLine) -> None:
    """Freeze the destination and pause a schedule, and end both."""
    for command in ("freeze", "unfreeze"):
        cli.expect(ExitCode.DONE, command, "--reason", "CHG-1", "--branch", "main")
    settings = cli.folder / "scheduled.toml"
    settings.write_text('[[sync]]\nname = "nightly"\nconfig_file = "config.yml"\nschedule = "@daily"\n')
    for command in ("pause", "unpause"):
        cli.expect(ExitCode.DONE, "--config", str(settings), "syncs", command, "nightly", "--reason", "CHG-2")
    cli.expect(ExitCode.DONE, "syncs", "forget", "nightly")


def lose_events(cli: CommandLine, admin_dsn: str) -> None:
    """Lose a commit in a restore, and accept that."""
    write_source(cli, "abcdexy", "lost")
    planned = cli.plan()
    backup = asyncio.run(Backup.take(admin_dsn))
    cli.expect(ExitCode.DONE, "commit", *reviewed(planned))
    asyncio.run(backup.restore())
    cli.expect(ExitCode.DONE, "accept-loss", "--yes", "--reason", "restored from a backup")


def enrich_tags(cli: CommandLine) -> None:
    """Overwrite a manual edit from a source that only updates, revert that, and write without a freshness check."""
    nodes = cli.sandbox.store.default_branch.nodes
    tag_id = next(node.id for node in nodes.values() if node.values["name"] == "b")

    def write_sheet(owner: str) -> None:
        cli.source({"name": "b", "owner": owner})
        (cli.folder / "config.yml").write_text(f"on_drift: overwrite\n{_SHEET}")

    write_sheet("network")
    cli.sync()
    cli.sandbox.store.update(tag_id, {"owner": "by hand"})
    overwriting = cli.sync()
    revert = cli.read(ExitCode.DONE, "revert", overwriting["run"]["run_id"], "--branch", "main")
    cli.expect(ExitCode.DONE, "apply", *reviewed(revert))
    write_sheet("security")
    cli.sync("--freshness", "none")


def share_device(cli: CommandLine) -> None:
    """Sync a device and its port from NetBox, with an author. A sheet then retracts one value and releases another."""

    def sync(source: str) -> str:
        result = cli.read(ExitCode.DONE, "sync", "--config-file", f"{source}.yml", "--yes")
        return str(result["run"]["run_id"])

    def sync_sheet(**columns: str | None) -> str:
        fields = mapped("name"), mapped("description"), mapped("owner")
        devices = entry("LabDevice", "devices", ["name"], *fields, update_only=True)
        rows: list[dict[str, str | None]] = [{"name": "sw1", **columns}]
        rows.append({"name": "sw2", "description": "old", "owner": "noc"})
        write_config(cli.folder, {"devices": rows}, [devices], name="assets", destination=_DESTINATION)
        return sync("assets")

    netbox = LoggedServer("netbox")
    device_id, _ = netbox.create("dcim.devices", [{"name": name, "description": "old"} for name in ("sw1", "sw2")])
    mapping = [
        entry("LabDevice", "dcim.devices", ["name"], mapped("name"), mapped("description")),
        _PORT_ENTRY,
    ]
    with serve_rows(netbox):
        source = {"name": "netbox", "settings": {"url": netbox.url, "token": netbox.token}}
        write_config(cli.folder, {}, mapping, name="netbox", source=source, destination=_DESTINATION)
        sync("netbox")
        netbox.user, netbox.message = "bob", "CHG-77"
        netbox.update("dcim.devices", {"id": device_id, "description": "new"})
        sync("netbox")

    sync_sheet(description="new", owner="noc")
    sync_sheet(description=None)
    replacing = sync_sheet(description=None, owner="security")
    revert = cli.read(ExitCode.DONE, "revert", replacing, "--branch", "main")
    cli.expect(ExitCode.DONE, "apply", *reviewed(revert))

    sync_sheet(description="disputed")
    cli.expect(ExitCode.DONE, "resolve", "sw1", "--use", "assets", "--reason", "CHG-78", "--yes")
    sync_sheet(description="disputed")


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
        _PORT_ENTRY,
    ]
    with serve_rows(netbox):
        source = {"name": "netbox", "settings": {"url": netbox.url, "token": netbox.token}}
        write_config(
            cli.folder, {}, mapping, name="campus", source=source, destination=_DESTINATION, track_renames=True
        )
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

    def sync(code: int, *, devices: str, ports: str) -> None:
        tables: dict[str, list[dict[str, object]]] = {
            "devices": [{"id": name, "name": f"access-{name}"} for name in devices],
            "dcim.interfaces": [{"id": name, "name": "uplink", "device": {"id": name}} for name in ports],
        }
        mapping = [entry("LabDevice", "devices", ["name"], mapped("name")), _PORT_ENTRY]
        write_config(cli.folder, tables, mapping, name="access", destination=_DESTINATION)
        cli.expect(code, "sync", "--config-file", "access.yml", "--prune", "--yes")

    sync(ExitCode.DONE, devices="abcd", ports="abcd")
    sync(ExitCode.APPROVAL_MISSING, devices="abcd", ports="bcd")
    cli.expect(ExitCode.DONE, "reject", find_waiting_run(cli), "--reason", "still patched")
    sync(ExitCode.APPROVAL_MISSING, devices="bcd", ports="bcd")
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
            _PORT_ENTRY,
            entry("LabTag", "rooms", ["name"], mapped("name"), mapped("parent", reference="LabTag")),
        ]
        write_config(cli.folder, tables, mapping, name="stacks", destination=_DESTINATION)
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
        write_config(cli.folder, {"cores": rows}, mapping, name="cores", destination=_DESTINATION, track_renames=True)
        cli.expect(code, "sync", "--config-file", "cores.yml", "--prune", "--yes")

    sync(ExitCode.DONE, "abcdef")
    sync(ExitCode.APPROVAL_MISSING, "bacde")
    cli.expect(ExitCode.DONE, "reject", find_waiting_run(cli), "--reason", "still racked")
    cli.expect(ExitCode.DONE, "approve", find_waiting_run(cli), "--reason", "the labels were swapped")


def correct_link_on_both_sides(cli: CommandLine) -> None:
    """Give a tag another parent in Infrahub and in its source. The history derives a found link from the claims."""

    def sync(parent: str) -> None:
        rows = [{"id": name, "name": name, "parent": None} for name in ("east", "west")]
        rows.append({"id": "moved", "name": "moved", "parent": parent})
        mapping = [entry("LabTag", "zones", ["name"], mapped("name"), mapped("parent", reference="LabTag"))]
        write_config(cli.folder, {"zones": rows}, mapping, name="zones", destination=_DESTINATION)
        cli.expect(ExitCode.DONE, "sync", "--config-file", "zones.yml", "--yes")

    sync("east")
    node_ids = {node.values["name"]: node.id for node in cli.sandbox.store.default_branch.nodes.values()}
    cli.sandbox.store.update(node_ids["moved"], {"parent": node_ids["west"]})
    sync("west")


def approve_suspected_rename(cli: CommandLine) -> None:
    """Change the case of a name in a sheet without ids, and approve the rename."""

    def write_sheet(name: str) -> None:
        devices = entry("LabDevice", "spares", ["name"], mapped("name"))
        write_config(cli.folder, {"spares": [{"name": name}]}, [devices], name="spares", destination=_DESTINATION)

    sync = ("sync", "--config-file", "spares.yml", "--yes")
    write_sheet("SPARE1")
    cli.expect(ExitCode.DONE, *sync)
    write_sheet("spare1")
    held = cli.read(ExitCode.APPROVAL_MISSING, *sync)
    cli.expect(ExitCode.DONE, "approve", held["run"]["run_id"], "--reason", "the same switch")


def rename_kind(cli: CommandLine) -> None:
    """Rename the kind in Infrahub, and then drop a row of a source that has a grace period."""
    schema = json.loads(json.dumps(_SCHEMA).replace("Tag", "Label")) | {"main": "renamed"}
    cli.sandbox.store.migrate(schema, {"LabTag": "LabLabel"})
    write_source(cli, "abcdxy", "renamed")
    (cli.folder / "config.yml").write_text(_CONFIGURATION.replace("LabTag", "LabLabel") + "prune_after: 7d\n")
    held = cli.sync("--prune", code=ExitCode.APPROVAL_MISSING)  # The mapping has changed.
    cli.expect(ExitCode.DONE, "approve", held["run"]["run_id"], "--reason", "the kind was renamed")


def save_evidence(cli: CommandLine, folder: Path) -> None:
    """Save a checkpoint, its public key and an export. The private key is discarded."""
    [key] = cli.read(ExitCode.DONE, "checkpoint", "key", "new", "audit")
    (folder / "public-key.txt").write_text(f"{key['key']}\n")
    [published] = cli.read(ExitCode.DONE, "checkpoint", "publish", "--branch", "main")
    shutil.copy(cli.folder / published["file"], folder / "checkpoint.json")
    cli.expect(ExitCode.DONE, "export", str(folder / "export"), "--branch", "main")


def save_database(server: PostgresServer, dsn: str, folder: Path) -> None:
    """Save the rows of the ledger, the checksums of its migrations and the summary of its projections."""
    filled_by_migrations = ["--exclude-table=ledger.event_kind", "--exclude-table=ledger.schema_migration"]
    pg_dump = get_binaries(server.version) / "pg_dump"
    dump = subprocess.check_output([pg_dump, "--data-only", "--inserts", *filled_by_migrations, dsn], encoding="utf-8")
    # Session settings and psql's own commands would tie the dump to one client and one version of PostgreSQL.
    statements = [line for line in dump.split("\n") if line and not line.startswith(("--", "\\", "SET "))]
    statements.insert(0, "DELETE FROM ledger.installation;")  # Its migration has made up another id.
    (folder / "ledger.sql").write_text("\n".join(statements) + "\n", encoding="utf-8")

    checksums = {migration.version: migration.checksum.hex() for migration in load_migrations()}
    (folder / "migrations.json").write_text(json.dumps(checksums, indent=2) + "\n")
    summary = asyncio.run(summarise_projections(dsn))
    (folder / "summary.json").write_text(json.dumps(summary, indent=2) + "\n")


def record(folder: Path) -> None:
    """Play the scenario, and save its files in an empty folder."""
    server = PostgresServer.start(durable=True)
    dsns = server.get_dsns(server.create_ledger())
    variables = {"APPLY_LEDGER_DSN": dsns["writer"], "APPLY_LEDGER_ADMIN_DSN": dsns["admin"], "LOGNAME": "ada"}
    with (
        tempfile.TemporaryDirectory() as temporary,
        RunningSandbox(_SCHEMA, token=TOKEN) as sandbox,
        mock.patch("socket.gethostname", return_value="worker.example"),
    ):
        cli = CommandLine(Path(temporary), sandbox, "main", Path(temporary), variables)
        run_dir = apply_plans(cli)
        for name in ("plan", "A"):  # The checksum covers nothing else, and run.json has paths of this machine.
            shutil.copytree(run_dir / name, folder / "runs" / run_dir.name / name)
        freeze_and_pause(cli)
        interrupt_runs(cli)
        enrich_tags(cli)
        share_device(cli)
        decide_on_deletes(cli)
        retire_devices(cli)
        retire_device_with_kept_port(cli)
        keep_named_objects(cli)
        keep_device_during_swap(cli)
        correct_link_on_both_sides(cli)
        approve_suspected_rename(cli)
        deliver_proposals(cli)
        lose_events(cli, dsns["admin"])
        rename_kind(cli)
        cli.expect(ExitCode.DONE, "ownership", "transfer", "tags", "labels", "--yes", "--branch", "main")
        save_evidence(cli, folder)
        cli.expect(ExitCode.DONE, "rebuild")
    save_database(server, dsns["admin"], folder)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description="Record a ledger, an export, a checkpoint and a plan of a release.")
    parser.add_argument("version", help="the version that is about to be released")
    archive = get_archive(parser.parse_args().version)
    if archive.exists():
        parser.error(f"{archive} exists. If that version is not released yet, delete the archive first.")
    with tempfile.TemporaryDirectory() as recording:
        record(Path(recording))
        pack(Path(recording), archive)
