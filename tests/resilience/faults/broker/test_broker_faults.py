"""Every message is stored once or recorded as refused, despite broker and database faults."""

from __future__ import annotations

import asyncio
import os
import random
import uuid

import pytest

from consumers.intake.errors import BrokerUnavailableError
from consumers.intake.handler import MessageHandler, ReceivedMessage
from consumers.relay.errors import EventsNotSentError
from consumers.relay.relay import Relay
from consumers.relay.sender import EventSender
from consumers.relay.settings import RelaySettings
from consumers.relay.topic_reader import read_topic
from consumers.service.topics import TopicSettings, create_topics
from ledger.audit.verification.topic import TopicAudit
from ledger.kafka.commit_message import Message, encode_commit
from ledger.store.ledger import Ledger
from producers.runs.publish import BrokerNotReachedError, CommitPublisher, PublishSettings, PublishUnknownError
from scripts.servers.kafka_broker import KafkaCluster
from tests.support.kafka.commit_topic import CommitTopic, create_intake
from tests.support.kafka.faults import LedgerProbe, hold_fault, make_commits, publish_all
from tests.support.ledgers.store import BINDING
from tests.support.servers.postgres import PostgresServer, migrate_fully
from tests.support.waiting import until_true

COMMITS = int(os.environ.get("APPLY_LEDGER_TEST_COMMITS", "200"))
"""The number of commits published during a fault."""

SEED = int(os.environ.get("APPLY_LEDGER_TEST_SEED", "20261130"))
"""Determines when the broker is killed and for how long."""

pytestmark = [
    pytest.mark.faults,
    pytest.mark.broker,
    pytest.mark.integration,
    pytest.mark.timeout(max(300, COMMITS // 5)),
]


async def new_topic(kafka: KafkaCluster) -> CommitTopic:
    """Create a topic with one partition and a replica on every broker."""
    name = uuid.uuid4().hex[:8]
    topic = CommitTopic(kafka.bootstrap(), f"commits-{name}")
    await create_topics(
        TopicSettings(brokers=topic.brokers, commits_topic=topic.name, events_topic=f"events-{name}", partitions=1)
    )
    return topic


def make_handler(ledger: Ledger) -> MessageHandler:
    return MessageHandler(ledger, [BINDING])


async def assert_each_stored_once(
    accounts: LedgerProbe, topic: CommitTopic, distinct: int, *, refused: int = 0
) -> None:
    assert await accounts.inbox() == (distinct, distinct)
    assert await accounts.refusals(topic.name) == refused
    runs = await accounts.committed()
    assert len(runs) == len(set(runs)) == distinct


def choose_kill_points(rng: random.Random) -> list[float]:
    """Return the progress points at which to kill the broker: two, plus one per thousand commits."""
    return sorted(rng.uniform(0.05, 0.9) for _ in range(2 + COMMITS // 1000))


@pytest.mark.rules("G7", "G10")
async def test_g07_commits_survive_broker_restart(kafka: KafkaCluster, probe: LedgerProbe) -> None:
    topic, expected = await new_topic(kafka), make_commits(COMMITS)
    (broker,) = kafka.brokers
    async with topic.run_intake(make_handler(probe.ledger).handle):
        publishing = asyncio.create_task(publish_all(topic.publish_settings, expected))
        for part in choose_kill_points(random.Random(SEED)):
            await until_true(probe.has_taken(int(COMMITS * part)))
            await asyncio.to_thread(broker.kill)
            broker.start()
            await asyncio.to_thread(kafka.wait_ready)
        await publishing
        await until_true(probe.has_taken(COMMITS))
    await topic.consume_all(make_handler(probe.ledger).handle)
    await assert_each_stored_once(probe, topic, COMMITS)


@pytest.mark.rules("G7", "G10")
async def test_g07_commits_survive_broker_freeze_past_session_timeout(kafka: KafkaCluster, probe: LedgerProbe) -> None:
    topic, expected = await new_topic(kafka), make_commits(60)
    (broker,) = kafka.brokers
    async with topic.run_intake(make_handler(probe.ledger).handle):
        publishing = asyncio.create_task(publish_all(topic.publish_settings, expected))
        await until_true(probe.has_taken(10))
        broker.pause()
        try:
            await hold_fault(topic.intake_settings().session_timeout * 1.5)
        finally:
            broker.resume()
        await publishing
        await until_true(probe.has_taken(60))
    await assert_each_stored_once(probe, topic, 60)


@pytest.mark.rules("G7", "G10")
async def test_g10_shuffled_duplicates_and_poison_yield_one_command_each(
    kafka: KafkaCluster, probe: LedgerProbe
) -> None:
    topic, expected = await new_topic(kafka), make_commits(40)
    good = [encode_commit(commit) for commit in expected]
    shuffled = random.Random(7)
    messages: list[Message | tuple[bytes | None, bytes | None, tuple[tuple[str, bytes], ...]]] = [*good * 3]
    poison = [(good[0].key, b"\xff not json", good[0].headers), (b"k", None, ()), (None, b"{}", good[0].headers)] * 5
    messages += poison
    shuffled.shuffle(messages)
    await topic.put(messages)

    await asyncio.gather(
        *(topic.consume_all(make_handler(probe.ledger).handle, group=group) for group in ("one", "two"))
    )

    await assert_each_stored_once(probe, topic, 40, refused=len(poison))
    first_seen = dict.fromkeys(m.value for m in messages if isinstance(m, Message))
    by_body = {commit.canonical_bytes(): commit.run_id for commit in expected}
    assert await probe.committed() == [by_body[body] for body in first_seen]


@pytest.mark.rules("G4", "G7", "G10")
async def test_g10_commits_survive_database_restart(
    kafka: KafkaCluster,
) -> None:
    server = await asyncio.to_thread(PostgresServer.start, "18", durable=True)
    try:
        name = server.create_database(server.template("newest", migrate_fully))
        admin_dsn, dsn = server.dsn(name), server.dsn(name, user="ledger_writer")
        topic, expected = await new_topic(kafka), make_commits(120)
        await topic.put_commits(expected)
        async with await Ledger.open(dsn) as ledger:
            accounts = LedgerProbe(ledger, admin_dsn)
            async with topic.run_intake(make_handler(ledger).handle):
                for part in (20, 70):
                    await until_true(accounts.has_taken(part))
                    await asyncio.to_thread(server.cluster.stop, mode="immediate")
                    await asyncio.to_thread(server.cluster.start)
                await until_true(accounts.has_taken(120))
            await assert_each_stored_once(accounts, topic, 120)
            assert await accounts.committed() == [commit.run_id for commit in expected]
    finally:
        await asyncio.to_thread(server.stop)


def list_client_tasks() -> list[str]:
    """Return the aiokafka tasks still running in this event loop."""
    running = ((task, getattr(task.get_coro(), "cr_code", None)) for task in asyncio.all_tasks())
    return [task.get_name() for task, code in running if code is not None and "aiokafka" in code.co_filename]


@pytest.mark.rules("G10")
async def test_g10_abandoned_clients_leave_no_tasks(
    kafka: KafkaCluster, probe: LedgerProbe, monkeypatch: pytest.MonkeyPatch
) -> None:
    topic = await new_topic(kafka)
    (first, *overrides) = make_commits(3)
    relay_settings = RelaySettings(brokers=topic.brokers, topic=topic.name, request_timeout=3.0)
    publisher, sender = CommitPublisher(topic.publish_settings), EventSender(relay_settings)
    binding_id = await probe.ledger.register_binding(BINDING)
    for commit in overrides:
        await probe.ledger.submit_commit(binding_id, commit)
    events = [event async for event in probe.ledger.iter_events(binding_id)]
    await publisher.publish(first)
    await sender.send(events)
    # Only the calls that must fail get a short timeout.
    monkeypatch.setattr(publisher, "_settings", topic.publish_settings.model_copy(update={"publish_within": 0.5}))
    monkeypatch.setattr(sender, "_settings", relay_settings.model_copy(update={"send_within": 0.5}))
    (broker,) = kafka.brokers
    async with topic.run_intake(make_handler(probe.ledger).handle, call_within=3.0):
        await until_true(probe.has_taken(3))
        broker.pause()
        try:
            with pytest.raises(PublishUnknownError):
                await publisher.publish(overrides[0])
            with pytest.raises(EventsNotSentError):
                await sender.send(events)
            with pytest.raises((BrokerNotReachedError, PublishUnknownError)):
                await publisher.publish(overrides[1])
        finally:
            broker.resume()
    await publisher.close()
    await sender.close()
    assert list_client_tasks() == []


@pytest.mark.rules("G11")
async def test_g11_unresolvable_host_is_reported_by_publisher_and_intake(kafka: KafkaCluster) -> None:
    topic = CommitTopic("no-such-host.invalid:9092", "commits")
    async with CommitPublisher(PublishSettings(brokers=topic.brokers, publish_within=5.0)) as publisher:
        with pytest.raises(BrokerNotReachedError, match=r"no-such-host\.invalid"):
            await publisher.publish(make_commits(1)[0])
    with pytest.raises(BrokerUnavailableError, match=r"no-such-host\.invalid"):
        await create_intake(topic.intake_settings(start_within=0.5), _ignore).run_until(asyncio.Event())


async def _ignore(message: ReceivedMessage) -> None:
    raise AssertionError(f"no known producer sent {message.place}")


@pytest.mark.rules("G7", "G10")
async def test_g07_commits_survive_leader_kill(three_brokers: KafkaCluster, probe: LedgerProbe) -> None:
    topic, expected = await new_topic(three_brokers), make_commits(COMMITS)
    async with topic.run_intake(make_handler(probe.ledger).handle):
        publishing = asyncio.create_task(publish_all(topic.publish_settings, expected, concurrency=8))
        await until_true(probe.has_taken(COMMITS // 4))
        number = await topic.leader()
        leader = next(broker for broker in three_brokers.brokers if broker.node_id == number)
        leader.kill()
        await publishing
        await until_true(probe.has_taken(COMMITS))
    leader.start()
    await asyncio.to_thread(three_brokers.wait_ready)
    await assert_each_stored_once(probe, topic, COMMITS)


@pytest.mark.rules("G8", "G10")
async def test_g08_relayed_events_survive_broker_restart(kafka: KafkaCluster, probe: LedgerProbe) -> None:
    topic = await new_topic(kafka)
    settings = RelaySettings(
        brokers=topic.brokers, topic=topic.name, request_timeout=3.0, send_within=6.0, batch_events=20, retry_wait=0.1
    )
    binding_id = await probe.ledger.register_binding(BINDING)
    for commit in make_commits(200):
        await probe.ledger.submit_commit(binding_id, commit)
    (broker,) = kafka.brokers
    stop, sender = asyncio.Event(), EventSender(settings)
    relaying = asyncio.create_task(Relay(settings, probe.ledger, sender).run_until(stop))
    for position in (20, 100):
        await until_true(probe.has_relayed(topic.name, position))
        broker.kill()
        broker.start()
        await asyncio.to_thread(kafka.wait_ready)
    await until_true(probe.has_relayed(topic.name, 200))
    stop.set()
    await relaying
    await sender.close()

    audit = TopicAudit()
    await read_topic(settings, audit.feed)
    summary = audit.bindings[BINDING.url, BINDING.branch].to_dict()
    row = await probe.ledger.get_binding(BINDING)
    assert row is not None
    assert (audit.is_intact, summary["events"], summary["head_hash"]) == (True, 200, row.head_hash.hex())
