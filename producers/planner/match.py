"""Matching: find the node that each row describes.

This takes the rows and gives ``Matches``. A row without a node becomes a create, and a node without a row may become
a delete. The first evidence that leads to a node counts:

1. The row's id.
2. Its current key, which is the values of its identifiers.
3. Its remembered key, under which this source claimed a node that has been renamed since.
4. Another key of the schema, which a create would hit.

Peers are compared by node and not by name, so the children of a renamed object still match.

A node is *reserved* if the id of a skipped row stands for it, so that no other row takes it in the meantime. A row is
*rebound* if a person has rejected a rename that followed from row ids. It is then matched as if there were no ids.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence, Set
from dataclasses import replace

from ledger.plan.canonical import canonical_json_text
from ledger.plan.keys import get_candidate_keys
from producers.errors import PlanningError
from producers.planner.extract.records import Node, SourceRecord
from producers.planner.guards import hold_similar_keys
from producers.planner.model import Context, Matches, Row, encode_node_field, encode_peer_ids
from producers.planner.problems import Problems
from producers.planner.references import SourceRows
from producers.planner.renames import Rename, find_rebound_rows, hold_doubtful_renames
from producers.planner.skipped import find_reserved_nodes

_Fields = tuple[str, ...]
_NodesByValues = dict[tuple[str, ...], list[Node]]


def match_rows(context: Context, source: SourceRows, problems: Problems) -> Matches:
    """Return the node of each row. Skip the rows that could describe several nodes, and hold doubtful new keys."""
    matches = Matches(
        destination=context.destination,
        rows=source.rows,
        refs={row.ref for row in source.rows},
        unidentified=source.unidentified,
        referenced=source.referenced,
    )
    index = _FieldIndex(context, matches)  # It sees each match as soon as the matcher adds it.
    new_rows = _Matcher(context, matches, index, problems).add_matches()

    renames = _find_renames(matches, index, problems)
    displaced = _hand_over_keys(context, matches, renames, problems)
    unmatched = _list_unmatched_nodes(context, matches, displaced)
    matches = replace(matches, unmatched=unmatched, displaced=displaced)
    _hold_doubtful_keys(context, matches, new_rows, renames, problems)
    return matches


# Which row describes which node


class _FieldIndex:
    """Finds the nodes, matched or not, that have a row's values in some fields.

    A row's peers stand for the nodes that they match so far, so a child is found only after its parent is matched.
    """

    def __init__(self, context: Context, matches: Matches) -> None:
        self._context = context
        self._matches = matches
        self._indexes: dict[tuple[str, _Fields], _NodesByValues] = {}  # By kind and fields, built on first use.

    def find_by_identifiers(self, row: Row) -> Sequence[Node]:
        """Return the nodes that have the row's current key."""
        return self.find(row, self._context.mapping.kinds[row.kind].identifiers)

    def find(self, row: Row, fields: _Fields) -> Sequence[Node]:
        """Return the nodes that have the row's values in all ``fields``."""
        if (row.kind, fields) not in self._indexes:
            self._indexes[row.kind, fields] = self._build_index(row.kind, fields)
        index = self._indexes[row.kind, fields]
        if not index:  # As in a first sync.
            return ()
        return index.get(tuple(self._encode_row_field(row, name) for name in fields), ())

    def _build_index(self, kind: str, fields: _Fields) -> _NodesByValues:
        index: _NodesByValues = defaultdict(list)
        for node in self._context.destination.get_nodes(kind):
            if self._context.is_in_scope(node):
                index[tuple(encode_node_field(node, name) for name in fields)].append(node)
        return index

    def _encode_row_field(self, row: Row, name: str) -> str:
        if name in row.record.values:
            return canonical_json_text(row.record.values[name])
        return encode_peer_ids(self._matches.get_ids(row.peers.get(name, ())))


class _Matcher:
    """Applies each kind of evidence to the rows and nodes that are still unmatched.

    A match belongs to an identity (``row.ref``), so matching one row also gives a node to its pending namesakes.
    """

    def __init__(self, context: Context, matches: Matches, index: _FieldIndex, problems: Problems) -> None:
        self._context = context
        self._matches = matches
        self._index = index
        self._problems = problems
        # The rows without a node, parents first: an identity contains those of its parents, so its text is longer.
        valid_rows = [row for row in matches.rows if row.has_valid_identity]
        self._pending = sorted(valid_rows, key=lambda row: len(row.ref.text))
        self._rebound = find_rebound_rows(context, self._pending)
        self._reserved = find_reserved_nodes(context, matches, problems)

    def add_matches(self) -> list[Row]:
        """Fill ``matches``, and return the valid rows that have no node. Skip those that must not be created."""
        self._match_one_to_one(self._find_by_row_id)
        self._match_by_identifiers()
        # Each match can complete the identifiers of its children, or leave another row only one candidate.
        # ``any`` stops at the first finder that makes a match, so that stronger evidence is always tried again first.
        # A row id can succeed late, once other matches have taken all but one of its nodes, or of its node's rows.
        # The current key is not a finder, because it is greedy: the first row that fits takes the node, and one pass
        # can thus match both parents and children. A finder gives a node to nobody if several rows find only that one.
        finders = (self._find_by_row_id, self._find_by_remembered_key, self._find_by_schema_key)
        while any(self._match_one_to_one(find) for find in finders):
            self._match_by_identifiers()
        for row in self._pending:
            if not self._problems.is_skipped(row.record):
                self._check_new_row(row)
        return self._pending

    def _check_new_row(self, row: Row) -> None:
        """Skip a row without a node if its create would duplicate an object, or overwrite one."""
        # If evidence still leads to a free node, it was ambiguous: it fits several nodes, or several rows.
        candidates = self._find_by_row_id(row) or self._find_by_remembered_key(row)
        if candidates:
            _block_ambiguous_row(row, candidates, self._problems)
        for node in self._index.find_by_identifiers(row):
            if reserved_for := self._reserved.get(node.id):
                _skip_row_behind(row, reserved_for, self._problems)

    def _match_by_identifiers(self) -> None:
        """Match each row to the only node that has its identifiers. A match counts at once for the following rows."""
        for row in self._pending:
            if self._matches.get_node(row) is not None:  # An earlier row has the same identity.
                continue
            nodes = self._index.find_by_identifiers(row)
            if len(nodes) == 1 and self._is_available(row, nodes[0].id):
                self._matches.add(row, nodes[0])
        self._drop_matched_rows()

    def _match_one_to_one(self, find: Callable[[Row], Sequence[Node]]) -> bool:
        """Match each row that finds one node which no other row finds, and return whether there were any."""
        candidates: dict[Node, list[Row]] = defaultdict(list)
        for row in self._pending:
            nodes = find(row)
            if len(nodes) == 1:
                candidates[nodes[0]].append(row)
        has_matched = False
        for node, rows in candidates.items():
            has_node = self._matches.get_node(rows[0]) is not None  # From an earlier row with the same identity.
            if len(rows) == 1 and not has_node:
                self._matches.add(rows[0], node)
                has_matched = True
        self._drop_matched_rows()
        return has_matched

    def _drop_matched_rows(self) -> None:
        self._pending = [row for row in self._pending if self._matches.get_node(row) is None]

    # Evidence

    def _find_by_row_id(self, row: Row) -> list[Node]:
        """Find the node of a row that was renamed in the source."""
        if row in self._rebound:
            return []
        return self._get_available(row, self._context.get_tracked_ids(row.record))

    def _find_by_remembered_key(self, row: Row) -> list[Node]:
        """Find a node that was renamed by hand or by another source, and that must not be created again."""
        nodes = self._get_available(row, self._context.claims.find_renamed(row.ref))
        return [node for node in nodes if self._has_claimed_parents(row, node)]

    def _has_claimed_parents(self, row: Row, node: Node) -> bool:
        """Return whether a node was claimed under the row's parents, and not under earlier holders of their names."""
        claim = self._context.claims.get_own_claim(node.id)
        links = claim.links if claim else {}
        parent_fields = links.keys() & row.ref.identity.keys()
        return all(links[name] in self._matches.get_ids(row.peers.get(name, ())) for name in parent_fields)

    def _find_by_schema_key(self, row: Row) -> list[Node]:
        """Find the node that a create of the row would hit, such as a device that has moved to another site."""
        nodes: set[Node] = set()
        for key in get_candidate_keys(self._context.schema.kinds[row.kind]):
            fields = tuple(path.field for path in key)
            has_whole_key = all(row.record.values.get(name) is not None or row.peers.get(name) for name in fields)
            if has_whole_key:
                nodes.update(self._index.find(row, fields))
        if len(nodes) != 1:
            return []
        (node,) = nodes
        if node.id in self._matches.referenced:  # The source still uses its old identity, so it is another object.
            return []
        return self._get_available(row, [node.id])

    def _get_available(self, row: Row, node_ids: Iterable[str]) -> list[Node]:
        return [self._context.destination.nodes[node_id] for node_id in node_ids if self._is_available(row, node_id)]

    def _is_available(self, row: Row, node_id: str) -> bool:
        """Return whether a node has no row yet, and is not reserved for another row."""
        if self._matches.get_row(node_id) is not None:
            return False
        if node_id not in self._reserved:
            return True
        if row in self._rebound:  # A reservation rests on a row id, and ids do not count for this row.
            return True
        return node_id in self._context.get_tracked_ids(row.record)  # The node is reserved for this row's own id.


def _block_ambiguous_row(row: Row, nodes: Sequence[Node], problems: Problems) -> None:
    error = PlanningError(
        f"{row.label} could be {' or '.join(node.label for node in nodes)}.",
        next_action="rename or delete the wrong object in Infrahub",
    )
    problems.block(row.record, error, "ambiguous row")


# Keys that change


def _find_renames(matches: Matches, index: _FieldIndex, problems: Problems) -> list[Rename]:
    """Return the rows whose own key changes. The children of a renamed object are not among them."""
    renamed: dict[Row, Node] = {}
    for row in matches.rows:
        node = matches.get_node(row)
        if node is None or node.ref == row.ref or problems.is_skipped(row.record):
            continue
        # A child's name changes with its parent's, but its identifiers still find it, as they compare peers by id.
        if node not in index.find_by_identifiers(row):
            renamed[row] = node

    kinds = {row.kind for row in renamed}
    takers: dict[str, Row] = {}  # By node id: the row that asks for the key which the node has now.
    for row in matches.rows:
        if row.kind in kinds and row.has_valid_identity:
            takers.update({node.id: row for node in index.find_by_identifiers(row)})
    return [Rename(row, node, index.find_by_identifiers(row), takers.get(node.id)) for row, node in renamed.items()]


def _hand_over_keys(context: Context, matches: Matches, renames: Sequence[Rename], problems: Problems) -> set[str]:
    """Return the displaced nodes: their rows are gone, and renamed objects take their keys.

    Only a row id can show that the row of such a node is gone. If the node may survive, the renamed row is skipped.
    For example, a is renamed to b while a node b without a row still exists. That node is a *holder* of the key. It is
    *displaced* if its row is gone and nothing else needs it, and otherwise a *survivor*.
    """
    if not renames:
        return set()
    reserved = find_reserved_nodes(context, matches, problems)

    def is_gone(node: Node) -> bool:
        had_row_id = node.id in context.claims.issuers
        may_be_needed = node.id in reserved or context.claims.is_used_by_others(node.id)
        return had_row_id and context.records_deletes and not may_be_needed

    displaced: set[str] = set()
    for rename in renames:
        # A holder that has a row is renamed too, and so gives up the key by itself.
        holders = [node for node in rename.holders if matches.get_row(node.id) is None]
        survivor = next((node for node in holders if not is_gone(node)), None)
        if survivor is None:
            displaced.update(node.id for node in holders)
        elif reserved_for := reserved.get(survivor.id):
            _skip_row_behind(rename.row, reserved_for, problems)
        elif sources := context.claims.list_other_users(survivor.id):
            _block_rename(rename, survivor, sources, problems)
        else:
            _block_ambiguous_row(rename.row, [rename.node, *holders], problems)
    return displaced


def _skip_row_behind(row: Row, skipped: SourceRecord, problems: Problems) -> None:
    problems.skip(row.record, f"its key still belongs to {skipped.label}, which is left out", because=skipped)


def _block_rename(rename: Rename, holder: Node, sources: Sequence[str], problems: Problems) -> None:
    # Deleting the holder in Infrahub is no remedy, because those sources would create it again.
    names = " and ".join(sources)
    error = PlanningError(
        f"{rename.node.label} cannot take the key of {holder.label}, which is used by {names}.",
        next_action=f"rename or remove that object in {names}, and sync that first",
    )
    problems.block(rename.row.record, error, f"key used by {names}")


def _loses_name(node_id: str, matches: Matches, displaced: Set[str]) -> bool:
    """Return whether a node is renamed or displaced or, if it has no row, whether one of its ancestors is."""
    node = matches.destination.nodes.get(node_id)
    if node is None:
        return False
    if row := matches.get_row(node_id):
        return row.ref != node.ref
    return node_id in displaced or any(_loses_name(parent, matches, displaced) for parent in node.parent_ids)


def _list_unmatched_nodes(context: Context, matches: Matches, displaced: Set[str]) -> list[Node]:
    unmatched = []
    for kind in context.mapping.kinds:
        for node in context.destination.get_nodes(kind):
            if matches.get_row(node.id) is not None:
                continue
            # An invalid row with the node's name still means that the object should exist. That does not hold if the
            # name passes to another object, as sw1/eth0 does when another device becomes sw1.
            if node.ref not in matches.refs or _loses_name(node.id, matches, displaced):
                unmatched.append(node)
    return unmatched


def _hold_doubtful_keys(
    context: Context, matches: Matches, new_rows: Sequence[Row], renames: Sequence[Rename], problems: Problems
) -> None:
    """Hold the renames and creates that look accidental, and the deletes that would follow from them."""
    # Only a key that has changed in the source is in doubt. If a row still has the key that it claimed, it merely
    # undoes a rename by hand or by another source.
    in_source = [rename for rename in renames if rename.node.id not in context.claims.find_renamed(rename.row.ref)]
    hold_doubtful_renames(context, matches, in_source, problems)
    hold_similar_keys(context, [*new_rows, *(rename.row for rename in in_source)], problems)
    _hold_deletes_of_children(matches, problems)


def _hold_deletes_of_children(matches: Matches, problems: Problems) -> None:
    """Extend the hold on the delete of a node to its descendants that have no row.

    If a device has been matched wrongly, its interfaces only seem to be dropped: their rows are under another device.
    """
    if not problems.delete_holds:
        return
    parents_first = sorted(matches.unmatched, key=lambda node: len(node.ref.text) if node.ref else 0)
    for node in parents_first:
        for parent_id in node.parent_ids:
            if hold := problems.delete_holds.get(parent_id):
                problems.hold_delete(node.id, hold)
