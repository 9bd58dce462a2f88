"""Checks of source records and draft operations. Each error is stored on its record (G11)."""

from __future__ import annotations

from collections.abc import Container, Iterable, Mapping, Sequence

from ledger.core.errors import ApplyLedgerError
from ledger.core.schema import DestinationSchema
from ledger.plan.canonical import identity_bytes
from ledger.plan.describe import format_value
from ledger.plan.errors import DestinationIdentityCollisionError, SchemaMismatchError
from ledger.plan.validation.attribute_values import check_value
from ledger.plan.validation.collision import CollisionIndex, Origin
from ledger.plan.validation.validate import validate_operation
from producers.diff.drafts import Draft
from producers.diff.matching import Matches
from producers.diff.peer_index import build_skipped_peer_error
from producers.errors import AmbiguousDestinationObjectError, SkippedPeerError
from producers.extract.destination import DestinationSide
from producers.extract.mapping import CompiledMapping
from producers.extract.records import ObservedRecord, SourceRecord, describe_typed_value

MAX_LISTED_ROWS = 5
"""Number of duplicate rows that one error lists."""


def check_duplicates(records: Sequence[SourceRecord], mapping: CompiledMapping) -> None:
    """Reject all rows that share an identity (FF07, FF09, FF10).

    If the identities are equal only because the rows' peers are duplicates, the error points to the peers.
    """
    groups: dict[tuple[str, str], list[SourceRecord]] = {}
    for record in records:
        if record.identity is not None:
            groups.setdefault((record.kind, record.identity_text), []).append(record)
    shared = [group for group in groups.values() if len(group) > 1]
    duplicates = {id(record) for group in shared for record in group}
    for group in shared:
        for record in group:
            peer = _check_duplicate_peer(record, group, duplicates, mapping)
            record.errors.append(_duplicate_error(record, group) if peer is None else peer)


def _check_duplicate_peer(
    record: SourceRecord, group: Sequence[SourceRecord], duplicates: Container[int], mapping: CompiledMapping
) -> SkippedPeerError | None:
    identifiers = mapping.kinds[record.kind].identifiers
    for name, peer in record.dependencies:
        if name in identifiers and id(peer) in duplicates and peer not in group:
            return build_skipped_peer_error(record, name, peer)
    return None


def _duplicate_error(record: SourceRecord, group: Sequence[SourceRecord]) -> DestinationIdentityCollisionError:
    respelled = sorted({name for item in group for name in item.original_values} & set(record.identity or {}))
    others = [_describe_original(other, respelled) for other in group if other is not record]
    more = f" and {len(others) - MAX_LISTED_ROWS} more" if len(others) > MAX_LISTED_ROWS else ""
    return DestinationIdentityCollisionError(
        f"{record.label} has the same identity as another row.",
        checked=f"the identity of {_describe_original(record, respelled)}",
        expected="an identity that no other row has",
        found=" and ".join(others[:MAX_LISTED_ROWS]) + more,
        next_action="add a distinguishing field to the identifiers, or filter the duplicates out",
    )


def _describe_original(record: SourceRecord, names: Sequence[str]) -> str:
    """Describe a record with the values that the named fields had before normalisation (FF10, FF15)."""
    identity = record.identity or {}
    given = [
        f"{name} given as {record.original_values.get(name) or describe_typed_value(identity[name])}" for name in names
    ]
    return f"{record.label} [{', '.join(given)}]" if given else record.label


def check_ambiguous(records: Iterable[SourceRecord], destination: DestinationSide) -> None:
    """Reject rows that match more than one destination object."""
    for record in records:
        matches = destination.find_by_identity(record.kind, record.identity_text) if record.identity is not None else []
        if len(matches) > 1:
            record.errors.append(
                AmbiguousDestinationObjectError(
                    f"{record.label} matches {len(matches)} objects at the destination.",
                    checked=f"the destination objects that match {record.label}",
                    expected="one",
                    found=f"{len(matches)}, with ids {', '.join(item.id for item in matches)}",
                    next_action="remove the duplicates at the destination, or choose identifiers that distinguish them",
                )
            )


def check_values_without_identity(records: Iterable[SourceRecord], schema: DestinationSchema) -> None:
    """Validate the values of unidentified rows, so that one attempt reports all of their errors."""
    for record in records:
        if record.identity is not None:
            continue
        kind = schema.kinds[record.kind]
        for name, value in record.values.items():
            if name in record.invalid_fields:
                continue
            for problem in check_value(kind.attributes[name], value):
                record.errors.append(
                    SchemaMismatchError(
                        f"Field {name!r} of {record.label} must be {problem.expected}, but is {problem.found}.",
                        checked=f"field {name} of {record.label}",
                        expected=problem.expected,
                        found=problem.found,
                        next_action="correct the mapping entry or the source and make a new plan",
                    )
                )


def check_drafts(drafts: Iterable[Draft], schema: DestinationSchema) -> None:
    """Validate every create and update against the schema."""
    for draft in drafts:
        for problem in validate_operation(draft.operation, schema, planning=True):
            if not _is_already_reported(problem, draft.record):
                draft.record.errors.append(problem)


def _is_already_reported(problem: ApplyLedgerError, record: SourceRecord) -> bool:
    """Return whether an error concerns a field that already failed an earlier check."""
    return any(problem.checked.startswith(f"field {format_value(name)} of ") for name in record.invalid_fields)


def check_collisions(
    drafts: Sequence[Draft],
    matches: Matches,
    destination: DestinationSide,
    mapping: CompiledMapping,
    removed: Container[str] = (),
) -> list[str]:
    """Reject creates whose key collides with any other object once the plan is applied (P61).

    Returns:
        Warnings about identities that look alike but are distinct.
    """
    index = CollisionIndex(mapping.schema)
    creates: dict[bytes, list[SourceRecord]] = {}
    for draft in drafts:
        if draft.observed is None:
            index.add_operation(draft.operation)
            creates.setdefault(identity_bytes(draft.record.kind, draft.operation.identity), []).append(draft.record)
    updates = {draft.observed.id: draft for draft in drafts if draft.observed is not None}
    for kind in filter(index.can_collide, destination.by_id):
        for observed in destination.get_records(kind):
            if observed.id not in removed:
                _add_observed(index, observed, matches, updates.get(observed.id))
    for collision in index.find_collisions():
        for kind, identity in collision.objects:
            for record in creates.get(identity_bytes(kind, identity), ()):
                # check_duplicates has already reported rows that share an identity.
                if all(not isinstance(problem, DestinationIdentityCollisionError) for problem in record.errors):
                    record.errors.append(collision)
    return index.find_near_misses()


def _add_observed(index: CollisionIndex, observed: ObservedRecord, matches: Matches, draft: Draft | None) -> None:
    row = matches.get_row(observed.id)
    identity = (row or observed).identity or {"destination_id": observed.id}
    attributes = observed.values
    peers: dict[str, Mapping[str, object] | None] = {}
    for name, pointer in observed.one.items():
        peer = None if pointer is None else matches.get_final_peer(pointer)
        peers[name] = None if peer is None else peer.to_pair()
    if draft is not None:
        attributes = {**attributes, **(draft.operation.payload or {})}
        for reference in draft.operation.relationships or ():
            if reference.cardinality == "one":
                peers[reference.field] = reference.value
    origin: Origin = "update" if draft is not None else "unchanged" if row is not None else "destination"
    index.add(observed.kind, identity, attributes, peers, origin)
