"""No plan stores a labelled password that somebody has typed, and leaving it out asks nobody."""

from typing import Any

import pytest

from ledger.app.reports.drift import find_drift
from ledger.core.exit_codes import ExitCode
from ledger.events.commit import Policy
from ledger.plan.model import RemovedObject
from producers.planner.result import Plan
from tests.support.harness.lab import Inventory, Lab
from tests.support.harness.pipeline import operations
from tests.support.harness.reverts import RevertLab

pytestmark = [pytest.mark.slow, pytest.mark.rules("G12")]

SECRET = "Vx7-made-up-41"
NOTE = f"iLO password: {SECRET}"
UNCHECKED = {"note": {"refuse_secrets": False}}


def build_host(**fields: Any) -> Inventory:
    return {"Host": {"h": fields}}


def is_stored(lab: Lab) -> bool:
    return any(SECRET.encode() in path.read_bytes() for path in lab.pipeline.root.rglob("*") if path.is_file())


async def plan_delete(lab: Lab, **options: Any) -> Plan:
    """Plan a source that still maps the note, but has lost the host."""
    run = await lab.plan("a", {"Host": {"other": {"note": "x"}}}, prune=True, allow_rowcount_drop=True, **options)
    return run.parts[-1]


def get_removed(run: Plan) -> RemovedObject:
    return next(operation.cascade[0] for operation in operations(run) if operation.cascade)


@pytest.mark.parametrize("on_drift", ["hold", "overwrite", "keep"])
async def test_update_leaves_the_field_and_writes_the_rest(lab: Lab, on_drift: str) -> None:
    config = {"on_drift": on_drift}
    await lab.sync("a", build_host(note="Floor 1", mtu=1), config=config)
    lab.edit("h", note=NOTE)

    run = await lab.sync("a", build_host(note="Floor 2", mtu=2), config=config)

    assert lab.find("h").values["note"] == NOTE
    assert lab.find("h").values["mtu"] == 2
    assert run.warnings[0].startswith("LabHost.note is not updated for LabHost 'h'")
    assert not is_stored(lab)


async def test_drift_lists_the_edit_without_the_password(lab: Lab) -> None:
    await lab.sync("a", build_host(note="Floor 1"))
    lab.edit("h", note=NOTE)

    async with lab.pipeline.open_reader() as reader, lab.pipeline.open_ledger() as ledger:
        row = await ledger.bindings.get(lab.pipeline.binding)
        assert row is not None
        [edit] = await find_drift(ledger, row, reader, None)

    assert edit.current == "iLO password: (sensitive)"


async def test_edit_waits_like_any_other_once_the_password_is_removed(lab: Lab) -> None:
    config = {"on_drift": "hold"}
    await lab.sync("a", build_host(note="Floor 1"), config=config)
    lab.edit("h", note=NOTE)
    await lab.sync("a", build_host(note="Floor 2"), config=config)
    lab.edit("h", note="See the vault")

    run = await lab.plan("a", build_host(note="Floor 2"), config=config)

    assert [hold.cause for hold in run.parts[-1].holds] == ["manual_edit"]


async def test_first_sync_does_not_store_the_password_that_it_finds(lab: Lab) -> None:
    lab.pipeline.add("LabHost", name="h", note=NOTE)

    await lab.sync("a", build_host(note="Floor 1"))

    assert lab.find("h").values["note"] == NOTE
    assert not is_stored(lab)


async def test_password_that_a_sync_once_wrote_is_replaced(lab: Lab) -> None:
    await lab.sync("a", build_host(note=NOTE), settings=UNCHECKED)
    await lab.sync("a", build_host(note=NOTE))

    await lab.sync("a", build_host(note="Floor 1"))

    assert lab.find("h").values["note"] == "Floor 1"


async def test_refuse_secrets_false_lets_a_sync_overwrite_the_text(lab: Lab) -> None:
    options: dict[str, Any] = {"settings": UNCHECKED, "config": {"on_drift": "overwrite"}}
    await lab.sync("a", build_host(note="Floor 1"), **options)
    lab.edit("h", note=NOTE)

    await lab.sync("a", build_host(note="Floor 1"), **options)

    assert lab.find("h").values["note"] == "Floor 1"


async def test_delete_omits_the_value_and_lists_its_name(lab: Lab) -> None:
    await lab.sync("a", build_host(note="Floor 1"))
    lab.edit("h", note=NOTE, mtu=9000)

    removed = get_removed(await plan_delete(lab))

    assert removed.secrets == ["note"]
    assert removed.values == {"name": "h", "mtu": 9000}
    assert not is_stored(lab)


async def test_delete_waits_for_the_value_that_it_omits(lab: Lab) -> None:
    await lab.sync("a", build_host(note="Floor 1"))
    lab.edit("h", note=NOTE)
    assert [hold.cause for hold in (await plan_delete(lab)).holds] == ["unconfirmed_delete"]


async def test_delete_keeps_the_value_that_a_source_has_supplied(lab: Lab) -> None:
    await lab.sync("a", build_host(note=NOTE), settings=UNCHECKED)
    assert get_removed(await plan_delete(lab)).values["note"] == NOTE


@pytest.mark.parametrize(("note", "exit_code"), [(NOTE, ExitCode.DONE), ("Do not delete", ExitCode.STALE)])
async def test_writer_accepts_the_omission_while_the_password_is_there(
    lab: Lab, note: str, exit_code: ExitCode
) -> None:
    config = {"on_drift": "overwrite"}  # Otherwise the delete would wait for a person.
    await lab.sync("a", build_host(note="Floor 1"), config=config)
    lab.edit("h", note=NOTE)
    run = await plan_delete(lab, config=config)
    lab.edit("h", note=note)

    outcome = await lab.pipeline.apply(run, policy=Policy(allow_deletes=True), ledger_position=len(lab.pipeline.log))

    assert outcome.exit_code is exit_code


async def test_object_that_has_left_the_source_is_reported_without_the_value(lab: Lab) -> None:
    await lab.sync("a", build_host(note="Floor 1"))
    lab.edit("h", note=NOTE)

    run = await lab.plan("a", {"Host": {"other": {"note": "x"}}}, allow_rowcount_drop=True)

    assert run.counts["remove"] == 1
    assert not is_stored(lab)


async def test_refusal_of_a_stale_plan_does_not_quote_the_password(lab: Lab) -> None:
    await lab.sync("a", build_host(note="Floor 1"))
    run = await lab.plan("a", build_host(note="Floor 2"))
    lab.edit("h", note=NOTE)

    outcome = await lab.pipeline.apply(run, ledger_position=len(lab.pipeline.log))

    assert outcome.exit_code is ExitCode.STALE
    assert SECRET not in str(outcome.findings)


async def test_revert_reports_its_conflict_without_the_password(lab: Lab) -> None:
    await lab.sync("a", build_host(note="Floor 1"))
    run = await lab.sync("a", build_host(note="Floor 2"))
    lab.edit("h", note=NOTE)

    revert = await RevertLab(lab.pipeline).plan_revert(run)

    assert revert.conflicts == {"changed": 1}
    assert not is_stored(lab)


async def test_passwords_in_all_rows_of_the_source_are_no_mass_loss(lab: Lab) -> None:
    def build_hosts(prefix: str, mtu: int) -> Inventory:
        return {"Host": {f"h{number}": {"note": f"{prefix}{number}", "mtu": mtu} for number in range(8)}}

    await lab.sync("a", build_hosts("Floor ", 1))

    run = await lab.plan("a", build_hosts(NOTE, 2))

    assert not any(part.holds for part in run.parts)
    assert run.counts["update"] == 8
