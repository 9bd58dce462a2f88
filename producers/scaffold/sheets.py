"""Generate the related objects, such as sites and racks, that the columns of a flat file refer to by name.

Suppose that a device's ``location`` is a rack or a site. Racks are identified by site and name, and each device type
needs a manufacturer. The source is a single file with these rows::

    Name,Site,Rack,Manufacturer,Type
    sw1,AMS,R1,Acme,X100
    sw2,FRA,,Acme,X100

1. A column is mapped to a relationship if the heading names either the relationship or a kind that the relationship can
   point to. ``Type`` fills ``device_type``. ``Rack`` and ``Site`` both fill ``location``, and the most specific
   non-empty column is used.
2. Sites, racks, manufacturers and device types have no file of their own. Each of these kinds gets a mapping entry that
   reads the device rows and creates one object for each distinct name.
3. The parent of each such object comes from the same row: a rack gets its site, and a device type gets its
   manufacturer. All other columns describe only the device. For example, a tenant column would not apply to the rack.

``location`` is then mapped to ``[Site, Rack]``, which puts sw1 in the rack R1 and sw2 in the site FRA. A cell that
means "unknown", such as ``N/A``, creates no object. If no row has a value for a mandatory relationship, new objects are
linked to a placeholder.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import zip_longest

from ledger.core.schema import Attribute, Kind, Relationship
from ledger.plan.keys import get_candidate_keys
from producers.config.generated import PLACEHOLDER_PREFIX
from producers.config.model import FilterTable
from producers.config.transforms import UNKNOWN_MARKERS
from producers.scaffold.cables import list_cable_kinds
from producers.scaffold.catalog import Column, Table, find_synonyms, load_vocabulary, stem
from producers.scaffold.draft import Constant, DraftEntry, Expression, Field, has_data, list_parts
from producers.scaffold.markers import has_only_markers, list_filled_rows, list_real_markers
from producers.scaffold.schema import Schema, list_writable_relationships

_Value = Expression | Constant


@dataclass(frozen=True, slots=True)
class _Peers:
    """The objects of one kind that the rows name.

    Attributes:
        identity: The values by which a row refers to its object.
        columns: The column that names the object, followed by the columns that name its parents. A constant has none.
        entries: The entries that make the objects, after those of their parents.
        parent_columns: The columns that name a parent in the key, and so must not be blank either.
    """

    kind: str
    identity: _Value
    columns: Sequence[Column] = ()
    entries: Sequence[DraftEntry] = ()
    is_placeholder: bool = False
    parent_columns: Sequence[Column] = ()


@dataclass(frozen=True, slots=True)
class Sheet:
    """The entry of a file, the *origin*, as a source of peers.

    Attributes:
        files: The entries of all files.
        holds_ids: Tells whether a column has the row ids of a relationship's peers rather than their names.
    """

    schema: Schema
    origin: DraftEntry
    files: Sequence[DraftEntry]
    holds_ids: Callable[[Relationship, Column], bool]

    def map_relationship(self, relationship: Relationship) -> list[DraftEntry]:
        """Add the origin's field for a relationship with one peer, if it can, and return the entries of the peers."""
        origin = self.origin
        options = self._list_options(relationship, [origin.kind])
        own = origin.fields.get(relationship.name)
        has_names = origin.has_values(relationship.name)
        if options:
            has_names = any(not origin.is_empty(option.columns[0]) for option in options)
        # With a synthetic part in its key, a row would be another object. See ``vlan_groups`` for the exception.
        if not has_names and not relationship.optional and relationship.name not in origin.key_fields:
            options = self._list_placeholders(options[-1].kind if options else relationship.peer, [origin.kind])
        if not options:  # If it has a column, those names must exist in Infrahub.
            return []
        field = origin.fields[relationship.name] = _build_link(relationship, options)
        field.comments += own.comments if own else []
        field.fallbacks = [column for option in options for column in option.columns]
        return [entry for option in options for entry in option.entries]

    # Which column names which kind

    def _list_options(self, relationship: Relationship, path: Sequence[Kind]) -> list[_Peers]:
        """Return the peers for a relationship of the last kind of ``path``, which leads there from the origin."""
        options = []
        for kind, column in self._match_columns(relationship, path[-1]):
            if kind in path[1:] or not holds_plain_names(self.origin, column) or self.holds_ids(relationship, column):
                continue
            if kind in list_cable_kinds(self.schema):  # A port's "Connector" is a plug, such as LC, and not a cable.
                continue
            peers = self._derive([*path, kind], Expression.from_column(column), column)
            if peers and not has_only_markers(self.origin, column):
                options.append(peers)
        return options

    def _match_columns(self, relationship: Relationship, owner: Kind) -> list[tuple[Kind, Column]]:
        table = self.origin.table
        allowed = self.schema.parsed.concrete_kinds(relationship.peer)
        kinds = [kind for kind in self.schema.kinds if kind.kind in allowed]
        if relationship.name in ("location", "parent") or not relationship.optional:
            places = self._match_places(kinds, owner)
            if places:
                return places

        named = self.schema.list_named_columns(table.columns, owner, relationship.name)
        if relationship.name == "parent" and owner is not self.origin.kind:  # That is the parent of the row's object.
            named = []
        if len(kinds) > 1:  # For a generic, use the kind with the relationship's name, or with a single-field key.
            nouns = [relationship.name, *(column.name for column in named[:1] if relationship.name in column.fields)]
            same_name_kinds = [kind for kind in kinds if any(self.schema.is_called(kind, noun) for noun in nouns)]
            kinds = same_name_kinds or [kind for kind in kinds if len(self._list_identifiers(kind)) == 1]
            return [(kinds[0], named[0])] if named and len(kinds) == 1 else []
        if not kinds:
            return []

        (kind,) = kinds
        if named:
            return [(kind, named[0])]
        if relationship.optional and not self.schema.is_called(kind, relationship.name):
            return []  # A column of sites must not fill a ``backup_site``.
        column = self._find_column(table, kind)
        if column is None and relationship.name == "location" and self._rank_place(kind) is None:
            column = _find_site_column(table)
        return [(kind, column)] if column else []

    def _match_places(self, kinds: Sequence[Kind], owner: Kind) -> list[tuple[Kind, Column]]:
        """Return the kinds that are places around the owner and have a column, the narrowest first."""
        own_rank = self._rank_place(owner) or 0
        places: dict[int, tuple[Kind, Column]] = {}
        for kind in kinds:
            rank, column = self._rank_place(kind), self._find_column(self.origin.table, kind)
            if rank and column and rank > own_rank:
                places.setdefault(rank, (kind, column))
        return [places[rank] for rank in sorted(places)]

    def _find_column(self, table: Table, kind: Kind) -> Column | None:
        """Return the column that is named after a kind. For a device type, ``Model`` comes before ``Type``."""
        names = set(self.schema.list_kind_names(kind))
        for column in table.columns:
            if not names.isdisjoint(column.list_names()):
                return column

        vocabulary = load_vocabulary()
        is_device = self.schema.is_called(self.origin.kind, "device")
        # Without a manufacturer beside it, a "Type" is more likely a class such as "switch".
        has_maker = any(stem("manufacturer") in column.list_names() for column in table.columns)
        synonyms = []
        for noun in vocabulary.kinds:
            if self.schema.is_called(kind, noun):
                last_word = noun.removeprefix("device ") if is_device and (has_maker or noun != "device type") else noun
                synonyms += [noun, *vocabulary.kinds[noun], *vocabulary.loose_kinds.get(noun, ()), last_word]
        for synonym in synonyms:
            if any(stem(synonym) in self.schema.list_kind_names(other) for other in self.schema.kinds):
                continue  # The column is about that kind.
            for column in table.columns:
                if stem(column.meaning) == stem(synonym):
                    return column
        return None

    def _rank_place(self, kind: Kind) -> int | None:
        """Return how wide a place is, from 1 for a rack, or None for any other kind."""
        ranks = enumerate(load_vocabulary().places, start=1)
        return next((rank for rank, noun in ranks if self.schema.is_called(kind, noun)), None)

    # The entries of the peers

    def _derive(self, path: Sequence[Kind], name: _Value, column: Column | None) -> _Peers | None:
        """Return objects of the last kind of ``path`` for the rows that fill a column, or None if they need more."""
        kind = path[-1]
        identifiers = self._list_identifiers(kind)
        key_attributes = [kind.attributes[field] for field in identifiers if field in kind.attributes]
        if len(key_attributes) != 1 or not _is_text(key_attributes[0]):
            return None
        name_field = key_attributes[0].name
        is_placeholder = column is None or name != Expression.from_column(column)
        has_file = not is_placeholder and self._has_file(kind)

        entry = self._start_entry(kind, column, is_placeholder=is_placeholder)
        entry.identifiers = identifiers
        entry.fields[name_field] = Field(name_field, name)
        parents = self._link_parents(entry, path, column, has_file=has_file)
        if parents is None:
            return None

        columns = [column] if column else []
        parent_columns: list[Column] = []
        for link, parent in parents.items():
            columns += parent.columns
            if link in identifiers:
                parent_columns += [*parent.columns[:1], *parent.parent_columns]
        parent_columns = [other for other in dict.fromkeys(parent_columns) if other != column]
        peers = _Peers(kind.kind, _join_identity(entry), columns, (), is_placeholder, parent_columns)
        if has_file:
            return peers

        if not _fill_attributes(entry, name):
            return None
        entries = [entry]
        if column is not None:
            direct = [parent.columns[0] for parent in parents.values() if parent.columns]
            self._prepare_for_duplicates(entry, column, direct)
            entries = self._select_complete_rows(entry, parents, parent_columns, column)
        parent_entries = [other for parent in parents.values() for other in parent.entries]
        return replace(peers, entries=[*parent_entries, *entries])

    def _select_complete_rows(
        self, entry: DraftEntry, parents: Mapping[str, _Peers], parent_columns: Sequence[Column], column: Column
    ) -> list[DraftEntry]:
        """Return an entry without the rows that lack a part of the key, and split by its other parents."""
        for parent_column in parent_columns:
            entry = _select_rows(entry, parent_column, is_filled=True)
        entries = [entry]
        for link, parent in parents.items():
            if link not in entry.identifiers and parent.columns:
                entries = self._split_orphans(entries, entry.kind.relationships[link], parent, column)
        return entries

    def _has_file(self, kind: Kind) -> bool:
        return any(other.kind.kind == kind.kind for other in self.files)

    def _list_identifiers(self, kind: Kind) -> tuple[str, ...]:
        """Return the fields of a key. Prefer a key with the name, because a synthetic slug finds no existing object."""
        keys = list(get_candidate_keys(kind))
        if not self._has_file(kind):
            keys += kind.uniqueness_constraints
            if not self._rank_place(kind):  # A type is then found even if the file has no manufacturers.
                keys.sort(key=len)
            keys.sort(key=lambda key: all(path.field != "name" for path in key))
        return tuple(dict.fromkeys(path.field for path in keys[0])) if keys else ()

    def _start_entry(self, kind: Kind, column: Column | None, *, is_placeholder: bool) -> DraftEntry:
        origin = self.origin
        entry = DraftEntry(origin.table, kind, origin.rows, list(origin.filters), is_derived=True)
        if column is None or is_placeholder:
            entry.comments.append(
                "Guess: this entry creates a placeholder, because the schema requires a link that the rows lack."
            )
        else:
            entry.comments.append(f"One for each {column.name}.")
        return _select_rows(entry, column, is_filled=True) if column else entry

    def _link_parents(
        self, entry: DraftEntry, path: Sequence[Kind], column: Column | None, *, has_file: bool
    ) -> dict[str, _Peers] | None:
        """Add the links to an entry's parents, and return the peers of each. The result is None if one is missing."""
        kind = entry.kind
        parents = {}
        for relationship in list_writable_relationships(kind):
            is_key = relationship.name in entry.identifiers
            if not is_key and (has_file or not self._is_parent(kind, relationship)):
                continue
            options = self._find_parent(entry, relationship, path) if column else []
            is_needed = is_key or not relationship.optional
            if is_needed and not options and not has_file:
                is_constant = column is None or relationship.cardinality == "many"  # As a cluster's locations are.
                options = self._list_placeholders(relationship.peer, path, is_constant=is_constant)
            if options:
                parents[relationship.name] = options[0]
                entry.fields[relationship.name] = _build_link(relationship, options)
            elif is_needed:
                return None
        return parents

    def _is_parent(self, kind: Kind, relationship: Relationship) -> bool:
        """Return whether a relationship is mandatory, or has the same peer in every row that names an object."""
        if not relationship.optional:
            return True
        if relationship.cardinality != "one":
            return False
        if self._rank_place(kind):
            return relationship.name in ("parent", "location", "site")
        return self.schema.is_called(kind, "device type") and stem(relationship.name) in find_synonyms("manufacturer")

    def _find_parent(self, entry: DraftEntry, relationship: Relationship, path: Sequence[Kind]) -> list[_Peers]:
        """Return a list with the peers that most of an entry's rows name, or an empty one."""
        is_generic = self.schema.parsed.node(relationship.peer) is None
        if is_generic and relationship.name == "location" and not self._rank_place(entry.kind):
            return []  # A sheet of ports may name a device's site, but does not know its rack.
        # If two files make the same objects, they must give them the same parents.
        tables = [other.table for other in self.files if self._find_column(other.table, entry.kind)]
        others = [table for table in tables if table.endpoint != entry.table.endpoint]

        best, best_count = [], 0
        for option in self._list_options(relationship, path):
            is_shared = all(self._find_column(table, self.schema.parsed.kinds[option.kind]) for table in others)
            count = len(list_filled_rows(option.columns[0], entry.rows))
            if count > best_count and (is_shared or relationship.name in entry.identifiers):
                best, best_count = [option], count
        return best

    def _list_placeholders(self, peer: str, path: Sequence[Kind], *, is_constant: bool = False) -> list[_Peers]:
        """Return a list with a kind's placeholders, if any. Each site gets its own floor, so racks keep their site."""
        kind = self.schema.parsed.node(peer)
        if kind is None and (len(path) == 1 or is_constant):  # For a generic, the widest place assumes the least.
            subkinds = [other for other in self.schema.kinds if peer in other.inherit_from]
            kind = max(subkinds, key=lambda other: self._rank_place(other) or 0, default=None)
        if kind is None or kind in path:
            return []
        name = f"{PLACEHOLDER_PREFIX}{kind.kind.removeprefix(self.schema.get_namespace(kind)).lower()}"
        site = None if is_constant else self._find_site_around(kind)
        if site is not None and any(Expression.from_column(site).evaluate(self.origin.rows)):
            placeholders = self._derive([*path, kind], Expression(f"{Expression.from_column(site)} ~ '/{name}'"), site)
        else:
            placeholders = self._derive([*path, kind], Constant(name), None)
        return [placeholders] if placeholders else []

    def _find_site_around(self, kind: Kind) -> Column | None:
        """Return the column of the sites, if a kind is a place within a site."""
        site = _find_site_column(self.origin.table)
        is_narrower = self._rank_place(kind) is not None and self._can_repeat(kind)
        return site if is_narrower and site != self._find_column(self.origin.table, kind) else None

    def _prepare_for_duplicates(self, entry: DraftEntry, column: Column, parents: Sequence[Column]) -> None:
        """Offer the name "AMS/R1" for a rack, if the schema does not allow an R1 in each site."""
        scopes = dict.fromkeys(filter(None, [self._find_site_around(entry.kind), *parents]))
        name = Expression.from_column(column)
        if not scopes or not self._can_repeat(entry.kind):
            return
        parts = ", ".join(str(Expression.from_column(part)) for part in (*scopes, column))
        separator = "/" if self._rank_place(entry.kind) else " "
        for field in entry.fields.values():
            if field.value == name and self._is_unique(entry.kind, field.name):
                field.qualify = Expression(f"[{parts}] | select | join({separator!r})")

    def _can_repeat(self, kind: Kind) -> bool:
        """Return whether one name with two parents means two objects. A site in two regions is a mistake."""
        is_narrow = (self._rank_place(kind) or 0) <= load_vocabulary().places.index("site")
        return is_narrow and not self.schema.is_called(kind, "site") and not self.schema.is_called(kind, "device")

    def _is_unique(self, kind: Kind, field: str) -> bool:
        for owner in filter(None, map(self.schema.parsed.kinds.get, (kind.kind, *kind.inherit_from))):
            for key in (owner.human_friendly_id, *owner.uniqueness_constraints):
                if [path.field for path in key] == [field]:
                    return True
        return False

    def _split_orphans(
        self, entries: Sequence[DraftEntry], relationship: Relationship, parent: _Peers, column: Column
    ) -> list[DraftEntry]:
        """Let only the rows that name a parent make an object, because a row with a blank cell would contradict them.

        The *orphans*, for which no row names a parent, get an entry of their own.
        """
        if parent.columns[0] == column:
            return list(entries)
        result = []
        for entry in entries:
            linked = _select_rows(entry, parent.columns[0], is_filled=True)
            linked.fields[relationship.name] = replace(_build_link(relationship, [parent]), value=parent.identity)
            result.append(linked)

            identity = _join_identity(entry)
            made = set(map(str, identity.evaluate(linked.rows)))
            cells = Expression.from_column(column).evaluate(entry.rows)
            pairs = zip(cells, identity.evaluate(entry.rows), strict=True)
            unmade = [cell if isinstance(cell, int) else str(cell) for cell, name in pairs if str(name) not in made]
            names = sorted(set(unmade), key=str)  # A filter would never find a number by its text.
            if not names:
                continue
            orphans = _select_rows(entry, parent.columns[0], is_filled=False)
            orphans.add_filter(FilterTable(field=column.name, operation="in", value=names))
            orphans.comments = [f"One for each {column.name} that has no {parent.columns[0].name} in any row."]
            if relationship.optional:
                del orphans.fields[relationship.name]
            result.append(orphans)
        return result


def _build_link(relationship: Relationship, options: Sequence[_Peers]) -> Field:
    kinds = {option.kind for option in options}
    reference = kinds.pop() if len(kinds) == 1 else relationship.peer
    first = options[0]
    value = first.identity if len(options) == 1 and not relationship.optional else _choose(options)
    column = next(iter(first.columns), None)
    return Field(relationship.name, value, column, reference=reference, is_synthetic=first.is_placeholder)


def _choose(options: Sequence[_Peers]) -> _Value:
    """Return the identity of the first option whose column a row fills. If it fills none, all parts are blank."""
    first, *others = options
    if not first.columns:
        return first.identity
    cell = Expression.from_column(first.columns[0])
    parts = []
    for own, other in zip_longest(list_parts(first.identity), list_parts(_choose(others)) if others else ()):
        if own == other or (own == cell and other is None):
            parts.append(own)
        elif own == cell:
            parts.append(Expression(f"{cell} or {other}"))
        else:
            parts.append(Expression(f"{own or 'none'} if {cell} else {other or 'none'}"))
    return Expression.from_parts(parts)


def holds_plain_names(entry: DraftEntry, column: Column) -> bool:
    """Return whether a column has names, rather than numbers, nested rows or identities such as ``AMS__R1``."""
    sample = next(filter(has_data, Expression.from_column(column).evaluate(entry.rows)), "")
    return isinstance(sample, str) and "__" not in sample


def _find_site_column(table: Table) -> Column | None:
    return next((column for column in table.columns if stem("site") in column.list_names()), None)


def _join_identity(entry: DraftEntry) -> _Value:
    return Expression.from_parts([entry.fields[name].value for name in entry.identifiers])


def _is_text(attribute: Attribute) -> bool:
    return attribute.traits.can_hold_name and not attribute.enum


def _fill_attributes(entry: DraftEntry, name: _Value) -> bool:
    """Give the other mandatory attributes the name or their first choice, and return whether all have a value."""
    for attribute in entry.kind.attributes.values():
        is_needed = not attribute.optional or attribute.unique  # To Infrahub, two nulls are equal.
        if not is_needed or attribute.read_only or attribute.name in entry.fields:
            continue
        choices = attribute.choices or attribute.enum
        if choices:
            value: _Value = Constant("active" if "active" in choices else next(iter(choices)))
        elif _is_text(attribute):
            value = name
        else:
            return False
        comment = f"Guess: init chose this value, because the schema requires a value for {attribute.name}."
        entry.fields[attribute.name] = Field(attribute.name, value, comments=[comment], is_synthetic=True)
    return True


def _select_rows(entry: DraftEntry, column: Column, *, is_filled: bool) -> DraftEntry:
    """Return a copy of an entry with the rows that have a name in a column, or with those that have none."""
    kept = sorted(UNKNOWN_MARKERS.intersection(list_real_markers(column.name))) or None
    condition = FilterTable(field=column.name, operation="has_value" if is_filled else "has_no_value", value=kept)
    filled = set(map(id, list_filled_rows(column, entry.rows)))
    rows = [row for row in entry.rows if (id(row) in filled) == is_filled]
    return replace(entry, rows=rows, filters=[*entry.filters, condition], fields=dict(entry.fields))
