"""Verify detects a removed event even if the chain was recomputed, because the remaining events are inconsistent."""

from __future__ import annotations

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from ledger.audit.checkpoints.publish import publish_checkpoint
from ledger.audit.checkpoints.signed_note import SigningKey
from ledger.audit.model.report import Level
from tests.support.ledgers.audit_reports import get_failed_levels, run_verify
from tests.support.ledgers.recorded_runs import Recorder, make_commit, make_plan
from tests.support.ledgers.store import connection_to
from tests.support.ledgers.tampering import rechain, unguarded

pytestmark = pytest.mark.integration

KEY = SigningKey("tests", Ed25519PrivateKey.from_private_bytes(bytes(range(32))))


async def _edit_and_verify(dsns: dict[str, str], *statements: str) -> list[str]:
    """Run statements, recompute the chain, and return the resulting ``EventOutOfPlace`` findings."""
    async with connection_to(dsns["admin"]) as admin, unguarded(admin):
        for statement in statements:
            assert not (await admin.execute(statement)).endswith(" 0")
        await rechain(admin)
    report = await run_verify(dsns)
    assert get_failed_levels(report).isdisjoint({Level.POSITIONS, Level.CHAIN}), "the chain is intact"
    findings = [finding for finding in report.get_level(Level.CATALOGUE).findings if finding.code == "EventOutOfPlace"]
    return [f"{finding.checked}: expected {finding.expected}, found {finding.found}" for finding in findings]


_REMOVALS = {
    "the end of a run before it was resumed": (
        "delete from ledger.event where kind = 'run.interrupted' and run_id = 'run-update'",
        "the state of run run-update: expected ended, found still running",
    ),
    "an unknown outcome": (
        "delete from ledger.event where kind = 'operation.unknown' and run_id = 'run-update'",
        "of run run-update: expected attempt 1, found attempt 2",
    ),
    "the start of a run": (
        "delete from ledger.event where kind = 'run.started' and run_id = 'run-create'",
        "the state of run run-create: expected running, found not started",
    ),
    "the resumption": (
        "delete from ledger.event where kind = 'run.resumed'",
        "the state of run run-update: expected running, found already ended",
    ),
    "the commit": (
        "delete from ledger.event where kind = 'plan.committed' and run_id = 'run-doubt'",
        "the commit of run run-doubt: expected one before it, found none",
    ),
    "the claim of the writer": (
        "delete from ledger.event where kind = 'writer.opened'",
        "the epoch of its writer: expected 0, found 1",
    ),
}


@pytest.mark.rules("G8", "G3")
@pytest.mark.parametrize(("statement", "expected"), _REMOVALS.values(), ids=_REMOVALS)
async def test_g08_removed_event_contradicts_later_events(
    scenario_dsns: dict[str, str], statement: str, expected: str
) -> None:
    assert any(text.endswith(expected) for text in await _edit_and_verify(scenario_dsns, statement))


@pytest.mark.rules("G8")
async def test_g08_verify_rejects_plan_position_after_commit(recording: Recorder, private_dsns: dict[str, str]) -> None:
    head = (await recording.ledger.list_bindings())[0].head_position
    commit = make_commit(make_plan("run-later", creates=1)).model_copy(update={"ledger_position": head})
    await recording.ledger.submit_commit(recording.binding_id, commit)
    assert (await run_verify(private_dsns)).is_intact
    findings = await _edit_and_verify(private_dsns, "delete from ledger.event where position = 5")
    assert f"event {head}, plan.committed: the end of the log when the plan was made: " in findings[-1]
    assert findings[-1].endswith(f"expected a position before {head}, found {head}")


@pytest.mark.rules("G8", "G2")
async def test_g08_shifted_epochs_are_detected(scenario_dsns: dict[str, str]) -> None:
    findings = await _edit_and_verify(
        scenario_dsns,
        "update ledger.event set writer_epoch = writer_epoch + 1 where writer_epoch is not null",
        "update ledger.binding set writer_epoch = writer_epoch + 1",
    )
    assert "the epoch in its body: expected 2, found 1" in findings[0]
    assert "the epoch that was claimed: expected 1, found 2" in findings[1]


@pytest.mark.rules("G8")
async def test_g08_checkpoint_of_later_position_is_detected(private_dsns: dict[str, str], recording: Recorder) -> None:
    row = (await recording.ledger.list_bindings())[0]
    await publish_checkpoint(recording.ledger, row, (KEY,))
    assert (await run_verify(private_dsns)).is_intact
    findings = await _edit_and_verify(private_dsns, "delete from ledger.event where position = 3")
    assert any("checkpoint.published: the event that was signed" in text for text in findings)
