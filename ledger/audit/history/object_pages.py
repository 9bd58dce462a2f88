"""History and blame with bounded lists, for the HTTP API and the dashboard."""

from __future__ import annotations

from typing import Any

from ledger.audit.history.nodes import Node
from ledger.audit.history.objects import ObjectHistory, build_assertions, load_details, load_node_history
from ledger.store.ledger import Ledger
from ledger.store.records import BindingRow


async def load_history_page(
    ledger: Ledger, row: BindingRow, node: Node, *, before: int | None, limit: int
) -> ObjectHistory:
    """Return a node's last ``limit`` assertions before position ``before``, oldest first."""
    earlier = [entry for entry in build_assertions(node) if before is None or entry.outcome.position < before]
    return ObjectHistory(row.url, row.branch, node, await load_details(ledger, row.id, earlier[-limit:]))


async def load_blame_summary(ledger: Ledger, row: BindingRow, node: Node, *, limit: int) -> dict[str, Any]:
    """Return a node's blame.

    Unlike in :meth:`ObjectHistory.blame`, each list has at most ``limit`` entries, newest first, and a ``*_total``.
    """
    blame = (await load_node_history(ledger, row, node)).blame()
    _truncate(blame, "deletes_recorded", limit)
    for attribute in blame["attributes"]:
        _truncate(attribute, "earlier", limit)
        _truncate(attribute, "in_doubt", limit)
    return blame


def _truncate(document: dict[str, Any], name: str, limit: int) -> None:
    document[f"{name}_total"] = len(document[name])
    document[name] = document[name][: -limit - 1 : -1]
