"""Extraction of destination objects.

This reads the mapped kinds, the kinds that share a uniqueness constraint with them, and the kinds of their peers. A
peer that no page returned means that the read was incomplete. That is an error, because the missing object would be
planned as a create (FF01).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field, replace

from ledger.core.schema import PROFILES_FIELD
from ledger.infrahub.errors import IncompleteExtractionError
from ledger.infrahub.objects import FieldSelection, ObservedObject, PeerPointer
from ledger.plan.canonical import canonical_json_text
from ledger.plan.errors import UnserializablePayloadValueError
from ledger.plan.validation.normal_form import normal_form
from producers.extract.cache import CachingReader
from producers.extract.mapping import DEFAULT_NAMESPACE_FLAG, NAMESPACE_KIND, CompiledMapping
from producers.extract.records import ObservedRecord, Peer, encode_identity_peers, join_identity_parts, to_peer
from producers.extract.snapshots import SnapshotSet


@dataclass(slots=True)
class DestinationSide:
    """The destination's objects, indexed per kind by id and by identity."""

    by_id: dict[str, dict[str, ObservedRecord]] = field(default_factory=dict)
    by_identity: dict[str, dict[str, list[ObservedRecord]]] = field(default_factory=dict)

    def get_records(self, kind: str) -> Iterable[ObservedRecord]:
        """Return the objects of a kind in the order in which they were read."""
        return self.by_id.get(kind, {}).values()

    def find_by_identity(self, kind: str, text: str) -> list[ObservedRecord]:
        """Return the objects of a kind that have the given identity. There may be duplicates."""
        return self.by_identity.get(kind, {}).get(text, [])

    def find_default_namespace(self) -> ObservedRecord | None:
        """Return the IP namespace that is flagged as the default, or else the one named ``default``."""
        namespaces = self.get_records(NAMESPACE_KIND)
        flagged = (item for item in namespaces if item.values.get(DEFAULT_NAMESPACE_FLAG))
        named = (item for item in namespaces if item.values.get("name") == "default")
        return next(flagged, None) or next(named, None)

    def get_peer(self, pointer: PeerPointer) -> Peer | None:
        """Return the peer behind a pointer, or None if its identity is incomplete or it was removed."""
        record = self.by_id[pointer.kind].get(pointer.id)
        return None if record is None or record.identity is None else to_peer(record)

    def including(self, records: Iterable[ObservedRecord]) -> DestinationSide:
        """Return a copy that also has the given objects, by id only."""
        by_id = {kind: dict(nodes) for kind, nodes in self.by_id.items()}
        for record in records:
            by_id[record.kind][record.id] = record
        return replace(self, by_id=by_id)

    def remove(self, record: ObservedRecord) -> None:
        """Forget an object that is deleted before the writes. Pointers to it stay, so replacing one is a change."""
        del self.by_id[record.kind][record.id]
        if record.identity is not None:
            self.by_identity[record.kind][record.identity_text].remove(record)


async def load_destination(
    reader: CachingReader,
    mapping: CompiledMapping,
    snapshots: SnapshotSet,
    progress: Callable[[int, int | None], None],
) -> DestinationSide:
    """Read all destination objects that the plan needs.

    Args:
        reader: The destination.
        mapping: Selects the kinds and fields.
        snapshots: Receives each object as it is read.
        progress: Called with the number of objects read and the total counted so far.

    Raises:
        IncompleteExtractionError: An id repeats, a count is wrong, or a peer was not returned (FF01).
    """
    side = DestinationSide()
    extraction = _Extraction(reader, mapping, snapshots, progress, side)
    pending = list(dict.fromkeys([*mapping.kinds, *mapping.find_peer_kinds(), *mapping.find_sibling_kinds()]))
    while pending:
        await extraction.read(pending)
        pending = sorted({pointer.kind for pointer in extraction.iter_pointers()} - set(side.by_id))
    extraction.require_no_dangling()
    _mark_inherited_links(side, mapping)
    identify(side, mapping)
    return side


def _mark_inherited_links(side: DestinationSide, mapping: CompiledMapping) -> None:
    """Mark each relationship that has the same peers as in one of the object's profiles."""
    for kind in mapping.kinds:
        for record in side.get_records(kind):
            for pointer in record.many.get(PROFILES_FIELD, ()):
                profile = side.by_id[pointer.kind][pointer.id]
                record.inherited += tuple(
                    name
                    for name in mapping.find_profile_links(profile.kind)
                    if set(record.get_pointers(name)) == set(profile.get_pointers(name))
                )


class _Extraction:
    """The state of one read of a destination."""

    def __init__(
        self,
        reader: CachingReader,
        mapping: CompiledMapping,
        snapshots: SnapshotSet,
        progress: Callable[[int, int | None], None],
        side: DestinationSide,
    ) -> None:
        self._reader = reader
        self._mapping = mapping
        self._snapshots = snapshots
        self._progress = progress
        self._side = side
        self._pointers: dict[PeerPointer | None, PeerPointer | None] = {}
        self._texts: dict[str, str] = {}
        self._done = 0
        self._total = 0

    async def read(self, kinds: Iterable[str]) -> None:
        """Read the given kinds. Counting first gives progress a total and skips empty kinds."""
        counts = await self._reader.counts([kind for kind in kinds if kind in self._mapping.schema.kinds])
        self._total += sum(counts.values())
        for kind, expected in counts.items():
            await self._read_kind(kind, expected)

    async def _read_kind(self, kind: str, expected: int) -> None:
        records: dict[str, ObservedRecord] = {}
        self._side.by_id[kind] = records
        self._progress(self._done, self._total)
        if expected == 0:
            return
        async for item in self._reader.read(kind, self._select_fields(kind)):
            if item.id in records:
                raise _incomplete_error(kind, "each id once", f"id {item.id} twice")
            records[item.id] = self._build_record(item)
            self._snapshots.add_observed_record(records[item.id])
            self._done += 1
            self._progress(self._done, self._total)
        if len(records) != expected:
            raise _incomplete_error(
                kind, f"{expected} objects, as reported by the destination", f"{len(records)} distinct ids"
            )

    def _select_fields(self, kind: str) -> FieldSelection:
        """Return the fields to read, with the origin of each attribute that a row can set to null."""
        selection, mapped = self._mapping.select_fields(kind), self._mapping.kinds.get(kind)
        if mapped is None:
            return selection
        names = set(mapped.fields).intersection(selection.attributes).difference(mapped.identifiers)
        return replace(selection, origins=tuple(sorted(names)))

    def _build_record(self, item: ObservedObject) -> ObservedRecord:
        attributes = self._mapping.schema.kinds[item.kind].attributes
        try:
            values = {
                name: normal_form(attributes[name], item.attributes[name], kind=item.kind) for name in item.attributes
            }
        except UnserializablePayloadValueError as exc:
            # Skipping the object would plan it as a create.
            raise UnserializablePayloadValueError(
                f"The destination's {item.kind} {item.id} has a value that a plan cannot store.",
                checked=f"{exc.checked} at the destination, id {item.id}",
                expected=exc.expected,
                found=exc.found,
                next_action="correct that object at the destination, or remove the field from the mapping",
            ) from exc
        # Many objects have the same texts and peers, so keep one copy of each.
        values |= {name: self._texts.setdefault(text, text) for name, text in values.items() if isinstance(text, str)}
        one = {name: self._pointers.setdefault(pointer, pointer) for name, pointer in item.one.items()}
        return ObservedRecord(item.kind, item.id, values, one, item.many, inherited=item.inherited)

    def iter_pointers(self) -> Iterable[PeerPointer]:
        """Yield the peer pointers of every object read so far."""
        for records in self._side.by_id.values():
            for record in records.values():
                yield from (pointer for _, pointer in record.iter_links())

    def require_no_dangling(self) -> None:
        """Raise ``IncompleteExtractionError`` if a pointer leads to an object that was not read."""
        dangling = sorted(
            {
                (item.kind, item.id)
                for item in self.iter_pointers()
                if item.id not in self._side.by_id.get(item.kind, {})
            }
        )
        if dangling:
            kind, node_id = dangling[0]
            more = f" and {len(dangling) - 1} more" if len(dangling) > 1 else ""
            raise _incomplete_error(kind, "every object that others refer to", f"no object with id {node_id}{more}")


def _incomplete_error(kind: str, expected: str, found: str) -> IncompleteExtractionError:
    return IncompleteExtractionError(
        f"The {kind} objects of the destination changed while they were being read.",
        checked=f"the destination side, kind {kind}",
        expected=expected,
        found=found,
        next_action="plan again when the destination is idle",
    )


def identify(side: DestinationSide, mapping: CompiledMapping) -> None:
    """Set the identity of every object, or record why it has none.

    This works in rounds because chains of peers can exceed the recursion limit.
    """
    pending = [record for records in side.by_id.values() for record in records.values()]
    while pending:
        waiting = [record for record in pending if not _try_identify(record, side, mapping)]
        if len(waiting) == len(pending):
            for record in waiting:
                record.unidentified = "its identity depends on itself"
            break
        pending = waiting
    for kind, records in side.by_id.items():
        index = side.by_identity.setdefault(kind, {})
        for record in records.values():
            if record.identity is not None:
                index.setdefault(record.identity_text, []).append(record)


def _try_identify(record: ObservedRecord, side: DestinationSide, mapping: CompiledMapping) -> bool:
    """Identify a record or mark it unidentified. Return False if it must wait for a peer."""
    names = mapping.get_identifiers(record.kind)
    if not names:
        record.unidentified = "its kind has no key"
        return True
    optional = mapping.kinds[record.kind].optional_identifiers if record.kind in mapping.kinds else frozenset()
    identity, texts = {}, {}
    for name in sorted(names):
        if name in optional and record.one.get(name) is None:
            continue
        if name in record.values:
            identity[name] = record.values[name]
            texts[name] = canonical_json_text(record.values[name])
            continue
        pointers = record.many[name] if name in record.many else (record.one.get(name),)
        pairs = []
        for pointer in pointers:
            peer = None if pointer is None else side.by_id[pointer.kind][pointer.id]
            if peer is not None and peer.identity is None and not peer.unidentified:
                return False
            if peer is None or peer.identity is None:
                record.unidentified = f"it has no usable {name}"
                return True
            pairs.append(to_peer(peer))
        ordered = sorted(pairs, key=lambda peer: (peer.kind, peer.text)) if len(pairs) > 1 else pairs
        identity[name], texts[name] = encode_identity_peers(ordered, many=name in record.many)
    record.identity = identity
    record.identity_text = join_identity_parts(texts)
    return True
