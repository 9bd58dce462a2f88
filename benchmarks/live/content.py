"""Object-by-object comparison of two branches, read with infrahub-sdk."""

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Any

from tests.support.servers.live_infrahub import LiveBranch
from tests.support.servers.live_reading import BranchContent

Objects = Mapping[tuple[str, Any], Mapping[str, Any]]
"""Fields by kind and key."""


async def read_objects(branch: LiveBranch, mapping: Sequence[Mapping[str, Any]]) -> Objects:
    """Return the mapped fields of all mapped objects. Peers are represented by their keys.

    Duplicate keys get a numeric suffix.
    """
    fields = {f"{entry['name']}.{field['name']}" for entry in mapping for field in entry["fields"]}
    content = await BranchContent.read(branch, {entry["name"] for entry in mapping}, fields)
    reader = _NodeReader(content, mapping)
    objects: dict[tuple[str, Any], dict[str, Any]] = {}
    seen: Counter[tuple[str, Any]] = Counter()
    for node_id, node in content.nodes.items():
        kind, key = node.get_kind(), reader.key(node_id)
        seen[kind, key] += 1
        unique_key = key if seen[kind, key] == 1 else (*key, f"number {seen[kind, key]}")
        objects[kind, unique_key] = {name: reader.value(node_id, name) for name in sorted(reader.fields[kind])}
    return objects


def differences(ours: Objects, theirs: Objects) -> list[str]:
    """Describe the missing objects per kind and the differing values per field, with one example each."""
    lines = []
    for label, extra in (("only ours", ours.keys() - theirs.keys()), ("only theirs", theirs.keys() - ours.keys())):
        for kind, count in sorted(Counter(kind for kind, _ in extra).items()):
            lines.append(f"{kind}: {count} {label}, such as {min(str(key) for other, key in extra if other == kind)}")
    differing: dict[tuple[str, str], list[str]] = {}
    for kind, key in sorted(ours.keys() & theirs.keys(), key=str):
        our_fields, their_fields = ours[kind, key], theirs[kind, key]
        for name in our_fields:
            if our_fields[name] != their_fields[name]:
                differing.setdefault((kind, name), []).append(
                    f"ours {our_fields[name]!r}, theirs {their_fields[name]!r}"
                )
    lines += [
        f"{kind}.{name}: differs in {len(examples)}, such as {examples[0]}"
        for (kind, name), examples in sorted(differing.items())
    ]
    return lines


class _NodeReader:
    """Converts SDK nodes to plain values."""

    def __init__(self, content: BranchContent, mapping: Sequence[Mapping[str, Any]]) -> None:
        self._content = content
        self.fields: dict[str, set[str]] = {}
        self._identifiers: dict[str, list[str]] = {}
        for entry in mapping:
            self.fields.setdefault(entry["name"], set()).update(field["name"] for field in entry["fields"])
            self._identifiers.setdefault(entry["name"], entry["identifiers"])

    def key(self, node_id: str) -> Any:
        """Return the key of an object, or its id if its kind was not read."""
        node = self._content.nodes.get(node_id)
        if node is None:
            return node_id
        return tuple(self.value(node_id, name) for name in self._identifiers[node.get_kind()])

    def value(self, node_id: str, name: str) -> Any:
        """Return the value of an attribute, or the peer keys of a relationship."""
        node = self._content.nodes[node_id]
        related = self._content.schemas[node.get_kind()].get_relationship_or_none(name)
        stored = getattr(node, name)
        if related is None:
            if stored.value == "":  # infrahub-sync writes blank text, which is no value for apply-ledger.
                return None
            return stored.value if isinstance(stored.value, str | int | list | dict | None) else str(stored.value)
        if related.cardinality == "one":
            return None if stored.id is None else self.key(str(stored.id))
        peers = sorted((self.key(str(peer.id)) for peer in stored.peers), key=str)
        count = self._content.edges[node_id, name]
        return peers if count == len(peers) else [*peers, f"the server counts {count}"]
