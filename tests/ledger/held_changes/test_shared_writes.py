"""A write is never divided, so a ticket that shares one with a script must not apply the script's edit."""

import pytest

from ledger.core.exit_codes import ExitCode
from tests.support.harness.cli import SYNC
from tests.support.servers.logged_source import serve_sites

pytestmark = pytest.mark.slow


def read_sites(cli):
    nodes = cli.sandbox.store.branches[cli.branch].nodes.values()
    sites = [node.values for node in nodes if node.kind.name == "LocationSite"]
    return {site["name"]: (site["facility"], site["description"]) for site in sites}


def list_waiting(cli):
    return [run["run_id"] for run in cli.read(ExitCode.DONE, "runs") if run["status"] == "waiting"]


async def test_ticket_applies_no_edit_of_a_script(site):
    cli = site.cli
    with serve_sites(cli.folder) as server:
        server.create("dcim.sites", [{"name": name, "description": "old", "facility": "F0"} for name in ("cph", "dub")])
        cli.declare('require_approval = { fields = { "LocationSite.facility" = true } }')
        cli.sync()
        token = cli.run("token", "create", "grace", "--role", "approver").stdout.split()[0]
        cli.variables["APPLY_LEDGER_APPROVER_TOKEN"] = token
        server.edit_site("script", "", 1, facility="wrong")
        server.edit_site("script", "", 2, facility="wrong")
        server.edit_site("ana", "CHG-9", 2, description="printer")
        server.edit_site("ben", "INC-113", 3, facility="F3")
        server.edit_site("ben", "INC-1130", 4, facility="F4")
        cli.expect(ExitCode.APPROVAL_MISSING, *SYNC, "--reason", "INC-113")  # The run's own reason selects nothing.
        [request] = list_waiting(cli)

        refusal = cli.expect(ExitCode.USAGE, "approve", request, "--only-reason", "CHG-9", "--reason", "ok")
        assert "LocationSite 'ber' (in netbox: script; ana" in " ".join(refusal.split())

        cli.expect(ExitCode.DONE, "approve", request, "--only-reason", "inc-113", "--reason", "ok")
        [rest] = list_waiting(cli)
        rejection = cli.read(ExitCode.DONE, "reject", rest, "--only-actor", "script", "--reason", "no")
        cli.expect(ExitCode.APPROVAL_MISSING, *SYNC)

    assert sorted(rejection["covered"]) == [
        "the update of `facility` of LocationSite 'ams' (in netbox: script)",
        "the update of `facility` of LocationSite 'ber' (in netbox: script)",
    ]
    assert rejection["still_synced"] == [
        """the update of `description` of LocationSite 'ber' (in netbox: ana, "CHG-9")"""
    ]
    assert read_sites(cli) == {
        "ams": ("F0", "old"),
        "ber": ("F0", "printer"),
        "cph": ("F3", "old"),
        "dub": ("F0", "old"),
    }
    assert list_waiting(cli) == [rejection["remainder"]]
    cli.expect(ExitCode.DONE, "verify")
