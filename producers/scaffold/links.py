"""Filling the relationships of an entry from the links of its table, which are the columns that hold peers.

A relationship takes the links that have its name and whose peers are mapped to a kind that it allows. A device's
``location``, for example, becomes ``rack or location or site``: the catalog lists links from the narrowest to the
widest, and the first with a peer wins. In a file, a column of text can name the peer instead.

If the relationship is mandatory, the rows without a peer then get a placeholder, or are left out.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass, replace

from ledger.core.schema import Kind, Relationship
from ledger.plan.keys import get_candidate_keys, is_unique_by
from producers.config.model import FilterTable
from producers.scaffold.catalog import Column, find_synonyms
from producers.scaffold.derived import Deriver, link_to_placeholder
from producers.scaffold.draft import DraftEntry, Expression, Field, UnmappableError, has_data
from producers.scaffold.schema import Schema, list_writable_relationships


@dataclass(frozen=True, slots=True)
class _Link:
    """A column that can fill a relationship.

    Attributes:
        kinds: The kinds of its peers that the relationship allows.
        misfits: The types of its other peers, such as ``dcim.region`` for a scope that must be a site.
    """

    column: Column
    kinds: set[str]
    misfits: list[str]


class LinkMapper:
    """Maps the relationships between some entries. With ``by_name``, a column of text can name a peer."""

    def __init__(self, schema: Schema, entries: Sequence[DraftEntry], *, by_name: bool) -> None:
        self._schema = schema
        self._by_name = by_name
        self._mapped_kinds = {entry.kind.kind for entry in entries}
        self._kinds_by_endpoint: dict[str, set[str]] = defaultdict(set)
        self._kinds_by_url: dict[str, set[str]] = defaultdict(set)
        for entry in entries:
            self._kinds_by_endpoint[entry.table.endpoint].add(entry.kind.kind)
            for row in entry.rows:
                self._kinds_by_url[str(row.get("url"))].add(entry.kind.kind)
        self._deriver = Deriver(schema, self._kinds_by_url)

    def map_relationships(self, entry: DraftEntry) -> list[DraftEntry]:
        """Add a field for each relationship that can be filled, and return the entries of the peers that it derives.

        Raises:
            UnmappableError: A mandatory relationship cannot be filled.
        """
        derived = []
        for relationship in list_writable_relationships(entry.kind):
            links = self._find_links(entry, relationship)
            if links:
                _map_links(entry, relationship, links)
            elif self._by_name:
                derived += self._map_by_name(entry, relationship)
            if not relationship.optional:
                derived += self._fill_mandatory(entry, relationship, links)
        return derived

    def _has_mapped_peers(self, relationship: Relationship) -> bool:
        return not self._mapped_kinds.isdisjoint(self._schema.parsed.concrete_kinds(relationship.peer))

    # Finding links

    def _find_links(self, entry: DraftEntry, relationship: Relationship) -> list[_Link]:
        """Return the links that fit a relationship by kind and name or, for a mandatory one, the only one by kind."""
        links = self._list_links_to(entry, relationship.peer)
        named = [link for link in links if self._schema.is_named_after(link.column, entry.kind, relationship.name)]
        if named:  # A custom field serves only if no column of the source's own does.
            return [link for link in named if not link.column.custom_type] or named[:1]

        spare = [link for link in links if self._is_spare(entry.kind, link.column)]
        if relationship.optional or len(spare) != 1:
            return []
        (link,) = spare
        return [replace(link, column=link.column.model_copy(update={"guess": "the only link to that kind"}))]

    def _list_links_to(self, entry: DraftEntry, peer: str) -> list[_Link]:
        allowed = set(self._schema.parsed.concrete_kinds(peer))
        links = []
        for column in entry.table.columns:
            kinds = allowed & {kind for endpoint in column.peers for kind in self._kinds_by_endpoint[endpoint]}
            if kinds:
                links.append(_Link(column, kinds, self._find_misfits(entry, column, allowed)))
        return links

    def _find_misfits(self, entry: DraftEntry, column: Column, allowed: set[str]) -> list[str]:
        """Return the types of which a link has peers, but none of an allowed kind."""
        if not column.peer_type:
            return []
        peer_type = Expression(column.peer_type, is_path=True)
        peers = Expression.from_column(column).evaluate(entry.rows)
        if column.many:  # Each peer in a list has its own type. That of a single peer is beside it in the row.
            peers = [peer for items in peers for peer in items or ()]
        types = peer_type.evaluate(peers if column.many else entry.rows)
        fits: dict[str, bool] = defaultdict(bool)
        for peer, name in zip(peers, types, strict=True):
            if peer and name:
                url = (peer.get("object") or peer).get("url")  # A cable's termination wraps its peer.
                fits[name] |= not allowed.isdisjoint(self._kinds_by_url[url])
        return sorted(name for name, is_fitting in fits.items() if not is_fitting)

    def _is_spare(self, kind: Kind, column: Column) -> bool:
        """Return whether a link is neither a custom field nor named after any relationship."""
        has_home = any(self._schema.is_named_after(column, kind, name) for name in kind.relationships)
        return not has_home and not column.custom_type

    # Peers that a file names

    def _map_by_name(self, entry: DraftEntry, relationship: Relationship) -> list[DraftEntry]:
        """Map a column that has a relationship's name. If no table has its peers, return the entries that make them."""
        kind, columns = entry.kind, entry.table.columns
        column = next((item for item in columns if self._schema.is_named_after(item, kind, relationship.name)), None)
        if column is None:
            return []
        value = Expression.from_column(column)
        sample = next(filter(has_data, value.evaluate(entry.rows)), "")
        holds_names = isinstance(sample[0] if isinstance(sample, list) else sample, str)  # As opposed to ids.
        has_table = self._has_mapped_peers(relationship)

        peer = self._schema.parsed.node(relationship.peer)  # None for a generic.
        if holds_names and peer is not None and relationship.cardinality == "one":
            is_bare_name = isinstance(sample, str) and "__" not in sample
            identity = _complete_identity(entry, peer, column) if is_bare_name else value
            entry.fields[relationship.name] = Field(relationship.name, identity, reference=relationship.peer)
            return [] if has_table else self._derive_named_peers(entry, peer, column)
        if holds_names or has_table:
            entry.fields[relationship.name] = Field(relationship.name, value, reference=relationship.peer)
        return []

    def _derive_named_peers(self, entry: DraftEntry, peer: Kind, column: Column) -> list[DraftEntry]:
        derived = self._deriver.derive(entry, peer, Expression.from_column(column), f"One for each {column.name}.")
        if derived is None:  # Then the names must exist in Infrahub.
            return []
        derived.entry.add_filter(FilterTable(field=column.name, operation="is_not_empty"))
        return derived.all_entries

    # Mandatory peers

    def _fill_mandatory(
        self, entry: DraftEntry, relationship: Relationship, links: Sequence[_Link]
    ) -> list[DraftEntry]:
        """Give the rows that have no peer a placeholder, and return its entries. Failing that, leave the rows out."""
        if links and links[0].column.placeholder:
            return self._add_catalog_placeholders(entry, relationship, links)
        if entry.is_filled(relationship.name):
            return []

        if _allows_placeholder(entry, relationship, links):
            # Of a generic's kinds, only one that the source links to will do: that of the widest link, such as a site.
            kinds = links[-1].kinds if links else {relationship.peer}
            placeholder = self._deriver.derive_placeholder(entry, relationship, kinds)
            if placeholder is not None:
                link_to_placeholder(entry, relationship, placeholder)
                return placeholder.all_entries

        if relationship.name not in entry.fields:
            reason = "no column fits" if self._has_mapped_peers(relationship) else f"no {relationship.peer} arrives"
            raise UnmappableError(f"{entry.kind.kind} needs a peer for {relationship.name}, and {reason}")
        entry.require(entry.fields[relationship.name].value)
        return []

    def _add_catalog_placeholders(
        self, entry: DraftEntry, relationship: Relationship, links: Sequence[_Link]
    ) -> list[DraftEntry]:
        """Add the placeholders that the catalog names for the first link, such as a VLAN group for each site."""
        name = Expression(links[0].column.placeholder)
        peer = self._schema.parsed.kinds[min(links[0].kinds)]  # Any will do, if it is the same each time.
        comment = f"Guess: placeholders, because each {entry.kind.kind} needs a {relationship.name}."
        placeholders = self._deriver.derive(entry, peer, name, comment)
        if placeholders is None:  # The report shows the rows without a peer.
            return []
        for link in links:
            placeholders.entry.add_filter(FilterTable(field=link.column.name, operation="is_empty"))
        entry.fields[relationship.name].add_fallback(name)
        return placeholders.all_entries


def _map_links(entry: DraftEntry, relationship: Relationship, links: Sequence[_Link]) -> None:
    """Add the field that takes the first peer of some links. Peers that do not fit are left out, or else their rows."""
    kinds = {kind for link in links for kind in link.kinds}
    reference = kinds.pop() if len(kinds) == 1 else relationship.peer
    comments = [f"Guess: {link.column.guess}." for link in links if link.column.guess]

    first = links[0]
    is_only_source_of_peer = len(links) == 1 and not first.column.many
    if first.misfits and is_only_source_of_peer and not relationship.optional:
        entry.add_filter(FilterTable(field=first.column.peer_type, operation="not in", value=first.misfits))
        entry.comments.append(f"Rows are left out if their {first.column.name} cannot be the {relationship.name}.")
        values = [Expression.from_column(first.column)]
    else:
        values = []
        for link in links:
            peers, remarks = _select_peers(relationship, link)
            values.append(peers)
            comments += remarks

    value = values[0] if len(values) == 1 else Expression(" or ".join(map(str, values)))
    entry.fields[relationship.name] = Field(relationship.name, value, reference=reference, comments=comments)


def _select_peers(relationship: Relationship, link: _Link) -> tuple[Expression, list[str]]:
    """Return those peers of a link that the relationship can take, and comments about the others."""
    comments = []
    column = link.column
    value = Expression.from_column(column)
    if link.misfits:
        comments.append("Peers of the listed types are left out, because they do not fit.")
        if column.many:
            value = Expression(f"{value} | rejectattr({column.peer_type!r}, 'in', {link.misfits!r}) | list")
        else:
            value = Expression(f"none if {Expression.parse(column.peer_type)} in {link.misfits!r} else {value}")
    if column.many and relationship.cardinality == "one":
        comments.append("The schema takes one peer, so the field stays empty for a row that has several.")
        value = Expression(f"{value} if ({value} or []) | length == 1 else none")
    return value, comments


def _complete_identity(entry: DraftEntry, peer: Kind, name_column: Column) -> Expression:
    """Return the identity of a peer that a column names, as far as the row has it.

    If racks are identified by site and name, for example, that is ``site ~ '__' ~ rack``.
    """
    value = Expression.from_column(name_column)
    key = next(iter(get_candidate_keys(peer)), ())
    parts = []
    for field in dict.fromkeys(path.field for path in key):
        column = _find_column(entry, field) if field in peer.relationships else name_column
        if column is None or not column.name.isidentifier():
            return value
        parts.append(column)
    is_name_and_peers = len(parts) > 1 and parts.count(name_column) == 1
    if not is_name_and_peers:
        return value
    identity = " ~ '__' ~ ".join(str(Expression.from_column(part)) for part in parts)
    return Expression(f"{identity} if {value} else none")


def _find_column(entry: DraftEntry, name: str) -> Column | None:
    return next((column for column in entry.table.columns if column.list_names() & find_synonyms(name)), None)


def _allows_placeholder(entry: DraftEntry, relationship: Relationship, links: Sequence[_Link]) -> bool:
    """Return whether a made-up peer leaves a row what it is. An interface of a made-up device would be another one."""
    if links and links[0].column.required:
        return False
    other_fields = entry.fields.keys() - {relationship.name}
    return relationship.name not in entry.key_fields or is_unique_by(entry.kind, other_fields)
