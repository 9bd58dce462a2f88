"""The steps of the scenario about manual edits and safety checks. No approval rule may apply yet."""

from ledger.core.exit_codes import ExitCode
from tests.ledger.formats.scenario.lab import DESTINATION, find_node_id, find_waiting_run, sync_switches, write_tags
from tests.support.harness.cli import CommandLine
from tests.support.plans.planning import entry, mapped, write_config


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
