"""The relay publishes every event, in order, with what a reader needs to verify the chain."""

import asyncio
from contextlib import nullcontext
from unittest.mock import AsyncMock

import pytest
from aiokafka import AIOKafkaProducer
from aiokafka.errors import KafkaTimeoutError

from consumers.relay import Relay
from ledger.audit.integrity.witness import Witness
from ledger.core.errors import UnavailableError
from ledger.database.errors import FencedError, LeaseHeldError
from ledger.kafka.messages import Message, encode_key
from ledger.kafka.settings import KafkaSettings
from ledger.store.ledger import Ledger
from ledger.store.workers import RelayClaim, WorkerQueries
from tests.support.ledgers.backups import Backup, accept_reported_losses
from tests.support.ledgers.store import BINDING
from tests.support.servers.topics import Topic, keep_running, make_commits
from tests.support.waiting import until_true

OTHER = BINDING.model_copy(update={"branch": "other"})


async def append_events(ledger: Ledger, count: int) -> int:
    """Fill the log up to ``count`` events, and return the binding's id."""
    binding_id = await ledger.bindings.register(BINDING)
    for commit in make_commits(BINDING, count):
        await ledger.inbox.submit_commit(binding_id, commit)
    return binding_id


async def read_positions(topic: Topic) -> list[int]:
    return [int(dict(message.headers)["ledger_position"]) for message in await topic.read()]


async def wait_for_cursors(ledger: Ledger) -> None:
    async def is_relayed() -> bool:
        return all(state.relay_position == state.head_position for state in await ledger.workers.list_binding_states())

    await until_true(is_relayed)


@pytest.mark.broker
async def test_events_of_all_bindings_are_published_as_they_are_stored(
    topic: Topic, ledger: Ledger, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("consumers.relay._BATCH_SIZE", 2)
    async with keep_running(Relay(topic.settings, ledger)), keep_running(Relay(topic.settings, ledger)):
        binding_id = await append_events(ledger, 5)
        await ledger.inbox.submit_commit(await ledger.bindings.register(OTHER), make_commits(OTHER, 1)[0])
        await wait_for_cursors(ledger)

    messages = await topic.read()
    published = [message for message in messages if message.key == encode_key(BINDING)]
    stored = [event async for event in ledger.events.iter_all(binding_id)]
    assert len(messages) == 6
    for message, event in zip(published, stored, strict=True):
        headers = {name: value.decode() for name, value in message.headers}
        assert message.value == event.body
        assert (headers["ledger_prev_hash"], headers["ledger_hash"]) == (event.prev_hash.hex(), event.hash.hex())
        assert "ledger_operation_id" not in headers


@pytest.mark.broker
async def test_unacknowledged_batch_is_published_again(
    topic: Topic, ledger: Ledger, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def fail(*_arguments: object, **_options: object) -> None:
        raise KafkaTimeoutError

    relay = Relay(topic.settings, ledger)
    await append_events(ledger, 2)
    async with keep_running(relay):
        await wait_for_cursors(ledger)
    await append_events(ledger, 4)
    with monkeypatch.context() as outage:
        outage.setattr(AIOKafkaProducer, "send", fail)
        with pytest.raises(UnavailableError, match="publish events"):
            await relay.run(on_ready=lambda _: pytest.fail("The relay ignored the error."))

    async with keep_running(relay):
        await wait_for_cursors(ledger)
    assert await read_positions(topic) == [1, 2, 3, 4]


@pytest.mark.broker
async def test_recreated_topic_receives_all_events_again(topic: Topic, ledger: Ledger) -> None:
    async def is_refilled() -> bool:
        return len(await topic.read()) >= 3

    await append_events(ledger, 3)
    async with keep_running(Relay(topic.settings, ledger)):
        await wait_for_cursors(ledger)
        await topic.recreate()
        await until_true(is_refilled)
    assert await read_positions(topic) == [1, 2, 3]


@pytest.mark.broker
async def test_log_that_lacks_the_end_of_the_topic_stops_only_its_own_relaying(
    topic: Topic, ledger: Ledger, private_dsns: dict[str, str]
) -> None:
    await append_events(ledger, 1)
    backup = await Backup.take(private_dsns["admin"])
    await append_events(ledger, 2)
    async with keep_running(Relay(topic.settings, ledger)):
        await wait_for_cursors(ledger)
    await backup.restore()
    await append_events(ledger, 3)
    await ledger.inbox.submit_commit(await ledger.bindings.register(OTHER), make_commits(OTHER, 1)[0])
    await topic.put([Message(encode_key(BINDING), b"not an event", [("ledger_position", b"0")])])

    problems: asyncio.Queue[str] = asyncio.Queue()
    async with asyncio.TaskGroup() as tasks:
        relaying = tasks.create_task(Relay(topic.settings, ledger).run(on_ready=problems.put_nowait))
        assert "although the event topic" in await problems.get()
        assert await read_positions(topic) == [1, 2, 0, 1]
        await Witness().check(ledger, BINDING)  # A writer would go on.

        await accept_reported_losses(ledger)
        while await problems.get():
            pass
        relaying.cancel()
    assert await read_positions(topic) == [1, 2, 0, 1, 1, 2, 3, 4]


async def test_relay_position_is_that_of_the_slowest_topic_in_use(ledger: Ledger) -> None:
    binding_id = await append_events(ledger, 3)
    events = [event async for event in ledger.events.iter_all(binding_id)]
    for topic, event in zip(("former", "changes", "events"), events, strict=True):
        claim = await ledger.workers.claim_relay(binding_id, topic, owner="relay", ttl=600)
        await ledger.workers.advance_relay(claim, position=event.position, hash_=event.hash, ttl=600)

    [state] = await ledger.workers.list_binding_states(["events", "changes"])
    assert state.relay_position == 2


async def test_relay_that_lost_its_claim_cannot_move_the_cursor(ledger: Ledger) -> None:
    binding_id = await append_events(ledger, 1)
    (event,) = [event async for event in ledger.events.iter_all(binding_id)]
    frozen = await ledger.workers.claim_relay(binding_id, "events", owner="first", ttl=600)
    with pytest.raises(LeaseHeldError):
        await ledger.workers.claim_relay(binding_id, "events", owner="second", ttl=600)
    await ledger.workers.release_relay(frozen)
    await ledger.workers.claim_relay(binding_id, "events", owner="second", ttl=600)

    with pytest.raises(FencedError):
        await ledger.workers.advance_relay(frozen, position=1, hash_=event.hash, ttl=600)


async def test_relay_that_is_cancelled_while_releasing_still_frees_its_claim(
    ledger: Ledger, monkeypatch: pytest.MonkeyPatch
) -> None:
    release = WorkerQueries.release_relay

    async def cancel_and_release(self: WorkerQueries, claim: RelayClaim) -> None:
        relaying.cancel()
        await asyncio.sleep(0)  # Without a shield, the cancellation arrives here.
        await release(self, claim)

    monkeypatch.setattr("consumers.relay.open_producer", lambda _: nullcontext())
    monkeypatch.setattr("consumers.relay.open_reader", lambda _: nullcontext())
    monkeypatch.setattr("consumers.relay._TopicEnd.read", AsyncMock())
    monkeypatch.setattr(Relay, "_fetch_topic_id", AsyncMock(return_value=""))
    monkeypatch.setattr(Relay, "_send", AsyncMock())
    monkeypatch.setattr(WorkerQueries, "release_relay", cancel_and_release)
    binding_id = await append_events(ledger, 1)
    settings = KafkaSettings()
    relaying = asyncio.create_task(Relay(settings, ledger).run(on_ready=lambda _: None))
    with pytest.raises(asyncio.CancelledError):
        await relaying

    claim = await ledger.workers.claim_relay(binding_id, settings.events_topic, owner="next", ttl=600)
    assert claim.position == 1
