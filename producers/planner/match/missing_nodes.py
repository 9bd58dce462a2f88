"""Find the rows that look new, although the ledger knows a node for them.

If the source has claimed device sw1 and the destination lacks that node, its row has no match. There are two causes:

* A person has deleted the node. The plan creates it again, and ``drift`` reports that this undoes an edit.
* The destination is a branch, and the node was created on the default branch after the fork. The row is left out.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from producers.errors import PlanningError
from producers.planner.extract.records import ObjectRef
from producers.planner.model import Context, Draft, Matches, Row
from producers.planner.problems import Problems


def find_recreated_nodes(context: Context, drafts: Sequence[Draft]) -> dict[Draft, str]:
    """Return the creates that bring back a deleted object, each with the id of the deleted node."""
    creates = [draft for draft in drafts if draft.node is None]
    if not creates:
        return {}
    deleted = _NodeIndex(context, context.claims.own.difference(context.destination.nodes, context.sync.default_only))
    recreated = {}
    for draft in creates:
        if node_id := deleted.find(draft.row):
            recreated[draft] = node_id
    return recreated


def block_default_only_rows(context: Context, matches: Matches, problems: Problems) -> None:
    """Leave out the rows whose objects only the default branch has.

    Infrahub refuses to create such an object on a branch if it has a key. Otherwise the merge would duplicate it.
    """
    node_ids = context.sync.default_only
    if not node_ids:
        return
    index = _NodeIndex(context, node_ids)
    names = {name for node_id in node_ids for name in _list_recorded_names(context, node_id)}
    for row in matches.rows:
        if matches.get_node(row) is None and (row.source_ref in names or index.find(row)):
            block_until_rebased(row, problems)


def block_until_rebased(row: Row, problems: Problems) -> None:
    """Leave out a row whose object only the default branch has."""
    error = PlanningError(
        f"{row.label} exists on the default branch, but not on this branch.",
        next_action="rebase the branch in Infrahub or, if the object was deleted on it, sync to a new branch",
    )
    problems.block(row.record, error, "missing from the branch")


class _NodeIndex:
    """Some nodes, by the names and the row ids with which this source has claimed them."""

    def __init__(self, context: Context, node_ids: Iterable[str]) -> None:
        self._by_name: dict[ObjectRef, str] = {}
        self._by_row_id: dict[tuple[str, str, str | None], str] = {}  # By kind, endpoint and row id.
        for node_id in node_ids:
            state, claim = context.claims.get(node_id), context.claims.get_own_claim(node_id)
            if state is None or claim is None or claim.identity is None:
                continue
            self._by_name[ObjectRef.build(state.kind, claim.identity)] = node_id
            for endpoint, row_id in claim.rows.items():
                self._by_row_id[state.kind, endpoint, row_id] = node_id

    def find(self, row: Row) -> str | None:
        """Return the node of a row. Its id comes first, because it survives a rename of the row or of its parent."""
        by_row_id = self._by_row_id.get((row.kind, row.record.entry.endpoint, row.record.row_id))
        return by_row_id or self._by_name.get(row.source_ref)


def _list_recorded_names(context: Context, node_id: str) -> list[ObjectRef]:
    """Return the names that this source would give a node of a mapped kind, going by the claims of all sources."""
    state = context.claims.get(node_id)
    if state is None:
        return []
    identifiers = context.mapping.kinds[state.kind].identifiers
    names = []
    for claim in (*state.claims.values(), *state.dropped_rows.values()):
        values = {**claim.values, **(claim.identity or {})}  # Another source may have other identifiers.
        if all(name in values for name in identifiers):
            names.append(ObjectRef.build(state.kind, {name: values[name] for name in identifiers}))
    return names
