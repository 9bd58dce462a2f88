"""What the planner asks about the past of an ``update_only`` row, and what the ledger answers (ADR 0027).

A sheet's row ``sw1`` is about to give the serial F1 to a new switch. Has it said that about another one?

If that statement was applied, the history of ownership has it. If it waits, was rejected or withdrawn, or its run has
failed, only the stored plan has it, and :class:`PlanSearch` finds it there.
"""

from __future__ import annotations

import json
from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import Any, NamedTuple

from ledger.plan.claims import Claim


class RowName(NamedTuple):
    """A name of the row that now describes a node: one of its row keys, or the identity of that node.

    ``members`` has the field and an id of each new list member that holds the claim on its link, as an address does.
    """

    node_id: str
    name: str | dict[str, Any]
    members: list[tuple[str, str]]


class FormerValue(NamedTuple):
    """The last value that a source has stated in a field under a ``RowName``.

    Attributes:
        node_id: That of the ``RowName``.
        former_id: The node that it was for, which may not exist any more.
        kind, field: Their names at that time.
        claim: Has only this field. A peer that did not exist yet is named by the id of its create.
    """

    node_id: str
    former_id: str
    kind: str
    field: str
    claim: Claim


ListFormerValues = Callable[[Sequence[RowName]], Awaitable[Sequence[FormerValue]]]


class FormerNode(NamedTuple):
    """Another node that the row of ``node_id`` has described, with its kind at that time."""

    node_id: str
    former_id: str
    kind: str


class PlanSearch:
    """Collects what some plans of a source have last stated under some row keys for other nodes.

    ``former_nodes`` has the nodes that those rows have in the history of ownership. A plan stores only the claims that
    change, so it can link an address to such a port without naming the port's row.
    """

    def __init__(self, names: Iterable[RowName], former_nodes: Iterable[FormerNode]) -> None:
        self._nodes_by_row_key: dict[str, set[str]] = defaultdict(set)
        self._lists_by_member: dict[str, set[tuple[str, str]]] = defaultdict(set)  # Each is a node and a field.
        for node_id, name, members in names:
            if isinstance(name, str):
                self._nodes_by_row_key[name].add(node_id)
            for field, member_id in members:
                self._lists_by_member[member_id].add((node_id, field))
        self._former_kinds = {(node.node_id, node.former_id): node.kind for node in former_nodes}
        self._last_values: dict[tuple[str, str, str], FormerValue] = {}  # By node, kind and field.
        self._member_links: set[tuple[str, str]] = set()  # Each is a member and a node to which it was linked.

    def read_plan(self, claim_lines: Iterable[bytes]) -> None:
        """Search the claims file of a stored plan, which must be newer than those before it."""
        for line in claim_lines:
            change = json.loads(line)  # Very few lines match, so the others are not worth a model.
            target, claim = change["node"], change.get("claim") or {}
            if target in self._lists_by_member:
                self._member_links.update((target, peer_id) for peer_id in claim.get("links", {}).values())
            for key in claim.get("row_keys", ()):
                for node_id in self._nodes_by_row_key.get(key, set()) - {target}:
                    self._add_claim(FormerNode(node_id, target, change["kind"]), Claim.model_validate(claim))

    def _add_claim(self, node: FormerNode, claim: Claim) -> None:
        self._former_kinds[node.node_id, node.former_id] = node.kind
        for field in claim.stated.all_fields:
            self._last_values[node.node_id, node.kind, field] = FormerValue(*node, field, claim.select([field]))

    def list_values(self) -> list[FormerValue]:
        """Return what has been found so far."""
        values = list(self._last_values.values())
        for member_id, former_id in sorted(self._member_links):
            for node_id, field in sorted(self._lists_by_member[member_id]):
                kind = self._former_kinds.get((node_id, former_id))
                if kind is not None:
                    values.append(FormerValue(node_id, former_id, kind, field, Claim(peers={field: [member_id]})))
        return values
