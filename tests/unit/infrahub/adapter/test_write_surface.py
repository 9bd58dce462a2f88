# mypy: ignore-errors
"""The mutation sent for each operation, and the handling of its response."""

from __future__ import annotations

import inspect
import json
from typing import Any

import httpx
import pytest
from structlog.testing import capture_logs

from ledger.infrahub import errors
from ledger.infrahub.errors import OutcomeUnknownError, ProvenUnwrittenError, StaleDestinationIdError
from ledger.infrahub.write_surface import InfrahubWriteSurface, PlannedWriteDestination
from ledger.plan.model import PlannedOperation
from tests.support.fakes.scripted_infrahub import (
    TOKEN,
    Guard,
    LeaseTooShortError,
    ScriptedInfrahub,
    ScriptedResponse,
    applied,
    error,
    found,
    graphql,
    open_surface,
    refused,
    text,
)
from tests.support.plans.operations import create, many, one, update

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


@pytest.mark.rules("P5", "P6", "P7", "P8", "P16")
def test_surface_has_exactly_two_public_methods() -> None:
    assert issubclass(InfrahubWriteSurface, PlannedWriteDestination)
    assert PlannedWriteDestination.__abstractmethods__ == {"new_peer_resolver", "apply_planned_operation"}
    public = {name for name in vars(InfrahubWriteSurface) if not name.startswith("_")}
    assert public == {"new_peer_resolver", "apply_planned_operation"}
    signature = inspect.signature(InfrahubWriteSurface.apply_planned_operation)
    assert [p.name for p in signature.parameters.values() if p.kind is p.KEYWORD_ONLY] == ["operation", "peers"]
    assert inspect.iscoroutinefunction(InfrahubWriteSurface.apply_planned_operation)


@pytest.mark.rules("P17", "P19", "P20", "P25", "P26", "P32", "P34", "P42", "P64", "P99")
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


async def test_response_is_parsed_once(monkeypatch: pytest.MonkeyPatch) -> None:
    """The transport parses the body and hands the result to the SDK."""
    server, loads, read = ScriptedInfrahub(), json.loads, []
    server.enqueue(applied("LabSiteUpsert", "s-1"))

    def counting_loads(*args: Any, **kwargs: Any) -> Any:
        read.append(args)
        return loads(*args, **kwargs)

    async with open_surface(server) as surface:
        monkeypatch.setattr(json, "loads", counting_loads)
        operation = create("LabSite", {"name": "a"}, {"name": "a"})
        await surface.apply_planned_operation(operation=operation, peers=surface.new_peer_resolver())
        monkeypatch.undo()
    assert len(read) == 1


@pytest.mark.rules("P24", "P25", "P32", "P33", "P34", "P41", "P53", "P54")
async def test_update_is_one_upsert_with_recorded_id() -> None:
    server = ScriptedInfrahub()
    operation = update("LabDevice", {"name": "renamed"}, {"name": "renamed"}, destination_id="d-1")
    assert await apply(server, operation, applied("LabDeviceUpsert", "d-1")) == "d-1"
    assert len(server.sent) == 1, "no read, no second write"
    assert get_sent_input(server) == {"name": {"value": "renamed"}, "id": "d-1"}


@pytest.mark.rules("P31", "P53")
async def test_keyless_kind_can_be_updated() -> None:
    server = ScriptedInfrahub()
    operation = update("LabNote", {"text": "a"}, {"text": "a"}, destination_id="n-1")
    assert await apply(server, operation, applied("LabNoteUpsert", "n-1")) == "n-1"


@pytest.mark.rules("P3", "P18")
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
async def test_g06_unconfirmed_write_is_not_cached() -> None:
    server = ScriptedInfrahub()
    server.enqueue(text("broken", 500), found("LabSite"))
    async with open_surface(server) as surface:
        peers = surface.new_peer_resolver()
        with pytest.raises(OutcomeUnknownError):
            await surface.apply_planned_operation(
                operation=create("LabSite", {"name": "dc1"}, {"name": "dc1"}), peers=peers
            )
        with pytest.raises(errors.PeerNotFoundError):
            await surface.apply_planned_operation(operation=device(), peers=peers)


@pytest.mark.rules("P20", "P93", "P94", "P95", "P96", "P97", "P98", "P99")
@pytest.mark.parametrize(
    ("names", "expected"),
    [
        (["a", "c"], [{"id": "t-a"}, {"id": "t-c"}]),
        (["c", "a"], [{"id": "t-a"}, {"id": "t-c"}]),
        (["a", "a"], [{"id": "t-a"}]),
        ([], []),
        (None, None),
    ],
    ids=str,
)
async def test_all_peers_are_sent_in_one_mutation(names: list[str] | None, expected: Any) -> None:
    server = ScriptedInfrahub()
    references = [] if names is None else [many("tags", "BuiltinTag", *({"name": name} for name in names))]
    operation = update("LabDevice", {"name": "sw1"}, {"name": "sw1"}, *references, destination_id="d-1")
    server.enqueue(applied("LabDeviceUpsert", "d-1"))
    async with open_surface(server) as surface:
        peers = surface.new_peer_resolver()
        for name in ("a", "c"):
            peers.remember("BuiltinTag", {"name": name}, f"t-{name}")
        await surface.apply_planned_operation(operation=operation, peers=peers)
    assert len(server.sent) == 1
    assert get_sent_input(server).get("tags") == expected


@pytest.mark.rules("P83", "P65", "P132")
async def test_missing_peer_prevents_write() -> None:
    server = ScriptedInfrahub()
    tags = many("tags", "BuiltinTag", {"name": "a"}, {"name": "missing"})
    operation = update("LabDevice", {"name": "sw1"}, {"name": "sw1"}, tags, destination_id="d-1")
    with pytest.raises(errors.PeerNotFoundError):
        await apply(server, operation, found("BuiltinTag", {"id": "t", "name": {"value": "a"}}), found("BuiltinTag"))
    assert server.mutations == []


@pytest.mark.rules("P76", "P82")
async def test_resolver_receives_operation_id() -> None:
    operation = device()
    with pytest.raises(errors.PeerNotFoundError, match=operation.operation_id):
        await apply(ScriptedInfrahub(), operation, found("LabSite"))


async def test_null_attribute_is_sent_as_null_value() -> None:
    server = ScriptedInfrahub()
    await apply(server, device("update", description=None, mtu=None), applied("LabDeviceUpsert", "d-1"))
    assert get_sent_input(server) == {
        "id": "d-1",
        "name": {"value": "sw1"},
        "description": {"value": None},
        "mtu": {"value": None},
    }


@pytest.mark.rules("P88", "P90", "P91")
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


async def test_values_are_sent_unchanged() -> None:
    extra = {"auth-token": 1, "1a": 2, "": 3, "$x": ["$y", 2**40, 'a"b', None, True]}
    values = {"description": 'two\r\nlines\t\\ "q" Ünï 😀 $x', "extra": extra, "labels": ["$x", 1, "b"]}
    server = ScriptedInfrahub()
    await apply(server, device("update", **values), applied("LabDeviceUpsert", "d-1"))
    assert {name: get_sent_input(server)[name]["value"] for name in values} == values


@pytest.mark.rules("P27", "P38", "P39", "P55", "P133", "G5")
@pytest.mark.parametrize(
    ("message", "advice"),
    [
        ("Unable to find the node d-1 / LabDevice in the database.", "deleted"),
        ("Node with id d-1 exists, but it is a BuiltinTag, not LabDevice", "another kind"),
    ],
)
async def test_g05_stale_id_is_proven_unwritten(message: str, advice: str) -> None:
    stale = error(
        message,
        field_name="LabDeviceUpsert",
        code="NODE_NOT_FOUND",
        http_status=404,
        data={"node_kind": "LabDevice", "identifier": "d-1"},
    )
    server = ScriptedInfrahub()
    with pytest.raises(StaleDestinationIdError) as caught:
        await apply(server, device("update"), refused("LabDeviceUpsert", stale))
    assert isinstance(caught.value, ProvenUnwrittenError)
    assert "fresh plan" in caught.value.next_action
    assert advice in caught.value.next_action
    assert "d-1" in caught.value.expected
    assert len(server.mutations) == 1


@pytest.mark.rules("P39", "P133", "G5")
async def test_g05_not_found_for_peer_is_unknown() -> None:
    missing = error(
        "Unable to find the node t-1 / BuiltinTag in the database.",
        field_name="LabDeviceUpsert",
        code="NODE_NOT_FOUND",
        http_status=404,
        data={"node_kind": "BuiltinTag", "identifier": "t-1"},
    )
    with pytest.raises(OutcomeUnknownError) as caught:
        await apply(ScriptedInfrahub(), device("update"), refused("LabDeviceUpsert", missing))
    assert (caught.value.sent, caught.value.server_code) == (True, "NODE_NOT_FOUND")


@pytest.mark.rules("G6", "P7")
@pytest.mark.parametrize(
    "result",
    [
        {"ok": False, "object": {"id": "d-1"}},
        {"ok": None, "object": {"id": "d-1"}},
        {"ok": True, "object": None},
        {"ok": True, "object": {"id": ""}},
        {"ok": True, "object": {"id": None}},
        {"ok": True, "object": {"id": "another"}},
        None,
    ],
    ids=str,
)
async def test_g06_applied_needs_ok_and_the_recorded_id(result: Any) -> None:
    with pytest.raises(OutcomeUnknownError) as caught:
        await apply(ScriptedInfrahub(), device("update"), graphql({"data": {"LabDeviceUpsert": result}}))
    assert caught.value.sent is True
    assert json.dumps(result) in caught.value.found


@pytest.mark.rules("G5", "P127", "P128", "P129", "P131")
@pytest.mark.parametrize(
    ("response", "error_class", "status", "code"),
    [
        (httpx.ReadError("reset"), errors.OutcomeUnknownError, None, None),
        (httpx.ReadTimeout("late"), errors.OutcomeUnknownError, None, None),
        (text("Internal Server Error", 500), errors.OutcomeUnknownError, 500, None),
        (text("<html>", 200), errors.OutcomeUnknownError, 200, None),
        (graphql({"data": None, "errors": []}), errors.OutcomeUnknownError, 200, None),
        (
            refused("LabDeviceUpsert", error("defunct", field_name="x", code="UNDEFINED_ERROR", http_status=500)),
            errors.OutcomeUnknownError,
            200,
            "UNDEFINED_ERROR",
        ),
        (
            refused(
                "LabDeviceUpsert",
                error("Violates uniqueness constraint 'name'", field_name="x", code="UNDEFINED_ERROR", http_status=422),
            ),
            errors.OutcomeUnknownError,
            200,
            "UNDEFINED_ERROR",
        ),
        (graphql({"errors": ["Branch: lab1 not found."]}, 404), errors.OutcomeUnknownError, 404, None),
        (graphql({"errors": [{"message": "no"}]}, 401), errors.OutcomeUnknownError, 401, None),
    ],
    ids=lambda value: getattr(value, "__name__", None),
)
async def test_g05_other_failures_are_unknown(
    response: ScriptedResponse, error_class: type[OutcomeUnknownError], status: int | None, code: str | None
) -> None:
    server = ScriptedInfrahub()
    with pytest.raises(error_class) as caught:
        await apply(server, device("update"), response)
    assert isinstance(caught.value, OutcomeUnknownError)
    assert not isinstance(caught.value, ProvenUnwrittenError)
    assert (caught.value.sent, caught.value.http_status, caught.value.server_code) == (True, status, code)
    assert caught.value.next_action
    assert len(server.mutations) == 1, "a write that may have landed is never repeated here"


@pytest.mark.rules("G5", "G11")
async def test_g11_hidden_key_conflict_suggests_rebase() -> None:
    """A fresh plan would contain the same create, so the next action must suggest more than that."""
    conflict = error(
        "Node main-1 / LabDevice uses this human-friendly ID, but does not exist on this branch. Please rebase ...",
        field_name="LabDeviceUpsert",
        code="NODE_NOT_FOUND",
        http_status=404,
        data={"node_kind": "LabDevice", "identifier": "main-1"},
    )
    with pytest.raises(errors.OutcomeUnknownError, match="main-1") as caught:
        await apply(ScriptedInfrahub(), device(), SITE, refused("LabDeviceUpsert", conflict))
    assert (caught.value.sent, caught.value.final) == (True, True)
    assert "rebase the branch" in caught.value.next_action


@pytest.mark.rules("G11", "G5")
async def test_g11_all_server_errors_are_reported() -> None:
    items = [error(f"bad {n}", field_name="x", code="ATTRIBUTE_REQUIRED", http_status=422) for n in range(3)]
    with pytest.raises(errors.OutcomeUnknownError) as caught:
        await apply(ScriptedInfrahub(), device("update"), refused("LabDeviceUpsert", *items))
    assert all(f"bad {n}" in caught.value.found for n in range(3))

    @pytest.mark.rules("G11", "G12")
    @pytest.mark.parametrize(
        ("response", "start"),
        [
            (graphql({"errors": [{"message": f"bad key {TOKEN}"}]}), "Infrahub did not confirm the request to update"),
            (httpx.ConnectTimeout(f"bad key {TOKEN}"), "Could not send the request to update"),
        ],
    )
    async def test_g11_message_names_object_and_quotes_redacted_reason(response: ScriptedResponse, start: str) -> None:
        with pytest.raises(OutcomeUnknownError) as caught:
            await apply(ScriptedInfrahub(), device("update"), response)
        assert caught.value.message.startswith(start)
        assert all(part in caught.value.message for part in ("LabDevice", "sw1", "bad key [redacted]"))


@pytest.mark.rules("G2")
async def test_g02_guard_can_block_every_request() -> None:
    server = ScriptedInfrahub()
    for refuse_from, sent in ((2, 0), (3, 1)):
        server = ScriptedInfrahub()
        with pytest.raises(LeaseTooShortError):
            await apply(server, device(), SITE, guard=Guard(refuse_from=refuse_from))
        assert (len(server.sent), len(server.mutations)) == (sent, 0)


@pytest.mark.rules("P36", "P37")
async def test_create_of_existing_object_converges() -> None:
    server = ScriptedInfrahub()
    operation = create("LabSite", {"name": "dc1"}, {"name": "dc1"})
    assert await apply(server, operation, applied("LabSiteUpsert", "there-already")) == "there-already"
    assert len(server.sent) == 1, "no read is sent"
