"""Verify detects the edits of a superuser who disables the triggers (G8)."""

from __future__ import annotations

import json

import asyncpg
import pytest

from ledger.audit.model.errors import BindingNotFoundError, LedgerTamperedError
from ledger.audit.model.records import event_to_dict
from ledger.audit.model.report import Level, Status
from ledger.audit.verification.verify import verify_binding
from ledger.core.binding import DestinationBinding
from ledger.core.errors import Finding
from ledger.core.exit_codes import ExitCode
from ledger.events.catalog import PlanRefused, StoredEvent, Truncation
from ledger.events.commit import Policy
from ledger.plan.canonical import canonical_json_bytes
from ledger.store.ledger import Ledger
from tests.support.ledgers.audit_reports import edit, get_failed_levels, run_verify
from tests.support.ledgers.recorded_runs import BINDING, Recorder

pytestmark = pytest.mark.integration


@pytest.mark.rules("G8", "G3")
async def test_g08_untouched_ledger_verifies_and_lists_unchecked_levels(recorded_dsns: dict[str, str]) -> None:
    progress: list[tuple[int, int]] = []
    async with await Ledger.open(recorded_dsns["reader"], allow_unsafe_fsync=True) as ledger:
        report = await verify_binding(ledger, BINDING, progress=lambda done, total: progress.append((done, total)))
        head = (await ledger.list_bindings())[0]

    assert report.findings == ()
    assert report.is_intact
    report.require_intact()
    assert (report.events, report.head_position, report.head_hash) == (
        head.head_position,
        head.head_position,
        head.head_hash,
    )
    assert progress[-1] == (head.head_position, head.head_position)
    assert {level.level: level.status for level in report.levels} == {
        Level.POSITIONS: Status.PASSED,
        Level.CHAIN: Status.PASSED,
        Level.HEAD: Status.PASSED,
        Level.CATALOGUE: Status.PASSED,
        Level.PLANS: Status.PASSED,
        Level.OUTCOMES: Status.PASSED,
        Level.APPROVALS: Status.PASSED,
        Level.COMMANDS: Status.PASSED,
        Level.GUARDS: Status.PASSED,
        Level.CHECKPOINTS: Status.NOT_CHECKED,
        Level.PROJECTIONS: Status.NOT_CHECKED,
        Level.OWNERSHIP: Status.NOT_CHECKED,
    }
    assert report.get_level(Level.PLANS).checked == 2
    assert report.get_level(Level.OUTCOMES).checked == 7
    assert "would go undetected" in report.get_level(Level.CHECKPOINTS).unchecked[0]
    assert json.loads(json.dumps(report.to_dict()))["holds"] is True


_EVENT_EDITS = {
    "a body": "update ledger.event set body = replace(body, 'node-1', 'node-9') where kind = 'operation.applied'",
    "a reformatted body": "update ledger.event set body = replace(body, ':', ': ') where position = 4",
    "a kind": "update ledger.event set kind = 'operation.skipped' where kind = 'operation.applied' and position = 4",
    "an operation": "update ledger.event set operation_id = 'op_ffffffffffffffff' where position = 4",
    "a run": "update ledger.event set run_id = 'run-9' where position = 4",
    "an attempt": "update ledger.event set attempt = 7 where position = 4",
    "an epoch": "update ledger.event set writer_epoch = 9 where position = 4",
    "a time": "update ledger.event set recorded_at = recorded_at + interval '1 microsecond' where position = 4",
    "an infinite time": "update ledger.event set recorded_at = 'infinity' where position = 4",
    "an event id": "update ledger.event set event_id = gen_random_uuid() where position = 4",
    "a hash": "update ledger.event set hash = decode(repeat('00', 32), 'hex') where position = 4",
    "a link": "update ledger.event set prev_hash = decode(repeat('00', 32), 'hex') where position = 4",
    "the address of the binding": "update ledger.binding set branch = 'other'",
}


@pytest.mark.rules("G8")
@pytest.mark.parametrize("statement", _EVENT_EDITS.values(), ids=_EVENT_EDITS)
async def test_g08_edited_event_is_detected(recorded_dsns: dict[str, str], statement: str) -> None:
    await edit(recorded_dsns, statement)

    async with await Ledger.open(recorded_dsns["reader"], allow_unsafe_fsync=True) as ledger:
        report = await verify_binding(ledger, (await ledger.list_bindings())[0].binding)

    assert Level.CHAIN in get_failed_levels(report)
    with pytest.raises(LedgerTamperedError) as raised:
        report.require_intact()
    assert raised.value.exit_code is ExitCode.TAMPERED
    assert raised.value.findings == report.findings


@pytest.mark.rules("G8")
async def test_g08_removed_event_is_detected(recorded_dsns: dict[str, str]) -> None:
    await edit(recorded_dsns, "delete from ledger.event where position = 5")

    assert get_failed_levels(await run_verify(recorded_dsns)) >= {Level.POSITIONS, Level.CHAIN}


@pytest.mark.rules("G8")
async def test_g08_swapped_events_are_detected(recorded_dsns: dict[str, str]) -> None:
    await edit(
        recorded_dsns,
        "update ledger.event set position = position + 1000 where position in (4, 5)",
        "update ledger.event set position = 5 where position = 1004",
        "update ledger.event set position = 4 where position = 1005",
    )

    assert Level.CHAIN in get_failed_levels(await run_verify(recorded_dsns))


@pytest.mark.rules("G8")
async def test_g08_truncation_is_detected_by_head(recorded_dsns: dict[str, str]) -> None:
    await edit(recorded_dsns, "delete from ledger.event where position > 6")

    report = await run_verify(recorded_dsns)
    assert Level.HEAD in get_failed_levels(report)
    assert get_failed_levels(report).isdisjoint({Level.POSITIONS, Level.CHAIN})


@pytest.mark.rules("G8")
async def test_g08_recomputed_chain_is_detected_by_head(recorded_dsns: dict[str, str]) -> None:
    await edit(recorded_dsns, "update ledger.event set body = replace(body, 'node-1', 'node-9')", _RECHAIN)

    report = await run_verify(recorded_dsns)
    assert get_failed_levels(report) == {Level.HEAD}, "the chain is valid, so only the head differs"


@pytest.mark.rules("G8")
async def test_g08_recomputed_chain_and_head_need_checkpoint(recorded_dsns: dict[str, str]) -> None:
    await edit(
        recorded_dsns,
        "update ledger.event set body = replace(body, 'node-1', 'node-9')",
        _RECHAIN,
        "update ledger.binding set head_hash ="
        " (select hash from ledger.event where binding_id = binding.id order by position desc limit 1)",
    )

    report = await run_verify(recorded_dsns)
    assert report.is_intact
    assert report.get_level(Level.CHECKPOINTS).status is Status.NOT_CHECKED


_RECHAIN = """
do $$
declare
    v_event ledger.event;
    v_binding ledger.binding;
    v_head bytea := decode(repeat('00', 32), 'hex');
begin
    for v_event in select * from ledger.event order by position loop
        select * into v_binding from ledger.binding where id = v_event.binding_id;
        v_event.prev_hash := v_head;
        v_event.hash := ledger.hash_event(v_binding.url, v_binding.branch, v_event);
        update ledger.event set prev_hash = v_head, hash = v_event.hash where position = v_event.position;
        v_head := v_event.hash;
    end loop;
end $$
"""


@pytest.mark.rules("G8")
async def test_g08_event_after_head_is_detected(recorded_dsns: dict[str, str]) -> None:
    await edit(
        recorded_dsns,
        "insert into ledger.event select binding_id, position + 1000, gen_random_uuid(), 'run.applied', 1, 'run-7',"
        " null, null, null, 1, recorded_at, body, prev_hash, hash from ledger.event where position = 2",
    )

    assert get_failed_levels(await run_verify(recorded_dsns)) == {Level.HEAD}


@pytest.mark.rules("G8", "G3")
async def test_g08_unknown_event_kind_is_detected(recorded_dsns: dict[str, str]) -> None:
    await edit(
        recorded_dsns,
        "update ledger.event set kind = 'run.reconciled' where kind = 'run.stopped'",
        _RECHAIN,
        "update ledger.binding set head_hash = (select hash from ledger.event order by position desc limit 1)",
    )

    report = await run_verify(recorded_dsns)
    assert get_failed_levels(report) == {Level.CATALOGUE, Level.COMMANDS}, "the resume command has no matching end"
    assert "run.reconciled" in report.findings[0].found


_SHIFT_ORDINALS = (
    "do $$ begin update ledger.{table} set ordinal = ordinal + 1000;"
    " update ledger.{table} set ordinal = ordinal - 999; end $$"
)
_WHERE_COMMIT = " where kind = 'commit'"
_PLAN_EDITS = {
    "a line": "update ledger.plan_operation set line = replace(line, 'create-1', 'create-9')",
    "a line removed": "delete from ledger.plan_operation where ordinal = 1",
    "lines in another order": (
        "update ledger.plan_operation o set line = p.line from ledger.plan_operation p"
        " where p.plan_checksum = o.plan_checksum and p.ordinal = 3 - o.ordinal and o.ordinal in (1, 2)"
    ),
    "the body": "update ledger.plan set body = replace(body, 'v1', 'v2')",
    "the manifest": "update ledger.artifact set manifest = manifest || ' '::bytea",
    "a value of the manifest": (
        "update ledger.artifact set manifest = convert_to(replace(convert_from(manifest, 'UTF8'), 'v1', 'v2'), 'UTF8')"
    ),
    "the manifest, no JSON": "update ledger.artifact set manifest = '\\xff'",
    "the digest": "update ledger.artifact set artifact_digest = decode(repeat('00', 32), 'hex')",
    "coverage": "update ledger.plan_coverage set line = replace(line, 'create', 'update')",
    "the coverage's digest": "update ledger.plan set coverage_digest = sha256('other')",
    "a null coverage digest": (
        "alter table ledger.plan drop constraint plan_coverage_is_whole; update ledger.plan set coverage_digest = null"
    ),
    "the seal": "delete from ledger.plan_seal",
    "coverage removed": "delete from ledger.plan_coverage where ordinal = 0",
    "the whole artifact": "delete from ledger.artifact",
    "the artifact's source": "update ledger.artifact set source = 'other' where run_id = 'run-1'",
    "the object column of a line": ("update ledger.plan_operation set object_key = sha256('other') where ordinal = 1"),
    "the last line's position": (
        "update ledger.plan_operation o set ordinal = ordinal + 1 where ordinal ="
        " (select max(ordinal) from ledger.plan_operation p where p.plan_checksum = o.plan_checksum)"
    ),
    "the ordinals of all lines": _SHIFT_ORDINALS.format(table="plan_operation"),
    "the ordinals of all coverage lines": _SHIFT_ORDINALS.format(table="plan_coverage"),
    "the operation column of a line": "update ledger.plan_operation set operation_id = 'op_0' where ordinal = 1",
    "the command": "delete from ledger.inbox where run_id = 'run-1'",
    "the command's body": "update ledger.inbox set body = replace(body, 'somebody', 'nobody')",
    "the commit column of a command": "update ledger.inbox set commit_id = gen_random_uuid()" + _WHERE_COMMIT,
    "the plan column of a command": "update ledger.inbox set plan_checksum = sha256('other')" + _WHERE_COMMIT,
    "the artifact column of a command": "update ledger.inbox set artifact_digest = sha256('other')" + _WHERE_COMMIT,
    "the source column of a command": "update ledger.inbox set source = 'other' where run_id = 'run-1'",
    "the command's position in the log": "update ledger.inbox set position = position + 1",
}


@pytest.mark.rules("G8", "G1")
@pytest.mark.parametrize("statement", _PLAN_EDITS.values(), ids=_PLAN_EDITS)
@pytest.mark.slow
async def test_g08_edited_plan_is_detected(recorded_dsns: dict[str, str], statement: str) -> None:
    await edit(recorded_dsns, statement)

    assert Level.PLANS in get_failed_levels(await run_verify(recorded_dsns))


@pytest.mark.rules("G8")
async def test_g08_missing_detail_of_truncated_list_is_detected(
    recording: Recorder, private_dsns: dict[str, str]
) -> None:
    finding = Finding(code="N", message="M.", checked="c", expected="e", found="f", next_action="n")
    full_list = canonical_json_bytes([finding.model_dump(mode="json")] * 3)
    sha256 = await recording.ledger.store_detail(full_list)
    body = PlanRefused(findings=[finding], truncation=Truncation(total=3, sha256=sha256))
    await recording.ledger.submit_resume(
        recording.binding_id, run_id="run-2", by="somebody", reason="again", policy=Policy()
    )
    await recording.event("plan.refused", body, "run-2", n="refusal")
    assert (await run_verify(private_dsns)).is_intact

    await edit(private_dsns, "alter table ledger.detail drop constraint detail_check", "delete from ledger.detail")

    assert get_failed_levels(await run_verify(private_dsns)) == {Level.PLANS}


async def test_unknown_binding_raises_error(recording: Recorder) -> None:
    with pytest.raises(BindingNotFoundError):
        await verify_binding(recording.ledger, DestinationBinding(url="http://other.example", branch="main"))


@pytest.mark.rules("G8")
async def test_g08_replay_is_exact_in_any_database_time_zone(recording: Recorder, private_dsns: dict[str, str]) -> None:
    # The server's time zone must not affect timestamps (FF40).
    connection = await asyncpg.connect(private_dsns["admin"])
    try:
        name = await connection.fetchval("select current_database()")
        await connection.execute(f"alter database \"{name}\" set timezone = 'Asia/Tokyo'")
    finally:
        await connection.close()

    assert (await run_verify(private_dsns)).is_intact
    events = [event async for event in recording.ledger.iter_events(recording.binding_id)]
    for event in events:
        record = json.loads(json.dumps(event_to_dict(event)))
        assert event.recorded_at.utcoffset() is not None
        assert record["recorded_at"].endswith("+00:00")
        assert canonical_json_bytes(record["body"]) == event.body
        assert "body_text" not in record
        assert (record["position"], record["hash"]) == (event.position, event.hash.hex())


@pytest.mark.rules("G8")
async def test_g08_bug_in_verify_is_not_treated_as_unreadable_page(
    recording: Recorder, private_dsns: dict[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    # Falling back to the per-event path would skip the event at which the bug occurred.
    positions: list[int] = []

    def fails_once(_: object, event: StoredEvent) -> None:
        positions.append(event.position)
        if len(positions) == 3:
            raise ValueError("a bug")

    monkeypatch.setattr("ledger.audit.checkpoints.verifier.CheckpointVerifier.feed", fails_once)
    with pytest.raises(ValueError, match="a bug"):
        await run_verify(private_dsns)
