"""Waiting for a run, and the commands that are suggested afterwards."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from typing import Any

import pytest

from consumers.freshness.errors import STALE_CODES
from consumers.writer import errors as writer_errors
from consumers.writer.errors import DispatchRefusedError, LeaseLostError
from ledger.app import apply
from ledger.cli.progress import TerminalReporter
from ledger.cli.runs import OVERRIDE_OPTIONS, show_result, suggest_commands
from ledger.core.errors import ApplyLedgerError, Finding
from ledger.infrahub.errors import DestinationReadError
from ledger.plan.errors import DeletesNotAllowedError
from ledger.store.errors import FencedError, LeaseHeldError, LedgerPermissionError
from tests.support.ledgers.run_documents import make_run


@dataclass
class _Command:
    run_id: str
    kind: str = "commit"


@dataclass
class _Event:
    position: int
    operation_id: str | None


@dataclass
class _Ledger:
    """The ledger methods that ``RunWaiter`` uses."""

    commands: list[_Command]
    log: list[_Event] = field(default_factory=list)
    read: list[int] = field(default_factory=list)

    async def list_open_commands(self, binding_id: int) -> list[_Command]:
        return self.commands

    async def iter_events(self, binding_id: int, *, after: int, run_id: str) -> AsyncIterator[_Event]:
        for event in self.log:
            if event.position > after:
                self.read.append(event.position)
                yield event


@dataclass
class _Writer:
    """Raises the given errors in order, then succeeds."""

    failures: list[ApplyLedgerError]
    drained: int = 0

    async def drain(self, run_id: str, **signals: object) -> None:
        self.drained += 1
        if self.failures:
            raise self.failures.pop(0)


def _make_error(kind: type[ApplyLedgerError]) -> ApplyLedgerError:
    return kind("The lease is lost.", checked="the lease", expected="held", found="lost", next_action="wait")


async def _wait(monkeypatch: pytest.MonkeyPatch, writer: _Writer, commands: list[_Command]) -> None:
    monkeypatch.setattr(apply, "POLL_INTERVAL", 0.0)
    ledger: Any = _Ledger(commands)
    client: Any = writer
    waiter = apply.RunWaiter(ledger, TerminalReporter(), 1, "run-1", lambda *_: None)
    await waiter.wait(client, actor="ada", stop=asyncio.Event(), detach=asyncio.Event())


@pytest.mark.rules("G2")
@pytest.mark.parametrize("lost", [LeaseHeldError, FencedError, LeaseLostError, DispatchRefusedError])
async def test_g02_wait_continues_after_losing_lease(
    monkeypatch: pytest.MonkeyPatch, lost: type[ApplyLedgerError]
) -> None:
    writer = _Writer([_make_error(lost), _make_error(LeaseHeldError)])
    await _wait(monkeypatch, writer, [_Command("run-1")])
    assert writer.drained == 3


async def test_permanent_error_ends_wait(monkeypatch: pytest.MonkeyPatch) -> None:
    writer = _Writer([_make_error(LedgerPermissionError)])
    with pytest.raises(LedgerPermissionError):
        await _wait(monkeypatch, writer, [_Command("run-1")])


@pytest.mark.parametrize("commands", [[], [_Command("run-2")], [_Command("run-1", "stop")]])
async def test_wait_ends_without_open_command(monkeypatch: pytest.MonkeyPatch, commands: list[_Command]) -> None:
    writer = _Writer([_make_error(LeaseHeldError)])
    await _wait(monkeypatch, writer, commands)
    assert writer.drained == 1


async def test_following_counts_each_operation_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(apply, "POLL_INTERVAL", 0.0)
    ledger = _Ledger([_Command("run-1")], [_Event(1, None), _Event(2, "a")])
    later = {1: [_Event(3, "a"), _Event(4, "b")], 2: []}
    counts: list[int] = []
    phases: set[str] = set()
    writer = _Writer([_make_error(LeaseHeldError) for _ in range(3)])

    def report(phase: str, done: int, total: int | None) -> None:
        counts.append(done)
        phases.add(phase)
        ledger.log += later.get(len(counts), [])

    client: Any = writer
    source: Any = ledger
    waiter = apply.RunWaiter(source, TerminalReporter(), 1, "run-1", report)
    await waiter.wait(client, actor="ada", stop=asyncio.Event(), detach=asyncio.Event())
    assert counts == [1, 2, 2]
    assert phases == {"following"}
    assert ledger.read == [1, 2, 3, 4]


async def test_lease_holder_is_reported_once(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    error = LeaseHeldError("Another writer holds the lease.", next_action="wait")
    error.facts = {"host": "there", "since": "2026-11-29T18:00:00+00:00"}
    held: list[ApplyLedgerError] = [error]
    await _wait(monkeypatch, _Writer(held), [_Command("run-1")])
    (notice,) = [line for line in capsys.readouterr().err.splitlines() if line.startswith("The writer on")]
    assert "there (running since 2026-11-29T18:00:00" in notice
    assert "takes over in 3 s" in notice


@pytest.mark.rules("G11")
@pytest.mark.parametrize(
    ("state", "resumable", "plannable"),
    [("failed", True, True), ("refused", True, True), ("stopped", True, False), ("applied", False, False)],
)
def test_g11_suggestions_depend_on_state(
    capsys: pytest.CaptureFixture[str], state: str, resumable: bool, plannable: bool
) -> None:
    result = make_run(state=state)
    show_result(result, "tags/r", table=False)
    stderr = capsys.readouterr().err
    assert ("apply-ledger resume tags/r --reason" in stderr) == resumable
    assert ("apply-ledger plan --config-file FILE" in stderr) == plannable


@pytest.mark.rules("G11")
@pytest.mark.parametrize(
    ("name", "advice", "expected"),
    [
        ("StalePlanError", "…", ["fresh", "resume tags/r --reason TEXT --allow-stale"]),
        ("FieldChangedError", "…", ["fresh", "resume tags/r --reason TEXT --freshness none"]),
        ("OwnershipConflictError", "…", ["fresh"]),
        ("DestinationBindingMismatchError", "…", ["fresh", "resume tags/r --reason TEXT --allow-destination-change"]),
        ("DestinationReadError", "give a valid token", ["resume tags/r --reason TEXT", "fresh"]),
        ("ArtifactLocationError", "make a fresh plan", ["fresh", "resume tags/r --reason TEXT"]),
    ],
)
def test_g11_refused_run_suggests_override_option(name: str, advice: str, expected: list[str]) -> None:
    assert issubclass(getattr(writer_errors, name, DestinationReadError), ApplyLedgerError)
    finding = Finding(
        code=name, message="It failed.", checked="it", expected="one", found="another", next_action=advice
    )
    result = make_run(state="refused", findings=[finding])
    suggested = [
        command.split("   ")[0].removeprefix("apply-ledger ") for command in suggest_commands(result, "tags/r", "fresh")
    ]
    assert suggested == expected
    assert OVERRIDE_OPTIONS.keys() <= vars(writer_errors).keys() | STALE_CODES | {DeletesNotAllowedError.__name__}


def test_queued_run_suggests_worker_unless_served() -> None:
    waits = {"open_commands": [{"kind": "resume", "by": "ana", "reason": "", "received_at": "2026-11-30T03:00:00"}]}
    for state, changes in (("open", {}), ("stopped", waits), ("interrupted", waits)):
        alone = make_run(state=state, **changes)
        assert [line.split()[1] for line in suggest_commands(alone, "tags/r", "fresh")] == ["work", "apply"]
        served = make_run(state=state, served=True, **changes)
        assert suggest_commands(served, "tags/r", "fresh") == ["apply-ledger runs show tags/r"]
    applied = make_run(state="applied", **waits)
    assert [line.split()[1] for line in suggest_commands(applied, "tags/r", "fresh")] == ["replay"]


def test_wait_notice_repeats_only_for_later_deadline() -> None:
    now = 100.0
    waits = apply.WaitNoticeFilter(lambda: now)
    results = []
    for passed, seconds in ((0, 30.0), (1, 29.0), (1, 28.0), (20, 30.0), (1, 29.0), (40, 0.0), (1, 2.0)):
        now += passed
        results.append(waits.is_new(seconds))
    assert results == [True, False, False, True, False, False, True]
