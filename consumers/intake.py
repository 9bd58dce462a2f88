"""Move commits (requests to apply a plan) from Kafka into the inbox, the writers' queue in PostgreSQL.

This component, the intake, never applies a plan. Kafka may deliver a message twice, or move a partition to a different
consumer. Both are harmless, because the inbox ignores duplicates and only one writer at a time can write to a
destination (G2, G7).

The intake must never skip a message (G10). It therefore commits a Kafka offset only after every earlier message has
been stored or recorded as refused. After any error, the intake closes its consumer. The service then starts a new
consumer at the committed offsets.
"""

import hashlib
from collections.abc import Callable

import structlog
from aiokafka import AIOKafkaConsumer, ConsumerRebalanceListener, ConsumerRecord, TopicPartition
from aiokafka.errors import NoOffsetForPartitionError, OffsetOutOfRangeError

from ledger.core.binding import DestinationBinding
from ledger.core.errors import ApplyLedgerError, RefusalError, UnavailableError
from ledger.core.principal import Principal
from ledger.core.telemetry import span
from ledger.database.errors import LedgerPermissionError, LedgerSetupError, LedgerUnavailableError
from ledger.events.commit import PlanCommit
from ledger.kafka.aiokafka_internals import fetch_topic_id, get_client
from ledger.kafka.client import call_brokers, open_consumer
from ledger.kafka.group import GroupOffset, encode_metadata, fetch_group_offsets, refuse_foreign_offsets
from ledger.kafka.messages import Message, decode_commit, encode_key
from ledger.kafka.settings import KafkaSettings
from ledger.store.inbox import MessageLocation
from ledger.store.ledger import Ledger

_log = structlog.get_logger(__name__)

_LEDGER_ERRORS = (LedgerUnavailableError, LedgerPermissionError, LedgerSetupError)
"""Errors that the ledger causes. The message is not at fault, so it must not be refused."""

_POLL_TIMEOUT_MS = 500

_Batches = dict[TopicPartition, list[ConsumerRecord[bytes, bytes]]]


class Intake:
    """Stores the commits for the declared destinations, and records every other message as refused."""

    def __init__(
        self, settings: KafkaSettings, ledger: Ledger, is_declared: Callable[[DestinationBinding], bool]
    ) -> None:
        self._settings = settings
        self._ledger = ledger
        self._is_declared = is_declared

    async def run(self, on_ready: Callable[[], None]) -> None:
        """Consume the commit topic until cancelled. Call ``on_ready`` after each successful poll.

        The commits come from ``publish_commit`` in ``producers/publish.py``. :meth:`handle` stores each one in the
        inbox, which is its destination's queue in PostgreSQL. The writer that holds the destination's lease takes it
        from there (``execute_command`` in ``consumers/writer/run.py``), and has its plan verified by
        ``Admission.admit`` in ``consumers/writer/admission/checks.py``.

        Raises:
            UnavailableError: The brokers or the ledger are unavailable, or the topic is missing or was re-created.
            ConfigurationError: The consumer group belongs to another ledger.
            ApplyLedgerError: Messages expired before they were read, or the ledger is misconfigured.
        """
        ledger_id = await self._ledger.read_id()
        rebalances = _RebalanceCounter()
        async with open_consumer(self._settings, rebalances) as consumer:
            reader = _TopicReader(self._settings, ledger_id, consumer, rebalances)
            while True:
                batches = await reader.poll()
                for partition, records in batches.items():
                    for record in records:
                        location = MessageLocation(record.topic, record.partition, record.offset)
                        await self.handle(Message(record.key, record.value, record.headers), location)
                    await reader.commit(partition, records[-1].offset + 1)
                on_ready()

    async def handle(self, message: Message, location: MessageLocation) -> None:
        """Store a commit in the inbox, or record why it was refused. Handling a message twice has no effect.

        Raises:
            ApplyLedgerError: The ledger could not store the result. Handle the message again.
        """
        try:
            await self._submit(message, location)
        except _LEDGER_ERRORS:
            raise
        except ApplyLedgerError as error:
            await self._refuse(message, location, error)
        except Exception as error:  # noqa: BLE001 - one message must not block the topic
            _log.exception("internal error while handling a message", location=str(location))
            internal_error = ApplyLedgerError(
                f"An internal error ({type(error).__name__}) occurred while the message was handled.",
                next_action="report the traceback in the worker's log",
            )
            await self._refuse(message, location, internal_error)

    async def _submit(self, message: Message, location: MessageLocation) -> None:
        commit = decode_commit(message)
        commit = commit.attribute_to(Principal(name=commit.actor, via=str(location)))
        if not self._is_declared(commit.binding):
            raise RefusalError(
                f"Destination {commit.binding.normalised()} is not declared in the worker's settings.",
                checked="the commit's destination",
                expected="a declared destination",
                found=str(commit.binding.normalised()),
                next_action="declare the destination, or commit to its declared URL instead of an alias",
            )
        with span("intake", parent=commit.traceparent, attributes={"apply_ledger.run_id": commit.run_id}):
            commit = await self._match_upload(commit)
            binding_id = await self._ledger.bindings.register(commit.binding)
            await self._ledger.inbox.submit_commit(binding_id, commit, record_if_frozen=True)

    async def _match_upload(self, commit: PlanCommit) -> PlanCommit:
        """Return the commit attributed to its uploader, or unchanged if its plan was not uploaded."""
        if uploaded := await self._ledger.uploads.find_commit(commit):
            is_same_claim = uploaded.principal == Principal(name=commit.actor)
            return commit if is_same_claim else uploaded  # An unverified name keeps the message's location.
        if await self._ledger.uploads.names_upload(commit):  # In the inbox, it would use up the uploader's run ID.
            raise RefusalError(
                f"The commit of run {commit.run_id} refers to an uploaded plan, but the commit itself was not "
                "uploaded with a valid token.",
                checked="the commit of an uploaded plan",
                expected="a commit that was uploaded with a valid token",
                found="another commit, or a revoked or expired token",
                next_action="upload a new commit with a valid token, and publish it unchanged",
            )
        return commit

    async def _refuse(self, message: Message, location: MessageLocation, error: ApplyLedgerError) -> None:
        # The body may contain a secret, so only its digest is kept.
        digest = hashlib.sha256(message.value or b"")
        origin = f"message {location} (sha256 {digest.hexdigest()})"
        findings = []
        for finding in error.findings:
            details = {
                "checked": f"{finding.checked or 'the commit'} in {origin}",
                "expected": finding.expected or "a commit that the inbox accepts",
                "found": finding.found or finding.message,
            }
            findings.append(finding.model_copy(update=details))

        declared = [row for row in await self._ledger.bindings.list_all() if self._is_declared(row.binding)]
        binding = next((row for row in declared if encode_key(row.binding) == message.key), None)
        is_new = await self._ledger.inbox.refuse_message(
            location, digest=digest.digest(), findings=findings, binding=binding
        )
        if is_new:
            _log.warning("message refused", location=str(location), error=error.message)


class _RebalanceCounter(ConsumerRebalanceListener):  # type: ignore[misc]  # aiokafka has no types
    def __init__(self) -> None:
        self.count = 0

    async def on_partitions_revoked(self, _revoked: object) -> None:
        self.count += 1

    async def on_partitions_assigned(self, _assigned: object) -> None:
        self.count += 1


class _TopicReader:
    """Reads the commit topic from the group's offsets, unless the topic was re-created since they were committed.

    An offset from a deleted topic would skip the first messages of the new topic. Each offset is therefore committed
    with the topic's id. After every rebalance, the reader sets its own position instead of leaving that to aiokafka.

    Each offset also has the ledger's id. The reader returns no message while the group has another ledger's offsets.
    """

    def __init__(
        self, settings: KafkaSettings, ledger_id: str, consumer: AIOKafkaConsumer, rebalances: _RebalanceCounter
    ) -> None:
        self._settings = settings
        self._ledger_id = ledger_id
        self._consumer = consumer
        self._rebalances = rebalances
        self._positioned_at_rebalance: int | None = None
        self._topic_id: str | None = None

    async def poll(self) -> _Batches:
        """Return the next messages of each partition, if there are any."""
        async with call_brokers(self._settings, f"read '{self._settings.commits_topic}'"):
            rebalance = self._rebalances.count
            if self._positioned_at_rebalance != rebalance:
                await self._check_topic_id()
                await self._claim_partitions()
                self._positioned_at_rebalance = rebalance

            batches: _Batches = {}
            out_of_range = False
            try:
                batches = await self._consumer.getmany(timeout_ms=_POLL_TIMEOUT_MS)
            except NoOffsetForPartitionError:
                self._positioned_at_rebalance = None
            except OffsetOutOfRangeError:
                out_of_range = True
            await self._check_topic_id()

        if self._rebalances.count != rebalance:
            return {}  # aiokafka chose the offsets of this fetch. The next poll fetches again from our offsets.
        if out_of_range:
            raise ApplyLedgerError(
                f"Messages were deleted from Kafka topic '{self._settings.commits_topic}' before they were read.",
                next_action=f"reset the offsets of group '{self._settings.group}', and commit the missing runs again",
            )
        return batches

    async def commit(self, partition: TopicPartition, offset: int) -> None:
        """Record that all messages before ``offset`` are handled."""
        async with call_brokers(self._settings, "commit an offset"):
            await self._commit_offsets({partition: offset})

    async def _commit_offsets(self, offsets: dict[TopicPartition, int]) -> None:
        metadata = encode_metadata(self._topic_id or "", self._ledger_id)
        await self._consumer.commit({partition: (offset, metadata) for partition, offset in offsets.items()})

    async def _check_topic_id(self) -> None:
        topic = self._settings.commits_topic
        topic_id = await fetch_topic_id(get_client(self._consumer), topic)
        if self._topic_id not in (None, topic_id):
            raise UnavailableError(
                f"Kafka topic '{topic}' was deleted and created again.",
                next_action="if any commits on the old topic were still unread, commit those runs again",
            )
        self._topic_id = topic_id

    async def _claim_partitions(self) -> None:
        """Continue each assigned partition at the group's offset, and mark that offset as this ledger's."""
        committed = await self._fetch_own_offsets()
        unclaimed = {}
        for partition in self._consumer.assignment():
            stored = committed.get(partition)
            offset = await self._find_start(partition, stored)
            self._consumer.seek(partition, offset)
            if stored is None or not stored.ledger_id:
                unclaimed[partition] = offset
        if unclaimed:
            # Without this, a group that has not received a commit yet would look free to another ledger.
            await self._commit_offsets(unclaimed)
            await self._fetch_own_offsets()  # Another ledger may have claimed other partitions at the same time.

    async def _fetch_own_offsets(self) -> dict[TopicPartition, GroupOffset]:
        """Return the group's offsets. Raise ``ConfigurationError`` if any of them belongs to another ledger."""
        offsets = await fetch_group_offsets(get_client(self._consumer), self._settings)
        refuse_foreign_offsets(self._settings, offsets.values(), self._ledger_id)
        return offsets

    async def _find_start(self, partition: TopicPartition, stored: GroupOffset | None) -> int:
        # An offset without an id was set by an operator, and is trusted.
        if stored is not None and stored.topic_id in ("", self._topic_id):
            return stored.offset
        first_offsets = await self._consumer.beginning_offsets([partition])
        return int(first_offsets[partition])
