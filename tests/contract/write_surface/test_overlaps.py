# mypy: ignore-errors
"""Why the settle period exists: a retry that overlaps the first attempt corrupts the object."""

from __future__ import annotations

import pytest

from ledger.infrahub import errors
from ledger.infrahub.errors import IncompleteExtractionError
from ledger.infrahub.objects import FieldSelection
from ledger.plan.model import PlannedOperation
from scripts.servers.sandbox.faults import FaultRule
from tests.contract.write_surface.conftest import Lab
from tests.contract.write_surface.lab import apply, read_all
from tests.support.plans.operations import create, many, update
from tests.support.waiting import until

pytestmark = pytest.mark.contract

SELECTION = FieldSelection(("name",), many=("tags",))


def build_tag_update(site: str) -> PlannedOperation:
    return update(
        "LabSite",
        {"name": "dc1"},
        {"name": "dc1"},
        many("tags", "LabTag", {"name": "a"}, {"name": "b"}),
        destination_id=site,
    )


async def create_site_and_tags(lab: Lab) -> str:
    site = create("LabSite", {"name": "dc1"}, {"name": "dc1", "asset": "1"})
    tags = [create("LabTag", {"name": name}, {"name": name}) for name in "ab"]
    return (await apply(lab, site, *tags))[0]


async def check_peer_count(lab: Lab, operation: PlannedOperation) -> None:
    async with lab.reader() as reader:
        await reader.read_protections("LabSite", {str(operation.destination_id): ["tags"]}, exclude_owner=None)


@pytest.mark.rules("G4")
@pytest.mark.slow
async def test_g04_overlapping_retry_duplicates_edges(lab: Lab) -> None:
    operation = build_tag_update(await create_site_and_tags(lab))
    fault = lab.sandbox.faults.add(FaultRule(hold="amid-write", kind="LabSite"))
    with pytest.raises(errors.OutcomeUnknownError):
        await apply(lab, operation, request_timeout=3.0)
    await apply(lab, operation)
    fault.release()
    await until(lambda: _is_idle(lab))
    with pytest.raises(IncompleteExtractionError, match="tags"):
        await check_peer_count(lab, operation)


@pytest.mark.rules("G4")
@pytest.mark.slow
async def test_g04_retry_after_settling_is_safe(lab: Lab) -> None:
    operation = build_tag_update(await create_site_and_tags(lab))
    fault = lab.sandbox.faults.add(FaultRule(hold="amid-write", kind="LabSite"))
    with pytest.raises(errors.OutcomeUnknownError):
        await apply(lab, operation, request_timeout=3.0)
    fault.release()
    await until(lambda: _is_idle(lab))
    await apply(lab, operation)
    await check_peer_count(lab, operation)
    (site,) = await read_all(lab, "LabSite", SELECTION)
    assert len(site.many["tags"]) == 2


def _is_idle(lab: Lab) -> bool:
    """Return whether the sandbox has finished every mutation that it received."""
    return all(entry.decided_at is not None for entry in lab.sandbox.journal.entries())
