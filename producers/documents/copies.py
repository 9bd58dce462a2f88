"""Predict the child objects that Infrahub will copy from a template, so that a document can refer to those objects.

Suppose that a document creates the device sw1 from a template that has the interface eth0. A cable in the same document
may connect to ``[sw1, eth0]``, although that interface does not exist yet. The predicted interface is called a *copy*.

The plan includes an operation that creates the copy, with only its key and its mandatory fields. That operation is sent
as an upsert. It therefore finds the interface that Infrahub has just created from the template, and adds no duplicate.
"""

from collections.abc import Collection, Iterable

from ledger.core.schema import TEMPLATE_FIELD, TEMPLATE_PREFIX, DestinationSchema, Kind, find_default_key
from producers.documents.graph import Graph
from producers.planner.match.declared import DeclaredObject, build_mapping


def add_template_fields(schema: DestinationSchema, fields: dict[str, set[str]]) -> None:
    """Add the fields that are needed to predict the copies to ``fields``, which lists the fields to read by kind.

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

    Copying every template at once would be slow, and most documents refer to no copy. So call :meth:`watch` for each
    object that gets a template, :meth:`add_copies` if a reference finds nothing, and :meth:`list_needed` at the end.

    Attributes:
        implicit: The copies that no entry describes, by id. The compiler removes a copy when an entry matches it.
    """

    def __init__(self, graph: Graph) -> None:
        self.implicit: dict[str, DeclaredObject] = {}
        self._graph = graph
        self._pending: dict[str, set[str]] = {}  # The ids of the new objects whose copies are missing, by kind.

    def watch(self, object_id: str) -> None:
        """Remember an object that has been given a template. Infrahub copies templates only for new objects."""
        if object_id not in self._graph.nodes:
            self._pending.setdefault(self._graph.get_kind(object_id).kind, set()).add(object_id)

    def add_copies(self, kinds: Collection[str]) -> None:
        """Add the copies of the watched objects that can have components of some kinds."""
        graph = self._graph
        parent_kinds = [kind for kind in self._pending if graph.schema.find_component_kinds([kind]) & set(kinds)]
        for kind in parent_kinds:
            for object_id in sorted(self._pending.pop(kind)):
                for template_id in graph.get(object_id, TEMPLATE_FIELD):
                    self._copy_components(object_id, template_id)

    def list_needed(self) -> list[DeclaredObject]:
        """Return the graph's declared objects, without the implicit copies that nothing refers to."""
        declared = self._graph.declared
        unused = set(self.implicit)  # A copy is used if an entry, or another used copy, has it as a peer.
        referrers = [item for item in declared.values() if item.id not in unused]
        while referrers and unused:
            for peer_ids in referrers.pop().peers.values():
                used = unused.intersection(peer_ids)
                unused -= used
                referrers += [declared[peer_id] for peer_id in used]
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

        The copy is added only if it has a key that no other object has. An existing node with that key is not returned,
        because it is not new.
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
        graph.add(copy, read_only={})
        graph.update(copy.id, fields)
        self.implicit[copy.id] = copy
        return [copy.id]
