"""Choosing the kind for each table.

Names decide first: the table "device type" gets ``DcimDeviceType`` or, by a synonym, ``AcmeHardwareModel``. A table
that is left over can then get a kind through a link. If devices have a ``manufacturer`` on both sides, the table of
manufacturers gets the peer of that relationship, whatever it is called.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from ledger.core.errors import UsageError
from ledger.core.schema import Kind
from ledger.core.text import with_close_match
from producers.scaffold.catalog import Column, Table, find_synonyms, list_nouns, stem
from producers.scaffold.inventory import Inventory
from producers.scaffold.schema import SYSTEM_RELATIONSHIPS, Schema, is_built_in

NEW_KIND = "new"
NO_KIND = "none"


class Overrides:
    """The pairs that the user has chosen with ``--pair TABLE=KIND``.

    A table is given by its name or its endpoint, which stands for all of its tables that are not named. A kind is one
    of the schema, ``NEW_KIND`` or ``NO_KIND``.

    Raises:
        UsageError: A table or a kind does not exist, or a new kind is asked for although there is to be no extension.
    """

    def __init__(self, pairs: Mapping[str, str], tables: Sequence[Table], schema: Schema, *, can_extend: bool) -> None:
        table_names = sorted({name for table in tables for name in (table.name, table.endpoint)})
        kind_names = [*(kind.kind for kind in schema.kinds), NEW_KIND, NO_KIND]
        for table_name, kind_name in pairs.items():
            if table_name not in table_names:
                raise UsageError(
                    f"The source has no table {with_close_match(table_name, table_names)}.",
                    next_action="give --pair an endpoint, or a table that init lists when it runs without --pair",
                )
            if kind_name not in kind_names:
                raise UsageError(
                    f"The schema has no kind {with_close_match(kind_name, kind_names)}.",
                    next_action=f"give --pair a kind that is no generic, or {NEW_KIND} or {NO_KIND}",
                )
            if kind_name == NEW_KIND and not can_extend:
                raise UsageError(
                    f"A new kind for {table_name} needs a schema extension.", next_action="leave out --no-extension"
                )
        self._pairs = pairs

    def get(self, table: Table) -> str | None:
        """Return what the user has chosen for a table, if anything."""
        return self._pairs.get(table.name) or self._pairs.get(table.endpoint)

    def excludes(self, table: Table) -> bool:
        """Return whether a table must get no kind, not even a new one."""
        return self.get(table) == NO_KIND


@dataclass(frozen=True, slots=True)
class Pair:
    """A table and its kind. ``guess`` says why they were paired, unless their names mean the same."""

    table: Table
    kind: Kind
    guess: str = ""


class _Rank(NamedTuple):
    """How well a kind fits a table. The lowest rank wins, across all tables, and earlier fields count more.

    Attributes:
        is_room: The table chooses last: a NetBox location is a room, and a schema's Location more likely holds sites.
        is_substitute: The kind's name is only among the table's ``guesses``.
        is_isolated: The kind may be about something else, as an IdentityProvider is no provider of circuits.
        name_position: The position of the kind's name among the table's synonyms.
    """

    is_room: bool
    is_substitute: bool
    is_isolated: bool
    name_position: int
    negated_shared_columns: int
    is_other_namespace: bool


def pair_tables(
    tables: Sequence[Table], schema: Schema, inventory: Inventory, overrides: Overrides, *, can_extend: bool
) -> list[Pair]:
    """Return the pairs in the order of the tables. A table for which the schema has no kind is left out."""
    pairs: dict[Table, Pair] = {}
    for table in tables:
        if kind := schema.parsed.node(overrides.get(table) or ""):
            pairs[table] = Pair(table, kind)

    open_tables = [table for table in tables if overrides.get(table) is None]
    for pair in _list_candidates(open_tables, schema):
        if pair.table not in pairs and _is_free(pair, pairs.values()):
            pairs[pair.table] = pair

    pending = list(pairs.values())
    while pending:
        for pair in _follow_links(pending.pop(0), open_tables, schema):
            # The kind need not be free: one Organization may be both a manufacturer and a provider.
            if all(table.endpoint != pair.table.endpoint for table in pairs):
                pairs[pair.table] = pair
                pending.append(pair)
    return [pairs[table] for table in tables if table in pairs]


def _is_free(pair: Pair, others: Collection[Pair]) -> bool:
    if pair.table.shares_kind:
        return True
    return all(other.table.shares_kind for other in others if other.kind is pair.kind)


def _list_candidates(tables: Sequence[Table], schema: Schema) -> list[Pair]:
    """Return each table with each kind that has one of its names, best first."""
    matches = []
    for table in tables:
        names = [*list_nouns(table.name), *map(stem, table.guesses)]
        for kind in schema.kinds:
            kind_names = schema.list_kind_names(kind)
            position = next((index for index, name in enumerate(names) if name in kind_names), None)
            if position is not None:
                matches.append((table, kind, position))

    isolated = _find_isolated({kind.kind for _, kind, _ in matches}, schema)
    ranked = []
    for table, kind, position in matches:
        rank = _Rank(
            is_room=stem(table.name) == stem("location"),
            is_substitute=position >= len(list_nouns(table.name)),
            is_isolated=kind.kind in isolated,
            name_position=position,
            negated_shared_columns=-_count_shared_columns(table, kind),
            is_other_namespace=stem(schema.get_namespace(kind)) != stem(table.endpoint.partition(".")[0]),
        )
        ranked.append((rank, Pair(table, kind, _explain_guess(table, rank))))
    return [pair for _, pair in sorted(ranked, key=lambda item: item[0])]


def _find_isolated(names: set[str], schema: Schema) -> set[str]:
    """Return the kinds that no relationship connects with another of them. Tags do not count, as any kind has some."""
    own = {name for name in names if not is_built_in(schema.parsed.kinds[name])}
    connected: set[str] = set()
    for name in own:
        for relationship in schema.parsed.kinds[name].relationships.values():
            peers = own.intersection(schema.parsed.concrete_kinds(relationship.peer)) - {name}
            if peers and relationship.kind not in SYSTEM_RELATIONSHIPS:
                connected.update(peers, [name])
    return (own - connected) if connected else set()  # In a schema without relationships, none stands out.


def _count_shared_columns(table: Table, kind: Kind) -> int:
    fields = set(map(stem, [*kind.attributes, *kind.relationships]))
    return sum(not fields.isdisjoint(column.list_names()) for column in table.columns)


def _explain_guess(table: Table, rank: _Rank) -> str:
    if rank.is_substitute:
        return f"the schema has no kind for a {table.name}"
    if rank.is_isolated:
        return "its name fits, although no relationship connects it with the other kinds"
    return ""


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
