"""The steps of the scenario about manual edits and safety checks. No approval rule may apply yet."""

import json

from ledger.core.exit_codes import ExitCode
from tests.ledger.formats.scenario.lab import (
    DESTINATION,
    find_node_id,
    find_waiting_run,
    reopen,
    sync_switches,
    write_source,
    write_tags,
)
from tests.support.harness.cli import CommandLine, reviewed
from tests.support.plans.planning import entry, mapped, write_config


def confirm_recreation(cli: CommandLine) -> None:
    """Bring back the tag that a person has deleted in an earlier step."""
    write_source(cli, "abcdefxy", "plain")
    cli.sync(code=ExitCode.APPROVAL_MISSING)
    cli.expect(ExitCode.DONE, "approve", find_waiting_run(cli), "--reason", "deleted by mistake")


def decide_on_manual_edits(cli: CommandLine) -> None:
    """Without ``on_drift``, overwrite one manual edit and keep another."""
    config_file = write_tags(cli, "desks", {"desk-1": "synced", "desk-2": "synced"})
    sync = ("sync", "--config-file", config_file, "--yes")
    cli.expect(ExitCode.DONE, *sync)

    cli.sandbox.store.update(find_node_id(cli, "desk-1"), {"description": "mistyped"})
    cli.expect(ExitCode.APPROVAL_MISSING, *sync)
    cli.expect(ExitCode.DONE, "approve", find_waiting_run(cli), "--reason", "a typing error")

    cli.sandbox.store.update(find_node_id(cli, "desk-2"), {"description": "by hand"})
    cli.expect(ExitCode.APPROVAL_MISSING, *sync)
    cli.expect(ExitCode.DONE, "reject", find_waiting_run(cli), "--reason", "an emergency edit")
    cli.expect(ExitCode.DONE, *sync)


def fill_in_empty_field(cli: CommandLine) -> None:
    """Fill in a field that only one of a kind's two entries maps. The summary of the pass has ``edited_objects``."""
    mapping = [
        entry("LabDevice", "phones", ["name"], mapped("name"), mapped("description")),
        entry("LabDevice", "printers", ["name"], mapped("name")),
    ]
    tables = {"phones": [{"name": "phone-1", "description": None}], "printers": [{"name": "printer-1"}]}
    write_config(cli.folder, tables, mapping, name="office", destination=DESTINATION)
    cli.expect(ExitCode.DONE, "sync", "--config-file", "office.yml", "--yes")
    cli.sandbox.store.update(find_node_id(cli, "phone-1"), {"description": "filled in"})
    cli.expect(ExitCode.DONE, "sync", "--config-file", "office.yml", "--yes")


def delete_entered_value(cli: CommandLine) -> None:
    """Confirm the delete of a device on which a person has filled in a field. The delete's line has ``entered``."""
    sync_switches(cli, "lobby", ExitCode.DONE, devices="abc", ports="abc")
    cli.sandbox.store.update(find_node_id(cli, "lobby-a"), {"owner": "facilities"})
    sync_switches(cli, "lobby", ExitCode.APPROVAL_MISSING, devices="bc", ports="bc")
    cli.expect(ExitCode.DONE, "approve", find_waiting_run(cli), "--reason", "the owner has agreed")


def reject_mass_delete(cli: CommandLine) -> None:
    """Keep five of twelve ports, and then confirm the delete of a device that has one of them.

    The second request has the hold cause ``undecided_delete``.
    """
    sync_switches(cli, "hall", ExitCode.DONE, devices="abcdefghijkl", ports="abcdefghijkl")
    sync_switches(cli, "hall", ExitCode.APPROVAL_MISSING, devices="abcdefghijkl", ports="fghijkl")
    cli.expect(ExitCode.DONE, "reject", find_waiting_run(cli), "--reason", "the export is cut off")
    sync_switches(cli, "hall", ExitCode.APPROVAL_MISSING, devices="bcdefghijkl", ports="fghijkl")
    cli.expect(ExitCode.DONE, "approve", find_waiting_run(cli), "--reason", "this one is retired")


def find_deleted_tag(cli: CommandLine) -> None:
    """Delete a tag both in Infrahub and in its source. The sync writes nothing, but its claim has ``is_gone``."""
    config_file = write_tags(cli, "bins", {"bin-1": "full", "bin-2": "full", "bin-3": "full"})
    cli.expect(ExitCode.DONE, "sync", "--config-file", config_file, "--yes")
    cli.sandbox.store.delete(find_node_id(cli, "bin-1"))
    write_tags(cli, "bins", {"bin-2": "full", "bin-3": "full"})
    cli.expect(ExitCode.DONE, "sync", "--config-file", config_file, "--yes")


def overwrite_edit_in_advance(cli: CommandLine) -> None:
    """Let a first sync take a value that a person has entered. The manifest has ``waived_by``."""
    cli.sandbox.store.create("LabTag", {"name": "board-1", "description": "by hand"})
    config_file = write_tags(cli, "boards", {"board-1": "synced"})
    cli.expect(ExitCode.DONE, "sync", "--config-file", config_file, "--yes", "--overwrite-edits")


def reopen_one_keep(cli: CommandLine) -> None:
    """Keep the deletion of two ports, and end one keep. The held lines have ``recreates`` and ``new_peer_ids``."""
    nodes = cli.sandbox.store.default_branch.nodes
    earlier_ids = set(nodes)
    sync_switches(cli, "annex", ExitCode.DONE, devices="ab", ports="ab")
    for node_id in nodes.keys() - earlier_ids:
        if nodes[node_id].values["name"] == "uplink":
            cli.sandbox.store.delete(node_id)
    sync_switches(cli, "annex", ExitCode.APPROVAL_MISSING, devices="ab", ports="ab")
    run_id = find_waiting_run(cli)
    cli.expect(ExitCode.DONE, "reject", run_id, "--reason", "both are unplugged")
    reopen(cli, run_id, "--only", "annex-a", "--reason", "this one is back")


def override_keep_in_document(cli: CommandLine) -> None:
    """Keep an edit against a source, and overwrite it from a document. The line has ``overridden_keeps``."""
    sync = ("sync", "--config-file", write_tags(cli, "doors", {"door-1": "synced"}), "--yes")
    cli.expect(ExitCode.DONE, *sync)
    cli.sandbox.store.update(find_node_id(cli, "door-1"), {"description": "by hand"})
    cli.expect(ExitCode.APPROVAL_MISSING, *sync)
    cli.expect(ExitCode.DONE, "reject", find_waiting_run(cli), "--reason", "the lock was changed")

    update = {"@type": "update", "object": "LabTag", "id": "door-1", "value": {"description": "synced"}}
    (cli.folder / "gates.json").write_text(json.dumps([update]))
    cli.expect(ExitCode.APPROVAL_MISSING, "sync", "--document", "gates.json", "--name", "gates", "--yes")
    cli.expect(ExitCode.DONE, "approve", find_waiting_run(cli), "--reason", "the old lock is back")


def repeat_reverted_change(cli: CommandLine) -> None:
    """Revert a change that its source still has, and keep the old value. The held line has ``reverted``."""
    sync = ("sync", "--config-file", write_tags(cli, "signs", {"sign-1": "old"}), "--yes")
    cli.expect(ExitCode.DONE, *sync)
    write_tags(cli, "signs", {"sign-1": "wrong"})
    wrong = cli.read(ExitCode.DONE, *sync)
    revert = cli.read(ExitCode.DONE, "revert", wrong["run"]["run_id"], "--branch", "main")
    cli.expect(ExitCode.DONE, "apply", *reviewed(revert))
    cli.expect(ExitCode.APPROVAL_MISSING, *sync)
    cli.expect(ExitCode.DONE, "reject", find_waiting_run(cli), "--reason", "it is still wrong")


def confirm_doubted_match(cli: CommandLine) -> None:
    """Swap two serial numbers in a sheet without ids. The request has the hold cause ``doubted_match``."""

    def sync(code: int, serials: dict[str, str]) -> None:
        rows = [{"name": name, "serial": serial} for name, serial in serials.items()]
        mapping = [entry("LabDevice", "leaves", ["name"], mapped("name"), mapped("serial"))]
        write_config(cli.folder, {"leaves": rows}, mapping, name="leaves", destination=DESTINATION)
        cli.expect(code, "sync", "--config-file", "leaves.yml", "--yes")

    sync(ExitCode.DONE, {"leaf-1": "FOC1001", "leaf-2": "FOC1002", "leaf-3": "FOC1003"})
    sync(ExitCode.APPROVAL_MISSING, {"leaf-1": "FOC1002", "leaf-2": "FOC1001", "leaf-3": "FOC1003"})
    cli.expect(ExitCode.DONE, "approve", find_waiting_run(cli), "--reason", "the labels were swapped")
