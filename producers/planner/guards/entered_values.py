"""Hold each delete by omission that would take a value or a link which a person has entered (ADR 0035).

Suppose that a person has typed an asset tag on switch sw1, and that the row of sw1 then goes missing by accident. When
the row returns, a sync creates the switch again, but the asset tag is gone. The delete therefore waits, unless
``--overwrite-edits`` answers for it. This casts no doubt on the source, so a rejection just keeps the switch. If the
value is typed while the delete is in an open Proposed Change, the next sync closes that Proposed Change and asks.

``ledger.ownership.origins`` decides what a person has entered. Two things are not protected here. A field with
``on_drift: overwrite`` mirrors its source. The members of a group belong to that group, and Infrahub's own tools add
every object that they touch to one.

:func:`mark_entered_values` records the entered fields on the line of each delete, where the review finds them.
"""

from collections.abc import Iterator, Mapping, Sequence
from functools import lru_cache

from ledger.infrahub.cascades import Link, iter_links
from ledger.infrahub.composition import Composition
from ledger.infrahub.metadata import ObjectMetadata, SelectedFields
from ledger.infrahub.reader import InfrahubReader
from ledger.ownership.baseline import Baseline
from ledger.ownership.origins import PASSWORD, Evidence, Origin, find_origin
from ledger.ownership.releases import subtract_values
from ledger.ownership.retired_documents import collect_retired_values
from ledger.plan.canonical import same_bytes
from ledger.plan.changes import Change
from ledger.plan.claims import Claim
from ledger.plan.coverage import CoverageLine, EnteredFields
from ledger.plan.derived import omit_derived
from ledger.plan.holds import Hold
from ledger.plan.ids import TargetId
from ledger.plan.model import PlannedOperation, RemovedObject
from producers.planner.flags import Flag
from producers.planner.guards.stages import FinishedPlan
from producers.planner.model import ComputedPlan, PlanningContext
from producers.planner.ownership.kept_edits import list_kept_fields
from producers.planner.ownership.origins import collect_evidence
from producers.planner.request import ProgressReporter

_HOLD = Hold(cause="unconfirmed_delete", reason="it deletes values that were entered in Infrahub")


async def mark_entered_values(
    context: PlanningContext,
    coverage: list[CoverageLine],
    computed: ComputedPlan,
    reader: InfrahubReader,
    reporter: ProgressReporter,
) -> list[CoverageLine]:
    """Return the coverage lines, with ``entered`` set on those of the deletes that take entered values."""
    if context.overwrites_drift:  # A repair waits anyway, and the old values of a restored server look like edits.
        return coverage
    deletes = [operation for operation in computed.operations if operation.is_executed_delete]
    if not context.is_sync:  # A ``destroy`` or a revert names what it deletes. A ``reconcile`` only omits it.
        deletes = [operation for operation in deletes if operation.target in computed.omitted]
    if not deletes:
        return coverage

    finder = _EnteredFinder(context)
    suspects = await reporter.run_in_thread(finder.list_suspects, deletes)
    metadata = await reader.read_metadata(suspects)
    entered_by_delete = await reporter.run_in_thread(finder.find_by_delete, deletes, metadata)
    marked = []
    for line in coverage:
        entered = entered_by_delete.get(line.operation_id or "")
        marked.append(line.model_copy(update={"entered": entered}) if entered else line)
    return marked


def hold_entered_values(plan: FinishedPlan) -> Iterator[Flag[TargetId]]:
    """Hold the deletes that :func:`mark_entered_values` has marked."""
    decisions = plan.context.ledger.decisions
    kept_fields = list_kept_fields([*decisions.rejected, *decisions.kept_by_others])
    for change in plan.content.changes:
        if change.line is None or not change.line.entered:
            continue
        fields = [(node_id, name) for node_id, names in change.line.entered.items() for name in names]
        yield Flag(change.target, _HOLD, is_waivable=kept_fields.isdisjoint(fields))


def takes_unreviewed_values(delete: Change, reviewed: Change) -> bool:
    """Return whether a delete takes an entered value or link that an earlier plan of that delete did not list."""
    if delete.line is None:
        return False
    earlier_items = {item.id: item for item in reviewed.cascade}
    for item in delete.cascade:
        earlier = earlier_items.get(item.id)
        for name, peer_ids in delete.line.entered.get(item.id, {}).items():
            if earlier is None or not earlier.links.get(name, {}).keys() >= set(peer_ids):
                return True
            is_new_secret = name in item.secrets and name not in earlier.secrets
            if is_new_secret or not same_bytes(item.values.get(name), earlier.values.get(name)):
                return True
    return False


class _EnteredFinder:
    """Compares the objects of some deletes with the ledger's records."""

    def __init__(self, context: PlanningContext) -> None:
        self._context = context
        self._schema = context.schema
        self._composition = Composition(context.schema)
        self._get_supplied = lru_cache(self._list_supplied)  # Each link of an object asks again.

    def list_suspects(self, deletes: Sequence[PlannedOperation]) -> list[SelectedFields]:
        """Return the fields that were entered, unless their metadata explains them."""
        suspects = []
        for delete in deletes:
            for item in omit_derived(delete.cascade or ()):
                if fields := self._find_fields(item, None):
                    suspects.append(SelectedFields(item.kind, item.id, fields))
        return suspects

    def find_by_delete(
        self, deletes: Sequence[PlannedOperation], metadata: Mapping[str, ObjectMetadata]
    ) -> dict[str, dict[str, EnteredFields]]:
        """Return the entered fields by operation id and node id, given the metadata of the suspects."""
        found: dict[str, dict[str, EnteredFields]] = {}
        for delete in deletes:
            for item in omit_derived(delete.cascade or ()):
                if fields := self._find_fields(item, metadata.get(item.id)):
                    found.setdefault(delete.operation_id, {})[item.id] = fields
        return found

    def _find_fields(self, item: RemovedObject, metadata: ObjectMetadata | None) -> EnteredFields:
        evidence = collect_evidence(self._context, item.kind, item.id, item.values, metadata=metadata)
        fields: EnteredFields = {}
        for name, value in (dict.fromkeys(item.secrets, PASSWORD) | item.values).items():
            supplied = [record.values.get(name) for record in self._get_supplied(item.id)]
            if find_origin(evidence, name, value, supplied) is Origin.PERSON:
                fields[name] = []
        for link in sorted(iter_links(item)):
            if self._is_entered_link(evidence, link):
                fields.setdefault(link.field, []).append(link.peer.id)
        return {name: peer_ids for name, peer_ids in fields.items() if not self._is_mirrored(item, name)}

    def _is_entered_link(self, evidence: Evidence, link: Link) -> bool:
        # A rack only lists its devices. Each device blocks the rack's delete, unless its own update or delete is
        # planned, and that change is judged itself. Only a port does not block the delete of its cable.
        if not link.is_dependency(self._schema) and not self._composition.is_cable_end(link):
            return False
        if evidence.kind.relationships[link.field].kind == "Group":
            return False
        is_supplied = any(self._is_supplied_end(end) for end in link.list_ends(self._schema))
        return not is_supplied and find_origin(evidence, link.field, link.peer.id) is Origin.PERSON

    def _is_supplied_end(self, end: Link) -> bool:
        for supplied in self._get_supplied(end.holder.id):
            if supplied.links.get(end.field) == end.peer.id or end.peer.id in supplied.peers.get(end.field, ()):
                return True
        return False

    def _list_supplied(self, node_id: str) -> list[Claim | Baseline]:
        """Return the ledger's records of what the sources have given a node."""
        claims = self._context.claims
        state = claims.get(node_id)
        if state is None:
            return []
        retired = collect_retired_values(state, claims.drift_policies)
        dropped_rows = [subtract_values(row, retired) for row in state.dropped_rows.values()]
        return [claims.get_supplied_baseline(node_id), *state.claims.values(), *dropped_rows, *state.released.values()]

    def _is_mirrored(self, item: RemovedObject, name: str) -> bool:
        """Return whether this source overwrites manual edits of a field, and no other source protects them."""
        context = self._context
        policies = []
        mapped = context.mapping.kinds.get(item.kind)
        for entry in mapped.entries if mapped else ():
            policies += [field.on_drift or context.sync.on_drift for field in entry.fields if field.name == name]
        if set(policies or [context.sync.on_drift]) != {"overwrite"}:
            return False
        state = context.claims.get(item.id)
        other_sources = state.claims.keys() - {context.source} if state else set()
        path = f"{item.kind}.{name}"
        return not any(path in context.claims.drift_policies.get(source, ()) for source in other_sources)
