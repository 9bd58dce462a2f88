"""The writer's database interface: leases and fenced appends on a dedicated connection.

An interrupted append may have committed. Appends are therefore shielded from cancellation, and retried with the same
event IDs after a lost connection. Fencing errors and conflicts are never retried.

On a timeout the connection is terminated, because the driver's cancel request has no timeout of its own.
"""

from __future__ import annotations

import asyncio
import json
import math
from collections.abc import Coroutine, Sequence
from contextlib import suppress
from dataclasses import asdict
from typing import Any, Literal, Self, TypeVar

from tenacity import AsyncRetrying, retry_if_exception, stop_after_attempt, wait_random_exponential

from ledger.core.cancellation import run_shielded
from ledger.events.catalog import NewEvent, WriterOpened, new_event
from ledger.store.connection import Timeouts, check_server, open_connection
from ledger.store.database import retry_transient
from ledger.store.errors import EPOCH_MOVED, LeaseHeldError, StoreError, translate_errors
from ledger.store.inbox import CommandState
from ledger.store.log import AppendResult, InFlight, Lease, encode_events, parse_in_flight
from ledger.store.sql_files import describe_query, get_query

T = TypeVar("T")
_CLAIM_ATTEMPTS = 5
_RELEASE_RETRY_SECONDS = 5.0
"""Seconds to retry a release. It is short because shutdown waits for it."""


class WriterStore:
    """A dedicated connection that reconnects on demand. Concurrent calls are serialized."""

    def __init__(
        self, dsn: str, *, application_name: str, timeouts: Timeouts, retry_for: float, allow_unsafe_fsync: bool
    ) -> None:
        self._dsn = dsn
        self._application_name = application_name
        self._timeouts = timeouts
        self._retry_for = retry_for
        self._allow_unsafe_fsync = allow_unsafe_fsync
        self._lock = asyncio.Lock()
        self._connection: Any = None

    @classmethod
    async def open(
        cls,
        dsn: str,
        *,
        application_name: str = "apply-ledger writer",
        timeouts: Timeouts | None = None,
        retry_for: float = 30.0,
        allow_unsafe_fsync: bool = False,
    ) -> Self:
        """Connect and check the server. See ``Ledger.open`` for the arguments and errors.

        The default statement timeout is 10 seconds. Keep ``retry_for`` below the lease TTL.
        """
        store = cls(
            dsn,
            application_name=application_name,
            timeouts=timeouts or Timeouts(lock=5.0, statement=10.0),
            retry_for=retry_for,
            allow_unsafe_fsync=allow_unsafe_fsync,
        )
        with translate_errors("connect to the ledger database"):
            await retry_transient(min(retry_for, store._timeouts.open), store._ensure_connection)
        return store

    async def close(self) -> None:
        """Close the connection, forcibly if the server does not respond."""
        async with self._lock:
            connection, self._connection = self._connection, None
            if connection is not None:
                with suppress(TimeoutError, OSError):
                    await connection.close(timeout=self._timeouts.connect)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *exc_info: object) -> None:
        await self.close()

    async def claim(
        self, binding_id: int, *, owner: str, ttl: float, settle: float, body_host: str, body_process_id: str
    ) -> Lease:
        """Claim a free or expired lease and append ``writer.opened``, in one transaction.

        Args:
            binding_id: The binding to claim.
            owner: A random ID that authorizes later calls.
            ttl: The lease duration in seconds.
            settle: The settle period in seconds, used if an operation was left in flight.
            body_host: The host name to record and to show to other processes.
            body_process_id: The process ID to record.

        Raises:
            LeaseHeldError: Another process holds the lease.
            StoreError: The binding does not exist.
            TransientStoreError: The result is unknown. If the claim was recorded, it will expire.
        """
        retrying = AsyncRetrying(
            retry=retry_if_exception(lambda exc: isinstance(exc, LeaseHeldError) and exc.sqlstate == EPOCH_MOVED),
            stop=stop_after_attempt(_CLAIM_ATTEMPTS),
            wait=wait_random_exponential(multiplier=0.01, max=0.2),
            reraise=True,
        )
        return await retrying(self._claim_once, binding_id, owner, ttl, settle, body_host, body_process_id)

    async def renew(self, lease: Lease) -> None:
        """Extend the lease to ``lease.ttl`` seconds from now. Raise ``FencedWriterError`` if it was lost."""
        await self._fetch_value("renew", lease.binding_id, lease.owner, lease.epoch, lease.ttl)

    async def release(self, lease: Lease) -> None:
        """Release the lease. Raise ``FencedWriterError`` if it was lost.

        Retries are brief, since an unreleased lease expires anyway.
        """
        arguments = (lease.binding_id, lease.owner, lease.epoch)
        await _defer_cancellation(
            self._execute("release", "fetchval", arguments, max_retry_seconds=_RELEASE_RETRY_SECONDS)
        )

    async def append(
        self,
        lease: Lease,
        events: Sequence[NewEvent],
        *,
        in_flight: InFlight | Literal["keep"] | None = "keep",
        settle: float | None = None,
        close_commands: Sequence[tuple[int, CommandState]] = (),
    ) -> AppendResult:
        """Append events, update the in-flight marker and close commands, in one transaction.

        If the caller is cancelled, the append finishes first. Retrying with the same events returns the same result.

        Args:
            lease: The writer's lease.
            events: Up to 500 events, or none to update only the marker.
            in_flight: The next operation to dispatch, None to clear the marker, or ``"keep"``.
            settle: Start a settle period of this many seconds.
            close_commands: The inbox ID and final state of each command to close.

        Raises:
            FencedWriterError: The lease was lost.
            SettlePeriodError: ``in_flight`` was set during a settle period.
            EventConflictError, DuplicateFactError: An event conflicts with the log.
            InvalidCallError, BodyTooLargeError, BodyRefusedError, CommandConflictError: The arguments are invalid.
            TransientStoreError: The result is unknown. After any other error, nothing was appended.
        """
        marker = in_flight if isinstance(in_flight, InFlight) else None
        row = await self._fetch_one(
            "append",
            lease.binding_id,
            lease.owner,
            lease.epoch,
            encode_events(events),
            json.dumps(asdict(marker)) if marker else None,
            settle,
            json.dumps(dict(close_commands)),
        )
        return AppendResult(row["first_position"], row["last_position"], row["head_hash"])

    async def close_command(self, lease: Lease, inbox_id: int, state: CommandState) -> None:
        """Close a command without appending an event.

        Raises:
            FencedWriterError: The lease was lost.
            CommandConflictError: The command does not exist or was closed with a different state.
        """
        await self.append(lease, [], close_commands=[(inbox_id, state)])

    async def _claim_once(
        self, binding_id: int, owner: str, ttl: float, settle: float, host: str, process_id: str
    ) -> Lease:
        binding = await self._fetch_one("claimable", binding_id)
        if binding is None:
            raise StoreError(
                f"Binding {binding_id} does not exist.",
                checked="the binding to claim",
                expected="a registered binding",
                found=f"id {binding_id}",
                next_action="commit a plan for this destination first",
            )
        epoch = binding["writer_epoch"] + 1
        event = new_event(
            "writer.opened",
            WriterOpened(epoch=epoch, process_id=process_id, host=host, role=binding["role"]),
            url=binding["url"],
            branch=binding["branch"],
            n=epoch,
        )
        row = await self._fetch_one(
            "claim",
            binding_id,
            owner,
            ttl,
            settle,
            host,
            binding["writer_epoch"],
            event.event_id,
            event.body.decode(),
        )
        return Lease(
            binding_id=binding_id,
            url=binding["url"],
            branch=binding["branch"],
            epoch=row["epoch"],
            owner=owner,
            ttl=ttl,
            in_flight=parse_in_flight(row),
            settle_for=row["settle_for"],
        )

    async def _fetch_one(self, name: str, *arguments: Any) -> Any:
        return await _defer_cancellation(self._execute(name, "fetchrow", arguments))

    async def _fetch_value(self, name: str, *arguments: Any) -> Any:
        return await _defer_cancellation(self._execute(name, "fetchval", arguments))

    async def _execute(
        self,
        name: str,
        method: str,
        arguments: Sequence[Any],
        *,
        max_retry_seconds: float = math.inf,
    ) -> Any:
        seconds = min(self._retry_for, max_retry_seconds)
        with translate_errors(describe_query(name)):
            async with self._lock:
                return await retry_transient(seconds, self._execute_once, method, get_query(name), arguments)

    async def _execute_once(self, method: str, text: str, arguments: Sequence[Any]) -> Any:
        """Run a statement once, terminating the connection on a timeout. The task must not be cancelled."""
        connection = await self._ensure_connection()
        loop = asyncio.get_running_loop()
        timer = loop.call_later(self._timeouts.command, connection.terminate)
        try:
            return await getattr(connection, method)(text, *arguments)
        finally:
            timer.cancel()

    async def _ensure_connection(self) -> Any:
        if self._connection is not None and not self._connection.is_closed():
            return self._connection
        connection = await open_connection(self._dsn, application_name=self._application_name, timeouts=self._timeouts)
        try:
            await self._check_server(connection)
        except BaseException:
            connection.terminate()
            raise
        self._connection = connection
        return connection

    async def _check_server(self, connection: Any) -> None:
        """Check the server in a separate task, so that a cancellation does not reach the driver."""
        task = asyncio.ensure_future(check_server(connection, allow_unsafe_fsync=self._allow_unsafe_fsync))
        done, _ = await asyncio.wait({task}, timeout=self._timeouts.command)
        if not done:
            connection.terminate()
        await task


async def _defer_cancellation(coroutine: Coroutine[Any, Any, T]) -> T:
    """Finish ``coroutine`` before raising any cancellation, with the coroutine's error as its cause."""
    outcome = await run_shielded(coroutine)
    if outcome.cancelled is not None:
        raise outcome.cancelled from outcome.error
    return outcome.result()
