"""The coverage of a plan: one line for every object that was considered (H5 to H19)."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from ledger.plan.canonical import canonical_json_bytes, canonical_value
from ledger.plan.coverage import CoverageLine, Difference, MappingEntry, Providers
from ledger.plan.model import DECODED, PlannedOperation
from producers.compact import copy_compactly
from producers.diff.desired import DesiredObject
from producers.diff.drafts import Draft
from producers.extract.destination import DestinationSide
from producers.extract.mapping import CompiledMapping, EntryMapping
from producers.extract.records import LocalId, ObservedRecord, Peer, SourceRecord

SOURCE_ID = "_source_id"
DESTINATION_ID = "_destination_id"
"""Extra identity keys that distinguish objects whose identity is incomplete or not unique."""


class CoverageBuilder:
    """A builder of the coverage lines of one plan."""

    def __init__(
        self,
        mapping: CompiledMapping,
        destination: DestinationSide,
        providers: Providers,
        kind_tiers: Mapping[str, int],
    ) -> None:
        self._mapping = mapping
        self._destination = destination
        self._providers = providers
        self._kind_tiers = kind_tiers
        self._selected: dict[int, dict[str, Any]] = {}
        self._templates: dict[int, CoverageLine] = {}

    def cover_change(self, draft: Draft, shared_with: list[str]) -> CoverageLine:
        """Return the line of a create or update, with observed and desired values of changed fields (H7, H8, H16)."""
        operation, differences = draft.operation, {}
        if draft.observed is not None:
            observed = get_observed_values(draft.observed, draft.changed, self._destination)
            desired = operation.field_values | (draft.step.field_values if draft.step else {})
            differences = {name: Difference(observed=observed[name], desired=desired[name]) for name in draft.changed}
        return _build_line(
            kind=operation.kind,
            identity=operation.identity,
            action="create" if draft.observed is None else "update",
            tier=operation.tier,
            operation_id=operation.operation_id,
            destination_id=operation.destination_id,
            differences=differences,
            peer_ids=_get_peer_ids(draft),
            inherited=sorted(differences.keys() & draft.observed.inherited) if draft.observed else [],
            reason=_explain_remainder(draft.desired),
            conflicts=list(draft.record.conflicts),
            shared_with=shared_with,
            origin=draft.record.origin or None,
            client_id=draft.record.client_id,
            **self._describe_entry(draft.record.entry),
        )

    def cover_unchanged(self, item: DesiredObject) -> CoverageLine:
        """Return the line of an object without a write: unchanged (H6, H11), or skipped if a difference remains."""
        record, reason = item.record, _explain_remainder(item)
        if reason is None and not record.conflicts:
            names = {"identity": record.identity, "destination_id": item.handle, "client_id": record.client_id}
            return self._get_template(record.entry).model_copy(update=names)
        return _build_line(
            kind=record.kind,
            identity=record.identity,
            action="skip" if reason else "none",
            tier=self._kind_tiers[record.kind],
            destination_id=item.handle,
            reason=reason,
            conflicts=list(record.conflicts),
            client_id=record.client_id,
            **self._describe_entry(record.entry),
        )

    def cover_skip(self, record: SourceRecord, node: ObservedRecord | None, *, unique: bool) -> CoverageLine:
        """Return the line of a skipped row, with the reason (H10, H19)."""
        identity = record.identity if unique and record.identity is not None else self._build_partial_identity(record)
        return CoverageLine(
            kind=record.kind,
            identity=identity,
            action="skip",
            tier=self._kind_tiers[record.kind],
            destination_id=None if node is None else node.id,
            reason=record.reason,
            conflicts=[conflict for conflict in record.conflicts if conflict.is_lost],
            **self._describe_entry(record.entry),
        )

    def cover_delete(
        self, observed: ObservedRecord, operation: PlannedOperation, orphan_of: str | None
    ) -> CoverageLine:
        """Return the line of a recorded delete, with the object's current values (H9)."""
        plan = self._mapping.kinds[observed.kind]
        values = get_observed_values(observed, plan.fields, self._destination)
        entry = plan.entries[0] if len(plan.entries) == 1 else None
        selected = {"providers": self._providers} if entry is None else self._describe_entry(entry)
        return CoverageLine(
            kind=observed.kind,
            identity=operation.identity,
            action="remove",
            tier=operation.tier,
            operation_id=operation.operation_id,
            destination_id=observed.id,
            differences={name: Difference(observed=value, desired=None) for name, value in values.items()},
            orphan_of=orphan_of,
            **selected,
        )

    def cover_peer(self, observed: ObservedRecord, referrer: str) -> CoverageLine:
        """Return the line of a destination object that is kept because a source row refers to it."""
        return CoverageLine(
            kind=observed.kind,
            identity=observed.identity or {},
            action="none",
            tier=self._kind_tiers[observed.kind],
            destination_id=observed.id,
            reason=f"in use as a peer of {referrer}",
            **self._describe_entry(self._mapping.kinds[observed.kind].entries[0]),
        )

    def cover_unmatched(self, observed: ObservedRecord, reason: str) -> CoverageLine:
        """Return the line of a destination object that has no usable identity."""
        names = self._mapping.kinds[observed.kind].identifiers
        values = get_observed_values(observed, names, self._destination)
        return CoverageLine(
            kind=observed.kind,
            identity={**values, DESTINATION_ID: observed.id},
            action="skip",
            tier=self._kind_tiers[observed.kind],
            destination_id=observed.id,
            reason=reason,
            **self._describe_entry(self._mapping.kinds[observed.kind].entries[0]),
        )

    def _get_template(self, entry: EntryMapping) -> CoverageLine:
        """Return the parts that all unchanged lines of an entry share, which halves their memory."""
        if entry.index not in self._templates:
            values: dict[str, Any] = {"kind": entry.kind, "action": "none", "tier": self._kind_tiers[entry.kind]}
            self._templates[entry.index] = CoverageLine.model_construct(set(), **values | self._describe_entry(entry))
        return self._templates[entry.index]

    def _describe_entry(self, entry: EntryMapping) -> dict[str, Any]:
        selected = self._selected.get(entry.index)
        if selected is None:
            selected = self._selected[entry.index] = {
                "entry": MappingEntry(index=entry.index, name=entry.endpoint),
                "filters": [
                    {
                        "field": ".".join(item.path),
                        "operation": item.operation,
                        "value": canonical_value(item.value, kind=entry.kind, field="filters"),
                    }
                    for item in entry.filters
                ],
                "providers": self._providers,
            }
        return selected

    def _build_partial_identity(self, record: SourceRecord) -> dict[str, Any]:
        known: dict[str, Any] = {}
        for name in self._mapping.kinds[record.kind].identifiers:
            if name in record.values:
                known[name] = record.values[name]
            elif name in record.tokens:
                known[name] = [
                    {"id" if isinstance(item, LocalId) else "unique_id": item.text} for item in record.tokens[name]
                ]
        return {**known, SOURCE_ID: record.local_id if record.local_id is not None else f"row {record.row}"}


def _explain_remainder(item: DesiredObject) -> str | None:
    """Return why an object will still differ from its row after the plan, if it will."""
    lost = [
        f"{conflict.field}{' of a peer' if conflict.peer else ''} is owned by {conflict.owner}"
        for conflict in item.record.conflicts
        if conflict.is_lost
    ]
    return "; ".join([*item.unwritable, *dict.fromkeys(lost)]) or None


def _get_peer_ids(draft: Draft) -> dict[str, list[str]]:
    """Return the ids of the peers that an update replaces, by which the freshness check knows them after a rename."""
    node = draft.observed
    links = {name: node.get_pointers(name) for name in draft.changed if name in draft.desired.peers} if node else {}
    return {name: sorted(pointer.id for pointer in pointers) for name, pointers in links.items() if pointers}


def _build_line(**values: Any) -> CoverageLine:
    """Build a line from values that are already canonical."""
    line = CoverageLine.model_validate(values, context=DECODED)
    return copy_compactly(line, identity=values["identity"], filters=values["filters"])


def get_observed_values(record: ObservedRecord, names: tuple[str, ...], side: DestinationSide) -> dict[str, Any]:
    """Return the observed values of the named fields that were read. Peers are given by kind and identity."""
    values: dict[str, Any] = {}
    for name in names:
        if name in record.values:
            values[name] = record.values[name]
        elif name in record.one:
            pointer = record.one[name]
            values[name] = None if pointer is None else _encode_pointer(pointer.kind, pointer.id, side)
        elif name in record.many:
            pairs = (_encode_pointer(pointer.kind, pointer.id, side) for pointer in record.many[name])
            values[name] = sorted(pairs, key=_peer_sort_key)
    return values


def _encode_pointer(kind: str, node_id: str, side: DestinationSide) -> dict[str, Any]:
    """Encode a peer by kind and identity. A peer without an identity uses its id and matches no source row."""
    peer = side.by_id[kind].get(node_id)
    if peer is None or peer.identity is None:
        return {"destination_id": node_id, "peer_kind": kind}
    return Peer(kind, peer.identity, peer.identity_text).to_pair()


def _peer_sort_key(pair: Mapping[str, Any]) -> tuple[str, bytes]:
    return pair["peer_kind"], canonical_json_bytes(pair.get("identity", pair.get("destination_id")))
