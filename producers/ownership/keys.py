"""Keys that lose a conflict. The node keeps its key, so the plan must name it and its children by that key."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from typing import Any

from ledger.plan.canonical import canonical_json_text
from ledger.plan.describe import format_object, is_reference
from ledger.plan.validation.keying import is_usable
from producers.diff.matching import Matches
from producers.errors import UnwritableChangeError
from producers.extract.records import ObservedRecord, Peer, SourceRecord
from producers.ownership.conflicts import ConflictResolver


def keep_owned_keys(records: Sequence[SourceRecord], matches: Matches, resolver: ConflictResolver) -> None:
    """Give rows and references the identities that their objects have after the plan.

    A changed row keeps its values, and its own identity in ``stated_identity``.
    """
    rows = [record for record in records if record.is_comparable]
    lost = {id(record): names for record in rows if (names := _find_lost_fields(record, matches, resolver))}
    if not lost:
        return
    keys = _FinalKeys(rows, lost, matches)
    final = [(record, matches.get_node(record), keys.get(record)) for record in rows]
    holders = Counter((peer.kind, peer.text) for _, _, peer in final)
    renamed: dict[tuple[str, str], Peer] = {}
    for record, node, peer in final:
        if peer.text == record.identity_text:
            continue
        if holders[peer.kind, peer.text] > 1 or not all(map(is_usable, peer.identity.values())):
            record.errors.append(_build_error(record, peer))
            continue
        renamed[record.kind, record.identity_text] = peer
        record.stated_identity, record.identity, record.identity_text = record.identity, peer.identity, peer.text
        if node is not None:
            matches.add(record, node)
    for record in records:
        for name, peers in record.peers.items():
            record.peers[name] = tuple(renamed.get((peer.kind, peer.text), peer) for peer in peers)


def _find_lost_fields(record: SourceRecord, matches: Matches, resolver: ConflictResolver) -> list[str]:
    node = matches.get_node(record)
    if node is None or node.identity_text == record.identity_text:
        return []
    stated = (name for name in record.identity or () if name in record.values or name in record.peers)
    return [name for name in stated if name not in node.many and resolver.loses(record, node.id, name)]


class _FinalKeys:
    """The identity of each row, with the destination's values in its lost fields and in those of its peers."""

    def __init__(self, rows: Sequence[SourceRecord], lost: dict[int, list[str]], matches: Matches) -> None:
        self._rows = {(record.kind, record.identity_text): record for record in rows}
        self._lost = lost
        self._matches = matches
        self._final: dict[int, Peer] = {}

    def get(self, record: SourceRecord) -> Peer:
        if id(record) not in self._final:
            identity = dict(record.identity or {})
            # A kept parent may be a child of this row in the source, which would recurse for ever.
            self._final[id(record)] = Peer(record.kind, dict(identity), record.identity_text)
            if node := self._matches.get_node(record):
                identity |= {name: self._get_current(node, name) for name in self._lost.get(id(record), ())}
            identity |= {name: self._translate(identity[name]) for name in identity if name not in record.values}
            self._final[id(record)] = Peer(record.kind, identity, canonical_json_text(identity))
        return self._final[id(record)]

    def _get_current(self, node: ObservedRecord, name: str) -> Any:
        pointer = node.one.get(name)
        peer = None if pointer is None else self._matches.get_final_peer(pointer)
        return node.values.get(name) if peer is None else peer.to_pair()

    def _translate(self, part: Any) -> Any:
        if isinstance(part, list):
            pairs = map(self._translate, part)
            return sorted(pairs, key=lambda pair: (pair["peer_kind"], canonical_json_text(pair["identity"])))
        row = self._rows.get((part["peer_kind"], canonical_json_text(part["identity"]))) if is_reference(part) else None
        return part if row is None else self.get(row).to_pair()


def _build_error(record: SourceRecord, kept: Peer) -> UnwritableChangeError:
    name = format_object(kept.kind, kept.identity)
    return UnwritableChangeError(
        f"Another source owns the key of {record.label}, and its key {name} is incomplete or belongs to another row.",
        checked=f"the key of {record.label}",
        expected="a complete key that no other row has",
        found=name,
        next_action="give the object the same key in both sources",
    )
