"""Compare the objects in Infrahub with their baselines, and describe each difference."""

import asyncio
from collections.abc import Iterable, Mapping, Sequence, Set
from dataclasses import dataclass
from itertools import batched
from typing import Any, Literal

from ledger.audit.drift.baselines import (
    BATCH_SIZE,
    KnownObject,
    Label,
    add_edits_found_by_passes,
    forget_deleted_orphans,
    forget_deleted_peers,
    read_objects,
)
from ledger.audit.drift.kept_edits import KeptEdits, read_kept_edits
from ledger.audit.drift.links import (
    End,
    Links,
    UnclaimedWrites,
    collect_links,
    excuse_removed_links,
    list_compared_peers,
    list_unknown_peers,
)
from ledger.audit.drift.view import DriftView
from ledger.audit.drift.writes import LastWrite
from ledger.audit.history.claims import describe_unconfirmed, read_claimed_nodes
from ledger.audit.node_view import NodeView
from ledger.core.labelled_passwords import mask_passwords
from ledger.core.schema import DestinationSchema
from ledger.database.log import BindingRow
from ledger.infrahub.authors import EditedField
from ledger.infrahub.metadata import ObjectMetadata, SelectedFields
from ledger.infrahub.nodes import (
    NodeLookup,
    ObservedObject,
    PeerPointer,
)
from ledger.infrahub.reader import InfrahubReader
from ledger.lifecycle.held_changes import HeldChange
from ledger.ownership.origins import Evidence, Origin, find_origin
from ledger.plan.describe import SENSITIVE, has_peers, mask_value
from ledger.plan.values import is_blank
from ledger.store.history import END_OF_LOG
from ledger.store.ledger import Ledger

_NO_METADATA = ObjectMetadata()


async def compare_with_baselines(
    ledger: Ledger, row: BindingRow, reader: InfrahubReader, schema: DestinationSchema, kind: str | None
) -> list[DriftView]:
    """Return the changed values, deleted objects and unconfirmed values, sorted by kind and name.

    If ``kind`` is None, all kinds are compared. The caller must ensure that the ownership projection is up to date, and
    that no run writes to the destination during the comparison.
    """
    # Read all kinds even if only one is compared, because a link can have its baseline on either end.
    objects = await read_objects(ledger, row.id, schema)
    await add_edits_found_by_passes(ledger, row.id, objects, schema)
    await forget_deleted_peers(ledger, row.id, objects)
    lookup = NodeLookup(reader, schema)
    await forget_deleted_orphans(objects, lookup, schema)
    unclaimed = UnclaimedWrites(await ledger.ownership.find_runs_without_claims(row.id), lookup)
    await unclaimed.resolve_peers(objects.values())
    links = await asyncio.to_thread(collect_links, objects, unclaimed, schema)
    await excuse_removed_links(ledger, row.id, objects, links)
    kept = KeptEdits(schema, lookup, links, await read_kept_edits(ledger, row.id, objects.values()))
    comparison = _Comparison(row, reader, schema, lookup, links, kept)

    found: list[DriftView] = []
    for batch in batched(_select_objects(objects.values(), schema, kind), BATCH_SIZE, strict=False):
        found += await comparison.compare(batch)
    if kind is None:
        found += _list_unknown_kinds(row, objects.values(), schema)
    kinds = schema.kinds if kind is None else schema.concrete_kinds(kind)
    selected = {item.id for item in objects.values() if item.kind in kinds}
    found += await _list_unconfirmed(ledger, row, selected, found)
    return sorted(found, key=NodeView.get_sort_key)


async def _list_unconfirmed(
    ledger: Ledger, row: BindingRow, selected: Set[str], drifted: Sequence[DriftView]
) -> list[DriftView]:
    """Return the unconfirmed values of some nodes, except those that a person has replaced or deleted."""
    edited = {(item.node_id, item.field) for item in drifted}
    node_ids = [node_id for node_id in await ledger.ownership.list_unconfirmed_node_ids(row.id) if node_id in selected]
    found = []
    for batch in batched(node_ids, BATCH_SIZE, strict=False):
        objects = dict((await ledger.ownership.read(row.id, batch)).objects)
        nodes = await read_claimed_nodes(ledger, row.id, objects)
        for node_id, values in (await describe_unconfirmed(ledger, row.id, objects, nodes, END_OF_LOG)).items():
            for item in values:
                if (node_id, item.field) in edited or (node_id, None) in edited:
                    continue
                view = DriftView(
                    **NodeView.describe_claimed(row, node_id, objects[node_id].kind, nodes),
                    field=item.field,
                    written=item.value,
                    current=item.value,
                    source=item.source,
                    run_id=None,
                    position=None,
                    repeats=0,
                    status="unconfirmed",
                    since=item.since,
                )
                found.append(view)
    return found


def _mark_kept(view: DriftView, choices: Sequence[HeldChange]) -> DriftView:
    """Add the latest decision to keep an edit. ``choices`` are oldest first."""
    for held in reversed(choices):
        if decision := held.approval.rejection:
            kept = {
                "kept_by": str(decision.principal),
                "kept_in": held.approval.run_id,
                "kept_at": decision.at,
                "kept_reason": decision.reason,
                "kept_source": held.approval.request.source,
                "source_value": _find_source_value(view, held),
            }
            return view.model_copy(update=kept)
    return view


def _find_source_value(view: DriftView, held: HeldChange) -> Any:
    """Return the value that a source has in place of a kept edit.

    A rejected value never becomes the baseline, so only the rejected write has it. The baseline does follow the source
    for a list of links, whose other members go on syncing, and for a link that was kept at its other end.
    """
    line = held.change.line
    if line is None or held.target != view.node_id or view.field not in line.differences:
        return view.written
    shown = line.differences[view.field]
    is_list_of_links = any(isinstance(value, list) and has_peers(value) for value in (shown.observed, shown.desired))
    return view.written if is_list_of_links else _mask(view.field, shown.desired)


def _mask(field: str | None, value: Any) -> Any:
    """Mask a secret. People pass this list on, and no plan stores a password that was typed in Infrahub."""
    masked = mask_value(field or "", value)
    return mask_passwords(masked, SENSITIVE) if isinstance(masked, str) else masked


def _select_objects(
    objects: Iterable[KnownObject], schema: DestinationSchema, kind: str | None
) -> list[tuple[Label, KnownObject]]:
    """Return the objects to compare, sorted by kind."""
    kinds = schema.kinds if kind is None else schema.concrete_kinds(kind)
    selected = []
    for item in objects:
        if item.label and item.fields and item.kind in kinds:
            selected.append((item.label, item))
    return sorted(selected, key=lambda pair: pair[0].kind)


@dataclass(frozen=True, slots=True)
class _Comparison:
    """Compares batches of objects with the destination."""

    row: BindingRow
    reader: InfrahubReader
    schema: DestinationSchema
    lookup: NodeLookup
    links: Links
    kept: KeptEdits

    async def compare(self, objects: Sequence[tuple[Label, KnownObject]]) -> list[DriftView]:
        observed_by_id = await self.lookup.read((item.kind, item.id, item.fields) for _, item in objects)
        found = []
        differing: list[tuple[Label, KnownObject, str]] = []
        for label, item in objects:
            observed = observed_by_id.get(item.id)
            if observed:
                for name in item.fields:
                    if self._is_edited(item, observed, name, _NO_METADATA):
                        differing.append((label, item, name))
            elif item.claimants:  # Once no source maps an object, deleting it is what its recorded delete asks for.
                view = _build_view(self.row, label, item, field=None, expected=None, current=None)
                found.append(_mark_kept(view, self.kept.list_rejected_recreations(item.id)))

        drifted = await self._omit_filled_in(differing, observed_by_id)

        # Naming the current peers takes requests, so the values of the whole batch are described at once.
        fields = [(observed_by_id[item.id], name) for _, item, name in drifted]
        values = await self.lookup.describe(fields)
        edits = [self._build_edit(observed, name) for observed, name in fields]
        authors = await self.reader.read_authors(edits)
        for (label, item, name), value in zip(drifted, values, strict=True):
            view = _build_view(self.row, label, item, name, self._describe_baseline(item, name), value)
            view = _mark_kept(view, self.kept.list_choices(observed_by_id[item.id], name))
            found.append(view.model_copy(update={"edit_author": authors.get((item.id, name))}))
        return found

    async def _omit_filled_in(
        self, differing: Sequence[tuple[Label, KnownObject, str]], observed_by_id: Mapping[str, ObservedObject]
    ) -> list[tuple[Label, KnownObject, str]]:
        """Return the fields that are edits even in the light of their metadata, such as their objects' templates."""
        selected: dict[str, SelectedFields] = {}
        for _, item, name in differing:
            if is_blank(item.baseline.values.get(name)):  # What replaces a baseline is always an edit.
                earlier_names = selected[item.id].names if item.id in selected else ()
                selected[item.id] = SelectedFields(item.kind, item.id, [*earlier_names, name])
        metadata = await self.reader.read_metadata(selected.values())

        edited = []
        for label, item, name in differing:
            if self._is_edited(item, observed_by_id[item.id], name, metadata.get(item.id, _NO_METADATA)):
                edited.append((label, item, name))
        return edited

    def _build_edit(self, observed: ObservedObject, name: str) -> EditedField:
        if name in observed.attributes or name in observed.inherited:
            return EditedField(observed.kind, observed.id, name)
        peer_ids = {peer.id for peer in list_compared_peers(observed, name)}
        added_peers = self.links.find_unexpected(End(observed.id, name), peer_ids)
        return EditedField(observed.kind, observed.id, name, added_peers)

    def _is_edited(self, item: KnownObject, observed: ObservedObject, name: str, metadata: ObjectMetadata) -> bool:
        if name in observed.attributes:
            expected = item.baseline.values[name]
            if self.lookup.matches(observed, name, expected):
                return False
            evidence = self._collect_evidence(item, observed, metadata)
            return not is_blank(expected) or find_origin(evidence, name, observed.attributes[name]) is Origin.PERSON

        end, peers = End(item.id, name), list_compared_peers(observed, name)
        peer_ids = {peer.id for peer in peers}
        if self.links.matches(end, peer_ids):
            return False
        evidence = self._collect_evidence(item, observed, metadata)
        for peer_id in self.links.find_unexpected(end, peer_ids):
            if find_origin(evidence, name, peer_id) is not Origin.PERSON:
                peer_ids.remove(peer_id)
        if self.links.matches(end, peer_ids):
            return False
        if name not in observed.many or name not in item.writes or name in item.edited_fields:
            return True
        return not self.links.matches(end, peer_ids - self._find_unclaimed_peers(end, item.writes[name], peers))

    def _collect_evidence(self, item: KnownObject, observed: ObservedObject, metadata: ObjectMetadata) -> Evidence:
        return Evidence(
            kind=self.schema.kinds[observed.kind],
            inherited=observed.inherited,
            names=[item.baseline.values, item.reference["identity"], *item.former_identities],
            metadata=metadata,
        )

    def _find_unclaimed_peers(self, end: End, write: LastWrite, peers: Sequence[PeerPointer]) -> set[str]:
        """Return the written peers that nobody claims: of a kind that is not mapped, or set by ``create_only``."""
        claimed_kinds = {reference["peer_kind"] for reference in self.links.list_references(end)}
        unknown_kinds = {reference["peer_kind"] for reference in list_unknown_peers(write)}
        peer_ids = set()
        for peer in peers:
            is_written = peer.id in (write.peer_ids or ()) or peer.kind in unknown_kinds
            if is_written and peer.kind not in claimed_kinds:
                peer_ids.add(peer.id)
        return peer_ids

    def _describe_baseline(self, item: KnownObject, name: str) -> Any:
        if name in item.baseline.values:
            return item.baseline.values[name]
        peers = self.links.list_references(End(item.id, name))
        if name in item.baseline.peers:
            return peers
        return next(iter(peers), None)


def _list_unknown_kinds(row: BindingRow, objects: Iterable[KnownObject], schema: DestinationSchema) -> list[DriftView]:
    """Return an entry for each object that a source still maps, although the schema has lost its kind."""
    found = []
    for item in objects:
        if item.label and item.claimants and schema.node(item.kind) is None:
            view = _build_view(row, item.label, item, field=None, expected=None, current=None)
            found.append(view.model_copy(update={"status": "unknown_kind"}))
    return found


def _build_view(
    row: BindingRow, label: Label, item: KnownObject, field: str | None, expected: Any, current: Any
) -> DriftView:
    """Return the entry of a changed field or, without a field, of a deleted object."""
    source = next(iter(item.claimants), item.orphan_of or "")
    status: Literal["changed", "deleted"]
    if field is None:
        status = "deleted"
        write = max(item.writes.values(), key=lambda write: write.order, default=None)
    else:
        status = "changed"
        write = item.writes.get(field)
        source = item.owners.get(field, source)

    run_id = position = None
    repeats = 0
    if write is not None:
        source = write.source
        run_id = write.run_id
        position = write.order.position
        repeats = write.repeats
    return DriftView(
        url=row.url,
        branch=row.branch,
        node_id=item.id,
        kind=label.kind,
        name=label.name,
        identity=label.identity,
        field=field,
        written=_mask(field, expected),
        source=source,
        run_id=run_id,
        position=position,
        repeats=repeats,
        status=status,
        current=_mask(field, current),
    )
