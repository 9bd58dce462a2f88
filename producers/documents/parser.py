"""Parse the operations of a document, and validate them against Infrahub's schema.

This step does not read any objects from Infrahub. All errors are reported together (G11).
"""

from collections.abc import Collection, Iterable
from dataclasses import dataclass
from functools import cache
from typing import Any, cast

from ledger.core.schema import NAMESPACE_FIELD, DestinationSchema, Kind, find_default_key
from ledger.core.text import with_close_match
from ledger.plan.values import is_blank
from producers.documents.fields import parse_field, parse_reference, require_name
from producers.documents.model import (
    Action,
    ClientId,
    Document,
    DocumentOperation,
    DocumentRefusedError,
    Entry,
    Location,
    ParseError,
    Reference,
    Report,
    Selector,
)
from producers.documents.object_files import ObjectFileConverter
from producers.documents.reader import DocumentFile, LocatedTable, compute_digest, read_tables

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
    parser = _Parser(schema, report)
    converter = ObjectFileConverter(schema, report)
    for file in files:
        for table in read_tables(file, report):
            is_object_file = "@type" not in table and ("apiVersion" in table or "spec" in table)
            operations = converter.convert(table) if is_object_file else [table]
            for operation in operations:
                with report.catch(operation.location):
                    parser.add_operation(operation)
    parser.client_ids.check_uses()
    if not parser.operations and not report.findings:
        report.add(files[0].name if files else "The folder", "There are no operations", "check the path, or add one")
    if report.findings:
        raise DocumentRefusedError.from_findings(report.findings)
    return Document(parser.operations, compute_digest(files), list(report.warnings.values()))


@dataclass(frozen=True, slots=True)
class _Use:
    """A reference to a client id.

    Attributes:
        entry: The client id of the entry that has the reference, if any.
        kind: The kind or generic that the peer must be of. None accepts any.
        before: The number of the operation that the peer must precede, if the reference is needed for matching.
    """

    peer: ClientId
    location: Location
    entry: str | None
    kind: str | None
    before: int | None


class _ClientIds:
    """Where client ids are defined and used. Uses are checked at the end, because they may point forward."""

    def __init__(self, schema: DestinationSchema, report: Report) -> None:
        self.kinds: dict[str, str] = {}  # The kind of each entry, by client id.
        self._list_kinds = cache(schema.concrete_kinds)
        self._report = report
        self._operation_numbers: dict[str, int] = {}  # The operation that defines each client id.
        self._uses: list[_Use] = []

    def define(self, entries: LocatedTable, operation_number: int) -> None:
        """Record the client ids of an operation. Invalid entries are included, to avoid follow-up errors."""
        for name in entries:
            first = self._operation_numbers.setdefault(name, operation_number)
            if first != operation_number:
                problem = f"Client id {name!r} is already used by operation {first}"
                self._report.add(entries.locate(name), problem, "rename one of them")

    def use(
        self,
        operation: DocumentOperation,
        location: Location,
        peers: Iterable[Reference],
        *,
        kind: str | None,
        entry: str | None = None,
        for_matching: bool = True,
    ) -> None:
        """Record the client ids among some references."""
        for peer in peers:
            if not isinstance(peer, ClientId):
                continue
            if operation.action == "destroy":
                raise ParseError(
                    f"A destroy operation runs before all other operations, so it cannot refer to {peer}",
                    "use a human-friendly id",
                )
            self._uses.append(_Use(peer, location, entry, kind, before=operation.number if for_matching else None))

    def check_uses(self) -> None:
        """Report each client id that does not exist, is defined too late, or has the wrong kind."""
        defined = self._operation_numbers
        unknown = {use.peer.name for use in self._uses} - defined.keys()
        candidates = defined if len(unknown) * len(defined) <= _MAX_COMPARISONS else {}
        suggestions = {name: with_close_match(name, candidates) for name in unknown}
        for use in self._uses:
            name = use.peer.name
            kind = self.kinds.get(name)
            if name in unknown:
                self._report.add(
                    use.location, f"No entry is named #{suggestions[name]}", "correct or add it", use.entry
                )
            elif use.before is not None and defined[name] >= use.before:
                problem = f"{use.peer} is needed for matching, but no earlier operation produces it"
                self._report.add(use.location, problem, "move that entry to an earlier operation", use.entry)
            elif use.kind and kind and kind not in self._list_kinds(use.kind):
                problem = f"{use.peer} is a {kind}, not a {use.kind}"
                self._report.add(use.location, problem, "correct the reference", use.entry)


class _Parser:
    """Turns tables into operations. A ``ParseError`` abandons only the enclosing ``report.catch`` block."""

    def __init__(self, schema: DestinationSchema, report: Report) -> None:
        self.schema = schema
        self.report = report
        self.operations: list[DocumentOperation] = []
        self.client_ids = _ClientIds(schema, report)
        self._number = 0  # Of the current operation. Invalid ones count too.
        # These depend only on the schema, and are needed for every entry.
        self._list_kinds = cache(schema.concrete_kinds)
        self._get_default_key = cache(lambda kind: find_default_key(schema.kinds[kind]))
        self._get_fields = cache(self._list_fields)

    def add_operation(self, table: LocatedTable) -> None:
        """Parse the next operation of the document."""
        self._number += 1
        value = table.get("value")
        if isinstance(value, LocatedTable) and table.get("@type") not in ("update", "destroy"):
            self.client_ids.define(value, self._number)
        operation = self._parse_header(table)
        if operation is None:
            return
        self.operations.append(operation)

        selector_key = "value" if operation.action == "destroy" else "scope"
        if selector_key in table:
            with self.report.catch(table.locate(selector_key)):
                self._parse_selector(operation, table[selector_key])
        if operation.action != "destroy":
            self._parse_entries(operation, table)

    def _parse_header(self, table: LocatedTable) -> DocumentOperation | None:
        """Return an operation without selector and entries, or None if its type or its kind is invalid."""
        action = kind = ""
        with self.report.catch(table.locate("@type")):
            action = require_name(table.get("@type"), OPERATION_KEYS, "@type of the operation")
        with self.report.catch(table.locate("object")):
            kind = require_name(table.get("object"), self.schema.kinds, "object")
        known_keys = OPERATION_KEYS[action] if action else (*OPERATION_KEYS["upsert"], "id")
        for key in table:
            if key not in known_keys:
                with self.report.catch(table.locate(key)):
                    require_name(key, known_keys, f"key of {action or 'an operation'}")
        if not action or not kind:
            return None

        selector = Selector(self._list_kinds(kind))
        operation = DocumentOperation(table.location, self._number, cast("Action", action), kind, selector)
        if "matchOn" in table:
            operation.match_on = "*"  # This also stands in for an invalid key, so that the entries are still checked.
            if table["matchOn"] != "*":
                with self.report.catch(table.locate("matchOn")):
                    operation.match_on = self._parse_match_on(table["matchOn"], selector.kinds)
        return operation

    def _parse_match_on(self, value: Any, kinds: tuple[str, ...]) -> tuple[str, ...]:
        # An entry only ever matches an object of its own kind, so "@type" adds nothing.
        names = [name for name in value if name != "@type"] if isinstance(value, list) else []
        if not names:
            raise ParseError('matchOn must be a list of fields or "*"', 'write, for example, ["name"]')
        known = self._get_fields(kinds)
        return tuple(dict.fromkeys(require_name(name, known, "field in matchOn") for name in names))

    def _parse_target(self, operation: DocumentOperation, table: LocatedTable) -> None:
        location = table.locate("id")
        with self.report.catch(location):
            operation.target = parse_reference(self.schema, operation.kind, "id", table.get("id"))
            self.client_ids.use(operation, location, [operation.target], kind=operation.kind)

    def _parse_selector(self, operation: DocumentOperation, table: Any) -> None:
        """Parse the scope of an upsert or a reconcile, or the filter of a destroy."""
        noun = _name_selector(operation)
        is_scope = operation.action != "destroy"
        if not isinstance(table, LocatedTable) or (is_scope and not table):
            raise ParseError(
                f"The {noun} must map fields to values", f"add a field, or omit the {noun} to select every object"
            )
        if "@type" in table:  # It comes first, because it decides which fields exist.
            with self.report.catch(table.locate("@type")):
                if is_scope and self.schema.node(operation.kind):
                    raise ParseError(f"{operation.kind} is not a generic", "remove @type from the scope")
                operation.selector = Selector((require_name(table["@type"], operation.selector.kinds, "@type"),))
        for name in table:
            if name == "id" and not is_scope:
                self._parse_target(operation, table)
            elif name != "@type":
                with self.report.catch(table.locate(name)):
                    operation.selector = self._narrow_selector(operation, table, name)

    def _narrow_selector(self, operation: DocumentOperation, table: LocatedTable, name: str) -> Selector:
        """Return the operation's selector with one more field, and only the kinds in which its value is valid."""
        selector = operation.selector
        require_name(name, self._get_fields(selector.kinds), f"field in the {_name_selector(operation)}")
        parsed = {}
        errors = []
        for kind in selector.kinds:
            if name not in self._get_fields((kind,)):
                continue
            _require_selectable(operation, self.schema.kinds[kind], name, table[name])
            try:
                parsed[kind] = parse_field(self.schema, self.schema.kinds[kind], name, table[name])
            except ParseError as exc:
                errors.append(exc)
        if not parsed:
            raise errors[0]

        # The same text can parse differently for different kinds. A selector has one value, so the first kind decides.
        value = next(iter(parsed.values()))
        kinds = tuple(kind for kind in parsed if parsed[kind] == value)
        is_relationship = isinstance(value, tuple)
        if not is_relationship:
            return Selector(kinds, {**selector.values, name: value}, selector.peers)
        peer_kinds = {self.schema.kinds[kind].relationships[name].peer for kind in kinds}
        peer_kind = peer_kinds.pop() if len(peer_kinds) == 1 else None
        self.client_ids.use(operation, table.locate(name), value, kind=peer_kind)
        return Selector(kinds, selector.values, {**selector.peers, name: value})

    def _parse_entries(self, operation: DocumentOperation, table: LocatedTable) -> None:
        value = table.get("value")
        if not isinstance(value, LocatedTable) or (not value and operation.action != "reconcile"):
            raise ParseError(
                "The value is missing, empty or not a mapping",
                "add a mapping; only a reconcile operation accepts the empty mapping {}",
            )
        if operation.action == "update":
            self._parse_target(operation, table)
            self._add_entry(operation, table.location, None, value)
            return
        for client_id, body in value.items():
            with self.report.catch(value.locate(client_id), client_id):
                self._add_entry(operation, value.locate(client_id), client_id, body)
        if operation.action != "create":
            self._check_kinds_have_keys(operation, has_entries=bool(value))
            self._check_entry_keys(operation, value, table.get("scope"))

    def _add_entry(self, operation: DocumentOperation, location: Location, client_id: str | None, body: Any) -> None:
        has_invalid_id = client_id is not None and (client_id == "" or client_id.startswith("#"))
        if has_invalid_id or not isinstance(body, LocatedTable):
            raise ParseError(
                "An entry must consist of a client id (a name without a leading #) and a mapping of fields",
                'write "sw1": {"name": "sw1"}',
            )
        kind = self._choose_kind(operation, body)
        entry = Entry(location, client_id, kind, dict(operation.selector.values), dict(operation.selector.peers))
        operation.entries.append(entry)
        if client_id:
            self.client_ids.kinds.setdefault(client_id, kind)
        for name in body:
            if name == "@type":
                continue
            try:
                self._add_field(operation, entry, body, name)
            except ParseError as exc:
                self.report.add(body.locate(name), exc.problem, exc.advice, client_id)

    def _choose_kind(self, operation: DocumentOperation, body: LocatedTable) -> str:
        """Return the kind of an entry, which needs ``@type`` if the operation allows several."""
        allowed = operation.selector.kinds
        if isinstance(operation.target, ClientId):
            known = self.client_ids.kinds.get(operation.target.name, "")
            if known in allowed:
                return require_name(body.get("@type", known), [known], f"@type of {operation.target}")
        if "@type" not in body and operation.action == "update":
            return operation.kind
        only_kind = allowed[0] if len(allowed) == 1 else None
        kind = require_name(body.get("@type", only_kind), self._list_kinds(operation.kind), "@type of the entry")
        if kind not in allowed:
            raise ParseError(f"A {kind} is outside the scope", "move the entry to an operation of its own")
        return kind

    def _add_field(self, operation: DocumentOperation, entry: Entry, body: LocatedTable, name: str) -> None:
        kind = self.schema.kinds[entry.kind]
        value = parse_field(self.schema, kind, name, body[name])
        if _contradicts(operation.selector, name, value):
            raise ParseError(f"Field {name!r} contradicts the scope", "omit it, or use another operation")
        if name not in kind.relationships:
            entry.values[name] = value
            return
        entry.peers[name] = value
        self.client_ids.use(
            operation,
            body.locate(name),
            value,
            kind=kind.relationships[name].peer,
            entry=entry.client_id,
            for_matching=operation.action in ("upsert", "reconcile") and name in self._get_key(operation, entry.kind),
        )

    def _check_kinds_have_keys(self, operation: DocumentOperation, *, has_entries: bool) -> None:
        """Report the kinds that have no key to match on. A reconcile deletes, so matching by value must be explicit."""
        if operation.match_on is not None:
            return
        entry_kinds = tuple(dict.fromkeys(entry.kind for entry in operation.entries))
        kinds = entry_kinds if has_entries else operation.selector.kinds
        keyless = [kind for kind in kinds if not self._get_default_key(kind)]
        for kind in keyless:
            if operation.action == "upsert":
                self.report.warn(
                    operation.location,
                    f"{kind} has no key, so editing its values in the document creates a new object.",
                )
            elif has_entries or len(keyless) == len(kinds):  # Without entries, one kind with a key is enough.
                self.report.add(operation.location, f"{kind} has no key to reconcile on", 'set matchOn, or use "*"')

    def _check_entry_keys(self, operation: DocumentOperation, bodies: LocatedTable, scope: Any) -> None:
        """Report each entry that lacks a field of its match key, or has the same key as another."""
        scope_fields = set(scope) if isinstance(scope, LocatedTable) else set()
        first_by_key: dict[str, Entry] = {}
        for entry in operation.entries:
            # Use the fields as written, so that an invalid one is not also reported as missing.
            written = (scope_fields | set(bodies[entry.client_id or ""])) - {"@type"}
            key = self._get_key(operation, entry.kind) or sorted(written)
            for name in key:
                if name not in written and not _may_omit(operation, self.schema.kinds[entry.kind], name):
                    problem = f"Field {name!r} of the match key is missing"
                    self.report.add(entry.location, problem, "add it, or change matchOn", entry.client_id)

            fields = entry.values | entry.peers
            if len(bodies) > 1 and all(name in fields for name in key):
                key_text = repr([entry.kind, [(name, fields[name]) for name in key]])  # Values can be lists.
                first = first_by_key.setdefault(key_text, entry)
                if first is not entry:
                    problem = f"The entry is a duplicate of {first.label}"
                    self.report.add(entry.location, problem, "merge them, or add a field to matchOn", entry.client_id)

    def _get_key(self, operation: DocumentOperation, kind: str) -> tuple[str, ...]:
        """Return what ``operation.get_match_key`` does, but take a default key from the cache."""
        if operation.match_on is None:
            return self._get_default_key(kind)
        return operation.get_match_key(self.schema.kinds[kind])

    def _list_fields(self, kinds: tuple[str, ...]) -> Collection[str]:
        """Return the names of the fields that any of the kinds has, in the schema's order."""
        names: list[str] = []
        for kind in kinds:
            names += [*self.schema.kinds[kind].attributes, *self.schema.kinds[kind].relationships]
        return dict.fromkeys(names)


def _name_selector(operation: DocumentOperation) -> str:
    return "filter" if operation.action == "destroy" else "scope"


def _require_selectable(operation: DocumentOperation, kind: Kind, name: str, value: Any) -> None:
    # A blank could be the result of a template that failed. It must never widen what is deleted.
    if is_blank(value) or (name in kind.relationships and value in ([], {})):
        problem = f"Field {name!r} of the {_name_selector(operation)} is null or empty"
        raise ParseError(problem, "select on a field that is set")
    field = kind.attributes.get(name) or kind.relationships[name]
    if field.read_only and operation.action != "destroy":
        raise ParseError(f"Field {name!r} of the scope is read-only", "use a writable field in the scope")


def _may_omit(operation: DocumentOperation, kind: Kind, name: str) -> bool:
    """Return whether an entry may omit a field of its match key. Every field of an explicit ``matchOn`` is needed."""
    if operation.match_on is not None:
        return False
    field = kind.attributes.get(name) or kind.relationships.get(name)
    return name == NAMESPACE_FIELD or (field is not None and field.optional)


def _contradicts(scope: Selector, name: str, value: Any) -> bool:
    """Return whether the value of a field is outside the scope."""
    if name not in scope.peers:
        return name in scope.values and scope.values[name] != value
    # Different forms of reference may name the same object. The compiler compares those once they are resolved.
    forms = {type(reference) for reference in (*value, *scope.peers[name])}
    return len(forms) == 1 and set(value) != set(scope.peers[name])
