"""Find the existing object that an entry in a document describes.

An *entry* lists the fields of one object, such as ``{"name": "sw1", "serial": "A1"}``. An upsert matches an entry in
one of two ways:

- The entry is matched *by key* if the operation lists fields in ``matchOn``, or if the kind has a key such as ``name``.
- Otherwise, the entry is matched *by value*. The existing object must then have the links and attribute values that the
  entry lists. List and JSON attributes are not compared.

In both cases, the search is limited to the objects that match the operation's ``scope`` filter. If that filter refers
to other objects, the caller must first replace the references with ids.
"""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import NamedTuple

from ledger.core.schema import NAMESPACE_FIELD, Kind
from producers.documents.graph import Fields, Graph, to_comparable
from producers.documents.model import DocumentOperation, Entry
from producers.documents.resolver import CompileError, Resolver, require_unambiguous
from producers.planner.extract.mapping import has_namespace


def list_matched_fields(operation: DocumentOperation, kind: Kind) -> tuple[str, ...]:
    """Return the fields that an upsert or a reconcile compares, even if an entry omits them."""
    if key := operation.get_match_key(kind):
        return key
    writable = (item for item in kind.attributes.values() if not item.is_secret and not item.read_only)
    return tuple(item.name for item in writable if not item.traits.is_structured)


def is_matched_by_value(operation: DocumentOperation, kind: Kind) -> bool:
    """Return whether an operation finds the objects of a kind by their values."""
    return operation.action in ("upsert", "reconcile") and not operation.get_match_key(kind)


def find_match(
    resolver: Resolver, operation: DocumentOperation, entry: Entry, scope: Fields, siblings: Mapping[str, Entry]
) -> str | None:
    """Return the id of the object that an entry describes, or None if the object is new.

    ``siblings`` has the earlier entries of the same operation, by the id of their object.

    Raises:
        CompileError: The entry matches several objects or a sibling's object, or a reference cannot be resolved.
    """
    graph = resolver.graph
    if operation.target is not None:  # An update.
        return resolver.resolve(graph.list_kinds(entry.kind), "id", operation.target)
    if operation.action == "create":
        return None

    kind = graph.schema.kinds[entry.kind]
    required = _resolve_required_fields(resolver, operation, entry, scope)
    if key := operation.get_match_key(kind):
        subject = f"the match on {', '.join(key)}"
        key_fields = {name: resolver.resolve_field(entry, name) for name in key}
        found = graph.find([entry.kind], {**key_fields, **required})
    else:
        subject = "the match by value"
        found = _find_by_value(resolver, entry, list_matched_fields(operation, kind), required)

    require_unambiguous(graph, found, subject, "add a field to matchOn, or add a scope")
    if not found:
        return None
    [match] = found
    if match in siblings:
        problem = f"{subject} makes this entry a duplicate of {siblings[match].label}"
        raise CompileError(problem, "remove one of them, or extend matchOn with a field that tells them apart")
    return match


def _resolve_required_fields(resolver: Resolver, operation: DocumentOperation, entry: Entry, scope: Fields) -> Fields:
    """Return what a match must have, however it is found: the scope and, for an address, the entry's namespace."""
    for name in operation.selector.peers:
        if set(resolver.resolve_field(entry, name)) != set(scope[name]):
            raise CompileError(f"its {name} contradicts the scope", "move the entry to a separate operation")
    has_explicit_key = isinstance(operation.match_on, tuple)
    if has_namespace(resolver.graph.schema.kinds[entry.kind]) and not has_explicit_key:
        # The same address can exist in several namespaces.
        return {NAMESPACE_FIELD: resolver.resolve_field(entry, NAMESPACE_FIELD), **scope}
    return scope


def _find_by_value(resolver: Resolver, entry: Entry, attributes: Sequence[str], required: Fields) -> list[str]:
    """Return the objects that have an entry's attributes and peers, preferring those that have no other attributes.

    An object with other peers is never a match. Equal values say little: many hosts have the same firewall rule.
    """
    graph = resolver.graph
    stated = {name: entry.values[name] for name in attributes if name in entry.values}
    stated.update(required)
    for name in entry.peers:
        with suppress(CompileError):  # The peer may come later. The compiler compares it then.
            stated[name] = resolver.resolve_field(entry, name)

    exact = graph.find([entry.kind], dict.fromkeys(attributes) | stated)  # The other attributes must be unset.
    if exact or not stated:  # With nothing to compare, the next search would find every object.
        return exact
    # Next, accept objects that have further values, unless another entry has taken them.
    return [object_id for object_id in graph.find([entry.kind], stated) if object_id not in graph.declared]


# Why an entry has no match


class UnmatchedEntry(NamedTuple):
    """An entry for which a new object is planned, with its operation and that operation's scope."""

    operation: DocumentOperation
    entry: Entry
    scope: Fields


def explain_taken_key(graph: Graph, object_id: str, unmatched: UnmatchedEntry) -> tuple[str, str] | None:
    """Return the problem and the next step if another object in the graph has a new object's key, or else None."""
    for key, holder in graph.iter_key_holders(object_id):
        fields = " and ".join(key)
        verb = "already exists" if holder in graph.nodes else "is also declared"
        reason, advice = _explain_mismatch(graph, unmatched, holder, key)
        problem = f"{graph.describe(holder)} {verb} with the same {fields}, but {reason}"
        return problem, f"{advice}, or change the entry's {fields}"
    return None


def _explain_mismatch(graph: Graph, unmatched: UnmatchedEntry, holder: str, key: Sequence[str]) -> tuple[str, str]:
    """Return why an entry did not match the object that has its key, and how to make it match."""
    operation, entry, scope = unmatched
    kind = graph.get_kind(holder)
    if kind.kind != entry.kind:
        return "is of a different kind", "destroy that object"
    if operation.action == "create":
        return "a create operation never matches an existing object", "use upsert"
    for name, wanted in scope.items():
        if to_comparable(kind, name, graph.get(holder, name)) != to_comparable(kind, name, wanted):
            return f"its {name} puts it outside the scope", "widen the scope"
    advice = f"set matchOn to [{', '.join(key)}]"
    if match_key := operation.get_match_key(kind):
        return f"the entry is matched on {' and '.join(match_key)}, where the two differ", advice
    return "the entry only matches an object with identical values, and the values differ", advice
