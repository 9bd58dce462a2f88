"""Content-addressed storage of plans, manifests and event details. Lines include their newline."""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Collection, Iterable, Iterator, Sequence
from contextlib import aclosing
from itertools import islice
from typing import Any

from ledger.store.coverage import iter_coverage, store_coverage
from ledger.store.database import PAGE_SIZE, Session, read_ahead, transaction
from ledger.store.errors import StoreError
from ledger.store.records import PlanRows, StoredArtifact, StoredOperation, StoredPlan
from ledger.store.sql_files import get_query

_CHUNK_LINES = 5000
_CHUNK_BYTES = 8 * 1024 * 1024


class PlanQueries:
    """The plan methods of ``Ledger``. The iterators raise ``StoreError`` for an unknown checksum."""

    _session: Session

    async def store_plan(
        self,
        *,
        checksum: str,
        body: bytes,
        lines: Collection[bytes],
        object_keys: Collection[bytes],
        coverage: Collection[bytes] | None,
        claims: Collection[bytes] | None = None,
    ) -> None:
        """Store a plan in one transaction. If it already exists, only compare it.

        The collections are read in chunks, and read again if the call is retried.

        Args:
            checksum: The plan checksum in hex. The database recomputes it.
            body: The checksummed part of the manifest.
            lines: The operation lines in plan order.
            object_keys: The 32-byte object key of each line.
            coverage: The coverage lines, or None if the plan has no coverage report.
            claims: The lines of the claims file, if the plan has one.

        Raises:
            AlarmError: The content does not match the checksum or the stored plan.
            StoreError: The numbers of lines and keys differ.
        """
        if len(lines) != len(object_keys):
            raise StoreError(
                f"The plan has {len(lines)} lines but {len(object_keys)} object keys.",
                checked="the object keys of a plan",
                expected=f"{len(lines)}, one for each line",
                found=str(len(object_keys)),
                next_action="compute a key for each operation",
            )
        digest = None if coverage is None else await asyncio.to_thread(_hash_lines, coverage)
        count = None if coverage is None else len(coverage)
        header = (bytes.fromhex(checksum), body.decode(), len(lines), count, digest)

        async def insert(connection: Any) -> None:
            async with transaction(connection):
                if await connection.fetchval(get_query("open_plan"), *header):
                    await _add_lines(connection, header[0], lines, object_keys)
                    await store_coverage(connection, header[0], _read_chunks(coverage or ()))
                    async for first, texts in _read_chunks(claims or ()):
                        await connection.execute(get_query("add_plan_claims"), header[0], first, "".join(texts))
                    await connection.execute(get_query("seal_plan"), header[0])

        await self._session.run(insert, action="store the plan")

    async def get_plan(self, checksum: str) -> StoredPlan | None:
        """Return the header of a stored plan, or None."""
        row = await self._session.fetch_one("plan", bytes.fromhex(checksum))
        if row is None:
            return None
        digest: bytes | None = row["coverage_digest"]
        return StoredPlan(
            checksum,
            row["body"].encode(),
            row["operations_count"],
            row["coverage_count"],
            None if digest is None else digest.hex(),
            row["seals"],
        )

    async def iter_plan_lines(self, checksum: str) -> AsyncIterator[bytes]:
        """Yield the operation lines of a plan in order."""
        await self._require_plan(checksum)
        async for row in self._iter_rows("plan_lines", checksum):
            yield row["line"].encode()

    async def iter_plan_operations(self, checksum: str) -> AsyncIterator[StoredOperation]:
        """Yield the operation lines of a plan with their lookup columns."""
        await self._require_plan(checksum)
        async for row in self._iter_rows("plan_operations", checksum):
            yield StoredOperation(row["line"].encode(), row["operation_id"], row["object_key"])

    async def iter_plan_batches(
        self, checksum: str
    ) -> AsyncGenerator[tuple[Sequence[bytes], Sequence[bytes], Sequence[bytes]], None]:
        """Yield the operations of a plan as batches of ``(lines, operation IDs, object keys)``."""
        await self._require_plan(checksum)
        plan, row_count = bytes.fromhex(checksum), 0

        def fetch_page(ordinal: int) -> Awaitable[list[Any]]:
            return self._session.fetch_all("plan_batch", plan, ordinal, PAGE_SIZE)

        def get_next_ordinal(rows: list[Any]) -> int:
            nonlocal row_count
            row_count += len(rows)
            return row_count

        async with aclosing(read_ahead(fetch_page, 0, get_next_ordinal)) as pages:
            async for rows in pages:
                lines, operation_ids, keys = zip(*rows, strict=True)
                yield lines, operation_ids, keys

    async def iter_coverage_lines(self, checksum: str) -> AsyncIterator[bytes]:
        """Yield the coverage lines of a plan in order, if it has any."""
        await self._require_plan(checksum)
        async for line in iter_coverage(self._session, bytes.fromhex(checksum)):
            yield line

    async def iter_claim_lines(self, checksum: str) -> AsyncIterator[bytes]:
        """Yield the lines of a plan's claims file in order, if it has any."""
        await self._require_plan(checksum)
        ordinal = 0
        while text := await self._session.fetch_value("claim_lines", bytes.fromhex(checksum), ordinal):
            for line in text.encode().splitlines(keepends=True):
                ordinal += 1
                yield line

    async def count_plan_rows(self, checksum: str) -> PlanRows:
        """Count the rows of a plan independently of pagination."""
        return PlanRows(**dict(await self._session.fetch_one("plan_rows", bytes.fromhex(checksum)) or {}))

    async def get_plan_lines(self, checksum: str, first: int, last: int) -> dict[int, tuple[bytes, bytes]]:
        """Return ``(object key, line)`` by ordinal, from ``first`` to ``last`` inclusive."""
        rows = await self._session.fetch_all("plan_lines_between", bytes.fromhex(checksum), first, last)
        return {row["ordinal"]: (row["object_key"], row["line"].encode()) for row in rows}

    async def get_coverage_line(self, checksum: str, ordinal: int) -> bytes | None:
        """Return the first coverage line from this ordinal on, or None. Pooled lines are passed over."""
        line: str | None = await self._session.fetch_value("coverage_line", bytes.fromhex(checksum), ordinal)
        return None if line is None else line.encode()

    async def find_update_coverage(self, checksum: str, node_id: str) -> bytes | None:
        """Return the coverage line for the update of a node, or None."""
        line: str | None = await self._session.fetch_value("coverage_of_update", bytes.fromhex(checksum), node_id)
        return None if line is None else line.encode()

    async def store_artifact(
        self, *, binding_id: int, run_id: str, checksum: str, source: str, manifest: bytes, digest: str
    ) -> None:
        """Store the raw manifest of a run. Retrying with the same content is safe.

        Raises:
            AlarmError: The run already has a different artifact.
            ConstraintRefusedError: The plan has not been stored.
        """
        await self._session.fetch_value(
            "store_artifact", binding_id, run_id, bytes.fromhex(checksum), source, manifest, bytes.fromhex(digest)
        )

    async def get_artifact(self, binding_id: int, run_id: str) -> StoredArtifact | None:
        """Return the stored manifest of a run, or None if the run was never verified."""
        row = await self._session.fetch_one("artifact", binding_id, run_id)
        if row is None:
            return None
        return StoredArtifact(
            run_id=row["run_id"],
            checksum=row["plan_checksum"].hex(),
            source=row["source"],
            manifest=row["manifest"],
            digest=row["artifact_digest"].hex(),
        )

    async def store_detail(self, data: bytes) -> str:
        """Store a list that is too large for an event body and return its SHA-256 in hex."""
        digest: bytes = await self._session.fetch_value("store_detail", data)
        return digest.hex()

    async def get_detail(self, sha256: str) -> bytes | None:
        """Return the data that :meth:`store_detail` stored under this digest, or None."""
        data: bytes | None = await self._session.fetch_value("detail", bytes.fromhex(sha256))
        return data

    async def _require_plan(self, checksum: str) -> None:
        if await self.get_plan(checksum) is None:
            raise StoreError(
                f"Plan {checksum} is not stored in the ledger.",
                checked="the stored plan",
                expected=f"a plan with checksum {checksum}",
                found="none",
                next_action="read the plan's files in its run directory instead",
            )

    async def _iter_rows(self, name: str, checksum: str) -> AsyncIterator[Any]:
        ordinal = 0
        while True:
            rows = await self._session.fetch_all(name, bytes.fromhex(checksum), ordinal, _CHUNK_LINES)
            for row in rows:
                yield row
            if len(rows) < _CHUNK_LINES:
                return
            ordinal += len(rows)


def _hash_lines(lines: Iterable[bytes]) -> bytes:
    digest = hashlib.sha256()
    for line in lines:
        digest.update(line)
    return digest.digest()


async def _add_lines(connection: Any, checksum: bytes, lines: Iterable[bytes], keys: Iterable[bytes]) -> None:
    remaining_keys = iter(keys)
    async for first, texts in _read_chunks(lines):
        chunk_keys = await asyncio.to_thread(list, islice(remaining_keys, len(texts)))
        await connection.execute(get_query("add_plan_lines"), checksum, first, texts, chunk_keys)


async def _read_chunks(lines: Iterable[bytes]) -> AsyncIterator[tuple[int, list[str]]]:
    """Yield ``(first ordinal, lines)`` chunks. They are read in a thread so that lease renewal is not blocked."""
    chunks = _split_lines(lines)
    first = 0
    while texts := await asyncio.to_thread(next, chunks, None):
        yield first, texts
        first += len(texts)


def _split_lines(lines: Iterable[bytes]) -> Iterator[list[str]]:
    """Split lines into chunks of limited count and size. An oversized line forms its own chunk."""
    texts: list[str] = []
    size = 0
    for line in lines:
        if texts and (len(texts) >= _CHUNK_LINES or size + len(line) > _CHUNK_BYTES):
            yield texts
            texts, size = [], 0
        texts.append(line.decode())
        size += len(line)
    if texts:
        yield texts
