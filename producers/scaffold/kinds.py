"""The second stage: pair each table with a kind."""

from __future__ import annotations

import sys
from collections.abc import Collection, Sequence
from dataclasses import dataclass

from ledger.core.schema import Kind
from producers.config.model import FilterTable
from producers.scaffold.catalog import Column, Table, find_synonyms, list_nouns, stem
from producers.scaffold.schema import Schema


@dataclass(frozen=True, slots=True)
class Pair:
    """A table and its kind. ``guess`` says why they were paired, unless their names mean the same."""

    table: Table
    kind: Kind
    guess: str = ""


def pair_tables(tables: Sequence[Table], schema: Schema) -> list[Pair]:
    """Return the pairs in the order of the tables. A table for which the schema has no kind is left out."""
    pairs: dict[Table, Pair] = {}
    for pair in _list_candidates(tables, schema):
        if pair.table not in pairs and _is_free(pair, pairs.values()):
            pairs[pair.table] = pair

    pending = list(pairs.values())
    while pending:
        for pair in _follow_links(pending.pop(0), tables, schema):
            # The kind need not be free: one Organization may be both a manufacturer and a provider.
            if all(other.endpoint != pair.table.endpoint for other in pairs):
                pairs[pair.table] = pair
                pending.append(pair)
    return [pairs[table] for table in tables if table in pairs]


def _is_free(pair: Pair, others: Collection[Pair]) -> bool:
    if pair.table.shares_kind:
        return True
    return all(other.table.shares_kind for other in others if other.kind is pair.kind)


def _list_candidates(tables: Sequence[Table], schema: Schema) -> list[Pair]:
    """Return each table with each kind that has one of its names, best first."""
    ranked: list[tuple[tuple[int, int, int], Pair]] = []
    for table in tables:
        nouns = list_nouns(table.name)
        names = [*nouns, *map(stem, table.guesses)]
        for kind in schema.kinds:
            kind_names = schema.list_kind_names(kind)
            position = next((index for index, name in enumerate(names) if name in kind_names), None)
            if position is None:
                continue
            is_guess = position >= len(nouns)
            pair = Pair(table, kind, f"the schema has no kind for a {table.name}" if is_guess else "")
            ranked.append((_rank(pair, position, schema), pair))
    return [pair for _, pair in sorted(ranked, key=lambda item: item[0])]


def _rank(pair: Pair, position: int, schema: Schema) -> tuple[int, int, int]:
    """Return a sort key: the better name, then the kind with more of the table's columns, then the same namespace."""
    table, kind = pair.table, pair.kind
    # A NetBox location is a room. A schema's Location more likely holds sites, if nothing else does.
    if stem(table.name) == stem("location"):
        position = sys.maxsize
    fields = set(map(stem, [*kind.attributes, *kind.relationships]))
    shared = sum(not fields.isdisjoint(column.list_names()) for column in table.columns)
    is_same_namespace = stem(schema.get_namespace(kind)) == stem(table.endpoint.partition(".")[0])
    return position, -shared, -is_same_namespace


def _follow_links(pair: Pair, tables: Sequence[Table], schema: Schema) -> list[Pair]:
    """Pair the peers of links with the peers of the relationships of the same name, whatever that kind is called."""
    found = []
    for column in pair.table.columns:
        peer_tables = [table for table in tables if (table.endpoint,) == column.peers]
        kind = _find_peer_kind(pair.kind, column, schema)
        if kind is not None and len(peer_tables) == 1:
            found.append(Pair(peer_tables[0], kind, f"it is the {column.name} of {pair.kind.kind}"))
    return found


def _find_peer_kind(kind: Kind, column: Column, schema: Schema) -> Kind | None:
    for relationship in kind.relationships.values():
        # In a hierarchy, "parent" and "location" can be anything.
        is_specific = relationship.kind != "Hierarchy" and relationship.name != "location"
        if is_specific and stem(relationship.name) in find_synonyms(column.name):
            return next((peer for peer in schema.kinds if peer.kind == relationship.peer), None)
    return None


def build_filters(pair: Pair, pairs: Sequence[Pair]) -> list[FilterTable]:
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
