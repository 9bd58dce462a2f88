"""Resolution of object identities typed by a user, with suggestions when nothing matches."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping, Sequence
from typing import Any

from ledger.audit.model.errors import NeverWrittenError
from ledger.audit.model.records import try_parse_object
from ledger.core.errors import UsageError
from ledger.core.text import with_close_match
from ledger.plan.format.describe import format_identity, format_object, is_reference
from ledger.store.ledger import Ledger
from ledger.store.queries.records import BindingRow

# Suggestions search only the most recent plans, because a ledger can contain millions of lines.
_MAX_LINES_FOR_KINDS = 100_000
_MAX_LINES_FOR_OBJECTS = 5_000


def parse_identity(arguments: Sequence[str]) -> list[dict[str, Any]]:
    """Parse ``FIELD=VALUE`` arguments or one JSON object into candidate identities.

    The first candidate has string values. If any value is valid JSON, a second candidate has the parsed values.

    Raises:
        UsageError: The arguments have neither form.
    """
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
        checked="IDENTITY",
        expected="FIELD=VALUE, each field once, or one JSON object",
        found=found,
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
        NeverWrittenError: The kind is unknown.
    """
    kinds = await list_known_kinds(ledger, rows)
    if kinds and kind not in kinds:
        raise NeverWrittenError(
            f"No recently committed plan contains an object of kind {kind!r}.",
            checked=f"the kind {kind} on {', '.join(str(row.binding) for row in rows)}",
            expected="a kind from a committed plan",
            found=with_close_match(kind, kinds),
            next_action="use the kind's name from the destination schema, as listed by `apply-ledger show RUN`",
        )


async def find_partial_matches(
    ledger: Ledger, rows: Sequence[BindingRow], kind: str, identity: Mapping[str, Any]
) -> list[dict[str, Any]]:
    """Return the identities in recent plans that match a partial identity.

    ``manufacturer=Cisco`` matches a reference with ``Cisco`` anywhere in its identity. ``manufacturer.name=Cisco``
    matches only its name.
    """
    texts = [value for value in identity.values() if isinstance(value, str)]
    matches: dict[str, dict[str, Any]] = {}
    for row in rows:
        for line in await ledger.search_plan_lines(row.id, kind, limit=_MAX_LINES_FOR_OBJECTS, containing=texts):
            candidate = _extract_identity(line, kind)
            if candidate is not None and all(_matches(candidate, path, value) for path, value in identity.items()):
                matches.setdefault(format_identity(kind, candidate), candidate)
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


async def describe_near_matches(
    ledger: Ledger, rows: Sequence[BindingRow], kind: str, identity: Mapping[str, Any]
) -> str:
    """Describe a failed lookup, suggesting a similar kind, a similar object or the right identity fields."""
    kinds = await list_known_kinds(ledger, rows)
    if kind not in kinds:
        return f"no object of the kind {with_close_match(kind, kinds)}" if kinds else "none: no plan was committed"
    lines = [
        line for row in rows for line in await ledger.search_plan_lines(row.id, kind, limit=_MAX_LINES_FOR_OBJECTS)
    ]
    identities = [candidate for line in lines if (candidate := _extract_identity(line, kind)) is not None]
    similar = [candidate for candidate in identities if set(candidate) == set(identity)]
    if not similar and identities:
        return f"none; objects of this kind are named like {format_object(kind, identities[0])}"
    known = sorted({format_identity(kind, candidate) for candidate in similar})
    return f"no {kind} with {with_close_match(format_identity(kind, identity), known)}"
