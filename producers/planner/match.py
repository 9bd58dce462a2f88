"""Matching: find the node that each row describes.

This takes the rows and gives ``Matches``. A row without a node becomes a create, and a node without a row may become
a delete. :meth:`_Matcher.match` has the order in which the kinds of evidence count.

Peers are compared by node and not by name, so the children of a renamed object still match.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Any

from ledger.plan.canonical import canonical_json_text
from ledger.plan.validation.keying import get_candidate_keys, is_usable
from producers.errors import PlanningError
from producers.planner.extract.records import Node, SourceRecord
from producers.planner.guards import Rename, require_stable_row_ids
from producers.planner.model import Context, Matches, Row, encode_node_field, encode_peer_ids
from producers.planner.problems import Problems
from producers.planner.references import SourceRows

_Fields = tuple[str, ...]
_NodesByValues = dict[tuple[str, ...], list[Node]]


def match_rows(context: Context, source: SourceRows, problems: Problems) -> Matches:
    """Return the node of each row, and skip the rows that could describe several nodes.

    Raises:
        PlanRefusedError: The source seems to have given its row ids to other rows.
    """
    matcher = _Matcher(context, source)
    matches = matcher.match()

    renames = matcher.find_renames(problems)
    if not context.options.confirm_renames:
        require_stable_row_ids(context, matches, renames)

    for row, nodes in matcher.find_ambiguous_rows(renames, problems):
        error = PlanningError(
            f"{row.label} could be {' or '.join(node.label for node in nodes)}.",
            next_action="rename or delete the wrong object in Infrahub",
        )
        problems.block(row.record, error, "ambiguous row")
    return replace(matches, unmatched=_list_unmatched_nodes(context, matches))


def _list_unmatched_nodes(context: Context, matches: Matches) -> list[Node]:
    unmatched = []
    for kind in context.mapping.kinds:
        for node in context.destination.get_nodes(kind):
            # An invalid row with the node's identity still means that the object should exist.
            if matches.get_row(node.id) is None and node.ref not in matches.refs:
                unmatched.append(node)
    return unmatched


class _Matcher:
    """Applies each kind of evidence to the rows and nodes that are still unmatched."""

    def __init__(self, context: Context, source: SourceRows) -> None:
        self._context = context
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
        self._pending = sorted(valid_rows, key=lambda row: len(row.ref.text))

    def match(self) -> Matches:
        """Match by row id, then by claimed identity, then by identifiers, and last by a key of the schema."""
        if self._context.options.rebind_rows:  # The user trusts the current keys more than what the ledger remembers.
            self._match_by_identifiers()
        self._match_one_to_one(self._find_by_row_id)
        self._match_one_to_one(self._find_by_claimed_identity)
        self._match_by_identifiers()
        # Each match can complete the identifiers of its children, or leave another row only one candidate.
        while self._match_one_to_one(self._find_by_row_id) or self._match_one_to_one(self._find_by_schema_key):
            self._match_by_identifiers()
        return self._matches

    def _match_by_identifiers(self) -> None:
        """Match each row to the only node that has its identifiers. A match counts at once for the following rows."""
        matches = self._matches
        for row in self._pending:
            nodes = self._find_by_identifiers(row)
            if len(nodes) == 1 and matches.get_row(nodes[0].id) is None and matches.get_node(row) is None:
                matches.add(row, nodes[0])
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
            if len(rows) == 1 and self._matches.get_node(rows[0]) is None:
                self._matches.add(rows[0], node)
                has_matched = True
        self._drop_matched_rows()
        return has_matched

    def _drop_matched_rows(self) -> None:
        self._pending = [row for row in self._pending if self._matches.get_node(row) is None]

    # Evidence

    def _find_by_row_id(self, row: Row) -> list[Node]:
        """Find the node of a row that was renamed in the source."""
        return self._get_unmatched(self._context.get_tracked_ids(row.record))

    def _find_by_claimed_identity(self, row: Row) -> list[Node]:
        """Find a node that was renamed by hand or by another source, and that must not be created again."""
        return self._get_unmatched(self._context.claims.find_renamed(row.ref))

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
        return self._get_unmatched(node.id for node in nodes if node.id not in self._matches.referenced)

    def _get_unmatched(self, node_ids: Iterable[str]) -> list[Node]:
        nodes = self._context.destination.nodes
        return [nodes[node_id] for node_id in node_ids if self._matches.get_row(node_id) is None]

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

    def find_renames(self, problems: Problems) -> list[Rename]:
        """Return the rows whose own key changes. The children of a renamed object are not among them."""
        renamed = {}
        for row in self._matches.rows:
            node = self._matches.get_node(row)
            if node is None or node.ref == row.ref or problems.is_skipped(row.record):
                continue
            # A child's name changes with its parent's, but its identifiers still find it, as they compare peers by id.
            if node not in self._find_by_identifiers(row):
                renamed[row] = node
        takers = self._find_key_takers({row.kind for row in renamed})
        return [Rename(row, node, takers.get(node.id)) for row, node in renamed.items()]

    def _find_key_takers(self, kinds: set[str]) -> dict[str, Row]:
        """Return, by node id, the row whose identifiers are those that the node has now."""
        takers = {}
        for row in self._matches.rows:
            if row.kind in kinds and row.has_valid_identity:
                takers.update({node.id: row for node in self._find_by_identifiers(row)})
        return takers

    def find_ambiguous_rows(self, renames: Sequence[Rename], problems: Problems) -> list[tuple[Row, list[Node]]]:
        """Return the rows that could describe several nodes, each with those nodes."""
        ambiguous = []
        for row in self._pending:  # If the ledger remembers nodes for an unmatched row, a create would duplicate one.
            nodes = self._find_by_row_id(row) or self._find_by_claimed_identity(row)
            if nodes and not problems.is_skipped(row.record):
                ambiguous.append((row, nodes))
        for rename in renames:  # The new key may belong to a node that no row moves out of the way.
            if holders := self._get_unmatched(node.id for node in self._find_by_identifiers(rename.row)):
                ambiguous.append((rename.row, [rename.node, *holders]))
        return ambiguous


def find_skipped_nodes(context: Context, matches: Matches, problems: Problems) -> set[str]:
    """Return the nodes that skipped rows may describe. They are neither released nor deleted.

    A bad row is no evidence that its object is gone. If it has no match, it may describe any unmatched node that has
    its row id, or whose claimed identity agrees with the parts of the row's identity that are valid.
    """
    node_ids: set[str] = set()
    partial_identities = _PartialIdentities(context)
    skipped_records = list(matches.unidentified)
    for record in matches.unidentified:
        partial_identities.add(record, record.values, record.invalid_fields)
    for row in matches.rows:
        if not problems.is_skipped(row.record):
            continue
        skipped_records.append(row.record)
        if node := matches.get_node(row):
            node_ids.add(node.id)
        else:
            partial_identities.add(row.record, row.ref.identity, row.invalid_fields)

    for record in skipped_records:
        node_ids.update(node_id for node_id in context.get_tracked_ids(record) if matches.get_row(node_id) is None)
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
