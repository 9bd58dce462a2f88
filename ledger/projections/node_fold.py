"""Apply events to the tables that describe objects: ``node``, ``node_name``, ``field_write`` and ``ownership``.

- When a run starts, this module records the names of the existing objects in the run's plan.
- When a write finishes, the modules ``field_writes`` and ``deletes`` add a row for each written field.
- When the writer later determines the result of an uncertain write, the rows of that write are confirmed or removed.
- When a run ends, the module ``claims`` updates the owners of the fields. Ownership transfers and renames in the
  Infrahub schema also go to ``claims``.
- When a branch is merged, the branch's events are replayed in the same way. See the module ``branches``.
"""

import asyncio
from collections.abc import Mapping, Sequence
from dataclasses import replace
from itertools import groupby

from ledger.events.bodies.base import Body
from ledger.events.bodies.branches import BranchClosed, BranchOpened
from ledger.events.bodies.destination import SchemaRecorded
from ledger.events.bodies.operations import WriteObserved
from ledger.events.bodies.ownership import ConflictResolved, OwnershipTransferred
from ledger.events.bodies.runs import RunStarted
from ledger.events.catalog import OUTCOME_KINDS, RUN_END_KINDS, EventKind
from ledger.events.loaded import LoadedEvent
from ledger.ownership.link_ends import LinkEnds
from ledger.projections.branches import MergeReplay
from ledger.projections.claims import (
    OWNERSHIP_KINDS,
    fold_choices,
    fold_merged_kinds,
    fold_renames,
    fold_returned_nodes,
    fold_run_end,
    fold_transfer,
)
from ledger.projections.deletes import fold_delete
from ledger.projections.field_writes import fold_writes
from ledger.projections.guessed_peers import name_renamed_peers
from ledger.projections.names import Name, NodeIndex
from ledger.projections.outcomes import Outcome, parse_outcomes
from ledger.projections.ownership_table import read_field_history
from ledger.projections.page import PAGE_SIZE, Cursor, Page, Transaction, build_mismatch_error, follow_chain, read_page
from ledger.projections.plan_lines import iter_claim_changes, iter_observed_updates
from ledger.projections.progress import is_operation_id

_FOLDED_KINDS = OUTCOME_KINDS | OWNERSHIP_KINDS | {EventKind.RUN_STARTED}


async def fold_nodes(tx: Transaction, page: Page, merge: MergeReplay | None = None) -> None:
    """Update the tables with the next page of events, from the binding's own log or from a merged branch's log."""
    events = [loaded for loaded in page if loaded.event.kind in _FOLDED_KINDS and loaded.body is not None]
    for are_outcomes, group in groupby(events, lambda loaded: loaded.event.kind in OUTCOME_KINDS):
        if are_outcomes:
            await _fold_outcomes(tx, await asyncio.to_thread(parse_outcomes, tx.binding_id, list(group), merge))
        else:
            for loaded in group:
                await _fold_event(tx, loaded, merge)


async def _fold_outcomes(tx: Transaction, outcomes: Sequence[Outcome]) -> None:
    batches = groupby(outcomes, lambda outcome: (outcome.run_id, outcome.operation.is_executed_delete))
    for (_run_id, are_deletes), batch in batches:
        if are_deletes:
            deletes = list(batch)
            ends = LinkEnds(await read_field_history(tx.session, tx.binding_id, deletes[0].position))
            for outcome in deletes:
                await fold_delete(tx, outcome, ends)
        else:
            await fold_writes(tx, list(batch))


async def _fold_event(tx: Transaction, loaded: LoadedEvent, merge: MergeReplay | None) -> None:
    event, body = loaded.event, loaded.body
    effective_position = merge.position if merge else event.position
    if isinstance(body, RunStarted):
        if loaded.manifest is not None:
            await fold_returned_nodes(tx, body.plan_checksum, effective_position)
            await _name_existing_nodes(tx, body.plan_checksum, effective_position)
    elif isinstance(body, WriteObserved):
        await _fold_observation(tx, body, event.position, merge)
    elif isinstance(body, OwnershipTransferred):
        await fold_transfer(tx, body, effective_position)
    elif isinstance(body, ConflictResolved):
        await fold_choices(tx, body, effective_position)
    elif event.kind in RUN_END_KINDS and event.run_id is not None:
        await fold_run_end(tx, event.run_id, event.position, merge)
    elif merge is None:
        await _fold_unmergeable_event(tx, body, event.position)


async def _fold_observation(tx: Transaction, observed: WriteObserved, position: int, merge: MergeReplay | None) -> None:
    """Record an unknown outcome as applied or failed after its check. Any new rows keep the outcome's position."""
    if observed.effect == "unclear":
        return
    log_binding_id = merge.binding_id if merge else tx.binding_id
    page = await read_page(tx.session, log_binding_id, observed.outcome_position - 1, limit=1)
    for unknown in parse_outcomes(tx.binding_id, page, merge):
        await tx.session.fetch_all("fold_delete_unconfirmed", tx.binding_id, unknown.position, unknown.branch_position)
        if observed.effect == "seen":
            applied = replace(
                unknown,
                is_applied=True,
                is_adopted=observed.adopted,
                node_id=observed.node_id,
                omitted_fields=observed.omitted_fields,
                peer_ids=unknown.peer_ids | unknown.operation.select_peer_ids(observed.peer_ids),
            )
            await _fold_outcomes(tx, [applied])
            await fold_run_end(tx, unknown.run_id, position, merge)  # If the run is in progress, its end does this.


async def _fold_unmergeable_event(tx: Transaction, body: Body | None, position: int) -> None:
    """Fold an event that concerns only the binding in whose log it is."""
    if isinstance(body, SchemaRecorded):
        await fold_renames(tx, body, position)
    elif isinstance(body, BranchOpened):
        await tx.session.fetch_all("fold_open_branch", tx.binding_id, position)
    elif isinstance(body, BranchClosed) and body.merged:
        await _fold_merge(tx, body, position)
        await fold_merged_kinds(tx, position)


async def _fold_merge(tx: Transaction, closed: BranchClosed, position: int) -> None:
    """Replay the log of a merged branch. Raise ``TamperingError`` unless it leads to the recorded head."""
    branch_id = await tx.session.fetch_value("fold_merged_binding", tx.binding_id, position)
    opening = await read_page(tx.session, branch_id, closed.opened_position - 1, limit=1)
    if not opening:
        raise build_mismatch_error(tx.binding_id, position)
    merge = MergeReplay(branch_id, position)
    cursor = Cursor(closed.opened_position, opening[0].event.hash)
    while cursor.position < closed.head_position:
        limit = min(PAGE_SIZE, closed.head_position - cursor.position)
        page = await read_page(tx.session, branch_id, cursor.position, limit)
        cursor = follow_chain(branch_id, cursor, page)
        await fold_nodes(tx, page, merge)
    if cursor.hash.hex() != closed.head_hash:
        raise build_mismatch_error(tx.binding_id, position)


async def _name_existing_nodes(tx: Transaction, checksum: str, position: int) -> None:
    """Record the names that a plan found. Its operations refer to peers by name, and this gives their node ids."""
    updated: set[str] = set()
    async for updates in iter_observed_updates(tx, checksum):
        names = {update.destination_id: Name.build(update.kind, update.observed_identity) for update in updates}
        await _add_names(tx, names, position)
        updated.update(names)

    linked_peers: dict[tuple[str, str], str] = {}
    async for changes in iter_claim_changes(tx, checksum):
        names = {}
        for change in changes:
            # The claim on a new or an updated object has a name that it gets only if its operation succeeds.
            has_operation = is_operation_id(change.node) or change.node in updated
            if change.claim and change.claim.identity and not has_operation:
                names[change.node] = Name.build(change.kind, change.claim.identity)
            if change.claim and has_operation:
                for field, peer_id in change.claim.stated.links.items():
                    is_unchanged_peer = not is_operation_id(peer_id) and peer_id not in updated
                    if is_unchanged_peer and field not in change.contested:  # A link that has lost is not written.
                        linked_peers[change.node, field] = peer_id
        await _add_names(tx, names, position)
    if linked_peers:
        await name_renamed_peers(tx, checksum, linked_peers, position)


async def _add_names(tx: Transaction, names: Mapping[str, Name], position: int) -> None:
    def add_names(index: NodeIndex) -> None:
        for node_id, name in names.items():
            index.add_lookup_name(node_id, name, position)

    if names:
        index = await NodeIndex.load(tx, names)
        await asyncio.to_thread(add_names, index)
        await index.save()
