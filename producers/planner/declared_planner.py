"""Planning from stated objects and nodes to delete, which documents and reverts share (ADR 0031)."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from diffsync.enum import DiffSyncFlags

from ledger.core.errors import Finding
from ledger.infrahub.cascades import DeleteGraph, read_graph_for_review
from ledger.infrahub.objects import PeerPointer
from ledger.plan.canonical import canonical_operation_id
from ledger.plan.coverage import Providers
from ledger.plan.model import RemovedObject, collect_removed
from producers.compact import copy_compactly
from producers.diff.deletes import DeletePlan, plan_deletes
from producers.diff.matching import Matches
from producers.diff.planner import ComputedPlan, Planner
from producers.diff.rejections import Rejections
from producers.errors import DeleteBlockedError, PlanRefusedError
from producers.extract.destination import DestinationSide
from producers.extract.loading import Explainer, observe
from producers.extract.mapping import CompiledMapping
from producers.extract.records import ObservedRecord, SourceRecord
from producers.extract.snapshots import SnapshotSet
from producers.ownership.index import End, OwnershipIndex
from producers.planner.declared import RecordBuilder, StatedObject, build_mapping
from producers.planner.lineage import mark_protected
from producers.planner.run import PlannedRun, Run

Keep = Callable[[str, RemovedObject], str | None]
"""Given a root and a member of its cascade, returns why the member must stay, such as "is outside the scope"."""


@dataclass(slots=True)
class _Deletion:
    """The origin of each root, what deleting them affects, and the reason for each object that must stay."""

    roots: Mapping[str, str]
    graph: DeleteGraph
    kept: dict[str, str]


class StatePlanner:
    """Plans deletes, then writes, then further deletes. With ``continue_on_error``, blocked deletes are skipped.

    Attributes:
        nodes: The observed nodes by id, without those that are deleted first.
        records: The record of each stated object by id, once :meth:`compute` has been called.
    """

    def __init__(self, run: Run, mapping: CompiledMapping, destination: DestinationSide, provider: str) -> None:
        self.mapping = mapping
        self.destination = destination
        self.nodes = {node.id: node for nodes in destination.by_id.values() for node in nodes.values()}
        self.records: dict[str, SourceRecord] = {}
        self._run = run
        self._providers = Providers(source=provider, destination="infrahub")
        self._first = _Deletion({}, DeleteGraph(mapping.schema), {})
        self._gone: set[str] = set()
        self._gone_nodes: list[ObservedRecord] = []
        self._rejections = Rejections()

    @classmethod
    async def observe(
        cls,
        run: Run,
        fields: Mapping[str, Collection[str]],
        *,
        provider: str = "document",
        explain: Explainer | None = None,
    ) -> StatePlanner:
        """Read the given fields of all objects of the given node kinds, and the keys of their peers."""
        mapping = build_mapping(await run.reader.schema(), fields)
        with SnapshotSet(run.directory, mapping, extracted_at=run.clock(), has_source=False) as snapshots:
            side = await observe(run.cache, mapping, snapshots, run.reporter.bind_phase("reading destination"), explain)
            await run.reporter.run_in_thread(snapshots.close)
        return cls(run, mapping, side, provider)

    async def delete_first(self, roots: Mapping[str, str], keep: Keep, *, restated: Collection[End] = ()) -> None:
        """Take nodes and their cascades out of the observed state. ``roots`` has the origin of each by id.

        To skip blocked deletes, this must know the relationships that will be ``restated``, as they block nothing.
        """
        self._first = await self._read(roots, keep)
        self._gone = set(self._first.graph.objects)
        namespace = self.destination.find_default_namespace()
        self._gone -= {namespace.id} if namespace else set()  # It stays, so that its delete is found to be blocked.
        if roots and self._run.options.continue_on_error:
            owners = OwnershipIndex(self._run.name, self._run.ledger.ownership, self.mapping.schema, self.destination)
            self._gone = set(self._plan_first(owners, restated, ()).removed)
        self._gone_nodes = [self.nodes.pop(node_id) for node_id in self._gone & self.nodes.keys()]
        for node in self._gone_nodes:
            self.destination.remove(node)

    async def compute(
        self, objects: Iterable[StatedObject], delete_last: Mapping[str, str], keep: Keep
    ) -> ComputedPlan:
        """Return the plan. ``delete_last`` has the origin of each node to delete after the writes.

        Raises:
            PlanRefusedError: Some objects cannot be written, or some deletes are blocked.
        """
        last = await self._read(delete_last, keep)
        return await self._run.reporter.run_in_thread(self._compute, list(objects), last)

    def get_name(self, object_id: str) -> str:
        """Return the name of an object in claims: its node id, or the id of the operation that creates it."""
        record = None if object_id in self.nodes else self.records.get(object_id)
        return object_id if record is None else canonical_operation_id("create", record.kind, record.identity or {})

    async def save(self, computed: ComputedPlan, **manifest_fields: Any) -> PlannedRun:
        """Write the plan, as :meth:`Run.save` does. The planner cannot be used afterwards."""
        lineage = manifest_fields.get("lineage")
        computed.coverage = await mark_protected(computed.coverage, self._run.reader, self.destination, lineage)
        self.destination, self.nodes, self.records = DestinationSide(), {}, {}  # Writing reuses their memory.
        return await self._run.save(computed, self.mapping, source_snapshot=[], **manifest_fields)

    async def _read(self, roots: Mapping[str, str], keep: Keep) -> _Deletion:
        pointers = [PeerPointer(self.nodes[node_id].kind, node_id) for node_id in roots if node_id in self.nodes]
        graph = await read_graph_for_review(self._run.reader, self.mapping.schema, pointers)
        members = ((root, item) for root in roots for item in graph.objects.keys() & graph.get_cascade(root))
        kept = {item: why for root, item in members if item not in roots and (why := keep(root, graph.objects[item]))}
        return _Deletion(roots, graph, kept)

    def _compute(self, objects: Sequence[StatedObject], last: _Deletion) -> ComputedPlan:
        """Check the plan as it is stated. Then leave out what was rejected, until no further delete depends on it."""
        computed, rejections = self._compute_once(objects, last), self._run.rejections
        if not rejections.notes:
            return computed
        self._rejections = rejections
        rejections.match_deletes(computed.operations)
        doomed = set(collect_removed(computed.operations))
        while True:
            computed = self._compute_once(objects, last)
            if not (spared := doomed.difference(collect_removed(computed.operations), rejections.spared)):
                return computed
            rejections.spared |= spared

    def _compute_once(self, objects: Sequence[StatedObject], last: _Deletion) -> ComputedPlan:
        options, builder = self._run.options, RecordBuilder(objects, self.mapping, self.destination, self.nodes)
        self.records = builder.records
        planner = Planner(
            name=self._run.name,
            mapping=self.mapping,
            records=list(builder.build()),
            destination=self.destination,
            flags=DiffSyncFlags.SKIP_UNMATCHED_DST,
            continue_on_error=True,  # Blocked deletes are reported in the same attempt.
            providers=self._providers,
            progress=self._run.reporter.report,
            ownership=self._run.ledger.ownership,
            force_conflicts=options.force_conflicts,
            rejections=self._rejections,
            destroyed=self._gone_nodes,
        )
        matches = planner.set_matches((record, self.nodes.get(key)) for key, record in self.records.items())
        computed = planner.compute_matched(matches)
        computed.delete_operations_computed = True
        if self._first.roots or last.roots:
            for item in objects:
                last.graph.labels[item.id] = self._first.graph.labels[item.id] = self.records[item.id].peer_label
                last.kept[item.id] = "is matched by this plan"  # S67
            self._add_deletes(computed, planner, matches, last)
        if computed.findings and not options.continue_on_error:
            raise self._build_refusal(computed.findings)
        return computed

    def _plan_first(self, owners: OwnershipIndex, updated: Collection[End], doomed: Collection[str]) -> DeletePlan:
        """Plan the first deletes. They may drop optional references that the plan replaces or deletes afterwards."""
        graph = self._first.graph.copy()
        optional = (link for link in graph.find_references(self._gone) if graph.get_relationship(link).optional)
        graph.remove_links(
            link for link in optional if (link.holder.id, link.field) in updated or link.holder.id in doomed
        )
        roots, keep = self._first.roots, self._first.kept.get
        return plan_deletes(
            graph, roots, owners=owners, destination=self.destination, keep=keep, rejections=self._rejections
        )

    def _add_deletes(self, computed: ComputedPlan, planner: Planner, matches: Matches, last: _Deletion) -> None:
        drafts = [draft for draft in planner.drafts if not draft.record.is_skipped]
        after = plan_deletes(
            last.graph,
            last.roots,
            owners=planner.owners,
            destination=self.destination,
            keep=last.kept.get,
            drafts=drafts,
            matches=matches,
            gone=self._gone - self._rejections.spared,
            rejections=self._rejections,
        )
        updated = {(draft.desired.handle, name) for draft in drafts for name in draft.changed}
        before = self._plan_first(planner.owners, updated, after.removed)
        if offset := _count_tiers(before):
            computed.operations = [copy_compactly(item, tier=item.tier + offset) for item in computed.operations]
            computed.coverage = [copy_compactly(line, tier=line.tier + offset) for line in computed.coverage]
        for deletion, plan, start in ((self._first, before, 0), (last, after, max(offset, _count_tiers(computed)))):
            for item in plan.operations:
                computed.operations.append(operation := copy_compactly(item, tier=item.tier + start))
                line = plan.cover(operation, self._providers)
                computed.coverage.append(line.model_copy(update={"origin": deletion.roots.get(operation.target)}))
            for node_id, reason in plan.blocked.items():
                computed.coverage.append(plan.cover_blocked(node_id, self._providers))
                if self._rejections.found:  # The plan as it is stated had no blockers.
                    continue
                computed.findings += DeleteBlockedError(
                    f"{deletion.roots[node_id]}: {deletion.graph.get_label(node_id)} cannot be deleted: {reason}.",
                    checked=f"the delete of {deletion.graph.get_label(node_id)} ({deletion.roots[node_id]})",
                    expected="a delete that affects only what this plan may change",
                    found=reason,
                    next_action="update or delete what blocks it, or keep the object",
                ).findings
        if computed.findings and self._gone & before.blocked.keys():  # The writes rely on these deletes.
            raise self._build_refusal(computed.findings)

    def _build_refusal(self, findings: Sequence[Finding]) -> PlanRefusedError:
        return PlanRefusedError(
            f"Some objects of {self._run.name} cannot be planned.",
            checked=f"the objects of {self._run.name}",
            findings=findings,
            next_action="correct them and plan again",
        )


def _count_tiers(plan: DeletePlan | ComputedPlan) -> int:
    return max((operation.tier + 1 for operation in plan.operations), default=0)
