"""Verification of a ledger against checkpoints (G8)."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from dataclasses import replace
from datetime import UTC, datetime

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from ledger.audit.checkpoints.checkpoint import Checkpoint
from ledger.audit.checkpoints.publish import PublishedCheckpoint, compute_seal, publish_checkpoint
from ledger.audit.checkpoints.signed_note import SigningKey, VerifyingKey
from ledger.audit.checkpoints.verifier import TrustedCheckpoint, load_trusted_checkpoint
from ledger.audit.model.errors import CheckpointRefusedError, NoTrustedKeyError
from ledger.audit.model.report import Break, Level, Status, VerifyReport
from ledger.audit.verification.verify import verify_binding
from ledger.events.catalog import CheckpointPublished, PlanSealed, new_event
from ledger.store.errors import LedgerPermissionError
from ledger.store.ledger import Ledger
from tests.support.ledgers.audit_scenario import CREATED
from tests.support.ledgers.recorded_runs import BINDING, Recorder, make_plan
from tests.support.ledgers.store import connection_to
from tests.support.ledgers.tampering import rechain, truncate_log, unguarded

pytestmark = pytest.mark.integration

KEY = SigningKey("tests", Ed25519PrivateKey.from_private_bytes(bytes(range(32))))


_LEVEL = Level.CHECKPOINTS


@pytest.fixture
async def ledger(scenario_dsns: dict[str, str]) -> AsyncIterator[Ledger]:
    async with await Ledger.open(scenario_dsns["writer"], allow_unsafe_fsync=True) as opened:
        yield opened


async def _publish(ledger: Ledger, *keys: SigningKey) -> PublishedCheckpoint:
    return await publish_checkpoint(ledger, (await ledger.list_bindings())[0], keys or (KEY,))


def _trust(published: PublishedCheckpoint, *keys: VerifyingKey) -> TrustedCheckpoint:
    return load_trusted_checkpoint(published.note.encode(), "kept.note", keys or (KEY.public,))


async def _verify(
    dsns: dict[str, str], *external: TrustedCheckpoint, resume: TrustedCheckpoint | None = None
) -> VerifyReport:
    async with await Ledger.open(dsns["reader"], allow_unsafe_fsync=True) as reader:
        return await verify_binding(reader, BINDING, checkpoints=external, resume_from=resume)


def _get_failed_levels(report: VerifyReport) -> set[Level]:
    return {level.level for level in report.levels if level.status is Status.FAILED}


@pytest.mark.rules("G8")
async def test_g08_ledger_matches_external_checkpoint(scenario_dsns: dict[str, str], ledger: Ledger) -> None:
    published = await _publish(ledger)
    assert (published.new, published.sealed) == (True, 4)
    assert published.event_position == published.position + 1
    again = await _publish(ledger)
    assert (again.new, again.note, again.position) == (False, published.note, published.position)

    report = await _verify(scenario_dsns, _trust(published))
    assert report.findings == ()
    level = report.get_level(Level.CHECKPOINTS)
    assert (level.status, level.checked, level.unchecked) == (Status.PASSED, 1, [])
    assert f"events 1 to {published.position}: covered by kept.note, signed by tests" in level.notes


@pytest.mark.rules("G8")
async def test_g08_recorded_checkpoints_alone_do_not_pass_level(scenario_dsns: dict[str, str], ledger: Ledger) -> None:
    published = await _publish(ledger)
    async with await Ledger.open(scenario_dsns["reader"], allow_unsafe_fsync=True) as reader:
        level = (await verify_binding(reader, BINDING, keys=[KEY.public])).get_level(Level.CHECKPOINTS)
        other_key = SigningKey("tests", Ed25519PrivateKey.generate()).public
        unknown = (await verify_binding(reader, BINDING, keys=[other_key])).get_level(Level.CHECKPOINTS)
    assert (level.status, level.checked) == (Status.NOT_CHECKED, 0)
    assert f"1 by tests, up to event {published.position}" in level.notes[0]
    assert "known key: none" in unknown.notes[0]


@pytest.mark.rules("G8")
async def test_g08_report_states_checkpoint_coverage(scenario_dsns: dict[str, str], ledger: Ledger) -> None:
    first = _trust(await _publish(ledger))
    second = await publish_checkpoint_again(ledger)
    level = (await _verify(scenario_dsns, first)).get_level(Level.CHECKPOINTS)
    assert level.status is Status.PASSED
    assert any(note.startswith(f"events 1 to {first.position}: ") for note in level.notes)
    head = second.event_position
    assert [text.split(":")[0] for text in level.unchecked] == [f"events {first.position + 1} to {head}"]
    report = await _verify(scenario_dsns, first, _trust(second))
    both = report.get_level(Level.CHECKPOINTS)
    # The checkpoint's own event is mentioned, but does not count as unchecked.
    assert (both.checked, both.unchecked, report.covered_to) == (2, [], second.position)
    assert both.notes[-1] == f"event {head}: not covered; it records that kept.note was signed"


@pytest.mark.rules("G8")
async def test_g08_forged_signature_in_log_is_detected(scenario_dsns: dict[str, str], ledger: Ledger) -> None:
    published = await _publish(ledger)
    forged = published.note[:-12] + "AAAAAAAAAA=\n"
    body = CheckpointPublished(
        position=published.position,
        head_hash=_trust(published).head_hash.hex(),
        tree_root=_trust(published).checkpoint.tree_root.hex(),
        frontier=[],
        signed_at="",
        keys=[],
        note=forged,
    )
    row = (await ledger.list_bindings())[0]
    event = new_event("checkpoint.published", body, url=row.url, branch=row.branch, n="forged")
    await ledger.append_control(row.id, [event])
    async with await Ledger.open(scenario_dsns["reader"], allow_unsafe_fsync=True) as reader:
        report = await verify_binding(reader, BINDING, keys=[KEY.public])
        assert (await verify_binding(reader, BINDING)).is_intact
    assert [finding.code for finding in report.findings] == ["CheckpointNotSigned"]
    assert report.first_break == Break(row.head_position + 1, "CheckpointNotSigned", Level.CHECKPOINTS)


@pytest.mark.rules("G8")
async def test_g08_resumed_verify_reports_skipped_checks(scenario_dsns: dict[str, str], ledger: Ledger) -> None:
    start = _trust(await _publish(ledger))
    async with connection_to(scenario_dsns["admin"]) as admin, unguarded(admin):
        await admin.execute("update ledger.plan_operation set line = replace(line, 'BuiltinTag', 'BuiltinTug')")
    report = await _verify(scenario_dsns, resume=start)
    assert report.is_intact, "an earlier plan is not checked"
    skipped = {level.level: level.status for level in report.levels if level.unchecked}
    assert skipped == {
        Level.POSITIONS: Status.PASSED,  # the event of the checkpoint was read
        Level.CHAIN: Status.PASSED,
        Level.CATALOGUE: Status.PASSED,
        Level.CHECKPOINTS: Status.PASSED,
        Level.PLANS: Status.NOT_CHECKED,
        Level.OUTCOMES: Status.NOT_CHECKED,
        Level.APPROVALS: Status.NOT_CHECKED,
        Level.PROJECTIONS: Status.NOT_CHECKED,
        Level.OWNERSHIP: Status.NOT_CHECKED,
    }


@pytest.mark.rules("G8")
async def test_g08_checkpoint_before_resume_point_is_compared(scenario_dsns: dict[str, str], ledger: Ledger) -> None:
    first = _trust(await _publish(ledger))
    start = _trust(await publish_checkpoint_again(ledger))
    level = (await _verify(scenario_dsns, first, resume=start)).get_level(Level.CHECKPOINTS)
    assert (level.status, level.checked) == (Status.PASSED, 2)
    assert any(text.startswith("the tree of kept.note") for text in level.unchecked)
    wrong = replace(first, checkpoint=replace(first.checkpoint, head_hash=b"x" * 32))
    report = await _verify(scenario_dsns, wrong, resume=start)
    assert [finding.code for finding in report.findings] == ["CheckpointMismatch"]


@pytest.mark.rules("G8")
@pytest.mark.parametrize("gone", ["the plan", "the run"])
async def test_g08_seal_without_plan_or_run_is_detected(
    recording: Recorder, private_dsns: dict[str, str], gone: str
) -> None:
    plan = make_plan("run-sealed", creates=1, deletes=0)
    await recording.commit(plan)
    await _publish(recording.ledger)
    assert (await _verify(private_dsns)).findings == ()
    async with connection_to(private_dsns["admin"]) as admin, unguarded(admin):
        await admin.execute("delete from ledger.artifact where run_id = 'run-sealed'")
        if gone == "the plan":
            for table in ("plan_operation", "plan_coverage"):
                await admin.execute(
                    f"delete from ledger.{table} where plan_checksum = $1", bytes.fromhex(plan.checksum)
                )
            for table in ("plan_seal", "plan"):
                await admin.execute(f"delete from ledger.{table} where checksum = $1", bytes.fromhex(plan.checksum))
    report = await _verify(private_dsns)
    assert [finding.code for finding in report.findings] == ["SealedPlanMissing"]
    assert report.get_level(Level.PLANS).status is Status.FAILED


@pytest.mark.rules("G8")
@pytest.mark.parametrize("how", ["cut off", "re-chained"])
async def test_g08_checkpoint_detects_truncated_or_rehashed_log(
    scenario_dsns: dict[str, str], ledger: Ledger, how: str
) -> None:
    external = _trust(await _publish(ledger))
    async with connection_to(scenario_dsns["admin"]) as admin, unguarded(admin):
        if how == "cut off":
            await truncate_log(admin, 6)
        else:
            await admin.execute("delete from ledger.event where kind in ('plan.sealed', 'checkpoint.published')")
            await admin.execute("update ledger.event set body = replace(body, 'node-red', 'node-9')")
            await rechain(admin)

    without = await _verify(scenario_dsns)
    assert Level.CHECKPOINTS not in _get_failed_levels(without)
    if how == "re-chained":
        assert without.is_intact, "undetectable without a checkpoint"
    report = await _verify(scenario_dsns, external)
    assert Level.CHECKPOINTS in _get_failed_levels(report)
    assert report.get_level(Level.CHECKPOINTS).findings[0].code == "CheckpointBeyondHead"


@pytest.mark.rules("G8")
async def test_g08_checkpoint_detects_rewrite_of_same_length(scenario_dsns: dict[str, str], ledger: Ledger) -> None:
    published = await _publish(ledger)
    async with connection_to(scenario_dsns["admin"]) as admin, unguarded(admin):
        await admin.execute("update ledger.event set body = replace(body, 'node-red', 'node-9')")
        await rechain(admin)
    names = [finding.code for finding in (await _verify(scenario_dsns, _trust(published))).findings]
    # Once for the recorded checkpoint, once for the external one.
    assert names == ["CheckpointMismatch", "CheckpointTreeMismatch"] * 2


@pytest.mark.rules("G8")
async def test_g08_checkpoint_mismatch_is_reported_as_range(scenario_dsns: dict[str, str], ledger: Ledger) -> None:
    first = _trust(await _publish(ledger))
    second = _trust(await publish_checkpoint_again(ledger))
    async with connection_to(scenario_dsns["admin"]) as admin, unguarded(admin):
        await admin.execute(
            "update ledger.event set recorded_at = recorded_at + interval '1 second' where position = $1",
            first.position + 1,
        )
        await rechain(admin)
    alone = await _verify(scenario_dsns, second)
    assert (alone.first_break, alone.covered_to) == (Break(second.position, "CheckpointMismatch", _LEVEL), None)
    assert alone.first_break is not None
    assert alone.first_break.after == 0
    assert f"at or before event {second.position:,}" in alone.findings[-2].found
    # The matching checkpoint narrows the range, in either argument order.
    both = await _verify(scenario_dsns, second, first)
    assert both.first_break is not None
    assert (both.first_break.after, both.first_break.position) == (first.position, second.position)
    assert f"checkpoint at event {first.position:,}" in both.first_break.location
    assert f"events {first.position + 1:,} to {second.position:,}" in both.findings[-1].found
    assert both.covered_to == first.position
    assert "--against" in both.findings[-1].next_action


@pytest.mark.rules("G8")
async def test_g08_modified_or_foreign_checkpoint_is_not_trusted(scenario_dsns: dict[str, str], ledger: Ledger) -> None:
    published = await _publish(ledger)
    other_key = SigningKey("tests", Ed25519PrivateKey.generate())
    report = await _verify(scenario_dsns, _trust(published, other_key.public))
    assert [finding.code for finding in report.findings] == ["CheckpointNotSigned"]
    forged = replace(published, note=published.note.replace(f"\n{published.position}\n", "\n3\n"))
    report = await _verify(scenario_dsns, _trust(forged))
    assert "CheckpointNotSigned" in {finding.code for finding in report.findings}
    with pytest.raises(NoTrustedKeyError):
        load_trusted_checkpoint(published.note.encode(), "kept.note", [])


@pytest.mark.rules("G8")
async def test_g08_verify_resumes_from_trusted_checkpoint(scenario_dsns: dict[str, str], ledger: Ledger) -> None:
    first = _trust(await _publish(ledger))
    event = (await ledger.list_bindings())[0].head_position
    await ledger.store_detail(b"nothing")
    second = await publish_checkpoint_again(ledger)

    report = await _verify(scenario_dsns, first, _trust(second), resume=first)
    assert report.findings == ()
    assert report.events == second.event_position - first.position
    assert event < second.position
    level = report.get_level(Level.CHECKPOINTS)
    assert any("were not read again" in text for text in level.unchecked)
    assert level.checked == 2

    wrong = replace(first, checkpoint=replace(first.checkpoint, head_hash=b"x" * 32))
    names = {finding.code for finding in (await _verify(scenario_dsns, wrong, resume=wrong)).findings}
    assert names >= {"CheckpointMismatch", "ChainLink"}


async def publish_checkpoint_again(ledger: Ledger) -> PublishedCheckpoint:
    """Append one event, then publish another checkpoint."""

    row = (await ledger.list_bindings())[0]
    seal = await compute_seal(ledger, CREATED.checksum)
    await ledger.append_control(row.id, [new_event("plan.sealed", seal, url=row.url, branch=row.branch, n="again")])
    return await _publish(ledger)


@pytest.mark.rules("G8")
async def test_g08_broken_chain_is_not_signed(scenario_dsns: dict[str, str], ledger: Ledger) -> None:
    async with connection_to(scenario_dsns["admin"]) as admin, unguarded(admin):
        await admin.execute("update ledger.event set attempt = 7 where position = 4")
    with pytest.raises(CheckpointRefusedError, match="hash"):
        await _publish(ledger)
    assert await ledger.get_last_checkpoint((await ledger.list_bindings())[0].id) is None


@pytest.mark.rules("G8")
async def test_g08_wrong_seal_and_forged_note_are_detected(scenario_dsns: dict[str, str], ledger: Ledger) -> None:

    row = (await ledger.list_bindings())[0]
    seal = PlanSealed(plan_checksum=CREATED.checksum, operations_count=3, lines_root="0" * 64)
    note = Checkpoint(row.url, row.branch, 2, b"r" * 32, b"h" * 32, datetime(2026, 11, 30, tzinfo=UTC))
    body = CheckpointPublished(
        position=3, head_hash="00" * 32, tree_root="00" * 32, frontier=[], signed_at="", keys=[], note=note.sign([KEY])
    )
    # A later valid seal must not hide the wrong one, because a proof uses the first.
    await ledger.append_control(row.id, [new_event("plan.sealed", seal, url=row.url, branch=row.branch, n="first")])
    valid_seal = await compute_seal(ledger, CREATED.checksum)
    bodies = {"plan.sealed": valid_seal, "checkpoint.published": body}
    events = [new_event(kind, event_body, url=row.url, branch=row.branch, n="x") for kind, event_body in bodies.items()]
    await ledger.append_control(row.id, events)
    names = {finding.code for finding in (await _verify(scenario_dsns)).findings}
    assert names == {"StoredPlanMismatch", "CheckpointNoteMismatch", "CheckpointMismatch", "CheckpointTreeMismatch"}


async def test_concurrent_publishers_keep_log_valid(scenario_dsns: dict[str, str], ledger: Ledger) -> None:
    await _publish(ledger)
    await ledger.append_control((await ledger.list_bindings())[0].id, [])
    other = SigningKey("other", Ed25519PrivateKey.generate())
    both = await asyncio.gather(publish_checkpoint_again(ledger), _publish(ledger, other))
    assert {result.keys for result in both} <= {("tests",), ("other",)}
    assert (await _verify(scenario_dsns)).findings == ()


async def test_reader_cannot_publish(scenario_dsns: dict[str, str]) -> None:
    async with await Ledger.open(scenario_dsns["reader"], allow_unsafe_fsync=True) as reader:
        with pytest.raises(LedgerPermissionError):
            await _publish(reader)
