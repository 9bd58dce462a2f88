"""Validate a plan's operations against Infrahub's schema.

The checks find invalid values, and objects whose key is incomplete or duplicated. They also ensure that the plan
contains no passwords.

Validation runs during planning. It runs again before the first write, because the schema may have changed or another
tool may have written the plan. Errors are returned rather than raised, so that one attempt reports all of them (G11).
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from ledger.core.errors import Finding, RefusalError, Remedy
from ledger.core.schema import Attribute, DestinationSchema, Kind, Relationship
from ledger.core.text import format_count
from ledger.plan.collisions import CollisionIndex
from ledger.plan.describe import SecretFields, format_object, format_value, is_reference, quote_name
from ledger.plan.errors import (
    NullRelationshipValueError,
    PlanArtifactError,
    SchemaMismatchError,
    SecretValueRefusedError,
)
from ledger.plan.keys import check_create_key, check_key_coverage, check_key_values
from ledger.plan.model import PlannedOperation, RelationshipReference, group_steps, merge_steps
from ledger.plan.values import check_value

MAX_FINDINGS = 10_000
"""The maximum number of findings that are listed. Further ones are only counted."""


def validate_operations(operations: Collection[PlannedOperation], schema: DestinationSchema) -> list[Finding]:
    """Return the findings about a plan's operations in order, followed by collisions (G11).

    If there are too many, the last finding counts those that were omitted.
    """
    errors: list[RefusalError] = []
    for operation in operations:
        errors += validate_operation(operation, schema)
    errors += _find_collisions(operations, schema)
    omitted = len(errors) - MAX_FINDINGS
    if omitted > 0:
        errors[MAX_FINDINGS:] = [
            PlanArtifactError(
                "The plan has more problems than can be listed.",
                checked="all operations of the plan",
                expected="no problems",
                found=f"{omitted:,} more problems",
                next_action="fix the listed problems and make a new plan",
            )
        ]
    return [finding for error in errors for finding in error.findings]


def _find_collisions(operations: Collection[PlannedOperation], schema: DestinationSchema) -> Sequence[RefusalError]:
    steps = group_steps(operations)
    index = CollisionIndex(schema)
    for operation in operations:
        index.add_operation(merge_steps(operation, steps.get(operation.target, ())))
    return index.find_collisions()


def validate_operation(
    operation: PlannedOperation,
    schema: DestinationSchema,
    *,
    planning: bool = False,
    ignored_fields: Collection[str] = (),
) -> list[RefusalError]:
    """Return all errors of one operation, without raising them.

    A recorded delete is checked only for secrets. With ``planning``, an unusable key value is an
    ``UnkeyedCreateRefusedError`` instead of an ``UnaccountedIdentityComponentError``. ``ignored_fields`` are
    those whose values the caller has already reported.
    """
    if operation.is_recorded_delete:
        return list(_check_secrets(_Subject(operation, schema)))
    if schema.node(operation.kind) is None:
        return [_build_unknown_kind_error(operation, schema)]
    errors: list[RefusalError] = []
    key_checks = (check_create_key,) if planning else (check_key_coverage, check_key_values)
    for check in key_checks:
        try:
            check(operation, schema)
        except RefusalError as exc:
            errors.append(exc)
    return errors + check_operation_values(operation, schema, ignored_fields)


def _build_unknown_kind_error(operation: PlannedOperation, schema: DestinationSchema) -> SchemaMismatchError:
    explanation = "a generic" if operation.kind in schema.kinds else "which the schema does not have"
    return SchemaMismatchError(
        f"Infrahub's schema has no writable kind {quote_name(operation.kind)}.",
        checked=f"the kind of {operation.action} {operation.operation_id}",
        expected="a concrete kind in the destination's schema",
        found=f"{quote_name(operation.kind)}, {explanation}",
        next_action="load the schema that this plan was made for, or make a new plan",
        remedy=Remedy.RETRY,
    )


def find_unsent_nulls(operation: PlannedOperation, kind: Kind) -> tuple[str, ...]:
    """Return the relationships that are null in the payload.

    Only a reference without peers clears a relationship, so the write omits these fields.
    """
    payload = operation.payload or {}
    return tuple(sorted(name for name in payload if payload[name] is None and name in kind.relationships))


# The fields, values and relationships of one operation

_RESERVED_FIELDS = {"get": ("create", "update"), "items": ("update",), "keys": ("update",)}
"""Field names that clash with dict methods inside Infrahub, and the actions that then fail."""


def find_reserved_names(kind: Kind, action: str) -> list[str]:
    """Describe the kind and field names that make Infrahub fail every ``action`` on this kind.

    Infrahub tells what a mutation does from its name, which includes the name of the kind. For example, every mutation
    of a kind with "Create" in its name is a create.
    """
    fields = kind.attributes.keys() | kind.relationships.keys()
    reasons = [
        f"a field named '{name}'" for name, actions in _RESERVED_FIELDS.items() if action in actions and name in fields
    ]
    if action == "update" and "Create" in kind.kind:
        reasons.append("a kind with 'Create' in its name")
    if action == "delete":
        reasons += [f"a kind with '{verb}' in its name" for verb in ("Create", "Update", "Upsert") if verb in kind.kind]
    if action == "create" and _is_upsert_an_update(kind):
        reasons.append("a kind with 'Update' in its name")
    return reasons


def _is_upsert_an_update(kind: Kind) -> bool:
    """Return whether Infrahub would mistake the kind's upsert mutation for an update because of its name."""
    is_created_by_upsert = not kind.keyed_by_constraint_alone
    return is_created_by_upsert and "Update" in kind.kind and "Create" not in kind.kind


def check_operation_values(
    operation: PlannedOperation, schema: DestinationSchema, ignored_fields: Collection[str] = ()
) -> list[RefusalError]:
    """Return all errors in the fields and values of an operation whose kind the schema has.

    ``ignored_fields`` are checked only for secrets, and may be absent.
    """
    subject = _Subject(operation, schema)
    errors = list(_check_secrets(subject))
    for name, value in sorted((operation.payload or {}).items()):
        if name not in ignored_fields:
            errors += _check_payload_field(subject, name, value)
    for reference in operation.relationships or ():
        if reference.field not in ignored_fields:
            errors += _check_reference(subject, reference)
    if operation.action == "create":
        errors += _check_mandatory_fields(subject, ignored_fields)
    return errors + _check_reserved_names(subject)


def _check_reserved_names(subject: _Subject) -> list[RefusalError]:
    action = subject.operation.action
    return [
        SchemaMismatchError(
            f"Infrahub cannot {action} {subject.kind.kind} objects because the schema has {reason}.",
            checked=str(subject),
            expected=f"a kind that Infrahub can {action}",
            found=reason,
            next_action="change that name in Infrahub's schema, or leave the kind out",
        )
        for reason in find_reserved_names(subject.kind, action)
    ]


_MISSING_VALUE_ADVICE = "fill in the value in the source, or give the field a value in the mapping"
_MISSING_LINK_ADVICE = "name the linked object in the source or the mapping; a blank cell, 'N/A' or '-' is not a name"


@dataclass(frozen=True, slots=True)
class _Subject:
    """An operation under validation, with its schema."""

    operation: PlannedOperation
    schema: DestinationSchema

    @property
    def kind(self) -> Kind:
        """The definition of the operation's kind. It can be missing only for a recorded delete."""
        return self.schema.kinds[self.operation.kind]

    @property
    def label(self) -> str:
        """The kind and identity of the object, with secrets masked."""
        return format_object(self.operation.kind, self.operation.identity, secrets=SecretFields(self.schema))

    def __str__(self) -> str:
        return f"{self.operation.action} {self.label} ({self.operation.operation_id})"

    def describe_field(self, field: str) -> str:
        """Describe a field for the ``checked`` detail of an error."""
        return f"field {format_value(field)} of {self}"

    def mismatch_error(self, field: str, expected: str, found: str) -> SchemaMismatchError:
        """Return the error for a field that does not match the schema."""
        return SchemaMismatchError(
            f"Field {format_value(field)} of {self.label} is invalid: expected {expected}, but found {found}.",
            checked=self.describe_field(field),
            expected=expected,
            found=found,
            next_action="correct the source or the mapping, then sync or plan again",
        ).about(field)

    def missing_error(self, field: str, found: str) -> SchemaMismatchError:
        """Return the error for a mandatory field without a value."""
        is_link = field in self.kind.relationships
        return SchemaMismatchError(
            f"{self.label} has no {field}, which is mandatory in Infrahub.",
            checked=self.describe_field(field),
            expected=f"a value, because the {'relationship' if is_link else 'attribute'} is mandatory",
            found=found,
            next_action=_MISSING_LINK_ADVICE if is_link else _MISSING_VALUE_ADVICE,
        ).about(field)


def _check_payload_field(subject: _Subject, name: str, value: Any) -> list[RefusalError]:
    attribute = subject.kind.attributes.get(name)
    if attribute is None:
        return _check_non_attribute(subject, name, value)
    if attribute.is_secret:
        return []  # _check_secrets reports it, without quoting the value.
    if attribute.read_only:
        return [subject.mismatch_error(name, "a field that can be written", "a read-only attribute")]
    if value is None and not attribute.optional:
        return [subject.missing_error(name, "null")]
    return [subject.mismatch_error(name, problem.expected, problem.found) for problem in check_value(attribute, value)]


def _check_non_attribute(subject: _Subject, name: str, value: Any) -> list[RefusalError]:
    relationship = subject.kind.relationships.get(name)
    if relationship is None:
        return [
            subject.mismatch_error(
                name, f"a field of {subject.kind.kind}", f"{quote_name(name)}, which the schema does not have"
            )
        ]
    if value is not None or relationship.cardinality == "many":
        return [subject.mismatch_error(name, "a relationship reference", "a plain value")]
    if relationship.optional:
        return []  # The write omits the field. See find_unsent_nulls.
    return [
        NullRelationshipValueError(
            f"{subject.label} has no {name}, which is mandatory in Infrahub.",
            checked=subject.describe_field(name),
            expected="exactly one linked object: the relationship is mandatory",
            found="null",
            next_action="name the linked object in the source, or leave out such rows with a filter in the mapping",
        ).about(name)
    ]


def _check_reference(subject: _Subject, reference: RelationshipReference) -> list[RefusalError]:
    name = reference.field
    relationship = subject.kind.relationships.get(name)
    if relationship is None:
        found = (
            "an attribute" if name in subject.kind.attributes else f"{quote_name(name)}, which the schema does not have"
        )
        return [subject.mismatch_error(name, f"a relationship of {subject.kind.kind}", found)]
    errors: list[RefusalError] = []
    if relationship.read_only:
        errors.append(subject.mismatch_error(name, "a field that can be written", "a read-only relationship"))
    if name in subject.kind.closed_ends:
        errors.append(subject.mismatch_error(name, f"no {name}, because the hierarchy ends here", "a reference"))
    if reference.cardinality != relationship.cardinality:
        errors.append(subject.mismatch_error(name, f"cardinality {relationship.cardinality}", reference.cardinality))
    errors += _check_peer_count(subject, reference, relationship)
    if not reference.is_clear:
        for peer_kind in dict.fromkeys(reference.peer_kinds or [reference.peer_kind]):
            errors += _check_peer_kind(subject, peer_kind, relationship)
    return errors


def _check_peer_count(
    subject: _Subject, reference: RelationshipReference, relationship: Relationship
) -> list[RefusalError]:
    errors: list[RefusalError] = []
    count = len(reference.peers)
    min_count = max(relationship.min_count, 1)
    max_count = relationship.max_count  # 0 means no limit.
    if not relationship.optional and count < min_count:  # Infrahub ignores the minimum of an optional one.
        errors.append(
            subject.mismatch_error(reference.field, f"at least {format_count(min_count, 'link')}", str(count))
        )
    if max_count and count > max_count:
        errors.append(subject.mismatch_error(reference.field, f"at most {format_count(max_count, 'link')}", str(count)))
    return errors


def _check_peer_kind(subject: _Subject, peer_kind: str, relationship: Relationship) -> list[RefusalError]:
    schema = subject.schema
    if schema.node(peer_kind) is None:
        return [subject.mismatch_error(relationship.name, "a link to a concrete kind", quote_name(peer_kind))]
    # A saved schema may omit Infrahub's core generics. In that case, accept any known kind.
    if relationship.peer not in schema.kinds or peer_kind in schema.concrete_kinds(relationship.peer):
        return []
    return [subject.mismatch_error(relationship.name, f"objects of kind {relationship.peer}", quote_name(peer_kind))]


def _check_mandatory_fields(subject: _Subject, ignored_fields: Collection[str]) -> Iterator[RefusalError]:
    operation, kind = subject.operation, subject.kind
    links = {reference.field for reference in operation.relationships or () if reference.peers}
    present = {*operation.field_values, *ignored_fields, *subject.schema.find_suppliable_fields(kind.kind, links)}
    if "CoreFileObject" in kind.inherit_from:
        yield subject.mismatch_error("file", "an uploaded file, which a plan cannot contain", "none")
    for attribute in kind.attributes.values():
        if _is_mandatory(attribute) and attribute.name not in present:
            yield subject.missing_error(attribute.name, "none")
    for relationship in kind.relationships.values():
        if not relationship.optional and not relationship.read_only and relationship.name not in present:
            yield subject.missing_error(relationship.name, "none")


def _is_mandatory(attribute: Attribute) -> bool:
    return not attribute.optional and not attribute.read_only and attribute.default is None


def _check_secrets(subject: _Subject) -> Iterator[RefusalError]:
    """Yield an error for each password attribute in the payload, the identity, a peer or the cascade (G12)."""
    operation, schema = subject.operation, subject.schema
    own_fields = dict.fromkeys(operation.payload or {}) | operation.identity  # A payload has no peers.
    paths = _find_secret_fields(schema, operation.kind, own_fields)
    for reference in operation.relationships or ():
        for peer_kind, peer in reference.typed_peers:
            paths |= _find_secret_fields(schema, peer_kind, peer)
    for item in operation.cascade or ():
        paths |= _find_secret_fields(schema, item.kind, item.values | item.identity)
    for path in sorted(paths):
        yield SecretValueRefusedError(
            f"The attribute {path} is a password and cannot be stored in a plan.",
            checked=str(subject),
            expected="no password attributes",
            found=f"a value for {path} (not shown)",
            next_action="remove the field from the mapping and set the password in Infrahub",
        )


def _find_secret_fields(schema: DestinationSchema, kind: str, values: Mapping[str, Any]) -> set[str]:
    """Return ``Kind.field`` for each password among some fields of a kind, and in the identities of their peers."""
    attributes = schema.kinds[kind].attributes if kind in schema.kinds else {}
    paths = {f"{kind}.{name}" for name in values if name in attributes and attributes[name].is_secret}
    for value in values.values():
        paths |= _find_secret_peer_fields(schema, value)
    return paths


def _find_secret_peer_fields(schema: DestinationSchema, value: Any) -> set[str]:
    if isinstance(value, list):
        return {path for item in value for path in _find_secret_peer_fields(schema, item)}
    return _find_secret_fields(schema, value["peer_kind"], value["identity"]) if is_reference(value) else set()
