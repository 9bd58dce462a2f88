"""Build the coverage report, which has one line for every object that the planner considered.

The report includes the objects that the plan does not change. The review of a plan is built from this report.

For an update, the line records the values that Infrahub had at the time of planning. The writer uses these values to
detect a stale plan, and a revert uses them to undo the update.
"""

from collections import Counter
from collections.abc import Collection, Iterator, Sequence
from dataclasses import replace
from typing import Any

from ledger.core.text import format_duration, format_sources, join_reasons
from ledger.lifecycle.kept_objects import Keep
from ledger.lifecycle.kept_writes import KeptWrites
from ledger.plan.canonical import canonical_value
from ledger.plan.changes import PlanContent
from ledger.plan.coverage import (
    AFTER_RELEASE,
    CoverageLine,
    Difference,
    FieldConflict,
    LineTemplate,
    MappingEntry,
    Providers,
    UnchangedLine,
    describe_undone_edits,
)
from ledger.plan.dispositions import Disposition, select_most_urgent
from ledger.plan.ids import NodeId
from ledger.plan.model import DECODED, PlannedOperation
from producers.planner.deletes.plan import DeletePlan
from producers.planner.extract.mapping import CompiledMapping, EntryMapping
from producers.planner.extract.records import NodeRecord, ObjectRef, SourceRecord, format_row_number
from producers.planner.extract.references import encode_reference
from producers.planner.model import ComputedPlan, DesiredObject, Doubt, Draft, Matches, PlanningContext
from producers.planner.order.changes import OrderedChanges
from producers.planner.order.tiers import Edge, assign_tiers
from producers.planner.ownership.drift import UndoneEdits
from producers.planner.problems import Problems
from producers.planner.typed_secrets import is_typed_secret
from producers.planner.writes.diff import Diff, is_ignored

SOURCE_ID = "_source_id"
DESTINATION_ID = "_destination_id"
"""Extra identity keys that distinguish objects whose identity is incomplete or not unique."""


def build_coverage(
    context: PlanningContext, diff: Diff, ordered: OrderedChanges, undone: UndoneEdits, problems: Problems
) -> tuple[list[CoverageLine], list[UnchangedLine]]:
    """Return ``coverage`` and ``unchanged`` of a ``ComputedPlan``, in no particular order."""
    builder = _LineBuilder(context, problems)
    # The operations of drafts and deletes have provisional tiers. These have the final ones.
    final = {operation.operation_id: operation for operation in ordered.operations}
    doubts = _index_evidence(diff.matches.doubts)
    kept_by_others = KeptWrites(context.ledger.decisions.kept_by_others)
    lines = []
    for draft in ordered.drafts:
        tier = final[draft.operation_id].tier
        line_of_write = builder.cover_write(draft, tier, undone.notes.get(draft.record, ()), doubts.get(draft.record))
        recreates = undone.recreated.get(draft.record) if line_of_write.undone_edits else None
        line_of_write = _add_node_ids(line_of_write, draft, diff.matches, recreates)
        if line_of_write.undone_edits:
            line_of_write = _add_overridden_keeps(line_of_write, kept_by_others)
        lines.append(line_of_write)
    unchanged = []
    for item in diff.unchanged:
        if problems.is_skipped(item.record):
            continue
        line = builder.cover_unchanged(item)
        if isinstance(line, UnchangedLine):
            unchanged.append(line)
        else:
            lines.append(line)
    lines += builder.cover_skipped_rows(diff)
    for node, operation in ordered.recorded:
        lines.append(builder.cover_recorded_delete(node, final[operation.operation_id]))
    for operation in ordered.delete_plan.operations:
        lines.append(cover_delete(final[operation.operation_id], context.providers, orphan_of=context.source))
    for blocked in cover_blocked_deletes(ordered.delete_plan, context.providers):
        keep = ordered.kept_blocked.get(blocked.destination_id or "")
        lines.append(blocked if keep is None else _mark_kept(blocked, keep))
    lines += _cover_postponed_deletes(context, ordered.delete_plan)
    lines += _cover_spared_nodes(context, ordered.delete_plan)
    if context.records_deletes:
        lines += builder.cover_unmatched_nodes(diff.matches)
    return lines, unchanged


def _add_node_ids(line: CoverageLine, draft: Draft, matches: Matches, recreates: NodeId | None) -> CoverageLine:
    """Return the line of a write with the ids by which rules count peers, and keeps and rejections outlast renames."""
    new_peer_ids: dict[str, list[str | None]] = {}
    for link in draft.operation.relationships or ():
        if line.action == "update" and link.field not in line.differences:
            continue
        object_ids = matches.get_ids(ObjectRef.build(kind, identity) for kind, identity in link.typed_peers)
        peer_ids: list[str | None] = [item if item in matches.destination.nodes else None for item in object_ids]
        if line.action == "update" or recreates is not None or any(peer_ids):
            new_peer_ids[link.field] = peer_ids
    if not new_peer_ids and recreates is None:
        return line
    return line.model_copy(update={"new_peer_ids": new_peer_ids, "recreates": recreates})


def _add_overridden_keeps(line: CoverageLine, kept_by_others: KeptWrites) -> CoverageLine:
    run_ids = kept_by_others.list_runs(line)
    if not run_ids:
        return line
    note = f"a person has kept the edit in run {run_ids[-1]}"
    return line.model_copy(update={"overridden_keeps": run_ids, "reason": join_reasons([line.reason or "", note])})


def _index_evidence(doubts: Sequence[Doubt]) -> dict[SourceRecord, str]:
    """Return why each doubted row may describe another object. A row's own evidence precedes that of its rival."""
    evidence = {record: doubt.evidence for doubt in doubts for record in doubt.records}
    return evidence | {doubt.records[0]: doubt.evidence for doubt in doubts}


def record_remaining_differences(computed: ComputedPlan, content: PlanContent) -> PlanContent:
    """Return a plan whose changes record their remaining differences, so that skipped changes still report them."""
    desired = {draft.operation.target: draft.desired for draft in computed.drafts}
    changes = []
    for change in content.changes:
        remaining = None
        if change.target in desired:
            remaining = _explain_remaining_difference(desired[change.target], computed.problems)
        elif change.line is not None and change.line.conflicts:  # A forced claim, whose line has no other notes.
            remaining = change.line.reason
        changes.append(replace(change, remaining_difference=remaining) if remaining else change)
    return replace(content, changes=changes)


def _explain_remaining_difference(item: DesiredObject, problems: Problems) -> str | None:
    """Return why an object will still differ from its row after the plan, if it will."""
    reasons = [*item.unwritable, *item.kept, *problems.explain_skipped_fields(item.record)]
    reasons += [f"the new {name} was {note}" for name, note in item.rejected.items()]
    # One reason for each field is enough, even if a list keeps a hundred peers.
    reasons += {skipped.unlink.field: skipped.reason for skipped in item.skipped_unlinks}.values()
    for conflict in item.conflicts:
        if conflict.is_lost:
            field = f"`{conflict.field}` of a linked object" if conflict.peer else f"`{conflict.field}`"
            reasons.append(f"the field {field} is not updated, because {format_sources(conflict.owner)} owns it")
    return join_reasons(dict.fromkeys(reasons)) or None


def _classify_remaining_difference(item: DesiredObject, problems: Problems) -> Disposition | None:
    dispositions = problems.list_link_dispositions(item.record)
    dispositions += [skipped.disposition for skipped in item.skipped_unlinks]
    if item.unwritable or problems.get_skipped_values(item.record):
        dispositions.append("problem")
    if item.kept:
        dispositions.append("left_alone")
    if item.rejected:
        dispositions.append("rejected")
    for conflict in item.conflicts:
        if conflict.is_lost:
            dispositions.append(conflict.disposition)
    return select_most_urgent(dispositions)


def get_source_id(record: SourceRecord) -> str:
    """Return an id that distinguishes a row from the other rows of its entry, for when its identity does not."""
    return record.row_id or f"row {format_row_number(record.row_number, record.item_numbers)}"


def cover_delete(
    operation: PlannedOperation, providers: Providers, *, orphan_of: str | None = None, origin: str | None = None
) -> CoverageLine:
    """Return the line of an executed delete that has its final tier. The operation itself has the deleted values."""
    copied = operation.model_dump(include={"kind", "identity", "tier", "operation_id", "destination_id"})
    return CoverageLine(action="remove", providers=providers, orphan_of=orphan_of, origin=origin, **copied)


def cover_blocked_deletes(plan: DeletePlan, providers: Providers) -> list[CoverageLine]:
    """Return the lines of the objects that were to be deleted, but stay."""
    return [
        CoverageLine(
            kind=plan.objects[node_id].kind,
            identity=plan.objects[node_id].identity,
            action="skip",
            destination_id=NodeId(node_id),
            reason=f"it cannot be deleted, because {reason}",
            disposition="problem",
            blocker=reason,
            problem=plan.outer_causes[node_id].key if node_id in plan.outer_causes else None,
            providers=providers,
        )
        for node_id, reason in plan.blocked.items()
    ]


def _mark_kept(blocked: CoverageLine, keep: Keep) -> CoverageLine:
    reason = f"it stays, because {keep.rejection.principal.name} kept it in run {keep.run_id}"
    return blocked.model_copy(update={"reason": reason, "disposition": "left_alone", "blocker": None, "problem": None})


def _cover_postponed_deletes(context: PlanningContext, plan: DeletePlan) -> Iterator[CoverageLine]:
    undated = f"{format_duration(context.sync.prune_after or 0)} after this sync"
    for node_id, due_at in plan.postponed.items():
        node = context.destination.nodes[node_id]
        when = undated if due_at == AFTER_RELEASE else f"at {due_at}"
        yield CoverageLine(
            kind=node.kind,
            identity=node.identity or {DESTINATION_ID: node_id},
            action="skip",
            destination_id=NodeId(node_id),
            reason=f"it will be deleted when its grace period ends {when}, unless its row returns",
            disposition="left_alone",
            due_at=due_at,
            providers=context.providers,
        )


def _cover_spared_nodes(context: PlanningContext, plan: DeletePlan) -> Iterator[CoverageLine]:
    for node_id, why in plan.spared.items():
        node = context.destination.nodes[node_id]
        yield CoverageLine(
            kind=node.kind,
            identity=node.identity or {DESTINATION_ID: node_id},
            action="skip",
            destination_id=NodeId(node_id),
            reason=f"it stays, because {why.clause}",
            disposition="left_alone",
            providers=context.providers,
        )


class _LineBuilder:
    """Builds the lines that belong to a mapping entry. Only the lines of a ``DeletePlan`` have no entry."""

    def __init__(self, context: PlanningContext, problems: Problems) -> None:
        self._context = context
        self._problems = problems
        self._kind_tiers = _compute_kind_tiers(context.mapping)
        # The fields that all lines of a mapping entry share. Most lines are copies of these with an identity.
        # Pydantic is slow to fill in the defaults without validation, so that is done only once.
        blank = CoverageLine.model_construct(kind="", identity={}, action="none", providers=context.providers)
        self._base_lines = {entry.index: self._build_base_line(blank, entry) for entry in context.mapping.entries}
        self._templates = {index: LineTemplate(line) for index, line in self._base_lines.items()}
        # Documents and reverts add to the lines of unchanged objects, and ``--only`` selects and explains them.
        self._needs_full_lines = not context.is_sync or bool(context.options.only)

    def _build_base_line(self, blank: CoverageLine, entry: EntryMapping) -> CoverageLine:
        filters = [
            {
                "field": ".".join(condition.path),
                "operation": condition.operation,
                "value": canonical_value(condition.value, kind=entry.kind, field="filters"),
            }
            for condition in entry.filters
        ]
        values = {
            "kind": entry.kind,
            "tier": self._kind_tiers[entry.kind],
            "entry": MappingEntry(index=entry.index, name=entry.row_set),
            "filters": filters,
        }
        return blank.model_copy(update=values)

    def _build_line(self, entry: EntryMapping, /, **values: Any) -> CoverageLine:
        """Return a line of a mapping entry, from values that are in canonical form already."""
        return CoverageLine.model_validate(vars(self._base_lines[entry.index]) | values, context=DECODED)

    # Rows

    def cover_write(self, draft: Draft, tier: int, undone: Collection[str], doubt: str | None) -> CoverageLine:
        """Return the line of a create or an update. It shows the final values, also if a step writes them."""
        update_fields = {} if draft.node is None else self._describe_update(draft, draft.node)
        undone_edits = sorted(undone)
        notes = [f"this change {describe_undone_edits(undone_edits)}"] if undone_edits else []
        if doubt is not None:
            notes.append(doubt)
        if remaining := _explain_remaining_difference(draft.desired, self._problems):
            notes.append(remaining)
        return self._build_line(
            draft.record.entry,
            identity=draft.operation.identity,
            action=draft.operation.action,
            tier=tier,
            operation_id=draft.operation_id,
            reason=join_reasons(notes) or None,
            undone_edits=undone_edits,
            conflicts=list(draft.desired.conflicts),
            shared_with=self._context.claims.list_other_claimants(draft.desired.id),
            origin=draft.record.origin or None,
            client_id=draft.record.client_id,
            **update_fields,
        )

    def _describe_update(self, draft: Draft, node: NodeRecord) -> dict[str, Any]:
        observed = self._context.destination.describe_fields(node, draft.changed)
        desired = draft.operation.field_values
        peer_ids = {}  # These ids let the freshness check recognise the replaced peers even after a rename.
        for name in draft.list_changed_links():
            if pointers := node.get_pointers(name):
                peer_ids[name] = sorted(pointer.id for pointer in pointers)
        return {
            "destination_id": node.id,
            "differences": {name: Difference(observed=observed[name], desired=desired[name]) for name in draft.changed},
            "inherited": sorted(set(node.inherited).intersection(draft.changed)),
            "peer_ids": peer_ids,
        }

    def cover_unchanged(self, item: DesiredObject) -> CoverageLine | UnchangedLine:
        """Return the line of an object without a write. It counts as skipped if it still differs from its row."""
        record, reason = item.record, _explain_remaining_difference(item, self._problems)
        has_nothing_to_review = reason is None and not item.conflicts
        if has_nothing_to_review and not self._needs_full_lines:
            return UnchangedLine(self._templates[record.entry.index], item.row.ref.text, item.id)
        values = {"identity": item.row.ref.identity, "destination_id": item.id, "client_id": record.client_id}
        if has_nothing_to_review:  # As for most objects of a document or with --only, so save the cost of validation.
            return self._base_lines[record.entry.index].model_copy(update=values)
        action = "skip" if reason else "none"
        values["disposition"] = _classify_remaining_difference(item, self._problems)
        return self._build_line(record.entry, action=action, reason=reason, conflicts=list(item.conflicts), **values)

    def cover_skipped_rows(self, diff: Diff) -> Iterator[CoverageLine]:
        """Yield the line of each skipped row, with the reason."""
        matches = diff.matches
        for record in matches.unidentified:
            yield self._cover_skipped(record, self._build_partial_identity(record))
        skipped = [row for row in matches.rows if self._problems.is_skipped(row.record)]
        uses = Counter((row.record.entry.index, row.ref) for row in skipped)
        for row in skipped:
            is_unique = uses[row.record.entry.index, row.ref] == 1  # No two lines of an entry may share an identity.
            identity = row.ref.identity if is_unique else self._build_partial_identity(row.record)
            item = diff.objects.get(matches.get_id(row.ref))
            # If several rows share a name, the object and its conflicts belong to only one of them.
            conflicts = item.conflicts if item is not None and item.row is row else ()
            yield self._cover_skipped(row.record, identity, matches.get_node(row), conflicts)

    def _cover_skipped(
        self,
        record: SourceRecord,
        identity: dict[str, Any],
        node: NodeRecord | None = None,
        conflicts: Sequence[FieldConflict] = (),
    ) -> CoverageLine:
        cause = self._problems.find_root_cause(record)
        return self._build_line(
            record.entry,
            identity=identity,
            action="skip",
            destination_id=None if node is None else node.id,
            reason=self._problems.explain(record),
            disposition=self._problems.find_disposition(record),
            problem=None if cause is None else cause.key,
            conflicts=[conflict for conflict in conflicts if conflict.is_lost],  # A skipped row wins nothing.
        )

    def _build_partial_identity(self, record: SourceRecord) -> dict[str, Any]:
        identity: dict[str, Any] = {SOURCE_ID: get_source_id(record)}
        if record.entry.update_only:
            return dict(sorted((identity | record.row_keys[0].identity).items()))
        for name in self._context.mapping.kinds[record.kind].identifiers:
            if name in record.values:
                identity[name] = record.values[name]
            elif name in record.references:
                identity[name] = [encode_reference(reference) for reference in record.references[name]]
        return dict(sorted(identity.items()))

    # Nodes without a row

    def cover_recorded_delete(self, node: NodeRecord, operation: PlannedOperation) -> CoverageLine:
        """Return the line of a recorded delete, with the node's current values, except for typed passwords."""
        mapped = self._context.mapping.kinds[node.kind]
        names = []
        for name in mapped.fields:
            if not is_typed_secret(self._context, node.kind, node.id, name, node.values.get(name)):
                names.append(name)
        observed = self._context.destination.describe_fields(node, names)
        line = self._build_line(
            mapped.entries[0],
            identity=operation.identity,
            action="remove",
            tier=operation.tier,
            operation_id=operation.operation_id,
            destination_id=node.id,
            differences={name: Difference(observed=value, desired=None) for name, value in observed.items()},
            orphan_of=self._context.claims.get_last_claimant(node.id),
        )
        if len(mapped.entries) > 1:  # There is no telling which entry the node came from.
            return line.model_copy(update={"entry": None, "filters": []})
        return line

    def cover_unmatched_nodes(self, matches: Matches) -> Iterator[CoverageLine]:
        """Yield the lines that explain why a node without a row is not deleted."""
        for node in matches.unmatched:
            if is_ignored(self._context, node):
                continue
            if node.ref is None:
                yield self._cover_unmatchable(node, node.unidentified_reason)
            elif len(self._context.destination.find(node.ref)) > 1:
                yield self._cover_unmatchable(node, "other objects in Infrahub have the same key")
            elif referrer := matches.referenced.get(node.id):
                entry = self._context.mapping.kinds[node.kind].entries[0]
                reason = f"still in use by {referrer.path}"
                yield self._build_line(entry, identity=node.ref.identity, destination_id=node.id, reason=reason)

    def _cover_unmatchable(self, node: NodeRecord, reason: str) -> CoverageLine:
        mapped = self._context.mapping.kinds[node.kind]
        identity = {DESTINATION_ID: node.id} | self._context.destination.describe_fields(node, mapped.identifiers)
        return self._build_line(
            mapped.entries[0],
            identity=dict(sorted(identity.items())),
            action="skip",
            destination_id=node.id,
            reason=f"cannot be matched: {reason}",
            disposition="left_alone",
        )


def _compute_kind_tiers(mapping: CompiledMapping) -> dict[str, int]:
    """Return a tier for each mapped kind, after the kinds that it refers to. Lines without an operation use it."""
    if mapping.order:
        return {kind: mapping.order.index(kind) for kind in mapping.kinds}
    graph: dict[str, list[Edge]] = {kind: [] for kind in mapping.kinds}
    for kind, mapped in mapping.kinds.items():
        for name, peers in mapped.peer_kinds.items():
            graph[kind] += [Edge(peer, name, soft=True) for peer in peers if peer != kind]
    return assign_tiers(graph).tiers
