"""Checks of rows and drafts, and warnings about them. An error goes to ``Problems`` and skips its row."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Container, Iterable, Mapping, Sequence
from itertools import islice
from typing import Any

from ledger.core.errors import ApplyLedgerError
from ledger.plan.canonical import identity_bytes
from ledger.plan.collisions import CollisionIndex, Origin
from ledger.plan.errors import DestinationIdentityCollisionError, UnkeyedCreateRefusedError
from ledger.plan.keys import explain_unwritable_key, get_candidate_keys, is_usable
from ledger.plan.validate import validate_operation
from ledger.plan.values import check_value
from producers.errors import InvalidRowError
from producers.planner.extract.mapping import KindMapping
from producers.planner.extract.records import Node, ObjectRef, SourceRecord, build_value_error, describe_typed_value
from producers.planner.model import Context, DesiredObject, Draft, Matches, Row
from producers.planner.problems import Problems

MAX_LISTED_ROWS = 2
"""The number of duplicates that one error lists."""


# Records without an identity


def list_missing_identifiers(mapped: KindMapping, record: SourceRecord) -> list[str]:
    """Return the identifiers for which a record has neither a usable value nor a reference."""
    missing = []
    for name in mapped.identifiers:
        is_given = is_usable(record.values[name]) if name in record.values else bool(record.references.get(name))
        may_be_null = name in mapped.optional_identifiers and name in record.null_references
        if not is_given and not may_be_null:
            missing.append(name)
    return missing


def build_identifier_error(mapped: KindMapping, record: SourceRecord, missing: Sequence[str]) -> ApplyLedgerError:
    """Return the error for a record that lacks some identifiers. The advice depends on whether Infrahub needs them."""
    parts = ", ".join(f"{name} is {_describe_missing(record, name)}" for name in missing)
    key_texts = [", ".join(path.raw for path in key) for key in get_candidate_keys(mapped.kind)]
    keys = " or ".join(f"({text})" for text in key_texts)
    if not _covers_key(mapped, set(mapped.identifiers)):
        # The create would fail even with all values present, so report the choice of identifiers.
        return UnkeyedCreateRefusedError(
            f"The identifiers of {record.label} do not cover any key of its kind.",
            checked=f"the key of {record.label}",
            expected=f"identifiers that cover {keys}" if keys else "a kind with a key or a uniqueness constraint",
            found=f"identifiers {', '.join(mapped.identifiers)}, of which {parts}",
            next_action="choose identifiers that cover the destination's key, or leave the kind out of the mapping",
        )
    if not _covers_key(mapped, set(mapped.identifiers).difference(missing)):
        return UnkeyedCreateRefusedError(
            f"{record.label} has an incomplete key: {parts}.",
            checked=f"the key of {record.label}",
            expected=f"a usable value for each part of {keys}",
            found=parts,
            next_action="exclude such rows with a filter, or add the missing part by a transform",
        )
    return InvalidRowError(
        f"{record.label} has an incomplete identity: {parts}.",
        next_action="exclude such rows with a filter, or add a name by a transform",
    )


def _covers_key(mapped: KindMapping, fields: set[str]) -> bool:
    """Return whether some fields include every part of one of Infrahub's keys for a kind."""
    for key in (*get_candidate_keys(mapped.kind, mapped.fields), *mapped.kind.uniqueness_constraints):
        if all(path.field in fields and explain_unwritable_key(mapped.kind, path) is None for path in key):
            return True
    return False


def _describe_missing(record: SourceRecord, name: str) -> str:
    if name in record.values:
        return "null" if record.values[name] is None else "blank"
    if name in record.null_references:
        return "null"
    return "empty" if name in record.references else "absent"


def check_unidentified_values(context: Context, record: SourceRecord, problems: Problems) -> None:
    """Validate the values of a record that never becomes a draft, so that one attempt reports all its errors (G11)."""
    mapped = context.mapping.kinds[record.kind]
    reported = record.invalid_fields.union(list_missing_identifiers(mapped, record))
    for name, value in record.values.items():
        if name in reported:
            continue
        for fault in check_value(mapped.kind.attributes[name], value):
            problems.add_error(record, build_value_error(record, name, fault.expected, fault.found))


# Rows


def check_rows(context: Context, rows: Sequence[Row], problems: Problems) -> None:
    """Skip the rows whose identity is not unique in the source or at the destination.

    All rows of such a group are skipped. Picking one would silently lose the others.
    """
    groups: dict[ObjectRef, list[Row]] = defaultdict(list)
    for row in rows:
        groups[row.ref].append(row)
    duplicates = {ref: group for ref, group in groups.items() if len(group) > 1}
    respelled = {ref: _list_respelled_identifiers(group) for ref, group in duplicates.items()}
    for row in rows:
        if row.ref in duplicates:
            _report_duplicate(row, duplicates, respelled[row.ref], problems)
        nodes = context.destination.find(row.ref)
        if len(nodes) > 1:
            ids = ", ".join(node.id for node in nodes)
            error = InvalidRowError(
                f"{row.label} matches {len(nodes)} objects at the destination, with the ids {ids}.",
                next_action="remove the duplicates at the destination, or choose identifiers that distinguish them",
            )
            problems.add_error(row.record, error, "several matches")


def _list_respelled_identifiers(group: Sequence[Row]) -> list[str]:
    """Return the identifiers that normalisation has changed in any of the rows that share an identity."""
    return [name for name in group[0].ref.identity if any(name in row.record.original_values for row in group)]


def _report_duplicate(
    row: Row, duplicates: Mapping[ObjectRef, Sequence[Row]], respelled: Sequence[str], problems: Problems
) -> None:
    # Two devices of one name have interfaces of equal identities. Only the devices need correcting.
    for name in row.ref.identity:
        for peer in row.peers.get(name, ()):
            if peer in duplicates:
                parent = duplicates[peer][0]
                reason = f"{name} refers to {parent.label}, which cannot be planned"
                problems.skip(row.record, reason, because=parent.record)
                return
    group = duplicates[row.ref]
    others = (other for other in group if other is not row)  # With wrong identifiers, there are thousands.
    found = " and ".join(_describe_spelling(other, respelled) for other in islice(others, MAX_LISTED_ROWS))
    unlisted = len(group) - 1 - MAX_LISTED_ROWS
    if unlisted > 0:
        found += f" and {unlisted} more"
    error = DestinationIdentityCollisionError(
        f"{row.label} has the same identity as another row.",
        checked=f"the identity of {_describe_spelling(row, respelled)}",
        expected="an identity that no other row has",
        found=found,
        next_action="add a distinguishing field to the identifiers, or filter the duplicates out",
    )
    problems.add_error(row.record, error, "same identity")


def _describe_spelling(row: Row, names: Sequence[str]) -> str:
    """Describe a row with some values as the source spells them. Rows may be equal only after normalisation."""
    given = []
    for name in names:
        spelling = row.record.original_values.get(name) or describe_typed_value(row.ref.identity[name])
        given.append(f"{name} given as {spelling}")
    return f"{row.label} [{', '.join(given)}]" if given else row.label


# Drafts


def check_drafts(context: Context, drafts: Sequence[Draft], problems: Problems) -> None:
    """Validate every create and update against the schema, as the writer will before its first write."""
    context.progress("checking operations", 0, len(drafts))
    for draft in drafts:
        reported = draft.row.invalid_fields
        for error in validate_operation(draft.operation, context.schema, planning=True, ignored_fields=reported):
            problems.add_error(draft.record, error)


def check_collisions(
    context: Context, matches: Matches, drafts: Sequence[Draft], removed: Container[str], problems: Problems
) -> CollisionIndex:
    """Skip the creates whose key another object has after the plan, and return the index of all keys.

    A create is an upsert, so it would overwrite that object and report success. ``removed`` nodes free their keys.
    """
    if context.options.continue_on_error:  # Otherwise the skipped rows will be corrected, and then they do collide.
        drafts = [draft for draft in drafts if not problems.is_skipped(draft.record)]
    index = CollisionIndex(context.schema)
    creates: dict[bytes, SourceRecord] = {}  # By kind and identity.
    updates: dict[str, Draft] = {}  # By node id.
    for draft in drafts:
        if draft.node is None:
            index.add_operation(draft.operation)
            creates[identity_bytes(draft.row.kind, draft.operation.identity)] = draft.record
        else:
            updates[draft.node.id] = draft
    for kind in filter(index.can_collide, context.destination.by_id):
        for node in context.destination.get_nodes(kind):
            if node.id not in removed:
                _add_final_state(index, matches, node, updates.get(node.id))
    _report_collisions(index, creates, problems)
    return index


def _report_collisions(index: CollisionIndex, creates: Mapping[bytes, SourceRecord], problems: Problems) -> None:
    for collision in index.find_collisions():
        for kind, identity in collision.objects:
            record = creates.get(identity_bytes(kind, identity))
            if record is None:  # An existing object. Only the create is at fault.
                continue
            # One collision is enough for a row, and ``check_rows`` may have reported it.
            is_reported = any(error.code == collision.code for error in problems.get_errors(record))
            if not is_reported:
                problems.add_error(record, collision, "same key")


def _add_final_state(index: CollisionIndex, matches: Matches, node: Node, update: Draft | None) -> None:
    """Add a node to the index with the values that it has after the plan."""
    attributes = node.values
    peers: dict[str, Mapping[str, Any] | None] = {}
    for name, pointer in node.one.items():
        peer = None if pointer is None else matches.get_final_ref(pointer.id)
        peers[name] = None if peer is None else peer.to_json()
    origin: Origin = "destination" if matches.get_row(node.id) is None else "unchanged"
    if update is not None:
        origin = "update"
        attributes = {**attributes, **(update.operation.payload or {})}
        for reference in update.operation.relationships or ():
            if reference.cardinality == "one":
                peers[reference.field] = reference.value
    ref = matches.get_final_ref(node.id)
    index.add(node.kind, ref.identity if ref else {"destination_id": node.id}, attributes, peers, origin)


# Warnings


def warn_about_lookalikes(index: CollisionIndex, drafts: Sequence[Draft], problems: Problems) -> list[str]:
    """Return warnings about the keys that only look alike, among the objects that exist after the plan."""
    skipped = [draft.row for draft in drafts if draft.node is None and problems.is_skipped(draft.record)]
    return index.find_near_misses(ignored={identity_bytes(row.kind, row.ref.identity) for row in skipped})


def warn_about_unwritable(objects: Iterable[DesiredObject], problems: Problems) -> list[str]:
    """Return a warning for each kind and difference that Infrahub would ignore. It names the first object."""
    groups: dict[tuple[str, str], list[Row]] = defaultdict(list)
    for item in objects:
        for reason in item.unwritable:
            if not problems.is_skipped(item.record):
                groups[item.row.kind, reason].append(item.row)
    warnings = []
    for (_, reason), rows in sorted(groups.items()):
        others = f" and {len(rows) - 1:,} more" if len(rows) > 1 else ""
        warnings.append(f"{rows[0].label}{others} will still differ from the source: {reason}.")
    return warnings


def warn_about_untracked_renames(context: Context, matches: Matches, drafts: Sequence[Draft]) -> list[str]:
    """Return a warning for each kind in which a create looks like the rename of an object that the source dropped."""
    if context.sync.track_renames:
        return []
    dropped = {node for node in matches.unmatched if node.id in context.claims.own}
    warnings = []
    for kind in sorted({node.kind for node in dropped}):
        created = [draft.row for draft in drafts if draft.node is None and draft.row.kind == kind]
        if warning := _find_untracked_rename(created, context.destination.get_nodes(kind), dropped):
            warnings.append(warning)
    return warnings


def _find_untracked_rename(created: Sequence[Row], nodes: Iterable[Node], dropped: Container[Node]) -> str | None:
    """Look for a text, such as a serial number, that only one new row and one dropped node have."""
    if not created:
        return None
    uses = Counter(text for row in created for text in _list_texts(row.record.values, row.ref.identity))
    dropped_by_text = {}
    for node in nodes:
        texts = _list_texts(node.values, node.identity or ())
        uses.update(texts)
        if node in dropped:
            dropped_by_text.update(dict.fromkeys(texts, node))
    for row in created:
        for name, value in _list_texts(row.record.values, row.ref.identity):
            former = dropped_by_text.get((name, value))
            if former is not None and uses[name, value] == 2:  # This row and that node, and nothing else.
                return (
                    f"{row.label} looks like a rename of {former.label}, which has the same {name}, "
                    "but will be created. If it is, rename the object in Infrahub first, and set track_renames: true."
                )
    return None


def _list_texts(values: Mapping[str, Any], identity: Container[str]) -> list[tuple[str, str]]:
    """Return the name and the value of each text attribute outside the identity."""
    return [
        (name, value) for name, value in values.items() if isinstance(value, str) and value and name not in identity
    ]
