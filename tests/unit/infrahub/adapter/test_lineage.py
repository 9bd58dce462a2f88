"""The metadata that mutations carry."""

from __future__ import annotations

from typing import Any

from ledger.infrahub.mutations import Peers, add_lineage, build_upsert
from ledger.plan.manifest import Account, Lineage
from ledger.plan.model import PartialUpdate, PlannedOperation
from tests.support.fakes.reader import real_schema
from tests.support.plans.operations import create, many, update

OWNER, SOURCE = Account(id="o", name="noc"), Account(id="s", name="netbox")
NAME = {"name": "ams"}
TAGS = many("tags", "BuiltinTag", {"name": "a"}, {"name": "b"})


def build_data(operation: PlannedOperation, lineage: Lineage, **peers: Peers) -> Any:
    kind = real_schema().kinds[operation.kind]
    mutation = build_upsert(kind, operation.payload or {}, peers, destination_id=operation.destination_id)
    return add_lineage(mutation, lineage, operation, peers).variables["data"]


def test_create_protects_everything_but_nulls() -> None:
    operation = create("LocationSite", NAME, {**NAME, "facility": None}, TAGS)
    data = build_data(operation, Lineage(source=SOURCE, owner=OWNER), tenant="t", tags=["a", "b"])
    link = {"_relation__source": "s", "_relation__owner": "o", "_relation__is_protected": True}
    assert data["name"] == {"value": "ams", "source": "s", "owner": "o", "is_protected": True}
    assert [data["tenant"], *data["tags"]] == [{"id": peer, **link} for peer in "tab"]
    assert "owner" not in data.get("facility", {})


def test_update_attributes_only_new_values_and_links() -> None:
    stored = update("LocationSite", NAME, NAME, TAGS, destination_id="n")
    operation = PartialUpdate.model_construct(**dict(stored), observed={"name": "old", "tags": TAGS.value[:1]})
    assert build_data(operation, Lineage(owner=OWNER), tenant=None, tags=["a", "b"]) == {
        "id": "n",
        "name": {"value": "ams", "owner": "o"},
        "tenant": None,
        "tags": [{"id": "a"}, {"id": "b", "_relation__owner": "o"}],
    }
