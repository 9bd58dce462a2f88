"""Choose the source columns for each relationship in a generated mapping.

A *link* is a column that refers to other objects, which are called *peers*. A link is mapped to a relationship with a
matching name, provided that the relationship can point to those peers. For example, a device's ``location`` is mapped
to ``rack or location or site``. These links are ordered from the most specific to the least specific, and the first
link with a value is used. In a file, such a column holds only the peer's name or id (see ``sheets``).

A link can also be matched through the reverse relationship. Suppose that the schema gives interfaces the relationship
``ip_addresses``, and that the source links each address to an interface. That link is mapped to the other side of
``ip_addresses``: the relationship from an address to its interface, whatever that relationship is called. If the schema
has no reverse relationship, ``extension`` adds one.

If a relationship is mandatory but some rows may have no peer, the generated schema extension makes the relationship
optional. Where that is not possible, those rows are linked to a placeholder object, or are filtered out. For a file, a
placeholder is used only if no row has a peer.
"""

from collections import defaultdict
from collections.abc import Container, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from itertools import chain
from typing import Any

from ledger.core.schema import Kind, Relationship
from ledger.plan.keys import is_unique_by
from producers.config.model import FilterTable
from producers.config.paths import ABSENT, get_path_value
from producers.planner.extract.cells import parse_list_cell
from producers.planner.extract.references import format_row_id
from producers.scaffold.catalog import Column, list_nouns, load_vocabulary, stem
from producers.scaffold.derived import Deriver, link_to_placeholder
from producers.scaffold.draft import (
    MAX_EXCEPTIONS,
    DraftEntry,
    Expression,
    Field,
    Spelling,
    UnmappableError,
    has_data,
    list_peer_urls,
    list_spellings,
)
from producers.scaffold.markers import has_only_markers
from producers.scaffold.naming import name_content_type, name_field_for_peer
from producers.scaffold.schema import Schema, list_writable_relationships
from producers.scaffold.sheets import Sheet, holds_plain_names
from producers.scaffold.vlan_groups import allows_placeholder_group, list_group_kinds


@dataclass(frozen=True, slots=True)
class _Link:
    """A column that can fill a relationship.

    Attributes:
        kinds: The kinds of its peers that the relationship allows.
        endpoints: The endpoints of which it allows every peer.
        types: The values of the column's ``peer_type`` that fit, or None if the link needs no such test.
        exceptions: The ids of the rows whose peer the relationship cannot accept, although the peer's type fits.
        guess: Why it was chosen, unless it has the relationship's name.
    """

    column: Column
    kinds: set[str]
    endpoints: frozenset[str]
    types: list[str] | None = None
    exceptions: Sequence[Any] = ()
    guess: str = ""


@dataclass(frozen=True, slots=True)
class _PeerSurvey:
    """The endpoints to which the rows of a link refer. None stands for the peers that no entry maps.

    Attributes:
        matched: The endpoints with a peer whose kind the relationship allows.
        mismatched: The endpoints with a peer of another kind.
        content_types: The values of the column's ``peer_type`` for the peers in each endpoint.
    """

    matched: set[str | None]
    mismatched: set[str | None]
    content_types: dict[str | None, set[str]]

    def list_content_types(self, entries: Sequence[DraftEntry]) -> list[str]:
        """Return the content types of some entries. If no row refers to an entry, its endpoint gives the type."""
        names: set[str] = set()
        for entry in entries:
            endpoint = entry.table.endpoint
            names |= self.content_types.get(endpoint) or {name_content_type(endpoint)}
        return sorted(names)


@dataclass(frozen=True, slots=True)
class _Matches:
    """How many distinct values of a file's column are the id of a peer's row, and how many are in a peer's key."""

    ids: int
    keys: int

    @property
    def are_ids(self) -> bool:
        """Whether ids clearly prevail. Any small number is some row's id, so one unknown VLAN must not decide it."""
        return self.ids > 2 * self.keys


class LinkMapper:
    """Maps the relationships between some entries.

    With ``by_name``, a text column can name a peer. With ``can_extend``, peers that an optional relationship cannot
    accept are left for a new relationship. If few rows have such peers, those rows are excluded by id. Otherwise, all
    peers from the affected endpoints are excluded.
    """

    def __init__(self, schema: Schema, entries: Sequence[DraftEntry], *, by_name: bool, can_extend: bool) -> None:
        self._schema = schema
        self._entries = entries
        self._by_name = by_name
        self._can_extend = can_extend
        self._mapped_kinds = {entry.kind.kind for entry in entries}
        self._entries_by_endpoint: dict[str, list[DraftEntry]] = defaultdict(list)
        self._kinds_by_url: dict[str, set[str]] = defaultdict(set)
        self._endpoints_by_url: dict[str, str] = {}
        for entry in entries:
            self._entries_by_endpoint[entry.table.endpoint].append(entry)
            for row in entry.rows:
                self._kinds_by_url[str(row.get("url"))].add(entry.kind.kind)
                self._endpoints_by_url[str(row.get("url"))] = entry.table.endpoint
        self._deriver = Deriver(schema, self._kinds_by_url)

    def map_relationships(self, entry: DraftEntry) -> list[DraftEntry]:
        """Add a field for each relationship that can be filled, and return the entries of the peers that it derives.

        Raises:
            UnmappableError: A mandatory relationship cannot be filled.
        """
        derived: list[DraftEntry] = []
        for relationship in list_writable_relationships(entry.kind):
            if relationship.name in entry.identifiers:  # It was found among the existing objects.
                continue
            if relationship.name == entry.cable_ends:
                continue
            links = self._find_links(entry, relationship)
            is_relaxed = self._should_relax(entry.kind, relationship, links)
            if links:
                needed = replace(relationship, optional=True) if is_relaxed else relationship
                _map_links(entry, needed, links, self._find_common_parent(entry, relationship))
                entry.fields[relationship.name].is_relaxed = is_relaxed
            elif self._by_name:
                for peers in self._map_by_name(entry, relationship):
                    if not any(map(peers.repeats, derived)):  # Both a device and its rack need the sites.
                        derived.append(peers)
            if not relationship.optional and not is_relaxed:
                derived += self._fill_mandatory(entry, relationship, links)
        return derived

    def _should_relax(self, kind: Kind, relationship: Relationship, links: Sequence[_Link]) -> bool:
        """Return whether the extension makes a mandatory relationship optional, as the source can leave it empty."""
        if not self._can_extend or relationship.optional or not links or links[0].guess:
            return False
        is_always_filled = any(link.column.mandatory and link.endpoints.issuperset(link.column.peers) for link in links)
        return not is_always_filled and self._schema.can_become_optional(kind, relationship)

    def _has_mapped_peers(self, relationship: Relationship) -> bool:
        return not self._mapped_kinds.isdisjoint(self._schema.parsed.concrete_kinds(relationship.peer))

    # Finding links

    def _find_links(self, entry: DraftEntry, relationship: Relationship) -> list[_Link]:
        """Return the links that fit a relationship by kind and name or, for a mandatory one, the only one by kind."""
        if not self._has_mapped_peers(relationship):
            return []
        columns = [column for column in entry.table.columns if column.peers]
        named = self._keep_fitting(entry, relationship, self._list_named(entry.kind, relationship, columns))
        if named:  # A custom field is used if it has the exact name, or if no built-in column matches.
            own = [link for link in named if not link.column.custom_type]
            custom = [
                link for link in named if link.column.custom_type and relationship.name in link.column.new_field_names
            ]
            return custom or own or named[:1]

        spare = [column for column in columns if self._is_unassigned(entry.kind, column)]
        named_afar = [column for column in spare if self._has_named_far_end(entry, relationship, column)]
        if named_afar or relationship.optional:
            return self._keep_fitting(entry, relationship, named_afar)
        fitting = self._keep_fitting(entry, relationship, spare)
        return (
            [replace(fitting[0], guess="this column was chosen because no other unused column links to the right kind")]
            if len(fitting) == 1
            else []
        )

    def _has_named_far_end(self, entry: DraftEntry, relationship: Relationship, link: Column) -> bool:
        for peers, end in self._list_far_ends(relationship, link):
            if is_far_end(self._schema, entry, link, peers, end):
                return True
        return False

    def _list_far_ends(self, relationship: Relationship, link: Column) -> Iterator[tuple[DraftEntry, Relationship]]:
        """Yield each entry of a link's peers whose kind has the other end of a relationship, with that end."""
        for endpoint in link.peers:
            for peers in self._entries_by_endpoint[endpoint]:
                end = self._schema.parsed.find_reverse(relationship, peers.kind.kind)
                if end is not None and relationship.peer in (peers.kind.kind, *peers.kind.inherit_from):
                    yield peers, end

    def _list_named(self, kind: Kind, relationship: Relationship, columns: Sequence[Column]) -> list[Column]:
        named = []
        for column in columns:
            is_for_one_type = relationship.name == name_field_for_peer(column.new_field_names[0], relationship.peer)
            is_reverse_end = relationship.kind == "Component" and not column.many
            if not is_reverse_end and (is_for_one_type or self._schema.is_named_after(column, kind, relationship.name)):
                named.append(column)
        return named

    def _keep_fitting(self, entry: DraftEntry, relationship: Relationship, columns: Sequence[Column]) -> list[_Link]:
        links = [self._fit_link(entry, relationship, column) for column in columns]
        return [link for link in links if link.kinds]

    def _fit_link(self, entry: DraftEntry, relationship: Relationship, column: Column) -> _Link:
        """Return how far a link fits a relationship. It has no kinds if it does not fit at all."""
        allowed = set(self._schema.parsed.concrete_kinds(relationship.peer))
        candidates = [other for endpoint in column.peers for other in self._entries_by_endpoint[endpoint]]
        fitting = [other for other in candidates if other.kind.kind in allowed]
        if not fitting:
            return _Link(column, set(), frozenset())

        survey = self._survey_peers(entry, column, allowed)
        complete = frozenset(other.table.endpoint for other in fitting) - survey.mismatched
        if column.peer_type and not column.is_polymorphic:  # Such as the id of a location's type.
            needs_test = len(fitting) < len(candidates) or None in survey.mismatched
            types = _list_row_types(column, fitting) if needs_test else None
            return _Link(column, {other.kind.kind for other in fitting}, complete, types)

        # The rows of one endpoint can have several kinds, which the type of a peer does not tell apart. An endpoint
        # whose peers fit only in part is given up if it would need too many exceptions.
        may_exclude_rows = self._can_extend and relationship.optional
        for endpoints in (complete | survey.matched, complete):
            exceptions = self._list_exceptions(entry, relationship, column, endpoints) if may_exclude_rows else []
            if len(exceptions) <= MAX_EXCEPTIONS:
                usable = [other for other in fitting if other.table.endpoint in endpoints]
                types = survey.list_content_types(usable) if column.peer_type else None
                return _Link(column, {other.kind.kind for other in usable}, complete, types, exceptions)
        return _Link(column, set(), frozenset())

    def _survey_peers(self, entry: DraftEntry, column: Column, allowed_kinds: set[str]) -> _PeerSurvey:
        survey = _PeerSurvey(matched=set(), mismatched=set(), content_types=defaultdict(set))
        for url, peer_type in _list_peers(entry, column):
            endpoint = self._endpoints_by_url.get(url)
            if allowed_kinds.isdisjoint(self._kinds_by_url[url]):
                survey.mismatched.add(endpoint)
            else:
                survey.matched.add(endpoint)
            if peer_type:
                survey.content_types[endpoint].add(peer_type)
        return survey

    def _list_exceptions(
        self, entry: DraftEntry, relationship: Relationship, link: Column, endpoints: Container[str | None]
    ) -> list[Any]:
        """Return the ids of the rows whose peer in one of the endpoints has the wrong kind, or is already taken.

        For example, an interface with a single ``ip_address`` accepts only the first address that refers to it.
        """
        allowed = set(self._schema.parsed.concrete_kinds(relationship.peer))
        far_ends = self._list_far_ends(relationship, link)
        with_room_for_one = {peers.kind.kind for peers, end in far_ends if end.cardinality == "one"}
        full: set[str] = set()
        exceptions = []
        for row, value in zip(entry.rows, Expression.from_column(link).evaluate(entry.rows), strict=True):
            urls = [url for url in list_peer_urls(value) if self._endpoints_by_url.get(url) in endpoints]
            if any(url in full or allowed.isdisjoint(self._kinds_by_url[url]) for url in urls):
                exceptions.append(row.get("id"))
            else:
                full.update(url for url in urls if with_room_for_one & self._kinds_by_url[url])
        return exceptions

    def _find_common_parent(self, entry: DraftEntry, relationship: Relationship) -> str | None:
        """Return the link whose peer both ends of a relationship must share, as a LAG and its members their device."""
        parent = self._schema.find_common_parent(entry.kind, relationship)
        has_link = any(column.name == parent and column.peers for column in entry.table.columns)
        return parent if has_link else None

    def _is_unassigned(self, kind: Kind, column: Column) -> bool:
        """Return whether a link is neither a custom field nor named after any relationship."""
        has_relationship = any(self._schema.is_named_after(column, kind, name) for name in kind.relationships)
        return not has_relationship and not column.custom_type

    # Peers that a file names

    def _map_by_name(self, entry: DraftEntry, relationship: Relationship) -> list[DraftEntry]:
        """Map the columns that name a relationship's peers, and return entries for the peers that have no file."""
        if entry.table.placeholder_group == "kept" and list_group_kinds(self._schema, entry.kind, relationship):
            return []
        self._map_own_column(entry, relationship)
        field = entry.fields.get(relationship.name)
        if relationship.cardinality == "many" or (field is not None and self._needs_no_sheet(entry, field)):
            return []
        files = list(chain.from_iterable(self._entries_by_endpoint.values()))

        def holds_ids(link: Relationship, column: Column) -> bool:
            return self._count_matches(entry, link, column).are_ids

        return Sheet(self._schema, entry, files, holds_ids).map_relationship(relationship)

    def _needs_no_sheet(self, entry: DraftEntry, field: Field) -> bool:
        """Return whether a column has ids or whole identities, or the names in the files of a generic's kinds."""
        relationship = entry.kind.relationships[field.name]
        if field.reference_by or field.column is None or not holds_plain_names(entry, field.column):
            return True
        is_generic = self._schema.parsed.node(relationship.peer) is None
        return is_generic and self._count_matches(entry, relationship, field.column).keys > 0

    def _map_own_column(self, entry: DraftEntry, relationship: Relationship) -> None:
        """Map the column that has a relationship's name as it is."""
        nested = {other.table.for_each for other in self._entries_by_endpoint[entry.table.endpoint]}
        columns = [column for column in entry.table.columns if column.name not in nested]
        named = self._schema.list_named_columns(columns, entry.kind, relationship.name)
        if not named or has_only_markers(entry, named[0]):
            self._map_id_column(entry, relationship)
            return
        column = named[0]
        value = Expression.from_column(column)
        matches = self._count_matches(entry, relationship, column)
        if matches.are_ids:
            _link_by_id(entry, relationship, column, matches)
            return
        sample = next(filter(has_data, value.evaluate(entry.rows)), "")
        holds_names = isinstance(sample[0] if isinstance(sample, list) else sample, str)  # As opposed to ids.
        has_table = self._has_mapped_peers(relationship)

        if not holds_names and not has_table:
            return
        field = entry.fields[relationship.name] = Field(relationship.name, value, column, reference=relationship.peer)
        if matches.keys and not holds_names:  # A sync might take a number for an id.
            field.reference_by = "key"
        if matches.ids >= matches.keys > 0:
            field.comments.append(
                f"Guess: the column {column.name} holds the keys of the linked objects. "
                "If it holds their ids, set reference_by: id."
            )

    def _map_id_column(self, entry: DraftEntry, relationship: Relationship) -> None:
        """Map a column such as ``rack_id``, if it holds the ids of the peers' rows rather than their keys."""
        for column in entry.table.columns:
            if stem(column.name) == stem(f"{relationship.name}_id") and not column.derived:
                matches = self._count_matches(entry, relationship, column)
                if matches.are_ids:
                    _link_by_id(entry, relationship, column, matches)

    def _count_matches(self, entry: DraftEntry, relationship: Relationship, column: Column) -> _Matches:
        values: set[str | None] = set()
        for value in Expression.from_column(column).evaluate(entry.rows):
            is_list_cell = isinstance(value, str) and relationship.cardinality == "many"
            items = parse_list_cell(value) if is_list_cell else value
            values.update(map(format_row_id, items if isinstance(items, list) else [items]))
        values.discard(None)

        ids: set[str | None] = set()
        keys: set[str | None] = set()
        allowed = self._schema.parsed.concrete_kinds(relationship.peer)
        for peers in chain.from_iterable(self._entries_by_endpoint.values()):
            if peers.kind.kind not in allowed:
                continue
            if any(item.value == "id" for item in peers.table.columns):  # Each row has its own.
                ids.update(format_row_id(row["id"]) for row in peers.rows)
            for name in peers.key_fields.intersection(peers.kind.attributes):
                for item in self._schema.list_named_columns(peers.table.columns, peers.kind, name):
                    keys.update(map(format_row_id, Expression.from_column(item).evaluate(peers.rows)))
        return _Matches(ids=len(values & ids), keys=len(values & keys))

    # Mandatory peers

    def _fill_mandatory(
        self, entry: DraftEntry, relationship: Relationship, links: Sequence[_Link]
    ) -> list[DraftEntry]:
        """Give the rows that have no peer a placeholder, and return its entries. Failing that, leave the rows out."""
        if links and links[0].column.placeholder:
            return self._add_catalog_placeholders(entry, relationship, links)
        if entry.is_filled(relationship.name):
            return []

        if self._by_name and relationship.name in entry.fields:
            if entry.has_values(relationship.name):  # A blank cell means that the peer is unstated.
                return []
            del entry.fields[relationship.name]

        if _allows_placeholder(entry, relationship, links):
            # For a generic, use a kind that the source links to. Take it from the widest link, such as the site.
            kinds = links[-1].kinds if links else {relationship.peer}
            if placeholders := self._deriver.derive_placeholder(entry, relationship, kinds):
                link_to_placeholder(entry, relationship, placeholders[-1])
                return placeholders

        group_kinds = list_group_kinds(self._schema, entry.kind, relationship)
        if group_kinds and allows_placeholder_group(entry, relationship, self._entries):
            placeholders = self._deriver.derive_placeholder(entry, relationship, group_kinds)
            if placeholders:
                link_to_placeholder(entry, relationship, placeholders[-1])
                entry.fields[relationship.name].is_synthetic = True
                return placeholders

        if relationship.name not in entry.fields:
            raise UnmappableError(self._explain_missing_peer(entry, relationship))
        entry.require(entry.fields[relationship.name].value)
        return []

    def _explain_missing_peer(self, entry: DraftEntry, relationship: Relationship) -> str:
        if self._by_name and list_group_kinds(self._schema, entry.kind, relationship):
            return f"each {entry.kind.kind} needs a group (add a column 'VLAN Group' that names it)"
        reason = "no column fits" if self._has_mapped_peers(relationship) else f"no {relationship.peer} is synced"
        return f"each {entry.kind.kind} needs a linked object in {relationship.name}, but {reason}"

    def _add_catalog_placeholders(
        self, entry: DraftEntry, relationship: Relationship, links: Sequence[_Link]
    ) -> list[DraftEntry]:
        """Add the placeholders that the catalog names for the first link, such as a VLAN group for each site."""
        column = links[0].column
        spellings = list_spellings(column.placeholder, Expression.from_column(column), entry.rows)
        if not spellings:
            return []
        link_field = entry.fields[relationship.name]
        link_values = [f"{link_field.value} or {spelling.value}" for spelling in spellings]
        if links[-1].column.many:
            # No filter tells whether a list has exactly one peer that fits, so those rows share an unused placeholder.
            # The former spellings did not read the list.
            current = Spelling(Expression(f"'global' if {link_field.value} else {spellings[0].value}"))
            link_values[1:] = [f"{column.name} or {spelling.value}" for spelling in spellings]
            spellings = [current, *(replace(spelling, is_former=True) for spelling in spellings)]
        spellings = [replace(item, link=Expression(text)) for item, text in zip(spellings, link_values, strict=True)]

        name = spellings[0].value
        peer = self._schema.parsed.kinds[min(links[0].kinds)]  # Any will do, if it is the same each time.
        comment = f"Guess: this entry creates placeholders, because each {entry.kind.kind} needs a {relationship.name}."
        placeholders = self._deriver.derive(entry, peer, name, comment)
        if not placeholders:  # The report shows the rows without a peer.
            return []
        for link in links:
            if not link.column.many:
                placeholders[-1].add_filter(FilterTable(field=link.column.name, operation="is_empty"))
        link_field.value, link_field.spellings = Expression(link_values[0]), spellings
        for field in placeholders[-1].fields.values():
            if field.value == name:
                field.spellings = spellings
        return placeholders


def is_far_end(schema: Schema, entry: DraftEntry, link: Column, peers: DraftEntry, end: Relationship) -> bool:
    """Return whether a relationship on a link's peers is the reverse of that link.

    It does if it is named after the link's table, like the ``ip_addresses`` of an interface, and nothing else could
    fill it: neither another link to the same peers, nor a link that the peers have themselves.
    """
    if link.derived or link.custom_type or end.peer not in (entry.kind.kind, *entry.kind.inherit_from):
        return False
    own_links = [column for column in peers.table.columns if entry.table.endpoint in column.peers]
    if any(schema.is_named_after(column, peers.kind, end.name) for column in own_links):
        return False

    vocabulary, table = load_vocabulary(), entry.table
    names = set(map(stem, vocabulary.far_ends.get(link.name, ())))
    alternatives = [
        column for column in table.columns if peers.table.endpoint in column.peers and not column.custom_type
    ]
    if alternatives == [link] and peers.table.endpoint != table.endpoint:
        loose_nouns = [table.name.split()[-1], *table.guesses, *vocabulary.loose_kinds.get(table.name, ())]
        names.update(list_nouns(table.name), schema.list_kind_names(entry.kind), map(stem, loose_nouns))
    return not names.isdisjoint(schema.list_field_names(peers.kind, end.name))


def _list_peers(entry: DraftEntry, column: Column) -> Iterator[tuple[str, Any]]:
    """Yield the URL of each peer of a link, and its value of ``peer_type``."""
    type_path = tuple(column.peer_type.split("."))
    for row, value in zip(entry.rows, Expression.from_column(column).evaluate(entry.rows), strict=True):
        for peer in value if isinstance(value, list) else [value]:
            if isinstance(peer, Mapping):
                # Each peer in a list has its own type. The type of a single peer is beside it in the row.
                peer_type = get_path_value(peer if column.many else row, type_path)
                url = (peer.get("object") or peer).get("url")  # A cable's termination wraps its peer.
                if url:
                    yield str(url), None if peer_type is ABSENT else peer_type


def _list_row_types(column: Column, entries: Sequence[DraftEntry]) -> list[str]:
    """Return the values that a link's ``peer_type`` has for the rows of some entries, if it is a path in the peer."""
    path = Expression(column.peer_type.removeprefix(f"{column.name}."), is_path=True)
    return sorted({value for entry in entries for value in path.evaluate(entry.rows) if value})


def _map_links(entry: DraftEntry, relationship: Relationship, links: Sequence[_Link], parent: str | None) -> None:
    """Add the field that takes the first peer of the links. Unsuitable peers, or else their rows, are left out."""
    kinds = {kind for link in links for kind in link.kinds}
    reference = kinds.pop() if len(kinds) == 1 else relationship.peer
    comments = [f"Guess: {guess}." for link in links if (guess := link.guess or link.column.guess)]

    first = links[0]
    is_only_source_of_peer = len(links) == 1 and not first.column.many
    if first.types is not None and is_only_source_of_peer and not relationship.optional:
        entry.add_filter(FilterTable(field=first.column.peer_type, operation="in", value=[*first.types, None]))
        entry.comments.append(
            f"Rows are left out if their {first.column.name} has the wrong type for the field {relationship.name}."
        )
        values = [Expression.from_column(first.column)]
    else:
        values = []
        for link in links:
            peers, remarks = _select_peers(relationship, link, parent)
            values.append(peers)
            comments += remarks

    value = values[0] if len(values) == 1 else Expression(" or ".join(map(str, values)))
    entry.fields[relationship.name] = Field(
        relationship.name,
        value,
        first.column,
        reference=reference,
        comments=list(dict.fromkeys(comments)),
        fallbacks=[link.column for link in links[1:]],
        peers=frozenset(chain.from_iterable(link.endpoints for link in links)),
    )


def _select_peers(relationship: Relationship, link: _Link, parent: str | None) -> tuple[Expression, list[str]]:
    """Return those peers of a link that the relationship can take, and comments about the others."""
    comments = []
    column = link.column
    value = Expression.from_column(column)
    if link.types is not None:
        comments.append("This field can only link to objects of the listed types.")
        if column.many:
            value = Expression(f"{value} | selectattr({column.peer_type!r}, 'in', {link.types!r}) | list")
        else:
            value = Expression(f"{value} if {Expression.parse(column.peer_type)} in {link.types!r} else none")
    if parent is not None and not column.many:
        comments.append(f"The schema only allows a link to an object with the same {parent}.")
        peers_parent, own_parent = (Expression.parse(f"{start}{parent}.id") for start in (f"{column.name}.", ""))
        value = Expression(f"{value} if {peers_parent} == {own_parent} else none")
    if column.many and relationship.cardinality == "one":
        comments.append(
            "The schema allows only one linked object, so the field stays empty for a row that has several."
        )
        value = Expression(f"{value} if ({value} or []) | length == 1 else none")
    if link.exceptions:
        comments.append(
            "The field stays empty for the listed rows. The linked object has the wrong kind, or allows only one link."
        )
        value = Expression(f"none if id in {link.exceptions!r} else {value}")
    return value, comments


def _link_by_id(entry: DraftEntry, relationship: Relationship, column: Column, matches: _Matches) -> None:
    value = Expression.from_column(column)
    field = Field(relationship.name, value, column, reference=relationship.peer, reference_by="id")
    if matches.keys:
        field.comments.append(
            f"Guess: the column {column.name} holds the ids of the linked rows. "
            "If it holds keys, such as names, set reference_by: key."
        )
    entry.fields[relationship.name] = field


def _allows_placeholder(entry: DraftEntry, relationship: Relationship, links: Sequence[_Link]) -> bool:
    """Return whether a row keeps its identity if it is linked to a placeholder.

    An interface does not, because the device is part of the interface's identity.
    """
    if links and links[0].column.required:
        return False
    other_fields = entry.fields.keys() - {relationship.name}
    return relationship.name not in entry.key_fields or is_unique_by(entry.kind, other_fields)
