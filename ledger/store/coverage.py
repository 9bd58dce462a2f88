"""Storage of coverage reports that grows with change, not with the inventory (ADR 0029).

A line with an operation is a row of its plan. The others are stored once in a pool, and a plan lists ranges of their
IDs. In sorted order, they fill the ordinals that the plan's own rows leave free.
"""

from __future__ import annotations

import asyncio
import json
import re
from collections import defaultdict
from collections.abc import AsyncIterator, Sequence
from typing import Any, NamedTuple

from ledger.events.catalog import StoredEvent
from ledger.plan.canonical import canonical_json_text, canonical_operation_id
from ledger.store.database import Session
from ledger.store.sql_files import get_query

_PAGE_LINES = 5000
_POOLED_LINE = re.compile(r'(\{"action":"(?:none|skip)",.*,"tier":)(0|[1-9][0-9]{0,8})\}\n')
_WRITE_PREFIXES = ('{"action":"create"', '{"action":"update"')
_LASTING_KEYS = ("kind", "identity", "entry", "filters", "providers", "reason")


class _PooledLine(NamedTuple):
    """A line as the pool holds it. ``prefix`` is its text up to the value of ``tier``, which each plan supplies."""

    tier: int
    sort_key: str
    prefix: str


async def store_coverage(connection: Any, checksum: bytes, chunks: AsyncIterator[tuple[int, list[str]]]) -> None:
    """Add a report, given as ``(first ordinal, lines)`` chunks, to an open plan."""
    ids_by_tier: defaultdict[int, list[int]] = defaultdict(list)
    last_order = (0, "")
    async for first, texts in chunks:
        own: list[str | None] = list(texts)
        pooled: list[_PooledLine] = []
        for index, line in enumerate(await asyncio.to_thread(list, map(_split_line, texts))):
            # Sorting could not put a line back that is out of order.
            if line is not None and (line.tier, line.sort_key) > last_order:
                last_order, own[index] = (line.tier, line.sort_key), None
                pooled.append(line)
        await connection.execute(get_query("add_plan_coverage"), checksum, first, own)
        if pooled:
            ids = await connection.fetchval(get_query("pool_coverage"), *_get_columns(pooled))
            for line, line_id in zip(pooled, ids, strict=True):
                ids_by_tier[line.tier].append(line_id)
    for tier, ids in ids_by_tier.items():
        await connection.execute(get_query("add_plan_coverage_range"), checksum, tier, ids)


async def iter_coverage(session: Session, checksum: bytes) -> AsyncIterator[bytes]:
    """Yield the lines of a plan's report in their original order."""
    pooled, position = _iter_pooled_lines(session, checksum), 0
    async for rows in _iter_own_pages(session, checksum):
        for ordinal, text in rows:
            while position < ordinal and (line := await anext(pooled, None)):
                position += 1
                yield line
            position += 1
            yield text.encode()
    async for line in pooled:
        yield line


async def pool_next_lines(session: Session, checksum: bytes, events: AsyncIterator[StoredEvent]) -> None:
    """Pool the lines that later plans are expected to have for the objects that a run wrote.

    ``events`` are those of the run. Its writes are in the order of the report, so both are read once.
    """
    applied = (event async for event in events if event.kind == "operation.applied")
    async for rows in _iter_own_pages(session, checksum):
        texts = [text for _, text in rows if text.startswith(_WRITE_PREFIXES)]
        written: list[tuple[dict[str, Any], StoredEvent]] = []
        for record in await asyncio.to_thread(list, map(json.loads, texts)):
            async for event in applied:  # Steps have no line, and are passed over.
                if event.operation_id == record.get("operation_id"):
                    written.append((record, event))
                    break
        if lines := await asyncio.to_thread(_predict_lines, written):
            await session.fetch_value("pool_coverage", *_get_columns(lines))
        if len(written) < len(texts):
            return


def _predict_lines(written: Sequence[tuple[dict[str, Any], StoredEvent]]) -> list[_PooledLine]:
    """Return the lines of written objects as the planner's ``cover_unchanged`` builds them."""
    lines = []
    # Unchanged objects of one kind share a tier, so this order keeps the ranges of a tier few.
    for record, event in sorted(written, key=lambda pair: str(pair[0].get("kind"))):
        unchanged = {key: record[key] for key in _LASTING_KEYS if key in record}
        unchanged["action"] = "skip" if "reason" in record else "none"
        unchanged["destination_id"] = json.loads(event.body)["node_id"]
        if lost := [item for item in record.get("conflicts", ()) if item["status"] in ("open", "overruled")]:
            unchanged["conflicts"] = lost
        if line := _split_line(canonical_json_text({**unchanged, "tier": 0}) + "\n"):
            lines.append(line)
    return lines


def _split_line(text: str) -> _PooledLine | None:
    """Return the pooled form of a line, or None if it has an operation or is malformed."""
    match = _POOLED_LINE.fullmatch(text)
    if match is None:
        return None
    try:
        record = json.loads(text)
        line_id = canonical_operation_id(record["action"], record["kind"], record["identity"])
        return _PooledLine(int(match[2]), f"{line_id}{record['entry']['index']:04d}", match[1])  # H24
    except (KeyError, TypeError, ValueError):
        return None


def _get_columns(lines: Sequence[_PooledLine]) -> tuple[list[str], list[str]]:
    return [line.prefix for line in lines], [line.sort_key for line in lines]


async def _iter_own_pages(session: Session, checksum: bytes) -> AsyncIterator[list[Any]]:
    """Yield the plan's own rows in pages of ``(ordinal, line)``."""
    ordinal = 0
    while True:
        rows = await session.fetch_all("coverage_lines", checksum, ordinal, _PAGE_LINES)
        yield rows
        if len(rows) < _PAGE_LINES:
            return
        ordinal = rows[-1]["ordinal"] + 1


async def _iter_pooled_lines(session: Session, checksum: bytes) -> AsyncIterator[bytes]:
    for tier, ids in await session.fetch_all("pooled_coverage_ids", checksum):
        for start in range(0, len(ids), _PAGE_LINES):
            for (prefix,) in await session.fetch_all("pooled_coverage", ids[start : start + _PAGE_LINES]):
                yield f"{prefix}{tier}}}\n".encode()
