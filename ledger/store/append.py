"""Append events under a lease, and claim, renew and release that lease, on the writer's own database connection.

A *lease* is the exclusive, expiring right to write to one Infrahub branch. The database refuses events from a writer
that has lost its lease. This protection is called *fencing*.

If an append is interrupted, the writer cannot tell whether the transaction was committed. Statements are therefore
shielded from task cancellation. After a lost connection, the append is retried with the same event ids, so no event is
stored twice. An append is never retried if the lease was lost, or if the events conflict with the ledger.
"""

import asyncio
import json
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import asdict
from typing import Any, Self

from tenacity import AsyncRetrying, retry_if_exception, stop_after_attempt, wait_random_exponential

from ledger.core.cancellation import run_shielded
from ledger.database.connections import Connection, Timeouts, check_server, open_connection, retry_transient
from ledger.database.errors import EPOCH_MOVED, LeaseHeldError, StoreError, translate_errors
from ledger.database.log import AppendResult, InFlight, Lease, encode_events, parse_in_flight
from ledger.database.queries import bind_query, describe_query
from ledger.events.bodies.destination import WriterOpened
from ledger.events.envelope import NewEvent, new_event
from ledger.store.inbox import CommandState
from ledger.store.lost_events import KnownHead

_CLAIM_ATTEMPTS = 5
_RELEASE_RETRY_SECONDS = 5.0
"""How long a release is retried. A shutdown waits for it, and an unreleased lease expires anyway."""


class WriterStore:
    """A dedicated connection that reconnects on demand. Concurrent calls run one after the other.

    Every method can raise ``LedgerUnavailableError``, after which its result is unknown. After any other error, it has
    changed nothing.
    """

    def __init__(self, dsn: str, *, timeouts: Timeouts, retry_for: float, allow_unsafe_fsync: bool) -> None:
        self._dsn = dsn
        self._timeouts = timeouts
        self._retry_for = retry_for
        self._allow_unsafe_fsync = allow_unsafe_fsync
        self._lock = asyncio.Lock()
        self._connection: Connection | None = None

    @classmethod
    async def open(
        cls, dsn: str, *, timeouts: Timeouts | None = None, retry_for: float = 30.0, allow_unsafe_fsync: bool = False
    ) -> Self:
        """Connect and check the server. See ``Ledger.open`` for the arguments and errors.

        The default statement timeout is 10 seconds. Keep ``retry_for`` below the lease TTL.
        """
        timeouts = timeouts or Timeouts(lock=5.0, statement=10.0)
        store = cls(dsn, timeouts=timeouts, retry_for=retry_for, allow_unsafe_fsync=allow_unsafe_fsync)
        with translate_errors("connect to the ledger database"):
            await retry_transient(min(retry_for, timeouts.open), store._connect)
        return store

    async def close(self) -> None:
        """Close the connection, forcibly if the server does not respond."""
        async with self._lock:
            connection, self._connection = self._connection, None
            if connection is not None:
                with suppress(OSError):
                    await connection.close(timeout=self._timeouts.connect)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exc_info: object) -> None:
        await self.close()

    async def claim(self, binding_id: int, *, owner: str, host: str, ttl: float, settle: float) -> Lease:
        """Claim a free or expired lease and append ``writer.opened``, in one transaction.

        Args:
            binding_id: A registered binding.
            owner: A random id of this claim.
            host: The host name to record and to show to other processes.
            ttl: The lease duration in seconds.
            settle: The settle period in seconds, used if an operation was left in flight.

        Raises:
            LeaseHeldError: Another process holds the lease.
        """
        # The event contains the next epoch, so it must be built again if another claim came and went meanwhile.
        retrying = AsyncRetrying(
            retry=retry_if_exception(lambda error: isinstance(error, LeaseHeldError) and error.sqlstate == EPOCH_MOVED),
            stop=stop_after_attempt(_CLAIM_ATTEMPTS),
            wait=wait_random_exponential(multiplier=0.01, max=0.2),
            reraise=True,
        )
        return await retrying(self._claim_once, binding_id, owner, host, ttl, settle)

    async def renew(self, lease: Lease) -> None:
        """Extend the lease to ``lease.ttl`` seconds from now. Raise ``FencedError`` if it was lost."""
        await self._fetch_row("renew", binding_id=lease.binding_id, owner=lease.owner, epoch=lease.epoch, ttl=lease.ttl)

    async def release(self, lease: Lease) -> None:
        """Release the lease. Raise ``FencedError`` if it was lost."""
        retry_for = min(self._retry_for, _RELEASE_RETRY_SECONDS)
        await self._fetch_row("release", lease.binding_id, lease.owner, lease.epoch, retry_for=retry_for)

    async def append(
        self,
        lease: Lease,
        events: Sequence[NewEvent],
        *,
        in_flight: InFlight | None = None,
        stays_on_branch: bool = False,
        settle: float | None = None,
        close_commands: Sequence[tuple[int, CommandState]] = (),
        known_head: KnownHead | None = None,
    ) -> AppendResult:
        """Append events, set the in-flight marker and close commands, in one transaction.

        Repeating the call with the same events returns the same result.

        Args:
            lease: The writer's lease.
            events: Up to 500 events. The outcome of the operation in flight clears its marker.
            in_flight: The next operation to send.
            stays_on_branch: Whether the operation changes no other branch, so that a freeze of the default branch need
                not stop it.
            settle: Start a settle period of this many seconds.
            close_commands: The inbox id and final state of each command to close.
            known_head: An event that the log must have.

        Raises:
            FencedError: The lease was lost.
            LostEventsError: The log lacks ``known_head``, or another process has reported a loss.
            SettlePeriodError: ``in_flight`` was set during a settle period.
            DestinationFrozenError: An operation, a run or a withdrawal would start during a freeze.
            IntegrityError: An event, the marker or a command's state contradicts the ledger.
        """
        for event in events:
            if event.detail is not None:  # Store the detail first, so that no reader finds the event without it.
                await self._fetch_row("store_detail", event.detail)
        row = await self._fetch_row(
            "append",
            binding_id=lease.binding_id,
            owner=lease.owner,
            epoch=lease.epoch,
            events=encode_events(events),
            in_flight=json.dumps(asdict(in_flight) | {"stays_on_branch": stays_on_branch}) if in_flight else None,
            settle=settle,
            close_commands=json.dumps(dict(close_commands)),
            known_position=known_head.position if known_head else None,
            known_hash=known_head.hash if known_head else None,
        )
        return AppendResult(row["first_position"], row["last_position"], row["head_hash"])

    async def _claim_once(self, binding_id: int, owner: str, host: str, ttl: float, settle: float) -> Lease:
        binding = await self._fetch_row("claimable", binding_id)
        if binding is None:
            raise StoreError(
                f"Destination {binding_id} does not exist in the ledger.",
                next_action="commit a plan for the destination first",
            )
        url, branch, last_epoch = binding["url"], binding["branch"], binding["writer_epoch"]
        body = WriterOpened(epoch=last_epoch + 1, process_id=owner, host=host, role=binding["role"])
        event = new_event(body, url=url, branch=branch, key=body.epoch)
        row = await self._fetch_row(
            "claim",
            binding_id=binding_id,
            owner=owner,
            ttl=ttl,
            settle=settle,
            host=host,
            expected_epoch=last_epoch,
            event_id=event.event_id,
            body=event.body.decode(),
        )
        return Lease(
            binding_id=binding_id,
            url=url,
            branch=branch,
            epoch=row["epoch"],
            owner=owner,
            ttl=ttl,
            in_flight=parse_in_flight(row),
            settle_for=row["settle_for"],
        )

    async def _fetch_row(self, name: str, /, *numbered: Any, retry_for: float | None = None, **named: Any) -> Any:
        """Run a named query to its end, and only then raise any cancellation."""
        text, arguments = bind_query(name, numbered, named)

        async def fetch() -> Any:
            with translate_errors(describe_query(name)):
                async with self._lock:
                    return await retry_transient(retry_for or self._retry_for, self._fetch_once, text, arguments)

        outcome = await run_shielded(fetch())
        if outcome.cancelled is not None:
            raise outcome.cancelled from outcome.error
        return outcome.result()

    async def _fetch_once(self, text: str, arguments: Sequence[Any]) -> Any:
        connection = await self._connect()
        # Cut the connection instead of using the driver's timeout, whose cancel request could itself hang.
        timer = asyncio.get_running_loop().call_later(self._timeouts.command, connection.terminate)
        try:
            return await connection.fetchrow(text, *arguments)
        finally:
            timer.cancel()

    async def _connect(self) -> Connection:
        if self._connection is not None and not self._connection.is_closed():
            return self._connection
        connection = await open_connection(self._dsn, application_name="apply-ledger writer", timeouts=self._timeouts)
        try:
            await self._check_server(connection)
        except BaseException:
            connection.terminate()
            raise
        self._connection = connection
        return connection

    async def _check_server(self, connection: Connection) -> None:
        """Check the server in a separate task, so that a cancellation does not reach the driver."""
        task = asyncio.ensure_future(check_server(connection, allow_unsafe_fsync=self._allow_unsafe_fsync))
        done, _ = await asyncio.wait({task}, timeout=self._timeouts.command)
        if not done:
            connection.terminate()  # This makes the task fail with a connection error.
        await task
