"""Read what the ledger expects each object to have in Infrahub."""

import dataclasses
from collections import defaultdict
from collections.abc import Container, Iterable, Mapping, Sequence, Set
from dataclasses import dataclass, replace
from itertools import batched
from typing import Any

from ledger.core.schema import DestinationSchema, Kind
from ledger.database.log import BindingRow
from ledger.infrahub.nodes import (
    NodeLookup,
    is_readable,
)
from ledger.ownership.baseline import Baseline
from ledger.ownership.retired_documents import collect_retired_values, omit_retired_values
from ledger.ownership.rules import ObjectOwnership
from ledger.plan.describe import format_name
from ledger.plan.kinds import KindRenames
from ledger.plan.report import EditedObject
from ledger.plan.values import is_blank
from ledger.store.history import FieldWrite, Node
from ledger.store.ledger import Ledger

BATCH_SIZE = 2000


@dataclass(frozen=True, slots=True)
class KnownObject:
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


async def read_objects(ledger: Ledger, binding_id: int, schema: DestinationSchema) -> dict[str, KnownObject]:
    """Return the objects that the ledger has not deleted, by node id."""
    recorded = await ledger.ownership.read(binding_id)
    renames = recorded.field_history.find_kind_renames(schema)
    ownership = recorded.follow_renames(schema)
    base = await ledger.ownership.read_base(binding_id, ownership.position)
    mapped_fields = await _read_mapped_fields(ledger, binding_id, ownership.drift_policies.keys(), renames)
    objects = {}
    for node_ids in batched(ownership.objects, BATCH_SIZE, strict=False):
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
            objects[node_id] = KnownObject(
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


async def add_edits_found_by_passes(
    ledger: Ledger, row: BindingRow, objects: dict[str, KnownObject], schema: DestinationSchema
) -> None:
    """Expect a field without a baseline to be empty if the last pass of a source has found an edit in it.

    Only a pass knows which mapping entry describes an object, or that an object's first claim waits for a decision.
    """
    for source, edited in await ledger.syncs.list_edited_objects(row.id):
        item = objects.get(edited.node_id) or KnownObject(edited.node_id, edited.kind)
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
