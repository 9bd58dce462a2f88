"""Load the initial objects of a dry run.

The planner saves the objects that it read from the destination in the run's ``B/`` folder. A plan from another tool has
no such snapshot, so the kinds that it uses are read from the destination instead.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

from ledger.core.schema import NODE_SECTIONS, DestinationSchema, Kind
from ledger.infrahub.destination import FieldSelection, ObservedObject, PeerPointer
from ledger.infrahub.reader import InfrahubReader
from ledger.plan.format.describe import is_reference
from ledger.plan.format.layout import DESTINATION_SIDE
from ledger.plan.format.model import PlannedOperation, RemovedObject
from ledger.plan.storage.snapshot_rows import read_rows

FieldsByKind = dict[str, set[str]]


def has_snapshot(run_dir: Path) -> bool:
    """Return whether the run directory has a snapshot of the destination."""
    return (run_dir / DESTINATION_SIDE).is_dir()


def read_snapshot_objects(run_dir: Path, schema: DestinationSchema) -> Iterator[ObservedObject]:
    """Yield the objects of the snapshot. A kind that left the schema yields one empty placeholder.

    Raises:
        PlanArtifactUnreadableError, SnapshotCorruptError: A snapshot file is unreadable or damaged.
    """
    for path in sorted((run_dir / DESTINATION_SIDE).glob("*.parquet")):
        kind = schema.node(path.stem)
        if kind is None:
            yield ObservedObject(path.stem, "", {}, {}, {})
            continue
        for row in read_rows(path, kind):
            yield _build_object(kind, row.source_id, row.fields)


def _build_object(kind: Kind, node_id: str, fields: Mapping[str, Any]) -> ObservedObject:
    """Convert a snapshot row. Unknown fields are kept as attributes, so that seeding can report them."""
    attributes: dict[str, Any] = {}
    one: dict[str, PeerPointer | None] = {}
    many: dict[str, tuple[PeerPointer, ...]] = {}
    for name, value in fields.items():
        relationship = kind.relationships.get(name)
        if relationship is None:
            attributes[name] = value
        elif relationship.cardinality == "one":
            one[name] = None if value is None else PeerPointer(relationship.peer, str(value))
        else:
            many[name] = tuple(PeerPointer(relationship.peer, str(item)) for item in value or ())
    return ObservedObject(kind.kind, node_id, attributes, one, many)


def add_cascades(
    objects: Iterable[ObservedObject], removed: Mapping[str, RemovedObject], schema: DestinationSchema
) -> list[ObservedObject]:
    """Complete a snapshot with the objects that a plan deletes, whose kinds and links need not be mapped."""
    by_id = {item.id or item.kind: item for item in objects}
    for item in removed.values():
        if schema.node(item.kind) is not None:
            known = by_id.get(item.id) or ObservedObject(item.kind, item.id, {}, {}, {})
            links = {  # Seeding accepts a list for either cardinality.
                name: tuple(PeerPointer(kind, peer) for peer, kind in peers.items() if peer in by_id or peer in removed)
                for name, peers in item.links.items()
            }
            by_id[item.id] = replace(
                known, attributes={**item.values, **known.attributes}, many={**known.many, **links}
            )
    return list(by_id.values())


async def fetch_objects(
    reader: InfrahubReader,
    schema: DestinationSchema,
    operations: Iterable[PlannedOperation],
    progress: Callable[[int], None],
) -> list[ObservedObject]:
    """Fetch all objects of the kinds that the operations write or refer to, directly or through peers.

    Raises:
        IncompleteExtractionError: The destination changed during the read.
        DestinationReadError: The destination could not be read.
    """
    required = _collect_fields(schema, operations)
    objects: list[ObservedObject] = []
    done: set[str] = set()
    while pending := sorted(required.keys() - done):
        for name in pending:
            done.add(name)
            async for item in reader.read(name, select_fields(schema.kinds[name], required[name])):
                objects.append(item)
                progress(len(objects))
                for pointer in _iter_peers(item):
                    if schema.node(pointer.kind) is not None and pointer.kind not in required:
                        required[pointer.kind] = _get_key_fields(schema.kinds[pointer.kind])
    return objects


def _collect_fields(schema: DestinationSchema, operations: Iterable[PlannedOperation]) -> FieldsByKind:
    required: FieldsByKind = {}
    for operation in operations:
        fields = {*operation.identity, *(operation.payload or {})}
        _add_fields(schema, required, operation.kind, fields | {item.field for item in operation.relationships or ()})
        for reference in operation.relationships or ():
            for kind, identity in reference.typed_peers:
                _add_peer_fields(schema, required, kind, identity)
    return required


def _add_peer_fields(schema: DestinationSchema, required: FieldsByKind, kind: str, identity: Mapping[str, Any]) -> None:
    for concrete in schema.concrete_kinds(kind):
        _add_fields(schema, required, concrete, set(identity))
    for value in identity.values():
        if is_reference(value):
            _add_peer_fields(schema, required, value["peer_kind"], value["identity"])


def collect_kinds(schema: DestinationSchema, operations: Iterable[PlannedOperation]) -> set[str]:
    """Return the concrete kinds that the operations write or refer to, even through an empty relationship."""
    stored = tuple(operations)
    peer_kinds = {reference.peer_kind for operation in stored for reference in operation.relationships or ()}
    return set(_collect_fields(schema, stored)).union(*map(schema.concrete_kinds, peer_kinds))


def restrict_schema(document: Mapping[str, Any], kinds: Collection[str]) -> Mapping[str, Any]:
    """Return the schema document with only the given node kinds.

    Infrahub has over a hundred built-in kinds, and building a sandbox for all of them takes seconds.
    """
    sections = {name: [node for node in document.get(name, ()) if node["kind"] in kinds] for name in NODE_SECTIONS}
    return {**document, **sections}


def _add_fields(schema: DestinationSchema, required: FieldsByKind, name: str, fields: set[str]) -> None:
    kind = schema.node(name)
    if kind is None:
        return
    known = required.setdefault(name, _get_key_fields(kind))
    known |= fields & (kind.attributes.keys() | kind.relationships.keys())


def _get_key_fields(kind: Kind) -> set[str]:
    return {path.field for key in (kind.human_friendly_id, *kind.uniqueness_constraints) for path in key}


def select_fields(kind: Kind, names: set[str]) -> FieldSelection:
    """Return a selection of the named fields, without secret attributes."""
    ordered = sorted(names)
    relationships = [kind.relationships[name] for name in ordered if name in kind.relationships]
    return FieldSelection(
        attributes=tuple(name for name in ordered if name in kind.attributes and not kind.attributes[name].is_secret),
        one=tuple(item.name for item in relationships if item.cardinality == "one"),
        many=tuple(item.name for item in relationships if item.cardinality == "many"),
    )


def _iter_peers(item: ObservedObject) -> Iterator[PeerPointer]:
    yield from (pointer for pointer in item.one.values() if pointer is not None)
    for pointers in item.many.values():
        yield from pointers
