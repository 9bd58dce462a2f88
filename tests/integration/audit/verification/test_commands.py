"""The ``commands`` level of verify detects edits to the inbox (G8)."""

from __future__ import annotations

from collections.abc import AsyncIterator

import pytest

from ledger.audit.model.report import Level, LevelReport
from ledger.audit.verification.inbox import check_commands
from ledger.audit.verification.verify import verify_binding
from ledger.store.inbox import AuditedCommand
from ledger.store.ledger import Ledger
from tests.support.ledgers.audit_reports import edit, get_failed_levels, run_verify
from tests.support.ledgers.inbox_scenario import WAITS
from tests.support.ledgers.recorded_runs import BINDING, make_plan, recorder
from tests.support.ledgers.store import connection_to

pytestmark = pytest.mark.integration

NEW = make_plan("inbox-later", creates=1, deletes=0)


@pytest.mark.rules("G8")
async def test_g08_untouched_inbox_verifies(inbox_dsns: dict[str, str]) -> None:
    report = await run_verify(inbox_dsns)
    assert report.findings == ()
    assert report.get_level(Level.COMMANDS).checked == 7


_STATE = "update ledger.inbox set state = '{state}', closed_at = {closed} where run_id = '{run}' and kind = '{kind}'"


def _build_state_update(run: str, kind: str, state: str) -> str:
    closed = "null" if state == "open" else "clock_timestamp()"
    return _STATE.format(run=run, kind=kind, state=state, closed=closed)


_STATES = {
    "pending, closed": _build_state_update("inbox-waits", "commit", "done"),
    "pending, refused": _build_state_update("inbox-waits", "commit", "refused"),
    "refused, opened": _build_state_update("inbox-refused", "commit", "open"),
    "refused, done": _build_state_update("inbox-refused", "commit", "done"),
    "applied, opened": _build_state_update("inbox-refused", "resume", "open"),
    "applied, refused": _build_state_update("inbox-refused", "resume", "refused"),
    "stopped, opened": _build_state_update("inbox-stopped", "commit", "open"),
    "crashed, closed": _build_state_update("inbox-stopped", "resume", "done"),
    "crashed with on_crash=stop, opened": _build_state_update("inbox-dead", "commit", "open"),
    "a stop, refused": _build_state_update("inbox-stopped", "stop", "refused"),
}


@pytest.mark.rules("G8")
@pytest.mark.parametrize("statement", _STATES.values(), ids=_STATES)
async def test_g08_changed_command_state_is_detected(inbox_dsns: dict[str, str], statement: str) -> None:
    await edit(inbox_dsns, statement)
    assert get_failed_levels(await run_verify(inbox_dsns)) == {Level.COMMANDS}


_RESUME = "where run_id = 'inbox-stopped' and kind = 'resume'"
_EDITS = {
    "actor": f"update ledger.inbox set body = replace(body, 'eve', 'ada') {_RESUME}",
    "reason": f"update ledger.inbox set body = replace(body, 'safe', 'late') {_RESUME}",
    "policy": "update ledger.inbox set body ="
    f" replace(body, '\"allow_stale\":false', '\"allow_stale\":true') {_RESUME}",
    "actor after a refusal": "update ledger.inbox set body = replace(body, 'eve', 'ada')"
    " where run_id = 'inbox-refused' and kind = 'resume'",
    "empty body": f"update ledger.inbox set body = '{{}}' {_RESUME}",
    "a resume after a refusal removed": "with gone as (delete from ledger.inbox"
    " where run_id = 'inbox-refused' and kind = 'resume' returning inbox_id)"
    " update ledger.inbox set state = 'done' where run_id = 'inbox-refused' and kind = 'commit'",
    "a resume removed": f"delete from ledger.inbox {_RESUME}",
    "a stop removed": "delete from ledger.inbox where kind = 'stop'",
    "renumbered": "update ledger.inbox set inbox_id = inbox_id + 100 where run_id = 'inbox-waits'",
    "moved before its commit": f"update ledger.inbox set position = 1 {_RESUME}",
    "inserted": "insert into ledger.inbox (binding_id, inbox_id, command_id, kind, run_id, body, position)"
    " select binding_id, inbox_id + 1, gen_random_uuid(), 'resume', 'made-up', body, position from ledger.inbox"
    " order by inbox_id desc limit 1",
    "a commit inserted": "insert into ledger.inbox (binding_id, inbox_id, command_id, kind, run_id, body, position,"
    " commit_id, plan_checksum, artifact_digest, source) select binding_id, inbox_id + 1, gen_random_uuid(), kind,"
    " 'made-up', body, position, gen_random_uuid(), plan_checksum, artifact_digest, source from ledger.inbox"
    " order by inbox_id desc limit 1",
}


@pytest.mark.rules("G8")
@pytest.mark.parametrize("statement", _EDITS.values(), ids=_EDITS)
async def test_g08_edited_added_or_removed_command_is_detected(inbox_dsns: dict[str, str], statement: str) -> None:
    await edit(inbox_dsns, statement)
    assert get_failed_levels(await run_verify(inbox_dsns)) == {Level.COMMANDS}


@pytest.mark.rules("G8")
async def test_g08_removed_pending_commit_is_detected(inbox_dsns: dict[str, str]) -> None:
    await edit(inbox_dsns, f"delete from ledger.inbox where run_id = '{WAITS.run_id}'")
    commands = (await run_verify(inbox_dsns)).get_level(Level.COMMANDS)
    assert [finding.code for finding in commands.findings] == ["CommandMissing"]


@pytest.mark.rules("G8", "G2")
@pytest.mark.parametrize("epoch", ["writer_epoch - 1", "writer_epoch + 1"])
async def test_g08_unclaimed_epoch_is_detected(inbox_dsns: dict[str, str], epoch: str) -> None:
    await edit(inbox_dsns, f"update ledger.binding set writer_epoch = {epoch}")
    assert get_failed_levels(await run_verify(inbox_dsns)) == {Level.HEAD}


@pytest.mark.rules("G8")
async def test_concurrent_writer_causes_no_findings(
    inbox_dsns: dict[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    # The head is read first and the inbox last, so a command can be closed by an event after that head.
    async with await Ledger.open(inbox_dsns["writer"], allow_unsafe_fsync=True) as ledger:
        row = (await ledger.list_bindings())[0]

        async def write_then_check(commands: AsyncIterator[AuditedCommand], report: LevelReport) -> None:
            async with connection_to(inbox_dsns["admin"]) as admin:
                await admin.execute("update ledger.binding set lease_expires_at = clock_timestamp()")
            async with recorder(inbox_dsns) as recording:
                await recording.commit(NEW)
                await recording.started(WAITS)
                for ordinal in range(len(WAITS.operations)):
                    await recording.outcome(WAITS, ordinal, "applied")
                await recording.ended(WAITS, "run.applied")
            await check_commands(commands, report)

        monkeypatch.setattr("ledger.audit.verification.verify.check_commands", write_then_check)
        report = await verify_binding(ledger, BINDING)
    assert report.findings == ()
    assert (report.head_position, report.get_level(Level.COMMANDS).checked) == (row.head_position, 8)
