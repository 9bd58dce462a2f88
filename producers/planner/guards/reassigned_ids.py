"""Hold the renames that may follow from reassigned row ids (ADR 0027).

A source that is rebuilt, or replaced by another system, gives its ids to other rows. Each node would then take another
object's identity. If a person rejects these renames, ``match.row_ids`` has the rows matched by key instead.

Suppose that row 17 was matched with the wrong object. A person would normally correct the match by rejecting the
rename. However, such a rename is often impossible, so the row is skipped and there is no rename to reject.
:func:`claim_doubted_keys` therefore plans a substitute change, which only records the row's key and id in the ledger.
The person can approve or reject the substitute.
"""

from collections import Counter
from collections.abc import Container, Iterator, Mapping, Sequence

from ledger.plan.claims import Claim, ClaimChange
from ledger.plan.holds import Hold
from ledger.plan.ids import NodeId, get_node_target
from producers.planner.extract.records import ObjectRef, SourceRecord
from producers.planner.flags import Flag, PlannedSubject
from producers.planner.guards.children import flag_deletes_with_children
from producers.planner.guards.serial_doubts import suggests_other_hardware
from producers.planner.guards.stages import PairedRows
from producers.planner.match.absent_row_ids import find_missed_nodes
from producers.planner.match.derived_names import DerivedNames
from producers.planner.match.renames import Rename, has_doubted_id
from producers.planner.match.row_ids import IssuedIds, choose_issuers, find_former_addresses, restate_claim
from producers.planner.model import Dependency, Draft, Matches, PlanningContext, Row
from producers.planner.problems import Problems

MIN_MASS_RENAMES = 10
"""The minimum number of renames at which renaming most objects of a kind is held, even if all keys are new."""

_DOUBT_ADVICE = (
    "The sync recognises objects by their ids in the source, but the source might have reused those ids. "
    "Approve only if the objects were really renamed"
)


def hold_reassigned_ids(rows: PairedRows) -> list[Flag[PlannedSubject]]:
    """Hold the renames that look accidental, and the deletes that follow from them."""
    renames = [rename for rename in rows.renames if _is_renamed_by_id(rows, rename)]
    if not renames:
        return []
    flags: list[Flag[PlannedSubject]] = []
    deletes: dict[str, Hold] = {}  # Those of the renamed nodes, and of the nodes whose keys they take.
    for rename, sign in _iter_signs(rows, renames):
        hold = Hold(cause="reassigned_ids", reason=f"{sign}. {_DOUBT_ADVICE}")
        flags.append(Flag(rename.row.record, hold))
        for node in (rename.node, *rename.holders):
            deletes.setdefault(node.id, hold)
    return flags + flag_deletes_with_children(rows.matches, deletes)


def _is_renamed_by_id(rows: PairedRows, rename: Rename) -> bool:
    """Return whether a key has changed in the source, and a row id ties the row to its node."""
    node_id = rename.node.id
    # If a row still has the key that it claimed, it merely undoes a rename by hand or by another source.
    if node_id in rows.context.claims.find_renamed(rename.row.ref):
        return False
    return node_id in rows.unrecorded or node_id in rows.context.get_tracked_nodes(rename.row.record)


def _iter_signs(rows: PairedRows, renames: Sequence[Rename]) -> Iterator[tuple[Rename, str]]:
    """Yield each rename that looks accidental, with a clause that says why."""
    context, matches, unrecorded = rows.context, rows.matches, rows.unrecorded
    former_addresses = find_former_addresses(context, matches)
    missed = find_missed_nodes(context)
    mass_rename = _explain_mass_rename(context, matches, renames, missed)
    waiting = context.ledger.decisions.list_waiting_items()
    undecided = {held.target for held in waiting if held.is_doubted_rename}
    for rename in renames:
        kind, issuer = rename.node.kind, context.claims.issuers.get(rename.node.id, "")
        if any(node.id in unrecorded for node in (rename.node, *rename.holders)):
            sign = f"some {kind} objects would be renamed again, although their earlier renames were rejected"
        elif issuer != context.sync.issuer and IssuedIds(kind, issuer) not in former_addresses:
            sign = "the source's address or id_column has changed"
        elif mass_rename:
            sign = mass_rename
        elif _is_in_chain(matches, rename):
            sign = f"some {kind} objects would take each other's names"
        elif rename.node.id in missed and _has_new_key(context, rename):
            sign = "the id of a row that had disappeared is back in the source, with a different name"
        elif suggests_other_hardware(context, rename.row, rename.node, rename.holders):
            sign = f"some {kind} objects would get both another name and another serial number"
        elif rename.node.id in undecided:
            sign = f"an earlier sync already doubted the renames of these {kind} objects"
        else:
            continue
        yield rename, sign


def _has_new_key(context: PlanningContext, rename: Rename) -> bool:
    """Return False if a row is back with the key that it was dropped with, and only its node was renamed since."""
    state = context.claims.get(rename.node.id)
    dropped = state.dropped_rows.get(context.source) if state else None
    return dropped is None or dropped.identity != rename.row.source_ref.identity


def _explain_mass_rename(
    context: PlanningContext, matches: Matches, renames: Sequence[Rename], missed: Container[str]
) -> str | None:
    """Return the evidence that the source was rebuilt, if any. Such evidence holds the renames of all kinds."""
    tracked = Counter(row.kind for row in matches.rows if context.get_tracked_nodes(row.record))
    # Retiring a switch can rename most cables. Rejecting that change must not mark the cables' ids as wrong.
    dropped = list(matches.unmatched)
    for node_id in matches.rows_by_node:
        node = context.destination.nodes[node_id]
        if node_id in missed and node.ref not in matches.refs:  # A new switch may have its id.
            dropped.append(node)
    names = DerivedNames(dropped)
    renamed: Counter[str] = Counter()
    for rename in renames:
        is_derived = any(names.find_followed(rename.row, rename.node, name) for name in rename.row.ref.identity)
        if not is_derived or rename.taker or rename.holders:
            renamed[rename.row.kind] += 1
    passed_on = Counter(rename.row.kind for rename in renames if rename.taker or rename.holders)
    for kind, count in sorted(renamed.items()):
        is_many = count >= MIN_MASS_RENAMES or passed_on[kind] > 1
        is_majority = 2 * count > tracked[kind]
        if is_many and is_majority:
            share = f"{count:,} of {tracked[kind]:,} {kind} objects"
            return f"{share} would be renamed at once"
    return None


def _is_in_chain(matches: Matches, rename: Rename) -> bool:
    """Return whether a rename passes keys along, which people rarely do on purpose.

    A single handover is normal: sw1 takes the key of a dropped object, or a new object takes the key of sw1. It is a
    chain if both happen at once, or if a key passes between two renamed objects.
    """
    takes_from_renamed = any(matches.get_row(holder.id) for holder in rename.holders)
    gives_to_renamed = rename.taker is not None and matches.get_node(rename.taker) is not None
    takes_and_gives = bool(rename.holders) and rename.taker is not None
    return takes_from_renamed or gives_to_renamed or takes_and_gives


# What follows from a doubted row id


def _find_doubted_records(matches: Matches) -> set[SourceRecord]:
    return {record for record in matches.flags.by_row if has_doubted_id(matches, record)}


def claim_doubted_keys(
    context: PlanningContext, matches: Matches, changes: Sequence[ClaimChange], problems: Problems
) -> list[ClaimChange]:
    """Return the claim changes of a sync, plus a claim change for each held rename whose row is skipped.

    The added change updates only the claim's key and row id, and is held like the rename. Once the change is approved,
    the rename is no longer held, and is written as soon as possible.
    """
    skipped = {record for record in _find_doubted_records(matches) if problems.is_skipped(record)}
    if not skipped:
        return list(changes)
    issuers = choose_issuers(context, matches)
    changes_by_node: dict[str, ClaimChange] = {change.node: change for change in changes}
    for node_id, row in matches.rows_by_node.items():
        if row.record not in skipped or row.record.row_id is None:
            continue
        change = changes_by_node.get(node_id) or restate_claim(context, context.destination.nodes[node_id])
        renamed = {
            "identity": row.source_ref.identity,
            "rows": {row.record.entry.row_set: row.record.row_id},
            "issuer": issuers[row.kind],
        }
        claim = (change.claim or Claim()).model_copy(update=renamed)
        changes_by_node[node_id] = change.model_copy(update={"claim": claim})
    return list(changes_by_node.values())


def list_doubted_ancestor_dependencies(matches: Matches, drafts: Sequence[Draft]) -> list[Dependency]:
    """Return the dependencies of each row's change on the changes to its ancestors with suspicious row ids.

    If a device has been matched wrongly, so have its interfaces. Usually they wait for its new name anyway, but the
    plan has no rename if another source owns that name.

    The guessed rename of a cable also depends on the changes to its switches, because the guess is based on their
    ports.
    """
    doubted = _find_doubted_records(matches)
    if not doubted:
        return []
    targets = {row.record: get_node_target(NodeId(node_id)) for node_id, row in matches.rows_by_node.items()}
    targets.update({draft.record: draft.operation.target for draft in drafts})
    rows = {row.ref: row for row in matches.rows if row.record in targets}
    dependencies = []
    for row in rows.values():
        pending = list(row.parents)
        if matches.is_guess(row.record):
            pending += _list_parents_of_peers(row, rows)
        while pending:
            if ancestor := rows.get(pending.pop()):
                pending += ancestor.parents
                if ancestor.record in doubted:
                    dependencies.append(Dependency(targets[row.record], targets[ancestor.record]))
    return dependencies


def _list_parents_of_peers(row: Row, rows: Mapping[ObjectRef, Row]) -> list[ObjectRef]:
    parents: list[ObjectRef] = []
    for peers in row.peers.values():
        for peer in peers:
            if peer in rows:
                parents += rows[peer].parents
    return parents
