"""The nodes that skipped rows may describe. A bad row is no evidence that its object is gone."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from ledger.plan.canonical import canonical_json_text
from ledger.plan.validation.keying import is_usable
from producers.planner.extract.records import SourceRecord
from producers.planner.model import Context, Matches
from producers.planner.problems import Problems

_Fields = tuple[str, ...]


def find_reserved_nodes(context: Context, matches: Matches, problems: Problems) -> dict[str, SourceRecord]:
    """Return the rows that are skipped by now, by the nodes that their ids stand for. No other row may take those."""
    skipped = [row.record for row in matches.rows if problems.is_skipped(row.record)]
    reserved: dict[str, SourceRecord] = {}
    for record in (*matches.unidentified, *skipped):
        reserved.update(dict.fromkeys(context.get_tracked_ids(record), record))
    return reserved


def find_skipped_nodes(context: Context, matches: Matches, problems: Problems) -> set[str]:
    """Return the nodes that the rows which are skipped by now may describe. They are neither released nor deleted.

    A row without a match may describe any unmatched node that has its row id, or whose claimed identity agrees with
    the parts of the row's identity that are valid.
    """
    reserved = find_reserved_nodes(context, matches, problems)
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
