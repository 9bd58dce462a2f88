"""At the end of a month, ``replay --state`` and a copy built from the feed agree with the sandbox.

That holds for every field that the product has sent, and that nobody else has changed since. The product also changes
such a field when it writes the other end of its link, or deletes a peer. The record comes from the sandbox alone.

The ledger need not know a name that somebody gave by hand. It may still have the last one that the product sent.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping
from typing import Any, NamedTuple

from ledger.app.context import Context
from ledger.app.reports import history
from ledger.plan.describe import format_name
from ledger.plan.records import list_references
from scripts.servers.sandbox.model.records import Node
from tests.simulations.month.model import ALL_ATTRIBUTES, PARENT_FIELDS
from tests.support.ledgers.feed_copy import build_copy

Fields = dict[tuple[str, str], Any]
"""Values by node id and field. A link is the set of its peers' ids."""


class _Effect(NamedTuple):
    key: tuple[str, str]
    old: Any
    new: Any
    was_sent: bool


def read_fields(nodes: Mapping[str, Node]) -> Fields:
    fields: Fields = {}
    for node in nodes.values():
        for name in ALL_ATTRIBUTES:
            fields[node.id, name] = node.read(name)
        for name, end in node.kind.ends.items():
            fields[node.id, name] = frozenset(node.peer_ids(end.slot))
    return fields


class LastWrites:
    """What the product's mutations have left in the fields that it has sent."""

    def __init__(self) -> None:
        self._effects: dict[str, list[_Effect]] = defaultdict(list)
        self._deleted_ids: dict[str, set[str]] = defaultdict(set)

    def add(self, branch: str, before: Fields, after: Fields, sent: Collection[tuple[str, str]]) -> None:
        for key in before.keys() | after.keys():
            if key not in after:
                self._deleted_ids[branch].add(key[0])
                self._effects[branch].append(_Effect(key, old=object(), new=None, was_sent=False))
            elif key in sent or before.get(key) != after[key]:
                self._effects[branch].append(_Effect(key, before.get(key), after[key], key in sent))

    def merge(self, branch: str) -> None:
        self._effects["main"] += self._effects.pop(branch, [])
        self._deleted_ids["main"] |= self._deleted_ids.pop(branch, set())

    def _select_intact(self, nodes: Mapping[str, Node]) -> Fields:
        written: Fields = {}
        for key, old, new, was_sent in self._effects["main"]:
            if was_sent or (key in written and written[key] == old):
                written[key] = new
            else:
                written.pop(key, None)
        return {key: value for key, value in read_fields(nodes).items() if key in written and written[key] == value}

    def _list_sent_names(self) -> dict[str, str]:
        """Return the last name that the product has sent for each node id."""
        names = {}
        for (node_id, field), _, new, was_sent in self._effects["main"]:
            if field == "name" and was_sent:
                names[node_id] = new
        return names

    async def require_same_copies(self, context: Context, nodes: Mapping[str, Node]) -> None:
        states = {item.state.node.key: item.to_dict() async for item in history.state(context, branch="main")}
        ledger = await context.get_ledger()
        [binding] = [row for row in await ledger.bindings.list_all() if row.branch == "main"]
        copy = await build_copy(ledger, binding)

        expected, sent_names = self._select_intact(nodes), self._list_sent_names()
        assert any(isinstance(value, frozenset) and value for value in expected.values())
        for (node_id, field), value in expected.items():
            state, copied = states[node_id], copy.nodes[node_id]
            subject = f"{field} of {_get_name(nodes, node_id)} ({node_id})"
            assert format_name(state["identity"]) in _list_names(nodes, node_id, sent_names), subject
            if not isinstance(value, frozenset):
                assert (state["fields"][field], copied.values[field]) == (value, value), subject
                continue
            references = list_references(state["fields"][field])
            peers = [peer_id or peer for peer_id, peer in zip(state["peer_ids"][field], references, strict=True)]
            assert (_find_ids(nodes, peers), _find_ids(nodes, copied.list_peers(field))) == (value, value), subject
            assert len(peers) == len(value), subject
            for peer, reference in zip(peers, references, strict=True):
                [peer_id] = _find_ids(nodes, [peer])
                assert format_name(reference["identity"]) in _list_names(nodes, peer_id, sent_names), subject

        gone = self._deleted_ids["main"] - nodes.keys()
        assert (gone & states.keys(), gone & copy.nodes.keys()) == (set(), set())


def _get_name(nodes: Mapping[str, Node], node_id: str) -> str:
    node = nodes[node_id]
    name = format_name({"name": node.read("name")})
    if node.kind.name not in PARENT_FIELDS:
        return name
    [parent_id] = node.peer_ids(node.kind.ends[PARENT_FIELDS[node.kind.name]].slot)
    return f"{_get_name(nodes, parent_id)} / {name}"


def _list_names(nodes: Mapping[str, Node], node_id: str, sent_names: Mapping[str, str]) -> set[str]:
    """Return the names that the ledger may have for a node. There is only one, unless a part was given by hand."""
    node = nodes[node_id]
    present = node.read("name")
    names = {format_name({"name": name}) for name in (present, sent_names.get(node_id, present))}
    if node.kind.name not in PARENT_FIELDS:
        return names
    [parent_id] = node.peer_ids(node.kind.ends[PARENT_FIELDS[node.kind.name]].slot)
    return {f"{parent} / {name}" for parent in _list_names(nodes, parent_id, sent_names) for name in names}


def _find_ids(nodes: Mapping[str, Node], peers: Iterable[Any]) -> frozenset[str]:
    """Look up the peers that have no id, because no source maps them, as with tags."""
    by_name = {(node.kind.name, _get_name(nodes, node.id)): node.id for node in nodes.values()}
    ids = set()
    for peer in peers:
        ids.add(peer if isinstance(peer, str) else by_name[peer["peer_kind"], format_name(peer["identity"])])
    return frozenset(ids)
