"""Find the parts of a schema extension that are not yet loaded into Infrahub.

The schema extension is a file beside the configuration. It adds the kinds and fields that the mapping needs.
"""

from functools import cached_property
from pathlib import Path
from typing import Any

import yaml
from pydantic import BaseModel, model_validator

from ledger.core.decoding import read_text_file
from ledger.core.errors import ApplyLedgerError
from ledger.core.schema import DestinationSchema, Kind
from producers.config.generated import find_extension_path
from producers.config.yaml_loader import parse_yaml


class _Definition(BaseModel):
    state: str = "present"

    @model_validator(mode="before")
    @classmethod
    def _omit_nulls(cls, values: Any) -> Any:
        return {key: value for key, value in values.items() if value is not None}


class FieldDefinition(_Definition):
    """An attribute or a relationship in a schema file. Only a relationship has a ``peer``."""

    name: str
    peer: str | None = None
    optional: bool | None = None
    default_value: Any = None
    choices: list[dict[str, Any]] = []

    @property
    def is_mandatory(self) -> bool:
        """Whether an object needs a value. By default, attributes are mandatory and relationships are optional."""
        is_optional = self.peer is not None if self.optional is None else self.optional
        return not is_optional and self.default_value is None

    def is_loaded(self, kind: Kind) -> bool:
        """Return whether a kind has this field with all its choices, and as an optional relationship if required."""
        if self.peer is not None:
            relationship = kind.relationships.get(self.name)
            return relationship is not None and (relationship.optional or not self.optional)
        attribute = kind.attributes.get(self.name)
        return attribute is not None and all(choice.get("name") in (attribute.choices or ()) for choice in self.choices)


class _KindDefinition(_Definition):
    """A kind or a generic that a schema file adds or extends."""

    kind: str
    inherit_from: list[str] = []
    uniqueness_constraints: list[Any] = []
    attributes: list[FieldDefinition] = []
    relationships: list[FieldDefinition] = []

    @property
    def fields(self) -> list[FieldDefinition]:
        return [field for field in (*self.attributes, *self.relationships) if field.state != "absent"]


class SchemaExtension:
    """Tells what the extension of a configuration would add to a schema.

    The file is parsed on first use. A missing or unusable file adds nothing.
    """

    def __init__(self, config_file: Path, schema: DestinationSchema) -> None:
        self._config_file = config_file
        self._schema = schema

    @cached_property
    def path(self) -> Path:
        """The file, which need not exist."""
        return find_extension_path(self._config_file)

    def is_loaded(self) -> bool:
        """Return whether the schema contains everything that the extension defines."""
        for definition in self._definitions:
            kind = self._schema.kinds.get(definition.kind)
            if kind is None or self.adds_key(kind.kind) or self.adds_peers(kind.kind):
                return False
            if not all(field.is_loaded(kind) for field in definition.fields):
                return False
        return True

    def adds_kind(self, name: str) -> bool:
        """Return whether the extension has a kind or a generic that the schema lacks."""
        return name not in self._schema.kinds and bool(self._list_definitions(name))

    def adds_key(self, name: str) -> bool:
        """Return whether the extension gives a kind of the schema its first key."""
        kind = self._schema.kinds[name]
        if kind.human_friendly_id or kind.uniqueness_constraints:
            return False
        return any(definition.uniqueness_constraints for definition in self._list_definitions(name))

    def adds_peers(self, reference: str) -> bool:
        """Return whether a reference to a kind or a generic will fit more objects, or more relationships."""
        for definition in self._definitions:
            kind = self._schema.kinds.get(definition.kind)
            is_new = kind is None or not set(definition.inherit_from).issubset(kind.inherit_from)
            if is_new and reference in (definition.kind, *definition.inherit_from):
                return True
        return False

    def find_unloaded_field(self, kind_name: str, name: str) -> FieldDefinition | None:
        """Return a field that the extension adds to a kind of the schema or to its generics, or that it changes."""
        kind = self._schema.kinds[kind_name]
        for definition in self._list_definitions(kind_name, *self.list_generics(kind_name)):
            for field in definition.fields:
                if field.name == name and not field.is_loaded(kind):
                    return field
        return None

    def list_generics(self, name: str) -> list[str]:
        """Return the generics that a kind inherits, once the extension is loaded."""
        generics = list(self._schema.kinds[name].inherit_from) if name in self._schema.kinds else []
        for definition in self._list_definitions(name):
            generics += definition.inherit_from
        return generics

    def _list_definitions(self, *kinds: str) -> list[_KindDefinition]:
        return [definition for definition in self._definitions if definition.kind in kinds]

    @cached_property
    def _definitions(self) -> list[_KindDefinition]:
        try:
            document = parse_yaml(read_text_file(self.path))
            stated = []
            for item in (*(document.get("generics") or ()), *(document.get("nodes") or ())):
                stated.append({**item, "kind": item["namespace"] + item["name"]})
            extensions = document.get("extensions") or {}
            stated += extensions.get("nodes") or ()
            definitions = [_KindDefinition.model_validate(item) for item in stated]
        except ApplyLedgerError, OSError, ValueError, yaml.YAMLError, AttributeError, KeyError, TypeError:
            return []
        return [definition for definition in definitions if definition.state != "absent"]
