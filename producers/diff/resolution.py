"""Resolution of the identities and references of source records.

An identity can include peers, so records are identified in rounds, peers first. Each reference must then match exactly
one object among its candidate kinds (A49 to A52). A reference by row id is resolved in the source. A reference by name
is resolved in the source or, if it has no match there, at the destination.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from ledger.core.errors import ApplyLedgerError
from ledger.plan.canonical import canonical_json_text
from ledger.plan.errors import UnkeyedCreateRefusedError
from ledger.plan.validation.keying import explain_unwritable_key, get_candidate_keys, is_usable
from producers.diff.peer_index import PeerIndex
from producers.errors import (
    InvalidRowError,
    ReferenceCycleError,
)
from producers.extract.mapping import CompiledMapping, FieldMapping, KindMapping
from producers.extract.records import LocalId, Peer, SourceRecord, encode_identity_peers, join_identity_parts


def resolve_records(records: Sequence[SourceRecord], mapping: CompiledMapping, index: PeerIndex) -> None:
    """Set ``identity``, ``peers`` and ``dependencies`` on every record, and add the records to ``index``.

    Errors are stored on the record instead of being raised.
    """
    for record in records:
        index.fill_default_namespace(record)
    _identify(records, mapping, index)
    for record in records:
        plan = mapping.kinds[record.kind]
        for field in record.entry.fields:
            if field.name in record.tokens:
                try:
                    record.peers[field.name] = _resolve_peers(record, field, plan, index)
                except ApplyLedgerError as exc:
                    record.invalid_fields |= {field.name}
                    _add_once(record, exc)


def _identify(records: Sequence[SourceRecord], mapping: CompiledMapping, index: PeerIndex) -> None:
    pending = list(records)
    while pending:
        index.pending_kinds = {record.kind for record in pending}
        waiting = _identify_round(pending, mapping, index)
        if len(waiting) == len(pending):  # The source has no more peers to offer.
            index.pending_kinds = set()
            waiting = _identify_round(pending, mapping, index)
        if len(waiting) == len(pending) and not _fail_blocked(waiting, index):
            return
        pending = [record for record in waiting if not record.unidentifiable]


def _identify_round(records: Sequence[SourceRecord], mapping: CompiledMapping, index: PeerIndex) -> list[SourceRecord]:
    """Identify the records whose peers are known, and return the others."""
    waiting = []
    for record in records:
        try:
            if not _try_identify(record, mapping.kinds[record.kind], index):
                waiting.append(record)
                continue
        except ApplyLedgerError as exc:
            record.unidentifiable = True
            _add_once(record, exc)
        index.add_identified(record)
    return waiting


def _fail_blocked(waiting: Sequence[SourceRecord], index: PeerIndex) -> bool:
    """Fail the records that block progress, and return whether to run another round.

    Records that name an unknown peer fail first. If there are none, the remaining records form a cycle.
    """
    missing = [(record, field) for record in waiting for field in _find_unmatched_fields(record, index)]
    for record, field in missing:
        record.unidentifiable = True
        token = next(item for item in record.tokens[field.name] if not isinstance(item, LocalId))
        candidates = index.get_candidates(record.kind, field)
        _add_once(record, index.build_unresolved_error(record, field, candidates, token, []))
    if missing:
        return True
    for record in waiting:
        record.unidentifiable = True
        record.errors.append(
            ReferenceCycleError(
                f"The identity of {record.label} depends on itself.",
                checked=f"the identity of {record.label}",
                expected="an identity that does not depend on itself",
                found="references among the identifiers that lead back to the object",
                next_action="choose identifiers that do not refer back to the object",
            )
        )
    return False


def _find_unmatched_fields(record: SourceRecord, index: PeerIndex) -> Iterable[FieldMapping]:
    for field in record.entry.fields:
        if field.name in index.mapping.kinds[record.kind].identifiers and any(
            not isinstance(token, LocalId) and index.find_named_peer(record, field, token) is None
            for token in record.tokens.get(field.name, ())
        ):
            yield field


def _try_identify(record: SourceRecord, plan: KindMapping, index: PeerIndex) -> bool:
    """Identify a record or mark it unidentifiable. Return False if it must wait for a peer."""
    identity, texts = {}, {}
    missing = []
    for name in plan.identifiers:
        if name in record.values and is_usable(record.values[name]):
            identity[name] = record.values[name]
            texts[name] = canonical_json_text(record.values[name])
        elif record.tokens.get(name):
            peers = []
            field = next(item for item in record.entry.fields if item.name == name)
            for token in record.tokens[name]:
                peer = index.find_identity_peer(record, field, token)
                if peer is None:
                    return False
                peers.append(peer)
            many = field.relationship is not None and field.relationship.cardinality == "many"
            identity[name], texts[name] = encode_identity_peers(_sort_peers(peers), many=many)
        elif not (name in plan.optional_identifiers and name in record.null_references):
            missing.append(name)
    unexplained = [name for name in missing if name not in record.invalid_fields]
    if unexplained:
        record.invalid_fields |= set(unexplained)
        raise _missing_identifier_error(record, plan, unexplained)
    if not missing:
        record.identity = dict(sorted(identity.items()))
        record.identity_text = join_identity_parts(texts)
    record.unidentifiable = bool(missing)
    return True


def _missing_identifier_error(record: SourceRecord, plan: KindMapping, names: Sequence[str]) -> ApplyLedgerError:
    parts = ", ".join(f"{name} is {_describe_missing(record, name)}" for name in names)
    keys = " or ".join(f"({', '.join(path.raw for path in key)})" for key in get_candidate_keys(plan.kind))
    if not _covers_key(plan):
        # The create would fail even with all values present, so report the choice of identifiers.
        return UnkeyedCreateRefusedError(
            f"The identifiers of {record.label} do not cover any key of its kind.",
            checked=f"the key of {record.label}",
            expected=f"identifiers that cover {keys}" if keys else "a kind with a key or a uniqueness constraint",
            found=f"identifiers {', '.join(plan.identifiers)}, of which {parts}",
            next_action="choose identifiers that cover the destination's key, or leave the kind out of the mapping",
        )
    if not _covers_key(plan, without=names):
        return UnkeyedCreateRefusedError(
            f"{record.label} has an incomplete key: {parts}.",
            checked=f"the key of {record.label}",
            expected=f"a usable value for each part of {keys}",
            found=parts,
            next_action="exclude such rows with a filter, or add the missing part by a transform",
        )
    return InvalidRowError(
        f"{record.label} has an incomplete identity: {parts}.",
        checked=f"the identity of {record.label}",
        expected=f"a usable value for each of {', '.join(plan.identifiers)}",
        found=parts,
        next_action="exclude such rows with a filter, or add a name by a transform",
    )


def _covers_key(plan: KindMapping, *, without: Sequence[str] = ()) -> bool:
    given = set(plan.identifiers) - set(without)
    return any(
        all(path.field in given and explain_unwritable_key(plan.kind, path) is None for path in key)
        for key in (*get_candidate_keys(plan.kind, plan.fields), *plan.kind.uniqueness_constraints)
    )


def _describe_missing(record: SourceRecord, name: str) -> str:
    if name in record.values:
        return "null" if record.values[name] is None else "blank"
    if name in record.null_references:
        return "null"
    return "empty" if name in record.tokens else "absent"


def _resolve_peers(record: SourceRecord, field: FieldMapping, plan: KindMapping, index: PeerIndex) -> tuple[Peer, ...]:
    """Return the distinct peers of a field, sorted by identity (A21).

    Raises:
        UnresolvedReferenceError: A reference has no match, or several (A50).
        SkippedPeerError: A peer has no identity.
    """
    peers = []
    for token in record.tokens[field.name]:
        peer, peer_records = index.resolve(record, field, plan.candidates[field.name], token)
        peers.append(peer)
        record.dependencies += [(field.name, other) for other in peer_records]
    return tuple(_sort_peers(peers))


def _sort_peers(peers: Sequence[Peer]) -> Sequence[Peer]:
    if len(peers) == 1:
        return peers
    distinct = {(peer.kind, peer.text): peer for peer in peers}
    return [distinct[key] for key in sorted(distinct)]


def _add_once(record: SourceRecord, error: ApplyLedgerError) -> None:
    """Add an error unless the record has it already. A reference in an identity is resolved twice."""
    if all(str(error) != str(other) for other in record.errors):
        record.errors.append(error)
