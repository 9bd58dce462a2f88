"""A null relationship is never sent, so no reader may report it as written."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from ledger.audit.history.object_pages import load_blame_summary, load_history_page
from ledger.audit.history.objects import load_history
from ledger.audit.history.state import iter_states
from ledger.store.ledger import Ledger
from tests.support.harness.real_writer import REAL_SCHEMA, TOKEN, RealWriter
from tests.support.ledgers.audit_scenario import make_covered_plan
from tests.support.ledgers.recorded_runs import recorder
from tests.support.plans.operations import create, one, update
from tests.support.servers.sandbox import RunningSandbox

pytestmark = pytest.mark.integration

KIND = "VirtualizationCluster"
IDENTITY = {"name": "c1"}
SENT = {**IDENTITY, "cluster_type": None}
PAYLOAD = {**SENT, "site": None}


async def _assert_readers_report(ledger: Ledger, expected: dict[str, Any]) -> None:
    """Check that the last operation is reported as ``SENT``, and the current values as ``expected``."""
    (row,) = await ledger.list_bindings()
    history = await load_history(ledger, row, KIND, IDENTITY)
    assert history is not None
    page = await load_history_page(ledger, row, history.node, before=None, limit=1)
    assert history.assertions[-1].fields == page.assertions[-1].fields == SENT
    for blame in (history.blame(), await load_blame_summary(ledger, row, history.node, limit=5)):
        assert {attribute["name"]: attribute["value"] for attribute in blame["attributes"]} == expected
    assert [state.fields async for state in iter_states(ledger, row, until=row.head_position)] == [expected]


@pytest.mark.rules("P89", "P90")
async def test_readers_omit_null_relationship_but_keep_null_attribute(
    postgres18_ledger_dsns: dict[str, str], tmp_path: Path
) -> None:
    dsn = postgres18_ledger_dsns["writer"]
    with RunningSandbox(REAL_SCHEMA, token=TOKEN) as sandbox:
        async with await Ledger.open(dsn, allow_unsafe_fsync=True) as ledger:
            real = RealWriter(dsn=dsn, ledger=ledger, sandbox=sandbox, branch="main", root=tmp_path)
            await real.commit("run-create", [create(KIND, IDENTITY, PAYLOAD)])
            await real.writer().drain("run-create", by="ada")
            await _assert_readers_report(ledger, SENT)

            node_id = (await real.body("run-create", "operation.applied"))["node_id"]
            operation = update(KIND, IDENTITY, PAYLOAD, destination_id=node_id)
            await real.commit("run-update", [operation], position=await real.head())
            await real.writer().drain("run-update", by="ada")
            assert (await real.body("run-update", "operation.applied"))["omitted_fields"] == ["site"]
            await _assert_readers_report(ledger, SENT)


@pytest.mark.rules("P90")
async def test_null_relationship_without_note_keeps_earlier_peer(private_dsns: dict[str, str]) -> None:
    """Version 0.1.0 did not record the omitted fields."""
    operations = [
        create(KIND, IDENTITY, {**IDENTITY, "cluster_type": "kvm"}, one("site", "LocationSite", name="ams")),
        update(KIND, IDENTITY, PAYLOAD, destination_id="node-c1"),
    ]
    async with recorder(private_dsns) as recording:
        for operation in operations:
            plan = make_covered_plan(
                f"run-{operation.action}",
                "netbox",
                [operation],
                {"c1": {"cluster_type": "kvm"}} if operation.action == "update" else None,
            )
            await recording.whole_run(plan)
        site = {"identity": {"name": "ams"}, "peer_kind": "LocationSite"}
        await _assert_readers_report(recording.ledger, {**SENT, "site": site})
