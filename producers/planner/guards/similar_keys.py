"""Asks for confirmation of a new key that looks like the key of another object (ADR 0035).

Suppose that Infrahub has the device ``sw1``, and that a plan creates ``SW1`` or renames another device to that. The
change waits, whoever has made ``sw1``. ``look_alikes`` knows the spellings. Typos count only for objects that rows
merely mention, because two listed devices often differ by one letter.

Of two new keys that look like each other, the usual one goes ahead, as if it had come a day earlier. That is the one
with a row of its own, or else the one that more rows mention. If neither is more usual, both wait.

Nobody is asked if the source has told the two objects apart:

* A system such as NetBox has a record for each of them, and a reader can see how their keys differ. A sheet does not
  count, because anybody can type a second row for the same switch.
* A document declares both, as a snapshot does for objects that stood side by side.
* The source lists both, and Infrahub already has the same two names under another parent, such as the ports ``eth0``
  and ``Ethernet0`` of another switch.
"""

import math
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from functools import cached_property
from typing import NamedTuple

from ledger.core.text import format_sources, join_examples
from ledger.infrahub.look_alikes import Key, LookAlikeIndex, normalise_key
from ledger.plan.canonical import Identity
from ledger.plan.describe import SecretFields, format_object
from ledger.plan.holds import Hold
from ledger.plan.model import NODE_ID
from ledger.plan.report import MAX_EXAMPLES
from producers.planner.extract.records import NodeRecord, ObjectRef
from producers.planner.flags import Flag, PlannedSubject
from producers.planner.guards.children import flag_deletes_with_children
from producers.planner.guards.stages import MatchedRows
from producers.planner.match.row_keys import RowKeys
from producers.planner.model import Matches, PlanningContext, Row

_ANSWERS = (
    "Confirming treats them as different objects, and rejecting keeps the new name out of Infrahub. "
    "If they are the same object, correct the name in the source"
)
_INVISIBLE = "spaces, dashes or invisible characters"
_MATCH_ADVICE = ", or set update_only on the mapping's entry and the match option on its identifier"


class _Holder(NamedTuple):
    """An object with the key that it has after the plan. It has a row, a node, or both."""

    key: Key
    identity: Identity
    row: Row | None
    node: NodeRecord | None
    is_new_key: bool


class _Pair(NamedTuple):
    """A row with a new key, and the object that it looks like."""

    row: Row
    key: Key
    other: _Holder

    @property
    def looks_identical(self) -> bool:
        """Whether a reader cannot see how the keys differ."""
        return normalise_key(self.key) == normalise_key(self.other.key)


def hold_similar_keys(rows: MatchedRows) -> list[Flag[PlannedSubject]]:
    """Hold each create or rename whose key looks like another, and the delete of that other node."""
    context, matches = rows.context, rows.matches
    rows_by_kind: dict[str, list[Row]] = defaultdict(list)
    for row in matches.rows:
        if _may_have_new_key(context, matches, row):
            rows_by_kind[row.kind].append(row)

    writes, deletes = {}, {}
    for kind, new_rows in rows_by_kind.items():
        search = _KindSearch(context, matches, kind, new_rows, rows.mentions)
        if pasted := list(search.iter_invisible_renames()):
            hold = Hold(cause="similar_key", reason=_explain_invisible_renames(pasted), kind=kind)
            writes.update({row.record: hold for row in pasted})
        pairs = search.find_pairs()
        if not pairs:
            continue
        hold = Hold(cause="similar_key", reason=_explain(context, pairs), kind=kind)
        for pair in pairs:
            writes[pair.row.record] = hold
            if pair.other.node is not None and pair.other.row is None:
                deletes[pair.other.node.id] = hold
    flags: list[Flag[PlannedSubject]] = [Flag(record, hold) for record, hold in writes.items()]
    return flags + flag_deletes_with_children(matches, deletes)


def _may_have_new_key(context: PlanningContext, matches: Matches, row: Row) -> bool:
    node = matches.get_node(row)
    # A row that still has the name which it has claimed only disagrees with a rename by somebody else.
    if node is not None and (node.ref == row.ref or node.id in context.claims.find_renamed(row.ref)):
        return False
    if row.record.entry.update_only or not row.has_valid_identity:
        return False
    is_named_by_id = NODE_ID in row.ref.identity and NODE_ID not in context.mapping.kinds[row.kind].identifiers
    return not is_named_by_id


class _KindSearch:
    """Compares the new keys of one kind with each other, and with the keys that stay."""

    def __init__(
        self,
        context: PlanningContext,
        matches: Matches,
        kind: str,
        rows: Sequence[Row],
        mentions: Mapping[ObjectRef, int],
    ) -> None:
        self._context = context
        self._matches = matches
        self._kind = kind
        self._mentions = mentions
        self._format = RowKeys(context, kind)
        # Thousands of switches can have the same two port names, and one comparison reads the parents of both.
        self._share_parent: dict[tuple[Key, Key], bool] = {}
        self._new_keys: dict[Row, Key] = {}
        for row in rows:
            key, node = self._format.read_row(matches, row), matches.get_node(row)
            if node is None or key != self._format.read_node(node):  # A port keeps its key if its switch is renamed.
                self._new_keys[row] = key

    def iter_invisible_renames(self) -> Iterator[Row]:
        """Yield the rows that only add unusual characters to the keys of their own nodes, as pasting does."""
        for row, key in self._new_keys.items():
            node = self._matches.get_node(row)
            if node is not None and normalise_key(key) == self._format.read_node(node):
                yield row

    def find_pairs(self) -> list[_Pair]:
        """Return the first doubtful look-alike of each row that has one."""
        pairs = []
        for row, key in self._new_keys.items():
            # An object with exactly this key only passes it on, and its neighbours have been accepted before.
            if self._context.destination.find(row.ref):
                continue
            for other in self._iter_look_alikes(row, key):
                pair = _Pair(row, key, other)
                if other.key != key and self._is_doubtful(pair):
                    pairs.append(pair)
                    break
        return pairs

    def _iter_look_alikes(self, row: Row, key: Key) -> Iterator[_Holder]:
        yield from self._spellings.find(key)
        if row.ref in self._mentions:
            for other in self._typos.find(key):
                # A parent need not be in the key. The racks Leeds/R1 and Leesd/R1 only repeat the names of their sites.
                if not self._has_other_peers(row, other):
                    yield other

    @cached_property
    def _spellings(self) -> LookAlikeIndex[_Holder]:
        return self._build_index(with_typos=False)

    @cached_property
    def _typos(self) -> LookAlikeIndex[_Holder]:
        return self._build_index(with_typos=True)

    def _build_index(self, *, with_typos: bool) -> LookAlikeIndex[_Holder]:
        index = LookAlikeIndex[_Holder](self._format.rules, with_typos=with_typos)
        for node in self._context.destination.get_nodes(self._kind):
            row = self._matches.get_row(node.id)
            if row not in self._new_keys and self._context.is_in_scope(node):
                key = self._format.read_node(node)
                identity = node.identity or {NODE_ID: node.id}
                index.add(key, _Holder(key, identity, row, node, is_new_key=False))
        for row, key in self._new_keys.items():
            index.add(key, _Holder(key, row.ref.identity, row, self._matches.get_node(row), is_new_key=True))
        return index

    def _has_other_peers(self, row: Row, other: _Holder) -> bool:
        """Return whether both objects have peers in some relationship, but none in common."""
        for name, peers in row.peers.items():
            other_ids = []
            if other.row is not None and name in other.row.peers:
                other_ids = self._matches.get_ids(other.row.peers[name])
            elif other.node is not None:
                other_ids = [pointer.id for pointer in other.node.get_pointers(name)]
            if peers and other_ids and set(other_ids).isdisjoint(self._matches.get_ids(peers)):
                return True
        return False

    def _is_doubtful(self, pair: _Pair) -> bool:
        if not self._context.is_sync:
            return pair.other.row is None
        if pair.looks_identical:
            # Of two new keys, the one without unusual characters is taken to be right.
            is_plain = pair.key == normalise_key(pair.key)
            return not (is_plain and pair.other.is_new_key)
        is_accepted = self._is_usual_spelling(pair) or self._has_precedent(pair)
        if is_accepted and pair.row.ref not in self._asked_about:
            return False
        is_typed = pair.row.record.sheet_row is not None or pair.row.ref in self._mentions
        return is_typed or not self._is_known_to_source(pair.other)

    @cached_property
    def _asked_about(self) -> set[ObjectRef]:
        """The objects whose name already waits for an answer. Other names must not answer in a person's place."""
        refs = set()
        for held in self._context.ledger.decisions.waiting:
            if "similar_key" in held.change.causes:
                refs.add(ObjectRef.build(held.operation.kind, held.operation.identity))
        return refs

    def _is_usual_spelling(self, pair: _Pair) -> bool:
        if pair.other.row is None or not pair.other.is_new_key:
            return False
        return self._count_uses(pair.row) > self._count_uses(pair.other.row)

    def _count_uses(self, row: Row) -> float:
        """Return how many rows mention an object. A row of its own outweighs any number of them."""
        return self._mentions.get(row.ref, math.inf)

    def _has_precedent(self, pair: _Pair) -> bool:
        """Return whether the source lists both objects, and Infrahub has their two names together elsewhere."""
        if pair.other.row is None:
            return False
        name, _ = _split_key(pair.key)
        other_name, _ = _split_key(pair.other.key)
        names = name, other_name
        if names not in self._share_parent:
            self._share_parent[names] = not self._parents_by_name[name].isdisjoint(self._parents_by_name[other_name])
        return self._share_parent[names]

    @cached_property
    def _parents_by_name(self) -> defaultdict[Key, set[Key]]:
        """The parents under which Infrahub already has each name."""
        parents = defaultdict(set)
        for node in self._context.destination.get_nodes(self._kind):
            name, parent = _split_key(self._format.read_node(node))
            parents[name].add(parent)
        return parents

    def _is_known_to_source(self, holder: _Holder) -> bool:
        """Return whether the source has a record for an object, or was the last to have one."""
        if holder.row is not None and not holder.row.record.entry.update_only:
            return True
        claims = self._context.claims
        if holder.node is None or claims.list_other_claimants(holder.node.id):
            return False
        return claims.get_last_claimant(holder.node.id) == self._context.source


def _split_key(key: Key) -> tuple[Key, Key]:
    """Return the names in a key, and its other parts."""
    names = tuple(part for part in key if isinstance(part, str))
    others = tuple(part for part in key if not isinstance(part, str))
    return names, others


def _explain_invisible_renames(rows: Sequence[Row]) -> str:
    names = [format_object(row.kind, row.ref.identity) for row in rows[:MAX_EXAMPLES]]
    return (
        f"a rename to {join_examples(names, len(rows))} changes only {_INVISIBLE}. "
        "Confirming renames, and rejecting keeps the old name. If this is a pasting error, correct the source"
    )


def _explain(context: PlanningContext, pairs: Sequence[_Pair]) -> str:
    examples = [_describe_pair(context, pair) for pair in pairs[:MAX_EXAMPLES]]
    reason = f"{join_examples(examples, len(pairs), '; ')}. {_ANSWERS}"
    if context.is_sync and any(_list_other_sources(context, pair.other) for pair in pairs):
        return reason + _MATCH_ADVICE
    return reason


def _describe_pair(context: PlanningContext, pair: _Pair) -> str:
    row, other = pair.row, pair.other
    secrets = SecretFields(context.schema)
    if other.is_new_key:
        origin = "is new too"
    elif sources := _list_other_sources(context, other):
        origin = f"comes from {format_sources(*sources)}"
    else:
        origin = "is already in Infrahub"

    new_name = format_object(row.kind, row.ref.identity, secrets=secrets)
    other_name = format_object(row.kind, other.identity, secrets=secrets)
    text = f"the new {new_name} looks like {other_name}, which {origin}"
    if pair.looks_identical:
        return f"{text} (they differ only in {_INVISIBLE})"
    return text


def _list_other_sources(context: PlanningContext, holder: _Holder) -> list[str]:
    return [] if holder.node is None else context.claims.list_other_claimants(holder.node.id)
