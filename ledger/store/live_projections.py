"""Read-only queries for auditing the live projections."""

from __future__ import annotations

from collections.abc import AsyncGenerator, Awaitable, Sequence
from contextlib import aclosing
from typing import Any

from ledger.store.database import PAGE_SIZE, Session, read_ahead


class LiveProjectionQueries:
    """The projection audit methods of ``Ledger``."""

    _session: Session

    async def get_live_cursor(self, projection: str, version: int, binding_id: int) -> tuple[int, bytes] | None:
        """Return the position and hash of the last processed event, or None if the projection was never built."""
        row = await self._session.fetch_one("projection_cursor", projection, version, "live", binding_id)
        return None if row is None else (row["position"], row["hash"])

    async def count_live_documents(self, projection: str, version: int, binding_id: int) -> int:
        """Count the documents independently of pagination."""
        return int(await self._session.fetch_value("count_live_documents", projection, version, binding_id))

    async def iter_encoded_documents(
        self, projection: str, version: int, binding_id: int
    ) -> AsyncGenerator[Sequence[bytes], None]:
        """Yield batches of documents, each encoded as its length-prefixed subject, item and text."""

        def fetch_page(key: tuple[str | None, str | None]) -> Awaitable[list[Any]]:
            return self._session.fetch_all("hashed_documents_page", projection, version, binding_id, *key, PAGE_SIZE)

        def get_last_key(rows: list[Any]) -> tuple[str | None, str | None]:
            return _decode_key(rows[-1][0])

        start: tuple[str | None, str | None] = (None, None)
        async with aclosing(read_ahead(fetch_page, start, get_last_key)) as pages:
            async for rows in pages:
                yield [encoded for (encoded,) in rows]


def _decode_key(encoded: bytes) -> tuple[str, str]:
    """Return the subject and item of an encoded document."""
    item_offset = 8 + int.from_bytes(encoded[:8], "big")
    document_offset = item_offset + 8 + int.from_bytes(encoded[item_offset : item_offset + 8], "big")
    return encoded[8:item_offset].decode(), encoded[item_offset + 8 : document_offset].decode()
