"""Decides which rows are skipped when rows for different objects have the same identity, such as the same name.

Suppose that device row 1 has been synced as sw1. Somebody adds row 2, a different device that is also called sw1, with
the ports eth0 and eth9. Later planning stages know objects only by name, so they would attach these ports to the first
device. This module runs earlier, while each reference still points to a specific row. It decides which rows *wait*,
which means that they are skipped until the duplicate is corrected:

* Row 1 keeps syncing, because the ledger knows its row id. Row 2 waits. If the ledger knew neither id, both rows would
  wait.
* Row 2 waits even if a filter excludes row 1, because the device in Infrahub still belongs to row 1.
* The ports of row 2 wait too, and so do the children of those ports.
* Any other link to a waiting row is skipped. If the link is required, the row that contains the link is skipped too.

A reference to the name sw1 could mean either row, so it is treated as a reference to the waiting row.

The planner also clears the identities of row 2 and its ports, so that they cannot be matched with the objects of row 1.
However, if both rows wait, their identities are not cleared. With no row named sw1, the device would appear to have
been removed from the source.

A duplicate can also involve two sources. Suppose that source A has renamed or deleted sw1, but that change is not
applied yet. Source B now adds a row sw1 with different values, which probably describes a new device. This row waits
too. Otherwise B's new device would be permanently matched with the Infrahub object for A's old device.

A CSV row with too many or too few cells has no identity, so it takes no part in this. While row 1 is malformed in that
way, row 2 is used for sw1.
"""

from collections import defaultdict
from collections.abc import Hashable, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import cached_property

from ledger.ownership.rules import decide_conflict
from ledger.plan.claims import Claim
from producers.errors import PlanningError
from producers.planner.extract.exclusions import ExcludedRow
from producers.planner.extract.records import ObjectRef, SourceRecord
from producers.planner.extract.references import Reference, RowId
from producers.planner.match.duplicates import (
    OUTGOING_KEY,
    can_merge,
    encode_content,
    report_duplicates,
    report_filtered_duplicate,
)
from producers.planner.match.peers import PeerIndex
from producers.planner.match.row_ids import find_nodes_with_distrusted_ids
from producers.planner.model import PlanningContext, Row
from producers.planner.problems import Problems

_Duplicate = list[Row]
"""The rows that describe one object. The first row represents the group."""


def separate_duplicates(
    context: PlanningContext, index: PeerIndex, rows: Sequence[Row], problems: Problems
) -> tuple[Sequence[Row], list[SourceRecord]]:
    """Skip the duplicates that must wait, with all that depends on them.

    Returns:
        The rows, without their links to waiting rows, and the records that have lost their identity.
    """
    filtered_duplicates = _find_filtered_duplicates(context, index, rows)
    has_shared_names = len({row.ref for row in rows}) < len(rows)
    has_outgoing_keys = bool(context.ledger.decisions.outgoing_keys or context.claims.pending_renames)
    if not (has_shared_names or filtered_duplicates or has_outgoing_keys):
        return rows, []
    return _Separator(context, index, rows, problems).separate(filtered_duplicates)


def _find_filtered_duplicates(
    context: PlanningContext, index: PeerIndex, rows: Sequence[Row]
) -> dict[Row, ExcludedRow]:
    """Return the new rows whose name leads to the node of a row that still exists, but that a filter excludes."""
    exclusions = context.sync.exclusions
    if not (context.sync.track_renames and exclusions):
        return {}
    # One entry can exclude a row that another entry maps. Such a row is matched with its node as usual.
    exempt = {node_id for record in index.records for node_id in context.get_tracked_nodes(record)}
    exempt.update(find_nodes_with_distrusted_ids(context))
    duplicates = {}
    for row in rows:
        if row.record.row_id is None or row.record.entry.merges_duplicates or context.get_tracked_nodes(row.record):
            continue
        for node in context.destination.find(row.ref):
            claim = context.claims.get_last_claim(node.id)
            if claim is None or node.id in exempt:
                continue
            for endpoint, row_id in claim.rows.items():
                if excluded := exclusions.find_filtered(row.kind, endpoint, row_id):
                    duplicates[row] = excluded
    return duplicates


class _Separator:
    """Finds the waiting rows of one source."""

    def __init__(self, context: PlanningContext, index: PeerIndex, rows: Sequence[Row], problems: Problems) -> None:
        self._context = context
        self._index = index
        self._problems = problems
        self._distrusted_nodes = find_nodes_with_distrusted_ids(context)
        self._rows = {row.record: row for row in rows}
        self._records_by_name: dict[ObjectRef, list[SourceRecord]] = defaultdict(list)  # Parents come before children.
        for row in sorted(rows, key=lambda row: row.ref.parents_first_key):
            self._records_by_name[row.ref].append(row.record)
        # Maps each waiting record, and the name of each, to the skipped row that represents it.
        self._waiting: dict[SourceRecord, Row] = {}
        self._waiting_names: dict[ObjectRef, Row] = {}
        # The waiting records that lose their identity, and the names that no record keeps.
        self._unidentified: set[SourceRecord] = set()
        self._lost_names: set[ObjectRef] = set()

    def separate(self, filtered_duplicates: Mapping[Row, ExcludedRow]) -> tuple[list[Row], list[SourceRecord]]:
        """Return the result of :func:`separate_duplicates`."""
        for row, excluded in filtered_duplicates.items():
            if not self._is_derived(row.record):
                report_filtered_duplicate(row, excluded, self._problems)
                self._wait([row])
                self._unidentified.add(row.record)

        # Skipping links can reveal more duplicates: equal addresses on the eth0 of each sw1 look identical until then.
        # This ends, because every round but the last makes more rows wait.
        while True:
            waiting_before = len(self._waiting)
            for ref, records in self._records_by_name.items():
                self._assign_name(ref, records)
            if len(self._waiting) == waiting_before:
                break
            self._rows = {record: self._drop_links(row) for record, row in self._rows.items()}

        rows, unidentified = [], []
        for record, row in self._rows.items():
            repeats_waiting_row = record in self._waiting and self._waiting[record].record is not record
            if repeats_waiting_row:
                continue
            if record in self._unidentified:
                unidentified.append(record)
            else:
                rows.append(row)
        return rows, unidentified

    # Which rows wait

    def _assign_name(self, ref: ObjectRef, records: Sequence[SourceRecord]) -> None:
        """Assign a name to at most one object. The names of the object's parents must already be assigned."""
        for record in records:
            self._wait_for_parents(self._rows[record])
        contenders = [self._rows[record] for record in records if record not in self._waiting]
        if len(contenders) > 1:
            self._choose_among(self._group_by_object(contenders))
        elif contenders:
            self._wait_for_outgoing_key(contenders[0])

        waiting = [record for record in records if record in self._waiting]
        if len(waiting) < len(records):
            self._unidentified.update(waiting)
        elif self._unidentified.issuperset(records):
            self._lost_names.add(ref)

    def _wait_for_parents(self, row: Row) -> None:
        for name in row.ref.identity:
            for reference, parent in self._find_waiting_peers(row, name).items():
                if row.record not in self._waiting:
                    self._problems.skip(row.record, _explain_waiting(name, parent), because=parent.record)
                    self._wait([row])
                means_unidentified_row = isinstance(reference, RowId) and parent.record in self._unidentified
                if means_unidentified_row or parent.ref in self._lost_names:
                    self._unidentified.add(row.record)

    def _choose_among(self, duplicates: Sequence[_Duplicate]) -> None:
        if len(duplicates) == 1:
            return
        known = [duplicate for duplicate in duplicates if self._find_known_nodes(duplicate)]
        if len(known) > 1:  # One object was renamed to the name of another. The original holder keeps the name.
            known = [duplicate for duplicate in known if self._has_claimed_name(duplicate)]
        chosen = known[0] if len(known) == 1 else None
        waiting = [duplicate for duplicate in duplicates if duplicate is not chosen]
        report_duplicates(
            self._context,
            [duplicate[0] for duplicate in waiting],
            [duplicate[0] for duplicate in duplicates],
            self._problems,
        )
        for duplicate in waiting:
            self._wait(duplicate)

    def _wait_for_outgoing_key(self, row: Row) -> None:
        context = self._context
        for node in context.destination.find(row.ref):
            approval = context.ledger.decisions.outgoing_keys.get(node.id)
            if approval is not None:
                source = approval.request.source
                advice = (
                    f"sync source '{source}'"
                    if approval.lifted
                    else f"approve run {approval.run_id} or merge its Proposed Change"
                )
            elif node.id in context.claims.pending_renames:
                source = context.claims.pending_renames[node.id]
                advice = f"correct the problems of source '{source}'"
            else:
                continue
            if context.claims.is_mapped(node.id) or self._find_known_nodes([row]):
                continue
            if self._has_other_values(row, node.id):
                error = PlanningError(
                    f"{row.label} cannot be created yet, because another object in Infrahub has the same name. "
                    f"The name becomes free once another source, '{source}', has renamed or deleted that object.",
                    next_action=f"{advice}, and then sync again. "
                    f"To overwrite the existing object instead, sync with --force-conflicts",
                )
                self._problems.block(row.record, error, OUTGOING_KEY)
                self._wait([row])

    def _has_other_values(self, row: Row, node_id: str) -> bool:
        """Return whether a new row contradicts a node's owners, and no precedence rule decides the conflict."""
        claims = self._context.claims
        state = claims.get_shared(node_id)
        if state is None or self._context.options.force_conflicts:
            return False
        contested = state.find_contested(claims.source, Claim(values=dict(row.record.values)))
        for name in contested.keys() - row.record.entry.create_only_fields:
            owner = contested[name].owner
            status = decide_conflict(claims.precedence, state.kind, name, owner=owner, source=claims.source)
            # While a source's delete waits, its values are unstated, so even an overruled row would replace them.
            if status == "open" or (status == "overruled" and not state.list_confirming_sources(name)):
                return True
        return False

    def _wait(self, duplicate: _Duplicate) -> None:
        first = duplicate[0]
        self._waiting_names.setdefault(first.ref, first)
        for row in duplicate:
            self._waiting[row.record] = first

    def _find_known_nodes(self, rows: Iterable[Row]) -> set[str]:
        node_ids = {node_id for row in rows for node_id in self._context.get_tracked_nodes(row.record)}
        return node_ids - self._distrusted_nodes

    def _has_claimed_name(self, duplicate: _Duplicate) -> bool:
        claims = [self._context.claims.get_own_claim(node_id) for node_id in self._find_known_nodes(duplicate)]
        return any(claim is not None and claim.identity == duplicate[0].ref.identity for claim in claims)

    # Which rows are one object

    def _group_by_object(self, same_name_rows: Sequence[Row]) -> list[_Duplicate]:
        if can_merge(same_name_rows, self._problems):
            return [list(same_name_rows)]
        by_content: dict[Hashable, list[Row]] = defaultdict(list)
        for row in same_name_rows:
            by_content[encode_content(row), self._problems.is_skipped(row.record)].append(row)
        return [duplicate for identical in by_content.values() for duplicate in self._split_identical(identical)]

    def _split_identical(self, rows: list[Row]) -> list[_Duplicate]:
        """Return identical rows as one object, unless references to their ids tell them apart.

        Two devices can look identical if their site is not mapped. Merging them would combine their ports. If one
        device already has a node, that node would also get the links that are meant for the other device.
        """
        by_id: dict[tuple[str, str], _Duplicate] = defaultdict(list)
        without_id: _Duplicate = []
        for row in rows:
            record = row.record
            if record.row_id is not None and not self._is_derived(record):
                by_id[record.entry.row_set, record.row_id].append(row)
            else:
                without_id.append(row)
        if len(by_id) < 2:
            return [rows]
        referenced = self._peers_by_id if self._find_known_nodes(rows) else self._parents_by_id
        if not any(row.record in referenced for row in rows):
            return [rows]
        return [duplicate for duplicate in (*by_id.values(), without_id) if duplicate]

    def _is_derived(self, record: SourceRecord) -> bool:
        """Return whether a record has another object's row id, like a zone that is derived from a host's row."""
        if record.entry.is_constant:
            return True
        for other in self._records_by_position[record.position]:
            peer_kinds = self._context.mapping.kinds[other.kind].peer_kinds
            if other is not record and any(record.kind in peer_kinds[name] for name in other.references):
                return True
        return False

    @cached_property
    def _records_by_position(self) -> dict[str, list[SourceRecord]]:
        records = defaultdict(list)
        for record in self._index.records:
            records[record.position].append(record)
        return records

    @cached_property
    def _peers_by_id(self) -> set[SourceRecord]:
        return {peer for record in self._rows for peer in self._iter_peers_by_id(record, record.references)}

    @cached_property
    def _parents_by_id(self) -> set[SourceRecord]:
        return {peer for row in self._rows.values() for peer in self._iter_peers_by_id(row.record, row.ref.identity)}

    def _iter_peers_by_id(self, record: SourceRecord, names: Iterable[str]) -> Iterator[SourceRecord]:
        for name in names:
            for reference in record.references.get(name, ()):
                if isinstance(reference, RowId):
                    yield from self._index.find_by_row_id(record.entry.get_field(name), reference)

    # Links to waiting rows

    def _find_waiting_peers(self, row: Row, name: str) -> dict[Reference, Row]:
        """Return the references in a field that may mean a waiting row, each with that row."""
        if not any(ref in self._waiting_names for ref in row.peers.get(name, ())):
            return {}
        peers = {}
        for reference in row.record.references[name]:
            if isinstance(reference, RowId):
                records = self._index.find_by_row_id(row.record.entry.get_field(name), reference)
                waiting = [self._waiting[record] for record in records if record in self._waiting]
            else:
                refs = self._index.find_rows(self._context.mapping.kinds[row.kind].peer_kinds[name], reference.text)
                waiting = [self._waiting_names[ref] for ref in refs if ref in self._waiting_names]
            if waiting:
                peers[reference] = waiting[0]
        return peers

    def _drop_links(self, row: Row) -> Row:
        """Return a row without its links to waiting rows, except to parents. Skip the row if a link is required."""
        record = row.record
        for name, refs in row.peers.items():
            lost = list(self._find_waiting_peers(row, name).values())
            if not lost or name in row.ref.identity:
                continue
            reason = _explain_waiting(name, lost[0])
            if self._context.can_drop_link(row.kind, name):
                self._problems.skip_link(record, name, reason, because=lost[0].record)
                # A list can contain both duplicates. It then keeps its link to the duplicate that does not wait.
                others = [peer for peer in self._iter_peers_by_id(record, [name]) if peer not in self._waiting]
                lost_refs = {peer.ref for peer in lost}.difference(map(self._index.get_ref, others))
                row = _replace_peers(row, name, tuple(ref for ref in refs if ref not in lost_refs))
            else:
                self._problems.skip(record, reason, because=lost[0].record)
                row = _replace_peers(row, name, ())
        return row


def _replace_peers(row: Row, name: str, refs: tuple[ObjectRef, ...]) -> Row:
    peers = {**row.peers, name: refs}
    if refs:
        return replace(row, peers=peers)
    del peers[name]  # An empty tuple would remove the existing links.
    return replace(row, peers=peers, invalid_fields=row.invalid_fields | {name})


def _explain_waiting(name: str, peer: Row) -> str:
    return f"{name} refers to {peer.label}, which cannot be synced"
