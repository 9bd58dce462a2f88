"""Computation of operations and coverage from the objects of both sides.

The stages are: resolve references, match rows to nodes, build the desired state, yield to other sources, compare with
the observed state, check the drafts, prune, skip what was rejected, and order them.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial

from diffsync.enum import DiffSyncFlags

from ledger.core.errors import Finding
from ledger.infrahub.cascades import DeleteGraph
from ledger.infrahub.objects import PeerPointer
from ledger.ownership.model import Ownership
from ledger.plan.claims import ClaimChange
from ledger.plan.coverage import CoverageLine, Providers
from ledger.plan.model import PlannedOperation
from producers.compact import copy_compactly
from producers.diff.compare import Side, compare
from producers.diff.coverage import CoverageBuilder, get_observed_values
from producers.diff.deletes import DeletePlan, plan_deletes
from producers.diff.dependencies import Dependencies
from producers.diff.desired import DesiredObject, build_desired_objects
from producers.diff.drafts import Draft, draft_change, draft_delete
from producers.diff.matching import Handle, Matcher, Matches
from producers.diff.ordering import Delete, compute_kind_tiers, order_operations
from producers.diff.peer_index import PeerIndex
from producers.diff.rejections import Rejections
from producers.diff.resolution import resolve_records
from producers.diff.row_checks import (
    check_ambiguous,
    check_collisions,
    check_drafts,
    check_duplicates,
    check_values_without_identity,
)
from producers.errors import PlanRefusedError, SkippedPeerError
from producers.extract.destination import DestinationSide
from producers.extract.mapping import CompiledMapping
from producers.extract.records import ObservedRecord, SourceRecord
from producers.ownership.claims import ClaimChanges, find_skipped_nodes
from producers.ownership.conflicts import ConflictResolver
from producers.ownership.index import OwnershipIndex
from producers.ownership.keys import keep_owned_keys
from producers.ownership.peer_sets import PeerSets
from producers.ownership.pruning import Pruning
from producers.ownership.renames import (
    find_renames,
    require_stable_ids,
    skip_ambiguous,
    warn_about_renamed_peers,
    warn_about_untracked_renames,
)

_MISSING_PEER = "{field} refers to {other}, which is left out and not at the destination"
_MISSING_RENAME = "{field} refers to {other}, whose rename is left out"
_MISSING_RELEASE = "{field} must first be released by {other}, which is left out"


@dataclass(slots=True)
class ComputedPlan:
    """A plan before it is written. ``findings`` are the errors of skipped rows."""

    operations: list[PlannedOperation] = field(default_factory=list)
    coverage: list[CoverageLine] = field(default_factory=list)
    findings: list[Finding] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)
    delete_operations_computed: bool = True
    claims: Iterable[ClaimChange] | None = None


class Planner:
    """The computation of one plan.

    Args:
        name: The sync's name, which is also the source's name in the ledger.
        mapping: The compiled mapping.
        records: The source records.
        destination: The destination objects.
        flags: The configuration's diffsync flags.
        continue_on_error: Skip invalid rows and their dependants instead of failing.
        providers: The names of both adapters.
        progress: Called with a phase, the number done and the total.
        ownership: The claims of all sources, or None if they are unknown.
        force_conflicts: Take over the fields of open conflicts.
        track_renames: Match rows by their ids, and record the ids in the claims.
        confirm_renames: Accept renames that look like reassigned row ids.
        rebind_rows: Forget the tracked row ids and match rows by key.
        ignore_unclaimed: Record deletes only for the objects that this source has dropped.
        pruning: Execute the deletes of the objects that this source has dropped.
        rejections: The changes to skip, with everything that depends on them.
        destroyed: The nodes that were taken out of ``destination``, to be deleted first unless they are spared.
    """

    def __init__(
        self,
        *,
        name: str,
        mapping: CompiledMapping,
        records: list[SourceRecord],
        destination: DestinationSide,
        flags: DiffSyncFlags,
        continue_on_error: bool,
        providers: Providers,
        progress: Callable[[str, int, int], None],
        ownership: Ownership | None = None,
        force_conflicts: bool = False,
        track_renames: bool = False,
        confirm_renames: bool = False,
        rebind_rows: bool = False,
        ignore_unclaimed: bool = False,
        pruning: Pruning | None = None,
        rejections: Rejections | None = None,
        destroyed: Sequence[ObservedRecord] = (),
    ) -> None:
        self._name = name
        self._mapping = mapping
        self._records = records
        self._destination = destination
        self._flags = flags
        self._continue_on_error = continue_on_error
        self._progress = progress
        self._ownership = ownership
        self._owners = OwnershipIndex(name, ownership, mapping.schema, destination)
        self._force_conflicts = force_conflicts
        self._track_renames = track_renames
        self._confirm_renames = confirm_renames
        self._rebind_rows = rebind_rows
        self._ignore_unclaimed = ignore_unclaimed
        self._pruning = pruning
        self._rejections = rejections or Rejections()
        self._destroyed = destroyed
        self._undeleted = [node for node in destroyed if node.id in self._rejections.spared]
        self._providers = providers
        self._graph: DeleteGraph | None = None
        self._pruned = DeletePlan()
        self._kind_tiers = compute_kind_tiers(mapping)
        self._lines = CoverageBuilder(mapping, destination, providers, self._kind_tiers)
        self._index = PeerIndex(records, mapping, destination, self._owners.list_peer_identities)
        self._drafts: list[Draft] = []
        self._unchanged: list[DesiredObject] = []
        self._deletes: list[Delete] = []
        self._result = ComputedPlan(delete_operations_computed=not flags & DiffSyncFlags.SKIP_UNMATCHED_DST)

    @property
    def drafts(self) -> Sequence[Draft]:
        """The writes of the computed plan, including those of skipped rows."""
        return self._drafts

    @property
    def owners(self) -> OwnershipIndex:
        """The recorded claims."""
        return self._owners

    def compute(self) -> ComputedPlan:
        """Return the plan.

        Raises:
            PlanRefusedError: Some rows cannot be planned and ``continue_on_error`` is off.
        """
        self._report_phase("resolving references", 0)
        resolve_records(self._records, self._mapping, self._index)
        self._index.forget_row_ids()
        check_duplicates(self._records, self._mapping)
        check_ambiguous(self._records, self._destination)
        check_values_without_identity(self._records, self._mapping.schema)
        for record in self._records:
            if not record.is_skipped:
                record.tokens.clear()  # Only the report of an invalid row still needs them.
        matches = self._match()
        plan = self.compute_matched(matches)
        if not self._track_renames:
            created = [item.record for item in self._drafts if item.observed is None and not item.record.is_skipped]
            dropped = [node for node in self._iter_unmatched_nodes(matches) if node.id in self._owners.claimed]
            plan.warnings += warn_about_untracked_renames(created, dropped, self._destination)
        return plan

    def set_matches(self, pairs: Iterable[tuple[SourceRecord, ObservedRecord | None]]) -> Matches:
        """Return the matches of records that already have their identities and peers, given the node of each.

        A record that is in ``pairs`` but not in ``records`` only names a peer.
        """
        matches = Matches(self._destination, self._index)
        for record, node in pairs:
            self._index.add_identified(record)
            if node is not None:
                matches.add(record, node)
        return matches

    def compute_matched(self, matches: Matches) -> ComputedPlan:
        """Run the stages that follow matching. Raises like :meth:`compute`."""
        resolver = ConflictResolver(self._owners, matches, force=self._force_conflicts)
        keep_owned_keys(self._records, matches, resolver)
        stated = build_desired_objects(self._records, matches, self._mapping.schema)
        objects = self._yield_to_other_sources(stated, resolver, matches)
        self._compare(objects, matches)
        self._report_phase("checking operations", 0)
        check_drafts(self._drafts, self._mapping.schema)
        self._prune(matches)
        self._check_collisions(matches)
        removed = {*self._pruned.removed, *(node.id for node in self._undeleted)}
        destination = self._destination.including(self._undeleted) if self._undeleted else self._destination
        dependencies = Dependencies(self._drafts, objects, matches, self._mapping, destination, removed)
        if self._rejections.notes:
            self._skip_rejected()
        tiers = self._order(dependencies, matches)
        self._raise_for_errors()
        for record in self._records:
            record.dependencies.clear()  # The coverage report reuses their memory.
        self._report_phase("ordering operations", len(self._drafts))
        skipped = find_skipped_nodes(self._records, matches, self._owners, self._mapping)
        if self._rejections.found:
            skipped |= self._rejections.spared | removed.difference(self._pruned.removed)
        self._deletes = [(node, operation) for node, operation in self._deletes if node.id not in skipped]
        if self._ownership is not None:
            self._result.claims = list(
                ClaimChanges(
                    stated,
                    skipped,
                    index=self._owners,
                    resolver=resolver,
                    matches=matches,
                    mapping=self._mapping,
                    track_renames=self._track_renames,
                )
            )
        self._emit(tiers, matches)
        self._result.warnings += _warn_about_unwritable(objects.values())
        return self._result

    def _report_phase(self, name: str, done: int) -> None:
        self._progress(name, done, len(self._records))

    def _match(self) -> Matches:
        """Match rows to nodes, and check the renames that result."""
        previous = self._owners.previous
        if self._rebind_rows or not self._track_renames:
            previous.rows.clear()
        matcher = Matcher(self._records, self._mapping, self._destination, self._index, previous)
        matches = matcher.match(rebind=self._rebind_rows)
        renames = find_renames(self._records, matcher)
        if not self._confirm_renames:
            require_stable_ids(self._name, renames, self._records, matcher, previous)
        self._result.warnings += skip_ambiguous(renames, matcher)
        self._result.warnings += warn_about_renamed_peers(self._index.renamed_peers)
        return matches

    def _is_identity_taken(self, record: SourceRecord, matches: Matches) -> bool:
        """Return whether a node has the identity of an unmatched row, and no other row renames it."""
        nodes = self._destination.find_by_identity(record.kind, record.identity_text)
        return any(matches.get_row(node.id) is None for node in nodes)

    def _yield_to_other_sources(
        self, stated: Mapping[Handle, DesiredObject], resolver: ConflictResolver, matches: Matches
    ) -> dict[Handle, DesiredObject]:
        """Return the objects without the values that other sources own, and with the peers that they claim."""
        resolved = [resolver.resolve(item) for item in stated.values()]
        peer_sets = PeerSets(self._owners, resolver, matches, self._mapping, self._destination)
        return {item.handle: peer_sets.complete(resolver.unlink_moved_peers(item)).with_key() for item in resolved}

    def _compare(self, objects: Mapping[Handle, DesiredObject], matches: Matches) -> None:
        """Sort the objects into drafts, unchanged objects and deletes."""
        desired: dict[str, dict[Handle, dict[str, str]]] = defaultdict(dict)
        observed: dict[str, dict[Handle, dict[str, str]]] = defaultdict(dict)
        for handle, item in objects.items():
            record = item.record
            if item.observed is not None:
                wanted, current = item.encode_fields(matches), item.encode_observed_fields(item.observed)
                desired[record.kind][handle] = wanted
                observed[record.kind][handle] = wanted if current == wanted else current  # Keep one copy.
            elif self._is_identity_taken(record, matches):
                record.skip_reason = "it or a peer in its identity matches several objects at the destination"
            elif self._flags & DiffSyncFlags.SKIP_UNMATCHED_SRC:
                record.skip_reason = "not at the destination, and diffsync_flags has SKIP_UNMATCHED_SRC"
            else:
                desired[record.kind][handle] = {}
        for node in self._iter_unmatched_nodes(matches):
            if not self._is_ignored(node) and self._is_removable(node):
                observed[node.kind][node.id] = {}
        diffs = compare(
            Side("source", desired),
            Side("destination", observed),
            kinds=self._mapping.kinds,
            flags=self._flags,
            progress=lambda done, total: self._progress("comparing", done, total),
        )
        for diff in sorted(diffs, key=lambda diff: (diff.kind, diff.handle)):
            if diff.change == "delete":
                node = self._destination.by_id[diff.kind][diff.handle]
                self._deletes.append((node, draft_delete(node)))
            elif diff.change == "none":
                self._unchanged.append(objects[diff.handle])
            else:
                self._drafts.append(draft_change(objects[diff.handle], diff.fields, self._mapping.schema))

    def _iter_unmatched_nodes(self, matches: Matches) -> Iterable[ObservedRecord]:
        for kind in self._mapping.kinds:
            for node in self._destination.get_records(kind):
                # An invalid row with this identity still means that the object should exist.
                if matches.get_row(node.id) is None and not self._index.find_by_identity(kind, node.identity_text):
                    yield node

    def _is_ignored(self, node: ObservedRecord) -> bool:
        """Return whether an unmatched node is no concern of this source."""
        if self._owners.is_claimed_by_others(node.id):
            return True
        return self._ignore_unclaimed and self._owners.get_last_claimant(node.id) != self._name

    def _is_removable(self, node: ObservedRecord) -> bool:
        return (
            len(self._destination.find_by_identity(node.kind, node.identity_text)) == 1
            and self._index.is_in_scope(node)
            and (node.kind, node.identity_text) not in self._index.destination_peers
        )

    def _prune(self, matches: Matches, rejections: Rejections | None = None) -> None:
        """Replace the recorded deletes of the objects that this source may delete with executed or blocked ones."""
        if self._pruning is None:
            return
        dropped = {node.id: node for node in self._iter_unmatched_nodes(matches) if self._is_removable(node)}
        in_use = {node.id for kind in self._mapping.kinds for node in self._destination.get_records(kind)} - set(
            dropped
        )
        in_use |= find_skipped_nodes(self._records, matches, self._owners, self._mapping)
        keep = partial(self._pruning.explain_kept, self._owners, in_use)
        roots = {node.id: PeerPointer(node.kind, node.id) for node in dropped.values() if not keep(node.id)}
        self._graph = self._graph or self._pruning.read_graph(list(roots.values()))
        self._pruned = plan_deletes(
            self._graph,
            roots,
            owners=self._owners,
            destination=self._destination,
            keep=keep,
            drafts=self._drafts,
            matches=matches,
            rejections=rejections,
        )
        self._deletes = [(node, operation) for node, operation in self._deletes if node.id not in roots]

    def _skip_rejected(self) -> None:
        """Skip the rejected writes, and those that would overwrite an object whose delete is left out."""
        self._rejections.match_deletes(self._pruned.operations)
        holders = {(node.kind, node.identity_text): node for node in self._undeleted}
        # A destroyed peer is observed by its id, but the rejected plan may have known it by its identity.
        sides = [self._destination, self._destination.including(self._destroyed)]
        for draft in (draft for draft in self._drafts if not draft.record.is_skipped):
            record, node = draft.record, draft.observed
            observed = [get_observed_values(node, draft.changed, side) for side in sides] if node else [{}]
            if note := max(self._rejections.match(draft.operation, values) for values in observed):
                record.skip_reason = f"{draft.operation.action} {note}"
            elif holder := holders.get((record.kind, record.identity_text)):
                record.skip_reason = _MISSING_RELEASE.format(field="its key", other=holder.label)

    def _check_collisions(self, matches: Matches) -> None:
        """Check for key collisions, ignoring rows that are already skipped."""
        drafts = [item for item in self._drafts if not (self._continue_on_error and item.record.is_skipped)]
        self._result.warnings += check_collisions(
            drafts, matches, self._destination, self._mapping, self._pruned.removed
        )

    def _order(self, dependencies: Dependencies, matches: Matches) -> dict[str, int]:
        """Return the tiers of the operations, skipping rows in unbreakable cycles until none remain."""
        while True:
            self._skip_dependants(dependencies, matches)
            self._prune(matches, self._rejections)  # A row that is skipped no longer moves or unlinks anything.
            planned = [item for item in self._drafts if not item.record.is_skipped]
            for draft in planned:
                for node_id, name in dependencies.awaited_deletes.get(draft.id, {}).items():
                    if node_id not in self._pruned.removed:
                        draft.record.skip_reason = _MISSING_RELEASE.format(
                            field=name, other=dependencies.describe(node_id)
                        )
            if any(draft.record.is_skipped for draft in planned):
                continue
            tiers = order_operations(planned, self._deletes, dependencies, self._mapping, self._pruned)
            if tiers is not None:
                return tiers

    def _skip_dependants(self, dependencies: Dependencies, matches: Matches) -> None:
        """Skip every record that needs, directly or not, the write of a skipped record."""
        pending = [record for record in self._records if record.is_skipped]
        if not pending:
            return
        dependants: dict[int, list[tuple[SourceRecord, str, str]]] = defaultdict(list)
        for record in self._records:
            for name, peer in record.dependencies:
                node = matches.get_node(peer)
                if node is None or node.identity_text != peer.identity_text:
                    dependants[id(peer)].append((record, name, _MISSING_PEER if node is None else _MISSING_RENAME))
        for draft in self._drafts:
            for name, releaser in dependencies.get_releasers(draft):
                dependants[id(releaser.record)].append((draft.record, name, _MISSING_RELEASE))
        while pending:
            missing = pending.pop()
            for record, name, reason in dependants.get(id(missing), ()):
                if not record.is_skipped:
                    record.skip_reason = reason.format(field=name, other=missing.label)
                    pending.append(record)

    def _raise_for_errors(self) -> None:
        findings: dict[str, Finding] = {}
        for record in self._records:
            for error in record.errors:
                # Dependants are only counted: the error to correct is the peer's.
                if self._continue_on_error or not isinstance(error, SkippedPeerError):
                    findings.update((str(finding), finding) for finding in error.findings)
        self._result.findings = list(findings.values())
        if findings and not self._continue_on_error:
            dependants = sum(1 for record in self._records if record.is_skipped and not _has_own_error(record))
            depending = f", with {dependants:,} rows that depend on them" if dependants else ""
            raise PlanRefusedError(
                f"Some rows of {self._name} cannot be planned.",
                checked=f"the rows of {self._name}{depending}",
                findings=self._result.findings,
                next_action="correct the source or the mapping, or skip these rows with --continue-on-error",
            )

    def _emit(self, tiers: Mapping[str, int], matches: Matches) -> None:
        coverage = self._result.coverage
        for draft in self._drafts:
            if not draft.record.is_skipped:
                draft.operation = self._add_operation(draft.operation, tiers)
                if draft.step is not None:
                    self._add_operation(draft.step, tiers)
                shared_with = self._owners.list_other_claimants(draft.desired.handle)
                coverage.append(self._lines.cover_change(draft, shared_with))
        coverage += [self._lines.cover_unchanged(item) for item in self._unchanged if not item.record.is_skipped]
        for observed, operation in self._deletes:
            orphan_of = self._owners.get_last_claimant(observed.id)
            coverage.append(self._lines.cover_delete(observed, self._add_operation(operation, tiers), orphan_of))
        for operation in self._pruned.operations:
            line = self._pruned.cover(self._add_operation(operation, tiers), self._providers)
            coverage.append(line.model_copy(update={"orphan_of": self._name}))
        coverage += [self._pruned.cover_blocked(node_id, self._providers) for node_id in self._pruned.blocked]
        coverage += self._cover_skipped_rows(matches)
        if self._result.delete_operations_computed:
            coverage += self._cover_unmatched_nodes(matches)

    def _add_operation(self, operation: PlannedOperation, tiers: Mapping[str, int]) -> PlannedOperation:
        final = copy_compactly(operation, tier=tiers[operation.operation_id])
        self._result.operations.append(final)
        return final

    def _cover_skipped_rows(self, matches: Matches) -> Iterable[CoverageLine]:
        shared = Counter((record.entry.index, record.identity_text) for record in self._records if record.identity)
        for record in self._records:
            if record.is_skipped:
                unique = record.identity is not None and shared[record.entry.index, record.identity_text] == 1
                yield self._lines.cover_skip(record, matches.get_node(record), unique=unique)

    def _cover_unmatched_nodes(self, matches: Matches) -> Iterable[CoverageLine]:
        """Yield coverage for destination objects that are neither matched nor deleted."""
        for node in self._iter_unmatched_nodes(matches):
            if self._is_ignored(node):
                continue
            if node.identity is None:
                yield self._lines.cover_unmatched(node, f"cannot be matched: {node.unidentified}")
            elif len(self._destination.find_by_identity(node.kind, node.identity_text)) > 1:
                yield self._lines.cover_unmatched(node, "cannot be matched: others there have the same identity")
            elif referrer := self._index.destination_peers.get((node.kind, node.identity_text)):
                yield self._lines.cover_peer(node, referrer)


def _warn_about_unwritable(objects: Iterable[DesiredObject]) -> list[str]:
    """Return one warning for each kind and reason, which names the first object."""
    groups: dict[tuple[str, str], list[SourceRecord]] = defaultdict(list)
    for item in objects:
        for reason in item.unwritable:
            groups[item.record.kind, reason].append(item.record)
    return [
        f"{first.label}{f' and {len(others):,} more' if others else ''} will still differ from the source: {reason}."
        for (_, reason), (first, *others) in sorted(groups.items())
    ]


def _has_own_error(record: SourceRecord) -> bool:
    return any(not isinstance(error, SkippedPeerError) for error in record.errors)
