"""Tie the intakes' consumer group to one ledger.

Kafka gives each commit to only one member of a group. A worker of another ledger that joined the group would take
commits that this ledger then never receives. Each offset is therefore committed with the id of its ledger.

A group has no id before its first worker, after a reset, and once Kafka has expired its offsets. It then goes to
whichever worker joins first, and must be reset if that worker belongs to the wrong ledger.
"""

from collections.abc import Iterable
from dataclasses import dataclass

from aiokafka import AIOKafkaClient, TopicPartition
from aiokafka.errors import GroupAuthorizationFailedError, TopicAuthorizationFailedError, UnknownTopicOrPartitionError

from ledger.core.errors import ConfigurationError
from ledger.kafka.aiokafka_internals import fetch_committed_offsets, fetch_topic_id, get_client
from ledger.kafka.client import SetupWarning, call_brokers, open_admin
from ledger.kafka.settings import KafkaSettings

_LEDGER_PREFIX = ";ledger="


@dataclass(frozen=True, slots=True)
class GroupOffset:
    """An offset of the group, with the ids that Kafka stores as its metadata.

    An offset that an operator has set has neither id.
    """

    offset: int
    topic_id: str
    ledger_id: str

    @property
    def names_ledger(self) -> bool:
        """Whether the offset says which ledger has committed it. Offsets up to version 1.0.0rc3 do not."""
        return bool(self.ledger_id)


def encode_metadata(topic_id: str, ledger_id: str) -> str:
    """Return the text to commit with an offset."""
    return f"{topic_id}{_LEDGER_PREFIX}{ledger_id}"


async def fetch_group_offsets(client: AIOKafkaClient, settings: KafkaSettings) -> dict[TopicPartition, GroupOffset]:
    """Return the group's offsets on all partitions of the commit topic, without joining the group."""
    committed = await fetch_committed_offsets(client, settings.group)
    offsets = {}
    for partition, (offset, metadata) in committed.items():
        if partition.topic == settings.commits_topic:  # A member that reads another topic takes none of our commits.
            topic_id, _, ledger_id = metadata.partition(_LEDGER_PREFIX)
            offsets[partition] = GroupOffset(offset, topic_id, ledger_id)
    return offsets


def refuse_foreign_offsets(settings: KafkaSettings, offsets: Iterable[GroupOffset], ledger_id: str) -> None:
    """Raise ``ConfigurationError`` if another ledger has committed any of the offsets."""
    for offset in offsets:
        if offset.names_ledger and offset.ledger_id != ledger_id:
            raise ConfigurationError(
                f"Another ledger reads Kafka topic '{settings.commits_topic}' with the group '{settings.group}'.",
                next_action="give this installation its own topics and its own group in the [kafka] settings or, "
                "if the group should belong to this ledger, stop the workers of both and reset the group's offsets",
            )


async def check_group(settings: KafkaSettings, ledger_id: str | None) -> SetupWarning | None:
    """Check that the group belongs to no other ledger, and return a warning if that could not be checked.

    Args:
        settings: The brokers, the group and the commit topic.
        ledger_id: The id of this installation's ledger, or None if the ledger cannot be read.

    Raises:
        ConfigurationError: The group belongs to another ledger.
        UnavailableError: The brokers are unreachable, or rejected the credentials.
    """
    unchecked = f"Kafka group '{settings.group}' was not checked for another ledger's offsets"
    advice = "run `apply-ledger doctor` with the database login and the Kafka account of a worker"
    async with open_admin(settings) as admin, call_brokers(settings, f"read the offsets of group '{settings.group}'"):
        client = get_client(admin)
        try:
            # The brokers silently omit the offsets of a topic that is hidden from the account, so ask for it first.
            await fetch_topic_id(client, settings.commits_topic)
            offsets = await fetch_group_offsets(client, settings)
        except UnknownTopicOrPartitionError:
            return None  # A topic that does not exist has no offsets.
        except GroupAuthorizationFailedError, TopicAuthorizationFailedError:
            return SetupWarning(f"{unchecked}, because this account may not read them.", advice)

    if ledger_id is not None:
        refuse_foreign_offsets(settings, offsets.values(), ledger_id)
    elif any(offset.ledger_id for offset in offsets.values()):
        return SetupWarning(f"{unchecked}, because this installation's ledger cannot be read from here.", advice)
    return None
