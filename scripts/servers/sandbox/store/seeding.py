"""Seeding of a sandbox with objects read from a real destination, for dry runs.

Objects keep their ids, and are neither validated nor normalized. An attribute that was not read gets its default. If it
is part of a uniqueness constraint, it gets a unique placeholder instead, to avoid false conflicts.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field

from ledger.infrahub.objects import ObservedObject
from scripts.servers.sandbox.model.branch import BranchStore
from scripts.servers.sandbox.model.model import KindModel
from scripts.servers.sandbox.model.records import Node
from scripts.servers.sandbox.store.store import DEFAULT_NAMESPACE_KIND, SandboxStore


@dataclass(slots=True)
class Seeded:
    """A summary of the seeded objects.

    Attributes:
        objects: The number of objects added.
        observed: The fields that were read, by kind.
        unknown: Kinds and ``Kind.field`` names that are not in the schema.
        dangling: The number of references to missing objects, by ``Kind.relationship``.
    """

    objects: int = 0
    observed: dict[str, frozenset[str]] = field(default_factory=dict)
    unknown: set[str] = field(default_factory=set)
    dangling: dict[str, int] = field(default_factory=dict)


def seed(store: SandboxStore, observed: Iterable[ObservedObject]) -> Seeded:
    """Add the observed objects to the default branch, then link them."""
    branch, timestamp, seeded = store.default_branch, store.now(), Seeded()
    added: list[tuple[Node, ObservedObject]] = []
    with store.lock:
        for item in observed:
            kind = store.model.kinds.get(item.kind)
            if kind is None or not kind.is_node:
                seeded.unknown.add(item.kind)
                continue
            if item.kind == DEFAULT_NAMESPACE_KIND and not seeded.observed.get(item.kind):
                _remove_default_namespace(branch)
            node = _build_node(store, kind, item, seeded, timestamp)
            branch.add(node)
            store.used_ids.add(node.id)
            added.append((node, item))
        for node, item in added:
            _link(branch, node, item, seeded, timestamp)
    seeded.objects = len(added)
    return seeded


def _remove_default_namespace(branch: BranchStore) -> None:
    """Remove the sandbox's initial namespace, which the observed one replaces."""
    for node in list(branch.iter_nodes(DEFAULT_NAMESPACE_KIND)):
        branch.remove(node)


def _build_node(store: SandboxStore, kind: KindModel, item: ObservedObject, seeded: Seeded, timestamp: str) -> Node:
    node = Node(item.id, kind, store.next_sequence(), timestamp)
    field_names = frozenset((*item.attributes, *item.one, *item.many))
    seeded.observed[kind.name] = field_names | seeded.observed.get(kind.name, frozenset())
    seeded.unknown.update(f"{kind.name}.{name}" for name in field_names - kind.attributes.keys() - kind.ends.keys())
    unique = {name for group in kind.groups for name in group.fields}
    for name, attribute in kind.attributes.items():
        if name in item.attributes:
            node.values[name] = item.attributes[name]
        elif name in unique and not attribute.is_secret:
            node.values[name] = f"placeholder for {item.id}"
        else:
            node.values[name] = attribute.default
            node.defaults.add(name)
    node.changed_at = dict.fromkeys(kind.attributes, timestamp)
    return node


def _link(branch: BranchStore, node: Node, item: ObservedObject, seeded: Seeded, timestamp: str) -> None:
    singles = {name: () if pointer is None else (pointer,) for name, pointer in item.one.items()}
    for name, pointers in {**singles, **item.many}.items():
        end = node.kind.ends.get(name)
        if end is None:
            continue
        known = [pointer.id for pointer in pointers if pointer.id in branch.nodes]
        if len(known) < len(pointers):
            field_path = f"{node.kind.name}.{name}"
            seeded.dangling[field_path] = seeded.dangling.get(field_path, 0) + len(pointers) - len(known)
        branch.set_peers(node, end, known, timestamp)
    branch.reindex(node)
