"""Matching: find the node that each row describes.

This takes the rows and gives ``Matches``. A row without a node becomes a create, and a node without a row may become
a delete. The first evidence that leads to a node counts:

1. The row's id.
2. Its current key, which is the values of its identifiers.
3. Its remembered key, under which this source claimed a node that has been renamed since.
4. Another key of the schema, which a create would hit.

Peers are compared by node and not by name, so the children of a renamed object still match.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence, Set
from dataclasses import replace
from typing import Any

from ledger.plan.canonical import canonical_json_text
from ledger.plan.validation.keying import get_candidate_keys, is_usable
from producers.errors import PlanningError
from producers.planner.extract.records import Node, SourceRecord
from producers.planner.model import Context, Matches, Row, encode_node_field, encode_peer_ids
from producers.planner.problems import Problems
from producers.planner.references import SourceRows
from producers.planner.renames import Rename, find_rebound_rows, hold_doubtful_renames
from producers.planner.similar_keys import hold_similar_keys

_Fields = tuple[str, ...]
_NodesByValues = dict[tuple[str, ...], list[Node]]


def match_rows(context: Context, source: SourceRows, problems: Problems) -> Matches:
    """Return the node of each row. Skip the rows that could describe several nodes, and hold doubtful new keys."""
    matcher = _Matcher(context, source, problems)
    matches = matcher.match()
    matcher.skip_undecided_rows()
    renames = matcher.find_renames()
    superseded = _hand_over_keys(context, matches, renames, problems)
    unmatched = _list_unmatched_nodes(context, matches, superseded)

    # If the row still has the key that it claimed, the node was renamed by hand or by another source.
    in_source = [rename for rename in renames if rename.node.id not in context.claims.find_renamed(rename.row.ref)]
    hold_doubtful_renames(context, matches, in_source, problems)
    hold_similar_keys(context, [*matcher.pending, *(rename.row for rename in in_source)], problems)
    _hold_deletes_of_children(unmatched, problems)
    return replace(matches, unmatched=unmatched, superseded=superseded)


def _hand_over_keys(context: Context, matches: Matches, renames: Sequence[Rename], problems: Problems) -> set[str]:
    """Return the nodes that must be deleted, because their rows are gone and renamed objects take their keys.

    Only a row id can show that the row of such a node is gone. If the node may survive, the renamed row is skipped.
    """
    reserved = _find_reserved_nodes(context, matches, problems) if renames else {}

    def is_gone(node: Node) -> bool:
        has_lost_row = node.id in context.claims.issuers and node.id not in reserved
        return has_lost_row and context.records_deletes and not context.claims.is_used_by_others(node.id)

    superseded: set[str] = set()
    for rename in renames:
        holders = [node for node in rename.holders if matches.get_row(node.id) is None]
        if all(map(is_gone, holders)):
            superseded.update(node.id for node in holders)
        else:
            _skip_ambiguous_row(rename.row, [rename.node, *holders], problems)
    return superseded


def _skip_ambiguous_row(row: Row, nodes: Sequence[Node], problems: Problems) -> None:
    error = PlanningError(
        f"{row.label} could be {' or '.join(node.label for node in nodes)}.",
        next_action="rename or delete the wrong object in Infrahub",
    )
    problems.block(row.record, error, "ambiguous row")


def _find_reserved_nodes(context: Context, matches: Matches, problems: Problems) -> dict[str, SourceRecord]:
    """Return the skipped rows by the nodes that their ids stand for. No other row may take those nodes."""
    skipped = [row.record for row in matches.rows if problems.is_skipped(row.record)]
    reserved: dict[str, SourceRecord] = {}
    for record in (*matches.unidentified, *skipped):
        reserved.update(dict.fromkeys(context.get_tracked_ids(record), record))
    return reserved


def _list_unmatched_nodes(context: Context, matches: Matches, superseded: Set[str]) -> list[Node]:
    def loses_name(node_id: str) -> bool:
        node = context.destination.nodes.get(node_id)
        if node is None:
            return False
        if row := matches.get_row(node_id):
            return row.ref != node.ref
        return node_id in superseded or any(map(loses_name, _list_parent_ids(node)))

    unmatched = []
    for kind in context.mapping.kinds:
        for node in context.destination.get_nodes(kind):
            # An invalid row with the node's name still means that the object should exist. That does not hold if the
            # name passes to another object, as sw1/eth0 does when another device becomes sw1.
            if matches.get_row(node.id) is None and (node.ref not in matches.refs or loses_name(node.id)):
                unmatched.append(node)
    return unmatched


def _hold_deletes_of_children(unmatched: Sequence[Node], problems: Problems) -> None:
    """Hold the delete of each node whose parent is in doubt. Its row may be there after all, under another parent."""
    if not problems.delete_holds:
        return
    for node in sorted(unmatched, key=lambda node: len(node.ref.text) if node.ref else 0):  # Parents first.
        for parent_id in _list_parent_ids(node):
            if hold := problems.delete_holds.get(parent_id):
                problems.hold_delete(node.id, hold)


def _list_parent_ids(node: Node) -> list[str]:
    """Return the peers in a node's identity."""
    return [pointer.id for name in node.identity or () for pointer in node.get_pointers(name)]


class _Matcher:
    """Applies each kind of evidence to the rows and nodes that are still unmatched.

    Attributes:
        pending: The rows that have a valid identity and no node, parents first.
    """

    def __init__(self, context: Context, source: SourceRows, problems: Problems) -> None:
        self._context = context
        self._problems = problems
        self._matches = Matches(
            destination=context.destination,
            rows=source.rows,
            refs={row.ref for row in source.rows},
            unidentified=source.unidentified,
            referenced=source.referenced,
        )
        self._indexes: dict[tuple[str, _Fields], _NodesByValues] = {}  # By kind and fields, built on first use.
        # An identity contains those of its peers, so sorting by length matches a parent before its children.
        valid_rows = [row for row in source.rows if row.has_valid_identity]
        self.pending = sorted(valid_rows, key=lambda row: len(row.ref.text))
        self._rebound = find_rebound_rows(context, self.pending)
        self._reserved = _find_reserved_nodes(context, self._matches, problems)

    def match(self) -> Matches:
        """Apply the evidence in its order."""
        self._match_one_to_one(self._find_by_row_id)
        self._match_by_identifiers()
        # Each match can complete the identifiers of its children, or leave another row only one candidate.
        finders = (self._find_by_row_id, self._find_by_claimed_identity, self._find_by_schema_key)
        while any(self._match_one_to_one(find) for find in finders):
            self._match_by_identifiers()
        return self._matches

    def _match_by_identifiers(self) -> None:
        """Match each row to the only node that has its identifiers. A match counts at once for the following rows."""
        for row in self.pending:
            nodes = self._find_by_identifiers(row)
            if len(nodes) == 1 and self._is_available(row, nodes[0].id) and self._matches.get_node(row) is None:
                self._matches.add(row, nodes[0])
        self._drop_matched_rows()

    def _match_one_to_one(self, find: Callable[[Row], Sequence[Node]]) -> bool:
        """Match each row that finds one node which no other row finds, and return whether there were any."""
        candidates: dict[Node, list[Row]] = defaultdict(list)
        for row in self.pending:
            nodes = find(row)
            if len(nodes) == 1:
                candidates[nodes[0]].append(row)
        has_matched = False
        for node, rows in candidates.items():
            if len(rows) == 1 and self._matches.get_node(rows[0]) is None:
                self._matches.add(rows[0], node)
                has_matched = True
        self._drop_matched_rows()
        return has_matched

    def _drop_matched_rows(self) -> None:
        self.pending = [row for row in self.pending if self._matches.get_node(row) is None]

    # Evidence

    def _find_by_row_id(self, row: Row) -> list[Node]:
        """Find the node of a row that was renamed in the source."""
        if row in self._rebound:
            return []
        return self._get_available(row, self._context.get_tracked_ids(row.record))

    def _find_by_claimed_identity(self, row: Row) -> list[Node]:
        """Find a node that was renamed by hand or by another source, and that must not be created again."""
        nodes = self._get_available(row, self._context.claims.find_renamed(row.ref))
        return [node for node in nodes if self._has_claimed_parents(row, node)]

    def _has_claimed_parents(self, row: Row, node: Node) -> bool:
        """Return whether a node was claimed under the row's parents, and not under earlier holders of their names."""
        claim = self._context.claims.get_own_claim(node.id)
        links = claim.links if claim else {}
        parent_fields = links.keys() & row.ref.identity.keys()
        return all(links[name] in self._matches.get_ids(row.peers.get(name, ())) for name in parent_fields)

    def _find_by_identifiers(self, row: Row) -> Sequence[Node]:
        return self._find_by_fields(row, self._context.mapping.kinds[row.kind].identifiers)

    def _find_by_schema_key(self, row: Row) -> list[Node]:
        """Find the node that a create of the row would hit, such as a device that has moved to another site."""
        nodes: set[Node] = set()
        for key in get_candidate_keys(self._context.schema.kinds[row.kind]):
            fields = tuple(path.field for path in key)
            has_whole_key = all(row.record.values.get(name) is not None or row.peers.get(name) for name in fields)
            if has_whole_key:
                nodes.update(self._find_by_fields(row, fields))
        if len(nodes) != 1:
            return []
        # A node that the source still refers to by its old identity is another object.
        return self._get_available(row, (node.id for node in nodes if node.id not in self._matches.referenced))

    def _get_available(self, row: Row, node_ids: Iterable[str]) -> list[Node]:
        return [self._context.destination.nodes[node_id] for node_id in node_ids if self._is_available(row, node_id)]

    def _is_available(self, row: Row, node_id: str) -> bool:
        if self._matches.get_row(node_id) is not None:
            return False
        if node_id not in self._reserved or row in self._rebound:
            return True
        return node_id in self._context.get_tracked_ids(row.record)

    def _find_by_fields(self, row: Row, fields: _Fields) -> Sequence[Node]:
        """Return the nodes that have the row's values in some fields, whether they are matched or not."""
        index = self._indexes.get((row.kind, fields))
        if index is None:
            index = self._indexes[row.kind, fields] = self._build_index(row.kind, fields)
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

    # Questions about the result

    def find_renames(self) -> list[Rename]:
        """Return the rows whose own key changes. The children of a renamed object are not among them."""
        renamed = {}
        for row in self._matches.rows:
            node = self._matches.get_node(row)
            if node is None or node.ref == row.ref or self._problems.is_skipped(row.record):
                continue
            # A child's name changes with its parent's, but its identifiers still find it, as they compare peers by id.
            if node not in self._find_by_identifiers(row):
                renamed[row] = node
        takers = self._find_key_takers({row.kind for row in renamed})
        return [Rename(row, node, self._find_by_identifiers(row), takers.get(node.id)) for row, node in renamed.items()]

    def _find_key_takers(self, kinds: set[str]) -> dict[str, Row]:
        """Return, by node id, the row whose identifiers are those that the node has now."""
        takers = {}
        for row in self._matches.rows:
            if row.kind in kinds and row.has_valid_identity:
                takers.update({node.id: row for node in self._find_by_identifiers(row)})
        return takers

    def skip_undecided_rows(self) -> None:
        """Skip the rows without a node whose create would duplicate an object, or overwrite one."""
        for row in self.pending:
            if self._problems.is_skipped(row.record):
                continue
            if remembered := self._find_by_row_id(row) or self._find_by_claimed_identity(row):
                _skip_ambiguous_row(row, remembered, self._problems)
            for node in self._find_by_identifiers(row):
                if owner := self._reserved.get(node.id):
                    reason = f"its key still belongs to {owner.label}, which is left out"
                    self._problems.skip(row.record, reason, because=owner)


def find_skipped_nodes(context: Context, matches: Matches, problems: Problems) -> set[str]:
    """Return the nodes that skipped rows may describe. They are neither released nor deleted.

    A bad row is no evidence that its object is gone. If it has no match, it may describe any unmatched node that has
    its row id, or whose claimed identity agrees with the parts of the row's identity that are valid.
    """
    reserved = _find_reserved_nodes(context, matches, problems)
    node_ids = {node_id for node_id in reserved if matches.get_row(node_id) is None}
    partial_identities = _PartialIdentities(context)
    for record in matches.unidentified:
        partial_identities.add(record, record.values, record.invalid_fields)
    for row in matches.rows:
        if not problems.is_skipped(row.record):
            continue
        if node := matches.get_node(row):
            node_ids.add(node.id)
        else:
            partial_identities.add(row.record, row.ref.identity, row.invalid_fields)

    for node_id in context.claims.own:
        if matches.get_row(node_id) is None and partial_identities.fits_claim(node_id):
            node_ids.add(node_id)
    return node_ids


class _PartialIdentities:
    """The valid parts of the identities of some records.

    An interface ``eth0`` whose device cannot be resolved fits every claimed interface that is named ``eth0``.
    """

    def __init__(self, context: Context) -> None:
        self._context = context
        # By kind and by the identifiers that are valid: the encoded values of those identifiers.
        self._texts: dict[str, dict[_Fields, set[str]]] = {}

    def add(self, record: SourceRecord, values: Mapping[str, Any], invalid_fields: frozenset[str]) -> None:
        """Add a record. If no part of its identity is valid, it fits every node of its kind."""
        identifiers = self._context.mapping.kinds[record.kind].identifiers
        fields = tuple(name for name in identifiers if name not in invalid_fields and is_usable(values.get(name)))
        by_fields = self._texts.setdefault(record.kind, {})
        by_fields.setdefault(fields, set()).add(self._encode(values, fields))

    def fits_claim(self, node_id: str) -> bool:
        """Return whether any of them agrees with the identity under which this source has claimed a node."""
        node = self._context.destination.nodes.get(node_id)
        if node is None or node.kind not in self._texts:
            return False
        claim = self._context.claims.get_own_claim(node_id)
        if claim is None or claim.identity is None:
            return False
        return any(self._encode(claim.identity, fields) in texts for fields, texts in self._texts[node.kind].items())

    @staticmethod
    def _encode(values: Mapping[str, Any], fields: _Fields) -> str:
        return canonical_json_text([values.get(name) for name in fields])
