"""Batching of commit messages and caching of binding ids."""

from __future__ import annotations

import asyncio
import uuid
from collections.abc import Sequence
from dataclasses import asdict, replace
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import pytest
from aiokafka import TopicPartition
from structlog.testing import capture_logs

from consumers.intake.consumer import Heartbeat, Intake
from consumers.intake.handler import MessageHandler, ReceivedMessage
from consumers.intake.settings import IntakeSettings
from ledger.core.binding import DestinationBinding
from ledger.events.commit import PlanCommit
from ledger.kafka.commit_message import encode_commit
from ledger.store.errors import CommandRefusedError, LedgerUnavailableError, StoreError
from ledger.store.records import MessageLocation, Receipt
from tests.support.ledgers.store import BINDING, make_commit


class _Inbox:
    """A fake ledger that can be re-created with different binding ids."""

    def __init__(self) -> None:
        self.id = 1
        self.registered = 0
        self.taken: list[str] = []
        self.together: list[int] = []
        self.refused: list[int] = []
        self.conflicts: set[str] = set()

    async def register_binding(self, binding: DestinationBinding) -> int:
        self.registered += 1
        return self.id

    async def get_binding(self, binding: DestinationBinding) -> None:
        return None

    async def submit_commit(self, binding_id: int, commit: PlanCommit) -> Receipt:
        if commit.run_id in self.conflicts:
            raise CommandRefusedError("Simulated failure.", checked="x", expected="x", found="x", next_action="x")
        if binding_id != self.id:
            raise StoreError("Simulated failure.", checked="id", expected="known", found="not", next_action="register")
        self.taken.append(commit.run_id)
        return Receipt(command_id=uuid.uuid4(), inbox_id=len(self.taken), first=True, position=1)

    async def submit_commits(self, binding_id: int, commits: Sequence[PlanCommit]) -> list[Receipt]:
        self.together.append(len(commits))
        if any(commit.run_id in self.conflicts for commit in commits):
            raise CommandRefusedError("Simulated failure.", checked="x", expected="x", found="x", next_action="x")
        return [await self.submit_commit(binding_id, commit) for commit in commits]

    async def refuse_message(self, place: MessageLocation, **_: Any) -> bool:
        self.refused.append(place.offset)
        return True


def _messages(count: int) -> Sequence[ReceivedMessage]:
    messages = [encode_commit(make_commit(f"run-{number}", f"{number:064x}")) for number in range(count)]
    return [
        ReceivedMessage(MessageLocation("commits", 0, n), m.key, m.value, tuple(m.headers))
        for n, m in enumerate(messages)
    ]


@pytest.mark.rules("G7", "G10")
async def test_g10_binding_id_is_refreshed_after_ledger_is_recreated() -> None:
    inbox = _Inbox()
    handler = MessageHandler(inbox, [BINDING])
    first, second, third, fourth = _messages(4)
    await handler.handle(first)
    await handler.handle(second)
    assert inbox.registered == 1
    inbox.id = 2
    await handler.handle(third)
    await handler.handle(fourth)
    assert (inbox.registered, inbox.taken) == (2, ["run-0", "run-1", "run-2", "run-3"])


@pytest.mark.rules("G7", "G10")
async def test_g10_batch_is_submitted_in_one_ordered_call() -> None:
    inbox = _Inbox()
    receipts = await MessageHandler(inbox, [BINDING]).handle_batch(_messages(5))
    assert (inbox.together, inbox.taken) == ([5], [f"run-{number}" for number in range(5)])
    assert [receipt.inbox_id for receipt in receipts if receipt is not None] == [1, 2, 3, 4, 5]


@pytest.mark.rules("G10")
@pytest.mark.parametrize("how", ["poison", "conflict", "made anew"])
async def test_g10_batch_with_invalid_message_is_split(how: str) -> None:
    inbox, messages = _Inbox(), list(_messages(4))
    handler = MessageHandler(inbox, [BINDING])
    await handler.handle(messages.pop(0))
    if how == "poison":
        messages[1] = replace(messages[1], value=b"\xff no commit")
    elif how == "conflict":
        inbox.conflicts.add("run-2")
    else:
        inbox.id = 2
    receipts = await handler.handle_batch(messages)
    refused = [] if how == "made anew" else [2]
    assert (inbox.refused, [receipt is None for receipt in receipts]) == (refused, [False, bool(refused), False])
    assert inbox.taken == ["run-0", "run-1", *([] if refused else ["run-2"]), "run-3"]


@pytest.mark.rules("G10")
async def test_g10_unavailable_ledger_refuses_no_message() -> None:
    inbox = _Inbox()

    async def away(binding_id: int, commits: Sequence[PlanCommit]) -> list[Receipt]:
        raise LedgerUnavailableError("Simulated failure.", checked="x", expected="x", found="x", next_action="x")

    inbox.submit_commits = away  # type: ignore[method-assign]
    with pytest.raises(LedgerUnavailableError):
        await MessageHandler(inbox, [BINDING]).handle_batch(_messages(2))
    assert (inbox.taken, inbox.refused) == ([], [])


@pytest.mark.rules("G10")
async def test_g10_slow_split_batch_sends_heartbeats() -> None:
    """Each call is within the limit, but their sum is not."""
    inbox, now, silent = _Inbox(), 0.0, []
    inbox.conflicts.add("run-0")  # Forces the batch to be split.
    submit = inbox.submit_commit

    async def slowly(binding_id: int, commit: PlanCommit) -> Receipt:
        nonlocal now
        now += 20.0
        silent.append(intake.seconds_since_poll)
        return await submit(binding_id, commit)

    inbox.submit_commit = slowly  # type: ignore[method-assign]
    handler = MessageHandler(inbox, [BINDING])

    async def together(messages: Sequence[ReceivedMessage], alive: Heartbeat) -> None:
        await handler.handle_batch(messages, heartbeat=alive)

    intake = Intake(IntakeSettings(brokers="localhost:1"), together, clock=lambda: now)
    records: list[Any] = [SimpleNamespace(**asdict(message), **asdict(message.place)) for message in _messages(6)]
    await intake._process_records(AsyncMock(), TopicPartition("commits", 0), records, 0, asyncio.Event())
    assert silent == [20.0] * 6


@pytest.mark.rules("G10")
@pytest.mark.parametrize(
    ("raised", "level", "expected"),
    [
        (
            CommandRefusedError("Simulated failure.", checked="x", expected="x", found="x", next_action="x"),
            "info",
            "was refused",
        ),
        (TypeError("a column too few"), "error", "internal error"),
    ],
)
async def test_g10_split_reason_is_logged(raised: Exception, level: str, expected: str) -> None:
    inbox = _Inbox()

    async def fails(binding_id: int, commits: Sequence[PlanCommit]) -> list[Receipt]:
        raise raised

    inbox.submit_commits = fails  # type: ignore[method-assign]
    with capture_logs() as logs:
        assert None not in await MessageHandler(inbox, [BINDING]).handle_batch(_messages(3))
    (line,) = logs
    assert (line["log_level"], line["place"]) == (level, "commits/0/0")
    assert expected in line["event"]
    assert bool(line.get("exc_info")) is (level == "error")


@pytest.mark.rules("G10")
async def test_g10_batch_with_two_destinations_is_split() -> None:
    inbox = _Inbox()
    other = BINDING.model_copy(update={"branch": "other"})
    message = encode_commit(make_commit("run-9", "9" * 64, binding=other))
    foreign = ReceivedMessage(MessageLocation("commits", 0, 9), message.key, message.value, tuple(message.headers))
    with capture_logs() as logs:
        await MessageHandler(inbox, [BINDING, other]).handle_batch([*_messages(2), foreign])
    assert (inbox.together, inbox.taken) == ([], ["run-0", "run-1", "run-9"])
    assert ["mixed or undeclared destinations" in line["event"] for line in logs] == [True]
