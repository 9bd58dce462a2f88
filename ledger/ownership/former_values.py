"""What the planner asks about the past of an ``update_only`` row, and what the ledger answers (ADR 0083).

A sheet's row ``sw1`` is about to give the serial F1 to a new switch. Has it said that about another one?

If that statement was applied, the history of ownership has it. If it waits, was rejected or withdrawn, or its run has
failed, only the stored plan has it, and :class:`PlanSearch` finds it there.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import Any, NamedTuple

from pydantic_core import from_json

from ledger.plan.claims import Claim


class RowName(NamedTuple):
    """A name of the row that now describes a node: one of its row keys, or the identity of that node.

    ``members`` has the field and an id of each new list member that holds the claim on its link, as an address does.
    """

    node_id: str
    name: str | dict[str, Any]
    members: list[tuple[str, str]]


class FormerValue(NamedTuple):
    """The last value that a source has stated in a field under a ``RowName``, if that was for another node.

    Attributes:
        node_id: That of the ``RowName``.
        former_id: The other node, which may not exist any more.
        kind, field: Their names at that time.
        claim: Has only this field. A peer that did not exist yet is named by the id of its create.
    """

    node_id: str
    former_id: str
    kind: str
    field: str
    claim: Claim


ListFormerValues = Callable[[Sequence[RowName]], Awaitable[Sequence[FormerValue]]]


class PlanSearch:
    """Collects what some plans of a source have last stated under some names for other nodes.

    Args:
        names: What to search for.
        namesakes: Pairs of the node of such a name, and another node that has had the same identity.
    """

    def __init__(self, names: Sequence[RowName], namesakes: Iterable[tuple[str, str]]) -> None:
        self._members = {name.node_id: name.members for name in names}
        self._nodes_by_row_key: dict[str, set[str]] = defaultdict(set)
        for name in names:
            if isinstance(name.name, str):
                self._nodes_by_row_key[name.name].add(name.node_id)
        self._nodes_by_namesake: dict[str, set[str]] = defaultdict(set)
        for node_id, former_id in namesakes:
            self._nodes_by_namesake[former_id].add(node_id)
        self._latest: dict[tuple[str, ...], FormerValue] = {}  # By node, kind, field and, if there is one, member.

    def list_values(self) -> list[FormerValue]:
        """Return what has been found so far."""
        return list(self._latest.values())

    def read_plan(self, claim_lines: Iterable[bytes]) -> None:
        """Search the claims file of a stored plan, which must be newer than those before it."""
        linked_peers: dict[str, list[str]] = {}
        matches = []
        for line in claim_lines:
            change = from_json(line)  # Very few lines match, so the others are not worth a model.
            claim = change.get("claim", {})
            if "links" in claim:
                linked_peers[change["node"]] = list(claim["links"].values())
            for node_id in self._find_successors(change["node"], claim.get("row_keys", ())):
                matches.append((node_id, change["node"], change["kind"], Claim.model_validate(claim).stated))

        for node_id, former_id, kind, stated in matches:
            for field in stated.all_fields:
                value = FormerValue(node_id, former_id, kind, field, stated.select([field]))
                self._latest[node_id, kind, field] = value
            for field, member_id in self._members[node_id]:
                if former_id in linked_peers.get(member_id, ()):
                    value = FormerValue(node_id, former_id, kind, field, Claim(peers={field: [member_id]}))
                    self._latest[node_id, kind, field, member_id] = value

    def _find_successors(self, former_id: str, row_keys: Sequence[str]) -> set[str]:
        """Return the other nodes that now have the rows which a plan had for one node."""
        if not row_keys:
            return set()
        node_ids = set(self._nodes_by_namesake.get(former_id, ()))
        for key in row_keys:
            node_ids.update(self._nodes_by_row_key.get(key, ()))
        return node_ids - {former_id}
