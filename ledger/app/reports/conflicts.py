"""Listing conflicts: fields for which a source has another value than the field's owner.

For example, NetBox owns the ``slug`` of a device type and has ``mx480``, while a library has ``juniper-mx480``. This
needs only the claims in the ledger. :mod:`ledger.app.reports.drift` compares the ledger with the destination.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Literal

from pydantic import Field

from ledger.app.context import Context
from ledger.app.lookup import select_bindings
from ledger.app.runs.branches import try_noticing_endings
from ledger.core.models import View
from ledger.database.log import BindingRow
from ledger.ownership.rules import Conflict, ObjectOwnership
from ledger.store.history import Node
from ledger.store.ledger import Ledger


class NodeView(View):
    """An object at a destination."""

    url: str
    branch: str
    node_id: str
    kind: str
    name: str
    identity: dict[str, Any]

    @staticmethod
    def describe(node: Node) -> dict[str, Any]:
        """Return the values of these fields for a node."""
        return {name: getattr(node, name) for name in NodeView.model_fields} | {"node_id": node.key}

    def get_sort_key(self) -> tuple[str, str, str]:
        """Return the key by which lists are ordered: the kind, then the name."""
        return self.kind, self.name, self.node_id


class ConflictView(NodeView):
    """A source's value that differs from that of the field's owner."""

    field: str
    owner: str
    owner_value: Any
    source: str
    value: Any
    status: Literal["open", "overruled", "prevails"] = Field(
        description="Unless it is `open`, precedence decides: against `source`, or for it on its next run."
    )


async def find_conflicts(
    context: Context, *, url: str | None = None, branch: str | None = None, resolved: bool = False
) -> list[ConflictView]:
    """Return the open conflicts and, with ``resolved``, those that the recorded precedence decides."""
    ledger = await context.get_existing_ledger()
    await try_noticing_endings(context, url)
    conflicts = []
    for row in await select_bindings(ledger, url, branch):
        conflicts += await list_conflicts(ledger, row, resolved=resolved)
    return conflicts


async def list_conflicts(ledger: Ledger, row: BindingRow, *, resolved: bool = False) -> list[ConflictView]:
    """Return the open conflicts by kind, name and field. ``resolved`` adds those that precedence decides."""
    conflicts = [item for item in await ledger.list_conflicts(row.id) if item.status == "open" or resolved]
    node_ids = {item.node_id for item in conflicts}
    for item in conflicts:
        for claim in item.owned.claims.values():
            node_ids.update(claim.links.values())
    nodes = {node.key: node for node in await ledger.list_nodes([row.id], node_ids)}

    views = []
    for node_id, owned, conflict, status in conflicts:
        view = ConflictView(
            **NodeView.describe(nodes[node_id]),
            **_describe_values(conflict, owned, nodes),
            field=conflict.field,
            owner=conflict.owner,
            source=conflict.source,
            status=status,
        )
        views.append(view)
    return sorted(views, key=NodeView.get_sort_key)


def _describe_values(conflict: Conflict, owned: ObjectOwnership, nodes: Mapping[str, Node]) -> dict[str, Any]:
    """Return both values of a conflict. A claim has a peer's node id, for which a reader needs a name."""
    values = {"owner_value": conflict.owner_value, "value": conflict.value}
    if conflict.field in owned.claims[conflict.owner].links:
        for side, peer_id in values.items():
            if peer := nodes.get(str(peer_id)):
                values[side] = {"identity": peer.identity, "peer_kind": peer.kind}
    return values
