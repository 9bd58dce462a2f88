"""Give ``init`` access to Infrahub's schema, including the labels and descriptions that the planner does not need.

This module also predicts the schema that Infrahub will have after a generated schema extension is loaded.
"""

import copy
import json
import re
from collections.abc import Iterable, Mapping
from typing import Any

from ledger.core.schema import Kind, Relationship, parse_schema
from ledger.plan.keys import get_candidate_keys
from producers.config.generated import BUILT_IN_KINDS
from producers.scaffold.catalog import Column, find_synonyms, list_nouns, load_vocabulary, stem

Document = Mapping[str, Any]

SYSTEM_RELATIONSHIPS = ("Group", "Profile", "Template")
SYSTEM_GENERICS = ("Builtin", "Core", "Lineage", "Template")
"""What the names of the generics that Infrahub defines or generates start with."""

_SYSTEM_NAMESPACES = ("Core", "Internal", "Lineage")
_RESTATED = ("name", "namespace", "inherit_from", "branch", "generate_profile", "generate_template")
_RESTATED_OF_RELATIONSHIP = ("name", "peer", "kind", "cardinality", "identifier", "direction", "max_count")
_PATH_SETTINGS = ("human_friendly_id", "uniqueness_constraints", "display_label", "display_labels", "order_by")


class Schema:
    """A response of ``GET /api/schema``. ``kinds`` has the kinds that a source's objects can have, sorted."""

    def __init__(self, document: Document) -> None:
        self.document = document
        self.parsed = parse_schema(document)
        self._definitions = {get_kind(item): item for item in (*document["nodes"], *document["generics"])}
        names = [get_kind(item) for item in document["nodes"] if item["namespace"] not in _SYSTEM_NAMESPACES]
        self.kinds = [self.parsed.kinds[name] for name in sorted(names)]

    def get_namespace(self, kind: Kind) -> str:
        """Return a kind's namespace, such as ``Dcim``."""
        return str(self._definitions[kind.kind]["namespace"])

    def list_kind_names(self, kind: Kind) -> set[str]:
        """Return the stems of a kind's names. ``InterfacePhysical`` is also a physical interface."""
        definition = self._definitions[kind.kind]
        name, namespace = definition["name"], definition["namespace"]
        built_in = [generic for generic in kind.inherit_from if generic.startswith("Builtin")]
        return set(map(stem, [name, namespace + name, name + namespace, definition.get("label") or name, *built_in]))

    def is_called(self, kind: Kind, noun: str) -> bool:
        """Return whether one of a kind's names is a noun, or a synonym of that noun."""
        return not self.list_kind_names(kind).isdisjoint([*list_nouns(noun), *find_synonyms(noun)])

    def list_field_names(self, kind: Kind, name: str) -> set[str]:
        """Return the stems of a field's name and label, also without a unit as in ``length_cm`` or ``Height (U)``."""
        label = self._get_field(kind.kind, name).get("label") or name
        names = [name, re.sub(r"\(.*\)", "", label)]
        start, _, suffix = name.rpartition("_")
        if start and _find_units(suffix):
            names.append(start)
        return set(map(stem, names))

    def is_named_after(self, column: Column, kind: Kind, field: str) -> bool:
        """Return whether a column has one of the names of a field."""
        if column.only_field:
            return column.only_field == field
        return not self.list_field_names(kind, field).isdisjoint(column.list_names())

    def list_named_columns(self, columns: Iterable[Column], kind: Kind, field: str) -> list[Column]:
        """Return the columns that are named after a field. Its own name comes before a synonym."""
        named = [column for column in columns if self.is_named_after(column, kind, field)]
        return sorted(named, key=lambda column: (not column.is_added, stem(column.new_field_names[0]) != stem(field)))

    def list_choice_labels(self, kind: Kind, name: str) -> dict[str, str]:
        """Return the label of each choice of an attribute."""
        choices = self._get_field(kind.kind, name).get("choices") or ()
        return {choice["name"]: choice.get("label") or choice["name"] for choice in choices}

    def list_units(self, kind: Kind, name: str) -> set[str]:
        """Return the units, of any quantity, that an attribute's name, label or description mentions."""
        definition = self._get_field(kind.kind, name)
        texts = (name, definition.get("label") or "", definition.get("description") or "")
        return {unit for text in texts for unit in _find_units(text)}

    def restate(self, kind: Kind) -> dict[str, Any]:
        """Return a kind's name, and the settings that Infrahub resets if a file defines the kind without them."""
        definition = self._definitions[kind.kind]
        return {name: definition[name] for name in _RESTATED if name in definition}

    def restate_relationship(self, kind: str, name: str) -> dict[str, Any]:
        """Return the settings that Infrahub resets if a file defines a relationship without them."""
        definition = self._get_field(kind, name)
        return {setting: definition[setting] for setting in _RESTATED_OF_RELATIONSHIP if definition.get(setting)}

    def find_defining_kind(self, kind: Kind, field: str) -> str:
        """Return the generic from which a kind inherits a field, or else the kind."""
        if not self._get_field(kind.kind, field).get("inherited"):
            return kind.kind
        generics = [self.parsed.kinds[name] for name in reversed(kind.inherit_from) if name in self.parsed.kinds]
        definers = (generic.kind for generic in generics if field in (*generic.attributes, *generic.relationships))
        return next(definers, kind.kind)

    def find_common_parent(self, kind: Kind, relationship: Relationship) -> str | None:
        """Return the ``common_parent`` setting of a relationship or of its reverse, if either has one."""
        ends = [self._get_field(kind.kind, relationship.name)]
        for peer in self.parsed.concrete_kinds(relationship.peer):
            reverse = self.parsed.find_reverse(relationship, peer)
            if reverse is not None and peer in self._definitions:
                ends.append(self._get_field(peer, reverse.name))
        return next((end["common_parent"] for end in ends if end.get("common_parent")), None)

    def can_become_optional(self, kind: Kind, relationship: Relationship) -> bool:
        """Return whether Infrahub allows a relationship to become optional.

        A parent cannot be optional. Neither can a relationship that is used in a key, a label or a template.
        """
        definer = self.find_defining_kind(kind, relationship.name)
        if relationship.kind in ("Parent", "Hierarchy") or definer.startswith(SYSTEM_GENERICS):
            return False
        for user in {definer, *self.parsed.concrete_kinds(definer)}.intersection(self._definitions):
            definition = self._definitions[user]
            settings = [definition.get(setting) for setting in _PATH_SETTINGS]
            settings += [attribute.get("computed_attribute") for attribute in definition["attributes"]]
            if re.search(rf'\b{relationship.name}(__|")', json.dumps(settings)):
                return False
        return True

    def is_hierarchical(self, generic: str) -> bool:
        """Return whether a generic gives its kinds a parent and children."""
        return bool(self._definitions[generic].get("hierarchical"))

    def accepts_namespace(self, generic: str, namespace: str) -> bool:
        """Return whether the kinds of a namespace may inherit from a generic."""
        restricted = self._definitions[generic].get("restricted_namespaces")
        return restricted is None or namespace in restricted

    def _get_field(self, kind: str, name: str) -> Document:
        definition = self._definitions[kind]
        fields: list[Document] = [*definition["attributes"], *definition["relationships"]]
        return next(item for item in fields if item["name"] == name)


def _find_units(text: str) -> set[str]:
    words = " ".join(re.findall(r"[a-z]+", text.lower().replace("e.g", "")))
    words = re.sub(r"\bin ", "", words)  # Only a final "in" means inches: "Width (in)", but "Length (in cm)".
    units = set()
    for unit, spelling in load_vocabulary().unit_spellings.items():
        if re.search(rf"\b({unit.lower()}|{spelling})\b", words):
            units.add(unit)
    return units


def is_built_in(kind: Kind) -> bool:
    """Return whether a kind is Infrahub's own, which an extension should leave alone."""
    return kind.kind in BUILT_IN_KINDS


def list_key_fields(kind: Kind) -> list[str]:
    """Return the fields of a kind's first key, in their order."""
    key = next(iter(get_candidate_keys(kind)), ())
    return list(dict.fromkeys(path.field for path in key))


def list_writable_attributes(kind: Kind) -> list[str]:
    """Return the names of the attributes of a kind that a mapping can fill."""
    return [name for name, item in kind.attributes.items() if not item.read_only and not item.is_secret]


def list_writable_relationships(kind: Kind) -> list[Relationship]:
    """Return the relationships of a kind that a mapping can fill."""
    relationships = []
    for relationship in kind.relationships.values():
        is_system = relationship.read_only or relationship.kind in SYSTEM_RELATIONSHIPS
        if not is_system and relationship.name not in kind.closed_ends:
            relationships.append(relationship)
    return relationships


def get_kind(definition: Document) -> str:
    """Return the name of the kind or generic that a schema file defines."""
    return f"{definition['namespace']}{definition['name']}"


# Loading an extension, as Infrahub would

_INHERITED_SETTINGS = ("human_friendly_id", "uniqueness_constraints", "display_label", "default_filter", "order_by")


def apply_extension(document: Document, extension: Document) -> dict[str, Any]:
    """Return a response of ``GET /api/schema`` as it will be after loading an extension of ours."""
    generics = {get_kind(generic): generic for generic in document["generics"]}
    for generic in extension.get("generics", ()):
        generics.setdefault(get_kind(generic), _complete_definition(generic))

    nodes = {get_kind(node): node for node in document["nodes"]}
    for node in extension.get("nodes", ()):
        kind = get_kind(node)
        if kind in nodes:  # It gets a key, or the file was loaded before.
            settings = {name: value for name, value in node.items() if name not in ("attributes", "relationships")}
            nodes[kind] = _extend_definition({**nodes[kind], **settings}, node, is_subkind=False)
        else:
            nodes[kind] = _inherit(_complete_definition(node), generics)

    for change in extension.get("extensions", {}).get("nodes", ()):
        for definitions in (nodes, generics):
            for kind, definition in definitions.items():
                is_subkind = change["kind"] in (definition.get("inherit_from") or ())
                if is_subkind or kind == change["kind"]:
                    definitions[kind] = _extend_definition(definition, change, is_subkind=is_subkind)
    return {**document, "nodes": list(nodes.values()), "generics": list(generics.values())}


def _complete_definition(stated: Document) -> dict[str, Any]:
    definition = {"kind": get_kind(stated), "inherit_from": [], "attributes": [], **copy.deepcopy(dict(stated))}
    definition["relationships"] = list(map(_complete_relationship, stated.get("relationships", ())))
    return definition


def _complete_relationship(stated: Document) -> dict[str, Any]:
    return {"on_delete": "cascade", **stated} if stated.get("kind") == "Component" else dict(stated)


def _inherit(node: dict[str, Any], generics: Mapping[str, Document]) -> dict[str, Any]:
    """Add to a new node what it gets from its generics, and return it."""
    for name in node["inherit_from"]:
        generic = generics[name]
        for setting in _INHERITED_SETTINGS:
            node[setting] = node.get(setting) or generic.get(setting)
        for section in ("attributes", "relationships"):
            own = {field["name"] for field in node[section]}
            for field in generic[section]:
                if field["name"] not in own and field.get("kind") not in ("Profile", "Hierarchy"):
                    node[section].append({**field, "id": None, "inherited": True})
        if generic.get("hierarchical"):
            node |= {"hierarchy": name, "parent": name, "children": name}
            node["relationships"] += _define_hierarchy(name)
    return node


def _define_hierarchy(generic: str) -> list[dict[str, Any]]:
    shared = {"peer": generic, "kind": "Hierarchy", "identifier": "parent__child", "hierarchical": generic}
    settings = {**shared, "optional": True, "read_only": generic == "BuiltinIPPrefix"}
    return [
        {"name": "parent", "cardinality": "one", "direction": "outbound", **settings},
        {"name": "children", "cardinality": "many", "direction": "inbound", **settings},
    ]


def _extend_definition(definition: Document, change: Document, *, is_subkind: bool) -> dict[str, Any]:
    extended = dict(definition)
    for section in ("attributes", "relationships"):
        fields = {field["name"]: field for field in definition[section]}
        for stated in change.get(section, ()):
            known = fields.get(stated["name"])
            if known is None:
                fields[stated["name"]] = {**_complete_relationship(stated), "inherited": is_subkind}
            elif not is_subkind or known.get("inherited"):  # A subkind can override the field of its generic.
                fields[stated["name"]] = {**known, **stated, **_merge_choices(known, stated)}
        extended[section] = list(fields.values())
    return extended


def _merge_choices(known: Document, stated: Document) -> dict[str, Any]:
    if not stated.get("choices"):
        return {}
    choices = {choice["name"]: choice for choice in known.get("choices") or ()}
    for choice in stated["choices"]:
        choices.setdefault(choice["name"], choice)
    return {"choices": list(choices.values())}
