"""Find the writes that resulted from resolving a conflict, and the person who resolved it (ADR 0081).

For example, a spreadsheet owns the serial number of ``sw1``, and NetBox has a different serial number. The log then
records these events::

    12  conflict.resolved   Grace chooses NetBox's serial B, for CHG-77.
    15  operation.applied   The scheduler writes B. Its plan marks the serial as chosen.
    31  operation.applied   The scheduler writes C, because NetBox now owns the serial.

Only event 15 is attributed to Grace, because she chose B and not C. The ownership records show only that NetBox won the
conflict, which is true for both writes. This module therefore reads the plan to learn whether a value was chosen, and
reads the log to learn who chose it.
"""

from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence, Set
from typing import Any, NamedTuple

from ledger.audit.history.field_names import read_field_names
from ledger.audit.history.signoff import Signoff
from ledger.ownership.disputes import collect_disputed_values, has_same_dispute
from ledger.store.changes import ChosenWrite, LoggedRun, Resolution, Selection, WrittenField
from ledger.store.history import END_OF_LOG
from ledger.store.ledger import Ledger


class RecordedChoice(NamedTuple):
    """A resolution of one field's conflict, and the value or the peer's id that the person saw and chose."""

    decision: Signoff
    value: Any


async def find_choices_of_writes(
    ledger: Ledger, binding_id: int, writes: Collection[WrittenField]
) -> dict[WrittenField, Signoff]:
    """Return the decision behind each of a binding's writes that has one."""
    resolutions = await _list_resolutions(ledger, binding_id, {write.run.log_id for write in writes})
    resolved_ids = _collect_node_ids(resolutions)
    candidates: dict[LoggedRun, list[WrittenField]] = defaultdict(list)
    for write in writes:
        if write.node_id in resolved_ids or not resolved_ids.isdisjoint(write.peer_ids):
            candidates[write.run].append(write)
    if not candidates:
        return {}

    decisions: dict[WrittenField, Signoff] = {}
    for run, start in (await ledger.changes.read_run_starts(list(candidates))).items():
        decisions |= await _find_choices_of_run(ledger, run, start, candidates[run], resolutions)
    return decisions


async def _find_choices_of_run(
    ledger: Ledger, run: LoggedRun, start: int, writes: Sequence[WrittenField], resolutions: Sequence[Resolution]
) -> dict[WrittenField, Signoff]:
    heads = await _read_heads(ledger, run.log_id, start)
    earlier = _select_earlier(resolutions, heads)
    if not earlier:  # This spares searching the large plan of a first load.
        return {}
    claims = await ledger.changes.read_claims_with(run, "chosen")
    choices = await _replay_resolutions(ledger, earlier, heads, claims.keys())

    by_field, by_link = {}, {}
    for (node_id, field), choice in choices.items():
        change = claims[node_id]
        if change.claim is None or field not in change.chosen:
            continue
        by_field[node_id, field] = choice.decision
        if field in change.claim.links:
            by_link[node_id, change.claim.links[field]] = choice.decision

    decisions = {}
    for write in writes:
        decision = by_field.get((write.node_id, write.field))
        # A link is chosen on its single end, such as a port's cable, but the plan may write it from the other end.
        for peer_id in filter(None, write.peer_ids):
            decision = decision or by_link.get((peer_id, write.node_id))
        if decision is not None:
            decisions[write] = decision
    return decisions


async def list_chosen_writes(ledger: Ledger, selection: Selection) -> list[ChosenWrite]:
    """Return the writes whose conflict resolution matters to the selection's person or reason."""
    if not selection.asks_for_author:
        return []
    binding_id = selection.binding.id
    merged_ids = {merge.branch_binding_id for merge in await ledger.history.list_merges(binding_id)}
    resolutions = await _list_resolutions(ledger, binding_id, merged_ids)
    if selection.reason_pattern is None:  # Otherwise all matter, because a run's reason yields to that of a choice.
        resolutions = [resolution for resolution in resolutions if resolution.body.actor == selection.actor]
    if not resolutions:
        return []

    writes = await ledger.changes.list_writes_around(selection, _collect_node_ids(resolutions))
    decisions = await find_choices_of_writes(ledger, binding_id, writes)
    return [ChosenWrite(write, decision.actor, decision.reason) for write, decision in decisions.items()]


async def read_chosen_values(ledger: Ledger, binding_id: int, node_id: str, at: int) -> dict[str, Any]:
    """Return the last value that a person has chosen for each field of a node, up to a position."""
    heads = await _read_heads(ledger, binding_id, at)
    for merge in await ledger.history.list_merges(binding_id):
        if merge.position <= at:
            heads[merge.branch_binding_id] = merge.head_position
    earlier = _select_earlier(await ledger.changes.list_resolutions(heads.keys()), heads)
    choices = await _replay_resolutions(ledger, earlier, heads, {node_id})
    return {field: choice.value for (_, field), choice in choices.items()}


async def _list_resolutions(ledger: Ledger, binding_id: int, merged_ids: Set[int]) -> list[Resolution]:
    """Return the resolutions of a binding, of its default branch and of some branches that were merged into it."""
    heads = await _read_heads(ledger, binding_id, END_OF_LOG)
    return await ledger.changes.list_resolutions({*heads, *merged_ids})


async def _read_heads(ledger: Ledger, log_id: int, position: int) -> dict[int, int]:
    """Return the last relevant position of each log, by binding id. A branch also builds on the default branch."""
    heads = {log_id: position}
    base = await ledger.ownership.read_base(log_id, position)
    if base is not None and base.binding_id is not None:
        heads[base.binding_id] = base.position or 0
    return heads


def _select_earlier(resolutions: Sequence[Resolution], heads: Mapping[int, int]) -> list[Resolution]:
    return [resolution for resolution in resolutions if resolution.position <= heads.get(resolution.log_id, 0)]


def _collect_node_ids(resolutions: Sequence[Resolution]) -> set[str]:
    node_ids: set[str] = set()
    for resolution in resolutions:
        node_ids.update(chosen.node_id for chosen in resolution.body.choices)
    return node_ids


async def _replay_resolutions(
    ledger: Ledger, resolutions: Sequence[Resolution], heads: Mapping[int, int], node_ids: Set[str]
) -> dict[tuple[str, str], RecordedChoice]:
    """Return the last choice that took effect for each field of some nodes, by node id and the field's name by then.

    A choice replaces the previous choice, so sources need not be compared. The person who chose is therefore still
    found after a transfer to another source.
    """
    choices = {}
    for log_id, position, recorded_at, body in resolutions:
        relevant = [chosen for chosen in body.choices if chosen.node_id in node_ids]
        if not relevant:
            continue
        relevant_ids = [chosen.node_id for chosen in relevant]
        shown = await ledger.ownership.read_at(log_id, body.shown_at, relevant_ids)
        recorded = await ledger.ownership.read_at(log_id, position, relevant_ids)
        field_names = await read_field_names(ledger, log_id, heads[log_id])
        decision = Signoff(principal=body.principal, actor=body.actor, reason=body.reason, at=recorded_at)
        for chosen in relevant:
            owned = recorded.get(chosen.node_id)
            if owned is None or not has_same_dispute(owned, shown.get(chosen.node_id), chosen.field):
                continue  # A run had just changed the values, so ``fold_choices`` has ignored this choice.
            disputed = collect_disputed_values(owned, chosen.field)
            field = field_names.find_present_name(chosen.kind, chosen.field, position)
            if field is not None and chosen.source in disputed:
                choices[chosen.node_id, field] = RecordedChoice(decision, disputed[chosen.source])
    return choices
