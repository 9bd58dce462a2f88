"""Which writes detach a number from its pool, on the sandbox."""

from typing import Any

import pytest

from ledger.infrahub.errors import OutcomeUnknownError
from ledger.plan.model import PartialUpdate, PlannedOperation
from scripts.servers.sandbox.faults import FaultAnswer, FaultRule
from tests.support.harness.infrahub_client import ClientLab
from tests.support.plans.operations import create, update

KEY = {"name": "dc1"}


async def plan_update(lab: ClientLab, **values: Any) -> PlannedOperation:
    [node_id] = await lab.apply(create("LabSite", KEY, KEY | {"asset": "1", "priority": 5}))
    return update("LabSite", KEY, KEY | values, destination_id=node_id)


def get_last_input(lab: ClientLab) -> dict[str, Any]:
    return dict(lab.sandbox.journal.entries()[-1].data)


async def test_emptied_number_is_detached_and_emptied_text_is_not(lab: ClientLab) -> None:
    await lab.apply(await plan_update(lab, priority=None, asset=None))
    assert get_last_input(lab)["priority"] == {"value": None, "from_pool": None}
    assert get_last_input(lab)["asset"] == {"value": None}


async def test_reset_number_is_detached(lab: ClientLab) -> None:
    operation = await plan_update(lab, priority=None)
    await lab.apply(PartialUpdate.model_construct(**dict(operation), observed={"priority": 5}))
    assert get_last_input(lab)["priority"] == {"is_default": True, "from_pool": None}


async def test_changed_number_stays_in_its_pool(lab: ClientLab) -> None:
    await lab.apply(await plan_update(lab, priority=6))
    assert get_last_input(lab)["priority"] == {"value": 6}


async def test_create_detaches_nothing(lab: ClientLab) -> None:
    await lab.apply(create("LabSite", KEY, KEY | {"priority": None}))
    assert get_last_input(lab)["priority"] == {"value": None}


async def test_number_is_not_detached_on_another_branch(lab: ClientLab) -> None:
    operation = await plan_update(lab, priority=None)
    lab.sandbox.store.create_branch("staging")
    await lab.apply(operation, branch="staging")
    assert get_last_input(lab)["priority"] == {"value": None}


@pytest.mark.rules("G5")
async def test_update_is_not_sent_if_the_branch_cannot_be_read(lab: ClientLab) -> None:
    operation = await plan_update(lab, priority=None)
    outage = FaultRule(answer=FaultAnswer.UNAVAILABLE_503, operation="query", contains="is_default", count=None)
    lab.sandbox.faults.add(outage)
    with pytest.raises(OutcomeUnknownError) as caught:
        await lab.apply(operation)
    assert not caught.value.sent
    assert "id" not in get_last_input(lab)
