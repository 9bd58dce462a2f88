"""Convert object files, the input format of ``infrahubctl object load``, to upsert operations.

infrahub-sdk parses the outer structure of a file, and expands ranges such as ``eth[1-4]``. The SDK can resolve nested
objects only while writing them to Infrahub. This module therefore flattens nested objects itself, in the same order as
the SDK.

The SDK is slow to import, so it is imported on first use.
"""

import math
import re
from collections.abc import Iterator
from typing import Any, NamedTuple

import yaml
from pydantic import ValidationError

from ledger.core.schema import Attribute, DestinationSchema, Relationship
from producers.documents.fields import require_name, resolve_scalars
from producers.documents.model import ParseError, Report
from producers.documents.reader import LocatedTable

MAX_RANGE = 100_000
_BLOCK_KEYS = ("kind", "data", "parameters")


class _Children(NamedTuple):
    """A block of nested objects that refer to their parent, so that they must be written after it."""

    kind: str
    block: LocatedTable
    parent_link: Relationship


class ObjectFileConverter:
    """Makes one upsert for each object, because a file may describe an object more than once."""

    def __init__(self, schema: DestinationSchema, report: Report) -> None:
        self._schema = schema
        self._report = report
        self._operations: list[LocatedTable] = []
        self._default_kind = ""  # The kind at the top of the current YAML document.
        self._count = 0

    def convert(self, table: LocatedTable) -> list[LocatedTable]:
        """Return the operations for one YAML document, and report its errors."""
        from infrahub_sdk.yaml import InfrahubFileData

        self._operations = []
        with self._report.catch(table.location):
            require_name(table.get("kind"), ["Object"], "kind of file")
            _validate(InfrahubFileData, table)
            self._default_kind = require_name(table["spec"].get("kind"), self._schema.kinds, "kind")
            for body in self._read_block(table["spec"], self._default_kind):
                self._add_object(self._default_kind, body)
        return self._operations

    def _read_block(self, block: LocatedTable, kind: str) -> Iterator[LocatedTable]:
        """Yield the objects under ``data``, with their ranges expanded."""
        from infrahub_sdk.spec.object import InfrahubObjectFileData

        with self._report.catch(block.location):
            unknown_keys = [key for key in block if key not in _BLOCK_KEYS]
            for key in unknown_keys:
                if "data" not in block:  # infrahubctl would silently load nothing.
                    require_name(key, _BLOCK_KEYS, "key")
                self._report.warn(block.locate(key), f"The key {key!r} is ignored, because it is not under 'data'.")
            bodies: Any = [block["data"]] if isinstance(block.get("data"), LocatedTable) else block.get("data")
            spec = _validate(InfrahubObjectFileData, {**block, "kind": kind, "data": bodies})
            for key in block.get("parameters", ()):
                require_name(key, type(spec.parameters).model_fields, "parameter")
            for body in bodies:
                with self._report.catch(body.location):
                    yield from _expand(body) if spec.parameters.expand_range else [body]

    def _add_object(self, name: str, body: LocatedTable, /, **links: Any) -> str:
        """Add the upserts of an object and the objects nested in it, and return its reference."""
        self._count += 1
        client_id = f"object/{self._count}"
        kind = self._schema.kinds[name]
        fields = LocatedTable(body.location, body, body.lines)
        children: list[_Children] = []
        for key, value in body.items():
            if key in kind.relationships:
                del fields[key]
                with self._report.catch(body.locate(key)):
                    fields.update(self._convert_peers(kind.relationships[key], value, children))
            elif key in kind.attributes:
                fields[key] = self._convert_value(name, kind.attributes[key], value)
        fields.update(links)
        entries = LocatedTable(body.location, {client_id: fields})
        self._operations.append(LocatedTable(body.location, {"@type": "upsert", "object": name, "value": entries}))

        reference = f"#{client_id}"
        for child_kind, block, parent_link in children:
            parent = reference if parent_link.cardinality == "one" else [reference]
            for child in self._read_block(block, child_kind):
                self._add_object(child_kind, child, **{parent_link.name: parent})
        return reference

    def _convert_value(self, kind: str, attribute: Attribute, value: Any) -> Any:
        """Return an attribute's value without its wrapper ``{value: ...}``, and typed as infrahubctl would."""
        if isinstance(value, LocatedTable) and "value" in value and "from_pool" not in value:
            if len(value) > 1:
                self._report.warn(
                    value.location, f"Only the value of {kind}.{attribute.name} is written, not metadata."
                )
            value = value["value"]
        return resolve_scalars(value, yaml.safe_load) if attribute.traits.is_typed else value

    def _convert_peers(self, relationship: Relationship, value: Any, children: list[_Children]) -> dict[str, Any]:
        """Return a relationship as a field. Nested objects that need their parent go to ``children`` instead."""
        if value is None:
            return {relationship.name: None}
        is_many = relationship.cardinality == "many"
        items = value if is_many and isinstance(value, list) else [value]
        # The last nested block overrides this value. Without nested blocks, the relationship's peer kind is used.
        parent_link = self._find_parent_link(relationship, relationship.peer)
        peers: list[Any] = []
        for item in items:
            if not isinstance(item, LocatedTable):
                # Here "#a" is a name. As a list, the parser does not take it for a client id.
                peers.append([item] if isinstance(item, str) and item.startswith("#") else item)
                continue
            kind = self._choose_peer_kind(relationship, item)
            parent_link = self._find_parent_link(relationship, kind)
            if parent_link:
                children.append(_Children(kind, item, parent_link))
            else:
                peers += [self._add_object(kind, body) for body in self._read_block(item, kind)]

        if parent_link and not peers:  # The children set the link from their end.
            return {}
        if is_many:
            return {relationship.name: peers}
        if len(peers) > 1:
            raise ParseError(f"Field {relationship.name!r} takes one object", "remove the others")
        return {relationship.name: peers[0] if peers else None}

    def _choose_peer_kind(self, relationship: Relationship, block: LocatedTable) -> str:
        """Return the kind of a nested block. For a generic, it is the kind of the file, if that fits."""
        kind = require_name(block.get("kind", relationship.peer), self._schema.kinds, "kind")
        if self._schema.node(kind):
            return kind
        allowed = self._schema.concrete_kinds(kind)
        default = self._default_kind if self._default_kind in allowed else None
        return require_name(default, allowed, f"kind of {relationship.name}")

    def _find_parent_link(self, relationship: Relationship, kind: str) -> Relationship | None:
        """Return the reverse relationship if a nested object of ``kind`` requires its parent through that end."""
        end = self._schema.find_reverse(relationship, kind)
        if end is None:
            return None
        is_hierarchy_parent = end.kind == "Hierarchy" and end.cardinality == "one"
        return end if is_hierarchy_parent or not end.optional else None


def _validate(model: Any, content: dict[str, Any]) -> Any:
    try:
        return model.model_validate(content)
    except ValidationError as exc:
        problems = "; ".join(f"{'.'.join(map(str, error['loc']))}: {error['msg']}" for error in exc.errors())
        raise ParseError(f"Invalid object file: {problems}", "correct these keys") from None


def _expand(body: LocatedTable) -> list[LocatedTable]:
    """Return an object for each value of a range. Ranges in several fields advance together."""
    from infrahub_sdk.spec.range_expansion import MATCH_PATTERN, range_expansion

    columns: dict[str, list[str]] = {}
    for key, value in body.items():
        ranges = re.findall(MATCH_PATTERN, value) if isinstance(value, str) else []
        if not ranges:
            continue
        if math.prod(_estimate_length(text) for text in ranges) > MAX_RANGE:
            raise ParseError(f"The range in {key!r} has more than {MAX_RANGE:,} values", "split it")
        try:
            columns[key] = range_expansion(value)
        except ValueError:  # The brackets are ordinary text.
            columns[key] = [value]
    if len({len(column) for column in columns.values()}) > 1:
        raise ParseError(f"The ranges in {', '.join(columns)} differ in length", "give them the same length")

    objects = []
    for values in zip(*columns.values(), strict=True):
        expanded = dict(zip(columns, values, strict=True))
        objects.append(LocatedTable(body.location, body | expanded, body.lines))
    return objects or [body]


def _estimate_length(text: str) -> int:
    """Return about how many values a range such as ``[1-4,a-f]`` has, without expanding it."""
    spans = re.findall(r"(\d{1,20})-(\d{1,20})", text)
    letter_spans = re.findall(r"\b([^\W\d])-([^\W\d])\b", text)
    length = 1 + text.count(",")
    length += sum(abs(int(first) - int(last)) for first, last in spans)
    length += sum(abs(ord(first) - ord(last)) for first, last in letter_spans)
    return length
