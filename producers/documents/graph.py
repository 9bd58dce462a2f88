"""The destination as the operations of a document leave it, one after the other.

That includes the components which Infrahub will copy from a template, so that a document can refer to them (ADR 0038).
Such a *copy* is planned like an entry that gives only its key and its mandatory fields. Its create is an upsert, which
finds the object that Infrahub has just made.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Hashable, Iterable, Iterator, Mapping, Sequence
from functools import cache
from itertools import product
from typing import Any

from ledger.core.schema import (
    BOOLEAN_KINDS,
    TEMPLATE_FIELD,
    TEMPLATE_PREFIX,
    DestinationSchema,
    KeyPath,
    Kind,
    Relationship,
)
from ledger.plan.canonical import canonical_json_text
from ledger.plan.values import normalise_text
from producers.documents.model import find_default_key
from producers.planner.declared import DeclaredObject, build_mapping, list_friendly_ids
from producers.planner.extract.destination import DestinationSide
from producers.planner.extract.mapping import NAMESPACE_FIELD, CompiledMapping
from producers.planner.unique import list_constraints

Fields = Mapping[str, Any]
"""Attribute values and, for relationships, tuples of ids."""

_Index = dict[tuple[Hashable, ...], dict[str, None]]
"""The ids of objects by their values for some fields. The inner dictionary is an ordered set."""


class Graph:
    """The destination's ``nodes``, overlaid with the objects that the document has ``declared`` so far.

    Both are known by id. A field's value is the declared one, or else the implied one, or else the node's. An implied
    value is one that Infrahub will have although the plan does not write it: the other end of a declared link, or a
    read-only field of a new object.
    """

    def __init__(self, mapping: CompiledMapping, destination: DestinationSide) -> None:
        namespace = destination.default_namespace
        self.schema = mapping.schema
        self.list_kinds = cache(self.schema.concrete_kinds)
        self.nodes = destination.nodes
        self.declared: dict[str, DeclaredObject] = {}
        self.default_namespace = () if namespace is None else (namespace.id,)  # As the value of a relationship.
        self._observed_fields = {name: set(mapped.fields) for name, mapped in mapping.kinds.items()}
        self._implied: dict[tuple[str, str], Any] = {}  # By object id and field.
        # By kind and field names. An index is built by its first search, and kept up to date from then on.
        self._indexes: dict[str, dict[tuple[str, ...], _Index]] = defaultdict(dict)
        self._ids_by_kind: dict[str, list[str]] = defaultdict(list)
        for node in self.nodes.values():
            self._ids_by_kind[node.kind].append(node.id)

    def get_kind(self, object_id: str) -> Kind:
        """Return the kind of an object."""
        return self.schema.kinds[(self.declared.get(object_id) or self.nodes[object_id]).kind]

    def get(self, object_id: str, name: str) -> Any:
        """Return the value of an attribute, or the ids of the peers of a relationship."""
        declared = self.declared.get(object_id)
        if declared and name in declared.peers:
            return declared.peers[name]
        if declared and name in declared.values:
            return declared.values[name]
        if (object_id, name) in self._implied:
            return self._implied[object_id, name]
        node = self.nodes.get(object_id)
        if name in self.get_kind(object_id).attributes:
            return node.values.get(name) if node else None
        if node is None:
            return ()
        return tuple(pointer.id for pointer in node.get_pointers(name) if pointer.id in self.nodes)

    def is_observed(self, kind: str, name: str) -> bool:
        """Return whether a field of a kind was read from the destination."""
        return name in self._observed_fields.get(kind, ())

    def describe(self, object_id: str) -> str:
        """Return the name of an object in messages, with its plan reference if it has one."""
        node = self.nodes.get(object_id)
        label = node.label if node else f"the new {self.declared[object_id].kind}"
        declared = self.declared.get(object_id)
        if declared and declared.client_id:
            return f"{label} (plan reference #{declared.client_id})"
        return label

    def find(self, kinds: Iterable[str], fields: Fields) -> list[str]:
        """Return the objects of the given kinds that equal all fields."""
        names = tuple(sorted(fields))
        found: list[str] = []
        for kind in kinds:
            key = tuple(encode(self.schema.kinds[kind], name, fields[name]) for name in names)
            found += self._get_index(kind, names).get(key, ())
        return found

    def find_by_friendly_id(self, kinds: Iterable[str], parts: Sequence[str]) -> Iterator[str]:
        """Yield the objects that have a human-friendly id. The default IP namespace may be left out."""
        for name in kinds:
            kind = self.schema.kinds[name]
            for key in list_friendly_ids(self.schema, kind):
                candidates = self._parse_friendly_id(kind, key, parts)
                if candidates is None:
                    continue
                for values in product(*candidates.values()):
                    yield from self.find([name], dict(zip(candidates, values, strict=True)))

    def iter_key_holders(self, object_id: str) -> Iterator[tuple[Sequence[str], str]]:
        """Yield the fields of each complete key of an object, with each other object that has the same values."""
        for constraint in list_constraints(self.schema, self.get_kind(object_id).kind):
            values = {name: self.get(object_id, name) for name in constraint.fields}
            if None in values.values():
                continue
            for holder in self.find(self.list_kinds(constraint.scope), values):
                if holder != object_id:
                    yield constraint.fields, holder

    def add(self, item: DeclaredObject, implied: Fields) -> None:
        """Add a declared object. A new one gets the ``implied`` values, which can be matched but are not written."""
        self.declared[item.id] = item
        if item.id not in self.nodes:
            self._implied |= {(item.id, name): value for name, value in implied.items()}
            self._ids_by_kind[item.kind].append(item.id)
            for names, index in self._indexes[item.kind].items():
                index.setdefault(self._build_key(item.id, names), {})[item.id] = None

    def update(self, object_id: str, fields: Fields, *, override: bool = True) -> None:
        """Declare fields of an object, which :meth:`add` must have added, and update the other ends of its links.

        With ``override``, a link also replaces what was declared about it at its other end.
        """
        relationships = self.get_kind(object_id).relationships
        old_peers = {name: self.get(object_id, name) for name in fields if name in relationships}
        self._write(object_id, fields, is_declared=True)
        for name, before in old_peers.items():
            after = set(fields[name])
            for peer in after.symmetric_difference(before):
                self._update_reverse(object_id, relationships[name], peer, is_linked=peer in after, override=override)

    def _update_reverse(
        self, object_id: str, link: Relationship, peer: str, *, is_linked: bool, override: bool
    ) -> None:
        """Add an object to the peer's end of a link, or remove it from there."""
        peer_kind = self.get_kind(peer).kind
        reverse = self.schema.find_reverse(link, peer_kind)
        if reverse is None or not self.is_observed(peer_kind, reverse.name):
            return
        ids = [other for other in self.get(peer, reverse.name) if other != object_id]
        if is_linked:
            ids.append(object_id)
        is_declared = peer in self.declared and reverse.name in self.declared[peer].peers
        if not is_declared:  # No other peer is displaced, so even a single end can have both an old and a new one.
            self._write(peer, {reverse.name: tuple(ids)}, is_declared=False)
            return
        # Two declared peers at an end that takes one are a contradiction. Leave it for the planner to report.
        is_contradiction = len(ids) > 1 and reverse.cardinality != "many"
        if override and not is_contradiction:
            self._write(peer, {reverse.name: tuple(ids)}, is_declared=True)

    def _write(self, object_id: str, fields: Fields, *, is_declared: bool) -> None:
        """Set declared or implied fields of an object, and move it to its new place in each index."""
        kind = self.get_kind(object_id)
        indexes = self._indexes[kind.kind]
        old_keys = {names: self._build_key(object_id, names) for names in indexes}
        for name, value in fields.items():
            if not is_declared:
                self._implied[object_id, name] = value
            elif name in kind.attributes:
                self.declared[object_id].values[name] = value
            else:
                self.declared[object_id].peers[name] = value
        for names, old_key in old_keys.items():
            new_key = self._build_key(object_id, names)
            if new_key != old_key:
                del indexes[names][old_key][object_id]
                indexes[names].setdefault(new_key, {})[object_id] = None

    def _get_index(self, kind: str, names: tuple[str, ...]) -> _Index:
        if names not in self._indexes[kind]:
            index: _Index = {}
            for object_id in self._ids_by_kind[kind]:
                index.setdefault(self._build_key(object_id, names), {})[object_id] = None
            self._indexes[kind][names] = index
        return self._indexes[kind][names]

    def _build_key(self, object_id: str, names: Iterable[str]) -> tuple[Hashable, ...]:
        kind = self.get_kind(object_id)
        return tuple([encode(kind, name, self.get(object_id, name)) for name in names])

    def _parse_friendly_id(
        self, kind: Kind, key: Sequence[KeyPath], parts: Sequence[str]
    ) -> dict[str, set[Any]] | None:
        """Return the values that each field of a key can have, or None if the number of parts does not fit."""
        candidates: dict[str, set[Any]] = {}
        if len(key) != len(parts):  # Try again without the namespace, which then is the default one.
            key = [path for path in key if path.field != NAMESPACE_FIELD]
            candidates[NAMESPACE_FIELD] = {self.default_namespace}
        if len(key) != len(parts):
            return None
        for path, text in zip(key, parts, strict=True):
            values = self._parse_part(kind, path, text)
            # Two parts can describe the same peer, which must then fit both.
            candidates[path.field] = candidates.get(path.field, values) & values
        return candidates

    def _parse_part(self, kind: Kind, path: KeyPath, text: str) -> set[Any]:
        """Return the values of a key field that a part of a human-friendly id can stand for."""
        name = path.attribute or ""
        if path.relationship is None:
            return {_parse_text(kind, name, text)}
        values: set[Any] = set()
        for peer_kind in self.list_kinds(kind.relationships[path.relationship].peer):
            wanted = _parse_text(self.schema.kinds[peer_kind], name, text)
            values.update((peer,) for peer in self.find([peer_kind], {name: wanted}))
        return values


def encode(kind: Kind, name: str, value: Any) -> Hashable:
    """Return the comparable form of a field. Null equals an absent value or a default, and peers are a set."""
    attribute = kind.attributes.get(name)
    if attribute is None:
        return tuple(sorted(value))
    value = attribute.default if value is None else value
    is_text = isinstance(value, str) and attribute.kind not in ("JSON", "Any")
    # ``_parse_text`` relies on this: for a number, 5 and "5" have the same form, as have True and "true" for a boolean.
    return value if value is None or is_text else canonical_json_text(value)


def _parse_text(kind: Kind, name: str, text: str) -> str:
    """Normalise a part of a friendly id. A number or boolean stays text, because :func:`encode` makes it text too."""
    attribute = kind.attributes.get(name)
    if attribute is None:
        return text
    if attribute.kind in BOOLEAN_KINDS:
        return text.lower()
    return normalise_text(attribute, text) or text


# Copies of templates


def add_template_fields(schema: DestinationSchema, fields: dict[str, set[str]]) -> None:
    """Add the fields from which the copies are known to ``fields``, which has the fields to read by kind.

    They are added only for the kinds of components that the document has, or that it can refer to.
    """
    component_kinds = schema.find_component_kinds(kind for kind, names in fields.items() if TEMPLATE_FIELD in names)
    if not component_kinds:
        return
    for kind in component_kinds.intersection(build_mapping(schema, fields).kinds):
        for name in (kind, TEMPLATE_PREFIX + kind):
            fields.setdefault(name, set()).update(_list_copied_fields(schema, schema.kinds[kind]))


def _list_copied_fields(schema: DestinationSchema, kind: Kind) -> set[str]:
    """Return the fields without which the create of a component would be invalid, as far as its template has them."""
    names = set(find_default_key(kind))
    names.update(name for name, item in kind.relationships.items() if not item.optional)
    names.update(name for name, item in kind.attributes.items() if not item.optional and not item.is_secret)
    template = schema.kinds[TEMPLATE_PREFIX + kind.kind]
    return names.intersection([*template.attributes, *template.relationships])


class TemplateCopies:
    """Adds copies to a graph, once a reference needs them.

    The compiler calls :meth:`watch` for each object with a template, and :meth:`add_copies` if a reference finds
    nothing. Copying every template at once would be slow, and most documents refer to no copy.

    Attributes:
        implicit: The copies that no entry describes, by id.
    """

    def __init__(self, graph: Graph) -> None:
        self.implicit: dict[str, DeclaredObject] = {}
        self._graph = graph
        self._pending: dict[str, set[str]] = {}  # The ids of the new objects whose copies are missing, by kind.

    def watch(self, object_id: str) -> None:
        """Remember an object that has been given a template. Infrahub copies that only if the object is new."""
        if object_id not in self._graph.nodes:
            self._pending.setdefault(self._graph.get_kind(object_id).kind, set()).add(object_id)

    def mark_declared(self, object_id: str) -> None:
        """Note that an entry describes an object. If it is a copy, it is then planned and claimed like any other."""
        self.implicit.pop(object_id, None)

    def add_copies(self, kinds: Collection[str]) -> bool:
        """Add the copies of the objects that can have components of some kinds, and return whether any can."""
        graph = self._graph
        parent_kinds = [kind for kind in self._pending if graph.schema.find_component_kinds([kind]) & set(kinds)]
        for kind in parent_kinds:
            for object_id in sorted(self._pending.pop(kind)):
                for template_id in graph.get(object_id, TEMPLATE_FIELD):
                    self._copy_components(object_id, template_id)
        return bool(parent_kinds)

    def list_needed(self) -> list[DeclaredObject]:
        """Return the graph's declared objects, without the implicit copies that nothing refers to."""
        declared = self._graph.declared
        unused = set(self.implicit)  # A copy is used if an entry, or another used copy, has it as a peer.
        pending = [item for item in declared.values() if item.id not in unused]
        while pending and unused:
            referrer = pending.pop()
            for peer_ids in referrer.peers.values():
                used = unused.intersection(peer_ids)
                unused -= used
                pending += [declared[peer_id] for peer_id in used]
        return [item for item in declared.values() if item.id not in unused]

    def _copy_components(self, parent_id: str, template_id: str) -> None:
        graph = self._graph
        for link in graph.schema.list_component_links(graph.get_kind(parent_id).kind):
            if link.name in graph.declared[parent_id].peers:  # These peers replace those of the template.
                continue
            for kind in graph.list_kinds(link.peer):
                parent_link = graph.schema.find_reverse(link, kind)
                if parent_link is None or not graph.is_observed(TEMPLATE_PREFIX + kind, parent_link.name):
                    continue
                for original in graph.find([TEMPLATE_PREFIX + kind], {parent_link.name: (template_id,)}):
                    copy_ids = self._find_or_add_copy(graph.schema.kinds[kind], original, parent_link.name, parent_id)
                    for copy_id in copy_ids:  # A component can have components of its own.
                        self._copy_components(copy_id, original)

    def _find_or_add_copy(self, kind: Kind, original: str, parent_field: str, parent_id: str) -> Iterable[str]:
        """Return the ids of the new objects that stand for the copy of the component template ``original``.

        The copy is added only if it has a key that no object has yet. A node with that key is not new, so is left out.
        """
        graph = self._graph
        fields = {name: graph.get(original, name) for name in sorted(_list_copied_fields(graph.schema, kind))}
        fields[parent_field] = (parent_id,)
        key = {name: fields.get(name, ()) for name in find_default_key(kind)}
        if not key:  # Nothing can refer to it.
            return []
        if existing := graph.find([kind.kind], key):
            return [object_id for object_id in existing if object_id not in graph.nodes]
        copy = DeclaredObject(kind.kind, f"{parent_id}/{original}", f"template of {graph.declared[parent_id].origin}")
        graph.add(copy, implied={})  # Its create writes all its fields, so they are declared.
        graph.update(copy.id, fields)
        self.implicit[copy.id] = copy
        return [copy.id]
