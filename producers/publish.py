"""Publish commits to Kafka. A commit is the message that asks the writer to apply a saved plan."""

from ledger.events.commit import PlanCommit
from ledger.kafka.aiokafka_internals import fetch_topic_id
from ledger.kafka.client import call_brokers, open_producer
from ledger.kafka.messages import encode_commit
from ledger.kafka.settings import KafkaSettings
from ledger.store.inbox import MessageLocation


async def publish_commit(settings: KafkaSettings, commit: PlanCommit) -> MessageLocation:
    """Publish a commit, and return its topic, partition and offset once all in-sync replicas have it.

    The commit comes from ``ledger.app.runs.submit``, once its plan is saved. It has the plan's checksum and location,
    but not its operations. Next, ``Intake.run`` in ``consumers/intake.py`` takes it from the topic. Without Kafka, a
    commit skips both steps and goes straight to the inbox.

    Raises:
        RefusalError: The commit is too large. Nothing was sent.
        UnavailableError: The brokers did not acknowledge the commit, which may still be on the topic. Publishing it
            again is safe, because the inbox ignores duplicates (G7).
    """
    message = encode_commit(commit)
    action = f"publish run {commit.run_id} to '{settings.commits_topic}'"
    async with open_producer(settings) as producer, call_brokers(settings, action):
        # While a send waits for a missing topic, it logs ten errors a second. This raises one at once.
        await fetch_topic_id(producer.client, settings.commits_topic)
        sent = await producer.send_and_wait(
            settings.commits_topic, key=message.key, value=message.value, headers=list(message.headers)
        )
    return MessageLocation(sent.topic, sent.partition, sent.offset)
