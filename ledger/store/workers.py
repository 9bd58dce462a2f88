"""Read and write the state that worker processes share.

This state includes the workers' heartbeats, the queues of unsent notifications, and the progress of publishing events
to Kafka. This module also queries the values for metrics.
"""

from collections.abc import Collection, Sequence
from dataclasses import dataclass

from ledger.core.binding import ANY_BRANCH, DestinationBinding
from ledger.database.connections import Session
from ledger.database.log import BindingRow


@dataclass(frozen=True, slots=True)
class LiveWorker:
    """A worker whose heartbeat is valid for another ``expires_in`` seconds."""

    worker_id: str
    host: str
    serves: tuple[str, ...]
    expires_in: float

    def covers(self, binding: DestinationBinding) -> bool:
        """Return whether the worker serves a binding, by its name or as one of its server's branches."""
        return str(binding) in self.serves or str(binding.with_branch(ANY_BRANCH)) in self.serves


@dataclass(frozen=True, slots=True)
class RelayClaim:
    """Exclusive access to a relay cursor. ``position`` is where the cursor was when it was claimed."""

    binding_id: int
    topic: str
    owner: str
    epoch: int
    position: int


@dataclass(frozen=True, slots=True)
class BindingState:
    """The gauges of one binding. Ages are in seconds."""

    id: int
    url: str
    branch: str
    head_position: int
    lease_held: bool
    is_frozen: bool
    open_commands: int
    oldest_open_command_age: float
    checkpoint_position: int
    checkpoint_age: float | None
    relay_position: int | None

    @property
    def binding(self) -> DestinationBinding:
        """The destination's URL and branch."""
        return DestinationBinding(url=self.url, branch=self.branch)


class WorkerQueries:
    """The running workers, and what they share: the outbox of notifications, and the relay."""

    def __init__(self, session: Session) -> None:
        self._session = session

    async def send_heartbeat(
        self, worker_id: str, *, host: str, serves: Collection[DestinationBinding], ttl: float
    ) -> None:
        """Register a worker as alive for ``ttl`` seconds."""
        names = sorted(str(binding) for binding in serves)
        await self._session.fetch_value("send_heartbeat", worker_id=worker_id, host=host, serves=names, ttl=ttl)

    async def list_live(self) -> list[LiveWorker]:
        """Return the workers with a current heartbeat."""
        rows = await self._session.fetch_all("live_workers")
        workers = []
        for row in rows:
            fields = dict(row)
            fields["serves"] = tuple(row["serves"])
            workers.append(LiveWorker(**fields))
        return workers

    async def is_served(self, binding: BindingRow) -> bool:
        """Return whether a process holds the binding's lease or is a worker that serves it."""
        return binding.has_live_lease or await self.find(binding.binding) is not None

    async def find(self, binding: DestinationBinding) -> LiveWorker | None:
        """Return a live worker that serves a binding, or None."""
        return next((worker for worker in await self.list_live() if worker.covers(binding)), None)

    async def has_entry(self, binding: DestinationBinding) -> bool:
        """Return whether a live worker has an entry for exactly this branch."""
        return any(str(binding) in worker.serves for worker in await self.list_live())

    async def count_other_sessions(self, own_name: str) -> dict[str, int]:
        """Count the database's connections by application name, excluding ``own_name``."""
        return {row["name"]: row["sessions"] for row in await self._session.fetch_all("other_sessions", own_name)}

    async def remove(self, worker_id: str) -> None:
        """Unregister a worker that is shutting down."""
        await self._session.fetch_value("remove_worker", worker_id)

    async def read_outbox(self, receiver: str) -> tuple[int, str, bool]:
        """Return the version and JSON of a receiver's outbox, and whether it is locked. A new one has version 0."""
        version, outbox, locked = await self._session.fetch_optional("read_outbox", receiver) or (0, "", False)
        return version, outbox, locked

    async def save_outbox(self, receiver: str, version: int, outbox: str, lock_seconds: int = 0) -> bool:
        """Store the next version of an outbox, and lock it while it is sent.

        Return False if another worker saved a version first.
        """
        return bool(
            await self._session.fetch_value(
                "save_outbox", receiver=receiver, version=version, outbox=outbox, lock_seconds=lock_seconds
            )
        )

    # The relay

    async def claim_relay(self, binding_id: int, topic: str, *, owner: str, ttl: float) -> RelayClaim:
        """Claim a free or expired relay for ``ttl`` seconds.

        ``owner`` is a random ID for this claim. Retrying with the same ID is safe.

        Raises:
            LeaseHeldError: Another process holds the relay.
            StoreError: The binding does not exist.
        """
        row = await self._session.fetch_one("claim_relay", binding_id=binding_id, topic=topic, owner=owner, ttl=ttl)
        return RelayClaim(binding_id, topic, owner, row["epoch"], row["position"])

    async def advance_relay(self, claim: RelayClaim, *, position: int, hash_: bytes, ttl: float) -> None:
        """Record that events up to ``position`` were delivered, and renew the claim.

        Raises:
            FencedError: Another process has taken over. The cursor is unchanged.
            IntegrityError: The cursor would move backwards or to an event that is not in this log.
        """
        await self._session.fetch_value(
            "advance_relay",
            binding_id=claim.binding_id,
            topic=claim.topic,
            owner=claim.owner,
            epoch=claim.epoch,
            position=position,
            hash=hash_,
            ttl=ttl,
        )

    async def set_relay_topic(self, claim: RelayClaim, topic_id: str) -> int:
        """Record the topic's id and return the cursor's position, which is reset to 0 if the id has changed.

        Raises:
            FencedError: Another process has taken over.
        """
        row = await self._session.fetch_one(
            "set_relay_topic",
            binding_id=claim.binding_id,
            topic=claim.topic,
            owner=claim.owner,
            epoch=claim.epoch,
            topic_id=topic_id,
        )
        return int(row["position"])

    async def release_relay(self, claim: RelayClaim) -> None:
        """Release the claim so that another process can take over immediately."""
        await self._session.fetch_value(
            "release_relay", binding_id=claim.binding_id, topic=claim.topic, owner=claim.owner, epoch=claim.epoch
        )

    # Metrics

    async def list_binding_states(self, topics: Sequence[str] | None = None) -> list[BindingState]:
        """Return the gauges of each binding, oldest first.

        ``relay_position`` is the lowest cursor of ``topics``. Without ``topics``, it is the highest cursor of any
        topic, because a topic that is no longer used keeps its cursor.
        """
        return [BindingState(**row) for row in await self._session.fetch_all("binding_states", topics)]

    async def count_refused_messages(self) -> int:
        """Count the Kafka messages that the intake has refused."""
        return int(await self._session.fetch_value("refused_message_count"))
