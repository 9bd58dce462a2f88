"""Conversion of the object files of ``infrahubctl object load`` to upserts.

The SDK parses the envelope and expands ranges. It resolves nesting only while it writes, so that is done here, in the
same order. The SDK is imported on first use, because that is slow.
"""

from __future__ import annotations

import math
import re
from collections.abc import Iterator
from typing import Any

import yaml
from pydantic import ValidationError

from ledger.core.schema import DestinationSchema, Relationship
from producers.documents.fields import TYPED_KINDS, require_name, resolve_scalars
from producers.documents.model import ParseError, Report
from producers.documents.reader import Table

MAX_RANGE = 100_000
_BLOCK_KEYS = ("kind", "data", "parameters")


class ObjectFileConverter:
    """Makes one upsert for each object, because a file may describe an object more than once."""

    def __init__(self, schema: DestinationSchema, report: Report) -> None:
        self._schema, self._report = schema, report
        self._operations: list[Table] = []
        self._default_kind = ""
        self._count = 0

    def convert(self, table: Table) -> list[Table]:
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

    def _read_block(self, block: Table, kind: str) -> Iterator[Table]:
        from infrahub_sdk.spec.object import InfrahubObjectFileData

        with self._report.catch(block.location):
            for key in (key for key in block if key not in _BLOCK_KEYS):
                if "data" not in block:  # infrahubctl would silently load nothing.
                    require_name(key, _BLOCK_KEYS, "key")
                self._report.warn(block.locate(key), f"The key {key!r} is ignored, because it is outside data.")
            bodies: Any = [block["data"]] if isinstance(block.get("data"), Table) else block.get("data")
            spec = _validate(InfrahubObjectFileData, {**block, "kind": kind, "data": bodies})
            for key in block.get("parameters", ()):
                require_name(key, type(spec.parameters).model_fields, "parameter")
            for body in bodies:
                with self._report.catch(body.location):
                    yield from _expand(body) if spec.parameters.expand_range else [body]

    def _add_object(self, name: str, body: Table, /, **links: Any) -> str:
        """Add the upserts of an object and the objects nested in it, and return its reference."""
        self._count += 1
        client_id, kind = f"object/{self._count}", self._schema.kinds[name]
        fields = Table(body.location, body, body.lines)
        children: list[tuple[str, Table, Relationship]] = []
        for key, value in body.items():
            if key in kind.relationships:
                del fields[key]
                with self._report.catch(body.locate(key)):
                    fields.update(self._convert_peers(kind.relationships[key], value, children))
            elif key in kind.attributes:
                if isinstance(value, Table) and "value" in value and "from_pool" not in value:
                    fields[key] = value["value"]
                    if len(value) > 1:
                        self._report.warn(value.location, f"Only the value of {name}.{key} is written, not metadata.")
                if kind.attributes[key].kind in TYPED_KINDS:
                    fields[key] = resolve_scalars(fields[key], yaml.safe_load)
        fields.update(links)
        entries, reference = Table(body.location, {client_id: fields}), f"#{client_id}"
        self._operations.append(Table(body.location, {"@type": "upsert", "object": name, "value": entries}))
        for peer, block, reverse in children:
            link = reference if reverse.cardinality == "one" else [reference]
            for child in self._read_block(block, peer):
                self._add_object(peer, child, **{reverse.name: link})
        return reference

    def _convert_peers(
        self, relationship: Relationship, value: Any, children: list[tuple[str, Table, Relationship]]
    ) -> dict[str, Any]:
        """Return a relationship as a field. Nested objects that need their parent go to ``children`` instead."""
        is_many, peers = relationship.cardinality == "many", []
        if value is None:
            return {relationship.name: None}
        reverse = self._find_parent_link(relationship, relationship.peer)
        for item in value if is_many and isinstance(value, list) else [value]:
            if not isinstance(item, Table):
                peers.append([item] if isinstance(item, str) and item.startswith("#") else item)  # Not a client id.
                continue
            kind = require_name(item.get("kind", relationship.peer), self._schema.kinds, "kind")
            if not self._schema.node(kind):
                given = self._default_kind if self._default_kind in self._schema.concrete_kinds(kind) else None
                kind = require_name(given, self._schema.concrete_kinds(kind), f"kind of {relationship.name}")
            if reverse := self._find_parent_link(relationship, kind):
                children.append((kind, item, reverse))
            else:
                peers += [self._add_object(kind, body) for body in self._read_block(item, kind)]
        if len(peers) > 1 and not is_many:
            raise ParseError(f"Field {relationship.name!r} takes one object", "remove the others")
        return {} if reverse and not peers else {relationship.name: peers if is_many else next(iter(peers), None)}

    def _find_parent_link(self, relationship: Relationship, kind: str) -> Relationship | None:
        end = self._schema.find_reverse(relationship, kind)
        return end if end and (not end.optional or (end.kind, end.cardinality) == ("Hierarchy", "one")) else None


def _validate(model: Any, content: dict[str, Any]) -> Any:
    try:
        return model.model_validate(content)
    except ValidationError as exc:
        problems = "; ".join(f"{'.'.join(map(str, error['loc']))}: {error['msg']}" for error in exc.errors())
        raise ParseError(f"Invalid object file: {problems}", "correct these keys") from None


def _expand(body: Table) -> list[Table]:
    """Return an object for each value of a range. Ranges in several fields advance together."""
    from infrahub_sdk.spec.range_expansion import MATCH_PATTERN, range_expansion

    columns = {}
    for key, value in body.items():
        if isinstance(value, str) and (ranges := re.findall(MATCH_PATTERN, value)):
            spans = [re.findall(r"(\d{1,20})-(\d{1,20})", text) for text in ranges]
            if math.prod(1 + sum(abs(int(a) - int(b)) for a, b in span) for span in spans) > MAX_RANGE:
                raise ParseError(f"The range in {key!r} has more than {MAX_RANGE:,} values", "split it")
            try:
                columns[key] = [(key, item) for item in range_expansion(value)]
            except ValueError:
                columns[key] = [(key, value)]
    if len({len(column) for column in columns.values()}) > 1:
        raise ParseError(f"The ranges in {', '.join(columns)} differ in length", "give them the same length")
    return [Table(body.location, body | dict(row), body.lines) for row in zip(*columns.values(), strict=True)] or [body]
