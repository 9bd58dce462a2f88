"""Drift: what ``on_drift`` and ``create_only`` make of the differences that a sync would write (ADR 0037).

A field was *edited* if the destination does not have the value that its owner claims. A field without an owner counts
as claimed to be null, but only on an object that this source has mapped before: adopting an object finds no edits. A
row that returns, as after a wrong export, adopts nothing: its object is compared with the claim that it left with.

A link is judged on each of its single ends, whichever end the source maps, because that is where it is claimed. A link
without a single end, like a tag, is judged by itself.

An edit changes no claim. The source goes on claiming its own value, so every pass comes to the same verdict.

:class:`DriftJudge` is asked at three moments:

1. Before the diff, ``ownership`` asks which keys stay, because a kept key changes the names of objects.
2. After the diff, :func:`keep_edits` takes out the other differences that stay.
3. Once the writes are final, :func:`report_undone_edits` notes or holds those that still undo an edit.

:func:`block_default_only_rows` is about branches, not edits. It shares the search for the former node of a row.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from enum import Enum, IntEnum, auto
from functools import cached_property
from itertools import product
from typing import Any

from ledger.infrahub.nodes import PeerPointer
from ledger.plan.canonical import same_bytes
from ledger.plan.claims import Claim
from ledger.plan.manifest import Hold
from producers.config.model import DriftPolicy
from producers.errors import PlanningError
from producers.planner.extract.mapping import FieldMapping
from producers.planner.extract.records import Node, ObjectRef
from producers.planner.model import Context, DesiredObject, Draft, End, Matches, Need, ObjectId, Row
from producers.planner.problems import Problems

_RowKey = tuple[str, str, str | None]
"""The kind, the endpoint and the id of a row."""

_HOLD = Hold(cause="manual_edit", reason="it undoes manual edits that on_drift protects")

_UNKNOWN = object()
"""Stands for the expected value of a field if the claims do not tell it. No edit can be found in such a field."""


class _Edit(Enum):
    """What a write does to a manual edit."""

    NONE = auto()
    REPAIR = auto()  # It restores the value from before the edit.
    REPLACE = auto()  # It sets a value that the source has changed since.


class _Verdict(IntEnum):
    """What becomes of a difference. If several verdicts apply, the greatest counts."""

    WRITE = auto()  # It has nothing to do with an edit.
    UNDO = auto()  # It is written, and the review says that this undoes an edit.
    HOLD = auto()  # Likewise, but only after a decision.
    # It is taken out of the write. The exception is an identifier that ``resolve_ownership`` could not keep: a write
    # must carry its identifiers, so ``keep_edits`` leaves it in, and ``report_undone_edits`` holds the write.
    KEEP = auto()


def _decide(edit: _Edit, policy: DriftPolicy) -> _Verdict:
    if edit is _Edit.NONE:
        return _Verdict.WRITE
    if policy == "overwrite":
        return _Verdict.UNDO
    return _Verdict.KEEP if policy == "keep" and edit is _Edit.REPAIR else _Verdict.HOLD


# Differences that are left alone


def block_default_only_rows(context: Context, matches: Matches, problems: Problems) -> None:
    """Leave out the rows whose objects only the default branch has.

    Infrahub refuses to create such an object on a branch if it has a key. Otherwise the merge would duplicate it.
    """
    if not context.sync.default_only:
        return
    missing = _index_by_name_and_row(context, context.sync.default_only)
    for node_id in context.sync.default_only:
        missing.update(dict.fromkeys(_list_recorded_names(context, node_id), node_id))
    for row in matches.rows:
        if matches.get_node(row) is None and _find_former_node(missing, row) is not None:
            error = PlanningError(
                f"{row.label} exists on the default branch, but not on this branch.",
                next_action="rebase the branch in Infrahub or, if the object was deleted on it, sync to a new branch",
            )
            problems.block(row.record, error, "missing from the branch")


def _list_recorded_names(context: Context, node_id: str) -> list[ObjectRef]:
    """Return the names that this source would give a node, going by what any source has claimed for it."""
    state = context.claims.get(node_id)
    if state is None:
        return []
    identifiers = context.mapping.kinds[state.kind].identifiers
    names = []
    for claim in (*state.claims.values(), *state.dropped_rows.values()):
        values = {**claim.values, **(claim.identity or {})}  # Another source may have other identifiers.
        if all(name in values for name in identifiers):
            names.append(ObjectRef.build(state.kind, {name: values[name] for name in identifiers}))
    return names


def keep_edits(context: Context, matches: Matches, drafts: Sequence[Draft]) -> dict[ObjectId, DesiredObject]:
    """Return the objects of which something is left alone, without those differences."""
    if not context.is_sync:
        return {}
    judge = DriftJudge(context, matches)
    reduced = {}
    for draft in drafts:
        item = draft.desired
        for name in _list_fields_to_judge(context, draft):
            # A write must carry its identifiers. ``resolve_ownership`` has already kept those that can be kept.
            if name in context.mapping.kinds[item.row.kind].identifiers:
                continue
            if name in item.peers and item.kind.relationships[name].cardinality == "many":
                item = _keep_peers(matches, item, name, judge.find_kept_peers(item, name))
            elif judge.judge_field(item, name) is _Verdict.KEEP:
                item = note_kept(item.without(name), name)
        if item is not draft.desired:
            reduced[item.id] = item
    return reduced


def note_kept(item: DesiredObject, name: str) -> DesiredObject:
    """Return an object with the reason why a field differs from its row."""
    is_create_only = item.record.entry.get_field(name).create_only
    reason = f"{name} is create_only" if is_create_only else f"{name} keeps what was set in Infrahub"
    return replace(item, kept=(*item.kept, reason))


def _keep_peers(matches: Matches, item: DesiredObject, name: str, kept: set[PeerPointer]) -> DesiredObject:
    """Return an object whose list neither gains nor loses any of the ``kept`` peers."""
    if not kept:
        return item
    peers = [ref for ref in item.peers[name] if matches.get_pointer(ref) not in kept]
    linked = item.node.get_pointers(name) if item.node else ()
    peers += [matches.name_peer(pointer) for pointer in linked if pointer in kept]
    return note_kept(item.with_field(name, tuple(peers)), name)


def _list_fields_to_judge(context: Context, draft: Draft) -> Sequence[str]:
    if draft.node is not None:
        return draft.changed
    # A new object has no edits of its own, but it can take an existing peer that was moved by hand.
    nodes = context.destination.nodes
    return [name for name, peers in draft.links.items() if any(peer.id in nodes for peer in peers)]


# Differences that are written


def report_undone_edits(context: Context, matches: Matches, drafts: Sequence[Draft], problems: Problems) -> list[Need]:
    """Note or hold the final writes of a sync that undo an edit, and return the needs that follow from that."""
    judge = DriftJudge(context, matches)
    deleted_ids = context.claims.own.difference(context.destination.nodes, context.sync.default_only) if drafts else ()
    deleted_nodes = _index_by_name_and_row(context, deleted_ids)
    needs = []
    for draft in drafts:
        verdicts = {name: judge.judge_field(draft.desired, name) for name in _list_fields_to_judge(context, draft)}
        deleted_id = _find_former_node(deleted_nodes, draft.row)
        if draft.node is None and deleted_id is not None:
            # Even with ``keep``, a person decides, because staying deleted also stops the rows that need the object.
            verdicts["the deletion"] = _decide(_Edit.REPLACE, context.sync.on_drift)
            # Only the claim on the old node shows the deletion, so it must not be released before the create.
            needs.append(Need(deleted_id, draft.operation_id))
        for subject, verdict in verdicts.items():  # The subject is the name of a field, or "the deletion".
            if verdict is not _Verdict.WRITE:
                problems.undo_edit(draft.record, subject)
            if verdict in (_Verdict.HOLD, _Verdict.KEEP):
                problems.hold(draft.record, _HOLD)
    return needs


def _index_by_name_and_row(context: Context, node_ids: Iterable[str]) -> dict[ObjectRef | _RowKey, str]:
    """Return the ids of some nodes that the destination lacks, by the names and rows that this source has claimed.

    A row that is renamed, or whose parent is, still stands for the same object.
    """
    claims = context.claims
    index: dict[ObjectRef | _RowKey, str] = {}
    for node_id in node_ids:
        state, claim = claims.get(node_id), claims.get_own_claim(node_id)
        if state is not None and claim is not None and claim.identity is not None:
            index[ObjectRef.build(state.kind, claim.identity)] = node_id
            for endpoint, row_id in claim.rows.items():
                index[state.kind, endpoint, row_id] = node_id
    return index


def _find_former_node(index: Mapping[ObjectRef | _RowKey, str], row: Row) -> str | None:
    return index.get((row.kind, row.record.entry.endpoint, row.record.row_id)) or index.get(row.source_ref)


class DriftJudge:
    """Gives the verdict on a difference. It changes nothing, so it can be asked at any time."""

    def __init__(self, context: Context, matches: Matches) -> None:
        self._context = context
        self._claims = context.claims
        self._nodes = context.destination.nodes
        self._matches = matches

    def judge_field(self, item: DesiredObject, name: str) -> _Verdict:
        """Return the verdict on the write of a whole field."""
        if item.node is not None and name in item.values:
            return self._judge_value(item.row, item.node, name, item.values[name])
        verdicts = self._judge_peers(item.row, item.node, name, item.peers[name])
        return max(verdicts.values(), default=_Verdict.WRITE)

    def find_kept_peers(self, item: DesiredObject, name: str) -> set[PeerPointer]:
        """Return the peers that a list is not to gain or lose."""
        verdicts = self._judge_peers(item.row, item.node, name, item.peers[name])
        return {peer for peer, verdict in verdicts.items() if verdict is _Verdict.KEEP}

    def keeps_key(self, row: Row, node: Node, name: str) -> bool:
        """Return whether a node keeps an attribute or a single peer that is part of its key."""
        if not self._context.is_sync:
            return False
        if name in row.record.values:
            return self._judge_value(row, node, name, row.record.values[name]) is _Verdict.KEEP
        return _Verdict.KEEP in self._judge_peers(row, node, name, row.peers[name]).values()

    # Verdicts

    def _judge_value(self, row: Row, node: Node, name: str, wanted: Any) -> _Verdict:
        if same_bytes(node.values.get(name), wanted):
            return _Verdict.WRITE
        field = row.record.entry.get_field(name)
        if field.create_only:
            return _Verdict.KEEP
        return _decide(self._find_value_edit(node, name, wanted), field.on_drift or self._context.sync.on_drift)

    def _judge_peers(
        self, row: Row, node: Node | None, name: str, wanted: Iterable[ObjectRef]
    ) -> dict[PeerPointer, _Verdict]:
        """Return the verdict on each peer that a relationship would gain or lose."""
        before = set(node.get_pointers(name)) if node else set()
        after = set(map(self._matches.get_pointer, wanted))
        return {peer: self._judge_link(row, node, name, peer, is_added=peer in after) for peer in before ^ after}

    def _judge_link(
        self, row: Row, written_node: Node | None, name: str, peer: PeerPointer, *, is_added: bool
    ) -> _Verdict:
        """Return the verdict on one link. ``written_node`` is the node of the row, or None for a create."""
        field = row.record.entry.get_field(name)
        if written_node is not None and field.create_only:
            return _Verdict.KEEP
        reverse = self._context.mapping.get_reverse(row.kind, name, peer.kind)
        peer_field = self._find_mapped_field(peer, reverse.name) if reverse else None

        edits = []  # One for each single end that exists already.
        if written_node is not None and name in written_node.one:
            edits.append(self._find_link_edit((written_node.id, name), written_node))
        if reverse is not None and reverse.cardinality == "one" and peer.id in self._nodes:
            if peer_field is not None and peer_field.create_only:
                return _Verdict.KEEP
            edits.append(self._find_link_edit((peer.id, reverse.name), written_node))
        if not edits:
            edits.append(self._find_list_edit(written_node, name, peer, is_added=is_added))

        # If both ends are mapped, they must come to the same verdict, so each also applies the policy of the other.
        policies = [mapped.on_drift for mapped in (field, peer_field) if mapped is not None and mapped.on_drift]
        policies = policies or [self._context.sync.on_drift]
        return max(_decide(edit, policy) for edit, policy in product(edits, policies))

    def _find_mapped_field(self, peer: PeerPointer, name: str) -> FieldMapping | None:
        row = self._matches.get_row(peer.id)
        fields = row.record.entry.fields if row else ()
        return next((field for field in fields if field.name == name), None)

    # Edits

    def _find_value_edit(self, node: Node, name: str, wanted: Any) -> _Edit:
        expected = self._find_expected_value((node.id, name), written_node=node)
        if expected is _UNKNOWN:
            return _Edit.NONE
        is_default = expected is None and name in node.inherited  # That includes the value of a profile.
        if is_default or same_bytes(node.values.get(name), expected):
            return _Edit.NONE
        return _Edit.REPAIR if same_bytes(wanted, expected) else _Edit.REPLACE

    def _find_link_edit(self, end: End, written_node: Node | None) -> _Edit:
        """Compare a single end with its claim. The end belongs to the written object, or to its peer."""
        expected_id = self._find_expected_value(end, written_node)
        if expected_id is _UNKNOWN:
            return _Edit.NONE
        current_id = self._find_current_peer(end)
        if current_id == expected_id:  # Both are None if the end is empty, as expected.
            return _Edit.NONE
        is_lost_with_peer = current_id is None and expected_id not in self._nodes
        if is_lost_with_peer:  # The deletion of the peer is the edit, not the empty end.
            return _Edit.NONE
        return _Edit.REPAIR if self._wanted_peers.get(end) == expected_id else _Edit.REPLACE

    def _find_list_edit(self, node: Node | None, name: str, peer: PeerPointer, *, is_added: bool) -> _Edit:
        """Judge a link without a single end, such as a tag, that the write adds or removes.

        If it adds a link that is claimed already, a person has removed it. If it removes one that nobody has claimed,
        a person has added it, unless the source only now adopts the object.
        """
        if node is None:
            return _Edit.NONE
        is_claimed_by_others = peer.id in self._claims.get_other_peers(node.id, name)
        is_claimed = is_claimed_by_others or self._claims.has_own_link(node, name, peer)
        dropped = self._get_dropped_claim((node.id, name))
        if dropped is not None and peer.id in dropped.peers.get(name, ()):
            is_claimed = True
        is_adopted_earlier = dropped is not None or self._was_mapped(node)
        is_removed_by_hand = is_added and is_claimed
        is_added_by_hand = not is_added and not is_claimed and is_adopted_earlier
        return _Edit.REPAIR if is_removed_by_hand or is_added_by_hand else _Edit.NONE

    def _find_expected_value(self, end: End, written_node: Node | None) -> Any:
        """Return the value or peer id that a field would have if nobody had edited it: None for null, or ``_UNKNOWN``.

        The write of ``written_node`` changes the field. For a link, ``end`` may be on its peer. A create has no node.
        """
        node_id, name = end
        state = self._claims.get(node_id)
        if state is not None and name in state.owners:
            # A field that has just passed to its owner still has the value of the former one.
            is_unwritten = name in state.claims[state.owners[name]].unwritten
            return _UNKNOWN if is_unwritten else state.get_value(name)
        dropped = self._get_dropped_claim(end)
        if dropped is not None:
            return dropped.get(name)
        # No claim means null only if the row that sets the field has had its turn. If sites list their devices, that
        # is the site's row: a device that a person adds to a mapped site is an edit, even if no source maps devices.
        return None if written_node is not None and self._was_mapped(written_node) else _UNKNOWN

    def _get_dropped_claim(self, end: End) -> Claim | None:
        """Return the claim with which a node's row has left. With None, only current claims judge the field."""
        node_id, name = end
        claim = self._claims.get_dropped_claim(node_id)
        if claim is None or name in claim.unwritten:
            return None
        kind, mapping = self._nodes[node_id].kind, self._context.mapping
        mapped = mapping.kinds.get(kind)
        if mapped is None or name not in mapped.fields:  # The claim's silence about the field then means nothing.
            return None
        if any(self._maps_reverse(kind, name, peer_kind) for peer_kind in mapped.peer_kinds.get(name, ())):
            return None  # The rows of its peers have gone on setting the link, so the claim may be out of date.
        return claim

    def _maps_reverse(self, kind: str, name: str, peer_kind: str) -> bool:
        """Return whether the source also maps the other end of a relationship, on a kind of peer."""
        mapping = self._context.mapping
        reverse = mapping.get_reverse(kind, name, peer_kind)
        return reverse is not None and peer_kind in mapping.kinds and reverse.name in mapping.kinds[peer_kind].fields

    def _was_mapped(self, node: Node) -> bool:
        """Return whether an earlier plan of this source has mapped a node."""
        claim = self._claims.get_own_claim(node.id)
        return claim is not None and claim.identity is not None

    # The peers of single ends. The indexes are built only if a plan needs them.

    def _find_current_peer(self, end: End) -> ObjectId | None:
        node_id, name = end
        node = self._nodes[node_id]
        if name not in node.one:  # Only the other end of the link was read.
            return self._current_peers.get(end)
        return next((pointer.id for pointer in node.get_pointers(name)), None)

    @cached_property
    def _current_peers(self) -> dict[End, ObjectId]:
        """The peer of each single end at the destination, whichever end of the link was read."""
        peers: dict[End, ObjectId] = {}
        for node in self._nodes.values():
            for name, pointer in node.iter_links():
                peers |= self._context.find_single_ends(node.kind, (node.id, name), pointer)
        return peers

    @cached_property
    def _wanted_peers(self) -> dict[End, ObjectId]:
        """The peer of each single end in the source, whichever end of the link is mapped."""
        peers: dict[End, ObjectId] = {}
        for row in self._matches.rows:
            object_id = self._matches.get_id(row.ref)
            for name, refs in row.peers.items():
                for ref in refs:
                    peers |= self._context.find_single_ends(row.kind, (object_id, name), self._matches.get_pointer(ref))
        return peers
