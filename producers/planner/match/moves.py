"""Moves: ``update_only`` rows whose name has passed to another object (ADR 0083).

A sheet has given sw1 the serial F1 and the owner ops. Then sw1 becomes sw1-old, and a new switch is called sw1:

=================  =========================================================================================
The row is now     Result
=================  =========================================================================================
``sw1, F1, ops``   It is *behind*, and stays with sw1-old, its *former* node. The pass warns.
``sw1, F9, lab``   It *moves* to the new switch.
``sw1, F9, ops``   It moves too, but that is held: nobody has said that ops owns the new switch.
=================  =========================================================================================

What the row said before is in the source's claim on the former node. ``enrichment`` decides with that which rows stay.
Once the writes are known, :func:`hold_copies` finds those that copy an unchanged value.

A row can also lose sw1-old without a new serial: that switch is deleted, or the row moves while its serial is blank or
missing. So the first value that it gives to each field of the new switch is compared with such a *predecessor* too.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence, Set
from functools import cached_property
from typing import Any

from ledger.core.text import format_count
from ledger.plan.canonical import canonical_json_text
from ledger.plan.claims import Claim
from ledger.plan.holds import Hold
from ledger.plan.ids import TargetId
from ledger.plan.report import MAX_EXAMPLES
from ledger.plan.values import is_blank, same_value
from producers.planner.extract.mapping import FieldMapping
from producers.planner.extract.records import NodeRecord, SourceRecord
from producers.planner.model import Draft, Matches, Need, PlanningContext, StageHolds

FindPeerIds = Callable[[SourceRecord, FieldMapping], Sequence[Set[str]]]
"""Returns for each reference in a field of a row the ids of the nodes that it can mean."""


def list_data_fields(record: SourceRecord) -> list[FieldMapping]:
    """Return the fields in which a row can say something about its object. A constant is true of any object."""
    entry = record.entry
    fields = []
    for mapped in entry.fields:
        if not (mapped.is_static or mapped.create_only or mapped.name in entry.unwritten_fields):
            fields.append(mapped)
    return fields


def list_hardware_keys(context: PlanningContext, record: SourceRecord) -> list[FieldMapping]:
    """Return the attributes that identify a row and are no names, such as a serial number."""
    naming_fields = context.mapping.kinds[record.kind].identifiers
    fields = []
    for name in record.entry.identifiers:
        mapped = record.entry.get_field(name)
        is_name = name in naming_fields or mapped.match == "hostname"
        if mapped.attribute is not None and not is_name:
            fields.append(mapped)
    return fields


def has_data(record: SourceRecord) -> bool:
    """Return whether a row has a value or a link besides its identifiers."""
    for mapped in list_data_fields(record):
        if record.references.get(mapped.name) or not is_blank(_get_cell(record, mapped.name)):
            return True
    return False


def _get_cell(record: SourceRecord, name: str) -> Any:
    return None if name in record.defaulted else record.values.get(name)


class RowMemory:
    """What the rows of a source have said about which node."""

    def __init__(self, context: PlanningContext) -> None:
        self._context = context
        # A value that waits or was rejected is in no recorded claim, but it is not new either.
        self._unapplied: dict[str, list[Claim]] = {}
        ledger = context.ledger
        for held in [*ledger.waiting, *ledger.rejected, *ledger.proposed]:
            claim = held.change.claim.claim if held.change.claim else None
            if claim is not None and claim.row_keys:
                self._unapplied.setdefault(held.target, []).append(claim)

    def has_described(self, record: SourceRecord, node: NodeRecord) -> bool:
        """Return whether the source has given a node any field of a row. Another table can have the same row key."""
        for mapped in list_data_fields(record):
            for value in self._list_earlier_cells(record, node, mapped):
                if value != set() and not is_blank(value):
                    return True
        return False

    def is_unchanged(self, record: SourceRecord, former: NodeRecord, find_peer_ids: FindPeerIds) -> bool:
        """Return whether a row says nothing new about its former node. A missing or invalid cell says nothing."""
        for mapped in list_data_fields(record):
            name = mapped.name
            if name in record.invalid_fields:
                continue
            if name in record.values and not self._repeats_value(record, former, mapped):
                return False
            if name in record.references or name in record.null_references:
                choices = find_peer_ids(record, mapped)
                earlier = self._list_earlier_cells(record, former, mapped)
                if not any(_can_mean_peers(choices, peer_ids) for peer_ids in earlier):
                    return False
        return True

    def get_recorded_claim(self, node_id: str) -> Claim:
        """Return what the source has supplied to a node, even to a deleted one."""
        context = self._context
        if node_id in context.ledger.deleted_claims:
            _, claim = context.ledger.deleted_claims[node_id]
            return claim
        state = context.claims.get(node_id)
        return state.get_supplied(context.source) if state else Claim()

    def list_copied_fields(self, draft: Draft, former: NodeRecord) -> list[str]:
        """Return the fields in which an update gives its node a value or a peer that the row had for another."""
        record = draft.record
        names = []
        for mapped in list_data_fields(record):
            name = mapped.name
            if name not in draft.changed or draft.node is None:
                continue
            if mapped.attribute is not None:
                is_copy = not is_blank(_get_cell(record, name)) and self._repeats_value(record, former, mapped)
            else:
                added = {peer.id for peer in draft.links[name]} - {peer.id for peer in draft.node.get_pointers(name)}
                is_copy = any(added & peer_ids for peer_ids in self._list_earlier_cells(record, former, mapped))
            if is_copy:
                names.append(name)
        return names

    def _repeats_value(self, record: SourceRecord, node: NodeRecord, mapped: FieldMapping) -> bool:
        attribute = self._context.schema.kinds[node.kind].attributes[mapped.name]
        cell = _get_cell(record, mapped.name)
        return any(same_value(attribute, cell, value) for value in self._list_earlier_cells(record, node, mapped))

    def _list_earlier_cells(self, record: SourceRecord, node: NodeRecord, mapped: FieldMapping) -> list[Any]:
        """Return what a row has said in a field, as values or as sets of peer ids. The recorded one comes first."""
        index, name = self._context.claims, mapped.name
        claims = [self.get_recorded_claim(node.id)]
        for claim in self._unapplied.get(node.id, ()):
            if any(key.text in claim.row_keys for key in record.row_keys):
                claims.append(claim)
        if mapped.attribute is not None:
            return [claim.values.get(name) for claim in claims]

        cells = []
        for claim in claims:
            peer_ids = [claim.links[name]] if name in claim.links else claim.peers.get(name, [])
            cells.append({peer_id for peer_id in peer_ids if peer_id in self._context.destination.nodes})
        for peer in node.get_pointers(name):  # A link can be claimed on its other end.
            if index.has_supplied_link(node, name, peer):
                cells[0].add(peer.id)
        return cells


class _OriginFinder:
    """Finds the node from which an update would copy a value, also if its row no longer has that node."""

    def __init__(self, context: PlanningContext, matches: Matches) -> None:
        self._context = context
        self._matches = matches
        self._memory = RowMemory(context)

    def find(self, draft: Draft) -> NodeRecord | None:
        former = self._matches.former_nodes.get(draft.desired.id)
        if former is not None and self._memory.list_copied_fields(draft, former):
            return former
        if not draft.record.entry.update_only or list_hardware_keys(self._context, draft.record):
            return None
        for predecessor in self._list_predecessors(draft):
            copied = set(self._memory.list_copied_fields(draft, predecessor))
            moved_earlier = self._memory.get_recorded_claim(draft.desired.id).all_fields
            if copied.difference(moved_earlier):
                return predecessor
        return None

    def _list_predecessors(self, draft: Draft) -> list[NodeRecord]:
        if not self._predecessors:  # As in most passes, so save reading the claims.
            return []
        kind = draft.row.kind
        names = [key.text for key in draft.record.row_keys]
        if state := self._context.claims.get(draft.desired.id):
            names += [canonical_json_text(state.claims[source].identity) for source in state.claimants]
        node_ids: set[str] = set()
        for name in names:
            node_ids.update(self._predecessors.get((kind, name), ()))
        # Only their claims are compared, so it does not matter whether they still exist.
        return [NodeRecord(kind, node_id, values={}, one={}, many={}) for node_id in sorted(node_ids)]

    @cached_property
    def _predecessors(self) -> dict[tuple[str, str], list[str]]:
        """The ids of the nodes that have lost both a name and their row, by kind and by that name or row key."""
        claims = self._context.claims
        node_ids = defaultdict(list)
        for node_id, (kind, claim) in self._context.ledger.deleted_claims.items():
            for key in claim.row_keys:
                node_ids[kind, key].append(node_id)
        for node_id in claims.own | claims.released:
            if self._matches.get_row(node_id) is None and (state := claims.get(node_id)):
                for identity in state.former_identities:
                    node_ids[state.kind, canonical_json_text(identity)].append(node_id)
        return node_ids


def _can_mean_peers(choices: Sequence[Set[str]], peer_ids: Set[str]) -> bool:
    """Return whether some references can mean exactly these peers. One that leads nowhere may be any of them."""
    for node_ids in choices:
        if node_ids and node_ids.isdisjoint(peer_ids):
            return False
    return not all(choices) or peer_ids <= set().union(*choices)


def warn_about_rows_behind(former_nodes: Mapping[SourceRecord, NodeRecord]) -> list[str]:
    """Return a warning that names the rows which stay with their former nodes, if there are any."""
    by_position = {record.position: f"{record.label} stays with {node.label}" for record, node in former_nodes.items()}
    if not by_position:
        return []
    examples = list(by_position.values())[:MAX_EXAMPLES]
    if omitted := len(by_position) - len(examples):
        examples.append(f"and {omitted:,} more")
    warning = (
        f"The source is behind in {format_count(len(by_position), 'unchanged row')}, whose name has passed to "
        f"another object: {'; '.join(examples)}. Update the name or the values in the source."
    )
    return [warning]


def hold_copies(context: PlanningContext, matches: Matches, drafts: Sequence[Draft]) -> tuple[StageHolds, list[Need]]:
    """Return the holds of the moves that copy an unchanged value, and what must wait with them."""
    origins = _OriginFinder(context, matches)
    holds = {}
    moves: dict[str, TargetId] = {}  # The held move to or from each node.
    for draft in drafts:
        former = origins.find(draft)
        if former is None:
            continue
        reason = f"rows of {former.kind} follow their names to other objects, and would copy unchanged values to them"
        holds[draft.record] = Hold(cause="reassigned_ids", reason=reason, kind=former.kind)
        moves[draft.desired.id] = draft.operation.target
        if matches.get_row(former.id) is None:  # Until the move is made, its claim must remember the row.
            moves[former.id] = draft.operation.target
    if not moves:
        return StageHolds(), []
    return StageHolds(writes=holds), list(_iter_move_needs(context, matches, drafts, moves))


def _iter_move_needs(
    context: PlanningContext, matches: Matches, drafts: Sequence[Draft], moves: Mapping[str, TargetId]
) -> Iterator[Need]:
    """Yield that the changes to both nodes of a move need it, and so do those to their descendants, such as ports."""
    nodes = context.destination.nodes
    starts: dict[TargetId, list[str]] = {TargetId(node_id): [node_id] for node_id in (*nodes, *moves)}
    for draft in drafts:
        if draft.node is None:
            starts[draft.operation.target] = matches.get_ids(draft.row.parents)
    for target, pending in starts.items():
        while pending:
            node_id = pending.pop()
            if node_id in moves:
                yield Need(dependant=target, needed=moves[node_id])
            if node_id in nodes:
                pending += nodes[node_id].parent_ids
