"""What must hold in every history, and every exception to it.

The checks know the rows of the sources, and what Infrahub had before and after a step. They know nothing about holds,
needs or claims. If one fails, suspect the product first. If the product is right, add an ``Allowance`` with its
reason. A run prints how often it has used each, so an exception cannot quietly become the rule.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from enum import Enum
from typing import Any, NamedTuple

from ledger.lifecycle.run import Run
from ledger.plan.records import list_references
from tests.fuzz.inventory import CABLE, DEVICE, ENDS, IDS_PER_SITE, KINDS, PARENT_LINKS, Row


class Allowance(Enum):
    """An exception that the checks allow, and its reason."""

    EXEMPT_CABLE = (
        "A pass deletes a cable without approval. The settings exempt cables, its row is gone, and its ports have rows."
    )
    REPLACED_PEER = (
        "A link to a dropped object goes before the delete is approved. The field got another peer, which is a move."
    )
    REENTERED_SWITCH = (
        "A dropped object loses a link or an exempt cable before its delete is approved. A new row has the name of"
        " its switch, and so describes the same node."
    )
    DOUBTED_IDS = (
        "The person does not reject a request that doubts the row ids. They are right, and a rejection would say"
        " otherwise."
    )


@dataclass(frozen=True)
class Node:
    """An object in Infrahub. ``links`` has the node ids of the peers in each mapped link."""

    kind: str
    row_id: int
    values: Mapping[str, Any]
    links: Mapping[str, frozenset[str]]


Nodes = Mapping[str, Node]
"""The objects in Infrahub, by node id."""
Rows = Mapping[int, Row]
"""The exported rows of all sites, by row id."""


class Fact(NamedTuple):
    """One field of one object, in a form that rows and nodes share. A link is the row ids of its peers."""

    row_id: int
    field: str
    value: Any


class Failure(NamedTuple):
    """A check that does not hold. ``site`` is None if the failure names no row."""

    check: str
    detail: str
    site: int | None


def list_node_facts(nodes: Nodes) -> Counter[Fact]:
    facts: Counter[Fact] = Counter()
    for node in nodes.values():
        for name, value in node.values.items():
            facts[Fact(node.row_id, name, value)] += 1
        for name, peers in node.links.items():
            facts[Fact(node.row_id, name, tuple(sorted(nodes[peer].row_id for peer in peers)))] += 1
    return facts


def list_row_facts(rows: Rows) -> Counter[Fact]:
    facts: Counter[Fact] = Counter()
    for row_id, row in rows.items():
        for name, value in row.fields.items():
            facts[Fact(row_id, name, tuple(sorted(value)) if isinstance(value, list) else value)] += 1
    return facts


class Checks:
    """Collects the first failure of each site, and counts the allowances that were used."""

    def __init__(self, first_rows: Rows, *, exempts_cables: bool) -> None:
        self.failures: dict[int | None, Failure] = {}
        self.allowances: Counter[Allowance] = Counter()
        self._exempts_cables = exempts_cables
        self._sources = {row_id: row.source for row_id, row in first_rows.items()}  # Also of rows that are gone.
        self._reentered: set[int] = set()  # The ids of dropped rows whose switch has been entered again.

    def fail(self, check: str, detail: object, row_id: int | None = None) -> None:
        site = None if row_id is None else row_id // IDS_PER_SITE
        subject = "" if row_id is None else f"row {row_id}: "
        self.failures.setdefault(site, Failure(check, f"{subject}{detail}", site))

    def allow(self, allowance: Allowance) -> None:
        self.allowances[allowance] += 1

    def require_equal(self, check: str, found: Counter[Fact], wanted: Counter[Fact]) -> None:
        for fact in wanted - found:
            self.fail(check, f"{fact.field} should be {fact.value!r}", fact.row_id)
        for fact in found - wanted:
            self.fail(check, f"{fact.field} should not be {fact.value!r}", fact.row_id)

    # After each pass

    def check_pass(self, rows: Rows, before: Nodes, after: Nodes) -> None:
        """Check that a pass has deleted nothing, and has left whole what the sources have dropped."""
        self._sources.update({row_id: row.source for row_id, row in rows.items()})
        self._note_reentered_switches(rows, before)
        dropped = set()
        for node_id, node in before.items():
            if after.get(node_id, node).row_id not in rows:  # A new row may have got the node in this pass.
                dropped.add(node_id)
        for node_id in before:
            if node_id in after:
                self._check_links(node_id, before, after, dropped)
            else:
                self._check_delete(node_id, before, dropped)

    def check_in_sync(self, source: str, rows: Rows, nodes: Nodes) -> None:
        """Check that the objects of a source equal its rows."""
        own_rows = {row_id: row for row_id, row in rows.items() if row.source == source}
        own_nodes = {node_id: node for node_id, node in nodes.items() if self._sources[node.row_id] == source}
        self.require_equal("in_sync is true", list_node_facts(own_nodes), list_row_facts(own_rows))

    def _check_delete(self, node_id: str, before: Nodes, dropped: set[str]) -> None:
        node = before[node_id]
        is_dropped_cable = node.kind == CABLE and node_id in dropped
        if not (self._exempts_cables and is_dropped_cable):
            self.fail("only an approval deletes", f"a pass has deleted this {node.kind}", node.row_id)
            return
        dropped_ports = {before[port].row_id for port in node.links[ENDS] & dropped}
        if not dropped_ports:
            self.allow(Allowance.EXEMPT_CABLE)
        elif dropped_ports <= self._reentered:
            self.allow(Allowance.REENTERED_SWITCH)
        else:
            detail = f"a pass has deleted the cable of the dropped ports {sorted(dropped_ports)}"
            self.fail("an object that was not deleted stays whole", detail, node.row_id)

    def _check_links(self, node_id: str, before: Nodes, after: Nodes, dropped: set[str]) -> None:
        node = before[node_id]
        for name, old_peers in node.links.items():
            new_peers = after[node_id].links[name]
            for peer_id in sorted(old_peers - new_peers):
                dropped_rows = {before[end].row_id for end in (node_id, peer_id) if end in dropped}
                if not dropped_rows:
                    continue
                if new_peers - old_peers:
                    self.allow(Allowance.REPLACED_PEER)
                elif dropped_rows <= self._reentered:
                    self.allow(Allowance.REENTERED_SWITCH)
                else:
                    detail = f"{name} has lost row {before[peer_id].row_id}"
                    self.fail("an object that was not deleted stays whole", detail, node.row_id)

    def _note_reentered_switches(self, rows: Rows, nodes: Nodes) -> None:
        synced_rows = {node.row_id for node in nodes.values()}
        new_names = set()
        for row_id, row in rows.items():
            if row.kind == DEVICE and row_id not in synced_rows:
                new_names.add(row.fields["name"])
        for node in nodes.values():
            switch = _find_topmost_parent(node, nodes)
            is_dropped = node.row_id not in rows and switch.row_id not in rows
            if is_dropped and switch.kind == DEVICE and switch.values["name"] in new_names:
                self._reentered.add(node.row_id)

    # At the end

    def check_node_ids(self, first: Nodes, last: Nodes) -> None:
        first_ids = {node.row_id: node_id for node_id, node in first.items()}
        for node_id, node in last.items():
            if first_ids.get(node.row_id, node_id) != node_id:
                self.fail("a row keeps its node", "it has another node than at the start", node.row_id)

    def check_runs(self, runs: Iterable[Run]) -> None:
        for run in runs:
            if run.failed or run.unknown:  # The writer repeats a write whose answer was lost.
                self.fail("no write fails", f"a run is {run.state}: {run.message}")

    def check_replay(self, states: Mapping[str, Mapping[str, Any]], nodes: Nodes) -> None:
        """Compare the records of ``replay --state``, by node id, with Infrahub."""
        check = "the replayed state equals Infrahub"
        for node_id in sorted(states.keys() - nodes.keys()):
            self.fail(check, f"only the ledger has {states[node_id]['identity']}")
        for node_id, node in nodes.items():
            state = states.get(node_id)
            if state is None:
                self.fail(check, "the ledger does not have it", node.row_id)
                continue
            for name, value in node.values.items():
                if state["fields"].get(name) != value:
                    self.fail(check, f"{name} is replayed as {state['fields'].get(name)!r}", node.row_id)
            for name, peers in node.links.items():
                references = list_references(state["fields"].get(name))
                peer_ids = state["peer_ids"].get(name, [])
                if set(peer_ids) != peers or not _names_peers(references, peer_ids, nodes):
                    self.fail(check, f"{name} is replayed as {references} with the ids {peer_ids}", node.row_id)


def _find_topmost_parent(node: Node, nodes: Nodes) -> Node:
    for link in PARENT_LINKS:
        for parent_id in node.links.get(link, ()):
            return _find_topmost_parent(nodes[parent_id], nodes)
    return node


def _names_peers(references: Sequence[Mapping[str, Any]], peer_ids: Sequence[str], nodes: Nodes) -> bool:
    """Return whether each reference has the present key of the node at its place in ``peer_ids``."""
    if len(references) != len(peer_ids):
        return False
    for reference, peer_id in zip(references, peer_ids, strict=True):
        peer = nodes[peer_id]
        for name in KINDS[peer.kind].identifiers:
            part = reference["identity"].get(name)
            if name in peer.links:
                is_same = _names_peers(list_references(part), list(peer.links[name]), nodes)
            else:
                is_same = part == peer.values[name]
            if not is_same:
                return False
    return True
