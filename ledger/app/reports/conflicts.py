"""Listing conflicts: fields for which a source has another value than the field's owner.

For example, NetBox owns the ``slug`` of a device type and has ``mx480``, while a library has ``juniper-mx480``. This
needs only the claims in the ledger. :mod:`ledger.app.reports.drift` compares the ledger with the destination.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from pydantic import Field

from ledger.app.context import Context
from ledger.app.lookup import select_active_bindings
from ledger.app.runs.branches import try_noticing_endings
from ledger.audit.claims import describe_claims, read_claimed_nodes
from ledger.core.models import View
from ledger.database.log import BindingRow
from ledger.ownership.precedence import format_precedence_lines
from ledger.ownership.rules import ConflictStatus
from ledger.plan.describe import format_name
from ledger.plan.model import NODE_ID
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

    @staticmethod
    def describe_claimed(row: BindingRow, node_id: str, kind: str, nodes: Mapping[str, Node]) -> dict[str, Any]:
        """Return the same for a claimed object. One that sources only enrich may have no recorded name."""
        node = nodes.get(node_id)
        identity = node.identity if node else {NODE_ID: node_id}
        name = node.name if node else format_name(identity)
        return {
            "url": row.url,
            "branch": row.branch,
            "node_id": node_id,
            "kind": kind,
            "name": name,
            "identity": identity,
        }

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
    status: ConflictStatus = Field(
        description="Unless it is `open`, precedence decides: against `source`, or for it on its next run."
    )
    precedence_lines: dict[str, str] = Field(
        description="For both sources of an open conflict, the line of `[destination.precedence]` that prefers it."
    )


async def find_conflicts(
    context: Context, *, url: str | None = None, branch: str | None = None, resolved: bool = False
) -> list[ConflictView]:
    """Return the open conflicts and, with ``resolved``, those that the recorded precedence decides."""
    ledger = await context.get_existing_ledger()
    await try_noticing_endings(context, url)
    conflicts = []
    for row in await select_active_bindings(ledger, url, branch):
        conflicts += await list_conflicts(ledger, row, resolved=resolved)
    return conflicts


async def list_conflicts(ledger: Ledger, row: BindingRow, *, resolved: bool = False) -> list[ConflictView]:
    """Return the open conflicts by kind, name and field. ``resolved`` adds those that precedence decides."""
    conflicts = [item for item in await ledger.list_conflicts(row.id) if item.status == "open" or resolved]
    nodes = await read_claimed_nodes(ledger, row.id, {item.node_id: item.owned for item in conflicts})
    precedence = await ledger.read_precedence(row.id)

    views = []
    for node_id, owned, conflict, status in conflicts:
        values = {claim.source: claim.value for claim in describe_claims(owned, conflict.field, precedence, nodes)}
        parties = [conflict.owner, conflict.source] if status == "open" else []
        view = ConflictView(
            **NodeView.describe_claimed(row, node_id, owned.kind, nodes),
            field=conflict.field,
            owner=conflict.owner,
            owner_value=values[conflict.owner],
            source=conflict.source,
            value=values[conflict.source],
            status=status,
            precedence_lines=format_precedence_lines(precedence, owned.kind, conflict.field, parties),
        )
        views.append(view)
    return sorted(views, key=NodeView.get_sort_key)
