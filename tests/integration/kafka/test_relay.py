"""The relay with a real broker and ledger."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager

import pytest

from consumers.relay.errors import EventsNotSentError
from consumers.relay.relay import EventSink, Relay
from consumers.relay.sender import EventSender
from consumers.relay.settings import RelaySettings
from consumers.relay.topic_reader import read_topic
from ledger.audit.verification.topic import TopicAudit
from ledger.core.binding import DestinationBinding
from ledger.events.catalog import StoredEvent
from ledger.store.errors import FencedError, IntegrityError, LeaseHeldError
from ledger.store.ledger import Ledger
from tests.support.kafka.commit_topic import CommitTopic
from tests.support.kafka.relay import list_relay_cursors
from tests.support.ledgers.store import BINDING, connection_to, make_commit
from tests.support.waiting import until_true

pytestmark = [pytest.mark.integration, pytest.mark.broker, pytest.mark.rules("G8", "G10")]

OTHER = BINDING.model_copy(update={"branch": "other"})


@pytest.fixture
def settings(topic: CommitTopic) -> RelaySettings:
    return RelaySettings(
        brokers=topic.brokers,
        topic=topic.name,
        request_timeout=3.0,
        send_within=5.0,
        batch_events=7,
        poll_interval=0.05,
        retry_wait=0.05,
    )


async def fill(ledger: Ledger, count: int, binding: DestinationBinding = BINDING, *, first: int = 0) -> int:
    """Append one event per commit and return the binding's id."""
    binding_id = await ledger.register_binding(binding)
    for number in range(first, first + count):
        run_id = f"20261129T1900-{number:08x}"
        await ledger.submit_commit(binding_id, make_commit(run_id, f"{number:064x}", binding=binding))
    return binding_id


async def read_events(ledger: Ledger, binding_id: int) -> list[StoredEvent]:
    return [event async for event in ledger.iter_events(binding_id)]


async def get_cursor(ledger: Ledger, topic: str, binding_id: int) -> int:
    return next(
        item.relayed_position for item in await list_relay_cursors(ledger, topic) if item.binding_id == binding_id
    )


async def audit_topic(settings: RelaySettings) -> TopicAudit:
    audit = TopicAudit()
    await read_topic(settings, audit.feed)
    return audit


@asynccontextmanager
async def run_relay(
    settings: RelaySettings, ledger: Ledger, sink: EventSink | None = None
) -> AsyncIterator[asyncio.Task[None]]:
    stop, sender = asyncio.Event(), EventSender(settings)
    task = asyncio.create_task(Relay(settings, ledger, sink or sender).run_until(stop))
    try:
        yield task
    finally:
        stop.set()
        await task
        await sender.close()


async def relay_everything(settings: RelaySettings, ledger: Ledger, sink: EventSink | None = None) -> None:
    async def is_done() -> bool:
        cursors = await list_relay_cursors(ledger, settings.topic)
        return all(item.relayed_position == item.head_position for item in cursors)

    async with run_relay(settings, ledger, sink):
        await until_true(is_done)


async def test_g08_topic_verifies_up_to_ledger_head(settings: RelaySettings, inbox: Ledger) -> None:
    first, second = await fill(inbox, 20), await fill(inbox, 9, OTHER, first=100)

    await relay_everything(settings, inbox)

    audit = await audit_topic(settings)
    assert audit.is_intact
    assert audit.messages == 29
    for binding_id, binding in ((first, BINDING), (second, OTHER)):
        summary = audit.bindings[binding.url, binding.branch].to_dict()
        head = (await read_events(inbox, binding_id))[-1]
        assert (summary["events"], summary["repeats"]) == (head.position, 0)
        assert (summary["head_position"], summary["head_hash"]) == (head.position, head.hash.hex())


async def test_g10_new_events_and_bindings_are_relayed(settings: RelaySettings, inbox: Ledger) -> None:
    async with run_relay(settings, inbox):
        first, second = await fill(inbox, 3), await fill(inbox, 2, OTHER, first=100)

        async def is_done() -> bool:
            cursors = {
                item.binding_id: item.relayed_position for item in await list_relay_cursors(inbox, settings.topic)
            }
            return (cursors[first], cursors[second]) == (3, 2)

        await until_true(is_done)
    assert (await audit_topic(settings)).messages == 5


class LossySink:
    """Loses the acknowledgement of every batch after the first ``batches``."""

    def __init__(self, sender: EventSender, batches: int) -> None:
        self._sender = sender
        self._batches = batches

    async def get_topic_id(self) -> str:
        return await self._sender.get_topic_id()

    async def send(self, events: Sequence[StoredEvent]) -> None:
        await self._sender.send(events)
        self._batches -= 1
        if self._batches < 0:
            raise EventsNotSentError(
                "Simulated failure.", checked="a batch", expected="an answer", found="none", next_action="again"
            )


async def test_g10_unacknowledged_batch_is_resent(settings: RelaySettings, inbox: Ledger) -> None:
    await fill(inbox, 20)
    sender = EventSender(settings)
    try:
        retrying = settings.model_copy(update={"retry_wait": 3600.0})
        async with run_relay(retrying, inbox, LossySink(sender, 1)):

            async def has_sent_two() -> bool:
                return (await audit_topic(settings)).messages == 14

            await until_true(has_sent_two)
    finally:
        await sender.close()
    assert await get_cursor(inbox, settings.topic, 1) == 7

    await relay_everything(settings, inbox)

    audit = await audit_topic(settings)
    summary = audit.bindings[BINDING.url, BINDING.branch].to_dict()
    assert (audit.is_intact, summary["events"], summary["repeats"], audit.messages) == (True, 20, 7, 27)


class FrozenSink:
    """Blocks in the middle of a batch until it is thawed, like a process under SIGSTOP."""

    def __init__(self, sender: EventSender) -> None:
        self._sender = sender
        self.reached, self.thawed = asyncio.Event(), asyncio.Event()

    async def get_topic_id(self) -> str:
        return await self._sender.get_topic_id()

    async def send(self, events: Sequence[StoredEvent]) -> None:
        self.reached.set()
        await self.thawed.wait()
        await self._sender.send(events)


async def test_g08_frozen_relay_cannot_move_cursor(
    settings: RelaySettings, inbox: Ledger, postgres18_ledger_dsns: dict[str, str]
) -> None:
    binding_id = await fill(inbox, 10)
    sender = EventSender(settings)
    frozen = FrozenSink(sender)
    async with run_relay(settings, inbox, frozen):
        await frozen.reached.wait()
        async with connection_to(postgres18_ledger_dsns["admin"]) as admin:
            await admin.execute("update ledger.relay set expires_at = clock_timestamp() - interval '1 ms'")
        await relay_everything(settings, inbox)
        assert await get_cursor(inbox, settings.topic, binding_id) == 10
        frozen.thawed.set()

        async def has_sent_again() -> bool:
            return (await audit_topic(settings)).messages == 17

        await until_true(has_sent_again)
        assert await get_cursor(inbox, settings.topic, binding_id) == 10
    await sender.close()
    audit = await audit_topic(settings)
    summary = audit.bindings[BINDING.url, BINDING.branch].to_dict()
    assert (audit.is_intact, summary["events"], summary["repeats"]) == (True, 10, 7)


async def test_g08_claim_is_exclusive_and_cursor_only_advances(inbox: Ledger) -> None:
    binding_id = await fill(inbox, 3)
    events = await read_events(inbox, binding_id)
    first = await inbox.claim_relay(binding_id, "events", owner="one", ttl=60.0)
    assert (first.epoch, first.position, first.hash) == (1, 0, bytes(32))
    assert await inbox.claim_relay(binding_id, "events", owner="one", ttl=60.0) == first
    with pytest.raises(LeaseHeldError):
        await inbox.claim_relay(binding_id, "events", owner="two", ttl=60.0)
    await inbox.advance_relay(first, position=2, hash_=events[1].hash, ttl=60.0)
    for position, hash_ in ((1, events[0].hash), (3, events[1].hash), (4, events[2].hash), (0, bytes(32))):
        with pytest.raises(IntegrityError, check=lambda error: error.sqlstate == "LG027"):
            await inbox.advance_relay(first, position=position, hash_=hash_, ttl=60.0)
    await inbox.release_relay(first)
    await inbox.release_relay(first)
    with pytest.raises(FencedError):
        await inbox.advance_relay(first, position=3, hash_=events[2].hash, ttl=60.0)

    second = await inbox.claim_relay(binding_id, "events", owner="two", ttl=60.0)
    assert (second.epoch, second.position, second.hash) == (2, 2, events[1].hash)
    with pytest.raises(FencedError):
        await inbox.advance_relay(first, position=3, hash_=events[2].hash, ttl=60.0)
    await inbox.release_relay(first)
    await inbox.advance_relay(second, position=3, hash_=events[2].hash, ttl=60.0)


@pytest.mark.parametrize("state", ["stopped", "idle", "busy"])
async def test_g10_recreated_topic_receives_all_events_again(
    settings: RelaySettings, topic: CommitTopic, inbox: Ledger, state: str
) -> None:
    settings = settings.model_copy(update={"claim_ttl": 6.0})
    binding_id = await fill(inbox, 10)
    total = 10 if state == "idle" else 12

    async def is_relayed() -> bool:
        return await get_cursor(inbox, settings.topic, binding_id) == 10

    async def is_republished() -> bool:
        return await topic.get_end_offset() >= total

    async with asyncio.timeout(60), AsyncExitStack() as stack:
        await stack.enter_async_context(run_relay(settings, inbox))
        await until_true(is_relayed)
        if state == "stopped":
            await stack.aclose()
        await topic.recreate()
        await fill(inbox, total - 10, first=10)
        if state == "stopped":
            await stack.enter_async_context(run_relay(settings, inbox))
        await until_true(is_republished)

    audit = await audit_topic(settings)
    assert (audit.is_intact, audit.messages) == (True, total)
