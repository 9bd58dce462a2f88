"""An export alone shows that a faulty writer has ignored a rule on a generic or on a field."""

from typing import Any
from unittest import mock

import pytest

from ledger.audit.integrity.export import export_binding, verify_export
from ledger.audit.integrity.results import Check
from ledger.core.exit_codes import ExitCode
from ledger.events.bodies.policy import ApprovalRules
from tests.support.harness.lab import Inventory, Lab, lab, lab_sandbox

__all__ = ["lab", "lab_sandbox"]


def allow(count: int, field: str = "LabHost.note") -> ApprovalRules:
    return ApprovalRules.model_validate({"fields": {field: {"more_than": count}}})


def hosts(names: str, **fields: Any) -> Inventory:
    return {"Host": dict.fromkeys(names, fields)}


async def apply_unchecked(lab: Lab, source: str, inventory: Inventory) -> int:
    """Apply a plan without holds through a writer that admits everything. Return the position of its start."""
    with (
        mock.patch("consumers.writer.run.check_approval", return_value=None),
        mock.patch("consumers.writer.guard.check.RuleGuard.check", return_value=[]),
    ):
        assert await lab.apply(await lab.plan(source, inventory)) is ExitCode.DONE
    return max(event.position for event in lab.pipeline.log if event.kind == "run.started")


async def list_accusations(lab: Lab) -> dict[int | None, str]:
    """Export the log, and return the problems of the export by position."""
    folder = lab.pipeline.folder / "export"
    async with lab.pipeline.open_ledger() as ledger:
        await export_binding(ledger, await ledger.bindings.get(lab.pipeline.binding), folder)
    report = await verify_export(folder, log_only=True)
    assert {problem.check for problem in report.problems} <= {Check.APPROVALS}
    return {problem.position: problem.message for problem in report.problems}


async def test_write_to_a_kind_of_a_listed_generic_is_accused(lab: Lab) -> None:
    lab.pipeline.require_approval = ApprovalRules(kinds=["LabLabel"])
    await apply_unchecked(lab, "hosts", hosts("a"))
    start = await apply_unchecked(lab, "tags", {"Tag": {"core": {}}})
    assert list(await list_accusations(lab)) == [start]


async def test_log_that_does_not_say_what_a_generic_stands_for_verifies_as_before(lab: Lab) -> None:
    lab.pipeline.require_approval = ApprovalRules(kinds=["LabLabel"])
    with mock.patch("consumers.writer.policy.resolve_reach", return_value={}):
        await apply_unchecked(lab, "tags", {"Tag": {"core": {}}})
    assert await list_accusations(lab) == {}


@pytest.mark.long
async def test_only_the_run_that_exceeds_the_allowance_is_accused(lab: Lab) -> None:
    lab.pipeline.require_approval = allow(3)
    await lab.sync("east", hosts("ab", note="up"))
    await lab.sync("west", hosts("xy", note="up"))
    await apply_unchecked(lab, "east", hosts("ab", note="down"))
    start = await apply_unchecked(lab, "west", hosts("xy", note="down"))
    await apply_unchecked(lab, "east", hosts("ab", note="up"))  # These are counted already.

    accusations = await list_accusations(lab)
    assert list(accusations) == [start]
    assert "2 others changed in the last hour, and your limit is 3" in accusations[start]


async def test_change_at_the_far_end_of_a_protected_link_is_accused(lab: Lab) -> None:
    lab.pipeline.require_approval = allow(1, "LabHost.place")
    await lab.sync("netbox", hosts("ab") | {"Campus": {"ams": {"hosts": []}}})
    start = await apply_unchecked(lab, "netbox", hosts("ab") | {"Campus": {"ams": {"hosts": ["a", "b"]}}})
    assert list(await list_accusations(lab)) == [start]


@pytest.mark.parametrize("listed", [{}, {"LabHost.note": ["0" * 16]}], ids=["no object", "another object"])
async def test_start_that_hides_its_objects_is_accused(lab: Lab, listed: dict[str, list[str]]) -> None:
    lab.pipeline.require_approval = allow(3)
    await lab.sync("netbox", hosts("a", note="up"))
    with mock.patch("consumers.writer.run.list_unapproved", return_value=listed):
        start = await apply_unchecked(lab, "netbox", hosts("a", note="down"))

    accusations = await list_accusations(lab)
    assert list(accusations) == [start]
    assert "its changes of LabHost.note were not counted" in accusations[start]
