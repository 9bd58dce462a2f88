"""A checkpoint is published only for a log that extends the previous one (G8)."""

from __future__ import annotations

from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from consumers.checkpoints import CheckpointPolicy, CheckpointScheduler
from ledger.audit.checkpoints.checkpoint import Checkpoint
from ledger.audit.checkpoints.merkle import EMPTY_ROOT
from ledger.audit.checkpoints.note_files import publish_and_save, write_note
from ledger.audit.checkpoints.publish import PublishedCheckpoint, compute_seal, publish_checkpoint
from ledger.audit.checkpoints.published import count_uncovered_events
from ledger.audit.checkpoints.signed_note import SigningKey
from ledger.audit.checkpoints.verifier import load_trusted_checkpoint
from ledger.audit.model.errors import CannotSignError, CheckpointRefusedError
from ledger.audit.model.report import Level, Status
from ledger.audit.verification.verify import verify_binding
from ledger.core.binding import DestinationBinding
from ledger.core.exit_codes import ExitCode
from ledger.events.catalog import NewEvent, new_event
from ledger.events.chain import GENESIS
from ledger.store.ledger import Ledger
from ledger.store.records import AppendResult, BindingRow
from tests.support.ledgers.audit_scenario import CREATED
from tests.support.ledgers.recorded_runs import BINDING
from tests.support.ledgers.store import connection_to
from tests.support.ledgers.tampering import rechain, unguarded

pytestmark = pytest.mark.integration

KEY = SigningKey("tests", Ed25519PrivateKey.from_private_bytes(bytes(range(32))))
OTHER = SigningKey("other", Ed25519PrivateKey.from_private_bytes(bytes(range(1, 33))))


@pytest.fixture
async def ledger(scenario_dsns: dict[str, str]) -> AsyncIterator[Ledger]:
    async with await Ledger.open(scenario_dsns["writer"], allow_unsafe_fsync=True) as opened:
        yield opened


async def _get_row(ledger: Ledger) -> BindingRow:
    row = await ledger.get_binding(BINDING)
    assert row is not None
    return row


async def _append(ledger: Ledger, n: str) -> None:
    """Append a harmless event: a second seal of a plan."""
    row, seal = await _get_row(ledger), await compute_seal(ledger, CREATED.checksum)
    await ledger.append_control(row.id, [new_event("plan.sealed", seal, url=row.url, branch=row.branch, n=n)])


class _HookedLedger:
    """A ledger that runs a hook just before a checkpoint is recorded."""

    def __init__(self, ledger: Ledger, hook: Callable[[], Awaitable[None]]) -> None:
        self._ledger, self._hook = ledger, hook

    def __getattr__(self, name: str) -> Any:
        return getattr(self._ledger, name)

    async def append_control(self, binding_id: int, events: Sequence[NewEvent]) -> AppendResult:
        if any(event.kind == "checkpoint.published" for event in events):
            await self._hook()
        return await self._ledger.append_control(binding_id, events)


async def _count_uncovered(ledger: Ledger) -> int:
    row = await _get_row(ledger)
    return count_uncovered_events(row.head_position, await ledger.get_last_checkpoint(row.id))


@pytest.mark.rules("G8")
async def test_g08_events_appended_during_signing_are_signed_next(ledger: Ledger, tmp_path: Path) -> None:
    assert await _count_uncovered(ledger) == (await _get_row(ledger)).head_position
    busy: Any = _HookedLedger(ledger, lambda: _append(ledger, "meanwhile"))
    result = await publish_checkpoint(busy, await _get_row(ledger), [KEY])
    assert result.event_position == result.position + 2
    # The concurrent event and the checkpoint's own event.
    assert await _count_uncovered(ledger) == 2

    keeper = CheckpointScheduler(CheckpointPolicy(2, None, lambda: [KEY], tmp_path), lambda: {BINDING.normalised()})
    assert await keeper.is_due(ledger, await _get_row(ledger))
    again = await publish_checkpoint(ledger, await _get_row(ledger), [KEY])
    assert (again.new, again.position) == (True, result.event_position)
    assert await _count_uncovered(ledger) == 0
    assert not await keeper.is_due(ledger, await _get_row(ledger))
    assert not (await publish_checkpoint(ledger, await _get_row(ledger), [KEY])).new


async def _rewrite_log(dsns: dict[str, str]) -> None:
    async with connection_to(dsns["admin"]) as admin, unguarded(admin):
        await admin.execute("delete from ledger.event where kind in ('plan.sealed', 'checkpoint.published')")
        await admin.execute("update ledger.event set body = replace(body, 'node-red', 'node-9')")
        await rechain(admin)


@pytest.mark.rules("G8")
async def test_g08_rewritten_log_is_not_signed(scenario_dsns: dict[str, str], ledger: Ledger, tmp_path: Path) -> None:
    result, path = await publish_and_save(ledger, await _get_row(ledger), [KEY], tmp_path)
    saved = path.read_bytes()
    await _rewrite_log(scenario_dsns)
    with pytest.raises(CheckpointRefusedError, match=r"covered by .*\.note") as raised:
        await publish_and_save(ledger, await _get_row(ledger), [KEY], tmp_path)
    assert raised.value.exit_code is ExitCode.TAMPERED
    # Still refused once the rewritten log has grown past the signed position.
    for number in range(8):
        await _append(ledger, f"grown-{number}")
    assert (await _get_row(ledger)).head_position > result.position
    with pytest.raises(CheckpointRefusedError):
        await publish_and_save(ledger, await _get_row(ledger), [KEY], tmp_path)
    assert [file.read_bytes() for file in tmp_path.glob("*/*")] == [saved]
    assert await ledger.get_last_checkpoint((await _get_row(ledger)).id) is None


_CHANGED = {
    "another position": "jsonb_set(body::jsonb, '{position}', '3')",
    "no position": "jsonb_set(body::jsonb, '{position}', '\"x\"')",
    "another hash": "jsonb_set(body::jsonb, '{head_hash}', to_jsonb(repeat('0', 64)))",
    "another frontier": "jsonb_set(body::jsonb, '{frontier}', '[]')",
    "another note": "jsonb_set(body::jsonb, '{note}', '\"x\"')",
    "another signature": "jsonb_set(body::jsonb, '{note}',"
    " to_jsonb(left(body::jsonb->>'note', -12) || 'AAAAAAAAAA=' || chr(10)))",
}


@pytest.mark.rules("G8", "G11")
@pytest.mark.parametrize("change", _CHANGED.values(), ids=_CHANGED)
@pytest.mark.slow
async def test_g08_modified_recorded_checkpoint_blocks_signing(
    scenario_dsns: dict[str, str], ledger: Ledger, change: str
) -> None:
    await publish_checkpoint(ledger, await _get_row(ledger), [KEY])
    async with connection_to(scenario_dsns["admin"]) as admin, unguarded(admin):
        result = await admin.execute(
            f"update ledger.event set body = ({change})::text where kind = 'checkpoint.published'"
            f" and ({change})::jsonb <> body::jsonb"
        )
        assert result == "UPDATE 1"
        await rechain(admin)
    await _append(ledger, "later")
    with pytest.raises(CheckpointRefusedError):
        await publish_checkpoint(ledger, await _get_row(ledger), [KEY])


@pytest.mark.rules("G8")
async def test_g08_checkpoint_of_unknown_key_is_ignored(scenario_dsns: dict[str, str], ledger: Ledger) -> None:
    await publish_checkpoint(ledger, await _get_row(ledger), [OTHER])
    assert not (await publish_checkpoint(ledger, await _get_row(ledger), [KEY], known=[OTHER.public])).new
    own = await publish_checkpoint(ledger, await _get_row(ledger), [KEY])
    assert own.new
    # Verification restarts at our own checkpoint, not at the newer foreign one.
    await publish_checkpoint(ledger, await _get_row(ledger), [OTHER])
    async with connection_to(scenario_dsns["admin"]) as admin, unguarded(admin):
        await admin.execute(
            "update ledger.event set recorded_at = recorded_at + interval '1 second' where position = $1",
            own.event_position,
        )
    await _append(ledger, "later")
    with pytest.raises(CheckpointRefusedError, match="hash"):
        await publish_checkpoint(ledger, await _get_row(ledger), [KEY])


@pytest.mark.rules("G8")
async def test_g08_conflicting_note_does_not_overwrite_file(ledger: Ledger, tmp_path: Path) -> None:
    result, path = await publish_and_save(ledger, await _get_row(ledger), [KEY], tmp_path)
    saved = path.read_bytes()
    row = await _get_row(ledger)
    forged = Checkpoint(row.url, row.branch, result.position, b"r" * 32, b"h" * 32, datetime.now(UTC)).sign([KEY])
    with pytest.raises(CheckpointRefusedError, match="conflicts with the one just signed") as raised:
        write_note(tmp_path, replace(result, note=forged))
    assert raised.value.exit_code is ExitCode.TAMPERED
    assert [file.read_bytes() for file in tmp_path.glob("*/*")] == [saved]


async def test_two_notes_of_one_head_are_both_kept(ledger: Ledger, tmp_path: Path) -> None:
    result, path = await publish_and_save(ledger, await _get_row(ledger), [KEY], tmp_path)
    checkpoint = load_trusted_checkpoint(result.note.encode(), "kept", [KEY.public]).checkpoint
    later = replace(result, note=replace(checkpoint, signed_at=datetime.now(UTC)).sign([KEY, OTHER]))
    other = write_note(tmp_path, later)
    assert other != path
    assert write_note(tmp_path, result) == path
    assert write_note(tmp_path, later) == other
    assert sorted(tmp_path.glob("*/*")) == sorted([path, other])
    assert not (await publish_and_save(ledger, await _get_row(ledger), [KEY], tmp_path))[0].new


@pytest.mark.rules("G8")
@pytest.mark.parametrize("text", ["", "no note\n", None], ids=["empty", "text", "another position"])
async def test_g08_modified_note_file_blocks_signing(ledger: Ledger, tmp_path: Path, text: str | None) -> None:
    result, path = await publish_and_save(ledger, await _get_row(ledger), [KEY], tmp_path)
    path.write_text(result.note.replace(f"\n{result.position}\n", "\n3\n") if text is None else text, encoding="utf-8")
    await _append(ledger, "later")
    with pytest.raises(CheckpointRefusedError, match="restore it from another copy"):
        await publish_and_save(ledger, await _get_row(ledger), [KEY], tmp_path)


async def _register_empty_binding(ledger: Ledger) -> BindingRow:
    binding = DestinationBinding(url="http://empty.example", branch="main")
    await ledger.register_binding(binding)
    row = await ledger.get_binding(binding)
    assert row is not None
    assert row.head_position == 0
    return row


@pytest.mark.rules("G8")
async def test_g08_empty_log_is_not_signed_but_verifies(ledger: Ledger, tmp_path: Path) -> None:
    row = await _register_empty_binding(ledger)
    with pytest.raises(CannotSignError, match="is empty"):
        await publish_and_save(ledger, row, [KEY], tmp_path)
    empty = Checkpoint(row.url, row.branch, 0, EMPTY_ROOT, GENESIS, datetime.now(UTC))
    saved = load_trusted_checkpoint(empty.sign([KEY]).encode(), "empty.note", [KEY.public])
    for start in (None, saved):
        report = await verify_binding(ledger, row.binding, checkpoints=[saved], resume_from=start)
        assert report.findings == ()
        assert report.get_level(Level.CHECKPOINTS).status is Status.PASSED
    wrong_note = replace(empty, head_hash=b"h" * 32).sign([KEY])
    report = await verify_binding(
        ledger, row.binding, checkpoints=[load_trusted_checkpoint(wrong_note.encode(), "false.note", [KEY.public])]
    )
    assert [finding.code for finding in report.findings] == ["CheckpointMismatch"]


def _published(row: BindingRow, note: str, position: int) -> PublishedCheckpoint:
    return PublishedCheckpoint(row.url, row.branch, position, position + 1, note, ("tests",), 0, new=True)


async def test_signing_continues_after_empty_checkpoint(ledger: Ledger, tmp_path: Path) -> None:
    row = await _get_row(ledger)
    note = Checkpoint(row.url, row.branch, 0, EMPTY_ROOT, GENESIS, datetime.now(UTC)).sign([KEY])
    write_note(tmp_path, _published(row, note, 0))
    assert (await publish_and_save(ledger, row, [KEY], tmp_path))[0].new
