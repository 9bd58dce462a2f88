"""The dependencies between drafts, and the fields that can wait for a later step (ADR 0023).

A write needs its peers to exist under the identities that it names. It also needs the previous holder to release any
unique value, and any peer that accepts a limited number of links. A write whose needs cannot be met is an error of its
row, because the destination would reject it.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cache, partial
from typing import Any

from ledger.core.schema import DestinationSchema, Relationship
from ledger.plan.canonical import canonical_json_text
from ledger.plan.describe import is_reference
from producers.diff.desired import DesiredObject
from producers.diff.drafts import Draft
from producers.diff.matching import Handle, Matches
from producers.diff.tiers import Edge
from producers.diff.unique_values import UniqueValue, UniqueValues
from producers.errors import UnwritableChangeError
from producers.extract.destination import DestinationSide
from producers.extract.mapping import CompiledMapping
from producers.extract.records import Peer

_End = tuple[Handle, str]
"""An object and one of its relationships."""


@dataclass(frozen=True, slots=True)
class _LinkChange:
    """A peer that a draft adds to or removes from ``field``. ``reverse`` is the peer's end of the link."""

    draft: Draft
    field: str
    peer: Handle
    reverse: Relationship
    is_added: bool

    @property
    def far_end(self) -> _End:
        return self.peer, self.reverse.name


class Dependencies:
    """The dependencies of a plan's drafts. Building them adds errors to the rows that cannot be written.

    The nodes in ``removed`` are pruned, which releases their unique values and links.

    Attributes:
        awaited_deletes: The nodes that must be gone before each draft, with the field that needs it.
    """

    def __init__(
        self,
        drafts: Sequence[Draft],
        objects: Mapping[Handle, DesiredObject],
        matches: Matches,
        mapping: CompiledMapping,
        destination: DestinationSide,
        removed: Collection[str] = (),
    ) -> None:
        self.awaited_deletes: dict[str, dict[str, str]] = defaultdict(dict)
        self._removed = set(removed)
        self._objects = objects
        self._matches = matches
        self._mapping = mapping
        self._drafts = {draft.desired.handle: draft for draft in drafts}
        self._nodes = {node.id: node for nodes in destination.by_id.values() for node in nodes.values()}
        self._rekeyed = {handle for handle, draft in self._drafts.items() if self._is_rekeyed(draft)}
        self._unique = UniqueValues(self._drafts, matches, mapping.schema, destination, removed)
        self._get_reverse = cache(partial(_find_reverse, mapping.schema))
        self._releasers: dict[str, list[tuple[str, Draft]]] = defaultdict(list)
        self._awaited: set[_End] = set()
        self._add_link_releases()
        for draft in drafts:
            self._add_value_releases(draft)

    def get_releasers(self, draft: Draft) -> Sequence[tuple[str, Draft]]:
        """Return the drafts that must release something first, each with the field of ``draft`` that needs it."""
        return self._releasers.get(draft.id, ())

    def build_edges(self, draft: Draft) -> list[Edge]:
        """Return the edges from a draft to those that it follows."""
        required, edges = list(self.get_releasers(draft)), []
        for reference in draft.operation.relationships or ():
            name, peers = reference.field, draft.desired.peers[reference.field]
            for other in filter(None, map(self._drafts.get, self._matches.get_handles(peers))):
                if other.observed is None:
                    required.append((name, other))
                else:
                    edges.append(Edge(other.id, name, hard=False))
            if self._rekeyed:
                required += [(name, other) for other in self._find_rekeyed(reference.value)]
        optional = {name: self._can_postpone(draft, name) for name in dict(required)}
        return edges + [Edge(other.id, name, optional=optional[name]) for name, other in required]

    def get_interim_values(self, draft: Draft, names: Collection[str]) -> dict[str, Any]:
        """Return the values with which postponed fields release what other drafts are waiting for."""
        return {
            name: None if name in draft.desired.values else self._get_kept_peers(draft, name)
            for name in names
            if name in draft.desired.values or (draft.desired.handle, name) in self._awaited
        }

    def get_interim_keys(self, draft: Draft, names: Collection[str]) -> list[UniqueValue]:
        """Return the unique values that an object holds only until its postponed fields are written."""
        return self._unique.get_cleared(draft, [name for name in names if name in draft.desired.values])

    def _is_rekeyed(self, draft: Draft) -> bool:
        identifiers = self._mapping.kinds[draft.record.kind].identifiers
        return draft.observed is not None and any(name in identifiers for name in draft.changed)

    def _find_rekeyed(self, value: Any) -> Iterator[Draft]:
        """Yield the re-keyed objects that a reference names, at any depth."""
        for item in filter(is_reference, value if isinstance(value, list) else [value]):
            handle = self._matches.get_handle(item["peer_kind"], canonical_json_text(item["identity"]))
            if handle in self._rekeyed:
                yield self._drafts[handle]
            for part in item["identity"].values():
                yield from self._find_rekeyed(part)

    def _can_postpone(self, draft: Draft, name: str) -> bool:
        """Return whether the schema allows the state in which a field has not been written yet."""
        if name in self._mapping.kinds[draft.record.kind].identifiers:
            return False
        if name in draft.desired.values:
            return self._unique.can_clear(draft, name)
        relationship = draft.desired.kind.relationships[name]
        if self._unique.is_constrained(draft.record.kind, name):
            return False
        if draft.observed is None:
            return relationship.optional
        if (draft.desired.handle, name) not in self._awaited:
            return True
        return len(self._get_kept_peers(draft, name)) >= max(relationship.min_count, not relationship.optional) and all(
            change.reverse.optional for change in self._iter_link_changes(draft, name)
        )

    def _get_kept_peers(self, draft: Draft, name: str) -> tuple[Peer, ...]:
        current = {pointer.id for pointer in draft.observed.get_pointers(name)} if draft.observed else set()
        peers = draft.desired.peers[name]
        return tuple(peer for peer in peers if self._matches.get_handle(peer.kind, peer.text) in current)

    def _add_value_releases(self, draft: Draft) -> None:
        for value in self._unique.get_taken(draft):
            names = [name for name in value.fields if name in draft.changed] or list(value.fields)
            rivals = [handle for handle in self._unique.get_final_holders(value) if handle != draft.desired.handle]
            if rivals and draft.observed is not None:  # Creates have the collision check.
                problem = f"{', '.join(value.fields)} must be unique, and {self.describe(rivals[0])} has the same"
                _reject(draft, names[0], problem, "change the value of one of them")
            for holder in self._unique.get_releasers(value):
                name = next((name for name in names if self._unique.can_clear(draft, name)), names[0])
                if holder in self._removed:
                    self.awaited_deletes[draft.id][holder] = name
                else:
                    self._releasers[draft.id].append((name, self._drafts[holder]))

    def _iter_link_changes(self, draft: Draft, name: str) -> Iterator[_LinkChange]:
        """Yield the peers that a field gains or loses, if they have an end of their own."""
        before = {pointer.id: pointer.kind for pointer in draft.observed.get_pointers(name)} if draft.observed else {}
        after = {self._matches.get_handle(peer.kind, peer.text): peer.kind for peer in draft.desired.peers[name]}
        for peer in sorted(before.keys() ^ after.keys()):
            reverse = self._get_reverse(draft.record.kind, name, after.get(peer) or before[peer])
            if reverse is not None and (peer in after or peer in self._nodes):
                yield _LinkChange(draft, name, peer, reverse, is_added=peer in after)

    def _add_link_releases(self) -> None:
        limited: dict[_End, list[_LinkChange]] = defaultdict(list)
        get_stated = cache(self._find_stated_peers)
        for draft in self._drafts.values():
            links = [name for name in draft.changed if name in draft.desired.peers]
            for change in (change for name in links for change in self._iter_link_changes(draft, name)):
                stated = get_stated(change.far_end)
                end = draft.desired.kind.relationships[change.field]
                if change.peer in self._removed and is_inseparable(end, change.reverse):
                    self.awaited_deletes[draft.id][change.peer] = change.field
                elif stated is not None and (draft.desired.handle in stated) != change.is_added:
                    problem = f"{self.describe(change.peer)} contradicts it in {change.reverse.name}"
                    _reject(draft, change.field, problem, "make both rows agree, or map only one end of the link")
                elif _get_capacity(change.reverse):
                    limited[change.far_end].append(change)
        holders = self._find_holders(limited) if limited else {}
        for far_end, changes in limited.items():
            self._order_link_changes(changes, holders[far_end], get_stated(far_end))

    def _find_stated_peers(self, end: _End) -> set[Handle] | None:
        """Return the peers that a row gives for one of its relationships, or None if no row does."""
        item = self._objects.get(end[0])
        return None if item is None or end[1] not in item.peers else set(self._matches.get_handles(item.peers[end[1]]))

    def _find_holders(self, ends: Collection[_End]) -> dict[_End, set[Handle]]:
        """Return the current peers of each end, from whichever side of the link was read."""
        holders: dict[_End, set[Handle]] = {end: set() for end in ends}
        for node in self._nodes.values():
            for name, pointer in node.iter_links():
                if (node.id, name) in holders and pointer.id in self._nodes:
                    holders[node.id, name].add(pointer.id)
                reverse = self._get_reverse(node.kind, name, pointer.kind)
                if reverse is not None and (pointer.id, reverse.name) in holders:
                    holders[pointer.id, reverse.name].add(node.id)
        return holders

    def _order_link_changes(self, changes: list[_LinkChange], holders: set[Handle], stated: set[Handle] | None) -> None:
        """Order the writes that link to or unlink from one end that has a limit.

        Args:
            changes: The changes, which all have the same far end.
            holders: The current peers of that end.
            stated: Its desired peers, if its own row gives them. That row then moves the link in one write.
        """
        peer, reverse = changes[0].peer, changes[0].reverse
        capacity = _get_capacity(reverse)
        takers = {change.draft.desired.handle: change for change in changes if change.is_added}
        leavers = {change.draft.desired.handle: change for change in changes if not change.is_added}
        final = (holders - leavers.keys() - self._removed) | takers.keys() if stated is None else stated
        mover = None if stated is None else self._drafts.get(peer)
        if capacity == 1 and not reverse.optional:
            for change in leavers.values():
                if mover is not None:
                    self._wait(change, mover, reverse.name)
                else:
                    problem = f"{self.describe(peer)} would lose its mandatory {reverse.name}"
                    next_action = f"map {reverse.name} on the peer instead of this field"
                    _reject(change.draft, change.field, problem, next_action)
        if len(holders | takers.keys()) <= capacity:
            return
        for handle, change in takers.items():
            if len(final) > capacity:
                rival = self.describe(min(final - {handle}))
                limit = f"one {reverse.name}" if capacity == 1 else f"{capacity} peers in {reverse.name}"
                problem = f"{self.describe(peer)} can have only {limit}, and is also linked to {rival}"
                advice = "remove the other link in the source or in Infrahub"
                if stated is None and len(takers) == 1:
                    advice = f"map {reverse.name} on the peer to move it, or {advice}"
                _reject(change.draft, change.field, problem, advice)
                continue
            # If both ends have a limit, each would wait for the other to move the link.
            is_limited = _get_capacity(change.draft.desired.kind.relationships[change.field])
            for holder in sorted(holders - final):
                if mover is not None and not (is_limited and holder in leavers):
                    self._wait(change, mover, reverse.name)
                elif holder in leavers:
                    self._wait(change, leavers[holder].draft, leavers[holder].field)
                elif holder in self._removed:
                    self.awaited_deletes[change.draft.id][holder] = change.field

    def _wait(self, change: _LinkChange, releaser: Draft, field: str) -> None:
        self._releasers[change.draft.id].append((change.field, releaser))
        self._awaited.add((releaser.desired.handle, field))

    def describe(self, handle: Handle) -> str:
        """Return the name of an object for messages."""
        if handle in self._objects:
            return self._objects[handle].record.peer_label
        node = self._nodes.get(handle)
        return handle if node is None else node.label


def is_inseparable(end: Relationship, reverse: Relationship | None) -> bool:
    """Return whether only the peer requires a link, so that it is deleted before this end is written without it."""
    return end.optional and reverse is not None and not reverse.optional


def _find_reverse(schema: DestinationSchema, kind: str, name: str, peer_kind: str) -> Relationship | None:
    return schema.find_reverse(schema.kinds[kind].relationships[name], peer_kind)


def _get_capacity(relationship: Relationship) -> int:
    """Return the maximum number of peers, or 0 if there is none."""
    return 1 if relationship.cardinality == "one" else relationship.max_count


def _reject(draft: Draft, name: str, problem: str, next_action: str) -> None:
    record = draft.record
    if not record.is_skipped:  # The first problem of a row often causes the others.
        record.errors.append(
            UnwritableChangeError(
                f"Field {name!r} of {record.label} cannot be written: {problem}.",
                checked=f"field {name} of {record.label}",
                expected="a change that the destination accepts",
                found=problem,
                next_action=next_action,
            )
        )
