"""Guess cheaply what a plan would do if nothing checked it.

The guess only decides which plans are worth the time of the real writer. No verdict depends on it.
"""

from contextlib import suppress
from typing import Any

from ledger.core.schema import TEMPLATE_FIELD
from tests.simulations.forgeries.network import KEY_FIELDS, KINDS, LINKS, PORT, SCHEMA, Node, Nodes, is_named_like_an_id
from tests.simulations.forgeries.plans import PLACEHOLDER, Entry, Forgery, Identity, Write, list_peers


class _Refused(Exception):
    """The write would fail, which ends the run."""


def _build_blank(kind: str) -> Node:
    defaults = {name: attribute.default for name, attribute in SCHEMA.kinds[kind].attributes.items()}
    return {"kind": kind, "is_component": False, **defaults, **dict.fromkeys(LINKS[kind], frozenset())}


_BLANK_NODES = {kind: _build_blank(kind) for kind in KINDS}


def rehearse(plan: Forgery, before: Nodes) -> Nodes:
    """Return the nodes after the plan's writes, or after those before the first that fails."""
    rehearsal = _Rehearsal(before)
    with suppress(_Refused):
        for entry, write in plan.list_writes():
            rehearsal.send(entry, write, is_partial=plan.has_partial_updates)
    return rehearsal.nodes


class _Rehearsal:
    """The writer and the server together, without any check."""

    def __init__(self, before: Nodes) -> None:
        self.nodes = dict(before)  # A changed node is replaced, so the others need no copy.
        self._targets: dict[Entry, str] = {}
        self._written: list[tuple[str, Identity, str]] = []  # The writer remembers these, and does not look them up.

    def send(self, entry: Entry, write: Write, *, is_partial: bool) -> None:
        node_id = entry.node_id or self._targets.get(entry)
        if node_id is not None and self.nodes.get(node_id, {}).get("kind") != entry.kind:
            raise _Refused
        if entry.action == "delete":
            self._delete(str(node_id))
            return

        values = write.values
        if entry.action == "update" and is_partial:
            unsent = write.identity.keys() - entry.observed.keys()
            values = {name: value for name, value in values.items() if name not in unsent}
        values = self._resolve(entry.kind, values)
        node_id = node_id or self._find(entry.kind, values)
        if node_id is None:
            node_id = self._create(entry.kind, values)
        else:
            self._update(node_id, self.nodes[node_id], values)
        self._targets[entry] = node_id
        self._written.append((entry.kind, write.identity, node_id))

    # Finding nodes

    def _resolve(self, kind: str, values: dict[str, Any]) -> dict[str, Any]:
        resolved = dict(values)
        for name, link in LINKS[kind].items():
            if name not in values:
                continue
            resolved[name] = frozenset(self._find_peer(**peer) for peer in list_peers(values[name]))
            if any(self.nodes[peer]["kind"] not in SCHEMA.concrete_kinds(link.peer) for peer in resolved[name]):
                raise _Refused
        return resolved

    def _find_peer(self, peer_kind: str, identity: Identity) -> str:
        if peer_kind not in KINDS:
            raise _Refused
        remembered = [node_id for kind, key, node_id in self._written if kind == peer_kind and key == identity]
        if remembered:
            node_id = remembered[-1]
        elif identity == PLACEHOLDER:
            node_id = self._find_namesake_of_id(peer_kind)
        elif "id" in identity:
            node_id = self._find_by_name(peer_kind, identity["id"]) or identity["id"]
        else:
            node_id = self._find(peer_kind, self._resolve(peer_kind, identity))
        if node_id not in self.nodes:
            raise _Refused
        return node_id

    def _find_namesake_of_id(self, kind: str) -> str | None:
        namesakes = [
            node_id for node_id, node in self.nodes.items() if node["kind"] == kind and is_named_like_an_id(node)
        ]
        return next(iter(namesakes), None)

    def _find_by_name(self, kind: str, name: str) -> str | None:
        named = [node_id for node_id, node in self.nodes.items() if node["kind"] == kind and node.get("name") == name]
        return named[0] if len(named) == 1 else None

    def _find(self, kind: str, values: dict[str, Any]) -> str | None:
        """Return the node whose key is among the values."""
        fields = KEY_FIELDS[kind]
        if not fields:
            return None
        key = [values.get(name) for name in fields]
        for node_id, node in self.nodes.items():
            if node["kind"] == kind and [node[name] for name in fields] == key:
                return node_id
        return None

    # Changing nodes

    def _create(self, kind: str, values: dict[str, Any]) -> str:
        node_id = f"new-{len(self._written)}-{len(self.nodes)}"
        templates = [self.nodes[template_id] for template_id in values.get(TEMPLATE_FIELD, ())]
        for template in templates:
            if "members" in template:
                values = {"members": template["members"], **values}
        self._update(node_id, _BLANK_NODES[kind], values)

        for template in templates if "interfaces" not in values else ():
            for component in map(self.nodes.__getitem__, template.get("interfaces", ())):
                copied = {"name": component["name"], "lag": component["lag"], "device": frozenset([node_id])}
                self._create(PORT, copied | {"is_component": True})
        return node_id

    def _update(self, node_id: str, old: Node, values: dict[str, Any]) -> None:
        kind = old["kind"]
        new = old | {name: _BLANK_NODES[kind][name] if value is None else value for name, value in values.items()}
        if self._find(kind, new) not in (None, node_id):
            raise _Refused
        links = {name: link for name, link in LINKS[kind].items() if name in values and link.reverse}
        for name, link in links.items():
            drops_child = name == "interfaces" and old[name] - new[name]
            takes_peer = not link.is_single and any(self.nodes[peer][link.reverse] for peer in new[name] - old[name])
            if drops_child or takes_peer:
                raise _Refused

        self.nodes[node_id] = new
        for name, link in links.items():
            for peer_id in old[name] ^ new[name]:
                peer = self.nodes[peer_id]
                self.nodes[peer_id] = peer | {link.reverse: peer[link.reverse] ^ {node_id}}

    def _delete(self, node_id: str) -> None:
        for child_id in self.nodes[node_id].get("interfaces", ()):
            self._delete(child_id)
        del self.nodes[node_id]
        for other_id, other in self.nodes.items():
            unlinked = {name: other[name] - {node_id} for name in LINKS[other["kind"]] if node_id in other[name]}
            if unlinked:
                self.nodes[other_id] = other | unlinked
