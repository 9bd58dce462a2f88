"""Filling the fields of an entry from the columns of its table.

:class:`AttributeMapper` finds the column for each attribute, and converts its choices, units and types.
:class:`LinkMapper` finds the links for each relationship, and derives the peers that a mandatory one needs.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from ledger.core.errors import ApplyLedgerError
from ledger.core.schema import NUMBER_KINDS, Attribute, Kind, Relationship
from ledger.core.text import format_count
from ledger.plan.keys import get_candidate_keys, is_unique_by
from ledger.plan.values import check_value, normal_form
from producers.config.model import FilterTable
from producers.planner.extract.cells import convert_value
from producers.planner.extract.mapping import FieldMapping
from producers.scaffold.catalog import Column, find_synonyms, load_vocabulary, stem
from producers.scaffold.draft import Entry, Expression, Field, UnmappableError, has_data
from producers.scaffold.schema import SYSTEM_RELATIONSHIPS, Schema, is_built_in
from producers.scaffold.tables import Inventory
from producers.sources.object_types import is_same_type

_TEXT_KINDS = ("Text", "TextArea")
_PEER_NAMES = ("name", "model", "address", "cid", "display")
_MAX_EXCEPTIONS = 20
"""The number of invalid values that an expression may list. A column with more is not mapped."""

_MAX_PLACEHOLDER_DEPTH = 6


# Attributes


@dataclass(frozen=True, slots=True)
class AttributeMapper:
    """Maps the attributes of entries. With ``can_extend``, dropdowns get the choices that they lack."""

    inventory: Inventory
    schema: Schema
    can_extend: bool

    def map_attributes(self, entry: Entry) -> None:
        """Add a field for each attribute that a column can fill, and a comment for each column that cannot."""
        for attribute in entry.kind.attributes.values():
            if attribute.read_only or attribute.is_secret:
                continue
            for column in self.find_columns(entry, attribute):
                try:
                    entry.fields[attribute.name] = self._convert(entry, column, attribute)
                except UnmappableError as reason:
                    entry.comments.append(f"{column.name} is not mapped to {attribute.name}: {reason}.")
                except ApplyLedgerError:
                    entry.comments.append(
                        f"{column.name} is not mapped to {attribute.name}: its values cannot be converted."
                    )
                else:
                    break

    def can_add_choices(self, entry: Entry, attribute: Attribute) -> bool:
        """Return whether the extension may add choices to an attribute."""
        definer = self.schema.find_definer(entry.kind, attribute.name)
        is_own = not is_built_in(entry.kind) and not definer.startswith(("Builtin", "Core"))
        return self.can_extend and attribute.kind == "Dropdown" and is_own

    def find_columns(self, entry: Entry, attribute: Attribute) -> list[Column]:
        """Return the columns that have one of an attribute's names. Its very name comes first, a custom field last."""
        names = self.schema.list_field_names(entry.kind, attribute.name)
        columns = []
        for column in entry.table.columns:
            if names.isdisjoint(column.list_names()):
                continue
            # Without any peer, nothing shows whether the names of a link's peers would fit.
            is_unknown = column.peers and not column.custom_type and not self._find_peer(entry, column)
            # A rack can be the peer of a relationship "location", but it is not what a text of that name means.
            is_other_place = attribute.name in ("location", "parent") and column.name != attribute.name
            if not is_unknown and not is_other_place:
                columns.append(column)
        return sorted(columns, key=lambda column: (bool(column.custom_type), stem(column.name) != stem(attribute.name)))

    def _convert(self, entry: Entry, column: Column, attribute: Attribute) -> Field:
        field = Field(attribute.name, column=column)
        value = Expression.from_column(column)
        if column.peers:
            value = self._name_peers(entry, column, attribute)
        if attribute.choices is not None or attribute.enum:
            value = self._translate_choices(entry, field, column, value)
        elif column.quantity:
            value = self._convert_unit(entry, field, column, value)
        else:
            value = _convert_type(entry, field, column, value)
        field.value = self._exclude_invalid(entry, field, value)
        if column.guess:
            field.comments.append(f"Guess: {column.guess}.")
        return field

    def _name_peers(self, entry: Entry, column: Column, attribute: Attribute) -> Expression:
        """Return the name of a link's peer, for a schema that stores it as text or as a choice."""
        link = Expression.from_column(column)
        if column.many:
            return Expression(f"({link} or []) | map(attribute='display') | list")
        sample = self._find_peer(entry, column)
        keys = ("slug", *_PEER_NAMES) if attribute.choices is not None else _PEER_NAMES
        key = next((key for key in keys if key in sample), "display")
        return Expression.parse(f"{link.text}.{key}" if link.is_path else f"{link} and {link}.{key}")

    def _find_peer(self, entry: Entry, column: Column) -> Any:
        """Return a peer that a link has or can have, or an empty one."""
        peers = [*Expression.from_column(column).evaluate(entry.rows), *self._read_choice_rows(entry, column)]
        return next(filter(None, peers), {})

    # Choices

    def _translate_choices(self, entry: Entry, field: Field, column: Column, value: Expression) -> Expression:
        attribute = entry.kind.attributes[field.name]
        values = self._list_values(entry, column, value)
        choices = self._index_choices(entry, attribute)
        vocabulary = load_vocabulary()
        translation = _match_choices(values, choices, vocabulary.choices)
        missing = [item for item in values if item not in translation]
        # If a column is no choice and shares no value with the attribute, they probably only share their name.
        is_related = column.choices is not None or bool(translation)

        if is_related and self.can_add_choices(entry, attribute):
            added = {item: re.sub(r"\s+", "_", str(item).strip().lower()) for item in missing}
            field.new_choices = list(added.values())
            return _build_lookup(value, translation | added, keeps_others=True)

        near = _match_choices(missing, choices, vocabulary.near_choices)
        missing = [item for item in missing if item not in near]
        if missing and not translation and not near:
            raise UnmappableError("none of its values is among the choices")
        if near:
            field.comments.append(f"Guess: the nearest choice for {', '.join(map(str, near))}.")
        # A null would become the default, which is a wrong value. An invalid row is at least reported.
        is_nullable = attribute.optional and attribute.default is None
        if missing:
            outcome = "The field stays empty" if is_nullable else "A row is invalid"
            field.comments.append(f"{outcome} for {', '.join(map(str, missing))}, which the schema lacks.")
        return _build_lookup(value, translation | near, keeps_others=not (missing and is_nullable))

    def _list_values(self, entry: Entry, column: Column, value: Expression) -> list[Any]:
        """Return the values that a column has or can take, sorted."""
        values = [*value.evaluate(entry.rows), *(column.choices or ())]
        if value.is_path:
            key = value.text.rpartition(".")[2]
            values += [row.get(key) for row in self._read_choice_rows(entry, column)]
        if any(isinstance(item, Mapping | list) for item in values):
            raise UnmappableError("its values are not choices")
        return sorted(set(filter(has_data, values)), key=str)

    def _read_choice_rows(self, entry: Entry, column: Column) -> list[Mapping[str, Any]]:
        """Return the objects that serve as a column's choices, such as roles. Nautobot says what each is for."""
        if column.choices is None or not column.peers:
            return []
        rows = []
        for row in self.inventory.read_if_possible(column.peers[0]):
            object_types = row.get("content_types", [entry.table.endpoint])
            if any(is_same_type(object_type, entry.table.endpoint) for object_type in object_types):
                rows.append(row)
        return rows

    def _index_choices(self, entry: Entry, attribute: Attribute) -> dict[Any, Any]:
        """Return an attribute's choices by each spelling. An exact name beats a folded one, which beats a label."""
        names = attribute.choices or attribute.enum or ()
        labels = self.schema.list_choice_labels(entry.kind, attribute.name)
        index: dict[Any, Any] = {_fold(label): name for name, label in labels.items()}
        return index | {_fold(name): name for name in names} | {name: name for name in names}

    # Units

    def _convert_unit(self, entry: Entry, field: Field, column: Column, value: Expression) -> Expression:
        if column.unit_column and f"{column.name}_unit" in entry.kind.attributes:  # The schema stores the unit too.
            return _convert_type(entry, field, column.model_copy(update={"fractional": True}), value)
        unit = self._choose_unit(entry, field, column)
        if unit == column.unit:
            return _convert_type(entry, field, column, value)
        if entry.kind.attributes[field.name].kind not in NUMBER_KINDS:
            raise UnmappableError(f"it must be converted to {unit}, but the attribute is not a number")

        sizes = load_vocabulary().units[column.quantity]
        if column.unit_column:
            factors = {name: _format_factor(size / sizes[unit]) for name, size in sizes.items()}
            converted = f"{value} * {factors!r}[{column.unit_column}]"
        elif sizes[column.unit] > sizes[unit]:
            converted = f"{value} * {_format_factor(sizes[column.unit] / sizes[unit])}"
        else:
            converted = f"{value} / {_format_factor(sizes[unit] / sizes[column.unit])}"
        field.comments.append(f"Converted to {unit} and rounded. What would become 0 stays empty.")
        return Expression(f"(({converted}) | round | int or none) if {value} else none")

    def _choose_unit(self, entry: Entry, field: Field, column: Column) -> str:
        """Return the unit of an attribute, or raise ``UnmappableError`` if it is in doubt."""
        mentioned = self.schema.list_units(entry.kind, field.name)
        fitting = mentioned.intersection(load_vocabulary().units[column.quantity])
        if len(fitting) == 1:
            return fitting.pop()
        if column.is_usual_unit and not mentioned:
            field.comments.append(f"Guess: it is the {column.quantity} in {column.unit}. The schema states no unit.")
            return column.unit
        source_unit = f"{self.inventory.catalog.title} uses {column.unit or 'several units'}"
        raise UnmappableError(f"{source_unit}, and the schema does not state its own")

    # Validation

    def _exclude_invalid(self, entry: Entry, field: Field, value: Expression) -> Expression:
        """Return an expression that leaves an optional attribute empty for the few values that the schema refuses."""
        attribute = entry.kind.attributes[field.name]
        if attribute.choices is not None or attribute.enum:
            return value
        distinct = {repr(item): item for item in value.evaluate(entry.rows) if has_data(item)}
        invalid = [item for _, item in sorted(distinct.items()) if not self._is_valid(attribute, item)]
        if not invalid:
            return value
        if len(invalid) == len(distinct) or (attribute.optional and len(invalid) > _MAX_EXCEPTIONS):
            raise UnmappableError(f"the schema refuses {format_count(len(invalid), 'value')}, such as {invalid[0]!r}")
        if not attribute.optional or attribute.default is not None:
            return value  # The report shows these rows.
        field.comments.append("The field stays empty for the listed values, which the schema refuses.")
        return Expression(f"none if {value} in {invalid!r} else {value}")

    def _is_valid(self, attribute: Attribute, value: Any) -> bool:
        mapped = FieldMapping(attribute.name, attribute=attribute)
        converted = convert_value(value, mapped, is_cell=self.inventory.YIELDS_TEXT)
        return not check_value(attribute, normal_form(attribute, converted, kind=""))


def _fold(choice: Any) -> str:
    return re.sub(r"[\s_-]+", "_", str(choice).strip().lower())


def _match_choices(
    values: Sequence[Any], choices: Mapping[Any, Any], synonyms: Mapping[str, list[str]]
) -> dict[Any, Any]:
    """Return the choice for each value that has one, by its own name or else by a synonym."""
    translation = {}
    for value in values:
        for spelling in (value, _fold(value), *synonyms.get(str(value).lower(), ())):
            if spelling in choices:
                translation[value] = choices[spelling]
                break
    return translation


def _build_lookup(value: Expression, translation: Mapping[Any, Any], *, keeps_others: bool) -> Expression:
    """Return the translated value. One that is not listed is kept, or else becomes null."""
    translation = {source: translation[source] for source in sorted(translation, key=str)}
    changed = {source: choice for source, choice in translation.items() if source != choice}
    if keeps_others and not changed:
        return value
    guard, operand = value.split_guard()
    if not keeps_others:
        return Expression(f"{guard}{translation!r}.get({operand})")
    if all(str(source).lower() == choice for source, choice in translation.items()):
        return Expression(f"({guard}{operand} or '') | lower")
    return Expression(f"{guard}{changed!r}.get({operand}, {operand})")


def _format_factor(factor: float) -> float:
    rounded = float(f"{factor:.9g}")
    return int(rounded) if rounded.is_integer() else rounded


def _convert_type(entry: Entry, field: Field, column: Column, value: Expression) -> Expression:
    """Return a value in the type of its attribute, where nothing is lost or the comment says what."""
    attribute = entry.kind.attributes[field.name]
    types = {type(item) for item in value.evaluate(entry.rows)}
    is_fractional = column.fractional or float in types
    if attribute.kind in _TEXT_KINDS and (is_fractional or int in types):
        return Expression(f"none if {value} is none else {value} | string")
    if attribute.kind in NUMBER_KINDS and is_fractional and str not in types:  # Jinja cannot round text.
        if attribute.optional and attribute.default is None:
            field.comments.append("Infrahub's numbers are whole, so the field stays empty for a fraction.")
            return Expression(f"{value} if {value} == {value} | int else none")
        field.comments.append("Infrahub's numbers are whole, so a fraction is rounded up.")
        return Expression(f"{value} and {value} | round(0, 'ceil')")
    return value


# Relationships


@dataclass(frozen=True, slots=True)
class _Link:
    """A column that can fill a relationship, the kinds of its peers, and the types of peers that do not fit."""

    column: Column
    kinds: set[str]
    misfits: list[str]


class LinkMapper:
    """Maps the relationships of entries. With ``by_name``, a column of text can name a peer, as in a file."""

    def __init__(self, schema: Schema, entries: Sequence[Entry], *, by_name: bool) -> None:
        self._schema = schema
        self._by_name = by_name
        self._mapped_kinds = {entry.kind.kind for entry in entries}
        self._kinds_by_endpoint: dict[str, set[str]] = defaultdict(set)
        self._kinds_by_url: dict[str, set[str]] = defaultdict(set)
        for entry in entries:
            self._kinds_by_endpoint[entry.table.endpoint].add(entry.kind.kind)
            for row in entry.rows:
                self._kinds_by_url[str(row.get("url"))].add(entry.kind.kind)

    def map_relationships(self, entry: Entry) -> list[Entry]:
        """Add a field for each relationship that can be filled, and return the entries of the peers that it derives.

        Raises:
            UnmappableError: A mandatory relationship cannot be filled.
        """
        derived = []
        for relationship in _list_writable(entry.kind):
            links = self._find_links(entry, relationship)
            if links:
                entry.fields[relationship.name] = _build_field(entry, relationship, links)
            elif self._by_name:
                derived += self._map_by_name(entry, relationship)
            if not relationship.optional:
                derived += self._fill_mandatory(entry, relationship, links)
        return derived

    def _find_links(self, entry: Entry, relationship: Relationship) -> list[_Link]:
        """Return the links that fit a relationship by name and kind or, for a mandatory one, the only one by kind."""
        allowed = set(self._schema.parsed.concrete_kinds(relationship.peer))
        links = []
        for column in entry.table.columns:
            kinds = allowed & {kind for endpoint in column.peers for kind in self._kinds_by_endpoint[endpoint]}
            if kinds:
                links.append(_Link(column, kinds, self._find_misfits(entry, column, allowed)))

        named = [link for link in links if self._is_named(entry, relationship.name, link.column)]
        if named:
            return [link for link in named if not link.column.custom_type] or named[:1]
        unused = []
        for link in links:
            has_home = any(self._is_named(entry, name, link.column) for name in entry.kind.relationships)
            if not has_home and not link.column.custom_type:
                unused.append(link)
        if len(unused) != 1 or relationship.optional:
            return []
        return [replace(unused[0], column=unused[0].column.model_copy(update={"guess": "the only link to that kind"}))]

    def _is_named(self, entry: Entry, field: str, column: Column) -> bool:
        return not self._schema.list_field_names(entry.kind, field).isdisjoint(column.list_names())

    def _is_mapped(self, relationship: Relationship) -> bool:
        return not self._mapped_kinds.isdisjoint(self._schema.parsed.concrete_kinds(relationship.peer))

    def _find_column(self, entry: Entry, field: str) -> Column | None:
        return next((column for column in entry.table.columns if column.list_names() & find_synonyms(field)), None)

    def _find_misfits(self, entry: Entry, column: Column, allowed: set[str]) -> list[str]:
        """Return the types of which a link has peers, but none of an allowed kind."""
        if not column.peer_type:
            return []
        peer_type = Expression(column.peer_type, is_path=True)
        values = Expression.from_column(column).evaluate(entry.rows)
        peers = [peer for value in values for peer in value or ()] if column.many else values
        types = peer_type.evaluate(peers if column.many else entry.rows)
        fits: dict[str, bool] = defaultdict(bool)
        for peer, name in zip(peers, types, strict=True):
            if peer and name:
                url = (peer.get("object") or peer).get("url")  # A cable's termination wraps its peer.
                fits[name] |= not allowed.isdisjoint(self._kinds_by_url[url])
        return sorted(name for name, is_fitting in fits.items() if not is_fitting)

    def _map_by_name(self, entry: Entry, relationship: Relationship) -> list[Entry]:
        """Map a column that has a relationship's name. If no table has the peers, they are derived from the column."""
        column = next((item for item in entry.table.columns if self._is_named(entry, relationship.name, item)), None)
        if column is None:
            return []
        value = Expression.from_column(column)
        sample = next(filter(has_data, value.evaluate(entry.rows)), "")
        is_name = isinstance(sample[0] if isinstance(sample, list) else sample, str)
        if not is_name and not self._is_mapped(relationship):
            return []
        field = Field(relationship.name, value, reference=relationship.peer)
        entry.fields[relationship.name] = field

        peer = self._schema.parsed.node(relationship.peer)
        if not is_name or peer is None or relationship.cardinality == "many":
            return []
        if isinstance(sample, str) and "__" not in sample:
            field.value = self._complete_identity(entry, peer, column)
        if self._is_mapped(relationship):
            return []
        derived = self._derive(entry, peer, Field("", value), f"One for each {column.name}.")
        if derived:  # Otherwise the names must exist in Infrahub.
            derived[-1].add_filter(FilterTable(field=column.name, operation="is_not_empty"))
        return derived

    def _complete_identity(self, entry: Entry, peer: Kind, name: Column) -> Expression:
        """Return the identity of a peer that a column names. A rack's, for example, also needs the row's site."""
        value = Expression.from_column(name)
        key = next(iter(get_candidate_keys(peer)), ())
        parts = []
        for field in dict.fromkeys(path.field for path in key):
            column = self._find_column(entry, field) if field in peer.relationships else name
            if column is None or not column.name.isidentifier():
                return value
            parts.append(column)
        if len(parts) == 1 or parts.count(name) != 1:
            return value
        identity = " ~ '__' ~ ".join(str(Expression.from_column(part)) for part in parts)
        return Expression(f"{identity} if {value} else none")

    def _fill_mandatory(self, entry: Entry, relationship: Relationship, links: Sequence[_Link]) -> list[Entry]:
        """Give the rows that have no peer a placeholder or, if that would change what they are, leave them out."""
        field = entry.fields.get(relationship.name)
        column = links[0].column if links else None
        if column is not None and column.placeholder:
            return self._add_named_placeholders(entry, relationship, links)
        if field is not None and all(map(has_data, entry.evaluate(relationship.name))):
            return []

        key_fields = {path.field for key in get_candidate_keys(entry.kind) for path in key}
        other_fields = entry.fields.keys() - {relationship.name}
        is_identifying = relationship.name in key_fields and not is_unique_by(entry.kind, other_fields)
        is_required = is_identifying or (column is not None and column.required)
        derived = [] if is_required else self._derive_placeholder(entry, relationship, links)
        if derived:
            _add_placeholder(entry, relationship, derived[-1])
        elif field is None:
            raise UnmappableError(self._explain_missing_peer(entry, relationship))
        elif field.value is not None:
            entry.require(field.value)
        return derived

    def _explain_missing_peer(self, entry: Entry, relationship: Relationship) -> str:
        reason = "no column fits" if self._is_mapped(relationship) else f"no {relationship.peer} arrives"
        return f"{entry.kind.kind} needs a peer for {relationship.name}, and {reason}"

    def _add_named_placeholders(self, entry: Entry, relationship: Relationship, links: Sequence[_Link]) -> list[Entry]:
        """Add the placeholders that the catalog names, such as a VLAN group for each site."""
        name = Expression(links[0].column.placeholder)
        peer = self._schema.parsed.kinds[min(links[0].kinds)]
        comment = f"Guess: placeholders, because each {entry.kind.kind} needs a {relationship.name}."
        derived = self._derive(entry, peer, Field("", name), comment)
        if derived:
            for link in links:
                derived[-1].add_filter(FilterTable(field=link.column.name, operation="is_empty"))
            field = entry.fields[relationship.name]
            field.value = Expression(f"{field.value} or {name}")
        return derived

    def _derive_placeholder(
        self, entry: Entry, relationship: Relationship, links: Sequence[_Link] = (), *, depth: int = 0
    ) -> list[Entry]:
        """Return the entries of one placeholder and of those that it needs itself, or none if it cannot be made."""
        comment = f"Guess: a placeholder, because each {entry.kind.kind} needs a peer for {relationship.name}."
        # Of a generic's kinds, only one that the source links to will do. The last link is the widest: a site, say.
        names = links[-1].kinds if links else {relationship.peer}
        for kind in self._schema.kinds:
            if kind.kind not in names:
                continue
            noun = kind.kind.removeprefix(self._schema.get_namespace(kind)).lower()
            name = Field("", static=f"unassigned-{noun}")
            if site := self._find_site_above(entry, kind):  # One for each site, or a rack below it would lose its site.
                name = Field("", Expression(f"{site}.name ~ '/unassigned-{noun}'"))
            derived = self._derive(entry, kind, name, comment, depth=depth)
            if derived:
                return derived
        return []

    def _find_site_above(self, entry: Entry, kind: Kind) -> str | None:
        """Return the column that gives each row a site among the mandatory ancestors of a kind."""
        for _ in range(_MAX_PLACEHOLDER_DEPTH):
            parent = kind.relationships.get("parent")
            if parent is None or parent.optional:
                return None
            if site := self._find_site(entry, parent.peer):
                return site
            kind = self._schema.parsed.kinds[parent.peer]
        return None

    def _find_site(self, entry: Entry, kind: str) -> str | None:
        for column in entry.table.columns:
            if column.name in ("site", "location") and column.peers and not column.many:
                urls = {str((row.get(column.name) or {}).get("url")) for row in entry.rows}
                if all(kind in self._kinds_by_url[url] for url in urls):
                    return column.name
        return None

    def _derive(self, origin: Entry, kind: Kind, name: Field, comment: str, *, depth: int = 0) -> list[Entry]:
        """Return the entries that make objects of which only a name is known. The one for ``kind`` is the last.

        Of ``name``, only the value or the constant counts. It fills the key and every mandatory attribute. There are no
        entries if the kind needs more than that and placeholders for its peers.
        """
        key = next(iter(get_candidate_keys(kind)), ())
        mandatory = [item for item in kind.attributes.values() if not item.optional and not item.read_only]
        is_named = len(key) == 1 and key[0].relationship is None
        needs_only_text = all(item.kind == "Text" and not item.enum for item in mandatory)
        if not is_named or not needs_only_text or depth > _MAX_PLACEHOLDER_DEPTH:
            return []
        entry = Entry(origin.table, kind, origin.rows, list(origin.filters), comments=[comment])
        entry.identifiers = (key[0].field,)
        for attribute in (key[0].field, *(item.name for item in mandatory)):
            entry.fields[attribute] = Field(attribute, name.value, name.static)

        needed: list[Entry] = []
        for relationship in _list_writable(kind):
            site = self._find_site(entry, relationship.peer)
            if site and relationship.name == "parent" and not relationship.optional:
                entry.fields["parent"] = Field("parent", Expression.parse(site), reference=relationship.peer)
            elif not relationship.optional:
                parents = self._derive_placeholder(entry, relationship, depth=depth + 1)
                if not parents:
                    return []
                _add_placeholder(entry, relationship, parents[-1])
                needed += parents
        return [*needed, entry]


def _list_writable(kind: Kind) -> list[Relationship]:
    relationships = []
    for relationship in kind.relationships.values():
        is_system = relationship.read_only or relationship.kind in SYSTEM_RELATIONSHIPS
        if not is_system and relationship.name not in kind.closed_ends:
            relationships.append(relationship)
    return relationships


def _build_field(entry: Entry, relationship: Relationship, links: Sequence[_Link]) -> Field:
    """Return the field that takes the first peer of some links. Peers that do not fit are left out."""
    kinds = {kind for link in links for kind in link.kinds}
    field = Field(relationship.name, reference=kinds.pop() if len(kinds) == 1 else relationship.peer)
    field.comments += [f"Guess: {link.column.guess}." for link in links if link.column.guess]
    first = links[0]
    if first.misfits and len(links) == 1 and not first.column.many and not relationship.optional:
        entry.add_filter(FilterTable(field=first.column.peer_type, operation="not in", value=first.misfits))
        entry.comments.append(f"Rows are left out if their {first.column.name} cannot be the {relationship.name}.")
        field.value = Expression.from_column(first.column)
        return field

    values = [_select_peers(relationship, link, field) for link in links]
    field.value = values[0] if len(values) == 1 else Expression(" or ".join(map(str, values)))
    return field


def _select_peers(relationship: Relationship, link: _Link, field: Field) -> Expression:
    column = link.column
    value = Expression.from_column(column)
    if link.misfits:
        field.comments.append("Peers of the listed types are left out, because they do not fit.")
        if column.many:
            value = Expression(f"{value} | rejectattr({column.peer_type!r}, 'in', {link.misfits!r}) | list")
        else:
            value = Expression(f"none if {Expression.parse(column.peer_type)} in {link.misfits!r} else {value}")
    if column.many and relationship.cardinality == "one":
        field.comments.append("The schema takes one peer, so the field stays empty for a row that has several.")
        value = Expression(f"{value} if ({value} or []) | length == 1 else none")
    return value


def _add_placeholder(entry: Entry, relationship: Relationship, placeholder: Entry) -> None:
    name = placeholder.fields[placeholder.identifiers[0]]
    field = entry.fields.get(relationship.name)
    if field is None:
        entry.fields[relationship.name] = replace(name, name=relationship.name, reference=placeholder.kind.kind)
        return
    field.value = Expression(f"{field.value} or {name.value or repr(name.static)}")
    if field.reference != placeholder.kind.kind:
        field.reference = relationship.peer
