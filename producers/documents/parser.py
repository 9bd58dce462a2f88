"""The checks of a document that need only the destination's schema. All errors are reported together (G11)."""

from __future__ import annotations

from collections.abc import Iterable
from functools import cache
from typing import Any, cast

from ledger.core.schema import DestinationSchema
from ledger.core.text import with_close_match
from producers.documents.fields import parse_field, parse_reference, require_name
from producers.documents.model import (
    Action,
    ClientId,
    Document,
    DocumentRefusedError,
    Entry,
    Location,
    Operation,
    ParseError,
    Reference,
    Report,
    Selector,
    find_default_key,
)
from producers.documents.object_files import ObjectFileConverter
from producers.documents.reader import DocumentFile, Table, compute_digest, read_tables
from producers.planner.extract.mapping import NAMESPACE_FIELD

OPERATION_KEYS = {
    "create": ("@type", "object", "value"),
    "update": ("@type", "object", "id", "value"),
    "upsert": ("@type", "object", "matchOn", "scope", "value"),
    "reconcile": ("@type", "object", "matchOn", "scope", "value"),
    "destroy": ("@type", "object", "value"),
}

_MAX_COMPARISONS = 100_000
"""Limit on the pairs of client ids that are compared to make suggestions."""


def parse_document(files: list[DocumentFile], schema: DestinationSchema) -> Document:
    """Parse files as one document, or raise ``DocumentRefusedError`` with every error in order of file and line."""
    report = Report()
    parser, converter = _Parser(schema, report), ObjectFileConverter(schema, report)
    for file in files:
        for table in read_tables(file, report):
            is_object_file = "@type" not in table and ("apiVersion" in table or "spec" in table)
            for operation in converter.convert(table) if is_object_file else [table]:
                with report.catch(operation.location):
                    parser.add_operation(operation)
    parser.check_references()
    if not parser.operations and not report.findings:
        report.add(files[0].name if files else "The folder", "There are no operations", "check the path, or add one")
    if report.findings:
        raise DocumentRefusedError(report.findings)
    return Document(parser.operations, compute_digest(files), list(report.warnings.values()))


class _Parser:
    def __init__(self, schema: DestinationSchema, report: Report) -> None:
        self.schema, self.report = schema, report
        self.operations: list[Operation] = []
        self.get_variants = cache(schema.concrete_kinds)
        self.get_default_key = cache(lambda kind: find_default_key(schema.kinds[kind]))
        self.get_fields = cache(self._list_fields)
        # By client id. The number of the operation is also known for invalid entries, to avoid follow-up errors.
        self.numbers: dict[str, int] = {}
        self.kinds: dict[str, str] = {}
        self.count = 0
        self.pending: list[tuple[Location, str, ClientId, str, int | None]] = []

    def add_operation(self, table: Table) -> None:
        self.count += 1
        value = table.get("value")
        for name in value if isinstance(value, Table) and table.get("@type") not in ("update", "destroy") else ():
            if self.numbers.setdefault(name, self.count) != self.count:
                problem = f"Client id {name!r} is already used by operation {self.numbers[name]}"
                self.report.add(table["value"].locate(name), problem, "rename one of them")
        operation = self._parse_header(table)
        if operation is None:
            return
        self.operations.append(operation)
        selector_key = "value" if operation.action == "destroy" else "scope"
        if selector_key in table:
            with self.report.catch(table.locate(selector_key)):
                self._parse_selector(operation, table[selector_key])
        if operation.action == "destroy":
            return
        if not isinstance(value, Table) or not (value or operation.action == "reconcile"):
            raise ParseError("The value is missing, empty or not a mapping", "add a mapping; only reconcile accepts {}")
        if operation.action == "update":
            self._parse_target(operation, table)
            self._add_entry(operation, table.location, None, value)
            return
        for name, body in value.items():
            with self.report.catch(value.locate(name), name):
                self._add_entry(operation, value.locate(name), name, body)
        if operation.action != "create":
            self._check_keys(operation, value, table.get("scope"))

    def _parse_header(self, table: Table) -> Operation | None:
        action = kind = ""
        with self.report.catch(table.locate("@type")):
            action = require_name(table.get("@type"), OPERATION_KEYS, "@type of the operation")
        with self.report.catch(table.locate("object")):
            kind = require_name(table.get("object"), self.schema.kinds, "object")
        known = OPERATION_KEYS[action] if action else (*OPERATION_KEYS["upsert"], "id")
        for key in (key for key in table if key not in known):
            with self.report.catch(table.locate(key)):
                require_name(key, known, f"key of {action or 'an operation'}")
        if not action or not kind:
            return None
        selector = Selector(self.get_variants(kind))
        operation = Operation(table.location, self.count, cast("Action", action), kind, selector)
        if "matchOn" in table:
            self._parse_match_on(operation, table["matchOn"], table.locate("matchOn"))
        return operation

    def _parse_match_on(self, operation: Operation, names: Any, location: Location) -> None:
        operation.match_on = "*"  # Also stands in for an invalid key, so that the entries are still checked.
        with self.report.catch(location):
            if isinstance(names, list) and (names := [name for name in names if name != "@type"]):
                known = self.get_fields(operation.selector.kinds)
                operation.match_on = tuple(dict.fromkeys(require_name(n, known, "field in matchOn") for n in names))
            elif names != "*":
                raise ParseError('matchOn must be a list of fields or "*"', 'write, for example, ["name"]')

    def _get_key(self, operation: Operation, kind: str) -> tuple[str, ...]:
        return operation.get_match_key(self.schema.kinds[kind]) if operation.match_on else self.get_default_key(kind)

    def _list_fields(self, kinds: Iterable[str]) -> dict[str, None]:
        definitions = (self.schema.kinds[kind] for kind in kinds)
        return dict.fromkeys(name for kind in definitions for name in (*kind.attributes, *kind.relationships))

    def _parse_target(self, operation: Operation, table: Table) -> None:
        with self.report.catch(table.locate("id")):
            operation.target = parse_reference(self.schema, operation.kind, "id", table.get("id"))
            self._refer(operation, table.locate("id"), "", [operation.target], operation.kind, earlier=True)

    def _parse_selector(self, operation: Operation, table: Any) -> None:
        noun = "filter" if operation.action == "destroy" else "scope"
        if not isinstance(table, Table) or (noun == "scope" and not table):
            raise ParseError(f"The {noun} must map fields to values", "add a field, or omit it to select every object")
        for name in sorted(table, key=lambda name: name != "@type"):
            with self.report.catch(table.locate(name)):
                if name == "id" and noun == "filter":
                    self._parse_target(operation, table)
                elif name != "@type":
                    operation.selector = self._narrow(operation, table, name, noun)
                elif noun == "scope" and self.schema.node(operation.kind):
                    raise ParseError(f"{operation.kind} is not a generic", "remove @type from the scope")
                else:
                    operation.selector = Selector((require_name(table[name], operation.selector.kinds, "@type"),))

    def _narrow(self, operation: Operation, table: Table, name: str, noun: str) -> Selector:
        """Return the operation's selector with one more field, for the variants in which its value is valid."""
        selector, parsed, errors = operation.selector, {}, []
        require_name(name, self.get_fields(selector.kinds), f"field in the {noun}")
        for kind in (self.schema.kinds[kind] for kind in selector.kinds if name in self.get_fields((kind,))):
            if table[name] is None or (name in kind.relationships and table[name] in ([], {})):
                raise ParseError(f"Field {name!r} of the {noun} is null or empty", "select on a field that is set")
            if noun == "scope" and (kind.attributes.get(name) or kind.relationships[name]).read_only:
                raise ParseError(f"Field {name!r} of the scope is read-only", "scope on a field that entries can set")
            try:
                parsed[kind.kind] = parse_field(self.schema, kind, name, table[name])
            except ParseError as exc:
                errors.append(exc)
        if not parsed:
            raise errors[0]
        value = next(iter(parsed.values()))
        kinds = tuple(kind for kind in parsed if parsed[kind] == value)
        if not isinstance(value, tuple):
            return Selector(kinds, {**selector.values, name: value}, selector.peers)
        peers = {self.schema.kinds[kind].relationships[name].peer for kind in kinds}
        self._refer(operation, table.locate(name), "", value, peers.pop() if len(peers) == 1 else "", earlier=True)
        return Selector(kinds, selector.values, {**selector.peers, name: value})

    def _choose_kind(self, operation: Operation, body: Table) -> str:
        allowed = operation.selector.kinds
        if isinstance(operation.target, ClientId) and (known := self.kinds.get(operation.target.name, "")) in allowed:
            return require_name(body.get("@type", known), [known], f"@type of {operation.target}")
        if "@type" not in body and operation.action == "update":
            return operation.kind
        given = body.get("@type", allowed[0] if len(allowed) == 1 else None)
        kind = require_name(given, self.get_variants(operation.kind), "@type of the entry")
        if kind not in allowed:
            raise ParseError(f"A {kind} is outside the scope", "move the entry to an operation of its own")
        return kind

    def _add_entry(self, operation: Operation, location: Location, client_id: str | None, body: Any) -> None:
        if not isinstance(body, Table) or (client_id is not None and client_id[:1] in ("", "#")):
            raise ParseError("An entry must map a client id, without #, to fields", 'write "sw1": {"name": "sw1"}')
        kind, scope = self.schema.kinds[self._choose_kind(operation, body)], operation.selector
        entry = Entry(location, client_id, kind.kind, dict(scope.values), dict(scope.peers))
        operation.entries.append(entry)
        if client_id:
            self.kinds.setdefault(client_id, kind.kind)
        key = self._get_key(operation, kind.kind) if operation.action in ("upsert", "reconcile") else ()
        for name in (name for name in body if name != "@type"):
            try:
                value = parse_field(self.schema, kind, name, body[name])
                if _contradicts(scope, name, value):
                    raise ParseError(f"Field {name!r} contradicts the scope", "omit it, or use another operation")
                (entry.peers if name in kind.relationships else entry.values)[name] = value
                if name in kind.relationships:
                    peer = kind.relationships[name].peer
                    self._refer(operation, body.locate(name), client_id or "", value, peer, earlier=name in key)
            except ParseError as exc:
                self.report.add(body.locate(name), exc.problem, exc.advice, client_id)

    def _check_keys(self, operation: Operation, bodies: Table, scope: Any) -> None:
        """Check that each entry has a match key (S12, S14, S37) that no other entry has (S64)."""
        kinds = [entry.kind for entry in operation.entries] if bodies else operation.selector.kinds
        keys = {kind: self._get_key(operation, kind) for kind in dict.fromkeys(kinds)}
        for name in (name for name, key in keys.items() if not key and operation.match_on is None):
            if operation.action == "upsert":
                self.report.warn(operation.location, f"{name} is matched by value, so a changed entry is a new object.")
            elif bodies or not any(keys.values()):
                self.report.add(operation.location, f"{name} has no key to reconcile on", 'set matchOn, or use "*"')
        seen: dict[str, Entry] = {}
        for entry in operation.entries:
            kind, fields = self.schema.kinds[entry.kind], entry.values | entry.peers
            given = {*bodies[entry.client_id or ""], *(scope if isinstance(scope, Table) else ())} - {"@type"}
            key = keys[entry.kind] or sorted(given)
            for name in (name for name in key if name not in given):
                field = kind.attributes.get(name) or kind.relationships.get(name)
                if operation.match_on or not (name == NAMESPACE_FIELD or (field and field.optional)):
                    problem = f"Field {name!r} of the match key is missing"
                    self.report.add(entry.location, problem, "add it, or change matchOn", entry.client_id)
            if len(bodies) > 1 and all(name in fields for name in key):
                first = seen.setdefault(repr([entry.kind, [(name, fields[name]) for name in key]]), entry)
                if first is not entry:
                    problem = f"The entry is a duplicate of {first.label}"
                    self.report.add(entry.location, problem, "merge them, or add a field to matchOn", entry.client_id)

    def _refer(
        self, operation: Operation, at: Location, entry: str, peers: Iterable[Reference], kind: str, *, earlier: bool
    ) -> None:
        """Note client ids for ``check_references``. With ``earlier``, they must come from an earlier operation."""
        for peer in peers:
            if isinstance(peer, ClientId):
                if operation.action == "destroy":
                    raise ParseError(f"A destroy runs first, so it cannot use {peer}", "use a human-friendly id")
                self.pending.append((at, entry, peer, kind, operation.number if earlier else None))

    def check_references(self) -> None:
        """Check that every client id exists, is known early enough (S28, S53, S74) and has the right kind."""
        unknown = {peer.name for _, _, peer, _, _ in self.pending} - self.numbers.keys()
        known = self.numbers if len(unknown) * len(self.numbers) <= _MAX_COMPARISONS else {}
        suggestions = {name: with_close_match(name, known) for name in unknown}
        for location, entry, peer, kind, before in self.pending:
            if peer.name in unknown:
                self.report.add(location, f"No entry is named #{suggestions[peer.name]}", "correct or add it", entry)
            elif before is not None and self.numbers[peer.name] >= before:
                problem = f"{peer} is needed for matching, but no earlier operation produces it"
                self.report.add(location, problem, "move that entry to an earlier operation", entry)
            elif kind and (actual := self.kinds.get(peer.name)) and actual not in self.get_variants(kind):
                self.report.add(location, f"{peer} is a {actual}, not a {kind}", "correct the reference", entry)


def _contradicts(scope: Selector, name: str, value: Any) -> bool:
    """Return whether a value is outside the scope (S61). Different forms of reference are compared once resolved."""
    if name in scope.peers:
        return set(value) != set(scope.peers[name]) and len(set(map(type, value + scope.peers[name]))) == 1
    return name in scope.values and scope.values[name] != value
