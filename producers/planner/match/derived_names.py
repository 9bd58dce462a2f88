"""Detects renames that are only a side effect of removing another object from the source.

A cable without a label is named after the ports that it connects. If sw1 is removed from the source, the cable
``sw1:eth0 <-> sw2:eth0`` is renamed to ``sw2:eth0``. If sw2 is removed too, the cable is named after its row id:
``#17``. The same mapping expression returns either a cable's label or this generated name. The mapping therefore does
not show why a name changed, so this module compares the words of the old and new names.

The removal of sw1 counts as the cause of the cable's rename (the rename *follows* sw1) in two cases:

1. The cable loses its link to the removed port, and a word of that port's name disappears from the cable's name. If the
   new name has new words other than the row id, it must also name a port that is still linked in the same field.
2. A transform computes the cable's name, and the removed object's full name disappears from the result. The new name
   must have no new words other than the row id. This case needs no link. For example, a power cable is named after its
   device even if the schema has no power ports to link the cable to.
"""

import re
from collections import Counter, defaultdict
from collections.abc import Container, Iterable, Mapping
from functools import cached_property
from itertools import combinations
from typing import Any

from ledger.plan.describe import is_reference
from producers.planner.extract.records import NodeRecord
from producers.planner.model import Row

_WORD = re.compile(r"[^\W_]+")
_MAX_WORDS = 64
"""Limits the search within one name, which takes cubic time."""


class DerivedNames:
    """Finds the dropped nodes that cause other objects to be renamed."""

    def __init__(self, dropped: Iterable[NodeRecord]) -> None:
        self._dropped = {node.id: node for node in dropped}

    def find_followed(self, row: Row, node: NodeRecord, identifier: str, unlinked: Container[str] = ()) -> set[str]:
        """Return the ids of the dropped nodes that explain why an identifier differs between a row and its node.

        ``unlinked`` has the ids of lost peers that are known to have no replacement, even if the row gains others.
        """
        old, new = node.values.get(identifier), row.record.values.get(identifier)
        if not self._dropped or not isinstance(old, str) or not isinstance(new, str) or old == new:
            return set()
        old_words, new_words = list_words(old), list_words(new)
        lost_words = set(Counter(old_words) - Counter(new_words))
        gained_words = set(Counter(new_words) - Counter(old_words))
        is_shortened = gained_words.issubset(list_words(row.record.row_id or ""))

        followed = set()
        for name, pointer in node.iter_links():
            peer = self._dropped.get(pointer.id)
            if peer is None or lost_words.isdisjoint(list_words(peer.identity or {})):
                continue
            remaining = row.peers.get(name, ())
            has_moved = len(remaining) >= len(node.get_pointers(name)) and peer.id not in unlinked
            if has_moved:
                continue
            names_remaining_peer = any(set(list_words(ref.identity)) <= set(new_words) for ref in remaining)
            if is_shortened or names_remaining_peer:
                followed.add(peer.id)

        if not followed and is_shortened and row.record.entry.get_field(identifier).is_transformed:
            for phrase in _collect_phrases(old_words) - _collect_phrases(new_words):
                followed.update(self._dropped_by_name.get(phrase, ()))
        return followed

    @cached_property
    def _dropped_by_name(self) -> Mapping[tuple[str, ...], list[str]]:
        node_ids = defaultdict(list)
        for node in self._dropped.values():
            node_ids[tuple(list_words(node.identity or {}))].append(node.id)
        return node_ids


def list_words(value: Any) -> list[str]:
    """Return the words in a text or an identity, including the identities of peers."""
    if is_reference(value):
        return list_words(value["identity"])
    if isinstance(value, Mapping):
        return [word for part in value.values() for word in list_words(part)]
    return _WORD.findall(str(value).casefold())


def _collect_phrases(words: list[str]) -> set[tuple[str, ...]]:
    """Return every run of consecutive words."""
    boundaries = range(min(len(words), _MAX_WORDS) + 1)
    return {tuple(words[start:end]) for start, end in combinations(boundaries, 2)}
