"""Renames that follow a row id, and the signs that the id now means another object (ADR 0027).

A source that is rebuilt, or replaced by another system, gives its ids to other rows. Each node would then take another
object's identity. Such renames are held. If a person rejects them, the rows are *rebound*: matched by key instead.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Sequence
from dataclasses import dataclass

from ledger.plan.manifest import Hold
from producers.planner.extract.records import Node, ObjectRef
from producers.planner.model import Context, Matches, Row
from producers.planner.problems import Problems

MIN_MASS_RENAMES = 10
"""The number of renames from which renaming most objects of a kind is doubted, even if all keys are new."""

MAX_REISSUED_IDS = 100
"""The number of ids of a kind that are recorded again under a new address. More keep their old issuer."""


@dataclass(frozen=True, slots=True)
class Rename:
    """A row whose key differs from that of its node.

    Attributes:
        holders: The nodes that have the new key so far.
        taker: The row that takes the old key. If sw1 becomes sw2, it is the row that is now called sw1.
    """

    row: Row
    node: Node
    holders: Sequence[Node]
    taker: Row | None


def _find_former_addresses(context: Context, matches: Matches) -> dict[tuple[str, str], int]:
    """Return the number of ids that this same system issued at each other address, by kind and issuer.

    An address alone does not tell a NetBox that has moved, or the next dated folder, from another system. The rows do:
    in the same system, most ids still have their keys.
    """
    claimed: Counter[tuple[str, str]] = Counter()
    unchanged: Counter[tuple[str, str]] = Counter()  # Those whose row still has both the id and the key.
    for node_id, issuer in context.claims.issuers.items():
        if issuer == context.sync.issuer or node_id in context.claims.dropped:
            continue
        node, row = context.destination.nodes[node_id], matches.get_row(node_id)
        claimed[node.kind, issuer] += 1
        if row is not None and row.ref == node.ref and node_id in context.get_tracked_ids(row.record):
            unchanged[node.kind, issuer] += 1
    return {key: count for key, count in claimed.items() if 2 * unchanged[key] > count}


def choose_issuers(context: Context, matches: Matches) -> dict[str, str]:
    """Return the issuer to record with the ids of each kind.

    It is the present address. A large kind keeps an earlier address of the same system, because a source in dated
    folders would otherwise change every claim in every pass.
    """
    issuers = dict.fromkeys(context.mapping.kinds, context.sync.issuer)
    for (kind, issuer), count in _find_former_addresses(context, matches).items():
        if count > MAX_REISSUED_IDS:
            issuers[kind] = issuer
    return issuers


def hold_doubtful_renames(context: Context, matches: Matches, renames: Sequence[Rename], problems: Problems) -> None:
    """Hold the renames that look like reassigned ids, and the deletes of the nodes whose keys they take."""
    by_id = [rename for rename in renames if rename.node.id in context.get_tracked_ids(rename.row.record)]
    if not by_id:
        return
    former_addresses = _find_former_addresses(context, matches)
    mass_rename = _explain_mass_rename(context, matches, by_id)
    for rename in by_id:
        kind, issuer = rename.node.kind, context.claims.issuers[rename.node.id]
        if issuer != context.sync.issuer and (kind, issuer) not in former_addresses:
            sign = "the row ids were recorded at another address of the source, which may have been another system"
        elif mass_rename:
            sign = mass_rename
        elif _is_in_chain(matches, rename):
            sign = f"keys of {kind} pass from row to row, as they do when a source reassigns its ids"
        else:
            continue
        hold = Hold(cause="reassigned_ids", reason=f"{sign} (reject the renames to match these rows by key)")
        problems.hold(rename.row.record, hold)
        for node in (rename.node, *rename.holders):
            problems.hold_delete(node.id, hold)


def _explain_mass_rename(context: Context, matches: Matches, renames: Sequence[Rename]) -> str | None:
    """Return the sign that the source was rebuilt, if there is one. It casts doubt on the renames of all kinds."""
    tracked = Counter(row.kind for row in matches.rows if context.get_tracked_ids(row.record))
    renamed = Counter(rename.row.kind for rename in renames)
    passed_on = Counter(rename.row.kind for rename in renames if rename.taker or rename.holders)
    for kind, count in sorted(renamed.items()):
        is_many = count >= MIN_MASS_RENAMES or passed_on[kind] > 1
        is_majority = 2 * count > tracked[kind]
        if is_many and is_majority:
            return f"{count:,} of {tracked[kind]:,} objects of {kind} change their key, as in a rebuilt source"
    return None


def _is_in_chain(matches: Matches, rename: Rename) -> bool:
    """Return whether a rename passes keys along, which people rarely do on purpose.

    One handover is ordinary: sw1 takes the key of a dropped object, or a new object takes the key of sw1. A chain is a
    handover between two renamed objects, or both of those at once.
    """
    takes_from_renamed = any(matches.get_row(holder.id) for holder in rename.holders)
    gives_to_renamed = rename.taker is not None and matches.get_node(rename.taker) is not None
    takes_and_gives = bool(rename.holders) and rename.taker is not None
    return takes_from_renamed or gives_to_renamed or takes_and_gives


def find_rebound_nodes(context: Context) -> set[str]:
    """Return the nodes whose rename was rejected as a reassigned row id, and for which that id still stands.

    A new id is recorded with the row's claim, which can take many passes if its write fails or waits for a merge.
    """
    node_ids = set()
    for change in context.ledger.rejected:
        if not change.is_doubted_rename:
            continue
        kind, row_ids = change.operation.kind, change.row_ids.items()
        nodes_of_ids = [context.claims.find_by_row_id(kind, endpoint, row_id) for endpoint, row_id in row_ids]
        if all(change.target in nodes for nodes in nodes_of_ids):  # Also if the request recorded no ids.
            node_ids.add(change.target)
    return node_ids


def find_rebound_rows(context: Context, rows: Sequence[Row]) -> set[Row]:
    """Return the rows whose ids no longer count, because a person has rejected a rename that followed from one.

    Half of a swap cannot be matched by key, so this includes every row whose id or key leads to the same nodes. It also
    includes their children. ``rows`` must have parents before children.
    """
    pending = list(find_rebound_nodes(context))
    if not pending:
        return set()
    nodes_by_row: dict[Row, list[str]] = {}  # The nodes to which a row's id or its key leads.
    rows_by_node: dict[str, list[Row]] = defaultdict(list)
    for row in rows:
        by_key = [node.id for node in context.destination.find(row.ref)]
        nodes_by_row[row] = [*context.get_tracked_ids(row.record), *by_key]
        for node_id in nodes_by_row[row]:
            rows_by_node[node_id].append(row)

    refs: set[ObjectRef] = set()  # The names of the rebound rows.
    while pending:
        node_id = pending.pop()
        for row in rows_by_node.pop(node_id, ()):  # Each node is visited once.
            refs.add(row.ref)
            pending += nodes_by_row[row]
    for row in rows:
        if not refs.isdisjoint(row.parents):
            refs.add(row.ref)
    return {row for row in rows if row.ref in refs}
