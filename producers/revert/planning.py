"""Planning of a revert, with the planner that documents use."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from functools import cached_property

from ledger.core.schema import TEMPLATE_FIELD
from ledger.infrahub.cascades import DeleteGraph, read_graph
from ledger.infrahub.objects import PeerPointer
from ledger.ownership import Ownership
from ledger.plan.canonical import canonical_json_text, canonical_operation_id
from ledger.plan.claims import Claim, ClaimChange
from ledger.plan.coverage import DELETE_BLOCKED, CoverageLine, FieldConflict, MappingEntry, Providers
from ledger.plan.describe import format_object
from ledger.plan.errors import DestinationIdentityCollisionError
from producers.planner.claim_index import ClaimIndex
from producers.planner.declared_planner import DeclaredPlanner
from producers.planner.deletes import schedule_deletes
from producers.planner.model import ComputedPlan, Row
from producers.planner.run import PlannedRun, Run
from producers.revert.changes import ChangeReader, RunChanges, StoredRun
from producers.revert.inverse import Inverse
from producers.revert.ownership import OwnershipHistory

_PROVIDERS = Providers(source="revert", destination="infrahub")


async def make_revert_plan(run: Run, stored: StoredRun, ownership: Ownership) -> PlannedRun:
    """Save the plan that undoes ``stored``. The options of ``run`` must have ``continue_on_error`` and no ownership."""
    schema, manifest, history = (
        await run.request.reader.schema(),
        stored.manifest,
        OwnershipHistory(run.name, ownership),
    )
    await history.load(stored.ledger, stored.binding_id, manifest.run_id)
    changes = await ChangeReader(stored, history, run.request.reader, schema).read()
    inverse = Inverse(changes, history, schema)
    planner = await DeclaredPlanner.observe(run, inverse.list_fields(), provider=_PROVIDERS.source)
    inverse.nodes = planner.context.destination.nodes
    graph = await read_graph(run.request.reader, schema, [node for node in changes.created if node.id in inverse.nodes])
    templates = {link.peer for link in changes.added if link.field == TEMPLATE_FIELD}
    inverse.templates = list((await read_graph(run.request.reader, schema, templates)).objects.values())
    computed = await _Revert(planner, inverse, changes, history, graph).compute()
    run.details["reverts"] = manifest.run_id
    return await planner.save(
        computed, config_version=manifest.config_version, lineage=manifest.lineage, reverts=manifest.run_id
    )


class _Revert:
    """The computation of one revert. ``graph`` has the objects that the run created."""

    def __init__(
        self,
        planner: DeclaredPlanner,
        inverse: Inverse,
        changes: RunChanges,
        history: OwnershipHistory,
        graph: DeleteGraph,
    ) -> None:
        self._planner = planner
        self._inverse = inverse
        self._changes = changes
        self._history = history
        self._graph = graph
        self._owners = ClaimIndex(history.source, history.now, planner.context.mapping, planner.context.destination)
        self._rows: dict[str, Row] = {}
        self._created = {node.id: node for node in changes.created if node.id in graph.objects}
        self._edits = {node_id: inverse.find_edits(graph.objects[node_id]) for node_id in self._created}

    async def compute(self) -> ComputedPlan:
        inverse, unlinked = self._inverse, self._graph.copy()
        unlinked.remove_links(link for link in inverse.added if link.holder.id not in self._created)
        _, blocked = schedule_deletes(unlinked, self._created, self._explain_kept)
        inverse.restore_values()
        inverse.restore_links(self._created[node_id] for node_id in blocked)
        roots = dict.fromkeys(sorted(self._created.keys() - blocked), "created by the run")
        # What can go first does, because a restored object may need its key or its place at a peer.
        replaced = {
            (node.id, name) for node, item in inverse.objects.items() for name in item.peers if self._needs_keys
        }
        graph = self._graph.copy()
        optional = (link for link in graph.find_references(roots) if graph.get_relationship(link).optional)
        graph.remove_links(link for link in optional if (link.holder.id, link.field) in replaced)
        _, late = schedule_deletes(graph, roots, self._explain_kept)
        last = {node_id: roots.pop(node_id) for node_id in sorted(late)}
        await self._planner.delete_first(roots, lambda _, item: self._explain_kept(item.id), replaced)
        objects = [inverse.objects[node] for node in sorted(inverse.objects)]
        computed = await self._planner.compute(objects, last, lambda _, item: self._explain_kept(item.id))
        self._rows = {item.id: row for item, row in zip(objects, computed.matches.rows, strict=True)}
        claims = list(self._iter_claims(computed))
        return self._report(replace(computed, claims=claims), blocked)

    def _get_name(self, object_id: str) -> str:
        """Return the name of an object in claims: its node id, or the id of the operation that creates it."""
        row = self._rows.get(object_id)
        if row is None or object_id in self._planner.context.destination.nodes:
            return object_id
        return canonical_operation_id("create", row.kind, row.ref.identity)

    @cached_property
    def _needs_keys(self) -> bool:
        """Whether the revert sets a part of any key or uniqueness constraint."""
        kinds = self._graph.schema.kinds
        return any(
            path.field in item.values or path.field in item.peers
            for item in self._inverse.objects.values()
            for key in (kinds[item.kind].human_friendly_id, *kinds[item.kind].uniqueness_constraints)
            for path in key
        )

    def _explain_kept(self, node_id: str) -> str | None:
        if node_id not in self._created and not self._inverse.is_copy(node_id, self._graph.objects):
            return "was not created by the run"
        if others := self._owners.list_other_users(node_id):
            return f"is claimed by {' and '.join(others)}"
        return f"has changed since the run ({', '.join(edits)})" if (edits := self._edits.get(node_id)) else None

    def _iter_claims(self, computed: ComputedPlan) -> Iterator[ClaimChange]:
        """Yield the restored claims. An object that stays as the run left it keeps its claim."""
        skipped = {key for key, row in self._rows.items() if computed.problems.is_skipped(row.record)}
        removed = {node.id for node in self._changes.removed} - self._inverse.nodes.keys()

        def get_name(node_id: str) -> str | None:
            is_gone = node_id in removed and (node_id in skipped or node_id not in self._rows)
            return None if is_gone else self._get_name(node_id)

        for node in sorted({*self._history.list_changed(), *self._inverse.objects} - self._changes.created):
            exists = node.id in self._inverse.nodes or node in self._inverse.objects
            if not exists or node.id in skipped or (change := self._history.build_change(node, get_name)) is None:
                continue
            claim = change.claim or Claim()
            if node.id in removed and '{"id":' in canonical_json_text(claim.identity):  # It was named by an old id.
                claim = claim.model_copy(update={"identity": self._rows[node.id].ref.identity})
                change = change.model_copy(update={"claim": claim})
            for name in change.forced:
                held = change.contested[name]
                value, theirs = (
                    self._owners.describe_node(item) if name in claim.links else item
                    for item in (claim.get(name), held.value)
                )
                self._inverse.conflicts[node].append(
                    FieldConflict(field=name, value=value, owner=held.owner, owner_value=theirs, status="forced")
                )
            yield change

    def _report(self, computed: ComputedPlan, blocked: dict[str, str]) -> ComputedPlan:
        """Add the conflicts, the blocked deletes and what cannot be restored to the coverage and the warnings."""
        inverse, notes = self._inverse, self._changes.notes
        self._explain_skipped_creates(computed)
        # The planner's lines of skipped creates advise on a source's rows. The notes replace them.
        coverage = [line for line in computed.coverage if line.destination_id or line.operation_id]
        warnings = list(computed.warnings)
        lines = {line.destination_id or line.operation_id or number: line for number, line in enumerate(coverage)}
        deleted = {item.id for operation in computed.operations for item in operation.cascade or ()}
        kept = (self._created[node_id] for node_id in blocked)
        for node in sorted({*inverse.conflicts, *filter(notes.get, notes), *kept}):
            if node.id in deleted or (node in self._changes.created and node.id not in self._created):
                continue
            reasons = [f"{item.field} has changed since the run" for item in inverse.conflicts[node] if item.is_lost]
            if node.id in blocked:
                reasons = [DELETE_BLOCKED + blocked[node.id]]
            elif note := "; ".join(dict.fromkeys(notes[node])):
                reasons.append(f"not restorable: {note}")
                warnings.append(f"{format_object(node.kind, inverse.get_identity(node))}: {reasons[-1]}.")
            key = self._get_name(node.id)
            line = lines.get(key) or self._cover(node, len(lines))
            reason = "; ".join(filter(None, [line.reason, *reasons])) or None
            action = "skip" if line.action == "none" and reason else line.action
            lines[key] = line.model_copy(
                update={"action": action, "reason": reason, "conflicts": inverse.conflicts[node]}
            )
        return replace(computed, coverage=list(lines.values()), warnings=warnings)

    def _explain_skipped_creates(self, computed: ComputedPlan) -> None:
        """Add a note for each object that cannot be created again."""
        for node in self._inverse.objects:
            record = self._rows[node.id].record
            errors = computed.problems.get_errors(record)
            if computed.problems.is_skipped(record) and node.id not in self._inverse.nodes:
                reasons = [error.message.rstrip(".") for error in errors]
                if any(error.code == DestinationIdentityCollisionError.code for error in errors):
                    reasons = ["it conflicts with an object that now has its key"]
                self._changes.notes[node] += reasons or ["it needs an object that is left out"]

    def _cover(self, node: PeerPointer, number: int) -> CoverageLine:
        """Return the line of an object without a write. It has an entry of its own, as its key may be used twice."""
        entry = MappingEntry(index=len(self._planner.context.mapping.kinds) + number, name=node.kind)
        identity = self._inverse.get_identity(node)
        return CoverageLine(
            kind=node.kind, identity=identity, action="none", destination_id=node.id, entry=entry, providers=_PROVIDERS
        )
