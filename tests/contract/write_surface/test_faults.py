# mypy: ignore-errors
"""How the write surface reports responses that hide whether a write happened."""

from __future__ import annotations

import pytest

from ledger.infrahub import errors
from ledger.infrahub.errors import OutcomeUnknownError, ProvenUnwrittenError
from ledger.infrahub.mutations import derive_client_id
from ledger.plan.model import PlannedOperation
from scripts.servers.sandbox.faults import FaultAnswer, FaultRule
from tests.contract.write_surface.conftest import Lab
from tests.contract.write_surface.lab import apply, open_surface
from tests.support.fakes.scripted_infrahub import RUN_ID
from tests.support.plans.operations import create, one, update
from tests.support.plans.sandbox_schema import sandbox_schema
from tests.support.servers.sandbox import RunningSandbox

pytestmark = pytest.mark.contract

EXPECTED_ERRORS = {
    FaultAnswer.DROP: errors.OutcomeUnknownError,
    FaultAnswer.TRUNCATED: errors.OutcomeUnknownError,
    FaultAnswer.TEXT_500: errors.OutcomeUnknownError,
    FaultAnswer.NOT_JSON: errors.OutcomeUnknownError,
    FaultAnswer.EMPTY_ERRORS: errors.OutcomeUnknownError,
    FaultAnswer.NOT_OK: errors.OutcomeUnknownError,
    FaultAnswer.OBJECT_NULL: errors.OutcomeUnknownError,
    FaultAnswer.EMPTY_ID: errors.OutcomeUnknownError,
    FaultAnswer.OTHER_ID: errors.OutcomeUnknownError,
    FaultAnswer.DEFUNCT_CONNECTION: errors.OutcomeUnknownError,
    FaultAnswer.DATABASE_UNAVAILABLE: errors.OutcomeUnknownError,
    FaultAnswer.SHED_429: errors.OutcomeUnknownError,
    FaultAnswer.UNAVAILABLE_503: errors.OutcomeUnknownError,
    FaultAnswer.UNAUTHORISED_401: errors.OutcomeUnknownError,
    FaultAnswer.MERGE_IN_PROGRESS: errors.OutcomeUnknownError,
    FaultAnswer.MERGE_RECOVERY_REQUIRED: errors.OutcomeUnknownError,
}
EXPECTED_REASONS = {
    FaultAnswer.EMPTY_ERRORS: "an empty list of errors",
    FaultAnswer.OTHER_ID: "different id",
    FaultAnswer.SHED_429: "shedding load",
}


def port() -> PlannedOperation:
    """Build a create for a kind that is keyed only by a constraint."""
    identity = {"name": "p1", "device": {"peer_kind": "LabDevice", "identity": {"name": "sw1"}}}
    return create("LabPort", identity, {"name": "p1"}, one("device", "LabDevice", name="sw1"))


def create_device(lab: Lab) -> str:
    store = lab.sandbox.store
    return store.create("LabDevice", {"name": "sw1", "site": store.create("LabSite", {"name": "dc1"})})


def test_every_sandbox_fault_is_covered() -> None:
    assert set(EXPECTED_ERRORS) == set(FaultAnswer) - {FaultAnswer.TRUE, FaultAnswer.TRUE_THEN_DISCONNECT}


@pytest.mark.rules("G5", "G6", "P127", "P128", "P130", "P131")
@pytest.mark.parametrize("written", [True, False], ids=["written", "not written"])
@pytest.mark.parametrize("answer", EXPECTED_ERRORS, ids=str)
async def test_g05_faulty_response_is_unknown(lab: Lab, answer: FaultAnswer, written: bool) -> None:
    node_id = lab.sandbox.store.create("LabSite", {"name": "dc1"})
    lab.sandbox.faults.add(FaultRule(answer=answer, write=written, count=None))
    operation = update("LabSite", {"name": "dc1"}, {"name": "dc1", "description": "new"}, destination_id=node_id)
    with pytest.raises(EXPECTED_ERRORS[answer]) as caught:
        await apply(lab, operation, attempts=1)
    assert isinstance(caught.value, OutcomeUnknownError)
    assert not isinstance(caught.value, ProvenUnwrittenError)
    assert caught.value.sent is True
    assert EXPECTED_REASONS.get(answer, "") in caught.value.message
    (entry,) = lab.sandbox.journal.entries()
    assert entry.written is written


@pytest.mark.rules("G5")
async def test_g05_shed_request_is_retried_and_written_once(lab: Lab) -> None:
    lab.sandbox.faults.add(FaultRule(answer=FaultAnswer.SHED_429, count=2))
    (node_id,) = await apply(lab, create("LabSite", {"name": "dc1"}, {"name": "dc1"}), attempts=4)
    assert [entry.written for entry in lab.sandbox.journal.entries()] == [False, False, True]
    assert lab.sandbox.store.get(node_id) is not None


@pytest.mark.rules("G5")
async def test_g05_request_after_server_error_is_not_lost(lab: Lab) -> None:
    lab.sandbox.faults.add(FaultRule(answer=FaultAnswer.TEXT_500))
    operation = create("LabSite", {"name": "dc1"}, {"name": "dc1"})
    async with open_surface(lab) as surface:
        peers = surface.new_peer_resolver()
        with pytest.raises(errors.OutcomeUnknownError):
            await surface.apply_planned_operation(operation=operation, peers=peers)
        await surface.apply_planned_operation(operation=operation, peers=peers)


@pytest.mark.rules("G5")
async def test_g05_operation_after_large_write_is_not_lost(lab: Lab) -> None:
    """Infrahub silently closes the connection after such a write."""
    notes, device = "x" * 2_000_000, create_device(lab)
    large = update("LabDevice", {"name": "sw1"}, {"name": "sw1", "notes": notes}, destination_id=device)
    await apply(lab, large, create("LabSite", {"name": "b"}, {"name": "b", "asset": "b"}))
    assert [entry.written for entry in lab.sandbox.journal.entries()] == [True, True]


@pytest.mark.rules("G5")
async def test_g05_operation_after_replacing_large_value_is_not_lost(lab: Lab) -> None:
    """The change event also contains the old value, whose size the client does not know."""
    device = create_device(lab)
    lab.sandbox.faults.add(FaultRule(answer=FaultAnswer.TRUE_THEN_DISCONNECT))
    small = update("LabDevice", {"name": "sw1"}, {"name": "sw1", "notes": "small"}, destination_id=device)
    await apply(lab, small, create("LabSite", {"name": "b"}, {"name": "b", "asset": "b"}))
    assert [entry.written for entry in lab.sandbox.journal.entries()] == [True, True]


@pytest.mark.rules("G4", "G6", "G7", "P59")
async def test_g06_retry_after_lost_response_finds_created_object(lab: Lab) -> None:
    create_device(lab)
    operation = port()
    lab.sandbox.faults.add(FaultRule(answer=FaultAnswer.DROP, kind="LabPort"))
    with pytest.raises(errors.OutcomeUnknownError):
        await apply(lab, operation)
    (node_id,) = await apply(lab, operation)
    expected = derive_client_id(lab.settings().binding, run_id=RUN_ID, operation_id=operation.operation_id)
    assert node_id == expected
    assert lab.sandbox.store.count("LabPort") == 1


@pytest.mark.rules("P59", "G5")
async def test_g05_constraint_conflict_is_unknown(lab: Lab) -> None:
    lab.sandbox.store.create("LabPort", {"name": "p1", "device": create_device(lab)})
    operation = port()
    with pytest.raises(errors.OutcomeUnknownError):
        await apply(lab, operation)
    with pytest.raises(errors.OutcomeUnknownError):
        await apply(lab, operation, run_id="another-run")
    assert lab.sandbox.store.count("LabPort") == 1


@pytest.mark.rules("G5", "G6")
async def test_g05_create_deleted_before_retry_is_not_applied(lab: Lab) -> None:
    create_device(lab)
    operation = port()
    (node_id,) = await apply(lab, operation)
    lab.sandbox.store.delete(node_id)
    with pytest.raises(errors.OutcomeUnknownError):
        await apply(lab, operation)


@pytest.mark.rules("G5")
async def test_g05_invalid_token_and_unknown_branch_are_reported(lab: Lab) -> None:
    operation = create("LabSite", {"name": "dc1"}, {"name": "dc1"})
    with pytest.raises(errors.DestinationReadError, match="token"):
        await apply(lab, operation, token="wrong")
    with pytest.raises(errors.DestinationReadError, match="branch"):
        await apply(lab, operation, branch="no-such-branch")


@pytest.mark.rules("G5", "G11", "P127", "P131")
async def test_g05_missing_permission_is_reported() -> None:
    with RunningSandbox(sandbox_schema(), token="lab-token", reader_token="reader", seed="rights") as running:
        lab = Lab(running)
        with pytest.raises(errors.OutcomeUnknownError, match="missing permission"):
            await apply(lab, create("LabSite", {"name": "dc1"}, {"name": "dc1"}), token="reader")
        assert running.store.count("LabSite") == 0


@pytest.mark.rules("G5", "G11", "P127", "P131")
async def test_g05_merged_branch_is_reported(lab: Lab) -> None:
    lab.sandbox.store.create_branch("done")
    lab.sandbox.store.merge_branch("done")
    with pytest.raises(errors.OutcomeUnknownError, match="if it has been merged"):
        await apply(lab, create("LabSite", {"name": "dc1"}, {"name": "dc1"}), branch="done")
    assert lab.sandbox.store.count("LabSite", branch="done") == 0


@pytest.mark.rules("P128")
async def test_timeout_after_write_is_unknown(lab: Lab) -> None:
    fault = lab.sandbox.faults.add(FaultRule(hold="before-answer"))
    with pytest.raises(errors.OutcomeUnknownError) as caught:
        await apply(lab, create("LabSite", {"name": "dc1"}, {"name": "dc1"}), request_timeout=3.0)
    fault.release()
    assert caught.value.sent is True
    assert lab.sandbox.store.count("LabSite") == 1
