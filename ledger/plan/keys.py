"""Checks that a create has a complete key, so that repeating it cannot create a duplicate.

The key is the kind's human-friendly id or, without one, any uniqueness constraint. Updates are keyed by id and
are not checked. Planning, admission and the write surface all run these checks, through ``validate.py``.

There are two checks. Coverage asks whether the identity names the fields of a key. The value check asks whether the
operation gives each of those fields a usable value.

An identity may omit a part of the human-friendly id in three cases, none of which can create a duplicate (ADR 0003):

* The part has a default, and the create does not set it.
* A Jinja template computes the part, and the identity contains the template's inputs.
* The identity covers another uniqueness constraint, and the create sets the part or the server generates it.

The ``schema`` that is given to a check must have the operation's kind.
"""

from __future__ import annotations

from collections.abc import Container, Sequence
from typing import Any

from ledger.core.schema import DestinationSchema, KeyPath, Kind, parse_key_path
from ledger.plan.describe import SecretFields, format_object
from ledger.plan.errors import UnaccountedIdentityComponentError, UnkeyedCreateRefusedError
from ledger.plan.model import NODE_ID, PlannedOperation, RelationshipReference, is_placeholder
from ledger.plan.values import is_pool_request

Key = tuple[KeyPath, ...]


# The keys of a kind


def get_candidate_keys(kind: Kind, given: Container[str] | None = None) -> tuple[Key, ...]:
    """Return the keys of which a create must cover one.

    That is the human-friendly id. If there is none or the server generates it, any uniqueness constraint will do. A
    computed part is replaced by its inputs. If ``given`` names the attributes that the create sets, parts that are
    left to their defaults are omitted.
    """
    declared: list[Key] = [kind.human_friendly_id] if kind.human_friendly_id else []
    if not declared or kind.has_generated_key:
        declared += kind.uniqueness_constraints
    keys = [expand_computed_parts(kind, key) for key in declared]
    if given is not None:
        keys = [_drop_defaulted_parts(kind, key, given) for key in keys]
    return tuple(dict.fromkeys(keys))


def is_unique_by(kind: Kind, fields: Container[str]) -> bool:
    """Return whether the fields cover a candidate key or any uniqueness constraint of the kind."""
    keys = (*get_candidate_keys(kind, fields), *kind.uniqueness_constraints)
    return any(_is_within(key, fields) for key in keys)


def expand_computed_parts(kind: Kind, key: Key) -> Key:
    """Return a key with the inputs of each computed attribute in its place."""
    parts: list[KeyPath] = []
    for path in key:
        attribute = kind.attributes.get(path.field)
        if attribute is not None and attribute.computed_from:
            parts += [parse_key_path(name, kind.relationships) for name in attribute.computed_from]
        else:
            parts.append(path)
    return tuple(parts)


def _drop_defaulted_parts(kind: Kind, key: Key, given: Container[str]) -> Key:
    required = tuple(path for path in key if path.field in given or not _has_default(kind, path.field))
    return required or key  # An empty key would match every object.


def _has_default(kind: Kind, name: str) -> bool:
    return name in kind.attributes and kind.attributes[name].default is not None


def _is_within(key: Key, fields: Container[str]) -> bool:
    return all(path.field in fields for path in key)


# Coverage


def check_key_coverage(operation: PlannedOperation, schema: DestinationSchema) -> None:
    """Check that the identity of a create includes every field of a key.

    Read-only and pool-allocated fields do not count, because a create cannot set them.

    Raises:
        UnkeyedCreateRefusedError: The kind has no key, or the identity does not cover one.
    """
    if operation.action != "create" or is_placeholder(operation.identity):
        return
    kind = schema.kinds[operation.kind]
    if _get_covered_keys(operation, kind):
        return
    name = format_object(operation.kind, operation.identity, secrets=SecretFields(schema))
    checked = f"the key of create {name} ({operation.operation_id})"
    keys = get_candidate_keys(kind, operation.payload or {})
    if not keys:
        raise UnkeyedCreateRefusedError(
            f"Cannot create {name} because its kind has no key.",
            checked=checked,
            expected="a kind with a human-friendly id or a uniqueness constraint",
            found="neither, so every write would create a duplicate",
            next_action=f"remove {kind.kind} from the mapping, or declare a key for it in the destination's schema",
        )
    problems = _format_problems([_list_uncovered_parts(operation, kind, key) for key in keys])
    raise UnkeyedCreateRefusedError(
        f"Cannot create {name} because its key is incomplete: {problems}.",
        checked=checked,
        expected=f"an identity that covers {_format_keys(keys)}",
        found=problems,
        next_action="add these fields to the identifiers of the mapping entry and make a new plan",
    )


def _get_covered_keys(operation: PlannedOperation, kind: Kind) -> tuple[Key, ...]:
    """Return the candidate keys whose fields are all writable and part of the operation's identity."""
    keys = get_candidate_keys(kind, operation.payload or {})
    return tuple(key for key in keys if not _list_uncovered_parts(operation, kind, key))


def _list_uncovered_parts(operation: PlannedOperation, kind: Kind, key: Key) -> list[str]:
    """Return one phrase for each part of a key that the create does not cover, such as "name is read-only"."""
    problems = []
    for path in key:
        unwritable = explain_unwritable_key(kind, path)
        if unwritable:
            problems.append(f"{path.raw} {unwritable}")
        elif path.field not in operation.identity and not _is_implied(operation, kind, path):
            problems.append(f"{path.raw} is not in the identity")
    return problems


def explain_unwritable_key(kind: Kind, path: KeyPath) -> str | None:
    """Return why a create cannot set this key field, or None if it can."""
    if path.relationship is not None:
        relationship = kind.relationships.get(path.relationship)
        if relationship is None:
            return "is not in the schema"
        if relationship.read_only:
            return "is read-only"
        return "has many peers" if relationship.cardinality == "many" else None
    attribute = kind.attributes.get(path.field)
    if attribute is None:
        return "is not in the schema"
    if attribute.read_only:
        return "is read-only"
    return "comes from a pool" if attribute.traits.is_from_pool else None


def _is_implied(operation: PlannedOperation, kind: Kind, path: KeyPath) -> bool:
    """Return whether the identity may lack a part of the human-friendly id.

    It may if the create sets that part anyway, and the identity covers a uniqueness constraint.
    """
    if path not in kind.human_friendly_id:
        return False
    is_set = path.field in (operation.payload or {}) or _find_reference(operation, path.field) is not None
    return is_set and any(_is_within(key, operation.identity) for key in kind.uniqueness_constraints)


# Values


def check_key_values(operation: PlannedOperation, schema: DestinationSchema) -> None:
    """Check that every key field of a create has a usable value.

    A direct field is read from the payload. A field across a relationship is read from the peer's identity.

    Raises:
        UnaccountedIdentityComponentError: No key has usable values in all its fields.
    """
    if operation.action != "create" or is_placeholder(operation.identity):
        return
    kind = schema.kinds[operation.kind]
    keys = _get_covered_keys(operation, kind) or get_candidate_keys(kind, operation.payload or {})
    problems_by_key = [_list_missing_values(operation, key, schema) for key in keys]
    has_usable_key = any(not problems for problems in problems_by_key)
    if has_usable_key or not keys:  # check_key_coverage reports a kind without a key.
        return
    name = format_object(operation.kind, operation.identity, secrets=SecretFields(schema))
    details = _format_problems(problems_by_key)
    raise UnaccountedIdentityComponentError(
        f"Cannot create {name} because its key is incomplete: {details}.",
        checked=f"the key values of create {name} ({operation.operation_id})",
        expected=f"a usable value for each part of {_format_keys(keys)}",
        found=details,
        next_action="add these values to the source object, or exclude it with a filter, and make a new plan",
    )


def _list_missing_values(operation: PlannedOperation, key: Key, schema: DestinationSchema) -> list[str]:
    """Return one phrase for each part of a key that has no usable value, such as "name is blank"."""
    problems = []
    for path in key:
        reason = _explain_missing_value(operation, path, schema)
        if reason:
            problems.append(f"{path.raw} {reason}")
    return problems


def _explain_missing_value(operation: PlannedOperation, path: KeyPath, schema: DestinationSchema) -> str | None:
    if path.relationship is None:
        payload = operation.payload or {}
        return "is absent from the payload" if path.field not in payload else _explain_unusable(payload[path.field])
    reference = _find_reference(operation, path.relationship)
    if reference is None:
        return f"has no peer: relationship {path.relationship} is not in the operation"
    if reference.cardinality != "one":
        return f"has no single peer: relationship {path.relationship} is given as many"
    if reference.is_clear:
        return f"has no peer: relationship {path.relationship} is cleared"
    return _explain_missing_peer_value(reference, path, schema)


def _explain_missing_peer_value(
    reference: RelationshipReference, path: KeyPath, schema: DestinationSchema
) -> str | None:
    """Return why the identity of a peer does not supply a part of the key, or None if it does."""
    identity = reference.peers[0]
    if NODE_ID in identity:
        return None
    if path.attribute is not None:
        if path.attribute in identity:
            return _explain_unusable(identity[path.attribute])
        peer_kind = schema.node(reference.peer_kind)
        if peer_kind is None or not is_unique_by(peer_kind, identity):
            return f"is not supplied: the identity of the peer {reference.peer_kind} has no {path.attribute}"
    # The key names the peer as a whole, or the peer is identified by other fields than the one in the key.
    has_usable_value = any(is_usable(value) for value in identity.values())
    return None if has_usable_value else "has a peer without any usable value"


def _explain_unusable(value: Any) -> str | None:
    if is_pool_request(value):
        return "comes from a pool"
    if is_usable(value):
        return None
    if value is None:
        return "is null"
    return "is blank" if isinstance(value, str) and value else "is empty"


def is_usable(value: Any) -> bool:
    """Return whether a value can be part of a key. Null, blank and empty values cannot, but 0 and False can."""
    if isinstance(value, str):
        return bool(value.strip())
    if isinstance(value, (list, dict)):
        return bool(value) and not is_pool_request(value)
    return value is not None


# Both checks


def check_create_key(operation: PlannedOperation, schema: DestinationSchema) -> None:
    """Run both key checks for planning, which reports either failure with the same error.

    Raises:
        UnkeyedCreateRefusedError: The key is not covered, or one of its fields has no usable value.
    """
    check_key_coverage(operation, schema)
    try:
        check_key_values(operation, schema)
    except UnaccountedIdentityComponentError as exc:
        raise UnkeyedCreateRefusedError(
            exc.message, checked=exc.checked, expected=exc.expected, found=exc.found, next_action=exc.next_action
        ) from exc


def _find_reference(operation: PlannedOperation, field: str) -> RelationshipReference | None:
    return next((reference for reference in operation.relationships or () if reference.field == field), None)


def _format_keys(keys: Sequence[Key]) -> str:
    alternatives = [", ".join(path.raw for path in key) for key in keys]
    return " or ".join(f"({parts})" for parts in alternatives)


def _format_problems(problems_by_key: Sequence[Sequence[str]]) -> str:
    return "; or ".join(", ".join(problems) for problems in problems_by_key)
