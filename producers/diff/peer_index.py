"""Lookup of the objects that references point to."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from ledger.plan.format.canonical import Identity
from producers.errors import SkippedPeerError, UnresolvedReferenceError
from producers.extract.destination import DestinationSide
from producers.extract.mapping import CompiledMapping, FieldMapping
from producers.extract.records import LocalId, ObservedRecord, Peer, PeerToken, SourceRecord, UniqueId


class PeerIndex:
    """An index of source records and, for constant peers, destination objects.

    ``constants`` maps each peer that exists only at the destination to the field that refers to it.
    """

    def __init__(self, records: Sequence[SourceRecord], mapping: CompiledMapping, destination: DestinationSide) -> None:
        self.mapping = mapping
        self.constants: dict[tuple[str, str], str] = {}
        self._destination = destination
        self._by_local_id: dict[tuple[str, str], list[SourceRecord]] = {}
        self._by_identity: dict[tuple[str, str], list[SourceRecord]] = {}
        self._by_unique_id: dict[tuple[str, str], list[SourceRecord]] = {}
        self._without_unique_id: list[SourceRecord] = []
        self._concrete_kinds: dict[str, tuple[str, ...]] = {}
        self._observed_by_unique_id: dict[str, dict[str, list[ObservedRecord]]] = {}
        for record in records:
            if record.local_id is not None:
                self._by_local_id.setdefault((record.kind, record.local_id), []).append(record)

    def add_identified(self, record: SourceRecord) -> None:
        """Index a record by its identity, if it has one."""
        if record.identity is not None:
            self._by_identity.setdefault((record.kind, record.identity_text), []).append(record)
            self._without_unique_id.append(record)

    def find_by_identity(self, kind: str, text: str) -> list[SourceRecord]:
        """Return the records of a kind that have the given identity."""
        return self._by_identity.get((kind, text), [])

    def format_unique_id(self, kind: str, identity: Identity) -> str:
        """Return an identity as a reference spells it: its parts in identifier order, joined by ``__``.

        The result can be ambiguous, so it is only looked up and never split (FF09).
        """
        return "__".join(self._format_part(identity[name]) for name in self.mapping.get_identifiers(kind))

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
                    return Peer(kind, hit.identity, hit.identity_text)
        if field.is_constant_peer:
            for kind in self.get_candidates(record.kind, field):
                for observed in self._find_observed(kind, token.text):
                    if observed.identity is not None:
                        return Peer(kind, observed.identity, observed.identity_text)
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
        return None if peer.identity is None else Peer(peer.kind, peer.identity, peer.identity_text)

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
        if not hits and field.is_constant_peer:
            return self._resolve_constant(record, field, candidates, token), []
        first = hits[0][0] if len(hits) == 1 else None
        if first is None or first.identity is None:
            raise self.build_unresolved_error(record, field, candidates, token, [group[0].label for group in hits])
        return Peer(first.kind, first.identity, first.identity_text), hits[0]

    def _group_by_identity(self, kind: str, text: str) -> list[list[SourceRecord]]:
        """Return the records with a unique id, grouped by identity because unique ids can collide (FF09)."""
        groups: dict[str, list[SourceRecord]] = {}
        for record in self._find_by_unique_id(kind, text):
            groups.setdefault(record.identity_text, []).append(record)
        return list(groups.values())

    def _resolve_constant(
        self, record: SourceRecord, field: FieldMapping, candidates: Sequence[str], token: PeerToken
    ) -> Peer:
        hits = [item for kind in candidates for item in self._find_observed(kind, token.text)]
        if len(hits) != 1 or hits[0].identity is None:
            raise self.build_unresolved_error(
                record, field, candidates, token, [item.label for item in hits], constant=True
            )
        self.constants.setdefault((hits[0].kind, hits[0].identity_text), f"{record.kind}.{field.name}")
        return Peer(hits[0].kind, hits[0].identity, hits[0].identity_text)

    def _find_observed(self, kind: str, text: str) -> list[ObservedRecord]:
        index = self._observed_by_unique_id.get(kind)
        if index is None:
            index = self._observed_by_unique_id[kind] = {}
            for item in self._destination.get_records(kind):
                if item.identity is not None:
                    index.setdefault(self.format_unique_id(kind, item.identity), []).append(item)
        return index.get(text, [])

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
        *,
        constant: bool = False,
    ) -> UnresolvedReferenceError:
        """Return the error for a reference with no match or with several (A50)."""
        key_type = "source key" if isinstance(token, LocalId) else "unique id"
        scope = "the source or at the destination" if constant else "the source"
        kinds = " or ".join(candidates)
        if hits:
            found, next_action = " and ".join(hits), "choose identifiers that are unique among the peers"
        elif constant or any(kind in self.mapping.kinds for kind in candidates):
            found = "none: not in the data, or left out by a filter"
            next_action = "add the peer to the source, or filter this row out"
        else:
            found = f"none: no entry of this configuration is for {kinds}"
            next_action = f"add an entry for {kinds} to this configuration, and the peer's row to its endpoint"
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
