"""A pruning sync counts the adopted objects that it leaves, or asks a person about them under ``prune_adopted``."""

from typing import Any

import pytest
from pydantic import ValidationError

from ledger import Application
from ledger.app.context import Context
from ledger.app.settings import SyncSettings
from ledger.app.sync.status import get_sync
from ledger.app.worker.scheduler import run_pass
from ledger.core.exit_codes import ExitCode
from ledger.lifecycle.sync_status import SyncStatus
from tests.support.harness.cli import CommandLine, reviewed
from tests.support.harness.network import Network, cli

__all__ = ["cli"]


@pytest.fixture
async def net(app: Application, context: Context, cli: CommandLine) -> Network:
    """Return a network that has adopted the tag ``legacy``, the port sw3:2 and the cable ``patch``."""
    network = Network(app, context, cli)
    await network.sync()
    store = cli.sandbox.store
    store.create("LabTag", {"name": "never synced"})
    store.create("LabTag", {"name": "legacy"})
    store.create("LabPort", {"name": "sw3:2", "device": network.find("sw3")})
    store.create("LabCable", {"name": "patch", "ends": [network.find("sw4:1"), network.find("sw5:1")]})
    network.add("tags", "legacy")
    network.add("ports", "sw3:2", device="sw3")
    network.add("cables", "patch", label="patch", ends=["sw4:1", "sw5:1"], unmapped_ends=[])
    await network.sync()
    return network


async def run_schedule(net: Network, **settings: Any) -> SyncStatus:
    """Run a scheduled pass to which no approval rule applies."""
    entry = SyncSettings(config_file=net.write(), schedule="@daily", deletes_need_approval=False, **settings)
    await run_pass(net.context, entry)
    return await get_sync(net.context, "net")


def declare(net: Network, require_approval: str) -> None:
    """Write settings with ``prune_adopted``, and have the ledger record their approval rule."""
    entry = ("[[sync]]", f'config_file = "{net.write()}"', 'schedule = "@daily"', "prune = true")
    net.cli.declare(f"require_approval = {require_approval}", *entry, "prune_adopted = true")
    net.cli.expect(ExitCode.DONE, "sync", "net", "--yes")


@pytest.mark.parametrize(
    ("table", "message"),
    [({"config_file": "net.yml"}, "requires prune = true"), ({"document": "net.yml", "prune": True}, "a document")],
)
def test_setting_is_refused_where_it_would_have_no_effect(table: dict[str, Any], message: str) -> None:
    with pytest.raises(ValidationError, match=message):
        SyncSettings(name="net", schedule="@daily", prune_adopted=True, **table)


@pytest.mark.long
async def test_dropped_object_is_counted_until_the_setting_asks_about_it(net: Network) -> None:
    net.delete("legacy", "spare", hold=False)
    assert (await run_schedule(net)).adopted_objects == 0
    for _ in range(3):
        status = await run_schedule(net, prune=True)
        assert (status.state, status.adopted_objects) == ("in_sync", 1)
    assert (await run_schedule(net, prune=True)).last_plan == status.last_plan  # It has taken the shortcut.
    assert "set `prune_adopted = true` in the [[sync]]" in net.cli.expect(0, "status")

    status = await run_schedule(net, prune=True, prune_adopted=True)
    assert (list(status.waiting_titles.values()), status.adopted_objects) == (["Delete legacy"], 0)


@pytest.mark.long
@pytest.mark.parametrize(
    ("dropped", "adopted"),
    [("legacy", "legacy"), ("sw3", "sw3:2"), ("patch", "patch")],
    ids=["direct", "cascade", "replacement"],
)
async def test_delete_waits_without_a_rule_and_despite_later_prunes(net: Network, dropped: str, adopted: str) -> None:
    net.delete(dropped, "spare", hold=False)
    if dropped == "patch":
        net.add("cables", "c9", label="repatched", ends=["sw4:1", "sw3:1"], unmapped_ends=[])
    request = (await run_schedule(net, prune=True, prune_adopted=True)).waiting_run
    assert request is not None
    assert "spare" not in net.read()

    for prune_adopted in (True, False, True):
        status = await run_schedule(net, prune=True, prune_adopted=prune_adopted)
        assert (status.waiting_runs, status.adopted_objects) == ((request,), 0)
        assert adopted in net.read()

    await net.app.approve(request, reason="Retired.")
    await net.app.wait(request)
    assert adopted not in net.read()
    assert "never synced" in net.read()


async def test_rejected_delete_keeps_the_adopted_object(net: Network) -> None:
    net.delete("legacy", hold=False)
    status = await run_schedule(net, prune=True, prune_adopted=True)
    await net.app.reject(str(status.waiting_run), reason="Still in use.")
    status = await run_schedule(net, prune=True, prune_adopted=True)
    assert (status.state, status.kept_objects, status.adopted_objects) == ("in_sync", 1, 0)


@pytest.mark.long
async def test_manual_sync_inherits_the_setting_with_prune_and_holds_an_exempt_kind(net: Network) -> None:
    declare(net, '{ deletes = { except = ["LabCable"] } }')
    net.delete("patch", hold=False)
    net.write()
    assert "Left alone: 1 object that the source no longer has" in net.cli.expect(
        ExitCode.DONE, "sync", "net", "--yes", "--prune"
    )
    net.cli.expect(ExitCode.DONE, "sync", "net", "--yes", "--no-prune")

    plan = net.cli.read(ExitCode.DONE, "plan", "net")
    net.cli.expect(ExitCode.APPROVAL_MISSING, "apply", *reviewed(plan), "--replan", "--allow-deletes")
    net.cli.expect(ExitCode.APPROVAL_MISSING, "sync", "net", "--yes")
    assert "patch" in net.read()

    net.cli.expect(ExitCode.DONE, "sync", "net", "--yes", "--prune-adopted")
    assert "patch" not in net.read()


@pytest.mark.long
async def test_manual_sync_that_does_not_inherit_prune_asks_nothing(net: Network) -> None:
    declare(net, '"never"')
    net.delete("legacy", hold=False)
    net.write()
    assert "Add --prune" in net.cli.expect(ExitCode.DONE, "sync", "net", "--yes")
    assert "legacy" in net.read()
