"""The conflicts of a destination, as they follow from the recorded claims and precedence."""

from __future__ import annotations

from typing import Any

from ledger.app.ownership.views import ConflictView
from ledger.plan.format.canonical import canonical_json_text
from ledger.store.ledger import Ledger
from ledger.store.queries.records import BindingRow


async def list_conflicts(ledger: Ledger, row: BindingRow, *, resolved: bool = False) -> list[ConflictView]:
    """Return the open conflicts by kind, identity and field. ``resolved`` adds those that precedence decides."""
    ownership = await ledger.read_conflicts(row.id)
    found = [
        (node_id, owned, conflict, status)
        for node_id, owned in ownership.objects.items()
        for conflict in owned.iter_conflicts()
        if (status := conflict.get_status(owned.kind, ownership.precedence)) == "open" or resolved
    ]
    if not found:
        return []
    nodes = {node_id for node_id, *_ in found} | {
        claim.links[conflict.field]
        for _, owned, conflict, _ in found
        for claim in owned.claims.values()
        if conflict.field in claim.links
    }
    names = await name_nodes(ledger, row.id, nodes)
    views = []
    for node_id, owned, conflict, status in found:
        values = [conflict.owner_value, conflict.value]
        if conflict.field in owned.claims[conflict.owner].links:
            values = [names.get(str(peer), peer) for peer in values]
        views.append(
            ConflictView(
                url=row.url,
                branch=row.branch,
                node_id=node_id,
                kind=owned.kind,
                identity=names[node_id]["identity"] if node_id in names else {"id": node_id},
                field=conflict.field,
                owner=conflict.owner,
                owner_value=values[0],
                source=conflict.source,
                value=values[1],
                status=status,
            )
        )
    return sorted(views, key=lambda view: (view.kind, canonical_json_text(view.identity)))


async def name_nodes(ledger: Ledger, binding_id: int, node_ids: set[str]) -> dict[str, dict[str, Any]]:
    """Return a reference with the current identity of each node that a source maps."""
    objects = (await ledger.read_ownership(binding_id, node_ids)).objects
    return {
        node_id: {"identity": identities[-1], "peer_kind": owned.kind}
        for node_id, owned in objects.items()
        if (identities := owned.list_identities())
    }
