"""Rank the Infrahub kinds that each source table could be mapped to.

``entries.pair_tables`` then tries these candidates in order.

Suppose that the source has the tables "physical interface", "device" and "rir", and that the schema has four kinds:

* ``PhysicalDevice`` holds devices.
* ``Interface`` has the relationship ``device``, which refers to a ``PhysicalDevice``.
* A kind with the label "Network Elements" holds parts of a network design.
* ``Registry`` holds container registries.

The ranking has three steps:

1. Names provide the first candidates. "physical interface" matches its synonym ``Interface``. "device" matches "Network
   Elements", and "rir" matches ``Registry``. The last two matches are weak, because those names also have other
   meanings.
2. Relationships confirm candidates and add new ones. The source links interfaces to devices, and the schema links
   ``Interface`` to ``PhysicalDevice``. ``PhysicalDevice`` therefore becomes a candidate for "device", regardless of its
   name. It ranks above candidates that match only by name.
3. Nothing confirms "Network Elements" or ``Registry``, so these candidates are marked as doubtful.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from enum import IntEnum

from ledger.core.errors import UsageError
from ledger.core.schema import Kind, Relationship
from ledger.core.text import with_close_match
from producers.scaffold.catalog import (
    KNOWN_SOURCES,
    Catalog,
    Column,
    Table,
    find_synonyms,
    list_nouns,
    load_vocabulary,
    stem,
)
from producers.scaffold.draft import DraftEntry
from producers.scaffold.naming import name_kind, split_fallback_kind
from producers.scaffold.schema import SYSTEM_RELATIONSHIPS, Schema, is_built_in

NEW_KIND = "new"
NO_KIND = "none"

_MIN_TELLING_COLUMNS = 3
"""The number of columns for which a kind must have fields to be confirmed without any relationship."""

_COMMON_COLUMNS = ("name", "slug", "label", "description", "comments", "status", "role", "type", "tags", "tenant")


@dataclass(frozen=True, slots=True)
class Pair:
    """A table and its kind.

    Attributes:
        guess: Why they were paired, as a clause, unless their names mean the same.
        doubt: Why the kind is probably about something else, as a clause.
        is_exclusive: Whether the kind must have no other exclusive table.
        is_settled: Whether the user chose the kind, or it was made for the table. Then no other kind is tried.
        found: The start of its entry, if the rows of a file were recognised by the objects that Infrahub has.
    """

    table: Table
    kind: Kind
    guess: str = ""
    doubt: str = ""
    is_exclusive: bool = True
    is_settled: bool = False
    found: DraftEntry | None = None


class Overrides:
    """The pairs that the user has chosen with ``--pair TABLE=KIND``.

    A table is given by its name or its endpoint, which stands for all of its tables that are not named. A kind is one
    of the schema, ``NEW_KIND`` or ``NO_KIND``.

    Raises:
        UsageError: A table or a kind does not exist, or a new kind is asked for although there is to be no extension.
    """

    def __init__(
        self, pairs: Mapping[str, str], tables: Sequence[Table], schema: Schema, catalog: Catalog, *, can_extend: bool
    ) -> None:
        table_names = sorted({name for table in tables for name in (table.name, table.endpoint)})
        kind_names = [*(kind.kind for kind in schema.kinds), NEW_KIND, NO_KIND]
        for table_name, kind_name in pairs.items():
            if table_name not in table_names:
                raise UsageError(
                    f"The source has no table {with_close_match(table_name, table_names)}.",
                    next_action="correct the name in --pair. To see the tables, run init without --pair",
                )
            if kind_name not in kind_names:
                raise UsageError(
                    f"The schema has no kind {with_close_match(kind_name, kind_names)}.",
                    next_action=f"correct the kind, which cannot be a generic, or use {NEW_KIND} or {NO_KIND}",
                )
            if kind_name == NEW_KIND and not can_extend:
                raise UsageError(
                    f"A new kind for {table_name} needs a schema extension.", next_action="leave out --no-extension"
                )
        self._pairs = pairs
        self._schema = schema
        self._catalog = catalog
        self.excluded = [table for table in tables if self.get(table) == NO_KIND]

    def get(self, table: Table) -> str | None:
        """Return what the user has chosen for a table, if anything."""
        return self._pairs.get(table.name) or self._pairs.get(table.endpoint)

    def exclude(self, tables: Sequence[Table]) -> Iterator[Table]:
        """Yield the tables that are not excluded. A table for an endpoint's remaining rows omits the excluded rows."""
        without: dict[str, tuple[str, ...]] = defaultdict(tuple)
        for table in self.excluded:
            without[table.endpoint] += table.where.values if table.where else ()
        for table in tables:
            if self.get(table) == NO_KIND:
                continue
            if table.where is not None and table.is_remainder:
                where = table.where.model_copy(update={"without": without[table.endpoint]})
                yield table.model_copy(update={"where": where})
            else:
                yield table

    def find_settled_kind(self, table: Table) -> Kind | None:
        """Return the kind that the user has chosen, or that a sheet of cables has.

        Otherwise, return the kind that an earlier extension added because the table's usual name was taken.
        """
        choice = table.cable_kind or self.get(table)
        if choice is not None and choice != NEW_KIND:
            return self._schema.parsed.node(choice)
        if choice is None and table.per_location_type:  # A new kind only takes the types that get no other.
            return None
        return self._schema.parsed.node("".join(split_fallback_kind(table, self._catalog.prefix)))


class _Naming(IntEnum):
    """How the name of a kind fits a table, best first."""

    AS_NEW_KIND = 0  # It has the name that an extension gives it.
    SAME = 1
    LOOSE = 2
    SUBSTITUTE = 3  # It is among the table's ``guesses``.
    OTHER = 4
    LEFTOVER = 5


@dataclass(slots=True, eq=False)
class _Candidate:
    """A kind for a table, and the evidence for it.

    Attributes:
        position: The position of the kind's name among the table's synonyms.
        referrers: The relationships to the kind that match a link to the table, each as "the device of AcmePort".
        is_connected: Whether a link from or to the table has a matching relationship.
        has_telling_fields: Whether the kind has fields for several of the table's distinctive columns.
    """

    table: Table
    kind: Kind
    naming: _Naming
    position: int = 0
    referrers: set[str] = field(default_factory=set)
    is_connected: bool = False
    has_telling_fields: bool = False

    @property
    def is_named_as_new(self) -> bool:
        """Whether the kind has the name that an extension would give the table's."""
        return self.naming in (_Naming.AS_NEW_KIND, _Naming.LEFTOVER)

    @property
    def is_credible(self) -> bool:
        """Whether its relationships count as evidence for others."""
        return self.naming <= _Naming.SAME or self.is_connected or self.has_telling_fields


def list_candidates(tables: Sequence[Table], schema: Schema, settled: Sequence[Pair]) -> list[Pair]:
    """Return the kinds that some described tables may have, best first. ``settled`` pairs only serve as evidence."""
    candidates = [candidate for table in tables for candidate in _match_names(table, schema)]
    witnesses = [_Candidate(pair.table, pair.kind, _Naming.SAME) for pair in settled]
    evidence = _Evidence(tables, schema, [*witnesses, *candidates])
    evidence.collect()

    connected = {item.kind.kind: item.kind for item in evidence.candidates if item.is_connected}
    subjects = Counter(map(schema.get_namespace, connected.values()))
    ranked = []
    for candidate in evidence.candidates[len(witnesses) :]:
        doubt = _explain_doubt(candidate, schema, subjects)
        # One Organization may be both the manufacturer of a platform and the provider of a circuit.
        is_exclusive = not candidate.table.shares_kind and candidate.naming < _Naming.OTHER
        pair = Pair(candidate.table, candidate.kind, _explain_guess(candidate, schema, subjects), doubt, is_exclusive)
        ranked.append((_rank(candidate, schema, is_doubtful=bool(doubt)), pair))
    return [pair for _, pair in sorted(ranked, key=lambda item: item[0])]


def choose_pairs(candidates: Iterable[Pair]) -> list[Pair]:
    """Return the first candidate of each table whose kind is still free."""
    chosen: dict[tuple[str, str], Pair] = {}
    taken: set[str] = set()
    for pair in candidates:
        table_key = (pair.table.endpoint, pair.table.name)
        if table_key in chosen or (pair.is_exclusive and pair.kind.kind in taken):
            continue
        chosen[table_key] = pair
        if pair.is_exclusive:
            taken.add(pair.kind.kind)
    return list(chosen.values())


# Names


def _match_names(table: Table, schema: Schema) -> Iterator[_Candidate]:
    namings = dict.fromkeys(list_nouns(table.name), _Naming.SAME)
    for noun, synonyms in load_vocabulary().loose_kinds.items():
        if stem(noun) == stem(table.name):
            namings |= dict.fromkeys(map(stem, synonyms), _Naming.LOOSE)
    for guess in table.guesses:
        namings.setdefault(stem(guess), _Naming.SUBSTITUTE)

    added = _list_added_kinds(table)
    for kind in schema.kinds:
        kind_names = schema.list_kind_names(kind)
        matches = [(naming, position) for position, (name, naming) in enumerate(namings.items()) if name in kind_names]
        if kind.kind in added:  # The new kind for locations only takes the types that get no other.
            yield _Candidate(table, kind, _Naming.LEFTOVER if table.per_location_type else _Naming.AS_NEW_KIND)
        elif table.is_location and _is_for_any_location(kind):
            yield _Candidate(table, kind, _Naming.LEFTOVER)
        elif matches:
            telling = [name for name in _list_shared_columns(table, kind, schema) if name not in _COMMON_COLUMNS]
            yield _Candidate(table, kind, *min(matches), has_telling_fields=len(telling) >= _MIN_TELLING_COLUMNS)


def _list_added_kinds(table: Table) -> list[str]:
    """Return the kinds that an earlier extension may have added for a table, including another source's extension."""
    return [name_kind(table), *("".join(split_fallback_kind(table, source)) for source in KNOWN_SOURCES)]


def _is_for_any_location(kind: Kind) -> bool:
    """Return whether a kind was added for Nautobot's locations, which include regions and sites."""
    locations = Table(name="location", endpoint="dcim.locations")
    return "location_type" in kind.attributes and kind.kind in _list_added_kinds(locations)


def _list_shared_columns(table: Table, kind: Kind, schema: Schema) -> list[str]:
    fields: set[str] = set()
    for name in (*kind.attributes, *kind.relationships):
        fields |= schema.list_field_names(kind, name)
    return [column.name for column in table.columns if not fields.isdisjoint(column.list_names())]


# Relationships


class _Evidence:
    """Compares the links of the source with the relationships of the schema, which confirms and adds ``candidates``."""

    def __init__(self, tables: Sequence[Table], schema: Schema, candidates: Iterable[_Candidate]) -> None:
        self.candidates = list(candidates)
        self._schema = schema
        self._subkinds: dict[str, set[str]] = {}
        self._tables_by_endpoint: dict[str, list[Table]] = defaultdict(list)
        for table in tables:
            self._tables_by_endpoint[table.endpoint].append(table)

    def collect(self) -> None:
        """Follow the links of all candidates, until no more candidates become credible."""
        while True:
            credible = self._count_credible()
            for candidate in list(self.candidates):
                for column, relationship in self._match_links(candidate):
                    self._follow(candidate, column, relationship)
            if self._count_credible() == credible:
                return

    def _count_credible(self) -> int:
        return sum(candidate.is_credible for candidate in self.candidates)

    def _match_links(self, candidate: _Candidate) -> Iterator[tuple[Column, Relationship]]:
        """Yield each link with each relationship that it may fill. Tags do not count, as any kind has some."""
        links = [column for column in candidate.table.columns if column.peers and not column.custom_type]
        for relationship in candidate.kind.relationships.values():
            peer = self._schema.parsed.kinds.get(relationship.peer)
            if peer is None or is_built_in(peer) or relationship.kind in SYSTEM_RELATIONSHIPS:
                continue
            named = self._schema.list_named_columns(links, candidate.kind, relationship.name)
            for column in named if named or relationship.optional else links:
                yield column, relationship

    def _follow(self, origin: _Candidate, column: Column, relationship: Relationship) -> None:
        is_named = self._schema.is_named_after(column, origin.kind, relationship.name)
        if origin.is_credible and is_named:
            self._add_peer_kinds(column, relationship)
        allowed = self._list_subkinds(relationship.peer)
        for peer in self.candidates:
            if peer.table.endpoint not in column.peers or peer.kind.kind not in allowed or peer.kind is origin.kind:
                continue
            # Two loose names confirm each other only if the relationship has the link's name too.
            if is_named or origin.is_credible or peer.is_credible:
                origin.is_connected = peer.is_connected = True
            if is_named and origin.is_credible:
                peer.referrers.add(f"the {column.name} of {origin.kind.kind}")

    def _add_peer_kinds(self, column: Column, relationship: Relationship) -> None:
        """Make the peer of a relationship a candidate for the peers of the link of the same name."""
        # In a hierarchy, "parent" and "location" can be anything.
        is_specific = relationship.kind != "Hierarchy" and relationship.name not in ("parent", "location")
        has_same_name = stem(relationship.name) in find_synonyms(column.name)
        tables = self._tables_by_endpoint[column.peers[0]]
        if not is_specific or not has_same_name or len(column.peers) != 1 or len(tables) != 1:
            return
        (table,) = tables
        known = {candidate.kind.kind for candidate in self.candidates if candidate.table is table}
        for kind in self._schema.kinds:
            # Among the kinds of a generic, a PhysicalDevice is a device, but a Firewall is only a special one.
            is_sort_of_table = stem(kind.kind).endswith(stem(table.name))
            is_subkind = is_sort_of_table and kind.kind in self._list_subkinds(relationship.peer)
            if (kind.kind == relationship.peer or is_subkind) and kind.kind not in known:
                self.candidates.append(_Candidate(table, kind, _Naming.OTHER))

    def _list_subkinds(self, peer: str) -> set[str]:
        if peer not in self._subkinds:
            is_any_kind = peer.startswith("Core")  # A relationship to CoreNode says nothing about its peers.
            self._subkinds[peer] = set() if is_any_kind else set(self._schema.parsed.concrete_kinds(peer))
        return self._subkinds[peer]


# Ranking


def _rank(candidate: _Candidate, schema: Schema, *, is_doubtful: bool) -> tuple[int, ...]:
    """Return how well a kind fits a table. The lowest rank wins, across all tables, and earlier items count more."""
    # A NetBox location is a room, and a schema's Location more likely holds sites, so that table chooses last.
    is_room = stem(candidate.table.name) == stem("location")
    return (
        is_doubtful,
        candidate.naming is _Naming.LEFTOVER,
        is_room,
        candidate.naming is not _Naming.AS_NEW_KIND,
        candidate.naming is _Naming.SUBSTITUTE,
        not candidate.referrers,
        not candidate.is_connected,
        candidate.naming,
        -len(candidate.referrers),
        candidate.position,
        -len(_list_shared_columns(candidate.table, candidate.kind, schema)),
        not _is_in_namespace_of_endpoint(candidate, schema),
    )


def _is_in_namespace_of_endpoint(candidate: _Candidate, schema: Schema) -> bool:
    return stem(schema.get_namespace(candidate.kind)) == stem(candidate.table.endpoint.partition(".")[0])


def _explain_doubt(candidate: _Candidate, schema: Schema, subjects: Counter[str]) -> str:
    """Return why a kind is doubtful, if it is. ``subjects`` counts the connected candidates in each namespace."""
    kind = candidate.kind
    if candidate.is_connected or candidate.has_telling_fields or candidate.is_named_as_new:
        return ""
    if candidate.naming is _Naming.LOOSE:
        return f"{kind.kind} only has a similar name"
    return (
        f"{kind.kind} seems to belong to an unrelated part of the schema"
        if _is_foreign(candidate, schema, subjects)
        else ""
    )


def _is_foreign(candidate: _Candidate, schema: Schema, subjects: Counter[str]) -> bool:
    """Return whether a kind is in an unrelated namespace, as a firewall's ``SecurityIPRange`` is."""
    namespace = schema.get_namespace(candidate.kind)
    is_usual = stem(namespace) in map(stem, load_vocabulary().namespaces) or is_built_in(candidate.kind)
    if is_usual or _is_in_namespace_of_endpoint(candidate, schema) or candidate.is_named_as_new:
        return False
    neighbours = subjects[namespace] - (1 if candidate.is_connected else 0)
    return not neighbours and max(subjects.values(), default=0) > 1


def _explain_guess(candidate: _Candidate, schema: Schema, subjects: Counter[str]) -> str:
    if candidate.naming is _Naming.SUBSTITUTE:
        return f"the schema has no kind for a {candidate.table.name or 'host'}"
    has_same_name = candidate.naming is _Naming.SAME or candidate.is_named_as_new
    if has_same_name and not _is_foreign(candidate, schema, subjects):
        return ""
    if candidate.naming is _Naming.LOOSE or not candidate.referrers:
        return "its name is similar and its fields fit"
    return f"it is {min(candidate.referrers)}"
