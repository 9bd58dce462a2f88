"""Lookup of the objects that references point to."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

from ledger.plan.canonical import Identity
from producers.errors import SkippedPeerError, UnresolvedReferenceError
from producers.extract.destination import DestinationSide
from producers.extract.mapping import NAMESPACE_FIELD, CompiledMapping, FieldMapping, has_namespace
from producers.extract.records import LocalId, ObservedRecord, Peer, PeerToken, SourceRecord, UniqueId, to_peer

_MAX_LISTED_KINDS = 10


class PeerIndex:
    """An index of source records and destination objects.

    ``list_identities`` returns the recorded identities of a node, by which references still find it after a rename.

    Attributes:
        renamed_peers: The peers that were found by a former name, by kind and that name.
        destination_peers: The referring field of each peer that was found at the destination, by kind and identity.
        pending_kinds: Kinds with source records that are not identified yet. The source takes precedence, so
            identities do not look for peers of these kinds at the destination.
    """

    def __init__(
        self,
        records: Sequence[SourceRecord],
        mapping: CompiledMapping,
        destination: DestinationSide,
        list_identities: Callable[[str], Sequence[Identity]],
    ) -> None:
        self.mapping = mapping
        self.renamed_peers: dict[tuple[str, str], ObservedRecord] = {}
        self.destination_peers: dict[tuple[str, str], str] = {}
        self.pending_kinds: set[str] = set()
        self._default_namespace = destination.find_default_namespace()
        self._destination = destination
        self._list_identities = list_identities
        self._by_local_id: dict[tuple[str, str], list[SourceRecord]] = {}
        self._by_identity: dict[tuple[str, str], list[SourceRecord]] = {}
        self._by_unique_id: dict[tuple[str, str], list[SourceRecord]] = {}
        self._without_unique_id: list[SourceRecord] = []
        self._concrete_kinds: dict[str, tuple[str, ...]] = {}
        self._observed_by_unique_id: dict[tuple[str, bool], dict[str, list[ObservedRecord]]] = {}
        for record in records:
            if record.local_id is not None:
                self._by_local_id.setdefault((record.kind, record.local_id), []).append(record)

    def add_identified(self, record: SourceRecord) -> None:
        """Index a record by its identity, if it has one."""
        if record.identity is not None:
            self._by_identity.setdefault((record.kind, record.identity_text), []).append(record)
            self._without_unique_id.append(record)

    def forget_row_ids(self) -> None:
        """Free the index of row ids, once all references are resolved."""
        self._by_local_id.clear()

    def find_by_identity(self, kind: str, text: str) -> list[SourceRecord]:
        """Return the records of a kind that have the given identity."""
        return self._by_identity.get((kind, text), [])

    def format_unique_id(self, kind: str, identity: Identity) -> str:
        """Return an identity as a reference spells it: its parts in identifier order, joined by ``__``.

        The result can be ambiguous, so it is only looked up and never split (FF09).
        """
        mapped = self.mapping.kinds.get(kind)
        names = self.mapping.get_identifiers(kind) if mapped is None else mapped.declared_identifiers
        return "__".join(self._format_part(identity[name]) for name in names if name in identity)

    def fill_default_namespace(self, record: SourceRecord) -> None:
        """Make an address or prefix whose namespace is null refer to the default one, as Infrahub would."""
        namespace = self._default_namespace
        is_null = NAMESPACE_FIELD in record.null_references and has_namespace(self.mapping.kinds[record.kind].kind)
        if is_null and namespace is not None and namespace.identity is not None:
            record.null_references -= {NAMESPACE_FIELD}
            record.tokens[NAMESPACE_FIELD] = (UniqueId(self.format_unique_id(namespace.kind, namespace.identity)),)

    def is_in_scope(self, observed: ObservedRecord) -> bool:
        """Return False for an address or prefix in a namespace that the mapping cannot describe."""
        mapped = self.mapping.kinds.get(observed.kind)
        return mapped is None or not mapped.default_namespace_only or self._is_in_default_namespace(observed)

    def _is_in_default_namespace(self, observed: ObservedRecord) -> bool:
        pointer, default = observed.one.get(NAMESPACE_FIELD), self._default_namespace
        return pointer is not None and default is not None and pointer.id == default.id

    def _find_by_unique_id(self, kind: str, text: str) -> Sequence[SourceRecord]:
        """Return the records identified so far that have the given unique id.

        The index is built on demand, because many sources refer to peers only by row id.
        """
        for record in self._without_unique_id:
            if record.identity is not None:
                unique = self.format_unique_id(record.kind, record.identity)
                self._by_unique_id.setdefault((record.kind, unique), []).append(record)
        self._without_unique_id.clear()
        return self._by_unique_id.get((kind, text), ())

    def _format_part(self, value: Any) -> str:
        if isinstance(value, dict) and set(value) == {"identity", "peer_kind"}:
            return self.format_unique_id(value["peer_kind"], value["identity"])
        return str(value)

    def get_candidates(self, kind: str, field: FieldMapping) -> tuple[str, ...]:
        """Return the peer kinds that the entries of ``kind`` declare for a field (A49)."""
        return self.mapping.kinds[kind].candidates[field.name]

    def find_named_peer(self, record: SourceRecord, field: FieldMapping, token: PeerToken) -> Peer | None:
        """Return the peer that a unique id names among the objects identified so far, or None."""
        for kind in self.get_candidates(record.kind, field):
            for hit in self._find_by_unique_id(kind, token.text):
                if hit.identity is not None:
                    return to_peer(hit)
        if self.pending_kinds.isdisjoint(self.get_candidates(record.kind, field)):
            for observed in self._find_observed(self.get_candidates(record.kind, field), token.text):
                if observed.identity is not None:
                    return to_peer(observed)
        return None

    def find_identity_peer(self, record: SourceRecord, field: FieldMapping, token: PeerToken) -> Peer | None:
        """Return a peer that is part of a record's identity, or None if the peer is not identified yet.

        Raises:
            UnresolvedReferenceError: No source row has the id, or several do.
            SkippedPeerError: The peer cannot be identified.
        """
        if isinstance(token, UniqueId):
            return self.find_named_peer(record, field, token)
        peer = self._find_row(record, field, token)
        if peer.unidentifiable:
            raise build_skipped_peer_error(record, field.name, peer)
        return None if peer.identity is None else to_peer(peer)

    def resolve(
        self, record: SourceRecord, field: FieldMapping, candidates: Sequence[str], token: PeerToken
    ) -> tuple[Peer, list[SourceRecord]]:
        """Return the peer of a reference and the source records that describe it.

        The peer's kind is that of the match, which may differ from the kind that the field declares (A49, A51).

        Raises:
            UnresolvedReferenceError: No candidate kind has the object, or several do (A50).
            SkippedPeerError: The peer has no identity.
        """
        if isinstance(token, LocalId):
            row = self._find_row(record, field, token)
            if row.identity is None:
                raise build_skipped_peer_error(record, field.name, row)
            kinds = [row.kind] if token.object_type else candidates
            groups = [self.find_by_identity(kind, row.identity_text) for kind in kinds]
        else:
            groups = [group for kind in candidates for group in self._group_by_identity(kind, token.text)]
        hits = [group for group in groups if group]
        if not hits and isinstance(token, UniqueId):
            return self._resolve_at_destination(record, field, candidates, token), []
        first = hits[0][0] if len(hits) == 1 else None
        if first is None or first.identity is None:
            raise self.build_unresolved_error(record, field, candidates, token, [group[0].label for group in hits])
        return to_peer(first), hits[0]

    def _group_by_identity(self, kind: str, text: str) -> list[list[SourceRecord]]:
        """Return the records with a unique id, grouped by identity because unique ids can collide (FF09)."""
        groups: dict[str, list[SourceRecord]] = {}
        for record in self._find_by_unique_id(kind, text):
            groups.setdefault(record.identity_text, []).append(record)
        return list(groups.values())

    def _resolve_at_destination(
        self, record: SourceRecord, field: FieldMapping, candidates: Sequence[str], token: PeerToken
    ) -> Peer:
        hits = self._find_observed(candidates, token.text)
        if len(hits) != 1 or hits[0].identity is None:
            raise self.build_unresolved_error(record, field, candidates, token, [item.label for item in hits])
        if token.text not in self._index_observed(hits[0].kind, former=False):
            self.renamed_peers[hits[0].kind, token.text] = hits[0]
        self._mark_in_use(hits[0], f"{record.kind}.{field.name}")
        return to_peer(hits[0])

    def _mark_in_use(self, observed: ObservedRecord, referrer: str) -> None:
        """Keep a peer, and the objects in its identity, from being planned as deletes."""
        self.destination_peers.setdefault((observed.kind, observed.identity_text), referrer)
        for name in observed.identity or ():
            if (pointer := observed.one.get(name)) is not None:
                self._mark_in_use(self._destination.by_id[pointer.kind][pointer.id], referrer)

    def _list_unique_ids(self, observed: ObservedRecord, *, former: bool) -> set[str]:
        """Return the names by which a row can refer to a destination object. The default namespace may be omitted."""
        if observed.identity is None or not self.is_in_scope(observed):
            return set()
        identities = [observed.identity]
        if former:  # Another source may have used fewer identifiers.
            identities = [{**observed.identity, **identity} for identity in self._list_identities(observed.id)]
        if self._is_in_default_namespace(observed):
            identities += [{name: item[name] for name in item if name != NAMESPACE_FIELD} for item in identities]
        return {self.format_unique_id(observed.kind, identity) for identity in identities}

    def _find_observed(self, kinds: Sequence[str], text: str) -> list[ObservedRecord]:
        """Return the destination objects that have a unique id or, if there are none, those that had it."""
        for former in (False, True):
            if hits := [item for kind in kinds for item in self._index_observed(kind, former=former).get(text, ())]:
                return hits
        return []

    def _index_observed(self, kind: str, *, former: bool) -> dict[str, list[ObservedRecord]]:
        index = self._observed_by_unique_id.get((kind, former))
        if index is None:
            index = self._observed_by_unique_id[kind, former] = {}
            for item in self._destination.get_records(kind):
                for unique_id in self._list_unique_ids(item, former=former):
                    index.setdefault(unique_id, []).append(item)
        return index

    def _find_row(self, record: SourceRecord, field: FieldMapping, token: LocalId) -> SourceRecord:
        """Return the row with the given source id and type among the kinds that the field may refer to."""
        reference = field.reference or ""
        kinds = self._concrete_kinds.get(reference)
        if kinds is None:
            kinds = self._concrete_kinds[reference] = self.mapping.schema.concrete_kinds(reference) or (reference,)
        hits = [hit for kind in kinds for hit in self._by_local_id.get((kind, token.text), ()) if token.accepts(hit)]
        if len(hits) != 1:
            raise self.build_unresolved_error(
                record, field, self.get_candidates(record.kind, field), token, [hit.label for hit in hits]
            )
        return hits[0]

    def build_unresolved_error(
        self,
        record: SourceRecord,
        field: FieldMapping,
        candidates: Sequence[str],
        token: PeerToken,
        hits: Sequence[str],
    ) -> UnresolvedReferenceError:
        """Return the error for a reference with no match or with several (A50)."""
        by_name = isinstance(token, UniqueId)
        key_type = "unique id" if by_name else "source key"
        scope = "the source or at the destination" if by_name else "the source"
        kinds = " or ".join(candidates) if len(candidates) <= _MAX_LISTED_KINDS else field.reference
        if hits:
            found, next_action = " and ".join(hits), "choose identifiers that are unique among the peers"
        elif by_name or any(kind in self.mapping.kinds for kind in candidates):
            found = "none: not in the data, or left out by a filter"
            next_action = f"add the peer to the source{' or to Infrahub' if by_name else ''}, or filter this row out"
        else:
            found = f"none: no entry of this configuration is for {kinds}"
            next_action = f"add an entry for {kinds}, or map the peer's name instead of its id to find it in Infrahub"
        problem = "is ambiguous" if hits else f"does not exist in {scope}"
        target = repr(token.text)
        if isinstance(token, LocalId) and token.object_type and not hits:
            target += f" of type {token.object_type}"
            problem = f"is not among the rows mapped to {field.reference}"
            next_action = "map the peer to that kind, or exclude this reference with a filter or a transform"
        return UnresolvedReferenceError(
            f"{record.label} refers to {field.name} {target}, which {problem}.",
            checked=f"the reference {field.name} of {record.label}",
            expected=f"exactly one object of {kinds} with {key_type} {token.text!r} in {scope}",
            found=found,
            next_action=next_action,
        )


def build_skipped_peer_error(record: SourceRecord, field: str, peer: SourceRecord) -> SkippedPeerError:
    """Return the error for a row whose peer cannot be planned."""
    return SkippedPeerError(
        f"{record.label} refers to {peer.label}, which cannot be planned.",
        checked=f"the reference {field} of {record.label}",
        expected="a peer that is in the plan or at the destination",
        found=f"{peer.label}, which is left out",
        next_action="correct the peer's row, or filter this row out",
    )
