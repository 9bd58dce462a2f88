"""Overlaps between sources and stale plans of one source."""

from __future__ import annotations

from datetime import timedelta
from typing import Any

import pytest

from ledger.core.exit_codes import ExitCode
from ledger.events.commit import Policy
from ledger.plan.format.canonical import canonical_json_bytes, object_key
from ledger.plan.format.model import PlannedOperation
from ledger.store.queries.records import ForeignWrite
from tests.support.fakes.scripted_destination import refused
from tests.support.harness.memory_writer import WriterHarness
from tests.support.plans.committed import CREATED_AT, changed_tag, deleted_tag, port, tag


def _add_foreign_write(operation: PlannedOperation, *, position: int = 7, source: str = "from-library") -> ForeignWrite:
    return ForeignWrite(
        object_key=object_key(operation.kind, operation.identity),
        source=source,
        run_id="their-run",
        position=position,
        operation_id=operation.operation_id,
        line=operation.line(),
    )


@pytest.mark.rules("P36", "P37")
async def test_run_records_overwritten_objects_and_fields(harness: WriterHarness) -> None:
    # A delete is never executed, so it cannot overlap.
    harness.ledger.foreign = [_add_foreign_write(tag("shared", description="theirs")), _add_foreign_write(tag("gone"))]
    operations = harness.commit([tag("shared", description="ours"), tag("own"), deleted_tag("gone")])
    assert (await harness.drain()).ending == "run.applied"
    (overlap,) = harness.ledger.body("run.started")["overlaps"]
    assert overlap == {
        "kind": "BuiltinTag",
        "identity": {"name": "shared"},
        "operation_id": operations[0].operation_id,
        "fields": ["description"],
        "source": "from-library",
        "run_id": "their-run",
        "position": 7,
    }


async def test_equal_values_are_not_listed(harness: WriterHarness) -> None:
    harness.ledger.foreign = [_add_foreign_write(tag("shared", description="same"))]
    harness.commit([tag("shared", description="same")])
    assert (await harness.drain()).ending == "run.applied"
    (overlap,) = harness.ledger.body("run.started")["overlaps"]
    assert (overlap["identity"], overlap["fields"]) == ({"name": "shared"}, [])


async def test_write_before_plan_is_not_overlap(harness: WriterHarness) -> None:
    harness.ledger.foreign = [_add_foreign_write(tag("shared"), position=7)]
    harness.commit([tag("shared")], commit={"ledger_position": 7})
    await harness.drain()
    assert harness.ledger.body("run.started")["overlaps"] == []


async def test_all_writes_overlap_without_ledger_position(harness: WriterHarness) -> None:
    harness.ledger.foreign = [_add_foreign_write(tag("shared"), position=1)]
    harness.commit([tag("shared")], commit={"ledger_position": None})
    await harness.drain()
    assert len(harness.ledger.body("run.started")["overlaps"]) == 1


async def test_refuse_policy_blocks_overlap(harness: WriterHarness) -> None:
    harness.ledger.foreign = [_add_foreign_write(tag("shared"))]
    harness.commit([tag("shared")], policy=Policy(on_overlap="refuse"))
    outcome = await harness.drain()
    assert [finding.name for finding in outcome.findings] == ["OverlapRefusedError"]
    assert outcome.exit_code is ExitCode.STALE
    assert harness.destination.received == []


@pytest.mark.rules("P59", "P60", "P65")
@pytest.mark.parametrize("on_overlap", ["warn", "refuse"])
async def test_unmatchable_create_is_always_refused(harness: WriterHarness, on_overlap: Any) -> None:
    harness.ledger.foreign = [_add_foreign_write(port("eth0"))]
    harness.commit([tag("first"), port("eth0"), port("eth1")], policy=Policy(on_overlap=on_overlap))
    outcome = await harness.drain()
    assert [finding.name for finding in outcome.findings] == ["OverlappingCreateError"]
    assert "eth0" in outcome.findings[0].checked
    assert "from-library" in outcome.findings[0].found
    assert outcome.exit_code is ExitCode.REFUSED
    assert harness.destination.received == []


async def test_update_of_constraint_keyed_kind_is_normal_overlap(harness: WriterHarness) -> None:
    theirs = port("eth0", description="theirs")
    harness.ledger.foreign = [_add_foreign_write(theirs)]
    ours = PlannedOperation.model_validate(
        changed_tag("x", "id-1").model_dump()
        | {
            "operation_id": _update_id("LabPortTemplate", "eth0"),
            "kind": "LabPortTemplate",
            "identity": {"name": "eth0"},
            "payload": {"name": "eth0", "description": "ours"},
        }
    )
    harness.commit([ours])
    assert (await harness.drain()).ending == "run.applied"
    assert harness.ledger.body("run.started")["overlaps"][0]["fields"] == ["description"]


def _update_id(kind: str, name: str) -> str:
    from ledger.plan.format.canonical import operation_id

    return operation_id("update", kind, {"name": name})


async def test_overlaps_are_truncated_and_stored_in_full(harness: WriterHarness) -> None:
    tags = [tag(f"shared-{number}", description="x" * 40) for number in range(900)]
    harness.ledger.foreign = [_add_foreign_write(item) for item in tags]
    harness.commit(tags)
    assert (await harness.drain()).ending == "run.applied"
    body = harness.ledger.body("run.started")
    assert body["cut"]["total"] == 900
    assert 0 < len(body["overlaps"]) < 900
    assert body["cut"]["sha256"] in harness.ledger.details


async def test_resume_ignores_applied_operations(harness: WriterHarness) -> None:
    operations = harness.commit([port("eth0"), tag("b")])
    harness.destination.answers = {operations[1].operation_id: [refused()]}
    await harness.drain()
    harness.ledger.foreign = [_add_foreign_write(port("eth0"), position=999)]
    harness.ledger.resume("run-1")
    assert (await harness.drain()).ending == "run.applied"


@pytest.mark.rules("P36", "P37", "H27")
async def test_older_plan_of_same_source_is_stale(harness: WriterHarness) -> None:
    harness.ledger.newer = 12
    harness.commit([tag("a")], commit={"ledger_position": 5})
    outcome = await harness.drain()
    assert [finding.name for finding in outcome.findings] == ["StalePlanError"]
    assert "12" in outcome.findings[0].found
    assert outcome.exit_code is ExitCode.STALE
    assert harness.destination.received == []


async def test_allow_stale_applies_stale_plan(harness: WriterHarness) -> None:
    harness.ledger.newer = 12
    harness.commit([tag("a")], commit={"ledger_position": 5}, policy=Policy(allow_stale=True))
    assert (await harness.drain()).ending == "run.applied"


async def test_resume_can_allow_stale(harness: WriterHarness) -> None:
    harness.ledger.newer = 12
    harness.commit([tag("a")], commit={"ledger_position": 5})
    await harness.drain()
    harness.ledger.resume("run-1", Policy(allow_stale=True))
    assert (await harness.drain()).ending == "run.applied"
    assert harness.ledger.kinds("run-1") == ["plan.refused", "run.started", "operation.applied", "run.applied"]
    assert harness.ledger.body("run.started")["policy"]["allow_stale"] is True


@pytest.mark.parametrize(("minutes", "ending"), [(5, "plan.refused"), (-5, "run.applied")])
async def test_staleness_falls_back_to_created_at(harness: WriterHarness, minutes: int, ending: str) -> None:
    last = CREATED_AT + timedelta(minutes=minutes)
    harness.ledger.last_manifest = canonical_json_bytes(
        {"run_id": "newer-run", "created_at": last.isoformat(timespec="microseconds")}
    )
    harness.commit([tag("a")], commit={"ledger_position": None})
    outcome = await harness.drain()
    assert outcome.ending == ending
    if outcome.findings:
        assert "created_at decides" in outcome.findings[0].expected


@pytest.mark.parametrize(
    ("last", "ending"),
    [
        ("2026-11-29T18:00:00Z", "run.applied"),
        ("2026-11-29T18:00:00.000001Z", "plan.refused"),
        ("20261129T180000.5+0000", "plan.refused"),
        ("2026-11-29 17:59:59+00:00", "run.applied"),
    ],
)
async def test_timestamps_are_compared_across_formats(harness: WriterHarness, last: str, ending: str) -> None:
    """Other tools may format timestamps differently. CREATED_AT is 18:00."""
    harness.ledger.last_manifest = canonical_json_bytes({"run_id": "newer-run", "created_at": last})
    harness.commit([tag("a")], commit={"ledger_position": None})
    assert (await harness.drain()).ending == ending


@pytest.mark.parametrize("of", [(1, "another-source"), (2, "from-netbox")])
async def test_other_source_or_binding_does_not_make_plan_stale(harness: WriterHarness, of: tuple[int, str]) -> None:
    last = CREATED_AT + timedelta(minutes=5)
    harness.ledger.last_manifest = canonical_json_bytes(
        {"run_id": "newer-run", "created_at": last.isoformat(timespec="microseconds")}
    )
    harness.ledger.last_manifest_of = of
    harness.commit([tag("a")], commit={"ledger_position": None})
    assert (await harness.drain()).ending == "run.applied"


async def test_stale_error_shows_source_and_timestamps(harness: WriterHarness) -> None:
    last = (CREATED_AT + timedelta(minutes=5)).isoformat(timespec="microseconds")
    harness.ledger.last_manifest = canonical_json_bytes({"run_id": "newer-run", "created_at": last})
    harness.commit([tag("a")], commit={"ledger_position": None})
    (finding,) = (await harness.drain()).findings
    assert finding.checked == "whether the plan of source from-netbox is still the newest"
    assert f"run newer-run from {last}; this plan is from " in finding.found


@pytest.mark.rules("G11")
@pytest.mark.parametrize(
    ("theirs", "expected"),
    [("theirs", "(position 7): the values differ in description"), ("ours", "(position 7): no value differs")],
)
async def test_g11_overlap_error_lists_differing_fields(harness: WriterHarness, theirs: str, expected: str) -> None:
    harness.ledger.foreign = [_add_foreign_write(tag("shared", description=theirs))]
    harness.commit([tag("shared", description="ours")], policy=Policy(on_overlap="refuse"))
    (finding,) = (await harness.drain()).findings
    assert finding.found == f"source from-library wrote it in run their-run {expected}"
