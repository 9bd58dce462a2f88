"""The record that simulations have of the objects that a person has kept. It uses no product code.

The record follows the documented rules, and knows only the rows, the links in Infrahub, and what each review listed:

* A rejection keeps what its request listed, whatever flagged the request. With ``--only X``, it keeps only X, its
  parts and what it refers to.
* Any other delete that leaves the request is *undecided*. It is asked about again, and still needs a decision.
* An object stays kept or undecided until it returns to the source, it is deleted, or the rejection is lifted.
* What Infrahub deletes with an object is kept or undecided only until that object returns.

Suppose that sw1 and its neighbour sw2 leave the source, and that a person rejects the request with ``--only sw1``. She
keeps sw1 with its port, its address and the cable, and leaves sw2 undecided. If only the row of sw1 then returns, its
port is no longer kept, but the address and the cable still are.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Set
from dataclasses import dataclass
from typing import NamedTuple

Links = Mapping[str, Mapping[str, Set[str]]]
"""The peers that each object refers to, by node id and by the name of the link in Infrahub's schema library."""

CASCADING_LINKS = ("device", "site", "vlan_group")
"""The links whose holder Infrahub deletes with the peer."""
PART_LINKS = (*CASCADING_LINKS, "interface", "connected_endpoints")
"""The links whose holder is a part of the peer."""


class Entry(NamedTuple):
    """What one rejection means for one object.

    Attributes:
        run_id: The rejected request.
        node_id: The object.
        is_kept: Whether the object is kept. Otherwise, its delete is undecided.
        ends_with: The objects whose return ends this entry: the object itself, and those that Infrahub deletes it with.
        may_have_ended: Whether one of those objects has had a row that the sync may not have been able to read.
    """

    run_id: str
    node_id: str
    is_kept: bool
    ends_with: frozenset[str]
    may_have_ended: bool = False


@dataclass
class KeptObjects:
    """The objects that are kept or undecided, by node id. ``copy.copy`` returns an independent record."""

    entries: frozenset[Entry] = frozenset()

    @property
    def listed(self) -> Set[str]:
        """The objects that a sync may report as kept: the ``protected`` ones, and those that may have returned."""
        return {entry.node_id for entry in self.entries if entry.is_kept}

    @property
    def protected(self) -> Set[str]:
        """The objects that are certainly kept. Only an approved request that names the keeper may delete one."""
        return {entry.node_id for entry in self.entries if entry.is_kept and not entry.may_have_ended}

    @property
    def undecided(self) -> Set[str]:
        """The objects whose deletes have left a request without being kept. Only a decision may delete one."""
        return {entry.node_id for entry in self.entries if not entry.is_kept and not entry.may_have_ended}

    def note_rejection(
        self,
        run_id: str,
        deletes: Set[str],
        links: Links,
        *,
        only: Collection[str] = (),
        remainder: Set[str] = frozenset(),
    ) -> Set[str]:
        """Record a rejection, and return the objects that it keeps.

        Args:
            run_id: The rejected request.
            deletes: The objects that its review listed as deleted, including the cascades.
            links: The links in Infrahub.
            only: The objects that the person has named, if any.
            remainder: The objects whose deletes go on waiting in the remainder of the request.
        """
        listed_links = _select_links(links, deletes)
        spared = deletes - remainder
        kept = _find_kept_by_name(only, listed_links) if only else spared
        entries = set()
        for entry in self.entries:
            if entry.is_kept or entry.node_id not in kept:  # To keep an undecided object is to decide about it.
                entries.add(entry)
        for node_id in kept | spared:
            ends_with = frozenset(find_referents([node_id], listed_links, CASCADING_LINKS))
            entries.add(Entry(run_id, node_id, node_id in kept, ends_with))
        self.entries = frozenset(entries)
        return kept

    def note_rows(self, with_row: Set[str], *, unreadable: Set[str] = frozenset()) -> None:
        """Record the objects that a row describes or refers to. A sync may or may not notice an ``unreadable`` row."""
        entries = set()
        for entry in self.entries:
            returned = entry.ends_with & with_row
            if not returned:
                entries.add(entry)
            elif returned <= unreadable:
                entries.add(entry._replace(may_have_ended=True))
        self.entries = frozenset(entries)

    def note_deletes(self, deleted: Set[str]) -> None:
        """Record the objects that are no longer in Infrahub."""
        self.entries = frozenset(entry for entry in self.entries if entry.node_id not in deleted)

    def note_lift(self, run_id: str) -> None:
        """Record that a rejection was lifted. Another rejection may still keep some of its objects."""
        self.entries = frozenset(entry for entry in self.entries if entry.run_id != run_id)

    def iter_false_counts(
        self, kept_by_run: Mapping[str, int], staying: Set[str], *, may_stay: Set[str] = frozenset()
    ) -> Iterator[str]:
        """Yield how a status misreports the kept objects.

        ``staying`` has the listed nodes that are in Infrahub. The status may also count the nodes in ``may_stay``,
        which have returned only in unreadable rows.
        """
        possible = staying | may_stay
        total = sum(kept_by_run.values())
        if not len(staying) <= total <= len(possible):
            yield f"it counts {total} kept objects instead of {len(staying)}"
        for run_id, count in kept_by_run.items():
            kept = possible & {entry.node_id for entry in self.entries if entry.is_kept and entry.run_id == run_id}
            if count > len(kept):
                yield f"it says that run {run_id} keeps {count} objects, but that run keeps only {len(kept)} of them"


def find_referents(node_ids: Iterable[str], links: Links, names: Collection[str] | None = None) -> set[str]:
    """Return some objects and all that they refer to, directly or not, through the links with ``names`` or any link."""
    peers_of: dict[str, set[str]] = defaultdict(set)
    for holder, name, peer in _iter_links(links):
        if names is None or name in names:
            peers_of[holder].add(peer)
    return _find_reachable(node_ids, peers_of)


def find_parts(node_ids: Iterable[str], links: Links) -> set[str]:
    """Return some objects and their parts, such as a switch with its ports, addresses and cables."""
    parts_of: dict[str, set[str]] = defaultdict(set)
    for holder, name, peer in _iter_links(links):
        if name in PART_LINKS:
            parts_of[peer].add(holder)
    return _find_reachable(node_ids, parts_of)


def _find_kept_by_name(named: Collection[str], links: Links) -> set[str]:
    parts = find_parts(named, links)
    starts = set(named)
    needs: dict[str, set[str]] = defaultdict(set)
    for holder, name, peer in _iter_links(links):
        needs[holder].add(peer)
        if name in CASCADING_LINKS:  # A switch is kept with its ports, even if only a cable refers to the switch.
            needs[peer].add(holder)
        if holder in parts and name not in PART_LINKS:  # A port keeps its VLAN, but a cable does not keep its far end.
            starts.add(peer)
    return parts | _find_reachable(starts, needs)


def _select_links(links: Links, node_ids: Set[str]) -> Links:
    """Return the links among some objects."""
    selected = {}
    for node_id in node_ids & links.keys():
        selected[node_id] = {name: peers & node_ids for name, peers in links[node_id].items()}
    return selected


def _iter_links(links: Links) -> Iterator[tuple[str, str, str]]:
    for holder, peers_by_name in links.items():
        for name, peers in peers_by_name.items():
            for peer in peers:
                yield holder, name, peer


def _find_reachable(starts: Iterable[str], edges: Mapping[str, Set[str]]) -> set[str]:
    found = set(starts)
    pending = list(found)
    while pending:
        new = edges.get(pending.pop(), set()) - found
        found |= new
        pending += new
    return found
