"""The planning that documents and reverts share: deletes, then the writes of declared objects, then further deletes.

The first deletes make room. The writes are planned by the pipeline as if those objects were already gone, so they can
reuse their keys. The last deletes remove what the writes have stopped referring to (ADR 0031).

Only a revert plans with ``continue_on_error``, and skips a delete that is blocked. A document is refused instead.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any, Self

from ledger.core.errors import Finding
from ledger.infrahub.cascades import DeleteGraph, read_graph_for_review
from ledger.infrahub.nodes import PeerPointer
from ledger.plan.coverage import Providers
from ledger.plan.model import PlannedOperation, RemovedObject
from producers.errors import PlanningError, PlanRefusedError
from producers.planner.coverage import cover_blocked_deletes, cover_delete
from producers.planner.declared import Declaration, DeclaredObject, build_mapping
from producers.planner.deletes import DeletePlan, plan_deletes
from producers.planner.extract.loading import observe
from producers.planner.extract.records import Node
from producers.planner.extract.snapshots import SnapshotSet
from producers.planner.model import ComputedPlan, Context, End, shift_tiers
from producers.planner.needs import list_referrer_needs
from producers.planner.pipeline import compute_plan
from producers.planner.run import PlannedRun, Run

ExplainKeptMember = Callable[[str, RemovedObject], str | None]
"""Given a root and a member of its cascade, returns why the member must stay ("is outside the scope"), or None."""


@dataclass(frozen=True, slots=True)
class _Deletion:
    """Some nodes to delete.

    Attributes:
        graph: What deleting them affects.
        origins: Where each delete is declared, by node id.
        kept_reasons: Why each member of a cascade must stay, if it must.
    """

    graph: DeleteGraph
    origins: Mapping[str, str] = field(default_factory=dict)
    kept_reasons: Mapping[str, str] = field(default_factory=dict)


class DeclaredPlanner:
    """Plans one document or revert. Call :meth:`observe`, :meth:`delete_first`, :meth:`compute` and :meth:`save`.

    Attributes:
        context: The input of the pipeline. After :meth:`delete_first`, its destination lacks the deleted nodes.
    """

    def __init__(self, run: Run, context: Context) -> None:
        self.context = context
        self._run = run
        self._first = _Deletion(DeleteGraph(context.schema))
        self._gone: set[str] = set()  # The ids of all that the first deletes remove.
        self._gone_nodes: list[Node] = []  # Those of them that were observed.

    @classmethod
    async def observe(cls, run: Run, fields: Mapping[str, Collection[str]], *, provider: str) -> Self:
        """Read some fields of all objects of some kinds, and the keys of their peers."""
        mapping = build_mapping(await run.request.reader.schema(), fields)
        progress = run.reporter.bind_phase("reading destination")
        with SnapshotSet(run.directory, mapping, extracted_at=run.request.clock(), has_source=False) as snapshots:
            destination = await observe(run.cache, mapping, snapshots, progress, run.request.explain)
            await run.reporter.run_in_thread(snapshots.close)
        providers = Providers(source=provider, destination="infrahub")
        return cls(run, await run.reporter.run_in_thread(run.build_context, mapping, destination, providers))

    async def delete_first(
        self, origins: Mapping[str, str], explain_kept: ExplainKeptMember, replaced: Collection[End] = ()
    ) -> None:
        """Take some nodes and their cascades out of the observed state.

        Args:
            origins: Where each delete is declared, by node id.
            explain_kept: Returns why a member of their cascades must stay, which blocks that delete.
            replaced: The relationships that the writes will replace, which therefore block no delete. Only a revert
                needs it, because it must know now which deletes it skips: their nodes stay in the observed state.
        """
        if not origins:
            return
        destination = self.context.destination
        self._first = await self._read_deletion(origins, explain_kept)
        self._gone = set(self._first.graph.objects)
        if destination.default_namespace is not None:  # It stays, so that its delete is found to be blocked.
            self._gone.discard(destination.default_namespace.id)
        if self.context.options.continue_on_error:  # Blocked deletes will be skipped, so their nodes are not gone.
            self._gone = set(self._plan_first(replaced, deleted_last=()).removed)
        self._gone_nodes = [destination.nodes[node_id] for node_id in self._gone & destination.nodes.keys()]
        remaining = destination.without(self._gone)
        self.context = await self._run.reporter.run_in_thread(
            self._run.build_context, self.context.mapping, remaining, self.context.providers
        )

    async def compute(
        self, objects: Iterable[DeclaredObject], origins: Mapping[str, str], explain_kept: ExplainKeptMember
    ) -> ComputedPlan:
        """Return the whole plan: the first deletes, the writes of ``objects``, and the last deletes.

        ``origins`` and ``explain_kept`` describe the last deletes, as in :meth:`delete_first`. Objects that cannot be
        written and deletes that are blocked are left out. Check the plan's ``findings``.

        Raises:
            PlanRefusedError: With ``continue_on_error``, a first delete is blocked although the writes rely on it.
        """
        last = await self._read_deletion(origins, explain_kept)
        return await self._run.reporter.run_in_thread(self._compute, Declaration(list(objects), self._gone_nodes), last)

    async def save(self, computed: ComputedPlan, **header: Any) -> PlannedRun:
        """Write the plan, as :meth:`Run.save` does."""
        return await self._run.save(self.context, computed, source_snapshot=[], **header)

    async def _read_deletion(self, origins: Mapping[str, str], explain_kept: ExplainKeptMember) -> _Deletion:
        nodes = self.context.destination.nodes
        roots = [PeerPointer(nodes[node_id].kind, node_id) for node_id in origins if node_id in nodes]
        graph = await read_graph_for_review(self._run.request.reader, self.context.schema, roots)
        kept_reasons = {}
        for root in origins:
            members = graph.objects.keys() & graph.get_cascade(root)
            for member in members.difference(origins):  # A member that is itself to be deleted need not stay.
                if reason := explain_kept(root, graph.objects[member]):
                    kept_reasons[member] = reason
        return _Deletion(graph, origins, kept_reasons)

    def _compute(self, declaration: Declaration, last: _Deletion) -> ComputedPlan:
        writes = compute_plan(self.context, declaration)
        if not self._first.origins and not last.origins:
            return writes
        # Messages about blocked deletes name a declared object with its place in the document. Each object has one
        # row, in the same order.
        labels = {item.id: row.peer_label for item, row in zip(declaration.objects, writes.matches.rows, strict=True)}
        self._first.graph.labels.update(labels)
        last.graph.labels.update(labels)

        # The last deletes are planned before the first ones, because the references that they remove block nothing.
        last_plan = self._plan_last(last, writes, declared=labels.keys())
        replaced = {(draft.desired.id, name) for draft in writes.drafts for name in draft.changed}
        first_plan = self._plan_first(replaced, last_plan.removed)

        # In the plan, the three parts follow each other in separate tiers.
        computed = shift_tiers(writes, _count_tiers(first_plan.operations))
        computed = self._add_deletes(computed, self._first, first_plan, first_tier=0)
        computed = self._add_deletes(computed, last, last_plan, first_tier=_count_tiers(computed.operations))
        blocked = [*_report_blocked(self._first, first_plan), *_report_blocked(last, last_plan)]
        computed = replace(computed, findings=[*computed.findings, *blocked])
        # The writes were planned as if these nodes were gone, so their deletes cannot simply be skipped.
        undeleted = self._gone & first_plan.blocked.keys()
        if undeleted and computed.findings and self.context.options.continue_on_error:
            message = f"Some objects of {self.context.source} cannot be planned."
            raise PlanRefusedError(message, findings=computed.findings, next_action="correct them and plan again")
        return computed

    def _plan_first(self, replaced: Collection[End], deleted_last: Collection[str]) -> DeletePlan:
        """Plan the first deletes. They may drop optional references that the plan replaces or deletes afterwards."""
        graph = self._first.graph.copy()
        for link in graph.find_references(self._gone):
            is_dropped_anyway = (link.holder.id, link.field) in replaced or link.holder.id in deleted_last
            if is_dropped_anyway and graph.get_relationship(link).optional:
                graph.remove_links([link])
        return plan_deletes(self.context, graph, self._first.origins, self._first.kept_reasons.get, ())

    def _plan_last(self, last: _Deletion, writes: ComputedPlan, declared: Collection[str]) -> DeletePlan:
        """Plan the last deletes on what the first deletes and the writes leave. A declared object always stays."""
        graph = last.graph.copy()
        graph.remove_links(link for node_id in self._gone for link in graph.links[node_id])
        kept_reasons = {**last.kept_reasons, **dict.fromkeys(declared, "is matched by this plan")}
        roots = last.origins.keys() - self._gone
        return plan_deletes(self.context, graph, roots, kept_reasons.get, writes.drafts)

    def _add_deletes(
        self, computed: ComputedPlan, deletion: _Deletion, plan: DeletePlan, first_tier: int
    ) -> ComputedPlan:
        providers = self.context.providers
        operations = [item.model_copy(update={"tier": first_tier + item.tier}) for item in plan.operations]
        lines = [cover_delete(item, providers, origin=deletion.origins.get(item.target)) for item in operations]
        lines += cover_blocked_deletes(plan, providers)
        return replace(
            computed,
            operations=[*computed.operations, *operations],
            coverage=[*computed.coverage, *lines],
            needs=[*computed.needs, *plan.list_needs(), *list_referrer_needs(deletion.graph, operations)],
        )


def _count_tiers(operations: Sequence[PlannedOperation]) -> int:
    return max((operation.tier + 1 for operation in operations), default=0)


def _report_blocked(deletion: _Deletion, plan: DeletePlan) -> list[Finding]:
    return [
        Finding(
            code=PlanningError.code,
            message=f"{deletion.origins[node_id]}: {deletion.graph.get_label(node_id)} cannot be deleted: {reason}.",
            next_action="update or delete what blocks it, or keep the object",
        )
        for node_id, reason in plan.blocked.items()
    ]
