"""Object search, history and blame."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from datetime import UTC
from typing import Any

from ledger.app.queries import object_models as models
from ledger.app.queries.cursors import decode_cursor, encode_cursor
from ledger.app.queries.errors import NotFoundError, build_not_found_error
from ledger.app.queries.reader import LedgerReader
from ledger.audit.history.lookup import find_partial_matches
from ledger.audit.history.object_pages import load_blame_summary, load_history_page
from ledger.audit.history.objects import get_outcome_name
from ledger.audit.model.records import try_parse_object
from ledger.events.commit import format_utc
from ledger.plan.format.canonical import object_key
from ledger.store.queries.records import BindingRow, ObjectOutcome, RecentOutcome

MAX_ITEMS = 20
"""Maximum number of search candidates, and of entries in each list of a blame."""

RECENT_EVENTS = 200
"""Number of events at the end of a log that are searched for recent objects."""


class ObjectReader:
    """Reads objects. Safe for concurrent use; every method may raise ``StoreError``."""

    def __init__(self, reader: LedgerReader) -> None:
        self._reader = reader
        self._ledger = reader.ledger

    async def find(
        self, kind: str, identities: Sequence[Mapping[str, Any]], binding_id: int | None = None
    ) -> list[models.ObjectView]:
        """Return the object on every binding that knows it, or partial matches if there is no exact one.

        Args:
            kind: The object's kind.
            identities: Alternative interpretations of its identity. The first one that matches is used.
            binding_id: Search only this binding.

        Raises:
            UnserializablePayloadValueError: An identity cannot be encoded.
            NotFoundError: The binding does not exist.
        """
        rows = await self._select_bindings(binding_id)
        for key in [object_key(kind, identity) for identity in identities]:
            if match := await self._find_by_key(rows, key):
                return match
        for identity in identities:
            if candidates := await find_partial_matches(self._ledger, rows, kind, identity):
                keys = [object_key(kind, candidate) for candidate in candidates[:MAX_ITEMS]]
                return [match for key in keys for match in await self._find_by_key(rows, key)]
        return []

    async def _find_by_key(self, rows: Sequence[BindingRow], key: bytes) -> list[models.ObjectView]:
        latest = [(row, await self._ledger.list_object_outcomes(row.id, key, limit=1)) for row in rows]
        return [_build_object_view(row, outcomes[0], key) for row, outcomes in latest if outcomes]

    async def list_recent(self, binding_id: int, *, limit: int) -> list[models.ObjectView]:
        """Return the most recently attempted objects of a binding, newest first."""
        row = await self._reader.get_binding_row(binding_id)
        objects: dict[bytes, models.ObjectView] = {}
        for outcome in await self._ledger.list_recent_outcomes(row.id, scan_limit=RECENT_EVENTS):
            if len(objects) < limit and outcome.object_key not in objects:
                objects[outcome.object_key] = _build_object_view(row, outcome, outcome.object_key)
        return list(objects.values())

    async def get_history(
        self, binding_id: int, key: str, *, cursor: str | None, limit: int
    ) -> models.ObjectHistoryView:
        """Return one page of an object's history, newest first.

        Raises:
            InvalidCursorError: The cursor is invalid.
            NotFoundError: The binding or the object is not in the ledger.
        """
        row = await self._reader.get_binding_row(binding_id)
        scope = ["history", binding_id, key]
        before = None if cursor is None else decode_cursor(cursor, scope, (int,))[0]
        history = await load_history_page(self._ledger, row, bytes.fromhex(key), before=before, limit=limit + 1)
        if history is None and before is None:
            raise _build_missing_object_error(row, key)
        entries = [] if history is None else history.to_dict()["assertions"][::-1]
        items = entries[:limit]
        return models.ObjectHistoryView.model_validate(
            {
                **(
                    history.describe_object()
                    if history
                    else {"url": row.url, "branch": row.branch, "kind": "", "identity": {}}
                ),
                "binding_id": binding_id,
                "object_key": key,
                "items": items,
                "next": encode_cursor(scope, (items[-1]["position"],)) if len(entries) > limit else None,
            }
        )

    async def get_blame(self, binding_id: int, key: str) -> models.BlameView:
        """Return the origin of each value of an object, or raise ``NotFoundError``."""
        row = await self._reader.get_binding_row(binding_id)
        document = await load_blame_summary(self._ledger, row, bytes.fromhex(key), limit=MAX_ITEMS)
        if document is None:
            raise _build_missing_object_error(row, key)
        return models.BlameView.model_validate({**document, "binding_id": binding_id, "object_key": key})

    async def _select_bindings(self, binding_id: int | None) -> list[BindingRow]:
        if binding_id is not None:
            return [await self._reader.get_binding_row(binding_id)]
        return await self._ledger.list_bindings()


def _build_object_view(row: BindingRow, outcome: ObjectOutcome | RecentOutcome, key: bytes) -> models.ObjectView:
    record = try_parse_object(outcome.line) or {}
    identity = record.get("identity")
    return models.ObjectView(
        binding_id=row.id,
        object_key=key.hex(),
        kind=str(record.get("kind")),
        identity=identity if isinstance(identity, dict) else {},
        outcome=get_outcome_name(outcome.kind),
        run_id=outcome.run_id,
        position=outcome.position,
        recorded_at=format_utc(outcome.recorded_at.astimezone(UTC)),
    )


def _build_missing_object_error(row: BindingRow, key: str) -> NotFoundError:
    return build_not_found_error(
        f"object {key[:12]}… on binding {row.id}",
        "look it up by kind and identity: GET /api/v1/objects?kind=KIND&identity={...}",
    )
