"""Read what the ledger expects each object to have in Infrahub."""

import dataclasses
from collections.abc import Container, Iterable, Mapping, Sequence, Set
from dataclasses import dataclass, replace
from itertools import batched
from typing import Any, NamedTuple

from ledger.audit.drift.writes import LastWrite, read_last_writes
from ledger.core.schema import DestinationSchema, Kind
from ledger.infrahub.nodes import (
    NodeLookup,
    is_readable,
)
from ledger.ownership.baseline import Baseline
from ledger.ownership.retired_documents import collect_retired_values, omit_retired_values
from ledger.ownership.rules import ObjectOwnership
from ledger.plan.describe import format_name
from ledger.plan.kinds import KindRenames
from ledger.plan.sharing import ValuePool
from ledger.store.ledger import Ledger

BATCH_SIZE = 2000


class Label(NamedTuple):
    """The kind, name and identity under which an object is shown."""

    kind: str
    name: str
    identity: dict[str, Any]


@dataclass(frozen=True, slots=True)
class KnownObject:
    """An object that the ledger has not deleted.

    All objects are in memory at once, so they share their equal lists and dictionaries. Never change those.

    Attributes:
        label: None if no plan has named the object. Its links then count only for its peers.
        writes: The last confirmed write of each field that has one.
        fields: The fields to compare.
        owners: The owning source of each field that has one.
        claimants: The sources that map the object.
        orphan_of: The last source that mapped the object, if no source maps it now.
        unstated_peers: The peers in its baselines to which no source states a link.
        edited_fields: The fields without a baseline in which the last pass of a source has found an edit.
        former_identities: The identities that it had before sources renamed it.
        reference: The object as a plan names a peer. All links to the object share it.
    """

    id: str
    kind: str
    label: Label | None = None
    baseline: Baseline = dataclasses.field(default_factory=Baseline)
    writes: dict[str, LastWrite] = dataclasses.field(default_factory=dict)
    fields: Sequence[str] = ()
    owners: dict[str, str] = dataclasses.field(default_factory=dict)
    claimants: Sequence[str] = ()
    orphan_of: str | None = None
    unstated_peers: Sequence[str] = ()
    edited_fields: Sequence[str] = ()
    former_identities: Sequence[Mapping[str, Any]] = ()
    reference: Mapping[str, Any] = dataclasses.field(init=False)

    def __post_init__(self) -> None:
        identity = {"id": self.id} if self.label is None else self.label.identity
        object.__setattr__(self, "reference", {"identity": identity, "peer_kind": self.kind})


async def read_objects(ledger: Ledger, binding_id: int, schema: DestinationSchema) -> dict[str, KnownObject]:
    """Return the objects that the ledger has not deleted, by node id."""
    objects = {}
    pool = ValuePool()
    mapped_fields = None
    async for recorded in ledger.ownership.iter_parts(binding_id, BATCH_SIZE):
        renames = recorded.field_history.find_kind_renames(schema)
        ownership = recorded.follow_renames(schema)
        if mapped_fields is None:
            mapped_fields = await _read_mapped_fields(ledger, binding_id, ownership.drift_policies.keys(), renames)
        node_ids = [pool.share(node_id) for node_id in ownership.objects]
        last_writes = await read_last_writes(ledger, binding_id, node_ids, renames, pool)
        labels = await _read_labels(ledger, binding_id, node_ids, renames, pool)
        base = await ledger.ownership.read_base(binding_id, ownership.position)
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
            baseline.links = pool.share(baseline.links)
            baseline.peers = pool.share(baseline.peers)
            fields = _list_compared_fields(baseline, writes, is_in_base=node_id in ids_in_base)
            objects[node_id] = KnownObject(
                id=node_id,
                kind=pool.share(owned.kind),
                label=labels.get(node_id),
                baseline=baseline,
                writes=writes,
                fields=pool.share(fields),
                owners=pool.share(owned.owners),
                claimants=pool.share(owned.claimants),
                orphan_of=owned.orphan_of,
                unstated_peers=pool.share(_list_unstated_peers(owned)),
                former_identities=pool.share(owned.former_identities),
            )
    return objects


async def add_edits_found_by_passes(
    ledger: Ledger, binding_id: int, objects: dict[str, KnownObject], schema: DestinationSchema
) -> None:
    """Expect a field without a baseline to be empty if the last pass of a source has found an edit in it.

    Only a pass knows which mapping entry describes an object, or that an object's first claim waits for a decision.
    """
    for source, edited in await ledger.syncs.list_edited_objects(binding_id):
        item = objects.get(edited.node_id) or KnownObject(edited.node_id, edited.kind)
        kind = schema.node(item.kind)
        if kind is None:
            continue
        baseline = _complete_baseline(kind, item.baseline, item.writes, set(edited.fields))
        added_fields = set(baseline.fields).difference(item.baseline.fields)
        objects[item.id] = replace(
            item,
            label=item.label or Label(edited.kind, format_name(edited.identity), edited.identity),
            baseline=baseline,
            fields=sorted(added_fields.union(item.fields)),
            owners=dict.fromkeys(added_fields, source) | item.owners,
            edited_fields=[*item.edited_fields, *edited.fields],
        )


def _list_unstated_peers(owned: ObjectOwnership) -> list[str]:
    peer_ids = set(owned.baseline_overrides.list_peers())
    for claim in owned.claims.values():
        peer_ids.difference_update(claim.stated.list_peers())
    return sorted(peer_ids)


async def forget_deleted_peers(ledger: Ledger, binding_id: int, objects: Mapping[str, KnownObject]) -> None:
    """Drop the links to the objects that runs have deleted.

    A delete ends the links that are on record, but a plan that was made before it can claim one of them afterwards.
    """
    unknown_ids: set[str] = set()
    for item in objects.values():
        unknown_ids.update(peer_id for peer_id in item.baseline.list_peers() if peer_id not in objects)
    deleted_ids: set[str] = set()
    for node_ids in batched(sorted(unknown_ids), BATCH_SIZE, strict=False):
        nodes = await ledger.history.list_nodes([binding_id], node_ids)
        deleted_ids.update(node.key for node in nodes if node.is_deleted)
    if not deleted_ids:
        return
    for item in objects.values():
        if not deleted_ids.isdisjoint(item.baseline.list_peers()):
            item.baseline.unlink(deleted_ids)


async def forget_deleted_orphans(
    objects: dict[str, KnownObject], lookup: NodeLookup, schema: DestinationSchema
) -> None:
    """Drop the baselines of the orphans that a person has deleted, and the links to them that no source states.

    The source and the destination agree about such an object, so it is no drift.
    """
    orphans = [item for item in objects.values() if item.orphan_of and schema.node(item.kind)]
    deleted_ids = {item.id for item in orphans}
    for batch in batched(orphans, BATCH_SIZE, strict=False):
        existing = await lookup.read((item.kind, item.id, ()) for item in batch)
        deleted_ids.difference_update(existing)

    for item in objects.values():
        if item.id in deleted_ids:
            objects[item.id] = replace(item, baseline=Baseline(), writes={}, fields=[])
        elif lost_peers := deleted_ids.intersection(item.unstated_peers):
            item.baseline.unlink(lost_peers)


def _list_compared_fields(baseline: Baseline, writes: Mapping[str, LastWrite], *, is_in_base: bool) -> list[str]:
    fields = sorted(baseline.fields)
    if is_in_base:  # A branch inherits baselines that can be newer than its data, so only its own writes count.
        return [name for name in fields if name in writes]
    return fields


async def _read_labels(
    ledger: Ledger, binding_id: int, node_ids: Sequence[str], renames: KindRenames, pool: ValuePool
) -> dict[str, Label]:
    labels = {}
    for node in await ledger.history.list_nodes([binding_id], node_ids):
        kind = renames.translate(node.kind)
        identity = renames.translate_identity(node.identity) if renames.names else node.identity
        labels[node.key] = Label(pool.share(kind), node.name, pool.share(identity))
    return labels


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


def _complete_baseline(kind: Kind, recorded: Baseline, writes: Mapping[str, LastWrite], mapped: Set[str]) -> Baseline:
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


def _build_empty_baseline(kind: Kind, writes: Mapping[str, LastWrite], mapped: Set[str]) -> Baseline:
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
            if write.is_blank:
                empty.values[name] = None
        elif isinstance(write.peers, list):
            empty.peers[name] = []
        else:
            empty.links[name] = None
    return empty
