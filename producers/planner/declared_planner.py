"""The planning that documents and reverts share: deletes, then the writes of declared objects, then further deletes.

The first deletes make room. The writes are planned by the pipeline as if those objects were already gone, so they can
reuse their keys. The last deletes remove what the writes have stopped referring to (ADR 0031).

Each of the three steps takes the result of the one before::

    observed = await observe_destination(run, fields, provider="document")
    first = await delete_first(run, observed, first_deletes)
    computed = await compute_declared_plan(run, first, objects, last_deletes)

A revert plans with ``continue_on_error``, and skips a delete that is blocked. A document is refused instead.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence, Set
from dataclasses import dataclass, replace
from typing import NamedTuple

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
from producers.planner.run import Run


class DeleteRequest(NamedTuple):
    """Some nodes that a document or a revert wants to delete, called *roots*.

    Attributes:
        origins: Where the delete of each root is declared, for messages, by node id.
        explain_kept: Given a root and a member of its cascade, returns why the member must stay ("is outside the
            scope"), or None. A member that must stay blocks the delete of the root.
    """

    origins: Mapping[str, str]
    explain_kept: Callable[[str, RemovedObject], str | None]


class _Deletion(NamedTuple):
    """A ``DeleteRequest`` with the cascades and links of its roots, and why members must stay, by node id."""

    origins: Mapping[str, str]
    graph: DeleteGraph
    kept_reasons: Mapping[str, str]


@dataclass(frozen=True, slots=True)
class FirstDeletes:
    """The deletes that precede the writes, and the destination that they leave.

    Attributes:
        context: The input of the pipeline. Its destination lacks the deleted nodes.
        deletion: What was read about them. Their operations are planned only after the writes.
        gone_ids: All that these deletes remove, including members of kinds that were not observed.
        gone_nodes: Those of them that were observed.
    """

    context: Context
    deletion: _Deletion
    gone_ids: Set[str] = frozenset()
    gone_nodes: Sequence[Node] = ()


async def observe_destination(run: Run, fields: Mapping[str, Collection[str]], *, provider: str) -> Context:
    """Read all objects of some kinds, with the given fields by kind, and the keys of their peers."""
    mapping = build_mapping(await run.request.reader.schema(), fields)
    progress = run.reporter.bind_phase("reading destination")
    with SnapshotSet(run.directory, mapping, extracted_at=run.request.clock(), has_source=False) as snapshots:
        destination = await observe(run.cache, mapping, snapshots, progress, run.request.explain)
        await run.reporter.run_in_thread(snapshots.close)
    providers = Providers(source=provider, destination="infrahub")
    return await run.reporter.run_in_thread(run.build_context, mapping, destination, providers)


async def delete_first(
    run: Run, observed: Context, request: DeleteRequest, rewritten: Collection[End] = ()
) -> FirstDeletes:
    """Take some nodes and their cascades out of the observed destination.

    Whether a delete is blocked depends on the writes, which are planned later. A document simply assumes that none is,
    because it is refused otherwise. A revert must know now, so it passes the relationships that it will write as
    ``rewritten``. The nodes whose deletes are blocked then stay in the destination.
    """
    if not request.origins:
        return FirstDeletes(observed, _Deletion({}, DeleteGraph(observed.schema), {}))
    destination = observed.destination
    deletion = await _read_deletion(run, observed, request)
    gone_ids = set(deletion.graph.objects)
    if destination.default_namespace is not None:  # ``plan_deletes`` must still find it, in order to block its delete.
        gone_ids.discard(destination.default_namespace.id)
    if observed.options.continue_on_error:  # A revert.
        trial = _plan_first_deletes(observed, deletion, gone_ids, rewritten, deleted_last=())
        gone_ids = set(trial.removed)

    gone_nodes = [destination.nodes[node_id] for node_id in gone_ids & destination.nodes.keys()]
    remaining = destination.without(gone_ids)
    context = await run.reporter.run_in_thread(run.build_context, observed.mapping, remaining, observed.providers)
    return FirstDeletes(context, deletion, gone_ids, gone_nodes)


async def compute_declared_plan(
    run: Run, first: FirstDeletes, objects: Sequence[DeclaredObject], last_deletes: DeleteRequest
) -> ComputedPlan:
    """Return the whole plan: the first deletes, the writes of ``objects``, and the last deletes.

    Objects that cannot be written and deletes that are blocked are left out. Check the plan's ``findings``. The rows
    in its ``matches`` are those of ``objects``, in the same order.

    Raises:
        PlanRefusedError: With ``continue_on_error``, a first delete is blocked although the writes rely on it.
    """
    last = await _read_deletion(run, first.context, last_deletes)
    return await run.reporter.run_in_thread(_compute_plan, first, objects, last)


async def _read_deletion(run: Run, context: Context, request: DeleteRequest) -> _Deletion:
    nodes = context.destination.nodes
    roots = [PeerPointer(nodes[node_id].kind, node_id) for node_id in request.origins if node_id in nodes]
    graph = await read_graph_for_review(run.request.reader, context.schema, roots)
    kept_reasons = {}
    for root in request.origins:
        members = graph.objects.keys() & graph.get_cascade(root)
        for member in members.difference(request.origins):  # A member that is itself a root need not stay.
            if reason := request.explain_kept(root, graph.objects[member]):
                kept_reasons[member] = reason
    return _Deletion(request.origins, graph, kept_reasons)


def _compute_plan(first: FirstDeletes, objects: Sequence[DeclaredObject], last: _Deletion) -> ComputedPlan:
    context = first.context
    writes = compute_plan(context, Declaration(objects, first.gone_nodes))
    if not first.deletion.origins and not last.origins:
        return writes
    # If a declared object blocks a delete, the message names it with its place in the document.
    labels = {item.id: row.peer_label for item, row in zip(objects, writes.matches.rows, strict=True)}
    first.deletion.graph.labels.update(labels)
    last.graph.labels.update(labels)

    # The first deletes are planned last, because they depend on which references the rest of the plan removes.
    last_plan = _plan_last_deletes(first, last, writes, declared=labels.keys())
    rewritten = {(draft.desired.id, name) for draft in writes.drafts for name in draft.changed}
    first_plan = _plan_first_deletes(context, first.deletion, first.gone_ids, rewritten, deleted_last=last_plan.removed)

    # In the plan, the three parts follow each other in separate tiers.
    computed = shift_tiers(writes, _count_tiers(first_plan.operations))
    computed = _add_deletes(context, computed, first.deletion, first_plan, first_tier=0)
    computed = _add_deletes(context, computed, last, last_plan, first_tier=_count_tiers(computed.operations))

    # The writes were planned as if these nodes were gone, so not even a revert can skip their deletes.
    is_needed_delete_blocked = not first.gone_ids.isdisjoint(first_plan.blocked)
    if is_needed_delete_blocked and context.options.continue_on_error:  # A document is refused for any finding.
        message = f"Some objects of {context.source} cannot be planned."
        raise PlanRefusedError(message, findings=computed.findings, next_action="correct them and plan again")
    return computed


def _plan_first_deletes(
    context: Context, deletion: _Deletion, gone_ids: Set[str], rewritten: Collection[End], deleted_last: Collection[str]
) -> DeletePlan:
    """Plan the first deletes. An optional reference does not block them if the plan removes it later anyway."""
    graph = deletion.graph.copy()
    for link in graph.find_references(gone_ids):
        is_removed_later = (link.holder.id, link.field) in rewritten or link.holder.id in deleted_last
        if is_removed_later and graph.get_relationship(link).optional:
            graph.remove_links([link])
    return plan_deletes(context, graph, deletion.origins, deletion.kept_reasons.get, drafts=())


def _plan_last_deletes(
    first: FirstDeletes, last: _Deletion, writes: ComputedPlan, declared: Collection[str]
) -> DeletePlan:
    """Plan the last deletes on what the first deletes and the writes leave. A declared object always stays."""
    graph = last.graph.copy()
    for node_id in first.gone_ids:
        graph.remove_links(graph.links[node_id])
    kept_reasons = {**last.kept_reasons, **dict.fromkeys(declared, "is matched by this plan")}
    roots = last.origins.keys() - first.gone_ids
    return plan_deletes(first.context, graph, roots, kept_reasons.get, writes.drafts)


def _add_deletes(
    context: Context, computed: ComputedPlan, deletion: _Deletion, plan: DeletePlan, first_tier: int
) -> ComputedPlan:
    """Return a plan with some deletes from ``first_tier`` on, and with a finding for each that is blocked."""
    operations = [item.model_copy(update={"tier": first_tier + item.tier}) for item in plan.operations]
    lines = [cover_delete(item, context.providers, origin=deletion.origins.get(item.target)) for item in operations]
    lines += cover_blocked_deletes(plan, context.providers)
    return replace(
        computed,
        operations=[*computed.operations, *operations],
        coverage=[*computed.coverage, *lines],
        needs=[*computed.needs, *plan.list_needs(), *list_referrer_needs(deletion.graph, operations)],
        findings=[*computed.findings, *_report_blocked(deletion, plan)],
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
