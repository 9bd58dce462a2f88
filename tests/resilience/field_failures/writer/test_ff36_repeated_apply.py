"""FF36: a plan is applied once. A stale plan needs an override, and existing objects are noted."""

from __future__ import annotations

import json

import pytest

from ledger.core.exit_codes import ExitCode
from ledger.events.commit import Policy
from tests.support.harness.cli import CommandLine
from tests.support.harness.real_writer import RealWriter
from tests.support.harness.sync import SyncHarness
from tests.support.plans.inventory_operations import interface_template
from tests.support.plans.planning import Rows, entry, mapped, operations

pytestmark = pytest.mark.integration

KIND = "BuiltinTag"
TAGS = [entry(KIND, "tags", ["name"], mapped("name"), mapped("description"))]


def tags(**descriptions: str | None) -> Rows:
    return {"tags": [{"id": name, "name": name, "description": text} for name, text in descriptions.items()]}


def descriptions(real: RealWriter) -> dict[str, str | None]:
    rows = [row["values"] for row in real.content() if row["kind"] == KIND]
    return {values["name"]: values["description"] for values in rows}


async def read_notes(real: RealWriter, run_id: str) -> list[str | None]:
    """Return the notes of a run's applied operations."""
    events = await real.events(run_id)
    return [json.loads(event.body)["note"] for event in events if event.kind == "operation.applied"]


@pytest.mark.rules("G7", "P36")
def test_ff36_second_apply_sends_nothing_and_reports_time(cli: CommandLine) -> None:
    cli.source({"name": "prod", "description": "first"}, {"name": "lab", "description": None})
    planned = cli.plan()
    first = cli.summary(cli.apply(planned), 0)
    assert cli.mutations() == 2
    result = cli.run("apply", planned["run"], "--expected-checksum", planned["plan_checksum"])
    assert result.returncode == 0
    assert f"already applied at {first['ended_at']}" in result.stderr
    assert cli.mutations() == 2
    # A finished run stays finished, even after a manual edit.
    node = next(entry.object_id for entry in cli.sandbox.journal.entries() if entry.branch == cli.branch)
    assert node is not None
    cli.sandbox.store.update(node, {"description": "by hand"}, branch=cli.branch)
    assert cli.summary(cli.apply(planned), 0)["ended_at"] == first["ended_at"]
    assert cli.mutations() == 2


@pytest.mark.rules("G7", "P36", "P37", "H27")
async def test_ff36_stale_plan_needs_override_and_notes_existing_object(
    real: RealWriter,
) -> None:
    """Both plans were made against an empty destination."""
    sync = SyncHarness(real, TAGS)
    older = await sync.plan(tags(a="old", b="old"))
    newer = await sync.plan(tags(a="new", c="new"))
    assert (await sync.apply(newer)).ending == "run.applied"
    assert await read_notes(real, newer.run_id) == [None, None]
    requests = len(real.sent())

    stale = await sync.apply(older)
    assert stale.exit_code is ExitCode.STALE
    assert [finding.code for finding in stale.findings] == ["ObjectExistsError", "StalePlanError"]
    assert len(real.sent()) == requests
    assert descriptions(real) == {"a": "new", "c": "new"}

    await real.resume(older.run_id, Policy(allow_stale=True, freshness="none"))
    assert (await real.writer().drain(older.run_id, by="ada")).ending == "run.applied"
    assert descriptions(real) == {"a": "old", "b": "old", "c": "new"}
    run_notes = {
        operation.identity["name"]: note
        for operation, note in zip(operations(older), await read_notes(real, older.run_id), strict=True)
    }
    assert run_notes["b"] is None
    assert "source small" in str(run_notes["a"])
    assert "already existed" in str(run_notes["a"])


@pytest.mark.rules("P36", "H27")
async def test_ff36_second_source_notes_existing_object(real: RealWriter) -> None:
    first, second = SyncHarness(real, TAGS, "first"), SyncHarness(real, TAGS, "second")
    first_run, second_run = await first.plan(tags(a="one")), await second.plan(tags(a="one", b="two"))
    assert (await first.apply(first_run)).ending == "run.applied"
    assert (await second.apply(second_run)).ending == "run.applied"
    run_notes = [note for note in await read_notes(real, second_run.run_id) if note is not None]
    assert len(run_notes) == 1
    assert "source first" in run_notes[0]
    assert real.sandbox.store.count(KIND, branch=real.branch) == 2
    assert operations(await second.plan(tags(a="one", b="two"))) == ()


@pytest.mark.rules("G7", "H27")
async def test_ff36_identical_plans_create_no_duplicates(real: RealWriter) -> None:
    sync = SyncHarness(real, TAGS)
    plans = [await sync.plan(tags(a="x", b="x")) for _ in range(2)]
    assert len({run.manifest.plan_checksum for run in plans}) == 1
    assert (await sync.apply(plans[0])).ending == "run.applied"
    for run in plans[1:]:
        assert (await sync.apply(run)).exit_code is ExitCode.STALE
        await real.resume(run.run_id, Policy(allow_stale=True))
        assert (await real.writer().drain(run.run_id, by="ada")).ending == "run.applied"
        assert all(note is not None for note in await read_notes(real, run.run_id))
    assert real.sandbox.store.count(KIND, branch=real.branch) == 2


@pytest.mark.rules("P59", "P60", "H27")
async def test_ff36_repeated_constraint_keyed_create_is_rejected_despite_override(
    real: RealWriter,
) -> None:
    """The create cannot match the existing object, so the server would reject it in mid-run."""
    store, branch = real.sandbox.store, real.branch
    manufacturer_id = store.create("OrganizationManufacturer", {"name": "M"}, branch=branch)
    store.create("DcimDeviceType", {"name": "T", "manufacturer": manufacturer_id}, branch=branch)
    for run_id in ("run-1", "run-2"):
        await real.commit(run_id, [interface_template("M", "T", "xe-0")], policy=Policy(allow_stale=True))
    outcome = await real.writer().drain("run-2", by="ada")
    assert outcome.exit_code is ExitCode.STALE
    assert [finding.code for finding in outcome.findings] == ["DuplicateCreateError"]
    assert len(real.sent()) == 1


@pytest.mark.rules("A22")
async def test_ff36_unchecked_plan_overwrites_edit_and_fails_on_deleted_node(real: RealWriter) -> None:
    kept = real.sandbox.store.create(KIND, {"name": "kept", "description": "before"}, branch=real.branch)
    gone = real.sandbox.store.create(KIND, {"name": "gone", "description": "before"}, branch=real.branch)
    sync = SyncHarness(real, TAGS)
    run = await sync.plan(tags(kept="after"))
    second_run = await sync.plan(tags(gone="after"))
    real.sandbox.store.update(kept, {"description": "by hand"}, branch=real.branch)
    assert (await sync.apply(run, Policy(freshness="none"))).ending == "run.applied"
    assert descriptions(real)["kept"] == "after"
    real.sandbox.store.delete(gone, branch=real.branch)
    outcome = await sync.apply(second_run, Policy(allow_stale=True, freshness="none"))
    assert outcome.exit_code is ExitCode.STOPPED_UNWRITTEN
    assert (await real.body(second_run.run_id, "operation.failed"))["error"] == "StaleDestinationIdError"
    assert descriptions(real) == {"kept": "after"}
