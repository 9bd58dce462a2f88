"""The destination's schema with the labels and descriptions that planning does not need, and its extension."""

from __future__ import annotations

import copy
import re
from collections.abc import Mapping
from typing import Any

from ledger.core.schema import Kind, Relationship, parse_schema
from producers.scaffold.catalog import Column, load_vocabulary, stem

Document = Mapping[str, Any]

SYSTEM_RELATIONSHIPS = ("Group", "Profile", "Template")
_SYSTEM_NAMESPACES = ("Core", "Internal", "Lineage")
_RESTATED = ("name", "namespace", "inherit_from", "branch", "generate_profile", "generate_template")
_BUILT_IN_KINDS = ("BuiltinTag", "IpamNamespace")


class Schema:
    """A response of ``GET /api/schema``. ``kinds`` has the kinds that a source's objects can have, sorted."""

    def __init__(self, document: Document) -> None:
        self.document = document
        self.parsed = parse_schema(document)
        self._definitions = {_get_kind(item): item for item in (*document["nodes"], *document["generics"])}
        names = [_get_kind(item) for item in document["nodes"] if item["namespace"] not in _SYSTEM_NAMESPACES]
        self.kinds = [self.parsed.kinds[name] for name in sorted(names)]

    @property
    def is_empty(self) -> bool:
        """Whether it has only the kinds that every Infrahub has."""
        return all(map(is_built_in, self.kinds))

    def get_namespace(self, kind: Kind) -> str:
        """Return a kind's namespace, such as ``Dcim``."""
        return str(self._definitions[kind.kind]["namespace"])

    def list_kind_names(self, kind: Kind) -> set[str]:
        """Return the stems of a kind's names. ``InterfacePhysical`` is also a physical interface."""
        definition = self._definitions[kind.kind]
        name, namespace = definition["name"], definition["namespace"]
        built_in = [generic for generic in kind.inherit_from if generic.startswith("Builtin")]
        return set(map(stem, [name, namespace + name, name + namespace, definition.get("label") or name, *built_in]))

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
        return not self.list_field_names(kind, field).isdisjoint(column.list_names())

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

    def find_definer(self, kind: Kind, attribute: str) -> str:
        """Return the generic from which a kind inherits an attribute, or else the kind."""
        if not kind.attributes[attribute].inherited:
            return kind.kind
        generics = [self.parsed.kinds[name] for name in reversed(kind.inherit_from) if name in self.parsed.kinds]
        return next((generic.kind for generic in generics if attribute in generic.attributes), kind.kind)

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
    return kind.kind in _BUILT_IN_KINDS


def list_writable_relationships(kind: Kind) -> list[Relationship]:
    """Return the relationships of a kind that a mapping can fill."""
    relationships = []
    for relationship in kind.relationships.values():
        is_system = relationship.read_only or relationship.kind in SYSTEM_RELATIONSHIPS
        if not is_system and relationship.name not in kind.closed_ends:
            relationships.append(relationship)
    return relationships


def _get_kind(definition: Document) -> str:
    return f"{definition['namespace']}{definition['name']}"


def apply_extension(document: Document, extension: Document) -> dict[str, Any]:
    """Return a response of ``GET /api/schema`` as it will be after loading an extension of ours."""
    nodes = {_get_kind(node): node for node in document["nodes"]}
    for node in extension.get("nodes", ()):
        kind = _get_kind(node)
        nodes[kind] = nodes.get(kind, {"kind": kind, "inherit_from": [], "relationships": []}) | node
    extended = {**document, "nodes": list(nodes.values()), "generics": list(document["generics"])}
    for change in extension.get("extensions", {}).get("nodes", ()):
        for definitions in (extended["nodes"], extended["generics"]):
            for index, definition in enumerate(definitions):
                is_heir = change["kind"] in (definition.get("inherit_from") or ())
                if is_heir or _get_kind(definition) == change["kind"]:
                    definitions[index] = _extend_definition(definition, change, is_heir=is_heir)
    return extended


def _extend_definition(definition: Document, change: Document, *, is_heir: bool) -> dict[str, Any]:
    extended = copy.deepcopy(dict(definition))
    extended["relationships"] += change.get("relationships", ())
    attributes = {attribute["name"]: attribute for attribute in extended["attributes"]}
    for added in change.get("attributes", ()):
        known = attributes.get(added["name"])
        if known is None:
            extended["attributes"].append(added)
            continue
        is_overridden = is_heir and not known.get("inherited")
        if not is_overridden:
            known["choices"] = [*known["choices"], *added["choices"]]  # Infrahub merges the choices.
    return extended
