"""Keep a narrow pass from writing what a whole plan would hold.

The two plans of an excerpt see every rule about an object and its peers. The rules in this table also look at unrelated
objects, so each needs a check. **Nothing makes a new rule of that kind safe by itself.** The test
``test_narrow_guards.py`` therefore fails until every guard and every input of the planner is assigned to a check. It
cannot see a rule that only skips a row or a link, so consider those too.

====================================  ===========================================  ==============================
Rule                                  Check                                        Function
====================================  ===========================================  ==============================
Creates, adoptions, deletes and       Every row stays in its place, with the same  ``edits.find_edits``,
releases                              id and object. Only updates are planned.     ``require_plain_updates``
Renames, names that look alike,       No part of any key changes.                  ``list_compared_fields``
unique values
Serial numbers                        No serial number changes.                    ``list_compared_fields``
Cables, ambiguous references, and     No link changes.                             ``list_compared_fields``
objects that a link keeps in use
Duplicates and missing names          No row changes in a kind that has such rows. ``require_plain_edits``
Mass loss, collapsed and moved        Fewer than five objects of a kind change,    ``require_plain_edits``
values                                with those whose change is undecided.
``more_than``                         Every change that is not applied is in the   ``allows_narrow_passes``
                                      standing request, or was rejected.
Rules on fields                       No protected field changes while a request   ``require_own_allowance``
                                      waits.
Requests, rejections and keeps of     None concerns an object of the excerpt.      ``require_no_decisions``
any source
Names set by hand, and other doubted  The last whole plan had no doubt, and each   ``allows_narrow_passes``,
matches                               row has the name of its object.              ``find_settled_records``
Changed settings, a replaced or       The settings are confirmed, and nothing      ``require_confirmed_settings``
restored server                       needs a repair.
====================================  ===========================================  ==============================

Manual edits, conflicts, reverted changes and the other approval rules need no check. They depend only on the objects of
the excerpt, and on records that the ledger supplies in full.
"""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence

from ledger.core.schema import TEMPLATE_FIELD
from ledger.lifecycle.proposals import Backlog
from ledger.plan.claims import FoundValues
from producers.narrow.edits import Edit
from producers.narrow.errors import require
from producers.narrow.excerpt import Excerpt
from producers.narrow.index import Facts
from producers.planner.decisions import Decisions
from producers.planner.extract.mapping import CompiledMapping
from producers.planner.extract.records import SourceRecord
from producers.planner.extract.source import SourceSide
from producers.planner.match.serials import is_serial_field
from producers.planner.model import PlanningContext
from producers.planner.pipeline import DecidedPlan
from producers.planner.result import Footprint, Plan
from producers.planner.run import PlanningRun
from producers.planner.sync import OpenSync
from producers.planner.triage.mass_loss import MIN_MASS_LOSS
from producers.planner.triage.protected_fields import find_protected_changes
from producers.planner.writes.unique import list_unique_fields
from producers.sources.files import FileSource

# When a whole plan is made


def is_supported(run: PlanningRun, sync: OpenSync) -> bool:
    """Return whether a sync can have narrow passes at all."""
    is_default_branch = run.request.default_reader is None
    has_known_source = isinstance(sync.source, FileSource) or run.source_cache is not None
    counts_reads = run.cache_policy is None or run.cache_policy.full_resync_every > 0
    # The rows of an ``update_only`` entry compete for all objects of their kind, and a nested list can grow in a row.
    has_plain_entries = not any(entry.update_only or entry.for_each for entry in sync.mapping.entries)
    return is_default_branch and has_known_source and has_plain_entries and not counts_reads


def allows_narrow_passes(context: PlanningContext, extracted: SourceSide, decided: DecidedPlan, plan: Plan) -> bool:
    """Return False if a whole plan has anything that concerns all rows, or if the next pass must plan in any case."""
    ledger, sync = context.ledger, context.sync
    must_plan_again = plan.footprint is None or decided.needs_second_pass or ledger.failed_writes
    is_proposing = ledger.deliver != "direct" or ledger.decisions.proposal or plan.backlog != Backlog()
    # A doubt holds the changes of a switch's ports, even if the switch itself has no change.
    doubts_matches = decided.matches.doubts or ledger.decisions.rejected_matches or ledger.destination_change
    doubts_row_ids = any(issuer != sync.issuer for issuer in context.claims.issuers.values())
    # The approval rules count these before they are skipped.
    has_forbidden_deletes = ledger.max_deletes == 0 and decided.removals
    counts_other_changes = has_forbidden_deletes or not _waits_only_in_standing_request(ledger.decisions, decided)
    is_incomplete = sync.waiting or sync.incomplete_read or sync.missing_lists or sync.unreadable_rows
    # Only all rows together show when a warning about a column ends, or whether a filter leads through a list.
    needs_all_rows = extracted.collect_warnings(context.mapping) or extracted.has_list_filter
    obstacles = [must_plan_again, is_proposing, doubts_matches, doubts_row_ids, counts_other_changes]
    return not any([*obstacles, is_incomplete, needs_all_rows])


def _waits_only_in_standing_request(decisions: Decisions, decided: DecidedPlan) -> bool:
    """Return whether no waiting change counts towards ``more_than`` together with a new one.

    That is true of the changes of a second request, of a partial request, and of those that are postponed. The writer
    sees only the new plan, so it would not notice.
    """
    held_parts = [part for part in decided.parts if part.holds]
    if not held_parts:
        return not decisions.waiting_targets and not decisions.list_waiting_items()
    standing = decided.waits_for
    is_only_repeated = [part.duplicate_of for part in held_parts] == [standing]
    return is_only_repeated and decisions.waiting_targets.keys() == {standing} and not decisions.partial_requests


def find_settled_records(decided: DecidedPlan, plan: Plan) -> set[SourceRecord]:
    """Return the records that equal their objects once a whole plan is applied, with nothing to say about either."""
    footprint = plan.footprint
    if footprint is None:
        return set()
    node_ids = {line.destination_id for line in decided.unchanged}.union(footprint.updates) - footprint.open_nodes

    matches = decided.matches
    settled = set()
    for node_id, row in matches.rows_by_node.items():
        has_name_of_object = row.source_ref == matches.destination.get_ref(node_id)
        is_plain = not row.excluded_peers and row.record not in matches.holds.writes
        if node_id in node_ids and has_name_of_object and is_plain:
            settled.add(row.record)
    return settled


def find_ambiguous_kinds(extracted: SourceSide, decided: DecidedPlan) -> set[str]:
    """Return the kinds with a record that is merged into another, or has no identity, as a duplicate has none.

    The plan does not tell which other record such a one competes with.
    """
    planned = {row.record for row in decided.matches.rows}
    return {record.kind for record in extracted.records if record not in planned}


def count_undecided(context: PlanningContext, decided: DecidedPlan) -> dict[str, int]:
    """Return the number of objects with a row whose change is held, rejected or skipped, by kind."""
    node_ids: set[str | None] = set(_iter_nodes_of_decisions(context.ledger.decisions))
    for part in decided.parts:
        if part.holds:
            node_ids.update(part.content.targets)
        for line in part.content.lines:
            if line.disposition in ("held", "rejected", "problem"):
                node_ids.add(line.destination_id)
    return Counter(row.kind for node_id, row in decided.matches.rows_by_node.items() if node_id in node_ids)


def _iter_nodes_of_decisions(decisions: Decisions) -> Iterator[str]:
    """Yield the objects that any request, rejection or keep concerns, whichever source it belongs to."""
    yield from decisions.find_waiting_targets()
    yield from decisions.find_nodes_requested_by_others()
    items = [*decisions.list_waiting_items(), *decisions.list_rejected_items(), *decisions.proposed]
    for item in (*items, *decisions.undecided, *decisions.left_out, *decisions.kept_by_others):
        yield item.target
        yield item.recorded_target
        yield from (removed.id for removed in item.change.cascade)


# Before an excerpt is planned


def require_plain_edits(mapping: CompiledMapping, facts: Facts, edits: Sequence[Edit]) -> None:
    """Require that no edit has a field that the planner compares across objects, and that there are only a few."""
    counts = Counter(edit.kind for edit in edits)
    for kind, count in counts.items():
        is_few = count + facts.undecided.get(kind, 0) < MIN_MASS_LOSS
        require(is_few, f"several {kind} objects have a new or an undecided change")
    for edit in edits:
        require(edit.kind not in facts.ambiguous_kinds, f"some rows of {edit.kind} have the same name or none")
        compared = sorted(edit.fields & list_compared_fields(mapping, edit.kind))
        require(not compared, f"{edit.kind}.{', '.join(compared)} must be compared with other objects")


def list_compared_fields(mapping: CompiledMapping, kind: str) -> set[str]:
    """Return the fields of a kind whose change can depend on objects outside the excerpt.

    Every relationship is among them. Whether a link may be written depends on its peer's namesakes, on the other links
    of that peer, and on a former peer that a person has unlinked.
    """
    mapped = mapping.kinds[kind]
    fields = list_unique_fields(mapping.schema, kind)
    fields.update([TEMPLATE_FIELD], mapped.peer_kinds, mapped.identifiers, mapped.declared_identifiers)
    for entry in mapped.entries:
        fields.update(entry.identifiers)
        fields.update(field.name for field in entry.fields if field.qualify)
    fields.update(name for name in mapped.kind.attributes if is_serial_field(name))
    return fields


def require_no_decisions(excerpt: Excerpt, decisions: Decisions, footprint: Footprint) -> None:
    """Require that neither a decision nor the report of the last whole plan concerns any object of the excerpt."""
    concerned = footprint.open_nodes.union(_iter_nodes_of_decisions(decisions))
    require(concerned.isdisjoint(excerpt.nodes), "a changed or linked object has a conflict, a request or a decision")


# After it is planned


def require_plain_updates(decided: DecidedPlan, edits: Sequence[Edit], updates: Mapping[str, FoundValues]) -> None:
    """Require that a plan only writes the edited fields. ``updates`` are those of its footprint."""
    edited_fields = {edit.new.node_id: edit.fields for edit in edits}
    [part] = decided.parts
    for change in part.content.changes:
        is_update = change.action == "update" and change.target in updates and not change.steps
        is_unforced = not change.forced and not (change.line and change.line.undone_edits)
        require(is_update and is_unforced, "a change is not a plain update")
        written = updates[change.target]
        fields = {*written.values, *written.links, *written.peers}
        require(fields <= edited_fields.get(change.target, set()), "an edit affects another field or object")


def require_own_allowance(context: PlanningContext, decided: DecidedPlan, decisions: Decisions) -> None:
    """Require that no waiting change can count towards a rule on a field, together with a change of the plan."""
    changes = decided.parts[0].content.changes
    is_protected = any(find_protected_changes(context, changes).values())
    require(not (is_protected and decisions.waiting), "a protected field changes while a request waits")


def require_confirmed_settings(context: PlanningContext, sync: OpenSync) -> None:
    """Require that the plan confirms no new settings. Only all rows can show that those settings hide none."""
    ledger = context.ledger
    is_confirmed = context.sync.fingerprints == ledger.fingerprints and not sync.is_mapping_changed(ledger)
    require(is_confirmed and ledger.destination_change is None, "the settings are not confirmed yet")
