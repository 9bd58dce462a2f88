"""Recognising the files whose rows describe objects that Infrahub already has, and drafting their entries.

Suppose that Infrahub has the devices ``sw1`` and ``sw2`` in the site ``ams``, and that ``hosts.json`` has these rows::

    {"site": "ams", "sysName": "SW1.corp.example", "serial": "A1", "ports": [{"ifName": "Gi0/1", "ifAlias": "uplink"}]}
    {"site": "fra", "sysName": "sw2", "serial": "A2", "ports": []}
    {"site": "lon", "sysName": "printer", "serial": "P1", "ports": []}

1. :class:`_Layout` tells which columns can identify a row. ``sysName`` and ``serial`` can. ``site`` cannot, although
   its values differ too: the rows have a name of their own, so it names a peer.
2. Each such column is compared with the keys of existing objects, under each rule of ``match``. As host names, two of
   the three values of ``sysName`` are the name of a device. That is most of them, so the file enriches devices.
3. Interfaces are identified within a device, so the items of ``ports`` are compared with the interfaces of theirs. A
   flat file with the columns ``host`` and ``port`` is treated alike.
4. :func:`draft_enrichment` gives each kind that was found an entry with ``update_only``. Its other columns go to
   fields, or get new ones, as those of any table do.
"""

from __future__ import annotations

import ipaddress
from collections import defaultdict
from collections.abc import Container, Hashable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property

from ledger.core.schema import Attribute, Kind, Relationship
from ledger.infrahub.nodes import FieldSelection, ObservedObject
from ledger.infrahub.reader import InfrahubReader
from ledger.plan.keys import get_candidate_keys
from producers.config.model import EntryTable
from producers.config.paths import PARENT_COLUMN
from producers.config.spellings import MatchRule, Spelling, SpellingIndex, read_spelling
from producers.planner.extract.cells import parse_list_cell
from producers.planner.extract.mapping import (
    DEFAULT_NAMESPACE_FLAG,
    NAMESPACE_FIELD,
    NAMESPACE_KIND,
    format_row_set,
    has_namespace,
)
from producers.planner.extract.rows import convert_to_objects
from producers.scaffold.attributes import AttributeMapper
from producers.scaffold.catalog import Column, Table, find_synonyms, list_nouns, load_vocabulary, stem
from producers.scaffold.draft import Constant, DraftEntry, Expression, Field, Row, has_data
from producers.scaffold.inventory import Inventory
from producers.scaffold.naming import name_object
from producers.scaffold.schema import SYSTEM_GENERICS, Schema, list_writable_relationships
from producers.scaffold.tables import describe_nested_columns

_MIN_DISTINCT_SHARE = 0.75
"""The share of a column's values that must differ for it to identify rows. A sheet may list a device twice."""

_ADDRESS_NAMES = {stem("ip"), stem("ip address")}

_SAMPLE_SIZE = 200
"""The number of rows on which a column is tried before all of them are compared."""


@dataclass(frozen=True, slots=True)
class EnrichingTable:
    """An enrichment: some rows, and a kind of which they describe existing objects.

    Attributes:
        key: The fields that find a row's object.
        links: The other relationships, each of whose values names an existing peer.
    """

    table: Table
    rows: Sequence[Row]
    kind: str
    key: Sequence[Field]
    links: Sequence[Field] = ()

    def describe(self) -> str:
        """Return a line such as "hosts[ports]=InterfacePhysical, by ifName (match: interface)"."""
        columns = []
        for part in self.key:
            if part.column is not None:
                columns.append(f"{part.column.name} (match: {part.match})" if part.match else part.column.name)
        row_set = format_row_set(self.table.endpoint, [self.table.for_each] if self.table.for_each else [])
        return f"{row_set}={self.kind}, by {' and '.join(columns)}"


def draft_enrichment(enrichment: EnrichingTable, attributes: AttributeMapper) -> DraftEntry:
    """Return the entry of an enrichment. It invents nothing, because an existing object has its mandatory fields."""
    table = enrichment.table
    # The ids of the rows must not go to the field that has those of another source.
    row_ids = [column.name for column in table.columns if column.derived]
    table = _remove_columns(table, [*row_ids, *_list_respellings(enrichment)])
    entry = DraftEntry(table, attributes.schema.parsed.kinds[enrichment.kind], enrichment.rows, is_update_only=True)
    entry.identifiers = tuple(part.name for part in enrichment.key)
    entry.fields = {item.name: replace(item) for item in (*enrichment.key, *enrichment.links)}
    attributes.map_attributes(entry, skipped={*entry.fields, *entry.key_fields})  # It never renames.
    if not table.for_each and attributes.inventory.has_repeated_ids(table.endpoint):
        entry.id_columns = tuple(part.column.name for part in enrichment.key if part.column)
    return entry


def _list_respellings(enrichment: EnrichingTable) -> list[str]:
    """Return the columns that only repeat the name of a port. In SNMP's ``descr``, that is no description."""
    name = next((part for part in enrichment.key if part.reference is None), None)
    if name is None or len(enrichment.key) == 1:
        return []
    rows = enrichment.rows[:_SAMPLE_SIZE]

    def spell(value: Expression | Constant) -> list[Spelling]:
        return [read_spelling("interface", _read_text(item)) for item in value.evaluate(rows)]

    names = spell(name.value)
    respellings = []
    for column in enrichment.table.columns:
        if column != name.column and column.type == "text":
            same = sum(map(Spelling.fits, names, spell(Expression.from_column(column))))
            if _is_most(same, len(rows)):
                respellings.append(column.name)
    return respellings


# Which columns identify a row


class _Layout:
    """The columns of some rows, and what their names, their order and their values say about the rows' identity."""

    def __init__(self, table: Table, rows: Sequence[Row]) -> None:
        self.table = table
        self.rows = rows
        self.values: dict[Column, list[str | None]] = {}
        for column in table.columns:
            if column.type in ("text", "integer") and not column.many and not column.derived:
                self.values[column] = list(map(_read_text, Expression.from_column(column).evaluate(rows)))

    @cached_property
    def keys(self) -> dict[Column, list[_Key]]:
        """The values of each column, as keys without a parent."""
        return {column: [(value,) for value in values] for column, values in self.values.items()}

    @cached_property
    def distinct(self) -> list[Column]:
        """The columns in which most rows have a value of their own, from left to right."""
        return [column for column, values in self.values.items() if _is_distinct(values)]

    @cached_property
    def names(self) -> list[Column]:
        """The distinct columns that name the row itself: ``name``, ``Hostname``, or ``license`` in ``licenses.csv``."""
        noun = self.table.name
        own = {*find_synonyms("name"), *map(stem, load_vocabulary().host_names), stem(noun), stem(f"{noun} name")}
        return [column for column in self.distinct if stem(column.name) in own]

    def lists_hosts(self, named: Sequence[Kind]) -> bool:
        """Return whether the rows are hosts although their file is named after some kinds.

        Those of ``locations.csv`` are if it starts with ``Hostname``, and no other column has the key of a location.
        """
        vocabulary = load_vocabulary()
        first = self._first_identifier
        if first is None or stem(first.name) not in map(stem, vocabulary.host_names):
            return False
        key_names = {stem(path.field) for kind in named for key in get_candidate_keys(kind) for path in key}
        key_names.update(map(stem, vocabulary.child_names))
        return all(key_names.isdisjoint(column.list_names()) for column in self.values if column != first)

    def can_identify(self, column: Column, attribute: Attribute, *, is_named_after: bool) -> bool:
        """Return whether a distinct column can be the value of an attribute of the row's own object, not a peer's."""
        if _is_label(attribute.name):
            return is_named_after
        if column in self.names and stem(attribute.name) in find_synonyms("name"):
            # In the rows "nginx, sw1", the column after ``name`` is the host of a service.
            earlier = self.names[: self.names.index(column)]
            return all(stem(other.name) != stem("name") for other in earlier) or self._repeats(column, earlier[0])

        is_first = column == self._first_identifier
        if is_named_after:
            return is_first or not self.names
        has_words = not all(value.isdigit() for value in self.values[column] if value)  # Any number is some key.
        return is_first and has_words and (column in self.names or not self.names)

    def can_identify_together(self, parent: Column, child: Column) -> bool:
        """Return whether two columns can name a row's object within its parent, as ``host`` and ``port`` do."""
        if child == parent or stem(child.name) in map(stem, load_vocabulary().host_names):
            return False
        is_named_as_child = stem(child.name) in map(stem, load_vocabulary().child_names)
        if parent in self.distinct and not is_named_as_child:  # More likely, each row describes the parent.
            return False
        columns = list(self.values)
        start = min(columns.index(parent), columns.index(child))
        if any(columns.index(name) < start for name in self.names):  # Such as a server, with the port that it uses.
            return False
        pairs = zip(self.values[parent], self.values[child], strict=True)
        return _is_distinct([pair if all(pair) else None for pair in pairs])

    @cached_property
    def _first_identifier(self) -> Column | None:
        """The first distinct column, apart from those that only number the rows or label the hardware."""
        for column in self.distinct:
            is_numbering = all(value.isdigit() for value in self.values[column] if value)
            if not is_numbering and not _is_label(column.name):
                return column
        return None

    def _repeats(self, column: Column, other: Column) -> bool:
        """Return whether two columns mostly name the same host, as ``name`` and ``fqdn`` do."""
        pairs = zip(self.values[column], self.values[other], strict=True)
        same = sum(read_spelling("hostname", left).fits(read_spelling("hostname", right)) for left, right in pairs)
        return _is_most(same, len(self.rows))


def _read_text(value: object) -> str | None:
    return None if value is None else str(value).strip() or None


def _is_most(count: int, total: int) -> bool:
    return count * 2 > total


def _is_distinct(values: Sequence[Hashable]) -> bool:
    filled = [value for value in values if value is not None]
    return _is_most(len(filled), len(values)) and len(set(filled)) >= len(filled) * _MIN_DISTINCT_SHARE


def _is_label(name: str) -> bool:
    """Return whether a column or an attribute identifies hardware without being a key, as a serial number does."""
    return any(stem(name) in find_synonyms(label) for label in load_vocabulary().labels)


# The objects that Infrahub has


@dataclass(frozen=True, slots=True)
class _Target:
    """An attribute by which the objects of some related kinds can be found, alone or within the peer of ``parent``.

    Kinds are related if they have the attribute from one generic, as physical and virtual interfaces have their name.
    """

    kinds: tuple[Kind, ...]
    attribute: Attribute
    parent: Relationship | None = None

    @property
    def rules(self) -> Sequence[MatchRule | None]:
        """The rules that suit its values, from the weakest to the strongest."""
        if self.attribute.kind == "IPHost":
            return None, "address"
        if not self.attribute.traits.is_free_text:
            return (None,)
        if _is_label(self.attribute.name):
            return None, "ignore_case"
        return None, "ignore_case", "hostname" if self.parent is None else "interface"


def _list_targets(schema: Schema, counts: Mapping[str, int]) -> list[_Target]:
    """Return the ways to find the objects of the kinds that have any. In each, the largest kind comes first."""
    groups: dict[tuple[str, str, str | None], list[Kind]] = defaultdict(list)
    for kind in sorted(schema.kinds, key=lambda kind: -counts[kind.kind]):
        if counts[kind.kind]:
            for attribute, parent in dict.fromkeys(_list_keys(kind)):
                definer = schema.find_definer(kind, attribute)
                groups[definer, attribute, parent].append(kind)
    targets = []
    for (_, attribute, parent), kinds in groups.items():
        relationship = None if parent is None else kinds[0].relationships[parent]
        targets.append(_Target(tuple(kinds), kinds[0].attributes[attribute], relationship))
    return targets


def _list_keys(kind: Kind) -> Iterator[tuple[str, str | None]]:
    """Yield each attribute that can identify an object, and the relationship within whose peer it does, if any."""
    usable = [name for name, item in kind.attributes.items() if not item.read_only and not item.is_secret]
    for key in (*get_candidate_keys(kind), *kind.uniqueness_constraints):
        fields = list(dict.fromkeys(path.field for path in key))
        attributes = [name for name in fields if name not in kind.relationships]
        parents = [kind.relationships[name] for name in fields if name in kind.relationships]
        if len(attributes) != 1 or attributes[0] not in usable:
            continue
        if len(parents) == 1 and parents[0].cardinality == "one":
            yield attributes[0], parents[0].name
        # A device that is unique in its site is still known by its name. A port is not.
        if all(parent.kind != "Parent" for parent in parents):
            yield attributes[0], None
    yield from ((name, None) for name in usable if kind.attributes[name].unique or _is_label(name))


_Key = tuple[str | None, ...]
"""The value of a target's attribute, after the node id of the parent if the target has one."""


class _ExistingObjects:
    """Reads the keys of a kind's objects when they are first needed, and no other field."""

    def __init__(self, reader: InfrahubReader) -> None:
        self._reader = reader
        self._objects: dict[tuple[str, str, str | None], list[ObservedObject]] = {}
        self._indexes: dict[tuple[str, str, str | None, MatchRule | None], SpellingIndex[str]] = {}

    async def index(self, kind: Kind, target: _Target, rule: MatchRule | None) -> SpellingIndex[str]:
        """Return the node ids of a kind's objects by their ``_Key``."""
        attribute, parent = target.attribute.name, target.parent.name if target.parent else None
        if (kind.kind, attribute, parent, rule) not in self._indexes:
            index = SpellingIndex[str]([None, rule] if parent else [rule])
            for item in await self._read(kind, attribute, parent):
                value, peer = _read_text(item.attributes[attribute]), item.one.get(parent or "")
                index.add([peer.id if peer else None, value] if parent else [value], item.id)
            self._indexes[kind.kind, attribute, parent, rule] = index
        return self._indexes[kind.kind, attribute, parent, rule]

    async def _read(self, kind: Kind, attribute: str, parent: str | None) -> list[ObservedObject]:
        if (kind.kind, attribute, parent) not in self._objects:
            needs_default_namespace = parent is None and has_namespace(kind)  # As an entry that maps no namespace.
            link = NAMESPACE_FIELD if needs_default_namespace else parent
            fields = FieldSelection([attribute], one=[link] if link else [])
            objects = [item async for item in self._reader.read(kind.kind, fields)]
            if needs_default_namespace:
                default = await self._find_default_namespace()
                objects = [item for item in objects if (peer := item.one[NAMESPACE_FIELD]) and peer.id == default]
            self._objects[kind.kind, attribute, parent] = objects
        return self._objects[kind.kind, attribute, parent]

    async def _find_default_namespace(self) -> str | None:
        fields = FieldSelection([DEFAULT_NAMESPACE_FLAG])
        namespaces = [item async for item in self._reader.read(NAMESPACE_KIND, fields)]
        return next((item.id for item in namespaces if item.attributes[DEFAULT_NAMESPACE_FLAG]), None)


# Comparing the two


@dataclass(slots=True)
class _Match:
    """The objects that the values of a column name.

    Attributes:
        nodes: The kind and the node id of the object, for the index of each row that fits exactly one.
        parent: The match of the column that names the objects' parent, if a column of the same rows does.
    """

    column: Column
    target: _Target
    rule: MatchRule | None
    nodes: dict[int, tuple[str, str]] = field(default_factory=dict)
    parent: _Match | None = None

    @property
    def kinds(self) -> list[str]:
        return sorted({kind for kind, _ in self.nodes.values()})

    def build_field(self) -> Field:
        """Return the field of the attribute that the column matches."""
        return Field(self.target.attribute.name, Expression.from_column(self.column), self.column, match=self.rule)

    def build_link(self, relationship: Relationship) -> Field:
        """Return the field of a relationship whose peers the column names."""
        reference = self.kinds[0] if len(self.kinds) == 1 else relationship.peer
        return replace(self.build_field(), name=relationship.name, reference=reference)


class EnrichmentFinder:
    """Compares the tables of a source of files with the objects of a destination. Create it with :meth:`open`.

    Its methods raise ``DestinationReadError`` if the destination cannot be read.
    """

    def __init__(self, inventory: Inventory, schema: Schema, reader: InfrahubReader, counts: Mapping[str, int]) -> None:
        self._inventory = inventory
        self._schema = schema
        self._counts = counts
        self._existing = _ExistingObjects(reader)
        self._targets = _list_targets(schema, counts)
        self._peer_matches: dict[tuple[_Layout, Column, str], _Match | None] = {}

    @classmethod
    async def open(cls, inventory: Inventory, schema: Schema, reader: InfrahubReader) -> EnrichmentFinder:
        """Count the objects of each kind, and return the finder."""
        return cls(inventory, schema, reader, await reader.counts([kind.kind for kind in schema.kinds]))

    async def find(self, table: Table, paired: Kind | None = None) -> list[EnrichingTable]:
        """Return an enrichment for each kind that the rows of a described table, or their nested lists, describe.

        The result is empty unless most rows match an object. With ``paired``, the user has said that the rows are of
        that kind, so any column may identify them.
        """
        layout = _Layout(table, self._inventory.read(table.endpoint))
        targets = self._select_targets(layout, paired)
        match = await self._match_pair_of_columns(layout, targets) or await self._match_column(layout, targets, paired)
        if match is None:
            return []

        key = [match.build_field()]
        if match.parent is not None and match.target.parent is not None:
            key.insert(0, match.parent.build_link(match.target.parent))
        nested, list_names = await self._find_in_lists(layout, match)
        own = await self._list_enrichments(layout, match, key, _remove_columns(table, list_names))
        return [*own, *nested]

    def _select_targets(self, layout: _Layout, paired: Kind | None = None) -> list[_Target]:
        """Return the targets, unless the rows are known to be something else. Those of ``cables.csv`` are no ports."""
        if paired is not None:
            return [target for target in self._targets if paired in target.kinds]
        nouns = list_nouns(layout.table.name)
        named = [kind for kind in self._schema.kinds if not self._schema.list_kind_names(kind).isdisjoint(nouns)]
        if not named or layout.lists_hosts(named):
            return self._targets

        targets = []
        for target in self._targets:
            definer = self._schema.find_definer(target.kinds[0], target.attribute.name)
            is_shared = not definer.startswith(SYSTEM_GENERICS)
            is_related = any(kind in target.kinds or (is_shared and definer in kind.inherit_from) for kind in named)
            if is_related or any(stem(layout.table.name) in kind.kind.lower() for kind in target.kinds):
                targets.append(target)
        return targets

    async def _match_column(self, layout: _Layout, targets: Sequence[_Target], paired: Kind | None) -> _Match | None:
        """Return the best match of a single column."""
        matches = []
        for target in targets:
            for column in layout.distinct if target.parent is None else ():
                is_named_after = self._schema.is_named_after(column, target.kinds[0], target.attribute.name)
                is_named_after |= target.attribute.kind == "IPHost" and stem(column.name) in _ADDRESS_NAMES
                can_identify = paired or layout.can_identify(column, target.attribute, is_named_after=is_named_after)
                if can_identify and self._has_enough_objects(target, layout.keys[column]):
                    matches.append(await self._match(column, target, layout.keys[column]))

        def rank(match: _Match) -> tuple[bool, int, bool]:
            """Prefer a name to a serial number, which this source may correct. A site may be called like its tenant."""
            is_named_after_kind = stem(match.column.name) in self._schema.list_kind_names(match.target.kinds[0])
            return match.column in layout.names, len(match.nodes), is_named_after_kind

        return max(filter(None, matches), key=rank, default=None)

    async def _match_pair_of_columns(self, layout: _Layout, targets: Sequence[_Target]) -> _Match | None:
        """Return the best match of a column within the objects that another column names."""
        matches = []
        for target in targets:
            if target.parent is None:
                continue
            for parent_column in layout.values:
                parent = await self._match_peers(layout, parent_column, target.parent.peer)
                if parent is None:
                    continue
                for column, values in layout.values.items():
                    if not layout.can_identify_together(parent_column, column):
                        continue
                    keys = [(parent.nodes.get(index, (None, None))[1], value) for index, value in enumerate(values)]
                    if self._has_enough_objects(target, keys) and (match := await self._match(column, target, keys)):
                        matches.append(replace(match, parent=parent))
        return max(matches, key=lambda match: len(match.nodes), default=None)

    async def _match_peers(self, layout: _Layout, column: Column, peer: str) -> _Match | None:
        """Return the match of a column with the keys of a kind or a generic, as a reference spells them."""
        if (layout, column, peer) not in self._peer_matches:
            self._peer_matches[layout, column, peer] = await self._match_peer_keys(column, peer, layout.keys[column])
        return self._peer_matches[layout, column, peer]

    async def _match_peer_keys(self, column: Column, peer: str, keys: Sequence[_Key]) -> _Match | None:
        allowed = self._schema.parsed.concrete_kinds(peer)
        for target in self._targets:
            kinds = tuple(kind for kind in target.kinds if kind.kind in allowed and _is_key(kind, target.attribute))
            if not kinds or target.parent is not None:
                continue
            if match := await self._match(column, replace(target, kinds=kinds), keys):
                return match
        return None

    async def _find_in_lists(self, layout: _Layout, parents: _Match) -> tuple[list[EnrichingTable], set[str]]:
        """Return the enrichments by the items of nested lists, and the names of those lists."""
        enrichments: list[EnrichingTable] = []
        list_names = set()
        for column in layout.table.columns:
            items, parent_ids = _list_items(layout.rows, column, parents)
            if not items:
                continue
            table = Table(name=name_object(column.name), endpoint=layout.table.endpoint, for_each=column.name)
            nested = _Layout(describe_nested_columns(self._inventory, table, items), items)
            match = await self._match_items(nested, parent_ids, parents.kinds)
            # Two items that describe one object would be a problem, so each kind takes the first list that fits.
            if match is None or match.target.parent is None or any(item.kind in match.kinds for item in enrichments):
                continue
            link = parents.build_link(match.target.parent)
            link = Field(link.name, Expression(PARENT_COLUMN, is_path=True), reference=link.reference)
            enrichments += await self._list_enrichments(nested, match, [link, match.build_field()], nested.table)
            list_names.add(column.name)
        return enrichments, list_names

    async def _match_items(
        self, layout: _Layout, parent_ids: Sequence[str | None], parent_kinds: Sequence[str]
    ) -> _Match | None:
        matches = []
        for target in self._select_targets(layout):
            allowed = self._schema.parsed.concrete_kinds(target.parent.peer) if target.parent else ()
            if set(parent_kinds).isdisjoint(allowed):
                continue
            for column, values in layout.values.items():
                keys = list(zip(parent_ids, values, strict=True))
                if _is_distinct([key if all(key) else None for key in keys]) and self._has_enough_objects(target, keys):
                    matches.append(await self._match(column, target, keys))
        return max(filter(None, matches), key=lambda match: len(match.nodes), default=None)

    def _has_enough_objects(self, target: _Target, keys: Sequence[_Key]) -> bool:
        """Return whether the kinds are worth reading, because most keys could match."""
        filled = {key for key in keys if all(key)}
        return _is_most(sum(self._counts[kind.kind] for kind in target.kinds), len(filled))

    async def _match(self, column: Column, target: _Target, keys: Sequence[_Key]) -> _Match | None:
        """Return the match by the weakest of the rules that find the most objects, if most values have one."""
        sample = _select_filled(keys[:: len(keys) // _SAMPLE_SIZE + 1])
        if target.attribute.kind in ("IPHost", "IPNetwork") and not any(
            _is_address(key[-1]) for key in sample.values()
        ):
            return None
        # The strongest rule finds what the others do. A sample can be unlucky, so it need only come close.
        if not _is_most(len(await self._find_nodes(target, target.rules[-1], sample)) * 2, len(sample)):
            return None
        with_value = _select_filled(keys)
        matches = [
            _Match(column, target, rule, await self._find_nodes(target, rule, with_value)) for rule in target.rules
        ]
        best = max(matches, key=lambda match: len(match.nodes))
        return best if _is_most(len(best.nodes), len(with_value)) else None

    async def _find_nodes(
        self, target: _Target, rule: MatchRule | None, keys: Mapping[int, _Key]
    ) -> dict[int, tuple[str, str]]:
        """Return the object of each key that fits exactly one, in the first of the target's kinds that has it."""
        nodes: dict[int, tuple[str, str]] = {}
        for kind in target.kinds:
            if len(nodes) == len(keys):
                break
            index = await self._existing.index(kind, target, rule)
            for position, key in keys.items():
                if position not in nodes and len(found := index.find(key)) == 1:
                    nodes[position] = (kind.kind, found[0])
        return nodes

    async def _list_enrichments(
        self, layout: _Layout, match: _Match, key: Sequence[Field], table: Table
    ) -> list[EnrichingTable]:
        enrichments = []
        for name in match.kinds:
            links = await self._find_links(layout, match, self._schema.parsed.kinds[name])
            links = [link for link in links if all(link.name != part.name for part in key)]
            enrichments.append(EnrichingTable(table, layout.rows, name, key, links))
        return enrichments

    async def _find_links(self, layout: _Layout, match: _Match, kind: Kind) -> list[Field]:
        """Return the relationships for which the matched rows name only existing peers. No peer is created."""
        key_fields = {path.field for key in get_candidate_keys(kind) for path in key}
        links = []
        for relationship in list_writable_relationships(kind):
            if relationship.name in key_fields:
                continue
            match_all = self._match_listed_peers if relationship.cardinality == "many" else self._match_single_peers
            for column in layout.table.columns:
                if not self._schema.is_named_after(column, kind, relationship.name):
                    continue
                peers = await match_all(layout, column, relationship.peer, match)
                if peers is not None and peers.rule is None:
                    links.append(peers.build_link(relationship))
                    break
        return links

    async def _match_single_peers(self, layout: _Layout, column: Column, peer: str, own: _Match) -> _Match | None:
        """Return the match of a column with one peer in a row, if those of the rows that ``own`` matches all exist."""
        if column not in layout.values:
            return None
        peers = await self._match_peers(layout, column, peer)
        needed = {index for index in own.nodes if layout.values[column][index] is not None}
        return peers if peers is not None and needed <= peers.nodes.keys() else None

    async def _match_listed_peers(self, layout: _Layout, column: Column, peer: str, own: _Match) -> _Match | None:
        """Return the same for a column with a list of names in a row, such as the cell "gold, silver"."""
        names: set[str] = set()
        values = Expression.from_column(column).evaluate(layout.rows[index] for index in own.nodes)
        for value in filter(has_data, values):
            items = parse_list_cell(value.strip()) if self._inventory.yields_text and isinstance(value, str) else value
            if not isinstance(items, list) or not all(isinstance(item, str) for item in items):
                return None
            names.update(items)
        peers = await self._match_peer_keys(column, peer, [(name,) for name in sorted(names)])
        return peers if peers is not None and len(peers.nodes) == len(names) else None


def _select_filled(keys: Sequence[_Key]) -> dict[int, _Key]:
    return {index: key for index, key in enumerate(keys) if key[-1] is not None}


def _remove_columns(table: Table, names: Container[str]) -> Table:
    return table.model_copy(update={"columns": tuple(column for column in table.columns if column.name not in names)})


def _is_key(kind: Kind, attribute: Attribute) -> bool:
    keys = get_candidate_keys(kind)
    return bool(keys) and [path.field for path in keys[0]] == [attribute.name]


def _is_address(text: str | None) -> bool:
    try:
        ipaddress.ip_interface(text or "")
    except ValueError:
        return False
    return True


def _list_items(rows: Sequence[Row], column: Column, parents: _Match) -> tuple[list[Row], list[str | None]]:
    """Return the objects in a column of lists, and for each the node id of its row's object, if it has one."""
    items: list[Row] = []
    parent_ids: list[str | None] = []
    if column.type != "json":
        return items, parent_ids
    for index, value in enumerate(Expression.from_column(column).evaluate(rows)):
        objects = convert_to_objects(value)
        if objects is None:  # ``for_each`` would refuse the whole file.
            return [], []
        items += objects
        parent_ids += [parents.nodes.get(index, (None, None))[1]] * len(objects)
    return items, parent_ids


# The entries that a file has already


def keep_enrichments(
    table: Table, inventory: Inventory, entries: Sequence[EntryTable], found: Sequence[EnrichingTable]
) -> list[EnrichingTable]:
    """Return the enrichments of a table whose ``entries`` only update, however many of its rows match today.

    Each entry keeps its identifiers and links. Of those ``found`` today, the ones that it lacks are added, unless they
    take the rows for something else.
    """
    rows = inventory.read(table.endpoint)
    lists = {entry.for_each[0] for entry in entries if entry.for_each} | {item.table.for_each for item in found}
    own_table = _remove_columns(table, lists)

    kept = []
    for entry in entries:
        if not entry.for_each:
            kept.append(_read_entry(entry, own_table, rows))
        elif len(entry.for_each) == 1:
            values = Expression(entry.for_each[0], is_path=True).evaluate(rows)
            items = [item for value in values for item in convert_to_objects(value) or ()]
            nested = Table(name=name_object(entry.for_each[0]), endpoint=table.endpoint, for_each=entry.for_each[0])
            kept.append(_read_entry(entry, describe_nested_columns(inventory, nested, items), items))

    known = {(item.table.for_each, item.kind) for item in kept}
    if known.isdisjoint((item.table.for_each, item.kind) for item in found if not item.table.for_each):
        return kept
    return [*kept, *(item for item in found if (item.table.for_each, item.kind) not in known)]


def _read_entry(entry: EntryTable, table: Table, rows: Sequence[Row]) -> EnrichingTable:
    fields = {}
    for item in entry.fields:
        if item.mapping is None:
            continue
        column = next((column for column in table.columns if column.name == item.mapping), None)
        value = Expression(item.mapping, is_path=True)
        fields[item.name] = Field(item.name, value, column, item.reference, item.reference_by, match=item.match)
    key = [fields.pop(name) for name in entry.identifiers or () if name in fields]
    return EnrichingTable(table, rows, entry.name, key, [item for item in fields.values() if item.reference])
