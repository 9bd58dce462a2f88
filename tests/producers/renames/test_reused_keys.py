"""A name or a row id is used again before the change that gives it up has been applied."""

from typing import Any

import pytest

from ledger import PlanOptions
from ledger.events.commit import Policy
from ledger.plan.model import NODE_ID
from scripts.servers.sandbox.faults import FaultAnswer, FaultRule
from tests.support.harness.installation import Installation
from tests.support.harness.lab import Inventory, Lab
from tests.support.harness.pipeline import operations

pytestmark = pytest.mark.slow


async def sync(site: Installation, source: str, rows: dict[str, str], *, force: bool = False) -> str | None:
    """Sync descriptions by name, whose ids are their positions. Return the held run, if there is one."""
    site.cli.source(*({"name": name, "description": text} for name, text in rows.items()), name=source)
    config = site.cli.folder / "config.yml"
    config.write_text(f"{config.read_text()}\ntrack_renames: true\n")
    result = await site.app.sync(config, PlanOptions(prune=True, force_conflicts=force))
    return result.held_run.run_id if result.held_run else None


@pytest.mark.long
@pytest.mark.parametrize("later", [{"b": "first", "c": "second"}, {}], ids=["renamed", "deleted"])
async def test_new_object_waits_for_the_name_and_gets_its_own_node(site: Installation, later: dict[str, str]) -> None:
    await sync(site, "east", {"a": "first", "b": "second"})
    old_node = site.find("a")
    await sync(site, "east", later)
    await sync(site, "west", {"a": "third"})
    held = await sync(site, "east", later)
    assert held is not None
    await site.app.approve(held, reason="checked")
    await site.app.wait(held)
    await sync(site, "west", {"a": "third"})
    assert site.read() == later | {"a": "third"}
    assert site.find("a") != old_node


@pytest.mark.long
@pytest.mark.parametrize("later", [{"b": "first", "c": "second"}, {}], ids=["renamed", "deleted"])
async def test_name_stays_outgoing_from_a_lifted_rejection_until_the_next_pass(
    site: Installation, later: dict[str, str]
) -> None:
    async def list_claimants() -> list[str]:
        ledger = await site.context.get_ledger()
        await ledger.ownership.wait_until_current(1)
        return sorted((await ledger.ownership.read(1)).objects[site.find("a")].claimants)

    original = {"a": "first", "b": "second"}
    await sync(site, "east", original)
    held = await sync(site, "east", later)
    assert held is not None
    await site.app.reject(held, reason="not now")
    await site.app.reopen(held, reason="right after all")
    await sync(site, "west", {"a": "third"})
    assert await list_claimants() == ["east"]

    await sync(site, "east", original)  # It keeps the name after all, so the other row is a second opinion.
    await sync(site, "west", {"a": "third"})
    assert await list_claimants() == ["east", "west"]


@pytest.mark.long
async def test_new_object_does_not_replace_the_values_of_one_whose_delete_is_rejected(site: Installation) -> None:
    await sync(site, "west", {"z": "other"})  # Silence is recorded only for a kind that has a second source.
    await sync(site, "east", {"a": "first"})
    held = await sync(site, "east", {})
    assert held is not None
    await site.app.reject(held, reason="it still exists")
    await sync(site, "west", {"z": "other", "a": "third"})
    assert site.read() == {"a": "first", "z": "other"}


@pytest.mark.parametrize(("text", "force"), [("first", False), ("other", True)], ids=["equal", "forced"])
async def test_object_that_moves_to_another_source_keeps_its_node(site: Installation, text: str, force: bool) -> None:
    await sync(site, "east", {"a": "first"})
    await sync(site, "east", {})
    await sync(site, "west", {"a": text}, force=force)
    ledger = await site.context.get_ledger()
    await ledger.ownership.wait_until_current(1)
    assert "west" in (await ledger.ownership.read(1)).objects[site.find("a")].claimants


@pytest.mark.long
async def test_row_id_that_is_reused_after_a_denied_delete_is_held(site: Installation) -> None:
    kept = {"a": "first", "b": "second"}
    await sync(site, "east", kept | {"c": "retired"})
    site.cli.sandbox.faults.add(FaultRule(answer=FaultAnswer.PERMISSION_DENIED, branch=site.cli.branch))
    await sync(site, "east", kept)
    assert await sync(site, "east", kept | {"d": "new"}) is not None
    assert site.read() == kept | {"c": "retired"}


async def test_peer_that_takes_the_name_of_a_deleted_one_stays_linked_throughout(lab: Lab) -> None:
    config = {"track_renames": True}
    before: Inventory = {"Host": {"a": {"id": 1}, "b": {"id": 2}}, "Tag": {"t": {"hosts": ["a", "b"]}}}
    after: Inventory = {"Host": {"b": {"id": 1}}, "Tag": {"t": {"hosts": ["b"]}}}
    await lab.sync("east", before, config=config)
    staying = lab.find("a").id
    run = await lab.plan("east", after, config=config, prune=True, allow_rowcount_drop=True)
    [hosts] = operations(run)[0].relationships or []
    assert list(hosts.peers) == [{NODE_ID: staying}]
    await lab.pipeline.apply(run, policy=Policy(allow_deletes=True), ledger_position=len(lab.pipeline.log))
    assert lab.get_peers("t", "hosts") == {"b"}


@pytest.mark.long
async def test_child_keeps_its_links_while_the_row_id_of_its_parent_is_in_doubt(lab: Lab) -> None:
    options: dict[str, Any] = {"config": {"track_renames": True}, "by_place": True, "prune": True}
    before: Inventory = {
        "Campus": {"ams": {"id": 1}, "fra": {"id": 2}},
        "Host": {"sw1": {"id": 1, "place": {"id": 1}}},
        "Tag": {"t": {"id": 1, "hosts": [{"id": 1}]}},
    }
    after: Inventory = {
        "Campus": {"fra": {"id": 1}, "ams": {"id": 2}},
        "Host": {"sw1": {"id": 9, "place": {"id": 1}}},
        "Tag": {"t": {"id": 1, "hosts": []}},
    }
    await lab.sync("east", before, **options)
    run = await lab.plan("east", after, **options)
    planned = [operation for part in (run, run.held) if part for operation in operations(part)]
    assert {operation.kind for operation in planned} == {"LabCampus"}
