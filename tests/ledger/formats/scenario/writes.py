"""The steps of the scenario that apply, interrupt, propose and revert plans."""

import json
from pathlib import Path

from ledger.core.exit_codes import ExitCode
from scripts.servers.sandbox import FaultAnswer, FaultRule
from tests.ledger.formats.scenario.lab import (
    DESTINATION,
    PORT_ENTRY,
    SCHEMA,
    TAG_CONFIGURATION,
    find_node_id,
    write_source,
    write_tags,
)
from tests.support.harness.cli import CommandLine, reviewed
from tests.support.plans.planning import entry, mapped, write_config
from tests.support.servers.logged_source import LoggedServer
from tests.support.servers.rest_source import serve_rows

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
    cli.sandbox.store.delete(find_node_id(cli, "a"))
    cli.expect(ExitCode.STALE, "apply", *reviewed(planned))
    cli.expect(ExitCode.STOPPED_UNWRITTEN, "resume", planned["run"], "--freshness", "none")


def enrich_tags(cli: CommandLine) -> None:
    """Overwrite a manual edit from a source that only updates, revert that, and write without a freshness check."""
    tag_id = find_node_id(cli, "b")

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
        write_config(cli.folder, {"devices": rows}, [devices], name="assets", destination=DESTINATION)
        return sync("assets")

    netbox = LoggedServer("netbox")
    device_id, _ = netbox.create("dcim.devices", [{"name": name, "description": "old"} for name in ("sw1", "sw2")])
    mapping = [
        entry("LabDevice", "dcim.devices", ["name"], mapped("name"), mapped("description")),
        PORT_ENTRY,
    ]
    with serve_rows(netbox):
        source = {"name": "netbox", "settings": {"url": netbox.url, "token": netbox.token}}
        write_config(cli.folder, {}, mapping, name="netbox", source=source, destination=DESTINATION)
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


def revert_one_tag(cli: CommandLine) -> None:
    """Change two tags in one run, and revert one of them. The revert's manifest has ``only``."""
    config_file = write_tags(cli, "shelves", {"shelf-1": "old", "shelf-2": "old"})
    cli.expect(ExitCode.DONE, "sync", "--config-file", config_file, "--yes")
    write_tags(cli, "shelves", {"shelf-1": "wrong", "shelf-2": "right"})
    mixed = cli.read(ExitCode.DONE, "sync", "--config-file", config_file, "--yes")
    revert = cli.read(ExitCode.DONE, "revert", mixed["run"]["run_id"], "--only", "shelf-1", "--branch", "main")
    cli.expect(ExitCode.DONE, "apply", *reviewed(revert))


def correct_link_on_both_sides(cli: CommandLine) -> None:
    """Give a tag another parent in Infrahub and in its source. The history derives a found link from the claims."""

    def sync(parent: str) -> None:
        rows = [{"id": name, "name": name, "parent": None} for name in ("east", "west")]
        rows.append({"id": "moved", "name": "moved", "parent": parent})
        mapping = [entry("LabTag", "zones", ["name"], mapped("name"), mapped("parent", reference="LabTag"))]
        write_config(cli.folder, {"zones": rows}, mapping, name="zones", destination=DESTINATION)
        cli.expect(ExitCode.DONE, "sync", "--config-file", "zones.yml", "--yes")

    sync("east")
    cli.sandbox.store.update(find_node_id(cli, "moved"), {"parent": find_node_id(cli, "west")})
    sync("west")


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


def rename_kind(cli: CommandLine) -> None:
    """Rename the kind in Infrahub, and then drop a row of a source that has a grace period."""
    schema = json.loads(json.dumps(SCHEMA).replace("Tag", "Label")) | {"main": "renamed"}
    cli.sandbox.store.migrate(schema, {"LabTag": "LabLabel"})
    write_source(cli, "abcdxy", "renamed")
    (cli.folder / "config.yml").write_text(TAG_CONFIGURATION.replace("LabTag", "LabLabel") + "prune_after: 7d\n")
    held = cli.sync("--prune", code=ExitCode.APPROVAL_MISSING)  # The mapping has changed.
    cli.expect(ExitCode.DONE, "approve", held["run"]["run_id"], "--reason", "the kind was renamed")


def restore_dropped_tag(cli: CommandLine) -> None:
    """Drop a row, prune its tag later, and revert that. The claim of the new tag has ``dropped_rows``."""
    rows = dict.fromkeys(["tray-1", "tray-2", "tray-3"], "plain")
    sync = ("sync", "--config-file", write_tags(cli, "trays", rows), "--yes")
    cli.expect(ExitCode.DONE, *sync)
    del rows["tray-1"]
    write_tags(cli, "trays", rows | {"tray-2": "changed"})
    cli.expect(ExitCode.DONE, *sync)
    deleting = cli.read(ExitCode.DONE, *sync, "--prune")
    revert = cli.read(ExitCode.DONE, "revert", deleting["run"]["run_id"], "--branch", "main")
    cli.expect(ExitCode.DONE, "apply", *reviewed(revert))
