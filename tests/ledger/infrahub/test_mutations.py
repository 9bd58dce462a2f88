"""The requests that the write surface sends for an operation, and the operations that it refuses."""

from collections.abc import Mapping
from typing import Any

import httpx
import pytest
from structlog.testing import capture_logs

from consumers.writer.apply import classify_failure
from ledger.core.errors import Remedy
from ledger.infrahub.errors import OutcomeUnknownError, PeerNotFoundError, ProvenUnwrittenError
from ledger.infrahub.mutations import Peers, add_lineage, build_upsert
from ledger.plan.manifest import Account, Lineage
from ledger.plan.model import PartialUpdate, PlannedOperation
from tests.support.fakes.reader import real_schema
from tests.support.fakes.scripted_infrahub import (
    TOKEN,
    ScriptedInfrahub,
    ScriptedResponse,
    applied,
    error,
    found,
    open_surface,
    refused,
    text,
)
from tests.support.plans.operations import create, delete, many, one, update

SITE = found("LabSite", {"id": "s-1", "name": {"value": "dc1"}})


async def apply(
    server: ScriptedInfrahub, operation: PlannedOperation, *responses: ScriptedResponse, **options: Any
) -> str:
    """Write one operation and return the node id."""
    server.enqueue(*responses)
    async with open_surface(server, **options) as surface:
        node_id: str = await surface.apply_planned_operation(operation=operation, peers=surface.new_peer_resolver())
    return node_id


def device(action: str = "create", **payload: Any) -> PlannedOperation:
    values = {"name": "sw1", **payload}
    if action == "create":
        return create("LabDevice", {"name": "sw1"}, values, one("site", "LabSite", name="dc1"))
    return update("LabDevice", {"name": "sw1"}, values, destination_id="d-1")


def get_sent_input(server: ScriptedInfrahub) -> dict[str, Any]:
    """Return the input of the only mutation sent."""
    (body,) = server.mutations
    data: dict[str, Any] = body["variables"]["data"]
    return data


@pytest.mark.rules("P6", "P7", "P16", "P17", "P19", "P20", "P25", "P26", "P32", "P34", "P42", "P64", "P99")
async def test_create_is_one_upsert_without_id() -> None:
    server = ScriptedInfrahub()
    operation = device(mtu=9000, enabled=False, description="")
    assert await apply(server, operation, SITE, applied("LabDeviceUpsert", "d-1")) == "d-1"
    (body,) = server.mutations
    assert body == {
        "query": "mutation Upsert($data: LabDeviceUpsertInput!) { LabDeviceUpsert(data: $data) { ok object { id } } }",
        "variables": {
            "data": {
                "name": {"value": "sw1"},
                "mtu": {"value": 9000},
                "enabled": {"value": False},
                "description": {"value": ""},
                "site": {"id": "s-1"},
            }
        },
    }


@pytest.mark.rules("P24", "P25", "P32", "P33", "P34", "P41", "P53", "P54")
async def test_update_is_one_upsert_with_recorded_id() -> None:
    server = ScriptedInfrahub()
    operation = update("LabDevice", {"name": "renamed"}, {"name": "renamed"}, destination_id="d-1")
    assert await apply(server, operation, applied("LabDeviceUpsert", "d-1")) == "d-1"
    assert len(server.sent) == 1, "no read, no second write"
    assert get_sent_input(server) == {"name": {"value": "renamed"}, "id": "d-1"}


@pytest.mark.rules("P2", "P3", "P18")
async def test_schema_is_the_only_read() -> None:
    server = ScriptedInfrahub()
    server.enqueue(applied("LabSiteUpsert", "s-1"), applied("LabSiteUpsert", "s-2"))
    async with open_surface(server) as surface:
        peers = surface.new_peer_resolver()
        for name in ("a", "b"):
            await surface.apply_planned_operation(
                operation=create("LabSite", {"name": name}, {"name": name}), peers=peers
            )
    assert [request.method for request in server.requests] == ["GET", "POST", "POST"]
    assert len({body["query"] for body in server.sent}) == 1, "one query document per kind"


@pytest.mark.rules("P28", "P71")
async def test_written_object_is_cached_for_later_references() -> None:
    server = ScriptedInfrahub()
    server.enqueue(applied("LabSiteUpsert", "s-9"), applied("LabDeviceUpsert", "d-1"))
    async with open_surface(server) as surface:
        peers = surface.new_peer_resolver()
        await surface.apply_planned_operation(
            operation=create("LabSite", {"name": "dc1"}, {"name": "dc1"}), peers=peers
        )
        await surface.apply_planned_operation(operation=device(), peers=peers)
    assert server.mutations[1]["variables"]["data"]["site"] == {"id": "s-9"}


@pytest.mark.rules("P28", "G6")
async def test_unconfirmed_write_is_not_cached() -> None:
    server = ScriptedInfrahub()
    server.enqueue(text("broken", 500), found("LabSite"))
    async with open_surface(server) as surface:
        peers = surface.new_peer_resolver()
        with pytest.raises(OutcomeUnknownError):
            await surface.apply_planned_operation(
                operation=create("LabSite", {"name": "dc1"}, {"name": "dc1"}), peers=peers
            )
        with pytest.raises(PeerNotFoundError):
            await surface.apply_planned_operation(operation=device(), peers=peers)


@pytest.mark.rules("P83", "P65", "P132")
async def test_missing_peer_prevents_write() -> None:
    server = ScriptedInfrahub()
    tags = many("tags", "BuiltinTag", {"name": "a"}, {"name": "missing"})
    operation = update("LabDevice", {"name": "sw1"}, {"name": "sw1"}, tags, destination_id="d-1")
    with pytest.raises(PeerNotFoundError):
        await apply(server, operation, found("BuiltinTag", {"id": "t", "name": {"value": "a"}}), found("BuiltinTag"))
    assert server.mutations == []


@pytest.mark.rules("P88", "P90")
async def test_null_peer_in_update_is_omitted_with_warning() -> None:
    server, operation = ScriptedInfrahub(), device("update", rack=None)
    with capture_logs() as logs:
        await apply(server, operation, applied("LabDeviceUpsert", "d-1"))
    assert "rack" not in get_sent_input(server)
    (line,) = logs
    assert (line["log_level"], line["operation_id"], line["kind"], line["field"]) == (
        "warning",
        operation.operation_id,
        "LabDevice",
        "rack",
    )


@pytest.mark.rules("P88", "P89")
async def test_null_peer_in_create_is_omitted_silently() -> None:
    server = ScriptedInfrahub()
    with capture_logs() as logs:
        await apply(server, device(rack=None), SITE, applied("LabDeviceUpsert", "d-1"))
    assert "rack" not in get_sent_input(server)
    assert logs == []


@pytest.mark.rules("P36", "P37")
async def test_create_of_existing_object_converges() -> None:
    server = ScriptedInfrahub()
    operation = create("LabSite", {"name": "dc1"}, {"name": "dc1"})
    assert await apply(server, operation, applied("LabSiteUpsert", "there-already")) == "there-already"
    assert len(server.sent) == 1, "no read is sent"


class DictionaryResolver:
    """A resolver that is independent of Infrahub."""

    def __init__(self, known: dict[str, str]) -> None:
        self.known = known
        self.calls: list[tuple[str, str]] = []

    async def resolve(self, *, peer_kind: str, identity: Mapping[str, Any], referring_operation_id: str) -> str:
        self.calls.append((peer_kind, referring_operation_id))
        return self.known[str(identity["name"])]

    def remember(self, kind: str, identity: Mapping[str, Any], node_id: str) -> None:
        self.known[str(identity["name"])] = node_id


@pytest.mark.rules("P9", "P10", "P76")
async def test_surface_accepts_any_resolver() -> None:
    server, resolver = ScriptedInfrahub(), DictionaryResolver({"dc1": "s-1"})
    server.enqueue(applied("LabDeviceUpsert", "d-1"))
    operation = create("LabDevice", {"name": "sw1"}, {"name": "sw1"}, one("site", "LabSite", name="dc1"))
    async with open_surface(server) as surface:
        await surface.apply_planned_operation(operation=operation, peers=resolver)
    assert resolver.calls == [("LabSite", operation.operation_id)]
    assert resolver.known["sw1"] == "d-1"


@pytest.mark.rules("G5", "G12")
async def test_unknown_outcome_names_the_object_and_quotes_every_error() -> None:
    items = [error(f"bad {part}", field_name="x", code="ATTRIBUTE_REQUIRED", http_status=422) for part in ("a", TOKEN)]
    with pytest.raises(OutcomeUnknownError) as caught:
        await apply(ScriptedInfrahub(), device("update"), refused("LabDeviceUpsert", *items))
    failure = caught.value
    assert all(part in failure.message for part in ("returned an error", "sw1", "bad a", "bad [redacted]"))
    assert (failure.http_status, failure.server_code, failure.remedy) == (200, "ATTRIBUTE_REQUIRED", Remedy.REPLAN)
    assert classify_failure(failure, "").model_dump()["rejected"] is True


@pytest.mark.rules("G5", "P127", "P130")
async def test_write_that_never_left_is_unknown_and_unsent() -> None:
    with pytest.raises(OutcomeUnknownError, match="Could not send") as caught:
        await apply(ScriptedInfrahub(), device("update"), httpx.ConnectTimeout("late"))
    assert (caught.value.sent, caught.value.remedy) == (False, Remedy.RETRY)


def change(**payload: Any) -> PlannedOperation:
    """Build an update that bypasses the validation of the model."""
    return device("update").model_copy(update={"payload": {"name": "sw1", **payload}})


INVALID: list[tuple[PlannedOperation, str]] = [
    (
        create("LabRack", {"name": "r1"}, {"name": "r1"}, one("site", "LabSite", name="dc1")),
        "UnkeyedCreateRefusedError",
    ),
    (create("LabNote", {"text": "a"}, {"text": "a"}), "UnkeyedCreateRefusedError"),
    (create("LabSite", {"name": " "}, {"name": " "}), "UnaccountedIdentityComponentError"),
    (change(site=None), "NullRelationshipValueError"),
    (change(descripton="x"), "SchemaMismatchError"),
    (change(mtu="9000"), "SchemaMismatchError"),
    (change(secret="pa55word"), "SecretValueRefusedError"),
    (create("LabPlace", {"name": "a"}, {"name": "a"}), "SchemaMismatchError"),
    (update("LabSite", {"name": "a"}, {"name": "a"}, destination_id=None), "ProvenUnwrittenError"),
    (delete("LabSite", {"name": "a"}), "ProvenUnwrittenError"),
]


@pytest.mark.rules("P21", "P22", "P29", "P30", "P34", "P60", "P63", "P65", "P66", "P92", "P105", "P132", "P145", "G5")
@pytest.mark.parametrize(("operation", "code"), INVALID, ids=[code for _, code in INVALID])
async def test_invalid_operation_is_proven_unwritten(operation: PlannedOperation, code: str) -> None:
    server = ScriptedInfrahub()
    with pytest.raises(ProvenUnwrittenError) as caught:
        await apply(server, operation)
    assert (caught.value.findings[0].code, server.sent) == (code, [])
    assert "pa55word" not in str(caught.value)


@pytest.mark.rules("G11")
async def test_all_problems_of_an_operation_are_reported() -> None:
    with pytest.raises(ProvenUnwrittenError) as caught:
        await apply(ScriptedInfrahub(), change(mtu="x", serial="y", colour="z"))
    assert all(name in caught.value.message for name in ("mtu", "serial", "colour"))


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
