"""Paginated history and blame. Previous values and resumptions are loaded only for the entries returned."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from ledger.audit.history.objects import Assertion, AttributeBlame, ObjectHistory, build_assertions, load_details
from ledger.store.ledger import Ledger
from ledger.store.queries.records import BindingRow

_DETAIL_KEYS = ("before", "resumed")


async def load_history_page(
    ledger: Ledger, row: BindingRow, key: bytes, *, before: int | None, limit: int
) -> ObjectHistory | None:
    """Return an object's last ``limit`` assertions before position ``before``, oldest first, or None if it has none."""
    page = build_assertions(await ledger.list_object_outcomes(row.id, key, before=before, limit=limit))
    if any(None in assertion.fields.values() for assertion in page):
        # An outcome on another page may show that a null field is a relationship, and so was not sent.
        positions = {assertion.outcome.position for assertion in page}
        assertions = build_assertions(await ledger.list_object_outcomes(row.id, key))
        page = [assertion for assertion in assertions if assertion.outcome.position in positions]
    return _build_history(row, await load_details(ledger, row.id, page)) if page else None


async def load_blame_summary(ledger: Ledger, row: BindingRow, key: bytes, *, limit: int) -> dict[str, Any] | None:
    """Return an object's blame, or None if it has no outcome on this binding.

    Unlike in :meth:`ObjectHistory.blame`, each list has at most ``limit`` entries, newest first, and a ``*_total``.
    """
    assertions = build_assertions(await ledger.list_object_outcomes(row.id, key))
    if not assertions:
        return None
    history = _build_history(row, assertions)
    attributes, deletes = history.blame_attributes(), history.list_recorded_deletes()
    current = {
        assertion.outcome.position: assertion
        for attribute in attributes
        for assertion in (attribute.last, *_take_newest(attribute.in_doubt, limit))
        if assertion
    }
    detailed = dict(zip(current, await load_details(ledger, row.id, list(current.values())), strict=True))
    return {
        **history.describe_object(),
        "node_id": history.get_node_id(),
        "attributes": [_summarise(attribute, detailed, limit) for attribute in attributes],
        "deletes_recorded": [_drop_details(delete.provenance) for delete in _take_newest(deletes, limit)],
        "deletes_recorded_total": len(deletes),
    }


def _summarise(attribute: AttributeBlame, detailed: Mapping[int, Assertion], limit: int) -> dict[str, Any]:
    current = AttributeBlame(
        attribute.name,
        None if attribute.last is None else detailed[attribute.last.outcome.position],
        earlier=(),
        in_doubt=[detailed[entry.outcome.position] for entry in _take_newest(attribute.in_doubt, limit)],
    )
    return current.to_dict() | {
        "earlier": [_drop_details(attribute.describe(entry)) for entry in _take_newest(attribute.earlier, limit)],
        "earlier_total": len(attribute.earlier),
        "in_doubt_total": len(attribute.in_doubt),
    }


def _build_history(row: BindingRow, assertions: Sequence[Assertion]) -> ObjectHistory:
    operation = assertions[-1].operation
    identity = operation.get("identity")
    identity = dict(sorted(identity.items())) if isinstance(identity, dict) else {}
    return ObjectHistory(row.url, row.branch, str(operation.get("kind")), identity, assertions)


def _take_newest(entries: Sequence[Assertion], limit: int) -> Sequence[Assertion]:
    return entries[: -limit - 1 : -1]


def _drop_details(entry: Mapping[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in entry.items() if name not in _DETAIL_KEYS}
