"""Two days of the NetBox demo, applied with the CLI and read back."""

from collections.abc import Sequence
from pathlib import Path

import pytest

from ledger.plan.model import PlannedOperation
from tests.real_servers.live.comparison import (
    NO_CHANGES,
    apply,
    collect_kinds,
    count_changes,
    count_unexpected,
    differences,
)
from tests.support.harness.live_program import LiveProgram, assert_snapshot_restores
from tests.support.plans import inventories
from tests.support.servers.live_infrahub import LiveInfrahub
from tests.support.servers.live_reading import BranchContent, ObjectKey, count_by_kind, make_object_key

pytestmark = [pytest.mark.live, pytest.mark.timeout(3600)]
"""A full inventory takes half an hour. Server and client timeouts catch hangs sooner."""


def assert_peers_come_first(operations: Sequence[PlannedOperation]) -> None:
    """Assert that each planned peer precedes the operations that refer to it."""
    ordinals = {
        make_object_key(operation.kind, operation.identity): ordinal for ordinal, operation in enumerate(operations)
    }
    for ordinal, operation in enumerate(operations):
        for reference in operation.relationships or ():
            peers = [make_object_key(reference.peer_kind, identity) for identity in reference.peers]
            assert all(ordinals.get(peer, -1) < ordinal for peer in peers), operation


@pytest.mark.rules("P17", "P20", "P34", "P52", "P86", "P93", "H30", "G1", "G3", "G6")
async def test_netbox_demo_matches_source_on_both_days(
    live_program: LiveProgram, live_infrahub: LiveInfrahub, tmp_path: Path
) -> None:
    day0, day1 = (inventories.write_netbox_config(tmp_path, day) for day in ("day0", "day1"))
    untouched = LiveProgram(tmp_path, live_program.database, live_infrahub.new_branch("untouched"))
    # Planning against an empty branch lists every field of every object of the second day.
    all_creates = live_program.operations(untouched.plan(day1))
    assert {operation.action for operation in all_creates} == {"create"}
    assert_peers_come_first(all_creates)
    ids: dict[ObjectKey, str] = {}

    first = live_program.plan(day0)
    kinds = collect_kinds(all_creates) | collect_kinds(live_program.operations(first))
    initial_counts = count_by_kind(live_program.branch, kinds)
    apply(live_program, first, ids)
    after_day0 = await BranchContent.read(live_program.branch, kinds)
    assert differences(after_day0, live_program.operations(first), ids) == []

    second = live_program.plan(day1, "--allow-rowcount-drop")
    assert count_changes(second)["create"] > 0
    assert count_changes(second)["update"] > 0
    updates = [operation for operation in live_program.operations(second) if operation.action == "update"]
    assert {operation.destination_id for operation in updates} <= set(ids.values())
    assert live_program.artifact(second).manifest.format_version == 3
    apply(live_program, second, ids)

    content = await BranchContent.read(live_program.branch, kinds)
    assert differences(content, all_creates, ids) == []
    assert count_unexpected(live_program, initial_counts, ids) == {}
    assert count_changes(live_program.plan(day1)) == NO_CHANGES

    assert_snapshot_restores(live_program, untouched)
    untouched.branch.discard()
