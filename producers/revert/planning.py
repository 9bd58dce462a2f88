"""Planning of a revert, with the planner that documents use.

``changes`` reads what the run did, ``inverse`` decides which of it can be undone, and ``ownership`` restores claims.
This module reads the destination, orders the deletes around the writes, and reports what is left out.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping
from dataclasses import replace
from typing import Any

from ledger.core.schema import TEMPLATE_FIELD, DestinationSchema
from ledger.infrahub.cascades import DeleteGraph, read_graph
from ledger.infrahub.nodes import PeerPointer, is_readable
from ledger.plan.canonical import canonical_operation_id
from ledger.plan.claims import Claim, ClaimChange
from ledger.plan.coverage import CoverageLine, FieldConflict, MappingEntry, Providers
from ledger.plan.describe import format_object, is_reference
from ledger.plan.errors import DestinationIdentityCollisionError
from ledger.plan.model import NODE_ID, RemovedObject, collect_removed
from producers.planner.claim_index import ClaimIndex
from producers.planner.declared_planner import DeleteRequest, compute_declared_plan, delete_first, observe_destination
from producers.planner.deletes import schedule_deletes
from producers.planner.model import ComputedPlan, Context, End, Row
from producers.planner.result import Plan
from producers.planner.run import Run
from producers.revert.changes import ChangedLinks, ChangeReader, RunChanges, StoredRun
from producers.revert.inverse import Inverse
from producers.revert.ownership import OwnershipHistory

_PROVIDERS = Providers(source="revert", destination="infrahub")
_DELETE_ORIGIN = "created by the run"


async def make_revert_plan(run: Run, stored: StoredRun, history: OwnershipHistory) -> Plan:
    """Save the plan that undoes ``stored``. The options of ``run`` must have ``continue_on_error`` and no ownership."""
    reader, manifest = run.request.reader, stored.manifest
    schema = await reader.schema()
    changes = await ChangeReader(stored, history, reader, schema).read()
    links = ChangedLinks(changes, schema)

    fields = _list_fields_to_read(changes, links, history, schema)
    observed = await observe_destination(run, fields, provider=_PROVIDERS.source)
    nodes = observed.destination.nodes
    created = await read_graph(reader, schema, [node for node in changes.created if node.id in nodes])
    templates = await read_graph(reader, schema, {link.peer for link in changes.added if link.field == TEMPLATE_FIELD})
    await _fetch_ownership(history, changes, created)

    inverse = Inverse(changes, links, history, schema, nodes, list(templates.objects.values()))
    revert = _Revert(observed, inverse, created)
    computed = await revert.compute(run)
    run.details.reverts = manifest.run_id
    return await run.save(
        revert.context,
        computed,
        source_snapshot=[],
        config_version=manifest.config_version,
        lineage=manifest.lineage,
        reverts=manifest.run_id,
    )


def _list_fields_to_read(
    changes: RunChanges, links: ChangedLinks, history: OwnershipHistory, schema: DestinationSchema
) -> dict[str, set[str]]:
    """Return the fields that the run changed, by kind. A kind without any is read to learn which nodes exist."""
    fields: dict[str, set[str]] = defaultdict(set)
    for node in {*changes.names, *changes.removed, *links.by_holder, *history.list_changed()}:
        kind = schema.node(node.kind)
        if kind is None:
            continue
        attributes = changes.removed[node].values if node in changes.removed else changes.written[node]
        names = [*attributes, *links.by_holder[node]]
        fields[node.kind].update(name for name in names if is_readable(kind, name))
    return fields


async def _fetch_ownership(history: OwnershipHistory, changes: RunChanges, created: DeleteGraph) -> None:
    """Read the present claims on all that the revert may write or delete, but not on the rest of the inventory."""
    await history.fetch({*changes.list_node_ids(), *created.objects, *(node.id for node in history.list_changed())})
    # Another source can use an object by only listing it as a peer.
    await history.fetch_users(created.objects.keys())


class _Revert:
    """The computation of one revert. ``graph`` has the objects that the run created, and their cascades.

    After :meth:`compute`, the destination in ``context`` lacks the nodes that the revert deletes first.
    """

    def __init__(self, context: Context, inverse: Inverse, graph: DeleteGraph) -> None:
        self.context = context
        self._inverse = inverse
        self._changes = inverse.changes
        self._history = inverse.history
        self._graph = graph
        self._claims = ClaimIndex(self._history.source, self._history.now, context.mapping, context.destination)
        self._created = {node.id: node for node in self._changes.created if node.id in graph.objects}
        self._edits = {node_id: inverse.find_edits(graph.objects[node_id]) for node_id in self._created}
        # The planner's row for each declared object, by its old node id. It is empty until compute() has planned.
        self._rows: dict[str, Row] = {}

    async def compute(self, run: Run) -> ComputedPlan:
        inverse = self._inverse
        blocked = self._find_blocked_deletes()
        inverse.restore_values()
        inverse.restore_links(kept=[self._created[node_id] for node_id in blocked])

        replaced = self._list_replaced_relationships()
        early, late = self._split_deletes(self._created.keys() - blocked, replaced)
        first = await delete_first(run, self.context, DeleteRequest(early, self._explain_kept_member), replaced)
        self.context = first.context
        objects = [inverse.objects[node] for node in sorted(inverse.objects)]
        computed = await compute_declared_plan(run, first, objects, DeleteRequest(late, self._explain_kept_member))

        self._rows = {item.id: row for item, row in zip(objects, computed.matches.rows, strict=True)}
        computed = replace(computed, claims=self._restore_claims(computed))
        return self._report(computed, blocked)

    # Deletes

    def _find_blocked_deletes(self) -> dict[str, str]:
        """Return why each created object must stay, if it must."""
        # The references that the run added to older objects block nothing, because the revert removes them.
        graph = self._graph.copy()
        graph.remove_links(link for link in self._inverse.links.added if link.holder.id not in self._created)
        _, blocked = schedule_deletes(graph, self._created, self._explain_kept)
        return blocked

    def _list_replaced_relationships(self) -> set[End]:
        """Return the relationships that an early delete may empty before the revert writes them.

        An empty field is a visible intermediate state, so accept it only if a write may need a deleted object's key.
        """
        objects = self._inverse.objects
        if not any(self._sets_key(node) for node in objects):
            return set()
        return {(node.id, name) for node, item in objects.items() for name in item.peers}

    def _sets_key(self, node: PeerPointer) -> bool:
        """Return whether the revert writes a part of an object's key or of a uniqueness constraint."""
        item, kind = self._inverse.objects[node], self._graph.schema.kinds[node.kind]
        key_fields = {path.field for key in (kind.human_friendly_id, *kind.uniqueness_constraints) for path in key}
        return not key_fields.isdisjoint([*item.values, *item.peers])

    def _split_deletes(self, node_ids: set[str], replaced: set[End]) -> tuple[dict[str, str], dict[str, str]]:
        """Return the deletes that precede the writes and those that follow them, each with its origin.

        What can go first does, because a restored object may need its key or its place at a peer.
        """
        graph = self._graph.copy()
        for link in graph.find_references(node_ids):
            if graph.get_relationship(link).optional and (link.holder.id, link.field) in replaced:
                graph.remove_links([link])
        _, still_needed = schedule_deletes(graph, node_ids, self._explain_kept)
        first = dict.fromkeys(sorted(node_ids - still_needed.keys()), _DELETE_ORIGIN)
        last = dict.fromkeys(sorted(still_needed), _DELETE_ORIGIN)
        return first, last

    def _explain_kept_member(self, _root: str, member: RemovedObject) -> str | None:
        return self._explain_kept(member.id)

    def _explain_kept(self, node_id: str) -> str | None:
        """Return why an object in the graph must not be deleted, or None."""
        if node_id not in self._created and not self._inverse.is_copy(node_id, self._graph.objects):
            return "was not created by the run"
        if others := self._claims.list_other_users(node_id):
            return f"is claimed by {' and '.join(others)}"
        if edits := self._edits.get(node_id):
            return f"has changed since the run ({', '.join(edits)})"
        return None

    # Claims

    def _get_name(self, node_id: str) -> str:
        """Return the name of an object in the plan: its node id, or the id of the operation that creates it."""
        row = self._rows.get(node_id)
        if row is None or node_id in self.context.destination.nodes:
            return node_id
        return canonical_operation_id("create", row.kind, row.ref.identity)

    def _restore_claims(self, computed: ComputedPlan) -> list[ClaimChange]:
        """Return the restored claims. An object that stays as the run left it keeps its claim."""
        inverse = self._inverse
        skipped = {node_id for node_id, row in self._rows.items() if computed.problems.is_skipped(row.record)}
        deleted = {node.id for node in self._changes.removed} - inverse.nodes.keys()
        not_recreated = deleted - (self._rows.keys() - skipped)

        def get_name(node_id: str) -> str | None:
            return None if node_id in not_recreated else self._get_name(node_id)

        claims = []
        for node in sorted({*self._history.list_changed(), *inverse.objects} - self._changes.created):
            will_exist = node.id in inverse.nodes or node in inverse.objects
            if not will_exist or node.id in skipped:
                continue
            change = self._history.build_change(node, get_name)
            if change is None:
                continue
            if node.id in deleted and change.claim and _has_node_id(change.claim.identity or {}):
                # The old ids are gone, so name the object as this plan does.
                claim = change.claim.model_copy(update={"identity": self._rows[node.id].ref.identity})
                change = change.model_copy(update={"claim": claim})
            self._add_forced_conflicts(node, change)
            claims.append(change)
        return claims

    def _add_forced_conflicts(self, node: PeerPointer, change: ClaimChange) -> None:
        """Show the reviewer each field that the revert takes back from another source."""
        claim = change.claim or Claim()
        for name in change.forced:
            held = change.contested[name]
            value, owner_value = claim.get(name), held.value
            if name in claim.links:
                value, owner_value = self._claims.describe_node(value), self._claims.describe_node(owner_value)
            self._inverse.conflicts[node].append(
                FieldConflict(field=name, value=value, owner=held.owner, owner_value=owner_value, status="forced")
            )

    # The report

    def _report(self, computed: ComputedPlan, blocked: Mapping[str, str]) -> ComputedPlan:
        """Add the conflicts, the blocked deletes and what cannot be restored to the coverage and the warnings."""
        self._explain_skipped_creates(computed)
        # A line with neither id is a skipped create. It advises on a source's rows, so a note replaces it.
        lines: dict[str, CoverageLine] = {}
        for line in computed.coverage:
            if key := line.destination_id or line.operation_id:
                lines[key] = line
        warnings = list(computed.warnings)

        for node in self._list_reported_nodes(computed, blocked):
            conflicts = self._inverse.conflicts[node]
            notes = "; ".join(dict.fromkeys(self._changes.notes[node]))
            reasons = [f"{conflict.field} has changed since the run" for conflict in conflicts if conflict.is_lost]
            if node.id in blocked:
                reasons = [f"delete blocked: {blocked[node.id]}"]
            elif notes:
                reasons.append(f"not restorable: {notes}")
                warnings.append(f"{format_object(node.kind, self._inverse.get_identity(node))}: {reasons[-1]}.")
            key = self._get_name(node.id)
            line = lines.get(key) or self._build_coverage_line(node, len(lines))
            lines[key] = _annotate(line, reasons, conflicts).model_copy(update={"blocker": blocked.get(node.id)})
        return replace(computed, coverage=list(lines.values()), warnings=warnings)

    def _list_reported_nodes(self, computed: ComputedPlan, blocked: Mapping[str, str]) -> list[PeerPointer]:
        """Return the objects with a conflict, a note or a blocked delete, unless they are gone after the revert."""
        nodes = {*self._inverse.conflicts, *(self._created[node_id] for node_id in blocked)}
        nodes.update(node for node, notes in self._changes.notes.items() if notes)
        already_deleted = {node.id for node in self._changes.created} - self._created.keys()
        gone = already_deleted.union(collect_removed(computed.operations))
        return sorted(node for node in nodes if node.id not in gone)

    def _explain_skipped_creates(self, computed: ComputedPlan) -> None:
        """Add a note for each object that cannot be created again."""
        for node in self._inverse.objects:
            record = self._rows[node.id].record
            if node.id in self._inverse.nodes or not computed.problems.is_skipped(record):
                continue
            errors = computed.problems.get_errors(record)
            reasons = [error.message.rstrip(".") for error in errors]
            if any(error.code == DestinationIdentityCollisionError.code for error in errors):
                reasons = ["it conflicts with an object that now has its key"]
            self._changes.notes[node] += reasons or ["it needs an object that is left out"]

    def _build_coverage_line(self, node: PeerPointer, number: int) -> CoverageLine:
        """Return the line of an object without a write. It has an entry of its own, as its key may be used twice."""
        entry = MappingEntry(index=len(self.context.mapping.kinds) + number, name=node.kind)
        identity = self._inverse.get_identity(node)
        return CoverageLine(
            kind=node.kind, identity=identity, action="none", destination_id=node.id, entry=entry, providers=_PROVIDERS
        )


def _annotate(line: CoverageLine, reasons: list[str], conflicts: list[FieldConflict]) -> CoverageLine:
    """Add reasons and conflicts to a line. An object that has a reason but no write counts as skipped."""
    if line.reason:
        reasons = [line.reason, *reasons]
    action = "skip" if line.action == "none" and reasons else line.action
    return line.model_copy(update={"action": action, "reason": "; ".join(reasons) or None, "conflicts": conflicts})


def _has_node_id(identity: Mapping[str, Any]) -> bool:
    """Return whether an identity names its object, or a peer in it, by node id."""
    peers = [value["identity"] for value in identity.values() if is_reference(value)]
    return NODE_ID in identity or any(_has_node_id(peer) for peer in peers)
