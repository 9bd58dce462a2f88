"""Hold the ``update_only`` rows that would copy a value from an earlier object with the same name (ADR 0027).

Suppose that a sheet's row has given sw1 the owner ops, and now moves to a new switch called sw1 (see
``match.reused_names``). The owner may be left over from the old switch. The first check finds it in the old claim.

This check can miss a copied value, because the claim may be gone: sw1-old has been deleted, another row now matches
sw1-old, or the row moved while its serial number was blank. A second check therefore runs when a row fills a field of
the new switch for the first time. The value is compared with the last value that the source supplied for an earlier
object called sw1, even if that value was never written to Infrahub.
"""

from collections.abc import Iterator, Mapping, Sequence

from ledger.infrahub.nodes import PeerPointer
from ledger.ownership.former_values import FormerValue, RowName
from ledger.plan.canonical import canonical_operation_id
from ledger.plan.holds import Hold
from ledger.plan.ids import TargetId
from ledger.plan.values import is_blank, same_value
from producers.planner.flags import Flag, PlannedSubject
from producers.planner.guards.stages import FinalOperations
from producers.planner.match.reused_names import (
    PreviousValues,
    get_cell,
    list_added_peers,
    list_data_fields,
    list_hardware_keys,
)
from producers.planner.model import ComputedPlan, Dependency, Draft, Matches, PlanningContext
from producers.planner.request import ProgressReporter


def hold_copied_values(operations: FinalOperations) -> Iterator[Flag[PlannedSubject]]:
    """Hold the moves that :func:`find_copy_origins` has found."""
    if not operations.copy_origins:
        return
    for draft in operations.computed.drafts:
        if draft.desired.id not in operations.copy_origins:
            continue
        kind = draft.row.kind
        reason = (
            f"it would give a new {kind} some values of an earlier {kind} that had the same name. "
            "Approve if the values are right for the new one too. Otherwise, correct the source"
        )
        yield Flag(draft.record, Hold(cause="reassigned_ids", reason=reason, kind=kind))


async def find_copy_origins(
    context: PlanningContext, computed: ComputedPlan, reporter: ProgressReporter
) -> dict[str, str]:
    """Return the id of the node from which an update would copy a value, by the id of the node that it writes."""
    if not any(entry.update_only for entry in context.mapping.entries):
        return {}
    names = await reporter.run_in_thread(_list_names_to_look_up, context, computed)
    former_values: Sequence[FormerValue] = []
    if names and context.ledger.list_former_values is not None:
        former_values = await context.ledger.list_former_values(names)
    return await reporter.run_in_thread(_find_origins, context, computed, former_values)


def _find_first_fields(context: PlanningContext, draft: Draft) -> set[str]:
    """Return the fields in which an ``update_only`` row gives its node a value for the first time."""
    record = draft.record
    # A row that finds its node by a serial number describes the same hardware, whichever node that is.
    if not record.entry.update_only or list_hardware_keys(context, record):
        return set()
    fields = {mapped.name for mapped in list_data_fields(record) if mapped.name in draft.changed}
    state = context.claims.get(draft.desired.id)
    if state is None or context.source not in state.claims:
        return fields
    claim = state.claims[context.source].stated
    if any(key.text not in claim.row_keys for key in record.row_keys):  # The claim came from a different row.
        return fields
    owned = [name for name in claim.fields if state.owners.get(name) == context.source]
    return fields.difference(owned, claim.peers, _list_supplied_lists(context, draft))


def _list_supplied_lists(context: PlanningContext, draft: Draft) -> list[str]:
    """Return the changed lists in which the source has claimed a present member on that member's end."""
    node = draft.node
    if node is None:
        return []
    names = []
    for name in draft.list_changed_links():
        if any(context.claims.has_own_link(node, name, peer) for peer in node.many.get(name, ())):
            names.append(name)
    return names


def _list_names_to_look_up(context: PlanningContext, computed: ComputedPlan) -> list[RowName]:
    names = []
    for draft in computed.drafts:
        record, node_id = draft.record, draft.desired.id
        if not _find_first_fields(context, draft):
            continue
        members = _list_claiming_members(context, computed.matches, draft)
        names += [RowName(node_id, key.text, members) for key in record.row_keys]
        # The row may have had another spelling, so the names that sources give to the node count too.
        state = context.claims.get(node_id)
        for claim in state.claims.values() if state else ():
            if claim.identity:
                names.append(RowName(node_id, claim.identity, members))
    return names


def _list_claiming_members(context: PlanningContext, matches: Matches, draft: Draft) -> list[tuple[str, str]]:
    """Return the field and the ids of each new list member that holds the claim on its link, as an address does."""
    members = []
    for name in draft.list_changed_links():
        own_end = (draft.desired.id, name)
        for peer_id, peer in _index_added_peers(matches, draft, name).items():
            ends = context.find_single_ends(draft.row.kind, own_end, peer)
            if ends and own_end not in ends:
                members.append((name, peer_id))
    return members


def _index_added_peers(matches: Matches, draft: Draft, name: str) -> dict[str, PeerPointer]:
    """Return the new peers in a field by each id that an earlier claim may have for them."""
    peers = {peer.id: peer for peer in list_added_peers(draft, name)}
    for ref in draft.desired.peers[name]:
        if peer := peers.get(matches.get_id(ref)):  # A plan that was never applied may have been about to create it.
            peers[canonical_operation_id("create", ref.kind, ref.identity)] = peer
    return peers


def _find_origins(
    context: PlanningContext, computed: ComputedPlan, former_values: Sequence[FormerValue]
) -> dict[str, str]:
    previous_values = PreviousValues(context)
    drafts: dict[str, Draft] = {draft.desired.id: draft for draft in computed.drafts}
    origins: dict[str, str] = {}
    for node_id, former in computed.matches.former_nodes.items():
        if node_id in drafts and previous_values.has_copy(drafts[node_id], former):
            origins[node_id] = former.id

    history, schema = context.ledger.ownership.field_history, context.mapping.schema
    kind_renames = history.find_kind_renames(schema)
    for value in former_values:
        draft = drafts[value.node_id]
        path = f"{value.kind}.{value.field}"
        kind, _, field = history.find_present_path(path, schema, kind_renames).partition(".")
        if value.node_id in origins or kind != draft.row.kind:
            continue
        state = context.claims.get(value.node_id)
        if state is not None and value.former_id in state.former_ids:  # A revert has brought the same object back.
            continue
        if field in _find_first_fields(context, draft) and _writes_former_value(computed.matches, draft, field, value):
            origins[value.node_id] = value.former_id
    return origins


def _writes_former_value(matches: Matches, draft: Draft, field: str, former: FormerValue) -> bool:
    attribute = draft.record.entry.get_field(field).attribute
    if attribute is None:
        added = _index_added_peers(matches, draft, field)
        return any(peer_id in added for peer_id in former.claim.list_peers())
    cell = get_cell(draft.record, field)
    return not is_blank(cell) and same_value(attribute, cell, former.claim.values.get(former.field))


def _index_moves(computed: ComputedPlan, origins: Mapping[str, str]) -> dict[str, TargetId]:
    """Return the held move to or from each node, by node id."""
    moves: dict[str, TargetId] = {}
    for draft in computed.drafts:
        former_id = origins.get(draft.desired.id)
        if former_id is None:
            continue
        moves[draft.desired.id] = draft.operation.target
        # Until the move, the former node's claim must remember the row.
        if computed.matches.get_row(former_id) is None:
            moves[former_id] = draft.operation.target
    return moves


def iter_move_dependencies(
    context: PlanningContext, computed: ComputedPlan, origins: Mapping[str, str]
) -> Iterator[Dependency]:
    """Yield a dependency on each held move for the changes to its two nodes and their descendants, such as ports."""
    if not origins:
        return
    moves = _index_moves(computed, origins)
    nodes = context.destination.nodes
    starts: dict[TargetId, list[str]] = {TargetId(node_id): [node_id] for node_id in (*nodes, *moves)}
    for draft in computed.drafts:
        if draft.node is None:
            starts[draft.operation.target] = computed.matches.get_ids(draft.row.parents)
    for target, pending in starts.items():
        while pending:
            node_id = pending.pop()
            if node_id in moves:
                yield Dependency(dependent=target, prerequisite=moves[node_id])
            if node_id in nodes:
                pending += nodes[node_id].parent_ids
