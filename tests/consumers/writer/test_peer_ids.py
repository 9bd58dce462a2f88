"""The node ids of peers in outcomes. ``tests/ledger/audit/test_links.py`` shows what the projections make of them."""

import uuid

import pytest

from consumers.writer.peer_ids import PeerRecorder, collect_peer_ids
from ledger.plan.model import RelationshipReference
from tests.support.harness.writer import Harness
from tests.support.plans.committed import tag


@pytest.mark.rules("G3")
async def test_list_that_no_event_can_hold_costs_only_its_own_ids(
    harness: Harness, monkeypatch: pytest.MonkeyPatch
) -> None:
    node_ids = [str(uuid.UUID(int=number)) for number in range(7_000)]
    sent = {"members": node_ids, "site": node_ids[:1], "vlans": node_ids[:4_094]}
    monkeypatch.setattr(PeerRecorder, "get_peer_ids", lambda *_: sent)
    await harness.plan(tag("a"))

    assert (await harness.drain()).ending == "run.applied"
    assert (await harness.last("operation.applied"))["peer_ids"] == {"site": sent["site"], "vlans": sent["vlans"]}


async def test_outcome_without_links_has_no_key_for_them(harness: Harness) -> None:
    await harness.plan(tag("a"))
    await harness.drain()
    assert "peer_ids" not in await harness.last("operation.applied")


@pytest.mark.rules("G12")
def test_masked_link_does_not_put_its_peer_into_the_log() -> None:
    references = [
        RelationshipReference(field=field, peer_kind="LabThing", cardinality="one", peers=[{"name": field}])
        for field in ("site", "snmp_community")
    ]
    operation = tag("a").model_copy(update={"relationships": references})
    assert collect_peer_ids(operation, lambda _kind, identity: f"id-{identity['name']}") == {"site": ["id-site"]}
