"""Detect a row whose values were previously supplied for a different object (ADR 0027).

This applies to ``update_only`` rows, which add values to existing objects but never create objects.

For example, a spreadsheet's row ``sw1`` is about to give the serial number F1 to a new switch. If the row supplied the
same number for an earlier switch with that name, the row is probably out of date.

If the earlier value was written to Infrahub, the value is in the ownership history. The value may also never have been
written, because its change is still waiting, was rejected or withdrawn, or was part of a failed run.
:class:`PlanSearch` finds such values in the stored plans.
"""

import json
from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import Any, NamedTuple

from ledger.plan.claims import Claim


class RowName(NamedTuple):
    """A name for the row that currently describes a node: either a row key or the node's identity.

    ``members`` contains a (field, id) pair for each new list member whose link is claimed on the member's end. An IP
    address in a port's list of addresses is an example.
    """

    node_id: str
    name: str | dict[str, Any]
    members: list[tuple[str, str]]


class FormerValue(NamedTuple):
    """The last value that a source stated for a field under a ``RowName``.

    Attributes:
        node_id: The node that the row describes now.
        former_id: The node for which the value was stated, which may no longer exist.
        kind, field: The names of the kind and the field at that time.
        claim: A claim with only this field. A peer that did not exist yet is identified by its create operation's id.
    """

    node_id: str
    former_id: str
    kind: str
    field: str
    claim: Claim


ListFormerValues = Callable[[Sequence[RowName]], Awaitable[Sequence[FormerValue]]]


class FormerNode(NamedTuple):
    """A node that the row of ``node_id`` described in the past, with the node's kind at that time."""

    node_id: str
    former_id: str
    kind: str


class PlanSearch:
    """Searches a source's stored plans for the last values that the given rows stated for other nodes.

    ``former_nodes`` lists the nodes that the rows have described, according to the ownership history. They are needed
    because a plan stores only the claims that change. For example, a plan can link an address to a former port without
    mentioning the port's row.
    """

    def __init__(self, names: Iterable[RowName], former_nodes: Iterable[FormerNode]) -> None:
        self._nodes_by_row_key: dict[str, set[str]] = defaultdict(set)
        self._lists_by_member: dict[str, set[tuple[str, str]]] = defaultdict(set)  # (node id, field) pairs.
        for node_id, name, members in names:
            if isinstance(name, str):
                self._nodes_by_row_key[name].add(node_id)
            for field, member_id in members:
                self._lists_by_member[member_id].add((node_id, field))
        self._former_kinds = {(node.node_id, node.former_id): node.kind for node in former_nodes}
        self._last_values: dict[tuple[str, str, str], FormerValue] = {}  # By node, kind and field.
        self._member_links: set[tuple[str, str]] = set()  # (member id, linked node id) pairs.

    def read_plan(self, claim_lines: Iterable[bytes]) -> None:
        """Search the claims file of a stored plan. Plans must be read from oldest to newest."""
        for line in claim_lines:
            change = json.loads(line)  # Very few lines match, so only those lines are validated as models.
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
        """Return the values found so far."""
        values = list(self._last_values.values())
        for member_id, former_id in sorted(self._member_links):
            for node_id, field in sorted(self._lists_by_member[member_id]):
                kind = self._former_kinds.get((node_id, former_id))
                if kind is not None:
                    values.append(FormerValue(node_id, former_id, kind, field, Claim(peers={field: [member_id]})))
        return values
