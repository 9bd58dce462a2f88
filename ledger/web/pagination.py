"""Cursor-based pagination for the lists of the API and the dashboard.

A cursor is an opaque string that a client sends back to get the next page. A cursor contains nothing secret, so it has
a checksum but no signature. The checksum also covers the list's name and filters, which together are called the
*scope*. The server can therefore detect both a corrupted cursor and a cursor from a different list.
"""

import base64
import hashlib
import json
from collections.abc import AsyncIterator, Callable, Sequence
from dataclasses import astuple
from datetime import UTC, datetime
from typing import Annotated, Any

from pydantic import AfterValidator, AwareDatetime
from starlette.responses import Response, StreamingResponse

from ledger.audit.history.changes import ChangeFilter
from ledger.audit.history.timeline import Entry, list_timeline
from ledger.core.errors import UsageError
from ledger.core.models import Page
from ledger.lifecycle.run import Run
from ledger.store.changes import ChangeKey, Selection
from ledger.store.ledger import Ledger
from ledger.store.runs import Operation, OperationFilter, RunFilter


def to_utc(value: datetime) -> datetime:
    """Convert a timestamp to UTC.

    Raises:
        ValueError: The timestamp has no time zone, or is out of range in UTC.
    """
    if value.tzinfo is None:
        raise ValueError("the timestamp needs a time zone")
    try:
        return value.astimezone(UTC)
    except OverflowError:
        raise ValueError("the year must be between 1 and 9999 in UTC") from None


UtcDatetime = Annotated[AwareDatetime, AfterValidator(to_utc)]
"""A timestamp parameter, converted on input so that later conversions cannot overflow."""


_CHECKSUM_SIZE = 8
_MAX_INTEGER = 2**63 - 1

Part = int | str | datetime


def build_page[T](items: list[T], limit: int, scope: Sequence[Any], get_key: Callable[[T], Sequence[Part]]) -> Page[T]:
    """Return a page of ``limit`` items. Read one item more than that, which shows whether the list continues."""
    cursor = encode_cursor(scope, get_key(items[limit - 1])) if len(items) > limit else None
    return Page(items=items[:limit], next=cursor)


def paginate_list[T](items: Sequence[T], cursor: str | None, limit: int, scope: Sequence[Any]) -> Page[T]:
    """Return a page of a list that is in memory as a whole. Its cursor is an offset."""
    start = decode_cursor(cursor, scope, (int,))[0] if cursor else 0
    end = start + limit
    return Page(items=list(items[start:end]), next=encode_cursor(scope, (end,)) if end < len(items) else None)


async def paginate_runs(
    ledger: Ledger, filters: RunFilter, cursor: str | None, limit: int, *, messages: bool = False
) -> Page[Run]:
    """Return a page of runs, newest first. ``messages`` includes the texts of their failures."""
    scope = ["runs", *astuple(filters)]
    before = decode_cursor(cursor, scope, (datetime, int, int)) if cursor else None
    runs = list(await ledger.runs.list_all(filters, before=before, limit=limit + 1))
    if not messages:
        runs = [run.redact() for run in runs]
    return build_page(runs, limit, scope, lambda run: (run.committed_at, run.binding_id, run.committed_position))


async def paginate_operations(
    ledger: Ledger, run: Run, filters: OperationFilter, cursor: str | None, limit: int
) -> Page[Operation]:
    """Return a page of a run's operations, in plan order."""
    scope = ["operations", run.binding_id, run.run_id, *astuple(filters)]
    after = decode_cursor(cursor, scope, (int,))[0] if cursor else -1
    operations = await ledger.runs.list_operations(run, filters, after=after, limit=limit + 1)
    return build_page(operations, limit, scope, lambda operation: (operation.ordinal,))


async def paginate_timeline(
    ledger: Ledger, where: ChangeFilter, selection: Selection, cursor: str | None, limit: int, *, newest_first: bool
) -> Page[Entry]:
    """Return a page of ``selection``. The cursor belongs to ``where`` and the order, so it outlasts new events."""
    scope = ["changes", selection.binding.id, newest_first, *astuple(where)]
    after = ChangeKey(*decode_cursor(cursor, scope, (int, int, str, str))) if cursor else None
    entries = await list_timeline(ledger, selection, after=after, limit=limit + 1, newest_first=newest_first)
    return build_page(entries, limit, scope, lambda entry: entry.key)


async def stream_download(chunks: AsyncIterator[str], extension: str, *, prefix: str = "") -> Response:
    """Return the response that sends a whole history as a file, instead of in pages."""
    first = await anext(chunks)  # An error up to here still gets its own response.

    async def send() -> AsyncIterator[str]:
        yield prefix + first
        async for chunk in chunks:
            yield chunk

    headers = {"Content-Disposition": f'attachment; filename="history.{extension}"'}
    return StreamingResponse(send(), media_type=f"text/{extension}", headers=headers)


def encode_cursor(scope: Sequence[Any], parts: Sequence[Part]) -> str:
    """Return the cursor that continues a list after the item whose sort key is ``parts``."""
    values = [part.isoformat() if isinstance(part, datetime) else part for part in parts]
    payload = json.dumps(values, separators=(",", ":")).encode()
    return base64.urlsafe_b64encode(_compute_checksum(scope, payload) + payload).rstrip(b"=").decode()


def decode_cursor(cursor: str, scope: Sequence[Any], kinds: Sequence[type[Part]]) -> tuple[Any, ...]:
    """Return the key in a cursor. ``kinds`` are the types of its parts.

    Raises:
        UsageError: The cursor is malformed or was created for a different ``scope``.
    """
    try:
        data = base64.b64decode(cursor.encode("ascii") + b"=" * (-len(cursor) % 4), altchars=b"-_", validate=True)
        payload = data[_CHECKSUM_SIZE:]
        if data[:_CHECKSUM_SIZE] != _compute_checksum(scope, payload):
            raise ValueError(cursor)
        return tuple(_decode_part(value, kind) for value, kind in zip(json.loads(payload), kinds, strict=True))
    except ValueError, TypeError, RecursionError:
        raise UsageError(
            "The cursor is malformed, or belongs to a different list or different filters.",
            next_action="start again without a cursor",
        ) from None


def _decode_part(value: Any, kind: type[Part]) -> Part:
    """Return one part of a key. Raise ``ValueError`` if PostgreSQL would refuse it as a parameter."""
    if kind is datetime:
        return to_utc(datetime.fromisoformat(value))
    if type(value) is not kind or (isinstance(value, int) and not 0 <= value <= _MAX_INTEGER):
        raise ValueError(value)
    if isinstance(value, str) and b"\0" in value.encode():  # encode() raises ValueError for a lone surrogate.
        raise ValueError(value)
    return value


def _compute_checksum(scope: Sequence[Any], payload: bytes) -> bytes:
    return hashlib.sha256(json.dumps(scope, default=str).encode() + payload).digest()[:_CHECKSUM_SIZE]
