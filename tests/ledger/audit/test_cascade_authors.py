"""Each object that a delete removes has the author of its own entry in the source's change log."""

from collections.abc import Iterator
from unittest.mock import patch

import pytest

from ledger.app.context import Context
from ledger.app.tokens import Role
from ledger.plan.coverage import CoverageLine
from tests.support.harness.cli import CommandLine
from tests.support.harness.network import cli
from tests.support.ledgers.feed import read_operations
from tests.support.plans.planning import entry, mapped, write_config
from tests.support.servers.logged_source import LoggedServer
from tests.support.servers.rest_source import serve_rows
from tests.support.web.api import served
from tests.support.web.visitors import visitor

__all__ = ["cli"]
pytestmark = pytest.mark.slow

DEVICES, PORTS = "dcim.devices", "dcim.interfaces"


@pytest.fixture
def name() -> str:
    return "netbox"


@pytest.fixture
def server(name: str, cli: CommandLine, context: Context) -> Iterator[LoggedServer]:
    """Sync five switches with three ports each, and an address on the port sw1:1."""
    server = LoggedServer(name)
    for number in range(1, 6):
        [device] = server.create(DEVICES, [{"name": f"sw{number}"}])
        server.create(PORTS, [{"name": f"sw{number}:{port}", "device": device} for port in (1, 2, 3)])
    server.delete(PORTS, *server.read(PORTS, name="mgmt0"))  # The server gives each new device such a port.
    server.create("ipam.ips", [{"name": "ip", "interface": server.read(PORTS, name="sw1:1")[0]["id"]}])
    server.create("ipam.ips", [{"name": f"spare{number}", "interface": None} for number in (1, 2)])
    mapping = [
        entry("LabDevice", DEVICES, ["name"], mapped("name")),
        entry("LabPort", PORTS, ["name"], mapped("name"), mapped("device", reference="LabDevice")),
        entry("LabAddress", "ipam.ips", ["name"], mapped("name"), mapped("port", "interface", "LabPort")),
    ]
    with serve_rows(server):
        source = {"name": name, "settings": {"url": server.url, "token": server.token}}
        loaded = write_config(cli.folder, {}, mapping, name=name, source=source, destination={"name": "infrahub"})
        loaded.path.replace(cli.folder / "config.yml")
        cli.sync()
        yield server


def delete(server: LoggedServer, name: str, user: str, message: str = "") -> None:
    endpoint = PORTS if ":" in name else DEVICES
    server.user, server.message, server.request_id = user, message, f"delete {name}"
    server.delete(endpoint, *server.read(endpoint, name=name))


def read_authors(cli: CommandLine, *options: str) -> dict[str, str]:
    """Return the users and the messages behind each object that was deleted or unlinked."""
    authors = {}
    for change in cli.read(0, "history", *options):
        if change["action"] != "create":
            statements = [f"{edit['user']} {edit['message']}".strip() for edit in change["source_edits"]]
            authors[change["name"]] = "; ".join(statements)
    return authors


async def test_port_that_was_deleted_before_its_switch_has_its_own_author_and_ticket(
    cli: CommandLine, context: Context, server: LoggedServer, private_dsns: dict[str, str]
) -> None:
    delete(server, "sw1:1", "ben", "CHG-2")
    delete(server, "sw1:2", "cleo")
    delete(server, "sw1", "cleo", "CHG-3")
    server.requests.clear()
    run_id = cli.sync("--prune", "--full-extract")["run"]["run_id"]

    assert len([request for request in server.requests if "changed_object_id" in request.url.params]) == 1
    by_ben = {"sw1:1": "ben CHG-2", "ip": "ben CHG-2"}
    assert read_authors(cli) == {"sw1": "cleo CHG-3", "sw1:2": "cleo", "sw1:3": "cleo CHG-3", **by_ben}
    assert read_authors(cli, "--actor", "ben") == read_authors(cli, "--reason", "CHG-2") == by_ben
    assert 'The cause in netbox: ben, "CHG-2"' in cli.expect(0, "blame", "LabPort", "sw1:1")
    assert 'in netbox: ben, "CHG-2"' in cli.expect(0, "show", run_id, "--detail")
    async with served(private_dsns) as site, visitor(site, Role.AUDITOR) as user:
        assert "CHG-2" in (await user.get(f"/bindings/1/runs/{run_id}/review?text=ben&category=delete")).text
    [message] = [message for message in await read_operations(context) if message.action == "delete"]
    users = {item.name: item.source_edits[0].user for item in (message, *message.cascade)}
    assert users == {"sw1": "cleo", "sw1:1": "ben", "sw1:2": "cleo", "sw1:3": "cleo"}


def test_ticket_of_a_delete_covers_the_rest_of_its_request(cli: CommandLine, server: LoggedServer) -> None:
    server.user, server.request_id = "ana", "delete sw1"
    server.delete("ipam.ips", *server.read("ipam.ips", name="ip"))  # It is not in the switch's cascade in Infrahub.
    server.update(DEVICES, {"id": 4, "name": "side effect"})
    delete(server, "sw1", "ana", "CHG-113")
    server.message, server.request_id = "", "another request"
    server.update(DEVICES, {"id": 5, "name": "unrelated"})
    cli.declare('require_approval = "never"')
    cli.sync("--prune", "--full-extract")

    caused = {"sw1", "sw1:1", "sw1:2", "sw1:3", "ip", "side effect"}
    assert read_authors(cli) == {"unrelated": "ana", **dict.fromkeys(caused, "ana CHG-113")}
    assert read_authors(cli, "--reason", "CHG-113").keys() == caused


@pytest.mark.parametrize("name", ["netbox", "nautobot"])
def test_object_without_an_entry_borrows_no_author_from_its_cascade(cli: CommandLine, server: LoggedServer) -> None:
    delete(server, "sw2", "ben")
    del server.log[-4:-1]  # The entries of its ports.
    delete(server, "sw3", "cleo")
    del server.log[-1]  # The entry of the switch.
    cli.sync("--prune", "--full-extract")

    credited = {name: author for name, author in read_authors(cli).items() if author}
    assert credited == {"sw2": "ben", "sw3:1": "cleo", "sw3:2": "cleo", "sw3:3": "cleo"}


@pytest.mark.long
def test_authors_of_a_cascade_outlast_the_log_in_a_replaced_request(cli: CommandLine, server: LoggedServer) -> None:
    cli.declare('require_approval = "always"')
    delete(server, "sw2:1", "ben", "CHG-2")
    delete(server, "sw2", "cleo", "CHG-3")
    server.update(DEVICES, {"id": 5, "name": "first"})
    first = cli.sync("--prune", code=7)["run"]["run_id"]
    server.log.clear()
    server.update(DEVICES, {"id": 5, "name": "second"})
    second = cli.sync("--prune", code=7)["run"]["run_id"]

    assert second != first
    assert 'ben, "CHG-2"' in cli.expect(0, "show", second, "--detail")


def test_plan_of_an_earlier_version_still_credits_its_whole_cascade(cli: CommandLine, server: LoggedServer) -> None:
    """Otherwise the tables of an existing ledger would no longer verify."""
    delete(server, "sw2:1", "ben")
    delete(server, "sw2", "cleo")
    record = CoverageLine.record
    with patch.object(CoverageLine, "record", lambda line: record(line.model_copy(update={"cascade_edits": {}}))):
        cli.sync("--prune")

    assert set(read_authors(cli).values()) == {"cleo"}
