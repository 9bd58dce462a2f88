"""Resolution of object identities typed by a user, with suggestions when nothing matches."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from ledger.audit.history.nodes import Node, NodeFinder
from ledger.audit.records import try_parse_object
from ledger.core.errors import NotFoundError, UsageError
from ledger.core.text import with_close_match
from ledger.plan.canonical import object_key
from ledger.plan.describe import format_fields, format_object, is_reference
from ledger.store.ledger import Ledger
from ledger.store.log import BindingRow

# Suggestions search only the most recent plans, because a ledger can contain millions of lines.
_MAX_LINES_FOR_KINDS = 100_000
_MAX_LINES_FOR_OBJECTS = 5_000
_MAX_CANDIDATES = 20
NODE_ID_PATTERN = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")


class Matches(NamedTuple):
    """The result of a search. ``ambiguous`` has the matching identities if they belong to unrelated objects."""

    nodes: list[tuple[BindingRow, Node]]
    ambiguous: Sequence[Mapping[str, Any]] = ()


def parse_object(arguments: Sequence[str]) -> tuple[str | None, list[dict[str, Any]]]:
    """Parse a node id, or a kind and an identity, into the kind and candidate identities.

    Raises:
        UsageError: The arguments have neither form.
    """
    if len(arguments) > 1:
        return arguments[0], parse_identity(arguments[1:])
    if "=" not in arguments[0] and not NODE_ID_PATTERN.fullmatch(arguments[0].lower()):
        raise UsageError(
            f"{arguments[0]!r} is not a node id, and no identity follows it.",
            next_action="name one object, for example `apply-ledger blame BuiltinTag name=prod`",
        )
    return None, parse_identity(arguments)


def parse_identity(arguments: Sequence[str]) -> list[dict[str, Any]]:
    """Parse ``FIELD=VALUE`` arguments, one JSON object or a node id into candidate identities.

    The first candidate has string values. If any value is valid JSON, a second candidate has the parsed values.

    Raises:
        UsageError: The arguments have neither form.
    """
    if len(arguments) == 1 and NODE_ID_PATTERN.fullmatch(arguments[0].lower()):
        return [{"id": arguments[0].lower()}]
    if len(arguments) == 1 and arguments[0].lstrip().startswith("{"):
        try:
            document = json.loads(arguments[0])
        except (ValueError, RecursionError):
            document = None
        if isinstance(document, dict) and document:
            return [document]
        raise _build_identity_error(arguments[0])
    texts: dict[str, Any] = {}
    for argument in arguments:
        name, equals, value = argument.partition("=")
        if not equals or not name or name in texts:
            raise _build_identity_error(argument)
        texts[name] = value
    values = {name: _parse_value(value) for name, value in texts.items()}
    return [texts] if values == texts else [texts, values]


def _parse_value(value: str) -> Any:
    try:
        return json.loads(value)
    except (ValueError, RecursionError):
        return value


def _build_identity_error(found: str) -> UsageError:
    return UsageError(
        f"{found!r} is not a valid identity.",
        next_action="pass each field once as FIELD=VALUE, for example `apply-ledger blame BuiltinTag name=prod`",
    )


async def list_known_kinds(ledger: Ledger, rows: Sequence[BindingRow]) -> list[str]:
    """Return the sorted kinds in the most recent plans of these bindings."""
    return sorted(
        {kind for row in rows for kind in await ledger.list_known_kinds(row.id, scan_limit=_MAX_LINES_FOR_KINDS)}
    )


async def require_known_kind(ledger: Ledger, rows: Sequence[BindingRow], kind: str) -> None:
    """Check that recent plans contain ``kind``, so that a typo is not mistaken for an empty result.

    Raises:
        NotFoundError: The kind is unknown.
    """
    kinds = await list_known_kinds(ledger, rows)
    if kinds and kind not in kinds:
        raise NotFoundError(
            f"No recently committed plan contains an object of kind {with_close_match(kind, kinds)}.",
            next_action="use the kind's name from the destination schema, as listed by `apply-ledger show RUN`",
        )


async def find_objects(
    ledger: Ledger, rows: Sequence[BindingRow], kind: str | None, identities: Sequence[Mapping[str, Any]]
) -> Matches:
    """Return the nodes that have had the first identity that matches, or else those that match it partially.

    ``{"id": ...}`` is a node id, and needs no kind. The node that has an identity now precedes those that had it.

    Raises:
        UsageError: ``kind`` is missing.
        UnserializablePayloadValueError: An identity has a value that plans cannot contain.
    """
    finders = [(row, NodeFinder(ledger, row.id)) for row in rows]
    keys = [object_key(kind or "", identity) for identity in identities]
    if list(identities[0]) == ["id"]:
        by_id = [(row, await finder.get(str(identities[0]["id"]))) for row, finder in finders]
        return Matches([(row, node) for row, node in by_id if node and kind in (None, node.kind)])
    if kind is None:
        raise UsageError(
            "The object's kind is missing.",
            next_action="give the kind too, such as BuiltinTag",
        )

    async def find(key: bytes) -> list[tuple[BindingRow, Node]]:
        return [(row, node) for row, finder in finders for node in await finder.find(key)]

    for key in keys:
        if nodes := await find(key):
            return Matches(nodes)
    for identity in identities:
        candidates = await _find_partial_matches(ledger, rows, kind, identity)
        candidates = candidates or await _find_through_renamed_peers(ledger, rows, kind, identity)
        groups = [await find(object_key(kind, candidate)) for candidate in candidates[:_MAX_CANDIDATES]]
        groups.sort(key=len, reverse=True)
        unique = {(row.id, node.id or node.position): (row, node) for group in groups for row, node in group}
        if unique:
            # Several identities may name one node. They are ambiguous unless one of them finds all the nodes.
            return Matches(list(unique.values()), candidates if len(unique) > len(groups[0]) else ())
    return Matches([])


async def _find_through_renamed_peers(
    ledger: Ledger, rows: Sequence[BindingRow], kind: str, identity: Mapping[str, Any]
) -> list[dict[str, Any]]:
    """Return the identities that match if a peer is given another of its names.

    This finds a child that no plan has mentioned since its parent was renamed.
    """
    paths = dict(_flatten(identity))
    matches = []
    for row in rows:
        finder = NodeFinder(ledger, row.id)
        for path, target in paths.items():
            others = {name: value for name, value in paths.items() if name != path}
            if not isinstance(target, str):
                continue
            keys = await _find_peer_keys(finder, target)
            for candidate in await _find_partial_matches(ledger, [row], kind, others) if keys else ():
                if not keys.isdisjoint(_iter_reference_keys(candidate.get(path.partition(".")[0]))):
                    matches.append(candidate)
    return matches


async def _find_peer_keys(finder: NodeFinder, name: str) -> set[bytes]:
    """Return all object keys of the nodes that recent plans wrote with ``name`` in their identity."""
    lines = await finder.ledger.search_plan_lines(
        finder.binding_id, None, limit=_MAX_LINES_FOR_OBJECTS, containing=[name]
    )
    records = [record for line in lines if (record := try_parse_object(line))]
    keys = {
        object_key(str(record.get("kind")), record["identity"])
        for record in records
        if isinstance(record.get("identity"), dict) and name in record["identity"].values()
    }
    nodes = [node for key in sorted(keys)[:_MAX_CANDIDATES] for node in await finder.find(key)]
    return {object_key(node.kind, identity) for node in nodes for identity in node.identities}


def _flatten(identity: Mapping[str, Any], prefix: str = "") -> Iterator[tuple[str, Any]]:
    for name, value in identity.items():
        if is_reference(value):
            yield from _flatten(value["identity"], f"{prefix}{name}.")
        else:
            yield prefix + name, value


def _iter_reference_keys(value: Any) -> Iterator[bytes]:
    if is_reference(value):
        yield object_key(value["peer_kind"], value["identity"])
        for inner in value["identity"].values():
            yield from _iter_reference_keys(inner)


async def _find_partial_matches(
    ledger: Ledger, rows: Sequence[BindingRow], kind: str, identity: Mapping[str, Any]
) -> list[dict[str, Any]]:
    """Return the identities of known nodes and of recent plans that match a partial identity.

    ``manufacturer=Cisco`` matches a reference with ``Cisco`` anywhere in its identity. ``manufacturer.name=Cisco``
    matches only its name.
    """
    texts = [value for value in identity.values() if isinstance(value, str)]
    matches: dict[str, dict[str, Any]] = {}
    for row in rows:
        lines = await ledger.search_plan_lines(row.id, kind, limit=_MAX_LINES_FOR_OBJECTS, containing=texts)
        known = await ledger.search_identities(row.id, kind, texts)
        for candidate in (*known, *(_extract_identity(line, kind) for line in lines)):
            if candidate is not None and all(_matches(candidate, path, value) for path, value in identity.items()):
                matches.setdefault(format_fields(kind, candidate), candidate)
    return list(matches.values())


def _matches(identity: Mapping[str, Any], path: str, target: Any) -> bool:
    value: Any = identity
    for name in path.split("."):
        inner = value["identity"] if is_reference(value) else value
        value = inner.get(name) if isinstance(inner, Mapping) else None
    return value == target or any(leaf == target or str(leaf) == target for leaf in _iter_scalars(value))


def _iter_scalars(value: Any) -> Iterator[Any]:
    """Yield the scalar values of an identity component, following references."""
    if is_reference(value):
        for inner in value["identity"].values():
            yield from _iter_scalars(inner)
    elif isinstance(value, list):
        for inner in value:
            yield from _iter_scalars(inner)
    elif value is not None:
        yield value


def _extract_identity(line: bytes, kind: str) -> dict[str, Any] | None:
    record = try_parse_object(line) or {}
    identity = record.get("identity")
    return identity if record.get("kind") == kind and isinstance(identity, dict) else None


async def describe_missing_object(
    ledger: Ledger, rows: Sequence[BindingRow], kind: str, identity: Mapping[str, Any]
) -> str:
    """Describe a failed lookup, suggesting a similar kind, a similar object or the right identity fields."""
    kinds = await list_known_kinds(ledger, rows)
    if kind not in kinds:
        return f"The ledger has no object of the kind {with_close_match(kind, kinds)}."
    lines = [
        line for row in rows for line in await ledger.search_plan_lines(row.id, kind, limit=_MAX_LINES_FOR_OBJECTS)
    ]
    identities = [candidate for line in lines if (candidate := _extract_identity(line, kind)) is not None]
    similar = [candidate for candidate in identities if set(candidate) == set(identity)]
    if not similar and identities:
        return (
            f"The ledger has no such object. Objects of this kind are named like {format_object(kind, identities[0])}."
        )
    known = sorted({format_fields(kind, candidate) for candidate in similar})
    return f"The ledger has no {kind} with {with_close_match(format_fields(kind, identity), known)}."
