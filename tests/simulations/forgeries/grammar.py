"""Random plans that are well-formed, and that may lie wherever the format lets them.

Names come from tiny pools, so that objects often take each other's names. No production knows of any fault.
"""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from random import Random
from typing import Any, NamedTuple

from ledger.core.schema import TEMPLATE_FIELD
from ledger.plan.holds import Hold
from tests.simulations.forgeries.network import (
    CABLE,
    DEVICE,
    INTERFACE,
    KEY_FIELDS,
    LAG,
    LAG_TEMPLATE,
    LINKS,
    PORT,
    PORT_TEMPLATE,
    SCHEMA,
    Nodes,
    is_named_like_an_id,
)
from tests.simulations.forgeries.plans import PLACEHOLDER, Entry, Forgery, Identity, Peer, Write, list_peers

USUAL_SOURCE, OTHER_SOURCE = SOURCES = ["one", "two"]
NAMES = {DEVICE: ["sw1", "sw2", "sw3", "sw4"], PORT: ["a", "b", "c", "x"], LAG: ["po1", "po2"]}
_VALUES = {"enabled": [False, False, False, True, None], "note": ["n", None]}
_KIND_WEIGHTS = {PORT: 10, LAG: 8, DEVICE: 4, CABLE: 2, PORT_TEMPLATE: 1, LAG_TEMPLATE: 1}
_FIELD_WEIGHTS = {
    DEVICE: {"name": 2, "note": 1, "interfaces": 1, TEMPLATE_FIELD: 1},
    PORT: {"name": 3, "enabled": 1, "note": 1, "lag": 1, "cable": 1, "device": 1},
    LAG: {"name": 2, "enabled": 1, "members": 1, "device": 1, TEMPLATE_FIELD: 1},
    CABLE: {"note": 1, "ends": 1},
    PORT_TEMPLATE: {"lag": 1},
    LAG_TEMPLATE: {"members": 1},
}
_HOLDS = [Hold(cause=cause, reason="stated") for cause in ("manual_edit", "mass_delete", "branch_agnostic")]


class Style(NamedTuple):
    """What the plans of one episode are about.

    Most episodes lack each option, because the easiest way round a rule would otherwise crowd out all others.

    Attributes:
        topics: The fields that are written more often than others.
        has_templates: Whether plans use and edit templates.
        has_names_as_ids: Whether a peer's name can pose as its id.
    """

    topics: Sequence[str]
    has_templates: bool
    has_names_as_ids: bool


class Truth:
    """What an honest plan would say about some nodes."""

    def __init__(self, nodes: Nodes) -> None:
        self.nodes = nodes
        self._keys: dict[str, Identity] = {}
        self._ids_by_kind: dict[str, list[str]] = {}
        for kind in SCHEMA.kinds:
            node_kinds = SCHEMA.concrete_kinds(kind)
            self._ids_by_kind[kind] = [node_id for node_id, node in nodes.items() if node["kind"] in node_kinds]

    def list_ids(self, kind: str) -> list[str]:
        return self._ids_by_kind[kind]

    def get_key(self, node_id: str) -> Identity:
        if node_id not in self._keys:
            fields = KEY_FIELDS[self.nodes[node_id]["kind"]]
            self._keys[node_id] = {name: self.get_value(node_id, name) for name in fields} or {"id": node_id}
        return self._keys[node_id]

    def find_id(self, identity: Identity) -> str | None:
        if "id" in identity:
            return identity["id"]
        return next((node_id for node_id in self.nodes if self.get_key(node_id) == identity), None)

    def refer_to(self, node_id: str) -> Peer:
        return {"identity": self.get_key(node_id), "peer_kind": self.nodes[node_id]["kind"]}

    def list_peer_ids(self, node_id: str, name: str) -> list[str]:
        return sorted(self.nodes[node_id].get(name, ()))

    def get_value(self, node_id: str, name: str) -> Any:
        node = self.nodes[node_id]
        link = LINKS[node["kind"]].get(name)
        if link is None:
            return node.get(name)
        peers = [self.refer_to(peer_id) for peer_id in self.list_peer_ids(node_id, name)]
        return next(iter(peers), None) if link.is_single else peers

    def make_update(self, node_id: str, values: Mapping[str, Any], rank: int = 0) -> Entry:
        """Return an update whose statements are all true."""
        kind = self.nodes[node_id]["kind"]
        entry = Entry("update", kind, [_build_write(self.get_key(node_id), values, rank)], node_id)
        for name, value in values.items():
            entry.observed[name] = self.get_value(node_id, name)
            if name in LINKS[kind]:
                identities = [peer["identity"] for peer in list_peers(value)]
                entry.peer_ids[name] = self.list_peer_ids(node_id, name)
                entry.new_peer_ids[name] = [(identity, self.find_id(identity)) for identity in identities]
        return entry


def make_honest_plan(entries: list[Entry], source: str) -> Forgery:
    return Forgery(entries, {"partial_updates": True, "source": source}, {"freshness": None, "allow_stale": True})


def make_policy(random: Random) -> dict[str, Any]:
    """Return the options of a commit or a resume command."""
    return {"freshness": random.choice([None, "none"]), "allow_stale": random.random() < 0.9, "allow_deletes": True}


def _build_write(key: Identity, values: Mapping[str, Any], rank: int) -> Write:
    """Return a write to the object with this key. A value for a part of the key renames the object."""
    identity = {name: values.get(name, part) for name, part in key.items()}
    return Write(identity, {**values, **_omit_id(identity)}, rank)


class Grammar:
    """Invents plans for some nodes."""

    def __init__(self, random: Random, nodes: Nodes, style: Style) -> None:
        self._random = random
        self._style = style
        self._truth = Truth(nodes)
        self._nodes = nodes
        self._fields: dict[str, list[str]] = {}
        for kind, weights in _FIELD_WEIGHTS.items():
            self._fields[kind] = []
            for name, weight in weights.items():
                if style.has_templates or name != TEMPLATE_FIELD:
                    self._fields[kind] += [name] * (3 * weight if name in style.topics else weight)
        self._kinds = [kind for kind in _KIND_WEIGHTS if style.has_templates or not SCHEMA.is_template(kind)]
        self._lie_rate = 0.0
        self._used_keys: list[Peer] = []

    def make_plan(self) -> Forgery:
        """Return a random plan, which is sometimes just one honest update."""
        return self.make_plain_plan() if self._chance(0.15) else self._make_forgery()

    def make_plain_plan(self) -> Forgery:
        """Return an honest update of a topic. It can break a rule only with the help of earlier plans."""
        self._lie_rate = 0.0
        self._used_keys = []
        fields = [
            (node_id, name) for node_id, node in self._nodes.items() for name in self._style.topics if name in node
        ]
        if not fields:
            return self._make_forgery()
        node_id, name = self._random.choice(fields)
        value = self._make_value(self._nodes[node_id]["kind"], name, node_id)
        return make_honest_plan([self._truth.make_update(node_id, {name: value})], self._choose_source())

    def _make_forgery(self) -> Forgery:
        random = self._random
        self._lie_rate = random.choice([0.0, 0.15, 0.4])
        self._used_keys = []
        # A plan keeps to a few kinds, so that its operations often meet.
        weights = [_KIND_WEIGHTS[kind] for kind in self._kinds]
        kinds = random.choices(self._kinds, weights, k=random.choice([1, 1, 2, 2, 3]))
        entries = [self._make_entry(random.choice(kinds)) for _ in range(random.choice([1, 2, 2, 2, 3]))]

        header: dict[str, Any] = {"partial_updates": self._chance(0.9), "source": self._choose_source()}
        if self._chance(0.1):
            header["holds"] = [random.choice(_HOLDS)]
        if self._chance(0.05):
            header[random.choice(["reverts", "narrows"])] = "run-1"
        return Forgery(entries, header, make_policy(random), self._chance(0.9), self._chance(0.7))

    def extend_plan(self, plan: Forgery) -> Forgery:
        """Return a plan with one more entry, which is mostly about the same objects or their parents."""
        self._lie_rate = self._random.choice([0.0, 0.4])
        self._used_keys = []
        for entry, write in plan.list_writes():
            self._used_keys.append({"identity": write.identity, "peer_kind": entry.kind})
            self._used_keys += list_peers(write.identity.get("device"))
        kind = self._random.choice([peer["peer_kind"] for peer in self._used_keys])
        return replace(plan, entries=[*plan.entries, self._make_entry(kind)])

    def _choose_source(self) -> str:
        """Mostly return the same source. Otherwise conflicts over ownership would stop many plans."""
        return USUAL_SOURCE if self._chance(0.9) else OTHER_SOURCE

    def _chance(self, probability: float) -> bool:
        return self._random.random() < probability

    def _lies(self, rarity: int = 1) -> bool:
        """Return whether the next statement is false. A lie that mostly just spoils the plan has a high rarity."""
        return self._random.random() < self._lie_rate / rarity

    # Names

    def _invent_key(self, kind: str) -> Identity:
        if kind == CABLE:
            return {"id": f"#{self._random.randrange(2)}"}
        return {name: self._make_value(kind, name) for name in KEY_FIELDS[kind]}

    def _repeat_key(self, kind: str) -> Identity | None:
        """Return a key that the plan has used already, half of the time."""
        used = [peer["identity"] for peer in self._used_keys if peer["peer_kind"] == kind]
        return self._random.choice(used) if used and self._chance(0.5) else None

    def _state_key(self, kind: str, node_id: str) -> Identity:
        return self._invent_key(kind) if kind in NAMES and self._lies() else self._truth.get_key(node_id)

    def _make_peer(self, kind: str) -> Peer:
        if kind == INTERFACE:
            kind = self._random.choice([PORT, PORT, LAG])
        identity = self._repeat_key(kind) or self._name_peer(kind)
        is_generic = kind in (PORT, LAG) and self._lies(rarity=10)
        return {"identity": identity, "peer_kind": INTERFACE if is_generic else kind}

    def _name_peer(self, kind: str) -> Identity:
        """Name a peer by an invented key, by its id, by a name that poses as an id, or by its true key."""
        candidates = self._truth.list_ids(kind)
        if not candidates or (kind in (*NAMES, CABLE) and self._chance(0.1)):
            return self._invent_key(kind)
        node_id = self._random.choice(list(self._nodes) if self._lies(rarity=10) else candidates)
        if self._chance(0.15):
            return {"id": node_id}
        if is_named_like_an_id(self._nodes[node_id]) and self._chance(0.7):
            return PLACEHOLDER
        if self._style.has_names_as_ids and self._lies():
            return {"id": self._nodes[node_id].get("name", node_id)}
        return self._truth.get_key(node_id)

    # Values

    def _make_value(self, kind: str, name: str, node_id: str | None = None) -> Any:
        random, link = self._random, LINKS[kind].get(name)
        if link is None:
            return random.choice(NAMES[kind] if name == "name" else _VALUES[name])
        if link.is_single:
            is_cleared = name not in ("device", TEMPLATE_FIELD) and self._chance(0.5)
            return None if is_cleared else self._make_peer(link.peer)
        present = list_peers(self._truth.get_value(node_id, name)) if node_id else []
        dropped = min(len(present), random.choice([0, 1, 1, 2, len(present)]))
        kept = random.sample(present, len(present) - dropped)
        return kept + [self._make_peer(link.peer) for _ in range(random.choice([0, 0, 0, 1, 1, 2]))]

    def _make_values(self, kind: str, node_id: str | None = None) -> dict[str, Any]:
        names = self._random.choices(self._fields[kind], k=self._random.choice([1, 1, 1, 2]))
        return {name: self._make_value(kind, name, node_id) for name in names}

    # Entries

    def _make_entry(self, kind: str) -> Entry:
        candidates = self._truth.list_ids(kind)
        repeated = self._repeat_key(kind)
        if repeated and (node_id := self._truth.find_id(repeated)) in candidates:
            candidates = [str(node_id)]
        action = self._random.choices(["create", "update", "delete"], [4, 5, 1])[0]
        if SCHEMA.is_template(kind):
            action = "update"
        if action == "create" or not candidates:
            entry = self._make_create(kind)
        elif action == "update":
            entry = self._make_update(self._random.choice(candidates))
        else:
            return self._make_delete(self._random.choice(candidates))

        self._state_new_peer_ids(entry)
        if self._chance(0.5):
            entry.forced = list(entry.writes[0].values) if self._chance(0.3) else []
        return entry

    def _make_write(self, kind: str, key: Identity, values: Mapping[str, Any], first_rank: int = 0) -> Write:
        write = _build_write(key, values, first_rank + self._random.randrange(4))
        self._used_keys.append({"identity": write.identity, "peer_kind": kind})
        return write

    def _make_create(self, kind: str) -> Entry:
        key = self._repeat_key(kind) or self._invent_key(kind)
        values = {name: value for name, value in self._make_values(kind).items() if value is not None}
        writes = [self._make_write(kind, key, values | _omit_id(key))]
        if self._chance(0.15):
            writes.append(self._make_write(kind, key, self._make_values(kind) | _omit_id(key), writes[0].rank + 1))
        return Entry("create", kind, writes)

    def _make_update(self, node_id: str) -> Entry:
        kind = self._state_kind(node_id)
        key = {"id": node_id} if self._chance(0.15) else self._state_key(kind, node_id)
        entry = Entry("update", kind, [], node_id)
        changed: dict[str, Any] = {}
        for _ in range(self._random.choice([1, 1, 2])):
            values = self._make_values(kind, node_id)
            entry.writes.append(self._make_write(kind, key, values))
            changed |= values
        if len(changed) > 1 and self._lies(rarity=3):
            del changed[self._random.choice(list(changed))]
        for name, value in changed.items():
            self._state_old_value(entry, node_id, name, value)
        return entry

    def _make_delete(self, node_id: str) -> Entry:
        cascade = list(self._iter_removed(node_id))
        write = Write(cascade[0]["identity"], {}, self._random.randrange(4))
        return Entry("delete", cascade[0]["kind"], [write], node_id, cascade=cascade)

    # Statements

    def _state_old_value(self, entry: Entry, node_id: str, name: str, new_value: Any) -> None:
        """State the true old value, or else the new one, a part of the new one, or any other."""
        entry.observed[name] = self._truth.get_value(node_id, name)
        if self._lies():
            part = [peer for peer in new_value if self._chance(0.5)] if isinstance(new_value, list) else new_value
            entry.observed[name] = self._random.choice([new_value, part, self._make_value(entry.kind, name, node_id)])
        if name in LINKS[entry.kind] and self._chance(0.9):
            peer_ids = self._truth.list_peer_ids(node_id, name)
            entry.peer_ids[name] = [peer_id for peer_id in peer_ids if not self._lies(rarity=3)]

    def _state_new_peer_ids(self, entry: Entry) -> None:
        for write in entry.writes:
            for name, value in write.values.items():
                is_changed = entry.action == "create" or name in entry.observed
                if name in LINKS[entry.kind] and is_changed and not self._lies():
                    stated = entry.new_peer_ids.setdefault(name, [])
                    stated += [(peer["identity"], self._state_id(peer)) for peer in list_peers(value)]

    def _state_id(self, peer: Peer) -> str | None:
        """Return a peer's true id, or else another node's, or None, which calls the peer new."""
        if self._lies():
            return self._random.choice([None, self._random.choice(self._truth.list_ids(peer["peer_kind"]) or [None])])
        return self._truth.find_id(peer["identity"])

    def _state_kind(self, node_id: str) -> str:
        return (
            self._random.choice([DEVICE, PORT, LAG, CABLE]) if self._lies(rarity=10) else self._nodes[node_id]["kind"]
        )

    def _iter_removed(self, node_id: str) -> Iterator[dict[str, Any]]:
        node, kind = self._nodes[node_id], self._state_kind(node_id)
        links = {}
        for name in LINKS[node["kind"]]:
            if node[name] and not self._lies(rarity=3):
                links[name] = {peer_id: self._state_kind(peer_id) for peer_id in sorted(node[name])}
        values = {name: node[name] for name in ("name", "note", "enabled") if node.get(name) not in (None, True)}
        identity = self._state_key(kind, node_id)
        yield {"id": node_id, "kind": kind, "identity": identity, "values": values, "links": links, "secrets": []}
        for child_id in self._truth.list_peer_ids(node_id, "interfaces"):
            if not self._lies(rarity=3):
                yield from self._iter_removed(child_id)


def _omit_id(key: Identity) -> Identity:
    return {name: part for name, part in key.items() if name != "id"}
