"""A cable goes with the approved delete of its switch, unless somebody has deleted it under another ticket."""

from unittest import mock

import pytest

from ledger.app.runs.parts import find_targets_to_approve
from ledger.app.runs.selection import DecidedChanges, SelectedChanges
from ledger.core.errors import WiderSelectionError
from ledger.plan.changes import Change
from ledger.plan.coverage import CoverageLine, SourceEdit
from ledger.plan.model import RemovedObject
from tests.support.plans.operations import executed_delete


def delete(name: str, ticket: str, *, part_of: tuple[str, ...] = ()) -> Change:
    removed = RemovedObject(id=name, kind="Thing", identity={"name": name}, values={}, links={}, secrets=[])
    edit = SourceEdit(user="ana", time="2027-01-05T09:00:00Z", message=ticket)
    line = CoverageLine.model_construct(
        action="delete", identity=removed.identity, part_of=list(part_of), source_edits=[edit]
    )
    return Change(name, "Thing", operation=executed_delete(removed), line=line)


def approve_switch(cable_ticket: str) -> set[str]:
    switch = delete("switch", "CHG-1")
    changes = [switch, delete("cable", cable_ticket, part_of=("switch",)), delete("other", "CHG-3")]
    plan = mock.Mock(content=mock.Mock(changes=changes, targets={change.target for change in changes}))
    approval = mock.Mock(request=mock.Mock(holds=[], source="netbox"))
    return find_targets_to_approve(plan, DecidedChanges([SelectedChanges([switch])]), approval)


@pytest.mark.parametrize("cable_ticket", ["", "CHG-1"])
def test_cable_goes_with_its_switch(cable_ticket: str) -> None:
    assert approve_switch(cable_ticket) == {"switch", "cable"}


def test_cable_of_another_ticket_is_a_further_change() -> None:
    with pytest.raises(WiderSelectionError) as refusal:
        approve_switch("CHG-2")

    assert refusal.value.only == ["switch", "cable"]
