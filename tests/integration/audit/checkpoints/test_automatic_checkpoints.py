"""Automatic checkpoints of the service."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from pathlib import Path

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

from consumers.checkpoints import CheckpointPolicy, CheckpointScheduler
from ledger.audit.checkpoints.signed_note import SigningKey
from ledger.audit.checkpoints.verifier import load_trusted_checkpoint
from ledger.audit.model.errors import CannotSignError
from ledger.audit.verification.verify import verify_binding
from ledger.store.ledger import Ledger
from ledger.store.records import BindingRow
from tests.support.ledgers.recorded_runs import BINDING, make_commit, make_plan
from tests.support.waiting import until, until_true

pytestmark = pytest.mark.integration

KEY = SigningKey("tests", Ed25519PrivateKey.from_private_bytes(bytes(range(32))))


@pytest.fixture
async def ledger(scenario_dsns: dict[str, str]) -> AsyncIterator[Ledger]:
    async with await Ledger.open(scenario_dsns["writer"], allow_unsafe_fsync=True) as opened:
        yield opened


def _make_publisher(
    folder: Path, *, events: int | None = None, seconds: float | None = None, keys: Sequence[SigningKey] = (KEY,)
) -> CheckpointScheduler:
    policy = CheckpointPolicy(events, seconds, lambda: keys, folder, poll_interval=0.01)
    return CheckpointScheduler(policy, lambda: {BINDING.normalised()})


async def _get_row(ledger: Ledger) -> BindingRow:
    row = await ledger.get_binding(BINDING)
    assert row is not None
    return row


async def _wait_for_notes(keeper: CheckpointScheduler, ledger: Ledger, folder: Path, count: int) -> list[Path]:
    """Run the publisher until ``folder`` has ``count`` notes."""
    stop = asyncio.Event()
    task = asyncio.create_task(keeper.run_until(ledger, stop))
    await until(lambda: len(list(folder.glob("*/*.note"))) >= count or task.done())
    stop.set()
    await task
    return sorted(folder.glob("*/*.note"))


@pytest.mark.rules("G8")
async def test_g08_service_signs_its_bindings(scenario_dsns: dict[str, str], ledger: Ledger, tmp_path: Path) -> None:
    (note,) = await _wait_for_notes(_make_publisher(tmp_path, events=1), ledger, tmp_path, 1)
    external = load_trusted_checkpoint(note.read_bytes(), note.name, [KEY.public])
    async with await Ledger.open(scenario_dsns["reader"], allow_unsafe_fsync=True) as reader:
        report = await verify_binding(reader, BINDING, checkpoints=[external])
    report.require_intact()
    last = await ledger.get_last_checkpoint((await _get_row(ledger)).id)
    assert last is not None
    assert external.position < last.position == report.head_position


async def test_checkpoint_is_due_by_count_or_age_of_new_events(ledger: Ledger, tmp_path: Path) -> None:
    row = await _get_row(ledger)
    assert await _make_publisher(tmp_path, events=row.head_position).is_due(ledger, row)
    assert not await _make_publisher(tmp_path, events=row.head_position + 1).is_due(ledger, row)
    assert await _make_publisher(tmp_path, seconds=1e-6).is_due(ledger, row)
    assert not await _make_publisher(tmp_path, seconds=1e6).is_due(ledger, row)
    await _wait_for_notes(_make_publisher(tmp_path, events=1), ledger, tmp_path, 1)
    signed = await _get_row(ledger)
    assert not await _make_publisher(tmp_path, events=1).is_due(ledger, signed)
    assert not await _make_publisher(tmp_path, seconds=1e-6).is_due(ledger, signed)
    await ledger.submit_commit(signed.id, make_commit(make_plan("run-of-later")))
    later = await _get_row(ledger)
    since = later.head_position - signed.head_position
    assert await _make_publisher(tmp_path, events=since).is_due(ledger, later)
    assert not await _make_publisher(tmp_path, events=since + 1).is_due(ledger, later)


async def test_service_skips_bindings_of_other_writers(ledger: Ledger, tmp_path: Path) -> None:
    calls = 0

    def no_bindings() -> set[object]:
        nonlocal calls
        calls += 1
        return set()

    keeper = _make_publisher(tmp_path, events=1)
    keeper.held = no_bindings  # type: ignore[assignment] # an empty set of anything
    stop = asyncio.Event()
    task = asyncio.create_task(keeper.run_until(ledger, stop))
    await until(lambda: calls > 2)
    stop.set()
    await task
    assert await ledger.get_last_checkpoint((await _get_row(ledger)).id) is None


async def test_signing_error_is_reported_until_resolved(ledger: Ledger, tmp_path: Path) -> None:
    keys: list[SigningKey] = []

    def signing() -> list[SigningKey]:
        if not keys:
            raise CannotSignError(
                "There is no key.", checked="the keys", expected="one", found="none", next_action="make one"
            )
        return keys

    policy = CheckpointPolicy(1, None, signing, tmp_path, poll_interval=0.01)
    keeper = CheckpointScheduler(policy, lambda: {BINDING.normalised()})
    stop = asyncio.Event()
    task = asyncio.create_task(keeper.run_until(ledger, stop))
    await until(lambda: keeper.problem != "")
    assert keeper.problem.startswith("CannotSignError")
    keys.append(KEY)

    async def published() -> bool:
        return keeper.problem == "" and bool(list(tmp_path.glob("*/*.note")))

    await until_true(published)
    stop.set()
    await task
