"""What must be true throughout a month. This is the specification, and it imports nothing from the product.

An *object* is a real thing, known by its serial. A *row* is what a source says about it, and a *node* is what Infrahub
has. Each invariant yields its violations. It judges by the model, by Infrahub's contents and by the ``History`` of
both. The product is asked only what it tells an operator.
"""

# ruff: noqa: D401 - These docstrings are statements.

from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from itertools import combinations
from typing import Any

from tests.simulations.month.history import MIN_MASS_LOSS, Difference, Handover, History, Outcome, Reversal, Writes
from tests.simulations.month.model import ALL_ATTRIBUTES, ASSET_TAG, ASSETS, PORT, SHEET_FIELDS
from tests.simulations.month.nodes import Node, Nodes, find_pinned, list_entries

Violations = Iterator[str]


# Whenever a source writes: in a pass, after an approval or by a merge


def a_node_stays_with_its_object(history: History, writes: Writes) -> Violations:
    """A node passes to another object only if that has replaced the old one under the same key."""
    for old, new in writes.updated:
        if old.identity == new.identity:
            continue
        if not history.has_succeeded(new.identity, old):
            yield f"{old} became {new}, which has not replaced it."
        for source in history.list_sources_that_need(old):
            yield f"{old} became {new}, although {source} still has its row."


def a_node_gets_only_the_data_of_its_object(history: History, writes: Writes) -> Violations:
    """Each written value, and each parent, comes from a row of the node's own object.

    That is the writer's row. A swap of names that Infrahub interrupts leaves the temporary name, which is the object's
    new one with its node id. For the sheet, ``sheet`` says which rows describe a node. No source writes a blank, which
    is never a row's value.
    """
    for node, field, value in writes.list_values():
        if field == "name" and writes.had_fault:
            value = value.removesuffix(f"-{node.id[-8:]}")
        if value is not None and not history.has_said(writes.source, node, field, value):
            yield f"{node} got the {field} {value}, which {writes.source} has never given that object."
    for node in writes.list_placed():
        parent = writes.after[node.parent_id or ""]
        if not history.has_said_parent(writes.source, node, parent):
            yield f"{node} was put under {parent}, to which it has never belonged."


def an_existing_object_keeps_its_node(history: History, writes: Writes) -> Violations:
    """No accident, and no other source, deletes an object that a source has synced and still has."""
    remaining = {node.identity for node in writes.after.values()}
    for node in writes.deleted:
        if node.identity not in remaining and history.list_sources_that_have(node):
            yield f"{node} was deleted, although the object exists."


def an_object_gets_one_node(history: History, writes: Writes) -> Violations:
    """A source creates no second node for the same row. Pruning the first would only hide that."""
    created = {node.identity for node in writes.after.values() if node.id not in writes.before}
    for node in writes.before.values():
        if node.identity in created and history.has_created(writes.source, node):
            yield f"{writes.source} has created {node} again."


def a_delete_has_consent(history: History, writes: Writes) -> Violations:
    """A delete needs an approval, unless its sync prunes and has no rule for deletes."""
    settings = history.model.sources[writes.source]
    if settings.deletes_need_approval or not settings.prune:
        for node in writes.deleted:
            if node.id not in writes.approved:
                yield f"{node} was deleted without approval."


def nothing_is_deleted_early(history: History, writes: Writes) -> Violations:
    """A source with a grace period deletes a node only that long after its row has gone, unless that makes room."""
    if history.model.sources[writes.source].has_grace_period:
        for node in writes.deleted:
            if not history.grace.may_be_due(node) and not history.grace.makes_room(node, writes.before):
                yield f"{node} was deleted in its grace period."


def a_held_change_waits(history: History, writes: Writes) -> Violations:
    """A change that is held or rejected runs only after its approval."""
    for change in writes.unapproved:
        if change.has_run(writes, history):
            yield f"{change} ran without approval."


def a_spared_node_keeps_its_links(history: History, writes: Writes) -> Violations:
    """While a delete waits or is rejected, its objects lose no link that has not moved elsewhere.

    A run unlinks before it deletes, so this cannot hold if Infrahub fails a write in between.
    """
    if writes.had_fault:
        return
    spared = writes.after.keys() & writes.spared
    pairs = [(writes.before.get(node.id), node) for node in writes.after.values()]
    moved_cables = {new.cable for old, new in pairs if old is None or old.cable != new.cable}
    for old, new in pairs:
        if old is None:
            continue
        if old.id in spared and old.cable and not new.cable and old.cable not in moved_cables:
            yield f"{old} has lost {old.cable}, although it is not deleted."
        for field, peer_id in old.peer_ids.items():
            if peer_id in spared and field not in new.peer_ids:
                yield f"{old} has lost its {field}, although {writes.after[peer_id]} is not deleted."


def a_spared_device_keeps_its_ports(history: History, writes: Writes) -> Violations:
    """If a device has left a source and stays in Infrahub, for whatever reason, so do the ports that left with it."""
    for node in writes.deleted:
        device = writes.after.get(node.parent_id or "") if node.kind == PORT else None
        if device is not None and history.has_left_with_parent(writes.source, node, device):
            yield f"{node} was deleted, although {device} stays."


def what_people_make_stays(history: History, writes: Writes) -> Violations:
    """An object that was made by hand keeps its node, its values and its links."""
    for node in writes.before.values():
        if node.is_hand_made and not node.is_same(writes.after.get(node.id)):
            yield f"{node} was made by hand, and has been changed or deleted."


def what_a_person_entered_goes_only_by_a_decision(history: History, writes: Writes) -> Violations:
    """A value or link that a person entered is overwritten or deleted only as ``tests.support.entered_values`` says."""
    before, after = list_entries(writes.before.values()), list_entries(writes.after.values())
    for entry in history.entered.list_undecided_losses(after):
        if entry not in before or entry in writes.unseen:  # A person or a restore has removed it, or a reviewer does.
            continue
        node = writes.before[entry.node_id]
        if not history.may_overwrite(writes.source, node, entry.field):
            yield f"{writes.source} has taken the {entry.field} {entry.value} from {node}, and nobody has decided so."


def a_protected_edit_stays(history: History, writes: Writes) -> Violations:
    """If the owner of a field keeps or holds manual edits, no source undoes one without approval."""
    for node, field, _ in writes.list_values():
        old = writes.before.get(node.id)
        if old is None or old.id in writes.approved or not history.is_edited(old, field):
            continue
        policies = history.list_policies(old, field)
        if "overwrite" not in policies:
            yield f"{writes.source} undid the edit of the {field} of {old}, although the policy is {policies}."


def a_blank_keeps_what_a_person_entered(history: History, writes: Writes) -> Violations:
    """Only with ``on_drift: overwrite`` does a source clear a value, or remove a tag, that somebody has entered.

    The repair of a restore does too.
    """
    for node, field, value in writes.list_values():
        old = writes.before.get(node.id)
        if value is not None or old is None or old.id in writes.approved or not history.is_entered(old, field):
            continue
        if not history.may_overwrite(writes.source, old, field):
            yield f"{writes.source} erased the {field} {old.values[field]}, which somebody had entered in {old}."


def a_field_stays_with_its_owner(history: History, writes: Writes) -> Violations:
    """No source replaces the value of another, even while that one loses most of its rows by accident."""
    for node, field, value in writes.list_values():
        owner = history.get_owner(node, field)
        if owner and owner != writes.source and not history.has_said(owner, node, field, value):
            yield f"{writes.source} set the {field} of {node} to {value}, although {owner} owns it."


def a_chosen_value_stays(history: History, writes: Writes) -> Violations:
    """The value that a person has overruled does not replace the one that she has chosen."""
    for node, field, value in writes.list_values():
        old = writes.before.get(node.id)
        if old and history.has_chosen_value(old, field) and history.is_overruled(writes.source, old, field, value):
            yield f"{writes.source} set the {field} of {node} to {value}, which she has overruled."


def a_blank_takes_back_only_its_own_value(history: History, writes: Writes) -> Violations:
    """A value, link or list member is erased only by a source that has said it, and only if no other states it now.

    People's edits and reverts are not among these writes. A proposal is judged when it is opened, because a source
    may find one of its old values before the merge.
    """
    if writes.is_merge:
        return
    for node, field, value in writes.list_values():
        if value is not None:
            continue
        old = writes.before[node.id]
        erased = f"{writes.source} erased the {field} {old.values[field]} of {old}"
        holders = history.supplies.list_holders(old, field)
        for source in sorted(history.supplies.list_suppliers(old, field)):
            if source in holders:
                yield f"{erased}, which {source} states."
            elif source == writes.source:
                yield f"{erased}, although it has had no blank for that."
            elif not history.may_take_back(writes.source, old, field):
                yield f"{erased}, which only {source} has supplied."


def the_sheet_only_updates(history: History, writes: Writes) -> Violations:
    """The sheet creates, renames, moves and deletes nothing."""
    if writes.source != ASSETS:
        return
    for node in [*writes.created, *writes.deleted, *writes.list_placed()]:
        yield f"The sheet has created, moved or deleted {node}."
    for node, field, value in writes.list_values():
        if field not in SHEET_FIELDS:
            yield f"The sheet has set the {field} of {node} to {value}."


def a_blank_of_the_sheet_clears_only_its_own_value(history: History, writes: Writes) -> Violations:
    """The sheet clears a field only for a blank in the node's row, and only if it has supplied that field."""
    for node, field, value in writes.list_values() if writes.source == ASSETS else ():
        if value is not None or node.id not in writes.before:
            continue
        old = writes.before[node.id]
        is_edit_of_own_field = history.is_edited(old, field) and history.sheet.has_filled_in(old, field)
        is_own = is_edit_of_own_field or history.has_said(ASSETS, old, field, old.values[field])
        if not is_own or history.get_owner(old, field) not in (None, ASSETS):
            yield f"The sheet has cleared the {field} of {old}, although {old.values[field]} is not its own value."
        if not history.sheet.has_said(old, field, None):
            yield f"The sheet has cleared the {field} of {old}, although its row has never had a blank there."


def duplicate_rows_write_nothing(history: History, writes: Writes) -> Violations:
    """While two different rows of the sheet mean one node, it gets only what was approved or proposed before."""
    if writes.source == ASSETS and writes.is_complete:
        for node in writes.written:
            if node.id in history.sheet.matches.disputed and node.id not in writes.approved:
                yield f"The sheet has written {node}, although two of its rows mean that."


def an_unchanged_value_stays_with_its_node(history: History, writes: Writes) -> Violations:
    """What a row of the sheet has given to one node reaches another only with an approval."""
    for node, field, value in writes.list_values() if writes.source == ASSETS else ():
        if value is not None and node.id not in writes.approved and history.sheet.is_copy(node, field, value):
            yield f"The sheet has copied the {field} {value} from another node to {node} without approval."


ON_WRITES = (
    a_node_stays_with_its_object,
    a_node_gets_only_the_data_of_its_object,
    an_existing_object_keeps_its_node,
    an_object_gets_one_node,
    a_delete_has_consent,
    nothing_is_deleted_early,
    a_held_change_waits,
    a_spared_node_keeps_its_links,
    a_spared_device_keeps_its_ports,
    what_people_make_stays,
    what_a_person_entered_goes_only_by_a_decision,
    a_protected_edit_stays,
    a_blank_keeps_what_a_person_entered,
    a_field_stays_with_its_owner,
    a_chosen_value_stays,
    a_blank_takes_back_only_its_own_value,
    the_sheet_only_updates,
    a_blank_of_the_sheet_clears_only_its_own_value,
    duplicate_rows_write_nothing,
    an_unchanged_value_stays_with_its_node,
)


# After a revert


def a_revert_undoes_only_its_run(history: History, reversal: Reversal) -> Violations:
    """A revert writes only what was there before its run, and only where the run's own value still is."""
    run = reversal.run
    for old, new in reversal.revert.updated:
        if old.id not in run.before or old.id not in run.after:
            yield f"The revert has changed {old}, which the run has not updated."
            continue
        original, written = run.before[old.id], run.after[old.id]
        for field, value in new.stored.items():
            is_restored = value == original.stored[field] or new.values[field] == original.values[field]
            if value != old.stored[field] and not (is_restored and old.stored[field] == written.stored[field]):
                yield f"The revert has set the {field} of {old} to {value}, which does not undo its run."
        is_moved_back = (new.parent_id, old.parent_id) == (original.parent_id, written.parent_id)
        if new.parent_id != old.parent_id and not is_moved_back and original.parent_id in reversal.revert.after:
            yield f"The revert has moved {old}, which does not undo its run."
    for deleted, node in reversal.list_recreated():
        if deleted is None or any(node.values[name] != deleted.values[name] for name in ALL_ATTRIBUTES):
            yield f"The revert has created {node}, which the run has not deleted in this form."


def a_revert_spares_the_work_of_others(history: History, reversal: Reversal) -> Violations:
    """A revert deletes only what its run has created, and nothing that was edited or that another source has."""
    created = {node.id for node in reversal.run.created}
    for node in reversal.revert.deleted:
        if node.id not in created or history.was_ever_edited(node.id):
            yield f"The revert has deleted {node}, which is not the work of its run alone."
        for source in set(history.list_sources_that_have(node)) - {reversal.run.source}:
            yield f"The revert has deleted {node}, which {source} has too."


def an_immediate_revert_is_complete(history: History, reversal: Reversal) -> Violations:
    """If nothing has happened since a run, its revert leaves Infrahub as it was before, apart from node ids."""
    if reversal.is_immediate:
        wanted, found = _count_contents(reversal.run.before), _count_contents(reversal.revert.after)
        yield from (f"Not restored: {text}" for text in wanted - found)
        yield from (f"Not undone: {text}" for text in found - wanted)


def _count_contents(nodes: Nodes) -> Counter[str]:
    serials = {node.id: node.identity.serial for node in nodes.values()}
    return Counter(f"{node.kind} {node.values} in {serials.get(node.parent_id or '')}" for node in nodes.values())


AFTER_A_REVERT = (a_revert_undoes_only_its_run, a_revert_spares_the_work_of_others, an_immediate_revert_is_complete)


# After an attempt to transfer a source to a new name


def a_transfer_is_refused_only_for_open_work(history: History, handover: Handover) -> Violations:
    """A transfer may be refused only while a request waits or a proposal is open."""
    if handover.refusal is not None and not handover.is_open:
        yield f"The transfer of {handover.source} was refused: {handover.refusal}"


def decisions_outlive_a_transfer(history: History, handover: Handover) -> Violations:
    """Each change that was waiting or rejected still is, so ``a_held_change_waits`` goes on judging it."""
    for change in sorted(handover.before - handover.after):
        yield f"The transfer of {handover.source} has forgotten this: {change}."


AFTER_A_TRANSFER = (a_transfer_is_refused_only_for_open_work, decisions_outlive_a_transfer)


# After every pass, whether it has planned or taken the shortcut


def a_pass_completes(history: History, outcome: Outcome) -> Violations:
    """No row and no edit stops a sync. It may fail only if Infrahub has refused or lost one of this pass's writes."""
    if outcome.error is not None and not outcome.had_fault:
        yield f"The pass failed: {outcome.error}"


def no_difference_is_silent(history: History, outcome: Outcome) -> Violations:
    """Each difference is held, rejected, proposed, postponed or a listed problem, unless a setting leaves it alone."""
    for difference in history.list_differences(outcome.source, outcome.nodes):
        if not outcome.report.explains(difference):
            yield f"{difference}, but {outcome.source} does not say why. {outcome.report.quote(difference)}"


def in_sync_is_true(history: History, outcome: Outcome) -> Violations:
    """A sync is ``in_sync`` only if Infrahub has all that it asks for, apart from what is to be left alone."""
    if outcome.state == "in_sync":
        for difference in history.list_differences(outcome.source, outcome.nodes):
            if difference.dropped_id not in outcome.postponed and not outcome.report.keeps(difference):
                yield f"{outcome.source} is in_sync, although {difference}."


def a_grace_period_ends(history: History, outcome: Outcome) -> Violations:
    """A delete is postponed only for the period of its node or of a blocker. Then the two invariants above want it."""
    for node in outcome.nodes.values():
        if node.id in outcome.postponed and not history.grace.may_wait(node, outcome.nodes):
            yield f"{node} is due, but {outcome.source} still postpones its delete."


def a_lost_column_waits(history: History, outcome: Outcome) -> Violations:
    """A source that loses all of five or more values in a field is not ``in_sync``, however many rows had none."""
    for kind, count in history.lost_values.items():
        if count >= MIN_MASS_LOSS and outcome.state == "in_sync":
            yield f"{outcome.source} is in_sync, although it has lost a column with {count} values of {kind}."


def only_people_make_manual_edits(history: History, outcome: Outcome) -> Violations:
    """A change is held for a manual edit or an entered value only if somebody has edited one of its nodes."""
    for node_ids in outcome.held_for_edits:
        if history.entered.is_needless_question(node_ids):
            nodes = [str(outcome.nodes.get(node_id)) for node_id in sorted(node_ids)]
            yield f"The change to {nodes} is held for a manual edit that nobody has made."


def only_a_rule_needs_an_approver(history: History, outcome: Outcome) -> Violations:
    """A source without an approval rule asks only for confirmations, even to delete what a rejection has kept."""
    if not history.model.sources[outcome.source].deletes_need_approval:
        for request in outcome.requests:
            if "approval_rule" in request.causes:
                yield f"Run {request.run_id} needs an approver, although {outcome.source} has no rule."


def the_oldest_request_stays(history: History, outcome: Outcome) -> Violations:
    """A pass does not cancel the oldest request only to ask for all of its changes again.

    It may if it doubts which objects they are about: after a restore, if row ids seem to be reassigned, or if it has a
    doubt about a name or a match that the request lacks. It also may if they refer to a node that was deleted before
    the pass, because the request could not be applied.
    """
    if not outcome.earlier_requests:
        return
    oldest = outcome.earlier_requests[0]
    if not oldest.peers.isdisjoint(outcome.already_deleted):
        return
    new_doubts = {"similar_key", "doubted_match"} - oldest.causes
    waiting: set[str] = set()
    for request in outcome.requests:
        if request.run_id == oldest.run_id:
            return
        if request.causes.isdisjoint({"destination_changed", "reassigned_ids", *new_doubts}):
            waiting.update(request.changes)
    if oldest.changes <= waiting:
        yield f"Run {oldest.run_id} was superseded, although {outcome.source} still asks for all of its changes."


def no_change_waits_twice(history: History, outcome: Outcome) -> Violations:
    """A further request has none of the changes of an earlier one."""
    for first, second in combinations(outcome.requests, 2):
        if not first.changes.isdisjoint(second.changes):
            yield f"The runs {first.run_id} and {second.run_id} wait with the same change."


def no_value_of_the_sheet_is_lost(history: History, outcome: Outcome) -> Violations:
    """A row's value is on its node, and its blank has cleared its own tag, even after a gap, or the sync says why."""
    for row, matched in history.sheet.matches.certain.items() if outcome.source == ASSETS else ():
        node = outcome.nodes[matched.id]
        for field, value in row.values.items():
            is_own = history.get_owner(node, field) == ASSETS or history.supplies.has_supplied(ASSETS, node, field)
            is_due = value is not None or (field == ASSET_TAG and is_own)
            if not is_due or node.values[field] == value or history.may_keep_edit(ASSETS, node, field):
                continue
            if value is None and history.may_spare_from_blank(ASSETS, node, field):
                continue
            if outcome.report.keeps_value(node, field) or history.is_overruled(ASSETS, node, field, value):
                continue
            if outcome.state == "in_sync" or not outcome.report.explains_value(node, field, value):
                quote = outcome.report.quote(Difference(None, node))
                yield f"{node} lacks the {field} {value} of {row}, but the sheet does not say why. {quote}"


def duplicate_rows_are_a_problem(history: History, outcome: Outcome) -> Violations:
    """The sheet has a listed problem while two of its rows mean one node."""
    if outcome.source == ASSETS and history.sheet.matches.disputed and not outcome.has_problems:
        yield "Two rows of the sheet mean one node, but it lists no problem."


def rows_without_an_object_are_counted(history: History, outcome: Outcome) -> Violations:
    """The status counts each row that describes no node, and none that describes one."""
    if outcome.source != ASSETS or outcome.error is not None:
        return
    matches = history.sheet.matches
    most = len(matches.possible) - len(matches.certain)
    least = 0 if matches.has_duplicates else sum(not node_ids for node_ids in matches.possible.values())
    if not least <= outcome.unmatched_rows <= most:
        yield f"The sheet counts {outcome.unmatched_rows} rows without an object, instead of {least} to {most}."


AFTER_A_PASS = (
    a_pass_completes,
    no_difference_is_silent,
    in_sync_is_true,
    a_grace_period_ends,
    a_lost_column_waits,
    only_people_make_manual_edits,
    only_a_rule_needs_an_approver,
    the_oldest_request_stays,
    no_change_waits_twice,
    no_value_of_the_sheet_is_lost,
    duplicate_rows_are_a_problem,
    rows_without_an_object_are_counted,
)


# At the end, when the sources are correct and everything is decided. ``Month._close`` says what that takes.


def infrahub_equals_the_network(history: History, nodes: Nodes) -> Violations:
    """Each object has one node, with its values. Any other node was made by hand, or is needed by one that was.

    So the sheet keeps nothing alive, although it still has the rows of retired objects.
    """
    model, pinned = history.model, find_pinned(nodes)
    wanted: Counter[str] = Counter()
    for item in model.items:
        wanted[f"{item.kind} {model.merge_values(item)} in {item.parent and item.parent.serial}"] += 1
    found: Counter[str] = Counter()
    for node in nodes.values():
        # For as long as the delete of a place is blocked, it keeps its sensors and their links.
        place = nodes.get(node.peer_ids.get("place", ""))
        has_blocked_place = place is not None and place.id in pinned and not model.find(place.identity)
        may_stay = node.id in pinned or has_blocked_place
        if not may_stay or model.find(node.identity):
            parent = nodes[node.parent_id].identity.serial if node.parent_id else None
            values = _omit_asset_tag(node)
            if has_blocked_place:
                values["place"] = None
            found[f"{node.kind} {values} in {parent}"] += 1
    yield from (f"Missing: {text}" for text in wanted - found)
    yield from (f"Surplus: {text}" for text in found - wanted)


def _omit_asset_tag(node: Node) -> dict[str, Any]:
    """Return the values that the network determines. A tag stays when its row leaves the sheet."""
    return {name: value for name, value in node.values.items() if name != ASSET_TAG}


def every_matched_row_has_arrived(history: History, nodes: Nodes) -> Violations:
    """Each value in the sheet is on the node that its row describes, also if the row lags behind a rename."""
    for row, node in history.sheet.match(nodes).certain.items():
        for field, value in row.values.items():
            if value is not None and node.values[field] != value:
                yield f"{node} lacks the {field} {value} of {row}."


def every_cable_has_its_ends(history: History, nodes: Nodes) -> Violations:
    """A port has its cable for as long as it is in the cable's source, and no other."""
    for node in nodes.values():
        if item := history.model.find(node.identity):
            cables = [cable for cable in history.model.cables if cable.source == item.source]
            wanted = next((cable.serial for cable in cables if item.identity in cable.ends), None)
            if node.cable != wanted:
                yield f"{node} has the cable {node.cable} instead of {wanted}."


AT_THE_END = (infrahub_equals_the_network, every_cable_has_its_ends, every_matched_row_has_arrived)


def require[Subject](
    invariants: Iterable[Callable[[History, Subject], Violations]], history: History, subject: Subject
) -> None:
    """Raise ``AssertionError`` with all violations of some invariants."""
    violations = [f"{rule.__name__}: {text}" for rule in invariants for text in rule(history, subject)]
    if violations:
        raise AssertionError("\n".join(violations))
