"""Drafting a mapping entry, with its filters, fields and identifiers, for each table that has a kind.

The pair of "lag interface" and ``InterfaceLag``, for example, gives an entry that selects the interfaces of type
``lag``, maps the columns that the kind has fields for, and is identified by ``device`` and ``name``.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from ledger.plan.keys import get_candidate_keys
from producers.config.model import FilterTable
from producers.planner.extract.mapping import NAMESPACE_FIELD, has_namespace
from producers.scaffold.attributes import AttributeMapper
from producers.scaffold.draft import DraftEntry, UnmappableError
from producers.scaffold.inventory import Inventory
from producers.scaffold.links import LinkMapper
from producers.scaffold.pairing import Pair
from producers.scaffold.schema import Schema


@dataclass(frozen=True, slots=True)
class MappingDraft:
    """The entries and, by endpoint, why tables that have a kind cannot be mapped. Tables can share an endpoint."""

    entries: Sequence[DraftEntry]
    reasons: dict[str, list[str]]


def draft_entries(inventory: Inventory, pairs: Sequence[Pair], schema: Schema, *, can_extend: bool) -> MappingDraft:
    """Return the entries of all pairs that can be mapped, each after those of its derived peers."""
    started = [_start_entry(inventory, pair, pairs) for pair in pairs]
    attributes = AttributeMapper(inventory, schema, can_extend)
    links = LinkMapper(schema, started, by_name=not inventory.catalog.tables, can_extend=can_extend)

    entries: list[DraftEntry] = []
    mappable: list[Pair] = []
    reasons: dict[str, list[str]] = {}
    for pair, entry in zip(pairs, started, strict=True):
        try:
            attributes.map_attributes(entry)
            derived = links.map_relationships(entry)
            attributes.fill_mandatory(entry)
            entry.identifiers = _choose_identifiers(entry)
        except UnmappableError as reason:
            reasons.setdefault(pair.table.endpoint, []).append(str(reason))
        else:
            entries += [*derived, entry]
            mappable.append(pair)
    if not reasons:
        return MappingDraft(entries, reasons)

    # The entries may refer to the kinds that failed, so start again without those.
    retry = draft_entries(inventory, mappable, schema, can_extend=can_extend)
    for endpoint, further in retry.reasons.items():
        reasons.setdefault(endpoint, []).extend(further)
    return MappingDraft(retry.entries, reasons)


def _start_entry(inventory: Inventory, pair: Pair, pairs: Sequence[Pair]) -> DraftEntry:
    entry = DraftEntry(pair.table, pair.kind, inventory.read(pair.table.endpoint))
    for condition in _build_filters(pair, pairs):
        entry.add_filter(condition)
    if pair.guess:
        entry.comments.append(f"Guess: this kind, because {pair.guess}.")
    return entry


def _build_filters(pair: Pair, pairs: Sequence[Pair]) -> list[FilterTable]:
    """Return the filters that select a table's rows from its endpoint."""
    where = pair.table.where
    if where is None:
        return []
    if where.contains:
        return [FilterTable(field=where.column, operation="contains", value=where.contains)]
    if where.values:
        return [FilterTable(field=where.column, operation="in", value=list(where.values))]
    taken: list[str] = []
    for other in pairs:
        if other.table.endpoint == pair.table.endpoint and other.table.where is not None:
            taken += other.table.where.values
    return [FilterTable(field=where.column, operation="not in", value=taken)] if taken else []


def _choose_identifiers(entry: DraftEntry) -> tuple[str, ...]:
    """Return the fields of the first of the kind's keys that the entry fills."""
    keys = get_candidate_keys(entry.kind, entry.fields)
    if not keys:
        raise UnmappableError(f"{entry.kind.kind} has no key, so its objects cannot be recognised")
    for key in keys:
        names = list(dict.fromkeys(path.field for path in key))
        if has_namespace(entry.kind) and NAMESPACE_FIELD in names and NAMESPACE_FIELD not in entry.fields:
            names.remove(NAMESPACE_FIELD)  # The objects go to the default namespace.
        if all(name in entry.fields for name in names):
            return tuple(names)
    raise UnmappableError(f"the source does not give the key of {entry.kind.kind}")
