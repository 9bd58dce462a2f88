"""Find manual edits in Infrahub, for the ``drift`` command (ADR 0048).

A field's *baseline* is the last value that apply-ledger wrote or confirmed in Infrahub. A field that differs from its
baseline has been edited manually.

For example, a run set the ``site`` of device ``sw1`` to ``ams``, and a person has since moved the device to ``fra``.
:func:`compare_with_baselines` reports the field as ``changed``. It works in three steps:

1. Read each field's baseline from the ledger. Also read the field's last write, to report where the value came from.
2. Record each expected link on both objects. If the ``site`` of ``sw1`` should be ``ams``, then the ``devices`` of
   ``ams`` should include ``sw1``.
3. Read the objects from Infrahub, and compare each field with its expected value.

The baselines on the two sides of a link can disagree, so step 2 replays the links in the order in which they were
written. Suppose that one run gave ``ams`` the devices ``sw1`` and ``sw2``, and a later run set the ``site`` of ``sw2``
to ``fra``. Only ``sw1`` is then expected in ``ams``.

A plan that was created by another tool contains no ownership data. When such a plan writes a link, the link may be
missing from the baselines. ``_UnclaimedWrites`` fills these gaps during step 2.

In this module, ``node`` is the ledger's record of an object, and ``observed`` is the same object as read from Infrahub.
"""

import asyncio
import dataclasses
from collections import defaultdict
from collections.abc import Container, Iterable, Mapping, Sequence, Set
from dataclasses import dataclass, replace
from datetime import datetime
from typing import Any, Literal, NamedTuple

from pydantic import Field

from ledger.audit.history.claims import describe_unconfirmed, read_claimed_nodes
from ledger.audit.node_view import NodeView
from ledger.core.labelled_passwords import mask_passwords
from ledger.core.models import Position
from ledger.core.schema import DestinationSchema, Kind
from ledger.database.log import BindingRow
from ledger.infrahub.authors import EditedField
from ledger.infrahub.metadata import ObjectMetadata, SelectedFields
from ledger.infrahub.nodes import (
    NodeLookup,
    ObservedObject,
    PeerPointer,
    get_pointers,
    is_readable,
    iter_batches,
    list_peers,
)
from ledger.infrahub.reader import InfrahubReader
from ledger.lifecycle.held_changes import HeldChange
from ledger.ownership.baseline import Baseline
from ledger.ownership.origins import Evidence, Origin, find_origin
from ledger.ownership.retired_documents import collect_retired_values, omit_retired_values
from ledger.ownership.rules import ObjectOwnership
from ledger.plan.canonical import canonical_operation_id
from ledger.plan.coverage import EditAuthor
from ledger.plan.derived import is_query_membership
from ledger.plan.describe import SENSITIVE, format_name
from ledger.plan.kinds import KindRenames
from ledger.plan.report import EditedObject
from ledger.plan.values import is_blank
from ledger.store.history import END_OF_LOG, FieldWrite, Node, Order
from ledger.store.ledger import Ledger

_BATCH_SIZE = 2000
_NO_METADATA = ObjectMetadata()


class DriftView(NodeView):
    """A field that was edited manually in Infrahub, or whose value no source supplies any more."""

    field: str | None = Field(description="The name of the field. Null if the entry is about the whole object.")
    written: Any = Field(description="The last value that apply-ledger wrote or confirmed in Infrahub.")
    source: str
    run_id: str | None = Field(description="The last run that wrote the field. Null if no run needed to write it.")
    position: Position | None
    repeats: int = Field(
        description="How many runs in a row have written the same value to this field for this source."
    )
    status: Literal["changed", "deleted", "unknown_kind", "unconfirmed"] = Field(
        description="The result of comparing the ledger with Infrahub. `unknown_kind`: the object cannot be "
        "compared, because its kind is no longer in the schema. `unconfirmed`: the value is "
        "unchanged, but no source supplies it any more. An `unconfirmed` entry has no `run_id`."
    )
    current: Any = Field(description="The value that Infrahub has now.")
    edit_author: EditAuthor | None = Field(
        default=None, description="Who set the current value. Infrahub does not report who removed a link or an object."
    )
    since: datetime | None = Field(
        default=None, description="If `status` is `unconfirmed`, the time since which no source has supplied the value."
    )
    kept_by: str | None = Field(default=None, description="Who chose to keep this manual edit, if anybody did.")
    kept_in: str | None = Field(
        default=None, description="The run that would have overwritten this manual edit, and that a person rejected."
    )


async def compare_with_baselines(
    ledger: Ledger, row: BindingRow, reader: InfrahubReader, schema: DestinationSchema, kind: str | None
) -> list[DriftView]:
    """Return the changed values, deleted objects and unconfirmed values, sorted by kind and name.

    If ``kind`` is None, all kinds are compared. The caller must ensure that the ownership projection is up to date, and
    that no run writes to the destination during the comparison.
    """
    # Read all kinds even if only one is compared, because a link can have its baseline on either end.
    objects = await _read_objects(ledger, row.id, schema)
    await _add_edits_found_by_passes(ledger, row, objects, schema)
    lookup = NodeLookup(reader, schema)
    await _forget_deleted_orphans(objects, lookup, schema)
    unclaimed = _UnclaimedWrites(await ledger.ownership.find_runs_without_claims(row.id), lookup)
    await unclaimed.resolve_peers(objects.values())
    links = await asyncio.to_thread(_collect_links, objects, unclaimed, schema)
    await _excuse_removed_links(ledger, row.id, objects, links)
    comparison = _Comparison(reader, schema, lookup, links, await _read_kept_edits(ledger, row.id, objects.values()))

    found: list[DriftView] = []
    for batch in iter_batches(_select_objects(objects.values(), schema, kind), _BATCH_SIZE):
        found += await comparison.compare(batch)
    if kind is None:
        found += _list_unknown_kinds(objects.values(), schema)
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
    for batch in iter_batches(node_ids, _BATCH_SIZE):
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


# Step 1: the baselines


@dataclass(frozen=True, slots=True)
class _KnownObject:
    """An object that the ledger has not deleted.

    Attributes:
        node: None if no plan has named the object. Its links then count only for its peers.
        writes: The last confirmed write of each field that has one.
        fields: The fields to compare.
        owners: The owning source of each field that has one.
        claimants: The sources that map the object.
        orphan_of: The last source that mapped the object, if no source maps it now.
        unstated_peers: The peers in its baselines to which no source states a link.
        edited_fields: The fields without a baseline in which the last pass of a source has found an edit.
        former_identities: The identities that it had before sources renamed it.
    """

    id: str
    kind: str
    node: Node | None = None
    baseline: Baseline = dataclasses.field(default_factory=Baseline)
    writes: dict[str, FieldWrite] = dataclasses.field(default_factory=dict)
    fields: Sequence[str] = ()
    owners: dict[str, str] = dataclasses.field(default_factory=dict)
    claimants: Sequence[str] = ()
    orphan_of: str | None = None
    unstated_peers: Sequence[str] = ()
    edited_fields: Sequence[str] = ()
    former_identities: Sequence[Mapping[str, Any]] = ()

    @property
    def reference(self) -> dict[str, Any]:
        """The object as a plan names a peer."""
        if self.node is None:
            return {"identity": {"id": self.id}, "peer_kind": self.kind}
        return {"identity": self.node.identity, "peer_kind": self.kind}


async def _read_objects(ledger: Ledger, binding_id: int, schema: DestinationSchema) -> dict[str, _KnownObject]:
    recorded = await ledger.ownership.read(binding_id)
    renames = recorded.field_history.find_kind_renames(schema)
    ownership = recorded.follow_renames(schema)
    base = await ledger.ownership.read_base(binding_id, ownership.position)
    mapped_fields = await _read_mapped_fields(ledger, binding_id, ownership.drift_policies.keys(), renames)
    objects = {}
    for node_ids in iter_batches(ownership.objects, _BATCH_SIZE):
        last_writes = _select_last_writes(await ledger.history.list_latest_writes(binding_id, node_ids), renames)
        nodes = {}
        for node in await ledger.history.list_nodes([binding_id], node_ids):
            nodes[node.key] = _translate_node(node, renames)
        ids_in_base: Container[str] = ()
        if base and base.binding_id:
            ids_in_base = (await ledger.ownership.read(base.binding_id, node_ids)).objects

        for node_id in node_ids:
            owned = ownership.objects[node_id]
            writes = last_writes.get(node_id, {})
            kind = schema.node(owned.kind) or Kind(owned.kind)  # An unknown kind has no fields to compare.
            mapped: set[str] = set()
            for source in owned.claimants:
                for row_set in (None, *owned.claims[source].rows):
                    mapped.update(mapped_fields.get((source, owned.kind, row_set), ()))
            retired = collect_retired_values(owned, ownership.drift_policies).select(mapped)
            baseline = _complete_baseline(kind, omit_retired_values(owned.get_baseline(), retired), writes, mapped)
            objects[node_id] = _KnownObject(
                id=node_id,
                kind=owned.kind,
                node=nodes.get(node_id),
                baseline=baseline,
                writes=writes,
                fields=_list_compared_fields(baseline, writes, is_in_base=node_id in ids_in_base),
                owners=owned.owners,
                claimants=owned.claimants,
                orphan_of=owned.orphan_of,
                unstated_peers=_list_unstated_peers(owned),
                former_identities=owned.former_identities,
            )
    return objects


async def _add_edits_found_by_passes(
    ledger: Ledger, row: BindingRow, objects: dict[str, _KnownObject], schema: DestinationSchema
) -> None:
    """Expect a field without a baseline to be empty if the last pass of a source has found an edit in it.

    Only a pass knows which mapping entry describes an object, or that an object's first claim waits for a decision.
    """
    for source, edited in await ledger.syncs.list_edited_objects(row.id):
        item = objects.get(edited.node_id) or _KnownObject(edited.node_id, edited.kind)
        kind = schema.node(item.kind)
        if kind is None:
            continue
        baseline = _complete_baseline(kind, item.baseline, item.writes, set(edited.fields))
        added_fields = set(baseline.fields).difference(item.baseline.fields)
        objects[item.id] = replace(
            item,
            node=item.node or _build_unrecorded_node(row, edited),
            baseline=baseline,
            fields=sorted(added_fields.union(item.fields)),
            owners=dict.fromkeys(added_fields, source) | item.owners,
            edited_fields=[*item.edited_fields, *edited.fields],
        )


def _build_unrecorded_node(row: BindingRow, edited: EditedObject) -> Node:
    return Node(
        binding_id=row.id,
        url=row.url,
        branch=row.branch,
        node_id=edited.node_id,
        kind=edited.kind,
        name=format_name(edited.identity),
        identity=edited.identity,
        created_position=None,
        deleted_position=None,
    )


def _list_unstated_peers(owned: ObjectOwnership) -> list[str]:
    peer_ids = set(owned.baseline_overrides.list_peers())
    for claim in owned.claims.values():
        peer_ids.difference_update(claim.stated.list_peers())
    return sorted(peer_ids)


async def _forget_deleted_orphans(
    objects: dict[str, _KnownObject], lookup: NodeLookup, schema: DestinationSchema
) -> None:
    """Drop the baselines of the orphans that a person has deleted, and the links to them that no source states.

    The source and the destination agree about such an object, so it is no drift.
    """
    orphans = [item for item in objects.values() if item.orphan_of and schema.node(item.kind)]
    deleted_ids = {item.id for item in orphans}
    for batch in iter_batches(orphans, _BATCH_SIZE):
        existing = await lookup.read((item.kind, item.id, ()) for item in batch)
        deleted_ids.difference_update(existing)

    for item in objects.values():
        if item.id in deleted_ids:
            objects[item.id] = replace(item, baseline=Baseline(), writes={}, fields=[])
        elif lost_peers := deleted_ids.intersection(item.unstated_peers):
            item.baseline.unlink(lost_peers)


def _list_compared_fields(baseline: Baseline, writes: Mapping[str, FieldWrite], *, is_in_base: bool) -> list[str]:
    fields = sorted(baseline.fields)
    if is_in_base:  # A branch inherits baselines that can be newer than its data, so only its own writes count.
        return [name for name in fields if name in writes]
    return fields


def _translate_node(node: Node, renames: KindRenames) -> Node:
    if not renames.names:
        return node
    identity = renames.translate_identity(node.identity)
    return node.model_copy(update={"kind": renames.translate(node.kind), "identity": identity})


async def _read_mapped_fields(
    ledger: Ledger, binding_id: int, sources: Iterable[str], renames: KindRenames
) -> dict[tuple[str, str, str | None], list[str]]:
    """Return the fields that the last applied plans have mapped, by source, kind and row set (None for all rows)."""
    fields: dict[tuple[str, str, str | None], list[str]] = {}
    for source in sources:
        manifest = await ledger.sources.get_baseline_manifest(binding_id, source)
        if manifest is None:
            continue
        for kind, names in (manifest.mapped_fields or {}).items():
            fields[source, renames.translate(kind), None] = names
        for kind, names_by_row_set in (manifest.row_set_attributes or {}).items():
            for row_set, names in names_by_row_set.items():
                fields[source, renames.translate(kind), row_set] = names
    return fields


def _select_last_writes(writes: Sequence[FieldWrite], renames: KindRenames) -> dict[str | None, dict[str, FieldWrite]]:
    """Return the last confirmed write by node id and field, without the peers that have been deleted since."""
    last: dict[str | None, dict[str, FieldWrite]] = defaultdict(dict)
    for write in writes:
        if not write.confirmed:
            continue
        fields = last[write.node_id]
        translated = _translate_write(write, renames)
        if write.action != "unlink":
            fields[write.field] = translated
        elif write.field in fields:
            # Keep the position, so that this end does not overtake a later write to the other end.
            fields[write.field] = replace(fields[write.field], new=translated.new, peer_ids=write.peer_ids)
    return last


def _translate_write(write: FieldWrite, renames: KindRenames) -> FieldWrite:
    if write.peer_ids is None:  # The field is an attribute.
        return write
    peers = renames.translate_peers(write.new)
    if peers == write.new:
        return write
    return replace(write, new=peers)


def _complete_baseline(kind: Kind, recorded: Baseline, writes: Mapping[str, FieldWrite], mapped: Set[str]) -> Baseline:
    """Add the empty fields, which only the mapping or their writes show, and drop those that cannot be compared."""
    baseline = _build_empty_baseline(kind, writes, mapped).overlay(recorded)

    # Passwords are never read (G12), and the schema may no longer have a field in its recorded form.
    dropped = []
    for name in baseline.values:
        if name not in kind.attributes or not is_readable(kind, name):
            dropped.append(name)
    for name in (*baseline.links, *baseline.peers):
        if name not in kind.relationships:
            dropped.append(name)
    return baseline.omit(dropped)


def _build_empty_baseline(kind: Kind, writes: Mapping[str, FieldWrite], mapped: Set[str]) -> Baseline:
    """Return an empty value for each field that is empty unless the recorded baseline has it."""
    empty = Baseline()
    for name in mapped:  # Even after a write, because a person and the source may both have cleared the value.
        if name not in kind.relationships:
            empty.values[name] = None
        elif kind.relationships[name].cardinality == "many":
            empty.peers[name] = []
        else:
            empty.links[name] = None
    for name, write in writes.items():
        if write.peer_ids is None:
            if is_blank(write.new):
                empty.values[name] = None
        elif isinstance(write.new, list):
            empty.peers[name] = []
        else:
            empty.links[name] = None
    return empty


# Step 2: the expected links


class _End(NamedTuple):
    """One relationship of one object, such as the ``site`` of ``sw1``."""

    node_id: str
    field: str


class _Peer(NamedTuple):
    """An object that an end links to.

    Attributes:
        reference: Its kind and identity, as a plan names it.
        reverse: The name of its relationship that links back, if it has one.
    """

    reference: Mapping[str, Any]
    reverse: str | None


class _Links:
    """The peers that each end should have. Every link is kept at both of its ends."""

    def __init__(self, schema: DestinationSchema) -> None:
        self._schema = schema
        self._peers: dict[_End, dict[str, _Peer]] = defaultdict(dict)  # By the peer's node id.
        self._peers_without_id: dict[_End, list[Mapping[str, Any]]] = defaultdict(list)
        self._excused: dict[_End, set[str]] = defaultdict(set)

    def get_peers(self, end: _End) -> Mapping[str, _Peer]:
        """Return the expected peers of an end, by node id."""
        return self._peers.get(end, {})

    def excuse(self, end: _End, peer_id: str) -> None:
        """Allow an expected link to be missing, at both of its ends."""
        self._excused[end].add(peer_id)
        if reverse := self._peers[end][peer_id].reverse:
            self._excused[_End(peer_id, reverse)].add(end.node_id)

    def clear(self, end: _End) -> None:
        """Remove all links of an end."""
        self._peers_without_id.pop(end, None)
        for peer_id, peer in self._peers.pop(end, {}).items():
            if peer.reverse is not None:
                self._peers[_End(peer_id, peer.reverse)].pop(end.node_id, None)

    def add(self, item: _KnownObject, field: str, peer_id: str | None, reference: Mapping[str, Any]) -> None:
        """Link an object to a peer. ``peer_id`` is None if neither the ledger nor the destination knows the peer."""
        end = _End(item.id, field)
        if peer_id is None:
            self._peers_without_id[end].append(reference)
            return
        relationship = self._schema.kinds[item.kind].relationships[field]
        reverse = self._schema.find_reverse(relationship, reference["peer_kind"])
        if reverse is None:
            self._peers[end][peer_id] = _Peer(reference, None)
            return
        other_end = _End(peer_id, reverse.name)
        if reverse.cardinality == "one":  # Adding a device to a site takes it from its former site.
            self.clear(other_end)
        self._peers[other_end][item.id] = _Peer(item.reference, field)
        self._peers[end][peer_id] = _Peer(reference, reverse.name)

    def list_references(self, end: _End) -> list[Mapping[str, Any]]:
        """Return the expected peers of an end, for display."""
        references = [peer.reference for peer in self._peers[end].values()]
        return references + self._peers_without_id[end]

    def find_unexpected(self, end: _End, peer_ids: set[str]) -> frozenset[str]:
        """Return the given peers that are certainly not expected."""
        if self._peers_without_id[end]:
            return frozenset()
        return frozenset(peer_ids - self._peers[end].keys())

    def matches(self, end: _End, peer_ids: set[str]) -> bool:
        """Return whether these are the expected peers.

        An expected peer without an id may have been renamed, so it matches any peer.
        """
        expected = self._peers[end].keys()
        if not peer_ids.issuperset(expected - self._excused.get(end, set())):
            return False
        other_peers = peer_ids - expected
        return len(other_peers) == len(self._peers_without_id[end])


def _collect_links(
    objects: Mapping[str, _KnownObject], unclaimed: _UnclaimedWrites, schema: DestinationSchema
) -> _Links:
    """Return the links of all baselines. ``unclaimed`` has resolved its peers."""
    links = _Links(schema)
    for end in _list_ends_in_write_order(objects.values()):
        item, name = objects[end.node_id], end.field
        if name in item.baseline.links:  # It has cardinality one, so its peer replaces any earlier one.
            links.clear(end)
        unclaimed.correct_end(links, item, name)

        peer_ids = item.baseline.peers.get(name) or list_peers(item.baseline.links.get(name))
        write = item.writes.get(name)
        written = dict(zip(write.peer_ids or (), list_peers(write.new), strict=False)) if write else {}
        for peer_id in peer_ids:
            if peer_id in objects:
                reference = objects[peer_id].reference
            elif peer_id in written:
                reference = written[peer_id]
            else:
                peer_kind = schema.kinds[item.kind].relationships[name].peer
                reference = {"identity": {"id": peer_id}, "peer_kind": peer_kind}
            links.add(item, name, peer_id, reference)
    return links


async def _excuse_removed_links(
    ledger: Ledger, binding_id: int, objects: Mapping[str, _KnownObject], links: _Links
) -> None:
    """Allow a link to be missing if a run removed it from a list, even if the other end's baseline still has it.

    If a cable moves away from a port whose delete waits, the claim on that port waits too, and still names the cable.
    """
    omitted = await asyncio.to_thread(_find_omitted_peers, objects, links)
    for ends in iter_batches(omitted, _BATCH_SIZE):
        for write in await ledger.history.list_link_writes(binding_id, ends):
            end = _End(write.node_id, write.field)
            for peer in omitted[end]:
                if peer.id in (write.peer_ids or ()) or peer.reference in list_peers(write.old):
                    links.excuse(end, peer.id)


def _find_omitted_peers(objects: Mapping[str, _KnownObject], links: _Links) -> dict[_End, list[_KnownObject]]:
    """Return the expected peers that the last write of each list lacks, unless their own ends were written since."""
    omitted = defaultdict(list)
    for item in objects.values():
        for name, write in item.writes.items():
            if write.peer_ids is None or not isinstance(write.new, list):
                continue
            end, written_ids = _End(item.id, name), set(write.peer_ids)
            for peer_id, peer in links.get_peers(end).items():
                if peer_id in written_ids or peer_id not in objects or peer.reverse is None:
                    continue
                peer_write = objects[peer_id].writes.get(peer.reverse)
                is_linked_since = peer_write is not None and peer_write.order > write.order
                if not is_linked_since and peer.reference not in write.new:
                    omitted[end].append(objects[peer_id])
    return omitted


def _list_ends_in_write_order(objects: Iterable[_KnownObject]) -> list[_End]:
    """Return the ends that have a baseline. Those that were never written come first."""
    ordered = []
    for item in objects:
        for name in (*item.baseline.links, *item.baseline.peers):
            order = Order(0)
            if name in item.writes:
                order = item.writes[name].order
            ordered.append((order, _End(item.id, name)))
    return [end for _, end in sorted(ordered)]


@dataclass(frozen=True, slots=True)
class _UnclaimedWrites:
    """Corrects the links that were written by plans without claims. ``run_ids`` has the runs of those plans.

    Such a plan sets the baseline of only the end that it writes, and of only the peers that the ledger knows. Its
    write therefore replaces what came before at that end, and its other peers are searched for at the destination.
    """

    run_ids: Set[str]
    lookup: NodeLookup

    async def resolve_peers(self, objects: Iterable[_KnownObject]) -> None:
        """Search the destination for the written peers whose node ids the ledger does not know."""
        references = []
        for item in objects:
            for write in item.writes.values():
                if write.run_id in self.run_ids:
                    references += _list_unknown_peers(write)
        await self.lookup.resolve(references)

    def correct_end(self, links: _Links, item: _KnownObject, name: str) -> None:
        """Replace the links of an end with the peers that its baseline lacks, if such a plan has written it last."""
        write = item.writes.get(name)
        if write is None or write.run_id not in self.run_ids:
            return
        if item.baseline.links.get(name) is not None:  # The baseline has its only peer.
            return
        links.clear(_End(item.id, name))
        for reference in _list_unknown_peers(write):
            peer_id = self.lookup.get_peer_ids(reference).pop()  # One id, or None.
            links.add(item, name, peer_id, reference)


def _list_unknown_peers(write: FieldWrite) -> list[Any]:
    """Return the references of the written peers whose node ids the ledger does not know."""
    if write.peer_ids is None:
        return []
    references = []
    for peer_id, reference in zip(write.peer_ids, list_peers(write.new), strict=True):
        if peer_id is None:
            references.append(reference)
    return references


# Step 3: the comparison


async def _read_kept_edits(
    ledger: Ledger, binding_id: int, objects: Iterable[_KnownObject]
) -> dict[str, list[HeldChange]]:
    """Return the rejected repairs of manual edits, by the id of the node that was edited or deleted."""
    kept: dict[str, list[HeldChange]] = defaultdict(list)
    creates: dict[str, HeldChange] = {}
    for held in await ledger.approvals.list_kept_edits(binding_id):
        if held.change.action == "create":
            creates[held.target] = held
        else:
            kept[held.target].append(held)
    deleted_kinds = {held.change.kind for held in creates.values()}
    for item in objects:
        if item.node is not None and item.kind in deleted_kinds:
            create_id = canonical_operation_id("create", item.kind, item.node.identity)
            if create_id in creates:
                kept[item.id].append(creates[create_id])
    return kept


def _get_shown_peers(held: HeldChange, name: str) -> set[str]:
    return set(held.change.line.peer_ids.get(name, ())) if held.change.line else set()


def _mark_kept(view: DriftView, choices: Sequence[HeldChange]) -> DriftView:
    for held in choices:
        if decision := held.approval.rejection:
            return view.model_copy(update={"kept_by": str(decision.principal), "kept_in": held.approval.run_id})
    return view


def _select_objects(
    objects: Iterable[_KnownObject], schema: DestinationSchema, kind: str | None
) -> list[tuple[Node, _KnownObject]]:
    """Return the objects to compare, sorted by kind."""
    kinds = schema.kinds if kind is None else schema.concrete_kinds(kind)
    selected = []
    for item in objects:
        if item.node and item.fields and item.kind in kinds:
            selected.append((item.node, item))
    return sorted(selected, key=lambda pair: pair[0].kind)


@dataclass(frozen=True, slots=True)
class _Comparison:
    """Compares batches of objects with the destination."""

    reader: InfrahubReader
    schema: DestinationSchema
    lookup: NodeLookup
    links: _Links
    kept: Mapping[str, Sequence[HeldChange]]

    async def compare(self, objects: Sequence[tuple[Node, _KnownObject]]) -> list[DriftView]:
        observed_by_id = await self.lookup.read((item.kind, item.id, item.fields) for _, item in objects)
        found = []
        differing: list[tuple[Node, _KnownObject, str]] = []
        for node, item in objects:
            observed = observed_by_id.get(item.id)
            if observed:
                for name in item.fields:
                    if self._is_edited(item, observed, name, _NO_METADATA):
                        differing.append((node, item, name))
            elif item.claimants:  # Once no source maps an object, deleting it is what its recorded delete asks for.
                view = _build_view(node, item, field=None, expected=None, current=None)
                found.append(_mark_kept(view, self._list_rejected_recreations(item.id)))

        drifted = await self._omit_filled_in(differing, observed_by_id)

        # Naming the current peers takes requests, so the values of the whole batch are described at once.
        fields = [(observed_by_id[item.id], name) for _, item, name in drifted]
        values = await self.lookup.describe(fields)
        edits = [self._build_edit(observed, name) for observed, name in fields]
        authors = await self.reader.read_authors(edits)
        for (node, item, name), value in zip(drifted, values, strict=True):
            view = _build_view(node, item, name, self._describe_baseline(item, name), value)
            view = _mark_kept(view, self._list_choices(observed_by_id[item.id], name))
            found.append(view.model_copy(update={"edit_author": authors.get((item.id, name))}))
        return found

    async def _omit_filled_in(
        self, differing: Sequence[tuple[Node, _KnownObject, str]], observed_by_id: Mapping[str, ObservedObject]
    ) -> list[tuple[Node, _KnownObject, str]]:
        """Return the fields that are edits even in the light of their metadata, such as their objects' templates."""
        selected: dict[str, SelectedFields] = {}
        for _, item, name in differing:
            if is_blank(item.baseline.values.get(name)):  # What replaces a baseline is always an edit.
                earlier_names = selected[item.id].names if item.id in selected else ()
                selected[item.id] = SelectedFields(item.kind, item.id, [*earlier_names, name])
        metadata = await self.reader.read_metadata(selected.values())

        edited = []
        for node, item, name in differing:
            if self._is_edited(item, observed_by_id[item.id], name, metadata.get(item.id, _NO_METADATA)):
                edited.append((node, item, name))
        return edited

    def _list_rejected_recreations(self, node_id: str) -> list[HeldChange]:
        return [held for held in self.kept.get(node_id, ()) if held.change.action == "create"]

    def _list_choices(self, observed: ObservedObject, name: str) -> list[HeldChange]:
        """Return the rejections that keep the edit of a field. There are none if any part of it is not kept."""
        own = [held for held in self.kept.get(observed.id, ()) if name in held.kept_fields]
        if name in observed.attributes:
            return [held for held in own if self.lookup.matches(observed, name, held.change.observed[name])]
        peer_ids = {peer.id for peer in _list_compared_peers(observed, name)}
        if own and name not in observed.many:
            return [held for held in own if _get_shown_peers(held, name) == peer_ids]

        relationship = self.schema.kinds[observed.kind].relationships[name]
        choices = []
        for peer_id in sorted(peer_ids.symmetric_difference(self.links.get_peers(_End(observed.id, name)))):
            # A link is kept with the deletion of its peer, or if either of its ends was shown as it is now.
            is_linked = peer_id in peer_ids
            of_link = self._list_rejected_recreations(peer_id)
            of_link += [held for held in own if (peer_id in _get_shown_peers(held, name)) == is_linked]
            for held in self.kept.get(peer_id, ()):
                is_known_kind = held.change.kind in self.schema.kinds
                reverse = self.schema.find_reverse(relationship, held.change.kind) if is_known_kind else None
                if reverse is None or reverse.name not in held.kept_fields:
                    continue
                if (observed.id in _get_shown_peers(held, reverse.name)) == is_linked:
                    of_link.append(held)
            if not of_link:
                return []
            choices += of_link
        return choices

    def _build_edit(self, observed: ObservedObject, name: str) -> EditedField:
        if name in observed.attributes or name in observed.inherited:
            return EditedField(observed.kind, observed.id, name)
        peer_ids = {peer.id for peer in _list_compared_peers(observed, name)}
        added_peers = self.links.find_unexpected(_End(observed.id, name), peer_ids)
        return EditedField(observed.kind, observed.id, name, added_peers)

    def _is_edited(self, item: _KnownObject, observed: ObservedObject, name: str, metadata: ObjectMetadata) -> bool:
        if name in observed.attributes:
            expected = item.baseline.values[name]
            if self.lookup.matches(observed, name, expected):
                return False
            evidence = self._collect_evidence(item, observed, metadata)
            return not is_blank(expected) or find_origin(evidence, name, observed.attributes[name]) is Origin.PERSON

        end, peers = _End(item.id, name), _list_compared_peers(observed, name)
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

    def _collect_evidence(self, item: _KnownObject, observed: ObservedObject, metadata: ObjectMetadata) -> Evidence:
        return Evidence(
            kind=self.schema.kinds[observed.kind],
            inherited=observed.inherited,
            names=[item.baseline.values, item.reference["identity"], *item.former_identities],
            metadata=metadata,
        )

    def _find_unclaimed_peers(self, end: _End, write: FieldWrite, peers: Sequence[PeerPointer]) -> set[str]:
        """Return the written peers that nobody claims: of a kind that is not mapped, or set by ``create_only``."""
        claimed_kinds = {reference["peer_kind"] for reference in self.links.list_references(end)}
        unknown_kinds = {reference["peer_kind"] for reference in _list_unknown_peers(write)}
        peer_ids = set()
        for peer in peers:
            is_written = peer.id in (write.peer_ids or ()) or peer.kind in unknown_kinds
            if is_written and peer.kind not in claimed_kinds:
                peer_ids.add(peer.id)
        return peer_ids

    def _describe_baseline(self, item: _KnownObject, name: str) -> Any:
        if name in item.baseline.values:
            return item.baseline.values[name]
        peers = self.links.list_references(_End(item.id, name))
        if name in item.baseline.peers:
            return peers
        return next(iter(peers), None)


def _list_compared_peers(observed: ObservedObject, name: str) -> list[PeerPointer]:
    return [peer for peer in get_pointers(observed, name) if not is_query_membership(name, peer.kind)]


def _list_unknown_kinds(objects: Iterable[_KnownObject], schema: DestinationSchema) -> list[DriftView]:
    """Return an entry for each object that a source still maps, although the schema has lost its kind."""
    found = []
    for item in objects:
        if item.node and item.claimants and schema.node(item.kind) is None:
            view = _build_view(item.node, item, field=None, expected=None, current=None)
            found.append(view.model_copy(update={"status": "unknown_kind"}))
    return found


def _build_view(node: Node, item: _KnownObject, field: str | None, expected: Any, current: Any) -> DriftView:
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
        position = write.position
        repeats = write.repeats
    if isinstance(current, str):  # No plan stores a password that was typed in Infrahub, so nothing else shows it.
        current = mask_passwords(current, SENSITIVE)
    return DriftView(
        **NodeView.describe(node),
        field=field,
        written=expected,
        source=source,
        run_id=run_id,
        position=position,
        repeats=repeats,
        status=status,
        current=current,
    )
