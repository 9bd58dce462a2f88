"""Generate the schema extension, which adds the kinds, fields, keys and choices that a source needs in Infrahub.

Suppose that NetBox has rear ports, and that Infrahub's schema has devices and cables but no ports:

1. :func:`propose_kinds` adds the kind ``DcimRearPort``, with only the key fields ``name`` and ``device``. In NetBox,
   cables connect to rear ports. In the schema, cables connect to the generic ``DcimEndpoint``. The new kind therefore
   inherits from that generic.
2. The pipeline drafts a mapping. The draft has no field for the ports' ``positions`` or the devices' ``airflow``.
3. The schema may define a relationship on only one side, while the source provides it from the other side.
   :func:`propose_ends` then adds the missing side.
4. :func:`propose_fields` adds a field, to a new or an existing kind, for each column whose data would still be lost.
   Commonly used columns such as ``asset_tag`` get a field even while they are empty, so that later values are synced
   without a schema change. Roles become relationships and custom selection fields become text, because a dropdown would
   need a schema change for every new option.
5. The pipeline drafts the mapping again, and :func:`complete_extension` adds the dropdown choices that it needs.

After the extension is loaded into Infrahub, the schema can hold all of this data, so a second run proposes nothing.
"""

from collections import defaultdict
from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from ledger.core.schema import NAMESPACE_FIELD, OPPOSITE_DIRECTIONS, Kind, Relationship
from ledger.core.text import make_plural
from producers.config.model import EntryTable
from producers.config.secret_names import may_be_secret
from producers.planner.extract.mapping import NAMESPACE_KIND
from producers.scaffold import naming
from producers.scaffold.cables import LABEL_COLUMN
from producers.scaffold.catalog import (
    MAX_NAME_LENGTH,
    Catalog,
    Column,
    ColumnType,
    Table,
    find_synonyms,
    load_vocabulary,
    stem,
)
from producers.scaffold.draft import DraftEntry, Expression, Field, list_peer_urls
from producers.scaffold.inventory import Inventory
from producers.scaffold.links import is_far_end
from producers.scaffold.pairing import Pair
from producers.scaffold.schema import SYSTEM_GENERICS, Schema, get_kind, is_built_in, list_writable_relationships
from producers.sources.object_types import is_same_type

Definition = dict[str, Any]
"""A kind, a generic or a field, in the format of a schema file."""

_ATTRIBUTE_KINDS: dict[ColumnType | None, str] = {
    "longtext": "TextArea",
    "integer": "Number",
    "boolean": "Boolean",
    "datetime": "DateTime",
    "url": "URL",
    "json": "JSON",
    "host": "IPHost",
    "network": "IPNetwork",
}
"""The attribute kind for each column type.

Other types become a list, a dropdown or text. This includes decimals, because Infrahub's numbers are integers.
"""


@dataclass(frozen=True, slots=True)
class Addition:
    """An attribute or a relationship that the extension states for a kind.

    ``only_if_mapped`` says that it is only needed if an entry fills it.
    """

    kind: str
    definition: Definition
    comment: str = ""
    only_if_mapped: bool = False

    @property
    def section(self) -> str:
        """The key under which it belongs."""
        return "relationships" if "peer" in self.definition else "attributes"


@dataclass(frozen=True, slots=True)
class Extension:
    """The kinds that are new or get a key, the fields of any kind, and new generics. It is false if it has none."""

    nodes: Sequence[Definition] = ()
    additions: Sequence[Addition] = ()
    generics: Sequence[Definition] = ()

    def __bool__(self) -> bool:
        return bool(self.nodes or self.additions)

    def group_additions(self) -> dict[str, dict[str, list[Addition]]]:
        """Return the additions by kind and section."""
        groups: dict[str, dict[str, list[Addition]]] = defaultdict(lambda: defaultdict(list))
        for addition in sorted(self.additions, key=lambda addition: (addition.kind, addition.section)):
            groups[addition.kind][addition.section].append(addition)
        return groups

    def to_document(self) -> dict[str, Any]:
        """Return the content of the schema file."""
        fields = {}
        for kind, sections in self.group_additions().items():
            fields[kind] = {name: [item.definition for item in items] for name, items in sections.items()}
        nodes = [node | fields.pop(get_kind(node), {}) for node in self.nodes]
        changes = [{"kind": kind, **sections} for kind, sections in fields.items()]
        return {"version": "1.0", "generics": list(self.generics), "nodes": nodes, "extensions": {"nodes": changes}}


def is_new(definition: Definition) -> bool:
    """Return whether a definition adds a kind or generic. A definition that only adds a key has no label."""
    return "label" in definition


# New kinds


@dataclass(slots=True)
class _NewKind:
    """A kind that the extension adds.

    Attributes:
        table: The first of its tables.
        key: The columns, or fields of a generic, that identify an object.
        owner: The link to its parent, which may be a part of the key.
    """

    table: Table
    namespace: str
    name: str
    key: tuple[str, ...] = ()
    owner: Column | None = None
    generics: tuple[str, ...] = ()

    @property
    def kind(self) -> str:
        return self.namespace + self.name


def propose_kinds(
    inventory: Inventory, unmapped: Sequence[Table], pairs: Sequence[Pair], schema: Schema
) -> tuple[Extension, dict[Table, str]]:
    """Return a kind with a key for some described tables, and the name of each table's kind.

    A table whose rows have neither a name nor an id gets no kind.
    """
    new_kinds: dict[str, _NewKind] = {}
    names = {}
    for table in unmapped:
        new = _NewKind(table, *naming.split_kind(table))
        is_for_other_endpoint = new_kinds.get(new.kind, new).table.endpoint != table.endpoint
        if new.kind in schema.parsed.kinds or is_for_other_endpoint:
            new = _NewKind(table, *naming.split_fallback_kind(table, inventory.catalog.prefix))
        has_id = _find_column(table, inventory.catalog.id_field) is not None
        if new.kind not in schema.parsed.kinds and (has_id or _find_name(table)):
            new_kinds.setdefault(new.kind, new)
            names[table] = new.kind

    tables = [*((pair.table, pair.kind.kind) for pair in pairs), *names.items()]
    peers = _PeerKinds(tables, schema)
    for new in new_kinds.values():
        new.owner, new.key = _choose_key(inventory, new.table, peers)
        new.generics = _choose_generics(new, pairs, schema)

    nodes, additions, generics = [], [], []
    for new in new_kinds.values():
        if _needs_own_hierarchy(inventory, new, schema):
            hierarchy = _define_generic(new.namespace, [*naming.split_camel_case(new.name), "hierarchy"])
            generics.append(hierarchy | {"hierarchical": True})
            new.generics += (get_kind(hierarchy),)
        node, fields = _define_kind(inventory, new, peers, new_kinds, schema)
        nodes.append(node)
        additions += fields
    return Extension(nodes, additions, generics), names


class _PeerKinds:
    """The kinds to which the rows of each endpoint are mapped."""

    def __init__(self, tables: Iterable[tuple[Table, str]], schema: Schema) -> None:
        self._schema = schema
        self._kinds: dict[str, set[str]] = defaultdict(set)
        for table, kind in tables:
            self._kinds[table.endpoint].add(kind)
        for kinds in self._kinds.values():
            if len(kinds) > 1:
                kinds.discard(NAMESPACE_KIND)  # A link to a VRF means the VRF.

    def get_kinds(self, endpoints: Iterable[str]) -> set[str]:
        return {kind for endpoint in endpoints for kind in self._kinds[endpoint]}

    def find_peer(self, *endpoints: str) -> str | None:
        """Return the kind or the generic of some endpoints' rows."""
        return self.find_common_kind(self.get_kinds(endpoints))

    def find_common_kind(self, kinds: set[str]) -> str | None:
        """Return the only one of some kinds or, if there are several, the narrowest generic that has them all.

        A generic with a key comes first, as it says what its objects are rather than what they can do.
        """
        if len(kinds) <= 1:
            return min(kinds, default=None)
        parsed = self._schema.parsed
        ranked = []
        for name, generic in parsed.kinds.items():
            is_own_generic = not generic.is_node and not name.startswith(SYSTEM_GENERICS)
            if is_own_generic and kinds.issubset(subkinds := parsed.concrete_kinds(name)):
                ranked.append((not generic.human_friendly_id, len(subkinds), name))
        return min(ranked)[-1] if ranked else None


def _find_column(table: Table, name: str) -> Column | None:
    return next((column for column in table.columns if column.name == name and not column.custom_type), None)


def _find_name(table: Table) -> Column | None:
    """Return the column that holds an object's name. A module type has only a ``model``."""
    columns = [column for column in table.columns if column.type == "text" and not column.custom_type]
    named = [column for column in columns if column.is_name and not column.derived]
    return next(iter(named or [column for column in columns if column.name == "model"]), None)


def _choose_key(inventory: Inventory, table: Table, peers: _PeerKinds) -> tuple[Column | None, tuple[str, ...]]:
    """Return the link to a table's parent, if it has one, and its key.

    That is the catalog's key, or the name within the parent, or the name alone, or else the row's id.
    """
    links = {}
    for column in table.columns:
        is_single = len(column.peers) == 1 and not column.many and not column.is_polymorphic
        if is_single and not column.derived and column.peers != (table.endpoint,) and peers.find_peer(column.peers[0]):
            links[column.name] = column
    possible_owners = [links[name] for name in inventory.catalog.owners if name in links]
    owner = next((link for link in possible_owners if _owns_every_row(inventory, table, link)), None)

    key_columns = [found for name in table.key if (found := _find_column(table, name))]
    key_links = [column for column in key_columns if column.peers]
    is_complete = bool(table.generic) or len(key_columns) == len(table.key)
    if table.key and is_complete and all(link.name in links and link.mandatory for link in key_links):
        return next(iter(key_links), None), table.key

    name = _find_name(table)
    has_id = _find_column(table, inventory.catalog.id_field) is not None
    if name is not None and (name.mandatory or not has_id):
        if owner is not None:
            return owner, (owner.name, name.name)
        rows = inventory.read(table.endpoint)
        # A name is not unique if rows can have an owner but need not, as the templates of ports do.
        if not has_id or (not possible_owners and _is_unique(rows, [name])):
            return None, (name.name,)
        for link in links.values():
            if link.mandatory and not possible_owners and _is_unique(rows, [link, name]):
                return link, (link.name, name.name)
    return owner, (inventory.catalog.id_field,)


def _owns_every_row(inventory: Inventory, table: Table, owner: Column) -> bool:
    if owner.required:
        return all(Expression.from_column(owner).evaluate(inventory.read(table.endpoint)))
    return owner.mandatory


def _is_unique(rows: Sequence[Mapping[str, Any]], columns: Sequence[Column]) -> bool:
    values = [Expression.from_column(column).evaluate(rows) for column in columns]
    return len(set(map(repr, zip(*values, strict=True)))) == len(rows)


def _choose_generics(new: _NewKind, pairs: Sequence[Pair], schema: Schema) -> tuple[str, ...]:
    """Return the generics that let the schema's relationships refer to a new kind, where the source's links do."""
    generics = [new.table.generic] if new.table.generic in schema.parsed.kinds else []
    for pair in pairs:
        for column in pair.table.columns:
            if new.table.endpoint not in column.peers or column.custom_type:
                continue
            for relationship in list_writable_relationships(pair.kind):
                is_named = schema.is_named_after(column, pair.kind, relationship.name)
                if is_named and _can_inherit(new, relationship.peer, column, generics, schema):
                    generics.append(relationship.peer)
    return tuple(generics)


def _can_inherit(new: _NewKind, name: str, link: Column, others: Sequence[str], schema: Schema) -> bool:
    """Return whether a new kind can inherit from the peer of a relationship, besides some other generics."""
    generic = schema.parsed.kinds.get(name)
    if generic is None or generic.is_node or name in others or name.startswith(SYSTEM_GENERICS):
        return False
    if not schema.accepts_namespace(name, new.namespace):
        return False
    # A generic with attributes says what its objects are. That cannot be true of each type that a link refers to.
    if generic.attributes and len(link.peers) > 1:
        return False
    has_key = bool(generic.human_friendly_id or generic.uniqueness_constraints)
    if has_key and new.owner is not None:  # Its names are only unique in their parent.
        return False

    relationships = list_writable_relationships(generic)
    mandatory = [attribute.name for attribute in generic.attributes.values() if not attribute.optional]
    texts = [column for column in new.table.columns if column.mandatory and column.type == "text"]
    is_filled = all(any(schema.is_named_after(column, generic, field) for column in texts) for field in mandatory)
    taken = {item.name for other in others for item in list_writable_relationships(schema.parsed.kinds[other])}
    taken.update([new.owner.name] if new.owner else [])
    return is_filled and all(item.optional and item.name not in taken for item in relationships)


def _needs_own_hierarchy(inventory: Inventory, new: _NewKind, schema: Schema) -> bool:
    """Return whether a table is a tree that inherits no hierarchy. Interfaces have parents, but are not such a tree."""
    parent = _find_column(new.table, "parent")
    if parent is None or parent.derived or parent.peers != (new.table.endpoint,):
        return False
    has_depth = not {"_depth", "tree_depth"}.isdisjoint(inventory.read(new.table.endpoint)[0])
    return has_depth and not any(map(schema.is_hierarchical, new.generics))


def _define_generic(namespace: str, words: list[str]) -> Definition:
    return {
        "name": naming.join_words(namespace, words),
        "namespace": namespace,
        "label": naming.make_kind_label(" ".join(words)),
        "include_in_menu": False,
        "generate_profile": False,
    }


def _define_kind(
    inventory: Inventory, new: _NewKind, peers: _PeerKinds, new_kinds: Mapping[str, _NewKind], schema: Schema
) -> tuple[Definition, list[Addition]]:
    """Return a new kind, and the fields of its key and its parent."""
    inherited: set[str] = set()
    for generic in filter(None, map(schema.parsed.kinds.get, new.generics)):
        inherited.update(generic.attributes, generic.relationships)

    additions: list[Addition] = []
    constraint = []
    friendly_id: list[str | None] = []
    parent = peers.find_peer(new.owner.peers[0]) if new.owner else None
    if new.owner is not None and parent is not None:
        additions += _define_parent(new, new.owner, parent, schema)
    for name in new.key:
        column = _find_column(new.table, name)
        if column is None:  # The namespace of an address or a prefix.
            constraint.append(name)
            friendly_id.append(f"{name}__name__value")
        elif column is new.owner and parent is not None:
            unique = _find_unique_attribute(parent, new_kinds, schema)
            constraint.append(column.new_field_names[0])
            friendly_id.append(unique and f"{column.new_field_names[0]}__{unique}__value")
        else:
            constraint.append(f"{column.new_field_names[0]}__value")
            friendly_id.append(constraint[-1])
            if column.new_field_names[0] not in inherited:
                definition = _define_attribute(column.new_field_names[0], [column]) | {"optional": False}
                additions.append(Addition(new.kind, definition | ({"unique": True} if len(new.key) == 1 else {})))

    shown = next(path for path in reversed(constraint) if path.endswith("__value"))
    name_column = _find_name(new.table)
    is_keyed_by_id = new.key == (inventory.catalog.id_field,)
    if is_keyed_by_id and name_column is not None and name_column.mandatory:
        shown = f"{name_column.new_field_names[0]}__value"
        if name_column.new_field_names[0] not in inherited:
            additions.insert(0, Addition(new.kind, _define_attribute(name_column.new_field_names[0], [name_column])))

    node = {
        "name": new.name,
        "namespace": new.namespace,
        "label": naming.make_kind_label(naming.name_noun(new.table)),
        "inherit_from": list(new.generics),
        "display_label": shown,
        "order_by": [shown],
        # Infrahub allows a friendly id to name a peer only by a unique attribute.
        "human_friendly_id": friendly_id if all(friendly_id) else [],
        "uniqueness_constraints": [constraint],
        "include_in_menu": new.owner is None,
        "generate_profile": False,
    }
    return {name: value for name, value in node.items() if value != []}, additions


def _define_parent(new: _NewKind, link: Column, parent: str, schema: Schema) -> Iterator[Addition]:
    """Yield the relationship from a new kind to its parent and, if its name is free, the reverse relationship."""
    definition = _define_relationship(new.kind, link.new_field_names[0], link, parent, schema)
    yield Addition(new.kind, definition | {"kind": "Parent", "optional": False})

    name = naming.name_fields(make_plural(naming.name_noun(new.table)), new.namespace.lower())[0]
    existing = schema.parsed.kinds.get(parent)
    if existing is None or (existing.is_node and not is_built_in(existing) and not _has_field(existing, name)):
        reverse = {"name": name, "peer": new.kind, "kind": "Component", "cardinality": "many"}
        yield Addition(parent, definition | reverse)


def _find_unique_attribute(kind: str, new_kinds: Mapping[str, _NewKind], schema: Schema) -> str | None:
    """Return the attribute that alone identifies the objects of a kind, if there is one."""
    if kind in new_kinds:
        new = new_kinds[kind]
        column = _find_column(new.table, new.key[0])
        return column.new_field_names[0] if len(new.key) == 1 and column else None
    definition = schema.parsed.kinds[kind]
    keys = [key for key in definition.uniqueness_constraints if len(key) == 1 and key[0].relationship is None]
    keys.sort(key=lambda key: key != definition.human_friendly_id)
    return keys[0][0].field if keys else None


def _has_field(kind: Kind, name: str) -> bool:
    return name in kind.attributes or name in kind.relationships


# Keys for existing kinds


def propose_keys(
    proposed: Extension, pairs: Sequence[Pair], schema: Schema, keyless: Container[str], id_field: str
) -> Extension:
    """Return a proposal with a uniqueness constraint for each paired kind that is ``keyless``.

    The constraint uses the table's usual key, if the kind has those fields. Otherwise, the kind gets an attribute for
    the catalog's synthetic name, or else for the row's id. No such attribute is added if several endpoints share the
    kind. The kind of a sheet of cables gets a label.
    """
    keys: dict[str, Definition] = {}
    additions = list(proposed.additions)
    for pair in pairs:
        paths = [_find_key_path(pair.kind, name) for name in load_vocabulary().keys.get(pair.table.name, ())]
        if pair.kind.kind in keyless and paths and all(paths):
            keys[pair.kind.kind] = schema.restate(pair.kind) | {"uniqueness_constraints": [paths]}
    for pair in pairs:
        kind = pair.kind.kind
        column = _find_name(pair.table) if pair.table.unnamed else _find_column(pair.table, id_field)
        endpoints = {other.table.endpoint for other in pairs if other.kind.kind == kind}
        if pair.table.cable_kind:  # Unlike row ids, labels do not collide between files.
            column = LABEL_COLUMN
        elif len(endpoints) > 1:
            continue
        if kind not in keyless or kind in keys or column is None:
            continue
        keys[kind] = schema.restate(pair.kind) | {"uniqueness_constraints": [[f"{column.name}__value"]]}
        if not _has_field(pair.kind, column.name):
            additions.append(Addition(kind, _define_attribute(column.name, [column]) | {"optional": False}))
    return Extension([*proposed.nodes, *keys.values()], additions, proposed.generics)


def _find_key_path(kind: Kind, field: str) -> str | None:
    """Return the path of a field or its synonym, if Infrahub allows it in a uniqueness constraint."""
    paths = {name: f"{name}__value" for name in kind.attributes}
    for name, relationship in kind.relationships.items():
        if name == NAMESPACE_FIELD or (relationship.cardinality == "one" and not relationship.optional):
            paths[name] = name
    return next((path for name, path in paths.items() if stem(name) in find_synonyms(field)), None)


# The missing ends of the schema's relationships


def propose_ends(entries: Sequence[DraftEntry], schema: Schema) -> list[Addition]:
    """Return the missing end of each relationship that the source provides only from that end.

    A schema may give an interface ``ip_addresses`` and an address nothing, whereas in NetBox the address names its
    interface. A relationship of the address with the same identifier is the same link, so filling it fills both.
    """
    peer_kinds = _PeerKinds((), schema)
    additions: dict[tuple[str, str], Addition] = {}
    declared = set()
    for entry in entries:
        kind = entry.kind.kind
        for link in entry.table.columns:
            for identifier, ends in _find_one_sided_relationships(entry, link, entries, schema).items():
                defining_kinds = {
                    schema.find_defining_kind(schema.parsed.kinds[owner], end.name) for owner, end in ends.items()
                }
                peer = min(defining_kinds) if len(defining_kinds) == 1 else peer_kinds.find_common_kind(set(ends))
                if peer is None or (kind, identifier) in declared:
                    continue
                names = [name for name in link.fields if link.is_polymorphic and name in naming.split_camel_case(peer)]
                names += [*link.new_field_names[:-1], naming.name_field_for_peer(link.new_field_names[0], peer)]
                free = [name for name in names if not _has_field(entry.kind, name) and (kind, name) not in additions]
                if free:
                    definition = _define_relationship(kind, free[0], link, peer, schema)
                    additions[kind, free[0]] = _define_end(kind, definition, ends[min(ends)])
                    declared.add((kind, identifier))
    return list(additions.values())


def _find_one_sided_relationships(
    entry: DraftEntry, link: Column, entries: Sequence[DraftEntry], schema: Schema
) -> dict[str, dict[str, Relationship]]:
    """Return the relationships that match a non-empty link but exist only on its peers, by identifier and kind."""
    if not link.peers or is_built_in(entry.kind) or entry.is_empty(link):
        return {}
    ends: dict[str, dict[str, Relationship]] = defaultdict(dict)
    for peers in entries:
        if peers.table.endpoint not in link.peers:
            continue
        for end in list_writable_relationships(peers.kind):
            is_loose = end.name not in peers.fields and not schema.parsed.find_reverse(end, entry.kind.kind)
            if is_loose and end.identifier and is_far_end(schema, entry, link, peers, end):
                ends[end.identifier][peers.kind.kind] = end
    return ends


def _define_end(kind: str, definition: Definition, far_end: Relationship) -> Addition:
    direction = OPPOSITE_DIRECTIONS.get(far_end.direction, far_end.direction)
    comment = f"The other end of {definition['peer']}.{far_end.name}. A sync sets the link from this end."
    same_link = {"identifier": far_end.identifier, "direction": direction}
    return Addition(kind, definition | same_link, comment, only_if_mapped=True)


# New fields


def propose_fields(
    inventory: Inventory,
    proposed: Extension,
    entries: Sequence[DraftEntry],
    schema: Schema,
    *,
    written: Sequence[EntryTable],
    dropdowns: Container[tuple[str, str]],
    maps_empty_columns: bool,
) -> Extension:
    """Return a proposal with a field for each column that some entries do not hold in full.

    ``schema`` already has the proposal. The result also restates the relationships that must become optional. An update
    may see only some of the source's rows, so it needs a row without a peer for that. With ``maps_empty_columns``, the
    ordinary columns whose values would get lost in future get a field too.

    For an update, ``written`` has the entries of the file, and ``dropdowns`` the kind and name of each dropdown in its
    extension. Those fields stay as they are.
    """
    is_update = bool(written)
    written_fields = {(entry.name, field.name) for entry in written for field in entry.fields}
    proposal = _FieldProposal(proposed, entries, schema)
    unmapped: list[tuple[DraftEntry, Column]] = []
    relaxed: dict[tuple[str, str], Addition] = {}
    for entry in entries:
        if is_built_in(entry.kind):
            continue
        columns = proposal.list_unmapped_columns(entry)
        if maps_empty_columns and inventory.read(entry.table.endpoint):
            expected = proposal.list_expected_columns(entry, inventory.catalog)
            columns += [column for column in expected if column not in columns]
        unlinked = proposal.list_unlinked_columns(entry, written_fields)
        columns += [column for column in unlinked if column not in columns]
        unmapped += [(entry, column) for column in _drop_units_without_values(entry.table, columns)]
        for field in entry.fields.values():
            if field.is_relaxed and (not is_update or _has_row_without_peer(entry, field)):
                defining_kind = schema.find_defining_kind(entry.kind, field.name)
                definition = schema.restate_relationship(defining_kind, field.name) | {"optional": True, "min_count": 0}
                comment = "Made optional, as the source can leave it empty. Always load this file with your schema."
                relaxed[defining_kind, field.name] = Addition(defining_kind, definition, comment)
    # Where tables share a kind, the columns with values come first, so that those decide a field's name and type.
    for entry, column in sorted(unmapped, key=lambda item: item[0].is_empty(item[1])):
        proposal.add_fields(entry, column)
    additions = [*proposed.additions, *proposal.list_additions(dropdowns), *relaxed.values()]
    return Extension(list(proposal.nodes.values()), additions, proposal.generics)


def _drop_units_without_values(table: Table, columns: Sequence[Column]) -> list[Column]:
    """Keep a unit column only if its value column is kept. The source's unit would be wrong for a converted value."""
    units = {column.unit_column.partition(".")[0] for column in table.columns}
    needed_units = {column.unit_column.partition(".")[0] for column in columns}
    return [column for column in columns if column.name not in units - needed_units]


def _has_row_without_peer(entry: DraftEntry, field: Field) -> bool:
    links = [Expression.from_column(column) for column in (field.column, *field.fallbacks) if column is not None]
    rows = zip(*(link.evaluate(entry.rows) for link in links), strict=True)
    return any(not any(map(list_peer_urls, cells)) for cells in rows)


def _list_lost_peers(entry: DraftEntry, link: Column, holders: Iterable[Field]) -> set[str]:
    """Return the URLs of the peers that a row's link has, but that none of the ``holders`` has for that row."""
    peers_by_row = [set(list_peer_urls(value)) for value in Expression.from_column(link).evaluate(entry.rows)]
    lost_by_row = [set(peers) for peers in peers_by_row]
    for field in holders:
        values = entry.evaluate(field.name)
        if field.reference is None:  # A choice or a text stands for the peers if it tells them apart.
            names = {frozenset(peers): repr(value) for peers, value in zip(peers_by_row, values, strict=True)}
            if len(set(names.values())) == len(names):
                return set()
        elif field.column and field.column.repeats and any(len(peers) > 1 for peers in peers_by_row):
            continue  # One list of a breakout cable's ends does not tell which of them are on the same side.
        else:
            for lost, value in zip(lost_by_row, values, strict=True):
                lost.difference_update(list_peer_urls(value))
    return set().union(*lost_by_row)


class _FieldProposal:
    """Collects the new fields. Tables that share a kind also share the field for a column that they all have."""

    def __init__(self, proposed: Extension, entries: Sequence[DraftEntry], schema: Schema) -> None:
        self.nodes = {get_kind(node): node for node in proposed.nodes}
        self.generics = list(proposed.generics)
        self.peers = _PeerKinds(((entry.table, entry.kind.kind) for entry in entries), schema)
        self._entries = entries
        self._schema = schema
        self._attributes: dict[tuple[str, str], list[Column]] = defaultdict(list)
        self._relationships: dict[tuple[str, str], Addition] = {}
        self._new_generics: dict[tuple[str, frozenset[str]], str] = {}  # By the kind that needs it, and its subkinds.
        self._entries_by_url: dict[str, DraftEntry] = {}
        for entry in entries:
            self._entries_by_url.update((str(row.get("url")), entry) for row in entry.rows)

    def list_unmapped_columns(self, entry: DraftEntry) -> list[Column]:
        """Return the columns whose current data the entry's fields do not hold in full."""
        columns = []
        for column in entry.table.columns:
            if column.derived or entry.is_empty(column):
                continue
            if self._has_synced_peers(entry, column):
                if self._find_lost_kinds(entry, column):
                    columns.append(column)
            elif not self._list_holders(entry, column) and column.fits_attribute:
                columns.append(column)
        return columns

    def list_expected_columns(self, entry: DraftEntry, catalog: Catalog) -> list[Column]:
        """Return the ordinary columns whose future values the entry's fields would lose."""
        columns = []
        for column in entry.table.columns:
            if column.derived or not self._has_known_type(entry, column):
                continue
            is_rarely_used = not column.custom_type and catalog.is_rarely_used(entry.table.endpoint, column.name)
            if is_rarely_used or may_be_secret(column.name):
                continue
            holders = self._list_holders(entry, column)
            if column.needs_exact_field:
                is_held = any(field.value == Expression.from_column(column) for field in holders)
            else:
                is_held = bool(holders) or not entry.is_empty(column)
            if not is_held:
                columns.append(column)
        return columns

    def list_unlinked_columns(self, entry: DraftEntry, written_fields: Container[tuple[str, str]]) -> list[Column]:
        """Return the links that only dropdowns hold, although their peers are synced. A dropdown lacks future roles.

        A dropdown among the ``written_fields``, by kind and name, gets no link afterwards.
        """
        columns = []
        for column in entry.table.columns:
            if column.derived or not self._has_synced_peers(entry, column):
                continue
            holders = [field.name for field in self._list_holders(entry, column)]
            attributes = [entry.kind.attributes.get(name) for name in holders]
            are_dropdowns = all(attribute is not None and attribute.choices is not None for attribute in attributes)
            is_written = any((entry.kind.kind, name) in written_fields for name in holders)
            if holders and are_dropdowns and not is_written:
                columns.append(column)
        return columns

    def _has_synced_peers(self, entry: DraftEntry, link: Column) -> bool:
        """Return whether a link's peers have a kind. Of Nautobot's roles, only those of devices do."""
        for peers in self._entries:
            if peers.table.endpoint not in link.peers:
                continue
            only_for = peers.table.where.contains if peers.table.where else ""
            if not only_for or is_same_type(only_for, entry.table.endpoint):
                return True
        return False

    def _has_known_type(self, entry: DraftEntry, column: Column) -> bool:
        """Return whether the right field for a column is clear without a value. JSON might also hold a secret."""
        if not column.peers:
            return column.type != "json"
        if column.is_polymorphic or len(column.peers) > 1:
            return False
        return self._has_synced_peers(entry, column)

    def _list_holders(self, entry: DraftEntry, column: Column) -> list[Field]:
        """Return the fields that hold a column's values without loss.

        A link to a VRF's namespace does not count as a link to the VRF.
        """
        holders = [field for field in entry.fields.values() if field.reads(column) and not field.is_lossy]
        kinds = self.peers.get_kinds(column.peers)
        if kinds and NAMESPACE_KIND not in kinds:
            return [field for field in holders if field.reference != NAMESPACE_KIND]
        return holders

    def _find_lost_kinds(self, entry: DraftEntry, link: Column) -> dict[str, set[str]]:
        """Return the kinds of the peers that a link loses, by endpoint."""
        kinds: dict[str, set[str]] = defaultdict(set)
        for url in _list_lost_peers(entry, link, self._list_holders(entry, link)):
            if peers := self._entries_by_url.get(url):
                kinds[peers.table.endpoint].add(peers.kind.kind)
            elif len(link.peers) == 1:  # The link may only have the peer's id.
                kinds[link.peers[0]] |= self.peers.get_kinds(link.peers)
        return kinds

    def add_fields(self, entry: DraftEntry, column: Column) -> None:
        """Add the fields for a column, under the first of its names that is free."""
        kind = entry.kind.kind
        if not self._has_synced_peers(entry, column):
            for name in column.new_field_names:
                if not _has_field(entry.kind, name) and (kind, name) not in self._relationships:
                    self._attributes[kind, name].append(column)
                    return
            return

        for names, peer in self._list_relationships(entry, column):
            for name in names:
                if _has_field(entry.kind, name) or (kind, name) in self._attributes:
                    continue
                definition = _define_relationship(kind, name, column, peer, self._schema)
                addition = Addition(kind, definition, _explain_field_name(name, column), only_if_mapped=True)
                if self._relationships.setdefault((kind, name), addition).definition["peer"] == peer:
                    break

    def list_additions(self, dropdowns: Container[tuple[str, str]]) -> list[Addition]:
        """Return the fields that were added. The ``dropdowns``, by kind and name, do not become text."""
        attributes = []
        for (kind, name), columns in self._attributes.items():
            definition = _define_attribute(name, columns, was_dropdown=(kind, name) in dropdowns)
            attributes.append(Addition(kind, definition, _explain_field_name(name, columns[0]), True))
        return [*attributes, *self._relationships.values()]

    def _list_relationships(self, entry: DraftEntry, link: Column) -> list[tuple[Sequence[str], str]]:
        """Return the possible names and the peer of each relationship that a link needs.

        If its peers have no generic in common, each kind gets its own relationship. A new generic would change what
        the schema's own kinds inherit, which the next load of that schema would undo.
        """
        lost = self._find_lost_kinds(entry, link)
        mapped = tuple(endpoint for endpoint in link.peers if self.peers.get_kinds([endpoint]))
        others = set(mapped).difference(lost)
        holds_others = any(field.column == link and field.peers & others for field in entry.fields.values())
        is_partly_held = bool(lost) and holds_others  # A link that loses nothing yet must accept any peer.
        if not is_partly_held and (peer := self._find_common_peer(entry, link.model_copy(update={"peers": mapped}))):
            return [(link.new_field_names, peer)]
        peers = []
        for endpoint in sorted(lost):
            peer = self.peers.find_peer(endpoint)
            peers += [peer] if peer else sorted(lost[endpoint])
        return [([naming.name_field_for_peer(link.new_field_names[0], peer)], peer) for peer in peers]

    def _find_common_peer(self, entry: DraftEntry, link: Column) -> str | None:
        """Return a kind or a generic that has all peers of a link. It is a new generic if their kinds are new."""
        if link.is_polymorphic:
            # Each side of a cable can have the peer of the relationship that holds all its ends.
            for field in entry.fields.values():
                if field.peers.issuperset(link.peers) and field.column and field.column.is_polymorphic:
                    return entry.kind.relationships[field.name].peer
        kinds = self.peers.get_kinds(link.peers)
        needs_generic = link.is_polymorphic or len(kinds) > 1
        if needs_generic and all(is_new(self.nodes.get(kind, {})) for kind in kinds):
            return self._add_generic(entry.kind, link, kinds)
        return self.peers.find_peer(*self._list_shared_peers(entry, link)) if len(link.peers) == 1 else None

    def _list_shared_peers(self, entry: DraftEntry, link: Column) -> list[str]:
        """Return the endpoints of a link, and of the links of the same name in the other tables of the same kind."""
        endpoints = list(link.peers)
        for other in self._entries:
            column = _find_column(other.table, link.name) if other.kind is entry.kind else None
            if column is not None and len(column.peers) == 1 and not link.custom_type:
                endpoints += column.peers
        return endpoints

    def _add_generic(self, kind: Kind, link: Column, subkinds: set[str]) -> str | None:
        """Return a generic such as ``DcimCableTermination``, which some new kinds then inherit."""
        key = (kind.kind, frozenset(subkinds))
        if key not in self._new_generics:
            namespace = self._schema.get_namespace(kind)
            words = [word for word in naming.split_words(link.name) if len(word) > 1]  # Not the "a" of "a_end".
            kind_words = naming.split_camel_case(kind.kind.removeprefix(namespace))
            words = [word for word in map(naming.make_singular, words) if word not in kind_words] or ["peer"]
            generic = _define_generic(namespace, [*kind_words, *words])
            if get_kind(generic) in (*self._schema.parsed.kinds, *self._new_generics.values()):
                return None
            self.generics.append(generic)
            self._new_generics[key] = get_kind(generic)
            for subkind in subkinds:
                inherited = [*self.nodes[subkind].get("inherit_from", ()), get_kind(generic)]
                self.nodes[subkind] = self.nodes[subkind] | {"inherit_from": inherited}
        return self._new_generics[key]


def _explain_field_name(name: str, column: Column) -> str:
    if column.custom_type:
        return f"Custom field ({column.custom_type})."
    if name not in column.new_field_names[1:]:
        return ""
    return f"The existing field {column.new_field_names[0]} cannot hold every value of the source's {column.name}."


def _define_relationship(kind: str, name: str, link: Column, peer: str, schema: Schema) -> Definition:
    definition = {
        "name": name,
        "peer": peer,
        "kind": "Attribute",
        "cardinality": "many" if link.many else "one",
        "optional": True,
        "identifier": f"{kind.lower()}__{name}",
    }
    if kind == peer or kind in schema.parsed.concrete_kinds(peer):  # Otherwise the link would be its own reverse.
        definition["direction"] = "outbound"
    return definition


def _define_attribute(name: str, columns: Sequence[Column], *, was_dropdown: bool = False) -> Definition:
    """Return an optional attribute for a column that one or more tables have."""
    column = columns[0]
    kind = _ATTRIBUTE_KINDS.get(None if column.peers else column.type, "Text")
    if column.many and kind != "JSON":
        kind = "List"
    definition: Definition = {"name": name, "kind": kind, "optional": True}
    if column.label or column.unit:  # The unit in the label is how the mapping knows it.
        label = column.label or f"{naming.make_label(name)} ({column.unit})"
        definition["label"] = label[:MAX_NAME_LENGTH]
    is_closed = all(item.choices and not item.is_open_ended and not item.peers for item in columns)
    is_extended_by_users = any(item.custom_type for item in columns)
    if kind == "Text" and is_closed and (was_dropdown or not is_extended_by_users):
        choices = dict.fromkeys(choice for item in columns for choice in item.choices or ())
        definition |= {"kind": "Dropdown", "choices": [{"name": choice} for choice in choices]}
    return definition


# Choices


def complete_extension(proposed: Extension, entries: Sequence[DraftEntry], schema: Schema) -> Extension:
    """Return the parts of a proposal that the entries use, and the choices that they need."""
    used = set()
    choices: dict[tuple[str, str], set[str]] = defaultdict(set)
    for entry in entries:
        for field in entry.fields.values():
            used.add((entry.kind.kind, field.name))
            if field.new_choices:
                choices[schema.find_defining_kind(entry.kind, field.name), field.name].update(field.new_choices)

    additions = []
    for addition in proposed.additions:
        key = (addition.kind, addition.definition["name"])
        if key in choices:
            listed = [*addition.definition["choices"], *_define_choices(choices.pop(key))]
            additions.append(replace(addition, definition=addition.definition | {"choices": listed}))
        elif key in used or not addition.only_if_mapped:
            additions.append(addition)
    for (kind, name), names in choices.items():
        # Infrahub keeps the other choices and the default, but would make the attribute mandatory.
        optional = schema.parsed.kinds[kind].attributes[name].optional
        definition = {"name": name, "kind": "Dropdown", "optional": optional, "choices": _define_choices(names)}
        additions.append(Addition(kind, definition, "Adds choices to the existing ones."))
    mapped = {entry.kind.kind for entry in entries}
    nodes = [node for node in proposed.nodes if get_kind(node) in mapped or is_new(node)]
    return Extension(nodes, additions, proposed.generics)


def _define_choices(names: Iterable[str]) -> list[dict[str, str]]:
    return [{"name": name} for name in sorted(names)]
